//! The stored form of all definitions: `$persistentSubscriptionConfig` has one event for each change.
//!
//! The definitions are the result of applying its events in order. The stream is truncated before the
//! oldest event that has a current definition. A group that never changes would prevent that, so once
//! most of the stream is superseded, each change also repeats the oldest definition.
//!
//! # Invariants
//! - An event has at most two definitions.
//! - The events that are needed number at most three times the groups, plus [`SLACK_EVENTS`]. After
//!   deletions, this holds for the earlier number of groups until further changes have caught up.
//! - Each change expects the revision of the previous one, so limits that were checked against
//!   [`Definitions`] hold when it is applied, whichever node leads.

use std::collections::BTreeMap;

use annals_core::Revision;
use annals_core::group::GroupName;
use serde::{Deserialize, Serialize};

use crate::definition::Definition;

/// The number of superseded events that are not worth a repetition or a truncation.
pub(crate) const SLACK_EVENTS: u64 = 16;

/// In version 1, each event had all definitions. A later one needs a new cluster version, because this
/// release cannot load its events.
const VERSION: u32 = 2;

/// The data of one event.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Change {
    version: u32,
    /// Each creates its group, or replaces its definition.
    entries: Vec<Definition>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    deleted: Option<GroupName>,
}

/// An error when reading a [`Change`].
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    /// It is not a valid document.
    #[error("cannot parse the consumer group definitions")]
    Json(#[from] serde_json::Error),
    /// It is not in the format of this release.
    #[error(
        "the consumer group definitions have version {0}, but this release supports version {VERSION}"
    )]
    Version(u32),
}

impl Change {
    /// Returns the change as JSON.
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("a definition has text keys only")
    }

    /// Parses the data of an event.
    pub(crate) fn decode(bytes: &[u8]) -> Result<Change, DecodeError> {
        let change: Change = annals_json::from_slice(bytes)?;
        if change.version != VERSION {
            return Err(DecodeError::Version(change.version));
        }
        Ok(change)
    }
}

/// All groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Definitions {
    /// Each definition, with the revision of the latest event that has it.
    groups: BTreeMap<GroupName, (Revision, Definition)>,
    /// The last revision of the stream, which the next change expects. `None` if it does not exist.
    pub(crate) revision: Option<Revision>,
    /// The group that the last change has deleted.
    pub(crate) last_deleted: Option<GroupName>,
}

impl Definitions {
    /// Returns the definition of a group.
    pub(crate) fn get(&self, name: &GroupName) -> Option<&Definition> {
        self.groups.get(name).map(|(_, definition)| definition)
    }

    /// Returns all definitions, ordered by source and name.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Definition> {
        self.groups.values().map(|(_, definition)| definition)
    }

    /// Returns the change that creates a group, or replaces its definition.
    pub(crate) fn defining(&self, definition: Definition) -> Change {
        let repeated = self.to_repeat(&definition.name);
        let mut entries = vec![definition];
        entries.extend(repeated);
        Change {
            version: VERSION,
            entries,
            deleted: None,
        }
    }

    /// Returns the change that deletes a group.
    pub(crate) fn deleting(&self, name: &GroupName) -> Change {
        Change {
            version: VERSION,
            entries: Vec::from_iter(self.to_repeat(name)),
            deleted: Some(name.clone()),
        }
    }

    /// Applies the change that is stored at a revision.
    pub(crate) fn apply(&mut self, revision: Revision, change: Change) {
        for definition in change.entries {
            self.groups
                .insert(definition.name.clone(), (revision, definition));
        }
        if let Some(name) = &change.deleted {
            self.groups.remove(name);
        }
        self.last_deleted = change.deleted;
        self.revision = Some(revision);
    }

    /// Returns the first revision that is needed to load the definitions. The last event always is.
    pub(crate) fn first_needed(&self) -> u64 {
        let oldest = self.groups.values().map(|(revision, _)| *revision).min();
        oldest.or(self.revision).map_or(0, Revision::get)
    }

    /// Returns the oldest definition of another group, if it keeps too many events from being truncated.
    fn to_repeat(&self, changed: &GroupName) -> Option<Definition> {
        let (revision, oldest) = self
            .groups
            .values()
            .filter(|(_, definition)| definition.name != *changed)
            .min_by_key(|(revision, _)| *revision)?;
        let later_events = self.revision?.get() - revision.get();
        if later_events + 1 < 2 * self.groups.len() as u64 + SLACK_EVENTS {
            return None;
        }
        Some(oldest.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The definitions of a leader, and the events that it has written.
    #[derive(Default)]
    struct Written {
        definitions: Definitions,
        events: Vec<Vec<u8>>,
    }

    impl Written {
        fn define(&mut self, number: u64, after: u64) {
            let definition = Definition {
                after: Some(after),
                ..Definition::example("orders", &number.to_string())
            };
            self.write(self.definitions.defining(definition));
        }

        fn delete(&mut self, number: u64) {
            let name = Definition::example("orders", &number.to_string()).name;
            self.write(self.definitions.deleting(&name));
        }

        fn write(&mut self, change: Change) {
            let revision = Revision::after(self.definitions.revision);
            self.events.push(change.encode());
            self.definitions.apply(revision, change);
        }

        /// Asserts that the needed events yield the same definitions. Returns their number.
        fn reload(&self) -> u64 {
            let first = self.definitions.first_needed();
            let mut loaded = Definitions::default();
            for (revision, event) in (0u64..).zip(&self.events) {
                if revision >= first {
                    let change = Change::decode(event).expect("as it was encoded");
                    loaded.apply(Revision::saturating(revision), change);
                }
            }
            assert_eq!(loaded, self.definitions);
            self.events.len() as u64 - first
        }
    }

    #[test]
    fn a_change_stores_at_most_two_definitions() {
        let mut written = Written::default();
        for number in 0..200 {
            written.define(number, 0);
        }
        for after in 0..600 {
            written.define(199, after);
        }
        let one = written.events[0].len();
        assert!(written.events.iter().all(|event| event.len() < 2 * one));
        written.reload();
        assert_eq!(written.definitions.iter().count(), 200);
    }

    #[test]
    fn loading_costs_the_groups_and_not_their_history() {
        let mut written = Written::default();
        for number in 0..10 {
            written.define(number, number);
        }
        for round in 10..200 {
            written.define(round, 0);
            written.define(9, round);
            written.delete(round);
            assert!(written.reload() <= 3 * 11 + SLACK_EVENTS);
        }
        for number in 0..10 {
            written.delete(number);
            written.reload();
        }
        assert_eq!(written.reload(), 1);
        assert_eq!(written.definitions.iter().count(), 0);
    }

    #[test]
    fn other_documents_are_no_changes() {
        assert!(matches!(Change::decode(b"{}"), Err(DecodeError::Json(_))));
        assert!(matches!(
            Change::decode(br#"{"version":1,"entries":[]}"#),
            Err(DecodeError::Version(1))
        ));
    }
}
