//! The condition of an append, and checks on indexes.
//!
//! The search for a matching event can take long, and `apply` must not. So the node that accepts the
//! append first searches the part of the log that it has ([`Condition::advance`]). `apply` searches the
//! rest, with a limit, and that decision is the one that counts.

use bytes::{BufMut, BytesMut};

use super::{ITEMS_MAX, Query, QueryItem, TAGS_MAX, TYPES_MAX};
use crate::tag::Tag;
use crate::values::wire::{DecodeError, Input, put_bytes, put_len};
use crate::{EventType, Position};

/// The maximum number of seeks for one condition in `apply`, besides one for each type in its query. Part
/// of the rules of a cluster version.
pub const SEEKS_MAX: usize = 1_000;

/// An append with a condition is rejected if an event after a position matches a query.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The events that the client's decision depends on.
    pub query: Query,
    /// Events up to and including this position do not count.
    pub after: Position,
    /// The newest match that the accepting node has found. Such an append is still proposed, because it
    /// may be a retry that matches its own events.
    pub known_match: Option<Position>,
}

/// The reason why an append with a condition was not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unsatisfied {
    /// An event matches.
    Matched {
        /// The tail of the log when this was decided.
        as_of: Position,
        /// The position of the newest match that is known.
        position: Position,
    },
    /// [`Condition::after`] is above the tail. It comes from another cluster, or from before a restore.
    AheadOfLog {
        /// The tail of the log when this was decided.
        as_of: Position,
    },
    /// The search needs more seeks than [`SEEKS_MAX`] allows. The accepting node has to catch up, search further
    /// and propose the append again.
    Undecided {
        /// The tail of the log when this was decided.
        as_of: Position,
    },
}

impl Condition {
    /// Creates the condition as a client states it.
    pub fn new(query: Query, after: Position) -> Condition {
        Condition {
            query,
            after,
            known_match: None,
        }
    }

    /// Records the result of a complete search from `after` through a position.
    pub fn advance(&mut self, through: Position, newest_match: Option<Position>) {
        assert!(self.after <= through, "a condition never moves back");
        self.after = through;
        self.known_match = newest_match.or(self.known_match);
    }

    pub(crate) fn encoded_len(&self) -> usize {
        let lists = self.query.items().iter();
        let lengths: usize = lists
            .map(|item| 8 + 4 * (item.types.len() + item.tags.len()))
            .sum();
        20 + lengths + self.query.text_bytes()
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u64_le(self.after.get());
        // No event is at the start.
        out.put_u64_le(self.known_match.unwrap_or(Position::START).get());
        put_len(out, self.query.items().len());
        for item in self.query.items() {
            put_len(out, item.types.len());
            for event_type in &item.types {
                put_bytes(out, event_type.as_str().as_bytes());
            }
            put_len(out, item.tags.len());
            for tag in &item.tags {
                put_bytes(out, tag.as_str().as_bytes());
            }
        }
    }

    pub(crate) fn read(input: &mut Input) -> Result<Condition, DecodeError> {
        const INVALID: DecodeError = DecodeError::Invalid("invalid query");
        let count = |input: &mut Input, max: usize| match input.count(4)? {
            count if count <= max => Ok(count),
            _ => Err(INVALID),
        };

        let after = input.position()?;
        let known_match = Some(input.position()?).filter(|at| *at != Position::START);
        let mut items = Vec::new();
        for _ in 0..count(input, ITEMS_MAX)? {
            let mut item = QueryItem::default();
            for _ in 0..count(input, TYPES_MAX)? {
                let event_type = EventType::new(input.text()?).map_err(|_| INVALID)?;
                item.types.push(event_type);
            }
            for _ in 0..count(input, TAGS_MAX)? {
                let tag = Tag::new(&*input.text()?).map_err(|_| INVALID)?;
                item.tags.push(tag);
            }
            items.push(item);
        }
        Ok(Condition {
            query: Query::new(items).map_err(|_| INVALID)?,
            after,
            known_match,
        })
    }
}

impl Unsatisfied {
    pub(crate) fn encode(self, out: &mut BytesMut) {
        let (kind, as_of, position) = match self {
            Unsatisfied::Matched { as_of, position } => (1, as_of, position),
            Unsatisfied::AheadOfLog { as_of } => (2, as_of, Position::START),
            Unsatisfied::Undecided { as_of } => (3, as_of, Position::START),
        };
        out.put_u8(kind);
        out.put_u64_le(as_of.get());
        out.put_u64_le(position.get());
    }

    pub(crate) fn read(input: &mut Input) -> Result<Unsatisfied, DecodeError> {
        let kind = input.u8()?;
        let as_of = input.position()?;
        let position = input.position()?;
        match kind {
            1 => Ok(Unsatisfied::Matched { as_of, position }),
            2 => Ok(Unsatisfied::AheadOfLog { as_of }),
            3 => Ok(Unsatisfied::Undecided { as_of }),
            other => Err(DecodeError::tag("result of a condition", other)),
        }
    }
}
