//! The table of system streams: the streams whose names start with `$`.
//!
//! The server, its clients and its tools all take names and permissions from here.
//!
//! - A `$` stream without a row is for administrators only, whatever its ACL and the defaults in
//!   `$settings` say. A feature that forgets to add a row is therefore closed, not open.
//! - The metadata of a system stream holds its ACL. Only administrators write it, unless the row
//!   names a group of writers.
//! - The table is enforced before a command is proposed and when a read is served. `apply` consults
//!   only which streams are permanent, so a later release can change anything else in a row without
//!   changing how an old log is decided.
//!
//! ```
//! use annals_system_streams::{StreamKind, SystemStream, Writers};
//!
//! let account = SystemStream::of("$user-ann").expect("the name begins with $");
//! assert_eq!(account.kind, StreamKind::Account);
//! assert_eq!(SystemStream::of("$mine").map(|row| row.writers), Some(Writers::Admins));
//! assert!(SystemStream::of("order-1").is_none());
//! ```

#![forbid(unsafe_code)]

pub mod connectors;
pub mod conventions;
pub mod group_streams;
pub mod metadata_keys;
pub mod names;
mod retention;
pub mod script_version;
pub mod timers;

pub use retention::{Retention, holds_parked_events, is_permanent};

/// The group of accounts that run connector workers.
pub const CONNECTOR_WORKERS: &str = "$connectors";

/// The type of the placeholder that a read of an application's stream returns for a redacted event.
pub const ERASED_EVENT_TYPE: &str = "$erased";

/// The type of the stub that an import writes for an event that its source lacks. No read returns it.
pub const SCAVENGED_EVENT_TYPE: &str = "$scavenged";

/// The prefix of the streams that KurrentDB's projection `$stream_by_category` writes. Annals has none.
pub const STREAMS_BY_CATEGORY: &str = "$category-";

/// The prefix that turns the name of a stream into the name of its metadata stream.
const METADATA: &str = "$$";

/// One row of the table: a system stream, or all streams with one prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SystemStream {
    /// The names that the row covers.
    pub pattern: NamePattern,
    /// The feature to which the streams belong.
    pub kind: StreamKind,
    /// The accounts that may read the streams, besides administrators.
    pub readers: Readers,
    /// The callers that may append to the streams.
    pub writers: Writers,
    /// The protection that the events need wherever they are shown.
    pub sensitivity: Sensitivity,
    /// True if each append by a caller is recorded in the audit trail. Deletions and changes of
    /// metadata are recorded for every stream.
    pub audited: bool,
    /// True if the streams can be written on a nearly full disk, because that is needed to take access
    /// away, to free space, or to keep a record of either.
    pub writable_when_full: bool,
    /// The events that the streams keep.
    pub retention: Retention,
}

/// The names that a row covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NamePattern {
    /// Exactly this name.
    Exact(&'static str),
    /// Every name that starts with this string.
    Prefix(&'static str),
}

/// The feature to which a system stream belongs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum StreamKind {
    /// The whole log.
    Log,
    /// An index: links to the events of other streams.
    Index,
    /// Another way to read one stream. Its name contains the name of that stream, and it has no
    /// metadata.
    View,
    /// The snapshots of one stream.
    Snapshot,
    /// One timer of a stream.
    Timer,
    /// The progress in firing timers.
    TimerProgress,
    /// The default permissions, and the permissions by prefix.
    Settings,
    /// The naming conventions.
    Conventions,
    /// The schemas of event types.
    Schemas,
    /// The definitions of identity providers, and the revocations of their identities.
    Provider,
    /// An account, or the list of accounts.
    Account,
    /// Console sessions.
    Session,
    /// The audit trail.
    Audit,
    /// The state of the archive.
    Archive,
    /// Reports of backups.
    Backup,
    /// The cluster's records of its own history: cluster versions, recoveries and scavenges.
    Cluster,
    /// The list of redacted events.
    Redactions,
    /// The requests and the progress of erasures.
    Erasure,
    /// Legal holds.
    Holds,
    /// The work that is suspended or cancelled.
    Halts,
    /// Definitions, checkpoints and parked events of consumer groups.
    Group,
    /// Definitions, results and failures of projections.
    Projection,
    /// The definitions of connectors.
    ConnectorDefinitions,
    /// Ownership, reports, offsets and parked events of connectors.
    Connector,
    /// A name that KurrentDB uses and Annals does not.
    Reserved,
    /// A name that is not in the table.
    Unlisted,
}

/// The accounts that may read a system stream. Administrators always may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// Nobody else, whatever the ACL says.
    Admins,
    /// Those whom the stream's own ACL names. The defaults in `$settings` do not apply.
    Acl,
    /// Those whom the stream's own ACL names, or else `$systemStreamAcl` in `$settings`.
    AclOrDefaults,
    /// Those whom the stream's own ACL names, or else those who may read application streams by default.
    /// A read reveals that there are events which the reader may not read: the revisions of an index count them.
    Applications,
    /// The readers of the stream whose name is part of this one.
    OfSubject,
}

/// The callers that may append to a system stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writers {
    /// Nobody: the events are derived from other streams, or written by `apply`.
    Derived,
    /// No caller, not even an administrator: only the component of the server that owns the stream.
    Server,
    /// Administrators, and the component of the server that owns the stream.
    Admins,
    /// As [`Writers::Admins`], but the checkpoints of consumer groups have [`Writers::Server`]. A group
    /// skips everything before its checkpoint, and a position of another log means nothing in this one.
    AdminsUnlessCheckpoints,
    /// Administrators, and members of this group if the stream's ACL also permits it.
    Group(&'static str),
    /// It depends on the permissions on the stream whose name is part of this one.
    OfSubject,
}

/// The protection that the events of a system stream need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sensitivity {
    /// They hold hashes of passwords or tokens. Readers of `$all` get them without content.
    Credentials,
    /// They grant permissions, or configure what the server and its workers do with theirs.
    Permissions,
    /// Anything else.
    Ordinary,
}

/// All rows. If several match a name, the first one counts.
pub const TABLE: &[SystemStream] = &rows::TABLE;

/// The row of every `$` stream that is not in [`TABLE`].
pub const UNLISTED: &SystemStream = &rows::UNLISTED;

#[rustfmt::skip]
mod rows {
    use crate::NamePattern::{Exact, Prefix};
    use crate::Retention::{Derived, Last, LastScripts, LastUnlessParked, Like, Metadata, Operator, Permanent, UntilEnded};
    use crate::Sensitivity::{Credentials, Ordinary, Permissions};
    use crate::names::*;
    use crate::{CONNECTOR_WORKERS, StreamKind, NamePattern, Readers, Retention, Sensitivity, SystemStream, Writers};

    const AUDITED: bool = true;
    const NOT_AUDITED: bool = false;
    /// On a nearly full disk.
    const OPEN: bool = true;
    const CLOSED: bool = false;
    const WORKERS: Writers = Writers::Group(CONNECTOR_WORKERS);
    const OF_GROUPS: Writers = Writers::AdminsUnlessCheckpoints;
    /// Only the latest event counts. A restore to an earlier point in time needs one of the others.
    const VERSIONS: Retention = Last(20);
    /// An hour longer than any session lasts, because clocks differ.
    const SESSIONS: Retention = UntilEnded(13 * 60 * 60);

    pub(crate) const TABLE: [SystemStream; 44] = [
        row(Exact(ALL),                   StreamKind::Log,                  Readers::AclOrDefaults, Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Derived),
        row(Prefix(CATEGORY),             StreamKind::Index,                Readers::Applications,  Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Derived),
        row(Prefix(EVENT_TYPE),           StreamKind::Index,                Readers::Applications,  Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Derived),
        row(Prefix(CORRELATION),          StreamKind::Index,                Readers::Applications,  Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Derived),
        row(Prefix(TAG),                  StreamKind::Index,                Readers::Applications,  Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Derived),
        row(Exact(STREAMS),               StreamKind::Index,                Readers::Applications,  Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Derived),
        row(Prefix(INDEX_FILTER),         StreamKind::Index,                Readers::Admins,        Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Derived),
        row(Prefix(AT),                   StreamKind::View,                 Readers::OfSubject,     Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Derived),
        row(Prefix(LOAD),                 StreamKind::View,                 Readers::OfSubject,     Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Derived),
        row(Prefix(SNAPSHOT),             StreamKind::Snapshot,             Readers::OfSubject,     Writers::OfSubject, Ordinary,    NOT_AUDITED, CLOSED, Operator),
        row(Prefix(TIMER),                StreamKind::Timer,                Readers::OfSubject,     Writers::OfSubject, Ordinary,    NOT_AUDITED, CLOSED, Operator),
        row(Exact(TIMER_CHECKPOINTS),     StreamKind::TimerProgress,        Readers::Admins,        Writers::Server,    Ordinary,    NOT_AUDITED, CLOSED, Last(2)),
        row(Exact(TIMER_IMPORTS),         StreamKind::TimerProgress,        Readers::Admins,        Writers::Admins,    Ordinary,    AUDITED,     CLOSED, Last(2)),
        row(Exact(SETTINGS),              StreamKind::Settings,             Readers::Acl,           Writers::Admins,    Permissions, AUDITED,     OPEN,   Operator),
        row(Exact(POLICIES),              StreamKind::Settings,             Readers::Acl,           Writers::Admins,    Permissions, AUDITED,     OPEN,   Operator),
        row(Exact(CONVENTIONS),           StreamKind::Conventions,          Readers::Acl,           Writers::Admins,    Ordinary,    AUDITED,     CLOSED, Permanent),
        row(Exact(SCHEMAS),               StreamKind::Schemas,              Readers::Acl,           Writers::Admins,    Ordinary,    AUDITED,     CLOSED, Operator),
        row(Exact(PROVIDERS),             StreamKind::Provider,             Readers::Admins,        Writers::Server,    Permissions, NOT_AUDITED, OPEN,   VERSIONS),
        row(Prefix(IDENTITY),             StreamKind::Provider,             Readers::Admins,        Writers::Server,    Permissions, NOT_AUDITED, OPEN,   VERSIONS),
        row(Prefix(ACCOUNT),              StreamKind::Account,              Readers::Admins,        Writers::Admins,    Credentials, AUDITED,     OPEN,   VERSIONS),
        row(Exact(ACCOUNTS),              StreamKind::Account,              Readers::Acl,           Writers::Admins,    Permissions, AUDITED,     OPEN,   Operator),
        row(Prefix(SESSION),              StreamKind::Session,              Readers::Admins,        Writers::Server,    Credentials, NOT_AUDITED, OPEN,   SESSIONS),
        row(Exact(AUDIT),                 StreamKind::Audit,                Readers::Acl,           Writers::Admins,    Ordinary,    AUDITED,     OPEN,   Metadata),
        row(Exact(ARCHIVE),               StreamKind::Archive,              Readers::Acl,           Writers::Server,    Ordinary,    NOT_AUDITED, OPEN,   Permanent),
        row(Exact(BACKUPS),               StreamKind::Backup,               Readers::Acl,           Writers::Admins,    Ordinary,    AUDITED,     OPEN,   Operator),
        row(Exact(RECOVERIES),            StreamKind::Cluster,              Readers::Acl,           Writers::Admins,    Ordinary,    AUDITED,     OPEN,   Operator),
        row(Exact(CLUSTER_VERSION),       StreamKind::Cluster,              Readers::Acl,           Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Permanent),
        row(Exact(SCAVENGES),             StreamKind::Cluster,              Readers::Acl,           Writers::Admins,    Ordinary,    AUDITED,     CLOSED, Last(60)),
        row(Prefix(SCAVENGE),             StreamKind::Cluster,              Readers::Acl,           Writers::Admins,    Ordinary,    AUDITED,     CLOSED, Like(SCAVENGES)),
        row(Exact(REDACTIONS),            StreamKind::Redactions,           Readers::Acl,           Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Permanent),
        row(Exact(ERASURES),              StreamKind::Erasure,              Readers::Admins,        Writers::Server,    Ordinary,    NOT_AUDITED, OPEN,   Permanent),
        row(Prefix(ERASURE),              StreamKind::Erasure,              Readers::Admins,        Writers::Server,    Ordinary,    NOT_AUDITED, OPEN,   Permanent),
        row(Exact(SCRUBS),                StreamKind::Erasure,              Readers::Admins,        Writers::Server,    Ordinary,    NOT_AUDITED, OPEN,   Permanent),
        // Evidence of what was held when. Only administrators add to it.
        row(Exact(HOLDS),                 StreamKind::Holds,                Readers::Admins,        Writers::Server,    Ordinary,    NOT_AUDITED, OPEN,   Permanent),
        row(Exact(HALTS),                 StreamKind::Halts,                Readers::Admins,        Writers::Server,    Ordinary,    NOT_AUDITED, OPEN,   Permanent),
        row(Exact(GROUP_DEFINITIONS),     StreamKind::Group,                Readers::Admins,        Writers::Server,    Permissions, NOT_AUDITED, OPEN,   Metadata),
        row(Prefix(GROUP),                StreamKind::Group,                Readers::AclOrDefaults, OF_GROUPS,          Ordinary,    AUDITED,     CLOSED, LastUnlessParked(2)),
        // An erasure needs every change. Of a script, it needs only what the stub keeps.
        row(Exact(PROJECTION_REGISTRY),   StreamKind::Projection,           Readers::AclOrDefaults, Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Permanent),
        row(Prefix(PROJECTION),           StreamKind::Projection,           Readers::AclOrDefaults, Writers::Admins,    Ordinary,    AUDITED,     CLOSED, LastScripts(20)),
        row(Exact(CONNECTOR_DEFINITIONS), StreamKind::ConnectorDefinitions, Readers::Acl,           Writers::Admins,    Permissions, AUDITED,     OPEN,   VERSIONS),
        row(Exact(CONNECTOR_OWNERS),      StreamKind::Connector,            Readers::Acl,           Writers::Admins,    Ordinary,    AUDITED,     CLOSED, Operator),
        row(Prefix(CONNECTOR),            StreamKind::Connector,            Readers::Acl,           WORKERS,            Ordinary,    NOT_AUDITED, OPEN,   LastUnlessParked(20)),
        row(Prefix(IN_MEMORY),            StreamKind::Reserved,             Readers::AclOrDefaults, Writers::Derived,   Ordinary,    NOT_AUDITED, CLOSED, Derived),
        row(Exact(EPOCHS),                StreamKind::Reserved,             Readers::Admins,        Writers::Admins,    Ordinary,    AUDITED,     CLOSED, Operator),
    ];

    pub(crate) const UNLISTED: SystemStream =
        row(Prefix("$"),                  StreamKind::Unlisted,             Readers::Admins,        Writers::Admins,    Ordinary,    AUDITED,     CLOSED, Operator);

    #[allow(clippy::too_many_arguments, reason = "one for each column")]
    const fn row(pattern: NamePattern, kind: StreamKind, readers: Readers, writers: Writers, sensitivity: Sensitivity, audited: bool, writable_when_full: bool, retention: Retention) -> SystemStream {
        SystemStream { pattern, kind, readers, writers, sensitivity, audited, writable_when_full, retention }
    }
}

impl NamePattern {
    /// Returns the name or the prefix.
    pub fn as_str(self) -> &'static str {
        match self {
            NamePattern::Exact(name) | NamePattern::Prefix(name) => name,
        }
    }

    fn matches(self, name: &[u8]) -> bool {
        match self {
            NamePattern::Exact(exact) => name == exact.as_bytes(),
            NamePattern::Prefix(prefix) => name.starts_with(prefix.as_bytes()),
        }
    }
}

impl SystemStream {
    /// Returns the row of a stream; `None` if the name does not start with `$`.
    ///
    /// A metadata stream (`$$…`) is [`UNLISTED`]. Its permissions are those on the metadata of the
    /// stream that it describes, so look that stream up instead.
    #[inline]
    pub fn of(name: impl AsRef<[u8]>) -> Option<&'static SystemStream> {
        let name = name.as_ref();
        if name.first() == Some(&b'$') {
            Some(Self::find(name))
        } else {
            None
        }
    }

    fn find(name: &[u8]) -> &'static SystemStream {
        TABLE
            .iter()
            .find(|row| row.pattern.matches(name))
            .unwrap_or(UNLISTED)
    }
}

/// Checks that a subscription, a consumer group or a projection can ever receive an event from this name.
///
/// # Errors
/// It is a view, or only KurrentDB has such a stream. The message says what to use instead.
pub fn check_source(name: &str) -> Result<(), String> {
    if kind_of(name) == Some(StreamKind::View) {
        return Err(format!(
            "{name} is a way to read another stream, and has no events of its own. Use that stream"
        ));
    }
    let instead = if name.starts_with(STREAMS_BY_CATEGORY) {
        "Use $ce-<category> for the events of a category, or $streams for the first event of each stream"
    } else if name.starts_with(names::INDEX_FILTER) {
        "Use $ce-<category>, $et-<type> or $tag-<tag>"
    } else if is_progress_of_projection(name) {
        "Call outputState() and use $projections-<name>-result. If this is the definition of a projection, create \
         the projection first. Scripts cannot read it"
    } else if name == "$scavengePoints" {
        "Use $scavenges"
    } else if name.starts_with("$stats-") || kind_of(name) == Some(StreamKind::Reserved) {
        "Use the metrics of the nodes"
    } else {
        return Ok(());
    };
    Err(format!("Annals never writes the stream {name}. {instead}"))
}

/// True for the names under which KurrentDB stores the checkpoints and states of a projection.
fn is_progress_of_projection(name: &str) -> bool {
    let Some(rest) = name.strip_prefix(names::PROJECTION) else {
        return false;
    };
    ["-checkpoint", "-state", "-order"]
        .iter()
        .any(|suffix| rest.ends_with(suffix))
}

/// Returns the kind of a system stream; `None` if the name does not start with `$`.
pub fn kind_of(name: &str) -> Option<StreamKind> {
    SystemStream::of(name).map(|row| row.kind)
}

/// True if nobody appends to the stream, because its events are derived from other streams or
/// written by `apply`. The metadata stream of a [`StreamKind::View`] counts too, because a view has
/// no metadata.
#[inline]
pub fn is_derived(name: &str) -> bool {
    match name.strip_prefix(METADATA) {
        Some(described) => kind_of(described) == Some(StreamKind::View),
        None => SystemStream::of(name).is_some_and(|row| row.writers == Writers::Derived),
    }
}

/// True if only the server appends to the stream, deletes it or writes its metadata. Not even an
/// administrator or an import may. Also true for the metadata streams of such a stream, however nested.
pub fn belongs_to_server(name: &str) -> bool {
    let name = name.trim_start_matches(METADATA);
    SystemStream::of(name).is_some_and(|row| match row.writers {
        Writers::Server => true,
        Writers::AdminsUnlessCheckpoints => group_streams::holds_checkpoints(name),
        Writers::Derived | Writers::Admins | Writers::Group(_) | Writers::OfSubject => false,
    })
}

/// True if a caller or an import may tombstone the stream, given the permission.
///
/// A tombstone cannot be undone, so a feature whose stream had one would be broken for good. Only the
/// streams of applications can have one: ordinary streams, their snapshots and timers, and names without
/// a row. A metadata stream cannot, because the deletion of its stream appends to it.
pub fn may_be_tombstoned(name: &str) -> bool {
    let is_of_application = matches!(
        kind_of(name),
        None | Some(StreamKind::Snapshot | StreamKind::Timer | StreamKind::Unlisted)
    );
    is_of_application && !name.starts_with(METADATA)
}

/// True if the events of the stream hold hashes of passwords or tokens.
#[inline]
pub fn holds_credentials(name: impl AsRef<[u8]>) -> bool {
    SystemStream::of(name).is_some_and(|row| row.sensitivity == Sensitivity::Credentials)
}

/// True if no projection reads the stream, whoever owns the projection. That holds for credentials,
/// permissions, the audit trail, erasures, legal holds, halted work, the state of connectors, timers, and
/// the metadata of every system stream.
pub fn is_hidden_from_projections(name: &str) -> bool {
    if let Some(described) = name.strip_prefix(METADATA) {
        return SystemStream::of(described).is_some();
    }
    SystemStream::of(name).is_some_and(|row| {
        row.sensitivity != Sensitivity::Ordinary
            || matches!(
                row.kind,
                StreamKind::Audit
                    | StreamKind::Redactions
                    | StreamKind::Erasure
                    | StreamKind::Holds
                    | StreamKind::Halts
                    | StreamKind::Connector
                    | StreamKind::Timer
                    | StreamKind::TimerProgress
            )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checkpoints_and_states_of_a_projection_are_not_a_source() {
        for suffix in ["checkpoint", "state", "order"] {
            assert!(check_source(&format!("$projections-a-{suffix}")).is_err());
            assert_eq!(check_source(&format!("$projections-{suffix}")), Ok(()));
            assert_eq!(
                check_source(&format!("$projections-a-{suffix}-result")),
                Ok(())
            );
        }
    }

    #[test]
    fn only_the_streams_of_applications_may_be_tombstoned() {
        for name in [
            "order-parked",
            "$snapshot-cart@order-1",
            "$timer-due@order-1",
            "$mine",
        ] {
            assert!(may_be_tombstoned(name), "{name}");
        }
        for name in [
            "$$order-1",
            "$audit",
            "$user-admin",
            "$users",
            "$policies",
            "$schemas",
            "$backups",
            "$timers-imported",
            "$projections-cart-result",
            "$persistentsubscription-s::g-parked",
            "$connector-mail-parked",
            "$connectors",
        ] {
            assert!(!may_be_tombstoned(name), "{name}");
        }
    }

    #[test]
    fn no_row_is_hidden_by_an_earlier_one() {
        for row in TABLE {
            assert_eq!(SystemStream::of(row.pattern.as_str()), Some(row));
        }
    }

    #[test]
    fn access_can_be_taken_away_on_a_nearly_full_disk() {
        for row in TABLE {
            let decides_access = row.sensitivity != Sensitivity::Ordinary;
            assert!(row.writable_when_full || !decides_access, "{row:?}");
        }
    }

    #[test]
    fn a_name_without_a_row_is_for_administrators_only() {
        for name in [
            "$mine",
            "$",
            "$settings2",
            "$user",
            "$connectors-x",
            "$$order-1",
        ] {
            let row = SystemStream::of(name).expect("a system stream");
            assert_eq!(
                (row.kind, row.readers, row.writers),
                (StreamKind::Unlisted, Readers::Admins, Writers::Admins)
            );
        }
        assert_eq!(SystemStream::of("settings"), None);
        assert_eq!(SystemStream::of(""), None);
    }

    #[test]
    fn defaults_never_open_credentials_or_permissions_and_only_administrators_write_them() {
        for row in TABLE {
            let allowed_readers: &[Readers] = match row.sensitivity {
                Sensitivity::Credentials => &[Readers::Admins],
                Sensitivity::Permissions => &[Readers::Admins, Readers::Acl],
                Sensitivity::Ordinary => continue,
            };
            assert!(allowed_readers.contains(&row.readers), "{row:?}");
            let is_protected =
                row.writers == Writers::Server || (row.writers == Writers::Admins && row.audited);
            assert!(is_protected, "{row:?}");
        }
    }
}
