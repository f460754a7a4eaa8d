//! Keeps an import from changing what the target has from elsewhere.
//!
//! A first import names the revision of each event, so the cluster rejects a stream that has other events.
//! This module checks the two cases that the cluster cannot see:
//!
//! - With [`Placing::Next`], the cluster appends to any stream. So the source must repeat or continue the
//!   latest event of the stream. An import that appends is exempt only for application streams and snapshots:
//!   in metadata and other system streams, a new event replaces a `$tb`, an ACL or a password.
//! - Metadata and a tombstone act on a whole stream, whose events must therefore be from this import. For an
//!   import that appends, [`crate::gaps`] has that rule.
//!
//! An event of the target is from this import only if [`Owned`] has its revision. Any other is *unrelated*, whoever
//! wrote it and whenever.

use std::collections::HashMap;
use std::ops::{ControlFlow, Range};

use annals_client::{Direction, Place, Query, Recorded};
use annals_core::Metadata;
use annals_core::system_streams::names;
use uuid::Uuid;

use crate::error::Error;
use crate::line::{PortableEvent, TOMBSTONE, snapshot_parts};
use crate::owned::Owned;
use crate::target::Target;

/// How a run of an import relates to the events that its target already has.
#[derive(Clone, Debug)]
pub struct Overlap {
    /// The revisions that its events get.
    pub placing: Placing,
    /// True if it may add to application streams that have unrelated events.
    pub appends: bool,
    /// True if the user has declared that the source continues the streams that it joins at their next revision.
    pub is_same_history: bool,
    /// The events that earlier runs of this import have written or repeated.
    pub owned: Owned,
    /// The streams to whose events earlier runs have given other revisions.
    pub moved: Moved,
}

/// Checks one pass over a source.
pub(crate) struct OverlapCheck {
    target: Target,
    overlap: Overlap,
    /// The events of earlier runs, and those that the source has repeated in this pass.
    pub(crate) owned: Owned,
    /// True if the target has application events, once that is known.
    has_events: Option<bool>,
    /// For each stream that was looked up, what the source must repeat before it continues the stream.
    repeats: HashMap<String, Repeats>,
}

/// The end of a stream in the target.
#[derive(Default)]
struct Repeats {
    /// The revision after its latest event.
    end: u64,
    /// The revisions of its events by id, from the first that the source repeats. Empty if it repeats none.
    ids: HashMap<Uuid, u64>,
    /// The id of the latest event. `None` once the source has repeated it, and may continue the stream.
    latest: Option<Uuid>,
}

impl OverlapCheck {
    pub(crate) fn new(target: &Target, overlap: Overlap) -> Self {
        OverlapCheck {
            target: target.clone(),
            owned: overlap.owned.clone(),
            overlap,
            has_events: None,
            repeats: HashMap::new(),
        }
    }

    pub(crate) fn into_overlap(self) -> Overlap {
        self.overlap
    }

    /// Checks that an event repeats or continues its stream. Call it before the event is sent.
    ///
    /// # Errors
    /// [`Error::Overlap`], or the target fails.
    pub(crate) async fn check_continuation(&mut self, event: &PortableEvent) -> Result<(), Error> {
        if !self.must_continue(event) {
            return Ok(());
        }
        if !self.repeats.contains_key(&event.stream) {
            let repeats = self.look_up(event).await?;
            self.repeats.insert(event.stream.clone(), repeats);
        }

        let repeats = self.repeats.get_mut(&event.stream).expect("inserted");
        if repeats.latest == Some(event.id) {
            repeats.latest = None;
        }
        if let Some(revision) = repeats.ids.get(&event.id) {
            self.owned.add(&event.stream, *revision);
        } else if repeats.latest.is_some() {
            return Err(Error::Overlap(event.stream.clone()));
        }
        Ok(())
    }

    /// Returns true if [`OverlapCheck::check_continuation`] has found an event in the target, so that it changes nothing.
    pub(crate) fn is_repeat(&self, event: &PortableEvent) -> bool {
        let repeats = self.repeats.get(&event.stream);
        repeats.is_some_and(|repeats| repeats.ids.contains_key(&event.id))
    }

    /// Checks metadata or a tombstone for the stream `subject`. `next_in_source` is the revision after the events
    /// of that stream that have preceded it in this pass.
    ///
    /// # Errors
    /// [`Error::Overlap`], or the target fails.
    pub(crate) async fn check_subject(
        &mut self,
        subject: &str,
        next_in_source: u64,
        event: &PortableEvent,
    ) -> Result<(), Error> {
        if self.overlap.appends || subject.starts_with('$') || !self.has_events().await? {
            return Ok(());
        }
        let Some(latest) = self.latest(subject).await? else {
            return Ok(());
        };

        // In a first import, the cluster compares the events so far. Otherwise, ignore what this run has added.
        let end = latest.revision + 1;
        let unproven = match self.overlap.placing {
            Placing::FromTheBeginning => next_in_source..end,
            Placing::Next => 0..self.repeats.get(subject).map_or(end, |repeats| repeats.end),
        };
        let unrelated = self.first_unrelated(subject, unproven, Shown::AlsoHidden);
        if unrelated.await?.is_none() {
            return Ok(());
        }

        // Metadata that the target already has changes nothing.
        if self.target_has(event).await? {
            return Ok(());
        }
        Err(Error::Overlap(subject.to_owned()))
    }

    /// Returns true if the target has an event other than a tombstone.
    pub(crate) async fn target_has(&self, event: &PortableEvent) -> Result<bool, Error> {
        Ok(!event.is_tombstone() && self.ids_from(event).await?.is_some())
    }

    /// Returns the first of these revisions at which the target has an unrelated event.
    pub(crate) async fn first_unrelated(
        &self,
        stream: &str,
        revisions: Range<u64>,
        shown: Shown,
    ) -> Result<Option<u64>, Error> {
        let mut next = self.owned.first_other(stream, revisions.start);
        while next < revisions.end {
            let query = Query {
                stream: Some(stream.to_owned()),
                after: next.checked_sub(1).map(Place::Revision),
                limit: Some(1),
                hidden: shown == Shown::AlsoHidden,
                ..Query::default()
            };
            let stored = self.target.read(&query, ControlFlow::Break).await?;
            let Some(stored) = stored.filter(|stored| stored.revision < revisions.end) else {
                break;
            };

            // Nothing can expose an erased event, and the source may lack it.
            let is_ignored = shown == Shown::AlsoHidden && stored.is_erased();
            if !is_ignored && !self.owned.contains(stream, stored.revision) {
                return Ok(Some(stored.revision));
            }
            next = self.owned.first_other(stream, stored.revision + 1);
        }
        Ok(None)
    }

    fn must_continue(&self, event: &PortableEvent) -> bool {
        let stream = event.stream.as_str();
        let described = stream.strip_prefix("$$").unwrap_or(stream);

        // Snapshots that do not fit, and conventions that the target has set, have rules of their own.
        let is_exempt = snapshot_parts(described).is_some()
            || stream == names::CONVENTIONS
            || (self.overlap.appends && !stream.starts_with('$'));
        self.overlap.placing == Placing::Next && !event.is_tombstone() && !is_exempt
    }

    /// Returns what the source must repeat of a stream, given its first event for that stream.
    async fn look_up(&self, first: &PortableEvent) -> Result<Repeats, Error> {
        let Some(latest) = self.latest(&first.stream).await? else {
            return Ok(Repeats::default());
        };
        let continued = Repeats {
            end: latest.revision + 1,
            ..Repeats::default()
        };
        if self.follows(first, &latest) || self.is_deletion_of_nothing(&latest).await? {
            return Ok(continued);
        }

        // The source may also continue after placeholders at the end of the stream.
        let last = self
            .read_backwards(&first.stream, Some(1), ControlFlow::Break)
            .await?;
        if let Some(placeholder) = last.filter(Recorded::is_erased)
            && self.overlap.is_same_history
            && self.follows(first, &placeholder)
        {
            return Ok(continued);
        }
        Ok(Repeats {
            ids: self.ids_from(first).await?.unwrap_or_default(),
            latest: Some(latest.id),
            ..continued
        })
    }

    /// Returns true if an event of the source continues the latest event of its stream in the target.
    fn follows(&self, event: &PortableEvent, latest: &Recorded) -> bool {
        let is_own = self.owned.contains(&event.stream, latest.revision);
        let Some(in_source) = event.revision else {
            return is_own;
        };
        let offset = self.overlap.moved.get(&event.stream).copied().unwrap_or(0);
        let in_target = in_source.saturating_add_signed(offset);
        if is_own {
            // The source may have been scavenged since an earlier run.
            return in_target > latest.revision;
        }
        self.overlap.is_same_history && in_target == latest.revision + 1
    }

    /// Returns true if an event is the soft deletion of a stream of which no event is left, so that other
    /// metadata can reveal nothing. An erasure in both source and target leaves a different one in each.
    async fn is_deletion_of_nothing(&self, stored: &Recorded) -> Result<bool, Error> {
        let Some(described) = stored.stream.strip_prefix("$$") else {
            return Ok(false);
        };
        if !Metadata::parse(&stored.data).hides_everything() {
            return Ok(false);
        }
        Ok(self.latest(described).await?.is_none())
    }

    /// Returns false if no stream needs to be looked up for [`OverlapCheck::check_subject`], as in a migration.
    async fn has_events(&mut self) -> Result<bool, Error> {
        if let Some(known) = self.has_events {
            return Ok(known);
        }
        let found = self.target.has_events().await?;
        self.has_events = Some(found);
        Ok(found)
    }

    /// Returns the latest event of a stream in the target. `None` also after a tombstone, because the cluster
    /// rejects whatever follows it. Erased events do not count, because the source may lack them.
    async fn latest(&self, stream: &str) -> Result<Option<Recorded>, Error> {
        let mut latest = self
            .read_backwards(stream, Some(1), ControlFlow::Break)
            .await?;
        if latest.as_ref().is_some_and(Recorded::is_erased) {
            let with_content = |stored: Recorded| {
                if stored.is_erased() {
                    return ControlFlow::Continue(());
                }
                ControlFlow::Break(stored)
            };
            latest = self.read_backwards(stream, None, with_content).await?;
        }
        Ok(latest.filter(|latest| latest.revision != TOMBSTONE))
    }

    /// Returns the revisions by id of an event and of all later ones in its stream. `None` if the target lacks the event.
    async fn ids_from(&self, event: &PortableEvent) -> Result<Option<HashMap<Uuid, u64>>, Error> {
        let mut ids = HashMap::new();
        let collect = |stored: Recorded| {
            ids.insert(stored.id, stored.revision);
            if stored.id == event.id {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        };
        let found = self.read_backwards(&event.stream, None, collect).await?;
        Ok(found.map(|()| ids))
    }

    /// Visits the events of a stream in the target, even hidden ones, until `visit` breaks.
    async fn read_backwards<T>(
        &self,
        stream: &str,
        limit: Option<u64>,
        visit: impl FnMut(Recorded) -> ControlFlow<T>,
    ) -> Result<Option<T>, Error> {
        let query = Query {
            stream: Some(stream.to_owned()),
            direction: Direction::Backwards,
            limit,
            hidden: true,
            ..Query::default()
        };
        self.target.read(&query, visit).await
    }
}

/// The events of the target that a search considers.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shown {
    Visible,
    AlsoHidden,
}

/// The revisions that events get.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Placing {
    /// Each stream starts at revision 0. Events that already exist must be the same.
    FromTheBeginning,
    /// After the existing events.
    Next,
}

/// For each stream whose events have other revisions in the target than in the source: the revision of
/// its latest event in the target minus that in the source. This results from appending to other events.
pub type Moved = HashMap<String, i64>;
