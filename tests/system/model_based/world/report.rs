//! Checks the report of an erasure.
//!
//! The node must list a copy if it cannot rule it out, and it knows less than the model. So some rows and names
//! are required, some are allowed, and every other one is an error.

use std::collections::BTreeSet;
use std::path::PathBuf;

use annals_client::erasures::{CopyStatus, Report, State};
use anyhow::{Context as _, Result, ensure};

use crate::model_based::model::{Erasure, Model, PENDING_TIMER, SNAPSHOT_PREFIX, Subject};
use crate::model_based::projections::{INVOICES, Projection};

/// The kind of the rows that are about the states of a projection.
pub(super) const PROJECTION_STATES: &str = "projection-states";
const EMITTED_EVENTS: &str = "emitted-events";

/// The rows that every report has, and that nothing in a case can block.
const ALWAYS_DONE: [&str; 5] = [
    "events",
    "snapshots",
    "timers",
    "result-streams",
    "parked-events",
];

/// The start of the key of the row for a cluster from which this one was restored.
const FORMER_CLUSTER: &str = "former-cluster:";

/// The copies outside the current cluster.
#[derive(Debug, Default)]
pub(super) struct Outside {
    /// True if the cluster was restored. The model does not know which backups it has inherited.
    pub(super) is_restored: bool,
    /// The length of the model's log at each backup that this cluster has taken.
    pub(super) backups: Vec<usize>,
    /// The keys of the shared rows that were confirmed in this cluster.
    pub(super) confirmed: BTreeSet<String>,
    /// The location of the archive, if this cluster evicts events.
    pub(super) archive: Option<PathBuf>,
}

/// An accepted erasure, with the model before it.
pub(super) struct Expectation<'a> {
    pub(super) erasure: &'a Erasure,
    pub(super) before: &'a Model,
    /// The indexes in the log of the events that it names, ascending. There is at least one.
    pub(super) named: &'a [usize],
    pub(super) outside: &'a Outside,
}

/// What is left of the copies of one kind before an erasure.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Copies {
    Absent,
    OnlyStubs,
    Intact,
}

impl Expectation<'_> {
    /// Checks the first report that is not pending.
    pub(super) fn check(&self, report: &Report) -> Result<()> {
        check_state(report)?;
        self.check_rows(report)?;
        self.check_emitted(report)?;
        self.check_projections(report)?;
        self.check_backups(report)?;
        self.check_nodes(report)?;
        self.check_kept(report)
    }

    /// Checks the rows that are always there, and that no row is unexplained.
    fn check_rows(&self, report: &Report) -> Result<()> {
        for key in ALWAYS_DONE {
            ensure!(state_of(report, key)? == State::Done, "{key} is not done");
        }
        if self.outside.archive.is_some() {
            ensure!(
                state_of(report, "archive")? == State::Done,
                "the archive is not done"
            );
        }
        let keys: BTreeSet<&str> = report.copies.iter().map(|row| row.key.as_str()).collect();
        ensure!(keys.len() == report.copies.len(), "a key is repeated");

        let emits = self.before.projections.contains_key(&Projection::Invoices);
        for row in &report.copies {
            let is_expected = match row.kind.as_str() {
                PROJECTION_STATES | "node-files" | "backup" => true,
                "archive" => self.outside.archive.is_some(),
                // The script may have emitted its state for later events.
                EMITTED_EVENTS if !row.name.is_empty() => {
                    emits && row.name == Projection::Invoices.name() && row.state == State::Manual
                }
                EMITTED_EVENTS => true,
                kind => ALWAYS_DONE.contains(&kind) && row.name.is_empty(),
            };
            ensure!(is_expected, "the row {} is unexpected", row.key);
        }
        Ok(())
    }

    /// The row is manual if an emitted event stays, because the request or a hold says so.
    fn check_emitted(&self, report: &Report) -> Result<()> {
        let is_blocked = self.erasure.emitted && self.before.is_held(INVOICES);
        let expected = match self.emitted() {
            Copies::Intact if is_blocked || !self.erasure.emitted => State::Manual,
            // A hold also keeps the job from redacting a stub again.
            Copies::OnlyStubs if is_blocked => return Ok(()),
            Copies::Absent | Copies::OnlyStubs | Copies::Intact => State::Done,
        };
        let found = state_of(report, EMITTED_EVENTS)?;
        ensure!(found == expected, "{EMITTED_EVENTS} is not {expected}");
        Ok(())
    }

    /// Each projection whose states have an erased event has a row. `World::check_states` checks its state.
    fn check_projections(&self, report: &Report) -> Result<()> {
        let mut unexplained = rows_of(report, PROJECTION_STATES);
        if let [only] = unexplained[..]
            && only.name.is_empty()
        {
            ensure!(only.state == State::Done, "{} is not done", only.key);
            unexplained.clear();
        }
        for (projection, folded) in &self.before.projections {
            let name = projection.name();
            let mut sources = folded.sources.values();
            let has_erased =
                sources.any(|indexes| self.named.iter().any(|index| indexes.contains(index)));
            let is_listed = unexplained.iter().any(|row| row.name == name);
            ensure!(is_listed || !has_erased, "{projection:?} has no row");
            unexplained.retain(|row| row.name != name);
        }
        ensure!(unexplained.is_empty(), "unexpected: {unexplained:?}");
        Ok(())
    }

    fn check_backups(&self, report: &Report) -> Result<()> {
        let first = self.named[0];
        let backups = self.outside.backups.iter();
        let affected = backups.filter(|log_len| first < **log_len).count();

        let mut rows = rows_of(report, "backup");
        ensure!(!rows.is_empty(), "no row is about backups");
        rows.retain(|row| !row.name.is_empty());
        ensure!(rows.len() >= affected, "{affected} backups have the events");
        if self.outside.is_restored {
            return Ok(());
        }
        ensure!(
            rows.len() == affected,
            "only {affected} backups are affected"
        );

        // A confirmation in one report closes the row in all later ones.
        for row in rows_of(report, "backup") {
            let is_closed = row.name.is_empty() || self.outside.confirmed.contains(&row.key);
            let is_done = row.state == State::Done;
            ensure!(is_done == is_closed, "{} is {}", row.key, row.state);
        }
        Ok(())
    }

    /// The only node scrubs its files. The cluster before a restore stays manual until it is confirmed.
    fn check_nodes(&self, report: &Report) -> Result<()> {
        let rows = rows_of(report, "node-files");
        let has_member = rows
            .iter()
            .any(|row| !row.shared && row.state == State::Done);
        ensure!(has_member, "the node has no row that is done");
        if !self.outside.is_restored {
            ensure!(rows.len() == 1, "the cluster has no former nodes");
            return Ok(());
        }

        let mut confirmed = self.outside.confirmed.iter();
        let is_confirmed = confirmed.any(|key| key.starts_with(FORMER_CLUSTER));
        let is_open = rows
            .iter()
            .any(|row| row.key.starts_with(FORMER_CLUSTER) && row.state == State::Manual);
        ensure!(
            is_open != is_confirmed,
            "the former cluster must be manual until it is confirmed, and no longer"
        );
        Ok(())
    }

    /// The streams of the named events, of their snapshots and timers, and of the events emitted for them are listed as kept.
    fn check_kept(&self, report: &Report) -> Result<()> {
        let kept = report.kept.as_ref().context("nothing is listed as kept")?;
        ensure!(!kept.truncated, "the list of kept values is truncated");
        let mut names = BTreeSet::new();
        for entry in &kept.entries {
            if entry.kind == "stream-name" {
                names.insert(entry.value.as_str());
            }
        }

        let stream = self.erasure.stream;
        let snapshots = format!("{SNAPSHOT_PREFIX}{stream}");
        let expected = [
            (stream, Copies::Intact),
            (snapshots.as_str(), self.snapshots(&snapshots)),
            (INVOICES, self.emitted()),
        ];
        for (name, copies) in expected {
            let is_listed = names.remove(name);
            match copies {
                Copies::Absent => ensure!(!is_listed, "{name} is listed as kept"),
                Copies::OnlyStubs => {}
                Copies::Intact => ensure!(is_listed, "{name} is not listed as kept"),
            }
        }

        // The model does not know the timers that have ended.
        let timers = format!("$timer-{stream}@");
        let is_whole = matches!(self.erasure.subject, Subject::Stream { .. });
        let has_pending = names.contains(format!("{timers}{PENDING_TIMER}").as_str());
        ensure!(
            has_pending || !(is_whole && self.before.timers.contains(stream)),
            "the pending timer is not listed as kept"
        );
        names.retain(|name| !name.starts_with(&timers));
        ensure!(names.is_empty(), "{names:?} are listed as kept");
        Ok(())
    }

    /// Returns what is left of the events that were emitted for the named ones.
    fn emitted(&self) -> Copies {
        let mut copies = Copies::Absent;
        for event in &self.before.log {
            if event.cause.is_some_and(|cause| self.named.contains(&cause)) {
                if !event.is_reclaimed {
                    return Copies::Intact;
                }
                copies = Copies::OnlyStubs;
            }
        }
        copies
    }

    /// Returns what is left of the snapshots in this stream that follow the first named event. Earlier ones count
    /// as stubs, because an import may have put them into the same atomic write.
    fn snapshots(&self, stream: &str) -> Copies {
        let later = &self.before.log[self.named[0]..];
        if later
            .iter()
            .any(|event| event.stream == stream && !event.is_reclaimed)
        {
            Copies::Intact
        } else if self.before.next_revision(stream) > 0 {
            Copies::OnlyStubs
        } else {
            Copies::Absent
        }
    }
}

/// Checks that the overall state and the completion of a report that is not pending follow from its rows.
pub(super) fn check_state(report: &Report) -> Result<()> {
    ensure!(report.job_finished, "the job has not finished");
    let is_done = report.count(State::Done) == report.copies.len();
    let expected = if is_done { State::Done } else { State::Manual };
    ensure!(report.state() == expected, "the report is not {expected}");
    let is_completed = report.completed_at >= Some(report.requested_at);
    ensure!(is_completed == is_done, "the time of completion is wrong");
    Ok(())
}

fn rows_of<'r>(report: &'r Report, kind: &str) -> Vec<&'r CopyStatus> {
    let rows = report.copies.iter();
    rows.filter(|row| row.kind == kind).collect()
}

fn state_of(report: &Report, key: &str) -> Result<State> {
    let row = report.copies.iter().find(|row| row.key == key);
    Ok(row.with_context(|| format!("there is no row {key}"))?.state)
}
