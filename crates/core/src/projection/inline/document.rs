//! The state of a partition of an inline projection: a flat JSON object.
//!
//! Values keep the JSON text that they had in the event. Only sums are formatted, by the standard
//! library, so that the bytes do not depend on the version of a JSON library.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;

/// The maximum number of fields in a document.
pub const FIELDS_MAX: usize = 32;
/// The maximum total size of the names and values in a document, in bytes.
pub const DOCUMENT_BYTES_MAX: usize = 4 * 1024;

/// A document. One without fields does not exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Document(BTreeMap<String, Scalar>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Operator {
    Set,
    SetOnce,
    Add,
    Min,
    Max,
}

/// The JSON of a number, a string, `true`, `false` or `null`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Scalar(String);

impl Document {
    /// Reads a document. Of other JSON it takes the fields that a document can have.
    pub fn decode(json: &[u8]) -> Document {
        let fields: BTreeMap<String, &RawValue> = annals_json::from_slice(json).unwrap_or_default();
        Document(
            fields
                .into_iter()
                .filter_map(|(name, value)| Some((name, Scalar::new(value.get())?)))
                .collect(),
        )
    }

    /// Its JSON, with the fields in the order of their names.
    pub fn encode(&self) -> Bytes {
        let mut json = Vec::with_capacity(self.bytes() + 4 * self.0.len() + 2);
        json.push(b'{');
        for (name, value) in &self.0 {
            if json.len() > 1 {
                json.push(b',');
            }
            serde_json::to_writer(&mut json, name).expect("writing a string to memory cannot fail");
            json.push(b':');
            json.extend_from_slice(value.0.as_bytes());
        }
        json.push(b'}');
        json.into()
    }

    /// True if it has no fields.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Applies an operation. Returns `None`, and changes nothing, if the operation is not possible.
    pub(super) fn apply(&mut self, field: &str, operator: Operator, value: Scalar) -> Option<()> {
        let bytes = self.bytes();
        let fields = self.0.len();
        let Some(current) = self.0.get_mut(field) else {
            let is_fit = match operator {
                Operator::Set | Operator::SetOnce => true,
                Operator::Add => value.is_number(),
                Operator::Min | Operator::Max => value.compare(&value).is_some(),
            };
            let has_room =
                fields < FIELDS_MAX && bytes + field.len() + value.0.len() <= DOCUMENT_BYTES_MAX;
            if !is_fit || !has_room {
                return None;
            }
            self.0.insert(field.to_owned(), value);
            return Some(());
        };
        let next = match operator {
            Operator::Set => value,
            Operator::Add => current.plus(&value)?,
            Operator::Min if value.compare(current)?.is_lt() => value,
            Operator::Max if value.compare(current)?.is_gt() => value,
            Operator::SetOnce | Operator::Min | Operator::Max => return Some(()),
        };
        let new_bytes = bytes - current.0.len() + next.0.len();
        if new_bytes > DOCUMENT_BYTES_MAX {
            return None;
        }
        *current = next;
        Some(())
    }

    fn bytes(&self) -> usize {
        self.0
            .iter()
            .map(|(name, value)| name.len() + value.0.len())
            .sum()
    }
}

impl Scalar {
    /// Accepts a scalar JSON value. Returns `None` for arrays, objects, values too large for a
    /// document, and values that clients could not parse: numbers beyond a double, and strings with
    /// an unpaired surrogate.
    pub(super) fn new(json: &str) -> Option<Scalar> {
        let value = (json.len() <= DOCUMENT_BYTES_MAX).then(|| Scalar(json.to_owned()))?;
        let is_text = json.starts_with('"') && (!json.contains('\\') || value.text().is_some());
        (is_text || matches!(json, "true" | "false" | "null") || value.is_number()).then_some(value)
    }

    pub(super) fn of_text(text: &str) -> Scalar {
        Scalar(serde_json::to_string(text).expect("a string is always valid JSON"))
    }

    pub(super) fn of_number(number: u64) -> Scalar {
        Scalar(number.to_string())
    }

    pub(super) fn is_number(&self) -> bool {
        self.double().is_some()
    }

    pub(super) fn text(&self) -> Option<String> {
        self.0
            .starts_with('"')
            .then(|| annals_json::from_str(&self.0).ok())?
    }

    /// Returns it as the name of a partition.
    pub(super) fn into_name(self) -> Option<String> {
        if self.is_number() {
            Some(self.0)
        } else {
            self.text()
        }
    }

    fn double(&self) -> Option<f64> {
        self.0
            .parse()
            .ok()
            .filter(|number: &f64| number.is_finite())
    }

    fn integers(&self, other: &Scalar) -> Option<(i64, i64)> {
        self.0.parse().ok().zip(other.0.parse().ok())
    }

    fn plus(&self, other: &Scalar) -> Option<Scalar> {
        if let Some(sum) = self
            .integers(other)
            .and_then(|(current, other)| current.checked_add(other))
        {
            return Some(Scalar(sum.to_string()));
        }
        let sum = self.double()? + other.double()?;
        sum.is_finite().then(|| Scalar(format!("{sum:?}")))
    }

    /// Compares two numbers, or two strings by their bytes.
    fn compare(&self, other: &Scalar) -> Option<Ordering> {
        match (self.integers(other), self.double()) {
            (Some((current, other)), _) => Some(current.cmp(&other)),
            (None, Some(current)) => current.partial_cmp(&other.double()?),
            (None, None) => Some(self.text()?.cmp(&other.text()?)),
        }
    }
}
