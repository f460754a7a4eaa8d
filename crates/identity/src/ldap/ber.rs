//! The subset of the Basic Encoding Rules that LDAP uses (RFC 4511, 5.1): tags of one byte, and
//! definite lengths.
//!
//! The reader borrows from its input and does not descend into an element. So neither a length nor
//! the depth of nesting can make it allocate or recurse.

pub(super) const BOOLEAN: u8 = 0x01;
pub(super) const INTEGER: u8 = 0x02;
pub(super) const OCTET_STRING: u8 = 0x04;
pub(super) const ENUMERATED: u8 = 0x0a;
pub(super) const SEQUENCE: u8 = 0x30;
pub(super) const SET: u8 = 0x31;

/// The maximum number of bytes after the first one of a length. Active Directory always uses four.
pub(super) const LENGTH_BYTES_MAX: usize = 4;

/// The bit that marks a length of more than one byte.
const LONG_FORM: u8 = 0x80;

/// A reply that does not follow the protocol, or exceeds a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the directory sent an invalid reply: {0}")]
pub struct Malformed(pub &'static str);

const TRUNCATED: Malformed = Malformed("an element is truncated");

/// Returns the number of bytes that follow the first byte of a length.
pub(super) fn further_length_bytes(first: u8) -> Result<usize, Malformed> {
    let Some(count) = first.checked_sub(LONG_FORM) else {
        return Ok(0);
    };
    let count = usize::from(count);
    if (1..=LENGTH_BYTES_MAX).contains(&count) {
        Ok(count)
    } else {
        Err(Malformed("a length is indefinite or too large"))
    }
}

/// Returns a length, from its first byte and those that [`further_length_bytes`] has counted.
pub(super) fn length(first: u8, further: &[u8]) -> usize {
    if further.is_empty() {
        usize::from(first)
    } else {
        big_endian(further) as usize
    }
}

fn big_endian(bytes: &[u8]) -> u32 {
    assert!(bytes.len() <= size_of::<u32>(), "{} bytes", bytes.len());
    let mut number = 0;
    for byte in bytes {
        number = (number << 8) | u32::from(*byte);
    }
    number
}

/// A sequence of elements that have not been read yet.
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the tag and the content of the next element.
    pub(super) fn element(&mut self) -> Result<(u8, &'a [u8]), Malformed> {
        let (&[tag, first], rest) = self.0.split_first_chunk::<2>().ok_or(TRUNCATED)?;
        let further_count = further_length_bytes(first)?;
        let (further, rest) = rest.split_at_checked(further_count).ok_or(TRUNCATED)?;
        let content_length = length(first, further);
        let (content, rest) = rest.split_at_checked(content_length).ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok((tag, content))
    }

    /// Returns the content of the next element, which must have this tag.
    pub(super) fn content(&mut self, expected_tag: u8) -> Result<&'a [u8], Malformed> {
        let (tag, content) = self.element()?;
        if tag == expected_tag {
            Ok(content)
        } else {
            Err(Malformed("an element has an unexpected tag"))
        }
    }

    /// Returns the next element as a number from 0 to 2^31 - 1.
    pub(super) fn number(&mut self, tag: u8) -> Result<u32, Malformed> {
        let content = self.content(tag)?;
        let is_positive = content.first().is_some_and(|first| *first < 0x80);
        if is_positive && content.len() <= size_of::<u32>() {
            Ok(big_endian(content))
        } else {
            Err(Malformed("a number is out of range"))
        }
    }
}

/// Encodes an element whose content is the concatenation of `parts`. It allocates once, so wiping the
/// result leaves no copy of a password behind.
pub(super) fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content_length: usize = parts.iter().map(|part| part.len()).sum();
    let mut encoded = Vec::with_capacity(2 + size_of::<usize>() + content_length);
    encoded.push(tag);
    match u8::try_from(content_length) {
        Ok(short) if short < LONG_FORM => encoded.push(short),
        Ok(_) | Err(_) => {
            let unused = content_length.leading_zeros() as usize / 8;
            let bytes = content_length.to_be_bytes();
            encoded.push(LONG_FORM | (bytes.len() - unused) as u8);
            encoded.extend_from_slice(&bytes[unused..]);
        }
    }
    for part in parts {
        encoded.extend_from_slice(part);
    }
    encoded
}

pub(super) fn encode_string(string: &[u8]) -> Vec<u8> {
    encode(OCTET_STRING, &[string])
}

/// Encodes a number in the fewest bytes that leave its sign bit clear.
pub(super) fn encode_number(tag: u8, number: u32) -> Vec<u8> {
    let number = u64::from(number);
    let unused = (number.leading_zeros() as usize - 1) / 8;
    encode(tag, &[&number.to_be_bytes()[unused..]])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_and_numbers_survive_a_round_trip() {
        for number in [0, 1, 127, 128, 255, 256, 65_535, 65_536] {
            let content = vec![7; number as usize];
            let encoded = [encode_string(&content), encode_number(INTEGER, number)].concat();
            let mut reader = Reader(&encoded);
            assert_eq!(reader.content(OCTET_STRING), Ok(&content[..]));
            assert_eq!(reader.number(INTEGER), Ok(number));
            assert!(reader.is_empty());
        }
        assert_eq!(encode_number(INTEGER, 0), [INTEGER, 1, 0]);
        assert_eq!(encode_number(INTEGER, 128), [INTEGER, 2, 0, 128]);
    }

    #[test]
    fn invalid_lengths_and_numbers_are_errors() {
        let inputs: [&[u8]; 7] = [
            &[INTEGER],
            &[INTEGER, 0],
            &[INTEGER, 1, 0xff],
            &[INTEGER, 5, 1, 0, 0, 0, 0],
            &[INTEGER, 0x80, 1, 0, 0],
            &[INTEGER, 0x84, 0xff, 0xff, 0xff, 0xff, 1],
            &[INTEGER, 0x88, 0, 0, 0, 0, 0, 0, 0, 1, 1],
        ];
        for input in inputs {
            assert!(Reader(input).number(INTEGER).is_err(), "{input:?}");
        }
    }
}
