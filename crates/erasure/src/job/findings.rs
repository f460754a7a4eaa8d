//! What a job has found, and the rows of the report that follow from it.

use std::collections::{BTreeMap, BTreeSet};

use annals_core::erasure::{CopyKind, CopyState, CopyStatus, RedactedEvent, Rejection, Started};

use crate::derived;

/// The kinds of copies that consist of events, apart from those that the request names.
const DERIVED_KINDS: [CopyKind; 4] = [
    CopyKind::Snapshots,
    CopyKind::ResultStreams,
    CopyKind::EmittedEvents,
    CopyKind::ParkedEvents,
];

/// The maximum number of positions that one row lists.
const LISTED_MAX: usize = 50;

/// The maximum number of positions that a job remembers for one row.
const REMEMBERED_MAX: usize = 100_000;

/// Copies that cannot be redacted.
struct Blocked {
    /// The first rejection, as a sentence.
    reason: String,
    /// Their positions; at most [`REMEMBERED_MAX`].
    positions: BTreeSet<u64>,
}

pub(super) struct Findings {
    request: Started,
    /// The number of events that the request names and that are redacted. Those of a stream are redacted
    /// in the order of their revisions.
    requested: u64,
    /// The number of redacted copies of each kind.
    derived: BTreeMap<CopyKind, u64>,
    /// The highest position that was redacted.
    last_position: Option<u64>,
    blocked: BTreeMap<CopyKind, Blocked>,
    /// The rows about projections, by kind and name.
    projections: BTreeMap<(CopyKind, String), CopyStatus>,
    has_endless_chain: bool,
}

impl Findings {
    pub(super) fn new(request: &Started) -> Findings {
        Findings {
            request: request.clone(),
            requested: 0,
            derived: BTreeMap::new(),
            last_position: None,
            blocked: BTreeMap::new(),
            projections: BTreeMap::new(),
            has_endless_chain: false,
        }
    }

    /// True if the request names the event.
    pub(super) fn is_requested(&self, event: &RedactedEvent) -> bool {
        match &self.request.stream {
            Some(stream) => {
                *stream == event.stream && Some(event.revision) <= self.request.last_revision
            }
            None => self.request.positions.contains(&event.position),
        }
    }

    /// The first revision of the request's stream that is not redacted.
    pub(super) fn next_revision(&self) -> u64 {
        self.requested
    }

    pub(super) fn last_position(&self) -> Option<u64> {
        self.last_position
    }

    /// The number of all redacted events.
    pub(super) fn total(&self) -> u64 {
        self.requested + self.derived.values().sum::<u64>()
    }

    pub(super) fn note_requested(&mut self, event: &RedactedEvent) {
        // Two leaders may have redacted the same events, so these are not simply counted.
        self.requested = match self.request.stream {
            Some(_) => self.requested.max(event.revision + 1),
            None => self.request.positions.len() as u64,
        };
        self.last_position = self.last_position.max(Some(event.position));
    }

    /// Counts a redacted copy. The caller notes each one only once.
    pub(super) fn note_derived(&mut self, event: &RedactedEvent) {
        *self.derived.entry(derived::kind_of(event)).or_default() += 1;
        self.last_position = self.last_position.max(Some(event.position));
    }

    pub(super) fn note_blocked(&mut self, kind: CopyKind, position: u64, rejection: &Rejection) {
        let blocked = self.blocked.entry(kind).or_insert_with(|| Blocked {
            reason: rejection.to_string(),
            positions: BTreeSet::new(),
        });
        if blocked.positions.len() < REMEMBERED_MAX {
            blocked.positions.insert(position);
        }
    }

    /// Adds rows about projections. A row that needs an operator is never replaced by a later one.
    pub(super) fn note_projections(&mut self, rows: Vec<CopyStatus>) {
        for row in rows {
            let key = (row.kind, row.name.clone());
            let earlier = self.projections.get(&key);
            if earlier.is_none_or(|earlier| earlier.state == CopyState::Done) {
                self.projections.insert(key, row);
            }
        }
    }

    pub(super) fn note_endless_chain(&mut self) {
        self.has_endless_chain = true;
    }

    /// Returns the rows of a job that is still running. Only the requested events can be done by then,
    /// because any later step may find further copies of each kind.
    pub(super) fn while_running(&self, activity: &str) -> Vec<CopyStatus> {
        let mut rows = crate::report::pending_rows(&self.request, activity);
        if self.requested == self.requested_total() {
            rows[0] = self.requested_row();
        }
        rows
    }

    /// Returns the rows of a job that has finished.
    pub(super) fn at_end(&self) -> Vec<CopyStatus> {
        let mut rows = vec![self.requested_row()];
        for kind in DERIVED_KINDS {
            rows.push(self.derived_row(kind));
        }

        rows.extend(self.projections.values().cloned());
        let has_states = rows
            .iter()
            .any(|row| row.kind == CopyKind::ProjectionStates);
        if self.has_endless_chain {
            let detail = "Projections that read each other's results keep deriving new copies. \
                          Disable one of them, and retry the erasure.";
            rows.push(CopyStatus::new(
                CopyKind::ProjectionStates,
                "",
                CopyState::Manual,
                detail,
            ));
        } else if !has_states {
            let detail = "No projection has read the events.";
            rows.push(CopyStatus::new(
                CopyKind::ProjectionStates,
                "",
                CopyState::Done,
                detail,
            ));
        }

        rows.sort_by(|a, b| (a.kind, &a.name).cmp(&(b.kind, &b.name)));
        rows
    }

    fn requested_total(&self) -> u64 {
        match self.request.last_revision {
            Some(last) => last + 1,
            None => self.request.positions.len() as u64,
        }
    }

    fn requested_row(&self) -> CopyStatus {
        let total = self.requested_total();
        if self.requested == total {
            return CopyStatus::new(CopyKind::Events, "", CopyState::Done, redacted(total));
        }
        let reason = match self.blocked.get(&CopyKind::Events) {
            Some(blocked) => blocked.reason.as_str(),
            None => "",
        };
        let detail = format!(
            "Only {} of {total} events were redacted. {reason} Retry the erasure when that has changed.",
            self.requested
        );
        CopyStatus::new(CopyKind::Events, "", CopyState::Manual, detail)
    }

    fn derived_row(&self, kind: CopyKind) -> CopyStatus {
        let mut state = CopyState::Done;
        let mut detail = redacted(self.derived.get(&kind).copied().unwrap_or(0));
        if let Some(Blocked { reason, positions }) = self.blocked.get(&kind) {
            state = CopyState::Manual;
            detail += &format!(
                " Not redacted: {}. {reason} Retry the erasure when that has changed.",
                listed(positions)
            );
        }
        CopyStatus::new(kind, "", state, detail)
    }
}

fn redacted(count: u64) -> String {
    match count {
        0 => "None found.".to_owned(),
        1 => "1 event was redacted.".to_owned(),
        count => format!("{count} events were redacted."),
    }
}

fn listed(positions: &BTreeSet<u64>) -> String {
    let first: Vec<String> = positions
        .iter()
        .take(LISTED_MAX)
        .map(u64::to_string)
        .collect();
    let mut text = match first.len() {
        1 => "position ".to_owned(),
        _ => "positions ".to_owned(),
    };
    text += &first.join(", ");
    if positions.len() > LISTED_MAX {
        text += &format!(" and at least {} more", positions.len() - LISTED_MAX);
    }
    text
}
