//! Points in time as people write them.
//!
//! | form | example | [`When::since`] | [`When::starting`] | [`When::until`] |
//! |---|---|---|---|---|
//! | position | `4711` | after that event | with that event | up to that event |
//! | time with a zone | `2026-01-31T12:00:00Z`, `2026-01-31 13:00+01:00` | after that time | at that time | up to that time |
//! | day or month | `2026-01-31`, `2026-01`, `2026-01-31+01:00` | from its start | from its start | up to its end |
//! | age | `90s`, `15m`, `2h`, `3d` | after that time | at that time | up to that time |
//!
//! A day or month is in UTC unless it has an offset. A time before 1970 is the start of the log.

use std::str::FromStr;
use std::time::Duration;

use crate::{Timestamp, rfc3339};

const TICKS_PER_SECOND: i64 = Timestamp::TICKS_PER_SECOND.cast_signed();
const TICKS_PER_DAY: i64 = 86_400 * TICKS_PER_SECOND;

/// The last tick of the year 9999, which is the last that RFC 3339 can express.
const TICKS_MAX: i64 = 253_402_300_800 * TICKS_PER_SECOND - 1;

/// The time by which the clock of a client and that of a node may differ.
const CLOCK_SKEW_SECONDS_MAX: u64 = 60;

/// A parsed point in time, or a day or month. Its meaning depends on the bound that it is used as.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct When(Form);

/// A boundary between two events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Point {
    /// After the event at this position.
    Position(u64),
    /// After all events that were created at this time or before.
    Time(Timestamp),
}

/// The reason why a point in time is rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTime {
    /// It has none of the forms.
    #[error(
        "expected a position (4711), a day or month in UTC (2026-01-31, 2026-01), a timestamp with a time \
         zone (2026-01-31T12:00:00Z, 2026-01-31T13:00:00+01:00), or an age (90s, 15m, 2h, 3d)"
    )]
    Syntax,
    /// See [`check_start`].
    #[error("a subscription, group or connector cannot start at a time in the future")]
    Future,
}

/// Times are ticks since 1970, and are negative before.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Position(u64),
    Time(i64),
    /// A day or a month. The end is exclusive.
    Period {
        start: i64,
        end: i64,
    },
    Age(Duration),
}

impl When {
    /// Returns the point after which a range with this exclusive lower bound starts.
    pub fn since(self, now: Timestamp) -> Point {
        match self.0 {
            Form::Period { .. } => self.starting(now),
            Form::Position(_) | Form::Time(_) | Form::Age(_) => self.until(now),
        }
    }

    /// Returns the point after which a range with this inclusive lower bound starts.
    pub fn starting(self, now: Timestamp) -> Point {
        match self.0 {
            Form::Position(position) => Point::Position(position.saturating_sub(1)),
            Form::Time(start) | Form::Period { start, .. } => after_tick(start - 1),
            Form::Age(age) => after_tick(ticks_ago(age, now).saturating_sub(1)),
        }
    }

    /// Returns the point at which a range with this inclusive upper bound ends. A read as of this
    /// point in time ends there too.
    pub fn until(self, now: Timestamp) -> Point {
        match self.0 {
            Form::Position(position) => Point::Position(position),
            // Times are displayed to the microsecond. An event must be included as of its displayed time.
            Form::Time(time) if time % 10 == 0 => after_tick(time + 9),
            Form::Time(time) => after_tick(time),
            Form::Period { end, .. } => after_tick(end - 1),
            Form::Age(age) => after_tick(ticks_ago(age, now)),
        }
    }
}

impl FromStr for When {
    type Err = InvalidTime;

    fn from_str(text: &str) -> Result<Self, InvalidTime> {
        let text = text.trim();
        let form = whole_number(text)
            .map(Form::Position)
            .or_else(|| parse_duration(text).map(Form::Age))
            .or_else(|| timestamp(text).map(Form::Time))
            .or_else(|| period(text));
        form.map(When).ok_or(InvalidTime::Syntax)
    }
}

/// Checks that a reader that follows the log can start after a time. Its start becomes a position
/// at once, so with a time in the future it would get events from before that time.
///
/// # Errors
/// [`InvalidTime::Future`].
pub fn check_start(time: Timestamp, now: Timestamp) -> Result<(), InvalidTime> {
    if time > now.plus_seconds(CLOCK_SKEW_SECONDS_MAX) {
        return Err(InvalidTime::Future);
    }
    Ok(())
}

/// Parses a whole number of seconds, minutes, hours or days: `90s`, `15m`, `2h` or `3d`.
pub fn parse_duration(text: &str) -> Option<Duration> {
    let unit = text.chars().last()?;
    let unit_seconds = match unit {
        's' => 1,
        'm' => 60,
        'h' => 3_600,
        'd' => 86_400,
        _ => return None,
    };
    let number = whole_number(text.strip_suffix(unit)?)?;
    number.checked_mul(unit_seconds).map(Duration::from_secs)
}

/// Returns the point after all events that were created up to a tick.
fn after_tick(tick: i64) -> Point {
    match u64::try_from(tick.min(TICKS_MAX)) {
        Ok(ticks) => Point::Time(Timestamp::from_ticks(ticks)),
        Err(_) => Point::Position(0),
    }
}

fn ticks_ago(age: Duration, now: Timestamp) -> i64 {
    let now = i64::try_from(now.ticks()).unwrap_or(i64::MAX);
    let age = i64::try_from(age.as_nanos() / 100).unwrap_or(i64::MAX);
    now - age
}

/// Parses digits without a sign.
fn whole_number(text: &str) -> Option<u64> {
    if text.starts_with('+') {
        return None;
    }
    text.parse().ok()
}

/// Parses RFC 3339, in which the seconds may be left out.
fn timestamp(text: &str) -> Option<i64> {
    let (minutes, rest) = text.split_at_checked("2026-01-31T12:00".len())?;
    let seconds = if rest.starts_with(':') { "" } else { ":00" };
    rfc3339::parse_ticks(&format!("{minutes}{seconds}{rest}"))
}

/// Parses `YYYY-MM-DD` or `YYYY-MM`, with an optional `Z` or offset.
fn period(text: &str) -> Option<Form> {
    let (date, zone) = split_zone(text)?;
    let midnight = |day: &str| rfc3339::parse_ticks(&format!("{day}T00:00:00{zone}"));
    if date.len() == "2026-01-31".len() {
        let start = midnight(date)?;
        let end = start + TICKS_PER_DAY;
        return Some(Form::Period { start, end });
    }

    let start = midnight(&format!("{date}-01"))?;
    let last_day = (28..=31)
        .rev()
        .find_map(|day| midnight(&format!("{date}-{day}")))?;
    let end = last_day + TICKS_PER_DAY;
    Some(Form::Period { start, end })
}

/// Splits off a trailing `Z` or `+HH:MM`. Without either, the zone is UTC.
fn split_zone(text: &str) -> Option<(&str, &str)> {
    if !text.contains(':') {
        return Some((text.strip_suffix('Z').unwrap_or(text), "Z"));
    }
    let (date, offset) = text.split_at_checked(text.len().checked_sub("+01:00".len())?)?;
    if !offset.starts_with(['+', '-']) {
        return None;
    }
    Some((date, offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exact(text: &str) -> Timestamp {
        rfc3339::parse(text).expect("a valid time")
    }

    fn now() -> Timestamp {
        exact("2026-01-31T12:00:00Z")
    }

    fn time(text: &str) -> Point {
        Point::Time(exact(text))
    }

    fn when(text: &str) -> When {
        text.parse().expect(text)
    }

    fn since(text: &str) -> Point {
        when(text).since(now())
    }

    fn until(text: &str) -> Point {
        when(text).until(now())
    }

    #[test]
    fn a_day_or_month_is_included_by_both_bounds() {
        assert_eq!(since("2024-01-01"), time("2023-12-31T23:59:59.9999999Z"));
        assert_eq!(until("2024-01-31"), time("2024-01-31T23:59:59.9999999Z"));
        assert_eq!(since("2024-02"), until("2024-01-31Z"));
        assert_eq!(until("2024-02"), time("2024-02-29T23:59:59.9999999Z"));
        assert_eq!(until("2023-12"), time("2023-12-31T23:59:59.9999999Z"));
    }

    #[test]
    fn a_day_can_have_an_offset() {
        let before_midnight = time("2023-12-31T22:59:59.9999999Z");
        assert_eq!(since("2024-01-01+01:00"), before_midnight);
        assert_eq!(until("2024-01-05:00"), time("2024-02-01T04:59:59.9999999Z"));
    }

    #[test]
    fn a_time_includes_the_events_that_are_displayed_with_it() {
        let noon = time("2024-02-29T12:00:00.0000009Z");
        assert_eq!(until("2024-02-29T12:00:00Z"), noon);
        assert_eq!(until("2024-02-29 13:00+01:00"), noon);
        assert_eq!(since("2024-02-29T12:00:00Z"), noon);
        let to_the_tick = "2024-02-29T12:00:00.0000071Z";
        assert_eq!(until(to_the_tick), time(to_the_tick));
    }

    #[test]
    fn a_number_is_a_position_and_a_number_with_a_unit_is_an_age() {
        assert_eq!(until("2024"), Point::Position(2024));
        assert_eq!(until("2h"), time("2026-01-31T10:00:00Z"));
        assert_eq!(since("3d"), time("2026-01-28T12:00:00Z"));
    }

    #[test]
    fn an_inclusive_start_is_just_before_its_event() {
        let starting = |text| when(text).starting(now());
        assert_eq!(starting("7"), Point::Position(6));
        assert_eq!(starting("0"), Point::Position(0));
        assert_eq!(starting("2024-01-01T00:00Z"), since("2024-01"));
        assert_eq!(starting("2024-01"), since("2024-01"));
    }

    #[test]
    fn times_beyond_the_range_of_timestamps_are_its_ends() {
        for text in ["1970-01-01", "1960-01-01T00:00:00Z", "99999999999d"] {
            assert_eq!(since(text), Point::Position(0), "{text}");
        }
        let last = time("9999-12-31T23:59:59.9999999Z");
        assert_eq!(until("9999-12-31-05:00"), last);
    }

    #[test]
    fn a_start_may_be_ahead_only_by_the_skew_of_clocks() {
        assert_eq!(check_start(now().plus_seconds(60), now()), Ok(()));
        let later = now().plus_seconds(61);
        assert_eq!(check_start(later, now()), Err(InvalidTime::Future));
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
            "+1",
            "2w",
            "18446744073709551616",
            "99999999999999999999d",
        ] {
            assert_eq!(text.parse::<When>(), Err(InvalidTime::Syntax), "{text}");
        }
    }
}
