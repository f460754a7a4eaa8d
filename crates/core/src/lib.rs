//! The types of an event log and the rules that decide its appends.
//!
//! Everything here is a pure function of its arguments: no I/O, no async, no clock, no randomness.
//! This is why replicas agree: each node runs [`decide::decide`] over the same commands in the same
//! order and produces the same events.
//!
//! Reading order: the basic types ([`position`], [`revision`], [`stream_name`], [`event`]),
//! commands ([`command`], [`expected`]), the state of a stream ([`head`], [`metadata`]), time
//! formatting ([`rfc3339`]), access control ([`access`]), outcomes ([`outcome`]), and [`decide`],
//! which ties them together. Then scavenging ([`scavenge`]), [`erasure`], imports ([`import`]), the maintenance
//! lease ([`lease`]) and projections ([`projection`]). The cluster's internal commands are in
//! [`housekeeping`], and most of them change [`registers`]. The log itself records from which event
//! a new rule applies ([`cluster_version`]).
#![forbid(unsafe_code)]

pub mod access;
pub mod backup;
pub mod clock;
pub mod cluster_version;
pub mod command;
pub mod conventions;
pub mod decide;
pub mod erasure;
pub mod event;
pub mod expected;
pub mod filter;
pub mod former_nodes;
pub mod group;
pub mod head;
pub mod housekeeping;
pub mod import;
pub mod lease;
pub mod limits;
pub mod metadata;
pub mod moment;
pub mod origin;
pub mod outcome;
pub mod position;
pub mod projection;
pub mod proposal;
pub mod query;
pub mod registers;
pub mod reserve;
pub mod revision;
pub mod scavenge;
pub mod share;
pub mod snapshot;
pub mod stream_name;
pub mod tag;
mod wire;

pub use access::{Acl, Denied, Permission, Principal, Proof};
pub use annals_system_streams as system_streams;
pub use annals_time::{Timestamp, rfc3339};
pub use command::{Append, Command, Role, Target};
pub use event::{Content, Event, EventId, EventType, Properties};
pub use expected::Expected;
pub use head::{Head, State};
pub use housekeeping::Housekeeping;
pub use import::{Import, Imported};
pub use lease::Lease;
pub use metadata::Metadata;
pub use moment::{Cut, Period, PointInTime};
pub use outcome::{Actual, Appended, Outcome, Rejection, UnexpectedOutcome, Violation};
pub use position::Position;
pub use projection::Projection;
pub use proposal::{AuditEntries, Batch, Proposal};
pub use registers::Registers;
pub use revision::Revision;
pub use scavenge::{Reclaim, Scavenge};
pub use stream_name::StreamName;
pub use wire::DecodeError;
