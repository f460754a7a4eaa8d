//! The encoding of values whose bytes sort as the values do.
//!
//! A *key* is the values of one index, followed by a 0. Each value starts with a tag:
//!
//! | tag | value | followed by |
//! |---|---|---|
//! | 1 | text | each byte plus 1, then 0; or the first 256 of them, then 255 if the text is *cut* |
//! | 2 | bigint, double, timestamptz | 8 bytes, big-endian, transformed so that negative numbers come first |
//! | 3, 4 | false, true | |
//! | 5 | NULL | |
//!
//! # Invariants
//! - No encoded value is a prefix of another, so keys sort by their first value, then by the second.
//! - Different values have different encodings, unless both are cut.
//! - Neither a tag nor a byte of UTF-8 is [`AFTER_ALL`].

use bytes::{BufMut, Bytes, BytesMut};

use super::{INDEX_COLUMNS_MAX, INDEXES_MAX, Value};
use crate::values::wire::{DecodeError, Input, put_bytes};

/// The number of bytes of a text that a key keeps.
pub const TEXT_BYTES_MAX: usize = 256;

/// A byte that sorts after everything that can follow a value.
pub(crate) const AFTER_ALL: u8 = 0xff;

const END_OF_KEY: u8 = 0;
const TEXT: u8 = 1;
const NUMBER: u8 = 2;
const FALSE: u8 = 3;
const TRUE: u8 = 4;
/// The encoding of NULL. It sorts after all other values.
pub(crate) const NULL: u8 = 5;

const END_OF_TEXT: u8 = 0;
const CUT: u8 = 0xff;
const SIGN: u64 = 1 << 63;

/// Appends a value. Of a text it keeps at most `text_bytes_max` bytes.
pub(crate) fn put_value(out: &mut Vec<u8>, value: &Value, text_bytes_max: usize) {
    match value {
        Value::Text(text) => {
            put_text_start(out, text, text_bytes_max);
            let is_cut = text.len() > text_bytes_max;
            out.push(if is_cut { CUT } else { END_OF_TEXT });
        }
        Value::Bigint(number) | Value::Timestamptz(number) => {
            out.push(NUMBER);
            out.put_u64(number.cast_unsigned() ^ SIGN);
        }
        Value::Double(number) => {
            // The bits of negative numbers grow with their magnitude, so they are inverted.
            let bits = number.to_bits();
            out.push(NUMBER);
            out.put_u64(if bits & SIGN == 0 { bits | SIGN } else { !bits });
        }
        Value::Boolean(false) => out.push(FALSE),
        Value::Boolean(true) => out.push(TRUE),
        Value::Null => out.push(NULL),
    }
}

/// Appends the bytes with which the encoding of every text with this prefix starts.
pub(crate) fn put_text_start(out: &mut Vec<u8>, prefix: &str, text_bytes_max: usize) {
    out.push(TEXT);
    // UTF-8 has no byte above 0xF4, so the sums stay between the two terminators.
    // A check for overflow would keep the loop from being vectorized.
    let kept = &prefix.as_bytes()[..prefix.len().min(text_bytes_max)];
    out.extend(kept.iter().map(|byte| byte.wrapping_add(1)));
}

/// Appends the key with these values.
pub(super) fn put_key(out: &mut Vec<u8>, values: impl Iterator<Item = Value>) {
    for value in values {
        put_value(out, &value, TEXT_BYTES_MAX);
    }
    out.push(END_OF_KEY);
}

/// Splits off the encoded value at the start of a key. Returns `None` if there is none.
pub(crate) fn split_value(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (tag, rest) = bytes.split_first()?;
    let payload_len = match *tag {
        TEXT => {
            let mut kept = rest.iter().take(TEXT_BYTES_MAX + 1);
            kept.position(|byte| matches!(*byte, END_OF_TEXT | CUT))? + 1
        }
        NUMBER => 8,
        FALSE | TRUE | NULL => 0,
        _ => return None,
    };
    bytes.split_at_checked(1 + payload_len)
}

/// True if an encoded value is a text that was cut.
pub(crate) fn is_cut(value: &[u8]) -> bool {
    value.first() == Some(&TEXT) && value.last() == Some(&CUT)
}

/// Splits off the key at the start of some bytes. Returns `None` if it is malformed.
pub fn split_key(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut rest = bytes;
    for _ in 0..INDEX_COLUMNS_MAX {
        rest = split_value(rest)?.1;
        if rest.first() == Some(&END_OF_KEY) {
            return Some(bytes.split_at(bytes.len() - rest.len() + 1));
        }
    }
    None
}

/// The keys of one view: one for each index of its generation, in their order. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexKeys(Bytes);

impl IndexKeys {
    /// Validates concatenated keys. Returns `None` if one is malformed, or there are too many.
    pub fn new(bytes: Bytes) -> Option<IndexKeys> {
        if !IndexKeys::are_valid(&bytes) {
            return None;
        }
        Some(IndexKeys(bytes))
    }

    /// True if [`IndexKeys::new`] accepts these bytes.
    pub fn are_valid(mut bytes: &[u8]) -> bool {
        for _ in 0..INDEXES_MAX {
            match split_key(bytes) {
                Some((_, rest)) => bytes = rest,
                None => break,
            }
        }
        bytes.is_empty()
    }

    /// Returns the concatenated keys, which are at most a few KiB.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// True if there is no key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns each key with the number of its index.
    pub fn iter(&self) -> impl Iterator<Item = (u8, &[u8])> {
        let mut rest = &self.0[..];
        let keys = std::iter::from_fn(move || {
            let (key, following) = split_key(rest)?;
            rest = following;
            Some(key)
        });
        (0..).zip(keys)
    }

    fn read(input: &mut Input) -> Result<IndexKeys, DecodeError> {
        IndexKeys::new(input.bytes()?).ok_or(DecodeError::Invalid("invalid index keys"))
    }
}

/// The keys of a view before and after a step. With both, `apply` need not read the view.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyChange {
    /// Empty if the step creates the view.
    pub before: IndexKeys,
    /// Empty if the step removes the view.
    pub after: IndexKeys,
}

impl KeyChange {
    /// The length of the shortest encoding, in bytes.
    pub(crate) const ENCODED_LEN_MIN: usize = 5;

    pub(crate) fn put(&self, out: &mut BytesMut) {
        put_bytes(out, self.after.as_bytes());
        let differs = self.before != self.after;
        out.put_u8(u8::from(differs));
        if differs {
            put_bytes(out, self.before.as_bytes());
        }
    }

    /// Returns an upper bound for the encoded length, in bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        9 + self.before.as_bytes().len() + self.after.as_bytes().len()
    }

    pub(crate) fn read(input: &mut Input) -> Result<KeyChange, DecodeError> {
        let after = IndexKeys::read(input)?;
        let before = if input.flag()? {
            IndexKeys::read(input)?
        } else {
            after.clone()
        };
        Ok(KeyChange { before, after })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn key(values: &[Value]) -> Vec<u8> {
        let mut out = Vec::new();
        put_key(&mut out, values.iter().cloned());
        out
    }

    fn pair_of(value: impl Strategy<Value = Value> + 'static) -> BoxedStrategy<[Value; 2]> {
        let nullable = prop_oneof![1 => Just(Value::Null), 6 => value].boxed();
        [nullable.clone(), nullable].boxed()
    }

    /// Two values of one column. Neighbours and prefixes are what an encoding gets wrong.
    fn any_pair() -> impl Strategy<Value = [Value; 2]> {
        let integers = prop_oneof![-2..2_i64, any::<i64>(), Just(i64::MIN), Just(i64::MAX)];
        let doubles = prop_oneof![any::<f64>(), Just(0.0), Just(-0.0), Just(-5e-324)];
        prop_oneof![
            pair_of("[\\x00\\x01a\\x{10FFFF}]{0,3}".prop_map(Value::Text)),
            pair_of(integers.prop_map(Value::Bigint)),
            pair_of(doubles.prop_map(|number| Value::double(number).unwrap_or(Value::Null))),
            pair_of(any::<bool>().prop_map(Value::Boolean)),
        ]
    }

    proptest! {
        #[test]
        fn keys_sort_as_their_values_whatever_follows_them(
            [a1, b1] in any_pair(),
            [a2, b2] in any_pair(),
            partitions in ["[\\x00a\\x{10FFFF}]{0,2}", "[\\x00a\\x{10FFFF}]{0,2}"],
        ) {
            let [a3, b3] = partitions;
            let expected = a1.compare(&b1).then(a2.compare(&b2)).then(a3.cmp(&b3));
            let a_key = key(&[a1, a2]);
            let a = [&a_key[..], a3.as_bytes()].concat();
            let b = [&key(&[b1, b2])[..], b3.as_bytes()].concat();
            prop_assert_eq!(a.cmp(&b), expected);
            prop_assert_eq!(split_key(&a), Some((&a_key[..], a3.as_bytes())));
        }

        #[test]
        fn a_cut_loses_the_order_only_among_cut_texts(ends in ["[\\x00aä]{0,4}", "[\\x00aä]{0,4}"]) {
            let texts = ends.map(|end| "x".repeat(TEXT_BYTES_MAX - 2) + &end);
            let keys = texts.clone().map(|text| key(&[Value::Text(text)]));
            if keys[0] == keys[1] && texts[0] != texts[1] {
                let (value, _) = split_value(&keys[0]).expect("a value");
                prop_assert!(is_cut(value));
            } else {
                prop_assert_eq!(keys[0].cmp(&keys[1]), texts[0].cmp(&texts[1]));
            }
        }
    }

    #[test]
    fn keys_have_their_bytes() {
        let values = [
            Value::Text("a\0".to_owned()),
            Value::Bigint(-2),
            Value::Double(1.0),
            Value::Null,
        ];
        let expected: [&[u8]; 4] = [
            &[1, b'b', 1, 0],
            &[2, 0x7f, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xfe],
            &[2, 0xbf, 0xf0, 0, 0, 0, 0, 0, 0],
            &[5, 0],
        ];
        assert_eq!(key(&values), expected.concat());
    }

    #[test]
    fn malformed_keys_are_rejected() {
        let valid = key(&[Value::Text("a".to_owned()), Value::Bigint(1)]);
        let parse = |bytes: &[u8]| IndexKeys::new(Bytes::copy_from_slice(bytes));
        for len in 1..valid.len() {
            assert_eq!(parse(&valid[..len]), None);
        }
        assert_eq!(parse(&[END_OF_KEY]), None);
        assert_eq!(parse(&[NULL, NULL, NULL, NULL, NULL, END_OF_KEY]), None);
        assert_eq!(parse(&valid.repeat(INDEXES_MAX + 1)), None);
        let most = parse(&valid.repeat(INDEXES_MAX)).expect("valid");
        assert_eq!(most.iter().count(), INDEXES_MAX);
    }
}
