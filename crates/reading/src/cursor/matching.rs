//! The events that match a query, and the index of a tag. Their entries are numbered by position.
//!
//! # Invariants
//! - An event is returned only if its own record matches, whatever the indexes say.
//! - The index of a tag ends with its newest event, so a cursor never passes a revision that does not exist
//!   yet.

use std::sync::Arc;

use annals_core::query::Query;
use annals_core::tag::Tag;
use annals_core::{Position, StreamName};
use annals_store::{Direction, IndexName, ListWatch, Record, Store};

use super::strict::may_list;
use super::{Cursor, List, Taken, up_to_failure};
use crate::{Error, Page, Sink, shows};

/// A subscription to a query with more lists than this is woken by every entry of the log instead.
const WATCHES_MAX: usize = 64;

/// The events that match a query, up to some position.
#[derive(Clone, Debug)]
pub(super) struct Matching {
    pub(super) query: Arc<Query>,
    form: Form,
    /// No entry is after this position.
    pub(super) tail: Position,
    /// The events and index entries that were examined so far.
    pub(super) examined: u64,
}

/// The way in which matching events are returned.
#[derive(Clone, Debug)]
enum Form {
    /// As by a read of their streams: only those that are visible and that the reader may read.
    Visible { fails_if_unreadable: bool },
    /// As by a read of the log.
    Logged,
    /// As the links of the stream `$tag-X`.
    Links {
        tag: Tag,
        name: StreamName,
        fails_if_unreadable: bool,
    },
}

impl Matching {
    /// Returns the visible events that match a query. The list is empty until [`Matching::end_at`].
    pub(super) fn of_query(query: Arc<Query>, fails_if_unreadable: bool) -> Matching {
        Matching {
            query,
            form: Form::Visible {
                fails_if_unreadable,
            },
            tail: Position::START,
            examined: 0,
        }
    }

    /// Returns the events of the log that have a tag.
    pub(super) fn of_log(tag: Tag) -> Matching {
        Matching {
            form: Form::Logged,
            ..Matching::of_query(Arc::new(Query::of_tag(tag)), false)
        }
    }

    /// Returns the stream of links to the events that have a tag.
    pub(super) fn of_links(tag: Tag, fails_if_unreadable: bool) -> Matching {
        let name = tag.stream();
        let query = Arc::new(Query::of_tag(tag.clone()));
        Matching {
            form: Form::Links {
                tag,
                name,
                fails_if_unreadable,
            },
            ..Matching::of_query(query, false)
        }
    }

    /// Lets the list end with the log at this position. Blocking.
    pub(super) fn end_at(&mut self, store: &Store, tail: Position) -> Result<(), Error> {
        self.tail = self.last_up_to(store, tail)?;
        Ok(())
    }

    /// Returns the position at which the list ends if the log ends at `tail`. Blocking.
    pub(super) fn last_up_to(&self, store: &Store, tail: Position) -> Result<Position, Error> {
        Ok(match &self.form {
            Form::Visible { .. } | Form::Logged => tail,
            Form::Links { tag, .. } => store.newest_with_tag(tag, tail)?.unwrap_or(Position::START),
        })
    }

    /// Returns the name of the stream of links, if that is what is read.
    pub(super) fn links(&self) -> Option<&StreamName> {
        match &self.form {
            Form::Links { name, .. } => Some(name),
            Form::Visible { .. } | Form::Logged => None,
        }
    }

    /// Returns watches of which each matching event wakes at least one. Empty if every entry matters.
    pub(super) fn watches(&self, store: &Store) -> Vec<ListWatch> {
        // A filtered subscription to the log also reports its progress without a match.
        if matches!(self.form, Form::Logged) {
            return Vec::new();
        }
        let mut watches = Vec::new();
        for item in self.query.items() {
            if let Some(tag) = item.tags.first() {
                watches.push(store.watch_tag(tag));
                continue;
            }
            if item.types.is_empty() || watches.len() + item.types.len() > WATCHES_MAX {
                return Vec::new();
            }
            for event_type in &item.types {
                let index = IndexName::EventType(event_type.as_str().to_owned());
                watches.push(store.watch_index(&index));
            }
        }
        watches
    }

    /// Puts a candidate on the page. False if it does not match, or is not for the reader.
    pub(super) fn show<S: Sink>(
        &self,
        page: &mut Page<'_, S>,
        record: &Record,
    ) -> Result<bool, S::Error> {
        if !self.matches(record) {
            return Ok(false);
        }
        match &self.form {
            Form::Links {
                name,
                fails_if_unreadable,
                ..
            } => {
                let is_shown = page.entry(name, record.position().get(), record)?;
                if !is_shown && *fails_if_unreadable {
                    fail_if_visible(page, record)?;
                }
                Ok(is_shown)
            }
            Form::Logged => page.event(record).map(|()| true),
            Form::Visible {
                fails_if_unreadable,
            } => {
                let stream = record.stream_name();
                if !page.hides(&stream, record)? {
                    return page.event(record).map(|()| true);
                }
                if *fails_if_unreadable && page.target(&stream)?.is_none() {
                    fail_if_visible(page, record)?;
                }
                Ok(false)
            }
        }
    }

    /// True if the reader may have got an event of which only this stub is left.
    pub(super) fn may_have_shown<S: Sink>(
        &self,
        page: &mut Page<'_, S>,
        stub: &Record,
    ) -> Result<bool, Error> {
        if !self.matches(stub) {
            return Ok(false);
        }
        match &self.form {
            Form::Links { .. } => may_list(page, &stub.stream_name()),
            Form::Logged => Ok(true),
            Form::Visible { .. } => Ok(!page.hides(&stub.stream_name(), stub)?),
        }
    }

    fn matches(&self, record: &Record) -> bool {
        let has_tag = |wanted: &str| record.tags().any(|tag| tag == wanted);
        !record.stream().starts_with('$') && self.query.matches(record.event_type(), has_tag)
    }
}

/// Fails for an event that the reader may not read, unless it is hidden from every reader. An event that
/// nobody would get is not missing from a decision.
fn fail_if_visible<S: Sink>(page: &Page<'_, S>, record: &Record) -> Result<(), Error> {
    let view = page.view(&record.stream_name())?;
    if shows(&view, record) {
        return Err(Error::Unreadable);
    }
    Ok(())
}

impl Cursor {
    /// Reads and processes the next candidates. Returns the number of entries that it has examined.
    pub(super) fn read_matching<S: Sink>(
        &mut self,
        page: &mut Page<'_, S>,
        from: u64,
        wanted: u64,
    ) -> Result<(usize, Taken), S::Error> {
        let List::Matching(matching) = &mut self.list else {
            unreachable!("the caller has matched on the list");
        };

        // Find the candidates, and read as many as fit on the page.
        let store = page.store;
        let end = match self.direction {
            Direction::Forward => {
                let last = from.saturating_add(page.numbers_from(from) - 1);
                matching.tail.min(Position::new(last))
            }
            Direction::Backward => Position::new(self.bounds.first.max(1)),
        };
        let limit = page.remaining();
        let count = page.limit(wanted).records.min(limit.records).max(1);
        let candidates = store
            .query_candidates(
                &matching.query,
                Position::new(from),
                end,
                self.direction,
                count,
                page.examined_max(),
            )
            .map_err(Error::from)?;
        let positions = &candidates.positions;
        let records = up_to_failure(limit, |limit| store.records_at(positions, limit))?;
        let examined = records.len().max(candidates.steps).max(1);
        matching.examined += examined as u64;

        // After the last candidate, the cursor also passes the events that cannot match.
        let entries = records
            .iter()
            .map(|record| (record.position().get(), record));
        let taken = self.take(page, entries)?;
        if taken == Taken::Whole && records.len() == positions.len() {
            let reached = candidates.reached.get();
            self.next = match self.direction {
                Direction::Forward => reached.checked_add(1),
                Direction::Backward => reached.checked_sub(1),
            };
        }
        Ok((examined, taken))
    }
}
