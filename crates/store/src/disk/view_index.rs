//! The entries of the indexes that projections declare.
//!
//! An entry is a key without a value: projection ‖ generation ‖ index ‖ [index key] ‖ partition.
//!
//! # Invariants
//! - The entries are exactly those that the stored views name ([`crate::reads::views`]). They are written in
//!   the same batch as their view, so every snapshot has both or neither.
//! - Entries are never copied from another node or from a backup. They are derived from the views.
//!
//! [index key]: annals_core::projection::schema::index_key

use annals_core::projection::IndexKeys;
use annals_core::projection::schema::index_key;
use rocksdb::WriteBatch;

use crate::disk::database::Handle;
use crate::format::keys::GENERATION_PREFIX_LEN;

/// Returns the entry for one key of the view with the key `view`.
pub(crate) fn entry(view: &[u8], index: u8, key: &[u8]) -> Vec<u8> {
    let (generation, rest) = view.split_at(GENERATION_PREFIX_LEN);
    // The partition follows the kind of the view.
    [generation, &[index], key, &rest[1..]].concat()
}

/// Splits an entry into its index key and its partition. Returns `None` if it is malformed.
pub(crate) fn split(entry: &[u8]) -> Option<(&[u8], &[u8])> {
    index_key::split_key(entry.get(GENERATION_PREFIX_LEN + 1..)?)
}

/// Replaces the entries of the view with the key `view`. Those that stay the same are not written.
pub(crate) fn update(
    column: Handle<'_>,
    batch: &mut WriteBatch,
    view: &[u8],
    before: &IndexKeys,
    after: &IndexKeys,
) {
    for (index, key) in before.iter() {
        if !after.iter().any(|kept| kept == (index, key)) {
            batch.delete_cf(column, entry(view, index, key));
        }
    }
    for (index, key) in after.iter() {
        if !before.iter().any(|existing| existing == (index, key)) {
            batch.put_cf(column, entry(view, index, key), b"");
        }
    }
}
