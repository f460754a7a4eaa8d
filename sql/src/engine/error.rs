//! Errors and warnings, with the SQLSTATE that PostgreSQL uses for the same condition.

use std::fmt;
use std::sync::Arc;

use annals_client::{ErrorCode, Kind};
use arrow::error::ArrowError;
use datafusion_common::DataFusionError;

pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// The SQLSTATEs of the engine, by the names of their conditions.
pub(crate) mod code {
    pub(crate) const WARNING: &str = "01000";
    pub(crate) const CONNECTION_FAILURE: &str = "08006";
    pub(crate) const PROTOCOL_VIOLATION: &str = "08P01";
    pub(crate) const NOT_SUPPORTED: &str = "0A000";
    pub(crate) const CARDINALITY_VIOLATION: &str = "21000";
    pub(crate) const STRING_TOO_LONG: &str = "22001";
    pub(crate) const OUT_OF_RANGE: &str = "22003";
    pub(crate) const NULL_NOT_ALLOWED: &str = "22004";
    pub(crate) const INVALID_DATETIME_FORMAT: &str = "22007";
    pub(crate) const DATETIME_OVERFLOW: &str = "22008";
    pub(crate) const SUBSTRING_ERROR: &str = "22011";
    pub(crate) const DIVISION_BY_ZERO: &str = "22012";
    pub(crate) const INVALID_FRAME_OFFSET: &str = "22013";
    pub(crate) const INVALID_REGULAR_EXPRESSION: &str = "2201B";
    pub(crate) const INVALID_LOGARITHM: &str = "2201E";
    pub(crate) const INVALID_POWER: &str = "2201F";
    pub(crate) const INVALID_LIMIT: &str = "2201W";
    pub(crate) const INVALID_OFFSET: &str = "2201X";
    pub(crate) const INVALID_ENCODING: &str = "22021";
    pub(crate) const INVALID_PARAMETER: &str = "22023";
    pub(crate) const INVALID_ESCAPE: &str = "22025";
    pub(crate) const INVALID_TEXT: &str = "22P02";
    pub(crate) const UNTRANSLATABLE_CHARACTER: &str = "22P05";
    pub(crate) const READ_ONLY: &str = "25006";
    pub(crate) const INVALID_PASSWORD: &str = "28P01";
    pub(crate) const UNDEFINED_SCHEMA: &str = "3F000";
    pub(crate) const SERIALIZATION_FAILURE: &str = "40001";
    pub(crate) const INSUFFICIENT_PRIVILEGE: &str = "42501";
    pub(crate) const SYNTAX_ERROR: &str = "42601";
    pub(crate) const INVALID_NAME: &str = "42602";
    pub(crate) const DUPLICATE_COLUMN: &str = "42701";
    pub(crate) const AMBIGUOUS_COLUMN: &str = "42702";
    pub(crate) const UNDEFINED_COLUMN: &str = "42703";
    pub(crate) const UNDEFINED_OBJECT: &str = "42704";
    pub(crate) const DUPLICATE_ALIAS: &str = "42712";
    pub(crate) const AMBIGUOUS_FUNCTION: &str = "42725";
    pub(crate) const GROUPING_ERROR: &str = "42803";
    pub(crate) const DATATYPE_MISMATCH: &str = "42804";
    pub(crate) const CANNOT_COERCE: &str = "42846";
    pub(crate) const UNDEFINED_FUNCTION: &str = "42883";
    pub(crate) const UNDEFINED_TABLE: &str = "42P01";
    pub(crate) const UNDEFINED_PARAMETER: &str = "42P02";
    pub(crate) const AMBIGUOUS_PARAMETER: &str = "42P08";
    pub(crate) const AMBIGUOUS_ALIAS: &str = "42P09";
    pub(crate) const INVALID_COLUMN_REFERENCE: &str = "42P10";
    pub(crate) const INVALID_RECURSION: &str = "42P19";
    pub(crate) const WINDOWING_ERROR: &str = "42P20";
    pub(crate) const INSUFFICIENT_RESOURCES: &str = "53000";
    pub(crate) const DISK_FULL: &str = "53100";
    pub(crate) const OUT_OF_MEMORY: &str = "53200";
    pub(crate) const LIMIT_EXCEEDED: &str = "54000";
    pub(crate) const TOO_COMPLEX: &str = "54001";
    pub(crate) const NOT_IN_PREREQUISITE_STATE: &str = "55000";
    pub(crate) const CANCELED: &str = "57014";
    pub(crate) const INTERNAL: &str = "XX000";
}

/// The reason why a statement failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Error {
    /// The SQLSTATE.
    pub(crate) code: &'static str,
    pub(crate) message: String,
    /// What the user can do about it.
    pub(crate) hint: Option<String>,
}

/// A reason to doubt a result that is returned nevertheless.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Warning {
    /// The SQLSTATE.
    pub(crate) code: &'static str,
    pub(crate) message: String,
}

impl Error {
    pub(crate) fn new(code: &'static str, message: impl Into<String>) -> Self {
        Error {
            code,
            message: message.into(),
            hint: None,
        }
    }

    pub(crate) fn with_hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Rejects something that PostgreSQL may accept.
    pub(crate) fn unsupported(what: impl fmt::Display) -> Self {
        Error::new(code::NOT_SUPPORTED, format!("{what} is not supported"))
    }

    /// Reports a defect of this program.
    pub(crate) fn internal(what: impl fmt::Display) -> Self {
        Error::new(code::INTERNAL, format!("internal error: {what}"))
    }

    /// True if a value or a number of rows is the cause: the classes 21 and 22.
    pub(crate) fn is_caused_by_data(&self) -> bool {
        matches!(&self.code[..2], "21" | "22")
    }

    pub(crate) fn division_by_zero() -> Self {
        Error::new(code::DIVISION_BY_ZERO, "division by zero")
    }

    pub(crate) fn out_of_memory() -> Self {
        Error::new(
            code::OUT_OF_MEMORY,
            "out of memory: the statement exceeds its memory limit",
        )
        .with_hint("Select fewer rows or columns, or raise --statement-memory-max.")
    }
}

/// Returns the start of a text for an error message. A value may have megabytes.
pub(crate) fn excerpt(text: &str) -> String {
    const CHARACTERS_MAX: usize = 100;
    match text.char_indices().nth(CHARACTERS_MAX) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

impl From<annals_client::Error> for Error {
    fn from(error: annals_client::Error) -> Self {
        let sqlstate = match (error.code(), error.kind()) {
            // They were valid at the login.
            (Some(ErrorCode::Unauthenticated), _) => {
                let message =
                    "the credentials of this session have expired, or were changed or revoked";
                return Error::new(code::INVALID_PASSWORD, message).with_hint("Connect again.");
            }
            _ if error.is_overtaken() => code::SERIALIZATION_FAILURE,
            (Some(ErrorCode::AccessDenied), _) => code::INSUFFICIENT_PRIVILEGE,
            (Some(ErrorCode::InvalidRequest), _) => code::INVALID_PARAMETER,
            (Some(ErrorCode::LimitExceeded), _) => code::INSUFFICIENT_RESOURCES,
            (_, Kind::NotFound) => code::UNDEFINED_TABLE,
            (_, Kind::Conflict) => code::NOT_IN_PREREQUISITE_STATE,
            _ if error.is_retryable() => code::CONNECTION_FAILURE,
            _ => code::INTERNAL,
        };
        Error {
            code: sqlstate,
            message: error.to_string(),
            hint: error
                .code()
                .map(|page| format!("See: annals explain {}", page.as_str())),
        }
    }
}

impl From<DataFusionError> for Error {
    fn from(error: DataFusionError) -> Self {
        // Operators wrap the errors of their inputs, which are ours.
        let mut cause: Option<&(dyn std::error::Error + 'static)> = Some(&error);
        while let Some(current) = cause {
            if let Some(ours) = current.downcast_ref::<Error>() {
                return ours.clone();
            }
            if let Some(shared) = current.downcast_ref::<Arc<DataFusionError>>() {
                cause = Some(shared.as_ref());
                continue;
            }
            if let Some(DataFusionError::ResourcesExhausted(_)) = current.downcast_ref() {
                return Error::out_of_memory();
            }
            // The only files are those that sorts and aggregations spill to.
            if current.is::<std::io::Error>() {
                return Error::new(code::DISK_FULL, "could not write a temporary file").with_hint(
                    "Select fewer rows or columns, raise --spill-max, or free space in --temp-dir.",
                );
            }
            cause = current.source();
        }
        Error::internal(error)
    }
}

impl From<ArrowError> for Error {
    fn from(error: ArrowError) -> Self {
        Error::internal(error)
    }
}

impl From<Error> for DataFusionError {
    fn from(error: Error) -> Self {
        DataFusionError::External(Box::new(error))
    }
}
