//! Timers: events that the cluster appends to a stream at a later time. Annals only.

use std::time::SystemTime;

use annals_system_streams::metadata_keys::{DUE, IF_REVISION};
use annals_system_streams::{names, timers};
use annals_time::{Timestamp, rfc3339};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use tonic::Status;

use crate::client::Appended;
use crate::{Client, Direction, Error, Expected, NewEvent, Query, Recorded};

/// The number of timers that one page of a listing examines, and how many of them are read at once.
const PAGE_TIMERS: u32 = 1_000;
const CONCURRENT_READS: usize = 16;

/// The type of the event that releases imported timers.
const IMPORTED_TYPE: &str = "$timersImported";

/// The timers of a cluster. Each needs the permissions on its target stream.
#[derive(Clone)]
pub struct Timers {
    client: Client,
}

/// A timer to set. It replaces a pending one with the same stream and name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewTimer {
    /// The stream to which the event is appended.
    pub stream: String,
    /// Its name among the timers of that stream. It must not contain `@`.
    pub name: String,
    /// The earliest time at which it fires, by the clock of the log.
    pub due: SystemTime,
    /// It is skipped unless the stream has this last revision then.
    pub if_revision: Option<u64>,
    /// The event to append. Its metadata must be empty or a JSON object. The fired event gets another id.
    pub event: NewEvent,
}

/// A timer that has neither fired nor been cancelled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingTimer {
    /// See [`NewTimer::stream`].
    pub stream: String,
    /// See [`NewTimer::name`].
    pub name: String,
    /// See [`NewTimer::due`]. `None` if the server cannot return the metadata as JSON.
    pub due: Option<SystemTime>,
    /// The type of the event that it will append.
    pub event_type: String,
    /// The event that has set it, with its author and its content.
    pub set: Recorded,
}

/// A part of a listing. It can be empty although more timers follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimerPage {
    /// The timers, in the order of the names of their own streams.
    pub timers: Vec<PendingTimer>,
    /// The value of `after` for the next page. `None` after the last one.
    pub next: Option<String>,
}

impl Client {
    /// Events that the cluster appends at a later time. Annals only.
    pub fn timers(&self) -> Timers {
        Timers {
            client: self.clone(),
        }
    }
}

impl NewTimer {
    /// Returns the stream and the event that set this timer, for an append together with other events.
    ///
    /// # Errors
    /// The name, the type or the metadata is invalid.
    pub fn into_event(self) -> Result<(String, NewEvent), Error> {
        let stream = stream_of(&self.stream, &self.name)?;
        if self.event.event_type.starts_with('$') {
            let why = "the type of a timer's event must not start with $";
            return Err(Status::invalid_argument(why).into());
        }

        let due = rfc3339::exact(Timestamp::from(self.due));
        let mut metadata = format!(r#"{{"{DUE}":"{due}""#);
        if let Some(revision) = self.if_revision {
            metadata += &format!(r#","{IF_REVISION}":{revision}"#);
        }
        // Copy the other values byte for byte, so that no number loses digits.
        if !self.event.metadata.is_empty() {
            let copied = annals_json::for_each_field(&self.event.metadata, |key, value| {
                let is_replaced = key == DUE || (key == IF_REVISION && self.if_revision.is_some());
                if !is_replaced {
                    metadata += &format!(",{}:{value}", serde_json::Value::from(key));
                }
            });
            let why = "the metadata of a timer must be a JSON object";
            copied.map_err(|_| Status::invalid_argument(why))?;
        }
        metadata.push('}');

        let event = NewEvent {
            metadata: metadata.into(),
            ..self.event
        };
        Ok((stream, event))
    }
}

impl Timers {
    /// Sets a timer. Durable on return.
    ///
    /// # Errors
    /// As [`NewTimer::into_event`] and [`Client::append`].
    pub async fn set(&self, timer: NewTimer) -> Result<Appended, Error> {
        let (stream, event) = timer.into_event()?;
        self.client
            .append(&stream, Expected::Any, vec![event])
            .await
    }

    /// Returns a timer if it is pending. Needs `$r`.
    ///
    /// # Errors
    /// As [`Client::read`].
    pub async fn get(&self, stream: &str, name: &str) -> Result<Option<PendingTimer>, Error> {
        read_pending(&self.client, &stream_of(stream, name)?).await
    }

    /// Cancels a timer, which then never fires. Returns `None` if it is not pending. Needs `$r` and `$w`.
    ///
    /// # Errors
    /// As [`Client::append`]. [`Error::WrongExpectedVersion`] if the timer has fired or changed during the call.
    pub async fn cancel(&self, stream: &str, name: &str) -> Result<Option<Appended>, Error> {
        let own_stream = stream_of(stream, name)?;
        let Some(pending) = read_pending(&self.client.linearizable(), &own_stream).await? else {
            return Ok(None);
        };
        let expected = Expected::Exactly(pending.set.revision);
        let events = vec![NewEvent::new(timers::CANCELLED, true, "{}")];
        let appended = self.client.append(&own_stream, expected, events).await?;
        Ok(Some(appended))
    }

    /// Lists the pending timers of a stream, or of all streams that the caller may read. `after` is empty for the
    /// first page. A listing also reads every timer that has ended.
    ///
    /// # Errors
    /// As [`Client::read`].
    pub async fn list(&self, stream: Option<&str>, after: &str) -> Result<TimerPage, Error> {
        let prefix = match stream {
            Some(stream) => timers::stream_of(stream, ""),
            None => names::TIMER.to_owned(),
        };
        let cluster = self.client.cluster();
        let listed = cluster
            .list_streams(&prefix, after, PAGE_TIMERS, true)
            .await?;
        let next = listed.get(PAGE_TIMERS as usize - 1);
        let next = next.map(|last| last.name.clone());

        let reads = listed.into_iter().map(|listed| {
            let client = self.client.clone();
            async move { read_pending(&client, &listed.name).await }
        });
        let found: Vec<Option<PendingTimer>> = stream::iter(reads)
            .buffered(CONCURRENT_READS)
            .try_collect()
            .await?;

        // The timers of the stream `a@b` also have the prefix of the stream `a`.
        let mut timers: Vec<PendingTimer> = found.into_iter().flatten().collect();
        timers.retain(|timer| stream.is_none_or(|stream| timer.stream == stream));
        Ok(TimerPage { timers, next })
    }

    /// Lets the timers fire that were imported so far. Call it when all imports are complete. Only for administrators.
    ///
    /// # Errors
    /// As [`Client::append`].
    pub async fn release_imported(&self) -> Result<Appended, Error> {
        let events = vec![NewEvent::new(IMPORTED_TYPE, true, "{}")];
        self.client
            .append(names::TIMER_IMPORTS, Expected::Any, events)
            .await
    }
}

fn stream_of(target: &str, name: &str) -> Result<String, Error> {
    let stream = timers::stream_of(target, name);
    if timers::split(&stream) != Some((target, name)) {
        let why = "a timer needs a stream that does not start with $, and a name without @";
        return Err(Status::invalid_argument(why).into());
    }
    Ok(stream)
}

async fn read_pending(client: &Client, stream: &str) -> Result<Option<PendingTimer>, Error> {
    let query = Query {
        stream: Some(stream.to_owned()),
        direction: Direction::Backwards,
        limit: Some(1),
        ..Query::default()
    };
    let read = async { client.events().read(&query).await?.collect().await };
    match read.await {
        Ok(mut events) => Ok(events.pop().and_then(pending)),
        Err(Error::StreamNotFound(_) | Error::StreamDeleted(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the timer that the last event of its stream has set, if it has.
fn pending(last: Recorded) -> Option<PendingTimer> {
    let (stream, name) = timers::split(&last.stream)?;
    let event_type = timers::type_to_fire(&last.event_type)?;
    // The server treats a time before 1970 like any other in the past.
    let due: Option<String> = annals_json::field(&last.metadata, DUE);
    let due = due.map(|text| rfc3339::parse(&text).unwrap_or_default().into());
    Some(PendingTimer {
        stream: stream.to_owned(),
        name: name.to_owned(),
        due,
        event_type: event_type.to_owned(),
        set: last,
    })
}
