//! The Raft log and vote, on disk and in memory.
//!
//! The log is stored in segments ([`crate::log::segments`]) with one sync per group of writes
//! ([`flusher`]). Its latest entries are also cached in memory ([`Tail`]).
//!
//! Invariants
//! - Entries are contiguous from the one after `purged` to `last`.
//! - An entry can be read as soon as [`openraft::storage::RaftLogStorage::append`] returns, from
//!   [`Tail`]; it is durable when its callback runs.
//! - Memory is updated first and the flusher's queue preserves the order, so memory and disk differ
//!   only by what is queued.
//!
//! A start verifies the structure of the whole log and the payloads of the latest segment. Older
//! payloads are verified when they are read. Once damage is found, the log does not open again. A
//! torn end, which any power failure may leave, is checked against the witness.

mod flusher;

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream::{self, Stream};
use openraft::OptionalSend;
use openraft::storage::RaftLogReader;
use parking_lot::{Mutex, RwLock};
use tokio::sync::oneshot;

use self::flusher::{FlusherHandle, Request, closed};
use crate::blocking;
use crate::codec::{LogIdForm, VoteForm};
use crate::error::OpenError;
use crate::log::cache::{self, Tail};
use crate::log::placeholder;
use crate::log::segments::{self, ScanError, Values, Writer};
use crate::log::state::{Log, Shared, can_hold};
use crate::log::witness::{Acknowledged, Witness};
use crate::observer::Observer;
use crate::types::{Entry, LogId, TypeConfig, Vote};

/// Bytes of entries cached in memory: twice what a proposer has in flight. If a follower or `apply`
/// lags further, entries are read from the segments.
const TAIL_BYTES: usize = 32 * 1024 * 1024;

/// Bytes of entries that are read at once, for a follower or to be applied.
const READ_BYTES: usize = 1024 * 1024;

/// A handle on the log. Clones share it.
#[derive(Clone)]
pub(crate) struct LogStore {
    shared: Arc<Shared>,
    flusher: Arc<FlusherHandle>,
    /// The directory of the segments.
    directory: Arc<Path>,
}

impl LogStore {
    /// Opens the log in `<data>/log` and compares it with the witness.
    pub(crate) fn open(
        data: &Path,
        witness: Witness,
        node: u64,
        observer: Arc<dyn Observer>,
    ) -> Result<LogStore, OpenError> {
        let path = data.join("log");
        let (log, writer) = open_segments(&path, data)?;

        // A log that lacks what the witness recorded has lost acknowledged data.
        let acknowledged = Acknowledged {
            last: log.last.as_ref().map(LogIdForm::from),
            vote: log.vote.as_ref().map(VoteForm::from),
        };
        let witnessed = witness.acknowledged();
        if !acknowledged.covers(&witnessed) {
            return Err(OpenError::LogBehindWitness {
                node,
                found: acknowledged.to_string(),
                acknowledged: witnessed.to_string(),
            });
        }

        let segments = RwLock::new(Some(writer.segments()));
        let shared = Arc::new(Shared {
            segments,
            log: Mutex::new(log),
        });
        let directory = Arc::from(path.as_path());
        let flusher = flusher::spawn(shared.clone(), writer, witness, acknowledged, observer)
            .map_err(|source| OpenError::Io {
                action: "start the log's thread for",
                path,
                source,
            })?;
        Ok(LogStore {
            shared,
            flusher: Arc::new(flusher),
            directory,
        })
    }

    /// True if nothing was ever written: no vote and no entry.
    pub(crate) fn is_pristine(&self) -> bool {
        let log = self.shared.log.lock();
        log.vote.is_none() && log.last.is_none()
    }

    /// The last entry and the last purged one.
    pub(crate) fn bounds(&self) -> (Option<LogId>, Option<LogId>) {
        let log = self.shared.log.lock();
        (log.last, log.purged)
    }

    /// The index of the first entry within the last `bytes` of the log, or 0 if the log is smaller.
    pub(crate) fn first_within(&self, bytes: u64) -> u64 {
        self.shared
            .segments
            .read()
            .as_ref()
            .map_or(0, |segments| segments.first_within(bytes))
    }

    /// The current snapshot, encoded.
    pub(crate) fn snapshot(&self) -> Option<Bytes> {
        self.shared.log.lock().snapshot.clone()
    }

    /// Stores a snapshot. Durable on return.
    pub(crate) async fn save_snapshot(&self, encoded: Bytes) -> io::Result<()> {
        let (done, saved) = oneshot::channel();
        self.flusher
            .send(Request::Snapshot {
                encoded: encoded.clone(),
                done,
            })
            .await?;
        saved.await.map_err(|_| closed())?;
        self.shared.log.lock().snapshot = Some(encoded);
        Ok(())
    }

    /// Writes everything that is queued, and continues in a new file. Returns the number of that
    /// segment. The earlier files are deleted when their entries are purged.
    pub(crate) async fn seal(&self) -> io::Result<u64> {
        let (done, sealed) = oneshot::channel();
        self.flusher.send(Request::Seal { done }).await?;
        sealed.await.map_err(|_| closed())
    }

    /// The index of the last entry in the segments before this one, if they have any.
    pub(crate) fn last_entry_before(&self, segment: u64) -> Option<u64> {
        let segments = self.shared.segments.read();
        segments.as_ref()?.last_entry_before(segment)
    }

    /// True if the files of all segments before this one are durably deleted.
    pub(crate) async fn is_deleted_before(&self, segment: u64) -> io::Result<bool> {
        let directory = self.directory.clone();
        blocking::run(move || segments::is_deleted_before(&directory, segment))
            .await
            .map_err(io::Error::other)?
    }

    /// Wakes the flusher so that it updates a stale witness.
    pub(crate) fn tick(&self) {
        // If the queue is full, the flusher is busy and checks the witness anyway.
        let _ = self.flusher.requests().try_send(Request::Tick);
    }

    /// Writes everything that is queued, updates the witness and closes the files. Later operations
    /// fail.
    pub(crate) async fn close(&self) {
        let _ = self.flusher.requests().send(Request::Close).await;
        let flusher = self.flusher.clone();
        let shared = self.shared.clone();
        let closed = blocking::run(move || {
            flusher.join();
            shared.segments.write().take();
        });
        closed.await.expect("closing the log does not panic");
    }

    /// Reads the entries of `[start, end)` that the log has: at most about `bytes`, but at least
    /// one.
    async fn read(&self, start: u64, end: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut budget = bytes;
        let mut next = start;
        loop {
            // Take what the cache has, starting at `next`.
            let (tail_first, end) = {
                let log = self.shared.log.lock();
                let last_end = log.last.map_or(0, |last| last.index() + 1);
                let end = end.min(last_end);
                if entries.is_empty() {
                    next = next.max(log.first);
                }
                while next < end && next >= log.tail.first() {
                    let Some(entry) = log.tail.get(next) else {
                        break;
                    };
                    let size = cache::size(entry);
                    if !entries.is_empty() && size > budget {
                        return Ok(entries);
                    }
                    budget = budget.saturating_sub(size);
                    entries.push(entry.clone());
                    next += 1;
                }
                (log.tail.first(), end)
            };
            if next >= end {
                return Ok(entries);
            }

            // The next entry is older than the cache, so read up to the cache from disk.
            let found = self.read_disk(next, end.min(tail_first), budget).await?;
            match found.first() {
                Some(first) if first.log_id.index() == next => {}
                // The first entries may just have been purged. The next iteration skips them.
                _ if entries.is_empty() && self.purged_at_least(next) => continue,
                _ => {
                    return Err(io::Error::other(format!(
                        "entry {next} is missing from the middle of the log"
                    )));
                }
            }
            for entry in found {
                let size = cache::size(&entry);
                if !entries.is_empty() && size > budget {
                    return Ok(entries);
                }
                budget = budget.saturating_sub(size);
                next += 1;
                entries.push(entry);
            }
        }
    }

    fn purged_at_least(&self, index: u64) -> bool {
        self.shared
            .log
            .lock()
            .purged
            .is_some_and(|purged| purged.index() >= index)
    }

    /// Reads entries of `[start, end)` from disk. The result is empty if `start` is not in the log.
    async fn read_disk(&self, start: u64, end: u64, bytes: usize) -> io::Result<Vec<Entry>> {
        let segments = self.shared.segments.read().clone().ok_or_else(closed)?;
        let directory = self.directory.clone();
        let read = move || {
            segments
                .read(start, end, bytes)
                .inspect_err(|_| segments::note_failed_read(&directory))
        };
        blocking::run(read).await.map_err(io::Error::other)?
    }
}

/// Opens the log in `path`, which is in the data directory `data`.
fn open_segments(path: &Path, data: &Path) -> Result<(Log, Writer), OpenError> {
    let io = |action| {
        move |source| OpenError::Io {
            action,
            path: path.to_owned(),
            source,
        }
    };
    if !path.is_dir() {
        std::fs::create_dir(path).map_err(io("create"))?;
        std::fs::File::open(data)
            .and_then(|data| data.sync_all())
            .map_err(io("create"))?;
    }
    let scan = segments::scan_for_start(path).map_err(|error| match error {
        ScanError::Io { path, source } => OpenError::Io {
            action: "read",
            path,
            source,
        },
        ScanError::Damaged { .. } => OpenError::Damaged {
            path: path.to_owned(),
            why: error.to_string(),
        },
    })?;
    if let Some(torn) = &scan.torn {
        tracing::warn!(
            "the last write to {} before a crash is incomplete: the data from byte {} on was \
             never acknowledged",
            torn.file.display(),
            torn.offset
        );
    }
    let last = scan.last();
    let Values {
        vote,
        purged,
        committed,
        snapshot,
        ..
    } = scan.values().clone();
    let committed =
        committed.filter(|committed| last.is_some_and(|last| can_hold(&last, committed)));
    let next = last.map_or(0, |last| last.index() + 1);
    let first = scan.first().unwrap_or(next);
    let log = Log {
        vote,
        purged,
        first,
        last,
        committed,
        snapshot,
        tail: Tail::new(next, TAIL_BYTES),
    };
    let writer = Writer::open(path, scan).map_err(io("open"))?;
    Ok((log, writer))
}

pub(crate) fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX).await
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let entries = self.read(start, end, READ_BYTES).await?;
        // A result that does not begin at `start` would make the leader send a wrong previous log
        // id. An error makes it retry.
        match entries.first() {
            Some(first) if first.log_id.index() == start => Ok(entries),
            None if start >= end => Ok(entries),
            _ => Err(io::Error::new(
                io::ErrorKind::NotFound,
                format!("entry {start} of the log was purged while it was read"),
            )),
        }
    }

    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        // The library collects this stream, however long it is, before it applies the entries.
        let (start, end) = bounds(&range);
        let pieces = stream::unfold(Some((self.clone(), start)), move |state| async move {
            let (store, start) = state?;
            match store.read(start, end, READ_BYTES).await {
                Ok(entries) => {
                    let last = entries.last()?.log_id.index();
                    let items: Vec<_> = entries.into_iter().map(placeholder::of).map(Ok).collect();
                    Some((
                        stream::iter(items),
                        (last + 1 < end).then_some((store, last + 1)),
                    ))
                }
                Err(error) => Some((stream::iter(vec![Err(error)]), None)),
            }
        });
        Box::pin(futures::StreamExt::flatten(pieces))
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.shared.log.lock().vote)
    }
}

#[cfg(test)]
mod tests;
