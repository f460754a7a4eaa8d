//! The index of tags: every tag of a record has its key.

use super::Problems;
use crate::disk::database::Database;
use crate::error::Error;
use crate::format::keys::{Column, Key};
use crate::format::record::Record;

/// Checks that each tag of a record has its key. Returns the number of its tags.
pub(super) fn verify_keys_of(
    database: &Database,
    record: &Record,
    problems: &mut Problems,
) -> Result<u64, Error> {
    let mut count = 0;
    for tag in record.tags() {
        count += 1;
        let key = Key::Tagged(tag.to_owned().into(), record.position());
        if database.get(Column::Tags, &key.encode())?.is_none() {
            problems.add(format!("{key} is missing"));
        }
    }
    Ok(count)
}
