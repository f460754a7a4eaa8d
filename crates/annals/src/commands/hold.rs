//! `annals hold`: places, lifts and lists legal holds.

use annals_client::Client;
use annals_client::erasures::{Hold, HoldJson, Scope};
use annals_client::identities::CredentialKind;
use clap_complete::engine::{ArgValueCandidates, ArgValueCompleter};
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::commands::no_match;
use crate::complete;
use crate::consent::Consent;
use crate::failure::Failure;
use crate::output::{self, Format};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Place a legal hold on a stream, or on all streams with a prefix.
    #[command(after_help = "\
No scavenge and no erasure removes an event that a hold covers. Deletion and retention still
hide events, unless the hold is immutable. `annals stream read --hidden` shows them.

Examples:
  annals hold create case-17 --stream customer-7 --reason 'court order 17/26'
  annals hold create invoices --prefix invoice- --reason 'tax law' --immutable")]
    Create {
        /// Name of the hold.
        name: String,
        #[command(flatten)]
        scope: ScopeFlags,
        /// Why the events must be preserved. It is kept permanently, so it must not contain
        /// personal data.
        #[arg(long, value_name = "TEXT")]
        reason: String,
        /// Also reject deletions, truncations and stricter retention of the streams.
        #[arg(long)]
        immutable: bool,
    },
    /// Lift a legal hold. The next scavenge removes the hidden events that it has preserved.
    #[command(after_help = "\
Examples:
  annals hold delete case-17
  annals hold delete case-17 --yes -o json")]
    Delete {
        /// Name of the hold.
        #[arg(add = ArgValueCandidates::new(complete::holds))]
        name: String,
        #[command(flatten)]
        consent: Consent,
    },
    /// List the legal holds that are in force.
    #[command(after_help = "\
Examples:
  annals hold ls
  annals hold ls --stream customer-7 -o json")]
    Ls {
        /// List only the holds that cover this stream.
        #[arg(long, add = ArgValueCompleter::new(complete::streams))]
        stream: Option<String>,
    },
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub(crate) struct ScopeFlags {
    /// Cover this stream.
    #[arg(long, add = ArgValueCompleter::new(complete::streams))]
    stream: Option<String>,
    /// Cover all streams whose names start with this prefix, including future ones.
    #[arg(long)]
    prefix: Option<String>,
}

/// Result of placing or lifting a legal hold.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ChangedHold {
    /// Name of the hold.
    name: String,
    /// What was done.
    #[schemars(extend("enum" = ["placed", "lifted"]))]
    change: &'static str,
    /// Position in the log from which the change is in force.
    position: u64,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let client = connection.client()?;
    let holds = client.holds();
    let format = connection.format();
    match command {
        Command::Create {
            name,
            scope,
            reason,
            immutable,
        } => {
            let scope = match (scope.stream, scope.prefix) {
                (Some(stream), None) => Scope::Stream(stream),
                (None, Some(prefix)) => Scope::Prefix(prefix),
                _ => return Err(Failure::usage("pass either --stream or --prefix")),
            };
            let hold = Hold {
                name,
                scope,
                reason,
                immutable,
            };
            let position = holds.place(&hold).await?;
            match &hold.scope {
                Scope::Stream(stream) => no_match::check_stream(&client, stream).await,
                Scope::Prefix(prefix) => no_match::check_prefix(&client, prefix).await,
            }
            print_change(hold.name, "placed", position, format)
        }
        Command::Delete { name, consent } => {
            let what = format!(
                "this lets the next scavenge permanently remove the hidden events that the hold {name} preserves"
            );
            consent.ask(&what, &name)?;
            let position = holds.lift(&name).await?;
            print_change(name, "lifted", position, format)
        }
        Command::Ls { stream } => {
            let mut listed = holds.list().await?;
            if let Some(stream) = &stream {
                listed.retain(|hold| hold.covers(stream));
            }
            if listed.is_empty() {
                no_match::report("holds");
            }
            print_list(listed, format)
        }
    }
}

/// Returns the names of the holds that cover a stream, or `None` if the caller cannot list them.
pub(super) async fn covering(client: &Client, stream: &str) -> Option<Vec<String>> {
    // Do not send a request that would be denied, because the audit trail records each denial.
    if let Ok(caller) = client.identities().who_am_i().await
        && caller.credential != CredentialKind::Insecure
        && !caller.groups.iter().any(|group| group == "$admins")
    {
        return None;
    }
    let holds = match client.holds().list().await {
        Ok(holds) => holds,
        Err(error) => {
            eprintln!("warning: cannot check whether a legal hold covers this stream: {error}");
            return None;
        }
    };
    let covering = holds.into_iter().filter(|hold| hold.covers(stream));
    Some(covering.map(|hold| hold.name).collect())
}

fn print_change(
    name: String,
    change: &'static str,
    position: u64,
    format: Format,
) -> Result<(), Failure> {
    match format {
        Format::Json => output::json(&ChangedHold {
            name,
            change,
            position,
        })?,
        Format::Table => output::line(&format!("{name}: {change}, position {position}"))?,
    }
    Ok(())
}

fn print_list(holds: Vec<Hold>, format: Format) -> Result<(), Failure> {
    if format == Format::Table {
        let header = ["NAME", "COVERS", "IMMUTABLE", "REASON"];
        return Ok(output::table(
            &header,
            holds.into_iter().map(row).collect(),
        )?);
    }
    for hold in holds {
        output::json(&HoldJson::new(&hold))?;
    }
    Ok(())
}

fn row(hold: Hold) -> Vec<String> {
    let covers = match hold.scope {
        Scope::Stream(stream) => format!("stream {stream}"),
        Scope::Prefix(prefix) => format!("prefix {prefix}"),
    };
    let immutable = if hold.immutable { "yes" } else { "no" };
    vec![hold.name, covers, immutable.to_owned(), hold.reason]
}
