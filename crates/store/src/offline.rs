//! Tools that examine a directory while no store has it open.

pub mod search;
pub mod verify;
