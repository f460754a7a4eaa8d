//! Live queries: a script is folded on demand, in an engine of its own. Nothing is stored or emitted.
//!
//! Its clock and its random numbers follow from the events, so the same query has the same result.
//!
//! A query for the past states of a projection repeats what the projection did: it folds each event with the
//! script of that time, and leaves out the events that the projection has skipped or rejected (`history`).

mod history;
mod periods;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_background::Kind;
use annals_core::Position;
use annals_core::projection::{FailedPartition, Partition, Projection, Schema, View};
use annals_log::{Caller, Failure, blocking};
use annals_projector::messages::{Change, Define, Event, Fold, Folded, OnError, Only};
use bytes::Bytes;

pub use self::history::Caveat;
pub(crate) use self::history::Skips;
use self::history::{History, Pass};
use crate::blame::{BatchOutcome, EventFailure};
use crate::changes::{check_categories, check_length};
use crate::definition::Definition;
use crate::engines::EngineTurn;
use crate::feed::Feed;
use crate::folder::Folder;
use crate::handle::Projections;
use crate::host::EngineHost;
use crate::owner::{Reader, run_as};
use crate::states::{StateSource, bytes_of, view_of};

/// The longest time that a query may fold, without its waits for the background budget.
/// Limit (projections): RESOURCE_EXHAUSTED.
pub const TIME_MAX: Duration = Duration::from_secs(60);
/// The longest time that a query may wait for the background budget. It holds an engine meanwhile.
const THROTTLED_MAX: Duration = Duration::from_secs(600);
/// The maximum size of a query's states, in bytes. They are kept in the node's memory.
/// Limit (projections): RESOURCE_EXHAUSTED.
pub const STATES_BYTES_MAX: usize = 64 * 1024 * 1024;
/// The maximum number of latest events to which a query can be restricted.
const LAST_MAX: usize = 100_000;
/// The bytes that each state occupies in addition to its contents.
const STATE_OVERHEAD: usize = 160;

type FailedPartitions = BTreeMap<Partition, FailedPartition>;

/// The permission to run one query.
pub struct QueryTurn(EngineTurn);

impl QueryTurn {
    /// Waits until the caller's account and the node may run another query. It is cancel safe.
    pub async fn take(projections: &Projections, caller: &Caller) -> QueryTurn {
        let account = run_as(caller);
        QueryTurn(projections.engines.query_turn(account.as_deref()).await)
    }
}

/// What a query folds.
pub struct QuerySubject {
    history: History,
    /// The current columns of the projection. `None`: those that the script declares.
    schema: Option<Arc<Schema>>,
    failed_partitions: FailedPartitions,
    /// The projection has passed the events up to here, except in partitions that have failed.
    checkpoint: Position,
    /// The first event that the projection lacked when it passed it. The query may be able to fold it.
    first_missing: Option<Position>,
    /// Unless it is 0, only this many of the latest events of the source are folded.
    last: usize,
}

impl QuerySubject {
    /// One script, over the `last` events of its source. 0 means all.
    pub fn script(script: &str, last: usize) -> QuerySubject {
        QuerySubject {
            history: History {
                passes: vec![Pass::whole_log(script)],
                has_shared_state: false,
                caveats: Vec::new(),
            },
            schema: None,
            failed_partitions: BTreeMap::new(),
            checkpoint: Position::START,
            first_missing: None,
            last,
        }
    }

    /// The states of a projection as of a position.
    ///
    /// # Errors
    /// Its earlier scripts are not available, or it has just been rebuilt, reset or deleted.
    pub async fn past_states(
        projections: &Projections,
        projection: Arc<Projection>,
        as_of: Position,
    ) -> Result<QuerySubject, Failure> {
        let store = projections.log.store().clone();
        let load = move || -> Result<QuerySubject, Failure> {
            let live = &projection.live;
            let mut failed_partitions = BTreeMap::new();
            if live.failed > 0 {
                failed_partitions = store.failed_partitions(projection.id, live.number)?;
            }
            Ok(QuerySubject {
                history: History::load(&store, &projection, &failed_partitions, as_of)?,
                schema: Some(projection.schema.clone().unwrap_or_default()),
                failed_partitions,
                checkpoint: live.checkpoint.position,
                first_missing: live.first_missing.filter(|first| *first <= as_of),
                last: 0,
            })
        };
        blocking(load).await
    }
}

/// What the stages of a query have in common.
struct Setup {
    projections: Arc<Projections>,
    reader: Reader,
    engine: Vec<Arc<EngineHost>>,
    /// The only partition to fold. It is `None` if one of several scripts needs all states.
    only: Option<String>,
}

/// The fold of one [`Pass`].
struct Stage {
    folder: Folder,
    feed: Feed,
    /// The partitions to fold. `None`: all.
    only: Option<Only>,
    /// It ends at the position of the query at the latest.
    pass: Pass,
}

impl Stage {
    fn position(&self) -> Position {
        self.feed.position().min(self.pass.through)
    }

    fn is_done(&self) -> bool {
        self.position() == self.pass.through
    }

    /// Folds pending events, up to the next one that is left out or at which a partition stops.
    async fn fold(&mut self, states: StateSource<'_>) -> Result<BatchOutcome<Folded>, Failure> {
        let pending = self.feed.pending();
        let first = Position::new(pending[0].position);
        let end = self.pass.next_exception(first);
        let events = &pending[..pending.partition_point(|event| event.position < end.get())];
        let options = Fold {
            only: self.only.clone(),
            blocked: self.pass.stopped_at(first),
            ..Fold::default()
        };
        Ok(self.folder.fold(events, &options, states).await?)
    }

    /// Omits the first pending event, as the projection did. It counts as missing, unless the script skips
    /// failed events or its partition is not folded.
    async fn leave_out(&mut self) -> Result<(), Failure> {
        let mut is_missing = self.folder.source().on_error() != OnError::Skip;
        if is_missing && let Some(only) = &self.only {
            let partition = self.folder.partition_of(&self.feed.pending()[0]).await?;
            is_missing = partition.is_none_or(|name| only.after.contains_key(&name));
        }
        if is_missing {
            self.feed.reject_next();
        }
        self.feed.consume(1);
        Ok(())
    }
}

impl Setup {
    /// Loads the script of a pass, and opens its source at the start of the pass, or at its `last` events.
    async fn open(&self, mut pass: Pass, as_of: Position, last: usize) -> Result<Stage, Failure> {
        let projections = &self.projections;
        let (folder, definition) = self.load(pass.script.to_string()).await?;
        pass.through = pass.through.min(as_of);
        if last > 0 {
            pass.after = before_last(projections, &self.reader, &definition, as_of, last).await?;
        }
        let feed = self.open_feed(&definition, pass.after).await?;

        // Fold only the requested partition, unless a shared state needs the events of all.
        let mut only = None;
        if let Some(resumed) = &pass.resumed {
            let after = resumed
                .iter()
                .filter(|(name, _)| self.only.as_ref().is_none_or(|only| only == *name))
                .map(|(name, through)| (name.clone(), through.get()))
                .collect();
            only = Some(Only { after });
        } else if let Some(name) = &self.only
            && !folder.source().bi_state
        {
            only = Some(Only {
                after: [(name.clone(), 0)].into(),
            });
        }
        Ok(Stage {
            folder,
            feed,
            only,
            pass,
        })
    }

    /// Loads a script into the engine. The definition has the source that the script describes.
    async fn load(&self, script: String) -> Result<(Folder, Definition), Failure> {
        let definition = Definition {
            query: script,
            ..Definition::default()
        };
        check_length(&definition)?;
        let define = Define {
            name: "query".to_owned(),
            script: definition.query.clone(),
            emit_enabled: true,
            deterministic: true,
            ..Define::default()
        };
        let folder = Folder::new(define, self.engine.clone(), Arc::default()).await?;
        check_categories(&self.projections, folder.source()).await?;
        let definition = definition.with_source(folder.source());
        Ok((folder, definition))
    }

    /// Opens the source of a definition. One partition may need only its own stream.
    async fn open_feed(&self, definition: &Definition, after: Position) -> Result<Feed, Failure> {
        let projections = &self.projections;
        let mut filter = definition.filter(projections.log.store())?;
        if let Some(partition) = self.only.clone() {
            let store = projections.log.store().clone();
            let owner = self.reader.principal(projections)?;
            filter = blocking(move || {
                filter.restrict_to_partition(&store, &owner, &partition)?;
                Ok::<_, Failure>(filter)
            })
            .await?;
        }
        Feed::open_filtered(projections, self.reader.clone(), filter, after, Kind::Scan).await
    }
}

/// A running query. Dropping it terminates its engine.
pub struct LiveQuery {
    stage: Stage,
    setup: Setup,
    /// The passes after that of `stage`.
    later: VecDeque<Pass>,
    /// The first missing event of the earlier stages, and the time that they waited for the budget.
    earlier_missing: Option<Position>,
    earlier_throttled: Duration,
    schema: Option<Arc<Schema>>,
    failed_partitions: FailedPartitions,
    checkpoint: Position,
    caveats: Vec<Caveat>,
    partition: Option<String>,
    as_of: Position,
    views: BTreeMap<String, View>,
    bytes: usize,
    started: Instant,
    _turn: EngineTurn,
}

impl LiveQuery {
    /// Starts to fold the events up to `as_of`, which this node must have applied, for one partition or all.
    /// The scripts read with the permissions of the caller.
    ///
    /// # Errors
    /// The script has an error.
    pub async fn begin(
        projections: &Arc<Projections>,
        caller: &Caller,
        turn: QueryTurn,
        subject: QuerySubject,
        partition: Option<String>,
        as_of: Position,
    ) -> Result<LiveQuery, Failure> {
        let mut later = VecDeque::from(subject.history.passes);
        let first = later.pop_front().expect("a subject has a pass");
        later.retain(|pass| pass.after < pass.through.min(as_of));
        let mut setup = Setup {
            projections: projections.clone(),
            reader: Reader::of_query(caller),
            engine: turn.0.engine(),
            only: None,
        };
        if !subject.history.has_shared_state {
            setup.only.clone_from(&partition);
        }

        let stage = setup.open(first, as_of, subject.last).await?;
        let schema = match subject.schema {
            Some(schema) => Some(schema),
            None => stage.folder.schema()?.map(Arc::new),
        };
        Ok(LiveQuery {
            stage,
            setup,
            later,
            earlier_missing: subject.first_missing,
            earlier_throttled: Duration::ZERO,
            schema,
            failed_partitions: subject.failed_partitions,
            checkpoint: subject.checkpoint,
            caveats: subject.history.caveats,
            partition,
            as_of,
            views: BTreeMap::new(),
            bytes: 0,
            started: Instant::now(),
            _turn: turn.0,
        })
    }

    /// Returns the columns and indexes of the states.
    pub fn schema(&self) -> Option<&Schema> {
        self.schema.as_deref()
    }

    /// Returns the position up to which everything is folded. The query is done when that is its `as_of`.
    pub fn position(&self) -> Position {
        if self.stage.is_done() && self.later.is_empty() {
            return self.as_of;
        }
        let starts = self.later.iter().map(|pass| pass.after);
        starts.fold(self.stage.position(), Position::min)
    }

    /// Returns the first event so far that is not in the states because it no longer exists, or was rejected or
    /// skipped by an operator.
    pub fn first_missing(&self) -> Option<Position> {
        let missing = self.stage.feed.first_missing(self.stage.position());
        missing.into_iter().chain(self.earlier_missing).min()
    }

    /// Returns the reasons why past states may differ from those that the projection had. They are complete only
    /// when the query is done.
    pub fn caveats(&self) -> &[Caveat] {
        &self.caveats
    }

    /// Folds the next batch.
    ///
    /// # Errors
    /// An event has failed, a limit is reached, or the caller may not read the source.
    pub async fn advance(&mut self) -> Result<(), Failure> {
        let throttled = self.earlier_throttled + self.stage.feed.throttled();
        if is_out_of_time(self.started, throttled)? {
            return Err(self.limit_exceeded(&format!("takes more than {} s", TIME_MAX.as_secs())));
        }
        if self.stage.is_done() {
            return self.start_next_stage().await;
        }
        let stage = &mut self.stage;
        stage.feed.fill(stage.pass.through).await?;
        let Some(next) = stage.feed.pending().first() else {
            return Ok(());
        };
        if stage.pass.left_out.contains(&Position::new(next.position)) {
            return stage.leave_out().await;
        }

        let outcome = stage.fold(StateSource::Memory(&self.views)).await?;
        let has_used_chance = match &outcome {
            BatchOutcome::Done(folded) => folded.has_used_chance,
            BatchOutcome::EventFailed(failure) => failure.has_used_chance,
        };
        if has_used_chance && !self.caveats.contains(&Caveat::NotDeterministic) {
            self.caveats.push(Caveat::NotDeterministic);
        }
        match outcome {
            BatchOutcome::Done(folded) => {
                self.stage.feed.consume(folded.outcomes.len());
                for change in folded.changes {
                    self.store_change(change)?;
                }
                Ok(())
            }
            BatchOutcome::EventFailed(failure) => self.handle_failed_event(&failure).await,
        }
    }

    /// Continues with the next pass, on the states of the previous one.
    async fn start_next_stage(&mut self) -> Result<(), Failure> {
        let Some(pass) = self.later.pop_front() else {
            return Ok(());
        };
        self.earlier_missing = self.first_missing();
        self.earlier_throttled += self.stage.feed.throttled();
        self.stage = self.setup.open(pass, self.as_of, 0).await?;
        Ok(())
    }

    /// Omits the first pending event if it may be skipped or rejected. Otherwise the query fails.
    async fn handle_failed_event(&mut self, failure: &EventFailure) -> Result<(), Failure> {
        let event = self.stage.feed.pending()[0].clone();
        let is_skipped = self.stage.folder.source().on_error() == OnError::Skip;
        let is_rejected = !is_skipped && self.stage.folder.should_reject(&event, failure);

        // No record says that the projection left this event out. If it has passed it, it may have folded it.
        if is_rejected || self.was_passed(&event).await? {
            self.stage.feed.reject_next();
        } else if !is_skipped {
            return Err(cannot_fold(&event, failure));
        }
        self.stage.feed.consume(1);
        Ok(())
    }

    /// True if the partition of an event has continued after it in the projection.
    async fn was_passed(&mut self, event: &Event) -> Result<bool, Failure> {
        let position = Position::new(event.position);
        if position > self.checkpoint {
            return Ok(false);
        }

        // The checkpoint also passes the events at which partitions are blocked.
        let partition = self.stage.folder.partition_of(event).await?;
        let is_blocked = self.failed_partitions.iter().any(|(name, failed)| {
            let may_own_event = partition.as_deref().is_none_or(|own| own == name.as_str());
            may_own_event && failed.through < position
        });
        Ok(!is_blocked)
    }

    /// Replaces the view of a partition, within the memory limit.
    fn store_change(&mut self, change: Change) -> Result<(), Failure> {
        let cost = |view: &View| STATE_OVERHEAD + change.partition.len() + bytes_of(view);
        if let Some(previous) = self.views.remove(&change.partition) {
            self.bytes -= cost(&previous);
        }
        let Some(view) = view_of(self.stage.folder.source(), &change) else {
            return Ok(());
        };
        self.bytes += cost(&view);
        if self.bytes > STATES_BYTES_MAX {
            let limit = format!("has more than {} MiB of states", STATES_BYTES_MAX >> 20);
            return Err(self.limit_exceeded(&limit));
        }

        // Copy the bytes, or each view would keep the engine's whole reply in memory.
        let state = Bytes::copy_from_slice(&view.state);
        let result = view.result.as_deref().map(Bytes::copy_from_slice);
        self.views.insert(change.partition, View { state, result });
        Ok(())
    }

    /// Removes and returns the next requested view, in the order of partition names.
    pub fn next_view(&mut self) -> Option<(String, View)> {
        match &self.partition {
            Some(partition) => self.views.remove_entry(partition),
            None => self.views.pop_first(),
        }
    }

    fn limit_exceeded(&self, limit: &str) -> Failure {
        let position = self.position();
        let end = self.as_of;
        Failure::QuotaExceeded(format!(
            "The query {limit}, at position {position} of {end}. A one-time projection has no such limit."
        ))
    }
}

fn cannot_fold(event: &Event, failure: &EventFailure) -> Failure {
    let message = format!(
        "{}@{} at position {} cannot be folded: {}",
        event.revision, event.stream, event.position, failure.reason
    );
    Failure::invalid("query", message)
}

/// Returns the position before the last events of a source. Sources are read forwards only, so this reads
/// increasingly long suffixes of the log.
async fn before_last(
    projections: &Arc<Projections>,
    reader: &Reader,
    definition: &Definition,
    end: Position,
    last: usize,
) -> Result<Position, Failure> {
    if last > LAST_MAX {
        return Err(Failure::invalid(
            "last",
            format!("request at most {LAST_MAX} events, or all of them"),
        ));
    }
    let mut length = last as u64;
    let started = Instant::now();
    let mut throttled = Duration::ZERO;
    while length < end.get().saturating_mul(4) {
        let after = Position::new(end.get().saturating_sub(length));
        let filter = definition.filter(projections.log.store())?;
        let mut feed =
            Feed::open_filtered(projections, reader.clone(), filter, after, Kind::Scan).await?;
        let mut latest = VecDeque::new();
        while feed.position() < end {
            if is_out_of_time(started, throttled + feed.throttled())? {
                return Err(Failure::QuotaExceeded(
                    "The last events were not found in time. Request fewer.".to_owned(),
                ));
            }
            feed.fill(end).await?;
            latest.extend(feed.pending().iter().map(|event| event.position));
            latest.drain(..latest.len().saturating_sub(last));
            feed.consume(feed.pending().len());
        }
        if latest.len() == last {
            return Ok(Position::new(latest[0] - 1));
        }
        throttled += feed.throttled();
        length *= 4;
    }
    Ok(Position::START)
}

/// True if a query has used up its time.
///
/// # Errors
/// [`Failure::Overloaded`] if it has been throttled for too long. It may succeed on a quieter node.
fn is_out_of_time(started: Instant, throttled: Duration) -> Result<bool, Failure> {
    if throttled > THROTTLED_MAX {
        return Err(Failure::Overloaded);
    }
    Ok(started.elapsed().saturating_sub(throttled) > TIME_MAX)
}
