//! Listing streams and categories by name.

use annals_core::{Head, StreamName};
use bytes::Bytes;

use crate::disk::database::reading;
use crate::error::Error;
use crate::format::heads::StreamHead;
use crate::format::keys::{self, Column, Key, ListKind};
use crate::format::record::Corruption;
use crate::state::State;

impl State {
    /// See [`crate::Store::list_categories`] and [`crate::Store::list_types`].
    pub(crate) fn list_names(
        &self,
        kind: ListKind,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> Result<Vec<String>, Error> {
        let (from, to) = bounds(kind, prefix, after);
        let mut found = Vec::new();
        let mut heads = self.database.scan(Column::Heads, &from, &to, 0);
        heads.seek_to_first();
        while found.len() < limit
            && let Some(key) = heads.key()
        {
            found.push(String::from_utf8_lossy(&key[1..]).into_owned());
            heads.next();
        }
        heads.status().map_err(reading).map(|()| found)
    }

    /// See [`crate::Store::list_streams`].
    pub(crate) fn list_streams(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
        system: bool,
    ) -> Result<Vec<(StreamName, Head)>, Error> {
        let (mut from, to) = bounds(ListKind::Stream, prefix, after);
        let mut found = Vec::new();
        let mut heads = self.database.scan(Column::Heads, &from, &to, 0);
        heads.seek_to_first();
        while found.len() < limit {
            let Some((key, value)) = heads.item() else {
                heads.status().map_err(reading)?;
                break;
            };
            let name = &key[1..];
            if !system && name.first() == Some(&b'$') {
                // Past all of them at once: `%` is the byte after `$`.
                keys::head(ListKind::Stream, b"%", &mut from);
                heads.seek(&from);
                continue;
            }
            let corrupt = |source| {
                Error::corrupt(
                    Key::Head(ListKind::Stream, Bytes::copy_from_slice(name)),
                    source,
                )
            };
            let stream = StreamName::from_utf8(Bytes::copy_from_slice(name))
                .map_err(|_| corrupt(Corruption::Invalid("its stream name is invalid")))?;
            let head = StreamHead::decode(value).map_err(corrupt)?;
            found.push((stream, head.head));
            heads.next();
        }
        Ok(found)
    }
}

/// Returns the key range of the heads with a prefix that come after a name. The end is exclusive.
fn bounds(kind: ListKind, prefix: &str, after: &str) -> (Vec<u8>, Vec<u8>) {
    let mut from = Vec::new();
    let mut to = Vec::new();
    keys::head(kind, prefix.max(after).as_bytes(), &mut from);
    if !after.is_empty() && after >= prefix {
        // The first name that follows `after` itself.
        from.push(0);
    }
    // Names hold no byte above 0xF4, so that this follows all of them.
    keys::head(kind, prefix.as_bytes(), &mut to);
    to.push(0xff);
    (from, to)
}
