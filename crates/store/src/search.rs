//! Searches the files of a state for a string, to show that erased content is gone.
//!
//! `grep` cannot show that. Table files are compressed and their keys omit shared prefixes, the manifest
//! divides its records at block boundaries, and an index key has each byte of a string plus 1.
//!
//! Each file is read on its own and without RocksDB. So the search also finds overwritten values, and
//! files that the manifest no longer names. It does not find what an application has encoded, such as
//! Base64 or escape sequences in JSON.

use std::fs::{self, File};
use std::io::{self, Read};
use std::path::Path;

use memchr::memmem::Finder;

use crate::keys::Column;
use crate::table::Table;

/// The bytes of a file that are searched at once.
const CHUNK_BYTES: u64 = 1024 * 1024;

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
    plain: Finder<'static>,
    in_index_key: Finder<'static>,
}

impl Marker {
    /// Returns `None` if `text` is empty.
    pub fn new(text: &[u8]) -> Option<Marker> {
        if text.is_empty() {
            return None;
        }
        let in_index_key: Vec<u8> = text.iter().map(|byte| byte.wrapping_add(1)).collect();
        Some(Marker {
            plain: Finder::new(text).into_owned(),
            in_index_key: Finder::new(&in_index_key).into_owned(),
        })
    }

    /// Returns true if a file contains the marker anywhere, even in space that is no longer in use.
    ///
    /// # Errors
    /// The file cannot be read or decoded, so it is unknown whether it contains the marker.
    pub fn is_in_file(&self, path: &Path, encoding: Encoding) -> io::Result<bool> {
        match encoding {
            Encoding::Plain => is_in_bytes_of(path, std::slice::from_ref(&self.plain)),
            Encoding::Table => self.is_in_table(path),
            Encoding::Journal => {
                let journal = fs::read(path)?;
                Ok(self.is_in_stored(&journal) || self.is_in_stored(&join_records(&journal)))
            }
            Encoding::InfoLog => {
                let forms = [
                    self.plain.clone(),
                    hexadecimal(&self.plain),
                    hexadecimal(&self.in_index_key),
                ];
                is_in_bytes_of(path, &forms)
            }
        }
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
        self.plain.find(bytes).is_some() || self.in_index_key.find(bytes).is_some()
    }
}

fn hexadecimal(finder: &Finder<'_>) -> Finder<'static> {
    let digits = finder.needle().iter().map(|byte| format!("{byte:02X}"));
    Finder::new(&digits.collect::<String>()).into_owned()
}

/// Returns true if the bytes of a file contain one of these strings.
fn is_in_bytes_of(path: &Path, finders: &[Finder<'_>]) -> io::Result<bool> {
    let longest = finders.iter().map(|finder| finder.needle().len()).max();
    let overlap = longest.unwrap_or(0);
    let file = File::open(path)?;
    let mut window = Vec::new();
    while (&file).take(CHUNK_BYTES).read_to_end(&mut window)? > 0 {
        if finders.iter().any(|finder| finder.find(&window).is_some()) {
            return Ok(true);
        }
        // A match may start in this chunk and end in the next.
        window.drain(..window.len().saturating_sub(overlap));
    }
    Ok(false)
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
        let marker = Marker::new(b"ada@example").expect("not empty");
        marker.is_in_file(file.path(), encoding).expect("decoded")
    }

    #[test]
    fn a_marker_is_found_across_two_chunks() {
        let mut content = vec![0; CHUNK_BYTES as usize - 3];
        assert!(!is_found(&content, Encoding::Plain));
        content.extend(b"ada@example");
        assert!(is_found(&content, Encoding::Plain));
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
    }
}
