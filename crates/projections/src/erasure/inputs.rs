//! The records through which a script can have received erased content: the events, and links to them.
//!
//! No index lists the links to an event, so they are searched in the log. A link can precede its target,
//! so the search starts at the first event. It skips the blocks that are known to have no links.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

use annals_core::erasure::RedactedEvent;
use annals_core::{EventType, Position, StreamName};
use annals_log::Failure;
use annals_reading::link_target;
use annals_store::{Direction, IndexName, PageLimit, Record, Store};

use super::history::{History, Script};
use super::scan::{Scanner, Visitor};
use super::with_store;
use crate::feed::NO_END;
use crate::handle::Projections;
use crate::log_cache::LogCache;

/// The number of positions in a block of the log.
const BLOCK_EVENTS: u64 = 65_536;

/// The inputs of one erasure.
pub(super) struct Inputs {
    pub(super) list: Vec<Input>,
    /// The types of the erased events, each with the position of the last redaction of such an event.
    pub(super) types: BTreeMap<String, Position>,
    /// False if the search for links ended at its deadline.
    pub(super) is_complete: bool,
    /// The erased events, by position.
    events: HashMap<Position, ErasedEvent>,
    cache: Arc<LogCache>,
}

/// One record through which a script can have received erased content.
pub(super) struct Input {
    pub(super) stream: StreamName,
    pub(super) position: Position,
    pub(super) kind: InputKind,
}

/// What is known about an erased event, apart from its place.
#[derive(Clone)]
pub(super) struct ErasedEvent {
    pub(super) event_type: String,
    /// The position of its redaction. Whatever starts to read after it finds only the stub.
    ///
    /// It differs between the events of one call. A job that starts again also passes the results that
    /// it has redacted after a correction, and they must not make that correction look outdated.
    pub(super) redacted_at: Position,
}

pub(super) enum InputKind {
    Event(ErasedEvent),
    /// A link to this event.
    Link(ErasedEvent),
    /// A link that a scavenge has removed, so that its target is unknown.
    LostLink,
}

impl Inputs {
    /// Returns the inputs for events that are redacted.
    pub(super) async fn redacted(
        projections: &Projections,
        events: &[RedactedEvent],
        histories: &[Arc<History>],
    ) -> Result<Arc<Inputs>, Failure> {
        let cache = projections.erasure_cache.clone();
        let events = events.to_vec();
        let inputs = with_store(projections, move |store| {
            Inputs::new(&events, cache.clone(), |position| {
                // An event that no redaction names was scavenged, at some position up to the tail.
                let redaction = cache.redacted_at(store, position)?;
                Ok(redaction.unwrap_or_else(|| store.tail()))
            })
        })
        .await?;
        inputs.with_links(projections, histories, None).await
    }

    /// Returns the inputs for events that may still be intact, as far as they are found until a deadline.
    pub(super) async fn for_preview(
        projections: &Projections,
        events: &[RedactedEvent],
        histories: &[Arc<History>],
        deadline: Instant,
    ) -> Result<Arc<Inputs>, Failure> {
        let inputs = Inputs::new(events, projections.erasure_cache.clone(), |_| Ok(NO_END))?;
        inputs
            .with_links(projections, histories, Some(deadline))
            .await
    }

    /// True if this erasure or another one removes the event at a position. Blocking.
    pub(super) fn is_erased(&self, store: &Store, position: Position) -> Result<bool, Failure> {
        if self.events.contains_key(&position) {
            return Ok(true);
        }
        Ok(self.cache.redacted_at(store, position)?.is_some())
    }

    pub(super) fn new(
        events: &[RedactedEvent],
        cache: Arc<LogCache>,
        redaction_of: impl Fn(Position) -> Result<Position, Failure>,
    ) -> Result<Inputs, Failure> {
        let mut inputs = Inputs {
            list: Vec::with_capacity(events.len()),
            types: BTreeMap::new(),
            is_complete: true,
            events: HashMap::with_capacity(events.len()),
            cache,
        };
        for event in events {
            let position = Position::new(event.position);
            let erased = ErasedEvent {
                event_type: event.event_type.clone(),
                redacted_at: redaction_of(position)?,
            };
            inputs.list.push(Input {
                stream: StreamName::new(event.stream.clone())?,
                position,
                kind: InputKind::Event(erased.clone()),
            });
            let last_of_type = inputs.types.entry(event.event_type.clone()).or_default();
            *last_of_type = erased.redacted_at.max(*last_of_type);
            inputs.events.insert(position, erased);
        }
        Ok(inputs)
    }

    /// Returns the scripts that may have followed a link to one of the events.
    fn link_followers(&self, histories: &[Arc<History>]) -> Vec<Follower> {
        let mut followers = Vec::new();
        for script in histories.iter().flat_map(|history| history.scripts()) {
            let source = script.filter.source();
            let handles_any = self.types.keys().any(|of| source.handles_type(of));
            if script.filter.resolves_links() && handles_any {
                followers.push(Follower::Known(Arc::clone(script)));
            }
        }
        let mut runs = histories.iter().flat_map(|history| &history.runs);
        if runs.any(|run| run.script.is_none()) {
            followers.push(Follower::Unknown);
        }
        followers
    }

    /// Adds the links that any script may have followed.
    async fn with_links(
        self,
        projections: &Projections,
        histories: &[Arc<History>],
        deadline: Option<Instant>,
    ) -> Result<Arc<Inputs>, Failure> {
        let Some(first_event) = self.events.keys().min().copied() else {
            return Ok(Arc::new(self));
        };
        let scripts = self.link_followers(histories);
        if scripts.is_empty() {
            return Ok(Arc::new(self));
        }

        // A link that was written after the redaction never had a target.
        let last_redaction = self.types.values().max().copied().unwrap_or_default();
        let end = last_redaction.min(projections.log.store().tail());
        let cache = self.cache.clone();
        let needs_system_links = scripts.iter().any(Follower::follows_system_links);
        let mut search = LinkSearch {
            streams: self.list.iter().map(|input| input.stream.clone()).collect(),
            inputs: self,
            first_event,
            without_lost_link: scripts.clone(),
            scripts,
            needs_system_links,
            block_has_links: false,
        };
        let scanner = Scanner::new(projections);
        for block in 0..=end.get() / BLOCK_EVENTS {
            if !needs_system_links && cache.has_no_links(block) {
                continue;
            }
            if deadline.is_some_and(|deadline| Instant::now() > deadline) {
                search.inputs.is_complete = false;
                break;
            }
            let first = Position::new(block * BLOCK_EVENTS);
            let last = first.plus(BLOCK_EVENTS - 1);
            search.block_has_links = false;
            search = scanner.scan(first..=last.min(end), search).await?;
            if last <= end && !search.block_has_links {
                cache.record_no_links(block);
            }
        }
        Ok(Arc::new(search.inputs))
    }
}

/// A script that may have followed links.
#[derive(Clone)]
enum Follower {
    Known(Arc<Script>),
    /// Any script that is not known. It may have followed every link.
    Unknown,
}

impl Follower {
    fn follows_links_in(&self, stream: &StreamName) -> bool {
        match self {
            Follower::Known(script) => script.filter.follows_links_in(stream),
            Follower::Unknown => true,
        }
    }

    fn follows_system_links(&self) -> bool {
        match self {
            Follower::Known(script) => script.filter.follows_system_links(),
            Follower::Unknown => true,
        }
    }
}

/// The state of the search for links.
struct LinkSearch {
    inputs: Inputs,
    /// The streams of the erased events.
    streams: HashSet<StreamName>,
    first_event: Position,
    /// The scripts that follow links.
    scripts: Vec<Follower>,
    /// Those of them for which no lost link is known. The first one is enough for each.
    without_lost_link: Vec<Follower>,
    needs_system_links: bool,
    /// True if an application's stream has a link in the current block.
    block_has_links: bool,
}

impl Visitor for LinkSearch {
    fn visit(&mut self, store: &Store, record: &Record) -> Result<(), Failure> {
        if record.event_type_slice() != EventType::LINK.as_bytes() {
            return Ok(());
        }
        let is_system = record.stream_slice().starts_with(b"$");
        self.block_has_links |= !is_system;
        if is_system && !self.needs_system_links {
            return Ok(());
        }

        let kind = if record.is_reclaimed() {
            self.lost_link(store, record)?
        } else {
            self.link(store, record)?
        };
        if let Some(kind) = kind {
            // A copy of the name, because the scan reuses the memory of the record.
            self.inputs.list.push(Input {
                stream: StreamName::new(record.stream().to_owned())?,
                position: record.position(),
                kind,
            });
        }
        Ok(())
    }
}

impl LinkSearch {
    fn link(&self, store: &Store, link: &Record) -> Result<Option<InputKind>, Failure> {
        // Nearly all links end at this check, which reads nothing. An index is a system stream.
        let may_match = link_target(link.data_slice())
            .is_some_and(|(_, target)| target.is_system() || self.streams.contains(&target));
        if !may_match {
            return Ok(None);
        }
        let stream = link.stream_name();
        let mut scripts = self.scripts.iter();
        if !scripts.any(|script| script.follows_links_in(&stream)) {
            return Ok(None);
        }
        let target = target_of(store, link)?;
        let erased = target.and_then(|target| self.inputs.events.get(&target));
        Ok(erased.cloned().map(InputKind::Link))
    }

    fn lost_link(&mut self, store: &Store, stub: &Record) -> Result<Option<InputKind>, Failure> {
        if stub.position() < self.first_event {
            return Ok(None);
        }
        let stream = stub.stream_name();
        let follows = |script: &Follower| script.follows_links_in(&stream);
        // The erasure that redacted a link has also dealt with the projections that had followed it.
        if !self.without_lost_link.iter().any(follows)
            || self.inputs.is_erased(store, stub.position())?
        {
            return Ok(None);
        }
        self.without_lost_link.retain(|script| !follows(script));
        Ok(Some(InputKind::LostLink))
    }
}

/// Returns the position of the event to which a link leads, even if that event is gone. Blocking.
pub(super) fn target_of(store: &Store, link: &Record) -> Result<Option<Position>, Failure> {
    let Some((revision, stream)) = link_target(link.data_slice()) else {
        return Ok(None);
    };
    let Some(index) = IndexName::parse(&stream) else {
        return Ok(store.position_at(&stream, revision)?);
    };

    // A link to an entry of an index leads to that entry's event, or to its target if it is a link.
    let one = PageLimit {
        records: 1,
        bytes: 1,
    };
    let entries = store.read_index(&index, revision.get(), Direction::Forward, one)?;
    let Some(entry) = entries.first() else {
        return Ok(None);
    };
    if entry.record.event_type() == EventType::LINK
        && let Some((revision, stream)) = link_target(entry.record.data_slice())
    {
        return Ok(store.position_at(&stream, revision)?);
    }
    Ok(Some(entry.record.position()))
}

#[cfg(test)]
mod tests {
    use super::super::history::tests::history_of;
    use super::*;
    use crate::fixtures;

    #[test]
    fn links_are_searched_for_a_script_that_is_unknown() {
        let inputs = Inputs::new(&[], Arc::default(), |_| Ok(NO_END)).expect("no events");
        let history = Arc::new(history_of(&[fixtures::projection()]));
        let followers = inputs.link_followers(&[history]);
        assert!(matches!(followers[..], [Follower::Unknown]));
    }
}
