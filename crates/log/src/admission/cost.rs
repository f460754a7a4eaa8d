//! Bounds the work that one command causes in `apply` ([`CostMeter`]).

use annals_core::{Command, Event, StreamName};
use annals_store::{CostMeter, UNMEASURED_EVENTS_MAX};

use crate::blocking::blocking;
use crate::failure::Failure;
use crate::handle::Log;

/// Returns true if a command has enough events to exceed the limit.
pub(super) fn may_be_too_high(command: &Command) -> bool {
    let count = match command {
        Command::Append(append) => append.events.len(),
        Command::Project(step) => step.emitted.len(),
        Command::Import(import) => import.events.len(),
        Command::Delete { .. } | Command::Tombstone { .. } | Command::Housekeeping(_) => 0,
    };
    count > UNMEASURED_EVENTS_MAX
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
