//! Administration of service accounts, API keys and delegates.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use annals_proto::annals::v1::keys_client::KeysClient;
use annals_proto::annals::v1::{
    self, CreateKeyRequest, CreateServiceAccountRequest, ListKeysRequest, RevokeKeyRequest,
    SetDelegatesRequest,
};
use tonic::transport::Channel;

use crate::client::rpc;
use crate::{Client, Error};

/// The last second of the year 9999, since 1970. Later times cannot be formatted.
const SECONDS_MAX: u64 = 253_402_300_799;

/// Administration of service accounts and API keys. Any node can serve it.
///
/// Changes require a client that does not itself authenticate with a key.
#[derive(Clone)]
pub struct Keys {
    client: Client,
}

/// An API key, without its secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiKey {
    /// The public part of the key: 16 hexadecimal digits.
    pub id: String,
    /// The purpose of the key; may be empty.
    pub description: String,
    /// When it was added to its account.
    pub created: SystemTime,
    /// From when it is rejected. `None` if it does not expire.
    pub expires: Option<SystemTime>,
}

/// A key that was just created. `Debug` omits the secret.
#[derive(Clone)]
pub struct CreatedKey {
    /// The key as [`Keys::list`] reports it.
    pub key: ApiKey,
    /// The string to use as the account's password. The server cannot return it again.
    pub secret: String,
}

/// The keys and the delegates of an account.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccountKeys {
    /// The keys, including expired ones.
    pub keys: Vec<ApiKey>,
    /// True if the account has no password.
    pub is_service_account: bool,
    /// The groups whose members may have projections run as the account.
    pub delegates: Vec<String>,
}

impl Client {
    /// Operations on service accounts and API keys.
    pub fn keys(&self) -> Keys {
        Keys {
            client: self.clone(),
        }
    }
}

impl Keys {
    /// Creates an account without a password. Durable on return.
    ///
    /// # Errors
    /// The login name is taken, or an argument is invalid.
    pub async fn create_service_account(
        &self,
        login: &str,
        full_name: &str,
        groups: &[String],
    ) -> Result<(), Error> {
        let message = CreateServiceAccountRequest {
            login: login.to_owned(),
            full_name: full_name.to_owned(),
            groups: groups.to_vec(),
        };
        rpc!(self.client, service.create_service_account(&message))
            .await
            .map(|_| ())
    }

    /// Adds a key to an account. The lifetime counts in whole seconds; without one, the key does not
    /// expire. Durable on return.
    ///
    /// # Errors
    /// The account does not exist, or has too many keys. If the outcome is unknown, the account may
    /// have a new key whose secret nobody knows: list the keys and revoke it.
    pub async fn create(
        &self,
        login: &str,
        description: &str,
        lifetime: Option<Duration>,
    ) -> Result<CreatedKey, Error> {
        let message = CreateKeyRequest {
            login: login.to_owned(),
            description: description.to_owned(),
            lifetime_seconds: lifetime.map(|lifetime| lifetime.as_secs()),
        };
        let reply = rpc!(self.client, service.create_key(&message)).await?;
        let key = reply
            .key
            .ok_or(Error::Protocol("the response contains no key"))?;
        Ok(CreatedKey {
            key: key.into(),
            secret: reply.secret,
        })
    }

    /// Returns the keys and the delegates of an account.
    ///
    /// # Errors
    /// The account does not exist.
    pub async fn list(&self, login: &str) -> Result<AccountKeys, Error> {
        let message = ListKeysRequest {
            login: login.to_owned(),
        };
        let reply = rpc!(self.client, service.list_keys(&message)).await?;
        Ok(AccountKeys {
            keys: reply.keys.into_iter().map(ApiKey::from).collect(),
            is_service_account: reply.is_service_account,
            delegates: reply.delegates,
        })
    }

    /// Removes a key. After this returns, no new append can use it, and calls that use it end.
    ///
    /// # Errors
    /// The account or the key does not exist.
    pub async fn revoke(&self, login: &str, id: &str) -> Result<(), Error> {
        let message = RevokeKeyRequest {
            login: login.to_owned(),
            id: id.to_owned(),
        };
        rpc!(self.client, service.revoke_key(&message))
            .await
            .map(|_| ())
    }

    /// Replaces the groups whose members may have projections run as an account.
    ///
    /// # Errors
    /// The account does not exist, or a group name is invalid.
    pub async fn set_delegates(&self, login: &str, groups: &[String]) -> Result<(), Error> {
        let message = SetDelegatesRequest {
            login: login.to_owned(),
            groups: groups.to_vec(),
        };
        rpc!(self.client, service.set_delegates(&message))
            .await
            .map(|_| ())
    }
}

impl ApiKey {
    /// Returns true if the key has expired, according to this machine's clock.
    pub fn is_expired(&self) -> bool {
        self.expires
            .is_some_and(|expires| expires <= SystemTime::now())
    }
}

impl From<v1::ApiKey> for ApiKey {
    fn from(key: v1::ApiKey) -> Self {
        let time = |seconds: u64| UNIX_EPOCH + Duration::from_secs(seconds.min(SECONDS_MAX));
        ApiKey {
            id: key.id,
            description: key.description,
            created: time(key.created),
            expires: key.expires.map(time),
        }
    }
}

impl fmt::Debug for CreatedKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CreatedKey")
            .field("key", &self.key)
            .finish_non_exhaustive()
    }
}

fn service(channel: Channel) -> KeysClient<Channel> {
    KeysClient::new(channel)
}
