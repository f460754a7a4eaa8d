//! Parses points in time, for the command line, the HTTP API and the console.
//!
//! | form | example | as a lower bound | as an upper bound |
//! |---|---|---|---|
//! | position | `4711` | after that event | up to that event |
//! | time with a zone | `2026-01-31T12:00:00Z`, `2026-01-31 13:00+01:00` | after that time | up to that time |
//! | day or month | `2026-01-31`, `2026-01`, `2026-01-31+01:00` | from its start | up to its end |
//! | age | `90s`, `15m`, `2h`, `3d` | after that time | up to that time |
//!
//! A day or month is in UTC unless it has an offset. The time zone of the machine is never used, so
//! a string selects the same events wherever it is parsed.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use chrono::{DateTime, Days, FixedOffset, Months, NaiveDate, NaiveTime};

use crate::Place;

/// The resolution of the times of events.
const TICK: Duration = Duration::from_nanos(100);

/// The time by which the clock of a node may be ahead of ours.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// The reason why a string is not a point in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTime {
    /// It has none of the forms.
    #[error(
        "expected a position (4711), a day or month in UTC (2026-01-31, 2026-01), a timestamp with a time \
         zone (2026-01-31T12:00:00Z, 2026-01-31T13:00:00+01:00), or an age (90s, 15m, 2h, 3d)"
    )]
    Syntax,
    /// The log cannot be read as of a time that has not passed yet.
    #[error("this time is in the future")]
    Future,
}

enum When {
    Place(Place),
    /// A day or a month. The end is exclusive.
    Period {
        start: SystemTime,
        end: SystemTime,
    },
}

/// Parses a lower bound. Returns the place after which the range starts.
///
/// # Errors
/// [`InvalidTime::Syntax`].
pub fn since(text: &str) -> Result<Place, InvalidTime> {
    Ok(match parse(text)? {
        When::Place(place) => place,
        When::Period { start, .. } => before(start),
    })
}

/// Parses an upper bound. Returns the place at which the range ends, which can be in the future.
///
/// # Errors
/// [`InvalidTime::Syntax`].
pub fn until(text: &str) -> Result<Place, InvalidTime> {
    Ok(match parse(text)? {
        When::Place(place) => place,
        When::Period { end, .. } => before(end),
    })
}

/// Parses the point in time as of which to read. A day or month means its end.
///
/// # Errors
/// [`InvalidTime`].
pub fn at(text: &str) -> Result<Place, InvalidTime> {
    reject_future(until(text)?)
}

/// Returns a place unless it is a time in the future.
///
/// # Errors
/// [`InvalidTime::Future`].
pub fn reject_future(place: Place) -> Result<Place, InvalidTime> {
    match place {
        Place::Time(time) if time > SystemTime::now() + CLOCK_SKEW_MAX => Err(InvalidTime::Future),
        place => Ok(place),
    }
}

/// Returns the place before all events that were created at `time` or later.
fn before(time: SystemTime) -> Place {
    if time > UNIX_EPOCH {
        Place::Time(time - TICK)
    } else {
        Place::Position(0)
    }
}

fn parse(text: &str) -> Result<When, InvalidTime> {
    let text = text.trim();
    if let Ok(position) = text.parse() {
        return Ok(When::Place(Place::Position(position)));
    }
    match timestamp(text).or_else(|| age(text)) {
        Some(time) if time < UNIX_EPOCH => Ok(When::Place(Place::Position(0))),
        Some(time) => Ok(When::Place(Place::Time(time))),
        None => period(text).ok_or(InvalidTime::Syntax),
    }
}

/// Parses RFC 3339, in which the seconds may be left out.
fn timestamp(text: &str) -> Option<SystemTime> {
    let (minutes, rest) = text.split_at_checked("2026-01-31T12:00".len())?;
    // The offset of a day has the same length and a colon in the same place.
    if !minutes.contains(['T', 't', ' ']) {
        return None;
    }
    let seconds = if rest.starts_with(':') { "" } else { ":00" };
    let time = DateTime::parse_from_rfc3339(&format!("{minutes}{seconds}{rest}")).ok()?;

    // Times are displayed to the microsecond. An event must be included as of its displayed time.
    let is_whole_microsecond = time.timestamp_subsec_nanos() % 1_000 < 100;
    let rounding = if is_whole_microsecond { 9 } else { 0 };
    Some(SystemTime::from(time) + rounding * TICK)
}

fn age(text: &str) -> Option<SystemTime> {
    let unit = text.chars().last()?;
    let seconds = match unit {
        's' => 1,
        'm' => 60,
        'h' => 3_600,
        'd' => 86_400,
        _ => return None,
    };
    let number: u64 = text.strip_suffix(unit)?.parse().ok()?;
    SystemTime::now().checked_sub(Duration::from_secs(number.checked_mul(seconds)?))
}

/// Parses `YYYY-MM-DD` or `YYYY-MM`, with an optional `Z` or offset.
fn period(text: &str) -> Option<When> {
    let (date, offset) = split_offset(text)?;
    let number = |part: &str, digits: usize| -> Option<u16> {
        let is_number = part.len() == digits && part.bytes().all(|byte| byte.is_ascii_digit());
        if is_number { part.parse().ok() } else { None }
    };
    let day = |year: &str, month: &str, day: &str| {
        let year = number(year, 4)?.into();
        NaiveDate::from_ymd_opt(year, number(month, 2)?.into(), number(day, 2)?.into())
    };
    let (first, next) = match date.split('-').collect::<Vec<_>>()[..] {
        [year, month] => {
            let first = day(year, month, "01")?;
            (first, first.checked_add_months(Months::new(1))?)
        }
        [year, month, day_of_month] => {
            let first = day(year, month, day_of_month)?;
            (first, first.checked_add_days(Days::new(1))?)
        }
        _ => return None,
    };

    let midnight = |date: NaiveDate| {
        let time = date.and_time(NaiveTime::MIN).and_local_timezone(offset);
        time.single().map(SystemTime::from)
    };
    Some(When::Period {
        start: midnight(first)?,
        end: midnight(next)?,
    })
}

/// Splits off a trailing `Z` or `+HH:MM`. Without either, the offset is that of UTC.
fn split_offset(text: &str) -> Option<(&str, FixedOffset)> {
    if !text.contains(':') {
        let date = text.strip_suffix('Z').unwrap_or(text);
        return Some((date, FixedOffset::east_opt(0)?));
    }
    let (date, offset) = text.split_at_checked(text.len().checked_sub("+01:00".len())?)?;
    Some((date, offset.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn time(text: &str) -> Result<Place, InvalidTime> {
        let time = DateTime::parse_from_rfc3339(text).expect("a valid time");
        Ok(Place::Time(time.into()))
    }

    #[test]
    fn a_day_or_month_is_included_by_both_bounds() {
        assert_eq!(since("2024-01-01"), time("2023-12-31T23:59:59.9999999Z"));
        assert_eq!(until("2024-01-31"), time("2024-01-31T23:59:59.9999999Z"));
        assert_eq!(since("2024-02"), until("2024-01-31Z"));
        assert_eq!(at("2024-02"), time("2024-02-29T23:59:59.9999999Z"));
        assert_eq!(since("1970-01-01"), Ok(Place::Position(0)));
    }

    #[test]
    fn a_day_can_have_an_offset() {
        assert_eq!(
            since("2024-01-01+01:00"),
            time("2023-12-31T22:59:59.9999999Z")
        );
        assert_eq!(until("2024-01-05:00"), time("2024-02-01T04:59:59.9999999Z"));
    }

    #[test]
    fn a_time_includes_the_events_that_are_displayed_with_it() {
        let noon = time("2024-02-29T12:00:00.0000009Z");
        assert_eq!(at("2024-02-29T12:00:00Z"), noon);
        assert_eq!(at("2024-02-29 13:00+01:00"), noon);
        let exact = "2024-02-29T12:00:00.0000071Z";
        assert_eq!(at(exact), time(exact));
    }

    #[test]
    fn a_number_is_a_position_and_a_number_with_a_unit_is_an_age() {
        assert_eq!(at("2024"), Ok(Place::Position(2024)));
        let earliest = SystemTime::now() - Duration::from_secs(7_200);
        let Ok(Place::Time(then)) = at("2h") else {
            panic!("an age is a time")
        };
        let latest = SystemTime::now() - Duration::from_secs(7_200);
        assert!((earliest..=latest).contains(&then));
    }

    #[test]
    fn only_a_bound_can_be_in_the_future() {
        assert_eq!(at("9000-01-01T00:00:00Z"), Err(InvalidTime::Future));
        assert!(until("9000-01").is_ok());
    }

    #[test]
    fn anything_else_is_rejected() {
        for text in [
            "",
            "2026-01-31T12:00:00",
            "2026-01-31T12:00",
            "2026-01-31 12:00",
            "2026-02-30",
            "2026-13",
            "2026-1-1",
            "31-01-2026",
            "2026-01-31+1:00",
            "2026-01-31+99:00",
            "ü:üüü",
            "yesterday",
            "h",
            "-1h",
            "2w",
            "99999999999999999999d",
        ] {
            assert_eq!(since(text), Err(InvalidTime::Syntax), "{text}");
        }
    }
}
