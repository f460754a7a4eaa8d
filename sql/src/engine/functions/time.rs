//! Functions and operators of dates, times and intervals.
//!
//! Most of them serve `timestamp` and `timestamptz` alike: a `timestamp` behaves as an instant in
//! UTC, and a `timestamptz` is seen in the session's time zone.

use std::cmp::Ordering;

use chrono::{Datelike, NaiveDate};

use super::{Arguments, Registry, RowSet, invalid_parameter};
use crate::engine::error::{Error, Result, code, excerpt};
use crate::engine::types::Type::{Date, Float8, Int4, Text, Time, Timestamp, Timestamptz};
use crate::engine::types::datetime::{self, DAY, HOUR, MINUTE, SECOND};
use crate::engine::types::{Interval, Numeric, Type, Value, Zone, cast};

const INTERVAL: Type = Type::Interval;
const NO_ZONE: Zone = Zone::Fixed(0);

pub(super) fn register(registry: &mut Registry) {
    register_timestamp_operators(registry);
    register_date_operators(registry);
    register_time_operators(registry);
    register_interval_operators(registry);
    register_zones(registry);
    register_rounding(registry);
    register_fields(registry);
    register_constructors(registry);
}

fn register_timestamp_operators(r: &mut Registry) {
    for (ty, result) in [
        (Date, Timestamp),
        (Timestamp, Timestamp),
        (Timestamptz, Timestamptz),
    ] {
        r.scalar("+", &[ty, INTERVAL], result, |a| {
            shift(&a[0], a[1].interval(), a)
        });
        r.scalar("+", &[INTERVAL, ty], result, |a| {
            shift(&a[1], a[0].interval(), a)
        });
        r.scalar("-", &[ty, INTERVAL], result, |a| {
            shift(&a[0], a[1].interval().negate()?, a)
        });
    }
    for ty in [Timestamp, Timestamptz] {
        r.scalar("-", &[ty, ty], INTERVAL, |a| {
            Interval::between(a[0].int(), a[1].int()).map(Value::Interval)
        });
    }
}

fn register_date_operators(r: &mut Registry) {
    for parameters in [[Date, Int4], [Int4, Date]] {
        r.scalar("+", &parameters, Date, |a| {
            datetime::checked_days(a[0].int() + a[1].int()).map(Value::Date)
        });
    }
    r.scalar("-", &[Date, Int4], Date, |a| {
        datetime::checked_days(a[0].int() - a[1].int()).map(Value::Date)
    });
    r.scalar("-", &[Date, Date], Int4, |a| {
        Ok(Value::Int(a[0].int() - a[1].int()))
    });
    r.scalar("+", &[Date, Time], Timestamp, |a| {
        Ok(Value::Timestamp(a[0].int() * DAY + a[1].int()))
    });
}

fn register_time_operators(r: &mut Registry) {
    r.scalar("-", &[Time, Time], INTERVAL, |a| {
        Interval::new(0, 0, a[0].int() - a[1].int()).map(Value::Interval)
    });
    r.scalar("+", &[Time, INTERVAL], Time, |a| {
        Ok(Value::Time(
            (a[0].int() + a[1].interval().micros).rem_euclid(DAY),
        ))
    });
    r.scalar("-", &[Time, INTERVAL], Time, |a| {
        Ok(Value::Time(
            (a[0].int() - a[1].interval().micros).rem_euclid(DAY),
        ))
    });
}

fn register_interval_operators(r: &mut Registry) {
    r.scalar("+", &[INTERVAL, INTERVAL], INTERVAL, |a| {
        a[0].interval().add(a[1].interval()).map(Value::Interval)
    });
    r.scalar("-", &[INTERVAL, INTERVAL], INTERVAL, |a| {
        a[0].interval()
            .add(a[1].interval().negate()?)
            .map(Value::Interval)
    });
    r.scalar("-", &[INTERVAL], INTERVAL, |a| {
        a[0].interval().negate().map(Value::Interval)
    });
    r.scalar("*", &[INTERVAL, Float8], INTERVAL, |a| {
        a[0].interval()
            .scale(|field| field * a[1].float())
            .map(Value::Interval)
    });
    r.scalar("*", &[Float8, INTERVAL], INTERVAL, |a| {
        a[1].interval()
            .scale(|field| field * a[0].float())
            .map(Value::Interval)
    });
    r.scalar("/", &[INTERVAL, Float8], INTERVAL, |a| {
        if a[1].float() == 0.0 {
            return Err(Error::division_by_zero());
        }
        a[0].interval()
            .scale(|field| field / a[1].float())
            .map(Value::Interval)
    });
}

fn register_zones(r: &mut Registry) {
    for name in ["now", "transaction_timestamp"] {
        r.scalar(name, &[], Timestamptz, |a| {
            Ok(Value::Timestamptz(a.context.now))
        });
    }
    r.scalar("timezone", &[Text, Timestamptz], Timestamp, |a| {
        datetime::checked(Zone::parse_operand(a[0].str())?.to_local(a[1].int()))
            .map(Value::Timestamp)
    });
    r.scalar("timezone", &[Text, Timestamp], Timestamptz, |a| {
        datetime::checked(Zone::parse_operand(a[0].str())?.to_utc(a[1].int()))
            .map(Value::Timestamptz)
    });
}

fn register_rounding(r: &mut Registry) {
    for ty in [Timestamp, Timestamptz] {
        r.scalar("date_trunc", &[Text, ty], ty, |a| {
            truncate(a, zone_of(&a[1], a))
        });
        r.scalar("date_bin", &[INTERVAL, ty, ty], ty, bin);
    }
    r.scalar("date_trunc", &[Text, Timestamptz, Text], Timestamptz, |a| {
        truncate(a, Zone::parse_operand(a[2].str())?)
    });
    r.scalar("date_trunc", &[Text, INTERVAL], INTERVAL, truncate_interval);
    r.scalar("justify_hours", &[INTERVAL], INTERVAL, |a| {
        a[0].interval().justify_hours().map(Value::Interval)
    });
    r.scalar("justify_interval", &[INTERVAL], INTERVAL, |a| {
        a[0].interval().justify().map(Value::Interval)
    });
}

fn register_fields(r: &mut Registry) {
    for ty in [Date, Time, Timestamp, Timestamptz, INTERVAL] {
        r.scalar("extract", &[Text, ty], Type::Numeric, |a| {
            extract(a).map(Value::Numeric)
        });
        r.scalar("date_part", &[Text, ty], Float8, date_part);
    }
    for ty in [Timestamp, Timestamptz] {
        r.scalar("age", &[ty, ty], INTERVAL, age);
        r.scalar("age", &[ty], INTERVAL, age_today);
    }
    r.reject("age", &[Int4], "Transactions have no ids.");
}

fn register_constructors(r: &mut Registry) {
    let fields = [Int4, Int4, Int4, Int4, Int4, Float8];
    r.scalar("make_timestamp", &fields, Timestamp, make_timestamp);
    r.scalar("make_timestamptz", &fields, Timestamptz, make_timestamp);
    r.scalar("make_date", &[Int4, Int4, Int4], Date, make_date);
    r.scalar("to_timestamp", &[Float8], Timestamptz, from_epoch);
    for ty in [Timestamp, Timestamptz] {
        r.set("generate_series", &[ty, ty, INTERVAL], ty, series);
    }
}

fn make_date(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let [year, month, day] = [0, 1, 2].map(|index| arguments[index].int());
    let midnight = datetime::from_fields(year, month, day).ok_or_else(datetime::out_of_range)?;
    Ok(Value::Date(midnight / DAY))
}

/// Converts seconds since 1970.
fn from_epoch(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    // PostgreSQL counts from 2000, which decides the rounding of the last digit.
    const YEAR_2000: i64 = 946_684_800;
    let since_2000 = ((arguments[0].float() - YEAR_2000 as f64) * 1e6).round_ties_even();
    if since_2000.is_nan() {
        return Err(datetime::out_of_range());
    }
    let since_1970 = (since_2000 as i128).saturating_add((YEAR_2000 * SECOND).into());
    datetime::checked(since_1970).map(Value::Timestamptz)
}

/// Returns the zone in which the fields of a value are seen.
pub(crate) fn zone_of(value: &Value<'_>, arguments: &Arguments<'_>) -> Zone {
    if matches!(value, Value::Timestamptz(_)) {
        arguments.context.zone()
    } else {
        NO_ZONE
    }
}

fn micros_of(value: &Value<'_>) -> i64 {
    if matches!(value, Value::Date(_)) {
        value.int() * DAY
    } else {
        value.int()
    }
}

fn timestamp(micros: i64, ty: Type) -> Value<'static> {
    if ty == Timestamptz {
        Value::Timestamptz(micros)
    } else {
        Value::Timestamp(micros)
    }
}

fn shift(
    start: &Value<'_>,
    interval: Interval,
    arguments: &Arguments<'_>,
) -> Result<Value<'static>> {
    let micros = interval.add_to(micros_of(start), zone_of(start, arguments))?;
    Ok(timestamp(micros, arguments.ty))
}

fn series(arguments: &Arguments<'_>) -> Result<RowSet> {
    let stop = arguments[1].int();
    let step = arguments[2].interval();
    let zone = zone_of(&arguments[0], arguments);
    let ty = arguments.ty;
    let past_stop = step.span().cmp(&0);
    if past_stop == Ordering::Equal {
        return Err(invalid_parameter("step size cannot equal zero"));
    }
    // A step that leaves the supported years has also passed the end.
    let times = std::iter::successors(Some(arguments[0].int()), move |time| {
        step.add_to(*time, zone).ok()
    });
    let times = times.take_while(move |time| time.cmp(&stop) != past_stop);
    Ok(Box::new(times.map(move |time| vec![timestamp(time, ty)])))
}

/// Returns the lower-case singular of a unit.
fn unit_of(unit: &Value<'_>) -> String {
    let mut unit = unit.str().to_ascii_lowercase();
    let plurals = [
        "microseconds",
        "milliseconds",
        "seconds",
        "minutes",
        "hours",
        "days",
        "weeks",
        "months",
        "years",
        "decades",
    ];
    if plurals.contains(&unit.as_str()) {
        unit.pop();
    }
    unit
}

fn unknown_unit(unit: &str) -> Error {
    Error::new(
        code::NOT_SUPPORTED,
        format!("unit \"{}\" is not supported for this type", excerpt(unit)),
    )
}

fn truncate(arguments: &Arguments<'_>, zone: Zone) -> Result<Value<'static>> {
    let unit = unit_of(&arguments[0]);
    let instant = arguments[1].int();
    let local = zone.to_local(instant);

    // Units below a day keep the offset, so the two hours of a repeated time stay apart.
    let lengths = [
        ("microsecond", 1),
        ("millisecond", 1000),
        ("second", SECOND),
        ("minute", MINUTE),
        ("hour", HOUR),
    ];
    if let Some((_, length)) = lengths.iter().find(|(name, _)| *name == unit) {
        return Ok(timestamp(instant - local.rem_euclid(*length), arguments.ty));
    }

    let date = datetime::civil(local)?.date();
    let first_of = |year, month| NaiveDate::from_ymd_opt(year, month, 1);
    let start = match unit.as_str() {
        "day" => Some(date),
        "week" => date.checked_sub_days(chrono::Days::new(
            date.weekday().num_days_from_monday().into(),
        )),
        "month" => first_of(date.year(), date.month()),
        "quarter" => first_of(date.year(), date.month0() / 3 * 3 + 1),
        "year" => first_of(date.year(), 1),
        "decade" => first_of(date.year() / 10 * 10, 1),
        _ => return Err(unknown_unit(&unit)),
    };
    let start = datetime::midnight(start.ok_or_else(datetime::out_of_range)?);
    Ok(timestamp(
        datetime::checked(zone.to_utc(start))?,
        arguments.ty,
    ))
}

fn truncate_interval(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let Interval {
        months,
        days,
        micros,
    } = arguments[1].interval();
    let length = match unit_of(&arguments[0]).as_str() {
        "millisecond" => 1000,
        "second" => SECOND,
        "minute" => MINUTE,
        "hour" => HOUR,
        "day" => return Interval::new(months, days, 0).map(Value::Interval),
        other => return Err(unknown_unit(other)),
    };
    Interval::new(months, days, micros - micros % length).map(Value::Interval)
}

fn make_timestamp(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let [year, month, day, hour, minute] = [0, 1, 2, 3, 4].map(|index| arguments[index].int());
    let seconds = arguments[5].float();
    let midnight = datetime::from_fields(year, month, day).ok_or_else(datetime::out_of_range)?;
    if !(0..24).contains(&hour) || !(0..60).contains(&minute) || !(0.0..60.0).contains(&seconds) {
        return Err(datetime::out_of_range());
    }
    let local = midnight + hour * HOUR + minute * MINUTE + (seconds * 1e6).round_ties_even() as i64;
    cast::apply(
        Value::Timestamp(local),
        arguments.ty,
        arguments.context.zone(),
    )
}

fn bin(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let stride = arguments[0].interval();
    if stride.months != 0 {
        return Err(Error::unsupported("a stride of months or years"));
    }
    if stride.span() <= 0 {
        return Err(Error::new(
            code::DATETIME_OVERFLOW,
            "stride must be greater than zero",
        ));
    }
    let since_origin = i128::from(arguments[1].int() - arguments[2].int());
    let start = i128::from(arguments[1].int()) - since_origin.rem_euclid(stride.span());
    Ok(timestamp(datetime::checked(start)?, arguments.ty))
}

/// Returns the age at the start of the current day.
fn age_today(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let context = arguments.context;
    let ty = if matches!(arguments[0], Value::Timestamptz(_)) {
        Timestamptz
    } else {
        Timestamp
    };
    let today = cast::apply(Value::Timestamptz(context.now), Date, context.zone())?;
    let values = [cast::apply(today, ty, context.zone())?, arguments[0].view()];
    age(&Arguments {
        values: &values,
        ty: INTERVAL,
        context,
    })
}

/// Subtracts field by field, and borrows from the month of the earlier time.
fn age(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let zone = zone_of(&arguments[0], arguments);
    let later = zone.to_local(arguments[0].int().max(arguments[1].int()));
    let earlier = zone.to_local(arguments[0].int().min(arguments[1].int()));
    let end = datetime::civil(later)?.date();
    let start = datetime::civil(earlier)?.date();

    let mut months = i64::from(end.year() - start.year()) * 12 + i64::from(end.month())
        - i64::from(start.month());
    let mut days = i64::from(end.day()) - i64::from(start.day());
    let mut micros = later.rem_euclid(DAY) - earlier.rem_euclid(DAY);
    if micros < 0 {
        micros += DAY;
        days -= 1;
    }
    if days < 0 {
        days += i64::from(start.num_days_in_month());
        months -= 1;
    }
    let age = Interval::new(months, days, micros)?;
    Ok(Value::Interval(
        if arguments[0].int() < arguments[1].int() {
            age.negate()?
        } else {
            age
        },
    ))
}

fn extract(arguments: &Arguments<'_>) -> Result<Numeric> {
    let unit = unit_of(&arguments[0]);
    let value = &arguments[1];
    let zone = zone_of(value, arguments);
    let field = match (value, unit.as_str()) {
        (Value::Interval(interval), _) => interval_field(*interval, &unit),
        (Value::Date(days), "epoch") => Some((days * 86_400).into()),
        (_, "epoch") => Some(Numeric::scaled(value.int().into(), 6)),
        (Value::Timestamptz(micros), "timezone") => Some(i64::from(zone.offset_at(*micros)).into()),
        (Value::Time(micros), _) => clock_field(*micros, &unit),
        // `date_part` takes a date for its midnight; `extract` does not.
        (Value::Date(days), _) if arguments.ty != Float8 => {
            date_field(datetime::civil(days * DAY)?.date(), &unit)
        }
        _ => {
            let local = zone.to_local(micros_of(value));
            let date = datetime::civil(local)?.date();
            clock_field(local.rem_euclid(DAY), &unit).or_else(|| date_field(date, &unit))
        }
    };
    field.ok_or_else(|| unknown_unit(&unit))
}

/// Like `extract`, with the rounding errors of PostgreSQL's floating-point formulas.
fn date_part(arguments: &Arguments<'_>) -> Result<Value<'static>> {
    let value = &arguments[1];
    let micros = match value {
        Value::Interval(interval) => interval.micros,
        Value::Time(micros) => *micros,
        _ => zone_of(value, arguments)
            .to_local(micros_of(value))
            .rem_euclid(DAY),
    };
    let seconds = (micros % MINUTE / SECOND) as f64;
    let fraction = (micros % SECOND) as f64;
    Ok(Value::Float(
        match (unit_of(&arguments[0]).as_str(), value) {
            ("second", _) => seconds + fraction / 1e6,
            ("millisecond", _) => seconds * 1e3 + fraction / 1e3,
            ("epoch", Value::Interval(Interval { months, days, .. })) => {
                let parts = [
                    (months / 12) as f64 * 365.25,
                    (months % 12 * 30) as f64,
                    *days as f64,
                ];
                parts
                    .iter()
                    .fold(micros as f64 / 1e6, |sum, days| sum + days * 86_400.0)
            }
            ("epoch", _) => micros_of(value) as f64 / 1e6,
            _ => return cast::apply(Value::Numeric(extract(arguments)?), Float8, NO_ZONE),
        },
    ))
}

fn clock_field(micros: i64, unit: &str) -> Option<Numeric> {
    let within_minute = i128::from(micros % MINUTE);
    Some(match unit {
        "microsecond" => Numeric::scaled(within_minute, 0),
        "millisecond" => Numeric::scaled(within_minute, 3),
        "second" => Numeric::scaled(within_minute, 6),
        "minute" => (micros % HOUR / MINUTE).into(),
        "hour" => (micros / HOUR).into(),
        _ => return None,
    })
}

fn date_field(date: NaiveDate, unit: &str) -> Option<Numeric> {
    let field: i64 = match unit {
        "day" => date.day().into(),
        "dow" => date.weekday().num_days_from_sunday().into(),
        "isodow" => date.weekday().number_from_monday().into(),
        "doy" => date.ordinal().into(),
        "week" => date.iso_week().week().into(),
        "month" => date.month().into(),
        "quarter" => (date.month0() / 3 + 1).into(),
        "year" => date.year().into(),
        "isoyear" => date.iso_week().year().into(),
        "decade" => (date.year() / 10).into(),
        _ => return None,
    };
    Some(field.into())
}

fn interval_field(interval: Interval, unit: &str) -> Option<Numeric> {
    let years = interval.months / 12;
    let months = interval.months % 12;
    match unit {
        "day" => Some(interval.days.into()),
        "month" => Some(months.into()),
        "year" => Some(years.into()),
        "epoch" => {
            // A year has 365.25 days here.
            let quarter_days = years * 1461 + (months * 30 + interval.days) * 4;
            Some(Numeric::scaled(
                i128::from(quarter_days) * i128::from(DAY / 4) + i128::from(interval.micros),
                6,
            ))
        }
        _ => clock_field(interval.micros, unit),
    }
}
