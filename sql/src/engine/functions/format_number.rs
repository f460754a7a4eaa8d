//! `to_char` for numbers, with patterns such as `FM$9,990.00` and `990.9%`.

use super::{Arguments, Registry};
use crate::engine::error::{Error, Result, excerpt};
use crate::engine::types::Type::{self, Float8, Int4, Int8, Text};
use crate::engine::types::{Numeric, Rounding, Value, cast};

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

    /// Returns the digits without a sign. If they do not fit, each is `#`.
    fn digits(&self, rounded: &Numeric) -> String {
        let places = self.whole.matches(['9', '0']).count();
        let digits = rounded.abs().to_string();
        if digits.find('.').unwrap_or(digits.len()) <= places {
            return digits;
        }
        format!("{}.{}", "#".repeat(places), "#".repeat(self.fraction.len()))
    }

    /// With `FM`, drops the trailing zeros for which the pattern has a 9.
    fn trim_fraction<'d>(&self, digits: &'d str) -> &'d str {
        if self.is_padded {
            return digits;
        }
        let required = self.fraction.trim_end_matches('9').len();
        let significant = digits.trim_end_matches('0').len();
        &digits[..significant.max(required)]
    }

    /// Adds the leading zeros, and the commas that have a digit before them.
    fn group(&self, digits: &str) -> String {
        let places = self.whole.replace([',', 'G'], "");
        let width = places.trim_start_matches('9').len();
        let mut grouped = format!("{digits:0>width$}");
        for (distance, symbol) in self.whole.chars().rev().enumerate() {
            if matches!(symbol, ',' | 'G') && grouped.len() > distance {
                grouped.insert(grouped.len() - distance, ',');
            }
        }
        grouped
    }

    /// Prints a number that has as many fractional digits as the pattern.
    fn print(&self, rounded: &Numeric) -> String {
        let digits = self.digits(rounded);
        let (whole, fraction) = digits.split_once('.').unwrap_or((&digits, ""));
        let fraction = self.trim_fraction(fraction);

        // A zero before a fraction is printed only if the pattern asks for it.
        let is_implied = whole == "0" && !fraction.is_empty();
        let mut whole = self.group(if is_implied { "" } else { whole });
        if rounded.signum() < 0 {
            whole.insert(0, '-');
        }

        // Padding leaves room for a sign.
        let width = if self.is_padded {
            self.whole.len() + 1
        } else {
            0
        };
        let point = if self.fraction.is_empty() { "" } else { "." };
        let Pattern { prefix, suffix, .. } = self;
        format!("{prefix}{whole:>width$}{point}{fraction}{suffix}")
    }
}

fn to_char(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let written = arguments[1].str();
    let Some(pattern) = Pattern::parse(written) else {
        let subject = format!("the to_char pattern \"{}\"", excerpt(written));
        return Err(Error::unsupported(subject)
            .with_hint("Use 9, 0, commas and a decimal point, as in FM9,990.00."));
    };
    let number = cast::apply(arguments[0].view(), Type::Numeric, arguments.context.zone())?;
    let scale = pattern.fraction.len() as i64;
    let rounded = number.numeric().round(scale, Rounding::HalfAwayFromZero)?;
    Ok(Value::text(pattern.print(&rounded)))
}
