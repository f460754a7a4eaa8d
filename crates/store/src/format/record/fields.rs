//! The optional fields of records and stubs.
//!
//! A record or stub that has such fields ends with a *trailer*, so that every other part has the same
//! offset with and without them:
//!
//! ```text
//! flags u8, one bit for each field that is present
//! for each of them, from the lowest bit: length u16, bytes
//! length of all of the above u16
//! ```
//!
//! - A trailer has at least one field. Without any, the record has the version that has no trailer.
//! - A new field takes a free bit and needs a new cluster version, but no new record version.

use bytes::{BufMut, BytesMut};

use super::{Corruption, u16_at};

/// The bytes of a length in the trailer.
const LENGTH_BYTES: usize = 2;

/// An optional field. Its discriminant is its bit in the flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum Field {
    /// The name of the authenticated author, UTF-8.
    CreatedBy = 0,
    /// Random bytes that the event's checksum covers ([`annals_core::origin::Salt`]).
    Salt = 1,
    /// The tags under which the event is indexed ([`annals_core::tag::TagList::encoded`]).
    Tags = 2,
    /// Empty. It marks a stub whose content is in the archive.
    Archived = 3,
    /// Reserved for a cryptographic digest of the content.
    Digest = 4,
    /// The custom correlation key of the log ([`annals_core::conventions`]), if the metadata may have it.
    CorrelationKey = 5,
}

impl Field {
    /// All fields, in the order of their bits.
    pub(super) const ALL: [Field; 6] = [
        Field::CreatedBy,
        Field::Salt,
        Field::Tags,
        Field::Archived,
        Field::Digest,
        Field::CorrelationKey,
    ];

    /// True if a stub keeps the field. Whatever a stub keeps cannot be erased.
    pub(super) fn outlives_content(self) -> bool {
        match self {
            Field::CreatedBy | Field::Salt | Field::Archived | Field::CorrelationKey => false,
            Field::Tags | Field::Digest => true,
        }
    }

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The values of the optional fields of one record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Fields<'a>([Option<&'a [u8]>; Field::ALL.len()]);

impl<'a> Fields<'a> {
    pub(super) fn get(&self, field: Field) -> Option<&'a [u8]> {
        self.0[field as usize]
    }

    pub(super) fn set(&mut self, field: Field, value: Option<&'a [u8]>) {
        self.0[field as usize] = value;
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.iter().all(Option::is_none)
    }

    /// Appends the trailer.
    ///
    /// # Panics
    /// If there is no field, or if the fields exceed 64 KiB.
    pub(super) fn put(&self, out: &mut BytesMut) {
        assert!(!self.is_empty(), "a trailer has at least one field");
        let length = |bytes: usize| u16::try_from(bytes).expect("fields are far below 64 KiB");
        let start = out.len();

        out.put_u8(0);
        for field in Field::ALL {
            if let Some(value) = self.get(field) {
                out[start] |= field.bit();
                out.put_u16_le(length(value.len()));
                out.put_slice(value);
            }
        }
        let fields_bytes = length(out.len() - start);
        out.put_u16_le(fields_bytes);
    }

    /// Parses a whole trailer.
    pub(super) fn parse(trailer: &'a [u8]) -> Result<Fields<'a>, Corruption> {
        const MALFORMED: Corruption = Corruption::Invalid("its optional fields are malformed");

        let (listed, _) = trailer
            .split_last_chunk::<LENGTH_BYTES>()
            .ok_or(MALFORMED)?;
        let (&flags, mut rest) = listed.split_first().ok_or(MALFORMED)?;
        if flags == 0 || flags >> Field::ALL.len() != 0 {
            return Err(Corruption::Invalid("it has unknown optional fields"));
        }

        let mut fields = Fields::default();
        for field in Field::ALL {
            if flags & field.bit() == 0 {
                continue;
            }
            let (length, after_length) = rest.split_first_chunk().ok_or(MALFORMED)?;
            let length = usize::from(u16::from_le_bytes(*length));
            let (value, after_value) = after_length.split_at_checked(length).ok_or(MALFORMED)?;
            fields.set(field, Some(value));
            rest = after_value;
        }
        if !rest.is_empty() {
            return Err(MALFORMED);
        }
        Ok(fields)
    }
}

/// True if the trailer at the end of a verified record has a field.
#[inline]
pub(super) fn trailer_has(record: &[u8], field: Field) -> bool {
    let flags = record[record.len() - trailer_len(record)];
    flags & field.bit() != 0
}

/// Returns the bytes of the trailer at the end of a record, as its last two bytes state them.
#[inline]
pub(super) fn trailer_len(record: &[u8]) -> usize {
    LENGTH_BYTES + usize::from(u16_at(record, record.len() - LENGTH_BYTES))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_combination_of_fields_is_read_as_it_was_written() {
        for flags in 1..1u8 << Field::ALL.len() {
            let mut fields = Fields::default();
            for field in Field::ALL {
                if flags & field.bit() != 0 {
                    fields.set(field, Some(&b"value"[..field as usize]));
                }
            }
            let mut trailer = BytesMut::new();
            fields.put(&mut trailer);

            assert_eq!(trailer_len(&trailer), trailer.len());
            assert_eq!(Fields::parse(&trailer), Ok(fields));
        }
    }

    #[test]
    fn unknown_and_malformed_fields_are_rejected() {
        for trailer in [
            &[0, 1, 0][..],
            &[64, 0, 0, 3, 0],
            &[1, 5, 0, b'a', 4, 0],
            &[1, 0, 0, b'a', 4, 0],
            &[0, 0],
        ] {
            assert!(Fields::parse(trailer).is_err(), "{trailer:?}");
        }
    }
}
