//! The record of erased events that came after the end of a restore.
//!
//! The restored log has no stubs of these events. But an export of the old cluster may have their
//! content, and importing one is a usual way to recover what a backup lacks. So the restore lists them in
//! [`names::UNRESTORED`], which the import reads.

use annals_core::system_streams::names;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

/// The data of an event in [`names::UNRESTORED`].
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Unrestored {
    /// At most [`annals_core::erasure::EVENTS_MAX`] events.
    pub(crate) events: Vec<UnrestoredEvent>,
}

/// An event that was erased in a cluster from which this one was restored.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct UnrestoredEvent {
    /// `None` for a derived copy, whose stream may be named after erased content.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) stream: Option<String>,
    pub(crate) id: Uuid,
}

impl Unrestored {
    /// The type of the event.
    pub(crate) const TYPE: &str = "$erasedAfterBackup";

    /// Returns the list that an event records, if it does.
    pub(crate) fn in_event(stream: &str, event_type: &str, data: &[u8]) -> Option<Unrestored> {
        if stream != names::UNRESTORED || event_type != Self::TYPE {
            return None;
        }
        annals_json::from_slice(data).ok()
    }
}
