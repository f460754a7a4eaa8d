//! Searches every file in the data directory of a stopped node for a string.
//!
//! It is the check of an erasure, so it must never miss a file: one that it does not know, or cannot
//! decode, is reported as such. Nothing is written.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

pub use annals_store::search::{Encoding, Marker, column_families};

use super::verify::{VerifyError, lock};

/// Every type of file that a data directory can have. `*` stands for any part of a name.
///
/// Each needs a rule in `docs/reference/erasure-rules.md`.
pub const FILE_TYPES: &[(&str, Encoding)] = &[
    ("LOCK", Encoding::Plain),
    ("HEAD", Encoding::Plain),
    ("identity", Encoding::Plain),
    ("founders", Encoding::Plain),
    ("peers", Encoding::Plain),
    ("removed", Encoding::Plain),
    ("leaving", Encoding::Plain),
    ("restoring", Encoding::Plain),
    ("outdated", Encoding::Plain),
    ("recovered", Encoding::Plain),
    ("attempts", Encoding::Plain),
    ("local-token", Encoding::Plain),
    ("admin-password", Encoding::Plain),
    ("jwks-*", Encoding::Plain),
    ("*.tmp", Encoding::Plain),
    ("CURRENT_STATE", Encoding::Plain),
    ("CURRENT_STATE.next", Encoding::Plain),
    // An entry is never compressed, and never divided between frames.
    ("log/*.log", Encoding::Plain),
    ("log/read-failed", Encoding::Plain),
    ("state-*/*.sst", Encoding::Table),
    ("state-*/MANIFEST-*", Encoding::Journal),
    ("state-*/*.log", Encoding::Journal),
    ("state-*/LOG*", Encoding::InfoLog),
    ("state-*/OPTIONS-*", Encoding::Plain),
    ("state-*/CURRENT", Encoding::Plain),
    ("state-*/IDENTITY", Encoding::Plain),
    ("state-*/LOCK", Encoding::Plain),
    ("state-*/*.dbtmp", Encoding::Plain),
];

/// The file system creates this directory at the root of a volume. Usually only root may read it.
const LOST_AND_FOUND: &str = "lost+found";

/// The result of a search. All paths are relative to the data directory, and sorted.
#[derive(Debug, Default)]
pub struct Findings {
    /// The number of files that were searched completely.
    pub files: u64,
    /// The files that contain the string.
    pub matches: Vec<PathBuf>,
    /// The files and directories of which that is unknown.
    pub undecoded: Vec<Undecoded>,
}

/// A file or a directory that could not be searched.
#[derive(Debug)]
pub struct Undecoded {
    /// Its path.
    pub path: PathBuf,
    /// The reason.
    pub error: io::Error,
}

/// Searches all files in a data directory.
///
/// # Errors
/// [`VerifyError`]: the directory does not exist, or a node is running on it.
pub fn search(data: &Path, marker: &Marker) -> Result<Findings, VerifyError> {
    if !data.is_dir() {
        return Err(VerifyError::NotThere {
            path: data.to_owned(),
        });
    }
    let _lock = lock(data)?;
    let mut findings = Findings::default();
    let mut pending = vec![PathBuf::new()];
    while let Some(path) = pending.pop() {
        let absolute = data.join(&path);
        let searched = if absolute.is_dir() {
            list(&absolute).map(|names| pending.extend(names.iter().map(|name| path.join(name))))
        } else {
            search_file(&absolute, &path, marker, &mut findings)
        };
        if let Err(error) = searched {
            let is_foreign = path == Path::new(LOST_AND_FOUND)
                && error.kind() == io::ErrorKind::PermissionDenied;
            if !is_foreign {
                findings.undecoded.push(Undecoded { path, error });
            }
        }
    }
    findings.matches.sort();
    findings.undecoded.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(findings)
}

/// Returns the row of [`FILE_TYPES`] for a path that is relative to the data directory.
pub fn file_type(path: &Path) -> Option<(&'static str, Encoding)> {
    let path = path.to_str()?;
    FILE_TYPES.iter().copied().find(|(pattern, _)| {
        let mut parts = pattern.split('/').zip(path.split('/'));
        pattern.split('/').count() == path.split('/').count()
            && parts.all(|(pattern, name)| name_matches(pattern, name))
    })
}

fn name_matches(pattern: &str, name: &str) -> bool {
    match pattern.split_once('*') {
        Some((start, end)) => name
            .strip_prefix(start)
            .is_some_and(|rest| rest.ends_with(end)),
        None => name == pattern,
    }
}

fn list(directory: &Path) -> io::Result<Vec<PathBuf>> {
    fs::read_dir(directory)?
        .map(|entry| Ok(entry?.file_name().into()))
        .collect()
}

fn search_file(
    absolute: &Path,
    path: &Path,
    marker: &Marker,
    findings: &mut Findings,
) -> io::Result<()> {
    let Some((_, encoding)) = file_type(path) else {
        return Err(io::Error::other(
            "a node does not write such a file, so its format is unknown",
        ));
    };
    if marker.is_in_file(absolute, encoding)? {
        findings.matches.push(path.to_owned());
    }
    findings.files += 1;
    Ok(())
}
