//! Administration of user accounts.

use annals_proto::event_store::client::users::details_resp::UserDetails;
use annals_proto::event_store::client::users::users_client::UsersClient;
use annals_proto::event_store::client::users::{
    ChangePasswordReq, CreateReq, DeleteReq, DetailsReq, DisableReq, EnableReq, ResetPasswordReq,
    UpdateReq, change_password_req, create_req, delete_req, details_req, disable_req, enable_req,
    reset_password_req, update_req,
};
use futures::TryStreamExt as _;
use tonic::transport::Channel;

use crate::client::rpc;
use crate::{Client, Error};

/// Administration of accounts. Any node can serve them.
#[derive(Clone)]
pub struct Users {
    client: Client,
}

/// An account as the server reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct User {
    /// The login name.
    pub login: String,
    /// The person's name.
    pub full_name: String,
    /// Groups; `$admins` may do everything.
    pub groups: Vec<String>,
    /// True if the account is disabled, so that its credentials are rejected.
    pub disabled: bool,
}

impl Client {
    /// Administration of accounts.
    pub fn users(&self) -> Users {
        Users {
            client: self.clone(),
        }
    }
}

impl Users {
    /// Creates an account. Durable on return.
    ///
    /// # Errors
    /// The login name is taken, or an argument is invalid.
    pub async fn create(
        &self,
        login: &str,
        password: &str,
        full_name: &str,
        groups: &[String],
    ) -> Result<(), Error> {
        let options = create_req::Options {
            login_name: login.to_owned(),
            password: password.to_owned(),
            full_name: full_name.to_owned(),
            groups: groups.to_vec(),
        };
        let message = CreateReq {
            options: Some(options),
        };
        rpc!(self.client, service.create(&message))
            .await
            .map(|_| ())
    }

    /// Replaces the full name and the groups of an account.
    ///
    /// # Errors
    /// The account does not exist, or was changed concurrently.
    pub async fn update(
        &self,
        login: &str,
        full_name: &str,
        groups: &[String],
    ) -> Result<(), Error> {
        let options = update_req::Options {
            login_name: login.to_owned(),
            password: String::new(),
            full_name: full_name.to_owned(),
            groups: groups.to_vec(),
        };
        let message = UpdateReq {
            options: Some(options),
        };
        rpc!(self.client, service.update(&message))
            .await
            .map(|_| ())
    }

    /// Removes an account.
    ///
    /// # Errors
    /// As [`Users::update`].
    pub async fn delete(&self, login: &str) -> Result<(), Error> {
        let message = DeleteReq {
            options: Some(delete_req::Options {
                login_name: login.to_owned(),
            }),
        };
        rpc!(self.client, service.delete(&message))
            .await
            .map(|_| ())
    }

    /// Disables an account: its credentials are no longer accepted.
    ///
    /// # Errors
    /// As [`Users::update`].
    pub async fn disable(&self, login: &str) -> Result<(), Error> {
        let message = DisableReq {
            options: Some(disable_req::Options {
                login_name: login.to_owned(),
            }),
        };
        rpc!(self.client, service.disable(&message))
            .await
            .map(|_| ())
    }

    /// Enables an account again.
    ///
    /// # Errors
    /// As [`Users::update`].
    pub async fn enable(&self, login: &str) -> Result<(), Error> {
        let message = EnableReq {
            options: Some(enable_req::Options {
                login_name: login.to_owned(),
            }),
        };
        rpc!(self.client, service.enable(&message))
            .await
            .map(|_| ())
    }

    /// Resets the password of an account, as an administrator.
    ///
    /// # Errors
    /// As [`Users::update`].
    pub async fn reset_password(&self, login: &str, password: &str) -> Result<(), Error> {
        let options = reset_password_req::Options {
            login_name: login.to_owned(),
            new_password: password.to_owned(),
        };
        let message = ResetPasswordReq {
            options: Some(options),
        };
        rpc!(self.client, service.reset_password(&message))
            .await
            .map(|_| ())
    }

    /// Changes the password of an account, given the current one.
    ///
    /// # Errors
    /// The current password is wrong, or as for [`Users::update`].
    pub async fn change_password(
        &self,
        login: &str,
        current: &str,
        password: &str,
    ) -> Result<(), Error> {
        let options = change_password_req::Options {
            login_name: login.to_owned(),
            current_password: current.to_owned(),
            new_password: password.to_owned(),
        };
        let message = ChangePasswordReq {
            options: Some(options),
        };
        rpc!(self.client, service.change_password(&message))
            .await
            .map(|_| ())
    }

    /// Returns all accounts sorted by login name, or only the one with this name.
    ///
    /// # Errors
    /// The account does not exist.
    pub async fn list(&self, login: Option<&str>) -> Result<Vec<User>, Error> {
        let login_name = login.unwrap_or_default().to_owned();
        let message = DetailsReq {
            options: Some(details_req::Options { login_name }),
        };
        let details = rpc!(self.client, service.details(&message)).await?;
        let details: Vec<_> = details.try_collect().await?;
        Ok(details
            .into_iter()
            .filter_map(|details| details.user_details)
            .map(User::from)
            .collect())
    }
}

impl From<UserDetails> for User {
    fn from(details: UserDetails) -> Self {
        User {
            login: details.login_name,
            full_name: details.full_name,
            groups: details.groups,
            disabled: details.disabled,
        }
    }
}

fn service(channel: Channel) -> UsersClient<Channel> {
    UsersClient::new(channel)
}
