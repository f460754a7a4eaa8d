//! The rules of connectors. Workers run them in another process, and report their progress in streams.
#![forbid(unsafe_code)]

pub mod erasure;
mod streams;
