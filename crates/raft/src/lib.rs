//! Replication: the Raft log, its flusher, the network and the node.
//!
//! The only crate that knows how nodes agree. It keeps a replicated log of
//! opaque batches, applies them to the event store, and offers a [`Node`]:
//! append, read barrier, status, membership.
//!
//! | module | contents |
//! |---|---|
//! | `node` | the [`Node`] handle, startup, shutdown, routing and log retention; read this first |
//! | `request` | the path of an append or a linearizable read |
//! | `log` | the Raft log on disk and in memory |
//! | `state` | applying committed entries, and snapshots |
//! | `service`, `network`, `transport` | node-to-node RPC: its server, its client and its connections |
//! | `identity` | who a node is, and whether it was started from an older copy of its disk |
//! | `membership` | bootstrap, joining and membership changes |
//! | `leadership` | failure detection, leader priority, leader-only tasks, the maintenance lease |
//! | `stop` | whether this node may stop now, also without a quorum |
//! | `offline` | [`verify`], [`search`], [`recover`] and [`restore`], for a stopped node |
//! | `codec` | the encoding of Raft's structures, on disk and between nodes |
//!
//! The deterministic simulation is in `crates/raft/simulation`.
#![forbid(unsafe_code)]

mod blocking;
mod codec;
mod config;
mod data_directory;
mod error;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod identity;
mod leadership;
mod log;
mod membership;
#[cfg(feature = "micro")]
#[doc(hidden)]
pub mod micro;
mod network;
mod node;
mod observer;
mod offline;
mod request;
mod runtime;
mod seeds;
mod service;
mod state;
mod transport;
// The simulation is test code, so it is kept outside `src`. It is still a module of this crate
// because it assembles nodes from private parts and replaces the consensus library's runtime.
#[cfg(feature = "simulation")]
#[path = "../simulation/mod.rs"]
pub mod simulation;
mod status;
mod stop;
mod stop_process;
mod tasks;
mod types;

pub use config::{Config, InvalidConfig};
pub use error::{AdminError, AppendError, BarrierError, OpenError};
pub use identity::check_format;
pub use leadership::lease::LeaseCondition;
pub use leadership::task::{LeaderTask, Leadership};
pub use membership::admin::AdminRequest;
pub use network::connector::Connector;
pub use node::Node;
pub use node::routing::Route;
pub use node::scrub::ScrubError;
pub use node::survey::StopSurvey;
pub use observer::Observer;
pub use offline::{recover, restore, search, verify};
pub use request::deadline::WaitLimits;
pub use request::pipeline::{Pipeline, Ticket};
pub use seeds::{Resolved, Seeds};
pub use service::NodeServices;
pub use status::{Contact, Disk, Member, Phase, Role, Status};
pub use stop::decision::StopDecision;
pub use stop::intent::{PendingDrain, StopIntent, StopState};
pub use transport::{ByteStream, ClearText, Connect, NodeNames, Secured};
