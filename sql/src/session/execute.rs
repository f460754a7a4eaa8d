//! Executes commands, for both protocols. [`Session::start`] applies a command or starts its
//! query, and [`Session::send`] sends what the client has yet to receive.

use postgres_types::Type;

use super::command::{Command, Scope};
use super::extended::{
    Portal, PortalState, Prepared, check_same_types, check_width, no_such_cursor,
};
use super::results::Results;
use super::{Session, Variables};
use crate::engine::{Column, Error, Statement, Warning};
use crate::protocol::Format;
use crate::protocol::backend::{Output, Row, Signal, TransactionStatus};
use crate::protocol::copy::{CopyFormat, CopyWriter};

/// The response to a command that has started.
pub(super) enum Pending {
    /// Only `CommandComplete`, with this tag.
    Tag(String),
    Rows(Results),
    /// Rows with a tag that has no count, as that of `SHOW`.
    Report(Results, &'static str),
    /// Rows of another portal. `remaining` is `None` for all.
    Fetch {
        cursor: String,
        remaining: Option<u64>,
    },
    Empty,
}

impl Session {
    /// Executes a statement of the simple protocol.
    pub(super) async fn execute_simple(&mut self, command: Command) -> Result<(), Error> {
        let statement = Prepared {
            command,
            plan: None,
            parameters: Vec::new(),
            query_columns: None,
        };
        let mut pending = self.start(&statement, Vec::new()).await?;
        let mut formats = Vec::new();
        if let Some(columns) = self.pending_columns(&pending)? {
            formats = match &pending {
                Pending::Fetch { cursor, .. } => self.portals[cursor].formats.clone(),
                _ => vec![Format::Text; columns.len()],
            };
            self.output.row_description(&columns, &formats);
        }
        self.send(&mut pending, &formats, None).await
    }

    /// Starts the transaction if necessary, and checks that the command may run in it.
    pub(super) fn check_allowed(&mut self, command: &Command) -> Result<(), Error> {
        self.transaction();
        if command.ends_failure() {
            Ok(())
        } else {
            self.check_not_failed()
        }
    }

    pub(super) fn check_not_failed(&self) -> Result<(), Error> {
        if self.status() == TransactionStatus::Failed {
            let message =
                "current transaction is aborted, commands ignored until end of transaction block";
            return Err(Error::new("25P02", message));
        }
        Ok(())
    }

    pub(super) async fn start(
        &mut self,
        statement: &Prepared,
        parameters: Vec<Option<String>>,
    ) -> Result<Pending, Error> {
        self.check_allowed(&statement.command)?;
        let tag = match &statement.command {
            Command::Query(query) => return self.start_query(query, statement, parameters).await,
            Command::Execute { name, arguments } => {
                return self.start_prepared(name, arguments).await;
            }
            Command::Fetch { cursor, count } => {
                return Ok(Pending::Fetch {
                    cursor: cursor.clone(),
                    remaining: *count,
                });
            }
            Command::Show(name) => return self.show(name.as_deref()),
            Command::Empty => return Ok(Pending::Empty),
            Command::Copy { query, format } => {
                let results = self.run_query(query, statement, parameters).await?;
                format!("COPY {}", self.copy(results, format).await?)
            }
            Command::Move { cursor, count } => {
                format!("MOVE {}", self.fetch(cursor, *count, |_, _| Ok(())).await?)
            }
            Command::Declare {
                name,
                query,
                format,
                is_holdable,
            } => {
                if !is_holdable {
                    self.require_block("DECLARE CURSOR")?;
                }
                let number = self.reserve_portal(name)?;
                let results = self.run_query(query, statement, parameters).await?;
                let portal = Portal {
                    number,
                    is_holdable: *is_holdable,
                    columns: Some(results.columns.clone()),
                    formats: vec![*format; results.columns.len()],
                    state: PortalState::Running(Pending::Rows(results)),
                };
                self.portals.insert(name.clone(), portal);
                "DECLARE CURSOR".to_owned()
            }
            Command::Prepare { name, types, query } => {
                self.prepare(name.clone(), Command::Query(query.clone()), types)
                    .await?;
                "PREPARE".to_owned()
            }
            command => self.apply(command)?.to_owned(),
        };
        Ok(Pending::Tag(tag))
    }

    /// Applies a command that only changes the session, and returns its tag.
    fn apply(&mut self, command: &Command) -> Result<&'static str, Error> {
        match command {
            Command::Begin { isolation, tag } => self.begin(*isolation).map(|()| *tag),
            Command::Commit => Ok(self.end_block(true)),
            Command::Rollback => Ok(self.end_block(false)),
            Command::Savepoint(name) => self.savepoint(name).map(|()| "SAVEPOINT"),
            Command::Release(name) => self.release(name).map(|()| "RELEASE"),
            Command::RollbackTo(name) => self.roll_back_to(name).map(|()| "ROLLBACK"),
            Command::Set { name, value, scope } => {
                let is_in_block = self.is_in_batch || self.status() != TransactionStatus::Idle;
                if *scope == Scope::Local && !is_in_block {
                    let message =
                        "SET LOCAL and SET TRANSACTION can only be used in transaction blocks";
                    self.warn(&Warning {
                        code: "25P01",
                        message: message.to_owned(),
                    });
                }
                self.set(name, value.as_deref(), *scope).map(|()| "SET")
            }
            Command::Reset(Some(name)) => self.set(name, None, Scope::Session).map(|()| "RESET"),
            Command::Reset(None) => {
                self.reset_all();
                Ok("RESET")
            }
            Command::Close(Some(name)) => {
                self.portals
                    .remove(name)
                    .ok_or_else(|| no_such_cursor(name))?;
                Ok("CLOSE CURSOR")
            }
            Command::Close(None) => {
                self.portals.clear();
                Ok("CLOSE CURSOR ALL")
            }
            Command::Deallocate(Some(name)) => {
                self.statement(name)?;
                self.statements.remove(name);
                Ok("DEALLOCATE")
            }
            Command::Deallocate(None) => {
                self.statements.retain(|name, _| name.is_empty());
                Ok("DEALLOCATE ALL")
            }
            Command::DiscardAll if self.status() != TransactionStatus::Idle => Err(Error::new(
                "25001",
                "DISCARD ALL cannot run inside a transaction block",
            )),
            Command::DiscardAll => {
                self.portals.clear();
                self.statements.retain(|name, _| name.is_empty());
                self.reset_all();
                Ok("DISCARD ALL")
            }
            Command::NoEffect(tag) => Ok(tag),
            _ => unreachable!("`start` handles the commands that read"),
        }
    }

    async fn start_query(
        &mut self,
        query: &Statement,
        statement: &Prepared,
        parameters: Vec<Option<String>>,
    ) -> Result<Pending, Error> {
        let results = self.run_query(query, statement, parameters).await?;
        Ok(match query {
            Statement::Explain { .. } => Pending::Report(results, "EXPLAIN"),
            _ => Pending::Rows(results),
        })
    }

    /// Executes `EXECUTE`.
    async fn start_prepared(
        &mut self,
        name: &str,
        arguments: &[Option<String>],
    ) -> Result<Pending, Error> {
        let statement = self.statement(name)?;
        let Command::Query(query) = &statement.command else {
            return Err(Error::unsupported(
                "EXECUTE of a statement that is not a query",
            ));
        };
        if arguments.len() != statement.parameters.len() {
            let message = format!("wrong number of parameters for prepared statement \"{name}\"");
            return Err(Error::new("42601", message));
        }
        self.start_query(query, &statement, arguments.to_vec())
            .await
    }

    /// Starts the query of a statement.
    async fn run_query(
        &mut self,
        query: &Statement,
        statement: &Prepared,
        mut parameters: Vec<Option<String>>,
    ) -> Result<Results, Error> {
        self.transaction().has_queried = true;
        let transaction = &self.transaction.as_ref().expect("started above").engine;
        let settings = &self.variables.settings;
        let state = self.statement_state();
        let rows = match &statement.plan {
            Some(plan) => {
                // A client may declare parameters that the query does not use.
                parameters.truncate(plan.parameters.len());
                self.engine
                    .execute(plan, parameters, settings, transaction, state.clone())
                    .await?
            }
            None => {
                self.engine
                    .query(query.clone(), settings, transaction, state.clone())
                    .await?
            }
        };
        let results = Results::from_engine(rows, state);
        check_width(&results.columns)?;
        if let Some(described) = &statement.query_columns {
            check_same_types(described, &results.columns)?;
        }
        Ok(results)
    }

    fn show(&self, name: Option<&str>) -> Result<Pending, Error> {
        let rows = match name {
            Some(name) => vec![vec![Some(self.variables.show(name)?.1)]],
            None => {
                let all = self.variables.show_all().into_iter();
                all.map(|(name, value)| vec![Some(name), Some(value), None])
                    .collect()
            }
        };
        let results = Results::from_text(show_columns(name, &self.variables)?, &rows)?;
        Ok(Pending::Report(results, "SHOW"))
    }

    /// Returns the columns of the rows that [`Session::send`] will send, if it sends any.
    pub(super) fn pending_columns(&self, pending: &Pending) -> Result<Option<Vec<Column>>, Error> {
        Ok(match pending {
            Pending::Rows(results) | Pending::Report(results, _) => Some(results.columns.clone()),
            Pending::Fetch { cursor, .. } => self
                .portals
                .get(cursor)
                .ok_or_else(|| no_such_cursor(cursor))?
                .columns
                .clone(),
            Pending::Tag(_) | Pending::Empty => None,
        })
    }

    /// Sends up to `rows_max` rows, and then `CommandComplete` or `PortalSuspended`.
    pub(super) async fn send(
        &mut self,
        pending: &mut Pending,
        formats: &[Format],
        rows_max: Option<u64>,
    ) -> Result<(), Error> {
        let write = |row: &Row<'_>, output: &mut Output| output.data_row(row, formats);
        let (sent, tag) = match pending {
            Pending::Empty => {
                self.output.signal(Signal::EmptyQuery);
                return Ok(());
            }
            Pending::Tag(tag) => (0, tag.clone()),
            Pending::Rows(results) => {
                let sent = self.send_rows(results, rows_max, write).await?;
                (sent, format!("SELECT {sent}"))
            }
            Pending::Report(results, tag) => (
                self.send_rows(results, rows_max, write).await?,
                (*tag).to_owned(),
            ),
            Pending::Fetch { cursor, remaining } => {
                let count = remaining.iter().copied().chain(rows_max).min();
                let sent = self.fetch(cursor, count, write).await?;
                *remaining = remaining.map(|remaining| remaining - sent);
                (sent, format!("FETCH {sent}"))
            }
        };
        if Some(sent) == rows_max {
            self.output.signal(Signal::PortalSuspended);
        } else {
            self.output.complete(&tag);
        }
        Ok(())
    }

    /// Advances a cursor, and returns the number of rows.
    async fn fetch(
        &mut self,
        cursor: &str,
        count: Option<u64>,
        write: impl FnMut(&Row<'_>, &mut Output) -> Result<(), Error>,
    ) -> Result<u64, Error> {
        // The cursor is put back only on success, so that nobody can continue a failed result.
        let mut portal = self
            .portals
            .remove(cursor)
            .ok_or_else(|| no_such_cursor(cursor))?;
        let PortalState::Running(Pending::Rows(results)) = &mut portal.state else {
            return Err(Error::unsupported(
                "FETCH from a portal that is not a running query",
            ));
        };
        let fetched = self.send_rows(results, count, write).await?;
        self.portals.insert(cursor.to_owned(), portal);
        Ok(fetched)
    }

    async fn copy(&mut self, mut results: Results, format: &CopyFormat) -> Result<u64, Error> {
        let mut writer = CopyWriter::start(format, &results.columns, &mut self.output);
        let count = self
            .send_rows(&mut results, None, |row, output| writer.row(row, output))
            .await?;
        writer.finish(&mut self.output);
        Ok(count)
    }
}

/// Returns the columns of `SHOW name`, or of `SHOW ALL`.
pub(super) fn show_columns(
    name: Option<&str>,
    variables: &Variables,
) -> Result<Vec<Column>, Error> {
    let names = match name {
        Some(name) => vec![variables.show(name)?.0],
        None => ["name", "setting", "description"]
            .map(str::to_owned)
            .to_vec(),
    };
    Ok(names
        .into_iter()
        .map(|name| Column {
            name,
            ty: Type::TEXT,
            digits: None,
        })
        .collect())
}
