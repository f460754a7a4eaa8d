//! The acceptance tests of dynamic consistency boundaries, against the HTTP API of real nodes.
//!
//! Each load ends after a number of appends, not after a time. Its results are compared with a naive
//! filter over the whole log.
//!
//! | file | content |
//! |---|---|
//! | `conformance` | concurrent writers, on one node and on three with faults |
//! | `copies` | retries, and decisions after a scavenge, a catch-up and a restore |
//! | `limits` | invalid requests, and expensive searches |
//! | `api`, `nodes` | the client and the nodes |

mod api;
mod conformance;
mod copies;
mod limits;
mod nodes;
