//! Records in `$backups` that backups were deleted, so that the reports of erasures can be completed.
//!
//! The cluster cannot reach its backups. The record is an administrator's statement, and nothing checks it.

use std::collections::BTreeSet;

use annals_client::{Client, Expected, Item, NewEvent, ReadOptions};
use annals_core::backup::{Completed, Deleted};
use annals_core::system_streams::names;

use crate::error::Error;

/// Records the deletion of all these backups, or of none. Returns the position of the last record.
///
/// # Errors
/// [`Error::NotFound`] if `$backups` has no report of one of them, or the failure of a request.
pub async fn forget(client: &Client, ids: &BTreeSet<String>) -> Result<u64, Error> {
    assert!(!ids.is_empty(), "an append has events");
    let unknown = unreported(client, ids).await?;
    if !unknown.is_empty() {
        let unknown = Vec::from_iter(unknown).join(", ");
        return Err(Error::NotFound(format!(
            "the cluster has no record of a backup with the id {unknown}. Nothing was done"
        )));
    }

    let mut events = Vec::with_capacity(ids.len());
    for id in ids {
        let deleted = Deleted { backup: id.clone() };
        let data = serde_json::to_vec(&deleted).expect("a plain struct is always JSON");
        events.push(NewEvent::new(Deleted::TYPE, true, data));
    }
    let appended = client.append(names::BACKUPS, Expected::Any, events).await?;
    let no_position = annals_client::Error::Protocol("an append of events has no position");
    Ok(appended.position.ok_or(no_position)?)
}

/// Returns the ids of which `$backups` has no report.
async fn unreported(client: &Client, ids: &BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
    let mut unknown = ids.clone();
    let options = ReadOptions::stream(names::BACKUPS);
    let mut reading = client.linearizable().read(options).await?;
    while !unknown.is_empty() {
        let event = match reading.next().await {
            Ok(Some(Item::Event(resolved))) => resolved.event,
            Ok(Some(_)) => None,
            Ok(None) | Err(annals_client::Error::StreamNotFound(_)) => break,
            Err(error) => return Err(error.into()),
        };
        if let Some(event) = event
            && event.event_type == Completed::TYPE
            && let Ok(report) = annals_json::from_slice::<Completed>(&event.data)
        {
            unknown.remove(&report.backup);
        }
    }
    Ok(unknown)
}
