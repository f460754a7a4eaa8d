//! `annals.v1.Identities`: identity providers, and the callers that they authenticate.

use std::sync::Arc;
use std::time::{Instant, UNIX_EPOCH};

use annals_access::external::RevocationChange;
use annals_access::identity::definition::DEFINITION_BYTES_MAX;
use annals_access::identity::{Protocol, Provider};
use annals_access::providers::{Applied, StoredProvider};
use annals_log::{Caller, Failure, IdentityKind};
use annals_proto::annals::v1::apply_provider_reply::Effect;
use annals_proto::annals::v1::change_identity_request::Change;
use annals_proto::annals::v1::identities_server::{Identities, IdentitiesServer};
use annals_proto::annals::v1::{self, CredentialKind};
use futures::future::join_all;
use tonic::{Request, Response, Status};

use crate::context::Context;

/// The maximum size of a request, in bytes. A definition that is somewhat too long still gets an error
/// that names its limit.
const REQUEST_BYTES_MAX: usize = 2 * DEFINITION_BYTES_MAX;

/// The service.
pub(crate) fn service(context: Arc<Context>) -> IdentitiesServer<Service> {
    IdentitiesServer::new(Service { context }).max_decoding_message_size(REQUEST_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
}

impl Service {
    /// Waits until this node has applied every write that was acknowledged before.
    async fn catch_up(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + self.context.config.request_timeout();
        Ok(self.context.log.read_barrier(deadline).await?)
    }

    /// Returns the problem of a provider that was just stored. The change is committed, so a failure
    /// here must not look like its rejection.
    async fn problem_after_change(&self, name: &str) -> Option<String> {
        let access = &self.context.access;
        let providers = self.catch_up().await.and_then(|()| access.providers());
        let Ok(providers) = providers else {
            return Some(
                "not checked, because this node has not applied the change yet".to_owned(),
            );
        };
        let provider = providers.named(name)?;
        match access.provider_problem(provider).await {
            Some(problem) => Some(problem),
            None => access.ldap_mapping_warning(provider).await,
        }
    }

    async fn describe(&self, provider: &StoredProvider) -> v1::IdentityProvider {
        let definition = &provider.definition;
        let (protocol, address) = match definition.protocol() {
            Some(Protocol::Oidc(oidc)) => ("oidc", oidc.issuer.clone()),
            Some(Protocol::Ldap(ldap)) => ("ldap", ldap.url.clone()),
            None => ("", String::new()),
        };
        let problem = self.context.access.provider_problem(provider).await;
        v1::IdentityProvider {
            name: definition.name.clone(),
            protocol: protocol.to_owned(),
            address,
            definition: definition.to_toml(),
            problem: problem.unwrap_or_default(),
        }
    }

    fn credential_kind(&self, caller: &Caller) -> Result<CredentialKind, Failure> {
        let Caller::Known(identity) = caller else {
            return Ok(CredentialKind::None);
        };
        if identity.session.is_some() {
            return Ok(CredentialKind::Session);
        }
        Ok(match &identity.kind {
            IdentityKind::Account if identity.name.is_empty() => CredentialKind::None,
            IdentityKind::Account if identity.proved.is_some() => CredentialKind::Password,
            IdentityKind::Account | IdentityKind::NodeCertificate => CredentialKind::Certificate,
            IdentityKind::ApiKey(_) => CredentialKind::ApiKey,
            IdentityKind::Open => CredentialKind::Insecure,
            IdentityKind::LocalToken => CredentialKind::LocalToken,
            // This caller exists only inside the leader, and makes no requests.
            IdentityKind::UsersFile => CredentialKind::None,
            IdentityKind::External(external) => {
                let providers = self.context.access.providers()?;
                let provider = providers
                    .named(external.assertion().name.provider())
                    .ok_or(Failure::Unauthenticated)?;
                match provider.definition.ldap {
                    Some(_) => CredentialKind::Ldap,
                    None => CredentialKind::Token,
                }
            }
        })
    }
}

#[tonic::async_trait]
impl Identities for Service {
    async fn who_am_i(
        &self,
        request: Request<v1::WhoAmIRequest>,
    ) -> Result<Response<v1::WhoAmIReply>, Status> {
        self.context
            .respond(async {
                let caller = self.context.caller(&request).await?;
                let principal = self.context.log.principal(&caller)?;
                let expires = caller
                    .expires()
                    .and_then(|time| time.duration_since(UNIX_EPOCH).ok());
                Ok(v1::WhoAmIReply {
                    name: caller.name().to_owned(),
                    groups: principal.groups.clone(),
                    credential: self.credential_kind(&caller)?.into(),
                    expires: expires.map(|since_epoch| since_epoch.as_secs()),
                })
            })
            .await
    }

    /// Credentials are ignored, because a caller whose token has expired needs this to log in again.
    async fn get_login_options(
        &self,
        _request: Request<v1::GetLoginOptionsRequest>,
    ) -> Result<Response<v1::GetLoginOptionsReply>, Status> {
        self.context
            .respond(async {
                let all = self.context.access.providers()?;
                let providers = all.providers.iter().filter_map(device_login).collect();
                Ok(v1::GetLoginOptionsReply { providers })
            })
            .await
    }

    async fn apply_provider(
        &self,
        request: Request<v1::ApplyProviderRequest>,
    ) -> Result<Response<v1::ApplyProviderReply>, Status> {
        self.context
            .respond(async {
                let caller = self.context.authorize(&request).await?.caller;
                let definition = Provider::from_toml(&request.get_ref().definition)
                    .map_err(|error| Failure::invalid(error.key, error.problem))?;
                let effect = match self
                    .context
                    .access
                    .apply_provider(&caller, &definition)
                    .await?
                {
                    Applied::Created => Effect::Created,
                    Applied::Updated => Effect::Updated,
                    Applied::Unchanged => Effect::Unchanged,
                };
                let problem = self.problem_after_change(&definition.name).await;
                Ok(v1::ApplyProviderReply {
                    name: definition.name,
                    effect: effect.into(),
                    problem: problem.unwrap_or_default(),
                })
            })
            .await
    }

    async fn delete_provider(
        &self,
        request: Request<v1::DeleteProviderRequest>,
    ) -> Result<Response<v1::DeleteProviderReply>, Status> {
        self.context
            .respond(async {
                let caller = self.context.caller(&request).await?;
                let name = &request.get_ref().name;
                self.context.access.delete_provider(&caller, name).await?;
                Ok(v1::DeleteProviderReply {})
            })
            .await
    }

    async fn list_providers(
        &self,
        request: Request<v1::ListProvidersRequest>,
    ) -> Result<Response<v1::ListProvidersReply>, Status> {
        self.context
            .respond(async {
                self.context.authorize(&request).await?;
                self.catch_up().await?;
                let all = self.context.access.providers()?;
                let described = all.providers.iter().map(|provider| self.describe(provider));
                let providers = join_all(described).await;
                Ok(v1::ListProvidersReply { providers })
            })
            .await
    }

    async fn change_identity(
        &self,
        request: Request<v1::ChangeIdentityRequest>,
    ) -> Result<Response<v1::IdentityState>, Status> {
        self.context
            .respond(async {
                let caller = self.context.authorize(&request).await?.caller;
                let request = request.get_ref();
                let change = match request.change() {
                    Change::Disable => RevocationChange::Disable,
                    Change::Enable => RevocationChange::Enable,
                    Change::SignOut => RevocationChange::SignOut,
                    Change::Unspecified => {
                        let why = "expected disable, enable or sign out";
                        return Err(Failure::invalid("change", why));
                    }
                };
                let access = &self.context.access;
                let (name, state) = access
                    .change_revocation(&caller, &request.name, change)
                    .await?;
                Ok(v1::IdentityState {
                    name: name.into(),
                    disabled: state.disabled,
                    not_before: state.not_before,
                })
            })
            .await
    }
}

/// Returns the public settings of a provider's device flow, if it has one.
fn device_login(provider: &StoredProvider) -> Option<v1::DeviceLogin> {
    let oidc = provider.definition.oidc.as_ref()?;
    let cli = oidc.cli.as_ref()?;
    Some(v1::DeviceLogin {
        provider: provider.definition.name.clone(),
        issuer: oidc.issuer.clone(),
        client_id: cli.client_id.clone(),
        scopes: cli.scopes.clone(),
        parameters: cli.parameters.clone().into_iter().collect(),
    })
}
