//! Searches for events by type and tag, in the entries that are committed ([`crate::reads::tags`]).

use annals_core::query::{Indexes, Query, Search, SearchStep};
use annals_core::tag::Tag;
use annals_core::{Position, StreamName};

use crate::disk::database::Reach;
use crate::error::Error;
use crate::memory::list_watch::{ListWatch, watch_key};
use crate::reads::index::IndexName;
use crate::reads::tags::application_type;
use crate::state::State;
use crate::store::Store;

/// The indexes as of the entries that were committed.
struct Committed<'s> {
    state: &'s State,
    reach: Reach,
}

impl Indexes<Error> for Committed<'_> {
    fn newest_with_tag(
        &self,
        tag: &Tag,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, Error> {
        self.state
            .newest_with_tag(tag.as_str(), after, through, self.reach)
    }

    fn newest_of_type(
        &self,
        event_type: &str,
        after: Position,
        through: Position,
    ) -> Result<Option<Position>, Error> {
        self.state
            .newest_of_type(event_type, after, through, self.reach)
    }

    fn application_type(&self, at: Position) -> Result<Option<String>, Error> {
        Ok(application_type(&self.state.record(at, self.reach)?))
    }

    fn entries(&self, index: &StreamName) -> Result<Option<u64>, Error> {
        let index = IndexName::parse(index);
        index.map(|index| self.state.index_len(&index)).transpose()
    }
}

impl Store {
    /// Continues a search for the newest event that matches a query, with at most this many seeks. The
    /// search must end at a tail that this store has reported. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn search_query(
        &self,
        search: &mut Search,
        query: &Query,
        seeks: usize,
    ) -> Result<SearchStep, Error> {
        let indexes = Committed {
            state: &self.state(),
            reach: Reach::Disk,
        };
        search.run(query, &indexes, seeks)
    }

    /// As [`Store::search_query`], but it pauses instead of waiting for the disk.
    ///
    /// # Errors
    /// [`Error`].
    pub fn try_search_query(
        &self,
        search: &mut Search,
        query: &Query,
        seeks: usize,
    ) -> Result<SearchStep, Error> {
        let indexes = Committed {
            state: &self.state(),
            reach: Reach::Memory,
        };
        match search.run(query, &indexes, seeks) {
            Err(error) if error.is_out_of_reach() => Ok(SearchStep::Paused),
            result => result,
        }
    }

    /// Returns a watch that is woken by each event with this tag. Read the tag afterwards, or an event may
    /// be missed.
    pub fn watch_tag(&self, tag: &Tag) -> ListWatch {
        let mut key = Vec::new();
        watch_key(tag.as_str(), &mut key);
        self.state().watches.announce(&key)
    }
}
