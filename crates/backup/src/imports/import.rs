//! Imports events into a cluster, in order and as fast as it accepts them, and verifies the result.
//!
//! Events are sent in batches of a few hundred, several of which are in flight at a time. The
//! cluster applies them in order. If the connection is lost, all unacknowledged batches are sent
//! again, and nothing is written twice (`annals_core::import`).
//!
//! In a first import, each event specifies its revision, so the whole import can be repeated from
//! the start. An import that is resumed, or that appends to existing streams, lets the cluster assign
//! revisions. In both cases, [stubs](crate::stubs) take the revisions of events that the source lacks.
//!
//! A batch that can hide or replace events waits for the check of [`crate::races`].
//!
//! For verification, one rolling hash covers the events that were sent, in the order of their
//! acknowledgements. Another covers what the cluster returns for the same streams afterwards.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::time::{Duration, Instant};

use annals_client::{Client, Recorded};
use annals_core::import::NO_TIME;
use annals_core::snapshot;
use annals_core::system_streams::metadata_keys::{THROUGH, THROUGH_IN_SOURCE};
use annals_core::tag::{TagError, TagList};
use annals_proto::annals::v1::{ImportAnswer, ImportBatch, import_batch};
use serde_json::value::RawValue;

use crate::admission::link_target;
use crate::buffer;
use crate::error::Error;
use crate::gaps::{GapFinder, subject_of, truncation_or_deletion};
use crate::history::{EventSelection, Reader};
pub use crate::line::Incoming;
use crate::line::{PortableEvent, Rolling, TOMBSTONE, snapshot_parts};
pub use crate::overlap::{Moved, Placing};
use crate::owned::{Acknowledged, Owned};
use crate::races::{OtherWriters, Unacknowledged, streams_at_risk};
use crate::stubs::Upcoming;

/// The maximum size of a batch, in events and in bytes.
const BATCH_EVENTS: usize = 500;
const BATCH_BYTES: usize = 1024 * 1024;

// A batch that is rejected for its cost would be formed again by every retry.
const _: () = assert!(BATCH_EVENTS < annals_store::UNMEASURED_EVENTS_MAX);

/// The maximum number of batches in flight.
const WINDOW: usize = 8;

/// The time that a batch waits for more events.
const LINGER: Duration = Duration::from_millis(20);

const ATTEMPTS: u32 = 12;
const PAUSE: Duration = Duration::from_millis(200);

/// The result of an import.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The number of events that this run has imported.
    pub events: u64,
    /// The number of their streams.
    pub streams: u64,
    /// True if some of them already existed.
    pub repeated_some: bool,
    /// The position of the last one.
    pub position: u64,
    /// The number of links that now point to another event or to none, because the revisions of
    /// their target stream have changed.
    pub moved_links: u64,
    /// The number of stubs that were sent for missing events. They do not count as events.
    pub stubs: u64,
    /// The number of placeholders among the events. The log omits them, so verification does not read them back.
    pub placeholders: u64,
    /// The time that it took, without the comparison.
    pub took: Duration,
    /// The hash over what was sent.
    pub sent: Rolling,
    /// The events that the cluster returns; `None` if verification was skipped.
    pub found: Option<Found>,
}

/// The imported events as the cluster shows them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Events.
    pub events: u64,
    /// The hash over them.
    pub hash: Rolling,
    /// True if they have their original timestamps.
    pub times_kept: bool,
}

impl Report {
    /// True if the cluster returns exactly what was sent, or if verification was skipped.
    pub fn is_equal(&self) -> bool {
        self.found.as_ref().is_none_or(|found| {
            found.events + self.placeholders == self.events && found.hash == self.sent
        })
    }
}

/// The state of a stream that is imported.
#[derive(Clone, Copy, Debug, Default)]
struct StreamProgress {
    /// The next revision in the target, if the importer assigns revisions.
    next: u64,
    /// The first and the last revision of the imported events in the target.
    bounds: Option<(u64, u64)>,
    ended: bool,
}

/// The imported events whose `$tags` is not indexed completely. An append would reject them, but an
/// import keeps history as it was.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidTags {
    /// Their number.
    pub events: u64,
    /// The stream of the first one.
    pub stream: String,
    /// What is wrong with the first one.
    pub problem: TagError,
}

struct Pending {
    batch: ImportBatch,
    events: Vec<Incoming>,
}

/// An import in progress.
pub struct Import<'a> {
    client: &'a Client,
    placing: Placing,
    /// True if events that cannot keep their times get other ones. Otherwise the cluster rejects
    /// them.
    allows_new_times: bool,
    gaps: GapFinder,
    streams: HashMap<String, StreamProgress>,
    moved: Moved,
    owned: Owned,
    acknowledged: Option<Acknowledged>,
    others: OtherWriters,
    /// What was in flight when [`Import::run`] failed.
    unacknowledged: Unacknowledged,
    /// The number of links to each stream, if the cluster assigns the revisions.
    links: HashMap<String, u64>,
    /// The latest event of the source and the stubs before it, as far as they are not in a batch yet.
    upcoming: Upcoming,
    /// An event that [needs revisions](Import::needs_revisions), and waits until the cluster has assigned
    /// revisions to all events before it.
    awaits_revisions: Option<Incoming>,
    unusable_snapshots: u64,
    /// The number of acknowledged events that are placeholders.
    placeholders: u64,
    /// The number of acknowledged stubs.
    stubs: u64,
    invalid_tags: Option<InvalidTags>,
    /// The error that ended the source early, if one did.
    stopped: Option<Error>,
    sent: Rolling,
    sent_with_times: Rolling,
    events: u64,
    position: u64,
    repeated_some: bool,
    sequence: u64,
}

impl<'a> Import<'a> {
    /// An import without events yet. `moved` comes from an earlier part of the same import. `gaps`
    /// must be for the same client and placing, and must not have seen an event.
    pub fn new(
        client: &'a Client,
        placing: Placing,
        moved: Moved,
        gaps: GapFinder,
        others: OtherWriters,
    ) -> Self {
        Import {
            client,
            placing,
            allows_new_times: false,
            owned: gaps.owned().clone(),
            acknowledged: None,
            others,
            unacknowledged: Unacknowledged::new(),
            gaps,
            streams: HashMap::new(),
            moved,
            links: HashMap::new(),
            upcoming: Upcoming::default(),
            awaits_revisions: None,
            unusable_snapshots: 0,
            placeholders: 0,
            stubs: 0,
            invalid_tags: None,
            stopped: None,
            sent: Rolling::new(false),
            sent_with_times: Rolling::new(true),
            events: 0,
            position: 0,
            repeated_some: false,
            sequence: 0,
        }
    }

    /// Lets events that cannot keep their times get other ones. By default the first such event
    /// ends the import, and nothing of its batch is written.
    pub fn allow_new_times(&mut self) {
        self.allows_new_times = true;
    }

    /// Returns the revisions that the cluster has acknowledged to this and earlier runs. A resumed run needs them.
    pub fn owned(&self) -> &Owned {
        &self.owned
    }

    /// Returns the latest event that the cluster has acknowledged to this run, other than a stub or a tombstone.
    pub fn acknowledged(&self) -> Option<&Acknowledged> {
        self.acknowledged.as_ref()
    }

    /// Returns the streams whose revisions have changed. Pass them to [`Import::new`] to resume.
    pub fn moved(&self) -> &Moved {
        &self.moved
    }

    /// The number of snapshots that were imported without `$through`, so that loads do not use
    /// them: the last event that they cover is not part of the import, or their stream had other
    /// events before.
    pub fn unusable_snapshots(&self) -> u64 {
        self.unusable_snapshots
    }

    /// Returns the events that queries and conditions will not find by all of their `$tags`, if there
    /// are any.
    pub fn invalid_tags(&self) -> Option<&InvalidTags> {
        self.invalid_tags.as_ref()
    }

    /// See [`GapFinder::unknown_ends`].
    pub fn unknown_ends(&self) -> &BTreeSet<String> {
        self.gaps.unknown_ends()
    }

    /// Returns true if the source lacks events of the application streams that were imported.
    pub fn lacks_events(&self) -> bool {
        self.placeholders > 0 || self.gaps.lacks_events()
    }

    /// Imports the incoming events. `on_progress` is called whenever events are durable, with the total
    /// number so far and the place of the last one in the source. Whatever the result, call
    /// [`Import::check_other_writers`] afterwards.
    ///
    /// # Errors
    /// [`Error`]. All events that were reported to `on_progress` are in the cluster. An error from the
    /// source ends the import once all events before it are imported.
    pub async fn run(
        &mut self,
        mut incoming: buffer::Receiver,
        verify: bool,
        mut on_progress: impl FnMut(&Import<'_>, u64, u64) -> Result<(), Error>,
    ) -> Result<Report, Error> {
        let begun = Instant::now();
        let mut pending: VecDeque<Pending> = VecDeque::new();
        let mut gathered: Vec<Incoming> = Vec::new();
        let mut is_done = false;
        let mut failures = 0;
        while !is_done || !pending.is_empty() || !gathered.is_empty() {
            let answered = self.events + self.stubs;
            let failed = self
                .run_once(
                    &mut incoming,
                    &mut pending,
                    &mut gathered,
                    &mut is_done,
                    &mut on_progress,
                )
                .await;
            let Err(error) = failed else { continue };
            failures = if self.events + self.stubs > answered {
                1
            } else {
                failures + 1
            };
            match error {
                Error::Cluster(error)
                    if self.client.can_resume_after(&error) && failures < ATTEMPTS =>
                {
                    self.client.backups().disconnect().await;
                    tokio::time::sleep(PAUSE * failures).await;
                }
                error => {
                    let events = pending.into_iter().flat_map(|batch| batch.events);
                    let ids = events.map(|sent| (sent.event.stream, sent.event.id));
                    self.unacknowledged.extend(ids);
                    return Err(error);
                }
            }
        }
        if let Some(error) = self.stopped.take() {
            return Err(error);
        }
        self.gaps.finish().await?;
        let took = begun.elapsed();
        let found = if verify {
            Some(self.compare().await?)
        } else {
            None
        };
        Ok(Report {
            events: self.events,
            streams: self.streams.len() as u64,
            repeated_some: self.repeated_some,
            position: self.position,
            moved_links: self.moved_links(),
            stubs: self.stubs,
            placeholders: self.placeholders,
            took,
            sent: self.sent,
            found,
        })
    }

    /// Checks that this run, and earlier ones that lack this check, have not collided with another writer.
    ///
    /// # Errors
    /// [`Error::Interference`]. After any other error, the check is still to be made.
    pub async fn check_other_writers(&mut self) -> Result<(), Error> {
        if self.sequence == 0 && !self.others.has_unchecked_run() {
            return Ok(());
        }
        self.others
            .catch_up(&mut self.owned, &self.unacknowledged)
            .await?;
        let is_sent = |stream: &str| self.streams.contains_key(stream);
        self.others.check(&self.owned, is_sent).await
    }

    /// Runs over one connection, until it is lost or all events are acknowledged. `gathered` has the events of the
    /// next batch.
    async fn run_once(
        &mut self,
        incoming: &mut buffer::Receiver,
        pending: &mut VecDeque<Pending>,
        gathered: &mut Vec<Incoming>,
        is_done: &mut bool,
        on_progress: &mut impl FnMut(&Import<'_>, u64, u64) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let broken = || {
            Error::Cluster(annals_client::Error::NoNode(
                "the connection was lost".into(),
            ))
        };
        let (batches, mut answers) = self.client.backups().import(WINDOW).await?.split();
        for waiting in pending.iter() {
            // The channel has capacity for all of them. If the node rejects them, the response has
            // the reason.
            let _ = batches.send(waiting.batch.clone()).await;
        }
        let mut bytes: usize = gathered.iter().map(|next| next.event.size()).sum();
        while !*is_done || !pending.is_empty() || !gathered.is_empty() {
            // Gather the latest event of the source, and the stubs before it, as far as a batch has room.
            while self.awaits_revisions.is_none()
                && gathered.len() < BATCH_EVENTS
                && bytes < BATCH_BYTES
            {
                let Some(next) = self.upcoming.next() else {
                    break;
                };
                if self.needs_revisions(&next.event) {
                    self.awaits_revisions = Some(next);
                } else {
                    bytes += next.event.size();
                    gathered.push(next);
                }
            }

            // Once all earlier events are acknowledged, release the event that was waiting for
            // their revisions.
            if gathered.is_empty() && pending.is_empty() {
                gathered.extend(self.awaits_revisions.take());
                if let Some(error) = gathered
                    .first()
                    .and_then(|next| self.hides_other_events(&next.event))
                {
                    self.stopped = Some(error);
                    gathered.clear();
                    *is_done = true;
                    return Ok(());
                }
            }

            // Send the gathered events if the window has room and there is no reason to wait for
            // more.
            let is_waiting = self.awaits_revisions.is_some();
            let is_full = gathered.len() >= BATCH_EVENTS || bytes >= BATCH_BYTES;
            let has_room = pending.len() < WINDOW;
            let is_in_gap = !self.upcoming.is_used_up();
            if has_room
                && !gathered.is_empty()
                && (is_full || is_waiting || is_in_gap || *is_done || incoming.is_empty())
                && (pending.is_empty() || !can_hide_or_replace(gathered))
            {
                if let Err(error) = self.spare_other_writers(gathered).await {
                    self.stopped = Some(error);
                    gathered.clear();
                    *is_done = true;
                    return Ok(());
                }
                let batch = self.batch(std::mem::take(gathered));
                bytes = 0;
                let _ = batches.send(batch.batch.clone()).await;
                pending.push_back(batch);
                continue;
            }

            // Otherwise wait for a response or for the next event of the source. That must not replace
            // what is left of a gap.
            let can_take_event = !is_full && !is_waiting && !*is_done && !is_in_gap;
            tokio::select! {
                answer = answers.next(), if !pending.is_empty() => {
                    let answer = answer?.ok_or_else(broken)?;
                    let place = self.answered(pending, &answer)?;
                    if place > 0 {
                        on_progress(self, self.events, place)?;
                    }
                }
                next = incoming.recv(), if can_take_event => match next {
                    Some(next) => {
                        if let Err(error) = self.examine(next).await {
                            self.stopped = Some(error);
                            *is_done = true;
                        } else if incoming.is_empty() && pending.is_empty() {
                            tokio::time::sleep(LINGER).await;
                        }
                    }
                    None => *is_done = true,
                },
            }
        }
        Ok(())
    }

    /// Makes the next item of the source the upcoming event, after stubs for the events that it lacks.
    async fn examine(&mut self, next: Result<Incoming, Error>) -> Result<(), Error> {
        let next = next?;
        let missing = self.gaps.observe(&next.event).await?;
        self.upcoming = Upcoming::new(missing, next);
        Ok(())
    }

    /// Returns true if an event can be checked only when the cluster has assigned revisions
    /// to the events before it.
    fn needs_revisions(&self, event: &PortableEvent) -> bool {
        let depends_on_them = names_a_revision(event) || self.gaps.may_act_on_other_events(event);
        self.placing == Placing::Next && depends_on_them
    }

    /// Returns an error for metadata or a tombstone that could act on events from elsewhere. All
    /// earlier events must have been acknowledged.
    fn hides_other_events(&self, event: &PortableEvent) -> Option<Error> {
        let described = subject_of(event)?;
        let names_other_event =
            truncation_or_deletion(event).is_some() && self.moved.contains_key(described);
        let acts_on_others =
            self.gaps.may_act_on_other_events(event) && self.has_unrelated_events(described);
        if names_other_event || acts_on_others {
            return Some(Error::Truncation(described.to_owned()));
        }
        None
    }

    /// Fails if a batch would hide or replace what another writer has added during this run. If it
    /// [can do so](can_hide_or_replace), all earlier events must have been acknowledged.
    async fn spare_other_writers(&mut self, batch: &[Incoming]) -> Result<(), Error> {
        if !can_hide_or_replace(batch) {
            return Ok(());
        }
        self.others
            .catch_up(&mut self.owned, &self.unacknowledged)
            .await?;
        for Incoming { event, .. } in batch {
            if let Some(stream) = self.others.endangered_by(event, &self.owned)
                && !self.gaps.target_has(event).await?
            {
                return Err(Error::OtherWriter(stream.to_owned()));
            }
        }
        Ok(())
    }

    /// See [`GapFinder::has_unrelated_events`]. All earlier events must have been acknowledged.
    fn has_unrelated_events(&self, stream: &str) -> bool {
        self.gaps
            .has_unrelated_events(stream, self.next_here(stream), &self.owned)
    }

    /// Makes a batch of events, in their order.
    fn batch(&mut self, mut events: Vec<Incoming>) -> Pending {
        self.sequence += 1;
        let mut batch = ImportBatch {
            sequence: self.sequence,
            events: Vec::with_capacity(events.len()),
            allow_new_times: self.allows_new_times,
        };
        for Incoming { event, .. } in &mut events {
            self.disable_unfitting_snapshot(event);
            self.note_invalid_tags(event);
            let is_tombstone = event.is_tombstone();
            let known = self.streams.entry(event.stream.clone()).or_default();
            let assigns_revision = self.placing == Placing::FromTheBeginning && !is_tombstone;
            let counted = if assigns_revision {
                Some(known.next)
            } else {
                None
            };
            if !is_tombstone {
                known.next += 1;
            }
            batch.events.push(import_batch::Event {
                stream: event.stream.clone(),
                revision: counted,
                id: event.id.as_bytes().to_vec().into(),
                r#type: event.event_type.clone(),
                json: event.json,
                created: event.created.unwrap_or(NO_TIME).ticks(),
                metadata: event.metadata.clone(),
                data: event.data.clone(),
                tombstone: is_tombstone,
            });
        }
        Pending { batch, events }
    }

    /// Returns the revision that the next event of a stream gets. With [`Placing::Next`], all
    /// earlier events must have been acknowledged.
    fn next_here(&self, stream: &str) -> u64 {
        let progress = self.streams.get(stream);
        match self.placing {
            Placing::FromTheBeginning => progress.map_or(0, |progress| progress.next),
            Placing::Next => match progress.and_then(|progress| progress.bounds) {
                Some((_, last)) => last + 1,
                None => self.gaps.events_in_target(stream).unwrap_or(0),
            },
        }
    }

    fn note_invalid_tags(&mut self, event: &PortableEvent) {
        // Events of system streams have no tags.
        if event.stream.starts_with('$') {
            return;
        }
        let Some(problem) = TagList::in_json(&event.metadata).problem() else {
            return;
        };
        let invalid = self.invalid_tags.get_or_insert_with(|| InvalidTags {
            events: 0,
            stream: event.stream.clone(),
            problem,
        });
        invalid.events += 1;
    }

    /// Renames the `$through` of a snapshot that does not fit its stream here, so that the snapshot is
    /// kept but never used.
    fn disable_unfitting_snapshot(&mut self, event: &mut PortableEvent) {
        let Some((_, covered)) = snapshot_parts(&event.stream) else {
            return;
        };
        let Some(through) = snapshot::through(&event.metadata) else {
            return;
        };

        // If the stream had other events before, the snapshot lacks them.
        let fits = self.streams.contains_key(covered)
            && !self.moved.contains_key(covered)
            && !self.has_unrelated_events(covered)
            && through.get() < self.next_here(covered);
        if fits {
            return;
        }

        let Ok(mut fields) =
            annals_json::from_slice::<BTreeMap<String, &RawValue>>(&event.metadata)
        else {
            return;
        };
        if let Some(revision) = fields.remove(THROUGH) {
            fields.insert(THROUGH_IN_SOURCE.to_owned(), revision);
        }
        let metadata = serde_json::to_vec(&fields).expect("parsed JSON can be written");
        event.metadata = metadata.into();
        self.unusable_snapshots += 1;
    }

    /// Records the revision that the cluster has assigned to an event, and the stream that it links to.
    fn note_revision(&mut self, event: &PortableEvent, in_target: u64) {
        if let Some(in_source) = event.revision
            && in_source != in_target
            && !event.is_tombstone()
        {
            let offset = in_target.wrapping_sub(in_source) as i64;
            self.moved.insert(event.stream.clone(), offset);
        }
        if self.placing == Placing::Next
            && let Some((_, target)) = link_target(event)
        {
            *self.links.entry(target.to_owned()).or_default() += 1;
        }
    }

    fn moved_links(&self) -> u64 {
        let to_moved = self.moved.keys().filter_map(|name| self.links.get(name));
        to_moved.sum()
    }

    /// Handles a response. Returns the place in the source of the last event that it acknowledges, or 0
    /// if it acknowledges only stubs.
    fn answered(
        &mut self,
        pending: &mut VecDeque<Pending>,
        answer: &ImportAnswer,
    ) -> Result<u64, Error> {
        let wrong = |why: &str| Error::damaged("a response from the cluster", why);
        let Some(front) = pending.front() else {
            return Err(wrong("no batch is in flight"));
        };
        if front.batch.sequence != answer.sequence || front.events.len() != answer.revisions.len() {
            return Err(wrong("it refers to another batch"));
        }
        let Some(front) = pending.pop_front() else {
            return Err(wrong("no batch is in flight"));
        };
        let mut place = 0;
        let mut latest = None;
        for (Incoming { event, place: at }, revision) in front.events.iter().zip(&answer.revisions)
        {
            if !event.is_tombstone() {
                self.owned.add(&event.stream, *revision);
            }
            if event.is_stub() {
                self.stubs += 1;
                continue;
            }
            let known = self.streams.entry(event.stream.clone()).or_default();
            if event.is_tombstone() {
                known.ended = true;
            } else {
                let (first, last) = known.bounds.unwrap_or((*revision, *revision));
                known.bounds = Some((first.min(*revision), last.max(*revision)));
                latest = Some((event, *revision));
            }
            self.note_revision(event, *revision);
            self.events += 1;
            self.placeholders += u64::from(event.is_placeholder());
            self.sent.add(event, *revision);
            self.sent_with_times.add(event, *revision);
            place = *at;
        }
        if let Some((event, revision)) = latest
            && answer.position >= self.position
        {
            self.acknowledged = Some(Acknowledged {
                stream: event.stream.clone(),
                revision,
                id: event.id,
                position: answer.position,
            });
        }
        self.position = self.position.max(answer.position);
        self.repeated_some |= answer.repeated_some;
        self.others.acknowledge(answer);
        Ok(place)
    }

    /// Reads what the cluster shows of the streams, in its order.
    async fn compare(&self) -> Result<Found, Error> {
        let after = if self.repeated_some {
            None
        } else {
            Some(self.others.run_start()).filter(|before| *before > 0)
        };
        let everything = EventSelection {
            system: true,
            ..EventSelection::default()
        };
        let mut reader = Reader::new(self.client.clone(), everything, after);
        let mut hash = Rolling::new(false);
        let mut with_times = Rolling::new(true);
        let mut events = 0;
        while let Some(event) = reader.next().await? {
            if event.position > self.position {
                break;
            }
            if !self.is_ours(&event) {
                continue;
            }
            let revision = event.revision;
            let event = PortableEvent::from(event);
            hash.add(&event, revision);
            with_times.add(&event, revision);
            events += 1;
        }
        Ok(Found {
            events,
            hash,
            times_kept: with_times == self.sent_with_times,
        })
    }

    fn is_ours(&self, event: &Recorded) -> bool {
        let Some(known) = self.streams.get(&event.stream) else {
            return false;
        };
        match known.bounds {
            _ if event.revision == TOMBSTONE => known.ended,
            Some((first, last)) => (first..=last).contains(&event.revision),
            None => false,
        }
    }
}

/// Returns true if a batch has metadata, a tombstone or another event that can hide or replace other events.
fn can_hide_or_replace(batch: &[Incoming]) -> bool {
    let mut streams = batch.iter().flat_map(|next| streams_at_risk(&next.event));
    streams.next().is_some()
}

/// Returns true for a snapshot, and for metadata that truncates or deletes a stream. They refer to
/// revisions of the source, which can be checked only when the events before them
/// have their revisions here.
fn names_a_revision(event: &PortableEvent) -> bool {
    truncation_or_deletion(event).is_some() || snapshot_parts(&event.stream).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::target::Target;

    fn event(stream: &str, revision: u64, link: Option<&str>) -> Incoming {
        let event_type = if link.is_some() { "$>" } else { "T" };
        let event = PortableEvent {
            revision: Some(revision),
            ..crate::line::tests::event(stream, event_type, link.unwrap_or_default())
        };
        Incoming { event, place: 1 }
    }

    #[test]
    fn links_to_events_that_have_other_revisions_here_are_counted() {
        let client =
            Client::from_connection_string("kurrentdb://127.0.0.1:1?tls=false").expect("valid");
        let overlap = crate::overlap::Overlap {
            placing: Placing::Next,
            appends: true,
            is_same_history: false,
            owned: Owned::default(),
            moved: Moved::new(),
        };
        let target = Target::new(&client);
        let gaps = GapFinder::new(&target, overlap);
        let others = OtherWriters::new(&target, 0, 0);
        let mut import = Import::new(&client, Placing::Next, Moved::new(), gaps, others);

        // The stream `added` had five events before.
        let events = vec![
            event("links", 0, Some("0@added")),
            event("added", 0, None),
            event("whole", 0, None),
            event("links", 1, Some("0@added")),
            event("links", 2, Some("0@whole")),
            event("links", 3, Some("0@left-out")),
            event("links", 4, Some("x")),
        ];
        let batch = import.batch(events);
        let answer = ImportAnswer {
            sequence: batch.batch.sequence,
            revisions: vec![0, 5, 0, 1, 2, 3, 4],
            ..ImportAnswer::default()
        };
        import
            .answered(&mut VecDeque::from([batch]), &answer)
            .expect("an answer to this");
        assert_eq!(import.moved(), &Moved::from([("added".to_owned(), 5)]));
        assert_eq!(import.moved_links(), 2);
    }
}
