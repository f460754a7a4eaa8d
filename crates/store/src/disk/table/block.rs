//! One block of a table file: its checksum, its compression and its entries.
//!
//! ```text
//! stored:  content, compressed or not · compression type u8 · checksum u32
//! content: entries · offsets of restart points, u32 each · their number u32
//! entry:   shared key bytes · other key bytes · value bytes (varints) · rest of the key · value
//! ```
//!
//! A key omits the prefix that it shares with the key before it. That and the compression are why a
//! search of the file's bytes misses most text.

use std::collections::BTreeMap;
use std::io::{self, Read as _};

use xxhash_rust::xxh3::xxh3_64;

/// The compression type and the checksum after each block.
pub(super) const TRAILER_BYTES: u64 = 5;

const UNCOMPRESSED: u8 = 0;
const LZ4: u8 = 4;
const ZSTD: u8 = 7;

/// LZ4 cannot compress by more than this factor.
const LZ4_RATIO_MAX: u64 = 255;

/// The location of a block in its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BlockHandle {
    pub(super) offset: u64,
    /// The stored bytes, without the trailer.
    pub(super) size: u64,
}

impl BlockHandle {
    pub(super) fn take(bytes: &mut &[u8]) -> io::Result<BlockHandle> {
        Ok(BlockHandle {
            offset: take_varint(bytes)?,
            size: take_varint(bytes)?,
        })
    }

    /// Decodes the handle of the next block, which is stored as the difference of the sizes.
    fn take_next(self, bytes: &mut &[u8]) -> io::Result<BlockHandle> {
        let zigzag = take_varint(bytes)?;
        let difference = (zigzag >> 1).cast_signed() ^ -(zigzag & 1).cast_signed();
        let end = self.offset.saturating_add(self.size);
        Ok(BlockHandle {
            offset: end.saturating_add(TRAILER_BYTES),
            size: self.size.saturating_add_signed(difference),
        })
    }
}

/// The uncompressed entries of a block.
pub(super) struct Block(Vec<u8>);

impl Block {
    /// Verifies and decompresses a block that was read from `offset`, with its trailer.
    pub(super) fn decode(
        mut stored: Vec<u8>,
        offset: u64,
        checksum_base: u32,
    ) -> io::Result<Block> {
        let (payload, [compression, checksum @ ..]) = stored
            .split_last_chunk::<5>()
            .expect("a block is read with its trailer");
        if u32::from_le_bytes(*checksum)
            != checksum_of(payload, *compression, offset, checksum_base)
        {
            return Err(invalid("a block has a wrong checksum"));
        }
        let mut content = match *compression {
            UNCOMPRESSED => {
                let len = payload.len();
                stored.truncate(len);
                stored
            }
            LZ4 => decompress_lz4(payload)?,
            ZSTD => decompress_zstd(payload)?,
            _ => return Err(invalid("the compression of a block is unknown")),
        };

        // Remove the restart points, which only speed up a lookup. The highest four bits of their number
        // are flags, and all but this one change the layout.
        const UNIFORM_KEYS: u32 = 1 << 29;
        let last = content.last_chunk().ok_or_else(truncated)?;
        let restarts = u32::from_le_bytes(*last) & !UNIFORM_KEYS;
        if restarts >> 28 != 0 {
            return Err(invalid("the layout of a block is unknown"));
        }
        let entry_bytes = content.len().checked_sub(4 * (restarts as usize + 1));
        content.truncate(entry_bytes.ok_or_else(truncated)?);
        Ok(Block(content))
    }

    /// Passes each key and its value to `visit`.
    pub(super) fn visit(
        &self,
        mut visit: impl FnMut(&[u8], &[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut rest = self.0.as_slice();
        let mut key = Vec::new();
        while !rest.is_empty() {
            let shared = take_varint(&mut rest)?;
            let unshared = take_varint(&mut rest)?;
            let value_bytes = take_varint(&mut rest)?;
            advance_key(&mut key, shared, take(&mut rest, unshared)?)?;
            visit(&key, take(&mut rest, value_bytes)?)?;
        }
        Ok(())
    }

    /// As [`Block::visit`], for an index block. Its entries do not store the length of their values.
    /// With `has_first_keys`, each handle is followed by the first key of its block, which is skipped.
    pub(super) fn visit_index(
        &self,
        has_first_keys: bool,
        mut visit: impl FnMut(&[u8], BlockHandle) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut rest = self.0.as_slice();
        let mut key = Vec::new();
        let mut handle = BlockHandle { offset: 0, size: 0 };
        while !rest.is_empty() {
            let shared = take_varint(&mut rest)?;
            let unshared = take_varint(&mut rest)?;
            advance_key(&mut key, shared, take(&mut rest, unshared)?)?;
            handle = if shared == 0 {
                BlockHandle::take(&mut rest)?
            } else {
                handle.take_next(&mut rest)?
            };
            if has_first_keys {
                let key_bytes = take_varint(&mut rest)?;
                take(&mut rest, key_bytes)?;
            }
            visit(&key, handle)?;
        }
        Ok(())
    }

    pub(super) fn to_map(&self) -> io::Result<BTreeMap<Vec<u8>, Vec<u8>>> {
        let mut map = BTreeMap::new();
        self.visit(|key, value| {
            map.insert(key.to_vec(), value.to_vec());
            Ok(())
        })?;
        Ok(map)
    }
}

/// Computes the checksum as RocksDB does. It depends on the file and the offset, so that a misplaced
/// block is detected.
fn checksum_of(payload: &[u8], compression: u8, offset: u64, base: u32) -> u32 {
    let of_content = xxh3_64(payload) as u32 ^ u32::from(compression).wrapping_mul(0x6b90_83d9);
    if base == 0 {
        return of_content;
    }
    let of_offset = (offset as u32).wrapping_add((offset >> 32) as u32);
    of_content.wrapping_add(base ^ of_offset)
}

fn decompress_lz4(mut payload: &[u8]) -> io::Result<Vec<u8>> {
    let len = take_varint(&mut payload)?;
    if len > payload.len() as u64 * LZ4_RATIO_MAX {
        return Err(invalid("a block claims an impossible size"));
    }
    let mut content = vec![0; len as usize];
    match lz4_flex::block::decompress_into(payload, &mut content) {
        Ok(written) if written == content.len() => Ok(content),
        Ok(_) | Err(_) => Err(invalid("a block cannot be decompressed")),
    }
}

fn decompress_zstd(mut payload: &[u8]) -> io::Result<Vec<u8>> {
    // Zstd has no useful bound on its ratio, so memory is allocated as the content arrives.
    let len = take_varint(&mut payload)?;
    let mut content = Vec::new();
    let decoder = zstd::Decoder::with_buffer(payload)?;
    match decoder
        .take(len.saturating_add(1))
        .read_to_end(&mut content)
    {
        Ok(read) if read as u64 == len => Ok(content),
        Ok(_) | Err(_) => Err(invalid("a block cannot be decompressed")),
    }
}

/// Replaces a key by the next one, which starts with its first `shared` bytes.
fn advance_key(key: &mut Vec<u8>, shared: u64, rest: &[u8]) -> io::Result<()> {
    if shared > key.len() as u64 {
        return Err(invalid(
            "a key shares more bytes than the one before it has",
        ));
    }
    key.truncate(shared as usize);
    key.extend_from_slice(rest);
    Ok(())
}

fn take<'b>(bytes: &mut &'b [u8], len: u64) -> io::Result<&'b [u8]> {
    let len = usize::try_from(len).map_err(|_| truncated())?;
    bytes.split_off(..len).ok_or_else(truncated)
}

pub(super) fn take_varint(bytes: &mut &[u8]) -> io::Result<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = take(bytes, 1)?[0];
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(number);
        }
    }
    Err(invalid("a number has more than 64 bits"))
}

fn truncated() -> io::Error {
    invalid("a block ends too early")
}

pub(super) fn invalid(why: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}
