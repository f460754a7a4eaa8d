//! The latest report of each member, collected by [`crate::membership::poll`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use annals_store::ClockReading;
use parking_lot::Mutex;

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
    pub(crate) disk: Option<Disk>,
    pub(crate) drain_waiting_seconds: u64,
    /// The member's clock, assumed to be read halfway between request and response.
    pub(crate) clock: ClockReading,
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
        recent.map(|report| report.clock).collect()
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
}
