//! Processes: work that spans several entities, or takes time. They are also called sagas.
//!
//! A [`Process`] reacts to events and timers with commands. A [`Runner`] follows the log and does one of two
//! things for each item:
//!
//! 1. For an input, it appends a *step* to the stream of that instance: the new state, the open timers, and
//!    the commands. A step has the position of its input, so no input is reacted to twice.
//! 2. For a step, it has the commands carried out, and notes that in the *agenda* of the process.
//!
//! So a command is durable before it is sent, and is sent again with the same id until it is noted. A timer that
//! is due becomes an event too: it takes its turn behind everything that has happened before.

mod agenda;
mod runner;
mod worker;

use std::time::Duration;

pub use runner::{Runner, RunnerOptions};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::{Recorded, Time, Upcasts};

/// The state of one instance of a process, with its rules. It is pure, as a decider is.
///
/// State and commands are stored as JSON, and a later program has to read them. Give new fields a default.
pub trait Process: Default + Serialize + DeserializeOwned + Send + Sync + 'static {
    /// Its name. The streams of its instances are `process-<name>@<id>`.
    const NAME: &'static str;
    /// An enum of the events that it wants, from any streams, with the fields that it needs.
    type Event: DeserializeOwned + Send + Sync;
    /// The things that it asks for.
    type Command: Serialize + DeserializeOwned + Send + Sync;

    /// Returns the instance that an event is for. With none, the event is ignored.
    fn id(event: &Self::Event, recorded: &Recorded) -> Option<String>;

    /// Changes the state by an input, and returns what is to be done.
    fn react(&mut self, input: Input<'_, Self::Event>) -> Vec<Action<Self::Command>>;

    /// False for events that have a wanted type, but belong to something else. They are not decoded.
    fn selects(_recorded: &Recorded) -> bool {
        true
    }

    /// Returns the steps by which old events are read.
    fn upcasts() -> Upcasts {
        Upcasts::default()
    }
}

/// The thing that a process reacts to.
#[derive(Debug)]
pub enum Input<'a, E> {
    /// An event.
    Event(&'a E),
    /// The timer with this name is due.
    Timer(&'a str),
}

/// A reaction of a process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action<C> {
    /// Has a command carried out.
    Do(C),
    /// Sets a timer of this instance, in place of one with the same name.
    Wake {
        /// Its name.
        name: String,
        /// The time from this reaction until it is due.
        after: Duration,
    },
    /// As [`Action::Wake`], for a due date. One that has passed is due at once.
    WakeAt {
        /// Its name.
        name: String,
        /// The time at which it is due.
        at: Time,
    },
    /// Cancels a timer, if it is set.
    Forget {
        /// Its name.
        name: String,
    },
}
