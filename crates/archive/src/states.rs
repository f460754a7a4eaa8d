//! Saves the states of projections, and deletes old copies of them.
//!
//! States cannot be recomputed from events that were deleted. A restore takes the latest copy before its end, and
//! folds only the events after that.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_background::Task;
use annals_core::{Position, Timestamp};
use annals_log::Failure;
use annals_segments::archive::{self, StateCopy, StatePoint};
use annals_segments::manifest::StateFile;
use annals_segments::place::{Entry, Place};
use annals_segments::states::StateWriter;
use annals_store::{Store, ViewExport};
use tokio::sync::mpsc;

use crate::writer::{STEP, Writer, chain_hash};
use crate::{Error, LocationError};

/// The bounds on the time between two copies, while events are appended. The shorter one is a number of upload
/// intervals: a minute by default. Between them, that time grows by the shorter one for each [`BYTES_PER_SAVE`].
const SAVE_INTERVALS_MIN: u32 = 12;
const SAVE_INTERVAL_MAX: Duration = Duration::from_secs(6 * 60 * 60);
const BYTES_PER_SAVE: u64 = 1024 * 1024;

/// The time after which a copy is deleted, unless it is the latest.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 60 * 60);

/// The copies that one leader saves.
///
/// Small states are saved often. So only one copy in [`SAVE_INTERVAL_MAX`] is *lasting*, and each of the others is
/// deleted once the next one is usable.
#[derive(Default)]
pub(crate) struct StateSaver {
    /// The position of the latest copy, and the time at which the next one is due.
    latest: Option<(u64, Instant)>,
    /// The files of that copy.
    latest_files: Vec<Entry>,
    /// The time of the latest lasting copy.
    lasting_at: Option<Instant>,
    /// The names of the files of the latest copy, unless that is a lasting one.
    interim: Vec<String>,
    /// Those of earlier ones, which are yet to be deleted.
    superseded: Vec<String>,
}

impl StateSaver {
    /// Makes the next copy due if a sorted listing of the folder lacks a file of the latest one. Returns true then.
    pub(crate) fn note_if_lost(&mut self, entries: &[Entry]) -> bool {
        let is_missing = |file: &Entry| entries.binary_search(file).is_err();
        let is_lost = self.latest_files.iter().any(is_missing);
        if is_lost {
            tracing::warn!("the latest states in the archive are missing; saving them again");
            self.latest = None;
            self.latest_files.clear();
            self.lasting_at = None;
        }
        is_lost
    }

    pub(crate) async fn save_if_due(&mut self, writer: &Writer<'_>) -> Result<(), Error> {
        let (position, due) = self.latest.unwrap_or((0, Instant::now()));

        // A copy is useless until the archive has the records before it, so the earlier ones must stay that long.
        if position > writer.files.lock().end() {
            return Ok(());
        }
        writer.delete(self.superseded.clone()).await?;
        self.superseded.clear();

        if due <= Instant::now() && position < writer.log.store().tail().get() {
            self.save(writer).await?;
        }
        Ok(())
    }

    /// Saves a copy and returns it, unless the cluster has never had a projection.
    pub(crate) async fn save(&mut self, writer: &Writer<'_>) -> Result<Option<StatePoint>, Error> {
        if writer.log.store().projections().is_untouched() {
            return Ok(None);
        }
        let (point, files) = save(writer).await?;

        let bytes: u64 = files.iter().map(|file| file.plain_bytes).sum();
        let factor = u32::try_from(bytes.div_ceil(BYTES_PER_SAVE)).unwrap_or(u32::MAX);
        let delay = (writer.interval * SAVE_INTERVALS_MIN).saturating_mul(factor);
        self.latest = Some((
            point.position,
            Instant::now() + delay.min(SAVE_INTERVAL_MAX),
        ));

        let entry_of = |file: &StateFile| Entry {
            name: file.file.clone(),
            bytes: file.file_bytes,
        };
        self.latest_files = files.iter().map(entry_of).collect();

        self.superseded.append(&mut self.interim);
        if self
            .lasting_at
            .is_some_and(|at| at.elapsed() < SAVE_INTERVAL_MAX)
        {
            self.interim = files.into_iter().map(|file| file.file).collect();
        } else {
            self.lasting_at = Some(Instant::now());
        }
        Ok(Some(point))
    }

    /// Saves a new copy unless a listing of the folder has one from after the position `scrub`, and deletes the
    /// obsolete ones.
    ///
    /// Returns true if no copy from before that position is left. Those may have been folded from erased events.
    pub(crate) async fn review(
        &mut self,
        writer: &Writer<'_>,
        entries: &[Entry],
        scrub: Position,
    ) -> Result<bool, Error> {
        let copies = archive::state_copies(entries);
        let is_usable = |point: &StatePoint, copy: &StateCopy| {
            copy.is_complete && point.position >= scrub.get()
        };
        let mut usable = copies.iter().filter(|(point, copy)| is_usable(point, copy));
        let latest = match usable.next_back() {
            Some((point, _)) => Some(point.clone()),
            None => self.save(writer).await?,
        };
        if let Some(point) = &latest
            && !writer.is_uploaded_soon(point.position).await
        {
            return Ok(false);
        }

        // If the lasting copies go, the latest one takes their place.
        let now = writer.log.store().now();
        if copies.keys().any(|point| point.position < scrub.get()) {
            self.interim.clear();
        }
        writer
            .delete(obsolete(
                &copies,
                latest.as_ref(),
                writer.number,
                scrub,
                now,
            ))
            .await?;
        Ok(true)
    }
}

/// Returns the files that a leader deletes. `latest` is a complete copy from after `scrub`.
fn obsolete(
    copies: &BTreeMap<StatePoint, StateCopy>,
    latest: Option<&StatePoint>,
    writer: u64,
    scrub: Position,
    now: Timestamp,
) -> Vec<String> {
    let mut names = Vec::new();
    for (point, copy) in copies {
        if Some(point) == latest || point.writer > writer {
            continue;
        }
        if !copy.is_complete || point.position < scrub.get() || age(point, now) > RETENTION {
            names.extend(copy.files.iter().map(|file| file.file.clone()));
        }
    }
    names
}

fn age(point: &StatePoint, now: Timestamp) -> Duration {
    now.since(Timestamp::from_ticks(point.saved))
}

async fn save(writer: &Writer<'_>) -> Result<(StatePoint, Vec<StateFile>), Error> {
    let read = writer.archive.erasures.begin_content_read();
    let store = writer.log.store().clone();
    let place = Arc::clone(writer.place);
    let folder = writer.folder.clone();
    let number = writer.number;
    let task = writer.background_task();

    // A request that is abandoned may still take effect. So the upload outlives this task, together with the guard.
    let saving = tokio::spawn(async move {
        let _read = read;
        upload(store, &place, &folder, number, &task).await
    });
    let (point, files) = saving.await.map_err(|_| LocationError::Cancelled)??;
    tracing::debug!(
        position = point.position,
        "saved the states of projections in the archive"
    );
    Ok((point, files))
}

async fn upload(
    store: Store,
    place: &Place,
    folder: &str,
    writer: u64,
    task: &Task,
) -> Result<(StatePoint, Vec<StateFile>), Error> {
    // This thread waits for the location, so it must not be one of those that reads depend on.
    let (sender, mut parts) = mpsc::channel(1);
    let exported = store.clone();
    let exporting = tokio::task::spawn_blocking(move || {
        let mut started = Instant::now();
        exported.export_views(STEP.bytes, |part| {
            let sent = sender.blocking_send((part, started.elapsed()));
            started = Instant::now();
            sent.is_ok()
        })
    });

    let mut copy = None;
    while let Some((part, took)) = parts.recv().await {
        task.admit().await.finish(took);
        match part {
            ViewExport::Begin { tail, registry } => {
                let point = StatePoint {
                    position: tail.get(),
                    writer,
                    saved: store.now().ticks(),
                    hash: chain_hash(&store, tail).await?.to_string(),
                };
                let files = StateWriter::new(place, folder, &registry.encode());
                copy = Some((point.clone(), files.in_archive(point)));
            }
            ViewExport::Views(views) => {
                let (_, files) = copy.as_mut().expect("the registry comes first");
                for (key, value) in views {
                    files.add(&key, &value).await?;
                }
            }
        }
    }

    // The last file makes the copy complete, so it is written only if all states were read.
    let exported = exporting.await.map_err(|_| LocationError::Cancelled)?;
    exported.map_err(Failure::from)?;
    let (point, files) = copy.expect("an export has a registry");
    Ok((point, files.finish().await?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_is_deleted_if_it_is_incomplete_old_or_from_before_an_erasure() {
        let now = Timestamp::default().plus(RETENTION * 2);
        let point = |position, writer, saved: Timestamp| StatePoint {
            position,
            writer,
            saved: saved.ticks(),
            hash: String::new(),
        };
        let latest = point(90, 5, Timestamp::default());
        let copies = [
            ("before the erasure", point(49, 5, now), true),
            ("recent", point(50, 4, now), true),
            ("old", point(60, 5, Timestamp::default()), true),
            ("incomplete", point(70, 5, now), false),
            ("of a later leader", point(80, 6, now), false),
            ("the latest", latest.clone(), true),
        ];
        let copies = copies.map(|(name, point, is_complete)| {
            let file = StateFile {
                file: name.to_owned(),
                plain_bytes: 0,
                file_bytes: 0,
                sha256: String::new(),
            };
            let files = vec![file];
            (point, StateCopy { files, is_complete })
        });

        let deleted = obsolete(&copies.into(), Some(&latest), 5, Position::new(50), now);
        assert_eq!(deleted, ["before the erasure", "old", "incomplete"]);
    }
}
