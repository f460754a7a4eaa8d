//! Searches the files of backups for a string, for example to confirm an erasure.
//!
//! The files are compressed, so `grep` finds nothing in them. The search decodes every file in a
//! backup's folder, whether or not a manifest lists it: an interrupted or resumed backup leaves files
//! that none does. [`Needle`] decides what counts as a match.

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
        let entries = place.entries(&folder).await?;
        let files = Vec::from_iter(entries.into_iter().map(|entry| entry.name));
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
            match search_file(place, &name, &file, &needle).await? {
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
        return Ok(Finding::Undecoded(
            "it was removed during the search".into(),
        ));
    };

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
        Err(error) => Finding::Undecoded(error.to_string()),
    })
}

fn is_compressed(file: &str) -> bool {
    COMPRESSED.iter().any(|start| file.starts_with(start))
}

fn is_plain(file: &str) -> bool {
    [manifest::FILE, manifest::PROGRESS].contains(&file)
}
