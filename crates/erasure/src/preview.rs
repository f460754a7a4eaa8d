//! What an erasure would do, without doing it.
//!
//! A preview takes the steps of the job, with a list in memory in place of its queue. A caller waits for it, so it
//! stops at its limits, and then has a pending row.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::time::{Duration, Instant};

use annals_connectors::erasure::Inventory;
use annals_core::erasure::{
    self, CopyKind, CopyState, CopyStatus, EVENTS_MAX, Holds, Progress, RedactedEvent, Rejection,
    Request, Subject,
};
use annals_core::projection::Registry;
use annals_core::system_streams::holds_parked_events;
use annals_core::{Position, Revision, StreamName};
use annals_log::{Eraser, Failure, blocking, check_erasure_request};
use annals_raft::Status;
use annals_store::{Direction, Record, Store};

use crate::confirmations::{self, Confirmations};
use crate::disclosure::{self, Named};
use crate::former_nodes::Departures;
use crate::kept::{Kept, Staying};
use crate::rows::listed;
use crate::search::{Purpose, Search, describe_at};
use crate::timers::{self, WholeStreams};
use crate::{Erasures, derived, report, rows};

/// The number of the events of streams whose copies a preview seeks.
const EXAMINED_MAX: u64 = 10_000;

/// The number of derived events after which a preview stops.
const FOUND_MAX: usize = 100_000;

/// The time after which a preview stops.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);

/// The number of rows that name a stream. The events of further streams share rows without a name.
const NAMED_ROWS_MAX: usize = 1_000;

/// The effects that an erasure would have now.
#[derive(Clone, Debug)]
pub struct Preview {
    /// The number of events that the request names.
    pub event_count: u64,
    /// The first [`EVENTS_MAX`] of them, each with the correlation id that its stub would keep. The single events
    /// come first, so all of those are included.
    pub events: Vec<(RedactedEvent, Option<String>)>,
    /// The projections that may have read the events, the streams with derived events, and the former nodes,
    /// backups and external systems that may contain them, with the state in which the report would end. A pending
    /// row means that the search was not completed. A stream that is redacted only in part has a row about its
    /// placeholders, and a stream of parked events that the request names has one about their delivery.
    pub copies: Vec<CopyStatus>,
    /// What the erasure would keep.
    pub kept: Kept,
    /// True if all of this is limited to what the caller may read.
    pub is_filtered: bool,
}

/// What would become of a derived event.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Redacted,
    Kept,
    /// A hold or a rule protects it.
    Blocked,
}

/// What the search of a preview has found.
#[derive(Default)]
struct Forecast {
    /// The positions of the events that the request names, and of those in `events`.
    seen: HashSet<u64>,
    /// The positions of the derived events, by their kind, fate and stream.
    events: BTreeMap<(CopyKind, Fate, String), BTreeSet<u64>>,
    /// The rows about projections, by kind and name.
    projections: BTreeMap<(CopyKind, String), CopyStatus>,
    /// The events that would be redacted, and whose own copies were not sought yet.
    queue: Vec<RedactedEvent>,
    /// All events that would be redacted, starting with those that the request names.
    redacted: Vec<RedactedEvent>,
    staying: Staying,
}

impl Erasures {
    /// Returns the effects that a request would have, from this node's state.
    ///
    /// # Errors
    /// The failure with which the request would be rejected, or [`Failure::QuotaExceeded`].
    pub async fn preview(&self, eraser: &Eraser, request: Request) -> Result<Preview, Failure> {
        let _turn = self.shares.preview_turn(eraser)?;
        self.log.permit_subject(eraser, &request.subject).await?;

        let store = self.log.store().clone();
        let status = self.log.status();
        let checked = request.clone();
        let confirmations = confirmations::current(self).await?;
        let (mut preview, examined) =
            blocking(move || examine(&store, &status, &confirmations, &checked))
                .await
                .map_err(|failure| self.filter_rejection(eraser, failure))?;

        let has_all_events = examined.len() as u64 == preview.event_count;
        let mut forecast = Forecast {
            seen: examined.iter().map(|event| event.position).collect(),
            redacted: examined.clone(),
            queue: examined,
            ..Forecast::default()
        };
        let has_ended = self.follow(eraser, &request, &mut forecast).await?;

        let redacted = std::mem::take(&mut forecast.redacted);
        let positions = redacted.iter().map(|event| event.position).collect();
        let staying = forecast.staying.positions();
        preview.kept = self.expected_kept(eraser, positions, staying).await?;

        // Connectors may have sent the derived events too.
        let mut unexamined: Vec<StreamName> = Vec::new();
        if !has_all_events {
            unexamined.clone_from(&request.subject.streams);
        }
        let store = self.log.store().clone();
        let read_rows =
            move || Ok::<_, Failure>(Inventory::read(&store)?.preview(&redacted, &unexamined));
        preview.copies.extend(blocking(read_rows).await?);

        // Show the caller what it may read.
        let mut copies = forecast.into_rows(request.emitted);
        preview.kept.is_truncated |= copies
            .iter()
            .any(|(row, _)| row.state == CopyState::Pending);
        copies.extend(preview.copies.drain(..).map(|row| (row, Named::Stream)));
        let store = self.log.store().clone();
        let principal = eraser.principal.clone();
        let mut preview = blocking(move || {
            disclosure::filter_preview(&store, &principal, &request.subject, copies, &mut preview)?;
            Ok::<_, Failure>(preview)
        })
        .await?;

        if !has_all_events || !has_ended {
            preview.kept.is_truncated = true;
            let detail = "This preview is incomplete, because its search has reached a limit. The erasure searches \
                          the whole log, and may find further copies.";
            preview.copies.insert(
                0,
                CopyStatus::new(CopyKind::Events, "", CopyState::Pending, detail),
            );
        }
        Ok(preview)
    }

    /// Seeks the copies of the queued events, as the job does. Returns false if it has stopped at a limit.
    async fn follow(
        &self,
        eraser: &Eraser,
        request: &Request,
        forecast: &mut Forecast,
    ) -> Result<bool, Failure> {
        let deadline = Instant::now() + SEARCH_TIME_MAX;
        let store = self.log.store().clone();
        let holds = blocking(move || store.holds()).await?;
        let registry = self.log.store().projections();
        let mut emitted_as = None;
        if request.emitted {
            emitted_as = Some(eraser.actor.clone());
        }
        let mut rebuild_as = None;
        if request.rebuild {
            rebuild_as = Some(&eraser.principal);
        }
        let mut search = Search::new(self, Purpose::Preview, eraser.caller.name(), emitted_as);

        while !forecast.queue.is_empty() {
            if Instant::now() >= deadline {
                return Ok(false);
            }
            let mut batch = std::mem::take(&mut forecast.queue);
            batch.sort_by_key(|event| event.position);

            // Find the timers that have its content.
            let streams = request.subject.streams.iter();
            let whole = WholeStreams {
                names: streams.map(StreamName::to_string).collect(),
                erased_at: self.log.store().tail(),
            };
            let store = self.log.store().clone();
            let erased = batch.clone();
            let copies = blocking(move || timers::copies_of(&store, &erased, &whole)).await?;
            forecast.add_copies(copies, &holds, &registry)?;

            // Find the states that would be corrected, and their stale results.
            let expected = annals_projections::erasure::preview(
                &self.projections,
                &batch,
                rebuild_as,
                deadline,
            );
            let expected = expected.await?;
            forecast.add_projections(expected.copies);
            forecast.staying.extend(expected.staying);
            let mut positions = expected.redact;
            positions.truncate(FOUND_MAX);
            let store = self.log.store().clone();
            let stale = blocking(move || describe_at(&store, &positions)).await?;
            let stale_results = stale.iter().map(|(event, _)| event.clone()).collect();
            forecast.add_copies(stale, &holds, &registry)?;

            // Scan the log for what was derived from both.
            search.start(batch, stale_results).await?;
            loop {
                if forecast.seen.len() >= FOUND_MAX {
                    return Ok(false);
                }
                let next_page = tokio::time::timeout_at(deadline.into(), search.next_page());
                let Ok(page) = next_page.await else {
                    return Ok(false);
                };
                let Some(page) = page? else {
                    break;
                };
                forecast.add_copies(page.copies, &holds, &registry)?;
                forecast.staying.extend(page.partition_keys);
                for event in &page.emitted {
                    forecast.staying.add_stream_of(event);
                }
                for event in &page.kept {
                    forecast.add(event, CopyKind::EmittedEvents, Fate::Kept);
                }
            }
        }
        Ok(true)
    }
}

impl Forecast {
    /// Adds rows about projections. Only a row that is done is replaced by a later one.
    fn add_projections(&mut self, rows: Vec<CopyStatus>) {
        for row in rows {
            let key = (row.kind, row.name.clone());
            let earlier = self.projections.get(&key);
            if earlier.is_none_or(|earlier| earlier.state == CopyState::Done) {
                self.projections.insert(key, row);
            }
        }
    }

    /// Adds events that the job would try to redact, and queues those that nothing protects.
    fn add_copies(
        &mut self,
        copies: Vec<(RedactedEvent, CopyKind)>,
        holds: &Holds,
        registry: &Registry,
    ) -> Result<(), Failure> {
        for (event, kind) in copies {
            let position = Position::new(event.position);
            let stream = StreamName::new(event.stream.as_str())?;
            let revision = Revision::saturating(event.revision);
            if erasure::obstacle(position, &stream, revision, holds, registry).is_some() {
                self.add(&event, kind, Fate::Blocked);
            } else if self.add(&event, kind, Fate::Redacted) {
                self.queue.push(event);
            }
        }
        Ok(())
    }

    /// Adds a derived event. Returns false if it was seen before.
    fn add(&mut self, event: &RedactedEvent, kind: CopyKind, fate: Fate) -> bool {
        if !self.seen.insert(event.position) {
            return false;
        }
        match fate {
            Fate::Redacted => self.redacted.push(event.clone()),
            Fate::Kept | Fate::Blocked => self.staying.add_stream_of(event),
        }
        let mut key = (kind, fate, event.stream.clone());
        if self.events.len() >= NAMED_ROWS_MAX && !self.events.contains_key(&key) {
            key.2.clear();
        }
        self.events.entry(key).or_default().insert(event.position);
        true
    }

    /// Returns the rows. `emitted` is true if the request allows redacting emitted events.
    fn into_rows(self, emitted: bool) -> Vec<(CopyStatus, Named)> {
        let mut rows = Vec::from_iter(
            self.projections
                .into_values()
                .map(|row| (row, Named::Projection)),
        );
        for ((kind, fate, stream), positions) in self.events {
            let (state, outcome) = match fate {
                Fate::Redacted => (CopyState::Done, "will be redacted"),
                Fate::Kept if emitted => (
                    CopyState::Manual,
                    "will be kept, because you lack `$erase` there",
                ),
                Fate::Kept => (
                    CopyState::Manual,
                    "will be kept, unless you add `--emitted`",
                ),
                Fate::Blocked => (
                    CopyState::Manual,
                    "will be kept because of a legal hold or a rule",
                ),
            };
            let count = match positions.len() {
                1 => "1 event".to_owned(),
                count => format!("{count} events"),
            };
            let place = if stream.is_empty() {
                "further streams"
            } else {
                "this stream"
            };
            let detail = format!("{count} of {place} {outcome}: {}.", listed(&positions));
            rows.push((CopyStatus::new(kind, stream, state, detail), Named::Stream));
        }
        rows
    }
}

/// Returns a preview without the rows that need a search, and the events for which to search. Blocking.
fn examine(
    store: &Store,
    status: &Status,
    confirmations: &Confirmations,
    request: &Request,
) -> Result<(Preview, Vec<RedactedEvent>), Failure> {
    check_erasure_request(store, request)?;
    let (mut event_count, positions) = positions_of(store, &request.subject)?;

    let holds = store.holds()?;
    let projections = store.projections();
    let mut examined = Vec::with_capacity(positions.len());
    let mut events = Vec::new();
    let mut remaining_streams = BTreeSet::new();
    let mut parked_streams = BTreeSet::new();
    for position in positions {
        let record: Record = store.local_record(position)?.ok_or(Rejection::NoEvent {
            position: position.get(),
        })?;
        let stream = record.stream_name();
        let obstacle =
            erasure::obstacle(position, &stream, record.revision(), &holds, &projections);
        if let Some(rejection) = obstacle {
            return Err(rejection.into());
        }
        if !request.subject.streams.contains(&stream) {
            event_count += 1;
            if !stream.is_system() {
                remaining_streams.insert(stream.to_string());
            }
        }
        if holds_parked_events(stream.as_str()) && !record.is_redacted() {
            parked_streams.insert(stream.to_string());
        }

        let event = derived::describe(&record);
        if events.len() < EVENTS_MAX {
            events.push((event.clone(), record.to_stub().correlation_id()));
        }
        examined.push(event);
    }

    // Only the disks and backups that an operator would have to delete are affected.
    let first_erased = examined
        .iter()
        .map(|event| event.position)
        .min()
        .unwrap_or(0);
    let departures = Departures::read(store, status)?;
    let not_started = Progress::default();
    let backups = report::backup_rows(store, &departures, request.id, first_erased, &not_started)?;
    let mut copies = departures.rows(|_| false);
    copies.extend(backups);
    confirmations.close(request.id, Position::new(u64::MAX), &mut copies);
    copies.retain(|row| row.state == CopyState::Manual);
    rows::abridge(&mut copies);
    copies.splice(..0, remaining_streams.into_iter().map(placeholder_row));
    copies.splice(..0, parked_streams.into_iter().map(undelivered_row));

    let preview = Preview {
        event_count,
        events,
        copies,
        kept: Kept::default(),
        is_filtered: false,
    };
    Ok((preview, examined))
}

/// Returns the advice for an application's stream of which only single events are redacted.
fn placeholder_row(stream: String) -> CopyStatus {
    let detail = "The stream stays, with a placeholder of the type `$erased` for each redacted event. A framework that \
                  rejects unknown types, such as Python's eventsourcing, can no longer load it. If you use one, erase \
                  the whole stream instead.";
    CopyStatus::new(CopyKind::Events, stream, CopyState::Done, detail)
}

/// Returns the warning for a request that names parked entries, whose own events may still await delivery.
fn undelivered_row(stream: String) -> CopyStatus {
    let detail = "An erased entry cannot be retried, so its event will not be delivered. If that event is still \
                  needed, retry it first, and wait until it has been processed.";
    CopyStatus::new(CopyKind::ParkedEvents, stream, CopyState::Done, detail)
}

/// Returns the number of events in the streams of a subject, and distinct positions: those of its single events,
/// and those of the first events of each stream.
fn positions_of(store: &Store, subject: &Subject) -> Result<(u64, Vec<Position>), Failure> {
    let mut positions = subject.events.clone();
    positions.sort_unstable();

    let mut count = 0;
    for (index, stream) in subject.streams.iter().enumerate() {
        if subject.streams[..index].contains(stream) {
            continue;
        }
        let length = Revision::after(store.head(stream)?.last).get();
        if length == 0 {
            let stream = stream.to_string();
            return Err(Rejection::NoStream { stream }.into());
        }
        // One event of each stream is needed to find a hold on it.
        let wanted = EXAMINED_MAX.saturating_sub(count).clamp(1, length);
        positions.extend(store.stream_positions(stream, 0..wanted, Direction::Forward)?);
        count += length;
    }

    let mut seen = HashSet::new();
    positions.retain(|position| seen.insert(position.get()));
    Ok((count, positions))
}
