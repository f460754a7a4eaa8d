//! The basic values of a log, their limits, and the encoding that all formats share.

pub mod event;
pub mod expected;
pub mod limits;
pub mod moment;
pub mod position;
pub mod revision;
pub mod snapshot;
pub mod stream_name;
pub mod tag;
pub mod timer;
pub(crate) mod wire;
