//! The rows of connectors in the report of an erasure.
//!
//! They are derived from the [history](super::ConnectorHistory) in each connector's last report. A row is done only if
//! the job of the erasure has finished, and every system in that history either certainly never had the events, or
//! has acknowledged `on_erase` for all of them.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_proto::annals::v1;
use annals_proto::annals::v1::erasure_copy::State;
use annals_system_streams::names;
use uuid::Uuid;

use super::{
    ConnectorEntry, ConnectorHistory, ConnectorReport, ConnectorState, Connectors, ExternalSystem,
    RedactedEvent, Removal, invalid, reports,
};
use crate::erasures::CONNECTOR_KIND;
use crate::{Client, Direction, Error, Place};

/// The time for which a worker may still send events after the deletion of its connector. It confirms its ownership
/// every second while it writes.
const DELETION_MARGIN: Duration = Duration::from_secs(5);
/// The maximum number of stream names in one reply of a search.
const SEARCH_PAGE_MAX: u32 = 1_000;

/// Returns a row for each connector, and for each deleted one that may have sent or received the events.
///
/// # Errors
/// The cluster is unavailable, or the caller is not an administrator.
pub async fn copies(client: &Client, erasure: &v1::Erasure) -> Result<Vec<v1::ErasureCopy>, Error> {
    let id: Uuid = erasure
        .id
        .parse()
        .map_err(|_| Error::Protocol("the id of an erasure is not a UUID"))?;
    let connectors = client.connectors();
    let mut traces = connectors.traces().await?;
    if traces.is_empty() {
        return Ok(Vec::new());
    }

    // Find the systems that may have an event of this erasure.
    let mut next = erasure.redactions_from;
    while next < erasure.redactions_until {
        let page = connectors.redactions_from(next).await?;
        let Some(last) = page.last() else {
            return Err(Error::Protocol("redactions of an erasure are missing"));
        };
        next = last.record.revision + 1;
        for redaction in page.iter().filter(|redaction| redaction.erasure == id) {
            for trace in &mut traces {
                trace.add(&redaction.events, redaction.record.revision);
            }
        }
    }

    let mut rows = Vec::new();
    for mut trace in traces {
        if trace.entry.is_none() && !trace.is_affected() {
            continue;
        }
        connectors.investigate(&mut trace).await?;
        rows.push(trace.row(erasure.job_finished));
    }
    Ok(rows)
}

/// Returns a row for each connector that may have sent or received one of the events. Its state is the one that the
/// report would end with. `streams` have further events that are not known, so a connector may be listed that has
/// none of those.
///
/// # Errors
/// As [`copies`].
pub async fn preview(
    client: &Client,
    events: &[v1::ErasedEvent],
    streams: &[String],
) -> Result<Vec<v1::ErasureCopy>, Error> {
    let mut redacted = Vec::with_capacity(events.len());
    for event in events {
        let id = event.id.parse();
        redacted.push(RedactedEvent {
            stream: event.stream.clone(),
            revision: event.revision,
            position: event.position,
            id: id.map_err(|_| Error::Protocol("an event id is not a UUID"))?,
            event_type: event.r#type.clone(),
        });
    }

    let mut rows = Vec::new();
    for mut trace in client.connectors().traces().await? {
        trace.add(&redacted, u64::MAX);
        for (system, last) in trace.history.systems.iter().zip(&mut trace.last_redactions) {
            let is_selected = |stream: &String| {
                let mut selections = system.selections.iter();
                selections.any(|selection| selection.selects_stream(stream))
            };
            if streams.iter().any(is_selected) {
                *last = Some(u64::MAX);
            }
        }
        rows.extend(trace.forecast());
    }
    Ok(rows)
}

/// What is known about one connector and the events of one erasure.
#[derive(Default)]
struct Trace {
    name: String,
    /// `None` if the connector was deleted.
    entry: Option<ConnectorEntry>,
    history: ConnectorHistory,
    /// For each system of the history: the last redaction of an event that it may have.
    last_redactions: Vec<Option<u64>>,
    /// Why the worker has not run `on_erase` yet.
    delay: String,
}

/// The state of the events in one place, with its explanation.
type Finding = (State, String);

impl Trace {
    fn new(name: String, entry: Option<ConnectorEntry>, report: ConnectorReport) -> Self {
        let mut history = report.history;
        if entry.as_ref().is_some_and(|entry| entry.is_source) {
            // Any worker accepts webhooks, even if no owner has recorded the definition.
            let is_recorded = entry
                .as_ref()
                .is_some_and(|entry| entry.version == report.version);
            if !is_recorded || history.systems.is_empty() {
                let unknown = ExternalSystem::unknown("the connector's source", Removal::AtSource);
                history.systems.push(unknown);
            }
        }

        Trace {
            name,
            entry,
            last_redactions: vec![None; history.systems.len()],
            history,
            ..Trace::default()
        }
    }

    /// Adds the events of a redaction. Revisions must ascend.
    fn add(&mut self, events: &[RedactedEvent], revision: u64) {
        for (system, last) in self.history.systems.iter().zip(&mut self.last_redactions) {
            if events.iter().any(|event| system.may_have(event, revision)) {
                *last = Some(revision);
            }
        }
    }

    fn is_affected(&self) -> bool {
        self.last_redactions.iter().any(Option::is_some)
    }

    /// Returns a finding for each system that may have had an event.
    fn findings(&self) -> Vec<Finding> {
        let mut findings = Vec::new();
        for (index, system) in self.history.systems.iter().enumerate() {
            if let Some(last_redaction) = self.last_redactions[index] {
                let is_current = index + 1 == self.history.systems.len();
                findings.push(self.finding(system, last_redaction, is_current));
            }
        }
        findings
    }

    fn finding(&self, system: &ExternalSystem, last_redaction: u64, is_current: bool) -> Finding {
        let name = &system.name;
        if system.removal == Removal::AtSource {
            let detail = format!(
                "the events may have come from {name}: remove the messages there, and check the connector's parked \
                 records for others"
            );
            return (State::Manual, detail);
        }
        if system.erased_before > last_redaction {
            return (State::Done, format!("on_erase has run in {name}"));
        }

        let remedy = match system.removal {
            _ if self.entry.is_none() => "the connector was deleted, so remove them there",
            _ if !is_current => "the connector no longer uses it, so remove them there",
            Removal::OnErase => {
                let detail = format!("on_erase has not run in {name} yet: {}", self.delay);
                return (State::Pending, detail);
            }
            Removal::Unconfigured => "remove them there, or add on_erase to the definition",
            Removal::Unsupported | Removal::AtSource => "remove them there",
        };
        (
            State::Manual,
            format!("{name} may have the events: {remedy}"),
        )
    }

    fn row(&self, is_job_finished: bool) -> v1::ErasureCopy {
        let mut findings = self.findings();
        let is_done = findings.iter().all(|(state, _)| *state == State::Done);
        if is_done && !is_job_finished {
            let detail = "the job may still redact events that the connector has sent";
            findings = vec![(State::Pending, detail.to_owned())];
        } else if findings.is_empty() {
            let detail = "the connector has not handled these events";
            findings.push((State::Done, detail.to_owned()));
        }
        self.summarize(findings)
    }

    /// Returns the row that the report would end with, unless the connector has none of the events.
    fn forecast(mut self) -> Option<v1::ErasureCopy> {
        if !self.is_affected() {
            return None;
        }
        self.delay = "the worker will run it".to_owned();
        let mut findings = self.findings();
        for (state, _) in &mut findings {
            if *state == State::Pending {
                *state = State::Done;
            }
        }
        Some(self.summarize(findings))
    }

    /// Combines findings. The row stays pending while any is, so that a caller who waits for it sees the final state.
    fn summarize(&self, findings: Vec<Finding>) -> v1::ErasureCopy {
        let has = |wanted: State| findings.iter().any(|(state, _)| *state == wanted);
        let state = if has(State::Pending) {
            State::Pending
        } else if has(State::Manual) {
            State::Manual
        } else {
            State::Done
        };

        let details: Vec<String> = findings.into_iter().map(|(_, detail)| detail).collect();
        v1::ErasureCopy {
            kind: CONNECTOR_KIND.to_owned(),
            name: self.name.clone(),
            state: state.into(),
            detail: details.join("; "),
        }
    }
}

impl Connectors {
    /// Returns an empty trace for each connector that exists or has reports, in the order of their names.
    async fn traces(&self) -> Result<Vec<Trace>, Error> {
        let mut entries = self.entries().await?;
        let mut names = self.names_with_reports().await?;
        names.extend(entries.keys().cloned());

        let mut traces = Vec::with_capacity(names.len());
        for name in names {
            let stream = reports(&name);
            let mut report = ConnectorReport::default();
            let mut reported_at = SystemTime::now();
            if let Some(event) = self.first_event(&stream, Direction::Backwards).await? {
                report = annals_json::from_slice(&event.data)
                    .map_err(|_| invalid(&format!("the last event of {stream} is not a report")))?;
                reported_at = event.created;
            }

            let entry = entries.remove(&name);
            let mut trace = Trace::new(name, entry, report);

            // A deleted connector has sent none of the later events. The report has an old timestamp during an
            // import, and the clock of whoever deleted the connector may be slow, so the later time counts.
            let deleted_millis = trace.history.deleted_at.unwrap_or_default();
            let deleted_at = UNIX_EPOCH + Duration::from_millis(deleted_millis);
            let end = reported_at.max(deleted_at) + DELETION_MARGIN;
            if trace.entry.is_none() && trace.history.is_deleted && end < SystemTime::now() {
                let located = self.client.events().locate(Place::Time(end), None).await?;
                for system in &mut trace.history.systems {
                    system.until = system.until.or(located.position);
                }
            }
            traces.push(trace);
        }
        Ok(traces)
    }

    /// Returns the names of the connectors that have a stream of reports. That includes deleted ones.
    async fn names_with_reports(&self) -> Result<BTreeSet<String>, Error> {
        let mut search = v1::SearchRequest {
            prefix: names::CONNECTOR.to_owned(),
            limit: SEARCH_PAGE_MAX,
            ..v1::SearchRequest::default()
        };
        let mut found = BTreeSet::new();
        loop {
            let reply = self.client.events().search(&search).await?;
            for stream in reply.matches {
                let has_reports = !stream.tombstoned
                    && !stream.name.ends_with("-parked")
                    && !stream.name.ends_with("-offsets");
                if has_reports && let Some(name) = stream.name.strip_prefix(names::CONNECTOR) {
                    found.insert(name.to_owned());
                }
            }
            match reply.next {
                Some(next) => search.after = next,
                None => return Ok(found),
            }
        }
    }

    /// Adds the facts that need further requests, if they matter for this trace.
    async fn investigate(&self, trace: &mut Trace) -> Result<(), Error> {
        let is_pending = trace
            .findings()
            .iter()
            .any(|(state, _)| *state == State::Pending);
        if is_pending && let Some(entry) = &trace.entry {
            let info = self.describe(&trace.name, entry.clone()).await?;
            trace.delay = delay(&info.report);
        }
        Ok(())
    }
}

/// Explains why a sink has not run `on_erase` yet.
fn delay(report: &ConnectorReport) -> String {
    match report.state {
        ConnectorState::Waiting => "no worker is running the connector".to_owned(),
        ConnectorState::Paused => "the connector is paused".to_owned(),
        ConnectorState::Starting | ConnectorState::Running => {
            "the worker has not reported it (it cannot while the cluster's disk is full)".to_owned()
        }
        ConnectorState::Retrying | ConnectorState::Misconfigured | ConnectorState::Stopped => {
            let error = report.error.as_deref().unwrap_or("unknown error");
            format!("the connector is {} ({error})", report.state.name())
        }
    }
}

#[cfg(test)]
mod tests {
    use annals_system_streams::connectors::EventSelection;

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

    fn event(stream: &str, position: u64) -> RedactedEvent {
        RedactedEvent {
            stream: stream.to_owned(),
            position,
            ..RedactedEvent::default()
        }
    }

    /// Returns the trace of a sink with these targets, after redaction 5 has removed an event of `order-1`.
    fn traced(targets: &[ExternalSystem]) -> Trace {
        let mut history = ConnectorHistory::default();
        for system in targets {
            history.record(system.clone(), 100);
        }
        let report = ConnectorReport {
            version: 1,
            history,
            ..ConnectorReport::default()
        };
        with_redaction(Some(ConnectorEntry::default()), report)
    }

    fn with_redaction(entry: Option<ConnectorEntry>, report: ConnectorReport) -> Trace {
        let mut trace = Trace::new("orders".to_owned(), entry, report);
        trace.add(&[event("order-1", 50)], 5);
        trace
    }

    fn erased_before(revision: u64) -> ExternalSystem {
        ExternalSystem {
            erased_before: revision,
            ..target("the table", Removal::OnErase)
        }
    }

    #[test]
    fn a_target_is_done_only_after_on_erase_and_after_the_job() {
        assert_eq!(
            traced(&[erased_before(5)]).row(true).state(),
            State::Pending
        );
        assert_eq!(
            traced(&[erased_before(6)]).row(false).state(),
            State::Pending
        );
        assert_eq!(traced(&[erased_before(6)]).row(true).state(), State::Done);
    }

    #[test]
    fn a_target_without_on_erase_is_manual_and_named() {
        for removal in [Removal::Unconfigured, Removal::Unsupported] {
            let row = traced(&[target("the lake", removal)]).row(true);
            assert_eq!(row.state(), State::Manual);
            assert!(row.detail.contains("the lake"), "{}", row.detail);
        }
    }

    #[test]
    fn a_former_target_stays_manual_when_the_current_one_is_done() {
        let former = target("the old table", Removal::OnErase);
        let row = traced(&[former, erased_before(6)]).row(true);
        assert_eq!(row.state(), State::Manual);
        assert!(
            row.detail.contains("the old table may have"),
            "{}",
            row.detail
        );
    }

    #[test]
    fn a_deleted_connector_is_manual_unless_on_erase_has_run() {
        for (revision, expected) in [(5, State::Manual), (6, State::Done)] {
            let mut trace = traced(&[erased_before(revision)]);
            trace.entry = None;
            assert_eq!(trace.row(true).state(), expected);
        }
    }

    #[test]
    fn a_sink_that_never_ran_has_no_events() {
        let trace = with_redaction(Some(ConnectorEntry::default()), ConnectorReport::default());
        assert_eq!(trace.row(true).state(), State::Done);
        assert_eq!(trace.forecast(), None);
    }

    #[test]
    fn a_preview_has_the_final_state() {
        let forecast = |system| traced(&[system]).forecast().map(|row| row.state());
        assert_eq!(forecast(erased_before(2)), Some(State::Done));
        assert_eq!(
            forecast(target("the lake", Removal::Unsupported)),
            Some(State::Manual)
        );
    }
}
