//! Dates and times as integers, and their ISO 8601 text formats.
//!
//! Years range from 1 to 9999. Other input formats of PostgreSQL depend on its settings, and are
//! rejected.

use std::fmt::Write as _;

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, NaiveTime};

use super::{Type, Zone};
use crate::engine::error::{Error, Result, code, excerpt};

/// Durations in microseconds.
pub(crate) const SECOND: i64 = 1_000_000;
pub(crate) const MINUTE: i64 = 60 * SECOND;
pub(crate) const HOUR: i64 = 60 * MINUTE;
pub(crate) const DAY: i64 = 24 * HOUR;

/// The days since 1970 of the years 1 to 9999.
const DAYS: std::ops::Range<i64> = -719_162..2_932_897;

pub(crate) fn out_of_range() -> Error {
    Error::new(code::DATETIME_OVERFLOW, "date or time out of range")
        .with_hint("The supported years are 1 to 9999.")
}

/// Checks the result of arithmetic on a timestamp.
pub(crate) fn checked(micros: impl Into<i128>) -> Result<i64> {
    match i64::try_from(micros.into()) {
        Ok(micros) if DAYS.contains(&micros.div_euclid(DAY)) => Ok(micros),
        _ => Err(out_of_range()),
    }
}

/// Checks the result of arithmetic on a date.
pub(crate) fn checked_days(days: i64) -> Result<i64> {
    if DAYS.contains(&days) {
        Ok(days)
    } else {
        Err(out_of_range())
    }
}

/// Rounds a timestamp to at most six fractional digits. As in PostgreSQL, halves move away from
/// the start of the year 2000.
pub(crate) fn round(micros: i64, digits: u32) -> Result<i64> {
    const YEAR_2000: i64 = 946_684_800 * SECOND;
    let unit = SECOND / 10_i64.pow(digits);
    let distance = micros - YEAR_2000;
    checked(YEAR_2000 + distance.signum() * ((distance.abs() + unit / 2) / unit * unit))
}

/// Returns the calendar fields of a timestamp.
pub(crate) fn civil(micros: i64) -> Result<NaiveDateTime> {
    let time = DateTime::from_timestamp_micros(checked(micros)?).ok_or_else(out_of_range)?;
    Ok(time.naive_utc())
}

/// Returns the timestamp at the start of a day.
pub(crate) fn midnight(date: NaiveDate) -> i64 {
    date.and_time(NaiveTime::MIN).and_utc().timestamp_micros()
}

/// Returns the timestamp at the start of a day, if the day exists.
pub(crate) fn from_fields(year: i64, month: i64, day: i64) -> Option<i64> {
    let date = NaiveDate::from_ymd_opt(
        year.try_into().ok()?,
        month.try_into().ok()?,
        day.try_into().ok()?,
    )?;
    checked(midnight(date)).ok()
}

/// Parses a date with an optional time and zone. Returns the wall-clock time, and the zone.
pub(crate) fn parse(text: &str, ty: Type) -> Result<(i64, Option<Zone>)> {
    if let Some(([year, month, day], _)) = split_date(text.trim_ascii())
        && from_fields(year, month, day).is_none()
    {
        let message = format!("date/time field value out of range: \"{}\"", excerpt(text));
        return Err(Error::new(code::DATETIME_OVERFLOW, message));
    }
    parse_fields(text.trim_ascii()).ok_or_else(|| {
        invalid(text, ty).with_hint(
            "Use ISO 8601, such as 2026-01-31 or 2026-01-31T10:15:00Z, with a year from 1 to 9999.",
        )
    })
}

/// Parses a timestamp that has a time of day and a time zone, and returns the instant.
pub(crate) fn parse_with_zone(text: &str) -> Option<i64> {
    let (_, after_date) = text.trim_ascii().split_once(['T', 't', ' '])?;
    if !after_date
        .trim_ascii_start()
        .starts_with(|first: char| first.is_ascii_digit())
    {
        return None;
    }
    let (local, zone) = parse_fields(text.trim_ascii())?;
    Some(zone?.to_utc(local))
}

pub(crate) fn parse_time(text: &str) -> Result<i64> {
    time_of_day(text.trim_ascii())
        .filter(|micros| *micros < DAY)
        .ok_or_else(|| invalid(text, Type::Time))
}

pub(crate) fn invalid(text: &str, ty: Type) -> Error {
    let message = format!("invalid input syntax for type {ty}: \"{}\"", excerpt(text));
    Error::new(code::INVALID_DATETIME_FORMAT, message)
}

/// Returns the year, month and day at the start of a string, and the rest. That day may not exist.
fn split_date(text: &str) -> Option<([i64; 3], &str)> {
    let (year, rest) = text.split_once('-')?;
    let (month, rest) = rest.split_once('-')?;
    let (day, rest) = rest.split_at(
        rest.find(|digit: char| !digit.is_ascii_digit())
            .unwrap_or(rest.len()),
    );
    if year.len() != 4 || month.len() > 2 || day.len() > 2 || rest.starts_with('-') {
        return None;
    }
    Some(([unsigned(year)?, unsigned(month)?, unsigned(day)?], rest))
}

fn parse_fields(text: &str) -> Option<(i64, Option<Zone>)> {
    let ([year, month, day], rest) = split_date(text)?;
    let mut local = from_fields(year, month, day)?;

    let mut rest = rest
        .strip_prefix(['T', 't'])
        .unwrap_or(rest)
        .trim_ascii_start();
    if rest.starts_with(|digit: char| digit.is_ascii_digit()) {
        let end = rest
            .find(|other: char| !matches!(other, '0'..='9' | ':' | '.'))
            .unwrap_or(rest.len());
        local = checked(local + time_of_day(&rest[..end])?).ok()?;
        rest = rest[end..].trim_ascii_start();
    }

    let zone = match rest.bytes().next() {
        None => None,
        Some(b'+' | b'-') => Some(Zone::Fixed(parse_offset(rest)?)),
        Some(_) => Some(Zone::unambiguous(rest)?),
    };
    Some((local, zone))
}

/// Parses `H:MM`, `H:MM:SS` or `H:MM:SS.F` with any number of hours.
pub(crate) fn parse_clock(text: &str) -> Option<i64> {
    let (hours, rest) = text.split_once(':')?;
    let (minutes, seconds) = rest.split_once(':').unwrap_or((rest, "0"));
    let (seconds, fraction) = seconds.split_once('.').unwrap_or((seconds, "0"));
    let minutes = unsigned(minutes).filter(|minutes| *minutes < 60)?;
    let seconds = unsigned(seconds).filter(|seconds| *seconds < 60)?;
    if !fraction.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    let fraction: f64 = format!("0.{fraction}").parse().ok()?;
    let below_hour =
        minutes * MINUTE + seconds * SECOND + (fraction * 1e6).round_ties_even() as i64;
    unsigned(hours)?.checked_mul(HOUR)?.checked_add(below_hour)
}

fn time_of_day(text: &str) -> Option<i64> {
    parse_clock(text).filter(|micros| *micros <= DAY)
}

/// Parses `+H`, `+HH`, `+HHMM`, `+HH:MM` or `+HH:MM:SS` as seconds with that sign.
pub(crate) fn parse_offset(text: &str) -> Option<i32> {
    let digits = text.strip_prefix(['+', '-'])?;
    let micros = match digits.len() {
        _ if digits.contains(':') && !digits.contains('.') => parse_clock(digits)?,
        1 | 2 => unsigned(digits)? * HOUR,
        4 => parse_clock(&format!("{}:{}", digits.get(..2)?, digits.get(2..)?))?,
        _ => return None,
    };
    if micros >= 16 * HOUR {
        return None;
    }
    let seconds = (micros / SECOND) as i32;
    Some(if text.starts_with('-') {
        -seconds
    } else {
        seconds
    })
}

fn unsigned(digits: &str) -> Option<i64> {
    if !digits.bytes().all(|digit| digit.is_ascii_digit()) {
        return None;
    }
    digits.parse().ok()
}

/// Appends the date of a timestamp.
pub(crate) fn write_date(micros: i64, out: &mut String) -> Result<()> {
    let date = civil(micros)?;
    let _ = write!(
        out,
        "{:04}-{:02}-{:02}",
        date.year(),
        date.month(),
        date.day()
    );
    Ok(())
}

/// Appends `HH:MM:SS`, and the fraction without trailing zeros.
pub(crate) fn write_clock(micros: i64, out: &mut String) {
    assert!(micros >= 0);
    let _ = write!(
        out,
        "{:02}:{:02}:{:02}",
        micros / HOUR,
        micros / MINUTE % 60,
        micros / SECOND % 60
    );
    if micros % SECOND != 0 {
        let fraction = format!(".{:06}", micros % SECOND);
        out.push_str(fraction.trim_end_matches('0'));
    }
}

pub(crate) fn write_timestamp(micros: i64, separator: char, out: &mut String) -> Result<()> {
    write_date(micros, out)?;
    out.push(separator);
    write_clock(micros.rem_euclid(DAY), out);
    Ok(())
}

/// Formats seconds east of UTC as `+01`, `+05:30` or `-04:56:02`.
pub(crate) fn format_offset(east: i32) -> String {
    let sign = if east < 0 { '-' } else { '+' };
    let seconds = east.abs();
    let mut text = format!("{sign}{:02}", seconds / 3600);
    if seconds % 3600 != 0 {
        let _ = write!(text, ":{:02}", seconds / 60 % 60);
    }
    if seconds % 60 != 0 {
        let _ = write!(text, ":{:02}", seconds % 60);
    }
    text
}
