//! Formatting and parsing of timestamps in RFC 3339.

use crate::Timestamp;

const DAY: i64 = 86_400;

/// In UTC with all seven digits of the fraction, so that reading it back gives the same time.
pub fn exact(time: Timestamp) -> String {
    format!(
        "{}.{:07}Z",
        seconds(time),
        time.ticks() % Timestamp::TICKS_PER_SECOND
    )
}

/// In UTC with microseconds; finer digits are cut off.
pub fn micros(time: Timestamp) -> String {
    format!(
        "{}.{:06}Z",
        seconds(time),
        time.ticks() % Timestamp::TICKS_PER_SECOND / 10
    )
}

/// In UTC without punctuation and fractions, for names: `20240229T123456Z`.
pub fn compact(time: Timestamp) -> String {
    format!("{}Z", seconds(time).replace(['-', ':'], ""))
}

/// As `2024-02-29T12:34:56`, without fraction and zone.
fn seconds(time: Timestamp) -> String {
    let seconds = time.ticks() / Timestamp::TICKS_PER_SECOND;
    let days = seconds / 86_400;
    let second = seconds % 86_400;
    let (year, month, day) = civil(days);
    let hour = second / 3_600;
    let minute = second / 60 % 60;
    let second = second % 60;
    format!("{year:04}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}")
}

/// Reads a time such as `2024-02-29T12:34:56.5Z` or `2024-02-29T12:34:56+01:00`. Digits finer than
/// 100 ns are cut off.
pub fn parse(text: &str) -> Option<Timestamp> {
    let ticks = u64::try_from(parse_ticks(text)?).ok()?;
    Some(Timestamp::from_ticks(ticks))
}

/// As [`parse`], for any year from 1 on. Returns ticks of 100 ns since 1970, which are negative before.
///
/// Index keys depend on this function, so a change of what it accepts needs a new cluster version.
pub fn parse_ticks(text: &str) -> Option<i64> {
    let text = text.trim();
    let (date, rest) = text.split_once(['T', 't', ' '])?;
    let zone_at = rest.find(['Z', 'z', '+', '-'])?;
    let (clock, zone) = rest.split_at(zone_at);
    let offset = match zone {
        "Z" | "z" => 0,
        zone => {
            let (hours, minutes) = zone.get(1..)?.split_once(':')?;
            let hours = number(hours, 2)?;
            let minutes = number(minutes, 2)?;
            if hours > 23 || minutes > 59 {
                return None;
            }
            let seconds = hours * 3_600 + minutes * 60;
            if zone.starts_with('-') {
                -seconds
            } else {
                seconds
            }
        }
    };
    let mut date = date.splitn(3, '-');
    let year = number(date.next()?, 4)?;
    let month = number(date.next()?, 2)?;
    let day = number(date.next()?, 2)?;
    let (clock, fraction) = clock.split_once('.').unwrap_or((clock, "0"));
    let mut clock = clock.splitn(3, ':');
    let hour = number(clock.next()?, 2)?;
    let minute = number(clock.next()?, 2)?;
    let second = number(clock.next()?, 2)?;
    let is_date =
        (1..=9999).contains(&year) && (1..=12).contains(&month) && (1..=31).contains(&day);
    if !is_date
        || hour > 23
        || minute > 59
        || second > 60
        || !fraction.bytes().all(|byte| byte.is_ascii_digit())
    {
        return None;
    }
    let day_number = days(year, month, day);
    let is_real = |(_, _, found): (u64, u64, u64)| i64::try_from(found) == Ok(day);
    // The calendar repeats every 400 years, so a date before 1970 is checked 2,000 years later.
    if !u64::try_from(day_number + 5 * 146_097).is_ok_and(|number| is_real(civil(number))) {
        // Such as the 30th of February.
        return None;
    }
    let digits: String = fraction
        .chars()
        .chain(std::iter::repeat('0'))
        .take(7)
        .collect();
    let seconds = day_number * DAY + hour * 3_600 + minute * 60 + second - offset;
    let ticks = seconds * Timestamp::TICKS_PER_SECOND.cast_signed();
    Some(ticks + digits.parse::<i64>().ok()?)
}

fn number(text: &str, digits: usize) -> Option<i64> {
    let is_number = text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { text.parse().ok() } else { None }
}

/// Days from 1970-01-01 to a date of the Gregorian calendar: years begin in March, so
/// that the odd day is the last one, and 400 of them are one era.
fn days(year: i64, month: i64, day: i64) -> i64 {
    let year = if month <= 2 { year - 1 } else { year };
    let era = year / 400;
    let of_era = year % 400;
    let of_year = (153 * ((month + 9) % 12) + 2) / 5 + day - 1;
    era * 146_097 + of_era * 365 + of_era / 4 - of_era / 100 + of_year - 719_468
}

/// The date this many days after 1970-01-01: the other way round.
fn civil(days: u64) -> (u64, u64, u64) {
    let shifted = days + 719_468;
    let era = shifted / 146_097;
    let day_of_era = shifted % 146_097;
    let year_of_era =
        (day_of_era - day_of_era / 1_460 + day_of_era / 36_524 - day_of_era / 146_096) / 365;
    let day_of_year = day_of_era - (365 * year_of_era + year_of_era / 4 - year_of_era / 100);
    let shifted_month = (5 * day_of_year + 2) / 153;
    let day = day_of_year - (153 * shifted_month + 2) / 5 + 1;
    let month = if shifted_month < 10 {
        shifted_month + 3
    } else {
        shifted_month - 9
    };
    (year_of_era + era * 400 + u64::from(month <= 2), month, day)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_time_is_read_as_it_was_written(ticks in 0..2_500_000_000_000_000_000_u64) {
            let ticks = ticks % (8_000 * 366 * 86_400 * Timestamp::TICKS_PER_SECOND);
            let time = Timestamp::from_ticks(ticks);
            prop_assert_eq!(parse(&exact(time)), Some(time));
        }
    }

    #[test]
    fn times_are_read_with_their_zone() {
        let noon = Timestamp::from_ticks(1_709_210_096 * Timestamp::TICKS_PER_SECOND + 5_000_000);
        for text in [
            "2024-02-29T12:34:56.5Z",
            "2024-02-29 14:34:56.50+02:00",
            "2024-02-29t04:04:56.50000009-08:30",
        ] {
            assert_eq!(parse(text), Some(noon), "{text}");
        }
        assert_eq!(compact(noon), "20240229T123456Z");
        for text in [
            "",
            "yesterday",
            "2024-02-29",
            "2024-02-29T12:34Z",
            "2024-02-29T12:34:56",
            "2024-13-01T00:00:00Z",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
    }

    #[test]
    fn a_day_that_does_not_exist_is_rejected() {
        for text in [
            "2026-02-30T00:00:00Z",
            "2026-11-31T00:00:00Z",
            "2025-02-29T00:00:00Z",
            "2026-01-01T00:00:00+99:00",
        ] {
            assert_eq!(parse(text), None, "{text}");
        }
        assert!(parse("2024-02-29T00:00:00Z").is_some());
    }

    #[test]
    fn times_are_written_in_utc() {
        let seconds = |seconds: u64| Timestamp::from_ticks(seconds * Timestamp::TICKS_PER_SECOND);
        assert_eq!(micros(seconds(0)), "1970-01-01T00:00:00.000000Z");
        assert_eq!(micros(seconds(951_782_400)), "2000-02-29T00:00:00.000000Z");
        let fine = Timestamp::from_ticks(1_709_210_096 * Timestamp::TICKS_PER_SECOND + 79);
        assert_eq!(micros(fine), "2024-02-29T12:34:56.000007Z");
        assert_eq!(exact(fine), "2024-02-29T12:34:56.0000079Z");
    }
}
