//! Facts about JSON documents and numbers, taken from their text.
//!
//! JSON allows more than most systems can hold: `\u0000`, half a surrogate pair, duplicate keys, and any depth or
//! size of number. The mapping and the targets use these facts to decide whether they can pass a value on
//! unchanged. Nothing here recurses, and memory is proportional to the length of the text.

use std::borrow::Cow;
use std::fmt::{Display, LowerExp};
use std::str::FromStr;

use serde_json::value::RawValue;

/// The maximum number of digits that [`plain_integer`] writes out. The largest double has 309.
const INTEGER_DIGITS_MAX: i64 = 400;

/// The properties of a document that some systems cannot represent.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct JsonTraits {
    /// Levels of arrays and objects. A scalar has 0.
    pub(crate) depth: usize,
    /// The length of the longest number, in bytes.
    pub(crate) number_bytes_max: usize,
    /// The maximum number of digits before the decimal point of any number, once its exponent is applied.
    pub(crate) integer_digits_max: i64,
    /// The maximum number of digits after the decimal point, likewise.
    pub(crate) fraction_digits_max: i64,
    pub(crate) has_nul: bool,
    pub(crate) has_lone_surrogate: bool,
    pub(crate) has_duplicate_keys: bool,
}

/// A number as it is spelled: `-12.50e3` has the integer part `12`, the fraction `50` and the exponent 3.
struct NumberParts<'a> {
    is_negative: bool,
    integer: &'a str,
    fraction: &'a str,
    /// Saturates at the bounds of `i32`, far beyond what any target accepts.
    exponent: i64,
}

/// Returns the bytes as a string, without surrounding whitespace, if they are one JSON document.
pub(crate) fn as_json(bytes: &[u8]) -> Option<&str> {
    annals_json::from_slice::<&RawValue>(bytes)
        .ok()
        .map(|json| json.get())
}

impl JsonTraits {
    /// Scans a document. It must be valid JSON: see [`as_json`].
    pub(crate) fn of(json: &str) -> Self {
        let bytes = json.as_bytes();
        let mut traits = JsonTraits::default();
        let mut depth = 0;
        // The keys of all open objects, and the index in `keys` at which each of these objects begins.
        let mut keys: Vec<Cow<'_, str>> = Vec::new();
        let mut object_starts = Vec::new();
        let mut last_string = "";

        let mut at = 0;
        while let Some(byte) = bytes.get(at) {
            let start = at;
            at += 1;
            match byte {
                b'"' => {
                    at = traits.scan_string(json, at);
                    last_string = &json[start..at];
                }
                b':' => keys.push(decode_key(last_string)),
                b'[' | b'{' => {
                    depth += 1;
                    traits.depth = traits.depth.max(depth);
                    if *byte == b'{' {
                        object_starts.push(keys.len());
                    }
                }
                b']' => depth -= 1,
                b'}' => {
                    depth -= 1;
                    let first_key = object_starts.pop().expect("valid JSON has balanced braces");
                    let object_keys = &mut keys[first_key..];
                    object_keys.sort_unstable();
                    traits.has_duplicate_keys |=
                        object_keys.windows(2).any(|pair| pair[0] == pair[1]);
                    keys.truncate(first_key);
                }
                b'-' | b'0'..=b'9' => {
                    while matches!(
                        bytes.get(at),
                        Some(b'0'..=b'9' | b'.' | b'e' | b'E' | b'+' | b'-')
                    ) {
                        at += 1;
                    }
                    traits.add_number(&json[start..at]);
                }
                _ => {}
            }
        }
        traits
    }

    /// Scans a string from after its opening quote. Returns the offset after its closing quote.
    fn scan_string(&mut self, json: &str, mut at: usize) -> usize {
        loop {
            match json.as_bytes()[at] {
                b'"' => return at + 1,
                b'\\' => match unicode_escape(json, at) {
                    Some(0xD800..=0xDBFF)
                        if matches!(unicode_escape(json, at + 6), Some(0xDC00..=0xDFFF)) =>
                    {
                        at += 12
                    }
                    Some(unit) => {
                        self.has_nul |= unit == 0;
                        self.has_lone_surrogate |= (0xD800..=0xDFFF).contains(&unit);
                        at += 6;
                    }
                    None => at += 2,
                },
                _ => at += 1,
            }
        }
    }

    fn add_number(&mut self, text: &str) {
        let number = NumberParts::parse(text).expect("valid JSON has valid numbers");
        self.number_bytes_max = self.number_bytes_max.max(text.len());
        self.integer_digits_max = self
            .integer_digits_max
            .max(number.integer.len() as i64 + number.exponent);
        self.fraction_digits_max = self
            .fraction_digits_max
            .max(number.fraction.len() as i64 - number.exponent);
    }
}

/// Returns the UTF-16 code unit of the escape `\uXXXX` that begins at an offset, if there is one.
fn unicode_escape(json: &str, at: usize) -> Option<u16> {
    let hex = json.get(at..at + 6)?.strip_prefix("\\u")?;
    u16::from_str_radix(hex, 16).ok()
}

/// Resolves the escapes of a quoted key, because `"a"` and `"\u0061"` are the same key.
fn decode_key(quoted: &str) -> Cow<'_, str> {
    if quoted.contains('\\')
        && let Ok(decoded) = annals_json::from_str(quoted)
    {
        return Cow::Owned(decoded);
    }
    Cow::Borrowed(&quoted[1..quoted.len() - 1])
}

impl<'a> NumberParts<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let is_digits =
            |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let exponent_digits = exponent.strip_prefix(['+', '-']).unwrap_or(exponent);
        if !is_digits(integer)
            || !is_digits(exponent_digits)
            || !(fraction.is_empty() || is_digits(fraction))
        {
            return None;
        }
        let magnitude = i64::from(exponent_digits.parse().unwrap_or(i32::MAX));
        let exponent = if exponent.starts_with('-') {
            -magnitude
        } else {
            magnitude
        };
        Some(NumberParts {
            is_negative: text.starts_with('-'),
            integer,
            fraction,
            exponent,
        })
    }
}

/// Returns a number as plain digits if its value is exactly an integer: `1.2e3` becomes `1200`.
pub(crate) fn plain_integer(text: &str) -> Option<String> {
    let number = NumberParts::parse(text)?;
    let all_digits = [number.integer, number.fraction].concat();
    let digits = all_digits.trim_start_matches('0');
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Some("0".to_owned());
    }

    // The value is `significant`, followed by this many zeros. A negative number means that it has a fraction.
    let zeros =
        (digits.len() - significant.len()) as i64 + number.exponent - number.fraction.len() as i64;
    if zeros < 0 || significant.len() as i64 + zeros > INTEGER_DIGITS_MAX {
        return None;
    }
    let sign = if number.is_negative { "-" } else { "" };
    Some(format!("{sign}{significant}{}", "0".repeat(zeros as usize)))
}

/// Returns the decimal places that a number needs: 1 for `1.50`, and -2 for `1200`. `None` if it is not a number.
pub(crate) fn decimal_places(text: &str) -> Option<i64> {
    let number = NumberParts::parse(text)?;
    let digits = [number.integer, number.fraction].concat();
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Some(i64::MIN);
    }
    Some(significant.len() as i64 - number.integer.len() as i64 - number.exponent)
}

/// Converts a number to a floating-point type. A fraction becomes the nearest value of the type.
///
/// Returns `None` if the number is out of range, or is an integer that would be read back as another one.
pub(crate) fn to_float<F>(text: &str) -> Option<F>
where
    F: FromStr + Display + LowerExp + Into<f64> + Copy,
{
    NumberParts::parse(text)?;
    let float: F = text.parse().ok()?;
    let widened: f64 = float.into();
    let is_kept = match plain_integer(text) {
        Some(integer) => {
            // Readers print either the shortest digits that identify the value, or all of them.
            let spellings = [format!("{float:e}"), format!("{float:.0}")];
            spellings
                .iter()
                .any(|spelling| plain_integer(spelling).as_ref() == Some(&integer))
        }
        None => widened.is_finite() && widened != 0.0,
    };
    if is_kept { Some(float) } else { None }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn traits(json: &str) -> JsonTraits {
        JsonTraits::of(as_json(json.as_bytes()).expect("the test has valid JSON"))
    }

    #[test]
    fn escapes_are_distinguished_from_text_that_looks_like_them() {
        assert!(traits(r#"{"\u0000": 1}"#).has_nul);
        assert!(!traits(r#""\\u0000""#).has_nul);
        for lone in [
            r#""\ud83d""#,
            r#""\ude00""#,
            r#""\ud83dääää""#,
            r#""\ud83d\ud83d\ude00""#,
            r#""\ud83d\\ude00""#,
        ] {
            assert!(traits(lone).has_lone_surrogate, "{lone}");
        }
        assert_eq!(
            traits(r#""\uD83D\uDE00 \"[{:1e999""#),
            JsonTraits::default()
        );
    }

    #[test]
    fn keys_are_duplicates_only_within_one_object() {
        assert!(traits(r#"[{"a": {"b": 1}, "c": 2, "\u0061": 3}]"#).has_duplicate_keys);
        assert!(!traits(r#"{"a": {"a": "a"}, "b": [{"a": 1}, {"a": 1}]}"#).has_duplicate_keys);
    }

    #[test]
    fn depth_and_digits_are_measured_for_any_size() {
        assert_eq!(
            traits(&("[".repeat(100_000) + &"]".repeat(100_000))).depth,
            100_000
        );
        let numbers = traits("[true, -12.5E+3, 0.25e-7]");
        assert_eq!(
            (numbers.integer_digits_max, numbers.fraction_digits_max),
            (5, 9)
        );
        assert!(traits("1e99999999999999999999").integer_digits_max > 1 << 30);
    }

    #[test]
    fn an_integer_is_recognised_in_any_spelling() {
        for spelling in ["1200", "1200.0", "1.2e3", "1.2E+3", "12000e-1", "0.0012e6"] {
            assert_eq!(
                plain_integer(spelling).as_deref(),
                Some("1200"),
                "{spelling}"
            );
        }
        assert_eq!(
            plain_integer("-9007199254740993.0").as_deref(),
            Some("-9007199254740993")
        );
        assert_eq!(plain_integer("-0e999999999999").as_deref(), Some("0"));
        for other in [
            "1.5",
            "1e-1",
            "1.0000000000000000001",
            "1e999999999999",
            "",
            "1e",
            "x",
            "NaN",
        ] {
            assert_eq!(plain_integer(other), None, "{other}");
        }
    }

    #[test]
    fn a_float_never_changes_an_integer_or_leaves_its_range() {
        for kept in [
            "0",
            "-0.0",
            "0.1",
            "0.10000000000000001",
            "1e300",
            "9007199254740992",
            "18446744073709551616",
        ] {
            assert!(to_float::<f64>(kept).is_some(), "{kept}");
        }
        for changed in [
            "9007199254740993",
            "9.007199254740993e15",
            "1e309",
            "1e999",
            "1e-999",
            "inf",
        ] {
            assert_eq!(to_float::<f64>(changed), None, "{changed}");
        }
        assert_eq!(to_float::<f32>("16777217"), None);
    }
}
