//! The rules for writing to a stream in a given state, implemented independently of the server.
//!
//! | expected | never written | live at m | soft-deleted at m | tombstone |
//! |---|---|---|---|---|
//! | any | yes | yes | yes | no |
//! | no stream | yes | no | yes | no |
//! | exists | only if it has metadata | yes | no | no |
//! | revision n | no | n = m | n = m | no |

use crate::history::{Current, Digest, Expected, Reason, Retention, Seen};
use crate::{enrolment, erasure, timers};

/// The revision of a tombstone, and the truncation that hides everything.
pub(crate) const LAST_OF_ALL: u64 = i64::MAX as u64;

/// True if the server itself writes to a stream of this name, for consumer groups, projections,
/// backups, removed nodes or the cluster version.
pub(crate) fn is_bookkeeping(stream: &str) -> bool {
    let plain = stream
        .strip_prefix("$$")
        .filter(|plain| plain.starts_with('$'))
        .unwrap_or(stream);
    matches!(
        plain,
        "$persistentSubscriptionConfig" | "$archive" | "$backups" | "$clusterVersion" | "$system"
    ) || plain.starts_with("$persistentsubscription-")
        || plain.starts_with("$projections-")
}

/// The streams of the loads that have a check of their own, and the server's records for them and for accounts.
const OTHER_STREAMS: [&str; 10] = [
    enrolment::STREAM,
    erasure::LEDGER,
    timers::STREAM,
    "$audit",
    "$erasures",
    "$policies",
    "$redactions",
    "$scrubs",
    "$timers",
    "$users",
];

/// The starts of the names of more such streams.
const OTHER_PREFIXES: [&str; 4] = [
    erasure::STREAM_PREFIX,
    timers::TIMER_PREFIX,
    "$erasure-",
    "$user-",
];

/// True for [`OTHER_STREAMS`], the streams with [`OTHER_PREFIXES`], and their metadata.
pub(crate) fn is_of_other_load(stream: &str) -> bool {
    let plain = stream.strip_prefix("$$").unwrap_or(stream);
    let has_prefix = |prefix: &&str| plain.starts_with(prefix);
    OTHER_STREAMS.contains(&plain) || OTHER_PREFIXES.iter().any(has_prefix)
}

/// Removes from an event what may differ between two correct sightings of it: the content and type of
/// one that may be erased, and the content of an account's, whose password hash only the files have.
pub fn comparable(mut event: Seen) -> Seen {
    let is_erasable = event.stream.starts_with(erasure::STREAM_PREFIX);
    if is_erasable || event.stream.starts_with("$user-") {
        event.digest = Digest(0);
    }
    if is_erasable {
        event.system = false;
    }
    event
}

/// The state of a stream, as far as writes depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// No event was ever written; it may have metadata.
    Empty {
        /// True if it has metadata.
        metadata: bool,
    },
    /// Has events up to this revision.
    Live(u64),
    /// Has events up to this revision, all hidden by a soft delete.
    Soft(u64),
    /// Has ended.
    Tombstoned,
}

impl State {
    /// Returns the state of a stream that has this many events.
    pub(crate) fn of(count: u64, metadata: Option<Retention>, tombstoned: bool) -> State {
        match count.checked_sub(1) {
            _ if tombstoned => State::Tombstoned,
            None => State::Empty {
                metadata: metadata.is_some(),
            },
            Some(last) if hides_everything(metadata) => State::Soft(last),
            Some(last) => State::Live(last),
        }
    }
}

/// True if this metadata is that of a soft delete.
pub(crate) fn hides_everything(metadata: Option<Retention>) -> bool {
    metadata.is_some_and(|retention| retention.truncate_before == Some(LAST_OF_ALL))
}

/// Metadata as the server understands it: numbers below 1 and beyond all
/// revisions count as absent.
pub(crate) fn understood(sets: Option<Retention>) -> Retention {
    let Retention {
        max_count,
        truncate_before,
    } = sets.unwrap_or_default();
    let sane = |number: &u64| (1..=LAST_OF_ALL).contains(number);
    Retention {
        max_count: max_count.filter(sane),
        truncate_before: truncate_before.filter(sane),
    }
}

/// Returns the first revision that can be read of a stream that has this many events.
pub(crate) fn first_visible(count: u64, metadata: Option<Retention>) -> u64 {
    let Retention {
        max_count,
        truncate_before,
    } = metadata.unwrap_or_default();
    let kept = max_count.map_or(0, |max| count.saturating_sub(max));
    kept.max(truncate_before.unwrap_or(0))
}

/// A kind of write to a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Deed {
    /// Events are appended.
    Append,
    /// It is deleted softly.
    SoftDelete,
    /// It is ended.
    HardDelete,
}

/// True if a stream in this state allows the write.
pub(crate) fn allows(state: State, deed: Deed, expected: Expected) -> bool {
    let as_expected = match (expected, state) {
        (_, State::Tombstoned) => false,
        (Expected::Any, State::Empty { .. } | State::Live(_) | State::Soft(_)) => true,
        (Expected::NoStream, State::Empty { .. } | State::Soft(_)) => true,
        (Expected::NoStream, State::Live(_)) => false,
        (Expected::Exists, State::Empty { metadata }) => metadata,
        (Expected::Exists, State::Live(_)) => true,
        (Expected::Exists, State::Soft(_)) => false,
        (Expected::Revision(_), State::Empty { .. }) => false,
        (Expected::Revision(revision), State::Live(last) | State::Soft(last)) => revision == last,
    };
    match (deed, state) {
        (Deed::Append, _) => as_expected,
        // There is nothing to delete where there is nothing at all.
        (Deed::SoftDelete, State::Empty { metadata }) => {
            metadata && !matches!(expected, Expected::Revision(_))
        }
        (Deed::SoftDelete, _) => as_expected,
        // A soft-deleted stream may also be tombstoned by a request that expects it to exist.
        (Deed::HardDelete, State::Soft(_)) if expected == Expected::Exists => true,
        (Deed::HardDelete, _) => as_expected,
    }
}

/// True if a write that a stream in this state does not allow can be rejected for this reason. In
/// v1, a client that expects a stream to exist gets the same error for a soft delete as for a
/// tombstone.
pub(crate) fn tells(reason: &Reason, state: State, expected: Expected) -> bool {
    match (reason, state) {
        (Reason::Tombstoned { .. }, State::Tombstoned) => true,
        (Reason::Tombstoned { .. }, State::Soft(_)) => expected == Expected::Exists,
        (Reason::Tombstoned { .. }, State::Empty { .. } | State::Live(_)) => false,
        // The rejection reports only a wrong expected revision, which is also true of a tombstoned
        // stream.
        (Reason::WrongExpectation { current: None, .. }, _) => true,
        (
            Reason::WrongExpectation {
                current: Some(_), ..
            },
            State::Tombstoned,
        ) => false,
        (
            Reason::WrongExpectation {
                current: Some(current),
                ..
            },
            State::Empty { .. },
        ) => *current == Current::NoStream,
        (
            Reason::WrongExpectation {
                current: Some(current),
                ..
            },
            State::Live(last),
        ) => *current == Current::Revision(last),
        (
            Reason::WrongExpectation {
                current: Some(current),
                ..
            },
            State::Soft(last),
        ) => *current == Current::NoStream || *current == Current::Revision(last),
        // These do not depend on a stream.
        (Reason::Invalid { .. } | Reason::NotTaken { .. }, _) => true,
    }
}
