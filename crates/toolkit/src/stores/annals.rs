//! A store that uses what Annals adds to the protocol.

mod queries;

use annals_client::{Client, InvalidConnectionString};
use annals_system_streams::{metadata_keys, names};

use crate::{
    Appended, Kurrent, Part, Position, Recorded, SavedState, Store, StoreError, StreamEnd,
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
}

impl Store for Annals {
    async fn append(&self, parts: &[Part]) -> Result<Appended, StoreError> {
        self.protocol.append(parts).await
    }

    async fn read(&self, stream: &str, from: u64, max: usize) -> Result<Vec<Recorded>, StoreError> {
        self.protocol.read(stream, from, max).await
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
    ) -> Result<(Option<SavedState>, Vec<Recorded>), StoreError> {
        // This virtual stream returns the snapshot, if there is one, followed by the later events.
        let virtual_stream = format!("{}{name}@{stream}", names::LOAD);
        let mut events = self.read(&virtual_stream, 0, max.saturating_add(1)).await?;
        if events.first().is_none_or(|first| first.stream == stream) {
            events.truncate(max);
            return Ok((None, events));
        }
        let snapshot = events.remove(0);
        let through = annals_json::field::<u64>(&snapshot.metadata, metadata_keys::THROUGH);
        let through = through.ok_or(annals_client::Error::Protocol(
            "a snapshot has no valid $through in its metadata",
        ))?;
        Ok((
            Some(SavedState {
                through,
                state: snapshot.data,
            }),
            events,
        ))
    }
}
