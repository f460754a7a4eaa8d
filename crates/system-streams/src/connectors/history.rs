//! The external systems that a connector has used, and how far erasures have reached each.
//!
//! The log keeps only the latest definitions, and none of a deleted connector. So the worker keeps this history in
//! its reports, which outlive the connector.
//!
//! # Invariants
//! - A sink stores a system in its history before it sends an event to it.
//! - The history may include events that a system never received. It never omits one.
//! - Its size is bounded. Entries that do not fit are merged into broader ones.

use serde::{Deserialize, Serialize};
use uuid::{Uuid, Version};

use crate::{StreamKind, kind_of};

/// The maximum number of systems in a history. Every report repeats the history, so it is kept short.
pub const SYSTEMS_MAX: usize = 8;
const SELECTIONS_MAX: usize = 4;

/// The history of one connector name.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ConnectorHistory {
    /// The systems, each once. The last one is that of the latest definition that a worker has loaded.
    pub systems: Vec<ExternalSystem>,
    /// True in the report that the deletion of the connector has appended.
    pub is_deleted: bool,
    /// The time of that deletion, in ms since 1970. The report's own timestamp is older while the clock of the log
    /// is held.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub deleted_at: Option<u64>,
}

/// A target that a sink has written to, or a system that a source has read from.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ExternalSystem {
    /// Describes the system without secrets, and identifies it.
    pub name: String,
    /// How an event is removed from it, according to the last definition that used it.
    pub removal: Removal,
    /// It may have the events that any of these selects.
    pub selections: Vec<EventSelection>,
    /// It has no event up to this position, inclusive.
    pub after: u64,
    /// It has no event after this position. `None` while it is in use.
    pub until: Option<u64>,
    /// The events of all redactions before this revision of `$redactions` were gone before it was first used.
    pub first_redaction: u64,
    /// `on_erase` has run for all redactions from `first_redaction` to before this revision.
    pub erased_before: u64,
}

/// The way in which an erased event is removed from an external system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Removal {
    /// The worker runs `on_erase`.
    OnErase,
    /// An operator removes it, or adds `on_erase`.
    Unconfigured,
    /// An operator removes it, because the target has no `on_erase`.
    Unsupported,
    /// An operator removes the message from which a source has created it.
    AtSource,
}

/// The streams and types of a connector's events.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct EventSelection {
    /// Prefixes of stream names. Without these and without `stream`, all streams but system streams are selected.
    pub prefixes: Vec<String>,
    /// The name of a further stream.
    pub stream: Option<String>,
    /// The event types. If it is empty, all types are selected.
    pub types: Vec<String>,
}

/// The parts of an event's stub that show whether a connector may have handled it.
#[derive(Clone, Copy, Debug, Default)]
pub struct EventStub<'a> {
    /// The name of its stream.
    pub stream: &'a str,
    /// Its position in the log.
    pub position: u64,
    /// Its original id.
    pub id: Uuid,
    /// Its original type.
    pub event_type: &'a str,
}

impl EventSelection {
    /// Returns a selection that includes every other one.
    fn everything() -> Self {
        EventSelection {
            prefixes: vec![String::new()],
            ..EventSelection::default()
        }
    }

    /// True if events of this stream and this type are selected.
    pub fn selects(&self, stream: &str, event_type: &str) -> bool {
        let has_type = self.types.is_empty() || self.types.iter().any(|name| name == event_type);
        has_type && self.selects_stream(stream)
    }

    /// True if some events of this stream are selected.
    pub fn selects_stream(&self, stream: &str) -> bool {
        // Delivering a report would cause another report, indefinitely.
        if matches!(
            kind_of(stream),
            Some(StreamKind::Connector | StreamKind::ConnectorDefinitions)
        ) {
            return false;
        }
        // Other system streams are only selected by name.
        if self.stream.is_none() && self.prefixes.is_empty() {
            return !stream.starts_with('$');
        }
        self.stream.as_deref() == Some(stream)
            || self
                .prefixes
                .iter()
                .any(|prefix| stream.starts_with(prefix))
    }
}

impl ExternalSystem {
    /// Returns a system that may have any event.
    pub fn unknown(name: &str, removal: Removal) -> Self {
        ExternalSystem {
            name: name.to_owned(),
            removal,
            selections: vec![EventSelection::everything()],
            after: 0,
            until: None,
            first_redaction: 0,
            erased_before: 0,
        }
    }

    /// True unless the system certainly never had an event. `redaction` is the revision of `$redactions` that lists it.
    pub fn may_have<'a>(&self, event: impl Into<EventStub<'a>>, redaction: u64) -> bool {
        let event: EventStub<'a> = event.into();
        let is_in_range = event.position > self.after
            && self.until.is_none_or(|until| event.position <= until)
            && redaction >= self.first_redaction;
        if !is_in_range {
            return false;
        }

        if self.removal == Removal::AtSource {
            // A stub has no metadata that could name the connector, but sources derive every id from a name.
            if event.id.get_version() != Some(Version::Sha1) {
                return false;
            }
            // The record of a parked message is in a stream that no sink can select, so it is compared separately.
            let is_named =
                |selection: &EventSelection| selection.stream.as_deref() == Some(event.stream);
            if self.selections.iter().any(is_named) {
                return true;
            }
        }
        self.selections
            .iter()
            .any(|selection| selection.selects(event.stream, event.event_type))
    }

    /// True if this entry is current, and needs no change to cover `other`.
    fn covers(&self, other: &ExternalSystem) -> bool {
        let mut extended = self.clone();
        extended.extend(other.clone());
        self.name == other.name && extended == *self
    }

    /// Adds a further use of the same system.
    fn extend(&mut self, other: ExternalSystem) {
        self.removal = other.removal;
        self.after = self.after.min(other.after);
        self.until = None;

        let has_everything = self.selections.contains(&EventSelection::everything());
        for selection in other.selections {
            if !has_everything && !self.selections.contains(&selection) {
                self.selections.push(selection);
            }
        }
        if self.selections.len() > SELECTIONS_MAX {
            self.selections = vec![EventSelection::everything()];
        }
    }
}

impl ConnectorHistory {
    /// Returns the system of the latest definition that a worker has loaded.
    pub fn current(&self) -> Option<&ExternalSystem> {
        self.systems.last()
    }

    /// True if [`Self::record`] would change nothing.
    pub fn has(&self, system: &ExternalSystem) -> bool {
        self.current().is_some_and(|current| current.covers(system))
    }

    /// Makes a system the current one. No other system may receive an event after the position `tail`.
    pub fn record(&mut self, mut system: ExternalSystem, tail: u64) {
        // A system that is used again keeps its progress, so `on_erase` catches up on what it has missed.
        if let Some(index) = self
            .systems
            .iter()
            .position(|known| known.name == system.name)
        {
            let mut known = self.systems.remove(index);
            known.extend(system);
            system = known;
        }
        for former in &mut self.systems {
            former.until.get_or_insert(tail);
        }
        self.systems.push(system);

        // Merge the two oldest entries into one that includes both.
        if self.systems.len() > SYSTEMS_MAX {
            let oldest = self.systems.remove(0);
            let next = &mut self.systems[0];
            *next = ExternalSystem {
                until: oldest.until.max(next.until),
                ..ExternalSystem::unknown(
                    "the systems of its oldest definitions",
                    Removal::Unsupported,
                )
            };
        }
        assert!(self.systems.len() <= SYSTEMS_MAX, "the history is bounded");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a target of the category `order` that is first used after position 10 and two redactions.
    fn target(name: &str, removal: Removal) -> ExternalSystem {
        ExternalSystem {
            name: name.to_owned(),
            removal,
            selections: vec![category("order")],
            after: 10,
            until: None,
            first_redaction: 2,
            erased_before: 2,
        }
    }

    fn event(stream: &str, position: u64) -> EventStub<'_> {
        EventStub {
            stream,
            position,
            ..EventStub::default()
        }
    }

    fn category(name: &str) -> EventSelection {
        EventSelection {
            prefixes: vec![format!("{name}-")],
            ..EventSelection::default()
        }
    }

    #[test]
    fn a_target_has_only_selected_events_that_existed_while_it_was_used() {
        let mut history = ConnectorHistory::default();
        history.record(target("a", Removal::OnErase), 15);
        history.record(target("b", Removal::OnErase), 20);

        let former = &history.systems[0];
        assert!(former.may_have(event("order-1", 11), 2));
        assert!(former.may_have(event("order-1", 20), 2));
        assert!(!former.may_have(event("order-1", 10), 2));
        assert!(!former.may_have(event("order-1", 21), 2));
        assert!(!former.may_have(event("order-1", 11), 1));
        assert!(!former.may_have(event("cart-1", 11), 2));
    }

    #[test]
    fn a_target_that_is_used_again_keeps_its_progress_and_its_earlier_selections() {
        let mut history = ConnectorHistory::default();
        history.record(target("a", Removal::Unconfigured), 15);
        history.record(target("b", Removal::OnErase), 20);
        let again = ExternalSystem {
            selections: vec![category("cart")],
            after: 30,
            first_redaction: 7,
            erased_before: 7,
            ..target("a", Removal::OnErase)
        };
        assert!(!history.has(&again));
        history.record(again.clone(), 40);
        assert!(history.has(&again));

        let current = history.current().expect("a system was recorded");
        assert_eq!(current.removal, Removal::OnErase);
        assert_eq!(current.erased_before, 2);
        assert!(current.may_have(event("order-1", 11), 2));
        assert!(current.may_have(event("cart-1", 99), 2));
    }

    #[test]
    fn a_long_history_is_merged_without_losing_an_event() {
        let mut history = ConnectorHistory::default();
        for number in 0..20 {
            let name = format!("n{number}");
            let system = ExternalSystem {
                selections: vec![category(&name)],
                ..target(&name, Removal::OnErase)
            };
            history.record(system, 100 + number);
        }
        assert_eq!(history.systems.len(), SYSTEMS_MAX);
        for number in 0..20 {
            let stream = format!("n{number}-1");
            let last_sent = event(&stream, 101 + number);
            let mut systems = history.systems.iter();
            assert!(
                systems.any(|system| system.may_have(last_sent, 2)),
                "{number}"
            );
        }
    }

    #[test]
    fn a_source_has_written_only_events_with_derived_ids() {
        let source = target("a", Removal::AtSource);
        let with_id = |id| EventStub {
            id,
            ..event("order-1", 11)
        };
        assert!(source.may_have(with_id(Uuid::new_v5(&Uuid::NAMESPACE_URL, b"a")), 2));
        assert!(!source.may_have(with_id(Uuid::new_v4()), 2));
    }
}
