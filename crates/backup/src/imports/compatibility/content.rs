//! The rules for single events: the names of their streams, their tags, and links.

use annals_core::system_streams::metadata_keys::CAUSED_BY;
use annals_core::system_streams::{STREAMS_BY_CATEGORY, StreamKind, kind_of};
use annals_core::tag::TagList;
use annals_core::{EventType, metadata};

use super::{Findings, Rule};
use crate::admission::{Renames, shown};
use crate::history::{EventSelection, is_never_imported};
use crate::line::{PortableEvent, snapshot_parts};

/// Checks one event of the source. `selection` and `renames` are those of the import.
pub(super) fn check(
    event: &PortableEvent,
    selection: &EventSelection,
    renames: &Renames,
    findings: &mut Findings,
) {
    let stream = event.stream.as_str();
    if stream.starts_with(STREAMS_BY_CATEGORY) {
        findings.add(Rule::StreamByCategory, shown(stream));
    } else if has_reserved_name(event) {
        findings.add(Rule::SystemName, shown(stream));
    }

    // The other rules concern only the events that are imported.
    if !selection.includes(stream) || is_never_imported(stream) {
        return;
    }
    if let Err(error) = renames.admit(event) {
        findings.add(Rule::Event, error.to_string());
    }
    if stream.starts_with('$') {
        return;
    }

    let tags = TagList::in_json(&event.metadata);
    if let Some(problem) = tags.problem() {
        findings.add(Rule::InvalidTags, format!("{}: {problem}", shown(stream)));
    } else if !tags.encoded().is_empty() {
        findings.add(Rule::Tags, shown(stream));
    }

    // A projection marks the links that it writes.
    if event.event_type == EventType::LINK && !metadata::has_key(&event.metadata, CAUSED_BY) {
        findings.add(Rule::Link, shown(stream));
    }
}

/// True for an application's event in a stream whose name starts with `$`.
///
/// KurrentDB has more system streams than Annals knows, so its own events are recognised by their types. Those
/// start with `$`, except for the results of projections and the old records of consumer groups.
fn has_reserved_name(event: &PortableEvent) -> bool {
    let Some(kind) = kind_of(&event.stream) else {
        return false;
    };
    let is_metadata = event.stream.starts_with("$$");
    let is_of_server = matches!(
        kind,
        StreamKind::Projection | StreamKind::Group | StreamKind::Settings
    );
    if is_metadata || is_of_server || snapshot_parts(&event.stream).is_some() {
        return false;
    }
    let is_own_link = kind == StreamKind::Unlisted && event.event_type == EventType::LINK;
    is_own_link || !event.event_type.starts_with('$')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::line::tests::event;

    fn rules_with(
        event: &PortableEvent,
        selection: &EventSelection,
        renames: &Renames,
    ) -> Vec<Rule> {
        let mut findings = Findings::default();
        check(event, selection, renames, &mut findings);
        findings.iter().map(|finding| finding.rule).collect()
    }

    fn rules(event: &PortableEvent) -> Vec<Rule> {
        rules_with(event, &EventSelection::default(), &Renames::default())
    }

    fn with_metadata(event_type: &str, metadata: &'static str) -> PortableEvent {
        PortableEvent {
            metadata: metadata.into(),
            ..event("order-1", event_type, "0@order-2")
        }
    }

    #[test]
    fn ordinary_events_and_those_of_kurrentdb_itself_are_not_reported() {
        for (stream, event_type) in [
            ("order-1", "Placed"),
            ("$$order-1", "$metadata"),
            ("$ce-order", "$>"),
            ("$stats-127.0.0.1:2113", "$statsCollected"),
            ("$user-ann", "$UserCreated"),
            ("$settings", "update-default-acl"),
            ("$projections-totals-result", "Result"),
            ("$persistentSubscriptionConfig", "PersistentConfig1"),
        ] {
            let found = rules(&event(stream, event_type, "{}"));
            assert!(found.is_empty(), "{stream}: {found:?}");
        }
    }

    #[test]
    fn an_application_stream_with_a_system_name_is_reported() {
        for (stream, event_type) in [("$mine", "Placed"), ("$mine", "$>"), ("$audit", "Viewed")] {
            assert_eq!(rules(&event(stream, event_type, "")), [Rule::SystemName]);
        }
        let entry = event("$category-order", "$@", "order-1");
        assert_eq!(rules(&entry), [Rule::StreamByCategory]);
    }

    #[test]
    fn an_invalid_name_is_reported_unless_it_is_renamed_or_not_selected() {
        let invalid = event("a\tb", "Placed", "{}");
        assert_eq!(rules(&invalid), [Rule::Event]);

        let renames = Renames::parse(&["a\tb=ab".to_owned()]).expect("valid");
        assert!(rules_with(&invalid, &EventSelection::default(), &renames).is_empty());

        let orders = EventSelection {
            prefixes: vec!["order-".to_owned()],
            ..EventSelection::default()
        };
        assert!(rules_with(&invalid, &orders, &Renames::default()).is_empty());
    }

    #[test]
    fn valid_and_invalid_tags_are_distinguished() {
        let valid = with_metadata("Placed", r#"{"$tags":["a"]}"#);
        let invalid = with_metadata("Placed", r#"{"$tags":{"a":1}}"#);
        assert_eq!(rules(&valid), [Rule::Tags]);
        assert_eq!(rules(&invalid), [Rule::InvalidTags]);
    }

    #[test]
    fn only_the_links_of_applications_are_reported() {
        assert_eq!(rules(&with_metadata("$>", "")), [Rule::Link]);
        assert!(rules(&with_metadata("$>", r#"{"$causedBy":"1"}"#)).is_empty());
    }
}
