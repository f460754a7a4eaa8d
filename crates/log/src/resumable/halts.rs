//! The stream `$halts`: the work that is suspended, cancelled or paused in the whole cluster.
//!
//! Each event changes the state of one piece of work, or says whether one node has the option `pause_work`.
//! Each node folds all of them. The stream is permanent, and can be written on a nearly full disk.
//!
//! No node runs work while any member has that option, so all nodes report the same status for it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use annals_core::system_streams::names;
use annals_core::{Append, Command, Event, Expected, Revision, StreamName};
use annals_raft::{Phase, Route};
use annals_store::Store;
use bytes::Bytes;
use serde_json::{Value, json};

use super::{Halt, RETRY_DELAY, Work, WorkKind};
use crate::admission::{Author, Component};
use crate::blocking::blocking;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::handle::Log;

const HALT_CHANGED: &str = "$haltChanged";
const PAUSE_CHANGED: &str = "$pauseChanged";

/// The longest time to wait for a change to be committed and applied.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest time until the stream is read again, in case a read has failed or a member was removed.
const READ_INTERVAL: Duration = Duration::from_secs(10);

/// The work that does not run, as this node sees it.
#[derive(Clone, Debug)]
pub struct Halts {
    halted: BTreeMap<Work, Halt>,
    /// The last revision that was read.
    last: Option<Revision>,
    /// True if this node has the option `pause_work`. It obeys that even before the stream has it.
    is_paused_here: bool,
    /// The nodes that have the option according to the stream, including former members.
    recorded_pauses: BTreeSet<u64>,
    /// The members that have the option, in ascending order.
    paused_by: Vec<u64>,
}

/// The data of one event.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Entry {
    Work(Change),
    Pause { node: u64, is_paused: bool },
}

/// A change to one piece of work.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) work: Work,
    /// `None` if the work may run again.
    pub(crate) halt: Option<Halt>,
}

impl Halts {
    /// Returns the state before any event was read.
    pub(super) fn new(is_paused_here: bool) -> Halts {
        Halts {
            halted: BTreeMap::new(),
            last: None,
            is_paused_here,
            recorded_pauses: BTreeSet::new(),
            paused_by: Vec::new(),
        }
    }

    /// Returns the reason why a piece of work does not run, so that it is useless to wait for it.
    pub fn of(&self, work: &Work) -> Option<Halt> {
        let recorded = self.recorded(work);
        let is_paused = self.is_paused_here || !self.paused_by.is_empty();
        if recorded.is_none() && is_paused {
            return Some(Halt::Paused);
        }
        recorded
    }

    /// Returns the halt that a retry would end. It is never [`Halt::Paused`].
    pub fn recorded(&self, work: &Work) -> Option<Halt> {
        self.halted.get(work).copied()
    }

    /// Returns all recorded halts, ordered by kind and name.
    pub fn all(&self) -> Vec<(Work, Halt)> {
        let halted = self.halted.iter();
        halted.map(|(work, halt)| (work.clone(), *halt)).collect()
    }

    /// Returns the ids of the members whose option `pause_work` pauses all work, in ascending order.
    pub fn paused_by(&self) -> &[u64] {
        &self.paused_by
    }

    /// Determines [`Halts::paused_by`] for the node `this`. Returns true if that has changed.
    fn count_pauses(&mut self, this: u64, members: impl Iterator<Item = u64>) -> bool {
        let has_option = |member: &u64| {
            if *member == this {
                self.is_paused_here
            } else {
                self.recorded_pauses.contains(member)
            }
        };
        let paused_by: Vec<u64> = members.filter(has_option).collect();
        let has_changed = paused_by != self.paused_by;
        self.paused_by = paused_by;
        has_changed
    }

    /// Returns the number of events that were read.
    fn length(&self) -> u64 {
        Revision::after(self.last).get()
    }

    /// Applies the event at a revision, unless a concurrent read has done that. Returns true if it is new.
    fn apply(&mut self, revision: Revision, entry: Option<Entry>) -> bool {
        if revision.get() < self.length() {
            return false;
        }
        self.last = Some(revision);
        match entry {
            Some(Entry::Work(Change { work, halt })) => {
                match halt {
                    Some(halt) => self.halted.insert(work, halt),
                    None => self.halted.remove(&work),
                };
            }
            Some(Entry::Pause { node, is_paused }) => {
                if is_paused {
                    self.recorded_pauses.insert(node);
                } else {
                    self.recorded_pauses.remove(&node);
                }
            }
            None => {}
        }
        true
    }
}

impl Entry {
    /// Returns `None` for an event that this release does not know.
    fn parse(event_type: &str, data: &[u8]) -> Option<Entry> {
        if event_type != PAUSE_CHANGED {
            return Change::parse(data).map(Entry::Work);
        }
        let json: Value = annals_json::from_slice(data).ok()?;
        Some(Entry::Pause {
            node: json["node"].as_u64()?,
            is_paused: json["paused"].as_bool()?,
        })
    }

    fn to_event(&self) -> Event {
        match self {
            Entry::Work(change) => change.to_event(),
            Entry::Pause { node, is_paused } => {
                new_event(PAUSE_CHANGED, &json!({ "node": node, "paused": is_paused }))
            }
        }
    }
}

impl Change {
    /// Returns `None` for a kind of work or a state that this release does not know.
    pub(crate) fn parse(data: &[u8]) -> Option<Change> {
        let json: Value = annals_json::from_slice(data).ok()?;
        let kind = WorkKind::named(json["kind"].as_str()?)?;
        let work = Work {
            kind,
            name: json["name"].as_str()?.to_owned(),
            incarnation: json["incarnation"].as_str()?.parse().ok()?,
        };
        let Some(state) = json["halt"].as_str() else {
            return Some(Change { work, halt: None });
        };
        let mut recorded = [Halt::Crashed, Halt::Failed, Halt::Cancelled].into_iter();
        let halt = Some(recorded.find(|halt| halt.as_str() == state)?);
        Some(Change { work, halt })
    }

    fn to_event(&self) -> Event {
        let data = json!({
            "kind": self.work.kind.as_str(),
            "name": self.work.name,
            "incarnation": self.work.incarnation.to_string(),
            "halt": self.halt.map(Halt::as_str),
        });
        new_event(HALT_CHANGED, &data)
    }
}

fn new_event(event_type: &'static str, data: &Value) -> Event {
    Event::system_json(
        uuid::Uuid::new_v4(),
        event_type,
        Bytes::from(data.to_string()),
    )
}

impl Log {
    /// Keeps [`Log::watch_halts`] current, and this node's option `pause_work` recorded. Never returns.
    pub async fn follow_halts(&self) {
        let mut list_watch = self.store().watch_stream(&stream());
        loop {
            list_watch.look();
            self.read_halts().await;
            let delay = if self.record_pause().await {
                READ_INTERVAL
            } else {
                RETRY_DELAY
            };
            let _ = tokio::time::timeout(delay, list_watch.changed()).await;
        }
    }

    /// Tells the other nodes whether this one has the option `pause_work`. Returns true once the stream agrees.
    async fn record_pause(&self) -> bool {
        let status = self.status();
        let node = status.node;
        let halts = self.resumable.halts.borrow().clone();
        let is_paused = halts.is_paused_here;
        if halts.recorded_pauses.contains(&node) == is_paused {
            return true;
        }
        if status.phase != Phase::Ready {
            return false;
        }

        let author = Author::Component(Component::Work);
        let entry = Entry::Pause { node, is_paused };
        let committed = self.commit_entry(author, entry, Expected::Any).await;
        if let Err(failure) = &committed {
            tracing::warn!(%failure, is_paused, "cannot record the option pause_work; retrying");
        }
        committed.is_ok()
    }

    /// Returns the halts that this node has applied.
    ///
    /// # Errors
    /// The failure of a read.
    pub async fn halts(&self) -> Result<Halts, Failure> {
        self.try_read_halts().await?;
        Ok(self.resumable.halts.borrow().clone())
    }

    /// Halts a piece of work until it is released. The handler must have authorized the caller.
    ///
    /// # Errors
    /// The failure of the command.
    pub async fn cancel_work(&self, caller: &Caller, work: &Work) -> Result<(), Failure> {
        let author = Author::ComponentFor(Component::Work, caller);
        self.commit_halt(author, work, Some(Halt::Cancelled), Expected::Any)
            .await
    }

    /// Lets a piece of work run again, if it is halted. The handler must have authorized the caller. There
    /// is none if the server releases work that no longer exists.
    ///
    /// # Errors
    /// The failure of a read or of the command.
    pub async fn release_work(&self, caller: Option<&Caller>, work: &Work) -> Result<(), Failure> {
        if self.halts().await?.recorded(work).is_none() {
            return Ok(());
        }
        let author = match caller {
            Some(caller) => Author::ComponentFor(Component::Work, caller),
            None => Author::Component(Component::Work),
        };
        self.commit_halt(author, work, None, Expected::Any).await
    }

    /// Suspends a piece of work, unless the stream has an event that this node has not read. That event
    /// could be an operator's retry.
    pub(super) async fn suspend(&self, work: &Work, halt: Halt) -> Result<(), Failure> {
        let last = self.resumable.halts.borrow().last;
        let expected = last.map_or(Expected::NoStream, Expected::Exactly);
        let author = Author::Component(Component::Work);
        self.commit_halt(author, work, Some(halt), expected).await
    }

    /// Commits a change. On success, [`Log::halt_of`] shows it.
    async fn commit_halt(
        &self,
        author: Author<'_>,
        work: &Work,
        halt: Option<Halt>,
        expected: Expected,
    ) -> Result<(), Failure> {
        let work = work.clone();
        let entry = Entry::Work(Change { work, halt });
        self.commit_entry(author, entry, expected).await
    }

    async fn commit_entry(
        &self,
        author: Author<'_>,
        entry: Entry,
        expected: Expected,
    ) -> Result<(), Failure> {
        let event = entry.to_event();
        let command = Command::Append(Append::single(stream(), expected, vec![event]));
        let deadline = Instant::now() + COMMIT_TIMEOUT;
        let outcome = self
            .propose(author, command, Route::Forward, deadline)
            .await?;
        let appended = outcome.into_append()?.map_err(Failure::from_rejection)?;
        if self.wait_for(appended.position, deadline).await.is_err() {
            let detail = "the change was committed, but this node has not applied it yet";
            return Err(Failure::TimedOut(detail.to_owned()));
        }
        self.read_halts().await;
        Ok(())
    }

    /// Reads the new events. After a failure, the earlier ones remain in force.
    pub(super) async fn read_halts(&self) {
        if let Err(failure) = self.try_read_halts().await {
            tracing::warn!(%failure, "cannot read which work is halted; retrying later");
        }
    }

    async fn try_read_halts(&self) -> Result<(), Failure> {
        let from = self.resumable.halts.borrow().length();
        let store = self.store().clone();
        let entries = blocking(move || read(&store, from)).await?;
        let status = self.status();
        self.resumable.halts.send_if_modified(|halts| {
            let mut is_modified = false;
            for (revision, entry) in entries {
                is_modified |= halts.apply(revision, entry);
            }
            let members = status.members.iter().map(|member| member.id);
            is_modified |= halts.count_pauses(status.node, members);
            self.resumable.attempts.advance_epoch(halts.length());
            is_modified
        });
        Ok(())
    }
}

/// Reads the events from a revision on. Blocking.
fn read(store: &Store, from: u64) -> Result<Vec<(Revision, Option<Entry>)>, Failure> {
    let stream = stream();
    let end = Revision::after(store.head(&stream)?.last).get();
    let mut entries = Vec::new();
    for revision in (from..end).map(Revision::saturating) {
        let record = store.record_at(&stream, revision)?;
        let entry =
            record.and_then(|record| Entry::parse(record.event_type(), record.data_slice()));
        entries.push((revision, entry));
    }
    Ok(entries)
}

fn stream() -> StreamName {
    StreamName::new(names::HALTS).expect("our own names are valid")
}

#[cfg(test)]
mod tests {
    use annals_core::Proposal;
    use annals_core::reserve::ReserveUse;

    use super::*;

    fn change(halt: Option<Halt>) -> Change {
        let work = Work::new(WorkKind::Group, "orders::mailer");
        Change { work, halt }
    }

    #[test]
    fn a_change_is_read_as_it_was_written() {
        for kind in WorkKind::ALL {
            let halts = [Halt::Crashed, Halt::Failed, Halt::Cancelled].map(Some);
            for halt in halts.into_iter().chain([None]) {
                let work = Work {
                    incarnation: uuid::Uuid::from_u128(7),
                    ..Work::new(kind, "a \"name\"")
                };
                let change = Change { work, halt };
                assert_eq!(Change::parse(change.to_event().data()), Some(change));
            }
        }
        assert_eq!(Change::parse(br#"{"kind":"other","name":"a"}"#), None);
    }

    #[test]
    fn a_slow_read_does_not_undo_a_later_change() {
        let suspension = change(Some(Halt::Crashed));
        let mut halts = Halts::new(false);
        assert!(halts.apply(Revision::FIRST, Some(Entry::Work(suspension.clone()))));
        assert_eq!(halts.of(&suspension.work), Some(Halt::Crashed));

        assert!(halts.apply(Revision::FIRST.next(), Some(Entry::Work(change(None)))));
        assert!(!halts.apply(Revision::FIRST, Some(Entry::Work(suspension))));
        assert!(halts.all().is_empty());
    }

    #[test]
    fn a_pause_halts_all_work_that_has_no_recorded_halt() {
        let cancellation = change(Some(Halt::Cancelled));
        let work = cancellation.work.clone();
        assert_eq!(Halts::new(false).of(&work), None);

        let mut halts = Halts::new(true);
        assert_eq!(halts.of(&work), Some(Halt::Paused));
        assert_eq!(halts.recorded(&work), None);
        assert!(Halt::Paused.to_string().contains("pause_work"));

        halts.apply(Revision::FIRST, Some(Entry::Work(cancellation)));
        assert_eq!(halts.of(&work), Some(Halt::Cancelled));
    }

    #[test]
    fn the_pause_of_another_node_counts_while_that_is_a_member() {
        let work = change(None).work;
        let pause = |is_paused| {
            let event = Entry::Pause { node: 2, is_paused }.to_event();
            Entry::parse(PAUSE_CHANGED, event.data())
        };
        let mut halts = Halts::new(false);
        halts.apply(Revision::FIRST, pause(true));
        assert!(halts.count_pauses(1, 1..=3));
        assert_eq!(halts.paused_by(), [2]);
        assert_eq!(halts.of(&work), Some(Halt::Paused));

        // Node 2 was removed.
        halts.count_pauses(1, [1, 3].into_iter());
        assert_eq!(halts.of(&work), None);

        // Node 2 itself knows its option better than the stream does.
        halts.count_pauses(2, 1..=3);
        assert_eq!(halts.of(&work), None);

        halts.apply(Revision::FIRST.next(), pause(false));
        halts.count_pauses(1, 1..=3);
        assert_eq!(halts.of(&work), None);
    }

    #[test]
    fn work_can_be_halted_on_a_nearly_full_disk() {
        let event = change(Some(Halt::Crashed)).to_event();
        let command = Command::Append(Append::single(stream(), Expected::Any, vec![event]));
        let proposal = Proposal::of_node(command);
        assert_ne!(proposal.reserve_use(), ReserveUse::Rejected);
    }
}
