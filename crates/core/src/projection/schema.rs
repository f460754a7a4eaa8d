//! The columns and indexes that a projection declares for its states.
//!
//! ```json
//! { "columns": { "status": "text", "gate": ["text", "/departure/gate"] },
//!   "indexes": [["status", "gate"]] }
//! ```
//!
//! A column is a typed [`Value`] at a JSON pointer. Columns are not stored: they are read from the
//! state whenever they are needed. Indexes are stored ([`index_key`]).
//!
//! # Invariants
//! - Each generation has its schema in the registry. Its indexes never change.
//! - `apply` computes the index keys of inline projections. So the rules by which a value is read and
//!   encoded are part of the log's format, and a change needs a new cluster version.

pub mod index_key;
mod value;

use std::fmt;
use std::sync::Arc;

use bytes::BytesMut;
use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

pub use self::index_key::{IndexKeys, KeyChange};
pub use self::value::{ColumnReader, ColumnType, ROW_BYTES_MAX, RowTooLarge, StateValues, Value};
use crate::values::wire::{DecodeError, Input, put_bytes};

/// The maximum number of columns of a projection.
/// Limit (columns): INVALID_ARGUMENT.
pub const COLUMNS_MAX: usize = 64;
/// The maximum number of indexes of a projection.
/// Limit (columns): INVALID_ARGUMENT.
pub const INDEXES_MAX: usize = 8;
/// The maximum number of columns in an index.
/// Limit (columns): INVALID_ARGUMENT.
pub const INDEX_COLUMNS_MAX: usize = 4;
/// The maximum length of a column name in bytes, as in PostgreSQL.
pub const NAME_BYTES_MAX: usize = 63;
/// The maximum size of the columns and indexes as compact JSON, in bytes. It is stored in the registry.
/// Limit (columns): INVALID_ARGUMENT.
pub const SCHEMA_BYTES_MAX: usize = 4 * 1024;
/// The maximum size of a declaration with its whitespace, in bytes.
const DECLARATION_BYTES_MAX: usize = 4 * SCHEMA_BYTES_MAX;
/// The maximum depth of a pointer.
const LEVELS_MAX: usize = 8;

/// The column that every projection has: the name of the partition.
pub const PARTITION: &str = "partition";
/// The names of the columns that SQL adds to the declared ones.
const RESERVED_NAMES: [&str; 3] = [PARTITION, "state", "as_of"];

/// The validated columns and indexes of a projection. The default has none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Schema {
    columns: Vec<Column>,
    /// The numbers of the columns in each index.
    indexes: Vec<Vec<usize>>,
    /// Reads the columns that are in an index.
    index_reader: ColumnReader,
    /// The declaration as compact JSON.
    text: String,
}

/// A declared column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// An identifier of ASCII letters, digits and underscores.
    pub name: String,
    /// The type of its values.
    pub column_type: ColumnType,
    /// The JSON pointer (RFC 6901) to its value in a state.
    pub pointer: String,
}

/// A declaration of columns or indexes that is not valid. The message is for its author.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidSchema(String);

impl Schema {
    /// Parses the JSON of the options `columns` and `indexes`. Returns `None` if they declare nothing.
    ///
    /// ```
    /// # use annals_core::projection::Schema;
    /// let schema = Schema::declared(Some(r#"{"delay": "bigint"}"#), Some(r#"[["delay"]]"#))?;
    /// assert_eq!(schema.expect("it has a column").columns()[0].pointer, "/delay");
    /// # Ok::<(), annals_core::projection::schema::InvalidSchema>(())
    /// ```
    ///
    /// # Errors
    /// [`InvalidSchema`].
    pub fn declared(
        columns: Option<&str>,
        indexes: Option<&str>,
    ) -> Result<Option<Schema>, InvalidSchema> {
        let columns = columns.unwrap_or("{}");
        let indexes = indexes.unwrap_or("[]");
        let too_large = || {
            InvalidSchema(format!(
                "columns: with the indexes, they must not exceed {SCHEMA_BYTES_MAX} bytes as JSON"
            ))
        };
        if columns.len() + indexes.len() > DECLARATION_BYTES_MAX {
            return Err(too_large());
        }

        let columns =
            parse_columns(columns).map_err(|why| InvalidSchema(format!("columns: {why}")))?;
        let indexes = parse_indexes(indexes, &columns)
            .map_err(|why| InvalidSchema(format!("indexes: {why}")))?;
        if columns.is_empty() {
            return Ok(None);
        }

        let text = compact_json(&columns, &indexes);
        if text.len() > SCHEMA_BYTES_MAX {
            return Err(too_large());
        }
        let index_reader = ColumnReader::new(&columns, indexes.iter().flatten().copied());
        Ok(Some(Schema {
            columns,
            indexes,
            index_reader,
            text,
        }))
    }

    /// Parses the output of [`Schema::as_json`]. Returns `None` if it is not valid.
    pub fn from_json(text: &str) -> Option<Schema> {
        #[derive(Deserialize)]
        struct Parts<'a> {
            #[serde(borrow)]
            columns: &'a RawValue,
            #[serde(borrow)]
            indexes: &'a RawValue,
        }
        let parts: Parts<'_> = annals_json::from_str(text).ok()?;
        Schema::declared(Some(parts.columns.get()), Some(parts.indexes.get())).ok()?
    }

    /// Returns the schema in the JSON of a projection's definition, where it is the string `schema`.
    pub(crate) fn in_definition(definition: &[u8]) -> Option<Arc<Schema>> {
        #[derive(Deserialize)]
        struct Declaring {
            schema: Option<String>,
        }
        let declaring: Declaring = annals_json::from_slice(definition).ok()?;
        Schema::from_json(&declaring.schema?).map(Arc::new)
    }

    /// Returns the declaration as compact JSON.
    pub fn as_json(&self) -> &str {
        &self.text
    }

    /// Returns the columns in the order of their declaration. A column's *number* is its place here.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// Returns the numbers of the columns in each index.
    pub fn indexes(&self) -> &[Vec<usize>] {
        &self.indexes
    }

    /// Returns the names of the columns in an index.
    ///
    /// # Panics
    /// If there is no such index.
    pub fn index_names(&self, index: usize) -> Vec<&str> {
        let numbers = self.indexes[index].iter();
        numbers
            .map(|number| self.columns[*number].name.as_str())
            .collect()
    }

    /// Returns the keys of a state in all indexes.
    pub fn index_keys(&self, state: &[u8]) -> IndexKeys {
        let values = self.index_reader.read(state);
        let mut keys = Vec::new();
        for index in &self.indexes {
            index_key::put_key(&mut keys, index.iter().map(|number| values.get(*number)));
        }
        IndexKeys::new(keys.into()).expect("a schema is within the limits of index keys")
    }

    /// True if both schemas give every state the same index keys. The names of columns may differ.
    pub(crate) fn has_same_indexes(&self, other: &Schema) -> bool {
        self.index_layout() == other.index_layout()
    }

    fn index_layout(&self) -> Vec<Vec<(ColumnType, &str)>> {
        let mut layout = Vec::new();
        for index in &self.indexes {
            let columns = index.iter().map(|number| &self.columns[*number]);
            let sources = columns.map(|column| (column.column_type, column.pointer.as_str()));
            layout.push(sources.collect());
        }
        layout
    }

    pub(super) fn put(&self, out: &mut BytesMut) {
        put_bytes(out, self.text.as_bytes());
    }

    pub(super) fn read(input: &mut Input) -> Result<Schema, DecodeError> {
        Schema::from_json(&input.text()?).ok_or(DecodeError::Invalid("invalid schema"))
    }
}

/// The members of a JSON object, in their order and with duplicates.
struct Members(Vec<(String, serde_json::Value)>);

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Members, D::Error> {
        struct InOrder;
        impl<'de> Visitor<'de> for InOrder {
            type Value = Members;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Members, A::Error> {
                let mut members = Vec::new();
                while let Some(member) = map.next_entry()? {
                    members.push(member);
                }
                Ok(Members(members))
            }
        }
        deserializer.deserialize_map(InOrder)
    }
}

fn parse_columns(json: &str) -> Result<Vec<Column>, String> {
    let Members(members) = annals_json::from_str(json)
        .map_err(|_| r#"expected an object such as {"status": "text"}"#)?;
    if members.len() > COLUMNS_MAX {
        return Err(format!("a projection may have at most {COLUMNS_MAX}"));
    }
    let mut columns: Vec<Column> = Vec::new();
    for (name, declaration) in members {
        check_name(&name)?;
        if columns.iter().any(|earlier| earlier.name == name) {
            return Err(format!("{name} is declared twice"));
        }
        let column = parse_column(&name, &declaration).map_err(|why| format!("{name}: {why}"))?;
        columns.push(column);
    }
    Ok(columns)
}

fn check_name(name: &str) -> Result<(), String> {
    let is_word = name
        .bytes()
        .all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    let starts_well = name.starts_with(|first: char| !first.is_ascii_digit());
    if !is_word || !starts_well || name.len() > NAME_BYTES_MAX {
        return Err(format!(
            "{:?} is not a valid name: use up to {NAME_BYTES_MAX} ASCII letters, digits and \
             underscores, and do not start with a digit",
            shortened(name)
        ));
    }
    if RESERVED_NAMES.contains(&name) {
        return Err(format!(
            r#"the name {name} is reserved: choose another, as in "my_{name}": ["text", "/{name}"]"#
        ));
    }
    Ok(())
}

/// Returns as much of a caller's string as an error message should repeat.
pub(super) fn shortened(text: &str) -> &str {
    &text[..text.floor_char_boundary(NAME_BYTES_MAX + 1)]
}

fn parse_column(name: &str, declaration: &serde_json::Value) -> Result<Column, String> {
    use serde_json::Value::String as Text;
    let pair = declaration.as_array().map(Vec::as_slice);
    let (type_name, pointer) = match (declaration, pair) {
        (Text(type_name), _) => (type_name, format!("/{name}")),
        (_, Some([Text(type_name), Text(pointer)])) => (type_name, pointer.clone()),
        _ => {
            return Err(r#"expected a type, or a type and a pointer: ["text", "/a/b"]"#.to_owned());
        }
    };
    let column_type = ColumnType::named(type_name)
        .ok_or("the type must be text, bigint, double, boolean or timestamptz")?;
    let is_pointer = pointer.is_empty() || pointer.starts_with('/');
    if !is_pointer || pointer.matches('/').count() > LEVELS_MAX {
        return Err(format!(
            "a pointer must start with / and have at most {LEVELS_MAX} levels"
        ));
    }
    Ok(Column {
        name: name.to_owned(),
        column_type,
        pointer,
    })
}

fn parse_indexes(json: &str, columns: &[Column]) -> Result<Vec<Vec<usize>>, String> {
    let declared: Vec<Vec<String>> = annals_json::from_str(json).map_err(
        |_| r#"expected lists of column names, such as [["status", "delay"], ["gate"]]"#,
    )?;
    if declared.len() > INDEXES_MAX {
        return Err(format!("a projection may have at most {INDEXES_MAX}"));
    }
    let mut indexes = Vec::new();
    for names in &declared {
        if !(1..=INDEX_COLUMNS_MAX).contains(&names.len()) {
            return Err(format!(
                "an index must have 1 to {INDEX_COLUMNS_MAX} columns"
            ));
        }
        let mut index = Vec::new();
        for name in names {
            let number = columns.iter().position(|column| column.name == *name);
            let number =
                number.ok_or_else(|| format!("{:?} is not a declared column", shortened(name)))?;
            if index.contains(&number) {
                return Err(format!("an index has the column {name} twice"));
            }
            index.push(number);
        }
        if indexes.contains(&index) {
            return Err(format!("[{}] is declared twice", names.join(", ")));
        }
        indexes.push(index);
    }
    Ok(indexes)
}

/// Returns the shortest declaration of these columns and indexes. Names need no escaping.
fn compact_json(columns: &[Column], indexes: &[Vec<usize>]) -> String {
    let mut members = Vec::new();
    for column in columns {
        let name = &column.name;
        let type_name = column.column_type.name();
        if column.pointer.strip_prefix('/') == Some(name.as_str()) {
            members.push(format!(r#""{name}":"{type_name}""#));
        } else {
            let pointer = serde_json::Value::from(column.pointer.as_str());
            members.push(format!(r#""{name}":["{type_name}",{pointer}]"#));
        }
    }
    let mut lists = Vec::new();
    for index in indexes {
        let quoted = |number: &usize| format!(r#""{}""#, columns[*number].name);
        let names: Vec<String> = index.iter().map(quoted).collect();
        lists.push(format!("[{}]", names.join(",")));
    }
    format!(
        r#"{{"columns":{{{}}},"indexes":[{}]}}"#,
        members.join(","),
        lists.join(",")
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schema(columns: &str, indexes: &str) -> Schema {
        Schema::declared(Some(columns), Some(indexes))
            .expect("valid")
            .expect("it has columns")
    }

    #[test]
    fn a_schema_keeps_the_order_of_its_columns_through_its_json() {
        let declared = schema(
            r#"{ "z": "text", "a": ["bigint", "/b/\"c"], "m": ["double", "/m"] }"#,
            r#"[["m", "z"], ["a"]]"#,
        );
        assert_eq!(
            declared.as_json(),
            r#"{"columns":{"z":"text","a":["bigint","/b/\"c"],"m":"double"},"indexes":[["m","z"],["a"]]}"#
        );
        assert_eq!(declared.indexes(), [vec![2, 0], vec![1]]);
        assert_eq!(Schema::from_json(declared.as_json()), Some(declared));
        assert_eq!(Schema::declared(Some("{}"), None), Ok(None));
    }

    #[test]
    fn a_wrong_declaration_is_rejected_with_the_reason() {
        let numbered = |count: usize, pointer: &str| {
            let column = |number| format!(r#""c{number}":["text","/{pointer}"]"#);
            let members: Vec<String> = (0..count).map(column).collect();
            format!("{{{}}}", members.join(","))
        };
        let too_many = numbered(COLUMNS_MAX + 1, "a");
        let too_long = numbered(COLUMNS_MAX, &"a".repeat(60));
        let one = r#"{"a":"text"}"#;
        for (columns, indexes, why) in [
            ("[]", "[]", "expected an object"),
            (r#"{"a":"int"}"#, "[]", "a: the type must be"),
            (r#"{"a":["text"]}"#, "[]", "a: expected a type"),
            (r#"{"a":["text","b"]}"#, "[]", "must start with /"),
            (r#"{"a":["text","/////////"]}"#, "[]", "at most 8 levels"),
            (r#"{"1a":"text"}"#, "[]", "not a valid name"),
            (r#"{"":"text"}"#, "[]", "not a valid name"),
            (r#"{"state":"text"}"#, "[]", "reserved"),
            (r#"{"a":"text","a":"text"}"#, "[]", "declared twice"),
            (too_many.as_str(), "[]", "at most 64"),
            (too_long.as_str(), "[]", "4096 bytes"),
            (one, r#"["a"]"#, "expected lists"),
            (one, "[[]]", "1 to 4 columns"),
            (one, r#"[["b"]]"#, "not a declared column"),
            ("{}", r#"[["b"]]"#, "not a declared column"),
            (one, r#"[["a","a"]]"#, "column a twice"),
            (one, r#"[["a"],["a"]]"#, "declared twice"),
        ] {
            let error = Schema::declared(Some(columns), Some(indexes)).expect_err(why);
            assert!(error.to_string().contains(why), "{error}");
        }
    }

    #[test]
    fn indexes_are_the_same_if_their_types_and_pointers_are() {
        let before = schema(r#"{"a":"text","b":"text"}"#, r#"[["a"]]"#);
        let is_same = |columns, indexes| before.has_same_indexes(&schema(columns, indexes));
        assert!(is_same(r#"{"c":"bigint","a":"text"}"#, r#"[["a"]]"#));
        assert!(is_same(r#"{"renamed":["text","/a"]}"#, r#"[["renamed"]]"#));
        assert!(!is_same(r#"{"a":"bigint"}"#, r#"[["a"]]"#));
        assert!(!is_same(r#"{"a":["text","/b"]}"#, r#"[["a"]]"#));
        assert!(!is_same(r#"{"a":"text"}"#, "[]"));
    }
}
