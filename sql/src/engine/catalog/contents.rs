//! The rows of the catalog's tables.
//!
//! A column that is not mentioned is NULL, except that in `pg_catalog` a number is 0 and a Boolean
//! is false.

use arrow::array::ArrayRef;
use postgres_types::Type as WireType;

use super::objects::{Class, DATABASE, Index, OWNER, SCHEMAS, is_system_schema};
use super::types::{self, TYPES, display_name, element_of, type_length};
use super::{Catalog, SessionState};
use crate::engine::tables::Page;
use crate::engine::types::system::XID;
use crate::engine::types::{Type, Value, Zone, arrays, cast};

const PG_CATALOG: i64 = SCHEMAS[0].0;
const PG_CLASS: i64 = 1259;
const HEAP: i64 = 2;
const BTREE: i64 = 403;
const DEFAULT_COLLATION: i64 = 100;
const DEFAULT_TABLESPACE: i64 = 1663;
const DEFAULT_OPERATOR_CLASS: i64 = 10_000;
const UTF8: i64 = 6;

/// What can be the value of a column.
trait Cell {
    fn into_value(self) -> Value<'static>;
}

macro_rules! cells {
    ($($type:ty => $convert:expr;)+) => {
        $(impl Cell for $type {
            fn into_value(self) -> Value<'static> {
                $convert(self)
            }
        })+
    };
}

cells! {
    Value<'static> => std::convert::identity;
    bool => Value::Bool;
    i64 => Value::Int;
    String => Value::text;
    &str => |text: &str| Value::text(text.to_owned());
    &WireType => |ty: &WireType| Value::Int(ty.oid().into());
}

impl<T: Cell> Cell for Option<T> {
    fn into_value(self) -> Value<'static> {
        self.map_or(Value::Null, Cell::into_value)
    }
}

fn numbers(numbers: impl Iterator<Item = i64>) -> Value<'static> {
    Value::Array(numbers.map(Value::Int).collect())
}

/// Adds a row with these columns.
macro_rules! row {
    ($builder:expr, $($column:ident: $value:expr),+ $(,)?) => {
        $builder.add([$((stringify!($column), Cell::into_value($value))),+])
    };
}

/// The rows of one table while they are collected.
struct Builder<'a> {
    table: &'a Class,
    defaults: Vec<Value<'static>>,
    /// The values of each column.
    columns: Vec<Vec<Value<'static>>>,
}

impl Builder<'_> {
    fn new(table: &Class) -> Builder<'_> {
        let default = |(_, ty): &(String, Type)| match *ty {
            _ if table.schema != "pg_catalog" => Value::Null,
            Type::Bool => Value::Bool(false),
            XID => Value::text("0"),
            _ if ty.is_number() || ty.is_oid() => Value::Int(0),
            _ => Value::Null,
        };
        Builder {
            table,
            defaults: table.columns.iter().map(default).collect(),
            columns: vec![Vec::new(); table.columns.len()],
        }
    }

    fn add<const N: usize>(&mut self, values: [(&str, Value<'static>); N]) {
        let mut row = self.defaults.clone();
        for (name, value) in values {
            let place = self
                .table
                .columns
                .iter()
                .position(|(known, _)| known == name);
            row[place.expect("a column in tables.txt")] = value;
        }
        for (column, value) in self.columns.iter_mut().zip(row) {
            column.push(value);
        }
    }

    fn finish(self) -> Page {
        let rows = self.columns[0].len();
        let types = self.table.columns.iter().map(|(_, ty)| *ty);
        (
            rows,
            self.columns.into_iter().zip(types).map(to_array).collect(),
        )
    }
}

fn to_array((mut values, ty): (Vec<Value<'static>>, Type)) -> ArrayRef {
    // The few columns of the type `real` hold whole numbers.
    if ty.is_number() && !ty.is_integer() {
        for value in &mut values {
            *value = cast::apply(value.clone(), ty, Zone::default()).expect("a small integer");
        }
    }
    arrays::build(ty, &values)
}

impl Catalog {
    /// Returns all rows and columns of one of the catalog's own tables.
    pub(crate) fn contents(&self, oid: i64, session: &dyn SessionState) -> Page {
        let mut known = self.contents.lock();
        known
            .entry(oid)
            .or_insert_with(|| self.compute(oid, session))
            .clone()
    }

    fn compute(&self, oid: i64, session: &dyn SessionState) -> Page {
        let mut rows = Builder::new(self.class(oid).expect("the binder has found the table"));
        self.add_server_rows(&mut rows, session);
        for class in &self.classes {
            add_class_rows(&mut rows, class);
            match &class.index {
                Some(index) => add_index_rows(&mut rows, class, index),
                None => add_table_rows(&mut rows, class),
            }
        }
        rows.finish()
    }

    /// Adds the rows that describe neither a table nor an index.
    fn add_server_rows(&self, rows: &mut Builder<'_>, session: &dyn SessionState) {
        match rows.table.name.as_str() {
            "pg_am" => {
                row!(rows, oid: HEAP, amname: "heap", amtype: "t");
                row!(rows, oid: BTREE, amname: "btree", amtype: "i");
            }
            "pg_collation" => {
                row!(rows, oid: DEFAULT_COLLATION, collname: "default", collnamespace: PG_CATALOG, collowner: OWNER.0,
                    collprovider: "d", collisdeterministic: true, collencoding: -1);
            }
            "pg_cursors" => {
                for name in session.cursors() {
                    row!(rows, name: name, is_holdable: Value::Null, is_binary: Value::Null);
                }
            }
            "pg_database" => {
                row!(rows, oid: 1, datname: DATABASE, datdba: OWNER.0, encoding: UTF8, datlocprovider: "c",
                    datallowconn: true, datconnlimit: -1, dattablespace: DEFAULT_TABLESPACE, datcollate: "C", datctype: "C");
            }
            "pg_namespace" => {
                for (oid, name) in SCHEMAS {
                    row!(rows, oid: oid, nspname: name, nspowner: OWNER.0);
                }
            }
            "pg_opclass" => {
                row!(rows, oid: DEFAULT_OPERATOR_CLASS, opcmethod: BTREE, opcname: "default_ops",
                    opcnamespace: PG_CATALOG, opcowner: OWNER.0, opcdefault: true);
            }
            "pg_proc" => {
                for (oid, name) in types::io_functions() {
                    row!(rows, oid: *oid, proname: name.as_str(), pronamespace: PG_CATALOG, proowner: OWNER.0, prokind: "f");
                }
            }
            "pg_roles" => {
                for (oid, name) in self.roles() {
                    row!(rows, oid: oid, rolcanlogin: name == self.user, rolname: name, rolinherit: true, rolconnlimit: -1);
                }
            }
            "pg_settings" => {
                for (name, value) in session.variables() {
                    row!(rows, name: name, setting: value, sourceline: Value::Null);
                }
            }
            "pg_tablespace" => {
                row!(rows, oid: DEFAULT_TABLESPACE, spcname: "pg_default", spcowner: OWNER.0)
            }
            "pg_type" => add_types(rows),
            "pg_user" => {
                for (oid, name) in self
                    .roles()
                    .into_iter()
                    .filter(|(_, name)| *name == self.user)
                {
                    row!(rows, usename: name, usesysid: oid);
                }
            }
            "schemata" => {
                for (_, name) in SCHEMAS {
                    row!(rows, catalog_name: DATABASE, schema_name: name, schema_owner: OWNER.1);
                }
            }
            _ => {}
        }
    }
}

fn add_types(rows: &mut Builder<'_>) {
    let functions = types::io_functions();
    for info in TYPES.iter() {
        // The functions of a type have consecutive OIDs.
        let input_name = format!("{}in", info.prefix);
        let input = functions
            .iter()
            .find(|(_, name)| *name == input_name)
            .expect("every type has them")
            .0;
        let oid_or_zero = |ty: Option<&WireType>| i64::from(ty.map_or(0, WireType::oid));
        let is_pseudo_type = matches!(info.category, "P" | "X");
        row!(rows, oid: &info.ty, typname: info.ty.name(), typnamespace: PG_CATALOG, typowner: OWNER.0,
            typlen: i64::from(info.length), typbyval: (1..=8).contains(&info.length),
            typtype: if is_pseudo_type { "p" } else { "b" }, typcategory: info.category, typisdefined: true,
            typdelim: ",", typelem: oid_or_zero(element_of(&info.ty)), typarray: oid_or_zero(info.array.as_ref()),
            typinput: input, typoutput: input + 1, typreceive: input + 2, typsend: input + 3,
            typstorage: storage(&info.ty), typtypmod: -1, typcollation: collation(&info.ty));
    }
}

/// Adds the rows that both a table and an index have.
fn add_class_rows(rows: &mut Builder<'_>, class: &Class) {
    match rows.table.name.as_str() {
        "pg_class" => {
            let (kind, method) = if class.index.is_some() {
                ("i", BTREE)
            } else {
                ("r", HEAP)
            };
            // A count of -1 means that the number of rows is not known.
            row!(rows, oid: class.oid, relname: class.name.as_str(), relnamespace: class.schema_oid(), relowner: OWNER.0,
                relam: method, reltuples: -1, relhasindex: class.has_indexes, relpersistence: "p", relkind: kind,
                relnatts: class.columns.len() as i64, relispopulated: true, relreplident: "d");
        }
        "pg_attribute" => {
            for (number, (column, ty)) in (1i64..).zip(&class.columns) {
                let ty = &ty.to_wire();
                row!(rows, attrelid: class.oid, attname: column.as_str(), atttypid: ty, attstattarget: -1,
                    attlen: i64::from(type_length(ty)), attnum: number, atttypmod: -1,
                    attndims: i64::from(element_of(ty).is_some()),
                    attstorage: storage(ty), attcompression: "", attnotnull: class.not_null.contains(column),
                    attidentity: "", attgenerated: "", attislocal: true, attcollation: collation(ty));
            }
        }
        "pg_description" => {
            if let Some(comment) = class.comment {
                row!(rows, objoid: class.oid, classoid: PG_CLASS, description: comment);
            }
        }
        _ => {}
    }
}

fn add_table_rows(rows: &mut Builder<'_>, table: &Class) {
    let schema = table.schema;
    let name = table.name.as_str();
    match rows.table.name.as_str() {
        "pg_tables" => {
            row!(rows, schemaname: schema, tablename: name, tableowner: OWNER.1, hasindexes: table.has_indexes)
        }
        "pg_statio_all_tables" if schema != "information_schema" => {
            row!(rows, relid: table.oid, schemaname: schema, relname: name)
        }
        "tables" => {
            let kind = if is_system_schema(schema) {
                "VIEW"
            } else {
                "BASE TABLE"
            };
            row!(rows, table_catalog: DATABASE, table_schema: schema, table_name: name, table_type: kind,
                is_insertable_into: "NO", is_typed: "NO");
        }
        "columns" => {
            for (number, (column, ty)) in (1i64..).zip(&table.columns) {
                add_column(rows, table, number, column, &ty.to_wire());
            }
        }
        _ => {}
    }
}

/// Adds a row to `information_schema.columns`.
fn add_column(rows: &mut Builder<'_>, table: &Class, number: i64, name: &str, ty: &WireType) {
    let (precision, scale) = match *ty {
        WireType::INT2 | WireType::INT4 | WireType::INT8 => {
            (Some(i64::from(type_length(ty)) * 8), Some(0i64))
        }
        WireType::FLOAT4 => (Some(24), None),
        WireType::FLOAT8 => (Some(53), None),
        _ => (None, None),
    };
    let is_nullable = !table.not_null.iter().any(|known| known == name);
    row!(rows, table_catalog: DATABASE, table_schema: table.schema, table_name: table.name.as_str(),
        column_name: name, ordinal_position: number, is_nullable: if is_nullable { "YES" } else { "NO" },
        data_type: if element_of(ty).is_some() { "ARRAY".to_owned() } else { display_name(ty) },
        numeric_precision: precision, numeric_precision_radix: precision.and(Some(2i64)), numeric_scale: scale,
        datetime_precision: (*ty == WireType::TIMESTAMPTZ).then_some(6i64),
        udt_catalog: DATABASE, udt_schema: "pg_catalog", udt_name: ty.name(), dtd_identifier: number.to_string(),
        is_self_referencing: "NO", is_identity: "NO", identity_cycle: "NO", is_generated: "NEVER",
        is_updatable: "NO");
}

/// Adds the rows of an index, and of the constraint if it is a primary key. Both have one OID.
fn add_index_rows(rows: &mut Builder<'_>, class: &Class, index: &Index) {
    let schema = class.schema;
    let name = class.name.as_str();
    let table = index.table_name.as_str();
    let for_each_key = |value: i64| numbers(index.keys.iter().map(|_| value));
    match rows.table.name.as_str() {
        "pg_index" => {
            let count = index.keys.len() as i64;
            row!(rows, indexrelid: class.oid, indrelid: index.table_oid, indnatts: count, indnkeyatts: count,
                indisunique: index.is_primary, indisprimary: index.is_primary, indimmediate: true, indisvalid: true,
                indisready: true, indislive: true, indkey: numbers(index.keys.iter().copied()),
                indcollation: numbers(class.columns.iter().map(|(_, ty)| collation(&ty.to_wire()))),
                indclass: for_each_key(DEFAULT_OPERATOR_CLASS), indoption: for_each_key(0));
        }
        "pg_indexes" => {
            row!(rows, schemaname: schema, tablename: table, indexname: name, indexdef: class.index_definition(false))
        }
        "pg_stat_user_indexes" => {
            row!(rows, relid: index.table_oid, indexrelid: class.oid, schemaname: schema, relname: table, indexrelname: name)
        }
        _ if !index.is_primary => {}
        "pg_constraint" => {
            row!(rows, oid: class.oid, conname: name, connamespace: class.schema_oid(), contype: "p", convalidated: true,
                conrelid: index.table_oid, conindid: class.oid, confupdtype: " ", confdeltype: " ", confmatchtype: " ",
                conislocal: true, connoinherit: true, conkey: numbers(index.keys.iter().copied()));
        }
        "table_constraints" => {
            row!(rows, constraint_catalog: DATABASE, constraint_schema: schema, constraint_name: name,
                table_catalog: DATABASE, table_schema: schema, table_name: table, constraint_type: "PRIMARY KEY",
                is_deferrable: "NO", initially_deferred: "NO", enforced: "YES");
        }
        "key_column_usage" => {
            for (number, (column, _)) in (1i64..).zip(&class.columns) {
                row!(rows, constraint_catalog: DATABASE, constraint_schema: schema, constraint_name: name,
                    table_catalog: DATABASE, table_schema: schema, table_name: table, column_name: column.as_str(),
                    ordinal_position: number);
            }
        }
        "constraint_column_usage" => {
            for (column, _) in &class.columns {
                row!(rows, constraint_catalog: DATABASE, constraint_schema: schema, constraint_name: name,
                    table_catalog: DATABASE, table_schema: schema, table_name: table, column_name: column.as_str());
            }
        }
        _ => {}
    }
}

/// Returns "extended" or "plain".
fn storage(ty: &WireType) -> &'static str {
    if type_length(ty) == -1 { "x" } else { "p" }
}

fn collation(ty: &WireType) -> i64 {
    if matches!(
        *ty,
        WireType::TEXT | WireType::VARCHAR | WireType::BPCHAR | WireType::NAME
    ) {
        DEFAULT_COLLATION
    } else {
        0
    }
}
