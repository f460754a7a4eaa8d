//! The proposals that may use the reserve of a nearly full disk.
//!
//! Whatever takes access away or frees space must work then: deletions, metadata, and appends to the system
//! streams whose rows say so. But any of these can be repeated until the disk is full, so the leader
//! charges each to a [`Share`] (`raft/log/disk_space`).

use annals_system_streams::{StreamKind, SystemStream, kind_of};

use crate::{Append, Command, Housekeeping, Proposal, StreamName};

/// The use that a proposal may make of the reserve.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReserveUse {
    /// The proposal is rejected.
    Rejected,
    /// It is accepted until this share is used.
    Shared(Share),
    /// It is always accepted. Only operators and the cluster itself propose such commands.
    Unlimited,
}

/// A part of the reserve. One author has several, so that whoever has stolen an API key cannot use up what
/// its owner needs to revoke it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Share {
    /// The name of the principal; empty for the cluster itself.
    pub author: String,
    /// The kind of the first stream; `None` for an application's stream.
    pub kind: Option<StreamKind>,
    /// True for an administrator's own permissions, and for the cluster itself.
    pub is_privileged: bool,
}

impl Proposal {
    /// Returns the use that this proposal may make of the reserve.
    pub fn reserve_use(&self) -> ReserveUse {
        // A node that acts for a caller has the permissions of an administrator, whoever the caller is.
        let principal = &self.principal;
        let is_for_caller = principal.is_vouched();
        let shared = |kind| {
            ReserveUse::Shared(Share {
                author: principal.name.clone(),
                kind,
                is_privileged: principal.is_admin() && !is_for_caller,
            })
        };
        match &self.command {
            Command::Append(append) if is_writable(append) => {
                let first = append.targets.first();
                shared(first.and_then(|target| kind_of(target.stream.as_str())))
            }
            Command::Delete { stream, .. } | Command::Tombstone { stream, .. } => {
                shared(kind_of(stream.as_str()))
            }
            // The only housekeeping that an ordinary account can cause.
            Command::Housekeeping(Housekeeping::ChangeProjection(_)) if is_for_caller => {
                shared(Some(StreamKind::Projection))
            }
            Command::Housekeeping(_) => ReserveUse::Unlimited,
            Command::Project(step) if step.is_correction => ReserveUse::Unlimited,
            Command::Append(_) | Command::Import(_) | Command::Project(_) => ReserveUse::Rejected,
        }
    }
}

/// True if every event is metadata, or goes to a system stream that is writable on a nearly full disk.
fn is_writable(append: &Append) -> bool {
    let is_open = |stream: &StreamName| {
        stream.is_metastream()
            || SystemStream::of(stream.as_str()).is_some_and(|row| row.writable_when_full)
    };
    append.events.iter().all(|(target, _)| {
        let target = append.targets.get(*target as usize);
        target.is_some_and(|target| is_open(&target.stream))
    })
}
