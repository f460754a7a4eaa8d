//! The flags and the output of `annals backup restore` that concern erasures and legal holds.

use std::io;

use annals_backup::erasures::{self, Applied, LaterErasures};
use annals_backup::{Manifest, Place};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::failure::Failure;
use crate::output;

/// Flags that choose the later erasures to apply.
#[derive(clap::Args)]
pub(crate) struct ErasureFlags {
    /// Apply the erasures and legal holds that this newer backup records: its id, LOCATION/ID, or
    /// a location for the latest backup in it.
    #[arg(long, value_name = "NEWER_BACKUP")]
    erasures_from: Option<String>,
    /// Do not apply erasures and legal holds from after the last restored event, or from after the
    /// backup of --erasures-from. The node will serve the erased data.
    #[arg(long)]
    ignore_later_erasures: bool,
}

/// Later erasures and legal holds that a restore has applied.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AppliedErasures {
    /// The erasures.
    erasures: Vec<AppliedErasure>,
    /// Ids of the erasures whose job had not finished. Derived copies remain until it has.
    unfinished: Vec<Uuid>,
    /// True if the erasures may not list derived copies that the old cluster had scavenged. Such
    /// copies remain until the jobs have run again.
    may_miss_scavenged_copies: bool,
    /// Number of erased events that came after the restored ones. Their ids were recorded, so that an
    /// import does not bring them back.
    unrestored_events: u64,
    /// Names of the legal holds that were lifted.
    lifted_holds: Vec<String>,
    /// Names of the legal holds that were placed.
    placed_holds: Vec<String>,
}

/// An erasure that a restore has applied.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AppliedErasure {
    /// Id of the erasure, as in the old cluster.
    id: Uuid,
    /// Number of events that were redacted, including derived copies.
    events: u64,
    /// The streams that were deleted.
    deleted_streams: Vec<String>,
}

impl ErasureFlags {
    /// Returns the erasures that a restore of a backup applies.
    ///
    /// # Errors
    /// The location has a backup that has more or may have more, and the flags do not say what to
    /// do (exit code 2).
    pub(super) async fn choose(
        &self,
        place: &Place,
        restored: &Manifest,
    ) -> Result<LaterErasures, Failure> {
        let later = match &self.erasures_from {
            Some(name) => LaterErasures::of_backup(place, name).await?,
            None if self.ignore_later_erasures => LaterErasures::Ignored,
            None => LaterErasures::OfSameBackup,
        };
        if self.ignore_later_erasures {
            eprintln!(
                "warning: later erasures and legal holds are not applied, so the node may serve erased data"
            );
            return Ok(later);
        }

        let (newest_place, newest) = match &later {
            LaterErasures::OfNewerBackup { place, manifest } => (place, &**manifest),
            LaterErasures::OfSameBackup | LaterErasures::Ignored => (place, restored),
        };
        let unapplied = erasures::find_unapplied(place, newest_place, newest).await?;
        if let Some(id) = unapplied.same_cluster {
            return Err(Failure::usage(format!(
                "backup {id} records erasures or legal holds that came after backup {}: apply them with \
                 --erasures-from {id}, or pass --ignore-later-erasures to restore the erased data",
                newest.id
            )));
        }
        if let Some(problem) = unapplied.unreadable {
            // On its own, that option would also drop what the backup records after the end of the restore.
            let mut options = "--ignore-later-erasures".to_owned();
            if newest.gap().is_none() && newest.through >= restored.through {
                options = format!(
                    "--erasures-from {} {options}",
                    newest_place.name(&newest.id)
                );
            }
            return Err(Failure::usage(format!(
                "an unreadable backup or archive may record erasures or legal holds that came after backup {}. \
                 {problem}. If you have it elsewhere, name that location with --erasures-from. If it is lost, pass \
                 {options}, and repeat the later ones in the restored cluster",
                newest.id
            )));
        }
        if let Some(id) = unapplied.diverged_cluster {
            return Err(Failure::usage(format!(
                "backup {id} is of a cluster that continued from an earlier point of the same log, and has erased events \
                 that backup {} still has. Restore {id} instead, or pass --ignore-later-erasures and repeat its erasures \
                 in the restored cluster",
                restored.id
            )));
        }
        Ok(later)
    }
}

impl From<Applied> for AppliedErasures {
    fn from(applied: Applied) -> Self {
        let erasures = applied.erasures.into_iter().map(|erasure| AppliedErasure {
            id: erasure.id,
            events: erasure.events,
            deleted_streams: erasure.deleted_streams,
        });
        AppliedErasures {
            erasures: erasures.collect(),
            unfinished: applied.unfinished,
            may_miss_scavenged_copies: applied.may_miss_scavenged_copies,
            unrestored_events: applied.unrestored_events,
            lifted_holds: applied.lifted_holds,
            placed_holds: applied.placed_holds,
        }
    }
}

/// Prints what a restore has added to the log.
pub(super) fn print(applied: &Applied, later: &LaterErasures) -> io::Result<()> {
    for name in &applied.lifted_holds {
        output::line(&format!("hold     {name:?} lifted, as in the old cluster"))?;
    }
    for erasure in &applied.erasures {
        let mut line = format!(
            "erasure  {}: {} events redacted",
            erasure.id, erasure.events
        );
        for stream in &erasure.deleted_streams {
            line.push_str(&format!(", stream {stream:?} deleted"));
        }
        output::line(&line)?;
    }
    if applied.erasures.is_empty() && matches!(later, LaterErasures::OfNewerBackup { .. }) {
        output::line("erasure  no later one redacts a restored event")?;
    }
    if applied.unrestored_events > 0 {
        output::line(&format!(
            "erasure  {} later events were erased, and cannot be imported",
            applied.unrestored_events
        ))?;
    }
    for name in &applied.placed_holds {
        output::line(&format!("hold     {name:?} placed, as in the old cluster"))?;
    }
    Ok(())
}

/// Warns of copies of erased content that the restored node has until a job removes them.
pub(super) fn warn_about_copies(applied: &Applied) {
    for id in &applied.unfinished {
        eprintln!(
            "warning: the job of erasure {id} had not finished, or its result had not reached the archive. The node \
             runs it again, and can serve copies of the erased data meanwhile: run `annals erasure show {id} --wait` \
             before you admit clients"
        );
    }
    if applied.may_miss_scavenged_copies {
        eprintln!(
            "warning: the old cluster may have run a scavenge since these files were written, so its erasures may \
             not list every copy that they have, such as old parked events. The node removes those when it starts: run `annals \
             erasure show ID --wait` for each erasure before you admit clients"
        );
    }
}
