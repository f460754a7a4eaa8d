//! Authenticates the caller of a request: extracts the credentials from its headers and connection,
//! and verifies them with [`annals_access::Access`].

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use annals_access::operations::Operation;
use annals_access::session_token;
use annals_log::{Caller, Failure};
use futures::future::BoxFuture;
use http::{Extensions, HeaderMap};
use tokio_util::sync::CancellationToken;
use tonic::Request;
use tonic::metadata::MetadataMap;

use crate::context::Context;
use crate::identity::ClientIdentity;
use crate::identity::PROXY_NAME;
use crate::limits::RemotePeer;
use crate::site::ViaConsole;

const AUTHORIZATION: &str = "authorization";

/// The header that carries the node's own token.
const LOCAL_TOKEN: &str = "annals-local-token";

/// A slot in the request's extensions where authentication stores the caller for the layers below
/// the handler. Calls that the console makes on behalf of a request share its slot.
#[derive(Clone, Default)]
pub struct AuthenticatedCaller(Arc<OnceLock<Caller>>);

impl AuthenticatedCaller {
    /// Returns the caller, once a handler has authenticated one.
    pub fn get(&self) -> Option<&Caller> {
        self.0.get()
    }

    /// Stores the caller, unless the request already has one.
    pub fn set(&self, caller: &Caller) {
        self.0.get_or_init(|| caller.clone());
    }
}

/// The signal that a call has to end with UNAUTHENTICATED. It is in the extensions of the request.
#[derive(Clone, Default)]
pub struct CredentialsEnded(CancellationToken);

impl CredentialsEnded {
    /// Returns the signal of a request.
    pub fn of(extensions: &Extensions) -> Self {
        extensions.get().cloned().unwrap_or_default()
    }

    /// Raises the signal. A handler does so if it notices the end before the next check.
    pub fn raise(&self) {
        self.0.cancel();
    }

    /// Returns true once the signal is raised.
    pub fn is_raised(&self) -> bool {
        self.0.is_cancelled()
    }

    /// Waits until the signal is raised.
    pub async fn raised(&self) {
        self.0.cancelled().await;
    }
}

/// A call whose caller has the permission that its [`Operation`] declares.
pub struct Authorized {
    /// The authenticated caller.
    pub caller: Caller,
    /// The name of the operation in the audit trail.
    pub operation: &'static str,
}

impl Context {
    /// Authenticates the caller of a request, and checks the permission that its RPC declares.
    ///
    /// # Errors
    /// As [`Context::caller`] and [`Operation::permit`].
    pub async fn authorize<T>(&self, request: &Request<T>) -> Result<Authorized, Failure> {
        self.authorize_parts(request.metadata(), request.extensions())
            .await
    }

    /// As [`Context::authorize`], from the parts of a request.
    pub async fn authorize_parts(
        &self,
        headers: &MetadataMap,
        extensions: &Extensions,
    ) -> Result<Authorized, Failure> {
        let caller = self.caller_of(headers, extensions).await?;
        let Some(operation) = extensions.get::<&'static Operation>() else {
            return Err(self.log.deny(&caller, "unknown", "not declared"));
        };
        operation.permit(&self.log, &caller)?;
        Ok(Authorized {
            caller,
            operation: operation.name,
        })
    }

    /// Records in the audit trail that a call has changed `subject`.
    pub async fn audit(&self, call: &Authorized, subject: &str) {
        self.log
            .audit_operation(&call.caller, call.operation, subject)
            .await;
    }

    /// Returns the caller of a request.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`]: the credentials are invalid; [`Failure::Overloaded`]: too many
    /// passwords are being verified; or [`Failure::TooManyCalls`]: the user has exceeded the rate
    /// limit.
    pub async fn caller<T>(&self, request: &Request<T>) -> Result<Caller, Failure> {
        self.caller_of(request.metadata(), request.extensions())
            .await
    }

    /// As [`Context::caller`], from the parts of a request.
    pub async fn caller_of(
        &self,
        headers: &MetadataMap,
        extensions: &Extensions,
    ) -> Result<Caller, Failure> {
        let caller = if self.log.requires_authentication() {
            self.authenticate(headers, extensions).await?
        } else {
            Caller::open()
        };
        if let Some(authenticated) = extensions.get::<AuthenticatedCaller>() {
            authenticated.set(&caller);
        }
        // Calls forwarded by a node were counted at that node. Anonymous calls are counted by
        // address.
        let is_forwarded = matches!(extensions.get(), Some(ClientIdentity::Node { .. }));
        if !caller.name().is_empty()
            && !is_forwarded
            && self
                .quota(&caller, extensions)
                .is_some_and(|quota| !quota.may_call())
        {
            return Err(Failure::TooManyCalls {
                per_second: self.config.calls_per_second_max,
            });
        }
        Ok(caller)
    }

    /// Returns the caller of a request that any authenticated user may make.
    ///
    /// # Errors
    /// As [`Context::caller`] and [`annals_log::Log::permit_known`].
    pub async fn known<T>(
        &self,
        request: &Request<T>,
        operation: &'static str,
    ) -> Result<Caller, Failure> {
        let caller = self.caller(request).await?;
        self.log.permit_known(&caller, operation).map(|()| caller)
    }

    /// Authenticates a request and returns its caller. Without the box, each API would compile this again.
    fn authenticate<'a>(
        &'a self,
        headers: &'a MetadataMap,
        extensions: &'a Extensions,
    ) -> BoxFuture<'a, Result<Caller, Failure>> {
        Box::pin(self.prove_identity(headers, extensions))
    }

    async fn prove_identity(
        &self,
        headers: &MetadataMap,
        extensions: &Extensions,
    ) -> Result<Caller, Failure> {
        let address = RemotePeer::of(extensions).map(RemotePeer::address);
        if let Some(token) = headers.get(LOCAL_TOKEN) {
            return self.access.prove_local_token(token.as_bytes(), address);
        }
        let Some(header) = authorization(headers)? else {
            if acts_as_node(|name| headers.contains_key(name), extensions) {
                return Ok(self.access.as_node(address));
            }
            let user = proved_by_certificate(headers, extensions);
            return Ok(self.access.without_secret(user, address));
        };
        let Some(token) = header.strip_prefix(session_token::SCHEME.as_bytes()) else {
            return self.access.prove_password(header, address).await;
        };

        // A stolen cookie must give access to the console only, not to the API. So only the
        // console, and nodes that forward its calls, may present a session token. Without TLS, a
        // node cannot be distinguished from a client.
        let is_node =
            !self.config.has_tls() || matches!(extensions.get(), Some(ClientIdentity::Node { .. }));
        if !is_node && extensions.get::<ViaConsole>().is_none() {
            return Err(Failure::Unauthenticated);
        }
        self.access.prove_session(token, address)
    }
}

/// Returns the `authorization` header unparsed, if there is one.
///
/// # Errors
/// [`Failure::Unauthenticated`]: there is more than one.
fn authorization(headers: &MetadataMap) -> Result<Option<&[u8]>, Failure> {
    let mut values = headers.get_all(AUTHORIZATION).iter();
    match (values.next(), values.next()) {
        (None, _) => Ok(None),
        (Some(only), None) => Ok(Some(only.as_bytes())),
        (Some(_), Some(_)) => Err(Failure::Unauthenticated),
    }
}

/// The header in which a node names the user for whom it forwards a call.
pub const FOR_USER: &str = "annals-for-user";

/// The header in which a node or a proxy names the address of the client for which it calls.
pub const FOR_ADDRESS: &str = "annals-for-address";

/// Returns the address of the client for which a peer makes a request. Only the certificate of a node
/// or of a proxy is believed. Anybody else could evade every limit by naming a new address each time.
pub fn forwarded_address(
    identity: Option<&ClientIdentity>,
    headers: &HeaderMap,
) -> Option<SocketAddr> {
    let is_trusted = match identity? {
        ClientIdentity::Node { .. } => true,
        ClientIdentity::User(name) => &**name == PROXY_NAME,
    };
    // The local token must come from this machine, and not from a proxy's.
    if !is_trusted || headers.contains_key(LOCAL_TOKEN) {
        return None;
    }
    headers.get(FOR_ADDRESS)?.to_str().ok()?.parse().ok()
}

/// The header with which the holder of a node certificate asks for the permissions of a node.
pub const AS_NODE: &str = "annals-as-node";

/// Returns true if a request is made with the permissions of a node. `has_header` reports whether
/// the request has a header.
///
/// The certificate alone is not enough. Nodes also present it when they forward the call of an
/// anonymous client, and when the console queries a member for its visitor. Those calls must remain
/// anonymous. A node never forwards [`AS_NODE`] for a client that has no node certificate itself.
pub fn acts_as_node(has_header: impl Fn(&str) -> bool, extensions: &Extensions) -> bool {
    let has_node_certificate = matches!(extensions.get(), Some(ClientIdentity::Node { .. }));
    if !has_node_certificate || !has_header(AS_NODE) {
        return false;
    }
    // Other credentials take precedence, even if they are wrong.
    ![AUTHORIZATION, LOCAL_TOKEN, FOR_USER]
        .into_iter()
        .any(has_header)
}

/// Returns the user that the certificate of a connection names. A node is trusted to name the user
/// for whom it forwards a call. A proxy's certificate names nobody.
pub fn proved_by_certificate<'a>(
    headers: &'a MetadataMap,
    extensions: &'a Extensions,
) -> Option<&'a str> {
    match extensions.get::<ClientIdentity>()? {
        ClientIdentity::User(name) if &**name == PROXY_NAME => None,
        ClientIdentity::User(name) => Some(name),
        ClientIdentity::Node { .. } => headers.get(FOR_USER)?.to_str().ok(),
    }
}

#[cfg(test)]
mod tests {
    use annals_raft::NodeNames;

    use super::*;

    #[test]
    fn only_a_node_certificate_that_asks_for_it_acts_as_a_node() {
        let acts = |identity: Option<ClientIdentity>, headers: &[&str]| {
            let mut extensions = Extensions::new();
            if let Some(identity) = identity {
                extensions.insert(identity);
            }
            acts_as_node(|name| headers.contains(&name), &extensions)
        };
        let node = ClientIdentity::Node {
            cluster: "prod".into(),
            names: NodeNames::new(["a".to_owned()]),
        };
        assert!(acts(Some(node.clone()), &[AS_NODE]));
        assert!(!acts(Some(node.clone()), &[]), "a forwarded anonymous call");
        for other in [AUTHORIZATION, LOCAL_TOKEN, FOR_USER] {
            assert!(!acts(Some(node.clone()), &[AS_NODE, other]), "{other}");
        }
        let user = ClientIdentity::User(annals_access::NODE_LOGIN.into());
        assert!(!acts(Some(user), &[AS_NODE]));
        assert!(!acts(None, &[AS_NODE]));
    }

    #[test]
    fn only_a_node_or_a_proxy_may_name_the_address_of_a_client() {
        let client: SocketAddr = ([192, 0, 2, 7], 4000).into();
        let mut headers = HeaderMap::new();
        headers.insert(FOR_ADDRESS, client.to_string().parse().expect("ASCII"));
        let node = ClientIdentity::Node {
            cluster: "prod".into(),
            names: NodeNames::new(["a".to_owned()]),
        };
        let proxy = ClientIdentity::User(PROXY_NAME.into());
        let admin = ClientIdentity::User("admin".into());
        assert_eq!(forwarded_address(Some(&node), &headers), Some(client));
        assert_eq!(forwarded_address(Some(&proxy), &headers), Some(client));
        assert_eq!(forwarded_address(Some(&admin), &headers), None);
        assert_eq!(forwarded_address(None, &headers), None);

        headers.insert(LOCAL_TOKEN, "token".parse().expect("ASCII"));
        assert_eq!(forwarded_address(Some(&proxy), &headers), None);
    }

    #[test]
    fn the_certificate_of_a_proxy_proves_no_user() {
        let mut headers = MetadataMap::new();
        headers.insert(FOR_USER, "admin".parse().expect("ASCII"));
        let mut extensions = Extensions::new();
        extensions.insert(ClientIdentity::User(PROXY_NAME.into()));
        assert_eq!(proved_by_certificate(&headers, &extensions), None);
    }

    #[test]
    fn duplicate_authorization_headers_are_rejected() {
        let mut headers = MetadataMap::new();
        assert_eq!(authorization(&headers), Ok(None));
        headers.append(AUTHORIZATION, "Basic eDp5".parse().expect("ASCII"));
        assert!(matches!(authorization(&headers), Ok(Some(_))));
        headers.append(AUTHORIZATION, "Basic eDp6".parse().expect("ASCII"));
        assert_eq!(authorization(&headers), Err(Failure::Unauthenticated));
    }
}
