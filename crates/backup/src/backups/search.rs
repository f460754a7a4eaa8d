//! Searches the files of backups for a string, for example to confirm an erasure.
//!
//! The files are compressed, so `grep` finds nothing in them. The search decodes every file in a
//! backup's folder, whether or not a manifest lists it: an interrupted or resumed backup leaves files
//! that none does. [`Needle`] decides what counts as a match.

use std::collections::HashSet;
use std::path::Path;

use annals_json::Needle;

use crate::error::Error;
use crate::manifest;
use crate::place::Place;

/// The size of the largest file that is read into memory. No backup writes a larger one.
const FILE_BYTES_MAX: u64 = 256 * 1024 * 1024;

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
    text: &str,
) -> Result<Findings, Error> {
    if text.is_empty() {
        return Err(Error::Invalid("the string to search for is empty".into()));
    }
    let folders = match ids {
        Some(ids) => ids,
        None => place.list().await?,
    };

    let needle = Needle::new(text);
    let mut findings = Findings::default();
    for folder in folders {
        let mut files = names_in(place, &folder).await?;
        if !files
            .iter()
            .any(|file| is_compressed(file) || is_plain(file))
        {
            // The folder is not a backup.
            continue;
        }

        // The leader replaces the files of an archive all the time. The content of one that is gone may be in a new one.
        let mut searched = HashSet::new();
        while !files.is_empty() {
            let mut has_changed = false;
            for file in std::mem::take(&mut files) {
                let name = format!("{folder}/{file}");
                match search_file(place, &name, &file, &needle).await? {
                    Finding::Absent => {}
                    Finding::Present => findings.matches.push(place.name(&name)),
                    Finding::Undecoded(why) => findings.undecoded.push(Undecoded {
                        file: place.name(&name),
                        why,
                    }),
                    Finding::Changed => {
                        has_changed = true;
                        continue;
                    }
                }
                findings.files += 1;
                searched.insert(file);
            }
            if has_changed {
                files = names_in(place, &folder).await?;
                files.retain(|file| !searched.contains(file));
            }
        }
        findings.backups.push(folder);
    }
    Ok(findings)
}

async fn names_in(place: &Place, folder: &str) -> Result<Vec<String>, Error> {
    let entries = place.entries(folder).await?;
    Ok(entries.into_iter().map(|entry| entry.name).collect())
}

/// The result for one file.
enum Finding {
    Absent,
    Present,
    Undecoded(String),
    /// It was removed, or was still being written.
    Changed,
}

/// Searches one file. `name` is its name in the location, and `file` that in its folder.
async fn search_file(
    place: &Place,
    name: &str,
    file: &str,
    needle: &Needle,
) -> Result<Finding, Error> {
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
        // A listing may show what cannot be read, such as a subfolder in a bucket.
        let (folder, _) = name.split_once('/').expect("a file is in a folder");
        if names_in(place, folder)
            .await?
            .iter()
            .any(|listed| listed == file)
        {
            return Ok(Finding::Undecoded("it cannot be read".into()));
        }
        return Ok(Finding::Changed);
    };
    let size = bytes.len() as u64;

    let needle = needle.clone();
    let searching = tokio::task::spawn_blocking(move || {
        if is_compressed {
            needle.is_in_reader(zstd::Decoder::new(&bytes[..])?)
        } else {
            needle.is_in_reader(&bytes[..])
        }
    });
    Ok(match searching.await.map_err(|_| Error::Cancelled)? {
        Ok(true) => Finding::Present,
        Ok(false) => Finding::Absent,
        // Writing it has only begun, or was interrupted then.
        Err(_) if size == 0 && Path::new(file).extension() == Some("tmp".as_ref()) => {
            Finding::Absent
        }
        Err(_) if place.size(name).await? != Some(size) => Finding::Changed,
        Err(error) => Finding::Undecoded(error.to_string()),
    })
}

fn is_compressed(file: &str) -> bool {
    COMPRESSED.iter().any(|start| file.starts_with(start))
}

fn is_plain(file: &str) -> bool {
    [manifest::FILE, manifest::PROGRESS].contains(&file)
}
