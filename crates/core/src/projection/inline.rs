//! Inline projections: counters, sums and last values that `apply` keeps on every node.
//!
//! ```json
//! { "inline": { "category": "order", "key": "/data/customer",
//!     "on": { "OrderPlaced": { "orders": {"add": 1}, "spent": {"add": "/data/amount"} },
//!             "CustomerErased": "remove" } } }
//! ```
//!
//! Each partition has one flat [`Document`]. A runner folds the history with the same code, by
//! steps. Its last step *attaches* the projection: `apply` folds the few events that came
//! meanwhile, and from then on each event together with its append.
//!
//! - Nothing can fail, loop or grow. An operation that cannot be applied does nothing and is
//!   counted.
//! - The JSON of an event is scanned once, whatever the number of projections and pointers
//!   ([`Inline::scan`]).
//! - The meaning of an operation is part of the log's format: a change needs a cluster version.

mod document;
mod pointer;
mod scan;

use std::collections::{BTreeMap, BTreeSet};

use bytes::BytesMut;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

pub use self::document::{DOCUMENT_BYTES_MAX, Document, FIELDS_MAX};
use self::document::{Operator, Scalar};
use self::pointer::Pointer;
pub use self::pointer::{InlineEvent, ScannedEvent};
pub(super) use self::scan::values_at;
use super::{Partition, Schema};
use crate::values::wire::{DecodeError, Input, put_bytes};

/// The maximum number of running inline projections. Each adds latency to every append.
/// Limit (projections): RESOURCE_EXHAUSTED.
pub const PROJECTIONS_MAX: usize = 16;
/// The maximum number of operations for one event type.
pub const OPERATIONS_MAX: usize = 8;
/// The maximum size of a definition in bytes. It is stored in the registry.
pub const DEFINITION_BYTES_MAX: usize = 16 * 1024;
/// The maximum number of events that `apply` reads to attach a projection. It is more than a busy
/// log receives during one commit.
pub(crate) const ATTACH_EVENTS_MAX: u64 = 10_000;

/// The definition of an inline projection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inline {
    text: String,
    category: Option<String>,
    key: Option<Pointer>,
    handlers: BTreeMap<String, Handler>,
    schema: Option<Schema>,
}

/// The effect of one type of event on a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handler {
    /// None removes the document.
    operations: Option<Vec<(String, Operator, Operand)>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Operand {
    Literal(Scalar),
    Of(Pointer),
}

/// A string that does not define an inline projection.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidInline(String);

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct DefinitionJson {
    inline: InlineJson,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct InlineJson {
    category: Option<String>,
    key: Option<String>,
    on: BTreeMap<String, Box<RawValue>>,
    #[serde(default, deserialize_with = "present")]
    columns: Option<Box<RawValue>>,
    #[serde(default, deserialize_with = "present")]
    indexes: Option<Box<RawValue>>,
}

/// Reads a member as present even if it is `null`.
fn present<'de, D: Deserializer<'de>>(member: D) -> Result<Option<Box<RawValue>>, D::Error> {
    Box::<RawValue>::deserialize(member).map(Some)
}

impl Inline {
    /// True if the source is an inline definition rather than a script: it starts like a JSON
    /// object.
    pub fn is_definition(text: &str) -> bool {
        text.trim_start()
            .strip_prefix('{')
            .is_some_and(|rest| rest.trim_start().starts_with('"'))
    }

    /// Parses a definition.
    ///
    /// # Errors
    /// [`InvalidInline`], with a message for the author of the definition.
    pub fn parse(text: &str) -> Result<Inline, InvalidInline> {
        Inline::checked(text).map_err(|why| InvalidInline(format!("inline projection: {why}")))
    }

    fn checked(text: &str) -> Result<Inline, String> {
        if text.len() > DEFINITION_BYTES_MAX {
            return Err(format!(
                "a definition must not exceed {DEFINITION_BYTES_MAX} bytes"
            ));
        }
        let json: DefinitionJson =
            annals_json::from_str(text).map_err(|error| error.to_string())?;
        let InlineJson {
            category,
            key,
            on,
            columns,
            indexes,
        } = json.inline;
        if category
            .as_ref()
            .is_some_and(|name| name.is_empty() || name.starts_with('$'))
        {
            return Err("invalid category: it must not be empty or start with $".to_owned());
        }
        if on.is_empty() || on.keys().any(|event_type| event_type.starts_with('$')) {
            return Err(
                "\"on\" must list at least one event type, and none may start with $".to_owned(),
            );
        }
        let mut handlers = BTreeMap::new();
        for (event_type, json) in on {
            let handler =
                Handler::parse(json.get()).map_err(|why| format!("{event_type}: {why}"))?;
            handlers.insert(event_type, handler);
        }
        let operations = handlers
            .values()
            .flat_map(|handler| handler.operations.iter().flatten());
        if operations
            .map(|(field, ..)| field)
            .collect::<BTreeSet<_>>()
            .len()
            > FIELDS_MAX
        {
            return Err(format!(
                "a document must not have more than {FIELDS_MAX} fields"
            ));
        }
        let columns = columns.as_deref().map(RawValue::get);
        let indexes = indexes.as_deref().map(RawValue::get);
        let schema = Schema::declared(columns, indexes).map_err(|error| error.to_string())?;
        // These keys would have no effect.
        if schema.is_none() && (columns.is_some() || indexes.is_some()) {
            return Err(
                "columns: declare at least one, or leave out columns and indexes".to_owned(),
            );
        }
        Ok(Inline {
            text: text.to_owned(),
            category,
            key: key.as_deref().map(Pointer::parse).transpose()?,
            handlers,
            schema,
        })
    }

    /// The columns and indexes that it declares.
    pub fn schema(&self) -> Option<&Schema> {
        self.schema.as_ref()
    }

    /// The category that it reads. None: all streams whose names do not start with `$`.
    pub fn category(&self) -> Option<&str> {
        self.category.as_deref()
    }

    /// True if each stream has a partition of its own, as with `foreachStream()`.
    pub fn is_keyed_by_stream(&self) -> bool {
        self.key == Some(Pointer::Stream)
    }

    /// The types of the events that it folds.
    pub fn event_types(&self) -> impl Iterator<Item = &str> {
        self.handlers.keys().map(String::as_str)
    }

    /// Returns the handler for an event, if the projection selects it. `category` is that of the stream.
    pub fn handler(
        &self,
        stream: &str,
        category: Option<&str>,
        event_type: &str,
    ) -> Option<&Handler> {
        if !self.reads(stream, category) {
            return None;
        }
        self.handlers.get(event_type)
    }

    /// True if the stream is part of the source. `category` is that of the stream.
    pub fn reads(&self, stream: &str, category: Option<&str>) -> bool {
        match self.category() {
            Some(selected) => category == Some(selected),
            None => !stream.starts_with('$'),
        }
    }

    /// Finds the values that these projections need of an event. The cost is proportional to the
    /// size of the event.
    pub fn scan<'a>(
        projections: impl IntoIterator<Item = &'a Inline>,
        event: InlineEvent<'a>,
    ) -> ScannedEvent<'a> {
        let pointers = projections.into_iter().filter_map(|projection| {
            let handler = projection.handler(event.stream, event.category, event.event_type)?;
            Some(projection.key.iter().chain(handler.pointers()))
        });
        ScannedEvent::new(event, pointers.flatten())
    }

    /// Returns the partition of an event. `None` if its key is missing, too long, or neither text
    /// nor number.
    ///
    /// # Panics
    /// If the projection does not select the event, or the event was not scanned for it.
    pub fn partition(&self, event: &ScannedEvent<'_>) -> Option<Partition> {
        match &self.key {
            None => Some(Partition::root()),
            Some(key) => Partition::new(event.find(key)?.into_name()?).ok(),
        }
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_bytes(out, self.text.as_bytes());
    }

    pub(super) fn read(input: &mut Input) -> Result<Inline, DecodeError> {
        Inline::parse(&input.text()?).map_err(|_| DecodeError::Invalid("invalid inline projection"))
    }
}

impl Handler {
    fn parse(json: &str) -> Result<Handler, String> {
        if json == r#""remove""# {
            return Ok(Handler { operations: None });
        }
        let usage = r#"expected "remove", or one of set, set_once, add, min and max for each field: {"n": {"add": 1}}"#;
        let fields: BTreeMap<String, BTreeMap<Operator, &RawValue>> =
            annals_json::from_str(json).map_err(|_| usage)?;
        if fields.len() > OPERATIONS_MAX {
            return Err(format!(
                "an event type must not have more than {OPERATIONS_MAX} operations"
            ));
        }
        let mut operations = Vec::new();
        for (field, mut given) in fields {
            if given.len() != 1 {
                return Err(usage.to_owned());
            }
            let (operator, value) = given.pop_first().expect("there is exactly one operator");
            let value = Scalar::new(value.get())
                .ok_or("a value must be a pointer, a number, a string, true, false or null")?;
            let operand = match value.text().filter(|text| text.starts_with('/')) {
                Some(pointer) => Operand::Of(Pointer::parse(&pointer)?),
                None if operator == Operator::Add && !value.is_number() => {
                    return Err(format!(
                        "{field}: add takes a number, or a pointer such as /data/amount"
                    ));
                }
                None => Operand::Literal(value),
            };
            operations.push((field, operator, operand));
        }
        Ok(Handler {
            operations: Some(operations),
        })
    }

    fn pointers(&self) -> impl Iterator<Item = &Pointer> {
        self.operations
            .iter()
            .flatten()
            .filter_map(|(_, _, operand)| match operand {
                Operand::Of(pointer) => Some(pointer),
                Operand::Literal(_) => None,
            })
    }

    /// Folds an event into its partition's document. Returns the number of operations that did
    /// nothing because a value is missing, is of another type, or does not fit.
    ///
    /// # Panics
    /// If the event was not scanned for the projection of this handler.
    pub fn fold(&self, document: &mut Document, event: &ScannedEvent<'_>) -> u64 {
        let Some(operations) = &self.operations else {
            *document = Document::default();
            return 0;
        };
        let mut missed = 0;
        for (field, operator, operand) in operations {
            let value = match operand {
                Operand::Literal(value) => Some(value.clone()),
                Operand::Of(pointer) => event.find(pointer),
            };
            let applied = value.and_then(|value| document.apply(field, *operator, value));
            if applied.is_none() {
                missed += 1;
            }
        }
        missed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Position, Timestamp};

    fn event(data: &str) -> InlineEvent<'_> {
        InlineEvent {
            stream: "order-1",
            category: Some("order"),
            revision: 3,
            position: Position::new(9),
            event_type: "A",
            created: Timestamp::default(),
            created_by: Some("ada"),
            data: data.as_bytes(),
            metadata: br#"{"by":"ann"}"#,
        }
    }

    /// Returns the document after events with these data, and the operations that did nothing.
    fn folded(operations: &str, data: &[&str]) -> (String, u64) {
        let inline = Inline::parse(&format!(r#"{{"inline":{{"on":{{"A":{operations}}}}}}}"#))
            .expect("valid");
        let mut document = Document::default();
        let mut missed = 0;
        for data in data {
            let scanned = Inline::scan([&inline], event(data));
            missed += inline
                .handler("order-1", Some("order"), "A")
                .expect("selected")
                .fold(&mut document, &scanned);
            assert_eq!(Document::decode(&document.encode()), document);
        }
        (
            String::from_utf8(document.encode().to_vec()).expect("JSON"),
            missed,
        )
    }

    #[test]
    fn behaviour_105_sums_are_exact_for_integers_and_ieee_754_otherwise() {
        let sum = |data: &[&str]| folded(r#"{"n":{"add":"/data"}}"#, data);
        assert_eq!(sum(&["0.1"; 10]), (r#"{"n":0.9999999999999999}"#.into(), 0));
        assert_eq!(
            sum(&["9007199254740992", "1"]),
            (r#"{"n":9007199254740993}"#.into(), 0)
        );
        assert_eq!(
            sum(&["9223372036854775807", "1"]),
            (r#"{"n":9.223372036854776e18}"#.into(), 0)
        );
        assert_eq!(
            sum(&["1e308", "1e308", "1e999"]),
            (r#"{"n":1e308}"#.into(), 2)
        );
        assert_eq!(
            sum(&["2", r#""3""#, "", "null", "{}", "4 x"]),
            (r#"{"n":2}"#.into(), 5)
        );
    }

    #[test]
    fn each_operator_keeps_its_value() {
        let all = r#"{"a":{"set_once":"/data"},"b":{"set":"/data"},"c":{"min":"/data"},"d":{"max":"/data"}}"#;
        assert_eq!(
            folded(all, &["9", "-1.5", "10", "3"]),
            (r#"{"a":9,"b":3,"c":-1.5,"d":10}"#.into(), 0)
        );
        assert_eq!(
            folded(all, &[r#""b""#, r#""c""#, "1"]),
            (r#"{"a":"b","b":1,"c":"b","d":"c"}"#.into(), 2)
        );
    }

    #[test]
    fn pointers_lead_into_data_metadata_and_the_event() {
        let data = [r#"{"a/b":[1,{"c":true}],"x":1,"x":2,"half":"\ud800"}"#];
        let found = |pointer: &str| folded(&format!(r#"{{"v":{{"set":"{pointer}"}}}}"#), &data).0;
        assert_eq!(found("/data/a~1b/1/c"), r#"{"v":true}"#);
        assert_eq!(found("/data/x"), r#"{"v":2}"#);
        assert_eq!(found("/metadata/by"), r#"{"v":"ann"}"#);
        assert_eq!(found("/streamId"), r#"{"v":"order-1"}"#);
        assert_eq!(found("/position"), r#"{"v":9}"#);
        assert_eq!(found("/createdBy"), r#"{"v":"ada"}"#);
        assert_eq!(found("/created"), r#"{"v":"1970-01-01T00:00:00.0000000Z"}"#);
        for nothing in [
            "/data/a~1b",
            "/data/a~1b/2",
            "/data/x/y",
            "/data/none",
            "/data/half",
        ] {
            assert_eq!(found(nothing), "{}", "{nothing}");
        }
    }

    #[test]
    fn a_document_does_not_grow_beyond_its_limit() {
        let long = format!("{:?}", "x".repeat(3_000));
        let (document, missed) = folded(
            r#"{"a":{"set":"/data"},"b":{"set":"/data"}}"#,
            &[&long, &long],
        );
        assert_eq!((document, missed), (format!(r#"{{"a":{long}}}"#), 2));
    }

    #[test]
    fn events_are_selected_by_category_and_type_and_partitioned_by_their_key() {
        let inline =
            Inline::parse(r#"{"inline":{"category":"order","key":"/data","on":{"A":"remove"}}}"#)
                .expect("valid");
        assert!(inline.handler("order-1", Some("order"), "A").is_some());
        assert!(
            inline
                .handler("orders-1", Some("orders"), "A")
                .or(inline.handler("order", None, "A"))
                .or(inline.handler("order-1", Some("order"), "B"))
                .is_none()
        );
        let name = |data| {
            let partition = inline.partition(&Inline::scan([&inline], event(data)));
            partition.map(|partition| partition.as_str().to_owned())
        };
        assert_eq!(
            [r#""a\u0062""#, "42", "true"].map(name),
            [Some("ab".into()), Some("42".into()), None]
        );
    }

    #[test]
    fn a_wrong_definition_is_rejected_with_the_reason() {
        for (inline, why) in [
            (r#"{"on":{}}"#, "at least one"),
            (r#"{"on":{"A":{"n":{"mul":2}}}}"#, "A: expected"),
            (r#"{"on":{"A":{"n":{"add":1,"set":2}}}}"#, "A: expected"),
            (
                r#"{"on":{"A":{"n":{"add":"data/x"}}}}"#,
                "add takes a number",
            ),
            (r#"{"on":{"A":{"n":{"set":[]}}}}"#, "a value must be"),
            (r#"{"on":{"A":"remove"},"columns":{}}"#, "at least one"),
            (
                r#"{"on":{"A":"remove"},"indexes":null}"#,
                "indexes: expected",
            ),
            (r#"{"key":"/customer","on":{"A":"remove"}}"#, "/customer"),
            (
                r#"{"stream":"a","on":{"A":"remove"}}"#,
                "unknown field `stream`",
            ),
        ] {
            let error = Inline::parse(&format!(r#"{{"inline":{inline}}}"#))
                .expect_err(inline)
                .to_string();
            assert!(error.contains(why), "{error}");
        }
    }
}
