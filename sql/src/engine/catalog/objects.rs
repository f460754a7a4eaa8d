//! The objects that the catalog describes, with their names and OIDs.
//!
//! The OID of a table or an index is a hash of its name. So it is the same in every session and on
//! every instance, as tools with several connections expect.

use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::LazyLock;

use postgres_types::Type;

use super::names::{parse_identifiers, quote_identifier};
use super::{Catalog, Result, types};
use crate::engine::{Column, Error, Table};

pub(super) const DATABASE: &str = "annals";

/// The role that owns all objects.
pub(super) const OWNER: (i64, &str) = (10, "annals");
const USER_OID: i64 = 16_384;

pub(super) const SCHEMAS: [(i64, &str); 4] = [
    (11, "pg_catalog"),
    (2200, "public"),
    (12_500, "information_schema"),
    (16_385, "projections"),
];

/// The OIDs of tables and indexes. They fit into an `integer`, which some drivers assume.
const CLASS_OIDS: std::ops::Range<i64> = 100_000..2_000_000_000;

/// A row of `pg_class`: a table or an index.
#[derive(Clone)]
pub(super) struct Class {
    pub(super) oid: i64,
    pub(super) schema: &'static str,
    pub(super) name: String,
    pub(super) columns: Vec<Column>,
    pub(super) not_null: Vec<String>,
    pub(super) comment: Option<String>,
    pub(super) has_indexes: bool,
    /// Set if this is an index.
    pub(super) index: Option<Index>,
}

#[derive(Clone)]
pub(super) struct Index {
    pub(super) table_oid: i64,
    pub(super) table_name: String,
    /// The numbers of the columns in the table, from 1.
    pub(super) keys: Vec<i64>,
    pub(super) is_primary: bool,
}

static SYSTEM_TABLES: LazyLock<Vec<Class>> = LazyLock::new(|| {
    let column = |word: &str| {
        let (name, ty) = word.split_once(':')?;
        let info = types::TYPES.iter().find(|info| info.ty.name() == ty)?;
        Some(Column {
            name: name.to_owned(),
            ty: info.ty.clone(),
        })
    };
    let table = |paragraph: &'static str| {
        let mut words = paragraph.split_ascii_whitespace();
        let (schema, name) = words.next()?.split_once('.')?;
        Some(Class {
            oid: words.next()?.parse().ok()?,
            schema,
            name: name.to_owned(),
            columns: words.map(column).collect::<Option<_>>()?,
            not_null: Vec::new(),
            comment: None,
            has_indexes: false,
            index: None,
        })
    };
    let paragraphs = include_str!("tables.txt").split("\n\n").skip(1);
    paragraphs
        .map(table)
        .collect::<Option<_>>()
        .expect("tables.txt is valid")
});

pub(super) fn is_system_schema(schema: &str) -> bool {
    matches!(schema, "pg_catalog" | "information_schema")
}

pub(super) fn is_in_pg_catalog(name: &str) -> bool {
    name.starts_with("pg_") && SYSTEM_TABLES.iter().any(|table| table.name == name)
}

/// Returns the catalog's own tables, followed by these tables and their indexes.
pub(super) fn classes(tables: &[Table]) -> Vec<Class> {
    let mut taken = HashSet::new();
    let mut assign_oid = |key: (&str, &str, &[String])| {
        let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one(key);
        let mut oid = CLASS_OIDS.start + (hash % (CLASS_OIDS.end - CLASS_OIDS.start) as u64) as i64;
        while !taken.insert(oid) {
            oid += 1;
        }
        oid
    };

    let mut classes = SYSTEM_TABLES.clone();
    for table in tables {
        let table_oid = assign_oid((table.schema, &table.name, &[]));
        let keys = std::iter::once(&table.primary_key)
            .chain(&table.indexes)
            .enumerate();
        let keys: Vec<_> = keys.filter(|(_, names)| !names.is_empty()).collect();
        classes.push(Class {
            oid: table_oid,
            schema: table.schema,
            name: table.name.clone(),
            columns: table.columns.clone(),
            not_null: table.not_null.clone(),
            comment: Some(table.comment.clone()).filter(|comment| !comment.is_empty()),
            has_indexes: !keys.is_empty(),
            index: None,
        });

        for (number, names) in keys {
            let is_primary = number == 0;
            let place =
                |name: &String| table.columns.iter().position(|column| column.name == *name);
            let places: Vec<_> = names.iter().filter_map(place).collect();
            let suffix = if is_primary {
                "pkey".to_owned()
            } else {
                format!("{}_idx", names.join("_"))
            };
            let keys = places.iter().map(|place| *place as i64 + 1).collect();
            classes.push(Class {
                oid: assign_oid((table.schema, &table.name, names)),
                schema: table.schema,
                name: format!("{}_{suffix}", table.name),
                columns: places
                    .iter()
                    .map(|place| table.columns[*place].clone())
                    .collect(),
                not_null: Vec::new(),
                comment: None,
                has_indexes: false,
                index: Some(Index {
                    table_oid,
                    table_name: table.name.clone(),
                    keys,
                    is_primary,
                }),
            });
        }
    }
    classes
}

impl Class {
    pub(super) fn schema_oid(&self) -> i64 {
        let schema = SCHEMAS.iter().find(|(_, name)| *name == self.schema);
        schema.expect("the engine uses only these schemas").0
    }

    /// Returns true if the name needs no schema.
    pub(super) fn is_visible(&self) -> bool {
        self.schema == "pg_catalog" || (self.schema == "public" && !is_in_pg_catalog(&self.name))
    }

    /// Returns the names of the columns, quoted and separated by commas.
    pub(super) fn column_list(&self) -> String {
        let names: Vec<_> = self
            .columns
            .iter()
            .map(|column| quote_identifier(&column.name))
            .collect();
        names.join(", ")
    }

    /// Returns the statement that would create this index in PostgreSQL. Its pretty form omits the
    /// schema `public`.
    pub(super) fn index_definition(&self, is_pretty: bool) -> Option<String> {
        let index = self.index.as_ref()?;
        let unique = if index.is_primary { "UNIQUE " } else { "" };
        let name = quote_identifier(&self.name);
        let table = quote_identifier(&index.table_name);
        let qualifier =
            if is_pretty && self.schema == "public" && !is_in_pg_catalog(&index.table_name) {
                String::new()
            } else {
                format!("{}.", self.schema)
            };
        Some(format!(
            "CREATE {unique}INDEX {name} ON {qualifier}{table} USING btree ({})",
            self.column_list()
        ))
    }
}

impl Catalog {
    pub(super) fn class(&self, oid: i64) -> Option<&Class> {
        self.class_indexes
            .get(&oid)
            .map(|index| &self.classes[*index])
    }

    /// Finds a table or an index by the parts of its name.
    pub(super) fn class_named(&self, parts: &[String]) -> Result<&Class> {
        let matches = |class: &&Class| match parts {
            [name] => class.name == *name && class.is_visible(),
            [schema, name] => class.name == *name && class.schema == schema,
            [database, schema, name] => {
                class.name == *name && class.schema == schema && database == DATABASE
            }
            _ => false,
        };
        let missing = || {
            Error::new(
                "42P01",
                format!("relation \"{:.200}\" does not exist", parts.join(".")),
            )
        };
        self.classes.iter().find(matches).ok_or_else(missing)
    }

    /// Returns the owner and the caller. Other accounts are not shown.
    pub(super) fn roles(&self) -> Vec<(i64, String)> {
        let mut roles = vec![(OWNER.0, OWNER.1.to_owned()), (USER_OID, self.user())];
        roles.dedup_by(|(_, left), (_, right)| left == right);
        roles
    }

    /// Returns the text form of a value of a type such as `regclass`.
    pub(super) fn object_name(&self, oid: i64, ty: &Type) -> String {
        let name = match *ty {
            _ if oid == 0 => Some("-".to_owned()),
            Type::REGCLASS => self.class(oid).map(|class| {
                let name = quote_identifier(&class.name);
                if class.is_visible() {
                    name
                } else {
                    format!("{}.{name}", class.schema)
                }
            }),
            Type::REGTYPE => u32::try_from(oid)
                .ok()
                .and_then(Type::from_oid)
                .map(|ty| types::display_name(&ty)),
            _ => self
                .named_objects(ty)
                .into_iter()
                .find(|object| object.0 == oid)
                .map(|(_, name)| quote_identifier(&name)),
        };
        name.unwrap_or_else(|| oid.to_string())
    }

    /// The inverse of [`Catalog::object_name`].
    pub(super) fn object_oid(&self, text: &str, ty: &Type) -> Result<i64> {
        if *ty == Type::REGTYPE {
            return Ok(types::type_by_name(text)?.oid().into());
        }
        let parts =
            parse_identifiers(text).ok_or_else(|| Error::new("42602", "invalid name syntax"))?;
        if *ty == Type::REGCLASS {
            return Ok(self.class_named(&parts)?.oid);
        }
        let object = self
            .named_objects(ty)
            .into_iter()
            .find(|(_, name)| parts.last() == Some(name));
        let missing = || Error::new("42704", format!("{ty} \"{text:.200}\" does not exist"));
        object.map(|(oid, _)| oid).ok_or_else(missing)
    }

    fn named_objects(&self, ty: &Type) -> Vec<(i64, String)> {
        match *ty {
            Type::REGNAMESPACE => SCHEMAS.map(|(oid, name)| (oid, name.to_owned())).to_vec(),
            Type::REGROLE => self.roles(),
            _ => types::io_functions().to_vec(),
        }
    }
}
