//! A connection to a peer that can be closed from outside.
//!
//! A connection to a machine that has disappeared stays open until its pings time out. When the
//! peer announces a new process, the [address book](crate::network::address_book) closes the
//! connections to the previous one. Their requests fail, and their channels reconnect.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll, ready};

use futures::task::AtomicWaker;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::transport::ByteStream;

/// The state of a [`Socket`] that other tasks can access.
#[derive(Debug, Default)]
pub(crate) struct SocketHandle {
    is_closed: AtomicBool,
    /// Wakes the task that drives the connection. One task both reads and writes.
    driver: AtomicWaker,
    read_error: OnceLock<String>,
}

impl SocketHandle {
    /// Makes all pending and future reads and writes fail.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::Release);
        self.driver.wake();
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Acquire)
    }

    /// The message of the first failed read, which the HTTP/2 client does not pass on.
    pub(crate) fn read_error(&self) -> Option<&str> {
        self.read_error.get().map(String::as_str)
    }
}

/// A connection that fails once its [`SocketHandle`] is closed.
pub(crate) struct Socket {
    stream: Box<dyn ByteStream>,
    handle: Arc<SocketHandle>,
}

impl Socket {
    pub(crate) fn new(stream: Box<dyn ByteStream>) -> Self {
        Socket {
            stream,
            handle: Arc::default(),
        }
    }

    pub(crate) fn handle(&self) -> &Arc<SocketHandle> {
        &self.handle
    }

    /// Fails if the socket is closed. Otherwise the task is woken when that happens.
    fn check_open(&self, context: &Context<'_>) -> io::Result<()> {
        self.handle.driver.register(context.waker());
        if self.handle.is_closed() {
            return Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "the node has restarted or moved",
            ));
        }
        Ok(())
    }
}

impl AsyncRead for Socket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.check_open(context)?;
        let result = ready!(Pin::new(&mut self.stream).poll_read(context, buffer));
        if let Err(error) = &result {
            self.handle.read_error.get_or_init(|| error.to_string());
        }
        Poll::Ready(result)
    }
}

impl AsyncWrite for Socket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.check_open(context)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.check_open(context)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_open(context)?;
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_open(context)?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt as _;

    use super::*;

    #[tokio::test]
    async fn closing_interrupts_a_read_from_a_silent_peer() {
        let (near, _silent) = tokio::io::duplex(16);
        let mut socket = Socket::new(Box::new(near));
        let handle = socket.handle().clone();
        let reading = tokio::spawn(async move { socket.read_u8().await });
        tokio::task::yield_now().await;

        handle.close();
        let error = reading.await.expect("no panic").expect_err("closed");
        assert_eq!(error.kind(), io::ErrorKind::ConnectionAborted);
    }
}
