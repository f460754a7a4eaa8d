//! The state of a connector: its last report, corrected for what the worker cannot report.

use std::time::Duration;

use annals_core::StreamName;
use annals_core::system_streams::connectors::{
    self, ConnectorEntry, ConnectorInfo, ConnectorMark, ConnectorReport, ConnectorState,
};
use annals_log::Failure;

use crate::{Connectors, streams};

impl Connectors<'_> {
    /// Returns the desired and the observed state of a connector. `has_owner` is true if its group has a consumer.
    ///
    /// # Errors
    /// [`Failure::AccessDenied`], or [`Failure::Invalid`] if the report cannot be parsed.
    pub async fn describe(
        &self,
        name: String,
        entry: ConnectorEntry,
        has_owner: bool,
    ) -> Result<ConnectorInfo, Failure> {
        let mut report = self.report(&name, &entry).await?;
        correct_state(&mut report, &entry, has_owner);
        let parked = self.parked(&name).await?;

        // A sink that has caught up rarely reports, so its distance from the tail is not lag.
        let store = self.log.store();
        let is_caught_up = report.state == ConnectorState::Running && report.oldest.is_none();
        let lag_events = if entry.is_source || is_caught_up {
            0
        } else {
            store.tail().get().saturating_sub(report.done.position)
        };
        let now = streams::now_millis(store);
        let lag_ms = report
            .oldest
            .map_or(0, |created| now.saturating_sub(created));

        Ok(ConnectorInfo {
            name,
            entry,
            report,
            lag_events,
            lag: Duration::from_millis(lag_ms),
            parked,
        })
    }

    /// Returns the last report of a connector. One from before a reset does not apply.
    pub(crate) async fn report(
        &self,
        name: &str,
        entry: &ConnectorEntry,
    ) -> Result<ConnectorReport, Failure> {
        let stream = StreamName::new(connectors::reports(name))?;
        let (_, report) = self.latest::<ConnectorReport>(&stream).await?;
        if report.generation == entry.generation {
            return Ok(report);
        }
        Ok(ConnectorReport {
            done: ConnectorMark::at(entry.after),
            ..ConnectorReport::default()
        })
    }
}

/// The state in a report is stale if its worker is gone, or has not loaded the current version yet.
fn correct_state(report: &mut ConnectorReport, entry: &ConnectorEntry, has_owner: bool) {
    if !has_owner {
        report.worker.clear();
        report.state = if entry.paused {
            ConnectorState::Paused
        } else {
            ConnectorState::Waiting
        };
    } else if report.version != entry.version {
        report.state = ConnectorState::Starting;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_only_with_an_owner_that_runs_the_current_version() {
        for (version, paused, has_owner, expected) in [
            (0, false, true, ConnectorState::Running),
            (1, false, true, ConnectorState::Starting),
            (0, false, false, ConnectorState::Waiting),
            (1, true, false, ConnectorState::Paused),
        ] {
            let entry = ConnectorEntry {
                version,
                paused,
                ..ConnectorEntry::default()
            };
            let mut report = ConnectorReport {
                state: ConnectorState::Running,
                ..ConnectorReport::default()
            };
            correct_state(&mut report, &entry, has_owner);
            assert_eq!(report.state, expected);
        }
    }
}
