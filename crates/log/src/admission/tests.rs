//! The checks of the gate that need no node, and the fixtures that the tests of its modules share.

use annals_core::erasure::{Actor, EVENTS_MAX, REASON_BYTES_MAX, Request, Subject};
use annals_core::{
    Append, Batch, Content, Event, EventId, EventType, Expected, Import, Imported, Permission,
    Position, Properties, Revision, Role, StreamName, Timestamp,
};
use annals_store::{Mark, Options, Store};
use bytes::Bytes;
use tempfile::TempDir;
use uuid::Uuid;

use super::*;
use crate::caller::{Identity, IdentityKind};

pub(super) fn stream(name: &str) -> StreamName {
    StreamName::new(name).expect("a valid name")
}

pub(super) fn event(
    id: u128,
    event_type: &str,
    metadata: &'static str,
    data: &'static str,
) -> Event {
    Event::new(
        EventId::new(Uuid::from_u128(id)).expect("not nil"),
        EventType::new(event_type).expect("a valid type"),
        Content::Json,
        Properties::Opaque,
        metadata.into(),
        data.into(),
    )
}

/// Returns an event of which only the data matters.
pub(super) fn document(data: &'static str) -> Event {
    event(1, "Noted", "", data)
}

pub(super) fn append(name: &str, events: Vec<Event>) -> Command {
    Command::Append(Append::single(stream(name), Expected::Any, events))
}

pub(super) fn empty_store() -> (TempDir, Store) {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(directory.path(), Options::default()).expect("a new store");
    (directory, store)
}

/// Applies a command without the gate. The empty name stands for no author.
pub(super) fn apply(store: &Store, author: &str, command: Command) {
    let mark = Mark {
        index: store.mark().map_or(1, |last| last.index + 1),
        opaque: Bytes::new(),
    };
    let proposal = Proposal {
        principal: Principal::vouched(author),
        ..Proposal::of_node(command)
    };
    let batch = Batch {
        stamped: Timestamp::from_ticks(1),
        proposals: vec![proposal],
    };
    store.apply(mark, Some(batch)).expect("it is applied");
}

/// Returns `accepted`, or the field of the request that a check has found invalid.
pub(super) fn verdict(result: Result<(), Failure>) -> String {
    match result {
        Ok(()) => "accepted".to_owned(),
        Err(Failure::Invalid { field, .. }) => format!("invalid {field}"),
        Err(other) => panic!("unexpected failure: {other:?}"),
    }
}

fn delete(name: &str) -> Command {
    Command::Delete {
        stream: stream(name),
        expected: Expected::Any,
    }
}

fn tombstone(name: &str) -> Command {
    Command::Tombstone {
        stream: stream(name),
        expected: Expected::Any,
    }
}

fn import(name: &str, revision: Revision, event: Event) -> Command {
    let imported = Imported {
        stream: stream(name),
        revision: Some(revision),
        created: Timestamp::from_ticks(1),
        event,
    };
    Command::Import(Import {
        events: vec![imported],
        keeps_times: true,
    })
}

fn ann() -> Caller {
    Caller::Known(Arc::new(Identity {
        name: "ann".to_owned(),
        address: None,
        proved: None,
        session: None,
        kind: IdentityKind::Account,
        expires: None,
    }))
}

#[test]
fn only_their_component_deletes_or_hides_the_streams_of_accounts() {
    let write = |name, data| append(name, vec![document(data)]);
    let caller = ann();
    for (command, expected) in [
        (write("$user-bob", "{}"), "accepted"),
        (write("$$$user-bob", "{}"), "invalid stream"),
        (write("$$$users", r#"{"$acl":{"$r":"ann"}}"#), "accepted"),
        (write("$$$users", r#"{"$maxCount":1}"#), "invalid stream"),
        (write("$$$users", r#"{"$tb":1}"#), "invalid stream"),
        (write("$$user-bob", r#"{"$tb":1}"#), "accepted"),
        (delete("user-bob"), "accepted"),
        (delete("$user-bob"), "invalid stream"),
        (delete("$$$user-bob"), "invalid stream"),
    ] {
        let by_caller = accounts::check(Author::Caller(&caller), &command);
        assert_eq!(verdict(by_caller), expected, "{command:?}");
        let component = Author::ComponentFor(Component::Accounts, &caller);
        assert_eq!(accounts::check(component, &command), Ok(()));
    }
}

#[test]
fn not_even_an_administrator_writes_what_the_server_owns_or_derives() {
    for (name, is_closed) in [
        ("$providers", true),
        ("$$$providers", true),
        ("$session-1", true),
        ("$holds", true),
        ("$scrubs", true),
        ("$persistentSubscriptionConfig", true),
        ("$$$persistentSubscriptionConfig", true),
        ("$$$$$persistentSubscriptionConfig", true),
        ("$persistentsubscription-$all::g-checkpoint", true),
        ("$$$persistentsubscription-s::g-parked-checkpoint", true),
        ("$persistentsubscription-s::g-checkpoint-parked", false),
        ("$$$persistentsubscription-s::g-checkpoint-consumers", false),
        ("order-checkpoint", false),
        ("$ce-order", true),
        ("order-1", false),
        ("$settings", false),
        ("$mine", false),
    ] {
        let stream = stream(name);
        assert_eq!(
            is_closed_to_all(&stream, Permission::Write),
            is_closed,
            "{name}"
        );
        assert!(!is_closed_to_all(&stream, Permission::Read), "{name}");
    }
}

#[test]
fn no_metadata_hides_a_document_that_stays_in_force() {
    for (name, metadata, expected) in [
        ("$$$policies", r#"{"$tb":1}"#, "invalid stream"),
        ("$$$policies", r#"{"$maxCount":1}"#, "accepted"),
        ("$$$conventions", r#"{"$maxAge":1}"#, "invalid stream"),
        ("$$$schemas", r#"{"$maxCount":1}"#, "invalid stream"),
        ("$$order-1", r#"{"$tb":1}"#, "accepted"),
        ("order-1", r#"{"$tb":1}"#, "accepted"),
    ] {
        let checked = policies::check_retention(&stream(name), &document(metadata));
        assert_eq!(verdict(checked), expected, "{name}: {metadata}");
    }
}

#[test]
fn reserved_types_and_keys_can_be_imported_but_not_appended() {
    use annals_core::system_streams::{ERASED_EVENT_TYPE, SCAVENGED_EVENT_TYPE};

    for (event_type, metadata, expected) in [
        ("erased", r#"{"$tags":["a"],"$mine":1}"#, "accepted"),
        (ERASED_EVENT_TYPE, "", "invalid type"),
        (SCAVENGED_EVENT_TYPE, "", "invalid type"),
        ("Noted", r#"{"$contentOmitted":true}"#, "invalid metadata"),
        (
            "Noted",
            r#"{"\u0024contentOmitted":true}"#,
            "invalid metadata",
        ),
        ("Noted", r#"{"$tags":[1]}"#, "invalid metadata"),
    ] {
        let event = event(2, event_type, metadata, "{}");
        let appended = append("order-1", vec![document("{}"), event.clone()]);
        assert_eq!(
            verdict(reserved_keys::check(&appended)),
            expected,
            "{event:?}"
        );
        let imported = import("order-1", Revision::FIRST, event);
        assert_eq!(reserved_keys::check(&imported), Ok(()));
    }
}

#[test]
fn a_check_on_an_index_that_can_never_have_an_entry_is_rejected() {
    for (name, expected) in [
        ("order-1", "accepted"),
        ("$ce-order", "accepted"),
        ("$tag-seat:1", "accepted"),
        ("$streams", "accepted"),
        ("$et-$>", "invalid checks"),
        ("$idx-ce-order", "invalid checks"),
    ] {
        let mut append = Append::single(stream(name), Expected::NoStream, Vec::new());
        append.targets[0].role = Role::Check;
        assert_eq!(verdict(conditions::check(&append)), expected, "{name}");
    }
}

#[test]
fn the_list_of_redactions_cannot_be_hidden() {
    for (name, metadata, expected) in [
        ("$$$redactions", r#"{"$maxAge":1}"#, "invalid data"),
        ("$$$redactions", r#"{"$tb":1}"#, "invalid data"),
        ("$$$redactions", r#"{"$acl":{}}"#, "accepted"),
        ("$$redactions", r#"{"$tb":1}"#, "accepted"),
    ] {
        let result = erasure::check_metadata(&stream(name), &document(metadata));
        assert_eq!(verdict(result), expected, "{name} {metadata}");
    }
}

fn request(reason: &str, subject: Subject) -> Request {
    Request {
        id: Uuid::from_u128(1),
        subject,
        reason: reason.to_owned(),
        rebuild: false,
        emitted: false,
        actor: Actor::Cluster,
    }
}

#[test]
fn an_erasure_needs_a_reason_and_a_bounded_subject() {
    let (_directory, store) = empty_store();
    let streams = |name, count| Subject {
        streams: vec![stream(name); count],
        ..Subject::default()
    };
    let tombstoned_event = Subject {
        tombstone: true,
        ..Subject::events(vec![Position::new(1)])
    };
    let longest = "r".repeat(REASON_BYTES_MAX);
    for (reason, subject, expected) in [
        (longest.as_str(), streams("user-1", EVENTS_MAX), "accepted"),
        (
            &format!("{longest}r"),
            streams("user-1", 1),
            "invalid reason",
        ),
        (" ", streams("user-1", 1), "invalid reason"),
        ("none", Subject::default(), "invalid events"),
        ("many", streams("user-1", EVENTS_MAX + 1), "invalid events"),
        ("system", streams("$user-ann", 1), "invalid streams"),
        ("tombstone", tombstoned_event, "invalid tombstone"),
    ] {
        let result = check_erasure_request(&store, &request(reason, subject));
        assert_eq!(verdict(result), expected, "{reason}");
    }
}

#[test]
fn an_event_that_the_server_depends_on_cannot_be_erased() {
    use annals_core::erasure::{Protection, Rejection};

    let (_directory, store) = empty_store();
    let check = |position| {
        check_erasure_request(&store, &request("asked", Subject::events(vec![position])))
    };

    // Each stream gets two events.
    for (name, is_in_use) in [
        ("order-1", [false, false]),
        ("$audit", [false, false]),
        ("$user-ann", [false, true]),
        ("$users", [true, true]),
        ("$providers", [true, true]),
        ("$persistentSubscriptionConfig", [true, true]),
    ] {
        let first = store.tail().next();
        let events = [1, 2].map(|id| event(id, "Noted", "", "{}"));
        apply(&store, "", append(name, events.into()));
        for (position, is_in_use) in [first, first.next()].into_iter().zip(is_in_use) {
            let protected = Rejection::Protected {
                position: position.get(),
                why: Protection::InUse,
            };
            let expected = if is_in_use {
                Err(protected.into())
            } else {
                Ok(())
            };
            assert_eq!(check(position), expected, "{name}");
        }
    }
    assert!(matches!(
        check(store.tail().next()),
        Err(Failure::ErasureNotFound(_))
    ));
}

#[tokio::test]
async fn deletions_and_changes_of_permissions_are_audited_if_there_is_a_caller_to_name() {
    let (_directory, store) = empty_store();
    let write = |name| append(name, vec![document("{}")]);
    let imported = |name| import(name, Revision::FIRST, document("{}"));
    for (command, is_audited) in [
        (write("order-1"), false),
        (write("$snapshot-order-1"), false),
        (write("$$order-1"), true),
        (write("$settings"), true),
        (write("$mine"), true),
        (delete("order-1"), true),
        (tombstone("order-1"), true),
        // The entry of the whole import covers the streams of applications.
        (imported("$$order-1"), false),
        (imported("$user-bob"), true),
    ] {
        let entries = auditing::entries(&store, Author::Caller(&ann()), &command).await;
        assert_eq!(entries.is_some(), is_audited, "{command:?}");
        let entries = auditing::entries(&store, Author::Caller(&Caller::open()), &command).await;
        assert!(entries.is_none(), "{command:?}");
    }
}

#[test]
fn a_command_that_a_component_proposes_names_its_caller() {
    let caller = ann();
    assert_eq!(
        origin::vouched(Author::ComponentFor(Component::Sessions, &caller)).name,
        "ann"
    );
    assert_eq!(
        origin::vouched(Author::Component(Component::Sessions)),
        Principal::node()
    );
}
