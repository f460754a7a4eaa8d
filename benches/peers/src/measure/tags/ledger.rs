//! The record of all acknowledged events, which is compared with the log after a measurement.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, ensure};

use crate::system::Event;
use crate::system::conditional::{ConditionalClient, Tagged};

/// The events that a system has acknowledged. Clones share them.
#[derive(Clone, Default)]
pub(super) struct Ledger(Arc<Mutex<Vec<Entry>>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Entry {
    position: u64,
    /// A hash of the tags, the id and the data.
    content: u64,
}

impl Ledger {
    pub(super) fn record(&self, position: u64, tagged: &Tagged) {
        let entry = Entry::new(position, &tagged.tags, &tagged.event);
        self.entries().push(entry);
    }

    pub(super) fn len(&self) -> usize {
        self.entries().len()
    }

    /// Reads the whole log.
    ///
    /// # Errors
    /// An acknowledged event is missing, has changed or has another position, or the log has an
    /// event that was not acknowledged.
    pub(super) async fn verify(self, client: &mut impl ConditionalClient) -> anyhow::Result<()> {
        let mut stored = Vec::new();
        client
            .read_back(|position, tags, event| stored.push(Entry::new(position, tags, event)))
            .await?;
        self.compare(&stored)
    }

    fn compare(&self, stored: &[Entry]) -> anyhow::Result<()> {
        let mut acknowledged = self.entries();
        acknowledged.sort_unstable();
        ensure!(
            stored.len() == acknowledged.len(),
            "the log has {} events, but {} were acknowledged",
            stored.len(),
            acknowledged.len()
        );
        for (stored, acknowledged) in stored.iter().zip(acknowledged.iter()) {
            ensure!(
                stored == acknowledged,
                "the log has {stored:?}, but {acknowledged:?} was acknowledged"
            );
        }
        Ok(())
    }

    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.0.lock().expect("no holder of the lock panics")
    }
}

impl Entry {
    fn new(position: u64, tags: &[String], event: &Event) -> Self {
        let mut hasher = DefaultHasher::new();
        (tags, event.id, &event.data).hash(&mut hasher);
        Self {
            position,
            content: hasher.finish(),
        }
    }
}

/// Returns the positions of the events of an append in Annals, from that of the last one.
pub(super) fn positions(last: u64, events: usize) -> anyhow::Result<RangeInclusive<u64>> {
    let before = last
        .checked_sub(events as u64)
        .with_context(|| format!("{events} events cannot end at position {last}"))?;
    Ok(before + 1..=last)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::append::Events;

    #[test]
    fn only_a_log_with_exactly_the_acknowledged_events_passes() {
        let mut source = Events::new();
        let [first, second] = ["a", "b"].map(|tag| Tagged {
            stream: String::new(),
            tags: vec![tag.to_owned()],
            event: source.next(),
        });
        let ledger = Ledger::default();
        ledger.record(2, &second);
        ledger.record(1, &first);
        let one = Entry::new(1, &first.tags, &first.event);
        let two = Entry::new(2, &second.tags, &second.event);
        assert!(ledger.compare(&[one, two]).is_ok());

        let moved = Entry::new(3, &second.tags, &second.event);
        let untagged = Entry::new(2, &[], &second.event);
        let replaced = Entry::new(2, &second.tags, &first.event);
        let wrong_logs: [&[Entry]; 5] = [
            &[one],
            &[one, two, moved],
            &[one, moved],
            &[one, untagged],
            &[one, replaced],
        ];
        for log in wrong_logs {
            assert!(ledger.compare(log).is_err(), "{log:?}");
        }
    }
}
