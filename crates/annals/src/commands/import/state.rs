//! The `--state` file, from which an import resumes. It lists only what the target has acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use annals_backup::Error;
use annals_backup::import::{Import, Moved};
use annals_backup::owned::{Acknowledged, Owned};
use serde::{Deserialize, Serialize};

use super::arguments::Arguments;
use crate::failure::Failure;

/// The minimum interval between writes of the state file.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The file grows with the number of streams, so the next write also waits this many times as long as the last took.
const PAUSE_FACTOR: u32 = 20;

/// Progress of an import, as stored in the `--state` file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedState {
    /// Source of the events.
    pub(super) source: String,
    /// The flags that select and name the streams.
    pub(super) choice: Choice,
    /// Position or line of the source up to which all events are imported.
    pub(super) after: u64,
    /// Number of events imported so far.
    pub(super) events: u64,
    /// The value of [`Import::moved`].
    pub(super) moved: Moved,
    /// True if a part of the import ran with `--append`.
    #[serde(default)]
    pub(super) appends: bool,
    /// The end of the target's log when the import first started.
    #[serde(default)]
    pub(super) target_start: Option<u64>,
    /// The end of the target's log before the first run that still lacks [`Import::check_other_writers`].
    #[serde(default)]
    pub(super) unchecked_after: Option<u64>,
    /// The value of [`Import::owned`].
    pub(super) owned: Owned,
    /// The latest value of [`Import::acknowledged`], which ties the file to its target.
    pub(super) acknowledged: Option<Acknowledged>,
}

/// The flags that decide which streams an import writes, and under which names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Choice {
    prefixes: BTreeSet<String>,
    system: bool,
    /// The new name of each renamed stream.
    renames: BTreeMap<String, String>,
}

impl Choice {
    fn new(arguments: &Arguments) -> Choice {
        let pairs = arguments
            .rename
            .iter()
            .filter_map(|pair| pair.rsplit_once('='));
        Choice {
            prefixes: arguments.prefix.iter().cloned().collect(),
            system: arguments.system,
            renames: pairs
                .map(|(old, new)| (old.to_owned(), new.to_owned()))
                .collect(),
        }
    }

    fn name_of<'a>(&'a self, stream: &'a str) -> &'a str {
        self.renames.get(stream).map_or(stream, String::as_str)
    }

    /// Checks that these flags continue an import. Only a stream that it has not written yet may get another name.
    fn check_continues(&self, saved: &SavedState) -> Result<(), Failure> {
        let earlier = &saved.choice;
        if self.prefixes != earlier.prefixes || self.system != earlier.system {
            return Err(Failure::usage(
                "--resume needs the same --prefix and --system as the first run, because it skips the events that \
                 this run has passed: repeat those flags, or start another import with a new --state",
            ));
        }
        for stream in self.renames.keys().chain(earlier.renames.keys()) {
            let name = earlier.name_of(stream);
            if self.name_of(stream) != name && saved.owned.includes(name) {
                return Err(Failure::usage(format!(
                    "the stream {stream:?} is already imported in part as {name:?}, and another name would split \
                     it: resume with the same --rename for it as before"
                )));
            }
        }
        Ok(())
    }
}

/// Returns the state from which this run starts, with the flags of this run.
pub(super) fn load_state(arguments: &Arguments, source: &str) -> Result<SavedState, Failure> {
    let state = read_state(arguments, source)?;
    let choice = Choice::new(arguments);
    if state.after > 0 {
        choice.check_continues(&state)?;
    }
    Ok(SavedState { choice, ..state })
}

fn read_state(arguments: &Arguments, source: &str) -> Result<SavedState, Failure> {
    let Some(path) = &arguments.state else {
        return Ok(SavedState::default());
    };
    let text = match fs::read_to_string(path) {
        Ok(text) if arguments.resume => text,
        Ok(_) => {
            return Err(Failure::usage(format!(
                "{} contains the state of an earlier import: continue with --resume, or remove it",
                path.display()
            )));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && arguments.resume => {
            return Err(Failure::usage(format!(
                "{} does not exist, so there is no import to resume: correct the path, or omit --resume to start \
                 from the beginning",
                path.display()
            )));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(SavedState::default()),
        Err(error) => return Err(error.into()),
    };
    let state: SavedState = annals_json::from_str(&text).map_err(|error| {
        Failure::usage(format!(
            "{} does not contain the state of an import: {error}",
            path.display()
        ))
    })?;
    if state.source != source {
        return Err(Failure::usage(format!(
            "{} is the state of an import from {}, not from {source}",
            path.display(),
            state.source
        )));
    }
    Ok(state)
}

/// Saves the progress of an import.
pub(super) struct StateWriter {
    pub(super) path: Option<PathBuf>,
    pub(super) state: SavedState,
    /// The time of the next write.
    pub(super) due: Instant,
}

impl StateWriter {
    pub(super) fn record(
        &mut self,
        import: &Import<'_>,
        events: u64,
        place: u64,
    ) -> Result<(), Error> {
        self.state.events = events;
        self.state.after = place;
        let begun = Instant::now();
        if begun >= self.due {
            self.write(import)
                .map_err(|error| Error::Invalid(format!("cannot write the state file: {error}")))?;
            self.due = Instant::now() + SAVE_INTERVAL.max(begun.elapsed() * PAUSE_FACTOR);
        }
        Ok(())
    }

    pub(super) fn write(&mut self, import: &Import<'_>) -> io::Result<()> {
        let Some(path) = &self.path else {
            return Ok(());
        };
        self.state.moved.clone_from(import.moved());
        self.state.owned.clone_from(import.owned());
        if let Some(acknowledged) = import.acknowledged() {
            self.state.acknowledged = Some(acknowledged.clone());
        }
        let temporary = path.with_extension("tmp");
        let mut file = File::create(&temporary)?;
        file.write_all(&serde_json::to_vec(&self.state)?)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    }
}
