//! A store that uses what Annals adds to the protocol.

mod queries;

use annals_client::{Client, InvalidConnectionString, Item, Place, Query};
use annals_system_streams::metadata_keys;

use crate::{
    Appended, History, Kurrent, Part, Position, Recorded, SavedState, Store, StoreError, StreamEnd,
    Subscription,
};

/// An Annals node or cluster. Unlike with [`Kurrent`], reads are linearizable on any node. The
/// server manages snapshots: one request returns a snapshot and the events after it, and a snapshot
/// is deleted with its stream.
#[derive(Clone)]
pub struct Annals {
    client: Client,
    protocol: Kurrent,
}

impl Annals {
    /// Returns a store for a connection string. It connects when it is first used.
    ///
    /// # Errors
    /// The connection string is invalid.
    pub fn connect(url: &str) -> Result<Self, InvalidConnectionString> {
        Client::from_connection_string(url).map(Annals::new)
    }

    /// Like [`Annals::connect`], with `ANNALS_URL`. The default is the address of `annals dev`.
    ///
    /// # Errors
    /// The variable is not a valid connection string.
    pub fn from_env() -> Result<Self, InvalidConnectionString> {
        Annals::connect(
            std::env::var("ANNALS_URL")
                .as_deref()
                .unwrap_or("kurrentdb://127.0.0.1:2113?tls=false"),
        )
    }

    /// Returns a store that uses this client.
    pub fn new(client: Client) -> Self {
        Annals {
            protocol: Kurrent::new(client.linearizable()),
            client,
        }
    }

    /// Returns the client, for projections, consumer groups and point-in-time reads.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the result of a read, with the missing events that the server reports.
    async fn query(&self, query: &Query) -> Result<History, annals_client::Error> {
        match self.query_once(query).await {
            // The token has expired during the read. A new call gets the next one.
            Err(annals_client::Error::Unauthenticated) if self.client.can_renew_credentials() => {
                self.query_once(query).await
            }
            history => history,
        }
    }

    async fn query_once(&self, query: &Query) -> Result<History, annals_client::Error> {
        let events = self.client.linearizable().events();
        let mut reading = events.read(query).await?;
        let mut found = Vec::new();
        loop {
            match reading.next().await {
                Ok(Some(Item::Event(resolved))) => found.extend(resolved.event.map(Recorded::from)),
                Ok(Some(Item::Confirmed | Item::CaughtUp | Item::Checkpoint(_))) => {}
                Ok(None) | Err(annals_client::Error::StreamNotFound(_)) => break,
                Err(error) => return Err(error),
            }
        }
        Ok(History {
            events: found,
            is_incomplete: reading.caveats().first_missing.is_some(),
            last_revision: reading.last_revision(),
        })
    }
}

impl Store for Annals {
    async fn append(&self, parts: &[Part]) -> Result<Appended, StoreError> {
        self.protocol.append(parts).await
    }

    async fn read(&self, stream: &str, from: u64, max: usize) -> Result<Vec<Recorded>, StoreError> {
        self.protocol.read(stream, from, max).await
    }

    async fn read_history(
        &self,
        stream: &str,
        from: u64,
        max: usize,
    ) -> Result<History, StoreError> {
        // The server looks for missing events only in a read with a bound.
        let after = from
            .checked_sub(1)
            .map_or(Place::Position(0), Place::Revision);
        let query = Query {
            stream: Some(stream.to_owned()),
            after: Some(after),
            limit: Some(max as u64),
            ..Query::default()
        };
        Ok(checked(self.query(&query).await?, from, max))
    }

    async fn last(&self, stream: &str) -> Result<Option<Recorded>, StoreError> {
        self.protocol.last(stream).await
    }

    async fn end(&self, stream: &str) -> Result<StreamEnd, StoreError> {
        self.protocol.end(stream).await
    }

    fn follow(&self, after: Position, types: &[&str]) -> Subscription {
        self.protocol.follow(after, types)
    }

    async fn log_id(&self) -> Result<Option<String>, StoreError> {
        let cluster = self.client.cluster().status().await?.cluster;
        if cluster.is_empty() {
            return Err(StoreError::Unavailable(
                "the node has not joined a cluster yet".into(),
            ));
        }
        Ok(Some(cluster))
    }

    async fn save_snapshot(
        &self,
        stream: &str,
        name: &str,
        saved: SavedState,
    ) -> Result<(), StoreError> {
        self.client
            .snapshots(name)
            .save(stream, saved.through, saved.state)
            .await?;
        Ok(())
    }

    async fn load_snapshot(
        &self,
        stream: &str,
        name: &str,
        max: usize,
    ) -> Result<(Option<SavedState>, History), StoreError> {
        // The result is the snapshot, if there is one, followed by the later events.
        let query = Query {
            stream: Some(stream.to_owned()),
            snapshot: Some(name.to_owned()),
            limit: Some(max.saturating_add(1) as u64),
            ..Query::default()
        };
        let mut history = self.query(&query).await?;
        if history
            .events
            .first()
            .is_none_or(|first| first.stream == stream)
        {
            return Ok((None, checked(history, 0, max)));
        }
        let snapshot = history.events.remove(0);
        let through = annals_json::field::<u64>(&snapshot.metadata, metadata_keys::THROUGH);
        let through = through.ok_or(annals_client::Error::Protocol(
            "a snapshot has no valid $through in its metadata",
        ))?;
        Ok((
            Some(SavedState {
                through,
                state: snapshot.data,
            }),
            checked(history, through.saturating_add(1), max),
        ))
    }
}

/// Limits a history to `max` events, and marks it as incomplete if events were removed during the read.
fn checked(mut history: History, from: u64, max: usize) -> History {
    history.events.truncate(max);

    // A stream that was erased and written again starts with a later revision, but lacks nothing.
    let start = match history.events.first() {
        Some(first) if from == 0 => first.revision,
        Some(_) | None => from,
    };
    let mut result = History::new(start, history.events);
    result.is_incomplete |= history.is_incomplete;
    result.last_revision = history.last_revision;
    result
}
