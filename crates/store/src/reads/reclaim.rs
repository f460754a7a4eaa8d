//! Scavenging on one node: finding the events that are gone, and compacting their files.
//!
//! The leader finds the events that are gone ([`State::find_gone`]). All nodes decide about them in
//! `apply`, which overwrites each record with its stub. The old record stays in its file until that
//! file is compacted, and RocksDB would do that only after enough nearby keys have changed. So each
//! node compacts the part of the log that a scavenge has passed, one range at a time
//! ([`crate::Store::compact_reclaimed`]). It stores its progress, so a node that was offline compacts
//! later.
//!
//! A compaction may flush the memtables that overlap its range, and nothing may be flushed before
//! it has settled. So the store is flushed first, and later writes are beyond the range. The
//! exception is a second scavenge that starts in between. Then records are flushed ahead of their
//! heads, as after a crash, and re-applying the entries writes the same records.

use std::collections::HashMap;

use annals_core::erasure::{self, Holds};
use annals_core::scavenge::{EVENTS_MAX, Facts, Parent, Reclaim, is_gone};
use annals_core::system_streams::{self, StreamKind};
use annals_core::{Head, Position, Scavenge, StreamName, Timestamp, snapshot};
use bytes::{Buf, BufMut, Bytes};
use uuid::Uuid;

use crate::disk::database::reading;
use crate::disk::runs::Direction;
use crate::disk::skip_map::{MapId, SkipMap};
use crate::error::Error;
use crate::format::keys::{self, Column, Key};
use crate::format::record::{Corruption, Header};
use crate::reads::read::StreamView;
use crate::state::State;

/// The limit of one search for events that are gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScanLimit {
    /// Records.
    pub records: usize,
    /// Bytes of records.
    pub bytes: usize,
}

/// The events that are gone in a range of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gone {
    /// The step to propose.
    pub step: Reclaim,
    /// Bytes of the records that were looked at.
    pub bytes: usize,
}

/// A range of the log that was compacted to free the space of reclaimed events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compacted {
    /// From here, inclusive.
    pub from: Position,
    /// Up to here, inclusive.
    pub through: Position,
    /// Bytes of the files of records before and after.
    pub before: u64,
    /// See `before`.
    pub after: u64,
    /// True if there is nothing more to be done now.
    pub is_last: bool,
}

/// A range of the log that is to be compacted.
pub(crate) struct Stretch {
    /// The scavenge that has passed it.
    pub(crate) scavenge: Uuid,
    /// The first position.
    pub(crate) from: Position,
    /// The last position.
    pub(crate) through: Position,
    /// True if the scavenge has ended, and this is the rest of its range.
    pub(crate) is_last: bool,
}

/// Bytes of files that are compacted at once: several files, so that little is written
/// twice at the ends, and a second or two of one processor.
const STRETCH_BYTES: u64 = 128 * 1024 * 1024;

/// Bytes read ahead while looking for what is gone. Steps are small where much is.
const LOOK_AHEAD: usize = 256 * 1024;

/// From this many adjacent stubs on, a seek is cheaper than reading them.
const SEEK_DISTANCE_MIN: u64 = 64;

/// The scavenge whose range is being compacted, and the position up to which that is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Mark {
    scavenge: Uuid,
    through: Position,
}

impl Mark {
    fn encode(self) -> Vec<u8> {
        let mut out = self.scavenge.as_bytes().to_vec();
        out.put_u64_le(self.through.get());
        out
    }

    fn decode(mut bytes: &[u8]) -> Result<Mark, Error> {
        if bytes.len() != 24 {
            let source = Corruption::Length {
                expected: 24,
                found: bytes.len(),
            };
            return Err(Error::corrupt(Key::Compacted, source));
        }
        let mut id = [0; 16];
        bytes.copy_to_slice(&mut id);
        Ok(Mark {
            scavenge: Uuid::from_bytes(id),
            through: Position::new(bytes.get_u64_le()),
        })
    }
}

/// True for the current event of an account, of the identity providers or of a revocation. It is in force
/// even if metadata from an import hides it, so it is never proposed.
pub(crate) fn authenticates(event: &Facts, head: &Head) -> bool {
    let kind = system_streams::kind_of(event.stream.as_str());
    matches!(kind, Some(StreamKind::Account | StreamKind::Provider))
        && head.state() == annals_core::State::Live(event.revision)
}

impl State {
    /// See [`crate::Store::find_gone`]. The events on which a snapshot depends are older than it, and may
    /// precede a jump of the clock. So their age is judged at `certain`, which is not after the scavenge's start.
    pub(crate) fn find_gone(
        &self,
        scavenge: &Scavenge,
        certain: Timestamp,
        limit: ScanLimit,
    ) -> Result<Gone, Error> {
        let Scavenge {
            id,
            cursor,
            point,
            started,
            ..
        } = *scavenge;
        let from = keys::number(cursor.next().get());
        let to = keys::number(point.next().get());
        let mut records = self.database.scan(
            Column::Records,
            &from,
            &to,
            limit.bytes.clamp(1, LOOK_AHEAD),
        );
        records.seek_to_first();
        let mut heads: HashMap<Bytes, (StreamName, Head, Option<Parent>)> = HashMap::new();
        let mut step = Reclaim {
            scavenge: id,
            from: cursor,
            through: cursor,
            positions: Vec::new(),
        };
        let holds = self.holds()?;
        let mut stubs = SkipMap::new(&self.database, &MapId::Log);
        let mut looked_at = 0;
        let mut bytes = 0;
        while step.through < point && looked_at < limit.records && bytes < limit.bytes {
            let at = step.through.next();
            let corrupt = |source| Error::corrupt(Key::Record(at), source);
            let Some(value) = records.value() else {
                records.status().map_err(reading)?;
                return Err(corrupt(Corruption::Missing));
            };
            let header = Header::read(value).map_err(corrupt)?;
            if header.position != at {
                return Err(corrupt(Corruption::Misplaced {
                    found: header.position,
                }));
            }
            looked_at += 1;
            bytes += value.len();
            if !header.is_reclaimed {
                if !heads.contains_key(header.stream) {
                    let name = Bytes::copy_from_slice(header.stream);
                    let found = self
                        .heads_of(&name, certain)
                        .map_err(|error| error.unwrap_or_else(|| corrupt(INVALID_NAME)))?;
                    heads.insert(name, found);
                }
                let (stream, head, parent) = &heads[header.stream];
                let facts = Facts {
                    stream: stream.clone(),
                    revision: header.revision,
                    created: header.created,
                    bytes: header.content_bytes,
                };
                // `apply` would keep held events too, but only after a command for every 64 of them.
                if is_gone(at, &facts, head, parent.as_ref(), started)
                    && holds.covering(stream.as_str()).is_none()
                    && !authenticates(&facts, head)
                {
                    if step.positions.len() == EVENTS_MAX {
                        break;
                    }
                    step.positions.push(at);
                }
            }
            step.through = at;

            // Pass the stubs of earlier scavenges without reading them.
            if header.is_reclaimed {
                let next = stubs.skip(at.get(), Direction::Forward)?;
                if next - at.get() >= SEEK_DISTANCE_MIN {
                    step.through = Position::new(next - 1).min(point);
                    records.seek(keys::number(next));
                    continue;
                }
            }
            records.next();
        }
        Ok(Gone { step, bytes })
    }

    /// See [`crate::Store::holds`].
    pub(crate) fn holds(&self) -> Result<Holds, Error> {
        let stream = erasure::holds_stream();
        let Some(last) = self.head(stream.as_str())?.last else {
            return Ok(Holds::default());
        };
        let latest = self.record_at(&stream, last)?;
        Ok(latest.map_or_else(Holds::default, |record| Holds::parse(record.data_slice())))
    }

    /// See [`crate::Store::parent`].
    pub(crate) fn parent(&self, view: StreamView) -> Result<Parent, Error> {
        let first = self.first_shown(&view)?;
        let mut position = None;
        if Some(first) <= view.head.last {
            position = self.position_at(&view.stream, first)?;
        }
        Ok(Parent {
            head: view.head,
            first: position,
        })
    }

    /// Returns a stream's name, head and parent at a point in time. The error is `None` if the name is invalid.
    fn heads_of(
        &self,
        name: &Bytes,
        now: Timestamp,
    ) -> Result<(StreamName, Head, Option<Parent>), Option<Error>> {
        let stream = StreamName::from_utf8(name.clone()).map_err(|_| None)?;
        let head = self.head(stream.as_str())?;
        let mut parent = None;
        if let Some(name) = snapshot::parent(&stream) {
            let view = StreamView::new(&name, self.head(name.as_str())?, now);
            parent = Some(self.parent(view)?);
        }
        Ok((stream, head, parent))
    }

    /// Returns the next range to compact, or `None` if there is nothing to compact.
    pub(crate) fn next_stretch(&self) -> Result<Option<Stretch>, Error> {
        let Some(scavenge) = self
            .totals()
            .registers
            .scavenge
            .filter(|scavenge| scavenge.cursor > Position::START)
        else {
            return Ok(None);
        };
        let done = self.given_back(&scavenge)?;
        let from = done.next();
        let through = scavenge.cursor;
        if from > through || !self.may_free_space(&scavenge) {
            return Ok(None);
        }
        let (end, bytes) = self.stretch_after(done, through);
        let is_whole_rest = end == through;
        // While the scavenge is running, wait for a range that is worth compacting.
        if is_whole_rest && scavenge.is_running() && bytes < STRETCH_BYTES / 2 {
            return Ok(None);
        }
        Ok(Some(Stretch {
            scavenge: scavenge.id,
            from,
            through: end,
            is_last: is_whole_rest && !scavenge.is_running(),
        }))
    }

    /// False if compacting the range of a scavenge would free nothing. An earlier pass over the system
    /// streams ([`crate::maintenance::expiry`]) may have left it nothing to reclaim, but such a pass rewrites no file.
    fn may_free_space(&self, scavenge: &Scavenge) -> bool {
        scavenge.events > 0 || self.totals().registers.expired > Some(0)
    }

    /// Divides the positions in `(done, through]` into ranges to compact. Returns the last position of
    /// the first range, and the approximate bytes of all.
    pub(crate) fn stretch_after(&self, done: Position, through: Position) -> (Position, u64) {
        let bytes = self.database.size_of(
            Column::Records,
            &keys::number(done.next().get()),
            &keys::number(through.next().get()),
        );
        let stretches = bytes.div_ceil(STRETCH_BYTES).max(1);
        let positions = (through.get() - done.get()).div_ceil(stretches);
        (done.plus(positions).min(through), bytes)
    }

    /// Returns the position up to which this scavenge's range is compacted.
    pub(crate) fn given_back(&self, scavenge: &Scavenge) -> Result<Position, Error> {
        let mark = self.database.get(Column::Meta, &Key::Compacted.encode())?;
        let mark = mark.map(|bytes| Mark::decode(&bytes)).transpose()?;
        Ok(mark
            .filter(|mark| mark.scavenge == scavenge.id)
            .map_or(Position::START, |mark| mark.through))
    }

    /// Returns the number of positions that the last scavenge has examined and that are not
    /// compacted yet.
    pub(crate) fn pending_compaction(&self) -> Result<u64, Error> {
        match self.totals().registers.scavenge {
            Some(scavenge) if self.may_free_space(&scavenge) => Ok(scavenge
                .cursor
                .get()
                .saturating_sub(self.given_back(&scavenge)?.get())),
            Some(_) | None => Ok(0),
        }
    }

    /// Compacts a range that a scavenge has passed, and remembers that. Its records must have been
    /// flushed.
    pub(crate) fn compact_stretch(
        &self,
        scavenge: Uuid,
        from: Position,
        through: Position,
    ) -> Result<(), Error> {
        self.compact_records(from, through)?;
        // A scavenge that has started meanwhile needs the whole log compacted again.
        let last = self.totals().registers.scavenge;
        if last.is_none_or(|last| last.id != scavenge) {
            return Ok(());
        }
        let mark = Mark { scavenge, through };
        self.database.put(&Key::Compacted, &mark.encode())
    }

    /// Frees the disk space of the records in a range that were replaced with stubs. Those must have been flushed.
    pub(crate) fn compact_records(&self, from: Position, through: Position) -> Result<(), Error> {
        // The compaction keeps the records that a snapshot sees, and this range is not compacted again.
        let sequence = self.database.latest_sequence();
        if self.database.has_snapshot_before(sequence)? {
            self.database.rewrite_records_after_snapshots()?;
        }
        self.database.compact(
            Column::Records,
            &keys::number(from.get()),
            &keys::number(through.get()),
        );
        Ok(())
    }

    /// Bytes of the files of records.
    pub(crate) fn record_file_bytes(&self) -> u64 {
        self.database
            .property(Column::Records, rocksdb::properties::TOTAL_SST_FILES_SIZE)
    }
}

const INVALID_NAME: Corruption = Corruption::Invalid("its stream name is invalid");
