//! Tags, queries and conditions: their model, their operation and their checks.

use annals_client::{
    Condition, ConditionalAppend, Cursor, Direction, Error, EventQuery, Expected, Filter, Query,
    QueryItem, ReadOptions, Source,
};
use anyhow::{Result, ensure};
use serde_json::{Value, json};

use super::checks::compare;
use super::model::{Event, Outcome, Part};
use super::node::{new_event, outcome, seen};
use super::views::{Answer, Seen};
use super::world::World;

/// An item of a query: any of the types, and all of the tags.
type Item = (&'static [&'static str], &'static [&'static str]);

/// The tags, each with the number that divides the ids of its events.
pub(crate) const TAGS: [(&str, u64); 3] = [("by:2", 2), ("by:3", 3), ("by:5", 5)];

pub(crate) const QUERIES: [&[Item]; 6] = [
    &[],
    &[(&[], &["by:5"])],
    &[(&["Added"], &["by:2", "by:3"])],
    &[(&[], &["by:3"]), (&["Added"], &["by:5"])],
    &[(&["Added", "Missing"], &[])],
    &[
        (&["Missing"], &["by:2"]),
        (&["$streamDeleted", "State"], &[]),
    ],
];

/// The events that make a conditional append fail.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Guard {
    /// A condition with this query.
    Query(&'static [Item]),
    /// A check on the index of this tag.
    Tag(&'static str),
}

/// Returns the value of `$tags` for the event with this id.
pub(crate) fn tags_for(id: u64) -> Value {
    let own = TAGS
        .iter()
        .filter(|(_, divisor)| id.is_multiple_of(*divisor));
    json!(own.map(|(tag, _)| tag).collect::<Vec<_>>())
}

fn has_tag(event: &Event, tag: &str) -> bool {
    let tags = event.draft.metadata["$tags"].as_array();
    tags.is_some_and(|tags| tags.iter().any(|own| own == tag))
}

fn matches(items: &[Item], event: &Event) -> bool {
    let matches_item = |(types, tags): &Item| {
        let has_type = types.is_empty() || types.contains(&event.draft.event_type.as_str());
        has_type && tags.iter().all(|tag| has_tag(event, tag))
    };
    !event.stream.starts_with('$') && (items.is_empty() || items.iter().any(matches_item))
}

fn event_query(items: &[Item]) -> EventQuery {
    let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let items = items.iter().map(|(types, tags)| QueryItem {
        types: owned(types),
        tags: owned(tags),
    });
    EventQuery {
        items: items.collect(),
    }
}

/// Appends unless a matching event was written since the end of the step `back` places before the last.
/// Hidden, reclaimed and erased events count too.
pub(crate) async fn append_if(
    world: &mut World,
    part: Part,
    guard: Guard,
    back: usize,
) -> Result<()> {
    let step = &world.steps[world.steps.len().saturating_sub(back + 1)];
    let after = step.tail;
    let mut since = world.model.log[step.model.log.len()..].iter();

    let events = part
        .events
        .iter()
        .map(|draft| (part.stream.clone(), new_event(draft)));
    let mut append = ConditionalAppend {
        events: events.collect(),
        ..ConditionalAppend::default()
    };
    let has_match = match guard {
        Guard::Query(items) => {
            append.condition = Some(Condition {
                fail_if_events_match: event_query(items),
                after,
            });
            since.any(|event| matches(items, event))
        }
        Guard::Tag(tag) => {
            append.checks = vec![(format!("$tag-{tag}"), Expected::Exactly(after))];
            since.any(|event| has_tag(event, tag))
        }
    };

    let client = world.node.client_for(guard == Guard::Query(&[]));
    let result = client.append_if(&append).await;
    if let Err(Error::ConditionFailed { position }) = result {
        ensure!(
            position > after,
            "position {position} failed a condition after {after}"
        );
    }
    let expected = if has_match {
        Outcome::Rejected
    } else {
        world.model.append(&[part])
    };
    compare("the outcome", &outcome(result)?, &expected)
}

/// A query returns what reads of the streams return. Each step reads one query and one tag.
pub(crate) async fn check_reads(world: &World) -> Result<()> {
    let turn = world.steps.len();
    let items = QUERIES[turn % QUERIES.len()];
    let mut expected = world
        .model
        .scan(world.model.log.len(), |event| matches(items, event));
    let mut query = Query {
        matching: Some(event_query(items)),
        ..Query::default()
    };
    compare(
        &format!("{query:?}"),
        &read(world, &query).await?,
        &expected,
    )?;

    query.direction = Direction::Backwards;
    query.limit = Some(2);
    expected.reverse();
    expected.truncate(2);
    compare(
        &format!("{query:?}"),
        &read(world, &query).await?,
        &expected,
    )?;

    let (tag, _) = TAGS[turn % TAGS.len()];
    check_tag(world, tag).await
}

async fn read(world: &World, query: &Query) -> Result<Vec<Seen>> {
    let matching = query.matching.as_ref();
    let matches_all = matching.is_some_and(|matching| matching.items.is_empty());
    let reading = world
        .node
        .client_for(matches_all)
        .events()
        .read(query)
        .await?;
    Ok(reading.collect().await?.iter().map(seen).collect())
}

async fn check_tag(world: &World, tag: &str) -> Result<()> {
    // The links of the index lead to the visible events.
    let name = format!("$tag-{tag}");
    let links = Source::Stream {
        name: name.clone(),
        from: Cursor::Start,
        resolve_links: true,
    };
    let Answer::Rows(rows) = world.node.catch_up(links).await? else {
        anyhow::bail!("a subscription to {name} did not start");
    };
    let found: Vec<Seen> = rows.into_iter().filter_map(|row| row.event).collect();
    let visible = world
        .model
        .scan(world.model.log.len(), |event| has_tag(event, tag));
    compare(&format!("a subscription to {name}"), &found, &visible)?;

    // The filter also returns hidden events, as the log does.
    let filter = format!("$idx-tag-{tag}");
    let options = ReadOptions {
        source: Source::All {
            from: Cursor::Start,
            filter: Some(Filter::StreamPrefix(vec![filter.clone()])),
            resolve_links: false,
        },
        direction: Direction::Forwards,
        count: u64::MAX,
    };
    let logged = world.model.read_log(|event| has_tag(event, tag));
    compare(&filter, &world.node.read(options).await?, &logged)
}
