//! The three formats of `COPY … TO STDOUT`. Each row is one message.

use bytes::{BufMut as _, BytesMut};

use super::Format;
use super::backend::{Output, Row, Signal};
use crate::engine::{Column, Error};

/// The signature, the flags and the length of the header's extension.
const BINARY_HEADER: &[u8] = b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0";

const COPY_DATA: u8 = b'd';

/// The format of a `COPY` with its options.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum CopyFormat {
    Lines(Lines),
    Binary,
}

/// The options of the formats `text` and `csv`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lines {
    pub(crate) delimiter: u8,
    pub(crate) null: String,
    pub(crate) header: bool,
    /// `None` for the format `text`, which uses backslashes instead.
    pub(crate) quoting: Option<Quoting>,
}

/// How CSV quotes a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Quoting {
    pub(crate) quote: u8,
    pub(crate) escape: u8,
    /// `FORCE_QUOTE *`: quote every value that is not NULL.
    pub(crate) force: bool,
}

/// Writes the messages of one `COPY`.
pub(crate) struct CopyWriter<'a> {
    format: &'a CopyFormat,
    binary_formats: Vec<Format>,
    /// The binary header, until it has been written. Some clients require it to be in the same
    /// message as the first row.
    pending_header: &'static [u8],
}

impl<'a> CopyWriter<'a> {
    pub(crate) fn start(format: &'a CopyFormat, columns: &[Column], output: &mut Output) -> Self {
        match format {
            CopyFormat::Binary => output.copy_out(Format::Binary, columns.len()),
            CopyFormat::Lines(lines) => {
                output.copy_out(Format::Text, columns.len());
                if lines.header {
                    output.message(COPY_DATA, |body| lines.put_header(columns, body));
                }
            }
        }
        CopyWriter {
            format,
            binary_formats: vec![Format::Binary; columns.len()],
            pending_header: BINARY_HEADER,
        }
    }

    pub(crate) fn row(&mut self, row: &Row<'_>, output: &mut Output) -> Result<(), Error> {
        output.try_message(COPY_DATA, |body, text| match self.format {
            CopyFormat::Lines(lines) => lines.put_row(row, body, text),
            CopyFormat::Binary => {
                body.put_slice(std::mem::take(&mut self.pending_header));
                row.put(&self.binary_formats, body, text)
            }
        })
    }

    pub(crate) fn finish(self, output: &mut Output) {
        if *self.format == CopyFormat::Binary {
            output.message(COPY_DATA, |body| {
                body.put_slice(self.pending_header);
                body.put_i16(-1);
            });
        }
        output.signal(Signal::CopyDone);
    }
}

impl Lines {
    fn put_header(&self, columns: &[Column], body: &mut BytesMut) {
        for (index, column) in columns.iter().enumerate() {
            if index > 0 {
                body.put_u8(self.delimiter);
            }
            self.put_value(&column.name, false, columns.len(), body);
        }
        body.put_u8(b'\n');
    }

    fn put_row(&self, row: &Row<'_>, body: &mut BytesMut, text: &mut String) -> Result<(), Error> {
        let force_quotes = self.quoting.is_some_and(|quoting| quoting.force);
        for index in 0..row.columns.len() {
            if index > 0 {
                body.put_u8(self.delimiter);
            }
            if row.text(index, text)? {
                self.put_value(text, force_quotes, row.columns.len(), body);
            } else {
                body.put_slice(self.null.as_bytes());
            }
        }
        body.put_u8(b'\n');
        Ok(())
    }

    fn put_value(&self, value: &str, force_quotes: bool, column_count: usize, body: &mut BytesMut) {
        let Some(Quoting { quote, escape, .. }) = self.quoting else {
            return self.put_with_backslashes(value, body);
        };

        // A line of only `\.` would mark the end of the data.
        let is_ambiguous = value == self.null || (column_count == 1 && value == "\\.");
        let is_special = |byte| [self.delimiter, quote, b'\n', b'\r'].contains(&byte);
        if !(force_quotes || is_ambiguous || value.bytes().any(is_special)) {
            return body.put_slice(value.as_bytes());
        }
        body.put_u8(quote);
        for byte in value.bytes() {
            if byte == quote || byte == escape {
                body.put_u8(escape);
            }
            body.put_u8(byte);
        }
        body.put_u8(quote);
    }

    fn put_with_backslashes(&self, value: &str, body: &mut BytesMut) {
        for byte in value.bytes() {
            match byte {
                0x08 => body.put_slice(b"\\b"),
                b'\t' => body.put_slice(b"\\t"),
                b'\n' => body.put_slice(b"\\n"),
                0x0b => body.put_slice(b"\\v"),
                0x0c => body.put_slice(b"\\f"),
                b'\r' => body.put_slice(b"\\r"),
                _ if byte == b'\\' || byte == self.delimiter => body.put_slice(&[b'\\', byte]),
                _ => body.put_u8(byte),
            }
        }
    }
}

#[cfg(test)]
mod tests;
