//! The report of an erasure, and the request to run its job again.
//!
//! The job records the rows about the log and the projections. The rows about nodes, the archive, backups and connectors are
//! computed for each report, because they can change after the job has finished. So are the effects of
//! confirmations, and of a job that is suspended or cancelled.

use std::sync::Arc;
use std::time::Instant;

use annals_background::Permit;
use annals_core::backup::Completed;
use annals_core::erasure::{
    self, CopyKind, CopyScope, CopyState, CopyStatus, Progress, Rejection, Started,
};
use annals_core::system_streams::names;
use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Position, Properties, Revision,
    Role, StreamName, Target, Timestamp,
};
use annals_log::resumable::{Halt, Halts};
use annals_log::{Author, Component, Eraser, Failure, blocking};
use annals_raft::{Route, Status};
use annals_store::Store;
use bytes::Bytes;
use uuid::Uuid;

use crate::confirmations::{self, Confirmations, Run};
use crate::connectors::Systems;
use crate::former_nodes::Departures;
use crate::journal::{self, Recorded, work_of};
use crate::rows::reaches_later_backups;
use crate::scrub::{self, Scrubs};
use crate::{Erasures, archive, disclosure, rows};

/// The number of the latest erasures that a list of the open ones examines although they were completed. A report
/// opens again if a client sends the content again, for example, and that concerns recent erasures.
const REEXAMINED_MAX: u64 = 100;

/// The state of an erasure.
#[derive(Clone, Debug)]
pub struct Report {
    /// The request.
    pub request: Started,
    /// The author of the request; `None` without authentication.
    pub requested_by: Option<String>,
    /// The time of the request.
    pub requested_at: Timestamp,
    /// The position of the request.
    pub position: Position,
    /// True if the request or a retry allows rebuilding projections.
    pub rebuild: bool,
    /// True if the request or a retry allows redacting emitted events.
    pub emitted: bool,
    /// The state of each copy.
    pub copies: Vec<CopyStatus>,
    /// False while the job may still redact further events without an operator's retry.
    pub is_job_finished: bool,
    /// The revision of `$redactions` before which all redactions of this erasure are, so far.
    pub(crate) redactions_until: u64,
    /// Pending while the job runs or any row is pending, otherwise manual if any row is, and otherwise done.
    pub state: CopyState,
    /// The time at which the log recorded that the report is done. `None` in the other states, and while that
    /// record cannot be written.
    pub completed_at: Option<Timestamp>,
    /// The run of the job that the report describes.
    pub(crate) run: Run,
    /// The position of the latest confirmation that has closed a row. An earlier completion does not count.
    pub(crate) confirmed_at: Position,
    /// True if the job was halted before it requested a scrub, and no other request covers its redactions.
    pub(crate) lacks_scrub: bool,
    /// True if the report is limited to what its reader may read.
    pub is_filtered: bool,
    /// True if all requested events are redacted.
    pub(crate) is_subject_redacted: bool,
    /// [`Progress::staying`], if [`Progress::lists_only_kept`].
    pub(crate) kept_events: Option<Vec<u64>>,
}

/// A page of reports, the latest request first.
#[derive(Clone, Debug)]
pub struct ReportPage {
    /// The reports.
    pub reports: Vec<Report>,
    /// The value of `before` for the next page, if there is one.
    pub next: Option<u64>,
}

/// The parts of the cluster's state that all reports of one call share.
struct ClusterState {
    confirmations: Arc<Confirmations>,
    scrubs: Scrubs,
    halts: Halts,
    status: Status,
}

impl Erasures {
    /// Returns the report of an erasure, from this node's state and as the caller may see it. If it has become
    /// done, this records that.
    ///
    /// # Errors
    /// [`Failure::ErasureNotFound`], or the failure of a read.
    pub async fn report(&self, eraser: &Eraser, id: Uuid) -> Result<Report, Failure> {
        let _turn = self.shares.report_turn(eraser).await;
        self.log
            .permit_own_erasure(eraser, "erasures:read", id)
            .await?;
        let mut report = self.unabridged_report(id, Permit::foreground()).await?;
        rows::abridge(&mut report.copies);
        self.complete(std::slice::from_mut(&mut report)).await;
        self.filtered(eraser, report).await
    }

    /// Returns the part of a report that a caller may read.
    pub(crate) async fn filtered(
        &self,
        eraser: &Eraser,
        mut report: Report,
    ) -> Result<Report, Failure> {
        let store = self.log.store().clone();
        let principal = eraser.principal.clone();
        blocking(move || {
            disclosure::filter_report(&store, &principal, &mut report)?;
            Ok(report)
        })
        .await
    }

    async fn cluster_state(&self) -> Result<ClusterState, Failure> {
        Ok(ClusterState {
            confirmations: confirmations::current(self).await?,
            scrubs: scrub::current(self).await?,
            halts: self.log.halts().await?,
            status: self.log.status(),
        })
    }

    /// Returns a report with a row for every backup and former node, and writes nothing.
    pub(crate) async fn unabridged_report(
        &self,
        id: Uuid,
        permit: Permit,
    ) -> Result<Report, Failure> {
        let cluster = self.cluster_state().await?;
        let store = self.log.store().clone();
        blocking(move || {
            permit.run(|| {
                let recorded = existing(&store, id)?;
                let departures = Departures::read(&store, &cluster.status)?;
                report_of(
                    &store,
                    recorded,
                    &cluster,
                    &departures,
                    &mut Systems::default(),
                )
            })
        })
        .await
    }

    /// Returns up to `limit` reports, starting before a place that an earlier page has returned. With `only_open`,
    /// it omits those that are done. Only administrators get the reports of other parties.
    ///
    /// # Errors
    /// The failure of a read.
    pub async fn reports(
        &self,
        eraser: &Eraser,
        before: Option<u64>,
        limit: usize,
        only_open: bool,
    ) -> Result<ReportPage, Failure> {
        if eraser.principal.is_admin() {
            return self.all_reports(before, limit, only_open).await;
        }

        // One call examines at most `limit` erasures, so a page of open ones may be short.
        let _turn = self.shares.report_turn(eraser).await;
        let cluster = self.cluster_state().await?;
        let store = self.log.store().clone();
        let index = self.shares.index.clone();
        let party = eraser.actor.party().unwrap_or_default();
        let principal = eraser.principal.clone();
        let mut page = blocking(move || {
            let (ids, next) = index.lock().page(&store, &party, before, limit)?;
            let departures = Departures::read(&store, &cluster.status)?;
            let mut systems = Systems::default();
            let mut reports = Vec::new();
            for id in ids {
                let recorded = existing(&store, id)?;
                let mut report = report_of(&store, recorded, &cluster, &departures, &mut systems)?;
                if !only_open || report.state != CopyState::Done {
                    // A list does not read the kept events, so it withholds their row.
                    report.kept_events = None;
                    disclosure::filter_report(&store, &principal, &mut report)?;
                    reports.push(report);
                }
            }
            Ok::<_, Failure>(ReportPage { reports, next })
        })
        .await?;
        self.complete(&mut page.reports).await;
        Ok(page)
    }

    async fn all_reports(
        &self,
        before: Option<u64>,
        limit: usize,
        only_open: bool,
    ) -> Result<ReportPage, Failure> {
        let cluster = self.cluster_state().await?;
        let store = self.log.store().clone();
        let mut page = blocking(move || {
            let departures = Departures::read(&store, &cluster.status)?;
            let mut systems = Systems::default();
            let list = erasure::erasures_stream();
            let length = journal::length(&store, &list)?;
            let mut revision = before.map_or(length, |before| before.min(length));
            let mut reports = Vec::new();
            while revision > 0 && reports.len() < limit {
                revision -= 1;
                let Some(id) = journal::listed_at(&store, revision)? else {
                    continue;
                };
                let Some(recorded) = journal::erasure(&store, id)? else {
                    continue;
                };
                // A retry adds another link. That of the request directly follows the request.
                let link = store.position_at(&list, Revision::saturating(revision))?;
                if link != Some(recorded.position.next()) {
                    continue;
                }
                let is_old = length - revision > REEXAMINED_MAX;
                let run = Run::of(&recorded, &cluster.status);
                if only_open && is_old && cluster.confirmations.was_completed(run) {
                    continue;
                }
                let mut report = report_of(&store, recorded, &cluster, &departures, &mut systems)?;
                if !only_open || report.state != CopyState::Done {
                    rows::abridge(&mut report.copies);
                    reports.push(report);
                }
            }
            let next = (revision > 0).then_some(revision);
            Ok::<_, Failure>(ReportPage { reports, next })
        })
        .await?;
        self.complete(&mut page.reports).await;
        Ok(page)
    }

    /// Makes the job of an erasure run again from its start. Returns the position of that request.
    ///
    /// Only an administrator resumes a job that is suspended or cancelled. The retry of another caller has no effect
    /// on an unfinished job unless it allows more, so that retries cannot fill the log.
    ///
    /// # Errors
    /// [`Failure::ErasureNotFound`], [`Failure::AccessDenied`], [`Failure::QuotaExceeded`], or the failure of the
    /// command.
    pub async fn retry(
        &self,
        eraser: &Eraser,
        id: Uuid,
        rebuild: bool,
        emitted: bool,
    ) -> Result<Position, Failure> {
        let caller = &eraser.caller;
        let _turn = self.shares.change_turn(eraser).await;
        self.log.permit_erasure_change(eraser, id).await?;
        let store = self.log.store().clone();
        let recorded = blocking(move || existing(&store, id)).await?;
        let earlier = &recorded.progress;

        if !eraser.principal.is_admin() {
            let halt = self.log.halts().await?.of(&work_of(id));
            if halt.is_some_and(|halt| halt != Halt::Paused) {
                let why = "only administrators retry a job that is suspended or cancelled";
                return Err(self.log.deny(caller, "erasures:change", why));
            }
            let allows_more =
                (rebuild && earlier.rebuild.is_none()) || (emitted && earlier.emitted.is_none());
            if !earlier.is_finished && !allows_more {
                return Ok(recorded.position);
            }
            self.check_share(eraser, id).await?;
        }

        let progress = earlier.retried(&eraser.actor, rebuild, emitted);

        // The progress stops a job that is running. The link makes the leader start a new one.
        let stream = erasure::stream_of(id);
        let link = Event::new(
            EventId::new(Uuid::new_v4()).expect("a random id is not nil"),
            EventType::new(EventType::LINK).expect("our own types are valid"),
            Content::Binary,
            Properties::Opaque,
            Bytes::new(),
            format!("{}@{stream}", Revision::FIRST).into(),
        );
        let target = |stream| Target {
            stream,
            expected: Expected::Any,
            role: Role::Write,
        };
        let append = Append {
            targets: vec![target(stream), target(erasure::erasures_stream())],
            events: vec![
                (0, journal::json_event(Progress::TYPE, progress.to_json())),
                (1, link),
            ],
            condition: None,
        };

        let author = Author::ComponentFor(Component::Erasure, caller);
        let deadline = Instant::now() + journal::COMMAND_TIMEOUT;
        let command = Command::Append(append);
        let outcome = self
            .log
            .propose(author, command, Route::Forward, deadline)
            .await?;
        let appended = outcome.into_append()?.map_err(Failure::from_rejection)?;
        if eraser.principal.is_admin() {
            let released = self.log.release_work(Some(caller), &work_of(id)).await;
            released.map_err(Failure::unfinished)?;
        }
        Ok(appended.position)
    }
}

fn existing(store: &Store, id: Uuid) -> Result<Recorded, Failure> {
    let not_found = || Rejection::NoErasure { id: id.to_string() }.into();
    journal::erasure(store, id)?.ok_or_else(not_found)
}

fn report_of(
    store: &Store,
    recorded: Recorded,
    cluster: &ClusterState,
    departures: &Departures,
    systems: &mut Systems,
) -> Result<Report, Failure> {
    let ClusterState {
        confirmations,
        scrubs,
        halts,
        status,
    } = cluster;
    let id = recorded.request.id;
    let mut progress = recorded.progress.clone();
    let mut copies = std::mem::take(&mut progress.copies);
    if copies.is_empty() {
        copies = pending_rows(&recorded.request, "waiting to start");
    }

    let is_subject_redacted = copies
        .iter()
        .any(|row| row.kind == CopyKind::Events && row.state == CopyState::Done);
    let mut kept_events = None;
    if progress.lists_only_kept {
        kept_events = Some(progress.staying.clone());
    }

    // Redactions after the end of the job belong to other erasures, which connectors need not finish first.
    let redactions = erasure::redactions_stream();
    let redactions_until = match progress.scrub.filter(|_| progress.is_finished) {
        Some(end) => store.stream_len_at(&redactions, Position::new(end))?,
        None => journal::length(store, &redactions)?,
    };
    let last_redaction = journal::last_redaction(store, &recorded, redactions_until)?;

    let mut lacks_scrub = false;
    if !progress.is_finished
        && let Some(halt) = halts.of(&work_of(id))
    {
        apply_halt(halt, last_redaction, &mut progress, &mut copies);
        lacks_scrub = progress.is_finished && !scrubs.is_requested_after(last_redaction);
    }

    // The job's rows come first, because their confirmations decide which backups are listed.
    let mut confirmed_at = confirmations.close(id, last_redaction, &mut copies);
    if progress.is_finished
        && progress.clean_after.is_none()
        && !copies.iter().any(reaches_later_backups)
    {
        // A person has dealt with the content that the job left, so later backups must not open the report
        // again.
        progress.clean_after = Some(confirmed_at.max(last_redaction).get());
    }

    // Add the copies outside the log.
    let first_revision = Revision::saturating(recorded.request.first_redaction);
    let first_redaction = store.position_at(&redactions, first_revision)?;
    let first_redaction = first_redaction.unwrap_or(recorded.position);
    let first_erased = first_erased(store, &recorded.request)?;
    copies.extend(scrubs.rows(&progress, first_redaction, status, departures));
    if let Some(open) = archive::open_archive(store)? {
        copies.push(archive::row(&open, &progress));
    }
    copies.extend(backup_rows(store, departures, id, first_erased, &progress)?);
    let revisions = recorded.request.first_redaction..redactions_until;
    copies.extend(systems.rows(store, id, revisions, &progress)?);

    // No row may be added after this.
    rows::make_keys_unique(&mut copies);
    confirmed_at = confirmed_at.max(confirmations.close(id, last_redaction, &mut copies));
    let state = rows::overall_state(progress.is_finished, &copies);
    let run = Run::of(&recorded, status);
    let mut completed_at = None;
    if state == CopyState::Done {
        completed_at = confirmations.completed_at(run, confirmed_at);
    }
    Ok(Report {
        rebuild: progress.rebuild.is_some(),
        emitted: progress.emitted.is_some(),
        is_job_finished: progress.is_finished,
        request: recorded.request,
        requested_by: recorded.requested_by,
        requested_at: recorded.requested_at,
        position: recorded.position,
        copies,
        redactions_until,
        state,
        completed_at,
        run,
        confirmed_at,
        lacks_scrub,
        is_filtered: false,
        is_subject_redacted,
        kept_events,
    })
}

/// Adjusts the progress and the rows of an unfinished job that does not run.
///
/// A paused job continues when the pause ends. Any other one has ended, and left its pending rows to an operator.
/// The nodes must still scrub what it has redacted, so their rows are pending and cannot be confirmed.
fn apply_halt(
    halt: Halt,
    last_redaction: Position,
    progress: &mut Progress,
    copies: &mut [CopyStatus],
) {
    let has_ended = halt != Halt::Paused;
    for copy in copies
        .iter_mut()
        .filter(|copy| copy.state == CopyState::Pending)
    {
        copy.detail = format!("The job is not finished: {halt}.");
        if has_ended {
            copy.state = CopyState::Manual;
            copy.detail += " Until then, these copies may have the content.";
        }
    }
    if has_ended {
        progress.is_finished = true;
        progress.scrub = Some(last_redaction.get());
        progress.clean_after = None;
    }
}

/// Returns the rows of a job that has not finished. The first one is about the requested events.
pub(crate) fn pending_rows(request: &Started, activity: &str) -> Vec<CopyStatus> {
    let detail = format!("The job is not finished: {activity}.");
    let kinds = [
        CopyKind::Events,
        CopyKind::Snapshots,
        CopyKind::Timers,
        CopyKind::ProjectionStates,
        CopyKind::ResultStreams,
        CopyKind::EmittedEvents,
        CopyKind::ParkedEvents,
    ];
    let mut rows =
        Vec::from(kinds.map(|kind| CopyStatus::new(kind, "", CopyState::Pending, &detail)));

    // The request itself redacts the events that it names one by one.
    if request.streams.is_empty() {
        rows[0] = CopyStatus::new(CopyKind::Events, "", CopyState::Done, "They were redacted.");
    }
    rows
}

/// Returns a row for each recorded backup that may have erased content, the latest first.
pub(crate) fn backup_rows(
    store: &Store,
    departures: &Departures,
    erasure: Uuid,
    first_erased: u64,
    progress: &Progress,
) -> Result<Vec<CopyStatus>, Failure> {
    let stream = StreamName::new(names::BACKUPS)?;

    // A backup is reported after its last event, so the earlier reports need not be read. The exceptions are
    // those that a restore has recorded.
    let from = first_erased.min(departures.first_restore().unwrap_or(u64::MAX));
    let first_report = store.stream_len_at(&stream, Position::new(from))?;
    let mut rows = Vec::new();
    let now = store.now();
    let open_archive = archive::open_archive(store)?;
    let mut unreadable = 0;
    for revision in (first_report..journal::length(store, &stream)?).rev() {
        let record = store.record_at(&stream, Revision::saturating(revision))?;
        let Some(record) = record else {
            unreadable += 1;
            continue;
        };
        let Ok(report) = annals_json::from_slice::<Completed>(record.data_slice()) else {
            unreadable += 1;
            continue;
        };
        // An archive that is written again has a row of its own.
        let is_reopened = open_archive.as_ref().is_some_and(|open| {
            report.backup == open.folder() && report.location.as_ref() == Some(&open.location)
        });
        if is_reopened
            || !may_have_content(&report, first_erased, progress)
            || was_clean_in_old_cluster(store, erasure, &report, record.position())?
        {
            continue;
        }
        let mut row = backup_row(&report, record.position(), now);
        if let Some(open) = &open_archive
            && report.kind == annals_core::archive::KIND
        {
            let is_alias = archive::is_alias(&report, open);
            // The review that has completed the open archive has also deleted the earlier files.
            if is_alias && open.is_complete {
                continue;
            }
            if is_alias || open.needs_earlier_archive() {
                row.state = CopyState::Pending;
                row.detail = "Do not delete it yet: it may have the only copy of evicted events. Waiting for the \
                              leader to copy them to the current archive."
                    .to_owned();
            }
        }
        rows.push(row);
    }

    let summary = |state, detail: String| CopyStatus::new(CopyKind::Backup, "", state, detail);
    if unreadable > 0 {
        let detail = format!("The reports of {unreadable} backups were deleted or cannot be read.");
        rows.push(summary(CopyState::Manual, detail).keyed("unreadable"));
    }
    if store.head(&stream)?.tombstoned {
        let detail = "The stream `$backups` is tombstoned, so later backups were not recorded.";
        rows.push(summary(CopyState::Manual, detail.to_owned()).keyed("unrecorded"));
    }
    if rows.is_empty() {
        let detail = "No recorded backup contains the content. The cluster has no record of exports, \
                      volume snapshots, copies of backups and interrupted backups.";
        rows.push(summary(CopyState::Done, detail.to_owned()));
    }
    Ok(rows)
}

/// Returns the row of a backup that has the content if it still exists. Its report is at `recorded_at`.
fn backup_row(backup: &Completed, recorded_at: Position, now: Timestamp) -> CopyStatus {
    let manual = |action: &str| {
        let detail = format!(
            "This {} up to position {} may contain the content. Restore it only with --erasures-from. \
             {action} That closes it in all reports, also in later ones.",
            if backup.kind == annals_core::archive::KIND {
                "archive"
            } else {
                "backup"
            },
            backup.through
        );
        CopyStatus::new(CopyKind::Backup, name_of(backup), CopyState::Manual, detail)
    };
    let row = match backup.expires.map(Timestamp::from_ticks) {
        Some(expires) if expires <= now => {
            let detail = format!("Its declared retention ended on {}.", rows::date(expires));
            CopyStatus::new(CopyKind::Backup, name_of(backup), CopyState::Done, detail)
        }
        Some(expires) => manual(&format!(
            "Its declared retention ends on {}. If you delete it earlier, confirm this row.",
            rows::date(expires)
        )),
        None => manual("Delete it when you can, and then confirm this row."),
    };
    let identity = format!("{}@{}", backup.backup, recorded_at.get());
    // The archives of one cluster have the same id in each location.
    let key = if backup.kind == annals_core::archive::KIND {
        &identity
    } else {
        &backup.backup
    };
    row.keyed(key).scoped(CopyScope::Deleted(identity))
}

fn name_of(backup: &Completed) -> String {
    match &backup.location {
        Some(location) => format!("{}/{}", location.trim_end_matches('/'), backup.backup),
        None => backup.backup.clone(),
    }
}

/// Returns the position of the earliest event that a request names.
fn first_erased(store: &Store, request: &Started) -> Result<u64, Failure> {
    let mut firsts = Vec::from_iter(request.positions.first().copied());
    for stream in &request.streams {
        let first = store.position_at(&StreamName::new(stream.name.as_str())?, Revision::FIRST)?;
        firsts.push(first.unwrap_or_default().get());
    }
    Ok(firsts.into_iter().min().unwrap_or_default())
}

/// True unless the backup certainly has neither an erased event nor a state that was folded from one.
fn may_have_content(report: &Completed, first_erased: u64, progress: &Progress) -> bool {
    // The new log of a restore reuses positions. And an import may have brought later events of the old log here.
    let inherited = report.inherited.as_ref();
    let has_own_positions = !inherited.is_some_and(|inherited| inherited.has_other_events);
    if has_own_positions && report.through < first_erased {
        return false;
    }
    let Some(clean_after) = progress.clean_after.filter(|_| progress.is_finished) else {
        return true;
    };
    let started_at = report.started_at.unwrap_or(report.through);
    started_at < clean_after
}

/// True for a backup that the cluster from which this one was restored took after it had finished the erasure.
/// That no longer counts if the job has found another copy since the restore, which is at `recorded_at`.
fn was_clean_in_old_cluster(
    store: &Store,
    erasure: Uuid,
    report: &Completed,
    recorded_at: Position,
) -> Result<bool, Failure> {
    let inherited = report.inherited.as_ref();
    if !inherited.is_some_and(|inherited| inherited.after_erasures.contains(&erasure)) {
        return Ok(false);
    }
    let from = store.stream_len_at(&erasure::redactions_stream(), recorded_at)?;
    let (redacted_since, _) = journal::redacted_events(store, erasure, from..u64::MAX, 1)?;
    Ok(redacted_since.is_empty())
}

#[cfg(test)]
mod tests;
