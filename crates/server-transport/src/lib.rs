//! The port of a node: the listener, TLS, the checks that precede every handler, and the node's own
//! HTTP endpoints. It receives the routes of the APIs, and does not depend on them.
#![forbid(unsafe_code)]

mod admission;
mod calls;
mod context;
pub mod http;
mod http2;
pub mod listener;
mod open_calls;
mod read_cost;
pub mod tls;
mod write_coalescing;

pub use context::Context;
