//! `annals auth provider`: manages identity providers.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use annals_client::Kind;
use annals_client::identities::{AppliedProvider, Effect, Provider};
use anyhow::{Context as _, anyhow};
use clap_complete::engine::ArgValueCandidates;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::commands::known_names;
use crate::complete;
use crate::consent::Consent;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// The most that is read of a file. The server has a lower limit, and names it.
const FILE_BYTES_MAX: u64 = 1024 * 1024;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Create or replace an identity provider from a TOML file.
    #[command(after_help = "\
The node tries the provider, and the command warns if that fails. The definition is stored in
either case. A change in the table [oidc] or [ldap] ends the sessions and open calls of the
provider's identities.

Examples:
  annals auth provider apply corp.toml
  annals auth provider show corp | sed s/team-a/team-b/ | annals auth provider apply -")]
    Apply {
        /// File with the definition; - for standard input.
        #[arg(value_name = "FILE|-")]
        file: PathBuf,
    },
    /// List the identity providers, and whether the node can use them.
    #[command(after_help = "\
Examples:
  annals auth provider ls
  annals auth provider ls -o json")]
    Ls,
    /// Print the definition of an identity provider.
    #[command(after_help = "\
Examples:
  annals auth provider show corp > corp.toml
  annals auth provider show corp -o json")]
    Show {
        /// Name of the provider.
        #[arg(add = ArgValueCandidates::new(complete::providers))]
        name: String,
    },
    /// Delete an identity provider. Its identities lose access immediately.
    #[command(after_help = "\
Examples:
  annals auth provider delete corp
  annals auth provider delete corp --yes")]
    Delete {
        /// Name of the provider.
        #[arg(add = ArgValueCandidates::new(complete::providers))]
        name: String,
        /// Succeed if there is no such provider.
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        consent: Consent,
    },
}

/// An identity provider.
#[derive(Serialize, JsonSchema)]
pub(crate) struct DescribedProvider {
    /// Name of the provider.
    name: String,
    /// Protocol: oidc or ldap.
    protocol: String,
    /// Issuer of its tokens, or URL of the directory.
    address: String,
    /// Definition in TOML, with the defaults filled in.
    definition: String,
    /// Why the node cannot use the provider now; null if it can.
    problem: Option<String>,
}

/// Result of applying or deleting an identity provider.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ChangedProvider {
    /// Name of the provider.
    name: String,
    /// What was done.
    #[schemars(extend("enum" = ["created", "updated", "unchanged", "deleted"]))]
    change: &'static str,
    /// Why the node cannot use the provider now, or the mapped LDAP groups that it cannot find; null
    /// if there is no problem, and after a deletion.
    problem: Option<String>,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let identities = connection.client()?.identities();
    let format = connection.format();
    match command {
        Command::Apply { file } => {
            let definition = read_definition(&file)?;
            let applied = identities.apply_provider(&definition).await?;
            print_change(&applied.into(), format)?;
            if let Ok(provider) = annals_identity::Provider::from_toml(&definition) {
                for groups in provider.groups.values().chain(provider.subjects.values()) {
                    known_names::check_groups(groups);
                }
            }
        }
        Command::Ls => print_list(identities.providers().await?, format)?,
        Command::Show { name } => {
            let providers = identities.providers().await?;
            let Some(provider) = providers.into_iter().find(|known| known.name == name) else {
                let error = anyhow!("identity provider {name} not found");
                return Err(Failure::new(Code::NotFound, error));
            };
            print_definition(provider, format)?;
        }
        Command::Delete {
            name,
            if_exists,
            consent,
        } => {
            let what = format!("this locks out all identities of the provider {name}");
            consent.ask(&what, &name)?;
            let change = match identities.delete_provider(&name).await {
                Ok(()) => "deleted",
                Err(error) if if_exists && error.kind() == Kind::NotFound => "unchanged",
                Err(error) => return Err(error.into()),
            };
            let deleted = ChangedProvider {
                name,
                change,
                problem: None,
            };
            print_change(&deleted, format)?;
        }
    }
    Ok(())
}

fn read_definition(file: &Path) -> Result<String, Failure> {
    let unreadable = || format!("cannot read {}", file.display());
    let source: Box<dyn Read> = if file == Path::new("-") {
        Box::new(io::stdin())
    } else {
        Box::new(File::open(file).with_context(unreadable)?)
    };
    Ok(io::read_to_string(source.take(FILE_BYTES_MAX)).with_context(unreadable)?)
}

fn print_change(changed: &ChangedProvider, format: Format) -> io::Result<()> {
    let name = &changed.name;
    if let Some(problem) = &changed.problem {
        eprintln!(
            "warning: the provider {name} is stored, but the node reports a problem: {problem}\n  \
             Logins through it may fail until this is fixed. To check again, apply it again."
        );
    }
    match format {
        Format::Table => output::line(&format!("provider {name} {}", changed.change)),
        Format::Json => output::json(changed),
    }
}

fn print_list(providers: Vec<Provider>, format: Format) -> io::Result<()> {
    if format == Format::Json {
        for provider in providers {
            output::json(&DescribedProvider::from(provider))?;
        }
        return Ok(());
    }
    let rows = providers.into_iter().map(|provider| {
        let state = provider.problem.unwrap_or_else(|| "ok".to_owned());
        vec![provider.name, provider.protocol, provider.address, state]
    });
    output::table(&["NAME", "PROTOCOL", "ADDRESS", "STATE"], rows.collect())
}

fn print_definition(provider: Provider, format: Format) -> io::Result<()> {
    if format == Format::Json {
        return output::json(&DescribedProvider::from(provider));
    }
    if let Some(problem) = &provider.problem {
        eprintln!("warning: the node cannot use this provider: {problem}");
    }
    output::lines(provider.definition.trim_end())
}

impl From<Provider> for DescribedProvider {
    fn from(provider: Provider) -> Self {
        DescribedProvider {
            name: provider.name,
            protocol: provider.protocol,
            address: provider.address,
            definition: provider.definition,
            problem: provider.problem,
        }
    }
}

impl From<AppliedProvider> for ChangedProvider {
    fn from(applied: AppliedProvider) -> Self {
        let change = match applied.effect {
            Effect::Created => "created",
            Effect::Updated => "updated",
            Effect::Unchanged => "unchanged",
        };
        ChangedProvider {
            name: applied.name,
            change,
            problem: applied.problem,
        }
    }
}
