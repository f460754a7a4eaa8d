//! Finds the events that the source of an import lacks, because they were reclaimed or left out.
//!
//! An import numbers each stream without gaps. The new cluster therefore cannot detect that events
//! are missing, and a projection over them would look complete. So a gap is an error unless the
//! user has accepted incomplete history.
//!
//! Events that are only hidden in the source are not gaps. They are imported with the metadata that
//! hides them.
//!
//! Unlike an append, an import does not recreate a soft-deleted stream, because a history has its own
//! `$tb` for that. So it is also an error to add to such a stream from a source without that `$tb`.
//! And metadata or a tombstone of the source must not act on events that came from elsewhere. A preview
//! detects both before anything is written.

use std::collections::{BTreeSet, HashMap};

use annals_client::{Client, Place, Query};
use annals_core::Metadata;
use uuid::Uuid;

use crate::error::Error;
use crate::history::{TOMBSTONE, snapshot_parts};
use crate::import::{Incoming, Placing};
use crate::line::PortableEvent;
use crate::overlap::{Overlap, OverlapCheck};

/// For each `$tb` that is beyond the events before it, by its line or position in the source: the
/// revision with which its stream continues. `None` if that event has no revision. There is no
/// entry if the stream does not continue. The revision is raised by the size of later gaps below
/// the `$tb`, so that its distance from the `$tb` counts events.
pub type Continuations = HashMap<u64, Option<u64>>;

/// Follows the revisions of every stream of a source. It needs some tens of bytes for each stream.
pub struct GapFinder<'a> {
    target: &'a Client,
    placing: Placing,
    allows_gaps: bool,
    /// True if the streams of the target can have events from elsewhere than this source.
    expects_other_events: bool,
    overlap: OverlapCheck,
    /// The last position of the target before the first lookup. No stream is looked up after events
    /// of it were sent.
    target_tail: Option<u64>,
    streams: HashMap<String, SourceStream>,
    /// True if the source is only being checked, and will be read again.
    is_preview: bool,
    /// The continuations that an earlier pass over the source has found. `None` if there was no
    /// such pass.
    previewed: Option<Continuations>,
    continuations: Continuations,
    /// With [`Placing::Next`], the first revision in the source of each stream that starts after
    /// revision 0.
    late_starts: HashMap<String, u64>,
    incomplete: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct SourceStream {
    /// The revision that its next event has if none is missing.
    next: u64,
    /// The id of its first event, once that has come.
    first_id: Option<Uuid>,
    /// The number of events that it had in the target, if that was looked up.
    events_in_target: Option<u64>,
    /// True if it was deleted, or had metadata that can have hidden events.
    had_retention: bool,
    /// True if the source has metadata for it.
    has_metadata: bool,
    /// True if that metadata has a `$tb`, which may be that of a deletion.
    has_truncation: bool,
    /// True if the source has its tombstone.
    has_tombstone: bool,
    /// Each `$tb` beyond `next`, with its place in the source.
    open_truncations: Vec<(u64, u64)>,
    /// Those that hide the event after them, so that they can span a later gap.
    spanning_truncations: Vec<(u64, u64)>,
}

impl<'a> GapFinder<'a> {
    /// Returns a finder that has seen no event. With `allows_gaps` it only collects the incomplete
    /// streams.
    pub fn new(target: &'a Client, overlap: Overlap, allows_gaps: bool) -> Self {
        GapFinder {
            target,
            placing: overlap.placing,
            allows_gaps,
            expects_other_events: overlap.appends,
            overlap: OverlapCheck::new(target, overlap),
            target_tail: None,
            streams: HashMap::new(),
            is_preview: false,
            previewed: None,
            continuations: Continuations::new(),
            late_starts: HashMap::new(),
            incomplete: BTreeSet::new(),
        }
    }

    /// As [`GapFinder::new`], for a pass that imports nothing. Call [`GapFinder::restart`] after
    /// it.
    pub fn for_preview(target: &'a Client, overlap: Overlap, allows_gaps: bool) -> Self {
        GapFinder {
            is_preview: true,
            ..GapFinder::new(target, overlap, allows_gaps)
        }
    }

    /// Returns a finder for a second pass over the same source, which knows what this one has found
    /// ahead.
    #[must_use]
    pub fn restart(self) -> Self {
        let fresh = GapFinder::new(self.target, self.overlap.into_overlap(), self.allows_gaps);
        GapFinder {
            previewed: Some(self.continuations),
            late_starts: self.late_starts,
            ..fresh
        }
    }

    /// Returns true if an event can act on unrelated events of the target, which
    /// [`GapFinder::follows_unrelated_events`] must then rule out.
    pub(crate) fn may_act_on_other_events(&self, event: &PortableEvent) -> bool {
        let acts_on_stream = subject_of(event).is_some_and(is_of_application);
        self.expects_other_events && acts_on_stream && !self.overlap.is_repeat(event)
    }

    /// Returns the application streams that lack events, or may lack them, in alphabetical order.
    pub fn incomplete_streams(&self) -> &BTreeSet<String> {
        &self.incomplete
    }

    /// Examines the next event of the source. Call it before the event is sent.
    ///
    /// # Errors
    /// [`Error::Incomplete`] if events before it are missing and gaps are not allowed,
    /// [`Error::Overlap`], or the target fails.
    pub async fn observe(&mut self, incoming: &Incoming) -> Result<(), Error> {
        let event = &incoming.event;
        self.overlap.check_continuation(event).await?;
        if let Some(subject) = subject_of(event) {
            if self.previewed.is_none() {
                let is_in_source = self.stream(subject).first_id.is_some();
                self.overlap
                    .check_subject(subject, is_in_source, event)
                    .await?;
            }
            if truncation_or_deletion(event).is_some() || self.may_act_on_other_events(event) {
                self.look_up(subject).await?;
            }
        }

        if let Some(described) = event.stream.strip_prefix("$$") {
            self.observe_metadata(described, incoming);
            return Ok(());
        }
        if event.is_tombstone() {
            let stream = self.stream(&event.stream);
            stream.had_retention = true;
            stream.has_tombstone = true;
            return Ok(());
        }
        if let Some((_, covered)) = snapshot_parts(&event.stream) {
            self.look_up(covered).await?;
        }
        if event.revision > Some(0) {
            self.look_up(&event.stream).await?;
        }

        let stream = self.stream(&event.stream);
        let expected = stream.next;
        let revision = event.revision.unwrap_or(expected);
        stream.next = revision.saturating_add(1);
        let is_first = stream.first_id.is_none();
        stream.first_id.get_or_insert(event.id);
        let truncations = std::mem::take(&mut stream.open_truncations);

        if is_first && self.placing == Placing::Next && event.revision > Some(0) {
            self.late_starts.insert(event.stream.clone(), revision);
        }
        if revision > expected {
            self.discount_gap(&event.stream, expected, revision);
        }

        // Without a preview, a `$tb` before this event was translated as if all events below it
        // were gone.
        let is_only_pass = !self.is_preview && self.previewed.is_none();
        let has_guessed = self.allows_gaps && is_only_pass && is_of_application(&event.stream);
        for (before, place) in truncations {
            if has_guessed && revision < before {
                return Err(Error::Invalid(format!(
                    "stream {:?}: revision {revision} comes after the $tb that hides it; import from a file, which \
                     can be read twice",
                    event.stream
                )));
            }
            self.continuations.insert(place, event.revision);
            if revision < before {
                self.stream(&event.stream)
                    .spanning_truncations
                    .push((before, place));
            }
        }

        if revision > expected {
            self.report(
                &event.stream,
                &format!("is missing revisions {expected} to {}", revision - 1),
            )?;
        }
        Ok(())
    }

    /// Leaves the missing revisions `start..end` of a stream out of the events that each earlier
    /// `$tb` hides.
    fn discount_gap(&mut self, name: &str, start: u64, end: u64) {
        let mut truncations = std::mem::take(&mut self.stream(name).spanning_truncations);
        for (before, place) in &truncations {
            let missing = end.min(*before).saturating_sub(start);
            if let Some(Some(continuation)) = self.continuations.get_mut(place) {
                *continuation = continuation.saturating_add(missing);
            }
        }
        truncations.retain(|(before, _)| *before > end);
        self.stream(name).spanning_truncations = truncations;
    }

    /// As in the server, every event of a metadata stream counts, whatever its type.
    fn observe_metadata(&mut self, described: &str, incoming: &Incoming) {
        let event = &incoming.event;
        let before = truncation(event);

        // Earlier metadata that are not in the source may have had any retention.
        let is_first_seen = !self.streams.contains_key(&event.stream);
        let lacks_earlier_metadata = is_first_seen && event.revision > Some(0);
        self.stream(&event.stream);

        let metadata = Metadata::parse(&event.data);
        let stream = self.stream(described);
        stream.has_metadata = true;
        stream.has_truncation |= metadata.truncate_before.is_some();
        stream.had_retention |= lacks_earlier_metadata
            || metadata.truncate_before.is_some()
            || metadata.max_age_seconds.is_some();
        if let Some(before) = before
            && before > stream.next
        {
            stream.open_truncations.push((before, incoming.place));
        }
    }

    async fn metadata_in_target(&self, name: &str) -> Result<Metadata, Error> {
        match self.target.linearizable().metadata(name).await {
            Ok(Some((_, json))) => Ok(Metadata::parse(&json)),
            // The cluster itself rejects events after a tombstone.
            Ok(None) | Err(annals_client::Error::StreamDeleted(_)) => Ok(Metadata::default()),
            Err(error) => Err(error.into()),
        }
    }

    /// Finds the streams of which no event is left. Call it at the end of the source.
    ///
    /// # Errors
    /// As [`GapFinder::observe`], or as [`GapFinder::check_target`].
    pub async fn finish(&mut self) -> Result<(), Error> {
        self.check_target().await?;

        let mut suspects = Vec::new();
        for (name, stream) in &self.streams {
            if stream.had_retention && stream.next == 0 && is_of_application(name) {
                suspects.push(name.clone());
            }
        }
        suspects.sort_unstable();
        for name in suspects {
            if self.events_before(&name).await? == 0 {
                self.report(
                    &name,
                    "has no events, and was deleted or has metadata that can have removed them",
                )?;
            }
        }
        Ok(())
    }

    /// Checks the events so far against the streams that the target already has.
    ///
    /// # Errors
    /// [`Error::Deleted`], [`Error::Truncation`], or the target fails.
    pub async fn check_target(&mut self) -> Result<(), Error> {
        if self.placing == Placing::Next && self.previewed.is_none() {
            self.reject_deleted_streams().await?;
        }
        // The import itself checks each `$tb` before it sends it.
        if self.is_preview && self.expects_other_events {
            self.reject_truncations().await?;
        }
        Ok(())
    }

    /// Fails if the source has metadata or a tombstone for a stream in which its events would follow unrelated ones.
    async fn reject_truncations(&mut self) -> Result<(), Error> {
        let mut truncated = Vec::new();
        for (name, stream) in &self.streams {
            let is_governed = stream.has_metadata || stream.has_tombstone;
            if stream.has_truncation || (is_governed && is_of_application(name)) {
                truncated.push((name.clone(), stream.first_id));
            }
        }
        truncated.sort_unstable();

        for (name, first_id) in truncated {
            let next = self.events_before(&name).await?;
            if !self.follows_unrelated_events(&name, next) {
                continue;
            }

            // An earlier run may have written the first event, which then keeps its revision.
            let late_start = self.late_starts.get(&name).copied();
            let mut is_repeated = false;
            for revision in [Some(0), late_start].into_iter().flatten() {
                if first_id.is_some() && revision < next {
                    is_repeated |= self.id_in_target(&name, revision).await? == first_id;
                }
            }
            if !is_repeated {
                return Err(Error::Truncation(name));
            }
        }
        Ok(())
    }

    /// Returns the id of an event of the target, even a hidden one. `None` if it was reclaimed.
    async fn id_in_target(&self, stream: &str, revision: u64) -> Result<Option<Uuid>, Error> {
        let query = Query {
            stream: Some(stream.to_owned()),
            after: revision.checked_sub(1).map(Place::Revision),
            limit: Some(1),
            hidden: true,
            ..Query::default()
        };
        let target = self.target.linearizable();
        let read = async { target.events().read(&query).await?.collect().await };
        match read.await {
            Ok(events) => {
                let found = events.iter().find(|event| event.revision == revision);
                Ok(found.map(|event| event.id))
            }
            Err(annals_client::Error::StreamNotFound(_)) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    /// Fails if the source adds to a stream that is soft-deleted in the target, and has no `$tb` for it.
    /// Its events would be hidden, and its metadata would reveal the deleted events.
    async fn reject_deleted_streams(&self) -> Result<(), Error> {
        for (name, stream) in &self.streams {
            let is_written = stream.first_id.is_some() || stream.has_metadata;
            if !is_written || stream.has_truncation || !is_of_application(name) {
                continue;
            }
            if self.metadata_in_target(name).await?.hides_everything() {
                return Err(Error::Deleted(name.clone()));
            }
        }
        Ok(())
    }

    /// Returns the number of events that a stream had in the target, if the finder had to look it
    /// up.
    pub(crate) fn events_in_target(&self, stream: &str) -> Option<u64> {
        self.streams.get(stream)?.events_in_target
    }

    /// Returns true if the imported events of a stream, of which the first has the revision
    /// `first_here` in the target, come after events that the source does not continue.
    pub(crate) fn follows_unrelated_events(&self, stream: &str, first_here: u64) -> bool {
        let is_continued = self.late_starts.get(stream) == Some(&first_here);
        self.expects_other_events && first_here > 0 && !is_continued
    }

    /// For a `$tb` that is beyond the events before it, returns the number of later events that it
    /// hides. `None` if no event is missing before those, so that the distance is the same as in
    /// the source.
    pub(crate) fn hidden_later(&self, stream: &str, place: u64, before: u64) -> Option<u64> {
        let continuation = self
            .previewed
            .as_ref()
            .and_then(|previewed| previewed.get(&place));
        match continuation {
            Some(revision) => revision.map(|revision| before.saturating_sub(revision)),
            None if self.allows_gaps || !is_of_application(stream) => Some(0),
            None => None,
        }
    }

    fn stream(&mut self, name: &str) -> &mut SourceStream {
        self.streams.entry(name.to_owned()).or_default()
    }

    /// Lets a stream of which no event has come yet continue after its events in the target.
    async fn look_up(&mut self, name: &str) -> Result<(), Error> {
        let stream = self.stream(name);
        if stream.next > 0 || stream.events_in_target.is_some() {
            return Ok(());
        }
        let events = self.events_before(name).await?;
        let stream = self.stream(name);
        stream.next = events;
        stream.events_in_target = Some(events);
        Ok(())
    }

    /// Returns the number of events of a stream that the imported ones will follow.
    async fn events_before(&mut self, name: &str) -> Result<u64, Error> {
        if self.placing == Placing::FromTheBeginning {
            return Ok(0);
        }
        let tail = match self.target_tail {
            Some(tail) => tail,
            None => self.target.cluster().status().await?.tail,
        };
        self.target_tail = Some(tail);
        let located = self
            .target
            .events()
            .locate(Place::Position(tail), Some(name))
            .await?;

        // A tombstone is not an event of the history.
        Ok(located
            .revision
            .filter(|revision| *revision < TOMBSTONE)
            .map_or(0, |revision| revision + 1))
    }

    fn report(&mut self, stream: &str, finding: &str) -> Result<(), Error> {
        if !is_of_application(stream) {
            return Ok(());
        }
        if !self.allows_gaps {
            return Err(Error::Incomplete(format!("stream {stream:?} {finding}")));
        }
        self.incomplete.insert(stream.to_owned());
        Ok(())
    }
}

/// Returns the `$tb` of a metadata event, unless it is that of a deletion, which names no revision.
pub(crate) fn truncation(event: &PortableEvent) -> Option<u64> {
    truncation_or_deletion(event).filter(|before| *before < TOMBSTONE)
}

/// Returns the `$tb` of a metadata event, including that of a deletion.
pub(crate) fn truncation_or_deletion(event: &PortableEvent) -> Option<u64> {
    if !event.stream.starts_with("$$") {
        return None;
    }
    Some(Metadata::parse(&event.data).truncate_before?.get())
}

/// Returns the stream on all of whose events an event acts, if it is metadata or a tombstone.
pub(crate) fn subject_of(event: &PortableEvent) -> Option<&str> {
    match event.stream.strip_prefix("$$") {
        Some(described) => Some(described),
        None if event.is_tombstone() => Some(&event.stream),
        None => None,
    }
}

fn is_of_application(stream: &str) -> bool {
    !stream.starts_with('$')
}
