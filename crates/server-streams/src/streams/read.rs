//! Counted reads: of a stream, of an index, of the whole log.
//!
//! A read is a cursor that builds pages, each on a blocking thread. While the connection
//! sends a page, at most two are prefetched ([`ahead`]): a reader holds three pages, and none
//! once it is parked ([`super::slow_readers`]). A read ends at the last event that existed when it
//! started, even if others keep writing. The read's stamp is that position: a stream or an index is
//! read as of exactly the position that is reported to the client.
//!
//! Most reads of streams are short and find their events in memory. Moving those to another thread
//! costs more than the read. So the first page of a stream is a small one, built immediately if
//! everything is in memory. The pages of a long read are background work ([`ReadPacer`]).

mod ahead;

use std::task::{Context, Poll, ready};
use std::time::Instant;

use annals_access::register;
use annals_core::{Position, StreamName};
use annals_log::{Failure, ReadPacer, blocking};
use annals_proto::event_store::client::StreamIdentifier;
use annals_proto::event_store::client::streams::read_resp::{Content as Answer, StreamNotFound};
use annals_reading::{Cursor, Page, ReadOptions, ReadScope, Source, Span, Step, StrictRead};
use annals_server_common::consistency::Stamp;
use annals_server_common::records::answers::{self, Allowance, Answers};
use annals_server_common::records::convert::Ids;
use annals_server_common::records::page_budget::PageBudget;
use annals_server_common::records::read_memory::{LargeEventCharge, ReadMemory};
use annals_server_common::status::ToStatus as _;
use annals_server_monitoring::metrics::Metrics;
use annals_store::{Direction, PageLimit, Store};
use bytes::Bytes;
use tonic::Status;

use self::ahead::{PagesAhead, stride_after};
use super::pages::{Dropped, Opened, Pages};
use super::query::Query;
use super::scan::request::parse_snapshot;
use super::strict::Strict;
use crate::context::Shared;

/// The limits of a page that is read on a thread of the async runtime: some tens of microseconds of
/// work.
const IN_MEMORY_LIMIT: PageLimit = PageLimit {
    records: 64,
    bytes: 64 * 1024,
};

/// The limits of the largest page.
const FULL_PAGE: PageLimit = PageLimit {
    records: answers::EVENTS_MAX,
    bytes: answers::BYTES_MAX,
};

/// The bytes of the first page that is made on another thread. Each further one has [`PAGE_GROWTH`]
/// times as many, up to [`answers::BYTES_MAX`]. So a client that stops reading early costs little
/// memory.
const PAGE_BYTES_FIRST: usize = 256 * 1024;
const PAGE_GROWTH: usize = 4;

/// The number of revisions that KurrentDB examines first. If none of them is visible, it reports
/// where the client should continue.
const FIRST_PAGE: u64 = 32;

/// Starts a read of a log that is at least as recent as `stamp`. Returns the stamp of the state
/// that it reflects. Errors that prevent it from starting are returned before the first response.
pub(super) async fn open(
    context: &Shared,
    memory: &ReadMemory,
    stamp: Stamp,
    Query {
        source,
        options,
        ids,
        compatibility,
        strict,
        is_batched,
        ..
    }: Query,
    span: Span,
    direction: Direction,
    count: u64,
) -> Result<(Stamp, Opened), Failure> {
    let mut measured = Measured::new(api(&source), context.metrics.clone());
    let style = Style {
        ids,
        is_batched,
        positions: compatibility >= 1,
    };
    let is_loaded = matches!(source, Source::Loaded { .. });
    let is_of_application_stream = match &source {
        Source::Stream { name, .. } | Source::Loaded { stream: name, .. } => !name.is_system(),
        Source::Index { .. }
        | Source::Tag { .. }
        | Source::Query { .. }
        | Source::All { .. }
        | Source::Merged { .. } => false,
    };
    // Fast path: read the first page from memory on this thread.
    let in_memory = if span == Span::default() && strict.is_none() {
        Reading::try_begin(context, memory, &options, style, &source, direction, count)
    } else {
        None
    };
    let begun = match in_memory {
        Some((reading, first)) => Ok((reading, Some(first))),
        None => {
            let context = context.clone();
            let reader = memory.clone();
            let wanted = Wanted {
                source,
                span,
                direction,
                count,
                strict,
            };
            let begin = move || Reading::begin(&context, &reader, options, style, wanted);
            memory.in_turn(begin).await
        }
    };
    let (reading, first) = begun.inspect_err(|failure| measured.end(failure.label()))?;
    let (reading, first) = match first {
        Some(first) => {
            if is_of_application_stream {
                let latency = measured.started.elapsed();
                context.log.background().record_read(latency);
            }
            (reading, first)
        }
        None => reading.next_page(None).await,
    };
    let first = measured
        .record(first)
        .map_err(|failure| failure.decided(reading.as_of))?;
    let stamp = stamp.at(reading.as_of);
    let since_snapshot = if is_loaded {
        Some(reading.cursor.since_snapshot())
    } else {
        None
    };
    let mut first_missing = None;
    // A load that finds no snapshot for the truncated events of its stream is incomplete, too.
    if span != Span::default() || is_loaded {
        let store = reading.store.clone();
        let cursor = reading.cursor.clone();
        first_missing = blocking(move || cursor.first_missing(&store, &span)).await?;
    }
    let mut ahead = PagesAhead::default();
    ahead.start(&reading);
    Ok((
        stamp,
        Opened {
            first,
            since_snapshot,
            first_missing,
            redacted_at: reading.cursor.redacted_at(),
            snapshot: reading.strict.as_ref().map(StrictRead::snapshot),
            rest: Box::new(Following {
                reading,
                ahead,
                stamp,
                measured,
            }),
        },
    ))
}

/// The pages after the first.
struct Following {
    /// The state of the read after the page that is being sent.
    reading: Reading,
    ahead: PagesAhead,
    stamp: Stamp,
    measured: Measured,
}

impl Pages for Following {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let Some(page) = ready!(self.ahead.poll_next(&mut self.reading, cx)) else {
            self.measured.end("ok");
            return Poll::Ready(None);
        };
        let page = self.measured.record(page);
        Poll::Ready(Some(
            page.map_err(|failure| self.stamp.rejection(failure.v1())),
        ))
    }

    fn park(&mut self, dropped: Option<Dropped>) {
        self.ahead = PagesAhead::default();
        self.reading.stride = None;
        if let Some(Dropped { events, .. }) = dropped {
            self.measured.events = self.measured.events.saturating_sub(events);
            self.reading.dropped = dropped;
            self.reading.is_over = false;
            self.reading.lacking = None;
        }
    }
}

/// A page and the number of its events.
type BuiltPage = (Bytes, usize);

/// The form of the responses.
#[derive(Clone, Copy)]
struct Style {
    ids: Ids,
    is_batched: bool,
    /// True if the client understands responses with stream positions.
    positions: bool,
}

/// The events that a read asks for.
struct Wanted {
    source: Source,
    span: Span,
    direction: Direction,
    count: u64,
    strict: Option<Strict>,
}

impl Wanted {
    /// Returns the cursor of the read, and its check if it is strict. Blocking.
    fn begin(
        self,
        store: &Store,
        scope: &ReadScope,
    ) -> Result<(Option<StrictRead>, Cursor), Failure> {
        let begin =
            |span: &Span| Cursor::within(store, span, self.source, self.direction, self.count);
        let begun = match self.strict {
            Some(Strict { earlier }) => {
                let earlier = earlier.map(|earlier| parse_snapshot(store, earlier));
                StrictRead::begin(store, scope, earlier.transpose()?, self.span, begin)
                    .map(|(strict, cursor)| (Some(strict), cursor))
            }
            None => begin(&self.span).map(|cursor| (None, cursor)),
        };
        begun.map_err(|error| match error.as_of() {
            Some(as_of) => Failure::from(error).decided(as_of),
            None => Failure::from(error),
        })
    }
}

/// A counted read in progress.
#[derive(Clone)]
struct Reading {
    store: Store,
    options: ReadOptions,
    style: Style,
    cursor: Cursor,
    strict: Option<StrictRead>,
    /// The position as of which the log is read.
    as_of: Position,
    /// The end of the revisions that KurrentDB would look at first. None once the first page was
    /// made.
    looked_at: Option<u64>,
    /// True if the last page was made.
    is_over: bool,
    /// True once a page that was made on a blocking thread had an event.
    has_events: bool,
    /// Events that were freed before they were sent, and have to be read again.
    dropped: Option<Dropped>,
    memory: ReadMemory,
    pacer: ReadPacer,
    /// The bytes of the next event, if the last page has ended because there was no memory for it.
    lacking: Option<usize>,
    /// The bytes of the next page, if the budget allows.
    page_bytes: usize,
    /// The entries of each of the next pages, if they can be built in parallel.
    stride: Option<u64>,
}

/// A read that has started, and its first page.
type Started = (Reading, Result<BuiltPage, Failure>);

impl Reading {
    fn new(
        context: &Shared,
        memory: &ReadMemory,
        options: ReadOptions,
        style: Style,
        cursor: Cursor,
        looked_at: Option<u64>,
    ) -> Self {
        Reading {
            store: context.log.store().clone(),
            options,
            style,
            as_of: cursor.as_of().expect("a counted read has a fixed position"),
            pacer: context
                .log
                .counted_read_pacer(memory.caller().name(), &cursor),
            cursor,
            strict: None,
            looked_at,
            is_over: false,
            has_events: false,
            dropped: None,
            memory: memory.clone(),
            lacking: None,
            page_bytes: PAGE_BYTES_FIRST,
            stride: None,
        }
    }

    /// Starts the read. If it is short, this also builds the first page. Blocking.
    fn begin(
        context: &Shared,
        memory: &ReadMemory,
        options: ReadOptions,
        style: Style,
        wanted: Wanted,
    ) -> Result<(Reading, Option<Result<BuiltPage, Failure>>), Failure> {
        let is_stream = matches!(wanted.source, Source::Stream { .. });
        let direction = wanted.direction;
        let count = wanted.count;
        let (strict, cursor) = wanted.begin(context.log.store(), &options.scope)?;
        let looked_at = if is_stream && style.positions {
            looked_at(&cursor, direction, count)
        } else {
            None
        };
        let mut reading = Reading::new(context, memory, options, style, cursor, looked_at);
        reading.strict = strict;

        // The read's position is now fixed. A caller that lost its permission on a link's target
        // before that must not see the target.
        match context.log.read_scope(memory.caller()) {
            Ok(scope) => reading.options.scope = scope,
            Err(failure) => return Ok((reading, Some(Err(failure)))),
        }
        let permit = reading.pacer.admit_if_short(&reading.cursor);
        let first = permit.map(|permit| permit.run(|step| reading.page(None, step, None)));
        Ok((reading, first))
    }

    /// As [`Reading::begin`], for a stream and without waiting. None if it would have to wait.
    fn try_begin(
        context: &Shared,
        memory: &ReadMemory,
        options: &ReadOptions,
        style: Style,
        source: &Source,
        direction: Direction,
        count: u64,
    ) -> Option<Started> {
        // Links may lead to events on the disk.
        if options.resolve_links {
            return None;
        }
        let cursor = Cursor::try_counted(context.log.store(), source, direction, count)?;
        if context
            .log
            .continues_read_loop(memory.caller().name(), &cursor)
        {
            return None;
        }
        let looked_at = if style.positions {
            looked_at(&cursor, direction, count)
        } else {
            None
        };
        let mut reading = Reading::new(context, memory, options.clone(), style, cursor, looked_at);
        let allowance = Allowance::new(memory, IN_MEMORY_LIMIT.bytes, None);
        let answers = reading.answers(allowance);
        let mut page = Page::new(&reading.store, &reading.options, None, FULL_PAGE, answers);
        let read = reading.cursor.try_read(&mut page, IN_MEMORY_LIMIT)?;
        let events = page.events();
        let answers = page.into_sink();
        if answers.lacking().is_some() {
            return None;
        }
        let last = reading.cursor.last();
        let first = read.map(|step| (reading.finish(&step, last, answers), events));
        Some((reading, first))
    }

    /// Waits for the budget and for memory, and builds the next page. `end` is that of its fork.
    async fn next_page(mut self, end: Option<u64>) -> Started {
        let permit = self.pacer.admit(&self.cursor).await;
        let memory = self.memory.clone();
        let prepaid = memory.wait_for(self.lacking).await;
        // The checks of a strict read depend on its earlier pages.
        let may_fork = permit.has_budget_for(FULL_PAGE)
            && self.page_bytes == FULL_PAGE.bytes
            && self.dropped.is_none()
            && self.strict.is_none();
        let make = move || {
            let start = self.cursor.next();
            let made = permit.run(|step| self.page(prepaid, step, end));

            self.stride = None;
            if may_fork
                && self.lacking.is_none()
                && let Ok(page) = &made
                && let Some((start, next)) = start.zip(self.cursor.next())
            {
                self.stride = stride_after(page, next.abs_diff(start), Some(next) == end);
            }
            (self, made)
        };
        memory.in_turn(make).await
    }

    /// Returns the next page. An empty page is not the end: a filter may have found nothing yet,
    /// and the loop must notice when the client goes away. Blocking.
    fn page(
        &mut self,
        prepaid: Option<LargeEventCharge>,
        step_limit: PageLimit,
        end: Option<u64>,
    ) -> Result<BuiltPage, Failure> {
        if let Some(Dropped {
            revision,
            position,
            events,
        }) = self.dropped.take()
        {
            self.cursor.rewind(
                &self.store,
                revision,
                Position::new(position),
                events as u64,
            )?;
            // Its client is slow.
            self.page_bytes = PageBudget::LEAST;
        }
        let space = self.memory.space(self.page_bytes.min(step_limit.bytes));
        self.page_bytes = (self.page_bytes * PAGE_GROWTH).min(answers::BYTES_MAX);
        let limit = PageLimit {
            records: answers::EVENTS_MAX,
            bytes: space.bytes(),
        };
        let allowance = Allowance::new(&self.memory, space.bytes(), prepaid);
        let answers = self.answers(allowance);
        let mut page = Page::new(&self.store, &self.options, None, limit, answers)
            .within(step_limit)
            .before(end);
        let step = match &mut self.strict {
            Some(strict) => strict.read(&mut self.cursor, &mut page),
            None => self.cursor.read(&mut page),
        };
        let events = page.events();
        let answers = page.into_sink();
        self.lacking = answers.lacking();
        if self.lacking.is_some() {
            // The page has counted the event that it could not take.
            self.looked_at = answers.pending_beginning();
            return Ok((space.hold(answers.into_bytes()), events - 1));
        }
        let mut step = step?;

        // An index is not found if the reader can see none of its entries, whether or not it has others.
        self.has_events |= events > 0;
        if step.at_end && !self.has_events {
            let scope = &self.options.scope;
            step.at_end = self.cursor.trim_hidden_end(&self.store, scope)?;
        }
        let reports_last = step.at_end && self.style.positions;
        let last = if reports_last {
            self.cursor.last_visible(&self.store, &self.options.scope)?
        } else {
            None
        };
        Ok((space.hold(self.finish(&step, last, answers)), events))
    }

    /// Returns the sink for the next page.
    fn answers(&mut self, allowance: Allowance) -> Answers {
        Answers::within(self.style.ids, allowance)
            .batched(self.style.is_batched)
            .beginning(self.looked_at.take())
    }

    /// Finishes a page. The last one reports where the stream ends.
    fn finish(&mut self, step: &Step, last: Option<u64>, mut answers: Answers) -> Bytes {
        self.is_over = step.at_end;
        if self.is_over {
            self.pacer.finish(&self.cursor);
        }
        match (self.cursor.missing(), last) {
            // The list of accounts always exists: test suites of official clients wait for it
            // before they begin.
            (Some(missing), _) if missing.as_str() != register::USERS => {
                answers.push_response(not_found(missing))
            }
            (None, Some(last)) if self.is_over && self.style.positions => {
                answers.push_response(Answer::LastStreamPosition(last));
            }
            (Some(_) | None, _) => {}
        }
        answers.into_bytes()
    }
}

/// Returns the end of the revisions that KurrentDB would look at first, for a read forwards.
fn looked_at(cursor: &Cursor, direction: Direction, count: u64) -> Option<u64> {
    if direction != Direction::Forward {
        return None;
    }
    let from = cursor.next()?;
    Some(from + count.min(FIRST_PAGE))
}

fn not_found(stream: &StreamName) -> Answer {
    let stream_identifier = Some(StreamIdentifier {
        stream_name: stream.as_bytes().clone(),
    });
    Answer::StreamNotFound(StreamNotFound { stream_identifier })
}

/// Returns the label of a read in metrics: one of a fixed set.
pub(super) fn api(source: &Source) -> &'static str {
    match source {
        Source::Stream { .. } | Source::Loaded { .. } => "stream",
        Source::Index { .. } | Source::Tag { .. } => "index",
        Source::Query { .. } => "query",
        Source::All {
            selection: None, ..
        } => "all",
        Source::All {
            selection: Some(_), ..
        } => "all_filtered",
        Source::Merged { .. } => "merged",
    }
}

/// A read being measured. It is counted once, when dropped: as cancelled unless it came to its end.
pub(super) struct Measured {
    api: &'static str,
    metrics: Metrics,
    started: Instant,
    events: usize,
    result: &'static str,
}

impl Measured {
    pub(super) fn new(api: &'static str, metrics: Metrics) -> Self {
        Measured {
            api,
            metrics,
            started: Instant::now(),
            events: 0,
            result: "cancelled",
        }
    }

    /// Notes the result with which the read ends.
    pub(super) fn end(&mut self, result: &'static str) {
        self.result = result;
    }

    /// Counts the events of a page, or notes the failure.
    pub(super) fn record(&mut self, made: Result<BuiltPage, Failure>) -> Result<Bytes, Failure> {
        match made {
            Ok((page, events)) => {
                self.events += events;
                Ok(page)
            }
            Err(failure) => {
                self.result = failure.label();
                Err(failure)
            }
        }
    }
}

impl Drop for Measured {
    fn drop(&mut self) {
        self.metrics
            .read_finished(self.api, self.result, self.started.elapsed(), self.events);
    }
}
