//! What scripts can rely on. Each test is one scenario, in the order in which an author would meet them.

mod caller;
mod defining;
mod emitting;
mod events;
mod limits;
mod partitions;
mod process;
mod results;
mod sandbox;
mod splits;
mod states;
