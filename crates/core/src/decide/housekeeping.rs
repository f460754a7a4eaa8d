//! Passes each internal command of the cluster to its rule.

use super::{Decision, Heads, erasure, lease, registry, scavenge, version};
use crate::{Housekeeping, Outcome};

pub(super) fn decide<H: Heads>(heads: &H, command: &Housekeeping) -> Result<Decision, H::Error> {
    match command {
        Housekeeping::AllocateNode { above } => Ok(Decision::of(Outcome::Node(
            heads.last_node().max(*above) + 1,
        ))),
        Housekeeping::StartScavenge { id } => scavenge::decide_start(heads, *id),
        Housekeeping::Reclaim(step) => scavenge::decide_reclaim(heads, step),
        Housekeeping::StopScavenge { id } => scavenge::decide_stop(heads, *id),
        Housekeeping::Expire { positions } => scavenge::decide_expire(heads, positions),
        Housekeeping::AcquireLease(request) => Ok(lease::decide_acquire(heads, request)),
        Housekeeping::ReleaseLease { node, boot } => Ok(lease::decide_release(heads, *node, *boot)),
        Housekeeping::RaiseClusterVersion { to } => version::decide_raise(heads, *to),
        Housekeeping::ChangeProjection(change) => registry::decide_change(heads, change),
        Housekeeping::Erasure(change) => erasure::decide_change(heads, change),
    }
}
