//! Enforces the table of reserved metadata keys ([`annals_core::system_streams::metadata_keys`]), and
//! reserves the type of placeholders.

use annals_core::system_streams::{ERASED_EVENT_TYPE, SCAVENGED_EVENT_TYPE};
use annals_core::{Command, Event, StreamName};
use annals_store::check_reserved_keys;

use crate::failure::Failure;

/// Checks the types and the metadata of the events that a caller or a script has supplied.
///
/// # Errors
/// [`Failure::Invalid`].
pub(super) fn check(command: &Command) -> Result<(), Failure> {
    match command {
        Command::Append(append) => {
            for (number, (target, event)) in append.events.iter().enumerate() {
                check_event(number, &append.targets[*target as usize].stream, event)?;
            }
            Ok(())
        }
        // The server writes the metadata of a step's other events.
        Command::Project(step) => {
            for (number, (stream, event)) in step.emitted.iter().enumerate() {
                check_event(number, stream, event)?;
            }
            Ok(())
        }
        // An import is history, and is kept as it was. The other commands have no events of their author.
        Command::Import(_)
        | Command::Delete { .. }
        | Command::Tombstone { .. }
        | Command::Housekeeping(_) => Ok(()),
    }
}

fn check_event(number: usize, stream: &StreamName, event: &Event) -> Result<(), Failure> {
    // Clients skip such an event as erased, while projections and SQL would count it.
    if event.event_type().as_str() == ERASED_EVENT_TYPE {
        let why = format!(
            "event {number} of the append: the type {ERASED_EVENT_TYPE} is reserved for the placeholders of \
             redacted events"
        );
        return Err(Failure::invalid("type", why));
    }
    // An export of such an event could not be imported.
    if event.event_type().as_str() == SCAVENGED_EVENT_TYPE {
        let why = format!(
            "event {number} of the append: the type {SCAVENGED_EVENT_TYPE} is reserved for the stubs of an import"
        );
        return Err(Failure::invalid("type", why));
    }
    check_reserved_keys(stream, event).map_err(|problem| {
        let why = format!("event {number} of the append: {problem}");
        Failure::invalid("metadata", why)
    })
}
