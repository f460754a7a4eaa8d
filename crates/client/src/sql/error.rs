//! The errors of the SQL client.

use std::fmt;

use super::Endpoint;
use crate::ErrorCode;

/// An error or a warning that the server reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Diagnostic {
    /// The five characters that identify the error, as in PostgreSQL.
    pub sqlstate: String,
    /// The description, followed by its details if it has any.
    pub message: String,
    /// Advice on what to do.
    pub hint: Option<String>,
    /// The character of the statement to which it refers, starting at 1.
    pub position: Option<u32>,
}

impl fmt::Display for Diagnostic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} (SQLSTATE {})", self.message, self.sqlstate)?;
        match &self.hint {
            Some(hint) => write!(f, "\nhint: {hint}"),
            None => Ok(()),
        }
    }
}

/// The reason why a statement has no complete result.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The node does not know where `annals-sql` is.
    #[error("SQL is not set up: run annals-sql, and set the node's option sql_address")]
    NotConfigured,
    /// The connection cannot be opened, or is lost.
    #[error("the connection to annals-sql at {address} failed: {why}")]
    Unreachable {
        /// The server's `host:port`.
        address: String,
        /// The cause.
        why: String,
    },
    /// The server's certificate, or the file with the CAs, is unusable.
    #[error("cannot verify annals-sql at {address}: {why}")]
    Tls {
        /// The server's `host:port`.
        address: String,
        /// The cause.
        why: String,
    },
    /// The server at this address offers no TLS, which is required.
    #[error("annals-sql at {0} offers no TLS; start it with --tls-cert and --tls-key")]
    NoTls(String),
    /// The server at this address reads from another cluster than the expected one.
    #[error("annals-sql at {0} serves another cluster")]
    OtherCluster(String),
    /// The server asks for a password, and the login has none.
    #[error("SQL requires a user name and a password; a certificate is not enough")]
    NoPassword,
    /// The server has rejected the login or a statement.
    #[error("{0}")]
    Rejected(Box<Diagnostic>),
    /// The next message has more than this many bytes.
    #[error("a row exceeds {0} bytes")]
    TooLarge(usize),
    /// The request cannot be sent, or its result cannot be returned.
    #[error("{0}")]
    Invalid(&'static str),
    /// The server's response violates the protocol.
    #[error("invalid response from annals-sql: {0}")]
    Protocol(&'static str),
}

impl Error {
    pub(super) fn unreachable(endpoint: &Endpoint, why: impl fmt::Display) -> Self {
        Error::Unreachable {
            address: endpoint.address.clone(),
            why: why.to_string(),
        }
    }

    /// Returns the code under which this error is explained.
    pub fn code(&self) -> ErrorCode {
        match self {
            Error::NotConfigured
            | Error::Unreachable { .. }
            | Error::Tls { .. }
            | Error::NoTls(_)
            | Error::OtherCluster(_)
            | Error::Protocol(_) => ErrorCode::SqlUnavailable,
            Error::NoPassword => ErrorCode::Unauthenticated,
            Error::TooLarge(_) | Error::Invalid(_) => ErrorCode::SqlStatement,
            Error::Rejected(diagnostic) => match diagnostic.sqlstate.as_bytes() {
                [b'2', b'8', ..] => ErrorCode::Unauthenticated,
                b"42501" => ErrorCode::AccessDenied,
                // Too many sessions.
                b"53300" => ErrorCode::LimitExceeded,
                // No node responds, or the server is shutting down.
                [b'0', b'8', ..] | [b'5', b'7', b'P', ..] => ErrorCode::Unavailable,
                _ => ErrorCode::SqlStatement,
            },
        }
    }
}
