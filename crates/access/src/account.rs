//! Accounts. Each is stored as the latest event of the stream `$user-<login>`.
//!
//! Accounts are therefore replicated, durable and linearizable like any other event. A change
//! expects the revision on which it is based. `apply` uses the stream's revision to detect whether
//! a principal still matches its account.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::SystemTime;

use annals_core::access::{ADMINS, Principal, Proof, account_stream};
use annals_core::{Position, Revision, State, StreamName, Timestamp, rfc3339};
use annals_log::{Failure, broken};
use annals_store::{Record, Store};
use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::api_key::ApiKey;

/// The type of an account's events.
pub(crate) const ACCOUNT_TYPE: &str = "$User";

/// The key of [`StoredAccount::stable_since`] in the metadata of an event.
const STABLE_SINCE: &str = "stableSince";

/// The maximum number of cached accounts. The cache is cleared when it is full.
const CACHED_MAX: usize = 10_000;

/// The stored form of an account.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Account {
    /// The name with which the user logs in. It is part of the name of the account's stream.
    pub login_name: String,
    /// The name of the user, for display only.
    pub full_name: String,
    /// The groups that the user is in, such as `$admins`.
    pub groups: Vec<String>,
    /// True if the user cannot log in.
    pub disabled: bool,
    /// The password's argon2id hash with its parameters and salt, in the PHC format. It is empty for
    /// a service account, so that no password matches.
    pub hash: Arc<str>,
    /// The API keys, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub keys: Vec<ApiKey>,
    /// The groups whose members may have projections run as this account. Readers of projections
    /// find them with [`annals_core::access::delegates_in`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delegates: Vec<String>,
}

impl Account {
    /// Returns an enabled account without a password, keys or delegates.
    pub fn new(login_name: String, full_name: String, groups: Vec<String>) -> Self {
        Account {
            login_name,
            full_name,
            groups,
            disabled: false,
            hash: Arc::from(""),
            keys: Vec::new(),
            delegates: Vec::new(),
        }
    }

    /// Returns true for a service account, which has no password.
    pub fn is_service(&self) -> bool {
        self.hash.is_empty()
    }

    /// Returns true for an enabled administrator with a password. A cluster needs one, because API keys
    /// cannot change accounts, and an identity provider can fail.
    pub fn can_manage_accounts(&self) -> bool {
        let is_admin = self.groups.iter().any(|group| group == ADMINS);
        is_admin && !self.disabled && !self.is_service()
    }

    /// Returns the account without the parts whose change does not end its sessions.
    pub(crate) fn without_keys_and_delegates(&self) -> Account {
        Account {
            keys: Vec::new(),
            delegates: Vec::new(),
            ..self.clone()
        }
    }
}

impl std::fmt::Debug for Account {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Account")
            .field("login_name", &self.login_name)
            .finish_non_exhaustive()
    }
}

/// An account, with the revision at which it was found.
#[derive(Clone, Debug)]
pub struct StoredAccount {
    /// The revision of the account's latest event. A change must expect it.
    pub revision: Revision,
    /// The time of the last change.
    pub changed: Timestamp,
    /// The account as of that revision.
    pub account: Arc<Account>,
    /// The principal with which this account's permissions are checked.
    pub principal: Arc<Principal>,
    /// The revision since which only the keys and the delegates have changed.
    pub(crate) stable_since: u64,
}

impl StoredAccount {
    /// Returns true if nothing but keys and delegates has changed since this revision. A console
    /// session that started at it then continues.
    pub(crate) fn continues(&self, revision: u64) -> bool {
        (self.stable_since..=self.revision.get()).contains(&revision)
    }
}

/// A cache of accounts. An entry is used only while [`load`] would return the same.
#[derive(Default)]
pub(crate) struct Accounts(Mutex<HashMap<String, (Removals, StoredAccount)>>);

/// A value that changes whenever the content of an event is removed, which moves no stream's revision.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Removals {
    reclaim_commands: u64,
    last_redaction: Option<Position>,
}

impl Removals {
    fn of(store: &Store) -> Removals {
        let registers = store.registers();
        Removals {
            reclaim_commands: registers.scavenge.map_or(0, |scavenge| scavenge.commands),
            last_redaction: registers.last_redaction,
        }
    }
}

impl Accounts {
    /// Returns the account of this name, according to the state that this node has applied.
    pub(crate) fn find(
        &self,
        store: &Store,
        login: &str,
    ) -> Result<Option<StoredAccount>, Failure> {
        let Some(stream) = account_stream(login) else {
            return Ok(None);
        };
        let head = store.head(&stream).map_err(|error| broken(&error))?;
        let State::Live(revision) = head.state() else {
            return Ok(None);
        };
        // Taken before the event is read, so that a removal in between invalidates the new entry.
        let removals = Removals::of(store);
        if let Some((cached_at, cached)) = self.0.lock().get(login)
            && cached.revision == revision
            && *cached_at == removals
        {
            return Ok(Some(cached.clone()));
        }

        let found = read(store, &stream, revision)?;
        if let Some(found) = &found {
            let mut cache = self.0.lock();
            if cache.len() >= CACHED_MAX {
                cache.clear();
            }
            cache.insert(login.to_owned(), (removals, found.clone()));
        }
        Ok(found)
    }
}

/// Returns the account of this name, read from the log. Blocking.
pub(crate) fn load(store: &Store, login: &str) -> Result<Option<StoredAccount>, Failure> {
    let Some(stream) = account_stream(login) else {
        return Ok(None);
    };
    let head = store.head(&stream).map_err(|error| broken(&error))?;
    match head.state() {
        State::Live(revision) => read(store, &stream, revision),
        State::Empty | State::SoftDeleted(_) | State::Tombstoned => Ok(None),
    }
}

/// Returns the metadata for a new event of an account, which holds the current time. The event's
/// own timestamp is older while the clock of the log is held ([`annals_core::clock`]).
///
/// `stable_since` is set for a change of only keys or delegates. It is not in the data, so that a copy of
/// an account that an administrator edits and appends does not keep its sessions.
pub(crate) fn change_metadata(stable_since: Option<u64>) -> Bytes {
    let now = rfc3339::exact(Timestamp::from(SystemTime::now()));
    let mut metadata = serde_json::json!({ "at": now });
    if let Some(revision) = stable_since {
        metadata[STABLE_SINCE] = revision.into();
    }
    metadata.to_string().into()
}

/// Returns the time of a change of an account. An event that was appended or imported directly may not
/// have one in its metadata.
fn changed_at(record: &Record, metadata: &serde_json::Value) -> Timestamp {
    metadata["at"]
        .as_str()
        .and_then(rfc3339::parse)
        .unwrap_or_else(|| record.created())
}

/// Returns the account in an event, or `None` if the event is gone or is not one. Blocking.
pub(crate) fn read(
    store: &Store,
    stream: &StreamName,
    revision: Revision,
) -> Result<Option<StoredAccount>, Failure> {
    let Some(record) = store
        .record_at(stream, revision)
        .map_err(|error| broken(&error))?
    else {
        return Ok(None);
    };
    // An administrator may append anything to such a stream. If that is not a valid account, the
    // account does not exist.
    let Ok(account) = annals_json::from_slice::<Account>(&record.data()) else {
        tracing::warn!(%stream, %revision, "ignoring an event that is not a valid account");
        return Ok(None);
    };
    let principal = Principal {
        name: account.login_name.clone(),
        groups: account.groups.clone(),
        proof: Proof::Account(revision),
    };
    if account_stream(&account.login_name).as_ref() != Some(stream) {
        tracing::warn!(%stream, %revision, "ignoring an account whose login name does not match its stream");
        return Ok(None);
    }
    let metadata: serde_json::Value =
        annals_json::from_slice(record.metadata_slice()).unwrap_or_default();
    Ok(Some(StoredAccount {
        revision,
        changed: changed_at(&record, &metadata),
        stable_since: metadata[STABLE_SINCE].as_u64().unwrap_or(revision.get()),
        account: Arc::new(account),
        principal: Arc::new(principal),
    }))
}
