//! Finds the events that the source of an import lacks, because they were reclaimed or left out.
//!
//! The import writes a [stub](crate::stubs) for each, so that the other events keep their revisions.
//!
//! Events that are only hidden in the source are not gaps. They are imported with the metadata that
//! hides them.
//!
//! Unlike an append, an import does not recreate a soft-deleted stream, because a history has its own
//! `$tb` for that. So it is also an error to add to such a stream from a source without that `$tb`.
//! And metadata or a tombstone of the source must not act on events that came from elsewhere. A preview
//! detects both before anything is written.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::ops::{ControlFlow, Range};

use annals_client::{Place, Query, Recorded};
use annals_core::Metadata;
use annals_core::system_streams::is_permanent;
use uuid::Uuid;

use crate::error::{Error, Stubs};
use crate::line::{PortableEvent, TOMBSTONE, snapshot_parts};
use crate::overlap::{Overlap, OverlapCheck, Placing, Shown};
use crate::owned::Owned;
use crate::stubs;
use crate::target::Target;

/// The number of ids that one read fetches to compare a stream of the target with the source.
const IDS_PER_READ: u64 = 256;

/// Follows the revisions of every stream of a source. It needs some tens of bytes for each stream.
pub struct GapFinder {
    target: Target,
    placing: Placing,
    /// True if the streams of the target can have events from elsewhere than this source.
    expects_other_events: bool,
    /// See [`Overlap::is_same_history`].
    is_same_history: bool,
    overlap: OverlapCheck,
    /// The last position of the target before the first lookup. No stream is looked up after events
    /// of it were sent.
    target_tail: Option<u64>,
    streams: HashMap<String, SourceStream>,
    /// True if the source is only being checked, and will be read again.
    is_preview: bool,
    /// True if an earlier pass over the source has checked it against the target.
    was_previewed: bool,
    /// For a stream of an import that appends, a revision below which the target has no unrelated event.
    related_ends: HashMap<String, u64>,
    /// The streams whose events cannot keep their revisions, because the target has others there. They get no stubs.
    renumbered: HashSet<String>,
    stubs: Stubs,
    /// The disk space that the stubs may take, once that was looked up.
    stub_bytes_max: Option<u64>,
    unknown_ends: BTreeSet<String>,
}

#[derive(Debug, Default)]
struct SourceStream {
    /// The revision that its next event has if none is missing.
    next: u64,
    /// True once its first event has come.
    has_events: bool,
    /// The number of events that it had in the target, if that was looked up.
    events_in_target: Option<u64>,
    /// True if it had metadata that can have hidden events.
    had_retention: bool,
    /// True if the source has metadata for it.
    has_metadata: bool,
    /// True if that metadata has a `$tb`, which may be that of a deletion.
    has_truncation: bool,
    /// True if the source has its tombstone.
    has_tombstone: bool,
    /// True if the source has new metadata or a tombstone that must not act on unrelated events of it.
    is_governed: bool,
    /// The revision after its latest stub.
    stubs_end: u64,
    /// The number of events that it had in the target, once [`GapFinder::check_append`] has seen it.
    appended_to: Option<u64>,
    /// The revision in the target up to which the source has repeated or passed over its events.
    compared_end: u64,
    /// Ids that it has in the target, by revision, which were read ahead of the source.
    ids_ahead: HashMap<u64, Uuid>,
    /// The number of events and stubs that can still be appended before the `$maxCount` of the target hides an
    /// unrelated event. `None` while the target shows no such event.
    appendable: Option<u64>,
}

impl GapFinder {
    /// Returns a finder that has seen no event.
    pub fn new(target: &Target, overlap: Overlap) -> Self {
        GapFinder {
            target: target.clone(),
            placing: overlap.placing,
            expects_other_events: overlap.appends,
            is_same_history: overlap.is_same_history,
            renumbered: overlap.moved.keys().cloned().collect(),
            overlap: OverlapCheck::new(target, overlap),
            target_tail: None,
            streams: HashMap::new(),
            is_preview: false,
            was_previewed: false,
            related_ends: HashMap::new(),
            stubs: Stubs::default(),
            stub_bytes_max: None,
            unknown_ends: BTreeSet::new(),
        }
    }

    /// As [`GapFinder::new`], for a pass that imports nothing. Call [`GapFinder::restart`] after
    /// it.
    pub fn for_preview(target: &Target, overlap: Overlap) -> Self {
        GapFinder {
            is_preview: true,
            ..GapFinder::new(target, overlap)
        }
    }

    /// Returns a finder for a second pass over the same source, which knows what this one has found
    /// ahead.
    #[must_use]
    pub fn restart(self) -> Self {
        let fresh = GapFinder::new(&self.target, self.overlap.into_overlap());
        GapFinder {
            was_previewed: true,
            related_ends: self.related_ends,
            renumbered: self.renumbered,
            // The import itself reduces the free space.
            stub_bytes_max: self.stub_bytes_max,
            ..fresh
        }
    }

    /// Returns true if an event can act on unrelated events of the target, which must then be ruled out.
    pub(crate) fn may_act_on_other_events(&self, event: &PortableEvent) -> bool {
        let acts_on_stream = subject_of(event).is_some_and(is_of_application)
            || truncation_or_deletion(event).is_some();
        self.expects_other_events && acts_on_stream && !self.overlap.is_repeat(event)
    }

    /// Returns the events of the target that are known to belong to the import.
    pub(crate) fn owned(&self) -> &Owned {
        &self.overlap.owned
    }

    /// See [`OverlapCheck::target_has`].
    pub(crate) async fn target_has(&self, event: &PortableEvent) -> Result<bool, Error> {
        self.overlap.target_has(event).await
    }

    /// Returns the stubs that the events so far need.
    pub fn stubs(&self) -> &Stubs {
        &self.stubs
    }

    /// Returns the application streams that may have had events, but of which the source has neither an
    /// event nor the last revision, in alphabetical order. [`GapFinder::finish`] finds them.
    pub fn unknown_ends(&self) -> &BTreeSet<String> {
        &self.unknown_ends
    }

    /// Returns true if an application stream needs stubs, or was truncated or deleted and has no event left.
    pub(crate) fn lacks_events(&self) -> bool {
        self.streams.iter().any(|(name, stream)| {
            let is_emptied = stream.next == 0 && (stream.has_truncation || stream.has_tombstone);
            is_of_application(name) && (stream.stubs_end > 0 || is_emptied)
        })
    }

    /// Examines the next event of the source, and returns the revisions that need stubs before it. Call
    /// it before the event is sent. The revisions for a stub include its own.
    ///
    /// # Errors
    /// [`Error::TooManyStubs`], [`Error::Overlap`], [`Error::Invalid`] if the event cannot keep its revision or
    /// would hide other events, or the target fails.
    pub async fn observe(&mut self, event: &PortableEvent) -> Result<Range<u64>, Error> {
        if event.is_stub() {
            return self.observe_stub(event).await;
        }

        self.overlap.check_continuation(event).await?;
        if let Some(subject) = subject_of(event) {
            if !self.was_previewed {
                let next = self.stream(subject).next;
                self.overlap.check_subject(subject, next, event).await?;
            }
            let is_governed = self.may_act_on_other_events(event);
            if is_governed || truncation_or_deletion(event).is_some() {
                self.look_up(subject).await?;
            }
            self.stream(subject).is_governed |= is_governed;

            // A preview waits for the end of the source, which may still repeat or continue the stream.
            if is_governed && !self.is_preview && !self.was_previewed {
                self.reject_unrelated(subject).await?;
            }
        }

        if event.is_tombstone() {
            self.look_up(&event.stream).await?;
            self.stream(&event.stream).has_tombstone = true;
            return Ok(0..0);
        }
        if let Some(described) = event.stream.strip_prefix("$$") {
            self.observe_metadata(described, event);
        }
        if let Some((_, covered)) = snapshot_parts(&event.stream) {
            self.look_up(covered).await?;
            if self.expects_other_events {
                let next = self.stream(covered).next;
                self.is_related(covered, next).await?;
            }
        }
        if event.revision > Some(0) {
            self.look_up(&event.stream).await?;
        }

        // A first import would give a repeated or reordered line another revision. So would a stub in its place.
        let expected = self.stream(&event.stream).next;
        let revision = event.revision.unwrap_or(expected);
        let precedes_stub = revision < self.stream(&event.stream).stubs_end;
        if precedes_stub || (revision < expected && self.placing == Placing::FromTheBeginning) {
            return Err(Error::Invalid(format!(
                "stream {:?}: revision {revision} comes after revision {}, so it cannot be kept; remove repeated \
                 lines, or remove `revision` from the lines of the stream",
                event.stream,
                expected - 1
            )));
        }
        let missing = self.missing_before(revision, event).await?;
        self.check_append(event, &missing).await?;

        // Advance the stream.
        let stream = self.stream(&event.stream);
        stream.next = revision.saturating_add(1);
        let is_first = !stream.has_events;
        stream.has_events = true;

        // The user vouches for the events before the import's first one, but not for those between its runs.
        let is_adjacent = stream.events_in_target >= Some(revision);
        if self.is_same_history && is_first && is_adjacent && event.revision.is_some() {
            let own = self.owned().span(&event.stream);
            let start = own.map_or(revision, |own| own.start.min(revision));
            let related_end = self.related_ends.entry(event.stream.clone()).or_default();
            *related_end = start.max(*related_end);
        }
        Ok(missing)
    }

    /// Examines a stub of the source. It has no effect if its stream has reached its revision.
    async fn observe_stub(&mut self, stub: &PortableEvent) -> Result<Range<u64>, Error> {
        self.look_up(&stub.stream).await?;
        let end = stub.revision.map_or(0, |last| last.saturating_add(1));
        let missing = self.missing_before(end, stub).await?;
        if !missing.is_empty() {
            self.overlap.check_continuation(stub).await?;
            self.check_append(stub, &missing).await?;
            self.stream(&stub.stream).next = end;
        }
        Ok(missing)
    }

    /// Returns and counts the revisions below `end` that neither the source nor the target has in the
    /// stream of an event.
    async fn missing_before(
        &mut self,
        end: u64,
        event: &PortableEvent,
    ) -> Result<Range<u64>, Error> {
        if self.renumbered.contains(&event.stream) {
            return Ok(0..0);
        }
        let stream = self.stream(&event.stream);
        let next = stream.next;
        // The cluster reads every event of a permanent stream.
        if end <= next || is_permanent(&event.stream) {
            return Ok(0..0);
        }

        // An earlier run may have imported events that the source has lost since.
        let looked_up = stream.events_in_target;
        let in_target = match looked_up {
            Some(events) => events,
            None => self.events_before(&event.stream).await?,
        };
        let missing = next.max(in_target)..end;
        if missing.is_empty() {
            return Ok(0..0);
        }

        let bytes_max = match self.stub_bytes_max {
            Some(bytes) => bytes,
            None => stubs::bytes_max(&self.target).await?,
        };
        self.stub_bytes_max = Some(bytes_max);
        self.stubs.add(&missing, event, bytes_max)?;
        self.stream(&event.stream).stubs_end = end;
        Ok(missing)
    }

    /// Compares an event of an import that appends with its stream in the target. Fails if the event or the stubs
    /// for `missing` would push an unrelated event out of the `$maxCount` of that stream.
    async fn check_append(
        &mut self,
        event: &PortableEvent,
        missing: &Range<u64>,
    ) -> Result<(), Error> {
        let name = &event.stream;
        let is_compared = is_of_application(name) || snapshot_parts(name).is_some();
        if !self.expects_other_events || self.was_previewed || !is_compared {
            return Ok(());
        }
        let in_target = match self.stream(name).appended_to {
            Some(events) => events,
            None => self.events_before(name).await?,
        };
        self.stream(name).appended_to = Some(in_target);

        // An event whose revision is taken must repeat the event there.
        let compared_end = self.stream(name).compared_end;
        let own_end = self.owned().span(name).map_or(0, |own| own.end);
        let revision = event.revision.unwrap_or(compared_end.max(own_end));
        let mut is_repeat = false;
        if revision < in_target && !self.renumbered.contains(name) {
            is_repeat = self.is_in_target(event, revision).await?;
            if is_repeat {
                self.overlap.owned.add(name, revision);
            } else {
                self.renumbered.insert(name.clone());
                self.stream(name).ids_ahead = HashMap::new();
            }
        }

        // The source may hide the events that it repeats, because it has hidden them itself. Of those that
        // it passes over, only the events of its earlier runs are its own.
        let passed_over = compared_end..if is_repeat { revision } else { in_target };
        let compared = if is_repeat { revision + 1 } else { in_target };
        self.stream(name).compared_end = compared_end.max(compared);
        let may_hide = is_of_application(name) && !passed_over.is_empty();
        if may_hide && self.stream(name).appendable.is_none() {
            let limit = self.length_that_shows(name, passed_over).await?;
            self.stream(name).appendable = limit.map(|length| length.saturating_sub(in_target));
        }

        let stream = self.stream(name);
        let (Some(appendable), false) = (stream.appendable, is_repeat) else {
            return Ok(());
        };
        let appended = missing.end - missing.start + u64::from(!event.is_stub());
        if appended > appendable {
            return Err(Error::Invalid(format!(
                "stream {name:?} has a $maxCount in this cluster, so the imported events and stubs would hide the \
                 events that it had before; import it under another name with --rename, or raise the limit with \
                 `annals stream meta set`. If both are the same stream, start the source with the first event that \
                 this cluster shows"
            )));
        }
        stream.appendable = Some(appendable - appended);
        Ok(())
    }

    /// Returns the greatest length at which the `$maxCount` of a stream in the target hides none of the events with
    /// these revisions that are visible now. Those from earlier runs of this import do not count. `None` is no limit.
    async fn length_that_shows(
        &self,
        name: &str,
        revisions: Range<u64>,
    ) -> Result<Option<u64>, Error> {
        let Some(max_count) = self.target.metadata(name).await?.max_count else {
            return Ok(None);
        };
        let first = self
            .overlap
            .first_unrelated(name, revisions, Shown::Visible)
            .await?;
        Ok(first.map(|revision| revision.saturating_add(max_count)))
    }

    /// Returns true if the target has an event at this revision.
    ///
    /// # Errors
    /// [`Error::Invalid`] if an import has left a stub there, so that the event would follow later ones.
    async fn is_in_target(&mut self, event: &PortableEvent, revision: u64) -> Result<bool, Error> {
        let name = &event.stream;
        if !self.stream(name).ids_ahead.contains_key(&revision) {
            let ids = self.ids_in_target(name, revision, IDS_PER_READ).await?;
            self.stream(name).ids_ahead = ids;
        }
        if let Some(id) = self.stream(name).ids_ahead.remove(&revision) {
            return Ok(id == event.id);
        }

        let keeps_revision = event.revision.is_some() && is_of_application(name);
        if keeps_revision && self.was_imported(name, revision).await? {
            return Err(Error::Invalid(format!(
                "stream {name:?} has a stub at revision {revision} in this cluster, which cannot be replaced with its \
                 event; import all parts of the stream in their order, under another name with --rename"
            )));
        }
        Ok(false)
    }

    /// Returns true if an import wrote a revision that a stream has in the target.
    async fn was_imported(&self, stream: &str, revision: u64) -> Result<bool, Error> {
        // No read returns a stub, so search for the first position at which the stream has the revision.
        let mut low: u64 = 0;
        let mut high = self.target_tail.unwrap_or(0);
        while low < high {
            let middle = low.midpoint(high);
            let located = self.target.locate(middle, Some(stream)).await?;
            if located.revision >= Some(revision) {
                high = middle;
            } else {
                low = middle + 1;
            }
        }
        Ok(self.target.locate(high, None).await?.is_imported)
    }

    /// As in the server, every event of a metadata stream counts, whatever its type.
    fn observe_metadata(&mut self, described: &str, event: &PortableEvent) {
        // Earlier metadata that are not in the source may have had any retention.
        let is_first = !self.stream(&event.stream).has_events;
        let lacks_earlier_metadata = is_first && event.revision > Some(0);

        let metadata = Metadata::parse(&event.data);
        let stream = self.stream(described);
        stream.has_metadata = true;
        stream.has_truncation |= metadata.truncate_before.is_some();
        stream.had_retention |= lacks_earlier_metadata
            || metadata.truncate_before.is_some()
            || metadata.max_age_seconds.is_some();
    }

    /// Finds the streams of which no event is left. Call it at the end of the source.
    ///
    /// # Errors
    /// As [`GapFinder::check_target`].
    pub async fn finish(&mut self) -> Result<(), Error> {
        self.check_target().await?;

        let mut suspects = Vec::new();
        for (name, stream) in &self.streams {
            // No event can follow a tombstone, so the revision before it does not matter.
            let is_empty = stream.next == 0 && !stream.has_tombstone;
            if stream.had_retention && is_empty && is_of_application(name) {
                suspects.push(name.clone());
            }
        }
        for name in suspects {
            if self.events_before(&name).await? == 0 {
                self.unknown_ends.insert(name);
            }
        }
        Ok(())
    }

    /// Checks the events so far against the streams that the target already has.
    ///
    /// # Errors
    /// [`Error::Deleted`], [`Error::Truncation`], or the target fails.
    pub async fn check_target(&mut self) -> Result<(), Error> {
        if self.placing == Placing::Next && !self.was_previewed {
            self.reject_deleted_streams().await?;
        }
        if self.is_preview {
            let governed = self.streams.iter().filter(|(_, stream)| stream.is_governed);
            let names: BTreeSet<String> = governed.map(|(name, _)| name.clone()).collect();
            for name in names {
                self.reject_unrelated(&name).await?;
            }
        }
        Ok(())
    }

    /// Fails if a stream had unrelated events in the target before this run.
    async fn reject_unrelated(&mut self, name: &str) -> Result<(), Error> {
        if self.is_related(name, u64::MAX).await? {
            return Ok(());
        }
        Err(Error::Truncation(name.to_owned()))
    }

    /// Returns true, and remembers, if a stream had no unrelated event below the revision `end` before this run.
    async fn is_related(&mut self, name: &str, end: u64) -> Result<bool, Error> {
        if self.renumbered.contains(name) {
            return Ok(false);
        }
        let start = self.related_ends.get(name).copied().unwrap_or(0);
        let end = end.min(self.events_before(name).await?);
        let unrelated = self
            .overlap
            .first_unrelated(name, start..end, Shown::AlsoHidden)
            .await?;
        if unrelated.is_none() {
            self.related_ends.insert(name.to_owned(), start.max(end));
        }
        Ok(unrelated.is_none())
    }

    /// Returns the ids of up to `limit` events of the target from a revision on, even hidden ones, by revision.
    async fn ids_in_target(
        &self,
        stream: &str,
        first: u64,
        limit: u64,
    ) -> Result<HashMap<u64, Uuid>, Error> {
        let query = Query {
            stream: Some(stream.to_owned()),
            after: first.checked_sub(1).map(Place::Revision),
            limit: Some(limit),
            hidden: true,
            ..Query::default()
        };
        let mut ids = HashMap::new();
        let collect = |stored: Recorded| {
            ids.insert(stored.revision, stored.id);
            ControlFlow::<()>::Continue(())
        };
        self.target.read(&query, collect).await?;
        Ok(ids)
    }

    /// Fails if the source adds to a stream that is soft-deleted in the target, and has no `$tb` for it.
    /// Its events would be hidden, and its metadata would reveal the deleted events.
    async fn reject_deleted_streams(&self) -> Result<(), Error> {
        for (name, stream) in &self.streams {
            let is_written = stream.has_events || stream.has_metadata;
            if !is_written || stream.has_truncation || !is_of_application(name) {
                continue;
            }
            if self.target.metadata(name).await?.hides_everything() {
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

    /// Returns true if an import that appends cannot prove that a stream has only its events below the revision `end`.
    /// `acknowledged` has what it has written so far, so this also finds events that others wrote during the run.
    pub(crate) fn has_unrelated_events(
        &self,
        stream: &str,
        end: u64,
        acknowledged: &Owned,
    ) -> bool {
        let related_end = self.related_ends.get(stream).copied().unwrap_or(0);
        let appends = self.expects_other_events && self.placing == Placing::Next;
        appends && acknowledged.first_other(stream, related_end) < end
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
            None => self.target.end().await?,
        };
        self.target_tail = Some(tail);
        let located = self.target.locate(tail, Some(name)).await?;

        // A tombstone is not an event of the history.
        Ok(located
            .revision
            .filter(|revision| *revision < TOMBSTONE)
            .map_or(0, |revision| revision + 1))
    }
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
