//! The versions of a projection's script, with their authors and owners.

use annals_client::system_streams::names;
use annals_client::{Client, Cursor, Error};
use annals_proto::annals::v1::versions_reply::Version;
use schemars::JsonSchema;
use serde::Serialize;

use crate::commands::event_at;
use crate::failure::Failure;
use crate::output::{self, Format, Time};

/// A version of a projection's script.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ScriptVersion {
    /// Version number, starting at 0.
    revision: u64,
    /// Time at which this version was stored.
    created: Time,
    /// Account that it runs as, its owner; empty without authentication.
    pub(super) user: String,
    /// Account or external identity that stored it; null if that was not recorded, or if you may not read it.
    pub(super) author: Option<String>,
    /// True for the version whose states are currently served.
    current: bool,
    /// The script.
    pub(super) script: String,
}

/// Returns the current version of a projection; none if this account may not read it.
pub(super) async fn current(client: &Client, name: &str) -> Result<Option<ScriptVersion>, Error> {
    let versions = match client.projections().versions(name).await {
        Ok(versions) => versions,
        Err(Error::AccessDenied(_)) => return Ok(None),
        Err(error) => return Err(error),
    };
    match versions.into_iter().find(|version| version.current) {
        Some(version) => Ok(Some(with_author(client, name, version).await?)),
        None => Ok(None),
    }
}

/// Runs `annals projection versions`.
pub(super) async fn list(client: &Client, name: &str, format: Format) -> Result<(), Failure> {
    for version in client.projections().versions(name).await? {
        let version = with_author(client, name, version).await?;
        if format == Format::Json {
            output::json(&version)?;
            continue;
        }
        let mut heading = format!("// {}: {}", version.revision, version.created);
        if let Some(author) = &version.author {
            heading = format!("{heading} by {author}");
        }
        if !version.user.is_empty() {
            heading = format!("{heading}, runs as {}", version.user);
        }
        let mark = if version.current { " (current)" } else { "" };
        output::lines(&format!("{heading}{mark}\n{}\n", version.script.trim_end()))?;
    }
    Ok(())
}

/// Adds the author of the event that stores a version.
async fn with_author(
    client: &Client,
    name: &str,
    version: Version,
) -> Result<ScriptVersion, Error> {
    let stream = format!("{}{name}", names::PROJECTION);
    let event = match event_at(client, &stream, Cursor::At(version.revision)).await {
        Ok(event) => event.filter(|event| event.revision == version.revision),
        // The name of the stream may also belong to a projection that the caller may not read.
        Err(Error::AccessDenied(_)) => None,
        Err(error) => return Err(error),
    };
    Ok(ScriptVersion {
        revision: version.revision,
        created: Time::of_ticks(version.created),
        user: version.user,
        author: event.and_then(|event| event.created_by),
        current: version.current,
        script: version.script,
    })
}
