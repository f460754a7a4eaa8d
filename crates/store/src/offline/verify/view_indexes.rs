//! The indexes of projections: every view has its entries, and every entry has its view.

use annals_core::projection::Schema;

use super::{Audience, Problems};
use crate::disk::database::Database;
use crate::disk::stored_views::StoredView;
use crate::disk::{stored_views, view_index};
use crate::error::Error;
use crate::format::keys::{self, Column, Key};
use crate::state::READAHEAD;

/// Checks that the keys of a view follow from its state. `schema` is `None` if it has no indexes.
pub(super) fn verify_keys(
    name: &Key,
    view: &StoredView<'_>,
    schema: Option<&Schema>,
    problems: &mut Problems,
) {
    let expected = schema.map(|schema| schema.index_keys(view.state));
    if view.index_keys() != expected.unwrap_or_default() {
        problems.add(format!("{name} has index keys that do not match its state"));
    }
}

/// Checks that each key of a view has its entry.
pub(super) fn verify_entries_of(
    database: &Database,
    name: &Key,
    view: &StoredView<'_>,
    problems: &mut Problems,
) {
    let keys = view.index_keys();
    for (index, key) in keys.iter() {
        let entry = view_index::entry(&name.encode(), index, key);
        match has_entry(database, &entry) {
            Ok(true) => {}
            Ok(false) => problems.add(format!("{name} is missing from index {index}")),
            Err(error) => problems.add_failure(&error),
        }
    }
}

fn has_entry(database: &Database, entry: &[u8]) -> Result<bool, Error> {
    Ok(database.get(Column::ViewIndexes, entry)?.is_some())
}

/// Checks that each entry is one that its view names.
pub(super) fn verify(database: &Database, problems: &mut Problems, audience: &mut dyn Audience) {
    let mut items = database.scan(Column::ViewIndexes, &[], &keys::VIEWS_END, READAHEAD);
    items.seek_to_first();
    let mut done = 0;
    while let Some(entry) = items.key() {
        if let Err(error) = verify_entry(database, entry, problems) {
            problems.add_failure(&error);
        }
        done += 1;
        audience.progress("index entries of projections", done, done);
        items.next();
    }
    if let Err(error) = items.status() {
        problems.add_error("cannot read all index entries of projections", &error);
    }
}

fn verify_entry(database: &Database, entry: &[u8], problems: &mut Problems) -> Result<(), Error> {
    let decoded = Key::decode(Column::ViewIndexes, entry);
    let (Some(Key::IndexEntry(id, generation, index, _)), Some((key, partition))) =
        (decoded, view_index::split(entry))
    else {
        problems.add(format!("the index entry {entry:?} is malformed"));
        return Ok(());
    };
    let name = Key::View(id, generation, partition.to_vec().into());
    let view_key = name.encode();
    let Some(value) = database.get(Column::Views, &view_key)? else {
        problems.add(format!("{name} does not exist, but is in index {index}"));
        return Ok(());
    };

    // A corrupt view was reported when the views were read.
    if let Ok(view) = stored_views::decode(&view_key, &value)
        && !view.index_keys().iter().any(|named| named == (index, key))
    {
        problems.add(format!("{name} has an outdated entry in index {index}"));
    }
    Ok(())
}
