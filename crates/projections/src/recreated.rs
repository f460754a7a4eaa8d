//! Finds a projection that may repeat the events that a deleted one of the same name has emitted.
//!
//! A deletion always removes the checkpoint. A request of an official client can ask to keep it, and its response
//! cannot carry a warning. So the status of the successor has one, until its script is changed.

use annals_core::Revision;
use annals_core::projection::{DELETED, Projection, REGISTRY};
use annals_log::Failure;
use annals_store::Store;

/// Returns a warning if a projection emits, and so did the deleted one that it replaces. Blocking.
///
/// # Errors
/// The store cannot be read.
pub fn warning(store: &Store, projection: &Projection) -> Result<Option<String>, Failure> {
    let may_repeat =
        projection.emits && predecessor(store, projection)?.is_some_and(|deleted| deleted.emits);
    if !may_repeat {
        return Ok(None);
    }
    Ok(Some(
        "it may emit duplicates: it replaces a deleted projection that could emit events, and started from the \
         first event, because a deletion removes the checkpoint (an update of the script clears this warning)"
            .to_owned(),
    ))
}

/// Returns the projection whose deletion directly precedes the live definition.
fn predecessor(store: &Store, projection: &Projection) -> Result<Option<Projection>, Failure> {
    let Some(previous) = projection.definition.get().checked_sub(1) else {
        return Ok(None);
    };
    let stream = projection.name.definitions();
    let Some(restatement) = store.stored_record_at(&stream, Revision::saturating(previous))? else {
        return Ok(None);
    };

    // The restatement of a deletion may be reclaimed. The registry's event, which follows it, is permanent.
    let Some(change) = store.stored_record(restatement.position().next())? else {
        return Ok(None);
    };
    if change.stream() != REGISTRY || change.event_type() != DELETED {
        return Ok(None);
    }
    Ok(Projection::decode(change.data()).ok())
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
