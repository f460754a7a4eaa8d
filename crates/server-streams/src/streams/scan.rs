//! `Events.Scan`: the events that match some conditions, by column.
//!
//! [`annals_reading::Scan`] decides which events are rows. This module starts the call. [`request`]
//! parses it, [`producer`] builds pages in steps of background work, [`columns`] encodes them, and
//! [`sending`] passes them to the connection.
//!
//! # Invariants
//! - Only a scan that has reached the end of its range or its limit sends `done`, and ends with OK.
//! - The choice of lists and the counts of entries go only to callers who may read `$all`.

pub mod columns;
mod producer;
pub mod request;
mod sending;

use annals_background::{Kind, Permit, Task};
use annals_core::system_streams::names;
use annals_core::{Permission, Position, StreamName};
use annals_log::{Caller, Failure};
use annals_proto::annals::v1::{ScanPage, ScanRequest, scan_page};
use annals_reading::{Bound, Plan, Scan, ScanRange, Snapshot};
use annals_server_common::consistency::{self, Freshness};
use annals_server_common::records::read_memory::ReadMemory;
use annals_server_common::records::span::{RequestedSpan, partial_append};
use annals_store::Store;
use futures::stream;
use tonic::{Request, Response, Status};

use self::producer::Producer;
use self::request::{ScanQuery, admit_snapshot};
use self::sending::ScanPages;
use super::open::{self, Caveats};
use super::pages::Opened;
use super::read::Measured;
use super::redaction_watch::RedactionWatch;
use crate::context::Shared;

/// Planning a scan with more names than this is background work. Each name costs two binary searches.
const FOREGROUND_NAMES_MAX: usize = 32;

/// The messages of a scan. Always empty: they travel as bytes ([`super::body`]).
pub(crate) type Messages = stream::Empty<Result<ScanPage, Status>>;

/// A scan that has read no event yet.
struct Planned {
    scan: Scan,
    /// The plan as it is reported, if the node has made one.
    plan: Option<scan_page::Plan>,
    caveats: Caveats,
}

/// Serves a scan.
pub(crate) async fn answer(
    context: &Shared,
    request: Request<ScanRequest>,
) -> Result<Response<Messages>, Status> {
    let opened = open(context, request).await;
    opened.map_err(|failure| consistency::reject_v1(context, &failure))
}

async fn open(
    context: &Shared,
    request: Request<ScanRequest>,
) -> Result<Response<Messages>, Failure> {
    let wanted = Freshness::from_headers(request.metadata())?;
    let caller = context.authorize(&request).await?.caller;
    let query = ScanQuery::parse(request.into_inner())?;
    let memory = ReadMemory::open(context, &caller).await?;

    let stamp = wanted.covering(query.span.needs()).reach(context).await?;

    // Fix the range and choose the lists.
    let mut measured = Measured::new("scan", context.metrics.clone());
    let permit = if query.names() > FOREGROUND_NAMES_MAX {
        let task = Task::new(context.log.background(), Kind::Scan, caller.name());
        task.admit().await
    } else {
        Permit::foreground()
    };
    let fields = query.fields;
    let redactions = RedactionWatch::new(context.log.store());
    let scavenge = context.log.store().registers().scavenge;
    let planning = {
        let context = context.clone();
        let caller = caller.clone();
        move || permit.run(|| plan(&context, &caller, query))
    };
    let planned = memory.in_turn(planning).await;
    let planned = planned.inspect_err(|failure| measured.end(failure.label()))?;
    let stamp = stamp.at(planned.scan.range().as_of);

    let may_read_log = context
        .log
        .has_permission(&caller, Permission::Read, &whole_log())?;
    let mut scan = planned.scan;
    if !may_read_log {
        scan = scan.withholding_end();
    }
    if fields.are_indexed() {
        scan = scan.without_records();
    }
    let producer = Producer {
        context: context.clone(),
        memory: memory.clone(),
        pacer: context.log.read_pacer(Kind::Scan, caller.name()),
        scan,
        fields,
        may_read_log,
        scavenge,
    };
    let mut first = producer.header();
    if may_read_log {
        first.plan = planned.plan;
    }
    let opened = Opened {
        first: columns::frame(&first),
        since_snapshot: None,
        first_missing: None,
        redacted_at: None,
        snapshot: None,
        rest: Box::new(ScanPages::new(producer, stamp, measured)),
    };
    Ok(open::respond(
        context,
        stamp,
        opened,
        planned.caveats,
        memory,
        redactions,
    ))
}

/// Checks the permission for hidden events, resolves the range and chooses the lists. Blocking.
fn plan(context: &Shared, caller: &Caller, mut query: ScanQuery) -> Result<Planned, Failure> {
    let store = context.log.store();
    if query.conditions.hidden {
        context.log.permit(caller, Permission::Read, &whole_log())?;
    }

    // Fix the snapshot first. Times are then resolved in a log that reaches at least as far.
    let scope = context.log.read_scope(caller)?;
    let snapshot = match query.snapshot {
        Some(requested) => admit_snapshot(store, &scope, requested)?,
        None => Snapshot::take(store, &scope),
    };
    let (range, partial_append) = resolve(store, &query.span, snapshot.position)?;
    let snapshot = snapshot.covering(store, &scope, range.as_of)?;
    if query.conditions.system {
        snapshot.check_delegates(store, &scope)?;
    }
    query.conditions.snapshot = Some(snapshot);

    let mut caveats = Caveats {
        scavenged: None,
        partial_append,
    };
    if !query.span.is_everything() {
        caveats.scavenged = open::scavenged(context);
    }

    // A request that only fixes a position needs no lists.
    let mut reported = None;
    let mut plan = Plan::of_log(range);
    if query.limit > 0 || query.explain {
        plan = Plan::shortest(store, &scope, &query.conditions, range)?;
        snapshot.check_permissions(store, &scope)?;
        reported = Some(scan_page::Plan {
            lists: plan.lists(),
            entries: plan.entries(),
        });
    }
    let limit = if query.explain { 0 } else { query.limit };
    Ok(Planned {
        scan: Scan::new(store, query.conditions, range, plan, query.direction, limit)?,
        plan: reported,
        caveats,
    })
}

/// Resolves the requested bounds to positions. Also returns a bound that is inside an append.
fn resolve(
    store: &Store,
    requested: &RequestedSpan,
    tail: Position,
) -> Result<(ScanRange, Option<Position>), Failure> {
    let mut span = requested.settle(store)?;
    let position = |bound| match bound {
        Bound::Position(position) => position,
        Bound::Number(_) => unreachable!("the bounds of a scan are positions or times"),
    };
    let as_of = span.as_of.unwrap_or(tail);
    let until = span.until.map_or(as_of, position).min(as_of);
    let after = span.after.map_or(Position::START, position).min(until);

    span.after = span.after.and(Some(Bound::Position(after)));
    span.until = span.until.and(Some(Bound::Position(until)));
    let range = ScanRange {
        after,
        until,
        as_of,
    };
    Ok((range, partial_append(store, &span)?))
}

fn whole_log() -> StreamName {
    StreamName::new(names::ALL).expect("our own names are valid")
}
