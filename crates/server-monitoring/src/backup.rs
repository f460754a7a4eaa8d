//! The cluster's record of its backups.
//!
//! Backups are made from outside (`annals_server_backup::backup`). The tool that makes one reports it when
//! it is complete. The report becomes an event of `$backups`, so every node knows the time of the
//! last backup, also after a restart.

use annals_core::backup::Completed;
use annals_core::{Append, Command, Event, Expected, Revision, StreamName, Timestamp};
use annals_log::Failure;
use annals_store::{Direction, PageLimit, Store};
use uuid::Uuid;

/// The stream with the reports of complete backups.
const STREAM: &str = annals_core::system_streams::names::BACKUPS;

/// One page of the search for the last backup of each kind.
const PAGE: PageLimit = PageLimit {
    records: 1_000,
    bytes: 1024 * 1024,
};

/// Bounds the search. With an incremental backup every minute, it reaches back two months.
const PAGES_MAX: usize = 100;

const FULL: &str = "full";

/// The kinds of backups.
pub const KINDS: [&str; 2] = [FULL, "incremental"];

fn stream() -> StreamName {
    StreamName::new(STREAM).expect("our own names are valid")
}

/// Returns the command that records a complete backup in the log.
///
/// # Errors
/// [`Failure::Broken`]: it cannot be written as JSON.
pub fn report(completed: &Completed) -> Result<Command, Failure> {
    let data = serde_json::to_vec(completed)
        .map_err(|error| Failure::broken("writing of a backup", &error))?;
    let event = Event::system_json(Uuid::new_v4(), Completed::TYPE, data.into());
    Ok(Command::Append(Append::single(
        stream(),
        Expected::Any,
        vec![event],
    )))
}

/// Returns the latest complete backup of each kind, or `None` if nothing has changed since `seen`.
/// A kind may be missing if its latest backup is not newer than `seen`. Blocking.
pub(crate) fn newest(store: &Store, seen: &mut Option<Revision>) -> Option<Vec<Completed>> {
    let stream = stream();
    let last = store.head(&stream).ok()?.last?;
    if *seen == Some(last) {
        return None;
    }

    let view = store.view(&stream, Timestamp::default()).ok()?;
    let read = |from| {
        let page = store
            .read_stream(&view, from, Direction::Backward, PAGE)
            .ok()?;
        let backups = page
            .records
            .iter()
            .filter(|record| !record.is_reclaimed() && record.event_type() == Completed::TYPE)
            .filter_map(|record| annals_json::from_slice(&record.data()).ok())
            .collect();
        Some(Reports {
            backups,
            next: page.next,
        })
    };
    let newest = search(last, *seen, read)?;
    *seen = Some(last);
    Some(newest)
}

/// A page of reports, most recent first.
struct Reports {
    backups: Vec<Completed>,
    /// The revision at which the next older page starts, if there is one.
    next: Option<Revision>,
}

/// Reads backwards from `last` until it finds a full backup or reaches `seen`, and returns the
/// first backup of each kind. Returns `None` if a page cannot be read.
fn search(
    last: Revision,
    seen: Option<Revision>,
    mut read: impl FnMut(Revision) -> Option<Reports>,
) -> Option<Vec<Completed>> {
    let mut newest: Vec<Completed> = Vec::new();
    let mut from = last;
    for _ in 0..PAGES_MAX {
        let page = read(from)?;
        for backup in page.backups {
            // A restored cluster needs backups of its own, and an archive is reported only once it has ended.
            if backup.inherited.is_some() || backup.kind == annals_core::archive::KIND {
                continue;
            }
            if !newest.iter().any(|newer| newer.kind == backup.kind) {
                newest.push(backup);
            }
        }

        // Many pages of incremental backups may follow the last full one.
        let has_full = newest.iter().any(|backup| backup.kind == FULL);
        match page.next {
            Some(next) if !has_full && Some(next) > seen => from = next,
            _ => break,
        }
    }
    Some(newest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches a stream with one report per page, of which only the first is of a full backup.
    /// Returns the revisions of the reports that were found.
    fn found(last: u64, seen: Option<u64>) -> Vec<u64> {
        let read = |from: Revision| {
            let revision = from.get();
            let kind = if revision == 0 { FULL } else { "incremental" };
            let backup = Completed {
                kind: kind.to_owned(),
                backup: revision.to_string(),
                through: revision,
                ..Completed::default()
            };
            Some(Reports {
                backups: vec![backup],
                next: revision.checked_sub(1).map(Revision::saturating),
            })
        };
        let last = Revision::saturating(last);
        let seen = seen.map(Revision::saturating);
        let newest = search(last, seen, read).expect("every page can be read");
        newest.iter().map(|backup| backup.through).collect()
    }

    #[test]
    fn a_restarted_node_finds_a_full_backup_before_many_incremental_ones() {
        assert_eq!(found(50, None), [50, 0]);
    }

    #[test]
    fn the_search_ends_at_what_was_seen_and_at_its_limit() {
        assert_eq!(found(50, Some(0)), [50]);
        assert_eq!(found(500, None), [500]);
    }
}
