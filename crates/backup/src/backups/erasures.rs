//! Erasures in a restore.
//!
//! A backup never changes, so it keeps the content of events that are erased later. A restore reads
//! the erasures from the most recent log that it is given (`ledger`), keeps their content out of the
//! new directory (`plan`), and records them in the new log (`record`). The job of each erasure then
//! runs in the restored cluster.
//!
//! # Invariants
//! - An erased event is replaced with its stub before it is ingested, so no file ever has its content.
//! - Saved states of a projection are left out if they may have erased content. The exception is a
//!   restore that ends where they were saved and that knows nothing of later events: it continues the
//!   old cluster exactly, including its unfinished jobs.
//! - Erasures are taken only from a log with the same chain hash, so positions name the same events.
//! - A restore looks for later erasures in every location that it knows of ([`find_unapplied`]).
//! - The new log names every erased event of the old one, also those after its end (`unrestored`).
//! - The new log names the old cluster, and those of its backups that the restore can see (`inherited`).
//! - The records of the backup are not changed. What the restore records follows them.
//!
//! # Limitations
//! Apart from snapshots and the events of an erased stream, a restore knows only the copies that the
//! job has listed. The job cannot list a copy that a scavenge had made unrecognisable. If an older
//! backup has such a copy, the job removes it when it runs in the restored cluster
//! ([`Applied::may_miss_scavenged_copies`]).

mod followed;
mod inherited;
mod ledger;
mod plan;
mod record;

use uuid::Uuid;

use self::ledger::Ledger;
pub(crate) use self::plan::Plan;
use crate::error::Error;
use crate::manifest::{ArchiveName, Kind, Manifest};
use crate::place::{Listing, Place};

/// The source of the erasures and legal holds that came after the end of a restore.
#[derive(Debug)]
pub enum LaterErasures {
    /// Those that the restored backup itself records after that position.
    OfSameBackup,
    /// Those of a newer backup of the same log. The restore fails unless it can remove every copy
    /// that their jobs remove.
    OfNewerBackup {
        /// Its location.
        place: Place,
        /// The backup.
        manifest: Box<Manifest>,
    },
    /// None. Events that were erased later have their content again, if the backup has it.
    Ignored,
}

impl LaterErasures {
    /// Finds a newer backup by its id in `place`, by `LOCATION/ID`, or as the latest one in a location.
    ///
    /// # Errors
    /// [`Error::NotFound`] if there is no such backup, or a location cannot be read.
    pub async fn of_backup(place: &Place, name: &str) -> Result<LaterErasures, Error> {
        let name = name.trim_end_matches('/');
        let (place, id) = if place.backups().await?.iter().any(|own| own.id == name) {
            (Place::open(&place.location())?, Some(name))
        } else if !Place::open(name)?.backups().await?.is_empty() {
            (Place::open(name)?, None)
        } else {
            match name.rsplit_once('/') {
                Some((location, id)) if !location.ends_with('/') => {
                    (Place::open(location)?, Some(id))
                }
                Some(_) | None => {
                    return Err(Error::NotFound(format!(
                        "{name} is neither a complete backup in {} nor a location with one",
                        place.name("")
                    )));
                }
            }
        };
        let manifest = Box::new(place.backup(id).await?);
        if let Some(gap) = manifest.gap() {
            return Err(Error::damaged(place.name(&manifest.id), gap));
        }
        Ok(LaterErasures::OfNewerBackup { place, manifest })
    }
}

/// Backups with erasures or legal holds that a restore would not apply. They are named as for
/// [`LaterErasures::of_backup`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Unapplied {
    /// The latest backup of the same log, if any has later ones. That includes a cluster which was
    /// restored from all of it.
    pub same_cluster: Option<String>,
    /// A later backup of a cluster that has only the first part of the same log, and has erased an event
    /// of that part. Its positions name other events afterwards, so a restore cannot apply its erasures.
    pub diverged_cluster: Option<String>,
    /// What is wrong with a backup that may be later and whose manifest cannot be read, or with an
    /// archive that has a gap or cannot be reached. It may record any erasure.
    pub unreadable: Option<String>,
}

/// Looks for erasures and legal holds after the end of `newest`, which is in `newest_place`. It searches that
/// location, the `place` of the restored backup, and that of the archive which the cluster was writing when it
/// took its latest backup in them.
///
/// # Errors
/// `place` or `newest_place` cannot be read.
pub async fn find_unapplied(
    place: &Place,
    newest_place: &Place,
    newest: &Manifest,
) -> Result<Unapplied, Error> {
    let mut listings = vec![(place, place.listing().await?)];
    if newest_place.location() != place.location() {
        listings.push((newest_place, newest_place.listing().await?));
    }

    let archive_place;
    let mut unreachable = None;
    let found = listings.iter().flat_map(|(_, listing)| &listing.complete);
    if let Some(archive) = last_archive(newest, found) {
        match open_archive(&archive).await {
            Ok((opened, listing)) => {
                archive_place = opened;
                listings.push((&archive_place, listing));
            }
            Err(error) => {
                let ArchiveName { location, id } = archive;
                let mut problem =
                    format!("The cluster had the archive {id} in {location}: {error}");
                if let Some(cause) = std::error::Error::source(&error) {
                    problem += &format!(": {cause}");
                }
                unreachable = Some(problem);
            }
        }
    }

    for (searched, listing) in listings {
        let mut unapplied = find_in(searched, listing, newest_place, newest).await;
        if searched.location() != place.location() {
            unapplied.same_cluster = unapplied.same_cluster.map(|id| searched.name(&id));
            unapplied.diverged_cluster = unapplied.diverged_cluster.map(|id| searched.name(&id));
        }
        if unapplied != Unapplied::default() {
            return Ok(unapplied);
        }
    }
    Ok(Unapplied {
        unreadable: unreachable,
        ..Unapplied::default()
    })
}

/// Returns the archive that the latest backup of a cluster names, unless that backup ends before `newest`.
fn last_archive<'a>(
    newest: &Manifest,
    found: impl Iterator<Item = &'a Manifest>,
) -> Option<ArchiveName> {
    let is_later_backup = |manifest: &&Manifest| {
        let is_of_same_cluster = manifest.cluster == newest.cluster;
        is_of_same_cluster && manifest.kind == Kind::Full && manifest.through > newest.through
    };
    let later = found.filter(is_later_backup);
    match later.max_by_key(|manifest| manifest.through) {
        Some(latest) => latest.continued_in.clone(),
        None => newest.continued_in.clone(),
    }
}

/// Lists the location of an archive. Fails unless the archive is there.
async fn open_archive(archive: &ArchiveName) -> Result<(Place, Listing), Error> {
    let place = Place::open_existing(&archive.location)?;
    let listing = place.listing().await?;
    if !listing.complete.iter().any(|found| found.id == archive.id) {
        return Err(Error::NotFound("it is not there".to_owned()));
    }
    Ok((place, listing))
}

/// Searches the listing of one location. The result has the ids of backups in it.
async fn find_in(
    place: &Place,
    mut listing: Listing,
    newest_place: &Place,
    newest: &Manifest,
) -> Unapplied {
    let unreadable = listing.take_unreadable_since(&newest.id);
    let (same_cluster, other_clusters): (Vec<_>, Vec<_>) = listing
        .complete
        .into_iter()
        .partition(|manifest| manifest.cluster == newest.cluster);

    let mut unapplied = Unapplied {
        unreadable: unreadable.map(|error| error.to_string()),
        ..Unapplied::default()
    };
    for manifest in &same_cluster {
        if let Some(gap) = manifest.gap() {
            unapplied.unreadable = Some(format!("{}: {gap}", place.name(&manifest.id)));
        }
    }
    let has_later_records = same_cluster.iter().any(|manifest| {
        let last = manifest.last_of();
        last.erasure.max(last.hold) > newest.through
    });
    if has_later_records {
        let latest = same_cluster.iter().max_by_key(|manifest| manifest.through);
        unapplied.same_cluster = latest.map(|manifest| manifest.id.clone());
    }
    for other in other_clusters {
        if other.ended_ticks() <= newest.ended_ticks() {
            continue;
        }
        let erasure = other.last_of().erasure;
        let may_be_successor = newest.through > 0 && erasure > newest.through;
        if let Some(gap) = other.gap() {
            unapplied.unreadable = Some(format!("{}: {gap}", place.name(&other.id)));
        } else if may_be_successor && plan::check_same_log(newest, place, &other).await.is_ok() {
            unapplied.same_cluster = Some(other.id);
        } else if erasure > 0 {
            match erases_shared_event(place, &other, newest_place, newest).await {
                Ok(true) => unapplied.diverged_cluster = Some(other.id),
                Ok(false) => {}
                Err(error) => unapplied.unreadable = Some(error.to_string()),
            }
        }
    }
    unapplied
}

/// True if `other` has erased an event that is also in the log of `own`, and that `own` has not erased.
async fn erases_shared_event(
    other_place: &Place,
    other: &Manifest,
    own_place: &Place,
    own: &Manifest,
) -> Result<bool, Error> {
    let own_ledger = Ledger::read(own_place, own, own.through, own.through).await?;
    let other_ledger = Ledger::read(other_place, other, other.through, other.through).await?;
    let Some(position) = other_ledger.first_erased_beyond(&own_ledger) else {
        return Ok(false);
    };

    // Two logs that differ at one position differ at all later ones.
    let own_hash = plan::hash_at(own_place, own, position).await?;
    Ok(own_hash.is_some() && own_hash == plan::hash_at(other_place, other, position).await?)
}

/// What a restore has done about erasures and legal holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// The erasures that it has recorded or extended in the new log, in their original order.
    pub erasures: Vec<AppliedErasure>,
    /// The erasures of restored events whose job had not finished in the backup, or that the archive had not
    /// followed. Derived copies can be served until the job has finished in the new cluster.
    pub unfinished: Vec<Uuid>,
    /// The number of erased events that came after the end of the restore. It has recorded their ids, so
    /// that an import does not bring them back.
    pub unrestored_events: u64,
    /// The names of the holds that it has lifted, because the old cluster had lifted them.
    pub lifted_holds: Vec<String>,
    /// The names of the holds that it has placed, because the old cluster had placed them.
    pub placed_holds: Vec<String>,
    /// True if the old cluster ran a scavenge after a part of the restored log was backed up, so that
    /// the erasures may not list every derived copy in it.
    pub may_miss_scavenged_copies: bool,
}

/// An erasure that a restore has applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedErasure {
    /// Its id, which is the same in both clusters.
    pub id: Uuid,
    /// The number of events that the restore has redacted for it, including derived copies.
    pub events: u64,
    /// The streams that the restore has deleted for it.
    pub deleted_streams: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_backup_of_the_cluster_names_its_archive() {
        let backup = |cluster: &str, through, location: Option<&str>| Manifest {
            through,
            continued_in: location.map(|location| ArchiveName {
                location: location.into(),
                id: "archive".into(),
            }),
            ..Manifest::empty("id".into(), Kind::Full, cluster.into())
        };
        let found = [
            backup("own", 10, None),
            backup("own", 20, Some("first")),
            backup("own", 30, Some("second")),
            backup("other", 40, Some("foreign")),
        ];
        let location = |newest: &Manifest| {
            let archive = last_archive(newest, found.iter());
            archive.map(|archive| archive.location)
        };
        for newest in &found[..3] {
            assert_eq!(location(newest).as_deref(), Some("second"));
        }

        let mut archive = backup("own", 35, None);
        archive.kind = Kind::Archive;
        assert_eq!(location(&archive), None);
    }
}
