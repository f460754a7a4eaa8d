//! Scans of system streams whose permissions change after the snapshot.

use annals_core::Proof;
use annals_core::projection::{Change, Mode, Name, with_status};

use super::*;
use crate::{Conditions, Plan, Rows, Scan, ScanRange, Snapshot};

const FOR_ANN: &str = r#"{"$acl":{"$r":"ann","$mr":"ann"}}"#;
const FOR_BOB: &str = r#"{"$acl":{"$r":"bob","$mr":"bob"}}"#;

/// A stream that `ann` may read, and a change after which she may not.
type Loss = (&'static str, fn(&Store));

const LOSSES: [Loss; 7] = [
    ("$users", |store| write(store, "$$$users", "", FOR_BOB)),
    ("$$a", |store| write(store, "$$a", "", FOR_BOB)),
    ("$snapshot-s@a", |store| write(store, "$$a", "", FOR_BOB)),
    ("$projections-shared-result", |store| {
        write(store, "$$$projections-shared", "", FOR_BOB);
    }),
    ("$projections-own-result", delete_own_projection),
    ("$projections-own-result", |store| {
        delete_own_projection(store);
        create(store, "own", "bob");
    }),
    ("$projections-delegated-result", |store| {
        write(store, "$user-robot", "", r#"{"delegates":[]}"#);
    }),
];

fn change_projection(store: &Store, change: Change) {
    next(store, Housekeeping::ChangeProjection(change).into());
}

fn create(store: &Store, projection: &str, owner: &str) {
    let change = Change::Create {
        name: Name::new(projection).expect("a name"),
        mode: Mode::Continuous,
        emits: false,
        definition: with_status(format!(r#"{{"runAs":"{owner}"}}"#).as_bytes()),
    };
    change_projection(store, change);
}

fn delete_own_projection(store: &Store) {
    let name = Name::new("own").expect("a name");
    let disable = Change::Disable {
        name: name.clone(),
        abort: false,
    };
    change_projection(store, disable);
    change_projection(store, Change::Delete { name });
}

/// Returns a store with one event in each stream of [`LOSSES`].
fn store_with_system_streams() -> (TempDir, Store) {
    let (directory, store) = started_store();
    write(&store, "$user-robot", "", r#"{"delegates":["team-ann"]}"#);
    for (projection, owner) in [("shared", "bob"), ("own", "ann"), ("delegated", "robot")] {
        create(&store, projection, owner);
        let results = format!("$projections-{projection}-result");
        write(&store, &results, "", "{}");
    }
    for metastream in ["$$$users", "$$a", "$$$projections-shared"] {
        write(&store, metastream, "", FOR_ANN);
    }
    write(&store, "$users", "", "{}");
    write(&store, "a", "", "{}");
    save(&store, 0);
    (directory, store)
}

fn scope_of(login: &str) -> ReadScope {
    ReadScope::of(Arc::new(Principal {
        name: login.to_owned(),
        groups: vec![format!("team-{login}")],
        proof: Proof::Account(Revision::FIRST),
    }))
}

struct Count(usize);

impl Rows for Count {
    fn push(&mut self, _: &Record) -> bool {
        self.0 += 1;
        true
    }
}

/// Counts the rows of a scan that continues with a snapshot, once it was admitted.
fn count(
    store: &Store,
    scope: &ReadScope,
    snapshot: Snapshot,
    stream: &str,
) -> Result<usize, Error> {
    let conditions = Conditions {
        streams: [stream.to_owned()].into(),
        system: true,
        snapshot: Some(snapshot),
        ..Conditions::default()
    };
    let range = ScanRange {
        after: Position::START,
        until: snapshot.position,
        as_of: snapshot.position,
    };
    let plan = Plan::shortest(store, scope, &conditions, range)?;
    let mut scan = Scan::new(store, conditions, range, plan, Direction::Forward, u64::MAX)?;
    let mut rows = Count(0);
    while !scan.is_done() {
        scan.read(store, scope, LIMIT, &mut rows)?;
    }
    Ok(rows.0)
}

#[test]
fn a_lost_permission_on_a_system_stream_fails_a_scan() {
    let ann = scope_of("ann");
    for (stream, lose) in LOSSES {
        let (_directory, store) = store_with_system_streams();
        let mut snapshot = Snapshot::take(&store, &ann);
        let rows = count(&store, &ann, snapshot, stream);
        assert_eq!(rows.expect("scanned"), 1, "{stream}");

        lose(&store);
        let rows = count(&store, &ann, snapshot, stream);
        assert!(matches!(rows, Err(Error::Overtaken)), "{stream}: {rows:?}");

        // An old snapshot fails whatever the conditions are.
        snapshot.time = snapshot.time.minus_seconds(3_600);
        let admitted = snapshot.admit(&store, &ann);
        assert!(matches!(admitted, Err(Error::Overtaken)), "{stream}");
    }
}

#[test]
fn a_reader_that_never_had_the_permission_does_not_notice_its_change() {
    let eve = scope_of("eve");
    for (stream, lose) in LOSSES {
        let (_directory, store) = store_with_system_streams();
        let mut snapshot = Snapshot::take(&store, &eve);
        lose(&store);
        let rows = count(&store, &eve, snapshot, stream);
        assert_eq!(rows.expect("scanned"), 0, "{stream}");

        snapshot.time = snapshot.time.minus_seconds(3_600);
        snapshot.admit(&store, &eve).expect("nothing was lost");
    }
}

#[test]
fn a_snapshot_does_not_gain_system_streams() {
    let bob = scope_of("bob");
    let (_directory, store) = store_with_system_streams();
    let snapshot = Snapshot::take(&store, &bob);
    write(&store, "$$$users", "", FOR_BOB);
    let rows = count(&store, &bob, snapshot, "$users");
    assert_eq!(rows.expect("scanned"), 0);
}

#[test]
fn a_snapshot_cannot_be_moved_to_a_permission_that_was_lost() {
    let bob = scope_of("bob");
    let (_directory, store) = store_with_system_streams();
    let mut snapshot = Snapshot::take(&store, &bob);
    snapshot.time = snapshot.time.minus_seconds(3_600);
    write(&store, "$$$users", "", FOR_BOB);
    let granted = store.tail();
    write(&store, "$$$users", "", FOR_ANN);
    snapshot.admit(&store, &bob).expect("nothing was lost");

    let moved = snapshot.covering(&store, &bob, granted);
    assert!(matches!(moved, Err(Error::Overtaken)), "{moved:?}");
    let moved = snapshot.covering(&store, &bob, store.tail());
    assert_eq!(moved.expect("nothing was lost").position, store.tail());
}
