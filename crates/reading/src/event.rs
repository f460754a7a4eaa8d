//! Events as readers get them.

use std::borrow::Borrow;

use annals_core::decide::Placed;
use annals_core::system_streams::metadata_keys::{DELETED, ORIGINAL_STREAM};
use annals_core::system_streams::{ERASED_EVENT_TYPE, SCAVENGED_EVENT_TYPE, names};
use annals_core::{
    Content, Event, EventId, EventType, Position, Properties, Revision, StreamName, Timestamp,
};
use annals_store::Record;
use annals_store::index::DELETIONS;
use bytes::{Bytes, BytesMut};
use serde_json::Value;
use uuid::Uuid;

/// The data that replaces content which the reader may not see. It is JSON, because clients parse
/// the data of an event that is labelled as JSON.
pub const WITHHELD: &[u8] = b"{}";

/// An event, or a link and the event that it leads to. At least one of the two is there.
///
/// The records are borrowed while a page is filled. A sink that keeps events takes them with
/// [`ResolvedEvent::to_owned`], which shares their bytes.
#[derive(Clone, Debug)]
pub struct ResolvedEvent<R> {
    /// The event. None: the link leads to nothing that the reader may see.
    pub event: Option<RecordedEvent<R>>,
    /// The link, if there is one and links are resolved, or there is no event.
    pub link: Option<RecordedEvent<R>>,
}

/// An event as it was written, or an entry of an index.
#[derive(Clone, Debug)]
pub enum RecordedEvent<R> {
    /// An event with its content.
    Written(R),
    /// An event whose content is not for the reader.
    Withheld(R),
    /// An index entry, presented as a link.
    Entry(Box<Entry>),
}

/// An entry of an index, which readers see as a link.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The name of the index.
    pub index: StreamName,
    /// The number of the entry.
    pub number: u64,
    /// The position of the event that the index holds.
    pub position: Position,
    /// The time at which that event was written.
    pub created: Timestamp,
    /// The author of that event, if it is a link. The entry then resolves to the target of that link, and
    /// must not make it look as if the target's author had put it into the index.
    pub created_by: Option<String>,
    /// The data of the link.
    pub data: Bytes,
    /// The metadata of the link: empty, or JSON with KurrentDB's keys `$o` and `$deleted`.
    pub metadata: Bytes,
    /// The stream whose deletion this entry reports, if it reports one.
    pub deleted: Option<StreamName>,
}

impl<R: Borrow<Record>> ResolvedEvent<R> {
    /// Returns the event that was read: the link where one led to another event.
    pub fn original(&self) -> &RecordedEvent<R> {
        self.link
            .as_ref()
            .or(self.event.as_ref())
            .expect("one of the two is there")
    }
}

impl ResolvedEvent<&Record> {
    /// Returns the same for keeping.
    pub fn to_owned(&self) -> ResolvedEvent<Record> {
        let owned =
            |part: &Option<RecordedEvent<&Record>>| part.as_ref().map(RecordedEvent::to_owned);
        ResolvedEvent {
            event: owned(&self.event),
            link: owned(&self.link),
        }
    }
}

impl RecordedEvent<&Record> {
    fn to_owned(&self) -> RecordedEvent<Record> {
        match self {
            RecordedEvent::Written(record) => RecordedEvent::Written((*record).clone()),
            RecordedEvent::Withheld(record) => RecordedEvent::Withheld((*record).clone()),
            RecordedEvent::Entry(entry) => RecordedEvent::Entry(entry.clone()),
        }
    }
}

impl<R: Borrow<Record>> RecordedEvent<R> {
    /// Returns its position; of an entry, that of the event which the index holds.
    pub fn position(&self) -> Position {
        match self {
            RecordedEvent::Written(record) | RecordedEvent::Withheld(record) => {
                record.borrow().position()
            }
            RecordedEvent::Entry(entry) => entry.position,
        }
    }

    /// Returns the time at which it was written.
    pub fn created(&self) -> Timestamp {
        match self {
            RecordedEvent::Written(record) | RecordedEvent::Withheld(record) => {
                record.borrow().created()
            }
            RecordedEvent::Entry(entry) => entry.created,
        }
    }

    /// Returns the bytes that it holds, about.
    pub fn bytes(&self) -> usize {
        match self {
            RecordedEvent::Written(record) | RecordedEvent::Withheld(record) => {
                record.borrow().encoded().len()
            }
            RecordedEvent::Entry(entry) => {
                size_of::<Entry>() + entry.data.len() + entry.metadata.len()
            }
        }
    }

    /// Returns its id.
    pub fn id(&self) -> EventId {
        match self {
            RecordedEvent::Written(record) | RecordedEvent::Withheld(record) => {
                record.borrow().id()
            }
            RecordedEvent::Entry(entry) => entry.id(),
        }
    }

    /// Returns the name of its stream or index.
    pub fn stream(&self) -> StreamName {
        match self {
            RecordedEvent::Written(record) | RecordedEvent::Withheld(record) => {
                record.borrow().stream_name()
            }
            RecordedEvent::Entry(entry) => entry.index.clone(),
        }
    }

    /// Returns its revision, or the number of the entry.
    pub fn revision(&self) -> u64 {
        match self {
            RecordedEvent::Written(record) | RecordedEvent::Withheld(record) => {
                record.borrow().revision().get()
            }
            RecordedEvent::Entry(entry) => entry.number,
        }
    }

    /// Returns its data, which share the memory of its record.
    pub fn data(&self) -> Bytes {
        match self {
            RecordedEvent::Written(record) => record.borrow().data(),
            RecordedEvent::Withheld(_) => Bytes::from_static(WITHHELD),
            RecordedEvent::Entry(entry) => entry.data.clone(),
        }
    }
}

impl Entry {
    /// Creates the link for an index entry. If the indexed event is itself a link, the entry points
    /// to that link's target.
    pub(crate) fn new(index: &StreamName, number: u64, record: &Record) -> Self {
        let deleted = reported_deletion(index, record);
        let is_link = deleted.is_none() && record.event_type_slice() == EventType::LINK.as_bytes();
        let data = if is_link {
            record.data()
        } else {
            Bytes::from(format!("{}@{}", record.revision(), record.stream()))
        };

        // `$o` names the stream of the category wherever the data of the link names another one.
        let metadata = match &deleted {
            Some(deleted) => format!(
                r#"{{"{ORIGINAL_STREAM}":{},"{DELETED}":-1}}"#,
                Value::from(deleted.as_str())
            )
            .into(),
            None if is_link && is_category(index) => format!(
                r#"{{"{ORIGINAL_STREAM}":{}}}"#,
                Value::from(record.stream())
            )
            .into(),
            None => Bytes::new(),
        };
        let created_by = if is_link {
            record.created_by().map(str::to_owned)
        } else {
            None
        };
        let position = record.position();
        Entry {
            index: index.clone(),
            number,
            position,
            created: record.created(),
            created_by,
            data,
            metadata,
            deleted,
        }
    }

    /// Returns the id of the entry. It is the same on every node and never changes, because readers
    /// deduplicate events by id.
    pub fn id(&self) -> EventId {
        EventId::new(entry_id(&self.index, self.number)).expect("custom ids are not nil")
    }
}

/// Returns the event that stands for a redacted one in its stream. It has the id, the place and the time
/// of that event.
pub(crate) fn placeholder(stub: &Record) -> Record {
    in_place_of(stub, stub.id(), ERASED_EVENT_TYPE)
}

/// Returns the event that stands for the scavenged last event of a stream. It has another id, because a retry with
/// the real one could confirm a guess at the content.
pub(crate) fn scavenged_end(stub: &Record) -> Record {
    let id = entry_id(&stub.stream_name(), stub.revision().get());
    let id = EventId::new(id).expect("custom ids are not nil");
    in_place_of(stub, id, SCAVENGED_EVENT_TYPE)
}

fn in_place_of(stub: &Record, id: EventId, event_type: &'static str) -> Record {
    let event = Event::new(
        id,
        EventType::new(event_type).expect("our own types are valid"),
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        Bytes::from_static(WITHHELD),
    );
    let placed = Placed {
        stream: stub.stream_name(),
        revision: stub.revision(),
        position: stub.position(),
        event,
    };
    Record::encode(&placed, stub.created(), &mut BytesMut::new())
}

/// Returns the stream whose deletion the entry of an index reports. Such an entry outlives a
/// scavenge of its event: a reader that lags must still learn of the deletion.
pub(crate) fn reported_deletion(index: &StreamName, record: &Record) -> Option<StreamName> {
    let reports_deletions =
        is_category(index) || index.as_str().strip_prefix(names::EVENT_TYPE) == Some(DELETIONS);
    if !reports_deletions {
        return None;
    }
    record.deleted_stream()
}

fn is_category(index: &StreamName) -> bool {
    index.as_str().starts_with(names::CATEGORY)
}

/// Returns the id of an entry of an index.
fn entry_id(index: &StreamName, number: u64) -> Uuid {
    // FNV-1a with 128 bits: nothing here has to be hard to guess.
    const OFFSET: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = 0x0000_0000_0100_0000_0000_0000_0000_013b;
    let bytes = index.as_str().bytes().chain(number.to_be_bytes());
    let hash = bytes.fold(OFFSET, |hash, byte| {
        (hash ^ u128::from(byte)).wrapping_mul(PRIME)
    });
    uuid::Builder::from_custom_bytes(hash.to_be_bytes()).into_uuid()
}

/// Returns the target of a link: `revision@stream`. The stream's name may hold `@`.
pub fn link_target(data: &[u8]) -> Option<(Revision, StreamName)> {
    let text = std::str::from_utf8(data).ok()?;
    let (revision, stream) = text.split_once('@')?;
    Some((
        Revision::new(revision.parse().ok()?)?,
        StreamName::new(stream.to_owned()).ok()?,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> StreamName {
        StreamName::new(text.to_owned()).expect("a valid name")
    }

    #[test]
    fn a_link_names_a_revision_and_a_stream() {
        assert_eq!(
            link_target(b"7@a@b"),
            Some((Revision::saturating(7), name("a@b")))
        );
        for nonsense in [
            &b"a@b"[..],
            b"7",
            b"7@",
            b"-1@a",
            b"@a",
            b"\xff@a",
            b"9223372036854775808@a",
            b"",
        ] {
            assert_eq!(link_target(nonsense), None, "{nonsense:?}");
        }
    }

    #[test]
    fn entries_of_indexes_have_ids_of_their_own_that_never_change() {
        let mut seen = std::collections::HashSet::new();
        for index in ["$ce-a", "$ce-b", "$et-a", "$streams"] {
            for number in 0..1000 {
                assert!(
                    seen.insert(entry_id(&name(index), number)),
                    "{index} {number}"
                );
            }
        }
        assert_eq!(
            entry_id(&name("$ce-order"), 7).to_string(),
            "3bd15890-7dbd-8f70-bf0e-f19b4251c4ef"
        );
    }
}
