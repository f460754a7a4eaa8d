//! Arithmetic. Overflow is an error for every type.

use super::{Arguments, Registry, RowSet, Scalar, invalid_parameter};
use crate::engine::error::{Error, Result, code};
use crate::engine::types::Type::{Float4, Float8, Int2, Int4, Int8, Numeric};
use crate::engine::types::cast::integer;
use crate::engine::types::{self, Rounding, Value, float};

const USE_FLOAT: &str = "Cast the argument to double precision.";

const RADIANS_PER_DEGREE: f64 = std::f64::consts::PI / 180.0;

pub(super) fn register(registry: &mut Registry) {
    register_integers(registry);
    register_numeric_operators(registry);
    register_numeric_functions(registry);
    register_reals(registry);
    register_float_operators(registry);
    register_float_functions(registry);
    register_angles(registry);
}

fn register_integers(r: &mut Registry) {
    for ty in [Int2, Int4, Int8] {
        r.scalar("+", &[ty, ty], ty, |a| {
            integer(a[0].int().checked_add(a[1].int()), a.ty)
        });
        r.scalar("-", &[ty, ty], ty, |a| {
            integer(a[0].int().checked_sub(a[1].int()), a.ty)
        });
        r.scalar("*", &[ty, ty], ty, |a| {
            integer(a[0].int().checked_mul(a[1].int()), a.ty)
        });
        r.scalar("/", &[ty, ty], ty, |a| {
            integer(a[0].int().checked_div(divisor(a)?), a.ty)
        });
        for name in ["%", "mod"] {
            r.scalar(name, &[ty, ty], ty, |a| {
                Ok(Value::Int(a[0].int().wrapping_rem(divisor(a)?)))
            });
        }
        r.scalar("&", &[ty, ty], ty, |a| {
            Ok(Value::Int(a[0].int() & a[1].int()))
        });
        r.scalar("|", &[ty, ty], ty, |a| {
            Ok(Value::Int(a[0].int() | a[1].int()))
        });
        r.scalar(">>", &[ty, Int4], ty, shift_right);
        r.scalar("+", &[ty], ty, |a| Ok(a[0].to_static()));
        r.scalar("-", &[ty], ty, |a| integer(a[0].int().checked_neg(), a.ty));
        r.scalar("abs", &[ty], ty, |a| {
            integer(a[0].int().checked_abs(), a.ty)
        });
    }
    for ty in [Int4, Int8] {
        r.set("generate_series", &[ty, ty], ty, integer_series);
        r.set("generate_series", &[ty, ty, ty], ty, integer_series);
    }
}

fn register_numeric_operators(r: &mut Registry) {
    let binary: [(&str, Scalar); 10] = [
        ("+", |a| numeric(a[0].numeric().add(a[1].numeric()))),
        ("-", |a| numeric(a[0].numeric().subtract(a[1].numeric()))),
        ("*", |a| numeric(a[0].numeric().multiply(a[1].numeric()))),
        ("/", |a| numeric(a[0].numeric().divide(a[1].numeric()))),
        ("%", |a| numeric(a[0].numeric().remainder(a[1].numeric()))),
        ("mod", |a| numeric(a[0].numeric().remainder(a[1].numeric()))),
        ("div", |a| {
            numeric(
                a[0].numeric()
                    .divide_at(a[1].numeric(), 0, Rounding::TowardZero),
            )
        }),
        ("^", |a| numeric(a[0].numeric().power(a[1].numeric()))),
        ("power", |a| numeric(a[0].numeric().power(a[1].numeric()))),
        ("pow", |a| numeric(a[0].numeric().power(a[1].numeric()))),
    ];
    for (name, body) in binary {
        r.scalar(name, &[Numeric, Numeric], Numeric, body);
    }
}

fn register_numeric_functions(r: &mut Registry) {
    let unary: [(&str, Scalar); 8] = [
        ("+", |a| Ok(a[0].to_static())),
        ("-", |a| Ok(Value::Numeric(a[0].numeric().negate()))),
        ("abs", |a| Ok(Value::Numeric(a[0].numeric().abs()))),
        ("sign", |a| {
            Ok(Value::Numeric(a[0].numeric().signum().into()))
        }),
        ("sqrt", |a| numeric(a[0].numeric().sqrt())),
        ("floor", |a| round(a, Rounding::Floor)),
        ("ceil", |a| round(a, Rounding::Ceiling)),
        ("ceiling", |a| round(a, Rounding::Ceiling)),
    ];
    for (name, body) in unary {
        r.scalar(name, &[Numeric], Numeric, body);
    }
    for parameters in [&[Numeric][..], &[Numeric, Int4]] {
        r.scalar("round", parameters, Numeric, |a| {
            round(a, Rounding::HalfAwayFromZero)
        });
        r.scalar("trunc", parameters, Numeric, |a| {
            round(a, Rounding::TowardZero)
        });
    }
    r.scalar(
        "width_bucket",
        &[Numeric, Numeric, Numeric, Int4],
        Int4,
        width_bucket,
    );
    for name in ["exp", "ln", "log", "log10"] {
        r.reject(name, &[Numeric], USE_FLOAT);
    }
}

/// Only these operations return a `real`, and only if all operands are. A double has enough bits that
/// rounding its result again gives the nearest `real`.
fn register_reals(r: &mut Registry) {
    let binary: [(&str, Scalar); 4] = [
        ("+", |a| float::narrow(a[0].float() + a[1].float())),
        ("-", |a| float::narrow(a[0].float() - a[1].float())),
        ("*", |a| float::narrow(a[0].float() * a[1].float())),
        ("/", |a| float::narrow(divide_floats(a)?.float())),
    ];
    for (name, body) in binary {
        r.scalar(name, &[Float4, Float4], Float4, body);
    }
    r.scalar("+", &[Float4], Float4, |a| Ok(a[0].to_static()));
    r.scalar("-", &[Float4], Float4, |a| float::narrow(-a[0].float()));
    r.scalar("abs", &[Float4], Float4, |a| {
        float::narrow(a[0].float().abs())
    });
}

fn register_float_operators(r: &mut Registry) {
    let binary: [(&str, Scalar); 4] = [
        ("+", |a| finite(a, a[0].float() + a[1].float())),
        ("-", |a| finite(a, a[0].float() - a[1].float())),
        ("*", |a| nonzero(a, a[0].float() * a[1].float())),
        ("/", divide_floats),
    ];
    for (name, body) in binary {
        // The mixed overloads make `real + integer` a double, as in PostgreSQL.
        for parameters in [[Float8, Float8], [Float4, Float8], [Float8, Float4]] {
            r.scalar(name, &parameters, Float8, body);
        }
    }
    for name in ["^", "power", "pow"] {
        r.scalar(name, &[Float8, Float8], Float8, power);
    }
}

fn register_float_functions(r: &mut Registry) {
    let unary: [(&str, Scalar); 14] = [
        ("+", |a| Ok(a[0].to_static())),
        ("-", |a| Ok(Value::Float(-a[0].float()))),
        ("abs", |a| Ok(Value::Float(a[0].float().abs()))),
        ("sign", |a| {
            Ok(Value::Float(f64::from(
                i8::from(a[0].float() > 0.0) - i8::from(a[0].float() < 0.0),
            )))
        }),
        ("floor", |a| Ok(Value::Float(a[0].float().floor()))),
        ("ceil", |a| Ok(Value::Float(a[0].float().ceil()))),
        ("ceiling", |a| Ok(Value::Float(a[0].float().ceil()))),
        ("round", |a| {
            Ok(Value::Float(a[0].float().round_ties_even()))
        }),
        ("trunc", |a| Ok(Value::Float(a[0].float().trunc()))),
        ("sqrt", square_root),
        ("exp", |a| nonzero(a, a[0].float().exp())),
        ("ln", |a| logarithm(a, f64::ln)),
        ("log", |a| logarithm(a, f64::log10)),
        ("log10", |a| logarithm(a, f64::log10)),
    ];
    for (name, body) in unary {
        r.scalar(name, &[Float8], Float8, body);
    }
    r.scalar(
        "width_bucket",
        &[Float8, Float8, Float8, Int4],
        Int4,
        width_bucket,
    );
    r.scalar("pi", &[], Float8, |_| {
        Ok(Value::Float(std::f64::consts::PI))
    });
    r.scalar("random", &[], Float8, |_| Ok(Value::Float(rand::random())))
        .is_volatile = true;
}

fn register_angles(r: &mut Registry) {
    let trigonometric: [(&str, Scalar); 8] = [
        ("sin", |a| in_domain(a, a[0].float().sin())),
        ("cos", |a| in_domain(a, a[0].float().cos())),
        ("tan", |a| in_domain(a, a[0].float().tan())),
        ("asin", |a| in_domain(a, a[0].float().asin())),
        ("acos", |a| in_domain(a, a[0].float().acos())),
        ("atan", |a| in_domain(a, a[0].float().atan())),
        ("radians", |a| nonzero(a, a[0].float() * RADIANS_PER_DEGREE)),
        ("degrees", |a| nonzero(a, a[0].float() / RADIANS_PER_DEGREE)),
    ];
    for (name, body) in trigonometric {
        r.scalar(name, &[Float8], Float8, body);
    }
    r.scalar("atan2", &[Float8, Float8], Float8, |a| {
        Ok(Value::Float(a[0].float().atan2(a[1].float())))
    });
}

/// PostgreSQL leaves the result to the processor if the count is negative, or not below the width.
fn shift_right(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let width = if arguments.ty == Int8 { 64 } else { 32 };
    let count = arguments[1].int();
    if !(0..width).contains(&count) {
        return Err(Error::unsupported(format!("a shift by {count} bits")));
    }
    Ok(Value::Int(arguments[0].int() >> count))
}

fn divisor(arguments: &Arguments<'_>) -> Result<i64> {
    match arguments[1].int() {
        0 => Err(Error::division_by_zero()),
        divisor => Ok(divisor),
    }
}

fn integer_series(arguments: &Arguments<'_>) -> Result<RowSet> {
    let stop = arguments[1].int();
    let step = arguments.get(2).map_or(1, Value::int);
    if step == 0 {
        return Err(invalid_parameter("step size cannot equal zero"));
    }
    let numbers = std::iter::successors(Some(arguments[0].int()), move |number| {
        number.checked_add(step)
    });
    let numbers = numbers.take_while(move |number| {
        if step > 0 {
            *number <= stop
        } else {
            *number >= stop
        }
    });
    Ok(Box::new(numbers.map(|number| vec![Value::Int(number)])))
}

fn numeric(result: Result<types::Numeric>) -> Result<Value<'static>> {
    result.map(Value::Numeric)
}

fn round(arguments: &Arguments<'_>, rounding: Rounding) -> Result<Value<'static>> {
    let scale = arguments.get(1).map_or(0, Value::int);
    numeric(arguments[0].numeric().round(scale, rounding))
}

/// Rejects an infinite result of finite arguments.
pub(crate) fn finite(arguments: &[Value<'_>], result: f64) -> Result<Value<'static>> {
    if result.is_infinite()
        && arguments
            .iter()
            .all(|argument| argument.float().is_finite())
    {
        return Err(float::overflow());
    }
    Ok(Value::Float(result))
}

/// Also rejects a result that is zero only because it is too small.
fn nonzero(arguments: &[Value<'_>], result: f64) -> Result<Value<'static>> {
    if result == 0.0
        && arguments
            .iter()
            .all(|argument| argument.float().is_finite() && argument.float() != 0.0)
    {
        return Err(float::underflow());
    }
    finite(arguments, result)
}

fn divide_floats(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let dividend = arguments[0].float();
    let divisor = arguments[1].float();
    if divisor == 0.0 && !dividend.is_nan() {
        return Err(Error::division_by_zero());
    }
    nonzero(arguments, dividend / divisor)
}

fn power(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let base = arguments[0].float();
    let exponent = arguments[1].float();
    if base == 0.0 && exponent < 0.0 {
        return Err(Error::new(
            code::INVALID_POWER,
            "zero raised to a negative power is undefined",
        ));
    }
    if base < 0.0 && exponent.fract().abs() > 0.0 {
        return Err(Error::new(
            code::INVALID_POWER,
            "a negative number has no real power with this exponent",
        ));
    }
    nonzero(arguments, base.powf(exponent))
}

fn square_root(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    if arguments[0].float() < 0.0 {
        return Err(Error::new(
            code::INVALID_POWER,
            "cannot take square root of a negative number",
        ));
    }
    Ok(Value::Float(arguments[0].float().sqrt()))
}

fn logarithm(arguments: &Arguments<'_>, logarithm: fn(f64) -> f64) -> Result<Value<'static>> {
    if arguments[0].float() <= 0.0 {
        return Err(Error::new(
            code::INVALID_LOGARITHM,
            "cannot take logarithm of zero or of a negative number",
        ));
    }
    Ok(Value::Float(logarithm(arguments[0].float())))
}

/// Rejects the result for an argument outside of a function's domain.
fn in_domain(arguments: &Arguments<'_>, result: f64) -> Result<Value<'static>> {
    if result.is_nan() && !arguments[0].float().is_nan() {
        return Err(Error::new(code::OUT_OF_RANGE, "input is out of range"));
    }
    Ok(Value::Float(result))
}

/// Returns the number of a value's bucket in a histogram. 0 is for values below the lower bound.
fn width_bucket(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let [value, low, high, count] = arguments.values else {
        unreachable!("it has four parameters")
    };
    let count = count.int();
    let is_finite =
        |operand: &Value<'_>| !matches!(operand, Value::Float(number) if !number.is_finite());
    if count <= 0 || low.compare(high).is_ge() || !arguments.iter().all(is_finite) {
        return Err(invalid_parameter(
            "width_bucket needs finite numbers, ascending bounds and a positive count",
        ));
    }
    let bucket = match value {
        _ if value.compare(low).is_lt() => Some(0),
        _ if value.compare(high).is_ge() => Some(count + 1),
        Value::Float(number) => {
            let place = count as f64 * (number - low.float()) / (high.float() - low.float());
            if place.is_finite() {
                Some((place + 1.0) as i64)
            } else {
                None
            }
        }
        _ => {
            let width = high.numeric().subtract(low.numeric())?;
            let scaled = value
                .numeric()
                .subtract(low.numeric())?
                .multiply(&count.into())?;
            let place = scaled.divide(&width)?.round(0, Rounding::Floor)?;
            place.to_int().map(|place| (place + 1).min(count))
        }
    };
    integer(bucket, Int4)
}
