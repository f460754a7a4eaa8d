//! The start of every read and subscription: authentication, consistency and permissions.

use std::sync::Arc;

use annals_core::{Permission, Position, StreamName};
use annals_log::{Failure, blocking};
use annals_proto::event_store::client::streams::ReadResp;
use annals_reading::{ReadScope, Source, Span};
use annals_server_common::consistency::{self, Freshness, INCOMPLETE, Stamp};
use annals_server_common::grpc;
use annals_server_common::records::read_memory::ReadMemory;
use annals_server_common::records::span::{check_checkpoint, partial_append};
use annals_server_common::site::ViaConsole;
use futures::stream;
use tonic::body::Body;
use tonic::metadata::MetadataValue;
use tonic::{Request, Response, Status};

use super::body::Framed;
use super::pages::Opened;
use super::query::{Amount, Query};
use super::redaction_watch::RedactionWatch;
use super::strict::{self, STRICT, Strict};
use super::{checkpoint, read, subscribe};
use crate::context::Context;

/// In point-in-time responses, the position up to which scavenges or redactions may have removed
/// events.
const SCAVENGED: &str = "annals-scavenged";

/// In reads of a stream, the position of its latest redaction. Whatever was derived from the stream
/// before that position may contain erased content.
const REDACTED_AT: &str = "annals-redacted-at";

/// A bound of the read that is inside an append: the response has only a part of that append.
const PARTIAL_APPEND: &str = "annals-partial-append";

/// In responses that start with a snapshot, the number of events after it. Applications use it to
/// decide when to write the next snapshot.
const SINCE_SNAPSHOT: &str = "annals-since-snapshot";

/// The request header with which a subscriber asks for `fell_behind` responses. Its value is `true`.
const FELL_BEHIND: &str = "annals-fell-behind";

/// The request header with which a read of the log asks for [placeholders](Span::placeholders). Its value is `true`.
const PLACEHOLDERS: &str = "annals-placeholders";

/// The messages of a read. Always empty: they travel as bytes ([`super::body`]).
pub(crate) type Messages = stream::Empty<Result<ReadResp, Status>>;

/// Reasons why a point-in-time response may be incomplete. Each becomes a header.
#[derive(Default)]
pub(super) struct Caveats {
    pub(super) scavenged: Option<Position>,
    pub(super) partial_append: Option<Position>,
}

/// Serves a read or subscription request, which `parse` converts to a query.
pub(crate) async fn answer<T>(
    context: &Arc<Context>,
    request: Request<T>,
    parse: impl FnOnce(T, ReadScope) -> Result<Query, Failure>,
) -> Result<Response<Messages>, Status> {
    let redactions = RedactionWatch::new(context.log.store());
    let opened = open(context, request, parse).await;
    let (stamp, opened, caveats, memory) =
        opened.map_err(|failure| consistency::reject_v1(context, &failure))?;
    Ok(respond(context, stamp, opened, caveats, memory, redactions))
}

/// Returns the response to a reader: its headers, and its pages as the body.
pub(super) fn respond<T>(
    context: &Context,
    stamp: Stamp,
    opened: Opened,
    caveats: Caveats,
    memory: ReadMemory,
    redactions: RedactionWatch,
) -> Response<stream::Empty<T>> {
    let mut response = stamp.answer(stream::empty());
    if let Some(events) = opened.since_snapshot {
        response
            .metadata_mut()
            .insert(SINCE_SNAPSHOT, MetadataValue::from(events));
    }
    if let Some(first) = opened.first_missing {
        response
            .metadata_mut()
            .insert(INCOMPLETE, MetadataValue::from(first.get()));
    }
    if let Some(redaction) = opened.redacted_at {
        response
            .metadata_mut()
            .insert(REDACTED_AT, MetadataValue::from(redaction.get()));
    }
    if let Some(snapshot) = opened.snapshot {
        response
            .metadata_mut()
            .insert(STRICT, strict::header_value(snapshot));
    }
    if let Some(scavenged) = caveats.scavenged {
        response
            .metadata_mut()
            .insert(SCAVENGED, MetadataValue::from(scavenged.get()));
    }
    if let Some(bound) = caveats.partial_append {
        response
            .metadata_mut()
            .insert(PARTIAL_APPEND, MetadataValue::from(bound.get()));
    }
    let reader = context.slow_readers.reader(opened, Some(memory));
    grpc::set_body(&mut response, Body::new(Framed::new(reader, redactions)));
    response
}

async fn open<T>(
    context: &Arc<Context>,
    request: Request<T>,
    parse: impl FnOnce(T, ReadScope) -> Result<Query, Failure>,
) -> Result<(Stamp, Opened, Caveats, ReadMemory), Failure> {
    let wanted = Freshness::from_headers(request.metadata())?;
    let caller = context.caller(&request).await?;
    let quota = context.quota(&caller, request.extensions());
    let is_via_console = request.extensions().get::<ViaConsole>().is_some();
    let is_set = |header| {
        request
            .metadata()
            .get(header)
            .is_some_and(|value| value == "true")
    };
    let wants_fell_behind = is_set(FELL_BEHIND);
    let wants_placeholders = is_set(PLACEHOLDERS);
    let is_batched = is_set(annals_proto::batch::HEADER);
    let strict = Strict::from_headers(request.metadata())?;
    // The read slot also covers the compiled filter, which is larger than its source.
    let memory = ReadMemory::open(context, &caller).await?;
    let mut query = parse(request.into_inner(), context.log.read_scope(&caller)?)?;
    if strict.is_some() && query.amount == Amount::Subscription {
        return Err(Failure::invalid(STRICT, "a subscription cannot be strict"));
    }
    query.strict = strict;
    query.is_batched = is_batched;
    // Wait for the required consistency, then check permissions against that state.
    let checkpoint = query.checkpoint();
    let wanted = wanted.covering(query.span.needs()).covering(checkpoint);
    let wanted = wanted.covering(strict.and_then(Strict::needs));
    let guarded = subscribe::Guarded::of(&query.source);
    let stamp = wanted.reach(context).await?;
    guarded.permit(&context.log, &caller)?;
    query.compile_filter(&memory).await?;
    if let Some(checkpoint) = checkpoint {
        check_checkpoint(checkpoint, stamp.as_of)?;
    }
    let unconfirmed = checkpoint::check_revision(context, &caller, &query).await?;
    // Resolve the bounds of the read to positions.
    let mut span = Span::default();
    let mut caveats = Caveats::default();
    if !query.span.is_everything() {
        if query.span.hidden {
            // Hidden events require permission on `$all`, where they are visible anyway.
            context
                .log
                .permit(&caller, Permission::Read, &all_stream())?;
        }
        let store = context.log.store().clone();
        let wanted = query.span;
        let is_counted = matches!(query.amount, Amount::Count { .. });
        if !is_counted {
            wanted.check_start_time()?;
        }
        let settle = move || {
            let span = wanted.settle(&store)?;
            let partial = if is_counted {
                partial_append(&store, &span)?
            } else {
                None
            };
            Ok::<_, Failure>((span, partial))
        };
        (span, caveats.partial_append) = blocking(settle).await?;
        caveats.scavenged = scavenged(context);
    }
    span.placeholders = wants_placeholders && matches!(query.source, Source::All { .. });
    let (stamp, opened) = match query.amount {
        Amount::Count { direction, count } => {
            read::open(context, &memory, stamp, query, span, direction, count).await?
        }
        Amount::Subscription => {
            let seat = context.seat(quota.as_ref())?;
            if let Some(after) = span.after {
                let store = context.log.store().clone();
                query.source = blocking(move || Source::after(query.source, &store, after)).await?;
            }
            let watched = subscribe::Watched {
                memory: memory.clone(),
                guarded: guarded.clone(),
                is_via_console,
                wants_fell_behind,
                is_batched,
                unconfirmed,
            };
            let opened = subscribe::open(
                context,
                watched,
                query.source,
                query.options,
                query.ids,
                seat,
            )
            .await?;
            (stamp, opened)
        }
    };
    // Check again: the caller may have lost the permission before the read's position was fixed.
    guarded.permit(&context.log, &caller)?;
    Ok((stamp, opened, caveats, memory))
}

pub(super) fn all_stream() -> StreamName {
    StreamName::new("$all").expect("our own names are valid")
}

/// Returns the position up to which scavenges, redactions or imports may have left events out; none if
/// there was none of them.
pub(crate) fn scavenged(context: &Context) -> Option<Position> {
    context.log.store().registers().missing_through()
}
