//! The backups of the old cluster, which a restore records in the new log.
//!
//! They have the restored events, so the report of every later erasure must list them. The restored log has no
//! report of the backup that it came from, because a backup is reported after its last event.

use std::collections::BTreeSet;

use annals_core::backup::{Completed, Inherited};
use uuid::Uuid;

use super::LaterErasures;
use super::ledger::Ledger;
use crate::error::Error;
use crate::manifest::Manifest;
use crate::place::Place;

/// Bounds the size of a report. An erasure that is left out lists the backup needlessly.
const ERASURES_MAX: usize = 10_000;

/// The backups that a restore has found.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// A report for each of them. The restored log may have some of these already.
    pub(super) reports: Vec<Completed>,
    /// The clusters that took them.
    pub(super) clusters: BTreeSet<Uuid>,
}

/// Returns the backups in the location of the restore, and that of `later`. The ledger
/// comes from the cluster of `later`, if that names a backup.
///
/// Backups of other clusters are included, because restores and recoveries give the same events a new cluster id.
///
/// # Errors
/// The location cannot be read.
pub(super) async fn find(
    place: &Place,
    restored: &Manifest,
    later: &LaterErasures,
    ledger: &Ledger,
    end: u64,
) -> Result<Found, Error> {
    let in_location = place.listing().await?.complete;
    let mut backups = Vec::from_iter(in_location.iter().map(|manifest| (place, manifest)));

    let mut source_of_ledger = restored;
    if let LaterErasures::OfNewerBackup { place, manifest } = later {
        backups.push((place, manifest));
        source_of_ledger = manifest;
    }

    let mut found = Found::default();
    for (place, manifest) in backups {
        let is_of_old_cluster = manifest.cluster == restored.cluster;
        let is_of_ledger = manifest.cluster == source_of_ledger.cluster;

        // Any other cluster may lack the erasures of the restored log, however late its backup is.
        let mut started_at = 0;
        if is_of_old_cluster || is_of_ledger {
            started_at = manifest.started_at.unwrap_or(0);
        }
        let mut inherited = Inherited {
            has_other_events: !is_of_old_cluster || manifest.through > end,
            after_erasures: Vec::new(),
        };
        if is_of_ledger {
            inherited.after_erasures = erasures_finished_between(ledger, end, started_at);
        }

        // In the new log, the backup precedes every new event.
        found.reports.push(Completed {
            started_at: Some(started_at.min(end)),
            inherited: Some(inherited),
            ..manifest.to_report(place)
        });

        // A damaged manifest of another backup must not prevent the restore. Its backup is listed anyway.
        found
            .clusters
            .extend(Uuid::parse_str(&manifest.cluster).ok());
    }
    Ok(found)
}

/// Returns the erasures whose content the old cluster lost after one position, and at or before another.
fn erasures_finished_between(ledger: &Ledger, after: u64, through: u64) -> Vec<Uuid> {
    let mut ids = Vec::new();
    for erasure in &ledger.erasures {
        let is_between = erasure
            .clean_after
            .is_some_and(|position| after < position && position <= through);
        if is_between && ids.len() < ERASURES_MAX {
            ids.push(erasure.started.id);
        }
    }
    ids
}
