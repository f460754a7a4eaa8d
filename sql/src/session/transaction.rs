//! Transactions. Nothing is written, so they only scope variables, cursors and the log position.
//!
//! Each statement runs in a transaction. An implicit one ends with its `Query` message or at the
//! next `Sync`. `BEGIN` turns it into a block.

use std::rc::Rc;

use super::command::{Isolation, Scope};
use super::{Session, Variables};
use crate::engine::{self, Error, Warning};
use crate::protocol::backend::TransactionStatus;

pub(super) const ISOLATION: &str = "transaction_isolation";
pub(super) const DEFAULT_ISOLATION: &str = "default_transaction_isolation";

pub(super) struct Transaction {
    status: TransactionStatus,
    pub(super) engine: engine::Transaction,
    /// True once a query has run, which fixes the isolation level.
    pub(super) has_queried: bool,
    /// The variables without the effects of `SET LOCAL`.
    at_commit: Rc<Variables>,
    start: Snapshot,
    savepoints: Vec<(String, Snapshot)>,
}

/// The state to which a rollback returns.
#[derive(Clone)]
struct Snapshot {
    variables: Rc<Variables>,
    at_commit: Rc<Variables>,
    portals_created: u64,
}

impl Session {
    pub(super) fn status(&self) -> TransactionStatus {
        self.transaction
            .as_ref()
            .map_or(TransactionStatus::Idle, |transaction| transaction.status)
    }

    /// Returns the transaction in progress, and starts an implicit one if there is none.
    pub(super) fn transaction(&mut self) -> &mut Transaction {
        self.transaction.get_or_insert_with(|| {
            let start = Snapshot {
                variables: self.variables.clone(),
                at_commit: self.variables.clone(),
                portals_created: self.portals_created,
            };
            if !self.variables.has_default_isolation() {
                Rc::make_mut(&mut self.variables).use_default_isolation();
            }
            Transaction {
                status: TransactionStatus::Idle,
                engine: engine::Transaction::new(self.variables.is_repeatable_read()),
                has_queried: false,
                at_commit: start.at_commit.clone(),
                start,
                savepoints: Vec::new(),
            }
        })
    }

    pub(super) fn begin(&mut self, isolation: Option<Isolation>) -> Result<(), Error> {
        if self.status() == TransactionStatus::InBlock {
            self.warn(&Warning {
                code: "25001",
                message: "there is already a transaction in progress".to_owned(),
            });
        }
        self.transaction().status = TransactionStatus::InBlock;
        match isolation {
            Some(isolation) => self.set(ISOLATION, Some(isolation.name()), Scope::Local),
            None => Ok(()),
        }
    }

    /// Executes `COMMIT` or `ROLLBACK`, and returns its tag. A failed transaction is rolled back.
    pub(super) fn end_block(&mut self, wants_commit: bool) -> &'static str {
        let status = self.status();
        if status == TransactionStatus::Idle {
            self.warn(&Warning {
                code: "25P01",
                message: "there is no transaction in progress".to_owned(),
            });
        }
        if wants_commit && status != TransactionStatus::Failed {
            self.commit();
            "COMMIT"
        } else {
            self.roll_back();
            "ROLLBACK"
        }
    }

    pub(super) fn commit(&mut self) {
        if let Some(transaction) = self.transaction.take() {
            self.variables = transaction.at_commit;
        }
        self.portals.retain(|_, portal| portal.is_holdable);
    }

    fn roll_back(&mut self) {
        if let Some(transaction) = self.transaction.take() {
            self.restore(&transaction.start);
        }
    }

    fn restore(&mut self, snapshot: &Snapshot) {
        self.variables = snapshot.variables.clone();
        self.portals
            .retain(|_, portal| portal.number < snapshot.portals_created);
    }

    /// Handles an error: a block accepts only a rollback from now on.
    pub(super) fn fail_transaction(&mut self) {
        if self.status() == TransactionStatus::Idle {
            return self.roll_back();
        }
        let transaction = self.transaction();
        transaction.status = TransactionStatus::Failed;

        // As in PostgreSQL, variables return to the last savepoint now, and not at the rollback.
        let snapshot = match transaction.savepoints.last() {
            Some((_, snapshot)) => snapshot,
            None => &transaction.start,
        };
        self.variables = snapshot.variables.clone();
    }

    pub(super) fn require_block(&self, statement: &str) -> Result<(), Error> {
        if self.status() == TransactionStatus::Idle {
            return Err(Error::new(
                "25P01",
                format!("{statement} can only be used in transaction blocks"),
            ));
        }
        Ok(())
    }

    pub(super) fn savepoint(&mut self, name: &str) -> Result<(), Error> {
        self.require_block("SAVEPOINT")?;
        let snapshot = Snapshot {
            at_commit: self.transaction().at_commit.clone(),
            variables: self.variables.clone(),
            portals_created: self.portals_created,
        };
        self.transaction()
            .savepoints
            .push((name.to_owned(), snapshot));
        Ok(())
    }

    pub(super) fn release(&mut self, name: &str) -> Result<(), Error> {
        self.require_block("RELEASE SAVEPOINT")?;
        let transaction = self.transaction();
        transaction
            .savepoints
            .truncate(transaction.find_savepoint(name)?);
        Ok(())
    }

    pub(super) fn roll_back_to(&mut self, name: &str) -> Result<(), Error> {
        self.require_block("ROLLBACK TO SAVEPOINT")?;
        let transaction = self.transaction();
        let index = transaction.find_savepoint(name)?;
        transaction.savepoints.truncate(index + 1);
        let snapshot = transaction.savepoints[index].1.clone();
        transaction.status = TransactionStatus::InBlock;
        transaction.at_commit = snapshot.at_commit.clone();
        self.restore(&snapshot);
        Ok(())
    }

    /// Sets a variable. `None` resets it.
    pub(super) fn set(
        &mut self,
        name: &str,
        value: Option<&str>,
        scope: Scope,
    ) -> Result<(), Error> {
        let has_queried = self.transaction().has_queried;
        let mut variables = Variables::clone(&self.variables);
        variables.set(name, value)?;

        let is_repeatable_read = variables.is_repeatable_read();
        if has_queried && is_repeatable_read != self.variables.is_repeatable_read() {
            return Err(Error::new(
                "25001",
                "SET TRANSACTION ISOLATION LEVEL must be called before any query",
            ));
        }
        self.variables = Rc::new(variables);

        let transaction = self.transaction();
        transaction.engine.set_repeatable_read(is_repeatable_read);
        if scope == Scope::Session {
            Rc::make_mut(&mut transaction.at_commit).set(name, value)?;
        }
        Ok(())
    }

    pub(super) fn reset_all(&mut self) {
        Rc::make_mut(&mut self.transaction().at_commit).reset_all();
        Rc::make_mut(&mut self.variables).reset_all();
    }
}

impl Transaction {
    fn find_savepoint(&self, name: &str) -> Result<usize, Error> {
        let index = self
            .savepoints
            .iter()
            .rposition(|(candidate, _)| candidate == name);
        index.ok_or_else(|| Error::new("3B001", format!("savepoint \"{name}\" does not exist")))
    }
}
