//! Reads the events for `annals projection test`, from a file.
//!
//! The selection rules are in [`annals_projector::selection`], which the server also uses.

use std::collections::HashMap;

use annals_backup::history::{TOMBSTONE, TOMBSTONE_TYPE, conventions_in};
use annals_backup::line;
use annals_client::conventions::{CategoryRule, Conventions};
use annals_client::system_streams::{
    ERASED_EVENT_TYPE, SCAVENGED_EVENT_TYPE, StreamKind, is_hidden_from_projections, kind_of,
};
use annals_projector::messages::{Event, EventKind, Link, Source};
use annals_projector::selection::Selection;
use serde::Deserialize;
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::failure::Failure;

const LINK: &str = "$>";

/// Returns the event as the script receives it, or `None` if the script does not receive it.
fn choose(source: &Source, conventions: &Conventions, event: Event) -> Option<Event> {
    let rule = conventions.category();
    let is_absent = event.r#type == ERASED_EVENT_TYPE || event.r#type == SCAVENGED_EVENT_TYPE;
    if is_hidden_from_projections(&event.stream) || is_absent {
        return None;
    }
    if source.handles_deletions
        && let Some((stream, kind)) = deletion(&event)
    {
        if !source.selects_deletion_of(rule, &stream) {
            return None;
        }
        return Some(Event {
            stream,
            kind: kind.into(),
            ..event
        });
    }

    let found_in = event.category_stream.as_ref().unwrap_or(&event.stream);
    match source.select(rule, &event.stream, &event.r#type, found_in) {
        Selection::Excluded => return None,
        // Unlike the server, a test run keeps these, so that its output lists the events that have no handler.
        Selection::OtherCategory | Selection::NoHandler | Selection::Selected => {}
    }
    let category = if source.categories.is_empty() {
        None
    } else {
        rule.category_of(found_in).map(str::to_owned)
    };
    let correlation_key = conventions.custom_correlation_key().map(str::to_owned);
    Some(Event {
        category,
        correlation_key,
        ..event
    })
}

/// If an event marks a stream as deleted, returns that stream and the kind of deletion.
fn deletion(event: &Event) -> Option<(String, EventKind)> {
    #[derive(Deserialize)]
    struct Metadata {
        #[serde(rename = "$tb")]
        truncate_before: u64,
    }
    if event.r#type == TOMBSTONE_TYPE {
        return Some((event.stream.clone(), EventKind::Tombstoned));
    }
    let described = event.stream.strip_prefix("$$")?;
    let Metadata { truncate_before } = annals_json::from_slice(&event.data).ok()?;
    (truncate_before == TOMBSTONE).then(|| (described.to_owned(), EventKind::SoftDeleted))
}

/// Returns at most `limit` events that a script selects from lines of JSON. The default naming
/// conventions apply, unless a line sets others, as in an export.
///
/// # Errors
/// A line is not a valid event. The message includes its number. Or no stream can have a category
/// of the script, or the script would get a projection's link without its metadata.
pub(super) fn from_lines(text: &str, source: &Source, limit: usize) -> Result<Vec<Event>, Failure> {
    let mut conventions = Conventions::default();
    let mut lengths = HashMap::new();
    let mut earlier: HashMap<String, Event> = HashMap::new();
    let mut events = Vec::new();
    let mut has_unnamed_link = false;
    let mut first_skipped_link = None;
    let mut first_stub = None;
    for (number, line) in (1..).zip(text.lines()) {
        if line.trim().is_empty() {
            continue;
        }
        let invalid =
            |error: annals_backup::Error| Failure::usage(format!("line {number}: {error}"));
        let mut event = parse_line(line, number, &mut lengths).map_err(invalid)?;

        // A line with a resolved link stands for that link. Its other fields only supply the target.
        let mut is_link_in_read_index = false;
        let mut lacks_cause = false;
        if let Some(link) = parse_link(line, number, &event, &mut lengths).map_err(invalid)? {
            is_link_in_read_index =
                is_index(&link.stream) && source.event_lists().contains(&link.stream);
            lacks_cause = is_of_server(&link) && link.metadata.is_empty();
            earlier.insert(address(&event), event);
            event = link;
        }
        has_unnamed_link |= is_link_in_read_index;

        if let Some(set) = conventions_in(&event.stream, &event.data) {
            conventions = set;
        }
        earlier.insert(address(&event), event.clone());
        let rule = conventions.category();
        if is_link_in_read_index || is_read(source, rule, &event) {
            if event.r#type == SCAVENGED_EVENT_TYPE {
                first_stub = first_stub.or(Some(number));
            }
            let Some(resolved) = resolve(source, rule, event, &earlier) else {
                first_skipped_link = first_skipped_link.or(Some(number));
                continue;
            };
            if lacks_cause && resolved.link.is_some() {
                return Err(Failure::usage(format!(
                    "line {number}: a projection has written this link, and the line lacks the link's metadata, \
                     which decides `link.targetCreatedBy`; use a file from `annals log export`, or `annals projection query`"
                )));
            }
            events.extend(choose(source, &conventions, resolved));
        }
        if events.len() == limit {
            break;
        }
    }

    if let Some(number) = first_stub {
        eprintln!(
            "warning: the history is incomplete: line {number} stands for events that were scavenged"
        );
    }
    if let Some(number) = first_skipped_link {
        eprintln!(
            "warning: the history is incomplete: links are skipped unless the file has their target before them, \
             the first on line {number}"
        );
    }
    if has_unnamed_link {
        eprintln!(
            "warning: the file has links that were read through an index, and does not name their streams. \
             `link.streamId`, the category and the partition may differ on a server; use a file from `annals log export`"
        );
    }

    // The rule is known only now, because any line may set it.
    source
        .check_categories(conventions.category())
        .map_err(Failure::usage)?;
    Ok(events)
}

/// Follows a link in a file as a server would. `earlier` has the preceding events by `revision@stream`.
/// Returns `None` if the target is not among them.
fn resolve(
    source: &Source,
    rule: CategoryRule,
    original: Event,
    earlier: &HashMap<String, Event>,
) -> Option<Event> {
    if source.all {
        return Some(original);
    }
    let category_stream = if source.reads_through_category(rule, &original.stream) {
        Some(original.stream.clone())
    } else {
        None
    };
    if original.r#type != LINK {
        return Some(Event {
            category_stream,
            ..original
        });
    }

    let target = earlier.get(std::str::from_utf8(&original.data).ok()?)?;
    if target.position > original.position {
        return None;
    }
    Some(Event {
        position: original.position,
        created_ticks: original.created_ticks,
        link: Some(Link {
            stream: original.stream,
            created_by: original.created_by,
            target_position: target.position,
        }),
        link_metadata: Some(original.metadata),
        category_stream,
        ..target.clone()
    })
}

/// Parses a line in the format of `annals log export`. A missing id, revision or position is generated,
/// so that such files can be written by hand.
fn parse_line(
    line: &str,
    number: u64,
    lengths: &mut HashMap<String, u64>,
) -> Result<Event, annals_backup::Error> {
    let mut input = line::parse(line)?;
    input.id.get_or_insert(Uuid::from_u128(number.into()));
    let position = input.position.unwrap_or(number);
    let event = line::convert(input)?;
    let next = lengths.entry(event.stream.clone()).or_default();
    let revision = event.revision.unwrap_or(*next);
    *next = revision.saturating_add(1);
    Ok(Event {
        kind: EventKind::Recorded.into(),
        revision,
        position,
        id: event.id.to_string(),
        is_json: event.json,
        created_ticks: event.created.map_or(0, |created| created.ticks()),
        created_by: event.created_by,
        stream: event.stream,
        r#type: event.event_type,
        data: event.data,
        metadata: event.metadata,
        correlation_key: None,
        category: None,
        link: None,
        link_metadata: None,
        category_stream: None,
        is_projected: false,
    })
}

/// Returns the link through which the event of a line was read, unless there is none or it is only an
/// index entry for the event itself. The line does not have the link's metadata, unless it was added by
/// hand.
fn parse_link(
    line: &str,
    number: u64,
    target: &Event,
    lengths: &mut HashMap<String, u64>,
) -> Result<Option<Event>, annals_backup::Error> {
    #[derive(Deserialize)]
    struct Line {
        link: Option<Map<String, Value>>,
    }
    let invalid = |why: String| annals_backup::Error::Invalid(format!("invalid `link`: {why}"));
    let parsed: Line = annals_json::from_str(line).map_err(|error| invalid(error.to_string()))?;
    let Some(mut fields) = parsed.link else {
        return Ok(None);
    };

    // With a type, these are the fields of an event.
    fields.insert("type".to_owned(), LINK.into());
    let link = parse_line(&Value::Object(fields).to_string(), number, lengths)
        .map_err(|error| invalid(error.to_string()))?;
    if is_index(&link.stream) && link.position == target.position {
        return Ok(None);
    }
    Ok(Some(Event {
        data: address(target).into(),
        ..link
    }))
}

/// Returns the data of a link to an event.
fn address(event: &Event) -> String {
    format!("{}@{}", event.revision, event.stream)
}

/// True if the author is not an account but the server, which writes links only for projections.
fn is_of_server(link: &Event) -> bool {
    link.created_by
        .as_ref()
        .is_some_and(|author| author.starts_with('$'))
}

fn is_index(stream: &str) -> bool {
    kind_of(stream) == Some(StreamKind::Index)
}

/// True if a script reads the stream or the index that has the event.
fn is_read(source: &Source, rule: CategoryRule, event: &Event) -> bool {
    let is_handled_deletion = source.handles_deletions && deletion(event).is_some();
    is_handled_deletion || source.reads(rule, &event.stream, &event.r#type)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Returns what a script of the category `account` receives for a deposit that was read through a link.
    fn selected_through(link: &Value) -> Result<Vec<Event>, Failure> {
        let line = json!({
            "stream": "account-1", "revision": 4, "position": 10, "type": "Deposited",
            "createdBy": "bank", "data": {}, "link": link,
        });
        let source = Source {
            categories: vec!["account".to_owned()],
            ..Source::default()
        };
        from_lines(&line.to_string(), &source, 10)
    }

    #[test]
    fn a_resolved_link_keeps_its_author_and_its_position() {
        for stream in ["account-eve", "$ce-account"] {
            let link = json!({ "stream": stream, "position": 12, "createdBy": "eve" });
            let events = selected_through(&link).expect("a valid line");
            let expected = Link {
                stream: stream.to_owned(),
                created_by: Some("eve".to_owned()),
                target_position: 10,
            };
            assert_eq!(events.len(), 1, "{stream}");
            assert_eq!(events[0].link, Some(expected));
            assert_eq!(events[0].position, 12);
            assert_eq!(events[0].r#type, "Deposited");
        }
    }

    #[test]
    fn an_index_entry_for_the_event_itself_is_no_link() {
        let entry = json!({ "stream": "$ce-account", "position": 10 });
        let events = selected_through(&entry).expect("a valid line");
        assert_eq!(events[0].link, None);
    }

    #[test]
    fn the_stream_of_a_link_decides_whether_it_is_read() {
        let link = json!({ "stream": "other-1", "position": 12 });
        assert!(selected_through(&link).expect("a valid line").is_empty());
    }

    #[test]
    fn a_resolved_link_to_a_later_event_is_skipped() {
        let link = json!({ "stream": "account-eve", "position": 9 });
        assert!(selected_through(&link).expect("a valid line").is_empty());
    }

    #[test]
    fn an_invalid_link_is_not_ignored() {
        assert!(selected_through(&json!("eve")).is_err());
        assert!(selected_through(&json!({ "createdBy": "eve" })).is_err());
    }

    #[test]
    fn a_link_of_a_projection_needs_its_metadata() {
        for stream in ["account-out", "$ce-account"] {
            let mut link =
                json!({ "stream": stream, "position": 12, "createdBy": "$projection:p" });
            assert!(selected_through(&link).is_err(), "{stream}");

            link["metadata"] = json!({ "$c": 11 });
            let events = selected_through(&link).expect("a complete link");
            assert_eq!(
                events[0].link_metadata.as_deref(),
                Some(&br#"{"$c":11}"#[..])
            );
        }
    }
}
