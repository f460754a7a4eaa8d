//! `annals.v1.Events`: reads that the KurrentDB protocol cannot express. A request becomes the same
//! query as a KurrentDB read, and is served in the same way. Searches, scans and conditional appends
//! have their own modules.

mod held;
mod search;

use std::sync::Arc;

use annals_background::{Kind, Permit, Task};
use annals_core::limits::MESSAGE_BYTES_MAX;
use annals_core::query::{self as matching, QueryItem};
use annals_core::tag::Tag;
use annals_core::{EventType, Permission, PointInTime, Position, StreamName, Timestamp};
use annals_log::{Caller, Failure, blocking};
use annals_proto::annals::v1::events_server::{Events, EventsServer};
use annals_proto::annals::v1::place::At;
use annals_proto::annals::v1::{
    self as pb, AppendReply, AppendRequest, CheckHeldReply, CheckHeldRequest, EventsRequest,
    FindReply, FindRequest, GetConventionsReply, GetConventionsRequest, LocateReply, LocateRequest,
    Place, ScanRequest, SearchReply, SearchRequest, locate_reply,
};
use annals_reading::{ReadOptions, ReadScope, Source, Start, VisibleLen, visible_len};
use annals_server_common::consistency::{self, Freshness, Stamp};
use annals_server_common::grpc::ReplacesBody;
use annals_server_common::records::convert::Ids;
use annals_server_common::records::frames::ANSWER_BYTES_MAX;
use annals_server_common::records::span::{self, RequestedPlace, RequestedSpan, missing, moment};
use annals_store::{Author, Direction, IndexName, Located, Store};
use tonic::{Request, Response, Status};

use super::streams::open::{self, Messages};
use super::streams::query::{Amount, Query, loaded, selection};
use super::streams::scan;
use super::streams_v2;
use crate::context::Context;

/// Serves point-in-time reads and searches.
#[derive(Clone)]
pub(crate) struct Service {
    context: Arc<Context>,
    appends: Arc<streams_v2::Service>,
}

/// The service, with its limits set, and wrapped so that reads can send bytes that are already
/// encoded.
pub(crate) fn service(
    context: Arc<Context>,
    appends: Arc<streams_v2::Service>,
) -> ReplacesBody<EventsServer<Service>> {
    let service = EventsServer::new(Service { context, appends })
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    ReplacesBody(service)
}

#[tonic::async_trait]
impl Events for Service {
    type ReadStream = Messages;
    type WatchStream = Messages;
    type ScanStream = scan::Messages;

    async fn read(&self, request: Request<EventsRequest>) -> Result<Response<Messages>, Status> {
        self.open(request, read).await
    }

    async fn watch(&self, request: Request<EventsRequest>) -> Result<Response<Messages>, Status> {
        self.open(request, watch).await
    }

    async fn scan(
        &self,
        request: Request<ScanRequest>,
    ) -> Result<Response<scan::Messages>, Status> {
        scan::answer(&self.context, request).await
    }

    async fn check_held(
        &self,
        request: Request<CheckHeldRequest>,
    ) -> Result<Response<CheckHeldReply>, Status> {
        let checked = held::check(&self.context, request).await;
        let (stamp, reply) =
            checked.map_err(|failure| consistency::reject_v1(&self.context, &failure))?;
        Ok(stamp.answer(reply))
    }

    async fn append(
        &self,
        request: Request<AppendRequest>,
    ) -> Result<Response<AppendReply>, Status> {
        self.appends.append_if(request).await
    }

    async fn locate(
        &self,
        request: Request<LocateRequest>,
    ) -> Result<Response<LocateReply>, Status> {
        let located = locate(&self.context, request).await;
        let (stamp, reply) =
            located.map_err(|failure| consistency::reject_v1(&self.context, &failure))?;
        Ok(stamp.answer(reply))
    }

    async fn get_conventions(
        &self,
        request: Request<GetConventionsRequest>,
    ) -> Result<Response<GetConventionsReply>, Status> {
        let found = conventions(&self.context, request).await;
        let (stamp, reply) =
            found.map_err(|failure| consistency::reject_v1(&self.context, &failure))?;
        Ok(stamp.answer(reply))
    }

    async fn find(&self, request: Request<FindRequest>) -> Result<Response<FindReply>, Status> {
        self.searching(request, search::find).await
    }

    async fn search(
        &self,
        request: Request<SearchRequest>,
    ) -> Result<Response<SearchReply>, Status> {
        self.searching(request, search::search).await
    }
}

impl Service {
    /// Starts a read or a subscription.
    async fn open(
        &self,
        request: Request<EventsRequest>,
        parse: fn(EventsRequest, ReadScope) -> Result<Query, Failure>,
    ) -> Result<Response<Messages>, Status> {
        open::answer(&self.context, request, parse).await
    }

    async fn searching<T: Sync, R, F: Future<Output = Result<R, Failure>>>(
        &self,
        request: Request<T>,
        search: fn(search::Searcher, T) -> F,
    ) -> Result<Response<R>, Status> {
        let context = &self.context;
        let answer = async {
            let caller = context.authorize(&request).await?.caller;
            let stamp = Freshness::from_headers(request.metadata())?
                .reach(context)
                .await?;
            let searcher = search::Searcher::new(context, &caller)?;
            let found = search(searcher, request.into_inner()).await;
            found.map(|found| stamp.answer(found))
        };
        answer
            .await
            .map_err(|failure| consistency::reject_v1(context, &failure))
    }
}

fn read(request: EventsRequest, scope: ReadScope) -> Result<Query, Failure> {
    let direction = if request.backwards {
        Direction::Backward
    } else {
        Direction::Forward
    };
    let amount = Amount::Count {
        direction,
        count: request.limit.unwrap_or(u64::MAX),
    };
    let span = RequestedSpan {
        as_of: request
            .as_of
            .map(|place| moment(place, "as_of"))
            .transpose()?,
        after: request
            .after
            .map(|place| place_in(&request.stream, place, "after"))
            .transpose()?,
        until: request
            .until
            .map(|place| place_in(&request.stream, place, "until"))
            .transpose()?,
        hidden: request.hidden,
    };
    if request.hidden && request.stream.is_empty() {
        return Err(Failure::invalid(
            "hidden",
            "hidden applies only to streams: reads of the whole log always include hidden events",
        ));
    }
    if !request.snapshot.is_empty() {
        let conflicts = [
            ("stream", request.stream.is_empty()),
            ("backwards", request.backwards),
            ("after", request.after.is_some()),
            ("hidden", request.hidden),
        ];
        if let Some((field, _)) = conflicts.into_iter().find(|(_, is_set)| *is_set) {
            return Err(Failure::invalid(
                field,
                "a snapshot read requires a stream, and cannot be combined with backwards, after \
                 or hidden",
            ));
        }
    }
    query(request, span, amount, scope)
}

fn watch(request: EventsRequest, scope: ReadScope) -> Result<Query, Failure> {
    let only_read = [
        ("as_of", request.as_of.is_some()),
        ("until", request.until.is_some()),
        ("backwards", request.backwards),
        ("limit", request.limit.is_some()),
        ("hidden", request.hidden),
        ("snapshot", !request.snapshot.is_empty()),
    ];
    if let Some((field, _)) = only_read.into_iter().find(|(_, is_set)| *is_set) {
        return Err(Failure::invalid(
            field,
            format!("{field} is supported only by Read, not by Watch"),
        ));
    }
    let after = request
        .after
        .map(|place| place_in(&request.stream, place, "after"))
        .transpose()?;
    query(
        request,
        RequestedSpan {
            after,
            ..RequestedSpan::default()
        },
        Amount::Subscription,
        scope,
    )
}

fn query(
    request: EventsRequest,
    span: RequestedSpan,
    amount: Amount,
    scope: ReadScope,
) -> Result<Query, Failure> {
    let mut uncompiled = None;
    let source = if let Some(query) = request.query {
        if !request.stream.is_empty() || request.filter.is_some() {
            let why = "a query cannot be combined with a stream or a filter";
            return Err(Failure::invalid("query", why));
        }
        Source::Query {
            query: Arc::new(parse_query(query, "query")?),
            fails_if_unreadable: !request.skip_unreadable,
            start: start_of(amount),
        }
    } else if request.skip_unreadable {
        let why = "skip_unreadable applies only to a query";
        return Err(Failure::invalid("skip_unreadable", why));
    } else if request.stream.is_empty() {
        let start = start_of(amount);
        let selection = selection(request.filter, amount, &mut uncompiled)?;
        Source::All { start, selection }
    } else if request.filter.is_some() {
        return Err(Failure::invalid(
            "filter",
            "a filter cannot be used when reading a single stream",
        ));
    } else {
        let name = stream(request.stream)?;
        let start = start_of(amount);
        if request.snapshot.is_empty() {
            Source::named(name, start)
        } else {
            loaded(&request.snapshot, name)?
        }
    };
    let options = ReadOptions {
        resolve_links: request.resolve_links,
        scope,
    };
    Ok(Query {
        source,
        uncompiled,
        span,
        amount,
        options,
        ids: Ids::Structured,
        compatibility: 1,
        strict: None,
        is_batched: false,
    })
}

/// Validates a query by type and tag.
///
/// # Errors
/// [`Failure::Invalid`] for `field`.
pub(crate) fn parse_query(query: pb::Query, field: &str) -> Result<matching::Query, Failure> {
    let invalid = |why: &dyn std::error::Error| Failure::invalid(field, why.to_string());
    if query.items.len() > matching::ITEMS_MAX {
        return Err(invalid(&matching::QueryError::TooManyItems));
    }
    let mut items = Vec::with_capacity(query.items.len());
    for item in query.items {
        if item.types.len() > matching::TYPES_MAX || item.tags.len() > matching::TAGS_MAX {
            return Err(invalid(&matching::QueryError::ItemTooLarge));
        }
        let mut parsed = QueryItem::default();
        for name in item.types {
            parsed
                .types
                .push(EventType::new(name).map_err(|error| invalid(&error))?);
        }
        for tag in item.tags {
            parsed
                .tags
                .push(Tag::new(tag).map_err(|error| invalid(&error))?);
        }
        items.push(parsed);
    }
    matching::Query::new(items).map_err(|error| invalid(&error))
}

/// Returns the end of the source at which a read starts.
fn start_of<T>(amount: Amount) -> Start<T> {
    match amount {
        Amount::Count {
            direction: Direction::Backward,
            ..
        } => Start::End,
        Amount::Count { .. } | Amount::Subscription => Start::Beginning,
    }
}

/// Parses the stream of a request. The special names for point-in-time and snapshot reads are
/// rejected, because this API has fields for them.
fn stream(name: String) -> Result<StreamName, Failure> {
    let name = StreamName::new(name)?;
    let is_read = |prefix| name.as_str().starts_with(prefix);
    if is_read(annals_core::moment::AT)
        || is_read(annals_core::snapshot::LOAD)
        || name.as_str() == "$all"
    {
        return Err(Failure::invalid(
            "stream",
            "use the plain name of a stream or index: omit the name to read the whole log, and use \
             the dedicated fields for points in time and snapshots",
        ));
    }
    Ok(name)
}

fn place_in(stream: &str, place: Place, field: &'static str) -> Result<RequestedPlace, Failure> {
    match place.at {
        Some(At::Revision(_)) if stream.is_empty() => Err(Failure::invalid(
            field,
            format!("{field} is a revision, which requires a stream"),
        )),
        Some(At::Revision(revision)) => Ok(RequestedPlace::Revision(revision)),
        Some(At::Position(_) | At::Time(_)) | None => {
            moment(place, field).map(RequestedPlace::Moment)
        }
    }
}

async fn conventions(
    context: &Arc<Context>,
    request: Request<GetConventionsRequest>,
) -> Result<(Stamp, GetConventionsReply), Failure> {
    let wanted = Freshness::from_headers(request.metadata())?;
    context.authorize(&request).await?;
    let stamp = wanted.reach(context).await?;

    let store = context.log.store().clone();
    let (conventions, revision) = blocking(move || store.conventions()).await?;
    let reply = GetConventionsReply {
        category_separator: conventions.category().separator().to_string(),
        category_ends_at: conventions.category().end().as_str().to_owned(),
        correlation_key: conventions.correlation_key().to_owned(),
        causation_key: conventions.causation_key().to_owned(),
        revision: revision.map(annals_core::Revision::get),
    };
    Ok((stamp, reply))
}

async fn locate(
    context: &Arc<Context>,
    request: Request<LocateRequest>,
) -> Result<(Stamp, LocateReply), Failure> {
    let wanted = Freshness::from_headers(request.metadata())?;
    let caller = context.authorize(&request).await?.caller;
    let LocateRequest { at, stream: name } = request.into_inner();
    let moment = moment(at.ok_or_else(|| missing("at"))?, "at")?;
    let name = if name.is_empty() {
        None
    } else {
        Some(stream(name)?)
    };
    let needs = RequestedSpan {
        as_of: Some(moment),
        ..RequestedSpan::default()
    }
    .needs();
    let stamp = wanted.covering(needs).reach(context).await?;
    if let Some(name) = &name {
        context.log.permit(&caller, Permission::Read, name)?;
    }
    // Operators need the real number, because a group that they create starts there.
    let is_operator = context.log.is_operator(&caller)?;
    let scope = if is_operator {
        ReadScope::ALL
    } else {
        context.log.read_scope(&caller)?
    };
    let scavenged = open::scavenged(context).map_or(0, Position::get);
    let store = context.log.store().clone();
    let index = name.as_ref().and_then(IndexName::parse);
    let reply = blocking(move || {
        let Located { position, is_final } = span::locate(&store, moment)?;
        // An event that a scavenge has reclaimed still has its time.
        let created = store.created(position)?.map_or(0, Timestamp::ticks);
        let imported = is_operator && is_imported(&store, position)?;
        let len = match name.as_ref().map(|name| (name, IndexName::parse(name))) {
            None => 0,
            Some((_, Some(index))) => store.index_len_at(&index, position)?,
            // The revisions of a tag are positions, and its newest event may be hidden from the caller.
            Some((name, None)) if Tag::of_stream(name).is_some() => match position {
                Position::START => 0,
                position => position.next().get(),
            },
            Some((name, None)) => store.stream_len_at(name, position)?,
        };
        let revision = len.checked_sub(1);
        // The events of a write have one time, so only a position can be inside one.
        let cut = match moment {
            PointInTime::Position(position) => store.cut_at(position)?,
            PointInTime::Time(_) => None,
        };
        let cut = cut.map(|cut| locate_reply::Cut {
            before: cut.before.get(),
            after: cut.after.get(),
        });
        Ok::<_, Failure>(LocateReply {
            position: position.get(),
            created,
            r#final: is_final,
            revision,
            scavenged,
            cut,
            imported,
        })
    });
    let mut reply = reply.await?;

    // The length of an index also counts the entries that the caller may not read.
    if let (Some(index), Some(last)) = (index, reply.revision) {
        let len = find_visible_len(context, &caller, scope, index, last + 1).await?;
        reply.revision = len.checked_sub(1);
    }
    Ok((stamp, reply))
}

/// Returns the number of entries up to the last of the first `len` that a caller can see. A long search is
/// background work, like a read of those entries.
async fn find_visible_len(
    context: &Context,
    caller: &Caller,
    scope: ReadScope,
    index: IndexName,
    mut len: u64,
) -> Result<u64, Failure> {
    let task = Task::new(context.log.background(), Kind::Scan, caller.name());
    let mut permit = Permit::foreground();
    loop {
        let store = context.log.store().clone();
        let scope = scope.clone();
        let index = index.clone();
        let search = move || permit.run(|| visible_len(&store, &scope, &index, len));
        match blocking(search).await? {
            VisibleLen::Known(found) => return Ok(found),
            VisibleLen::AtMost(unexamined) => len = unexamined,
        }
        permit = task.admit().await;
    }
}

/// Returns true if an import wrote the event at a position, even if it has been reclaimed.
fn is_imported(store: &Store, position: Position) -> Result<bool, Failure> {
    let record = store.local_record(position)?;
    Ok(record.is_some_and(|record| record.marks().author == Author::Import))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(at: At) -> Option<Place> {
        Some(Place { at: Some(at) })
    }

    #[test]
    fn bounds_are_points_in_time_or_revisions() {
        let of_stream = EventsRequest {
            stream: "order-1".to_owned(),
            ..EventsRequest::default()
        };
        let asked = EventsRequest {
            as_of: place(At::Position(9)),
            after: place(At::Revision(3)),
            until: place(At::Time(77)),
            ..of_stream.clone()
        };
        let span = read(asked, ReadScope::ALL).expect("valid").span;
        assert_eq!(span.as_of, Some(PointInTime::Position(Position::new(9))));
        assert_eq!(span.after, Some(RequestedPlace::Revision(3)));
        assert_eq!(
            span.until,
            Some(RequestedPlace::Moment(PointInTime::Time(
                Timestamp::from_ticks(77)
            )))
        );
        let rejected = [
            EventsRequest {
                as_of: place(At::Revision(3)),
                ..of_stream.clone()
            },
            EventsRequest {
                as_of: Some(Place { at: None }),
                ..of_stream.clone()
            },
            EventsRequest {
                after: place(At::Revision(3)),
                ..EventsRequest::default()
            },
            EventsRequest {
                hidden: true,
                ..EventsRequest::default()
            },
            EventsRequest {
                stream: "$at-7@order-1".to_owned(),
                ..EventsRequest::default()
            },
            EventsRequest {
                stream: "a\nb".to_owned(),
                ..EventsRequest::default()
            },
        ];
        for request in rejected {
            assert!(
                read(request.clone(), ReadScope::ALL).is_err(),
                "{request:?}"
            );
        }
    }

    #[test]
    fn watch_rejects_the_options_of_read() {
        assert!(
            watch(
                EventsRequest {
                    after: place(At::Time(7)),
                    ..EventsRequest::default()
                },
                ReadScope::ALL
            )
            .is_ok()
        );
        for request in [
            EventsRequest {
                as_of: place(At::Time(7)),
                ..EventsRequest::default()
            },
            EventsRequest {
                until: place(At::Time(7)),
                ..EventsRequest::default()
            },
            EventsRequest {
                backwards: true,
                ..EventsRequest::default()
            },
            EventsRequest {
                limit: Some(7),
                ..EventsRequest::default()
            },
        ] {
            assert!(matches!(
                watch(request, ReadScope::ALL),
                Err(Failure::Invalid { .. })
            ));
        }
    }
}
