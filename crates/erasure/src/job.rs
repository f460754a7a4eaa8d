//! The job of one erasure.
//!
//! Its work queue is `$redactions`: every event that the erasure has redacted, whether the request
//! named it or the job found it. For each batch from that queue, the job
//!
//! 1. redacts the timers that have its content, and has the projections correct their states, after which no
//!    runner writes anything further that it derived from the batch;
//! 2. scans the log for the events that were derived from the batch, and redacts them, which adds them
//!    to the queue. Emitted events are only listed, unless a party that has `$erase` on their stream has
//!    allowed redacting them.
//!
//! When the queue is empty, it requests a scrub. Every step can be repeated, so after a failure or a
//! change of leader the job simply starts again at the head of its queue. So does a retry, but it keeps the states
//! that a finished run has corrected.

mod findings;

use std::collections::HashSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_background::{Kind, Task};
use annals_core::erasure::{
    self, Change, CopyKind, EVENTS_MAX, ErasedStream, Progress, RedactedEvent, Rejection,
};
use annals_core::{Position, Revision, StreamName};
use annals_log::{Author, Component, Failure, blocking};
use annals_projections::erasure::FinishedRun;
use annals_raft::Route;
use annals_store::{Direction, Store};
use uuid::Uuid;

use self::findings::Findings;
use crate::journal::{self, COMMAND_TIMEOUT, Recorded, work_of};
use crate::kept::Staying;
use crate::rows::reaches_later_backups;
use crate::search::{Purpose, Search, describe_at};
use crate::timers::{self, WholeStreams};
use crate::{Erasures, actors, scrub};

const AUTHOR: Author<'static> = Author::Component(Component::Erasure);

/// The number of events that one batch takes from the queue. It bounds the memory of a scan.
const BATCH_EVENTS: usize = 100_000 - EVENTS_MAX;

/// A redaction ends with the event that reaches this size. Every node reads the events, and appends wait meanwhile.
const COMMAND_EVENT_BYTES: usize = 4 * 1024 * 1024;

/// The maximum number of times that a job finds its queue refilled after it has reached the end. Only
/// projections that read each other's results in a cycle can get this far.
const ROUNDS_MAX: usize = 100;

/// The interval at which a long job records its progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Runs the job of an erasure to its end, unless it is finished already.
pub(crate) async fn run(erasures: &Arc<Erasures>, id: Uuid) -> Result<(), Failure> {
    let store = erasures.log.store().clone();
    let Some(recorded) = blocking(move || journal::erasure(&store, id)).await? else {
        return Ok(());
    };
    if recorded.progress.is_finished {
        return Ok(());
    }

    tracing::info!(erasure = %id, rebuild = recorded.progress.rebuild.is_some(), "erasure job started");
    let started = Instant::now();
    let share = recorded.request.actor.share().unwrap_or_default();
    let mut job = Job {
        erasures,
        task: Task::new(erasures.log.background(), Kind::Scavenge, &share),
        findings: Findings::new(&recorded.request),
        search: Search::new(
            erasures,
            Purpose::Job,
            &share,
            recorded.progress.emitted.clone(),
        ),
        recorded,
        recorded_at: started,
        redacted: HashSet::new(),
        staying: Staying::default(),
    };
    let stayed_earlier = job.recorded.progress.staying.iter().copied();
    job.staying.extend(stayed_earlier.map(Position::new));
    job.load_earlier_redactions().await?;
    job.record("starting").await?;
    let streams = job.recorded.request.streams.clone();
    for (index, stream) in streams.iter().enumerate() {
        job.redact_stream(index, stream).await?;
    }
    job.follow_queue().await?;
    job.finish().await?;
    tracing::info!(
        erasure = %id, events = job.findings.total(), seconds = started.elapsed().as_secs(),
        "erasure job finished; the nodes now scrub their files"
    );
    Ok(())
}

struct Job<'a> {
    erasures: &'a Erasures,
    task: Task,
    recorded: Recorded,
    /// The time of the last progress event.
    recorded_at: Instant,
    findings: Findings,
    /// The positions of the derived events that this erasure has redacted.
    redacted: HashSet<u64>,
    staying: Staying,
    search: Search,
}

impl Job<'_> {
    fn id(&self) -> Uuid {
        self.recorded.request.id
    }

    /// Runs a read of the store on a blocking thread.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Store) -> Result<T, Failure> + Send + 'static,
    ) -> Result<T, Failure> {
        let store = self.erasures.log.store().clone();
        blocking(move || read(&store)).await
    }

    /// Reads a batch from a part of the queue, and returns it with the place at which the queue continues.
    async fn batch_in(&self, part: Range<u64>) -> Result<(Vec<RedactedEvent>, u64), Failure> {
        let id = self.id();
        self.read(move |store| journal::redacted_events(store, id, part, BATCH_EVENTS))
            .await
    }

    /// Notes what the request and earlier runs of this job have redacted, so that it is not repeated.
    async fn load_earlier_redactions(&mut self) -> Result<(), Failure> {
        let mut from = self.recorded.request.first_redaction;
        loop {
            let (events, next) = self.batch_in(from..u64::MAX).await?;
            if events.is_empty() {
                return Ok(());
            }
            from = next;
            for event in &events {
                self.note_redacted(event);
            }
        }
    }

    fn note_redacted(&mut self, event: &RedactedEvent) {
        if self.findings.is_requested(event) {
            self.findings.note_requested(event);
        } else if self.redacted.insert(event.position) {
            self.findings.note_derived(event);
        }
    }

    /// Redacts the events of a stream in the order of their revisions. `index` is its place in the request.
    async fn redact_stream(&mut self, index: usize, erased: &ErasedStream) -> Result<(), Failure> {
        let stream = StreamName::new(erased.name.as_str())?;
        let last = erased.last_revision;

        while self.findings.next_revision(index) <= last {
            let from = self.findings.next_revision(index);
            let until = (from + EVENTS_MAX as u64).min(last + 1);
            let permit = self.task.admit().await;
            let stream = stream.clone();
            let read = move |store: &Store| {
                permit.run(|| {
                    let positions =
                        store.stream_positions(&stream, from..until, Direction::Forward)?;
                    describe_at(store, &positions)
                })
            };
            let events = self.read(read).await?;
            let events = events
                .into_iter()
                .map(|(event, _)| (event, CopyKind::Events));
            self.redact(events.collect()).await?;

            // A hold that was placed after the request covers the rest of the stream too.
            if self.findings.next_revision(index) < until {
                return Ok(());
            }
            self.record_if_due(|| {
                format!("redacted {until} of the {} events of a stream", last + 1)
            })
            .await?;
        }
        Ok(())
    }

    /// Processes the queue until it is empty.
    async fn follow_queue(&mut self) -> Result<(), Failure> {
        let recorded = self.recorded.clone();
        let finished = self
            .read(move |store| journal::finished_runs(store, &recorded))
            .await?;

        let mut from = self.recorded.request.first_redaction;
        for (part, earlier) in finished {
            from = part.end;
            self.follow(part, Some(&earlier)).await?;
        }
        self.follow(from..u64::MAX, None).await
    }

    /// Processes a part of the queue. `earlier` is a run that has processed all of that part.
    async fn follow(
        &mut self,
        part: Range<u64>,
        earlier: Option<&FinishedRun>,
    ) -> Result<(), Failure> {
        let mut from = part.start;
        let mut rounds = 0;
        while rounds < ROUNDS_MAX {
            let (mut batch, next) = self.batch_in(from..part.end).await?;
            if batch.is_empty() {
                return Ok(());
            }
            from = next;
            if batch.len() < BATCH_EVENTS {
                rounds += 1;
            }
            batch.sort_by_key(|event| event.position);
            batch.dedup();

            self.redact_timers(&batch).await?;
            let stale_results = self.correct_projections(&batch, earlier).await?;
            self.search.start(batch, stale_results).await?;
            self.redact_copies().await?;
        }
        self.findings.note_endless_chain();
        Ok(())
    }

    /// Redacts the timers that have content of a batch, which adds them to the queue.
    async fn redact_timers(&mut self, batch: &[RedactedEvent]) -> Result<(), Failure> {
        let streams = self.recorded.request.streams.iter();
        let whole = WholeStreams {
            names: streams.map(|erased| erased.name.clone()).collect(),
            erased_at: self.recorded.position,
        };
        let batch = batch.to_vec();
        let copies = self
            .read(move |store| timers::copies_of(store, &batch, &whole))
            .await?;
        for chunk in copies.chunks(EVENTS_MAX) {
            self.redact(chunk.to_vec()).await?;
        }
        Ok(())
    }

    /// Has the projections correct their states, and redacts their stale results. Returns those.
    async fn correct_projections(
        &mut self,
        batch: &[RedactedEvent],
        earlier: Option<&FinishedRun>,
    ) -> Result<Vec<RedactedEvent>, Failure> {
        let handle = self.erasures.projections.clone();
        let actor = self.recorded.progress.rebuild.clone();
        let rebuild_as = self
            .read(move |store| actors::principal_of(store, &handle, actor.as_ref()))
            .await?;

        let projections = &self.erasures.projections;
        let mut correction = std::pin::pin!(annals_projections::erasure::erase(
            projections,
            batch,
            rebuild_as.as_ref(),
            earlier
        ));
        let erased = match tokio::time::timeout(PROGRESS_INTERVAL, &mut correction).await {
            Ok(erased) => erased?,
            Err(_elapsed) => {
                self.record("waiting for projections to correct their states")
                    .await?;
                correction.await?
            }
        };
        self.findings.note_projections(erased.copies);
        self.staying.extend(erased.staying);

        let mut stale = Vec::new();
        for positions in erased.redact.chunks(EVENTS_MAX) {
            let positions = positions.to_vec();
            let events = self
                .read(move |store| describe_at(store, &positions))
                .await?;
            stale.extend(events.iter().map(|(event, _)| event.clone()));
            self.redact(events).await?;
        }
        Ok(stale)
    }

    /// Redacts the copies that the current scan finds, and notes the events that stay for the report.
    async fn redact_copies(&mut self) -> Result<(), Failure> {
        while let Some(page) = self.search.next_page().await? {
            for event in &page.kept {
                self.findings.note_kept(event.position);
            }
            for event in &page.emitted {
                self.staying.add_stream_of(event);
            }
            self.staying.extend(page.partition_keys);
            for chunk in page.copies.chunks(EVENTS_MAX) {
                self.redact(chunk.to_vec()).await?;
            }
            let through = page.through;
            let end = page.end;
            self.record_if_due(|| format!("searched the log up to position {through} of {end}"))
                .await?;
        }
        Ok(())
    }

    /// Redacts up to [`EVENTS_MAX`] events. Those that a hold or a rule protects are noted for the report.
    async fn redact(&mut self, events: Vec<(RedactedEvent, CopyKind)>) -> Result<(), Failure> {
        let store = self.erasures.log.store();
        let holds = self.read(|store| Ok(store.holds()?)).await?;
        let projections = store.projections();

        let mut allowed = Vec::new();
        for (event, kind) in events {
            let is_requested = self.findings.is_requested(&event);
            if kind != CopyKind::Events && (is_requested || self.redacted.contains(&event.position))
            {
                continue;
            }
            let position = Position::new(event.position);
            let stream = StreamName::new(event.stream.as_str())?;
            let revision = Revision::saturating(event.revision);
            match erasure::obstacle(position, &stream, revision, &holds, &projections) {
                Some(rejection) => {
                    self.findings.note_blocked(kind, event.position, &rejection);
                    self.staying.add_stream_of(&event);
                }
                None => allowed.push(event),
            }
        }

        let mut rest = allowed.as_slice();
        while !rest.is_empty() {
            let positions = positions_of(rest);
            let count = self
                .read(move |store| count_for_one_command(store, &positions))
                .await?;
            let (next, later) = rest.split_at(count);
            self.propose_redaction(next).await?;
            rest = later;
        }
        Ok(())
    }

    /// Redacts events with one command. If a hold was placed since they were checked, this fails, and the job starts
    /// again and sees it.
    async fn propose_redaction(&mut self, events: &[RedactedEvent]) -> Result<(), Failure> {
        let change = Change::Redact {
            erasure: self.id(),
            positions: positions_of(events),
        };
        let deadline = Instant::now() + COMMAND_TIMEOUT;
        let log = &self.erasures.log;
        log.propose(AUTHOR, change.into(), Route::LeaderOnly, deadline)
            .await
            .map_err(without_stream_name)?;
        for event in events {
            self.note_redacted(event);
        }

        // A job starts over after a crash, and only its redactions are not repeated.
        log.note_progress(&work_of(self.id()));
        Ok(())
    }

    async fn record_if_due(&mut self, activity: impl FnOnce() -> String) -> Result<(), Failure> {
        if self.recorded_at.elapsed() < PROGRESS_INTERVAL {
            return Ok(());
        }
        self.record(&activity()).await
    }

    /// Records that the job is still running, and what it is doing.
    async fn record(&mut self, activity: &str) -> Result<(), Failure> {
        let progress = Progress {
            copies: self.findings.while_running(activity),
            ..self.recorded.progress.clone()
        };
        self.write(progress).await
    }

    /// Requests the scrub, and records the final state of each copy.
    async fn finish(&mut self) -> Result<(), Failure> {
        let projections = self.findings.projection_names();
        let scrub = scrub::request(&self.erasures.log, projections).await?;
        let copies = self.findings.at_end();
        let clean_after = if copies.iter().any(reaches_later_backups) {
            None
        } else {
            Some(self.unchanged_clean_after().await?.unwrap_or(scrub.get()))
        };
        let progress = Progress {
            is_finished: true,
            copies,
            staying: self.staying.positions(),
            lists_only_kept: self.findings.lists_only_kept(),
            clean_after,
            scrub: Some(scrub.get()),
            ..self.recorded.progress.clone()
        };
        self.write(progress).await
    }

    /// Returns `clean_after` of an earlier run, unless this erasure has redacted an event since.
    async fn unchanged_clean_after(&self) -> Result<Option<u64>, Failure> {
        let Some(previous) = self.recorded.progress.clean_after else {
            return Ok(None);
        };

        // Only the log knows, because a run that was interrupted may have redacted the event.
        let id = self.id();
        self.read(move |store| {
            let redactions = erasure::redactions_stream();
            let from = store.stream_len_at(&redactions, Position::new(previous))?;
            let (later, _) = journal::redacted_events(store, id, from..u64::MAX, 1)?;
            Ok(later.is_empty().then_some(previous))
        })
        .await
    }

    async fn write(&mut self, progress: Progress) -> Result<(), Failure> {
        let log = &self.erasures.log;
        let after = self.recorded.revision;
        let written = journal::write_progress(log, AUTHOR, self.id(), after, &progress).await?;
        // Another leader has continued, or a caller has requested a retry.
        self.recorded.revision = written.ok_or(Failure::NotReady)?;
        self.recorded.progress = progress;
        self.recorded_at = Instant::now();
        Ok(())
    }
}

/// Replaces a rejection that names a stream. The failures of a job are logged and recorded.
fn without_stream_name(failure: Failure) -> Failure {
    match failure {
        Failure::Erasure(rejection) if matches!(*rejection, Rejection::Held { .. }) => {
            Failure::NotReady
        }
        other => other,
    }
}

fn positions_of(events: &[RedactedEvent]) -> Vec<Position> {
    let positions = events.iter().map(|event| Position::new(event.position));
    positions.collect()
}

/// Returns how many of these events, from the first on, one command redacts. At least one, if there is one. Blocking.
fn count_for_one_command(store: &Store, positions: &[Position]) -> Result<usize, Failure> {
    let mut bytes = 0;
    for (index, position) in positions.iter().enumerate() {
        let record = store.local_record(*position)?.ok_or(Failure::NotReady)?;
        bytes += record.size();
        if bytes >= COMMAND_EVENT_BYTES {
            return Ok(index + 1);
        }
    }
    Ok(positions.len())
}
