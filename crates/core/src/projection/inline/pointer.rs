//! JSON pointers (RFC 6901) into an event, whose fields have the names that scripts know.

use super::document::Scalar;
use super::scan::values_at;
use crate::{Position, Timestamp, rfc3339};

/// The maximum depth of a pointer.
const LEVELS_MAX: usize = 8;

/// An event as inline projections see it.
#[derive(Clone, Copy, Debug)]
pub struct InlineEvent<'a> {
    /// Its stream.
    pub stream: &'a str,
    /// The category of its stream.
    pub category: Option<&'a str>,
    /// Its revision there.
    pub revision: u64,
    /// Its position.
    pub position: Position,
    /// Its type.
    pub event_type: &'a str,
    /// Its time.
    pub created: Timestamp,
    /// Its authenticated author, if it has one.
    pub created_by: Option<&'a str>,
    /// Its data. Pointers find nothing in what is not JSON.
    pub data: &'a [u8],
    /// Its metadata, as it is stored.
    pub metadata: &'a [u8],
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Pointer {
    Data(Vec<String>),
    Metadata(Vec<String>),
    Stream,
    Revision,
    Position,
    EventType,
    Created,
    CreatedBy,
}

impl Pointer {
    pub(super) fn parse(text: &str) -> Result<Pointer, String> {
        let mut parts = text.strip_prefix('/').unwrap_or_default().split('/');
        let first = parts.next();
        let path: Vec<String> = parts
            .map(|part| part.replace("~1", "/").replace("~0", "~"))
            .collect();
        match (first, path.len()) {
            (Some("data"), ..=LEVELS_MAX) => Ok(Pointer::Data(path)),
            (Some("metadata"), ..=LEVELS_MAX) => Ok(Pointer::Metadata(path)),
            (Some("streamId"), 0) => Ok(Pointer::Stream),
            (Some("sequenceNumber"), 0) => Ok(Pointer::Revision),
            (Some("position"), 0) => Ok(Pointer::Position),
            (Some("eventType"), 0) => Ok(Pointer::EventType),
            (Some("created"), 0) => Ok(Pointer::Created),
            (Some("createdBy"), 0) => Ok(Pointer::CreatedBy),
            _ => Err(format!(
                "{text} is not a field of an event: use /data/… or /metadata/… with at most {LEVELS_MAX} levels, \
                 /streamId, /sequenceNumber, /position, /eventType, /created or /createdBy"
            )),
        }
    }
}

/// An event with the values at all pointers that inline projections have into it.
///
/// Projections can read an event only in this form, so its JSON is scanned once for all of them.
pub struct ScannedEvent<'a> {
    event: InlineEvent<'a>,
    data: ScannedJson<'a>,
    metadata: ScannedJson<'a>,
}

/// The values at some paths of one JSON document.
struct ScannedJson<'a> {
    /// Sorted and distinct.
    paths: Vec<&'a [String]>,
    /// The JSON at each path.
    values: Vec<Option<&'a str>>,
}

impl<'a> ScannedEvent<'a> {
    pub(super) fn new(event: InlineEvent<'a>, pointers: impl Iterator<Item = &'a Pointer>) -> Self {
        let mut data_paths = Vec::new();
        let mut metadata_paths = Vec::new();
        for pointer in pointers {
            match pointer {
                Pointer::Data(path) => data_paths.push(path.as_slice()),
                Pointer::Metadata(path) => metadata_paths.push(path.as_slice()),
                Pointer::Stream
                | Pointer::Revision
                | Pointer::Position
                | Pointer::EventType
                | Pointer::Created
                | Pointer::CreatedBy => {}
            }
        }
        let data = ScannedJson::new(event.data, data_paths);
        let metadata = ScannedJson::new(event.metadata, metadata_paths);
        ScannedEvent {
            event,
            data,
            metadata,
        }
    }

    /// Returns the event that was scanned.
    pub fn event(&self) -> &InlineEvent<'a> {
        &self.event
    }

    pub(super) fn find(&self, pointer: &Pointer) -> Option<Scalar> {
        match pointer {
            Pointer::Data(path) => self.data.find(path),
            Pointer::Metadata(path) => self.metadata.find(path),
            Pointer::Stream => Some(Scalar::of_text(self.event.stream)),
            Pointer::Revision => Some(Scalar::of_number(self.event.revision)),
            Pointer::Position => Some(Scalar::of_number(self.event.position.get())),
            Pointer::EventType => Some(Scalar::of_text(self.event.event_type)),
            Pointer::Created => Some(Scalar::of_text(&rfc3339::exact(self.event.created))),
            Pointer::CreatedBy => self.event.created_by.map(Scalar::of_text),
        }
    }
}

impl<'a> ScannedJson<'a> {
    fn new(json: &'a [u8], mut paths: Vec<&'a [String]>) -> Self {
        paths.sort_unstable();
        paths.dedup();
        let values = values_at(json, &paths);
        ScannedJson { paths, values }
    }

    fn find(&self, path: &[String]) -> Option<Scalar> {
        let index = self.paths.binary_search_by(|known| (*known).cmp(path));
        let index = index.expect("an event is scanned for every projection that folds it");
        Scalar::new(self.values[index]?)
    }
}
