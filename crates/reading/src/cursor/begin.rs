//! Creation of cursors: the starting point of a read or a subscription.

use annals_core::{Position, Revision, State, StreamName};
use annals_store::{Direction, Store, StreamView};

use super::{Cursor, List, LoadedSnapshot, Matching, Progress};
use crate::merged::Part;
use crate::snapshots::{self, Usable};
use crate::span::{Bounds, Span};
use crate::start::{before, first_number, first_position, number_from};
use crate::view::{try_view_as_of, view_as_of};
use crate::{Error, SelectedBy, Selection, Source, Start};

impl Cursor {
    /// Starts a counted read of at most `count` events. It ends at the current end of the source.
    ///
    /// # Errors
    /// [`Error::Deleted`], [`Error::EmptyIndex`] for a selection, [`Error::Store`].
    pub fn counted(
        store: &Store,
        source: Source,
        direction: Direction,
        count: u64,
    ) -> Result<Cursor, Error> {
        Cursor::within(store, &Span::default(), source, direction, count)
    }

    /// As [`Cursor::counted`], within a span.
    ///
    /// # Errors
    /// As [`Cursor::counted`]. [`Error::Deleted`] not where the span shows what is hidden.
    pub fn within(
        store: &Store,
        span: &Span,
        source: Source,
        direction: Direction,
        count: u64,
    ) -> Result<Cursor, Error> {
        let (now, list, next, bounds) = match source {
            Source::Stream { name, start } => {
                let (tail, mut view) = view_as_of(store, &name, store.now())?;
                if view.state == State::Tombstoned && !span.hidden {
                    return Err(Error::Deleted {
                        stream: name,
                        as_of: tail,
                    });
                }
                let is_limited = *span != Span::default();
                if is_limited {
                    span.clip(store, &name, &mut view)?;
                }
                let as_of = span.as_of.map_or(tail, |at| at.min(tail));
                let first = if is_limited {
                    view.first_visible.get()
                } else {
                    0
                };
                let first_shown = store.first_shown(&view)?;
                let cursor =
                    Cursor::of_stream(name, start, direction, count, as_of, view, first_shown);
                return Ok(cursor.within_bounds(Bounds {
                    first,
                    ..Bounds::ALL
                }));
            }
            Source::Loaded { name, stream } => {
                let source = Source::Stream {
                    name: stream,
                    start: Start::Beginning,
                };
                let cursor = Cursor::within(store, span, source, Direction::Forward, count)?;
                return cursor.with_snapshot(store, &name);
            }
            Source::Index { index, start } => {
                let (tail, len) = store.index_snapshot(&index)?;
                let bounds = span.of_index(store, &index, len)?;
                let next = first_number(start.number(), bounds.end.checked_sub(1), direction);
                (
                    tail,
                    List::Index {
                        name: index.name(),
                        index,
                        len: bounds.end,
                    },
                    next,
                    bounds,
                )
            }
            Source::All {
                start,
                selection:
                    Some(Selection {
                        by: SelectedBy::Index(index),
                        ..
                    }),
            } => {
                let (tail, len) = store.index_snapshot(&index)?;
                if len == 0 {
                    return Err(Error::EmptyIndex { index, as_of: tail });
                }
                let bounds = span.of_index(store, &index, len)?;
                let log = span.of_log(tail)?;
                let next = match (
                    first_position(start, before(Position::new(log.end)), direction),
                    direction,
                ) {
                    (None, Direction::Forward | Direction::Backward) => None,
                    (Some(position), Direction::Forward) => {
                        Some(number_from(store, &index, position)?)
                    }
                    (Some(position), Direction::Backward) => {
                        number_from(store, &index, position.next())?.checked_sub(1)
                    }
                };
                (
                    tail,
                    List::Selected {
                        index,
                        len: bounds.end,
                        tail,
                    },
                    next,
                    bounds,
                )
            }
            Source::Tag {
                tag,
                fails_if_unreadable,
                start,
            } => {
                let tail = store.tail();
                let bounds = span.of_log(tail)?;
                let mut links = Matching::of_links(tag, fails_if_unreadable);
                links.end_at(store, before(Position::new(bounds.end)))?;
                let next = first_number(start.number(), Some(links.tail.get()), direction);
                (tail, List::Matching(links), next, bounds)
            }
            Source::Query {
                query,
                fails_if_unreadable,
                start,
            } => {
                let matching = Matching::of_query(query, fails_if_unreadable);
                matching.within(store, span, start, direction)?
            }
            Source::All {
                start,
                selection:
                    Some(Selection {
                        by: SelectedBy::Tag(tag),
                        ..
                    }),
            } => Matching::of_log(tag).within(store, span, start, direction)?,
            Source::All { start, selection } => {
                let tail = store.tail();
                let bounds = span.of_log(tail)?;
                let last = before(Position::new(bounds.end));
                let by = selection.map(|selection| selection.by);
                let next = first_position(start, last, direction).map(Position::get);
                let list = List::All {
                    by,
                    tail: last,
                    has_placeholders: span.placeholders,
                };
                (tail, list, next, bounds)
            }
            Source::Merged {
                lists,
                with_deletions,
                start,
            } => {
                let tail = store.tail();
                let bounds = span.of_log(tail)?;
                let last = before(Position::new(bounds.end));
                let parts = lists.into_iter().map(Part::new).collect();
                let next = first_position(start, last, direction).map(Position::get);
                let list = List::Merged {
                    parts,
                    with_deletions,
                    tail: last,
                };
                (tail, list, next, bounds)
            }
        };
        let as_of = span.as_of.map_or(now, |at| at.min(now));
        let left = count;
        let cursor = Cursor {
            list,
            direction,
            next,
            bounds: Bounds::ALL,
            left,
            as_of: Some(as_of),
            progress: None,
            snapshot: None,
            known_end: None,
            short_range: None,
        };
        Ok(cursor.within_bounds(bounds))
    }

    /// Returns the same read of a stream, starting with the furthest usable snapshot. Without one,
    /// the read starts with the first event.
    fn with_snapshot(mut self, store: &Store, snapshots: &StreamName) -> Result<Cursor, Error> {
        let (
            List::Stream {
                view: Some(view), ..
            },
            Some(as_of),
        ) = (&self.list, self.as_of)
        else {
            return Ok(self);
        };
        let snapshots = store.view(snapshots, store.now())?;
        if let Some(Usable { position, through }) =
            snapshots::furthest(store, &snapshots, view, as_of)?
        {
            self.snapshot = Some(Box::new(LoadedSnapshot {
                position,
                through,
                is_next: true,
            }));
            self.next = Some(through.next().get());
        }
        Ok(self)
    }

    /// Returns the same read without the entries outside of some bounds.
    fn within_bounds(mut self, bounds: Bounds) -> Cursor {
        self.bounds = bounds;
        if self.direction == Direction::Forward {
            self.next = self.next.map(|next| next.max(bounds.first));
        }
        self
    }

    /// As [`Cursor::counted`], but never blocks. Returns `None` if it would have to, or if the
    /// source is not a stream with events.
    pub fn try_counted(
        store: &Store,
        source: &Source,
        direction: Direction,
        count: u64,
    ) -> Option<Cursor> {
        let Source::Stream { name, start } = source else {
            return None;
        };
        let (as_of, view) = try_view_as_of(store, name, store.now())?;
        let State::Live(_) = view.state else {
            return None;
        };
        // Finding the events that have expired may need the disk.
        if view.not_before.is_some() {
            return None;
        }
        let first_shown = view.first_visible;
        Some(Cursor::of_stream(
            name.clone(),
            *start,
            direction,
            count,
            as_of,
            view,
            first_shown,
        ))
    }

    fn of_stream(
        name: StreamName,
        start: Start<Revision>,
        direction: Direction,
        count: u64,
        as_of: Position,
        view: StreamView,
        first_shown: Revision,
    ) -> Cursor {
        let last = match view.state {
            State::Live(last) => Some(last),
            State::Empty | State::SoftDeleted(_) | State::Tombstoned => view.head.last,
        };
        let next = first_number(start.number(), last.map(Revision::get), direction);
        let list = List::Stream {
            name,
            view: Some(Box::new(view)),
            was_live: false,
            first_shown,
        };
        Cursor {
            list,
            direction,
            next,
            bounds: Bounds::ALL,
            left: count,
            as_of: Some(as_of),
            progress: None,
            snapshot: None,
            known_end: None,
            short_range: None,
        }
    }

    /// Starts a subscription. Its start is exclusive.
    ///
    /// # Errors
    /// [`Error::Deleted`], [`Error::Store`].
    pub fn subscription(store: &Store, source: Source) -> Result<Cursor, Error> {
        let (list, next, progress) = match source {
            Source::Stream { name, start } => {
                let (as_of, view) = view_as_of(store, &name, store.now())?;
                if view.state == State::Tombstoned {
                    return Err(Error::Deleted {
                        stream: name,
                        as_of,
                    });
                }
                let next = after(start.number(), || Ok(Revision::after(view.head.last).get()))?;
                (
                    List::Stream {
                        name,
                        view: None,
                        was_live: false,
                        first_shown: Revision::FIRST,
                    },
                    next,
                    None,
                )
            }
            // Callers reject this earlier: a subscription from a revision needs no snapshot.
            Source::Loaded { stream, .. } => {
                let source = Source::Stream {
                    name: stream,
                    start: Start::Beginning,
                };
                return Cursor::subscription(store, source);
            }
            Source::Index { index, start } => {
                let next = after(start.number(), || Ok(store.index_len(&index)?))?;
                (
                    List::Index {
                        name: index.name(),
                        index,
                        len: 0,
                    },
                    next,
                    None,
                )
            }
            Source::Tag {
                tag,
                fails_if_unreadable,
                start,
            } => {
                let end = || {
                    let newest = store.newest_with_tag(&tag, store.tail())?;
                    Ok(newest.unwrap_or(Position::START).next().get())
                };
                let next = after(start.number(), end)?.max(1);
                let links = Matching::of_links(tag, fails_if_unreadable);
                (List::Matching(links), next, None)
            }
            Source::Query {
                query,
                fails_if_unreadable,
                start,
            } => {
                let next = after_position(store, start)?;
                (
                    List::Matching(Matching::of_query(query, fails_if_unreadable)),
                    next,
                    None,
                )
            }
            Source::All { start, selection } => {
                let next = after_position(store, start)?;
                let tail = Position::START;
                let examined = Position::new(next - 1);
                let progress = |selection: &Selection| Progress {
                    examined,
                    every: selection.checkpoint_every,
                    since: 0,
                    reported: examined,
                };
                let progress = selection.as_ref().map(progress);
                match selection.map(|selection| selection.by) {
                    Some(SelectedBy::Index(index)) => {
                        let next = number_from(store, &index, examined.next())?;
                        (
                            List::Selected {
                                index,
                                len: 0,
                                tail,
                            },
                            next,
                            progress,
                        )
                    }
                    Some(SelectedBy::Tag(tag)) => {
                        (List::Matching(Matching::of_log(tag)), next, progress)
                    }
                    by => {
                        let list = List::All {
                            by,
                            tail,
                            has_placeholders: false,
                        };
                        (list, next, progress)
                    }
                }
            }
            Source::Merged {
                lists,
                with_deletions,
                start,
            } => {
                let parts = lists.into_iter().map(Part::new).collect();
                (
                    List::Merged {
                        parts,
                        with_deletions,
                        tail: Position::START,
                    },
                    after_position(store, start)?,
                    None,
                )
            }
        };
        let direction = Direction::Forward;
        let next = Some(next);
        let left = u64::MAX;
        Ok(Cursor {
            list,
            direction,
            next,
            bounds: Bounds::ALL,
            left,
            as_of: None,
            progress,
            snapshot: None,
            known_end: None,
            short_range: None,
        })
    }
}

impl Matching {
    /// Limits the list to a span. Returns the tail of the log, the list, its first entry and its bounds.
    fn within(
        mut self,
        store: &Store,
        span: &Span,
        start: Start<Position>,
        direction: Direction,
    ) -> Result<(Position, List, Option<u64>, Bounds), Error> {
        let tail = store.tail();
        let bounds = span.of_log(tail)?;
        let last = before(Position::new(bounds.end));
        self.end_at(store, last)?;
        let next = first_position(start, last, direction).map(Position::get);
        Ok((tail, List::Matching(self), next, bounds))
    }
}

/// Returns the first number after the start of a subscription.
fn after(start: Start<u64>, end: impl FnOnce() -> Result<u64, Error>) -> Result<u64, Error> {
    match start {
        Start::Beginning => Ok(0),
        Start::At(number) => Ok(number + 1),
        Start::End => end(),
    }
}

/// Returns the first position after the start of a subscription.
fn after_position(store: &Store, start: Start<Position>) -> Result<u64, Error> {
    let start = match start {
        Start::Beginning => Start::Beginning,
        Start::At(position) => Start::At(position.get()),
        Start::End => Start::End,
    };
    Ok(after(start, || Ok(store.tail().next().get()))?.max(1))
}
