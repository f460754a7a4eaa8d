//! The first stage of a sink: it subscribes to the log, maps the events, and hands them out in order.
//!
//! [`FeedReader`] and [`SinkFeed`] are the two ends of a bounded buffer. The reader is a separate task, so the next
//! batch is read and mapped while the previous one is written, and delays no step of that write.
//! When the buffer is full, reading stops and flow control pushes back on the node.

use std::sync::Arc;
use std::time::SystemTime;

use annals_client::connectors::{ConnectorMark, millis};
use annals_client::{Client, Cursor, Item, Recorded, Source, Subscription};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;

use crate::batch::{Batch, BatchLimits};
use crate::definition::{ConnectorDefinition, ConnectorRoute};
use crate::fault::Result;
use crate::mapping::{EventMapping, Outbound};
use crate::metrics::METRICS;
use crate::progress::ConnectorProgress;
use crate::state::Transition;

/// Limits of the buffer.
const BUFFER_BYTES_MAX: usize = 16 * 1024 * 1024;
const BUFFER_ITEMS_MAX: usize = 2_000;

/// An entry of the buffer.
pub(crate) enum FeedItem {
    /// An event to deliver, with its share of [`BUFFER_BYTES_MAX`].
    Event(Box<Outbound>, OwnedSemaphorePermit),
    /// There is no further event to deliver up to this position, inclusive.
    Passed(u64),
    /// The subscription has reached the end of the log.
    CaughtUp,
    /// The subscription is no longer at the end of the log. An empty buffer does not mean that there is no lag,
    /// because the node may be throttling it.
    FellBehind,
}

/// The end of the buffer that is filled from the log.
pub(crate) struct FeedReader {
    sender: mpsc::Sender<FeedItem>,
    client: Client,
    /// The id of the cluster.
    cluster: String,
    definition: Arc<ConnectorDefinition>,
    /// One permit for each unused byte of [`BUFFER_BYTES_MAX`].
    buffer_bytes: Arc<Semaphore>,
    /// Reading starts after this mark.
    start: ConnectorMark,
    /// The node must have applied the log up to this position, which is that of a redaction.
    min_position: u64,
}

/// The end of the buffer from which a sink takes events.
pub(crate) struct SinkFeed<'a> {
    items: mpsc::Receiver<FeedItem>,
    /// An event that did not fit into the previous batch.
    carried_over: Option<FeedItem>,
    progress: &'a ConnectorProgress,
    /// The checkpoint that is reached when all batches returned so far are done.
    through: ConnectorMark,
    is_live: bool,
}

/// Creates the feed of a sink's events after `start`. It stays empty until [`FeedReader::run`] is spawned.
pub(crate) fn open(
    progress: &ConnectorProgress,
    definition: Arc<ConnectorDefinition>,
    start: ConnectorMark,
    min_position: u64,
) -> (FeedReader, SinkFeed<'_>) {
    let (sender, items) = mpsc::channel(BUFFER_ITEMS_MAX);
    let reader = FeedReader {
        sender,
        client: progress.client.clone(),
        cluster: progress.cluster.clone(),
        definition,
        buffer_bytes: Arc::new(Semaphore::new(BUFFER_BYTES_MAX)),
        start,
        min_position,
    };
    let feed = SinkFeed {
        items,
        carried_over: None,
        progress,
        through: start,
        is_live: false,
    };
    (reader, feed)
}

impl FeedReader {
    /// Fills the buffer, without the positions for which `is_excluded` is true. Returns only with an error.
    pub(crate) async fn run(self, is_excluded: impl Fn(u64) -> bool) -> Result<()> {
        let ConnectorRoute::Sink(source, target) = &self.definition.route else {
            unreachable!("only a sink has a feed");
        };
        let mapping = EventMapping {
            source,
            target,
            cluster: &self.cluster,
        };

        let position = self.start.position;
        let from = if position == 0 {
            Cursor::Start
        } else {
            Cursor::At(position)
        };
        let mut subscription =
            subscribe(&self.client, mapping, from, position.max(self.min_position)).await?;
        let filtered = METRICS.filtered.with_label_values(&[&self.definition.name]);

        let mut was_behind = false;

        // Sending only fails if the sink has dropped its end, and then it has aborted this task too.
        loop {
            let received = subscription.next().await?;
            if subscription.is_behind() && !was_behind {
                let _ = self.sender.send(FeedItem::FellBehind).await;
            }
            was_behind = subscription.is_behind();

            let item = match received {
                Item::Event(resolved) => {
                    let Some(event) = resolved.event else {
                        continue;
                    };
                    let position = event.position;
                    if is_excluded(position) {
                        FeedItem::Passed(position)
                    } else if let Some(outbound) = map_after(mapping, self.start, event) {
                        self.reserve(outbound).await
                    } else {
                        filtered.inc();
                        FeedItem::Passed(position)
                    }
                }
                Item::Checkpoint(position) => FeedItem::Passed(position),
                Item::CaughtUp => FeedItem::CaughtUp,
                Item::Confirmed => continue,
            };
            let _ = self.sender.send(item).await;
        }
    }

    /// Waits until the buffer has space for an event. One that is larger than the buffer takes all of it.
    async fn reserve(&self, outbound: Outbound) -> FeedItem {
        let bytes = outbound.bytes().min(BUFFER_BYTES_MAX) as u32;
        let permit = self.buffer_bytes.clone().acquire_many_owned(bytes).await;
        FeedItem::Event(
            Box::new(outbound),
            permit.expect("the semaphore is never closed"),
        )
    }
}

impl SinkFeed<'_> {
    /// Returns the next item, for a sink that does not use batches. It is cancel-safe.
    pub(crate) async fn next_item(&mut self) -> Option<FeedItem> {
        let item = self.items.recv().await?;
        match item {
            FeedItem::CaughtUp => self.is_live = true,
            FeedItem::FellBehind => self.fall_behind(),
            FeedItem::Event(..) | FeedItem::Passed(_) => {}
        }
        Some(item)
    }

    /// Counts the sink as lagging until the feed reaches the end of the log again.
    fn fall_behind(&mut self) {
        self.is_live = false;
        self.progress.apply(Transition::LagUnknown {
            now: millis(SystemTime::now()),
        });
    }

    /// True if the feed has reached the end of the log, and has not fallen behind since.
    pub(crate) fn is_live(&self) -> bool {
        self.is_live
    }

    /// Returns the next batch, and the checkpoint that is reached when it is done. The batch is empty if only the
    /// checkpoint has moved. The previous batch must be done. If the call is cancelled, drop the feed.
    pub(crate) async fn next_batch(
        &mut self,
        limits: BatchLimits,
    ) -> (Vec<Outbound>, ConnectorMark) {
        let mut batch = Batch::new(limits);
        while !batch.is_full() {
            let Some(item) = self.receive(&batch).await else {
                break;
            };
            match item {
                FeedItem::Event(outbound, permit) => {
                    if !batch.accepts(&outbound) {
                        self.carried_over = Some(FeedItem::Event(outbound, permit));
                        break;
                    }
                    if batch.is_empty() {
                        let created = millis(outbound.event.created);
                        self.progress
                            .apply(Transition::OldestPending(Some(created)));
                    }
                    self.through = outbound.mark;
                    batch.push(*outbound, Instant::now());
                }
                FeedItem::Passed(position) => {
                    self.through.position = self.through.position.max(position)
                }
                FeedItem::CaughtUp => self.is_live = true,
                FeedItem::FellBehind => self.fall_behind(),
            }

            // With nothing to write, return at once so that the checkpoint keeps up with the log.
            if batch.is_empty() {
                break;
            }
        }
        (batch.into_events(), self.through)
    }

    /// Returns the next item, or `None` if none arrives before the batch's deadline.
    async fn receive(&mut self, batch: &Batch) -> Option<FeedItem> {
        // Buffered items are taken even after the deadline.
        if let Some(item) = self.carried_over.take() {
            return Some(item);
        }
        if let Ok(item) = self.items.try_recv() {
            return Some(item);
        }

        if self.is_live && batch.is_empty() {
            self.progress.apply(Transition::CaughtUp);
        }

        let now = Instant::now();
        match batch.deadline(self.is_live, now, SystemTime::now()) {
            Some(deadline) if deadline <= now => None,
            Some(deadline) => tokio::time::timeout_at(deadline, self.items.recv())
                .await
                .ok()?,
            None => self.items.recv().await,
        }
    }
}

/// Returns the first event after a mark for which `is_wanted` is true, and waits until there is one. It uses a
/// separate subscription, so it can look further ahead than a feed whose buffer is full.
pub(crate) async fn find_event(
    progress: &ConnectorProgress,
    mapping: EventMapping<'_>,
    after: ConnectorMark,
    min_position: u64,
    is_wanted: impl Fn(&Outbound) -> bool,
) -> Result<Outbound> {
    let from = Cursor::At(after.position);
    let mut subscription = subscribe(
        &progress.client,
        mapping,
        from,
        after.position.max(min_position),
    )
    .await?;
    loop {
        if let Item::Event(resolved) = subscription.next().await?
            && let Some(event) = resolved.event
            && event.position > after.position
            && let Some(outbound) = map_after(mapping, after, event)
            && is_wanted(&outbound)
        {
            return Ok(outbound);
        }
    }
}

/// Subscribes on a node that has applied the log up to `position`. The connection is not shared, so backpressure on
/// it delays no other request.
async fn subscribe(
    client: &Client,
    mapping: EventMapping<'_>,
    from: Cursor,
    position: u64,
) -> Result<Subscription> {
    let source = Source::All {
        from,
        filter: Some(mapping.source.filter()),
        resolve_links: false,
    };
    let client = client.with_own_connection().at_least(position);
    Ok(client.with_fell_behind().subscribe(source).await?)
}

/// Maps an event that follows the mark `start`. Its mark has the same replay counters.
fn map_after(mapping: EventMapping<'_>, start: ConnectorMark, event: Recorded) -> Option<Outbound> {
    let mark = ConnectorMark {
        position: event.position,
        ..start
    };
    mapping.map(event, mark)
}
