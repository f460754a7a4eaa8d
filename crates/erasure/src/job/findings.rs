//! What a job has found, and the rows of the report that follow from it.

use std::collections::{BTreeMap, BTreeSet};

use annals_core::erasure::{CopyKind, CopyState, CopyStatus, RedactedEvent, Rejection, Started};

use crate::derived;
use crate::rows::listed;

/// The kinds of copies that consist of events, apart from those that the request names.
const DERIVED_KINDS: [CopyKind; 5] = [
    CopyKind::Snapshots,
    CopyKind::Timers,
    CopyKind::ResultStreams,
    CopyKind::EmittedEvents,
    CopyKind::ParkedEvents,
];

/// The maximum number of positions that a job remembers for one row.
const REMEMBERED_MAX: usize = 100_000;

/// Copies that cannot be redacted.
struct Blocked {
    /// The rejection of the earliest one, as a sentence. A retry may find them in another order.
    reason: String,
    /// Their positions; at most [`REMEMBERED_MAX`].
    positions: BTreeSet<u64>,
}

pub(super) struct Findings {
    request: Started,
    /// For each stream of the request, the first revision that is not known to be redacted.
    next_revisions: Vec<u64>,
    /// The positions of the single events of the request, except those in its streams. The request has redacted them.
    single_events: BTreeSet<u64>,
    /// The number of redacted copies of each kind.
    derived: BTreeMap<CopyKind, u64>,
    blocked: BTreeMap<CopyKind, Blocked>,
    /// The positions of the emitted events that stay; at most [`REMEMBERED_MAX`].
    kept: BTreeSet<u64>,
    /// The rows about projections, by kind and name.
    projections: BTreeMap<(CopyKind, String), CopyStatus>,
    has_endless_chain: bool,
}

impl Findings {
    pub(super) fn new(request: &Started) -> Findings {
        Findings {
            request: request.clone(),
            next_revisions: vec![0; request.streams.len()],
            single_events: BTreeSet::new(),
            kept: BTreeSet::new(),
            derived: BTreeMap::new(),
            blocked: BTreeMap::new(),
            projections: BTreeMap::new(),
            has_endless_chain: false,
        }
    }

    /// True if the request names the event.
    pub(super) fn is_requested(&self, event: &RedactedEvent) -> bool {
        self.request.positions.contains(&event.position)
            || self
                .request
                .stream_with(&event.stream, event.revision)
                .is_some()
    }

    /// The first revision that is not redacted, in the stream at this index of the request.
    pub(super) fn next_revision(&self, index: usize) -> u64 {
        self.next_revisions[index]
    }

    /// The number of all redacted events.
    pub(super) fn total(&self) -> u64 {
        self.requested() + self.derived.values().sum::<u64>()
    }

    pub(super) fn note_requested(&mut self, event: &RedactedEvent) {
        match self.request.stream_with(&event.stream, event.revision) {
            // Two leaders may have redacted the same events. And the request may name a late event of the stream
            // singly, which says nothing about those before it.
            Some(index) => {
                if self.next_revisions[index] == event.revision {
                    self.next_revisions[index] += 1;
                }
            }
            None => {
                self.single_events.insert(event.position);
            }
        }
    }

    /// Counts a redacted copy. The caller notes each one only once.
    pub(super) fn note_derived(&mut self, event: &RedactedEvent) {
        *self.derived.entry(derived::kind_of(event)).or_default() += 1;
    }

    pub(super) fn note_blocked(&mut self, kind: CopyKind, position: u64, rejection: &Rejection) {
        let blocked = self.blocked.entry(kind).or_insert_with(|| Blocked {
            reason: reason_of(rejection),
            positions: BTreeSet::new(),
        });
        if blocked
            .positions
            .first()
            .is_some_and(|first| position < *first)
        {
            blocked.reason = reason_of(rejection);
        }
        remember(&mut blocked.positions, position);
    }

    pub(super) fn note_kept(&mut self, position: u64) {
        remember(&mut self.kept, position);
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

    /// Returns the names of the projections that may have read an erased event.
    pub(super) fn projection_names(&self) -> BTreeSet<String> {
        self.projections
            .keys()
            .map(|(_, name)| name.clone())
            .collect()
    }

    /// Returns [`annals_core::erasure::Progress::lists_only_kept`].
    pub(super) fn lists_only_kept(&self) -> bool {
        !self.kept.is_empty() && !self.blocked.contains_key(&CopyKind::EmittedEvents)
    }

    pub(super) fn note_endless_chain(&mut self) {
        self.has_endless_chain = true;
    }

    /// Returns the rows of a job that is still running. Only the requested events can be done by then,
    /// because any later step may find further copies of each kind.
    pub(super) fn while_running(&self, activity: &str) -> Vec<CopyStatus> {
        let mut rows = crate::report::pending_rows(&self.request, activity);
        if self.requested() == self.requested_total() {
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

    /// The number of events that the request names and that are redacted.
    fn requested(&self) -> u64 {
        self.single_events.len() as u64 + self.next_revisions.iter().sum::<u64>()
    }

    fn requested_total(&self) -> u64 {
        let lengths = self
            .request
            .streams
            .iter()
            .map(|stream| stream.last_revision + 1);
        self.single_events.len() as u64 + lengths.sum::<u64>()
    }

    fn requested_row(&self) -> CopyStatus {
        let total = self.requested_total();
        if self.requested() == total {
            return CopyStatus::new(CopyKind::Events, "", CopyState::Done, redacted(total));
        }
        let reason = match self.blocked.get(&CopyKind::Events) {
            Some(blocked) => blocked.reason.as_str(),
            None => "",
        };
        let detail = format!(
            "Only {} of {total} events were redacted. {reason} Retry the erasure when that has changed.",
            self.requested()
        );
        CopyStatus::new(CopyKind::Events, "", CopyState::Manual, detail)
    }

    fn derived_row(&self, kind: CopyKind) -> CopyStatus {
        let mut state = CopyState::Done;
        let mut detail = redacted(self.derived.get(&kind).copied().unwrap_or(0));
        if kind == CopyKind::EmittedEvents && !self.kept.is_empty() {
            state = CopyState::Manual;
            detail = format!(
                "Projections have emitted events for the erased ones. They were kept, with the states and results \
                 that follow from them: {}. Redact those that repeat the content. To redact all of them, run \
                 `annals erasure retry` with `--emitted`. If they may stay, confirm this row.",
                listed(&self.kept)
            );
        }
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

/// Adds a position. A full set keeps the lowest positions and the highest one, which a row shows.
fn remember(positions: &mut BTreeSet<u64>, position: u64) {
    positions.insert(position);
    if positions.len() > REMEMBERED_MAX
        && let Some(highest) = positions.pop_last()
    {
        positions.pop_last();
        positions.insert(highest);
    }
}

/// Returns the sentence for a rejection. It names no stream, because a script may have computed that name.
fn reason_of(rejection: &Rejection) -> String {
    if let Rejection::Held { hold, .. } = rejection {
        return format!("A stream is under the legal hold '{hold}'.");
    }
    rejection.to_string()
}

fn redacted(count: u64) -> String {
    match count {
        0 => "None found.".to_owned(),
        1 => "1 event was redacted.".to_owned(),
        count => format!("{count} events were redacted."),
    }
}

#[cfg(test)]
mod tests {
    use annals_core::erasure::ErasedStream;
    use uuid::Uuid;

    use super::*;

    /// The request names the revisions 0 and 1 of `a-1` and `b-1`, and the events at the positions 2 and 9.
    fn findings() -> Findings {
        let stream = |name: &str| ErasedStream {
            name: name.to_owned(),
            last_revision: 1,
        };
        Findings::new(&Started {
            id: Uuid::nil(),
            reason: "ticket 1".to_owned(),
            rebuild: false,
            emitted: false,
            actor: annals_core::erasure::Actor::Cluster,
            positions: vec![2, 9],
            streams: vec![stream("a-1"), stream("b-1")],
            tombstone: false,
            first_redaction: 0,
        })
    }

    fn event(stream: &str, revision: u64, position: u64) -> RedactedEvent {
        RedactedEvent {
            stream: stream.to_owned(),
            revision,
            position,
            id: Uuid::nil(),
            event_type: "Noted".to_owned(),
        }
    }

    #[test]
    fn a_single_event_in_a_named_stream_neither_skips_earlier_ones_nor_counts_twice() {
        let mut findings = findings();
        findings.note_requested(&event("a-1", 1, 2));
        findings.note_requested(&event("c-1", 0, 9));
        assert_eq!(findings.next_revision(0), 0);

        findings.note_requested(&event("a-1", 0, 1));
        findings.note_requested(&event("a-1", 1, 2));
        assert_eq!(findings.requested_row().state, CopyState::Manual);

        findings.note_requested(&event("b-1", 0, 3));
        findings.note_requested(&event("b-1", 1, 4));
        assert_eq!(findings.requested_row().detail, "5 events were redacted.");
    }

    #[test]
    fn the_row_of_a_held_copy_names_the_hold_but_not_the_stream() {
        let held = Rejection::Held {
            hold: "case-17".to_owned(),
            stream: "total-ada@example.com".to_owned(),
        };
        let mut findings = findings();
        findings.note_blocked(CopyKind::ResultStreams, 17, &held);
        let detail = findings.derived_row(CopyKind::ResultStreams).detail;
        assert!(detail.contains("case-17"), "{detail}");
        assert!(!detail.contains("ada@"), "{detail}");
    }

    #[test]
    fn a_row_does_not_depend_on_the_order_in_which_its_events_were_found() {
        let row = |positions: [u64; 2]| {
            let mut findings = findings();
            for position in positions {
                findings.note_blocked(
                    CopyKind::Snapshots,
                    position,
                    &Rejection::NoEvent { position },
                );
            }
            findings.derived_row(CopyKind::Snapshots)
        };
        assert_eq!(row([3, 4]), row([4, 3]));
    }

    #[test]
    fn a_kept_event_makes_only_the_row_of_emitted_events_manual() {
        let mut findings = findings();
        findings.note_kept(17);
        let row = findings.derived_row(CopyKind::EmittedEvents);
        assert_eq!(row.state, CopyState::Manual);
        assert!(row.detail.contains("position 17"), "{row:?}");
        assert_eq!(
            findings.derived_row(CopyKind::ResultStreams).state,
            CopyState::Done
        );
    }

    #[test]
    fn a_later_event_changes_a_row_that_lists_only_some_positions() {
        let detail = |positions: &[u64]| {
            let mut findings = findings();
            for position in positions {
                findings.note_kept(*position);
            }
            findings.derived_row(CopyKind::EmittedEvents).detail
        };
        for count in [60, REMEMBERED_MAX as u64] {
            let mut positions: Vec<u64> = (1..=count).collect();
            let before = detail(&positions);
            positions.push(count + 1);
            assert_ne!(detail(&positions), before);

            // The number is the same if another one was redacted in the meantime.
            positions.remove(55);
            assert_ne!(detail(&positions), before);
        }
    }
}
