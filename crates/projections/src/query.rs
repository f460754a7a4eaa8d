//! Live queries: a script is folded on demand, in an engine of its own. Nothing is stored or emitted.
//!
//! Its clock and its random numbers follow from the events, so the same query has the same result.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_background::Kind;
use annals_core::Position;
use annals_core::projection::{Schema, View};
use annals_log::{Caller, Failure, blocking};
use annals_projector::messages::{Change, Define, Fold, OnError, Only};
use bytes::Bytes;

use crate::blame::{BatchOutcome, EventFailure};
use crate::changes::{check_categories, check_length};
use crate::definition::Definition;
use crate::engines::EngineTurn;
use crate::feed::Feed;
use crate::folder::Folder;
use crate::handle::Projections;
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

/// The permission to run one query.
pub struct QueryTurn(EngineTurn);

impl QueryTurn {
    /// Waits until the caller's account and the node may run another query. It is cancel safe.
    pub async fn take(projections: &Projections, caller: &Caller) -> QueryTurn {
        let account = run_as(caller);
        QueryTurn(projections.engines.query_turn(account.as_deref()).await)
    }
}

/// A running query. Dropping it terminates its engine.
pub struct LiveQuery {
    folder: Folder,
    schema: Option<Schema>,
    feed: Feed,
    options: Fold,
    partition: Option<String>,
    as_of: Position,
    views: BTreeMap<String, View>,
    bytes: usize,
    started: Instant,
    _turn: EngineTurn,
}

impl LiveQuery {
    /// Starts to fold the events up to `as_of`, which this node must have applied, for one partition or all.
    /// Unless `last` is 0, only that many of the latest events of the source are folded. The script reads with the
    /// permissions of the caller.
    ///
    /// # Errors
    /// The script has an error.
    pub async fn begin(
        projections: &Arc<Projections>,
        caller: &Caller,
        QueryTurn(turn): QueryTurn,
        script: String,
        partition: Option<String>,
        as_of: Position,
        last: usize,
    ) -> Result<LiveQuery, Failure> {
        let definition = Definition {
            query: script,
            ..Definition::default()
        };
        check_length(&definition)?;
        let reader = Reader::of_query(caller);
        let define = Define {
            name: "query".to_owned(),
            script: definition.query.clone(),
            emit_enabled: true,
            deterministic: true,
            ..Define::default()
        };
        let folder = Folder::new(define, turn.engine(), Arc::default()).await?;

        let schema = folder.schema()?;
        check_categories(projections, folder.source()).await?;

        // Open the source that the script has described. One partition may need only its own stream.
        let definition = definition.with_source(folder.source());
        let after = if last == 0 {
            Position::START
        } else {
            before_last(projections, &reader, &definition, as_of, last).await?
        };
        let mut filter = definition.filter(projections.log.store())?;
        if let Some(partition) = partition.clone() {
            let store = projections.log.store().clone();
            let owner = reader.principal(projections)?;
            filter = blocking(move || {
                filter.restrict_to_partition(&store, &owner, &partition)?;
                Ok::<_, Failure>(filter)
            })
            .await?;
        }
        let feed = Feed::open_filtered(projections, reader, filter, after, Kind::Scan).await?;

        // Fold only the requested partition, unless a shared state needs the events of all.
        let mut options = Fold::default();
        if let Some(name) = &partition
            && !folder.source().bi_state
        {
            options.only = Some(Only {
                after: [(name.clone(), 0)].into(),
            });
        }
        Ok(LiveQuery {
            folder,
            schema,
            feed,
            options,
            partition,
            as_of,
            views: BTreeMap::new(),
            bytes: 0,
            started: Instant::now(),
            _turn: turn,
        })
    }

    /// Returns the columns and indexes that the script declares.
    pub fn schema(&self) -> Option<&Schema> {
        self.schema.as_ref()
    }

    /// Returns the position up to which everything is folded.
    pub fn position(&self) -> Position {
        self.feed.position()
    }

    /// Returns the first event so far that the script did not receive because it no longer exists or was rejected.
    pub fn first_missing(&self) -> Option<Position> {
        self.feed.first_missing(self.position())
    }

    /// Folds the next batch.
    ///
    /// # Errors
    /// An event has failed, a limit is reached, or the caller may not read the source.
    pub async fn advance(&mut self) -> Result<(), Failure> {
        if is_out_of_time(self.started, self.feed.throttled())? {
            return Err(self.limit_exceeded(&format!("takes more than {} s", TIME_MAX.as_secs())));
        }
        self.feed.fill(self.as_of).await?;
        if self.feed.pending().is_empty() {
            return Ok(());
        }

        let states = StateSource::Memory(&self.views);
        match self
            .folder
            .fold(self.feed.pending(), &self.options, states)
            .await?
        {
            BatchOutcome::Done(folded) => {
                self.feed.consume(folded.outcomes.len());
                for change in folded.changes {
                    self.store_change(change)?;
                }
                Ok(())
            }
            BatchOutcome::EventFailed(failure) => self.handle_failed_event(&failure),
        }
    }

    /// Omits the first pending event if it may be skipped or rejected. Otherwise the query fails.
    fn handle_failed_event(&mut self, failure: &EventFailure) -> Result<(), Failure> {
        let event = &self.feed.pending()[0];
        if self.folder.source().on_error() != OnError::Skip {
            if !self.folder.should_reject(event, failure) {
                let message = format!(
                    "{}@{} at position {} cannot be folded: {}",
                    event.revision, event.stream, event.position, failure.reason
                );
                return Err(Failure::invalid("query", message));
            }
            self.feed.reject_next();
        }
        self.feed.consume(1);
        Ok(())
    }

    /// Replaces the view of a partition, within the memory limit.
    fn store_change(&mut self, change: Change) -> Result<(), Failure> {
        let cost = |view: &View| STATE_OVERHEAD + change.partition.len() + bytes_of(view);
        if let Some(previous) = self.views.remove(&change.partition) {
            self.bytes -= cost(&previous);
        }
        let Some(view) = view_of(self.folder.source(), &change) else {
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
