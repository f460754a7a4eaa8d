//! The event store on RocksDB.
//!
//! It knows no Raft: it applies one entry of the replicated log after another and returns the
//! outcome of each command. All calls may block, except watches and those named `try_…`.
//!
//! Reading order: the handle ([`store`]) and its `clock`; the stored data (`keys`, [`record`], [`chain`], `runs`,
//! `heads`, [`views`], `view_index`, `applied_state`) and its storage (`delta`, `database`, `directory`, `state`,
//! `open`); writing (`effects`, `idempotency_window`, `saved_ids`, `apply`, [`catch_up`]) and
//! removing data ([`reclaim`], `scrub`, `table`); reading (`recent`, [`read`], `stream_snapshot`, `moments`,
//! [`index`], `skips`, `streams`, `scanning`, `list_watch`, [`select`]); and checking a directory offline
//! ([`verify`], [`search`]).
//!
//! # Invariants
//! - Positions are dense from 1, revisions of a stream and numbers of an index
//!   dense from 0. Asserted when written; a gap found when reading is
//!   corruption.
//! - A state is always that after some whole entry of the replicated log,
//!   also after a crash.
//! - Query results depend only on the applied entries. They are the same on a node that applied
//!   them, re-applied them after a crash, or caught up.
#![forbid(unsafe_code)]

mod applied_state;
mod apply;
mod boundaries;
pub mod catch_up;
pub mod chain;
mod clock;
mod conventions;
mod correlation;
mod cost;
mod database;
mod delta;
mod directory;
mod effects;
pub mod error;
mod expiry;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod heads;
mod idempotency_window;
pub mod index;
mod keys;
mod known_runs;
mod list_watch;
mod moments;
mod open;
pub mod options;
mod pace;
mod policies;
mod priority;
pub mod read;
mod recent;
pub mod reclaim;
pub mod record;
mod resent;
mod reserved_keys;
mod runs;
mod saved_ids;
mod scanning;
mod scrub;
pub mod search;
pub mod select;
mod skips;
mod state;
pub mod statistics;
pub mod store;
mod stream_snapshot;
mod streams;
mod table;
mod tags;
pub mod verify;
mod view_index;
mod view_writes;
pub mod views;

pub use catch_up::{CatchUp, CatchUpError};
pub use chain::ChainHash;
pub use clock::{ClockReading, ClockSource};
pub use cost::{CostExceeded, CostMeter, EVENT_COST, UNMEASURED_EVENTS_MAX};
pub use error::{Error, OpenError};
pub use expiry::ExpirySearch;
pub use index::{IndexName, Link};
pub use keys::{Key, ListId, ListKind};
pub use list_watch::ListWatch;
pub use moments::Located;
pub use options::Options;
pub use pace::{CompactionHook, CompactionStep};
pub use read::{Direction, PageLimit, StreamPage, StreamView};
pub use reclaim::{Compacted, Gone, ScanLimit};
pub use record::{Author, Corruption, Marks, Record, WriteMark};
pub use resent::Resent;
pub use reserved_keys::{InvalidMetadata, check_reserved_keys};
pub use scrub::{Scrub, ScrubError, ScrubObstacle, ScrubStep};
pub use select::{Row, SelectError, SelectPage, SelectSummary, Selection};
pub use skips::ListName;
pub use statistics::{ColumnStatistics, Statistics};
pub use store::{Durable, Mark, Store};
pub use stream_snapshot::StreamSnapshot;
pub use tags::{Candidates, tags_of};
pub use views::{StoredViews, ViewAt, ViewError, ViewExport, ViewPage};
