//! Projections over the streams that clients write to.
//!
//! Twelve projections count, link, emit, share a state, loop, throw, or run inline ([`scripts`]).
//! Meanwhile, one task disables, enables, updates, resets and rebuilds them, and others read their
//! states from all nodes: locally, linearizably, and after waiting for an append ([`keeper`]).
//!
//! After the last fault they are released, which means that they are no longer modified. After the
//! last append, the states on every node must include all events.

mod calls;
mod keeper;
mod scripts;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annals_checker::history::{
    Direction, Mode, NodeNumber, Projection, ProjectionStep, Record, Released, Script, Target,
};
use anyhow::{Context as _, Result, bail, ensure};
use rand::rngs::StdRng;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::scripts::Style;
use crate::calls::{Query, Terms, query};
use crate::wire::Wire;
use crate::{Endpoints, Recorder};

/// The load of projections.
#[derive(Clone, Copy, Debug)]
pub struct ProjectionPlan {
    /// The seed of everything random.
    pub seed: u64,
    /// The longest wait for a response.
    pub timeout: Duration,
    /// The longest wait for a connection.
    pub connect_timeout: Duration,
    /// Tasks that read states, one read after the other.
    pub readers: u64,
    /// The pause of each between two reads, on average.
    pub read_every: Duration,
    /// The pause between two changes of a projection, on average.
    pub change_every: Duration,
}

impl Default for ProjectionPlan {
    fn default() -> Self {
        ProjectionPlan {
            seed: 1,
            timeout: Duration::from_secs(3),
            connect_timeout: Duration::from_secs(1),
            readers: 6,
            read_every: Duration::from_millis(60),
            change_every: Duration::from_secs(4),
        }
    }
}

/// The longest time that creating a projection may take.
const CREATING: Duration = Duration::from_secs(20);

/// The pause after a call that failed.
const PAUSE: Duration = Duration::from_millis(100);

/// Events of a page.
const PAGE: u64 = 2_000;

/// A projection that takes part.
struct Projecting {
    number: u32,
    script: Script,
    /// Up to this position its script returns from every event.
    spared: AtomicU64,
    style: Style,
    /// Held during an update, so that an earlier script does not overtake the last one.
    updating: tokio::sync::Mutex<()>,
}

impl Projecting {
    fn name(&self) -> &str {
        &self.script.name
    }

    /// Its script, in JavaScript.
    fn source(&self) -> String {
        scripts::source(
            &self.script,
            self.style,
            self.spared.load(Ordering::Relaxed),
            0,
        )
    }
}

/// The state that all projections of a run share.
struct Shared {
    plan: ProjectionPlan,
    endpoints: Endpoints,
    recorder: Recorder,
}

impl Shared {
    fn record(&self, projection: &Projecting, step: ProjectionStep) {
        self.recorder.record(Record::Projection(Projection {
            projection: projection.number,
            step,
        }));
    }

    /// Makes a call to a node that may be faulty.
    async fn ask<T, F>(&self, node: NodeNumber, call: impl FnOnce(Wire) -> F) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.ask_within(self.plan.timeout, node, call).await
    }

    async fn ask_within<T, F>(
        &self,
        timeout: Duration,
        node: NodeNumber,
        call: impl FnOnce(Wire) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let wire = Wire::connect(&self.endpoints, node, self.plan.connect_timeout, None).await;
        let wire = wire.inspect_err(|_| self.endpoints.silent(node))?;
        tokio::time::timeout(timeout, call(wire))
            .await
            .context("no answer in time")?
    }

    /// Makes a call to one node after the other until it succeeds. A node that does not answer soon may be
    /// faulty, and is abandoned.
    async fn insist<T, F>(
        &self,
        rng: &mut StdRng,
        deadline: Instant,
        call: impl Fn(Wire) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        self.try_nodes(rng, deadline, || self.plan.timeout, call)
            .await
    }

    /// Like [`Self::insist`], while no fault is active: a node has until the deadline to answer. It is only
    /// slow then, and another one would have to begin the work again.
    async fn complete<T, F>(
        &self,
        rng: &mut StdRng,
        deadline: Instant,
        call: impl Fn(Wire) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let remaining = || deadline.saturating_duration_since(Instant::now());
        self.try_nodes(rng, deadline, remaining, call).await
    }

    async fn try_nodes<T, F>(
        &self,
        rng: &mut StdRng,
        deadline: Instant,
        attempt_timeout: impl Fn() -> Duration,
        call: impl Fn(Wire) -> F,
    ) -> Result<T>
    where
        F: Future<Output = Result<T>>,
    {
        let mut last = None;
        loop {
            last = self.endpoints.choose_other(last, rng);
            let result = match last {
                Some(node) => self.ask_within(attempt_timeout(), node, &call).await,
                None => bail!("there is no node"),
            };
            match result {
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(_) => tokio::time::sleep(PAUSE).await,
                Ok(answer) => return Ok(answer),
            }
        }
    }
}

/// Running projections. Dropping this value leaves them unchanged.
pub struct Projections {
    shared: Arc<Shared>,
    projections: Vec<Arc<Projecting>>,
    released: watch::Sender<bool>,
    changing: JoinSet<()>,
    mending: JoinSet<()>,
    reading: JoinSet<()>,
}

impl Projections {
    /// Creates the projections, before there is any event for them.
    ///
    /// # Errors
    /// One could not be created.
    pub async fn start(
        plan: ProjectionPlan,
        endpoints: &Endpoints,
        recorder: &Recorder,
    ) -> Result<Projections> {
        let shared = Arc::new(Shared {
            plan,
            endpoints: endpoints.clone(),
            recorder: recorder.clone(),
        });
        let mut projections = Vec::new();
        for (number, (script, style)) in (0..).zip(scripts::all()) {
            let projecting = Arc::new(Projecting {
                number,
                script,
                spared: AtomicU64::new(0),
                style,
                updating: Default::default(),
            });
            let deadline = Instant::now() + CREATING;
            let create = |wire| calls::create(wire, &projecting);
            let created = shared
                .complete(&mut keeper::rng(&shared, number.into()), deadline, create)
                .await;
            created.with_context(|| {
                format!("the projection {} could not be created", projecting.name())
            })?;
            shared.record(
                &projecting,
                ProjectionStep::Defined(projecting.script.clone()),
            );
            projections.push(projecting);
        }
        let (released, _) = watch::channel(false);
        let mut changing = JoinSet::new();
        let mut mending = JoinSet::new();
        let mut reading = JoinSet::new();
        for projecting in &projections {
            if projecting.style != Style::Untouched {
                changing.spawn(keeper::change(
                    shared.clone(),
                    projecting.clone(),
                    released.subscribe(),
                ));
            }
            mending.spawn(keeper::mend(shared.clone(), projecting.clone()));
        }
        for number in 0..plan.readers {
            reading.spawn(keeper::read(shared.clone(), projections.clone(), number));
        }
        for number in 0..2 {
            changing.spawn(keeper::write_and_read(
                shared.clone(),
                projections.clone(),
                number,
                released.subscribe(),
            ));
        }
        Ok(Projections {
            shared,
            projections,
            released,
            changing,
            mending,
            reading,
        })
    }

    /// Reads states locally from one node in quick succession, until the returned tasks are dropped.
    /// The other readers choose nodes at random, and can miss a state that is only briefly visible.
    pub fn poll(&self, node: NodeNumber) -> JoinSet<()> {
        // A projection with a single state changes with every event of its category.
        let mut projections = self.projections.clone();
        projections.retain(|projecting| !projecting.script.by_stream);

        let mut tasks = JoinSet::new();
        tasks.spawn(keeper::poll(self.shared.clone(), projections, node));
        tasks
    }

    /// Has all projections run with scripts that always return, and changes nothing from then on. All
    /// faults must be over.
    ///
    /// # Errors
    /// That was not possible in time.
    pub async fn release(&mut self, timeout: Duration) -> Result<()> {
        let deadline = Instant::now() + timeout;
        self.released.send_replace(true);
        while self.changing.join_next().await.is_some() {}

        // The time limit is for each projection, so none may wait for the others.
        let projections = self.projections.iter();
        let releases = projections.map(|projecting| self.release_one(projecting, deadline));
        let results = futures::future::join_all(releases).await;
        for (projecting, result) in self.projections.iter().zip(results) {
            result.with_context(|| {
                format!("the projection {} cannot be enabled", projecting.name())
            })?;
        }
        Ok(())
    }

    async fn release_one(&self, projecting: &Projecting, deadline: Instant) -> Result<()> {
        let mut rng = keeper::rng(&self.shared, 100 + u64::from(projecting.number));
        projecting.spared.store(u64::MAX, Ordering::Relaxed);
        let run = async |wire: Wire| {
            if projecting.style == Style::Rebuilt {
                calls::cancel_rebuild(wire.clone(), projecting).await?;
            } else if projecting.script.loops_at.is_some() {
                calls::update(wire.clone(), projecting).await?;
            }
            calls::enable(wire, projecting).await
        };

        // Reading the version takes a call to each node, and each call has its own timeout.
        let version = loop {
            self.shared.complete(&mut rng, deadline, run).await?;
            match self.version(projecting).await {
                Ok(version) => break version,
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(_) => tokio::time::sleep(PAUSE).await,
            }
        };
        let released = Released {
            time: self.shared.recorder.now(),
            version,
        };
        self.shared
            .record(projecting, ProjectionStep::Released(released));
        Ok(())
    }

    /// Returns the version of a running projection, as the most up-to-date node reports it.
    async fn version(&self, projecting: &Projecting) -> Result<i64> {
        let mut newest = None;
        for node in self.shared.endpoints.nodes() {
            let told = self
                .shared
                .ask(node, |wire| calls::statistics(wire, projecting))
                .await?;
            newest = newest.max(Some((told.version, told.status)));
        }
        let (version, status) = newest.context("there is no node")?;
        ensure!(status.starts_with("Running"), "it is {status}");
        Ok(version)
    }

    /// Waits until all events are in the states, and records the states of every node and all that
    /// was emitted. All appends must have stopped.
    ///
    /// Projections that do not get there in time are recorded as they are.
    ///
    /// # Errors
    /// Something could not be read.
    pub async fn drain(mut self, timeout: Duration) -> Result<()> {
        self.reading.shutdown().await;
        let deadline = Instant::now() + timeout;
        let mut rng = keeper::rng(&self.shared, 200);
        for projecting in &self.projections {
            let events = self
                .streams(projecting, &mut rng, deadline + timeout)
                .await?;
            let partitions = match projecting.script.by_stream {
                true => events,
                false => vec![("".into(), events.iter().map(|(_, events)| events).sum())],
            };
            keeper::finish(&self.shared, projecting, &partitions, deadline).await?;
            if let Some(emits) = &projecting.script.emits {
                let read = |wire| calls::emitted(wire, &emits.stream);
                let emitted = self.shared.insist(&mut rng, deadline + timeout, read).await;
                let emitted =
                    emitted.with_context(|| format!("cannot read the stream {}", emits.stream))?;
                self.shared
                    .record(projecting, ProjectionStep::Emitted(emitted));
            }
        }
        self.mending.shutdown().await;
        Ok(())
    }

    /// Returns the streams that a projection reads, each with the number of its events.
    async fn streams(
        &self,
        projecting: &Projecting,
        rng: &mut StdRng,
        deadline: Instant,
    ) -> Result<Vec<(Arc<str>, u64)>> {
        let mut streams = std::collections::BTreeMap::<Arc<str>, u64>::new();
        let mut from = 1;
        loop {
            let page = Query {
                target: Target::All {
                    prefixes: vec![format!("{}-", projecting.script.category)],
                },
                direction: Direction::Forwards,
                from: Some(from),
                limit: PAGE,
                mode: Mode::Linearizable,
            };
            let terms = Terms {
                process: 0,
                timeout: self.shared.plan.timeout,
                tell_deadline: false,
                requires_leader: false,
            };
            let read = async |wire: Wire| {
                let answer = query(&wire, &page, &terms).await;
                answer.as_of().context("a read of a category failed")?;
                Ok(answer)
            };
            let answer = self.shared.insist(rng, deadline, read).await?;
            for event in answer.events() {
                *streams.entry(event.stream.clone()).or_default() += 1;
            }
            match answer.events().last() {
                Some(last) if answer.events().len() as u64 == PAGE => from = last.position + 1,
                Some(_) | None => return Ok(streams.into_iter().collect()),
            }
        }
    }
}
