//! Encodes and decodes the messages of the PostgreSQL protocol, version 3.0, with `postgres-protocol`.
//!
//! Its parser reserves as much memory as a header claims, so it gets only complete messages whose length
//! has been checked.

use std::io;

use bytes::BytesMut;
use fallible_iterator::FallibleIterator as _;
use postgres_protocol::message::backend::{DataRowBody, ErrorFields, Message, RowDescriptionBody};
use postgres_protocol::message::frontend;

use super::{Column, Diagnostic, Error, Item};

/// Ends the session.
pub(super) const TERMINATE: [u8; 5] = *b"X\0\0\0\x04";

const MALFORMED: Error = Error::Protocol("a message is malformed");

/// Identifies a session in a request to cancel its statement.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct CancelKey {
    process_id: i32,
    secret: i32,
}

/// A message of the server.
#[derive(Debug)]
pub(super) enum Backend {
    PasswordRequested,
    Authenticated,
    Parameter { name: String, value: String },
    CancelKey(CancelKey),
    Ready,
    Item(Item),
    Error(Box<Diagnostic>),
}

pub(super) fn tls_request() -> BytesMut {
    let mut message = BytesMut::new();
    frontend::ssl_request(&mut message);
    message
}

pub(super) fn cancel(key: CancelKey) -> BytesMut {
    let mut message = BytesMut::new();
    frontend::cancel_request(key.process_id, key.secret, &mut message);
    message
}

pub(super) fn startup(parameters: &[(&str, &str)]) -> Result<BytesMut, Error> {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    encode(|message| frontend::startup_message(given.copied(), message))
}

pub(super) fn password(password: &str) -> Result<BytesMut, Error> {
    encode(|message| frontend::password_message(password.as_bytes(), message))
}

pub(super) fn query(statements: &str) -> Result<BytesMut, Error> {
    if statements.len() > super::STATEMENT_BYTES_MAX {
        return Err(Error::Invalid("the statement exceeds 1,000,000 bytes"));
    }
    encode(|message| frontend::query(statements, message))
}

fn encode(write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<BytesMut, Error> {
    let mut message = BytesMut::new();
    write(&mut message)
        .map_err(|_| Error::Invalid("a statement or a login cannot contain a zero byte"))?;
    Ok(message)
}

/// Decodes one complete message, including its header.
pub(super) fn decode(mut message: BytesMut) -> Result<Backend, Error> {
    let tag = message[0];
    let parsed = Message::parse(&mut message).map_err(malformed)?;
    Ok(match parsed.ok_or(MALFORMED)? {
        Message::AuthenticationOk => Backend::Authenticated,
        Message::AuthenticationCleartextPassword => Backend::PasswordRequested,
        Message::ParameterStatus(body) => Backend::Parameter {
            name: body.name().map_err(malformed)?.to_owned(),
            value: body.value().map_err(malformed)?.to_owned(),
        },
        Message::BackendKeyData(body) => Backend::CancelKey(CancelKey {
            process_id: body.process_id(),
            secret: body.secret_key(),
        }),
        Message::ReadyForQuery(_) => Backend::Ready,
        Message::RowDescription(body) => Backend::Item(Item::Columns(columns(&body)?)),
        Message::DataRow(body) => Backend::Item(Item::Row(row(&body)?)),
        Message::CommandComplete(_) | Message::EmptyQueryResponse => Backend::Item(Item::Completed),
        Message::NoticeResponse(body) => Backend::Item(Item::Notice(diagnostic(body.fields())?)),
        Message::ErrorResponse(body) => Backend::Error(diagnostic(body.fields())?),
        Message::CopyOutResponse(_) => {
            return Err(Error::Invalid(
                "COPY needs a PostgreSQL client; here, send the query and ask for CSV",
            ));
        }
        _ if tag == b'R' => {
            return Err(Error::Protocol(
                "it asks for a kind of authentication that annals-sql does not use",
            ));
        }
        _ => return Err(Error::Protocol("a message has an unknown type")),
    })
}

fn malformed(_: io::Error) -> Error {
    MALFORMED
}

fn text(bytes: &[u8]) -> Result<String, Error> {
    String::from_utf8(bytes.to_vec()).map_err(|_| MALFORMED)
}

fn columns(body: &RowDescriptionBody) -> Result<Vec<Column>, Error> {
    let mut columns = Vec::new();
    let mut fields = body.fields();
    while let Some(field) = fields.next().map_err(malformed)? {
        if field.format() != 0 {
            return Err(Error::Invalid("binary results need a PostgreSQL client"));
        }
        columns.push(Column {
            name: field.name().to_owned(),
            type_oid: field.type_oid(),
        });
    }
    Ok(columns)
}

fn row(body: &DataRowBody) -> Result<Vec<Option<String>>, Error> {
    let mut values = Vec::new();
    let mut ranges = body.ranges();
    while let Some(range) = ranges.next().map_err(malformed)? {
        values.push(match range {
            None => None,
            Some(range) => Some(text(&body.buffer()[range])?),
        });
    }
    Ok(values)
}

fn diagnostic(mut fields: ErrorFields<'_>) -> Result<Box<Diagnostic>, Error> {
    let mut diagnostic = Diagnostic::default();
    let mut detail = None;
    while let Some(field) = fields.next().map_err(malformed)? {
        let value = text(field.value_bytes())?;
        match field.type_() {
            b'C' => diagnostic.sqlstate = value,
            b'M' => diagnostic.message = value,
            b'D' => detail = Some(value),
            b'H' => diagnostic.hint = Some(value),
            b'P' => diagnostic.position = value.parse().ok(),
            _ => {}
        }
    }
    if let Some(detail) = detail {
        diagnostic.message = format!("{}: {detail}", diagnostic.message);
    }
    Ok(Box::new(diagnostic))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(tag: u8, body: &[u8]) -> Result<Backend, Error> {
        let length = u32::try_from(body.len() + 4).expect("a short body");
        let message = [&[tag], &length.to_be_bytes()[..], body].concat();
        super::decode(BytesMut::from(&message[..]))
    }

    #[test]
    fn null_differs_from_the_empty_string() {
        let row = decode(b'D', b"\0\x02\xff\xff\xff\xff\0\0\0\0");
        let Ok(Backend::Item(Item::Row(values))) = row else {
            panic!("a row: {row:?}")
        };
        assert_eq!(values, [None, Some(String::new())]);
    }

    #[test]
    fn no_prefix_of_a_message_is_accepted() {
        let messages: [(u8, &[u8]); 3] = [
            (b'D', b"\0\x01\0\0\0\x02ab"),
            (b'E', b"C42601\0Msyntax\0P7\0\0"),
            (b'S', b"a\0b\0"),
        ];
        for (tag, body) in messages {
            assert!(decode(tag, body).is_ok());
            for length in 0..body.len() {
                assert!(decode(tag, &body[..length]).is_err(), "{tag} {length}");
            }
        }
    }

    #[test]
    fn a_zero_byte_cannot_cut_a_statement_short() {
        assert!(query("SELECT 1\0 WHERE false").is_err());
    }
}
