//! From JSON values to the text that PostgreSQL parses for a parameter of a given type.
//!
//! PostgreSQL rejects most values that do not fit. The cases in which it would change one silently are rejected
//! here, and the spellings that it does not know (`1.2e3` for an integer, a JSON array) are translated.

use bytes::BytesMut;
use jaq_json::Val;
use tokio_postgres::types::{Format, IsNull, ToSql, Type, to_sql_checked};

use super::times;
use crate::expression;
use crate::json::{self, JsonTraits};

/// The limits of the type `numeric`, which holds the numbers of `jsonb`.
const NUMERIC_INTEGER_DIGITS_MAX: i64 = 131_072;
const NUMERIC_FRACTION_DIGITS_MAX: i64 = 16_383;
/// The parser of `jsonb` recurses. This depth is safe with the default `max_stack_depth`.
const JSONB_DEPTH_MAX: usize = 1_000;
/// The type `name` silently truncates values to this length.
const NAME_BYTES_MAX: usize = 63;

/// The type of a parameter, with domains resolved to their base types.
#[derive(Clone, Debug)]
pub(super) struct ParameterType {
    /// The type itself, or that of its elements. `None` if it is not built in, such as an enum.
    pub(super) scalar: Option<Type>,
    pub(super) is_array: bool,
    /// The limit that a domain or a column adds to the type: the decimal places of `numeric`, `money` or the seconds
    /// of a time, or the characters of `varchar`.
    pub(super) precision: Option<i32>,
}

/// The groups of types in which a column can have a lower precision than the parameter that is assigned to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PrecisionKind {
    Decimal,
    Time,
    Interval,
    Length,
}

/// An argument in PostgreSQL's text format. `None` is SQL's null.
#[derive(Debug)]
pub(super) struct SqlArgument(pub(super) Option<String>);

/// The result of storing a document as `jsonb`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JsonbFit {
    /// The value is kept, although not its spelling.
    Exact,
    /// Only the last of duplicate keys is kept.
    Lossy,
    /// PostgreSQL rejects it.
    Impossible,
}

impl JsonbFit {
    /// Examines valid JSON.
    pub(crate) fn of(json: &str) -> Self {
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
    /// Returns the reason why the type cannot hold the value.
    pub(super) fn encode(&self, value: &Val) -> Result<SqlArgument, String> {
        let text = match value {
            Val::Null => return Ok(SqlArgument(None)),
            _ if !self.is_array => self.scalar_text(value)?,
            Val::Arr(elements) => self.array_text(elements)?.0,
            // The definition has written the literal itself, such as `{1,2}`.
            Val::TStr(_) => {
                let literal = expression::text(value);
                for element in literal.split(['{', '}', ',', '"']) {
                    self.check_unchanged(element)?;
                }
                literal
            }
            _ => return Err(format!("{value} is not an array")),
        };
        if text.contains('\0') {
            return Err(r"PostgreSQL cannot store \u0000 in a string".to_owned());
        }
        Ok(SqlArgument(Some(text)))
    }

    /// Returns `None` for a type whose columns cannot have a precision of their own.
    pub(super) fn precision_kind(&self) -> Option<PrecisionKind> {
        match *self.scalar.as_ref()? {
            Type::NUMERIC => Some(PrecisionKind::Decimal),
            Type::TIMESTAMP | Type::TIMESTAMPTZ | Type::TIME | Type::TIMETZ => {
                Some(PrecisionKind::Time)
            }
            Type::INTERVAL => Some(PrecisionKind::Interval),
            Type::VARCHAR => Some(PrecisionKind::Length),
            _ => None,
        }
    }

    /// Lowers the precision to a limit, if there is one.
    pub(super) fn limit_precision(&mut self, limit: Option<i32>) {
        self.precision = self.precision.into_iter().chain(limit).min();
    }

    fn is_json(&self) -> bool {
        matches!(self.scalar, Some(Type::JSON | Type::JSONB))
    }

    fn scalar_text(&self, value: &Val) -> Result<String, String> {
        if self.is_json() {
            return Ok(value.to_string());
        }
        let text = expression::text(value);
        if let (Val::Num(_), Some(scalar @ (Type::INT2 | Type::INT4 | Type::INT8))) =
            (value, self.scalar.clone())
        {
            return expression::integer_text(value).ok_or_else(|| inexact(&text, &scalar));
        }
        self.check_unchanged(&text)?;
        Ok(text)
    }

    /// Rejects text that PostgreSQL would accept as another value. A number may also come from a JSON string.
    fn check_unchanged(&self, text: &str) -> Result<(), String> {
        let Some(scalar) = &self.scalar else {
            return Ok(());
        };
        let is_rounded = |number: &str| {
            json::decimal_places(number)
                .zip(self.precision)
                .is_some_and(|(places, scale)| places > i64::from(scale))
        };
        let is_changed = match *scalar {
            Type::FLOAT4 => {
                unsigned_number(text).is_some_and(|number| json::to_float::<f32>(&number).is_none())
            }
            Type::FLOAT8 => {
                unsigned_number(text).is_some_and(|number| json::to_float::<f64>(&number).is_none())
            }
            Type::NUMERIC => unsigned_number(text).is_some_and(|number| is_rounded(&number)),
            Type::MONEY => {
                // Leave out the currency symbol and the separators of thousands.
                let amount = text.replace(
                    |character: char| !character.is_ascii_digit() && character != '.',
                    "",
                );
                is_rounded(&format!("0{amount}"))
            }
            Type::DATE => !times::has_format(text, &times::DATE),
            Type::TIMESTAMP if !times::has_format(text, &times::TIMESTAMP) => true,
            Type::TIME if !times::has_format(text, &times::TIME) => true,
            Type::TIMETZ if !times::has_format(text, &times::TIMETZ) => true,
            Type::TIMESTAMP | Type::TIMESTAMPTZ | Type::TIME | Type::TIMETZ => {
                times::rounds_seconds(text, self.precision)
            }
            Type::DATE_RANGE | Type::DATEMULTI_RANGE => changes_a_bound(text, Type::DATE),
            Type::TS_RANGE | Type::TSMULTI_RANGE => changes_a_bound(text, Type::TIMESTAMP),
            Type::TSTZ_RANGE | Type::TSTZMULTI_RANGE => changes_a_bound(text, Type::TIMESTAMPTZ),
            // A negative number wraps around, and a leading zero can mean octal.
            Type::OID => text.trim() != "0" && text.trim().starts_with(['-', '+', '0']),
            Type::INTERVAL => times::rounds_interval(text, self.precision),
            Type::NAME => text.len() > NAME_BYTES_MAX,
            Type::CHAR => text.len() > 1,
            Type::VARCHAR => self
                .precision
                .is_some_and(|length| loses_spaces(text, length)),
            _ => false,
        };
        if is_changed {
            Err(inexact(text, scalar))
        } else {
            Ok(())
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
                    let escaped = self
                        .scalar_text(element)?
                        .replace('\\', r"\\")
                        .replace('"', r#"\""#);
                    (format!("\"{escaped}\""), Vec::new())
                }
            };
            // Some versions of PostgreSQL flatten or drop parts of such arrays without an error.
            if shape.contains(&0) || *element_shape.get_or_insert_with(|| shape.clone()) != shape {
                return Err(
                    "nested arrays must have the same length, and must not be empty".to_owned(),
                );
            }
            literals.push(literal);
        }
        let mut shape = element_shape.unwrap_or_default();
        shape.insert(0, elements.len());
        Ok((format!("{{{}}}", literals.join(",")), shape))
    }
}

/// Returns true if PostgreSQL would change a bound in the literal of a range, or of a multirange, of `element`.
fn changes_a_bound(literal: &str, element: Type) -> bool {
    let bound_type = ParameterType {
        scalar: Some(element),
        is_array: false,
        precision: None,
    };
    let unquoted = literal.replace(['"', '\\'], "");
    unquoted
        .split(['{', '}', '[', ']', '(', ')', ','])
        .any(|bound| bound_type.check_unchanged(bound).is_err())
}

fn inexact(text: &str, scalar: &Type) -> String {
    format!("{text:.100} does not fit the type {scalar} or its column exactly")
}

/// Returns the magnitude of a decimal number in PostgreSQL's syntax, such as ` +.5`. `None` for others, such as `NaN`.
fn unsigned_number(text: &str) -> Option<String> {
    let unsigned = text.trim().trim_start_matches(['+', '-']).replace('_', "");
    let number = format!("0{unsigned}");
    json::decimal_places(&number).map(|_| number)
}

/// Returns true if only spaces exceed a length. PostgreSQL drops those, and rejects other strings that are too long.
fn loses_spaces(text: &str, length: i32) -> bool {
    let length = usize::try_from(length).unwrap_or(0);
    text.chars().count() > length && text.trim_end_matches(' ').chars().count() <= length
}

impl ToSql for SqlArgument {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        let Some(text) = &self.0 else {
            return Ok(IsNull::Yes);
        };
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
        ParameterType {
            scalar: Some(scalar),
            is_array,
            precision: None,
        }
        .encode(&value)
        .ok()?
        .0
    }

    #[test]
    fn numbers_keep_their_value_or_are_rejected() {
        assert_eq!(encode(Type::INT8, false, "1.2e3").as_deref(), Some("1200"));
        assert_eq!(
            encode(Type::NUMERIC, false, "1.10").as_deref(),
            Some("1.10")
        );
        assert_eq!(encode(Type::INT8, false, "1.5"), None);
        assert_eq!(encode(Type::FLOAT8, false, "9007199254740993"), None);
    }

    #[test]
    fn arrays_become_literals_with_every_element_quoted() {
        let strings = encode(Type::TEXT, true, r#"["NULL", null, "a\"\\,}", ""]"#);
        assert_eq!(strings.as_deref(), Some(r#"{"NULL",NULL,"a\"\\,}",""}"#));
        assert_eq!(
            encode(Type::INT4, true, "[[1e1], [2]]").as_deref(),
            Some(r#"{{"10"},{"2"}}"#)
        );
        assert_eq!(
            encode(Type::JSONB, true, r#"[[1], "a", null]"#).as_deref(),
            Some(r#"{"[1]","\"a\"","null"}"#)
        );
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
        assert_eq!(
            JsonbFit::of(r#"[1e131071, 1e-16383, "\\u0000"]"#),
            JsonbFit::Exact
        );
    }
}
