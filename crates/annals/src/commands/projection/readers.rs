//! `annals projection grant` and `revoke`: edit `$r` in the ACL of a projection's definition
//! stream.

use annals_client::system_streams::names::PROJECTION;
use annals_client::{Client, Expected};
use anyhow::Context as _;
use clap_complete::engine::ArgValueCandidates;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};

use crate::commands::known_names;
use crate::complete;
use crate::failure::Failure;
use crate::output::{self, Format};

/// A projection, and the readers to add or remove.
#[derive(clap::Args)]
pub(crate) struct ReaderFlags {
    /// Name of the projection.
    #[arg(add = ArgValueCandidates::new(complete::projections))]
    name: String,
    /// Login names or groups; '$all' for every account.
    #[arg(required = true, value_name = "READER")]
    readers: Vec<String>,
}

/// The readers of a projection.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ProjectionReaders {
    /// Name of the projection.
    name: String,
    /// Login names and groups that may now read it, in addition to its owner and administrators.
    readers: Vec<String>,
}

/// The change to the list of readers.
#[derive(Clone, Copy)]
pub(super) enum ReaderChange {
    Grant,
    Revoke,
}

pub(super) async fn run(
    client: &Client,
    flags: ReaderFlags,
    change: ReaderChange,
    format: Format,
) -> Result<(), Failure> {
    // Metadata can be set for any name, so a mistyped one would look like success.
    let name = flags.name;
    client.projections().describe(&name).await?;

    // Keep the rest of the metadata.
    let stream = format!("{PROJECTION}{name}");
    let (expected, mut metadata): (Expected, Map<String, Value>) =
        match client.metadata(&stream).await? {
            Some((revision, json)) => {
                let metadata = annals_json::object(&json);
                (
                    Expected::Exactly(revision),
                    metadata.with_context(|| format!("the metadata of {stream} is invalid"))?,
                )
            }
            None => (Expected::NoStream, Map::new()),
        };
    let acl = metadata.entry("$acl").or_insert_with(|| Map::new().into());
    let acl = acl
        .as_object_mut()
        .with_context(|| format!("the $acl of {stream} is not an object"))?;
    let mut readers: Vec<String> = match acl.get("$r") {
        Some(Value::String(reader)) => vec![reader.clone()],
        Some(Value::Array(readers)) => readers
            .iter()
            .filter_map(Value::as_str)
            .map(str::to_owned)
            .collect(),
        Some(_) | None => Vec::new(),
    };

    for reader in flags.readers {
        match (change, readers.contains(&reader)) {
            (ReaderChange::Grant, false) => readers.push(reader),
            (ReaderChange::Grant, true) => {}
            (ReaderChange::Revoke, true) => readers.retain(|listed| *listed != reader),
            (ReaderChange::Revoke, false) => {
                let listed = if readers.is_empty() {
                    "nobody".to_owned()
                } else {
                    readers.join(", ")
                };
                return Err(Failure::usage(format!(
                    "{reader} is not listed as a reader of {name}. Listed: {listed}"
                )));
            }
        }
    }
    acl.insert("$r".to_owned(), readers.clone().into());
    client
        .set_metadata(&stream, expected, Value::Object(metadata).to_string())
        .await?;

    known_names::check_grantees(client, &readers).await;

    match format {
        Format::Json => output::json(&ProjectionReaders { name, readers })?,
        Format::Table => {
            let listed: String = readers
                .iter()
                .flat_map(|reader| [reader.as_str(), ", "])
                .collect();
            output::line(&format!(
                "projection {name} can be read by {listed}its owner and administrators"
            ))?;
        }
    }
    Ok(())
}
