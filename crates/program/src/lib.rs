//! Code that the programs `annals` and `annals-connect` share, so that they log, stop and report
//! errors in the same way, and the interface between them ([`connect`]).
//!
//! Both programs link this crate. It must depend neither on the server nor on the connectors.
#![forbid(unsafe_code)]

pub mod colour;
pub mod connect;
mod connection;
pub mod exit;
pub mod logging;
pub mod stderr;
mod stop;
pub mod token_command;
pub mod variables;

pub use connection::{DEFAULT_URL, patient, warn_of_ignored_options};
pub use stop::Stop;
