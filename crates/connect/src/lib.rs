//! Connectors deliver events to external systems (sinks) and ingest events from them (sources). They run in a worker,
//! a separate process that is a client of the cluster. `docs/concepts/connectors.md` describes the guarantees.
//!
//! ```text
//! worker ── one task per connector ── owner ── sink:   feed ─> mapping ─> batch, or window for HTTP ─> target
//!    └─ listener: metrics, webhooks     │    └─ source: Kafka ─> events and offsets, in one append
//!                                       └─ progress: owns the state machine, and stores it as reports in the log
//! ```
//!
//! Start reading at `sink`, which describes the write path.
//!
//! - Safety never depends on the consumer group that elects owners. The log rejects the reports and parked events of
//!   a worker that was replaced (`progress`), and a target that stores the checkpoint rejects its writes.
//! - After any failure with an unknown outcome, a sink restarts from the checkpoint in the target.
//! - A checkpoint never passes an event before that event is in the target or durably parked.
//! - A definition accesses files and variables only through `access`. Errors are stored only after `redaction`.
//! - `on_erase` runs after every write of a redacted event (`erasure`).
//! - Neither the log of the worker nor a report quotes an event (`fault`).
#![forbid(unsafe_code)]

mod access;
mod batch;
mod bisection;
mod checkpoint;
mod columns;
mod crypto;
mod definition;
mod erasure;
mod expression;
mod fault;
mod feed;
mod json;
mod kafka;
mod listener;
mod mapping;
mod metrics;
mod monitor;
mod owner;
mod parking;
mod progress;
mod redaction;
mod secret;
mod signature;
mod sink;
mod sources;
mod state;
mod targets;
#[cfg(test)]
mod testing;
mod trial;
mod watchdog;
mod window;
mod worker;

pub use access::ConnectorAccess;
pub use definition::{Beginning, ConnectorDefinition, InvalidConnector};
pub use fault::{ConnectorFault, RejectionReason};
pub use listener::WorkerListener;
pub use trial::{EventSample, TriedEvent};
pub use worker::{WorkerOptions, run};
