//! The rows about backups, and about a job that does not run.

use annals_core::backup::Inherited;

use super::*;

#[test]
fn a_backup_is_manual_until_its_retention_ends() {
    let expires = Timestamp::from_ticks(0).plus_seconds(86_400);
    let backup = Completed {
        backup: "b1".to_owned(),
        expires: Some(expires.ticks()),
        ..Completed::default()
    };
    let before = backup_row(&backup, Position::new(5), expires.minus_seconds(1));
    assert_eq!(before.state, CopyState::Manual);
    assert_eq!(before.key, "backup:b1");
    assert!(before.detail.contains("1970-01-02"), "{before:?}");
    assert_eq!(
        backup_row(&backup, Position::new(5), expires).state,
        CopyState::Done
    );
}

#[test]
fn a_halted_job_is_manual_and_needs_a_scrub_unless_it_is_only_paused() {
    let halted = |halt| {
        let mut progress = Progress {
            clean_after: Some(3),
            ..Progress::default()
        };
        let mut copies = [CopyStatus::new(
            CopyKind::Snapshots,
            "",
            CopyState::Pending,
            "",
        )];
        apply_halt(halt, Position::new(7), &mut progress, &mut copies);
        let state = rows::overall_state(progress.is_finished, &copies);
        (state, progress.scrub, progress.clean_after)
    };
    for halt in [Halt::Crashed, Halt::Failed, Halt::Cancelled] {
        assert_eq!(halted(halt), (CopyState::Manual, Some(7), None));
    }
    assert_eq!(halted(Halt::Paused), (CopyState::Pending, None, Some(3)));
}

/// The erased events start at position 10, and the log is clean from position 30 on.
const FIRST_ERASED: u64 = 10;

fn finished() -> Progress {
    Progress {
        is_finished: true,
        clean_after: Some(30),
        ..Progress::default()
    }
}

#[test]
fn a_backup_is_listed_unless_it_ended_before_the_content_or_started_after_its_removal() {
    for (started_at, through, is_listed) in [
        (Some(9), 9, false),
        (Some(9), 10, true),
        (Some(29), 40, true),
        (Some(30), 40, false),
        // It is a backup of an earlier position.
        (Some(30), 15, false),
        (None, 29, true),
        (None, 30, false),
    ] {
        let backup = Completed {
            started_at,
            through,
            ..Completed::default()
        };
        assert_eq!(
            may_have_content(&backup, FIRST_ERASED, &finished()),
            is_listed,
            "{backup:?}"
        );
    }
}

#[test]
fn every_later_backup_is_listed_while_the_cluster_may_have_the_content() {
    let backup = Completed {
        through: 1_000,
        ..Completed::default()
    };
    let running = Progress {
        is_finished: false,
        ..finished()
    };
    let left_content = Progress {
        clean_after: None,
        ..finished()
    };
    assert!(may_have_content(&backup, FIRST_ERASED, &running));
    assert!(may_have_content(&backup, FIRST_ERASED, &left_content));
}

#[test]
fn the_positions_of_another_log_do_not_clear_a_backup() {
    for has_other_events in [false, true] {
        let backup = Completed {
            through: 9,
            inherited: Some(Inherited {
                has_other_events,
                ..Inherited::default()
            }),
            ..Completed::default()
        };
        assert_eq!(
            may_have_content(&backup, FIRST_ERASED, &finished()),
            has_other_events,
            "{backup:?}"
        );
    }
}

#[test]
fn the_confirmation_of_a_backup_does_not_cover_a_later_one_with_the_same_id() {
    let backup = Completed {
        backup: "b1".to_owned(),
        ..Completed::default()
    };
    let scope = |recorded_at| {
        backup_row(
            &backup,
            Position::new(recorded_at),
            Timestamp::from_ticks(0),
        )
        .scope
    };
    assert!(scope(5).is_shared());
    assert_ne!(scope(5), scope(6));
}

#[test]
fn only_content_that_the_job_had_to_leave_reaches_later_backups() {
    for (kind, state, reaches) in [
        (CopyKind::Events, CopyState::Manual, true),
        (CopyKind::Snapshots, CopyState::Manual, true),
        (CopyKind::ProjectionStates, CopyState::Manual, true),
        (CopyKind::ResultStreams, CopyState::Manual, true),
        (CopyKind::Events, CopyState::Done, false),
        (CopyKind::EmittedEvents, CopyState::Manual, false),
        (CopyKind::Backup, CopyState::Manual, false),
    ] {
        let row = CopyStatus::new(kind, "", state, "");
        assert_eq!(reaches_later_backups(&row), reaches, "{row:?}");
    }
}
