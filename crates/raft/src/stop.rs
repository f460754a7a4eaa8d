//! Decides whether this node may stop now, for a hook that delays its termination.
//!
//! The maintenance lease ([`crate::leadership::lease`]) needs a leader, but the last nodes of a
//! cluster that is being stopped have none. So nodes also report to each other directly, in their
//! responses to probes, whether they are being stopped and which members they hear.
//!
//! - [`intent`] records whether this node is being stopped.
//! - [`heard`] records when this node last heard from each member.
//! - [`crate::node::survey`] collects both from the other voters.
//! - [`decision`] turns a survey into a decision. It is a pure function.
//!
//! Invariants
//! - Only availability depends on this module. Stopping any set of nodes loses no data.
//! - A voter that a working quorum relies on stops only with the lease, or together with all other
//!   running voters, or because an operator forces it.

pub(crate) mod decision;
pub(crate) mod heard;
pub(crate) mod intent;
