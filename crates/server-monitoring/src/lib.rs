//! What a node reports about itself: metrics, traces, its log, its health and the members it knows.
#![forbid(unsafe_code)]

pub mod backup;
pub mod context;
pub mod health;
pub mod logs;
pub mod members;
pub mod metrics;
pub mod statistics;
pub mod tasks;
pub mod telemetry;
pub mod time;
