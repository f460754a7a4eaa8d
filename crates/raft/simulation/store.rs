//! The event store, simulated: the real rules, records and chain hashes over
//! maps in memory.
//!
//! The durable state is that of the last flush, at an entry boundary. A crash reverts to it, and
//! everything but the records is rebuilt from them. A catch-up fills a second state, which replaces
//! the first.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use annals_core::cluster_version::{self, ClusterVersion, ClusterVersions};
use annals_core::decide::{Decision, Heads, decide};
use annals_core::projection::{self, Registry};
use annals_core::scavenge::Facts;
use annals_core::{
    Batch, Command, EventId, Head, Housekeeping, Metadata, Outcome, Position, Projection, Proposal,
    Registers, Revision, StreamName, Timestamp,
};
use annals_store::{ChainHash, Durable, Mark, PageLimit, Record, StoredViews};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;

use super::disk::{StateImage, StoredProjections, Totals};
use super::plan::Mutation;
use super::random::Random;
use super::world::World;
use crate::state::event_store::{CatchUp, EventStore};

/// A handle on the store of one node. Clones share it.
#[derive(Clone)]
pub(crate) struct SimulatedStore {
    shared: Arc<Shared>,
}

struct Shared {
    host: u64,
    world: Arc<World>,
    state: Mutex<StoreState>,
    random: Mutex<Random>,
}

/// The applied state.
#[derive(Clone, Default)]
struct StoreState {
    mark: Option<Mark>,
    records: Vec<Record>,
    totals: Totals,
    projections: StoredProjections,
    streams: BTreeMap<StreamName, Stream>,
    remembered: BTreeMap<(StreamName, EventId), Position>,
}

#[derive(Clone, Default)]
struct Stream {
    head: Head,
    positions: Vec<Position>,
    tombstone: Option<Position>,
}

impl StoreState {
    fn of(image: &StateImage) -> StoreState {
        let mut state = StoreState::default();
        for record in &image.records {
            state.add(record.clone());
        }
        assert_eq!(
            state.totals.chain, image.totals.chain,
            "a flushed state has the hash that it had"
        );
        state.totals = image.totals;
        state.projections = image.projections.clone();
        state.mark = image.mark.clone();
        state
    }

    fn tail(&self) -> Position {
        Position::new(self.records.len() as u64)
    }

    fn record(&self, at: Position) -> &Record {
        &self.records[usize::try_from(at.get() - 1).expect("as many as are in memory")]
    }

    fn add(&mut self, record: Record) {
        let name = record.stream_name();
        let stream = self.streams.entry(name.clone()).or_default();
        if record.revision() == Revision::TOMBSTONE {
            stream.head.tombstoned = true;
            stream.tombstone = Some(record.position());
        } else {
            stream.head.last = Some(record.revision());
            stream.positions.push(record.position());
        }
        if let Some(described) = name.described() {
            self.streams.entry(described).or_default().head.metadata =
                Metadata::parse(&record.data());
        }
        let raised = cluster_version::raised_by(
            name.as_str(),
            record.position(),
            record.id(),
            record.event_type(),
            &record.data(),
        );
        self.totals.raised_version = raised.or(self.totals.raised_version);
        self.remembered
            .insert((name, record.id()), record.position());
        self.totals.chain = self.totals.chain.then(&record);
        self.totals.time = record.created();
        self.records.push(record);
    }

    fn image(&self) -> StateImage {
        let projections = self.projections.clone();
        StateImage {
            mark: self.mark.clone(),
            records: self.records.clone(),
            totals: self.totals,
            projections,
        }
    }

    /// Applies a command's effects on projections.
    fn fold(&mut self, effects: projection::Effects) {
        let StoredProjections {
            registry, views, ..
        } = &mut self.projections;
        *registry = effects.registry.unwrap_or_else(|| registry.clone());
        for (id, number) in effects.removed {
            views.retain(|(of, generation, _), _| (*of, *generation) != (id.get(), number));
        }
        let Some(folded) = effects.folded else { return };
        for (partition, view) in folded.views {
            let key = (
                folded.projection.get(),
                folded.generation,
                partition.as_str().to_owned(),
            );
            match view {
                Some(view) => drop(views.insert(key, view.state)),
                None => drop(views.remove(&key)),
            }
        }
    }

    /// A seeded bug: decides a command without comparing the step's start with the generation's
    /// checkpoint.
    fn decide_anywhere(&mut self, proposal: &Proposal) -> Decision {
        let Command::Project(step) = &proposal.command else {
            unreachable!("asked for steps only")
        };
        let registry = self.projections.registry.clone();
        let moved = registry.iter().map(|projection| {
            let mut projection = Projection::clone(projection);
            if projection.id == step.projection && projection.live.number == step.generation {
                projection.live.checkpoint.position = step.after;
            }
            projection
        });
        self.projections.registry = Registry::new(registry.last_id(), moved.collect::<Vec<_>>());
        let Ok(decision) = decide(self, proposal);
        self.projections.registry = registry;
        decision
    }
}

impl Heads for StoreState {
    type Error = Infallible;

    fn tail(&self) -> Position {
        self.tail()
    }

    fn head(&self, stream: &StreamName) -> Result<Head, Infallible> {
        Ok(self
            .streams
            .get(stream)
            .map(|stream| stream.head.clone())
            .unwrap_or_default())
    }

    fn event_at(
        &self,
        stream: &StreamName,
        revision: Revision,
    ) -> Result<Option<(EventId, Position)>, Infallible> {
        let Some(stream) = self.streams.get(stream) else {
            return Ok(None);
        };
        let position = if revision == Revision::TOMBSTONE {
            stream.tombstone
        } else {
            usize::try_from(revision.get())
                .ok()
                .and_then(|index| stream.positions.get(index))
                .copied()
        };
        Ok(position.map(|position| (self.record(position).id(), position)))
    }

    fn remembered(
        &self,
        stream: &StreamName,
        id: EventId,
    ) -> Result<Option<(Revision, Position)>, Infallible> {
        // No simulation is as long as the window.
        let position = self.remembered.get(&(stream.clone(), id)).copied();
        Ok(position.map(|position| (self.record(position).revision(), position)))
    }

    fn newest_data(&self, stream: &StreamName) -> Result<Bytes, Infallible> {
        let last = self
            .streams
            .get(stream)
            .and_then(|stream| stream.positions.last());
        Ok(last.map_or_else(Bytes::new, |position| self.record(*position).data()))
    }

    fn last_node(&self) -> u64 {
        self.totals.last_node
    }

    // Scavenges and maintenance are not simulated. The store's own tests cover them.

    fn time(&self) -> Timestamp {
        self.totals.time
    }

    fn registers(&self) -> Registers {
        Registers {
            raised_version: self.totals.raised_version,
            ..Registers::default()
        }
    }

    fn projections(&self) -> Registry {
        self.projections.registry.clone()
    }

    fn event(&self, at: Position) -> Result<Facts, Infallible> {
        let record = self.record(at);
        let bytes = record.metadata_slice().len() + record.data_slice().len();
        Ok(Facts {
            stream: record.stream_name(),
            revision: record.revision(),
            created: record.created(),
            bytes: bytes as u64,
        })
    }
    fn id_and_type(&self, at: Position) -> Result<(EventId, String), Infallible> {
        let record = self.record(at);
        Ok((record.id(), record.event_type().to_owned()))
    }
}

/// A state as a reader finds it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct StoreView {
    pub(crate) tail: Position,
    pub(crate) chain: ChainHash,
}

impl SimulatedStore {
    /// The store that is on the disk of a host.
    pub(crate) fn open(world: &Arc<World>, host: u64, random: Random) -> SimulatedStore {
        let disk = world.disk(host);
        let mut state = StoreState::of(&disk.lock().state);
        if world.mutation == Some(Mutation::IdsForgottenAtRestart) {
            state.remembered.clear();
        }
        let shared = Shared {
            host,
            world: world.clone(),
            state: Mutex::new(state),
            random: Mutex::new(random),
        };
        SimulatedStore {
            shared: Arc::new(shared),
        }
    }

    /// The state as a reader sees it now.
    pub(crate) fn view(&self) -> StoreView {
        let state = self.shared.state.lock();
        StoreView {
            tail: state.tail(),
            chain: state.totals.chain,
        }
    }

    /// All projections with their views; none as long as the views are not whole.
    pub(crate) fn projections(&self) -> Option<StoredProjections> {
        let state = self.shared.state.lock();
        let applied = state.mark.as_ref().map_or(0, |mark| mark.index);
        // Where a node caught up says nothing about its views.
        let shown = StoredProjections {
            whole_from: 0,
            ..state.projections.clone()
        };
        (applied >= state.projections.whole_from).then_some(shown)
    }

    /// The mark that would be left by a crash.
    pub(crate) fn durable_mark(&self) -> Option<Mark> {
        self.shared
            .world
            .disk(self.shared.host)
            .lock()
            .state
            .mark
            .clone()
    }

    /// Returns the outcome that a proposal would have now.
    pub(crate) fn predict(&self, proposal: &Proposal) -> Outcome {
        let Ok(decision) = decide(&*self.shared.state.lock(), proposal);
        decision.outcome
    }

    fn make_durable(&self) {
        let Shared {
            host, world, state, ..
        } = &*self.shared;
        let image = state.lock().image();
        let mark = image.mark.clone();
        world.disk(*host).lock().state = image;
        if let Some(mark) = mark {
            world.oracle().flushed(*host, &mark);
        }
    }
}

impl EventStore for SimulatedStore {
    type CatchUp = SimulatedCatchUp;
    type Error = Infallible;

    fn apply(&self, mark: Mark, batch: Option<Batch>) -> Result<Vec<Outcome>, Infallible> {
        let Shared {
            host,
            world,
            state,
            random,
        } = &*self.shared;
        let mut outcomes = Vec::new();
        let mut made = Vec::new();
        let (chain, last_node) = {
            let mut state = state.lock();
            match &state.mark {
                Some(applied) if mark.index <= applied.index => return Ok(Vec::new()),
                Some(applied) => assert_eq!(
                    mark.index,
                    applied.index + 1,
                    "entries are applied without a gap"
                ),
                None => assert_eq!(mark.index, 0, "the first entry comes first"),
            }
            let raises = batch
                .iter()
                .flat_map(|batch| &batch.proposals)
                .any(|proposal| {
                    matches!(
                        &proposal.command,
                        Command::Housekeeping(Housekeeping::RaiseClusterVersion { to })
                            if *to > ClusterVersion::OLDEST
                    )
                });
            for (stamped, proposal) in batch.into_iter().flat_map(|batch| {
                batch
                    .proposals
                    .into_iter()
                    .map(move |proposal| (batch.stamped, proposal))
            }) {
                let stamped = match world.mutation {
                    Some(Mutation::ClockInApply) => super::clock(),
                    _ => stamped,
                };
                let is_early =
                    world.mutation == Some(Mutation::RuleObeyedEarly) && raises && host % 2 == 1;
                let is_raised = state.registers().cluster_version() > ClusterVersion::OLDEST;
                let stamped = if is_raised || is_early {
                    by_new_rule(stamped)
                } else {
                    stamped
                };
                let created: Timestamp = stamped.max(state.totals.time);
                let Ok(mut decision) = decide(&*state, &proposal);
                if let Command::Project(_) = &proposal.command {
                    match world.mutation {
                        Some(Mutation::StepWithoutCheckpoint) => {
                            decision = state.decide_anywhere(&proposal)
                        }
                        Some(Mutation::EmittedWithoutCheckpoint) => {
                            decision.events = state.decide_anywhere(&proposal).events;
                        }
                        _ => {}
                    }
                }
                if let Outcome::Node(id) = decision.outcome {
                    state.totals.last_node = id;
                }
                state.fold(
                    decision
                        .projections
                        .map(|effects| *effects)
                        .unwrap_or_default(),
                );
                for placed in decision.events {
                    let record = Record::encode(&placed, created, &mut BytesMut::new());
                    state.add(record.clone());
                    made.push((record, state.totals.chain));
                }
                outcomes.push(decision.outcome);
            }
            state.mark = Some(mark.clone());
            (state.totals.chain, state.totals.last_node)
        };
        world
            .oracle()
            .applied(*host, &mark, &made, chain, last_node, &outcomes);
        let ClusterVersions { log, newest, .. } = self.cluster_versions();
        if log > newest {
            world.oracle().fail(
                "rules",
                format!(
                    "h{host} supports cluster versions up to {newest} and applies version {log}"
                ),
            );
        }
        let (flush, torn) = {
            let mut random = random.lock();
            let flush = random.chance(world.plan.flush);
            (
                flush,
                world.mutation == Some(Mutation::DataBeforeMark) && random.chance(100),
            )
        };
        if flush {
            self.make_durable();
        }
        if torn {
            let before = self.durable_mark();
            self.make_durable();
            world.disk(*host).lock().state.mark = before;
        }
        Ok(outcomes)
    }

    /// Sometimes, and by the log alone: a run must be the same each time.
    fn try_apply(&self, mark: Mark, batch: Batch) -> Result<Option<Vec<Outcome>>, Infallible> {
        let is_at_hand = mark.index.is_multiple_of(2) && batch.proposals.len() == 1;
        is_at_hand
            .then(|| self.apply(mark, Some(batch)))
            .transpose()
    }

    fn mark(&self) -> Option<Mark> {
        self.shared.state.lock().mark.clone()
    }

    fn durable(&self) -> Result<Option<Durable>, Infallible> {
        let disk = self.shared.world.disk(self.shared.host);
        let disk = disk.lock();
        let in_memory;
        let image = match self.shared.world.mutation {
            Some(Mutation::PurgeBeforeDurable) => {
                in_memory = self.shared.state.lock().image();
                &in_memory
            }
            _ => &disk.state,
        };
        Ok(image.mark.clone().map(|mark| Durable {
            mark,
            position: Position::new(image.records.len() as u64),
            residue: residue(&image.totals, &image.projections.registry),
        }))
    }

    fn flush(&self) -> Result<Option<Mark>, Infallible> {
        self.make_durable();
        Ok(self.durable_mark())
    }

    fn tail(&self) -> Position {
        Position::new(self.shared.state.lock().records.len() as u64)
    }

    fn read_forward(&self, from: Position, limit: PageLimit) -> Result<Vec<Record>, Infallible> {
        let state = self.shared.state.lock();
        let skip = usize::try_from(from.get().saturating_sub(1)).expect("as many as are in memory");
        let count = limit.records.min(self.shared.world.plan.chunk);
        Ok(state
            .records
            .iter()
            .skip(skip)
            .take(count)
            .cloned()
            .collect())
    }

    fn stored_views(&self, after: &[u8], limit: PageLimit) -> Result<StoredViews, Infallible> {
        let state = self.shared.state.lock();
        let applied = state.mark.as_ref().map_or(0, |mark| mark.index);
        let from = applied.max(state.projections.whole_from);
        let stored = state
            .projections
            .views
            .iter()
            .map(|(key, value)| (to_stored(key), value.clone()));
        let count = limit.records.min(self.shared.world.plan.chunk);
        let mut views: Vec<_> = stored
            .filter(|(key, _)| key[..] > *after)
            .take(count + 1)
            .collect();
        let is_last = views.len() <= count;
        views.truncate(count);
        Ok(StoredViews {
            views,
            from,
            is_last,
        })
    }

    fn cluster_versions(&self) -> ClusterVersions {
        let Shared {
            host, world, state, ..
        } = &*self.shared;
        let newest = world.newest_cluster_version(*host);
        let state = state.lock();
        ClusterVersions {
            log: state.registers().cluster_version(),
            newest,
            is_log_empty: state.records.is_empty(),
        }
    }

    fn begin_catch_up(&self) -> Result<SimulatedCatchUp, CatchUpError> {
        let mut state = self.shared.state.lock().clone();
        if self.shared.world.mutation == Some(Mutation::IdsForgottenAtCatchUp) {
            state.remembered.clear();
        }
        Ok(SimulatedCatchUp {
            store: self.clone(),
            state,
            views: Pulled::Nothing,
        })
    }
}

/// The only rule of the next cluster version, which exists only here: events are created at whole seconds.
fn by_new_rule(stamped: Timestamp) -> Timestamp {
    Timestamp::from_ticks(
        stamped.ticks() / Timestamp::TICKS_PER_SECOND * Timestamp::TICKS_PER_SECOND,
    )
}

/// In the order of the keys.
fn to_stored((projection, generation, partition): &(u32, u32, String)) -> Bytes {
    let mut key = BytesMut::new();
    key.put_u32(*projection);
    key.put_u32(*generation);
    key.put_slice(partition.as_bytes());
    key.freeze()
}

fn from_stored(mut key: Bytes) -> Option<(u32, u32, String)> {
    let projection = key.try_get_u32().ok()?;
    let generation = key.try_get_u32().ok()?;
    Some((
        projection,
        generation,
        String::from_utf8(key.to_vec()).ok()?,
    ))
}

fn residue(totals: &Totals, registry: &Registry) -> Bytes {
    let mut out = BytesMut::new();
    out.put_slice(&totals.chain.to_bytes());
    out.put_u64_le(totals.time.ticks());
    out.put_u64_le(totals.last_node);
    out.put_slice(&registry.encode());
    out.freeze()
}

fn from_residue(mut bytes: &[u8]) -> Option<(Totals, Registry)> {
    if bytes.len() < 32 {
        return None;
    }
    let mut chain = [0; 16];
    bytes.copy_to_slice(&mut chain);
    let totals = Totals {
        chain: ChainHash::from_bytes(chain),
        time: Timestamp::from_ticks(bytes.get_u64_le()),
        last_node: bytes.get_u64_le(),
        raised_version: None,
    };
    Some((
        totals,
        Registry::decode(Bytes::copy_from_slice(bytes)).ok()?,
    ))
}

/// A replacement state that is being built.
pub(crate) struct SimulatedCatchUp {
    store: SimulatedStore,
    state: StoreState,
    views: Pulled,
}

/// The views that were pulled.
#[derive(PartialEq, Eq)]
enum Pulled {
    Nothing,
    Some,
    All,
}

/// After this error the catch-up must be dropped.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CatchUpError {
    #[error("what was pulled is no record")]
    Record,
    #[error("the record at position {0} does not follow")]
    DoesNotFollow(Position),
    #[error("the residue cannot be read")]
    Residue,
    #[error("what was pulled is no view, or views are missing")]
    View,
    #[error("the state stands at log index {applied}, not behind {mark}")]
    Outdated { applied: u64, mark: u64 },
}

impl CatchUp for SimulatedCatchUp {
    type Error = CatchUpError;

    fn position(&self) -> Position {
        self.state.tail()
    }

    fn lacks_stubs(&self, _: &[u8]) -> Result<bool, CatchUpError> {
        Ok(false)
    }

    fn reclaim(&mut self, _: Vec<Bytes>) -> Result<(), CatchUpError> {
        Ok(())
    }

    fn ingest(&mut self, records: Vec<Bytes>) -> Result<(), CatchUpError> {
        for bytes in records {
            let record = Record::from_bytes(bytes).map_err(|_| CatchUpError::Record)?;
            if record.position() != self.state.tail().next() {
                return Err(CatchUpError::DoesNotFollow(record.position()));
            }
            let forget = self.store.shared.world.mutation == Some(Mutation::IdsForgottenAtCatchUp);
            let key = (record.stream_name(), record.id());
            self.state.add(record);
            if forget {
                self.state.remembered.remove(&key);
            }
        }
        Ok(())
    }

    fn lacks_views(&self, residue: &[u8]) -> Result<bool, CatchUpError> {
        let (_, registry) = from_residue(residue).ok_or(CatchUpError::Residue)?;
        Ok(!registry.is_untouched() && self.views != Pulled::All)
    }

    fn take_views(&mut self, page: StoredViews) -> Result<(), CatchUpError> {
        let projections = &mut self.state.projections;
        if self.views == Pulled::Nothing {
            *projections = StoredProjections::default();
        }
        for (key, value) in page.views {
            projections
                .views
                .insert(from_stored(key).ok_or(CatchUpError::View)?, value);
        }
        projections.whole_from = projections.whole_from.max(page.from);
        self.views = if page.is_last {
            Pulled::All
        } else {
            Pulled::Some
        };
        Ok(())
    }

    fn finish(mut self, mark: Mark, bytes: &[u8]) -> Result<(), CatchUpError> {
        if self.lacks_views(bytes)? {
            return Err(CatchUpError::View);
        }
        let Shared {
            host, world, state, ..
        } = &*self.store.shared;
        let (totals, registry) = from_residue(bytes).ok_or(CatchUpError::Residue)?;
        self.state.projections.registry = registry;
        match world.mutation {
            Some(Mutation::ViewsForgottenAtCatchUp) => self.state.projections.views.clear(),
            Some(Mutation::ViewsShownEarly) => self.state.projections.whole_from = 0,
            _ => {}
        }
        world
            .oracle()
            .caught_up(*host, &mark, self.state.tail(), self.state.totals.chain);
        let last_node = match world.mutation {
            Some(Mutation::ResidueForgotten) => self.state.totals.last_node,
            _ => totals.last_node,
        };
        // The records determine the cluster version.
        self.state.totals = Totals {
            last_node,
            raised_version: self.state.totals.raised_version,
            ..totals
        };
        self.state.mark = Some(mark.clone());
        {
            let mut current = state.lock();
            if let Some(applied) = current
                .mark
                .as_ref()
                .filter(|applied| applied.index >= mark.index)
            {
                return Err(CatchUpError::Outdated {
                    applied: applied.index,
                    mark: mark.index,
                });
            }
            world.disk(*host).lock().state = self.state.image();
            *current = self.state;
        }
        world.oracle().flushed(*host, &mark);
        Ok(())
    }
}
