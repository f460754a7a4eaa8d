//! The queue and its appends against a real store, with a clock that the tests set.

use annals_core::erasure::{Actor, Change, Request, Subject};
use annals_core::system_streams::names::{TIMER_CHECKPOINTS, TIMER_IMPORTS};
use annals_core::timer::{CANCELLED, FIRED, SKIPPED, fired_id};
use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Import, Imported,
    Outcome, Position, Principal, Properties, Proposal, Revision, StreamName, Timestamp, rfc3339,
};
use annals_store::{Mark, Options, Record, Store};
use prost::Message as _;
use tempfile::TempDir;
use uuid::Uuid;

use crate::firing::{Attempt, Firing};
use crate::queue::{CHECKPOINT_KEYS, Queue};

const TIMER: &str = "$timer-a@due";

/// A leader whose commands are applied at once.
struct Leader {
    store: Store,
    queue: Queue,
    /// The clock, in seconds.
    now: u64,
    _directory: TempDir,
}

fn time(seconds: u64) -> Timestamp {
    Timestamp::default().plus_seconds(seconds)
}

fn name(stream: &str) -> StreamName {
    StreamName::new(stream).expect("a valid name")
}

fn event(event_type: &str, metadata: &str) -> Event {
    Event::new(
        EventId::new(Uuid::new_v4()).expect("not nil"),
        EventType::new(event_type).expect("a valid type"),
        Content::Json,
        Properties::Opaque,
        metadata.to_owned().into(),
        "[7]".into(),
    )
}

/// Returns an event that sets a timer. `more` has further members of its metadata, each after a comma.
fn timer(event_type: &str, due: u64, more: &str) -> Event {
    let metadata = format!(r#"{{"$due":"{}"{more}}}"#, rfc3339::exact(time(due)));
    event(&format!("$timer:{event_type}"), &metadata)
}

fn delete(stream: &str) -> Command {
    Command::Delete {
        stream: name(stream),
        expected: Expected::Any,
    }
}

fn erase(subject: Subject) -> Command {
    Command::from(Change::Start(Request {
        id: Uuid::new_v4(),
        subject,
        reason: "a test".to_owned(),
        rebuild: false,
        emitted: false,
        actor: Actor::Cluster,
    }))
}

impl Leader {
    fn new() -> Leader {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::open(directory.path(), Options::default()).expect("it opens");
        Leader {
            queue: Queue::resume(&store).expect("read"),
            store,
            now: 100,
            _directory: directory,
        }
    }

    fn apply(&self, command: Command) -> Outcome {
        self.propose(Proposal::of_node(command))
    }

    fn set_as(&self, account: &str, stream: &str, event: Event) {
        let append = Append::single(name(stream), Expected::Any, vec![event]);
        self.propose(Proposal {
            principal: Principal::vouched(account),
            ..Proposal::of_node(Command::Append(append))
        });
    }

    fn propose(&self, proposal: Proposal) -> Outcome {
        let mark = Mark {
            index: self.store.mark().map_or(1, |mark| mark.index + 1),
            opaque: "".into(),
        };
        let batch = Batch {
            stamped: time(self.now),
            proposals: vec![proposal],
        };
        let mut outcomes = self.store.apply(mark, Some(batch)).expect("applied");
        outcomes.pop().expect("one outcome")
    }

    fn append(&self, stream: &str, event: Event) -> Position {
        let append = Append::single(name(stream), Expected::Any, vec![event]);
        let outcome = self.apply(Command::Append(append)).into_append();
        outcome.expect("an append").expect("accepted").position
    }

    fn import(&self, stream: &str, event: Event) {
        let imported = Imported {
            stream: name(stream),
            revision: None,
            created: time(self.now - 1),
            event,
        };
        self.apply(Command::Import(Import {
            events: vec![imported],
            keeps_times: false,
        }));
    }

    fn plan(&mut self) -> Vec<Firing> {
        let page = self.queue.next_page(&self.store, time(self.now));
        page.expect("read").firings
    }

    fn commit(&mut self, firings: Vec<Firing>) {
        for firing in firings {
            let outcome = self.apply(firing.command).into_append();
            if let Err(rejection) = outcome.expect("an append") {
                self.queue.retry(Attempt::after(firing.key, &rejection));
            }
        }
        if let Some(checkpoint) = self.queue.checkpoint_if_due() {
            self.apply(checkpoint);
        }
    }

    /// Sets the clock, and examines pages until a few have had nothing to fire.
    fn run_at(&mut self, now: u64) {
        self.now = now;
        let mut empty_pages = 0;
        while empty_pages < 3 {
            let firings = self.plan();
            empty_pages += usize::from(firings.is_empty());
            self.commit(firings);
        }
    }

    fn fail_over(&mut self) {
        self.queue = Queue::resume(&self.store).expect("read");
    }

    fn records(&self, stream: &str) -> Vec<Record> {
        let stream = name(stream);
        let length = Revision::after(self.store.head(&stream).expect("read").last);
        let read = |revision| {
            let revision = Revision::saturating(revision);
            let record = self.store.stored_record_at(&stream, revision);
            record.expect("read").expect("it exists")
        };
        (0..length.get()).map(read).collect()
    }

    fn types(&self, stream: &str) -> Vec<String> {
        let records = self.records(stream);
        let types = records.iter().map(Record::event_type);
        types.map(str::to_owned).collect()
    }

    fn reason(&self, stream: &str) -> String {
        let last = self.records(stream).pop().expect("an event");
        assert_eq!(last.event_type(), SKIPPED);
        annals_json::field(last.data_slice(), "reason").expect("a reason")
    }
}

#[test]
fn a_timer_fires_once_and_not_before_its_time() {
    let mut leader = Leader::new();
    let set = timer(
        "Due",
        200,
        r#","n":12345678901234567890.10,"$causationId":1"#,
    );
    leader.append(TIMER, set.clone());
    leader.run_at(199);
    assert!(leader.types("a").is_empty());

    // Two leaders have both read it.
    leader.now = 200;
    let of_former_leader = leader.plan();
    leader.fail_over();
    leader.run_at(200);
    leader.commit(of_former_leader);
    leader.run_at(300);
    assert_eq!(leader.types("a"), ["Due"]);
    assert_eq!(leader.types(TIMER), ["$timer:Due", FIRED]);

    let fired = &leader.records("a")[0];
    let cause = set.id();
    let metadata = format!(r#"{{"n":12345678901234567890.10,"$causationId":"{cause}"}}"#);
    assert_eq!(fired.metadata(), metadata);
    assert_eq!(fired.data(), "[7]");
    assert_eq!(fired.id(), fired_id("due", cause));
}

#[test]
fn the_properties_of_protocol_v2_set_a_timer_too() {
    let mut leader = Leader::new();
    let mut properties = prost_types::Struct::default();
    let fields = &mut properties.fields;
    fields.insert("$due".into(), "1970-01-01T00:00:00Z".into());
    fields.insert("$ifRevision".into(), 0.0.into());
    fields.insert("by".into(), "ann".into());
    let json = timer("Due", 0, "");
    let set = Event::new(
        json.id(),
        json.event_type().clone(),
        Content::Binary,
        Properties::Struct,
        properties.encode_to_vec().into(),
        "".into(),
    );
    leader.append("a", event("Opened", ""));
    leader.append(TIMER, set);
    leader.run_at(100);

    let fired = &leader.records("a")[1];
    let properties = prost_types::Struct::decode(fired.metadata()).expect("a struct");
    assert_eq!(
        Vec::from_iter(properties.fields.keys()),
        ["$causationId", "by"]
    );
}

#[test]
fn whatever_ends_a_timer_wins_even_after_the_leader_has_read_it() {
    let redact = |position| erase(Subject::events(vec![position]));
    let append = |event| Command::Append(Append::single(name(TIMER), Expected::Any, vec![event]));
    let tombstone = Command::Tombstone {
        stream: name("a"),
        expected: Expected::Any,
    };
    let endings = [
        (append(event(CANCELLED, "")), None),
        (append(timer("Later", 900, "")), None),
        (delete(TIMER), None),
        (delete("a"), Some("deleted")),
        (tombstone, Some("deleted")),
        (redact(Position::new(2)), Some("erased")),
    ];
    for (ending, reason) in endings {
        for is_race in [false, true] {
            let mut leader = Leader::new();
            leader.append("a", event("Opened", ""));
            leader.append(TIMER, timer("Due", 100, r#","$ifRevision":0"#));
            let firings = if is_race { leader.plan() } else { Vec::new() };
            assert_eq!(firings.len(), usize::from(is_race));

            leader.apply(ending.clone());
            leader.commit(firings);
            leader.run_at(200);
            assert_eq!(leader.types("a"), ["Opened"], "{ending:?}");
            if let Some(reason) = reason {
                assert_eq!(leader.reason(TIMER), reason);
            }
        }
    }
}

#[test]
fn only_a_timer_that_was_set_after_an_erasure_fires_into_the_new_stream() {
    let mut leader = Leader::new();
    leader.append("a", event("Opened", ""));
    leader.apply(delete("a"));
    leader.append(TIMER, timer("Old", 100, ""));
    leader.apply(erase(Subject::stream(name("a"), false)));
    leader.append("$timer-a@new", timer("New", 100, ""));
    leader.append("$$a", event("$metadata", ""));
    leader.append("a", event("Opened", ""));
    leader.run_at(100);
    assert_eq!(leader.types("a"), ["Opened", "Opened", "New"]);
    assert_eq!(leader.reason(TIMER), "erased");
}

#[test]
fn an_expired_timer_and_one_of_a_deleted_stream_without_events_are_skipped() {
    let mut leader = Leader::new();
    let max_age = Event::system_json(Uuid::new_v4(), "$metadata", r#"{"$maxAge":1}"#.into());
    leader.append(TIMER, timer("Due", 200, ""));
    leader.append("$$$timer-a@due", max_age.clone());
    leader.append("$timer-b@due", timer("Due", 200, ""));
    leader.append("$$b", max_age);
    leader.apply(delete("b"));
    leader.run_at(200);
    assert_eq!(leader.reason(TIMER), "deleted");
    assert_eq!(leader.reason("$timer-b@due"), "deleted");
}

#[test]
fn a_change_of_metadata_only_delays_a_timer() {
    let mut leader = Leader::new();
    leader.append(TIMER, timer("Due", 100, ""));
    let firings = leader.plan();
    leader.append("$$a", event("$metadata", ""));
    leader.commit(firings);
    assert!(leader.types("a").is_empty());
    leader.run_at(100);
    assert_eq!(leader.types("a"), ["Due"]);
}

#[test]
fn overdue_timers_fire_in_order_and_each_condition_sees_the_earlier_ones() {
    let mut leader = Leader::new();
    leader.append("$timer-a@d", timer("Fourth", 140, ""));
    leader.append("$timer-a@c", timer("Third", 130, r#","$ifRevision":0"#));
    leader.append("$timer-a@b", timer("Second", 120, r#","$ifRevision":0"#));
    leader.append("$timer-a@a", timer("First", 110, ""));
    leader.run_at(500);
    assert_eq!(leader.types("a"), ["First", "Second", "Fourth"]);
    assert_eq!(leader.reason("$timer-a@c"), "revision");
}

#[test]
fn a_condition_delays_only_the_timers_of_its_own_stream() {
    let mut leader = Leader::new();
    for stream in ["a", "b"] {
        leader.append(&format!("$timer-{stream}@1"), timer("First", 100, ""));
        leader.append(
            &format!("$timer-{stream}@2"),
            timer("Second", 100, r#","$ifRevision":0"#),
        );
        leader.append(&format!("$timer-{stream}@3"), timer("Third", 100, ""));
    }
    for expected in [&["First"][..], &["First", "Second", "Third"]] {
        let firings = leader.plan();
        leader.commit(firings);
        assert_eq!(leader.types("a"), expected);
        assert_eq!(leader.types("b"), expected);
    }
}

#[test]
fn a_timer_that_has_to_be_retried_is_not_overtaken() {
    let mut leader = Leader::new();
    for name in ["First", "Cancelled", "Third"] {
        leader.append(&format!("$timer-a@{name}"), timer(name, 100, ""));
    }
    let firings = leader.plan();
    leader.append("$$$timer-a@First", event("$metadata", ""));
    leader.append("$timer-a@Cancelled", event(CANCELLED, ""));
    leader.commit(firings);
    leader.run_at(100);
    assert_eq!(leader.types("a"), ["First", "Third"]);
}

#[test]
fn a_timer_whose_skip_has_to_be_retried_does_not_fire_after_a_later_one() {
    let mut leader = Leader::new();
    leader.append("a", event("Opened", ""));
    leader.append("$timer-a@1", timer("First", 100, r#","$ifRevision":1"#));
    leader.append("$timer-a@2", timer("Second", 100, ""));
    let firings = leader.plan();
    leader.append("$$$timer-a@1", event("$metadata", ""));
    leader.commit(firings);
    leader.run_at(100);
    assert_eq!(leader.types("a"), ["Opened", "Second"]);
    assert_eq!(leader.reason("$timer-a@1"), "revision");
}

#[test]
fn an_imported_timer_does_not_outlive_a_deletion_that_may_have_been_an_erasure() {
    // `s` sets the timer, `d` deletes the stream, `r` creates it again, and `.` lets a second pass.
    for (history, fires) in [
        ("s.d.r", false),
        ("d.s.r", false),
        ("d.sr", true),
        ("d.r.s", true),
    ] {
        let mut leader = Leader::new();
        let metadata = |first: u64| {
            Event::system_json(
                Uuid::new_v4(),
                "$metadata",
                format!(r#"{{"$tb":{first}}}"#).into(),
            )
        };
        leader.import("a", event("Opened", ""));
        for step in history.chars() {
            match step {
                's' => leader.import(TIMER, timer("Due", 0, "")),
                'd' => leader.import("$$a", metadata(i64::MAX as u64)),
                'r' => leader.import("$$a", metadata(1)),
                _ => leader.now += 1,
            }
        }
        leader.append(TIMER_IMPORTS, event("$timersImported", ""));
        leader.append("a", event("Opened", ""));
        leader.run_at(200);
        assert_eq!(
            leader.types("a").contains(&"Due".to_owned()),
            fires,
            "{history}"
        );
    }
}

#[test]
fn an_imported_timer_that_has_ended_no_longer_counts_as_late() {
    let mut leader = Leader::new();
    leader.append("live", event("Opened", ""));
    leader.import(TIMER, timer("Due", 0, ""));
    for is_waiting in [true, false] {
        let page = leader
            .queue
            .next_page(&leader.store, time(100))
            .expect("read");
        assert_eq!(page.awaiting_import.is_some(), is_waiting);
        leader.append(TIMER, event(CANCELLED, ""));
    }
}

#[test]
fn the_backlog_of_one_account_fires_in_order_and_delays_no_other() {
    let count = 2 * CHECKPOINT_KEYS;
    let types: Vec<String> = (0..count).map(|number| format!("T{number}")).collect();
    for has_failover in [false, true] {
        let mut leader = Leader::new();
        for event_type in &types {
            leader.set_as(
                "ann",
                &format!("$timer-a@{event_type}"),
                timer(event_type, 110, ""),
            );
        }
        leader.set_as("bob", "$timer-b@due", timer("Due", 120, ""));
        leader.now = 200;
        let firings = leader.plan();
        leader.commit(firings);
        assert_eq!(leader.types("b"), ["Due"]);
        assert!(leader.types("a").len() < CHECKPOINT_KEYS);

        if has_failover {
            assert_eq!(leader.types(TIMER_CHECKPOINTS).len(), 1);
            leader.fail_over();
        }
        leader.set_as("ann", "$timer-a@last", timer("Last", 0, ""));
        leader.run_at(200);
        assert_eq!(leader.types("a")[..count], types);
        assert_eq!(leader.types("a")[count..], ["Last"]);
    }
}

#[test]
fn a_timer_that_can_never_fire_is_skipped_and_blocks_no_other() {
    let mut leader = Leader::new();
    let set = timer("Due", 100, "");
    let taken = Event::system_json(fired_id("due", set.id()).uuid(), "Other", "{}".into());
    leader.append("a", taken);
    leader.append(TIMER, set);
    leader.append("$timer-b@due", timer("Due", 100, ""));
    leader.append("$timer-c@due", timer("Due", 100, ""));

    // The gate rejects the second event.
    let mut firings = leader.plan();
    let invalid = firings.remove(1);
    leader.queue.retry(Attempt::after_invalid(invalid.key));
    leader.commit(firings);
    leader.run_at(100);
    assert_eq!(leader.reason(TIMER), "idTaken");
    assert_eq!(leader.reason("$timer-b@due"), "invalid");
    assert_eq!(leader.types("c"), ["Due"]);
}

#[test]
fn a_timer_that_is_set_after_the_clock_has_stepped_back_is_not_lost() {
    for has_failover in [false, true] {
        // The leader passes enough replaced timers for a checkpoint, while the log's time stays at 100.
        let mut leader = Leader::new();
        for number in 0..CHECKPOINT_KEYS as u64 {
            leader.append("$timer-b@due", timer("Replaced", 200 + number, ""));
        }
        leader.append("$timer-b@due", timer("Last", 253_402_300_799, ""));
        let page = leader.queue.next_page(&leader.store, time(5_000));
        leader.commit(page.expect("read").firings);
        assert_eq!(leader.types(TIMER_CHECKPOINTS).len(), 1);

        leader.append(TIMER, timer("Due", 0, ""));
        if has_failover {
            leader.fail_over();
        }
        leader.run_at(100);
        assert_eq!(leader.types("a"), ["Due"]);
        leader.run_at(253_402_300_799);
        assert_eq!(leader.types("b"), ["Last"]);
    }
}

#[test]
fn an_imported_timer_waits_for_its_release_and_for_the_clock() {
    for is_clock_held in [true, false] {
        let mut leader = Leader::new();
        if !is_clock_held {
            leader.append("live", event("Opened", ""));
        }
        leader.import(TIMER, timer("Due", 0, ""));
        for _ in 0..CHECKPOINT_KEYS {
            leader.import("$timer-b@due", timer("Due", 0, ""));
        }
        leader.run_at(200);
        assert_eq!(leader.types(TIMER_CHECKPOINTS).is_empty(), is_clock_held);
        leader.fail_over();
        leader.run_at(200);
        assert!(leader.types("a").is_empty());

        leader.import("$timer-b@due", event(FIRED, ""));
        leader.append(TIMER_IMPORTS, event("$timersImported", ""));
        leader.run_at(300);
        assert_eq!(leader.types("a").is_empty(), is_clock_held);

        leader.append("live", event("Opened", ""));
        leader.run_at(300);
        assert_eq!(leader.types("a"), ["Due"]);
        assert!(leader.types("b").is_empty());
    }
}
