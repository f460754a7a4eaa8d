//! Authentication: identifies the caller from the credentials of a request.

use std::net::SocketAddr;
use std::sync::Arc;

use annals_core::Principal;
use annals_log::{Caller, Failure, Identity, IdentityKind};

use crate::tokens::TokenHeader;
use crate::{Access, api_key, credentials, local_token, session_token};

/// The name of a caller that acts as a node. No account can have it, because it starts with `$`.
pub const NODE_LOGIN: &str = "$node";

impl Access {
    /// Returns the caller of a request that acts as a node. It is an administrator without an
    /// account. The server must have verified a node certificate of this cluster.
    pub fn as_node(&self, address: Option<SocketAddr>) -> Caller {
        Caller::Known(Arc::new(Identity {
            name: NODE_LOGIN.to_owned(),
            address,
            proved: None,
            session: None,
            kind: IdentityKind::NodeCertificate,
            expires: None,
        }))
    }

    /// Authenticates a caller with the node's local token. Here and below, `address` is the
    /// client's address.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`], which is audited: the token is wrong, or the client is not on
    /// loopback.
    pub fn prove_local_token(
        &self,
        token: &[u8],
        address: Option<SocketAddr>,
    ) -> Result<Caller, Failure> {
        if self
            .local_token
            .proves(token, address.map(|address| address.ip()))
        {
            return Ok(Caller::Known(Arc::new(Identity {
                name: local_token::NAME.to_owned(),
                address,
                proved: None,
                session: None,
                kind: IdentityKind::LocalToken,
                expires: None,
            })));
        }
        let unauthenticated = known(String::new(), None, address);
        self.log.audit().denied(
            &unauthenticated,
            "authenticate",
            "",
            "the token for local use is not the node's own",
        );
        Err(Failure::Unauthenticated)
    }

    /// Returns the caller of a request without a password or token: the user named by a verified
    /// client certificate, or else an anonymous caller.
    pub fn without_secret(
        &self,
        certified_user: Option<&str>,
        address: Option<SocketAddr>,
    ) -> Caller {
        known(certified_user.unwrap_or_default().to_owned(), None, address)
    }

    /// Authenticates a caller with the name and password in the value of an `authorization` header.
    /// The password can be an API key, or the ticket of a console session. The header can also have the
    /// token of an OIDC provider ([`crate::tokens`]).
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`]: the credentials are wrong or malformed.
    /// [`Failure::Overloaded`]: too many passwords are being checked. [`Failure::NotReady`]: the
    /// first administrator does not exist yet, or the account's declaration has not been applied.
    pub async fn prove_password(
        &self,
        header: &[u8],
        address: Option<SocketAddr>,
    ) -> Result<Caller, Failure> {
        if let Some(token) = TokenHeader::recognize(header) {
            return self.prove_token(token, address).await;
        }

        // Fast path: this address has authenticated with these credentials before.
        let client_ip = address.map(|address| address.ip());
        let passwords = &self.passwords;
        let secret = passwords.proofs.secret(header);
        if let Some((login, hash)) = passwords.proofs.find_from(&secret, client_ip) {
            let caller = known(login, Some(hash), address);
            // If the account has changed since, fall through and check the password again.
            if self.log.principal(&caller).is_ok() {
                return Ok(caller);
            }
        }

        let given = credentials::parse(header)?;

        // Some services take a key as the user name, so this mistake is common. That name must reach
        // neither the audit trail nor the LDAP directory.
        if credentials::contains_secret(&given.login) {
            let why =
                "an API key or a token was sent as the login name; it belongs in the password";
            let nameless = known(String::new(), None, address);
            self.log.audit().denied(&nameless, "authenticate", "", why);
            return Err(Failure::Unauthenticated);
        }
        if api_key::is_key(&given.password) {
            return self.prove_key(given, address).await;
        }

        // An invalid ticket continues as a wrong password, which is audited and slowed down.
        if let Some(caller) = self.prove_ticket(&given, address).await {
            return Ok(caller);
        }

        // Look up the account. One that is disabled or has no password takes as long as a missing one.
        self.directory.check_applied(&self.log, &given.login)?;
        let stored = self
            .directory
            .accounts
            .find(self.log.store(), &given.login)?;
        if stored.is_none() && self.awaits_admin() {
            return Err(Failure::NotReady);
        }

        // Only a name without an account is looked up in the LDAP directory.
        if stored.is_none()
            && let Some(caller) = self.prove_ldap(secret, &given, address).await?
        {
            return Ok(caller);
        }
        let hash = match &stored {
            Some(stored) if !stored.account.disabled && !stored.account.is_service() => {
                Some(stored.account.hash.clone())
            }
            Some(_) | None => None,
        };

        // Verify the password, and audit a failure.
        match passwords.check(secret, &given, hash, client_ip).await {
            Ok(hash) => Ok(known(given.login, Some(hash), address)),
            Err(failure) => {
                if failure == Failure::Unauthenticated {
                    let unauthenticated = known(given.login, None, address);
                    self.log.audit().denied(
                        &unauthenticated,
                        "authenticate",
                        "",
                        "the password is wrong, or there is no such enabled account",
                    );
                }
                Err(failure)
            }
        }
    }

    /// Authenticates a caller with the token of a console session.
    ///
    /// # Errors
    /// [`Failure::Unauthenticated`]: the session does not exist or has ended.
    pub fn prove_session(
        &self,
        token: &[u8],
        address: Option<SocketAddr>,
    ) -> Result<Caller, Failure> {
        let id = session_token::id_of(token).ok_or(Failure::Unauthenticated)?;
        self.session_caller(id, address)
    }

    /// Returns the login name for an `authorization` header, if it is known without a password
    /// check. The server charges a request's memory to that account before a handler has seen the
    /// request.
    pub fn proved_login(&self, header: &[u8]) -> Option<String> {
        if let Some(token) = header.strip_prefix(session_token::SCHEME.as_bytes()) {
            return self.session_login(session_token::id_of(token)?).ok();
        }
        if let Some(token) = TokenHeader::recognize(header) {
            return self.proved_token_name(token);
        }
        let proofs = &self.passwords.proofs;
        let secret = proofs.secret(header);
        let Some((login, hash)) = proofs.find(&secret) else {
            if let Some(name) = self.proved_ldap_login(&secret) {
                return Some(name);
            }
            let given = credentials::parse(header).ok()?;
            if api_key::is_key(&given.password) {
                let is_valid = self.is_valid_key(&given);
                return if is_valid { Some(given.login) } else { None };
            }
            return self.session_login(self.session_of_ticket(&given)?).ok();
        };
        let stored = self
            .directory
            .accounts
            .find(self.log.store(), &login)
            .ok()??;
        let is_current = !stored.account.disabled && stored.account.hash == hash;
        if is_current { Some(login) } else { None }
    }

    /// Returns the current principal of an account, or `None` if it is deleted or disabled.
    ///
    /// # Errors
    /// The store cannot be read.
    pub fn principal_named(&self, name: &str) -> Result<Option<Arc<Principal>>, Failure> {
        let stored = self.directory.accounts.find(self.log.store(), name)?;
        match stored {
            Some(stored) if !stored.account.disabled => Ok(Some(stored.principal)),
            Some(_) | None => Ok(None),
        }
    }
}

/// Returns a caller without a session. `proved` is the hash of its verified password.
pub(crate) fn known(name: String, proved: Option<Arc<str>>, address: Option<SocketAddr>) -> Caller {
    Caller::Known(Arc::new(Identity {
        name,
        address,
        proved,
        session: None,
        kind: IdentityKind::Account,
        expires: None,
    }))
}
