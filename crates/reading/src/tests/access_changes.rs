//! Changes of a reader's permissions.

use annals_core::Proof;
use annals_core::projection::{Change, Mode, Name, with_status};

use super::*;
use crate::{Snapshot, may_have_read_others};

const FOR_ANN: &str = r#"{"$acl":{"$r":"ann"}}"#;
const FOR_BOB: &str = r#"{"$acl":{"$r":"bob"}}"#;

fn ann() -> Principal {
    Principal {
        name: "ann".to_owned(),
        groups: vec!["team".to_owned()],
        proof: Proof::Account(Revision::FIRST),
    }
}

/// Returns whether these writes change what `ann` may read. The stream `a` has an event, which she may read.
fn affects_ann(writes: &[(&str, &str)]) -> bool {
    let (_directory, store) = started_store();
    write(&store, "$$a", "", FOR_ANN);
    write(&store, "a", "", "{}");
    let since = store.tail();
    for (stream, data) in writes {
        write(&store, stream, "", data);
    }
    may_have_read_others(&store, &ann(), since, store.tail()).expect("readable")
}

#[test]
fn a_changed_permission_is_noticed_even_if_it_was_changed_back() {
    assert!(affects_ann(&[("$$a", FOR_BOB)]));
    assert!(affects_ann(&[("$$a", FOR_BOB), ("$$a", FOR_ANN)]));
    assert!(affects_ann(&[("$settings", "{}")]));
}

#[test]
fn metadata_that_changes_the_permission_on_no_event_is_ignored() {
    assert!(!affects_ann(&[]));
    assert!(!affects_ann(&[("$$a", r#"{"$acl":{"$r":["ann","bob"]}}"#)]));
    assert!(!affects_ann(&[("$$b", FOR_BOB), ("b", "{}")]));
}

fn change_projection(store: &Store, change: Change) {
    next(store, Housekeeping::ChangeProjection(change).into());
}

/// Creates the projection `p`.
fn create_projection(store: &Store, owner: &str) -> Name {
    let name = Name::new("p").expect("a name");
    let change = Change::Create {
        name: name.clone(),
        mode: Mode::Continuous,
        emits: false,
        definition: with_status(format!(r#"{{"runAs":"{owner}"}}"#).as_bytes()),
    };
    change_projection(store, change);
    name
}

#[test]
fn a_scan_notices_the_deletion_of_a_projection_whose_definitions_are_tombstoned() {
    let (_directory, store) = started_store();
    let name = create_projection(&store, "ann");
    let disable = Change::Disable {
        name: name.clone(),
        abort: false,
    };
    change_projection(&store, disable);
    let tombstone = Command::Tombstone {
        stream: name.definitions(),
        expected: Expected::Any,
    };
    next(&store, tombstone);
    assert!(store.head(&name.definitions()).expect("read").tombstoned);

    let scope = ReadScope::of(Arc::new(ann()));
    let old_snapshot = || Snapshot {
        time: store.now().minus_seconds(3_600),
        ..Snapshot::take(&store, &scope)
    };
    let before = old_snapshot();
    change_projection(&store, Change::Delete { name });
    let admitted = before.admit(&store, &scope);
    assert!(matches!(admitted, Err(Error::Overtaken)), "{admitted:?}");

    let after = old_snapshot();
    write(&store, "a", "", "{}");
    after.admit(&store, &scope).expect("nothing was lost");
}

#[test]
fn a_scan_fails_if_the_delegates_in_its_snapshot_are_no_longer_known() {
    let (_directory, store) = started_store();
    write(&store, "$user-robot", "", r#"{"delegates":["team"]}"#);
    create_projection(&store, "robot");
    let scope = ReadScope::of(Arc::new(ann()));
    let snapshot = Snapshot::take(&store, &scope);
    write(&store, "$user-robot", "", r#"{"delegates":[]}"#);
    snapshot.check_delegates(&store, &scope).expect("known");

    write(&store, "$$$user-robot", "", r#"{"$maxCount":1}"#);
    scavenge(&store);
    let checked = snapshot.check_delegates(&store, &scope);
    assert!(matches!(checked, Err(Error::Overtaken)), "{checked:?}");
}
