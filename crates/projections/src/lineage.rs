//! Limits on the events that projections write in reaction to each other.
//!
//! A projection can read what it, or another projection, has written. Without limits, one appended
//! event could then fill the disk. Every event that a projection writes therefore carries its
//! [`Lineage`] in its metadata: `$origin`, the position of the appended event that started the chain, and
//! `$via`, the projections that the chain has passed. Each runner keeps a [`Ledger`] of what it has
//! written for each origin.
//!
//! # Invariants
//! - A chain has at most [`CHAIN_MAX`] events. This follows from the metadata alone, so it survives
//!   restarts.
//! - For one origin, a projection writes at most [`INDIRECT_MAX`] in reaction to events of projections,
//!   and at most [`LOOP_MAX`] once the chain keeps returning to it. The ledger counts real writes, so it
//!   makes no difference whether one handler emits many events or many projections emit one each.
//! - A script that starts on a long history loops for all origins at once, and each would use its whole
//!   quota. So loops that widen also share one quota, [`WIDE_LOOPS_MAX`], until the projection catches up.
//! - Only the metadata of events that a projection wrote counts. The log marks those.
//! - The ledger is in memory. A runner that starts again grants each origin a new quota.
//! - Reactions to appended events are not counted here. The engine limits those for each event.

use std::collections::HashMap;
use std::fmt::{self, Write as _};

use annals_core::projection::Id;
use annals_core::system_streams::metadata_keys::{DEAD_LETTER, ORIGIN, VIA};
use annals_projector::messages::Event;
use bytes::Bytes;
use serde::Deserializer as _;
use serde::de::{Error as _, IgnoredAny, MapAccess, Visitor};

/// The maximum length of a chain in which projections write each event in reaction to the previous one.
/// Limit (projections): the event fails.
const CHAIN_MAX: usize = 100;

/// The events that a projection may emit for one appended event, in reaction to events of projections.
/// Large enough for a later stage of a pipeline to emit several events for each of the 10,000 that one
/// handler may.
/// Limit (projections): the event fails.
const INDIRECT_MAX: Volume = Volume {
    events: 50_000,
    bytes: 64 << 20,
};

/// The events of any kind that a projection may write for one appended event, in a loop. Large enough for a
/// chain of [`CHAIN_MAX`] with some side effects in each round.
/// Limit (projections): the event fails.
const LOOP_MAX: Volume = Volume {
    events: 1_000,
    bytes: 16 << 20,
};

/// The events that a projection may write in loops that fan out, for all origins together, without catching
/// up.
/// Limit (projections): the event fails.
const WIDE_LOOPS_MAX: Volume = Volume {
    events: 20_000,
    bytes: 256 << 20,
};

/// A loop is wide once it has written more than this many events for each round.
const NARROW_EVENTS_PER_ROUND: u64 = 10;

/// A chain is a loop once it has passed the same projection this often. A script that splits an event
/// and then handles the parts stays below it.
const LOOP_VISITS: usize = 3;

/// Origins in a ledger, at about 50 bytes each. Beyond it, the half that has written least is dropped.
const ORIGINS_MAX: usize = 50_000;

/// An amount of written events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Volume {
    /// The number of events.
    events: u64,
    /// The total size of their types, data and metadata.
    bytes: u64,
}

impl Volume {
    /// Adds one event. Returns false if the sum exceeds the limit.
    fn add_within(&mut self, bytes: usize, limit: Volume) -> bool {
        self.events += 1;
        self.bytes += bytes as u64;
        self.events <= limit.events && self.bytes <= limit.bytes
    }
}

/// The chain of causes that has led to an event.
#[derive(Clone, Debug)]
pub(crate) struct Lineage {
    /// The position of the appended event at the start of the chain.
    origin: u64,
    /// The ids of the projections that wrote the events of the chain, oldest first. Empty for an
    /// appended event.
    via: Vec<u32>,
    /// True if the event is a link in a `-failed` stream.
    pub(crate) is_dead_letter: bool,
}

impl Lineage {
    /// Returns the lineage of an event that starts a chain.
    pub(crate) fn starting_at(origin: u64) -> Lineage {
        Lineage {
            origin,
            via: Vec::new(),
            is_dead_letter: false,
        }
    }

    /// Returns the lineage of a source event. If the event came through a link, the link counts.
    pub(crate) fn of(event: &Event) -> Lineage {
        // Applications often copy metadata from the event that they react to, and anybody can forge it.
        if !event.is_projected {
            return Lineage::starting_at(event.position);
        }
        let metadata = event.link_metadata.as_ref().unwrap_or(&event.metadata);
        match Lineage::parse(metadata) {
            Some(mut lineage) => {
                lineage.via.truncate(CHAIN_MAX);
                lineage
            }
            None => Lineage::starting_at(event.position),
        }
    }

    /// Reads `$origin`, `$via` and `$deadLetter` from the start of an event's metadata.
    ///
    /// The server writes its keys before those of the script, and nothing after them is read. So a script cannot
    /// hide its lineage, whatever it makes the engine write: repeated keys, or text that no parser accepts.
    fn parse(metadata: &[u8]) -> Option<Lineage> {
        let mut lineage = None;
        // The parser fails if it is stopped before the end of the object. That does not affect what was read.
        let _ = annals_json::Parser::of_bytes(metadata)
            .document()
            .deserialize_map(LineageVisitor(&mut lineage));
        lineage
    }

    /// True if the chain has passed this projection before.
    pub(crate) fn has_passed(&self, projection: Id) -> bool {
        self.via.contains(&projection.get())
    }

    /// Returns the projections that the chain has passed, oldest first, with repetitions.
    pub(crate) fn projections(&self) -> impl Iterator<Item = Id> {
        self.via.iter().copied().map(Id::new)
    }

    /// Returns a JSON object with only the lineage from the metadata of an event that a projection writes.
    pub(crate) fn fields_in(metadata: &[u8]) -> Bytes {
        let Some(Lineage { origin, via, .. }) = Lineage::parse(metadata) else {
            return Bytes::new();
        };
        serde_json::json!({ ORIGIN: origin, VIA: via })
            .to_string()
            .into()
    }

    /// Returns the JSON members, without braces, for an event that `writer` writes in reaction to this one.
    pub(crate) fn next_fields(&self, writer: Id) -> String {
        let mut fields = format!(r#""{ORIGIN}":{},"{VIA}":["#, self.origin);
        for id in &self.via {
            write!(fields, "{id},").expect("writing to a string cannot fail");
        }
        write!(fields, "{writer}]").expect("writing to a string cannot fail");
        fields
    }
}

/// Stores the lineage as soon as its keys have been read.
struct LineageVisitor<'a>(&'a mut Option<Lineage>);

impl<'de> Visitor<'de> for LineageVisitor<'_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object with $origin and $via")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let mut origin = None;
        let mut via = None;
        let mut is_dead_letter = false;
        while origin.is_none() || via.is_none() {
            let key: String = members
                .next_key()?
                .ok_or_else(|| A::Error::missing_field(VIA))?;
            match key.as_str() {
                ORIGIN => origin = Some(members.next_value()?),
                VIA => via = Some(members.next_value()?),
                DEAD_LETTER => is_dead_letter = members.next_value()?,
                _ => {
                    members.next_value::<IgnoredAny>()?;
                }
            }
        }

        let (origin, via) = origin.zip(via).expect("the loop ends when both were read");
        *self.0 = Some(Lineage {
            origin,
            via,
            is_dead_letter,
        });
        Ok(())
    }
}

/// The reason for which a projection writes an event.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum WriteKind {
    /// The script has emitted or linked it.
    Emitted,
    /// A result, a new partition or a dead letter. One cause has at most one of each, so these can
    /// multiply only in a loop.
    Bookkeeping,
}

/// A write that exceeds a limit. The event that causes it fails.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Runaway {
    #[error("feedback loop: {CHAIN_MAX} events in a row were caused by projections")]
    Chain,
    #[error(
        "feedback loop: the event at position {origin} has made it write more than {} events or {} MiB in a loop",
        LOOP_MAX.events,
        LOOP_MAX.bytes >> 20
    )]
    Loop { origin: u64 },
    #[error(
        "feedback loop: it has written more than {} events or {} MiB in loops that fan out",
        WIDE_LOOPS_MAX.events,
        WIDE_LOOPS_MAX.bytes >> 20
    )]
    WideLoops,
    #[error(
        "feedback loop or excessive fan-out: the event at position {origin} has made it emit more than {} \
         events or {} MiB in reaction to events of projections",
        INDIRECT_MAX.events,
        INDIRECT_MAX.bytes >> 20
    )]
    Indirect { origin: u64 },
}

/// The writes of one projection for one origin. Ordered by how close they are to a runaway.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct OriginUsage {
    in_loop: Volume,
    indirect: Volume,
}

/// The committed writes of one projection, by origin.
#[derive(Default)]
pub(crate) struct Ledger {
    origins: HashMap<u64, OriginUsage>,
    /// The writes in wide loops since the projection last caught up.
    wide_loops: Volume,
}

/// The totals that a ledger will have if a step is committed, for the origins that the step touches.
#[derive(Default)]
pub(crate) struct Charges {
    origins: HashMap<u64, OriginUsage>,
    /// `None` if the step writes nothing in a wide loop.
    wide_loops: Option<Volume>,
}

impl Ledger {
    /// Adds to `charges` one event of this size, which `writer` wants to write in reaction to `cause`.
    ///
    /// # Errors
    /// [`Runaway`]: the event must not be written.
    pub(crate) fn charge(
        &self,
        charges: &mut Charges,
        writer: Id,
        cause: &Lineage,
        kind: WriteKind,
        bytes: usize,
    ) -> Result<(), Runaway> {
        if cause.via.len() >= CHAIN_MAX {
            return Err(Runaway::Chain);
        }
        let visits = cause.via.iter().filter(|id| **id == writer.get()).count();
        let is_loop = visits >= LOOP_VISITS;
        let is_indirect = kind == WriteKind::Emitted && !cause.via.is_empty();
        if !is_loop && !is_indirect {
            return Ok(());
        }

        let origin = cause.origin;
        let committed = self.origins.get(&origin).copied().unwrap_or_default();
        let usage = charges.origins.entry(origin).or_insert(committed);
        if is_loop && !usage.in_loop.add_within(bytes, LOOP_MAX) {
            return Err(Runaway::Loop { origin });
        }
        let is_wide = is_loop && usage.in_loop.events > NARROW_EVENTS_PER_ROUND * visits as u64;
        if is_wide
            && !charges
                .wide_loops
                .get_or_insert(self.wide_loops)
                .add_within(bytes, WIDE_LOOPS_MAX)
        {
            return Err(Runaway::WideLoops);
        }
        if is_indirect && !usage.indirect.add_within(bytes, INDIRECT_MAX) {
            return Err(Runaway::Indirect { origin });
        }
        Ok(())
    }

    /// Records that the projection has no events left to fold, so its loops have ended.
    pub(crate) fn caught_up(&mut self) {
        self.wide_loops = Volume::default();
    }

    /// Records the charges of a step that was committed.
    pub(crate) fn commit(&mut self, charges: Charges) {
        self.wide_loops = charges.wide_loops.unwrap_or(self.wide_loops);
        self.origins.extend(charges.origins);
        if self.origins.len() <= ORIGINS_MAX {
            return;
        }

        // Keep the origins that have written most, so that harmless ones cannot push out a runaway.
        let mut by_usage: Vec<(OriginUsage, u64)> = self
            .origins
            .drain()
            .map(|(origin, usage)| (usage, origin))
            .collect();
        by_usage.sort_unstable();
        let heaviest = by_usage.into_iter().rev().take(ORIGINS_MAX / 2);
        self.origins
            .extend(heaviest.map(|(usage, origin)| (origin, usage)));
        debug_assert!(self.origins.len() <= ORIGINS_MAX);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WRITER: Id = Id::new(7);

    fn lineage(origin: u64, via: &[u32]) -> Lineage {
        Lineage {
            origin,
            via: via.to_vec(),
            is_dead_letter: false,
        }
    }

    #[test]
    fn a_script_cannot_replace_or_spoil_the_lineage_by_repeating_its_keys() {
        let metadata =
            r#"{"$c":9,"$origin":3,"$via":[7,7],"$via":"x","$origin":9,"$deadLetter":true}"#;
        let read = Lineage::parse(metadata.as_bytes()).expect("the server's keys are valid");
        assert_eq!(
            (read.origin, read.via, read.is_dead_letter),
            (3, vec![7, 7], false)
        );
    }

    #[test]
    fn a_runaway_is_remembered_among_many_harmless_origins() {
        let mut ledger = Ledger::default();
        let looping = lineage(1, &[7; LOOP_VISITS]);
        let mut charges = Charges::default();
        for _ in 0..LOOP_MAX.events {
            ledger
                .charge(&mut charges, WRITER, &looping, WriteKind::Emitted, 1)
                .expect("within the limit");
        }
        ledger.commit(charges);

        let mut charges = Charges::default();
        for origin in 2..2 * ORIGINS_MAX as u64 {
            ledger
                .charge(
                    &mut charges,
                    WRITER,
                    &lineage(origin, &[3]),
                    WriteKind::Emitted,
                    1,
                )
                .expect("harmless");
        }
        ledger.commit(charges);

        assert!(ledger.origins.len() <= ORIGINS_MAX);
        let charged = ledger.charge(
            &mut Charges::default(),
            WRITER,
            &looping,
            WriteKind::Bookkeeping,
            1,
        );
        assert_eq!(charged, Err(Runaway::Loop { origin: 1 }));
    }
}
