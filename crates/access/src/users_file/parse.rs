//! Reads and validates the users file, and the password and key files that it names.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use annals_core::access::ADMINS;
use serde::Deserialize;
use zeroize::Zeroizing;

use crate::account::Account;
use crate::api_key::{ApiKey, KEYS_MAX};
use crate::first_admin::ADMIN;
use crate::{password_file, register};

/// The maximum size of the users file, in bytes.
/// Limit (credentials): the node does not start, or changes no account until the file is valid.
const USERS_FILE_BYTES_MAX: usize = 256 * 1024;

/// The maximum number of accounts in the users file. A new leader verifies the password of each.
/// Limit (credentials): the node does not start, or changes no account until the file is valid.
pub const DECLARED_USERS_MAX: usize = 256;

/// The description of every declared key.
const KEY_DESCRIPTION: &str = "declared in the users file";

/// The reason why a users file cannot be used. No message quotes a line of a file.
#[derive(Debug, thiserror::Error)]
pub enum UsersFileError {
    /// The users file cannot be read.
    #[error("cannot read the file: {0}")]
    Read(io::Error),
    /// The users file is too large.
    #[error("the file must not exceed {USERS_FILE_BYTES_MAX} bytes")]
    TooLarge,
    /// The file is not TOML, or has unknown or missing keys.
    #[error("line {line}: {why}")]
    Syntax {
        /// The number of the line, starting at 1.
        line: usize,
        /// The parser's message.
        why: String,
    },
    /// The file declares too many accounts.
    #[error("the file must not declare more than {DECLARED_USERS_MAX} users")]
    TooMany,
    /// A login, full name or group is not valid.
    #[error("user {login:?}: {why}")]
    Account {
        /// The login in the file.
        login: String,
        /// The rule that the account breaks.
        why: String,
    },
    /// Two tables have the same login.
    #[error("user {0:?} is declared twice")]
    Duplicate(String),
    /// A password file cannot be read, or contains no valid password.
    #[error("user {login:?}: cannot use `password_file` {path}: {cause}")]
    Password {
        /// The login in the file.
        login: String,
        /// The password file.
        path: PathBuf,
        /// The cause.
        cause: io::Error,
    },
    /// A key file cannot be read, or contains no key.
    #[error("user {login:?}: cannot use {path} in `key_files`: {cause}")]
    Key {
        /// The login in the file.
        login: String,
        /// The key file.
        path: PathBuf,
        /// The cause.
        cause: io::Error,
    },
    /// A new cluster with this file would have no administrator.
    #[error(
        "the user \"admin\" is disabled, a service account or not in $admins, so the file must \
         declare another enabled member of $admins with a password"
    )]
    NoAdministrator,
}

/// An account as the file declares it. It has no `Debug`, which would print the password.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Declared {
    pub(super) login: String,
    full_name: String,
    groups: Vec<String>,
    pub(super) disabled: bool,
    /// `None` for a service account.
    pub(super) password: Option<Zeroizing<String>>,
    /// The keys, without their time of creation.
    keys: Vec<ApiKey>,
    delegates: Vec<String>,
}

impl Declared {
    /// Returns the account to store. `hash` is a hash of the declared password, or empty without one.
    /// The keys are not dated yet.
    pub(super) fn to_account(&self, hash: Arc<str>) -> Account {
        Account {
            login_name: self.login.clone(),
            full_name: self.full_name.clone(),
            groups: self.groups.clone(),
            disabled: self.disabled,
            hash,
            keys: self.keys.clone(),
            delegates: self.delegates.clone(),
        }
    }

    /// Returns true if the account is enabled, in `$admins`, and has a password.
    pub(super) fn is_active_admin(&self) -> bool {
        let is_admin = self.groups.iter().any(|group| group == ADMINS);
        is_admin && !self.disabled && self.password.is_some()
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Document {
    #[serde(default)]
    user: Vec<UserTable>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct UserTable {
    login: String,
    password_file: Option<PathBuf>,
    #[serde(default)]
    service: bool,
    #[serde(default)]
    key_files: Vec<PathBuf>,
    #[serde(default)]
    delegates: Vec<String>,
    groups: Option<Vec<String>>,
    full_name: Option<String>,
    #[serde(default)]
    disabled: bool,
}

/// Returns the accounts that a file declares, in its order. Blocking.
///
/// # Errors
/// The first error found.
pub(super) fn load(path: &Path) -> Result<Vec<Declared>, UsersFileError> {
    let document = read_document(path)?;
    if document.user.len() > DECLARED_USERS_MAX {
        return Err(UsersFileError::TooMany);
    }

    let directory = path.parent().unwrap_or(Path::new(""));
    let mut accounts: Vec<Declared> = Vec::with_capacity(document.user.len());
    for table in document.user {
        if accounts.iter().any(|other| other.login == table.login) {
            return Err(UsersFileError::Duplicate(table.login));
        }
        accounts.push(declare(table, directory)?);
    }

    // Unless the file declares `admin`, a new cluster creates that account as an administrator.
    let declares_admin = accounts.iter().any(|account| account.login == ADMIN);
    if declares_admin && !accounts.iter().any(Declared::is_active_admin) {
        return Err(UsersFileError::NoAdministrator);
    }
    Ok(accounts)
}

fn read_document(path: &Path) -> Result<Document, UsersFileError> {
    require_regular_file(path).map_err(UsersFileError::Read)?;
    let file = File::open(path).map_err(UsersFileError::Read)?;
    let mut bytes = Vec::new();
    file.take(USERS_FILE_BYTES_MAX as u64 + 1)
        .read_to_end(&mut bytes)
        .map_err(UsersFileError::Read)?;
    if bytes.len() > USERS_FILE_BYTES_MAX {
        return Err(UsersFileError::TooLarge);
    }
    let text = String::from_utf8(bytes)
        .map_err(|error| UsersFileError::Read(io::Error::other(error.utf8_error())))?;

    // The parser's full error quotes the line, into which someone may have written a password.
    toml::from_str(&text).map_err(|error| {
        let offset = error.span().map_or(0, |span| span.start);
        let line_breaks = text.bytes().take(offset).filter(|byte| *byte == b'\n');
        UsersFileError::Syntax {
            line: line_breaks.count() + 1,
            why: error.message().replace('\n', ": "),
        }
    })
}

/// Validates one table and reads its password and keys. A relative path starts at `directory`.
fn declare(table: UserTable, directory: &Path) -> Result<Declared, UsersFileError> {
    let login = table.login;
    let invalid = |why: &str| UsersFileError::Account {
        login: login.clone(),
        why: why.to_owned(),
    };

    // `service` is explicit, so that a forgotten `password_file` does not remove a password.
    let password = match (table.password_file, table.service) {
        (Some(file), false) => Some(read_password(&login, directory.join(file))?),
        (None, true) => None,
        (Some(_), true) => return Err(invalid("a service account has no `password_file`")),
        (None, false) => return Err(invalid("set either `password_file` or `service = true`")),
    };

    if table.key_files.len() > KEYS_MAX {
        return Err(invalid(&format!(
            "an account can have at most {KEYS_MAX} keys"
        )));
    }
    let mut keys = Vec::new();
    for file in table.key_files {
        keys.push(read_key(&login, directory.join(file))?);
    }

    let groups = match table.groups {
        Some(groups) => groups,
        None if login == ADMIN => vec![ADMINS.to_owned()],
        None => Vec::new(),
    };
    let declared = Declared {
        full_name: table.full_name.unwrap_or_else(|| login.clone()),
        login,
        groups,
        disabled: table.disabled,
        password,
        keys,
        delegates: table.delegates,
    };
    register::check(&declared.to_account(Arc::from(""))).map_err(|failure| {
        UsersFileError::Account {
            login: declared.login.clone(),
            why: failure.message(),
        }
    })?;
    Ok(declared)
}

fn read_password(login: &str, path: PathBuf) -> Result<Zeroizing<String>, UsersFileError> {
    let read = require_regular_file(&path).and_then(|()| password_file::read(&path));
    read.map_err(|cause| UsersFileError::Password {
        login: login.to_owned(),
        path,
        cause,
    })
}

fn read_key(login: &str, path: PathBuf) -> Result<ApiKey, UsersFileError> {
    let read = require_regular_file(&path).and_then(|()| password_file::read_key(&path));
    let key = read.map_err(|cause| UsersFileError::Key {
        login: login.to_owned(),
        path,
        cause,
    })?;
    Ok(ApiKey {
        description: KEY_DESCRIPTION.to_owned(),
        ..key
    })
}

/// Rejects pipes and devices. The files are read repeatedly, and reading those could block forever.
fn require_regular_file(path: &Path) -> io::Result<()> {
    if fs::metadata(path)?.is_file() {
        Ok(())
    } else {
        Err(io::Error::other("it is not a regular file"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Vec<Declared>, UsersFileError> {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: &str| {
            fs::write(directory.path().join(name), text).expect("written");
        };
        write("secret", "hunter2\r\n");
        write("empty", "\n");
        write("key", &format!("{}\n", *crate::api_key::generate()));
        write("users.toml", text);
        load(&directory.path().join("users.toml"))
    }

    fn user(login: &str, more: &str) -> String {
        format!("[[user]]\nlogin = '{login}'\npassword_file = 'secret'\n{more}\n")
    }

    #[test]
    fn omitted_keys_have_defaults() {
        let accounts = parse(&(user("ann", "") + &user("admin", ""))).expect("valid");
        assert_eq!(accounts[0].password, Some("hunter2".to_owned().into()));
        assert_eq!(accounts[0].full_name, "ann");
        assert!(accounts[0].groups.is_empty() && !accounts[0].disabled);
        assert!(accounts[1].is_active_admin());
        assert!(parse("").expect("valid").is_empty());
    }

    #[test]
    fn an_invalid_file_is_rejected_without_quoting_a_password() {
        let too_many: String = (0..=DECLARED_USERS_MAX)
            .map(|number| user(&format!("u{number}"), ""))
            .collect();
        for (text, expected) in [
            (user("ann", "password = 'hunter2'"), "line 4: unknown field"),
            (user("ann", "password = hunter2"), "line 4"),
            (user("$node", ""), "must not start with $"),
            (user("ann", "groups = ['$all']"), "a group name"),
            (user("ann", "groups = ['$vouched']"), "a group name"),
            (user("ann", "").repeat(2), "declared twice"),
            (
                user("ann", "").replace("secret", "empty"),
                "1 to 1024 bytes",
            ),
            (user("ann", "").replace("secret", "missing"), "missing"),
            (
                user("ann", "").replace("secret", "/dev/zero"),
                "regular file",
            ),
            (user("admin", "disabled = true"), "another enabled member"),
            (user("admin", "groups = []"), "another enabled member"),
            ("[[user]]\nlogin = 'ann'".to_owned(), "set either"),
            (user("ann", "service = true"), "has no `password_file`"),
            (user("ann", "key_files = ['secret']"), "must contain a key"),
            (user("ann", "key_files = ['key', 'key']"), "two keys"),
            (user("ann", "").replace("secret", "key"), "`key_files`"),
            (user("ann", "delegates = ['$all']"), "a group name"),
            (
                "[[user]]\nlogin = 'admin'\nservice = true".to_owned(),
                "another enabled member",
            ),
            (too_many, "more than 256 users"),
            ("#".repeat(USERS_FILE_BYTES_MAX + 1), "must not exceed"),
        ] {
            let Err(error) = parse(&text) else {
                panic!("accepted, but expected: {expected}");
            };
            let message = error.to_string();
            assert!(message.contains(expected), "{message}");
            assert!(!format!("{message} {error:?}").contains("hunter2"));
        }
    }

    #[test]
    fn admin_may_be_disabled_if_another_administrator_is_declared() {
        let text = user("admin", "disabled = true") + &user("ann", "groups = ['$admins']");
        assert!(parse(&text).is_ok());
    }
}
