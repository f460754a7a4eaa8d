//! Node-to-node RPC.
//!
//! - [`transport`] abstracts connections, and the host names that a caller has proved.
//! - [`connector`] opens every connection to another node. It finds the node through DNS and the
//!   [`address_book`], and wraps the connection in a [`socket`] that the book can close.
//! - [`peer`] is the client side: it implements the consensus library's network for one peer.
//! - [`service`] is the server side: it authenticates and handles requests from peers.
//! - [`acks`] remembers what followers have acknowledged, to detect one that has lost entries.
//!
//! The messages are encoded by [`crate::codec`].

pub(crate) mod acks;
pub(crate) mod address_book;
pub(crate) mod connector;
pub(crate) mod peer;
pub(crate) mod service;
pub(crate) mod socket;
pub(crate) mod transport;
