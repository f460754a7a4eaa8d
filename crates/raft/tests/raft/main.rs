//! The integration tests of `annals-raft`: nodes over real sockets.
//!
//! The simulation is a separate binary, because its feature replaces the runtime of every node.

mod cluster;
mod moved;
mod rules;
mod scrub;
mod single;
mod support;
