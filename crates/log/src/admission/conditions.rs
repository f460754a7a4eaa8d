//! Checks on indexes, and the conditions of appends.
//!
//! `apply` decides every condition, but may spend only a few seeks on it. So this node first searches the
//! part of the log that it has, and moves the condition's start to the end of that part. A long search is
//! background work, and one that is too long for a request is rejected.

use std::sync::Arc;

use annals_background::{Kind, Permit, Task};
use annals_core::limits::CONDITION_LOOKUPS_MAX;
use annals_core::query::{Condition, Search, SearchStep};
use annals_core::system_streams::{StreamKind, kind_of};
use annals_core::tag::Tag;
use annals_core::{Append, Command, Permission, Position, Role, StreamName};
use annals_reading::{VisibleLen, visible_len};
use annals_store::IndexName;

use super::author::Author;
use super::wait::Wait;
use crate::blocking::blocking;
use crate::failure::{Failure, broken};
use crate::handle::Log;

/// The seeks that are tried in memory, without leaving the thread of the request.
const INLINE_SEEKS: usize = 64;

/// The seeks of one step of a longer search. The first step does not wait for the background budget.
const STEP_SEEKS: usize = 2_000;

/// Rejects checks and conditions that could not be decided.
///
/// # Errors
/// [`Failure::Invalid`].
pub(super) fn check(append: &Append) -> Result<(), Failure> {
    for target in &append.targets {
        let is_index = kind_of(target.stream.as_str()) == Some(StreamKind::Index);
        if target.role == Role::Check && is_index {
            check_index(&target.stream)?;
        }
    }
    Ok(())
}

/// Rejects a check on an index that never has an entry. It would always hold, and protect nothing.
fn check_index(stream: &StreamName) -> Result<(), Failure> {
    let is_maintained = Tag::of_stream(stream).is_some()
        || IndexName::parse(stream).is_some_and(|index| index.is_maintained());
    if is_maintained {
        Ok(())
    } else {
        let why = format!("{stream} is not an index that can be checked");
        Err(Failure::invalid("checks", why))
    }
}

/// Denies a check on a numbered index whose newest entry the caller may not read. Its result would reveal
/// the length of the index, which reads do not, and the caller could not read the expected number anyway.
///
/// # Errors
/// [`Failure::AccessDenied`].
pub(super) async fn check_lengths_are_known(
    log: &Log,
    author: Author<'_>,
    command: &Command,
) -> Result<(), Failure> {
    let (Author::Caller(caller), Command::Append(append)) = (author, command) else {
        return Ok(());
    };
    let checks = append
        .targets
        .iter()
        .filter(|target| target.role == Role::Check);
    let indexes: Vec<IndexName> = checks
        .filter_map(|check| IndexName::parse(&check.stream))
        .collect();
    // Operators can look up the length of any index.
    if indexes.is_empty() || log.is_operator(caller)? {
        return Ok(());
    }

    let scope = log.read_scope(caller)?;
    let store = log.store().clone();
    let find_hidden = move || -> Result<Option<IndexName>, Failure> {
        for index in indexes {
            let len = store.index_len(&index)?;
            if visible_len(&store, &scope, &index, len)? != VisibleLen::Known(len) {
                return Ok(Some(index));
            }
        }
        Ok(None)
    };
    match blocking(find_hidden).await? {
        Some(index) => {
            let why = "a check on an index needs the permission to read its newest entry";
            Err(log.denied(caller, &index.name(), Permission::Read, why))
        }
        None => Ok(()),
    }
}

/// Returns the failure for a condition whose `after` is above the tail of the log.
pub(super) fn ahead_of_log(tail: Position) -> Failure {
    let why = format!(
        "the log ends at position {tail}, so this position is from another cluster, or from \
         before a restore"
    );
    Failure::invalid("condition.after", why)
}

/// Searches for a match of the command's condition, if it has one, up to the tail of this node.
///
/// # Errors
/// Nothing was proposed after these:
/// - [`Failure::Invalid`]: the search needs more than [`CONDITION_LOOKUPS_MAX`] seeks.
/// - [`Failure::Overloaded`]: the deadline has passed.
pub(super) async fn advance(
    log: &Log,
    author: Author<'_>,
    command: &mut Command,
    wait: Wait<'_>,
) -> Result<(), Failure> {
    let Command::Append(Append {
        condition: Some(condition),
        ..
    }) = command
    else {
        return Ok(());
    };

    // The client may have read from a node that is ahead of this one.
    let tail = log.store().tail();
    if tail <= condition.after {
        return Ok(());
    }

    let mut search = Search::new(condition.after, tail);
    let step = log
        .store()
        .try_search_query(&mut search, &condition.query, INLINE_SEEKS)
        .map_err(|error| broken(&error))?;
    let newest_match = match step {
        SearchStep::Done(found) => found,
        SearchStep::Paused => {
            let owner = author.caller().map_or("", |caller| caller.name());
            let rest = Box::pin(finish(log, owner, condition, search));
            let finished = tokio::time::timeout_at(wait.limits.outcome.into(), rest).await;
            finished.map_err(|_elapsed| Failure::Overloaded)??
        }
    };
    condition.advance(tail, newest_match);
    Ok(())
}

/// Continues a search in steps, and returns its newest match.
async fn finish(
    log: &Log,
    owner: &str,
    condition: &Condition,
    mut search: Search,
) -> Result<Option<Position>, Failure> {
    let query = Arc::new(condition.query.clone());
    let task = Task::new(log.background(), Kind::Scan, owner);
    let mut permit = Permit::foreground();
    for _ in 0..CONDITION_LOOKUPS_MAX / STEP_SEEKS {
        let store = log.store().clone();
        let query = query.clone();
        let run_step = move || {
            let step = permit.run(|| store.search_query(&mut search, &query, STEP_SEEKS));
            (search, step)
        };
        let (continued, step) = blocking(run_step).await;
        if let SearchStep::Done(found) = step.map_err(|error| broken(&error))? {
            return Ok(found);
        }
        search = continued;
        permit = task.admit().await;
    }

    let why = format!(
        "the condition needs more than {CONDITION_LOOKUPS_MAX} index lookups, because too many events \
         after position {} have only some tags or types of an item. Read its query first, and pass \
         the position of that read as `after`",
        condition.after
    );
    Err(Failure::invalid("condition.after", why))
}
