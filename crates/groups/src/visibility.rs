//! Decides whether a group may still send an event that it has loaded.
//!
//! An event can wait in memory for a long time, and two things can happen to it meanwhile:
//!
//! - Its stream *hides* it, by deletion, `$tb` or `$maxAge`. A group on that stream skips it, and links
//!   lose it as their target. `$all` and the indexes still list it.
//! - A scavenge or a redaction *removes* it. No group sends it, except as an index entry that reports
//!   a deletion.
//!
//! `$maxCount` hides nothing here. One append can exceed it, so even a consumer without lag would miss events.
//!
//! The check that guarantees this runs just before a message is sent ([`Delivery::checked`]). The runner
//! applies the same rule to new batches and to waiting messages, so that they do not count as lag.
//!
//! # Limitations
//! An event that was skipped, or a link that was loaded without its target, is not read again if a later
//! change of the metadata reveals the event.

use std::collections::HashMap;

use annals_core::group::GroupName;
use annals_core::{Position, Revision, StreamName, Timestamp};
use annals_log::{Failure, blocking};
use annals_reading::{RecordedEvent, ResolvedEvent, shows, try_view, view};
use annals_store::{Record, Store, StreamView};

use crate::handle::Delivery;

/// A value that changes whenever the store removes events. While it stays the same, a record that was
/// read after it was taken is still stored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RemovalMark {
    scavenge_commands: u64,
    expired_events: u64,
    last_redaction: Option<Position>,
}

/// One check of events that were all loaded before it was created. It looks up each stream once.
pub(crate) struct Visibility<'a> {
    store: &'a Store,
    /// True if the source is `$all`.
    is_of_log: bool,
    now: Timestamp,
    removals: RemovalMark,
    views: HashMap<StreamName, StreamView>,
}

impl RemovalMark {
    /// Returns the current mark. It does not block.
    pub(crate) fn current(store: &Store) -> RemovalMark {
        let registers = store.registers();
        RemovalMark {
            scavenge_commands: registers.scavenge.map_or(0, |last| last.commands),
            expired_events: registers.expired.unwrap_or(0),
            last_redaction: registers.last_redaction,
        }
    }
}

impl<'a> Visibility<'a> {
    /// Starts a check at the current time.
    pub(crate) fn new(store: &'a Store, is_of_log: bool) -> Self {
        Visibility {
            store,
            is_of_log,
            now: store.now(),
            removals: RemovalMark::current(store),
            views: HashMap::new(),
        }
    }

    /// True if the event must not be sent any more. It was still stored at the mark `stored_at`. Blocking.
    pub(crate) fn is_gone(
        &mut self,
        event: &ResolvedEvent<Record>,
        stored_at: RemovalMark,
    ) -> Result<bool, Failure> {
        if let Some(record) = hideable(event, self.is_of_log)
            && self.is_hidden(record)?
        {
            return Ok(true);
        }
        let original = event.original();
        if matches!(original, RecordedEvent::Entry(entry) if entry.deleted.is_some()) {
            return Ok(false);
        }
        if stored_at == self.removals {
            return Ok(false);
        }
        let stored = self.store.local_record(original.position())?;
        Ok(stored.is_none_or(|record| record.is_reclaimed()))
    }

    /// Returns a message as it may be sent, if at all. Blocking.
    fn apply_to(&mut self, mut delivery: Delivery) -> Result<Option<Delivery>, Failure> {
        if self.is_gone(&delivery.event, delivery.read_at)? {
            return Ok(None);
        }
        let Some(record) = target(&delivery.event) else {
            return Ok(Some(delivery));
        };

        // A link is discarded with a redacted target, and outlives a hidden or scavenged one.
        let mut is_scavenged = false;
        if delivery.read_at != self.removals
            && let Some(stored) = self.store.local_record(record.position())?
        {
            if stored.is_redacted() {
                return Ok(None);
            }
            is_scavenged = stored.is_reclaimed();
        }
        if is_scavenged || self.is_hidden(record)? {
            delivery.event.event = None;
        }
        Ok(Some(delivery))
    }

    fn is_hidden(&mut self, record: &Record) -> Result<bool, Failure> {
        let stream = record.stream_name();
        if let Some(known) = self.views.get(&stream) {
            return Ok(!shows(known, record));
        }
        let found = without_max_count(view(self.store, &stream, self.now)?);
        let is_hidden = !shows(&found, record);
        self.views.insert(stream, found);
        Ok(is_hidden)
    }
}

impl Delivery {
    /// Returns the message as it may be sent now: a link may have lost its target.
    /// After `None`, the caller must [discard](crate::Handle::discard) the message.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn checked(
        self,
        store: &Store,
        group: &GroupName,
    ) -> Result<Option<Delivery>, Failure> {
        let is_of_log = group.is_all();

        // The state in memory is usually enough to show that nothing has changed.
        let is_shown = |record: &Record| is_known_to_be_shown(store, record);
        if self.read_at == RemovalMark::current(store)
            && hideable(&self.event, is_of_log).is_none_or(is_shown)
            && target(&self.event).is_none_or(is_shown)
        {
            return Ok(Some(self));
        }
        let store = store.clone();
        blocking(move || Visibility::new(&store, is_of_log).apply_to(self)).await
    }
}

/// True if the state in memory shows that a record is not hidden. It does not block.
pub(crate) fn is_known_to_be_shown(store: &Store, record: &Record) -> bool {
    let found = try_view(store, &record.stream_name(), store.now());
    found.is_some_and(|found| shows(&without_max_count(found), record))
}

/// Returns a view in which newer events do not displace older ones.
fn without_max_count(mut view: StreamView) -> StreamView {
    let mut head = view.head.clone();
    head.metadata.max_count = None;
    view.first_visible = head.first_visible();
    view
}

/// Returns the record that was read, if the source is its stream and so can hide it. A tombstone is never
/// hidden, because it notifies the consumers of the deletion.
pub(crate) fn hideable(event: &ResolvedEvent<Record>, is_of_log: bool) -> Option<&Record> {
    if is_of_log {
        return None;
    }
    record_of(event.original()).filter(|record| record.revision() != Revision::TOMBSTONE)
}

/// Returns the record to which a link was resolved.
fn target(event: &ResolvedEvent<Record>) -> Option<&Record> {
    match (&event.link, &event.event) {
        (Some(_), Some(target)) => record_of(target),
        (None, _) | (_, None) => None,
    }
}

fn record_of(event: &RecordedEvent<Record>) -> Option<&Record> {
    match event {
        RecordedEvent::Written(record) | RecordedEvent::Withheld(record) => Some(record),
        RecordedEvent::Entry(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use annals_core::erasure::{Actor, Change, Request, Subject};
    use annals_core::group::Origin;
    use annals_core::{Command, Expected, Housekeeping};
    use annals_store::{PageLimit, ScanLimit};

    use super::*;
    use crate::source::tests::{append, apply, definition, read, store_of};
    use crate::source::{GroupSource, Loaded};

    const EVENTS: [(&str, &str, &str); 4] = [
        ("order-1", "T", "{}"),
        ("order-1", "T", "{}"),
        ("order-1", "T", "{}"),
        ("links", "$>", "0@order-1"),
    ];

    const STEP: PageLimit = PageLimit {
        records: 100,
        bytes: 1 << 20,
    };

    /// The position of an event, and whether it is more than a link without a target.
    fn summary(event: &ResolvedEvent<Record>) -> (Position, bool) {
        (event.original().position(), event.event.is_some())
    }

    fn delete(store: &Store) {
        let stream = StreamName::new("order-1").expect("a name");
        let expected = Expected::Any;
        apply(store, Command::Delete { stream, expected });
    }

    fn tombstone(store: &Store) {
        let stream = StreamName::new("order-1").expect("a name");
        let expected = Expected::Any;
        apply(store, Command::Tombstone { stream, expected });
    }

    /// Requests the erasure of the stream. No job redacts its events.
    fn erase(store: &Store) {
        let request = Request {
            id: uuid::Uuid::from_u128(1),
            subject: Subject {
                streams: vec![StreamName::new("order-1").expect("a name")],
                events: Vec::new(),
                tombstone: false,
            },
            reason: "a test".to_owned(),
            rebuild: false,
            emitted: false,
            actor: Actor::Cluster,
        };
        apply(store, Command::from(Change::Start(request)));
    }

    fn set_metadata(store: &Store, json: &'static str) {
        append(store, "$$order-1", "$metadata", json);
    }

    fn scavenge(store: &Store) {
        let id = uuid::Uuid::from_u128(1);
        let start = Housekeeping::StartScavenge { id };
        apply(store, Command::Housekeeping(start));
        while let Some(running) = store.registers().scavenge.filter(|last| last.is_running()) {
            let limit = ScanLimit {
                records: 100,
                bytes: 1 << 20,
            };
            let step = store.find_gone(&running, limit).expect("read").step;
            apply(store, Command::Housekeeping(Housekeeping::Reclaim(step)));
        }
    }

    /// Returns what a consumer gets of these events.
    async fn sent(store: &Store, source: &str, events: Vec<Loaded>) -> Vec<(Position, bool)> {
        let name = definition(source, true).name;
        let mut sent = Vec::new();
        for loaded in events {
            let delivery = Delivery {
                place: Origin::Source(0),
                event: loaded.event,
                retries: 0,
                read_at: loaded.read_at,
            };
            if let Some(delivery) = delivery.checked(store, &name).await.expect("checked") {
                sent.push(summary(&delivery.event));
            }
        }
        sent
    }

    #[tokio::test]
    async fn a_loaded_event_is_sent_as_a_new_read_returns_it() {
        let changes: [fn(&Store); 9] = [
            |_| {},
            delete,
            |store| set_metadata(store, r#"{"$tb":1}"#),
            |store| {
                set_metadata(store, r#"{"$maxCount":1}"#);
                scavenge(store);
            },
            |store| set_metadata(store, r#"{"$maxAge":1}"#),
            |store| {
                delete(store);
                append(store, "order-1", "T", "{}");
            },
            |store| {
                delete(store);
                scavenge(store);
            },
            |store| {
                set_metadata(store, r#"{"$tb":1}"#);
                scavenge(store);
                set_metadata(store, "{}");
            },
            |store| {
                erase(store);
                append(store, "order-1", "T", "{}");
                set_metadata(store, "{}");
            },
        ];
        for (number, change) in changes.into_iter().enumerate() {
            let (store, _directory) = store_of(&EVENTS);
            let loaded_to = store.tail();
            let mut groups = Vec::new();
            for source in ["order-1", "links", "$ce-order", "$et-T", "$all"] {
                for resolve_links in [true, false] {
                    let group = definition(source, resolve_links);
                    groups.push((source, read(&store, &group), group));
                }
            }

            change(&store);
            for (source, loaded, group) in groups {
                let expected: Vec<_> = read(&store, &group)
                    .iter()
                    .map(|loaded| summary(&loaded.event))
                    .filter(|(position, _)| *position <= loaded_to)
                    .collect();
                let found = sent(&store, source, loaded).await;
                assert_eq!(found, expected, "change {number} of {source}");
            }
        }
    }

    #[tokio::test]
    async fn max_count_takes_no_event_from_a_live_group() {
        let (store, _directory) = store_of(&EVENTS);
        let group = definition("order-1", true);
        let mut source = GroupSource::open(&store, &group, None).expect("opened");
        let before = source.read(&store, 100, 1 << 20, STEP).expect("read");
        let links = read(&store, &definition("links", true));

        set_metadata(&store, r#"{"$maxCount":1}"#);
        append(&store, "order-1", "T", "{}");
        append(&store, "order-1", "T", "{}");
        let after = source.read(&store, 100, 1 << 20, STEP).expect("read");

        let events = before.events.into_iter().chain(after.events);
        let loaded = events.map(|(_, loaded)| loaded).collect();
        assert_eq!(sent(&store, "order-1", loaded).await.len(), 5);
        let with_target = (links[0].event.original().position(), true);
        assert_eq!(sent(&store, "links", links).await, [with_target]);
    }

    #[tokio::test]
    async fn a_live_group_gets_only_the_tombstone_of_a_deleted_stream() {
        let (store, _directory) = store_of(&EVENTS);
        let group = definition("order-1", true);
        let mut source = GroupSource::open(&store, &group, None).expect("opened");
        let before = source.read(&store, 100, 1 << 20, STEP).expect("read");
        assert_eq!(before.events.len(), 3);

        append(&store, "order-1", "T", "{}");
        tombstone(&store);
        let after = source.read(&store, 100, 1 << 20, STEP).expect("read");
        assert_eq!(after.events.len(), 1);
        assert_eq!(after.passed, Some(3));

        let events = before.events.into_iter().chain(after.events);
        let loaded = events.map(|(_, loaded)| loaded).collect();
        let found = sent(&store, "order-1", loaded).await;
        assert_eq!(found, [(store.tail(), true)]);
    }
}
