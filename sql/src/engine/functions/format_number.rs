//! `to_char` for numbers, with patterns such as `FM$9,990.00` and `990.9%`.

use super::{Arguments, Registry};
use crate::engine::error::{Error, Result, excerpt};
use crate::engine::types::Type::{self, Float8, Int4, Int8, Text};
use crate::engine::types::{Rounding, Value, cast};

const PATTERN_BYTES_MAX: usize = 100;

pub(super) fn register(r: &mut Registry) {
    for ty in [Int4, Int8, Type::Numeric] {
        r.scalar("to_char", &[ty, Text], Text, to_char);
    }
    r.reject("to_char", &[Float8, Text], "Cast the argument to numeric.");
}

/// The parts of a pattern.
struct Pattern<'a> {
    /// False with `FM`.
    is_padded: bool,
    prefix: &'a str,
    /// `9`, `0` and commas. It starts and ends with a digit.
    whole: &'a str,
    /// `9` and `0`. Empty if there is no decimal point.
    fraction: &'a str,
    suffix: &'a str,
}

impl<'a> Pattern<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let unpadded = text.strip_prefix("FM").or_else(|| text.strip_prefix("fm"));
        let rest = unpadded.unwrap_or(text);
        let (prefix, rest) = rest.split_at(usize::from(rest.starts_with('$')));
        let (rest, suffix) = rest.split_at(rest.len() - usize::from(rest.ends_with('%')));
        let point = rest.split_once(['.', 'D']);
        let (whole, fraction) = point.unwrap_or((rest, ""));

        let are_digits =
            |part: &str| !part.is_empty() && part.chars().all(|digit| matches!(digit, '0' | '9'));
        let is_valid =
            whole.split([',', 'G']).all(are_digits) && (point.is_none() || are_digits(fraction));
        if !is_valid || text.len() > PATTERN_BYTES_MAX {
            return None;
        }
        Some(Pattern {
            is_padded: unpadded.is_none(),
            prefix,
            whole,
            fraction,
            suffix,
        })
    }
}

fn to_char(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let pattern = Pattern::parse(arguments[1].str()).ok_or_else(|| {
        Error::unsupported(format!(
            "the to_char pattern \"{}\"",
            excerpt(arguments[1].str())
        ))
        .with_hint("Use 9, 0, commas and a decimal point, as in FM9,990.00.")
    })?;
    let places = pattern.whole.replace([',', 'G'], "");

    // Round the number. If it does not fit, all digits are `#`.
    let number = cast::apply(arguments[0].view(), Type::Numeric, arguments.context.zone())?;
    let rounded = number
        .numeric()
        .round(pattern.fraction.len() as i64, Rounding::HalfAwayFromZero)?;
    let mut digits = rounded.abs().to_string();
    if digits.find('.').unwrap_or(digits.len()) > places.len() {
        digits = format!(
            "{}.{}",
            "#".repeat(places.len()),
            "#".repeat(pattern.fraction.len())
        );
    }
    let (mut whole, mut fraction) = digits.split_once('.').unwrap_or((&digits, ""));

    // Drop the zeros for which the pattern has a 9.
    if !pattern.is_padded {
        let required = pattern.fraction.trim_end_matches('9').len();
        fraction = &fraction[..fraction.trim_end_matches('0').len().max(required)];
    }
    if whole == "0" && !fraction.is_empty() {
        whole = "";
    }
    let mut whole = format!(
        "{whole:0>width$}",
        width = places.trim_start_matches('9').len()
    );

    // Insert the commas that have a digit before them, from the right.
    for (distance, symbol) in pattern.whole.chars().rev().enumerate() {
        if matches!(symbol, ',' | 'G') && whole.len() > distance {
            whole.insert(whole.len() - distance, ',');
        }
    }
    if rounded.signum() < 0 {
        whole.insert(0, '-');
    }

    // Padding leaves room for a sign.
    let width = if pattern.is_padded {
        pattern.whole.len() + 1
    } else {
        0
    };
    let point = if pattern.fraction.is_empty() { "" } else { "." };
    let Pattern { prefix, suffix, .. } = pattern;
    Ok(Value::text(format!(
        "{prefix}{whole:>width$}{point}{fraction}{suffix}"
    )))
}
