//! The codes of errors that keep a node from running. Each has a page in `docs/errors`.
//!
//! A code never changes its meaning and is never reused. Several errors share one if the remedy is
//! the same.

use annals_proto::ErrorCode;
use annals_raft::OpenError;
use annals_store::OpenError as StateError;

use crate::run::RunError;

impl RunError {
    /// Returns the code under which this error is explained.
    pub fn code(&self) -> ErrorCode {
        match self {
            RunError::Config(invalid) => invalid.code(),
            RunError::Archive(_) | RunError::Evicted => ErrorCode::InvalidConfiguration,
            RunError::Tls(_) => ErrorCode::TlsSetup,
            RunError::Listen { .. } => ErrorCode::CannotListen,
            RunError::AdminPassword { .. } | RunError::UsersFile { .. } => ErrorCode::AdminPassword,
            RunError::LocalToken { .. } => ErrorCode::FileAccess,
            RunError::Outdated(_) => ErrorCode::OutdatedDisk,
            RunError::Open { source, .. } => open(source),
        }
    }
}

fn open(error: &OpenError) -> ErrorCode {
    match error {
        OpenError::Config(_) => ErrorCode::InvalidConfiguration,
        OpenError::OtherAddress { .. } => ErrorCode::ForeignDisk,
        OpenError::InUse { .. } | OpenError::Store(StateError::InUse { .. }) => {
            ErrorCode::DataInUse
        }
        OpenError::Format { .. }
        | OpenError::Store(StateError::Format { .. } | StateError::ClusterVersion { .. }) => {
            ErrorCode::UnknownFormat
        }
        OpenError::LogBehindWitness { .. } | OpenError::Outdated { .. } => ErrorCode::OutdatedDisk,
        OpenError::Io { .. } | OpenError::Store(StateError::Io { .. }) => ErrorCode::FileAccess,
        OpenError::Damaged { .. } | OpenError::Store(_) => ErrorCode::DataDamaged,
        OpenError::Raft(_) => ErrorCode::ReplicationStart,
    }
}
