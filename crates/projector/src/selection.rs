//! The rules by which a script's [`Source`] selects events.
//!
//! The server applies them to stored records, and `annals projection test` applies them to events
//! from a client or a file. They depend only on stream names, event types and the log's rule
//! for categories. Permissions, retention and link resolution are up to the caller.

use std::fmt;

use annals_system_streams::conventions::CategoryRule;
use annals_system_streams::names;

use crate::messages::Source;

/// The event type of a link.
const LINK_TYPE: &str = "$>";
/// The event types that can mark a stream as deleted: stream metadata, and the tombstone.
const DELETION_TYPES: [&str; 2] = ["$metadata", "$streamDeleted"];
/// The name prefix of a metadata stream.
const METADATA_PREFIX: &str = "$$";

/// Whether a source selects an event. If several reasons against it apply, this is the first one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selection {
    /// `fromAll()` omits the event: it belongs to a system stream, or it is an unwanted link.
    Excluded,
    /// The source consists of categories, and the event is in none of them.
    OtherCategory,
    /// The script has no handler for the event's type.
    NoHandler,
    /// The script receives the event.
    Selected,
}

fn is_system(stream: &str) -> bool {
    stream.starts_with('$')
}

/// A script reads a category that no stream can have, so it would never receive an event from there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImpossibleCategory {
    category: String,
    rule: CategoryRule,
}

impl fmt::Display for ImpossibleCategory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ImpossibleCategory { category, rule } = self;
        write!(f, "invalid category {category:?}: a category is {rule}")
    }
}

impl std::error::Error for ImpossibleCategory {}

impl Source {
    /// Checks the categories that the script reads, with `fromCategory()` or through their indexes.
    ///
    /// # Errors
    /// No stream can have one of them under this rule.
    pub fn check_categories(&self, rule: CategoryRule) -> Result<(), ImpossibleCategory> {
        let named = self.categories.iter().map(String::as_str);
        let streams = self.streams.iter();
        let indexed = streams.filter_map(|stream| stream.strip_prefix(names::CATEGORY));
        match named.chain(indexed).find(|name| !rule.is_category(name)) {
            Some(category) => Err(ImpossibleCategory {
                category: category.to_owned(),
                rule,
            }),
            None => Ok(()),
        }
    }

    /// Returns true if no stream or index is narrow enough, so that the whole log must be read.
    pub fn needs_whole_log(&self) -> bool {
        self.all && self.all_events
    }

    /// Returns the streams and indexes that contain the selected events. The result is empty if the
    /// source [needs the whole log](Source::needs_whole_log).
    pub fn event_lists(&self) -> Vec<String> {
        let mut lists = Vec::new();
        if !self.all {
            for category in &self.categories {
                lists.push(format!("{}{category}", names::CATEGORY));
            }
            lists.extend(self.streams.iter().cloned());
        } else if !self.all_events {
            for event_type in &self.event_types {
                lists.push(type_index(event_type));
            }
        }
        lists
    }

    /// Returns the indexes to read in addition to [`Source::event_lists`] to find deleted streams.
    /// The result is empty if the script does not handle deletions.
    pub fn deletion_lists(&self) -> Vec<String> {
        if !self.handles_deletions || self.needs_whole_log() {
            return Vec::new();
        }
        Vec::from(DELETION_TYPES.map(type_index))
    }

    /// Decides whether the script receives an event from one of its lists, or from the log.
    ///
    /// `stream` and `event_type` describe the event. `found_in` is the stream of the link that led to
    /// the event, or `stream` if there was no link.
    pub fn select(
        &self,
        rule: CategoryRule,
        stream: &str,
        event_type: &str,
        found_in: &str,
    ) -> Selection {
        if self.all {
            // The metadata of an ordinary stream counts as an ordinary event.
            let subject = stream.strip_prefix(METADATA_PREFIX).unwrap_or(stream);
            let is_unwanted_link = event_type == LINK_TYPE && !self.include_links;
            if is_system(subject) || is_unwanted_link {
                return Selection::Excluded;
            }
        }

        // The log and the deletion lists contain events of every category.
        if !self.categories.is_empty() && self.selected_category(rule, found_in).is_none() {
            return Selection::OtherCategory;
        }
        if !self.handles_type(event_type) {
            return Selection::NoHandler;
        }
        Selection::Selected
    }

    /// Returns true if the script is notified when this stream is deleted.
    pub fn selects_deletion_of(&self, rule: CategoryRule, stream: &str) -> bool {
        if !self.handles_deletions {
            return false;
        }
        if self.all {
            !is_system(stream)
        } else {
            self.selected_category(rule, stream).is_some()
        }
    }

    /// Returns true if the script has a handler for this event type, or one for all types.
    pub fn handles_type(&self, event_type: &str) -> bool {
        self.all_events || self.event_types.iter().any(|handled| handled == event_type)
    }

    /// Returns the category of a stream if the script names it in `fromCategory()`.
    pub fn selected_category<'a>(&self, rule: CategoryRule, stream: &'a str) -> Option<&'a str> {
        rule.category_of(stream)
            .filter(|category| self.categories.iter().any(|name| name == category))
    }

    /// Returns true if the script reads this stream through its category, either with
    /// `fromCategory()` or by naming the category index as a stream.
    pub fn reads_through_category(&self, rule: CategoryRule, stream: &str) -> bool {
        let Some(category) = rule.category_of(stream) else {
            return false;
        };
        let is_its_index = |name: &String| name.strip_prefix(names::CATEGORY) == Some(category);
        self.streams.iter().any(is_its_index) || self.selected_category(rule, stream).is_some()
    }

    /// Returns true if an event is in a stream, index or category that the script reads. This is for
    /// callers that have no indexes to read from.
    pub fn reads(&self, rule: CategoryRule, stream: &str, event_type: &str) -> bool {
        if self.all || self.reads_through_category(rule, stream) {
            return true;
        }
        self.streams.iter().any(|name| {
            if let Some(indexed_type) = name.strip_prefix(names::EVENT_TYPE) {
                return indexed_type == event_type;
            }
            name == stream && !name.starts_with(names::CATEGORY)
        })
    }
}

fn type_index(event_type: &str) -> String {
    format!("{}{event_type}", names::EVENT_TYPE)
}

#[cfg(test)]
mod tests {
    use super::*;

    const RULE: CategoryRule = CategoryRule::DEFAULT;

    fn strings(names: &[&str]) -> Vec<String> {
        names.iter().map(|name| (*name).to_owned()).collect()
    }

    fn whole_log() -> Source {
        Source {
            all: true,
            all_events: true,
            ..Source::default()
        }
    }

    /// Returns the source of `fromCategory("order").when({ Placed })`.
    fn placed_orders() -> Source {
        Source {
            categories: strings(&["order"]),
            event_types: strings(&["Placed"]),
            ..Source::default()
        }
    }

    #[test]
    fn categories_follow_the_rule_of_the_log() {
        let rule = CategoryRule::new(":", "first").expect("a valid rule");
        let source = placed_orders();
        assert_eq!(source.selected_category(rule, "order:A-1"), Some("order"));
        assert_eq!(source.selected_category(rule, "order-1"), None);
    }

    #[test]
    fn a_category_must_be_possible_under_the_rule() {
        let by_colon = CategoryRule::new(":", "first").expect("a valid rule");
        let by_last_dash = CategoryRule::new("-", "last").expect("a valid rule");
        let named = Source {
            categories: strings(&["order", "bank-account"]),
            ..Source::default()
        };
        let indexed = Source {
            streams: strings(&["order-1", "$ce-bank-account"]),
            ..Source::default()
        };
        for source in [named, indexed] {
            let error = source.check_categories(RULE).expect_err("it has a dash");
            assert_eq!(error.category, "bank-account");
            assert_eq!(source.check_categories(by_colon), Ok(()));
            assert_eq!(source.check_categories(by_last_dash), Ok(()));
        }
    }

    #[test]
    fn a_source_is_read_from_the_narrowest_lists() {
        assert!(whole_log().event_lists().is_empty());
        assert_eq!(placed_orders().event_lists(), ["$ce-order"]);

        let one_type = Source {
            all: true,
            event_types: strings(&["Placed"]),
            ..Source::default()
        };
        assert_eq!(one_type.event_lists(), ["$et-Placed"]);
    }

    #[test]
    fn from_all_omits_system_streams_and_links() {
        let mut source = whole_log();
        let select =
            |source: &Source, stream, event_type| source.select(RULE, stream, event_type, stream);
        assert_eq!(select(&source, "order-1", "Placed"), Selection::Selected);
        assert_eq!(
            select(&source, "$$order-1", "$metadata"),
            Selection::Selected
        );
        assert_eq!(select(&source, "$system", "Placed"), Selection::Excluded);
        assert_eq!(
            select(&source, "$$$system", "$metadata"),
            Selection::Excluded
        );
        assert_eq!(select(&source, "order-1", "$>"), Selection::Excluded);

        source.include_links = true;
        assert_eq!(select(&source, "order-1", "$>"), Selection::Selected);
    }

    #[test]
    fn a_link_determines_the_category_and_its_target_the_type() {
        let source = placed_orders();
        assert_eq!(
            source.select(RULE, "cart-1", "Placed", "order-1"),
            Selection::Selected
        );
        assert_eq!(
            source.select(RULE, "order-1", "Placed", "cart-1"),
            Selection::OtherCategory
        );
        assert_eq!(
            source.select(RULE, "order-1", "Paid", "order-1"),
            Selection::NoHandler
        );
    }

    #[test]
    fn deletions_are_selected_only_for_streams_of_the_source() {
        let mut source = placed_orders();
        assert!(!source.selects_deletion_of(RULE, "order-1"));
        assert!(source.deletion_lists().is_empty());

        source.handles_deletions = true;
        assert!(source.selects_deletion_of(RULE, "order-1"));
        assert!(!source.selects_deletion_of(RULE, "cart-1"));
        assert_eq!(
            source.deletion_lists(),
            ["$et-$metadata", "$et-$streamDeleted"]
        );
    }

    #[test]
    fn an_index_that_is_named_as_a_stream_stands_for_its_events() {
        let source = Source {
            streams: strings(&["$ce-order", "$et-Paid", "cart-1"]),
            ..Source::default()
        };
        assert!(source.reads(RULE, "order-1", "Placed"));
        assert!(source.reads(RULE, "invoice-1", "Paid"));
        assert!(source.reads(RULE, "cart-1", "Added"));
        assert!(!source.reads(RULE, "cart-2", "Added"));

        assert!(source.reads_through_category(RULE, "order-1"));
        assert!(!source.reads_through_category(RULE, "cart-1"));
    }
}
