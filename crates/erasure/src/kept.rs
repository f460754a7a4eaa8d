//! The values that an erasure leaves behind, and that may be personal data.
//!
//! They are read from the stubs for each report. They are never stored, because the records of an erasure are
//! permanent. The job records only the positions of the derived events that stay ([`Staying`]).
//!
//! # Invariants
//! A list that lacks a value, or a part of one, is marked as truncated.

mod values;

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

use annals_background::{Kind, Permit, StepSize, Task};
use annals_core::erasure::{self, CopyState, Progress, RedactedEvent};
use annals_core::{Position, Revision, StreamName};
use annals_log::{Eraser, Failure, blocking};
use annals_store::{Record, Store};
use uuid::Uuid;

use self::values::Values;
use crate::{Erasures, Report, disclosure, journal};

/// The most that one step reads. The first step is not paced, and completes the list of an ordinary erasure.
const STEP: StepSize = StepSize {
    entries: 2_000,
    bytes: 4 * 1024 * 1024,
};

/// The time after which no further step starts. A caller waits for the list.
const TIME_MAX: Duration = Duration::from_secs(3);

/// Returns the time for the steps after the first. A pending report gets none, because waiting clients poll it.
fn time_for(state: CopyState) -> Duration {
    match state {
        CopyState::Pending => Duration::ZERO,
        CopyState::Manual | CopyState::Done => TIME_MAX,
    }
}

/// What an erasure keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// The distinct values, sorted by kind and value.
    pub entries: Vec<KeptEntry>,
    /// True if further values may be kept, or if a value is shortened.
    pub is_truncated: bool,
}

/// One value that an erasure keeps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeptEntry {
    /// What the value is.
    pub kind: KeptKind,
    /// The value. For stream metadata, it has the form `stream: key = JSON`.
    pub value: String,
    /// The first 64 streams in which it was found, ascending. For stream metadata, that is the metastream.
    pub streams: Vec<StreamName>,
}

/// The kinds of values that an erasure keeps, in the order of the report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeptKind {
    /// The stream of a redacted event, or of a derived one that stays.
    StreamName,
    /// The key of a partition that a projection has announced for an erased event.
    PartitionKey,
    /// A tag of a redacted event.
    Tag,
    /// The correlation id of a redacted event.
    CorrelationId,
    /// The type of a redacted event.
    EventType,
    /// A field in any revision of the metadata of a listed stream, other than its retention.
    StreamMetadata,
}

impl KeptKind {
    /// Returns the name that is used in reports.
    pub fn as_str(self) -> &'static str {
        match self {
            KeptKind::StreamName => "stream-name",
            KeptKind::PartitionKey => "partition-key",
            KeptKind::Tag => "tag",
            KeptKind::CorrelationId => "correlation-id",
            KeptKind::EventType => "event-type",
            KeptKind::StreamMetadata => "stream-metadata",
        }
    }
}

/// Collects [`Progress::staying`].
#[derive(Default)]
pub(crate) struct Staying {
    positions: BTreeSet<u64>,
    /// The last position in each stream among the events that were added with [`Staying::add_stream_of`].
    last_in_stream: HashMap<String, u64>,
}

impl Staying {
    /// Adds events, as far as the list has space.
    pub(crate) fn extend(&mut self, positions: impl IntoIterator<Item = Position>) {
        for position in positions {
            if self.positions.len() < Progress::STAYING_MAX {
                self.positions.insert(position.get());
            }
        }
    }

    /// Adds an event, unless a later one stands for its stream.
    pub(crate) fn add_stream_of(&mut self, event: &RedactedEvent) {
        if let Some(last) = self.last_in_stream.get_mut(&event.stream) {
            *last = event.position.max(*last);
        } else if self.last_in_stream.len() < Progress::STAYING_MAX {
            self.last_in_stream
                .insert(event.stream.clone(), event.position);
        }
    }

    /// Returns the list, ascending. It has [`Progress::STAYING_MAX`] entries if it lacks one.
    pub(crate) fn positions(&self) -> Vec<u64> {
        let mut all = self.positions.clone();
        all.extend(self.last_in_stream.values());
        all.into_iter().take(Progress::STAYING_MAX).collect()
    }
}

impl Erasures {
    /// Returns what the erasure of a report keeps, from this node's state. Returns `None` unless its job has
    /// finished. The list has only values that the caller may read. While the report is pending, that of a large
    /// erasure is truncated after one step.
    ///
    /// # Errors
    /// The failure of a read.
    pub async fn kept(&self, eraser: &Eraser, report: &Report) -> Result<Option<Kept>, Failure> {
        if !report.is_job_finished {
            return Ok(None);
        }

        let _turn = self.shares.report_turn(eraser).await;

        // A retry may have started since the report was read.
        let id = report.request.id;
        let store = self.log.store().clone();
        let recorded = blocking(move || journal::erasure(&store, id)).await?;
        let Some(finished) = recorded.filter(|recorded| recorded.progress.is_finished) else {
            return Ok(None);
        };

        let reader = Reader {
            erasure: id,
            redactions: report.request.first_redaction..report.redactions_until,
            ..Reader::new(Vec::new(), finished.progress.staying)
        };
        let mut kept = self
            .read_kept(eraser, reader, time_for(report.state))
            .await?;

        let store = self.log.store().clone();
        let principal = eraser.principal.clone();
        blocking(move || {
            disclosure::filter_kept(&store, &principal, &mut kept);
            Ok(Some(kept))
        })
        .await
    }

    /// Returns what would be kept if the events at the positions `redacted` were redacted.
    pub(crate) async fn expected_kept(
        &self,
        eraser: &Eraser,
        redacted: Vec<u64>,
        staying: Vec<u64>,
    ) -> Result<Kept, Failure> {
        let reader = Reader::new(redacted, staying);
        self.read_kept(eraser, reader, TIME_MAX).await
    }

    async fn read_kept(
        &self,
        eraser: &Eraser,
        mut reader: Reader,
        time: Duration,
    ) -> Result<Kept, Failure> {
        let deadline = Instant::now() + time;
        let task = Task::new(self.log.background(), Kind::Scan, eraser.caller.name());
        let mut permit = Permit::foreground();
        loop {
            let store = self.log.store().clone();
            let size = permit.size(STEP);
            reader = blocking(move || permit.run(|| reader.step(&store, size))).await?;
            if reader.has_ended {
                return Ok(reader.values.into_kept());
            }

            // The timeout alone would not stop the steps on an idle node, which admits each one at once.
            let admitted = tokio::time::timeout_at(deadline.into(), task.admit()).await;
            match admitted {
                Ok(next) if Instant::now() < deadline => permit = next,
                Ok(_) | Err(_) => {
                    reader.values.mark_truncated();
                    return Ok(reader.values.into_kept());
                }
            }
        }
    }
}

/// Reads the records from which the values come, in the order of its fields.
struct Reader {
    /// The positions of redacted events.
    redacted: VecDeque<u64>,
    /// The revisions of `$redactions` in which `erasure` has listed further ones.
    redactions: Range<u64>,
    erasure: Uuid,
    /// The positions of derived events that stay.
    staying: VecDeque<u64>,
    /// The metastream that is being read, with its next revision.
    metastream: Option<(StreamName, Revision)>,
    values: Values,
    has_ended: bool,
}

impl Reader {
    fn new(redacted: Vec<u64>, staying: Vec<u64>) -> Reader {
        let mut values = Values::default();
        if staying.len() >= Progress::STAYING_MAX {
            values.mark_truncated();
        }
        Reader {
            redacted: redacted.into(),
            redactions: 0..0,
            erasure: Uuid::nil(),
            staying: staying.into(),
            metastream: None,
            values,
            has_ended: false,
        }
    }

    /// Reads until the step is used up or nothing is left. Blocking.
    fn step(mut self, store: &Store, size: StepSize) -> Result<Reader, Failure> {
        let mut bytes = 0;
        for _ in 0..size.entries {
            let record = self.read_next(store)?;
            bytes += record.map_or(0, |record| record.encoded().len());
            if self.has_ended || bytes >= size.bytes {
                break;
            }
        }
        Ok(self)
    }

    /// Makes at most one read, and returns the record that it has found. Blocking.
    fn read_next(&mut self, store: &Store) -> Result<Option<Record>, Failure> {
        // First the redacted events, so that other values cannot displace theirs.
        if let Some(position) = self.redacted.pop_front() {
            let record = existing(store, Position::new(position))?;
            self.values.add_redacted(&record);
            return Ok(Some(record));
        }
        if let Some(revision) = self.redactions.next() {
            let stream = erasure::redactions_stream();
            let record = store.record_at(&stream, Revision::saturating(revision))?;
            if let Some(redacted) = record.as_ref().and_then(Record::redaction)
                && redacted.erasure == self.erasure
            {
                self.redacted
                    .extend(redacted.positions().map(Position::get));
            }
            return Ok(record);
        }
        if let Some(position) = self.staying.pop_front() {
            let record = existing(store, Position::new(position))?;
            self.values.add_staying(&record);
            return Ok(Some(record));
        }

        // Then the metadata of each listed stream. A revision keeps its data even if it was scavenged.
        let Some((metastream, revision)) = self.metastream.take() else {
            match self.values.next_unexamined_stream() {
                Some(stream) => self.metastream = Some((stream.metastream(), Revision::FIRST)),
                None => self.has_ended = true,
            }
            return Ok(None);
        };
        let Some(position) = store.position_at(&metastream, revision)? else {
            return Ok(None);
        };
        let record = existing(store, position)?;
        self.values.add_metadata(&metastream, record.data_slice());
        self.metastream = Some((metastream, revision.next()));
        Ok(Some(record))
    }
}

fn existing(store: &Store, position: Position) -> Result<Record, Failure> {
    store.local_record(position)?.ok_or(Failure::NotReady)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(stream: &str, position: u64) -> RedactedEvent {
        RedactedEvent {
            stream: stream.to_owned(),
            revision: 0,
            position,
            id: uuid::Uuid::nil(),
            event_type: "Result".to_owned(),
        }
    }

    #[test]
    fn the_last_event_that_stays_stands_for_its_stream() {
        let mut staying = Staying::default();
        staying.extend([Position::new(3)]);
        for (stream, position) in [("a", 3), ("a", 9), ("a", 5), ("b", 4)] {
            staying.add_stream_of(&event(stream, position));
        }
        assert_eq!(staying.positions(), [3, 4, 9]);
    }

    #[test]
    fn a_list_that_lacks_a_stream_is_full() {
        let mut staying = Staying::default();
        staying.extend([Position::new(1)]);
        for position in 2..2 * Progress::STAYING_MAX as u64 {
            staying.add_stream_of(&event(&format!("s-{position}"), position));
        }
        assert_eq!(staying.positions().len(), Progress::STAYING_MAX);
    }

    #[test]
    fn only_a_report_that_is_no_longer_polled_gets_more_than_one_step() {
        assert!(time_for(CopyState::Pending).is_zero());
        assert_eq!(time_for(CopyState::Manual), TIME_MAX);
        assert_eq!(time_for(CopyState::Done), TIME_MAX);
    }
}
