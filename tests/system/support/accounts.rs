//! Accounts for tests that are not about accounts.
//!
//! They are service accounts in a users file. So they exist when a node is ready, also after a restore,
//! and a request costs no password hash. Only `admin`, which every new cluster creates, has a password.

use std::fs;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// An account of [`users_file`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Account {
    /// The login `app`, which is in no group. It has the permissions of a [`super::Policy`].
    Application,
    /// The login `root`, which is in `$admins`. Its key cannot change accounts.
    Administrator,
}

impl Account {
    pub(crate) const ALL: [Account; 2] = [Account::Application, Account::Administrator];

    pub(crate) fn login(self) -> &'static str {
        match self {
            Account::Application => "app",
            Account::Administrator => "root",
        }
    }

    pub(crate) fn key(self) -> String {
        let number = self as u8;
        format!("annals_{number:016x}_{number:064x}")
    }

    /// Returns the account that runs this command in production. Applications use streams, indexes,
    /// consumer groups and projections. Operators run the rest, and use `$all` and other system streams.
    pub(crate) fn for_command(arguments: &[&str]) -> Account {
        let is_system_stream = |name: &str| {
            let indexes = ["$ce-", "$et-", "$bc-", "$tag-"];
            name.starts_with('$') && !indexes.iter().any(|prefix| name.starts_with(prefix))
        };
        match arguments {
            ["group", "parked", _, name, ..] if is_system_stream(name) => Account::Administrator,
            ["stream" | "group", _, name, ..] if is_system_stream(name) => Account::Administrator,
            ["stream" | "group" | "projection", ..] | ["cluster", "bench", ..] => {
                Account::Application
            }
            _ => Account::Administrator,
        }
    }

    /// Returns the whole header line for an HTTP request, without the line break.
    pub(crate) fn header(self) -> String {
        format!("authorization: {}", self.authorization())
    }

    /// Returns a gRPC request with the credentials.
    pub(crate) fn request<T>(self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        let authorization = self.authorization().parse().expect("ASCII");
        request
            .metadata_mut()
            .insert("authorization", authorization);
        request
    }

    /// Adds the credentials to a connection string that has none.
    pub(crate) fn sign_in(self, url: &str) -> String {
        url.replacen("://", &format!("://{}:{}@", self.login(), self.key()), 1)
    }

    /// Returns the value of the header `authorization`.
    pub(crate) fn authorization(self) -> String {
        let credentials = format!("{}:{}", self.login(), self.key());
        format!("Basic {}", STANDARD.encode(credentials))
    }
}

/// Returns the path of a users file in this directory that declares all accounts. The first call writes it.
pub(crate) fn users_file(directory: &Path) -> PathBuf {
    let file = directory.join("test-accounts.toml");
    if file.exists() {
        return file;
    }
    let mut tables = String::new();
    for account in Account::ALL {
        let login = account.login();
        let groups = match account {
            Account::Application => "[]",
            Account::Administrator => "['$admins']",
        };
        let key_file = format!("test-{login}.key");
        fs::write(directory.join(&key_file), account.key()).expect("the key is written");
        tables += &format!(
            "[[user]]\nlogin = '{login}'\nservice = true\ngroups = {groups}\nkey_files = ['{key_file}']\n"
        );
    }
    fs::write(&file, tables).expect("the users file is written");
    file
}
