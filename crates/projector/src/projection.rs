//! Folds batches of events for one projection.
//!
//! # Invariants
//! - The output of a batch depends only on its events and on the states before it. Any split of a
//!   source into batches produces the same states and emitted events.
//! - A failure discards the script and all cached states. The next batch defines the script again,
//!   so the failed batch leaves no trace, not even in global variables.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::cpu_limit::thread_cpu_time;
use crate::engine::FoldError;
use crate::messages::{
    Change, Define, Event, EventKind, Failed, Fold, Folded, Handling, LogLine, Outcome,
    PartitionResult, Partitions, Problem, ProblemKind, Source, StoredState,
};
use crate::script::Script;
use crate::states::{StateForm, States, text, untransformed_result};

/// The default limit on the combined size of a partition's state and result.
const STATE_BYTES_MAX: u64 = 16 << 20;
/// The maximum nesting depth of arrays and objects in a state. Clients cannot decode deeper values.
const STATE_LEVELS_MAX: usize = 64;
/// Equals the limit on stream names, so that every stream can be a partition.
const PARTITION_BYTES_MAX: usize = 512;
/// A batch ends once it has produced this much output, so that its response fits into a frame.
const OUTPUT_BYTES_MAX: u64 = 8 << 20;
/// The minimum size estimate for a state that the script holds as an object, until it is
/// serialized.
const LIVE_STATE_BYTES: usize = 64;
/// Larger states remain objects only within a batch: an object needs about ten times the memory of
/// its JSON.
const LIVE_BETWEEN_BATCHES_BYTES_MAX: usize = 4096;
/// The limits of a *run*: the events that are routed before the first of them is folded, so that
/// their missing states can be loaded in one request. Whatever `partitionBy` parses stays in memory
/// until the run ends.
const RUN_EVENTS_MAX: usize = 1000;
const RUN_BYTES_MAX: usize = 256 << 10;
const LOG_LINES_MAX: usize = 100;

/// Give `partitionBy` and the handlers different random sequences for the same event.
const ROUTING_SALT: u32 = 1;
const HANDLER_SALT: u32 = 0;

/// The name of the partition that holds the shared state.
const SHARED: &str = "";

pub(crate) struct Projection {
    definition: Define,
    source: Source,
    types: HashSet<String>,
    /// `None` after a failure.
    script: Option<Script>,
    states: States,
}

/// The routing decision for one event.
enum Route {
    /// The projection does not select the event.
    PassOver,
    /// The event belongs to this partition, which is excluded from the batch.
    Hold(String),
    /// The event is folded into this partition.
    Fold(String),
    /// Routing failed. The partition is included if it is known.
    Fail(Option<String>, Problem),
}

impl Projection {
    pub(crate) fn define(definition: Define) -> Result<Self, Problem> {
        let (script, source) = Script::define(&definition)?;
        let types = source.event_types.iter().cloned().collect();
        Ok(Projection {
            definition,
            source,
            types,
            script: Some(script),
            states: States::default(),
        })
    }

    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    pub(crate) fn fold<E>(
        &mut self,
        fold: &Fold,
        load: impl FnMut(&[String]) -> Result<Vec<StoredState>, E>,
    ) -> Result<Folded, FoldError<E>> {
        // Take the script, so that it is dropped if the batch fails.
        let script = match self.script.take() {
            Some(script) => script,
            None => match Script::define(&self.definition) {
                Ok((script, _source)) => script,
                Err(problem) => return Err(failed(0, None, problem)),
            },
        };

        let cpu_time = thread_cpu_time();
        let has_every_result = self.source.every_result || fold.every_result;
        let batch = Folding {
            projection: self,
            script: &script,
            fold,
            blocked: fold.blocked.iter().map(String::as_str).collect(),
            load,
            started: Instant::now(),
            output_bytes: 0,
            touched: Vec::new(),
            folded: Folded {
                has_every_result,
                ..Folded::default()
            },
        };
        let mut folded = match batch.run() {
            Ok(folded) => folded,
            Err(mut error) => {
                if let FoldError::Failed(failure) = &mut error {
                    failure.has_used_chance = script.has_used_chance();
                }
                self.states = States::default();
                return Err(error);
            }
        };

        // The batch succeeded. Record its cost, and keep the script for the next one.
        let used = thread_cpu_time().saturating_sub(cpu_time);
        folded.cpu_micros = u64::try_from(used.as_micros()).unwrap_or(u64::MAX);
        folded.has_used_chance = script.has_used_chance();
        self.script = Some(script);
        Ok(folded)
    }

    pub(crate) fn forget(&mut self, partitions: &[String]) {
        let slots: Vec<_> = partitions
            .iter()
            .filter_map(|partition| self.states.remove(partition))
            .collect();
        let Some(script) = &self.script else { return };
        if slots.iter().any(|slot| script.forget_live(*slot).is_err()) {
            self.forget_all();
        }
    }

    pub(crate) fn forget_all(&mut self) {
        self.script = None;
        self.states = States::default();
    }

    /// True if the partitions share a state in addition to their own. Without partitions, the two
    /// are stored as one state.
    fn has_shared_state(&self) -> bool {
        self.source.bi_state && self.source.partitions() != Partitions::None
    }

    /// Checks a state and its result against the limits on size and nesting depth.
    fn check_state(&self, partition: &str, state: &[u8], result: &[u8]) -> Result<(), Problem> {
        let bytes = (state.len() + result.len()) as u64;
        let bytes_max = self.definition.state_bytes_max.unwrap_or(STATE_BYTES_MAX);
        if bytes > bytes_max {
            let text = format!(
                "The state size of projection '{}' in partition '{partition}' is {} bytes which exceeds the \
                 configured MaxProjectionStateSize of {} bytes.",
                self.definition.name,
                with_commas(bytes),
                with_commas(bytes_max)
            );
            return Err(Problem::new(ProblemKind::State, text));
        }

        // Each level takes two bytes, so short values need no scan.
        let is_too_deep = |json: &[u8]| {
            json.len() > 2 * STATE_LEVELS_MAX
                && annals_json::nesting_levels(json) > STATE_LEVELS_MAX
        };
        if is_too_deep(state) || is_too_deep(result) {
            let text = format!(
                "the state of partition '{partition}' has more than {STATE_LEVELS_MAX} levels"
            );
            return Err(Problem::new(ProblemKind::State, text));
        }
        Ok(())
    }
}

/// A batch that is being folded.
struct Folding<'a, L> {
    projection: &'a mut Projection,
    script: &'a Script,
    fold: &'a Fold,
    blocked: HashSet<&'a str>,
    load: L,
    started: Instant,
    output_bytes: u64,
    /// The slots of the partitions that this batch has folded into, in order of first use.
    touched: Vec<usize>,
    folded: Folded,
}

impl<E, L: FnMut(&[String]) -> Result<Vec<StoredState>, E>> Folding<'_, L> {
    fn run(mut self) -> Result<Folded, FoldError<E>> {
        // Fold events until all are processed or the batch reaches a limit.
        while self.folded.outcomes.len() < self.fold.events.len() && !self.is_full() {
            self.fold_run()?;
        }

        // Serialize the changed states. They can be evicted only after that.
        self.finish()?;
        for slot in self.projection.states.evict() {
            self.script
                .forget_live(slot)
                .map_err(|problem| failed(0, None, problem))?;
        }
        Ok(self.folded)
    }

    /// Routes the next run of events, and folds them.
    fn fold_run(&mut self) -> Result<(), FoldError<E>> {
        let first = self.folded.outcomes.len();
        let routes = self.routes(first);
        for (at, route) in routes.iter().enumerate() {
            let index = first + at;
            let outcome = match route {
                Route::PassOver => Outcome::default(),
                Route::Hold(partition) => Outcome {
                    handling: Handling::Held.into(),
                    partition: partition.clone(),
                    ..Outcome::default()
                },
                Route::Fold(partition) => {
                    self.load_states(&routes[at..], partition)?;
                    let folded = self.fold_event(index, partition);
                    folded.map_err(|problem| failed(index, Some(partition.clone()), problem))?
                }
                Route::Fail(partition, problem) => {
                    return Err(failed(index, partition.clone(), problem.clone()));
                }
            };
            self.folded.outcomes.push(outcome);
            if self.is_full() {
                break;
            }
        }

        // Free what `partitionBy` has parsed during this run.
        if self.projection.source.partitions() == Partitions::Custom {
            self.script
                .forget_events()
                .map_err(|problem| failed(first, None, problem))?;
        }
        Ok(())
    }

    /// True if results are computed after each event instead of at the end of the batch. That is
    /// necessary if every result is reported, or if results depend on the shared state, which later
    /// events change.
    fn has_result_for_each_event(&self) -> bool {
        let source = &self.projection.source;
        let depends_on_shared_state = self.projection.has_shared_state() && source.transforms_state;
        source.produces_results && (self.folded.has_every_result || depends_on_shared_state)
    }

    /// True if the batch must end before its next event. A batch always processes at least one.
    fn is_full(&self) -> bool {
        if self.folded.outcomes.is_empty() {
            return false;
        }
        let bytes_max = self
            .fold
            .output_bytes_max
            .unwrap_or(OUTPUT_BYTES_MAX)
            .min(OUTPUT_BYTES_MAX);
        self.output_bytes >= bytes_max
            || self.projection.states.is_full()
            || self.is_over(self.started.elapsed())
    }

    /// True if `time` reaches the time limit of the batch.
    fn is_over(&self, time: Duration) -> bool {
        self.fold
            .micros_max
            .is_some_and(|micros| time >= Duration::from_micros(micros))
    }

    /// Routes one run of events, starting at index `first`. A failure is the last route of its run.
    fn routes(&self, first: usize) -> Vec<Route> {
        let mut routes = Vec::new();
        let mut bytes = 0;
        let started = Instant::now();
        let remaining = self.fold.events.iter().enumerate().skip(first);
        for (index, event) in remaining.take(RUN_EVENTS_MAX) {
            let route = self.route(index, event);
            let has_failed = matches!(route, Route::Fail(..));
            routes.push(route);
            bytes += event.data.len() + event.metadata.len();
            if has_failed || bytes > RUN_BYTES_MAX {
                break;
            }

            // `partitionBy` may be slow. Give it a quarter of the time limit, and leave the rest to
            // the handlers. The clock is read only for every fourth event.
            if index % 4 == 3 && self.is_over(started.elapsed() * 4) {
                break;
            }
        }
        routes
    }

    fn route(&self, index: usize, event: &Event) -> Route {
        // Select the event. One that is labelled as JSON but is malformed is ignored.
        let Projection { source, types, .. } = &*self.projection;
        let is_wanted = match event.kind() {
            EventKind::Recorded => {
                let has_handler = source.all_events || types.contains(&event.r#type);
                has_handler && !event.is_malformed()
            }
            EventKind::SoftDeleted | EventKind::Tombstoned => source.handles_deletions,
        };
        if !is_wanted {
            return Route::PassOver;
        }

        // Determine its partition.
        let partition = match source.partitions() {
            Partitions::None => String::new(),
            Partitions::ByStream => stream_partition(event),
            Partitions::Custom => {
                let chosen = self
                    .script
                    .set_event(event, ROUTING_SALT)
                    .and_then(|()| self.script.partition(index));
                match chosen {
                    Ok(Some(partition)) => partition,
                    Ok(None) => return Route::PassOver,
                    Err(problem) => return Route::Fail(None, problem),
                }
            }
        };

        // Validate the name, which may come from the script.
        if partition.len() > PARTITION_BYTES_MAX {
            let text = format!(
                "the partition name has {} bytes; the limit is {PARTITION_BYTES_MAX}",
                partition.len()
            );
            return Route::Fail(None, Problem::new(ProblemKind::Partition, text));
        }
        if partition == SHARED && self.projection.has_shared_state() {
            let text = "the partition '' is reserved for the shared state";
            return Route::Fail(Some(partition), Problem::new(ProblemKind::Partition, text));
        }
        if self.holds(&partition, event) {
            Route::Hold(partition)
        } else {
            Route::Fold(partition)
        }
    }

    /// True if the request excludes this event of this partition from the batch.
    fn holds(&self, partition: &str, event: &Event) -> bool {
        // The partition has failed at an earlier event.
        if self.blocked.contains(partition) {
            return true;
        }

        // During a catch-up, only the listed partitions are folded, each after its own position.
        if let Some(only) = &self.fold.only {
            let Some(folded_through) = only.after.get(partition) else {
                return true;
            };
            if event.position <= *folded_through {
                return true;
            }
        }

        // Another engine may own the partition. All processes of one build compute the same hash.
        let Some(shard) = self.fold.shard else {
            return false;
        };
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(partition);
        let owner = hash.checked_rem(shard.count.into());
        owner != Some(shard.index.into())
    }

    /// Ensures that the state of `partition` is cached, and also the shared state if there is one.
    /// If a request is necessary, it prefetches the states for the `upcoming` routes.
    fn load_states(&mut self, upcoming: &[Route], partition: &str) -> Result<(), FoldError<E>> {
        if !self.is_cached(partition) {
            self.request_states(partition, upcoming)?;
        }
        // The caller only has to return the first state of a request, so this can take a second one.
        if self.projection.has_shared_state() && !self.is_cached(SHARED) {
            self.request_states(SHARED, upcoming)?;
        }
        Ok(())
    }

    /// Requests uncached states from the caller. On success, at least `required` is cached.
    fn request_states(&mut self, required: &str, upcoming: &[Route]) -> Result<(), FoldError<E>> {
        // List the partitions in the order in which they are needed.
        let mut needed = vec![required];
        if self.projection.has_shared_state() {
            needed.push(SHARED);
        }
        for route in upcoming {
            if let Route::Fold(partition) = route {
                needed.push(partition);
            }
        }

        // Request each uncached one once.
        let mut requested = HashSet::new();
        let mut partitions = Vec::new();
        for partition in needed {
            if !self.is_cached(partition) && requested.insert(partition) {
                partitions.push(partition.to_owned());
            }
        }
        let requested_at = Instant::now();
        let states = (self.load)(&partitions).map_err(FoldError::Load)?;

        // The wait does not count towards the time limit: a slow disk must not shrink batches.
        self.started += requested_at.elapsed();

        // Cache the response. A state that was not requested could overwrite a newer one.
        let result_is_state = !self.projection.source.transforms_state;
        for state in states {
            let json = state.state.as_deref().unwrap_or_default();
            let is_utf8 = std::str::from_utf8(json).is_ok();
            if is_utf8 && requested.contains(state.partition.as_str()) {
                self.projection.states.insert(state, result_is_state);
            }
        }
        if !self.is_cached(required) {
            return Err(FoldError::Lacking(required.to_owned()));
        }
        Ok(())
    }

    fn is_cached(&self, partition: &str) -> bool {
        self.projection.states.slot(partition).is_some()
    }

    /// Folds the event at `index` into a partition whose state is cached.
    fn fold_event(&mut self, index: usize, partition: &str) -> Result<Outcome, Problem> {
        let event = &self.fold.events[index];
        let slot = self.slot(partition);
        self.script.set_event(event, HANDLER_SALT)?;

        // Run the handler, and cache the states that it returns.
        let previous = &self.projection.states.entry(slot).state;
        let is_new = matches!(previous, StateForm::None);
        let origin = previous.origin();
        let state = match event.kind() {
            EventKind::Recorded if self.projection.has_shared_state() => {
                let shared_slot = self.slot(SHARED);
                let shared_origin = self.projection.states.entry(shared_slot).state.origin();
                let states = [(slot, origin), (shared_slot, shared_origin)];
                let [state, shared_state] = self.script.fold_shared(states, partition, index)?;
                self.keep(shared_slot, index, shared_state)?;
                state
            }
            EventKind::Recorded => self.script.fold(slot, origin, partition, index)?,
            EventKind::SoftDeleted | EventKind::Tombstoned => {
                let is_soft = event.kind() == EventKind::SoftDeleted;
                self.script
                    .fold_deletion(slot, origin, partition, is_soft)?
            }
        };
        self.keep(slot, index, state)?;

        // Collect what the handler has emitted and logged.
        let outbox = self.script.take_outbox();
        self.output_bytes += outbox.emitted_bytes as u64;
        self.log(index, outbox.log);

        let result = self.result_after_event(slot)?;
        Ok(Outcome {
            handling: Handling::Folded.into(),
            partition: partition.to_owned(),
            is_new_partition: is_new,
            emitted: outbox.emitted,
            result,
        })
    }

    fn slot(&self, partition: &str) -> usize {
        self.projection
            .states
            .slot(partition)
            .expect("states are loaded before an event is folded")
    }

    /// Caches the state after the event at `index`. `state` is its JSON, or `None` if the script
    /// holds it as an object.
    fn keep(&mut self, slot: usize, index: usize, state: Option<String>) -> Result<(), Problem> {
        if let Some(json) = &state {
            let partition = &self.projection.states.entry(slot).partition;
            self.projection
                .check_state(partition, json.as_bytes(), &[])?;
        }

        // The size of a live state is unknown until it is serialized, so use the last known size.
        let entry = self.projection.states.use_entry(slot);
        let bytes = match (&state, &entry.state) {
            (Some(json), _) => json.len(),
            (None, StateForm::Json(json)) => json.len(),
            (None, StateForm::Live | StateForm::None) => entry.counted_bytes.max(LIVE_STATE_BYTES),
        };
        entry.state = match state {
            None => StateForm::Live,
            Some(json) if json == "null" => StateForm::None,
            Some(json) => StateForm::Json(Bytes::from(json)),
        };

        // A state is reported once per batch, so its new size replaces the one counted before.
        self.output_bytes = self.output_bytes + bytes as u64 - entry.counted_bytes as u64;
        entry.counted_bytes = bytes;

        // Remember the partition for `finish`.
        if entry.last_event.is_none() {
            self.touched.push(slot);
        }
        entry.last_event = Some(u32::try_from(index).expect("a frame has fewer than 2^32 events"));
        Ok(())
    }

    fn log(&mut self, index: usize, lines: Vec<String>) {
        for text in lines {
            if self.folded.log.len() < LOG_LINES_MAX {
                self.folded.log.push(LogLine {
                    event: index as u32,
                    text,
                });
            } else {
                self.folded.log_lines_dropped += 1;
            }
        }
    }

    /// Updates the result of a partition after an event, if results are computed per event. Returns
    /// it if it has changed and every result is reported.
    fn result_after_event(&mut self, slot: usize) -> Result<Option<PartitionResult>, Problem> {
        if !self.has_result_for_each_event() {
            return Ok(None);
        }
        let state = self.state_json(slot)?;
        let result = self.result(slot, &state)?;
        let entry = self.projection.states.use_entry(slot);
        let has_changed = entry.result != result;
        entry.result.clone_from(&result);
        if !(has_changed && self.folded.has_every_result) {
            return Ok(None);
        }
        self.output_bytes += result.as_ref().map_or(0, Bytes::len) as u64;
        Ok(Some(PartitionResult { json: result }))
    }

    /// Returns the JSON of a cached state, serializing it if the script holds it as an object.
    fn state_json(&self, slot: usize) -> Result<Bytes, Problem> {
        let entry = self.projection.states.entry(slot);
        match &entry.state {
            StateForm::Json(json) => Ok(json.clone()),
            StateForm::Live => self
                .script
                .write_live(slot, entry.counted_bytes)
                .map(Bytes::from),
            StateForm::None => Ok(Bytes::from_static(b"null")),
        }
    }

    /// Computes the result of a partition from its state. Returns `None` if it has no result.
    fn result(&self, slot: usize, state: &Bytes) -> Result<Option<Bytes>, Problem> {
        let entry = self.projection.states.entry(slot);
        let is_removed = matches!(entry.state, StateForm::None);
        if is_removed || !self.projection.source.transforms_state {
            return Ok(untransformed_result(state));
        }

        // Run `transformBy` and `filterBy`, which also see the shared state.
        let shared = if self.projection.has_shared_state() {
            Some(self.state_json(self.slot(SHARED))?)
        } else {
            None
        };
        let result = self.script.result(text(state), shared.as_ref().map(text))?;
        let result = result.filter(|json| json != "null").map(Bytes::from);

        let result_json = result.as_deref().unwrap_or_default();
        self.projection
            .check_state(&entry.partition, state, result_json)?;
        Ok(result)
    }

    /// Adds the changed states and their results to the output of the batch.
    fn finish(&mut self) -> Result<(), FoldError<E>> {
        for slot in std::mem::take(&mut self.touched) {
            let entry = self.projection.states.entry(slot);
            let last_event = entry
                .last_event
                .expect("`keep` sets it for each touched slot");
            let partition = entry.partition.clone();
            match self.change(slot, last_event, &partition) {
                Ok(Some(change)) => self.folded.changes.push(change),
                Ok(None) => {}
                Err(problem) => return Err(failed(last_event as usize, Some(partition), problem)),
            }
        }
        Ok(())
    }

    /// Completes the batch for one partition. Returns `None` if the caller already has both its
    /// state and its result.
    fn change(
        &mut self,
        slot: usize,
        last_event: u32,
        partition: &str,
    ) -> Result<Option<Change>, Problem> {
        // A live state is serialized only now, so its limits have not been checked yet.
        let json = self.state_json(slot)?;
        if matches!(self.projection.states.entry(slot).state, StateForm::Live) {
            self.projection.check_state(partition, &json, &[])?;
            if json.len() > LIVE_BETWEEN_BATCHES_BYTES_MAX {
                self.script.forget_live(slot)?;
                self.projection.states.use_entry(slot).state = StateForm::Json(json.clone());
            }
        }

        // Compute the result, unless that was done after each event. The shared state has none.
        let is_shared = partition == SHARED && self.projection.has_shared_state();
        let has_result = self.projection.source.produces_results && !is_shared;
        if has_result && !self.has_result_for_each_event() {
            let result = self.result(slot, &json)?;
            self.projection.states.use_entry(slot).result = result;
        }

        // Compare the state and the result with what the caller has stored.
        let entry = self.projection.states.entry(slot);
        let state = match entry.state {
            StateForm::None => None,
            StateForm::Live | StateForm::Json(_) => Some(json),
        };
        let result = if has_result && entry.result != entry.stored_result {
            Some(PartitionResult {
                json: entry.result.clone(),
            })
        } else {
            None
        };
        let has_changed = entry.stored != state || result.is_some();
        let transformed = if self.projection.source.transforms_state {
            entry.result.clone()
        } else {
            None
        };

        // The next batch is compared with this one.
        self.projection.states.store(slot, state.clone());
        if !has_changed {
            return Ok(None);
        }
        Ok(Some(Change {
            partition: partition.to_owned(),
            state: state.unwrap_or_default(),
            result,
            last_event,
            transformed,
        }))
    }
}

fn failed<E>(event: usize, partition: Option<String>, problem: Problem) -> FoldError<E> {
    FoldError::Failed(Failed {
        event: event as u32,
        partition,
        problem,
        has_used_chance: false,
    })
}

/// Returns the partition of an event under `foreachStream()`. A link belongs to the stream that holds
/// it, not to its target, and a stream's metadata belongs to that stream.
fn stream_partition(event: &Event) -> String {
    match &event.category_stream {
        Some(stream) => stream.clone(),
        None => event
            .stream
            .strip_prefix("$$")
            .unwrap_or(&event.stream)
            .to_owned(),
    }
}

/// Formats a number with thousands separators, as KurrentDB does in its messages.
fn with_commas(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}
