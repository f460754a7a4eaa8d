//! What an erasure would do, without doing it.

use annals_core::erasure::{
    self, CopyState, CopyStatus, EVENTS_MAX, Progress, RedactedEvent, Rejection, Request, Subject,
};
use annals_core::{Position, Revision};
use annals_log::{Failure, blocking, check_erasure_request};
use annals_raft::Status;
use annals_store::{Direction, Record, Store};

use crate::former_nodes::Departures;
use crate::{Erasures, derived, report};

/// The maximum number of a stream's events from which the affected projections are determined.
const EXAMINED_MAX: u64 = 10_000;

/// The effects that an erasure would have now.
#[derive(Clone, Debug)]
pub struct Preview {
    /// The number of events that the request names.
    pub event_count: u64,
    /// The first [`EVENTS_MAX`] of them, each with the correlation id that its stub would keep.
    pub events: Vec<(RedactedEvent, Option<String>)>,
    /// The projections that may have read the events and the former nodes and backups that may contain them,
    /// with the state in which the report would end.
    pub copies: Vec<CopyStatus>,
}

impl Erasures {
    /// Returns the effects that a request would have, from this node's state.
    ///
    /// # Errors
    /// The failure with which the request would be rejected.
    pub async fn preview(&self, request: Request) -> Result<Preview, Failure> {
        let store = self.log.store().clone();
        let rebuild = request.rebuild;
        let status = self.log.status();
        let (mut preview, examined) = blocking(move || examine(&store, &status, &request)).await?;
        let projections =
            annals_projections::erasure::preview(&self.projections, &examined, rebuild).await?;
        preview.copies.splice(..0, projections);
        Ok(preview)
    }
}

/// Returns a preview without its projections, and the events from which to determine those.
fn examine(
    store: &Store,
    status: &Status,
    request: &Request,
) -> Result<(Preview, Vec<RedactedEvent>), Failure> {
    check_erasure_request(store, request)?;
    let (event_count, positions) = positions_of(store, &request.subject)?;

    let holds = store.holds()?;
    let projections = store.projections();
    let mut examined = Vec::with_capacity(positions.len());
    let mut events = Vec::new();
    for position in positions {
        let record: Record = store.stored_record(position)?.ok_or(Rejection::NoEvent {
            position: position.get(),
        })?;
        let stream = record.stream_name();
        let obstacle =
            erasure::obstacle(position, &stream, record.revision(), &holds, &projections);
        if let Some(rejection) = obstacle {
            return Err(rejection.into());
        }

        let event = derived::describe(&record);
        if events.len() < EVENTS_MAX {
            events.push((event.clone(), record.correlation_id()));
        }
        examined.push(event);
    }

    // Only the disks and backups that an operator would have to delete are affected.
    let first_erased = examined.first().map_or(0, |event| event.position);
    let departures = Departures::read(store, status)?;
    let not_started = Progress::default();
    let backups = report::backup_rows(store, &departures, request.id, first_erased, &not_started)?;
    let mut copies = departures.rows(|_| false);
    copies.extend(backups);
    copies.retain(|row| row.state == CopyState::Manual);

    let preview = Preview {
        event_count,
        events,
        copies,
    };
    Ok((preview, examined))
}

/// Returns the number of events that a subject has, and the ascending positions of the first ones.
fn positions_of(store: &Store, subject: &Subject) -> Result<(u64, Vec<Position>), Failure> {
    match subject {
        Subject::Events(positions) => {
            let mut positions = positions.clone();
            positions.sort_unstable();
            positions.dedup();
            Ok((positions.len() as u64, positions))
        }
        Subject::Stream { stream, .. } => {
            let length = Revision::after(store.head(stream)?.last).get();
            if length == 0 {
                let stream = stream.to_string();
                return Err(Rejection::NoStream { stream }.into());
            }
            let revisions = 0..length.min(EXAMINED_MAX);
            let positions = store.stream_positions(stream, revisions, Direction::Forward)?;
            Ok((length, positions))
        }
    }
}
