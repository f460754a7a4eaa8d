//! What the APIs of a node and its transport share: callers, consistency, limits, statuses, and the
//! wire format of events. It implements no service.
#![forbid(unsafe_code)]

pub mod authentication;
pub mod consistency;
pub mod context;
pub mod deadline;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
pub mod grpc;
pub mod identity;
pub mod inbound_budget;
pub mod leaving;
pub mod limits;
pub mod overload;
pub mod projection_wait;
pub mod records;
pub mod request_body;
pub mod site;
pub mod status;
