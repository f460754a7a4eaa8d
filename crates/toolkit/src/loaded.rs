//! The state of an entity after replaying its events, and its snapshot format.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use uuid::{Uuid, Version};

use crate::{Appended, Decider, Position, SavedState, Snapshot};

/// The number of commands with ids that a snapshot remembers.
const COMMANDS_MAX: usize = 256;

/// An entity that was loaded.
#[derive(Clone, Debug, Default)]
pub struct Loaded<D> {
    /// Its state: the default if it has no events.
    pub state: D,
    /// The revision of its last event. `None` if it has none.
    pub revision: Option<u64>,
    /// The position of its last event.
    pub position: Option<Position>,
    /// The number of events that were replayed: all of them, or those after a snapshot.
    pub replayed: u64,
    /// True if the state lacks events. That requires [`allow_incomplete`](crate::Repository::allow_incomplete).
    pub is_incomplete: bool,
    /// The last event of each of the most recent commands that had an id.
    commands: VecDeque<(Uuid, Appended)>,
}

#[derive(Serialize, Deserialize)]
struct SnapshotBody<D, C> {
    state: D,
    position: Option<Position>,
    commands: C,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    incomplete: bool,
}

impl<D: Decider> Loaded<D> {
    /// Records that an event has been applied to the state.
    pub(crate) fn advance(&mut self, id: Uuid, place: Appended) {
        self.revision = Some(place.revision);
        self.position = Some(place.position);

        // Only event ids that are derived from a command id are version 5 UUIDs.
        if id.get_version() == Some(Version::Sha1) {
            if self.commands.len() >= COMMANDS_MAX {
                self.commands.pop_front();
            }
            self.commands.push_back((id, place));
        }
    }

    /// Returns the revision and position of a command's last event, if the command is remembered.
    pub(crate) fn find(&self, id: Uuid) -> Option<Appended> {
        self.commands
            .iter()
            .find(|(known, _)| *known == id)
            .map(|(_, place)| *place)
    }
}

impl<D: Snapshot> Loaded<D> {
    pub(crate) fn to_snapshot(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&SnapshotBody {
            state: &self.state,
            position: self.position,
            commands: &self.commands,
            incomplete: self.is_incomplete,
        })
    }

    pub(crate) fn from_snapshot(saved: &SavedState) -> serde_json::Result<Self> {
        let SnapshotBody {
            state,
            position,
            commands,
            incomplete,
        } = annals_json::from_slice(&saved.state)?;
        Ok(Loaded {
            state,
            revision: Some(saved.through),
            position,
            replayed: 0,
            is_incomplete: incomplete,
            commands,
        })
    }
}
