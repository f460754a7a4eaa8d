//! Points in time in the log, and the stream names for point-in-time reads.
//!
//! A point in time is a boundary between two events, identified by a position or a timestamp. The
//! protocol has no field for either, so clients put it in the stream name: `$at-<point>@<stream>`
//! is a stream as it was then, and `$at-<point>@$all` is the log. `$at-<after>..<until>@<stream>`
//! is the part of a stream between two points. [`When`] defines how a point is written.

use std::fmt;

use annals_time::{InvalidTime, Point, When};

use crate::{Position, Timestamp, rfc3339};

/// A point in time in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PointInTime {
    /// After the event at this position.
    Position(Position),
    /// After all events that were created at this time or before.
    Time(Timestamp),
}

/// A string that is neither a position nor a time.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text:?} is not a valid point in time: {}", InvalidTime::Syntax)]
pub struct InvalidPointInTime {
    text: String,
}

impl InvalidPointInTime {
    fn new(text: &str) -> Self {
        // Short enough to be quoted.
        let text = text.chars().take(64).collect();
        InvalidPointInTime { text }
    }
}

impl From<Point> for PointInTime {
    fn from(point: Point) -> Self {
        match point {
            Point::Position(position) => PointInTime::Position(Position::new(position)),
            Point::Time(time) => PointInTime::Time(time),
        }
    }
}

impl PointInTime {
    /// Checks that a subscription or a consumer group can start here.
    ///
    /// # Errors
    /// As [`annals_time::check_start`].
    pub fn check_start(self, now: Timestamp) -> Result<(), InvalidTime> {
        match self {
            PointInTime::Position(_) => Ok(()),
            PointInTime::Time(time) => annals_time::check_start(time, now),
        }
    }
}

impl fmt::Display for PointInTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PointInTime::Position(position) => position.fmt(f),
            PointInTime::Time(time) => f.write_str(&rfc3339::exact(*time)),
        }
    }
}

/// A position that separates the events of one atomic write: an append, or a step of a projection.
/// No reader ever saw a log that ended there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cut {
    /// The position.
    pub at: Position,
    /// The nearest earlier position that is between two writes.
    pub before: Position,
    /// The nearest later position that is between two writes.
    pub after: Position,
}

impl fmt::Display for Cut {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Cut { at, before, after } = self;
        write!(
            f,
            "position {at} is inside an append or a projection step: the nearest valid positions are \
             {before} and {after}"
        )
    }
}

/// The prefix of the stream names for point-in-time reads.
pub const AT: &str = annals_system_streams::names::AT;

/// The part of the log that a stream name selects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Period {
    /// `<point>`: a read shows the log as it was then, and a subscription starts there.
    At(PointInTime),
    /// `<after>..<until>`: the events between two points. At least one of them is set.
    Range {
        /// The exclusive lower bound.
        after: Option<PointInTime>,
        /// The inclusive upper bound.
        until: Option<PointInTime>,
    },
}

impl Period {
    /// Returns the point after which a subscription or a consumer group starts. `None` for a range
    /// with an upper bound, because neither of them ends.
    pub fn subscription_start(self) -> Option<PointInTime> {
        match self {
            Period::At(point) => Some(point),
            Period::Range { after, until: None } => after,
            Period::Range { until: Some(_), .. } => None,
        }
    }

    fn parse(text: &str, now: Timestamp) -> Result<Self, InvalidPointInTime> {
        let when = |text: &str| {
            text.parse::<When>()
                .map_err(|_| InvalidPointInTime::new(text))
        };
        let bound = |text: &str| match text {
            "" => Ok(None),
            point => when(point).map(Some),
        };
        match text.split_once("..") {
            None | Some(("", "")) => Ok(Period::At(when(text)?.until(now).into())),
            Some((after, until)) => Ok(Period::Range {
                after: bound(after)?.map(|after| after.since(now).into()),
                until: bound(until)?.map(|until| until.until(now).into()),
            }),
        }
    }
}

/// Splits the name `$at-<period>@<stream>`. Returns `None` for names without that prefix. An age, such
/// as `2h`, counts from `now`.
///
/// # Errors
/// [`InvalidPointInTime`] if a point in time is invalid or the stream is missing.
pub fn split_name(
    name: &str,
    now: Timestamp,
) -> Option<Result<(Period, &str), InvalidPointInTime>> {
    let rest = name.strip_prefix(AT)?;
    // A point in time never contains `@`, but a stream name may.
    let (moment, stream) = rest.split_once('@').unwrap_or((rest, ""));
    Some(match Period::parse(moment, now) {
        Ok(_) if stream.is_empty() => Err(InvalidPointInTime::new(name)),
        moment => moment.map(|moment| (moment, stream)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exact(text: &str) -> Timestamp {
        rfc3339::parse(text).expect("a valid time")
    }

    fn time(text: &str) -> PointInTime {
        PointInTime::Time(exact(text))
    }

    fn position(number: u64) -> PointInTime {
        PointInTime::Position(Position::new(number))
    }

    fn split(name: &str) -> Option<Result<(Period, &str), InvalidPointInTime>> {
        split_name(name, exact("2026-01-01T13:00:00Z"))
    }

    #[test]
    fn a_name_is_split_into_a_point_in_time_and_a_stream() {
        let noon = time("2026-01-01T12:00:00.0000009Z");
        for (name, moment, stream) in [
            ("$at-4711@order-1", position(4711), "order-1"),
            ("$at-2026-01-01T12:00:00Z@order-1", noon, "order-1"),
            ("$at-2026-01-01T14:00:00+02:00@a@b", noon, "a@b"),
            ("$at-1h@a", time("2026-01-01T12:00:00Z"), "a"),
            ("$at-0@$all", position(0), "$all"),
        ] {
            let expected = (Period::At(moment), stream);
            assert_eq!(split(name), Some(Ok(expected)), "{name}");
        }
        for name in ["order-1", "at-1@a", "$ce-a"] {
            assert_eq!(split(name), None, "{name}");
        }
        for name in [
            "$at-",
            "$at-1",
            "$at-1@",
            "$at-@a",
            "$at--1@a",
            "$at-2026-01-01T12:00:00@a",
        ] {
            assert!(matches!(split(name), Some(Err(_))), "{name}");
        }
    }

    #[test]
    fn a_name_can_specify_a_range() {
        let seven = Some(position(7));
        let noon = Some(time("2026-01-01T12:00:00.5000009Z"));
        let before_january = Some(time("2025-12-31T23:59:59.9999999Z"));
        let end_of_january = Some(time("2026-01-31T23:59:59.9999999Z"));
        for (name, after, until) in [
            ("$at-7..2026-01-01T12:00:00.5Z@a..b", seven, noon),
            ("$at-2026-01-01T12:00:00.5Z..@a..b", noon, None),
            ("$at-..7@a..b", None, seven),
            ("$at-2026-01..2026-01@a..b", before_january, end_of_january),
        ] {
            let expected = (Period::Range { after, until }, "a..b");
            assert_eq!(split(name), Some(Ok(expected)), "{name}");
        }
        for name in ["$at-..@a", "$at-1...2@a", "$at-1..2..3@a", "$at-1..2"] {
            assert!(matches!(split(name), Some(Err(_))), "{name}");
        }
    }

    #[test]
    fn a_point_in_time_survives_a_round_trip() {
        for moment in [position(4711), time("2026-01-01T12:00:00.1234567Z")] {
            let name = format!("$at-{moment}@a");
            assert_eq!(split(&name), Some(Ok((Period::At(moment), "a"))));
        }
    }
}
