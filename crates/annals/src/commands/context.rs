//! `annals context`: named servers.

use std::path::PathBuf;

use annals_client::Settings;
use annals_program::warn_of_ignored_options;
use clap_complete::engine::ArgValueCandidates;
use schemars::JsonSchema;
use serde::Serialize;

use crate::commands::login::end_login;
use crate::complete;
use crate::contexts::{Context, Contexts};
use crate::failure::Failure;
use crate::output::{self, Format};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Create a context, or replace an existing one with the same name.
    #[command(after_help = "\
Examples:
  annals context create local 'kurrentdb://127.0.0.1:2113?tls=false' --select
  annals context create prod 'kurrentdb+discover://annals.example:2113?tlsCaFile=/etc/annals/ca.crt' \\
    --user ada --password env://ANNALS_PASSWORD
  annals context create ci kurrentdb://annals.example:2113 --token-file /var/run/secrets/annals/token")]
    Create {
        /// Name of the context: letters, digits, `.`, `_` and `-`.
        name: String,
        /// Connection string without user and password.
        url: String,
        /// User to connect as.
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// Location of that user's password, never the password itself.
        #[arg(long, value_name = "env://VARIABLE|file:///PATH")]
        password: Option<String>,
        /// File with a token of an identity provider. It is read again when it changes.
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
        /// Shell command that prints a token of an identity provider.
        #[arg(long, value_name = "COMMAND")]
        token_command: Option<String>,
        /// Also select the context.
        #[arg(long)]
        select: bool,
    },
    /// List all contexts.
    #[command(after_help = "\
Examples:
  annals context ls
  annals context ls -o json")]
    Ls,
    /// Select the context that commands use by default.
    #[command(after_help = "\
Examples:
  annals context select prod
  annals context select -             # the previous context")]
    Select {
        /// Name of the context; `-` for the previous one.
        #[arg(allow_hyphen_values = true, add = ArgValueCandidates::new(complete::contexts))]
        name: String,
    },
    /// Remove a context, and end its login. The server is not affected.
    #[command(after_help = "\
Examples:
  annals context delete staging
  annals context delete prod && annals context ls")]
    Delete {
        /// Name of the context.
        #[arg(add = ArgValueCandidates::new(complete::contexts))]
        name: String,
    },
}

/// A context.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedContext {
    /// Name of the context.
    name: String,
    /// Connection string without user and password.
    server: String,
    /// User to connect as; null if there is none.
    user: Option<String>,
    /// Location of the password (env:// or file://), never the password itself.
    password: Option<String>,
    /// File with a token; null if there is none.
    token_file: Option<String>,
    /// Shell command that prints a token; null if there is none.
    token_command: Option<String>,
    /// True if commands use this context by default.
    selected: bool,
}

pub(crate) async fn run(command: Command, format: Format) -> Result<(), Failure> {
    let path = Contexts::path()?;
    let mut contexts = Contexts::load(&path)?;
    let outdated_login = match command {
        Command::Ls => return list(&contexts, format),
        Command::Create {
            name,
            url,
            user,
            password,
            token_file,
            token_command,
            select,
        } => {
            let settings: Settings = url.parse().map_err(Failure::usage)?;
            warn_of_ignored_options(&settings);
            let context = Context {
                server: url,
                user,
                password,
                token_file: token_file.map(absolute).transpose()?,
                token_command,
            };
            let is_unchanged = contexts.contexts.get(&name) == Some(&context);
            contexts.add(&name, context)?;
            if select {
                contexts.select(&name)?;
            }
            if is_unchanged { None } else { Some(name) }
        }
        Command::Select { name } => {
            let name = contexts.select(&name)?;
            eprintln!("selected the context {name}");
            None
        }
        Command::Delete { name } => {
            contexts.remove(&name)?;
            Some(name)
        }
    };
    contexts.save(&path)?;

    if let Some(name) = outdated_login
        && end_login(&name).await?
    {
        eprintln!("logged out of the context {name}");
    }
    Ok(())
}

/// Returns a path that does not depend on the working directory.
fn absolute(path: PathBuf) -> Result<String, Failure> {
    let path = std::path::absolute(path)?.into_os_string();
    path.into_string()
        .map_err(|_| Failure::usage("the path of the token file must be UTF-8"))
}

fn list(contexts: &Contexts, format: Format) -> Result<(), Failure> {
    let is_selected = |name: &String| contexts.selected.as_ref() == Some(name);
    match format {
        Format::Json => {
            for (name, context) in &contexts.contexts {
                output::json(&ListedContext {
                    name: name.clone(),
                    server: context.server.clone(),
                    user: context.user.clone(),
                    password: context.password.clone(),
                    token_file: context.token_file.clone(),
                    token_command: context.token_command.clone(),
                    selected: is_selected(name),
                })?;
            }
        }
        Format::Table => {
            let row = |(name, context): (&String, &Context)| {
                let mark = if is_selected(name) { "*" } else { "" };
                vec![
                    mark.to_owned(),
                    name.clone(),
                    context.user.clone().unwrap_or_default(),
                    context.server.clone(),
                ]
            };
            output::table(
                &["SELECTED", "NAME", "USER", "SERVER"],
                contexts.contexts.iter().map(row).collect(),
            )?;
        }
    }
    Ok(())
}
