//! `annals schema`: infers, checks and registers the JSON Schemas of event types.

mod history;
pub(super) mod registry;

use std::path::{Path, PathBuf};

use annals_catalog::Inference;
use annals_client::Client;
use annals_schemas::{DIALECT, Enforcement, Entry, Validator};
use anyhow::{Context as _, anyhow};
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

pub(crate) use self::history::SchemaCheck;
use crate::Connection;
use crate::commands::{no_match, policy};
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Print a JSON Schema that accepts all stored events of a type.
    #[command(after_help = "\
The schema has the keys of the events, which can be personal data. Review it before you apply it.

Examples:
  annals schema infer OrderPlaced
  annals schema infer OrderPlaced > order-placed.json")]
    Infer(Named),
    /// Validate the stored events and the pending timers of a type. Exits with 4 if one does not match.
    #[command(after_help = "\
Examples:
  annals schema check OrderPlaced order-placed.json
  annals schema check OrderPlaced -o json")]
    Check {
        #[command(flatten)]
        named: Named,
        /// A file with a JSON Schema of draft 2020-12, or - for standard input. Default: the registered schema.
        file: Option<PathBuf>,
    },
    /// Register the schema of a type, after checking the stored events. Only for administrators.
    #[command(after_help = "\
Examples:
  annals schema apply OrderPlaced order-placed.json
  annals schema apply OrderPlaced order-placed.json --enforce warn")]
    Apply(Apply),
    /// List the registered schemas.
    #[command(after_help = "\
Examples:
  annals schema ls
  annals schema ls -o json")]
    Ls,
    /// Print the registered schema of a type.
    #[command(after_help = "\
Examples:
  annals schema show OrderPlaced
  annals schema show OrderPlaced > order-placed.json")]
    Show(Named),
    /// Remove the schema of a type, so that any event is accepted.
    #[command(after_help = "\
Examples:
  annals schema delete OrderPlaced
  annals schema delete OrderPlaced -o json")]
    Delete(Named),
}

#[derive(clap::Args)]
pub(crate) struct Named {
    /// The event type.
    #[arg(value_name = "TYPE", value_parser = parse_type)]
    event_type: String,
}

#[derive(clap::Args)]
pub(crate) struct Apply {
    #[command(flatten)]
    named: Named,
    /// A file with a JSON Schema of draft 2020-12, or - for standard input.
    file: PathBuf,
    /// What happens to a new event that does not match.
    #[arg(long, value_enum, default_value_t = Enforce::Reject)]
    enforce: Enforce,
    /// Do not check the stored events. Pending timers are still checked.
    #[arg(long)]
    from_now: bool,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Enforce {
    /// Reject its append.
    Reject,
    /// Store it, and count it in a metric.
    Warn,
    /// Nothing. The schema only describes the type.
    Off,
}

/// A registered schema.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ListedSchema {
    /// The event type.
    #[serde(rename = "type")]
    event_type: String,
    /// `reject`, `warn` or `off`.
    enforce: &'static str,
}

/// Result of registering or removing a schema.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ChangedSchema {
    /// The event type.
    #[serde(rename = "type")]
    event_type: String,
    /// False if this schema was already registered in this way. No event was checked then.
    changed: bool,
}

fn parse_type(text: &str) -> Result<String, annals_schemas::InvalidDocument> {
    annals_schemas::check_type(text)?;
    Ok(text.to_owned())
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let client = connection.client()?.linearizable();
    let format = connection.format();
    match command {
        Command::Infer(Named { event_type }) => infer(&client, &event_type).await,
        Command::Check { named, file } => {
            let validator = match file {
                Some(file) => read_schema(&file)?.1,
                None => {
                    let schema = registered(&client, &named.event_type).await?;
                    Validator::new(&schema).context("the registered schema is invalid")?
                }
            };
            let check = history::check(&client, &named.event_type, &validator, 0).await?;
            check.print(format)?;
            check.require_match("")
        }
        Command::Apply(arguments) => apply(&client, arguments, format).await,
        Command::Ls => list(&client, format).await,
        Command::Show(Named { event_type }) => {
            let schema = registered(&client, &event_type).await?;
            Ok(output::pretty_json(&schema)?)
        }
        Command::Delete(Named { event_type }) => {
            if !registry::replace(&client, &event_type, None).await? {
                return Err(not_registered(&event_type));
            }
            print_change(event_type, true, "deleted", format)
        }
    }
}

async fn registered(client: &Client, event_type: &str) -> Result<Value, Failure> {
    let entry = registry::read(client)
        .await?
        .document
        .types
        .remove(event_type);
    Ok(entry.ok_or_else(|| not_registered(event_type))?.schema)
}

fn not_registered(event_type: &str) -> Failure {
    Failure::new(
        Code::NotFound,
        anyhow!("the type {event_type} has no schema"),
    )
}

fn read_schema(file: &Path) -> Result<(Value, Validator), Failure> {
    let name = file.display();
    let text = policy::read(file).with_context(|| format!("cannot read {name}"))?;
    let schema = annals_schemas::parse(text.as_bytes())
        .map_err(|why| Failure::usage(format!("{name} {why}")))?;
    let validator = Validator::new(&schema);
    let validator = validator
        .map_err(|error| Failure::usage(format!("the schema in {name} is invalid: {error}")))?;
    Ok((schema, validator))
}

async fn infer(client: &Client, event_type: &str) -> Result<(), Failure> {
    let mut inference = Inference::default();
    let query = history::events_of(event_type, 0);
    history::visit(client, &query, |event| inference.add(&event)).await?;

    let unparsed = inference.unparsed();
    if inference.parsed() == 0 {
        let error = anyhow!("there is no JSON event of the type {event_type} that you may read");
        return Err(Failure::new(Code::NotFound, error));
    }
    if unparsed > 0 {
        eprintln!("warning: no schema accepts {unparsed} of the events, whose data is not JSON");
    }
    let mut schema = inference.schema();
    schema.insert("$schema".to_owned(), DIALECT.into());
    let schema = Value::from(schema);
    if let Err(invalid) = Validator::new(&schema) {
        eprintln!("warning: shorten this schema before you use it: {invalid}");
    }
    Ok(output::pretty_json(&schema)?)
}

async fn apply(client: &Client, arguments: Apply, format: Format) -> Result<(), Failure> {
    let event_type = arguments.named.event_type;
    let (schema, validator) = read_schema(&arguments.file)?;
    let enforce = match arguments.enforce {
        Enforce::Reject => Enforcement::Reject,
        Enforce::Warn => Enforcement::Warn,
        Enforce::Off => Enforcement::Off,
    };
    let entry = Entry { enforce, schema };
    if arguments.from_now && enforce != Enforcement::Reject {
        return Err(Failure::usage(
            "--from-now has no effect, because only --enforce reject checks the stored events",
        ));
    }

    // A deployment applies every schema again, and must not scan the log for each.
    if registry::read(client)
        .await?
        .document
        .types
        .get(&event_type)
        == Some(&entry)
    {
        let what = "unchanged. To validate the stored events again, run `annals schema check`";
        return print_change(event_type, false, what, format);
    }
    if enforce != Enforcement::Reject {
        let changed = registry::replace(client, &event_type, Some(entry)).await?;
        return print_change(event_type, changed, "applied", format);
    }

    // Check the history. A timer that does not match would be skipped when it is due.
    let start = client.events().end().await?;
    let mut check = if arguments.from_now {
        SchemaCheck::new(&event_type)
    } else {
        history::check_events(client, &event_type, &validator, 0).await?
    };
    history::check_timers(client, &validator, 0, &mut check).await?;
    check.report_mismatches();
    check.require_match(
        ". Nothing was changed. --from-now skips the check of events, but not that of timers",
    )?;

    // Check what was appended until all nodes enforced it.
    let changed = registry::replace(client, &event_type, Some(entry)).await?;
    if !arguments.from_now {
        let meanwhile = history::check(client, &event_type, &validator, start).await?;
        meanwhile.report_mismatches();
        meanwhile.require_match(
            ". They arrived during the check. The schema is registered and enforced",
        )?;
    }
    print_change(event_type, changed, "applied", format)
}

async fn list(client: &Client, format: Format) -> Result<(), Failure> {
    let types = registry::read(client).await?.document.types;
    if types.is_empty() {
        no_match::report("schemas");
    }
    let mut rows = Vec::new();
    for (event_type, entry) in types {
        let enforce = entry.enforce.as_str();
        match format {
            Format::Json => output::json(&ListedSchema {
                event_type,
                enforce,
            })?,
            Format::Table => rows.push(vec![event_type, enforce.to_owned()]),
        }
    }
    if format == Format::Table {
        output::table(&["TYPE", "ENFORCE"], rows)?;
    }
    Ok(())
}

fn print_change(
    event_type: String,
    changed: bool,
    what: &str,
    format: Format,
) -> Result<(), Failure> {
    match format {
        Format::Json => output::json(&ChangedSchema {
            event_type,
            changed,
        })?,
        Format::Table => output::line(&format!("schema of {event_type}: {what}"))?,
    }
    Ok(())
}
