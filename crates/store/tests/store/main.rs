//! The integration tests of `annals-store`, on a real RocksDB.

mod catch_up;
mod clock;
mod cluster_version;
mod common;
mod corruption;
mod erasure;
mod expiry;
mod format;
mod history;
mod idempotency_window;
mod large_entries;
mod principals;
mod reads;
mod reclaim;
mod recovery;
mod scrub;
mod try_apply;
mod verify;
mod views;
