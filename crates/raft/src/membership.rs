//! Cluster membership: how a node enters a cluster, and how the membership changes.
//!
//! - **Starting.** With [`announce`], a node learns whether it was started from an older copy of its
//!   own disk.
//! - **Forming and joining.** An empty node contacts its seeds to [`join`] their cluster, or
//!   forms a new one ([`bootstrap`], [`bootstrap_list`]). [`second_cluster`] stops a node that
//!   formed a cluster although it belongs to another.
//! - **Discovery.** [`discovery`] finds nodes whose names DNS does not resolve correctly yet.
//! - **Changes.** [`admin`] executes membership changes one at a time. [`promotion`] promotes
//!   learners that have caught up, and [`replica_reset`] lets a removed replica start again.
//! - **Observation.** [`poll`] requests each member's release, clock and progress, and [`reports`]
//!   keeps the latest responses.

pub(crate) mod admin;
pub(crate) mod announce;
pub(crate) mod bootstrap;
pub(crate) mod bootstrap_list;
pub(crate) mod discovery;
pub(crate) mod join;
pub(crate) mod poll;
pub(crate) mod promotion;
pub(crate) mod replica_reset;
pub(crate) mod reports;
pub(crate) mod second_cluster;
