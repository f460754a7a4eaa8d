//! The requested range of the log, with points in time that are not yet resolved to positions.
//!
//! Reads, scans, subscriptions, projection queries and `Locate` all resolve them here, whichever entry
//! point a request came from.
//!
//! | beyond the end of the log | a position | a time |
//! |---|---|---|
//! | as a bound | selects nothing, or everything | selects nothing, or everything |
//! | as the point in time of a read | is rejected | is the end of the log |
//! | as the start of a subscription | is rejected ([`check_checkpoint`]) | is rejected |
//!
//! The caller first waits for [`RequestedSpan::needs`], so "the end" does not depend on the node.

use std::time::SystemTime;

use annals_core::decide::own_id;
use annals_core::{Cut, PointInTime, Position, StreamName, Timestamp, system_streams};
use annals_log::{Failure, blocking};
use annals_proto::ErrorCode;
use annals_proto::annals::v1::Place;
use annals_proto::annals::v1::place::At;
use annals_reading::{Bound, Span};
use annals_store::{IndexName, Located, Store};

use crate::consistency::Freshness;
use crate::context::Context;

/// Higher bounds are reduced to this one, which no log reaches, so that adding to them cannot overflow.
const BOUND_MAX: u64 = i64::MAX.unsigned_abs();

/// A bound in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestedPlace {
    /// After this point in the log.
    Moment(PointInTime),
    /// After this revision of the stream.
    Revision(u64),
}

/// The bounds of a read. Without any, the current state is read in full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RequestedSpan {
    /// The point in time that the read reflects.
    pub as_of: Option<PointInTime>,
    /// Only events after this bound.
    pub after: Option<RequestedPlace>,
    /// Only events before this bound.
    pub until: Option<RequestedPlace>,
    /// True if hidden events are shown.
    pub hidden: bool,
}

impl RequestedSpan {
    /// Returns true if it has no limits.
    pub fn is_everything(&self) -> bool {
        *self == RequestedSpan::default()
    }

    /// Returns the position up to which a node must have applied the log, if the log has it, so that
    /// the response is the same on every node.
    pub fn needs(&self) -> Option<Position> {
        // No bound can select an event after the point in time.
        if let Some(PointInTime::Position(as_of)) = self.as_of {
            return Some(as_of);
        }
        let position = |place| match place {
            RequestedPlace::Moment(PointInTime::Position(position)) => Some(position),
            // Everything that is older than the latest event is settled.
            RequestedPlace::Moment(PointInTime::Time(_)) | RequestedPlace::Revision(_) => None,
        };
        let bounds = [self.after, self.until].into_iter().flatten();
        bounds.filter_map(position).max()
    }

    /// Resolves the points in time to positions. Blocking.
    ///
    /// # Errors
    /// As [`locate`].
    pub fn settle(&self, store: &Store) -> Result<Span, Failure> {
        let position = |moment| locate(store, moment).map(|located| located.position);
        let place = |place| match place {
            RequestedPlace::Moment(PointInTime::Position(at)) => {
                Ok(Bound::Position(at.min(Position::new(BOUND_MAX))))
            }
            RequestedPlace::Moment(time @ PointInTime::Time(_)) => {
                position(time).map(Bound::Position)
            }
            RequestedPlace::Revision(revision) => Ok(Bound::Number(revision.min(BOUND_MAX))),
        };
        Ok(Span {
            as_of: self.as_of.map(position).transpose()?,
            after: self.after.map(place).transpose()?,
            until: self.until.map(place).transpose()?,
            hidden: self.hidden,
            placeholders: false,
        })
    }

    /// Checks that a subscription does not start at a time in the future. It would deliver events from
    /// before that time.
    ///
    /// # Errors
    /// [`Failure::Invalid`].
    pub fn check_start_time(&self) -> Result<(), Failure> {
        let Some(RequestedPlace::Moment(start)) = self.after else {
            return Ok(());
        };
        start
            .check_start(SystemTime::now().into())
            .map_err(|error| Failure::invalid("after", error.to_string()))
    }
}

/// Returns why a subscriber or a group would never receive an event from a stream, if that is so.
///
/// The definition of a projection can have a name that KurrentDB uses for the progress of another one.
/// A stream of a projection is therefore accepted if it has events.
///
/// # Errors
/// The store cannot be read.
pub async fn source_problem(
    context: &Context,
    stream: &StreamName,
) -> Result<Option<String>, Failure> {
    let Err(problem) = system_streams::check_source(stream.as_str()) else {
        return Ok(None);
    };
    if stream
        .as_str()
        .starts_with(system_streams::names::PROJECTION)
    {
        let store = context.log.store().clone();
        let stream = stream.clone();
        let head = blocking(move || store.head(&stream)).await?;
        if head.last.is_some() {
            return Ok(None);
        }
    }
    Ok(Some(problem))
}

/// Rejects a subscriber, group or connector that would start after a position beyond the end of the log.
/// It would receive nothing until the log gets there, and never the events in between.
///
/// `tail` must cover the checkpoint ([`tail_covering`]), or a follower that lags would reject a valid one.
///
/// # Errors
/// [`Failure::Invalid`], with the likely causes.
pub fn check_checkpoint(checkpoint: Position, tail: Position) -> Result<(), Failure> {
    if checkpoint <= tail {
        return Ok(());
    }
    let why = format!(
        "cannot start after position {checkpoint}, which is beyond the end of the log at position {tail}. \
         The checkpoint is probably from another cluster, such as the source of an import, or from before \
         a restore. Start from the beginning, or after the position that the last processed event has here"
    );
    Err(Failure::invalid("after", why))
}

/// Rejects a subscriber or a group that would start after an entry that an index does not have. An index is
/// written with its events, so no client can have received that entry from this log.
///
/// The length of an index counts events that a caller may not read, so the caller must be permitted to know it.
///
/// # Errors
/// [`Failure::Invalid`], with the likely causes, or as [`Freshness::reach`].
pub async fn check_index_checkpoint(
    context: &Context,
    index: IndexName,
    revision: u64,
) -> Result<(), Failure> {
    let index_len = move |store: &Store| Ok(store.index_len(&index)?);
    if revision < len_covering(context, revision, index_len).await? {
        return Ok(());
    }
    Err(revision_beyond_end(revision, "index"))
}

/// Returns true if a stream has had an event with this revision, or is deleted permanently.
///
/// # Errors
/// As [`Freshness::reach`].
pub async fn stream_reaches(
    context: &Context,
    stream: &StreamName,
    revision: u64,
) -> Result<bool, Failure> {
    let stream = stream.clone();
    let stream_len = move |store: &Store| {
        let head = store.head(&stream)?;
        if head.tombstoned {
            return Ok(u64::MAX);
        }
        Ok(head.last.map_or(0, |last| last.get() + 1))
    };
    Ok(revision < len_covering(context, revision, stream_len).await?)
}

/// Logs a warning for a reader that will skip the events of a stream up to a revision that it does not have yet.
/// This is for the starts that the official clients expect to work. The protocol cannot return a warning.
pub fn warn_of_start_beyond_end(reader: &str, stream: &StreamName, revision: u64) {
    tracing::warn!(
        stream = stream.as_str(),
        revision,
        "a {reader} starts after a revision that its stream does not have yet, and will skip the events up to it"
    );
}

/// Returns the rejection of a checkpoint beyond the end of a `source`, which is "stream" or "index".
pub fn revision_beyond_end(revision: u64, source: &str) -> Failure {
    let why = format!(
        "cannot start after revision {revision}, which is beyond the end of the {source}. The checkpoint is probably \
         from another cluster, such as the source of an import, or from before a restore. Start from the \
         beginning, or after the revision that the last processed event has in this {source}"
    );
    Failure::invalid("after", why)
}

/// Returns the length of a stream or an index, which excludes a revision only if the cluster does not have that
/// revision. Needs a read barrier only if this node does not have it.
///
/// # Errors
/// As [`Freshness::reach`], or those of `len`.
pub async fn len_covering(
    context: &Context,
    revision: u64,
    len: impl Fn(&Store) -> Result<u64, Failure> + Clone + Send + 'static,
) -> Result<u64, Failure> {
    let store = context.log.store().clone();
    let read_len = move || len(&store);
    let local_len = blocking(read_len.clone()).await?;
    if revision < local_len {
        return Ok(local_len);
    }

    // This node may lag.
    Freshness::default().linearizable().reach(context).await?;
    blocking(read_len).await
}

/// Returns the end of the log, which is before a position only if the cluster does not have that position.
/// Needs a read barrier only if this node does not have it.
///
/// # Errors
/// As [`Freshness::reach`].
pub async fn tail_covering(context: &Context, position: Position) -> Result<Position, Failure> {
    let wanted = Freshness::default().covering(Some(position));
    Ok(wanted.reach(context).await?.as_of)
}

/// Checks the bounds of a counted read against the boundaries of atomic writes. Returns the first
/// bound at which the read shows only a part of one. Blocking.
///
/// `after` and `until` may be anywhere: clients page and resume with them.
///
/// # Errors
/// As [`check_as_of`].
pub fn partial_append(store: &Store, span: &Span) -> Result<Option<Position>, Failure> {
    if let Some(as_of) = span.as_of {
        check_as_of(store, as_of)?;
    }
    for bound in [span.after, span.until].into_iter().flatten() {
        if let Bound::Position(position) = bound
            && !store.is_boundary(position)?
        {
            return Ok(Some(position));
        }
    }
    Ok(None)
}

/// Checks that the log can be read as of a position. Blocking.
///
/// # Errors
/// [`Failure::Invalid`]: the position is inside an atomic write. The message names the nearest
/// valid ones.
pub fn check_as_of(store: &Store, as_of: Position) -> Result<(), Failure> {
    if let Some(cut) = store.cut_at(as_of)?
        && !only_undeletes(store, &cut)?
    {
        return Err(Failure::invalid("as_of", cut.to_string()));
    }
    Ok(())
}

/// True if the rest of a write is the metadata by which the server makes soft-deleted streams
/// visible again. An append returns the position before those events. Reads of the past use the
/// current metadata, so they show all of such an append.
fn only_undeletes(store: &Store, cut: &Cut) -> Result<bool, Failure> {
    for position in (cut.at.next().get()..=cut.after.get()).map(Position::new) {
        let Some(record) = store.local_record(position)? else {
            return Ok(false);
        };
        if !record.stream_name().is_metastream() || record.id() != own_id(record.stream(), position)
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the position of a point in time. Blocking.
///
/// # Errors
/// [`Failure::Invalid`] for a position beyond the end of the log or a time that a wrong clock has made
/// ambiguous, or the store cannot be read.
pub fn locate(store: &Store, moment: PointInTime) -> Result<Located, Failure> {
    check_reached(moment, store.tail(), "as_of")?;
    match moment {
        PointInTime::Position(position) => Ok(Located {
            position,
            is_final: true,
        }),
        PointInTime::Time(time) if store.is_ambiguous(time)? => Err(Failure::invalid(
            "as_of",
            format!(
                "the events at {moment} cannot be found, because a clock was wrong and their \
                 timestamps differ from the real time: specify a position or the timestamp of an \
                 event (annals explain {})",
                ErrorCode::DoctorLatestEvent
            ),
        )),
        PointInTime::Time(time) => Ok(store.locate(time)?),
    }
}

/// Rejects a position beyond the end of the log. Later appends would change the response to it.
///
/// # Errors
/// [`Failure::Invalid`] for `field`.
pub fn check_reached(moment: PointInTime, tail: Position, field: &str) -> Result<(), Failure> {
    match moment {
        PointInTime::Position(position) if position > tail => Err(Failure::invalid(
            field,
            format!("position {position} does not exist yet; the log ends at position {tail}"),
        )),
        PointInTime::Position(_) | PointInTime::Time(_) => Ok(()),
    }
}

/// Returns the failure for a field that holds no point in time.
pub fn missing(field: &'static str) -> Failure {
    Failure::invalid(field, format!("{field} must be a position or a time"))
}

/// Parses a place that must be a position or a time.
pub fn moment(place: Place, field: &'static str) -> Result<PointInTime, Failure> {
    match place.at {
        Some(At::Position(position)) => Ok(PointInTime::Position(Position::new(position))),
        Some(At::Time(ticks)) => Ok(PointInTime::Time(Timestamp::from_ticks(ticks))),
        Some(At::Revision(_)) | None => Err(missing(field)),
    }
}

#[cfg(test)]
mod tests {
    use annals_core::Timestamp;

    use super::*;

    fn position(number: u64) -> PointInTime {
        PointInTime::Position(Position::new(number))
    }

    fn after(moment: PointInTime) -> RequestedSpan {
        RequestedSpan {
            after: Some(RequestedPlace::Moment(moment)),
            ..RequestedSpan::default()
        }
    }

    #[test]
    fn a_read_needs_no_position_after_its_point_in_time() {
        let range = after(position(9));
        assert_eq!(range.needs(), Some(Position::new(9)));
        let past = RequestedSpan {
            as_of: Some(position(4)),
            ..range
        };
        assert_eq!(past.needs(), Some(Position::new(4)));
    }

    #[test]
    fn a_checkpoint_beyond_the_end_is_rejected_with_the_likely_causes() {
        let tail = Position::new(5);
        assert_eq!(check_checkpoint(tail, tail), Ok(()));

        let failure = check_checkpoint(tail.next(), tail).expect_err("beyond the end");
        let message = failure.message();
        for part in ["position 6", "position 5", "import", "restore"] {
            assert!(message.contains(part), "{message}");
        }
    }

    #[test]
    fn a_subscription_cannot_start_at_a_time_in_the_future() {
        let can_start = |time| after(PointInTime::Time(time)).check_start_time().is_ok();
        let now = Timestamp::from(SystemTime::now());
        assert!(can_start(now));
        assert!(!can_start(now.plus_seconds(3_600)));
    }
}
