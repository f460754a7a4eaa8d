//! Keeps an import from bringing back what was erased in its target.
//!
//! The source may be an export from before the erasure, or a server that has not erased the events.
//!
//! - A snapshot of a stream with an erased event is omitted. The cluster would reject it.
//! - An erased event is invalid if the cluster assigns the revisions or its stream is renamed, because it could
//!   be written again. Otherwise it is sent, and the cluster finds its stub at that revision and writes nothing.
//! - An erased event is always invalid if the target was restored without it, because it has no stub there.
//! - An erased id in another stream is invalid too, because the stream may have been renamed. But ids are unique
//!   only within a stream, so the user can allow it.
//! - An erasure that starts during the import cannot be foreseen. The import fails afterwards if it has written
//!   such an event again.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use annals_backup::Error;
use annals_backup::history::{self, ErasedEvents, EventSelection, IdsByStream, Reader};
use annals_backup::import::Placing;
use annals_backup::line::PortableEvent;
use annals_client::Client;
use anyhow::Context as _;
use uuid::Uuid;

use crate::commands::last_position;
use crate::failure::{Code, Failure};

/// The maximum number of events that an error lists. One redaction accepts that many.
const LISTED_MAX: usize = 64;

/// Compares the events of the source with the erased events of the target. Clones share their counts.
#[derive(Clone)]
pub(super) struct ErasedFilter {
    /// The erased events of the target before the import.
    erased: Arc<ErasedEvents>,
    /// Their ids, in any stream.
    ids: Arc<HashSet<Uuid>>,
    /// The position of the target's latest redaction before the import.
    last_redaction: Option<u64>,
    /// The end of the target's log before the import. `None` stands for its start.
    tail: Option<u64>,
    placing: Placing,
    /// True if an event may have the id of one that was erased in another stream.
    allows_erased_ids: bool,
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
    /// An event with its id was erased in another stream.
    RejectId,
}

#[derive(Default)]
struct Counts {
    omitted_snapshots: AtomicU64,
    /// The erased events that were admitted, because their stubs have their revisions.
    repeated_events: AtomicU64,
}

impl ErasedFilter {
    /// Reads the erased events of the target.
    pub(super) async fn for_target(
        target: &Client,
        placing: Placing,
        allows_erased_ids: bool,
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
            tail: last_position(&target).await,
            placing,
            allows_erased_ids,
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
        if !self.allows_erased_ids && self.has_erased_id(event.id) {
            return Verdict::RejectId;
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

    /// True if an event with this id was erased, in any stream.
    pub(super) fn has_erased_id(&self, id: Uuid) -> bool {
        self.ids.contains(&id)
    }

    /// True if this event was erased under this stream name.
    fn is_erased(&self, stream: &str, id: Uuid) -> bool {
        contains(&self.erased.redacted, stream, id) || contains(&self.erased.unrestored, stream, id)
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

    /// Checks that the import has not written an event again that was erased while it ran.
    ///
    /// # Errors
    /// It has (exit code 4), or the target cannot be read.
    pub(super) async fn check_later_erasures(&self, target: &Client) -> Result<(), Failure> {
        let target = target.linearizable();
        let last_redaction = history::last_redaction(&target).await;
        if last_redaction.context("cannot check for erasures during the import")?
            == self.last_redaction
        {
            return Ok(());
        }

        // Find the events that were erased since the start.
        let mut later = history::erased_events(&target).await?.redacted;
        for (stream, ids) in &mut later {
            ids.retain(|id| !contains(&self.erased.redacted, stream, *id));
        }
        let later_ids: HashSet<Uuid> = later.values().flatten().copied().collect();

        // Reads do not return stubs, so an event that is found has its content.
        let everything = EventSelection {
            system: true,
            ..EventSelection::default()
        };
        let mut reader = Reader::new(target, everything, self.tail);
        let mut count = 0;
        let mut listed = Vec::new();
        while let Some(event) = reader.next().await? {
            let has_returned = if self.allows_erased_ids {
                contains(&later, &event.stream, event.id)
            } else {
                later_ids.contains(&event.id)
            };
            if has_returned {
                count += 1;
                if listed.len() < LISTED_MAX {
                    listed.push(event.position.to_string());
                }
            }
        }
        if count == 0 {
            return Ok(());
        }

        let error = anyhow::anyhow!(
            "{count} imported events have the id of an event that was erased during the import. Erase them again \
             (at most {LISTED_MAX} positions are shown): annals event redact {} --reason REASON",
            listed.join(" ")
        );
        Err(Failure::new(Code::Conflict, error))
    }
}

fn contains(ids: &IdsByStream, stream: &str, id: Uuid) -> bool {
    ids.get(stream).is_some_and(|ids| ids.contains(&id))
}
