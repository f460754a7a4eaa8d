//! Encoding and decoding of the project's own formats: little-endian numbers and length-prefixed bytes.
//!
//! The bytes come from a disk or the network and are not trusted. Every length is checked against
//! the remaining input before anything is allocated.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use bytestring::ByteString;
use uuid::Uuid;

use crate::event::{Event, EventType};
use crate::{EventId, Position, Revision, StreamName, event};

/// The reason why bytes cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input is truncated.
    #[error("unexpected end of input: {missing} bytes are missing")]
    Truncated {
        /// The number of missing bytes.
        missing: usize,
    },
    /// The input has trailing bytes.
    #[error("{extra} unexpected trailing bytes")]
    Trailing {
        /// Their number.
        extra: usize,
    },
    /// Written by a version that this one does not know.
    #[error("unsupported format version {found}: this release reads version {known}")]
    Version {
        /// The version in the bytes.
        found: u8,
        /// The version that this release reads.
        known: u8,
    },
    /// A tag that this version does not know.
    #[error("{tag} is not a valid {what}")]
    Tag {
        /// The kind of value that was expected.
        what: &'static str,
        /// The tag that was found.
        tag: u8,
    },
    /// A value that no writer produces.
    #[error("invalid data: {0}")]
    Invalid(&'static str),
    /// The content of an event does not match its checksum.
    #[error("the content of event {id} does not match its checksum")]
    Checksum {
        /// The id of the event, which may itself be corrupt.
        id: EventId,
    },
}

impl DecodeError {
    pub(crate) fn tag(what: &'static str, tag: u8) -> Self {
        DecodeError::Tag { what, tag }
    }
}

pub(crate) struct Input(Bytes);

impl Input {
    pub(crate) fn new(bytes: Bytes) -> Self {
        Input(bytes)
    }

    fn need(&self, bytes: usize) -> Result<(), DecodeError> {
        match bytes.checked_sub(self.0.len()) {
            None | Some(0) => Ok(()),
            Some(missing) => Err(DecodeError::Truncated { missing }),
        }
    }

    pub(crate) fn version(&mut self, known: u8) -> Result<(), DecodeError> {
        let found = self.u8()?;
        if found == known {
            Ok(())
        } else {
            Err(DecodeError::Version { found, known })
        }
    }

    /// Reads a fixed number of bytes. The getters of [`Buf`] cost more, because they also handle split buffers.
    #[inline]
    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let Some(&bytes) = self.0.first_chunk::<N>() else {
            let missing = N - self.0.len();
            return Err(DecodeError::Truncated { missing });
        };
        self.0.advance(N);
        Ok(bytes)
    }

    #[inline]
    pub(crate) fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(u8::from_le_bytes(self.array()?))
    }

    #[inline]
    pub(crate) fn u16(&mut self) -> Result<u16, DecodeError> {
        Ok(u16::from_le_bytes(self.array()?))
    }

    #[inline]
    pub(crate) fn u32(&mut self) -> Result<u32, DecodeError> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    #[inline]
    pub(crate) fn u64(&mut self) -> Result<u64, DecodeError> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    #[inline]
    pub(crate) fn u128(&mut self) -> Result<u128, DecodeError> {
        Ok(u128::from_le_bytes(self.array()?))
    }

    /// Reads a byte that is 0 or 1.
    pub(crate) fn flag(&mut self) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            other => Err(DecodeError::tag("boolean", other)),
        }
    }

    #[inline]
    pub(crate) fn uuid(&mut self) -> Result<Uuid, DecodeError> {
        Ok(Uuid::from_bytes(self.array()?))
    }

    #[inline]
    pub(crate) fn position(&mut self) -> Result<Position, DecodeError> {
        Ok(Position::new(self.u64()?))
    }

    #[inline]
    pub(crate) fn revision(&mut self) -> Result<Revision, DecodeError> {
        Revision::new(self.u64()?).ok_or(DecodeError::Invalid("revision out of range"))
    }

    /// Reads at most `max` positions. `too_many` is the error message for more.
    pub(crate) fn positions(
        &mut self,
        max: usize,
        too_many: &'static str,
    ) -> Result<Vec<Position>, DecodeError> {
        let count = self.count(8)?;
        if count > max {
            return Err(DecodeError::Invalid(too_many));
        }
        let mut positions = Vec::with_capacity(count);
        for _ in 0..count {
            positions.push(self.position()?);
        }
        Ok(positions)
    }

    /// Reads the number of items that follow, each at least `each` bytes long. It is checked
    /// against the remaining input, so the caller can safely allocate for it.
    pub(crate) fn count(&mut self, each: usize) -> Result<usize, DecodeError> {
        let count = self.u32()? as usize;
        self.need(count.saturating_mul(each))?;
        Ok(count)
    }

    pub(crate) fn bytes(&mut self) -> Result<Bytes, DecodeError> {
        let len = self.u32()? as usize;
        self.need(len)?;
        Ok(self.0.split_to(len))
    }

    pub(crate) fn text(&mut self) -> Result<ByteString, DecodeError> {
        ByteString::try_from(self.bytes()?)
            .map_err(|_| DecodeError::Invalid("string is not valid UTF-8"))
    }

    pub(crate) fn is_at_end(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn end(self) -> Result<(), DecodeError> {
        match self.0.len() {
            0 => Ok(()),
            extra => Err(DecodeError::Trailing { extra }),
        }
    }
}

#[inline]
pub(crate) fn put_len(out: &mut BytesMut, len: usize) {
    out.put_u32_le(u32::try_from(len).expect("limits keep every length far below 4 GiB"));
}

#[inline]
pub(crate) fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    put_len(out, bytes.len());
    out.put_slice(bytes);
}

pub(crate) fn put_positions(out: &mut BytesMut, positions: &[Position]) {
    put_len(out, positions.len());
    for position in positions {
        out.put_u64_le(position.get());
    }
}

#[inline]
pub(crate) fn read_stream(input: &mut Input) -> Result<StreamName, DecodeError> {
    StreamName::from_utf8(input.bytes()?).map_err(|_| DecodeError::Invalid("invalid stream name"))
}

#[inline]
pub(crate) fn put_event(out: &mut BytesMut, event: &Event) {
    // The flags and the checksum are written together, because each write has a fixed cost.
    let flags = event::flags(event.content, event.properties);
    let crc = event.checksum.to_le_bytes();
    out.put_slice(&[flags, crc[0], crc[1], crc[2], crc[3]]);
    out.put_slice(event.id.uuid().as_bytes());
    put_bytes(out, event.event_type.as_bytes());
    put_bytes(out, &event.metadata);
    put_bytes(out, &event.data);
}

#[inline]
pub(crate) fn read_event(input: &mut Input) -> Result<Event, DecodeError> {
    let (content, properties) =
        event::labels(input.u8()?).ok_or(DecodeError::Invalid("unknown event flags"))?;
    let checksum = input.u32()?;
    let id = EventId::new(input.uuid()?).ok_or(DecodeError::Invalid("nil event id"))?;
    let event_type =
        EventType::new(input.text()?).map_err(|_| DecodeError::Invalid("invalid event type"))?;
    let metadata = input.bytes()?;
    let data = input.bytes()?;
    Event::verified(
        id, event_type, content, properties, metadata, data, checksum,
    )
    .ok_or(DecodeError::Checksum { id })
}
