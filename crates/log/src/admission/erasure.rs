//! The checks of erasures and legal holds that need the table of system streams, or that keep erased
//! content out of the Raft log. `apply` checks the rest ([`annals_core::erasure`]).

use annals_core::erasure::{
    self, Change, EVENTS_MAX, Protection, REASON_BYTES_MAX, Rejection, Request,
    SNAPSHOT_PAUSE_SECONDS, Subject,
};
use annals_core::system_streams::names::GROUP_DEFINITIONS;
use annals_core::{Event, Import, Metadata, Position, Revision, StreamName, timer};
use annals_store::{Record, Store};

use super::accounts;
use super::wait::Wait;
use crate::blocking::blocking;
use crate::failure::Failure;
use crate::handle::Log;

/// Checks a command about an erasure or a hold.
pub(super) async fn check_change(
    log: &Log,
    change: &Change,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    // This node may lag, and the following checks must see the events that the caller has seen.
    if !matches!(change, Change::Redact { .. }) {
        log.node.read_barrier(wait.limits.outcome).await?;
    }

    match change {
        Change::Start(request) => {
            let store = log.store().clone();
            let request = request.clone();
            blocking(move || check_request(&store, &request)).await
        }
        Change::Redact { positions, .. } => check_count(positions),
        Change::PlaceHold(hold) => hold
            .check()
            .map_err(|invalid| Failure::invalid("hold", invalid.to_string())),
        Change::LiftHold(_) => Ok(()),
    }
}

/// Checks the request for an erasure against this node's state. Blocking.
///
/// # Errors
/// The failure with which the request would be rejected now.
pub fn check_request(store: &Store, request: &Request) -> Result<(), Failure> {
    if request.reason.trim().is_empty() || request.reason.len() > REASON_BYTES_MAX {
        let why = format!("the reason must have 1 to {REASON_BYTES_MAX} bytes");
        return Err(Failure::invalid("reason", why));
    }
    let Subject {
        events,
        streams,
        tombstone,
    } = &request.subject;
    if !(1..=EVENTS_MAX).contains(&(events.len() + streams.len())) {
        let why = format!("one request names 1 to {EVENTS_MAX} events and streams");
        return Err(Failure::invalid("events", why));
    }
    if *tombstone && streams.is_empty() {
        return Err(Failure::invalid(
            "tombstone",
            "only a stream can be tombstoned",
        ));
    }
    if streams.iter().any(|stream| stream.is_system()) {
        let why = "a system stream cannot be erased as a whole; redact its events instead";
        return Err(Failure::invalid("streams", why));
    }

    for stream in streams {
        check_has_events_if_timers(store, stream)?;
    }
    for &at in events {
        let position = at.get();
        let Some(record) = store.local_record(at)? else {
            return Err(Rejection::NoEvent { position }.into());
        };
        if accounts::forbids_redaction(record.stream()) || is_in_use(store, &record)? {
            let why = Protection::InUse;
            return Err(Rejection::Protected { position, why }.into());
        }
    }
    Ok(())
}

/// `apply` rejects a stream without events like a misspelt name, after which nobody would look for its timers.
fn check_has_events_if_timers(store: &Store, stream: &StreamName) -> Result<(), Failure> {
    if store.head(stream)?.last.is_some() || store.timer_streams_of([stream.as_str()])?.is_empty() {
        return Ok(());
    }
    let why = format!(
        "{stream} has timers but no events. Append an event to it first, or name the events that have set its timers"
    );
    Err(Failure::invalid("streams", why))
}

fn check_count(positions: &[Position]) -> Result<(), Failure> {
    if (1..=EVENTS_MAX).contains(&positions.len()) {
        return Ok(());
    }
    let why = format!("one request redacts 1 to {EVENTS_MAX} events");
    Err(Failure::invalid("positions", why))
}

/// True if the record is the latest event of a system stream from which the server reads its state.
/// An event that is not the latest now never will be, so `apply` need not check this again.
fn is_in_use(store: &Store, record: &Record) -> Result<bool, Failure> {
    // The definitions of groups are the result of all visible events.
    if record.stream() == GROUP_DEFINITIONS {
        return Ok(record.revision() >= store.head(&record.stream_name())?.first_visible());
    }
    // Without the event that has ended a timer, an export would show it as pending.
    let ends_timer = timer::split(record.stream()).is_some()
        && timer::type_to_fire(record.event_type()).is_none();
    let has_state = ends_timer || erasure::has_server_state(record.stream());
    Ok(has_state && store.head(&record.stream_name())?.last == Some(record.revision()))
}

/// Rejects metadata that hides events of `$redactions`, because connectors would miss those erasures.
pub(super) fn check_metadata(metastream: &StreamName, event: &Event) -> Result<(), Failure> {
    if metastream.described() != Some(erasure::redactions_stream()) {
        return Ok(());
    }
    if Metadata::parse(event.data()).has_retention() {
        let why = "the list of redactions is permanent, and cannot have a retention policy";
        return Err(Failure::invalid("data", why));
    }
    Ok(())
}

/// Rejects a snapshot of a stream with a recent redaction. `apply` rejects it too, but by then the
/// Raft log has its content.
pub(super) async fn check_snapshot(log: &Log, covered: &StreamName) -> Result<(), Failure> {
    if log.store().registers().last_redaction.is_none() {
        return Ok(());
    }
    let store = log.store().clone();
    let covered = covered.clone();
    blocking(move || {
        let Some(redaction) = store.head(&covered)?.redacted_at else {
            return Ok(());
        };
        let redacted = store.created(redaction)?.unwrap_or_default();
        let now = store.now();
        if now >= redacted.plus_seconds(SNAPSHOT_PAUSE_SECONDS) {
            return Ok(());
        }
        let stream = covered.to_string();
        Err(Rejection::SnapshotsPaused { stream }.into())
    })
    .await
}

/// Rejects an import with a snapshot of a stream that has a redaction, before the Raft log has its content.
pub(super) async fn check_import(log: &Log, import: &Import) -> Result<(), Failure> {
    if log.store().registers().last_redaction.is_none() {
        return Ok(());
    }
    let covered_streams: Vec<StreamName> = import
        .events
        .iter()
        .filter(|imported| imported.revision != Some(Revision::TOMBSTONE))
        .filter_map(|imported| imported.stream.snapshot_of())
        .collect();
    if covered_streams.is_empty() {
        return Ok(());
    }

    let store = log.store().clone();
    blocking(move || {
        for covered in covered_streams {
            if store.head(&covered)?.redacted_at.is_some() {
                let stream = covered.to_string();
                return Err(Rejection::SnapshotImported { stream }.into());
            }
        }
        Ok(())
    })
    .await
}
