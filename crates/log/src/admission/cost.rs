//! Bounds the work that one command causes in `apply` ([`CostMeter`]).

use std::collections::HashSet;

use annals_core::limits::{APPEND_STREAMS_MAX, STREAM_METADATA_BYTES_MAX};
use annals_core::{Command, Event, StreamName};
use annals_store::{CostMeter, Store, UNMEASURED_EVENTS_MAX};

use crate::blocking::blocking;
use crate::failure::Failure;
use crate::handle::Log;

/// The most metadata that a step may copy, in bytes. It is what an append can copy.
const COPIED_BYTES_MAX: usize = APPEND_STREAMS_MAX * STREAM_METADATA_BYTES_MAX;

/// Returns true if a command has enough events to exceed a limit.
pub(super) fn may_be_too_high(command: &Command) -> bool {
    match command {
        Command::Append(append) => append.events.len() > UNMEASURED_EVENTS_MAX,
        // Each emitted event can recreate a stream.
        Command::Project(step) => {
            step.emitted.len() > UNMEASURED_EVENTS_MAX.min(APPEND_STREAMS_MAX)
        }
        Command::Import(import) => import.events.len() > UNMEASURED_EVENTS_MAX,
        Command::Delete { .. } | Command::Tombstone { .. } | Command::Housekeeping(_) => false,
    }
}

/// Checks the cost of the events that a caller or a script has supplied.
///
/// # Errors
/// [`Failure::Invalid`]. A projection then takes a shorter step.
pub(super) async fn check(log: &Log, command: &Command) -> Result<(), Failure> {
    let store = log.store().clone();
    let (conventions, _) = blocking(move || store.conventions()).await?;
    let mut meter = CostMeter::new(log.store(), conventions.custom_correlation_key());
    let mut add = |stream: &StreamName, event: &Event| {
        let measured = meter.add(stream, event);
        measured.map_err(|error| Failure::invalid("events", error.to_string()))
    };

    match command {
        Command::Append(append) => {
            for (target, event) in &append.events {
                add(&append.targets[*target as usize].stream, event)?;
            }
        }
        // The other writes of a step are bounded by the number of events that it folds.
        Command::Project(step) => {
            for (stream, event) in &step.emitted {
                add(stream, event)?;
            }
            let streams = step.emitted.iter().map(|(stream, _)| stream.clone());
            let streams: HashSet<StreamName> = streams.collect();
            let store = log.store().clone();
            blocking(move || check_recreations(&store, &streams)).await?;
        }
        Command::Import(import) => {
            for imported in &import.events {
                add(&imported.stream, &imported.event)?;
            }
        }
        Command::Delete { .. } | Command::Tombstone { .. } | Command::Housekeeping(_) => {}
    }
    Ok(())
}

/// Checks the size of the metadata that `apply` copies when it recreates those of these streams that are deleted. A
/// step may write to many more streams than an append. Blocking.
fn check_recreations(store: &Store, streams: &HashSet<StreamName>) -> Result<(), Failure> {
    let mut bytes = 0;
    for stream in streams {
        if !store.head(stream)?.metadata.hides_everything() {
            continue;
        }
        let metastream = stream.metastream();
        if let Some(last) = store.head(&metastream)?.last
            && let Some(record) = store.local_record_at(&metastream, last)?
        {
            bytes += record.size();
        }
        if bytes > COPIED_BYTES_MAX {
            let why = format!(
                "the deleted streams that the events recreate have more than {COPIED_BYTES_MAX} bytes of metadata"
            );
            return Err(Failure::invalid("events", why));
        }
    }
    Ok(())
}
