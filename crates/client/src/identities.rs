//! Identity providers, and the callers that they authenticate. Annals only.
//!
//! ```no_run
//! # async fn example(client: annals_client::Client) -> Result<(), annals_client::Error> {
//! let caller = client.identities().who_am_i().await?;
//! println!("{} is in {:?}", caller.name, caller.groups);
//! # Ok(()) }
//! ```

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_proto::annals::v1;
use annals_proto::annals::v1::identities_client::IdentitiesClient;
use tonic::transport::Channel;

use crate::client::{Deadline, rpc};
use crate::{Client, Error};

/// The last second of the year 9999. A token may name a later expiry, which no calendar can show.
const SECONDS_MAX: u64 = 253_402_300_799;

/// Operations on identity providers and external identities. Any node serves them.
#[derive(Clone)]
pub struct Identities {
    client: Client,
}

/// The caller, as the node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WhoAmI {
    /// A login name or `<provider>:<subject>`. Empty for an anonymous caller, and without
    /// authentication.
    pub name: String,
    /// The caller's groups in Annals.
    pub groups: Vec<String>,
    /// How the caller has authenticated.
    pub credential: CredentialKind,
    /// When the credentials expire, if they do.
    pub expires: Option<SystemTime>,
}

/// The way in which a caller has authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CredentialKind {
    /// The caller is anonymous.
    None,
    /// The node does not authenticate, and every caller has all permissions.
    Insecure,
    /// The password of an account.
    Password,
    /// An API key of an account.
    ApiKey,
    /// A client certificate.
    Certificate,
    /// A session of the console.
    Session,
    /// A token of an OIDC provider.
    Token,
    /// A password that an LDAP directory has checked.
    Ldap,
    /// The token in the node's data directory.
    LocalToken,
}

/// The public settings with which a provider's device flow (RFC 8628) is started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceLogin {
    /// The name of the provider.
    pub provider: String,
    /// The URL from which discovery starts.
    pub issuer: String,
    /// The id of the public client.
    pub client_id: String,
    /// The scopes to request.
    pub scopes: Vec<String>,
    /// Further parameters of the requests to the provider.
    pub parameters: BTreeMap<String, String>,
}

/// An identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Provider {
    /// The part before the colon in the names of its identities.
    pub name: String,
    /// `oidc` or `ldap`.
    pub protocol: String,
    /// The issuer, or the URL of the directory.
    pub address: String,
    /// The definition in TOML, with the defaults filled in. It contains no secret.
    pub definition: String,
    /// Why the node that has served the call cannot use the provider now.
    pub problem: Option<String>,
}

/// The result of [`Identities::apply_provider`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppliedProvider {
    /// The name in the definition.
    pub name: String,
    /// What has changed.
    pub effect: Effect,
    /// As [`Provider::problem`], or the mapped LDAP groups that the node cannot find. The definition is
    /// stored despite it.
    pub problem: Option<String>,
}

/// What applying a definition has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effect {
    /// There was no provider of that name.
    Created,
    /// The provider had another definition.
    Updated,
    /// The provider already had this definition.
    Unchanged,
}

/// A change of the state of an external identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Rejects all credentials.
    Disable,
    /// Accepts new credentials again.
    Enable,
    /// Rejects the credentials that were issued so far.
    SignOut,
}

/// The state of an external identity.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IdentityState {
    /// `<provider>:<subject>`, as it is stored.
    pub name: String,
    /// True if all of its credentials are rejected.
    pub disabled: bool,
    /// Credentials that were issued before this time are rejected.
    pub not_before: Option<SystemTime>,
}

impl Client {
    /// Identity providers and external identities. Annals only.
    pub fn identities(&self) -> Identities {
        Identities {
            client: self.clone(),
        }
    }
}

impl Identities {
    /// Returns the caller.
    ///
    /// # Errors
    /// [`Error::Unauthenticated`]: the node rejects the credentials.
    pub async fn who_am_i(&self) -> Result<WhoAmI, Error> {
        let reply = rpc!(self.client, service.who_am_i(&v1::WhoAmIRequest {})).await?;

        let credential = match v1::CredentialKind::try_from(reply.credential) {
            Ok(v1::CredentialKind::None) => CredentialKind::None,
            Ok(v1::CredentialKind::Insecure) => CredentialKind::Insecure,
            Ok(v1::CredentialKind::Password) => CredentialKind::Password,
            Ok(v1::CredentialKind::ApiKey) => CredentialKind::ApiKey,
            Ok(v1::CredentialKind::Certificate) => CredentialKind::Certificate,
            Ok(v1::CredentialKind::Session) => CredentialKind::Session,
            Ok(v1::CredentialKind::Token) => CredentialKind::Token,
            Ok(v1::CredentialKind::Ldap) => CredentialKind::Ldap,
            Ok(v1::CredentialKind::LocalToken) => CredentialKind::LocalToken,
            Err(_) => return Err(Error::Protocol("the kind of credentials is unknown")),
        };
        Ok(WhoAmI {
            name: reply.name,
            groups: reply.groups,
            credential,
            expires: reply.expires.map(time),
        })
    }

    /// Returns the providers that offer the device flow. It requires no credentials.
    ///
    /// # Errors
    /// The node cannot be reached.
    pub async fn login_options(&self) -> Result<Vec<DeviceLogin>, Error> {
        let message = v1::GetLoginOptionsRequest {};
        let reply = rpc!(self.client, service.get_login_options(&message)).await?;

        let options = reply.providers.into_iter().map(|login| DeviceLogin {
            provider: login.provider,
            issuer: login.issuer,
            client_id: login.client_id,
            scopes: login.scopes,
            parameters: login.parameters.into_iter().collect(),
        });
        Ok(options.collect())
    }

    /// Creates or replaces a provider from its definition in TOML. Durable on return. **Check
    /// [`AppliedProvider::problem`].**
    ///
    /// # Errors
    /// The definition is invalid, or the caller is not an administrator.
    pub async fn apply_provider(&self, definition: &str) -> Result<AppliedProvider, Error> {
        use v1::apply_provider_reply::Effect as Wire;

        let message = v1::ApplyProviderRequest {
            definition: definition.to_owned(),
        };
        let reply = rpc!(
            self.client,
            service.apply_provider(&message),
            Deadline::Long
        )
        .await?;

        let effect = match Wire::try_from(reply.effect) {
            Ok(Wire::Created) => Effect::Created,
            Ok(Wire::Updated) => Effect::Updated,
            Ok(Wire::Unchanged) => Effect::Unchanged,
            Err(_) => return Err(Error::Protocol("the effect of the change is unknown")),
        };
        Ok(AppliedProvider {
            name: reply.name,
            effect,
            problem: unless_empty(reply.problem),
        })
    }

    /// Removes a provider, which ends the calls and sessions of its identities. Durable on return.
    ///
    /// # Errors
    /// [`crate::Kind::NotFound`], or as [`Identities::apply_provider`].
    pub async fn delete_provider(&self, name: &str) -> Result<(), Error> {
        let message = v1::DeleteProviderRequest {
            name: name.to_owned(),
        };
        rpc!(self.client, service.delete_provider(&message)).await?;
        Ok(())
    }

    /// Returns all providers, ordered by name.
    ///
    /// # Errors
    /// The caller is neither an operator nor an administrator.
    pub async fn providers(&self) -> Result<Vec<Provider>, Error> {
        let message = v1::ListProvidersRequest {};
        let reply = rpc!(
            self.client,
            service.list_providers(&message),
            Deadline::Long
        )
        .await?;

        let providers = reply.providers.into_iter().map(|provider| Provider {
            name: provider.name,
            protocol: provider.protocol,
            address: provider.address,
            definition: provider.definition,
            problem: unless_empty(provider.problem),
        });
        Ok(providers.collect())
    }

    /// Changes the state of the identity `<provider>:<subject>`, which need not have logged in yet.
    /// Durable on return.
    ///
    /// # Errors
    /// [`crate::Kind::NotFound`]: there is no such provider. Or as [`Identities::apply_provider`].
    pub async fn change(&self, name: &str, change: Change) -> Result<IdentityState, Error> {
        use v1::change_identity_request::Change as Wire;

        let change = match change {
            Change::Disable => Wire::Disable,
            Change::Enable => Wire::Enable,
            Change::SignOut => Wire::SignOut,
        };
        let message = v1::ChangeIdentityRequest {
            name: name.to_owned(),
            change: change.into(),
        };
        let reply = rpc!(self.client, service.change_identity(&message)).await?;
        Ok(IdentityState {
            name: reply.name,
            disabled: reply.disabled,
            not_before: reply.not_before.map(time),
        })
    }
}

fn time(seconds: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_secs(seconds.min(SECONDS_MAX))
}

fn unless_empty(text: String) -> Option<String> {
    if text.is_empty() { None } else { Some(text) }
}

fn service(channel: Channel) -> IdentitiesClient<Channel> {
    IdentitiesClient::new(channel)
}
