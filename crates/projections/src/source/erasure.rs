//! What an erasure needs to know about a source.
//!
//! A stub has only the stream and the type of its event. So these functions may include an event that
//! the script never received, but they never exclude one that it did receive.

use std::collections::HashMap;
use std::sync::Arc;

use annals_core::{EventType, Position, Principal, StreamName};
use annals_log::Failure;
use annals_projector::messages::{Event, Source};
use annals_projector::selection::Selection;
use annals_reading::{Page, ReadOptions, ReadScope};
use annals_store::{IndexName, PageLimit, Record, Store};

use super::{Collector, SourceFilter};
use crate::disclosure::is_off_limits;

impl SourceFilter {
    /// Returns the description of what the script reads and produces.
    pub(crate) fn source(&self) -> &Source {
        &self.source
    }

    /// True if the script may receive an event, or its target if the event is a link.
    pub(crate) fn may_receive(&self, stream: &StreamName, event_type: &str) -> bool {
        if event_type == EventType::LINK && self.follows_links_in(stream) {
            return true;
        }
        let name = stream.as_str();
        self.source
            .select(self.category_rule, name, event_type, name)
            == Selection::Selected
            && self.may_list(stream, event_type)
    }

    /// True if the script may receive the targets of the links in a stream.
    pub(crate) fn follows_links_in(&self, stream: &StreamName) -> bool {
        self.resolves_links() && self.may_list(stream, EventType::LINK)
    }

    /// True if the script may receive the targets of links that are in system streams.
    pub(crate) fn follows_system_links(&self) -> bool {
        let has_system_links = |list: &StreamName| match IndexName::parse(list) {
            Some(IndexName::Category(_) | IndexName::EventType(_)) => false,
            Some(IndexName::Correlation(_) | IndexName::Streams) | None => list.is_system(),
        };
        self.resolves_links() && self.lists.iter().flatten().any(has_system_links)
    }

    /// True if an event may be in one of the streams or indexes that the script names.
    fn may_list(&self, stream: &StreamName, event_type: &str) -> bool {
        let may_list_any = |list: &StreamName| {
            matches!(
                IndexName::parse(list),
                Some(IndexName::Correlation(_) | IndexName::Streams)
            )
        };
        let is_listed = self
            .source
            .reads(self.category_rule, stream.as_str(), event_type)
            || (!self.source.streams.is_empty() && self.lists.iter().flatten().any(may_list_any));
        is_listed && !is_off_limits(stream)
    }

    /// Returns records of the source as the script receives them, and the position of the first one that
    /// is missing for it. None of them may be a stub. Blocking.
    ///
    /// # Errors
    /// The owner may not read the source, or the store cannot be read.
    pub(crate) fn convert(
        &self,
        store: &Store,
        owner: Arc<Principal>,
        records: &[Record],
    ) -> Result<(Vec<Event>, Option<Position>), Failure> {
        let source_scope = self.check(store, &owner)?;
        let options = ReadOptions {
            resolve_links: self.resolves_links(),
            scope: ReadScope::of(owner),
        };
        let collector = Collector {
            store,
            filter: self,
            views: HashMap::new(),
            events: Vec::new(),
            bytes: 0,
            scope: &options.scope,
            source_scope,
            in_scope: HashMap::new(),
            first_missing: None,
            last_revocable_skip: None,
        };

        // The caller has limited the records.
        let unlimited = PageLimit {
            records: usize::MAX,
            bytes: usize::MAX,
        };
        let mut page = Page::new(store, &options, None, unlimited, collector);
        for record in records {
            page.event(record)?;
        }
        let collector = page.into_sink();
        Ok((collector.events, collector.first_missing))
    }
}
