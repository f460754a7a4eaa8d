//! The ways in which a connector can fail. The variant of a fault decides how the connector recovers.
//!
//! A fault is logged and stored in reports, which no erasure reaches. So its message must never quote an event. An
//! error that may do so is a [`RejectionReason`], whose full text is stored only in the record of a parked event.

use std::time::Duration;

use annals_client::connectors::ConnectorState;

pub(crate) type Result<T> = std::result::Result<T, ConnectorFault>;

/// A failure of a connector. The message may come from the external system, so redact it before it is stored.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ConnectorFault {
    /// The external system or the cluster is unavailable. The outcome of a write is unknown. The connector retries.
    #[error("{0}")]
    Unreachable(String),
    /// Like [`ConnectorFault::Unreachable`], with the delay that the external system has requested.
    #[error("{0}")]
    Later(String, Duration),
    /// Every event would fail, for example because of a wrong password or a missing table. The connector retries,
    /// and parks nothing.
    #[error("{0}")]
    Misconfigured(String),
    /// One of the events of a batch is invalid. Any part of the batch can be written again without a duplicate.
    #[error("{0}")]
    Rejected(RejectionReason),
    /// The connector stops until an operator resumes it.
    #[error("{0}")]
    Stop(String),
    /// An event that the sink may have in memory was redacted. The sink starts again at once.
    #[error("an event was redacted")]
    Redacted,
}

/// The reason why an event was not delivered. It is displayed as its summary.
#[derive(Clone, thiserror::Error)]
#[error("{summary}")]
pub struct RejectionReason {
    /// A code or a fixed phrase. It never quotes the event.
    summary: String,
    /// The whole error, which may quote the event.
    detail: String,
}

impl RejectionReason {
    pub(crate) fn new(summary: impl Into<String>, detail: impl Into<String>) -> Self {
        RejectionReason {
            summary: summary.into(),
            detail: detail.into(),
        }
    }

    /// Returns a reason that certainly does not quote the event.
    pub(crate) fn plain(text: impl Into<String>) -> Self {
        let text = text.into();
        RejectionReason::new(text.clone(), text)
    }

    /// Returns the reason for an event on which an expression has failed.
    pub(crate) fn of_expression(error: impl Into<String>) -> Self {
        RejectionReason::new("an expression has failed on the event", error)
    }

    /// Returns the whole error. It must be neither logged nor reported.
    pub(crate) fn detail(&self) -> &str {
        &self.detail
    }
}

// This is not derived, so that no log statement can reveal the detail.
impl std::fmt::Debug for RejectionReason {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.summary)
    }
}

impl ConnectorFault {
    /// Returns the whole error, for a check that an administrator runs. It must be neither logged nor reported.
    pub(crate) fn detail(&self) -> String {
        if let ConnectorFault::Rejected(reason) = self {
            return reason.detail.clone();
        }
        self.to_string()
    }

    /// Returns the state of a connector whose attempt has ended with this fault.
    pub(crate) fn state(&self) -> ConnectorState {
        match self {
            ConnectorFault::Unreachable(_)
            | ConnectorFault::Later(..)
            | ConnectorFault::Redacted => ConnectorState::Retrying,
            // A rejection only ends an attempt if there is no event that could be parked for it.
            ConnectorFault::Misconfigured(_) | ConnectorFault::Rejected(_) => {
                ConnectorState::Misconfigured
            }
            ConnectorFault::Stop(_) => ConnectorState::Stopped,
        }
    }

    /// Adds the name of the event at which the connector is blocked, so that an operator can skip it. A rejection is
    /// not changed, because the record of the parked event has the name.
    pub(crate) fn at_event(mut self, origin: &str) -> Self {
        match &mut self {
            ConnectorFault::Unreachable(reason)
            | ConnectorFault::Later(reason, _)
            | ConnectorFault::Misconfigured(reason)
            | ConnectorFault::Stop(reason) => *reason = format!("{origin}: {reason}"),
            ConnectorFault::Rejected(_) | ConnectorFault::Redacted => {}
        }
        self
    }
}

impl From<annals_client::Error> for ConnectorFault {
    fn from(error: annals_client::Error) -> Self {
        let message = if matches!(error, annals_client::Error::Unauthenticated) {
            "Annals: the worker's credentials have expired or are not valid".to_owned()
        } else {
            format!("Annals: {error}")
        };
        // A conflict means that another worker has written. The next attempt reads the stream again.
        let is_retryable = error.is_retryable() || error.kind() == annals_client::Kind::Conflict;
        if is_retryable {
            ConnectorFault::Unreachable(message)
        } else {
            ConnectorFault::Misconfigured(message)
        }
    }
}

pub(crate) fn unreachable(error: impl std::error::Error) -> ConnectorFault {
    ConnectorFault::Unreachable(with_causes(&error))
}

pub(crate) fn misconfigured(error: impl std::error::Error) -> ConnectorFault {
    ConnectorFault::Misconfigured(with_causes(&error))
}

/// Formats an error with its chain of causes. Some libraries include the cause in their message, so it is not repeated.
pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    for cause in std::iter::successors(error.source(), |cause| cause.source()) {
        let cause = cause.to_string();
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
