//! The frames of a segment, which let a reader fetch one record without the rest of the file.
//!
//! A segment is compressed as a sequence of zstd frames, each with whole records. A skippable frame at its end lists
//! them. A reader of the whole file notices none of this.
//!
//! ```text
//! frame of the header, frames of records, index
//! index: 0x184D2A50, length of the rest, for each frame (records, compressed bytes, plain bytes), number of frames
//! ```
//!
//! All numbers are u32, little-endian.

use std::io;
use std::ops::{Range, RangeInclusive};

use annals_core::Position;
use annals_store::Record;
use bytes::{Buf as _, BufMut as _};

use crate::error::Error;

/// The most bytes in a frame, before compression. A larger record has a frame of its own.
const FRAME_BYTES: usize = 256 * 1024;

/// Bytes of one record: an event of the largest size with all around it.
pub(crate) const RECORD_BYTES_MAX: usize = 32 * 1024 * 1024;

/// zstd's own default: a third of the bytes of typical JSON, at some hundreds of MB per
/// second.
pub(crate) const LEVEL: i32 = 3;

/// The start of a frame that zstd skips (RFC 8878, section 3.1.2).
const SKIPPABLE: u32 = 0x184D_2A50;

const NUMBER_BYTES: usize = 4;
const ENTRY_BYTES: usize = 3 * NUMBER_BYTES;

/// Compresses a segment.
pub(crate) struct FrameWriter {
    compressor: zstd::bulk::Compressor<'static>,
    file: Vec<u8>,
    /// The entries of the frames that have ended.
    entries: Vec<u8>,
    /// The content of the current frame, and the number of its records.
    plain: Vec<u8>,
    records: usize,
}

impl FrameWriter {
    pub(crate) fn new(header: &[u8]) -> io::Result<FrameWriter> {
        let mut compressor = zstd::bulk::Compressor::new(LEVEL)?;
        compressor.include_checksum(true)?;
        Ok(FrameWriter {
            file: compressor.compress(header)?,
            compressor,
            entries: Vec::new(),
            plain: Vec::new(),
            records: 0,
        })
    }

    /// Adds a record of at most [`RECORD_BYTES_MAX`], after its length.
    pub(crate) fn add(&mut self, record: &[u8]) -> io::Result<()> {
        if self.plain.len() + NUMBER_BYTES + record.len() > FRAME_BYTES {
            self.end_frame()?;
        }
        put_number(&mut self.plain, record.len());
        self.plain.put_slice(record);
        self.records += 1;
        Ok(())
    }

    /// Returns the file.
    pub(crate) fn finish(mut self) -> io::Result<Vec<u8>> {
        self.end_frame()?;
        self.file.put_u32_le(SKIPPABLE);
        put_number(&mut self.file, self.entries.len() + NUMBER_BYTES);
        self.file.put_slice(&self.entries);
        put_number(&mut self.file, self.entries.len() / ENTRY_BYTES);
        Ok(self.file)
    }

    fn end_frame(&mut self) -> io::Result<()> {
        if self.records == 0 {
            return Ok(());
        }
        let compressed = self.compressor.compress(&self.plain)?;
        self.file.put_slice(&compressed);
        for number in [self.records, compressed.len(), self.plain.len()] {
            put_number(&mut self.entries, number);
        }
        self.plain.clear();
        self.records = 0;
        Ok(())
    }
}

fn put_number(out: &mut Vec<u8>, number: usize) {
    out.put_u32_le(u32::try_from(number).expect("a frame is far below 4 GiB"));
}

/// The place of a frame in the log and in its file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FrameEntry {
    /// The positions of its records.
    pub positions: RangeInclusive<u64>,
    /// Its bytes in the file.
    pub bytes: Range<u64>,
    /// Its size after decompression.
    pub plain_bytes: u32,
}

/// Returns the most bytes that an index can have, given the records of its file.
pub(crate) fn index_bytes_max(records: u64, record_bytes: u64) -> u64 {
    let lengths = records.saturating_mul(NUMBER_BYTES as u64);
    let plain_bytes = record_bytes.saturating_add(lengths);

    // Two adjacent frames have more than fits into one.
    let frames_max = 2 * (plain_bytes / FRAME_BYTES as u64 + 1);
    (frames_max + 1) * ENTRY_BYTES as u64
}

/// Returns the frames of a file in order, or `None` unless they have exactly its positions.
pub(crate) fn parse_index(
    positions: RangeInclusive<u64>,
    file_bytes: u64,
    end_of_file: &[u8],
) -> Option<Vec<FrameEntry>> {
    let (_, count) = end_of_file.split_last_chunk()?;
    let count = u32::from_le_bytes(*count) as usize;
    let index_bytes = count * ENTRY_BYTES + 3 * NUMBER_BYTES;
    let mut index = &end_of_file[end_of_file.len().checked_sub(index_bytes)?..];
    if index.get_u32_le() != SKIPPABLE || index.get_u32_le() as usize != index.len() {
        return None;
    }

    // The last frame ends where the index starts, with the last position.
    let mut end = file_bytes.checked_sub(index_bytes as u64)?;
    let mut last = *positions.end();
    let mut frames = Vec::with_capacity(count);
    for mut entry in index[..count * ENTRY_BYTES].rchunks(ENTRY_BYTES) {
        let before = last.checked_sub(entry.get_u32_le().into())?;
        let start = end.checked_sub(entry.get_u32_le().into())?;
        let plain_bytes = entry.get_u32_le();
        if before == last || start == end || plain_bytes as usize > NUMBER_BYTES + RECORD_BYTES_MAX
        {
            return None;
        }
        frames.push(FrameEntry {
            positions: before + 1..=last,
            bytes: start..end,
            plain_bytes,
        });
        last = before;
        end = start;
    }
    frames.reverse();
    (last + 1 == *positions.start()).then_some(frames)
}

/// A frame after decompression.
#[derive(Debug)]
pub struct Frame {
    first: u64,
    plain: Vec<u8>,
    /// The bytes of each record.
    records: Vec<Range<usize>>,
}

impl Frame {
    /// Decompresses the bytes of an entry. `file` is used in messages.
    ///
    /// # Errors
    /// [`Error::Damaged`].
    pub fn decode(file: &str, entry: &FrameEntry, compressed: &[u8]) -> Result<Frame, Error> {
        let plain = zstd::bulk::decompress(compressed, entry.plain_bytes as usize);
        let plain = plain.map_err(|error| Error::damaged(file, error.to_string()))?;

        let mut records = Vec::new();
        let mut end = 0;
        while let Some(length) = plain.get(end..).and_then(<[u8]>::first_chunk) {
            let start = end + NUMBER_BYTES;
            end = start + u32::from_le_bytes(*length) as usize;
            records.push(start..end);
        }
        let (&first, &last) = (entry.positions.start(), entry.positions.end());
        if end != plain.len() || records.len() as u64 != last - first + 1 {
            return Err(Error::damaged(file, "a frame does not match the index"));
        }
        Ok(Frame {
            first,
            plain,
            records,
        })
    }

    /// Returns a copy of a record, after verifying its checksums. The caller must check that it is the expected one.
    ///
    /// # Panics
    /// If the entry of the frame does not have the position.
    ///
    /// # Errors
    /// [`Error::Record`].
    pub fn record(&self, position: Position) -> Result<Record, Error> {
        let number = usize::try_from(position.get() - self.first).expect("a frame has few records");
        let bytes = &self.plain[self.records[number].clone()];
        Record::from_slice(bytes).map_err(|source| Error::Record { position, source })
    }
}
