//! Executes a [select](annals_core::projection::select) on one snapshot of the views, in steps.
//!
//! States are returned as their keys are read ([`scanner`]). Where the keys are not in the requested
//! order, their states pass through a [`sorter`]: all of them if no index has the order, and otherwise
//! those whose text is cut at the same bytes.
//!
//! # Invariants
//! - The work of a step and the memory of a select are bounded, whatever the number of states.
//! - Between steps a select holds its snapshot, but no iterator.

mod scanner;
mod sorter;

use std::collections::BTreeMap;
use std::sync::Arc;

use annals_core::Position;
use annals_core::projection::schema::{StateValues, Value};
use annals_core::projection::select::{Place, Plan, Rejection, Request};
use annals_core::projection::{FailedPartition, Id, Partition, Projection};
use bytes::Bytes;

use self::scanner::{Scanner, Source, StoredState};
use self::sorter::{Sorter, SorterNeeds};
use crate::error::Error;
use crate::reads::read::PageLimit;
use crate::reads::views::ViewError;
use crate::state::State;

/// The size in bytes at which the rows of a step end.
const PAGE_BYTES: usize = 256 * 1024;
/// The bytes that a row, and each of its values, count in addition to their strings.
const ITEM_BYTES: usize = 16;
/// The number of states that are examined after the limit, to find out whether a page follows.
const LOOK_AHEAD: u64 = 1_000;

/// A select cannot be executed, or cannot continue.
#[derive(Debug, thiserror::Error)]
pub enum SelectError {
    /// The request is not valid for this projection, or its result exceeds a limit.
    #[error(transparent)]
    Rejected(#[from] Rejection),
    /// The views cannot be read.
    #[error(transparent)]
    View(#[from] ViewError),
}

impl From<Error> for SelectError {
    fn from(error: Error) -> SelectError {
        SelectError::View(error.into())
    }
}

/// What a select reads, and how.
#[derive(Clone, Debug)]
pub struct SelectSummary {
    /// The projection as of the snapshot.
    pub projection: Arc<Projection>,
    /// The states hold all events up to here, inclusive, except in failed partitions.
    pub as_of: Position,
    /// The numbers of the columns in each row.
    pub columns: Vec<usize>,
    /// The number of the index that is read, if any.
    pub index: Option<u8>,
    /// True if all matching states are sorted in memory.
    pub sorts: bool,
}

/// A state that matches a select.
#[derive(Clone, Debug, PartialEq)]
pub struct Row {
    /// Its partition.
    pub partition: Partition,
    /// The requested columns.
    pub values: Vec<Value>,
    /// The stored JSON. Empty unless it was requested.
    pub state: Bytes,
    /// If the partition has failed, the position up to which the state holds all events.
    pub failed_at: Option<Position>,
}

/// The result of one step.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SelectPage {
    /// The rows that this step has found. There may be none, even if more follow.
    pub rows: Vec<Row>,
    /// The number of rows of all steps so far, whether they were returned or only counted.
    pub count: u64,
    /// The number of states that all steps so far have read.
    pub examined: u64,
    /// True if the select is complete.
    pub is_last: bool,
    /// The token for the next call, if the select has ended at its limit and more rows may follow.
    pub next: Option<Bytes>,
}

/// A select in progress. It must be dropped after an error and after its last page.
pub struct Selection<'s> {
    summary: SelectSummary,
    request: &'s Request,
    plan: &'s Plan,
    source: Source<'s>,
    failures: BTreeMap<Partition, FailedPartition>,
    /// The keys whose states are returned as they are read. It pauses while there is a sorter.
    scanner: Scanner<'s>,
    sorter: Option<Sorter<'s>>,
    /// The number of rows so far.
    count: u64,
    /// Once the limit is reached: the place of the last row, and the states examined by then.
    at_limit: Option<(Place, u64)>,
}

/// The result of reading at most one state.
enum Progress {
    Found(Row, Place),
    NothingYet,
    End,
}

impl State {
    /// See [`crate::Store::select`].
    pub(crate) fn select<T>(
        &self,
        projection: Id,
        generation: u32,
        request: &Request,
        run: impl FnOnce(Selection<'_>) -> T,
    ) -> Result<T, SelectError> {
        // The schema comes from the same entry of the log as the snapshot.
        let (known, found, snapshot) = self.snapshot_views(projection, generation)?;
        if known.live.number != generation {
            let gone = ViewError::Gone {
                projection,
                generation,
            };
            return Err(gone.into());
        }
        let schema = known.schema.clone().unwrap_or_default();
        let plan = Plan::new(projection, generation, &schema, request)?;

        let mut selection = Selection {
            request,
            plan: &plan,
            source: Source::new(&self.database, &snapshot, &known, plan.index()),
            failures: self.failures(projection, &found, &snapshot)?,
            scanner: Scanner::new(plan.ranges().clone()),
            sorter: None,
            count: 0,
            at_limit: None,
            summary: SelectSummary {
                projection: known,
                as_of: found.checkpoint.position,
                columns: plan.output().to_vec(),
                index: plan.index(),
                sorts: plan.sorts(),
            },
        };
        match plan.start() {
            None if plan.sorts() => selection.start_sorting(&[], None),
            None => {}
            Some(Place::Key(key)) => selection.scanner = Scanner::new(plan.ranges().after_key(key)),
            Some(Place::Sorted { prefix, sort_key }) => {
                selection.start_sorting(prefix, Some(sort_key.clone()));
            }
        }
        Ok(run(selection))
    }
}

impl Selection<'_> {
    /// Returns what is read, and how.
    pub fn summary(&self) -> &SelectSummary {
        &self.summary
    }

    /// Examines states within a limit, but at least one.
    ///
    /// # Errors
    /// [`SelectError`].
    pub fn step(&mut self, limit: PageLimit) -> Result<SelectPage, SelectError> {
        let examined_before = self.source.examined;
        let bytes_before = self.source.bytes;
        let mut page = SelectPage::default();
        let mut page_bytes = 0;
        page.is_last = self.request.limit == Some(0);

        while !page.is_last {
            match (self.advance()?, &self.at_limit) {
                (Progress::End, _) => page.is_last = true,
                (Progress::NothingYet, None) => {}
                // After the limit, the search continues for a while, to spare the caller an empty page.
                (Progress::NothingYet, Some((_, examined)))
                    if self.source.examined < examined + LOOK_AHEAD => {}
                (_, Some((place, _))) => {
                    page.next = Some(self.plan.token(place));
                    page.is_last = true;
                }
                (Progress::Found(row, place), None) => {
                    self.count += 1;
                    if self.request.limit == Some(self.count) {
                        self.at_limit = Some((place, self.source.examined));
                        page.is_last = self.request.count_only;
                    }
                    if !self.request.count_only {
                        page_bytes += row.bytes();
                        page.rows.push(row);
                    }
                }
            }
            let is_spent = self.source.examined - examined_before >= limit.records as u64
                || self.source.bytes - bytes_before >= limit.bytes as u64;
            if is_spent || page_bytes >= PAGE_BYTES {
                break;
            }
        }

        // An iterator would keep memtables and files alive while the caller waits.
        self.scanner.pause();
        if let Some(sorter) = &mut self.sorter {
            sorter.scanner().pause();
        }
        self.source.is_long = true;
        page.count = self.count;
        page.examined = self.source.examined;
        Ok(page)
    }

    /// Reads at most one state.
    fn advance(&mut self) -> Result<Progress, SelectError> {
        if self.sorter.is_some() {
            return self.advance_sorter();
        }
        let Some((key, stored)) = self.scanner.next(&mut self.source)? else {
            return Ok(Progress::End);
        };
        let plan = self.plan;
        if let Some(prefix) = plan.unsorted_prefix(&key) {
            self.start_sorting(prefix, None);
            return Ok(Progress::NothingYet);
        }
        let values = plan.read(&stored.state);
        if !matches(&self.summary.projection, plan, &stored, &values) {
            return Ok(Progress::NothingYet);
        }
        let row = self.row(&stored, &values)?;
        Ok(Progress::Found(row, Place::Key(key)))
    }

    /// Sorts the states whose keys have a prefix, and then continues with the keys after them.
    fn start_sorting(&mut self, prefix: &[u8], after: Option<Vec<u8>>) {
        let ranges = self.plan.ranges();
        // One row more than the limit shows whether a page follows.
        let remaining = self.request.limit.map(|limit| limit - self.count);
        let wanted = remaining.unwrap_or(u64::MAX).saturating_add(1);
        self.sorter = Some(Sorter::new(ranges, prefix, after, wanted));
        self.scanner = Scanner::new(ranges.after_prefix(prefix));
    }

    fn advance_sorter(&mut self) -> Result<Progress, SelectError> {
        let plan = self.plan;
        let sorter = self.sorter.as_mut().expect("the caller has checked it");
        match sorter.next() {
            SorterNeeds::States => {
                let Some((_, stored)) = sorter.scanner().next(&mut self.source)? else {
                    sorter.finish_pass();
                    return Ok(Progress::NothingYet);
                };
                let values = plan.read(&stored.state);
                if matches(&self.summary.projection, plan, &stored, &values) {
                    let sort_key = plan.sort_key(&stored.partition, &values)?;
                    sorter.offer(sort_key, stored.partition);
                }
                Ok(Progress::NothingYet)
            }
            // The sorter keeps no states, so this one is read a second time.
            SorterNeeds::Return(partition, place) => {
                let stored = self.source.state_of(partition)?;
                let row = self.row(&stored, &plan.read(&stored.state))?;
                Ok(Progress::Found(row, place))
            }
            SorterNeeds::Nothing => {
                self.sorter = None;
                Ok(Progress::NothingYet)
            }
        }
    }

    fn row(&self, stored: &StoredState, values: &StateValues<'_>) -> Result<Row, Rejection> {
        let state = if self.request.with_state {
            stored.state.clone()
        } else {
            Bytes::new()
        };
        let failure = self.failures.get(&stored.partition);
        Ok(Row {
            partition: stored.partition.clone(),
            values: values.row(self.plan.output(), state.len())?,
            state,
            failed_at: failure.map(|failure| failure.through),
        })
    }
}

/// True if a stored state exists for callers, and satisfies all conditions.
fn matches(
    projection: &Projection,
    plan: &Plan,
    stored: &StoredState,
    values: &StateValues<'_>,
) -> bool {
    // A document that is removed while its projection is being attached remains as an empty object.
    let is_removed = projection.inline.is_some() && stored.state == "{}";
    !is_removed && plan.matches(&stored.partition, values)
}

impl Row {
    /// Returns its approximate size in a response, in bytes.
    fn bytes(&self) -> usize {
        let mut bytes = ITEM_BYTES + self.partition.as_str().len() + self.state.len();
        for value in &self.values {
            bytes += ITEM_BYTES;
            if let Value::Text(text) = value {
                bytes += text.len();
            }
        }
        bytes
    }
}
