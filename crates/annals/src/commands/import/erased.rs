//! Keeps an import from bringing back what was erased in its target.
//!
//! The source may be an export from before the erasure, or a server that has not erased the events.
//!
//! - A snapshot of a stream with an erased event is omitted. The cluster would reject it.
//! - An erased event is invalid if the cluster assigns the revisions or its stream is renamed, because it could
//!   be written again. Otherwise it is sent, and the cluster finds its stub at that revision and writes nothing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use annals_backup::Error;
use annals_backup::history::{self, RedactedIds};
use annals_backup::import::Placing;
use annals_backup::line::PortableEvent;
use annals_client::Client;
use uuid::Uuid;

use crate::failure::Failure;

/// Compares the events of the source with the redactions of the target. Clones share their counts.
#[derive(Clone)]
pub(super) struct ErasedFilter {
    /// The redactions of the target before the import.
    redacted: Arc<RedactedIds>,
    placing: Placing,
    counts: Arc<Counts>,
}

#[derive(Default)]
struct Counts {
    omitted_snapshots: AtomicU64,
    /// The erased events that were admitted, because their stubs have their revisions.
    repeated_events: AtomicU64,
}

impl ErasedFilter {
    /// Reads the redactions of the target.
    pub(super) async fn for_target(
        target: &Client,
        placing: Placing,
    ) -> Result<ErasedFilter, Failure> {
        let redacted = match history::redacted_ids(&target.linearizable()).await {
            // Only administrators may import. The cluster's rejection of the import itself says so.
            Err(Error::Cluster(annals_client::Error::AccessDenied(_))) => RedactedIds::new(),
            other => other?,
        };
        Ok(ErasedFilter {
            redacted: Arc::new(redacted),
            placing,
            counts: Arc::default(),
        })
    }

    /// Returns a filter for another pass over the source, which counts separately.
    pub(super) fn for_preview(&self) -> ErasedFilter {
        ErasedFilter {
            counts: Arc::default(),
            ..self.clone()
        }
    }

    /// Returns the event, or `None` if it is omitted. The event has the stream name that it gets in the target,
    /// and `source_stream` is its name in the source.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the event was erased and could be written again.
    pub(super) fn admit(
        &self,
        source_stream: &str,
        event: PortableEvent,
    ) -> Result<Option<PortableEvent>, Error> {
        let is_stale_snapshot =
            self.covers_erased_event(source_stream) || self.covers_erased_event(&event.stream);
        if is_stale_snapshot && !event.is_tombstone() {
            self.counts
                .omitted_snapshots
                .fetch_add(1, Ordering::Relaxed);
            return Ok(None);
        }

        let has_stub = self.is_erased(&event.stream, event.id);
        if has_stub && self.placing == Placing::FromTheBeginning {
            self.counts.repeated_events.fetch_add(1, Ordering::Relaxed);
            return Ok(Some(event));
        }
        if has_stub || self.is_erased(source_stream, event.id) {
            return Err(Error::Invalid(format!(
                "event {} of stream {source_stream:?} was erased in this cluster",
                event.id
            )));
        }
        Ok(Some(event))
    }

    /// True for a stream of snapshots whose own stream has an erased event.
    fn covers_erased_event(&self, stream: &str) -> bool {
        history::snapshot_parts(stream)
            .is_some_and(|(_, covered)| self.redacted.contains_key(covered))
    }

    fn is_erased(&self, stream: &str, id: Uuid) -> bool {
        self.redacted
            .get(stream)
            .is_some_and(|ids| ids.contains(&id))
    }

    /// Prints what the source had of the erased content.
    pub(super) fn report(&self) {
        let snapshots = self.counts.omitted_snapshots.load(Ordering::Relaxed);
        if snapshots > 0 {
            eprintln!(
                "warning: {snapshots} of the source's snapshots were omitted, because events of their streams \
                 were erased in this cluster"
            );
        }
        let events = self.counts.repeated_events.load(Ordering::Relaxed);
        if events > 0 {
            eprintln!(
                "warning: {events} of the source's events were erased in this cluster. They stay erased, so \
                 source and target differ. Erase them in the source too"
            );
        }
    }
}
