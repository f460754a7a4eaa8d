//! Ids of the events that projections write.
//!
//! An id encodes which projection wrote the event, and which event caused it. Ids survive a
//! scavenge, so the log always shows how far a projection has emitted ([`super::RegistryReplay`]).
//!
//! ```text
//!  0 cause       48 bits of its position
//!  6 hash        3 bytes, with the version (8) and the variant of the UUID
//!  9 projection  16 bits of its id
//! 11 number      u16
//! 13 hash        3 bytes
//! ```

use xxhash_rust::xxh3::xxh3_128;

use super::Id;
use crate::{EventId, Position};

/// The number of a result among the events with the same cause. Emitted events have lower ones.
pub const RESULT_NUMBER: u16 = u16::MAX;

/// Returns the id of an emitted event: the same whenever the same cause is folded in the same
/// epoch. `number` counts the events with one cause.
pub fn emitted_id(projection: Id, epoch: u32, cause: Position, number: u16) -> EventId {
    let mut seed = [0; 18];
    seed[..4].copy_from_slice(&projection.get().to_le_bytes());
    seed[4..8].copy_from_slice(&epoch.to_le_bytes());
    seed[8..16].copy_from_slice(&cause.get().to_le_bytes());
    seed[16..].copy_from_slice(&number.to_le_bytes());
    let mut id = xxh3_128(&seed).to_be_bytes();
    id[..6].copy_from_slice(&cause.get().to_be_bytes()[2..]);
    id[9..11].copy_from_slice(&projection.get().to_be_bytes()[2..]);
    id[11..13].copy_from_slice(&number.to_be_bytes());
    EventId::new(uuid::Builder::from_custom_bytes(id).into_uuid())
        .expect("a UUID with a version is not nil")
}

/// Returns the position that an id names as its cause, without checking which projection made it. The
/// result is meaningful only for an event that a projection wrote.
pub fn claimed_cause(id: EventId) -> Option<Position> {
    if id.uuid().get_version_num() != 8 {
        return None;
    }
    Some(Position::new(id.uuid().as_u64_pair().0 >> 16))
}

/// True if an id from [`emitted_id`] is that of a result.
pub fn is_result_id(id: EventId) -> bool {
    id.uuid().as_bytes()[11..13] == RESULT_NUMBER.to_be_bytes()
}

/// Returns the position of the cause if this projection has made the id in this epoch.
pub fn cause_of(id: EventId, projection: Id, epoch: u32) -> Option<Position> {
    let bytes = id.uuid().into_bytes();
    if bytes[9..11] != projection.get().to_be_bytes()[2..] {
        return None;
    }
    let cause = Position::new(id.uuid().as_u64_pair().0 >> 16);
    let number = u16::from_be_bytes([bytes[11], bytes[12]]);
    if emitted_id(projection, epoch, cause, number) != id {
        return None;
    }
    Some(cause)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_yields_its_cause_only_for_its_projection_and_epoch() {
        let cause = Position::new((1 << 48) - 2);
        let id = emitted_id(Id::new(7), 3, cause, 9_999);
        assert_eq!(cause_of(id, Id::new(7), 3), Some(cause));
        assert_eq!(cause_of(id, Id::new(7), 2), None);
        assert_eq!(cause_of(id, Id::new(7 + (1 << 16)), 3), None);
    }
}
