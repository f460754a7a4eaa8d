//! The rules about all rows of a report together: their keys, their number and their overall state.

use std::collections::{BTreeSet, HashSet};

use annals_core::erasure::{CopyKind, CopyScope, CopyState, CopyStatus, Rejection};
use annals_core::{Timestamp, rfc3339};

/// The kinds whose rows can be numerous, each with its plural. The name of such a kind selects all of these rows.
const GROUPS: [(CopyKind, &str); 2] = [
    (CopyKind::NodeFiles, "former nodes"),
    (CopyKind::Backup, "backups"),
];

/// The maximum number of rows of a group that a report lists, of manual and of done ones each.
const LISTED_MAX: usize = 100;

/// The maximum number of rows that a rejection names, and of the characters of each key. A status has little space.
const NAMED_MAX: usize = 12;
const NAMED_CHARS_MAX: usize = 100;

/// Returns the state of a report.
pub(crate) fn overall_state(is_job_finished: bool, rows: &[CopyStatus]) -> CopyState {
    let has = |state: CopyState| rows.iter().any(|row| row.state == state);
    if !is_job_finished || has(CopyState::Pending) {
        CopyState::Pending
    } else if has(CopyState::Manual) {
        CopyState::Manual
    } else {
        CopyState::Done
    }
}

/// Adds a number to each key that an earlier row has, such as that of a backup which was reported twice.
pub(crate) fn make_keys_unique(rows: &mut [CopyStatus]) {
    let mut taken = HashSet::new();
    for row in rows {
        let base = row.key.clone();
        let mut number = 1;
        while !taken.insert(row.key.clone()) {
            number += 1;
            row.key = format!("{base}.{number}");
        }
    }
}

/// Omits the rows of a group beyond [`LISTED_MAX`]. One row, whose key selects the group, stands for the manual ones.
pub(crate) fn abridge(rows: &mut Vec<CopyStatus>) {
    for (kind, plural) in GROUPS {
        let mut manual = 0;
        let mut done = 0;
        rows.retain(|row| {
            if !is_in_group(row, kind) {
                return true;
            }
            let count = match row.state {
                CopyState::Manual => &mut manual,
                CopyState::Done => &mut done,
                CopyState::Pending => return true,
            };
            *count += 1;
            *count <= LISTED_MAX
        });

        if manual > LISTED_MAX {
            let detail = format!(
                "{} more {plural} may have the content too. To list them, confirm the others. Confirming this row \
                 states that all {manual} are deleted, for all reports.",
                manual - LISTED_MAX
            );
            let summary = CopyStatus::new(kind, "", CopyState::Manual, detail);
            rows.push(summary.scoped(CopyScope::Deleted(String::new())));
        }
    }
}

/// Returns the manual rows that these keys select from an unabridged report. Rows that are done need nothing.
///
/// # Errors
/// [`Rejection::NoRow`] or [`Rejection::RowPending`].
pub(crate) fn select<'a>(
    rows: &'a [CopyStatus],
    keys: &[String],
) -> Result<Vec<&'a CopyStatus>, Rejection> {
    let mut groups = Vec::new();
    for key in keys {
        if let Some((kind, _)) = GROUPS
            .iter()
            .find(|(kind, _)| kind.as_str() == key.as_str())
        {
            groups.push(*kind);
            continue;
        }
        let Some(named) = rows.iter().find(|row| row.key == *key) else {
            return Err(Rejection::NoRow {
                row: clipped(key),
                open: describe_open(rows),
            });
        };
        if named.state == CopyState::Pending {
            return Err(Rejection::RowPending {
                row: clipped(key),
                open: describe_open(rows),
            });
        }
    }

    let mut selected = Vec::new();
    for row in rows {
        let is_named = keys.contains(&row.key) || groups.iter().any(|kind| is_in_group(row, *kind));
        if is_named && row.state == CopyState::Manual {
            selected.push(row);
        }
    }
    Ok(selected)
}

/// Returns the day of a time in UTC, such as `2026-01-31`.
pub(crate) fn date(time: Timestamp) -> String {
    let exact = rfc3339::exact(time);
    exact.split('T').next().unwrap_or_default().to_owned()
}

/// True for a single backup or former node. Members, former clusters and notices about missing records are in no group.
fn is_in_group(row: &CopyStatus, kind: CopyKind) -> bool {
    row.kind == kind && row.scope.is_shared() && row.key.starts_with(kind.as_str())
}

fn describe_open(rows: &[CopyStatus]) -> String {
    let mut open = Vec::new();
    for row in rows {
        match row.state {
            CopyState::Done => {}
            CopyState::Pending => open.push(format!("{} (pending)", clipped(&row.key))),
            CopyState::Manual => open.push(format!("{} (manual)", clipped(&row.key))),
        }
    }
    match open.len() {
        0 => "none".to_owned(),
        1..=NAMED_MAX => open.join(", "),
        count => format!(
            "{} and {} more",
            open[..NAMED_MAX].join(", "),
            count - NAMED_MAX
        ),
    }
}

fn clipped(key: &str) -> String {
    key.chars().take(NAMED_CHARS_MAX).collect()
}

/// True if the row is about content that the cluster still has, and that new backups therefore include. Emitted
/// events do not count, because they may be meant to stay. Redacting them later moves `clean_after`.
pub(crate) fn reaches_later_backups(copy: &CopyStatus) -> bool {
    let is_content = matches!(
        copy.kind,
        CopyKind::Events
            | CopyKind::Snapshots
            | CopyKind::Timers
            | CopyKind::ProjectionStates
            | CopyKind::ResultStreams
    );
    is_content && copy.state == CopyState::Manual
}

/// The maximum number of positions that one row lists.
const POSITIONS_MAX: usize = 50;

/// Returns `position 7`, or the first of several positions with the number of the others and the last one. A
/// confirmation covers the detail of its row, so that must change when a position is added.
pub(crate) fn listed(positions: &BTreeSet<u64>) -> String {
    let first: Vec<String> = positions
        .iter()
        .take(POSITIONS_MAX)
        .map(u64::to_string)
        .collect();
    let mut text = match first.len() {
        1 => "position ".to_owned(),
        _ => "positions ".to_owned(),
    };
    text += &first.join(", ");
    if positions.len() > POSITIONS_MAX
        && let Some(last) = positions.last()
    {
        let more = positions.len() - POSITIONS_MAX;
        text += &format!(" and at least {more} more, up to position {last}");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn row(kind: CopyKind, name: &str, state: CopyState) -> CopyStatus {
        CopyStatus::new(kind, name, state, "")
    }

    fn retired(kind: CopyKind, name: &str) -> CopyStatus {
        row(kind, name, CopyState::Manual).scoped(CopyScope::Deleted(name.to_owned()))
    }

    fn selected(rows: &[CopyStatus], keys: &[&str]) -> Result<Vec<String>, Rejection> {
        let keys: Vec<String> = keys.iter().map(|key| (*key).to_owned()).collect();
        let selected = select(rows, &keys)?;
        Ok(selected.iter().map(|row| row.key.clone()).collect())
    }

    #[test]
    fn pending_outranks_manual_and_manual_outranks_done() {
        let states = [CopyState::Done, CopyState::Manual, CopyState::Pending];
        let rows = states.map(|state| row(CopyKind::Events, "", state));
        for (last, state) in states.into_iter().enumerate() {
            assert_eq!(overall_state(true, &rows[..=last]), state);
        }
        assert_eq!(overall_state(false, &rows[..1]), CopyState::Pending);
    }

    #[test]
    fn an_unknown_or_pending_row_rejects_all_and_one_that_is_done_is_skipped() {
        let rows = [
            row(CopyKind::Events, "", CopyState::Done),
            row(CopyKind::EmittedEvents, "", CopyState::Manual),
            row(CopyKind::EmittedEvents, "mail", CopyState::Manual),
            row(CopyKind::NodeFiles, "1", CopyState::Pending),
        ];
        let keys = selected(&rows, &["events", "emitted-events"]).expect("both exist");
        assert_eq!(keys, ["emitted-events"]);

        let pending = selected(&rows, &["emitted-events", "node-files:1"]);
        assert!(matches!(pending, Err(Rejection::RowPending { .. })));
        let unknown = selected(&rows, &["emitted-events", "other"]).expect_err("it is unknown");
        assert!(
            unknown.to_string().contains("emitted-events:mail (manual)"),
            "{unknown}"
        );
    }

    #[test]
    fn the_kind_of_nodes_selects_only_single_former_nodes() {
        let cluster = CopyStatus {
            key: "former-cluster:7".to_owned(),
            ..retired(CopyKind::NodeFiles, "the nodes")
        };
        let rows = [
            row(CopyKind::NodeFiles, "1", CopyState::Pending),
            retired(CopyKind::NodeFiles, "4"),
            cluster,
            row(CopyKind::NodeFiles, "", CopyState::Manual).keyed("unrecorded"),
            retired(CopyKind::Backup, "b1"),
        ];
        assert_eq!(
            selected(&rows, &["node-files"]).expect("a group"),
            ["node-files:4"]
        );
    }

    #[test]
    fn the_row_for_unlisted_backups_selects_all_of_them() {
        let all: Vec<CopyStatus> = (0..LISTED_MAX + 5)
            .map(|number| retired(CopyKind::Backup, &number.to_string()))
            .collect();
        let mut listed = all.clone();
        abridge(&mut listed);
        assert_eq!(listed.len(), LISTED_MAX + 1);

        let summary = &listed[LISTED_MAX];
        assert!(summary.detail.starts_with("5 more backups"), "{summary:?}");
        let keys = selected(&all, &[summary.key.as_str()]).expect("a group");
        assert_eq!(keys.len(), all.len());
    }

    #[test]
    fn equal_keys_are_numbered() {
        let mut rows = ["a", "a", "a.2"].map(|name| retired(CopyKind::Backup, name));
        make_keys_unique(&mut rows);
        assert_eq!(
            rows.map(|row| row.key),
            ["backup:a", "backup:a.2", "backup:a.2.2"]
        );
    }
}
