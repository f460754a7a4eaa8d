//! `annals dev --accounts`: TLS, two accounts and a closed default policy, as in production.
//!
//! The nodes get only ordinary options: certificates and a users file. TLS is not optional, because
//! the official clients for Python and Node.js send no credentials without it.
//!
//! # Invariants
//! - No certificate, secret or users file is replaced, so connection strings survive a restart.
//! - The files with the connection strings are removed before the nodes start, and written when both
//!   accounts exist and the policy is in force. Scripts wait for [`APP_URL_FILE`], which comes last.

use std::fs::{self, DirBuilder};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use annals_client::permissions::{Permissions, Question};
use annals_client::{Error, Expected, Kind, Settings};
use anyhow::Context as _;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use uuid::Uuid;

use crate::commands::certs;
use crate::failure::Failure;

/// The characters to escape in a secret or a path that is a part of a URL.
const ESCAPED_IN_URL: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.');

/// The directory of all these files, in the data directory.
const DIRECTORY: &str = "accounts";

const APP_URL_FILE: &str = "app.url";
const ADMIN_URL_FILE: &str = "admin.url";
const USERS_FILE: &str = "users.toml";
const CA_FILE: &str = "ca.crt";
const CERTIFICATE_FILE: &str = "node.crt";
const KEY_FILE: &str = "node.key";

const USERS: &str = r#"[[user]]
login = "admin"
password_file = "admin.password"

[[user]]
login = "app"
service = true
key_files = ["app.key"]
groups = []
"#;

/// The policy of a log that has never had one: only administrators have permissions.
const CLOSED_POLICY: &str = r#"{
  "streamPolicies": { "closed": { "$r": [], "$w": [], "$d": [], "$mr": [], "$mw": [] } },
  "streamRules": [],
  "defaultStreamRules": { "userStreams": "closed", "systemStreams": "closed" }
}"#;

/// The pause between two attempts while the nodes start.
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// The files and the credentials of a cluster with accounts.
pub(super) struct Accounts {
    directory: PathBuf,
    /// The addresses of the nodes, in the order of their numbers.
    addresses: Vec<String>,
    /// The document of `--policy`.
    policy: Option<String>,
    app_key: String,
    admin_password: String,
}

impl Accounts {
    /// Creates the files that are missing in an absolute data directory.
    ///
    /// # Errors
    /// The policy file is unusable, or a file cannot be written.
    pub(super) fn prepare(
        data: &Path,
        addresses: &[String],
        policy_file: Option<&Path>,
    ) -> Result<Accounts, Failure> {
        let policy = policy_file.map(read_policy).transpose()?;

        let directory = data.join(DIRECTORY);
        fs::create_dir_all(data)
            .and_then(|()| {
                let mut builder = DirBuilder::new();
                builder.recursive(true).mode(0o700).create(&directory)
            })
            .with_context(|| format!("cannot create {}", directory.display()))?;
        for name in [APP_URL_FILE, ADMIN_URL_FILE] {
            let file = directory.join(name);
            if file.exists() {
                fs::remove_file(&file)
                    .with_context(|| format!("cannot remove {}", file.display()))?;
            }
        }

        if !directory.join(CERTIFICATE_FILE).exists() {
            certs::create_for_loopback(&directory)?;
        }
        let new_key = annals_server::generate_api_key();
        let new_password = Uuid::new_v4().simple().to_string();
        let app_key = read_or_create(&directory, "app.key", new_key.as_str())?;
        let admin_password = read_or_create(&directory, "admin.password", &new_password)?;
        read_or_create(&directory, USERS_FILE, USERS)?;
        Ok(Accounts {
            directory,
            addresses: addresses.to_vec(),
            policy,
            app_key,
            admin_password,
        })
    }

    /// Returns the options of each node, as `NAME=VALUE`.
    pub(super) fn node_options(&self) -> Vec<String> {
        vec![
            "authentication=true".to_owned(),
            format!("users_file={}", self.path(USERS_FILE)),
            format!("tls_ca={}", self.path(CA_FILE)),
            format!("tls_cert={}", self.path(CERTIFICATE_FILE)),
            format!("tls_key={}", self.path(KEY_FILE)),
        ]
    }

    /// Returns the flags that enable TLS in `annals-sql`, which `annals sql` requires if the nodes use it.
    pub(super) fn sql_flags(&self) -> Vec<String> {
        vec![
            format!("--tls-cert={}", self.path(CERTIFICATE_FILE)),
            format!("--tls-key={}", self.path(KEY_FILE)),
        ]
    }

    /// Returns the connection string of all nodes, without credentials.
    pub(super) fn url(&self) -> String {
        let hosts = self.addresses.join(",");
        let ca = self.path_in_url(CA_FILE);
        format!("kurrentdb://{hosts}?tls=true&tlsCaFile={ca}")
    }

    /// Returns the command that connects `psql` to `annals-sql` as the ordinary account.
    pub(super) fn psql(&self, address: SocketAddr) -> String {
        format!("psql postgresql://app:{}@{address}/annals", self.app_key)
    }

    /// Waits for the nodes, applies the policy, and writes the connection strings.
    ///
    /// # Errors
    /// The nodes have rejected the policy, or a file cannot be written.
    pub(super) async fn set_up(&self) -> Result<(), Failure> {
        // The certificate of a node is valid before any account exists, so no attempt is audited as a denial.
        let as_node = format!(
            "{}&userCertFile={}&userKeyFile={}",
            self.url(),
            self.path_in_url(CERTIFICATE_FILE),
            self.path_in_url(KEY_FILE)
        );
        let settings: Settings = as_node.parse().map_err(Failure::usage)?;
        let permissions = annals_program::patient(settings).permissions();
        while let Err(error) = self.apply_policy(&permissions).await {
            if !error.is_retryable() && error.kind() != Kind::NotFound {
                return Err(error.into());
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }

        write(&self.directory, ADMIN_URL_FILE, &self.admin_url())?;
        write(&self.directory, APP_URL_FILE, &self.app_url())?;
        Ok(())
    }

    /// Prints how to connect. `sql_lines` is empty or starts with a line break.
    pub(super) fn print_banner(&self, sql_lines: &str) {
        eprintln!(
            "\n  Annals is ready, with TLS and accounts\n\
             \n  app        export ANNALS_URL='{}'\
             \n  admin      export ADMIN_URL='{}'\
             \n  console    https://{}/   (sign in as admin){sql_lines}\
             \n  files      {}   ({APP_URL_FILE} and {ADMIN_URL_FILE} have these strings)\
             \n\n  try        annals auth whoami\
             \n             annals auth check app write order-1   (what the policy decides)\
             \n             annals auth policy show --server \"$ADMIN_URL\"\n",
            self.app_url(),
            self.admin_url(),
            self.addresses[0],
            self.directory.display(),
        );
    }

    /// Fails with [`Kind::NotFound`] until the accounts exist.
    async fn apply_policy(&self, permissions: &Permissions) -> Result<(), Error> {
        // The leader creates `admin` after all other accounts of the users file.
        let about_admin = Question::new("admin", "$r", "any");
        permissions.check(&about_admin).await?;

        if let Some(document) = &self.policy {
            permissions.apply(document, Expected::Any).await?;
        } else if permissions.policies().await?.revision.is_none() {
            permissions.apply(CLOSED_POLICY, Expected::Any).await?;
        }
        Ok(())
    }

    fn app_url(&self) -> String {
        self.url_as("app", &self.app_key)
    }

    fn admin_url(&self) -> String {
        self.url_as("admin", &self.admin_password)
    }

    fn url_as(&self, login: &str, secret: &str) -> String {
        let secret = utf8_percent_encode(secret, ESCAPED_IN_URL);
        self.url()
            .replacen("://", &format!("://{login}:{secret}@"), 1)
    }

    fn path(&self, name: &str) -> String {
        self.directory.join(name).display().to_string()
    }

    fn path_in_url(&self, name: &str) -> String {
        utf8_percent_encode(&self.path(name), ESCAPED_IN_URL).to_string()
    }
}

/// Reads a policy document. The nodes validate its rules.
fn read_policy(file: &Path) -> Result<String, Failure> {
    let name = file.display();
    let document = fs::read_to_string(file)
        .map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?;
    let parsed: Value = annals_json::from_str(&document)
        .map_err(|error| Failure::usage(format!("{name} is not valid JSON: {error}")))?;
    if parsed["defaultStreamRules"].is_null() {
        return Err(Failure::usage(format!(
            "{name} has no defaultStreamRules, so every account could use each stream that no rule matches"
        )));
    }
    Ok(document)
}

/// Returns the content of a file without its line ending. A missing file gets the content `new`.
fn read_or_create(directory: &Path, name: &str, new: &str) -> anyhow::Result<String> {
    let file = directory.join(name);
    if !file.exists() {
        write(directory, name, new)?;
    }
    let text =
        fs::read_to_string(&file).with_context(|| format!("cannot read {}", file.display()))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

/// Writes a file that only its owner can read. Nobody sees it half written.
fn write(directory: &Path, name: &str, text: &str) -> anyhow::Result<()> {
    let file = directory.join(name);
    let attempt = || -> io::Result<()> {
        let mut temporary = tempfile::NamedTempFile::new_in(directory)?;
        writeln!(temporary, "{}", text.trim_end())?;
        temporary.persist(&file)?;
        Ok(())
    };
    attempt().with_context(|| format!("cannot write {}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn prepare(data: &Path, policy_file: Option<&Path>) -> Result<Accounts, Failure> {
        Accounts::prepare(data, &["127.0.0.1:2113".to_owned()], policy_file)
    }

    #[test]
    fn a_restart_keeps_the_credentials_and_withdraws_the_connection_strings() {
        let data = tempfile::tempdir().expect("a directory");
        let first = prepare(data.path(), None).expect("prepared");
        let ca = fs::read(first.path(CA_FILE)).expect("a CA");
        write(&first.directory, APP_URL_FILE, &first.app_url()).expect("written");

        let second = prepare(data.path(), None).expect("prepared");
        assert_eq!(second.app_url(), first.app_url());
        assert_eq!(second.admin_url(), first.admin_url());
        assert_eq!(fs::read(second.path(CA_FILE)).expect("a CA"), ca);
        assert!(!second.directory.join(APP_URL_FILE).exists());
    }

    #[test]
    fn a_connection_string_is_valid_for_any_directory() {
        let root = tempfile::tempdir().expect("a directory");
        let accounts = prepare(&root.path().join("it's 100% a&b"), None).expect("prepared");
        let url = accounts.app_url();
        let settings: Settings = url.parse().expect("a connection string");
        assert_eq!(settings.tls_ca_file, Some(accounts.directory.join(CA_FILE)));
        assert!(!url.contains('\''), "the banner quotes {url}");
    }

    #[test]
    fn a_policy_without_default_rules_is_rejected() {
        let data = tempfile::tempdir().expect("a directory");
        let file = data.path().join("policies.json");
        fs::write(&file, annals_client::permissions::NO_POLICIES).expect("written");
        assert!(prepare(data.path(), Some(&file)).is_err());
        fs::write(&file, CLOSED_POLICY).expect("written");
        assert!(prepare(data.path(), Some(&file)).is_ok());
    }
}
