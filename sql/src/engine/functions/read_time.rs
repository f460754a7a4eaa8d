//! `to_date`, and `to_timestamp` of a string.
//!
//! PostgreSQL guesses when a string does not fit its pattern. Here it must fit: separators must be the
//! same, the year is required, and no field may be given twice. Only the end of the string may be missing.

use std::ops::RangeInclusive;

use chrono::Month;

use super::{Arguments, Registry};
use crate::engine::error::{Error, Result, code, excerpt};
use crate::engine::types::Type::{Date, Text, Timestamptz};
use crate::engine::types::Value;
use crate::engine::types::datetime::{self, DAY, HOUR, MINUTE, SECOND};

/// What a pattern reads.
#[derive(Clone, Copy)]
enum Field {
    Year,
    Month,
    MonthName,
    MonthAbbreviation,
    Day,
    Hour24,
    Hour12,
    Meridiem,
    Minute,
    Second,
    /// A fraction of a second with at most this number of digits.
    Fraction(usize),
    /// A fraction of a second that is rounded to this number of digits.
    RoundedFraction(u32),
    OffsetHour,
    OffsetMinute,
}

/// Each pattern can also be written in upper or lower case. It comes before those that it starts with.
const PATTERNS: [(&str, Field); 22] = [
    ("YYYY", Field::Year),
    ("MM", Field::Month),
    ("Month", Field::MonthName),
    ("Mon", Field::MonthAbbreviation),
    ("DD", Field::Day),
    ("HH24", Field::Hour24),
    ("HH12", Field::Hour12),
    ("HH", Field::Hour12),
    ("AM", Field::Meridiem),
    ("PM", Field::Meridiem),
    ("MI", Field::Minute),
    ("SS", Field::Second),
    ("MS", Field::Fraction(3)),
    ("US", Field::Fraction(MICROSECOND_DIGITS)),
    ("FF1", Field::RoundedFraction(1)),
    ("FF2", Field::RoundedFraction(2)),
    ("FF3", Field::RoundedFraction(3)),
    ("FF4", Field::RoundedFraction(4)),
    ("FF5", Field::RoundedFraction(5)),
    ("FF6", Field::RoundedFraction(6)),
    ("TZH", Field::OffsetHour),
    ("TZM", Field::OffsetMinute),
];
const SEPARATORS: [char; 7] = ['-', '/', '.', ':', ' ', ',', '_'];
const MICROSECOND_DIGITS: usize = 6;

pub(super) fn register(r: &mut Registry) {
    r.scalar("to_date", &[Text, Text], Date, to_date);
    r.scalar("to_timestamp", &[Text, Text], Timestamptz, to_timestamp);
}

fn to_date(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let time = read(arguments[0].str(), arguments[1].str())?;
    Ok(Value::Date(time.local.div_euclid(DAY)))
}

fn to_timestamp(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let time = read(arguments[0].str(), arguments[1].str())?;
    let mut instant = match time.offset {
        Some(offset) => time.local - offset,
        None => arguments.context.zone().to_utc(time.local),
    };
    if let Some(digits) = time.precision {
        instant = datetime::round(instant, digits)?;
    }
    datetime::checked(instant).map(Value::Timestamptz)
}

/// The time that a string denotes.
struct WrittenTime {
    /// Microseconds since 1970 on a wall clock.
    local: i64,
    /// Microseconds east of UTC.
    offset: Option<i64>,
    /// The number of fractional digits to round to.
    precision: Option<u32>,
}

fn read(text: &str, pattern: &str) -> Result<WrittenTime> {
    let time = Fields::read(text, pattern).and_then(|fields| fields.combine());
    time.ok_or_else(|| {
        let message = format!(
            "cannot read \"{}\" with the pattern \"{}\"",
            excerpt(text),
            excerpt(pattern)
        );
        Error::new(code::INVALID_DATETIME_FORMAT, message).with_hint(
            "The string must fit the pattern exactly. The SQL reference lists the patterns.",
        )
    })
}

/// The fields that have been read.
#[derive(Default)]
struct Fields {
    year: Option<i64>,
    month: Option<i64>,
    day: Option<i64>,
    hour24: Option<i64>,
    hour12: Option<i64>,
    /// The hours that `AM` or `PM` adds.
    meridiem: Option<i64>,
    minute: Option<i64>,
    second: Option<i64>,
    micros: Option<i64>,
    precision: Option<u32>,
    offset_hour: Option<i64>,
    offset_minute: Option<i64>,
    is_west: bool,
}

impl Fields {
    fn read(text: &str, mut pattern: &str) -> Option<Fields> {
        let mut fields = Fields::default();
        let mut input = Input(text);
        while !input.0.is_empty() {
            if let Some(literal) = take_literal(&mut pattern) {
                input.0 = input.0.strip_prefix(literal)?;
            } else {
                fields.read_field(take_field(&mut pattern)?, &mut input)?;
            }
        }

        // PostgreSQL rejects some strings that end right before a field.
        let is_at_boundary =
            pattern.is_empty() || pattern.starts_with(SEPARATORS) || pattern.starts_with('"');
        if is_at_boundary { Some(fields) } else { None }
    }

    fn read_field(&mut self, field: Field, input: &mut Input<'_>) -> Option<()> {
        let (slot, value) = match field {
            Field::Year => (&mut self.year, input.digits(4..=4)?.parse().ok()?),
            Field::Month => (&mut self.month, input.number(1..=12)?),
            Field::MonthName => (&mut self.month, input.month(usize::MAX)?),
            Field::MonthAbbreviation => (&mut self.month, input.month(3)?),
            Field::Day => (&mut self.day, input.number(1..=31)?),
            Field::Hour24 => (&mut self.hour24, input.number(0..=23)?),
            Field::Hour12 => (&mut self.hour12, input.number(1..=12)?),
            Field::Meridiem => (&mut self.meridiem, 12 * input.one_of(["AM", "PM"])?),
            Field::Minute => (&mut self.minute, input.number(0..=59)?),
            Field::Second => (&mut self.second, input.number(0..=59)?),
            Field::Fraction(digits) => (&mut self.micros, input.fraction(digits)?),
            Field::RoundedFraction(digits) => {
                self.precision = Some(digits);
                (&mut self.micros, input.fraction(MICROSECOND_DIGITS)?)
            }
            Field::OffsetHour => {
                self.is_west = input.one_of(["+", "-"])? == 1;
                (&mut self.offset_hour, input.number(0..=15)?)
            }
            Field::OffsetMinute => (&mut self.offset_minute, input.number(0..=59)?),
        };
        match slot.replace(value) {
            None => Some(()),
            Some(_) => None,
        }
    }

    fn combine(&self) -> Option<WrittenTime> {
        let midnight =
            datetime::from_fields(self.year?, self.month.unwrap_or(1), self.day.unwrap_or(1))?;
        let hour = match (self.hour24, self.hour12, self.meridiem) {
            (hour, None, None) => hour.unwrap_or(0),
            (None, Some(hour), meridiem) => hour % 12 + meridiem.unwrap_or(0),
            _ => return None,
        };
        let seconds = self.second.unwrap_or(0) * SECOND + self.micros.unwrap_or(0);
        let clock = hour * HOUR + self.minute.unwrap_or(0) * MINUTE + seconds;

        let sign = if self.is_west { -1 } else { 1 };
        let offset = match (self.offset_hour, self.offset_minute) {
            (Some(hour), minute) => Some(sign * (hour * HOUR + minute.unwrap_or(0) * MINUTE)),
            (None, None) => None,
            (None, Some(_)) => return None,
        };
        Some(WrittenTime {
            local: midnight + clock,
            offset,
            precision: self.precision,
        })
    }
}

/// Consumes a separator, or letters in double quotes, at the start of a pattern.
fn take_literal<'a>(pattern: &mut &'a str) -> Option<&'a str> {
    let (literal, rest) = if pattern.starts_with(SEPARATORS) {
        pattern.split_at(1)
    } else {
        pattern
            .strip_prefix('"')?
            .split_once('"')
            .filter(|(quoted, _)| is_word(quoted))?
    };
    *pattern = rest;
    Some(literal)
}

fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphabetic())
}

/// Consumes the field at the start of a pattern.
fn take_field(pattern: &mut &str) -> Option<Field> {
    let (name, field) = PATTERNS
        .iter()
        .find(|(name, _)| starts_with_word(pattern, name))?;
    let (written, rest) = pattern.split_at(name.len());
    let has_one_case =
        !written.contains(char::is_lowercase) || !written.contains(char::is_uppercase);
    *pattern = rest;
    if has_one_case || written == *name {
        Some(*field)
    } else {
        None
    }
}

/// True if the text starts with the word in any case.
pub(super) fn starts_with_word(text: &str, word: &str) -> bool {
    text.get(..word.len())
        .is_some_and(|start| start.eq_ignore_ascii_case(word))
}

/// The part of a string that has not been read yet.
struct Input<'a>(&'a str);

impl<'a> Input<'a> {
    /// Consumes as many digits as possible, within these bounds.
    fn digits(&mut self, lengths: RangeInclusive<usize>) -> Option<&'a str> {
        let length = self
            .0
            .bytes()
            .take(*lengths.end())
            .take_while(u8::is_ascii_digit)
            .count();
        let (digits, rest) = self.0.split_at(length);
        self.0 = rest;
        if lengths.contains(&length) {
            Some(digits)
        } else {
            None
        }
    }

    /// Consumes a number of one or two digits.
    fn number(&mut self, range: RangeInclusive<i64>) -> Option<i64> {
        let number = self.digits(1..=2)?.parse().ok()?;
        if range.contains(&number) {
            Some(number)
        } else {
            None
        }
    }

    /// Consumes the digits after a decimal point, and returns microseconds.
    fn fraction(&mut self, digits_max: usize) -> Option<i64> {
        let digits = self.digits(1..=digits_max)?;
        // PostgreSQL would divide adjacent digits between the fields in another way.
        if self.0.starts_with(|next: char| next.is_ascii_digit()) {
            return None;
        }
        format!("{digits:0<MICROSECOND_DIGITS$}").parse().ok()
    }

    /// Consumes the name of a month, cut to a length, and returns its number.
    fn month(&mut self, length_max: usize) -> Option<i64> {
        let months = std::iter::successors(Some(Month::January), |month| Some(month.succ()));
        let names = months.take(12).map(|month| month.name());
        let index = self.one_of(names.map(|name| &name[..name.len().min(length_max)]))?;
        Some(index + 1)
    }

    /// Consumes one of these words in any case, and returns its index.
    fn one_of(&mut self, words: impl IntoIterator<Item = &'static str>) -> Option<i64> {
        let (index, word) = (0..)
            .zip(words)
            .find(|(_, word)| starts_with_word(self.0, word))?;
        self.0 = &self.0[word.len()..];
        Some(index)
    }
}
