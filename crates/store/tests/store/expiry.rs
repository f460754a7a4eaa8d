//! The retention of system streams, which needs no scavenge.

use annals_core::projection::{Change, Mode, Name, owner_in, with_status};
use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Housekeeping, Position,
    Properties, Proposal, Revision, StreamName, Timestamp,
};
use annals_store::{Direction, ExpirySearch, PageLimit, Record, ScanLimit, Store};
use bytes::Bytes;
use tempfile::TempDir;
use uuid::Uuid;

use crate::common::{mark, small};

const HOUR: u64 = 60 * 60;

/// A store, and what its leader does.
struct Leader {
    store: Store,
    entries: u64,
    now: Timestamp,
    _data: TempDir,
}

impl Leader {
    fn new() -> Leader {
        let data = tempfile::tempdir().expect("a temporary directory");
        Leader {
            store: Store::open(data.path(), small()).expect("opens"),
            entries: 0,
            now: Timestamp::default().plus_seconds(1_800_000_000),
            _data: data,
        }
    }

    fn apply(&mut self, command: impl Into<Command>) {
        self.entries += 1;
        let batch = Batch {
            stamped: self.now,
            proposals: vec![Proposal::of_node(command.into())],
        };
        let applied = self.store.apply(mark(self.entries), Some(batch));
        applied.expect("applied");
    }

    fn append(&mut self, stream: &str, data: &'static str) {
        let event = Event::new(
            EventId::new(Uuid::from_u128(u128::from(self.entries) + 1)).expect("not nil"),
            EventType::new("T").expect("a type"),
            Content::Json,
            Properties::Opaque,
            Bytes::new(),
            Bytes::from_static(data.as_bytes()),
        );
        let append = Append::single(name(stream), Expected::Any, vec![event]);
        self.apply(Command::Append(append));
    }

    fn delete(&mut self, stream: &str) {
        self.apply(Command::Delete {
            stream: name(stream),
            expected: Expected::Any,
        });
    }

    fn create_projection(&mut self) {
        self.apply(Housekeeping::ChangeProjection(Change::Create {
            name: projection(),
            mode: Mode::Continuous,
            emits: false,
            definition: script(),
        }));
    }

    fn delete_projection(&mut self) {
        self.apply(Housekeeping::ChangeProjection(Change::Disable {
            name: projection(),
            abort: false,
        }));
        self.apply(Housekeeping::ChangeProjection(Change::Delete {
            name: projection(),
        }));
    }

    /// Returns the revisions of the projection's definitions that are not stubs.
    fn scripts(&self) -> Vec<u64> {
        let mut content = self.content();
        content.retain(|record| record.stream() == "$projections-p");
        content
            .iter()
            .map(|record| record.revision().get())
            .collect()
    }

    /// Starts and stops a scavenge, which leaves its history.
    fn record_a_scavenge(&mut self) {
        let id = Uuid::from_u128(u128::from(self.entries) + 1);
        self.apply(Housekeeping::StartScavenge { id });
        self.apply(Housekeeping::StopScavenge { id: None });
    }

    /// Makes one pass. Returns the number of events that it has examined, at most.
    fn expire(&mut self) -> usize {
        self.reclaim(ExpirySearch::new(self.now))
    }

    fn reclaim(&mut self, mut search: ExpirySearch) -> usize {
        const STEP_EVENTS: usize = 100;
        let mut examined = 0;
        while !search.is_done() {
            let positions = search.step(&self.store, STEP_EVENTS).expect("readable");
            examined += STEP_EVENTS;
            self.apply(Housekeeping::Expire { positions });
        }
        examined
    }

    /// Returns the events that are not stubs, except those of metadata streams.
    fn content(&self) -> Vec<Record> {
        let all = PageLimit {
            records: usize::MAX,
            bytes: usize::MAX,
        };
        let records = self
            .store
            .read_all(Position::START, Direction::Forward, all);
        let mut records = records.expect("readable");
        records.retain(|record| !record.is_reclaimed() && !record.stream().starts_with("$$"));
        records
    }

    fn events_in(&self, stream: &str) -> usize {
        let content = self.content();
        content.iter().filter(|it| it.stream() == stream).count()
    }
}

fn projection() -> Name {
    Name::new("p").expect("a name")
}

fn script() -> Bytes {
    let query = "x".repeat(1_000);
    Bytes::from(format!(r#"{{"query":"{query}","runAs":"ann"}}"#))
}

fn name(text: &str) -> StreamName {
    StreamName::new(text.to_owned()).expect("a name")
}

#[test]
fn system_streams_hold_no_more_after_many_rounds_than_after_a_tenth() {
    let mut leader = Leader::new();
    let mut kept = Vec::new();
    for round in 1..=400 {
        let checkpoints = format!("$persistentsubscription-a::{round}-checkpoint");
        leader.append(&checkpoints, "1");
        leader.delete(&checkpoints);
        leader.append(&format!("$session-{round}"), "{}");
        leader.append(&format!("$session-{round}"), "{}");
        for stream in [
            "$persistentsubscription-a::g-checkpoint",
            "$user-ann",
            "$connectors",
            "$connector-mail",
        ] {
            leader.append(stream, "{}");
        }
        leader.record_a_scavenge();

        if round == 40 || round == 400 {
            let tail = leader.store.tail();
            leader.expire();
            assert_eq!(leader.store.tail(), tail, "no event is appended");
            kept.push(leader.content().len());
        }
    }
    // Two checkpoints, 20 events of three streams, and 30 scavenges with two events and two links each.
    assert_eq!(kept, [182, 182]);
}

#[test]
fn a_session_expires_after_it_has_lasted_and_the_audit_trail_only_by_its_metadata() {
    let mut leader = Leader::new();
    leader.append("$session-with-a-held-clock", "{}");
    leader.append("order-1", "{}");
    leader.append("$session-1", "{}");
    leader.append("$audit", "{}");
    leader.now = leader.now.plus_seconds(12 * HOUR);
    leader.expire();
    assert_eq!(leader.events_in("$session-1"), 1);
    assert_eq!(leader.events_in("$session-with-a-held-clock"), 1);

    leader.now = leader.now.plus_seconds(10_000 * HOUR);
    leader.append("$audit", "{}");
    leader.expire();
    assert_eq!(leader.events_in("$session-1"), 0);
    assert_eq!(leader.events_in("$audit"), 2);

    leader.append("$$$audit", r#"{"$maxAge":3600}"#);
    leader.expire();
    assert_eq!(leader.events_in("$audit"), 1);
}

#[test]
fn a_grace_period_starts_when_an_event_expires_and_not_when_it_is_written() {
    const CHECKPOINTS: &str = "$persistentsubscription-a::g-checkpoint";
    const DEFINITIONS: &str = "$persistentSubscriptionConfig";
    let streams = [CHECKPOINTS, DEFINITIONS, "$user-ann"];
    let pass_after = |leader: &mut Leader, hours: u64| {
        leader.now = leader.now.plus_seconds(hours * HOUR);
        leader.reclaim(ExpirySearch::new(leader.now).with_grace_period(24 * HOUR));
        streams.map(|stream| leader.events_in(stream))
    };
    let mut leader = Leader::new();
    leader.append("order-1", "{}");
    for stream in streams {
        leader.append(stream, "{}");
    }
    assert_eq!(pass_after(&mut leader, 1_000), [1, 1, 1]);

    // The first event of each stream expires now.
    leader.append(CHECKPOINTS, "{}");
    leader.append(CHECKPOINTS, "{}");
    leader.append(DEFINITIONS, "{}");
    leader.append("$$$persistentSubscriptionConfig", r#"{"$tb":1}"#);
    leader.delete("$user-ann");
    assert_eq!(pass_after(&mut leader, 23), [3, 2, 1]);

    // Later changes do not prolong its period.
    leader.append(CHECKPOINTS, "{}");
    leader.append(DEFINITIONS, "{}");
    leader.append("$$$persistentSubscriptionConfig", r#"{"$tb":2}"#);
    assert_eq!(pass_after(&mut leader, 2), [3, 2, 0]);
    assert_eq!(pass_after(&mut leader, 24), [2, 1, 0]);
}

#[test]
fn hidden_events_of_applications_and_parked_events_wait_for_a_scavenge() {
    let mut leader = Leader::new();
    let streams = [
        "order-1",
        "$persistentsubscription-a::g-parked",
        "$connector-mail-parked",
        "$backups",
    ];
    for stream in streams {
        leader.append(stream, "{}");
        leader.delete(stream);
    }
    leader.expire();
    assert_eq!(leader.content().len(), streams.len());

    // `apply` protects an application's event even from a leader that names it.
    let positions = vec![Position::new(1)];
    leader.apply(Housekeeping::Expire { positions });
    assert_eq!(leader.events_in("order-1"), 1);
}

#[test]
fn a_pass_examines_neither_applications_nor_what_earlier_passes_have_reclaimed() {
    let mut leader = Leader::new();
    for _ in 0..500 {
        leader.append("order-1", "{}");
        leader.append("$connector-mail", "{}");
    }
    assert!(leader.expire() >= 500);
    assert_eq!(leader.expire(), 100);
    assert_eq!(leader.store.registers().expired, Some(480));
    assert_eq!(leader.store.registers().scavenge, None);
}

#[test]
fn a_running_scavenge_counts_expired_events_and_frees_their_space() {
    let mut leader = Leader::new();
    leader.append("$session-1", "{}");
    leader.append("$session-1", "{}");
    let id = Uuid::from_u128(1);
    leader.apply(Housekeeping::StartScavenge { id });
    leader.expire();

    let scavenge = leader.store.registers().scavenge.expect("it runs");
    assert_eq!((scavenge.events, scavenge.bytes), (2, 4));
    let limit = ScanLimit {
        records: usize::MAX,
        bytes: usize::MAX,
    };
    let gone = leader.store.find_gone(&scavenge, limit).expect("readable");
    leader.apply(Housekeeping::Reclaim(gone.step));
    let compacted = leader.store.compact_reclaimed().expect("compacted");
    assert!(compacted.is_some());
}

#[test]
fn a_scavenge_that_finds_nothing_frees_the_space_of_an_earlier_pass() {
    let mut leader = Leader::new();
    leader.append("$user-ann", "{}");
    leader.delete("$user-ann");
    leader.expire();
    let id = Uuid::from_u128(1);
    leader.apply(Housekeeping::StartScavenge { id });

    let scavenge = leader.store.registers().scavenge.expect("it runs");
    let limit = ScanLimit {
        records: usize::MAX,
        bytes: usize::MAX,
    };
    let gone = leader.store.find_gone(&scavenge, limit).expect("readable");
    assert!(gone.step.positions.is_empty());
    leader.apply(Housekeeping::Reclaim(gone.step));
    let compacted = leader.store.compact_reclaimed().expect("compacted");
    assert!(compacted.is_some());
    assert_eq!(leader.store.pending_compaction().expect("readable"), 0);
}

#[test]
fn a_node_that_has_missed_a_pass_pulls_its_stubs() {
    let mut leader = Leader::new();
    let mut follower = Leader::new();
    for node in [&mut leader, &mut follower] {
        node.append("$session-1", "{}");
        node.append("$session-1", "{}");
    }
    leader.expire();

    leader.store.flush().expect("flushed");
    let durable = leader.store.durable().expect("readable");
    let residue = durable.expect("something was applied").residue;
    let catch_up = follower.store.begin_catch_up().expect("begins");
    assert!(catch_up.lacks_stubs(&residue).expect("readable"));
}

#[test]
fn a_projection_keeps_its_latest_scripts_and_those_in_use() {
    let mut leader = Leader::new();
    leader.create_projection();

    // Each rebuild replaces the one before, so the first script stays live.
    for _ in 0..50 {
        leader.apply(Housekeeping::ChangeProjection(Change::Rebuild {
            name: projection(),
            definition: script(),
        }));
    }
    leader.expire();
    let expected: Vec<u64> = std::iter::once(0).chain(31..=50).collect();
    assert_eq!(leader.scripts(), expected);

    // It expires when it is replaced, although stubs follow it.
    leader.apply(Housekeeping::ChangeProjection(Change::Update {
        name: projection(),
        definition: script(),
        emits: None,
    }));
    leader.expire();
    let expected: Vec<u64> = (32..=51).collect();
    assert_eq!(leader.scripts(), expected);
}

#[test]
fn a_deleted_projection_leaves_only_outlines_and_results_after_the_grace_period() {
    let mut leader = Leader::new();
    leader.append("order-1", "{}"); // The log's clock starts with the first event of an application.
    leader.create_projection();
    leader.append("$projections-p-result", "{}");

    // The period starts with the deletion, however old the script is.
    leader.now = leader.now.plus_seconds(48 * HOUR);
    leader.delete_projection();
    for expected in [vec![0], vec![]] {
        leader.reclaim(ExpirySearch::new(leader.now).with_grace_period(24 * HOUR));
        assert_eq!(leader.scripts(), expected);
        leader.now = leader.now.plus_seconds(25 * HOUR);
    }

    let definitions = projection().definitions();
    let stub = leader.store.stored_record_at(&definitions, Revision::FIRST);
    let stub = stub.expect("readable").expect("a stub");
    assert_eq!(owner_in(stub.data_slice()).as_deref(), Some("ann"));
    assert!(stub.encoded().len() < 300);
    assert_eq!(Record::from_slice(stub.encoded()), Ok(stub.clone()));
    assert_eq!(leader.events_in("$projections-p-result"), 1);
}

/// Returns a definition as a node encodes it.
fn published(query: &str) -> Bytes {
    let json = format!(r#"{{"query":"{query}","runAs":"ann","properties":"{{\"tool\":\"t\"}}"}}"#);
    with_status(json.as_bytes())
}

/// Returns the latest event of the projection's stream, or its stub.
fn latest_published(leader: &Leader) -> Record {
    let stream = projection().definitions();
    let head = leader.store.head(&stream).expect("readable");
    let last = head.last.expect("the stream exists");
    let record = leader.store.stored_record_at(&stream, last);
    record.expect("readable").expect("an event")
}

fn create_published(leader: &mut Leader) {
    leader.apply(Housekeeping::ChangeProjection(Change::Create {
        name: projection(),
        mode: Mode::Continuous,
        emits: false,
        definition: published("first"),
    }));
}

#[test]
fn the_latest_event_of_a_projection_has_its_live_script_and_its_status() {
    let mut leader = Leader::new();
    create_published(&mut leader);
    assert_eq!(
        latest_published(&leader).metadata_slice(),
        br#"{"tool":"t"}"#
    );

    let name = projection;
    let disable = || Change::Disable {
        name: name(),
        abort: false,
    };
    let update = Change::Update {
        name: name(),
        definition: published("second"),
        emits: None,
    };
    let rebuild = Change::Rebuild {
        name: name(),
        definition: published("third"),
    };
    let switch = Change::Switch {
        name: name(),
        version: 4,
    };
    for (change, enabled, deleted, query) in [
        (disable(), false, false, "first"),
        (update, false, false, "second"),
        (Change::Enable { name: name() }, true, false, "second"),
        (rebuild, true, false, "second"),
        (switch, true, false, "third"),
        (disable(), false, false, "third"),
        (Change::Delete { name: name() }, false, true, "third"),
    ] {
        leader.apply(Housekeeping::ChangeProjection(change));
        let stored = latest_published(&leader);
        let expanded = leader.store.expand_restatement(&stored).expect("readable");
        let record = expanded.unwrap_or(stored);
        let json = record.data_slice();
        assert_eq!(annals_json::field::<bool>(json, "enabled"), Some(enabled));
        assert_eq!(annals_json::field::<bool>(json, "deleted"), Some(deleted));
        assert_eq!(
            annals_json::field::<String>(json, "query").as_deref(),
            Some(query)
        );
    }
}

#[test]
fn a_restatement_expires_with_the_next_one_and_displaces_no_script() {
    let mut leader = Leader::new();
    create_published(&mut leader);
    leader.apply(Housekeeping::ChangeProjection(Change::Update {
        name: projection(),
        definition: published("second"),
        emits: None,
    }));
    for _ in 0..15 {
        leader.apply(Housekeeping::ChangeProjection(Change::Disable {
            name: projection(),
            abort: false,
        }));
        let enable = Change::Enable { name: projection() };
        leader.apply(Housekeeping::ChangeProjection(enable));
    }
    leader.expire();
    assert_eq!(leader.scripts(), [0, 1, 31]);

    leader.delete_projection();
    leader.expire();
    assert!(leader.scripts().is_empty());
    let stub = latest_published(&leader);
    assert_eq!(owner_in(stub.data_slice()).as_deref(), Some("ann"));
}

#[test]
fn a_change_of_the_status_stores_no_copy_of_the_script() {
    let mut leader = Leader::new();
    create_published(&mut leader);
    let definition = latest_published(&leader);
    leader.apply(Housekeeping::ChangeProjection(Change::Disable {
        name: projection(),
        abort: false,
    }));
    let restatement = latest_published(&leader);
    assert_eq!(
        restatement.data_slice(),
        br#"{"enabled":false,"deleted":false,"restates":0,"runAs":"ann"}"#
    );

    // Readers no longer receive the script once its only event is redacted.
    leader.apply(Housekeeping::ChangeProjection(Change::Update {
        name: projection(),
        definition: published("second"),
        emits: None,
    }));
    let expand = |leader: &Leader| {
        leader
            .store
            .expand_restatement(&restatement)
            .expect("readable")
    };
    assert!(expand(&leader).is_some());
    let request = annals_core::erasure::Request {
        id: uuid::Uuid::from_u128(1),
        subject: annals_core::erasure::Subject::events(vec![definition.position()]),
        reason: "a test".to_owned(),
        rebuild: false,
        emitted: false,
        actor: annals_core::erasure::Actor::Cluster,
    };
    leader.apply(annals_core::erasure::Change::Start(request));
    assert_eq!(expand(&leader), None);
}
