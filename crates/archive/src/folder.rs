//! Reads records by their positions from the folder of an archive.
//!
//! The listing of the folder says which file has a position, and the index of that file says which frame
//! ([`annals_segments::frames`]). Both are cached, and so are the frames. Each request runs as a task of its own, which
//! concurrent readers share. So a reader needs no runtime, and may give up at any time.
//!
//! # Invariants
//! - A record is returned only if it is whole, and is the event that the node has at its position.
//! - Whatever has led to an error is requested again by the next read.

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::Position;
use annals_segments::archive::RecordFile;
use annals_segments::frames::{Frame, FrameEntry};
use annals_segments::manifest::Segment;
use annals_segments::place::Place;
use annals_segments::segment;
use annals_store::Record;
use bytes::Bytes;
use futures::FutureExt as _;
use futures::channel::oneshot;
use futures::future::{BoxFuture, Shared};
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::LocationError;

/// The longest time for one request. It is longer than a reader waits, so that a slow listing serves its next attempt.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// The time after which a read returns what it has, instead of requesting more frames.
const READ_TIME: Duration = Duration::from_millis(500);

/// The number of frames that one read waits for concurrently.
const FRAMES_AT_ONCE: usize = 8;

/// The decompressed bytes that are requested ahead of a sequential reader.
const READ_AHEAD_BYTES: u32 = 4 * 1024 * 1024;

/// The decompressed bytes of the cached frames.
const CACHED_FRAME_BYTES: u64 = 32 * 1024 * 1024;

/// The number of cached indexes. That of a full file has about 10 KiB.
const CACHED_INDEXES: u64 = 1_024;

/// The longest time for which a frame is served from memory. It may have events that were erased since.
const FRAME_LIFETIME: Duration = Duration::from_secs(60);

/// The reason why an evicted event cannot be read.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Location(Arc<LocationError>),
    #[error("the location of the archive did not respond in time")]
    TimedOut,
    #[error("no file in {folder} has position {position}")]
    NotArchived { folder: String, position: Position },
    #[error(
        "{file} has only the stub of position {position}. Unless this node lags, a cluster from which this one was restored or \
         recovered has removed that event: repeat that erasure, or that deletion and its scavenge"
    )]
    Removed { file: String, position: Position },
    #[error("{file} has another event at position {position}")]
    Different { file: String, position: Position },
}

impl From<LocationError> for ReadError {
    fn from(error: LocationError) -> ReadError {
        ReadError::Location(Arc::new(error))
    }
}

/// A request that may have ended.
type Request<T> = Shared<BoxFuture<'static, Result<Arc<T>, ReadError>>>;

/// The name of a file, and the number of a frame in it.
type FrameKey = (String, usize);

/// The listing that a read uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listing {
    /// The previous one, if there is one. The leader may have replaced its files.
    Known,
    /// One that has not ended yet.
    New,
}

/// The folder of one archive.
pub(crate) struct Folder {
    place: Arc<Place>,
    name: String,
    runtime: Handle,
    /// The files of records, sorted by their first position.
    files: Mutex<Option<Request<Vec<Segment>>>>,
    indexes: Cache<String, Request<Vec<FrameEntry>>>,
    /// Each frame has its decompressed size.
    frames: Cache<FrameKey, (u32, Request<Frame>)>,
}

/// A frame that has some of the wanted records.
struct Located<'a> {
    file: &'a Segment,
    index: Arc<Vec<FrameEntry>>,
    number: usize,
}

impl Folder {
    /// Makes no request yet.
    pub(crate) fn new(place: Arc<Place>, name: String, runtime: Handle) -> Folder {
        let frames = Cache::builder()
            .eviction_policy(EvictionPolicy::lru())
            .max_capacity(CACHED_FRAME_BYTES)
            .weigher(|_: &FrameKey, (bytes, _): &(u32, Request<Frame>)| *bytes)
            .time_to_live(FRAME_LIFETIME);
        Folder {
            place,
            name,
            runtime,
            files: Mutex::new(None),
            indexes: Cache::new(CACHED_INDEXES),
            frames: frames.build(),
        }
    }

    /// Frees the memory of frames that have expired.
    pub(crate) fn expire(&self) {
        self.frames.run_pending_tasks();
    }

    /// Returns the archive's records for the first of these local ones, at least one. Their positions ascend or descend.
    pub(crate) async fn read(
        &self,
        wanted: &[Record],
        listing: Listing,
    ) -> Result<Vec<Record>, ReadError> {
        let files = self.files(listing).await?;
        let started = Instant::now();
        let mut records = Vec::with_capacity(wanted.len());
        loop {
            let result = self
                .read_frames(&files, &wanted[records.len()..], &mut records)
                .await;
            match result {
                Err(error) if records.is_empty() => return Err(error),
                Ok(()) if records.len() < wanted.len() && started.elapsed() < READ_TIME => {}
                Ok(()) | Err(_) => return Ok(records),
            }
        }
    }

    /// Adds the records from the first few frames that have wanted ones, up to the first error.
    async fn read_frames(
        &self,
        files: &[Segment],
        mut wanted: &[Record],
        records: &mut Vec<Record>,
    ) -> Result<(), ReadError> {
        // Request the frames concurrently.
        let mut requests = Vec::new();
        while !wanted.is_empty() && requests.len() < FRAMES_AT_ONCE {
            let located = match self.locate(files, wanted[0].position()).await {
                Ok(located) => located,
                Err(error) if requests.is_empty() => return Err(error),
                Err(_) => break,
            };
            let positions = &located.index[located.number].positions;
            let count = wanted.partition_point(|local| positions.contains(&local.position().get()));
            let request = self.frame(&located, located.number);
            requests.push((located, request, &wanted[..count]));
            wanted = &wanted[count..];
        }
        let (last, ..) = requests.last().expect("a record is wanted");
        self.read_ahead(last);

        for (Located { file, number, .. }, request, group) in requests {
            let frame = request.await;
            let result = frame.and_then(|frame| take_records(file, &frame, group, records));
            if result.is_err() {
                self.frames.invalidate(&(file.file.clone(), number));
                self.indexes.invalidate(&file.file);
                return result;
            }
        }
        Ok(())
    }

    /// Requests the frames after one, if the frame before it was read too.
    fn read_ahead(&self, located: &Located<'_>) {
        let previous = located.number.checked_sub(1);
        let is_cached = |number| {
            self.frames
                .contains_key(&(located.file.file.clone(), number))
        };
        if !previous.is_some_and(is_cached) {
            return;
        }
        let mut bytes = 0;
        for number in located.number + 1..located.index.len() {
            bytes += located.index[number].plain_bytes;
            if bytes > READ_AHEAD_BYTES {
                break;
            }
            drop(self.frame(located, number));
        }
    }

    async fn locate<'a>(
        &self,
        files: &'a [Segment],
        position: Position,
    ) -> Result<Located<'a>, ReadError> {
        // Any file that has the position will do.
        let candidates = &files[..files.partition_point(|file| file.first <= position.get())];
        let Some(file) = candidates.iter().rfind(|file| file.last >= position.get()) else {
            let folder = self.place.name(&self.name);
            return Err(ReadError::NotArchived { folder, position });
        };

        let request = self.indexes.get_with_by_ref(&file.file, || {
            let bytes = self.get(file, segment::index_range(file));
            let file = file.clone();
            self.spawn(async move { segment::parse_index(&file, &bytes.await?) })
        });
        let index = request.await;
        let index = index.inspect_err(|_| self.indexes.invalidate(&file.file))?;
        let number = index.partition_point(|frame| *frame.positions.end() < position.get());
        Ok(Located {
            file,
            index,
            number,
        })
    }

    fn files(&self, listing: Listing) -> Request<Vec<Segment>> {
        let mut files = self.files.lock();
        if let Some(known) = &*files
            && (listing == Listing::Known || known.clone().now_or_never().is_none())
        {
            return known.clone();
        }

        let place = Arc::clone(&self.place);
        let name = self.name.clone();
        let request = self.spawn(async move {
            let entries = place.entries(&name).await?;
            let written = entries.iter().filter_map(RecordFile::parse_written);
            Ok(Vec::from_iter(written.map(|file| file.segment)))
        });
        files.insert(request).clone()
    }

    /// Returns the request for a frame of a located file.
    fn frame(&self, located: &Located<'_>, number: usize) -> Request<Frame> {
        let name = &located.file.file;
        let (_, request) = self.frames.get_with((name.clone(), number), || {
            let entry = located.index[number].clone();
            let plain_bytes = entry.plain_bytes;
            let compressed = self.get(located.file, entry.bytes.clone());
            let name = name.clone();
            let request = self.spawn(async move {
                let compressed = compressed.await?;
                let decoding =
                    tokio::task::spawn_blocking(move || Frame::decode(&name, &entry, &compressed));
                decoding.await.map_err(|_| LocationError::Cancelled)?
            });
            (plain_bytes, request)
        });
        request
    }

    fn get(
        &self,
        file: &Segment,
        range: Range<u64>,
    ) -> impl Future<Output = Result<Bytes, LocationError>> + use<> {
        let place = Arc::clone(&self.place);
        let path = format!("{}/{}", self.name, file.file);
        async move {
            let bytes = place.get_range(&path, range).await?;
            bytes.ok_or_else(|| LocationError::Missing {
                file: place.name(&path),
            })
        }
    }

    fn spawn<T: Send + Sync + 'static>(
        &self,
        request: impl Future<Output = Result<T, LocationError>> + Send + 'static,
    ) -> Request<T> {
        let (sender, receiver) = oneshot::channel();
        self.runtime.spawn(async move {
            let result = match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
                Ok(result) => result.map(Arc::new).map_err(ReadError::from),
                Err(_) => Err(ReadError::TimedOut),
            };
            // Nobody may be waiting any more.
            let _ = sender.send(result);
        });
        let received = async { receiver.await.map_err(|_| LocationError::Cancelled)? };
        received.boxed().shared()
    }
}

/// Adds the records of a frame for these local ones, up to the first that does not match.
fn take_records(
    file: &Segment,
    frame: &Frame,
    wanted: &[Record],
    records: &mut Vec<Record>,
) -> Result<(), ReadError> {
    for local in wanted {
        let position = local.position();
        let record = frame.record(position)?;
        if !record.is_same_event(local) {
            let file = file.file.clone();
            return Err(ReadError::Different { file, position });
        }
        if !record.is_whole() {
            let file = file.file.clone();
            return Err(ReadError::Removed { file, position });
        }
        records.push(record);
    }
    Ok(())
}

#[cfg(test)]
mod tests;
