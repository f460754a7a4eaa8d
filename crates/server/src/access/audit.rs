//! Administrative acts and denials, as events of the stream `$audit`: who, what, on what, from
//! where, and the decision. Never payload, never secrets.
//!
//! One task per node gathers acts and appends them in their order. A failed append is repeated with
//! the same ids. Denials are limited per second, so that nobody can fill the log with them; the
//! number of omitted ones is recorded. Acts that are still in memory are lost with the process. New
//! and changed accounts do not come through this task: their audit event is in the same append as
//! the account ([`super::register`]).

use std::collections::VecDeque;
use std::time::{Duration, Instant, SystemTime};

use annals_core::{Append, Command, Content, Event, EventId, EventType, Expected, Properties, StreamName};
use annals_raft::{Node, Route};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

use super::caller::Caller;
use crate::time::rfc3339;

/// The stream.
pub(crate) const AUDIT: &str = "$audit";
const AUDIT_TYPE: &str = "$audited";

/// The largest number of acts in memory.
const WAITING_MAX: usize = 10_000;
/// The largest number of denials recorded per second.
const DENIALS_PER_SECOND: u32 = 20;
/// The largest number of events in one append.
const APPENDED_AT_ONCE: usize = 100;
/// The largest number of characters of a name that are recorded.
const TEXT_MAX: usize = 600;
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
const AGAIN: Duration = Duration::from_secs(1);

/// The decision on an act.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    /// It was allowed.
    Allowed,
    /// It was denied.
    Denied,
    /// It was asked for. A denial has a record of its own.
    Requested,
}

impl Decision {
    fn word(self) -> &'static str {
        match self {
            Decision::Allowed => "allowed",
            Decision::Denied => "denied",
            Decision::Requested => "requested",
        }
    }
}

/// The acts that wait to be written.
#[derive(Default)]
pub(crate) struct Audit {
    waiting: Mutex<Waiting>,
    wake: Notify,
}

#[derive(Default)]
struct Waiting {
    events: VecDeque<Event>,
    left_out: u64,
    second: Option<Instant>,
    denials: u32,
}

impl Audit {
    /// Records a denial. `on` is the object of the act, `why` a reason for people.
    pub(crate) fn denied(&self, caller: &Caller, act: &str, on: &str, why: &str) {
        let Caller::Known(_) = caller else { return };
        let mut waiting = self.waiting.lock();
        let now = Instant::now();
        if waiting.second.is_none_or(|second| now.duration_since(second) >= Duration::from_secs(1)) {
            waiting.second = Some(now);
            waiting.denials = 0;
        }
        waiting.denials += 1;
        if waiting.denials > DENIALS_PER_SECOND {
            waiting.left_out += 1;
        } else {
            waiting.push(event(caller, act, on, Decision::Denied, why));
        }
        drop(waiting);
        self.wake.notify_one();
    }

    /// Records an administrative act.
    pub(crate) fn administered(&self, caller: &Caller, act: &str, on: &str, decision: Decision) {
        let Caller::Known(_) = caller else { return };
        self.waiting.lock().push(event(caller, act, on, decision, ""));
        self.wake.notify_one();
    }

    /// Writes waiting acts until the process stops.
    pub(crate) async fn run(&self, node: &Node, stopping: &CancellationToken) {
        loop {
            tokio::select! {
                () = self.wake.notified() => {}
                () = stopping.cancelled() => return self.write_all(node, stopping).await,
            }
            self.write_all(node, stopping).await;
        }
    }

    async fn write_all(&self, node: &Node, stopping: &CancellationToken) {
        loop {
            let events = self.waiting.lock().take();
            if events.is_empty() {
                return;
            }
            loop {
                let command = Command::Append(Append::single(stream(), Expected::Any, events.clone()));
                match node.append(command, Route::Forward, Instant::now() + APPEND_TIMEOUT).await {
                    Ok(_) => break,
                    Err(error) if stopping.is_cancelled() => {
                        tracing::warn!(%error, acts = events.len(), "acts are not in the audit stream");
                        return;
                    }
                    Err(error) => {
                        tracing::debug!(%error, "the audit stream cannot be written yet");
                        tokio::time::sleep(AGAIN).await;
                    }
                }
            }
        }
    }
}

impl Waiting {
    fn push(&mut self, event: Event) {
        if self.events.len() < WAITING_MAX {
            self.events.push_back(event);
        } else {
            self.left_out += 1;
        }
    }

    fn take(&mut self) -> Vec<Event> {
        if self.left_out > 0 && self.events.len() < APPENDED_AT_ONCE {
            let left_out = std::mem::take(&mut self.left_out);
            self.events.push_back(written(&json!({ "at": now(), "decision": "denied", "leftOut": left_out })));
        }
        let count = self.events.len().min(APPENDED_AT_ONCE);
        self.events.drain(..count).collect()
    }
}

/// Returns the event that records an act.
pub(crate) fn event(caller: &Caller, act: &str, on: &str, decision: Decision, why: &str) -> Event {
    let short = |text: &str| text.chars().take(TEXT_MAX).collect::<String>();
    let mut told = json!({
        "at": now(),
        "who": short(caller.name()),
        "act": act,
        "decision": decision.word(),
    });
    if let Some(address) = caller.address() {
        told["from"] = json!(address.ip().to_string());
    }
    for (key, text) in [("on", on), ("why", why)] {
        if !text.is_empty() {
            told[key] = json!(short(text));
        }
    }
    written(&told)
}

fn now() -> String {
    rfc3339(SystemTime::now())
}

fn written(told: &serde_json::Value) -> Event {
    let id = EventId::new(uuid::Uuid::new_v4()).expect("a random id is not nil");
    let event_type = EventType::new(AUDIT_TYPE).expect("our own types are valid");
    Event::new(id, event_type, Content::Json, Properties::Opaque, Bytes::new(), Bytes::from(told.to_string()))
}

/// Returns the stream's name.
pub(crate) fn stream() -> StreamName {
    StreamName::new(AUDIT).expect("our own names are valid")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::super::caller::Identity;
    use super::*;

    #[test]
    fn denials_are_bounded_and_what_is_left_out_is_told() {
        let audit = Audit::default();
        let address = Some(([192, 0, 2, 7], 1234).into());
        let caller = Caller::Known(Arc::new(Identity { name: "ann".to_owned(), address, proved: None, local: false }));
        for _ in 0..DENIALS_PER_SECOND + 5 {
            audit.denied(&caller, "streams:read", "order-1", "no right on the stream");
        }
        let events = audit.waiting.lock().take();
        assert_eq!(events.len(), DENIALS_PER_SECOND as usize + 1);
        let told = |event: &Event| serde_json::from_slice::<serde_json::Value>(event.data()).expect("JSON");
        let first = told(&events[0]);
        let mut expected = json!({
            "who": "ann", "act": "streams:read", "on": "order-1", "from": "192.0.2.7",
            "decision": "denied", "why": "no right on the stream",
        });
        expected["at"] = first["at"].clone();
        assert_eq!(first, expected);
        assert_eq!(told(&events[events.len() - 1])["leftOut"], 5);
        assert!(audit.waiting.lock().take().is_empty());
    }

    #[test]
    fn what_a_node_does_itself_is_not_audited() {
        let audit = Audit::default();
        audit.denied(&Caller::Trusted, "streams:read", "", "");
        audit.administered(&Caller::Trusted, "users:create", "", Decision::Allowed);
        assert!(audit.waiting.lock().take().is_empty());
    }
}
