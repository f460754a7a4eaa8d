//! The error codes of Annals, and the trailers in which a server sends them.
//!
//! A code never changes its meaning and is never reused. Errors with the same remedy share a code,
//! and each code has a page in `docs/errors`. Programs must branch on the code and on structured
//! details, never on the message, which may quote a name that another user chose.

use std::fmt;
use std::time::Duration;

use tonic::Status;
use tonic::metadata::{MetadataMap, MetadataValue};

const CODE_TRAILER: &str = "annals-error-code";
const RETRY_AFTER_TRAILER: &str = "annals-retry-after-ms";

/// The trailer with the position of an event that matches the condition of a rejected append.
pub const CONFLICT_POSITION_TRAILER: &str = "annals-conflict-position";

macro_rules! error_codes {
    ($($(#[$doc:meta])+ $variant:ident = $text:literal,)+) => {
        /// Identifies an error and its documentation page. Codes from 1001 are startup errors,
        /// codes from 2001 are request errors, and codes from 3001 are findings of `annals doctor`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum ErrorCode {
            $($(#[$doc])+ $variant,)+
        }

        impl ErrorCode {
            /// All codes, in the order of their numbers.
            pub const ALL: &[ErrorCode] = &[$(ErrorCode::$variant),+];

            /// Returns the code as it is displayed and sent: `ANN-` and four digits.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(ErrorCode::$variant => $text,)+
                }
            }
        }
    };
}

error_codes! {
    /// The configuration is invalid.
    InvalidConfiguration = "ANN-1001",
    /// TLS is required to listen on a non-loopback address.
    TlsRequired = "ANN-1002",
    /// The data directory belongs to another node.
    ForeignDisk = "ANN-1003",
    /// An address cannot be bound.
    CannotListen = "ANN-1004",
    /// A certificate is unusable, or only one side of a connection uses TLS.
    TlsSetup = "ANN-1005",
    /// Another process has locked the data directory.
    DataInUse = "ANN-1006",
    /// The data directory is corrupt.
    DataDamaged = "ANN-1007",
    /// This release does not support the data format or the cluster version.
    UnknownFormat = "ANN-1008",
    /// The data directory lacks entries that the node has acknowledged.
    OutdatedDisk = "ANN-1009",
    /// The initial admin password cannot be read.
    AdminPassword = "ANN-1010",
    /// A file cannot be read or written.
    FileAccess = "ANN-1011",
    /// Replication did not start.
    ReplicationStart = "ANN-1012",
    /// No node responded in time. A write may have been applied.
    Unavailable = "ANN-2001",
    /// A stream was not in the expected state. Nothing was written.
    WrongExpectedRevision = "ANN-2002",
    /// The stream is deleted. Nothing was written.
    StreamDeleted = "ANN-2003",
    /// The object does not exist.
    NotFound = "ANN-2004",
    /// The account lacks a permission.
    AccessDenied = "ANN-2005",
    /// The credentials are missing or wrong.
    Unauthenticated = "ANN-2006",
    /// The request requires the leader, and this node is not the leader.
    NotLeader = "ANN-2007",
    /// A rate limit or quota is exceeded.
    LimitExceeded = "ANN-2008",
    /// The request is invalid. A retry cannot succeed.
    InvalidRequest = "ANN-2009",
    /// Appends are rejected because the leader's disk is nearly full.
    DiskFull = "ANN-2010",
    /// A connector definition contains a secret.
    SecretInDefinition = "ANN-2012",
    /// The script of a projection or query cannot be loaded.
    InvalidScript = "ANN-2013",
    /// A connector definition refers to a file, variable or bucket that is not allowed.
    ConnectorAccess = "ANN-2014",
    /// No index has the order of a select, and it has no limit that allows sorting.
    OrderNeedsIndex = "ANN-2015",
    /// A legal hold forbids the request.
    LegalHold = "ANN-2016",
    /// An event can never be redacted.
    EventProtected = "ANN-2017",
    /// No snapshot of the stream is accepted, because one of its events was just erased.
    SnapshotsPaused = "ANN-2018",
    /// An identity provider cannot be reached, so credentials cannot be checked.
    ProviderUnavailable = "ANN-2019",
    /// `annals-sql` is not configured, or cannot be reached or verified.
    SqlUnavailable = "ANN-2020",
    /// A SQL statement was rejected or has failed.
    SqlStatement = "ANN-2021",
    /// A caller with an API key tried to change an account or an identity provider.
    KeyNotAllowed = "ANN-2022",
    /// A login through an identity provider did not complete.
    LoginFailed = "ANN-2024",
    /// An event matches the condition of an append.
    ConditionFailed = "ANN-2026",
    /// The naming conventions of the log can no longer be changed.
    ConventionsFixed = "ANN-2027",
    /// An event is stored only in the archive, which cannot be read.
    ArchiveUnavailable = "ANN-2028",
    /// `annals doctor` cannot get the server's status.
    DoctorServer = "ANN-3001",
    /// The cluster has no known leader.
    NoLeader = "ANN-3002",
    /// The number of voters is even, or one.
    DoctorVoters = "ANN-3003",
    /// A member is unreachable at its advertised address.
    DoctorMember = "ANN-3004",
    /// The nodes run different releases.
    DoctorVersions = "ANN-3005",
    /// An election took place during the checks.
    DoctorElections = "ANN-3006",
    /// A member has high replication lag.
    DoctorLag = "ANN-3007",
    /// A consumer group needs attention.
    DoctorGroups = "ANN-3008",
    /// A host name cannot be resolved.
    DoctorNames = "ANN-3009",
    /// A certificate is invalid or expires soon.
    DoctorCertificate = "ANN-3010",
    /// The clocks differ.
    DoctorClocks = "ANN-3011",
    /// A disk is filling up.
    DoctorDiskSpace = "ANN-3012",
    /// The file system is unsuitable.
    DoctorFileSystem = "ANN-3013",
    /// Flushes to disk are slow, or fail.
    DoctorFlushes = "ANN-3014",
    /// The file descriptor limit is low.
    DoctorDescriptors = "ANN-3015",
    /// Transparent huge pages are always on.
    DoctorHugePages = "ANN-3016",
    /// The data directory does not exist.
    DoctorData = "ANN-3017",
    /// The latest event has a timestamp in the future.
    DoctorLatestEvent = "ANN-3018",
    /// The cluster version can be raised.
    DoctorClusterVersion = "ANN-3019",
    /// A projection has failed.
    DoctorProjections = "ANN-3020",
    /// A connector needs attention.
    DoctorConnectors = "ANN-3021",
    /// A drain or a stop hook is waiting for its turn.
    DoctorDrain = "ANN-3022",
    /// An erasure has been pending or manual for a long time.
    DoctorErasures = "ANN-3023",
    /// A node cannot use an identity provider.
    DoctorProviders = "ANN-3024",
    /// Resumable work is suspended, or a node pauses all of it.
    DoctorWork = "ANN-3025",
    /// The archive lags or fails, or the voters do not agree on its location.
    DoctorArchive = "ANN-3026",
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Annals-specific details of a failed request. They are sent as trailers, which official clients
/// ignore. Streams, revisions and the leader's address are in the official trailers and details.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErrorTrailers {
    /// None if the error has no code, if the server is not Annals, or if this release does not know the code.
    pub code: Option<ErrorCode>,
    /// The time to wait before a retry. Set only if the request was not applied and may succeed
    /// later.
    pub retry_after: Option<Duration>,
}

impl ErrorTrailers {
    /// Reads the trailers of a status. Invalid values count as missing.
    pub fn of(status: &Status) -> Self {
        let trailer = |name| status.metadata().get(name)?.to_str().ok();
        let sent_code = trailer(CODE_TRAILER);
        let code = ErrorCode::ALL
            .iter()
            .copied()
            .find(|code| Some(code.as_str()) == sent_code);
        let milliseconds = trailer(RETRY_AFTER_TRAILER).and_then(|text| text.parse().ok());
        ErrorTrailers {
            code,
            retry_after: milliseconds.map(Duration::from_millis),
        }
    }

    /// Adds the fields that are set to the trailers of a status.
    pub fn write(self, trailers: &mut MetadataMap) {
        if let Some(code) = self.code {
            trailers.insert(CODE_TRAILER, MetadataValue::from_static(code.as_str()));
        }
        if let Some(delay) = self.retry_after {
            trailers.insert(
                RETRY_AFTER_TRAILER,
                u64::try_from(delay.as_millis()).unwrap_or(u64::MAX).into(),
            );
        }
    }
}

impl ErrorCode {
    /// Returns a status with this code in its trailers.
    pub fn attach(self, mut status: Status) -> Status {
        ErrorTrailers {
            code: Some(self),
            retry_after: None,
        }
        .write(status.metadata_mut());
        status
    }
}
