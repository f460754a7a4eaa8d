//! A load generator for Annals that uses the wire protocol. Its loop also measures other systems.
//!
//! The command is `annals cluster bench`. A measurement has these steps:
//!
//! 1. [`target`] opens one connection for every 16 clients, so that the results reflect
//!    applications and not the limits of one HTTP/2 connection.
//! 2. The module of the workload ([`append`], [`read`], [`subscribe`], [`mixed`]) creates workers.
//!    Each is one client with one request in flight.
//! 3. [`load`] runs the workers in a closed or an open loop and measures them. Requests that get no
//!    response, for example during a leader change, are retried (`outage`). To measure overload,
//!    `open_loop` sends each request only once.
//! 4. Every response is checked ([`sequence`], `streams`). An incorrect response ends the run,
//!    because its speed is meaningless.
//! 5. The [`report`] contains the results, as a table and as JSON.
//!
//! The load generator shares the machine with the servers that it measures, so it minimizes its own
//! CPU use: events are copied from templates into the connection's buffer, and only the checked
//! fields of a response are decoded (`wire`).
#![forbid(unsafe_code)]

pub mod append;
mod event;
pub mod length;
pub mod load;
pub mod mixed;
mod open_loop;
mod outage;
pub mod read;
pub mod report;
pub mod sequence;
mod streams;
pub mod subscribe;
pub mod target;
pub mod watch;
mod wire;
