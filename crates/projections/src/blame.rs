//! Describes the failure of an event, and decides whether the script or the event is to blame.
//!
//! A faulty script should stop, so that it can be fixed without losing events. But any account can append an event
//! that no script could handle, and that must not stop a projection for everyone. Such an event is *rejected*: it gets
//! a dead letter and is omitted, and the projection reports that its states are incomplete.
//!
//! # Invariants
//! - The decision follows from the kind of the failure, never from the text of an error.
//! - The script is to blame for an error that it throws for an ordinary event.
//! - A stream that the script names literally is the script's choice, so it is the script's fault if that stream
//!   cannot be written. Other targets may come from the event. The same holds for an invalid type or tag.
//! - A forbidden type or tag is the script's fault, unless the event supplies all of it. A missing permission
//!   usually affects every event, and rejecting them all would look like progress.
//!
//! # Limitations
//! - Values are compared, not traced. An event that happens to contain a name which the script has computed is
//!   blamed for it.

use annals_json::nesting_levels;
use annals_projector::messages::{Event, Problem, ProblemKind, Source};

/// An event with more bytes than this is blamed for exceeding a limit. It takes 20 kB to list more items than a
/// handler may emit events.
const ORDINARY_BYTES_MAX: usize = 16 * 1024;
/// An event whose JSON is nested more deeply than this is blamed for an exception or an exceeded limit. A state may
/// have twice as many levels.
const ORDINARY_LEVELS_MAX: usize = 32;

/// The number of prefixes of a stream name that are searched for in an event.
const PREFIXES_MAX: usize = 8;

/// The script functions whose first argument is the stream to write to.
const EMITTERS: [&str; 3] = ["emit", "linkTo", "linkStreamTo"];

/// The outcome of folding or committing a batch. A failed event is an expected outcome, not an error.
#[derive(Debug)]
#[must_use]
pub(crate) enum BatchOutcome<T> {
    /// The batch, or a prefix of it, has succeeded.
    Done(T),
    /// One event has failed, and the batch has had no effect.
    EventFailed(EventFailure),
}

/// The failure of one event: in the engine, while the step is built, or when the log rejects the step.
#[derive(Clone, Debug)]
pub(crate) struct EventFailure {
    /// The message for users. It may quote the event.
    pub(crate) reason: String,
    pub(crate) kind: FailureKind,
    /// True if a deterministic script has read the clock or a random number before it failed.
    pub(crate) has_used_chance: bool,
    /// The index of the event in its batch. `None` if it is unknown: the log rejects a step as a whole.
    index: Option<usize>,
}

/// The kind of an event's failure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// The projection is misconfigured. For example, it emits without being allowed to.
    Setup,
    /// A write to this stream exceeded a limit on loops. `None` for results and other bookkeeping.
    Loop(Option<String>),
    /// The script threw an error, or passed a value of the wrong type.
    Thrown,
    /// A limit on time, memory or size was exceeded.
    Limit,
    /// The event cannot be parsed, has no data for a script that reads it, or leads to a partition name, a list
    /// of tags or a link that is invalid.
    Input,
    /// The script chose this invalid type or tag, or linked to this stream, which its owner may not read.
    Name(String),
    /// This stream cannot be written. `None` if the script passed a value that is not a stream name.
    Target(Option<String>),
    /// This type or tag is reserved, or the owner may not use it.
    TypeOrTag(String),
}

impl EventFailure {
    pub(crate) fn new(kind: FailureKind, reason: impl Into<String>) -> EventFailure {
        EventFailure {
            reason: reason.into(),
            kind,
            has_used_chance: false,
            index: None,
        }
    }

    /// Returns the failure to write to a stream.
    pub(crate) fn target(stream: &str, reason: String) -> EventFailure {
        EventFailure::new(FailureKind::Target(Some(stream.to_owned())), reason)
    }

    /// Returns the failure for a problem that an engine has reported.
    pub(crate) fn from_problem(problem: &Problem, may_emit: bool) -> EventFailure {
        let kind = match problem.kind() {
            ProblemKind::Script => FailureKind::Thrown,
            ProblemKind::Emitting if may_emit => FailureKind::Limit,
            ProblemKind::Emitting | ProblemKind::Empty => FailureKind::Setup,
            ProblemKind::Time | ProblemKind::Memory | ProblemKind::State => FailureKind::Limit,
            ProblemKind::Partition | ProblemKind::Input => FailureKind::Input,
            ProblemKind::Target => FailureKind::Target(None),
        };
        EventFailure::new(kind, problem.to_string())
    }

    /// Attributes the failure to the event with this index in its batch.
    pub(crate) fn at(self, index: usize) -> EventFailure {
        EventFailure {
            index: Some(index),
            ..self
        }
    }

    /// Returns how many events to try next after a batch of `batch_len` has failed. 0 means that the first
    /// event is the failed one. If the index is unknown, repeated halving finds the event.
    pub(crate) fn shorter_batch(&self, batch_len: usize) -> usize {
        self.index.unwrap_or(batch_len / 2)
    }

    /// Returns true if the event is to blame, and false if the script is.
    pub(crate) fn is_due_to(&self, event: &Event, script: &str, source: &Source) -> bool {
        match &self.kind {
            FailureKind::Setup | FailureKind::Loop(None) => false,
            FailureKind::Input => true,
            // Copying or serializing a deep value overflows the stack, which is an ordinary exception.
            FailureKind::Thrown => is_deeply_nested(event),
            FailureKind::Limit => is_large(event) || is_deeply_nested(event),
            // The event has named a stream or a category that the projection reads, for example as a reply address.
            FailureKind::Loop(Some(stream)) => {
                !is_literal_target(script, stream) && supplies_prefix(event, stream)
            }
            // An invalid name can come from the event only if the script computes some target.
            FailureKind::Target(None) => literal_targets(script).contains(&None),
            FailureKind::Target(Some(stream)) => {
                let is_result_stream = source.result_stream.as_ref() == Some(stream);
                !is_result_stream && !is_literal_target(script, stream)
            }
            FailureKind::Name(name) => !has_literal(script, name),
            FailureKind::TypeOrTag(name) => supplies(event, name) && !has_literal(script, name),
        }
    }
}

fn link_metadata(event: &Event) -> &[u8] {
    event.link_metadata.as_deref().unwrap_or_default()
}

fn is_large(event: &Event) -> bool {
    let bytes = event.data.len() + event.metadata.len() + link_metadata(event).len();
    bytes > ORDINARY_BYTES_MAX
}

fn is_deeply_nested(event: &Event) -> bool {
    let is_deep = |json: &[u8]| nesting_levels(json) > ORDINARY_LEVELS_MAX;
    let has_deep_data = event.is_json && is_deep(&event.data);
    has_deep_data || is_deep(&event.metadata) || is_deep(link_metadata(event))
}

/// Returns true if a script can have taken a name unchanged from an event.
fn supplies(event: &Event, name: &str) -> bool {
    let is_property =
        event.r#type == name || event.stream == name || event.category.as_deref() == Some(name);
    is_property || mentions(event, name, Keys::Included)
}

/// Determines whether a search for a string finds the keys of objects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    Included,
    Excluded,
}

/// Returns true if an event's data, its metadata or that of its link has a JSON string that decodes to a name.
fn mentions(event: &Event, name: &str, keys: Keys) -> bool {
    let parts: [&[u8]; 3] = [&event.data, &event.metadata, link_metadata(event)];
    parts
        .into_iter()
        .any(|part| has_string(&String::from_utf8_lossy(part), name, keys))
}

fn has_string(mut json: &str, name: &str, keys: Keys) -> bool {
    while let Some((quoted, rest)) = next_string(json) {
        let is_name = match annals_json::from_str::<String>(quoted) {
            Ok(decoded) => decoded == name,
            // The engine replaces half a surrogate pair, which cannot be decoded here.
            Err(_) => name.contains(char::REPLACEMENT_CHARACTER),
        };
        if is_name && (keys == Keys::Included || !rest.trim_start().starts_with(':')) {
            return true;
        }
        json = rest;
    }
    false
}

/// Returns the first string in JSON, with its quotes, and the text after it.
fn next_string(json: &str) -> Option<(&str, &str)> {
    let from_quote = &json[json.find('"')?..];
    let mut is_escaped = false;
    for (at, byte) in from_quote.bytes().enumerate().skip(1) {
        if byte == b'"' && !is_escaped {
            return Some(from_quote.split_at(at + 1));
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    None
}

/// Returns true if an event contains the name of a stream, or its start up to a separator. The start decides the
/// category. An event that supplies only the end, such as an id, has not chosen where the stream is read.
fn supplies_prefix(event: &Event, stream: &str) -> bool {
    let separators = stream.match_indices(|letter: char| !letter.is_alphanumeric());
    let ends = separators.map(|(at, _)| at).filter(|at| *at > 0);
    ends.take(PREFIXES_MAX)
        .chain([stream.len()])
        .any(|end| mentions(event, &stream[..end], Keys::Excluded))
}

fn is_literal_target(script: &str, stream: &str) -> bool {
    literal_targets(script).contains(&Some(stream))
}

/// Returns true if a script contains a name in quotes.
fn has_literal(script: &str, name: &str) -> bool {
    let is_quoted_with = |quote: &char| script.contains(&format!("{quote}{name}{quote}"));
    ['\'', '"', '`'].iter().any(is_quoted_with)
}

/// Returns the target of each call to one of the [`EMITTERS`], or `None` for a target that is computed.
/// This is a textual heuristic, not a parser.
fn literal_targets(script: &str) -> Vec<Option<&str>> {
    let mut targets = Vec::new();
    for function in EMITTERS {
        for (start, _) in script.match_indices(function) {
            let after_name = script[start + function.len()..].trim_start();
            if let Some(arguments) = after_name.strip_prefix('(') {
                targets.push(leading_literal(arguments.trim_start()));
            }
        }
    }
    targets
}

/// Returns the first of these arguments if it is a single string literal without interpolation.
fn leading_literal(arguments: &str) -> Option<&str> {
    let quote = arguments.chars().next()?;
    if !matches!(quote, '\'' | '"' | '`') {
        return None;
    }
    let (literal, rest) = arguments[1..].split_once(quote)?;
    let is_whole_argument = rest.trim_start().starts_with(',');
    if literal.contains("${") || !is_whole_argument {
        return None;
    }
    Some(literal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::event_at;

    const SCRIPT: &str = "emit('fixed', 'T', {}); emit(e.data.replyTo, 'T', {})";

    fn blames_event(kind: FailureKind, data: &str) -> bool {
        let event = Event {
            data: data.to_owned().into(),
            ..event_at(1)
        };
        EventFailure::new(kind, "").is_due_to(&event, SCRIPT, &Source::default())
    }

    fn nested(levels: usize) -> String {
        "[".repeat(levels) + &"]".repeat(levels)
    }

    #[test]
    fn only_a_literal_first_argument_is_a_fixed_target() {
        let script = "emit ( 'a' , 'T', {}); linkTo(\"b-\" + x, e); linkTo(`c-${x}`, e); linkStreamTo(`d`, 'e') // emits";
        assert_eq!(literal_targets(script), [Some("a"), None, None, Some("d")]);

        let is_events_fault = |stream: &str| {
            let failure = EventFailure::target(stream, String::new());
            failure.is_due_to(&Event::default(), script, &Source::default())
        };
        assert_eq!(["a", "b-1", "T"].map(is_events_fault), [false, true, true]);
    }

    #[test]
    fn an_event_is_to_blame_only_for_a_forbidden_type_or_tag_that_it_supplies() {
        let denied = |name: &str| FailureKind::TypeOrTag(name.to_owned());
        assert!(blames_event(denied("Paid"), r#"{"kind":"Paid"}"#));
        assert!(!blames_event(denied("Computed"), "{}"));
        assert!(!blames_event(denied("course:7"), r#"{"course":"7"}"#));
        assert!(!blames_event(denied("T"), r#"{"kind":"T"}"#));

        let index_as_target = FailureKind::Target(Some("$et-T".to_owned()));
        assert!(blames_event(index_as_target, "{}"));
    }

    #[test]
    fn an_event_supplies_a_name_in_any_spelling_and_any_part() {
        let denied = |name: &str| FailureKind::TypeOrTag(name.to_owned());
        for data in [
            r#"{"kind":"P\u0061id"}"#,
            r#"{"Paid":1}"#,
            r#"["\"","\\","Paid"]"#,
        ] {
            assert!(blames_event(denied("Paid"), data), "{data}");
        }
        assert!(!blames_event(denied("Paid"), r#"["a\"Paid"]"#));
        assert!(blames_event(denied("Paid\u{fffd}"), r#"["Paid\ud800"]"#));

        // These are the type and the stream of the event.
        assert!(blames_event(denied("Placed"), "{}"));
        assert!(blames_event(denied("order-1"), "{}"));

        let linked = Event {
            link_metadata: Some(r#"{"kind":"Paid"}"#.into()),
            ..event_at(1)
        };
        assert!(supplies(&linked, "Paid"));
    }

    #[test]
    fn the_script_is_to_blame_for_an_invalid_name_that_it_spells_out() {
        assert!(!blames_event(FailureKind::Name("fixed".to_owned()), "{}"));
        assert!(blames_event(FailureKind::Name("computed".to_owned()), "{}"));
    }

    #[test]
    fn the_script_is_to_blame_for_an_ordinary_event() {
        for kind in [FailureKind::Setup, FailureKind::Thrown, FailureKind::Limit] {
            assert!(!blames_event(kind, &nested(ORDINARY_LEVELS_MAX)));
        }
        assert!(blames_event(FailureKind::Input, "{}"));
    }

    #[test]
    fn a_deep_event_is_to_blame_for_an_exception_or_a_limit() {
        let deep = nested(ORDINARY_LEVELS_MAX + 1);
        assert!(blames_event(FailureKind::Thrown, &deep));
        assert!(blames_event(FailureKind::Limit, &deep));
        assert!(!blames_event(FailureKind::Setup, &deep));
    }

    #[test]
    fn a_large_event_is_to_blame_only_for_a_limit() {
        let large = "1".repeat(ORDINARY_BYTES_MAX + 1);
        assert!(blames_event(FailureKind::Limit, &large));
        assert!(!blames_event(FailureKind::Limit, &large[1..]));
        assert!(!blames_event(FailureKind::Thrown, &large));
    }

    #[test]
    fn an_event_is_to_blame_for_a_loop_only_through_a_stream_that_it_chose() {
        let loop_through = |stream: &str| FailureKind::Loop(Some(stream.to_owned()));
        assert!(blames_event(
            loop_through("inbox"),
            r#"{"replyTo":"inbox"}"#
        ));
        assert!(blames_event(loop_through("a_b-1"), r#"{"category":"a_b"}"#));
        assert!(!blames_event(loop_through("order-7"), r#"{"order" : "7"}"#));
        assert!(!blames_event(
            loop_through("inbox"),
            r#"{"replyTo":"inbox-2"}"#
        ));
        assert!(!blames_event(
            loop_through("fixed"),
            r#"{"replyTo":"fixed"}"#
        ));
    }

    #[test]
    fn a_failed_batch_is_cut_before_the_event_or_halved() {
        let unknown = EventFailure::new(FailureKind::Limit, "");
        assert_eq!(unknown.shorter_batch(9), 4);
        assert_eq!(unknown.shorter_batch(1), 0);
        assert_eq!(unknown.clone().at(7).shorter_batch(9), 7);
        assert_eq!(unknown.at(0).shorter_batch(9), 0);
    }
}
