//! Opens a node: reads its data directory and starts the tasks that run for its whole life.
//!
//! A node that has an identity starts to participate ([`crate::node::start`]). A node without one
//! is adopted by a cluster, or forms one.

mod disks;

use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::blocking;
use crate::config::Config;
use crate::error::OpenError;
use crate::identity;
use crate::leadership::{contact, priority};
use crate::log::disk_space::DiskSpace;
use crate::membership::bootstrap_list::BootstrapList;
use crate::membership::reports::MemberReports;
use crate::membership::{bootstrap, discovery, join, poll, promotion, replica_reset};
use crate::network::connector::Connector;
use crate::network::peer::Channels;
use crate::node::monitors::keep_status;
use crate::node::{Inner, Node, no_status, retention};
use crate::offline::recover;
use crate::request::deadline::until;
use crate::request::forward::Forwarder;
use crate::request::wall_clock::WallClock;
use crate::status::{Contact, Phase};
use crate::stop::heard::LastHeard;
use crate::stop::intent::StopIntent;
use crate::tasks::Tasks;
use disks::{Disks, lock};

impl Node {
    /// Opens the data directory and checks that it is complete and belongs to this node. If the
    /// node has an identity, it starts to participate. Otherwise it waits to be added, or forms a
    /// cluster with the nodes of its bootstrap list.
    ///
    /// The node does not open a port. Mount [`Node::services`] on a listener at the configured
    /// address.
    ///
    /// # Errors
    /// [`OpenError`]. [`OpenError::InUse`] clears when the other process exits. The other errors
    /// need an operator.
    pub async fn open(config: Config) -> Result<Node, OpenError> {
        config.validate()?;
        identity::check_format(&config.data)?;
        let lock = lock(&config).await?;
        replica_reset::reset_if_left(&config)?;
        let opening = config.clone();
        let disks = blocking::run(move || Disks::open(&opening))
            .await
            .map_err(|error| OpenError::Raft(error.to_string()))??;

        // Read what the directory records about this node's past.
        let founders =
            BootstrapList::load(&config.data, disks.identity.is_some(), &config.bootstrap)?;
        let phase = if founders.list().is_empty() {
            Phase::Waiting
        } else {
            Phase::Bootstrapping
        };
        let incarnation = disks
            .identity
            .map_or_else(Uuid::new_v4, |identity| identity.incarnation);
        let removed = identity::was_removed(&config.data);
        if let Some(why) = identity::was_outdated(&config.data) {
            return Err(OpenError::Outdated {
                path: config.data,
                why,
            });
        }
        let former_clusters =
            recover::former_clusters(&config.data).map_err(|source| OpenError::Io {
                action: "read the recovery history in",
                path: config.data.clone(),
                source,
            })?;

        let store = disks.store.clone();
        store.set_clock(annals_store::ClockSource {
            machine: config.clock,
            ahead_max: config.clock_ahead_max,
            is_restart: disks.identity.is_some(),
        });
        let clock = WallClock::new(move || store.now());

        let connector = Connector::new(&config, incarnation);
        let channels = Arc::new(Channels::new(connector.clone()));
        let stopping = CancellationToken::new();
        let tasks = Tasks::default();
        let node = Node {
            inner: Arc::new(Inner {
                store: disks.store,
                log: disks.log,
                incarnation,
                former_clusters,
                identity: disks.identity.map_or_else(OnceLock::new, OnceLock::from),
                founders,
                memory: disks.memory,
                member_reports: MemberReports::default(),
                last_heard: LastHeard::default(),
                stop_intent: StopIntent::default(),
                clock,
                outdated: watch::Sender::new(None),
                turned_away: Mutex::new(None),
                adoption: Semaphore::new(1),
                running: OnceLock::new(),
                forwarder: Forwarder::new(
                    channels.clone(),
                    config.observer.clone(),
                    tasks.clone(),
                    stopping.clone(),
                    config.append_queue_bytes,
                ),
                broken_streams: watch::Sender::new(0),
                connector,
                channels,
                census: watch::Sender::default(),
                join_state: Mutex::new(None),
                transfers: Arc::default(),
                disk: Arc::new(DiskSpace::new(config.disk_reserve_bytes)),
                durable: AtomicU64::new(0),
                priority: watch::Sender::new(config.priority),
                phase: watch::Sender::new(if removed { Phase::Removed } else { phase }),
                contact: watch::Sender::new(Contact::Current),
                status: watch::Sender::new(no_status(incarnation)),
                stopping,
                tasks,
                lock: Mutex::new(Some(lock)),
                config,
            }),
        };
        node.disk().measure(&node.config().data);

        // Look for the other nodes first, so that the greeting can reach those that have moved.
        let discovering = until(node.stopping().clone(), discovery::run(node.clone()));
        node.inner.tasks.spawn(discovering);

        // A member starts consensus now. An empty node starts it when it is adopted.
        match node.identity() {
            Some(_) if removed => {
                tracing::warn!("this node was removed from its cluster: it no longer participates");
            }
            Some(identity) => {
                if let Err(rejection) = node.participate(identity).await {
                    node.shutdown().await;
                    return Err(rejection);
                }
            }
            None if node.config().bootstrap.is_empty() && node.config().seeds.is_none() => {
                tracing::info!(
                    address = node.config().address,
                    "this node belongs to no cluster yet and waits to be added (annals cluster add)"
                )
            }
            None => {}
        }
        node.publish_status();

        // Start the tasks that run until shutdown.
        node.inner.tasks.spawn(retention::run(node.clone()));
        node.inner.tasks.spawn(keep_status(node.clone()));
        node.inner
            .tasks
            .spawn(until(node.stopping().clone(), contact::run(node.clone())));
        node.inner.tasks.spawn(priority::run(node.clone()));
        node.inner.tasks.spawn(promotion::run(node.clone()));
        node.inner.tasks.spawn(poll::run(node.clone()));

        // Find or form a cluster. Both tasks return if the node already has one.
        if node.config().seeds.is_some() && !removed {
            node.inner.tasks.spawn(join::run(node.clone()));
        }
        if !node.config().bootstrap.is_empty() && !removed {
            node.inner.tasks.spawn(bootstrap::run(node.clone()));
        }
        Ok(node)
    }
}
