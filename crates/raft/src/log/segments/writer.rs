//! Appends frames to the log, and creates, recycles and removes segment files.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::frame;
use super::record::{self, Encoded};
use super::{EntryLocation, Name, Record, SEGMENT_BYTES, Scan, Segments, Values};

/// The largest frame buffer that is kept for the next write. One large append must not hold its
/// memory permanently.
const BUFFER_KEPT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A small frame at the end of a file extends it by this many zero bytes. The next frames fit into
/// that space, so their syncs need not record newly allocated blocks.
const GROW_BYTES: usize = 512 * 1024;

/// Frames of at least this size are not followed by zeros, which would cost more than they save.
const SMALL_BYTES: usize = 64 * 1024;

/// The number of obsolete files that are kept for recycling.
const SPARES: usize = 4;

/// Writes the log. A directory must have no more than one writer.
#[derive(Debug)]
pub(crate) struct Writer {
    directory: PathBuf,
    segments: Arc<Segments>,
    values: Values,
    current: Option<Current>,
    /// Obsolete files, in order. Only the first may be recycled, because the next start reads them
    /// and their numbers must have no gap.
    spares: Vec<(Name, Arc<File>)>,
    /// Segments with a lower number are sealed: they are deleted instead of recycled.
    first_unsealed: u64,
    next_segment: u64,
    next_frame: u64,
    /// The buffer in which a frame is encoded.
    buffer: Vec<u8>,
}

/// The segment that is being written.
#[derive(Debug)]
struct Current {
    name: Name,
    file: Arc<File>,
    /// The offset of the next frame.
    offset: u64,
    /// The file's length.
    len: u64,
}

impl Current {
    /// Extends the file with zeros, block by block. The page cache keeps a single large write as
    /// one page, and some kernels write all of such a page when one block of it changes.
    fn grow(&mut self) -> io::Result<()> {
        for _ in 0..GROW_BYTES / frame::BLOCK {
            self.file.write_all_at(&[0; frame::BLOCK], self.len)?;
            self.len += frame::BLOCK as u64;
        }
        Ok(())
    }
}

impl Writer {
    /// Resumes writing where a scan of this directory ended. Removes the scan's leftovers.
    pub(crate) fn open(directory: &Path, scan: Scan) -> io::Result<Writer> {
        let Scan {
            values,
            index,
            files,
            leftovers,
            offset,
            next_frame,
            ..
        } = scan;
        for leftover in &leftovers {
            fs::remove_file(leftover)?;
        }
        let segments = Segments::open(&files, index, OpenOptions::new().read(true).write(true))?;
        let newest = segments
            .files
            .lock()
            .last_key_value()
            .map(|(_, newest)| newest.clone());
        let current = match newest {
            Some((name, file)) => Some(Current {
                name,
                len: file.metadata()?.len(),
                file,
                offset,
            }),
            None => None,
        };
        let next_segment = current
            .as_ref()
            .map_or(1, |current| current.name.number + 1);
        File::open(directory)?.sync_all()?;
        let mut writer = Writer {
            directory: directory.to_owned(),
            segments: Arc::new(segments),
            values,
            current,
            spares: Vec::new(),
            first_unsealed: 0,
            next_segment,
            next_frame,
            buffer: Vec::new(),
        };
        writer.retire()?;
        Ok(writer)
    }

    /// Returns read access to the files.
    pub(crate) fn segments(&self) -> Arc<Segments> {
        self.segments.clone()
    }

    /// Writes these records as one frame. On return their entries can be read, and they are durable
    /// if `sync` is set.
    ///
    /// After an error the contents of the disk are unknown, so the process must exit.
    pub(crate) fn write(&mut self, records: &[Record], sync: bool) -> io::Result<()> {
        let mut encoded: Vec<Encoded> = records.iter().map(Record::encode).collect();
        let len = frame::len(frame::body_len(&encoded)) as u64;

        // Start a new segment if the frame does not fit. An empty segment takes any frame.
        let needs_segment = self
            .current
            .as_ref()
            .is_none_or(|current| current.offset > 0 && current.offset + len > SEGMENT_BYTES);
        if needs_segment {
            self.start_segment()?;
        }
        let Some(current) = &mut self.current else {
            unreachable!("a segment was open or has just been started")
        };

        // The first frame of a segment starts with the log's metadata.
        let values = if current.offset == 0 {
            self.values.records()
        } else {
            Vec::new()
        };
        encoded.splice(0..0, values.iter().map(Record::encode));
        frame::encode(
            &mut self.buffer,
            &current.name.salt,
            self.next_frame,
            &encoded,
        );

        // Write the frame, preallocate space after it, and sync.
        let end = current.offset + self.buffer.len() as u64;
        current.file.write_all_at(&self.buffer, current.offset)?;
        if end > current.len {
            current.len = end;
            if self.buffer.len() < SMALL_BYTES {
                current.grow()?;
            }
        }
        if self.buffer.capacity() > BUFFER_KEPT_BYTES_MAX {
            self.buffer = Vec::new();
        }
        if sync {
            current.file.sync_data()?;
        }

        // Publish the changes to readers only now that they are in the file.
        let mut at = current.offset as usize + frame::front(frame::body_len(&encoded));
        let mut drops = false;
        {
            let mut index = self.segments.index.lock();
            for (encoded, record) in encoded.iter().zip(values.iter().chain(records)) {
                match encoded.entry {
                    Some(entry) => {
                        let offset = at + record::HEADER;
                        index.push(
                            entry,
                            EntryLocation::new(current.name.number, offset, encoded.payload.len()),
                        );
                    }
                    None => index.follow(record),
                }
                drops |= matches!(
                    record,
                    Record::Truncated(..) | Record::Purged(_) | Record::Emptied(_)
                );
                at += encoded.len();
            }
        }
        for record in records {
            self.values.follow(record);
        }
        current.offset = end;
        self.next_frame += 1;

        // Dropping entries may have made whole files obsolete.
        if drops { self.retire() } else { Ok(()) }
    }

    /// Continues the log in a new file, and returns the number of that segment. All earlier files are
    /// deleted as soon as they are obsolete, so that none of their bytes survives in a recycled file.
    ///
    /// After an error the contents of the disk are unknown, so the process must exit.
    pub(crate) fn seal(&mut self) -> io::Result<u64> {
        self.first_unsealed = self.next_segment;
        if self.current.is_none() {
            return Ok(self.first_unsealed);
        }
        self.retire()?;
        assert!(self.spares.is_empty(), "all spare files are sealed");
        self.start_segment()?;

        // The metadata must be durable in the new file before the old one can be deleted.
        self.write(&[], true)?;
        self.retire()?;
        Ok(self.first_unsealed)
    }

    /// Starts the next segment in a recycled or a new file.
    fn start_segment(&mut self) -> io::Result<()> {
        let name = Name::new(self.next_segment);
        let path = self.directory.join(name.to_string());
        let file = match self.take_spare() {
            Some((old, file)) => {
                fs::rename(self.directory.join(old.to_string()), &path)?;
                // Drop the cached pages; see `Current::grow`. A failure only affects performance.
                let _ = rustix::fs::fadvise(&file, 0, None, rustix::fs::Advice::DontNeed);
                file
            }
            None => Arc::new(
                OpenOptions::new()
                    .read(true)
                    .write(true)
                    .create_new(true)
                    .open(&path)?,
            ),
        };
        // The file's name must be durable before anything in it is acknowledged.
        File::open(&self.directory)?.sync_all()?;
        self.next_segment += 1;
        self.segments
            .files
            .lock()
            .insert(name.number, (name, file.clone()));
        let len = file.metadata()?.len();
        self.current = Some(Current {
            name,
            file,
            offset: 0,
            len,
        });
        Ok(())
    }

    /// Takes the first obsolete file, unless a reader still uses it.
    fn take_spare(&mut self) -> Option<(Name, Arc<File>)> {
        let (_, file) = self.spares.first()?;
        if Arc::strong_count(file) != 1 {
            return None;
        }
        Some(self.spares.remove(0))
    }

    /// Finds the files that have become obsolete, and removes all but [`SPARES`] unsealed ones.
    fn retire(&mut self) -> io::Result<()> {
        let Some(current) = &self.current else {
            return Ok(());
        };
        let needed = self
            .segments
            .index
            .lock()
            .locations
            .front()
            .map_or(current.name.number, |location| location.segment);
        let mut files = self.segments.files.lock();
        while let Some(entry) = files.first_entry().filter(|entry| *entry.key() < needed) {
            self.spares.push(entry.remove());
        }
        drop(files);
        while let Some((oldest, _)) = self.spares.first()
            && (self.spares.len() > SPARES || oldest.number < self.first_unsealed)
        {
            let (name, _) = self.spares.remove(0);
            fs::remove_file(self.directory.join(name.to_string()))?;
        }
        Ok(())
    }
}
