//! The web console and the HTTP API.
//!
//! Both are clients of the node that serves them. Each HTTP request comes with a connection to that
//! node, and all gRPC requests on it carry the caller's credentials. This crate therefore cannot show
//! or do more than the caller could over gRPC. The exceptions are listed in [`ServingNode`].
//!
//! # Invariants
//!
//! - Pages are rendered on the server and can be read without JavaScript.
//! - Data from the log is always escaped. Only `maud` templates and the Markdown renderer produce markup.
//! - `GET` changes nothing, except that a provider's callback starts a session.
//! - The API ignores cookies, and pages accept no other credentials.
//! - Whatever the log contains, a page has a bounded number of rows, and each string a bounded length.
#![forbid(unsafe_code)]

mod actions;
mod api;
mod budget;
mod context;
mod cookies;
mod export;
mod metrics;
mod node;
mod pages;
mod parameters;
mod problem;
mod router;
mod routes;
mod scan;
mod selection;
mod session;
mod single_sign_on;
mod sql;
mod sse;
mod states;
#[cfg(test)]
mod testing;
mod view;

pub use api::openapi::openapi;
pub use context::Console;
pub use node::{
    BrowserSession, ConsoleOptions, HealthIssue, OptionValue, ServingNode, SignInCallback,
    SignInError, SignInProvider, SignInRedirect,
};
pub use routes::routes;
pub use {http::HeaderMap, tonic::transport::Channel};
