//! Write coalescing and bounded reads: everything that a connection's task writes in one turn goes
//! to the socket at once, and the reads of one turn are limited by [`READ_PER_TURN`].
//!
//! The HTTP/2 implementation writes and flushes each response of more than a few bytes separately.
//! With many calls on one connection, each response then costs a system call and wakes the peer.
//! Here, writes are buffered while the connection's task has work to do. They are sent together
//! when it is about to wait ([`Turns`]), or when they reach [`GATHERED_MAX`].
//!
//! The HTTP/2 implementation also reads all available data before it starts any of the calls in it.
//! After a pause of this process, or with a client that sends continuously, that could be thousands
//! of calls, all held until the last one is read while other connections wait. The socket therefore
//! appears empty after [`READ_PER_TURN`], and schedules the next turn.
//!
//! Invariants
//! - Nothing written stays here while the connection's task waits for anything but the socket.
//! - Nothing more is accepted while the socket takes nothing. So a peer that does not read can make
//!   us hold only [`GATHERED_MAX`] bytes more.
//! - Calls that were read in one turn begin before the next turn reads.
//! - Between turns an idle connection holds no memory for this.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::read_cost::ReadCost;

/// The bytes that are gathered. A write that does not fit goes to the socket together with them,
/// without a copy. A long response arrives in frames of 16 KiB, so four share a system call.
const GATHERED_MAX: usize = 64 * 1024;

/// The initial size of the buffer: the largest that the allocator serves from its thread cache.
const GATHERED_FIRST: usize = 32 * 1024;

/// The number of slices of a write that are sent together with the gathered bytes. A frame has two.
const SLICES_MAX: usize = 3;

/// After this number of bytes, as [`ReadCost`] counts them, the socket pretends to be empty until the
/// next turn. The last read may exceed it by [`READ_AT_ONCE_MAX`].
pub(crate) const READ_PER_TURN: usize = 32 * 1024;

/// The most that HTTP/2 reads at once: its buffer doubles until it holds a frame.
pub(crate) const READ_AT_ONCE_MAX: usize = 64 * 1024;

/// A socket with gathered writes and bounded reads.
pub(crate) struct Coalescing<S>(Arc<Mutex<Gathered<S>>>);

struct Gathered<S> {
    socket: S,
    bytes: Vec<u8>,
    /// The number of these bytes that the socket has taken.
    taken: usize,
    /// Bytes that may still be read in this turn.
    readable: usize,
    read_cost: ReadCost,
}

/// Wraps a socket and the work that uses it. One task must run both.
pub(crate) fn gathering<S, F>(socket: S, work: impl FnOnce(Coalescing<S>) -> F) -> Turns<S, F> {
    let gathered = Arc::new(Mutex::new(Gathered {
        socket,
        bytes: Vec::new(),
        taken: 0,
        readable: READ_PER_TURN,
        read_cost: ReadCost::new(),
    }));
    Turns {
        work: Box::pin(work(Coalescing(gathered.clone()))),
        gathered,
    }
}

/// Runs the work, and sends its writes after each turn. Fails if the work does, or if its writes
/// cannot be sent.
pub(crate) struct Turns<S, F> {
    work: Pin<Box<F>>,
    gathered: Arc<Mutex<Gathered<S>>>,
}

impl<S, F> Turns<S, F> {
    /// Returns the work.
    pub(crate) fn work(&mut self) -> Pin<&mut F> {
        self.work.as_mut()
    }
}

impl<S, F, E> Future for Turns<S, F>
where
    S: AsyncWrite + Unpin,
    F: Future<Output = Result<(), E>>,
    E: From<io::Error>,
{
    type Output = Result<(), E>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), E>> {
        self.gathered.lock().readable = READ_PER_TURN;
        let done = self.work().poll(cx);
        let sent = self.gathered.lock().poll_send(cx);
        match (done, sent) {
            (Poll::Pending, Poll::Ready(Err(error))) => Poll::Ready(Err(error.into())),
            (done, _) => done,
        }
    }
}

impl<S: AsyncWrite + Unpin> Gathered<S> {
    /// Writes everything to the socket.
    fn poll_drain(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.taken < self.bytes.len() {
            let written =
                ready!(Pin::new(&mut self.socket).poll_write(cx, &self.bytes[self.taken..]))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.taken += written;
        }
        self.bytes.clear();
        self.taken = 0;
        Poll::Ready(Ok(()))
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(cx))?;
        self.bytes = Vec::new();
        // A TLS session may still hold bytes. Its flush writes them.
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_write(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let len = slices.iter().map(|slice| slice.len()).sum();
        if self.taken > 0 {
            ready!(self.poll_drain(cx))?;
        }

        // If the write does not fit, send it right after the gathered bytes.
        let gathered = self.bytes.len();
        if gathered > 0 && gathered + len > GATHERED_MAX {
            let written = ready!(self.poll_write_after_gathered(cx, slices))?;
            self.taken = written.min(gathered);
            ready!(self.poll_drain(cx))?;
            if written > gathered {
                return Poll::Ready(Ok(written - gathered));
            }
        }
        if len > GATHERED_MAX {
            return Pin::new(&mut self.socket).poll_write_vectored(cx, slices);
        }

        let capacity = if self.bytes.len() + len <= GATHERED_FIRST {
            GATHERED_FIRST
        } else {
            GATHERED_MAX
        };
        self.bytes.reserve_exact(capacity - self.bytes.len());
        for slice in slices {
            self.bytes.extend_from_slice(slice);
        }
        Poll::Ready(Ok(len))
    }

    /// Writes the gathered bytes and then `slices` in one call. Returns how much of both the socket
    /// has taken.
    fn poll_write_after_gathered(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let count = slices.len().min(SLICES_MAX);
        let mut all = [IoSlice::new(&self.bytes); 1 + SLICES_MAX];
        all[1..=count].copy_from_slice(&slices[..count]);
        Pin::new(&mut self.socket).poll_write_vectored(cx, &all[..=count])
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_write(cx, &[IoSlice::new(buffer)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.0.lock().poll_write(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing: the end of the turn flushes.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut gathered = self.0.lock();
        ready!(gathered.poll_send(cx))?;
        Pin::new(&mut gathered.socket).poll_shutdown(cx)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut gathered = self.0.lock();
        if gathered.readable == 0 {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut gathered.socket).poll_read(cx, buffer))?;
        let cost = gathered.read_cost.charge(&buffer.filled()[before..]);
        gathered.readable = gathered.readable.saturating_sub(cost);
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// A socket that takes a limited number of bytes, and records each write.
    struct Socket {
        room: usize,
        writes: Arc<Mutex<Vec<Vec<u8>>>>,
    }

    impl Socket {
        fn new(room: usize) -> (Socket, Arc<Mutex<Vec<Vec<u8>>>>) {
            let writes = Arc::default();
            (
                Socket {
                    room,
                    writes: Arc::clone(&writes),
                },
                writes,
            )
        }
    }

    impl AsyncWrite for Socket {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &[u8],
        ) -> Poll<io::Result<usize>> {
            let taken = buffer.len().min(self.room);
            if taken == 0 {
                return Poll::Pending;
            }
            self.room -= taken;
            self.writes.lock().push(buffer[..taken].to_vec());
            Poll::Ready(Ok(taken))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test]
    async fn the_writes_of_a_turn_are_coalesced_and_flushed_before_waiting() {
        let (socket, writes) = Socket::new(usize::MAX);
        let mut turns = gathering(
            socket,
            async |mut out: Coalescing<Socket>| -> io::Result<()> {
                for part in ["one ", "two ", "three"] {
                    out.write_all(part.as_bytes()).await?;
                    out.flush().await?;
                }
                std::future::pending().await
            },
        );
        assert!((&mut turns).now_or_never().is_none(), "the work waits");
        assert_eq!(*writes.lock(), [b"one two three"]);
        assert_eq!(turns.gathered.lock().bytes.capacity(), 0);
    }

    #[tokio::test]
    async fn large_writes_bypass_the_buffer_in_order() {
        let (socket, writes) = Socket::new(usize::MAX);
        let large = vec![7; GATHERED_MAX + 1];
        let written = large.clone();
        let turns = gathering(
            socket,
            async move |mut out: Coalescing<Socket>| -> io::Result<()> {
                out.write_all(b"head").await?;
                out.write_all(&written).await?;
                out.write_all(b"tail").await?;
                out.shutdown().await
            },
        );
        turns.await.expect("all was sent");
        assert_eq!(*writes.lock(), [b"head".to_vec(), large, b"tail".to_vec()]);
    }

    #[tokio::test]
    async fn a_write_that_does_not_fit_is_sent_with_the_gathered_bytes() {
        // The socket of `Vec` takes all slices of a vectored write.
        let mut turns = gathering(
            Vec::new(),
            async |mut out: Coalescing<Vec<u8>>| -> io::Result<()> {
                out.write_all(&vec![1; GATHERED_MAX - 1]).await?;
                assert!(out.0.lock().socket.is_empty(), "it fits");
                out.write_all(&[2, 3]).await?;
                assert_eq!(out.0.lock().socket.len(), GATHERED_MAX + 1);
                Ok(())
            },
        );
        (&mut turns).await.expect("all was sent");
        let expected = [vec![1; GATHERED_MAX - 1], vec![2, 3]].concat();
        assert!(turns.gathered.lock().socket == expected);
    }

    #[tokio::test]
    async fn a_partial_write_loses_and_repeats_nothing() {
        const FRAME: usize = 16 * 1024 + 9;
        let sent: Vec<u8> = (0..20 * FRAME).map(|index| (index % 251) as u8).collect();
        // The socket stops within the gathered bytes, at their end, or within the frame after them.
        for capacity in [100, 3 * FRAME - 1, 3 * FRAME, 3 * FRAME + 1, 4 * FRAME] {
            let (ours, mut theirs) = tokio::io::duplex(capacity);
            let turns = gathering(ours, async |mut out: Coalescing<_>| -> io::Result<()> {
                for frame in sent.chunks(FRAME) {
                    out.write_all(frame).await?;
                }
                out.shutdown().await
            });
            let mut received = Vec::new();
            let (turns, read) = tokio::join!(turns, theirs.read_to_end(&mut received));
            turns.expect("sent");
            read.expect("received");
            assert!(received == sent, "{capacity}");
        }
    }

    #[tokio::test]
    async fn a_blocked_socket_applies_backpressure() {
        let (socket, writes) = Socket::new(10);
        let taken = Arc::new(Mutex::new(0));
        let counted = taken.clone();
        let mut turns = gathering(
            socket,
            async move |mut out: Coalescing<Socket>| -> io::Result<()> {
                loop {
                    out.write_all(&[1; 1000]).await?;
                    *counted.lock() += 1000;
                }
            },
        );
        for _ in 0..3 {
            assert!((&mut turns).now_or_never().is_none(), "the socket is full");
        }
        assert!(*taken.lock() <= GATHERED_MAX, "{}", taken.lock());
        assert_eq!(writes.lock().concat().len(), 10);
    }

    #[tokio::test]
    async fn reads_are_bounded_per_turn_and_resume_automatically() {
        let sent = vec![7; 3 * READ_PER_TURN];
        let read = Arc::new(Mutex::new(0));
        let counted = read.clone();
        let socket = tokio::io::join(std::io::Cursor::new(sent.clone()), tokio::io::sink());
        let mut turns = gathering(
            socket,
            async move |mut socket: Coalescing<_>| -> io::Result<()> {
                let mut buffer = [0; 1024];
                while *counted.lock() < 3 * READ_PER_TURN {
                    let bytes = socket.read(&mut buffer).await?;
                    *counted.lock() += bytes;
                }
                Ok(())
            },
        );
        assert!((&mut turns).now_or_never().is_none());
        assert_eq!(*read.lock(), READ_PER_TURN);
        turns.await.expect("woken until all is read");
        assert_eq!(*read.lock(), sent.len());
    }

    #[tokio::test]
    async fn a_socket_that_fails_ends_the_work_that_waits() {
        let (ours, theirs) = tokio::io::duplex(1024);
        drop(theirs);
        let turns = gathering(ours, async |mut out: Coalescing<_>| -> io::Result<()> {
            out.write_all(b"to nobody").await?;
            std::future::pending().await
        });
        assert_eq!(
            turns.await.expect_err("nobody is there").kind(),
            io::ErrorKind::BrokenPipe
        );
    }

    #[tokio::test]
    async fn a_slow_peer_gets_everything() {
        let (ours, mut theirs) = tokio::io::duplex(100);
        let sent: Vec<u8> = (0..100_000_u32).map(|byte| byte as u8).collect();
        let written = sent.clone();
        let turns = gathering(
            ours,
            async move |mut out: Coalescing<_>| -> io::Result<()> {
                for part in written.chunks(777) {
                    out.write_all(part).await?;
                }
                out.shutdown().await
            },
        );
        let mut received = Vec::new();
        let (turns, read) = tokio::join!(turns, theirs.read_to_end(&mut received));
        turns.expect("sent");
        read.expect("received");
        assert!(received == sent);
    }
}
