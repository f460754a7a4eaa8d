//! The report of an erasure, and the request to run its job again.
//!
//! The job records the rows about the log and the projections. The rows about nodes, backups and connectors
//! are computed for each report, because they can change after the job has finished.

use std::collections::HashMap;
use std::time::Instant;

use annals_core::backup::{Completed, Deleted};
use annals_core::erasure::{self, CopyKind, CopyState, CopyStatus, Progress, Rejection, Started};
use annals_core::system_streams::names;
use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Position, Properties, Revision,
    Role, StreamName, Target, Timestamp,
};
use annals_log::resumable::Halts;
use annals_log::{Author, Caller, Component, Failure, blocking};
use annals_raft::{Route, Status};
use annals_store::Store;
use bytes::Bytes;
use uuid::Uuid;

use crate::Erasures;
use crate::connectors;
use crate::former_nodes::Departures;
use crate::journal::{self, Recorded};
use crate::leader::work_of;
use crate::scrub::{self, Scrubs};

/// The maximum number of backups that a report lists by name, of existing and of deleted ones each.
const BACKUPS_LISTED_MAX: usize = 100;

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
    /// False while the job may still redact further events.
    pub is_job_finished: bool,
    /// The revision of `$redactions` before which all redactions of this erasure are, so far.
    pub(crate) redactions_until: u64,
}

/// A page of reports, the latest request first.
#[derive(Clone, Debug)]
pub struct ReportPage {
    /// The reports.
    pub reports: Vec<Report>,
    /// The value of `before` for the next page, if there is one.
    pub next: Option<u64>,
}

impl Erasures {
    /// Returns the report of an erasure, from this node's state.
    ///
    /// # Errors
    /// [`Failure::ErasureNotFound`], or the failure of a read.
    pub async fn report(&self, id: Uuid) -> Result<Report, Failure> {
        let scrubs = scrub::current(self).await?;
        let halts = self.log.halts().await?;
        let status = self.log.status();
        let store = self.log.store().clone();
        blocking(move || {
            let recorded = existing(&store, id)?;
            let departures = Departures::read(&store, &status)?;
            let mut report = report_of(&store, recorded, &halts, &scrubs, &status, &departures)?;
            connectors::add_rows(&store, std::slice::from_mut(&mut report))?;
            Ok(report)
        })
        .await
    }

    /// Returns up to `limit` reports, starting before a place that an earlier page has returned.
    ///
    /// # Errors
    /// The failure of a read.
    pub async fn reports(&self, before: Option<u64>, limit: usize) -> Result<ReportPage, Failure> {
        let scrubs = scrub::current(self).await?;
        let halts = self.log.halts().await?;
        let status = self.log.status();
        let store = self.log.store().clone();
        blocking(move || {
            let departures = Departures::read(&store, &status)?;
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
                if link == Some(recorded.position.next()) {
                    reports.push(report_of(
                        &store,
                        recorded,
                        &halts,
                        &scrubs,
                        &status,
                        &departures,
                    )?);
                }
            }
            connectors::add_rows(&store, &mut reports)?;
            let next = (revision > 0).then_some(revision);
            Ok(ReportPage { reports, next })
        })
        .await
    }

    /// Makes the job of an erasure run again from its start, even if it is suspended or cancelled. Returns
    /// the position of that request.
    ///
    /// # Errors
    /// [`Failure::ErasureNotFound`], or the failure of the command.
    pub async fn retry(
        &self,
        caller: &Caller,
        id: Uuid,
        rebuild: bool,
        emitted: bool,
    ) -> Result<Position, Failure> {
        let store = self.log.store().clone();
        let recorded = blocking(move || existing(&store, id)).await?;
        let progress = Progress {
            rebuild: rebuild || recorded.progress.rebuild,
            emitted: emitted || recorded.progress.emitted,
            clean_after: recorded.progress.clean_after,
            originally_requested: recorded.progress.originally_requested,
            ..Progress::default()
        };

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
        let released = self.log.release_work(Some(caller), &work_of(id)).await;
        released.map_err(Failure::unfinished)?;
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
    halts: &Halts,
    scrubs: &Scrubs,
    status: &Status,
    departures: &Departures,
) -> Result<Report, Failure> {
    let progress = &recorded.progress;
    let mut copies = progress.copies.clone();
    if copies.is_empty() {
        copies = pending_rows(&recorded.request, "waiting to start");
    }
    if !progress.is_finished
        && let Some(halt) = halts.of(&work_of(recorded.request.id))
    {
        for copy in &mut copies {
            if copy.state == CopyState::Pending {
                copy.detail = format!("The job is not finished: {halt}.");
            }
        }
    }
    let redactions = erasure::redactions_stream();
    let first_revision = Revision::saturating(recorded.request.first_redaction);
    let first_redaction = store.position_at(&redactions, first_revision)?;
    let first_redaction = first_redaction.unwrap_or(recorded.position);
    let first_erased = first_erased(store, &recorded.request)?;
    copies.extend(scrubs.rows(progress, first_redaction, status, departures));
    let id = recorded.request.id;
    copies.extend(backup_rows(store, departures, id, first_erased, progress)?);

    // Redactions after the end of the job belong to other erasures, which connectors need not finish first.
    let redactions_until = match progress.scrub.filter(|_| progress.is_finished) {
        Some(end) => store.stream_len_at(&redactions, Position::new(end))?,
        None => journal::length(store, &redactions)?,
    };
    Ok(Report {
        rebuild: progress.rebuild,
        emitted: progress.emitted,
        is_job_finished: progress.is_finished,
        request: recorded.request,
        requested_by: recorded.requested_by,
        requested_at: recorded.requested_at,
        position: recorded.position,
        copies,
        redactions_until,
    })
}

/// Returns the rows of a job that has not finished. The first one is about the requested events.
pub(crate) fn pending_rows(request: &Started, activity: &str) -> Vec<CopyStatus> {
    let detail = format!("The job is not finished: {activity}.");
    let kinds = [
        CopyKind::Events,
        CopyKind::Snapshots,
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

/// Returns a row for each recorded backup that may have erased content, the latest first. Those that
/// were deleted follow the others.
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
    let mut deleted_rows = Vec::new();
    let mut deleted_by: HashMap<String, Option<String>> = HashMap::new();
    let mut unlisted = 0;
    let mut unreadable = 0;
    for revision in (first_report..journal::length(store, &stream)?).rev() {
        let record = store.record_at(&stream, Revision::saturating(revision))?;

        // A deletion follows the report of its backup, so it is read first.
        if let Some(record) = &record
            && record.event_type() == Deleted::TYPE
        {
            if let Ok(deleted) = annals_json::from_slice::<Deleted>(record.data_slice()) {
                deleted_by.insert(deleted.backup, record.created_by().map(str::to_owned));
            }
            continue;
        }

        let Some(record) = record else {
            unreadable += 1;
            continue;
        };
        let Ok(report) = annals_json::from_slice(record.data_slice()) else {
            unreadable += 1;
            continue;
        };
        if !may_have_content(&report, first_erased, progress)
            || was_clean_in_old_cluster(store, erasure, &report, record.position())?
        {
            continue;
        }
        if let Some(author) = deleted_by.get(&report.backup) {
            if deleted_rows.len() < BACKUPS_LISTED_MAX {
                deleted_rows.push(deleted_row(&report, author.as_deref()));
            }
            continue;
        }
        if rows.len() == BACKUPS_LISTED_MAX {
            unlisted += 1;
            continue;
        }
        let detail = format!(
            "This {} backup up to position {} may contain the content. Restore it only with \
             --erasures-from. Delete it when you can, and then run `annals backup forget {}`.",
            report.kind, report.through, report.backup
        );
        rows.push(CopyStatus::new(
            CopyKind::Backup,
            name_of(&report),
            CopyState::Manual,
            detail,
        ));
    }

    let summary = |state, detail: String| CopyStatus::new(CopyKind::Backup, "", state, detail);
    if unlisted > 0 {
        let detail = format!("{unlisted} earlier backups may contain the content too.");
        rows.push(summary(CopyState::Manual, detail));
    }
    if unreadable > 0 {
        let detail = format!("The reports of {unreadable} backups were deleted or cannot be read.");
        rows.push(summary(CopyState::Manual, detail));
    }
    if store.head(&stream)?.tombstoned {
        let detail = "The stream `$backups` is tombstoned, so later backups were not recorded.";
        rows.push(summary(CopyState::Manual, detail.to_owned()));
    }
    if rows.is_empty() {
        let detail = "No recorded backup contains the content. The cluster has no record of exports, \
                      volume snapshots, copies of backups and interrupted backups.";
        rows.push(summary(CopyState::Done, detail.to_owned()));
    }
    rows.extend(deleted_rows);
    Ok(rows)
}

fn deleted_row(backup: &Completed, author: Option<&str>) -> CopyStatus {
    let detail = match author {
        Some(author) => format!("It was recorded as deleted by {author}."),
        None => "It was recorded as deleted.".to_owned(),
    };
    CopyStatus::new(CopyKind::Backup, name_of(backup), CopyState::Done, detail)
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
    if started_at >= clean_after {
        return false;
    }
    let has_only_later_events =
        has_own_positions && report.after.is_some() && report.after >= progress.last_erased;
    !has_only_later_events || report.has_states != Some(false)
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
    let (redacted_since, _) = journal::redacted_events(store, erasure, from, 1)?;
    Ok(redacted_since.is_empty())
}
