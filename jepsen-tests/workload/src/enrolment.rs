//! Clients that enrol students in courses with conditional appends (P26).
//!
//! Each client stays with one node, also while that node lags. All of them choose among the same few
//! courses and students, which are replaced before their seats run out for good.
//! `annals_checker::enrolment` checks the log.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use annals_checker::access::Logged;
use annals_checker::enrolment::{COURSES_PER_STUDENT, Call, Decision, Outcome, SEATS, STREAM};
use annals_checker::history::NodeNumber;
use annals_proto::annals::v1::{
    AppendCondition, AppendRequest, EventsRequest, NewEvent, Query, QueryItem,
};
use annals_proto::event_store::client::streams::read_resp;
use anyhow::Result;
use parking_lot::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::metadata::MetadataMap;
use tonic::{Code, Status};

use crate::Endpoints;
use crate::access::{CONNECT, is_broken, read_whole_log, timed};
use crate::wire::Wire;

const EVENT_TYPE: &str = "StudentEnrolled";
const CLIENTS_PER_NODE: usize = 2;

/// The courses and students of one term. The students want more seats than there are.
const COURSES: u64 = 4;
const STUDENTS: u64 = 8;
const ATTEMPTS_PER_TERM: u64 = 50;

/// The range of each pause of a client, in milliseconds. One is between its read and its append.
const PAUSE_MS: std::ops::Range<u64> = 0..100;
const RECONNECT_PAUSE: Duration = Duration::from_millis(100);

/// The clients, until they are stopped.
pub struct EnrolmentLoad {
    shared: Arc<Shared>,
    tasks: JoinSet<()>,
}

struct Shared {
    endpoints: Endpoints,
    attempts: AtomicU64,
    calls: Mutex<Vec<Call>>,
}

/// Starts the clients. They log in as the administrator, if the nodes have accounts.
pub fn start_enrolments(endpoints: Endpoints, seed: u64) -> EnrolmentLoad {
    let shared = Arc::new(Shared {
        endpoints,
        attempts: AtomicU64::new(0),
        calls: Mutex::default(),
    });
    let mut tasks = JoinSet::new();
    let mut seeds = StdRng::seed_from_u64(seed);
    for node in shared.endpoints.nodes() {
        for _ in 0..CLIENTS_PER_NODE {
            let rng = StdRng::seed_from_u64(seeds.random());
            tasks.spawn(run_client(shared.clone(), node, rng));
        }
    }
    EnrolmentLoad { shared, tasks }
}

impl EnrolmentLoad {
    /// Stops the load, and returns the whole log and the calls.
    ///
    /// # Errors
    /// The log could not be read in time.
    pub async fn stop(mut self) -> Result<(Vec<Logged>, Vec<Call>)> {
        self.tasks.shutdown().await;
        let calls = std::mem::take(&mut *self.shared.calls.lock());
        Ok((read_whole_log(&self.shared.endpoints).await?, calls))
    }
}

async fn run_client(shared: Arc<Shared>, node: NodeNumber, mut rng: StdRng) {
    loop {
        sleep(RECONNECT_PAUSE).await;
        let Ok(wire) = Wire::connect(&shared.endpoints, node, CONNECT, None).await else {
            continue;
        };
        loop {
            sleep(Duration::from_millis(rng.random_range(PAUSE_MS))).await;
            let number = shared.attempts.fetch_add(1, Ordering::Relaxed);
            match attempt(&wire, number, &mut rng).await {
                Ok(Some(call)) => shared.calls.lock().push(call),
                Err(status) if is_broken(&status) => break,
                Ok(None) | Err(_) => {}
            }
        }
    }
}

/// Tries to enrol a random student in a random course. Returns `None` if the rules forbid that.
async fn attempt(wire: &Wire, number: u64, rng: &mut StdRng) -> Result<Option<Call>, Status> {
    let term = number / ATTEMPTS_PER_TERM;
    let course = format!("course:{term}-{}", rng.random_range(0..COURSES));
    let student = format!("student:{term}-{}", rng.random_range(0..STUDENTS));
    let item = |tag: &str| QueryItem {
        types: vec![EVENT_TYPE.to_owned()],
        tags: vec![tag.to_owned()],
    };
    let query = Query {
        items: vec![item(&course), item(&student)],
    };

    let (after, known) = read(wire, query.clone()).await?;
    if !may_enrol(&course, &student, &known) {
        return Ok(None);
    }
    let decision = Decision {
        number,
        course,
        student,
        after,
        seen: known.iter().map(|(position, _)| *position).collect(),
    };

    sleep(Duration::from_millis(rng.random_range(PAUSE_MS))).await;
    let outcome = append(wire, query, &decision).await?;
    Ok(Some(Call { decision, outcome }))
}

fn may_enrol(course: &str, student: &str, known: &[(u64, Decision)]) -> bool {
    let mut students = 0;
    let mut courses = 0;
    for (_, other) in known {
        if other.course == course && other.student == student {
            return false;
        }
        students += usize::from(other.course == course);
        courses += usize::from(other.student == student);
    }
    students < SEATS && courses < COURSES_PER_STUDENT
}

/// Returns the position that the read reflects, and the enrolments with their positions.
async fn read(wire: &Wire, query: Query) -> Result<(u64, Vec<(u64, Decision)>), Status> {
    let message = EventsRequest {
        query: Some(query),
        ..EventsRequest::default()
    };
    let response = wire.events().read(timed(message)).await?;
    let as_of = position_in(response.metadata(), "annals-as-of");

    let mut messages = response.into_inner();
    let mut known = Vec::new();
    while let Some(message) = messages.message().await? {
        if let Some(read_resp::Content::Event(read)) = message.content {
            let event = read.event.expect("a query returns events");
            let decision =
                serde_json::from_slice(&event.data).expect("only enrolments have the tags");
            known.push((event.commit_position, decision));
        }
    }
    Ok((as_of.expect("a read reports its position"), known))
}

/// Appends the event of a decision. After an error, the outcome is unknown.
async fn append(wire: &Wire, query: Query, decision: &Decision) -> Result<Outcome, Status> {
    let event = NewEvent {
        id: uuid::Uuid::new_v4().to_string(),
        stream: STREAM.to_owned(),
        r#type: EVENT_TYPE.to_owned(),
        data: serde_json::to_vec(decision).expect("JSON").into(),
        is_json: true,
        tags: vec![decision.course.clone(), decision.student.clone()],
        ..NewEvent::default()
    };
    let message = AppendRequest {
        events: vec![event],
        checks: Vec::new(),
        condition: Some(AppendCondition {
            fail_if_events_match: Some(query),
            after: decision.after,
        }),
    };

    match wire.events().append(timed(message)).await {
        Ok(reply) => Ok(Outcome::Written(reply.into_inner().position)),
        Err(status) if status.code() == Code::InvalidArgument => Ok(Outcome::Invalid),
        Err(status) => match position_in(status.metadata(), "annals-conflict-position") {
            Some(position) => Ok(Outcome::Conflict(position)),
            None => Err(status),
        },
    }
}

fn position_in(metadata: &MetadataMap, key: &str) -> Option<u64> {
    metadata.get(key)?.to_str().ok()?.parse().ok()
}
