//! The process around a node: configuration, one listener, gRPC services,
//! HTTP, metrics and health.
//!
//! Start with [`run`], which starts everything in order. `docs/architecture.md` follows an append
//! and a read through the code.
#![forbid(unsafe_code)]

mod address;
mod authentication;
mod backup;
mod calls;
pub mod config;
mod consistency;
pub mod context;
mod deadline;
mod error_code;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod grpc;
pub mod health;
mod http;
mod inbound_budget;
mod leaving;
pub mod limits;
mod listener;
pub mod logs;
mod maintenance;
mod members;
pub mod memory;
pub mod metrics;
mod open_calls;
mod overload;
pub mod recover;
mod request_body;
pub mod run;
mod scavenge;
mod seeds;
mod statistics;
mod status;
mod tasks;
pub mod telemetry;
pub mod time;
pub mod tls;
pub mod verify;
pub mod version;
mod waiting;
pub mod web;
mod work;
mod write_coalescing;

pub use annals_access::api_key::generate as generate_api_key;
pub use annals_access::local_token::read as read_local_token;
pub use annals_core::projection::Schema as ProjectionSchema;
pub use annals_projections::check_emitted;
pub use config::Config;
pub use context::Context;
#[cfg(feature = "micro")]
#[doc(hidden)]
pub use grpc::streams::micro;
pub use logs::Logs;
pub use metrics::Metrics;
pub use run::{RunError, Server, run};
