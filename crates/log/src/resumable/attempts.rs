//! Decides which work is to blame for the crashes of this node, and which work keeps failing.
//!
//! A process cannot report its own stack overflow or out-of-memory kill, and the next process cannot
//! distinguish them from `kill -9`. But it can learn what was executing at the end:
//!
//! 1. The file `attempts` records whether the process stopped in an orderly way. If so, the next process
//!    does nothing of the following.
//! 2. Otherwise each attempt is *watched*. The file shows whether it is in a *step*: a poll of its
//!    future, or a blocking read that a poll has started. Work that only waits is never in a step.
//! 3. At the next start, the work that was in a step gets points. Other work keeps its points, because
//!    two culprits that crash in turns would otherwise clear each other forever.
//! 4. Work with [`SUSPECT_POINTS`] takes its steps *alone*, and work with [`GUILTY_POINTS`] is suspended.
//!
//! Points are dropped in four cases:
//!
//! | case | whose points | where |
//! |---|---|---|
//! | The process ended while no work was in a step, or in an orderly way, so work was not the cause | all | [`Record::after_crash`] |
//! | `$halts` has grown, so a culprit was found or an operator has intervened | all | [`Attempts::advance_epoch`] |
//! | The work has made progress, so it does not crash at the same place | its own | [`Attempts::note_progress`] |
//! | An attempt has outlasted its probation | its own | [`Watch::probation`] |
//!
//! # Invariants
//! - Work is suspended only for a crash during which no other watched work was executing.
//! - The file has a fixed size, and is overwritten in place, so a full disk does not affect it.
//! - The file is never synced, because the page cache outlives the process. After a power loss it may be
//!   outdated or empty, which at worst counts as one more kill.
//! - An I/O error never ends the process. It can only cost further crashes.

use std::collections::HashMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::poll_immediate;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use uuid::Uuid;

use super::{Halt, Work};
use crate::failure::Failure;

/// The file's name in the data directory.
const FILE: &str = "attempts";

/// The size of the file's header, and of each slot after it.
const SLOT_BYTES: usize = 16;

/// The maximum number of attempts that are watched at once. It exceeds the limits for groups and projections.
const SLOTS_MAX: usize = 4_095;

/// The points for a crash before the attempt has made progress. Stored input causes this kind.
const EARLY_CRASH_POINTS: u8 = 3;

/// The points for a later crash. Healthy work that is busy is often in a step when its node is killed.
const LATE_CRASH_POINTS: u8 = 1;

/// The time after which a crash is late even without progress. Between such crashes, the node serves clients.
const EARLY_TIME: Duration = Duration::from_secs(60);

/// The points at which work is suspended.
const GUILTY_POINTS: u8 = 9;

/// The points from which one more crash can suspend work.
const SUSPECT_POINTS: u8 = GUILTY_POINTS - EARLY_CRASH_POINTS;

/// Work is suspended once it has failed this often, and for this long, without progress.
const FAILURES_MAX: u32 = 10;
const FAILING_TIME_MAX: Duration = Duration::from_secs(10 * 60);

/// The number of turns. An ordinary step takes one, and that of a suspect takes all.
const TURNS: u32 = 1 << 20;

tokio::task_local! {
    /// The step that this thread is polling.
    static STEP: Arc<Step>;
}

/// The attempts of one process.
pub(super) struct Attempts {
    /// True if the previous process did not stop in an orderly way.
    is_watching: bool,
    record: Mutex<Record>,
    turns: Arc<Semaphore>,
    failures: Mutex<HashMap<Work, Failures>>,
}

/// The file and its content.
///
/// The header has the epoch, and a byte that is 1 while a process runs. A slot has the key, the points,
/// and the points that a crash would add now. Numbers are little-endian, and the other bytes are zero.
struct Record {
    /// `None` if it cannot be opened.
    file: Option<File>,
    /// The length of `$halts`, since whose last event the points were collected.
    epoch: u64,
    is_running: bool,
    slots: Vec<Slot>,
}

/// The state of one piece of work. A slot without watches and without points is free.
#[derive(Clone, Copy, Default)]
struct Slot {
    /// A hash of the work's name and incarnation. The name itself may contain that of a stream.
    key: u64,
    points: u8,
    /// True if a crash would be late.
    is_late: bool,
    steps: u32,
    watches: u32,
}

/// The failures of one piece of work since its last progress.
struct Failures {
    count: u32,
    first: Instant,
    last: Instant,
}

/// A watched attempt. It occupies a slot.
struct Watch {
    attempts: Arc<Attempts>,
    index: usize,
}

/// Marks a watched attempt as executing, until it is dropped.
pub(crate) struct Step {
    watch: Arc<Watch>,
    _turns: OwnedSemaphorePermit,
}

/// Returns the step that the caller is a part of, if its work is watched.
pub(crate) fn current_step() -> Option<Arc<Step>> {
    STEP.try_with(Arc::clone).ok()
}

/// Makes a future part of the attempt that calls this, so that it can be spawned as a task.
pub fn inherit<F: Future>(future: F) -> impl Future<Output = F::Output> {
    let watch = current_step().map(|step| step.watch.clone());
    async move {
        match watch {
            Some(watch) => watch.run(future).await,
            None => future.await,
        }
    }
}

impl Attempts {
    /// Evaluates the file of the previous process, and starts that of this one. Blocking.
    pub(super) fn open(data: &Path) -> Arc<Attempts> {
        let path = data.join(FILE);
        let previous = std::fs::read(&path).unwrap_or_default();
        let after_crash = Record::after_crash(&previous);
        let is_watching = after_crash.is_some();
        let mut record = after_crash.unwrap_or_else(|| Record::new(0, Vec::new()));
        if let Err(error) = record.create(&path) {
            tracing::warn!(%error, "cannot record attempts; work that crashes this node will not be suspended");
        }
        Arc::new(Attempts {
            is_watching,
            record: Mutex::new(record),
            turns: Arc::new(Semaphore::new(TURNS as usize)),
            failures: Mutex::default(),
        })
    }

    /// Records an orderly stop.
    pub(super) fn close(&self) {
        let mut record = self.record.lock();
        record.is_running = false;
        record.write(0, record.header());
    }

    /// Drops all points if `$halts` has grown: the culprit was found, or an operator has intervened.
    pub(super) fn advance_epoch(&self, epoch: u64) {
        let mut record = self.record.lock();
        // After a restart, a node may apply events again that its previous process had read.
        if epoch <= record.epoch {
            return;
        }
        for index in 0..record.slots.len() {
            record.update(index, |slot| slot.points = 0);
        }
        record.epoch = epoch;
        record.write(0, record.header());
    }

    /// Returns the reason to suspend a piece of work, if there is one.
    pub(super) fn verdict(&self, work: &Work) -> Option<Halt> {
        if self.points(work) >= GUILTY_POINTS {
            return Some(Halt::Crashed);
        }
        let failures = self.failures.lock();
        let Failures { count, first, last } = failures.get(work)?;
        if *count >= FAILURES_MAX && last.duration_since(*first) >= FAILING_TIME_MAX {
            Some(Halt::Failed)
        } else {
            None
        }
    }

    /// Runs an attempt. After a crash it is watched, until it has passed its probation.
    pub(super) async fn run<F>(self: &Arc<Self>, work: &Work, mut future: F) -> F::Output
    where
        F: Future + Unpin,
    {
        if let Some(watch) = self.watch(work) {
            tokio::select! {
                biased;
                () = watch.probation(work.kind.row().probation) => {}
                output = watch.run(&mut future) => return output,
            }
        }
        future.await
    }

    /// Drops the points and the failures of a piece of work, because it is past the place of their cause.
    pub(super) fn note_progress(&self, work: &Work) {
        self.forget_failures(work);
        if self.is_watching {
            let key = key_of(work);
            let mut record = self.record.lock();
            if let Some(index) = record.find(key) {
                record.update(index, |slot| {
                    slot.points = 0;
                    slot.is_late = true;
                });
            }
        }
    }

    pub(super) fn note_failure(&self, work: &Work, failure: &Failure) {
        if is_about_the_cluster(failure) {
            return;
        }
        let now = Instant::now();
        let mut all = self.failures.lock();
        // Forget the work that no longer fails, or no longer exists.
        all.retain(|_, failures| now.duration_since(failures.last) < 6 * FAILING_TIME_MAX);
        let failures = all.entry(work.clone()).or_insert(Failures {
            count: 0,
            first: now,
            last: now,
        });
        failures.count += 1;
        failures.last = now;
    }

    pub(super) fn forget_failures(&self, work: &Work) {
        self.failures.lock().remove(work);
    }

    fn points(&self, work: &Work) -> u8 {
        let key = key_of(work);
        let record = self.record.lock();
        record
            .find(key)
            .map_or(0, |index| record.slots[index].points)
    }

    /// Returns `None` if this process watches nothing, or if all slots are taken.
    fn watch(self: &Arc<Self>, work: &Work) -> Option<Arc<Watch>> {
        if !self.is_watching {
            return None;
        }
        let mut record = self.record.lock();
        let index = record.find_or_add(key_of(work))?;
        record.update(index, |slot| {
            slot.watches += 1;
            slot.is_late = false;
        });
        let attempts = self.clone();
        Some(Arc::new(Watch { attempts, index }))
    }
}

impl Watch {
    /// Runs a future, with each poll as one step.
    async fn run<F: Future>(self: &Arc<Self>, future: F) -> F::Output {
        let mut future = pin!(future);
        loop {
            let step = self.start_step().await;
            if let Some(output) = STEP.scope(step, poll_immediate(future.as_mut())).await {
                return output;
            }
            // The future has registered the waker of this task.
            futures::pending!();
        }
    }

    /// Waits for the turn of this attempt. Steps wait only for the disk, so this cannot deadlock:
    /// a read ends its step before it waits for the network or for a thread.
    async fn start_step(self: &Arc<Self>) -> Arc<Step> {
        let points = self.attempts.record.lock().slots[self.index].points;
        let wanted = if points >= SUSPECT_POINTS { TURNS } else { 1 };
        let turns = self.attempts.turns.clone().acquire_many_owned(wanted).await;
        self.update(|slot| slot.steps += 1);
        Arc::new(Step {
            watch: self.clone(),
            _turns: turns.expect("the semaphore is never closed"),
        })
    }

    /// Returns when the attempt has run for so long that it cannot have caused the earlier crashes.
    async fn probation(&self, time: Option<Duration>) {
        tokio::time::sleep(EARLY_TIME).await;
        self.update(|slot| slot.is_late = true);
        match time {
            Some(time) => tokio::time::sleep(time.saturating_sub(EARLY_TIME)).await,
            None => std::future::pending::<()>().await,
        }
        self.update(|slot| slot.points = 0);
    }

    fn update(&self, change: impl FnOnce(&mut Slot)) {
        self.attempts.record.lock().update(self.index, change);
    }
}

impl Step {
    /// Ends the caller's part in this step. The returned future starts another step of the same attempt.
    pub(crate) fn pause(self: Arc<Self>) -> impl Future<Output = Arc<Step>> {
        let watch = self.watch.clone();
        async move { watch.start_step().await }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.update(|slot| slot.watches -= 1);
    }
}

impl Drop for Step {
    fn drop(&mut self) {
        self.watch.update(|slot| slot.steps -= 1);
    }
}

impl Record {
    fn new(epoch: u64, slots: Vec<Slot>) -> Record {
        Record {
            file: None,
            epoch,
            is_running: true,
            slots,
        }
    }

    /// Assigns the points for the end of the previous process. Returns `None` if it did not crash.
    fn after_crash(file: &[u8]) -> Option<Record> {
        let (entries, _) = file.as_chunks::<SLOT_BYTES>();
        let (header, entries) = entries.split_first()?;
        let (epoch, is_running, _) = decode(header);
        if is_running != 1 {
            return None;
        }

        let mut slots = Vec::new();
        let mut was_work_executing = false;
        for entry in entries.iter().take(SLOTS_MAX) {
            let (key, earlier, added) = decode(entry);
            was_work_executing |= added > 0;
            let points = earlier.saturating_add(added);
            if points > 0 {
                slots.push(Slot {
                    key,
                    points,
                    ..Slot::default()
                });
            }
        }
        if !was_work_executing {
            slots.clear();
        }
        Some(Record::new(epoch, slots))
    }

    /// Writes the whole file. It is not truncated, so that it keeps its disk space.
    fn create(&mut self, path: &Path) -> io::Result<()> {
        let mut bytes = self.header().to_vec();
        for slot in &self.slots {
            bytes.extend(slot.encode());
        }
        bytes.resize((1 + SLOTS_MAX) * SLOT_BYTES, 0);

        let mut options = OpenOptions::new();
        let file = options
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?;
        file.write_all_at(&bytes, 0)?;
        self.file = Some(file);
        Ok(())
    }

    fn header(&self) -> [u8; SLOT_BYTES] {
        encode(self.epoch, u8::from(self.is_running), 0)
    }

    fn find(&self, key: u64) -> Option<usize> {
        self.slots.iter().position(|slot| slot.key == key)
    }

    fn find_or_add(&mut self, key: u64) -> Option<usize> {
        if let Some(index) = self.find(key) {
            return Some(index);
        }
        let is_free = |slot: &Slot| slot.watches == 0 && slot.points == 0;
        let index = match self.slots.iter().position(is_free) {
            Some(index) => index,
            None if self.slots.len() < SLOTS_MAX => {
                self.slots.push(Slot::default());
                self.slots.len() - 1
            }
            None => return None,
        };
        self.update(index, |slot| slot.key = key);
        Some(index)
    }

    /// Changes a slot, and writes it if the file would differ.
    fn update(&mut self, index: usize, change: impl FnOnce(&mut Slot)) {
        let before = self.slots[index].encode();
        change(&mut self.slots[index]);
        let after = self.slots[index].encode();
        if after != before {
            self.write(1 + index, after);
        }
    }

    fn write(&self, place: usize, entry: [u8; SLOT_BYTES]) {
        if let Some(file) = &self.file
            && let Err(error) = file.write_all_at(&entry, (place * SLOT_BYTES) as u64)
        {
            tracing::debug!(%error, "cannot record an attempt");
        }
    }
}

impl Slot {
    fn encode(self) -> [u8; SLOT_BYTES] {
        let at_stake = if self.steps == 0 {
            0
        } else if self.is_late {
            LATE_CRASH_POINTS
        } else {
            EARLY_CRASH_POINTS
        };
        encode(self.key, self.points, at_stake)
    }
}

fn encode(number: u64, first: u8, second: u8) -> [u8; SLOT_BYTES] {
    let mut entry = [0; SLOT_BYTES];
    entry[..8].copy_from_slice(&number.to_le_bytes());
    entry[8] = first;
    entry[9] = second;
    entry
}

fn decode(entry: &[u8; SLOT_BYTES]) -> (u64, u8, u8) {
    let number = entry.first_chunk().expect("an entry has more than 8 bytes");
    (u64::from_le_bytes(*number), entry[8], entry[9])
}

fn key_of(work: &Work) -> u64 {
    let hash = Uuid::new_v5(&work.incarnation, work.to_string().as_bytes());
    hash.as_u64_pair().0
}

/// Returns true for the failures of healthy work during an election, a partition or an overload.
fn is_about_the_cluster(failure: &Failure) -> bool {
    if let Failure::Decided { failure, .. } = failure {
        return is_about_the_cluster(failure);
    }
    matches!(
        failure,
        Failure::NotLeader { .. }
            | Failure::NotReady
            | Failure::Overloaded
            | Failure::ShuttingDown
            | Failure::DiskFull { .. }
            | Failure::TimedOut(_)
            | Failure::Behind { .. }
            | Failure::ProjectionBehind { .. }
            | Failure::QuotaExceeded(_)
            | Failure::ProviderUnavailable(_)
            | Failure::ArchiveUnavailable
            // Another leader has written.
            | Failure::Conflict(_)
    )
}

#[cfg(test)]
mod tests;
