//! The search for the newest event that matches a query.
//!
//! It goes backwards, so its cost depends only on the events after the position of interest. That cost
//! is counted in *seeks*: logical lookups, whose number is the same on every node, whatever its caches
//! and files look like. A search can stop after any seek, and continue later.

use super::{Query, QueryItem};
use crate::Position;
use crate::tag::Tag;

/// The indexes of the log. `E` is the error of a failed read. Stubs count like any other event.
pub trait Indexes<E> {
    /// Returns the highest position in `after + 1 ..= through` of an event with this tag.
    fn newest_with_tag(
        &self,
        tag: &Tag,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, E>;

    /// Returns the highest position in `after + 1 ..= through` in the index of this event type.
    fn newest_of_type(
        &self,
        event_type: &str,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, E>;

    /// Returns the type of the event at a position, or `None` if it belongs to a system stream.
    fn application_type(&self, at: Position) -> Result<Option<String>, E>;

    /// Returns the number of entries of a `$ce-`, `$et-` or `$bc-` index or of `$streams`, or `None` if
    /// the name is none of these.
    fn entries(&self, index: &crate::StreamName) -> Result<Option<u64>, E>;
}

/// The indexes of a test's log that decides no conditions and no checks on indexes.
pub(crate) struct NoIndexes;

impl<E> Indexes<E> for NoIndexes {
    fn newest_with_tag(&self, _: &Tag, _: Position, _: Position) -> Result<Option<Position>, E> {
        unreachable!("this log has no index of tags")
    }

    fn newest_of_type(&self, _: &str, _: Position, _: Position) -> Result<Option<Position>, E> {
        unreachable!("this log has no index of types")
    }

    fn application_type(&self, _: Position) -> Result<Option<String>, E> {
        unreachable!("this log decides no conditions")
    }

    fn entries(&self, _: &crate::StreamName) -> Result<Option<u64>, E> {
        unreachable!("this log has no indexes")
    }
}

/// The result of [`Search::run`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SearchStep {
    /// The search is complete. This is the position of the newest match, if there is one.
    Done(Option<Position>),
    /// The seeks are used up.
    Paused,
}

/// The progress of a search in `after + 1 ..= through`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Search {
    /// Only events above this position are of interest. It rises to each match that is found.
    floor: Position,
    through: Position,
    newest_match: Option<Position>,
    /// The item that is being searched.
    item: usize,
    /// Of an item with tags, the tag to look up next. Of any other item, the type that is being searched.
    term: usize,
    /// No event above this position matches the item (or its type), and is not known yet.
    candidate: Position,
    /// The number of tags that the event at `candidate` is known to have.
    tags_found: usize,
    /// The events with all tags of the item that were examined since its types were last looked up.
    examined: usize,
    /// Set while the types of an item with tags are being looked up.
    type_lookup: Option<TypeLookup>,
}

/// The progress of looking for the newest event, up to the candidate, that has any type of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct TypeLookup {
    /// The type to look up next.
    next: usize,
    /// The newest event of the earlier types, or the floor if they have none.
    newest: Position,
}

impl Search {
    /// Starts a search in `after + 1 ..= through`. `through` must not be above the tail.
    pub fn new(after: Position, through: Position) -> Search {
        Search {
            floor: after,
            through,
            newest_match: None,
            item: 0,
            term: 0,
            candidate: through,
            tags_found: 0,
            examined: 0,
            type_lookup: None,
        }
    }

    /// Continues the search with at most this many seeks. `query` must be the same in each call.
    ///
    /// # Errors
    /// The error of a failed read. The search can be continued after it.
    pub fn run<E>(
        &mut self,
        query: &Query,
        indexes: &dyn Indexes<E>,
        mut seeks: usize,
    ) -> Result<SearchStep, E> {
        while let Some(item) = query.items().get(self.item) {
            if self.candidate <= self.floor {
                self.start_next_term(item);
                continue;
            }
            if seeks == 0 {
                return Ok(SearchStep::Paused);
            }
            seeks -= 1;
            if item.tags.is_empty() {
                self.seek_without_tags(item, indexes)?;
            } else if let Some(lookup) = self.type_lookup {
                self.seek_type(item, indexes, lookup)?;
            } else {
                self.seek_with_tags(item, indexes)?;
            }
        }
        Ok(SearchStep::Done(self.newest_match))
    }

    /// Intersects the tags: each in turn moves the candidate down to its own next event, until all of
    /// them agree.
    fn seek_with_tags<E>(&mut self, item: &QueryItem, indexes: &dyn Indexes<E>) -> Result<(), E> {
        if self.tags_found == item.tags.len() {
            self.examine(item, indexes, self.candidate)?;

            // The tags may be frequent and the types rare. Looking up the types takes a seek for each,
            // so it waits until as many events were examined in vain.
            self.examined += 1;
            if self.examined == item.types.len() {
                self.examined = 0;
                self.type_lookup = Some(TypeLookup {
                    next: 0,
                    newest: self.floor,
                });
            }
            return Ok(());
        }
        let tag = &item.tags[self.term];
        let Some(found) = indexes.newest_with_tag(tag, self.floor, self.candidate)? else {
            self.candidate = self.floor;
            return Ok(());
        };
        assert!(self.floor < found && found <= self.candidate);
        if found < self.candidate {
            self.candidate = found;
            self.tags_found = 0;
        }
        self.tags_found += 1;
        self.term = (self.term + 1) % item.tags.len();
        Ok(())
    }

    /// Looks up one type of an item with tags. After the last type, the candidate moves down to the newest
    /// event that has any of them.
    fn seek_type<E>(
        &mut self,
        item: &QueryItem,
        indexes: &dyn Indexes<E>,
        lookup: TypeLookup,
    ) -> Result<(), E> {
        let name = item.types[lookup.next].as_str();
        let found = indexes.newest_of_type(name, self.floor, self.candidate)?;
        let newest = found.map_or(lookup.newest, |found| found.max(lookup.newest));
        let next = lookup.next + 1;
        if next < item.types.len() {
            self.type_lookup = Some(TypeLookup { next, newest });
        } else {
            self.type_lookup = None;
            self.candidate = newest;
        }
        Ok(())
    }

    /// Goes through the index of one type, or through the whole log if the item names no type.
    fn seek_without_tags<E>(
        &mut self,
        item: &QueryItem,
        indexes: &dyn Indexes<E>,
    ) -> Result<(), E> {
        let found = match item.types.get(self.term) {
            Some(name) => indexes.newest_of_type(name.as_str(), self.floor, self.candidate)?,
            None => Some(self.candidate),
        };
        match found {
            Some(found) => self.examine(item, indexes, found),
            None => {
                self.candidate = self.floor;
                Ok(())
            }
        }
    }

    /// Compares the stream and the type of an event that has all tags of the item.
    fn examine<E>(
        &mut self,
        item: &QueryItem,
        indexes: &dyn Indexes<E>,
        at: Position,
    ) -> Result<(), E> {
        assert!(self.floor < at && at <= self.candidate);
        let event_type = indexes.application_type(at)?;
        if event_type.is_some_and(|name| item.accepts_type(&name)) {
            self.newest_match = Some(at);
            self.floor = at;
        }
        self.candidate = Position::new(at.get() - 1);
        self.tags_found = 0;
        Ok(())
    }

    /// Moves on to the next type of an item without tags, or else to the next item.
    fn start_next_term(&mut self, item: &QueryItem) {
        if item.tags.is_empty() && self.term + 1 < item.types.len() {
            self.term += 1;
        } else {
            self.item += 1;
            self.term = 0;
        }
        self.candidate = self.through;
        self.tags_found = 0;
        self.examined = 0;
        self.type_lookup = None;
    }
}
