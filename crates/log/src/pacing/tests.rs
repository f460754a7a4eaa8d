//! Which reads are short, and so do not wait for the background budget.

use super::*;

#[test]
fn a_counted_read_is_short_up_to_the_limit_of_its_source() {
    for (is_of_stream, remaining, pages) in [
        (true, SHORT_ENTRIES, SHORT_PAGES_OF_STREAM),
        (true, SHORT_ENTRIES + 1, 1),
        (false, SHORT_ENTRIES_OF_LOG, SHORT_PAGES),
        (false, SHORT_ENTRIES_OF_LOG + 1, 0),
    ] {
        let backlog = Backlog::Counted {
            remaining,
            is_of_stream,
        };
        assert_eq!(short_pages_max(Kind::Scan, backlog), pages, "{backlog:?}");
    }
}

#[test]
fn a_subscription_uses_its_short_pages_only_while_it_is_slightly_behind() {
    for (kind, behind, pages) in [
        (Kind::Scan, 0, 0),
        (Kind::Scan, 1, SHORT_PAGES),
        (Kind::Scan, SHORT_ENTRIES, SHORT_PAGES),
        (Kind::Scan, SHORT_ENTRIES + 1, 0),
        (Kind::Group, SHORT_ENTRIES, SHORT_PAGES_OF_GROUP),
        (Kind::Group, SHORT_ENTRIES + 1, 0),
    ] {
        let backlog = Backlog::Following {
            next: 7,
            end: 7 + behind,
        };
        assert_eq!(
            short_pages_max(kind, backlog),
            pages,
            "{kind:?} {backlog:?}"
        );
    }
}
