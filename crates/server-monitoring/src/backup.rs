//! The cluster's record of its backups.
//!
//! Backups are made from outside (`annals_server_backup::backup`). The tool that makes one reports it when
//! it is complete. The report becomes an event of `$backups`, so every node knows the time of the
//! last backup, also after a restart.

use annals_core::backup::{Completed, FULL};
use annals_core::{Append, Command, Event, Expected, Revision, StreamName};
use annals_log::Failure;
use annals_store::Store;
use uuid::Uuid;

/// The stream with the reports of complete backups.
const STREAM: &str = annals_core::system_streams::names::BACKUPS;

/// The number of reports in which the last backup is searched. It need not be the last one: a restore adds a report
/// for each backup in its location.
const REPORTS_MAX: u64 = 10_000;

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

/// Returns the latest backup of this cluster that was reported after the revision `seen`, and advances that.
/// Returns `None` if there is none, or if the stream cannot be read. Blocking.
pub(crate) fn newest(store: &Store, seen: &mut Option<Revision>) -> Option<Completed> {
    let stream = stream();
    let last = store.head(&stream).ok()?.last;
    let end = Revision::after(last).get();
    let start = Revision::after(*seen)
        .get()
        .max(end.saturating_sub(REPORTS_MAX));

    let mut newest = None;
    for revision in (start..end).rev() {
        let record = store
            .record_at(&stream, Revision::saturating(revision))
            .ok()?;
        // A restored cluster needs backups of its own, and an archive is reported only once it has ended.
        if let Some(record) = record
            && record.event_type() == Completed::TYPE
            && let Ok(backup) = annals_json::from_slice::<Completed>(record.data_slice())
            && backup.inherited.is_none()
            && backup.kind == FULL
        {
            newest = Some(backup);
            break;
        }
    }
    *seen = last;
    newest
}
