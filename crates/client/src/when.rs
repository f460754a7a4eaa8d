//! Parses points in time as of the current time. [`When`] defines their forms: a position (`4711`), a
//! time with a zone (`2026-01-31T12:00:00Z`), a day or month (`2026-01`), or an age (`2h`).

use std::time::{SystemTime, UNIX_EPOCH};

use annals_proto::annals::v1 as pb;
pub use annals_time::{InvalidTime, When, parse_duration};
use annals_time::{Point, Timestamp};

/// Parses a lower bound. Returns the place after which the range starts. A day or month means its start.
///
/// # Errors
/// [`InvalidTime::Syntax`].
pub fn since(text: &str) -> Result<Place, InvalidTime> {
    Ok(place(text.parse::<When>()?.since(now())))
}

/// Parses an upper bound, or the point in time as of which to read. A day or month means its end.
///
/// # Errors
/// [`InvalidTime::Syntax`].
pub fn until(text: &str) -> Result<Place, InvalidTime> {
    Ok(place(text.parse::<When>()?.until(now())))
}

/// Parses a timestamp with a zone, from 1970 on.
pub fn instant(text: &str) -> Option<SystemTime> {
    annals_time::rfc3339::parse(text).map(SystemTime::from)
}

/// Returns the place just before the first event at or after a point in time.
pub fn before(start: When) -> Place {
    place(start.starting(now()))
}

pub(crate) fn now() -> Timestamp {
    SystemTime::now().into()
}

fn place(point: Point) -> Place {
    match point {
        Point::Position(position) => Place::Position(position),
        Point::Time(time) => Place::Time(time.into()),
    }
}

/// A boundary between two events. The event that it names is before the boundary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    /// Immediately after the event at this position of the log.
    Position(u64),
    /// Immediately after this revision of the stream that is read.
    Revision(u64),
    /// After all events that were created up to this time, inclusive.
    Time(SystemTime),
}

impl From<Place> for pb::Place {
    fn from(place: Place) -> Self {
        let at = match place {
            Place::Position(position) => pb::place::At::Position(position),
            Place::Revision(revision) => pb::place::At::Revision(revision),
            Place::Time(time) => {
                let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
                pb::place::At::Time(u64::try_from(since.as_nanos() / 100).unwrap_or(u64::MAX))
            }
        };
        pb::Place { at: Some(at) }
    }
}
