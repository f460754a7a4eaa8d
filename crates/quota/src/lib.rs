//! Quotas: everything that callers hold on a node for the duration of a call.
//!
//! A [`Pool`] has a limit for the node, and a share for each [`Key`], so that no account can use it
//! up. A call holds its part as a [`Guard`]. Every pool has a row in [`table`], from which its metrics
//! and its row in docs/reference/limits.md follow.
//!
//! There is one type, but there are many pools. A call that holds a part of one pool may wait for
//! another only if no call waits for them in the opposite order.

#![forbid(unsafe_code)]

mod key;
mod pool;
pub mod table;

pub use key::Key;
pub use pool::{Exhausted, Guard, Pool, Size, Usage, usage};
