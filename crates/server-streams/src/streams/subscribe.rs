//! Catch-up subscriptions: a loop that reads forwards from a cursor.
//!
//! The loop reads a page from the cursor to the tail, sends it, and waits for the tail to move.
//! Catching up and being live are the same loop, so there is no gap between them at which an
//! event could be missed or repeated:
//!
//! - the tail, or the list that is subscribed to, is marked as seen *before* a
//!   page is read, so that an entry applied while it is read wakes the loop once
//!   more;
//! - the cursor alone decides what comes next, and only moves over events that were put on a page.
//!
//! The connection pulls pages: at most one is read ahead, while catching up. Truncated events
//! stay hidden while catching up. Once live, every new event is delivered, even if it was truncated
//! before its page was read.
//!
//! A subscription never ends with OK, because some clients never notice and one loops without a
//! pause. It ends with UNAVAILABLE when the node stops, is drained or is cut off from its cluster.

use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant, SystemTime};

use annals_background::Kind;
use annals_core::query::Query;
use annals_core::system_streams::names;
use annals_core::{Permission, Position, StreamName};
use annals_log::{Caller, Failure, Log, PagePermit, ReadPacer, blocking};
use annals_proto::event_store::client::streams::read_resp::{
    CaughtUp, Content as Answer, FellBehind, Position as Place, SubscriptionConfirmation,
};
use annals_reading::{
    Cursor, Page, ReadOptions, SkippedEntries, Source, Step, Wakeup, may_have_changed_visibility,
};
use annals_server_common::consistency;
use annals_server_common::limits::Seat;
use annals_server_common::records::answers::{Allowance, Answers, EVENTS_MAX, checkpoint};
use annals_server_common::records::convert::Ids;
use annals_server_common::records::page_budget::{PageBudget, Space};
use annals_server_common::records::read_memory::{LargeEventCharge, ReadMemory};
use annals_server_common::records::span::{revision_beyond_end, source_problem};
use annals_server_monitoring::metrics::Counted;
use annals_store::{PageLimit, Store};
use bytes::Bytes;
use futures::FutureExt as _;
use tokio_util::sync::{CancellationToken, ReusableBoxFuture};
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;
use uuid::Uuid;

use super::fan_out::Waiter;
use super::pages::{Dropped, Opened, Pages};
use super::read::api;
use crate::context::Shared;

/// Up to this many new positions are assumed to be in memory, and are read without a blocking
/// thread.
const IN_MEMORY: u64 = 1_000;

/// The longest time that a filtered subscription examines events without sending a checkpoint, from
/// which its client can resume.
const QUIET_MAX: Duration = Duration::from_secs(1);

/// The largest page of a subscription, in bytes. Larger ones are not quicker, and stay in memory when a
/// client stops reading.
/// Limit (reads): –.
pub(crate) const PAGE_BYTES_MAX: usize = 1024 * 1024;

/// Starts a subscription. Errors that keep it from starting are returned before it is confirmed.
pub(super) async fn open(
    context: &Shared,
    watched: Watched,
    source: Source,
    options: ReadOptions,
    ids: Ids,
    seat: Seat,
) -> Result<Opened, Failure> {
    if let Source::Stream { name, .. } = &source
        && let Some(problem) = source_problem(context, name).await?
    {
        return Err(Failure::invalid("stream_identifier", problem));
    }
    let kind = api(&source);
    let store = context.log.store().clone();
    let cursor = {
        let store = store.clone();
        blocking(move || Cursor::subscription(&store, source)).await?
    };
    let subscription = Subscription {
        wakeup: Wakeup::of(&cursor, &store),
        waiter: context.fan_out.waiter(watched.memory.key()),
        pacer: context
            .log
            .read_pacer(Kind::Read, watched.memory.caller().name()),
        store,
        options,
        ids,
        watched,
        cursor,
        pace: Pace::default(),
        live: false,
        seen: Position::START,
        ended: None,
        dropped: None,
        lacking: None,
        prefetched: None,
        counted: context.metrics.subscription(kind),
        seat,
        leaving: context.leaving.token(),
        context: context.clone(),
    };
    let id = Uuid::new_v4().to_string();
    let confirmation = Answer::Confirmation(SubscriptionConfirmation {
        subscription_id: id,
    });
    let pages = Following {
        resting: None,
        making: ReusableBoxFuture::new(subscription.next()),
        context: context.clone(),
    };
    Ok(Opened {
        first: single_response_page(confirmation),
        since_snapshot: None,
        first_missing: None,
        redacted_at: None,
        snapshot: None,
        rest: Box::new(pages),
    })
}

/// The pages of a subscription.
struct Following {
    /// None while a page is being made.
    resting: Option<Subscription>,
    making: ReusableBoxFuture<'static, Result<(Subscription, Bytes), Failure>>,
    context: Shared,
}

impl Pages for Following {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if let Some(subscription) = self.resting.take() {
            self.making.set(subscription.next());
        }
        Poll::Ready(Some(match ready!(self.making.poll(cx)) {
            Ok((subscription, page)) => {
                self.resting = Some(subscription);
                Ok(page)
            }
            Err(failure) => Err(consistency::reject_v1(&self.context, &failure)),
        }))
    }

    fn park(&mut self, dropped: Option<Dropped>) {
        if let Some(subscription) = &mut self.resting {
            subscription.prefetched = None;
            subscription.dropped = dropped.or(subscription.dropped);
        }
    }
}

/// Returns a page with one response.
fn single_response_page(answer: Answer) -> Bytes {
    let mut answers = Answers::new(Ids::Text);
    answers.push_response(answer);
    answers.into_bytes()
}

/// What a caller must be permitted to read, both when a read starts and while a subscription lasts.
#[derive(Clone)]
pub(super) enum Guarded {
    Stream(StreamName),
    /// A type beside a tag needs less than a read of its index does.
    Query(Arc<Query>),
}

impl Guarded {
    pub(super) fn of(source: &Source) -> Guarded {
        match source {
            Source::Stream { name, .. } | Source::Loaded { stream: name, .. } => {
                Guarded::Stream(name.clone())
            }
            Source::Index { index, .. } => Guarded::Stream(index.name()),
            Source::Tag { tag, .. } => Guarded::Stream(tag.stream()),
            Source::Query { query, .. } => Guarded::Query(query.clone()),
            Source::All { .. } | Source::Merged { .. } => {
                Guarded::Stream(StreamName::new(names::ALL).expect("our own names are valid"))
            }
        }
    }

    /// Checks that a caller may read all of it now.
    pub(super) fn permit(&self, log: &Log, caller: &Caller) -> Result<(), Failure> {
        match self {
            Guarded::Stream(stream) => log.permit(caller, Permission::Read, stream),
            Guarded::Query(query) => log.permit_query(caller, query),
        }
    }
}

/// The subscriber, and what it must be able to read as long as the subscription lasts.
pub(super) struct Watched {
    /// Its memory, which also names it.
    pub(super) memory: ReadMemory,
    pub(super) guarded: Guarded,
    /// True if it is the console or the HTTP API.
    pub(super) is_via_console: bool,
    /// True if each page that does not reach the end is followed by a `fell_behind` response.
    pub(super) wants_fell_behind: bool,
    /// True if it accepts [batches](annals_proto::batch).
    pub(super) is_batched: bool,
    /// The entries of an index up to its checkpoint that did not exist when it subscribed.
    pub(super) unconfirmed: Option<SkippedEntries>,
}

struct Subscription {
    store: Store,
    options: ReadOptions,
    ids: Ids,
    watched: Watched,
    cursor: Cursor,
    wakeup: Wakeup,
    waiter: Waiter,
    pacer: ReadPacer,
    pace: Pace,
    /// True if the client was notified that it has caught up, and it has not fallen behind since.
    live: bool,
    /// The tail when the feed was last read.
    seen: Position,
    /// Ends the subscription with this failure after the last page is sent.
    ended: Option<Failure>,
    /// Events that were freed before they were sent, and have to be read again.
    dropped: Option<Dropped>,
    /// The bytes of the next event, if the last page has ended because there was no memory for it.
    lacking: Option<usize>,
    /// The page after the cursor. Dropping it loses nothing.
    prefetched: Option<Prefetched>,
    #[expect(dead_code, reason = "held for its drop")]
    counted: Counted,
    #[expect(dead_code, reason = "held for its drop")]
    seat: Seat,
    /// Cancelled when the client should move to another node.
    leaving: CancellationToken,
    context: Shared,
}

/// Adapts the page size to the client, so that it reads one page within [`Pace::SLOW`], judging by
/// the previous page.
///
/// Pages that a slow client has not read yet stay in memory, and a thousand slow clients must not
/// hold a thousand large pages. Clients often slow down at the same time. Each then holds one page
/// of its previous size, and its next page is small.
struct Pace {
    page_bytes: usize,
    /// The time since which a page is being sent, and its bytes.
    sending: Option<(Instant, usize)>,
}

impl Default for Pace {
    fn default() -> Self {
        Pace {
            page_bytes: PageBudget::LEAST,
            sending: None,
        }
    }
}

impl Pace {
    const PAGE_BYTES_MIN: usize = 32 * 1024;
    /// A client that takes longer for a page gets smaller ones.
    const SLOW: Duration = Duration::from_millis(250);

    /// Records that a page of this many bytes is being sent.
    fn begin(&mut self, bytes: usize) {
        self.sending = Some((Instant::now(), bytes));
    }

    /// Returns the bytes of the next page. Called when the client has taken the last one.
    fn page_bytes(&mut self) -> usize {
        if let Some((since, bytes)) = self.sending.take() {
            self.page_bytes = self.after(bytes, since.elapsed());
        }
        self.page_bytes
    }

    /// Returns the bytes of the next page after one of `bytes` that the client took in this time.
    fn after(&self, bytes: usize, took: Duration) -> usize {
        if took <= Self::SLOW {
            return (self.page_bytes * 2).min(PAGE_BYTES_MAX);
        }
        let in_time = bytes as f64 * Self::SLOW.div_duration_f64(took);
        (in_time as usize).clamp(
            Self::PAGE_BYTES_MIN,
            self.page_bytes.max(Self::PAGE_BYTES_MIN),
        )
    }
}

impl Subscription {
    /// Returns the next page of responses. Waits until there is one.
    async fn next(mut self) -> Result<(Self, Bytes), Failure> {
        let page_bytes = self.pace.page_bytes();
        if let Some(dropped) = self.dropped.take() {
            self = self.rewind(dropped).await?;
        }
        loop {
            if let Some(failure) = self.ended.take() {
                return Err(failure);
            }
            if self.leaving.is_cancelled() {
                return Err(self.context.leaving.failure());
            }
            let built = match self.prefetched.take() {
                Some(prefetched) => self.adopt(prefetched).await?,
                None => self.read_page(page_bytes).await?,
            };
            let Some(built) = built else {
                continue;
            };
            let BuiltPage {
                mut answers,
                events,
                step: Step { at_end, deleted },
                space,
                tail,
            } = built;
            // If there was no memory for the first event, wait for it and read again.
            self.lacking = answers.lacking();
            if self.lacking.is_some() && answers.is_empty() {
                continue;
            }
            self.seen = tail;
            self.context.metrics.events_sent(events);
            self.ended = deleted.map(|stream| Failure::StreamDeleted {
                stream,
                tombstoned: true,
            });
            // Track the transitions between catching up and live.
            if at_end && !self.live && self.ended.is_none() {
                if let Some(at) = self.cursor.take_checkpoint() {
                    answers.push_response(checkpoint(at));
                }
                answers.push_response(caught_up(&self.cursor, &self.options));
            }
            // This is repeated on every page, because the end of a page can be dropped unsent.
            if self.watched.wants_fell_behind && !at_end && !answers.is_empty() {
                answers.push_response(Answer::FellBehind(FellBehind::default()));
            }
            if self.live && !at_end {
                self.context.metrics.subscription_fell_behind();
            }
            self.live = at_end;
            if !answers.is_empty() {
                let page = answers.into_bytes();
                self.pace.begin(page.len());
                self.prefetch(space.bytes());
                return Ok((self, space.hold(page)));
            }
            // A subscription that waits holds no memory.
            drop((space, answers));
            if at_end
                && self.ended.is_none()
                && let Some(at) = self.wait().await?
            {
                return Ok((self, single_response_page(checkpoint(at))));
            }
        }
    }

    /// Waits for the budget and for memory, and reads the next page. Returns `None` if it must be read again.
    async fn read_page(&mut self, page_bytes: usize) -> Result<Option<BuiltPage>, Failure> {
        // Both waits come before the permission check, which must be valid for the page.
        let permit = self.wait_for_budget().await?;
        let prepaid = self.wait_for_memory().await?;
        let has_large_event = prepaid.is_some();
        let page = self.begin_page(page_bytes, permit, prepaid)?;
        self.check_skipped_entries().await?;

        // A live subscription that is close to the tail reads from memory on this thread.
        let is_near_tail = page.tail.get().saturating_sub(self.seen.get()) <= IN_MEMORY;
        let is_quick = self.live && is_near_tail && !has_large_event;
        if is_quick && self.cursor.is_quick_when_live(self.options.resolve_links) {
            return page
                .read(&mut self.cursor, &self.store, &self.options)
                .map(Some);
        }
        // Without the box, every idle subscription would reserve the memory of this future.
        let (cursor, built) = Box::pin(self.read_in_turn(page)).await?;

        // The body discards its pages after a redaction, but cannot reach one that is being read.
        if self.store.registers().last_redaction > Some(built.tail) {
            return Ok(None);
        }
        self.cursor = cursor;
        Ok(Some(built))
    }

    /// Checks the permission for the next page, and takes its memory.
    fn begin_page(
        &mut self,
        page_bytes: usize,
        permit: PagePermit,
        prepaid: Option<LargeEventCharge>,
    ) -> Result<EmptyPage, Failure> {
        // Mark the tail as seen before the page is read, so that no wakeup is lost.
        let tail = self.wakeup.mark_seen();
        let as_of = self.recheck_permission()?;
        let space = self.watched.memory.space(page_bytes);
        let allowance = Allowance::new(&self.watched.memory, space.bytes(), prepaid)
            .omitting_content(self.watched.is_via_console);
        let answers = Answers::within(self.ids, allowance).batched(self.watched.is_batched);
        Ok(EmptyPage {
            answers,
            space,
            permit,
            as_of,
            tail,
        })
    }

    /// Reads a page on a blocking thread, with a copy of the cursor.
    fn read_in_turn(
        &self,
        page: EmptyPage,
    ) -> impl Future<Output = Result<(Cursor, BuiltPage), Failure>> + use<> {
        let memory = self.watched.memory.clone();
        let store = self.store.clone();
        let options = self.options.clone();
        let mut cursor = self.cursor.clone();
        let read = move || {
            let built = page.read(&mut cursor, &store, &options)?;
            Ok((cursor, built))
        };
        async move { memory.in_turn(read).await }
    }

    /// Starts the next page of a fast subscriber that is catching up, unless it would have to wait for anything.
    fn prefetch(&mut self, page_bytes: usize) {
        let is_replaying = !self.live && self.ended.is_none() && page_bytes == PAGE_BYTES_MAX;
        if !is_replaying || self.lacking.is_some() || self.watched.unconfirmed.is_some() {
            return;
        }
        // After such a change during the last page, another one would probably outdate the next.
        if may_have_changed_visibility(&self.store, self.seen) {
            return;
        }
        let Some(permit) = self.pacer.admit(&self.cursor).now_or_never() else {
            return;
        };
        // Without the permission, the regular read of this page reports the failure.
        if let Ok(page) = self.begin_page(page_bytes, permit, None) {
            let task = tokio::spawn(self.read_in_turn(page));
            self.prefetched = Some(AbortOnDropHandle::new(task));
        }
    }

    /// Returns a prefetched page, or `None` if the subscriber might not get the same events now.
    async fn adopt(&mut self, prefetched: Prefetched) -> Result<Option<BuiltPage>, Failure> {
        let result = prefetched.await;
        let (cursor, built) =
            result.expect("a read does not panic, and the runtime outlives its calls")?;
        self.recheck_permission()?;
        if may_have_changed_visibility(&self.store, built.tail) {
            return Ok(None);
        }
        self.cursor = cursor;
        Ok(Some(built))
    }

    /// Waits until the next page may be read. Catching up is background work.
    async fn wait_for_budget(&mut self) -> Result<PagePermit, Failure> {
        tokio::select! {
            biased; // a live subscription gets its permit without waiting for anything
            permit = self.pacer.admit(&self.cursor) => Ok(permit),
            () = self.leaving.cancelled() => Err(self.context.leaving.failure()),
        }
    }

    /// Waits for the memory that the last page lacked, if it lacked any.
    async fn wait_for_memory(&mut self) -> Result<Option<LargeEventCharge>, Failure> {
        let Some(bytes) = self.lacking.take() else {
            return Ok(None);
        };
        tokio::select! {
            () = self.leaving.cancelled() => Err(self.context.leaving.failure()),
            prepaid = self.watched.memory.wait_for(Some(bytes)) => Ok(prepaid),
        }
    }

    /// Goes back to the first of these events, which had been read but not sent.
    async fn rewind(mut self, to: Dropped) -> Result<Self, Failure> {
        let store = self.store.clone();
        assert!(self.prefetched.is_none(), "parking has dropped it");
        let mut cursor = self.cursor;
        let Dropped {
            revision,
            position,
            events,
        } = to;
        self.cursor = blocking(move || {
            let gone_back = cursor.rewind(&store, revision, Position::new(position), events as u64);
            gone_back.map(|()| cursor)
        })
        .await?;
        self.live = false;
        self.ended = None;
        self.lacking = None;
        Ok(self)
    }

    /// Checks that the subscriber may still read. If it lost the permission, the subscription ends
    /// before the next delivery. Returns the position up to which the check is valid, because later
    /// events may have been written after the permission was revoked.
    fn recheck_permission(&mut self) -> Result<Position, Failure> {
        let caller = self.watched.memory.caller();
        let as_of = self.store.tail();
        self.options.scope = self.context.log.read_scope(caller)?;
        self.watched.guarded.permit(&self.context.log, caller)?;
        Ok(as_of)
    }

    /// Fails if the checkpoint makes the subscriber skip a new entry that it may read.
    async fn check_skipped_entries(&mut self) -> Result<(), Failure> {
        let Some(mut skipped) = self.watched.unconfirmed.take() else {
            return Ok(());
        };
        let store = self.store.clone();
        let scope = self.options.scope.clone();
        let examine = move || {
            if skipped.has_new_visible(&store, &scope)? {
                return Err(revision_beyond_end(skipped.checkpoint(), "index"));
            }
            Ok(skipped)
        };
        let skipped = self.watched.memory.in_turn(examine).await?;
        if !skipped.is_complete() {
            self.watched.unconfirmed = Some(skipped);
        }
        Ok(())
    }

    /// Waits until there may be something new. Returns the position of a checkpoint if events were
    /// examined and then nothing came for [`QUIET_MAX`].
    async fn wait(&mut self) -> Result<Option<Position>, Failure> {
        let leaving = self.leaving.clone();
        let quiet = self.cursor.is_ahead();
        tokio::select! {
            biased; // notice a drain even if the tail moves constantly
            () = leaving.cancelled() => Err(self.context.leaving.failure()),
            is_open = self.waiter.wait(self.wakeup.changed()) => {
                if is_open { Ok(None) } else { Err(Failure::ShuttingDown) }
            }
            () = tokio::time::sleep(QUIET_MAX), if quiet => Ok(self.cursor.take_checkpoint()),
        }
    }
}

/// A page that is ready to be read.
struct EmptyPage {
    answers: Answers,
    space: Space,
    permit: PagePermit,
    /// The position up to which the permission check is valid.
    as_of: Position,
    /// The tail that was marked as seen before that check.
    tail: Position,
}

/// A page with its events.
struct BuiltPage {
    answers: Answers,
    events: usize,
    step: Step,
    space: Space,
    /// See [`EmptyPage::tail`].
    tail: Position,
}

/// A page that is being read ahead, with the cursor after it.
type Prefetched = AbortOnDropHandle<Result<(Cursor, BuiltPage), Failure>>;

impl EmptyPage {
    /// Reads the page, and advances the cursor. Blocking.
    fn read(
        self,
        cursor: &mut Cursor,
        store: &Store,
        options: &ReadOptions,
    ) -> Result<BuiltPage, Failure> {
        let limit = PageLimit {
            records: EVENTS_MAX,
            bytes: self.space.bytes(),
        };
        let page = Page::new(store, options, Some(self.as_of), limit, self.answers);
        let (mut step, page) = self.permit.run(|step_limit| {
            let mut page = page.within(step_limit);
            (cursor.read(&mut page), page)
        });
        let mut events = page.events();
        let answers = page.into_sink();
        if answers.lacking().is_some() {
            // The page has counted the event that it could not take.
            events -= 1;
            step = Ok(Step {
                at_end: false,
                deleted: None,
            });
        }
        Ok(BuiltPage {
            answers,
            events,
            step: step?,
            space: self.space,
            tail: self.tail,
        })
    }
}

/// Returns the caught-up notification, with the position that the client has reached.
fn caught_up(cursor: &Cursor, options: &ReadOptions) -> Answer {
    // The end of an index would count the events that the client may not read.
    let is_withheld = cursor.is_of_index() && options.scope.is_limited();
    let passed = if is_withheld { None } else { cursor.passed() };
    let mut stream_revision = None;
    let mut position = None;
    if cursor.is_of_log() {
        position = passed.map(|at| Place {
            commit_position: at,
            prepare_position: at,
        });
    } else {
        stream_revision = passed.and_then(|revision| i64::try_from(revision).ok());
    }
    Answer::CaughtUp(CaughtUp {
        timestamp: Some(prost_types::Timestamp::from(SystemTime::now())),
        stream_revision,
        position,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn page_size_follows_the_speed_of_the_client() {
        let mut pace = Pace::default();
        assert_eq!(
            pace.page_bytes(),
            PageBudget::LEAST,
            "whether it reads at all is not known yet"
        );
        let quick = |pace: &mut Pace| {
            for _ in 0..10 {
                // No time has passed since an instant in the future, however long the test stalls.
                pace.sending = Some((Instant::now() + Duration::from_secs(3_600), 100));
                pace.page_bytes();
            }
            assert_eq!(
                pace.page_bytes(),
                PAGE_BYTES_MAX,
                "nothing was sent meanwhile"
            );
        };
        quick(&mut pace);
        pace.sending = Instant::now()
            .checked_sub(2 * Pace::SLOW)
            .map(|since| (since, 1_000));
        assert_eq!(
            pace.page_bytes(),
            Pace::PAGE_BYTES_MIN,
            "a page of a few events took long"
        );
        quick(&mut pace);
    }

    #[test]
    fn a_page_is_as_large_as_its_client_takes_in_a_quarter_of_a_second() {
        let large = Pace {
            page_bytes: PAGE_BYTES_MAX,
            sending: None,
        };
        for (took, next) in [
            (1, 1024),
            (250, 1024),
            (500, 512),
            (1_000, 256),
            (4_000, 64),
            (60_000, 32),
        ] {
            assert_eq!(
                large.after(PAGE_BYTES_MAX, Duration::from_millis(took)),
                next * 1024,
                "{took} ms"
            );
        }
        let small = Pace {
            page_bytes: Pace::PAGE_BYTES_MIN,
            sending: None,
        };
        assert_eq!(
            small.after(PAGE_BYTES_MAX, Duration::from_millis(500)),
            Pace::PAGE_BYTES_MIN,
            "it does not grow by that"
        );
    }
}
