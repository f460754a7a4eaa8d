//! Tracks free disk space, and rejects commands when it runs low.
//!
//! A node with a full disk could not even delete. The leader therefore rejects commands that add
//! events as soon as less than the *reserve* is free. Commands that take access away or free space
//! are still accepted ([`annals_core::reserve`]), each until its [`Share`] is used. A share is a
//! fraction of what is free now, so it does not matter how full the disk is, and no share can fill it.
//!
//! Appends are accepted again when a sixteenth more than the reserve is free. This hysteresis keeps
//! the state from changing with every compaction.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use annals_core::reserve::{ReserveUse, Share};
use annals_core::{Command, Proposal};
use annals_proto::annals::internal::v1 as pb;
use bytes::Bytes;
use parking_lot::Mutex;

use crate::status::Disk;

/// The largest command of a client that is decoded while disk space is low. It allows for a document
/// with all permissions or all connectors. Larger appends are rejected without being decoded.
const FREEING_COMMAND_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The bytes that each event and each stream of a command costs in addition: its record, its head and the
/// record of its audit entry.
const OVERHEAD_BYTES: u64 = 1024;

/// The free space is divided by this for the share of an administrator or of the cluster.
const PRIVILEGED_DIVISOR: u64 = 4;

/// The free space is divided by this for any other share, and by [`DIVISOR_PER_SHARE`] more for each share
/// in use. So a thousand accounts together get about half of it.
const ORDINARY_DIVISOR: u64 = 64;
const DIVISOR_PER_SHARE: u64 = 8;

/// The free bytes of the disk that holds the data directory, measured once a second.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    free: AtomicU64,
    reserve: u64,
    /// True while appends are rejected.
    short: AtomicBool,
    /// The bytes that were charged to each share since then.
    shares: Mutex<HashMap<Share, u64>>,
}

impl DiskSpace {
    /// Accepts everything until the first measurement.
    pub(crate) fn new(reserve: u64) -> Self {
        DiskSpace {
            free: AtomicU64::new(u64::MAX),
            reserve,
            short: AtomicBool::new(false),
            shares: Mutex::default(),
        }
    }

    /// Measures the free space, and logs when appends start or stop being rejected.
    pub(crate) fn measure(&self, data: &Path) {
        match rustix::fs::statvfs(data) {
            Ok(disk) => self.note(disk.f_bavail.saturating_mul(disk.f_frsize)),
            Err(error) => tracing::warn!(%error, "failed to measure free disk space"),
        }
    }

    fn note(&self, free: u64) {
        self.free.store(free, Ordering::Relaxed);
        let before = self.short.load(Ordering::Relaxed);
        let enough = if before {
            self.reserve.saturating_add(self.reserve / 16)
        } else {
            self.reserve
        };
        let short = free < enough;
        if short == before {
            return;
        }
        self.short.store(short, Ordering::Relaxed);
        *self.shares.lock() = HashMap::new();
        let free_mib = free / 1024 / 1024;
        let reserve_mib = self.reserve / 1024 / 1024;
        if short {
            tracing::warn!(
                free_mib,
                reserve_mib,
                "ANN-2010: the disk is nearly full: this node rejects appends while it leads. \
                 Grow the volume, or delete or truncate streams and start a scavenge"
            );
        } else {
            tracing::info!(
                free_mib,
                reserve_mib,
                "disk space has recovered: accepting appends again"
            );
        }
    }

    /// Free bytes when last measured.
    pub(crate) fn free(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }

    /// The measured values, for other nodes and operators.
    pub(crate) fn status(&self) -> Disk {
        Disk {
            free: self.free(),
            reserve: self.reserve,
            rejects_appends: self.is_short(),
        }
    }

    /// True while appends are rejected.
    pub(crate) fn is_short(&self) -> bool {
        self.short.load(Ordering::Relaxed)
    }

    /// True if there is enough space for this encoded proposal. If it uses the reserve, it is charged.
    pub(crate) fn takes(&self, encoded: &Bytes) -> bool {
        !self.is_short() || self.takes_from_reserve(encoded)
    }

    #[cold]
    fn takes_from_reserve(&self, encoded: &Bytes) -> bool {
        if encoded.len() > FREEING_COMMAND_BYTES_MAX && !Proposal::is_housekeeping(encoded) {
            return false;
        }
        let Ok(proposal) = Proposal::decode(encoded.clone()) else {
            return false;
        };
        match proposal.reserve_use() {
            ReserveUse::Rejected => false,
            ReserveUse::Unlimited => true,
            ReserveUse::Shared(share) => {
                let overhead = OVERHEAD_BYTES * parts_of(&proposal.command);
                self.charge(share, encoded.len() as u64 + overhead)
            }
        }
    }

    /// Adds bytes to a share. Returns false, and adds nothing, if they exceed it.
    fn charge(&self, share: Share, bytes: u64) -> bool {
        let mut shares = self.shares.lock();
        let divisor = if share.is_privileged {
            PRIVILEGED_DIVISOR
        } else {
            ORDINARY_DIVISOR + DIVISOR_PER_SHARE * shares.len() as u64
        };
        let used = shares.get(&share).copied().unwrap_or(0) + bytes;
        if used > self.free() / divisor {
            return false;
        }
        shares.insert(share, used);
        true
    }
}

/// Returns the number of events and streams of a command that may use a share.
fn parts_of(command: &Command) -> u64 {
    match command {
        Command::Append(append) => (append.events.len() + append.targets.len()) as u64,
        Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Import(_)
        | Command::Project(_)
        | Command::Housekeeping(_) => 1,
    }
}

impl From<Disk> for pb::Disk {
    fn from(
        Disk {
            free,
            reserve,
            rejects_appends,
        }: Disk,
    ) -> Self {
        pb::Disk {
            free,
            reserve,
            rejects_appends,
        }
    }
}

impl From<pb::Disk> for Disk {
    fn from(
        pb::Disk {
            free,
            reserve,
            rejects_appends,
        }: pb::Disk,
    ) -> Self {
        Disk {
            free,
            reserve,
            rejects_appends,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use annals_core::{
        Append, Content, Event, EventId, EventType, Expected, Housekeeping, Principal, Proof,
        Properties, Revision, StreamName,
    };

    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn stream(name: &str) -> StreamName {
        StreamName::new(name.to_owned()).expect("a name")
    }

    fn account(name: &str) -> Arc<Principal> {
        Arc::new(Principal {
            name: name.to_owned(),
            groups: Vec::new(),
            proof: Proof::Account(Revision::FIRST),
        })
    }

    fn encoded(principal: Arc<Principal>, command: Command) -> Bytes {
        let proposal = Proposal {
            principal,
            ..Proposal::of_node(command)
        };
        proposal.encode()
    }

    fn append(principal: Arc<Principal>, name: &str, bytes: usize) -> Bytes {
        let id = EventId::new(uuid::Uuid::from_u128(1)).expect("not nil");
        let event_type = EventType::new("t".to_owned()).expect("a type");
        let event = Event::new(
            id,
            event_type,
            Content::Json,
            Properties::Opaque,
            Bytes::new(),
            Bytes::from(vec![b' '; bytes]),
        );
        let append = Append::single(stream(name), Expected::Any, vec![event]);
        encoded(principal, Command::Append(append))
    }

    fn delete(principal: Arc<Principal>) -> Bytes {
        let command = Command::Delete {
            stream: stream("orders-1"),
            expected: Expected::Any,
        };
        encoded(principal, command)
    }

    /// Returns a disk of whose reserve only a tenth is left.
    fn nearly_full() -> DiskSpace {
        let space = DiskSpace::new(1_000 * MIB);
        space.note(100 * MIB);
        space
    }

    /// Repeats a command until it is rejected. Returns the bytes that were accepted.
    fn exhaust(space: &DiskSpace, command: &Bytes) -> u64 {
        let mut bytes = 0;
        while space.takes(command) {
            bytes += command.len() as u64;
        }
        bytes
    }

    #[test]
    fn whatever_takes_access_away_or_frees_space_is_accepted() {
        let space = nearly_full();
        let takes = |name| space.takes(&append(Principal::vouched("ann"), name, 2));
        for name in [
            "$$orders-1",
            "$user-ann",
            "$session-1",
            "$identity-corp:ann",
            "$providers",
            "$policies",
            "$settings",
            "$persistentSubscriptionConfig",
            "$connectors",
            "$audit",
        ] {
            assert!(takes(name), "{name}");
        }
        assert!(space.takes(&delete(account("ann"))));

        for name in [
            "orders-1",
            "$snapshot-cart@orders-1",
            "$persistentsubscription-a::g-parked",
            "$mine",
        ] {
            assert!(!takes(name), "{name}");
        }
    }

    #[test]
    fn an_account_that_uses_up_its_share_affects_nobody_else() {
        let space = nearly_full();
        let metadata = |principal| append(principal, "$$orders-1", 10_000);
        assert!(exhaust(&space, &metadata(account("ann"))) <= 100 * MIB / 64);
        assert!(space.takes(&metadata(account("bob"))));
        assert!(space.takes(&metadata(Principal::node())));

        // The owner can still revoke the key that was stolen.
        assert!(space.takes(&append(Principal::vouched("ann"), "$user-ann", 2)));

        // Its share is renewed when the disk has recovered.
        space.note(2_000 * MIB);
        space.note(100 * MIB);
        assert!(space.takes(&metadata(account("ann"))));
    }

    #[test]
    fn an_account_for_which_a_node_vouches_has_an_ordinary_share() {
        let vouched = Principal::vouched_for(&account("ann"));
        let written = exhaust(&nearly_full(), &append(vouched, "$$orders-1", 10_000));
        assert!(written <= 100 * MIB / 64);
    }

    #[test]
    fn many_accounts_together_cannot_fill_the_reserve() {
        let space = nearly_full();
        for number in 0..1_000 {
            let principal = account(&format!("user-{number}"));
            let written = exhaust(&space, &append(principal, "$$orders-1", 10_000));
            space.note(space.free() - written);
        }
        assert!(space.free() > 50 * MIB);
        assert!(space.takes(&delete(Principal::node())));
    }

    #[test]
    fn a_scavenge_is_never_rejected() {
        let space = nearly_full();
        space.note(0);
        let id = uuid::Uuid::from_u128(1);
        let start = Housekeeping::StartScavenge { id }.into();
        assert!(space.takes(&encoded(Principal::vouched("ops"), start)));
    }

    #[test]
    fn a_large_command_is_rejected_when_space_is_low() {
        let large = append(Principal::node(), "$$orders-1", FREEING_COMMAND_BYTES_MAX);
        assert!(DiskSpace::new(1_000).takes(&large));
        assert!(!nearly_full().takes(&large));
    }

    #[test]
    fn appends_resume_only_with_some_headroom() {
        let space = DiskSpace::new(1_600);
        let short = |free| {
            space.note(free);
            space.is_short()
        };
        assert_eq!(
            [1_600, 1_599, 1_600, 1_699, 1_700, 1_600].map(short),
            [false, true, true, true, false, false]
        );
    }
}
