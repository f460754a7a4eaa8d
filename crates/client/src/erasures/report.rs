//! The report of an erasure, and its preview.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_proto::annals::v1;
use uuid::Uuid;

use super::Kept;
use crate::Error;

/// Whether a copy of the erased content is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The content was removed, or never reached the copy.
    Done,
    /// The content will be removed without further action.
    Pending,
    /// The copy may have the content, and an operator has to remove it.
    Manual,
}

/// One row of a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CopyStatus {
    /// The kind of copy, such as `snapshots`, `node-files` or `connector`. Later releases may add
    /// kinds.
    pub kind: String,
    /// The projection, node, connector or backup, or in a preview a stream. Empty if the row covers all copies of its kind.
    pub name: String,
    /// Whether the copy is gone.
    pub state: State,
    /// What was done, what is awaited, or what an operator has to do.
    pub detail: String,
    /// The name of the row for [`super::Erasures::confirm`], such as `emitted-events` or `node-files:4`.
    pub key: String,
    /// True if a confirmation also closes the row in the reports of other erasures.
    pub shared: bool,
}

/// An erasure, with the state of every copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The id that the request chose.
    pub id: Uuid,
    /// The reason that the request gave.
    pub reason: String,
    /// The author of the request. `None` without authentication.
    pub requested_by: Option<String>,
    /// When the request was committed.
    pub requested_at: SystemTime,
    /// The position of the request in the log.
    pub position: u64,
    /// True if projections may be rebuilt.
    pub rebuild: bool,
    /// True if emitted events are redacted.
    pub emitted: bool,
    /// The positions of the single events that the request names.
    pub positions: Vec<u64>,
    /// The streams that the request names.
    pub streams: Vec<String>,
    /// What the erasure keeps. `None` while the job runs, and in a [`Page`].
    pub kept: Option<Kept>,
    /// The state of each copy.
    pub copies: Vec<CopyStatus>,
    /// False while the job may still find further copies.
    pub job_finished: bool,
    /// When the cluster recorded that the report is done. `None` in the other states, and while that record cannot
    /// be written.
    pub completed_at: Option<SystemTime>,
    /// True unless the caller is an administrator. The report then names only what the caller may read. The other
    /// rows have neither a name nor a key, but keep their state.
    pub filtered: bool,
    state: State,
    /// The position that the report reflects.
    pub as_of: u64,
}

/// A page of erasures, the latest first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page {
    /// Their reports.
    pub erasures: Vec<Report>,
    /// The cursor of the next page, if there are earlier erasures.
    pub next: Option<u64>,
    /// The position that the page reflects.
    pub as_of: u64,
}

/// What an erasure would do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    /// The number of events that it would erase, without their copies.
    pub event_count: u64,
    /// The first 64 of them.
    pub events: Vec<ErasedEvent>,
    /// The projections and connectors that may have read them, and each stream with derived events that would be
    /// redacted or kept. The state is the one that the report would end with. A pending row means that the search
    /// was not completed.
    pub copies: Vec<CopyStatus>,
    /// What it would keep.
    pub kept: Kept,
    /// As [`Report::filtered`]. The events of streams that the caller may not read are then not counted either.
    pub filtered: bool,
    /// The position that the preview reflects.
    pub as_of: u64,
}

/// The parts of an event that remain in its stub.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasedEvent {
    /// Its position in the log.
    pub position: u64,
    /// The name of its stream.
    pub stream: String,
    /// Its revision in that stream.
    pub revision: u64,
    /// Its id, a UUID.
    pub id: String,
    /// Its type.
    pub event_type: String,
    /// Its correlation id, if it has one.
    pub correlation_id: Option<String>,
}

impl State {
    /// Returns `done`, `pending` or `manual`.
    pub fn as_str(self) -> &'static str {
        match self {
            State::Done => "done",
            State::Pending => "pending",
            State::Manual => "manual",
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

impl Report {
    pub(super) fn new(erasure: v1::Erasure) -> Result<Report, Error> {
        let Ok(id) = erasure.id.parse() else {
            return Err(Error::Protocol("the id of an erasure is not a UUID"));
        };

        // A row whose state this client does not know must not be hidden by the node's summary.
        let copies: Vec<CopyStatus> = erasure.copies.into_iter().map(row).collect();
        let reported = known_state(erasure.state).unwrap_or(State::Manual);
        let has = |state: State| reported == state || copies.iter().any(|copy| copy.state == state);
        let state = if has(State::Pending) {
            State::Pending
        } else if has(State::Manual) {
            State::Manual
        } else {
            State::Done
        };
        let mut completed_at = None;
        if state == State::Done && erasure.completed_at != 0 {
            completed_at = Some(UNIX_EPOCH + Duration::from_micros(erasure.completed_at / 10));
        }
        Ok(Report {
            id,
            reason: erasure.reason,
            requested_by: non_empty(erasure.requested_by),
            requested_at: UNIX_EPOCH + Duration::from_micros(erasure.requested_at / 10),
            position: erasure.position,
            rebuild: erasure.rebuild,
            positions: erasure.positions,
            streams: erasure.streams,
            kept: erasure.kept.map(Kept::new),
            emitted: erasure.emitted,
            copies,
            completed_at,
            state,
            filtered: erasure.filtered,
            job_finished: erasure.job_finished,
            as_of: erasure.as_of,
        })
    }

    /// Returns the overall state: pending while the job runs or any copy is pending, otherwise manual if
    /// any copy is manual, and otherwise done.
    pub fn state(&self) -> State {
        self.state
    }

    /// Describes what the request names, such as `stream customer-7` or `2 streams and position 4711`.
    pub fn subject(&self) -> String {
        let mut parts = Vec::new();
        match &self.streams[..] {
            [] => {}
            [stream] => parts.push(format!("stream {stream}")),
            streams => parts.push(format!("{} streams", streams.len())),
        }
        match &self.positions[..] {
            [] => {}
            [position] => parts.push(format!("position {position}")),
            positions => parts.push(format!("{} events", positions.len())),
        }
        if parts.is_empty() {
            return "single events".to_owned();
        }
        parts.join(" and ")
    }

    /// Returns the number of rows in a state.
    pub fn count(&self, state: State) -> usize {
        let copies = self.copies.iter();
        copies.filter(|copy| copy.state == state).count()
    }
}

impl Preview {
    pub(super) fn new(preview: v1::ErasurePreview) -> Preview {
        let events = preview.events.into_iter().map(|event| ErasedEvent {
            position: event.position,
            stream: event.stream,
            revision: event.revision,
            id: event.id,
            event_type: event.r#type,
            correlation_id: non_empty(event.correlation_id),
        });
        Preview {
            event_count: preview.event_count,
            events: events.collect(),
            copies: preview.copies.into_iter().map(row).collect(),
            kept: Kept::new(preview.kept.unwrap_or_default()),
            filtered: preview.filtered,
            as_of: preview.as_of,
        }
    }
}

fn known_state(state: i32) -> Option<State> {
    use v1::erasure_copy::State as Wire;
    match Wire::try_from(state) {
        Ok(Wire::Done) => Some(State::Done),
        Ok(Wire::Pending) => Some(State::Pending),
        Ok(Wire::Manual) => Some(State::Manual),
        Ok(Wire::Unspecified) | Err(_) => None,
    }
}

fn row(copy: v1::ErasureCopy) -> CopyStatus {
    let mut detail = copy.detail;
    let state = match known_state(copy.state) {
        Some(state) => state,
        // Nothing is known about this copy, and waiting may not change that.
        None => {
            detail = format!(
                "the server reports the unknown state {}; upgrade this client: {detail}",
                copy.state
            );
            State::Manual
        }
    };
    CopyStatus {
        kind: copy.kind,
        name: copy.name,
        state,
        detail,
        key: copy.key,
        shared: copy.shared,
    }
}

fn non_empty(text: String) -> Option<String> {
    if text.is_empty() { None } else { Some(text) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DONE: i32 = v1::erasure_copy::State::Done as i32;
    const PENDING: i32 = v1::erasure_copy::State::Pending as i32;
    const MANUAL: i32 = v1::erasure_copy::State::Manual as i32;

    fn copies(states: &[i32]) -> Vec<v1::ErasureCopy> {
        let copy = |&state| v1::ErasureCopy {
            state,
            ..v1::ErasureCopy::default()
        };
        states.iter().map(copy).collect()
    }

    fn report(states: &[i32]) -> Report {
        let erasure = v1::Erasure {
            id: Uuid::new_v4().to_string(),
            copies: copies(states),
            job_finished: true,
            state: DONE,
            ..v1::Erasure::default()
        };
        Report::new(erasure).expect("the id is a UUID")
    }

    #[test]
    fn pending_outranks_manual_and_manual_outranks_done() {
        let state = |states: &[i32]| report(states).state();
        assert_eq!(state(&[DONE, DONE]), State::Done);
        assert_eq!(state(&[DONE, MANUAL]), State::Manual);
        assert_eq!(state(&[MANUAL, PENDING]), State::Pending);
    }

    #[test]
    fn an_erasure_has_the_state_that_the_node_reports() {
        let erasure = v1::Erasure {
            id: Uuid::new_v4().to_string(),
            copies: copies(&[DONE]),
            state: PENDING,
            ..v1::Erasure::default()
        };
        let report = Report::new(erasure).expect("the id is a UUID");
        assert_eq!(report.state(), State::Pending);
    }

    #[test]
    fn an_unknown_state_is_not_done() {
        for unknown in [0, 4] {
            assert_eq!(report(&[unknown]).state(), State::Manual);
        }
    }
}
