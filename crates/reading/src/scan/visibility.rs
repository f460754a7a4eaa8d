//! The visibility rule of scans: a row is an event that the caller would have got by reading its
//! stream in the scan's snapshot.
//!
//! The rule needs the head of each stream, and that lookup costs more than reading an event. Most
//! logs have few streams with metadata or a tombstone. A long scan therefore lists those, and treats
//! all other streams alike, unless a rule in `$policies` matches them ([`Shortcut`]).

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::access::policies::Policies;
use annals_core::{Revision, State, StreamName};
use annals_store::{Record, Store, StreamView};

use super::past::{Moment, PastStream};
use crate::{Error, ReadScope, is_erased, shows, view};

/// A scan lists the restricted streams once it has examined this many entries, and has at least as
/// many left.
const LONG_SCAN_ENTRIES: u64 = 4_000;

/// The most streams that are listed. With more, a scan looks up every stream.
pub(super) const RESTRICTED_STREAMS_MAX: usize = 4_096;

/// The list is made again after this time, so that new ACLs and erasures apply to a running scan.
pub(super) const LIST_LIFETIME: Duration = Duration::from_secs(1);

/// What a scan knows about all application streams at once.
#[derive(Clone, Debug, Default)]
pub(super) enum Shortcut {
    /// Nothing, because the scan is short so far.
    #[default]
    Unused,
    /// The streams that must be looked up.
    Listed(Arc<RestrictedStreams>),
    /// Nothing, because too many streams are restricted.
    Unavailable,
}

/// The application streams that have metadata or a tombstone.
#[derive(Debug)]
pub(super) struct RestrictedStreams {
    /// The sorted hashes of their names. A collision only costs a lookup.
    hashes: Vec<u64>,
    hasher: RandomState,
    /// The rules, whose streams must be looked up too. `None` if they do not limit the caller.
    policies: Option<Arc<Policies>>,
    /// True if the caller may read the other application streams.
    may_read_others: bool,
    listed_at: Instant,
}

impl RestrictedStreams {
    fn may_include(&self, stream: &[u8]) -> bool {
        let hash = || self.hasher.hash_one(stream);
        !self.hashes.is_empty() && self.hashes.binary_search(&hash()).is_ok()
    }
}

impl Shortcut {
    /// Lists the restricted streams if that is worthwhile, or if the list is too old. Blocking.
    pub(super) fn refresh(
        &mut self,
        store: &Store,
        scope: &ReadScope,
        examined: u64,
        remaining: u64,
    ) -> Result<(), Error> {
        match self {
            Shortcut::Listed(streams) if streams.listed_at.elapsed() < LIST_LIFETIME => {}
            Shortcut::Unavailable => {}
            Shortcut::Unused | Shortcut::Listed(_) => {
                *self = if examined.min(remaining) >= LONG_SCAN_ENTRIES {
                    Shortcut::list(store, scope)?
                } else {
                    Shortcut::Unused
                };
            }
        }
        Ok(())
    }

    fn list(store: &Store, scope: &ReadScope) -> Result<Shortcut, Error> {
        // Read the defaults first. A stream that is not listed afterwards had no ACL at this time.
        let listed_at = Instant::now();
        let policies = if scope.is_limited() {
            store.policies()?
        } else {
            None
        };
        let may_read_others = scope.includes_streams_with_defaults(store, policies.as_deref())?;

        let hasher = RandomState::new();
        let mut hashes = Vec::new();
        let is_complete = store.visit_restricted_streams(RESTRICTED_STREAMS_MAX, |name| {
            hashes.push(hasher.hash_one(name));
        })?;
        if !is_complete {
            return Ok(Shortcut::Unavailable);
        }
        hashes.sort_unstable();
        Ok(Shortcut::Listed(Arc::new(RestrictedStreams {
            hashes,
            hasher,
            policies,
            may_read_others,
            listed_at,
        })))
    }

    /// Returns whether all events of a stream are visible, or none. `None` if the stream must be
    /// looked up.
    fn decide(&self, stream: &[u8]) -> Option<bool> {
        let Shortcut::Listed(streams) = self else {
            return None;
        };
        if stream.starts_with(b"$") || streams.may_include(stream) {
            return None;
        }
        if let Some(policies) = &streams.policies
            && policies.rule_for(str::from_utf8(stream).ok()?).is_some()
        {
            return None;
        }
        Some(streams.may_read_others)
    }
}

/// Applies the rule during one step of a scan.
pub(super) struct Visibility<'a> {
    store: &'a Store,
    scope: &'a ReadScope,
    includes_hidden: bool,
    shortcut: &'a Shortcut,
    moment: Moment,
    /// The streams that were looked up in this step; `None` if the caller could not read them.
    streams: HashMap<StreamName, Option<PastStream>>,
}

impl<'a> Visibility<'a> {
    pub(super) fn new(
        store: &'a Store,
        scope: &'a ReadScope,
        includes_hidden: bool,
        shortcut: &'a Shortcut,
        moment: Moment,
    ) -> Self {
        Visibility {
            store,
            scope,
            includes_hidden,
            shortcut,
            moment,
            streams: HashMap::new(),
        }
    }

    /// True if a read of the record's stream returned it in the snapshot. Blocking.
    ///
    /// # Errors
    /// [`Error::Overtaken`] if it may have, but the record must not be returned any more.
    pub(super) fn shows(&mut self, record: &Record) -> Result<bool, Error> {
        // No read of a stream returns its tombstone, not even a read of hidden events.
        if record.revision() == Revision::TOMBSTONE {
            return Ok(false);
        }
        if let Some(is_visible) = self.shortcut.decide(record.stream_slice()) {
            return Ok(is_visible);
        }

        let stream = record.stream_name();
        if !self.streams.contains_key(&stream) {
            let past = self.moment.stream(self.store, self.scope, &stream)?;
            self.streams.insert(stream.clone(), past);
        }
        match &self.streams[&stream] {
            Some(past) => self.decide(past, record),
            None => Ok(false),
        }
    }

    fn decide(&self, past: &PastStream, record: &Record) -> Result<bool, Error> {
        if !self.includes(&past.then, record) {
            return Ok(false);
        }
        if past.is_certain && self.includes(&past.now, record) {
            return Ok(true);
        }
        // An erased event is meant to be absent from every result.
        if is_erased(self.store, record)? {
            return Ok(false);
        }
        if past.is_certain && past.may_restore {
            return Ok(true);
        }
        Err(Error::Overtaken)
    }

    /// True if a stub may have been a row before it was scavenged. Blocking.
    pub(super) fn misses(&mut self, stub: &Record) -> Result<bool, Error> {
        Ok(self.shows(stub)? && !is_erased(self.store, stub)?)
    }

    /// True if the caller may not read the record's stream, and those who may would get the record. Blocking.
    pub(super) fn withholds(&self, record: &Record) -> Result<bool, Error> {
        let stream = record.stream_name();
        if self.scope.includes(self.store, &stream)? {
            return Ok(false);
        }
        let view = view(self.store, &stream, self.store.now())?;
        Ok(self.includes_hidden || shows(&view, record))
    }

    fn includes(&self, view: &StreamView, record: &Record) -> bool {
        // The view of a snapshot stream ends with its furthest snapshot, which need not be the last.
        let is_within_view = matches!(view.state, State::Live(last) if record.revision() <= last);
        self.includes_hidden || (is_within_view && shows(view, record))
    }
}
