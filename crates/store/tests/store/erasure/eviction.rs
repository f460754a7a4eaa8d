//! A node that evicts events answers like one that does not, or fails.

use std::collections::BTreeMap;
use std::error::Error;
use std::ops::ControlFlow;
use std::sync::Arc;

use annals_core::{Revision, StreamName};
use annals_store::{ArchiveReader, CompactionHook, IndexName};
use parking_lot::Mutex;

use super::*;

/// An archive in memory, which does not follow erasures. Clones share it.
#[derive(Clone, Default)]
struct Archive(Arc<Mutex<Behaviour>>);

#[derive(Default)]
struct Behaviour {
    records: BTreeMap<Position, Record>,
    /// The most records that one read returns.
    count_max: Option<usize>,
    /// An entry that is applied during the next read.
    meanwhile: Option<Batch>,
}

impl ArchiveReader for Archive {
    fn read(
        &self,
        store: &Store,
        stubs: &[Record],
    ) -> Result<Vec<Record>, Box<dyn Error + Send + Sync>> {
        let mut archive = self.0.lock();
        if let Some(batch) = archive.meanwhile.take() {
            apply_next(store, batch);
        }
        let found = stubs
            .iter()
            .map_while(|stub| archive.records.get(&stub.position()));
        let records = Vec::from_iter(found.take(archive.count_max.unwrap_or(usize::MAX)).cloned());
        if records.is_empty() {
            return Err("the file is missing".into());
        }
        Ok(records)
    }
}

impl Archive {
    fn open_store(&self) -> (TempDir, Store) {
        let (data, store) = open(small());
        store.set_archive(Box::new(self.clone()));
        (data, store)
    }

    /// Copies the events of a store, and evicts them all.
    fn evict(&self, store: &Store) {
        self.evict_with(store, Arc::new(|_| {}));
    }

    fn evict_with(&self, store: &Store, hook: CompactionHook) {
        for record in records(store).into_iter().filter(Record::is_whole) {
            self.0.lock().records.insert(record.position(), record);
        }
        store.evict(store.tail(), &hook).expect("evicted");
        let local = store.read_all_local(Position::START, Direction::Forward, ALL);
        let done = store.eviction().done;
        let mut passed = local
            .expect("readable")
            .into_iter()
            .filter(|record| record.position() <= done);
        assert!(!passed.any(|record| record.is_evictable()));
    }
}

fn apply_next(store: &Store, batch: Batch) {
    let index = store.mark().map_or(1, |mark| mark.index + 1);
    store.apply(mark(index), Some(batch)).expect("applied");
}

fn redaction(position: Position) -> Batch {
    let redact = Change::Redact {
        erasure: Uuid::nil(),
        positions: vec![position],
    };
    Batch {
        stamped: Timestamp::default(),
        proposals: proposals(vec![redact.into()]),
    }
}

/// An event of [`first_entry`] that is not redacted.
const INTACT: Position = Position::new(5);

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn a_node_that_evicts_and_one_that_caught_up_from_it_equal_one_that_keeps_everything(
        later in proptest::collection::vec((any_entry(), proptest::bool::weighted(0.3), proptest::bool::weighted(0.3)), 2..16),
        known in any::<proptest::sample::Index>(),
        target in any::<proptest::sample::Index>(),
    ) {
        let target = 1 + target.index(later.len() + 1);
        let archive = Archive::default();
        let (leader_data, leader) = archive.open_store();
        let mut reference = Reference::default();
        let mut entries = Vec::new();
        let mut point = None;
        for (mut batch, scavenges, evicts) in std::iter::once((first_entry(), false, true)).chain(later) {
            if scavenges {
                batch.proposals.push(proposal(scavenge_command(&reference)));
            }
            let expected = reference.apply(&batch);
            let outcomes = leader.apply(mark(reference.applied), Some(batch.clone()));
            prop_assert_eq!(outcomes.expect("applied"), expected);
            entries.push(batch);
            if evicts {
                archive.evict(&leader);
            }
            if entries.len() == target {
                point = Some(durable(&leader));
            }
        }
        assert_matches_model(&leader, &reference);
        let (_whole_data, whole) = open(small());
        apply_rest(&whole, &entries);
        assert_equal(&leader, &whole);

        let (data, follower) = archive.open_store();
        apply_rest(&follower, &entries[..known.index(target)]);
        catch_up(&follower, &leader, &point.expect("the target was reached"));
        apply_rest(&follower, &entries);
        assert_equal(&follower, &whole);

        let evicted = [leader.eviction(), follower.eviction()];
        drop((follower, leader));
        for (data, eviction) in [leader_data, data].iter().zip(evicted) {
            assert_intact(data.path());
            let reopened = Store::open(data.path(), small()).expect("opens again");
            prop_assert_eq!(reopened.eviction(), eviction);
        }
    }
}

#[test]
fn an_event_that_is_redacted_during_its_eviction_stays_redacted() {
    let archive = Archive::default();
    let (_data, store) = archive.open_store();
    apply_next(&store, first_entry());

    // The first call of the hook is between the read of the event and the write of its stub.
    let pending = Mutex::new(Some((store.clone(), redaction(INTACT))));
    archive.evict_with(
        &store,
        Arc::new(move |_| {
            if let Some((store, batch)) = pending.lock().take() {
                apply_next(&store, batch);
            }
        }),
    );
    let stored = store.stored_record(INTACT).expect("readable");
    assert!(stored.expect("a stub").is_redacted());
}

#[test]
fn an_event_that_is_redacted_while_it_is_fetched_is_not_returned() {
    for is_rewritten in [false, true] {
        let archive = Archive::default();
        let (_data, store) = archive.open_store();
        apply_next(&store, first_entry());
        archive.evict(&store);

        archive.0.lock().meanwhile = Some(redaction(INTACT));
        if is_rewritten {
            archive.0.lock().records.remove(&INTACT);
        }
        let page = store.read_all(INTACT, Direction::Forward, ALL);
        assert!(page.expect("readable")[0].is_redacted());
    }
}

/// Reads the events of the stream `a-1` in pages, in every way. Each result has the records before the first error.
fn read_in_pages(store: &Store) -> Vec<(Vec<Record>, bool)> {
    let stream = StreamName::new("a-1").expect("a name");
    let view = store.view(&stream, Timestamp::default()).expect("readable");
    let index = IndexName::EventType("Filler".to_owned());
    let positions = store
        .stream_positions(&stream, 0..8, Direction::Forward)
        .expect("readable");

    let pages: [&dyn Fn(usize) -> Result<Vec<Record>, annals_store::Error>; 5] = [
        &|done| store.read_all(positions[done], Direction::Forward, ALL),
        &|done| store.records_at(&positions[done..], ALL),
        &|done| {
            let links = store.read_index(&index, done as u64, Direction::Forward, ALL)?;
            Ok(links.into_iter().map(|link| link.record).collect())
        },
        &|done| {
            let page = store.read_stream(
                &view,
                Revision::saturating(done as u64),
                Direction::Forward,
                ALL,
            )?;
            let next = done + page.records.len();
            assert_eq!(
                page.next,
                (next < 8).then(|| Revision::saturating(next as u64))
            );
            Ok(page.records)
        },
        &|done| {
            let mut visited = Vec::new();
            store.scan_all(positions[done], ALL, |record| {
                visited.push(record.clone());
                ControlFlow::<()>::Continue(())
            })?;
            Ok(visited)
        },
    ];
    let read = |page: &dyn Fn(usize) -> Result<Vec<Record>, annals_store::Error>| {
        let mut records = Vec::new();
        while records.len() < positions.len() {
            match page(records.len()) {
                Ok(more) => {
                    assert!(!more.is_empty(), "a page makes progress");
                    records.extend(more);
                }
                Err(annals_store::Error::Archive { .. }) => return (records, false),
                Err(error) => panic!("{error}"),
            }
        }
        records.truncate(positions.len());
        (records, true)
    };
    pages.into_iter().map(read).collect()
}

#[test]
fn a_page_ends_before_an_event_that_was_not_fetched_and_the_next_one_starts_with_it_or_fails() {
    let archive = Archive::default();
    let (_data, store) = archive.open_store();
    apply_next(&store, first_entry());
    let expected = read_in_pages(&store);
    archive.evict(&store);

    archive.0.lock().count_max = Some(2);
    assert_eq!(read_in_pages(&store), expected);

    archive.0.lock().records.remove(&INTACT);
    let mut before_missing = expected[0].0.clone();
    before_missing.retain(|record| record.position() < INTACT);
    for result in read_in_pages(&store) {
        assert_eq!(result, (before_missing.clone(), false));
    }

    let stream = StreamName::new("a-1").expect("a name");
    let view = store.view(&stream, Timestamp::default()).expect("readable");
    let without_waiting = store.try_read_stream(&view, Revision::FIRST, Direction::Forward, ALL);
    assert_eq!(without_waiting.expect("readable"), None);
}
