//! The integration tests of `annals-core`: the rules against independent models.

mod erasure;
mod import;
mod model;
mod permissions;
mod projection;
mod proposal;
mod scavenge;
