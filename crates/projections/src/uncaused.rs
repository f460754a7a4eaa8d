//! Ids of the results that no event has caused: those that follow a rebuild, a restore or a correction.
//!
//! A scavenge keeps the id of an event, but not its metadata. An erasure must still find such a result, and must not
//! take another projection's for it, because any number of projections can write to one stream.
//!
//! ```text
//!  0 partition   48 bits of a hash of its name if it is a stream's, and random bits otherwise
//!  6 random      6 bytes, with the version (4) and the variant of the UUID
//! 12 projection  its id
//! ```
//!
//! A key that a script has computed may be personal data, so no id depends on one.

use annals_core::EventId;
use annals_core::projection::{Id, Partition};
use annals_projector::messages::{Partitions, Source};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

/// The hash of a partition's name. It is cryptographic, because a collision would let one party erase another's result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PartitionHash([u8; 6]);

impl PartitionHash {
    pub(crate) fn of(partition: &str) -> PartitionHash {
        PartitionHash::starting(&Sha256::digest(partition))
    }

    fn starting(bytes: &[u8]) -> PartitionHash {
        PartitionHash(*bytes.first_chunk().expect("a hash and a UUID are longer"))
    }
}

/// What the id of an uncaused result says about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Origin {
    pub(crate) projection: Id,
    /// It has a meaning only if the script has one partition for each stream.
    pub(crate) partition: PartitionHash,
}

impl Origin {
    /// Reads the id of a result that a projection has written. Returns `None` if that result has a cause.
    pub(crate) fn of(id: EventId) -> Option<Origin> {
        if id.uuid().get_version_num() != 4 {
            return None;
        }
        let bytes = id.uuid().into_bytes();
        let projection = bytes.last_chunk().expect("a UUID is longer");
        Some(Origin {
            projection: Id::new(u32::from_be_bytes(*projection)),
            partition: PartitionHash::starting(&bytes),
        })
    }
}

/// Returns a new id for an uncaused result.
pub(crate) fn result_id(projection: Id, source: &Source, partition: &Partition) -> EventId {
    let mut bytes = Uuid::new_v4().into_bytes();
    if source.partitions() == Partitions::ByStream {
        let PartitionHash(hash) = PartitionHash::of(partition.as_str());
        bytes[..6].copy_from_slice(&hash);
    }
    bytes[12..].copy_from_slice(&projection.get().to_be_bytes());
    EventId::new(Uuid::from_bytes(bytes)).expect("a UUID with a version is not nil")
}

#[cfg(test)]
mod tests {
    use annals_core::Position;
    use annals_core::projection::{RESULT_NUMBER, claimed_cause, emitted_id};

    use super::*;
    use crate::fixtures::partition;

    fn new_id(partitions: Partitions) -> EventId {
        let source = Source {
            partitions: partitions.into(),
            ..Source::default()
        };
        result_id(Id::new(70_000), &source, &partition("user-1"))
    }

    #[test]
    fn an_id_names_its_projection_and_its_stream_but_no_computed_key() {
        let expected = Origin {
            projection: Id::new(70_000),
            partition: PartitionHash::of("user-1"),
        };
        assert_eq!(Origin::of(new_id(Partitions::ByStream)), Some(expected));
        assert_ne!(new_id(Partitions::ByStream), new_id(Partitions::ByStream));

        let computed = Origin::of(new_id(Partitions::Custom)).expect("it has no cause");
        assert_eq!(computed.projection, expected.projection);
        assert_ne!(computed.partition, expected.partition);
    }

    #[test]
    fn an_id_has_either_a_cause_or_an_origin() {
        assert_eq!(claimed_cause(new_id(Partitions::ByStream)), None);
        let caused = emitted_id(Id::new(7), 0, Position::new(5), RESULT_NUMBER);
        assert_eq!(Origin::of(caused), None);
    }
}
