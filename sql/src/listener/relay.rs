//! Copies bytes between a client and its session's process.
//!
//! The listener tracks where the session's messages end, without buffering them. After it has
//! killed a session, it can then tell the client why, unless a message was cut.

use std::time::Duration;

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

use super::ClientStream;
use crate::engine::Error;
use crate::protocol::backend::Output;
use crate::protocol::frontend::HEADER_BYTES;

const BUFFER_BYTES: usize = 64 * 1024;

/// The time that a client has to receive the last error and to close its side.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Where a session's output has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutputEnd {
    AfterMessage,
    WithinMessage,
    /// The client has left.
    Undeliverable,
}

/// Copies the client's messages to the session. Returns when the client has left.
pub(super) async fn inbound(
    mut client: impl AsyncRead + Unpin,
    mut session: impl AsyncWrite + Unpin,
) {
    let mut buffer = vec![0; BUFFER_BYTES];
    while let Ok(count @ 1..) = client.read(&mut buffer).await {
        // If the session has exited, the client has yet to receive its last messages.
        let _ = session.write_all(&buffer[..count]).await;
    }
}

/// Copies the session's messages to the client, until either side closes.
pub(super) async fn outbound(
    mut session: impl AsyncRead + Unpin,
    mut client: impl AsyncWrite + Unpin,
) -> OutputEnd {
    let mut buffer = vec![0; BUFFER_BYTES];
    let mut boundaries = Boundaries::default();
    while let Ok(count @ 1..) = session.read(&mut buffer).await {
        boundaries.advance(&buffer[..count]);
        if client.write_all(&buffer[..count]).await.is_err() || client.flush().await.is_err() {
            return OutputEnd::Undeliverable;
        }
    }
    boundaries.end()
}

/// Sends the error, if there is one, and closes the connection.
pub(super) async fn close(mut client: ClientStream, error: Option<Error>) {
    let closing = async {
        if let Some(error) = &error {
            let mut output = Output::default();
            output.fatal(error);
            client.write_all(&output.bytes).await?;
        }
        client.shutdown().await?;
        // Closing with unread input resets the connection, and the client may then miss the error.
        tokio::io::copy(&mut client, &mut tokio::io::sink()).await
    };
    let _ = tokio::time::timeout(CLOSE_TIMEOUT, closing).await;
}

/// The place of a stream within its current message.
#[derive(Default)]
struct Boundaries {
    header: [u8; HEADER_BYTES],
    header_bytes_seen: usize,
    body_bytes_left: usize,
}

impl Boundaries {
    fn advance(&mut self, mut bytes: &[u8]) {
        loop {
            let skipped = self.body_bytes_left.min(bytes.len());
            self.body_bytes_left -= skipped;
            let Some((byte, rest)) = bytes[skipped..].split_first() else {
                return;
            };
            bytes = rest;

            self.header[self.header_bytes_seen] = *byte;
            self.header_bytes_seen += 1;
            if self.header_bytes_seen == HEADER_BYTES {
                let [_tag, length @ ..] = self.header;
                self.body_bytes_left = u32::from_be_bytes(length).saturating_sub(4) as usize;
                self.header_bytes_seen = 0;
            }
        }
    }

    fn end(&self) -> OutputEnd {
        if self.header_bytes_seen == 0 && self.body_bytes_left == 0 {
            OutputEnd::AfterMessage
        } else {
            OutputEnd::WithinMessage
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn boundaries_are_found_however_the_bytes_are_split() {
        let stream = b"1\0\0\0\x04D\0\0\0\x07abcZ\0\0\0\x05I";
        for length in 0..=stream.len() {
            for chunk_bytes in 1..=stream.len() {
                let mut boundaries = Boundaries::default();
                for chunk in stream[..length].chunks(chunk_bytes) {
                    boundaries.advance(chunk);
                }
                let is_boundary = boundaries.end() == OutputEnd::AfterMessage;
                assert_eq!(is_boundary, [0, 5, 13, 19].contains(&length), "{length}");
            }
        }
    }
}
