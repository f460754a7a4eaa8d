//! Keeps an import from bringing back what was erased in its target.
//!
//! The source may be an export from before the erasure, or a server that has not erased the events.
//!
//! - A snapshot of a stream with an erased event is omitted. The cluster would reject it.
//! - An erased event is invalid if the cluster assigns the revisions or its stream is renamed, because it could
//!   be written again. Otherwise it is sent, and the cluster finds its stub at that revision and writes nothing.
//! - An erased event is always invalid if the target was restored without it, because it has no stub there.
//! - Ids are unique only within a stream. So an erased id in another stream causes a warning, and so does an
//!   erasure that starts during the import.

use std::collections::HashSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use annals_backup::Error;
use annals_backup::history::{self, ErasedEvents, IdsByStream};
use annals_backup::import::Placing;
use annals_backup::line::PortableEvent;
use annals_client::Client;
use uuid::Uuid;

use crate::failure::Failure;

/// Compares the events of the source with the erased events of the target. Clones share their counts.
#[derive(Clone)]
pub(super) struct ErasedFilter {
    /// The erased events of the target before the import.
    erased: Arc<ErasedEvents>,
    /// Their ids, in any stream.
    ids: Arc<HashSet<Uuid>>,
    /// The position of the target's latest redaction before the import.
    last_redaction: Option<u64>,
    placing: Placing,
    counts: Arc<Counts>,
}

/// What to do with an event of the source.
pub(super) enum Verdict {
    /// Send it to the cluster.
    Send,
    /// Leave it out. It is a snapshot, which nothing depends on.
    Omit,
    /// It was erased, and the cluster would write it again.
    Reject,
}

#[derive(Default)]
struct Counts {
    omitted_snapshots: AtomicU64,
    /// The erased events that were admitted, because their stubs have their revisions.
    repeated_events: AtomicU64,
    /// The events that have the id of an erased event in another stream.
    events_with_erased_id: AtomicU64,
    /// The stream and the id of the first of them.
    first_with_erased_id: OnceLock<(String, Uuid)>,
}

impl ErasedFilter {
    /// Reads the erased events of the target.
    pub(super) async fn for_target(
        target: &Client,
        placing: Placing,
    ) -> Result<ErasedFilter, Failure> {
        let target = target.linearizable();
        let read = async {
            // In this order, a redaction between the two reads is reported as a later one.
            let last_redaction = history::last_redaction(&target).await?;
            Ok((last_redaction, history::erased_events(&target).await?))
        };
        let (last_redaction, erased) = match read.await {
            // Only administrators may import. The cluster's rejection of the import itself says so.
            Err(Error::Cluster(annals_client::Error::AccessDenied(_))) => Default::default(),
            other => other?,
        };
        let by_stream = erased.redacted.values().chain(erased.unrestored.values());
        Ok(ErasedFilter {
            ids: Arc::new(by_stream.flatten().copied().collect()),
            erased: Arc::new(erased),
            last_redaction,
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

    /// Decides on an event, which has the stream name that it gets in the target. `source_stream` is its name in
    /// the source.
    pub(super) fn check(&self, source_stream: &str, event: &PortableEvent) -> Verdict {
        let streams = [source_stream, &event.stream];
        let is_stale_snapshot = streams
            .iter()
            .any(|stream| self.covers_erased_event(stream));
        if is_stale_snapshot && !event.is_tombstone() {
            self.counts
                .omitted_snapshots
                .fetch_add(1, Ordering::Relaxed);
            return Verdict::Omit;
        }

        let has_stub = contains(&self.erased.redacted, &event.stream, event.id);
        if has_stub && self.placing == Placing::FromTheBeginning {
            self.counts.repeated_events.fetch_add(1, Ordering::Relaxed);
            return Verdict::Send;
        }
        if streams
            .iter()
            .any(|stream| self.is_erased(stream, event.id))
        {
            return Verdict::Reject;
        }
        if self.ids.contains(&event.id) {
            let counts = &self.counts;
            counts.events_with_erased_id.fetch_add(1, Ordering::Relaxed);
            counts
                .first_with_erased_id
                .get_or_init(|| (event.stream.clone(), event.id));
        }
        Verdict::Send
    }

    /// True for a stream of snapshots whose own stream has an erased event.
    fn covers_erased_event(&self, stream: &str) -> bool {
        history::snapshot_parts(stream).is_some_and(|(_, covered)| {
            self.erased.redacted.contains_key(covered)
                || self.erased.unrestored.contains_key(covered)
        })
    }

    /// True if this event was erased under this stream name.
    pub(super) fn is_erased(&self, stream: &str, id: Uuid) -> bool {
        contains(&self.erased.redacted, stream, id) || contains(&self.erased.unrestored, stream, id)
    }

    /// Prints what the source had of the erased content.
    pub(super) async fn report(&self, target: &Client) {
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
        if let Some((stream, id)) = self.counts.first_with_erased_id.get() {
            let events = self.counts.events_with_erased_id.load(Ordering::Relaxed);
            eprintln!(
                "warning: {events} of the source's events have the id of an event that was erased in another \
                 stream, and were not held back. The first is {id} in {stream:?}. If they are the same events \
                 under another name, erase them again"
            );
        }

        // If this read fails, the import has failed too and reports the cause.
        let last_redaction = history::last_redaction(&target.linearizable()).await;
        if last_redaction.is_ok_and(|position| position != self.last_redaction) {
            eprintln!(
                "warning: events were erased in this cluster during the import. If the source has them, check \
                 that they were not imported again: `annals erasure ls` lists the erasures"
            );
        }
    }
}

fn contains(ids: &IdsByStream, stream: &str, id: Uuid) -> bool {
    ids.get(stream).is_some_and(|ids| ids.contains(&id))
}
