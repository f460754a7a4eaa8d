//! The first administrator of a cluster. There is no default password.
//!
//! If the cluster has never had an account `admin`, the leader creates it, with the password from
//! `admin_password_file` or with a random one. A random password is written to the file
//! `admin-password` in the leader's data directory, readable only by the node's user. A deleted
//! account is not created again. If the users file declares `admin`, the account comes from there.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use annals_core::State;
use annals_core::access::{ADMINS, account_stream};
use annals_log::{Caller, Failure, Log};
use annals_raft::{LeaderTask, Leadership};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use zeroize::Zeroizing;

use crate::account::Account;
use crate::{Access, password_file, passwords, proofs, register};

/// The login of the first administrator.
pub(crate) const ADMIN: &str = "admin";
const FILE: &str = "admin-password";

/// The delay before a failed lookup of the account is retried.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The source of the first administrator's password.
pub enum FirstAdmin {
    /// The password is random, and is written to the data directory.
    Generated,
    /// The operator has chosen the password.
    Configured(Zeroizing<String>),
}

impl FirstAdmin {
    /// Reads the password from `file`. Without a file, the password will be generated.
    ///
    /// # Errors
    /// The file cannot be read, or does not contain a valid password.
    pub fn read(file: Option<&Path>) -> io::Result<FirstAdmin> {
        let Some(file) = file else {
            return Ok(FirstAdmin::Generated);
        };
        password_file::read(file).map(FirstAdmin::Configured)
    }
}

/// Creates the first administrator if there has never been one. Returns once the account has been
/// created, or the process stops. The node is not ready before that. `data` is the node's data
/// directory.
pub async fn mint(access: Arc<Access>, data: PathBuf, first: FirstAdmin) {
    let log = &access.log;
    let admin_exists = log.stopping().child_token();
    let create_task = LeaderTask {
        name: "first administrator",
        stop: admin_exists.clone(),
        drained: None,
    };
    let wait_until_exists = async {
        let found = log
            .stopping()
            .run_until_cancelled(wait_for_admin(log))
            .await;
        admin_exists.cancel();
        found
    };
    // Poll the lookup first: an account that exists must not be created again.
    let (found, ()) = tokio::join!(
        biased;
        wait_until_exists,
        create_task.run(log.watch_status(), |leadership| create_last(&access, leadership, &data, &first))
    );
    if found.is_some() {
        access.awaits_admin.store(false, Ordering::Relaxed);
    }
}

/// Waits until the account `admin` exists or has existed.
async fn wait_for_admin(log: &Log) {
    let stream = account_stream(ADMIN).expect("a login name");
    let mut changes = log.store().watch_stream(&stream);
    loop {
        changes.look();
        match log.store().head(&stream).map(|head| head.state()) {
            Ok(State::Empty) => changes.changed().await,
            Ok(State::Live(_) | State::SoftDeleted(_) | State::Tombstoned) => return,
            Err(error) => {
                tracing::warn!(%error, "cannot check whether the admin account exists; retrying");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}

/// Creates the administrator after the accounts of the users file, so that those exist when the
/// nodes of a new cluster become ready.
async fn create_last(
    access: &Access,
    leadership: Leadership,
    data: &Path,
    first: &FirstAdmin,
) -> Result<(), Failure> {
    if let Some(file) = access.users_file() {
        let waiting = file.reconciled_without(ADMIN);
        if leadership.stop.run_until_cancelled(waiting).await.is_none() {
            return Ok(());
        }
    }
    create_admin(&access.log, data, first).await
}

async fn create_admin(log: &Log, data: &Path, first: &FirstAdmin) -> Result<(), Failure> {
    let file = data.join(FILE);
    let password = match first {
        FirstAdmin::Configured(password) => password.clone(),
        FirstAdmin::Generated => load_or_generate_password(&file).map_err(|error| {
            Failure::broken("writing the administrator's password file", &error)
        })?,
    };
    let chosen = password.clone();
    let hash = tokio::task::spawn_blocking(move || passwords::hash(&chosen)).await;
    let account = Account {
        hash: Arc::from(hash.map_err(|_| Failure::ShuttingDown)??),
        ..Account::new(
            ADMIN.to_owned(),
            "Administrator".to_owned(),
            vec![ADMINS.to_owned()],
        )
    };
    let created = register::create(log, &Caller::Node, &account).await;
    match (first, &created) {
        (FirstAdmin::Configured(_), Ok(())) => {
            tracing::info!("created the admin account with the configured password")
        }
        (FirstAdmin::Generated, Ok(())) => tracing::info!(
            file = %file.display(),
            "created the admin account; its password is in this file: change the password, then remove the file"
        ),
        // The account exists, either from an earlier attempt whose response was lost, or from
        // another node, which generated a different password. In the second case, our password file
        // is obsolete.
        (FirstAdmin::Generated, Err(Failure::UserConflict(_))) => {
            let store = log.store();
            let known = register::find(store, ADMIN)?;
            let matches_our_password = tokio::task::spawn_blocking(move || {
                passwords::verify(&password, &known.account.hash)
            })
            .await;
            if matches!(matches_our_password, Ok(false)) {
                remove_password_file(&file);
            }
        }
        (_, Err(_)) => {}
    }
    created
}

fn generate_password() -> Zeroizing<String> {
    let mut bytes = Zeroizing::new([0; 18]);
    proofs::random(&mut *bytes);
    Zeroizing::new(URL_SAFE_NO_PAD.encode(*bytes))
}

/// Returns the generated password, writing it to `file` first. A password from an earlier attempt
/// is reused, even after a restart, because that attempt may still commit.
fn load_or_generate_password(file: &PathBuf) -> io::Result<Zeroizing<String>> {
    if let Ok(FirstAdmin::Configured(password)) = FirstAdmin::read(Some(file)) {
        return Ok(password);
    }
    remove_password_file(file);
    let password = generate_password();
    let mut file = fs::OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(file)?;
    file.write_all(password.as_bytes())?;
    file.write_all(b"\n")?;
    file.sync_all()?;
    Ok(password)
}

fn remove_password_file(file: &PathBuf) {
    if let Err(error) = fs::remove_file(file)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(%error, file = %file.display(), "cannot remove an outdated password file");
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn the_generated_password_file_is_readable_only_by_its_owner() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join(FILE);
        let password = load_or_generate_password(&file).expect("written");
        assert_eq!(password.len(), 24);
        assert_eq!(
            fs::read_to_string(&file).expect("there"),
            format!("{}\n", *password)
        );
        assert_eq!(
            fs::metadata(&file).expect("there").permissions().mode() & 0o777,
            0o600
        );
        assert_eq!(
            load_or_generate_password(&file).expect("written"),
            password,
            "an earlier attempt may have created the account with it"
        );
        fs::write(&file, "").expect("cut by a crash");
        assert_ne!(load_or_generate_password(&file).expect("written"), password);
    }

    #[test]
    fn a_configured_password_excludes_the_line_ending() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("given");
        fs::write(&file, "changeit\r\n").expect("written");
        assert!(
            matches!(FirstAdmin::read(Some(&file)), Ok(FirstAdmin::Configured(password)) if *password == "changeit")
        );
        fs::write(&file, "\n").expect("written");
        assert!(FirstAdmin::read(Some(&file)).is_err());
        assert!(FirstAdmin::read(Some(&directory.path().join("none"))).is_err());
        assert!(matches!(FirstAdmin::read(None), Ok(FirstAdmin::Generated)));
    }
}
