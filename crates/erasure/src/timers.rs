//! Finds the timers that have erased content ([`annals_core::timer`]).
//!
//! A timer precedes the event that it fires, and may precede every event of its stream. So the scan for derived
//! events, which starts at the erased ones, cannot find it. That scan finds the events that a redacted timer has fired.

use std::collections::{BTreeSet, HashSet};

use annals_core::erasure::{CopyKind, RedactedEvent};
use annals_core::{EventId, Position, Revision, StreamName, timer};
use annals_log::Failure;
use annals_store::Store;

use crate::derived;

/// The streams that a request erases as a whole.
#[derive(Clone)]
pub(crate) struct WholeStreams {
    pub(crate) names: Vec<String>,
    /// The position of the request. Later timers belong to a new stream of the same name.
    pub(crate) erased_at: Position,
}

/// Returns the events that have set a timer since it last fired and until it fired one of `erased`, and those of all
/// timers of the whole streams among them. Blocking.
pub(crate) fn copies_of(
    store: &Store,
    erased: &[RedactedEvent],
    whole: &WholeStreams,
) -> Result<Vec<(RedactedEvent, CopyKind)>, Failure> {
    // Find the streams whose timers may be copies.
    let mut targets = BTreeSet::new();
    let mut fired = HashSet::new();
    for event in erased {
        let stream = event.stream.as_str();
        if whole.names.contains(&event.stream) {
            targets.insert(stream);
        }
        if timer::is_fired_id(event.id) {
            targets.insert(stream);
            fired.insert((stream, event.id));
        }
    }
    if targets.is_empty() {
        return Ok(Vec::new());
    }

    let mut copies = Vec::new();
    for stream in store.timer_streams_of(targets)? {
        let (target, name) = timer::split(stream.as_str()).expect("it is the stream of a timer");
        let is_whole = whole.names.iter().any(|erased| erased == target);

        // Go backwards, because the settings that an erased one has replaced usually have the same content.
        let mut precedes_erased = false;
        for event in events_of(store, &stream)?.into_iter().rev() {
            if event.event_type == timer::FIRED {
                precedes_erased = false;
            }
            if !has_content(&event) {
                continue;
            }
            let set_id = EventId::new(event.id).expect("a stored id is not nil");
            precedes_erased |= fired.contains(&(target, timer::fired_id(name, set_id).uuid()));
            if precedes_erased || (is_whole && event.position <= whole.erased_at.get()) {
                copies.push((event, CopyKind::Timers));
            }
        }
    }
    copies.sort_by_key(|(event, _)| event.position);
    Ok(copies)
}

/// Describes all events of a stream. A stub counts too, because its file may not be rewritten yet. Blocking.
fn events_of(store: &Store, stream: &StreamName) -> Result<Vec<RedactedEvent>, Failure> {
    let mut events = Vec::new();
    for revision in 0..Revision::after(store.head(stream)?.last).get() {
        let record = store.stored_record_at(stream, Revision::saturating(revision))?;
        events.push(derived::describe(&record.ok_or(Failure::NotReady)?));
    }
    Ok(events)
}

/// False for the events of the server. A cancellation may have content of the application.
fn has_content(event: &RedactedEvent) -> bool {
    ![timer::FIRED, timer::SKIPPED].contains(&event.event_type.as_str())
}
