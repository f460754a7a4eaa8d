//! Permissions on the streams that a deleted projection has left.

use annals_core::projection::{Change, Mode, Name};
use annals_core::{Permission, Proof};

use super::*;

#[test]
fn the_results_of_a_deleted_projection_keep_their_readers_when_its_scripts_are_reclaimed() {
    let (_directory, store) = started_store();
    let settings = r#"{"$systemStreamAcl":{"$r":"$all"},"$projectionAcl":{"$r":"bob"}}"#;
    write(&store, "$settings", "", settings);
    let projection = Name::new("p").expect("a name");
    let changes = [
        Change::Create {
            name: projection.clone(),
            mode: Mode::Continuous,
            emits: false,
            definition: Bytes::from_static(br#"{"runAs":"ann"}"#),
        },
        Change::Disable {
            name: projection.clone(),
            abort: false,
        },
        Change::Delete {
            name: projection.clone(),
        },
    ];
    for change in changes {
        next(&store, Housekeeping::ChangeProjection(change).into());
    }

    let results = projection.results();
    let may_read = |login: &str| {
        let principal = Principal {
            name: login.to_owned(),
            groups: Vec::new(),
            proof: Proof::Account(Revision::FIRST),
        };
        crate::permits(&store, &principal, Permission::Read, &results).expect("read")
    };
    let owner_reader_and_stranger = ["ann", "bob", "eve"];
    assert_eq!(owner_reader_and_stranger.map(may_read), [true, true, false]);

    let scripts = projection.definitions();
    let delete = Command::Delete {
        stream: scripts.clone(),
        expected: Expected::Any,
    };
    next(&store, delete);
    scavenge(&store);
    let script = store.record_at(&scripts, Revision::FIRST).expect("read");
    assert!(script.is_none());
    assert_eq!(owner_reader_and_stranger.map(may_read), [true, true, false]);
}
