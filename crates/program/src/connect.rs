//! The interface between `annals` and `annals-connect`.
//!
//! `annals` links no connector code, so it starts `annals-connect` in one of two ways:
//!
//! - `annals-connect run` is a worker, configured by [`WorkerFlags`].
//! - `annals-connect requests` responds to the [`protocol`] on its standard input and output.
//!
//! The connection string may contain a password, so it is passed in [`URL_VARIABLE`] and never as
//! an argument. Both programs must have the same [`VERSION`]. Only the output of `--version` has to
//! stay the same between releases.

mod flags;
pub mod protocol;

pub use flags::{AccessFlags, WorkerFlags};

/// The file name of the program.
pub const PROGRAM: &str = "annals-connect";

/// The version of both programs.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The environment variable with the connection string.
pub const URL_VARIABLE: &str = "ANNALS_URL";

/// The environment variable with a shell command that prints tokens for the server in
/// [`URL_VARIABLE`]. They are sent to no other server.
pub const TOKEN_COMMAND_VARIABLE: &str = "ANNALS_TOKEN_COMMAND";
