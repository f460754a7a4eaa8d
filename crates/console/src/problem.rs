//! Errors, as problem details (RFC 9457).

use annals_client::{Error, ErrorCode, Kind, sql};
use axum::Json;
use axum::response::{IntoResponse, Response};
use http::{HeaderValue, StatusCode, header};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

use crate::node::SignInError;

pub(crate) type Result<T> = std::result::Result<T, HttpProblem>;

/// An error. After status 500 or 503, an append may have been committed. After any other status, it was not.
#[derive(Debug, Serialize, JsonSchema)]
#[serde(rename = "Problem", rename_all = "camelCase")]
pub(crate) struct HttpProblem {
    /// The HTTP status code.
    pub(crate) status: u16,
    /// The reason phrase of the status code.
    pub(crate) title: &'static str,
    /// A human-readable description of the cause.
    pub(crate) detail: String,
    /// The error code, which `annals explain` describes.
    #[serde(serialize_with = "serialize_code")]
    #[schemars(with = "Option<String>")]
    pub(crate) code: Option<ErrorCode>,
    /// With ANN-2026: the position of the newest known event that matches the condition.
    #[serde(skip_serializing_if = "Option::is_none")]
    position: Option<u64>,
    /// With ANN-2002: the stream or index that is not in the expected state.
    #[serde(skip_serializing_if = "Option::is_none")]
    stream: Option<String>,
    /// With ANN-2002: the revision of the stream's last event. Absent if the stream has no events.
    #[serde(skip_serializing_if = "Option::is_none")]
    actual_revision: Option<u64>,
    /// Present if `annals-sql` has rejected a statement.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) sql: Option<Box<SqlDetails>>,
}

/// The details of a failed SQL statement.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct SqlDetails {
    /// The five characters that identify the error, as in PostgreSQL.
    pub(crate) sqlstate: String,
    /// Advice on what to do.
    pub(crate) hint: Option<String>,
    /// The character of the statement to which the error refers, starting at 1.
    pub(crate) position: Option<u32>,
}

fn serialize_code<S: Serializer>(
    code: &Option<ErrorCode>,
    serializer: S,
) -> std::result::Result<S::Ok, S::Error> {
    code.map(ErrorCode::as_str).serialize(serializer)
}

impl HttpProblem {
    pub(crate) fn new(status: StatusCode, code: ErrorCode, detail: impl Into<String>) -> Self {
        HttpProblem {
            status: status.as_u16(),
            title: status.canonical_reason().unwrap_or_default(),
            detail: detail.into(),
            code: Some(code),
            position: None,
            stream: None,
            actual_revision: None,
            sql: None,
        }
    }

    pub(crate) fn invalid(detail: impl Into<String>) -> Self {
        HttpProblem::new(StatusCode::BAD_REQUEST, ErrorCode::InvalidRequest, detail)
    }

    pub(crate) fn too_large(detail: impl Into<String>) -> Self {
        HttpProblem::new(
            StatusCode::PAYLOAD_TOO_LARGE,
            ErrorCode::InvalidRequest,
            detail,
        )
    }

    pub(crate) fn not_found(detail: impl Into<String>) -> Self {
        HttpProblem::new(StatusCode::NOT_FOUND, ErrorCode::NotFound, detail)
    }

    pub(crate) fn forbidden(detail: impl Into<String>) -> Self {
        HttpProblem::new(StatusCode::FORBIDDEN, ErrorCode::AccessDenied, detail)
    }

    pub(crate) fn unauthenticated() -> Self {
        HttpProblem::new(
            StatusCode::UNAUTHORIZED,
            ErrorCode::Unauthenticated,
            "authentication required: send a valid user name and password, or a valid token",
        )
    }

    pub(crate) fn wrong_method() -> Self {
        HttpProblem::new(
            StatusCode::METHOD_NOT_ALLOWED,
            ErrorCode::InvalidRequest,
            "this method is not allowed for this path",
        )
    }

    pub(crate) fn no_metrics(node: u64, cause: &str) -> Self {
        HttpProblem::new(
            StatusCode::SERVICE_UNAVAILABLE,
            ErrorCode::Unavailable,
            format!(
                "the metrics of node {node} could not be read, so some values are missing: {cause}"
            ),
        )
    }

    pub(crate) fn status(&self) -> StatusCode {
        StatusCode::from_u16(self.status).expect("the number comes from a StatusCode")
    }

    /// True if the node has failed to answer, so that nothing is known about what was requested.
    pub(crate) fn is_server_failure(&self) -> bool {
        self.status().is_server_error() || self.status() == StatusCode::TOO_MANY_REQUESTS
    }
}

impl From<Error> for HttpProblem {
    fn from(error: Error) -> Self {
        let status = match (error.code(), error.kind()) {
            (Some(ErrorCode::WrongExpectedRevision | ErrorCode::ConditionFailed), _) => {
                StatusCode::PRECONDITION_FAILED
            }
            (Some(ErrorCode::StreamDeleted), _) => StatusCode::GONE,
            (Some(ErrorCode::AccessDenied), _) => StatusCode::FORBIDDEN,
            // The client's own message is about connection strings, which HTTP callers do not use.
            (Some(ErrorCode::Unauthenticated), _) => return HttpProblem::unauthenticated(),
            (Some(ErrorCode::LimitExceeded), _) => StatusCode::TOO_MANY_REQUESTS,
            (
                Some(
                    ErrorCode::InvalidRequest
                    | ErrorCode::InvalidScript
                    | ErrorCode::OrderNeedsIndex,
                ),
                _,
            ) => StatusCode::BAD_REQUEST,
            (
                Some(
                    ErrorCode::LegalHold
                    | ErrorCode::EventProtected
                    | ErrorCode::SnapshotsPaused
                    | ErrorCode::ConventionsFixed,
                ),
                _,
            ) => StatusCode::CONFLICT,
            (Some(ErrorCode::DiskFull), _) => StatusCode::INSUFFICIENT_STORAGE,
            (_, Kind::NotFound) => StatusCode::NOT_FOUND,
            (_, Kind::Conflict) => StatusCode::CONFLICT,
            (_, Kind::Unavailable) => StatusCode::SERVICE_UNAVAILABLE,
            (_, Kind::Failed) if error.is_group_rejection() => StatusCode::CONFLICT,
            (_, Kind::Failed) => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let mut problem = HttpProblem {
            status: status.as_u16(),
            title: status.canonical_reason().unwrap_or_default(),
            detail: error.to_string(),
            code: error.code(),
            position: None,
            stream: None,
            actual_revision: None,
            sql: None,
        };
        match error {
            Error::ConditionFailed { position } => problem.position = Some(position),
            Error::WrongExpectedVersion { stream, actual, .. } => {
                problem.stream = Some(stream);
                problem.actual_revision = actual;
            }
            _ => {}
        }
        problem
    }
}

impl From<SignInError> for HttpProblem {
    fn from(error: SignInError) -> Self {
        let failed =
            |status, detail: &str| HttpProblem::new(status, ErrorCode::LoginFailed, detail);
        match error {
            SignInError::UnknownProvider => HttpProblem::not_found("identity provider not found"),
            SignInError::UnknownAttempt => failed(
                StatusCode::FORBIDDEN,
                "this sign-in has expired, or was not started in this browser: try again",
            ),
            SignInError::Rejected => failed(
                StatusCode::FORBIDDEN,
                "the sign-in was rejected; an administrator finds the reason in the audit trail",
            ),
            SignInError::ProviderUnavailable => HttpProblem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                ErrorCode::ProviderUnavailable,
                "the identity provider cannot be used now; the node's log has the cause",
            ),
            SignInError::Cluster(cause) => HttpProblem::new(
                StatusCode::SERVICE_UNAVAILABLE,
                ErrorCode::Unavailable,
                format!("cannot start a session: {cause}"),
            ),
        }
    }
}

impl From<sql::Error> for HttpProblem {
    fn from(error: sql::Error) -> Self {
        let (status, code) = match (&error, error.code()) {
            (sql::Error::NotConfigured, code) => (StatusCode::NOT_IMPLEMENTED, code),
            (_, code @ ErrorCode::SqlStatement) => (StatusCode::BAD_REQUEST, code),
            (_, code @ ErrorCode::AccessDenied) => (StatusCode::FORBIDDEN, code),
            (_, code @ ErrorCode::LimitExceeded) => (StatusCode::TOO_MANY_REQUESTS, code),
            // This node has just accepted the credentials, so sending others would not help.
            (_, ErrorCode::Unauthenticated) => {
                (StatusCode::SERVICE_UNAVAILABLE, ErrorCode::SqlUnavailable)
            }
            (_, code) => (StatusCode::SERVICE_UNAVAILABLE, code),
        };
        let sql::Error::Rejected(diagnostic) = error else {
            return HttpProblem::new(status, code, error.to_string());
        };
        let details = SqlDetails {
            sqlstate: diagnostic.sqlstate,
            hint: diagnostic.hint,
            position: diagnostic.position,
        };
        HttpProblem {
            sql: Some(Box::new(details)),
            ..HttpProblem::new(status, code, diagnostic.message)
        }
    }
}

impl IntoResponse for HttpProblem {
    fn into_response(self) -> Response {
        let status = self.status();
        let content_type = [(header::CONTENT_TYPE, "application/problem+json")];
        let mut response = (status, content_type, Json(self)).into_response();

        let headers = response.headers_mut();
        match status {
            StatusCode::UNAUTHORIZED => {
                let challenge = HeaderValue::from_static("Basic realm=\"annals\"");
                headers.insert(header::WWW_AUTHENTICATE, challenge);
            }
            StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE => {
                headers.insert(header::RETRY_AFTER, HeaderValue::from_static("1"));
            }
            _ => {}
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejection_by_a_group_is_not_a_server_error() {
        let mut status = tonic::Status::internal("nothing was dropped");
        assert_eq!(HttpProblem::from(Error::from(status.clone())).status, 500);

        let exception = "persistent-subscription-failed".parse().expect("ASCII");
        status.metadata_mut().insert("exception", exception);
        assert_eq!(HttpProblem::from(Error::from(status)).status, 409);
    }
}
