//! `annals.v1.Keys`: service accounts, API keys and delegates. `annals_access` checks the permissions.

use annals_access::api_key::ApiKey;
use annals_log::Failure;
use annals_proto::annals::v1::keys_server::{Keys, KeysServer};
use annals_proto::annals::v1::{
    self, CreateKeyReply, CreateKeyRequest, CreateServiceAccountReply, CreateServiceAccountRequest,
    ListKeysReply, ListKeysRequest, RevokeKeyReply, RevokeKeyRequest, SetDelegatesReply,
    SetDelegatesRequest,
};
use annals_server_common::grpc::MESSAGE_BYTES_MAX;
use tonic::{Request, Response, Status};

use crate::context::{Context, Shared};

/// The service.
pub(crate) fn service(context: Shared) -> KeysServer<Service> {
    KeysServer::new(Service(context)).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) struct Service(Shared);

#[tonic::async_trait]
impl Keys for Service {
    async fn create_service_account(
        &self,
        request: Request<CreateServiceAccountRequest>,
    ) -> Result<Response<CreateServiceAccountReply>, Status> {
        self.0
            .answer(create_service_account(&self.0, request).await)
    }

    async fn create_key(
        &self,
        request: Request<CreateKeyRequest>,
    ) -> Result<Response<CreateKeyReply>, Status> {
        self.0.answer(create_key(&self.0, request).await)
    }

    async fn list_keys(
        &self,
        request: Request<ListKeysRequest>,
    ) -> Result<Response<ListKeysReply>, Status> {
        self.0.answer(list_keys(&self.0, request).await)
    }

    async fn revoke_key(
        &self,
        request: Request<RevokeKeyRequest>,
    ) -> Result<Response<RevokeKeyReply>, Status> {
        self.0.answer(revoke_key(&self.0, request).await)
    }

    async fn set_delegates(
        &self,
        request: Request<SetDelegatesRequest>,
    ) -> Result<Response<SetDelegatesReply>, Status> {
        self.0.answer(set_delegates(&self.0, request).await)
    }
}

async fn create_service_account(
    context: &Context,
    request: Request<CreateServiceAccountRequest>,
) -> Result<CreateServiceAccountReply, Failure> {
    let caller = context.caller(&request).await?;
    let request = request.into_inner();
    context
        .access
        .create_service_account(&caller, request.login, request.full_name, request.groups)
        .await?;
    Ok(CreateServiceAccountReply {})
}

async fn create_key(
    context: &Context,
    request: Request<CreateKeyRequest>,
) -> Result<CreateKeyReply, Failure> {
    let caller = context.caller(&request).await?;
    let request = request.into_inner();
    let (key, secret) = context
        .access
        .create_key(
            &caller,
            &request.login,
            request.description,
            request.lifetime_seconds,
        )
        .await?;
    Ok(CreateKeyReply {
        key: Some(to_proto(&key)),
        secret: secret.as_str().to_owned(),
    })
}

async fn list_keys(
    context: &Context,
    request: Request<ListKeysRequest>,
) -> Result<ListKeysReply, Failure> {
    let caller = context.caller(&request).await?;
    let request = request.into_inner();
    let stored = context
        .access
        .account_with_keys(&caller, &request.login)
        .await?;
    Ok(ListKeysReply {
        keys: stored.account.keys.iter().map(to_proto).collect(),
        is_service_account: stored.account.is_service(),
        delegates: stored.account.delegates.clone(),
    })
}

async fn revoke_key(
    context: &Context,
    request: Request<RevokeKeyRequest>,
) -> Result<RevokeKeyReply, Failure> {
    let caller = context.caller(&request).await?;
    let request = request.into_inner();
    context
        .access
        .revoke_key(&caller, &request.login, &request.id)
        .await?;
    Ok(RevokeKeyReply {})
}

async fn set_delegates(
    context: &Context,
    request: Request<SetDelegatesRequest>,
) -> Result<SetDelegatesReply, Failure> {
    let caller = context.caller(&request).await?;
    let request = request.into_inner();
    context
        .access
        .set_delegates(&caller, &request.login, request.groups)
        .await?;
    Ok(SetDelegatesReply {})
}

fn to_proto(key: &ApiKey) -> v1::ApiKey {
    v1::ApiKey {
        id: key.id.clone(),
        description: key.description.clone(),
        created: key.created,
        expires: key.expires,
    }
}
