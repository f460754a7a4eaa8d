//! PostgreSQL's `interval`: months, days and microseconds, which are not converted into each other.

use std::fmt;

use chrono::Months;

use super::datetime::{self, DAY, HOUR, MINUTE, SECOND};
use super::{Type, Zone};
use crate::engine::error::{Error, Result, code};

/// Where months must be converted, each has this many days.
const DAYS_PER_MONTH: i64 = 30;

/// A duration. Months and days fit into 32 bits, and the microseconds into 64 bits of nanoseconds,
/// as Arrow requires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Interval {
    pub(crate) months: i64,
    pub(crate) days: i64,
    pub(crate) micros: i64,
}

/// A unit of an interval's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Unit {
    Years,
    Months,
    Days(i64),
    Micros(i64),
}

impl Interval {
    pub(crate) fn new(months: i64, days: i64, micros: i64) -> Result<Self> {
        let fits = i32::try_from(months).is_ok()
            && i32::try_from(days).is_ok()
            && micros.checked_mul(1000).is_some();
        if !fits {
            return Err(out_of_range());
        }
        Ok(Interval {
            months,
            days,
            micros,
        })
    }

    /// Returns the difference of two timestamps, in days of 24 hours.
    pub(crate) fn between(end: i64, start: i64) -> Result<Self> {
        Interval::new(0, (end - start) / DAY, (end - start) % DAY)
    }

    /// Returns the microseconds by which intervals are compared.
    pub(crate) fn span(self) -> i128 {
        i128::from(self.months * DAYS_PER_MONTH + self.days) * i128::from(DAY)
            + i128::from(self.micros)
    }

    pub(crate) fn negate(self) -> Result<Self> {
        Interval::new(-self.months, -self.days, -self.micros)
    }

    pub(crate) fn add(self, other: Self) -> Result<Self> {
        Interval::new(
            self.months + other.months,
            self.days + other.days,
            self.micros + other.micros,
        )
    }

    /// Converts each 24 hours to a day, and gives days and hours the same sign.
    pub(crate) fn justify_hours(self) -> Result<Self> {
        let length = Interval { months: 0, ..self }.span();
        let day = i128::from(DAY);
        Interval::new(self.months, (length / day) as i64, (length % day) as i64)
    }

    /// Also converts each 30 days to a month, and gives all fields the same sign.
    pub(crate) fn justify(self) -> Result<Self> {
        let days = (self.span() / i128::from(DAY)) as i64;
        let micros = (self.span() % i128::from(DAY)) as i64;
        Interval::new(days / DAYS_PER_MONTH, days % DAYS_PER_MONTH, micros)
    }

    /// Multiplies or divides each field. Fractions of months and days move to the smaller fields.
    pub(crate) fn scale(self, apply: impl Fn(f64) -> f64) -> Result<Self> {
        let to_micro = |number: f64| (number * 1e6).round_ties_even() / 1e6;
        let months = apply(self.months as f64);
        let days = apply(self.days as f64);
        let days_of_months = to_micro(months.fract() * DAYS_PER_MONTH as f64);
        let mut seconds =
            to_micro((days.fract() + days_of_months - days_of_months.trunc()) * 86_400.0);

        let days_of_seconds = (seconds / 86_400.0).trunc();
        seconds -= days_of_seconds * 86_400.0;
        let whole_days = days.trunc() + days_of_seconds + days_of_months.trunc();
        let micros = (apply(self.micros as f64) + seconds * 1e6).round_ties_even();
        if !(months + whole_days + micros).is_finite() {
            return Err(out_of_range());
        }
        Interval::new(months as i64, whole_days as i64, micros as i64)
    }

    /// Adds this interval to an instant. Months and days keep the wall-clock time in the zone.
    pub(crate) fn add_to(self, mut micros: i64, zone: Zone) -> Result<i64> {
        if self.months != 0 {
            let local = datetime::civil(zone.to_local(micros))?;
            let months = Months::new(self.months.unsigned_abs() as u32);
            let moved = if self.months > 0 {
                local.checked_add_months(months)
            } else {
                local.checked_sub_months(months)
            };
            let moved = moved
                .ok_or_else(datetime::out_of_range)?
                .and_utc()
                .timestamp_micros();
            micros = zone.to_utc(datetime::checked(moved)?);
        }
        if self.days != 0 {
            let moved = i128::from(zone.to_local(micros)) + i128::from(self.days) * i128::from(DAY);
            micros = zone.to_utc(datetime::checked(moved)?);
        }
        datetime::checked(micros + self.micros)
    }

    /// Parses text such as `1 day 02:00:00`, `1.5h` or `3 weeks ago`.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        Interval::parse_fields(&text.to_ascii_lowercase()).ok_or_else(|| {
            datetime::invalid(text, Type::Interval)
                .with_hint("Use numbers with units, such as 1 day 2 hours.")
        })
    }

    fn parse_fields(text: &str) -> Option<Self> {
        let text = text.trim_ascii();
        let text = text.strip_prefix('@').unwrap_or(text).trim_ascii_start();
        let (mut rest, is_past) = text
            .strip_suffix(" ago")
            .map_or((text, false), |rest| (rest, true));
        let mut total = Interval::default();
        let mut units = Vec::new();

        loop {
            let (part, used) = Interval::take_field(&mut rest, units.is_empty())?;
            if used.iter().any(|unit| units.contains(unit)) {
                return None;
            }
            units.extend(used);
            total = total.add(part).ok()?;
            if rest.is_empty() {
                break;
            }
        }
        if is_past {
            total.negate().ok()
        } else {
            Some(total)
        }
    }

    /// Consumes a field such as `-2 days` or `10:30`. Also returns its units, which no other field may have.
    fn take_field(rest: &mut &str, is_first: bool) -> Option<(Self, Vec<Unit>)> {
        let is_negative = rest.starts_with('-');
        let unsigned = rest.strip_prefix(['+', '-']).unwrap_or(rest);
        let (number, after) = split_while(unsigned, |next| matches!(next, '0'..='9' | '.' | ':'));
        let (name, after) =
            split_while(after.trim_ascii_start(), |next| next.is_ascii_alphabetic());
        *rest = after.trim_ascii_start();

        let (part, units) = if number.contains(':') && name.is_empty() {
            let clock = Interval::new(0, 0, datetime::parse_clock(number)?).ok()?;
            let units = [HOUR, MINUTE, SECOND, 1000, 1].map(Unit::Micros);
            (clock, units.to_vec())
        } else if name.is_empty() && is_first && after.is_empty() {
            // A number on its own counts seconds.
            (Interval::of(number, Unit::Micros(SECOND))?, Vec::new())
        } else {
            let unit = unit(name)?;
            (Interval::of(number, unit)?, vec![unit])
        };
        let signed = if is_negative {
            part.negate().ok()?
        } else {
            part
        };
        Some((signed, units))
    }

    /// Returns a number of units. A fraction moves to the smaller fields.
    fn of(number: &str, unit: Unit) -> Option<Self> {
        let (whole, fraction) = number.split_once('.').unwrap_or((number, "0"));
        let whole: i64 = if whole.is_empty() && number.len() > 1 {
            0
        } else {
            whole.parse().ok()?
        };
        let fraction: f64 = format!("0.{fraction}").parse().ok()?;
        // PostgreSQL rounds exactly half a microsecond down.
        let micros_of = |fraction: f64, unit: i64| (fraction * unit as f64 - 0.5).ceil() as i64;

        let interval = match unit {
            Unit::Years => {
                let months = whole
                    .checked_mul(12)?
                    .checked_add((fraction * 12.0).round_ties_even() as i64)?;
                Interval::new(months, 0, 0)
            }
            Unit::Months => {
                let days = fraction * DAYS_PER_MONTH as f64;
                Interval::new(whole, days as i64, micros_of(days.fract(), DAY))
            }
            Unit::Days(length) => {
                let days = fraction * length as f64;
                Interval::new(
                    0,
                    whole.checked_mul(length)?.checked_add(days as i64)?,
                    micros_of(days.fract(), DAY),
                )
            }
            Unit::Micros(length) => Interval::new(
                0,
                0,
                whole
                    .checked_mul(length)?
                    .checked_add(micros_of(fraction, length))?,
            ),
        };
        interval.ok()
    }
}

fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|next| !belongs(next)).unwrap_or(text.len()))
}

fn unit(name: &str) -> Option<Unit> {
    Some(match name {
        "y" | "yr" | "yrs" | "year" | "years" => Unit::Years,
        "mon" | "mons" | "month" | "months" => Unit::Months,
        "w" | "week" | "weeks" => Unit::Days(7),
        "d" | "day" | "days" => Unit::Days(1),
        "h" | "hr" | "hrs" | "hour" | "hours" => Unit::Micros(HOUR),
        "m" | "min" | "mins" | "minute" | "minutes" => Unit::Micros(MINUTE),
        "s" | "sec" | "secs" | "second" | "seconds" => Unit::Micros(SECOND),
        "ms" | "msec" | "msecs" | "millisecond" | "milliseconds" => Unit::Micros(1000),
        "us" | "usec" | "usecs" | "microsecond" | "microseconds" => Unit::Micros(1),
        _ => return None,
    })
}

fn out_of_range() -> Error {
    Error::new(code::DATETIME_OVERFLOW, "interval out of range")
}

/// The format of `IntervalStyle = postgres`. A positive field after a negative one has a plus sign.
impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = |number: i64, follows_negative: bool| match (number < 0, follows_negative) {
            (true, _) => "-",
            (false, true) => "+",
            (false, false) => "",
        };
        let mut parts = Vec::new();
        let mut follows_negative = false;
        for (number, unit) in [
            (self.months / 12, "year"),
            (self.months % 12, "mon"),
            (self.days, "day"),
        ] {
            if number != 0 {
                let plural = if number == 1 { "" } else { "s" };
                parts.push(format!(
                    "{}{} {unit}{plural}",
                    sign(number, follows_negative),
                    number.abs()
                ));
                follows_negative = number < 0;
            }
        }
        if self.micros != 0 || parts.is_empty() {
            let mut clock = sign(self.micros, follows_negative).to_owned();
            datetime::write_clock(self.micros.abs(), &mut clock);
            parts.push(clock);
        }
        f.write_str(&parts.join(" "))
    }
}
