//! Aggregate functions.
//!
//! Counts, sums and extremes keep one running value. All others, and all calls with `DISTINCT` or
//! `ORDER BY`, keep their input rows until the end.

use std::cmp::Ordering;
use std::collections::HashSet;

use super::{Body, Registry, json, math};
use crate::engine::error::{Error, Result, code};
use crate::engine::plan::Direction;
use crate::engine::types::Type::{
    self, Any, AnyArray, Bool, Float4, Float8, Int2, Int4, Int8, Json, Jsonb, Text,
};
use crate::engine::types::system::OID;
use crate::engine::types::{Numeric, Value, Zone, cast, float};

/// The algorithm of an aggregate function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fold {
    Count,
    Sum,
    Average,
    /// Keeps the value that compares like this with all others.
    Extreme(Ordering),
    /// The first value, even if it is NULL.
    First,
    /// Like `First`, but a second row is an error.
    Only,
    Spread {
        is_sample: bool,
        is_root: bool,
    },
    Regression(Regression),
    Strings,
    Array,
    JsonArray,
    /// `json_agg` of whole rows, which starts a line for each.
    JsonRows,
    JsonObject,
    /// The arguments of these are the sorted value and, for percentiles, the fraction.
    PercentileContinuous,
    PercentileDiscrete,
    Mode,
}

/// A statistic of pairs of numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Regression {
    Correlation,
    SampleCovariance,
    PopulationCovariance,
    Slope,
    Intercept,
}

pub(super) fn register(registry: &mut Registry) {
    register_sums(registry);
    register_spreads(registry);
    register_regressions(registry);
    register_extremes(registry);
    register_collections(registry);
    register_ordered_sets(registry);
}

impl Registry {
    fn aggregate(&mut self, name: &'static str, parameters: &[Type], result: Type, fold: Fold) {
        self.add(name, parameters, result, Body::Aggregate(fold));
    }
}

/// Each type of number, with the type of its sum and that of its other statistics.
const NUMBERS: [(Type, Type, Type); 5] = [
    (Int2, Int8, Type::Numeric),
    (Int4, Int8, Type::Numeric),
    (Int8, Type::Numeric, Type::Numeric),
    (Type::Numeric, Type::Numeric, Type::Numeric),
    (Float8, Float8, Float8),
];

fn register_sums(r: &mut Registry) {
    r.aggregate("count", &[Any], Int8, Fold::Count);
    for (ty, sum, statistic) in NUMBERS {
        r.aggregate("sum", &[ty], sum, Fold::Sum);
        r.aggregate("avg", &[ty], statistic, Fold::Average);
    }
    // The other statistics of a `real` are those of `double precision`.
    r.aggregate("sum", &[Float4], Float4, Fold::Sum);
    r.aggregate("sum", &[Type::Interval], Type::Interval, Fold::Sum);
    r.aggregate("avg", &[Type::Interval], Type::Interval, Fold::Average);
}

fn register_spreads(r: &mut Registry) {
    for (name, is_sample, is_root) in [
        ("variance", true, false),
        ("var_samp", true, false),
        ("var_pop", false, false),
        ("stddev", true, true),
        ("stddev_samp", true, true),
        ("stddev_pop", false, true),
    ] {
        for (ty, _, statistic) in NUMBERS {
            r.aggregate(name, &[ty], statistic, Fold::Spread { is_sample, is_root });
        }
    }
}

fn register_regressions(r: &mut Registry) {
    for (name, regression) in [
        ("corr", Regression::Correlation),
        ("covar_samp", Regression::SampleCovariance),
        ("covar_pop", Regression::PopulationCovariance),
        ("regr_slope", Regression::Slope),
        ("regr_intercept", Regression::Intercept),
    ] {
        r.aggregate(
            name,
            &[Float8, Float8],
            Float8,
            Fold::Regression(regression),
        );
    }
}

fn register_extremes(r: &mut Registry) {
    let least = Fold::Extreme(Ordering::Less);
    let greatest = Fold::Extreme(Ordering::Greater);
    let numbers = [Int2, Int4, Int8, Type::Numeric, Float4, Float8];
    let times = [Type::Date, Type::Time, Type::Timestamp, Type::Timestamptz];
    for ty in numbers
        .into_iter()
        .chain(times)
        .chain([Type::Interval, Text, OID])
    {
        r.aggregate("min", &[ty], ty, least);
        r.aggregate("max", &[ty], ty, greatest);
    }
    r.aggregate("bool_and", &[Bool], Bool, least);
    r.aggregate("every", &[Bool], Bool, least);
    r.aggregate("bool_or", &[Bool], Bool, greatest);
}

fn register_collections(r: &mut Registry) {
    r.aggregate("string_agg", &[Text, Text], Text, Fold::Strings);
    r.aggregate("array_agg", &[Any], AnyArray, Fold::Array);
    r.aggregate("json_agg", &[Any], Json, Fold::JsonArray);
    r.aggregate("jsonb_agg", &[Any], Jsonb, Fold::JsonArray);
    r.aggregate("json_object_agg", &[Any, Any], Json, Fold::JsonObject);
    r.aggregate("jsonb_object_agg", &[Any, Any], Jsonb, Fold::JsonObject);
}

fn register_ordered_sets(r: &mut Registry) {
    for ty in [Float8, Type::Interval] {
        r.aggregate(
            "percentile_cont",
            &[ty, Float8],
            ty,
            Fold::PercentileContinuous,
        );
    }
    r.aggregate(
        "percentile_disc",
        &[Any, Float8],
        Any,
        Fold::PercentileDiscrete,
    );
    r.aggregate("mode", &[Any], Any, Fold::Mode);
}

impl Fold {
    /// True if it is called with `WITHIN GROUP`.
    pub(crate) fn is_ordered_set(self) -> bool {
        matches!(
            self,
            Fold::PercentileContinuous | Fold::PercentileDiscrete | Fold::Mode
        )
    }

    fn keeps_nulls(self) -> bool {
        matches!(
            self,
            Fold::First | Fold::Only | Fold::Array | Fold::JsonArray | Fold::JsonObject
        )
    }

    fn has_running_value(self) -> bool {
        matches!(
            self,
            Fold::Count | Fold::Sum | Fold::Average | Fold::Extreme(_) | Fold::First | Fold::Only
        )
    }
}

/// One use of an aggregate function. Its input rows have the arguments, then the sort keys.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Aggregate {
    pub(crate) name: &'static str,
    pub(crate) fold: Fold,
    pub(crate) is_distinct: bool,
    pub(crate) order: Vec<Direction>,
    /// The types of an input row.
    pub(crate) inputs: Vec<Type>,
    pub(crate) result: Type,
}

impl Aggregate {
    /// True if its result is the same for any order of the rows.
    pub(crate) fn ignores_order(&self) -> bool {
        // Of equal values such as 1.0 and 1.00, the order decides which one is kept.
        let has_equal_values = self.inputs[0].needs_key();
        match self.fold {
            Fold::Count => true,
            Fold::Sum | Fold::Average if self.inputs[0] == Type::Numeric => !self.is_distinct,
            Fold::Sum | Fold::Average | Fold::Extreme(_) => !has_equal_values,
            _ => false,
        }
    }

    fn keeps_rows(&self) -> bool {
        self.is_distinct || !self.order.is_empty() || !self.fold.has_running_value()
    }

    fn argument_count(&self) -> usize {
        self.inputs.len() - self.order.len()
    }
}

/// The state of an aggregate for one group.
#[derive(Debug, Default)]
pub(crate) struct Accumulator {
    /// The number of rows in the running value.
    count: i64,
    /// The running value as one row, or all input rows.
    rows: Vec<Vec<Value<'static>>>,
    /// The keys of the rows, for `DISTINCT`.
    seen: HashSet<Vec<u8>>,
    bytes: usize,
}

impl Accumulator {
    pub(crate) fn size(&self) -> usize {
        let running = if self.count > 0 {
            self.rows[0][0].size()
        } else {
            0
        };
        size_of::<Self>() + self.bytes + running
    }

    pub(crate) fn add(&mut self, aggregate: &Aggregate, row: &[Value<'_>]) -> Result<()> {
        if row[0].is_null() && !aggregate.fold.keeps_nulls() {
            return Ok(());
        }
        if !aggregate.keeps_rows() {
            return self.combine(aggregate.fold, &row[0], 1);
        }
        if aggregate.is_distinct {
            let key = row_key(&row[..aggregate.argument_count()]);
            let key_bytes = size_of::<Vec<u8>>() + key.len();
            if !self.seen.insert(key) {
                return Ok(());
            }
            self.bytes += key_bytes;
        }
        self.bytes += size_of::<Vec<Value<'_>>>() + row.iter().map(Value::size).sum::<usize>();
        self.rows.push(row.iter().map(Value::to_static).collect());
        Ok(())
    }

    /// Adds a value that stands for a number of rows to the running value.
    fn combine(&mut self, fold: Fold, value: &Value<'_>, count: i64) -> Result<()> {
        self.count += count;
        let Some(row) = self.rows.first_mut() else {
            self.rows.push(vec![if fold == Fold::Count {
                Value::Null
            } else {
                value.to_static()
            }]);
            return Ok(());
        };
        match fold {
            Fold::Sum | Fold::Average => match (&mut row[0], value) {
                (Value::Numeric(sum), Value::Numeric(addend)) => sum.add_assign(addend)?,
                (sum, _) => *sum = add(sum, value)?,
            },
            // Of equal values such as 1.0 and 1.00, PostgreSQL keeps the later one.
            Fold::Extreme(wanted) if row[0].compare(value) != wanted => row[0] = value.to_static(),
            Fold::Only => {
                let message = "more than one row returned by a subquery used as an expression";
                return Err(Error::new(code::CARDINALITY_VIOLATION, message));
            }
            _ => {}
        }
        Ok(())
    }

    /// Serializes the state, so that it can be spilled to a file.
    pub(crate) fn save(&self) -> Result<String> {
        let mut rows = Vec::new();
        for row in &self.rows {
            let texts = row.iter().map(|value| match value {
                Value::Null => Ok(None),
                _ => value.to_text(Zone::default()).map(Some),
            });
            rows.push(texts.collect::<Result<Vec<_>>>()?);
        }
        serde_json::to_string(&(self.count, rows)).map_err(Error::internal)
    }

    /// Adds a state that was saved.
    pub(crate) fn merge(&mut self, aggregate: &Aggregate, saved: &str) -> Result<()> {
        let (count, rows): (i64, Vec<Vec<Option<String>>>) =
            annals_json::from_str(saved).map_err(Error::internal)?;
        let is_running_sum = count > 0 && matches!(aggregate.fold, Fold::Sum | Fold::Average);
        for texts in rows {
            let mut row = Vec::new();
            for (text, ty) in texts.iter().zip(&aggregate.inputs) {
                let ty = if is_running_sum && ty.is_integer() {
                    Type::Numeric
                } else {
                    *ty
                };
                row.push(match text {
                    Some(text) => cast::parse(text, ty, Zone::default())?,
                    None => Value::Null,
                });
            }
            if count > 0 {
                self.combine(aggregate.fold, &row[0], count)?;
            } else {
                self.add(aggregate, &row)?;
            }
        }
        Ok(())
    }

    /// Returns the result for the rows so far.
    pub(crate) fn result(&self, aggregate: &Aggregate, zone: Zone) -> Result<Value<'static>> {
        if !aggregate.keeps_rows() {
            return self.running_result(aggregate);
        }

        // PostgreSQL finds distinct values by sorting, and so returns them sorted.
        let arguments = aggregate.argument_count();
        let mut rows: Vec<&[Value<'static>]> = self.rows.iter().map(Vec::as_slice).collect();
        if aggregate.is_distinct {
            rows.sort_by_cached_key(|row| row_key(&row[..arguments]));
        }
        rows.sort_by(|left, right| {
            Direction::compare_rows(&aggregate.order, &left[arguments..], &right[arguments..])
        });

        if !aggregate.fold.has_running_value() {
            return if rows.is_empty() {
                Ok(Value::Null)
            } else {
                fold_rows(aggregate, &rows, zone)
            };
        }
        let mut running = Accumulator::default();
        for row in rows {
            running.combine(aggregate.fold, &row[0], 1)?;
        }
        running.running_result(aggregate)
    }

    fn running_result(&self, aggregate: &Aggregate) -> Result<Value<'static>> {
        let value = self.rows.first().map_or(Value::Null, |row| row[0].clone());
        Ok(match (aggregate.fold, value) {
            (Fold::Count, _) => Value::Int(self.count),
            (_, Value::Null) => Value::Null,
            (Fold::Sum, sum) => cast::apply(sum, aggregate.result, Zone::default())?,
            // PostgreSQL starts this sum with 0, so it is never -0.
            (Fold::Average, Value::Float(sum)) => Value::Float((0.0 + sum) / self.count as f64),
            (Fold::Average, Value::Interval(sum)) => {
                Value::Interval(sum.scale(|field| field / self.count as f64)?)
            }
            (Fold::Average, sum) => Value::Numeric(to_numeric(&sum).divide(&self.count.into())?),
            (_, value) => value,
        })
    }
}

fn row_key(row: &[Value<'_>]) -> Vec<u8> {
    let mut key = Vec::new();
    for value in row {
        value.write_key(&mut key);
    }
    key
}

fn to_numeric(number: &Value<'_>) -> Numeric {
    match number {
        Value::Int(number) => Numeric::from(*number),
        other => other.numeric().clone(),
    }
}

/// Adds two values. A sum of integers continues as a numeric when it overflows.
fn add(left: &Value<'_>, right: &Value<'_>) -> Result<Value<'static>> {
    match (left, right) {
        (Value::Int(left), Value::Int(right)) if left.checked_add(*right).is_some() => {
            Ok(Value::Int(left + right))
        }
        (Value::Real(_), _) => float::narrow(left.float() + right.float()),
        (Value::Float(_), _) => {
            math::finite(&[left.view(), right.view()], left.float() + right.float())
        }
        (Value::Interval(left), _) => left.add(right.interval()).map(Value::Interval),
        _ => to_numeric(left).add(&to_numeric(right)).map(Value::Numeric),
    }
}

/// Computes a function that needs all rows. There is at least one, and they are sorted.
fn fold_rows(
    aggregate: &Aggregate,
    rows: &[&[Value<'static>]],
    zone: Zone,
) -> Result<Value<'static>> {
    let values = rows.iter().map(|row| &row[0]);
    match aggregate.fold {
        Fold::Array => {
            Value::check_size(values.clone().map(Value::size).sum())?;
            Ok(Value::Array(values.cloned().collect()))
        }
        Fold::JsonArray => json::array(values, aggregate.result, zone),
        Fold::JsonRows => {
            Value::check_size(values.clone().map(Value::size).sum())?;
            let objects: Vec<_> = values.map(Value::str).collect();
            Ok(Value::Json(format!("[{}]", objects.join(", \n ")).into()))
        }
        Fold::JsonObject => json::object(rows.iter().copied(), " ", aggregate.result, zone),
        Fold::Strings => join_strings(rows),
        Fold::Spread { is_sample, .. } if is_sample && rows.len() == 1 => Ok(Value::Null),
        Fold::Spread { is_sample, is_root } => spread(rows, is_sample, is_root),
        Fold::Regression(regression) => regress(regression, rows),
        Fold::Mode => Ok(most_frequent(rows)),
        _ => percentile(aggregate.fold, rows),
    }
}

/// Each row has a string, and the separator that comes before it.
fn join_strings(rows: &[&[Value<'static>]]) -> Result<Value<'static>> {
    let mut joined = String::new();
    for (index, row) in rows.iter().enumerate() {
        if index > 0 && !row[1].is_null() {
            joined.push_str(row[1].str());
        }
        joined.push_str(row[0].str());
        Value::check_size(joined.len())?;
    }
    Ok(Value::text(joined))
}

/// Of several values that are equally frequent, the first one wins.
fn most_frequent(sorted: &[&[Value<'static>]]) -> Value<'static> {
    let runs = sorted.chunk_by(|left, right| left[0].compare(&right[0]).is_eq());
    let longest = runs.rev().max_by_key(|run| run.len());
    longest.map_or(Value::Null, |run| run[0][0].clone())
}

/// Returns the variance, or its root.
fn spread(rows: &[&[Value<'static>]], is_sample: bool, is_root: bool) -> Result<Value<'static>> {
    let values = rows.iter().map(|row| &row[0]);
    if !matches!(rows[0][0], Value::Float(_)) {
        let variance = exact_variance(values.map(to_numeric), is_sample)?;
        if is_root {
            return variance.sqrt_keeping_scale().map(Value::Numeric);
        }
        return Ok(Value::Numeric(variance));
    }

    let degrees_of_freedom = rows.len() - usize::from(is_sample);
    let variance = squared_deviations(values.map(Value::float)) / degrees_of_freedom as f64;
    if variance.is_infinite() {
        return Err(float::overflow());
    }
    let result = if is_root { variance.sqrt() } else { variance };
    Ok(Value::Float(result))
}

/// The algorithm of Youngs and Cramer, which PostgreSQL uses too.
fn squared_deviations(values: impl Iterator<Item = f64>) -> f64 {
    let mut count = 0.0;
    let mut sum = 0.0;
    let mut squares = 0.0;
    for value in values {
        if !value.is_finite() {
            return f64::NAN;
        }
        count += 1.0;
        sum += value;
        if count > 1.0 {
            let deviation = value * count - sum;
            squares += deviation * deviation / (count * (count - 1.0));
        }
    }
    squares
}

/// Computes a statistic of the pairs `(y, x)` without NULL, also with the algorithm of Youngs and Cramer.
fn regress(regression: Regression, rows: &[&[Value<'static>]]) -> Result<Value<'static>> {
    let pairs = rows.iter().filter(|row| !row[1].is_null());
    let mut count = 0.0;
    let mut sum_x = 0.0;
    let mut sum_y = 0.0;
    let mut squares_x = 0.0;
    let mut squares_y = 0.0;
    let mut products = 0.0;
    for (y, x) in pairs.map(|row| (row[0].float(), row[1].float())) {
        count += 1.0;
        sum_x += x;
        sum_y += y;
        if count > 1.0 {
            let deviation_x = x * count - sum_x;
            let deviation_y = y * count - sum_y;
            let scale = 1.0 / (count * (count - 1.0));
            squares_x += deviation_x * deviation_x * scale;
            squares_y += deviation_y * deviation_y * scale;
            products += deviation_x * deviation_y * scale;
        }
    }
    if ![sum_x, sum_y, squares_x, squares_y, products]
        .into_iter()
        .all(f64::is_finite)
    {
        return Err(float::overflow());
    }

    Ok(Value::Float(match regression {
        Regression::SampleCovariance if count > 1.0 => products / (count - 1.0),
        Regression::PopulationCovariance if count > 0.0 => products / count,
        Regression::Correlation if squares_x != 0.0 && squares_y != 0.0 => {
            products / (squares_x * squares_y).sqrt()
        }
        Regression::Slope if squares_x != 0.0 => products / squares_x,
        Regression::Intercept if squares_x != 0.0 => (sum_y - sum_x * products / squares_x) / count,
        _ => return Ok(Value::Null),
    }))
}

fn exact_variance(
    values: impl ExactSizeIterator<Item = Numeric>,
    is_sample: bool,
) -> Result<Numeric> {
    let count = values.len() as i64;
    let mut sum = Numeric::from(0);
    let mut squares = Numeric::from(0);
    for value in values {
        sum = sum.add(&value)?;
        squares = squares.add(&value.multiply(&value)?)?;
    }
    let numerator = squares
        .multiply(&count.into())?
        .subtract(&sum.multiply(&sum)?)?;
    if numerator.signum() == 0 {
        return Ok(Numeric::from(0));
    }
    numerator.divide(&Numeric::from(count * (count - i64::from(is_sample))))
}

fn percentile(fold: Fold, rows: &[&[Value<'static>]]) -> Result<Value<'static>> {
    if rows[0][1].is_null() {
        return Ok(Value::Null);
    }
    let fraction = rows[0][1].float();
    if !(0.0..=1.0).contains(&fraction) {
        return Err(Error::new(
            code::OUT_OF_RANGE,
            format!("percentile value {fraction} is not between 0 and 1"),
        ));
    }
    if fold == Fold::PercentileDiscrete {
        let rank = (fraction * rows.len() as f64).ceil() as usize;
        return Ok(rows[rank.saturating_sub(1)][0].clone());
    }

    let place = fraction * (rows.len() - 1) as f64;
    let below = &rows[place.floor() as usize][0];
    let above = &rows[place.ceil() as usize][0];
    match below {
        _ if place.fract() == 0.0 => Ok(below.clone()),
        Value::Interval(below) => {
            let part = above
                .interval()
                .add(below.negate()?)?
                .scale(|field| field * place.fract())?;
            part.add(*below).map(Value::Interval)
        }
        _ => Ok(Value::Float(
            below.float() + place.fract() * (above.float() - below.float()),
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spilled_state_gives_the_same_result() -> Result<()> {
        let values = [
            Value::Int(i64::MAX),
            Value::Null,
            Value::Int(7),
            Value::Int(i64::MAX),
            Value::Int(-2),
        ];
        let cases = [
            (Fold::Count, false, Int8, "4"),
            (Fold::Count, true, Int8, "3"),
            (Fold::Sum, false, Type::Numeric, "18446744073709551619"),
            (Fold::Average, false, Type::Numeric, "4611686018427387905"),
            (Fold::Extreme(Ordering::Less), false, Int8, "-2"),
            (
                Fold::Array,
                true,
                Type::Array(&Int8),
                "{-2,7,9223372036854775807,NULL}",
            ),
        ];
        for (fold, is_distinct, result, expected) in cases {
            let aggregate = Aggregate {
                name: "",
                fold,
                is_distinct,
                order: Vec::new(),
                inputs: vec![Int8],
                result,
            };
            for split in 0..=values.len() {
                let mut merged = Accumulator::default();
                for part in [&values[..split], &values[split..]] {
                    let mut accumulator = Accumulator::default();
                    for value in part {
                        accumulator.add(&aggregate, std::slice::from_ref(value))?;
                    }
                    merged.merge(&aggregate, &accumulator.save()?)?;
                }
                let zone = Zone::default();
                assert_eq!(
                    merged.result(&aggregate, zone)?.to_text(zone)?,
                    expected,
                    "{fold:?} at {split}"
                );
            }
        }
        Ok(())
    }
}
