//! The source of a group: the events that it delivers.
//!
//! Groups use the same cursor as subscriptions ([`annals_reading`]), so truncation, links and
//! filters are decided in one place. Events are kept as they were read. They become messages when
//! they are delivered (`server-groups/persistent_subscriptions`).
//!
//! A group reads everything in its source. The permissions of a consumer are checked when an event is
//! delivered to it.

use std::collections::HashMap;

use annals_background::Kind;
use annals_core::filter::{Filter, Subject, TooCostly};
use annals_core::group::{GroupName, Strategy, key};
use annals_core::tag::Tag;
use annals_core::{EventId, Position, Revision, StreamName};
use annals_log::{Failure, Log, PagePermit, ReadPacer};
use annals_reading::{
    Cursor, Page, ReadOptions, ReadScope, RecordedEvent, ResolvedEvent, SelectedBy, Sink, Start,
    Wakeup, entry_at, link_target, tagged_at,
};
use annals_store::{IndexName, PageLimit, Record, Store};
use serde::{Deserialize, Serialize};

use crate::definition::{Definition, Selection};
use crate::visibility::{RemovalMark, Visibility};

/// An event that a group has loaded.
#[derive(Clone, Debug)]
pub(crate) struct Loaded {
    /// The event as consumers get it.
    pub(crate) event: ResolvedEvent<Record>,
    /// The id with which consumers ack or nack it.
    pub(crate) id: EventId,
    /// The key by which pinned strategies choose a consumer.
    pub(crate) key: u64,
    /// Its size in memory, in bytes.
    pub(crate) bytes: usize,
    /// The mark from before it was read.
    pub(crate) read_at: RemovalMark,
}

/// The result of one read.
pub(crate) struct SourceBatch {
    /// Events and their places, ascending.
    pub(crate) events: Vec<(u64, Loaded)>,
    /// The place up to which everything was read, inclusive. None at the beginning.
    pub(crate) passed: Option<u64>,
    /// True if the end was reached.
    pub(crate) at_end: bool,
    /// Errors of the filter, by the places of the events on which it could not decide.
    pub(crate) undecided: HashMap<u64, TooCostly>,
}

/// The place of a group in its source.
pub(crate) struct GroupSource {
    cursor: Cursor,
    options: ReadOptions,
    strategy: Strategy,
    /// `None` until the first batch is admitted.
    pacer: Option<Box<ReadPacer>>,
}

impl GroupSource {
    /// Opens the source of a group, right after a place. Blocking.
    pub(crate) fn open(
        store: &Store,
        definition: &Definition,
        after: Option<u64>,
    ) -> Result<GroupSource, Failure> {
        // The server stores no such place. A group that waited there would skip events without any sign.
        if definition.name.is_all() && after > Some(store.tail().get()) {
            let why = "the start or checkpoint is beyond the end of the log; delete the group and create it again";
            return Err(Failure::invalid("start", why));
        }

        let cursor = Cursor::subscription(store, reading_source(definition, after)?)?;
        Ok(GroupSource {
            cursor,
            options: options(definition),
            strategy: definition.settings.strategy,
            pacer: None,
        })
    }

    /// Returns the notifier for new events in this source.
    pub(crate) fn wakeup(&self, store: &Store) -> Wakeup {
        Wakeup::of(&self.cursor, store)
    }

    /// Waits until the next batch may be read. A group that is catching up is background work, in the turn of the
    /// account that has created it.
    pub(crate) async fn admit(&mut self, log: &Log, account: Option<&str>) -> PagePermit {
        let owner = account.unwrap_or_default();
        let new_pacer = || Box::new(log.read_pacer(Kind::Group, owner));
        let pacer = self.pacer.get_or_insert_with(new_pacer);
        pacer.admit(&self.cursor).await
    }

    /// Reads the next batch: at most `events` events and about `bytes` bytes, within the limit of a
    /// step. Blocking.
    ///
    /// # Errors
    /// After an error nothing has been read, and the next attempt starts at the same place.
    pub(crate) fn read(
        &mut self,
        store: &Store,
        events: usize,
        bytes: usize,
        step: PageLimit,
    ) -> Result<SourceBatch, Failure> {
        let limit = PageLimit {
            records: events,
            bytes,
        };
        let read_at = RemovalMark::current(store);
        let loading = EventLoader::new(self.strategy, self.cursor.is_of_log(), read_at);
        let mut page = Page::new(store, &self.options, None, limit, loading).within(step);
        let step = self.cursor.read(&mut page)?;
        let EventLoader {
            mut events,
            undecided,
            ..
        } = page.into_sink();

        // A cursor that has been live also returns the events that its stream hides. It has already
        // moved, so an event that cannot be checked stays.
        let mut visibility = Visibility::new(store, self.cursor.is_of_log());
        events.retain(|(_, loaded)| {
            let is_gone = visibility.is_gone(&loaded.event, loaded.read_at);
            !is_gone.unwrap_or(false)
        });
        Ok(SourceBatch {
            events,
            passed: self.cursor.passed(),
            at_end: step.at_end,
            undecided,
        })
    }
}

fn options(definition: &Definition) -> ReadOptions {
    ReadOptions {
        resolve_links: definition.settings.resolve_links,
        scope: ReadScope::ALL,
    }
}

/// The sink that collects the events of one read.
struct EventLoader {
    strategy: Strategy,
    is_of_log: bool,
    read_at: RemovalMark,
    events: Vec<(u64, Loaded)>,
    bytes: usize,
    undecided: HashMap<u64, TooCostly>,
}

impl EventLoader {
    /// Creates an empty sink. Its events must be read after the mark `read_at` was taken.
    fn new(strategy: Strategy, is_of_log: bool, read_at: RemovalMark) -> Self {
        EventLoader {
            strategy,
            is_of_log,
            read_at,
            events: Vec::new(),
            bytes: 0,
            undecided: HashMap::new(),
        }
    }
}

impl Sink for EventLoader {
    type Error = Failure;

    fn event(&mut self, event: &ResolvedEvent<&Record>) -> Result<(), Failure> {
        let original = event.original();
        let place = if self.is_of_log {
            original.position().get()
        } else {
            original.revision()
        };
        let bytes = [&event.event, &event.link]
            .into_iter()
            .flatten()
            .map(RecordedEvent::bytes)
            .sum();
        let loaded = Loaded {
            id: original.id(),
            key: key_of(event, self.strategy),
            bytes,
            event: event.to_owned(),
            read_at: self.read_at,
        };
        self.bytes += bytes;
        self.events.push((place, loaded));
        Ok(())
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    /// There is no caller to return the error to, so it is recorded and the runner parks the event.
    fn undecided(&mut self, at: Position, why: TooCostly) -> Result<(), Failure> {
        self.undecided.insert(at.get(), why);
        Ok(())
    }
}

/// Returns the key by which pinned strategies preserve order. A link has the key of its target.
fn key_of(event: &ResolvedEvent<&Record>, strategy: Strategy) -> u64 {
    // A deletion goes to the consumer that has the other events of the deleted stream.
    if let Some(RecordedEvent::Entry(entry)) = &event.link
        && let Some(deleted) = &entry.deleted
    {
        return key(deleted.as_bytes());
    }
    let source = event.event.as_ref().unwrap_or_else(|| event.original());
    let correlation = match (strategy, source) {
        (Strategy::PinnedByCorrelation, RecordedEvent::Written(record)) => record.correlation_id(),
        (Strategy::PinnedByCorrelation, RecordedEvent::Withheld(_) | RecordedEvent::Entry(_))
        | (Strategy::DispatchToSingle | Strategy::RoundRobin | Strategy::Pinned, _) => None,
    };
    correlation.map_or_else(|| key(source.stream().as_bytes()), |id| key(id.as_bytes()))
}

/// Returns the event of a parked message, as it was delivered. None if it is gone. Blocking.
pub(crate) fn unpark(
    store: &Store,
    definition: &Definition,
    message: &Record,
) -> Result<Option<Loaded>, Failure> {
    let read_at = RemovalMark::current(store);

    // A link that led to a redacted event would otherwise be replayed without its target.
    if let Some((revision, stream)) = link_target(&message.data())
        && store.head(&stream)?.redacted_at > Some(message.position())
        && store.record_at(&stream, revision)?.is_none()
    {
        return Ok(None);
    }

    let ParkedMetadata { delivered_as, .. } =
        annals_json::from_slice(&message.metadata()).unwrap_or_default();
    let place = delivered_as.map_or_else(|| message.data(), Into::into);
    let Some((revision, stream)) = link_target(&place) else {
        return Ok(None);
    };
    let options = options(definition);
    let one = PageLimit {
        records: 1,
        bytes: 1,
    };
    let mut page = Page::new(
        store,
        &options,
        None,
        one,
        EventLoader::new(definition.settings.strategy, false, read_at),
    );
    match IndexName::parse(&stream) {
        Some(index) => {
            let Some(entry) = entry_at(store, &index, revision.get())? else {
                return Ok(None);
            };
            page.entry(&stream, entry.revision, &entry.record)?;
        }
        None if let Some(tag) = Tag::of_stream(&stream) => {
            let Some(record) = tagged_at(store, &tag, revision.get())? else {
                return Ok(None);
            };
            page.entry(&stream, revision.get(), &record)?;
        }
        None => {
            let Some(record) = store.record_at(&stream, revision)? else {
                return Ok(None);
            };
            page.event(&record)?;
        }
    }
    Ok(page.into_sink().events.pop().map(|(_, loaded)| loaded))
}

fn reading_source(
    definition: &Definition,
    after: Option<u64>,
) -> Result<annals_reading::Source, Failure> {
    if definition.name.is_all() {
        let by = match &definition.selection {
            None => SelectedBy::Everything,
            Some(selection) => selected(selection)?,
        };
        // Groups need no checkpoints of the filter.
        let selection = annals_reading::Selection {
            by,
            checkpoint_every: u64::MAX,
        };
        let start = after.map_or(Start::Beginning, |after| Start::At(Position::new(after)));
        return Ok(annals_reading::Source::All {
            start,
            selection: Some(selection),
        });
    }
    let name = StreamName::new(definition.name.source.clone())?;
    let start = after.map_or(Start::Beginning, |after| {
        Start::At(Revision::saturating(after))
    });
    Ok(annals_reading::Source::named(name, start))
}

/// Returns the filter of a group on the whole log.
pub fn selected(selection: &Selection) -> Result<SelectedBy, Failure> {
    let subject = if selection.by_stream {
        Subject::Stream
    } else {
        Subject::EventType
    };
    let filter = Filter::new(subject, &selection.regex, selection.prefixes.clone())?;
    Ok(SelectedBy::Filter(filter))
}

/// Returns the current last place of a source, after which a group that starts "from the end"
/// reads. `None` if the source is empty. Blocking.
pub fn end(store: &Store, name: &GroupName) -> Result<Option<u64>, Failure> {
    if name.is_all() {
        return Ok(Some(store.tail().get()).filter(|tail| *tail > 0));
    }
    let stream = StreamName::new(name.source.clone())?;
    if let Some(tag) = Tag::of_stream(&stream) {
        return Ok(store
            .newest_with_tag(&tag, store.tail())?
            .map(Position::get));
    }
    Ok(match IndexName::parse(&stream) {
        Some(index) => store.index_len(&index)?.checked_sub(1),
        None => store.head(&stream)?.last.map(Revision::get),
    })
}

/// Returns the last revision that a stream or index had at log position `at`. A group that starts
/// at that point in time reads after it. Blocking.
pub fn last_at(store: &Store, name: &GroupName, at: Position) -> Result<Option<u64>, Failure> {
    let stream = StreamName::new(name.source.clone())?;
    if let Some(tag) = Tag::of_stream(&stream) {
        let newest = store.newest_with_tag(&tag, at.min(store.tail()))?;
        return Ok(newest.map(Position::get));
    }
    let len = match IndexName::parse(&stream) {
        Some(index) => store.index_len_at(&index, at)?,
        None => store.stream_len_at(&stream, at)?,
    };
    Ok(len.checked_sub(1))
}

/// The metadata of a parked message.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(crate) struct ParkedMetadata {
    /// The time at which it was parked.
    pub(crate) added: String,
    /// The reason.
    pub(crate) reason: String,
    /// The place in the source.
    pub(crate) subscription_event_number: u64,
    /// A link to the entry in the source, if that differs from the target of the parked message: an
    /// index entry, or a link that was resolved.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) delivered_as: Option<String>,
}

/// Links to a delivered event, from which it can be found again.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct EventLinks {
    /// A link to the event itself.
    pub(crate) event: String,
    /// The revision in the source.
    pub(crate) place: u64,
    /// A link to the entry in the source.
    pub(crate) delivered_as: String,
}

/// Returns the links to a delivered event.
pub(crate) fn event_links(event: &ResolvedEvent<Record>) -> EventLinks {
    let link_to =
        |event: &RecordedEvent<Record>| format!("{}@{}", event.revision(), event.stream());
    let original = event.original();
    let delivered_as = link_to(original);
    let leads_to = match (&event.link, &event.event) {
        (Some(_), Some(target)) => link_to(target),
        // The target is gone, or links are not resolved.
        (Some(link), None) => String::from_utf8_lossy(&link.data()).into_owned(),
        (None, Some(RecordedEvent::Entry(entry))) => {
            String::from_utf8_lossy(&entry.data).into_owned()
        }
        (None, Some(RecordedEvent::Written(_) | RecordedEvent::Withheld(_)) | None) => {
            delivered_as.clone()
        }
    };
    EventLinks {
        event: leads_to,
        place: original.revision(),
        delivered_as,
    }
}

#[cfg(test)]
pub(crate) mod tests;
