//! The messages that the server sends.

use arrow::array::{Array, RecordBatch};
use bytes::{BufMut as _, BytesMut};
use postgres_types::Type;

use super::{Format, binary};
use crate::engine::catalog;
use crate::engine::{self, Column, Error, Warning, Zone};

/// The maximum number of columns of a result, as in PostgreSQL.
pub(crate) const COLUMNS_MAX: usize = 1664;

/// The messages that have no body, with their tags.
#[derive(Clone, Copy)]
#[repr(u8)]
pub(crate) enum Signal {
    ParseComplete = b'1',
    BindComplete = b'2',
    CloseComplete = b'3',
    NoData = b'n',
    PortalSuspended = b's',
    EmptyQuery = b'I',
    CopyDone = b'c',
}

/// The state of the transaction, as `ReadyForQuery` reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum TransactionStatus {
    /// Outside of `BEGIN` and `COMMIT`.
    Idle = b'I',
    InBlock = b'T',
    /// In a block in which a statement has failed.
    Failed = b'E',
}

/// Messages that wait to be sent. It only ever receives whole messages.
#[derive(Default)]
pub(crate) struct Output {
    pub(crate) bytes: BytesMut,
    /// Reused for the text of each value.
    text: String,
}

impl Output {
    pub(crate) fn signal(&mut self, signal: Signal) {
        self.message(signal as u8, |_| ());
    }

    pub(crate) fn password_request(&mut self) {
        self.message(b'R', |body| body.put_u32(3));
    }

    pub(crate) fn authentication_ok(&mut self) {
        self.message(b'R', |body| body.put_u32(0));
    }

    /// Reports that the server speaks version 3.0, and does not know these protocol options.
    pub(crate) fn negotiate_version(&mut self, unknown_options: &[&str]) {
        self.message(b'v', |body| {
            body.put_u32(3 << 16);
            body.put_u32(unknown_options.len() as u32);
            for option in unknown_options {
                put_string(body, option);
            }
        });
    }

    pub(crate) fn cancel_key(&mut self, process_id: u32, secret: u32) {
        self.message(b'K', |body| {
            body.put_u32(process_id);
            body.put_u32(secret);
        });
    }

    pub(crate) fn parameter_status(&mut self, name: &str, value: &str) {
        self.message(b'S', |body| {
            put_string(body, name);
            put_string(body, value);
        });
    }

    pub(crate) fn ready(&mut self, status: TransactionStatus) {
        self.message(b'Z', |body| body.put_u8(status as u8));
    }

    pub(crate) fn complete(&mut self, tag: &str) {
        self.message(b'C', |body| put_string(body, tag));
    }

    pub(crate) fn warning(&mut self, warning: &Warning) {
        self.report(b'N', "WARNING", warning.code, &warning.message, None);
    }

    /// Reports an error that ends the statement.
    pub(crate) fn error(&mut self, error: &Error) {
        self.report(
            b'E',
            "ERROR",
            error.code,
            &error.message,
            error.hint.as_deref(),
        );
    }

    /// Reports an error that ends the session.
    pub(crate) fn fatal(&mut self, error: &Error) {
        self.report(
            b'E',
            "FATAL",
            error.code,
            &error.message,
            error.hint.as_deref(),
        );
    }

    fn report(&mut self, tag: u8, severity: &str, code: &str, message: &str, hint: Option<&str>) {
        self.message(tag, |body| {
            let fields = [
                (b'S', severity),
                (b'V', severity),
                (b'C', code),
                (b'M', message),
            ];
            for (field, value) in fields.into_iter().chain(hint.map(|hint| (b'H', hint))) {
                body.put_u8(field);
                put_string(body, value);
            }
            body.put_u8(0);
        });
    }

    pub(crate) fn parameter_description(&mut self, types: &[Type]) {
        self.message(b't', |body| {
            body.put_u16(u16::try_from(types.len()).expect("checked when it was prepared"));
            for ty in types {
                body.put_u32(ty.oid());
            }
        });
    }

    pub(crate) fn row_description(&mut self, columns: &[Column], formats: &[Format]) {
        assert!(columns.len() <= COLUMNS_MAX);
        assert_eq!(columns.len(), formats.len());
        self.message(b'T', |body| {
            body.put_u16(columns.len() as u16);
            for (column, format) in columns.iter().zip(formats) {
                put_string(body, &column.name);
                // The table and column from which the value comes are not known.
                body.put_u32(0);
                body.put_u16(0);
                body.put_u32(column.ty.oid());
                body.put_i16(catalog::type_length(&column.ty));
                body.put_i32(type_modifier(column));
                body.put_u16(*format as u16);
            }
        });
    }

    /// Adds a `DataRow`, or nothing if a value cannot be encoded.
    pub(crate) fn data_row(&mut self, row: &Row<'_>, formats: &[Format]) -> Result<(), Error> {
        self.try_message(b'D', |body, text| row.put(formats, body, text))
    }

    /// Starts the output of `COPY`.
    pub(crate) fn copy_out(&mut self, format: Format, column_count: usize) {
        assert!(column_count <= COLUMNS_MAX);
        self.message(b'H', |body| {
            body.put_u8(format as u8);
            body.put_u16(column_count as u16);
            for _ in 0..column_count {
                body.put_u16(format as u16);
            }
        });
    }

    pub(super) fn message(&mut self, tag: u8, write: impl FnOnce(&mut BytesMut)) {
        let result = self.try_message(tag, |body, _| {
            write(body);
            Ok(())
        });
        result.expect("only rows can exceed 2 GiB");
    }

    /// Adds a message, or nothing if `write` fails. It gets a string to use as a buffer.
    pub(super) fn try_message(
        &mut self,
        tag: u8,
        write: impl FnOnce(&mut BytesMut, &mut String) -> Result<(), Error>,
    ) -> Result<(), Error> {
        // Write into a separate handle, so that even a panic leaves no partial message.
        self.bytes.reserve(1024);
        let mut message = self.bytes.split_off(self.bytes.len());
        message.put_u8(tag);
        message.put_u32(0);
        write(&mut message, &mut self.text)?;
        let length = length_field(message.len() - 1)?;
        message[1..5].copy_from_slice(&length);
        self.bytes.unsplit(message);
        Ok(())
    }
}

/// One row of a result.
pub(crate) struct Row<'a> {
    pub(crate) batch: &'a RecordBatch,
    pub(crate) index: usize,
    pub(crate) columns: &'a [Column],
    pub(crate) zone: Zone,
}

impl Row<'_> {
    /// Replaces `text` with the text form of a value. Returns false for NULL.
    pub(super) fn text(&self, column: usize, text: &mut String) -> Result<bool, Error> {
        text.clear();
        engine::write_text(
            self.batch.column(column).as_ref(),
            self.index,
            self.zone,
            text,
        )
    }

    /// Writes the number of values, and each value with its length.
    pub(super) fn put(
        &self,
        formats: &[Format],
        body: &mut BytesMut,
        text: &mut String,
    ) -> Result<(), Error> {
        assert_eq!(formats.len(), self.columns.len());
        body.put_u16(self.columns.len() as u16);
        for (column, format) in formats.iter().enumerate() {
            if *format == Format::Binary {
                let array: &dyn Array = self.batch.column(column).as_ref();
                binary::put_value(array, self.index, &self.columns[column].ty, body)?;
            } else if self.text(column, text)? {
                body.put_slice(&length_field(text.len())?);
                body.put_slice(text.as_bytes());
            } else {
                body.put_i32(-1);
            }
        }
        Ok(())
    }
}

pub(super) fn length_field(length: usize) -> Result<[u8; 4], Error> {
    match i32::try_from(length) {
        Ok(length) => Ok(length.to_be_bytes()),
        Err(_) => Err(Error::new("54000", "a row may have at most 2 GiB")),
    }
}

/// Encodes the digits of a `numeric` as PostgreSQL does. No other type reports a modifier.
fn type_modifier(column: &Column) -> i32 {
    match column.digits {
        Some((precision, scale)) => ((precision << 16) | (scale & 0x7ff)) as i32 + 4,
        None => -1,
    }
}

/// Writes a string and its terminator. A zero byte within it would be taken for the next field.
fn put_string(body: &mut BytesMut, text: &str) {
    body.put_slice(text.replace('\0', "\\0").as_bytes());
    body.put_u8(0);
}
