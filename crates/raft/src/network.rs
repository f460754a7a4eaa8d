//! The client side of node-to-node RPC. The server side is [`crate::service`].
//!
//! - [`connector`] opens every connection to another node. It finds the node through DNS and the
//!   [`address_book`], and wraps the connection in a [`socket`] that the book can close.
//! - [`peer`] implements the consensus library's network for one peer.
//! - [`acks`] remembers what followers have acknowledged, to detect one that has lost entries.
//!
//! The messages are encoded by [`crate::codec`].

pub(crate) mod acks;
pub(crate) mod address_book;
pub(crate) mod connector;
pub(crate) mod peer;
pub(crate) mod socket;
