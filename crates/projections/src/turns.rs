//! Limits on how many things of one kind run at once, so that no single account can take all turns.

use std::collections::HashMap;
use std::sync::{Arc, Weak};

use annals_log::Failure;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// A limit for the node, and a lower one for each account.
pub(crate) struct Turns {
    of_node: Arc<Semaphore>,
    per_node: usize,
    per_account: usize,
    /// The accounts that have a turn or wait for one, by login name.
    accounts: Mutex<HashMap<Option<String>, Weak<Semaphore>>>,
}

/// The permits of the account and of the node. Dropping them ends the turn.
pub(crate) type Turn = [OwnedSemaphorePermit; 2];

impl Turns {
    pub(crate) fn new(per_node: usize, per_account: usize) -> Turns {
        Turns {
            of_node: Arc::new(Semaphore::new(per_node)),
            per_node,
            per_account,
            accounts: Mutex::default(),
        }
    }

    /// Waits for a turn. An account has only as many places in the node's queue as it may have turns.
    pub(crate) async fn take(&self, account: Option<&str>) -> Turn {
        let of_account = self.of_account(account).acquire_owned().await;
        let of_node = self.of_node.clone().acquire_owned().await;
        [of_account, of_node].map(|permit| permit.expect("it is never closed"))
    }

    /// Returns a turn if one is free. `what` names the things that are limited, in the plural.
    ///
    /// # Errors
    /// [`Failure::ProjectionLimit`].
    pub(crate) fn try_take(&self, account: Option<&str>, what: &str) -> Result<Turn, Failure> {
        let exhausted = |who: &str, limit: usize| {
            Failure::ProjectionLimit(format!(
                "{who} is already running {limit} {what}. Try again, or use another node."
            ))
        };
        let of_account = self.of_account(account).try_acquire_owned();
        let of_account = of_account.map_err(|_| exhausted("This account", self.per_account))?;
        let of_node = self.of_node.clone().try_acquire_owned();
        let of_node = of_node.map_err(|_| exhausted("This node", self.per_node))?;
        Ok([of_account, of_node])
    }

    /// Returns the number of turns that are taken.
    pub(crate) fn taken(&self) -> usize {
        self.per_node - self.of_node.available_permits()
    }

    fn of_account(&self, account: Option<&str>) -> Arc<Semaphore> {
        let mut accounts = self.accounts.lock();
        accounts.retain(|_, semaphore| semaphore.strong_count() > 0);
        let entry = accounts.entry(account.map(str::to_owned)).or_default();
        let semaphore = entry
            .upgrade()
            .unwrap_or_else(|| Arc::new(Semaphore::new(self.per_account)));
        *entry = Arc::downgrade(&semaphore);
        semaphore
    }
}
