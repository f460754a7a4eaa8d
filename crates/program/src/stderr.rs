//! Messages on standard error.

use std::io::Write as _;

/// Writes a message to standard error.
///
/// Unlike `eprint!`, it does not panic if the write fails, as it does when the reader of a pipe has
/// exited. Such an error cannot be reported anywhere, and must not change what a command does.
pub fn write(message: &str) {
    let _ = std::io::stderr().write_all(message.as_bytes());
}
