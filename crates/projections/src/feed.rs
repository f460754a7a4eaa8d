//! Buffers the events of a source that have yet to be folded, and reads the next page in the background.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_background::Kind;
use annals_core::Position;
use annals_log::{Failure, ReadPacer, blocking, resumable};
use annals_projector::messages::Event;
use annals_reading::Wakeup;
use annals_store::PageLimit;
use tokio_util::task::AbortOnDropHandle;

use crate::definition::Definition;
use crate::handle::Projections;
use crate::owner::Reader;
use crate::source::{SourceFilter, SourcePage, SourceReader};

const PAGE: PageLimit = PageLimit {
    records: 4_000,
    bytes: 4 * 1024 * 1024,
};

/// A last page with at most this many events is new input, not a backlog.
const CAUGHT_UP_EVENTS_MAX: usize = 100;

/// The interval at which a runner asks again whether a feed [is throttled](Feed::is_throttled).
pub(crate) const THROTTLED_INTERVAL: Duration = Duration::from_millis(10);

/// The end position of an unbounded read.
pub(crate) const NO_END: Position = Position::new(u64::MAX);

/// A cursor in a source, with the events of one page. It must be dropped after an error.
pub(crate) struct Feed {
    projections: Arc<Projections>,
    /// Its permissions are looked up for every page.
    on_behalf_of: Reader,
    /// `None` while `prefetch` has the reader.
    reader: Option<PacedReader>,
    /// The read of the next page, if one was started. It gives the reader back.
    prefetch: Option<AbortOnDropHandle<(PacedReader, Result<SourcePage, Failure>)>>,
    wakeup: Wakeup,
    buffer: Buffer,
    /// The time that all pages so far waited for the budget.
    throttled: Duration,
}

/// A reader whose pages are background work while it is behind.
struct PacedReader {
    source: SourceReader,
    pacer: ReadPacer,
    /// The time that the last page waited for the budget.
    throttled: Duration,
}

impl Feed {
    /// Opens the source of a definition after a position. `kind` is the work for which it is read.
    pub(crate) async fn open(
        projections: &Arc<Projections>,
        definition: &Definition,
        after: Position,
        kind: Kind,
    ) -> Result<Feed, Failure> {
        let owner = Reader::Owner(definition.run_as.clone());
        let filter = definition.filter(projections.log.store())?;
        Feed::open_filtered(projections, owner, filter, after, kind).await
    }

    /// As [`Feed::open`], for any reader and any source.
    pub(crate) async fn open_filtered(
        projections: &Arc<Projections>,
        on_behalf_of: Reader,
        filter: SourceFilter,
        after: Position,
        kind: Kind,
    ) -> Result<Feed, Failure> {
        let store = projections.log.store().clone();
        let filter = Arc::new(filter);
        let source = blocking(move || SourceReader::open(&store, filter, after)).await?;
        let pacer = projections.log.read_pacer(kind, on_behalf_of.name());
        Ok(Feed {
            projections: projections.clone(),
            on_behalf_of,
            wakeup: source.wakeup(projections.log.store()),
            reader: Some(PacedReader {
                source,
                pacer,
                throttled: Duration::ZERO,
            }),
            prefetch: None,
            buffer: Buffer::new(after),
            throttled: Duration::ZERO,
        })
    }

    /// Loads the next page, up to `until` inclusive, unless events are still pending. Returns the number
    /// of events that it examined, whether or not the script selects them.
    pub(crate) async fn fill(&mut self, until: Position) -> Result<usize, Failure> {
        if !self.pending().is_empty() {
            return Ok(0);
        }
        if self.buffer.page.through >= until {
            self.buffer.page.at_end = true;
            return Ok(0);
        }

        // Wait for the next page. In a backlog, its read was started by the previous call.
        self.start_prefetch(until);
        let prefetch = self.prefetch.take().ok_or(Failure::ShuttingDown)?;
        let (reader, page) = prefetch.await.map_err(|_| Failure::ShuttingDown)?;
        self.buffer.load(page?);
        self.throttled += reader.throttled;
        self.reader = Some(reader);

        // Read the page after it while this one is folded.
        if !self.buffer.page.at_end {
            self.start_prefetch(until);
        }
        Ok(self.buffer.page.examined)
    }

    /// Returns true if [`Feed::fill`] might have to wait for the background budget. The page is then
    /// read in the meantime.
    pub(crate) fn is_throttled(&mut self, until: Position) -> bool {
        let needs_page = self.pending().is_empty() && self.buffer.page.through < until;
        if !needs_page || !self.projections.log.background().is_limited() {
            return false;
        }
        self.start_prefetch(until);
        self.prefetch
            .as_ref()
            .is_some_and(|prefetch| !prefetch.is_finished())
    }

    /// Starts to read the next page, unless that read has already started.
    fn start_prefetch(&mut self, until: Position) {
        let Some(mut reader) = self.reader.take() else {
            return;
        };
        // This read sees everything that is applied so far. Anything later triggers another wake-up.
        self.wakeup.mark_seen();
        let projections = self.projections.clone();
        let on_behalf_of = self.on_behalf_of.clone();
        let read = resumable::inherit(async move {
            let started = Instant::now();
            let permit = reader.pacer.admit(reader.source.cursor()).await;
            reader.throttled = started.elapsed();
            blocking(move || {
                let page = permit.run(|step| {
                    let limit = PageLimit {
                        records: PAGE.records.min(step.records),
                        bytes: PAGE.bytes.min(step.bytes),
                    };
                    let owner = on_behalf_of.principal(&projections)?;
                    reader
                        .source
                        .read(projections.log.store(), owner, until, limit)
                });
                (reader, page)
            })
            .await
        });
        self.prefetch = Some(AbortOnDropHandle::new(tokio::spawn(read)));
    }

    /// Returns the time that the pages so far waited for the background budget.
    pub(crate) fn throttled(&self) -> Duration {
        self.throttled
    }

    /// Returns the events that were read but not yet consumed.
    pub(crate) fn pending(&self) -> &[Event] {
        self.buffer.pending()
    }

    /// Returns the position up to which all selected events are consumed, inclusive.
    pub(crate) fn position(&self) -> Position {
        self.buffer.position_after(0)
    }

    /// Returns what [`Feed::position`] will be after this many more events are consumed.
    pub(crate) fn position_after(&self, events: usize) -> Position {
        self.buffer.position_after(events)
    }

    /// Returns the first event up to `through`, inclusive, that is missing from the states because it no
    /// longer exists or was rejected.
    pub(crate) fn first_missing(&self, through: Position) -> Option<Position> {
        self.buffer.first_missing(through)
    }

    /// Returns true if the current page has skipped an event after `position` that a later read might deliver.
    pub(crate) fn has_revocable_skip_after(&self, position: Position) -> bool {
        let last_skip = self.buffer.page.last_revocable_skip;
        last_skip.is_some_and(|skipped| skipped > position)
    }

    /// Records that the first pending event is rejected, and therefore missing from the states.
    pub(crate) fn reject_next(&mut self) {
        self.buffer.reject_next();
    }

    /// Removes this many events from the front of the pending ones.
    pub(crate) fn consume(&mut self, events: usize) {
        self.buffer.consume(events);
    }

    /// Returns true if the current page is short and reaches the end of the source.
    pub(crate) fn is_caught_up(&self) -> bool {
        let page = &self.buffer.page;
        page.at_end && page.events.len() <= CAUGHT_UP_EVENTS_MAX
    }

    /// Returns true if all events that existed when the last page was read are consumed.
    pub(crate) fn is_drained(&self) -> bool {
        self.buffer.is_drained()
    }

    /// Waits until the source may have new events. Never returns unless the feed is drained, because the
    /// wake-up would be spent on a page that was read before it.
    pub(crate) async fn changed(&mut self) {
        // The wake-up fails only if the store is closed, and then the process is about to exit.
        if self.is_drained() && self.wakeup.changed().await {
            return;
        }
        std::future::pending().await
    }
}

/// The current page of a feed, and the progress within it.
struct Buffer {
    page: SourcePage,
    /// The number of the page's events that are consumed.
    consumed: usize,
    /// The first missing event on any page so far.
    first_missing: Option<Position>,
}

impl Buffer {
    fn new(after: Position) -> Buffer {
        Buffer {
            page: SourcePage {
                through: after,
                ..SourcePage::default()
            },
            consumed: 0,
            first_missing: None,
        }
    }

    /// Replaces the page. The position never moves backwards.
    fn load(&mut self, page: SourcePage) {
        assert!(self.pending().is_empty(), "no pending event may be dropped");
        if let Some(position) = page.first_missing {
            self.record_missing(position);
        }
        let through = page.through.max(self.page.through);
        self.page = SourcePage { through, ..page };
        self.consumed = 0;
    }

    fn pending(&self) -> &[Event] {
        &self.page.events[self.consumed..]
    }

    fn position_after(&self, events: usize) -> Position {
        // Unselected events count as consumed, so the position extends to just before the next one.
        match self.pending().get(events) {
            Some(next) => Position::new(next.position - 1),
            None => self.page.through,
        }
    }

    fn first_missing(&self, through: Position) -> Option<Position> {
        self.first_missing.filter(|first| *first <= through)
    }

    fn reject_next(&mut self) {
        if let Some(next) = self.pending().first() {
            self.record_missing(Position::new(next.position));
        }
    }

    fn record_missing(&mut self, position: Position) {
        let first = self.first_missing.unwrap_or(position);
        self.first_missing = Some(first.min(position));
    }

    fn consume(&mut self, events: usize) {
        assert!(
            events <= self.pending().len(),
            "only pending events can be consumed"
        );
        self.consumed += events;

        // Free the page's memory now, because the next page may be a long time coming.
        if self.pending().is_empty() {
            self.page.events = Vec::new();
            self.consumed = 0;
        }
    }

    fn is_drained(&self) -> bool {
        self.page.at_end && self.pending().is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::event_at;

    /// Returns a buffer with the last page of a source: events at 10 and 20, examined up to 30.
    fn buffer_with(first_missing: Option<Position>) -> Buffer {
        let mut buffer = Buffer::new(Position::START);
        buffer.load(SourcePage {
            events: vec![event_at(10), event_at(20)],
            through: Position::new(30),
            examined: 30,
            at_end: true,
            first_missing,
            last_revocable_skip: None,
        });
        buffer
    }

    #[test]
    fn the_position_stops_just_before_the_next_pending_event() {
        let mut buffer = buffer_with(None);
        assert_eq!(buffer.position_after(0), Position::new(9));
        assert_eq!(buffer.position_after(1), Position::new(19));
        assert_eq!(buffer.position_after(2), Position::new(30));

        buffer.consume(1);
        assert_eq!(buffer.position_after(0), Position::new(19));
        assert!(!buffer.is_drained());

        buffer.consume(1);
        assert_eq!(buffer.position_after(0), Position::new(30));
        assert!(buffer.is_drained());
    }

    #[test]
    fn an_empty_page_does_not_move_the_position_backwards() {
        let mut buffer = Buffer::new(Position::new(50));
        buffer.load(SourcePage::default());
        assert_eq!(buffer.position_after(0), Position::new(50));
    }

    #[test]
    fn a_missing_event_counts_once_it_is_passed_and_outlives_its_page() {
        let missing = Position::new(15);
        let mut buffer = buffer_with(Some(missing));
        assert_eq!(buffer.first_missing(Position::new(14)), None);
        assert_eq!(buffer.first_missing(missing), Some(missing));

        buffer.consume(2);
        buffer.load(SourcePage::default());
        assert_eq!(buffer.first_missing(NO_END), Some(missing));
    }

    #[test]
    fn the_earliest_rejected_event_is_reported_as_missing() {
        let mut buffer = buffer_with(Some(Position::new(15)));
        buffer.reject_next();
        buffer.consume(1);
        buffer.reject_next();
        assert_eq!(buffer.first_missing(NO_END), Some(Position::new(10)));
    }
}
