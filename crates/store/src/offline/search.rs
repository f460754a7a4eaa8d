//! Searches the files of a state for a string, to show that erased content is gone.
//!
//! `grep` cannot show that. Table files are compressed and their keys omit shared prefixes, the manifest
//! divides its records at block boundaries, and an index key has each byte of a string plus 1.
//!
//! Each file is read on its own and without RocksDB. So the search also finds overwritten values, and
//! files that the manifest no longer names. [`Needle`] decides what counts as a match.

use std::fs::{self, File};
use std::io::{self, Read, Seek, SeekFrom};
use std::path::Path;

use annals_json::Needle;

use crate::disk::table::Table;
use crate::format::keys::Column;

/// The size of the blocks of a manifest. A record that does not fit is continued in the next block.
const JOURNAL_BLOCK_BYTES: usize = 32 * 1024;

/// The bytes before each part of a manifest's record: checksum u32, length u16, type u8.
const JOURNAL_HEADER_BYTES: usize = 7;

/// Returns the names of all column families that a state can have.
pub fn column_families() -> impl Iterator<Item = &'static str> {
    Column::ALL.into_iter().map(Column::name)
}

/// The way in which a file stores data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// Content is stored as it is, and is not divided.
    Plain,
    /// A table file of RocksDB.
    Table,
    /// A manifest or a write-ahead log of RocksDB.
    Journal,
    /// The informational log of RocksDB, which prints keys in hexadecimal.
    InfoLog,
}

/// A string to search for.
#[derive(Clone, Debug)]
pub struct Marker {
    needle: Needle,
}

impl Marker {
    /// Returns `None` if `text` is empty.
    pub fn new(text: &str) -> Option<Marker> {
        if text.is_empty() {
            return None;
        }
        Some(Marker {
            needle: Needle::new(text),
        })
    }

    /// Returns true if a file contains the marker anywhere, even in space that is no longer in use.
    ///
    /// # Errors
    /// The file cannot be read or decoded, so it is unknown whether it contains the marker.
    pub fn is_in_file(&self, path: &Path, encoding: Encoding) -> io::Result<bool> {
        match encoding {
            Encoding::Plain => self.needle.is_in_reader(File::open(path)?),
            Encoding::Table => self.is_in_table(path),
            Encoding::Journal => {
                let journal = fs::read(path)?;
                Ok(self.is_in_stored(&journal) || self.is_in_stored(&join_records(&journal)))
            }
            Encoding::InfoLog => self.is_in_info_log(path),
        }
    }

    fn is_in_info_log(&self, path: &Path) -> io::Result<bool> {
        // The digits of a key start at an even or an odd offset.
        for offset in [0, 1] {
            let keys = || -> io::Result<FromHexadecimal<File>> {
                let mut file = File::open(path)?;
                file.seek(SeekFrom::Start(offset))?;
                Ok(FromHexadecimal(file))
            };
            if self.needle.is_in_reader(keys()?)?
                || self.needle.is_in_reader(FromIndexKey(keys()?))?
            {
                return Ok(true);
            }
        }
        self.needle.is_in_reader(File::open(path)?)
    }

    fn is_in_table(&self, path: &Path) -> io::Result<bool> {
        // A crash can leave an empty file.
        if fs::metadata(path)?.len() == 0 {
            return Ok(false);
        }
        let mut found = false;
        Table::open(path)?.visit_all(|entry| {
            found = found || self.is_in_stored(entry.key) || self.is_in_stored(entry.value);
        })?;
        Ok(found)
    }

    /// Values are searched for the form of index keys too, because a view repeats its own keys.
    fn is_in_stored(&self, bytes: &[u8]) -> bool {
        let mut restored = bytes.to_vec();
        restore_index_key(&mut restored);
        self.needle.is_in(bytes) || self.needle.is_in(&restored)
    }
}

/// Turns the strings in an index key back into their own bytes.
fn restore_index_key(bytes: &mut [u8]) {
    for byte in bytes {
        *byte = byte.wrapping_sub(1);
    }
}

/// Reads its input as if all of it were an index key.
struct FromIndexKey<R>(R);

impl<R: Read> Read for FromIndexKey<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.0.read(buffer)?;
        restore_index_key(&mut buffer[..len]);
        Ok(len)
    }
}

/// Reads each pair of hexadecimal digits as one byte, and any other pair as a byte that no string has.
struct FromHexadecimal<R>(R);

impl<R: Read> Read for FromHexadecimal<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut digits = Vec::new();
        let digits_max = 2 * buffer.len() as u64;
        self.0.by_ref().take(digits_max).read_to_end(&mut digits)?;
        let (pairs, _) = digits.as_chunks::<2>();
        for (byte, pair) in buffer.iter_mut().zip(pairs) {
            *byte = match pair.map(|digit| char::from(digit).to_digit(16)) {
                [Some(high), Some(low)] => (high * 16 + low) as u8,
                _ => u8::MAX,
            };
        }
        Ok(pairs.len())
    }
}

/// Returns the records of a manifest without the headers that divide them.
fn join_records(journal: &[u8]) -> Vec<u8> {
    let mut records = Vec::with_capacity(journal.len());
    for mut block in journal.chunks(JOURNAL_BLOCK_BYTES) {
        while let Some((header, rest)) = block.split_first_chunk::<JOURNAL_HEADER_BYTES>() {
            // The last part may be torn.
            let len = usize::from(u16::from_le_bytes([header[4], header[5]])).min(rest.len());
            records.extend_from_slice(&rest[..len]);
            block = &rest[len..];
        }
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_found(content: &[u8], encoding: Encoding) -> bool {
        let file = tempfile::NamedTempFile::new().expect("a file");
        fs::write(file.path(), content).expect("written");
        let marker = Marker::new("ada@example").expect("not empty");
        marker.is_in_file(file.path(), encoding).expect("decoded")
    }

    #[test]
    fn a_marker_is_found_with_escapes_and_in_another_case() {
        for encoding in [Encoding::Plain, Encoding::Journal, Encoding::InfoLog] {
            assert!(is_found(br"Ada\u0040Example", encoding));
            assert!(!is_found(br"Ada\u0041Example", encoding));
        }
    }

    #[test]
    fn a_marker_is_found_in_an_index_key_in_another_case() {
        let key = b"ADA@Example".map(|byte| byte + 1);
        assert!(is_found(&key, Encoding::Journal));
    }

    #[test]
    fn a_marker_is_found_across_two_blocks_of_a_manifest() {
        let first_len = (JOURNAL_BLOCK_BYTES - JOURNAL_HEADER_BYTES) as u16;
        let mut journal = vec![0; JOURNAL_BLOCK_BYTES - 4];
        journal[4..6].copy_from_slice(&first_len.to_le_bytes());
        journal.extend(b"ada@");
        journal.extend([0, 0, 0, 0, 7, 0, 4]);
        journal.extend(b"example");
        assert!(!is_found(&journal, Encoding::Plain));
        assert!(is_found(&journal, Encoding::Journal));
    }

    #[test]
    fn a_key_is_found_in_the_log_of_rocksdb() {
        let line = b"will stop at '01626562416679626E716D6600' seq:7, type:1";
        assert!(!is_found(line, Encoding::Plain));
        assert!(is_found(line, Encoding::InfoLog));
        assert!(is_found(&line[1..], Encoding::InfoLog));
        assert!(is_found(b"'416461404578616D706C65'", Encoding::InfoLog));
    }
}
