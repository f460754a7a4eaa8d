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
//! - The placeholder of an erased event is sent, because it has no content.
//! - The file of skipped events does not become another copy.
//!
//! An erasure that starts during the import cannot be foreseen. `later_erasures` checks for that afterwards.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use annals_backup::Error;
use annals_backup::history::{self, ErasedEvents, IdsByStream};
use annals_backup::import::Placing;
use annals_backup::line::PortableEvent;
use annals_client::Client;
use serde_json::json;
use uuid::Uuid;

use crate::failure::Failure;

/// Compares the events of the source with the erased events of the target. Clones share their counts.
#[derive(Clone)]
pub(super) struct ErasedFilter {
    /// The erased events of the target before the import.
    erased: Arc<ErasedEvents>,
    /// Their ids, in any stream.
    ids: Arc<HashSet<Uuid>>,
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
        let erased = match history::erased_events(&target.linearizable()).await {
            // Only administrators may import. The cluster's rejection of the import itself says so.
            Err(Error::Cluster(annals_client::Error::AccessDenied(_))) => ErasedEvents::default(),
            other => other?,
        };
        let by_stream = erased.redacted.values().chain(erased.unrestored.values());
        let ids = by_stream.flatten().chain(&erased.unrestored_copies);
        Ok(ErasedFilter {
            ids: Arc::new(ids.copied().collect()),
            erased: Arc::new(erased),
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

        if event.is_placeholder() {
            return Verdict::Send;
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
        if !self.allows_erased_ids && self.ids.contains(&event.id) {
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

    /// Returns what the file of skipped events gets for a line. That is only its stream and id if it is an
    /// erased event or a snapshot of one. Without a type, such a line cannot be imported by mistake.
    pub(super) fn without_erased_content(&self, line: Vec<u8>) -> Vec<u8> {
        // The line may be invalid in any other respect.
        let string_field = |key| {
            let json = annals_json::salvage_value(&line, key)?;
            annals_json::from_str::<String>(&json).ok()
        };
        let stream = string_field("stream");
        let mut id = string_field("id");

        let mut parsed_id = id.as_deref().and_then(|id| Uuid::parse_str(id).ok());
        if parsed_id.is_none() {
            // A line that was cut or has several ids can still be that of an erased event.
            parsed_id = erased_id_in(&line, &self.ids);
            id = parsed_id.map(|id| id.to_string()).or(id);
        }
        let is_erased = parsed_id.is_some_and(|id| self.ids.contains(&id));
        let is_stale_snapshot = stream
            .as_deref()
            .is_some_and(|stream| self.covers_erased_event(stream));
        if !is_erased && !is_stale_snapshot {
            return line;
        }
        let stub = json!({ "stream": stream, "id": id, "erased": true });
        stub.to_string().into_bytes()
    }

    /// True if this event was erased under this stream name, or under one that is not recorded.
    fn is_erased(&self, stream: &str, id: Uuid) -> bool {
        self.erased.unrestored_copies.contains(&id)
            || contains(&self.erased.redacted, stream, id)
            || contains(&self.erased.unrestored, stream, id)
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

fn contains(ids: &IdsByStream, stream: &str, id: Uuid) -> bool {
    ids.get(stream).is_some_and(|ids| ids.contains(&id))
}

/// Returns the first of the erased ids that occurs anywhere in a line.
fn erased_id_in(line: &[u8], erased: &HashSet<Uuid>) -> Option<Uuid> {
    line.windows(uuid::fmt::Hyphenated::LENGTH)
        .filter_map(|window| Uuid::try_parse_ascii(window).ok())
        .find(|id| erased.contains(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_that_is_no_json_is_not_copied_if_it_has_an_erased_id() {
        let erased = Uuid::from_u128(7);
        let filter = ErasedFilter {
            erased: Arc::default(),
            ids: Arc::new(HashSet::from([erased])),
            placing: Placing::Next,
            allows_erased_ids: false,
            counts: Arc::default(),
        };
        let copy = |id: Uuid| {
            let line = format!(r#"eam":"a","id":"{id}","data":"secret"}}"#);
            String::from_utf8(filter.without_erased_content(line.into_bytes())).expect("UTF-8")
        };
        assert!(!copy(erased).contains("secret"));
        assert!(copy(Uuid::from_u128(8)).contains("secret"));
    }
}
