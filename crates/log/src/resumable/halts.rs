//! The stream `$halts`: the work that is suspended or cancelled in the whole cluster.
//!
//! Each event changes the state of one piece of work, and each node folds all of them. The stream is
//! permanent, and can be written on a nearly full disk.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use annals_core::system_streams::names;
use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Properties, Revision, StreamName,
};
use annals_raft::Route;
use annals_store::Store;
use bytes::Bytes;
use serde_json::{Value, json};

use super::{Halt, Work, WorkKind};
use crate::admission::{Author, Component};
use crate::blocking::blocking;
use crate::caller::Caller;
use crate::failure::Failure;
use crate::handle::Log;

const EVENT_TYPE: &str = "$haltChanged";

/// The longest time to wait for a change to be committed and applied.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

/// The longest time until the stream is read again, in case a read has failed.
const READ_INTERVAL: Duration = Duration::from_secs(10);

/// The work that does not run, as this node sees it.
#[derive(Clone, Debug)]
pub struct Halts {
    halted: BTreeMap<Work, Halt>,
    /// The last revision that was read.
    last: Option<Revision>,
    /// True if this node has the option `pause_work`. It is meant for all nodes, and this one assumes that.
    is_paused: bool,
}

/// The data of one event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) work: Work,
    /// `None` if the work may run again.
    pub(crate) halt: Option<Halt>,
}

impl Halts {
    /// Returns the state before any event was read.
    pub(super) fn new(is_paused: bool) -> Halts {
        Halts {
            halted: BTreeMap::new(),
            last: None,
            is_paused,
        }
    }

    /// Returns the reason why a piece of work does not run, so that it is useless to wait for it.
    pub fn of(&self, work: &Work) -> Option<Halt> {
        let recorded = self.recorded(work);
        if recorded.is_none() && self.is_paused {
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

    /// Returns the number of events that were read.
    fn length(&self) -> u64 {
        Revision::after(self.last).get()
    }

    /// Applies the event at a revision, unless a concurrent read has done that. Returns true if it is new.
    fn apply(&mut self, revision: Revision, change: Option<Change>) -> bool {
        if revision.get() < self.length() {
            return false;
        }
        self.last = Some(revision);
        if let Some(Change { work, halt }) = change {
            match halt {
                Some(halt) => self.halted.insert(work, halt),
                None => self.halted.remove(&work),
            };
        }
        true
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
        Event::new(
            EventId::new(uuid::Uuid::new_v4()).expect("a random id is not nil"),
            EventType::new(EVENT_TYPE).expect("our own types are valid"),
            Content::Json,
            Properties::Opaque,
            Bytes::new(),
            Bytes::from(data.to_string()),
        )
    }
}

impl Log {
    /// Keeps [`Log::watch_halts`] current. Never returns.
    pub async fn follow_halts(&self) {
        let mut list_watch = self.store().watch_stream(&stream());
        loop {
            list_watch.look();
            self.read_halts().await;
            let _ = tokio::time::timeout(READ_INTERVAL, list_watch.changed()).await;
        }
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
        let event = Change { work, halt }.to_event();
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
        let changes = blocking(move || read(&store, from)).await?;
        self.resumable.halts.send_if_modified(|halts| {
            let mut is_modified = false;
            for (revision, change) in changes {
                is_modified |= halts.apply(revision, change);
            }
            self.resumable.attempts.advance_epoch(halts.length());
            is_modified
        });
        Ok(())
    }
}

/// Reads the events from a revision on. Blocking.
fn read(store: &Store, from: u64) -> Result<Vec<(Revision, Option<Change>)>, Failure> {
    let stream = stream();
    let end = Revision::after(store.head(&stream)?.last).get();
    let mut changes = Vec::new();
    for revision in (from..end).map(Revision::saturating) {
        let record = store.record_at(&stream, revision)?;
        let change = record.and_then(|record| Change::parse(record.data_slice()));
        changes.push((revision, change));
    }
    Ok(changes)
}

fn stream() -> StreamName {
    StreamName::new(names::HALTS).expect("our own names are valid")
}

#[cfg(test)]
mod tests {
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
        assert!(halts.apply(Revision::FIRST, Some(suspension.clone())));
        assert_eq!(halts.of(&suspension.work), Some(Halt::Crashed));

        assert!(halts.apply(Revision::FIRST.next(), Some(change(None))));
        assert!(!halts.apply(Revision::FIRST, Some(suspension)));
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

        halts.apply(Revision::FIRST, Some(cancellation));
        assert_eq!(halts.of(&work), Some(Halt::Cancelled));
    }

    #[test]
    fn work_can_be_halted_on_a_nearly_full_disk() {
        let event = change(Some(Halt::Crashed)).to_event();
        let command = Command::Append(Append::single(stream(), Expected::Any, vec![event]));
        assert!(command.can_free_space());
    }
}
