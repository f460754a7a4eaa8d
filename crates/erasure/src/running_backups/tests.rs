//! How long a scrub waits for a backup.

use super::*;

#[test]
fn a_backup_is_awaited_until_a_report_follows_its_last_read_or_its_time_is_up() {
    let ended = |ago| Some((Instant::now() - ago, Position::new(20)));
    for (ended, last_report, is_awaited) in [
        (None, 21, true),
        (ended(Duration::ZERO), 20, true),
        (ended(Duration::ZERO), 21, false),
        (ended(REPORT_TIMEOUT), 20, false),
    ] {
        let read = Read {
            started_at: Position::new(10),
            ended,
        };
        assert_eq!(
            read.is_unreported(Position::new(last_report)),
            is_awaited,
            "{read:?} {last_report}"
        );
    }
}
