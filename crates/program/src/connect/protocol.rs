//! Requests that the command line delegates to `annals-connect`.
//!
//! Each request is one line of JSON, and is followed by one line with its [`Response`]. The program
//! exits at the end of its input. No request changes anything in the cluster or in a target.
//!
//! A `definition` is the TOML text of a connector. A `place` is the value of `connector reset --to`.

use annals_client::ErrorCode;
use serde::{Deserialize, Serialize};

use crate::connect::AccessFlags;
use crate::exit::Code;

/// A request. Each variant names the type of its successful response.
#[derive(Serialize, Deserialize)]
#[expect(missing_docs, reason = "the module describes the fields")]
pub enum Request {
    /// Validates a definition without contacting anything. Returns a [`DefinitionSummary`].
    Validate { definition: String },
    /// Maps the latest `limit` events and sends nothing. Returns `(Vec<TrialResult>, bool)`: the results,
    /// oldest first, and whether the search for events timed out.
    Try { definition: String, limit: usize },
    /// Evaluates the expressions on recent events. Returns warnings as `Vec<String>`.
    Lint {
        definition: String,
        access: AccessFlags,
    },
    /// Reads the secrets and connects to the other system. Returns warnings as `Vec<String>`.
    Check {
        definition: String,
        access: AccessFlags,
    },
    /// Returns the [`ConnectorEntry`](annals_client::connectors::ConnectorEntry) to store.
    Entry { definition: String },
    /// Validates a place without contacting anything. Returns a [`PlaceKind`].
    ValidatePlace { place: String },
    /// Returns the log position that immediately precedes a place, as `u64`.
    Locate { place: String },
}

/// The response to a request.
pub type Response<T> = Result<T, CommandError>;

/// The facts about a valid definition that the command line needs.
#[derive(Debug, Serialize, Deserialize)]
pub struct DefinitionSummary {
    /// The name of the connector.
    pub name: String,
    /// True if the connector creates its own table, which a reset can truncate.
    pub makes_table: bool,
}

/// The kind of place to which a connector is reset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlaceKind {
    /// `start` or `end`, which every source has.
    Boundary,
    /// A position or a time, which only the log has.
    InLog,
}

/// What a connector would do with one event.
#[derive(Debug, Serialize, Deserialize)]
pub struct TrialResult {
    /// The position of the event in the log.
    pub position: u64,
    /// The stream of the event.
    pub stream: String,
    /// The revision of the event in its stream.
    pub revision: u64,
    /// The type of the event.
    pub event_type: String,
    /// Lines that describe what would be sent, none if the event is filtered out. Or the reason
    /// why the event would fail.
    pub sent: Result<Vec<String>, String>,
}

/// An error of `annals-connect`, with all that is needed to report it to the user.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct CommandError {
    /// The exit code. It is [`Code::Usage`] for an invalid definition or place.
    pub exit_code: Code,
    /// The error code in its displayed form.
    error_code: Option<String>,
    /// The message, including its causes.
    message: String,
}

impl CommandError {
    /// Returns an error that has no error code.
    pub fn new(exit_code: Code, message: impl std::fmt::Display) -> Self {
        CommandError {
            exit_code,
            error_code: None,
            message: message.to_string(),
        }
    }

    /// Returns the code for `annals explain`, if the error has one.
    pub fn error_code(&self) -> Option<ErrorCode> {
        let wanted = self.error_code.as_deref()?;
        let mut codes = ErrorCode::ALL.iter().copied();
        codes.find(|code| code.as_str() == wanted)
    }
}

impl From<annals_client::Error> for CommandError {
    fn from(error: annals_client::Error) -> Self {
        let mut message = error.to_string();
        let mut next_cause = std::error::Error::source(&error);
        while let Some(cause) = next_cause {
            message = format!("{message}: {cause}");
            next_cause = cause.source();
        }
        CommandError {
            exit_code: Code::of(&error),
            error_code: error.code().map(|code| code.as_str().to_owned()),
            message,
        }
    }
}

impl From<std::io::Error> for CommandError {
    fn from(error: std::io::Error) -> Self {
        CommandError::new(Code::Failed, error)
    }
}
