//! Timestamps, and the syntax and meaning of points in time and of retry delays.
//!
//! The node and its clients both parse with this crate, so a string selects the same events in a
//! stream name, a URL, an SQL statement and a command. Nothing here reads a clock or the time zone
//! of the machine: callers pass the current time.

#![forbid(unsafe_code)]

mod retry_delay;
pub mod rfc3339;
mod timestamp;
mod when;

pub use retry_delay::{InvalidRetryDelay, RetryDelay};
pub use timestamp::Timestamp;
pub use when::{InvalidTime, Point, When, check_start, parse_duration};
