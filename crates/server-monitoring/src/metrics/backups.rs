//! The last complete backup, as recorded in the log.

use annals_core::{Revision, Timestamp};
use annals_store::Store;
use parking_lot::Mutex;
use prometheus::{Gauge, IntGauge};

use super::declare::{Declarator, gauge};
use crate::backup;

/// The metrics of the last backup.
pub(super) struct BackupGauges {
    last_success: Gauge,
    bytes: IntGauge,
    position: IntGauge,
    /// The latest event of `$backups` that was read.
    seen: Mutex<Option<Revision>>,
    /// When the last backup ended.
    ended: Mutex<Option<Timestamp>>,
}

impl BackupGauges {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "backup";
        BackupGauges {
            last_success: d.real_gauge(
                "annals_backup_last_success_timestamp_seconds",
                "When the last complete backup of the cluster ended, in Unix seconds; 0 if there was none.",
            ),
            bytes: d.gauge("annals_backup_last_bytes", "Size of the last complete backup, in bytes."),
            position: d.gauge(
                "annals_backup_last_position",
                "The position of the last event in the last complete backup.",
            ),
            seen: Mutex::new(None),
            ended: Mutex::new(None),
        }
    }

    pub(super) fn refresh(&self, store: &Store) {
        let mut ended = self.ended.lock();
        if let Some(last) = backup::newest(store, &mut self.seen.lock()) {
            *ended = Some(Timestamp::from_ticks(last.ended));
            self.bytes.set(gauge(last.bytes));
            self.position.set(gauge(last.through));
        }

        // The real time of a timestamp changes when a wrong clock is corrected.
        if let Some(time) = *ended {
            self.last_success
                .set(crate::time::wall_seconds(store, time));
        }
    }
}
