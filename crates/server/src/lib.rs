//! The process around a node: it starts the parts, and wires the APIs to the transport.
//!
//! Start with [`run`], which starts everything in order. `docs/architecture.md` follows an append
//! and a read through the code.
#![forbid(unsafe_code)]

pub mod context;
mod error_code;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod recover;
pub mod run;
mod seeds;
pub mod verify;
mod waiting;
pub mod web;

pub use annals_access::api_key::generate as generate_api_key;
pub use annals_access::local_token::read as read_local_token;
pub use annals_core::projection::Schema as ProjectionSchema;
pub use annals_projections::check_emitted;
#[cfg(feature = "micro")]
#[doc(hidden)]
pub use annals_server_common::records::micro;
pub use annals_server_config::{self as config, Config, memory, version};
pub use annals_server_monitoring::logs::{self, Logs};
pub use annals_server_monitoring::metrics::{self, Metrics};
pub use annals_server_monitoring::{telemetry, time};
pub use annals_server_transport::tls;
pub use context::Context;
pub use run::{RunError, Server, run};
