//! The option `scavenge_schedule`: a series of start times.
//!
//! A start time that the cluster has missed by more than an hour is skipped, so that a scavenge meant
//! for the night does not run at noon.

use std::str::FromStr;

const MINUTE: u64 = 60;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;

/// The days of the week, starting with that of 1 January 1970.
const WEEKDAYS: [&str; 7] = [
    "thursday",
    "friday",
    "saturday",
    "sunday",
    "monday",
    "tuesday",
    "wednesday",
];

/// The longest time after its start time at which a scavenge is still started, in seconds.
const LATENESS_MAX: u64 = HOUR;

/// Start times at a fixed interval.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// The seconds between two start times; at least 1.
    period: u64,
    /// The first start time, in Unix seconds; less than `period`.
    offset: u64,
}

/// A string that is not a schedule.
#[derive(Debug, PartialEq, Eq)]
pub struct InvalidSchedule;

impl FromStr for Schedule {
    type Err = InvalidSchedule;

    fn from_str(text: &str) -> Result<Schedule, InvalidSchedule> {
        let text = text.to_ascii_lowercase();
        let (first, second) = text.split_once(' ').ok_or(InvalidSchedule)?;
        if first == "every" {
            let period = parse_interval(second).ok_or(InvalidSchedule)?;
            return Ok(Schedule { period, offset: 0 });
        }

        let time_of_day = parse_time_of_day(second).ok_or(InvalidSchedule)?;
        if first == "daily" {
            return Ok(Schedule {
                period: DAY,
                offset: time_of_day,
            });
        }
        let weekday = (0..).zip(WEEKDAYS).find(|(_, name)| *name == first);
        let (day, _) = weekday.ok_or(InvalidSchedule)?;
        Ok(Schedule {
            period: 7 * DAY,
            offset: day * DAY + time_of_day,
        })
    }
}

/// Parses a number and one of the units `s`, `m`, `h` and `d` into seconds.
fn parse_interval(text: &str) -> Option<u64> {
    let units = [('s', 1), ('m', MINUTE), ('h', HOUR), ('d', DAY)];
    let (number, unit) = units
        .into_iter()
        .find_map(|(suffix, seconds)| Some((text.strip_suffix(suffix)?, seconds)))?;
    let number: u32 = number.parse().ok()?;
    (number > 0).then_some(u64::from(number) * unit)
}

/// Parses `HH:MM` into seconds since midnight.
fn parse_time_of_day(text: &str) -> Option<u64> {
    let (hour, minute) = text.split_once(':')?;
    let hour: u64 = hour.parse().ok()?;
    let minute: u64 = minute.parse().ok()?;
    (hour < 24 && minute < 60).then(|| hour * HOUR + minute * MINUTE)
}

impl Schedule {
    /// Returns the latest start time up to `now`. Both are Unix seconds.
    fn latest(self, now: u64) -> u64 {
        now - now.saturating_sub(self.offset) % self.period
    }

    /// Returns the first start time after `now`.
    pub fn next(self, now: u64) -> u64 {
        self.latest(now) + self.period
    }

    /// Returns the start time whose scavenge is due now. `last_started` is when any scavenge last started.
    pub fn due(self, now: u64, last_started: Option<u64>) -> Option<u64> {
        let start_time = self.latest(now);
        let is_missed = now - start_time > LATENESS_MAX;
        let has_started = last_started >= Some(start_time);
        (!is_missed && !has_started).then_some(start_time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sunday, 27 December 2026, 00:00 UTC.
    const SUNDAY: u64 = 1_798_329_600;

    fn schedule(text: &str) -> Schedule {
        text.parse().expect("a valid schedule")
    }

    #[test]
    fn start_times_are_in_utc() {
        let noon = SUNDAY + 12 * HOUR;
        assert_eq!(
            schedule("daily 03:30").latest(noon),
            SUNDAY + 3 * HOUR + 30 * MINUTE
        );
        assert_eq!(schedule("daily 23:00").latest(noon), SUNDAY - HOUR);
        assert_eq!(schedule("Sunday 03:00").latest(noon), SUNDAY + 3 * HOUR);
        assert_eq!(schedule("monday 00:00").latest(noon), SUNDAY - 6 * DAY);
        assert_eq!(schedule("every 8h").latest(noon), SUNDAY + 8 * HOUR);
    }

    #[test]
    fn a_scavenge_is_due_once_and_only_soon_after_its_start_time() {
        let daily = schedule("daily 03:00");
        let start = SUNDAY + 3 * HOUR;
        assert_eq!(daily.due(start - 1, None), None);
        assert_eq!(daily.due(start, None), Some(start));
        assert_eq!(daily.due(start + HOUR, Some(start - DAY)), Some(start));
        assert_eq!(daily.due(start + HOUR + 1, Some(start - DAY)), None);
        assert_eq!(daily.due(start + MINUTE, Some(start)), None);
    }

    #[test]
    fn other_strings_are_rejected() {
        for text in [
            "",
            "daily",
            "daily 24:00",
            "daily 3",
            "every 0s",
            "every 6",
            "every h",
            "0 3 * * *",
            "sun 03:00",
            "every 99999999999d",
        ] {
            assert_eq!(text.parse::<Schedule>(), Err(InvalidSchedule), "{text}");
        }
    }
}
