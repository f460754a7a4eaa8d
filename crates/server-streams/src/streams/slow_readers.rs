//! Stalled readers: their pages are freed, and read again later.
//!
//! Pages stay in memory until the client reads them, and a client may be slow: it may spend a
//! minute on each event, or its database may be down. That is not an error, and such a reader is
//! never disconnected for it. But it must not use much memory either. A reader that reads nothing
//! for `stall_timeout_ms` is therefore *parked*: the rest of its page and the prefetched page are
//! freed, and its position is kept. When the client resumes, the freed events are read again,
//! transparently.
//!
//! A parked reader still holds its place, the rest of a response that has started (if that is
//! small), and the last pieces that its connection was given: twice [`PIECE_BYTES_LEAST`], and more
//! only while the budget of all readers allows. It ends with its connection. Pings find out whether
//! that is alive (`annals_server_transport::listener`).
//!
//! A reader with a large event is parked much sooner while others wait for that memory, also if it
//! is only slow.
//!
//! The connection polls a body only after the client has read the previous piece, so a body cannot
//! detect a stall. Instead, bodies share their state with [`SlowReaders`], which checks it
//! periodically.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use annals_log::Failure;
use annals_proto::batch;
use annals_proto::event_store::client::streams::ReadResp;
use annals_proto::event_store::client::streams::read_resp::Content as Answer;
use annals_quota::{Key, Pool};
use annals_server_common::records::frames::{EVENT, PREFIX};
use annals_server_common::records::page_budget::PageBudget;
use annals_server_common::records::read_memory::ReadMemory;
use annals_server_common::status::ToStatus as _;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message as _;
use tonic::Status;

use super::pages::{Dropped, Opened, Pages};

/// The largest piece that the connection is given at a time, in bytes: small enough that calls
/// which share a connection take turns.
const PIECE_BYTES_MAX: usize = 64 * 1024;

/// The same for a reader that took longer than [`SLOW`] for the last piece, and for all readers
/// when the budget is used up. The connection keeps a piece as long as the client likes.
const PIECE_BYTES_LEAST: usize = 16 * 1024;
const SLOW: Duration = Duration::from_millis(250);

/// The largest rest of a response that is kept for a parked reader, in bytes. Larger ones are read
/// again.
const KEPT_BYTES_MAX: usize = 16 * 1024;

// A partly sent batch is always kept, because a new page might divide its events differently.
const _: () = assert!(PREFIX + batch::HEAD_BYTES + batch::BYTES_MAX <= KEPT_BYTES_MAX);

/// The time without progress after which a reader gives up a large event that others wait for.
const SHORT_STALL: Duration = Duration::from_secs(1);

/// The same for a reader that does make progress, counted from the beginning of its page.
const SLOW_PAGE: Duration = Duration::from_secs(10);

/// All readers of a node.
#[derive(Clone)]
pub(crate) struct SlowReaders(Arc<Readers>);

struct Readers {
    timeout: Duration,
    /// The memory for pieces that connections hold.
    pieces: Pool,
    next: AtomicU64,
    readers: Mutex<HashMap<u64, Weak<Reader>>>,
}

/// One reader.
pub(super) struct Reader {
    id: u64,
    of: SlowReaders,
    pub(super) sending: Mutex<Sending>,
}

/// The sending side of a reader.
pub(super) struct Sending {
    /// The source of further pages.
    pub(super) pages: Box<dyn Pages>,
    room: PageBudget,
    /// The page that is being sent.
    page: Bytes,
    /// The bytes of `page` that were sent.
    at: usize,
    /// True if `page` is the kept rest of a page. Then it begins within a response.
    is_remainder: bool,
    /// A response that was sent in part and then freed. The next page starts with it.
    interrupted: Option<Interrupted>,
    /// The time at which the client last read something. `None` while it is waiting for the server.
    pub(super) since: Option<Instant>,
    /// True if there is nothing left to free until the client takes something.
    parked: bool,
    /// True if it was parked before.
    counted: bool,
    /// The time at which `page` was begun.
    begun_at: Instant,
    /// The memory that is charged to its caller.
    memory: Option<ReadMemory>,
}

/// A response of which a part was sent before it was freed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Interrupted {
    event: ReadPosition,
    length: usize,
    sent: usize,
}

/// The place of an event: its revision, or its number in an index, and its position.
type ReadPosition = (u64, u64);

impl SlowReaders {
    /// Readers are parked after `timeout`. Pieces above [`PIECE_BYTES_LEAST`] are charged to `pieces`.
    pub(crate) fn new(timeout: Duration, pieces: Pool) -> Self {
        SlowReaders(Arc::new(Readers {
            timeout,
            pieces,
            next: AtomicU64::new(0),
            readers: Mutex::default(),
        }))
    }

    /// Registers a reader, so that it is parked when it stalls.
    pub(super) fn reader(&self, opened: Opened, memory: Option<ReadMemory>) -> Arc<Reader> {
        let id = self.0.next.fetch_add(1, Ordering::Relaxed);
        let key = memory
            .as_ref()
            .map_or(Key::Exempt, |memory| memory.key().clone());
        let room = PageBudget::new(self.0.pieces.clone(), key);
        let sending = Sending {
            memory,
            ..Sending::new(opened, room)
        };
        let reader = Arc::new(Reader {
            id,
            of: self.clone(),
            sending: Mutex::new(sending),
        });
        self.0.readers.lock().insert(id, Arc::downgrade(&reader));
        reader
    }

    /// Parks the readers that have stalled. Returns the number that are parked for the first time.
    pub(crate) fn sweep(&self) -> usize {
        let readers: Vec<Arc<Reader>> = self
            .0
            .readers
            .lock()
            .values()
            .filter_map(Weak::upgrade)
            .collect();
        readers
            .iter()
            .filter(|reader| reader.park_if_stalled(self.0.timeout))
            .count()
    }
}

impl Reader {
    /// Parks the reader if it has stalled. Returns true if that is its first time.
    fn park_if_stalled(&self, timeout: Duration) -> bool {
        // If the lock is held, the reader is being sent something.
        let Some(mut sending) = self.sending.try_lock() else {
            return false;
        };
        let is_stalled = sending
            .since
            .is_some_and(|since| since.elapsed() >= timeout);
        let blocks_others = sending.is_sluggish()
            && sending
                .memory
                .as_ref()
                .is_some_and(ReadMemory::blocks_others);
        if sending.parked || !(is_stalled || blocks_others) {
            return false;
        }
        sending.park();
        !std::mem::replace(&mut sending.counted, true)
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        self.of.0.readers.lock().remove(&self.id);
    }
}

impl Sending {
    fn new(Opened { first, rest, .. }: Opened, room: PageBudget) -> Self {
        Sending {
            pages: rest,
            room,
            page: first,
            at: 0,
            is_remainder: false,
            interrupted: None,
            since: Some(Instant::now()),
            parked: false,
            counted: false,
            begun_at: Instant::now(),
            memory: None,
        }
    }

    /// Returns true if the client has stalled briefly, or takes its page very slowly.
    fn is_sluggish(&self) -> bool {
        self.since.is_some_and(|since| {
            since.elapsed() >= SHORT_STALL || self.begun_at.elapsed() >= SLOW_PAGE
        })
    }

    /// Starts sending a page.
    ///
    /// # Errors
    /// An event that was sent in part is gone, so its rest cannot be sent.
    pub(super) fn begin(&mut self, page: Bytes) -> Result<(), Status> {
        self.page = page;
        self.at = 0;
        self.is_remainder = false;
        if self.page.is_empty() {
            return Ok(());
        }
        self.begun_at = Instant::now();
        // If a response was interrupted, the page must start with the same one. Skip the part that
        // the client already has.
        if let Some(interrupted) = self.interrupted.take() {
            let again = answers(&self.page)
                .next()
                .filter(|answer| answer.end - answer.begin == interrupted.length);
            if again.and_then(|answer| answer.place(&self.page)) != Some(interrupted.event) {
                return Err(Failure::Interrupted.v1());
            }
            self.at = interrupted.sent;
        }
        Ok(())
    }

    /// Returns the status to send after the last page.
    pub(super) fn end(&mut self) -> Status {
        match self.interrupted.take() {
            Some(_) => Failure::Interrupted.v1(),
            None => Status::ok(""),
        }
    }

    /// Returns the next piece of the page for the connection. None if all of it was sent. A piece
    /// is a copy unless it is the whole page: the connection keeps it as long as the client likes,
    /// and a slice would keep the whole page in memory, long after the reader was parked.
    pub(super) fn next_piece(&mut self) -> Option<Bytes> {
        if self.at >= self.page.len() {
            return None;
        }
        let is_slow = self.since.is_some_and(|since| since.elapsed() > SLOW);
        let most = if is_slow {
            PIECE_BYTES_LEAST
        } else {
            PIECE_BYTES_MAX
        };
        self.since = Some(Instant::now());
        self.parked = false;
        let space = self
            .room
            .take_or(most.min(self.page.len() - self.at), PIECE_BYTES_LEAST);
        let end = self.page.len().min(self.at + space.bytes());
        if self.at == 0 && end == self.page.len() {
            return Some(space.hold(std::mem::take(&mut self.page)));
        }
        let piece = Bytes::copy_from_slice(&self.page[self.at..end]);
        self.at = end;
        if end == self.page.len() {
            self.page = Bytes::new();
            self.at = 0;
        }
        Some(space.hold(piece))
    }

    /// Frees everything that can be read again.
    pub(super) fn park(&mut self) {
        self.parked = true;
        let unsent = self.page.get(self.at..).unwrap_or_default();
        if self.pages.take_back(unsent) {
            self.page = Bytes::new();
            self.at = 0;
            self.pages.park(None);
            return;
        }
        if self.is_remainder {
            self.pages.park(None);
            return;
        }
        // Find the unsent events. A partly sent one is kept if little of it remains.
        let at = self.at;
        let is_kept = |answer: &Span| answer.begin < at && answer.end - at <= KEPT_BYTES_MAX;
        let mut rest = answers(&self.page)
            .filter(|answer| answer.end > at && answer.events > 0 && !is_kept(answer));
        let first = rest
            .next()
            .and_then(|first| Some((first, first.place(&self.page)?)));
        let dropped = first.map(|(first, (revision, position))| Dropped {
            revision,
            position,
            events: first.events + rest.map(|answer| answer.events).sum::<usize>(),
        });
        // If the first dropped event was partly sent, remember where to continue in it.
        if let Some((first, event)) = first.filter(|(first, _)| first.begin < at) {
            let length = first.end - first.begin;
            self.interrupted = Some(Interrupted {
                event,
                length,
                sent: at - first.begin,
            });
        }
        // Keep only the unsent bytes before the first dropped event.
        let end = first.map_or(self.page.len(), |(first, _)| first.begin);
        // A copy, because a slice would keep all of the page.
        let kept = self
            .page
            .get(at..end)
            .map(Bytes::copy_from_slice)
            .unwrap_or_default();
        self.page = kept;
        self.at = 0;
        self.is_remainder = true;
        self.pages.park(dropped);
    }
}

/// The place of a response on a page.
#[derive(Clone, Copy, Debug)]
struct Span {
    begin: usize,
    end: usize,
    /// The number of its events. Only a batch has several.
    events: usize,
}

impl Span {
    /// Returns the place of its first event as the reader counts: that of the link, if there is one, not
    /// of its target.
    fn place(&self, page: &Bytes) -> Option<ReadPosition> {
        let response = page.slice(self.begin + PREFIX..self.end);
        if let Some(entry) = batch_entries(&response).next() {
            let event = entry.link.or(entry.event)?;
            return Some((event.revision, event.position));
        }
        let answer = ReadResp::decode(response).ok()?;
        let Some(Answer::Event(event)) = answer.content else {
            return None;
        };
        let event = event.link.or(event.event)?;
        Some((event.stream_revision, event.commit_position))
    }
}

/// Returns the responses on a page. It must hold whole ones only.
fn answers(page: &[u8]) -> impl Iterator<Item = Span> {
    let mut begin = 0;
    std::iter::from_fn(move || {
        let [_, length @ ..] = <[u8; PREFIX]>::try_from(page.get(begin..begin + PREFIX)?).ok()?;
        let end = begin + PREFIX + u32::from_be_bytes(length) as usize;
        let response = page.get(begin + PREFIX..end)?;
        let events = if response.starts_with(&[EVENT]) {
            1
        } else {
            batch_entries(response).count()
        };
        let answer = Span { begin, end, events };
        begin = end;
        Some(answer)
    })
}

/// Returns the entries of a response if it is a batch, and none otherwise.
fn batch_entries(response: &[u8]) -> impl Iterator<Item = batch::Entry<'_>> {
    let mut entries: &[u8] = &[];
    if response.starts_with(&batch::KEY) {
        entries = &response[batch::HEAD_BYTES..];
    }
    std::iter::from_fn(move || batch::Entry::decode(&mut entries))
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Poll, Waker};

    use annals_proto::event_store::client::streams::read_resp::read_event::RecordedEvent;
    use annals_proto::event_store::client::streams::read_resp::{CaughtUp, Checkpoint, ReadEvent};
    use annals_quota::{Size, table};
    use annals_server_common::records::frames::Frames;
    use proptest::prelude::*;

    use super::*;

    /// A log of events of these sizes, read in pages of some events.
    struct Log {
        sizes: Vec<usize>,
        next: usize,
        per_page: usize,
        is_batched: bool,
    }

    impl Log {
        fn event(&self, number: usize) -> ReadResp {
            let number = number as u64;
            let data = vec![number as u8; self.sizes[number as usize]].into();
            let event = RecordedEvent {
                stream_revision: number,
                commit_position: 100 + number,
                data,
                ..Default::default()
            };
            let event = ReadEvent {
                event: Some(event),
                ..Default::default()
            };
            ReadResp {
                content: Some(Answer::Event(event)),
            }
        }
    }

    impl Pages for Log {
        fn poll_next(&mut self, _: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
            let end = self.sizes.len().min(self.next + self.per_page);
            if self.next == end {
                return Poll::Ready(None);
            }
            let mut page = Frames::default();
            for number in self.next..end {
                let event = batch::Event {
                    revision: number as u64,
                    position: 100 + number as u64,
                    data: &vec![number as u8; self.sizes[number]],
                    ..Default::default()
                };
                let entry = batch::Entry {
                    event: Some(event),
                    link: None,
                };
                if !(self.is_batched && page.push_batched(&entry)) {
                    page.push_response(&self.event(number));
                }
                if number % 3 == 0 {
                    page.push_response(&ReadResp {
                        content: Some(Answer::Checkpoint(Checkpoint::default())),
                    });
                }
            }
            if end == self.sizes.len() {
                page.push_response(&ReadResp {
                    content: Some(Answer::CaughtUp(CaughtUp::default())),
                });
            }
            self.next = end;
            Poll::Ready(Some(Ok(page.into_bytes())))
        }

        fn park(&mut self, dropped: Option<Dropped>) {
            if let Some(dropped) = dropped {
                assert_eq!(dropped.position, 100 + dropped.revision);
                assert_eq!(
                    dropped.revision + dropped.events as u64,
                    self.next as u64,
                    "all that follow were on the page"
                );
                self.next = dropped.revision as usize;
            }
        }
    }

    fn sending(sizes: &[usize], per_page: usize) -> Sending {
        let rest = Box::new(Log {
            sizes: sizes.to_vec(),
            next: 0,
            per_page,
            is_batched: false,
        });
        Sending::new(
            Opened {
                first: Bytes::new(),
                since_snapshot: None,
                first_missing: None,
                redacted_at: None,
                snapshot: None,
                rest,
            },
            page_budget(),
        )
    }

    fn page_budget() -> PageBudget {
        let size = Size {
            node: 1_000_000,
            share: 1_000_000,
        };
        PageBudget::new(Pool::with_size(&table::PAGES, size), Key::Exempt)
    }

    /// Returns the next piece that the connection gets.
    fn take(sending: &mut Sending) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(piece) = sending.next_piece() {
                return Ok(Some(piece));
            }
            match sending
                .pages
                .poll_next(&mut Context::from_waker(Waker::noop()))
            {
                Poll::Ready(Some(page)) => sending.begin(page?)?,
                Poll::Ready(None) => {
                    let status = sending.end();
                    return if status.code() == tonic::Code::Ok {
                        Ok(None)
                    } else {
                        Err(status)
                    };
                }
                Poll::Pending => unreachable!("it is all there"),
            }
        }
    }

    fn all(sending: &mut Sending, mut parks: impl Iterator<Item = bool>) -> Vec<u8> {
        let mut bytes = Vec::new();
        while let Some(piece) = take(sending).expect("nothing is gone") {
            bytes.extend_from_slice(&piece);
            if parks.next() == Some(true) {
                sending.park();
                assert!(
                    sending.page.len() <= KEPT_BYTES_MAX + 100,
                    "{} bytes are kept",
                    sending.page.len()
                );
            }
        }
        bytes
    }

    proptest! {
        #[test]
        fn a_reader_that_is_parked_gets_every_byte_once(
            sizes in proptest::collection::vec(prop_oneof![0..100_usize, 10_000..200_000_usize], 1..20),
            per_page in 1..10_usize,
            parks in proptest::collection::vec(any::<bool>(), 0..60),
        ) {
            let expected = all(&mut sending(&sizes, per_page), std::iter::empty());
            let parked = all(&mut sending(&sizes, per_page), parks.into_iter());
            prop_assert!(parked == expected, "{} bytes instead of {}", parked.len(), expected.len());
        }

        #[test]
        fn a_reader_of_batches_that_is_parked_gets_every_event_once(
            sizes in proptest::collection::vec(prop_oneof![9 => 0..7_000_usize, 1 => 15_000..90_000_usize], 1..100),
            per_page in 1..60_usize,
            parks in proptest::collection::vec(any::<bool>(), 0..30),
        ) {
            let mut sending = sending(&[], 1);
            sending.pages = Box::new(Log { sizes: sizes.clone(), next: 0, per_page, is_batched: true });
            let received = all(&mut sending, parks.into_iter());

            let mut found = Vec::new();
            for answer in answers(&received) {
                let message = &received[answer.begin + PREFIX..answer.end];
                for entry in batch_entries(message) {
                    found.push(entry.event.expect("an event").data.to_vec());
                }
                if let Some(Answer::Event(event)) = ReadResp::decode(message).expect("a response").content {
                    found.push(event.event.expect("an event").data.to_vec());
                }
            }
            let expected = sizes.iter().enumerate().map(|(number, size)| vec![number as u8; *size]);
            prop_assert!(expected.eq(found));
        }
    }

    #[test]
    fn an_event_that_is_gone_in_the_middle_ends_the_read() {
        // Another event follows, or none.
        for next in [1, 2] {
            let mut sending = sending(&[200_000, 200_000], 2);
            take(&mut sending)
                .expect("it is there")
                .expect("not the end");
            sending.park();
            assert!(sending.page.is_empty() && sending.interrupted.is_some());
            sending.pages = Box::new(Log {
                sizes: vec![200_000; 2],
                next,
                per_page: 1,
                is_batched: false,
            });
            let rejected = take(&mut sending).expect_err("its rest is gone");
            assert_eq!(rejected.code(), tonic::Code::Aborted);
        }
    }

    #[test]
    fn a_sent_piece_does_not_keep_its_page_alive() {
        let mut sending = sending(&[300_000], 1);
        let mut pieces = Vec::new();
        while let Some(piece) = take(&mut sending).expect("it is there") {
            pieces.push(piece);
            assert!(
                sending.page.is_empty() || sending.page.is_unique(),
                "piece {} is part of it",
                pieces.len()
            );
        }
        assert!(pieces.len() > 4);
    }

    #[test]
    fn a_stalled_reader_is_parked_and_an_idle_one_is_not() {
        let size = annals_quota::Size { node: 1, share: 1 };
        let pieces = Pool::with_size(&annals_quota::table::PAGE_PIECES, size);
        let slow_readers = SlowReaders::new(Duration::ZERO, pieces);
        let opened = || Opened {
            first: Bytes::from_static(b"first"),
            since_snapshot: None,
            first_missing: None,
            redacted_at: None,
            snapshot: None,
            rest: sending(&[1], 1).pages,
        };
        let stalled = slow_readers.reader(opened(), None);
        let waits = slow_readers.reader(opened(), None);
        waits.sending.lock().since = None;
        assert_eq!(slow_readers.sweep(), 1);
        assert!(stalled.sending.lock().parked && !waits.sending.lock().parked);
        assert_eq!(slow_readers.sweep(), 0, "nothing is left to free");
        stalled
            .sending
            .lock()
            .next_piece()
            .expect("it takes something");
        assert!(!stalled.sending.lock().parked);
        assert_eq!(slow_readers.sweep(), 0, "it was counted");
        assert!(stalled.sending.lock().parked);
        drop((stalled, waits));
        assert!(slow_readers.0.readers.lock().is_empty());
    }
}
