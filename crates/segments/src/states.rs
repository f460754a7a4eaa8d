//! The states of projections in a backup.
//!
//! States cannot be recomputed from events that were deleted, truncated or expired. So every
//! backup has the registry and all views as of its last event.
//!
//! A file is a zstd stream of `ANNSTA` 0 1, then pairs of a key and a value, each after its length
//! (u32, little-endian). The first pair of the first file is the encoded registry, with an empty
//! key. All others are views as the store has them, each with its own checksum.

use std::io::{self, Write};

use annals_core::projection::Registry;
use bytes::{Buf, Bytes};

use crate::archive::StatePoint;
use crate::error::Error;
use crate::frames::LEVEL;
use crate::manifest::{Manifest, StateFile};
use crate::place::{Place, fetch_file};
use crate::segment::{SEGMENT_BYTES, sha256};

const MAGIC: [u8; 8] = *b"ANNSTA\0\x01";

/// The most bytes in a file before compression: it ends with the pair that fills it, and that came
/// in one message.
const PLAIN_BYTES_MAX: u64 = SEGMENT_BYTES + 64 * 1024 * 1024;

/// Writes the states of one backup. One file is in memory at a time.
pub struct StateWriter<'a> {
    place: &'a Place,
    /// The id of the backup.
    backup: String,
    /// Set if the files are for an archive, where their names replace the manifest.
    point: Option<StatePoint>,
    /// The content of the next file, not compressed yet.
    plain: Vec<u8>,
    files: Vec<StateFile>,
}

impl<'a> StateWriter<'a> {
    /// Starts with the encoded registry.
    pub fn new(place: &'a Place, backup: &str, registry: &[u8]) -> StateWriter<'a> {
        let mut writer = StateWriter {
            place,
            backup: backup.to_owned(),
            point: None,
            plain: MAGIC.to_vec(),
            files: Vec::new(),
        };
        writer.push(&[], registry);
        writer
    }

    /// Names the files as those of this copy in an archive.
    pub fn in_archive(self, point: StatePoint) -> StateWriter<'a> {
        StateWriter {
            point: Some(point),
            ..self
        }
    }

    /// Verifies a view and adds it.
    ///
    /// # Errors
    /// The view is damaged, or a file cannot be written.
    pub async fn add(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        verify_view("the received data", key, value)?;
        if self.plain.len() as u64 >= SEGMENT_BYTES {
            self.write_file(false).await?;
        }
        self.push(key, value);
        Ok(())
    }

    /// Writes the last file. Returns all files, which are durable.
    ///
    /// # Errors
    /// The file cannot be written.
    pub async fn finish(mut self) -> Result<Vec<StateFile>, Error> {
        self.write_file(true).await?;
        Ok(self.files)
    }

    fn push(&mut self, key: &[u8], value: &[u8]) {
        for part in [key, value] {
            let length =
                u32::try_from(part.len()).expect("it came in one message of far less than 4 GiB");
            self.plain.extend_from_slice(&length.to_le_bytes());
            self.plain.extend_from_slice(part);
        }
    }

    async fn write_file(&mut self, is_last: bool) -> Result<(), Error> {
        let plain = std::mem::replace(&mut self.plain, MAGIC.to_vec());
        let plain_bytes = plain.len() as u64;
        let compressing = tokio::task::spawn_blocking(move || {
            compress(&plain).map(|compressed| (sha256(&compressed), compressed))
        });
        let compressed = compressing.await.map_err(|_| Error::Cancelled)?;
        let (checksum, compressed) =
            compressed.map_err(|error| Error::place("compress", "states of projections", error))?;

        let index = self.files.len();
        let file = match &self.point {
            Some(point) => point.file_name(index, is_last, plain_bytes, &checksum),
            // Two runs may resume the same backup. With the checksum in the name, neither overwrites
            // the other's file.
            None => format!("states-{index:06}-{}.zst", &checksum[..16]),
        };
        let file_bytes = compressed.len() as u64;
        self.place
            .put(&format!("{}/{file}", self.backup), compressed.into())
            .await?;
        self.files.push(StateFile {
            file,
            plain_bytes,
            file_bytes,
            sha256: checksum,
        });
        Ok(())
    }
}

fn compress(plain: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = zstd::Encoder::new(Vec::new(), LEVEL)?;
    encoder.include_checksum(true)?;
    encoder.write_all(plain)?;
    encoder.finish()
}

fn verify_view(file: &str, key: &[u8], value: &[u8]) -> Result<(), Error> {
    let verified = annals_store::views::verify_stored(key, value);
    verified.map_err(|damage| {
        Error::damaged(
            file,
            format!("the state of a projection is corrupt: {damage}"),
        )
    })
}

/// The content of one file of states.
#[derive(Debug)]
pub struct SavedStates {
    /// The registry, in the first file of a backup only.
    pub registry: Option<Registry>,
    /// Keys and values of views.
    pub views: Vec<(Bytes, Bytes)>,
}

/// Reads and verifies the file with this index among [`Manifest::states`].
///
/// # Errors
/// It is missing or damaged, or the place cannot be read.
pub async fn read(place: &Place, manifest: &Manifest, index: usize) -> Result<SavedStates, Error> {
    let entry = manifest.states[index].clone();
    let file = fetch_file(place, manifest, &entry.file, entry.file_bytes).await?;
    let decoded = tokio::task::spawn_blocking(move || decode(&entry, &file, index == 0));
    decoded.await.map_err(|_| Error::Cancelled)?
}

fn decode(entry: &StateFile, file: &[u8], has_registry: bool) -> Result<SavedStates, Error> {
    let damaged = |why: &str| Error::damaged(&entry.file, why);
    if sha256(file) != entry.sha256 {
        return Err(damaged("it does not match its checksum"));
    }

    // Allocate no more than the size in the manifest, or than a writer puts into one file.
    let capacity =
        usize::try_from(entry.plain_bytes.min(PLAIN_BYTES_MAX)).expect("some hundred megabytes");
    let plain =
        zstd::bulk::decompress(file, capacity).map_err(|error| damaged(&error.to_string()))?;
    if plain.len() as u64 != entry.plain_bytes || !plain.starts_with(&MAGIC) {
        return Err(damaged(
            "it is not a file of projection states, or was written by a newer release",
        ));
    }

    let mut rest = Bytes::from(plain).slice(MAGIC.len()..);
    let mut saved = SavedStates {
        registry: None,
        views: Vec::new(),
    };
    if has_registry {
        let (_, registry) = take_pair(&mut rest).ok_or_else(|| damaged("it has no registry"))?;
        saved.registry =
            Some(Registry::decode(registry).map_err(|error| damaged(&error.to_string()))?);
    }
    while !rest.is_empty() {
        let (key, value) = take_pair(&mut rest).ok_or_else(|| damaged("it ends inside a state"))?;
        verify_view(&entry.file, &key, &value)?;
        saved.views.push((key, value));
    }
    Ok(saved)
}

fn take_pair(rest: &mut Bytes) -> Option<(Bytes, Bytes)> {
    let key = take_part(rest)?;
    let value = take_part(rest)?;
    Some((key, value))
}

fn take_part(rest: &mut Bytes) -> Option<Bytes> {
    let length = rest.try_get_u32_le().ok()? as usize;
    if length > rest.len() {
        None
    } else {
        Some(rest.split_to(length))
    }
}
