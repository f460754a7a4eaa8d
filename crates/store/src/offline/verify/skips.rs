//! The skip maps: they contain no event that has its content. A stub that they lack is no problem.

use std::ops::Range;

use annals_core::Position;

use super::{END, Problems};
use crate::disk::database::{Database, Reach, reading};
use crate::disk::runs::{Direction, Entries, Runs};
use crate::disk::skip_map::{LEVELS, MapId, WORD_BITS, decode_word, numbers_per_bit};
use crate::error::Error;
use crate::format::keys::{self, Column, Key};
use crate::format::record::{Corruption, Header};
use crate::state::READAHEAD;

/// Verifies every word of every map.
pub(super) fn verify(database: &Database, tail: Position, problems: &mut Problems) {
    let mut words = database.scan(Column::Skips, &[], &END, READAHEAD);
    words.seek_to_first();
    while let Some((key, value)) = words.item() {
        match Key::decode(Column::Skips, key) {
            Some(key) => match whole_event_in_word(database, tail, &key, value) {
                Ok(None) => {}
                Ok(Some(at)) => problems.add(format!(
                    "{key} hides the event at position {at}, which was not reclaimed"
                )),
                Err(error) => problems.add_failure(&error),
            },
            None => problems.add(format!("the key {key:?} of a skip map is malformed")),
        }
        words.next();
    }
    if let Err(error) = words.status() {
        problems.add_failure(&reading(error));
    }
}

/// Returns the first event that a word contains and that is not a stub.
fn whole_event_in_word(
    database: &Database,
    tail: Position,
    key: &Key,
    value: &[u8],
) -> Result<Option<Position>, Error> {
    let corrupt = |source| Error::corrupt(key.clone(), source);
    let invalid = || corrupt(Corruption::Invalid("it extends beyond its list"));
    let Key::Skips(id, level, number) = key else {
        unreachable!("the key is of the column of skip maps");
    };
    let id = MapId::decode(id).ok_or_else(invalid)?;
    let word = decode_word(value).map_err(corrupt)?;
    if *level >= LEVELS || *number > tail.get() {
        return Err(invalid());
    }

    let size = numbers_per_bit(*level);
    for bit in (0..WORD_BITS).filter(|bit| (word >> *bit) & 1 == 1) {
        let start = (number * WORD_BITS + bit).saturating_mul(size);
        let end = start.saturating_add(size);
        // No list is longer than the log.
        if start == 0 || end > tail.next().get() {
            return Err(invalid());
        }
        if let Some(at) = whole_event_in_range(database, &id, start..end)? {
            return Ok(Some(at));
        }
    }
    Ok(None)
}

/// Returns the first event with one of these numbers that is not a stub.
fn whole_event_in_range(
    database: &Database,
    id: &MapId,
    numbers: Range<u64>,
) -> Result<Option<Position>, Error> {
    match id {
        MapId::Log => Ok(numbers
            .map(Position::new)
            .find(|at| is_whole(database, *at))),
        MapId::List(list) => {
            let memory = Runs {
                newest: Vec::new(),
                known: None,
            };
            let entries = Entries::new(
                database,
                *list,
                memory,
                numbers.start,
                numbers.end - 1,
                Direction::Forward,
                Reach::Disk,
            );
            for entry in entries {
                let (_, at) = entry?;
                if is_whole(database, at) {
                    return Ok(Some(at));
                }
            }
            Ok(None)
        }
        MapId::Tag(tag) => {
            let from = keys::tagged(tag.as_bytes(), Position::new(numbers.start));
            let to = keys::tagged(tag.as_bytes(), Position::new(numbers.end));
            let mut entries = database.stretch(Column::Tags, &from, &to, Reach::Disk);
            entries.seek_to_first();
            while let Some(key) = entries.key() {
                if let Some(at) = keys::tagged_position(key, tag.as_bytes())
                    && is_whole(database, at)
                {
                    return Ok(Some(at));
                }
                entries.next();
            }
            entries.status().map_err(reading)?;
            Ok(None)
        }
    }
}

/// True if the record at a position has its content. The pass over the events reports an unreadable one.
fn is_whole(database: &Database, at: Position) -> bool {
    let Ok(Some(bytes)) = database.get(Column::Records, &keys::number(at.get())) else {
        return false;
    };
    Header::read(&bytes).is_ok_and(|header| !header.is_reclaimed)
}
