//! Finds a category from which a projection receives nothing, because its owner may not read it.
//!
//! A script that names a stream or the whole log is rejected if its owner may not read that. A category
//! is filtered instead, and an ACL or a longer prefix may open some of its streams later. So this is a
//! warning, and not a reason to reject the script.
//!
//! # Invariants
//! - A category without streams has the same result as one whose streams are all unreadable.
//! - At most [`EXAMINED_MAX`] streams are examined.

use annals_core::projection::Projection;
use annals_core::system_streams::names;
use annals_core::{Permission, StreamName};
use annals_log::Failure;
use annals_reading::permits;

use crate::definition::Definition;
use crate::handle::Projections;
use crate::owner::owner;

/// The maximum number of streams that are examined for one projection.
const EXAMINED_MAX: usize = 1_000;

/// Returns a warning if the owner may read no stream of a category in the source. Blocking.
///
/// # Errors
/// The store cannot be read.
pub fn warning(
    projections: &Projections,
    projection: &Projection,
) -> Result<Option<String>, Failure> {
    let store = projections.log.store();
    let definition = Definition::load(store, &projection.name, projection.definition)?;

    // A projection whose owner or source is invalid faults, and reports that as its reason.
    let Ok(owner) = owner(projections, definition.run_as.as_deref()) else {
        return Ok(None);
    };
    let may_read = |stream: &StreamName| permits(store, &owner, Permission::Read, stream);
    if definition.is_empty() || may_read(&StreamName::new(names::ALL)?)? {
        return Ok(None);
    }
    let Ok(filter) = definition.filter(store) else {
        return Ok(None);
    };

    let rule = store.category_rule();
    let mut left = EXAMINED_MAX;
    'categories: for category in filter.categories() {
        // The prefix itself stands for a new stream, to which the rule or the defaults apply.
        let prefix = rule.prefix_of(category);
        if left == 0 || may_read(&StreamName::new(prefix.clone())?)? {
            continue;
        }
        for (stream, _) in store.list_streams(&prefix, "", left, false)? {
            left -= 1;
            let is_in_category = rule.category_of(stream.as_str()) == Some(category);
            if is_in_category && may_read(&stream)? {
                continue 'categories;
            }
        }

        // The events that it has folded may be from a stream that was not examined.
        if left == 0 && projection.live.events > 0 {
            break;
        }
        return Ok(Some(format!(
            "it receives no events of the category {category}, because its owner {} may not read those \
             streams: grant it $r on {prefix}, then rebuild or reset the projection",
            owner.name
        )));
    }
    Ok(None)
}
