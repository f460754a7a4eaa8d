//! Queries and conditions in memory. They have the limits of Annals, so that a test fails if the
//! application exceeds one.

use super::{Log, Memory};
use crate::query::tags_in;
use crate::{
    AppendOutcome, ConditionalAppend, Matches, NewEvent, Position, Query, QueryItem, QueryStore,
    Recorded, StoreError,
};

const EVENT_TAGS_MAX: usize = 32;
const TAG_BYTES_MAX: usize = 256;
const ITEMS_MAX: usize = 64;
const ITEM_TYPES_MAX: usize = 64;
const ITEM_TAGS_MAX: usize = 16;
const QUERY_BYTES_MAX: usize = 16 * 1024;

impl QueryStore for Memory {
    async fn read_query(
        &self,
        query: &Query,
        after: Position,
        max: usize,
    ) -> Result<Matches, StoreError> {
        check_query(query)?;
        let log = self.log.borrow();
        let events: Vec<Recorded> = log.matching(query, after).take(max).cloned().collect();
        let through = if events.len() < max {
            log.tail()
        } else {
            events.last().map_or(after, |last| last.position)
        };
        Ok(Matches { events, through })
    }

    async fn append_if(&self, append: &ConditionalAppend) -> Result<AppendOutcome, StoreError> {
        if append.events.is_empty() {
            return Err(rejected("an append needs at least one event"));
        }
        check_query(&append.query)?;
        for (_, event) in &append.events {
            check_tags(event)?;
        }
        let mut result = None;
        self.log
            .send_modify(|log| result = Some(log.append_if(append)));
        result.expect("the closure was called")
    }
}

impl Log {
    fn append_if(&mut self, append: &ConditionalAppend) -> Result<AppendOutcome, StoreError> {
        // A retry gets the original result, although its own events may fail the conditions.
        let written: Option<Vec<Position>> = append
            .events
            .iter()
            .map(|(stream, event)| self.position_of(stream, event))
            .collect();
        if let Some(last) = written.and_then(|positions| positions.last().copied()) {
            return Ok(AppendOutcome::Appended(last));
        }

        // Check the conditions.
        if let Some(tag) = &append.unused_tag {
            let query = Query::from(QueryItem::tag(tag));
            if let Some(event) = self.matching(&query, Position::START).last() {
                return Ok(AppendOutcome::TagUsed(event.position));
            }
        }
        if append.after > self.tail() {
            return Err(rejected("the condition starts after the end of the log"));
        }
        if let Some(event) = self.matching(&append.query, append.after).last() {
            return Ok(AppendOutcome::Conflict(event.position));
        }

        let created = self.now();
        for (stream, event) in &append.events {
            self.push(stream, event.clone(), created);
        }
        Ok(AppendOutcome::Appended(self.tail()))
    }

    fn tail(&self) -> Position {
        Position::new(self.events.len() as u64)
    }

    fn position_of(&self, stream: &str, event: &NewEvent) -> Option<Position> {
        let stream = self.streams.get(stream)?;
        let revision = *stream.revisions.get(&event.id)?;
        Some(self.events[stream.events[revision]].position)
    }

    fn matching(&self, query: &Query, after: Position) -> impl Iterator<Item = &Recorded> {
        let first = usize::try_from(after.get()).unwrap_or(usize::MAX);
        let later = self.events.iter().skip(first);
        later.filter(move |event| query.matches(&event.event_type, &event.tags()))
    }
}

/// Rejects an event whose tags Annals would not index.
pub(super) fn check_tags(event: &NewEvent) -> Result<(), StoreError> {
    let Some(tags) = tags_in(&event.metadata) else {
        return Err(rejected("the tags of an event must be a list of strings"));
    };
    if tags.len() > EVENT_TAGS_MAX {
        return Err(rejected(&format!(
            "an event can have at most {EVENT_TAGS_MAX} tags"
        )));
    }
    tags.iter().try_for_each(|tag| check_tag(tag))
}

fn check_tag(tag: &str) -> Result<(), StoreError> {
    if tag.is_empty() || tag.len() > TAG_BYTES_MAX || tag.contains(char::is_control) {
        return Err(rejected(&format!(
            "a tag has 1 to {TAG_BYTES_MAX} bytes, and no control characters"
        )));
    }
    Ok(())
}

fn check_query(query: &Query) -> Result<(), StoreError> {
    let mut bytes = 0;
    for item in query.items() {
        if item.types.len() > ITEM_TYPES_MAX || item.tags.len() > ITEM_TAGS_MAX {
            return Err(rejected(&format!(
                "an item of a query can have at most {ITEM_TYPES_MAX} types and {ITEM_TAGS_MAX} tags"
            )));
        }
        for tag in &item.tags {
            check_tag(tag)?;
        }
        let names = item.types.iter().chain(&item.tags);
        bytes += names.map(String::len).sum::<usize>();
    }
    if query.items().len() > ITEMS_MAX || bytes > QUERY_BYTES_MAX {
        return Err(rejected(&format!(
            "a query can have at most {ITEMS_MAX} items and {QUERY_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

fn rejected(why: &str) -> StoreError {
    StoreError::Rejected(why.into())
}
