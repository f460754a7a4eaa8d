//! The placeholders of redacted events in an export of named streams.
//!
//! An export reads the log, which omits them. Only a read of a stream by its name has them.

use std::collections::BTreeMap;

use annals_backup::history::Reader;
use annals_client::{Client, Error, Item, Place, Query, Recorded};

/// Placeholders by their positions.
pub(super) type Placeholders = BTreeMap<u64, Recorded>;

/// Reads the events of the log, with placeholders among them in the order of their positions.
pub(super) struct WithPlaceholders {
    reader: Reader,
    /// The remaining placeholders, and at most one event of the log.
    pending: Placeholders,
    /// The position of the last event from the reader, or `u64::MAX` at its end.
    read_through: u64,
}

impl WithPlaceholders {
    pub(super) fn new(reader: Reader, placeholders: Placeholders) -> Self {
        WithPlaceholders {
            reader,
            pending: placeholders,
            read_through: 0,
        }
    }

    /// Returns the next event, or `None` at the end of the log.
    pub(super) async fn next(&mut self) -> Result<Option<Recorded>, annals_backup::Error> {
        // The first pending event is next only if the reader has reached its position.
        let first = self.pending.keys().next().copied().unwrap_or(u64::MAX);
        if self.read_through < first {
            match self.reader.next().await? {
                Some(event) => {
                    self.read_through = event.position;
                    self.pending.entry(event.position).or_insert(event);
                }
                None => self.read_through = u64::MAX,
            }
        }
        Ok(self.pending.pop_first().map(|(_, event)| event))
    }
}

/// Returns the placeholders of these streams after a position, including hidden ones.
pub(super) async fn read(
    client: &Client,
    streams: &[String],
    after: Option<u64>,
) -> Result<Placeholders, Error> {
    let mut placeholders = Placeholders::new();
    for stream in streams.iter().filter(|stream| !stream.starts_with('$')) {
        let query = Query {
            stream: Some(stream.clone()),
            after: after.map(Place::Position),
            hidden: true,
            ..Query::default()
        };
        let mut reading = match client.events().read(&query).await {
            Ok(reading) if reading.redacted_at().is_some() => reading,
            Err(error) if error.is_retryable() => return Err(error),
            // The stream has had no redaction, or the server does not offer this read to this caller.
            Ok(_) | Err(_) => continue,
        };
        while let Some(item) = reading.next().await? {
            if let Item::Event(resolved) = item
                && let Some(event) = resolved.event
                && event.is_erased()
            {
                placeholders.insert(event.position, event);
            }
        }
    }
    Ok(placeholders)
}
