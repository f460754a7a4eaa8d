//! A subscription that resumes automatically when a node fails, or its credentials are replaced.

use std::time::Duration;

use backon::{BackoffBuilder as _, ExponentialBuilder};

use crate::error::Kind;
use crate::events::Query;
use crate::read::{Cursor, Direction, Item, ReadOptions, Source, WINDOW};
use crate::when::Place;
use crate::{Client, Error, Reading};

/// The delays before the attempts to resubscribe. Together they take about half a minute, which is longer than an
/// election or a restart. After the last attempt the error is returned.
pub(crate) const BACKOFF: ExponentialBuilder = ExponentialBuilder::new()
    .with_min_delay(Duration::from_millis(100))
    .with_max_delay(Duration::from_secs(3))
    .with_max_times(15);

/// An endless sequence of events. For as long as this value lives, it delivers each event once and
/// in order, across any number of node failures.
pub struct Subscription {
    client: Client,
    /// The request with which to resubscribe. It starts after the last delivered item.
    wanted: Wanted,
    /// For a subscription from [`Cursor::End`]: where the end was just before it was opened. `None`
    /// for other subscriptions, and if the end could not be read.
    original_end: Option<Cursor>,
    reading: Reading,
}

/// The events that are subscribed to.
pub(crate) enum Wanted {
    /// A request in the official protocol, with the number of events between two checkpoints.
    Source(Source, u32),
    /// An Annals query.
    Query(Query),
}

impl Client {
    /// Starts a catch-up subscription: existing events first, then live ones. If a node fails, it
    /// resumes after the last delivered event.
    ///
    /// # Errors
    /// The node cannot be reached, or rejects the subscription.
    pub async fn subscribe(&self, source: Source) -> Result<Subscription, Error> {
        self.subscribe_with_checkpoints(source, WINDOW).await
    }

    /// Like [`Client::subscribe`]. With a filter, it delivers an [`Item::Checkpoint`] after each
    /// `every` scanned events, instead of each 1,000.
    ///
    /// # Errors
    /// As [`Client::subscribe`].
    pub async fn subscribe_with_checkpoints(
        &self,
        source: Source,
        every: u32,
    ) -> Result<Subscription, Error> {
        Subscription::open(self.clone(), Wanted::Source(source, every)).await
    }
}

impl Wanted {
    async fn open(&self, client: &Client) -> Result<Reading, Error> {
        match self {
            Wanted::Source(source, window) => client.subscribe_once(source, *window).await,
            Wanted::Query(query) => client.events().watch_once(query).await,
        }
    }

    /// Returns the start of the request if it is "the end", wherever that is when it is sent. This is
    /// the case until a subscription from [`Cursor::End`] has delivered an event.
    fn floating_start(&mut self) -> Option<&mut Cursor> {
        match self {
            Wanted::Source(Source::Stream { from, .. } | Source::All { from, .. }, _)
                if *from == Cursor::End =>
            {
                Some(from)
            }
            Wanted::Source(..) | Wanted::Query(_) => None,
        }
    }

    /// Moves the start of the request past a delivered item.
    fn advance(&mut self, item: &Item) {
        let original = match item {
            Item::Event(event) => event.original(),
            Item::Checkpoint(_) | Item::Confirmed | Item::CaughtUp => None,
        };
        let position = match item {
            Item::Checkpoint(position) => Some(*position),
            _ => original.map(|event| event.position),
        };
        let revision = original.map(|event| event.revision);
        match self {
            Wanted::Source(Source::Stream { from, .. }, _) => {
                *from = revision.map_or(*from, Cursor::At)
            }
            Wanted::Source(Source::All { from, .. }, _) => {
                *from = position.map_or(*from, Cursor::At)
            }
            Wanted::Query(Query {
                stream: Some(_),
                after,
                ..
            }) => *after = revision.map(Place::Revision).or(*after),
            Wanted::Query(Query {
                stream: None,
                after,
                ..
            }) => *after = position.map(Place::Position).or(*after),
        }
    }
}

impl Subscription {
    pub(crate) async fn open(client: Client, mut wanted: Wanted) -> Result<Self, Error> {
        // The protocol does not report where "the end" is. Look it up first, so that a failure before
        // the first event can resume there. If the lookup fails, subscribing reports the reason.
        let mut original_end = None;
        if wanted.floating_start().is_some()
            && let Wanted::Source(source, _) = &wanted
        {
            original_end = current_end(&client, source).await.ok();
        }

        let reading = wanted.open(&client).await?;
        Ok(Subscription {
            client,
            wanted,
            original_end,
            reading,
        })
    }

    /// Waits for the next item.
    ///
    /// # Errors
    /// The stream was tombstoned, or no node or no valid credentials were available for about half a
    /// minute. A client from
    /// [`Client::on_channel`] retries its node only once.
    pub async fn next(&mut self) -> Result<Item, Error> {
        loop {
            match self.reading.next().await {
                Ok(Some(item)) => {
                    self.wanted.advance(&item);
                    return Ok(item);
                }
                // In the protocol, a subscription never ends normally.
                Ok(None) => {
                    self.resume(Error::Protocol("the subscription ended"))
                        .await?
                }
                Err(error) if error.kind() == Kind::Unavailable || is_broken(&error) => {
                    self.resume(error).await?
                }
                // The server ends a subscription when its token expires or its password changes.
                Err(error @ Error::Unauthenticated) if self.client.can_renew_credentials() => {
                    self.resume(error).await?
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// True if the node has reported that the subscription is behind the end of the log. An
    /// [`Item::CaughtUp`] follows when it reaches the end. This is always false unless the client
    /// is from [`Client::with_fell_behind`].
    pub fn is_behind(&self) -> bool {
        self.reading.is_behind
    }

    async fn resume(&mut self, mut cause: Error) -> Result<(), Error> {
        // Starting at the new end would skip the events that were appended in the meantime.
        if let Some(start) = self.wanted.floating_start() {
            match self.original_end {
                Some(original_end) => *start = original_end,
                None => return Err(cause),
            }
        }

        for delay in BACKOFF.build() {
            if !cause.is_about_credentials() {
                self.client.disconnect().await;
            }
            tokio::time::sleep(delay).await;
            match self.wanted.open(&self.client).await {
                Ok(reading) => {
                    self.reading = reading;
                    return Ok(());
                }
                // Only the caller can switch to another node, so report the failure now.
                Err(error) if self.client.is_fixed() => return Err(error),
                Err(error) => cause = error,
            }
        }
        Err(cause)
    }
}

/// Returns the cursor after which the next event of `source` will be.
async fn current_end(client: &Client, source: &Source) -> Result<Cursor, Error> {
    // Without the filter, the read ends at the first event that it finds.
    let mut unfiltered = source.clone();
    if let Source::All { filter, .. } = &mut unfiltered {
        *filter = None;
    }
    let last_event = ReadOptions {
        source: unfiltered,
        direction: Direction::Backwards,
        count: 1,
    };

    let mut reading = match client.read(last_event).await {
        Err(Error::StreamNotFound(_)) => return Ok(Cursor::Start),
        result => result?,
    };
    let Some(resolved) = reading.next_event().await? else {
        return Ok(Cursor::Start);
    };
    let event = resolved
        .original()
        .ok_or(Error::Protocol("a read returned an empty event"))?;
    Ok(match source {
        Source::Stream { .. } => Cursor::At(event.revision),
        Source::All { .. } => Cursor::At(event.position),
    })
}

/// True for the codes that a connection produces when it breaks in the middle of a message.
fn is_broken(error: &Error) -> bool {
    match error {
        Error::Status(status) => {
            matches!(status.code(), tonic::Code::Unknown | tonic::Code::Internal)
        }
        _ => false,
    }
}
