//! Changes to projections: those that operators request, and those that end a projection
//! automatically.

mod encoding;

use bytes::Bytes;

use super::{FailedPartition, Id, Mode, Name, Partition, Reason};
use crate::{Position, Revision};

/// The type of the events that hold the definitions of a projection.
pub const UPDATED: &str = "$ProjectionUpdated";
/// The type of the events that record the deletion of a projection.
pub const DELETED: &str = "$ProjectionDeleted";

/// A change of the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Create a projection and start it.
    Create {
        /// Its name.
        name: Name,
        /// Its duration.
        mode: Mode,
        /// True if its script may emit events.
        emits: bool,
        /// Its definition, as JSON. The rules look only at its [`Schema`](crate::projection::Schema) and its [`Charge`](crate::projection::Charge).
        definition: Bytes,
    },
    /// Replace its definition. The views and the checkpoint are kept, so the new script folds only
    /// later events. A faulted projection resumes, and a completed one restarts. A rebuild is
    /// cancelled. The indexes must stay the same, unless the projection restarts.
    Update {
        /// Its name.
        name: Name,
        /// The new definition, as JSON.
        definition: Bytes,
        /// True if its script may emit events; none keeps the present setting.
        emits: Option<bool>,
    },
    /// Resume it, whatever it stopped for.
    Enable {
        /// Its name.
        name: Name,
    },
    /// Stop it. Changes nothing if it does not run.
    Disable {
        /// Its name.
        name: Name,
        /// True if its status becomes `Aborted` instead of `Stopped`.
        abort: bool,
    },
    /// Remove its views and start at the start of the log, now or when it is enabled.
    Reset {
        /// Its name.
        name: Name,
    },
    /// Remove it and its views. Its name is free again.
    Delete {
        /// Its name.
        name: Name,
    },
    /// Build a second generation beside the live one, in place of any that is being built.
    Rebuild {
        /// Its name.
        name: Name,
        /// The definition of the new generation, as JSON.
        definition: Bytes,
    },
    /// Remove the generation that is being built, if there is one.
    CancelRebuild {
        /// Its name.
        name: Name,
    },
    /// Let the generation that is being built replace the live one even if events of its source are
    /// missing.
    ConfirmRebuild {
        /// Its name.
        name: Name,
        /// The number of the generation. Nothing is done unless that one is being built.
        generation: u32,
    },
    /// Show the generation that was built, and remove the live one. Nothing is done unless both
    /// have the same checkpoint, or while the rebuild needs confirmation.
    Switch {
        /// Its name.
        name: Name,
        /// Its version. Nothing is done if it has another one.
        version: u32,
    },
    /// Retry failed partitions.
    Retry {
        /// Its name.
        name: Name,
        /// The version at which the partitions were read. They are the same as long as that is.
        version: u32,
        /// The partitions, as they are to be.
        failures: Vec<(Partition, FailedPartition)>,
    },
    /// Resume a faulted projection, skipping the event after its checkpoint.
    Skip {
        /// Its name.
        name: Name,
        /// The version at which it is faulted. Nothing is done if it has another one.
        version: u32,
    },
    /// Make a change only if the projection still has the definition by which the caller's
    /// permission was decided. Otherwise the outcome is [`Answer::NotFound`](crate::projection::Answer::NotFound).
    IfDefined {
        /// The projection.
        projection: Id,
        /// Its [latest definition](Projection::newest_definition).
        definition: Revision,
        /// A change that names the projection, and is not itself conditional.
        change: Box<Change>,
    },
    /// Assign each of these projections to a node; `None` means the leader.
    Assign(Vec<(Id, Option<u64>)>),
    /// Stop a generation at its checkpoint, on behalf of its runner.
    End {
        /// The projection.
        projection: Id,
        /// The version that was running. Nothing is done if the projection has changed since,
        /// because an update may have fixed the fault.
        version: u32,
        /// The number of the generation.
        generation: u32,
        /// The position of its checkpoint. If it is elsewhere, another runner was faster, and
        /// nothing is done.
        after: Position,
        /// The reason to stop.
        ending: Ending,
    },
    /// Increment its version, on behalf of an erasure. No step that a runner has computed before can
    /// be applied afterwards, and the runner discards what it has loaded.
    Fence {
        /// The projection.
        projection: Id,
    },
    /// Replace the reason why a generation is faulted, because it may quote erased content.
    ReplaceReason {
        /// The projection.
        projection: Id,
        /// The version at which it is faulted. Nothing is done if it has another one.
        version: u32,
        /// The number of the generation.
        generation: u32,
        /// The new reason.
        reason: Reason,
    },
}

/// The reason why a runner stops a projection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// It cannot fold the next event.
    Faulted(Reason),
    /// It has reached its end.
    Completed,
}

impl Change {
    /// The name of the projection, unless the change names it by its id.
    pub fn name(&self) -> Option<&Name> {
        match self {
            Change::Create { name, .. }
            | Change::Update { name, .. }
            | Change::Enable { name }
            | Change::Disable { name, .. }
            | Change::Reset { name }
            | Change::Delete { name }
            | Change::Rebuild { name, .. }
            | Change::CancelRebuild { name }
            | Change::ConfirmRebuild { name, .. }
            | Change::Switch { name, .. }
            | Change::Retry { name, .. }
            | Change::Skip { name, .. } => Some(name),
            Change::IfDefined { change, .. } => change.name(),
            Change::Assign(_)
            | Change::End { .. }
            | Change::Fence { .. }
            | Change::ReplaceReason { .. } => None,
        }
    }

    /// True for the changes that only an erasure makes. They change nothing that a restore needs.
    pub(crate) fn is_for_erasure(&self) -> bool {
        matches!(self, Change::Fence { .. } | Change::ReplaceReason { .. })
    }

    pub(crate) fn definition(&self) -> Option<&Bytes> {
        let (Change::Create { definition, .. }
        | Change::Update { definition, .. }
        | Change::Rebuild { definition, .. }) = self
        else {
            return None;
        };
        Some(definition)
    }
}
