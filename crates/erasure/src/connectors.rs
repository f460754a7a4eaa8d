//! The rows of connectors. [`annals_connectors::erasure`] has their rules, and this module supplies the events.

use annals_connectors::erasure::{Inventory, Row};
use annals_core::erasure::{self, CopyStatus, RedactedEvent};
use annals_core::{Revision, StreamName};
use annals_log::Failure;
use annals_store::{Record, Store};

use crate::{Report, journal};

/// Completes reports with the rows of the connectors, which are read once for all of them. Blocking.
pub(crate) fn add_rows(store: &Store, reports: &mut [Report]) -> Result<(), Failure> {
    let inventory = Inventory::read(store)?;
    for report in reports {
        let rows = rows(store, &inventory, report)?;
        report.copies.extend(rows.into_iter().map(|row| row.copy));
    }
    Ok(())
}

/// Returns the rows of a preview. `unexamined` has the streams whose events are not all in `events`. Blocking.
pub(crate) fn preview_rows(
    store: &Store,
    events: &[RedactedEvent],
    unexamined: &[StreamName],
) -> Result<Vec<CopyStatus>, Failure> {
    let rows = Inventory::read(store)?.preview(events, unexamined);
    Ok(rows.into_iter().map(|row| row.copy).collect())
}

fn rows(store: &Store, inventory: &Inventory, report: &Report) -> Result<Vec<Row>, Failure> {
    if inventory.is_empty() {
        return Ok(Vec::new());
    }

    // From the latest redaction on, so that a system is compared with no further events after its first match.
    let id = report.request.id;
    let stream = erasure::redactions_stream();
    let mut trace = inventory.trace();
    for revision in (report.request.first_redaction..report.redactions_until).rev() {
        // At a redaction of another erasure, `redacted_events` would search the rest of the stream.
        let record = store.record_at(&stream, Revision::saturating(revision))?;
        let redaction = record.as_ref().and_then(Record::redaction);
        if redaction.is_some_and(|redaction| redaction.erasure == id) {
            let (events, _) = journal::redacted_events(store, id, revision, 1)?;
            trace.add(&events, revision);
        }
    }
    Ok(trace.rows(report.is_job_finished))
}
