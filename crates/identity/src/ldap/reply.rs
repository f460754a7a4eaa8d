//! The messages of an LDAP server (RFC 4511, section 4). The server may be hostile: the parser does not
//! recurse or panic, and its memory use is proportional to the input.

use std::fmt;

use super::ber::{self, Malformed, Reader};

/// The maximum number of attributes and values in one entry.
pub const ENTRY_VALUES_MAX: usize = 10_000;

const BIND_RESPONSE: u8 = 0x61;
const SEARCH_RESULT_ENTRY: u8 = 0x64;
const SEARCH_RESULT_DONE: u8 = 0x65;
const SEARCH_RESULT_REFERENCE: u8 = 0x73;
const EXTENDED_RESPONSE: u8 = 0x78;

/// A message of the server.
#[derive(Debug, PartialEq, Eq)]
pub struct Reply {
    /// The id of the request. It is 0 if the server announces that it disconnects.
    pub request_id: u32,
    /// The content of the message.
    pub body: Body,
}

/// The kinds of replies to the requests that the client makes.
#[derive(Debug, PartialEq, Eq)]
pub enum Body {
    /// The result of a bind.
    Bind(ResultCode),
    /// The result of StartTLS.
    Extended(ResultCode),
    /// An entry that a search has found.
    Entry(Entry),
    /// A referral of a search to another server.
    Reference,
    /// The end of a search.
    SearchDone(ResultCode),
}

/// The outcome of an operation (RFC 4511, appendix A).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResultCode(u32);

/// An entry, with the attributes that the search has requested.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    /// The distinguished name, as the server spells it.
    pub dn: String,
    /// The description of each attribute, such as `uid`, and its values.
    pub attributes: Vec<(String, Vec<Vec<u8>>)>,
}

impl Reply {
    /// Parses the content of an `LDAPMessage`, which follows its tag and length. Controls and
    /// diagnostic messages are ignored.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn parse(content: &[u8]) -> Result<Reply, Malformed> {
        let mut message = Reader(content);
        let request_id = message.number(ber::INTEGER)?;
        let (tag, operation) = message.element()?;
        let body = match tag {
            BIND_RESPONSE => Body::Bind(ResultCode::parse(operation)?),
            EXTENDED_RESPONSE => Body::Extended(ResultCode::parse(operation)?),
            SEARCH_RESULT_ENTRY => Body::Entry(Entry::parse(operation)?),
            SEARCH_RESULT_REFERENCE => Body::Reference,
            SEARCH_RESULT_DONE => Body::SearchDone(ResultCode::parse(operation)?),
            _ => return Err(Malformed("the kind of the reply is unknown")),
        };
        Ok(Reply { request_id, body })
    }
}

impl ResultCode {
    pub(super) const SUCCESS: ResultCode = ResultCode(0);
    pub(super) const SIZE_LIMIT_EXCEEDED: ResultCode = ResultCode(4);
    pub(super) const NO_SUCH_OBJECT: ResultCode = ResultCode(32);

    fn parse(operation: &[u8]) -> Result<ResultCode, Malformed> {
        let mut fields = Reader(operation);
        let code = fields.number(ber::ENUMERATED)?;
        let _matched_dn = fields.content(ber::OCTET_STRING)?;
        let _diagnostics = fields.content(ber::OCTET_STRING)?;
        Ok(ResultCode(code))
    }

    /// Returns true if the result of a bind concerns the user, and not the state of the server.
    /// Besides 49, servers use these codes for accounts that are locked or have no password.
    pub(super) fn rejects_credentials(self) -> bool {
        matches!(self.0, 19 | 32 | 48 | 49 | 50 | 53)
    }
}

impl fmt::Display for ResultCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = match self.0 {
            2 => "protocolError",
            3 => "timeLimitExceeded",
            4 => "sizeLimitExceeded",
            10 => "referral",
            11 => "adminLimitExceeded",
            32 => "noSuchObject",
            34 => "invalidDNSyntax",
            49 => "invalidCredentials",
            50 => "insufficientAccessRights",
            51 => "busy",
            52 => "unavailable",
            53 => "unwillingToPerform",
            code => return write!(f, "result code {code}"),
        };
        write!(f, "result code {} ({name})", self.0)
    }
}

impl Entry {
    fn parse(operation: &[u8]) -> Result<Entry, Malformed> {
        let mut fields = Reader(operation);
        let dn = text(fields.content(ber::OCTET_STRING)?)?;
        let mut list = Reader(fields.content(ber::SEQUENCE)?);

        // An empty value takes 2 bytes in the message and 24 in memory, so the number is limited.
        let mut count = 0;
        let mut count_one = || {
            count += 1;
            if count > ENTRY_VALUES_MAX {
                return Err(Malformed("an entry has too many values"));
            }
            Ok(())
        };

        let mut attributes = Vec::new();
        while !list.is_empty() {
            count_one()?;
            let mut attribute = Reader(list.content(ber::SEQUENCE)?);
            let description = text(attribute.content(ber::OCTET_STRING)?)?;
            let mut set = Reader(attribute.content(ber::SET)?);
            let mut values = Vec::new();
            while !set.is_empty() {
                count_one()?;
                values.push(set.content(ber::OCTET_STRING)?.to_vec());
            }
            attributes.push((description, values));
        }
        Ok(Entry { dn, attributes })
    }

    /// Returns the values of an attribute.
    pub(super) fn values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        self.attributes
            .iter()
            .filter(move |(description, _)| description.eq_ignore_ascii_case(name))
            .flat_map(|(_, values)| values.iter().map(Vec::as_slice))
    }

    /// Returns true if the server has sent a range of an attribute's values: `memberOf;range=0-1499`.
    pub(super) fn has_partial(&self, name: &str) -> bool {
        let prefix = format!("{name};range=").to_ascii_lowercase();
        self.attributes
            .iter()
            .any(|(description, _)| description.to_ascii_lowercase().starts_with(&prefix))
    }
}

fn text(bytes: &[u8]) -> Result<String, Malformed> {
    match std::str::from_utf8(bytes) {
        Ok(text) => Ok(text.to_owned()),
        Err(_) => Err(Malformed("a name is not UTF-8")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ldap::ber::{encode, encode_number, encode_string};

    fn entry_with(description: &str, values: &[u8]) -> Vec<u8> {
        let description = encode_string(description.as_bytes());
        let attribute = encode(ber::SEQUENCE, &[&description, &encode(ber::SET, &[values])]);
        let attributes = encode(ber::SEQUENCE, &[&attribute]);
        let dn = encode_string(b"uid=ann");
        let operation = encode(SEARCH_RESULT_ENTRY, &[&dn, &attributes]);
        [encode_number(ber::INTEGER, 2), operation].concat()
    }

    fn parse_entry(message: &[u8]) -> Entry {
        match Reply::parse(message).expect("valid").body {
            Body::Entry(entry) => entry,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn an_entry_is_parsed_and_no_prefix_of_it_is() {
        let message = entry_with("UID", &encode_string(b"Ann"));
        let entry = parse_entry(&message);
        assert_eq!(entry.values("uid").collect::<Vec<_>>(), [b"Ann"]);
        for length in 0..message.len() {
            assert!(Reply::parse(&message[..length]).is_err(), "{length}");
        }
    }

    #[test]
    fn the_number_of_values_is_limited() {
        let values = encode_string(b"").repeat(ENTRY_VALUES_MAX);
        assert!(Reply::parse(&entry_with("memberOf", &values[2..])).is_ok());
        assert!(Reply::parse(&entry_with("memberOf", &values)).is_err());
    }

    #[test]
    fn a_range_of_values_is_recognised() {
        let has_partial = |name| parse_entry(&entry_with(name, &[])).has_partial("memberOf");
        assert!(has_partial("memberof;Range=0-1499"));
        assert!(!has_partial("memberOf"));
    }
}
