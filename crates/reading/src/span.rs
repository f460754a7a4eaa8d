//! The part of the log that a counted read covers: a point in time, a start and an end.

use annals_core::{Position, Revision, State, StreamName};
use annals_store::{IndexName, Store, StreamView};

use crate::{Error, Source, Start};

/// A boundary between two events. The event that it names comes before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// After this position of the log.
    Position(Position),
    /// After this revision of the stream or this entry of the index. For the log, after this
    /// position.
    Number(u64),
}

/// The limits of a counted read. Without any it sees everything that is there when it begins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// The point in time to read. Later events are not returned, directly or through links.
    /// Truncation, deletion and permissions are always the current ones.
    pub as_of: Option<Position>,
    /// Shows only what comes after this place.
    pub after: Option<Bound>,
    /// Shows only what comes before this place.
    pub until: Option<Bound>,
    /// Also returns truncated, expired and deleted events, unless a scavenge has reclaimed them.
    pub hidden: bool,
    /// A read of the log also returns the placeholders of redacted events, as a read of their streams does. It
    /// also returns one for each scavenged event that is the last of its stream within the span.
    pub placeholders: bool,
}

/// The entries of a list that a span leaves, by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    /// Inclusive.
    pub(crate) first: u64,
    /// Exclusive.
    pub(crate) end: u64,
}

impl Bounds {
    /// Everything.
    pub(crate) const ALL: Bounds = Bounds {
        first: 0,
        end: u64::MAX,
    };

    /// True if an entry is within them.
    pub(crate) fn include(&self, number: u64) -> bool {
        self.first <= number && number < self.end
    }
}

impl Span {
    /// Returns the entries that are left of a list with `len` entries. `len_at` returns how many it
    /// had at a position.
    fn bounds(
        &self,
        len: u64,
        len_at: impl Fn(Position) -> Result<u64, Error>,
    ) -> Result<Bounds, Error> {
        let number = |place| match place {
            Bound::Position(position) => len_at(position),
            Bound::Number(number) => Ok(number.saturating_add(1)),
        };
        let first = self.after.map_or(Ok(0), number)?;
        let until = self.until.map_or(Ok(len), number)?;
        let then = self.as_of.map_or(Ok(len), len_at)?;
        Ok(Bounds {
            first,
            end: len.min(until).min(then),
        })
    }

    /// Returns the entries that are left of an index with `len` entries.
    pub(crate) fn of_index(
        &self,
        store: &Store,
        index: &IndexName,
        len: u64,
    ) -> Result<Bounds, Error> {
        self.bounds(len, |at| Ok(store.index_len_at(index, at)?))
    }

    /// Returns the revisions that are left of a stream with `len` events, hidden ones included.
    pub(crate) fn of_stream(
        &self,
        store: &Store,
        name: &StreamName,
        len: u64,
    ) -> Result<Bounds, Error> {
        self.bounds(len, |at| Ok(store.stream_len_at(name, at)?))
    }

    /// Returns the positions that are left of a log up to `tail`.
    pub(crate) fn of_log(&self, tail: Position) -> Result<Bounds, Error> {
        let bounds = self.bounds(tail.next().get(), |at| Ok(at.next().get()))?;
        Ok(Bounds {
            first: bounds.first.max(1),
            ..bounds
        })
    }

    /// Restricts the view of a stream to the span.
    pub(crate) fn clip(
        &self,
        store: &Store,
        name: &StreamName,
        view: &mut StreamView,
    ) -> Result<(), Error> {
        if self.hidden {
            view.first_visible = Revision::FIRST;
            view.not_before = None;
            view.state = view.head.last.map_or(view.state, State::Live);
        }
        let State::Live(last) = view.state else {
            return Ok(());
        };
        let bounds = self.of_stream(store, name, last.get() + 1)?;
        view.first_visible = view.first_visible.max(Revision::saturating(bounds.first));
        view.state = match bounds.end.checked_sub(1) {
            Some(last) => State::Live(Revision::saturating(last)),
            None => State::Empty,
        };
        Ok(())
    }
}

impl Source {
    /// Returns the same source, so that a subscription to it starts with the first event after a
    /// place. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn after(self, store: &Store, place: Bound) -> Result<Source, Error> {
        let number =
            |len_at: Result<u64, annals_store::Error>| Ok::<_, Error>(len_at?.checked_sub(1));
        let last = match (place, &self) {
            (Bound::Number(number), _) => Some(number),
            (
                Bound::Position(at),
                Source::Stream { name, .. } | Source::Loaded { stream: name, .. },
            ) => number(store.stream_len_at(name, at))?,
            (Bound::Position(at), Source::Index { index, .. }) => {
                number(store.index_len_at(index, at))?
            }
            (
                Bound::Position(at),
                Source::Tag { .. }
                | Source::Query { .. }
                | Source::All { .. }
                | Source::Merged { .. },
            ) => Some(at.get()),
        };
        // The start of a subscription is exclusive.
        let revision = last.map_or(Start::Beginning, |last| {
            Start::At(Revision::saturating(last))
        });
        let position = last.map_or(Start::Beginning, |last| Start::At(Position::new(last)));
        Ok(match self {
            Source::Stream { name, .. } | Source::Loaded { stream: name, .. } => Source::Stream {
                name,
                start: revision,
            },
            Source::Index { index, .. } => Source::Index {
                index,
                start: revision,
            },
            Source::Tag {
                tag,
                fails_if_unreadable,
                ..
            } => Source::Tag {
                tag,
                fails_if_unreadable,
                start: revision,
            },
            Source::Query {
                query,
                fails_if_unreadable,
                ..
            } => Source::Query {
                query,
                fails_if_unreadable,
                start: position,
            },
            Source::All { selection, .. } => Source::All {
                start: position,
                selection,
            },
            Source::Merged {
                lists,
                with_deletions,
                ..
            } => Source::Merged {
                start: position,
                lists,
                with_deletions,
            },
        })
    }
}
