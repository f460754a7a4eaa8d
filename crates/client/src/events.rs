//! Point-in-time reads and searches, which the official protocol lacks. Annals only.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_proto::annals::v1::{self as pb, EventsRequest, LocateRequest};
use tonic::Status;

use crate::client::{Deadline, rpc};
use crate::read::{WINDOW, service};
use crate::scan::{ScanQuery, Scanning};
use crate::subscribe::Wanted;
use crate::when::Place;
use crate::{Client, Direction, Error, EventQuery, Filter, Reading, Subscription, when};

/// Point-in-time reads, and reads of time ranges.
#[derive(Clone)]
pub struct Events {
    client: Client,
}

/// A read of a stream, an index or the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    /// A stream, or an index such as `$ce-order`. None: the whole log.
    pub stream: Option<String>,
    /// Only these events of the whole log.
    pub filter: Option<Filter>,
    /// In place of a stream and a filter: the events that match, as far as a read of their streams would
    /// return them.
    pub matching: Option<EventQuery>,
    /// With `matching`: omit a match in a stream that the caller may not read. By default the read fails
    /// there. Do not base a decision on a result that may lack events.
    pub skip_unreadable: bool,
    /// The point in time to read at: a position or a time. Current truncation, deletion and
    /// permissions still apply.
    pub as_of: Option<Place>,
    /// Only events after this place.
    pub after: Option<Place>,
    /// Only events before this place.
    pub until: Option<Place>,
    /// The direction.
    pub direction: Direction,
    /// At most this many events. None: all.
    pub limit: Option<u64>,
    /// True if links are followed.
    pub resolve_links: bool,
    /// Start with the latest snapshot of this name, if the stream has one, and continue with the
    /// events after it.
    pub snapshot: Option<String>,
    /// Include truncated, expired and deleted events that have not been scavenged. Requires
    /// permission to read `$all`.
    pub hidden: bool,
}

impl Client {
    /// Point-in-time reads, and reads of time ranges. Annals only.
    pub fn events(&self) -> Events {
        Events {
            client: self.clone(),
        }
    }
}

impl Default for Query {
    /// The whole log, forwards.
    fn default() -> Self {
        Query {
            stream: None,
            filter: None,
            matching: None,
            skip_unreadable: false,
            as_of: None,
            after: None,
            until: None,
            direction: Direction::Forwards,
            limit: None,
            resolve_links: false,
            snapshot: None,
            hidden: false,
        }
    }
}

/// A place in the log, and in a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Located {
    /// The position of the last event before the place, if there is one.
    pub position: Option<u64>,
    /// The time at which that event was created.
    pub created: Option<SystemTime>,
    /// True if no future event can change this result.
    pub is_final: bool,
    /// The revision of the stream's last event before the place.
    pub revision: Option<u64>,
    /// Scavenges may have removed events up to this position, and none after it. None: there was no
    /// scavenge.
    pub scavenged: Option<u64>,
    /// Set if the position is inside an append or a step of a projection.
    pub cut: Option<pb::locate_reply::Cut>,
    /// True if an import wrote the event at that position. Only operators and administrators learn this.
    pub is_imported: bool,
}

impl Events {
    /// Starts a read of existing events.
    ///
    /// # Errors
    /// The node cannot be reached, or rejects the read.
    pub async fn read(&self, query: &Query) -> Result<Reading, Error> {
        let path = "/annals.v1.Events/Read";
        Reading::open(&self.client, path, query.request(), query.stream.clone()).await
    }

    /// Starts a scan: the events that match all conditions of a query, as of one position. The node
    /// reads the shortest index that applies. If the node fails, the scan resumes on another one.
    ///
    /// # Errors
    /// No node can be reached, or the node rejects the query.
    pub async fn scan(&self, query: &ScanQuery) -> Result<Scanning, Error> {
        Scanning::open(self.client.clone(), query).await
    }

    /// Starts a catch-up subscription: the events after `after`, then live ones. If a node fails,
    /// it resumes after the last delivered event.
    ///
    /// # Errors
    /// The node cannot be reached, or rejects the query. A subscription must read forwards, and
    /// cannot have `until` or `as_of`.
    pub async fn watch(&self, query: Query) -> Result<Subscription, Error> {
        Subscription::open(self.client.clone(), Wanted::Query(query)).await
    }

    pub(crate) async fn watch_once(&self, query: &Query) -> Result<Reading, Error> {
        let path = "/annals.v1.Events/Watch";
        Reading::open(&self.client, path, query.request(), query.stream.clone()).await
    }

    /// Finds the latest event with an id, at or before a position. Without an id, finds the event
    /// at the position. The server searches for about a second, and the response reports where to
    /// continue.
    ///
    /// # Errors
    /// The node cannot be reached, or the caller has no account.
    pub async fn find(
        &self,
        id: Option<uuid::Uuid>,
        position: Option<u64>,
    ) -> Result<pb::FindReply, Error> {
        let message = pb::FindRequest {
            id: id.map(|id| id.to_string()).unwrap_or_default(),
            position,
        };
        rpc!(self.client, service.find(&message)).await
    }

    /// Searches the streams that the caller may read, or their categories. The response reports
    /// where to continue.
    ///
    /// # Errors
    /// As [`Events::find`].
    pub async fn search(&self, search: &pb::SearchRequest) -> Result<pb::SearchReply, Error> {
        rpc!(self.client, service.search(search), Deadline::Long).await
    }

    /// Returns the position at which the log ends. Unlike a read of the log, it needs no permission.
    ///
    /// # Errors
    /// As [`Events::scan`].
    pub async fn end(&self) -> Result<u64, Error> {
        let without_rows = ScanQuery {
            limit: Some(0),
            ..ScanQuery::default()
        };
        Ok(self.scan(&without_rows).await?.as_of())
    }

    /// As [`Events::locate`], for the place after which a consumer group or a connector starts.
    ///
    /// # Errors
    /// As [`Events::locate`], or the place is a time in the future.
    pub async fn locate_start(&self, after: Place, stream: Option<&str>) -> Result<Located, Error> {
        if let Place::Time(time) = after
            && let Err(error) = annals_time::check_start(time.into(), when::now())
        {
            return Err(Status::invalid_argument(error.to_string()).into());
        }
        self.locate(after, stream).await
    }

    /// Finds the last event before a position or a time. With a stream, also returns the revision
    /// of its last event before that place.
    ///
    /// # Errors
    /// The node cannot be reached, the caller may not read the stream, or the position is beyond the
    /// end of the log.
    pub async fn locate(&self, at: Place, stream: Option<&str>) -> Result<Located, Error> {
        let message = LocateRequest {
            at: Some(at.into()),
            stream: stream.unwrap_or_default().to_owned(),
        };
        let reply = rpc!(self.client, service.locate(&message)).await?;
        let position = Some(reply.position).filter(|position| *position > 0);
        Ok(Located {
            position,
            created: position
                .map(|_| UNIX_EPOCH + Duration::from_nanos(reply.created.saturating_mul(100))),
            is_final: reply.r#final,
            revision: reply.revision,
            scavenged: Some(reply.scavenged).filter(|position| *position > 0),
            cut: reply.cut,
            is_imported: reply.imported,
        })
    }
}

impl Query {
    fn request(&self) -> EventsRequest {
        EventsRequest {
            stream: self.stream.clone().unwrap_or_default(),
            filter: self.filter.as_ref().map(|filter| filter.options(WINDOW)),
            query: self.matching.as_ref().map(EventQuery::message),
            skip_unreadable: self.skip_unreadable,
            as_of: self.as_of.map(Into::into),
            after: self.after.map(Into::into),
            until: self.until.map(Into::into),
            backwards: self.direction == Direction::Backwards,
            limit: self.limit,
            resolve_links: self.resolve_links,
            hidden: self.hidden,
            snapshot: self.snapshot.clone().unwrap_or_default(),
        }
    }
}
