//! Checks the revision after which a subscription to a stream or an index starts.
//!
//! A subscriber that starts beyond the end would skip the events up to its checkpoint. That happens after a
//! restore or a migration, so it is rejected. The rejection must not reveal events that the subscriber may not read.

use annals_core::{Permission, StreamName};
use annals_log::{Caller, Failure, blocking};
use annals_reading::{SkippedEntries, Source, VisibleLen, visible_len};
use annals_server_common::records::span::{
    check_index_checkpoint, len_covering, revision_beyond_end, stream_reaches,
    warn_of_start_beyond_end,
};
use annals_store::{IndexName, Store};

use super::open::all_stream;
use super::query::Query;
use crate::context::Context;

/// Rejects a checkpoint beyond the end of its source. If the caller may not know that end, returns the entries that
/// the subscription has to watch instead.
pub(super) async fn check_revision(
    context: &Context,
    caller: &Caller,
    query: &Query,
) -> Result<Option<SkippedEntries>, Failure> {
    let Some(revision) = query.revision_checkpoint() else {
        return Ok(None);
    };
    match &query.source {
        Source::Stream { name, .. } | Source::Loaded { stream: name, .. } => {
            check_stream(context, name, revision).await?;
        }
        Source::Index { index, .. } => {
            let log = &context.log;
            if !log.has_permission(caller, Permission::Read, &all_stream())? {
                return check_index_of_unknown_length(context, caller, index, revision).await;
            }
            check_index_checkpoint(context, index.clone(), revision).await?;
        }
        Source::Tag { .. } | Source::Query { .. } | Source::All { .. } | Source::Merged { .. } => {
            unreachable!("their checkpoints are positions")
        }
    }
    Ok(None)
}

async fn check_stream(
    context: &Context,
    stream: &StreamName,
    revision: u64,
) -> Result<(), Failure> {
    if stream_reaches(context, stream, revision).await? {
        return Ok(());
    }
    // The tests of the official .NET client subscribe to a missing stream after its first event.
    if revision == 0 {
        warn_of_start_beyond_end("subscription", stream, revision);
        return Ok(());
    }
    Err(revision_beyond_end(revision, "stream"))
}

/// The length of an index counts events that the caller may not read. Whether this function fails or waits
/// therefore depends only on the entries that it may read, and on the length of the log.
async fn check_index_of_unknown_length(
    context: &Context,
    caller: &Caller,
    index: &IndexName,
    revision: u64,
) -> Result<Option<SkippedEntries>, Failure> {
    // A valid checkpoint is usually an entry that the caller has received, and needs no read barrier.
    let scope = context.log.read_scope(caller)?;
    let searched = index.clone();
    let known_len = move |store: &Store| {
        let len = store.index_len(&searched)?;
        Ok(match visible_len(store, &scope, &searched, len)? {
            VisibleLen::Known(len) => len,
            VisibleLen::AtMost(_) => 0,
        })
    };
    if revision < len_covering(context, revision, known_len).await? {
        return Ok(None);
    }

    // This node is now up to date, and no index is longer than the log.
    let store = context.log.store().clone();
    if revision >= store.tail().get() {
        return Err(revision_beyond_end(revision, "index"));
    }
    let index = index.clone();
    Ok(blocking(move || SkippedEntries::up_to(&store, index, revision)).await?)
}
