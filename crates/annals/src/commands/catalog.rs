//! `annals catalog`: the event types, with their fields, producers and consumers.

use std::collections::BTreeMap;

use annals_catalog::{Catalog, Consumer, Count, Detail, EventType, Field, asyncapi};
use annals_client::identities::CredentialKind;
use annals_client::{Client, Error};
use anyhow::anyhow;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::commands::{no_match, schema};
use crate::failure::{Code, Failure};
use crate::output::{self, Format, Time};

/// The most names in one cell of a table.
const CELL_NAMES_MAX: usize = 3;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// List the event types that you may read, with their producers and consumers.
    #[command(after_help = "\
A type is listed if you can read one of its newest or oldest 1,000 events.

Examples:
  annals catalog ls
  annals catalog ls --prefix Order -o json")]
    Ls {
        /// List only the types whose name starts with this.
        #[arg(long)]
        prefix: Option<String>,
    },
    /// Show the fields of a type, from a sample of at most 2,000 events.
    #[command(after_help = "\
Examples:
  annals catalog show OrderPlaced
  annals catalog show OrderPlaced -o json")]
    Show {
        /// The event type.
        #[arg(value_name = "TYPE")]
        event_type: String,
    },
    /// Print the catalog for other tools, such as EventCatalog, Backstage and code generators.
    #[command(after_help = "\
Examples:
  annals catalog export --asyncapi > events.json
  annals catalog export --asyncapi --prefix Order > orders.json")]
    Export {
        /// Write an AsyncAPI 3.0 document.
        #[arg(long, required = true)]
        asyncapi: bool,
        /// Export only the types whose name starts with this.
        #[arg(long)]
        prefix: Option<String>,
    },
}

/// An event type, as a sample of its events shows it.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CatalogType {
    /// Name of the type.
    #[serde(rename = "type")]
    event_type: String,
    /// The number of its events; see `eventsAre`.
    events: u64,
    /// `exact`, `atMost` (it includes deleted events) or `atLeast`.
    events_are: &'static str,
    /// The number of events in the sample.
    sampled: u64,
    /// Time of the first event that you can read; null if it was not found within seconds.
    first: Option<Time>,
    /// Time of the latest event that you can read; null if it was not found within seconds.
    last: Option<Time>,
    /// The categories of the sample. An empty string stands for streams without one.
    categories: Vec<String>,
    /// The accounts that wrote the sample.
    producers: Vec<String>,
    /// The consumer groups, projections and connectors that select events of the sample.
    consumers: Vec<CatalogConsumer>,
    /// The fields of the sample. Only from `catalog show`.
    #[serde(skip_serializing_if = "Option::is_none")]
    fields: Option<Vec<CatalogField>>,
    /// The number of sampled events that are not JSON or exceed 1 MiB. Only from `catalog show`.
    #[serde(skip_serializing_if = "Option::is_none")]
    unparsed: Option<u64>,
    /// How its schema is enforced: `reject`, `warn`, `off`, or `none` without one. Only from `catalog show`, for
    /// administrators.
    #[serde(skip_serializing_if = "Option::is_none")]
    schema: Option<&'static str>,
}

/// A reader of an event type.
#[derive(Serialize, JsonSchema)]
struct CatalogConsumer {
    /// `group`, `projection` or `connector`.
    kind: &'static str,
    /// Its name.
    name: String,
    /// The stream or index of a group.
    #[serde(skip_serializing_if = "Option::is_none")]
    source: Option<String>,
}

/// A place in the data of events.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
struct CatalogField {
    /// JSON pointer, with `*` for the elements of an array and the values of a map.
    pointer: String,
    /// The JSON types of its values.
    types: Vec<&'static str>,
    /// The fraction of the enclosing objects that have it.
    presence: f64,
    /// Time of the first sampled event that has it.
    first: Time,
    /// Position of that event.
    first_position: u64,
    /// Time of the last sampled event that has it.
    last: Time,
    /// Position of that event.
    last_position: u64,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let client = connection.client()?;
    let format = connection.format();
    let caller = client.identities().who_am_i().await?;
    let is_admin = caller.credential == CredentialKind::Insecure
        || caller.groups.iter().any(|group| group == "$admins");
    let catalog = Catalog::open(&client, is_admin).await?;
    if !is_admin && format == Format::Table {
        eprintln!("note: events and consumers that you may not see are omitted");
    }
    match command {
        Command::Ls { prefix } => {
            let types = list(&catalog, prefix, Detail::Summary).await?;
            Ok(print_list(&types, format)?)
        }
        Command::Show { event_type } => {
            let Some(described) = catalog.describe(&event_type, Detail::Fields).await? else {
                let error = anyhow!("there is no event of the type {event_type} that you may read");
                return Err(Failure::new(Code::NotFound, error));
            };
            let mut enforce = None;
            if is_admin {
                let entry = schema::registry::read(&client)
                    .await?
                    .document
                    .types
                    .remove(&event_type);
                enforce = Some(entry.map_or("none", |entry| entry.enforce.as_str()));
            }
            Ok(print_type(&described, enforce, format)?)
        }
        Command::Export { prefix, .. } => {
            let types = list(&catalog, prefix, Detail::Fields).await?;
            let registered = registered_schemas(&client).await?;
            let document = asyncapi::document(&types, &registered, catalog.category_rule());
            Ok(output::pretty_json(&document)?)
        }
    }
}

async fn list(
    catalog: &Catalog,
    prefix: Option<String>,
    detail: Detail,
) -> Result<Vec<EventType>, Failure> {
    let prefix = prefix.unwrap_or_default();
    let mut types = Vec::new();
    let mut next = Some(String::new());
    while let Some(after) = next {
        let page = catalog.list(&prefix, &after, detail).await?;
        types.extend(page.types);
        next = page.next;
    }
    if types.is_empty() {
        no_match::report("event types");
    }
    Ok(types)
}

async fn registered_schemas(
    client: &Client,
) -> Result<BTreeMap<String, serde_json::Value>, Failure> {
    match schema::registry::read(client).await {
        Ok(stored) => {
            let types = stored.document.types.into_iter();
            Ok(types.map(|(name, entry)| (name, entry.schema)).collect())
        }
        Err(Error::AccessDenied(_)) => {
            eprintln!(
                "note: you may not read the registered schemas, so all payloads are inferred"
            );
            Ok(BTreeMap::new())
        }
        Err(error) => Err(error.into()),
    }
}

fn print_list(types: &[EventType], format: Format) -> std::io::Result<()> {
    let mut rows = Vec::new();
    for described in types {
        if format == Format::Json {
            output::json(&CatalogType::new(described))?;
            continue;
        }
        rows.push(vec![
            described.name.clone(),
            described.count.to_string(),
            time_cell(described.last),
            names_cell(categories(described), CELL_NAMES_MAX),
            names_cell(
                described.producers.iter().cloned().collect(),
                CELL_NAMES_MAX,
            ),
            names_cell(consumers(described), CELL_NAMES_MAX),
        ]);
    }
    if format == Format::Table {
        output::table(
            &[
                "TYPE",
                "EVENTS",
                "LAST",
                "CATEGORIES",
                "PRODUCERS",
                "CONSUMERS",
            ],
            rows,
        )?;
    }
    Ok(())
}

fn print_type(
    described: &EventType,
    enforce: Option<&'static str>,
    format: Format,
) -> std::io::Result<()> {
    let fields = described.data.fields();
    let unparsed = described.data.unparsed();
    if format == Format::Json {
        return output::json(&CatalogType {
            fields: Some(fields.into_iter().map(CatalogField::new).collect()),
            unparsed: Some(unparsed),
            schema: enforce,
            ..CatalogType::new(described)
        });
    }

    let mut sample = format!("{} events", described.sampled);
    if unparsed > 0 {
        sample += &format!(", of which {unparsed} are not JSON or exceed 1 MiB");
    }
    let facts = [
        ("type", described.name.clone()),
        ("events", described.count.to_string()),
        ("first", time_cell(described.first)),
        ("last", time_cell(described.last)),
        ("sample", sample),
        ("categories", names_cell(categories(described), usize::MAX)),
        (
            "producers",
            names_cell(described.producers.iter().cloned().collect(), usize::MAX),
        ),
        ("consumers", names_cell(consumers(described), usize::MAX)),
    ];
    let schema = enforce.map(|enforce| ("schema", enforce.to_owned()));
    for (name, value) in facts.into_iter().chain(schema) {
        output::line(&format!("{name:<12}{value}"))?;
    }

    let mut rows = Vec::new();
    for field in fields {
        rows.push(vec![
            field.pointer.clone(),
            field.types.join(", "),
            format!("{} %", field.percent()),
            time_cell(Some(field.first)),
            time_cell(Some(field.last)),
        ]);
    }
    output::line("")?;
    output::table(
        &["FIELD", "TYPES", "PRESENT", "FIRST SEEN", "LAST SEEN"],
        rows,
    )
}

fn categories(described: &EventType) -> Vec<String> {
    let names = described.categories.iter();
    names
        .map(|name| if name.is_empty() { "(none)" } else { name }.to_owned())
        .collect()
}

fn consumers(described: &EventType) -> Vec<String> {
    described
        .consumers
        .iter()
        .map(Consumer::to_string)
        .collect()
}

fn time_cell(seen: Option<annals_catalog::Seen>) -> String {
    seen.map_or("unknown".to_owned(), |seen| {
        Time::from(seen.created).to_string()
    })
}

fn names_cell(names: Vec<String>, shown_max: usize) -> String {
    match names.len() {
        0 => "-".to_owned(),
        count if count <= shown_max => names.join(", "),
        count => format!(
            "{} and {} more",
            names[..shown_max].join(", "),
            count - shown_max
        ),
    }
}

impl CatalogType {
    fn new(described: &EventType) -> CatalogType {
        let (events, events_are) = match described.count {
            Count::Exactly(events) => (events, "exact"),
            Count::AtMost(events) => (events, "atMost"),
            Count::AtLeast(events) => (events, "atLeast"),
        };
        let consumers = described.consumers.iter().map(|consumer| CatalogConsumer {
            kind: consumer.kind.as_str(),
            name: consumer.name.clone(),
            source: Some(consumer.source.clone()).filter(|source| !source.is_empty()),
        });
        CatalogType {
            event_type: described.name.clone(),
            events,
            events_are,
            sampled: described.sampled,
            first: described.first.map(|seen| seen.created.into()),
            last: described.last.map(|seen| seen.created.into()),
            categories: described.categories.iter().cloned().collect(),
            producers: described.producers.iter().cloned().collect(),
            consumers: consumers.collect(),
            fields: None,
            unparsed: None,
            schema: None,
        }
    }
}

impl CatalogField {
    fn new(field: Field) -> CatalogField {
        CatalogField {
            pointer: field.pointer,
            types: field.types,
            presence: field.presence,
            first: field.first.created.into(),
            first_position: field.first.position,
            last: field.last.created.into(),
            last_position: field.last.position,
        }
    }
}
