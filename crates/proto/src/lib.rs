//! The wire protocol of Annals: messages, clients and server traits, generated from the files under
//! `proto/`.
//!
//! A module path is a protobuf package:
//!
//! | Module | Contents |
//! |---|---|
//! | `event_store::client` | shared types of the first-generation API |
//! | `event_store::client::{streams, persistent_subscriptions, projections, users, operations, gossip, server_features, monitoring}` | its services |
//! | `kurrentdb::protocol::v2::streams` | second-generation appends, with their `errors` |
//! | `kurrent::rpc` | errors common to second-generation calls |
//! | `google::rpc` | the rich error model |
//! | `annals::v1` | administration of an Annals cluster |
//! | `annals::internal::v1` | what nodes say to each other, and what they store |
//!
//! All but the last two are the contract of the official KurrentDB clients. It is
//! not ours to change, and `tests/contract.rs` holds every field of it in place.
//!
//! Things to know when using the generated types:
//!
//! - `bytes` fields are [`prost::bytes::Bytes`], so a payload is passed on, not copied. A server copies
//!   them once, out of the request ([`decode_request`]).
//! - `google.protobuf.Empty` becomes `()`, other well-known types come from
//!   [`prost_types`]; `event_store.client.Empty` is a message of its own.
//! - The metadata of an event in an append is a list of entries, as it is on the wire: a key
//!   may come twice, and then the last one counts.
//! - An unset oneof or message is `None`. Whether that is allowed is decided where
//!   a request is parsed, not here: this crate has no rules.

#![forbid(unsafe_code)]

pub mod batch;
mod error_code;
mod request;
mod unary;

use prost::bytes::Bytes;

pub use error_code::{CONFLICT_POSITION_TRAILER, ErrorCode, ErrorTrailers};
use event_store::client::streams::append_req::proposed_message::MetadataEntry;
pub use generated::*;
pub use request::decode_request;

/// All files of `proto/` with their imports, as a serialised
/// `google.protobuf.FileDescriptorSet` without comments. For gRPC reflection.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// The keepalive options of every connection string that Annals suggests for another machine.
///
/// The values are milliseconds, and are the defaults of most official clients. The Python client
/// has no default, and without them waits for many minutes if its node's machine dies.
pub const KEEP_ALIVE_OPTIONS: &str = "keepAliveInterval=10000&keepAliveTimeout=10000";

// Docs come from the comments in proto/, which explain what needs explaining
// rather than every field; shape and names come from the contract.
#[allow(missing_docs, clippy::all, rustdoc::all)]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/modules.rs"));
}

impl MetadataEntry {
    /// An entry of these two texts.
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        MetadataEntry {
            key: key.into(),
            value: value.into(),
        }
    }
}

/// The beginning of the last line of a projection's `stateReason`, if that line warns about the history from
/// which its states were computed. Such a warning is no failure.
pub const HISTORY_WARNING: &str = "history warning: ";

/// A header of `State` and `Result`. The call waits and fails as usual, but returns an empty object.
pub const OMIT_STATE: &str = "annals-omit-state";

/// A header of the response to `TruncateParked`: the number of messages that the call has dropped.
pub const DROPPED: &str = "annals-dropped";

/// The retry delay of a consumer group, such as `1s..5m`: a header of `Create` and `Update`, and of the
/// response to `GetInfo`. The official protocol has no field for it.
pub const RETRY_DELAY: &str = "annals-retry-delay";

/// The number of the strategy `PinnedByCorrelation`. The official protocol has none, and an update
/// cannot specify a strategy by name.
pub const PINNED_BY_CORRELATION: i32 = 3;

/// Completes "events …" with every reason why the states of a projection can lack an event.
pub const OMISSION_CAUSES: &str = "were truncated, deleted, expired or scavenged, are links that cannot be followed, are marked as JSON but have invalid data, or were rejected";

/// The start of the warnings of a projection that has rejected events. Clients recognize it.
pub const REJECTION_WARNING: &str = "events were rejected";

/// A header of an append to a system stream or to metadata. Under overload, such appends have a share of
/// their own, so that an account's other appends cannot keep it from changing permissions.
pub const SYSTEM_APPEND: &str = "annals-system-append";
