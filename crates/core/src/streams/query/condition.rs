//! The condition of an append, and checks on indexes.
//!
//! The search for a matching event can take long, and `apply` must not. So the node that accepts the
//! append first searches the part of the log that it has ([`Condition::advance`]). `apply` searches the
//! rest, with a limit, and that decision is the one that counts.

use bytes::{BufMut, BytesMut};

use super::search::{Search, SearchStep};
use super::{ITEMS_MAX, Query, QueryItem, TAGS_MAX, TYPES_MAX};
use crate::command::{Target, put_bytes, put_len};
use crate::decide::Heads;
use crate::tag::Tag;
use crate::values::wire::{DecodeError, Input};
use crate::{EventType, Expected, Position, Revision, State};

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

        let after = Position::new(input.u64()?);
        let known_match = Some(Position::new(input.u64()?)).filter(|at| *at != Position::START);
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
        let as_of = Position::new(input.u64()?);
        let position = Position::new(input.u64()?);
        match kind {
            1 => Ok(Unsatisfied::Matched { as_of, position }),
            2 => Ok(Unsatisfied::AheadOfLog { as_of }),
            3 => Ok(Unsatisfied::Undecided { as_of }),
            other => Err(DecodeError::tag("result of a condition", other)),
        }
    }
}

/// Returns the reason why a condition does not hold, if there is one.
pub(crate) fn unsatisfied<H: Heads>(
    heads: &H,
    condition: &Condition,
) -> Result<Option<Unsatisfied>, H::Error> {
    let as_of = heads.tail();
    if condition.after > as_of {
        return Ok(Some(Unsatisfied::AheadOfLog { as_of }));
    }

    let mut search = Search::new(condition.after, as_of);
    // Each type can take a seek however few events are searched, so a search that is proposed again
    // would not need fewer of those.
    let items = condition.query.items();
    let types: usize = items.iter().map(|item| item.types.len()).sum();
    let step = search.run(&condition.query, heads.indexes(), SEEKS_MAX + types)?;
    let newest_match = match (step, condition.known_match) {
        (SearchStep::Done(found), known) => found.or(known),
        (SearchStep::Paused, Some(known)) => Some(known),
        (SearchStep::Paused, None) => return Ok(Some(Unsatisfied::Undecided { as_of })),
    };
    Ok(newest_match.map(|position| Unsatisfied::Matched { as_of, position }))
}

/// Returns the state that a check on an index is compared with, or `None` if the target is no index.
///
/// The last revision of an index is the number of its newest entry. In the index of a tag, a revision is
/// a position, and a check with the revision P holds if no event after P has the tag. The state is then
/// reported as P.
pub(crate) fn index_state<H: Heads>(heads: &H, target: &Target) -> Result<Option<State>, H::Error> {
    if !super::is_index(&target.stream) {
        return Ok(None);
    }

    let Some(tag) = Tag::of_stream(&target.stream) else {
        let entries = heads.indexes().entries(&target.stream)?;
        return Ok(entries.map(|entries| match entries.checked_sub(1) {
            Some(last) => State::Live(Revision::saturating(last)),
            None => State::Empty,
        }));
    };

    // A position above the tail is not from this log. It fails like any other wrong revision.
    let tail = heads.tail();
    let seen = match target.expected {
        Expected::Exactly(seen) if seen.get() <= tail.get() => Some(Position::new(seen.get())),
        Expected::Exactly(_)
        | Expected::Any
        | Expected::NoStream
        | Expected::Exists
        | Expected::SoftDeleted
        | Expected::Tombstoned => None,
    };
    let after = seen.unwrap_or(Position::START);
    let newest = heads.indexes().newest_with_tag(&tag, after, tail)?;
    Ok(Some(match newest.or(seen) {
        Some(position) => State::Live(Revision::saturating(position.get())),
        None => State::Empty,
    }))
}
