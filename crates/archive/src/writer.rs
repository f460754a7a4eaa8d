//! What the parts of one leader's task share: its list of files, and how a file is written.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_background::{Kind, Permit, StepSize, Task};
use annals_core::Position;
use annals_erasure::ContentRead;
use annals_log::{Failure, Log, blocking};
use annals_segments::archive::RecordFile;
use annals_segments::manifest::Segment;
use annals_segments::place::Place;
use annals_segments::segment::{Builder, Reached, SEGMENT_BYTES};
use annals_store::{ChainHash, Direction, PageLimit, Store, WriteMark};
use futures::{StreamExt as _, TryStreamExt as _};
use parking_lot::Mutex;

use crate::journal::Journal;
use crate::review::POLL_INTERVAL_MAX;
use crate::{Archive, Error, LocationError, Progress, Settings};

/// The records that one step reads and compresses.
pub(crate) const STEP: StepSize = StepSize {
    entries: 10_000,
    bytes: 1024 * 1024,
};

/// The time that a regular upload takes at most, unless there is an outage or a backlog.
const UPLOAD_TIME: Duration = Duration::from_secs(5);

/// The number of files that are deleted concurrently.
const DELETIONS_MAX: usize = 16;

/// The files of records on which a leader relies. Each starts directly after the one before it.
#[derive(Debug)]
pub(crate) struct Files {
    /// Those that `$archive` records, from the start of the log.
    pub(crate) sealed: Vec<Segment>,
    /// Those that this leader has uploaded after them.
    pub(crate) tail: Vec<Segment>,
    /// The latest time at which the log had no other events than these files have now.
    pub(crate) complete_at: Instant,
    /// See [`Progress::stale_files`].
    pub(crate) stale: u64,
    /// The first position of the first of them that was found missing, and the time of that. It is being written again.
    pub(crate) missing: Option<(u64, Instant)>,
}

impl Default for Files {
    fn default() -> Files {
        Files {
            sealed: Vec::new(),
            tail: Vec::new(),
            complete_at: Instant::now(),
            stale: 0,
            missing: None,
        }
    }
}

impl Files {
    /// Continues from the sealed files alone.
    pub(crate) fn restart(&mut self, sealed: Vec<Segment>) {
        self.sealed = sealed;
        self.tail.clear();
        self.stale = 0;
    }

    pub(crate) fn all(&self) -> impl DoubleEndedIterator<Item = &Segment> {
        self.sealed.iter().chain(&self.tail)
    }

    /// Returns the last position that they have.
    pub(crate) fn end(&self) -> u64 {
        self.all().next_back().map_or(0, |segment| segment.last)
    }

    /// Records the first position of the first missing file, or that none is missing.
    pub(crate) fn note_missing(&mut self, first: Option<u64>) {
        let since = self.missing.map_or_else(Instant::now, |(_, since)| since);
        self.missing = first.map(|first| (first, since));
    }

    pub(crate) fn progress(&self, log_end: Position) -> Progress {
        let mut position = self.end();
        let mut lag = Duration::ZERO;
        if position < log_end.get() {
            lag = self.complete_at.elapsed();
        }
        if let Some((first, since)) = self.missing {
            position = first - 1;
            lag = lag.max(since.elapsed());
        }
        Progress {
            position,
            lag,
            bytes: self.all().map(|segment| segment.file_bytes).sum(),
            stale_files: self.stale,
            has_gap: self.missing.is_some(),
        }
    }
}

/// How the reads of a file share the node with appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pace {
    /// They do not wait: the file has the events of the last seconds.
    Live,
    /// They are background work that must not fall further behind the log.
    CatchUp,
    /// They are background work.
    Background,
}

/// The end of a file.
#[derive(Clone, Copy, Debug)]
pub(crate) enum End {
    /// This position, at which a write ends.
    At(u64),
    /// The same, or the end of the write that fills a segment.
    AtMost(u64),
}

/// One period of leadership.
pub(crate) struct Writer<'a> {
    pub(crate) archive: &'a Archive,
    pub(crate) log: &'a Log,
    pub(crate) place: &'a Arc<Place>,
    pub(crate) interval: Duration,
    pub(crate) local_age: Option<Duration>,
    pub(crate) folder: String,
    /// The number of this leader in the names of its files.
    pub(crate) number: u64,
    pub(crate) files: Arc<Mutex<Files>>,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(
        archive: &'a Archive,
        settings: &'a Settings,
        journal: &Journal<'_>,
        files: Arc<Mutex<Files>>,
    ) -> Writer<'a> {
        Writer {
            archive,
            log: &archive.log,
            place: &settings.place,
            interval: settings.interval,
            local_age: settings.local_age,
            folder: journal.status().folder(),
            number: journal.writer(),
            files,
        }
    }

    pub(crate) fn background_task(&self) -> Task {
        Task::new(self.log.background(), Kind::Backup, "archive")
    }

    /// Waits for the next regular upload, unless the files have a position already. Returns true if they have it then.
    ///
    /// A review that started again instead would find a later erasure, and so might never finish.
    pub(crate) async fn is_uploaded_soon(&self, position: u64) -> bool {
        let started = Instant::now();
        while self.files.lock().end() < position {
            if started.elapsed() >= self.interval + UPLOAD_TIME {
                return false;
            }
            tokio::time::sleep(self.interval.min(POLL_INTERVAL_MAX)).await;
        }
        true
    }

    /// Checks that this node sees the files of earlier leaders. If each node had a directory of its own, an
    /// erasure would reach only one of them.
    pub(crate) async fn check_folder(&self) -> Result<(), Error> {
        let is_empty = self.place.entries(&self.folder).await?.is_empty();
        if is_empty {
            self.files.lock().note_missing(Some(1));
            return Err(Error::Location(LocationError::NotFound(format!(
                "{} is empty, although the archive was written there. All nodes must share this location. \
                 If its files are lost, set `archive` to another location",
                self.place.name(&self.folder)
            ))));
        }
        self.files.lock().note_missing(None);
        Ok(())
    }

    /// Uploads the records from `first` on as one file.
    ///
    /// This node reports no scrub until the returned guard is dropped. Add the file to [`Writer::files`] before that.
    pub(crate) async fn upload(
        &self,
        first: u64,
        end: End,
        pace: Pace,
    ) -> Result<(Segment, ContentRead), Error> {
        let read = self.archive.erasures.begin_content_read();
        let builder = self.build(first, end, pace).await?;
        let finished = blocking(move || builder.finish()).await?;
        let (segment, content) = finished.expect("the range is not empty");
        let segment = RecordFile::new(self.number, segment).segment;

        // A request that is abandoned may still take effect. So it outlives this task, together with the guard.
        let place = Arc::clone(self.place);
        let name = self.path(&segment.file);
        let uploading = tokio::spawn(async move { place.put(&name, content).await.map(|()| read) });
        let read = uploading.await.map_err(|_| LocationError::Cancelled)??;
        Ok((segment, read))
    }

    async fn build(&self, first: u64, end: End, pace: Pace) -> Result<Builder, Error> {
        let store = self.log.store();
        let before = Position::new(first - 1);
        let mut builder = Builder::new(Reached {
            position: before,
            hash: chain_hash(store, before).await?,
            ..Reached::START
        })?;

        let mut task = self.background_task();
        let mut is_complete = false;
        while !is_complete {
            let permit = match pace {
                Pace::Live => Permit::foreground(),
                Pace::Background => task.admit().await,
                Pace::CatchUp => {
                    let progress = annals_background::Progress {
                        done: builder.reached().position.next().get(),
                        end: store.tail().next().get(),
                    };
                    task.admit_at(progress).await
                }
            };
            let store = store.clone();
            (builder, is_complete) = blocking(move || {
                let size = permit.size(STEP);
                let is_complete = permit.run(|| add_page(&store, &mut builder, end, size))?;
                Ok::<_, Error>((builder, is_complete))
            })
            .await?;
        }

        // The file must be of the same log as the node.
        let Reached { position, hash, .. } = builder.reached();
        let expected = chain_hash(store, position).await?;
        if hash != expected {
            return Err(Error::Location(LocationError::Diverged {
                position,
                expected: expected.to_string(),
                found: hash,
            }));
        }
        Ok(builder)
    }

    /// Deletes the files with these names.
    pub(crate) async fn delete(&self, names: Vec<String>) -> Result<(), Error> {
        let deletions = futures::stream::iter(names).map(Ok);
        let delete = |name: String| async move { self.place.remove(&self.path(&name)).await };
        deletions
            .try_for_each_concurrent(DELETIONS_MAX, delete)
            .await?;
        Ok(())
    }

    pub(crate) fn path(&self, name: &str) -> String {
        format!("{}/{name}", self.folder)
    }
}

/// Adds the next records to a file. Returns true if the file is complete. Blocking.
fn add_page(store: &Store, builder: &mut Builder, end: End, size: StepSize) -> Result<bool, Error> {
    let limit = PageLimit {
        records: size.entries,
        bytes: size.bytes,
    };
    let next = builder.reached().position.next();
    let page = store
        .read_all(next, Direction::Forward, limit)
        .map_err(Failure::from)?;
    assert!(!page.is_empty(), "the log has position {next}");

    for record in &page {
        builder.add_record(record)?;
        let position = record.position().get();
        let is_complete = match end {
            End::At(last) => position == last,
            End::AtMost(last) => {
                let is_full = builder.record_bytes() >= SEGMENT_BYTES;
                position == last || (is_full && record.marks().write == WriteMark::Ends)
            }
        };
        if is_complete {
            return Ok(true);
        }
    }
    Ok(false)
}

pub(crate) async fn chain_hash(store: &Store, at: Position) -> Result<ChainHash, Failure> {
    let store = store.clone();
    let hash = blocking(move || store.chain(at)).await?;
    Ok(hash.expect("the position is not beyond the tail"))
}
