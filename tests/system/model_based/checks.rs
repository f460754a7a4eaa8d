//! Compares every kind of read with the model after each step.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Debug;
use std::time::{Duration, Instant};

use annals_catalog::{Catalog, Count, Detail};
use annals_client::scan::ScanQuery;
use annals_client::select::StateQuery;
use annals_client::{
    Cursor, Direction, Filter, Group, Item, NackAction, NewGroup, Place, QueryScript, ReadOptions,
    Source,
};
use annals_proto::annals::v1::PartitionState;
use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use super::model::{Event, LINK, SNAPSHOT_PREFIX};
use super::node::{row, seen};
use super::operations::{CARTS, LISTS, NOTES};
use super::projections::{INVOICES, State, States};
use super::views::{Answer, Links, Row};
use super::world::{FOLLOWED_INDEX, HISTORY, World};
use crate::support::{self, WAIT_TIMEOUT};

const STREAMS: [&str; 6] = [CARTS[0], CARTS[1], LISTS[0], LISTS[1], NOTES, INVOICES];
const INDEXES: [&str; 6] = [
    "$ce-cart",
    "$ce-list",
    "$et-Added",
    "$et-$deleted",
    "$bc-notes",
    "$streams",
];

/// The shortest delay that a group can have.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A way of reading.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Check {
    Streams,
    Log,
    Indexes,
    Snapshots,
    Past,
    Scans,
    Tags,
    Subscriptions,
    Groups,
    Http,
    States,
    Selects,
    Queries,
    Timers,
    Catalog,
}

impl Check {
    pub(crate) const ALL: [Check; 15] = [
        Check::Streams,
        Check::Log,
        Check::Indexes,
        Check::Snapshots,
        Check::Past,
        Check::Scans,
        Check::Tags,
        Check::Subscriptions,
        Check::Groups,
        Check::Http,
        Check::States,
        Check::Selects,
        Check::Queries,
        Check::Timers,
        Check::Catalog,
    ];

    /// The name by which `ANNALS_MODEL_WITHOUT` leaves it out.
    pub(crate) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(crate) async fn run(self, world: &mut World) -> Result<()> {
        match self {
            Check::Streams => streams(world).await,
            Check::Log => log(world).await,
            Check::Indexes => indexes(world).await,
            Check::Snapshots => snapshots(world).await,
            Check::Past => past(world).await,
            Check::Scans => scans(world).await,
            Check::Tags => super::queries::check_reads(world).await,
            Check::Subscriptions => subscriptions(world).await,
            Check::Groups => groups(world, false).await,
            Check::Http => http(world),
            Check::States => states(world).await,
            Check::Selects => selects(world).await,
            Check::Queries => queries(world).await,
            Check::Timers => world.check_timers().await,
            Check::Catalog => catalog(world).await,
        }
    }
}

pub(crate) fn compare<T: Debug + PartialEq>(what: &str, found: &T, expected: &T) -> Result<()> {
    ensure!(
        found == expected,
        "{what} differs\n  node:  {found:?}\n  model: {expected:?}"
    );
    Ok(())
}

fn source(name: &str, from: Cursor, links: Links) -> Source {
    Source::Stream {
        name: name.to_owned(),
        from,
        resolve_links: links == Links::Resolved,
    }
}

fn forwards(source: Source) -> ReadOptions {
    ReadOptions {
        source,
        direction: Direction::Forwards,
        count: u64::MAX,
    }
}

/// The revision of a row in the stream or index that was read.
fn revision(row: &Row) -> Option<u64> {
    row.link
        .as_ref()
        .or(row.event.as_ref())
        .map(|seen| seen.revision)
}

/// Reads a stream or an index in three ways: all of it, its end backwards, and a page in the middle.
async fn read_in_all_ways(
    world: &World,
    name: &str,
    expected: impl Fn(Links) -> Answer,
) -> Result<()> {
    let found = world
        .node
        .read(forwards(source(name, Cursor::Start, Links::Resolved)))
        .await?;
    compare(name, &found, &expected(Links::Resolved))?;

    let end = ReadOptions {
        source: source(name, Cursor::End, Links::Plain),
        direction: Direction::Backwards,
        count: 3,
    };
    let last_three = expected(Links::Plain).map(|rows| {
        rows.reverse();
        rows.truncate(3);
    });
    compare(
        &format!("{name} backwards"),
        &world.node.read(end).await?,
        &last_three,
    )?;

    let middle = ReadOptions {
        count: 2,
        ..forwards(source(name, Cursor::At(2), Links::Plain))
    };
    let page = expected(Links::Plain).map(|rows| {
        rows.retain(|row| revision(row) >= Some(2));
        rows.truncate(2);
    });
    compare(
        &format!("{name} from revision 2"),
        &world.node.read(middle).await?,
        &page,
    )
}

async fn streams(world: &World) -> Result<()> {
    for stream in STREAMS {
        read_in_all_ways(world, stream, |links| {
            world.model.read_stream(stream, links)
        })
        .await?;
        let metastream = format!("$${stream}");
        let found = world.node.read(ReadOptions::stream(&metastream)).await?;
        compare(
            &metastream,
            &found,
            &world.model.read_stream(&metastream, Links::Plain),
        )?;
    }
    Ok(())
}

async fn log(world: &World) -> Result<()> {
    let all = |from, filter| Source::All {
        from,
        filter,
        resolve_links: false,
    };
    compare(
        "$all",
        &world.node.read(forwards(all(Cursor::Start, None))).await?,
        &world.model.read_all(""),
    )?;

    // A filter by prefix and the filter that uses the category's index select the same events.
    let carts = world.model.read_all("cart-").map(|rows| rows.reverse());
    let has_index = world.model.read_index("$ce-cart", Links::Plain) != Answer::NotFound;
    let prefixes = if has_index {
        &["cart-", "$idx-ce-cart"][..]
    } else {
        &["cart-"]
    };
    for prefix in prefixes {
        let filter = Filter::StreamPrefix(vec![(*prefix).to_owned()]);
        let options = ReadOptions {
            direction: Direction::Backwards,
            ..forwards(all(Cursor::End, Some(filter)))
        };
        compare(
            &format!("$all backwards, filtered by {prefix}"),
            &world.node.read(options).await?,
            &carts,
        )?;
    }
    Ok(())
}

async fn indexes(world: &World) -> Result<()> {
    for index in INDEXES {
        read_in_all_ways(world, index, |links| world.model.read_index(index, links)).await?;
    }
    Ok(())
}

async fn snapshots(world: &World) -> Result<()> {
    for cart in CARTS {
        let load = format!("$load-state@{cart}");
        compare(
            &load,
            &world.node.read(ReadOptions::stream(&load)).await?,
            &world.model.load(cart),
        )?;

        // Unlike a metastream, the snapshots of a tombstoned stream are reported as not found.
        let snapshots = format!("{SNAPSHOT_PREFIX}{cart}");
        let expected = match world.model.read_stream(&snapshots, Links::Plain) {
            Answer::Deleted => Answer::NotFound,
            answer @ (Answer::Rows(_) | Answer::NotFound) => answer,
        };
        compare(
            &snapshots,
            &world.node.read(ReadOptions::stream(&snapshots)).await?,
            &expected,
        )?;
    }
    Ok(())
}

/// Reads as of the position of an earlier step, and as of a time within the imported history.
async fn past(world: &World) -> Result<()> {
    let step = &world.steps[world.steps.len() / 2];
    let position = step.tail.to_string();
    let day = 1 + world.steps.len() % HISTORY.len();
    let time = format!("2020-01-{day:02}T12:00:00Z");
    let reads = [
        (CARTS[0], &position, step.model.log.len()),
        (CARTS[1], &position, step.model.log.len()),
        (HISTORY[day - 1], &time, world.model.log_len_on(day)),
    ];
    for (cart, point, log_len) in reads {
        let name = format!("$at-{point}@{cart}");
        let expected = world.model.read_stream_at(cart, log_len, Links::Plain);
        compare(
            &name,
            &world.node.read(ReadOptions::stream(&name)).await?,
            &expected,
        )?;
    }
    Ok(())
}

/// A scan returns what reads of the streams return, whichever list the node chooses for it.
async fn scans(world: &World) -> Result<()> {
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
    let log_len = world.model.log.len();
    let all = ScanQuery::default;
    compare_scan(world, all(), log_len, |_| true).await?;

    let by_stream = ScanQuery {
        streams: names(&CARTS),
        ..all()
    };
    let is_cart = |event: &Event| CARTS.contains(&event.stream.as_str());
    compare_scan(world, by_stream, log_len, is_cart).await?;

    let by_category_and_type = ScanQuery {
        categories: names(&["cart"]),
        types: names(&["Added"]),
        direction: Direction::Backwards,
        ..all()
    };
    let is_addition = |event: &Event| is_cart(event) && event.draft.event_type == "Added";
    compare_scan(world, by_category_and_type, log_len, is_addition).await?;

    // No index lists the links.
    let links = ScanQuery {
        types: names(&[LINK]),
        ..all()
    };
    let is_link = |event: &Event| event.draft.event_type == LINK;
    compare_scan(world, links, log_len, is_link).await?;

    let step = &world.steps[world.steps.len() / 2];
    let past = ScanQuery {
        as_of: Some(Place::Position(step.tail)),
        ..all()
    };
    compare_scan(world, past, step.model.log.len(), |_| true).await
}

/// Compares a scan with the model's events that match, among the first `log_len` of its log.
async fn compare_scan(
    world: &World,
    query: ScanQuery,
    log_len: usize,
    matches: impl Fn(&Event) -> bool,
) -> Result<()> {
    let scanning = world.node.client.events().scan(&query).await?;
    let found: Vec<_> = scanning.collect().await?.iter().map(seen).collect();
    let mut expected = world.model.scan(log_len, matches);
    if query.direction == Direction::Backwards {
        expected.reverse();
    }
    compare(&format!("the scan {query:?}"), &found, &expected)
}

/// The catalog has the types and the counts of what a scan returns.
async fn catalog(world: &World) -> Result<()> {
    let catalog = Catalog::open(&world.node.client, false).await?;
    let types = catalog.list("", "", Detail::Fields).await?.types;
    let found: Vec<_> = types
        .into_iter()
        .map(|described| (described.name, described.count))
        .collect();

    let mut counts = BTreeMap::new();
    let is_of_application = |event: &Event| !event.draft.event_type.starts_with('$');
    for event in world.model.scan(world.model.log.len(), is_of_application) {
        *counts.entry(event.event_type).or_default() += 1;
    }
    let expected = counts
        .into_iter()
        .map(|(name, count)| (name, Count::Exactly(count)));
    compare("the catalog", &found, &expected.collect())
}

async fn subscriptions(world: &mut World) -> Result<()> {
    // New subscriptions get what a read gets.
    for stream in [CARTS[0], CARTS[1], LISTS[0]] {
        let found = world
            .node
            .catch_up(source(stream, Cursor::Start, Links::Resolved))
            .await?;
        let expected = world
            .model
            .read_stream(stream, Links::Resolved)
            .subscribed();
        compare(&format!("a subscription to {stream}"), &found, &expected)?;
    }
    let found = world
        .node
        .catch_up(Source::All {
            from: Cursor::Start,
            filter: None,
            resolve_links: false,
        })
        .await?;
    compare("a subscription to $all", &found, &world.model.read_all(""))?;

    // The subscription that stays open gets the entries that this step has added.
    let follower = world
        .follower
        .as_mut()
        .context("each step ends with a subscription")?;
    let Answer::Rows(mut added) = world.model.read_index(FOLLOWED_INDEX, Links::Plain) else {
        return Ok(());
    };
    added.retain(|row| revision(row) > follower.last);
    for expected in added {
        let next_event = async {
            loop {
                if let Item::Event(resolved) = follower.subscription.next().await? {
                    return anyhow::Ok(row(&resolved));
                }
            }
        };
        let found = tokio::time::timeout(WAIT_TIMEOUT, next_event)
            .await
            .with_context(|| format!("no {expected:?}"))??;
        compare("the live subscription", &found, &expected)?;
        follower.last = revision(&found);
    }
    Ok(())
}

/// A new consumer group on a category delivers what a read of the category returns. With `fails_first`, its
/// consumer fails to handle the first entry, which must arrive again after the others and after the retry delay.
pub(crate) async fn groups(world: &mut World, fails_first: bool) -> Result<()> {
    let Answer::Rows(entries) = world.model.read_index("$ce-cart", Links::Resolved) else {
        return Ok(());
    };
    let group = Group {
        source: "$ce-cart".to_owned(),
        name: format!("group-{}", world.next_number()),
    };
    let groups = world.node.client.groups();
    groups
        .create(
            &group,
            &NewGroup {
                resolve_links: true,
                retry_delay: format!("{}s", RETRY_DELAY.as_secs()).parse()?,
                ..NewGroup::default()
            },
        )
        .await?;
    let mut consumer = groups.consume(&group, 500).await?;
    let mut expected_entries = VecDeque::from(entries);
    let mut failed_at = None;
    while let Some(expected) = expected_entries.pop_front() {
        let message = tokio::time::timeout(WAIT_TIMEOUT, consumer.next())
            .await
            .with_context(|| format!("no {expected:?}"))??;
        compare(
            "a delivery of a consumer group",
            &row(&message.resolved),
            &expected,
        )?;
        if fails_first && failed_at.is_none() {
            failed_at = Some(Instant::now());
            consumer.nack(&message, NackAction::Retry, "model").await?;
            expected_entries.push_back(expected);
        }
    }
    if let Some(failed_at) = failed_at {
        ensure!(failed_at.elapsed() >= RETRY_DELAY, "the retry was early");
    }
    drop(consumer);
    Ok(groups.delete(&group).await?)
}

fn http(world: &World) -> Result<()> {
    let header = format!("authorization: {}", world.node.caller.authorization());
    for cart in CARTS {
        let path = format!("/api/streams/{cart}?limit=1000");
        let answer = support::http(world.node.port, "GET", &path, &[&header])
            .context("no response over HTTP")?;
        let (status, rows) = match world.model.read_stream(cart, Links::Plain) {
            Answer::Rows(rows) => (200, rows),
            Answer::NotFound => (404, Vec::new()),
            Answer::Deleted => (410, Vec::new()),
        };
        compare(
            &format!("the HTTP status of {cart}"),
            &answer.status,
            &status,
        )?;
        let events = answer.json()["events"]
            .as_array()
            .cloned()
            .unwrap_or_default();
        let found: Vec<Value> = events.iter().map(|event| event["data"].clone()).collect();
        let expected: Vec<Value> = rows
            .into_iter()
            .filter_map(|row| row.event)
            .map(|event| event.data)
            .collect();
        compare(&format!("{cart} over HTTP"), &found, &expected)?;
    }
    Ok(())
}

pub(crate) fn parse_states(partitions: Vec<PartitionState>) -> Result<States> {
    let mut states = States::new();
    for partition in partitions {
        let json: Value = serde_json::from_slice(&partition.state)?;
        let state =
            State::parse(&json).with_context(|| format!("{json} is no state of the script"))?;
        if state != State::default() {
            states.insert(partition.partition, state);
        }
    }
    Ok(states)
}

async fn states(world: &World) -> Result<()> {
    for (projection, folded) in &world.model.projections {
        let page = world
            .node
            .client_of_owner(*projection)
            .projections()
            .partitions(&projection.name(), "", None, 0)
            .await?;
        compare(
            &format!("the projection {projection:?}"),
            &parse_states(page.partitions)?,
            &folded.states,
        )?;
    }
    Ok(())
}

/// A select through the index returns the states with a sum, the greatest first.
async fn selects(world: &World) -> Result<()> {
    let query = StateQuery {
        conditions: vec!["sum>0".parse()?],
        order: vec!["-sum".parse()?, "-partition".parse()?],
        with_state: true,
        ..StateQuery::default()
    };
    for (projection, folded) in &world.model.projections {
        let projections = world.node.client_of_owner(*projection).projections();
        let mut selecting = projections.select(&projection.name(), &query).await?;
        ensure!(selecting.summary().index == "sum", "the index is not used");
        let mut found = Vec::new();
        for row in selecting.collect().await? {
            let state = State::parse(&serde_json::from_slice(&row.state)?);
            found.push((row.partition, state.context("a state has another form")?));
        }

        let mut expected: Vec<_> = folded.states.clone().into_iter().collect();
        expected.retain(|(_, state)| state.sum() > 0);
        expected.sort_by_key(|(_, state)| state.sum());
        expected.reverse();
        compare(&format!("a select of {projection:?}"), &found, &expected)?;
    }
    Ok(())
}

/// A query computes its states from the events that are there now. Each step queries one projection.
async fn queries(world: &World) -> Result<()> {
    let projections = &world.model.projections;
    let Some((projection, folded)) = projections.iter().cycle().nth(world.steps.len()) else {
        return Ok(());
    };
    let name = projection.name();
    let mut answers = world
        .node
        .client_of_owner(*projection)
        .projections()
        .query(QueryScript::Of(&name), None, None)
        .await?;
    let mut partitions = Vec::new();
    while let Some(answer) = answers.next().await? {
        partitions.extend(answer.partitions);
    }
    let expected = projection.recompute(&world.model, folded.factor).states;
    compare(
        &format!("a query of {projection:?}"),
        &parse_states(partitions)?,
        &expected,
    )
}
