//! Keeps the naming conventions fixed once something depends on them ([`crate::conventions`]).

use annals_system_streams::conventions::Conventions;
use annals_system_streams::names;

use super::{Heads, Placed};
use crate::conventions::{Rejection, STREAM, parse, stream};
use crate::{Revision, StreamName};

/// The type under which the deletions of application streams are indexed.
const DELETIONS: &str = "$deleted";

/// Returns the reason why the events of a command may not be written, if one of them would change
/// conventions that are fixed, or is not a valid document.
pub(super) fn forbids<H: Heads>(
    heads: &H,
    events: &[Placed],
) -> Result<Option<Rejection>, H::Error> {
    if !events.iter().any(is_document) {
        return Ok(None);
    }

    let registers = heads.registers();
    let mut current = Conventions::default();
    if registers.conventions.is_some() {
        let json = heads.newest_data(&stream())?;
        current = parse(&json).expect("the document in force was validated");
    }

    // An import can have several documents, and application events between them.
    let mut obstacle = obstacle_in_log(heads)?;
    for placed in events {
        if is_document(placed) {
            let Ok(next) = parse(placed.event.data()) else {
                return Ok(Some(Rejection::Invalid));
            };
            if next != current && obstacle.is_some() {
                return Ok(obstacle);
            }
            current = next;
        } else if can_have_category(placed) {
            obstacle = Some(Rejection::HasEvents);
        }
    }
    Ok(None)
}

fn is_document(placed: &Placed) -> bool {
    placed.stream.as_str() == STREAM && placed.revision != Revision::TOMBSTONE
}

/// True for an event of an application stream, and for the soft deletion of such a stream.
fn can_have_category(placed: &Placed) -> bool {
    match placed.describes() {
        Some((described, metadata)) => !described.is_system() && metadata.hides_everything(),
        None => !placed.stream.is_system(),
    }
}

/// Returns what has fixed the conventions of the log, if anything has.
fn obstacle_in_log<H: Heads>(heads: &H) -> Result<Option<Rejection>, H::Error> {
    let name = |name: String| StreamName::new(name).expect("our own names are valid");

    // Indexes never lose entries, so scavenged and erased events count too. A stream can be deleted
    // without having had an event.
    let first_events = name(names::STREAMS.to_owned());
    let deletions = name(format!("{}{DELETIONS}", names::EVENT_TYPE));
    for index in [first_events, deletions] {
        let entries = heads.indexes().entries(&index)?;
        if entries.expect("the name of an index") > 0 {
            return Ok(Some(Rejection::HasEvents));
        }
    }

    if !heads.projections().is_empty() {
        return Ok(Some(Rejection::HasProjections));
    }
    let connectors = heads.head(&name(names::CONNECTOR_DEFINITIONS.to_owned()))?;
    if connectors.last.is_some() {
        return Ok(Some(Rejection::HasConnectors));
    }
    Ok(None)
}
