//! The audit trail: administrative actions and denials, as events in the stream `$audit`. An entry
//! has the user, the action, its object, the client's address and the decision. It never contains
//! payloads or secrets.
//!
//! One task per node collects entries and appends them in order. A failed append is retried with
//! the same event ids.
//!
//! - Denials are rate-limited, so that they cannot fill the log. The number of omitted entries is
//!   recorded.
//! - Entries for commands are never omitted: the admission gate reserves capacity for them first.
//! - Entries that are still in memory are lost if the process crashes.
//! - Entries for new and changed accounts bypass this task. They are in the same append as the
//!   account (`annals_access::register`).

use std::collections::VecDeque;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Properties, StreamName,
};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::caller::Caller;

/// The stream.
const AUDIT: &str = annals_core::system_streams::names::AUDIT;
const AUDIT_TYPE: &str = "$audited";

/// The maximum number of entries in memory.
const QUEUED_MAX: usize = 10_000;
/// The share of [`QUEUED_MAX`] that commands can reserve. The rest is left for other entries.
const RESERVED_MAX: u32 = 5_000;
/// The maximum number of denials recorded per second.
const DENIALS_PER_SECOND: u32 = 20;
/// The maximum number of events in one append.
const BATCH_MAX: usize = 500;
/// The maximum length of a recorded string, in characters.
const FIELD_CHARS_MAX: usize = 600;
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The decision recorded for an action.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The action was allowed.
    Allowed,
    /// The action was denied.
    Denied,
    /// The action was requested. A denial has a separate entry.
    Requested,
    /// The action was allowed, but its outcome is unknown: the request was cancelled or timed out.
    Unknown,
}

/// An operation and its object, such as `streams:delete` on `order-1`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Action {
    name: &'static str,
    on: String,
}

impl Action {
    pub(crate) fn new(name: &'static str, on: impl Into<String>) -> Action {
        Action {
            name,
            on: on.into(),
        }
    }
}

/// Capacity in the queue for the entries of one command.
pub(crate) struct Reservation(OwnedSemaphorePermit);

impl Decision {
    fn as_str(self) -> &'static str {
        match self {
            Decision::Allowed => "allowed",
            Decision::Denied => "denied",
            Decision::Requested => "requested",
            Decision::Unknown => "unknown",
        }
    }
}

/// The queue of audit entries that have yet to be written. Actions of trusted callers are not
/// audited.
pub struct Audit {
    queue: Mutex<Queue>,
    wake: Notify,
    /// One permit for each entry that commands can reserve.
    capacity: Arc<Semaphore>,
}

impl Default for Audit {
    fn default() -> Self {
        let capacity = Arc::new(Semaphore::new(RESERVED_MAX as usize));
        Audit {
            queue: Mutex::default(),
            wake: Notify::new(),
            capacity,
        }
    }
}

#[derive(Default)]
struct Queue {
    events: VecDeque<Event>,
    /// The reservations of the entries in `events`. They are released when the queue is empty.
    reserved: Vec<OwnedSemaphorePermit>,
    /// The number of entries that were dropped and have not been reported yet.
    omitted: u64,
    /// The start of the one-second window in which `denials` were counted.
    window_start: Option<Instant>,
    denials: u32,
}

impl Audit {
    /// Records a denial. `on` is the object of the action, and `why` a human-readable reason.
    pub fn denied(&self, caller: &Caller, action: &str, on: &str, why: &str) {
        if !caller.is_audited() {
            return;
        }
        let mut queue = self.queue.lock();
        let now = Instant::now();
        let is_new_window = queue
            .window_start
            .is_none_or(|start| now.duration_since(start) >= Duration::from_secs(1));
        if is_new_window {
            queue.window_start = Some(now);
            queue.denials = 0;
        }
        queue.denials += 1;
        if queue.denials > DENIALS_PER_SECOND {
            queue.omitted += 1;
        } else {
            queue.push(event(caller, action, on, Decision::Denied, why));
        }
        drop(queue);
        self.wake.notify_one();
    }

    /// Records an administrative action. The entry is omitted if the queue is full.
    pub fn administered(&self, caller: &Caller, action: &str, on: &str, decision: Decision) {
        if !caller.is_audited() {
            return;
        }
        self.queue
            .lock()
            .push(event(caller, action, on, decision, ""));
        self.wake.notify_one();
    }

    /// Waits until the queue has capacity for this many entries. A request for more than
    /// [`RESERVED_MAX`] waits for an empty queue.
    pub(crate) async fn reserve(&self, entries: usize) -> Reservation {
        let permits = u32::try_from(entries).unwrap_or(u32::MAX).min(RESERVED_MAX);
        let reserved = self.capacity.clone().acquire_many_owned(permits).await;
        Reservation(reserved.expect("the semaphore is never closed"))
    }

    /// Records the actions of one command.
    pub(crate) fn record(
        &self,
        caller: &Caller,
        actions: &[Action],
        decision: Decision,
        reservation: Reservation,
    ) {
        let events: Vec<Event> = actions
            .iter()
            .map(|action| event(caller, action.name, &action.on, decision, ""))
            .collect();
        let mut queue = self.queue.lock();
        queue.events.extend(events);
        queue.reserved.push(reservation.0);
        drop(queue);
        self.wake.notify_one();
    }

    /// Writes queued entries until the process stops. `commit` proposes a command with a deadline.
    pub(crate) async fn run<F, T, E>(
        &self,
        commit: impl Fn(Command, Instant) -> F,
        stopping: &CancellationToken,
    ) where
        F: Future<Output = Result<T, E>>,
        E: Debug,
    {
        loop {
            let is_stopping = tokio::select! {
                () = self.wake.notified() => false,
                () = stopping.cancelled() => true,
            };
            self.write_all(&commit, stopping).await;
            if is_stopping {
                return;
            }
        }
    }

    async fn write_all<F, T, E>(
        &self,
        commit: &impl Fn(Command, Instant) -> F,
        stopping: &CancellationToken,
    ) where
        F: Future<Output = Result<T, E>>,
        E: Debug,
    {
        loop {
            let events = self.queue.lock().take();
            if events.is_empty() {
                return;
            }
            // Retry with the same event ids until the batch is committed or the process stops.
            loop {
                let command =
                    Command::Append(Append::single(stream(), Expected::Any, events.clone()));
                let deadline = Instant::now() + APPEND_TIMEOUT;
                let Some(error) = commit(command, deadline).await.err() else {
                    break;
                };
                if stopping.is_cancelled() {
                    tracing::warn!(
                        ?error,
                        entries = events.len(),
                        "cannot write audit entries during shutdown; they may be lost"
                    );
                    return;
                }
                tracing::debug!(?error, "cannot write to the audit stream; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

impl Queue {
    fn push(&mut self, event: Event) {
        if self.events.len() < QUEUED_MAX {
            self.events.push_back(event);
        } else {
            self.omitted += 1;
        }
    }

    /// Removes and returns the next batch, including a count of the omitted entries if there are
    /// any.
    fn take(&mut self) -> Vec<Event> {
        if self.omitted > 0 && self.events.len() < BATCH_MAX {
            let omitted = std::mem::take(&mut self.omitted);
            self.events.push_back(entry_event(
                &json!({ "at": now(), "decision": "denied", "leftOut": omitted }),
            ));
        }
        let count = self.events.len().min(BATCH_MAX);
        let taken = self.events.drain(..count).collect();
        if self.events.is_empty() {
            self.reserved.clear();
        }
        taken
    }
}

/// Returns the event that records an action. Empty `on` and `why` are left out.
pub fn event(caller: &Caller, action: &str, on: &str, decision: Decision, why: &str) -> Event {
    let truncate = |text: &str| text.chars().take(FIELD_CHARS_MAX).collect::<String>();
    let mut entry = json!({
        "at": now(),
        "who": truncate(caller.name()),
        "act": action,
        "decision": decision.as_str(),
    });
    if let Some(address) = caller.address() {
        entry["from"] = json!(address.ip().to_string());
    }
    for (key, text) in [("on", on), ("why", why)] {
        if !text.is_empty() {
            entry[key] = json!(truncate(text));
        }
    }
    entry_event(&entry)
}

fn now() -> String {
    annals_core::rfc3339::micros(SystemTime::now().into())
}

fn entry_event(entry: &serde_json::Value) -> Event {
    let id = EventId::new(uuid::Uuid::new_v4()).expect("a random id is not nil");
    let event_type = EventType::new(AUDIT_TYPE).expect("our own types are valid");
    Event::new(
        id,
        event_type,
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        Bytes::from(entry.to_string()),
    )
}

/// Returns the name of the audit stream.
pub fn stream() -> StreamName {
    StreamName::new(AUDIT).expect("our own names are valid")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::caller::Identity;

    #[test]
    fn denials_are_rate_limited_and_omitted_ones_are_counted() {
        let audit = Audit::default();
        let address = Some(([192, 0, 2, 7], 1234).into());
        let caller = Caller::Known(Arc::new(Identity {
            name: "ann".to_owned(),
            address,
            proved: None,
            session: None,
            kind: crate::IdentityKind::Account,
            expires: None,
        }));
        for _ in 0..DENIALS_PER_SECOND + 5 {
            audit.denied(
                &caller,
                "streams:read",
                "order-1",
                "no permission on the stream",
            );
        }
        let events = audit.queue.lock().take();
        assert_eq!(events.len(), DENIALS_PER_SECOND as usize + 1);
        let entry = |event: &Event| {
            annals_json::from_slice::<serde_json::Value>(event.data()).expect("JSON")
        };
        let first = entry(&events[0]);
        let mut expected = json!({
            "who": "ann", "act": "streams:read", "on": "order-1", "from": "192.0.2.7",
            "decision": "denied", "why": "no permission on the stream",
        });
        expected["at"] = first["at"].clone();
        assert_eq!(first, expected);
        assert_eq!(entry(&events[events.len() - 1])["leftOut"], 5);
        assert!(audit.queue.lock().take().is_empty());
    }

    #[test]
    fn a_command_waits_for_capacity_in_a_full_queue_and_loses_no_entry() {
        use futures::FutureExt;

        let audit = Audit::default();
        let actions = vec![Action::new("streams:delete", "order-1"); RESERVED_MAX as usize];
        let reservation = audit
            .reserve(actions.len())
            .now_or_never()
            .expect("the queue is empty");
        audit.record(&Caller::Node, &actions, Decision::Allowed, reservation);
        assert!(audit.reserve(1).now_or_never().is_none());

        let mut written = 0;
        while let events @ [_, ..] = audit.queue.lock().take().as_slice() {
            written += events.len();
        }
        assert_eq!(written, actions.len());
        assert!(audit.reserve(1).now_or_never().is_some());
    }

    #[test]
    fn operations_of_the_node_itself_and_without_accounts_are_not_audited() {
        let audit = Audit::default();
        audit.administered(&Caller::open(), "users:create", "", Decision::Allowed);
        audit.denied(&Caller::Node, "streams:read", "", "");
        audit.administered(&Caller::Node, "users:create", "", Decision::Allowed);
        assert!(audit.queue.lock().take().is_empty());
    }
}
