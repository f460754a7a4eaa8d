//! Finds the parts of a date, a time or an interval that PostgreSQL would drop or round without an error.
//!
//! PostgreSQL accepts many spellings. These checks do not validate them: it rejects the invalid ones itself.

use crate::json;

/// PostgreSQL keeps microseconds.
const SECOND_DIGITS_MAX: i32 = 6;
/// The digits of `YYYYMMDD`, and of `HHMMSS`.
const DATE_DIGITS: usize = 8;
const CLOCK_DIGITS: usize = 6;

/// Returns true for a date with a time other than midnight.
pub(super) fn has_time_of_day(text: &str) -> bool {
    let is_nonzero = |digit: char| matches!(digit, '1'..='9');
    let has_clock = numbers(text).any(|number| number.contains(':') && number.contains(is_nonzero));
    has_clock || text.chars().filter(char::is_ascii_digit).skip(DATE_DIGITS).any(is_nonzero)
}

/// Returns true for a time of day that follows a date.
pub(super) fn has_date(text: &str) -> bool {
    let mut numbers = numbers(text);
    let Some(first) = numbers.next() else { return false };
    let whole = first.split('.').next().unwrap_or_default();
    if whole.contains(':') || whole.len() == CLOCK_DIGITS {
        return false;
    }
    // A clock such as `0405` or `4` can be followed by a zone, but not by two numbers.
    whole.len() >= DATE_DIGITS || first.matches('.').count() > 1 || numbers.count() > 1
}

/// Returns true if the seconds of a time have more decimal places than `precision`, or than PostgreSQL keeps.
pub(super) fn rounds_seconds(text: &str, precision: Option<i32>) -> bool {
    numbers(text).any(|number| {
        // Dates have points too, as in `8.1.1999` and `1999.008`.
        let Some((whole, fraction)) = number.split_once('.') else { return false };
        let is_clock = whole.contains(':') || whole.len() >= CLOCK_DIGITS;
        is_clock && exceeds(&format!(".{fraction}"), 0, precision)
    })
}

/// As [`rounds_seconds`], for each quantity of an interval.
pub(super) fn rounds_interval(text: &str, precision: Option<i32>) -> bool {
    let lowercase = text.to_ascii_lowercase();
    let mut rest = lowercase.as_str();
    while let Some(start) = rest.find(is_numeric) {
        let length = rest[start..].find(|next| !is_numeric(next)).unwrap_or(rest.len() - start);
        let number = &rest[start..start + length];
        rest = &rest[start + length..];

        let has_unit = |units: [&str; 2]| units.iter().any(|unit| rest.trim_start().starts_with(unit));
        let is_rounded = if has_unit(["us", "micro"]) {
            exceeds(number, 6, precision)
        } else if has_unit(["ms", "milli"]) {
            exceeds(number, 3, precision)
        } else {
            exceeds(number.rsplit(':').next().unwrap_or_default(), 0, precision)
        };
        if is_rounded {
            return true;
        }
    }
    false
}

/// Returns true if `number` divided by 10 to the power of `shift` has more decimal places than are kept.
fn exceeds(number: &str, shift: usize, precision: Option<i32>) -> bool {
    let kept = precision.unwrap_or(SECOND_DIGITS_MAX).min(SECOND_DIGITS_MAX);
    json::decimal_places(&format!("0{number}e-{shift}")).is_some_and(|places| places > i64::from(kept))
}

/// True if the time of day is followed by a time zone that is not UTC. Types without a time zone would ignore it.
pub(super) fn has_other_zone_than_utc(text: &str) -> bool {
    // The time of day has a colon, or follows the `T` of ISO 8601.
    let is_time_marker = |pair: &[u8]| pair[0].is_ascii_digit() && matches!(pair[1], b':' | b'T' | b't');
    let Some(marker_at) = text.as_bytes().windows(2).position(is_time_marker) else { return false };
    let suffix =
        text[marker_at + 2..].trim_start_matches(|next: char| next.is_ascii_digit() || matches!(next, ':' | '.'));

    let is_neutral = |word: &str| {
        let is_year = word.bytes().all(|byte| byte.is_ascii_digit());
        let is_known = ["am", "pm", "ad", "bc"].contains(&word);
        let zone = word.trim_end_matches(['+', '-', '0', ':']);
        is_year || is_known || ["", "z", "utc", "gmt"].contains(&zone)
    };
    !suffix.to_ascii_lowercase().split_whitespace().all(is_neutral)
}

/// Returns the runs of digits, colons and points.
fn numbers(text: &str) -> impl Iterator<Item = &str> {
    text.split(|next| !is_numeric(next)).filter(|run| !run.is_empty())
}

fn is_numeric(character: char) -> bool {
    character.is_ascii_digit() || matches!(character, ':' | '.')
}
