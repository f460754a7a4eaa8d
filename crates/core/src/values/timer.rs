//! Timers: events that the leader appends to a stream at a later time.
//!
//! Setting, cancelling and firing a timer are ordinary appends to its stream
//! ([`annals_system_streams::timers`]). The crate `annals-timers` fires them.
//!
//! - The permissions on a timer are those on its target stream ([`crate::access::asked`]).
//! - The redaction of a pending timer appends [`SKIPPED`]. So a leader that has read the timer before cannot fire it.

pub use annals_system_streams::timers::{
    CANCELLED, FIRED, SET_PREFIX, SKIPPED, split, stream_of, type_to_fire,
};
use bytes::Bytes;
use sha2::{Digest, Sha256};

use crate::EventId;

/// Marks the ids of fired events. At this place, the id of a projection's event has its number among the events
/// with one cause, which never has this value.
const FIRED_MARK: [u8; 2] = [0xff, 0xfe];
const FIRED_MARK_AT: std::ops::Range<usize> = 11..13;

/// The reason why a timer has not fired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Skip {
    /// The target stream was deleted, or the retention of its own stream hides the timer.
    Deleted,
    /// The target stream was not at the revision of `$ifRevision`.
    Revision,
    /// The timer was redacted, or its target stream was erased.
    Erased,
    /// Another event of the target stream had the id of the event to fire.
    IdTaken,
    /// The event to fire is invalid: it does not match a later schema, or an import has stored it.
    Invalid,
}

impl Skip {
    /// Returns the data of the [`SKIPPED`] event.
    pub fn to_json(self) -> Bytes {
        let reason = match self {
            Skip::Deleted => "deleted",
            Skip::Revision => "revision",
            Skip::Erased => "erased",
            Skip::IdTaken => "idTaken",
            Skip::Invalid => "invalid",
        };
        format!(r#"{{"reason":"{reason}"}}"#).into()
    }
}

/// Returns the id of the event that a timer fires. `set_id` is that of the event which has set it. The id does not
/// depend on the target stream, which an import can rename.
pub fn fired_id(name: &str, set_id: EventId) -> EventId {
    let digest = Sha256::new()
        .chain_update(set_id.uuid().as_bytes())
        .chain_update(name)
        .finalize();
    let mut id: [u8; 16] = *digest.first_chunk().expect("a digest has 32 bytes");
    id[FIRED_MARK_AT].copy_from_slice(&FIRED_MARK);
    EventId::new(uuid::Builder::from_custom_bytes(id).into_uuid())
        .expect("a UUID with a version is not nil")
}

/// True if an id has the form of [`fired_id`]. That does not prove that a timer has fired the event.
pub fn is_fired_id(id: uuid::Uuid) -> bool {
    id.get_version_num() == 8 && id.as_bytes()[FIRED_MARK_AT] == FIRED_MARK
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    #[test]
    fn the_id_of_a_fired_event_follows_from_the_timer_and_never_changes() {
        let id = |number| EventId::new(Uuid::from_u128(number)).expect("not nil");
        let fired = fired_id("unpaid", id(1));
        assert_eq!(fired.to_string(), "8e1e1019-3ee0-8619-be1c-62fffe41fbf5");
        assert!(is_fired_id(fired.uuid()));
        assert_ne!(fired, fired_id("unpaid", id(2)));
        assert_ne!(fired, fired_id("overdue", id(1)));
    }
}
