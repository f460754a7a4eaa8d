//! Verification of a backup, from its first to its last event.
//!
//! It checks the checksums of every file and record, that positions have no gaps, and the chain
//! hash at the end of each file, recomputed from the start of the log.

use crate::FileError;
use crate::error::Error;
use crate::manifest::Manifest;
use crate::place::{Place, fetch};
use crate::segment::{self, Reached};
use annals_segments::states;

/// The result of a verification.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifyReport {
    /// Files.
    pub files: u64,
    /// Bytes of them.
    pub file_bytes: u64,
    /// The end of the records.
    pub reached: Reached,
    /// Events of which only the stubs are left.
    pub reclaimed: u64,
}

/// Verifies a backup. `on_progress` is called after each file with its last position.
///
/// # Errors
/// The first problem that was found.
pub async fn verify(
    place: &Place,
    manifest: &Manifest,
    mut on_progress: impl FnMut(u64),
) -> Result<VerifyReport, Error> {
    let mut verified = VerifyReport {
        files: 0,
        file_bytes: 0,
        reached: Reached::START,
        reclaimed: 0,
    };
    if let Some(gap) = manifest.gap() {
        return Err(Error::damaged(place.name(&manifest.id), gap));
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
    Ok(verified)
}
