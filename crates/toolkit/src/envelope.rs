//! The context of a command: its id, precondition and metadata.

use std::collections::BTreeMap;

use annals_system_streams::metadata_keys::{CAUSATION_ID, CORRELATION_ID};
use bytes::Bytes;
use uuid::Uuid;

use crate::Recorded;

/// Everything about a command that its decider does not need to know.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Envelope {
    /// The idempotency key. A command that has one can be
    /// [retried](crate::Repository::execute_once) safely.
    pub id: Option<Uuid>,
    /// The revision that the sender has seen. If the entity is at any other, the command fails with
    /// [`Error::Stale`](crate::Error::Stale).
    pub if_revision: Option<u64>,
    /// The metadata of its events, such as the user.
    pub metadata: BTreeMap<String, String>,
}

impl Envelope {
    /// Returns an envelope with this id.
    pub fn once(id: Uuid) -> Self {
        Envelope {
            id: Some(id),
            ..Envelope::default()
        }
    }

    /// Adds a field to the metadata.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<String>) -> Self {
        self.metadata.insert(name.to_owned(), value.into());
        self
    }

    /// Records an event as the cause, and inherits its `$correlationId`.
    #[must_use]
    pub fn caused_by(mut self, cause: &Recorded) -> Self {
        if let Some(id) = cause.meta(CORRELATION_ID) {
            self.metadata.insert(CORRELATION_ID.to_owned(), id);
        }
        self.with(CAUSATION_ID, cause.id)
    }

    pub(crate) fn metadata_json(&self) -> Bytes {
        if self.metadata.is_empty() {
            return Bytes::new();
        }
        serde_json::to_vec(&self.metadata)
            .expect("a map of strings is JSON")
            .into()
    }
}
