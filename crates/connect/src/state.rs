//! The state machine of a connector: its status, its checkpoint and its lag.
//!
//! The state is the [`ConnectorReport`] that the worker stores in the log. It changes only when a definition is
//! loaded ([`StateMachine::load`]) and through a [`Transition`]. This module does no I/O and reads no clock. The
//! machine's only owner is `progress`, which persists it.
//!
//! ```text
//!            ┌─> paused        ┌─> running
//! load ──────┴─> starting ─────┤      ↕
//!   ↑                          ├─> retrying, misconfigured
//!   └─── new version ───────── └─> stopped
//! ```
//!
//! The report has two marks. `written` is the last event that the target has acknowledged. `done` is the
//! checkpoint: every event between the two was parked or not selected.

use std::time::{Duration, Instant};

use annals_client::connectors::{
    AnnouncedFile, ConnectorEntry, ConnectorMark, ConnectorReport, ConnectorState, DeliveredAhead,
    ExternalSystem,
};

/// The minimum interval between reports of progress, before and after the first write to the target. It is short at
/// first, so that a worker in a crash loop still makes progress.
const FIRST_REPORT_INTERVAL: Duration = Duration::from_secs(1);
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The number of unselected positions that justifies a report. Reports are events too, so with 1 each report would
/// cause the next.
const UNREPORTED_POSITIONS_MAX: u64 = 10_000;

/// The state of a connector that this worker owns.
pub(crate) struct StateMachine {
    report: ConnectorReport,
}

/// Something that has happened to a connector. Times are in milliseconds since 1970.
#[derive(Debug)]
pub(crate) enum Transition {
    /// The connector is working. The last error stays in the report.
    Running,
    /// The connector is working, but an operator should see this message.
    Warned(String),
    /// An attempt has failed. `state` is `Retrying`, `Misconfigured` or `Stopped`. `error` must be redacted.
    Failed {
        state: ConnectorState,
        error: String,
    },
    /// A request to the external system is taking unusually long.
    Stalled,

    /// The sink has reached the end of the log, and every event is done.
    CaughtUp,
    /// The oldest unprocessed event has this creation time. `None` if there is no such event.
    OldestPending(Option<u64>),
    /// Events may be waiting, but none has been read. Unless the lag is known, it counts from `now`.
    LagUnknown { now: u64 },

    /// This generation has taken the target over for the first time, and writes the events after this position to it.
    TargetStartsAfter(u64),
    /// The last event in the target has this mark: after a write, or according to the target's own checkpoint.
    ///
    /// The target is the authority, so this can move the checkpoint backwards. See `checkpoint`.
    TargetAt(ConnectorMark),
    /// Every event up to this mark was written, parked or not selected.
    Processed(ConnectorMark),
    /// A source has appended events and offsets, up to this position of the log.
    Appended { position: u64 },

    /// The delivery window of an HTTP target has changed.
    WindowMoved {
        /// The position up to which every event is done, inclusive.
        done: u64,
        /// The creation time of the oldest undelivered event.
        oldest: Option<u64>,
        /// The events after `done` that were delivered. `None` if there are none, or if they were not computed.
        ahead: Option<DeliveredAhead>,
    },
    /// An HTTP receiver has accepted an event. It has no checkpoint of its own, so `written` follows `done`.
    ReceiverAccepted,

    /// The worker is about to write this file.
    FileAnnounced(AnnouncedFile),
    /// The announced file exists, so no worker can write under its name any more.
    FileSettled,

    /// The connector is about to use this system. No other one receives an event after the position `tail`.
    SystemUsed { system: ExternalSystem, tail: u64 },
    /// `on_erase` has run in the current target for the redactions before this revision, and must run for the others.
    ErasedBefore(u64),
    /// The current target may lack the effects of `on_erase` from this revision on.
    ErasedAtMostBefore(u64),
}

/// A change that operators should see without delay.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct StatusChange {
    pub(crate) state: ConnectorState,
    /// The error that caused the change, if any.
    pub(crate) error: Option<String>,
}

/// The result of [`StateMachine::load`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoadOutcome {
    /// The connector should run.
    Start,
    /// The connector is paused, or has stopped and was not resumed.
    Idle,
    /// The previous owner ran a later version, which this worker has not received yet. Nothing was changed.
    Outdated,
}

impl StateMachine {
    /// Continues from the last stored report, under the name of a new owner.
    pub(crate) fn take_over(mut stored: ConnectorReport, worker: &str) -> Self {
        stored.worker = worker.to_owned();
        stored.history.is_deleted = false;
        stored.history.deleted_at = None;
        StateMachine { report: stored }
    }

    /// Returns the current state.
    pub(crate) fn report(&self) -> &ConnectorReport {
        &self.report
    }

    /// Loads a version of the connector's definition.
    pub(crate) fn load(&mut self, entry: &ConnectorEntry) -> LoadOutcome {
        let report = &mut self.report;
        if report.version > entry.version {
            return LoadOutcome::Outdated;
        }

        // A reset discards the progress. An announced file is kept, because the previous owner may still write it.
        if report.generation != entry.generation {
            report.generation = entry.generation;
            report.written = ConnectorMark::at(entry.after);
            report.done = report.written;
            report.error = None;
            report.oldest = None;
            report.ahead = None;
            report.target_start = None;
        }

        // A stopped connector stays stopped when its owner changes. Resuming it creates a new version.
        if report.state == ConnectorState::Stopped && report.version == entry.version {
            return LoadOutcome::Idle;
        }

        report.version = entry.version;
        if entry.paused {
            report.state = ConnectorState::Paused;
            LoadOutcome::Idle
        } else {
            report.state = ConnectorState::Starting;
            LoadOutcome::Start
        }
    }

    /// Applies a transition. Returns the new status if the state or the error has changed.
    pub(crate) fn apply(&mut self, transition: Transition) -> Option<StatusChange> {
        let report = &mut self.report;
        match transition {
            // Status.
            Transition::Running => return self.enter(ConnectorState::Running, None),
            Transition::Warned(warning) => {
                return self.enter(ConnectorState::Running, Some(warning));
            }
            Transition::Failed { state, error } => return self.enter(state, Some(error)),
            Transition::Stalled => {
                // Any other state already has a more specific error.
                if matches!(
                    report.state,
                    ConnectorState::Running | ConnectorState::Starting
                ) {
                    let error = "the external system is slow or not responding".to_owned();
                    return self.enter(ConnectorState::Retrying, Some(error));
                }
            }

            // Lag.
            Transition::CaughtUp => {
                report.oldest = None;
                return self.enter(ConnectorState::Running, None);
            }
            Transition::OldestPending(created) => report.oldest = created,
            Transition::LagUnknown { now } => report.oldest = report.oldest.or(Some(now)),

            // Checkpoint.
            Transition::TargetStartsAfter(position) => report.target_start = Some(position),
            Transition::TargetAt(mark) => {
                // If the target agrees with the report, `done` stays valid and saves reading those events again.
                if mark != report.written {
                    report.written = mark;
                    report.done = mark;
                }
            }
            Transition::Processed(mark) => report.done = mark,
            Transition::Appended { position } => {
                report.written.position = position;
                report.done.position = position;
            }
            Transition::WindowMoved {
                done,
                oldest,
                ahead,
            } => self.move_window(done, oldest, ahead),
            Transition::ReceiverAccepted => report.written = report.done,

            // Files.
            Transition::FileAnnounced(file) => report.file = Some(file),
            Transition::FileSettled => report.file = None,

            // Erasure.
            Transition::SystemUsed { system, tail } => {
                let current = report.history.current();
                if current.is_none_or(|current| current.name != system.name) {
                    report.target_start = None;
                }
                report.history.record(system, tail);
            }
            Transition::ErasedBefore(revision) => {
                let current = self.current_system();
                current.erased_before = revision.max(current.first_redaction);
            }
            Transition::ErasedAtMostBefore(revision) => {
                let current = self.current_system();
                let revision = revision.max(current.first_redaction);
                current.erased_before = current.erased_before.min(revision);
            }
        }
        None
    }

    fn current_system(&mut self) -> &mut ExternalSystem {
        let current = self.report.history.systems.last_mut();
        current.expect("a sink records its target before it starts")
    }

    fn enter(&mut self, state: ConnectorState, error: Option<String>) -> Option<StatusChange> {
        let is_new_error = error.is_some() && error != self.report.error;
        if state == self.report.state && !is_new_error {
            return None;
        }
        self.report.state = state;
        if is_new_error {
            self.report.error.clone_from(&error);
        }
        Some(StatusChange { state, error })
    }

    fn move_window(&mut self, done: u64, oldest: Option<u64>, ahead: Option<DeliveredAhead>) {
        let report = &mut self.report;
        report.done.position = report.done.position.max(done);
        report.oldest = oldest.or(report.oldest);

        // An earlier `ahead` remains true. After a restart it can reach further than the window, which is still
        // filling, so it is kept until the window or the checkpoint has passed it.
        let known_through = report.ahead.as_ref().map_or(0, |known| known.through);
        match ahead {
            Some(ahead) if ahead.through >= known_through => report.ahead = Some(ahead),
            _ if known_through <= report.done.position => report.ahead = None,
            _ => {}
        }
    }
}

/// Decides when the state is stored in the log. A change of status is stored at once, and progress is rate-limited.
pub(crate) struct ReportSchedule {
    /// Progress is not stored before this time.
    next_report: Instant,
    /// True once a write to the target has been reported.
    has_reported_write: bool,
}

impl ReportSchedule {
    pub(crate) fn new(now: Instant) -> Self {
        ReportSchedule {
            next_report: now,
            has_reported_write: false,
        }
    }

    /// True if `current` should be stored now, given that the log has `stored`.
    pub(crate) fn is_due(
        &self,
        stored: &ConnectorReport,
        current: &ConnectorReport,
        now: Instant,
    ) -> bool {
        let has_new_status = current.state != stored.state
            || current.version != stored.version
            || current.worker != stored.worker;
        let unreported_positions = current.done.position.saturating_sub(stored.done.position);
        let has_progress = current.written != stored.written
            || current.oldest != stored.oldest
            || current.error != stored.error
            || current.ahead != stored.ahead
            || current.history != stored.history
            || unreported_positions >= UNREPORTED_POSITIONS_MAX;
        has_new_status || (has_progress && now >= self.next_report)
    }

    /// Records that `current` has replaced `previous` in the log.
    pub(crate) fn reported(
        &mut self,
        previous: &ConnectorReport,
        current: &ConnectorReport,
        now: Instant,
    ) {
        self.has_reported_write |= current.written != previous.written;
        let interval = if self.has_reported_write {
            REPORT_INTERVAL
        } else {
            FIRST_REPORT_INTERVAL
        };
        self.next_report = now + interval;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(generation: u64, version: u64) -> ConnectorEntry {
        ConnectorEntry {
            generation,
            version,
            after: 10,
            ..ConnectorEntry::default()
        }
    }

    /// Returns a connector in generation 1 and version 2 that starts after position 10.
    fn started() -> StateMachine {
        let mut machine = StateMachine::take_over(ConnectorReport::default(), "first");
        assert_eq!(machine.load(&entry(1, 2)), LoadOutcome::Start);
        machine
    }

    fn failed(state: ConnectorState, error: &str) -> Transition {
        Transition::Failed {
            state,
            error: error.to_owned(),
        }
    }

    fn window(done: u64, ahead_through: Option<u64>) -> Transition {
        let ahead = ahead_through.map(|through| DeliveredAhead {
            through,
            except: vec![done + 1],
        });
        Transition::WindowMoved {
            done,
            oldest: None,
            ahead,
        }
    }

    #[test]
    fn a_new_version_keeps_the_checkpoint() {
        let mut machine = started();
        machine.apply(Transition::TargetAt(ConnectorMark::at(50)));
        assert_eq!(machine.load(&entry(1, 3)), LoadOutcome::Start);
        assert_eq!(machine.report().version, 3);
        assert_eq!(machine.report().done.position, 50);
    }

    #[test]
    fn the_start_of_a_target_is_forgotten_only_for_another_system() {
        let used = |name| Transition::SystemUsed {
            system: ExternalSystem::unknown(name, annals_client::connectors::Removal::OnErase),
            tail: 50,
        };
        let mut machine = started();
        machine.apply(used("the directory /a"));
        machine.apply(Transition::TargetStartsAfter(10));
        machine.apply(used("the directory /a"));
        assert_eq!(machine.report().target_start, Some(10));

        machine.apply(used("the directory /b"));
        assert_eq!(machine.report().target_start, None);
    }

    #[test]
    fn a_reset_discards_everything_except_the_announced_file() {
        let file = AnnouncedFile {
            directory: "/lake".to_owned(),
            name: "51.parquet".to_owned(),
            generation: 1,
        };
        let mut machine = started();
        machine.apply(Transition::TargetAt(ConnectorMark::at(50)));
        machine.apply(window(50, Some(60)));
        machine.apply(Transition::LagUnknown { now: 1_000 });
        machine.apply(Transition::TargetStartsAfter(10));
        machine.apply(Transition::FileAnnounced(file.clone()));
        machine.apply(failed(ConnectorState::Stopped, "disk full"));

        assert_eq!(machine.load(&entry(3, 3)), LoadOutcome::Start);
        let expected = ConnectorReport {
            version: 3,
            generation: 3,
            state: ConnectorState::Starting,
            worker: "first".to_owned(),
            written: ConnectorMark::at(10),
            done: ConnectorMark::at(10),
            file: Some(file),
            ..ConnectorReport::default()
        };
        assert_eq!(*machine.report(), expected);
    }

    #[test]
    fn an_outdated_definition_changes_nothing() {
        let mut machine = started();
        let before = machine.report().clone();
        assert_eq!(machine.load(&entry(0, 1)), LoadOutcome::Outdated);
        assert_eq!(*machine.report(), before);
    }

    #[test]
    fn a_paused_connector_does_not_start() {
        let mut machine = started();
        let paused = ConnectorEntry {
            paused: true,
            ..entry(1, 3)
        };
        assert_eq!(machine.load(&paused), LoadOutcome::Idle);
        assert_eq!(machine.report().state, ConnectorState::Paused);
    }

    #[test]
    fn a_stopped_connector_stays_stopped_on_another_worker_until_it_is_resumed() {
        let mut first = started();
        first.apply(failed(ConnectorState::Stopped, "410 Gone"));

        let mut second = StateMachine::take_over(first.report().clone(), "second");
        assert_eq!(second.load(&entry(1, 2)), LoadOutcome::Idle);
        assert_eq!(second.report().state, ConnectorState::Stopped);
        assert_eq!(second.load(&entry(1, 3)), LoadOutcome::Start);
    }

    #[test]
    fn a_status_is_announced_once_and_the_last_error_is_kept() {
        let mut machine = started();
        assert!(
            machine
                .apply(failed(ConnectorState::Retrying, "timeout"))
                .is_some()
        );
        assert_eq!(
            machine.apply(failed(ConnectorState::Retrying, "timeout")),
            None
        );
        assert!(
            machine
                .apply(failed(ConnectorState::Retrying, "reset"))
                .is_some()
        );

        let running = StatusChange {
            state: ConnectorState::Running,
            error: None,
        };
        assert_eq!(machine.apply(Transition::Running), Some(running));
        assert_eq!(machine.apply(Transition::Running), None);
        assert_eq!(machine.report().error.as_deref(), Some("reset"));
    }

    #[test]
    fn a_stall_does_not_hide_a_more_specific_error() {
        let mut machine = started();
        machine.apply(Transition::Stalled);
        assert_eq!(machine.report().state, ConnectorState::Retrying);

        machine.apply(failed(ConnectorState::Misconfigured, "no table"));
        assert_eq!(machine.apply(Transition::Stalled), None);
        assert_eq!(machine.report().error.as_deref(), Some("no table"));
    }

    #[test]
    fn lag_keeps_growing_across_retries_until_the_sink_catches_up() {
        let mut machine = started();
        machine.apply(Transition::LagUnknown { now: 1_000 });
        machine.apply(Transition::LagUnknown { now: 2_000 });
        machine.apply(window(10, None));
        assert_eq!(machine.report().oldest, Some(1_000));

        machine.apply(Transition::CaughtUp);
        assert_eq!(machine.report().oldest, None);
        assert_eq!(machine.report().state, ConnectorState::Running);
    }

    #[test]
    fn the_checkpoint_follows_the_target_only_if_the_target_disagrees() {
        let mut machine = started();
        machine.apply(Transition::TargetAt(ConnectorMark::at(20)));
        machine.apply(Transition::Processed(ConnectorMark::at(90)));
        machine.apply(Transition::TargetAt(ConnectorMark::at(20)));
        assert_eq!(machine.report().done.position, 90);

        // The target was restored from a backup.
        machine.apply(Transition::TargetAt(ConnectorMark::at(15)));
        assert_eq!(machine.report().done.position, 15);
    }

    #[test]
    fn deliveries_ahead_of_the_checkpoint_are_kept_until_the_window_passes_them() {
        let mut machine = started();
        machine.apply(window(20, Some(100)));

        // After a restart, the new window knows less than the report.
        machine.apply(window(15, Some(40)));
        machine.apply(window(30, None));
        assert_eq!(machine.report().done.position, 30);
        assert!(machine.report().is_done(100));

        machine.apply(window(100, None));
        assert_eq!(machine.report().ahead, None);
    }

    #[test]
    fn status_is_stored_at_once_and_progress_is_rate_limited() {
        let now = Instant::now();
        let mut schedule = ReportSchedule::new(now);
        let stored = ConnectorReport::default();
        let written = ConnectorReport {
            written: ConnectorMark::at(1),
            ..stored.clone()
        };
        let running = ConnectorReport {
            state: ConnectorState::Running,
            ..stored.clone()
        };

        schedule.reported(&stored, &running, now);
        assert!(!schedule.is_due(&stored, &written, now));
        assert!(schedule.is_due(&stored, &written, now + FIRST_REPORT_INTERVAL));

        schedule.reported(&stored, &written, now);
        assert!(!schedule.is_due(&stored, &written, now + FIRST_REPORT_INTERVAL));
        assert!(schedule.is_due(&stored, &written, now + REPORT_INTERVAL));
        assert!(schedule.is_due(&stored, &running, now));
    }

    #[test]
    fn a_report_does_not_cause_the_next_report() {
        let now = Instant::now();
        let schedule = ReportSchedule::new(now);
        let stored = ConnectorReport::default();
        let done = |position| ConnectorReport {
            done: ConnectorMark::at(position),
            ..stored.clone()
        };
        assert!(!schedule.is_due(&stored, &done(1), now));
        assert!(schedule.is_due(&stored, &done(UNREPORTED_POSITIONS_MAX), now));
    }
}
