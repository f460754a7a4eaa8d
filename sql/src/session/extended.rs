//! The extended protocol: prepared statements, and the portals that execute them.

use std::rc::Rc;

use postgres_types::Type;

use super::Session;
use super::command::{self, Command};
use super::execute::{Pending, show_columns};
use crate::engine::{self, Column, Error};
use crate::protocol::backend::{COLUMNS_MAX, Signal};
use crate::protocol::frontend::{Bind, Target};
use crate::protocol::{self, Format, binary, expand_formats, violation};

/// The maximum number of portals and cursors. Each that is running has a thread and a connection.
const PORTALS_MAX: usize = 64;

/// A statement whose parameters and columns are known.
pub(super) struct Prepared {
    pub(super) command: Command,
    /// The plan of the command's query, if it was planned in advance.
    pub(super) plan: Option<engine::Prepared>,
    pub(super) parameters: Vec<Type>,
    /// The columns that the client expects. `None` if the command has no query or was not planned.
    pub(super) query_columns: Option<Vec<Column>>,
}

/// A statement with its parameters, or a cursor.
pub(super) struct Portal {
    /// The order of creation, by which a rollback finds the portals to close.
    pub(super) number: u64,
    /// True if it outlives its transaction.
    pub(super) is_holdable: bool,
    /// `None` if it returns no rows.
    pub(super) columns: Option<Vec<Column>>,
    /// One for each column.
    pub(super) formats: Vec<Format>,
    pub(super) state: PortalState,
}

pub(super) enum PortalState {
    /// The parameters are in the text format.
    Bound {
        statement: Rc<Prepared>,
        parameters: Vec<Option<String>>,
    },
    Running(Pending),
}

impl Session {
    pub(super) async fn parse(
        &mut self,
        name: String,
        text: &str,
        type_oids: &[u32],
    ) -> Result<(), Error> {
        self.statements.remove("");
        let mut commands = command::parse(text)?;
        if commands.len() > 1 {
            return Err(Error::new(
                "42601",
                "cannot insert multiple commands into a prepared statement",
            ));
        }
        let command = commands.pop().unwrap_or(Command::Empty);
        let declared = type_oids
            .iter()
            .map(|oid| declared_type(*oid))
            .collect::<Result<Vec<_>, _>>()?;
        self.prepare(name, command, &declared).await?;
        self.output.signal(Signal::ParseComplete);
        Ok(())
    }

    /// Finds the types of a command's parameters and columns, and stores it under a name.
    pub(super) async fn prepare(
        &mut self,
        name: String,
        command: Command,
        declared: &[Option<Type>],
    ) -> Result<(), Error> {
        self.check_allowed(&command)?;
        if self.statements.contains_key(&name) {
            return Err(Error::new(
                "42P05",
                format!("prepared statement \"{name}\" already exists"),
            ));
        }

        let (plan, inferred, query_columns) = match command.query() {
            None => (None, Vec::new(), None),
            Some(query) => {
                let plan = self
                    .engine
                    .prepare(query.clone(), declared, &self.variables.settings)
                    .await?;
                let parameters = plan.parameters.clone();
                let columns = plan.columns.clone();
                (Some(plan), parameters, Some(columns))
            }
        };
        check_width(query_columns.as_deref().unwrap_or_default())?;

        // A client encodes a parameter as the type that it declared, whatever the engine makes of it.
        let count = declared.len().max(inferred.len());
        if count > u16::MAX.into() {
            return Err(Error::new(
                "54000",
                "a statement may have at most 65535 parameters",
            ));
        }
        let parameter = |index: usize| {
            let declared = declared.get(index).and_then(Option::as_ref);
            declared
                .or(inferred.get(index))
                .cloned()
                .unwrap_or(Type::TEXT)
        };
        let parameters = (0..count).map(parameter).collect();
        self.statements.insert(
            name,
            Rc::new(Prepared {
                command,
                plan,
                parameters,
                query_columns,
            }),
        );
        Ok(())
    }

    pub(super) fn bind(&mut self, bind: Bind) -> Result<(), Error> {
        let statement = self.statement(&bind.statement)?;
        self.check_allowed(&statement.command)?;
        if bind.parameters.len() != statement.parameters.len() {
            return Err(violation(format!(
                "bind message supplies {} parameters, but the statement requires {}",
                bind.parameters.len(),
                statement.parameters.len()
            )));
        }

        let parameter_formats = expand_formats(&bind.parameter_formats, bind.parameters.len())?;
        let mut parameters = Vec::new();
        for (index, value) in bind.parameters.iter().enumerate() {
            parameters.push(match (value, parameter_formats[index]) {
                (None, _) => None,
                (Some(bytes), Format::Text) => Some(protocol::text(bytes)?),
                (Some(bytes), Format::Binary) => {
                    Some(binary::parameter_text(bytes, &statement.parameters[index])?)
                }
            });
        }

        let columns = self.result_columns(&statement)?;
        let formats = match &columns {
            Some(columns) => expand_formats(&bind.result_formats, columns.len())?,
            None => Vec::new(),
        };
        if bind.portal.is_empty() {
            self.portals.remove("");
        }
        let number = self.reserve_portal(&bind.portal)?;
        let state = PortalState::Bound {
            statement,
            parameters,
        };
        self.portals.insert(
            bind.portal,
            Portal {
                number,
                is_holdable: false,
                columns,
                formats,
                state,
            },
        );
        self.output.signal(Signal::BindComplete);
        Ok(())
    }

    /// Checks that a portal can be created, and returns its number.
    pub(super) fn reserve_portal(&mut self, name: &str) -> Result<u64, Error> {
        if self.portals.contains_key(name) {
            return Err(Error::new(
                "42P03",
                format!("cursor \"{name}\" already exists"),
            ));
        }
        // The unnamed portal is exempt, because a client needs it to close the others.
        if !name.is_empty() && self.portals.len() >= PORTALS_MAX {
            return Err(Error::new(
                "54000",
                format!("a session may have at most {PORTALS_MAX} open cursors"),
            ));
        }
        self.portals_created += 1;
        Ok(self.portals_created - 1)
    }

    pub(super) fn describe(&mut self, target: &Target) -> Result<(), Error> {
        let (columns, formats) = match target {
            Target::Statement(name) => {
                let statement = self.statement(name)?;
                let columns = self.result_columns(&statement)?;
                self.output.parameter_description(&statement.parameters);
                (columns, Vec::new())
            }
            Target::Portal(name) => {
                let portal = self.portals.get(name).ok_or_else(|| no_such_cursor(name))?;
                (portal.columns.clone(), portal.formats.clone())
            }
        };
        match columns {
            Some(columns) => self
                .output
                .row_description(&columns, &expand_formats(&formats, columns.len())?),
            None => self.output.signal(Signal::NoData),
        }
        Ok(())
    }

    pub(super) async fn execute_portal(
        &mut self,
        name: &str,
        rows_max: Option<u64>,
    ) -> Result<(), Error> {
        // The portal is put back only on success, so that nobody can continue a failed result.
        let mut portal = self
            .portals
            .remove(name)
            .ok_or_else(|| no_such_cursor(name))?;
        let mut pending = match portal.state {
            PortalState::Bound {
                statement,
                parameters,
            } => self.start(&statement, parameters).await?,
            PortalState::Running(pending) => {
                self.check_not_failed()?;
                pending
            }
        };
        if let Some(columns) = self.pending_columns(&pending)? {
            check_same_types(portal.columns.as_deref().unwrap_or_default(), &columns)?;
        }
        self.send(&mut pending, &portal.formats, rows_max).await?;

        // The statement may have ended the transaction, and with it this portal.
        if portal.is_holdable || self.transaction.is_some() {
            portal.state = PortalState::Running(pending);
            self.portals.entry(name.to_owned()).or_insert(portal);
        }
        Ok(())
    }

    pub(super) fn close(&mut self, target: &Target) {
        match target {
            Target::Statement(name) => drop(self.statements.remove(name)),
            Target::Portal(name) => drop(self.portals.remove(name)),
        }
        self.output.signal(Signal::CloseComplete);
    }

    pub(super) fn statement(&self, name: &str) -> Result<Rc<Prepared>, Error> {
        let statement = self.statements.get(name).cloned();
        statement.ok_or_else(|| {
            Error::new(
                "26000",
                format!("prepared statement \"{name}\" does not exist"),
            )
        })
    }

    /// Returns the columns that a statement sends as rows, if it does.
    fn result_columns(&self, statement: &Prepared) -> Result<Option<Vec<Column>>, Error> {
        Ok(match &statement.command {
            Command::Query(_) => statement.query_columns.clone(),
            Command::Execute { name, .. } => self.statement(name)?.query_columns.clone(),
            Command::Fetch { cursor, .. } => self
                .portals
                .get(cursor)
                .and_then(|portal| portal.columns.clone()),
            Command::Show(name) => Some(show_columns(name.as_deref(), &self.variables)?),
            _ => None,
        })
    }
}

/// Returns `None` if the client leaves the type to the server.
fn declared_type(oid: u32) -> Result<Option<Type>, Error> {
    match Type::from_oid(oid) {
        None if oid == 0 => Ok(None),
        None => Err(Error::new(
            "42704",
            format!("type with OID {oid} does not exist"),
        )),
        Some(Type::UNKNOWN) => Ok(None),
        Some(ty) => Ok(Some(ty)),
    }
}

pub(super) fn no_such_cursor(name: &str) -> Error {
    Error::new("34000", format!("cursor \"{name}\" does not exist"))
}

pub(super) fn check_width(columns: &[Column]) -> Result<(), Error> {
    if columns.len() > COLUMNS_MAX {
        return Err(Error::new(
            "54011",
            format!("target lists can have at most {COLUMNS_MAX} entries"),
        ));
    }
    Ok(())
}

/// A projection's columns can change after a statement was described. The client would then
/// misread the rows.
pub(super) fn check_same_types(described: &[Column], actual: &[Column]) -> Result<(), Error> {
    if described != actual {
        return Err(Error::new(
            "0A000",
            "cached plan must not change result type",
        ));
    }
    Ok(())
}
