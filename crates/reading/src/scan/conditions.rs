//! The conditions of a scan. They are checked on each record, whichever list it comes from.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use annals_core::EventType;
use annals_core::conventions::CategoryRule;
use annals_core::query::{Query, QueryError, QueryItem};
use annals_core::tag::Tag;
use annals_store::{Record, Store};

use super::Snapshot;
use crate::{Error, ReadScope};

/// The conditions that a row must meet. An empty set is no condition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conditions {
    /// The names of streams. They need not be valid.
    pub streams: BTreeSet<String>,
    /// The categories of streams. System streams have none.
    pub categories: BTreeSet<String>,
    /// The types of events.
    pub types: BTreeSet<String>,
    /// The correlation ids.
    pub correlations: BTreeSet<String>,
    /// The names of authors. They have no index, so they do not shorten the plan.
    pub created_by: BTreeSet<String>,
    /// Tags, of which a row must have all. They need not be valid.
    pub tags: BTreeSet<String>,
    /// The start of the stream's name.
    pub stream_prefix: String,
    /// The revisions of events in their streams.
    pub revisions: RangeInclusive<u64>,
    /// True for only system streams, false for only the others.
    pub system: bool,
    /// True if truncated, expired and deleted events are rows too.
    pub hidden: bool,
    /// The state in which a row must be visible. `None`: the state at the start of the scan.
    pub snapshot: Option<Snapshot>,
}

impl Default for Conditions {
    /// All visible events of applications.
    fn default() -> Conditions {
        Conditions {
            streams: BTreeSet::new(),
            categories: BTreeSet::new(),
            types: BTreeSet::new(),
            correlations: BTreeSet::new(),
            created_by: BTreeSet::new(),
            tags: BTreeSet::new(),
            stream_prefix: String::new(),
            revisions: 0..=u64::MAX,
            system: false,
            hidden: false,
            snapshot: None,
        }
    }
}

impl Conditions {
    /// Returns only the tags and types, if a reader must be warned about their unreadable matches. That needs the
    /// permission to query them. Blocking.
    ///
    /// The other conditions are left out, because a warning would reveal whether an unreadable event meets them.
    pub(super) fn reportable(
        &self,
        store: &Store,
        scope: &ReadScope,
    ) -> Result<Option<Conditions>, Error> {
        // Events of system streams have no tags.
        if self.tags.is_empty() || self.system || !scope.is_limited() {
            return Ok(None);
        }
        let mut tags = Vec::new();
        for tag in &self.tags {
            // An invalid tag matches nothing.
            let Ok(tag) = Tag::new(tag.clone()) else {
                return Ok(None);
            };
            tags.push(tag);
        }

        // A scan can name more types than a query, so each is checked separately. A type that no query
        // can name has no index, and therefore no permission.
        let mut items = vec![QueryItem {
            types: Vec::new(),
            tags: tags.clone(),
        }];
        for name in &self.types {
            if let Ok(name) = EventType::new(name.clone()) {
                items.push(QueryItem {
                    types: vec![name],
                    tags: tags[..1].to_vec(),
                });
            }
        }
        for item in items {
            let is_permitted = match Query::new(vec![item]) {
                Ok(query) => scope.may_query(store, &query)?,
                Err(error) => matches!(error, QueryError::TypeNotIndexed),
            };
            if !is_permitted {
                return Ok(None);
            }
        }
        Ok(Some(Conditions {
            tags: self.tags.clone(),
            types: self.types.clone(),
            ..Conditions::default()
        }))
    }

    /// True if a record meets all conditions. Its visibility is not checked.
    pub(super) fn matches(&self, record: &Record, rule: CategoryRule) -> bool {
        let is_by_author = |name: &str| self.created_by.contains(name);
        (self.created_by.is_empty() || record.created_by().is_some_and(is_by_author))
            && self.may_match(record, rule)
    }

    /// True if a record meets the conditions that its stub can meet too. A stub has no author.
    pub(super) fn may_match(&self, record: &Record, rule: CategoryRule) -> bool {
        // The name is decoded only for the conditions that need its text.
        let stream = record.stream_slice();
        let is_among = |names: &BTreeSet<String>, name: Option<&str>| {
            name.is_some_and(|name| names.contains(name))
        };
        let has_tag = |wanted: &String| record.tags().any(|tag| tag == wanted);
        // The correlation id comes last, because finding it means parsing the metadata.
        stream.starts_with(b"$") == self.system
            && stream.starts_with(self.stream_prefix.as_bytes())
            && self.revisions.contains(&record.revision().get())
            && (self.streams.is_empty() || self.streams.contains(record.stream()))
            && (self.types.is_empty() || self.types.contains(record.event_type()))
            && (self.categories.is_empty()
                || is_among(&self.categories, rule.category_of(record.stream())))
            && self.tags.iter().all(has_tag)
            && (self.correlations.is_empty()
                || is_among(&self.correlations, record.correlation_id().as_deref()))
    }
}
