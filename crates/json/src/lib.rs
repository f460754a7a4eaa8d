//! Parses untrusted JSON with bounded stack and memory. Every program and library of Annals parses
//! through this crate, and `crates/clippy.toml` forbids the parsing functions of `serde_json` elsewhere.
//!
//! The limit of `serde_json` on nesting is not enough. Its `Value` treats the string under the key
//! `$serde_json::private::RawValue` as a document, and parses it with a fresh limit. Documents nested
//! in that way overflow any stack, wherever the target type contains a `Value`.
//!
//! | to get | use | depth | memory |
//! |---|---|---|---|
//! | some fields or elements, as text | [`for_each_field`], [`last_value`], [`salvage_value`], [`for_each_element`] | any | none |
//! | a type of your own | [`from_slice`], [`from_str`], [`from_value`], [`field`], [`Guarded`] | [`DEPTH_MAX`] | the type's |
//! | the whole document | [`tree`], [`object`] | [`DEPTH_MAX`] | a [`weight`] of [`VALUES_MAX`] |
//! | a call for each value | [`Parser`] | [`DEPTH_MAX`] | the visitor's |
//! | whether any content has a string | [`Needle`] | any | one chunk |
//!
//! Invariants:
//!
//! - No string is ever parsed as a document.
//! - The limits apply only to what is decoded. A field that a struct ignores or keeps as a `RawValue` may
//!   have any content, so event data stays opaque. With `flatten`, `tag` or `untagged`, serde decodes all fields.

#![forbid(unsafe_code)]
#![expect(
    clippy::disallowed_methods,
    reason = "this crate is the one caller of these functions"
)]

mod guard;
mod scan;
mod search;
mod tree;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::de::{Read, SliceRead, StrRead};
use serde_json::{Error, Value};

use crate::guard::{Guard, GuardState};
pub use crate::scan::{
    WrongShape, for_each_element, for_each_field, last_value, nesting_levels, salvage_each,
    salvage_value,
};
pub use crate::search::Needle;
pub use crate::tree::{object, tree, weight};

/// The deepest nesting of arrays and objects that is decoded. It is the limit of `serde_json`.
pub const DEPTH_MAX: usize = 127;

/// The maximum number of values in the data of an event that is validated, where an array counts as 4 and an object as 20.
/// That is the [`weight`] of the largest [`tree`]. A value takes at least 32 bytes of memory, but as little as two
/// bytes of text.
///
/// Limit (schemas): the event does not match.
pub const VALUES_MAX: usize = 1 << 20;

/// Decodes a `T` from one JSON document.
///
/// ```
/// #[derive(serde::Deserialize)]
/// struct Deposit {
///     amount: u64,
/// }
/// let deposit: Deposit = annals_json::from_slice(br#"{"amount": 5, "ignored": [[[]]]}"#)?;
/// assert_eq!(deposit.amount, 5);
/// # Ok::<(), serde_json::Error>(())
/// ```
///
/// # Errors
/// The text is not JSON, does not match `T`, or exceeds [`DEPTH_MAX`]. It is also an error if a string under
/// the key `$serde_json::private::RawValue` could reach a `Value`. Use [`tree`] for content of any shape.
pub fn from_slice<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Error> {
    serde_json::from_slice(json).map(|Guarded(value)| value)
}

/// Decodes a `T` from one JSON document in a string.
///
/// # Errors
/// Those of [`from_slice`].
pub fn from_str<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T, Error> {
    serde_json::from_str(json).map(|Guarded(value)| value)
}

/// Decodes a `T` from the last field with this key. The other fields may have any content. `None` if `json` is
/// not an object, lacks the key, or has a value that is not a `T`.
pub fn field<'a, T: Deserialize<'a>>(json: &'a [u8], key: &str) -> Option<T> {
    from_str(last_value(json, key)?).ok()
}

/// Decodes a `T` from a tree. Its depth is not checked again.
///
/// # Errors
/// The others of [`from_slice`].
pub fn from_value<T: DeserializeOwned>(tree: Value) -> Result<T, Error> {
    serde_json::from_value(tree).map(|Guarded(value)| value)
}

/// A `T` that is decoded as by [`from_slice`], for libraries that call `serde_json` themselves.
#[derive(Debug)]
pub struct Guarded<T>(pub T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Guarded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let state = GuardState::default();
        T::deserialize(Guard::new(deserializer, &state)).map(Guarded)
    }
}

/// Passes one document to a visitor or a seed, with the checks of [`from_slice`].
pub struct Parser<R> {
    inner: serde_json::Deserializer<R>,
    state: GuardState,
}

impl<'a> Parser<SliceRead<'a>> {
    /// Starts to parse bytes.
    pub fn of_bytes(json: &'a [u8]) -> Self {
        Parser::new(SliceRead::new(json))
    }
}

impl<'a> Parser<StrRead<'a>> {
    /// Starts to parse a string, whose UTF-8 is not validated again.
    pub fn of_str(json: &'a str) -> Self {
        Parser::new(StrRead::new(json))
    }
}

impl<'a, R: Read<'a>> Parser<R> {
    fn new(input: R) -> Self {
        Parser {
            inner: serde_json::Deserializer::new(input),
            state: GuardState::default(),
        }
    }

    /// Returns the deserializer for the document.
    pub fn document(&mut self) -> impl Deserializer<'a, Error = Error> {
        Guard::new(&mut self.inner, &self.state)
    }

    /// Checks that the input ends after the document.
    ///
    /// # Errors
    /// Something other than whitespace follows.
    pub fn end(&mut self) -> Result<(), Error> {
        self.inner.end()
    }
}

#[cfg(test)]
mod tests;
