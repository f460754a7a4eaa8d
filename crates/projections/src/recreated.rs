//! Finds a projection that may repeat the events that a deleted one of the same name has emitted.
//!
//! A deletion always removes the checkpoint. A request of an official client can ask to keep it, and its response
//! cannot carry a warning. So the status of the successor has one, from when it may emit until its script is changed.

use annals_core::projection::{DELETED, Projection, REGISTRY};
use annals_core::{Revision, StreamName};
use annals_log::Failure;
use annals_store::Store;

/// The number of earlier events in a stream of definitions that one status examines.
const CHANGES_MAX: usize = 256;

/// Returns a warning if a projection emits, and so did a deleted one that it replaces. Blocking.
///
/// # Errors
/// The store cannot be read.
pub fn warning(store: &Store, projection: &Projection) -> Result<Option<String>, Failure> {
    if !projection.emits || !last_emitter_is_deleted(store, projection)? {
        return Ok(None);
    }
    Ok(Some(
        "it may emit duplicates: it replaces a deleted projection that could emit events, and started from the \
         first event, because a deletion removes the checkpoint (an update of the script clears this warning)"
            .to_owned(),
    ))
}

/// True if the last definition before the live one that could emit belongs to a deleted projection.
fn last_emitter_is_deleted(store: &Store, projection: &Projection) -> Result<bool, Failure> {
    let definitions = projection.name.definitions();
    let registry = StreamName::new(REGISTRY).expect("our own names are valid");
    let mut is_deleted = false;
    for revision in (0..projection.definition.get()).rev().take(CHANGES_MAX) {
        // A definition or a restatement may be reclaimed. The registry's event, which follows it, is permanent.
        let Some(position) = store.position_at(&definitions, Revision::saturating(revision))?
        else {
            continue;
        };
        let next = Revision::saturating(store.stream_len_at(&registry, position)?);
        let Some(change) = store.stored_record_at(&registry, next)? else {
            continue;
        };
        if let Ok(entry) = Projection::decode(change.data())
            && entry.name == projection.name
        {
            is_deleted |= change.event_type() == DELETED;
            if entry.emits {
                return Ok(is_deleted);
            }
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use annals_core::projection::{Change, Mode, Name, with_status};
    use annals_core::{Batch, Housekeeping, Proposal, Timestamp};
    use annals_store::{Mark, Options};
    use bytes::Bytes;

    use super::*;

    fn name() -> Name {
        Name::new("p").expect("a name")
    }

    fn definition() -> Bytes {
        with_status(br#"{"query":""}"#)
    }

    fn create(emits: bool) -> Change {
        Change::Create {
            name: name(),
            mode: Mode::Continuous,
            emits,
            definition: definition(),
        }
    }

    fn disable() -> Change {
        Change::Disable {
            name: name(),
            abort: false,
        }
    }

    fn recreate(emitted: bool, emits: bool) -> Vec<Change> {
        let delete = Change::Delete { name: name() };
        vec![create(emitted), disable(), delete, create(emits)]
    }

    fn warns_after(changes: Vec<Change>) -> bool {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::open(directory.path(), Options::default()).expect("a new store");
        for (index, change) in (1..).zip(changes) {
            let proposal = Proposal::of_node(Housekeeping::ChangeProjection(change).into());
            let batch = Batch {
                stamped: Timestamp::from_ticks(1),
                proposals: vec![proposal],
            };
            let mark = Mark {
                index,
                opaque: Bytes::new(),
            };
            store.apply(mark, Some(batch)).expect("applied");
        }
        let registry = store.projections();
        let projection = registry.named("p").expect("created");
        warning(&store, projection).expect("readable").is_some()
    }

    #[test]
    fn only_an_emitting_successor_of_an_emitting_projection_has_the_warning() {
        assert!(warns_after(recreate(true, true)));
        assert!(!warns_after(recreate(true, false)));
        assert!(!warns_after(recreate(false, true)));
        assert!(!warns_after(vec![create(true)]));
    }

    #[test]
    fn a_successor_has_the_warning_once_it_may_emit() {
        let update = |emits| Change::Update {
            name: name(),
            definition: definition(),
            emits,
        };
        let mut changes = recreate(true, false);
        changes.extend([update(None), disable(), update(Some(true))]);
        assert!(warns_after(changes.clone()));

        changes.push(update(None));
        assert!(!warns_after(changes));
        assert!(!warns_after(vec![create(false), update(Some(true))]));
    }

    #[test]
    fn the_warning_lasts_until_the_script_is_updated() {
        let mut changes = recreate(true, true);
        changes.push(disable());
        assert!(warns_after(changes.clone()));

        changes.push(Change::Update {
            name: name(),
            definition: definition(),
            emits: None,
        });
        assert!(!warns_after(changes));
    }
}
