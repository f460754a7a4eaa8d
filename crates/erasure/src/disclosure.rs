//! What reports, previews and rejections show to a caller that is no administrator.
//!
//! The detail of a row is prose with names, positions and counts. So a row is shown whole, or is *withheld*: the
//! withheld rows of one kind and state become one row without a name and without a key.
//!
//! # Invariants
//! - Every kind keeps every state that its rows have, and the overall state does not change.
//! - The result is marked as filtered, and its kept values as truncated, whether or not anything was withheld.
//! - A permission that cannot be read counts as missing.
//! - All functions block.

use std::collections::HashSet;

use annals_core::erasure::{CopyKind, CopyState, CopyStatus, Rejection, Subject};
use annals_core::{Permission, Position, Principal, StreamName};
use annals_log::{Eraser, Failure};
use annals_reading::{may_read_projection, permits};
use annals_store::Store;

use crate::{Erasures, Kept, KeptEntry, KeptKind, Preview, Report, derived, journal};

/// The maximum number of events that are read to find the streams of the kept ones. Beyond that, their row is withheld.
const KEPT_STREAMS_MAX: usize = 256;

/// Takes the place of a name in a rejection.
const WITHHELD: &str = "(name withheld)";

/// What the name of a row refers to, if its kind can have either.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Named {
    Projection,
    Stream,
}

/// The permissions of a caller to read.
trait Reads {
    fn stream(&self, stream: &StreamName) -> bool;
    fn projection(&self, name: &str) -> bool;

    fn stream_named(&self, name: &str) -> bool {
        StreamName::new(name.to_owned()).is_ok_and(|stream| self.stream(&stream))
    }
}

/// A principal, with the store that has its permissions.
struct Reader<'a> {
    store: &'a Store,
    principal: &'a Principal,
}

/// The facts about a whole report on which the visibility of its rows depends.
#[derive(Clone, Copy, Default)]
struct Sight {
    /// The caller may read every stream that the request names.
    subject: bool,
    /// The row of the requested events only counts them. Otherwise it may name a hold.
    is_subject_redacted: bool,
    /// The row for all emitted events lists only events that the caller may read.
    kept: bool,
}

impl Reads for Reader<'_> {
    fn stream(&self, stream: &StreamName) -> bool {
        permits(self.store, self.principal, Permission::Read, stream).unwrap_or(false)
    }

    fn projection(&self, name: &str) -> bool {
        let registry = self.store.projections();
        let Some(projection) = registry.named(name) else {
            return false;
        };
        may_read_projection(self.store, self.principal, projection).unwrap_or(false)
    }
}

impl Erasures {
    /// Removes from the rejection of a request the name of a hold, and that of a stream which the caller may not read.
    pub fn filter_rejection(&self, eraser: &Eraser, mut failure: Failure) -> Failure {
        if !eraser.principal.is_admin()
            && let Failure::Erasure(rejection) = &mut failure
            && let Rejection::Held { hold, stream } | Rejection::Immutable { hold, stream } =
                &mut **rejection
        {
            let reader = Reader {
                store: self.log.store(),
                principal: &eraser.principal,
            };
            WITHHELD.clone_into(hold);
            if !reader.stream_named(stream) {
                WITHHELD.clone_into(stream);
            }
        }
        failure
    }
}

/// Reduces a report to what a principal may read.
pub(crate) fn filter_report(
    store: &Store,
    principal: &Principal,
    report: &mut Report,
) -> Result<(), Failure> {
    if principal.is_admin() {
        return Ok(());
    }
    let reader = Reader { store, principal };

    // The caller has named the streams itself, but it may have named an event without knowing its position.
    let request = &mut report.request;
    let mut readable = Vec::new();
    for &position in &request.positions {
        let stub = store.local_record(Position::new(position))?;
        if stub.is_some_and(|stub| reader.stream(&stub.stream_name())) {
            readable.push(position);
        }
    }
    let reads_streams = request
        .streams
        .iter()
        .all(|stream| reader.stream_named(&stream.name));
    let sight = Sight {
        subject: reads_streams && readable.len() == request.positions.len(),
        is_subject_redacted: report.is_subject_redacted,
        kept: reads_kept_events(&reader, report.kept_events.as_deref())?,
    };
    request.positions = readable;

    let rows = std::mem::take(&mut report.copies);
    report.copies = filter_rows(
        &reader,
        sight,
        rows.into_iter().map(|row| (row, Named::Projection)),
    );
    report.is_filtered = true;
    Ok(())
}

/// Gives a preview its rows, and reduces it to what a principal may read.
pub(crate) fn filter_preview(
    store: &Store,
    principal: &Principal,
    subject: &Subject,
    rows: Vec<(CopyStatus, Named)>,
    preview: &mut Preview,
) -> Result<(), Failure> {
    if principal.is_admin() {
        preview.copies = rows.into_iter().map(|(row, _)| row).collect();
        return Ok(());
    }
    let reader = Reader { store, principal };

    // Count only the events of readable streams. The list has all single events.
    let event_count = preview.event_count;
    preview
        .events
        .retain(|(event, _)| reader.stream_named(&event.stream));
    let streams: HashSet<&str> = subject.streams.iter().map(StreamName::as_str).collect();
    let singles = preview
        .events
        .iter()
        .filter(|(event, _)| !streams.contains(event.stream.as_str()));
    preview.event_count = singles.count() as u64;
    for name in streams {
        let stream = StreamName::new(name.to_owned())?;
        if reader.stream(&stream) {
            preview.event_count += journal::length(store, &stream)?;
        }
    }

    let reads_streams = subject.streams.iter().all(|stream| reader.stream(stream));
    let sight = Sight {
        subject: reads_streams && preview.event_count >= event_count,
        ..Sight::default()
    };
    preview.copies = filter_rows(&reader, sight, rows);
    filter_kept(store, principal, &mut preview.kept);
    preview.is_filtered = true;
    Ok(())
}

/// Reduces the kept values to those that a principal may read.
pub(crate) fn filter_kept(store: &Store, principal: &Principal, kept: &mut Kept) {
    if principal.is_admin() {
        return;
    }
    let reader = Reader { store, principal };
    kept.entries.retain(|entry| shows_value(&reader, entry));
    kept.is_truncated = true;
}

/// True for a row that a filtered report shows as it is.
pub(crate) fn is_shown(row: &CopyStatus) -> bool {
    !row.key.is_empty()
}

/// True if these events stand for the streams of all kept events, and the caller may read those.
fn reads_kept_events(reader: &Reader<'_>, positions: Option<&[u64]>) -> Result<bool, Failure> {
    let Some(positions) = positions.filter(|positions| positions.len() <= KEPT_STREAMS_MAX) else {
        return Ok(false);
    };
    for &position in positions {
        let record = reader.store.local_record(Position::new(position))?;
        let record = record.ok_or(Failure::NotReady)?;
        if !derived::announces_partition(&record) && !reader.stream(&record.stream_name()) {
            return Ok(false);
        }
    }
    Ok(true)
}

fn filter_rows(
    reads: &impl Reads,
    sight: Sight,
    rows: impl IntoIterator<Item = (CopyStatus, Named)>,
) -> Vec<CopyStatus> {
    let mut filtered: Vec<CopyStatus> = Vec::new();
    let mut withheld: Vec<(CopyKind, CopyState)> = Vec::new();
    for (row, named) in rows {
        if shows_row(reads, sight, &row, named) {
            filtered.push(row);
        } else if !withheld.contains(&(row.kind, row.state)) {
            withheld.push((row.kind, row.state));
        }
    }

    // The order must not depend on the withheld names.
    withheld.sort_by_key(|(_, state)| *state as u8);
    for (kind, state) in withheld {
        filtered.push(withheld_row(kind, state));
    }
    filtered.sort_by_key(|row| row.kind);
    filtered
}

fn shows_row(reads: &impl Reads, sight: Sight, row: &CopyStatus, named: Named) -> bool {
    let is_summary = row.name.is_empty();
    match row.kind {
        // These have addresses and locations, and confirmations that were made for other erasures.
        CopyKind::NodeFiles | CopyKind::Archive | CopyKind::Backup | CopyKind::Connector => false,
        CopyKind::Events if is_summary => sight.subject && sight.is_subject_redacted,
        CopyKind::EmittedEvents if is_summary => sight.kept,
        CopyKind::Events
        | CopyKind::Snapshots
        | CopyKind::Timers
        | CopyKind::ProjectionStates
        | CopyKind::ResultStreams
        | CopyKind::EmittedEvents
        | CopyKind::ParkedEvents => match named {
            // It counts the events of unknown streams.
            _ if is_summary => false,
            Named::Stream => reads.stream_named(&row.name),
            // It may have the position of a requested event.
            Named::Projection => sight.subject && reads.projection(&row.name),
        },
    }
}

fn withheld_row(kind: CopyKind, state: CopyState) -> CopyStatus {
    let detail = match state {
        CopyState::Done if kind == CopyKind::Connector => {
            "These copies need no action. A backup of a connector's target may still have the events, \
             and restoring it brings them back. An administrator can see the details."
        }
        CopyState::Done => "No action is needed. An administrator can see the details.",
        CopyState::Pending if kind == CopyKind::Connector => {
            "These copies wait for the job or for a connector's worker. If no worker is running, an administrator \
             has to start one, or to pause the connector and confirm its row."
        }
        CopyState::Pending => {
            "The cluster has not finished with these copies. An administrator can see the details."
        }
        CopyState::Manual => {
            "These copies may keep the content. An administrator has to resolve them."
        }
    };
    CopyStatus {
        key: String::new(),
        ..CopyStatus::new(kind, "", state, detail)
    }
}

fn shows_value(reads: &impl Reads, entry: &KeptEntry) -> bool {
    let is_in_readable_stream = entry.streams.iter().any(|stream| reads.stream(stream));
    match entry.kind {
        KeptKind::StreamName
        | KeptKind::PartitionKey
        | KeptKind::Tag
        | KeptKind::CorrelationId
        | KeptKind::EventType => is_in_readable_stream,
        // The value starts with the name of the stream, which `$mr` alone does not reveal.
        KeptKind::StreamMetadata => entry.streams.iter().any(|metastream| {
            reads.stream(metastream)
                && metastream
                    .described()
                    .is_some_and(|stream| reads.stream(&stream))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::overall_state;

    /// The names of the readable streams. The only readable projection is `mine`.
    struct Only(&'static [&'static str]);

    impl Reads for Only {
        fn stream(&self, stream: &StreamName) -> bool {
            self.0.contains(&stream.as_str())
        }

        fn projection(&self, name: &str) -> bool {
            name == "mine"
        }
    }

    const FULL: Sight = Sight {
        subject: true,
        is_subject_redacted: true,
        kept: true,
    };

    fn secret(kind: CopyKind, name: &str, state: CopyState) -> CopyStatus {
        CopyStatus::new(kind, name, state, "secret")
    }

    #[test]
    fn withheld_rows_keep_their_states_but_neither_their_names_nor_their_number() {
        let rows = [
            secret(CopyKind::Snapshots, "", CopyState::Done),
            secret(CopyKind::ProjectionStates, "secret", CopyState::Manual),
            secret(CopyKind::NodeFiles, "secret 1", CopyState::Pending),
            secret(CopyKind::NodeFiles, "secret 2", CopyState::Done),
            secret(CopyKind::Backup, "secret 1", CopyState::Manual),
            secret(CopyKind::Backup, "secret 2", CopyState::Manual),
            secret(CopyKind::Connector, "mine", CopyState::Manual),
        ];
        let filtered = filter_rows(
            &Only(&[]),
            FULL,
            rows.clone().map(|row| (row, Named::Projection)),
        );
        assert!(!format!("{filtered:?}").contains("secret"), "{filtered:?}");
        assert!(!filtered.iter().any(is_shown));
        assert_eq!(filtered.len(), rows.len() - 1);
        assert_eq!(overall_state(true, &filtered), CopyState::Pending);
        for row in rows {
            assert!(filtered.contains(&withheld_row(row.kind, row.state)));
        }
    }

    #[test]
    fn the_withheld_row_of_a_pending_connector_says_that_it_needs_a_worker() {
        let row = withheld_row(CopyKind::Connector, CopyState::Pending);
        assert!(row.detail.contains("no worker is running"), "{row:?}");
    }

    #[test]
    fn the_withheld_row_of_a_finished_connector_warns_of_the_backups_of_its_target() {
        let row = withheld_row(CopyKind::Connector, CopyState::Done);
        assert!(row.detail.contains("restoring it"), "{row:?}");
    }

    #[test]
    fn a_stream_and_a_projection_with_one_name_do_not_share_their_permissions() {
        let shows = |name: &str, named| {
            let row = secret(CopyKind::ResultStreams, name, CopyState::Done);
            shows_row(&Only(&["totals"]), FULL, &row, named)
        };
        assert!(shows("mine", Named::Projection));
        assert!(shows("totals", Named::Stream));
        assert!(!shows("mine", Named::Stream));
        assert!(!shows("totals", Named::Projection));
    }

    #[test]
    fn counts_and_positions_need_the_permission_to_read_their_streams() {
        for (kind, name) in [
            (CopyKind::Events, ""),
            (CopyKind::EmittedEvents, ""),
            (CopyKind::ProjectionStates, "mine"),
        ] {
            let row = secret(kind, name, CopyState::Done);
            assert!(shows_row(&Only(&[]), FULL, &row, Named::Projection));
            assert!(!shows_row(
                &Only(&[]),
                Sight::default(),
                &row,
                Named::Projection
            ));
        }
    }

    #[test]
    fn a_kept_value_needs_its_stream_and_stream_metadata_its_own_permission_too() {
        let shows = |readable: &'static [&'static str], kind, stream: &'static str| {
            let entry = KeptEntry {
                kind,
                value: "email:ada".to_owned(),
                streams: vec![StreamName::new(stream).expect("a valid name")],
            };
            shows_value(&Only(readable), &entry)
        };
        assert!(shows(&["user-1"], KeptKind::CorrelationId, "user-1"));
        assert!(!shows(&[], KeptKind::CorrelationId, "user-1"));
        assert!(shows(&["user-1"], KeptKind::Tag, "user-1"));
        assert!(!shows(&["$tag-email:ada"], KeptKind::Tag, "user-1"));
        assert!(shows(
            &["user-1", "$$user-1"],
            KeptKind::StreamMetadata,
            "$$user-1"
        ));
        assert!(!shows(&["user-1"], KeptKind::StreamMetadata, "$$user-1"));
    }
}
