//! Reads that are consistent with one log position.
//!
//! While entries are applied, two reads may see different states, such as a tail and a newer head.
//! To return a stream as of position P, both must come from the same state. The applied state and
//! the delta are read under one lock, so they are consistent. A head that is not in the delta has
//! settled earlier, and is consistent too unless the delta settles during the lookup. That is rare,
//! and the lookup is then repeated.

use annals_core::{Head, Position, StreamName, Timestamp};

use crate::disk::database::Reach;
use crate::error::Error;
use crate::format::heads::StreamHead;
use crate::format::keys;
use crate::reads::index::IndexName;
use crate::reads::read::StreamView;
use crate::state::State;

/// A stream as of one log position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamSnapshot {
    /// The tail of the log that the view reflects.
    pub as_of: Position,
    /// The visible part of the stream.
    pub view: StreamView,
    /// The head of the stream that this one describes, where it is a
    /// metastream.
    pub described: Option<Head>,
}

impl State {
    /// See [`crate::Store::snapshot`].
    pub(crate) fn snapshot(
        &self,
        stream: &StreamName,
        now: Timestamp,
    ) -> Result<StreamSnapshot, Error> {
        let key = keys::stream_head(stream);
        let described_key = stream
            .described()
            .map(|described| keys::stream_head(&described));
        loop {
            let (read_point, (head, described)) = self.read_point(|delta| {
                let newest = |key: &Vec<u8>| delta.streams.get(&key[..]).cloned();
                (newest(&key), described_key.as_ref().map(newest))
            });
            let head = self.head_or_settled(head, &key)?;
            let described = match (described, &described_key) {
                (Some(newest), Some(key)) => Some(self.head_or_settled(newest, key)?),
                _ => None,
            };
            if !self.has_settled_since(&read_point) {
                let view = StreamView::new(stream, head, now.max(read_point.totals.newest_time));
                return Ok(StreamSnapshot {
                    as_of: read_point.totals.tail,
                    view,
                    described,
                });
            }
        }
    }

    fn head_or_settled(&self, newest: Option<StreamHead>, key: &[u8]) -> Result<Head, Error> {
        let known = match newest {
            Some(newest) => Some(newest),
            None => self.settled_stream(key, Reach::Disk)?,
        };
        Ok(known.map_or_else(Head::default, |known| known.head))
    }

    /// See [`crate::Store::try_snapshot`].
    pub(crate) fn try_snapshot(
        &self,
        stream: &StreamName,
        now: Timestamp,
    ) -> Option<StreamSnapshot> {
        let key = keys::stream_head(stream);
        let described_key = stream
            .described()
            .map(|described| keys::stream_head(&described));
        let (read_point, (head, described)) = self.read_point(|delta| {
            let newest = |key: &Vec<u8>| delta.streams.get(&key[..]).cloned();
            (newest(&key), described_key.as_ref().map(newest))
        });
        let head = head.or_else(|| self.streams.get(&key))?.head;
        let described = match (described, &described_key) {
            (Some(newest), Some(key)) => Some(newest.or_else(|| self.streams.get(key))?.head),
            _ => None,
        };
        let view = StreamView::new(stream, head, now.max(read_point.totals.newest_time));
        let snapshot = StreamSnapshot {
            as_of: read_point.totals.tail,
            view,
            described,
        };
        (!self.has_settled_since(&read_point)).then_some(snapshot)
    }

    /// See [`crate::Store::index_snapshot`].
    pub(crate) fn index_snapshot(&self, index: &IndexName) -> Result<(Position, u64), Error> {
        let key = index.key();
        loop {
            let (read_point, newest) =
                self.read_point(|delta| delta.indexes.get(&key[..]).copied());
            let known = match newest {
                Some(newest) => Some(newest),
                None => self.settled_index(&key, Reach::Disk)?,
            };
            if !self.has_settled_since(&read_point) {
                return Ok((read_point.totals.tail, known.map_or(0, |head| head.count)));
            }
        }
    }
}
