//! A client of `/api/query` and `/api/append`, and the naive filter that its results are compared with.
//!
//! It signs in as an administrator, because a query without items needs the permission to read `$all`.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::support::{Account, WAIT_TIMEOUT, eventually};

/// The events of one append of [`Api::fill`].
const FILL_EVENTS_MAX: usize = 2_000;

/// Two tags that [`Api::fill`] uses in turn, so that they are frequent and never occur together.
pub(crate) const DISJOINT_TAGS: [&str; 2] = ["even", "odd"];

/// One item of a query.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Item {
    pub(crate) types: Vec<String>,
    pub(crate) tags: Vec<String>,
}

impl Item {
    pub(crate) fn new(types: &[&str], tags: &[&str]) -> Item {
        let owned = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        Item {
            types: owned(types),
            tags: owned(tags),
        }
    }
}

/// An event as a query returns it.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Event {
    pub(crate) position: u64,
    pub(crate) id: String,
    #[serde(rename = "type")]
    pub(crate) event_type: String,
    #[serde(default)]
    pub(crate) tags: Vec<String>,
}

impl Event {
    /// The naive filter.
    pub(crate) fn matches(&self, items: &[Item]) -> bool {
        let matches_item = |item: &Item| {
            let has_type = item.types.is_empty() || item.types.contains(&self.event_type);
            has_type && item.tags.iter().all(|tag| self.tags.contains(tag))
        };
        items.is_empty() || items.iter().any(matches_item)
    }
}

#[derive(Debug, Deserialize)]
struct Page {
    events: Vec<Event>,
    next: Option<u64>,
}

/// The result of a valid append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    /// Its last event has this position.
    Appended(u64),
    /// The event at this position matches its condition.
    Conflict(u64),
}

/// A response with its status code.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) body: Value,
}

impl Response {
    /// Interprets the response to an append.
    #[track_caller]
    pub(crate) fn outcome(&self) -> Outcome {
        match (self.status, self.body["position"].as_u64()) {
            (201, Some(position)) => Outcome::Appended(position),
            (412, Some(position)) => Outcome::Conflict(position),
            _ => panic!("neither an append nor a conflict: {self:?}"),
        }
    }
}

/// A request that was sent, and whose response has not been read yet.
pub(crate) struct Pending(TcpStream);

impl Pending {
    /// Returns `None` if the node does not accept connections.
    pub(crate) fn send(port: u16, path: &str, body: &Value) -> Option<Pending> {
        let mut connection = TcpStream::connect(("127.0.0.1", port)).ok()?;
        connection.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
        let body = body.to_string();
        let authorization = Account::Administrator.authorization();
        let request = format!(
            "POST {path} HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\
             authorization: {authorization}\r\n\
             content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        connection.write_all(request.as_bytes()).ok()?;
        Some(Pending(connection))
    }

    /// Returns `None` if the connection ends without a complete response.
    pub(crate) fn response(mut self) -> Option<Response> {
        let mut text = String::new();
        self.0.read_to_string(&mut text).ok()?;
        let (head, body) = text.split_once("\r\n\r\n")?;
        Some(Response {
            status: head.split_whitespace().nth(1)?.parse().ok()?,
            body: serde_json::from_str(body).ok()?,
        })
    }

    /// As [`Pending::response`], but also `None` if the node was unavailable.
    pub(crate) fn decision(self) -> Option<Response> {
        self.response().filter(|response| response.status != 503)
    }
}

/// Sends each request to the first of its nodes, and to the next ones while the outcome is unknown.
#[derive(Clone)]
pub(crate) struct Api {
    ports: Vec<u16>,
}

impl Api {
    pub(crate) fn new(ports: &[u16]) -> Api {
        Api {
            ports: ports.to_vec(),
        }
    }

    /// Returns a client that prefers another node for each number.
    pub(crate) fn rotated(&self, number: usize) -> Api {
        let mut ports = self.ports.clone();
        ports.rotate_left(number % self.ports.len());
        Api { ports }
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Response {
        let mut ports = self.ports.iter().cycle();
        eventually(&format!("a response to {path}"), || {
            Pending::send(*ports.next()?, path, body)?.decision()
        })
    }

    #[track_caller]
    pub(crate) fn append(&self, request: &Value) -> Outcome {
        self.post("/api/append", request).outcome()
    }

    /// Appends without a condition, and returns the position of the last event.
    #[track_caller]
    pub(crate) fn write(&self, events: &[Value]) -> u64 {
        match self.append(&json!({ "events": events })) {
            Outcome::Appended(position) => position,
            conflict @ Outcome::Conflict(_) => panic!("{conflict:?} without a condition"),
        }
    }

    /// Appends this many events with [`DISJOINT_TAGS`], and returns the position of the last one.
    pub(crate) fn fill(&self, count: usize) -> u64 {
        let mut last_position = 0;
        for first in (0..count).step_by(FILL_EVENTS_MAX) {
            let numbers = first..count.min(first + FILL_EVENTS_MAX);
            let filler = |number: usize| event("fillers", "Filler", &[DISJOINT_TAGS[number % 2]]);
            last_position = self.write(&numbers.map(filler).collect::<Vec<_>>());
        }
        last_position
    }

    /// Returns the last `count` events that match, the newest first, as far as the node has them.
    pub(crate) fn newest(&self, items: &[Item], count: usize) -> Vec<Event> {
        let request = json!({ "items": items, "direction": "backwards", "limit": count });
        self.read(request, count)
    }

    /// Returns all events of applications, once the node has reached a position.
    pub(crate) fn log_through(&self, position: u64) -> Vec<Event> {
        eventually("the node has every acknowledged event", || {
            let last = self.newest(&[], 1).pop()?;
            Some(last).filter(|last| last.position >= position)
        });
        self.read(json!({ "items": [], "limit": 1_000 }), usize::MAX)
    }

    /// Reads pages until there are `count` events, or no more.
    fn read(&self, mut request: Value, count: usize) -> Vec<Event> {
        let mut events = Vec::new();
        while events.len() < count {
            let response = self.post("/api/query", &request);
            assert_eq!(response.status, 200, "{response:?}");
            let page: Page = serde_json::from_value(response.body).expect("a page");
            events.extend(page.events);
            let Some(next) = page.next else { break };
            request["from"] = next.into();
        }
        events.truncate(count);
        events
    }
}

/// Returns a new event. It has an id, so a request with it can be retried.
pub(crate) fn event(stream: &str, event_type: &str, tags: &[impl Serialize]) -> Value {
    let id = uuid::Uuid::now_v7().to_string();
    json!({ "id": id, "stream": stream, "type": event_type, "tags": tags, "data": {} })
}

/// Returns an event that only a query without types and tags, or one for its type, matches.
pub(crate) fn probe() -> Value {
    event("probes", "Probe", &[] as &[&str])
}

/// Returns the request for a conditional append.
pub(crate) fn append_if(events: &[Value], items: &[Item], after: Option<u64>) -> Value {
    let mut condition = json!({ "failIfEventsMatch": { "items": items } });
    if let Some(after) = after {
        condition["after"] = after.into();
    }
    json!({ "events": events, "condition": condition })
}
