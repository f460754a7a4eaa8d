//! Searches the files of backups for a string, for example to confirm an erasure.
//!
//! The files are compressed, so `grep` finds nothing in them. The search decodes every file in a
//! backup's folder, whether or not a manifest lists it: an interrupted or resumed backup leaves files
//! that none does. It compares bytes, so it does not find the string in another encoding.

use std::io::{self, Read};

use crate::error::Error;
use crate::manifest;
use crate::place::Place;

/// The size of the largest file that is read into memory. No backup writes a larger one.
const FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The number of decoded bytes that are searched at once.
const BLOCK_BYTES: u64 = 1024 * 1024;

/// The starts of the names of compressed files.
const COMPRESSED: [&str; 2] = ["records-", "states-"];

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The ids of the backups that were searched.
    pub backups: Vec<String>,
    /// The number of their files.
    pub files: u64,
    /// The full names of the files that contain the string.
    pub matches: Vec<String>,
    /// The files that could not be searched to their end.
    pub undecoded: Vec<Undecoded>,
}

/// A file that may or may not contain the string.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undecoded {
    /// Its full name.
    pub file: String,
    /// Why it cannot be decoded.
    pub why: String,
}

/// Searches the backups with these ids. Without ids, it searches all backups in the location,
/// including incomplete ones.
///
/// # Errors
/// The string is empty, or the location cannot be read.
pub async fn search(
    place: &Place,
    ids: Option<Vec<String>>,
    text: &[u8],
) -> Result<Findings, Error> {
    if text.is_empty() {
        return Err(Error::Invalid("the string to search for is empty".into()));
    }
    let folders = match ids {
        Some(ids) => ids,
        None => place.list().await?,
    };

    let mut findings = Findings::default();
    for folder in folders {
        let files = place.files(&folder).await?;
        if !files
            .iter()
            .any(|file| is_compressed(file) || is_plain(file))
        {
            // The folder is not a backup.
            continue;
        }
        for file in files {
            let name = format!("{folder}/{file}");
            findings.files += 1;
            match search_file(place, &name, &file, text).await? {
                Finding::Absent => {}
                Finding::Present => findings.matches.push(place.name(&name)),
                Finding::Undecoded(why) => findings.undecoded.push(Undecoded {
                    file: place.name(&name),
                    why,
                }),
            }
        }
        findings.backups.push(folder);
    }
    Ok(findings)
}

/// The result for one file.
enum Finding {
    Absent,
    Present,
    Undecoded(String),
}

/// Searches one file. `name` is its name in the location, and `file` that in its folder.
async fn search_file(place: &Place, name: &str, file: &str, text: &[u8]) -> Result<Finding, Error> {
    let is_compressed = is_compressed(file);
    if !is_compressed && !is_plain(file) {
        return Ok(Finding::Undecoded("it is not a file of a backup".into()));
    }
    if place.size(name).await? > Some(FILE_BYTES_MAX) {
        return Ok(Finding::Undecoded(format!(
            "it has more than {FILE_BYTES_MAX} bytes"
        )));
    }
    let Some(bytes) = place.get(name).await? else {
        return Ok(Finding::Undecoded(
            "it was removed during the search".into(),
        ));
    };

    let text = text.to_vec();
    let searching = tokio::task::spawn_blocking(move || {
        if is_compressed {
            contains(zstd::Decoder::new(&bytes[..])?, &text)
        } else {
            contains(&bytes[..], &text)
        }
    });
    Ok(match searching.await.map_err(|_| Error::Cancelled)? {
        Ok(true) => Finding::Present,
        Ok(false) => Finding::Absent,
        Err(error) => Finding::Undecoded(error.to_string()),
    })
}

fn is_compressed(file: &str) -> bool {
    COMPRESSED.iter().any(|start| file.starts_with(start))
}

fn is_plain(file: &str) -> bool {
    [manifest::FILE, manifest::PROGRESS].contains(&file)
}

/// True if the input has a string that is not empty.
fn contains(mut input: impl Read, text: &[u8]) -> io::Result<bool> {
    let mut block = Vec::new();
    while input.by_ref().take(BLOCK_BYTES).read_to_end(&mut block)? > 0 {
        if block.windows(text.len()).any(|window| window == text) {
            return Ok(true);
        }
        // Keep the end of the block, because the string may continue in the next one.
        let searched = block.len().saturating_sub(text.len() - 1);
        block.drain(..searched);
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_string_is_found_across_the_end_of_a_block() {
        let block = usize::try_from(BLOCK_BYTES).expect("a small number");
        for start in block - 7..=block {
            let mut input = vec![b'x'; block + 10];
            input[start..start + 6].copy_from_slice(b"marker");
            assert!(
                contains(&input[..], b"marker").expect("readable"),
                "at {start}"
            );
            assert!(
                !contains(&input[..], b"markers").expect("readable"),
                "at {start}"
            );
        }
    }
}
