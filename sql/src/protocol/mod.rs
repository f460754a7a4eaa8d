//! Version 3.0 of the PostgreSQL protocol: its messages, and the formats of values.
//!
//! Nothing here does I/O. Decoders check each length before they use it, and reject invalid UTF-8.

mod array_text;
pub(crate) mod backend;
pub(crate) mod binary;
pub(crate) mod copy;
pub(crate) mod frontend;

use crate::engine::Error;

/// The format of a parameter or a result column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    Text = 0,
    Binary = 1,
}

/// Returns one format for each of `count` values. In the protocol, an empty list means text, and a
/// single format applies to all values.
pub(crate) fn expand_formats(formats: &[Format], count: usize) -> Result<Vec<Format>, Error> {
    match formats {
        [] => Ok(vec![Format::Text; count]),
        [format] => Ok(vec![*format; count]),
        _ if formats.len() == count => Ok(formats.to_vec()),
        _ => Err(violation(format!(
            "the message has {} formats for {count} values",
            formats.len()
        ))),
    }
}

/// Returns the error for a client that violates the protocol.
pub(crate) fn violation(message: impl Into<String>) -> Error {
    Error::new("08P01", message)
}

/// Reads the fields of a message or of a binary value.
pub(crate) struct Reader<'a>(pub(crate) &'a [u8]);

impl<'a> Reader<'a> {
    pub(crate) fn bytes(&mut self, count: usize) -> Result<&'a [u8], Error> {
        let Some((bytes, rest)) = self.0.split_at_checked(count) else {
            return Err(violation("insufficient data left in message"));
        };
        self.0 = rest;
        Ok(bytes)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        let mut array = [0; N];
        array.copy_from_slice(self.bytes(N)?);
        Ok(array)
    }

    pub(crate) fn u16(&mut self) -> Result<u16, Error> {
        self.array().map(u16::from_be_bytes)
    }

    pub(crate) fn u32(&mut self) -> Result<u32, Error> {
        self.array().map(u32::from_be_bytes)
    }

    pub(crate) fn i32(&mut self) -> Result<i32, Error> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn i64(&mut self) -> Result<i64, Error> {
        self.array().map(i64::from_be_bytes)
    }

    /// Reads a string that ends with a zero byte.
    pub(crate) fn string(&mut self) -> Result<String, Error> {
        let Some(length) = self.0.iter().position(|byte| *byte == 0) else {
            return Err(violation("invalid string in message"));
        };
        let bytes = self.bytes(length + 1)?;
        text(&bytes[..length])
    }

    /// Reads a value that starts with its length. The length -1 means NULL.
    pub(crate) fn nullable(&mut self) -> Result<Option<&'a [u8]>, Error> {
        match self.i32()? {
            -1 => Ok(None),
            length @ 0.. => self.bytes(length as usize).map(Some),
            _ => Err(violation("negative length in message")),
        }
    }

    /// Checks that nothing is left.
    pub(crate) fn finish(self) -> Result<(), Error> {
        if self.0.is_empty() {
            Ok(())
        } else {
            Err(violation("unexpected data at the end of message"))
        }
    }
}

/// Decodes a string. As in PostgreSQL, it cannot contain a zero byte.
pub(crate) fn text(bytes: &[u8]) -> Result<String, Error> {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => Ok(text.to_owned()),
        _ => Err(Error::new(
            "22021",
            "invalid byte sequence for encoding \"UTF8\"",
        )),
    }
}

#[cfg(test)]
mod tests;
