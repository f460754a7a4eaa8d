//! The views that one entry changes: by steps, and by the inline projections that fold its events.
//!
//! They gather here, so that each is written once, and an inline projection finds what the events
//! before have left.
//!
//! After a catch-up, a view may be ahead of the entry that is being applied ([`crate::reads::views`]). Its
//! position shows that, and it is then left unchanged. A view that was removed later has no
//! position. It is created and removed again before any reader can see it.
//!
//! Index entries follow from the difference between the keys that the database has for a view and
//! those with which it is written. So a view that is left unchanged keeps its entries.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use annals_core::Position;
use annals_core::conventions::CategoryRule;
use annals_core::projection::inline::{Document, InlineEvent, ScannedEvent};
use annals_core::projection::{Folded, Id, IndexKeys, Inline, Projection, Schema, View};
use rocksdb::WriteBatch;

use crate::disk::database::{Database, Reach};
use crate::disk::{stored_views, view_index};
use crate::error::Error;
use crate::format::keys::{self, Column};
use crate::format::record::Record;

/// Views that are not written yet.
pub(crate) struct ViewWrites<'d> {
    database: &'d Database,
    reach: Reach,
    /// By key.
    pending: BTreeMap<Vec<u8>, Pending>,
    /// Operations of inline projections that did nothing.
    missed: BTreeMap<Id, u64>,
}

/// A view that the entry changes.
struct Pending {
    /// The position of what changed it last.
    position: Position,
    view: PendingView,
    /// The index keys for which the database has entries.
    stored_keys: IndexKeys,
}

enum PendingView {
    /// None removes it.
    Whole(Option<View>, IndexKeys),
    /// It has the schema of its projection, if that has indexes.
    Inline(Document, Option<Arc<Schema>>),
}

/// Returns the view of a document, and its index keys.
fn view_of(document: &Document, schema: Option<&Schema>) -> (Option<View>, IndexKeys) {
    let state = document.encode();
    let keys = schema.map(|schema| schema.index_keys(&state));
    let view = View {
        state,
        result: None,
    };
    (Some(view), keys.unwrap_or_default())
}

impl<'d> ViewWrites<'d> {
    pub(crate) fn new(database: &'d Database, reach: Reach) -> Self {
        ViewWrites {
            database,
            reach,
            pending: BTreeMap::new(),
            missed: BTreeMap::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Forgets the views from one key to another, the second exclusive.
    pub(crate) fn forget(&mut self, from: &[u8], to: &[u8]) {
        self.pending
            .retain(|key, _| !(from..to).contains(&key.as_slice()));
    }

    /// Adds the views of a step. `may_be_later` is true while stored ones may be later than it.
    pub(crate) fn step(&mut self, folded: Folded, may_be_later: bool) -> Result<(), Error> {
        let Folded {
            projection,
            generation,
            position,
            views,
            keys: key_changes,
            failures,
            attaches: _,
        } = folded;
        let views = views
            .into_iter()
            .map(|(of, view)| (keys::view(projection, generation, of.as_bytes()), view));
        let failures = failures.into_iter().map(|(of, failure)| {
            let view = failure.map(|failure| View {
                state: failure.encode(),
                result: None,
            });
            (keys::failed(projection, generation, of.as_bytes()), view)
        });

        // Failed partitions have no index keys, and neither have views without an index.
        let mut key_changes = key_changes.into_iter();
        for (key, view) in views.chain(failures) {
            let change = key_changes.next().unwrap_or_default();
            let mut stored_keys = change.before;
            if may_be_later {
                let stored = stored(self.database, &key, self.reach)?;
                if stored.position > position {
                    continue;
                }
                // The view need not be the one from which the step started.
                stored_keys = stored.stored_keys;
            }

            let view = PendingView::Whole(view, change.after);
            match self.pending.entry(key) {
                // The database still has the keys from before the earlier command of this entry.
                Entry::Occupied(earlier) => {
                    let earlier = earlier.into_mut();
                    earlier.position = position;
                    earlier.view = view;
                }
                Entry::Vacant(new) => {
                    new.insert(Pending {
                        position,
                        view,
                        stored_keys,
                    });
                }
            }
        }
        Ok(())
    }

    /// Folds an event into those of these inline projections that select it.
    pub(crate) fn event(
        &mut self,
        projections: &[Arc<Projection>],
        record: &Record,
        categories: CategoryRule,
    ) -> Result<(), Error> {
        let stream = record.stream();
        let category = categories.category_of(stream);
        let event_type = record.event_type();
        let rules = projections
            .iter()
            .filter_map(|projection| projection.inline.as_deref());
        if rules
            .clone()
            .all(|inline| inline.handler(stream, category, event_type).is_none())
        {
            return Ok(());
        }

        let event = InlineEvent {
            stream,
            category,
            revision: record.revision().get(),
            position: record.position(),
            event_type,
            created: record.created(),
            created_by: record.created_by(),
            data: record.data_slice(),
            metadata: record.metadata_slice(),
        };
        let scanned = Inline::scan(rules, event);
        for projection in projections {
            self.fold(projection, &scanned)?;
        }
        Ok(())
    }

    fn fold(&mut self, projection: &Projection, scanned: &ScannedEvent<'_>) -> Result<(), Error> {
        let event = scanned.event();
        let Some(inline) = &projection.inline else {
            return Ok(());
        };
        let Some(handler) = inline.handler(event.stream, event.category, event.event_type) else {
            return Ok(());
        };
        let Some(partition) = inline.partition(scanned) else {
            *self.missed.entry(projection.id).or_default() += 1;
            return Ok(());
        };
        let key = keys::view(projection.id, projection.live.number, partition.as_bytes());
        let Pending { position, view, .. } = match self.pending.entry(key) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let stored = stored(self.database, new.key(), self.reach)?;
                new.insert(stored)
            }
        };
        if *position >= event.position {
            return Ok(());
        }
        let mut document = match view {
            PendingView::Whole(view, _) => view
                .as_ref()
                .map(|view| Document::decode(&view.state))
                .unwrap_or_default(),
            PendingView::Inline(document, _) => std::mem::take(document),
        };
        let missed = handler.fold(&mut document, scanned);
        *position = event.position;
        let schema = projection.indexed_schema(projection.live.number);
        *view = PendingView::Inline(document, schema.cloned());
        if missed > 0 {
            *self.missed.entry(projection.id).or_default() += missed;
        }
        Ok(())
    }

    /// Stores the empty documents of a projection as `{}` instead of removing them.
    ///
    /// This is for the events that are read from the store when a projection is attached. A node
    /// that catches up may have only their stubs, and could not remove the document again.
    pub(crate) fn keep_empty(&mut self, projection: &Projection) {
        let (from, to) = keys::generation(projection.id, projection.live.number);
        for (_, pending) in self.pending.range_mut(from..to) {
            if let PendingView::Inline(document, schema) = &pending.view {
                let (view, keys) = view_of(document, schema.as_deref());
                pending.view = PendingView::Whole(view, keys);
            }
        }
    }

    /// Puts the views and their index entries into a batch. Returns the operations that did nothing,
    /// by projection.
    pub(crate) fn put(self, batch: &mut WriteBatch) -> BTreeMap<Id, u64> {
        if self.pending.is_empty() {
            return self.missed;
        }
        let column = self.database.column(Column::Views);
        let indexes = self.database.column(Column::ViewIndexes);
        for (key, pending) in self.pending {
            let (view, keys) = match pending.view {
                PendingView::Whole(view, keys) => (view, keys),
                PendingView::Inline(document, _) if document.is_empty() => {
                    (None, IndexKeys::default())
                }
                PendingView::Inline(document, schema) => view_of(&document, schema.as_deref()),
            };
            if keys != pending.stored_keys {
                view_index::update(indexes, batch, &key, &pending.stored_keys, &keys);
            }
            match view {
                Some(view) => {
                    let value = stored_views::encode(&key, pending.position, &view, &keys);
                    batch.put_cf(column, key, value);
                }
                None => batch.delete_cf(column, key),
            }
        }
        self.missed
    }
}

/// Returns a view as the database has it.
fn stored(database: &Database, key: &[u8], reach: Reach) -> Result<Pending, Error> {
    let Some(value) = database.get_within(Column::Views, key, reach)? else {
        return Ok(Pending {
            position: Position::START,
            view: PendingView::Whole(None, IndexKeys::default()),
            stored_keys: IndexKeys::default(),
        });
    };
    let stored = stored_views::checked(key, &value)?;
    let keys = stored.index_keys();
    Ok(Pending {
        position: stored.position,
        view: PendingView::Whole(Some(stored.to_view()), keys.clone()),
        stored_keys: keys,
    })
}
