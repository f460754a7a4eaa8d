//! Selects events and transforms them into what a target receives. It is deterministic: every worker produces the
//! same result for the same event.

mod erasure;

use std::borrow::Cow;
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use annals_client::connectors::ConnectorMark;
use annals_client::event_json::EventJson;
use annals_client::{Filter, Recorded};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use chrono::{DateTime, SecondsFormat, Utc};
use jaq_json::Val;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use serde_json::value::{RawValue, to_raw_value};

use crate::definition::{
    BodyFormat, FilesSettings, LogSource, MessageShape, SqlRule, TargetSettings,
};
use crate::expression::{JqExpression, JqInput};
use crate::json::as_json;
use crate::targets::JsonbFit;

/// An estimate of the memory that an event needs besides its content.
const OVERHEAD_BYTES: usize = 400;

/// The names of a message's headers, in the order of their values: see [`header_lines`].
pub(crate) type HeaderNames = [&'static str; 9];
/// The names for all protocols except Kafka, whose CloudEvents binding has another prefix.
pub(crate) const HEADER_NAMES: HeaderNames = [
    "ce-specversion",
    "ce-id",
    "ce-type",
    "ce-source",
    "ce-time",
    "ce-sequence",
    "annals-position",
    "content-type",
    "annals-created-by",
];
pub(crate) const KAFKA_HEADER_NAMES: HeaderNames = [
    "ce_specversion",
    "ce_id",
    "ce_type",
    "ce_source",
    "ce_time",
    "ce_sequence",
    "annals-position",
    "content-type",
    "annals-created-by",
];
/// The capacity that the header values of most messages fit into.
const HEADER_BYTES_TYPICAL: usize = 224;

/// An event that was mapped for a target. The fields for other kinds of target are empty.
pub(crate) struct Outbound {
    pub(crate) kind: OutboundKind,
    pub(crate) event: Recorded,
    /// The checkpoint that is reached when this event is done.
    pub(crate) mark: ConnectorMark,
    /// The error of an expression that has failed. Such an event is parked without being sent to the target.
    pub(crate) mapping_error: Option<String>,

    /// For messages: the key, subject or routing key.
    pub(crate) key: String,
    pub(crate) body: Bytes,
    pub(crate) content_type: &'static str,
    /// The values of the headers, one on each line. A target reads them with [`Outbound::headers`].
    pub(crate) header_lines: Bytes,

    /// For PostgreSQL: the index and the arguments of each rule that applies. `on_erase` follows the last rule.
    pub(crate) rule_arguments: Vec<(usize, Vec<Val>)>,
    /// The approximate memory of those arguments, which can be many times that of their text.
    argument_bytes: usize,
    /// For PostgreSQL without rules: how the data can be stored as `jsonb`.
    pub(crate) data_fit: JsonbFit,

    /// For files: the values of the columns that the definition adds, ordered by name.
    pub(crate) columns: Vec<Val>,
    /// For files: the columns that are null because their values could not be computed or converted, and why.
    pub(crate) column_errors: Option<String>,
}

/// The purpose of an [`Outbound`]. The events of one write have the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutboundKind {
    /// It delivers an event.
    Event,
    /// It runs `on_erase` for an event: a statement or a message.
    Erasure,
    /// It runs `on_erase` for an event: a record without a value, or a blank document.
    Tombstone,
}

/// The mapping of one sink.
#[derive(Clone, Copy)]
pub(crate) struct EventMapping<'a> {
    pub(crate) source: &'a LogSource,
    pub(crate) target: &'a TargetSettings,
    /// The id of the cluster, which is part of the `source` of a CloudEvent.
    pub(crate) cluster: &'a str,
}

/// The name of a field of the input, and the function that computes its value.
type InputField = (&'static str, fn(&Recorded) -> Val);

/// The fields that expressions see besides `data` and `metadata`.
const ENVELOPE: [InputField; 7] = [
    ("id", |event| event.id.to_string().into()),
    ("stream", |event| event.stream.clone().into()),
    ("revision", |event| Val::from(event.revision as usize)),
    ("position", |event| Val::from(event.position as usize)),
    ("type", |event| event.event_type.clone().into()),
    ("created", |event| created(event).into()),
    ("createdBy", |event| {
        event.created_by.clone().map_or(Val::Null, Val::from)
    }),
];

/// The expressions for a larger event can take seconds, so the runtime first moves its other tasks to another thread.
const INLINE_EVENT_BYTES: usize = 64 * 1024;

/// The input of the expressions for one event. The event is only parsed if an expression may read its content.
struct LazyInput<'a> {
    event: &'a Recorded,
    whole: OnceCell<JqInput>,
}

impl<'a> LazyInput<'a> {
    fn new(event: &'a Recorded) -> Self {
        LazyInput {
            event,
            whole: OnceCell::new(),
        }
    }

    /// Returns a document with at least the fields that an expression may read.
    fn for_expression(&self, expression: &JqExpression) -> Cow<'_, JqInput> {
        let reads_content = expression.may_read("data") || expression.may_read("metadata");
        if reads_content || self.whole.get().is_some() {
            return Cow::Borrowed(self.whole.get_or_init(|| input(self.event)));
        }
        let fields = ENVELOPE
            .iter()
            .filter(|(name, _)| expression.may_read(name))
            .map(|(name, value_of)| (*name, value_of(self.event)));
        Cow::Owned(JqInput::of_fields(fields))
    }
}

impl LogSource {
    /// Returns a server-side filter that matches a superset of the selected events.
    pub(crate) fn filter(&self) -> Filter {
        let prefixes: Vec<_> = self
            .selection
            .prefixes
            .iter()
            .chain(&self.stream)
            .cloned()
            .collect();
        if !prefixes.is_empty() {
            Filter::StreamPrefix(prefixes)
        } else if !self.types.is_empty() {
            Filter::TypePrefix(self.types.clone())
        } else {
            Filter::StreamRegex("^[^$]".to_owned())
        }
    }

    /// True if the event's stream and type are selected. This does not evaluate `where`.
    pub(crate) fn selects(&self, event: &Recorded) -> bool {
        self.selection.selects(&event.stream, &event.event_type)
            && !self.is_in_longer_category(&event.stream)
    }
}

impl EventMapping<'_> {
    /// Maps an event. Returns `None` if it is filtered out.
    pub(crate) fn map(&self, mut event: Recorded, mark: ConnectorMark) -> Option<Outbound> {
        if !self.source.selects(&event) {
            return None;
        }

        // The bytes are slices of a receive buffer. Copy them, so that one event does not keep all of it in memory.
        event.data = event.data.to_vec().into();
        event.metadata = event.metadata.to_vec().into();

        let is_large = event.data.len() + event.metadata.len() > INLINE_EVENT_BYTES;
        let mut outbound = Outbound::new(event, mark);
        let evaluated = if is_large {
            tokio::task::block_in_place(|| self.evaluate(&mut outbound))
        } else {
            self.evaluate(&mut outbound)
        };
        match evaluated {
            Ok(true) => {}
            Ok(false) => return None,
            Err(reason) => outbound.mapping_error = Some(reason),
        }
        Some(outbound)
    }

    /// Evaluates the expressions, and fills in the fields for the target. Returns false if the event is filtered out.
    fn evaluate(&self, outbound: &mut Outbound) -> Result<bool, String> {
        let event = &outbound.event;
        let input = LazyInput::new(event);

        if let Some(condition) = &self.source.r#where
            && !condition.is_true(&input.for_expression(condition))?
        {
            return Ok(false);
        }

        match self.target {
            // Without rules, every event is inserted into one table.
            TargetSettings::Postgres(postgres) if postgres.on.is_empty() => {
                outbound.data_fit = json_data(event).map_or(JsonbFit::Impossible, JsonbFit::of);
            }
            // With rules, at least one must apply.
            TargetSettings::Postgres(postgres) => {
                outbound.rule_arguments = rule_arguments(&postgres.on, event, &input)?;
                let rules = outbound.rule_arguments.iter();
                let arguments = rules.flat_map(|(_, arguments)| arguments);
                outbound.argument_bytes = arguments.map(heap_bytes).sum();
                return Ok(!outbound.rule_arguments.is_empty());
            }
            TargetSettings::Files(files) => {
                let (values, errors) = column_values(files, &input);
                outbound.columns = values;
                if !errors.is_empty() {
                    outbound.column_errors = Some(errors.join("; "));
                }
            }
            TargetSettings::Http(_, shape)
            | TargetSettings::Kafka(_, shape)
            | TargetSettings::Nats(_, shape)
            | TargetSettings::Rabbitmq(_, shape) => {
                let MessageShape {
                    key, body, format, ..
                } = shape;
                outbound.key = match key {
                    Some(key) => key.string(&input.for_expression(key))?,
                    None => event.stream.clone(),
                };
                match (body, format) {
                    (Some(body), _) => {
                        let value = body.value(&input.for_expression(body))?;
                        outbound.body = value.to_string().into();
                        outbound.content_type = "application/json";
                    }
                    (None, Some(format)) => {
                        (outbound.body, outbound.content_type) = format.encode(event, self.cluster);
                    }
                    (None, None) => outbound.body = event.data.clone(),
                }
                outbound.header_lines = header_lines(event, self.cluster, outbound.content_type);
            }
        }
        Ok(true)
    }
}

impl BodyFormat {
    /// Returns the body of a message, and its content type.
    fn encode(&self, event: &Recorded, cluster: &str) -> (Bytes, &'static str) {
        match self {
            BodyFormat::Cloudevents => {
                (cloud_event(event, cluster), "application/cloudevents+json")
            }
            BodyFormat::Event => (EventJson::new(event).to_line().into(), "application/json"),
        }
    }
}

/// Returns the index and the arguments of each rule that applies to an event.
fn rule_arguments(
    rules: &[SqlRule],
    event: &Recorded,
    input: &LazyInput<'_>,
) -> Result<Vec<(usize, Vec<Val>)>, String> {
    let mut applicable = Vec::new();
    for (index, rule) in rules.iter().enumerate() {
        let applies = rule
            .r#type
            .as_ref()
            .is_none_or(|event_type| *event_type == event.event_type);
        if !applies {
            continue;
        }
        let mut arguments = Vec::with_capacity(rule.args.len());
        for expression in &rule.args {
            arguments.push(expression.value(&input.for_expression(expression))?);
        }
        applicable.push((index, arguments));
    }
    Ok(applicable)
}

/// Returns the approximate memory that a value refers to.
fn heap_bytes(value: &Val) -> usize {
    // The headers of an allocation, and the least room that a container reserves.
    const STRING_BYTES: usize = 48;
    const ARRAY_BYTES: usize = 96;
    const OBJECT_BYTES: usize = 256;
    let element_bytes = |element: &Val| size_of::<Val>() + heap_bytes(element);
    match value {
        Val::Null | Val::Bool(_) | Val::Num(_) => 0,
        Val::BStr(text) | Val::TStr(text) => STRING_BYTES + text.len(),
        Val::Arr(elements) => ARRAY_BYTES + elements.iter().map(element_bytes).sum::<usize>(),
        Val::Obj(members) => {
            let keys_and_values = members.keys().chain(members.values());
            OBJECT_BYTES + keys_and_values.map(element_bytes).sum::<usize>()
        }
    }
}

/// Returns the values of a file's additional columns, and their errors. Files cannot park an event, so a column that
/// fails is null.
fn column_values(files: &FilesSettings, input: &LazyInput<'_>) -> (Vec<Val>, Vec<String>) {
    let mut values = Vec::with_capacity(files.columns.len());
    let mut errors = Vec::new();
    for (name, column) in &files.columns {
        let computed = column.value.value(&input.for_expression(&column.value));
        match computed.and_then(|value| column.r#type.convert(&value)) {
            Ok(value) => values.push(value),
            Err(reason) => {
                values.push(Val::Null);
                errors.push(format!("{name}: {reason:.200}"));
            }
        }
    }
    (values, errors)
}

impl Outbound {
    /// Returns an event that has not been mapped yet.
    fn new(event: Recorded, mark: ConnectorMark) -> Self {
        let content_type = if event.is_json() {
            "application/json"
        } else {
            "application/octet-stream"
        };
        Outbound {
            kind: OutboundKind::Event,
            event,
            mark,
            mapping_error: None,
            key: String::new(),
            body: Bytes::new(),
            content_type,
            header_lines: Bytes::new(),
            rule_arguments: Vec::new(),
            argument_bytes: 0,
            data_fit: JsonbFit::Impossible,
            columns: Vec::new(),
            column_errors: None,
        }
    }

    /// Returns the name by which operators refer to the event: `revision@stream`.
    pub(crate) fn origin(&self) -> String {
        format!("{}@{}", self.event.revision, self.event.stream)
    }

    /// Returns the approximate size in memory.
    pub(crate) fn bytes(&self) -> usize {
        let content = self.event.data.len().max(self.body.len());
        let mapped = self.header_lines.len() + self.argument_bytes;
        OVERHEAD_BYTES + content + self.event.metadata.len() + mapped
    }

    /// Returns the id by which a receiver can deduplicate. The event's id is not enough, because events in different
    /// streams can have the same id.
    pub(crate) fn delivery_id(&self) -> String {
        let event = &self.event;
        // Receivers store these ids, so this format must never change.
        let name = format!("{}@{}", event.revision, event.stream);
        uuid::Uuid::new_v5(&event.id, name.as_bytes()).to_string()
    }

    /// Returns the message's headers, in ASCII. Each value is a slice of `header_lines`.
    pub(crate) fn headers(&self, names: HeaderNames) -> impl Iterator<Item = (&'static str, &str)> {
        let lines = std::str::from_utf8(&self.header_lines).expect("header values are ASCII");
        names.into_iter().zip(lines.split('\n'))
    }
}

/// Returns the values for [`HeaderNames`], one on each line. They share one allocation. The last one is missing if
/// the event has no author.
fn header_lines(event: &Recorded, cluster: &str, content_type: &str) -> Bytes {
    let mut lines = String::with_capacity(HEADER_BYTES_TYPICAL);
    for (name, value) in attributes(event, cluster) {
        // The other attributes are already printable ASCII.
        let value = if name == "type" {
            percent_encode(&value)
        } else {
            value
        };
        lines.push_str(&value);
        lines.push('\n');
    }
    write!(lines, "{}\n{content_type}", event.position).expect("writing to a string cannot fail");
    if let Some(author) = &event.created_by {
        lines.push('\n');
        lines.push_str(&percent_encode(author));
    }
    lines.into()
}

/// Returns the document that expressions see for an event.
pub(crate) fn input(event: &Recorded) -> JqInput {
    let fields = ENVELOPE.map(|(name, value_of)| (name, value_of(event)));
    JqInput::new(fields, &event.data, Some(&event.metadata))
}

/// Returns the event's creation time in RFC 3339 format, in UTC and with microseconds.
pub(crate) fn created(event: &Recorded) -> String {
    DateTime::<Utc>::from(event.created).to_rfc3339_opts(SecondsFormat::Micros, true)
}

/// Returns the data if its content type is JSON and it is valid.
pub(crate) fn json_data(event: &Recorded) -> Option<&str> {
    if event.is_json() {
        as_json(&event.data)
    } else {
        None
    }
}

/// Returns the whole metadata, with any whitespace around it, if it is JSON.
pub(crate) fn json_metadata(event: &Recorded) -> Option<&str> {
    as_json(&event.metadata)?;
    std::str::from_utf8(&event.metadata).ok()
}

/// Returns the CloudEvents attributes of an event.
fn attributes(event: &Recorded, cluster: &str) -> [(&'static str, String); 6] {
    let source = format!("/annals/{cluster}/{}", percent_encode(&event.stream));
    [
        ("specversion", "1.0".to_owned()),
        ("id", event.id.to_string()),
        ("type", event.event_type.clone()),
        ("source", source),
        ("time", created(event)),
        ("sequence", event.revision.to_string()),
    ]
}

/// Encodes an event in the structured JSON format of CloudEvents.
fn cloud_event(event: &Recorded, cluster: &str) -> Bytes {
    let string = |text: &str| to_raw_value(text).expect("a string can be serialized");
    let mut fields = BTreeMap::new();
    for (name, value) in attributes(event, cluster) {
        fields.insert(name, string(&value));
    }
    fields.insert("subject", string(&event.stream));
    fields.insert("annalsposition", string(&event.position.to_string()));
    if let Some(author) = &event.created_by {
        fields.insert("annalscreatedby", string(author));
    }
    if let Some(metadata) = json_metadata(event) {
        fields.insert("annalsmetadata", string(metadata));
    } else if !event.metadata.is_empty() {
        fields.insert(
            "annalsmetadatabase64",
            string(&STANDARD.encode(&event.metadata)),
        );
    }

    // JSON data is embedded verbatim, so that numbers keep all their digits.
    let json = json_data(event).and_then(|json| RawValue::from_string(json.to_owned()).ok());
    match json {
        Some(json) => fields.insert("data", json),
        None => fields.insert("data_base64", string(&STANDARD.encode(&event.data))),
    };
    serde_json::to_vec(&fields)
        .expect("the keys are strings")
        .into()
}

/// Encodes a header value as the HTTP binding of CloudEvents requires (section 3.1.3.2).
fn percent_encode(text: &str) -> String {
    const ENCODED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');
    utf8_percent_encode(text, ENCODED).to_string()
}

#[cfg(test)]
mod tests {
    use annals_client::connectors;

    use super::*;
    use crate::testing::{event, http_sink, map};

    #[test]
    fn system_streams_are_selected_only_by_name_and_reports_never() {
        let is_selected =
            |source, stream: &str| map(&http_sink(source, ""), event(stream, "{}")).is_some();
        assert!(is_selected("", "order-1"));
        assert!(!is_selected("", "$settings"));
        assert!(is_selected("stream = '$settings'", "$settings"));
        assert!(!is_selected(
            "streams = ['$']",
            &connectors::reports("test")
        ));
        assert!(is_selected("categories = ['order']", "order-1"));
        assert!(!is_selected("categories = ['order']", "orders-1"));
        assert!(!is_selected("types = ['Place']", "order-1"));
    }

    #[test]
    fn a_false_condition_filters_an_event_but_a_failing_one_does_not() {
        let definition = http_sink("where = '.data.urgent'", "");
        assert!(map(&definition, event("order-1", r#"{"urgent": false}"#)).is_none());

        let failed =
            map(&definition, event("order-1", "not JSON")).expect("it is kept to be parked");
        assert!(failed.mapping_error.is_some());
    }

    #[test]
    fn the_size_of_an_event_includes_the_trees_of_its_arguments() {
        let toml = "name = 'test'\n[source]\nfrom = 'start'\n\
                    [target]\nkind = 'postgres'\nurl = 'postgres://db'\non = [{ sql = 'a', args = ['.data'] }]";
        let definition = toml.parse().expect("the definition is valid");
        let data: &str = format!("[{}0]", "[0],".repeat(1_000)).leak();
        let outbound = map(&definition, event("order-1", data)).expect("it is selected");
        assert!(outbound.bytes() > 20 * data.len(), "{}", outbound.bytes());
    }

    #[test]
    fn a_message_defaults_to_the_stream_and_the_data() {
        let order = event("order-1", r#"{"id": 7}"#);
        let plain = map(&http_sink("", ""), order.clone()).expect("it is selected");
        assert_eq!(plain.key, "order-1");
        assert_eq!(plain.body, order.data);

        let shaped = map(&http_sink("", "key = '.data.id'\nbody = '[.type]'"), order)
            .expect("it is selected");
        assert_eq!(shaped.key, "7");
        assert_eq!(shaped.body, r#"["Placed"]"#);
    }

    #[test]
    fn an_expression_has_the_same_result_with_only_the_fields_that_it_reads() {
        let order = event("order-1", r#"{"id": 7, "field": "stream"}"#);
        for (text, is_parsed) in [
            (r#""orders." + .type"#, false),
            (r#""\(.revision)@\(.stream)""#, false),
            ("{id, created, position}", false),
            (".stream | ascii_upcase", false),
            (".type as $type | [$type, .stream]", false),
            (".missing // 1", false),
            (".type.name", false),
            (".data.id", true),
            (".metadata", true),
            (".[.data.field]", true),
            (r#".["ty" + "pe"]"#, true),
            (". as $event | $event.type", true),
            ("keys", true),
            ("length", true),
            ("@json", true),
            ("[.[]]", true),
            ("[..]", true),
            ("del(.data)", true),
            ("if .type then . end", true),
        ] {
            let expression = JqExpression::try_from(text.to_owned()).expect("it is valid");
            let lazy = LazyInput::new(&order);
            let result = expression.value(&lazy.for_expression(&expression));
            assert_eq!(result, expression.value(&input(&order)), "{text}");
            assert_eq!(lazy.whole.get().is_some(), is_parsed, "{text}");
        }
    }

    #[test]
    fn expressions_headers_and_cloud_events_have_the_author() {
        let mut order = event("order-1", "{}");
        let shaped = http_sink("", "body = '[.createdBy]'");
        let outbound = map(&shaped, order.clone()).expect("it is selected");
        assert_eq!(outbound.body, "[null]");

        order.created_by = Some("zoë".to_owned());
        let outbound = map(&shaped, order.clone()).expect("it is selected");
        assert_eq!(outbound.body, r#"["zoë"]"#);
        assert_eq!(
            outbound.headers(HEADER_NAMES).last(),
            Some(("annals-created-by", "zo%C3%AB"))
        );

        let structured: serde_json::Value =
            annals_json::from_slice(&cloud_event(&order, "cluster")).expect("it is JSON");
        assert_eq!(structured["annalscreatedby"], "zoë");
    }

    #[test]
    fn a_message_tells_binary_metadata_from_json() {
        let body = |format: &str, metadata: &'static [u8]| {
            let mut order = event("order-1", "{}");
            order.metadata = Bytes::from_static(metadata);
            let definition = http_sink("", &format!("format = '{format}'"));
            let outbound = map(&definition, order).expect("it is selected");
            annals_json::tree(&outbound.body).expect("it is JSON")
        };
        let binary = b"\xff\x00";
        let json = br#"{"base64":"/wA="}"#;
        assert_eq!(body("event", binary)["metadataBase64"], "/wA=");
        assert_eq!(body("event", json)["metadata"]["base64"], "/wA=");
        assert_eq!(body("cloudevents", binary)["annalsmetadatabase64"], "/wA=");
        assert_eq!(
            body("cloudevents", json)["annalsmetadata"],
            r#"{"base64":"/wA="}"#
        );
    }

    #[test]
    fn headers_are_ascii() {
        let mut order = event("größe\n1", "{}");
        order.event_type = "100%\n".to_owned();
        let outbound = map(&http_sink("", ""), order).expect("it is selected");
        let expected = [
            ("ce-specversion", "1.0"),
            ("ce-id", "00000000-0000-0000-0000-000000000000"),
            ("ce-type", "100%25%0A"),
            ("ce-source", "/annals/cluster/gr%C3%B6%C3%9Fe%0A1"),
            ("ce-time", "1970-01-01T12:00:00.000000Z"),
            ("ce-sequence", "0"),
            ("annals-position", "1"),
            ("content-type", "application/json"),
        ];
        assert_eq!(Vec::from_iter(outbound.headers(HEADER_NAMES)), expected);
        assert_eq!(
            HEADER_NAMES.map(|name| name.replace("ce-", "ce_")),
            KAFKA_HEADER_NAMES
        );
    }
}
