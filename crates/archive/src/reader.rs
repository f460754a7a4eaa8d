//! Serves the evicted events of a node.
//!
//! `$archive` says where they are, whatever the options of the node. After a change of the location, a recovery or a
//! restore, the leader writes a new archive by reading through to the previous one. So a reader tries the latest archive
//! first. Until that is complete, it then tries each earlier one from which events may have been evicted.

use std::error::Error;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use annals_core::Revision;
use annals_core::archive::{self, Status};
use annals_quota::{Pool, table};
use annals_segments::place::Place;
use annals_store::{ArchiveReader, Record, Store};
use futures::future::{Either, select};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::folder::{Folder, Listing, ReadError};
use crate::journal;

/// The longest time for which a read waits.
const TIMEOUT: Duration = Duration::from_secs(10);

/// The same for a reader that is [impatient](annals_log::impatiently). After its timeout, such readers do not wait at
/// all for [`TIMEOUT`], so that a list of many projections takes no longer than one.
const IMPATIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// The attempts of a read. The second may join a listing that had started before a file was replaced.
const ATTEMPTS: [Listing; 3] = [Listing::Known, Listing::New, Listing::New];

/// The memory of the frames for which one read waits.
const FRAMES_BYTES: usize = 2 * 1024 * 1024;

/// The number of copies of an event that are in memory at once: compressed, in its frame, and in the page.
const COPIES: usize = 3;

/// The shortest time between two warnings.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);

type BoxError = Box<dyn Error + Send + Sync>;

/// The reader of one node. Clones share it.
#[derive(Clone)]
pub(crate) struct Reader(Arc<Inner>);

struct Inner {
    runtime: Handle,
    stopping: CancellationToken,
    waits: Pool,
    sources: Mutex<Sources>,
    reads: AtomicU64,
    failures: AtomicU64,
    /// The time at which an impatient read has last failed.
    gave_up_at: Mutex<Option<Instant>>,
    /// The time of the last failure that was logged.
    warned_at: Mutex<Option<Instant>>,
}

/// The archives that may have evicted events.
#[derive(Default)]
struct Sources {
    /// The number of events of `$archive` that were read.
    length: u64,
    /// The latest status of each archive, the most recent one last. Its folder is opened when it is first needed.
    archives: Vec<(Status, Option<Arc<Folder>>)>,
}

impl Reader {
    /// Must be called within the runtime.
    pub(crate) fn new(stopping: CancellationToken) -> Reader {
        Reader(Arc::new(Inner {
            runtime: Handle::current(),
            stopping,
            waits: Pool::new(&table::ARCHIVE_READS),
            sources: Mutex::default(),
            reads: AtomicU64::new(0),
            failures: AtomicU64::new(0),
            gave_up_at: Mutex::new(None),
            warned_at: Mutex::new(None),
        }))
    }

    /// Returns the number of events that were read, since the process started.
    pub(crate) fn events_read(&self) -> u64 {
        self.0.reads.load(Ordering::Relaxed)
    }

    /// Returns the number of reads that have failed, since the process started.
    pub(crate) fn failures(&self) -> u64 {
        self.0.failures.load(Ordering::Relaxed)
    }

    /// Returns the time of a failure that is at most some seconds before the last one.
    pub(crate) fn failed_at(&self) -> Option<Instant> {
        *self.0.warned_at.lock()
    }

    /// Frees the memory of frames that have expired.
    pub(crate) fn expire(&self) {
        // A reader holds the lock while it waits for the disk.
        if let Some(sources) = self.0.sources.try_lock() {
            for folder in sources
                .archives
                .iter()
                .filter_map(|(_, folder)| folder.as_ref())
            {
                folder.expire();
            }
        }
    }

    /// Returns the folders to try, in order. Blocking.
    fn folders(&self, store: &Store) -> Result<Vec<Arc<Folder>>, BoxError> {
        let mut sources = self.0.sources.lock();
        let length = Revision::after(store.head(&archive::stream())?.last).get();
        while sources.length < length {
            let (_, entry) =
                journal::entry_at(store, sources.length).map_err(|failure| failure.message())?;
            sources.add(entry.status);
        }

        let mut folders = Vec::new();
        for (status, folder) in sources.archives.iter_mut().rev() {
            if folder.is_none() {
                let place = match Place::open(&status.location) {
                    Ok(place) => Arc::new(place),
                    Err(error) if folders.is_empty() => return Err(error.into()),
                    // The credentials of an earlier location may be gone, together with its folder.
                    Err(_) => continue,
                };
                *folder = Some(Arc::new(Folder::new(
                    place,
                    status.folder(),
                    self.0.runtime.clone(),
                )));
            }
            folders.extend(folder.clone());
        }
        Ok(folders)
    }

    async fn read_from(
        &self,
        folders: &[Arc<Folder>],
        stubs: &[Record],
        timeout: Duration,
    ) -> Result<Vec<Record>, BoxError> {
        let attempts = async {
            let mut errors = Vec::new();
            for listing in ATTEMPTS {
                errors.clear();
                for folder in folders {
                    match folder.read(stubs, listing).await {
                        Ok(records) => return Ok(records),
                        Err(error) => errors.push(error),
                    }
                }
            }
            Err(describe(&errors).into())
        };
        let given_up = {
            let _within_runtime = self.0.runtime.enter();
            tokio::time::timeout(timeout, self.0.stopping.cancelled())
        };
        match select(pin!(attempts), pin!(given_up)).await {
            Either::Left((result, _)) => result,
            Either::Right(_) => Err(ReadError::TimedOut.into()),
        }
    }

    fn note_failure(&self, stub: &Record, error: &(dyn Error + 'static)) {
        self.0.failures.fetch_add(1, Ordering::Relaxed);
        let mut warned_at = self.0.warned_at.lock();
        if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
            *warned_at = Some(Instant::now());
            tracing::warn!(position = %stub.position(), %error, "cannot read an evicted event from the archive");
        }
    }
}

/// Describes why each archive has failed.
fn describe(errors: &[ReadError]) -> String {
    if errors.is_empty() {
        return "the log names no archive yet".to_owned();
    }
    let with_cause = |error: &ReadError| match error.source() {
        Some(cause) => format!("{error}: {cause}"),
        None => error.to_string(),
    };
    Vec::from_iter(errors.iter().map(with_cause)).join("; ")
}

impl Sources {
    /// Notes the status in the next event of `$archive`.
    fn add(&mut self, status: Status) {
        self.length += 1;
        let known = self
            .archives
            .iter()
            .position(|(known, _)| known.is_same_archive(&status));
        let folder = known.and_then(|index| self.archives.remove(index).1);
        self.archives
            .retain(|(earlier, _)| earlier.evictable_through > 0 && !status.is_complete);
        self.archives.push((status, folder));
    }
}

impl ArchiveReader for Reader {
    fn read(&self, store: &Store, stubs: &[Record]) -> Result<Vec<Record>, BoxError> {
        let is_impatient = annals_log::is_impatient();
        let mut timeout = TIMEOUT;
        if is_impatient {
            if self
                .0
                .gave_up_at
                .lock()
                .is_some_and(|at| at.elapsed() < TIMEOUT)
            {
                return Err(ReadError::TimedOut.into());
            }
            timeout = IMPATIENT_TIMEOUT;
        }

        let result = match self.folders(store) {
            Ok(folders) => {
                let bytes = FRAMES_BYTES + COPIES * stubs.iter().map(Record::size).sum::<usize>();
                let read = annals_log::wait_for_network(
                    &self.0.waits,
                    bytes,
                    self.read_from(&folders, stubs, timeout),
                );
                // The pool counts that itself, and the archive is not to blame.
                read.ok_or("too many reads are waiting for the archive")?
            }
            Err(error) => Err(error),
        };
        match &result {
            Ok(records) => {
                self.0
                    .reads
                    .fetch_add(records.len() as u64, Ordering::Relaxed);
            }
            Err(_) if is_impatient => *self.0.gave_up_at.lock() = Some(Instant::now()),
            Err(_) if self.0.stopping.is_cancelled() => {}
            Err(error) => self.note_failure(&stubs[0], &**error),
        }
        result
    }
}
