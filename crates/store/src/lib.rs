//! The event store on RocksDB.
//!
//! It knows no Raft: it applies one entry of the replicated log after another and returns the
//! outcome of each command. All calls may block, except watches and those named `try_…`.
//!
//! The crate has these layers, from the lowest. A layer does not import the ones after it.
//!
//! | layer | contents |
//! |---|---|
//! | `format`, [`error`] | the bytes of keys and values, such as a [`record`] and the [`chain`] hash |
//! | `disk` | RocksDB, its directory and its files |
//! | `memory` | buffers and caches |
//! | `state`, `reads` | one database with its buffers, and lookups in it: [`read`], [`index`], [`views`] |
//! | `writes` | applying an entry |
//! | [`store`] | the handle, with its clock, [`catch_up`] and [`eviction`]; start reading here |
//! | `maintenance`, `offline` | expiry and scrubs; [`verify`] and [`search`] for a closed directory |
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

mod disk;
pub mod error;
mod format;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod maintenance;
mod memory;
mod offline;
mod reads;
mod state;
pub mod store;
mod writes;

// The folders are private: other crates import these modules from the root.
pub use disk::options;
pub use format::{chain, record};
pub use offline::{search, verify};
pub use reads::{index, read, reclaim, select, views};
pub use store::{catch_up, eviction, statistics};

pub use disk::options::{Compression, Options};
pub use disk::pace::{CompactionHook, CompactionStep};
pub use disk::runs::Direction;
pub use error::{Error, OpenError};
pub use format::applied_state::Mark;
pub use format::chain::ChainHash;
pub use format::eviction::Eviction;
pub use format::keys::{Key, ListId, ListKind, TimerKey};
pub use format::record::{Author, Corruption, Marks, Record, WriteMark};
pub use format::reserved_keys::{InvalidMetadata, check_reserved_keys};
pub use format::tags::tags_of;
pub use format::timer::{InvalidTimer, TimerSetting, TimerWriter, check_timer};
pub use maintenance::expiry::ExpirySearch;
pub use maintenance::scrub::{Scrub, ScrubError, ScrubObstacle, ScrubStep};
pub use memory::list_watch::ListWatch;
pub use reads::index::{IndexName, Link};
pub use reads::moments::Located;
pub use reads::read::{PageLimit, StreamPage, StreamView};
pub use reads::reclaim::{Compacted, Gone, ScanLimit};
pub use reads::select::{Row, SelectError, SelectPage, SelectSummary, Selection};
pub use reads::skips::ListName;
pub use reads::stream_snapshot::StreamSnapshot;
pub use reads::views::{StoredViews, ViewAt, ViewError, ViewExport, ViewPage};
pub use store::candidates::Candidates;
pub use store::catch_up::{CatchUp, CatchUpError};
pub use store::clock::{ClockReading, ClockSource};
pub use store::cost::{CostExceeded, CostMeter, EVENT_COST, UNMEASURED_EVENTS_MAX};
pub use store::eviction::ArchiveReader;
pub use store::statistics::{ColumnStatistics, Statistics};
pub use store::{Durable, Store};
pub use writes::resent::Resent;
