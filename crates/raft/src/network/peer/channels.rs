//! Connections to peers: one for each purpose, opened on first use.

use std::collections::HashMap;
use std::time::Duration;

use annals_proto::annals::internal::v1::coordination_client::CoordinationClient;
use annals_proto::annals::internal::v1::replication_client::ReplicationClient;
use parking_lot::Mutex;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

use super::MESSAGE_BYTES_MAX;
use crate::network::connector::Connector;

/// The time that a request allows for opening its connection.
pub(super) const CONNECT: Duration = Duration::from_secs(1);
const PING_INTERVAL: Duration = Duration::from_secs(2);
const PING_TIMEOUT: Duration = Duration::from_secs(3);

/// The purpose of a connection. Each purpose has its own connection to each peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    Entries,
    Heartbeats,
    Snapshots,
    Coordination,
}

/// Connections to peers. Each is opened on first use and reopened when it breaks.
pub(crate) struct Channels {
    connector: Connector,
    channels: Mutex<HashMap<(String, Purpose), Channel>>,
}

impl Channels {
    pub(crate) fn new(connector: Connector) -> Self {
        Channels {
            connector,
            channels: Mutex::default(),
        }
    }

    /// The connection to an address. Nothing is sent yet.
    ///
    /// # Errors
    /// The address is not valid.
    pub(crate) fn get(
        &self,
        address: &str,
        purpose: Purpose,
    ) -> Result<Channel, tonic::transport::Error> {
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(&(address.to_owned(), purpose)) {
            return Ok(channel.clone());
        }
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?
            .http2_keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_TIMEOUT)
            .keep_alive_while_idle(true)
            .initial_stream_window_size(8 * 1024 * 1024)
            .initial_connection_window_size(16 * 1024 * 1024);
        let channel = self.connector.channel(&endpoint);
        channels.insert((address.to_owned(), purpose), channel.clone());
        Ok(channel)
    }

    /// A client for a node's `Coordination` service.
    pub(crate) fn coordination(
        &self,
        address: &str,
    ) -> Result<CoordinationClient<Channel>, Status> {
        let channel = self
            .get(address, Purpose::Coordination)
            .map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(CoordinationClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// A client for a node's `Replication` service.
    pub(crate) fn replication(
        &self,
        address: &str,
        purpose: Purpose,
    ) -> Result<ReplicationClient<Channel>, Status> {
        let channel = self
            .get(address, purpose)
            .map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(ReplicationClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX))
    }
}
