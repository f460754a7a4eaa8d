//! The head of a stream: its state, known without reading its events.

use crate::snapshot::Furthest;
use crate::{Metadata, Position, Revision};

/// The head of a stream. The head of a stream that was never touched is
/// [`Head::default`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Head {
    /// The revision of the last event, excluding a tombstone. Truncation and deletion never
    /// decrease it.
    pub last: Option<Revision>,
    /// True if a tombstone ended the stream.
    pub tombstoned: bool,
    /// The stream's own metadata, as its metastream says.
    pub metadata: Metadata,
    /// The snapshot that loads use. `None` unless this is a snapshot stream with a usable snapshot.
    pub furthest: Option<Furthest>,
    /// The position of the latest event in `$redactions` that names an event of this stream. Whatever
    /// was derived from the stream before that position may contain erased content.
    pub redacted_at: Option<Position>,
    /// The number of events that the stream had when it was last erased as a whole. They count as erased
    /// from the request on, although its job redacts them later, and no metadata makes them visible again.
    pub erased_before: u64,
    /// True if the stream may have a stub between whole events. Unlike the two fields above, this
    /// also covers the placeholders and the stubs of an import.
    pub has_erasure: bool,
}

// Every append moves heads several times. Above this size, each move becomes a call of `memcpy`.
const _: () = assert!(size_of::<Head>() <= 128);

/// The state of a stream as the rules see it (docs/reference/protocol.md#expected-state).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// No event was ever written. Metadata may exist.
    Empty,
    /// Has events up to this revision.
    Live(Revision),
    /// Has events up to this revision, all deleted; can be appended to again.
    SoftDeleted(Revision),
    /// Permanently deleted.
    Tombstoned,
}

impl Head {
    /// The state of the stream.
    pub fn state(&self) -> State {
        match self.last {
            _ if self.tombstoned => State::Tombstoned,
            None => State::Empty,
            Some(last) if self.metadata.hides_everything() => State::SoftDeleted(last),
            Some(last) => State::Live(last),
        }
    }

    /// Returns the first revision that `$maxCount`, `$tb` and the erasure of the stream leave visible. It
    /// may be beyond the last event. The reader must apply `$maxAge` itself.
    pub fn first_visible(&self) -> Revision {
        let kept = match (self.metadata.max_count, self.last) {
            (Some(count), Some(last)) => {
                let counted = Revision::saturating((last.get() + 1).saturating_sub(count));
                // Snapshots of slow writers must not push the furthest one out.
                self.furthest
                    .map_or(counted, |furthest| counted.min(furthest.revision))
            }
            _ => Revision::FIRST,
        };
        let truncated = self.metadata.truncate_before.unwrap_or(Revision::FIRST);
        let erased = Revision::saturating(self.erased_before);
        kept.max(truncated).max(erased)
    }

    /// Replaces the metadata. A snapshot that it deletes or truncates no longer competes with later
    /// ones.
    pub fn set_metadata(&mut self, metadata: Metadata) {
        if let Some(furthest) = self.furthest
            && metadata.truncate_before > Some(furthest.revision)
        {
            self.furthest = None;
        }
        self.metadata = metadata;
    }

    /// Records that the redaction at position `at` names the event with this revision. A redacted
    /// snapshot no longer competes with later ones, which may cover fewer events.
    pub fn redact(&mut self, revision: Revision, at: Position) {
        self.redacted_at = Some(at);
        self.has_erasure = true;
        self.furthest
            .take_if(|furthest| furthest.revision == revision);
    }

    /// Records that the last event of this snapshot stream covers its stream through a revision.
    /// `covered` is the head of that stream when the snapshot was written.
    ///
    /// A snapshot that claims events which do not exist yet is never used, because it would hide
    /// them once they are written. Appends reject such a snapshot, but an import can contain one.
    ///
    /// # Panics
    /// If the snapshot stream has no event.
    pub fn add_snapshot(&mut self, through: Revision, covered: &Head) {
        let revision = self
            .last
            .expect("the snapshot is the last event of its stream");
        let is_ahead_of_stream = Some(through) > covered.last;
        let is_superseded = self
            .furthest
            .is_some_and(|furthest| furthest.through > through);
        if !is_ahead_of_stream && !is_superseded {
            self.furthest = Some(Furthest { revision, through });
        }
    }

    /// The revision of the one snapshot that a snapshot stream without `$maxCount` keeps: the
    /// furthest, or the last event if none is usable.
    pub fn kept_snapshot(&self) -> Option<Revision> {
        self.furthest
            .map(|furthest| furthest.revision)
            .or(self.last)
    }
}
