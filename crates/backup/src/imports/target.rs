//! The queries that an import sends to its target.
//!
//! An import can run for hours, and it looks up streams all the time. So its checks hold a [`Target`], and not a
//! client.
//!
//! # Invariants
//! - A query that a failover interrupts is repeated.
//! - Its result includes every write that was acknowledged before it, or the position that it names, whichever node
//!   answers.

use std::future::Future;
use std::ops::ControlFlow;
use std::time::Instant;

use annals_client::conventions::InForce;
use annals_client::{Client, Item, Located, Place, Query, Recorded};
use annals_core::Metadata;
use annals_proto::annals::v1::Disk;

use crate::error::Error;
use crate::history::{EventSelection, Reader};

/// The cluster into which events are imported. Cloning shares the connection.
#[derive(Clone)]
pub struct Target {
    client: Client,
}

impl Target {
    /// Returns the target that a client connects to.
    pub fn new(client: &Client) -> Target {
        Target {
            client: client.clone(),
        }
    }

    /// Returns the position at which the log ends.
    ///
    /// # Errors
    /// The cluster rejects the query, or stays unavailable.
    pub async fn end(&self) -> Result<u64, Error> {
        let events = self.client.linearizable().events();
        Ok(repeat_query(&self.client, || events.end()).await?)
    }

    /// Returns the naming conventions.
    ///
    /// # Errors
    /// As [`Target::end`].
    pub async fn conventions(&self) -> Result<InForce, Error> {
        let client = self.client.linearizable();
        Ok(repeat_query(&client, || client.conventions()).await?)
    }

    /// Returns the disks of the nodes that report one.
    pub(crate) async fn disks(&self) -> Result<Vec<Disk>, Error> {
        let cluster = self.client.cluster();
        let status = repeat_query(&self.client, || cluster.status()).await?;
        Ok(status.nodes.iter().filter_map(|node| node.disk).collect())
    }

    /// Describes a position that the log has reached, and returns the revision that a stream had there.
    pub(crate) async fn locate(
        &self,
        position: u64,
        stream: Option<&str>,
    ) -> Result<Located, Error> {
        let events = self.client.at_least(position).events();
        let locate = || events.locate(Place::Position(position), stream);
        Ok(repeat_query(&self.client, locate).await?)
    }

    /// Returns the metadata of a stream. After a tombstone it has none, because the cluster itself rejects its events.
    pub(crate) async fn metadata(&self, stream: &str) -> Result<Metadata, Error> {
        let client = self.client.linearizable();
        match repeat_query(&client, || client.metadata(stream)).await {
            Ok(Some((_, json))) => Ok(Metadata::parse(&json)),
            Ok(None) | Err(annals_client::Error::StreamDeleted(_)) => Ok(Metadata::default()),
            Err(error) => Err(error.into()),
        }
    }

    /// Visits the events of a read until `visit` breaks. A missing or deleted stream has none. After a failover the
    /// read starts again, so `visit` may see an event twice.
    pub(crate) async fn read<T>(
        &self,
        query: &Query,
        mut visit: impl FnMut(Recorded) -> ControlFlow<T>,
    ) -> Result<Option<T>, Error> {
        let started = Instant::now();
        loop {
            let error = match self.read_once(query, &mut visit).await {
                Ok(found) => return Ok(found),
                Err(
                    annals_client::Error::StreamNotFound(_)
                    | annals_client::Error::StreamDeleted(_),
                ) => return Ok(None),
                Err(error) => error,
            };
            if !self.client.wait_to_repeat(&error, started).await {
                return Err(error.into());
            }
        }
    }

    async fn read_once<T>(
        &self,
        query: &Query,
        visit: &mut impl FnMut(Recorded) -> ControlFlow<T>,
    ) -> Result<Option<T>, annals_client::Error> {
        let mut reading = self.client.linearizable().events().read(query).await?;
        while let Some(item) = reading.next().await? {
            if let Item::Event(resolved) = item
                && let Some(event) = resolved.event
                && let ControlFlow::Break(found) = visit(event)
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Returns true if the log has an application event.
    pub(crate) async fn has_events(&self) -> Result<bool, Error> {
        let client = self.client.linearizable();
        let mut reader = Reader::new(client, EventSelection::default(), None);
        Ok(reader.next().await?.is_some())
    }

    /// Returns a reader of all events, including system events, after one position and up to another, inclusive.
    pub(crate) fn log(&self, after: u64, until: u64) -> Reader {
        let everything = EventSelection {
            system: true,
            ..EventSelection::default()
        };
        Reader::new(self.client.at_least(until), everything, Some(after)).until(until)
    }
}

/// Runs a query, which must change nothing, and repeats it as [`Client::wait_to_repeat`] allows.
pub(crate) async fn repeat_query<T, Attempt>(
    client: &Client,
    query: impl Fn() -> Attempt,
) -> Result<T, annals_client::Error>
where
    Attempt: Future<Output = Result<T, annals_client::Error>>,
{
    let started = Instant::now();
    loop {
        let error = match query().await {
            Ok(result) => return Ok(result),
            Err(error) => error,
        };
        if !client.wait_to_repeat(&error, started).await {
            return Err(error);
        }
    }
}
