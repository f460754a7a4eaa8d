//! The idempotency window on disk, so that a start does not read the last million events.
//!
//! The window needs 16 bytes of each event: its *pair* ([`pair_of`]). Records are stored together
//! with their bodies, so reading the pairs from them costs as much as the events are large. The
//! pairs are therefore also saved in the column `meta`, in chunks of consecutive positions:
//!
//! ```text
//! id seed       seed u64
//! ids ‖ slot    pair u128 for each event of the chunk · crc u32
//! ```
//!
//! The slots form a ring that is a little larger than the window. A new chunk overwrites one that
//! has left the window, so nothing needs to be deleted.
//!
//! # Invariants
//! - The chunks are a cache. Whatever is missing, damaged or stale is read from the records and
//!   saved again.
//! - The checksum covers the seed and the number of the chunk, which are not in the value. A chunk
//!   from an earlier turn of the ring, or with another seed, does not match it.
//! - When the state settles, all pairs up to its tail are written with it. So they survive a crash
//!   whenever their records do.

use std::hash::{BuildHasher, RandomState};

use annals_core::Position;
use annals_core::limits::REMEMBERED_IDS;
use rocksdb::WriteBatch;

use crate::disk::database::{Columns, Database, reading};
use crate::error::Error;
use crate::format::keys::{self, Column, Key};
use crate::format::record::{Corruption, Header, Record};
use crate::memory::idempotency_window::{IdempotencyWindow, pair_of};

/// Events of one chunk. A full chunk is about one block of the database.
const CHUNK_EVENTS: u64 = 1_024;
const PAIR_BYTES: usize = 16;
const CHUNK_BYTES: usize = CHUNK_EVENTS as usize * PAIR_BYTES;

/// Slots of the ring. The window can begin and end in the middle of a chunk.
const SLOTS: u64 = REMEMBERED_IDS.div_ceil(CHUNK_EVENTS) + 1;

/// Bytes read ahead where pairs have to be read from records.
const READAHEAD_BYTES: usize = 256 * 1024;

/// The pairs of the latest events, from the beginning of a chunk up to the tail.
pub(crate) struct NewestIds {
    seed: u64,
    /// The number of the chunk with which `pairs` begins. Chunk 0 starts at position 1.
    first_chunk: u64,
    /// Encoded pairs.
    pairs: Vec<u8>,
}

impl NewestIds {
    /// Loads the incomplete chunk of a state whose latest event is at `tail`.
    pub(crate) fn load(database: &Database, tail: Position) -> Result<NewestIds, Error> {
        let seed = load_seed(database)?;
        let first_chunk = tail.get() / CHUNK_EVENTS;
        let pairs = load_chunk(database, seed, first_chunk, tail)?;
        Ok(NewestIds {
            seed,
            first_chunk,
            pairs,
        })
    }

    /// The seed of all pairs of this state.
    pub(crate) fn seed(&self) -> u64 {
        self.seed
    }

    /// Adds the events that follow the tail.
    pub(crate) fn add(&mut self, records: &[Record]) {
        let Some(first) = records.first() else { return };
        let known = self.first_chunk * CHUNK_EVENTS + (self.pairs.len() / PAIR_BYTES) as u64;
        assert_eq!(
            first.position().get(),
            known + 1,
            "ids are saved in the order of the log"
        );
        for record in records {
            let pair = pair_of(record.stream_slice(), record.id(), self.seed);
            self.pairs.extend_from_slice(&pair.to_le_bytes());
        }
    }

    /// True if a chunk is complete and should be written.
    pub(crate) fn has_full_chunk(&self) -> bool {
        self.pairs.len() >= CHUNK_BYTES
    }

    /// Puts all chunks into a batch, including an incomplete last one.
    pub(crate) fn put(&self, columns: &Columns<'_>, batch: &mut WriteBatch) {
        for (chunk, pairs) in (self.first_chunk..).zip(self.pairs.chunks(CHUNK_BYTES)) {
            batch.put_cf(
                &columns.meta,
                key_of(chunk).encode(),
                encode_chunk(self.seed, chunk, pairs),
            );
        }
    }

    /// Drops the complete chunks from memory, once they are written.
    pub(crate) fn drop_full_chunks(&mut self) {
        let full_chunks = self.pairs.len() / CHUNK_BYTES;
        self.pairs.drain(..full_chunks * CHUNK_BYTES);
        self.first_chunk += full_chunks as u64;
    }
}

/// Builds the window of a settled state whose latest event is at `tail`. Reads at most 16 MB,
/// unless chunks are missing.
pub(crate) fn load_window(
    database: &Database,
    seed: u64,
    tail: Position,
) -> Result<IdempotencyWindow, Error> {
    let begin = IdempotencyWindow::begins_after(tail);
    let mut window = IdempotencyWindow::seeded(begin, seed);
    for chunk in begin.get() / CHUNK_EVENTS..tail.get().div_ceil(CHUNK_EVENTS) {
        let pairs = load_chunk(database, seed, chunk, tail)?;
        let positions = chunk * CHUNK_EVENTS + 1..;
        for (position, pair) in positions.zip(pairs.as_chunks::<PAIR_BYTES>().0) {
            if position > begin.get() {
                window.push_pair(Position::new(position), u128::from_le_bytes(*pair));
            }
        }
    }
    assert_eq!(window.tail(), tail, "the window ends at the tail");
    Ok(window)
}

/// Returns the seed of this state's pairs. The first call draws it: clients must not be able to
/// guess it.
fn load_seed(database: &Database) -> Result<u64, Error> {
    let stored = database.get(Column::Meta, &Key::IdSeed.encode())?;
    if let Some(Ok(bytes)) = stored.as_deref().map(<[u8; 8]>::try_from) {
        return Ok(u64::from_le_bytes(bytes));
    }
    let seed = RandomState::new().hash_one(REMEMBERED_IDS);
    database.put(&Key::IdSeed, &seed.to_le_bytes())?;
    Ok(seed)
}

/// Returns the encoded pairs of a chunk, up to `tail` at most.
fn load_chunk(
    database: &Database,
    seed: u64,
    chunk: u64,
    tail: Position,
) -> Result<Vec<u8>, Error> {
    let before = chunk * CHUNK_EVENTS;
    let last = tail.get().min(before + CHUNK_EVENTS);
    let wanted_bytes = usize::try_from(last - before).expect("at most one chunk") * PAIR_BYTES;

    // Take what is saved. After a crash that can include events which are about to be applied
    // again.
    let stored = database.get(Column::Meta, &key_of(chunk).encode())?;
    let mut pairs = stored
        .as_deref()
        .and_then(|value| decode_chunk(seed, chunk, value))
        .unwrap_or_default()
        .to_vec();
    pairs.truncate(wanted_bytes);
    if pairs.len() == wanted_bytes {
        return Ok(pairs);
    }

    // Read the rest from the records, and save it for the next start.
    let first_missing = before + (pairs.len() / PAIR_BYTES) as u64 + 1;
    let from = keys::number(first_missing);
    let to = keys::number(last + 1);
    let mut records = database.scan(Column::Records, &from, &to, READAHEAD_BYTES);
    records.seek_to_first();
    for position in (first_missing..=last).map(Position::new) {
        let corrupt = |source| Error::corrupt(Key::Record(position), source);
        let Some(bytes) = records.value() else {
            records.status().map_err(reading)?;
            return Err(corrupt(Corruption::Missing));
        };
        let header = Header::read(bytes).map_err(corrupt)?;
        if header.position != position {
            return Err(corrupt(Corruption::Misplaced {
                found: header.position,
            }));
        }
        pairs.extend_from_slice(&pair_of(header.stream, header.id, seed).to_le_bytes());
        records.next();
    }
    database.put(&key_of(chunk), &encode_chunk(seed, chunk, &pairs))?;
    Ok(pairs)
}

fn key_of(chunk: u64) -> Key {
    Key::Ids(u16::try_from(chunk % SLOTS).expect("there are about a thousand slots"))
}

fn encode_chunk(seed: u64, chunk: u64, pairs: &[u8]) -> Vec<u8> {
    [pairs, &checksum(seed, chunk, pairs).to_le_bytes()].concat()
}

/// Returns the pairs in a stored value. `None` if it is damaged or belongs to another chunk or
/// seed.
fn decode_chunk(seed: u64, chunk: u64, value: &[u8]) -> Option<&[u8]> {
    let (pairs, stored) = value.split_last_chunk::<4>()?;
    let is_intact = pairs.len().is_multiple_of(PAIR_BYTES)
        && u32::from_le_bytes(*stored) == checksum(seed, chunk, pairs);
    is_intact.then_some(pairs)
}

fn checksum(seed: u64, chunk: u64, pairs: &[u8]) -> u32 {
    let of_seed = crc32c::crc32c(&seed.to_le_bytes());
    let of_chunk = crc32c::crc32c_append(of_seed, &chunk.to_le_bytes());
    crc32c::crc32c_append(of_chunk, pairs)
}
