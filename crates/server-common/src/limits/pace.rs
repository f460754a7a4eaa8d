//! Backpressure on clients that exceed the rate limit: their connections are read more slowly.
//!
//! Calls above the rate limit are rejected. That is cheap but not free, and a client that resets
//! its calls immediately does not wait for rejections and can start any number of calls. Reading
//! from its connection is therefore paused for the time that the rejected calls should have waited.
//! The connection stays open, because a whole application may share it while only one part exceeds
//! the limit.
//!
//! This is also where a [`HangUpWatch`](super::HangUpWatch) takes effect. HTTP/1.1 reads nothing
//! while it handles a request, so the flush that ends each turn of the connection reads ahead.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

use super::RemotePeer;

/// The longest single pause, so that pings are always answered in time. At a rate of some thousand
/// calls per second, this is more than the calls of one read can cost.
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A connection from which nothing is read while its peer has to wait. Writes are not delayed.
pub struct Paced<S> {
    socket: S,
    peer: RemotePeer,
    pause: Option<Pin<Box<Sleep>>>,
    /// A byte that arrived while the connection was watched. The next read returns it.
    read_ahead: Option<u8>,
}

impl<S> Paced<S> {
    /// Wraps the socket of a peer's connection.
    pub fn new(socket: S, peer: RemotePeer) -> Self {
        Paced {
            socket,
            peer,
            pause: None,
            read_ahead: None,
        }
    }
}

impl<S: AsyncRead + Unpin> Paced<S> {
    /// Fails if the peer has closed its side. Otherwise the task is woken when it does.
    fn check_connected(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.read_ahead.is_some() {
            return Ok(());
        }
        let mut byte = [0];
        let mut buffer = ReadBuf::new(&mut byte);
        let Poll::Ready(read) = Pin::new(&mut self.socket).poll_read(cx, &mut buffer) else {
            return Ok(());
        };
        read?;
        if buffer.filled().is_empty() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }

        // The request may be waiting for this byte of its body.
        self.read_ahead = Some(byte[0]);
        cx.waker().wake_by_ref();
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Paced<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let owed = self.peer.take_owed();
        if !owed.is_zero() {
            self.pause = Some(Box::pin(tokio::time::sleep(owed.min(PAUSE_MAX))));
        }
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }
        if buffer.remaining() > 0
            && let Some(byte) = self.read_ahead.take()
        {
            buffer.put_slice(&[byte]);
            return Poll::Ready(Ok(()));
        }
        Pin::new(&mut self.socket).poll_read(cx, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Paced<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, buffer)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.peer.is_watched() {
            self.check_connected(cx)?;
        }
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::time::Instant;

    use super::*;
    use crate::limits::{Quotas, caller_at};
    use annals_server_config::Config;

    #[tokio::test]
    async fn a_watch_loses_no_input_and_notices_its_end() {
        let address = ([192, 0, 2, 1], 1).into();
        let quota = Quotas::new(&Config::default()).of(annals_quota::Key::Exempt);
        let peer = RemotePeer::new(address, quota);
        let (mut client, server) = tokio::io::duplex(64);
        let mut paced = Paced::new(server, peer.clone());
        let watch = peer.watch_for_hang_up();
        paced.flush().await.expect("the client is silent");

        client.write_all(b"abc").await.expect("a write");
        client.shutdown().await.expect("a shutdown");
        for expected in *b"abc" {
            paced.flush().await.expect("input is left");
            paced.flush().await.expect("input is left");
            assert_eq!(paced.read_u8().await.expect("a byte"), expected);
        }
        paced.flush().await.expect_err("the client has left");

        drop(watch);
        paced.flush().await.expect("other requests are answered");
    }

    #[tokio::test(start_paused = true)]
    async fn only_rejected_calls_pause_reading() {
        let config = Config {
            calls_per_second_max: 100,
            ..Config::default()
        };
        let address = ([192, 0, 2, 1], 1).into();
        let peer = RemotePeer::new(
            address,
            Quotas::new(&config).of(caller_at([192, 0, 2, 1].into())),
        );
        let mut paced = Paced::new(tokio::io::repeat(7), peer.clone());
        let begun = Instant::now();
        paced.read_u8().await.expect("a byte");
        assert_eq!(begun.elapsed(), Duration::ZERO);
        for _ in 0..5 {
            peer.reject(config.calls_per_second_max);
        }
        paced.read_u8().await.expect("a byte");
        assert!(
            begun.elapsed() >= Duration::from_millis(50),
            "{:?}",
            begun.elapsed()
        );
        let begun = Instant::now();
        paced.read_u8().await.expect("a byte");
        assert_eq!(begun.elapsed(), Duration::ZERO);
        for _ in 0..10_000 {
            peer.reject(config.calls_per_second_max);
        }
        paced.read_u8().await.expect("a byte");
        assert!(begun.elapsed() <= 2 * PAUSE_MAX, "{:?}", begun.elapsed());
    }
}
