//! Snapshots: saved application states that avoid replaying long streams from the start.

use annals_system_streams::metadata_keys::THROUGH;
use annals_system_streams::names;
use bytes::Bytes;

use crate::client::Appended;
use crate::{Client, Error, Expected, Item, NewEvent, Query, Reading, Recorded};

/// The default number of events after the last snapshot at which a new one is due.
const EVERY: u64 = 1_000;

/// The snapshots with one name. Change the name when the format of the state changes, so that older
/// snapshots are ignored.
#[derive(Clone)]
pub struct Snapshots {
    client: Client,
    name: String,
    every: u64,
}

/// A stream that is being read from its most advanced snapshot.
pub struct Loading {
    snapshot: Option<Recorded>,
    /// The first event, if the read did not start with a snapshot.
    first: Option<Recorded>,
    rest: Reading,
    events: u64,
    last: Option<u64>,
}

impl Client {
    /// Snapshots of application state, under a name such as `cart-3`. Annals only.
    pub fn snapshots(&self, name: impl Into<String>) -> Snapshots {
        Snapshots::new(self.clone(), name.into())
    }
}

impl Snapshots {
    pub(crate) fn new(client: Client, name: String) -> Self {
        Snapshots {
            client,
            name,
            every: EVERY,
        }
    }

    /// Makes a snapshot due after this many events instead of 1,000. Below a few hundred, a
    /// snapshot costs more than it saves.
    #[must_use]
    pub fn every(self, events: u64) -> Self {
        Snapshots {
            every: events,
            ..self
        }
    }

    /// Reads a stream from its most advanced snapshot, or from the start if it has none.
    ///
    /// # Errors
    /// As [`Client::read`]; [`Error::StreamNotFound`] here, not later.
    pub async fn load(&self, stream: &str) -> Result<Loading, Error> {
        let stream = Some(stream.to_owned());
        let snapshot = Some(self.name.clone());
        let query = Query {
            stream: stream.clone(),
            snapshot,
            ..Query::default()
        };
        let rest = self.client.events().read(&query).await?;
        let mut loading = Loading {
            snapshot: None,
            first: None,
            rest,
            events: 0,
            last: None,
        };
        let first = loading.read().await?;
        match first {
            Some(first) if Some(&first.stream) != stream.as_ref() => loading.snapshot = Some(first),
            first => loading.first = first,
        }
        Ok(loading)
    }

    /// True if enough events follow the last snapshot to justify a new one. `appended` is the
    /// number of events that were written since the stream was loaded.
    pub fn is_due(&self, loaded: &Loading, appended: u64) -> bool {
        loaded.events + appended >= self.every
    }

    /// Appends a snapshot: the state after all events of the stream through a revision. Loads use
    /// the snapshot with the highest revision, regardless of the order in which they were saved.
    ///
    /// # Errors
    /// As [`Client::append`]. Snapshots are rejected for ten minutes after a redaction in their stream.
    pub async fn save(
        &self,
        stream: &str,
        through: u64,
        state: impl Into<Bytes>,
    ) -> Result<Appended, Error> {
        let event = NewEvent {
            metadata: format!(r#"{{"{THROUGH}":{through}}}"#).into(),
            ..NewEvent::new(self.name.clone(), true, state)
        };
        self.client
            .append(
                &format!("{}{}@{stream}", names::SNAPSHOT, self.name),
                Expected::Any,
                vec![event],
            )
            .await
    }
}

impl Loading {
    /// Returns the saved state, or `None` if the stream has no snapshot.
    pub fn state(&self) -> Option<&Bytes> {
        self.snapshot.as_ref().map(|snapshot| &snapshot.data)
    }

    /// Returns the next event after the snapshot, or `None` at the end. Erased events are skipped.
    ///
    /// # Errors
    /// As [`Reading::next`].
    pub async fn next(&mut self) -> Result<Option<Recorded>, Error> {
        loop {
            let event = match self.first.take() {
                Some(first) => Some(first),
                None => self.read().await?,
            };
            let Some(event) = event else {
                return Ok(None);
            };
            self.events += 1;
            self.last = Some(event.revision);
            if !event.is_erased() {
                return Ok(Some(event));
            }
        }
    }

    /// Returns the revision of the last event that [`Loading::next`] returned or skipped, if any.
    pub fn last(&self) -> Option<u64> {
        self.last
    }

    /// Returns the revision that the next append must expect, after [`Loading::next`] has returned
    /// `None`. See [`Reading::last_revision`].
    pub fn last_revision(&self) -> Option<u64> {
        self.rest.last_revision()
    }

    async fn read(&mut self) -> Result<Option<Recorded>, Error> {
        while let Some(item) = self.rest.next().await? {
            if let Item::Event(event) = item
                && let Some(event) = event.event
            {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }
}
