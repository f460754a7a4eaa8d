//! Reads one of RocksDB's table (SST) files directly.
//!
//! RocksDB returns only the latest version of a key, and only from files that its manifest names. An
//! erasure must know what a file really contains: overwritten values and deleted keys too.
//!
//! ```text
//! data blocks · filter · index · range deletions · properties · metaindex · footer
//! ```
//!
//! Only the features that [`crate::disk::database`] configures are supported. Anything else is an error, and
//! so is a block with a wrong checksum: this module never skips what it does not understand.

mod block;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

pub(crate) use self::block::BlockHandle;
use self::block::{Block, TRAILER_BYTES, invalid, take_varint};

const FOOTER_BYTES: u64 = 53;
const MAGIC: u64 = 0x88e2_41b7_85f4_cff7;
/// The identifier of XXH3 among RocksDB's checksum types.
const XXH3: u8 = 4;

/// An open table file.
pub(crate) struct Table {
    file: File,
    /// The offset of the footer, before which all blocks end.
    blocks_end: u64,
    /// A random number of this file that is part of each block's checksum.
    checksum_base: u32,
    /// The locations of the blocks that are not data, by name.
    meta_blocks: BTreeMap<Vec<u8>, Vec<u8>>,
    properties: BTreeMap<Vec<u8>, Vec<u8>>,
}

/// One version of a key.
pub(crate) struct Entry<'b> {
    pub(crate) key: &'b [u8],
    /// The sequence number of the write. A compaction into the last level sets it to 0, once no older
    /// version is left.
    pub(crate) sequence: u64,
    /// Empty for a deletion. For a range deletion, it is the end of the range.
    pub(crate) value: &'b [u8],
}

/// A block of entries, as the index lists it.
pub(crate) struct DataBlock {
    /// No key of this block is greater than the separator, and no key of a later block is smaller.
    pub(crate) separator: Vec<u8>,
    pub(crate) handle: BlockHandle,
}

impl Table {
    /// Opens a file, and reads its footer and its properties.
    pub(crate) fn open(path: &Path) -> io::Result<Table> {
        let file = File::open(path)?;
        let blocks_end = file.metadata()?.len().checked_sub(FOOTER_BYTES);
        let blocks_end = blocks_end.ok_or_else(|| invalid("it is shorter than a footer"))?;
        let mut footer = [0; FOOTER_BYTES as usize];
        file.read_exact_at(&mut footer, blocks_end)?;
        let u32_at = |at: usize| u32::from_le_bytes([0, 1, 2, 3].map(|byte| footer[at + byte]));
        if footer[45..] != MAGIC.to_le_bytes() {
            return Err(invalid("it has no footer, so it is incomplete"));
        }
        if footer[0] != XXH3 || !(6..=7).contains(&u32_at(41)) {
            return Err(invalid("its format version or checksum type is unknown"));
        }

        // The metaindex is the last block. It leads to all others.
        let size = u64::from(u32_at(13));
        let offset = blocks_end.checked_sub(size + TRAILER_BYTES);
        let offset = offset.ok_or_else(|| invalid("its metaindex is larger than the file"))?;
        let mut table = Table {
            file,
            blocks_end,
            checksum_base: u32_at(9),
            meta_blocks: BTreeMap::new(),
            properties: BTreeMap::new(),
        };
        table.meta_blocks = table.read(BlockHandle { offset, size })?.to_map()?;
        let properties = table.meta_block("rocksdb.properties")?;
        let properties = properties.ok_or_else(|| invalid("it has no properties"))?;
        table.properties = table.read(properties)?.to_map()?;
        Ok(table)
    }

    /// Returns the data blocks, in the order of their keys.
    pub(crate) fn data_blocks(&self) -> io::Result<Vec<DataBlock>> {
        const SINGLE: [u8; 4] = [0, 0, 0, 0];
        const PARTITIONED: [u8; 4] = [2, 0, 0, 0];
        const WITH_FIRST_KEYS: [u8; 4] = [3, 0, 0, 0];
        let index = self.meta_block("rocksdb.index")?;
        let index = index.ok_or_else(|| invalid("it has no index"))?;
        match self.property("rocksdb.block.based.table.index.type") {
            Some(kind) if kind == SINGLE => self.read_index(index, false),
            Some(kind) if kind == WITH_FIRST_KEYS => self.read_index(index, true),
            Some(kind) if kind == PARTITIONED => {
                let mut blocks = Vec::new();
                for partition in self.read_index(index, false)? {
                    blocks.extend(self.read_index(partition.handle, false)?);
                }
                Ok(blocks)
            }
            Some(_) | None => Err(invalid("its index type is unknown")),
        }
    }

    /// Passes each entry of one block to `visit`.
    pub(crate) fn visit_block(
        &self,
        handle: BlockHandle,
        mut visit: impl FnMut(Entry<'_>),
    ) -> io::Result<()> {
        self.read(handle)?.visit(|key, value| {
            let (key, sequence) = split_internal_key(key)?;
            visit(Entry {
                key,
                sequence,
                value,
            });
            Ok(())
        })
    }

    /// Passes every entry of the file to `visit`, including range deletions.
    pub(crate) fn visit_all(&self, mut visit: impl FnMut(Entry<'_>)) -> io::Result<()> {
        let data = self.data_blocks()?.into_iter().map(|block| block.handle);
        let mut visited = 0;
        for handle in data.chain(self.meta_block("rocksdb.range_del")?) {
            self.visit_block(handle, |entry| {
                visited += 1;
                visit(entry);
            })?;
        }
        if self.number("rocksdb.num.entries")? != Some(visited) {
            return Err(invalid("its index does not lead to all of its entries"));
        }
        Ok(())
    }

    /// Returns true if an entry has a sequence number from 1 to `sequence`, inclusive. The properties
    /// usually show that, so that no data is read.
    pub(crate) fn has_sequence_through(&self, sequence: u64) -> io::Result<bool> {
        if self.number("rocksdb.key.largest.seqno")? == Some(0) {
            return Ok(false);
        }
        if let Some(smallest @ 1..) = self.number("rocksdb.key.smallest.seqno")? {
            return Ok(smallest <= sequence);
        }
        let mut found = false;
        self.visit_all(|entry| found |= (1..=sequence).contains(&entry.sequence))?;
        Ok(found)
    }

    fn read_index(&self, handle: BlockHandle, has_first_keys: bool) -> io::Result<Vec<DataBlock>> {
        if self.number("rocksdb.index.value.is.delta.encoded")? != Some(1) {
            return Err(invalid("the encoding of its index is unknown"));
        }
        let has_user_keys = self.number("rocksdb.index.key.is.user.key")? == Some(1);
        let mut blocks = Vec::new();
        let index = self.read(handle)?;
        index.visit_index(has_first_keys, |mut separator, handle| {
            if !has_user_keys {
                (separator, _) = split_internal_key(separator)?;
            }
            let separator = separator.to_vec();
            blocks.push(DataBlock { separator, handle });
            Ok(())
        })?;
        Ok(blocks)
    }

    fn read(&self, handle: BlockHandle) -> io::Result<Block> {
        let stored_bytes = handle.size.saturating_add(TRAILER_BYTES);
        if handle.offset.saturating_add(stored_bytes) > self.blocks_end {
            return Err(invalid("a block is outside of the file"));
        }
        let mut stored = vec![0; stored_bytes as usize];
        self.file.read_exact_at(&mut stored, handle.offset)?;
        Block::decode(stored, handle.offset, self.checksum_base)
    }

    fn meta_block(&self, name: &str) -> io::Result<Option<BlockHandle>> {
        let encoded = self.meta_blocks.get(name.as_bytes());
        encoded
            .map(|encoded| BlockHandle::take(&mut encoded.as_slice()))
            .transpose()
    }

    fn property(&self, name: &str) -> Option<&[u8]> {
        self.properties.get(name.as_bytes()).map(Vec::as_slice)
    }

    fn number(&self, name: &str) -> io::Result<Option<u64>> {
        self.property(name)
            .map(|mut encoded| take_varint(&mut encoded))
            .transpose()
    }
}

/// Splits a key as RocksDB stores it into our key and its sequence number.
fn split_internal_key(internal: &[u8]) -> io::Result<(&[u8], u64)> {
    let (key, suffix) = internal
        .split_last_chunk::<8>()
        .ok_or_else(|| invalid("a key has no sequence number"))?;
    // The lowest byte is the type of the entry.
    Ok((key, u64::from_le_bytes(*suffix) >> 8))
}
