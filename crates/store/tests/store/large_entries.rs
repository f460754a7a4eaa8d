//! Entries whose records do not fit into one write batch.

use annals_core::{
    Append, Batch, Command, Content, Event, EventId, EventType, Expected, Position, Properties,
    StreamName, Timestamp,
};
use annals_store::{Options, Store};
use bytes::Bytes;
use uuid::Uuid;

use crate::common::{assert_equal, filler, mark, proposals};

const MIB: usize = 1024 * 1024;

/// Returns an entry with one append of events of 3 MiB.
fn large_entry(events: std::ops::Range<u8>) -> Batch {
    let event = |number: u8| {
        Event::new(
            EventId::new(Uuid::from_u128(1_000 + u128::from(number))).expect("not nil"),
            EventType::new("Large").expect("a type"),
            Content::Json,
            Properties::Opaque,
            Bytes::new(),
            Bytes::from(vec![number; 3 * MIB]),
        )
    };
    let stream = StreamName::new("large-1").expect("a name");
    let append = Append::single(stream, Expected::Any, events.map(event).collect());
    Batch {
        stamped: Timestamp::from_ticks(1_000),
        proposals: proposals(vec![Command::Append(append)]),
    }
}

#[test]
fn a_large_entry_bypasses_the_ring_and_is_stored_completely() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), Options::default()).expect("opens");
    let other_data = tempfile::tempdir().expect("a temporary directory");
    let other = Store::open(other_data.path(), Options::default()).expect("opens");
    store
        .apply(mark(1), Some(filler("a-1", 1, 3)))
        .expect("applied");
    other
        .apply(mark(1), Some(filler("a-1", 1, 3)))
        .expect("applied");

    // `try_apply` always writes a single batch.
    store
        .apply(mark(2), Some(large_entry(0..5)))
        .expect("applied");
    let outcomes = other
        .try_apply(mark(2), large_entry(0..5))
        .expect("no error");
    assert!(outcomes.is_some());
    assert_eq!(store.statistics().ring_bytes, 0);
    assert_equal(&store, &other);

    // The ring continues with the next entry, and a restart loses nothing.
    store
        .apply(mark(3), Some(filler("a-1", 4, 3)))
        .expect("applied");
    other
        .apply(mark(3), Some(filler("a-1", 4, 3)))
        .expect("applied");
    assert!(store.statistics().ring_bytes > 0);
    store.flush().expect("flushed");
    drop(store);
    let store = Store::open(data.path(), Options::default()).expect("opens");
    assert_eq!(store.tail(), Position::new(11));
    assert_equal(&store, &other);
}

#[test]
fn a_large_entry_is_flushed_before_the_memtable_is_full() {
    let data = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(data.path(), Options::default()).expect("opens");

    store
        .apply(mark(1), Some(large_entry(0..8)))
        .expect("applied");
    while store.is_flushing() {
        std::thread::sleep(std::time::Duration::from_millis(5));
    }

    let durable = store
        .durable()
        .expect("readable")
        .expect("a flush has completed");
    assert_eq!(durable.mark, mark(1));
}
