//! The latest report of each member, collected by [`crate::membership::poll`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use annals_core::event::FORMAT;
use parking_lot::Mutex;

use crate::request::wall_clock::ClockReading;
use crate::status::{Disk, Member};

/// A report older than this is stale.
const REPORT_AGE_MAX: Duration = Duration::from_secs(8);

/// The latest report of each member, by node id.
#[derive(Default)]
pub(crate) struct MemberReports(Mutex<BTreeMap<u64, MemberReport>>);

pub(crate) struct MemberReport {
    pub(crate) at: Instant,
    pub(crate) version: String,
    pub(crate) applied: u64,
    /// The latest event format that the member can read.
    pub(crate) event_format: u32,
    pub(crate) disk: Option<Disk>,
    pub(crate) drain_waiting_seconds: u64,
    /// The member's clock, assumed to be read halfway between request and response.
    pub(crate) clock: Option<ClockReading>,
}

impl MemberReports {
    /// Stores a member's report.
    pub(crate) fn note(&self, member: u64, report: MemberReport) {
        self.0.lock().insert(member, report);
    }

    /// Drops the reports of nodes that are no longer members.
    pub(crate) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.0.lock().retain(|id, _| is_member(*id));
    }

    /// Returns the recent clock readings of these members.
    pub(crate) fn clocks(&self, members: &[u64]) -> Vec<ClockReading> {
        let reports = self.0.lock();
        let recent = members
            .iter()
            .filter_map(|id| reports.get(id))
            .filter(|report| report.at.elapsed() < REPORT_AGE_MAX);
        recent.filter_map(|report| report.clock).collect()
    }

    /// Fills in a member's details from its report, unless that is stale.
    pub(crate) fn complete(&self, member: &mut Member) {
        let reports = self.0.lock();
        let Some(report) = reports
            .get(&member.id)
            .filter(|report| report.at.elapsed() < REPORT_AGE_MAX)
        else {
            return;
        };
        member.version = Some(report.version.clone()).filter(|version| !version.is_empty());
        member.applied = Some(report.applied);
        member.disk = report.disk;
        member.drain_waiting_seconds = report.drain_waiting_seconds;
    }

    /// True if each of these members has reported that it can read the latest event format.
    pub(crate) fn all_read_latest(&self, members: impl IntoIterator<Item = u64>) -> bool {
        let reports = self.0.lock();
        members.into_iter().all(|id| {
            reports
                .get(&id)
                .is_some_and(|report| report.event_format >= FORMAT)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_format_needs_a_report_from_every_member() {
        let report = |event_format| MemberReport {
            at: Instant::now(),
            version: String::new(),
            applied: 0,
            event_format,
            disk: None,
            drain_waiting_seconds: 0,
            clock: None,
        };
        let reports = MemberReports(Mutex::new([(2, report(FORMAT)), (3, report(0))].into()));
        assert!(reports.all_read_latest([]), "alone");
        assert!(reports.all_read_latest([2]));
        assert!(
            !reports.all_read_latest([2, 3]),
            "one is of an earlier release"
        );
        assert!(!reports.all_read_latest([2, 4]), "one has not told yet");
    }
}
