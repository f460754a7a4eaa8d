//! Keeps a statement on one snapshot of each projection.
//!
//! A node has only the latest states, and each select takes a new snapshot of them. So a statement that reads a
//! projection repeatedly copies all of its states once, and evaluates its selects on that copy. If the states are
//! too large for that, the node evaluates each select, and the statement fails if they have changed in between.

use std::cmp::Ordering;
use std::collections::{HashMap, HashSet};
use std::sync::{Arc, OnceLock};

use annals_client::select::{
    Column, Condition, Operator, Row, Selecting, StateQuery, Summary, Value,
};
use datafusion_execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use parking_lot::Mutex;

use super::Pages;
use super::restart::KeptSelect;
use crate::engine::error::{Error, Result, code};

/// The memory for all states that one statement keeps, in bytes.
const COPIES_BYTES_MAX: usize = 64 * 1024 * 1024;
/// They get at most this fraction of the memory for statements. Its operators need the rest.
const COPIES_MEMORY_DIVISOR: usize = 4;

/// The part of the session's memory that holds states.
pub(super) struct StateMemory {
    reservation: Mutex<MemoryReservation>,
    bytes_max: usize,
}

impl StateMemory {
    /// Returns false if the memory is not available.
    pub(super) fn reserve(&self, bytes: usize) -> bool {
        let reservation = self.reservation.lock();
        reservation.size() + bytes <= self.bytes_max && reservation.try_grow(bytes).is_ok()
    }

    fn release(&self, bytes: usize) {
        self.reservation.lock().shrink(bytes);
    }
}

/// The current states that were read, by the name of the projection.
pub(crate) type StateVersions = Mutex<HashMap<String, StateVersion>>;

#[derive(Debug)]
pub(crate) struct StateVersion {
    as_of: u64,
    digest: u64,
    /// The number of statements that have read it, in an attempt that was not abandoned.
    readers: usize,
}

/// What a statement has read of each projection, by name.
pub(crate) struct StateReads {
    /// The id and the generation, of current and of past states.
    builds: Mutex<HashMap<String, (u32, u32)>>,
    /// The statements of a `REPEATABLE READ` transaction share them.
    versions: Arc<StateVersions>,
    /// The projections for which this attempt counts as a reader in `versions`.
    recorded: Mutex<HashSet<String>>,
    /// `None` if the states could not be copied.
    copies: Mutex<HashMap<String, Option<Arc<StateCopy>>>>,
    /// The selects that were newer than the position of an earlier attempt.
    selects: Mutex<HashMap<String, KeptSelect>>,
    pub(super) memory: StateMemory,
}

impl StateReads {
    pub(crate) fn new(
        pool: &Arc<dyn MemoryPool>,
        pool_bytes: usize,
        versions: Arc<StateVersions>,
    ) -> Self {
        StateReads {
            builds: Mutex::default(),
            versions,
            recorded: Mutex::default(),
            copies: Mutex::default(),
            selects: Mutex::default(),
            memory: StateMemory {
                reservation: Mutex::new(MemoryConsumer::new("states").register(pool)),
                bytes_max: COPIES_BYTES_MAX.min(pool_bytes / COPIES_MEMORY_DIVISOR),
            },
        }
    }

    /// Records a read. Fails if an earlier one saw another build, whose script may differ.
    pub(super) fn record_build(&self, name: &str, id: u32, generation: u32) -> Result<()> {
        let build = (id, generation);
        if *self.builds.lock().entry(name.to_owned()).or_insert(build) == build {
            return Ok(());
        }
        let message = format!("projection \"{name}\" was rebuilt or reset during the statement");
        Err(Error::new(code::SERIALIZATION_FAILURE, message).with_hint("Try again."))
    }

    /// Records a read of the current states. Fails if an earlier one may have seen others.
    pub(super) fn record_version(&self, name: &str, as_of: u64, digest: u64) -> Result<()> {
        let mut versions = self.versions.lock();
        let known = versions.entry(name.to_owned()).or_insert(StateVersion {
            as_of,
            digest,
            readers: 0,
        });
        if known.as_of == as_of && known.digest == digest {
            if self.recorded.lock().insert(name.to_owned()) {
                known.readers += 1;
            }
            return Ok(());
        }
        let message = format!("projection \"{name}\" changed between two reads");
        Err(Error::new(code::SERIALIZATION_FAILURE, message)
            .with_hint("Try again, read it once in a WITH query, or add AS OF annals_position()."))
    }

    /// Forgets the versions that only this attempt has read.
    pub(super) fn forget_versions(&self) {
        let mut versions = self.versions.lock();
        for name in self.recorded.lock().drain() {
            if let Some(version) = versions.get_mut(&name) {
                version.readers -= 1;
            }
        }
        versions.retain(|_, version| version.readers > 0);
    }

    /// True if this attempt has read the current states, or if a copy would not help to do so.
    pub(crate) fn has_read(&self, name: &str) -> bool {
        self.has_tried_copy(name) || self.versions.lock().contains_key(name)
    }

    /// True if the statement has tried to copy the states.
    pub(super) fn has_tried_copy(&self, name: &str) -> bool {
        self.copies.lock().contains_key(name)
    }

    pub(super) fn copy(&self, name: &str) -> Option<Arc<StateCopy>> {
        self.copies.lock().get(name).cloned().flatten()
    }

    pub(super) fn keep_copy(&self, name: &str, copy: Option<StateCopy>) {
        if copy.is_some() {
            self.selects.lock().remove(name);
        }
        self.copies
            .lock()
            .insert(name.to_owned(), copy.map(Arc::new));
    }

    pub(super) fn keep_select(&self, name: &str, select: KeptSelect) {
        self.selects.lock().insert(name.to_owned(), select);
    }

    pub(super) fn has_kept_select(&self, name: &str) -> bool {
        self.selects.lock().contains_key(name)
    }

    /// True if a kept select still occupies its connection.
    pub(crate) fn has_open_select(&self) -> bool {
        self.selects.lock().values().any(KeptSelect::is_open)
    }

    pub(super) fn replay_select(
        &self,
        name: &str,
        query: &StateQuery,
        indexes: &[usize],
    ) -> Option<(Summary, Pages)> {
        self.selects.lock().get_mut(name)?.replay(query, indexes)
    }
}

/// All states of a projection, from one snapshot.
#[derive(Debug)]
pub(super) struct StateCopy {
    pub(super) columns: Vec<Column>,
    pub(super) rows: Vec<Row>,
    /// The position up to which the states reflect the log.
    pub(super) as_of: u64,
    /// The rows in the order of each column, and last of `partition`. The first lookup sorts them.
    indexes: Vec<OnceLock<Vec<usize>>>,
}

impl StateCopy {
    fn new(columns: Vec<Column>, as_of: u64) -> Self {
        StateCopy {
            indexes: vec![OnceLock::new(); columns.len() + 1],
            columns,
            rows: Vec::new(),
            as_of,
        }
    }

    /// Reads all rows of a select. Returns `None` if they need more memory than is available.
    pub(super) async fn read(
        selecting: &mut Selecting,
        memory: &StateMemory,
    ) -> Result<Option<Self>> {
        let summary = selecting.summary();
        let mut copy = StateCopy::new(summary.columns.clone(), summary.as_of);
        let mut reserved = 0;
        while let Some(rows) = selecting.next().await? {
            let bytes = rows.iter().map(memory_bytes).sum();
            if !memory.reserve(bytes) {
                memory.release(reserved);
                return Ok(None);
            }
            reserved += bytes;
            copy.rows.extend(rows);
        }
        Ok(Some(copy))
    }

    /// Returns the indexes of the rows that a node would return, in its order.
    pub(super) fn select(&self, query: &StateQuery) -> Vec<usize> {
        let mut found = self.candidates(&query.conditions);
        for condition in &query.conditions {
            self.filter(&mut found, condition);
        }

        // The sort is stable, so the most significant column comes last.
        for order in query.order.iter().rev() {
            self.sort(&mut found, self.place(&order.column), order.descending);
        }
        if let Some(limit) = query.limit {
            found.truncate(usize::try_from(limit).unwrap_or(usize::MAX));
        }
        found
    }

    /// Returns the rows that satisfy the most selective equality, or all rows, in their stored order.
    fn candidates(&self, conditions: &[Condition]) -> Vec<usize> {
        let is_equality = |it: &&Condition| matches!(it.operator, Operator::Equal | Operator::In);
        let lookups = conditions
            .iter()
            .filter(is_equality)
            .map(|it| self.look_up(it));
        let Some(runs) = lookups.min_by_key(|runs| runs.iter().map(|run| run.len()).sum::<usize>())
        else {
            return (0..self.rows.len()).collect();
        };
        let mut found = runs.concat();
        found.sort_unstable();
        found.dedup();
        found
    }

    /// Returns the rows that have each value of a condition.
    fn look_up(&self, condition: &Condition) -> Vec<&[usize]> {
        let place = self.place(&condition.column);
        let index = self.index(place);
        let equal_to = |key: Key<'_>| {
            let start = index.partition_point(|row| self.key(*row, place) < key);
            let end = index.partition_point(|row| self.key(*row, place) <= key);
            &index[start..end]
        };
        condition.values.iter().map(Key::of).map(equal_to).collect()
    }

    fn index(&self, place: Option<usize>) -> &[usize] {
        self.indexes[place.unwrap_or(self.columns.len())].get_or_init(|| {
            let mut rows = Vec::from_iter(0..self.rows.len());
            self.sort(&mut rows, place, false);
            rows
        })
    }

    fn sort(&self, rows: &mut [usize], place: Option<usize>, descending: bool) {
        rows.sort_by(|one, other| {
            let ordering = self.key(*one, place).compare(&self.key(*other, place));
            if descending {
                ordering.reverse()
            } else {
                ordering
            }
        });
    }

    fn filter(&self, found: &mut Vec<usize>, condition: &Condition) {
        let place = self.place(&condition.column);
        let mut operands: Vec<Key<'_>> = condition.values.iter().map(Key::of).collect();
        operands.sort_by(Key::compare);
        found.retain(|row| {
            self.key(*row, place)
                .satisfies(condition.operator, &operands)
        });
    }

    /// Returns the place of a column among the values of a row, or `None` for `partition`.
    fn place(&self, name: &str) -> Option<usize> {
        self.columns.iter().position(|column| column.name == name)
    }

    fn key(&self, row: usize, place: Option<usize>) -> Key<'_> {
        let row = &self.rows[row];
        match place {
            Some(place) => Key::of(&row.values[place]),
            None => Key::Text(&row.partition),
        }
    }
}

/// Estimates the memory of a row.
fn memory_bytes(row: &Row) -> usize {
    let mut bytes = size_of::<Row>() + row.partition.len() + row.state.len();
    for value in &row.values {
        bytes += size_of::<Value>();
        if let Value::Text(text) = value {
            bytes += text.len();
        }
    }
    bytes
}

/// A value with the order that a node gives it. NULL is the greatest.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Key<'a> {
    Text(&'a str),
    Integer(i64),
    Double(f64),
    Null,
}

impl<'a> Key<'a> {
    fn of(value: &'a Value) -> Self {
        match value {
            Value::Null => Key::Null,
            Value::Text(text) | Value::Literal(text) => Key::Text(text),
            Value::BigInt(number) | Value::Timestamp(number) => Key::Integer(*number),
            Value::Double(number) => Key::Double(*number),
            Value::Boolean(flag) => Key::Integer(i64::from(*flag)),
        }
    }

    fn compare(&self, other: &Self) -> Ordering {
        self.partial_cmp(other).expect("doubles are finite")
    }

    /// Evaluates a condition whose operands are sorted.
    fn satisfies(self, operator: Operator, operands: &[Self]) -> bool {
        match operator {
            Operator::IsNull => self == Key::Null,
            _ if self == Key::Null => false,
            Operator::IsNotNull => true,
            Operator::Equal | Operator::In => operands
                .binary_search_by(|operand| operand.compare(&self))
                .is_ok(),
            Operator::NotEqual => self != operands[0],
            Operator::Less => self < operands[0],
            Operator::LessOrEqual => self <= operands[0],
            Operator::Greater => self > operands[0],
            Operator::GreaterOrEqual => self >= operands[0],
            Operator::Prefix => matches!(
                (self, operands[0]),
                (Key::Text(text), Key::Text(prefix)) if text.starts_with(prefix)
            ),
            Operator::Unspecified => unreachable!("a scan sets the operator"),
        }
    }
}

#[cfg(test)]
mod tests {
    use datafusion_execution::memory_pool::FairSpillPool;

    use super::*;

    fn pool() -> Arc<dyn MemoryPool> {
        Arc::new(FairSpillPool::new(1000))
    }

    #[test]
    fn kept_states_take_a_part_of_the_memory_until_the_statement_ends() {
        let pool = pool();
        let reads = StateReads::new(&pool, 1000, Arc::default());
        assert!(reads.memory.reserve(200));
        assert!(!reads.memory.reserve(200));
        assert_eq!(pool.reserved(), 200);
        drop(reads);
        assert_eq!(pool.reserved(), 0);
    }

    #[test]
    fn a_statement_does_not_read_two_builds_of_a_projection() {
        let reads = StateReads::new(&pool(), 1000, Arc::default());
        assert!(reads.record_build("orders", 1, 1).is_ok());
        assert!(reads.record_build("carts", 2, 2).is_ok());
        assert!(reads.record_build("orders", 1, 1).is_ok());

        for (id, generation) in [(1, 2), (3, 1)] {
            let recorded = reads.record_build("orders", id, generation);
            let error = recorded.expect_err("it was replaced");
            assert_eq!(error.code, code::SERIALIZATION_FAILURE);
        }
    }

    #[test]
    fn a_statement_does_not_read_two_versions_of_the_states() {
        let reads = StateReads::new(&pool(), 1000, Arc::default());
        assert!(reads.record_version("orders", 10, 7).is_ok());
        assert!(reads.record_version("orders", 10, 7).is_ok());
        assert!(reads.record_version("orders", 11, 7).is_err());
        assert!(reads.record_version("orders", 10, 8).is_err());
    }

    #[test]
    fn a_restart_does_not_forget_what_another_statement_has_read() {
        let versions = Arc::<StateVersions>::default();
        let earlier = StateReads::new(&pool(), 1000, Arc::clone(&versions));
        let later = StateReads::new(&pool(), 1000, versions);
        assert!(earlier.record_version("orders", 10, 7).is_ok());
        assert!(later.record_version("orders", 10, 7).is_ok());
        assert!(later.record_version("carts", 12, 7).is_ok());

        later.forget_versions();
        assert!(later.record_version("carts", 13, 7).is_ok());
        assert!(later.record_version("orders", 13, 7).is_err());
    }

    #[test]
    fn an_equality_examines_only_the_copied_rows_that_satisfy_it() {
        let column = Column {
            name: "gate".to_owned(),
            ..Column::default()
        };
        let mut copy = StateCopy::new(vec![column], 0);
        for (partition, gate) in [
            ("a", Value::BigInt(2)),
            ("b", Value::Null),
            ("c", Value::BigInt(1)),
            ("d", Value::BigInt(2)),
        ] {
            copy.rows.push(Row {
                partition: partition.to_owned(),
                values: vec![gate],
                state: Default::default(),
                as_of: 0,
            });
        }
        let is_in = |column: &str, values| Condition {
            column: column.to_owned(),
            operator: Operator::In,
            values,
        };
        let gates = is_in("gate", [2, 1, 2, 7].map(Value::BigInt).into());
        let partition = is_in("partition", vec![Value::Text("d".to_owned())]);

        assert_eq!(copy.candidates(&[]), [0, 1, 2, 3]);
        assert_eq!(copy.candidates(std::slice::from_ref(&gates)), [0, 2, 3]);
        assert_eq!(copy.candidates(&[gates, partition]), [3]);
    }

    #[test]
    fn null_satisfies_no_comparison_and_is_the_greatest_value() {
        let two = [Key::Integer(2)];
        assert!(Key::Integer(3).satisfies(Operator::Greater, &two));
        assert!(!Key::Null.satisfies(Operator::Greater, &two));
        assert!(!Key::Null.satisfies(Operator::NotEqual, &two));
        assert!(Key::Null.satisfies(Operator::IsNull, &[]));
        assert!(Key::Double(-0.0).satisfies(Operator::Equal, &[Key::Double(0.0)]));
        assert_eq!(Key::Null.compare(&two[0]), Ordering::Greater);
    }
}
