//! Exit codes, and the message that a failed command prints.

use annals_client::{ErrorCode, Kind, printable};
use serde::{Deserialize, Serialize};

use crate::{colour, stderr};

/// The exit codes, the same for every command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Code {
    /// Any other error.
    Failed = 1,
    /// The command or the configuration is invalid.
    Usage = 2,
    /// The requested object does not exist.
    NotFound = 3,
    /// The object is not in the expected state.
    Conflict = 4,
    /// No server responds.
    Unavailable = 5,
    /// The server responds, but is not healthy.
    Unhealthy = 6,
}

impl Code {
    /// Returns the exit code for an error of the client.
    pub fn of(error: &annals_client::Error) -> Self {
        match error.kind() {
            Kind::NotFound => Code::NotFound,
            Kind::Conflict => Code::Conflict,
            Kind::Unavailable => Code::Unavailable,
            Kind::Failed => Code::Failed,
        }
    }
}

/// Prints an error to standard error, with control characters escaped.
pub fn print_error(code: Option<ErrorCode>, message: &str) {
    let label = colour::paint(&std::io::stderr(), colour::BAD, "error");
    let message = printable::lines(message);
    let text = match code {
        Some(code) => format!("{label}[{code}]: {message}\n  what to do: annals explain {code}\n"),
        None => format!("{label}: {message}\n"),
    };
    stderr::write(&text);
}

/// Aborts the process when any of its threads panics, in every profile. A failed assertion must
/// stop the program, and not only one of its tasks.
pub fn abort_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        print(panic);
        std::process::abort();
    }));
}
