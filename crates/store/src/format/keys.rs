//! Every key of the store.
//!
//! | column | key | value |
//! |---|---|---|
//! | `meta` | `format` | format version |
//! | `meta` | `applied` | the totals of the state and its mark, see [`crate::format::applied_state`] |
//! | `meta` | name of a register | its value, if it has one, see [`annals_core::registers`] |
//! | `meta` | `projections` | the ids of all projections, see [`crate::reads::views`] |
//! | `meta` | `projection` ‖ id | an entry of their registry |
//! | `meta` | `views from` | the log index from which on the views are whole, after a catch-up |
//! | `meta` | `compacted` | the position up to which this node has compacted, see [`crate::reads::reclaim`] |
//! | `meta` | `resent` | the latest notice of erased content that was sent again, see [`crate::writes::resent`] |
//! | `meta` | `id seed`, `ids` ‖ slot | the idempotency window, see [`crate::memory::saved_ids`] |
//! | `records` | position | the record |
//! | `heads` | kind ‖ name | the head of a list, see [`crate::format::heads`] |
//! | `runs` | list ‖ last number | where a stretch of a list is, see [`crate::disk::runs`] |
//! | `chain` | position | the chain hash there |
//! | `times` | second since 1970 | position of the first event created in it |
//! | `tags` | tag ‖ 0 ‖ position | empty, see [`crate::reads::tags`] |
//! | `timers` | time ‖ position | empty, see [`TimerKey`] |
//! | `skips` | map ‖ level ‖ word | 64 bits of a skip map, see [`crate::reads::skips`] |
//! | `views` | projection ‖ generation ‖ 1 ‖ partition | the view, see [`crate::reads::views`] |
//! | `views` | projection ‖ generation ‖ 2 ‖ partition | where a failed partition stands, stored like a view |
//! | `view_indexes` | projection ‖ generation ‖ index ‖ values ‖ partition | empty, see [`crate::disk::view_index`] |
//!
//! Numbers are big-endian, so that the order of keys is the order of what
//! they name. A name is always the last part of its key and needs no length.

use std::fmt;

use annals_core::StreamName;
use annals_core::limits::STREAM_NAME_BYTES_MAX;
use annals_core::projection::Id;
use annals_core::{Position, Registers, Timestamp};
use bytes::Bytes;

/// A column family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Column {
    Meta,
    Records,
    Heads,
    Runs,
    Chain,
    Times,
    Views,
    ViewIndexes,
    Tags,
    Skips,
    Timers,
}

impl Column {
    pub(crate) const ALL: [Column; 11] = [
        Column::Meta,
        Column::Records,
        Column::Heads,
        Column::Runs,
        Column::Chain,
        Column::Times,
        Column::Views,
        Column::ViewIndexes,
        Column::Tags,
        Column::Skips,
        Column::Timers,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Column::Meta => "meta",
            Column::Records => "records",
            Column::Heads => "heads",
            Column::Runs => "runs",
            Column::Chain => "chain",
            Column::Times => "times",
            Column::Views => "views",
            Column::ViewIndexes => "view_indexes",
            Column::Tags => "tags",
            Column::Skips => "skips",
            Column::Timers => "timers",
        }
    }
}

/// The number by which the runs of a list are found. Dense from 0 in the
/// order in which lists come into being, the same on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListId(u64);

impl ListId {
    pub(crate) const fn new(number: u64) -> Self {
        ListId(number)
    }

    /// Its number.
    pub const fn get(self) -> u64 {
        self.0
    }

    /// The list that is created after this one.
    pub(crate) fn next(self) -> Self {
        ListId(self.0.checked_add(1).expect("2^64 lists are out of reach"))
    }
}

/// The kind of list that a head belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ListKind {
    /// The index of all streams. Its name is empty.
    Streams,
    /// The index of a correlation id.
    Correlation,
    /// The index of a category.
    Category,
    /// A stream.
    Stream,
    /// The index of an event type.
    EventType,
}

impl ListKind {
    /// The byte with which the keys of its heads begin. In the order of the
    /// variants, so that keys and kinds sort alike.
    pub(crate) const fn byte(self) -> u8 {
        match self {
            ListKind::Streams => b'a',
            ListKind::Correlation => b'b',
            ListKind::Category => b'c',
            ListKind::Stream => b's',
            ListKind::EventType => b't',
        }
    }

    fn of(byte: u8) -> Option<ListKind> {
        Some(match byte {
            b'a' => ListKind::Streams,
            b'b' => ListKind::Correlation,
            b'c' => ListKind::Category,
            b's' => ListKind::Stream,
            b't' => ListKind::EventType,
            _ => return None,
        })
    }
}

/// The key of a stored value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    /// The format version of the state.
    Format,
    /// The position up to which this node has compacted reclaimed events. Differs between nodes.
    Compacted,
    /// The [`crate::Eviction`] of this node. Differs between nodes.
    Eviction,
    /// The latest [`crate::Resent`] notice of this node. Differs between nodes.
    Resent,
    /// The register of this name, which is one of [`Registers::NAMES`].
    Register(&'static str),
    /// The totals of the state and its mark.
    AppliedState,
    /// The ids of all projections.
    Projections,
    /// The entry of a projection in the registry.
    Projection(Id),
    /// The log index from which the views are complete. Differs between nodes.
    ViewsFrom,
    /// The seed with which the ids of the idempotency window are hashed. Differs between nodes.
    IdSeed,
    /// A slot with saved ids of the idempotency window. Differs between nodes.
    Ids(u16),
    /// A record.
    Record(Position),
    /// The head of a list.
    Head(ListKind, Bytes),
    /// A range of a list, named by the number of its last entry.
    Run(ListId, u64),
    /// A saved chain hash.
    Chain(Position),
    /// The first event created in a second since 1970.
    Time(u64),
    /// The view of a partition, in a generation of a projection.
    View(Id, u32, Bytes),
    /// The place at which a partition has failed, in a generation of a projection.
    FailedPartition(Id, u32, Bytes),
    /// An entry of the index with this number, in a generation of a projection. The bytes are the
    /// values and the partition.
    IndexEntry(Id, u32, u8, Bytes),
    /// The event at this position has this tag.
    Tagged(Bytes, Position),
    /// A word of a skip map: the id of the map, the level, and the number of the word.
    Skips(Bytes, u8, u64),
    /// An event has set a timer.
    Timer(TimerKey),
}

/// The place of a timer in the order in which timers fire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TimerKey {
    /// The time at which it is due, or the time of the event that has set it if that is later.
    pub time: Timestamp,
    /// The position of that event.
    pub position: Position,
}

impl TimerKey {
    /// A key before those of all timers.
    pub const FIRST: TimerKey = TimerKey {
        time: Timestamp::from_ticks(0),
        position: Position::START,
    };

    /// Returns the lowest key above this one.
    #[must_use]
    pub fn next(self) -> TimerKey {
        TimerKey {
            position: self.position.next(),
            ..self
        }
    }
}

/// The kinds of values that belong to a generation.
const VIEW: u8 = 1;
const FAILED: u8 = 2;

const PROJECTION: &[u8] = b"projection";
const IDS: &[u8] = b"ids";

/// Follows a tag, and sorts before every byte that a tag can have.
const END_OF_TAG: u8 = 0;

impl Key {
    /// The column that it is stored in.
    pub(crate) fn column(&self) -> Column {
        match self {
            Key::Format
            | Key::AppliedState
            | Key::Register(_)
            | Key::Compacted
            | Key::Eviction
            | Key::Resent
            | Key::Projections
            | Key::Projection(_)
            | Key::IdSeed
            | Key::Ids(_)
            | Key::ViewsFrom => Column::Meta,
            Key::Record(_) => Column::Records,
            Key::Head(..) => Column::Heads,
            Key::Run(..) => Column::Runs,
            Key::Chain(_) => Column::Chain,
            Key::Time(_) => Column::Times,
            Key::View(..) | Key::FailedPartition(..) => Column::Views,
            Key::IndexEntry(..) => Column::ViewIndexes,
            Key::Tagged(..) => Column::Tags,
            Key::Skips(..) => Column::Skips,
            Key::Timer(_) => Column::Timers,
        }
    }

    /// Returns the encoded bytes.
    pub(crate) fn encode(&self) -> Vec<u8> {
        match self {
            Key::Format => b"format".to_vec(),
            Key::AppliedState => b"applied".to_vec(),
            Key::Register(name) => name.as_bytes().to_vec(),
            Key::Compacted => b"compacted".to_vec(),
            Key::Eviction => b"eviction".to_vec(),
            Key::Resent => b"resent".to_vec(),
            Key::Projections => b"projections".to_vec(),
            Key::Projection(id) => [PROJECTION, &id.get().to_be_bytes()].concat(),
            Key::ViewsFrom => b"views from".to_vec(),
            Key::IdSeed => b"id seed".to_vec(),
            Key::Ids(slot) => [IDS, &slot.to_be_bytes()].concat(),
            Key::Record(position) | Key::Chain(position) => number(position.get()).to_vec(),
            Key::Head(kind, name) => {
                let mut out = Vec::with_capacity(1 + name.len());
                head(*kind, name, &mut out);
                out
            }
            Key::Run(list, last) => run(*list, *last).to_vec(),
            Key::Time(second) => number(*second).to_vec(),
            Key::Tagged(tag, position) => tagged(tag, *position),
            Key::Timer(key) => [number(key.time.ticks()), number(key.position.get())].concat(),
            Key::Skips(map, level, word) => [&map[..], &[*level][..], &number(*word)[..]].concat(),
            Key::View(projection, generation, partition) => {
                view(*projection, *generation, partition)
            }
            Key::FailedPartition(projection, generation, partition) => {
                failed(*projection, *generation, partition)
            }
            Key::IndexEntry(projection, generation, index, rest) => {
                index_entry(*projection, *generation, *index, rest)
            }
        }
    }

    /// The key with these bytes in that column, if it is one.
    pub(crate) fn decode(column: Column, bytes: &[u8]) -> Option<Key> {
        let single = || Some(u64::from_be_bytes(bytes.try_into().ok()?));
        Some(match column {
            Column::Meta if bytes == b"format" => Key::Format,
            Column::Meta if bytes == b"applied" => Key::AppliedState,
            Column::Meta if bytes == b"compacted" => Key::Compacted,
            Column::Meta if bytes == b"eviction" => Key::Eviction,
            Column::Meta if bytes == b"resent" => Key::Resent,
            Column::Meta if bytes == b"projections" => Key::Projections,
            Column::Meta if bytes == b"views from" => Key::ViewsFrom,
            Column::Meta if bytes == b"id seed" => Key::IdSeed,
            Column::Meta if bytes.starts_with(IDS) => {
                Key::Ids(u16::from_be_bytes(bytes[IDS.len()..].try_into().ok()?))
            }
            Column::Meta if bytes.starts_with(PROJECTION) => Key::Projection(Id::new(
                u32::from_be_bytes(bytes[PROJECTION.len()..].try_into().ok()?),
            )),
            Column::Meta => Key::Register(
                Registers::NAMES
                    .into_iter()
                    .find(|name| name.as_bytes() == bytes)?,
            ),
            Column::Records => Key::Record(Position::new(single()?)),
            Column::Heads => {
                let (kind, name) = bytes.split_first()?;
                Key::Head(ListKind::of(*kind)?, Bytes::copy_from_slice(name))
            }
            Column::Runs => {
                let (list, last) = bytes.split_at_checked(8)?;
                let number = |bytes: &[u8]| Some(u64::from_be_bytes(bytes.try_into().ok()?));
                Key::Run(ListId::new(number(list)?), number(last)?)
            }
            Column::Chain => Key::Chain(Position::new(single()?)),
            Column::Times => Key::Time(single()?),
            Column::Tags => {
                let (rest, position) = bytes.split_last_chunk()?;
                let tag = rest.strip_suffix(&[END_OF_TAG])?;
                let position = Position::new(u64::from_be_bytes(*position));
                Key::Tagged(Bytes::copy_from_slice(tag), position)
            }
            Column::Timers => {
                let (time, position) = bytes.split_first_chunk()?;
                Key::Timer(TimerKey {
                    time: Timestamp::from_ticks(u64::from_be_bytes(*time)),
                    position: Position::new(u64::from_be_bytes(position.try_into().ok()?)),
                })
            }
            Column::Skips => {
                let (rest, word) = bytes.split_last_chunk()?;
                let (level, map) = rest.split_last()?;
                Key::Skips(
                    Bytes::copy_from_slice(map),
                    *level,
                    u64::from_be_bytes(*word),
                )
            }
            Column::Views | Column::ViewIndexes => {
                let (numbers, rest) = bytes.split_at_checked(GENERATION_PREFIX_LEN)?;
                let number = |bytes: &[u8]| Some(u32::from_be_bytes(bytes.try_into().ok()?));
                let projection = number(&numbers[..4])?;
                let generation = number(&numbers[4..])?;
                let projection = Id::new(projection);
                let name = Bytes::copy_from_slice(rest.get(1..)?);
                match (column, rest[0]) {
                    (Column::ViewIndexes, index) => {
                        Key::IndexEntry(projection, generation, index, name)
                    }
                    (_, VIEW) => Key::View(projection, generation, name),
                    (_, FAILED) => Key::FailedPartition(projection, generation, name),
                    _ => return None,
                }
            }
        })
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Key::Format => f.write_str("the format version"),
            Key::AppliedState => f.write_str("the applied state"),
            Key::Register(name) => write!(f, "the register {name:?}"),
            Key::Compacted => f.write_str("the compaction progress marker"),
            Key::Eviction => f.write_str("the eviction progress marker"),
            Key::Resent => f.write_str("the notice of erased content that was sent again"),
            Key::IdSeed => f.write_str("the seed of the saved ids"),
            Key::Ids(slot) => write!(f, "slot {slot} of the saved ids"),
            Key::Record(position) => write!(f, "the record at position {position}"),
            Key::Head(kind, name) => {
                let name = String::from_utf8_lossy(name);
                match kind {
                    ListKind::Streams => f.write_str("the head of the index of streams"),
                    ListKind::Correlation => {
                        write!(f, "the head of the index of correlation id {name:?}")
                    }
                    ListKind::Category => write!(f, "the head of the index of category {name:?}"),
                    ListKind::Stream => write!(f, "the head of stream {name:?}"),
                    ListKind::EventType => write!(f, "the head of the index of type {name:?}"),
                }
            }
            Key::Run(list, number) => {
                write!(f, "the run of list {} with number {number}", list.get())
            }
            Key::Chain(position) => write!(f, "the chain hash at position {position}"),
            Key::Time(second) => write!(f, "the first event of second {second}"),
            Key::Tagged(tag, position) => {
                let tag = String::from_utf8_lossy(tag);
                write!(f, "the entry of tag {tag:?} for position {position}")
            }
            Key::Skips(map, level, word) => {
                write!(f, "word {word} in level {level} of the skip map {map:?}")
            }
            Key::Timer(key) => write!(f, "the entry of the timer at position {}", key.position),
            Key::Projections => f.write_str("the list of projections"),
            Key::Projection(id) => write!(f, "projection {id}"),
            Key::ViewsFrom => f.write_str("the log index from which the views are complete"),
            Key::FailedPartition(projection, generation, partition) => {
                let partition = String::from_utf8_lossy(partition);
                write!(
                    f,
                    "the failure of partition {partition:?} of projection {projection}, generation {generation}"
                )
            }
            Key::IndexEntry(projection, generation, index, _) => write!(
                f,
                "an entry in index {index} of projection {projection}, generation {generation}"
            ),
            Key::View(projection, generation, partition) => {
                let partition = String::from_utf8_lossy(partition);
                write!(
                    f,
                    "the view of partition {partition:?} of projection {projection}, generation {generation}"
                )
            }
        }
    }
}

// The hot paths encode without making a `Key`.

/// The key that says that the event at a position has a tag.
pub(crate) fn tagged(tag: &[u8], position: Position) -> Vec<u8> {
    let mut key = Vec::with_capacity(tag.len() + 9);
    tagged_into(tag, position, &mut key);
    key
}

/// As [`tagged`], but replaces the content of `out`.
pub(crate) fn tagged_into(tag: &[u8], position: Position, out: &mut Vec<u8>) {
    out.clear();
    out.extend_from_slice(tag);
    out.push(END_OF_TAG);
    out.extend_from_slice(&number(position.get()));
}

/// Returns the position in a key of this tag, or `None` if it is not such a key.
pub(crate) fn tagged_position(key: &[u8], tag: &[u8]) -> Option<Position> {
    let position = key.strip_prefix(tag)?.strip_prefix(&[END_OF_TAG])?;
    Some(Position::new(u64::from_be_bytes(position.try_into().ok()?)))
}

/// The bytes of a key that is one number.
pub(crate) fn number(number: u64) -> [u8; 8] {
    number.to_be_bytes()
}

/// The bytes of [`Key::Run`].
pub(crate) fn run(list: ListId, last: u64) -> [u8; 16] {
    let mut out = [0; 16];
    out[..8].copy_from_slice(&list.get().to_be_bytes());
    out[8..].copy_from_slice(&last.to_be_bytes());
    out
}

/// The bytes of [`Key::View`].
pub(crate) fn view(projection: Id, generation: u32, partition: &[u8]) -> Vec<u8> {
    of_partition(projection, generation, VIEW, partition)
}

/// The bytes of [`Key::FailedPartition`].
pub(crate) fn failed(projection: Id, generation: u32, partition: &[u8]) -> Vec<u8> {
    of_partition(projection, generation, FAILED, partition)
}

/// The bytes of [`Key::IndexEntry`].
pub(crate) fn index_entry(projection: Id, generation: u32, index: u8, rest: &[u8]) -> Vec<u8> {
    of_partition(projection, generation, index, rest)
}

/// The length of the projection and the generation, with which views and index entries start.
pub(crate) const GENERATION_PREFIX_LEN: usize = 8;

fn of_partition(projection: Id, generation: u32, kind: u8, partition: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(9 + partition.len());
    out.extend_from_slice(&projection.get().to_be_bytes());
    out.extend_from_slice(&generation.to_be_bytes());
    out.push(kind);
    out.extend_from_slice(partition);
    out
}

/// A key after every view and every index entry. Projection ids never get this high.
pub(crate) const VIEWS_END: [u8; 4] = [0xff; 4];

/// The bounds of all that belongs to a generation of a projection, the second exclusive.
pub(crate) fn generation(projection: Id, generation: u32) -> (Vec<u8>, Vec<u8>) {
    let prefix =
        |generation: u32| [projection.get().to_be_bytes(), generation.to_be_bytes()].concat();
    // Generations are counted: none has the last number.
    (prefix(generation), prefix(generation + 1))
}

/// Encodes [`Key::Head`] into `out`, replacing its contents.
pub(crate) fn head(kind: ListKind, name: &[u8], out: &mut Vec<u8>) {
    out.clear();
    out.push(kind.byte());
    out.extend_from_slice(name);
}

/// Returns the key of a stream's head.
pub(crate) fn stream_head(stream: &StreamName) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + stream.as_bytes().len());
    head(ListKind::Stream, stream.as_bytes(), &mut key);
    key
}

/// True if the name fits into a stream name. Other indexes are not stored, because no client could
/// read them.
#[inline]
pub(crate) fn is_valid_index_name(name: &str) -> bool {
    /// The length of `$ce-`, `$et-` and `$bc-`.
    const PREFIX: usize = 4;
    if name.len() + PREFIX > STREAM_NAME_BYTES_MAX {
        return false;
    }

    // Nearly all names are printable ASCII, and need not be decoded.
    for &byte in name.as_bytes() {
        if !matches!(byte, b' '..=b'~') {
            return !name.chars().any(char::is_control);
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn any_key() -> impl Strategy<Value = Key> {
        let kind = prop_oneof![
            Just(ListKind::Streams),
            Just(ListKind::Correlation),
            Just(ListKind::Category),
            Just(ListKind::Stream),
            Just(ListKind::EventType)
        ];
        // Short names over few letters: neighbours and prefixes are what an
        // encoding gets wrong.
        let name = prop_oneof![
            "[ab-]{0,3}".prop_map(Bytes::from),
            any::<Vec<u8>>().prop_map(Bytes::from)
        ];
        prop_oneof![
            Just(Key::Format),
            Just(Key::Compacted),
            Just(Key::Eviction),
            Just(Key::Resent),
            prop::sample::select(Registers::NAMES.to_vec()).prop_map(Key::Register),
            Just(Key::AppliedState),
            any::<u64>().prop_map(|p| Key::Record(Position::new(p))),
            (kind, name).prop_map(|(kind, name)| Key::Head(kind, name)),
            (0..3u64, any::<u64>()).prop_map(|(list, last)| Key::Run(ListId::new(list), last)),
            any::<u64>().prop_map(|p| Key::Chain(Position::new(p))),
            any::<u64>().prop_map(Key::Time),
            any::<(u64, u64)>().prop_map(|(time, position)| Key::Timer(TimerKey {
                time: Timestamp::from_ticks(time),
                position: Position::new(position),
            })),
            (0..3u32, 0..3u8, "[ab]{0,3}").prop_map(|(id, index, rest)| Key::IndexEntry(
                Id::new(id),
                1,
                index,
                rest.into()
            )),
            Just(Key::Projections),
            Just(Key::ViewsFrom),
            any::<u32>().prop_map(|id| Key::Projection(Id::new(id))),
            (0..3u32, 0..3u32, "[ab]{0,3}").prop_map(|(id, number, name)| Key::View(
                Id::new(id),
                number,
                name.into()
            )),
        ]
    }

    proptest! {
        #[test]
        fn a_key_is_read_as_it_was_written(key in any_key()) {
            prop_assert_eq!(Key::decode(key.column(), &key.encode()), Some(key));
        }

        #[test]
        fn keys_of_a_column_sort_as_what_they_name(a in any_key(), b in any_key()) {
            // Those of `meta` are only ever looked up.
            if a.column() == b.column() && a.column() != Column::Meta {
                prop_assert_eq!(a.encode().cmp(&b.encode()), a.cmp(&b));
            }
        }
    }

    #[test]
    fn an_invalid_key_is_not_decoded() {
        assert_eq!(Key::decode(Column::Records, b"short"), None);
        assert_eq!(Key::decode(Column::Runs, &[0; 15]), None);
        assert_eq!(Key::decode(Column::Runs, &[0; 17]), None);
        assert_eq!(Key::decode(Column::Heads, b""), None);
        assert_eq!(Key::decode(Column::Heads, b"xname"), None);
        assert_eq!(Key::decode(Column::Meta, b"other"), None);
        assert_eq!(Key::decode(Column::Meta, b"projection"), None);
        assert_eq!(Key::decode(Column::Views, &[0; 8]), None);
        assert_eq!(Key::decode(Column::Views, &[0; 9]), None);
    }
}
