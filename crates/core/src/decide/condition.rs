//! Decides the condition of an append, and checks on indexes ([`crate::query`]).

use super::Heads;
use crate::command::Target;
use crate::query::{Condition, SEEKS_MAX, Search, SearchStep, Unsatisfied, is_index};
use crate::tag::Tag;
use crate::{Expected, Position, Revision, State};

/// Returns the reason why a condition does not hold, if there is one.
pub(super) fn unsatisfied<H: Heads>(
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
pub(super) fn index_state<H: Heads>(heads: &H, target: &Target) -> Result<Option<State>, H::Error> {
    if !is_index(&target.stream) {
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
