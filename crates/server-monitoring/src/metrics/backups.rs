//! The last complete backups, as recorded in the log.

use std::collections::BTreeMap;

use annals_core::{Revision, Timestamp};
use annals_store::Store;
use parking_lot::Mutex;
use prometheus::{GaugeVec, IntGaugeVec};

use super::declare::{Declarator, gauge};
use crate::backup::{self, KINDS};

/// The metrics of the last backups. Every label is one of [`KINDS`].
pub(super) struct BackupGauges {
    last_success: GaugeVec,
    bytes: IntGaugeVec,
    position: IntGaugeVec,
    /// The latest event of `$backups` that was read.
    seen: Mutex<Option<Revision>>,
    /// When the last backup of each kind ended.
    ended: Mutex<BTreeMap<&'static str, Timestamp>>,
}

impl BackupGauges {
    pub(super) fn declare(d: &mut Declarator) -> Self {
        d.group = "backup";
        let gauges = BackupGauges {
            last_success: d.real_gauges(
                "annals_backup_last_success_timestamp_seconds",
                &["kind"],
                "When the last complete backup of the cluster ended, in Unix seconds; 0 if there was none.",
            ),
            bytes: d.gauges("annals_backup_last_bytes", &["kind"], "Size of the last complete backup, in bytes."),
            position: d.gauges(
                "annals_backup_last_position",
                &["kind"],
                "The position of the last event in the last complete backup.",
            ),
            seen: Mutex::new(None),
            ended: Mutex::default(),
        };
        for kind in KINDS {
            gauges.last_success.with_label_values(&[kind]).set(0.0);
            gauges.bytes.with_label_values(&[kind]).set(0);
            gauges.position.with_label_values(&[kind]).set(0);
        }
        gauges
    }

    pub(super) fn refresh(&self, store: &Store) {
        let newest = backup::newest(store, &mut self.seen.lock()).unwrap_or_default();
        let mut ended = self.ended.lock();
        for kind in KINDS {
            let Some(last) = newest.iter().find(|completed| completed.kind == kind) else {
                continue;
            };
            ended.insert(kind, Timestamp::from_ticks(last.ended));
            self.bytes.with_label_values(&[kind]).set(gauge(last.bytes));
            self.position
                .with_label_values(&[kind])
                .set(gauge(last.through));
        }

        // The real time of a timestamp changes when a wrong clock is corrected.
        for (&kind, &time) in &*ended {
            let seconds = crate::time::wall_seconds(store, time);
            self.last_success.with_label_values(&[kind]).set(seconds);
        }
    }
}
