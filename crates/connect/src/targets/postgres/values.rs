//! From JSON values to the text that PostgreSQL parses for a parameter of a given type.
//!
//! PostgreSQL rejects most values that do not fit. The cases in which it would change one silently are rejected
//! here, and the spellings that it does not know (`1.2e3` for an integer, a JSON array) are translated.

use bytes::BytesMut;
use jaq_json::Val;
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};

use crate::expression;
use crate::json::{self, JsonTraits};

/// The limits of the type `numeric`, which holds the numbers of `jsonb`.
const NUMERIC_INTEGER_DIGITS_MAX: i64 = 131_072;
const NUMERIC_FRACTION_DIGITS_MAX: i64 = 16_383;
/// The parser of `jsonb` recurses. This depth is safe with the default `max_stack_depth`.
const JSONB_DEPTH_MAX: usize = 1_000;

/// The type of a parameter, with domains resolved to their base types.
#[derive(Clone, Debug)]
pub(super) struct ParameterType {
    /// The type itself, or that of its elements. `None` if it is not built in, such as an enum.
    pub(super) scalar: Option<Type>,
    pub(super) is_array: bool,
}

/// An argument in PostgreSQL's text format. `None` is SQL's null.
#[derive(Debug)]
pub(super) struct SqlArgument(pub(super) Option<String>);

/// The result of storing a document as `jsonb`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JsonbFit {
    /// The value is kept, although not its spelling.
    Exact,
    /// Only the last of duplicate keys is kept.
    Lossy,
    /// PostgreSQL rejects it.
    Impossible,
}

impl JsonbFit {
    /// Examines valid JSON.
    pub(super) fn of(json: &str) -> Self {
        let traits = JsonTraits::of(json);
        let has_invalid_string = traits.has_nul || traits.has_lone_surrogate;
        let has_invalid_number = traits.integer_digits_max > NUMERIC_INTEGER_DIGITS_MAX
            || traits.fraction_digits_max > NUMERIC_FRACTION_DIGITS_MAX;
        if has_invalid_string || has_invalid_number || traits.depth > JSONB_DEPTH_MAX {
            JsonbFit::Impossible
        } else if traits.has_duplicate_keys {
            JsonbFit::Lossy
        } else {
            JsonbFit::Exact
        }
    }
}

impl ParameterType {
    /// Encodes a value for a parameter of this type.
    ///
    /// # Errors
    /// The reason for which the type cannot hold the value.
    pub(super) fn encode(&self, value: &Val) -> Result<SqlArgument, String> {
        let text = match value {
            Val::Null => return Ok(SqlArgument(None)),
            _ if !self.is_array => self.scalar_text(value)?,
            Val::Arr(elements) => self.array_text(elements)?.0,
            // The definition has written the literal itself, such as `{1,2}`.
            Val::TStr(_) => expression::text(value),
            _ => return Err(format!("{value} is not an array")),
        };
        if text.contains('\0') {
            return Err(r"PostgreSQL cannot store \u0000 in a string".to_owned());
        }
        Ok(SqlArgument(Some(text)))
    }

    fn is_json(&self) -> bool {
        matches!(self.scalar, Some(Type::JSON | Type::JSONB))
    }

    fn scalar_text(&self, value: &Val) -> Result<String, String> {
        if self.is_json() {
            return Ok(value.to_string());
        }
        let text = expression::text(value);
        let (Val::Num(_), Some(scalar)) = (value, &self.scalar) else { return Ok(text) };
        let inexact = || format!("{text} does not fit the type {scalar} exactly");
        match *scalar {
            Type::INT2 | Type::INT4 | Type::INT8 => expression::integer_text(value).ok_or_else(inexact),
            Type::FLOAT4 if json::to_float::<f32>(&text).is_none() => Err(inexact()),
            Type::FLOAT8 if json::to_float::<f64>(&text).is_none() => Err(inexact()),
            _ => Ok(text),
        }
    }

    /// Returns the literal of an array, and the length of each of its dimensions.
    fn array_text(&self, elements: &[Val]) -> Result<(String, Vec<usize>), String> {
        let mut literals = Vec::with_capacity(elements.len());
        let mut element_shape = None;
        for element in elements {
            let (literal, shape) = match element {
                Val::Null if !self.is_json() => ("NULL".to_owned(), Vec::new()),
                Val::Arr(inner) if !self.is_json() => self.array_text(inner)?,
                _ => {
                    let escaped = self.scalar_text(element)?.replace('\\', r"\\").replace('"', r#"\""#);
                    (format!("\"{escaped}\""), Vec::new())
                }
            };
            // Some versions of PostgreSQL flatten or drop parts of such arrays without an error.
            if shape.contains(&0) || *element_shape.get_or_insert_with(|| shape.clone()) != shape {
                return Err("nested arrays must have the same length, and must not be empty".to_owned());
            }
            literals.push(literal);
        }
        let mut shape = element_shape.unwrap_or_default();
        shape.insert(0, elements.len());
        Ok((format!("{{{}}}", literals.join(",")), shape))
    }
}

impl ToSql for SqlArgument {
    fn to_sql(&self, _: &Type, out: &mut BytesMut) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        let Some(text) = &self.0 else { return Ok(IsNull::Yes) };
        out.extend_from_slice(text.as_bytes());
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    fn encode_format(&self, _: &Type) -> Format {
        Format::Text
    }

    to_sql_checked!();
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(scalar: Type, is_array: bool, json: &str) -> Option<String> {
        let value = jaq_json::read::parse_single(json.as_bytes()).expect("the test has valid JSON");
        ParameterType { scalar: Some(scalar), is_array }.encode(&value).ok()?.0
    }

    #[test]
    fn numbers_keep_their_value_or_are_rejected() {
        assert_eq!(encode(Type::INT8, false, "1.2e3").as_deref(), Some("1200"));
        assert_eq!(encode(Type::NUMERIC, false, "1.10").as_deref(), Some("1.10"));
        assert_eq!(encode(Type::INT8, false, "1.5"), None);
        assert_eq!(encode(Type::FLOAT8, false, "9007199254740993"), None);
    }

    #[test]
    fn arrays_become_literals_with_every_element_quoted() {
        let strings = encode(Type::TEXT, true, r#"["NULL", null, "a\"\\,}", ""]"#);
        assert_eq!(strings.as_deref(), Some(r#"{"NULL",NULL,"a\"\\,}",""}"#));
        assert_eq!(encode(Type::INT4, true, "[[1e1], [2]]").as_deref(), Some(r#"{{"10"},{"2"}}"#));
        assert_eq!(encode(Type::JSONB, true, r#"[[1], "a", null]"#).as_deref(), Some(r#"{"[1]","\"a\"","null"}"#));
        assert_eq!(encode(Type::INT4, true, "[]").as_deref(), Some("{}"));
        for changed in ["{}", "[[]]", "[[1], [2, 3]]", "[[1], [[2]]]", "[1, [2]]"] {
            assert_eq!(encode(Type::INT4, true, changed), None, "{changed}");
        }
    }

    #[test]
    fn jsonb_is_used_only_for_what_it_can_hold() {
        let deep = "[".repeat(1_001) + &"]".repeat(1_001);
        for json in [r#""\u0000""#, r#""\udc00""#, "1e131072", "1e-16384", &deep] {
            assert_eq!(JsonbFit::of(json), JsonbFit::Impossible, "{json}");
        }
        assert_eq!(JsonbFit::of(r#"{"a": 1, "a": 2}"#), JsonbFit::Lossy);
        assert_eq!(JsonbFit::of(r#"[1e131071, 1e-16383, "\\u0000"]"#), JsonbFit::Exact);
    }
}
