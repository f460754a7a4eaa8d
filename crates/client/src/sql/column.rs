//! The columns of a result, and the conversion of their values to JSON.

use serde_json::value::{RawValue, to_raw_value};

/// A column of a result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    /// Its name, which need not be unique.
    pub name: String,
    /// The object id of its type in PostgreSQL.
    pub type_oid: u32,
}

impl Column {
    /// Returns PostgreSQL's name of the type, or `other` for a type that this client does not know.
    pub fn type_name(&self) -> &'static str {
        match self.type_oid {
            16 => "boolean",
            17 => "bytea",
            18 | 19 | 25 | 1042 | 1043 => "text",
            20 => "bigint",
            21 => "smallint",
            23 => "integer",
            114 => "json",
            700 => "real",
            701 => "double precision",
            1082 => "date",
            1083 => "time",
            1114 => "timestamp",
            1184 => "timestamptz",
            1186 => "interval",
            1700 => "numeric",
            2950 => "uuid",
            3802 => "jsonb",
            _ => "other",
        }
    }

    /// Returns true if the values are numbers.
    pub fn is_number(&self) -> bool {
        matches!(
            self.type_name(),
            "smallint" | "integer" | "bigint" | "real" | "double precision" | "numeric"
        )
    }

    /// Converts a value of this column to JSON on one line. Numbers keep all their digits, and JSON
    /// is embedded. Anything else but a boolean, including `NaN`, is a string.
    pub fn to_json(&self, value: Option<&str>) -> Box<RawValue> {
        let embedded = match (self.type_name(), value) {
            ("boolean", Some("t")) => Some("true".to_owned()),
            ("boolean", Some("f")) => Some("false".to_owned()),
            // Valid JSON has line breaks only between its tokens.
            ("json" | "jsonb", Some(text)) => Some(text.replace(['\n', '\r'], " ")),
            (_, Some(text)) if self.is_number() => Some(text.to_owned()),
            _ => None,
        };
        match embedded.map(RawValue::from_string) {
            Some(Ok(json)) => json,
            Some(Err(_)) | None => to_raw_value(&value).expect("a string or null is valid JSON"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_become_json_of_their_type() {
        for (type_oid, value, expected) in [
            (16, Some("f"), "false"),
            (20, Some("9223372036854775807"), "9223372036854775807"),
            (1700, Some("1.10"), "1.10"),
            (701, Some("NaN"), r#""NaN""#),
            (25, Some("1"), r#""1""#),
            (25, Some(""), r#""""#),
            (25, None, "null"),
            (114, Some("{\n\"a\":1e999}"), r#"{ "a":1e999}"#),
        ] {
            let column = Column {
                name: String::new(),
                type_oid,
            };
            assert_eq!(column.to_json(value).get(), expected);
        }
    }
}
