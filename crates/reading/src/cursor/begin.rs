//! Creation of cursors: the starting point of a read or a subscription.
//!
//! Where a cursor starts depends only on how its list is numbered. [`Numbering::of`] is the one place
//! that distinguishes the kinds of sources, for counted reads and subscriptions alike.

use annals_core::{Position, Revision, State, StreamName};
use annals_store::{Direction, IndexName, Store, StreamView};

use super::{Cursor, List, LoadedSnapshot, Matching, Progress};
use crate::merged::Part;
use crate::snapshots::{self, Usable};
use crate::span::{Bounds, Span};
use crate::start::{before, first_number, first_position, number_from};
use crate::view::{try_view_as_of, view_as_of};
use crate::{Error, SelectedBy, Source, Start};

/// How the entries of a source are numbered, and where the caller wants to start.
enum Numbering {
    /// By the revisions of a stream.
    Stream(StreamName, Start<Revision>),
    /// By the revisions of a stream, starting with the furthest of its snapshots.
    Loaded {
        stream: StreamName,
        snapshots: StreamName,
    },
    /// By the entries of an index.
    Index(IndexName, Start<Revision>),
    /// By the entries of an index, but the start is a position.
    Selected(IndexName, Start<Position>),
    /// By position, but the start is a revision, as in a stream of links.
    Links(Matching, Start<Revision>),
    /// By position. The list is empty until [`List::end_at`].
    Log(List, Start<Position>),
}

impl Numbering {
    /// Returns the numbering of a source. For `has_placeholders`, see [`Span::placeholders`].
    fn of(source: Source, has_placeholders: bool) -> Numbering {
        let tail = Position::START;
        match source {
            Source::Stream { name, start } => Numbering::Stream(name, start),
            Source::Loaded { name, stream } => Numbering::Loaded {
                stream,
                snapshots: name,
            },
            Source::Index { index, start } => Numbering::Index(index, start),
            Source::Tag {
                tag,
                fails_if_unreadable,
                start,
            } => Numbering::Links(Matching::of_links(tag, fails_if_unreadable), start),
            Source::Query {
                query,
                fails_if_unreadable,
                start,
            } => {
                let matching = Matching::of_query(query, fails_if_unreadable);
                Numbering::Log(List::Matching(matching), start)
            }
            Source::All { start, selection } => match selection.map(|selection| selection.by) {
                Some(SelectedBy::Index(index)) => Numbering::Selected(index, start),
                Some(SelectedBy::Tag(tag)) => {
                    Numbering::Log(List::Matching(Matching::of_log(tag)), start)
                }
                by => {
                    let list = List::All {
                        by,
                        tail,
                        has_placeholders,
                    };
                    Numbering::Log(list, start)
                }
            },
            Source::Merged {
                lists,
                with_deletions,
                start,
            } => {
                let parts = lists.into_iter().map(Part::new).collect();
                let list = List::Merged {
                    parts,
                    with_deletions,
                    tail,
                };
                Numbering::Log(list, start)
            }
        }
    }
}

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
        let read = CountedRead {
            store,
            span,
            direction,
            count,
        };
        match Numbering::of(source, span.placeholders) {
            Numbering::Stream(name, start) => read.of_stream(name, start),
            Numbering::Loaded { stream, snapshots } => {
                let forwards = CountedRead {
                    direction: Direction::Forward,
                    ..read
                };
                let cursor = forwards.of_stream(stream, Start::Beginning)?;
                cursor.with_snapshot(store, &snapshots)
            }
            Numbering::Index(index, start) => read.of_index(index, start),
            Numbering::Selected(index, start) => read.of_selected(index, start),
            Numbering::Links(links, start) => read.of_links(links, start),
            Numbering::Log(list, start) => read.of_log(list, start),
        }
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
        let read = CountedRead {
            store,
            span: &Span::default(),
            direction,
            count,
        };
        Some(read.of_view(name.clone(), *start, as_of, view, first_shown))
    }

    /// Starts a subscription. Its start is exclusive.
    ///
    /// # Errors
    /// [`Error::Deleted`], [`Error::Store`].
    pub fn subscription(store: &Store, source: Source) -> Result<Cursor, Error> {
        let checkpoint_every = match &source {
            Source::All {
                selection: Some(selection),
                ..
            } => Some(selection.checkpoint_every),
            _ => None,
        };
        let progress_before = |next: u64| {
            let examined = Position::new(next - 1);
            checkpoint_every.map(|every| Progress {
                examined,
                every,
                since: 0,
                reported: examined,
            })
        };

        match Numbering::of(source, false) {
            Numbering::Stream(name, start) => Cursor::following_stream(store, name, start),
            // Callers reject this earlier: a subscription from a revision needs no snapshot.
            Numbering::Loaded { stream, .. } => {
                Cursor::following_stream(store, stream, Start::Beginning)
            }
            Numbering::Index(index, start) => {
                let next = after(start.number(), || Ok(store.index_len(&index)?))?;
                let list = List::Index {
                    name: index.name(),
                    index,
                    len: 0,
                };
                Ok(Cursor::following(list, next, None))
            }
            Numbering::Selected(index, start) => {
                let position = after_position(store, start)?;
                let next = number_from(store, &index, Position::new(position))?;
                let list = List::Selected {
                    index,
                    len: 0,
                    tail: Position::START,
                };
                Ok(Cursor::following(list, next, progress_before(position)))
            }
            Numbering::Links(links, start) => {
                let end = || Ok(links.last_up_to(store, store.tail())?.next().get());
                let next = after(start.number(), end)?;
                Ok(Cursor::following(List::Matching(links), next.max(1), None))
            }
            Numbering::Log(list, start) => {
                let next = after_position(store, start)?;
                Ok(Cursor::following(list, next, progress_before(next)))
            }
        }
    }

    fn following_stream(
        store: &Store,
        name: StreamName,
        start: Start<Revision>,
    ) -> Result<Cursor, Error> {
        let (as_of, view) = view_as_of(store, &name, store.now())?;
        if view.state == State::Tombstoned {
            return Err(Error::Deleted {
                stream: name,
                as_of,
            });
        }
        let next = after(start.number(), || Ok(Revision::after(view.head.last).get()))?;
        let list = List::Stream {
            name,
            view: None,
            was_live: false,
            first_shown: Revision::FIRST,
        };
        Ok(Cursor::following(list, next, None))
    }

    /// Returns a subscription whose first entry has the number `next`.
    fn following(list: List, next: u64, progress: Option<Progress>) -> Cursor {
        Cursor {
            list,
            direction: Direction::Forward,
            next: Some(next),
            bounds: Bounds::ALL,
            left: u64::MAX,
            as_of: None,
            progress,
            snapshot: None,
            known_end: None,
            short_range: None,
        }
    }

    /// Returns the same read without the entries outside of some bounds.
    fn within_bounds(mut self, bounds: Bounds) -> Cursor {
        self.bounds = bounds;
        if self.direction == Direction::Forward {
            self.next = self.next.map(|next| next.max(bounds.first));
        }
        self
    }
}

/// The parameters of a counted read. It has a method for each [`Numbering`].
struct CountedRead<'a> {
    store: &'a Store,
    span: &'a Span,
    direction: Direction,
    count: u64,
}

impl CountedRead<'_> {
    fn of_stream(&self, name: StreamName, start: Start<Revision>) -> Result<Cursor, Error> {
        let (tail, mut view) = view_as_of(self.store, &name, self.store.now())?;
        if view.state == State::Tombstoned && !self.span.hidden {
            return Err(Error::Deleted {
                stream: name,
                as_of: tail,
            });
        }
        let mut bounds = Bounds::ALL;
        if *self.span != Span::default() {
            self.span.clip(self.store, &name, &mut view)?;
            bounds.first = view.first_visible.get();
        }
        let first_shown = self.store.first_shown(&view)?;
        let cursor = self.of_view(name, start, tail, view, first_shown);
        Ok(cursor.within_bounds(bounds))
    }

    fn of_view(
        &self,
        name: StreamName,
        start: Start<Revision>,
        tail: Position,
        view: StreamView,
        first_shown: Revision,
    ) -> Cursor {
        let last = match view.state {
            State::Live(last) => Some(last),
            State::Empty | State::SoftDeleted(_) | State::Tombstoned => view.head.last,
        };
        let next = first_number(start.number(), last.map(Revision::get), self.direction);
        let list = List::Stream {
            name,
            view: Some(Box::new(view)),
            was_live: false,
            first_shown,
        };
        self.cursor(list, next, tail)
    }

    fn of_index(&self, index: IndexName, start: Start<Revision>) -> Result<Cursor, Error> {
        let (tail, len) = self.store.index_snapshot(&index)?;
        let bounds = self.span.of_index(self.store, &index, len)?;
        let next = first_number(start.number(), bounds.end.checked_sub(1), self.direction);
        let list = List::Index {
            name: index.name(),
            index,
            len: bounds.end,
        };
        Ok(self.cursor(list, next, tail).within_bounds(bounds))
    }

    fn of_selected(&self, index: IndexName, start: Start<Position>) -> Result<Cursor, Error> {
        let (tail, len) = self.store.index_snapshot(&index)?;
        if len == 0 {
            return Err(Error::EmptyIndex { index, as_of: tail });
        }
        let bounds = self.span.of_index(self.store, &index, len)?;

        // Find the first position in the log, and then its entry in the index.
        let last = before(Position::new(self.span.of_log(tail)?.end));
        let next = match (first_position(start, last, self.direction), self.direction) {
            (None, _) => None,
            (Some(position), Direction::Forward) => {
                Some(number_from(self.store, &index, position)?)
            }
            (Some(position), Direction::Backward) => {
                number_from(self.store, &index, position.next())?.checked_sub(1)
            }
        };
        let list = List::Selected {
            index,
            len: bounds.end,
            tail,
        };
        Ok(self.cursor(list, next, tail).within_bounds(bounds))
    }

    fn of_links(&self, mut links: Matching, start: Start<Revision>) -> Result<Cursor, Error> {
        let tail = self.store.tail();
        let bounds = self.span.of_log(tail)?;
        links.end_at(self.store, before(Position::new(bounds.end)))?;
        let next = first_number(start.number(), Some(links.tail.get()), self.direction);
        let list = List::Matching(links);
        Ok(self.cursor(list, next, tail).within_bounds(bounds))
    }

    fn of_log(&self, mut list: List, start: Start<Position>) -> Result<Cursor, Error> {
        let tail = self.store.tail();
        let bounds = self.span.of_log(tail)?;
        let last = before(Position::new(bounds.end));
        list.end_at(self.store, last)?;
        let next = first_position(start, last, self.direction).map(Position::get);
        Ok(self.cursor(list, next, tail).within_bounds(bounds))
    }

    /// Returns the cursor of a list that was determined when the log ended at `tail`.
    fn cursor(&self, list: List, next: Option<u64>, tail: Position) -> Cursor {
        Cursor {
            list,
            direction: self.direction,
            next,
            bounds: Bounds::ALL,
            left: self.count,
            as_of: Some(self.span.as_of.map_or(tail, |at| at.min(tail))),
            progress: None,
            snapshot: None,
            known_end: None,
            short_range: None,
        }
    }
}

/// Returns the first number after the start of a subscription.
fn after(start: Start<u64>, end: impl FnOnce() -> Result<u64, Error>) -> Result<u64, Error> {
    match start {
        Start::Beginning => Ok(0),
        Start::At(number) => Ok(number.saturating_add(1)),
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
