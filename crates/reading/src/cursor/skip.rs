//! Passing the stubs of reclaimed events without reading them.
//!
//! After a range that consisted mostly of stubs, a cursor jumps to the next entry that the store's skip maps
//! do not contain. It then reads short ranges, which grow again while they have events. So a read examines
//! one page of stubs at most, and then a few dozen for each event. A read that meets no stub looks at no map.
//!
//! # Invariants
//! - A jump never goes back, and never passes the last entry of a read. So every read ends as it would without it.
//! - Except in a query, a jump directly follows a range with a stub, on the same page. So a sink always
//!   learns that events were reclaimed, and can insist on seeing all stubs ([`Sink::may_skip_stubs_after`]).
//! - A strict read does not jump once a scavenge may have removed its events.

use annals_core::Position;
use annals_core::query::Query;
use annals_store::{Direction, IndexName, ListName, Store};

use super::{Cursor, List};
use crate::{Error, Page, Sink};

/// The entries of the range after a jump. Reading them costs about as much as the jump.
const SHORT_RANGE_MIN: u16 = 32;

/// A short range that has grown beyond this is limited only by its page.
const SHORT_RANGE_MAX: u16 = 4_096;

/// A cursor jumps if at most one in this many entries of a range was not a stub.
const SPARSE: usize = 8;

impl Cursor {
    /// Passes the stubs that follow a range, if it was mostly stubs, and chooses the length of the next range.
    pub(super) fn skip_stubs<S: Sink>(&mut self, page: &mut Page<'_, S>) -> Result<(), Error> {
        let tally = page.take_tally();
        let is_sparse = match tally.last_stub {
            Some(at) => {
                (tally.entries - tally.stubs) * SPARSE <= tally.entries
                    && page.may_skip_stubs_after(at)
            }
            // The search for the events with several tags passes stubs without returning them.
            None => tally.entries == 0 && matches!(self.list, List::Matching(_)),
        };
        // The skip maps also contain the stubs of redacted events.
        let has_erasure = match &self.list {
            List::Stream { view, .. } => view.as_ref().is_some_and(|view| view.head.has_erasure),
            List::All { .. }
            | List::Index { .. }
            | List::Selected { .. }
            | List::Merged { .. }
            | List::Union(_)
            | List::Matching(_) => true,
        };
        let may_pass_placeholder = self.has_placeholders::<S>() && has_erasure;
        if !is_sparse || may_pass_placeholder || page.precedes_scavenge() {
            let doubled = self.short_range.map(|entries| entries * 2);
            self.short_range = doubled.filter(|entries| *entries <= SHORT_RANGE_MAX);
            return Ok(());
        }
        let Some(from) = self.reachable() else {
            return Ok(());
        };
        self.short_range = Some(SHORT_RANGE_MIN);

        // Find the distance to the next entry that may be an event.
        let store = page.store;
        let direction = self.direction;
        let skipped = |list: ListName<'_>| -> Result<u64, Error> {
            Ok(store.skip_stubs(list, from, direction)?.abs_diff(from))
        };
        let distance = match &mut self.list {
            List::All { .. } => skipped(ListName::Log)?,
            List::Stream { name, .. } => skipped(ListName::Stream(name))?,
            List::Index { index, .. } | List::Selected { index, .. } => {
                skipped(ListName::Index(index))?
            }
            List::Merged { parts, .. } => {
                let mut nearest = u64::MAX;
                for part in parts.iter() {
                    nearest = nearest.min(distance_in(store, part.name(), from, direction)?);
                }
                nearest
            }
            List::Matching(matching) => distance_to_match(store, &matching.query, from, direction)?,
            // Its lists have their own places.
            List::Union(union) => return union.skip_stubs(store, from),
        };

        // Stay within the list and the bounds of the read.
        self.next = Some(match direction {
            Direction::Forward => {
                let end = self.list_end().expect("the list has a reachable entry");
                let last = end.min(self.bounds.end) - 1;
                from.saturating_add(distance).min(last)
            }
            Direction::Backward => {
                // No list of positions has the number 0. An index has, and the cursor may be there already.
                let first = self.bounds.first.max(1).min(from);
                from.saturating_sub(distance).max(first)
            }
        });
        Ok(())
    }
}

/// Returns the number of positions from `from` to the next entry of a list that may be an event. `u64::MAX` if
/// there is none.
pub(super) fn distance_in(
    store: &Store,
    list: ListName<'_>,
    from: u64,
    direction: Direction,
) -> Result<u64, Error> {
    let next = store.next_unskipped(list, Position::new(from), direction)?;
    Ok(next.map_or(u64::MAX, |next| next.get().abs_diff(from)))
}

/// Returns a number of positions from `from` within which no event matches a query.
fn distance_to_match(
    store: &Store,
    query: &Query,
    from: u64,
    direction: Direction,
) -> Result<u64, Error> {
    let distance = |list: ListName<'_>| distance_in(store, list, from, direction);
    let mut nearest = u64::MAX;
    for item in query.items() {
        if !item.tags.is_empty() {
            // A match has all of the tags.
            let mut furthest = 0;
            for tag in &item.tags {
                furthest = distance(ListName::Tag(tag))?.max(furthest);
            }
            nearest = nearest.min(furthest);
        } else if item.types.is_empty() {
            nearest = nearest.min(distance(ListName::Log)?);
        } else {
            for event_type in &item.types {
                let index = IndexName::EventType(event_type.as_str().to_owned());
                nearest = nearest.min(distance(ListName::Index(&index))?);
            }
        }
    }
    Ok(nearest)
}
