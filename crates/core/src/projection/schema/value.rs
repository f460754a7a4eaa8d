//! The values of columns, and the rules by which they are read from a state.
//!
//! Reading never fails. A value that is missing, or is not of the column's type, is NULL.

use std::cmp::Ordering;

use super::Column;
use crate::projection::inline::values_at;
use crate::rfc3339;

/// The maximum size of the strings and the state in one row, in bytes.
/// Limit (columns): RESOURCE_EXHAUSTED.
pub const ROW_BYTES_MAX: usize = 16 * 1024 * 1024;

/// A double represents every integer below this, 2^53.
const EXACT_INTEGERS: f64 = 9_007_199_254_740_992.0;

/// The type of a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnType {
    /// A JSON string.
    Text,
    /// A JSON number that is an integer of 64 bits.
    Bigint,
    /// A JSON number that is finite as a double.
    Double,
    /// `true` or `false`.
    Boolean,
    /// A JSON string with a time in RFC 3339.
    Timestamptz,
}

/// The value of a column in one state.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// The state has no value of the column's type.
    Null,
    /// A string, which sorts by its bytes.
    Text(String),
    /// An integer.
    Bigint(i64),
    /// A finite number, and never negative zero. [`Value::double`] ensures both.
    Double(f64),
    /// `false` sorts before `true`.
    Boolean(bool),
    /// Microseconds since 1970-01-01T00:00:00Z.
    Timestamptz(i64),
}

impl ColumnType {
    const ALL: [ColumnType; 5] = [
        ColumnType::Text,
        ColumnType::Bigint,
        ColumnType::Double,
        ColumnType::Boolean,
        ColumnType::Timestamptz,
    ];

    /// Returns the name by which a projection declares it.
    pub fn name(self) -> &'static str {
        match self {
            ColumnType::Text => "text",
            ColumnType::Bigint => "bigint",
            ColumnType::Double => "double",
            ColumnType::Boolean => "boolean",
            ColumnType::Timestamptz => "timestamptz",
        }
    }

    pub(super) fn named(name: &str) -> Option<ColumnType> {
        ColumnType::ALL
            .into_iter()
            .find(|column_type| column_type.name() == name)
    }

    /// Parses a value as a person writes it: without quotes, and a time also as a date.
    pub fn parse_literal(self, literal: &str) -> Option<Value> {
        match self {
            ColumnType::Text => Some(Value::Text(literal.to_owned())),
            ColumnType::Bigint => bigint(literal),
            ColumnType::Double => Value::double(literal.parse().ok()?),
            ColumnType::Boolean => literal.parse().ok().map(Value::Boolean),
            ColumnType::Timestamptz => {
                timestamptz(literal).or_else(|| timestamptz(&format!("{literal}T00:00:00Z")))
            }
        }
    }

    /// Converts one valid JSON value.
    fn parse_json(self, json: &str) -> Option<Value> {
        match self {
            // A string with half a surrogate pair is not text.
            ColumnType::Text => annals_json::from_str(json).ok().map(Value::Text),
            ColumnType::Timestamptz => timestamptz(&annals_json::from_str::<String>(json).ok()?),
            // JSON writes these as people do.
            ColumnType::Bigint | ColumnType::Double | ColumnType::Boolean => {
                self.parse_literal(json)
            }
        }
    }
}

/// Accepts `3.0` and `1.2e3` too, as long as a double has them exactly.
fn bigint(text: &str) -> Option<Value> {
    if let Ok(integer) = text.parse() {
        return Some(Value::Bigint(integer));
    }
    let number: f64 = text.parse().ok()?;
    if number.fract() != 0.0 || number.abs() >= EXACT_INTEGERS {
        return None;
    }
    Some(Value::Bigint(number as i64))
}

fn timestamptz(text: &str) -> Option<Value> {
    let ticks = rfc3339::parse_ticks(text)?;
    Some(Value::Timestamptz(ticks.div_euclid(10)))
}

impl Value {
    /// Returns the value of a finite number.
    pub fn double(number: f64) -> Option<Value> {
        if !number.is_finite() {
            return None;
        }
        // The addition turns negative zero into zero, so that equal numbers have equal keys.
        Some(Value::Double(number + 0.0))
    }

    /// Returns its type, or `None` for NULL.
    pub fn column_type(&self) -> Option<ColumnType> {
        match self {
            Value::Null => None,
            Value::Text(_) => Some(ColumnType::Text),
            Value::Bigint(_) => Some(ColumnType::Bigint),
            Value::Double(_) => Some(ColumnType::Double),
            Value::Boolean(_) => Some(ColumnType::Boolean),
            Value::Timestamptz(_) => Some(ColumnType::Timestamptz),
        }
    }

    /// Compares two values of one column. NULL is greater than all others.
    ///
    /// # Panics
    /// If they have different types.
    pub fn compare(&self, other: &Value) -> Ordering {
        match (self, other) {
            (Value::Null, Value::Null) => Ordering::Equal,
            (Value::Null, _) => Ordering::Greater,
            (_, Value::Null) => Ordering::Less,
            (Value::Text(left), Value::Text(right)) => left.cmp(right),
            (Value::Bigint(left), Value::Bigint(right))
            | (Value::Timestamptz(left), Value::Timestamptz(right)) => left.cmp(right),
            (Value::Double(left), Value::Double(right)) => left.total_cmp(right),
            (Value::Boolean(left), Value::Boolean(right)) => left.cmp(right),
            _ => panic!("the values of a column have one type"),
        }
    }
}

/// Reads some columns of a schema from states, with one scan of each state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ColumnReader {
    /// The segments of their pointers, sorted and distinct.
    paths: Vec<Vec<String>>,
    /// By the number of a column: its type and the place of its path, if it is read.
    columns: Vec<Option<(ColumnType, usize)>>,
}

/// The columns that a [`ColumnReader`] has found in one state.
pub struct StateValues<'a> {
    reader: &'a ColumnReader,
    /// The JSON at each path.
    found: Vec<Option<&'a str>>,
}

/// A row would exceed [`ROW_BYTES_MAX`]. Several columns can have the same long string.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("A row exceeds {} MiB. Request fewer columns, or omit the state.", ROW_BYTES_MAX >> 20)]
pub struct RowTooLarge;

impl ColumnReader {
    /// Returns a reader for the columns with the `wanted` numbers.
    pub fn new(columns: &[Column], wanted: impl IntoIterator<Item = usize>) -> ColumnReader {
        let wanted: Vec<(usize, Vec<String>)> = wanted
            .into_iter()
            .map(|number| (number, segments(&columns[number].pointer)))
            .collect();
        let mut paths: Vec<Vec<String>> = wanted.iter().map(|(_, path)| path.clone()).collect();
        paths.sort_unstable();
        paths.dedup();

        let mut places = vec![None; columns.len()];
        for (number, path) in wanted {
            let place = paths.binary_search(&path).expect("all paths were added");
            places[number] = Some((columns[number].column_type, place));
        }
        ColumnReader {
            paths,
            columns: places,
        }
    }

    /// Scans a state. It is not looked at if no column is wanted.
    pub fn read<'a>(&'a self, state: &'a [u8]) -> StateValues<'a> {
        let paths: Vec<&[String]> = self.paths.iter().map(Vec::as_slice).collect();
        StateValues {
            reader: self,
            found: values_at(state, &paths),
        }
    }
}

fn segments(pointer: &str) -> Vec<String> {
    let escaped = pointer.split('/').skip(1);
    escaped
        .map(|segment| segment.replace("~1", "/").replace("~0", "~"))
        .collect()
}

impl StateValues<'_> {
    /// Returns the value of the column with this number.
    ///
    /// # Panics
    /// If the reader was not made for that column.
    pub fn get(&self, number: usize) -> Value {
        let (column_type, place) = self.reader.columns[number].expect("the column was read");
        let value = self.found[place].and_then(|json| column_type.parse_json(json));
        value.unwrap_or(Value::Null)
    }

    /// Returns the values of these columns, for a row that has `other_bytes` besides them.
    ///
    /// # Errors
    /// [`RowTooLarge`].
    pub fn row(&self, numbers: &[usize], other_bytes: usize) -> Result<Vec<Value>, RowTooLarge> {
        let mut bytes = other_bytes;
        let mut values = Vec::with_capacity(numbers.len());
        for number in numbers {
            let value = self.get(*number);
            if let Value::Text(text) = &value {
                bytes += text.len();
            }
            if bytes > ROW_BYTES_MAX {
                return Err(RowTooLarge);
            }
            values.push(value);
        }
        Ok(values)
    }
}

#[cfg(test)]
mod tests {
    use super::ColumnType::{Bigint, Boolean, Double, Text, Timestamptz};
    use super::*;

    fn column(column_type: ColumnType, pointer: &str) -> Column {
        Column {
            name: "a".to_owned(),
            column_type,
            pointer: pointer.to_owned(),
        }
    }

    fn read(column_type: ColumnType, pointer: &str, state: &str) -> Value {
        let reader = ColumnReader::new(&[column(column_type, pointer)], [0]);
        reader.read(state.as_bytes()).get(0)
    }

    /// Replicas must agree on these. A change needs a new cluster version.
    #[test]
    fn values_are_read_by_fixed_rules() {
        let noon = 1_709_208_000_000_000;
        for (column_type, json, expected) in [
            (Text, r#""a\u0000\"""#, Value::Text("a\0\"".to_owned())),
            (Text, r#""\ud800""#, Value::Null),
            (Text, "7", Value::Null),
            (Bigint, "-9223372036854775808", Value::Bigint(i64::MIN)),
            (Bigint, "9223372036854775808", Value::Null),
            (Bigint, "3.0", Value::Bigint(3)),
            (Bigint, "1.2e3", Value::Bigint(1_200)),
            (Bigint, "9007199254740993.0", Value::Null),
            (Bigint, "1.5", Value::Null),
            (Bigint, "1e999", Value::Null),
            (Bigint, r#""7""#, Value::Null),
            (Double, "7", Value::Double(7.0)),
            (Double, "1e999", Value::Null),
            (Double, "null\t", Value::Null),
            (Boolean, "true", Value::Boolean(true)),
            (Boolean, r#""true""#, Value::Null),
            (Boolean, "1", Value::Null),
            (
                Timestamptz,
                r#""2024-02-29T13:00:00+01:00""#,
                Value::Timestamptz(noon),
            ),
            (
                Timestamptz,
                r#""2024-02-29 12:00:00.0000019Z""#,
                Value::Timestamptz(noon + 1),
            ),
            (
                Timestamptz,
                r#""1969-12-31T23:59:59.9999999Z""#,
                Value::Timestamptz(-1),
            ),
            (
                Timestamptz,
                r#""0001-01-01T00:00:00Z""#,
                Value::Timestamptz(-62_135_596_800_000_000),
            ),
            (Timestamptz, r#""1900-02-29T00:00:00Z""#, Value::Null),
            (Timestamptz, r#""2024-02-29T12:00:00""#, Value::Null),
            (Timestamptz, r#""2024-02-29""#, Value::Null),
            (Timestamptz, "1709208000", Value::Null),
        ] {
            let state = format!(r#"{{"a":{json}}}"#);
            assert_eq!(read(column_type, "/a", &state), expected, "{json}");
        }
        let zero = read(Double, "", "-0.0");
        assert!(zero.compare(&Value::Double(0.0)).is_eq());
    }

    #[test]
    fn pointers_lead_into_objects_and_lists() {
        let state = r#"{"a/b":[1,{"~":2}]}"#;
        assert_eq!(read(Bigint, "/a~1b/1/~0", state), Value::Bigint(2));
        assert_eq!(read(Bigint, "/a~1b", state), Value::Null);
        assert_eq!(read(Bigint, "/none", state), Value::Null);
        assert_eq!(read(Bigint, "/a", "{"), Value::Null);
    }

    #[test]
    fn a_literal_is_written_without_quotes() {
        let midnight = Value::Timestamptz(86_400_000_000);
        assert_eq!(Timestamptz.parse_literal("1970-01-02"), Some(midnight));
        assert_eq!(Bigint.parse_literal("-15"), Some(Value::Bigint(-15)));
        for column_type in [Bigint, Double, Boolean, Timestamptz] {
            for literal in ["", "NaN", "inf", "soon"] {
                assert_eq!(column_type.parse_literal(literal), None, "{literal}");
            }
        }
    }

    #[test]
    fn repeated_columns_cannot_make_a_row_of_any_size() {
        let reader = ColumnReader::new(&[column(Text, "")], [0]);
        let values = reader.read(br#""ab""#);
        assert!(values.row(&[0, 0], ROW_BYTES_MAX - 4).is_ok());
        assert_eq!(values.row(&[0, 0], ROW_BYTES_MAX - 3), Err(RowTooLarge));
    }
}
