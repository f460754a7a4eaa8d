//! The services for streams over a real socket: invalid requests, and edge cases of reads and
//! subscriptions.
//!
//! Each test has its own node. Whatever a test sends, the node must continue to serve: each hostile
//! test ends with [`node::assert_serving`].

mod append;
mod append_records;
mod authority;
mod background;
mod batch_append;
mod broken_off;
mod consistency;
mod delete;
mod groups;
mod import;
mod node;
mod past;
mod permissions;
mod read;
mod requests;
mod scan;
mod slow;
mod subscribe;
