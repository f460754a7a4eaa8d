//! Selects: requests that filter, sort and count the states of a projection by their columns.
//!
//! This module validates a [`Request`] and makes a [`Plan`] for it. The store executes the plan.
//!
//! # Invariants
//! - An index only narrows the states that are examined. Every condition is checked on the state
//!   itself, so the set of matching states does not depend on the plan.
//! - A token names a place in the order of one plan, not a row. A state that has not changed keeps its
//!   place, so paging returns it exactly once.

mod filter;
mod plan;
mod ranges;
mod token;

use bytes::Bytes;

pub use self::plan::Plan;
pub use self::ranges::KeyRanges;
pub use self::token::Place;
use super::schema::{RowTooLarge, Value};

/// The maximum number of conditions of a select.
/// Limit (columns): INVALID_ARGUMENT.
pub const CONDITIONS_MAX: usize = 64;
/// The maximum number of values in all conditions of a select.
/// Limit (columns): INVALID_ARGUMENT.
pub const VALUES_MAX: usize = 1_000;
/// The maximum total size of the strings in the conditions of a select, in bytes.
/// Limit (columns): INVALID_ARGUMENT.
pub const VALUES_BYTES_MAX: usize = 256 * 1024;
/// The maximum number of columns in the order of a select.
/// Limit (columns): INVALID_ARGUMENT.
pub const ORDER_COLUMNS_MAX: usize = 8;
/// The highest limit with which states can be sorted in an order that no index has.
/// Limit (columns): FAILED_PRECONDITION.
pub const SORTED_ROWS_MAX: u64 = 10_000;
/// The maximum size of the values by which one state is sorted in memory, in bytes.
/// Limit (columns): RESOURCE_EXHAUSTED.
pub const SORT_KEY_BYTES_MAX: usize = 64 * 1024;

/// A select as a caller has sent it. The default returns the names of all partitions.
#[derive(Clone, Debug, Default)]
pub struct Request {
    /// All of them must hold.
    pub conditions: Vec<Condition>,
    /// The most significant column comes first. If it is empty, the plan determines the order.
    pub order: Vec<Order>,
    /// The maximum number of rows. `None` means all.
    pub limit: Option<u64>,
    /// The token of the previous page, or empty for the first one.
    pub after: Bytes,
    /// The columns to return.
    pub columns: Columns,
    /// True if rows have the whole state.
    pub with_state: bool,
    /// True if rows are only counted.
    pub count_only: bool,
}

/// The declared columns that a select returns.
#[derive(Clone, Debug)]
pub enum Columns {
    /// All, in the order of their declaration.
    All,
    /// Those with these names, in this order.
    Named(Vec<String>),
}

impl Default for Columns {
    fn default() -> Columns {
        Columns::Named(Vec::new())
    }
}

/// A condition on one column. As in SQL, NULL satisfies only [`Operator::IsNull`].
#[derive(Clone, Debug)]
pub struct Condition {
    /// A declared column, or `partition`.
    pub column: String,
    /// The comparison.
    pub operator: Operator,
    /// None for the tests for NULL, any number for [`Operator::In`], and otherwise one.
    pub operands: Vec<Operand>,
}

/// The comparison in a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    /// `=`
    Equal,
    /// `<>`
    NotEqual,
    /// `<`
    Less,
    /// `<=`
    LessOrEqual,
    /// `>`
    Greater,
    /// `>=`
    GreaterOrEqual,
    /// Equal to one of the operands.
    In,
    /// A text that starts with the operand.
    Prefix,
    /// `IS NULL`
    IsNull,
    /// `IS NOT NULL`
    IsNotNull,
}

/// A value in a condition.
#[derive(Clone, Debug)]
pub enum Operand {
    /// It must have the type of the column.
    Typed(Value),
    /// It is parsed as the type of the column.
    Literal(String),
}

/// One column of an order. NULL is greater than every value.
#[derive(Clone, Debug)]
pub struct Order {
    /// A declared column, or `partition`.
    pub column: String,
    /// True if the greatest value comes first.
    pub descending: bool,
}

/// The reason why a select is not executed, or not to its end.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The request is wrong for this schema, or exceeds a limit.
    #[error("{message}")]
    Invalid {
        /// The part of the request that is wrong.
        field: &'static str,
        /// What is wrong with it.
        message: String,
    },
    /// No index has the order, and the limit is too high to sort in memory.
    #[error(
        "No index has this order. Set a limit of at most {SORTED_ROWS_MAX}, or add an index and \
         rebuild the projection."
    )]
    OrderNeedsIndex,
    /// The values of a state exceed [`SORT_KEY_BYTES_MAX`].
    #[error(
        "A state cannot be sorted, because its values in the order exceed {} KiB.",
        SORT_KEY_BYTES_MAX >> 10
    )]
    SortKeyTooLong,
    /// The token is of another generation.
    #[error(
        "The projection was rebuilt, reset or replaced after the previous page. Start again from \
         the first page."
    )]
    StaleToken,
    /// A row is too large to send.
    #[error(transparent)]
    RowTooLarge(#[from] RowTooLarge),
}

impl Rejection {
    fn invalid(field: &'static str, message: impl Into<String>) -> Rejection {
        Rejection::Invalid {
            field,
            message: message.into(),
        }
    }
}
