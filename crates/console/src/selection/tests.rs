//! Tests of filters and paging, without a node.

use super::*;
use crate::testing::{event, params};

fn selection(stream: Option<&str>, query: &str) -> EventSelection {
    EventSelection::parse(stream, &params(query), Direction::Forwards).expect("valid parameters")
}

/// Returns an event of the stream `a` whose revision and position are both `number`.
fn numbered(number: u64, data: &str) -> Resolved {
    let event_type = if number.is_multiple_of(2) {
        "Even"
    } else {
        "Odd"
    };
    let event = Recorded {
        revision: number,
        position: number,
        ..event("a", event_type, data)
    };
    Resolved {
        event: Some(event),
        link: None,
    }
}

/// Builds a page from the events that the node would return. Returns their numbers and `next`.
fn page(selection: &EventSelection, limit: usize, stored: &[u64]) -> (Vec<u64>, Option<u64>) {
    let mut builder = PageBuilder::new(selection, limit);
    for number in stored.iter().take(builder.read_limit() as usize) {
        if builder.state != PageState::Complete {
            builder.add(numbered(*number, "{}"), Duration::ZERO);
        }
    }
    let numbers = builder.page.events.iter().map(|selected| selected.number);
    (numbers.collect(), builder.page.next)
}

#[test]
fn a_forward_page_has_a_next_page_only_if_an_event_follows() {
    let forwards = selection(Some("a"), "");
    assert_eq!(page(&forwards, 2, &[0, 1, 5]), (vec![0, 1], Some(5)));
    assert_eq!(page(&forwards, 2, &[0, 1]), (vec![0, 1], None));
}

#[test]
fn backward_paging_ends_at_revision_0_or_position_1() {
    let stream = selection(Some("a"), "direction=backwards");
    assert_eq!(page(&stream, 2, &[2, 1, 0]), (vec![2, 1], Some(0)));
    assert_eq!(page(&stream, 2, &[1, 0]), (vec![1, 0], None));
    let log = selection(None, "direction=backwards");
    assert_eq!(page(&log, 2, &[3, 2, 1]), (vec![3, 2], Some(1)));
    assert_eq!(page(&log, 2, &[2, 1]), (vec![2, 1], None));
}

#[test]
fn backward_paging_of_a_tag_ends_at_its_first_event() {
    let tag = selection(Some("$tag-a"), "direction=backwards");
    assert_eq!(page(&tag, 2, &[90, 40, 7]), (vec![90, 40], Some(7)));
    assert_eq!(page(&tag, 2, &[40, 7]), (vec![40, 7], None));
}

#[test]
fn a_page_without_events_reports_where_the_next_one_starts() {
    let forwards = selection(Some("a"), "");
    assert_eq!(page(&forwards, 0, &[3, 4]), (vec![], Some(3)));
    let backwards = selection(Some("a"), "direction=backwards");
    assert_eq!(page(&backwards, 0, &[4, 3]), (vec![], Some(4)));
    assert_eq!(page(&backwards, 0, &[]), (vec![], None));
}

#[test]
fn only_matching_events_count_towards_the_limit() {
    let even = selection(Some("a"), "type=Even");
    assert_eq!(page(&even, 2, &[0, 1, 2, 3, 4]), (vec![0, 2], Some(3)));
}

#[test]
fn a_slow_search_returns_an_empty_page_with_a_next_page() {
    let selection = selection(Some("a"), "type=Rare");
    let mut builder = PageBuilder::new(&selection, 10);
    builder.add(numbered(0, "{}"), 2 * PAGE_TIME);
    builder.add(numbered(1, "{}"), 2 * PAGE_TIME);
    assert!(builder.page.events.is_empty());
    assert_eq!(builder.page.next, Some(1));
}

#[test]
fn a_page_ends_with_the_event_that_exceeds_its_size() {
    let selection = selection(Some("a"), "");
    let mut builder = PageBuilder::new(&selection, 10);
    builder.add(numbered(0, &"1".repeat(PAGE_BYTES + 1)), Duration::ZERO);
    builder.add(numbered(1, "{}"), Duration::ZERO);
    assert_eq!(builder.page.events.len(), 1);
    assert_eq!(builder.page.next, Some(1));
}

#[test]
fn from_is_inclusive_in_both_directions() {
    assert_eq!(selection(Some("a"), "from=0").query().after, None);
    assert_eq!(
        selection(Some("a"), "from=5").query().after,
        Some(Place::Revision(4))
    );
    let backwards = selection(Some("$all"), "from=5&direction=backwards").query();
    assert_eq!(backwards.until, Some(Place::Position(5)));
}

#[test]
fn from_cannot_widen_a_range() {
    let forwards = selection(None, "since=2&from=1");
    assert_eq!(page(&forwards, 9, &[1, 2, 3, 4]), (vec![3, 4], None));
    let backwards = selection(None, "until=2&from=4&direction=backwards");
    assert_eq!(page(&backwards, 9, &[4, 3, 2, 1]), (vec![2, 1], None));
}

#[test]
fn the_log_hides_system_streams_unless_they_are_requested() {
    let system_event = event("$audit", "T", "{}");
    assert!(!selection(None, "").matches(&system_event));
    assert!(selection(None, "system=true").matches(&system_event));
    assert!(selection(None, "prefix=$au").matches(&system_event));
    assert!(selection(Some("$audit"), "").matches(&system_event));
}

#[test]
fn all_filters_must_match() {
    let selection = selection(None, "prefix=order-&type=Paid&text=ada");
    assert!(selection.matches(&event("order-1", "Paid", r#""ada""#)));
    assert!(!selection.matches(&event("cart-1", "Paid", r#""ada""#)));
    assert!(!selection.matches(&event("order-1", "PaidLate", r#""ada""#)));
    assert!(!selection.matches(&event("order-1", "Paid", r#""bob""#)));
}

#[test]
fn text_is_found_with_escapes_and_in_another_case() {
    let selection = selection(None, "text=m%C3%BCller");
    assert!(selection.matches(&event("order-1", "Paid", r#""M\u00fcller""#)));
    assert!(!selection.matches(&event("order-1", "Paid", r#""M\u00f6ller""#)));
}

#[test]
fn only_an_index_entry_can_report_a_deletion() {
    let select = |stream: &str| {
        let link = Recorded {
            metadata: r#"{"$deleted":-1}"#.into(),
            ..event(stream, "$>", "0@order-1")
        };
        selection(Some(stream), "").select(Resolved {
            event: None,
            link: Some(link),
        })
    };
    assert!(select("$ce-order").is_some());
    assert!(select("my-links").is_none());
}

#[test]
fn a_resolved_link_is_kept_with_its_author() {
    let link = Recorded {
        revision: 7,
        created_by: Some("eve".to_owned()),
        ..event("my-links", "$>", "0@order-1")
    };
    let resolved = Resolved {
        event: Some(event("order-1", "Placed", "{}")),
        link: Some(link),
    };
    let selected = selection(Some("my-links"), "").select(resolved);
    let line = selected.expect("it is selected").as_json().to_line();
    let json = annals_json::tree(line.as_bytes()).expect("valid JSON");
    assert_eq!(json["stream"], "order-1");
    assert_eq!(json["link"]["revision"], 7);
    assert_eq!(json["link"]["createdBy"], "eve");
}
