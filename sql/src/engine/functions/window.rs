//! Window functions and window frames, computed over one sorted partition.

use std::ops::Range;

use super::aggregate::{Accumulator, Aggregate};
use super::{Body, Registry, invalid_parameter};
use crate::engine::error::Result;
use crate::engine::plan::Direction;
use crate::engine::types::Type::{Any, Float8, Int4, Int8};
use crate::engine::types::{Value, Zone};

/// A function that exists only as a window function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ranking {
    RowNumber,
    Rank,
    DenseRank,
    PercentRank,
    CumulativeDistribution,
    Tile,
    /// `lag` has the sign -1, and `lead` 1.
    Shift(i64),
    /// The first value of the frame, or the one that the second argument names.
    Nth,
    Last,
}

pub(super) fn register(r: &mut Registry) {
    r.add("row_number", &[], Int8, Body::Window(Ranking::RowNumber));
    r.add("rank", &[], Int8, Body::Window(Ranking::Rank));
    r.add("dense_rank", &[], Int8, Body::Window(Ranking::DenseRank));
    r.add(
        "percent_rank",
        &[],
        Float8,
        Body::Window(Ranking::PercentRank),
    );
    r.add(
        "cume_dist",
        &[],
        Float8,
        Body::Window(Ranking::CumulativeDistribution),
    );
    r.add("ntile", &[Int4], Int4, Body::Window(Ranking::Tile));
    for parameters in [&[Any][..], &[Any, Int4], &[Any, Int4, Any]] {
        r.add("lag", parameters, Any, Body::Window(Ranking::Shift(-1)));
        r.add("lead", parameters, Any, Body::Window(Ranking::Shift(1)));
    }
    r.add("first_value", &[Any], Any, Body::Window(Ranking::Nth));
    r.add("nth_value", &[Any, Int4], Any, Body::Window(Ranking::Nth));
    r.add("last_value", &[Any], Any, Body::Window(Ranking::Last));
}

/// One end of a window frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bound {
    Unbounded,
    /// The row at this distance from the current one.
    Rows(i64),
    /// The first or last peer of the current row.
    Peers,
    /// The first or last row whose sort key is within the input with this index.
    Key(usize),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum WindowFunction {
    Ranking(Ranking),
    Aggregate(Aggregate),
}

/// One use of a window function. Its input rows have the result of `FILTER`, the arguments, and
/// the limits for [`Bound::Key`].
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct WindowCall {
    pub(crate) name: &'static str,
    pub(crate) function: WindowFunction,
    pub(crate) argument_count: usize,
    pub(crate) start: Bound,
    pub(crate) end: Bound,
}

/// The rows of one partition, in the order of the window.
pub(crate) struct Partition<'a> {
    pub(crate) order: &'a [Direction],
    /// The sort keys of each row.
    pub(crate) keys: &'a [Vec<Value<'a>>],
    /// The inputs of each row.
    pub(crate) inputs: &'a [Vec<Value<'a>>],
}

/// An aggregate of the rows of the latest frame.
#[derive(Default)]
struct RunningAggregate {
    accumulator: Accumulator,
    frame: Option<Range<usize>>,
}

impl RunningAggregate {
    fn advance(
        &mut self,
        frame: Range<usize>,
        aggregate: &Aggregate,
        argument_count: usize,
        partition: &Partition<'_>,
    ) -> Result<()> {
        // Continue if the frame has only grown at its end. Otherwise start again.
        let next = match self.frame.replace(frame.clone()) {
            Some(previous) if previous.start == frame.start && previous.end <= frame.end => {
                previous.end
            }
            _ => {
                self.accumulator = Accumulator::default();
                frame.start
            }
        };
        for inputs in &partition.inputs[next..frame.end] {
            let passes_filter = inputs[0].is_true();
            if passes_filter {
                self.accumulator
                    .add(aggregate, &inputs[1..=argument_count])?;
            }
        }
        Ok(())
    }
}

impl WindowCall {
    /// Returns the result for each row of a partition. That can take long, since a moving frame is
    /// aggregated again for each row.
    pub(crate) fn evaluate(
        &self,
        partition: &Partition<'_>,
        zone: Zone,
        check_canceled: &dyn Fn() -> Result<()>,
    ) -> Result<Vec<Value<'static>>> {
        let mut results = Vec::with_capacity(partition.keys.len());
        let mut running = RunningAggregate::default();
        let mut bytes = 0;

        let peer_groups = partition
            .keys
            .chunk_by(|left, right| Direction::compare_rows(partition.order, left, right).is_eq());
        for (group, keys) in peer_groups.enumerate() {
            let peers = results.len()..results.len() + keys.len();
            for row in peers.clone() {
                check_canceled()?;
                let frame = self.frame(partition, row, &peers);
                let result = match &self.function {
                    WindowFunction::Ranking(ranking) => {
                        self.rank(*ranking, partition, row, group, &peers, frame)?
                    }
                    WindowFunction::Aggregate(_) if running.frame.as_ref() == Some(&frame) => {
                        Value::clone(&results[row - 1])
                    }
                    WindowFunction::Aggregate(aggregate) => {
                        running.advance(frame, aggregate, self.argument_count, partition)?;
                        running.accumulator.result(aggregate, zone)?
                    }
                };
                bytes += result.size() - size_of::<Value<'_>>();
                Value::check_size(bytes)?;
                results.push(result);
            }
        }
        Ok(results)
    }

    fn frame(&self, partition: &Partition<'_>, row: usize, peers: &Range<usize>) -> Range<usize> {
        let length = partition.keys.len();
        let at = |offset: i64| offset.saturating_add(row as i64).clamp(0, length as i64) as usize;
        let compare = |keys: &[Value<'_>], input: usize| {
            partition.order[0].compare(&keys[0], &partition.inputs[row][input])
        };
        let start = match self.start {
            Bound::Unbounded => 0,
            Bound::Rows(offset) => at(offset),
            Bound::Peers => peers.start,
            Bound::Key(input) => partition
                .keys
                .partition_point(|keys| compare(keys, input).is_lt()),
        };
        let end = match self.end {
            Bound::Unbounded => length,
            Bound::Rows(offset) => at(offset.saturating_add(1)),
            Bound::Peers => peers.end,
            Bound::Key(input) => partition
                .keys
                .partition_point(|keys| compare(keys, input).is_le()),
        };
        start..end.max(start)
    }

    fn rank(
        &self,
        ranking: Ranking,
        partition: &Partition<'_>,
        row: usize,
        group: usize,
        peers: &Range<usize>,
        mut frame: Range<usize>,
    ) -> Result<Value<'static>> {
        let length = partition.keys.len();
        let arguments = &partition.inputs[row][1..=self.argument_count];
        let value_of = |row: Option<usize>| Some(partition.inputs.get(row?)?[1].to_static());
        let number = match arguments.get(1) {
            Some(Value::Null) => return Ok(Value::Null),
            Some(number) => number.int(),
            None => 1,
        };
        Ok(match ranking {
            Ranking::RowNumber => Value::Int(row as i64 + 1),
            Ranking::Rank => Value::Int(peers.start as i64 + 1),
            Ranking::DenseRank => Value::Int(group as i64 + 1),
            Ranking::PercentRank => Value::Float(peers.start as f64 / (length - 1).max(1) as f64),
            Ranking::CumulativeDistribution => Value::Float(peers.end as f64 / length as f64),
            Ranking::Tile => tile(&arguments[0], row as i64, length as i64)?,
            Ranking::Shift(sign) => {
                let default = || arguments.get(2).map_or(Value::Null, Value::to_static);
                value_of((row as i64 + sign * number).try_into().ok()).unwrap_or_else(default)
            }
            Ranking::Nth if number <= 0 => {
                return Err(invalid_parameter(
                    "argument of nth_value must be greater than zero",
                ));
            }
            Ranking::Nth => value_of(frame.nth(number as usize - 1)).unwrap_or(Value::Null),
            Ranking::Last => value_of(frame.next_back()).unwrap_or(Value::Null),
        })
    }
}

/// Returns the bucket of a row. The first buckets have one row more than the others.
fn tile(buckets: &Value<'_>, row: i64, length: i64) -> Result<Value<'static>> {
    let buckets = match buckets {
        Value::Null => return Ok(Value::Null),
        Value::Int(buckets @ 1..) => *buckets,
        _ => {
            return Err(invalid_parameter(
                "argument of ntile must be greater than zero",
            ));
        }
    };
    let small_size = length / buckets;
    let large_buckets = length % buckets;
    let rows_in_large = large_buckets * (small_size + 1);
    let bucket = if row < rows_in_large {
        row / (small_size + 1)
    } else {
        large_buckets + (row - rows_in_large) / small_size
    };
    Ok(Value::Int(bucket + 1))
}
