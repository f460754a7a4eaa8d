//! The stream with a group's parked messages, which is not always the one that its name suggests.

use annals_system_streams::names;
use serde::Deserialize;

use super::{Group, Groups};
use crate::{Direction, Error, Query};

const DEFINITIONS: &str = names::GROUP_DEFINITIONS;

#[derive(Deserialize)]
struct GroupDefinitions {
    entries: Vec<GroupNames>,
}

#[derive(Deserialize)]
struct GroupNames {
    source: String,
    group: String,
    /// The name that its streams use, if another group took the default name first.
    called: Option<String>,
}

impl Groups {
    /// Returns the stream with a group's parked messages. A caller who may not read the definitions of
    /// groups gets [`Group::parked`].
    ///
    /// # Errors
    /// No node is available.
    pub async fn parked_stream(&self, group: &Group) -> Result<String, Error> {
        let stream = Some(DEFINITIONS.to_owned());
        let query = Query {
            stream,
            direction: Direction::Backwards,
            limit: Some(1),
            ..Query::default()
        };
        let read = async { self.client.events().read(&query).await?.collect().await };
        let latest = match read.await {
            Ok(mut events) => events.pop(),
            Err(Error::AccessDenied(_) | Error::StreamNotFound(_)) => None,
            Err(error) => return Err(error),
        };

        // Use the default name, unless the group's definition has an alias.
        let definitions: Option<GroupDefinitions> =
            latest.and_then(|event| annals_json::from_slice(&event.data).ok());
        let entries = definitions.map_or_else(Vec::new, |definitions| definitions.entries);
        let entry = entries
            .into_iter()
            .find(|entry| entry.source == group.source && entry.group == group.name);
        match entry.and_then(|entry| entry.called) {
            Some(alias) => Ok(format!("{}{alias}-parked", names::GROUP)),
            None => Ok(group.parked()),
        }
    }
}
