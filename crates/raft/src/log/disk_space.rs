//! Tracks free disk space, and rejects commands when it runs low.
//!
//! A node with a full disk could not even delete. The leader therefore rejects commands that add
//! events as soon as less than the *reserve* is free. Commands that free space are accepted for
//! longer: deletes and truncations are rejected only when half of the reserve is used, and
//! scavenges and the cluster's own housekeeping are never rejected.
//!
//! Appends are accepted again when a sixteenth more than the reserve is free. This hysteresis keeps
//! the state from changing with every compaction.

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use annals_core::Proposal;
use annals_proto::annals::internal::v1 as pb;
use bytes::Bytes;

use crate::status::Disk;

/// The largest command that is decoded while disk space is low. A command that frees space holds a
/// stream's name or metadata, whose ACL is at most 16 KiB. Other appends may be many megabytes, and
/// are rejected without being decoded.
const FREEING_COMMAND_BYTES_MAX: usize = 64 * 1024;

/// The free bytes of the disk that holds the data directory, measured once a second.
#[derive(Debug)]
pub(crate) struct DiskSpace {
    free: AtomicU64,
    reserve: u64,
    /// True while appends are rejected.
    short: AtomicBool,
}

impl DiskSpace {
    /// Accepts everything until the first measurement.
    pub(crate) fn new(reserve: u64) -> Self {
        DiskSpace {
            free: AtomicU64::new(u64::MAX),
            reserve,
            short: AtomicBool::new(false),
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

    /// True if there is enough space for this encoded client command.
    pub(crate) fn takes(&self, command: &Bytes) -> bool {
        !self.is_short()
            || (command.len() <= FREEING_COMMAND_BYTES_MAX
                && self.free() >= self.reserve / 2
                && Proposal::decode(command.clone())
                    .is_ok_and(|proposal| proposal.command.can_free_space()))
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
    use annals_core::{
        Append, Command, Content, Event, EventId, EventType, Expected, Properties, StreamName,
    };

    use super::*;

    fn stream(name: &str) -> StreamName {
        StreamName::new(name.to_owned()).expect("a name")
    }

    fn append(name: &str) -> Bytes {
        append_bytes(name, 2)
    }

    fn append_bytes(name: &str, bytes: usize) -> Bytes {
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
        Proposal::of_node(Command::Append(append)).encode()
    }

    fn delete() -> Bytes {
        Proposal::of_node(Command::Delete {
            stream: stream("orders-1"),
            expected: Expected::Any,
        })
        .encode()
    }

    #[test]
    fn deletes_are_accepted_for_longer_than_appends() {
        let space = DiskSpace::new(1_000);
        let taken = |free| {
            space.note(free);
            [append("orders-1"), append("$$orders-1"), delete()]
                .map(|command| space.takes(&command))
        };
        assert_eq!(taken(1_000), [true, true, true]);
        assert_eq!(taken(999), [false, true, true]);
        assert_eq!(taken(500), [false, true, true]);
        assert_eq!(taken(499), [false, false, false]);
    }

    #[test]
    fn a_large_command_is_rejected_when_space_is_low() {
        let space = DiskSpace::new(1_000);
        let large = append_bytes("$$orders-1", FREEING_COMMAND_BYTES_MAX);
        assert!(space.takes(&large));
        space.note(999);
        assert!(!space.takes(&large));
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
