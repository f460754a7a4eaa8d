//! The program `annals-sql`: read-only SQL over a cluster, on the PostgreSQL protocol.
//!
//! It runs in two modes. The [`listener`] accepts connections, ends TLS and checks logins. For each
//! client that has logged in, it starts this program again as a [`session`], which runs the client's
//! statements in the [`engine`] or on the [`catalog`]. The two communicate through [`control`].
//!
//! The listener never parses SQL, and a session has neither the TLS key nor another session's
//! password in its memory. Exit codes are those of `annals`.

#![forbid(unsafe_code)]

mod control;
mod engine;
mod listener;
mod options;
mod protocol;
mod session;

use std::process::ExitCode;

use annals_program::exit::{self, Code};
use clap::Parser as _;

use crate::options::Options;

/// The reason why the program cannot start.
#[derive(Debug, thiserror::Error)]
enum StartError {
    /// An option is invalid.
    #[error("{0}")]
    Usage(String),
    /// The operating system rejected an operation.
    #[error("cannot {0}: {1}")]
    System(String, std::io::Error),
}

impl StartError {
    /// Returns a function for `map_err`. The action completes the words "cannot …".
    fn system<E: Into<std::io::Error>>(action: impl Into<String>) -> impl FnOnce(E) -> StartError {
        move |error| StartError::System(action.into(), error.into())
    }
}

fn main() -> ExitCode {
    let first_argument = std::env::args_os().nth(1);
    let result = if first_argument.is_some_and(|argument| argument == control::SESSION_FLAG) {
        session::process::run()
    } else {
        listener::run(Options::parse())
    };
    let Err(error) = result else {
        return ExitCode::SUCCESS;
    };
    exit::print_error(None, &error.to_string());
    let code = match error {
        StartError::Usage(_) => Code::Usage,
        StartError::System(..) => Code::Failed,
    };
    ExitCode::from(code as u8)
}
