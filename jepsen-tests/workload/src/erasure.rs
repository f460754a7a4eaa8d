//! Events and streams that are erased while a projection copies their content.
//!
//! One process writes the stream of a person, and erases an earlier one: alternately one event and the
//! whole stream. It retries each request until it is acknowledged, and starts the next erasure as soon
//! as the job of the previous one has finished. A job is therefore in progress most of the time. The
//! projection also emits a booking for each person, which must stay, so the process confirms that row of
//! each report. Another process reads the streams, the log and the states. `annals_checker::erasure`
//! checks the result.
//!
//! # Invariants
//! - All content that starts with [`ERASED_PREFIX`] is erased before the load stops, so one search of a
//!   node's files covers every erasure.

mod calls;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use annals_checker::erasure::{Erasure, LEDGER, Read, Record, STREAM_PREFIX, Source};
use annals_checker::history::NodeNumber;
use annals_proto::annals::v1::erasure_copy::State;
use annals_proto::annals::v1::{self, EventReference, StartErasureRequest};
use anyhow::{Context as _, Result, anyhow, bail, ensure};
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::payload::fresh_id;
use crate::wire::{Connections, Contact, Wire};
use crate::{Endpoints, Recorder};

/// The start of all content that is erased.
pub const ERASED_PREFIX: &str = "content-erased-";
/// The start of all content that stays.
pub const KEPT_PREFIX: &str = "content-kept-";

/// The kind of the rows about emitted events, and the key of the one that lists the booking.
const EMITTED_EVENTS: &str = "emitted-events";

/// The number of people who are written but not erased yet. A node that goes down has their events.
const PEOPLE_AHEAD: usize = 3;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// The time after which a caller gives up on a node that may be faulty.
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// The time limit for a request to be acknowledged, for an erasure to be done, and for a final read.
const PATIENCE: Duration = Duration::from_secs(90);

/// The places to which the projection copies the content of events.
#[derive(Clone, Copy, Debug)]
pub enum Copies {
    /// Only the state of the event's stream. Every redacted event then leaves a placeholder in `$all`.
    States,
    /// Also the result streams. A redacted result leaves a gap in the positions of `$all`.
    StatesAndResults,
}

/// The writer and the reader, until they are stopped.
pub struct ErasureLoad {
    last_caller: Caller,
    stop: watch::Sender<bool>,
    /// The number of erasures whose job has finished.
    finished: watch::Receiver<u64>,
    eraser: JoinHandle<Result<Eraser>>,
    reader: JoinHandle<()>,
}

/// Creates the projection, and starts the writer and the reader.
///
/// # Errors
/// The projection could not be created.
pub async fn start_erasures(
    endpoints: Endpoints,
    recorder: Recorder,
    seed: u64,
    copies: Copies,
) -> Result<ErasureLoad> {
    let records = Arc::default();
    let caller = |number: u64| Caller {
        endpoints: endpoints.clone(),
        connections: Connections::new(endpoints.clone(), CONNECT_TIMEOUT),
        call_timeout: CALL_TIMEOUT,
        recorder: recorder.clone(),
        records: Arc::clone(&records),
        rng: StdRng::seed_from_u64(seed.wrapping_mul(31).wrapping_add(number)),
    };
    let mut last_caller = caller(0);
    let create = |wire| calls::create_projection(wire, copies);
    last_caller
        .persist("creating the projection", create)
        .await?;

    let (stop, stopped) = watch::channel(false);
    let (report_finished, finished) = watch::channel(0);
    let eraser = Eraser {
        caller: caller(1),
        finished: report_finished,
        people: 0,
        last_position: 0,
        waiting: VecDeque::new(),
        not_done: VecDeque::new(),
    };
    Ok(ErasureLoad {
        last_caller,
        stop,
        eraser: tokio::spawn(eraser.run(stopped.clone())),
        reader: tokio::spawn(caller(2).read_until_stopped(stopped, finished.clone())),
        finished,
    })
}

impl ErasureLoad {
    /// Returns the number of erasures whose job has finished.
    pub fn jobs_finished(&self) -> u64 {
        *self.finished.borrow()
    }

    /// Waits until the jobs of this many further erasures have finished.
    ///
    /// # Errors
    /// They did not finish in time, or the writer has failed.
    pub async fn wait_for_jobs(&self, count: u64) -> Result<()> {
        let mut finished = self.finished.clone();
        let awaited = *finished.borrow() + count;
        let wait = finished.wait_for(|finished| *finished >= awaited);
        let waited = tokio::time::timeout(PATIENCE, wait).await;
        waited
            .context("no job finished in time")?
            .context("the writer has failed")?;
        Ok(())
    }

    /// Erases the remaining people, waits until all erasures are done, reads every node, and returns the
    /// history. All faults must have ended.
    ///
    /// # Errors
    /// A request was not acknowledged in time.
    pub async fn stop(mut self) -> Result<Vec<Record>> {
        self.stop.send_replace(true);
        let mut eraser = self.eraser.await.context("the writer panicked")??;
        self.reader.await.context("the reader panicked")?;

        // The checker reports an erasure that is not done by the deadline.
        let deadline = Instant::now() + PATIENCE;
        while !eraser.not_done.is_empty() && Instant::now() < deadline {
            eraser.note_done().await?;
            tokio::time::sleep(RETRY_PAUSE).await;
        }

        // No node is faulty now. A read of the log takes a time that grows with the run, because it scans
        // every event, and fetches the evicted ones from the archive.
        let caller = &mut self.last_caller;
        caller.call_timeout = PATIENCE;
        let mut sources: Vec<Source> = (0..eraser.people).map(stream_of).collect();
        sources.extend([
            Source::Stream(LEDGER.to_owned()),
            Source::Log,
            Source::FinalStates,
        ]);
        for node in caller.endpoints.nodes() {
            let wire = caller.connections.to(node).await?;
            calls::wait_for_projection(wire, eraser.last_position).await?;
            for source in &sources {
                let read = caller.read(node, source.clone(), true).await;
                read.with_context(|| format!("the final read of {source:?} on node {node}"))?;
            }
        }
        Ok(std::mem::take(&mut *caller.records.lock()))
    }
}

fn stream_name(person: u64) -> String {
    format!("{STREAM_PREFIX}{person}")
}

fn stream_of(person: u64) -> Source {
    Source::Stream(stream_name(person))
}

/// Returns the keys of the manual rows. Only emitted events may need a decision.
fn manual_rows(report: &v1::Erasure) -> Result<Vec<String>> {
    let mut keys = Vec::new();
    for copy in &report.copies {
        if copy.state() == State::Manual {
            ensure!(
                copy.kind == EMITTED_EVENTS,
                "a copy was not reached: {report:?}"
            );
            keys.push(copy.key.clone());
        }
    }
    Ok(keys)
}

/// A client that makes one call at a time.
struct Caller {
    endpoints: Endpoints,
    connections: Connections,
    call_timeout: Duration,
    recorder: Recorder,
    records: Arc<Mutex<Vec<Record>>>,
    rng: StdRng,
}

impl Caller {
    fn note(&self, record: Record) {
        self.records.lock().push(record);
    }

    /// Makes one attempt on a node.
    async fn call<T>(
        &mut self,
        node: NodeNumber,
        call: impl FnOnce(Wire) -> calls::Pending<T>,
    ) -> Result<T> {
        let wire = self.connections.to(node).await?;
        let result = tokio::time::timeout(self.call_timeout, call(wire)).await;
        let contact = match &result {
            Err(_elapsed) => Contact::Silent,
            Ok(Err(error)) if calls::is_broken_connection(error) => Contact::Broken,
            Ok(_) => Contact::Answered,
        };
        self.connections.note(node, contact);
        result.context("no response in time")?
    }

    /// Retries a call on any node until it succeeds.
    async fn persist<T>(
        &mut self,
        what: &str,
        call: impl Fn(Wire) -> calls::Pending<T> + Sync,
    ) -> Result<T> {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let result = match self.endpoints.choose(&mut self.rng) {
                Some(node) => self.call(node, &call).await,
                None => Err(anyhow!("there is no node")),
            };
            match result {
                Ok(value) => return Ok(value),
                Err(error) if Instant::now() >= deadline => bail!("{what} failed: {error:#}"),
                Err(_) => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Reads from a node, and records the result.
    async fn read(&mut self, node: NodeNumber, source: Source, linearizable: bool) -> Result<()> {
        let invoke = self.recorder.now();
        let read = |wire| calls::read(wire, source.clone(), linearizable);
        let response = self.call(node, read).await?;
        self.note(Record::Read(Read {
            node,
            source,
            is_linearizable: linearizable,
            as_of: response.as_of,
            invoke,
            complete: self.recorder.now(),
            contents: response.contents,
            revisions: response.revisions,
        }));
        Ok(())
    }

    async fn read_until_stopped(
        mut self,
        stopped: watch::Receiver<bool>,
        finished: watch::Receiver<u64>,
    ) {
        while !*stopped.borrow() {
            // Most reads are for the person who is being erased, or for one of the previous ones.
            let current = *finished.borrow();
            let source = match self.rng.random_range(0..6) {
                0 => Source::Log,
                1 => Source::States,
                _ => stream_of(current.saturating_sub(self.rng.random_range(0..3))),
            };
            let linearizable = self.rng.random_bool(0.5);
            if let Some(node) = self.endpoints.choose(&mut self.rng) {
                // A failed read returns no content, so it proves nothing.
                let _ = self.read(node, source, linearizable).await;
            }
            tokio::time::sleep(Duration::from_millis(self.rng.random_range(10..60))).await;
        }
    }
}

/// An erasure that has not been requested yet.
struct Planned {
    request: StartErasureRequest,
    contents: Vec<String>,
}

/// The only process that writes and erases.
struct Eraser {
    caller: Caller,
    finished: watch::Sender<u64>,
    /// The number of streams that were written.
    people: u64,
    /// The position of the latest event that was written.
    last_position: u64,
    waiting: VecDeque<Planned>,
    /// The ids of the erasures that were not reported done yet, oldest first.
    not_done: VecDeque<String>,
}

impl Eraser {
    async fn run(mut self, stopped: watch::Receiver<bool>) -> Result<Eraser> {
        loop {
            while !*stopped.borrow() && self.waiting.len() <= PEOPLE_AHEAD {
                self.write_person().await?;
            }
            let Some(planned) = self.waiting.pop_front() else {
                break;
            };
            self.erase(planned).await?;
            self.note_done().await?;
        }

        // Later erasures overwrite a recycled log segment. The last one must be of recent events, or
        // the search of the files could miss that segments are recycled.
        self.write_person().await?;
        let planned = self.waiting.pop_front().expect("it was just planned");
        self.erase(planned).await?;
        Ok(self)
    }

    /// Writes the next stream, waits until the projection has copied it, and plans its erasure.
    async fn write_person(&mut self) -> Result<()> {
        let stream = stream_name(self.people);
        let erases_stream = self.people % 2 == 1;
        let other_prefix = if erases_stream {
            ERASED_PREFIX
        } else {
            KEPT_PREFIX
        };
        let mut events = Vec::new();
        for prefix in [other_prefix, ERASED_PREFIX, other_prefix] {
            let id = fresh_id(&mut self.caller.rng);
            events.push((id, format!("{prefix}{}", id.simple())));
        }

        let recorder = self.caller.recorder.clone();
        let append = |wire| calls::append(wire, recorder.clone(), &stream, &events);
        let position = self.caller.persist("an append", append).await?;
        for (_, content) in &events {
            self.caller.note(Record::Written {
                stream: stream.clone(),
                content: content.clone(),
                complete: recorder.now(),
            });
        }
        self.people += 1;
        self.last_position = position;
        let wait = |wire| calls::wait_for_projection(wire, position);
        self.caller.persist("the projection", wait).await?;
        self.caller.note(Record::Emitted {
            stream: LEDGER.to_owned(),
            content: format!("{KEPT_PREFIX}{stream}"),
            complete: recorder.now(),
        });

        let mut request = StartErasureRequest {
            id: fresh_id(&mut self.caller.rng).to_string(),
            reason: "fault suite".to_owned(),
            ..StartErasureRequest::default()
        };
        // The erasure of a stream names one of its events too, which must not make the job skip the earlier ones.
        request.events = vec![EventReference {
            position: position - 1,
            ..EventReference::default()
        }];
        if erases_stream {
            request.streams = vec![stream];
        }
        let mut contents: Vec<String> = events.into_iter().map(|(_, content)| content).collect();
        contents.retain(|content| content.starts_with(ERASED_PREFIX));
        self.waiting.push_back(Planned { request, contents });
        Ok(())
    }

    /// Requests an erasure, waits until its job has finished, and confirms the booking. A node may still be
    /// pending then.
    async fn erase(&mut self, Planned { request, contents }: Planned) -> Result<()> {
        let id = request.id.clone();
        let invoke = self.caller.recorder.now();
        let start = |wire| calls::start(wire, request.clone());
        let started = self.caller.persist("an erasure", start).await?;
        self.caller.note(Record::Erasure(Erasure {
            id: id.clone(),
            contents,
            position: started.position,
            invoke,
            complete: self.caller.recorder.now(),
        }));

        let deadline = Instant::now() + PATIENCE;
        let report = loop {
            let get = |wire| calls::report(wire, id.clone());
            let report = self.caller.persist("a report", get).await?;
            if report.job_finished {
                break report;
            }
            ensure!(Instant::now() < deadline, "a job has stalled: {report:?}");
            tokio::time::sleep(RETRY_PAUSE).await;
        };

        // The checker reports a confirmation that is lost, because the erasure is then never done.
        let rows = manual_rows(&report)?;
        let lists_booking = rows.iter().any(|key| key == EMITTED_EVENTS);
        ensure!(lists_booking, "the booking is not listed: {report:?}");
        let confirm = |wire| calls::confirm(wire, id.clone(), rows.clone());
        self.caller.persist("a confirmation", confirm).await?;
        self.not_done.push_back(id);
        self.finished.send_modify(|finished| *finished += 1);
        Ok(())
    }

    /// Records the oldest erasures that are now reported done.
    async fn note_done(&mut self) -> Result<()> {
        while let Some(id) = self.not_done.front().cloned() {
            let get = |wire| calls::report(wire, id.clone());
            let report = self.caller.persist("a report", get).await?;

            // A node that lags may lack the confirmation, or be unable to record the completion.
            manual_rows(&report)?;
            if report.state() != State::Done || report.completed_at == 0 {
                break;
            }
            let are_all_done = report.copies.iter().all(|copy| copy.state() == State::Done);
            ensure!(are_all_done, "a report is done before its rows: {report:?}");
            let complete = self.caller.recorder.now();
            self.caller.note(Record::Done { id, complete });
            self.not_done.pop_front();
        }
        Ok(())
    }
}
