//! Points in time in the log, and the stream names for point-in-time reads.
//!
//! A point in time is a boundary between two events, identified by a position or a timestamp. The
//! protocol has no field for either, so clients put it in the stream name: `$at-<point>@<stream>`
//! is a stream as it was then, and `$at-<point>@$all` is the log. `$at-<after>..<until>@<stream>`
//! is the part of a stream between two points.

use std::fmt;
use std::str::FromStr;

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
#[error(
    "{0:?} is not a valid point in time: use a position, such as 4711, or a time with a time zone, such as 2026-01-31T12:00:00Z or \
     2026-01-31T13:00:00+01:00"
)]
pub struct InvalidPointInTime(String);

impl FromStr for PointInTime {
    type Err = InvalidPointInTime;

    fn from_str(text: &str) -> Result<Self, InvalidPointInTime> {
        // Short enough to be quoted.
        let invalid = || InvalidPointInTime(text.chars().take(64).collect());
        if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            return text
                .parse()
                .map(|at| PointInTime::Position(Position::new(at)))
                .map_err(|_| invalid());
        }
        rfc3339::parse_point_in_time(text)
            .map(PointInTime::Time)
            .ok_or_else(invalid)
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
}

impl FromStr for Period {
    type Err = InvalidPointInTime;

    fn from_str(text: &str) -> Result<Self, InvalidPointInTime> {
        let bound = |text: &str| match text {
            "" => Ok(None),
            point => point.parse().map(Some),
        };
        match text.split_once("..") {
            None | Some(("", "")) => text.parse().map(Period::At),
            Some((after, until)) => Ok(Period::Range {
                after: bound(after)?,
                until: bound(until)?,
            }),
        }
    }
}

/// Splits the name `$at-<period>@<stream>`. Returns `None` for names without that prefix.
///
/// # Errors
/// [`InvalidPointInTime`] if a point in time is invalid or the stream is missing.
pub fn split_name(name: &str) -> Option<Result<(Period, &str), InvalidPointInTime>> {
    let rest = name.strip_prefix(AT)?;
    // A point in time never contains `@`, but a stream name may.
    let (moment, stream) = rest.split_once('@').unwrap_or((rest, ""));
    Some(match moment.parse() {
        Ok(_) if stream.is_empty() => Err(InvalidPointInTime(name.chars().take(64).collect())),
        moment => moment.map(|moment| (moment, stream)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_split_into_a_point_in_time_and_a_stream() {
        let time = rfc3339::parse_point_in_time("2026-01-01T12:00:00Z").expect("a time");
        for (name, moment, stream) in [
            (
                "$at-4711@order-1",
                PointInTime::Position(Position::new(4711)),
                "order-1",
            ),
            (
                "$at-2026-01-01T12:00:00Z@order-1",
                PointInTime::Time(time),
                "order-1",
            ),
            (
                "$at-2026-01-01T14:00:00+02:00@a@b",
                PointInTime::Time(time),
                "a@b",
            ),
            ("$at-0@$all", PointInTime::Position(Position::START), "$all"),
        ] {
            let expected = (Period::At(moment), stream);
            assert_eq!(split_name(name), Some(Ok(expected)), "{name}");
        }
        for name in ["order-1", "at-1@a", "$ce-a"] {
            assert_eq!(split_name(name), None, "{name}");
        }
        for name in [
            "$at-",
            "$at-1",
            "$at-1@",
            "$at-@a",
            "$at--1@a",
            "$at-2026-01-01T12:00:00@a",
            "$at-1h@a",
        ] {
            assert!(matches!(split_name(name), Some(Err(_))), "{name}");
        }
        assert!(
            format!("$at-{}@a", u64::MAX)
                .parse::<PointInTime>()
                .is_err()
        );
    }

    #[test]
    fn a_name_can_specify_a_range() {
        let position = Some(PointInTime::Position(Position::new(7)));
        let time = "2026-01-01T12:00:00.5Z".parse().ok();
        assert!(time.is_some());
        for (name, after, until) in [
            ("$at-7..2026-01-01T12:00:00.5Z@a..b", position, time),
            ("$at-2026-01-01T12:00:00.5Z..@a..b", time, None),
            ("$at-..7@a..b", None, position),
        ] {
            let expected = (Period::Range { after, until }, "a..b");
            assert_eq!(split_name(name), Some(Ok(expected)), "{name}");
        }
        for name in ["$at-..@a", "$at-1...2@a", "$at-1..2..3@a", "$at-1..2"] {
            assert!(matches!(split_name(name), Some(Err(_))), "{name}");
        }
    }

    #[test]
    fn a_point_in_time_survives_a_round_trip() {
        for text in ["4711", "2026-01-01T12:00:00.1234567Z"] {
            let moment: PointInTime = text.parse().expect("a moment");
            assert_eq!(moment.to_string(), text);
        }
    }
}
