//! The backups that are reading from this node.
//!
//! A backup appears in `$backups` only when it is complete. One that read an event before its erasure
//! would be missing from the report until then. So a node does not report its scrub while such a backup
//! runs, and the erasure stays pending.
//!
//! It also waits for earlier projection queries, which may still send states that they folded from the content, and for
//! earlier uploads to the archive.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::system_streams::names;
use annals_core::{Position, StreamName};
use annals_log::{Failure, blocking};
use parking_lot::Mutex;

use crate::Erasures;

/// The time that a backup gets after its last read to finish its files and to report. An interrupted
/// backup never reports.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The reads by backups that are running or have just ended, by a number that is never reused.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    next_number: u64,
    reads: HashMap<u64, Read>,
}

#[derive(Clone, Copy, Debug)]
struct Read {
    /// The tail of the log when it started.
    started_at: Position,
    /// When it ended, with the tail of the log at that time.
    ended: Option<(Instant, Position)>,
}

/// Registers a backup's read of the log until it is dropped.
pub struct BackupRead {
    erasures: Arc<Erasures>,
    number: u64,
}

impl Erasures {
    /// Registers a backup's read. Call it before anything is read.
    pub fn begin_backup_read(self: &Arc<Self>) -> BackupRead {
        let read = Read {
            started_at: self.log.store().tail(),
            ended: None,
        };
        let mut all = self.backup_reads.lock();
        all.reads.retain(|_, read| !read.has_timed_out());
        let number = all.next_number;
        all.next_number += 1;
        all.reads.insert(number, read);
        BackupRead {
            erasures: Arc::clone(self),
            number,
        }
    }
}

/// Registers a projection query or an upload to the archive until it is dropped.
pub struct ContentRead(BackupRead);

impl Erasures {
    /// Registers a projection query or an upload. Call it before anything is read.
    pub fn begin_content_read(self: &Arc<Self>) -> ContentRead {
        ContentRead(self.begin_backup_read())
    }
}

impl Drop for ContentRead {
    fn drop(&mut self) {
        // Unlike a backup, it has no report to wait for.
        let BackupRead { erasures, number } = &self.0;
        erasures.backup_reads.lock().reads.remove(number);
    }
}

impl Drop for BackupRead {
    fn drop(&mut self) {
        let ended = (Instant::now(), self.erasures.log.store().tail());
        if let Some(read) = self
            .erasures
            .backup_reads
            .lock()
            .reads
            .get_mut(&self.number)
        {
            read.ended = Some(ended);
        }
    }
}

impl Read {
    fn has_timed_out(&self) -> bool {
        self.ended
            .is_some_and(|(time, _)| time.elapsed() >= REPORT_TIMEOUT)
    }

    /// True if the backup may still report. `last_report` is the position of the latest event of `$backups`.
    fn is_unreported(&self, last_report: Position) -> bool {
        match self.ended {
            None => true,
            Some((_, tail)) => last_report <= tail && !self.has_timed_out(),
        }
    }
}

/// The registry of one node.
pub(crate) type SharedReads = Mutex<Reads>;

/// Waits until every backup that started to read before a position has reported, or has given up.
pub(crate) async fn wait_for_earlier(
    erasures: &Erasures,
    position: Position,
) -> Result<(), Failure> {
    let mut is_logged = false;
    loop {
        let last_report = last_report(erasures).await?;
        let is_waiting = {
            let all = erasures.backup_reads.lock();
            let mut reads = all.reads.values();
            reads.any(|read| read.started_at < position && read.is_unreported(last_report))
        };
        if !is_waiting {
            return Ok(());
        }
        if !is_logged {
            is_logged = true;
            tracing::info!(
                "an erasure is waiting for a backup, an upload or a query that started before it"
            );
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn last_report(erasures: &Erasures) -> Result<Position, Failure> {
    let store = erasures.log.store().clone();
    blocking(move || {
        let stream = StreamName::new(names::BACKUPS)?;
        let Some(last) = store.head(&stream)?.last else {
            return Ok(Position::START);
        };
        Ok(store.position_at(&stream, last)?.unwrap_or_default())
    })
    .await
}

#[cfg(test)]
mod tests;
