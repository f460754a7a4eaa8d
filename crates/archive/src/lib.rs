//! Keeps a copy of the log in a bucket or a shared directory, seconds behind the cluster.
//!
//! A leader task uploads the new records at each interval, as a *tail* file (`tail`). Beside that, it *seals* tail
//! files: it merges them into a large one, and records that in `$archive` (`journal`). It also reviews the folder,
//! so that it follows erasures and scavenges (`review`), and saves the states of projections (`states`).
//! [`annals_segments::archive`] describes the files.
//!
//! # Invariants
//! - Appends never wait for the archive.
//! - Every file of records ends between two atomic writes.
//! - A file is deleted only after others with all its positions were written.
//! - A replaced leader does no harm. Its uploads are duplicates, its appends to `$archive` are rejected, and it
//!   deletes no file of a later leader. A new leader relies on no unsealed file of an earlier one.
//! - No node reports a scrub while it uploads something that it has read earlier. So once all have reported,
//!   a listing shows every file that may have the erased content.
//!
//! The task parses no content of events, and stopping it would put events at risk. So it is no resumable work, and
//! `pause_work` does not affect it.
#![forbid(unsafe_code)]

mod journal;
mod review;
mod states;
mod tail;
mod writer;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use annals_erasure::Erasures;
use annals_log::{Failure, Log};
use annals_raft::{LeaderTask, Leadership};
pub use annals_segments::Error as LocationError;
use annals_segments::place::Place;
use parking_lot::Mutex;

use self::journal::Journal;
use self::writer::{Files, Writer};

/// The longest delay before a failed request to the location is repeated.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// The options of a node that archives.
#[derive(Debug)]
pub struct Settings {
    place: Arc<Place>,
    interval: Duration,
}

impl Settings {
    /// Checks the name of a location, without accessing it. `interval` is the time between two uploads.
    ///
    /// # Errors
    /// The location is invalid.
    pub fn new(location: &str, interval: Duration) -> Result<Settings, LocationError> {
        let place = Arc::new(Place::open(location)?);
        Ok(Settings { place, interval })
    }
}

/// The state of the archive, as its leader knows it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The last position that was uploaded.
    pub position: u64,
    /// The time for which the archive may have lacked an event. It starts again with each leader, but not if
    /// the task of one fails.
    pub lag: Duration,
    /// The size of the files of records.
    pub bytes: u64,
    /// The number of files that the latest review has yet to rewrite.
    pub stale_files: u64,
}

/// The archive of a cluster, as one node writes it.
pub struct Archive {
    log: Arc<Log>,
    erasures: Arc<Erasures>,
    /// `None` if this node has no archive.
    settings: Option<Settings>,
    /// The files of the task, while this node leads.
    files: Mutex<Option<Arc<Mutex<Files>>>>,
    failures: AtomicU64,
    failed_at: Mutex<Option<Instant>>,
}

/// The reason why a step has failed.
#[derive(Debug, thiserror::Error)]
enum Error {
    /// The step can be repeated.
    #[error(transparent)]
    Location(#[from] LocationError),
    /// The task must start again, because it does not know what `$archive` has.
    #[error("{0}")]
    Log(Failure),
    /// The task must end.
    #[error("another leader has taken over the archive")]
    Replaced,
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Error {
        Error::Log(failure)
    }
}

impl Archive {
    /// Creates the handle. Nothing is uploaded until [`Archive::run`] is polled.
    pub fn new(log: Arc<Log>, erasures: Arc<Erasures>, settings: Option<Settings>) -> Archive {
        Archive {
            log,
            erasures,
            settings,
            files: Mutex::new(None),
            failures: AtomicU64::new(0),
            failed_at: Mutex::new(None),
        }
    }

    /// Returns the state of the archive, or `None` if this node is not writing it.
    pub fn progress(&self) -> Option<Progress> {
        let files = self.files.lock().clone()?;
        let status = self.log.status();
        if status.leader.as_ref().map(|(id, _)| *id) != Some(status.node) {
            return None;
        }
        let progress = files.lock().progress(self.log.store().tail());
        Some(progress)
    }

    /// Returns the number of steps that have failed because of the location, since the process started.
    pub fn failures(&self) -> u64 {
        self.failures.load(Ordering::Relaxed)
    }

    /// Returns the time since the last of those failures.
    pub fn since_last_failure(&self) -> Option<Duration> {
        self.failed_at.lock().map(|at| at.elapsed())
    }

    /// Returns a number that is equal on nodes with the same location, or `None` if this node has no archive.
    pub fn location_digest(&self) -> Option<u32> {
        let location = self.settings.as_ref()?.place.location();
        let hash = annals_segments::segment::sha256(location.as_bytes());
        Some(u32::from_str_radix(&hash[..8], 16).expect("hexadecimal digits"))
    }

    /// Writes the archive whenever this node leads. Returns when the process stops.
    pub async fn run(self: Arc<Self>) {
        let task = LeaderTask {
            name: "archive",
            stop: self.log.stopping().clone(),
            // A drained node that still leads continues: there may be no other node.
            drained: None,
        };
        let archive = &*self;
        let lead = |leadership: Leadership| async move {
            let result = leadership.stop.run_until_cancelled(archive.lead()).await;
            if result.is_none() {
                *archive.files.lock() = None;
            }
            result.unwrap_or(Ok(()))
        };
        task.run(self.log.watch_status(), lead).await;
    }

    fn note_failure(&self) {
        self.failures.fetch_add(1, Ordering::Relaxed);
        *self.failed_at.lock() = Some(Instant::now());
    }

    /// Writes the archive until that fails. Without one, it only records that the previous archive has ended.
    async fn lead(&self) -> Result<(), Error> {
        let deadline = Instant::now() + journal::COMMAND_TIMEOUT;
        self.log
            .read_barrier(deadline)
            .await
            .map_err(Failure::from)?;
        let Some(settings) = &self.settings else {
            return journal::close(&self.log).await;
        };

        // The lag grows from here on, also if the journal cannot be opened.
        let files = Arc::clone(self.files.lock().get_or_insert_default());
        let (journal, sealed) = Journal::open(&self.log, settings.place.location()).await?;
        files.lock().restart(sealed);
        let writer = Writer::new(self, settings, &journal, files);
        tracing::info!(folder = %settings.place.name(&writer.folder), "writing the archive");

        let has_files = journal.status().has_files;
        let mut retries = Retries::new(self, settings.interval);
        while has_files && retries.check(writer.check_folder().await).await?.is_none() {}

        let (never, _): (Infallible, Infallible) =
            tokio::try_join!(tail::run(&writer), review::run(&writer, journal))?;
        match never {}
    }
}

/// Reports the failures of a location, and delays the next attempt with exponential backoff.
struct Retries<'a> {
    archive: &'a Archive,
    first_delay: Duration,
    delay: Duration,
}

impl<'a> Retries<'a> {
    fn new(archive: &'a Archive, interval: Duration) -> Retries<'a> {
        let first_delay = interval.min(Duration::from_secs(1));
        Retries {
            archive,
            first_delay,
            delay: first_delay,
        }
    }

    /// Returns the value of a step, or `None` after a delay if the step should be repeated.
    async fn check<T>(&mut self, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Ok(value) => {
                self.delay = self.first_delay;
                Ok(Some(value))
            }
            Err(Error::Location(error)) => {
                self.archive.note_failure();
                let cause = std::error::Error::source(&error).map(ToString::to_string);
                tracing::warn!(%error, cause, "cannot write the archive; retrying");
                tokio::time::sleep(self.delay).await;
                self.delay = RETRY_DELAY_MAX.min(self.delay * 2);
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }
}
