//! Reads the events that a script selects, in log order.
//!
//! A source is either the whole log, or a set of *lists* (streams and indexes) that are merged by
//! position. So a single position describes a projection's progress, whatever it reads. The lists are
//! only a coarse filter. Each event then has to pass three more:
//! - the script's selection ([`annals_projector::selection`]);
//! - the owner's permissions, and the limits that apply to every script ([`crate::disclosure`]);
//! - the retention rules of its stream. An event that these hide is reported as *missing*,
//!   unless it was erased.

mod erasure;

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use annals_core::access::Grant;
use annals_core::conventions::CategoryRule;
use annals_core::system_streams::{SCAVENGED_EVENT_TYPE, StreamKind, check_source, kind_of, names};
use annals_core::tag::Tag;
use annals_core::{EventType, Permission, Position, Principal, Revision, StreamName};
use annals_log::Failure;
use annals_projector::messages::{Event, EventKind, Link, Partitions, Source};
use annals_projector::selection::Selection;
use annals_reading::metadata::custom_metadata;
use annals_reading::{
    Cursor, Page, ReadOptions, ReadScope, RecordedEvent, ResolvedEvent, Sink, Start, Wakeup,
    index_verdict, is_erased, link_target, permits, shows, view,
};
use annals_store::{Author, Direction, IndexName, PageLimit, Record, Store, StreamView};

use crate::disclosure::{data_for_script, is_off_limits, may_follow};

/// The maximum number of category or type indexes to merge. With more, the whole log is read.
const LISTS_MAX: usize = 32;
/// The maximum number of streams that a script may name. Every read checks all of them.
const STREAMS_MAX: usize = 1_000;

/// A script's source, validated and resolved to the lists to read.
#[derive(Clone, Debug)]
pub(crate) struct SourceFilter {
    source: Source,
    /// The rule of the log. It does not change while a projection exists.
    category_rule: CategoryRule,
    /// True if events are selected as in `apply`: links are not resolved, and metadata is not converted.
    pub(crate) is_inline: bool,
    /// The streams and indexes to read, or `None` for the whole log.
    lists: Option<Vec<StreamName>>,
}

/// A cursor in a projection's source.
pub(crate) struct SourceReader {
    filter: Arc<SourceFilter>,
    cursor: Cursor,
}

/// The result of one read.
#[derive(Default)]
pub(crate) struct SourcePage {
    /// The events, in the order of their positions.
    pub(crate) events: Vec<Event>,
    /// All events up to this position were examined, inclusive.
    pub(crate) through: Position,
    /// The number of events that were examined, whether selected or not.
    pub(crate) examined: usize,
    /// True if the end of the read was reached.
    pub(crate) at_end: bool,
    /// The first event for the script that was omitted: it is truncated, deleted, expired or scavenged, or it
    /// is a link to such an event or to a later one, a link that may not be followed, or malformed JSON. Erased
    /// events do not count. It may be after `through`.
    pub(crate) first_missing: Option<Position>,
    /// The last event that was skipped, but that a later read might deliver: permissions and retention
    /// can change. It may be after `through`.
    pub(crate) last_revocable_skip: Option<Position>,
}

/// Returns the name of the whole log.
fn all_stream() -> StreamName {
    StreamName::new(names::ALL).expect("our own names are valid")
}

/// Adds the index of imported stubs to the indexes of event types. The type of their events is unknown, so no
/// other index would show that they are missing.
fn with_imported_stubs(source: &Source, lists: &[StreamName]) -> Vec<StreamName> {
    let mut lists = lists.to_vec();
    if source.all && lists.iter().all(StreamName::is_virtual) {
        let stubs = IndexName::EventType(SCAVENGED_EVENT_TYPE.to_owned()).name();
        if !lists.contains(&stubs) {
            lists.push(stubs);
        }
    }
    lists
}

/// True for a name that only a read interprets. As the source of a script, it would never have an event.
fn is_only_for_reads(name: &StreamName) -> bool {
    matches!(
        kind_of(name.as_str()),
        Some(StreamKind::Log | StreamKind::View)
    )
}

fn stream_names(names: Vec<String>) -> Result<Vec<StreamName>, Failure> {
    let mut streams = Vec::with_capacity(names.len());
    for name in names {
        streams.push(StreamName::new(name)?);
    }
    Ok(streams)
}

impl SourceFilter {
    /// Validates a script's source, and chooses the lists to read.
    ///
    /// # Errors
    /// [`Failure::Invalid`]: it names a stream that cannot exist, or that projections may not read.
    /// [`Failure::InvalidScript`]: no stream can have the category of an inline projection.
    pub(crate) fn of(
        source: Source,
        is_inline: bool,
        category_rule: CategoryRule,
    ) -> Result<SourceFilter, Failure> {
        let is_possible = |category: &String| category_rule.is_category(category);
        if is_inline && !source.categories.iter().all(is_possible) {
            let reason = format!("invalid category: a category is {category_rule}");
            return Err(Failure::invalid_script(reason));
        }
        let mut lists = match stream_names(source.event_lists()) {
            Ok(lists) => lists,
            // An event type that is too long for an index name is found only in the log.
            Err(_) if source.all => Vec::new(),
            Err(failure) => return Err(failure),
        };
        if let Some(stream) = lists.iter().find(|list| is_off_limits(list)) {
            let reason = format!(
                "projections may not read {stream}, because it holds credentials or permissions"
            );
            return Err(Failure::invalid("query", reason));
        }
        if let Some(tag) = lists.iter().find_map(Tag::of_stream) {
            let reason = format!(
                "projections cannot read the index of the tag {tag}. Read the events by type or \
                 category, and look at $tags in their metadata"
            );
            return Err(Failure::invalid("query", reason));
        }
        if let Some(stream) = lists.iter().find(|list| is_only_for_reads(list)) {
            let reason = format!(
                "projections cannot read {stream}, because it is not a stream. Use fromAll(), fromCategory(), \
                 or the name of a stream"
            );
            return Err(Failure::invalid("query", reason));
        }
        for list in &lists {
            check_source(list.as_str()).map_err(|reason| Failure::invalid("query", reason))?;
        }
        // A category lists the deletions of its own streams. The indexes of all deletions are only for
        // `fromAll()`, because a checkpoint would reveal the positions of their entries.
        if source.all && !lists.is_empty() {
            lists.extend(stream_names(source.deletion_lists())?);
        }
        if source.streams.len() > STREAMS_MAX {
            let reason = format!("a script may name at most {STREAMS_MAX} streams");
            return Err(Failure::invalid("query", reason));
        }

        // With too many lists it is cheaper to filter the log. That is not possible for named streams,
        // because one of them may be an index, whose events cannot be recognized in the log.
        let has_too_many = lists.len() > LISTS_MAX && source.streams.is_empty();
        let lists = if lists.is_empty() || has_too_many {
            None
        } else {
            Some(lists)
        };
        Ok(SourceFilter {
            source,
            category_rule,
            is_inline,
            lists,
        })
    }

    /// Restricts the source to the stream of one partition, if the partition receives the same events
    /// from there. Otherwise the source is left as it is. Blocking.
    ///
    /// # Errors
    /// The store cannot be read.
    pub(crate) fn restrict_to_partition(
        &mut self,
        store: &Store,
        owner: &Arc<Principal>,
        partition: &str,
    ) -> Result<(), Failure> {
        let source = &self.source;
        let Ok(stream) = StreamName::new(partition.to_owned()) else {
            return Ok(());
        };
        if source.partitions() != Partitions::ByStream || source.bi_state || stream.is_system() {
            return Ok(());
        }

        // `fromAll()` also delivers the metadata of a stream, its tombstone and its hidden events.
        let is_equivalent = if source.all {
            let has_metadata = store.head(&stream.metastream())?.last.is_some();
            !has_metadata && !store.head(&stream)?.tombstoned
        } else {
            source
                .selected_category(self.category_rule, partition)
                .is_some()
        };
        if !is_equivalent {
            return Ok(());
        }

        // The owner may be permitted to read the source, but not this stream or the indexes of all deletions.
        let mut lists = stream_names(source.deletion_lists())?;
        lists.push(stream);
        let restricted = SourceFilter {
            lists: Some(lists),
            ..self.clone()
        };
        match restricted.check(store, owner) {
            Ok(_) => *self = restricted,
            Err(Failure::AccessDenied { .. }) => {}
            Err(failure) => return Err(failure),
        }
        Ok(())
    }

    /// Checks that the owner may read the source. Returns the streams whose events the script receives from indexes
    /// and from the log. Blocking.
    ///
    /// # Errors
    /// [`Failure::AccessDenied`] names the stream.
    pub(crate) fn check(
        &self,
        store: &Store,
        owner: &Arc<Principal>,
    ) -> Result<ReadScope, Failure> {
        let denied = |stream: &StreamName| Failure::AccessDenied {
            operation: Permission::Read.operation(),
            stream: stream.to_string(),
            who: Some(owner.name.clone()),
            reason: None,
        };

        // An inline projection needs the permission for the whole log, because `apply` does not check ACLs.
        let reads_log = permits(store, owner, Permission::Read, &all_stream())?;
        if !reads_log && (self.source.all || self.is_inline) {
            return Err(denied(&all_stream()));
        }
        for list in self.lists.iter().flatten() {
            let may_read = if IndexName::parse(list).is_some() {
                // The checkpoint also stops at hidden entries, and so reveals their positions.
                let grant = Grant::AclOrApplicationDefaults;
                reads_log || index_verdict(store, owner, list, grant)?.is_allowed
            } else {
                permits(store, owner, Permission::Read, list)?
            };
            if !may_read {
                return Err(denied(list));
            }
        }

        // The log shows every event, whatever the ACL of its stream says.
        Ok(if reads_log {
            ReadScope::ALL
        } else {
            ReadScope::of(owner.clone())
        })
    }

    /// Returns the categories that the script reads, with `fromCategory()` or through their indexes.
    pub(crate) fn categories(&self) -> impl Iterator<Item = &str> {
        let streams = self.source.streams.iter();
        let indexed = streams.filter_map(|stream| stream.strip_prefix(names::CATEGORY));
        self.source
            .categories
            .iter()
            .map(String::as_str)
            .chain(indexed)
    }

    /// Returns true if the script would have received this event, or its target if it is a link. Uses
    /// only the stream and the type, which remain after an event is scavenged.
    pub(crate) fn would_select(&self, record: &Record) -> bool {
        // Superseded metadata is not part of a stream's history.
        if record.is_of_metastream() {
            return false;
        }
        let stream = record.stream();
        let event_type = record.event_type();
        match self
            .source
            .select(self.category_rule, stream, event_type, stream)
        {
            Selection::Selected => true,
            // The type of a link's target is unknown, and so is that of an event that an import lacked. The
            // script may have a handler for it.
            Selection::NoHandler => {
                record.fills_gap() || (event_type == EventType::LINK && self.resolves_links())
            }
            Selection::Excluded | Selection::OtherCategory => false,
        }
    }

    /// Returns true if the script receives the target of a link instead of the link.
    pub(crate) fn resolves_links(&self) -> bool {
        !self.source.all && !self.is_inline
    }

    /// Returns the event as the script receives it, or `None` if the script does not select it.
    fn choose(&self, resolved: &ResolvedEvent<&Record>) -> Option<Event> {
        // A link without a target is skipped.
        let Some(RecordedEvent::Written(record)) = &resolved.event else {
            return None;
        };
        let source = &self.source;

        // A record that deletes a stream becomes a notification about that stream.
        if source.handles_deletions
            && resolved.link.is_none()
            && let Some((stream, kind)) = deletion(record)
        {
            if !source.selects_deletion_of(self.category_rule, stream.as_str()) {
                return None;
            }
            return Some(Event {
                stream: stream.to_string(),
                ..event(record, kind)
            });
        }

        // The original is the link if there is one, and otherwise the event itself.
        let original = resolved.original();
        let original_stream = original.stream();
        let found_in = original_stream.as_str();
        if source.select(
            self.category_rule,
            record.stream(),
            record.event_type(),
            found_in,
        ) != Selection::Selected
        {
            return None;
        }
        // Only `fromAll()` delivers a tombstone as an ordinary event.
        if record.revision() == Revision::TOMBSTONE && !source.all {
            return None;
        }

        // A link determines where and when the event appears in the source. The target supplies the rest.
        let category = source.selected_category(self.category_rule, found_in);
        let category_stream = if source.reads_through_category(self.category_rule, found_in) {
            Some(found_in.to_owned())
        } else {
            None
        };
        let written_link = match &resolved.link {
            Some(RecordedEvent::Written(link)) => Some(*link),
            Some(RecordedEvent::Withheld(_) | RecordedEvent::Entry(_)) | None => None,
        };
        let link_metadata = written_link.map(|link| custom_metadata(link).into_owned().into());
        let link = written_link.map(|link| Link {
            stream: link.stream().to_owned(),
            created_by: link.created_by().map(str::to_owned),
            target_position: record.position().get(),
        });
        let is_projected = match original {
            RecordedEvent::Written(original) => original.marks().author == Author::Projection,
            RecordedEvent::Withheld(_) | RecordedEvent::Entry(_) => false,
        };
        let mut event = Event {
            category: category.map(str::to_owned),
            category_stream,
            link,
            link_metadata,
            is_projected,
            position: original.position().get(),
            created_ticks: original.created().ticks(),
            ..event(record, EventKind::Recorded)
        };
        if self.is_inline {
            event.metadata = record.metadata();
        }
        Some(event)
    }
}

/// If a record marks a stream as deleted, returns that stream and the kind of deletion.
fn deletion(record: &Record) -> Option<(StreamName, EventKind)> {
    let stream = record.deleted_stream()?;
    if record.revision() == Revision::TOMBSTONE {
        Some((stream, EventKind::Tombstoned))
    } else {
        Some((stream, EventKind::SoftDeleted))
    }
}

/// Converts a record to the form in which the engine receives it.
pub(crate) fn event(record: &Record, kind: EventKind) -> Event {
    // Scripts receive the properties of a v2 event as JSON.
    let metadata = if record.properties().is_struct() {
        custom_metadata(record).into_owned().into()
    } else {
        record.metadata()
    };
    Event {
        kind: kind.into(),
        stream: record.stream().to_owned(),
        revision: record.revision().get(),
        position: record.position().get(),
        r#type: record.event_type().to_owned(),
        id: record.id().uuid().to_string(),
        is_json: record.content() == annals_core::Content::Json,
        data: data_for_script(record),
        metadata,
        created_ticks: record.created().ticks(),
        created_by: record.created_by().map(str::to_owned),
        correlation_key: record.custom_correlation_key().map(str::to_owned),
        category: None,
        link: None,
        link_metadata: None,
        category_stream: None,
        is_projected: record.marks().author == Author::Projection,
    }
}

/// Collects the events of one page that the script receives.
struct Collector<'s> {
    store: &'s Store,
    filter: &'s SourceFilter,
    /// The retention state of the streams on this page.
    views: HashMap<StreamName, StreamView>,
    events: Vec<Event>,
    /// The memory that `events` occupies.
    bytes: usize,
    /// The owner's permissions, which apply to the targets of links.
    scope: &'s ReadScope,
    /// The streams whose events are part of the source ([`SourceFilter::check`]).
    source_scope: ReadScope,
    /// The result of `source_scope` for the streams on this page.
    in_scope: HashMap<StreamName, bool>,
    /// See [`SourcePage::first_missing`].
    first_missing: Option<Position>,
    /// See [`SourcePage::last_revocable_skip`].
    last_revocable_skip: Option<Position>,
}

impl Collector<'_> {
    fn record_missing(&mut self, at: Position) {
        self.first_missing = Some(self.first_missing.map_or(at, |first| first.min(at)));
        self.record_revocable_skip(at);
    }

    fn record_revocable_skip(&mut self, at: Position) {
        self.last_revocable_skip = self.last_revocable_skip.max(Some(at));
    }

    /// True if the owner may read a record of the source. Otherwise it does not exist for the projection.
    fn is_in_scope(&mut self, record: &Record) -> Result<bool, Failure> {
        if record.stream_slice().starts_with(b"$") && is_off_limits(&record.stream_name()) {
            return Ok(false);
        }
        if !self.source_scope.is_limited() {
            return Ok(true);
        }

        // Readers of a stream learn of its deletion, even if they may not read its metadata.
        let deleted = if self.filter.source.handles_deletions {
            record.deleted_stream()
        } else {
            None
        };
        let stream = deleted.unwrap_or_else(|| record.stream_name());
        match self.in_scope.entry(stream) {
            Entry::Occupied(cached) => Ok(*cached.get()),
            Entry::Vacant(entry) => {
                let is_included = self.source_scope.includes(self.store, entry.key())?;
                Ok(*entry.insert(is_included))
            }
        }
    }

    /// Returns true if a link that is not followed counts as missing: its target is gone, or did not exist when the
    /// link was written. Returns false if an earlier target was erased, or if the owner may not read the stream that it names.
    fn lacks_target(&self, link: &Record) -> Result<bool, Failure> {
        let Some((revision, stream)) = link_target(link.data_slice()) else {
            return Ok(false);
        };
        if is_off_limits(&stream) || !self.filter.would_select(link) {
            return Ok(false);
        }

        // An entry that the owner may not read is missing too. Otherwise a link would reveal the length of an index.
        if let Some(index) = IndexName::parse(&stream) {
            let one = PageLimit {
                records: 1,
                bytes: 1,
            };
            let entries = self
                .store
                .read_index(&index, revision.get(), Direction::Forward, one)?;
            let entry = entries
                .into_iter()
                .find(|entry| entry.revision == revision.get());
            return self.lacks_entry(link, entry.map(|entry| entry.record));
        }
        if Tag::of_stream(&stream).is_some() {
            let entry = self.store.stored_record(Position::new(revision.get()))?;
            return self.lacks_entry(link, entry);
        }

        if !self.scope.includes(self.store, &stream)? {
            return Ok(false);
        }
        let Some(target) = self.store.stored_record_at(&stream, revision)? else {
            return Ok(true);
        };
        Ok(target.position() > link.position() || !is_erased(self.store, &target)?)
    }

    /// As [`Collector::lacks_target`], for a link to an entry of an index. `entry` is its record or its stub.
    fn lacks_entry(&self, link: &Record, entry: Option<Record>) -> Result<bool, Failure> {
        // The entry may itself be a link.
        let mut target = entry;
        if let Some(inner) = &target
            && inner.event_type() == EventType::LINK
            && let Some((revision, stream)) = link_target(inner.data_slice())
        {
            target = self.store.stored_record_at(&stream, revision)?;
        }
        let Some(target) = target else {
            return Ok(true);
        };
        Ok(target.position() > link.position()
            || !self.scope.includes(self.store, &target.stream_name())?
            || !is_erased(self.store, &target)?)
    }

    /// Returns true if a record is still visible in its stream. Indexes also list truncated and expired
    /// events. `fromAll()` receives those, as any reader of the log does.
    fn is_visible(&mut self, record: &Record) -> Result<bool, Failure> {
        if self.filter.source.all {
            return Ok(true);
        }
        let view = match self.views.entry(record.stream_name()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                let view = view(self.store, new.key(), self.store.now())?;
                new.insert(view)
            }
        };
        Ok(shows(view, record))
    }
}

impl Sink for Collector<'_> {
    type Error = Failure;

    fn event(&mut self, event: &ResolvedEvent<&Record>) -> Result<(), Failure> {
        // Skip what does not exist for this projection. That does not count as missing.
        let RecordedEvent::Written(original) = event.original() else {
            return Ok(());
        };
        if !self.is_in_scope(original)? {
            if self.source_scope.is_limited() {
                self.record_revocable_skip(original.position());
            }
            return Ok(());
        }
        let target = match (&event.event, &event.link) {
            (Some(RecordedEvent::Written(target)), Some(_)) => Some(*target),
            _ => None,
        };
        if target.is_some_and(|target| is_off_limits(&target.stream_name())) {
            return Ok(());
        }

        // A later target may or may not exist when the link is read, so it is treated as if it never did.
        let has_later_target = target.is_some_and(|target| target.position() > original.position());
        if event.link.is_some() && (target.is_none() || has_later_target) {
            if self.lacks_target(original)? {
                self.record_missing(original.position());
            } else {
                self.record_revocable_skip(original.position());
            }
            return Ok(());
        }

        // Apply the script's selection.
        let Some(chosen) = self.filter.choose(event) else {
            return Ok(());
        };

        // A selected event is missing if retention hides it, if its link may not be followed, or if a script
        // cannot parse it. The page has already checked the retention of a link's target.
        let is_hidden = chosen.kind() == EventKind::Recorded && !self.is_visible(original)?;
        if is_hidden && is_erased(self.store, original)? {
            return Ok(());
        }
        let is_withheld = match target {
            Some(target) => !may_follow(self.store, original, target)?,
            None => false,
        };
        let is_malformed = !self.filter.is_inline && chosen.is_malformed();
        if is_hidden || is_withheld || is_malformed {
            self.record_missing(original.position());
            return Ok(());
        }

        self.bytes +=
            chosen.data.len() + chosen.metadata.len() + chosen.stream.len() + size_of::<Event>();
        self.events.push(chosen);
        Ok(())
    }

    fn reclaimed(&mut self, stub: &Record) {
        // If the store cannot be read, an unnecessary warning is the safer choice.
        if self.filter.would_select(stub)
            && !is_erased(self.store, stub).unwrap_or(false)
            && self.is_in_scope(stub).unwrap_or(true)
        {
            self.record_missing(stub.position());
        }
    }

    fn may_skip_stubs_after(&self, stub: Position) -> bool {
        // Only the first missing event is reported. Until it is found, any stub may be that event.
        self.first_missing.is_some_and(|first| first <= stub)
    }

    fn hidden(&mut self, first: Position) {
        self.record_missing(first);
    }

    fn bytes(&self) -> usize {
        self.bytes
    }
}

impl SourceReader {
    /// Opens the source after a position. Blocking.
    ///
    /// # Errors
    /// The store cannot be read.
    pub(crate) fn open(
        store: &Store,
        filter: Arc<SourceFilter>,
        after: Position,
    ) -> Result<SourceReader, Failure> {
        let start = if after == Position::START {
            Start::Beginning
        } else {
            Start::At(after)
        };
        let source = match &filter.lists {
            Some(lists) => annals_reading::Source::Merged {
                lists: with_imported_stubs(&filter.source, lists),
                with_deletions: filter.source.handles_deletions,
                start,
            },
            None => annals_reading::Source::All {
                start,
                selection: None,
            },
        };
        let cursor = Cursor::subscription(store, source)?;
        Ok(SourceReader { filter, cursor })
    }

    /// Returns the notification for new events in this source.
    pub(crate) fn wakeup(&self, store: &Store) -> Wakeup {
        Wakeup::of(&self.cursor, store)
    }

    /// Returns the place of this reader in its source.
    pub(crate) fn cursor(&self) -> &Cursor {
        &self.cursor
    }

    /// Reads the next page with the owner's permissions, up to `until` inclusive. Blocking.
    ///
    /// # Errors
    /// Nothing was read, and the next attempt starts at the same position.
    pub(crate) fn read(
        &mut self,
        store: &Store,
        owner: Arc<Principal>,
        until: Position,
        limit: PageLimit,
    ) -> Result<SourcePage, Failure> {
        // Check permissions for every page, so that a revocation takes effect.
        let source_scope = self.filter.check(store, &owner)?;
        let resolve_links = self.filter.resolves_links();
        let options = ReadOptions {
            resolve_links,
            scope: ReadScope::of(owner),
        };

        // Fix the end before reading. Events that are applied during the read have higher positions.
        let tail = store.tail().min(until);
        let collector = Collector {
            store,
            filter: &self.filter,
            views: HashMap::new(),
            events: Vec::new(),
            bytes: 0,
            scope: &options.scope,
            source_scope,
            in_scope: HashMap::new(),
            first_missing: None,
            last_revocable_skip: None,
        };
        let mut page = Page::new(store, &options, Some(tail), limit, collector);
        let progress = self.cursor.read(&mut page)?;
        let examined = page.events();
        let Collector {
            events,
            first_missing,
            last_revocable_skip,
            ..
        } = page.into_sink();

        // At the end of the lists, the source has no further event up to the tail.
        let passed = Position::new(self.cursor.passed().unwrap_or(0));
        let through = if progress.at_end {
            passed.max(tail)
        } else {
            passed
        };
        Ok(SourcePage {
            events,
            through,
            examined,
            at_end: progress.at_end,
            first_missing,
            last_revocable_skip,
        })
    }
}

#[cfg(test)]
mod tests;
