//! The rules by which an erasure fences a projection and corrects its views.

use annals_core::origin::SaltSeed;
use annals_core::projection::Inline;

use super::*;

const ID: Id = Id::new(1);

/// Returns a log with a new projection.
fn with_projection() -> Both {
    let mut both = Both::new();
    both.happens(&Happening::Create("p"));
    both
}

fn entry(both: &Both) -> Arc<Projection> {
    Arc::clone(both.log.registry.get(ID).expect("it exists"))
}

/// Returns a step that follows the checkpoint and writes one view.
fn step(both: &Both, through: Position) -> Step {
    let entry = entry(both);
    let view = View {
        state: Bytes::from_static(b"1"),
        result: None,
    };
    Step {
        version: entry.version,
        views: vec![(Partition::root(), Some(view))],
        ..Step::new(ID, 1, entry.live.checkpoint.position, through)
    }
}

fn correction(both: &Both) -> Step {
    Step {
        is_correction: true,
        ..step(both, entry(both).live.checkpoint.position)
    }
}

fn is_applied(both: &mut Both, step: Step) -> bool {
    let outcome = both.log.run(&Command::Project(Box::new(step)));
    matches!(outcome, Outcome::Projection(Answer::Stepped(_)))
}

fn fault(both: &mut Both, reason: &str) {
    let entry = entry(both);
    both.change(Change::End {
        projection: ID,
        version: entry.version,
        generation: 1,
        after: entry.live.checkpoint.position,
        ending: Ending::Faulted(Reason::new(reason)),
    });
}

fn attach(both: &mut Both, through: Position) -> bool {
    let inline = Inline::parse(r#"{"inline":{"on":{"A":"remove"}}}"#).expect("valid");
    let attaching = Step {
        attach: Some(Arc::new(inline)),
        ..step(both, through)
    };
    assert!(is_applied(both, attaching));
    entry(both).inline.is_some()
}

#[test]
fn a_fence_supersedes_a_step_in_flight_and_writes_no_event() {
    let mut both = with_projection();
    let tail = both.log.tail();
    let in_flight = step(&both, tail);
    both.change(Change::Fence { projection: ID });
    assert!(!is_applied(&mut both, in_flight));
    assert_eq!(both.log.tail(), tail);

    let next = step(&both, tail);
    assert!(is_applied(&mut both, next));
}

#[test]
fn a_correction_is_applied_once_to_a_projection_that_does_not_run() {
    let mut both = with_projection();
    fault(&mut both, "no");
    let correction = correction(&both);
    let ordinary = Step {
        is_correction: false,
        ..correction.clone()
    };
    assert!(!is_applied(&mut both, ordinary));
    assert!(is_applied(&mut both, correction.clone()));
    assert!(!is_applied(&mut both, correction));
    assert_eq!(both.log.views.len(), 1);
    assert!(entry(&both).is_faulted());
}

#[test]
fn a_correction_must_name_the_checkpoint_and_keep_it() {
    let mut both = with_projection();
    let tail = both.log.tail();
    let outdated = correction(&both);
    let moving = Step {
        through: tail,
        ..outdated.clone()
    };
    assert!(!is_applied(&mut both, moving));

    let ordinary = step(&both, tail);
    assert!(is_applied(&mut both, ordinary));
    assert!(!is_applied(&mut both, outdated));
}

#[test]
fn an_inline_projection_is_corrected_only_after_a_fence_has_detached_it() {
    let mut both = with_projection();
    assert!(attach(&mut both, Position::new(1)));
    let while_attached = correction(&both);
    assert!(!is_applied(&mut both, while_attached));

    both.change(Change::Fence { projection: ID });
    assert_eq!(entry(&both).live.checkpoint.position, both.log.tail());
    let detached = correction(&both);
    assert!(is_applied(&mut both, detached));
}

#[test]
fn an_inline_projection_attaches_only_after_the_last_redaction() {
    let mut both = with_projection();
    both.log.last_redaction = Some(Position::new(2));
    assert!(!attach(&mut both, Position::new(1)));
    assert!(attach(&mut both, Position::new(2)));
}

#[test]
fn an_inline_projection_attaches_only_after_all_that_a_node_may_have_evicted() {
    let mut both = with_projection();
    let before = both.log.tail();
    both.append("$archive", "{}");
    assert!(!attach(&mut both, before));
    assert!(attach(&mut both, before.next()));
}

#[test]
fn a_fault_reason_is_in_no_event_and_can_be_replaced() {
    let mut both = with_projection();
    fault(&mut both, "ada@example.com");
    assert_eq!(entry(&both).fault(1), Some(&Reason::new("ada@example.com")));
    let recorded = both.log.events.last().expect("the change is recorded");
    let recorded = Projection::decode(recorded.event.data().clone()).expect("an entry");
    assert_eq!(recorded.fault(1), Some(&Reason::new("")));

    let version = entry(&both).version;
    let replace = |version, generation| Change::ReplaceReason {
        projection: ID,
        version,
        generation,
        reason: Reason::new("erased"),
    };
    for outdated in [replace(version - 1, 1), replace(version, 2)] {
        assert!(matches!(both.change(outdated), Answer::Superseded(_)));
    }
    both.change(replace(version, 1));
    assert_eq!(entry(&both).fault(1), Some(&Reason::new("erased")));
}

#[test]
fn only_a_correction_is_accepted_on_a_full_disk() {
    let both = with_projection();
    for is_correction in [false, true] {
        let plain = Command::Project(Box::new(Step {
            is_correction,
            ..correction(&both)
        }));
        let salted = Proposal {
            seed: Some(SaltSeed([7; 16])),
            ..for_ann(plain.clone())
        };
        for proposal in [Proposal::of_node(plain.clone()), for_ann(plain), salted] {
            assert_eq!(Proposal::is_housekeeping(&proposal.encode()), is_correction);
        }
    }
}
