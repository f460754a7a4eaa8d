//! Every view of a projection, and that the registry leads to it.

use std::sync::Arc;

use annals_core::projection::Projection;

use super::{Audience, Problems, view_indexes};
use crate::disk::database::Database;
use crate::disk::stored_views;
use crate::format::applied_state::AppliedState;
use crate::format::keys::{self, Column, Key};
use crate::state::READAHEAD;

/// Verifies all views. Shortly after a catch-up, views may be ahead of the registry, so only their
/// integrity is checked.
pub(super) fn verify(
    database: &Database,
    applied: &AppliedState,
    problems: &mut Problems,
    audience: &mut dyn Audience,
) {
    let registry = &applied.totals.projections;
    for projection in registry.iter() {
        for generation in projection.generations() {
            if generation.checkpoint.position > applied.totals.tail {
                problems.add(format!(
                    "projection {} is at position {}, but the log ends at {}",
                    projection.name, generation.checkpoint.position, applied.totals.tail
                ));
            }
        }
    }
    let whole_from = match stored_views::read_views_from(database) {
        Ok(index) => index,
        Err(error) => return problems.add_failure(&error),
    };
    let is_whole = applied.mark.as_ref().map_or(0, |mark| mark.index) >= whole_from;
    let mut items = database.scan(Column::Views, &[], &keys::VIEWS_END, READAHEAD);
    items.seek_to_first();
    let mut done = 0;
    while let Some((key, value)) = items.item() {
        let found = Key::decode(Column::Views, key);
        match (&found, stored_views::decode(key, value)) {
            (
                Some(name @ (Key::View(id, number, _) | Key::FailedPartition(id, number, _))),
                Ok(view),
            ) => {
                let position = view.position;
                let projection: Option<&Arc<Projection>> = registry.get(*id);
                view_indexes::verify_entries_of(database, name, &view, problems);
                if is_whole && matches!(name, Key::View(..)) {
                    let schema = projection.and_then(|known| known.indexed_schema(*number));
                    view_indexes::verify_keys(name, &view, schema.map(Arc::as_ref), problems);
                }
                let is_inline = projection.is_some_and(|projection| projection.inline.is_some());
                match projection.and_then(|projection| projection.generation(*number)) {
                    _ if !is_whole => {}
                    None => problems.add(format!("{name} belongs to no projection")),
                    Some(_) if is_inline && position <= applied.totals.tail => {}
                    Some(generation) if position > generation.checkpoint.position => {
                        problems.add(format!(
                            "{name} was written at position {position}, but its generation is at {}",
                            generation.checkpoint.position
                        ))
                    }
                    Some(_) => {}
                }
            }
            (Some(name), Err(damage)) => problems.add(format!("{name} is corrupt: {damage}")),
            (Some(_) | None, _) => problems.add(format!("the key {key:?} of a view is malformed")),
        }
        done += 1;
        audience.progress("views of projections", done, done);
        items.next();
    }
    if let Err(error) = items.status() {
        problems.add_error("cannot read all views of projections", &error);
    }
}
