//! The integration point of the console and the HTTP API.
//!
//! They are clients of their node. For each request they get a connection in memory, whose calls
//! count as those of the request's peer. So credentials, permissions, quotas and limits are checked
//! by the same code as for every gRPC call.

use std::net::SocketAddr;

use annals_access::session_token;
pub use annals_access::single_sign_on::{Callback, Redirect, SignInError};
use annals_log::audit::Decision;
use annals_log::{Caller, Failure};
use annals_server_common::limits::RemotePeer;
use annals_server_common::site::ViaConsole;
pub use annals_server_common::site::{CONTENT_OMITTED, Site};
use http::{Extensions, HeaderMap, HeaderValue};
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};

use crate::context::{Context, Shared};

/// Creates the [`Site`] of a node, before the node listens.
pub type MakeSite = Box<dyn FnOnce(&Shared) -> Site + Send>;

/// Returns a connection to a member. It has this node's certificate, so a member believes whom its
/// requests claim to act for. Never pass on a visitor's headers other than `authorization`.
pub fn member(context: &Context, address: &str) -> Option<Channel> {
    let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
    Some(context.node.connector().channel(&endpoint))
}

/// Starts a console session for the user whose password is in the headers. Returns its token.
///
/// # Errors
/// [`SignInError::Rejected`]: the headers contain no valid password of a user.
/// [`SignInError::ProviderUnavailable`]: the LDAP directory cannot be used. Or the session of an
/// external identity cannot be written.
pub async fn start_session(
    context: &Context,
    headers: HeaderMap,
    peer: SocketAddr,
) -> Result<String, SignInError> {
    let caller = match caller_of(context, headers, peer).await {
        Ok(caller) => caller,
        Err(Failure::ProviderUnavailable(_)) => return Err(SignInError::ProviderUnavailable),
        Err(_) => return Err(SignInError::Rejected),
    };
    Ok(context.access.start_session(&caller).await?)
}

/// Returns the name and the redirect URL of each provider through which users can sign in.
pub fn sign_in_providers(context: &Context) -> Vec<(String, String)> {
    // A failure of the store was logged, and must not hide the password form.
    context.access.console_providers().unwrap_or_default()
}

/// Starts a sign-in through a provider.
///
/// # Errors
/// [`SignInError`].
pub async fn start_sign_in(context: &Context, provider: &str) -> Result<Redirect, SignInError> {
    if !context.log.requires_authentication() {
        return Err(SignInError::UnknownProvider);
    }
    context.access.start_sign_in(provider).await
}

/// Completes a sign-in through a provider, and returns the token of its session.
///
/// # Errors
/// [`SignInError`].
pub async fn finish_sign_in(
    context: &Context,
    callback: &Callback<'_>,
    peer: SocketAddr,
) -> Result<String, SignInError> {
    if !context.log.requires_authentication() {
        return Err(SignInError::UnknownProvider);
    }
    // This node may not have applied the provider, or a revocation, yet.
    context.access.catch_up_with_sessions().await;
    context.access.finish_sign_in(callback, Some(peer)).await
}

/// Returns the login name of a session and the `authorization` header of its calls, or none if the
/// token is not that of a valid session.
pub async fn resume_session(context: &Context, token: &str) -> Option<(String, HeaderValue)> {
    let id = session_token::id_of(token.as_bytes())?;
    context.access.catch_up_with_sessions().await;
    context.access.recheck_new_session(id).await;
    let login = context.access.session_login(id).ok()?;
    let mut authorization =
        HeaderValue::try_from(format!("{}{token}", session_token::SCHEME)).ok()?;
    authorization.set_sensitive(true);
    Some((login, authorization))
}

/// Returns a user name and a short-lived password for the session whose calls have this `authorization` header, or
/// none if the session is not valid.
pub fn session_ticket(context: &Context, authorization: &str) -> Option<(String, String)> {
    let token = authorization.strip_prefix(session_token::SCHEME)?;
    context.access.issue_ticket(token).ok()
}

/// Ends a session on all nodes.
///
/// # Errors
/// The reason why the log cannot be written. The session may still be valid.
pub async fn end_session(context: &Context, token: &str) -> Result<(), String> {
    let Some(id) = session_token::id_of(token.as_bytes()) else {
        return Ok(());
    };
    context
        .access
        .end_session(id)
        .await
        .map_err(|failure| failure.message())
}

/// Returns the account of an `authorization` header that this node has accepted before, or else the empty
/// name of anonymous callers. Returns `None` without authentication.
pub fn quota_name(context: &Context, authorization: &[u8]) -> Option<String> {
    if !context.log.requires_authentication() {
        return None;
    }
    let login = context.access.proved_login(authorization);
    Some(login.unwrap_or_default())
}

/// Records a requested action in the audit trail, attributed to the caller that the headers
/// authenticate.
pub async fn audit(
    context: &Context,
    headers: HeaderMap,
    peer: SocketAddr,
    action: &str,
    on: &str,
) {
    // If authentication fails, the action fails too.
    if let Ok(caller) = caller_of(context, headers, peer).await {
        context
            .log
            .audit_action(&caller, action, on, Decision::Requested)
            .await;
    }
}

async fn caller_of(
    context: &Context,
    headers: HeaderMap,
    peer: SocketAddr,
) -> Result<Caller, Failure> {
    let mut extensions = Extensions::new();
    // The request has been counted towards the caller's quota already.
    extensions.insert(RemotePeer::new(
        peer,
        context.callers.of(annals_quota::Key::Exempt),
    ));
    extensions.insert(ViaConsole);
    context
        .caller_of(&MetadataMap::from_headers(headers), &extensions)
        .await
}
