//! The engine in which users' projection scripts are folded.
//!
//! A projection script is JavaScript, compatible with those of KurrentDB and EventStoreDB. It describes a
//! source of events and a handler for each type. An [`Engine`] runs scripts, folds events into the states
//! of their partitions, and returns what has changed and what was emitted. It stores nothing and reads
//! nothing: whoever calls it has the events and the states.
//!
//! A server runs it in a process of its own ([`process`], [`sandbox`]) and talks to it in [`frames`].
//! Tools that fold a file of events use it as it is.
//!
//! # The life of a batch
//! 1. [`Engine::define`] runs the script once and returns its [`Source`](messages::Source).
//! 2. The caller reads events of that source and sends them with [`Engine::fold`], in order.
//! 3. The engine finds each event's partition and asks for the states that it does not have.
//! 4. It returns what each event emitted, and each changed state as JSON. The caller writes all of it at
//!    once, or, if it cannot, calls [`Engine::forget_all`] and begins again from what is written.
//!
//! # Invariants
//! - Folding is repeatable: the same events from the same states give the same, however they are split
//!   into batches. Scripts break that if they keep something in global variables, or ask for the time or
//!   for chance, unless the projection is [deterministic](messages::Define::deterministic).
//! - A state is what its JSON says. A `Date` in it is text for the next event. Only NaN and the
//!   infinities are kept beyond that ([`plain_json`]). A state of `null` removes its partition.
//! - After a failed event nothing of its batch counts, and no state is cached.
//! - A script is bounded in CPU time for each call, in memory, and in what it may emit.
//!
//! Dates in scripts are in the time zone of the process: start it with `TZ=UTC`, or with no environment.
#![forbid(unsafe_code)]

mod cpu_limit;
mod created;
mod engine;
pub mod frames;
pub mod messages;
pub mod process;
mod projection;
pub mod sandbox;
mod script;
mod states;

pub use engine::{Engine, FoldError};
pub use projection::nesting_levels;
pub use script::{EMPTY_SCRIPT, causation_metadata};
pub use states::plain_json;
