//! Reads a file of an archive that the leader has replaced since the folder was listed.
//!
//! A long restore cannot start again whenever that happens. So the file's records are taken from the files that have
//! them now. The chain hash shows that they are the same, although more of them may be stubs.

use std::sync::{Arc, Mutex};

use annals_store::Record;
use bytes::Bytes;

use crate::error::Error;
use crate::manifest::{Manifest, Segment};
use crate::place::{Place, fetch_file};
use crate::segment::{self, Builder};

/// The records of the last replacement that was read. Hundreds of small files are replaced by one.
#[derive(Debug, Default)]
pub(crate) struct LastReplacement(Mutex<Arc<Vec<Record>>>);

/// Builds a file with the records of that with this index in the manifest. `None` if the archive lacks them.
pub(crate) async fn rebuild(
    place: &Place,
    manifest: &Manifest,
    index: usize,
) -> Result<Option<(Segment, Bytes)>, Error> {
    let missing = &manifest.segments[index];
    let mut builder = Builder::new(manifest.start_of(index)?)?;
    while builder.reached().position.get() < missing.last {
        let next = builder.reached().position.next().get();
        let Some(records) = records_around(place, &manifest.id, next).await? else {
            return Ok(None);
        };
        let start = records.partition_point(|record| record.position().get() < next);
        let end = records.partition_point(|record| record.position().get() <= missing.last);
        for record in &records[start..end] {
            builder.add_record(record)?;
        }
    }

    let reached = builder.reached();
    if reached.hash.to_string() != missing.hash {
        return Err(Error::Diverged {
            position: reached.position,
            expected: missing.hash.clone(),
            found: reached.hash,
        });
    }
    builder.finish()
}

/// Returns the records of the current file that has a position.
async fn records_around(
    place: &Place,
    folder: &str,
    position: u64,
) -> Result<Option<Arc<Vec<Record>>>, Error> {
    let last_replacement = || place.last_replacement.0.lock().expect("no holder panics");
    let cached = Arc::clone(&last_replacement());
    if cached
        .binary_search_by_key(&position, |record| record.position().get())
        .is_ok()
    {
        return Ok(Some(cached));
    }

    let mut missing_file = None;
    loop {
        let Some(current) = place.archive(folder).await? else {
            return Ok(None);
        };
        let index = current
            .segments
            .partition_point(|file| file.last < position);
        let Some(file) = current.segments.get(index).cloned() else {
            return Ok(None);
        };
        let content = match fetch_file(place, &current, &file.file, file.file_bytes).await {
            // The replacement was replaced too.
            Err(Error::Missing { .. }) if missing_file.as_ref() != Some(&file.file) => {
                missing_file = Some(file.file);
                continue;
            }
            fetched => fetched?,
        };
        let from = current.start_of(index)?;
        let records = segment::pick(file, content, from, |record, _| Some(record)).await?;
        let records = Arc::new(records);
        *last_replacement() = Arc::clone(&records);
        return Ok(Some(records));
    }
}
