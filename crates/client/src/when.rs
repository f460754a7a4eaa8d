//! Parses points in time as of the current time. [`When`] defines their forms: a position (`4711`), a
//! time with a zone (`2026-01-31T12:00:00Z`), a day or month (`2026-01`), or an age (`2h`).

use std::time::SystemTime;

pub use annals_time::{InvalidTime, When, parse_duration};
use annals_time::{Point, Timestamp};

use crate::Place;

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
