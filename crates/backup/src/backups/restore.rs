//! Restores a backup into the data directory of a new cluster.
//!
//! Everything that is derived from the records is restored: heads, indexes, users, consumer groups
//! and the idempotency window. The nodes and the identity of the old cluster, and the progress of
//! its last scavenge, are deliberately not restored. Events that were reclaimed before the backup
//! are stubs here too. Events that were reclaimed later have their content again, and stay hidden
//! until the next scavenge.
//!
//! Projections get the states of the last backup that does not reach beyond the end of the restore
//! ([`annals_core::projection::RegistryReplay`]). That may be another backup in the same
//! location, if it is of the same cluster and its chain hash matches the restored
//! records.
//!
//! Erased content is not restored, even if the files have it ([`crate::erasures`]).
//!
//! A restore from an archive can leave old events in that archive ([`Target::evicted_until`]). The new leader then copies
//! them to its own.
//!
//! The chain hash is computed twice from the same bytes: here, to compare it with the manifest,
//! and by the new state. The file in which the restore ends is read to its end, so that a hash in
//! the middle of it is verified too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use annals_core::projection::Id;
use annals_core::{Position, Timestamp, archive};
use annals_raft::restore::{Restoration, Restored};
use annals_store::TimerSetting;
use bytes::Bytes;
use tokio::sync::mpsc;

use crate::FileError;
use crate::backups::boundary;
use crate::erasures::{Applied, LaterErasures, Plan};
use crate::error::Error;
use crate::manifest::{Kind, Manifest, Segment};
use crate::place::{Place, fetch};
use crate::segment::{self, Reached};
use annals_segments::states::{self, SavedStates};

/// Bytes of records that are ingested at once.
const CHUNK: usize = 4 * 1024 * 1024;

/// The end of a restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Until {
    /// All of it.
    End,
    /// The event at this position, inclusive. It must be the last event of an atomic write.
    Position(Position),
    /// Every event that was created at or before this time.
    Time(Timestamp),
}

impl Until {
    pub(crate) fn includes(self, reached: Reached) -> bool {
        match self {
            Until::End => true,
            Until::Position(last) => reached.position <= last,
            Until::Time(last) => reached.created <= last,
        }
    }
}

/// The node for which a restore creates a data directory.
#[derive(Clone, Copy, Debug)]
pub struct Target<'a> {
    /// The directory, which must be empty.
    pub data: &'a Path,
    /// The `host:port` of the node.
    pub address: &'a str,
    /// The events up to this time are restored as evicted ones. Only for an archive.
    pub evicted_until: Option<Timestamp>,
}

/// The result of a restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestoreReport {
    /// The new cluster.
    pub restored: Restored,
    /// The end of the restored records, as computed from the backup.
    pub reached: Reached,
    /// True if the restore ends at a time at which the clock of the log was held
    /// ([`annals_core::clock`]). The server's own events at its end may then have been written
    /// after that time.
    pub may_exceed_time: bool,
    /// The projections whose states are not those of the old cluster.
    pub recomputed: Vec<Recomputed>,
    /// The number of restored events that a scavenge had removed before they were backed up.
    pub reclaimed: u64,
    /// The position of the last event whose content was left in the archive; the start of the log if there is none.
    pub last_evicted: Position,
    /// The times at which the pending timers are due.
    pub timers: Vec<Timestamp>,
    /// The erasures and legal holds that were applied.
    pub erasures: Applied,
}

/// A projection that has to fold events a second time, because no backup has its states as of the
/// end of the restore.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recomputed {
    /// Its name.
    pub name: String,
    /// It has saved states up to this position, and folds the events after it.
    pub after: Position,
    /// True if a backup has its states, but they may have erased content.
    pub is_for_erasure: bool,
}

/// Restores a backup. `on_progress` is called periodically with the current position.
///
/// # Errors
/// [`Error`]. The directory is marked as unfinished, and the next attempt starts from the
/// beginning.
pub async fn restore(
    place: &Place,
    manifest: &Manifest,
    target: Target<'_>,
    until: Until,
    later: &LaterErasures,
    mut on_progress: impl FnMut(u64),
) -> Result<RestoreReport, Error> {
    // Validate the requested end before anything is written.
    check(manifest, until)?;
    let archive = target
        .evicted_until
        .map(|_| archive_status(place, manifest));
    let archive = archive.transpose()?;
    if let Until::Position(wanted) = until
        && let Some(cut) = boundary::cut_at(place, manifest, wanted).await?
    {
        return Err(Error::Invalid(cut.to_string()));
    }
    let plan = Plan::prepare(place, manifest, until, later).await?;
    let what = format!("{} {until:?}", place.name(&manifest.id));
    let directory = target.data.to_owned();
    let begun = tokio::task::spawn_blocking(move || Restoration::start(&directory, &what));
    let restoration = begun.await.map_err(|_| Error::Cancelled)??;

    // Any backup of this cluster may have the states. The chain hash shows later if it is of the
    // same log.
    let mut with_states = Vec::new();
    for other in place.listing().await?.complete {
        if other.cluster == manifest.cluster {
            with_states.extend(other.state_copies());
        }
    }
    let backup_ends: BTreeSet<u64> = with_states
        .iter()
        .map(|manifest| manifest.through)
        .collect();

    // Download the next file while the previous one is ingested.
    let (files, waiting) = mpsc::channel::<(Segment, Bytes)>(1);
    let (positions, mut progress) = mpsc::channel(16);
    let evicted_until = target.evicted_until;
    let working = tokio::task::spawn_blocking(move || {
        ingest_files(
            restoration,
            plan,
            waiting,
            until,
            evicted_until,
            &backup_ends,
            &positions,
        )
    });
    let sending = async {
        for index in 0..manifest.segments.len() {
            let file = fetch(place, manifest, index).await?;
            // The receiver has finished or failed.
            if files.send(file).await.is_err() {
                return Ok::<(), Error>(());
            }
        }
        drop(files);
        Ok(())
    };
    let reporting = async {
        while let Some(position) = progress.recv().await {
            on_progress(position);
        }
    };
    let (sent, (), worked) = tokio::join!(sending, reporting, working);
    let Taken {
        restoration,
        plan,
        reached,
        is_clock_held,
        reclaimed,
        timers,
        hashes,
    } = worked.map_err(|_| Error::Cancelled)??;
    sent?;

    // The restored state must end where requested, with the chain hash of the backup.
    if let Until::Position(wanted) = until
        && reached.position != wanted
    {
        return Err(Error::NotFound(format!(
            "the backup ends at position {}, before {wanted}",
            reached.position
        )));
    }
    if restoration.chain_hash() != reached.hash || restoration.position() != reached.position {
        let found = restoration.chain_hash();
        return Err(FileError::Diverged {
            position: reached.position,
            expected: reached.hash.to_string(),
            found,
        }
        .into());
    }

    // Take the projection states from the latest backup whose chain hash matches the restored log.
    with_states.retain(|manifest| hashes.get(&manifest.through) == Some(&manifest.through_hash));
    with_states.sort_by_key(|copy| (copy.through, copy.id == manifest.id, copy.ended_ticks()));
    let (restoration, discarded) = match newest_states(place, with_states).await? {
        Some((copy, first)) => restore_states(place, &copy, first, restoration, &plan).await?,
        None => (restoration, Vec::new()),
    };
    let mut recomputed = Vec::new();
    for projection in restoration.projections().iter() {
        if projection.live.recomputed_through == Some(reached.position) {
            recomputed.push(Recomputed {
                name: projection.name.to_string(),
                after: projection.live.checkpoint.position,
                is_for_erasure: discarded.contains(&projection.id),
            });
        }
    }

    // Record the erasures in the new log, and complete the directory.
    let address = target.address.to_owned();
    let recording = tokio::task::spawn_blocking(move || {
        let mut state = restoration.into_state(&address)?;
        let erasures = plan.record(&mut state, archive)?;
        Ok::<_, Error>((state, erasures))
    });
    let (state, erasures) = recording.await.map_err(|_| Error::Cancelled)??;
    let last_evicted = state.store().eviction().last;
    let restored = state.finish().await?;

    let may_exceed_time = is_clock_held && matches!(until, Until::Time(_));
    Ok(RestoreReport {
        restored,
        reached,
        may_exceed_time,
        recomputed,
        reclaimed,
        last_evicted,
        timers: timers.into_values().collect(),
        erasures,
    })
}

/// Describes an archive for the log that reads evicted events from it.
fn archive_status(place: &Place, manifest: &Manifest) -> Result<archive::Status, Error> {
    let cluster = manifest.cluster.parse().ok();
    let Some(cluster) = cluster.filter(|_| manifest.kind == Kind::Archive) else {
        return Err(Error::Invalid(format!(
            "{} is not an archive, so a node cannot read evicted events from it: omit --archive-local-days",
            manifest.id
        )));
    };
    Ok(archive::Status {
        cluster,
        location: place.location(),
        since: 0,
        cleaned_through: 0,
        has_files: true,
        is_complete: false,
        keeps_versions: false,
        evictable_through: 0,
    })
}

/// Returns the last of some copies of states that still exists, with the content of its first file.
async fn newest_states(
    place: &Place,
    copies: Vec<Manifest>,
) -> Result<Option<(Manifest, SavedStates)>, Error> {
    for copy in copies.into_iter().rev() {
        match states::read(place, &copy, 0).await {
            // The leader has deleted this copy since the archive was listed.
            Err(FileError::Missing { .. }) if copy.kind == Kind::Archive => {}
            first => return Ok(Some((copy, first?))),
        }
    }
    Ok(None)
}

/// Restores the states of a backup that does not reach beyond the restored records. Also returns the
/// projections whose states were left out, because they may have erased content.
async fn restore_states(
    place: &Place,
    manifest: &Manifest,
    first: SavedStates,
    mut restoration: Restoration,
    plan: &Plan,
) -> Result<(Restoration, Vec<Id>), Error> {
    assert!(
        manifest.through <= restoration.position().get(),
        "the states of backup {} are too new",
        manifest.id
    );
    let saved_at = Position::new(manifest.through);
    let mut discarded = Vec::new();
    let mut first = Some(first);
    for index in 0..manifest.states.len() {
        let saved = match first.take() {
            Some(saved) => saved,
            None => states::read(place, manifest, index).await?,
        };
        if let Some(registry) = &saved.registry {
            discarded = plan.tainted_projections(registry, saved_at);
            restoration.restore_registry(registry, saved_at, &discarded);
        }
        let discarded = discarded.clone();
        let ingested = tokio::task::spawn_blocking(move || {
            restoration
                .restore_views(saved.views, &discarded)
                .map(|()| restoration)
        });
        restoration = ingested.await.map_err(|_| Error::Cancelled)??;
    }
    Ok((restoration, discarded))
}

/// Checks that a backup reaches the requested end. Reads no file.
///
/// # Errors
/// It ends earlier, or has a gap before that.
pub fn check(manifest: &Manifest, until: Until) -> Result<(), Error> {
    let ends_before_gap = match until {
        Until::End => false,
        Until::Position(wanted) => wanted.get() <= manifest.through,
        Until::Time(wanted) => wanted.ticks() < manifest.through_created,
    };
    if !ends_before_gap && let Some(gap) = manifest.gap() {
        let mut why = gap;
        if manifest.through > 0 {
            why += &format!(
                ". To restore the events before the gap, pass --to-position {}, and either --erasures-from with a later backup or --ignore-later-erasures",
                manifest.through
            );
        }
        return Err(Error::damaged(&manifest.id, why));
    }
    match until {
        Until::Position(wanted) if wanted.get() > manifest.through => {
            Err(Error::NotFound(format!(
                "backup {} ends at position {}, before {wanted}: restore a later one, or omit --to-position",
                manifest.id, manifest.through
            )))
        }
        Until::End | Until::Position(_) | Until::Time(_) => Ok(()),
    }
}

/// The records that a restore has ingested.
struct Taken {
    restoration: Restoration,
    /// The erasures, with the events that they have met among the records.
    plan: Plan,
    /// Their end.
    reached: Reached,
    /// True if the last one is an event of the server that has the time of the event before it.
    is_clock_held: bool,
    /// The number of stubs among them that no erasure explains.
    reclaimed: u64,
    /// The time of each pending timer, by its stream.
    timers: BTreeMap<String, Timestamp>,
    /// The chain hashes at those of their positions at which a backup with states ends.
    hashes: BTreeMap<u64, String>,
}

/// Ingests the files in order, up to the requested end.
fn ingest_files(
    mut restoration: Restoration,
    mut plan: Plan,
    mut files: mpsc::Receiver<(Segment, Bytes)>,
    until: Until,
    evicted_until: Option<Timestamp>,
    backup_ends: &BTreeSet<u64>,
    positions: &mpsc::Sender<u64>,
) -> Result<Taken, Error> {
    let mut read = Reached::START;
    let mut taken = Reached::START;
    let mut is_clock_held = false;
    let mut reclaimed = 0;
    let mut timers = BTreeMap::new();
    let mut hashes = BTreeMap::new();
    while let Some((segment, file)) = files.blocking_recv() {
        let mut chunk = Vec::new();
        let mut bytes = 0;
        read = segment::read::<Error>(&segment, &file, read, |record, reached| {
            if !until.includes(reached) {
                return Ok(());
            }
            is_clock_held = record.marks().is_clock_held && record.stream().starts_with('$');

            // Erased content is replaced here, so that it never reaches a file of the new node.
            let record = if plan.erases(&record) {
                record.to_stub()
            } else if record.is_evictable() && Some(record.created()) <= evicted_until {
                record.to_evicted_stub()
            } else {
                reclaimed += u64::from(record.is_reclaimed());
                record
            };
            match TimerSetting::of(&record) {
                Some(setting) => timers.insert(record.stream().to_owned(), setting.due),
                None => timers.remove(record.stream()),
            };
            if let Some(deleted) = record.deleted_stream() {
                timers.remove(deleted.as_str());
            }
            taken = reached;
            if backup_ends.contains(&reached.position.get()) {
                hashes.insert(reached.position.get(), reached.hash.to_string());
            }
            bytes += record.encoded().len();
            chunk.push(record.encoded().clone());
            if bytes >= CHUNK {
                bytes = 0;
                restoration.ingest(std::mem::take(&mut chunk))?;
                // Progress reports are optional.
                let _ = positions.try_send(reached.position.get());
            }
            Ok(())
        })?;
        if !chunk.is_empty() {
            restoration.ingest(chunk)?;
        }
        if taken != read {
            break;
        }
    }
    Ok(Taken {
        restoration,
        plan,
        reached: taken,
        is_clock_held,
        reclaimed,
        timers,
        hashes,
    })
}
