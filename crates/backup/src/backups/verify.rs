//! Verification of a backup, from its first to its last event.
//!
//! It checks the checksums of every file and record, that positions have no gaps, and the chain
//! hash at the end of each file, recomputed from the start of the log. So a backup and its
//! ancestors form one log.

use crate::FileError;
use crate::error::Error;
use crate::manifest::Manifest;
use crate::place::{Place, fetch};
use crate::segment::{self, Reached};
use annals_segments::states;

/// The result of a verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifyReport {
    /// The backups, the full one first.
    pub backups: Vec<String>,
    /// Files.
    pub files: u64,
    /// Bytes of them.
    pub file_bytes: u64,
    /// The end of the records.
    pub reached: Reached,
    /// Events of which only the stubs are left.
    pub reclaimed: u64,
}

/// Verifies a chain of backups. `on_progress` is called after each file with its last position.
///
/// # Errors
/// The first problem that was found.
pub async fn verify(
    place: &Place,
    lineage: &[Manifest],
    mut on_progress: impl FnMut(u64),
) -> Result<VerifyReport, Error> {
    let backups = lineage.iter().map(|manifest| manifest.id.clone()).collect();
    let mut verified = VerifyReport {
        backups,
        files: 0,
        file_bytes: 0,
        reached: Reached::START,
        reclaimed: 0,
    };
    for manifest in lineage {
        if let Some(gap) = manifest.gap() {
            return Err(Error::damaged(place.name(&manifest.id), gap));
        }
        let (position, hash) = manifest.begins()?;
        if position != verified.reached.position || hash != verified.reached.hash {
            return Err(Error::damaged(
                &manifest.id,
                "it does not start where the previous backup ends",
            ));
        }
        for index in 0..manifest.segments.len() {
            let (segment, file) = fetch(place, manifest, index).await?;
            let from = verified.reached;
            let read = tokio::task::spawn_blocking(move || {
                let mut stubs = 0;
                let reached = segment::read::<Error>(&segment, &file, from, |record, _| {
                    stubs += u64::from(record.is_reclaimed());
                    Ok(())
                });
                reached.map(|reached| (reached, stubs, file.len() as u64))
            });
            let (reached, stubs, bytes) = read.await.map_err(|_| Error::Cancelled)??;
            verified.reached = reached;
            verified.reclaimed += stubs;
            verified.files += 1;
            verified.file_bytes += bytes;
            on_progress(reached.position.get());
        }
        if manifest.through_hash != verified.reached.hash.to_string() {
            let Reached { position, hash, .. } = verified.reached;
            return Err(FileError::Diverged {
                position,
                expected: manifest.through_hash.clone(),
                found: hash,
            }
            .into());
        }
        for copy in manifest.state_copies() {
            for (index, file) in copy.states.iter().enumerate() {
                match states::read(place, &copy, index).await {
                    // The leader has deleted this copy since the archive was listed.
                    Err(FileError::Missing { .. }) if manifest.archive.is_some() => break,
                    read => read?,
                };
                verified.files += 1;
                verified.file_bytes += file.file_bytes;
            }
        }
    }
    Ok(verified)
}
