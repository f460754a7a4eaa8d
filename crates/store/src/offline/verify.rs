//! Offline verification of a store's integrity.
//!
//! Everything is read, nothing is written, and the node must not be running.
//! Memory is bounded by caches, whatever the store's size: streams and indexes
//! are followed through their lists on disk, never collected.
//!
//! Five passes, which together leave nothing out:
//!
//! - [`lists`]: every head can be read and its runs number its entries densely
//!   and at ascending positions; no run belongs to no list.
//! - [`events`]: every record is intact, at its position, and has an entry at the right place in
//!   its stream and in each index that it belongs to; the chain hash is computed again.
//!   Each of its tags has a key, and there are no other keys ([`tags`]). A timer has its key too.
//! - [`skips`]: readers skip only stubs.
//! - [`views`]: every view of a projection is intact, and belongs to a generation whose checkpoint
//!   is not before it.
//! - [`view_indexes`]: the index entries of projections are exactly those that the states call for.
//!
//! A list that is dense, has as many entries as records point into it, and each
//! of these at its own number, holds exactly those records. So the passes need
//! not follow the entries back to the records.

mod events;
mod lists;
mod skips;
mod tags;
mod view_indexes;
mod views;

use std::fmt::Display;
use std::io;
use std::path::Path;

use annals_core::{Position, Timestamp};

use crate::disk::database::Database;
use crate::disk::directory::Directory;
use crate::error::Error;
use crate::format::applied_state::{AppliedState, Mark, Totals};
use crate::format::chain::ChainHash;
use crate::format::keys::Column;
use crate::format::record::Record;
use crate::state::{self, READAHEAD};
use crate::store::open;

/// Receives the events and the progress of a verification.
pub trait Audience {
    /// An intact event. Each once, in the order of positions.
    ///
    /// # Errors
    /// Ends the verification.
    fn event(&mut self, record: &Record) -> io::Result<()>;

    /// Reports the progress of a task. Called often.
    fn progress(&mut self, task: &'static str, done: u64, of: u64);
}

/// The problems that a verification found.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problems {
    /// The first distinct messages, at most [`Problems::TOLD_MAX`].
    pub told: Vec<String>,
    /// The total number of problems, including those without a message.
    pub count: u64,
}

impl Problems {
    /// The maximum number of messages. One damaged block can cause thousands of problems.
    pub const TOLD_MAX: usize = 100;

    /// Adds a problem. A duplicate message is counted but not listed again, because one unreadable
    /// block fails many reads.
    pub fn add(&mut self, problem: impl Display) {
        self.count += 1;
        let problem = problem.to_string();
        if self.told.len() < Self::TOLD_MAX && !self.told.contains(&problem) {
            self.told.push(problem);
        }
    }

    /// True if there is none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Adds an error with its causes.
    pub fn add_error(&mut self, attempted: impl Display, error: &dyn std::error::Error) {
        self.add(format!("{attempted}: {}", with_causes(error)));
    }

    fn add_failure(&mut self, error: &Error) {
        self.add(with_causes(error));
    }
}

fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}

/// A summary of a store, as far as it could be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifyReport {
    /// Its place in the replicated log; `None` before the first entry.
    pub mark: Option<Mark>,
    /// The position of the latest event.
    pub tail: Position,
    /// The chain hash there, as stored.
    pub chain: ChainHash,
    /// When the latest event was created.
    pub newest_time: Timestamp,
    /// Streams that have or had events.
    pub streams: u64,
}

impl VerifyReport {
    fn of(applied: &AppliedState, streams: u64) -> Self {
        let Totals {
            tail,
            newest_time,
            chain,
            ..
        } = applied.totals;
        VerifyReport {
            mark: applied.mark.clone(),
            tail,
            chain,
            newest_time,
            streams,
        }
    }
}

/// Verifies everything in the current state of a data directory. Adds what is wrong to `problems`.
///
/// # Errors
/// Only errors from `audience`. An unreadable store is reported in `problems` instead.
pub fn verify(
    data: &Path,
    problems: &mut Problems,
    audience: &mut dyn Audience,
) -> io::Result<VerifyReport> {
    let nothing = VerifyReport::of(&AppliedState::new(), 0);
    let directory = Directory::existing(data);
    let Some(database) = open_current(&directory, problems) else {
        return Ok(nothing);
    };
    // Nothing else can be interpreted in a state of another format.
    let format = state::read_format(&database);
    if let Ok(Some(found)) = format
        && found != state::FORMAT
    {
        problems.add(format!(
            "the state has format {found}, but this release reads format {}",
            state::FORMAT
        ));
        return Ok(nothing);
    }

    let applied = match state::read_applied_state(&database) {
        Ok(applied) => applied,
        Err(error) => {
            problems.add_failure(&error);
            return Ok(nothing);
        }
    };
    // Only a state to which nothing was ever applied may have no pointer.
    if applied.mark.is_some() && !directory.pointer().exists() {
        problems.add(pointer_is_missing(&directory));
    }
    match format {
        Ok(Some(_)) => {}
        // A start that was cut short before anything was applied.
        Ok(None) if applied.mark.is_none() => return Ok(nothing),
        Ok(None) => problems.add("the state has no format version"),
        Err(error) => problems.add_failure(&error),
    }
    let lists = lists::verify(&database, &applied.totals, problems, audience);
    events::verify(&database, &applied.totals, &lists, problems, audience)?;
    skips::verify(&database, applied.totals.tail, problems);
    views::verify(&database, &applied, problems, audience);
    view_indexes::verify(&database, problems, audience);
    Ok(VerifyReport::of(&applied, lists.streams))
}

/// The database of the current state. `None` if there is none, which is a problem unless nothing
/// was ever written.
fn open_current(directory: &Directory, problems: &mut Problems) -> Option<Database> {
    let named = match directory.current() {
        Ok(named) => named,
        Err(error) => {
            problems.add_error("cannot determine the current state", &error);
            return None;
        }
    };
    let path = match (named, directory.states()) {
        (Some(number), _) => directory.state(number),
        (None, Ok(states)) => match states.as_slice() {
            [] => return None,
            [open::FIRST] => directory.state(open::FIRST),
            _ => {
                problems.add(pointer_is_missing(directory));
                return None;
            }
        },
        (None, Err(failed)) => {
            problems.add_error(
                "cannot list the states",
                &crate::error::OpenError::from(failed),
            );
            return None;
        }
    };
    if !path.is_dir() {
        problems.add(format!("the current state {} is missing", path.display()));
        return None;
    }
    match Database::open_read_only(&path) {
        Ok(database) => Some(database),
        Err(error) => {
            problems.add_error(
                format!("cannot open the state in {}", path.display()),
                &error,
            );
            None
        }
    }
}

fn pointer_is_missing(directory: &Directory) -> String {
    format!(
        "{} is missing: cannot determine the current state",
        directory.pointer().display()
    )
}

/// The number of keys in a column. `None` after a problem.
fn count(database: &Database, column: Column, problems: &mut Problems) -> Option<u64> {
    let mut items = database.scan(column, &[], &END, READAHEAD);
    items.seek_to_first();
    let mut count = 0;
    while items.valid() {
        count += 1;
        items.next();
    }
    match items.status() {
        Ok(()) => Some(count),
        Err(error) => {
            problems.add_error(format!("cannot read the column {}", column.name()), &error);
            None
        }
    }
}

/// A key after every other key.
const END: [u8; 17] = [0xff; 17];
