//! The messages that a client sends.

use bytes::{Buf as _, BytesMut};

use super::{Format, Reader, violation};
use crate::engine::Error;

/// The maximum size of a message before the login, as in PostgreSQL.
pub(crate) const STARTUP_BYTES_MAX: usize = 10_000;

/// The maximum size of the message with the password: its length, a token of 12 KiB, and a zero byte.
pub(crate) const PASSWORD_BYTES_MAX: usize = 4 + 12 * 1024 + 1;

/// The maximum size of any later message.
pub(crate) const MESSAGE_BYTES_MAX: usize = 1024 * 1024;

/// A message starts with its tag and its length. The length includes itself, but not the tag.
pub(crate) const HEADER_BYTES: usize = 5;

/// The first message of a connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Startup {
    /// Asks for TLS. Another `Startup` follows.
    Tls,
    /// Asks for GSSAPI encryption. Another `Startup` follows.
    Gss,
    Cancel {
        process_id: u32,
        secret: u32,
    },
    Login {
        minor_version: u16,
        parameters: Vec<(String, String)>,
    },
}

impl Startup {
    /// Decodes the bytes after the length.
    pub(crate) fn decode(body: &[u8]) -> Result<Startup, Error> {
        let mut reader = Reader(body);
        let major_version = reader.u16()?;
        let minor_version = reader.u16()?;
        let startup = match (major_version, minor_version) {
            (1234, 5678) => Startup::Cancel {
                process_id: reader.u32()?,
                secret: reader.u32()?,
            },
            (1234, 5679) => Startup::Tls,
            (1234, 5680) => Startup::Gss,
            (3, _) => {
                let mut parameters = Vec::new();
                loop {
                    let name = reader.string()?;
                    if name.is_empty() {
                        break Startup::Login {
                            minor_version,
                            parameters,
                        };
                    }
                    parameters.push((name, reader.string()?));
                }
            }
            _ => {
                let message =
                    format!("unsupported protocol {major_version}.{minor_version}: use 3.0");
                return Err(Error::new("0A000", message));
            }
        };
        reader.finish()?;
        Ok(startup)
    }
}

/// A message after the login.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Message {
    Query(String),
    Parse {
        name: String,
        text: String,
        type_oids: Vec<u32>,
    },
    Bind(Bind),
    Describe(Target),
    /// `rows_max` is `None` for all rows.
    Execute {
        portal: String,
        rows_max: Option<u64>,
    },
    Close(Target),
}

/// Creates a portal from a prepared statement and its parameters.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Bind {
    pub(crate) portal: String,
    pub(crate) statement: String,
    pub(crate) parameter_formats: Vec<Format>,
    pub(crate) parameters: Vec<Option<Vec<u8>>>,
    pub(crate) result_formats: Vec<Format>,
}

/// The object that a message describes or closes, by its name.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Target {
    Statement(String),
    Portal(String),
}

impl Message {
    /// Decodes the bytes after the header.
    pub(crate) fn decode(tag: u8, body: &[u8]) -> Result<Message, Error> {
        let mut reader = Reader(body);
        let message = match tag {
            b'Q' => Message::Query(reader.string()?),
            b'P' => Message::Parse {
                name: reader.string()?,
                text: reader.string()?,
                type_oids: list(&mut reader, Reader::u32)?,
            },
            b'B' => Message::Bind(Bind {
                portal: reader.string()?,
                statement: reader.string()?,
                parameter_formats: list(&mut reader, format)?,
                parameters: list(&mut reader, |reader| {
                    Ok(reader.nullable()?.map(<[u8]>::to_vec))
                })?,
                result_formats: list(&mut reader, format)?,
            }),
            b'D' => Message::Describe(target(&mut reader)?),
            b'E' => Message::Execute {
                portal: reader.string()?,
                rows_max: u64::try_from(reader.i32()?).ok().filter(|count| *count > 0),
            },
            b'C' => Message::Close(target(&mut reader)?),
            _ => return Err(violation(format!("invalid frontend message type {tag}"))),
        };
        reader.finish()?;
        Ok(message)
    }
}

fn list<'a, T>(
    reader: &mut Reader<'a>,
    item: impl Fn(&mut Reader<'a>) -> Result<T, Error>,
) -> Result<Vec<T>, Error> {
    let count = reader.u16()?;
    (0..count).map(|_| item(reader)).collect()
}

fn format(reader: &mut Reader<'_>) -> Result<Format, Error> {
    match reader.u16()? {
        0 => Ok(Format::Text),
        1 => Ok(Format::Binary),
        code => Err(violation(format!("unsupported format code {code}"))),
    }
}

fn target(reader: &mut Reader<'_>) -> Result<Target, Error> {
    match reader.array()? {
        [b'S'] => reader.string().map(Target::Statement),
        [b'P'] => reader.string().map(Target::Portal),
        _ => Err(violation(
            "the message names neither a statement nor a portal",
        )),
    }
}

/// A message that has been received completely, but not decoded.
pub(crate) struct Frame {
    pub(crate) tag: u8,
    /// `None` if the message was too large and has been discarded.
    body: Option<BytesMut>,
}

impl Frame {
    pub(crate) fn decode(&self) -> Result<Message, Error> {
        let Some(body) = &self.body else {
            let message = format!("a message may have at most {MESSAGE_BYTES_MAX} bytes");
            return Err(Error::new("54000", message));
        };
        Message::decode(self.tag, body)
    }
}

/// Splits a client's bytes into messages. It never buffers a message that is too large.
#[derive(Default)]
pub(crate) struct Input {
    /// Received bytes that do not belong to an earlier frame.
    pub(crate) bytes: BytesMut,
    /// The tag of a message that is being discarded, and the number of its remaining bytes.
    discarding: Option<(u8, usize)>,
}

impl Input {
    /// Returns the next message, or `None` if it needs more bytes.
    ///
    /// # Errors
    /// The boundary of the next message cannot be found, so the session must end.
    pub(crate) fn next_frame(&mut self) -> Result<Option<Frame>, Error> {
        if let Some((tag, remaining)) = self.discarding.take() {
            let available = remaining.min(self.bytes.len());
            self.bytes.advance(available);
            if available < remaining {
                self.discarding = Some((tag, remaining - available));
                return Ok(None);
            }
            return Ok(Some(Frame { tag, body: None }));
        }

        let Some(&[tag, length @ ..]) = self.bytes.first_chunk::<HEADER_BYTES>() else {
            return Ok(None);
        };
        if !b"QPBDECSHX".contains(&tag) {
            return Err(violation(format!("invalid frontend message type {tag}")));
        }
        let body_bytes = match i32::from_be_bytes(length) {
            length @ 4.. => length as usize - 4,
            _ => return Err(violation("invalid message length")),
        };

        if body_bytes > MESSAGE_BYTES_MAX {
            self.discarding = Some((tag, HEADER_BYTES + body_bytes));
            return self.next_frame();
        }
        if self.bytes.len() < HEADER_BYTES + body_bytes {
            return Ok(None);
        }
        self.bytes.advance(HEADER_BYTES);
        let body = Some(self.bytes.split_to(body_bytes));
        Ok(Some(Frame { tag, body }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_truncation_of_a_message_is_rejected() {
        let body = b"p\0s\0\0\x01\0\x01\0\x02\0\0\0\x01x\xff\xff\xff\xff\0\0";
        let expected = Bind {
            portal: "p".to_owned(),
            statement: "s".to_owned(),
            parameter_formats: vec![Format::Binary],
            parameters: vec![Some(b"x".to_vec()), None],
            result_formats: vec![],
        };
        assert_eq!(
            Message::decode(b'B', body).ok(),
            Some(Message::Bind(expected))
        );
        for length in 0..body.len() {
            assert!(Message::decode(b'B', &body[..length]).is_err(), "{length}");
        }
    }

    #[test]
    fn a_large_message_is_discarded_as_it_arrives() {
        let mut input = Input::default();
        input.bytes.extend_from_slice(b"Q\0\x20\0\x04");
        for _ in 0..2048 {
            assert!(matches!(input.next_frame(), Ok(None)));
            assert!(input.bytes.is_empty());
            input.bytes.extend_from_slice(&[b'x'; 1024]);
        }
        input.bytes.extend_from_slice(b"S\0\0\0\x04");

        let mut next = || input.next_frame().expect("valid").expect("complete");
        assert_eq!(next().decode().expect_err("too large").code, "54000");
        assert_eq!(next().tag, b'S');
    }
}
