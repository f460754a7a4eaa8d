//! Evicts the events that are old enough and in the archive ([`annals_store::eviction`]).
//!
//! The leader records in `$archive` up to where nodes may evict ([`Horizon`]). Each node with the option then evicts
//! for itself ([`run`]).
//!
//! # Invariants
//! - A node evicts an event only after it has read the same bytes from the open archive, in the way in which it will
//!   serve them.
//! - The log says that events may be evicted before any node has evicted one. So no leader closes that archive.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_background::{Kind, StepSize, Task};
use annals_core::Position;
use annals_core::archive::Status;
use annals_erasure::Erasures;
use annals_log::{Failure, Log, blocking};
use annals_segments::segment::SEGMENT_BYTES;
use annals_store::{Direction, PageLimit, Record};
use tokio::runtime::Handle;

use crate::folder::{Folder, Listing, ReadError};
use crate::writer::{STEP, Writer};
use crate::{Archive, Error, Retries, Settings};

/// The number of upload intervals after which events are evicted although they fill no file: an hour by default.
const PERIOD_INTERVALS: u32 = 720;

/// The longest time between two checks for work.
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The time between two checks that a node can read its evicted events, and the same after a failure.
const PROBE_INTERVAL: Duration = Duration::from_secs(5 * 60);
const FAILED_PROBE_INTERVAL: Duration = Duration::from_secs(20);

/// The longest time for which an eviction lets scrubs go first. A scrub may itself wait for hours, for a backup.
const SCRUB_WAIT_MAX: Duration = Duration::from_secs(30);

/// Decides when the leader advances [`Status::evictable_through`].
#[derive(Default)]
pub(crate) struct Horizon {
    advanced_at: Option<Instant>,
    /// No event between the horizon and this position is evictable.
    searched: Position,
}

impl Horizon {
    /// Returns the next horizon, if it is time to leave the current one.
    pub(crate) async fn next(
        &mut self,
        writer: &Writer<'_>,
        current: u64,
    ) -> Result<Option<u64>, Error> {
        let Some(local_age) = writer.local_age else {
            return Ok(None);
        };
        let old = last_older_than(writer.log, local_age).await?;
        let through = old.get().min(writer.files.lock().end());

        // Each advance makes the nodes rewrite a file of their own.
        let passes_file = {
            let files = writer.files.lock();
            let next = files.sealed.iter().find(|file| file.last > current);
            next.is_some_and(|file| file.last <= through)
        };
        let period = writer.interval * PERIOD_INTERVALS;
        if !passes_file && self.advanced_at.is_some_and(|at| at.elapsed() < period) {
            return Ok(None);
        }

        // The record of an advance must not cause the next one, or an idle cluster would write forever.
        self.searched = self.searched.max(Position::new(current));
        let task = writer.background_task();
        while self.searched.get() < through {
            let page = read_page(writer.log, &task, self.searched, Position::new(through)).await?;
            if page.iter().any(Record::is_evictable) {
                return Ok(Some(through));
            }
            self.searched = self.searched.plus(page.len() as u64);
        }
        Ok(None)
    }

    pub(crate) fn note_advance(&mut self) {
        self.advanced_at = Some(Instant::now());
    }
}

/// Evicts on this node whenever that is due, until the process stops.
pub(crate) async fn run(archive: &Archive) {
    let Some(settings) = &archive.settings else {
        return;
    };
    let Some(local_age) = settings.local_age else {
        return;
    };
    let mut evictor = Evictor {
        log: &archive.log,
        erasures: &archive.erasures,
        settings,
        local_age,
        finished: None,
    };
    let stopping = archive.log.stopping();
    let mut retries = Retries::new(archive, "evict events to", settings.interval);
    loop {
        let checking = async {
            tokio::time::sleep(settings.interval.min(POLL_INTERVAL_MAX)).await;
            retries.check(evictor.check_next_range().await).await
        };
        let result = match stopping.run_until_cancelled(checking).await {
            None => return,
            // A compaction cannot be cancelled, and the process must not end during one.
            Some(Ok(Some(Some(through)))) => evictor.evict(through).await,
            Some(Ok(Some(None) | None)) => Ok(()),
            Some(Err(error)) => Err(error),
        };
        if let Err(error) = result
            && !stopping.is_cancelled()
        {
            tracing::error!(%error, "cannot evict events; retrying later");
            stopping
                .run_until_cancelled(tokio::time::sleep(crate::RETRY_DELAY_MAX))
                .await;
        }
    }
}

/// Keeps [`Archive::is_incomplete`] current. Also reads an evicted event from time to time, so that a node which cannot
/// reach the archive is noticed before a client needs it. Never returns.
pub(crate) async fn probe(archive: &Archive) {
    let store = archive.log.store();
    let mut next_probe = Instant::now();
    loop {
        let for_status = store.clone();
        if let Ok(open) = blocking(move || annals_erasure::open_archive(&for_status)).await {
            let completeness = archive.completeness_of(open);
            // From then on, evicted events are read from another location.
            if std::mem::replace(&mut *archive.completeness.lock(), completeness) != completeness {
                next_probe = Instant::now();
            }
        }
        tokio::time::sleep(POLL_INTERVAL_MAX).await;

        archive.reader.expire();
        let last = store.eviction().last;
        if last == Position::START || Instant::now() < next_probe {
            continue;
        }

        // The reader reports a failure.
        let store = store.clone();
        next_probe = match blocking(move || store.stored_record(last)).await {
            Ok(_) => Instant::now() + PROBE_INTERVAL,
            Err(_) => Instant::now() + FAILED_PROBE_INTERVAL,
        };
    }
}

struct Evictor<'a> {
    log: &'a Log,
    erasures: &'a Erasures,
    settings: &'a Settings,
    local_age: Duration,
    /// The time at which this node had last checked all that was old enough, and the horizon then.
    finished: Option<(Instant, u64)>,
}

impl Evictor<'_> {
    /// Checks that the archive has the next events to evict. Returns the end of their range, if one is due.
    async fn check_next_range(&mut self) -> Result<Option<Position>, Error> {
        let store = self.log.store().clone();
        let open = blocking(move || annals_erasure::open_archive(&store)).await?;
        let Some(status) = open.filter(|status| self.settings.is_own(self.log, status)) else {
            return Ok(None);
        };

        // A node that keeps more days than the leader must not evict a few events every second.
        let horizon = status.evictable_through;
        let period = self.settings.interval * PERIOD_INTERVALS;
        let is_waiting = |(at, seen): (Instant, u64)| seen == horizon && at.elapsed() < period;
        let mut checked = self.log.store().eviction().done;
        if checked.get() >= horizon || self.finished.is_some_and(is_waiting) {
            return Ok(None);
        }

        // An eviction excludes the steps of a scrub. Between consecutive ones, a scrub would advance by only a step or two.
        let scrubs = self.erasures.wait_for_own_scrubs();
        if let Ok(result) = tokio::time::timeout(SCRUB_WAIT_MAX, scrubs).await {
            result?;
        }

        let old = last_older_than(self.log, self.local_age).await?;
        let through = old.min(Position::new(horizon));

        // Nothing may come from a cache, so the folder is a new one.
        let place = Arc::clone(&self.settings.place);
        let folder = Folder::new(place, status.folder(), Handle::current());
        let task = Task::new(self.log.background(), Kind::Scavenge, "archive");
        let mut bytes = 0;
        while checked < through && bytes < SEGMENT_BYTES {
            let mut page = read_page(self.log, &task, checked, through).await?;
            checked = checked.plus(page.len() as u64);
            bytes += page
                .iter()
                .map(|record| record.encoded().len() as u64)
                .sum::<u64>();
            page.retain(Record::is_evictable);
            match compare(&folder, &status, &page).await {
                // This node has yet to apply a scavenge or an erasure, or has just done so.
                Err(ReadError::Removed { .. }) => return Ok(None),
                result => result?,
            }
        }
        if checked >= through {
            self.finished = Some((Instant::now(), horizon));
        }
        Ok(Some(checked))
    }

    async fn evict(&mut self, through: Position) -> Result<(), Error> {
        let store = self.log.store().clone();
        let before = store.eviction().done;
        let evicting = self
            .log
            .compact_paced(0, move |hook| store.evict(through, &hook));
        let result = evicting.await;

        // A catch-up or an error may have ended it early.
        let done = self.log.store().eviction().done;
        if done < through {
            self.finished = None;
        } else if done > before {
            tracing::info!(from = %before.next(), %through, "evicted events");
        }
        Ok(result?.map_err(Failure::from)?)
    }
}

/// Checks that a folder has exactly these records.
async fn compare(folder: &Folder, status: &Status, mut local: &[Record]) -> Result<(), ReadError> {
    while !local.is_empty() {
        let archived = match folder.read(local, Listing::Known).await {
            Ok(archived) => archived,
            // The leader may have replaced a file.
            Err(_) => folder.read(local, Listing::New).await?,
        };
        if let Some((different, _)) = local
            .iter()
            .zip(&archived)
            .find(|(local, archived)| local != archived)
        {
            return Err(ReadError::Different {
                file: status.folder(),
                position: different.position(),
            });
        }
        local = &local[archived.len()..];
    }
    Ok(())
}

/// Returns the position of the last event that has at least this age.
async fn last_older_than(log: &Log, age: Duration) -> Result<Position, Failure> {
    let store = log.store().clone();
    let time = store.now().minus_seconds(age.as_secs());
    Ok(blocking(move || store.locate(time)).await?.position)
}

/// Reads some local records in `(after, through]`, at least one.
async fn read_page(
    log: &Log,
    task: &Task,
    after: Position,
    through: Position,
) -> Result<Vec<Record>, Failure> {
    let permit = task.admit().await;
    let StepSize { entries, bytes } = permit.size(STEP);
    let left = usize::try_from(through.get() - after.get()).unwrap_or(usize::MAX);
    let limit = PageLimit {
        records: entries.min(left),
        bytes,
    };
    let store = log.store().clone();
    let read = move || permit.run(|| store.read_all_local(after.next(), Direction::Forward, limit));
    let page = blocking(read).await?;
    assert!(!page.is_empty(), "the log has position {through}");
    Ok(page)
}
