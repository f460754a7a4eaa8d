//! Reads of `$redactions`, the permanent list of redacted events.

use annals_system_streams::names;
use serde::Deserialize;
use uuid::Uuid;

use super::{Connectors, ignoring};
use crate::{Direction, Error, Kind, Place, Query, Recorded};

/// The stream that lists redacted events. Workers may read it without an ACL.
pub const REDACTIONS: &str = names::REDACTIONS;
/// The maximum number of redactions in a page. Each lists at most 64 events.
const PAGE_MAX: u64 = 100;

/// An event of [`REDACTIONS`].
#[derive(Clone, Debug)]
pub struct Redaction {
    /// The event as it was recorded. From its position on, no read returns the redacted events.
    pub record: Recorded,
    /// The erasure to which it belongs.
    pub erasure: Uuid,
    /// The events that it has redacted, including derived copies, by ascending position.
    pub events: Vec<RedactedEvent>,
}

/// The parts of a redacted event that remain known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct RedactedEvent {
    /// The name of its stream.
    pub stream: String,
    /// Its revision in that stream.
    pub revision: u64,
    /// Its position in the log.
    pub position: u64,
    /// Its original id.
    pub id: Uuid,
    /// Its original type.
    #[serde(rename = "type")]
    pub event_type: String,
}

#[derive(Deserialize)]
struct RedactionData {
    erasure: Uuid,
    events: Vec<RedactedEvent>,
    copies: Vec<RedactedCopy>,
}

/// A derived event. Only its stub has its stream and its type.
#[derive(Deserialize)]
struct RedactedCopy {
    position: u64,
}

impl From<&Recorded> for RedactedEvent {
    /// Returns what would remain known of an event.
    fn from(event: &Recorded) -> Self {
        RedactedEvent {
            stream: event.stream.clone(),
            revision: event.revision,
            position: event.position,
            id: event.id,
            event_type: event.event_type.clone(),
        }
    }
}

impl Connectors {
    /// Returns the next page of redactions, from a revision on. It is empty if there are none.
    pub async fn redactions_from(&self, revision: u64) -> Result<Vec<Redaction>, Error> {
        let query = Query {
            after: revision.checked_sub(1).map(Place::Revision),
            limit: Some(PAGE_MAX),
            ..Query::default()
        };
        let mut page = Vec::new();
        let mut positions = Vec::new();
        for record in self.read_redactions(query).await? {
            let data: RedactionData = annals_json::from_slice(&record.data)
                .map_err(|_| Error::Protocol("a redaction cannot be decoded"))?;
            positions.extend(data.copies.iter().map(|copy| copy.position));
            page.push((record, data));
        }

        // Complete the copies from their stubs.
        let erasures = self.client.erasures();
        let mut copies = erasures.describe_redacted(&positions).await?.into_iter();
        let mut redactions = Vec::with_capacity(page.len());
        for (record, data) in page {
            let mut events = data.events;
            events.extend(copies.by_ref().take(data.copies.len()));
            events.sort_by_key(|event| event.position);
            redactions.push(Redaction {
                record,
                erasure: data.erasure,
                events,
            });
        }
        Ok(redactions)
    }

    /// Returns the latest event of [`REDACTIONS`], if there is one.
    pub async fn last_redaction(&self) -> Result<Option<Recorded>, Error> {
        let query = Query {
            direction: Direction::Backwards,
            limit: Some(1),
            ..Query::default()
        };
        Ok(self.read_redactions(query).await?.pop())
    }

    async fn read_redactions(&self, query: Query) -> Result<Vec<Recorded>, Error> {
        let query = Query {
            stream: Some(REDACTIONS.to_owned()),
            ..query
        };
        let reading = async { self.client.events().read(&query).await?.collect().await };
        ignoring(Kind::NotFound, reading.await)
    }
}
