//! `event_store.client.users.Users`: accounts. The protocol's groups are roles.
//!
//! Administrators may call every method. Other users may read their own account, and change its
//! password by providing the current one. Administrators cannot revoke their own permissions, so at
//! least one always remains. A caller with an API key may only read. Only the deletion of an account
//! changes its keys; those are managed by `keys`.

use std::sync::Arc;

use annals_access::{Account, StoredAccount, register};
use annals_core::access::ADMINS;
use annals_log::{Caller, Failure, blocking};
use annals_proto::event_store::client::users::details_resp::UserDetails;
use annals_proto::event_store::client::users::details_resp::user_details::DateTime;
use annals_proto::event_store::client::users::users_server::{Users, UsersServer};
use annals_proto::event_store::client::users::{
    ChangePasswordReq, ChangePasswordResp, CreateReq, CreateResp, DeleteReq, DeleteResp,
    DetailsReq, DetailsResp, DisableReq, DisableResp, EnableReq, EnableResp, ResetPasswordReq,
    ResetPasswordResp, UpdateReq, UpdateResp,
};
use annals_server_common::grpc::MESSAGE_BYTES_MAX;
use futures::stream::{self, BoxStream, StreamExt as _};
use tonic::{Request, Response, Status};
use zeroize::Zeroizing;

use crate::context::Context;
use annals_server_common::authentication::Authorized;

/// The service.
pub(crate) fn service(context: Arc<Context>) -> UsersServer<Service> {
    UsersServer::new(Service { context }).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
}

impl Service {
    /// Authorizes a change, which no API key may make, and returns it with its message.
    async fn admin<T>(&self, request: Request<T>) -> Result<(Authorized, T), Failure> {
        let call = self.context.authorize(&request).await?;
        self.context
            .log
            .reject_key(&call.caller, call.operation, "")?;
        Ok((call, request.into_inner()))
    }

    async fn find(&self, login: String) -> Result<StoredAccount, Failure> {
        let store = self.context.log.store().clone();
        blocking(move || register::find(&store, &login)).await
    }

    async fn hashed(&self, caller: &Caller, password: String) -> Result<Arc<str>, Failure> {
        let password = Zeroizing::new(password);
        self.context
            .access
            .hash_password(caller.name(), password)
            .await
    }

    /// Changes an account, based on its current state.
    async fn change(
        &self,
        caller: &Caller,
        operation: &'static str,
        login: String,
        change: impl FnOnce(&mut Account),
    ) -> Result<(), Failure> {
        let known = self.find(login).await?;
        let mut account = (*known.account).clone();
        change(&mut account);
        if known.account.is_service() && !account.is_service() {
            return Err(has_no_password());
        }
        let stays_admin = !account.disabled && account.groups.iter().any(|group| group == ADMINS);
        if !stays_admin {
            self.keep_one_admin(caller, &known).await?;
        }
        register::replace(&self.context.log, caller, operation, &known, &account).await
    }

    /// Checks that an administrator with a password remains if this account stops being one.
    async fn keep_one_admin(&self, caller: &Caller, known: &StoredAccount) -> Result<(), Failure> {
        let login = &known.account.login_name;
        let is_own_account = caller.name() == login;
        if is_own_account && known.principal.is_admin() {
            let why = "you cannot revoke your own permissions as an administrator; another administrator must do it";
            return Err(Failure::invalid("login_name", why));
        }

        // An external administrator is no replacement, because its provider can fail.
        if caller.external().is_some()
            && known.account.can_manage_accounts()
            && !register::has_other_admin(&self.context.log, login).await?
        {
            let why = "this is the last local administrator, who is needed while an identity provider is unavailable; create another one first";
            return Err(Failure::invalid("login_name", why));
        }
        Ok(())
    }

    async fn create_user(&self, request: Request<CreateReq>) -> Result<CreateResp, Failure> {
        let (call, request) = self.admin(request).await?;
        let options = request.options.ok_or_else(no_options)?;
        let mut account = Account::new(options.login_name, options.full_name, options.groups);
        // Checked before the expensive hashing of the password.
        register::check(&account)?;
        account.hash = self.hashed(&call.caller, options.password).await?;
        register::create(&self.context.log, &call.caller, &account).await?;
        Ok(CreateResp {})
    }

    async fn update_user(&self, request: Request<UpdateReq>) -> Result<UpdateResp, Failure> {
        let (call, request) = self.admin(request).await?;
        let options = request.options.ok_or_else(no_options)?;
        // Clients send the password, or an empty one to keep it.
        let hash = if options.password.is_empty() {
            None
        } else {
            Some(self.hashed(&call.caller, options.password).await?)
        };
        let change = |account: &mut Account| {
            account.full_name = options.full_name;
            account.groups = options.groups;
            if let Some(hash) = hash {
                account.hash = hash;
            }
        };
        self.change(&call.caller, call.operation, options.login_name, change)
            .await?;
        Ok(UpdateResp {})
    }

    async fn delete_user(&self, request: Request<DeleteReq>) -> Result<DeleteResp, Failure> {
        let (call, request) = self.admin(request).await?;
        let known = self
            .find(request.options.ok_or_else(no_options)?.login_name)
            .await?;
        self.keep_one_admin(&call.caller, &known).await?;
        register::remove(&self.context.log, &call.caller, &known).await?;
        Ok(DeleteResp {})
    }

    async fn disable_user(&self, request: Request<DisableReq>) -> Result<DisableResp, Failure> {
        let (call, request) = self.admin(request).await?;
        let login = request.options.ok_or_else(no_options)?.login_name;
        self.change(&call.caller, call.operation, login, |account| {
            account.disabled = true
        })
        .await?;
        Ok(DisableResp {})
    }

    async fn enable_user(&self, request: Request<EnableReq>) -> Result<EnableResp, Failure> {
        let (call, request) = self.admin(request).await?;
        let login = request.options.ok_or_else(no_options)?.login_name;
        self.change(&call.caller, call.operation, login, |account| {
            account.disabled = false
        })
        .await?;
        Ok(EnableResp {})
    }

    async fn reset(
        &self,
        request: Request<ResetPasswordReq>,
    ) -> Result<ResetPasswordResp, Failure> {
        let (call, request) = self.admin(request).await?;
        let options = request.options.ok_or_else(no_options)?;
        let hash = self.hashed(&call.caller, options.new_password).await?;
        self.change(
            &call.caller,
            call.operation,
            options.login_name,
            |account| account.hash = hash,
        )
        .await?;
        Ok(ResetPasswordResp {})
    }

    async fn change_own(
        &self,
        request: Request<ChangePasswordReq>,
    ) -> Result<ChangePasswordResp, Failure> {
        const OPERATION: &str = "users:changePassword";
        let caller = self.context.caller(&request).await?;
        let options = request.into_inner().options.ok_or_else(no_options)?;
        if caller.name() != options.login_name {
            self.context.log.permit_admin(&caller, OPERATION)?;
        }
        self.context
            .log
            .reject_key(&caller, OPERATION, &options.login_name)?;
        if caller.external().is_some() && caller.name() == options.login_name {
            let why = "change your password at your identity provider";
            return Err(Failure::invalid("login_name", why));
        }
        let known = self.find(options.login_name).await?;
        if known.account.is_service() {
            return Err(has_no_password());
        }
        let current = Zeroizing::new(options.current_password);
        let access = &self.context.access;
        let is_correct = access
            .confirm_password(&caller, &known.account, current)
            .await?;
        if !is_correct {
            return Err(self.context.log.deny(
                &caller,
                OPERATION,
                "the current password is incorrect",
            ));
        }
        let account = Account {
            hash: self.hashed(&caller, options.new_password).await?,
            ..(*known.account).clone()
        };
        register::replace(&self.context.log, &caller, OPERATION, &known, &account).await?;
        Ok(ChangePasswordResp {})
    }

    async fn accounts(&self, request: Request<DetailsReq>) -> Result<Vec<StoredAccount>, Failure> {
        let caller = self.context.caller(&request).await?;
        let login = request
            .into_inner()
            .options
            .map(|options| options.login_name)
            .unwrap_or_default();
        if login.is_empty() || caller.name() != login {
            self.context.log.permit_admin(&caller, "users:details")?;
        }
        if login.is_empty() {
            let store = self.context.log.store().clone();
            return blocking(move || register::list(&store)).await;
        }
        Ok(vec![self.find(login).await?])
    }
}

fn no_options() -> Failure {
    Failure::invalid("options", "the options are missing")
}

fn has_no_password() -> Failure {
    let why = "a service account has no password; create an API key for it instead";
    Failure::invalid("password", why)
}

fn to_proto(known: &StoredAccount) -> DetailsResp {
    let account = &known.account;
    let last_updated = Some(DateTime {
        ticks_since_epoch: i64::try_from(known.changed.ticks()).unwrap_or(i64::MAX),
    });
    DetailsResp {
        user_details: Some(UserDetails {
            login_name: account.login_name.clone(),
            full_name: account.full_name.clone(),
            groups: account.groups.clone(),
            last_updated,
            disabled: account.disabled,
        }),
    }
}

#[tonic::async_trait]
impl Users for Service {
    async fn create(&self, request: Request<CreateReq>) -> Result<Response<CreateResp>, Status> {
        self.context.answer(self.create_user(request).await)
    }

    async fn update(&self, request: Request<UpdateReq>) -> Result<Response<UpdateResp>, Status> {
        self.context.answer(self.update_user(request).await)
    }

    async fn delete(&self, request: Request<DeleteReq>) -> Result<Response<DeleteResp>, Status> {
        self.context.answer(self.delete_user(request).await)
    }

    async fn disable(&self, request: Request<DisableReq>) -> Result<Response<DisableResp>, Status> {
        self.context.answer(self.disable_user(request).await)
    }

    async fn enable(&self, request: Request<EnableReq>) -> Result<Response<EnableResp>, Status> {
        self.context.answer(self.enable_user(request).await)
    }

    async fn change_password(
        &self,
        request: Request<ChangePasswordReq>,
    ) -> Result<Response<ChangePasswordResp>, Status> {
        self.context.answer(self.change_own(request).await)
    }

    async fn reset_password(
        &self,
        request: Request<ResetPasswordReq>,
    ) -> Result<Response<ResetPasswordResp>, Status> {
        self.context.answer(self.reset(request).await)
    }

    type DetailsStream = BoxStream<'static, Result<DetailsResp, Status>>;

    async fn details(
        &self,
        request: Request<DetailsReq>,
    ) -> Result<Response<Self::DetailsStream>, Status> {
        let known = self.accounts(request).await;
        self.context.answer(known.map(|known| {
            stream::iter(known)
                .map(|known| Ok(to_proto(&known)))
                .boxed()
        }))
    }
}
