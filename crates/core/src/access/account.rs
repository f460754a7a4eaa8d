//! Accounts: one stream each, whose latest event is the account.

use crate::StreamName;

/// The prefix of the names of accounts' streams.
pub const ACCOUNT_PREFIX: &str = annals_system_streams::names::ACCOUNT;

/// The maximum length of a login name, in bytes.
pub const LOGIN_BYTES_MAX: usize = 128;

/// The rule that a login name breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoginError {
    /// It has no characters.
    #[error("a login name must not be empty")]
    Empty,
    /// It is too long.
    #[error("a login name must not exceed {LOGIN_BYTES_MAX} bytes")]
    TooLong,
    /// It could be mistaken for a role.
    #[error("a login name must not start with $, which is reserved for roles")]
    Reserved,
    /// It has a colon, which ends the name in Basic credentials (RFC 7617, 2), or a
    /// control character.
    #[error("a login name must not contain colons or control characters")]
    Characters,
}

/// Checks that an account can have this name.
///
/// # Errors
/// [`LoginError`].
pub fn check_login(login: &str) -> Result<(), LoginError> {
    if login.is_empty() {
        return Err(LoginError::Empty);
    }
    if login.len() > LOGIN_BYTES_MAX {
        return Err(LoginError::TooLong);
    }
    if login.starts_with('$') {
        return Err(LoginError::Reserved);
    }
    if login
        .chars()
        .any(|character| character == ':' || character.is_control())
    {
        return Err(LoginError::Characters);
    }
    Ok(())
}

/// Returns the groups whose members may have projections run as an account, from the data of the
/// account's latest event. There are none if the data cannot be parsed.
pub fn delegates_in(account: &[u8]) -> Vec<String> {
    #[derive(serde::Deserialize)]
    struct Delegating {
        delegates: Vec<String>,
    }
    annals_json::from_slice::<Delegating>(account)
        .map(|account| account.delegates)
        .unwrap_or_default()
}

/// The stream of an account; `None` if no account can have this name.
pub fn account_stream(login: &str) -> Option<StreamName> {
    check_login(login).ok()?;
    StreamName::new(format!("{ACCOUNT_PREFIX}{login}")).ok()
}
