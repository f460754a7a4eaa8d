//! The values of `format`. The library's own checks of dates and times accept a sign in place of the last digit of a
//! number, so these replace them.

use chrono::{DateTime, Timelike as _};

/// The formats that are enforced.
const ENFORCED: &str = "date date-time duration email hostname ipv4 ipv6 iri iri-reference json-pointer \
                        relative-json-pointer time uri uri-reference uri-template uuid";
/// The formats with which generators name the type of a number. They have no effect.
const NUMERIC: &str = "double float int int8 int16 int32 int64 uint uint8 uint16 uint32 uint64";

const DATE_BYTES: usize = "2027-01-08".len();

/// True if a schema may use this format.
pub(crate) fn is_supported(format: &str) -> bool {
    let mut supported = ENFORCED
        .split_whitespace()
        .chain(NUMERIC.split_whitespace());
    supported.any(|known| known == format)
}

/// RFC 3339, section 5.6.
pub(crate) fn is_date_time(text: &str) -> bool {
    // The parser also accepts a space before the time, a Unicode minus, and a leap second in any minute.
    let has_separator = matches!(text.as_bytes().get(DATE_BYTES), Some(b'T' | b't'));
    let Ok(parsed) = DateTime::parse_from_rfc3339(text) else {
        return false;
    };
    let utc = parsed.to_utc();
    let is_leap_second = utc.nanosecond() >= 1_000_000_000;
    has_separator
        && text.is_ascii()
        && (!is_leap_second || (utc.hour() == 23 && utc.minute() == 59))
}

pub(crate) fn is_date(text: &str) -> bool {
    text.len() == DATE_BYTES && is_date_time(&format!("{text}T00:00:00Z"))
}

pub(crate) fn is_time(text: &str) -> bool {
    is_date_time(&format!("2000-01-01T{text}"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::Validator;

    fn accepts(format: &str, text: &str) -> bool {
        let validator = Validator::new(&json!({"format": format})).expect("a valid schema");
        validator
            .validate(true, json!(text).to_string().as_bytes())
            .is_ok()
    }

    #[test]
    fn every_enforced_format_rejects_something() {
        for format in ENFORCED.split_whitespace() {
            assert!(!accepts(format, "{ \\ %"), "{format}");
        }
    }

    #[test]
    fn dates_and_times_are_those_of_rfc_3339() {
        for (format, valid, invalid) in [
            ("date", "2024-02-29", "2024-01-1-"),
            ("date", "2024-01-01", "202.-01-01"),
            ("time", "10:17:00.5+01:00", "10:17:0-Z"),
            ("time", "23:59:60Z", "10:17:60Z"),
            ("date-time", "2024-02-29t10:17:00z", "2024-02-29 10:17:00Z"),
            (
                "date-time",
                "2024-02-29T10:17:00-05:00",
                "2024-02-29T10:17:00",
            ),
        ] {
            assert!(accepts(format, valid), "{valid}");
            assert!(!accepts(format, invalid), "{invalid}");
        }
    }
}
