//! Random histories with redactions, legal holds, scavenges, authors, tags and conditions. A node must
//! reach the same state whether it applies them, catches up, or recovers from a crash.

mod conventions;
mod eviction;

use std::io;
use std::path::Path;

use annals_core::decide::Heads as _;
use annals_core::erasure::{Change, Hold, Request, Scope, Subject};
use annals_core::origin::SaltSeed;
use annals_core::{
    Batch, Command, Expected, Housekeeping, Position, Principal, Proposal, Reclaim, Scavenge,
    Timestamp,
};
use annals_store::verify::{Audience, Problems, verify};
use annals_store::{Direction, Durable, Options, PageLimit, Record, Store};
use bytes::Bytes;
use proptest::prelude::*;
use tempfile::TempDir;
use uuid::Uuid;

use crate::common::tags::assert_tags_are;
use crate::common::{
    Reference, any_proposal, any_stream, apply_rest, assert_equal, create_accounts, filler, mark,
    proposal, proposals, pull_views, raise_to_newest, small, workload,
};

const AUTHOR: &str = "ann";

/// The variable that names the data directory of the process that crashes.
const DATA_VARIABLE: &str = "ANNALS_STORE_TEST_DATA";

fn open(options: Options) -> (TempDir, Store) {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), options).expect("opens");
    (data, store)
}

fn start(id: u128, subject: Subject) -> Change {
    Change::Start(Request {
        id: Uuid::from_u128(id),
        subject,
        reason: "ticket 12".to_owned(),
        rebuild: false,
        emitted: false,
        actor: annals_core::erasure::Actor::Cluster,
    })
}

fn any_change() -> impl Strategy<Value = Change> {
    let positions = || proptest::collection::vec((1..30u64).prop_map(Position::new), 1..3);
    let hold = |(stream, immutable): (annals_core::StreamName, bool)| Hold {
        name: "case".to_owned(),
        scope: Scope::Stream(stream.to_string()),
        reason: "litigation".to_owned(),
        immutable,
    };
    prop_oneof![
        6 => (1..40u128, positions()).prop_map(|(id, positions)| start(id, Subject::events(positions))),
        1 => (1..40u128, any_stream(), any::<bool>())
            .prop_map(|(id, stream, tombstone)| start(id, Subject::stream(stream, tombstone))),
        1 => (1..40u128, positions(), proptest::collection::vec(any_stream(), 1..3))
            .prop_map(|(id, events, streams)| start(id, Subject { events, streams, tombstone: false })),
        4 => positions().prop_map(|positions| Change::Redact { erasure: Uuid::nil(), positions }),
        1 => (any_stream(), any::<bool>()).prop_map(hold).prop_map(Change::PlaceHold),
        1 => Just(Change::LiftHold("case".to_owned())),
    ]
}

/// Returns the proposal of a command that has an author.
fn authored(command: Command) -> Proposal {
    Proposal {
        principal: Principal::vouched(AUTHOR),
        seed: None,
        audit: None,
        command,
    }
}

fn any_entry() -> impl Strategy<Value = Batch> {
    let proposal = prop_oneof![
        2 => any_proposal(),
        1 => any_change().prop_map(|change| authored(change.into())),
    ];

    // Some entries are far enough apart for snapshots to be accepted again.
    let seconds = 0..3_000u64;
    (seconds, proptest::collection::vec(proposal, 1..6)).prop_map(|(seconds, proposals)| Batch {
        stamped: Timestamp::default().plus_seconds(seconds),
        proposals,
    })
}

/// Returns an entry that records the cluster version, appends events, starts the erasure with the
/// nil id by redacting one of them, and creates the accounts.
fn first_entry() -> Batch {
    let mut batch = filler("a-1", 1_000, 8);
    let append = Proposal {
        seed: Some(SaltSeed([7; 16])),
        ..authored(batch.proposals.remove(0).command)
    };
    let erase = start(0, Subject::events(vec![Position::new(3)]));
    batch.proposals = vec![proposal(raise_to_newest()), append, proposal(erase.into())];
    batch.proposals.extend(create_accounts());
    batch
}

/// Returns the command that starts a scavenge, or proposes its next events.
fn scavenge_command(reference: &Reference) -> Command {
    let Some(scavenge) = reference.registers.scavenge.filter(Scavenge::is_running) else {
        let id = Uuid::from_u128(reference.applied.into());
        return Command::Housekeeping(Housekeeping::StartScavenge { id });
    };
    let through = scavenge.point.min(scavenge.cursor.plus(20));
    Command::Housekeeping(Housekeeping::Reclaim(Reclaim {
        scavenge: scavenge.id,
        from: scavenge.cursor,
        through,
        positions: (scavenge.cursor.get() + 1..=through.get())
            .map(Position::new)
            .collect(),
    }))
}

const ALL: PageLimit = PageLimit {
    records: usize::MAX,
    bytes: usize::MAX,
};

fn records(store: &Store) -> Vec<Record> {
    store
        .read_all(Position::START, Direction::Forward, ALL)
        .expect("readable")
}

fn assert_matches_model(store: &Store, reference: &Reference) {
    assert_eq!(store.registers(), reference.registers);
    for stream in reference.streams() {
        let Ok(head) = reference.head(&stream);
        assert_eq!(store.head(&stream).expect("readable"), head, "{stream}");
    }
    let Ok(holds) = reference.holds();
    assert_eq!(store.holds().expect("readable"), *holds);
    assert_tags_are(store, reference);

    let records = records(store);
    assert_eq!(records.len(), reference.events.len());
    for (record, (placed, _)) in records.iter().zip(&reference.events) {
        let at = placed.position;
        assert_eq!(
            record.is_reclaimed(),
            reference.reclaimed.contains(&at),
            "{at}"
        );
        assert_eq!(
            record.is_redacted(),
            reference.redacted.contains(&at),
            "{at}"
        );
        if !record.is_reclaimed() {
            assert_eq!(&record.data(), placed.event.data(), "{at}");
        } else if !placed.stream.is_metastream() {
            assert!(
                record.data().is_empty() && record.metadata().is_empty(),
                "{at}"
            );
            assert_eq!(record.created_by(), None, "{at}");
        }
    }
}

/// Catches up to a point of another node, which may have redacted more since.
fn catch_up(store: &Store, leader: &Store, point: &Durable) {
    let mut catch_up = store.begin_catch_up().expect("begins");
    let known = catch_up.position();
    let lacks_stubs = catch_up.lacks_stubs(&point.residue).expect("readable");
    let mut stubs: Vec<Bytes> = Vec::new();
    let mut missing: Vec<Bytes> = Vec::new();
    let sent = leader.read_all_local(Position::START, Direction::Forward, ALL);
    for record in sent.expect("readable") {
        if record.position() <= known && record.is_reclaimed() && lacks_stubs {
            stubs.push(record.encoded().clone());
        } else if record.position() > known && record.position() <= point.position {
            missing.push(record.encoded().clone());
        }
    }
    for chunk in stubs.chunks(3) {
        catch_up
            .reclaim(chunk.to_vec())
            .expect("stubs of known events");
    }
    for chunk in missing.chunks(5) {
        catch_up.ingest(chunk.to_vec()).expect("it follows");
    }
    pull_views(&mut catch_up, leader, &point.residue);
    catch_up
        .finish(point.mark.clone(), &point.residue)
        .expect("the same log");
}

fn durable(store: &Store) -> Durable {
    store.flush().expect("flushed");
    store
        .durable()
        .expect("readable")
        .expect("something was applied")
}

struct Nobody;

impl Audience for Nobody {
    fn event(&mut self, _: &Record) -> io::Result<()> {
        Ok(())
    }

    fn progress(&mut self, _: &'static str, _: u64, _: u64) {}
}

fn assert_intact(data: &Path) {
    let mut problems = Problems::default();
    verify(data, &mut problems, &mut Nobody).expect("nobody objects");
    assert!(problems.is_empty(), "{problems:?}");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    #[test]
    fn a_node_that_caught_up_has_redacted_the_same_events(
        later in proptest::collection::vec((any_entry(), proptest::bool::weighted(0.3)), 2..20),
        known in any::<proptest::sample::Index>(),
        target in any::<proptest::sample::Index>(),
    ) {
        // The leader applies all entries. The follower will catch up to the point after `target` of them.
        let target = 1 + target.index(later.len() + 1);
        let (leader_data, leader) = open(small());
        let mut reference = Reference::default();
        let mut entries = Vec::new();
        let mut point = None;
        for (mut batch, scavenges) in std::iter::once((first_entry(), false)).chain(later) {
            if scavenges {
                batch.proposals.push(proposal(scavenge_command(&reference)));
            }
            let expected = reference.apply(&batch);
            let outcomes = leader.apply(mark(reference.applied), Some(batch.clone()));
            prop_assert_eq!(outcomes.expect("applied"), expected);
            entries.push(batch);
            if entries.len() == target {
                point = Some(durable(&leader));
            }
        }
        assert_matches_model(&leader, &reference);

        // The follower has whole records that are redacted later, and gets stubs before their redactions.
        let (data, follower) = open(small());
        apply_rest(&follower, &entries[..known.index(target)]);
        catch_up(&follower, &leader, &point.expect("the target was reached"));
        apply_rest(&follower, &entries);
        assert_equal(&follower, &leader);
        assert_tags_are(&follower, &reference);

        drop(follower);
        let follower = Store::open(data.path(), small()).expect("opens again");
        assert_matches_model(&follower, &reference);
        drop((follower, leader));
        assert_intact(data.path());
        assert_intact(leader_data.path());
    }
}

#[test]
fn a_node_that_was_down_redacts_its_records_without_being_sent_stubs() {
    let redacted = Position::new(4);
    let redact = Change::Redact {
        erasure: Uuid::nil(),
        positions: vec![redacted],
    };
    let second = Batch {
        stamped: Timestamp::default(),
        proposals: proposals(vec![redact.into()]),
    };
    let entries = [first_entry(), second];
    let (_leader_data, leader) = open(small());
    apply_rest(&leader, &entries);

    // With the default options, the record is among the recent ones in memory.
    let (_data, follower) = open(Options::default());
    apply_rest(&follower, &entries[..1]);
    let record = follower
        .record(redacted)
        .expect("readable")
        .expect("not yet redacted");
    assert_eq!(record.created_by(), Some(AUTHOR));

    catch_up(&follower, &leader, &durable(&leader));
    assert_eq!(follower.record(redacted).expect("readable"), None);
    let stub = follower.stored_record(redacted).expect("readable");
    assert!(stub.expect("a stub").is_redacted());
    assert_eq!(follower.registers().last_redaction, Some(leader.tail()));
    assert_equal(&follower, &leader);
}

#[test]
fn a_snapshot_that_is_rejected_after_a_redaction_needs_another_scrub() {
    // With the second expectation, a conflict rejects the snapshot before the pause does.
    for expected in [Expected::Any, Expected::Exists] {
        let mut snapshot = filler("$snapshot-state@a-1", 2_000, 1);
        let Command::Append(append) = &mut snapshot.proposals[0].command else {
            panic!("a filler appends");
        };
        append.targets[0].expected = expected;
        let entries = [first_entry(), snapshot];
        let (_data, store) = open(small());
        apply_rest(&store, &entries[..1]);
        let tail = store.tail();
        assert_eq!(*store.watch_resent().borrow(), None);

        apply_rest(&store, &entries);
        assert_eq!(store.tail(), tail, "the snapshot is rejected");
        let resent = store.watch_resent().borrow().expect("a notice");
        assert_eq!(
            Some(resent.redacted_through),
            store.registers().last_redaction
        );
    }
}

/// Returns an entry that appends one event with this data. `id` must be unique.
fn entry_with(stream: &str, id: u128, data: &'static str) -> Batch {
    let mut batch = filler(stream, id, 1);
    let Command::Append(append) = &mut batch.proposals[0].command else {
        panic!("a filler appends");
    };
    let (_, event) = &mut append.events[0];
    *event = annals_core::Event::new(
        event.id(),
        event.event_type().clone(),
        annals_core::Content::Json,
        annals_core::Properties::Opaque,
        Bytes::new(),
        Bytes::from_static(data.as_bytes()),
    );
    batch
}

#[test]
fn the_policy_document_outlives_its_event() {
    const DOCUMENT: &str = r#"{"streamRules":[{"startsWith":"order-","policy":"p"}],
        "streamPolicies":{"p":{"$r":[],"$w":[],"$d":[],"$mr":[],"$mw":[]}}}"#;
    let (leader_data, leader) = open(small());
    let mut reference = Reference::default();
    let apply = |reference: &mut Reference, batch: Batch| {
        let expected = reference.apply(&batch);
        let outcomes = leader.apply(mark(reference.applied), Some(batch));
        assert_eq!(outcomes.expect("applied"), expected);
    };
    let entry_of = |command| Batch {
        stamped: Timestamp::from_ticks(1_000),
        proposals: proposals(vec![command]),
    };
    let rule_count = |store: &Store| {
        let policies = store.policies().expect("readable");
        policies.map(|policies| policies.rule_count())
    };

    assert_eq!(rule_count(&leader), None);

    // The document is truncated and reclaimed before anybody has parsed it.
    apply(&mut reference, entry_with("$policies", 2, DOCUMENT));
    let position = leader.tail();
    apply(&mut reference, entry_with("$$$policies", 3, r#"{"$tb":9}"#));
    for _ in 0..2 {
        let command = scavenge_command(&reference);
        apply(&mut reference, entry_of(command));
    }
    assert_eq!(leader.record(position).expect("readable"), None);
    assert_eq!(rule_count(&leader), Some(1));

    let (_data, follower) = open(small());
    catch_up(&follower, &leader, &durable(&leader));
    assert_eq!(rule_count(&follower), Some(1));
    drop(leader);
    let reopened = Store::open(leader_data.path(), small()).expect("opens");
    assert_eq!(rule_count(&reopened), Some(1));
}

/// Returns the same entries in every process. Each redacts an event that may be on disk already.
fn redacting_workload() -> Vec<Batch> {
    let mut entries = vec![first_entry()];
    for (number, mut batch) in (0..).zip(workload(300)) {
        let positions = vec![Position::new(4 + 3 * number)];
        let erasure = Uuid::nil();
        batch
            .proposals
            .push(proposal(Change::Redact { erasure, positions }.into()));
        entries.push(batch);
    }
    entries
}

#[test]
#[ignore = "run by another test in a process of its own"]
fn redacts_and_aborts() {
    let data = std::env::var_os(DATA_VARIABLE).expect("set by the other test");
    let store = Store::open(data.as_ref(), Options::default()).expect("opens");
    let entries = redacting_workload();
    apply_rest(&store, &entries[..150]);
    store.flush().expect("flushed");
    apply_rest(&store, &entries);
    std::process::abort();
}

#[test]
fn redactions_that_a_crash_lost_are_applied_again() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let output = std::process::Command::new(std::env::current_exe().expect("this test"))
        .args(["--exact", "--ignored", "erasure::redacts_and_aborts"])
        .env(DATA_VARIABLE, data.path())
        .output()
        .expect("runs");
    assert!(!output.status.success(), "it aborts");

    // The store has exactly the redactions up to its mark.
    let entries = redacting_workload();
    let recovered = Store::open(data.path(), Options::default()).expect("opens after a crash");
    assert_eq!(recovered.mark(), Some(mark(150)));
    let (_other_data, undisturbed) = open(Options::default());
    apply_rest(&undisturbed, &entries[..150]);
    assert_equal(&recovered, &undisturbed);
    let last_redaction = recovered.registers().last_redaction;
    assert_eq!(last_redaction, undisturbed.registers().last_redaction);

    apply_rest(&recovered, &entries);
    apply_rest(&undisturbed, &entries);
    assert!(recovered.registers().last_redaction > last_redaction);
    assert_equal(&recovered, &undisturbed);
    drop(recovered);
    assert_intact(data.path());
}
