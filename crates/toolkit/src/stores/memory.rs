//! A store in memory.

mod queries;

use std::collections::HashMap;
use std::time::{SystemTime, UNIX_EPOCH};

use futures_util::{StreamExt as _, stream};
use tokio::sync::watch;
use uuid::Uuid;

use crate::{
    Appended, Expected, NewEvent, Part, Position, Recorded, Store, StoreError, Subscription,
    SubscriptionItem,
};

/// A store in memory, for tests. It keeps everything until its last clone is dropped.
#[derive(Clone, Default)]
pub struct Memory {
    log: watch::Sender<Log>,
}

#[derive(Default)]
struct Log {
    events: Vec<Recorded>,
    streams: HashMap<String, Stream>,
}

#[derive(Default)]
struct Stream {
    /// Indexes into the log, by revision.
    events: Vec<usize>,
    revisions: HashMap<Uuid, usize>,
}

impl Store for Memory {
    async fn append(&self, parts: &[Part]) -> Result<Appended, StoreError> {
        Part::check(parts)?;
        for event in parts.iter().flat_map(|part| &part.events) {
            queries::check_tags(event)?;
        }
        let mut result = None;
        self.log.send_modify(|log| result = Some(log.append(parts)));
        result.expect("the closure was called")
    }

    async fn read(&self, stream: &str, from: u64, max: usize) -> Result<Vec<Recorded>, StoreError> {
        let log = self.log.borrow();
        let from = usize::try_from(from).unwrap_or(usize::MAX);
        Ok(log
            .indexes(stream)
            .iter()
            .skip(from)
            .take(max)
            .map(|index| log.events[*index].clone())
            .collect())
    }

    async fn last(&self, stream: &str) -> Result<Option<Recorded>, StoreError> {
        let log = self.log.borrow();
        Ok(log
            .indexes(stream)
            .last()
            .map(|index| log.events[*index].clone()))
    }

    fn follow(&self, after: Position, types: &[&str]) -> Subscription {
        let types: Vec<String> = types.iter().map(ToString::to_string).collect();
        let first = usize::try_from(after.get()).unwrap_or(usize::MAX);
        let events = stream::unfold((self.clone(), first), |(store, next)| async move {
            let mut receiver = store.log.subscribe();
            let log = receiver
                .wait_for(|log| log.events.len() > next)
                .await
                .ok()?;
            let event = log.events[next].clone();
            drop(log);
            Some((event, (store, next + 1)))
        });
        let select = move |event: Recorded| {
            Ok(if types.contains(&event.event_type) {
                SubscriptionItem::Event(event)
            } else {
                SubscriptionItem::Checkpoint(event.position)
            })
        };
        stream::iter([Ok(SubscriptionItem::Checkpoint(after))])
            .chain(events.map(select))
            .boxed()
    }
}

impl Log {
    fn indexes(&self, stream: &str) -> &[usize] {
        self.streams
            .get(stream)
            .map_or(&[], |stream| &stream.events)
    }

    fn append(&mut self, parts: &[Part]) -> Result<Appended, StoreError> {
        // If every part is already written, this is a retry, which returns the original result.
        let last = match parts.iter().try_fold(0, |_, part| self.written(part)) {
            Some(last) => last,
            None => self.write(parts)?,
        };
        Ok(Appended {
            revision: self.events[last].revision,
            position: self.events[last].position,
        })
    }

    /// Returns the index of the part's last event, if all its events are where it would have put them.
    fn written(&self, part: &Part) -> Option<usize> {
        let stream = self.streams.get(&part.stream)?;
        let first = match part.expected {
            Expected::Any => *stream.revisions.get(&part.events.first()?.id)?,
            Expected::NoStream => 0,
            Expected::Exactly(revision) => usize::try_from(revision.checked_add(1)?).ok()?,
        };
        let indexes = stream.events.get(first..)?.get(..part.events.len())?;
        let are_same = indexes
            .iter()
            .zip(&part.events)
            .all(|(index, event)| self.events[*index].id == event.id);
        if are_same {
            indexes.last().copied()
        } else {
            None
        }
    }

    /// Returns the index of the last event.
    fn write(&mut self, parts: &[Part]) -> Result<usize, StoreError> {
        for part in parts {
            let actual = Expected::at((self.indexes(&part.stream).len() as u64).checked_sub(1));
            if ![Expected::Any, actual].contains(&part.expected) {
                return Err(StoreError::Conflict(part.stream.clone()));
            }
        }
        let created = self.now();
        for part in parts {
            for event in &part.events {
                self.push(&part.stream, event.clone(), created);
            }
        }
        Ok(self.events.len() - 1)
    }

    /// Returns the time for new events, which never decreases.
    fn now(&self) -> SystemTime {
        SystemTime::now().max(self.events.last().map_or(UNIX_EPOCH, |last| last.created))
    }

    fn push(&mut self, name: &str, event: NewEvent, created: SystemTime) {
        let stream = self.streams.entry(name.to_owned()).or_default();
        let index = self.events.len();
        let revision = stream.events.len();
        stream.revisions.insert(event.id, revision);
        stream.events.push(index);
        self.events.push(Recorded {
            stream: name.to_owned(),
            revision: revision as u64,
            position: Position::new(index as u64 + 1),
            id: event.id,
            event_type: event.event_type,
            created,
            created_by: None,
            data: event.data,
            metadata: event.metadata,
        });
    }
}
