//! Points in time on the command line. [`annals_client::when`] defines their forms.

pub(crate) use annals_client::when::{since, until};
use annals_client::{Place, Query};

/// The part of the log to read.
#[derive(clap::Args, Clone, Copy)]
pub(crate) struct TimeRange {
    /// Read the log as of this point in time: a position, a timestamp with a time zone, the end of a
    /// day or month (2026-01-31, 2026-01), or an age such as 2h. Days and months are in UTC, unless
    /// they have an offset (2026-01-31+01:00). Links to later events are not resolved.
    #[arg(long, value_name = "WHEN", value_parser = until)]
    pub(crate) at: Option<Place>,
    /// Print only events after this point in time, or from the start of this day or month. Same
    /// format as --at.
    #[arg(long, value_name = "WHEN", value_parser = since)]
    pub(crate) since: Option<Place>,
    /// Print only events up to this point in time, or up to the end of this day or month. Same
    /// format as --at.
    #[arg(long, value_name = "WHEN", value_parser = until)]
    pub(crate) until: Option<Place>,
}

impl TimeRange {
    /// Returns a query of this part of the log.
    pub(crate) fn query(&self) -> Query {
        Query {
            as_of: self.at,
            after: self.since,
            until: self.until,
            ..Query::default()
        }
    }

    /// Returns true if no bound is set.
    pub(crate) fn is_everything(&self) -> bool {
        self.at.is_none() && self.since.is_none() && self.until.is_none()
    }
}
