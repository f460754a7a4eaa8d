//! The choice of the lists that a scan reads.
//!
//! Each condition that has lists is a candidate, and so is the log. The candidate with the fewest
//! entries in the range wins. The numbers are exact: finding them takes two binary searches per list.
//! Only a frequent tag is estimated, because the entries of a tag have no numbers. The stubs at the start
//! of a long list do not count, because a scan skips them. That is where retention leaves them.
//!
//! A scan that must report unreadable events is planned as if it had only its tags and types. Shorter lists would
//! bypass such events, and whether they do would reveal their streams.
//!
//! # Invariant
//! The lists of a candidate contain every event of the range that meets its condition.

use std::collections::BTreeSet;

use annals_core::conventions::CategoryRule;
use annals_core::system_streams::names;
use annals_core::tag::Tag;
use annals_core::{Position, StreamName};
use annals_store::{Direction, IndexName, ListName, Store};

use super::past::{Moment, first_shown};
use super::{Conditions, ScanRange};
use crate::cursor::{Slice, tag_positions};
use crate::merged::Part;
use crate::{Bound, Cursor, Error, ReadScope, Source, Span, Start};

/// The most entries of a tag that are counted. The unit tests reach this with small logs.
const TAG_ENTRIES_COUNTED: usize = if cfg!(test) { 8 } else { 4_096 };

/// The fewest entries of a list for which a plan looks for stubs.
const LONG_LIST_MIN: u64 = 256;

/// The lists that a scan reads.
#[derive(Clone, Debug)]
pub struct Plan {
    /// `None` for the log.
    slices: Option<Vec<Slice>>,
    /// An upper bound of the entries of the lists.
    entries: u64,
    /// The entries by which plans are compared. Less than `entries` for a frequent tag, and after a scavenge.
    estimate: u64,
    /// True if it was made for the [reportable](Conditions::reportable) conditions.
    pub(super) reports_unreadable: bool,
}

impl Plan {
    /// Returns the plan that reads the whole range of the log. It fits any conditions.
    pub fn of_log(range: ScanRange) -> Plan {
        let entries = range.until.get() - range.after.get();
        Plan {
            slices: None,
            entries,
            estimate: entries,
            reports_unreadable: false,
        }
    }

    /// Returns the plan with the fewest entries. Blocking.
    ///
    /// # Errors
    /// [`Error::Store`].
    pub fn shortest(
        store: &Store,
        scope: &ReadScope,
        conditions: &Conditions,
        range: ScanRange,
    ) -> Result<Plan, Error> {
        let reportable = conditions.reportable(store, scope)?;
        let conditions = reportable.as_ref().unwrap_or(conditions);

        let mut candidates = Vec::new();
        if !conditions.streams.is_empty() {
            let mut slices = Vec::new();
            for name in &conditions.streams {
                slices.extend(stream_slice(store, scope, conditions, range, name)?);
            }
            candidates.push(Plan::of_slices(slices));
        }
        for indexes in index_candidates(conditions, store.category_rule()) {
            let slices = indexes
                .into_iter()
                .map(|index| index_slice(store, range, index))
                .collect::<Result<_, _>>()?;
            candidates.push(Plan::of_slices(slices));
        }

        for tag in &conditions.tags {
            candidates.push(Plan::of_tag(store, range, tag)?);
        }
        for candidate in &mut candidates {
            candidate.discount_stubs(store, range)?;
        }

        // The first of equally long candidates wins. A short read of a stream is foreground work.
        candidates.push(Plan::of_log(range));
        let shortest = candidates.into_iter().min_by_key(|plan| plan.estimate);
        Ok(Plan {
            reports_unreadable: reportable.is_some(),
            ..shortest.expect("the log is a candidate")
        })
    }

    fn of_slices(mut slices: Vec<Slice>) -> Plan {
        slices.retain(|slice| slice.entries() > 0);
        let entries = slices.iter().map(Slice::entries).sum();
        Plan {
            slices: Some(slices),
            entries,
            estimate: entries,
            reports_unreadable: false,
        }
    }

    fn of_tag(store: &Store, range: ScanRange, tag: &str) -> Result<Plan, Error> {
        let Ok(tag) = Tag::new(tag) else {
            return Ok(Plan::of_slices(Vec::new()));
        };
        let positions = range.after.get() + 1..range.until.get() + 1;

        // Count the first entries, and find the last one.
        let counted = tag_positions(
            store,
            &tag,
            &positions,
            Direction::Forward,
            TAG_ENTRIES_COUNTED,
        )?;
        let newest = tag_positions(store, &tag, &positions, Direction::Backward, 1)?;
        if counted.is_empty() {
            return Ok(Plan::of_slices(Vec::new()));
        }
        let first = counted[0].get();
        let last_counted = counted[counted.len() - 1].get();
        let last = newest.first().expect("the range has an entry").get();

        // At most all positions after the counted entries have the tag. Assume that it stays as frequent.
        let count = counted.len() as u64;
        let uncounted_positions = last - last_counted;
        let positions_per_entry = (last_counted - first + 1) / count;
        let slice = Slice::Tagged {
            tag,
            positions: first..last + 1,
            entries_max: count + uncounted_positions,
        };
        Ok(Plan {
            estimate: count + uncounted_positions / positions_per_entry,
            ..Plan::of_slices(vec![slice])
        })
    }

    /// Lowers the estimate by the stubs at the start of each long list. A skip map never has the first entry.
    fn discount_stubs(&mut self, store: &Store, range: ScanRange) -> Result<(), Error> {
        let slices = self.slices.iter().flatten();
        for slice in slices.filter(|slice| slice.entries() >= LONG_LIST_MIN) {
            match slice {
                Slice::Numbered { list, numbers } => {
                    let second = numbers.start + 1;
                    let next = store.skip_stubs(list.name(), second, Direction::Forward)?;
                    self.estimate -= next.min(numbers.end) - second;
                }
                // A tag is the only list of its plan. It is estimated again, without the stubs.
                Slice::Tagged { tag, positions, .. } => {
                    let second = Position::new(positions.start + 1);
                    let next =
                        store.next_unskipped(ListName::Tag(tag), second, Direction::Forward)?;
                    let before = next.map_or(range.until, |next| Position::new(next.get() - 1));
                    let after = before.min(range.until);
                    if store.newest_with_tag(tag, after)? >= Some(second) {
                        let rest = Plan::of_tag(store, ScanRange { after, ..range }, tag.as_str())?;
                        self.estimate = 1 + rest.estimate;
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns the number of entries of its lists within the range. For a frequent tag it is an upper
    /// bound.
    pub fn entries(&self) -> u64 {
        self.entries
    }

    /// Returns the names of its streams or indexes that have entries in the range, or `$all`.
    pub fn lists(&self) -> Vec<String> {
        match &self.slices {
            Some(slices) => slices
                .iter()
                .map(|slice| slice.name().to_string())
                .collect(),
            None => vec![names::ALL.to_owned()],
        }
    }

    pub(super) fn into_cursor(
        self,
        store: &Store,
        range: ScanRange,
        direction: Direction,
    ) -> Result<Cursor, Error> {
        if let Some(slices) = self.slices {
            return Ok(Cursor::of_union(slices, direction, range.as_of));
        }
        let span = Span {
            as_of: Some(range.as_of),
            after: Some(Bound::Position(range.after)),
            until: Some(Bound::Position(range.until)),
            hidden: false,
            placeholders: false,
        };
        let start = match direction {
            Direction::Forward => Start::Beginning,
            Direction::Backward => Start::End,
        };
        let source = Source::All {
            start,
            selection: None,
        };
        Cursor::within(store, &span, source, direction, u64::MAX)
    }
}

/// Returns the sets of indexes of which each contains all matching events.
fn index_candidates(conditions: &Conditions, rule: CategoryRule) -> Vec<Vec<IndexName>> {
    let indexes = |names: &BTreeSet<String>, index: fn(String) -> IndexName| -> Vec<IndexName> {
        names.iter().cloned().map(index).collect()
    };
    let mut candidates = vec![
        indexes(&conditions.categories, IndexName::Category),
        indexes(&conditions.types, IndexName::EventType),
    ];
    if let Some(category) = rule.category_of_prefix(&conditions.stream_prefix) {
        candidates.push(vec![IndexName::Category(category.to_owned())]);
    }

    // `$bc-…` lacks what projections write to system streams, and `$streams` lacks all system streams.
    if !conditions.system {
        candidates.push(indexes(&conditions.correlations, IndexName::Correlation));
        if *conditions.revisions.end() == 0 {
            candidates.push(vec![IndexName::Streams]);
        }
    }
    candidates
        .retain(|indexes| !indexes.is_empty() && indexes.iter().all(IndexName::is_maintained));
    candidates
}

fn index_slice(store: &Store, range: ScanRange, index: IndexName) -> Result<Slice, Error> {
    let first = store.index_len_at(&index, range.after)?;
    let end = store.index_len_at(&index, range.until)?;
    Ok(Slice::Numbered {
        list: Part::Index(index),
        numbers: first..end,
    })
}

/// Returns the events of a stream that can be rows, or that overtake the scan. `None` if there certainly are none.
fn stream_slice(
    store: &Store,
    scope: &ReadScope,
    conditions: &Conditions,
    range: ScanRange,
    name: &str,
) -> Result<Option<Slice>, Error> {
    let Ok(name) = StreamName::new(name.to_owned()) else {
        return Ok(None);
    };
    let moment = Moment::new(store, conditions.snapshot)?;
    let Some(past) = moment.stream(store, scope, &name)? else {
        return Ok(None);
    };
    let mut first = store.stream_len_at(&name, range.after)?;
    let mut end = store.stream_len_at(&name, range.until)?;
    first = first.max(*conditions.revisions.start());
    end = end.min(conditions.revisions.end().saturating_add(1));

    // Skip a beginning that was hidden in the snapshot, without reading it.
    if !conditions.hidden {
        let Some(shown) = first_shown(store, &past.then)? else {
            return Ok(None);
        };
        first = first.max(shown.get());
    }
    Ok(Some(Slice::Numbered {
        list: Part::Stream(name),
        numbers: first..end,
    }))
}
