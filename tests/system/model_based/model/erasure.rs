//! Erasures and legal holds in the model.
//!
//! An erased event is a reclaimed event with a placeholder. What an erasure does to the states of projections is in
//! `world/erasure`, because the node's report decides between several correct results.

use serde_json::Value;

use super::{DELETED, Model, Outcome, SNAPSHOT_PREFIX};

/// The request for an erasure.
#[derive(Clone, Debug)]
pub(crate) struct Erasure {
    pub(crate) stream: &'static str,
    pub(crate) subject: Subject,
    /// True if the events that were emitted for the named ones are redacted too.
    pub(crate) emitted: bool,
}

/// The events of its stream that an erasure removes.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject {
    Event { revision: u64 },
    Stream { tombstone: bool },
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Hold {
    pub(crate) name: String,
    /// A prefix if it ends with `-`, and otherwise a stream.
    pub(crate) scope: &'static str,
    pub(crate) immutable: bool,
}

impl Hold {
    pub(crate) fn is_prefix(&self) -> bool {
        self.scope.ends_with('-')
    }

    /// A hold covers a stream together with its metadata.
    fn covers(&self, stream: &str) -> bool {
        let stream = stream.strip_prefix("$$").unwrap_or(stream);
        stream == self.scope || (self.is_prefix() && stream.starts_with(self.scope))
    }
}

impl Model {
    pub(crate) fn is_held(&self, stream: &str) -> bool {
        self.holds.iter().any(|hold| hold.covers(stream))
    }

    pub(super) fn is_immutable(&self, stream: &str) -> bool {
        let mut holds = self.holds.iter();
        holds.any(|hold| hold.immutable && hold.covers(stream))
    }

    /// True if an immutable hold covers the stream, and this metadata could hide more than the current.
    pub(super) fn forbids_metadata(&self, stream: &str, new: &Value) -> bool {
        let current = self.metadata(stream);
        let limit = |metadata: &Value, key| metadata[key].as_u64().unwrap_or(u64::MAX);
        let first = |metadata: &Value| metadata["$tb"].as_u64().unwrap_or(0);
        let hides_more = first(new) > first(&current)
            || limit(new, "$maxCount") < limit(&current, "$maxCount")
            || limit(new, "$maxAge") < limit(&current, "$maxAge");
        self.is_immutable(stream) && hides_more
    }

    /// True for the snapshots of a stream with an erasure. The earlier ones are not shown, and new ones
    /// are rejected for ten minutes, which is longer than a case runs.
    pub(crate) fn is_stale_snapshot(&self, stream: &str) -> bool {
        let covered = stream.strip_prefix(SNAPSHOT_PREFIX);
        let mut erasures = self.erasures.iter();
        erasures.any(|erasure| Some(erasure.stream) == covered)
    }

    /// Returns the indexes in the log of the events that an erasure names.
    pub(crate) fn named_by(&self, erasure: &Erasure) -> Vec<usize> {
        let is_named = |index: &usize| {
            let event = &self.log[*index];
            let has_revision = match erasure.subject {
                Subject::Event { revision } => event.revision == revision,
                Subject::Stream { .. } => event.revision != DELETED,
            };
            event.stream == erasure.stream && has_revision
        };
        (0..self.log.len()).filter(is_named).collect()
    }

    /// Removes the named events, the snapshots that were saved after the first of them, and on request
    /// the events that were emitted for them.
    pub(crate) fn erase(&mut self, erasure: Erasure) -> Outcome {
        let stream = erasure.stream;
        let named = self.named_by(&erasure);
        if named.is_empty() || self.is_held(stream) {
            return Outcome::Rejected;
        }

        // A stream that is deleted already is not deleted again.
        match erasure.subject {
            Subject::Stream { tombstone: true } => {
                self.tombstone(stream);
            }
            Subject::Stream { .. } if !self.is_soft_deleted(stream) => {
                self.delete(stream);
            }
            Subject::Stream { .. } | Subject::Event { .. } => {}
        }

        if matches!(erasure.subject, Subject::Stream { .. }) {
            self.timers.remove(stream);
            let length = self.next_revision(stream);
            self.erased_lengths.insert(stream, length);
        }

        let snapshots = format!("{SNAPSHOT_PREFIX}{stream}");
        for index in named[0]..self.log.len() {
            let event = &self.log[index];
            let is_emitted =
                erasure.emitted && event.cause.is_some_and(|cause| named.contains(&cause));
            let is_erased = named.contains(&index) || event.stream == snapshots || is_emitted;
            if is_erased && !self.is_held(&event.stream) {
                // A scavenged copy no longer names its cause, so the job does not find it.
                let event = &mut self.log[index];
                event.is_redacted |= named.contains(&index) || !event.is_reclaimed;
                event.is_reclaimed = true;
            }
        }
        self.erasures.push(erasure);
        Outcome::Accepted
    }
}
