//! The objects that the catalog describes, with their names and OIDs.
//!
//! The OID of a table or an index is a hash of its name. So it is the same in every session and on
//! every instance, as tools with several connections expect.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::{Arc, LazyLock};

use super::names::quote_identifier;
use super::{Catalog, types};
use crate::engine::error::{Error, Result, code, excerpt};
use crate::engine::tables::Definition;
use crate::engine::types::Type;

pub(super) const DATABASE: &str = "annals";

/// The role that owns all objects.
pub(super) const OWNER: (i64, &str) = (10, "annals");
const USER_OID: i64 = 16_384;

/// The OID and the name of each schema.
pub(crate) const SCHEMAS: [(i64, &str); 4] = [
    (11, "pg_catalog"),
    (2200, "public"),
    (12_500, "information_schema"),
    (16_385, "projections"),
];

/// The OIDs of tables and indexes. They fit into an `integer`, which some drivers assume.
const CLASS_OIDS: std::ops::Range<i64> = 100_000..2_000_000_000;

/// A row of `pg_class`: a table or an index.
#[derive(Clone, Debug, Default)]
pub(crate) struct Class {
    pub(crate) oid: i64,
    pub(super) schema: &'static str,
    pub(crate) name: String,
    pub(crate) columns: Vec<(String, Type)>,
    pub(super) not_null: Vec<String>,
    pub(crate) comment: Option<&'static str>,
    pub(super) has_indexes: bool,
    /// Set if this is an index.
    pub(crate) index: Option<Index>,
}

/// What an index has in addition to a table.
#[derive(Clone, Debug)]
pub(crate) struct Index {
    pub(super) table_oid: i64,
    pub(super) table_name: String,
    /// The numbers of the columns in the table, from 1.
    pub(super) keys: Vec<i64>,
    pub(crate) is_primary: bool,
}

static SYSTEM_TABLES: LazyLock<Vec<Class>> = LazyLock::new(|| {
    let paragraphs = include_str!("tables.txt").split("\n\n").skip(1);
    let tables: Option<_> = paragraphs.map(parse_table).collect();
    tables.expect("tables.txt is valid")
});

fn parse_table(paragraph: &'static str) -> Option<Class> {
    let mut words = paragraph.split_ascii_whitespace();
    let (schema, name) = words.next()?.split_once('.')?;
    Some(Class {
        oid: words.next()?.parse().ok()?,
        schema,
        name: name.to_owned(),
        columns: words.map(parse_column).collect::<Option<_>>()?,
        ..Class::default()
    })
}

fn parse_column(word: &str) -> Option<(String, Type)> {
    let (name, type_name) = word.split_once(':')?;
    let info = types::TYPES
        .iter()
        .find(|info| info.ty.name() == type_name)?;
    Some((name.to_owned(), Type::with_wire(&info.ty)?))
}

/// True for the schemas of the catalog's own tables.
pub(super) fn is_system_schema(schema: &str) -> bool {
    matches!(schema, "pg_catalog" | "information_schema")
}

/// Finds one of the catalog's own tables.
pub(crate) fn system_table(schema: &str, name: &str) -> Option<&'static Class> {
    // Most statements do not use the catalog, and need not wait until its tables are parsed.
    if schema != "information_schema" && !name.starts_with("pg_") {
        return None;
    }
    let mut tables = SYSTEM_TABLES.iter();
    tables.find(|table| table.name == name && table.schema == schema)
}

/// True if a name needs no schema. `pg_catalog` is searched before `public`.
fn is_visible(schema: &str, name: &str) -> bool {
    schema == "pg_catalog" || (schema == "public" && system_table("pg_catalog", name).is_none())
}

/// Returns the catalog's own tables, followed by the other tables and their indexes.
pub(super) fn classes(projections: &[Arc<Definition>]) -> Vec<Class> {
    let mut list = ClassList {
        classes: SYSTEM_TABLES.clone(),
        taken: HashSet::new(),
    };
    for table in Definition::BUILTIN
        .into_iter()
        .filter_map(Definition::builtin)
    {
        list.add_table("public", &table);
    }
    // A projection is in both schemas, unless its name is taken.
    for projection in projections {
        if !Definition::BUILTIN.contains(&projection.name.as_str()) {
            list.add_table("public", projection);
        }
        list.add_table("projections", projection);
    }
    list.classes
}

/// The classes while they are collected.
struct ClassList {
    classes: Vec<Class>,
    /// The OIDs that have been assigned.
    taken: HashSet<i64>,
}

impl ClassList {
    fn add_table(&mut self, schema: &'static str, definition: &Definition) {
        let names = definition.columns.iter().map(|(name, _)| name.clone());
        let table = Class {
            oid: self.assign_oid(schema, &definition.name, &[]),
            schema,
            name: definition.name.clone(),
            columns: definition.columns.clone(),
            not_null: names
                .filter(|name| !definition.nullable.contains(name))
                .collect(),
            comment: Some(definition.comment).filter(|comment| !comment.is_empty()),
            has_indexes: true,
            index: None,
        };
        self.classes.push(table.clone());

        self.add_index(&table, &[definition.primary_key().to_owned()], true);
        for names in definition.indexes.iter().filter(|names| !names.is_empty()) {
            self.add_index(&table, names, false);
        }
    }

    fn add_index(&mut self, table: &Class, names: &[String], is_primary: bool) {
        let place = |name: &String| table.columns.iter().position(|(known, _)| known == name);
        let places: Vec<_> = names.iter().filter_map(place).collect();
        let name = if is_primary {
            format!("{}_pkey", table.name)
        } else {
            format!("{}_{}_idx", table.name, names.join("_"))
        };
        let index = Index {
            table_oid: table.oid,
            table_name: table.name.clone(),
            keys: places.iter().map(|place| *place as i64 + 1).collect(),
            is_primary,
        };
        let oid = self.assign_oid(table.schema, &table.name, names);
        self.classes.push(Class {
            oid,
            schema: table.schema,
            name,
            columns: places
                .iter()
                .map(|place| table.columns[*place].clone())
                .collect(),
            index: Some(index),
            ..Class::default()
        });
    }

    /// Returns the OID of a table, or of its index on some columns.
    fn assign_oid(&mut self, schema: &str, table: &str, columns: &[String]) -> i64 {
        let hash =
            BuildHasherDefault::<DefaultHasher>::default().hash_one((schema, table, columns));
        let mut oid = CLASS_OIDS.start + (hash % (CLASS_OIDS.end - CLASS_OIDS.start) as u64) as i64;
        while !self.taken.insert(oid) {
            oid += 1;
        }
        oid
    }
}

impl Class {
    pub(super) fn schema_oid(&self) -> i64 {
        let schema = SCHEMAS.iter().find(|(_, name)| *name == self.schema);
        schema.expect("the engine uses only these schemas").0
    }

    /// True if the name needs no schema.
    pub(crate) fn is_visible(&self) -> bool {
        is_visible(self.schema, &self.name)
    }

    /// Returns the quoted name, with its schema if it needs one.
    pub(super) fn shortest_name(&self) -> String {
        let name = quote_identifier(&self.name);
        if self.is_visible() {
            name
        } else {
            format!("{}.{name}", self.schema)
        }
    }

    /// Returns the names of the columns, quoted and separated by commas.
    pub(crate) fn column_list(&self) -> String {
        let names = self.columns.iter().map(|(name, _)| quote_identifier(name));
        names.collect::<Vec<_>>().join(", ")
    }

    /// Returns the statement that would create this index in PostgreSQL. Its pretty form omits the
    /// schema `public`.
    pub(crate) fn index_definition(&self, is_pretty: bool) -> Option<String> {
        let index = self.index.as_ref()?;
        let unique = if index.is_primary { "UNIQUE " } else { "" };
        let name = quote_identifier(&self.name);
        let mut table = quote_identifier(&index.table_name);
        if !is_pretty || !is_visible(self.schema, &index.table_name) {
            table = format!("{}.{table}", self.schema);
        }
        let columns = self.column_list();
        Some(format!(
            "CREATE {unique}INDEX {name} ON {table} USING btree ({columns})"
        ))
    }

    fn has_path(&self, path: &[String]) -> bool {
        match path {
            [name] => self.name == *name && self.is_visible(),
            [schema, name] => self.name == *name && self.schema == schema,
            [database, _, _] => database == DATABASE && self.has_path(&path[1..]),
            _ => false,
        }
    }
}

impl Catalog {
    /// Finds a table or an index by its OID.
    pub(crate) fn class(&self, oid: i64) -> Option<&Class> {
        let index = self.class_indexes.get(&oid)?;
        Some(&self.classes[*index])
    }

    /// Finds a table or an index by the parts of its name.
    pub(super) fn class_named(&self, path: &[String]) -> Result<&Class> {
        let class = self.classes.iter().find(|class| class.has_path(path));
        class.ok_or_else(|| {
            let message = format!("relation \"{}\" does not exist", excerpt(&path.join(".")));
            Error::new(code::UNDEFINED_TABLE, message)
        })
    }

    /// Returns the owner and the caller. Other accounts are not shown.
    pub(crate) fn roles(&self) -> Vec<(i64, String)> {
        let mut roles = vec![(OWNER.0, OWNER.1.to_owned()), (USER_OID, self.user.clone())];
        roles.dedup_by(|(_, left), (_, right)| left == right);
        roles
    }
}
