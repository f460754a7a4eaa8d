//! Export and import of single events, through the public protocol.

pub mod admission;
pub mod buffer;
pub mod compatibility;
pub mod gaps;
pub mod history;
pub mod import;
pub mod line;
pub mod overlap;
pub mod owned;
pub mod races;
pub mod stubs;
pub mod target;
