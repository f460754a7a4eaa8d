//! Every record, and its place in each list that it belongs to.

use std::io;

use annals_core::cluster_version::ClusterVersion;
use annals_core::conventions::{CategoryRule, InForce};
use annals_core::erasure::Redacted;
use annals_core::{Position, Registers, Revision, StreamName, Timestamp};
use bytes::Bytes;

use super::lists::{Entries, Lists};
use super::{Audience, END, Problems, count, tags};
use crate::disk::database::{Database, Reach, reading};
use crate::disk::runs::{self, Run};
use crate::error::Error;
use crate::format::applied_state::Totals;
use crate::format::chain::ChainHash;
use crate::format::heads::{Cached, HeadsCache, IndexHead, StreamHead};
use crate::format::keys::{self, Column, Key, ListId, ListKind, TimerKey};
use crate::format::record::{Corruption, Record};
use crate::reads::index::indexes_of;
use crate::state::READAHEAD;
use crate::writes::conventions;
use crate::writes::effects::cluster_version_raised_by;

/// Lists that are followed without being looked up.
const FOLLOWED_MAX: usize = 200_000;

/// The number of consecutive unreadable positions after which verification stops. Each costs a disk
/// read, and more of them add no information.
const UNREADABLE_MAX: u64 = 1_000;

/// The progress in following a list.
#[derive(Clone, Copy)]
enum ListCursor {
    At(ListPosition),
    /// The list is no longer followed, because a problem with it was reported.
    Reported,
}

impl Cached for ListCursor {}

/// The problem of a list.
enum ListProblem {
    Unreadable(Error),
    /// In words, after its name.
    Differs(String),
}

impl From<Error> for ListProblem {
    fn from(error: Error) -> Self {
        ListProblem::Unreadable(error)
    }
}

/// A place between two entries of a list.
#[derive(Clone, Copy)]
struct ListPosition {
    list: ListId,
    /// The number of the entry that comes next.
    next: u64,
    /// The run that was looked up last.
    run: Option<Run>,
}

struct Walk<'d> {
    database: &'d Database,
    cursors: HeadsCache<ListCursor>,
    entries: Entries,
    newest_time: Timestamp,
    /// Seconds in which an event was created.
    seconds: u64,
    /// The number of tags of all events.
    tags: u64,
    /// None after something that could not be read, up to the next hash that is
    /// saved.
    chain: Option<ChainHash>,
    /// The cluster version, if an event has recorded it.
    raised_version: Option<ClusterVersion>,
    /// The naming conventions, if they were set.
    conventions: Option<InForce>,
    key: Vec<u8>,
}

/// Verifies all records.
pub(super) fn verify(
    database: &Database,
    totals: &Totals,
    lists: &Lists,
    problems: &mut Problems,
    audience: &mut dyn Audience,
) -> io::Result<()> {
    let mut walk = Walk {
        database,
        cursors: HeadsCache::new(FOLLOWED_MAX),
        entries: Entries::default(),
        newest_time: Timestamp::default(),
        seconds: 0,
        tags: 0,
        chain: Some(ChainHash::START),
        raised_version: None,
        conventions: None,
        key: Vec::new(),
    };
    let complete = walk.records(totals, problems, audience)?;
    if !complete {
        // What follows would only repeat that records are missing.
        return Ok(());
    }
    for kind in Entries::KINDS {
        let listed = lists.entries.of(kind);
        let found = walk.entries.of(kind);
        if listed != found {
            problems.add(format!(
                "lists of kind {kind:?} have {listed} entries, but the events require {found}"
            ));
        }
    }
    if walk.newest_time != totals.newest_time {
        problems.add(format!(
            "the latest event was created at {:?}, but the applied state has {:?}",
            walk.newest_time, totals.newest_time
        ));
    }
    if let Some(chain) = walk.chain.filter(|chain| *chain != totals.chain) {
        problems.add(format!(
            "the chain hash of all events is {chain}, but the applied state has {}",
            totals.chain
        ));
    }
    let registers = Registers {
        raised_version: walk.raised_version,
        ..totals.registers
    };
    if registers != totals.registers {
        let found = registers.cluster_version();
        let stored = totals.registers.cluster_version();
        problems.add(format!(
            "the events raise the cluster version to {found}, but the applied state has {stored}"
        ));
    }
    if walk.conventions != totals.registers.conventions {
        problems.add(format!(
            "the events set the naming conventions {:?}, but the applied state has {:?}",
            walk.conventions, totals.registers.conventions
        ));
    }
    for (column, expected) in [
        (Column::Times, walk.seconds),
        (Column::Tags, walk.tags),
        (
            Column::Chain,
            totals.tail.get() / crate::format::chain::SAVED_EVERY,
        ),
    ] {
        if let Some(found) = count(database, column, problems)
            && found != expected
        {
            problems.add(format!(
                "the column {} has {found} entries instead of {expected}",
                column.name()
            ));
        }
    }
    Ok(())
}

impl Walk<'_> {
    /// Processes all records. Returns true if all could be read.
    fn records(
        &mut self,
        totals: &Totals,
        problems: &mut Problems,
        audience: &mut dyn Audience,
    ) -> io::Result<bool> {
        let tail = totals.tail;
        let mut records = self.database.scan(Column::Records, &[], &END, READAHEAD);
        records.seek_to_first();
        let mut next = Position::START.next();
        let mut beyond = 0;
        let mut unreadable = 0;
        let mut complete = true;
        loop {
            // A scan also fails if the first block of a later file is damaged. A lookup does not
            // read that.
            let next_key = keys::number(next.get());
            let has_failed = records.status().is_err();
            let looked_up = if has_failed {
                self.database.get(Column::Records, &next_key).ok().flatten()
            } else {
                None
            };
            let item = records
                .item()
                .or(looked_up.as_deref().map(|value| (&next_key[..], value)));
            let Some((key, value)) = item else {
                let Err(error) = records.status() else { break };
                complete = false;
                self.chain = None;
                if unreadable == 0 {
                    problems.add_failure(&reading(error));
                }
                unreadable += 1;
                problems.add(format!("{} cannot be read", Key::Record(next)));
                if unreadable >= UNREADABLE_MAX || next >= tail {
                    problems.add(format!("events from position {next} on were not checked"));
                    return Ok(false);
                }
                next = next.next();
                records.seek(keys::number(next.get()));
                continue;
            };

            // Check that the key is the next position of the log.
            let Some(Key::Record(at)) = Key::decode(Column::Records, key) else {
                problems.add(format!("the key {key:?} of a record is malformed"));
                records.next();
                continue;
            };
            if at > tail {
                beyond += 1;
                records.next();
                continue;
            }
            unreadable = 0;
            if at != next {
                complete = false;
                self.chain = None;
                problems.add(format!(
                    "there are no events from position {next} to {}",
                    at.get() - 1
                ));
            }
            next = at.next();

            // Verify the record, and the stored chain hash if this position has one.
            match self.record(at, value, problems) {
                Ok(record) => audience.event(&record)?,
                Err(error) => {
                    complete = false;
                    self.chain = None;
                    problems.add_failure(&error);
                }
            }
            if ChainHash::is_saved_at(at)
                && let Err(error) = self.saved_chain(at, problems)
            {
                problems.add_failure(&error);
            }
            audience.progress("events", at.get(), tail.get());
            records.next();
        }
        if next <= tail {
            complete = false;
            problems.add(format!(
                "there are no events from position {next} to {tail}, where the log ends"
            ));
        }
        if beyond > 0 {
            problems.add(format!(
                "{beyond} events are stored after position {tail}, where the log ends"
            ));
        }
        Ok(complete)
    }

    /// The record in these bytes, once its place is verified.
    fn record(
        &mut self,
        at: Position,
        value: &[u8],
        problems: &mut Problems,
    ) -> Result<Record, Error> {
        let corrupt = |source| Error::Corrupt {
            key: Key::Record(at),
            source,
        };
        let record = Record::from_slice(value).map_err(corrupt)?;
        if record.position() != at {
            return Err(corrupt(Corruption::Misplaced {
                found: record.position(),
            }));
        }
        let stream = StreamName::from_utf8(Bytes::copy_from_slice(record.stream().as_bytes()))
            .map_err(|_| corrupt(Corruption::Invalid("its stream name is invalid")))?;
        self.chain = self.chain.map(|chain| chain.then(&record));
        if let Some(redacted) = record.redaction() {
            self.redacted_events(&redacted, at, problems);
        }
        self.raised_version = cluster_version_raised_by(&record).or(self.raised_version);
        self.conventions = conventions::set_by(&record)?.or(self.conventions);
        if let Err(error) = self.time(&record, problems) {
            problems.add_failure(&error);
        }
        self.entry(
            ListKind::Stream,
            stream.as_str(),
            at,
            Some(record.revision()),
            problems,
        );
        let categories = self
            .conventions
            .map_or(CategoryRule::DEFAULT, |in_force| in_force.category);
        indexes_of(&record, &stream, categories, |kind, name| {
            self.entry(kind, name, at, None, problems);
            Ok(())
        })?;
        self.tags += tags::verify_keys_of(self.database, &record, problems)?;
        if let Some(key) = TimerKey::of(&record).map(Key::Timer)
            && self.database.get(Column::Timers, &key.encode())?.is_none()
        {
            problems.add(format!("{key} is missing"));
        }
        Ok(record)
    }

    /// Checks that the events which the redaction at a position names are redacted stubs.
    fn redacted_events(&self, redacted: &Redacted, at: Position, problems: &mut Problems) {
        for position in redacted.positions() {
            // An event that cannot be read was reported when the walk passed it.
            let stored = self
                .database
                .get(Column::Records, &keys::number(position.get()));
            let Ok(Some(bytes)) = stored else { continue };
            let defect = match Record::from_slice(&bytes) {
                Ok(record) if !record.is_reclaimed() => "has its content",
                Ok(record) if !record.is_redacted() => "is not marked as redacted",
                Ok(_) | Err(_) => continue,
            };
            problems.add(format!(
                "the event at position {position} {defect}, though the event at {at} redacts it"
            ));
        }
    }

    /// Checks that the record is the list's next entry, or the one with this number. Only the first
    /// problem of a list is reported, because later entries are usually wrong too.
    fn entry(
        &mut self,
        kind: ListKind,
        name: &str,
        at: Position,
        revision: Option<Revision>,
        problems: &mut Problems,
    ) {
        self.entries.add(kind, 1);
        keys::head(kind, name.as_bytes(), &mut self.key);
        let cursor = match self.follow(kind, at, revision) {
            Ok(cursor) => cursor,
            Err(problem) => {
                match problem {
                    ListProblem::Unreadable(error) => problems.add_failure(&error),
                    ListProblem::Differs(what) => {
                        let head = Key::Head(kind, Bytes::copy_from_slice(name.as_bytes()));
                        problems.add(format!(
                            "{head} {what}, though the event at position {at} belongs to it"
                        ));
                    }
                }
                ListCursor::Reported
            }
        };
        self.cursors
            .insert(std::iter::once((self.key.as_slice().into(), cursor)));
    }

    /// Follows the list whose key is in `self.key` by one entry.
    fn follow(
        &self,
        kind: ListKind,
        at: Position,
        revision: Option<Revision>,
    ) -> Result<ListCursor, ListProblem> {
        let mut place = match self.cursors.get(&self.key) {
            Some(ListCursor::Reported) => return Ok(ListCursor::Reported),
            Some(ListCursor::At(place)) => place,
            None => self
                .look_up(kind, at)?
                .ok_or_else(|| ListProblem::Differs("is missing".to_owned()))?,
        };
        let number = revision.map_or(place.next, Revision::get);
        if place.run.and_then(|run| run.position_of(number)).is_none() {
            place.run = self.database.runs(place.list, Reach::Disk).seek(number)?;
        }
        let found = place.run.and_then(|run| run.position_of(number));
        if found == Some(at) {
            // After a tombstone nothing comes.
            return Ok(ListCursor::At(ListPosition {
                next: number.saturating_add(1),
                ..place
            }));
        }
        let found = found.map_or("nothing".to_owned(), |found| format!("position {found}"));
        Err(ListProblem::Differs(format!(
            "has {found} as number {number}"
        )))
    }

    /// The place in a list before its entry at this position. The key is in `self.key`.
    fn look_up(&self, kind: ListKind, at: Position) -> Result<Option<ListPosition>, Error> {
        let Some(value) = self.database.get(Column::Heads, &self.key)? else {
            return Ok(None);
        };
        // Undecodable heads were already reported by the pass over the lists.
        let (list, count) = match kind {
            ListKind::Stream => match StreamHead::decode(&value) {
                // A stream needs no search, because each record has its revision.
                Ok(head) => (head.list, 0),
                Err(_) => return Ok(None),
            },
            ListKind::Streams
            | ListKind::Correlation
            | ListKind::Category
            | ListKind::EventType => match IndexHead::decode(&value) {
                Ok(head) => (head.list, head.count),
                Err(_) => return Ok(None),
            },
        };
        let mut low = 0;
        let mut high = count;
        while low < high {
            let middle = low + (high - low) / 2;
            if runs::position_of(self.database, list, middle, Reach::Disk)? < at {
                low = middle + 1
            } else {
                high = middle
            }
        }
        Ok(Some(ListPosition {
            list,
            next: low,
            run: None,
        }))
    }

    fn time(&mut self, record: &Record, problems: &mut Problems) -> Result<(), Error> {
        let at = record.position();
        let created = record.created();
        if created < self.newest_time {
            problems.add(format!(
                "event {at} was created at {created:?}, before {:?}",
                self.newest_time
            ));
        }
        let second = created.ticks() / Timestamp::TICKS_PER_SECOND;
        if self.seconds == 0 || second > self.newest_time.ticks() / Timestamp::TICKS_PER_SECOND {
            self.seconds += 1;
            let found = self.database.get(Column::Times, &keys::number(second))?;
            if found.as_deref() != Some(&keys::number(at.get())[..]) {
                problems.add(format!("{} is not position {at}", Key::Time(second)));
            }
        }
        self.newest_time = created;
        Ok(())
    }

    /// Compares the chain hash with the one that was saved; takes it over where
    /// there is none to compare.
    fn saved_chain(&mut self, at: Position, problems: &mut Problems) -> Result<(), Error> {
        let corrupt = |source| Error::Corrupt {
            key: Key::Chain(at),
            source,
        };
        let saved = self.database.get(Column::Chain, &keys::number(at.get()))?;
        let saved = saved.ok_or(Corruption::Missing).map_err(corrupt)?;
        let saved: [u8; 16] = (*saved).try_into().map_err(|_| {
            corrupt(Corruption::Length {
                expected: 16,
                found: saved.len(),
            })
        })?;
        let saved = ChainHash::from_bytes(saved);
        if let Some(chain) = self.chain.filter(|chain| *chain != saved) {
            problems.add(format!(
                "the chain hash of the events up to position {at} is {chain}, but the stored hash is {saved}"
            ));
        }
        // Continue from the stored hash, so that this mismatch is not reported again.
        self.chain = Some(saved);
        Ok(())
    }
}
