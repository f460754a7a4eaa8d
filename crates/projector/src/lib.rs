//! The engine that runs projection scripts.
//!
//! A projection script is JavaScript, compatible with those of KurrentDB and EventStoreDB. It
//! describes a source of events and a handler for each type. An [`Engine`] runs scripts, folds
//! events into the states of their partitions, and returns the changed states and the emitted
//! events. It does no I/O: the caller provides the events and stores the states.
//!
//! A server runs the engine in a separate process ([`process`], [`sandbox`]) and exchanges
//! [`frames`] with it. Tools that fold a file of events call it in-process.
//!
//! # The life of a batch
//! 1. [`Engine::define`] runs the script once and returns its [`Source`](messages::Source).
//! 2. The caller reads events of that source and sends them with [`Engine::fold`], in order.
//! 3. The engine determines each event's partition, and requests the states that it has not cached.
//! 4. It returns the emitted events, and each changed state as JSON. The caller commits them
//!    atomically. If that fails, it calls [`Engine::forget_all`] and resumes from the committed
//!    states.
//!
//! # Invariants
//! - Folding is repeatable: the same events and initial states produce the same output, however the
//!   events are split into batches. A script breaks this if it keeps data in global variables. It
//!   also does if it uses the clock or random numbers, unless the projection is
//!   [deterministic](messages::Define::deterministic).
//! - A state is equivalent to its JSON: a `Date` in it is a string for the next event. Only NaN and
//!   the infinities are preserved beyond that ([`plain_json`]). A state of `null` removes its
//!   partition.
//! - A failed event discards its whole batch and all cached states.
//! - A script has limits on its CPU time per call, its memory, and what it emits.
//!
//! Dates in scripts are in the time zone of the process: start it with `TZ=UTC`, or with no environment.
#![forbid(unsafe_code)]

mod cpu_limit;
mod created;
mod engine;
pub mod frames;
pub mod messages;
mod metadata;
pub mod process;
mod projection;
pub mod sandbox;
mod script;
pub mod selection;
mod states;

pub use engine::{Engine, FoldError};
pub use metadata::causation_metadata;
pub use script::EMPTY_SCRIPT;
pub use states::plain_json;
