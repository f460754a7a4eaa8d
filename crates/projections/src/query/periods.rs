//! The scripts that have folded the live states of a projection, each with its range of the log.
//!
//! An update keeps the states, so the current script alone does not reproduce them. The registry's events
//! have the checkpoint at which each script took over.

use annals_core::projection::{Projection, REGISTRY};
use annals_core::{Position, Revision, StreamName};
use annals_log::Failure;
use annals_store::Store;

use crate::definition::Definition;
use crate::feed::NO_END;

/// The maximum number of scripts that one query loads.
const PERIODS_MAX: usize = 32;

/// A script and its range of the log, which starts after that of the previous period.
pub(super) struct Period {
    pub(super) script: String,
    /// The end of the range, inclusive.
    pub(super) through: Position,
    /// The projection has left out the events up to here on which the script fails, except in partitions that
    /// have failed.
    pub(super) settled_through: Position,
}

impl Period {
    /// Returns the period of a script that folds the whole log, and for which no event was skipped.
    pub(super) fn whole_log(script: String) -> Period {
        Period {
            script,
            through: NO_END,
            settled_through: Position::START,
        }
    }
}

/// An update that has replaced a definition and kept the states.
#[derive(Debug, PartialEq, Eq)]
struct Update {
    replaced: Revision,
    checkpoint: Position,
    has_failed_partitions: bool,
}

/// Returns the periods of the live generation, oldest first. The last one has no end. Blocking.
///
/// # Errors
/// [`Failure::ProjectionRejected`]: an earlier script no longer exists, or there are too many.
pub(super) fn load(
    store: &Store,
    projection: &Projection,
    current_script: String,
) -> Result<Vec<Period>, Failure> {
    let mut periods = Vec::new();
    for update in updates(&entries(store, projection)?) {
        let definition = Definition::load(store, &projection.name, update.replaced)?;
        if definition.is_empty() || periods.len() == PERIODS_MAX {
            return Err(Failure::ProjectionRejected(format!(
                "The past states of projection '{}' cannot be computed: it was updated too often, or an \
                 earlier script no longer exists. Rebuild it.",
                projection.name
            )));
        }

        // The next script has retried the failed partitions, so their events were not left out.
        let settled_through = if update.has_failed_partitions {
            Position::START
        } else {
            update.checkpoint
        };
        let period = Period {
            script: definition.query,
            through: update.checkpoint,
            settled_through,
        };
        push(&mut periods, period);
    }

    let current = Period {
        settled_through: projection.live.checkpoint.position,
        ..Period::whole_log(current_script)
    };
    push(&mut periods, current);
    Ok(periods)
}

/// Appends a period. If the last one has the same script, the new one covers both ranges.
fn push(periods: &mut Vec<Period>, period: Period) {
    periods.pop_if(|last| last.script == period.script);
    periods.push(period);
}

/// Returns the registry's entries for the live generation up to its current definition, oldest first. Blocking.
fn entries(store: &Store, projection: &Projection) -> Result<Vec<Projection>, Failure> {
    let mut entries: Vec<Projection> = Vec::new();
    if projection.definition == Revision::FIRST {
        return Ok(entries);
    }
    let stream = StreamName::new(REGISTRY).expect("our own names are valid");
    let end = Revision::after(store.head(&stream)?.last);
    for revision in (0..end.get()).map(Revision::saturating) {
        let Some(record) = store.record_at(&stream, revision)? else {
            continue;
        };
        let entry = Projection::decode(record.data())
            .map_err(|error| Failure::broken("reading the registry", &error))?;
        if entry.id != projection.id || entry.live.number != projection.live.number {
            continue;
        }
        let is_current = entry.definition == projection.definition;
        entries.push(entry);
        if is_current {
            break;
        }
    }
    Ok(entries)
}

/// Returns the updates between the entries of one generation, except those of a script that has folded nothing.
fn updates(entries: &[Projection]) -> Vec<Update> {
    let mut updates = Vec::new();
    let mut folded_through = Position::START;
    for (before, after) in entries.iter().zip(entries.iter().skip(1)) {
        let checkpoint = after.live.checkpoint.position;
        if before.definition != after.definition && checkpoint > folded_through {
            folded_through = checkpoint;
            updates.push(Update {
                replaced: before.definition,
                checkpoint,
                has_failed_partitions: after.live.failed > 0,
            });
        }
    }
    updates
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures;

    #[test]
    fn a_script_ends_at_the_checkpoint_of_the_update_that_replaces_it() {
        let entry = |(definition, checkpoint): (u64, u64)| {
            let mut entry = fixtures::projection();
            entry.definition = Revision::saturating(definition);
            entry.live.checkpoint.position = Position::new(checkpoint);
            entry
        };
        let update = |(replaced, checkpoint): (u64, u64)| Update {
            replaced: Revision::saturating(replaced),
            checkpoint: Position::new(checkpoint),
            has_failed_partitions: false,
        };

        // The second entry is no update, and definition 1 has folded nothing.
        let entries = [(0, 0), (0, 5), (1, 10), (2, 10), (3, 20)].map(entry);
        assert_eq!(updates(&entries), [(0, 10), (2, 20)].map(update));
    }
}
