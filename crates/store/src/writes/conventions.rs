//! The naming conventions that are in force ([`annals_core::conventions`]).
//!
//! The rule for categories is in a register. The keys are read from the event that the register names,
//! which is never reclaimed. Readers of records do not need the correlation key, because each record that
//! may use it names it.

use annals_core::conventions::{self, Conventions, InForce};
use annals_core::{Event, Position, Revision, metadata};

use crate::error::Error;
use crate::format::keys::Key;
use crate::format::record::{Corruption, Record};
use crate::writes::effects::Effects;

/// The conventions that `apply` has parsed last, with the position of their event.
#[derive(Default)]
pub(crate) struct ConventionsCache(Option<(Position, Conventions)>);

impl ConventionsCache {
    /// Returns the key that the record of a new event must name: the custom correlation key of the log,
    /// if there is one and the event's metadata may have it.
    #[inline]
    pub(crate) fn correlation_key_for(
        &mut self,
        effects: &Effects<'_>,
        event: &Event,
    ) -> Result<Option<&str>, Error> {
        let Some(at) = effects.conventions_position() else {
            return Ok(None);
        };
        let key = self.get(effects, at)?.custom_correlation_key();
        Ok(key.filter(|key| metadata::may_have_key(event.metadata(), key)))
    }

    fn get(&mut self, effects: &Effects<'_>, at: Position) -> Result<&Conventions, Error> {
        if self.0.as_ref().is_none_or(|(cached, _)| *cached != at) {
            self.0 = Some((at, parse_stored(&effects.record(at)?)?));
        }
        let (_, conventions) = self.0.as_ref().expect("filled above");
        Ok(conventions)
    }
}

/// Returns the new value of the register, if a record sets the conventions.
pub(crate) fn set_by(record: &Record) -> Result<Option<InForce>, Error> {
    let is_document = record.stream_slice() == conventions::STREAM.as_bytes()
        && record.revision() != Revision::TOMBSTONE;
    if !is_document {
        return Ok(None);
    }
    Ok(Some(InForce {
        position: record.position(),
        category: parse_stored(record)?.category(),
    }))
}

/// Parses a document that `apply` has accepted. Falling back to the defaults would build other indexes.
pub(crate) fn parse_stored(record: &Record) -> Result<Conventions, Error> {
    conventions::parse(record.data_slice()).map_err(|_| Error::Corrupt {
        key: Key::Record(record.position()),
        source: Corruption::Invalid("it does not have valid naming conventions"),
    })
}
