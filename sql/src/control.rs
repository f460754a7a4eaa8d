//! The messages between the listener and a session's process.
//!
//! The process has two sockets. Its standard input carries the PostgreSQL protocol in both
//! directions. Its standard output is the control socket: the listener sends one [`Handoff`] as a
//! line of JSON, and then orders of one byte each. The session sends [`Report`]s as lines of JSON.
//! When the control socket closes, the listener is gone and the session exits.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};

use crate::options::{LogOptions, SessionLimits};

/// The argument that starts the program as a session.
pub(crate) const SESSION_FLAG: &str = "--session";

/// The order to cancel the running statement, if there is one.
pub(crate) const CANCEL: u8 = b'c';

/// The order to exit as soon as no statement or transaction is in progress.
pub(crate) const SHUT_DOWN: u8 = b's';

/// All that a session needs to start. It includes a password, so it is never passed in arguments or
/// environment variables, and has no `Debug`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Handoff {
    /// The connection string of the cluster.
    pub(crate) server: String,
    pub(crate) login: Login,
    /// The key that a client needs to cancel this session's statements.
    pub(crate) cancel_secret: u32,
    /// A directory for this session alone. The listener removes it.
    pub(crate) temp_dir: PathBuf,
    pub(crate) limits: SessionLimits,
    pub(crate) log: LogOptions,
}

/// A client that has logged in.
#[derive(Serialize, Deserialize)]
pub(crate) struct Login {
    /// The name by which the cluster knows the client, such as `ann` or `corp:ann`. It is the result
    /// of `current_user`.
    pub(crate) user: String,
    /// `None` if the cluster has no accounts.
    pub(crate) credentials: Option<LoginCredentials>,
    /// The other parameters of the startup message, in their order.
    pub(crate) parameters: Vec<(String, String)>,
    pub(crate) cluster_id: String,
}

/// The credentials that a client has sent, with which its session calls the nodes.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct LoginCredentials {
    /// The user name in the startup message. It is `$token` for all clients with a token.
    pub(crate) login: String,
    /// A password, an API key or a token.
    pub(crate) password: String,
    /// The address from which the client has sent them.
    pub(crate) address: SocketAddr,
    /// True if they are those of an administrator.
    pub(crate) is_admin: bool,
    /// The time from which the cluster ends calls with these credentials.
    pub(crate) expires: Option<SystemTime>,
}

/// A change in the state of a session.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Report {
    /// The session has started work. Without another report in time, the listener kills it.
    Busy { timeout: Duration },
    /// The session waits for its client, and none of its threads is working.
    Idle,
    /// A statement has ended.
    Statement {
        outcome: Outcome,
        duration: Duration,
    },
}

/// How a statement has ended.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Succeeded,
    Failed,
    /// By the client, or by the statement timeout.
    Cancelled,
}

/// Encodes a message as one line.
pub(crate) fn encode(message: &impl Serialize) -> std::io::Result<Vec<u8>> {
    let mut line = serde_json::to_vec(message)?;
    line.push(b'\n');
    Ok(line)
}
