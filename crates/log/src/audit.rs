//! The audit trail: administrative actions and denials, as events in the stream `$audit`. An entry
//! has the user, the action, its object, the client's address and the decision. It never contains
//! payloads or secrets.
//!
//! The entries of a command are committed with it (`admission/auditing`), and those for new and changed accounts
//! are in the same append as the account (`annals_access::register`). One task per node collects all other entries
//! and appends them in order. A failed append is retried with the same event ids.
//!
//! - Denials cannot fill the log. Beyond the limits in `denials`, they are counted in summaries.
//! - An allowed action waits for its entry before it responds, but only briefly: operators must be able to act
//!   without a quorum.
//! - Entries that are still in memory are lost if the process crashes.

mod denials;

use std::collections::VecDeque;
use std::fmt::Debug;
use std::time::{Duration, Instant, SystemTime};

use annals_core::{Append, Command, Event, Expected, StreamName};
use bytes::Bytes;
use parking_lot::Mutex;
use serde_json::json;
use tokio::sync::{Notify, watch};
use tokio_util::sync::CancellationToken;

use self::denials::{Denials, PERIOD, Summary};
use crate::caller::Caller;

/// The stream.
const AUDIT: &str = annals_core::system_streams::names::AUDIT;
const AUDIT_TYPE: &str = "$audited";

/// The maximum number of entries in memory.
const QUEUED_MAX: usize = 10_000;
/// The maximum number of events in one append.
const BATCH_MAX: usize = 500;
/// The maximum length of a recorded string, in characters.
const FIELD_CHARS_MAX: usize = 600;
const APPEND_TIMEOUT: Duration = Duration::from_secs(5);
/// The interval at which an idle task looks for the end of a period.
const PERIOD_CHECK_INTERVAL: Duration = Duration::from_secs(1);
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
}

impl Decision {
    fn as_str(self) -> &'static str {
        match self {
            Decision::Allowed => "allowed",
            Decision::Denied => "denied",
            Decision::Requested => "requested",
        }
    }
}

/// The queue of audit entries that have yet to be written. Actions of trusted callers are not
/// audited.
pub struct Audit {
    queue: Mutex<Queue>,
    wake: Notify,
    /// The number of entries that have been committed.
    committed: watch::Sender<u64>,
}

impl Default for Audit {
    fn default() -> Self {
        Audit {
            queue: Mutex::default(),
            wake: Notify::new(),
            committed: watch::Sender::new(0),
        }
    }
}

#[derive(Default)]
struct Queue {
    events: VecDeque<Event>,
    /// The number of entries that have left `events`.
    taken: u64,
    /// The number of entries that did not fit into `events`, and have not been reported yet.
    omitted: u64,
    denials: Denials,
    /// The end of the current period of `denials`. `None` until the first batch is taken.
    period_end: Option<Instant>,
}

impl Audit {
    /// Records a denial. `on` is the object of the action, and `why` a human-readable reason.
    pub fn denied(&self, caller: &Caller, action: &str, on: &str, why: &str) {
        self.attempted(caller, action, on, Decision::Denied, why);
    }

    /// Records what a caller can repeat at will. These entries are limited, and the others are counted.
    pub(crate) fn attempted(
        &self,
        caller: &Caller,
        action: &str,
        on: &str,
        decision: Decision,
        why: &str,
    ) {
        if !caller.is_audited() {
            return;
        }
        let mut queue = self.queue.lock();
        if queue.denials.admit(caller, action, on, decision, why) {
            queue.push(event(caller, action, on, decision, why));
            drop(queue);
            self.wake.notify_one();
        }
    }

    /// Records an action of an operator. The entry is omitted if the queue is full.
    pub(crate) fn administered(&self, caller: &Caller, action: &str, on: &str, decision: Decision) {
        if !caller.is_audited() {
            return;
        }
        self.queue
            .lock()
            .push(event(caller, action, on, decision, ""));
        self.wake.notify_one();
    }

    /// Waits until the entries that are in memory now have been committed.
    pub(crate) async fn written(&self) {
        let needed = {
            let queue = self.queue.lock();
            queue.taken + queue.events.len() as u64
        };
        let mut committed = self.committed.subscribe();
        // The sender outlives this call.
        let _ = committed.wait_for(|count| *count >= needed).await;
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
                () = tokio::time::sleep(PERIOD_CHECK_INTERVAL) => false,
                () = stopping.cancelled() => true,
            };
            if is_stopping {
                self.queue.lock().summarize_all();
            }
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
            let events = self.queue.lock().take(Instant::now());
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
            self.committed
                .send_modify(|count| *count += events.len() as u64);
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

    /// Ends a period of the denials. Returns false if it has left no summary.
    fn summarize(&mut self) -> bool {
        let summaries = self.denials.end_period();
        for summary in &summaries {
            self.events.push_back(summary_event(summary));
        }
        !summaries.is_empty()
    }

    /// Adds all summaries that are waiting, so that a restart loses no count.
    fn summarize_all(&mut self) {
        while self.summarize() {}
    }

    /// Removes and returns the next batch, including the summaries that are due, and a count of the
    /// omitted entries if there are any.
    fn take(&mut self, time: Instant) -> Vec<Event> {
        if self.period_end.is_none_or(|end| time >= end) {
            self.period_end = Some(time + PERIOD);
            self.summarize();
        }
        if self.omitted > 0 && self.events.len() < BATCH_MAX {
            let omitted = std::mem::take(&mut self.omitted);
            self.events.push_back(entry_event(
                &json!({ "at": now(), "decision": "denied", "leftOut": omitted }),
            ));
        }
        let count = self.events.len().min(BATCH_MAX);
        self.taken += count as u64;
        self.events.drain(..count).collect()
    }
}

/// Returns the event that records an action. Empty `on` and `why` are left out.
pub fn event(caller: &Caller, action: &str, on: &str, decision: Decision, why: &str) -> Event {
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

fn summary_event(summary: &Summary) -> Event {
    let mut entry = json!({
        "at": now(),
        "who": truncate(&summary.who),
        "act": summary.action,
        "decision": summary.decision.as_str(),
        "since": annals_core::rfc3339::micros(summary.since.into()),
        "leftOut": summary.count,
    });
    if let Some(from) = summary.from {
        entry["from"] = json!(from.to_string());
    }
    entry_event(&entry)
}

fn truncate(text: &str) -> String {
    text.chars().take(FIELD_CHARS_MAX).collect()
}

fn now() -> String {
    annals_core::rfc3339::micros(SystemTime::now().into())
}

fn entry_event(entry: &serde_json::Value) -> Event {
    Event::system_json(
        uuid::Uuid::new_v4(),
        AUDIT_TYPE,
        Bytes::from(entry.to_string()),
    )
}

/// Returns the name of the audit stream.
pub fn stream() -> StreamName {
    StreamName::new(AUDIT).expect("our own names are valid")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::caller::Identity;

    fn ann() -> Caller {
        Caller::Known(Arc::new(Identity {
            name: "ann".to_owned(),
            address: Some(([192, 0, 2, 7], 1234).into()),
            proved: None,
            session: None,
            kind: crate::IdentityKind::Account,
            expires: None,
        }))
    }

    #[test]
    fn repeated_denials_are_counted_in_one_summary_for_each_period() {
        let audit = Audit::default();
        let start = Instant::now();
        let mut events = audit.queue.lock().take(start);
        let caller = ann();
        for _ in 0..3_000 {
            audit.denied(
                &caller,
                "streams:read",
                "order-1",
                "no permission on the stream",
            );
            // The writer keeps up with the flood.
            events.extend(audit.queue.lock().take(start));
        }
        events.extend(audit.queue.lock().take(start + PERIOD));
        assert_eq!(events.len(), 11);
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
        let summary = entry(&events[10]);
        assert_eq!(summary["leftOut"], 2_990);
        for key in ["who", "act", "from", "decision"] {
            assert_eq!(summary[key], first[key]);
        }
        assert!(audit.queue.lock().take(start + PERIOD * 2).is_empty());
    }

    #[test]
    fn an_action_waits_until_its_entry_is_committed() {
        use futures::FutureExt;

        let audit = Audit::default();
        let stopping = CancellationToken::new();
        audit.administered(&ann(), "backup:read", "", Decision::Allowed);
        assert!(audit.written().now_or_never().is_none());

        // It is not enough that the entry has left the queue.
        let commit = |_: Command, _: Instant| {
            assert!(audit.written().now_or_never().is_none());
            std::future::ready(Ok::<(), ()>(()))
        };
        assert!(audit.write_all(&commit, &stopping).now_or_never().is_some());
        assert!(audit.written().now_or_never().is_some());
    }

    #[test]
    fn operations_of_the_node_itself_and_without_accounts_are_not_audited() {
        let audit = Audit::default();
        audit.administered(&Caller::open(), "users:create", "", Decision::Allowed);
        audit.denied(&Caller::Node, "streams:read", "", "");
        audit.administered(&Caller::Node, "users:create", "", Decision::Allowed);
        assert!(audit.queue.lock().take(Instant::now()).is_empty());
    }
}
