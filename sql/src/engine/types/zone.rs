//! Time zones, with PostgreSQL's names and its rules for local times that are skipped or repeated.

use chrono::{DateTime, Datelike, NaiveDate, NaiveDateTime, Offset, TimeZone};
use chrono_tz::{TZ_VARIANTS, Tz};

use super::datetime::{DAY, SECOND, parse_offset};
use crate::engine::error::{Error, Result, code, excerpt};

/// The last year for which the time zone library has transitions.
const LAST_YEAR_WITH_RULES: i32 = 2099;

/// A time zone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Zone {
    Named(Tz),
    /// Seconds east of UTC.
    Fixed(i32),
}

impl Default for Zone {
    fn default() -> Self {
        Zone::Named(Tz::UTC)
    }
}

impl Zone {
    /// Parses the value of the setting `TimeZone`. A plain number is hours east of UTC.
    pub(crate) fn parse(name: &str) -> Result<Zone> {
        match name.parse::<f64>() {
            Ok(hours) if hours.abs() < 16.0 => Ok(Zone::Fixed((hours * 3600.0) as i32)),
            _ => Zone::named(name)
                .or_else(|| Zone::posix(name))
                .ok_or_else(|| unknown(name)),
        }
    }

    /// Parses an interval such as `+02:00`. Unlike in the name of a zone, a positive one is east of UTC.
    pub(crate) fn from_interval(text: &str) -> Result<Zone> {
        let is_hours_and_minutes = text.matches(':').count() == 1;
        match parse_offset(text) {
            Some(east) if is_hours_and_minutes => Ok(Zone::Fixed(east)),
            _ => Err(Error::unsupported("this interval as a time zone")
                .with_hint("Write a sign, hours and minutes, such as '+02:00'.")),
        }
    }

    /// Parses the operand of `AT TIME ZONE`.
    pub(crate) fn parse_operand(name: &str) -> Result<Zone> {
        Zone::unambiguous(name)
            .or_else(|| Zone::posix(name))
            .ok_or_else(|| unknown(name))
    }

    /// Finds an abbreviation, or else a name of the IANA database. In values PostgreSQL takes `CET`
    /// for the abbreviation, without daylight saving time.
    pub(crate) fn unambiguous(name: &str) -> Option<Zone> {
        let hours_east = match name.to_ascii_uppercase().as_str() {
            "HST" => -10,
            "PST" => -8,
            "PDT" | "MST" => -7,
            "MDT" | "CST" => -6,
            "CDT" | "EST" => -5,
            "EDT" => -4,
            "Z" | "WET" => 0,
            "BST" | "CET" | "MET" => 1,
            "CEST" | "EET" => 2,
            "EEST" => 3,
            "JST" => 9,
            _ => return Zone::named(name),
        };
        Some(Zone::Fixed(hours_east * 3600))
    }

    fn named(name: &str) -> Option<Zone> {
        let exact = name.parse().ok();
        let zone = exact.or_else(|| {
            TZ_VARIANTS
                .iter()
                .copied()
                .find(|zone| zone.name().eq_ignore_ascii_case(name))
        });
        zone.map(Zone::Named)
    }

    /// Parses `UTC+3`, `<+05>-05` or `+03:00`. As in POSIX, a positive offset is west of UTC.
    fn posix(name: &str) -> Option<Zone> {
        let offset = match name.strip_prefix('<') {
            Some(quoted) => quoted.split_once('>')?.1,
            None => name.trim_start_matches(|letter: char| letter.is_ascii_alphabetic()),
        };
        if !offset.contains(':') && offset.len() > "+00".len() {
            return None;
        }
        Some(Zone::Fixed(-parse_offset(offset)?))
    }

    /// Returns a name that [`Zone::parse`] accepts.
    pub(crate) fn name(self) -> String {
        match self {
            Zone::Named(zone) => zone.name().to_owned(),
            Zone::Fixed(east) => {
                let format = super::datetime::format_offset;
                let west = if east == 0 {
                    "-00".to_owned()
                } else {
                    format(-east)
                };
                format!("<{}>{west}", format(east))
            }
        }
    }

    /// True if the offset never changes.
    pub(crate) fn is_constant(self) -> bool {
        matches!(
            self,
            Zone::Fixed(_) | Zone::Named(Tz::UTC | Tz::Etc__UTC | Tz::GMT)
        )
    }

    /// Returns the seconds east of UTC at an instant.
    pub(crate) fn offset_at(self, unix_micros: i64) -> i32 {
        match self {
            Zone::Fixed(east) => east,
            Zone::Named(zone) => zone
                .offset_from_utc_datetime(&with_rules(unix_micros))
                .fix()
                .local_minus_utc(),
        }
    }

    /// Returns the abbreviation at an instant, such as `EDT`.
    pub(crate) fn abbreviation_at(self, unix_micros: i64) -> Option<String> {
        match self {
            Zone::Fixed(_) => None,
            Zone::Named(zone) => Some(
                zone.offset_from_utc_datetime(&with_rules(unix_micros))
                    .to_string(),
            ),
        }
    }

    /// Returns the wall-clock time of an instant.
    pub(crate) fn to_local(self, unix_micros: i64) -> i64 {
        unix_micros + i64::from(self.offset_at(unix_micros)) * SECOND
    }

    /// Returns the instant of a wall-clock time. A time that occurs twice means the later instant. A
    /// time that is skipped has the offset from before the transition.
    pub(crate) fn to_utc(self, local_micros: i64) -> i64 {
        let east = match self {
            Zone::Fixed(east) => east,
            Zone::Named(zone) => match zone
                .offset_from_local_datetime(&with_rules(local_micros))
                .latest()
            {
                Some(offset) => offset.fix().local_minus_utc(),
                None => self.offset_at(local_micros - DAY),
            },
        };
        local_micros - i64::from(east) * SECOND
    }
}

/// Returns the time itself or, in the far future, the same time of a year that has the same calendar
/// and known transitions.
fn with_rules(micros: i64) -> NaiveDateTime {
    let time = DateTime::from_timestamp_micros(micros)
        .unwrap_or_default()
        .naive_utc();
    if time.year() <= LAST_YEAR_WITH_RULES {
        return time;
    }
    let calendar =
        |year| NaiveDate::from_yo_opt(year, 1).map(|day| (day.weekday(), day.leap_year()));
    let mut years = (LAST_YEAR_WITH_RULES - 28..=LAST_YEAR_WITH_RULES).rev();
    let same = years.find(|year| calendar(*year) == calendar(time.year()));
    same.and_then(|year| time.with_year(year)).unwrap_or(time)
}

fn unknown(name: &str) -> Error {
    Error::new(
        code::INVALID_PARAMETER,
        format!("time zone \"{}\" not recognized", excerpt(name)),
    )
    .with_hint("Use a name such as UTC or Europe/Berlin.")
}
