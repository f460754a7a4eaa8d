//! The file of `annals log export --to`.
//!
//! A new file is written as `FILE.partial`, and gets its name when the export has succeeded. So a
//! failed or killed export leaves nothing that looks complete. An existing file is never replaced: a
//! continued export only adds lines to it.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};

/// A file to which an export writes.
#[derive(Debug)]
pub(super) struct ExportFile {
    file: File,
    /// Its name now.
    path: PathBuf,
    /// Its name after the export.
    destination: PathBuf,
}

impl ExportFile {
    /// Creates the file. With `continues`, it may exist, complete or partial, and is appended to.
    ///
    /// # Errors
    /// It cannot be written, it exists without `continues`, or it ends in the middle of a line.
    pub(super) fn open(destination: &Path, continues: bool) -> Result<ExportFile> {
        let mut name = destination.as_os_str().to_owned();
        if !exists(destination) {
            name.push(".partial");
        }
        let path = PathBuf::from(name);
        let failed = format!("cannot write {}", path.display());
        if !continues && exists(&path) {
            bail!("{failed}: it already exists; remove it, or continue with --after-position");
        }

        let file = OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .create_new(!continues)
            .mode(annals_backup::FILE_MODE)
            .open(&path)
            .with_context(|| failed.clone())?;
        if let Some(last) = file.metadata()?.len().checked_sub(1) {
            let mut byte = [0];
            file.read_exact_at(&mut byte, last)?;
            if byte != *b"\n" {
                bail!(
                    "{failed}: its last line is incomplete; remove that line, and continue after the one \
                     before it"
                );
            }
        }
        Ok(ExportFile {
            file,
            path,
            destination: destination.to_owned(),
        })
    }

    /// Returns the open file, to which every write appends.
    pub(super) fn file(&self) -> &File {
        &self.file
    }

    /// Returns the name that the file has until [`ExportFile::complete`] is called.
    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Gives the file its final name. Sync it first.
    ///
    /// # Errors
    /// Another file has taken that name, or the directory cannot be written.
    pub(super) fn complete(&self) -> Result<()> {
        if self.path == self.destination {
            return Ok(());
        }
        let renamed = if exists(&self.destination) {
            Err(io::Error::from(io::ErrorKind::AlreadyExists))
        } else {
            fs::rename(&self.path, &self.destination)
        };
        renamed.with_context(|| {
            format!(
                "cannot rename {} to {}",
                self.path.display(),
                self.destination.display()
            )
        })
    }
}

/// Unlike [`Path::exists`], this is true for a dangling link, which a rename would replace.
fn exists(path: &Path) -> bool {
    path.symlink_metadata().is_ok()
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    fn write(path: &Path, continues: bool, lines: &str) -> Result<ExportFile> {
        let export = ExportFile::open(path, continues)?;
        export.file().write_all(lines.as_bytes())?;
        Ok(export)
    }

    #[test]
    fn a_file_gets_its_name_only_when_it_is_complete() {
        for continues in [false, true] {
            let directory = tempfile::tempdir().expect("a directory");
            let path = directory.path().join("events.ndjson");
            write(&path, continues, "1\n").expect("a new file");
            assert!(!path.exists());
            assert!(write(&path, false, "other\n").is_err());

            for line in ["2\n", "3\n"] {
                let export = write(&path, true, line).expect("it is continued");
                export.complete().expect("it is renamed");
            }
            assert_eq!(fs::read_to_string(&path).expect("readable"), "1\n2\n3\n");
            assert_eq!(fs::read_dir(directory.path()).expect("readable").count(), 1);
        }
    }

    #[test]
    fn an_existing_file_is_neither_replaced_nor_continued_inside_a_line() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("events.ndjson");
        let export = write(&path, false, "new\n").expect("a new file");
        fs::write(&path, "1\n2").expect("written");

        assert!(export.complete().is_err());
        assert!(write(&path, false, "new\n").is_err());
        assert!(write(&path, true, "new\n").is_err());
        assert_eq!(fs::read_to_string(&path).expect("readable"), "1\n2");
    }
}
