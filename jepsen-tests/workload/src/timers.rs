//! Clients that set timers, and cancel or move some of them at about the time when they are due (P27).
//!
//! `annals_checker::timers` checks the log.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_checker::history::NodeNumber;
use annals_checker::timers::{CANCELLED, Event, Setting, TIMER_PREFIX};
use annals_proto::annals::v1::{AppendRequest, NewEvent};
use annals_proto::event_store::client::streams::read_resp::read_event::RecordedEvent;
use anyhow::{Context as _, Result};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::Endpoints;
use crate::access::{CONNECT, is_broken, read_whole_log_as, stream_of, timed};
use crate::wire::Wire;

/// The range of the pause between two appends of a client, and of the time until a timer is due, in milliseconds.
const PAUSE_MS: std::ops::Range<u64> = 0..500;
const DELAY_MS: std::ops::Range<u64> = 0..1_000;
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// One client for each node, until they are stopped.
pub struct TimerLoad {
    endpoints: Endpoints,
    tasks: JoinSet<()>,
}

/// Starts the clients. Each sets `batch` new timers about four times a second.
pub fn start_timers(endpoints: Endpoints, seed: u64, batch: usize) -> TimerLoad {
    let mut tasks = JoinSet::new();
    let mut seeds = StdRng::seed_from_u64(seed);
    for node in endpoints.nodes() {
        let rng = StdRng::seed_from_u64(seeds.random());
        tasks.spawn(run_client(endpoints.clone(), node, batch, rng));
    }
    TimerLoad { endpoints, tasks }
}

impl TimerLoad {
    /// Stops the clients.
    pub async fn stop(&mut self) {
        self.tasks.shutdown().await;
    }

    /// Reads the whole log.
    ///
    /// # Errors
    /// It could not be read in time.
    pub async fn log(&self) -> Result<Vec<Event>> {
        read_whole_log_as(&self.endpoints, event_of).await
    }
}

fn event_of(recorded: RecordedEvent) -> Result<Event> {
    let label = |key: &str| recorded.metadata.get(key).context("an event lacks a label");
    Ok(Event {
        position: recorded.commit_position,
        stream: stream_of(&recorded)?,
        event_type: label("type")?.clone(),
        created: label("created")?.parse()?,
        setting: serde_json::from_slice(&recorded.data).ok(),
    })
}

async fn run_client(endpoints: Endpoints, node: NodeNumber, batch: usize, mut rng: StdRng) {
    let mut previous_names: Vec<String> = Vec::new();
    loop {
        sleep(RECONNECT_PAUSE).await;
        let Ok(wire) = Wire::connect(&endpoints, node, CONNECT, None).await else {
            continue;
        };
        loop {
            sleep(Duration::from_millis(rng.random_range(PAUSE_MS))).await;

            // Cancel a quarter of the previous timers and move another, whether or not they have fired.
            let mut events = Vec::new();
            for name in previous_names.drain(..) {
                match rng.random_range(0..4) {
                    0 => events.push(timer_event(&name, CANCELLED)),
                    1 => events.push(set(&name, &mut rng)),
                    _ => {}
                }
            }
            for _ in 0..batch {
                let name = format!("{:x}", rng.random::<u64>());
                events.push(set(&name, &mut rng));
                previous_names.push(name);
            }

            let message = AppendRequest {
                events,
                ..AppendRequest::default()
            };
            let result = wire.events().append(timed(message)).await;
            if result.is_err_and(|status| is_broken(&status)) {
                break;
            }
        }
    }
}

fn set(name: &str, rng: &mut StdRng) -> NewEvent {
    let due = SystemTime::now() + Duration::from_millis(rng.random_range(DELAY_MS));
    let since_1970 = due.duration_since(UNIX_EPOCH).expect("the clock is set");
    let setting = Setting {
        name: name.to_owned(),
        due: u64::try_from(since_1970.as_nanos() / 100).expect("the clock is set"),
    };
    let due = prost_types::Timestamp::from(due);
    NewEvent {
        data: serde_json::to_vec(&setting).expect("JSON").into(),
        metadata: format!(r#"{{"$due":"{due}"}}"#).into(),
        ..timer_event(name, "Due")
    }
}

fn timer_event(name: &str, event_type: &str) -> NewEvent {
    NewEvent {
        id: uuid::Uuid::new_v4().to_string(),
        stream: format!("{TIMER_PREFIX}{name}"),
        r#type: event_type.to_owned(),
        data: "{}".into(),
        is_json: true,
        ..NewEvent::default()
    }
}
