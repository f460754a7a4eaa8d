//! Temporary files in a directory. They make a write atomic, and they fence a worker that was replaced.
//!
//! A file system has no conditional write. Instead, a worker creates an empty [`StagedFile`] with a unique name, then
//! confirms that it owns the connector, and only then fills the file and gives it its final name. A successor claims
//! the connector before it calls [`sweep`]. So either the confirmation fails, or the sweep finds the staged file. A
//! worker that resumes after the sweep writes to a file without a name, and can neither link nor rename it.
//!
//! Every function here blocks.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use uuid::Uuid;

/// A temporary file beside its destination, named `DESTINATION#DIGITS`. The listings of `object_store` omit such
/// names. It is removed when it is dropped.
pub(super) struct StagedFile {
    file: File,
    path: PathBuf,
    destination: PathBuf,
}

impl StagedFile {
    /// Creates an empty file, and its directory if that is missing.
    pub(super) fn new(destination: &Path) -> io::Result<Self> {
        let day = parent(destination);
        fs::create_dir_all(day)?;
        sync(parent(day))?;

        let mut path = destination.as_os_str().to_owned();
        path.push(format!("#{}", Uuid::new_v4().as_u128()));
        Ok(StagedFile {
            file: File::create_new(&path)?,
            path: path.into(),
            destination: destination.to_owned(),
        })
    }

    /// Creates the destination atomically and durably. Returns false if its name is taken.
    pub(super) fn create(mut self, bytes: &[u8]) -> io::Result<bool> {
        self.fill(bytes)?;
        match fs::hard_link(&self.path, &self.destination) {
            Ok(()) => sync(parent(&self.destination)).map(|()| true),
            Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Replaces the destination atomically and durably, and keeps its permissions.
    pub(super) fn replace(mut self, bytes: &[u8]) -> io::Result<()> {
        // Replacing a symbolic link would leave the content in the file to which it points.
        let former = fs::symlink_metadata(&self.destination)?;
        if !former.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        self.file.set_permissions(former.permissions())?;

        self.fill(bytes)?;
        fs::rename(&self.path, &self.destination)?;
        sync(parent(&self.destination))
    }

    fn fill(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.file.sync_all()
    }
}

impl Drop for StagedFile {
    fn drop(&mut self) {
        // If this fails, the file was renamed or swept, or the next erasure that concerns it sweeps it.
        let _ = fs::remove_file(&self.path);
    }
}

/// Removes the staged files of all workers from a directory, durably.
pub(super) fn sweep(directory: &Path) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if is_staged(&entry.file_name().to_string_lossy())
            && let Err(error) = fs::remove_file(entry.path())
            && error.kind() != ErrorKind::NotFound
        {
            return Err(error);
        }
    }

    // This also completes the replacement by a worker that was killed between its rename and its sync.
    sync(directory)
}

fn is_staged(name: &str) -> bool {
    name.split_once('#').is_some_and(|(_, suffix)| {
        !suffix.is_empty() && suffix.bytes().all(|byte| byte.is_ascii_digit())
    })
}

fn parent(path: &Path) -> &Path {
    path.parent()
        .expect("a file is in the directory of a day, below the root")
}

fn sync(directory: &Path) -> io::Result<()> {
    File::open(directory)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_that_resumes_after_a_sweep_leaves_nothing() {
        let directory = tempfile::tempdir().expect("a directory");
        let day = directory.path().join("day");
        let existing = day.join("1");
        let stage = |path: &Path| StagedFile::new(path).expect("it is staged");
        assert!(stage(&existing).create(b"first").expect("it is written"));
        assert!(!stage(&existing).create(b"second").expect("it is rejected"));

        let stale_rewrite = stage(&existing);
        let stale_file = stage(&day.join("2"));
        sweep(&day).expect("it is swept");
        stage(&existing).replace(b"erased").expect("it is replaced");

        assert!(stale_rewrite.replace(b"content").is_err());
        assert!(stale_file.create(b"content").is_err());
        assert_eq!(fs::read(&existing).expect("it exists"), b"erased");
        assert_eq!(fs::read_dir(&day).expect("it exists").count(), 1);
    }

    #[test]
    fn a_symbolic_link_is_not_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let link = directory.path().join("day/1");
        let staged = StagedFile::new(&link).expect("it is staged");
        fs::write(directory.path().join("elsewhere"), "content").expect("it is written");
        std::os::unix::fs::symlink("../elsewhere", &link).expect("it is linked");
        assert!(staged.replace(b"erased").is_err());
    }
}
