//! Encodes and decodes the messages of the PostgreSQL protocol, version 3.0.

use super::{Column, Diagnostic, Error, Item};

const PROTOCOL_VERSION: u32 = 3 << 16;
const CANCEL_CODE: u32 = 80_877_102;
const TLS_CODE: u32 = 80_877_103;

/// Ends the session.
pub(super) const TERMINATE: [u8; 5] = *b"X\0\0\0\x04";

const MALFORMED: Error = Error::Protocol("a message is malformed");

/// A message of the server.
#[derive(Debug)]
pub(super) enum Backend {
    PasswordRequested,
    Authenticated,
    Parameter { name: String, value: String },
    CancelKey(Vec<u8>),
    Ready,
    Item(Item),
    Error(Box<Diagnostic>),
}

pub(super) fn tls_request() -> Vec<u8> {
    frame(None, &TLS_CODE.to_be_bytes())
}

pub(super) fn cancel(key: &[u8]) -> Vec<u8> {
    frame(None, &[&CANCEL_CODE.to_be_bytes(), key].concat())
}

pub(super) fn startup(parameters: &[(&str, &str)]) -> Result<Vec<u8>, Error> {
    let mut body = PROTOCOL_VERSION.to_be_bytes().to_vec();
    for (name, value) in parameters {
        if !value.is_empty() {
            body.extend(terminated(name)?);
            body.extend(terminated(value)?);
        }
    }
    body.push(0);
    Ok(frame(None, &body))
}

pub(super) fn password(password: &str) -> Result<Vec<u8>, Error> {
    Ok(frame(Some(b'p'), &terminated(password)?))
}

pub(super) fn query(statements: &str) -> Result<Vec<u8>, Error> {
    Ok(frame(Some(b'Q'), &terminated(statements)?))
}

/// Returns a string with the zero byte that ends it.
fn terminated(text: &str) -> Result<Vec<u8>, Error> {
    // The server would read only the part before it, and so run another statement.
    if text.contains('\0') {
        return Err(Error::Invalid(
            "a statement or a login cannot contain a zero byte",
        ));
    }
    if text.len() > super::STATEMENT_BYTES_MAX {
        return Err(Error::Invalid("the statement exceeds 1,000,000 bytes"));
    }
    Ok([text.as_bytes(), b"\0"].concat())
}

/// Returns a message. Those that start a connection have no tag.
fn frame(tag: Option<u8>, body: &[u8]) -> Vec<u8> {
    let length = u32::try_from(body.len() + size_of::<u32>()).expect("all strings are bounded");
    [tag.as_slice(), &length.to_be_bytes(), body].concat()
}

pub(super) fn decode(tag: u8, body: &[u8]) -> Result<Backend, Error> {
    let mut body = Reader(body);
    Ok(match tag {
        b'R' => match body.u32()? {
            0 => Backend::Authenticated,
            3 => Backend::PasswordRequested,
            _ => {
                return Err(Error::Protocol(
                    "it asks for a kind of authentication that annals-sql does not use",
                ));
            }
        },
        b'S' => Backend::Parameter {
            name: body.string()?,
            value: body.string()?,
        },
        b'K' => Backend::CancelKey(body.0.to_vec()),
        b'Z' => Backend::Ready,
        b'T' => Backend::Item(Item::Columns(body.columns()?)),
        b'D' => Backend::Item(Item::Row(body.row()?)),
        // The second is the response to an empty statement.
        b'C' | b'I' => Backend::Item(Item::Completed),
        b'N' => Backend::Item(Item::Notice(body.diagnostic()?)),
        b'E' => Backend::Error(body.diagnostic()?),
        b'H' => {
            return Err(Error::Invalid(
                "COPY needs a PostgreSQL client; here, send the query and ask for CSV",
            ));
        }
        _ => return Err(Error::Protocol("a message has an unknown type")),
    })
}

/// The unread part of a message.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn bytes(&mut self, count: usize) -> Result<&'a [u8], Error> {
        self.0.split_off(..count).ok_or(MALFORMED)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.bytes(N)?.try_into().map_err(|_| MALFORMED)
    }

    fn u16(&mut self) -> Result<u16, Error> {
        self.array().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Result<u32, Error> {
        self.array().map(u32::from_be_bytes)
    }

    fn text(&mut self, length: usize) -> Result<String, Error> {
        String::from_utf8(self.bytes(length)?.to_vec()).map_err(|_| MALFORMED)
    }

    /// Reads a string that ends with a zero byte.
    fn string(&mut self) -> Result<String, Error> {
        let length = self.0.iter().position(|byte| *byte == 0).ok_or(MALFORMED)?;
        let text = self.text(length)?;
        self.bytes(1)?;
        Ok(text)
    }

    fn columns(&mut self) -> Result<Vec<Column>, Error> {
        let mut columns = Vec::new();
        for _ in 0..self.u16()? {
            let name = self.string()?;
            let _table_and_attribute = self.bytes(6)?;
            let type_oid = self.u32()?;
            let _size_and_modifier = self.bytes(6)?;
            if self.u16()? != 0 {
                return Err(Error::Invalid("binary results need a PostgreSQL client"));
            }
            columns.push(Column { name, type_oid });
        }
        Ok(columns)
    }

    fn row(&mut self) -> Result<Vec<Option<String>>, Error> {
        const NULL: u32 = u32::MAX;
        let mut values = Vec::new();
        for _ in 0..self.u16()? {
            values.push(match self.u32()? {
                NULL => None,
                length => Some(self.text(length as usize)?),
            });
        }
        Ok(values)
    }

    fn diagnostic(&mut self) -> Result<Box<Diagnostic>, Error> {
        let mut diagnostic = Diagnostic::default();
        let mut detail = None;
        while let [field @ 1..=u8::MAX] = self.array()? {
            let value = self.string()?;
            match field {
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
}

#[cfg(test)]
mod tests {
    use super::*;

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
