//! The only writer of the log: a thread that makes entries and votes durable with group commit.
//!
//! openraft submits entries and votes through [`RaftLogStorage`]. Entries can be read from memory
//! immediately. The flusher thread takes all queued requests, writes them as one batch with one
//! sync, and then completes them all. Votes and entries therefore reach the disk in the order in
//! which they were submitted, and under load one sync serves many entries.
//!
//! A failed write or sync is not retried: the kernel may have dropped the dirty pages, so a retry
//! could report success without the data being on disk. The process exits instead, and the next
//! start reads the log back from disk.
//!
//! The id of the last committed entry is saved too, but only together with other writes. Losing the
//! latest value delays a restart slightly and never loses data.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use bytes::Bytes;
use openraft::OptionalSend;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use parking_lot::Mutex;
use tokio::sync::{mpsc, oneshot};

use super::LogStore;
use crate::codec::{self, LogIdForm, VoteForm};
use crate::log::segments::{Record, Writer};
use crate::log::state::{Shared, can_hold};
use crate::log::witness::{self, Acknowledged, Witness};
use crate::observer::Observer;
use crate::stop_process::stop_process;
use crate::types::{Entry, LogId, TypeConfig, Vote};

/// The size at which a group is written even if more is queued. Larger groups make each sync slower
/// without making it cheaper per entry.
const GROUP_BYTES: usize = 2 * 1024 * 1024;

/// The capacity of the request queue. Its bytes are bounded by the senders: by the entries in
/// flight on a leader, and by the leader's window of requests on a follower.
const QUEUE: usize = 1_024;

/// The longest time that the witness may lag while entries are written.
const WITNESS_AGE: Duration = Duration::from_secs(1);

/// A request to the flusher.
pub(super) enum Request {
    /// Entries, already readable from memory.
    Append {
        entries: Vec<Bytes>,
        last: LogId,
        generation: u64,
        since: Instant,
        done: IOFlushed<TypeConfig>,
    },
    Vote {
        vote: Vote,
        done: oneshot::Sender<()>,
    },
    /// Drop entries from this index on; what is left ends at `last`.
    Truncate { from: u64, last: Option<LogId> },
    /// Drop entries up to this one.
    Purge {
        upto: LogId,
        /// True if no entry is left in the log.
        empties: bool,
    },
    /// Store this as the current snapshot.
    Snapshot {
        encoded: Bytes,
        done: oneshot::Sender<()>,
    },
    /// Continue in a new file after this group, and return the number of that segment.
    Seal { done: oneshot::Sender<u64> },
    /// Bring the witness up to date if it is stale.
    Tick,
    /// Write everything that is queued, update the witness and exit.
    Close,
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let log = self.shared.log.lock();
        Ok(LogState {
            last_purged_log_id: log.purged,
            last_log_id: log.last,
        })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let (done, synced) = oneshot::channel();
        self.flusher
            .send(Request::Vote { vote: *vote, done })
            .await?;
        synced.await.map_err(|_| closed())?;
        self.shared.log.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        self.shared.log.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.shared.committed())
    }

    async fn append<I>(&mut self, entries: I, done: IOFlushed<TypeConfig>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let since = Instant::now();
        let mut entries: Vec<Entry> = entries.into_iter().collect();
        let Some(last) = entries.last().map(|entry| entry.log_id) else {
            done.io_completed(Ok(()));
            return Ok(());
        };
        let encoded = entries.iter_mut().map(codec::seal_entry).collect();
        let generation = {
            let mut log = self.shared.log.lock();
            for entry in entries {
                match log.last {
                    Some(last) => {
                        assert_eq!(
                            entry.log_id.index(),
                            last.index() + 1,
                            "entries are appended without a gap"
                        )
                    }
                    None => log.first = entry.log_id.index(),
                }
                log.last = Some(entry.log_id);
                log.tail.push(entry);
            }
            log.tail.generation()
        };
        self.flusher
            .send(Request::Append {
                entries: encoded,
                last,
                generation,
                since,
                done,
            })
            .await
    }

    async fn truncate_after(&mut self, keep: Option<LogId>) -> Result<(), io::Error> {
        let from = keep.map_or(0, |keep| keep.index() + 1);
        {
            let mut log = self.shared.log.lock();
            if log.last.is_none_or(|last| last.index() < from) {
                return Ok(());
            }
            log.last = keep;
            log.tail.truncate(from);
        }
        self.flusher
            .send(Request::Truncate { from, last: keep })
            .await
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let empties = {
            let mut log = self.shared.log.lock();
            if log.purged.is_some_and(|purged| purged >= upto) {
                return Ok(());
            }
            log.purged = Some(upto);
            log.first = upto.index() + 1;
            log.tail.purge(upto.index());
            let empties = log.last.is_none_or(|last| last.index() <= upto.index());
            if empties {
                log.last = Some(upto);
            }
            empties
        };
        self.flusher.send(Request::Purge { upto, empties }).await
    }
}

/// A handle to the flusher thread. Dropping it joins the thread, so all queued requests are
/// written.
pub(super) struct FlusherHandle {
    /// `None` only during `drop`.
    requests: Option<mpsc::Sender<Request>>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

impl FlusherHandle {
    pub(super) fn requests(&self) -> &mpsc::Sender<Request> {
        self.requests.as_ref().expect("taken by the drop only")
    }

    pub(super) async fn send(&self, request: Request) -> io::Result<()> {
        self.requests().send(request).await.map_err(|_| closed())
    }

    /// Waits for the thread to exit, which it does on [`Request::Close`] or when all senders are
    /// dropped.
    pub(super) fn join(&self) {
        if let Some(thread) = self.thread.lock().take() {
            thread
                .join()
                .expect("the flusher ends the process instead of panicking");
        }
    }
}

impl Drop for FlusherHandle {
    fn drop(&mut self) {
        self.requests = None;
        self.join();
    }
}

/// Starts the thread.
pub(super) fn spawn(
    shared: Arc<Shared>,
    writer: Writer,
    witness: Witness,
    acknowledged: Acknowledged,
    observer: Arc<dyn Observer>,
) -> io::Result<FlusherHandle> {
    let (sender, requests) = mpsc::channel(QUEUE);
    let flusher = Flusher {
        shared,
        writer,
        witness,
        acknowledged,
        witnessed_at: Instant::now(),
        observer,
    };
    let thread = std::thread::Builder::new()
        .name("annals-log".into())
        .spawn(move || flusher.run(requests))?;
    Ok(FlusherHandle {
        requests: Some(sender),
        thread: Mutex::new(Some(thread)),
    })
}

/// The error of a log that was closed.
pub(super) fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "the log is closed")
}

struct Flusher {
    shared: Arc<Shared>,
    writer: Writer,
    witness: Witness,
    /// The durable end of the log and the durable vote, which the witness may claim.
    acknowledged: Acknowledged,
    witnessed_at: Instant,
    observer: Arc<dyn Observer>,
}

/// Records that are written with one sync, and the callers to notify afterwards.
#[derive(Default)]
struct WriteGroup {
    records: Vec<Record>,
    bytes: usize,
    entries: usize,
    appended: Vec<(u64, u64, Instant, IOFlushed<TypeConfig>)>,
    waiters: Vec<oneshot::Sender<()>>,
    seals: Vec<oneshot::Sender<u64>>,
    close: bool,
}

impl Flusher {
    fn run(mut self, mut requests: mpsc::Receiver<Request>) {
        loop {
            // A closed channel is equivalent to `Close`.
            let first = requests.blocking_recv().unwrap_or(Request::Close);
            let mut group = WriteGroup::default();
            self.add(&mut group, first);
            while group.bytes < GROUP_BYTES && !group.close {
                match requests.try_recv() {
                    Ok(request) => self.add(&mut group, request),
                    Err(_) => break,
                }
            }

            let close = group.close;
            self.flush(group);
            if close {
                self.bring_witness_up_to_date();
                return;
            }
        }
    }

    fn add(&mut self, group: &mut WriteGroup, request: Request) {
        match request {
            Request::Append {
                entries,
                last,
                generation,
                since,
                done,
            } => {
                group.bytes += entries.iter().map(Bytes::len).sum::<usize>();
                group.entries += entries.len();
                group.records.extend(entries.into_iter().map(Record::Entry));
                group.appended.push((generation, last.index(), since, done));
                self.acknowledged.last = Some(LogIdForm::from(&last));
            }
            Request::Vote { vote, done } => {
                group.records.push(Record::Vote(vote));
                group.waiters.push(done);
                self.acknowledged.vote = Some(VoteForm::from(&vote));
            }
            Request::Truncate { from, last } => {
                group.records.push(Record::Truncated(from, last));
                let last = last.as_ref().map(LogIdForm::from);
                self.acknowledged.last = last;
                // Lower the witness before the log gets shorter. Otherwise a crash between the two
                // writes would look like data loss. The witness must not claim this group's records
                // either, because they are not durable yet. That only makes it lag.
                let lower = Acknowledged {
                    last: shorter(self.witness.acknowledged().last, last),
                    ..self.witness.acknowledged()
                };
                if lower != self.witness.acknowledged() {
                    self.write_witness(lower);
                }
            }
            Request::Purge { upto, empties } => {
                group.records.push(if empties {
                    Record::Emptied(upto)
                } else {
                    Record::Purged(upto)
                });
                if empties {
                    self.acknowledged.last = Some(LogIdForm::from(&upto));
                }
            }
            Request::Snapshot { encoded, done } => {
                group.records.push(Record::Snapshot(encoded));
                group.waiters.push(done);
            }
            Request::Seal { done } => group.seals.push(done),
            Request::Tick => {}
            Request::Close => group.close = true,
        }
    }

    fn flush(&mut self, mut group: WriteGroup) {
        if (group.close || !group.appended.is_empty())
            && let Some(committed) = self.shared.committed()
            // A quorum may have committed entries that are still queued for the next group here. A
            // log that lacks its own committed entry would not open.
            && self.acknowledged.last.is_some_and(|last| can_hold(&last.into(), &committed))
        {
            group.records.push(Record::Committed(committed));
        }

        // One write and one sync for the whole group.
        if !group.records.is_empty() {
            let started = Instant::now();
            if let Err(error) = self.writer.write(&group.records, true) {
                stop_process("the log could not be written", &error);
            }
            self.observer
                .log_synced(started.elapsed(), group.bytes, group.entries);
        }

        // The group is durable, so it can be acknowledged.
        for (generation, last, since, done) in group.appended {
            self.shared.flushed(generation, last);
            self.observer.log_appended(since.elapsed());
            done.io_completed(Ok(()));
        }
        for done in group.waiters {
            // The caller may have been cancelled. The write is durable regardless.
            let _ = done.send(());
        }
        for done in group.seals {
            let sealed = self.writer.seal();
            let segment =
                sealed.unwrap_or_else(|error| stop_process("the log could not be sealed", &error));
            let _ = done.send(segment);
        }
        self.witness_if_stale();
    }

    fn witness_if_stale(&mut self) {
        let written = self.witness.acknowledged();
        if written == self.acknowledged {
            return;
        }
        let index = |acknowledged: &Acknowledged| acknowledged.last.map_or(0, |last| last.index);
        let behind = index(&self.acknowledged).saturating_sub(index(&written));
        if behind >= witness::ENTRIES_MAX || self.witnessed_at.elapsed() >= WITNESS_AGE {
            self.write_witness(self.acknowledged);
        }
    }

    fn bring_witness_up_to_date(&mut self) {
        if self.witness.acknowledged() != self.acknowledged {
            self.write_witness(self.acknowledged);
        }
    }

    fn write_witness(&mut self, acknowledged: Acknowledged) {
        if let Err(error) = self.witness.write(acknowledged) {
            stop_process(
                &format!("{} could not be written", self.witness.path().display()),
                &error,
            );
        }
        self.witnessed_at = Instant::now();
    }
}

/// Returns the earlier of two log ends.
fn shorter(left: Option<LogIdForm>, right: Option<LogIdForm>) -> Option<LogIdForm> {
    match (left, right) {
        (Some(left), Some(right)) => Some(
            if (left.term, left.node, left.index) <= (right.term, right.node, right.index) {
                left
            } else {
                right
            },
        ),
        (None, _) | (_, None) => None,
    }
}
