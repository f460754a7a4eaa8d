//! `to_date`, and `to_timestamp` of a string.
//!
//! PostgreSQL guesses when a string does not fit its pattern. Here it must fit exactly.

use super::{Arguments, Registry};
use crate::engine::error::{Error, Result, code, excerpt};
use crate::engine::types::Type::{Date, Text, Timestamptz};
use crate::engine::types::datetime::{self, HOUR, MINUTE, SECOND};
use crate::engine::types::{Value, cast};

/// Each pattern, with its number of digits.
const FIELDS: [(&str, usize); 6] = [
    ("YYYY", 4),
    ("MM", 2),
    ("DD", 2),
    ("HH24", 2),
    ("MI", 2),
    ("SS", 2),
];
const SEPARATORS: [char; 5] = ['-', '/', '.', ':', ' '];

pub(super) fn register(r: &mut Registry) {
    r.scalar("to_date", &[Text, Text], Date, convert);
    r.scalar("to_timestamp", &[Text, Text], Timestamptz, convert);
}

fn convert(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let text = arguments[0].str();
    let pattern = arguments[1].str();
    let Some(local) = read(text, pattern) else {
        let message = format!(
            "cannot read \"{}\" with the pattern \"{}\"",
            excerpt(text),
            excerpt(pattern)
        );
        return Err(Error::new(code::INVALID_DATETIME_FORMAT, message)
            .with_hint("The patterns are YYYY, MM, DD, HH24, MI and SS. The string needs all of their digits."));
    };
    cast::apply(
        Value::Timestamp(local),
        arguments.ty,
        arguments.context.zone(),
    )
}

/// Returns the wall-clock time. The year is required, and no field may be repeated.
fn read(mut text: &str, mut pattern: &str) -> Option<i64> {
    let mut values = [None; FIELDS.len()];
    while let Some(first) = pattern.chars().next() {
        if SEPARATORS.contains(&first) {
            text = text.strip_prefix(first)?;
            pattern = &pattern[1..];
            continue;
        }
        let index = FIELDS.iter().position(|(name, _)| {
            pattern.starts_with(name) || pattern.starts_with(&name.to_ascii_lowercase())
        })?;
        let (name, length) = FIELDS[index];
        let (digits, rest) = text.split_at_checked(length)?;
        if values[index].is_some() || !digits.bytes().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        values[index] = Some(digits.parse::<i64>().ok()?);
        text = rest;
        pattern = &pattern[name.len()..];
    }

    let [year, month, day, clock @ ..] = values;
    let [hour, minute, second] = clock.map(Option::unwrap_or_default);
    if !text.is_empty() || hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    let midnight = datetime::from_fields(year?, month.unwrap_or(1), day.unwrap_or(1))?;
    Some(midnight + hour * HOUR + minute * MINUTE + second * SECOND)
}
