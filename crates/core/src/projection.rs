//! Projections: the replicated rules for views that are folded from events.
//!
//! A projection is a script that processes events and keeps a state for each *partition*. Scripts
//! run outside `apply`, in a *runner* on one node. The result of a range of events is one command,
//! a [`Step`]: the changed states (the *views*), the results, the emitted events, and the range of
//! positions. Every node decides steps here, and stores the views.
//!
//! # Rules
//! - The [`Registry`] has one entry for each projection. Its definition is an event, of which the
//!   entry names the revision, so that nothing else in that stream has any effect.
//! - A *generation* is one build of all views of a projection. Its *checkpoint* is the position up
//!   to which everything is done.
//! - A step is applied entirely or not at all, and only if the checkpoint and the version of the
//!   projection are exactly those that it names. It moves one of the two. So a step that is
//!   proposed twice, or by two runners, has its effects once, and a replaced script has none.
//! - The *digest* of a checkpoint is a hash of the steps that have led to it. Nodes compare it.
//! - A [`FailedPartition`] lags behind the checkpoint. It catches up through steps that do not move
//!   the checkpoint.
//! - A [`Rebuild`] is a second generation. It replaces the live one when both have the same
//!   checkpoint.
//! - A generation records the first source event that was already gone when it was to be folded. A
//!   rebuild with such an event replaces nothing until an operator confirms it.
//! - An [`Inline`] projection is folded by steps until it has caught up, and by `apply` from then
//!   on.
//! - Every change is also an event, from which a restore makes the registry again
//!   ([`RegistryReplay`]).
//! - A generation may have a [`Schema`]. Its columns can be changed, but not its indexes. A step
//!   carries the index keys of its views.
//! - An erasure *fences* a projection, which supersedes all steps in flight, and replaces views
//!   through a *correction*: a step that is applied whatever the projection's status is.
//! - No decision depends on a view.

mod change;
pub(crate) mod charge;
mod emitted;
mod failed;
mod fault;
pub mod inline;
mod name;
mod outline;
pub(crate) mod published;
mod registry;
mod replay;
pub mod schema;
pub mod select;
pub(crate) mod step;

use std::sync::Arc;

use bytes::{BufMut, BytesMut};

pub use self::change::{Change, DELETED, Ending, UPDATED};
pub use self::charge::Charge;
pub use self::emitted::{RESULT_NUMBER, cause_of, claimed_cause, emitted_id, is_result_id};
pub use self::failed::{FAILED_PARTITIONS_MAX, FailedPartition};
pub use self::inline::Inline;
pub use self::name::{
    ALL, InvalidName, InvalidPartition, Name, PARTITION_BYTES_MAX, Partition, REGISTRY, STREAMS,
};
pub use self::outline::{Outline, is_definition};
pub use self::published::{expand_restatement, is_restatement, restated_revision, with_status};
pub use self::registry::{
    Checkpoint, Digest, Generation, Id, Mode, PROJECTIONS_MAX, Projection, REASON_BYTES_MAX,
    Reason, Rebuild, Registry, RunStatus,
};
pub use self::replay::RegistryReplay;
pub use self::schema::{IndexKeys, KeyChange, Schema};
pub use self::step::{NEW_PARTITION, OwnStream, ResultEvent, Step, View};

use crate::Position;
use crate::share::Exhausted;
use crate::values::wire::{DecodeError, Input, put_bytes};

/// Returns the login name of the owner in the JSON of a definition. `None` if it was made without
/// authentication.
pub fn owner_in(definition: &[u8]) -> Option<String> {
    #[derive(serde::Deserialize)]
    struct Owned {
        #[serde(rename = "runAs")]
        run_as: Option<String>,
    }
    annals_json::from_slice::<Owned>(definition).ok()?.run_as
}

/// The outcome of a command about a projection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The change was applied, or there was nothing to change. The projection as it is now; a
    /// deleted one as it was.
    Changed(Arc<Projection>),
    /// The step was applied. The checkpoint to which it has led.
    Stepped(Checkpoint),
    /// Nothing was changed, because the generation is not at the command's starting point or the
    /// projection is not running. Contains its current checkpoint, or `None` if there is no such
    /// generation.
    Superseded(Option<Checkpoint>),
    /// There is no projection with this name.
    NotFound,
    /// There is a projection with this name, or another account has one whose name overlaps with it.
    NameTaken,
    /// There are [`PROJECTIONS_MAX`] projections.
    TooMany,
    /// The projection runs. It has to be disabled before it can be deleted.
    Runs,
    /// Projections were assigned to nodes.
    Assigned,
    /// The new definition has other indexes than the generation, whose views an update would keep.
    IndexesChanged,
    /// The owner cannot have another projection of this kind.
    ShareExhausted(Exhausted),
}

/// The effects of a command on projections, besides its events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Effects {
    /// The registry after the command, if it changes.
    pub registry: Option<Registry>,
    /// Generations whose views are to be removed.
    pub removed: Vec<(Id, u32)>,
    /// The views that a step has changed.
    pub folded: Option<Folded>,
}

/// Views as a step leaves them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Folded {
    /// The projection.
    pub projection: Id,
    /// The number of the generation.
    pub generation: u32,
    /// The new checkpoint.
    pub position: Position,
    /// The whole view of each partition that has changed; `None` if it is gone.
    pub views: Vec<(Partition, Option<View>)>,
    /// The index keys of each of the `views`. Empty if the generation has no indexes.
    pub keys: Vec<KeyChange>,
    /// Failed partitions; `None` for one that has caught up.
    pub failures: Vec<(Partition, Option<FailedPartition>)>,
    /// True if `apply` folds from here on, starting with the events after the checkpoint.
    pub attaches: bool,
}

impl Answer {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        match self {
            Answer::Changed(projection) => {
                out.put_u8(1);
                put_bytes(out, &projection.encode());
            }
            Answer::Stepped(checkpoint) => {
                out.put_u8(2);
                checkpoint.put(out);
            }
            Answer::Superseded(Some(checkpoint)) => {
                out.put_u8(3);
                checkpoint.put(out);
            }
            Answer::Superseded(None) => out.put_u8(4),
            Answer::NotFound => out.put_u8(5),
            Answer::NameTaken => out.put_u8(6),
            Answer::TooMany => out.put_u8(7),
            Answer::Runs => out.put_u8(8),
            Answer::Assigned => out.put_u8(10),
            Answer::IndexesChanged => out.put_u8(11),
            Answer::ShareExhausted(exhausted) => {
                out.put_u8(12);
                exhausted.put(out);
            }
        }
    }

    pub(crate) fn read(input: &mut Input) -> Result<Answer, DecodeError> {
        Ok(match input.u8()? {
            1 => Answer::Changed(Arc::new(Projection::decode(input.bytes()?)?)),
            2 => Answer::Stepped(Checkpoint::read(input)?),
            3 => Answer::Superseded(Some(Checkpoint::read(input)?)),
            4 => Answer::Superseded(None),
            5 => Answer::NotFound,
            6 => Answer::NameTaken,
            7 => Answer::TooMany,
            8 => Answer::Runs,
            10 => Answer::Assigned,
            11 => Answer::IndexesChanged,
            12 => Answer::ShareExhausted(Exhausted::read(input)?),
            other => return Err(DecodeError::tag("projection outcome", other)),
        })
    }
}
