//! `real` and `double precision`: their text formats, and the conversion between them.
//!
//! A finite number never becomes infinite, and a nonzero number never becomes zero. Both are errors.

use std::fmt::Write as _;
use std::str::FromStr;

use super::cast::invalid_input;
use super::{Numeric, Type, Value};
use crate::engine::error::{Error, Result, code, excerpt};

/// The number of decimal digits that each type always represents.
pub(super) const REAL_DIGITS: usize = f32::DIGITS as usize;
pub(super) const DOUBLE_DIGITS: usize = f64::DIGITS as usize;

/// The error for a finite result that its type cannot hold.
pub(crate) fn overflow() -> Error {
    Error::new(code::OUT_OF_RANGE, "value out of range: overflow")
}

/// The error for a nonzero result that its type cannot tell from zero.
pub(crate) fn underflow() -> Error {
    Error::new(code::OUT_OF_RANGE, "value out of range: underflow")
}

/// Rounds to the nearest `real`.
pub(crate) fn narrow(number: f64) -> Result<Value<'static>> {
    let rounded = number as f32;
    if rounded.is_infinite() && number.is_finite() {
        return Err(overflow());
    }
    if rounded == 0.0 && number != 0.0 {
        return Err(underflow());
    }
    Ok(Value::Real(rounded))
}

/// Parses a `real` or a `double precision`.
pub(super) fn parse(text: &str, ty: Type) -> Result<Value<'static>> {
    match ty {
        Type::Float4 => parse_as(text, ty).map(Value::Real),
        _ => parse_as(text, ty).map(Value::Float),
    }
}

fn parse_as<F: FromStr + Into<f64> + Copy>(text: &str, ty: Type) -> Result<F> {
    let number: F = text
        .trim_ascii()
        .parse()
        .map_err(|_| invalid_input(ty, text))?;

    // The standard library rounds what is out of range to zero or to infinity.
    let magnitude: f64 = number.into();
    if magnitude == 0.0 || magnitude.is_infinite() {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        if mantissa.contains(|digit| matches!(digit, '1'..='9')) {
            let message = format!("\"{}\" is out of range for type {ty}", excerpt(text));
            return Err(Error::new(code::OUT_OF_RANGE, message));
        }
    }
    Ok(number)
}

/// Appends the shortest digits that identify the number.
pub(super) fn write_double(number: f64, out: &mut String) {
    write_shortest(number, DOUBLE_DIGITS, out);
}

/// Appends the shortest digits that identify the number.
pub(super) fn write_real(number: f32, out: &mut String) {
    // A double keeps all of the nine digits that a real may need.
    let decimal = if number.is_finite() {
        shortest_decimal(number)
            .parse()
            .expect("it was printed as a number")
    } else {
        f64::from(number)
    };
    write_shortest(decimal, REAL_DIGITS, out);
}

/// Uses an exponent for numbers below 0.0001, and for those with more integer digits than given.
fn write_shortest(number: f64, integer_digits_max: usize, out: &mut String) {
    if number.is_nan() {
        return out.push_str("NaN");
    }
    if number.is_infinite() {
        return out.push_str(if number < 0.0 {
            "-Infinity"
        } else {
            "Infinity"
        });
    }
    let scientific = format!("{number:e}");
    let (mantissa, exponent) = scientific
        .split_once('e')
        .expect("the format has an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is an integer");
    let _ = if (-4..integer_digits_max as i32).contains(&exponent) {
        write!(out, "{number}")
    } else {
        write!(out, "{mantissa}e{exponent:+03}")
    };
}

/// Chooses the digits of a finite number as PostgreSQL does. Unlike the standard library, it rounds
/// ties to even, and avoids decimals that lie halfway between two reals.
fn shortest_decimal(number: f32) -> String {
    let shortest = format!("{number:e}");
    let mantissa = shortest.bytes().take_while(|byte| *byte != b'e');
    let mut precision = mantissa.filter(u8::is_ascii_digit).count() - 1;
    let identifies = |decimal: &str| decimal.parse() == Ok(number) && !is_halfway(decimal, number);
    loop {
        let nearest = format!("{number:.precision$e}");
        if identifies(&nearest) {
            return nearest;
        }
        // At a power of two the gap above is wider, so a more distant decimal may do.
        if identifies(&shortest) {
            return shortest;
        }
        precision += 1;
    }
}

/// True if a decimal is as close to a neighbor of the number as to the number.
fn is_halfway(decimal: &str, number: f32) -> bool {
    // Below this, such a decimal has more digits than the number itself.
    const INTEGERS_FROM: f32 = (1 << f32::MANTISSA_DIGITS) as f32;
    if number.abs() < INTEGERS_FROM {
        return false;
    }
    let exact = Numeric::parse(decimal).ok();
    [number.next_down(), number.next_up()]
        .into_iter()
        .any(|neighbor| {
            let middle = f64::from(number).midpoint(neighbor.into());
            Numeric::parse(&format!("{middle:.0}")).ok() == exact
        })
}
