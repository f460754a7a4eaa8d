//! Names of projections and partitions, and of the streams that follow from them.

use std::fmt;

use bytes::Bytes;
use bytestring::ByteString;

use crate::StreamName;
use crate::limits::STREAM_NAME_BYTES_MAX;

/// The prefix of all streams of projections.
pub const STREAMS: &str = annals_system_streams::names::PROJECTION;
/// The stream that records which projections were created and deleted.
pub const ALL: &str = annals_system_streams::names::PROJECTION_LIST;
/// The stream with each entry of the registry after each change. No client writes it.
pub const REGISTRY: &str = annals_system_streams::names::PROJECTION_REGISTRY;
const PARTITIONS: &str = "-partitions";
const RESULT: &str = "-result";
const FAILED: &str = "-failed";
/// The longest suffix of a stream that has no partition in its name.
const EMITTED: &str = "-emittedstreams";

/// Bytes of a partition's name: under `foreachStream()` it is the name of a stream.
pub const PARTITION_BYTES_MAX: usize = STREAM_NAME_BYTES_MAX;

/// The name of a projection. It is not blank, and the names of the projection's streams are valid.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Name(ByteString);

/// A string that cannot be the name of a projection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidName {
    /// It is empty or blank.
    #[error("a projection name must not be blank")]
    Blank,
    /// It would share a stream with the list of all projections, or with the registry.
    #[error("the projection names $all and $registry are reserved")]
    Reserved,
    /// It is too long, or has control characters.
    #[error(
        "a projection name must not exceed {} bytes or contain control characters",
        Name::BYTES_MAX
    )]
    Malformed,
}

impl Name {
    /// The maximum length of a name, in bytes.
    pub const BYTES_MAX: usize = STREAM_NAME_BYTES_MAX - STREAMS.len() - EMITTED.len();

    /// Validates a projection name.
    ///
    /// # Errors
    /// [`InvalidName`].
    pub fn new(name: impl Into<ByteString>) -> Result<Name, InvalidName> {
        let name: ByteString = name.into();
        if name.trim().is_empty() {
            return Err(InvalidName::Blank);
        }
        if matches!(&*name, "$all" | "$registry") {
            return Err(InvalidName::Reserved);
        }
        if name.len() > Self::BYTES_MAX || name.chars().any(char::is_control) {
            return Err(InvalidName::Malformed);
        }
        Ok(Name(name))
    }

    /// Returns it as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Its bytes, shared.
    pub fn as_bytes(&self) -> &Bytes {
        self.0.as_bytes()
    }

    /// The stream with the definitions. The registry names the revision that counts.
    pub fn definitions(&self) -> StreamName {
        self.stream("")
    }

    /// The stream with the results of the root, and links to those of the partitions.
    pub fn results(&self) -> StreamName {
        self.stream(RESULT)
    }

    /// The stream with the results of a partition; that of the root is [`Name::results`]. `None` if
    /// the partition cannot be a part of a stream's name.
    pub fn results_of(&self, partition: &Partition) -> Option<StreamName> {
        if partition.is_root() {
            return Some(self.results());
        }
        StreamName::new(format!("{STREAMS}{self}-{}{RESULT}", partition.as_str())).ok()
    }

    /// Returns the stream that records each new partition.
    pub fn partitions(&self) -> StreamName {
        self.stream(PARTITIONS)
    }

    /// The stream with a link to each event that the projection has left out or holds back.
    pub fn failures(&self) -> StreamName {
        self.stream(FAILED)
    }

    /// The stream that names the streams to which the projection emits, if it tracks them.
    pub fn emitted_streams(&self) -> StreamName {
        self.stream(EMITTED)
    }

    /// True if the stream can be one of this projection's. It can be one of another projection too,
    /// if their names [overlap](Name::overlaps).
    pub fn has_stream(&self, stream: &StreamName) -> bool {
        let suffix = stream
            .as_str()
            .strip_prefix(STREAMS)
            .and_then(|rest| rest.strip_prefix(self.as_str()));
        suffix.is_some_and(|suffix| {
            matches!(suffix, "" | PARTITIONS | FAILED | EMITTED)
                || (suffix.starts_with('-') && suffix.ends_with(RESULT))
        })
    }

    /// True if two projections can have a stream in common: the names are equal, or one continues
    /// the other after a `-`.
    pub fn overlaps(&self, other: &Name) -> bool {
        let continues = |long: &Name, short: &Name| {
            long.as_str()
                .strip_prefix(short.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('-'))
        };
        continues(self, other) || continues(other, self)
    }

    fn stream(&self, suffix: &str) -> StreamName {
        StreamName::new(format!("{STREAMS}{self}{suffix}")).expect("checked when the name was made")
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The name of a partition, at most [`PARTITION_BYTES_MAX`] bytes. The *root* has the empty name:
/// it is the only partition of a projection that has no others.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Partition(ByteString);

/// A string that is too long for the name of a partition.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a partition name must not exceed {PARTITION_BYTES_MAX} bytes, but this one has {bytes}")]
pub struct InvalidPartition {
    /// Its length.
    pub bytes: usize,
}

impl Partition {
    /// The partition with this name.
    ///
    /// # Errors
    /// [`InvalidPartition`].
    pub fn new(name: impl Into<ByteString>) -> Result<Partition, InvalidPartition> {
        let name: ByteString = name.into();
        if name.len() > PARTITION_BYTES_MAX {
            return Err(InvalidPartition { bytes: name.len() });
        }
        Ok(Partition(name))
    }

    /// The root.
    pub fn root() -> Partition {
        Partition::default()
    }

    /// True for the root.
    pub fn is_root(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns it as a string.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Its bytes, shared.
    pub fn as_bytes(&self) -> &Bytes {
        self.0.as_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_has_valid_streams() {
        let longest = Name::new("x".repeat(Name::BYTES_MAX)).expect("short enough");
        assert_eq!(
            longest.emitted_streams().as_str().len(),
            STREAM_NAME_BYTES_MAX
        );
        let _ = (
            longest.definitions(),
            longest.results(),
            longest.partitions(),
        );
        assert_eq!(
            Name::new("x".repeat(Name::BYTES_MAX + 1)),
            Err(InvalidName::Malformed)
        );
        assert_eq!(Name::new("a\nb"), Err(InvalidName::Malformed));
        assert_eq!(Name::new(" \t"), Err(InvalidName::Blank));
        assert_eq!(Name::new("$all"), Err(InvalidName::Reserved));
    }

    #[test]
    fn projections_share_a_stream_only_if_their_names_overlap() {
        let names =
            ["a", "a-b", "a-result", "ab", "b"].map(|name| Name::new(name).expect("a name"));
        let partition = Partition::new("b").expect("short enough");
        for name in &names {
            let of_partition = name.results_of(&partition).expect("short enough");
            let streams = [
                name.definitions(),
                name.results(),
                name.partitions(),
                name.failures(),
                of_partition,
            ];
            for stream in streams {
                assert!(name.has_stream(&stream), "{stream}");
                assert!(
                    names
                        .iter()
                        .all(|other| !other.has_stream(&stream) || other.overlaps(name)),
                    "{stream}"
                );
            }
        }
        assert!(!names[0].overlaps(&names[3]));
    }

    #[test]
    fn streams_of_results_are_named_as_scripts_expect() {
        let name = Name::new("orders").expect("a name");
        let partition = |text: &str| Partition::new(text.to_owned()).expect("short enough");
        let results = |of: &str| {
            name.results_of(&partition(of))
                .map(|stream| stream.to_string())
        };
        assert_eq!(results("").as_deref(), Some("$projections-orders-result"));
        assert_eq!(
            results("order-1").as_deref(),
            Some("$projections-orders-order-1-result")
        );
        assert_eq!(results("a\nb"), None);
        assert!(Partition::new("x".repeat(PARTITION_BYTES_MAX + 1)).is_err());
    }
}
