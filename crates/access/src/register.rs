//! Creates, updates and deletes accounts. Creating or updating one is a single atomic append that
//! includes its audit event and, for a new account, its entry in the list of all accounts.

use annals_core::access::{ACCOUNT_PREFIX, EVERYBODY, VOUCHED, account_stream, check_login};
use annals_core::{
    Actual, Append, Command, Content, Event, EventId, EventType, Expected, Properties, Role, State,
    StreamName, Target,
};
use annals_log::audit::{self, Decision};
use annals_log::{Author, Caller, Component, Deadline, Failure, Log};
use annals_raft::Route;
use annals_store::Store;
use bytes::Bytes;

use crate::account::load;
use crate::account::{self, ACCOUNT_TYPE, Account, StoredAccount};
use crate::api_key::{ApiKey, DESCRIPTION_BYTES_MAX, KEYS_MAX};

/// The stream with the name of every account that was ever created.
pub const USERS: &str = annals_core::system_streams::names::ACCOUNTS;

/// The number of streams that [`list`] requests at a time.
const LIST_PAGE_STREAMS: usize = 1_000;

/// The limits on the groups of one account: their number, and the total bytes of their names.
const GROUPS_MAX: usize = 100;
const GROUPS_BYTES_MAX: usize = 4 * 1024;
/// The maximum length of a full name, in bytes.
const FULL_NAME_BYTES_MAX: usize = 512;

/// Validates the fields of an account, without reading the log.
///
/// # Errors
/// [`Failure::Invalid`].
pub fn check(account: &Account) -> Result<(), Failure> {
    check_login(&account.login_name)
        .map_err(|error| Failure::invalid("login_name", error.to_string()))?;
    if account.full_name.len() > FULL_NAME_BYTES_MAX {
        return Err(Failure::invalid(
            "full_name",
            format!("a full name must not exceed {FULL_NAME_BYTES_MAX} bytes"),
        ));
    }
    check_groups("groups", &account.groups)?;
    check_groups("delegates", &account.delegates)?;
    check_keys(&account.keys)
}

/// Validates the groups or the delegates of an account.
pub(crate) fn check_groups(field: &'static str, groups: &[String]) -> Result<(), Failure> {
    let bytes: usize = groups.iter().map(String::len).sum();
    if groups.len() > GROUPS_MAX || bytes > GROUPS_BYTES_MAX {
        let why = format!(
            "a user can have at most {GROUPS_MAX} {field}, whose names must not exceed \
             {GROUPS_BYTES_MAX} bytes in total"
        );
        return Err(Failure::invalid(field, why));
    }
    let is_invalid_group = |group: &String| {
        group.is_empty()
            || group == EVERYBODY
            || group == VOUCHED
            || group.chars().any(char::is_control)
    };
    if groups.iter().any(is_invalid_group) {
        return Err(Failure::invalid(
            field,
            "a group name must not be empty, contain control characters, or be $all or $vouched",
        ));
    }
    Ok(())
}

fn check_keys(keys: &[ApiKey]) -> Result<(), Failure> {
    if keys.len() > KEYS_MAX {
        let why = format!("an account can have at most {KEYS_MAX} keys, including expired ones");
        return Err(Failure::invalid("keys", why));
    }
    for (index, key) in keys.iter().enumerate() {
        if keys[..index].iter().any(|other| other.id == key.id) {
            let why = format!("two keys have the id {}", key.id);
            return Err(Failure::invalid("keys", why));
        }
        let description = &key.description;
        if description.len() > DESCRIPTION_BYTES_MAX || description.chars().any(char::is_control) {
            let why = format!(
                "a description must not exceed {DESCRIPTION_BYTES_MAX} bytes or contain control \
                 characters"
            );
            return Err(Failure::invalid("description", why));
        }
    }
    Ok(())
}

/// Creates an account. Durable on return.
///
/// # Errors
/// [`Failure::UserConflict`] if the account already exists, [`Failure::Invalid`], or a failure to
/// write it.
pub async fn create(log: &Log, caller: &Caller, account: &Account) -> Result<(), Failure> {
    check(account)?;
    let store = log.store().clone();
    let login = account.login_name.clone();
    let expected = annals_log::blocking(move || expected_for_new(&store, &login)).await?;
    create_expecting(log, caller, expected, account).await
}

/// Returns the state that the stream of a new account must have. A latest event that is not an account,
/// or that was scavenged, does not occupy the login. Blocking.
fn expected_for_new(store: &Store, login: &str) -> Result<Expected, Failure> {
    // The state is read first. If the stream changes afterwards, the write conflicts.
    let state = store.head(&stream_of(login)?)?.state();
    if let State::Live(revision) = state
        && account::read(store, &stream_of(login)?, revision)?.is_none()
    {
        return Ok(Expected::Exactly(revision));
    }
    Ok(Expected::NoStream)
}

/// As [`create`], for a stream that may hold events that are not an account.
pub(crate) async fn create_expecting(
    log: &Log,
    caller: &Caller,
    expected: Expected,
    account: &Account,
) -> Result<(), Failure> {
    check(account)?;
    write(log, caller, "users:create", expected, account, None).await
}

/// Replaces an account, if it has not changed since it was found. Durable on return.
///
/// # Errors
/// [`Failure::UserConflict`] if it was modified concurrently, [`Failure::Invalid`], or a failure to
/// write it.
pub async fn replace(
    log: &Log,
    caller: &Caller,
    action: &'static str,
    stored: &StoredAccount,
    account: &Account,
) -> Result<(), Failure> {
    check(account)?;
    write(
        log,
        caller,
        action,
        Expected::Exactly(stored.revision),
        account,
        Some(stored),
    )
    .await
}

/// Removes an account. Durable on return.
///
/// # Errors
/// As [`replace`].
pub async fn remove(log: &Log, caller: &Caller, stored: &StoredAccount) -> Result<(), Failure> {
    let login = &stored.account.login_name;
    let command = Command::Delete {
        stream: stream_of(login)?,
        expected: Expected::Exactly(stored.revision),
    };
    commit(log, caller, login, command).await
}

/// Writes an account. `previous` is `None` if it is new.
async fn write(
    log: &Log,
    caller: &Caller,
    action: &'static str,
    expected: Expected,
    account: &Account,
    previous: Option<&StoredAccount>,
) -> Result<(), Failure> {
    let login = &account.login_name;
    let data = serde_json::to_vec(account)
        .map_err(|error| Failure::broken("writing an account", &error))?;
    let target = |stream, expected| Target {
        stream,
        expected,
        role: Role::Write,
    };

    // The account itself.
    let mut targets = vec![target(stream_of(login)?, expected)];
    let metadata = account::change_metadata(stable_since(previous, account));
    let account_event = event(Content::Json, metadata, Bytes::from(data));
    let mut events = vec![(0, account_event)];

    // Its entry in the list of all accounts.
    if previous.is_none() {
        let list_event = event(Content::Binary, Bytes::new(), Bytes::from(login.clone()));
        targets.push(target(users(), Expected::Any));
        events.push((1, list_event));
    }

    // The audit entry, which commits atomically with the change.
    if caller.is_audited() {
        let index = u32::try_from(targets.len()).expect("there are at most two targets");
        let old_keys = previous.map_or(&[][..], |previous| &previous.account.keys);
        let details = describe_key_changes(old_keys, &account.keys);
        let audit_event = audit::event(caller, action, login, Decision::Allowed, &details);
        targets.push(target(audit::stream(), Expected::Any));
        events.push((index, audit_event));
    }

    let command = Command::Append(Append {
        targets,
        events,
        condition: None,
    });
    commit(log, caller, login, command).await
}

/// Returns [`StoredAccount::stable_since`] for a change of only keys or delegates, which ends no console
/// session. `None` for any other change.
fn stable_since(previous: Option<&StoredAccount>, account: &Account) -> Option<u64> {
    let previous = previous?;
    let has_changed = *previous.account != *account;
    let rest_is_equal =
        previous.account.without_keys_and_delegates() == account.without_keys_and_delegates();
    if has_changed && rest_is_equal {
        Some(previous.stable_since)
    } else {
        None
    }
}

/// Names the keys that a change adds and removes, for the audit trail.
fn describe_key_changes(old: &[ApiKey], new: &[ApiKey]) -> String {
    let mut changes = Vec::new();
    for key in old.iter().filter(|key| !new.contains(key)) {
        changes.push(format!("removed the key {}", key.id));
    }
    for key in new.iter().filter(|key| !old.contains(key)) {
        changes.push(format!("added the key {}", key.id));
    }
    changes.join(", ")
}

/// Commits a change of an account. The component writes it, because a caller that changes its own
/// password has no permission on the stream.
async fn commit(log: &Log, caller: &Caller, login: &str, command: Command) -> Result<(), Failure> {
    let author = Author::ComponentFor(Component::Accounts, caller);
    let patience = log.patience(Deadline::NONE);
    let outcome = log
        .propose(author, command, Route::Forward, patience)
        .await?;
    match outcome.into_append()? {
        Ok(_) => Ok(()),
        Err(rejection) => {
            let is_missing = rejection
                .violations
                .iter()
                .any(|violation| violation.actual == Actual::NoStream);
            let login = login.to_owned();
            Err(if is_missing {
                Failure::UserNotFound(login)
            } else {
                Failure::UserConflict(login)
            })
        }
    }
}

fn stream_of(login: &str) -> Result<StreamName, Failure> {
    account_stream(login).ok_or_else(|| Failure::UserNotFound(login.to_owned()))
}

fn users() -> StreamName {
    StreamName::new(USERS).expect("our own names are valid")
}

fn event(content: Content, metadata: Bytes, data: Bytes) -> Event {
    let id = EventId::new(uuid::Uuid::new_v4()).expect("a random id is not nil");
    let event_type = EventType::new(ACCOUNT_TYPE).expect("our own types are valid");
    Event::new(id, event_type, content, Properties::Opaque, metadata, data)
}

/// Returns all accounts, ordered by name. Blocking.
///
/// They are found by the names of their streams, as in authentication. [`USERS`] lacks an account that was
/// appended or imported directly, and its events may be hidden.
pub fn list(store: &Store) -> Result<Vec<StoredAccount>, Failure> {
    let mut stored = Vec::new();
    let mut after = String::new();
    loop {
        let page = store.list_streams(ACCOUNT_PREFIX, &after, LIST_PAGE_STREAMS, true)?;
        for (stream, _) in &page {
            let login = &stream.as_str()[ACCOUNT_PREFIX.len()..];
            stored.extend(load(store, login)?);
        }
        match page.last() {
            Some((last, _)) if page.len() == LIST_PAGE_STREAMS => after = last.as_str().to_owned(),
            Some(_) | None => return Ok(stored),
        }
    }
}

/// Returns the account of this name, according to the state that this node has applied. Blocking.
///
/// # Errors
/// [`Failure::UserNotFound`].
pub fn find(store: &Store, login: &str) -> Result<StoredAccount, Failure> {
    account::load(store, login)?.ok_or_else(|| Failure::UserNotFound(login.to_owned()))
}

/// Returns true if an account other than `login` [can manage accounts](Account::can_manage_accounts).
///
/// # Errors
/// The store cannot be read.
pub async fn has_other_admin(log: &Log, login: &str) -> Result<bool, Failure> {
    let store = log.store().clone();
    let all = annals_log::blocking(move || list(&store)).await?;
    Ok(all
        .iter()
        .any(|other| other.account.login_name != login && other.account.can_manage_accounts()))
}
