//! The authors of commands, and the commands that each component of the server may propose.

use std::sync::Arc;

use annals_core::system_streams::{self, StreamKind};
use annals_core::{Command, Housekeeping, Position, Principal, Role, StreamName};

use crate::caller::Caller;

/// The party that proposes a command. It determines whose permissions apply.
#[derive(Clone, Copy, Debug)]
pub enum Author<'a> {
    /// A caller, with its own permissions.
    Caller(&'a Caller),
    /// A component, on its own initiative.
    Component(Component),
    /// A component, at the request of a caller. The handler has authorized the request, and the audit
    /// trail names the caller.
    ComponentFor(Component, &'a Caller),
    /// A step of a projection, with the permissions of its owner.
    Projection {
        /// The principal of the owner.
        owner: &'a Arc<Principal>,
    },
    /// A timer that is due. The permissions were checked when it was set.
    Timer {
        /// The author of the timer, who becomes that of the new events. Empty if it has none.
        set_by: &'a str,
        /// The position of the event that has set it. `None` if that was imported, and so was never validated.
        validated_at: Option<Position>,
    },
}

impl<'a> Author<'a> {
    /// Returns the caller that waits for the outcome, if there is one.
    pub(super) fn caller(self) -> Option<&'a Caller> {
        match self {
            Author::Caller(caller) | Author::ComponentFor(_, caller) => Some(caller),
            Author::Component(_) | Author::Projection { .. } | Author::Timer { .. } => None,
        }
    }

    /// True if the gate checks all permissions of this author, so that it can admit a command again after the
    /// account has changed. Otherwise a handler or the runner of a projection has used the old account.
    pub(super) fn is_authorized_by_gate(self) -> bool {
        match self {
            Author::Caller(_) | Author::Component(_) | Author::Timer { .. } => true,
            Author::ComponentFor(component, _) => match component {
                Component::Accounts | Component::Erasure | Component::Providers => true,
                Component::Archive
                | Component::Audit
                | Component::Backups
                | Component::Groups
                | Component::Projections
                | Component::Scavenger
                | Component::Sessions
                | Component::Timers
                | Component::Work => false,
            },
            Author::Projection { .. } => false,
        }
    }
}

/// A part of the server that writes to the log. Each may write only its own system streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Component {
    /// Accounts. A change of an account is one append together with its audit entry.
    Accounts,
    /// The archive. One that has ended is reported as a backup.
    Archive,
    /// The audit trail.
    Audit,
    /// Reports of backups.
    Backups,
    /// Erasures and legal holds.
    Erasure,
    /// Consumer groups.
    Groups,
    /// Identity providers, and the revocations of their identities.
    Providers,
    /// The registry of projections.
    Projections,
    /// Scavenging.
    Scavenger,
    /// Console sessions.
    Sessions,
    /// The checkpoint of timers.
    Timers,
    /// Suspensions, cancellations and retries of resumable work.
    Work,
}

impl Component {
    /// Returns true if the command affects only what belongs to this component.
    pub(super) fn owns(self, command: &Command) -> bool {
        match command {
            // A target that is only checked is not affected.
            Command::Append(append) => append
                .targets
                .iter()
                .all(|target| target.role == Role::Check || self.owns_stream(&target.stream)),
            Command::Delete { stream, .. } => self.owns_stream(stream),
            Command::Housekeeping(housekeeping) => match housekeeping {
                Housekeeping::StartScavenge { .. }
                | Housekeeping::Reclaim(_)
                | Housekeeping::Expire { .. }
                | Housekeeping::StopScavenge { .. } => self == Component::Scavenger,
                Housekeeping::ChangeProjection(_) => self == Component::Projections,
                Housekeeping::Erasure(_) => self == Component::Erasure,
                // `annals_raft` proposes these.
                Housekeeping::AllocateNode { .. }
                | Housekeeping::AcquireLease(_)
                | Housekeeping::ReleaseLease { .. }
                | Housekeeping::RaiseClusterVersion { .. } => false,
            },
            Command::Tombstone { .. } | Command::Import(_) | Command::Project(_) => false,
        }
    }

    /// Returns true for the component's streams and for their metadata streams.
    fn owns_stream(self, stream: &StreamName) -> bool {
        let kinds: &[StreamKind] = match self {
            Component::Accounts => &[StreamKind::Account, StreamKind::Audit],
            Component::Archive => &[StreamKind::Archive, StreamKind::Backup],
            Component::Audit => &[StreamKind::Audit],
            Component::Backups => &[StreamKind::Backup],
            Component::Erasure => &[StreamKind::Erasure],
            Component::Groups => &[StreamKind::Group],
            Component::Providers => &[StreamKind::Provider, StreamKind::Audit],
            Component::Sessions => &[StreamKind::Session],
            Component::Timers => &[StreamKind::TimerProgress],
            Component::Work => &[StreamKind::Halts],
            Component::Projections | Component::Scavenger => &[],
        };
        let described = stream.described();
        let subject = described.as_ref().unwrap_or(stream);
        system_streams::kind_of(subject.as_str()).is_some_and(|kind| kinds.contains(&kind))
    }
}

#[cfg(test)]
mod tests {
    use annals_core::{Append, Expected};

    use super::*;

    fn append_to(name: &'static str) -> Command {
        let stream = StreamName::new(name).expect("a valid name");
        Command::Append(Append::single(stream, Expected::Any, Vec::new()))
    }

    #[test]
    fn a_component_writes_only_its_own_streams() {
        for name in [
            "$persistentSubscriptionConfig",
            "$$$persistentsubscription-s::g-parked",
        ] {
            assert!(Component::Groups.owns(&append_to(name)), "{name}");
        }
        for name in [
            "order-1",
            "$$order-1",
            "$user-ann",
            "$settings",
            "$audit",
            "$mine",
        ] {
            assert!(!Component::Groups.owns(&append_to(name)), "{name}");
        }
    }

    #[test]
    fn housekeeping_belongs_to_one_component() {
        let stop = Command::Housekeeping(Housekeeping::StopScavenge { id: None });
        assert!(Component::Scavenger.owns(&stop));
        assert!(!Component::Projections.owns(&stop));
    }

    #[test]
    fn a_command_that_a_handler_has_authorized_is_not_admitted_again_with_another_account() {
        let caller = Caller::Node;
        let is_admitted_again =
            |component| Author::ComponentFor(component, &caller).is_authorized_by_gate();
        assert!(is_admitted_again(Component::Erasure));
        assert!(!is_admitted_again(Component::Groups));
        assert!(!is_admitted_again(Component::Projections));
    }
}
