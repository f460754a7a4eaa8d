//! Views of projections, while steps change them.

mod indexes;
mod select;

use annals_core::projection::{Answer, Change, Id, Name, Partition, Step, View};
use annals_core::{
    Batch, Command, Expected, Housekeeping, Outcome, Position, Reclaim, Revision, Timestamp,
};
use annals_store::{PageLimit, Store, ViewError};
use bytes::Bytes;
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;
use uuid::Uuid;

use crate::common;
use crate::common::{Reference, apply_rest, mark, projecting_workload, proposals, small};

const PROJECTION: Id = Id::new(1);

/// A step that gives ten partitions its own position as their state.
fn step(at: u64) -> Batch {
    let mut step = Step::new(PROJECTION, 1, Position::new(at - 1), Position::new(at));
    let view = View {
        state: Bytes::from(at.to_string()),
        result: None,
    };
    step.views = (0..10)
        .map(|of| {
            (
                Partition::new(of.to_string()).expect("short"),
                Some(view.clone()),
            )
        })
        .collect();
    Batch {
        stamped: Timestamp::default(),
        proposals: proposals(vec![Command::Project(Box::new(step))]),
    }
}

#[test]
fn a_reader_sees_the_views_of_the_reported_position() {
    const STEPS: u64 = 2_000;
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    apply_rest(&store, &projecting_workload(1));
    store
        .apply(mark(2), Some(common::filler("a-1", 1, STEPS)))
        .expect("applied");
    let reader = store.clone();
    let reads = std::thread::spawn(move || {
        let all = PageLimit {
            records: 100,
            bytes: usize::MAX,
        };
        let mut seen = Position::START;
        let mut moments = 0;
        while seen < Position::new(STEPS) {
            let page = reader
                .projection_views(PROJECTION, 1, "", None, all)
                .expect("readable");
            assert!(page.as_of >= seen, "it never goes back");
            moments += u64::from(page.as_of > seen);
            seen = page.as_of;
            let expected = if seen == Position::START { 0 } else { 10 };
            assert_eq!(page.views.len(), expected);
            assert!(
                page.views
                    .iter()
                    .all(|(_, view)| view.state == seen.to_string()),
                "{page:?}"
            );
        }
        moments
    });
    for at in 1..=STEPS {
        store.apply(mark(at + 2), Some(step(at))).expect("applied");
    }
    assert!(
        reads.join().expect("all was as told") > 1,
        "it read while steps were applied"
    );
}

#[test]
fn a_generation_that_was_replaced_is_gone_with_its_views() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    apply_rest(&store, &projecting_workload(150));
    assert!(
        store
            .projection_view(PROJECTION, 1, &Partition::root())
            .is_ok()
    );
    apply_rest(&store, &projecting_workload(151));
    let gone = store.projection_view(PROJECTION, 1, &Partition::root());
    assert!(matches!(gone, Err(ViewError::Gone { .. })), "{gone:?}");
    let all = PageLimit {
        records: usize::MAX,
        bytes: usize::MAX,
    };
    assert_eq!(
        store.stored_views(&[], all).expect("readable").views.len(),
        1,
        "those of one step"
    );
}

#[test]
fn random_runs_have_steps_that_are_applied() {
    let mut runner = TestRunner::deterministic();
    let runs = proptest::collection::vec(common::any_batch(), 20);
    let mut stepped = 0;
    let mut superseded = 0;
    for _ in 0..200 {
        let mut reference = Reference::default();
        reference.apply(&common::first_entry());
        for batch in runs.new_tree(&mut runner).expect("batches").current() {
            for outcome in reference.apply(&batch) {
                stepped += u32::from(matches!(outcome, Outcome::Projection(Answer::Stepped(_))));
                superseded += u32::from(matches!(
                    outcome,
                    Outcome::Projection(Answer::Superseded(Some(_)))
                ));
            }
        }
    }
    assert!(
        stepped > 50 && superseded > 50,
        "{stepped} steps were carried out, {superseded} were not"
    );
}

#[test]
fn a_scavenge_leaves_the_definition_that_counts() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), small()).expect("opens");
    apply_rest(&store, &projecting_workload(1));
    let name = Name::new("p").expect("a name");
    let update = Change::Update {
        name: name.clone(),
        definition: Bytes::from_static(b"{}"),
        emits: None,
    };
    let apply = |command: Command| {
        let next = store.mark().expect("entries were applied").index + 1;
        let batch = Batch {
            stamped: Timestamp::default(),
            proposals: proposals(vec![command]),
        };
        store.apply(mark(next), Some(batch)).expect("applied")
    };
    apply(Housekeeping::ChangeProjection(update).into());
    apply(Command::Delete {
        stream: name.definitions(),
        expected: Expected::Any,
    });
    apply(
        Housekeeping::StartScavenge {
            id: Uuid::from_u128(1),
        }
        .into(),
    );
    let scavenge = store.registers().scavenge.expect("it was started");
    let positions = (1..=scavenge.point.get()).map(Position::new).collect();
    let step = Reclaim {
        scavenge: scavenge.id,
        from: Position::START,
        through: scavenge.point,
        positions,
    };
    apply(Housekeeping::Reclaim(step).into());
    let there = |revision| {
        store
            .record_at(&name.definitions(), Revision::saturating(revision))
            .expect("readable")
    };
    assert!(there(0).is_none(), "the stream is deleted");
    assert!(there(1).is_some(), "the runner reads it");
}

#[test]
fn an_inline_projection_lacks_the_event_of_an_imported_stub() {
    use annals_core::system_streams::SCAVENGED_EVENT_TYPE;
    use annals_core::{
        Content, Event, EventId, EventType, Import, Imported, Properties, StreamName,
    };

    let mut history = crate::history::History::of(&[], true);
    let first_stub = history.store.tail().next();
    for id in [1, 2] {
        let stub = Imported {
            stream: StreamName::new("a-1").expect("a name"),
            revision: None,
            created: Timestamp::default(),
            event: Event::new(
                EventId::new(Uuid::from_u128(id)).expect("not nil"),
                EventType::new(SCAVENGED_EVENT_TYPE).expect("a type"),
                Content::Json,
                Properties::Opaque,
                Bytes::new(),
                Bytes::from_static(b"{}"),
            ),
        };
        history.apply(vec![Command::Import(Import {
            events: vec![stub],
            keeps_times: false,
        })]);
    }
    assert_eq!(history.projection().live.first_missing, Some(first_stub));
}
