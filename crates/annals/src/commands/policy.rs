//! `annals auth policy`: applies, shows and clears the permissions by stream prefix.

use std::io::Read as _;
use std::path::{Path, PathBuf};

use annals_client::Expected;
use annals_client::permissions::{Applied, NO_POLICIES, Policies};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use crate::Connection;
use crate::commands::known_names;
use crate::consent::Consent;
use crate::failure::Failure;
use crate::output::{self, Format};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Replace all rules with those in a JSON file, in the format of KurrentDB's `$policies`.
    #[command(after_help = "\
If an equal document is in force, nothing is written. An invalid document changes nothing.

Examples:
  annals auth policy apply policies.json
  annals auth policy apply policies.json --expected-revision 3")]
    Apply {
        /// The file, or - for standard input.
        file: PathBuf,
        /// Fail if the document has changed since `annals auth policy show` reported this revision.
        #[arg(long, value_name = "REVISION")]
        expected_revision: Option<u64>,
    },
    /// Print the document that is in force. Its revision goes to standard error.
    #[command(after_help = "\
Examples:
  annals auth policy show
  annals auth policy show -o json")]
    Show,
    /// Remove all rules. The ACLs of streams and the defaults in `$settings` then apply.
    #[command(after_help = "\
Examples:
  annals auth policy delete
  annals auth policy delete --yes")]
    Delete {
        #[command(flatten)]
        consent: Consent,
    },
}

/// Result of changing the permissions by prefix.
#[derive(Serialize, JsonSchema)]
pub(crate) struct AppliedPolicies {
    /// Whether a new document was written.
    changed: bool,
    /// Last revision of `$policies`; null if it has no events.
    revision: Option<u64>,
}

/// The permissions by prefix that are in force.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ShownPolicies {
    /// Last revision of `$policies`; null if it has no events.
    revision: Option<u64>,
    /// The document. It has no rules if none was applied.
    document: Value,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let client = connection.client()?;
    let permissions = client.permissions();
    let format = connection.format();
    match command {
        Command::Apply {
            file,
            expected_revision,
        } => {
            let document = read(&file).map_err(|error| {
                Failure::usage(format!("cannot read {}: {error}", file.display()))
            })?;
            let expected = expected_revision.map_or(Expected::Any, Expected::Exactly);
            let applied = permissions.apply(&document, expected).await?;
            known_names::check_policies(&client, &document).await;
            print_applied(applied, format)
        }
        Command::Show => print_policies(&permissions.policies().await?, format),
        Command::Delete { consent } => {
            let what = "this removes all rules, which opens the streams that only a rule protects";
            consent.ask(what, "policies")?;
            let applied = permissions.apply(NO_POLICIES, Expected::Any).await?;
            print_applied(applied, format)
        }
    }
}

/// Reads a file, or standard input for `-`.
pub(super) fn read(file: &Path) -> std::io::Result<String> {
    if file != Path::new("-") {
        return std::fs::read_to_string(file);
    }
    let mut document = String::new();
    std::io::stdin().read_to_string(&mut document)?;
    Ok(document)
}

fn print_applied(applied: Applied, format: Format) -> Result<(), Failure> {
    let Applied {
        is_changed,
        revision,
    } = applied;
    if format == Format::Json {
        return Ok(output::json(&AppliedPolicies {
            changed: is_changed,
            revision,
        })?);
    }
    let effect = if is_changed { "updated" } else { "unchanged" };
    let revision = revision
        .map(|revision| format!(", revision {revision}"))
        .unwrap_or_default();
    Ok(output::line(&format!("policies: {effect}{revision}"))?)
}

fn print_policies(policies: &Policies, format: Format) -> Result<(), Failure> {
    let text = policies.document.as_deref().unwrap_or(NO_POLICIES);
    let document: Value = annals_json::from_str(text).map_err(std::io::Error::from)?;
    if format == Format::Json {
        return Ok(output::json(&ShownPolicies {
            revision: policies.revision,
            document,
        })?);
    }

    match (policies.revision, &policies.document) {
        (Some(revision), Some(_)) => eprintln!("revision {revision}"),
        (Some(revision), None) => {
            eprintln!(
                "revision {revision}, which has no effect because it is not a valid document"
            );
        }
        (None, _) => eprintln!("no document was applied"),
    }
    Ok(output::lines(&format!("{document:#}"))?)
}
