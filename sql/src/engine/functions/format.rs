//! `to_char` for timestamps and intervals.
//!
//! PostgreSQL copies letters that are no pattern. Since we know only some of its patterns, every
//! other letter outside of double quotes is rejected.

use chrono::{Datelike, Month, Timelike};

use super::read_time::starts_with_word;
use super::time::zone_of;
use super::{Arguments, Registry};
use crate::engine::error::{Error, Result, excerpt};
use crate::engine::types::Type::{self, Text, Timestamp, Timestamptz};
use crate::engine::types::{Value, datetime};

const DAYS: [&str; 7] = [
    "Monday",
    "Tuesday",
    "Wednesday",
    "Thursday",
    "Friday",
    "Saturday",
    "Sunday",
];
/// The width to which the names of months and days are padded.
const NAME_WIDTH: usize = 9;
/// Patterns of PostgreSQL that would otherwise be read as two shorter ones.
const UNSUPPORTED: [&str; 5] = ["SSSS", "IDDD", "IYYYY", "TZH", "TZM"];

pub(super) fn register(r: &mut Registry) {
    r.scalar("to_char", &[Timestamp, Text], Text, to_char);
    r.scalar("to_char", &[Timestamptz, Text], Text, to_char);
    r.scalar("to_char", &[Type::Interval, Text], Text, duration_to_char);
}

/// Formats an interval that has no negative field with `DD`, `HH24`, `MI` and `SS`.
fn duration_to_char(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let interval = arguments[0].interval();
    let mut text = arguments[1].str().to_owned();
    let fields = [
        ("DD", interval.days),
        ("HH24", interval.micros / datetime::HOUR),
        ("MI", interval.micros / datetime::MINUTE % 60),
        ("SS", interval.micros / datetime::SECOND % 60),
    ];
    let is_supported =
        |word: &str| word.is_empty() || fields.iter().any(|(pattern, _)| *pattern == word);
    if text.is_empty()
        || !text.split([':', ' ']).all(is_supported)
        || interval.days < 0
        || interval.micros < 0
    {
        return Err(Error::unsupported("this call of to_char with an interval")
            .with_hint("Use DD, HH24, MI and SS between colons and spaces, for intervals that are not negative."));
    }
    for (pattern, number) in fields {
        text = text.replace(pattern, &format!("{number:02}"));
    }
    Ok(Value::text(text))
}

/// What a pattern prints.
enum Piece {
    /// A number, padded with zeros to this width.
    Number(u32, usize),
    /// A fraction of a second, whose zeros `FM` keeps.
    Fraction(u32, usize),
    /// A name in the case of the pattern, padded with spaces to this width.
    Name(&'static str, usize),
    Verbatim(Option<String>),
}

fn to_char(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let mut rest = arguments[1].str();
    if rest.is_empty() {
        return Ok(Value::Null);
    }
    let pieces = pieces(arguments)?;
    let mut out = String::new();
    while let Some(first) = rest.chars().next() {
        let after = match first {
            '"' => copy_quoted(&rest[1..], &mut out),
            'A'..='Z' | 'a'..='z' | '\\' => print_pattern(rest, &pieces, &mut out),
            _ => {
                out.push(first);
                Some(&rest[first.len_utf8()..])
            }
        };
        rest = after.ok_or_else(|| unsupported_pattern(rest))?;
    }
    Ok(Value::text(out))
}

fn unsupported_pattern(pattern: &str) -> Error {
    Error::unsupported(format!("the to_char pattern at \"{}\"", excerpt(pattern)))
        .with_hint("Put literal letters in double quotes, as in YYYY-MM-DD\"T\"HH24:MI.")
}

/// Copies the text before the closing quote, and returns what follows it. Escapes are not supported.
fn copy_quoted<'a>(text: &'a str, out: &mut String) -> Option<&'a str> {
    let (quoted, after) = text.split_once('"')?;
    if quoted.contains('\\') {
        return None;
    }
    out.push_str(quoted);
    Some(after)
}

/// Prints the pattern at the start of a text, and returns what follows it.
fn print_pattern<'a>(text: &'a str, pieces: &[(&str, Piece)], out: &mut String) -> Option<&'a str> {
    let unpadded = text.strip_prefix("FM").or_else(|| text.strip_prefix("fm"));
    let text = unpadded.unwrap_or(text);
    if UNSUPPORTED
        .iter()
        .any(|pattern| starts_with_word(text, pattern))
    {
        return None;
    }
    let (pattern, piece) = pieces
        .iter()
        .find(|(pattern, _)| starts_with_word(text, pattern))?;
    let (written, after) = text.split_at(pattern.len());
    out.push_str(&print(piece, pattern, written, unpadded.is_none())?);
    Some(after)
}

/// Prints a piece. `None` if PostgreSQL does not know the pattern in the case in which it is written.
fn print(piece: &Piece, pattern: &str, written: &str, is_padded: bool) -> Option<String> {
    let is_upper = written == pattern.to_ascii_uppercase();
    let is_lower = written == pattern.to_ascii_lowercase();
    if written != pattern && !is_upper && !is_lower {
        return None;
    }
    let padded = |width: &usize| if is_padded { *width } else { 0 };
    Some(match piece {
        Piece::Number(number, width) => format!("{number:0width$}", width = padded(width)),
        Piece::Fraction(number, width) => format!("{number:0width$}", width = *width),
        Piece::Name(name, width) => {
            let name = format!("{name:width$}", width = padded(width));
            match (is_upper, is_lower) {
                (true, _) => name.to_ascii_uppercase(),
                (_, true) => name.to_ascii_lowercase(),
                _ => name,
            }
        }
        Piece::Verbatim(text) if is_upper && is_padded => text.clone()?,
        Piece::Verbatim(_) => return None,
    })
}

/// Returns each pattern with its piece. A pattern comes before those that it starts with.
fn pieces(arguments: &Arguments<'_>) -> Result<Vec<(&'static str, Piece)>> {
    use Piece::{Fraction, Name, Number, Verbatim};

    let instant = arguments[0].int();
    let zone = zone_of(&arguments[0], arguments);
    let time = datetime::civil(zone.to_local(instant))?;
    let month = Month::try_from(time.month() as u8)
        .expect("a date has a valid month")
        .name();
    let day = DAYS[time.weekday().num_days_from_monday() as usize];
    let (is_afternoon, hour12) = time.hour12();
    let meridiem = if is_afternoon { "PM" } else { "AM" };
    let mut offset = datetime::format_offset(zone.offset_at(instant));
    offset.truncate("+00:00".len());
    let fraction =
        |digits: u32| Fraction(time.nanosecond() / 10_u32.pow(9 - digits), digits as usize);

    Ok(vec![
        ("YYYY", Number(time.year() as u32, 4)),
        ("YY", Number(time.year() as u32 % 100, 2)),
        ("IYYY", Number(time.iso_week().year() as u32, 4)),
        ("Q", Number(time.month0() / 3 + 1, 1)),
        ("Month", Name(month, NAME_WIDTH)),
        ("Mon", Name(&month[..3], 0)),
        ("MM", Number(time.month(), 2)),
        ("IW", Number(time.iso_week().week(), 2)),
        ("WW", Number(time.ordinal0() / 7 + 1, 2)),
        ("W", Number(time.day0() / 7 + 1, 1)),
        ("Day", Name(day, NAME_WIDTH)),
        ("Dy", Name(&day[..3], 0)),
        ("DDD", Number(time.ordinal(), 3)),
        ("DD", Number(time.day(), 2)),
        ("D", Number(time.weekday().number_from_sunday(), 1)),
        ("ID", Number(time.weekday().number_from_monday(), 1)),
        ("HH24", Number(time.hour(), 2)),
        ("HH12", Number(hour12, 2)),
        ("HH", Number(hour12, 2)),
        ("MI", Number(time.minute(), 2)),
        ("SS", Number(time.second(), 2)),
        ("MS", fraction(3)),
        ("US", fraction(6)),
        ("FF1", fraction(1)),
        ("FF2", fraction(2)),
        ("FF3", fraction(3)),
        ("FF4", fraction(4)),
        ("FF5", fraction(5)),
        ("FF6", fraction(6)),
        ("AM", Name(meridiem, 0)),
        ("PM", Name(meridiem, 0)),
        ("OF", Verbatim(Some(offset))),
        ("TZ", Verbatim(zone.abbreviation_at(instant))),
    ])
}
