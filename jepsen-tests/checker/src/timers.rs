//! P27: a timer fires exactly once unless it is cancelled or set again before, and never before its time.
//!
//! The event that sets a timer has a [`Setting`] as its data, and so has the event that it fires. So the log alone
//! decides the property. No product code is used.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The stream into which all timers fire.
pub const STREAM: &str = "reminders";

/// The start of the names of their own streams.
pub const TIMER_PREFIX: &str = "$timer-reminders@";

/// The type of the event that cancels a timer.
pub const CANCELLED: &str = "$timerCancelled";

/// One setting of a timer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setting {
    /// The name of the timer.
    pub name: String,
    /// The time at which it is due, in ticks of 100 ns since 1970. It differs between the settings of a timer.
    pub due: u64,
}

/// An event of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Its position, from 1 on.
    pub position: u64,
    /// Its stream.
    pub stream: String,
    /// Its type.
    pub event_type: String,
    /// Its timestamp, in the unit of [`Setting::due`].
    pub created: u64,
    /// Its data, if that is a setting.
    pub setting: Option<Setting>,
}

/// What a log shows.
#[derive(Debug, Default)]
pub struct Verdict {
    /// The number of events that were fired.
    pub fired: usize,
    /// The number of pending timers that were cancelled or set again.
    pub withdrawn: usize,
    /// The timers that are pending at the end, by name. They are lost if they stay so.
    pub pending: BTreeMap<String, Setting>,
    /// A description of each violation.
    pub violations: Vec<String>,
}

/// Replays the whole log, in order.
pub fn judge(log: &[Event]) -> Verdict {
    let mut verdict = Verdict::default();
    for event in log {
        let position = event.position;
        if let Some(name) = event.stream.strip_prefix(TIMER_PREFIX) {
            let withdrawn = match (&event.setting, event.event_type.as_str()) {
                (Some(setting), _) => verdict.pending.insert(name.to_owned(), setting.clone()),
                (None, CANCELLED) => verdict.pending.remove(name),
                // A record of the server ends no timer here. Only the fired event does.
                (None, _) => None,
            };
            verdict.withdrawn += usize::from(withdrawn.is_some());
        } else if event.stream == STREAM {
            verdict.fired += 1;
            let fired = event.setting.as_ref();
            let pending = fired.and_then(|fired| verdict.pending.remove(&fired.name));
            let problem = match pending {
                Some(pending) if Some(&pending) != fired => "was fired by a replaced timer",
                Some(pending) if event.created < pending.due => "was fired before its time",
                Some(_) => continue,
                None => "was fired by a timer that had already fired or was cancelled",
            };
            let violation = format!("P27: the event at position {position} {problem}");
            verdict.violations.push(violation);
        }
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(stream: &str, event_type: &str, created: u64, due: Option<u64>) -> Event {
        let name = "a".to_owned();
        Event {
            position: 1,
            stream: stream.to_owned(),
            event_type: event_type.to_owned(),
            created,
            setting: due.map(|due| Setting { name, due }),
        }
    }

    #[test]
    fn each_kind_of_violation_is_found() {
        let timer = format!("{TIMER_PREFIX}a");
        let set = |due| event(&timer, "$timer:Due", 0, Some(due));
        let end = |event_type| event(&timer, event_type, 0, None);
        let fired = |created| event(STREAM, "Due", created, Some(5));
        for (log, violations, pending) in [
            (vec![set(5), fired(5), end(CANCELLED)], 0, 0),
            (vec![set(5), fired(4)], 1, 0),
            (vec![set(5), fired(5), fired(6)], 1, 0),
            (vec![set(5), end(CANCELLED), fired(5)], 1, 0),
            (vec![set(5), set(3), fired(5)], 1, 0),
            (vec![set(5), end("$timerFired")], 0, 1),
        ] {
            let verdict = judge(&log);
            let found = (verdict.violations.len(), verdict.pending.len());
            assert_eq!(found, (violations, pending), "{log:?}");
        }
    }
}
