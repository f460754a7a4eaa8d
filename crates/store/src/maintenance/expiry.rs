//! Finds the events of system streams that their [`Retention`] does not keep.
//!
//! The search visits only the streams whose retention is automatic, so its cost does not depend on the
//! events of applications. It reads a few stubs of each such stream, and the events that have expired.
//! The scripts of projections have a search of their own (`scripts`), to which the invariants do not apply.
//!
//! # Invariants
//! - The expired events of a stream are its oldest ones, so the search leaves a stream at the first event
//!   that it keeps.
//! - For the same reason, the stubs of a stream precede its other events, unless one was redacted.

mod scripts;

use std::collections::VecDeque;

use annals_core::scavenge::{EVENTS_MAX, is_gone};
use annals_core::system_streams::{NamePattern, Retention, TABLE};
use annals_core::{Head, Metadata, Position, Revision, StreamName, Timestamp};

use self::scripts::ScriptSearch;
use crate::error::Error;
use crate::format::record::Record;
use crate::reads::reclaim::authenticates;
use crate::store::Store;

/// The number of streams that are listed at once.
const LIST_PAGE_STREAMS: usize = 1_000;

/// A step ends when it has found this many bytes of scripts, because `apply` parses them.
const STEP_SCRIPT_BYTES: u64 = 1024 * 1024;

/// One pass over all system streams, in steps.
#[derive(Debug)]
pub struct ExpirySearch {
    /// The time against which ages are judged.
    now: Timestamp,
    /// If this is set, only the events are found that had already expired at that earlier time.
    expired_by: Option<Timestamp>,
    /// The rows of the table that are not listed completely.
    rows: VecDeque<NamePattern>,
    /// The last name of the first row that was listed.
    after: String,
    /// The streams that are listed and not examined completely, each with its last revision.
    streams: VecDeque<(StreamName, Revision)>,
    /// The revision at which the first of them is continued. `None` if it was not started.
    next: Option<Revision>,
    /// The search that follows those streams.
    scripts: ScriptSearch,
}

impl ExpirySearch {
    /// Starts a search for the events that have expired at a time.
    pub fn new(now: Timestamp) -> ExpirySearch {
        let rows = TABLE.iter().filter(|row| row.retention.is_automatic());
        ExpirySearch {
            now,
            expired_by: None,
            rows: rows.map(|row| row.pattern).collect(),
            after: String::new(),
            streams: VecDeque::new(),
            next: None,
            scripts: ScriptSearch::new(),
        }
    }

    /// Restricts the search to the events that expired at least this long ago. What remains is enough to
    /// restore any point in that period.
    #[must_use]
    pub fn with_grace_period(self, seconds: u64) -> ExpirySearch {
        ExpirySearch {
            expired_by: Some(self.now.minus_seconds(seconds)),
            ..self
        }
    }

    /// True if all streams were examined.
    pub fn is_done(&self) -> bool {
        self.has_examined_rows() && self.scripts.is_done()
    }

    fn has_examined_rows(&self) -> bool {
        self.rows.is_empty() && self.streams.is_empty()
    }

    /// Examines about `events_max` events. Returns at most [`EVENTS_MAX`] positions of expired ones, in
    /// ascending order. Blocking.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn step(&mut self, store: &Store, events_max: usize) -> Result<Vec<Position>, Error> {
        let mut expired = self.step_in_rows(store, events_max)?;
        if expired.is_empty() && self.has_examined_rows() {
            expired = self.step_in_scripts(store, events_max)?;
        }
        expired.sort_unstable();
        Ok(expired)
    }

    fn step_in_scripts(
        &mut self,
        store: &Store,
        events_max: usize,
    ) -> Result<Vec<Position>, Error> {
        let holds = store.state().holds()?;
        let through = match self.expired_by {
            Some(earlier) => store.locate(earlier)?.position,
            None => store.tail(),
        };
        let mut expired = Vec::new();
        let mut bytes = 0;
        for _ in 0..events_max.max(1) {
            if self.scripts.is_done() || expired.len() == EVENTS_MAX || bytes >= STEP_SCRIPT_BYTES {
                break;
            }
            if let Some(script) = self.scripts.step(store, through)?
                && holds.covering(script.stream()).is_none()
            {
                bytes += script.content_bytes();
                expired.push(script.position());
            }
        }
        Ok(expired)
    }

    fn step_in_rows(&mut self, store: &Store, events_max: usize) -> Result<Vec<Position>, Error> {
        let holds = store.state().holds()?;
        let mut expired = Vec::new();
        for _ in 0..events_max.max(1) {
            if self.has_examined_rows() || expired.len() == EVENTS_MAX {
                break;
            }
            let Some((stream, last)) = self.streams.front().cloned() else {
                self.list_streams(store)?;
                continue;
            };

            // Take the next event of the stream, if it has expired.
            let revision = match self.next {
                Some(next) => next,
                None => first_after_stubs(store, &stream, last)?,
            };
            let mut record = None;
            if revision <= last && holds.covering(stream.as_str()).is_none() {
                record = store.state().record_at(&stream, revision)?;
            }
            match record {
                Some(record) if self.has_expired(store, &record)? => {
                    if !record.is_reclaimed() {
                        expired.push(record.position());
                    }
                    self.next = Some(revision.next());
                }
                Some(_) | None => {
                    self.streams.pop_front();
                    self.next = None;
                }
            }
        }
        Ok(expired)
    }

    /// Lists the next streams of the first row.
    fn list_streams(&mut self, store: &Store) -> Result<(), Error> {
        let listed = match self.rows.front().copied() {
            Some(NamePattern::Exact(name)) => {
                let stream = name_of(name);
                let head = store.head(&stream)?;
                vec![(stream, head)]
            }
            Some(NamePattern::Prefix(prefix)) => {
                store.list_streams(prefix, &self.after, LIST_PAGE_STREAMS, true)?
            }
            None => return Ok(()),
        };
        match listed.get(LIST_PAGE_STREAMS - 1) {
            Some((stream, _)) => self.after = stream.to_string(),
            None => {
                self.rows.pop_front();
                self.after.clear();
            }
        }

        for (stream, head) in listed {
            if let Some(last) = head.last
                && Retention::of(stream.as_str()).is_automatic()
            {
                self.streams.push_back((stream, last));
            }
        }
        Ok(())
    }

    /// Judges an event by the current head of its stream, because metadata may have changed since the listing.
    fn has_expired(&self, store: &Store, record: &Record) -> Result<bool, Error> {
        let stream = record.stream_name();
        if !is_expired(store, record, &store.head(&stream)?, self.now)? {
            return Ok(false);
        }
        let Some(earlier) = self.expired_by else {
            return Ok(true);
        };
        let position = store.locate(earlier)?.position;
        if record.position() > position {
            return Ok(false);
        }
        is_expired(store, record, &head_at(store, &stream, position)?, earlier)
    }
}

/// True if the retention of a stream with this head does not keep an event at this time.
fn is_expired(store: &Store, record: &Record, head: &Head, time: Timestamp) -> Result<bool, Error> {
    let event = record.facts();
    if authenticates(&event, head) {
        return Ok(false);
    }
    let is_hidden = is_gone(record.position(), &event, head, None, time);
    Ok(match Retention::of(event.stream.as_str()) {
        Retention::Derived
        | Retention::Permanent
        | Retention::Operator
        | Retention::LastScripts(_) => false,
        Retention::Metadata => is_hidden,
        Retention::Last(events) | Retention::LastUnlessParked(events) => {
            is_hidden || Some(event.revision) <= last_beyond(head, events)
        }
        Retention::Like(other) => {
            is_hidden || Some(record.position()) <= last_expired(store, other)?
        }
        Retention::UntilEnded(seconds) => {
            // While the clock of the log is held, a timestamp is earlier than its event.
            let is_old =
                !record.marks().is_clock_held && record.created() < time.minus_seconds(seconds);
            is_hidden || is_old || head.last > Some(Revision::FIRST)
        }
    })
}

/// Returns the last revision and the metadata that a stream had at a position.
fn head_at(store: &Store, stream: &StreamName, at: Position) -> Result<Head, Error> {
    let last_of = |stream: &StreamName| -> Result<Option<Revision>, Error> {
        let events = store.stream_len_at(stream, at)?;
        Ok(events.checked_sub(1).map(Revision::saturating))
    };
    let mut head = Head {
        last: last_of(stream)?,
        ..Head::default()
    };
    // The stub of a metadata event keeps its data.
    let metastream = stream.metastream();
    if let Some(revision) = last_of(&metastream)?
        && let Some(record) = store.state().record_at(&metastream, revision)?
    {
        head.metadata = Metadata::parse(record.data_slice());
    }
    Ok(head)
}

/// Returns the last revision that is not among the latest `events` of a stream.
fn last_beyond(head: &Head, events: u64) -> Option<Revision> {
    let revision = head.last?.get().checked_sub(events)?;
    Some(Revision::saturating(revision))
}

/// Returns the position of the latest event that a stream with [`Retention::Last`] does not keep.
fn last_expired(store: &Store, name: &'static str) -> Result<Option<Position>, Error> {
    let Retention::Last(events) = Retention::of(name) else {
        return Ok(None);
    };
    let stream = name_of(name);
    match last_beyond(&store.head(&stream)?, events) {
        Some(revision) => store.position_at(&stream, revision),
        None => Ok(None),
    }
}

/// Returns a revision before which a stream has only stubs. It is after `last` if there is nothing else.
fn first_after_stubs(
    store: &Store,
    stream: &StreamName,
    last: Revision,
) -> Result<Revision, Error> {
    let mut low = 0;
    let mut high = last.get() + 1;
    // A redaction leaves a stub among whole events, which would mislead the bisection.
    if store.head(stream)?.has_erasure {
        high = 0;
    }
    while low < high {
        let middle = low + (high - low) / 2;
        match store.record_at(stream, Revision::saturating(middle))? {
            Some(_) => high = middle,
            None => low = middle + 1,
        }
    }
    Ok(Revision::saturating(low))
}

fn name_of(name: &'static str) -> StreamName {
    StreamName::new(name).expect("the names in the table are valid")
}
