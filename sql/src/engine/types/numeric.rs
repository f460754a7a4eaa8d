//! PostgreSQL's `numeric`: exact decimals, each with its own number of fractional digits.
//!
//! Arrow's decimals have one scale per column and at most 76 digits, so they cannot represent what
//! `(data->>'total')::numeric` returns. NaN and the infinities are not supported.

use std::cmp::Ordering;
use std::fmt;

use num_bigint::{BigInt, Sign};

use super::Type;
use super::cast::invalid_input;
use crate::engine::error::{Error, Result, code};

/// PostgreSQL's limits for the digits before and after the decimal point.
const INTEGER_DIGITS_MAX: i64 = 131_072;
const SCALE_MAX: i64 = 16_383;
/// Inexact results have at least this many significant digits, and at most this scale.
const SIGNIFICANT_DIGITS: i64 = 16;
const INEXACT_SCALE_MAX: i64 = 1000;

/// Any number with this many digits fits into an `i64`.
const SHORT_DIGITS_MAX: usize = 18;

/// The number `digits / 10^scale`. `==` distinguishes `1.0` from `1.00`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Numeric {
    digits: BigInt,
    scale: i64,
}

/// What happens to digits that are dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rounding {
    HalfAwayFromZero,
    TowardZero,
    Floor,
    Ceiling,
}

impl From<i64> for Numeric {
    fn from(number: i64) -> Self {
        Numeric::scaled(number.into(), 0)
    }
}

impl Numeric {
    pub(crate) fn scaled(digits: i128, scale: u8) -> Self {
        Numeric {
            digits: digits.into(),
            scale: scale.into(),
        }
    }

    fn checked(digits: BigInt, scale: i64) -> Result<Self> {
        assert!(scale >= 0);
        let number = Numeric { digits, scale };
        number.check_range()?;
        Ok(number)
    }

    fn check_range(&self) -> Result<()> {
        // A decimal digit has more than three bits, so most numbers need no exact count.
        let may_overflow = self.digits.bits() as i64 > 3 * INTEGER_DIGITS_MAX;
        if self.scale > SCALE_MAX || (may_overflow && self.integer_digits() > INTEGER_DIGITS_MAX) {
            return Err(overflow());
        }
        Ok(())
    }

    /// Parses the text format, which may have a sign, a decimal point and an exponent.
    pub(crate) fn parse(text: &str) -> Result<Self> {
        match Numeric::parse_short(text) {
            Some(number) => Ok(number),
            None => Numeric::parse_any(text),
        }
    }

    /// Parses a plain decimal whose digits fit into 64 bits, in one pass.
    fn parse_short(text: &str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        if unsigned.len() > SHORT_DIGITS_MAX || matches!(unsigned, "" | ".") {
            return None;
        }
        let mut magnitude = 0_i64;
        let mut scale = None;
        for (index, byte) in unsigned.bytes().enumerate() {
            match byte {
                b'0'..=b'9' => magnitude = magnitude * 10 + i64::from(byte - b'0'),
                b'.' if scale.is_none() => scale = Some(unsigned.len() - index - 1),
                _ => return None,
            }
        }
        let digits = if text.starts_with('-') {
            -magnitude
        } else {
            magnitude
        };
        Some(Numeric {
            digits: digits.into(),
            scale: scale.unwrap_or(0) as i64,
        })
    }

    fn parse_any(text: &str) -> Result<Self> {
        let invalid = || invalid_input(Type::Numeric, text);
        let trimmed = text.trim_ascii();
        let unsigned = trimmed.strip_prefix(['-', '+']).unwrap_or(trimmed);
        if ["nan", "inf", "infinity"]
            .iter()
            .any(|name| unsigned.eq_ignore_ascii_case(name))
        {
            return Err(Error::unsupported(format!("the numeric value {trimmed}")));
        }

        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let decimals = [whole, fraction].concat();
        if decimals.is_empty() || !decimals.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(invalid());
        }
        let exponent: i32 = exponent.parse().map_err(|_| invalid())?;
        let scale = fraction.len() as i64 - i64::from(exponent);
        let length = decimals.trim_start_matches('0').len() as i64;
        if scale > SCALE_MAX || length - scale > INTEGER_DIGITS_MAX {
            return Err(overflow());
        }

        let mut digits: BigInt = decimals.parse().map_err(|_| invalid())?;
        if trimmed.starts_with('-') {
            digits = -digits;
        }
        if scale < 0 {
            digits *= power_of_ten(-scale);
        }
        Ok(Numeric {
            digits,
            scale: scale.max(0),
        })
    }

    /// Keeps this number of significant digits, without trailing zeros.
    pub(crate) fn from_float(number: f64, digits: usize) -> Result<Self> {
        let text = format!("{number:.*e}", digits - 1);
        let (mantissa, exponent) = text.split_once('e').unwrap_or((&text, "0"));
        match mantissa.contains('.') {
            true => Numeric::parse(&format!("{}e{exponent}", mantissa.trim_end_matches('0'))),
            false => Numeric::parse(mantissa),
        }
    }

    /// Rounds to an integer. `None` if it does not fit.
    pub(crate) fn to_int(&self) -> Option<i64> {
        let rounded = divide(
            &self.digits,
            &power_of_ten(self.scale),
            Rounding::HalfAwayFromZero,
        );
        i64::try_from(&rounded).ok()
    }

    pub(crate) fn size(&self) -> usize {
        self.digits.bits().div_ceil(8) as usize
    }

    pub(crate) fn signum(&self) -> i64 {
        match self.digits.sign() {
            Sign::Minus => -1,
            Sign::NoSign => 0,
            Sign::Plus => 1,
        }
    }

    /// Returns the n for which 10^(n-1) <= |self| < 10^n. It is not positive below 1.
    pub(crate) fn integer_digits(&self) -> i64 {
        self.digits.magnitude().to_string().len() as i64 - self.scale
    }

    pub(crate) fn negate(&self) -> Self {
        Numeric {
            digits: -&self.digits,
            scale: self.scale,
        }
    }

    pub(crate) fn abs(&self) -> Self {
        if self.signum() < 0 {
            self.negate()
        } else {
            self.clone()
        }
    }

    /// Returns the digits at a scale that is not smaller than its own.
    fn digits_at(&self, scale: i64) -> BigInt {
        match scale - self.scale {
            0 => self.digits.clone(),
            more => &self.digits * power_of_ten(more),
        }
    }

    pub(crate) fn compare(&self, other: &Self) -> Ordering {
        let scale = self.scale.max(other.scale);
        self.digits_at(scale).cmp(&other.digits_at(scale))
    }

    pub(crate) fn add(&self, other: &Self) -> Result<Self> {
        let mut sum = self.clone();
        sum.add_assign(other)?;
        Ok(sum)
    }

    /// Adds in place, so that a running sum is not copied for each row.
    pub(crate) fn add_assign(&mut self, other: &Self) -> Result<()> {
        if self.scale < other.scale {
            self.digits = self.digits_at(other.scale);
            self.scale = other.scale;
        }
        if self.scale == other.scale {
            self.digits += &other.digits;
        } else {
            self.digits += other.digits_at(self.scale);
        }
        self.check_range()
    }

    pub(crate) fn subtract(&self, other: &Self) -> Result<Self> {
        self.add(&other.negate())
    }

    pub(crate) fn multiply(&self, other: &Self) -> Result<Self> {
        Numeric::checked(&self.digits * &other.digits, self.scale + other.scale)
    }

    pub(crate) fn remainder(&self, other: &Self) -> Result<Self> {
        if other.signum() == 0 {
            return Err(Error::division_by_zero());
        }
        let scale = self.scale.max(other.scale);
        Numeric::checked(self.digits_at(scale) % other.digits_at(scale), scale)
    }

    /// Divides with PostgreSQL's number of digits: `1 / 3.0` has 20, and `10 / 3.0` has 16.
    pub(crate) fn divide(&self, other: &Self) -> Result<Self> {
        let (dividend_weight, dividend_group) = self.leading_group();
        let (divisor_weight, divisor_group) = other.leading_group();
        let weight = dividend_weight - divisor_weight - i64::from(dividend_group <= divisor_group);
        let scale = (SIGNIFICANT_DIGITS - 4 * weight)
            .max(self.scale)
            .max(other.scale);
        self.divide_at(
            other,
            scale.min(INEXACT_SCALE_MAX),
            Rounding::HalfAwayFromZero,
        )
    }

    pub(crate) fn divide_at(&self, other: &Self, scale: i64, rounding: Rounding) -> Result<Self> {
        if other.signum() == 0 {
            return Err(Error::division_by_zero());
        }
        let dividend = &self.digits * power_of_ten(other.scale + scale);
        let divisor = &other.digits * power_of_ten(self.scale);
        Numeric::checked(divide(&dividend, &divisor, rounding), scale)
    }

    /// Returns the exponent and the value of the first nonzero digit in base 10,000. PostgreSQL
    /// stores numbers in that base, and derives the scale of inexact results from it.
    fn leading_group(&self) -> (i64, u32) {
        if self.signum() == 0 {
            return (0, 0);
        }
        let decimals = self.digits.magnitude().to_string();
        let exponent = decimals.len() as i64 - self.scale - 1;
        let width = exponent.rem_euclid(4) as usize + 1;
        let padded = decimals.bytes().chain(std::iter::repeat(b'0'));
        let group = padded
            .take(width)
            .fold(0, |group, digit| group * 10 + u32::from(digit - b'0'));
        (exponent.div_euclid(4), group)
    }

    /// Rounds to a number of fractional digits. A negative number rounds to tens, hundreds, etc.
    pub(crate) fn round(&self, scale: i64, rounding: Rounding) -> Result<Self> {
        let scale = scale.clamp(-INTEGER_DIGITS_MAX - 1, SCALE_MAX);
        if scale >= self.scale {
            return Numeric::checked(self.digits_at(scale), scale);
        }
        let digits = divide(&self.digits, &power_of_ten(self.scale - scale), rounding);
        Numeric::checked(digits * power_of_ten((-scale).max(0)), scale.max(0))
    }

    pub(crate) fn sqrt(&self) -> Result<Self> {
        let (weight, _) = self.leading_group();
        let scale = (SIGNIFICANT_DIGITS - (2 * weight + 1)).max(self.scale);
        self.sqrt_at(scale.min(INEXACT_SCALE_MAX))
    }

    /// Returns the square root with as many fractional digits as this number has.
    pub(crate) fn sqrt_keeping_scale(&self) -> Result<Self> {
        self.sqrt_at(self.scale)
    }

    fn sqrt_at(&self, scale: i64) -> Result<Self> {
        if self.signum() < 0 {
            return Err(Error::new(
                code::INVALID_POWER,
                "cannot take square root of a negative number",
            ));
        }
        // One more digit, truncated, decides the rounding.
        let exact_scale = scale.max(self.scale) + 1;
        let root = Numeric {
            digits: self.digits_at(2 * exact_scale).sqrt(),
            scale: exact_scale,
        };
        root.round(scale, Rounding::HalfAwayFromZero)
    }

    pub(crate) fn power(&self, exponent: &Self) -> Result<Self> {
        const EXPONENT_MAX: u32 = 1000;
        let whole = exponent
            .to_int()
            .filter(|whole| Numeric::from(*whole).compare(exponent).is_eq());
        let Some(whole) = whole
            .and_then(|whole| u32::try_from(whole).ok())
            .filter(|whole| *whole <= EXPONENT_MAX)
        else {
            return Err(Error::unsupported(format!(
                "a numeric exponent that is no integer from 0 to {EXPONENT_MAX}"
            ))
            .with_hint("Cast an operand to double precision."));
        };
        if self.digits.bits() as i64 * i64::from(whole) > 4 * INTEGER_DIGITS_MAX {
            return Err(overflow());
        }
        let exact = Numeric {
            digits: self.digits.pow(whole),
            scale: self.scale * i64::from(whole),
        };
        if exact.scale > SCALE_MAX {
            return Err(overflow());
        }
        exact.round(
            self.scale.clamp(SIGNIFICANT_DIGITS, INEXACT_SCALE_MAX),
            Rounding::HalfAwayFromZero,
        )
    }

    /// Appends bytes that sort as the numbers do: the sign, the magnitude, then the digits.
    pub(crate) fn write_key(&self, key: &mut Vec<u8>) {
        key.push((self.signum() + 1) as u8);
        if self.signum() == 0 {
            return;
        }
        let start = key.len();
        let decimals = self.digits.magnitude().to_string();
        let exponent = (decimals.len() as i64 - self.scale) as i32;
        key.extend((exponent ^ i32::MIN).to_be_bytes());
        key.extend(decimals.trim_end_matches('0').bytes());
        key.push(0);
        if self.signum() < 0 {
            for byte in &mut key[start..] {
                *byte = !*byte;
            }
        }
    }
}

impl fmt::Display for Numeric {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.signum() < 0 { "-" } else { "" };
        let scale = self.scale as usize;

        // Most numbers need no allocation.
        if let Ok(magnitude) = u64::try_from(self.digits.magnitude())
            && scale <= SHORT_DIGITS_MAX
        {
            let unit = 10_u64.pow(scale as u32);
            return match scale {
                0 => write!(f, "{sign}{magnitude}"),
                _ => write!(f, "{sign}{}.{:0scale$}", magnitude / unit, magnitude % unit),
            };
        }

        let mut decimals = self.digits.magnitude().to_string();
        if scale == 0 {
            return write!(f, "{sign}{decimals}");
        }
        decimals.insert_str(0, &"0".repeat((scale + 1).saturating_sub(decimals.len())));
        let (whole, fraction) = decimals.split_at(decimals.len() - scale);
        write!(f, "{sign}{whole}.{fraction}")
    }
}

fn overflow() -> Error {
    Error::new(code::OUT_OF_RANGE, "value overflows numeric format")
}

fn power_of_ten(exponent: i64) -> BigInt {
    let exponent = u32::try_from(exponent).expect("scales are limited");
    match 10_u64.checked_pow(exponent) {
        Some(small) => small.into(),
        None => BigInt::from(10).pow(exponent),
    }
}

fn divide(dividend: &BigInt, divisor: &BigInt, rounding: Rounding) -> BigInt {
    let quotient = dividend / divisor;
    let remainder = dividend % divisor;
    let is_negative = dividend.sign() != divisor.sign();
    let rounds_away = match rounding {
        _ if remainder.sign() == Sign::NoSign => false,
        Rounding::HalfAwayFromZero => remainder.magnitude() * 2_u32 >= *divisor.magnitude(),
        Rounding::TowardZero => false,
        Rounding::Floor => is_negative,
        Rounding::Ceiling => !is_negative,
    };
    match (rounds_away, is_negative) {
        (false, _) => quotient,
        (true, false) => quotient + 1,
        (true, true) => quotient - 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_numbers_are_parsed_like_all_others() {
        let texts = [
            "0",
            "-0.00",
            "007.50",
            ".5",
            "-5.",
            "999999999999999999",
            "9999999999999999999",
            "",
            ".",
            "-",
            "-.",
            "--1",
            "1.2.3",
            "1-",
        ];
        for text in texts {
            assert_eq!(
                Numeric::parse(text).ok(),
                Numeric::parse_any(text).ok(),
                "{text}"
            );
        }
    }
}
