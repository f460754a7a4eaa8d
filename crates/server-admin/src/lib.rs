//! The API of administration: accounts, the cluster, erasures and maintenance, with the tasks that
//! drain and scavenge a node. Development builds do not optimise it, so nothing here runs per event.
#![forbid(unsafe_code)]

mod context;
mod grpc;
pub mod maintenance;
pub mod scavenge;
pub mod work;

pub use self::context::Context;
pub use self::grpc::add_routes;
