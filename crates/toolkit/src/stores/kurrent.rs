//! A store that uses only the official protocol, without Annals extensions.

use annals_client::{
    self as client, Client, Cursor, Direction, Filter, Item, ReadOptions, Source, StreamAppend,
};
use futures_util::{StreamExt as _, stream};

use crate::{
    Appended, Expected, NewEvent, Part, Position, Recorded, Store, StoreError, StreamEnd,
    Subscription, SubscriptionItem,
};

/// Any server of the KurrentDB protocol. Appends to several streams, as in
/// [`Repository::execute_both`](crate::Repository::execute_both), need KurrentDB 26.1.
///
/// Keep `nodePreference` at `leader`: on a follower, a command may be rejected because of a stale
/// state.
#[derive(Clone)]
pub struct Kurrent {
    client: Client,
}

impl Kurrent {
    /// Returns a store for a connection string. It connects when it is first used.
    ///
    /// # Errors
    /// The connection string is invalid.
    pub fn connect(url: &str) -> Result<Self, client::InvalidConnectionString> {
        Client::from_connection_string(url).map(Kurrent::new)
    }

    /// Returns a store that uses this client.
    pub fn new(client: Client) -> Self {
        Kurrent { client }
    }

    async fn start_read(
        &self,
        stream: &str,
        from: Cursor,
        direction: Direction,
        max: usize,
    ) -> Result<client::Reading, client::Error> {
        let source = Source::Stream {
            name: stream.to_owned(),
            from,
            resolve_links: false,
        };
        let options = ReadOptions {
            source,
            direction,
            count: max as u64,
        };
        self.client.read(options).await
    }

    async fn read_end(&self, stream: &str) -> Result<StreamEnd, client::Error> {
        let mut end = StreamEnd::default();
        let mut from = Cursor::End;
        let mut max = 1;
        loop {
            let reading = self.start_read(stream, from, Direction::Backwards, max);
            let events = reading.await?.collect().await?;
            let oldest = events.last().map(|event| event.revision);
            for event in events {
                if !event.is_erased() {
                    end.last = Some(Recorded::from(event));
                    return Ok(end);
                }
                end.erased_through.get_or_insert(event.revision);
            }

            // All were placeholders, so continue before them.
            let Some(before) = oldest.and_then(|oldest| oldest.checked_sub(1)) else {
                return Ok(end);
            };
            from = Cursor::At(before);
            max = (max * 2).min(1_000);
        }
    }

    /// Returns the last revision of each part, and the position.
    async fn write(&self, parts: &[Part]) -> Result<(Vec<u64>, u64), client::Error> {
        let written = if let [part] = parts {
            let part = StreamAppend::from(part);
            let appended = self
                .client
                .append(&part.stream, part.expected, part.events)
                .await?;
            appended
                .revision
                .map(|revision| vec![revision])
                .zip(appended.position)
        } else {
            let appended = self
                .client
                .append_many(&parts.iter().map(StreamAppend::from).collect::<Vec<_>>())
                .await?;
            let revisions: Option<_> = parts
                .iter()
                .map(|part| appended.revisions.get(&part.stream).copied())
                .collect();
            revisions.map(|revisions| (revisions, appended.position))
        };
        written.ok_or(client::Error::Protocol(
            "an append has no revision or no position",
        ))
    }

    /// Lets the server drop all but the last event of a stream, unless the stream already has
    /// metadata.
    async fn keep_last_event(&self, stream: &str) {
        match self
            .client
            .set_metadata(stream, client::Expected::NoStream, r#"{"$maxCount":1}"#)
            .await
        {
            Ok(_) | Err(client::Error::WrongExpectedVersion { .. }) => {}
            Err(error) => {
                tracing::warn!(stream, %error, "failed to set $maxCount; superseded events stay on disk")
            }
        }
    }
}

impl Store for Kurrent {
    async fn append(&self, parts: &[Part]) -> Result<Appended, StoreError> {
        Part::check(parts)?;
        let (revisions, position) = self.write(parts).await?;
        for (part, revision) in parts.iter().zip(&revisions) {
            // Set the limit with the second event, and periodically in case that failed.
            if part.replaces && revision % 1_000 == 1 {
                self.keep_last_event(&part.stream).await;
            }
        }
        Ok(Appended {
            revision: revisions[parts.len() - 1],
            position: Position::new(position),
        })
    }

    async fn read(&self, stream: &str, from: u64, max: usize) -> Result<Vec<Recorded>, StoreError> {
        let from = if from == 0 {
            Cursor::Start
        } else {
            Cursor::At(from)
        };
        let read = || async {
            let reading = self.start_read(stream, from, Direction::Forwards, max);
            reading.await?.collect().await
        };
        let events = match read().await {
            // The token has expired during the read. A new call gets the next one.
            Err(client::Error::Unauthenticated) if self.client.can_renew_credentials() => {
                read().await
            }
            events => events,
        };
        match events {
            Err(client::Error::StreamNotFound(_)) => Ok(Vec::new()),
            events => Ok(events?.into_iter().map(Recorded::from).collect()),
        }
    }

    async fn last(&self, stream: &str) -> Result<Option<Recorded>, StoreError> {
        Ok(self.end(stream).await?.last)
    }

    async fn end(&self, stream: &str) -> Result<StreamEnd, StoreError> {
        match self.read_end(stream).await {
            Err(client::Error::StreamNotFound(_)) => Ok(StreamEnd::default()),
            end => Ok(end?),
        }
    }

    fn follow(&self, after: Position, types: &[&str]) -> Subscription {
        let types = types.iter().map(ToString::to_string).collect();
        let follower = Follower {
            client: self.client.with_own_connection(),
            types,
            after,
            is_live: false,
            subscription: None,
        };
        stream::try_unfold(follower, |mut follower| async move {
            Ok(Some((follower.next().await?, follower)))
        })
        .boxed()
    }
}

/// A subscription in two phases. During catch-up, infrequent checkpoints are enough. Once it is
/// live, it resubscribes with a checkpoint for every event.
struct Follower {
    client: Client,
    types: Vec<String>,
    after: Position,
    is_live: bool,
    subscription: Option<Box<client::Subscription>>,
}

impl Follower {
    async fn next(&mut self) -> Result<SubscriptionItem, client::Error> {
        loop {
            let Some(subscription) = &mut self.subscription else {
                let from = if self.after == Position::START {
                    Cursor::Start
                } else {
                    Cursor::At(self.after.get())
                };
                let filter = Some(Filter::TypePrefix(self.types.clone()));
                let source = Source::All {
                    from,
                    filter,
                    resolve_links: false,
                };
                let subscribing = self
                    .client
                    .subscribe_with_checkpoints(source, if self.is_live { 1 } else { 1_000 });
                self.subscription = Some(Box::new(Box::pin(subscribing).await?));
                continue;
            };
            let followed = match subscription.next().await? {
                Item::Event(resolved) => match resolved.event {
                    Some(event) if self.types.contains(&event.event_type) => {
                        SubscriptionItem::Event(event.into())
                    }
                    // The filter matches prefixes, so it also passes longer type names.
                    Some(event) => SubscriptionItem::Checkpoint(Position::new(event.position)),
                    None => continue,
                },
                Item::Checkpoint(position) => SubscriptionItem::Checkpoint(Position::new(position)),
                Item::CaughtUp if !self.is_live => {
                    self.is_live = true;
                    self.subscription = None;
                    return Ok(SubscriptionItem::Checkpoint(self.after));
                }
                Item::CaughtUp | Item::Confirmed => continue,
            };
            if followed.position() > self.after {
                self.after = followed.position();
                return Ok(followed);
            }
        }
    }
}

impl From<&Part> for StreamAppend {
    fn from(part: &Part) -> Self {
        let expected = match part.expected {
            Expected::Any => client::Expected::Any,
            Expected::NoStream => client::Expected::NoStream,
            Expected::Exactly(revision) => client::Expected::Exactly(revision),
        };
        StreamAppend::new(
            &part.stream,
            expected,
            part.events.iter().cloned().map(Into::into).collect(),
        )
    }
}

impl From<NewEvent> for client::NewEvent {
    fn from(event: NewEvent) -> Self {
        client::NewEvent {
            id: event.id,
            event_type: event.event_type,
            json: true,
            metadata: event.metadata,
            data: event.data,
        }
    }
}

impl From<client::Recorded> for Recorded {
    fn from(event: client::Recorded) -> Self {
        let client::Recorded {
            stream,
            revision,
            position,
            id,
            event_type,
            created,
            created_by,
            metadata,
            data,
            ..
        } = event;
        Recorded {
            stream,
            revision,
            position: Position::new(position),
            id,
            event_type,
            created,
            created_by,
            data,
            metadata,
        }
    }
}

impl From<client::Error> for StoreError {
    fn from(error: client::Error) -> Self {
        match error {
            client::Error::WrongExpectedVersion { stream, .. } => StoreError::Conflict(stream),
            // An invalid response does not prove that nothing was written.
            client::Error::Protocol(_) => StoreError::Unavailable(error.into()),
            error if error.is_retryable() => StoreError::Unavailable(error.into()),
            error => StoreError::Rejected(error.into()),
        }
    }
}
