//! Tags, conditions and checks on indexes against a naive filter.
//!
//! The filter looks at every event of a list. It knows nothing of seeks, or of a search that stops and
//! continues.

use std::convert::Infallible;

use annals_core::decide::{Heads as _, Placed};
use annals_core::query::{
    Condition, ITEMS_MAX, Indexes, Query, QueryItem, SEEKS_MAX, Search, SearchStep, TYPES_MAX,
    Unsatisfied,
};
use annals_core::tag::{Tag, TagList};
use annals_core::{
    Actual, Append, Command, Content, Event, EventId, EventType, Expected, Outcome, Position,
    Properties, Proposal, Revision, Role, StreamName, Target,
};
use bytes::Bytes;
use proptest::prelude::*;
use proptest::sample::{Index, select, subsequence};
use uuid::Uuid;

use super::Known;

const TYPES: [&str; 3] = ["A", "B", "C"];
const TAGS: [&str; 4] = ["a", "ab", "b", "c"];

// ---------------------------------------------------------------- the filter

/// An event, as far as queries are concerned.
#[derive(Clone, Debug)]
struct Labelled {
    stream: &'static str,
    event_type: &'static str,
    tags: Vec<&'static str>,
}

#[derive(Clone, Debug)]
struct Item {
    types: Vec<&'static str>,
    tags: Vec<&'static str>,
}

fn matches(items: &[Item], event: &Labelled) -> bool {
    let matches_item = |item: &Item| {
        let has_type = item.types.is_empty() || item.types.contains(&event.event_type);
        has_type && item.tags.iter().all(|tag| event.tags.contains(tag))
    };
    !event.stream.starts_with('$') && (items.is_empty() || items.iter().any(matches_item))
}

/// Returns the position of the newest match after a position. The first event is at position 1.
fn newest_match(log: &[Labelled], items: &[Item], after: usize) -> Option<Position> {
    let index = log.iter().rposition(|event| matches(items, event))?;
    Some(position(index + 1)).filter(|found| *found > position(after))
}

fn with_tags(tags: &[&'static str]) -> Item {
    Item {
        types: Vec::new(),
        tags: tags.to_vec(),
    }
}

// ---------------------------------------------------------------- the rules

impl Known {
    fn newest(
        &self,
        after: Position,
        through: Position,
        is_wanted: impl Fn(&Placed) -> bool,
    ) -> Option<Position> {
        assert!(through <= self.tail(), "a search ends at the tail");
        let mut events = self.log.iter().rev();
        let found = events.find(|placed| placed.position <= through && is_wanted(placed))?;
        Some(found.position).filter(|found| *found > after)
    }

    /// Searches as the node that accepts an append does, a few seeks at a time.
    fn search(&self, condition: &Condition, through: Position, seeks: usize) -> Option<Position> {
        let mut search = Search::new(condition.after, through);
        loop {
            let Ok(step) = search.run::<Infallible>(&condition.query, self, seeks);
            if let SearchStep::Done(found) = step {
                return found;
            }
        }
    }

    /// Returns the append of one new event.
    fn append_of(&self, event: &Labelled) -> Append {
        let id = Uuid::from_u128(self.log.len() as u128 + 1);
        let metadata = serde_json::json!({ "$tags": event.tags });
        let new_event = Event::new(
            EventId::new(id).expect("not nil"),
            EventType::new(event.event_type).expect("valid"),
            Content::Json,
            Properties::Opaque,
            metadata.to_string().into(),
            Bytes::from_static(b"{}"),
        );
        Append::single(name(event.stream), Expected::Any, vec![new_event])
    }

    fn add(&mut self, log: &[Labelled]) {
        for event in log {
            let outcome = self.run(&Command::Append(self.append_of(event)));
            assert!(matches!(outcome, Outcome::Appended(_)), "{outcome:?}");
        }
    }
}

impl Indexes<Infallible> for Known {
    fn newest_with_tag(
        &self,
        tag: &Tag,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, Infallible> {
        let has_tag = |placed: &Placed| {
            let tags = TagList::in_json(placed.event.metadata());
            !placed.stream.is_system() && tags.iter().any(|known| known == tag.as_str())
        };
        Ok(self.newest(after, through, has_tag))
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
        let placed = &self.log[usize::try_from(at.get() - 1).expect("small")];
        if placed.stream.is_system() {
            return Ok(None);
        }
        Ok(Some(placed.event.event_type().to_string()))
    }

    fn entries(&self, index: &StreamName) -> Result<Option<u64>, Infallible> {
        let Some(event_type) = index.as_str().strip_prefix("$et-") else {
            return Ok(None);
        };
        let has_type = |placed: &&Placed| placed.event.event_type().as_str() == event_type;
        Ok(Some(self.log.iter().filter(has_type).count() as u64))
    }
}

fn name(text: &str) -> StreamName {
    StreamName::new(text.to_owned()).expect("valid")
}

fn position(number: usize) -> Position {
    Position::new(number as u64)
}

fn revision(number: usize) -> Revision {
    Revision::saturating(number as u64)
}

fn condition(items: &[Item], after: usize) -> Condition {
    let mut converted = Vec::new();
    for item in items {
        let types = item.types.iter().map(|name| EventType::new(*name));
        let tags = item.tags.iter().map(|tag| Tag::new(*tag));
        converted.push(QueryItem {
            types: types.collect::<Result<_, _>>().expect("valid"),
            tags: tags.collect::<Result<_, _>>().expect("valid"),
        });
    }
    Condition::new(Query::new(converted).expect("valid"), position(after))
}

fn conditional(mut append: Append, condition: Condition) -> Command {
    append.condition = Some(Box::new(condition));
    Command::Append(append)
}

/// Runs an append with a check on an index. Returns the actual state if the check fails.
fn check(known: &mut Known, event: &Labelled, index: &str, expected: Expected) -> Option<Actual> {
    let mut append = known.append_of(event);
    append.targets.push(Target {
        stream: name(index),
        expected,
        role: Role::Check,
    });
    match known.run(&Command::Append(append)) {
        Outcome::Appended(_) => None,
        Outcome::Rejected(rejection) => Some(rejection.violations[0].actual),
        other => panic!("{other:?}"),
    }
}

// ------------------------------------------------------------- generators

fn any_event() -> impl Strategy<Value = Labelled> {
    let stream = select(vec!["a-1", "a-2", "b-1", "$system"]);
    (stream, select(&TYPES[..]), subsequence(&TAGS[..], 0..=3)).prop_map(
        |(stream, event_type, tags)| Labelled {
            stream,
            event_type,
            tags,
        },
    )
}

fn any_log() -> impl Strategy<Value = Vec<Labelled>> {
    prop::collection::vec(any_event(), 0..20)
}

/// An item may repeat a type or a tag.
fn any_items() -> impl Strategy<Value = Vec<Item>> {
    let types = prop::collection::vec(select(&TYPES[..]), 0..3);
    let tags = prop::collection::vec(select(&TAGS[..]), 0..4);
    let item = (types, tags).prop_map(|(types, tags)| Item { types, tags });
    prop::collection::vec(item, 0..4)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(1_000))]

    /// The accepting node has searched any part of the log, in steps of any size.
    #[test]
    fn a_condition_fails_exactly_if_the_filter_finds_an_event(
        log in any_log(),
        items in any_items(),
        event in any_event(),
        after in any::<Index>(),
        searched in any::<Index>(),
        seeks in 1..5_usize,
    ) {
        let mut known = Known::default();
        known.add(&log);
        let after = after.index(log.len() + 1);
        let searched = after + searched.index(log.len() - after + 1);

        let mut condition = condition(&items, after);
        let found = known.search(&condition, position(searched), seeks);
        prop_assert_eq!(found, newest_match(&log[..searched], &items, after));
        condition.advance(position(searched), found);

        let command = conditional(known.append_of(&event), condition);
        let proposal = Proposal::of_node(command.clone());
        prop_assert_eq!(&Proposal::decode(proposal.encode()).expect("our own bytes"), &proposal);
        let outcome = known.run(&command);
        prop_assert_eq!(&Outcome::decode(outcome.encode()).expect("our own bytes"), &outcome);

        let as_of = position(log.len());
        match newest_match(&log, &items, after) {
            Some(position) => {
                prop_assert_eq!(outcome, Outcome::Unsatisfied(Unsatisfied::Matched { as_of, position }));
                prop_assert_eq!(known.tail(), as_of);
            }
            None => prop_assert_eq!(known.tail(), as_of.next()),
        }
    }

    /// The retry matches its own event, and perhaps later ones.
    #[test]
    fn a_retry_gets_its_first_outcome_although_its_condition_fails_now(
        before in any_log(),
        event in any_event(),
        between in any_log(),
    ) {
        let mut known = Known::default();
        known.add(&before);
        let append = known.append_of(&event);
        let mut condition = condition(&[], before.len());
        known.run(&conditional(append.clone(), condition.clone()));
        known.add(&between);

        let tail = known.tail();
        let found = known.search(&condition, tail, SEEKS_MAX);
        condition.advance(tail, found);
        let Outcome::Appended(retried) = known.run(&conditional(append, condition)) else {
            return Err(TestCaseError::fail("the retry was rejected"));
        };
        prop_assert!(retried.repeated);
        prop_assert_eq!(retried.position, position(before.len() + 1));
        prop_assert_eq!(known.tail(), tail);
    }

    #[test]
    fn a_check_on_a_tag_fails_exactly_if_a_later_event_has_the_tag(
        log in any_log(),
        event in any_event(),
        tag in select(&TAGS[..]),
        seen in prop::option::of(any::<Index>()),
    ) {
        let mut known = Known::default();
        known.add(&log);
        let seen = seen.map(|seen| seen.index(log.len() + 1));
        let expected = seen.map_or(Expected::NoStream, |seen| Expected::Exactly(revision(seen)));

        let newest = newest_match(&log, &[with_tags(&[tag])], seen.unwrap_or(0));
        let actual = newest.map(|newest| Actual::At(Revision::saturating(newest.get())));
        prop_assert_eq!(check(&mut known, &event, &format!("$tag-{tag}"), expected), actual);
    }

    #[test]
    fn a_check_on_a_type_compares_the_number_of_its_last_entry(
        log in any_log(),
        event in any_event(),
        seen in prop::option::of(0..8_usize),
    ) {
        let mut known = Known::default();
        known.add(&log);
        let expected = seen.map_or(Expected::NoStream, |seen| Expected::Exactly(revision(seen)));

        let last = log.iter().filter(|event| event.event_type == "A").count().checked_sub(1);
        let actual = last.map_or(Actual::NoStream, |last| Actual::At(revision(last)));
        let violation = if last == seen { None } else { Some(actual) };
        prop_assert_eq!(check(&mut known, &event, "$et-A", expected), violation);
    }
}

fn tagged(tag: &'static str) -> Labelled {
    Labelled {
        stream: "a-1",
        event_type: "A",
        tags: vec![tag],
    }
}

#[test]
fn a_position_beyond_the_tail_never_holds() {
    let mut known = Known::default();
    known.add(&[tagged("a")]);
    let event = tagged("b");

    let command = conditional(known.append_of(&event), condition(&[], 2));
    let ahead = Unsatisfied::AheadOfLog { as_of: position(1) };
    assert_eq!(known.run(&command), Outcome::Unsatisfied(ahead));

    let expected = Expected::Exactly(revision(2));
    let actual = check(&mut known, &event, "$tag-b", expected);
    assert_eq!(actual, Some(Actual::NoStream));
}

#[test]
fn apply_leaves_a_long_search_to_the_accepting_node() {
    let mut known = Known::default();
    for _ in 0..SEEKS_MAX * 3 / 5 {
        known.add(&[tagged("a"), tagged("b")]);
    }
    let as_of = known.tail();
    let append = known.append_of(&tagged("c"));
    let mut condition = condition(&[with_tags(&["a", "b"])], 0);

    let outcome = known.run(&conditional(append.clone(), condition.clone()));
    let undecided = Unsatisfied::Undecided { as_of };
    assert_eq!(outcome, Outcome::Unsatisfied(undecided));
    assert_eq!(known.tail(), as_of);

    let found = known.search(&condition, as_of, SEEKS_MAX);
    condition.advance(as_of, found);
    known.run(&conditional(append, condition));
    assert_eq!(known.tail(), as_of.next());
}

/// Otherwise an append could not be decided as long as others keep appending events with the tag.
#[test]
fn apply_skips_the_events_of_a_frequent_tag_that_have_other_types() {
    let mut known = Known::default();
    let rare = Labelled {
        event_type: "B",
        ..tagged("a")
    };
    known.add(&[rare]);
    known.add(&vec![tagged("a"); SEEKS_MAX]);
    let as_of = known.tail();
    let append = known.append_of(&tagged("c"));
    let items = [Item {
        types: vec!["B", "C"],
        tags: vec!["a"],
    }];

    let outcome = known.run(&conditional(append.clone(), condition(&items, 0)));
    let matched = Unsatisfied::Matched {
        as_of,
        position: position(1),
    };
    assert_eq!(outcome, Outcome::Unsatisfied(matched));

    known.run(&conditional(append, condition(&items, 1)));
    assert_eq!(known.tail(), as_of.next());
}

#[test]
fn apply_decides_a_query_with_the_most_types_after_an_unrelated_append() {
    let mut known = Known::default();
    known.add(&[tagged("a")]);
    let item = Item {
        types: vec!["B"; TYPES_MAX],
        tags: Vec::new(),
    };
    let largest = condition(&vec![item; ITEMS_MAX], 0);

    known.run(&conditional(known.append_of(&tagged("c")), largest));
    assert_eq!(known.tail(), position(2));
}
