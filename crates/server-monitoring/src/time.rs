//! Times as text and as numbers.

use std::time::{SystemTime, UNIX_EPOCH};

use annals_core::Timestamp;
use annals_store::Store;

/// Returns a time by RFC 3339, in UTC with microseconds. Times before 1970 become 1970.
pub fn rfc3339(time: SystemTime) -> String {
    annals_core::rfc3339::micros(time.into())
}

/// Returns a time of the log in Unix seconds, which an alert can compare with its own clock.
pub(crate) fn wall_seconds(store: &Store, time: Timestamp) -> f64 {
    store.wall_time_of(time).ticks() as f64 / Timestamp::TICKS_PER_SECOND as f64
}

/// Returns the current time in Unix seconds.
pub(crate) fn unix_seconds() -> f64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs_f64()
}
