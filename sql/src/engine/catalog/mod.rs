//! `pg_catalog` and `information_schema`, through which clients discover tables and types.
//!
//! Their tables are ordinary tables of the engine, whose rows are computed in the session's process.
//! A [`Catalog`] serves one statement, and lists only the tables that the caller may read.

mod casts;
mod contents;
mod names;
mod objects;
mod types;

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

pub(super) use self::names::keywords;
pub(crate) use self::names::{parse_identifiers, quote_identifier};
pub(super) use self::objects::{Class, SCHEMAS, system_table};
pub(crate) use self::types::{io_functions, type_by_name, type_length};
use super::error::Result;
use super::tables::{Definition, Page};

/// What the catalog and its functions need of the session that runs a statement.
pub(crate) trait SessionState: fmt::Debug + Send + Sync {
    /// Returns the names of the open cursors.
    fn cursors(&self) -> Vec<String>;

    /// Returns the names and values of all variables.
    fn variables(&self) -> Vec<(String, String)>;

    /// Sets a variable for later statements, and returns the value as `SHOW` prints it.
    fn set_config(&self, name: &str, value: &str, is_local: bool) -> Result<String>;
}

/// The objects that exist at the start of a statement.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    user: String,
    /// Empty if the statement asks nothing about tables, and so has not fetched the projections.
    classes: Vec<Class>,
    /// The index into `classes` for each OID.
    class_indexes: HashMap<i64, usize>,
    /// The rows of the tables that have been read, by OID.
    contents: Mutex<HashMap<i64, Page>>,
}

impl Catalog {
    /// Returns a catalog of the built-in tables and of these projections.
    pub(super) fn new(user: &str, projections: &[Arc<Definition>]) -> Catalog {
        let classes = objects::classes(projections);
        let oids = classes.iter().map(|class| class.oid);
        Catalog {
            class_indexes: oids.zip(0..).collect(),
            classes,
            ..Catalog::without_tables(user)
        }
    }

    /// Returns a catalog that knows only types, schemas and roles.
    pub(super) fn without_tables(user: &str) -> Catalog {
        Catalog {
            user: user.to_owned(),
            ..Catalog::default()
        }
    }
}
