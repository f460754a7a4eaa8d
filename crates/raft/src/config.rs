//! The configuration of a node.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use annals_background::Budget;
use annals_core::Timestamp;

use crate::observer::Observer;
use crate::seeds::Seeds;
use crate::transport::{ClearText, Connect};

/// The configuration of one node. The process that reads it is responsible for validating it.
/// [`Config::validate`] only rejects settings that cannot work at all.
#[derive(Clone)]
pub struct Config {
    /// The directory that this node owns. Created when missing.
    pub data: PathBuf,
    /// `host:port` under which peers and clients reach this node. It is part
    /// of the replicated membership.
    pub address: String,
    /// The addresses of all initial members, including this node's. If empty, a node without an
    /// identity waits until a cluster adopts it.
    pub bootstrap: Vec<String>,
    /// The number of heartbeats for which an empty node listens for requests from an existing
    /// cluster before it forms one alone. With 0 it forms one immediately.
    pub bootstrap_wait_heartbeats: u32,
    /// The seeds through which a node with an empty log discovers its cluster. With `None` it waits
    /// to be added by an operator.
    pub seeds: Option<Arc<dyn Seeds>>,
    /// The number of empty nodes, this one included, that start a cluster together. They find
    /// each other through `seeds`, and all must expect the same number. 0: never.
    pub expect: usize,
    /// A `host:port` that leads to a random node of the cluster on each connection. While a member
    /// is unreachable, this node exchanges IP addresses through it.
    pub announce_to: Option<String>,
    /// The IP address that this node announces to its peers. With `None` it announces the source
    /// address of its connections if `announce_to` is set, and otherwise nothing.
    pub announce_ip: Option<IpAddr>,
    /// The node's display name. If empty, the host of `address` is used.
    pub name: String,
    /// True for a read replica, which never becomes a voter.
    pub replica: bool,
    /// True if a replica leaves the cluster on a graceful shutdown.
    pub leave_on_shutdown: bool,
    /// The leader automatically promotes learners that have caught up while the cluster has fewer
    /// voters than this. With 0, learners are promoted only on request.
    pub voters_max: usize,
    /// The running release, which is reported to other nodes.
    pub version: String,
    /// The event store's tuning.
    pub store: annals_store::Options,
    /// The interval between a leader's heartbeats.
    pub heartbeat: Duration,
    /// A follower that hears from no leader for a random time between this and `election_max`
    /// starts an election. For at least half of `election_max` it votes for no other node, and a
    /// leader that cannot reach a quorum for that long accepts no appends.
    pub election_min: Duration,
    /// See `election_min`.
    pub election_max: Duration,
    /// The memory limit in bytes for commands that are queued or in flight on the leader. Above it
    /// appends wait, and are rejected at their deadline.
    pub append_queue_bytes: usize,
    /// Bytes of the applied log that are retained for followers that were offline. A follower that
    /// lags further catches up from the state instead.
    pub log_keep_bytes: u64,
    /// Entries of the applied log that are retained. The stricter of this and `log_keep_bytes`
    /// applies.
    pub log_keep_entries: u64,
    /// The budget within which records are sent to nodes that catch up.
    pub background: Arc<Budget>,
    /// An additional limit for sending records to each such node. At least 1 MiB, or 0 for none.
    pub catch_up_bytes_per_second: u64,
    /// The state is flushed when this many entries are applied and not flushed. Only flushed
    /// entries can be purged from the log.
    pub flush_entries: u64,
    /// Appends are rejected while the disk has fewer bytes free.
    pub disk_reserve_bytes: u64,
    /// Makes the connections to peers, without TLS by default.
    pub connect: Arc<dyn Connect>,
    /// A leader transfers leadership to a voter that has caught up and has a higher priority.
    /// [`crate::Node::set_priority`] changes it.
    pub priority: i32,
    /// This machine's clock. Events get the leader's time.
    pub clock: fn() -> Timestamp,
    /// A leader whose clock is ahead of the voters' agreed time by more than this uses the agreed
    /// time.
    pub clock_ahead_max: Duration,
    /// Receives the node's events, typically for metrics.
    pub observer: Arc<dyn Observer>,
}

impl Config {
    /// Creates a configuration with defaults for all other settings.
    pub fn new(data: impl Into<PathBuf>, address: impl Into<String>) -> Self {
        Config {
            data: data.into(),
            address: address.into(),
            bootstrap: Vec::new(),
            // A leader sends a request at every heartbeat. The first may fail on an old connection,
            // after which it backs off for up to half a second.
            bootstrap_wait_heartbeats: 4,
            seeds: None,
            expect: 0,
            announce_to: None,
            announce_ip: None,
            name: String::new(),
            replica: false,
            leave_on_shutdown: false,
            voters_max: 0,
            version: String::new(),
            store: annals_store::Options::default(),
            heartbeat: Duration::from_millis(250),
            election_min: Duration::from_millis(1_000),
            election_max: Duration::from_millis(2_000),
            append_queue_bytes: 64 * 1024 * 1024,
            log_keep_bytes: 256 * 1024 * 1024,
            log_keep_entries: 100_000,
            background: Arc::new(Budget::new(annals_background::Settings::default())),
            catch_up_bytes_per_second: 0,
            flush_entries: 50_000,
            disk_reserve_bytes: 1024 * 1024 * 1024,
            connect: Arc::new(ClearText),
            priority: 0,
            clock: annals_store::ClockSource::default().machine,
            clock_ahead_max: Duration::from_secs(5),
            observer: Arc::new(()),
        }
    }

    /// Returns the time without a confirmed leader after which a node sends its clients elsewhere:
    /// two elections, and one second for the check that finds the new leader. 5 s by default.
    pub fn contact_timeout(&self) -> Duration {
        self.election_max * 2 + Duration::from_secs(1)
    }

    /// Rejects settings that cannot work.
    ///
    /// # Errors
    /// [`InvalidConfig`] describes what to change.
    pub fn validate(&self) -> Result<(), InvalidConfig> {
        let invalid = |why: String| Err(InvalidConfig(why));
        if !is_address(&self.address) {
            return invalid(format!(
                "the node's address {:?} is not host:port",
                self.address
            ));
        }
        if let Some(address) = self.bootstrap.iter().find(|address| !is_address(address)) {
            return invalid(format!(
                "the bootstrap address {address:?} is not host:port"
            ));
        }
        if let Some(address) = &self.announce_to
            && !is_address(address)
        {
            return invalid(format!("announce_to {address:?} is not host:port"));
        }
        if !self.bootstrap.is_empty() && !self.bootstrap.contains(&self.address) {
            return invalid(format!(
                "the node's own address {} is not among the bootstrap addresses",
                self.address
            ));
        }
        let mut sorted = self.bootstrap.clone();
        sorted.sort();
        if let Some(pair) = sorted.windows(2).find(|pair| pair[0] == pair[1]) {
            return invalid(format!("the bootstrap address {} is listed twice", pair[0]));
        }
        if !self.bootstrap.is_empty() && self.seeds.is_some() {
            return invalid(
                "configure either the list of initial members or seeds to discover them, not both"
                    .into(),
            );
        }
        if self.heartbeat.is_zero()
            || self.election_min <= self.heartbeat * 2
            || self.election_max <= self.election_min
        {
            return invalid(format!(
                "heartbeat {:?}, election_min {:?} and election_max {:?}: election_min must be more than twice the heartbeat and below election_max",
                self.heartbeat, self.election_min, self.election_max
            ));
        }
        if (1..1024 * 1024).contains(&self.catch_up_bytes_per_second) {
            return invalid(format!(
                "catch_up_bytes_per_second is {}: with less than 1048576 (1 MiB) a node that \
                 catches up would mistake the pauses for a broken connection",
                self.catch_up_bytes_per_second
            ));
        }
        if self.append_queue_bytes == 0 {
            return invalid("append_queue_bytes is 0: no append could ever be accepted".into());
        }
        Ok(())
    }
}

/// The length of the longest host name, plus a port.
pub(crate) const ADDRESS_BYTES_MAX: usize = 253 + 6;

pub(crate) fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port != 0)
    })
}

impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config")
            .field("data", &self.data)
            .field("address", &self.address)
            .field("bootstrap", &self.bootstrap)
            .finish_non_exhaustive()
    }
}

/// A configuration that cannot work.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidConfig(String);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_without_a_port_is_rejected() {
        let error = Config::new("/tmp/x", "somewhere")
            .validate()
            .expect_err("no port");
        assert_eq!(
            error.to_string(),
            "the node's address \"somewhere\" is not host:port"
        );
    }

    #[test]
    fn a_bootstrap_list_without_the_node_itself_is_rejected() {
        let mut config = Config::new("/tmp/x", "a:1");
        config.bootstrap = vec!["b:1".into()];
        assert!(config.validate().is_err());
        config.bootstrap.push("a:1".into());
        assert_eq!(config.validate(), Ok(()));
        config.bootstrap.push("a:1".into());
        assert!(config.validate().is_err());
    }
}
