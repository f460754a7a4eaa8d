//! The rows of connectors in the report and the preview of an erasure.
//!
//! They are derived from the history in each connector's last report. There is one row for each external system that
//! may have received or sent an erased event.
//!
//! # Invariants
//! - A row is done only if the job of the erasure has finished, and the system has acknowledged `on_erase` for all
//!   events that it may have.
//! - A row is pending only if it can end without an operator's change to the connector.
//! - A document that cannot be parsed yields a manual row.
//! - The name of a row stays the same when the connector moves to another system, or is deleted.

use std::collections::BTreeSet;
use std::time::Duration;

use annals_core::erasure::{CopyKind, CopyScope, CopyState, CopyStatus, RedactedEvent};
use annals_core::system_streams::connectors::{
    self, ConnectorEntry, ConnectorReport, ConnectorState, EventStub, ExternalSystem, Removal,
    SYSTEMS_MAX,
};
use annals_core::system_streams::names;
use annals_core::{StreamName, Timestamp};
use annals_log::Failure;
use annals_store::{Direction, Store};
use uuid::Uuid;

use crate::streams::{self, Entries};

/// What `on_erase` does not reach.
const BACKUP_WARNING: &str =
    "A backup of that system may still have the events, and restoring it brings them back.";

/// The time for which a worker may still send events after the deletion of its connector. It confirms its ownership
/// every second while it writes.
const DELETION_MARGIN: Duration = Duration::from_secs(5);

/// The number of stream names that are listed at once.
const NAMES_PER_PAGE: usize = 1_000;

/// Ends the detail of a row that waits for a worker. The last report does not show whether one is still running.
const WORKER_ADVICE: &str = "If no worker is running, start one with `annals connector run`. Or pause the connector, \
                             remove the events there yourself, and confirm this row.";

/// Stands for the revision of a redaction that has not happened yet.
const FUTURE_REDACTION: u64 = u64::MAX;

/// The external systems of all connectors, including deleted ones. One inventory serves any number of reports.
///
/// Read it after the events and the progress of those erasures. A worker records a system before it sends an event
/// there, so the inventory then has every system that has received one of the events.
#[derive(Debug, Default)]
pub struct Inventory {
    entries: Vec<InventoryEntry>,
}

/// What the events of one erasure mean for an [`Inventory`].
#[derive(Debug)]
pub struct Trace<'a> {
    inventory: &'a Inventory,
    /// For each entry of the inventory: the last redaction of an event that it may have.
    last_redactions: Vec<Option<u64>>,
}

/// One external system of one connector.
#[derive(Debug)]
struct InventoryEntry {
    /// The name of its row: `CONNECTOR/ID`, where `ID` is derived from the name of the system. It is only `CONNECTOR`
    /// if the connector's report cannot be read, and empty if the definitions cannot.
    name: String,
    /// `None` if a document cannot be read, so that any system may have any event.
    system: Option<ExternalSystem>,
    /// What happens to an event for which `on_erase` has not run.
    outlook: Outlook,
}

/// Who removes an event from a system. Each variant has the detail of the row.
#[derive(Debug)]
enum Outlook {
    Worker(String),
    Operator(String),
}

impl Inventory {
    /// Reads the state of all connectors. Blocking.
    ///
    /// # Errors
    /// The failure of a read.
    pub fn read(store: &Store) -> Result<Inventory, Failure> {
        let mut inventory = Inventory::default();

        // Without the definitions, it is unknown which connectors exist.
        let definitions = streams::definitions();
        let latest = streams::first_event(store, &definitions, Direction::Backward)?;
        let Ok(entries) = streams::parse::<Entries>(latest.as_ref()) else {
            inventory.add_unreadable("", definitions.as_str());
            return Ok(inventory);
        };

        let mut all_names = names_with_reports(store)?;
        all_names.extend(entries.keys().cloned());
        for name in all_names {
            // An administrator can append definitions with any name. No worker can report for such a one.
            let Ok(stream) = StreamName::new(connectors::reports(&name)) else {
                inventory.add_unreadable(&name, definitions.as_str());
                continue;
            };
            let latest = streams::first_event(store, &stream, Direction::Backward)?;
            let Ok(mut report) = streams::parse::<ConnectorReport>(latest.as_ref()) else {
                inventory.add_unreadable(&name, stream.as_str());
                continue;
            };

            let entry = entries.get(&name);
            if entry.is_none()
                && report.history.is_deleted
                && let Some(latest) = &latest
            {
                end_history(store, &mut report, latest.created())?;
            }
            inventory.add(&name, entry, report);
        }
        Ok(inventory)
    }

    /// True if no erasure can have a row.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Returns a trace without events.
    pub fn trace(&self) -> Trace<'_> {
        Trace {
            inventory: self,
            last_redactions: vec![None; self.entries.len()],
        }
    }

    /// Returns the rows with which the report would end if these events were erased. `streams` have further events
    /// that are not known, so a system may be listed that has none of those.
    pub fn preview(&self, events: &[RedactedEvent], streams: &[StreamName]) -> Vec<CopyStatus> {
        let mut trace = self.trace();
        trace.add(events, FUTURE_REDACTION);
        for (entry, last) in self.entries.iter().zip(&mut trace.last_redactions) {
            if streams.iter().any(|stream| entry.selects(stream)) {
                *last = Some(FUTURE_REDACTION);
            }
        }

        trace.rows_with(
            |entry, last_redaction| match (&entry.outlook, &entry.system) {
                (Outlook::Worker(_), Some(system)) => {
                    let detail = format!(
                        "the worker will run on_erase in {}. {BACKUP_WARNING}",
                        system.name
                    );
                    (CopyState::Done, detail)
                }
                (Outlook::Worker(_) | Outlook::Operator(_), _) => entry.state(last_redaction, true),
            },
        )
    }

    /// Adds the systems of a connector. `entry` is `None` if it was deleted.
    fn add(&mut self, name: &str, entry: Option<&ConnectorEntry>, mut report: ConnectorReport) {
        // No worker writes a longer history, and each system would cost a row in every report.
        let mut systems = std::mem::take(&mut report.history.systems);
        if systems.len() > SYSTEMS_MAX {
            self.add_unreadable(name, &connectors::reports(name));
            return;
        }
        let recorded = systems.len();

        // Any worker accepts webhooks, even if no owner has recorded the definition.
        if let Some(entry) = entry
            && entry.is_source
            && (entry.version != report.version || systems.is_empty())
        {
            systems.push(ExternalSystem::unknown(
                "the connector's source",
                Removal::AtSource,
            ));
        }

        for (index, system) in systems.into_iter().enumerate() {
            let is_current = index + 1 >= recorded;
            let digest = Uuid::new_v5(&Uuid::NAMESPACE_URL, system.name.as_bytes());
            self.entries.push(InventoryEntry {
                name: format!("{name}/{:08x}", digest.as_fields().0),
                outlook: outlook(&system, is_current, entry, &report),
                system: Some(system),
            });
        }
    }

    fn add_unreadable(&mut self, name: &str, stream: &str) {
        let detail = format!(
            "the last event of {stream} cannot be read, so it is unknown which systems have the events: \
             check them yourself"
        );
        self.entries.push(InventoryEntry {
            name: name.to_owned(),
            system: None,
            outlook: Outlook::Operator(detail),
        });
    }
}

impl Trace<'_> {
    /// Adds the events of the redaction at a revision of `$redactions`.
    pub fn add(&mut self, events: &[RedactedEvent], revision: u64) {
        for (entry, last) in self.inventory.entries.iter().zip(&mut self.last_redactions) {
            if *last < Some(revision) && events.iter().any(|event| entry.may_have(event, revision))
            {
                *last = Some(revision);
            }
        }
    }

    /// Returns a row for each system that may have had one of the events, in the order of the connectors' names.
    pub fn rows(&self, is_job_finished: bool) -> Vec<CopyStatus> {
        self.rows_with(|entry, last_redaction| entry.state(last_redaction, is_job_finished))
    }

    /// As [`Trace::rows`], with the state and the detail that `judge` returns for an entry and its last redaction.
    fn rows_with(
        &self,
        judge: impl Fn(&InventoryEntry, u64) -> (CopyState, String),
    ) -> Vec<CopyStatus> {
        let mut rows = Vec::new();
        for (entry, last) in self.inventory.entries.iter().zip(&self.last_redactions) {
            let Some(last_redaction) = *last else {
                continue;
            };
            let (state, mut detail) = judge(entry, last_redaction);
            if state == CopyState::Manual {
                detail += ". Confirm this row when it has none of the events that any erasure has named so far. \
                           That closes it in all current reports.";
            }
            let row = CopyStatus::new(CopyKind::Connector, entry.name.as_str(), state, detail);
            rows.push(row.scoped(CopyScope::Cleaned(entry.name.clone())));
        }
        rows
    }
}

impl InventoryEntry {
    fn may_have(&self, event: &RedactedEvent, redaction: u64) -> bool {
        let Some(system) = &self.system else {
            return true;
        };
        let stub = EventStub {
            stream: &event.stream,
            position: event.position,
            id: event.id,
            event_type: &event.event_type,
        };
        system.may_have(stub, redaction)
    }

    /// True if the system may have some events of a stream.
    fn selects(&self, stream: &StreamName) -> bool {
        let Some(system) = &self.system else {
            return true;
        };
        let mut selections = system.selections.iter();
        selections.any(|selection| selection.selects_stream(stream.as_str()))
    }

    /// Returns the state and the detail of the row.
    fn state(&self, last_redaction: u64, is_job_finished: bool) -> (CopyState, String) {
        if let Some(system) = &self.system
            && system.removal != Removal::AtSource
            && system.erased_before > last_redaction
        {
            let name = &system.name;
            return if is_job_finished {
                let detail = format!("on_erase has run in {name}. {BACKUP_WARNING}");
                (CopyState::Done, detail)
            } else {
                let detail = format!("the job may still redact events that were sent to {name}");
                (CopyState::Pending, detail)
            };
        }
        match &self.outlook {
            Outlook::Worker(detail) => (CopyState::Pending, detail.clone()),
            Outlook::Operator(detail) => (CopyState::Manual, detail.clone()),
        }
    }
}

/// Decides who removes events from a system.
fn outlook(
    system: &ExternalSystem,
    is_current: bool,
    entry: Option<&ConnectorEntry>,
    report: &ConnectorReport,
) -> Outlook {
    let name = &system.name;
    let remedy = match (system.removal, entry) {
        (Removal::AtSource, _) => {
            return Outlook::Operator(format!(
                "the events may have come from {name}: remove the messages there, and check the connector's parked \
                 records for others"
            ));
        }
        (_, None) => "the connector was deleted, so remove them there",
        (_, Some(_)) if !is_current => "the connector no longer uses it, so remove them there",
        (Removal::Unconfigured, Some(_)) => "remove them there, or add on_erase to the definition",
        (Removal::Unsupported, Some(_)) => "remove them there",
        (Removal::OnErase, Some(entry)) => return outlook_of_on_erase(name, entry, report),
    };
    Outlook::Operator(format!("{name} may have the events: {remedy}"))
}

/// Decides whether a sink will run `on_erase` without an operator's help.
fn outlook_of_on_erase(system: &str, entry: &ConnectorEntry, report: &ConnectorReport) -> Outlook {
    let detail = |cause: &str| format!("on_erase has not run in {system} yet: {cause}");
    if entry.paused {
        return Outlook::Operator(detail("the connector is paused, so resume it"));
    }

    // The state in the report does not apply to a later version, such as that of a resume.
    let state = if report.version == entry.version {
        report.state
    } else {
        ConnectorState::Starting
    };
    let error = report.error.as_deref().unwrap_or("unknown error");
    let failing = format!("the connector is {} ({error})", state.name());
    match state {
        ConnectorState::Waiting
        | ConnectorState::Starting
        | ConnectorState::Running
        | ConnectorState::Paused => Outlook::Worker(detail(&format!(
            "it waits for the connector's worker, which cannot run it while the cluster's disk is full. {WORKER_ADVICE}"
        ))),
        ConnectorState::Retrying => Outlook::Worker(detail(&format!(
            "{failing}, and it waits for the connector's worker. {WORKER_ADVICE}"
        ))),
        ConnectorState::Misconfigured => Outlook::Operator(detail(&format!(
            "{failing}, so fix its definition or its target"
        ))),
        ConnectorState::Stopped => Outlook::Operator(detail(&format!(
            "{failing}, so fix the cause and resume it"
        ))),
    }
}

/// Limits the systems of a deleted connector to the events that existed while its worker may still have been running.
fn end_history(
    store: &Store,
    report: &mut ConnectorReport,
    reported_at: Timestamp,
) -> Result<(), Failure> {
    // The report has an old timestamp during an import, and the clock of the node that deleted the connector may be
    // slow, so the later time counts.
    let deleted_at = streams::timestamp_of(report.history.deleted_at.unwrap_or_default());
    let end = reported_at.max(deleted_at).plus(DELETION_MARGIN);
    if end >= store.wall_time() || store.is_ambiguous(end)? {
        return Ok(());
    }

    let last = store.locate(end)?.position.get();
    for system in &mut report.history.systems {
        system.until.get_or_insert(last);
    }
    Ok(())
}

/// Returns the names of the connectors that have a stream of reports. That includes deleted ones.
fn names_with_reports(store: &Store) -> Result<BTreeSet<String>, Failure> {
    let mut found = BTreeSet::new();
    let mut after = String::new();
    loop {
        let page = store.list_streams(names::CONNECTOR, &after, NAMES_PER_PAGE, true)?;
        for (stream, _) in &page {
            if let Some(name) = stream.as_str().strip_prefix(names::CONNECTOR)
                && !connectors::has_reserved_suffix(name)
            {
                found.insert(name.to_owned());
            }
        }
        match page.last() {
            Some((last, _)) if page.len() == NAMES_PER_PAGE => after = last.to_string(),
            Some(_) | None => return Ok(found),
        }
    }
}

#[cfg(test)]
mod tests {
    use annals_core::system_streams::connectors::EventSelection;

    use super::*;

    /// Returns a target of all streams that is first used after position 10 and two redactions.
    fn target(name: &str, removal: Removal) -> ExternalSystem {
        ExternalSystem {
            name: name.to_owned(),
            removal,
            selections: vec![EventSelection::default()],
            after: 10,
            until: None,
            first_redaction: 2,
            erased_before: 2,
        }
    }

    fn erased_before(revision: u64) -> ExternalSystem {
        ExternalSystem {
            erased_before: revision,
            ..target("the table", Removal::OnErase)
        }
    }

    fn event(position: u64) -> RedactedEvent {
        RedactedEvent {
            stream: "order-1".to_owned(),
            revision: 0,
            position,
            id: Uuid::nil(),
            event_type: "Placed".to_owned(),
        }
    }

    /// Returns the report of a sink that has used these targets, each up to position 100 but the last.
    fn report(targets: &[ExternalSystem]) -> ConnectorReport {
        let mut report = ConnectorReport::default();
        for system in targets {
            report.history.record(system.clone(), 100);
        }
        report
    }

    fn inventory(entry: Option<&ConnectorEntry>, report: ConnectorReport) -> Inventory {
        let mut inventory = Inventory::default();
        inventory.add("orders", entry, report);
        inventory
    }

    fn sink(targets: &[ExternalSystem]) -> Inventory {
        inventory(Some(&ConnectorEntry::default()), report(targets))
    }

    /// Returns the rows after redaction 5 has removed the event at position 50.
    fn rows(inventory: &Inventory, is_job_finished: bool) -> Vec<CopyStatus> {
        let mut trace = inventory.trace();
        trace.add(&[event(50)], 5);
        trace.rows(is_job_finished)
    }

    fn states(rows: &[CopyStatus]) -> Vec<CopyState> {
        rows.iter().map(|row| row.state).collect()
    }

    #[test]
    fn a_target_is_done_only_after_on_erase_and_after_the_job() {
        let state = |revision, is_job_finished| {
            states(&rows(&sink(&[erased_before(revision)]), is_job_finished))
        };
        assert_eq!(state(5, true), [CopyState::Pending]);
        assert_eq!(state(6, false), [CopyState::Pending]);
        assert_eq!(state(6, true), [CopyState::Done]);
    }

    #[test]
    fn a_target_without_on_erase_is_manual_and_named() {
        for removal in [Removal::Unconfigured, Removal::Unsupported] {
            let found = rows(&sink(&[target("the lake", removal)]), true);
            assert_eq!(states(&found), [CopyState::Manual]);
            assert!(found[0].detail.contains("the lake"), "{found:?}");
        }
    }

    #[test]
    fn a_former_target_keeps_its_own_row_and_stays_manual_when_the_current_one_is_done() {
        let former = target("the old table", Removal::OnErase);
        let before = rows(&sink(std::slice::from_ref(&former)), true);
        let after = rows(&sink(&[former, erased_before(6)]), true);
        assert_eq!(states(&after), [CopyState::Manual, CopyState::Done]);
        assert!(
            after[0].detail.contains("the old table may have"),
            "{after:?}"
        );
        assert_eq!(after[0].name, before[0].name);
        assert_ne!(after[0].name, after[1].name);
    }

    #[test]
    fn a_system_waits_for_the_last_redaction_that_concerns_it() {
        let inventory = sink(&[target("the old table", Removal::OnErase), erased_before(6)]);
        let mut trace = inventory.trace();
        trace.add(&[event(50)], 5);
        trace.add(&[event(150)], 7);
        let found = trace.rows(true);
        assert_eq!(found[1].state, CopyState::Pending);
    }

    #[test]
    fn a_deleted_connector_is_manual_unless_on_erase_has_run() {
        for (revision, expected) in [(5, CopyState::Manual), (6, CopyState::Done)] {
            let found = rows(&inventory(None, report(&[erased_before(revision)])), true);
            assert_eq!(states(&found), [expected]);
        }
    }

    #[test]
    fn a_sink_that_needs_an_operator_is_manual_until_it_has_a_new_version() {
        for (state, paused, version, expected) in [
            (ConnectorState::Running, true, 1, CopyState::Manual),
            (ConnectorState::Paused, false, 1, CopyState::Pending),
            (ConnectorState::Stopped, false, 0, CopyState::Manual),
            (ConnectorState::Stopped, false, 1, CopyState::Pending),
            (ConnectorState::Misconfigured, false, 0, CopyState::Manual),
            (ConnectorState::Retrying, false, 0, CopyState::Pending),
        ] {
            let entry = ConnectorEntry {
                paused,
                version,
                ..ConnectorEntry::default()
            };
            let reported = ConnectorReport {
                state,
                ..report(&[erased_before(5)])
            };
            let found = rows(&inventory(Some(&entry), reported), true);
            assert_eq!(states(&found), [expected], "{state:?}, {entry:?}");
        }
    }

    #[test]
    fn a_row_that_waits_for_a_worker_says_so_and_what_to_do() {
        for state in [
            ConnectorState::Waiting,
            ConnectorState::Running,
            ConnectorState::Retrying,
        ] {
            let reported = ConnectorReport {
                state,
                ..report(&[erased_before(5)])
            };
            let found = rows(&inventory(Some(&ConnectorEntry::default()), reported), true);
            assert_eq!(states(&found), [CopyState::Pending]);
            for part in [
                "waits for the connector's worker",
                "annals connector run",
                "confirm",
            ] {
                assert!(found[0].detail.contains(part), "{found:?}");
            }
        }
    }

    #[test]
    fn a_report_that_no_worker_would_write_is_manual() {
        let mut forged = ConnectorReport::default();
        forged.history.systems = vec![erased_before(6); SYSTEMS_MAX + 1];
        let found = rows(&inventory(None, forged), true);
        assert_eq!(states(&found), [CopyState::Manual]);
        assert_eq!(found[0].name, "orders");
    }

    #[test]
    fn a_sink_that_never_ran_has_no_row() {
        assert!(rows(&sink(&[]), true).is_empty());
        assert!(sink(&[]).preview(&[event(50)], &[]).is_empty());
    }

    #[test]
    fn a_preview_has_the_final_state() {
        let preview = |system| states(&sink(&[system]).preview(&[event(50)], &[]));
        assert_eq!(preview(erased_before(2)), [CopyState::Done]);
        assert_eq!(
            preview(target("the lake", Removal::Unsupported)),
            [CopyState::Manual]
        );
    }

    #[test]
    fn a_preview_lists_the_targets_of_a_stream_whose_events_it_has_not_examined() {
        let stream = StreamName::new("order-1").expect("a valid name");
        assert_eq!(sink(&[erased_before(2)]).preview(&[], &[stream]).len(), 1);
    }
}
