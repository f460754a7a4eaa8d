//! The indexes as `apply` sees them: what was committed, and then the events of the current entry.

use annals_core::Position;

use super::Effects;
use crate::error::Error;
use crate::format::keys::{self, Column, ListKind};
use crate::format::record::Record;
use crate::reads::index::IndexName;

impl Effects<'_> {
    /// Notes the tags of a record. Their keys are written when the effects are sealed.
    #[inline]
    pub(super) fn add_to_tags(&mut self, record: &Record) {
        if !record.has_tags() {
            return;
        }
        for tag in record.tags() {
            self.tags.add(tag, record.position());
        }
    }

    /// Puts the keys of the added tags into the batch. They are sorted, because the memtable inserts a key
    /// faster if it is near the previous one.
    pub(super) fn put_tags(&mut self) {
        if self.tags.is_empty() {
            return;
        }
        let column = self.state.database.column(Column::Tags);
        let mut key = Vec::new();
        self.tags.visit_sorted(|tag, position| {
            keys::tagged_into(tag.as_bytes(), position, &mut key);
            self.batch.put_cf(column, &key, []);
        });
    }

    /// See [`annals_core::query::Indexes::newest_with_tag`].
    pub(crate) fn newest_with_tag(
        &self,
        tag: &str,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, Error> {
        if let Some(added) = self.tags.newest(tag, through) {
            return Ok(Some(added).filter(|added| *added > after));
        }
        let through = through.min(self.committed_tail());
        self.state.newest_with_tag(tag, after, through, self.reach)
    }

    /// See [`annals_core::query::Indexes::newest_of_type`].
    pub(crate) fn newest_of_type(
        &mut self,
        event_type: &str,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, Error> {
        keys::head(ListKind::EventType, event_type.as_bytes(), &mut self.key);
        if let Some(slot) = self.lists.indexes.get(self.key.as_slice()) {
            // The last run that starts at or before `through` has the newest entry up to there.
            let started = slot
                .runs
                .partition_point(|run| run.first_position() <= through);
            if let Some(run) = slot.runs[..started].last() {
                let added = run.last_position.min(through);
                return Ok(Some(added).filter(|added| *added > after));
            }
        }
        let through = through.min(self.committed_tail());
        if through <= after {
            return Ok(None);
        }
        self.state
            .newest_of_type(event_type, after, through, self.reach)
    }

    /// Returns the number of entries of an index.
    pub(crate) fn index_len(&self, index: &IndexName) -> Result<u64, Error> {
        let key = index.key();
        if let Some(slot) = self.lists.indexes.get(&key) {
            return Ok(slot.head.count);
        }
        let head = self.state.index_head(&key, self.reach)?;
        Ok(head.map_or(0, |head| head.count))
    }

    /// Returns the position of the last event before those that were added here.
    fn committed_tail(&self) -> Position {
        Position::new(self.totals.tail.get() - self.records.len() as u64)
    }
}
