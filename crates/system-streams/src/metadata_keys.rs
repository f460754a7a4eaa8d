//! The table of reserved metadata keys: the top-level keys in the metadata of an event to which Annals
//! gives a meaning.
//!
//! The server, its clients and its tools all take the names from here, and
//! `docs/reference/metadata-keys.md` shows the table.
//!
//! - A `$` key without a row belongs to the application, because other tools write such keys too.
//! - The admission gate enforces the table for appends and for emitted events. Imports bypass it, so
//!   **every reader must tolerate any value under any key**.
//! - Applications often copy the metadata of the event that they react to. So the gate accepts the keys of
//!   [`Writer::Annals`] from everybody, and such a key alone never proves who wrote an event.
//!
//! ```
//! use annals_system_streams::metadata_keys::{self, OnEmit, ReservedKey};
//!
//! let tags = ReservedKey::of(metadata_keys::TAGS).expect("a reserved key");
//! assert_eq!(tags.on_emit, OnEmit::Dropped);
//! assert!(ReservedKey::of("$traceId").is_none());
//! ```

/// The tags under which the event is indexed.
pub const TAGS: &str = "$tags";
/// The flow to which the event belongs.
pub const CORRELATION_ID: &str = "$correlationId";
/// The event or command that caused the event.
pub const CAUSATION_ID: &str = "$causationId";
/// The last revision that a snapshot covers.
pub const THROUGH: &str = "$through";
/// The former `$through` of an imported snapshot that does not fit its stream.
pub const THROUGH_IN_SOURCE: &str = "$throughInSource";
/// The time at which a timer fires.
pub const DUE: &str = "$due";
/// The last revision that the target of a timer must have, or the timer is skipped.
pub const IF_REVISION: &str = "$ifRevision";
/// The id of the event that a projection was handling.
pub const CAUSED_BY: &str = "$causedBy";
/// The id, epoch and version of the projection that wrote the event.
pub const VERSION: &str = "$v";
/// The position of the event that a projection was handling.
pub const COMMIT_POSITION: &str = "$c";
/// The same position, for tools of KurrentDB.
pub const PREPARE_POSITION: &str = "$p";
/// The progress of a projection of KurrentDB. It occurs only in imported events.
pub const SOURCE_STREAMS: &str = "$s";
/// The position of the appended event that started a chain of projections.
pub const ORIGIN: &str = "$origin";
/// The projections that this chain has passed.
pub const VIA: &str = "$via";
/// Marks the link to an event on which a projection has failed.
pub const DEAD_LETTER: &str = "$deadLetter";
/// Marks a script's link to an event other than the one that it was handling.
pub const COMPUTED_LINK: &str = "$computedLink";
/// The generation of a result that was written again after an erasure.
pub const CORRECTED_GENERATION: &str = "$correctedGeneration";
/// The position up to which that result reflects all redactions.
pub const CORRECTED_THROUGH: &str = "$correctedThrough";
/// The partition of that result, if the name of its stream does not show it.
pub const CORRECTED_PARTITION: &str = "$correctedPartition";
/// The stream that an entry of a category stands for.
pub const ORIGINAL_STREAM: &str = "$o";
/// Marks an index entry that reports a deleted stream.
pub const DELETED: &str = "$deleted";
/// The type of an event that was appended with protocol v2.
pub const SCHEMA_NAME: &str = "$schema.name";
/// The format of that event's data.
pub const SCHEMA_FORMAT: &str = "$schema.format";
/// The id of that event's schema.
pub const SCHEMA_ID: &str = "$schema.id";
/// The reason why a response lacks the event's metadata.
pub const PROPERTIES_ERROR: &str = "$propertiesError";
/// Marks a large event that the console's subscription gets without its content.
pub const CONTENT_OMITTED: &str = "$contentOmitted";

/// The member of a JSON object that sets [`COMPUTED_LINK`].
pub const COMPUTED_LINK_MEMBER: &str = r#""$computedLink":true"#;
/// The whole metadata of an event that has [`CONTENT_OMITTED`].
pub const CONTENT_OMITTED_METADATA: &str = r#"{"$contentOmitted":true}"#;

/// One row of the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReservedKey {
    /// The key, which starts with `$`.
    pub name: &'static str,
    /// The values that have a meaning.
    pub value: Value,
    /// The party that sets the key.
    pub writer: Writer,
    /// What becomes of the key in the metadata that a script passes to `emit`, `linkTo` or `linkStreamTo`.
    pub on_emit: OnEmit,
    /// What an import does with the key.
    pub on_import: OnImport,
    /// True if the stub of an erased or scavenged event keeps the value.
    pub is_in_stub: bool,
}

/// The values of a key that have a meaning. Unless a variant says otherwise, any other value is stored,
/// and readers treat it as absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Value {
    /// A list of valid tags, or `null`. Protocol v2 also accepts the list as JSON in a string. The gate
    /// rejects any other value in an application stream, because queries would miss the event.
    Tags,
    /// A revision. The gate rejects any other value in a snapshot or a timer, which would never be used.
    Revision,
    /// A time in RFC 3339. The gate rejects a timer without one.
    Time,
    /// A non-empty string or a whole number.
    Id,
    /// A string.
    Text,
    /// A whole number.
    Number,
    /// A list of whole numbers.
    Numbers,
    /// `true`.
    Flag,
    /// An object.
    Object,
}

/// The party that sets a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Writer {
    /// Whoever appends the event.
    Application,
    /// The server or one of its tools. An application's copy is stored like any other key.
    Annals,
    /// The key occurs only in responses, in place of the stored metadata. The gate rejects it, because a
    /// reader could not tell a stored one from the server's.
    Nobody,
}

/// What becomes of a key in the metadata that a script passes for an emitted event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnEmit {
    /// The emitted event has it.
    Kept,
    /// It is left out, because it describes one event and would be wrong for another.
    Dropped,
}

/// What an import does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnImport {
    /// The value is stored unchanged, even if it is invalid.
    Kept,
    /// The value is a revision of the source, and is replaced by that of the same event in the target.
    Translated,
    /// An event with a valid value is rejected, because its real metadata is missing.
    Rejected,
}

const IN_STUB: bool = true;
const ERASED: bool = false;

/// All reserved keys.
#[rustfmt::skip]
pub const TABLE: &[ReservedKey] = &[
    row(TAGS,                 Value::Tags,     Writer::Application, OnEmit::Dropped, OnImport::Kept,       IN_STUB),
    row(CORRELATION_ID,       Value::Id,       Writer::Application, OnEmit::Kept,    OnImport::Kept,       IN_STUB),
    row(CAUSATION_ID,         Value::Id,       Writer::Application, OnEmit::Kept,    OnImport::Kept,       ERASED),
    row(THROUGH,              Value::Revision, Writer::Application, OnEmit::Dropped, OnImport::Translated, IN_STUB),
    row(THROUGH_IN_SOURCE,    Value::Number,   Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(DUE,                  Value::Time,     Writer::Application, OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(IF_REVISION,          Value::Revision, Writer::Application, OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(CAUSED_BY,            Value::Id,       Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(VERSION,              Value::Text,     Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(COMMIT_POSITION,      Value::Number,   Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(PREPARE_POSITION,     Value::Number,   Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(SOURCE_STREAMS,       Value::Object,   Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(ORIGIN,               Value::Number,   Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(VIA,                  Value::Numbers,  Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(DEAD_LETTER,          Value::Flag,     Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(COMPUTED_LINK,        Value::Flag,     Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(CORRECTED_GENERATION, Value::Number,   Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(CORRECTED_THROUGH,    Value::Number,   Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(CORRECTED_PARTITION,  Value::Text,     Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(ORIGINAL_STREAM,      Value::Text,     Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(DELETED,              Value::Number,   Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(SCHEMA_NAME,          Value::Text,     Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(SCHEMA_FORMAT,        Value::Text,     Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(SCHEMA_ID,            Value::Text,     Writer::Annals,      OnEmit::Dropped, OnImport::Kept,       ERASED),
    row(PROPERTIES_ERROR,     Value::Text,     Writer::Nobody,      OnEmit::Dropped, OnImport::Rejected,   ERASED),
    row(CONTENT_OMITTED,      Value::Flag,     Writer::Nobody,      OnEmit::Dropped, OnImport::Kept,       ERASED),
];

const fn row(
    name: &'static str,
    value: Value,
    writer: Writer,
    on_emit: OnEmit,
    on_import: OnImport,
    is_in_stub: bool,
) -> ReservedKey {
    ReservedKey {
        name,
        value,
        writer,
        on_emit,
        on_import,
        is_in_stub,
    }
}

impl ReservedKey {
    /// Returns the row of a key, or `None` if the key belongs to the application.
    pub fn of(name: &str) -> Option<&'static ReservedKey> {
        if !name.starts_with('$') {
            return None;
        }
        TABLE.iter().find(|row| row.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_is_found_by_its_name() {
        for row in TABLE {
            assert_eq!(ReservedKey::of(row.name), Some(row));
        }
    }

    #[test]
    fn a_script_can_set_only_keys_of_applications() {
        for row in TABLE.iter().filter(|row| row.on_emit == OnEmit::Kept) {
            assert_eq!(row.writer, Writer::Application, "{}", row.name);
        }
    }

    #[test]
    fn the_json_constants_have_their_keys() {
        assert_eq!(COMPUTED_LINK_MEMBER, format!("\"{COMPUTED_LINK}\":true"));
        assert_eq!(
            CONTENT_OMITTED_METADATA,
            format!("{{\"{CONTENT_OMITTED}\":true}}")
        );
    }
}
