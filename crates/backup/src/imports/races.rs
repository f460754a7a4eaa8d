//! Finds the other writers of an import's streams.
//!
//! The cluster checks the revision of an imported event in its own stream, but it has no condition on the stream that
//! metadata or a tombstone acts on. So the importer follows what others add to the log. It does not send an event that
//! would hide or replace one of theirs. Another writer can still come between that check and the write, or be pushed out
//! of a `$maxCount`, so every run also checks what it has done.
//!
//! # Invariants
//! - Every event after the start is examined once, unless the cluster has reported that this run wrote it.

use std::collections::{BTreeMap, HashMap, HashSet, VecDeque};
use std::ops::Range;

use annals_client::Recorded;
use annals_core::Metadata;
use annals_core::system_streams::{StreamKind, kind_of};
use annals_proto::annals::v1::ImportAnswer;
use uuid::Uuid;

use crate::error::Error;
use crate::gaps::subject_of;
use crate::line::{PortableEvent, TOMBSTONE};
use crate::overlap::Shown;
use crate::owned::{Owned, event_at};
use crate::target::Target;

/// What others have written to the target while an import ran. It needs 16 bytes for each of their events.
pub struct OtherWriters {
    target: Target,
    /// The end of the log before this run checked its source.
    run_start: u64,
    /// The position after which other writers count: `run_start`, or that of an earlier run without its final check.
    start: u64,
    /// The position up to which the log was examined, inclusive.
    examined: u64,
    /// The positions after `examined` that this run has written, in ascending order.
    written: VecDeque<Range<u64>>,
    /// The import has written nothing after this position.
    written_through: u64,
    /// The events that were not known to be the import's when they were examined, in the order of the log.
    events: BTreeMap<String, Vec<OtherEvent>>,
    /// The positions of those among them that set a retention or delete a stream, by the name of that stream.
    retentions: HashMap<String, Vec<u64>>,
    /// True if events were removed before they could be examined.
    has_gaps: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OtherEvent {
    revision: u64,
    position: u64,
}

/// The stream and the id of each event that was sent, and may or may not have been written.
pub(crate) type Unacknowledged = HashSet<(String, Uuid)>;

impl OtherWriters {
    /// `run_start` is the end of the target's log before the source is checked against it. `unchecked_after` is that
    /// of an earlier run which has ended without its final check, or else the same.
    pub fn new(target: &Target, run_start: u64, unchecked_after: u64) -> Self {
        OtherWriters {
            target: target.clone(),
            run_start,
            start: unchecked_after.min(run_start),
            examined: unchecked_after.min(run_start),
            written: VecDeque::new(),
            written_through: run_start,
            events: BTreeMap::new(),
            retentions: HashMap::new(),
            has_gaps: false,
        }
    }

    /// Returns the end of the target's log before this run.
    pub(crate) fn run_start(&self) -> u64 {
        self.run_start
    }

    /// True if an earlier run has ended without its final check.
    pub(crate) fn has_unchecked_run(&self) -> bool {
        self.start < self.run_start
    }

    /// Records the positions of a batch, so that they are not read back.
    pub(crate) fn acknowledge(&mut self, answer: &ImportAnswer) {
        self.written_through = self.written_through.max(answer.position);
        if answer.repeated_some {
            return;
        }
        let end = answer.position + 1;
        let start = end.saturating_sub(answer.revisions.len() as u64);
        match self.written.back_mut() {
            Some(last) if last.end == start => last.end = end,
            Some(_) | None => self.written.push_back(start..end),
        }
    }

    /// Examines the log up to its end. The events of `unacknowledged` that it finds are added to `owned`.
    pub(crate) async fn catch_up(
        &mut self,
        owned: &mut Owned,
        unacknowledged: &Unacknowledged,
    ) -> Result<(), Error> {
        let end = self.target.end().await?;
        while let Some(until) = self.next_unknown_range(end) {
            let mut reader = self.target.log(self.examined, until);
            while let Some(event) = reader.next().await? {
                self.has_gaps |= event.position > self.examined + 1;
                self.examine(event, owned, unacknowledged);
            }
            self.has_gaps |= self.examined < until;
            self.examined = until;
        }
        Ok(())
    }

    /// Skips what this run has written, and returns the position up to which the log must be read next.
    fn next_unknown_range(&mut self, end: u64) -> Option<u64> {
        while let Some(written) = self.written.front()
            && written.start <= self.examined + 1
        {
            self.examined = self.examined.max(written.end - 1);
            self.written.pop_front();
        }
        if self.examined >= end {
            return None;
        }
        let before_written = self.written.front().map(|written| written.start - 1);
        Some(before_written.unwrap_or(end).min(end))
    }

    fn examine(&mut self, event: Recorded, owned: &mut Owned, unacknowledged: &Unacknowledged) {
        self.examined = event.position;
        let is_tombstone = event.revision == TOMBSTONE;
        if !is_tombstone && unacknowledged.contains(&(event.stream.clone(), event.id)) {
            owned.add(&event.stream, event.revision);
        }

        // A tombstone counts as the import's. After that of another writer, the cluster rejects the import.
        if is_tombstone || owned.contains(&event.stream, event.revision) {
            self.written_through = self.written_through.max(event.position);
            return;
        }
        if let Some(described) = event.stream.strip_prefix("$$")
            && Metadata::parse(&event.data).has_retention()
        {
            let positions = self.retentions.entry(described.to_owned());
            positions.or_default().push(event.position);
        }
        let events = self.events.entry(event.stream).or_default();
        events.push(OtherEvent {
            revision: event.revision,
            position: event.position,
        });
    }

    /// Returns the stream in which an event would hide or replace what another writer has added during this run.
    pub(crate) fn endangered_by<'e>(
        &self,
        event: &'e PortableEvent,
        owned: &Owned,
    ) -> Option<&'e str> {
        streams_at_risk(event).find(|stream| {
            let mut events = self.events_of(stream, owned);
            events.any(|other| other.position > self.run_start)
        })
    }

    /// Checks the result of the import. `is_sent` is true for the streams to which this run has sent events.
    ///
    /// # Errors
    /// [`Error::Interference`], or the target fails.
    pub(crate) async fn check(
        &self,
        owned: &Owned,
        is_sent: impl Fn(&str) -> bool,
    ) -> Result<(), Error> {
        let mut found: BTreeMap<&str, &'static str> = BTreeMap::new();
        if self.may_lack_events().await? {
            for stream in owned.streams_and_subjects() {
                if self.has_unseen_event(stream, owned).await? {
                    let effect = "has written to it, and a scavenge or an erasure has removed that";
                    found.insert(stream, effect);
                }
            }
        }
        for (stream, positions) in &self.retentions {
            if self
                .was_written_after_retention(stream, positions, owned)
                .await?
            {
                let effect =
                    "has deleted it or set its retention, and the import has then added events";
                found.insert(stream, effect);
            }
        }
        for stream in self.events.keys() {
            let is_written = is_sent(stream) || is_sent(&format!("$${stream}"));
            if let Some(effect) = self.effect_on(stream, owned, is_written).await? {
                found.insert(stream, effect);
            }
        }

        let Some((stream, effect)) = found.first_key_value() else {
            return Ok(());
        };
        Err(Error::Interference {
            streams: found.len(),
            stream: (*stream).to_owned(),
            effect,
        })
    }

    /// True if events of other writers may have been removed before they were examined.
    async fn may_lack_events(&self) -> Result<bool, Error> {
        if !self.has_gaps {
            return Ok(false);
        }
        let located = self.target.locate(self.examined, None).await?;
        Ok(located.scavenged > Some(self.start))
    }

    /// True if a stream has got a revision during the import that is neither the import's nor an examined event.
    async fn has_unseen_event(&self, stream: &str, owned: &Owned) -> Result<bool, Error> {
        let end = self.len_at(stream, self.written_through).await?;
        if owned.first_other(stream, 0) >= end {
            return Ok(false);
        }
        let seen = self.events_of(stream, owned).map(|other| other.revision);
        let seen: HashSet<u64> = seen.collect();
        let mut revision = owned.first_other(stream, self.len_at(stream, self.start).await?);
        let mut position = self.start;
        while revision < end {
            // A run that was killed has not recorded its last events and stubs.
            if !seen.contains(&revision) {
                position = self.position_of(stream, revision, position).await?;
                if position > self.run_start
                    || !self.target.locate(position, None).await?.is_imported
                {
                    return Ok(true);
                }
            }
            revision = owned.first_other(stream, revision + 1);
        }
        Ok(false)
    }

    /// Returns the position of a revision that a stream got after `after`, and before the import's last write.
    async fn position_of(&self, stream: &str, revision: u64, after: u64) -> Result<u64, Error> {
        // Stubs are usually adjacent, so the search starts with a short range and doubles it.
        let mut before = after;
        let mut through = after + 1;
        while through < self.written_through && self.len_at(stream, through).await? <= revision {
            before = through;
            through = (through + (through - after)).min(self.written_through);
        }
        while through - before > 1 {
            let middle = before.midpoint(through);
            if self.len_at(stream, middle).await? > revision {
                through = middle;
            } else {
                before = middle;
            }
        }
        Ok(through)
    }

    /// True if the import has added events to a stream after another writer's metadata at one of these positions.
    async fn was_written_after_retention(
        &self,
        stream: &str,
        positions: &[u64],
        owned: &Owned,
    ) -> Result<bool, Error> {
        if owned.span(stream).is_none() {
            return Ok(false);
        }
        for &position in positions {
            if !self.target.locate(position, None).await?.is_imported {
                return self.was_written_after(stream, position, owned).await;
            }
        }
        Ok(false)
    }

    /// True if the import has an event in a stream after a position.
    async fn was_written_after(
        &self,
        stream: &str,
        position: u64,
        owned: &Owned,
    ) -> Result<bool, Error> {
        match owned.span(stream) {
            Some(own) => Ok(own.end > self.len_at(stream, position).await?),
            None => Ok(false),
        }
    }

    /// Returns the number of revisions that a stream had at a position, including those of removed events.
    async fn len_at(&self, stream: &str, position: u64) -> Result<u64, Error> {
        let located = self.target.locate(position, Some(stream)).await?;
        Ok(located.revision.map_or(0, |last| last + 1))
    }

    /// Describes what the import has done to the events of other writers in a stream, if anything.
    async fn effect_on(
        &self,
        stream: &str,
        owned: &Owned,
        is_written: bool,
    ) -> Result<Option<&'static str>, Error> {
        if !is_written && !owned.includes(stream) {
            return Ok(None);
        }
        let Some(first) = self.first_racing(stream, owned, is_written).await? else {
            return Ok(None);
        };
        if has_only_latest_in_force(stream) {
            let own_end = owned.span(stream).map_or(0, |own| own.end);
            if own_end > first.revision {
                return Ok(Some("has changed it, and the import has replaced that"));
            }
        } else if !stream.starts_with('$') {
            // Retention hides the oldest events first.
            let shown = event_at(&self.target, stream, first.revision, Shown::Visible).await?;
            if shown.is_none() {
                return Ok(Some("has appended to it, and its events are now hidden"));
            }
            let metastream = format!("$${stream}");
            if self
                .was_written_after(&metastream, first.position, owned)
                .await?
            {
                return Ok(Some(
                    "has appended to it, and the import has then set its metadata",
                ));
            }
        }
        Ok(None)
    }

    /// Returns the first event that another writer has added to a stream while a run may have been writing it.
    async fn first_racing(
        &self,
        stream: &str,
        owned: &Owned,
        is_written: bool,
    ) -> Result<Option<OtherEvent>, Error> {
        for other in self.events_of(stream, owned) {
            if other.position > self.run_start {
                if is_written && other.position < self.written_through {
                    return Ok(Some(other));
                }
                break;
            }

            // A run that was killed has not recorded its last events.
            if !self.target.locate(other.position, None).await?.is_imported {
                return Ok(Some(other));
            }
        }
        Ok(None)
    }

    /// Returns the examined events of a stream, except those that the source has repeated since.
    fn events_of(&self, stream: &str, owned: &Owned) -> impl Iterator<Item = OtherEvent> {
        let events = self.events.get(stream).into_iter().flatten().copied();
        events.filter(move |other| !owned.contains(stream, other.revision))
    }
}

/// Returns the streams in which an event hides or replaces other events.
pub(crate) fn streams_at_risk(event: &PortableEvent) -> impl Iterator<Item = &str> {
    let subject = subject_of(event).filter(|subject| !subject.starts_with('$'));
    let replaced = Some(event.stream.as_str()).filter(|stream| has_only_latest_in_force(stream));
    subject.into_iter().chain(replaced)
}

/// True for metadata, accounts, `$settings` and `$policies`.
fn has_only_latest_in_force(stream: &str) -> bool {
    stream.starts_with("$$")
        || matches!(
            kind_of(stream),
            Some(StreamKind::Account | StreamKind::Settings)
        )
}

#[cfg(test)]
mod tests {
    use annals_client::Client;

    use super::*;
    use crate::line::tests::event;

    fn after(position: u64) -> OtherWriters {
        let client =
            Client::from_connection_string("kurrentdb://127.0.0.1:1?tls=false").expect("valid");
        OtherWriters::new(&Target::new(&client), position, position)
    }

    #[test]
    fn only_the_positions_that_the_import_has_not_written_are_read() {
        let mut others = after(10);
        for (position, repeated_some) in [(12, false), (14, false), (19, false), (21, true)] {
            others.acknowledge(&ImportAnswer {
                position,
                revisions: vec![0, 1],
                repeated_some,
                ..ImportAnswer::default()
            });
        }

        let mut read = Vec::new();
        while let Some(until) = others.next_unknown_range(25) {
            read.push((others.examined, until));
            others.examined = until;
        }
        assert_eq!(read, [(14, 17), (19, 25)]);
    }

    #[test]
    fn metadata_endangers_the_events_and_the_metadata_of_other_writers() {
        let mut others = after(10);
        for stream in ["a", "$$b"] {
            let other = OtherEvent {
                revision: 3,
                position: 11,
            };
            others.events.insert(stream.to_owned(), vec![other]);
        }
        let mut owned = Owned::default();
        for (stream, expected) in [
            ("$$a", Some("a")),
            ("$$b", Some("$$b")),
            ("$$c", None),
            ("a", None),
        ] {
            let sent = event(stream, "$metadata", "{}");
            assert_eq!(others.endangered_by(&sent, &owned), expected, "{stream}");
        }

        owned.add("a", 3);
        let sent = event("$$a", "$metadata", "{}");
        assert_eq!(others.endangered_by(&sent, &owned), None);
    }
}
