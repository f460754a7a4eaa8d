//! The users file: accounts that the operator declares, with their passwords and API keys in
//! separate files.
//!
//! Every node reads the files once a second (`parse`). It compares their contents, because a
//! mounted secret changes no reliable modification time. The leader makes the stored accounts match
//! its own copy (`reconcile`).
//!
//! # Invariants
//! - The declaration in use is valid as a whole. An invalid file is an error at startup. Later it
//!   is reported, and this node changes no account until the file is valid again. Its previous
//!   declaration may be outdated, and could undo a revocation that another leader has applied.
//! - Files reach the nodes at different times. A new leader does not undo a recent change of its
//!   predecessor while its own copy is older than that change (`reconcile::PROPAGATION_SECONDS`).
//! - A sole voter accepts no declared account before it has applied its file, because a restored
//!   backup may contain passwords that were revoked since.
//! - The admission gate rejects other changes to a declared account. A change that passes a node
//!   with a different file is reverted, and that is logged and audited.
//! - An account that leaves the file is neither changed nor deleted.
//! - Passwords and keys are never logged.

mod parse;
mod reconcile;

use std::collections::HashMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use annals_core::Timestamp;
use annals_log::Log;
use annals_raft::{LeaderTask, Leadership};
use tokio::sync::watch;

use self::parse::Declared;
pub use self::parse::{DECLARED_USERS_MAX, UsersFileError};
use crate::Access;

/// The interval at which the files are read, and at which the leader checks the accounts.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The contents of a valid users file.
#[derive(Default)]
struct Declaration {
    accounts: Vec<Declared>,
    /// When this node first read the current declaration of each account, by login.
    read_at: HashMap<String, Timestamp>,
    /// Accounts that have left the file, each with its time from `read_at`, most recent first. At
    /// most [`DECLARED_USERS_MAX`].
    departed: Vec<(Declared, Timestamp)>,
}

impl Declaration {
    /// Returns the declaration that follows this one. An unchanged account keeps its time, because
    /// a change of another account says nothing about how current it is. So does one that returns
    /// unchanged, because a file that is being rewritten may be read while it is incomplete.
    fn followed_by(&self, accounts: Vec<Declared>, now: Timestamp) -> Declaration {
        let mut known = Vec::new();
        for account in &self.accounts {
            known.push((account.clone(), self.read_at[&account.login]));
        }
        known.extend(self.departed.iter().cloned());

        let mut read_at = HashMap::new();
        for account in &accounts {
            let unchanged = known.iter().find(|(earlier, _)| earlier == account);
            let time = unchanged.map_or(now, |(_, time)| *time);
            read_at.insert(account.login.clone(), time);
        }

        let mut departed = known;
        departed.retain(|(account, _)| !read_at.contains_key(&account.login));
        departed.truncate(DECLARED_USERS_MAX);
        Declaration {
            accounts,
            read_at,
            departed,
        }
    }
}

/// A users file, and its latest valid contents.
pub struct UsersFile {
    path: PathBuf,
    declared: watch::Sender<Arc<Declaration>>,
    /// True once this node, as the leader, has gone through all declared accounts.
    has_reconciled: watch::Sender<bool>,
    is_invalid: AtomicBool,
    blocked_accounts: AtomicUsize,
}

impl UsersFile {
    /// Reads a users file and the password files that it names. Blocking.
    ///
    /// # Errors
    /// The first error found.
    pub fn open(path: &Path) -> Result<UsersFile, UsersFileError> {
        let declaration =
            Declaration::default().followed_by(parse::load(path)?, SystemTime::now().into());
        Ok(UsersFile {
            path: path.to_owned(),
            declared: watch::Sender::new(Arc::new(declaration)),
            has_reconciled: watch::Sender::new(false),
            is_invalid: AtomicBool::new(false),
            blocked_accounts: AtomicUsize::new(0),
        })
    }

    /// Returns true while the files cannot be used, so that their changes have no effect.
    pub fn is_invalid(&self) -> bool {
        self.is_invalid.load(Ordering::Acquire)
    }

    /// Returns the number of accounts that cannot be made to match their declaration. It is 0
    /// unless this node is the leader.
    pub fn blocked_accounts(&self) -> usize {
        self.blocked_accounts.load(Ordering::Relaxed)
    }

    /// Returns true while the stored accounts may be older than this file, and no other voter could
    /// have updated them. That is the state of a node that was restored from a backup.
    pub(crate) fn is_pending(&self, log: &Log) -> bool {
        let has_reconciled = *self.has_reconciled.borrow();
        !has_reconciled && is_sole_voter(log)
    }

    pub(crate) fn declares(&self, login: &str) -> bool {
        contains(&self.declared.borrow().accounts, login)
    }

    /// Waits until this node has created the declared accounts, and `login` is not among them.
    pub(crate) async fn reconciled_without(&self, login: &str) {
        // Neither wait can fail, because `self` holds the senders.
        let mut has_reconciled = self.has_reconciled.subscribe();
        let _ = has_reconciled.wait_for(|done| *done).await;
        let mut declared = self.declared.subscribe();
        let _ = declared
            .wait_for(|declaration| !contains(&declaration.accounts, login))
            .await;
    }

    /// Reads the files repeatedly, and publishes each new valid declaration. Returns only when the
    /// runtime shuts down.
    async fn follow(&self) {
        let mut last_logged = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            let path = self.path.clone();
            let Ok(loaded) = tokio::task::spawn_blocking(move || parse::load(&path)).await else {
                return;
            };
            let was_invalid = self.is_invalid();
            let file = self.path.display();
            match loaded {
                Ok(accounts) => {
                    last_logged = None;
                    let has_changed = self.declared.borrow().accounts != accounts;
                    if has_changed || was_invalid {
                        let users = accounts.len();
                        let declaration = self
                            .declared
                            .borrow()
                            .followed_by(accounts, SystemTime::now().into());
                        self.declared.send_replace(Arc::new(declaration));
                        tracing::info!(%file, users, "loaded the users file");
                    }
                    // Only now, so that the leader cannot apply the previous declaration.
                    self.is_invalid.store(false, Ordering::Release);
                }
                Err(error) => {
                    self.is_invalid.store(true, Ordering::Release);
                    let error = error.to_string();
                    if last_logged.as_ref() != Some(&error) {
                        tracing::error!(
                            %file,
                            error,
                            "the users file is invalid; this node changes no account until it is fixed"
                        );
                        last_logged = Some(error);
                    }
                }
            }
        }
    }
}

/// True if this node knows no voter other than itself.
fn is_sole_voter(log: &Log) -> bool {
    let statuses = log.watch_status();
    let status = statuses.borrow();
    let mut voters = status.members.iter().filter(|member| member.voter);
    voters.all(|voter| voter.id == status.node)
}

fn contains(accounts: &[Declared], login: &str) -> bool {
    accounts.iter().any(|account| account.login == login)
}

/// Keeps the accounts as the users file declares them, until the process stops. Returns immediately
/// if the node has no users file.
pub async fn keep(access: Arc<Access>) {
    let Some(file) = access.users_file() else {
        return;
    };
    let log = &access.log;
    let task = LeaderTask {
        name: "users file",
        stop: log.stopping().clone(),
        drained: None,
    };
    tokio::join!(
        log.stopping().run_until_cancelled(file.follow()),
        task.run(log.watch_status(), |leadership| lead(
            &access, file, leadership
        ))
    );
}

async fn lead(access: &Access, file: &UsersFile, leadership: Leadership) -> Result<(), Infallible> {
    // Cancelling a change is harmless: the next leader compares the accounts again.
    let reconciling = reconcile::run(access, file);
    leadership.stop.run_until_cancelled(reconciling).await;
    file.blocked_accounts.store(0, Ordering::Relaxed);
    Ok(())
}
