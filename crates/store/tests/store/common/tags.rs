//! Tags, conditions and checks on indexes in the reference store, and their generators.

use std::convert::Infallible;

use annals_core::decide::{Heads as _, Placed};
use annals_core::query::{Condition, Indexes, Query, QueryItem, Search, SearchStep};
use annals_core::tag::Tag;
use annals_core::{EventType, Expected, Position, Revision, Role, StreamName, Target};
use annals_store::{IndexName, Store};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};

use super::Reference;

/// One tag begins with another, so that their keys are neighbours.
const TAGS: [&str; 3] = ["a", "ab", "b"];
const TYPES: [&str; 3] = ["One", "Two", "$metadata"];

/// Returns the tags under which an event is indexed.
pub(super) fn tags_of(placed: &Placed) -> Vec<String> {
    if placed.stream.is_system() {
        return Vec::new();
    }
    let metadata = annals_json::tree(placed.event.metadata()).unwrap_or_default();
    annals_json::from_value(metadata["$tags"].clone()).unwrap_or_default()
}

impl Reference {
    /// Returns the highest position in `after + 1 ..= through` of an event that is wanted.
    fn newest(
        &self,
        after: Position,
        through: Position,
        is_wanted: impl Fn(&Placed) -> bool,
    ) -> Option<Position> {
        let mut events = self.events.iter().rev().map(|(placed, _)| placed);
        let found = events.find(|placed| placed.position <= through && is_wanted(placed))?;
        Some(found.position).filter(|found| *found > after)
    }

    fn has_tag(&self, placed: &Placed, tag: &Tag) -> bool {
        let tags = &self.tags[&placed.position];
        tags.iter().any(|known| known == tag.as_str())
    }

    fn matches(&self, item: &QueryItem, placed: &Placed) -> bool {
        let has_type = item.types.is_empty() || item.types.contains(placed.event.event_type());
        let has_tags = item.tags.iter().all(|tag| self.has_tag(placed, tag));
        !placed.stream.is_system() && has_type && has_tags
    }
}

impl Indexes<Infallible> for Reference {
    fn newest_with_tag(
        &self,
        tag: &Tag,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, Infallible> {
        Ok(self.newest(after, through, |placed| self.has_tag(placed, tag)))
    }

    fn newest_of_type(
        &self,
        event_type: &str,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, Infallible> {
        let has_type = |placed: &Placed| placed.event.event_type().as_str() == event_type;
        Ok(self.newest(after, through, has_type))
    }

    fn application_type(&self, at: Position) -> Result<Option<String>, Infallible> {
        let (placed, _) = &self.events[usize::try_from(at.get() - 1).expect("small")];
        if placed.stream.is_system() {
            return Ok(None);
        }
        Ok(Some(placed.event.event_type().to_string()))
    }

    fn entries(&self, index: &StreamName) -> Result<Option<u64>, Infallible> {
        Ok(IndexName::parse(index).map(|index| self.index(&index).len() as u64))
    }
}

fn item(types: &[&'static str], tags: &[&'static str]) -> QueryItem {
    let types = types.iter().map(|name| EventType::new(*name));
    let tags = tags.iter().map(|tag| Tag::new(*tag));
    QueryItem {
        types: types.collect::<Result<_, _>>().expect("types"),
        tags: tags.collect::<Result<_, _>>().expect("tags"),
    }
}

/// Compares the tags of every record, and searches in several ranges. Reclaimed events count too.
pub(crate) fn assert_tags_are(store: &Store, reference: &Reference) {
    for (position, tags) in &reference.tags {
        let record = store.stored_record(*position).expect("readable");
        let record = record.expect("every event has a record or a stub");
        assert_eq!(&record.tags().collect::<Vec<_>>(), tags, "{position}");
    }

    let items = [
        item(&[], &[]),
        item(&[], &["a"]),
        item(&[], &["ab"]),
        item(&[], &["a", "b"]),
        item(&["Two"], &["b"]),
        item(&["Two", "$metadata"], &[]),
    ];
    let tail = reference.tail().get();
    let ranges = [
        (0, tail),
        (0, tail / 2),
        (tail / 2, tail),
        (tail / 3, tail * 2 / 3),
    ];
    for item in items {
        let query = Query::new(vec![item.clone()]).expect("a query");
        for (after, through) in ranges {
            let after = Position::new(after);
            let through = Position::new(through);
            let expected =
                reference.newest(after, through, |event| reference.matches(&item, event));
            let found = search(store, &query, Search::new(after, through));
            assert_eq!(found, expected, "{item:?} after {after} through {through}");
        }
    }
}

/// Completes a search. Its steps alternate between those that may use the disk and those that may not.
fn search(store: &Store, query: &Query, mut search: Search) -> Option<Position> {
    loop {
        let in_memory = store.try_search_query(&mut search, query, 2);
        if let SearchStep::Done(found) = in_memory.expect("readable") {
            return found;
        }
        let on_disk = store.search_query(&mut search, query, 1);
        if let SearchStep::Done(found) = on_disk.expect("readable") {
            return found;
        }
    }
}

pub(super) fn any_condition() -> impl Strategy<Value = Box<Condition>> {
    let any_item = (
        subsequence(&TYPES[..], 0..=2),
        subsequence(&TAGS[..], 0..=2),
    )
        .prop_map(|(types, tags)| item(&types, &tags));
    (proptest::collection::vec(any_item, 0..3), 0..20u64).prop_map(|(items, after)| {
        let query = Query::new(items).expect("a query");
        Box::new(Condition::new(query, Position::new(after)))
    })
}

pub(super) fn any_index_check() -> impl Strategy<Value = Target> {
    let index = select(vec!["$tag-a", "$tag-ab", "$et-One", "$ce-b", "$streams"]);
    let expected = prop_oneof![
        1 => Just(Expected::NoStream),
        1 => Just(Expected::Exists),
        3 => (0..20u64).prop_map(|seen| Expected::Exactly(Revision::saturating(seen))),
    ];
    (index, expected).prop_map(|(index, expected)| Target {
        stream: StreamName::new(index).expect("a name"),
        expected,
        role: Role::Check,
    })
}
