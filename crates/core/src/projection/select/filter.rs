//! Conditions that are validated against a schema.

use std::ops::Range;

use bytes::BufMut;

use super::{
    CONDITIONS_MAX, Condition, Operand, Operator, Rejection, VALUES_BYTES_MAX, VALUES_MAX,
};
use crate::projection::schema::index_key::{self, AFTER_ALL, NULL, TEXT_BYTES_MAX};
use crate::projection::schema::{ColumnType, PARTITION, StateValues, Value, shortened};
use crate::projection::{Partition, Schema};

/// Something by which states are filtered or sorted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Partition,
    /// The declared column with this number.
    Column(usize),
}

impl Field {
    /// Finds a field by its name. `part` is the part of the request that names it.
    pub(super) fn named(
        schema: &Schema,
        name: &str,
        part: &'static str,
    ) -> Result<Field, Rejection> {
        if name == PARTITION {
            return Ok(Field::Partition);
        }
        let columns = schema.columns();
        if let Some(number) = columns.iter().position(|column| column.name == name) {
            return Ok(Field::Column(number));
        }
        let mut known = vec![PARTITION];
        known.extend(columns.iter().map(|column| column.name.as_str()));
        let message = format!(
            "the projection has no column {:?}; it has {}",
            shortened(name),
            known.join(", ")
        );
        Err(Rejection::invalid(part, message))
    }

    pub(super) fn column(self) -> Option<usize> {
        match self {
            Field::Partition => None,
            Field::Column(number) => Some(number),
        }
    }

    pub(super) fn value(self, partition: &Partition, state: &StateValues<'_>) -> Value {
        match self {
            Field::Partition => Value::Text(partition.as_str().to_owned()),
            Field::Column(number) => state.get(number),
        }
    }

    /// Appends bytes that identify the values of this field, whatever its name and number are.
    pub(super) fn identify(self, schema: &Schema, out: &mut Vec<u8>) {
        if let Field::Column(number) = self {
            let column = &schema.columns()[number];
            out.put_slice(column.column_type.name().as_bytes());
            out.put_slice(column.pointer.as_bytes());
        }
        out.push(AFTER_ALL);
    }

    /// Returns the keys that start with this value. It has those of other values only if it is cut.
    pub(super) fn keys_of(self, value: &Value) -> Range<Vec<u8>> {
        match (self, value) {
            // A partition is the whole key of its view, as it is.
            (Field::Partition, Value::Text(name)) => {
                name.as_bytes().to_vec()..[name.as_bytes(), &[0]].concat()
            }
            (Field::Partition, _) => vec![AFTER_ALL]..vec![AFTER_ALL],
            (Field::Column(_), _) => {
                let mut start = Vec::new();
                index_key::put_value(&mut start, value, TEXT_BYTES_MAX);
                let end = [&start[..], &[AFTER_ALL]].concat();
                start..end
            }
        }
    }

    /// Returns a range with the keys of all texts that have this prefix.
    fn keys_with_prefix(self, prefix: &str) -> Range<Vec<u8>> {
        let mut start = Vec::new();
        match self {
            Field::Partition => start.put_slice(prefix.as_bytes()),
            Field::Column(_) => index_key::put_text_start(&mut start, prefix, TEXT_BYTES_MAX),
        }
        // The mark of a cut text is the first of these bytes, too.
        let end = [&start[..], &[AFTER_ALL, AFTER_ALL]].concat();
        start..end
    }
}

/// A validated condition.
#[derive(Clone, Debug)]
pub(super) struct Filter {
    pub(super) field: Field,
    operator: Operator,
    /// Sorted and distinct. All are of the field's type, except the one NULL of [`Operator::IsNull`].
    values: Vec<Value>,
}

impl Filter {
    /// Validates all conditions of a request.
    pub(super) fn all(schema: &Schema, conditions: &[Condition]) -> Result<Vec<Filter>, Rejection> {
        let operands = conditions.iter().flat_map(|condition| &condition.operands);
        let bytes = operands.clone().map(|operand| match operand {
            Operand::Typed(Value::Text(text)) | Operand::Literal(text) => text.len(),
            Operand::Typed(_) => 0,
        });
        if conditions.len() > CONDITIONS_MAX
            || operands.count() > VALUES_MAX
            || bytes.sum::<usize>() > VALUES_BYTES_MAX
        {
            let message = format!(
                "a select may have at most {CONDITIONS_MAX} conditions, with {VALUES_MAX} values \
                 and {} KiB in total",
                VALUES_BYTES_MAX >> 10
            );
            return Err(Rejection::invalid("conditions", message));
        }
        conditions
            .iter()
            .map(|condition| Filter::new(schema, condition))
            .collect()
    }

    fn new(schema: &Schema, condition: &Condition) -> Result<Filter, Rejection> {
        let field = Field::named(schema, &condition.column, "conditions")?;
        let operator = condition.operator;
        let column_type = match field {
            Field::Partition => ColumnType::Text,
            Field::Column(number) => schema.columns()[number].column_type,
        };
        let invalid =
            |why: String| Rejection::invalid("conditions", format!("{}: {why}", condition.column));

        // Check that the operator suits the column and the number of operands.
        let expected_count = match operator {
            Operator::IsNull | Operator::IsNotNull => 0,
            Operator::In => condition.operands.len(),
            _ => 1,
        };
        if condition.operands.len() != expected_count {
            let count = condition.operands.len();
            return Err(invalid(format!(
                "the operator takes {expected_count} values, not {count}"
            )));
        }
        if operator == Operator::Prefix && column_type != ColumnType::Text {
            return Err(invalid("only a text column has prefixes".to_owned()));
        }

        let mut values = Vec::with_capacity(condition.operands.len());
        for operand in &condition.operands {
            values.push(typed(operand, column_type).map_err(invalid)?);
        }
        if operator == Operator::IsNull {
            values.push(Value::Null);
        }
        values.sort_by(Value::compare);
        values.dedup();
        Ok(Filter {
            field,
            operator,
            values,
        })
    }

    /// True if a value of the field satisfies the condition.
    pub(super) fn accepts(&self, value: &Value) -> bool {
        if *value == Value::Null {
            return self.operator == Operator::IsNull;
        }
        let ordering = || value.compare(&self.values[0]);
        match self.operator {
            Operator::Equal | Operator::In => self
                .values
                .binary_search_by(|listed| listed.compare(value))
                .is_ok(),
            Operator::NotEqual => ordering().is_ne(),
            Operator::Less => ordering().is_lt(),
            Operator::LessOrEqual => ordering().is_le(),
            Operator::Greater => ordering().is_gt(),
            Operator::GreaterOrEqual => ordering().is_ge(),
            Operator::Prefix => {
                matches!(value, Value::Text(text) if text.starts_with(self.prefix()))
            }
            Operator::IsNull => false,
            Operator::IsNotNull => true,
        }
    }

    fn prefix(&self) -> &str {
        match &self.values[..] {
            [Value::Text(prefix)] => prefix,
            _ => panic!("a prefix is validated as one text"),
        }
    }

    /// Returns all values that satisfy the condition, if it lists them.
    pub(super) fn listed_values(&self) -> Option<&[Value]> {
        match self.operator {
            Operator::Equal | Operator::In | Operator::IsNull => Some(&self.values),
            _ => None,
        }
    }

    /// True if the condition is a bound or a prefix, which is expected to exclude many states.
    pub(super) fn is_range(&self) -> bool {
        self.listed_values().is_none()
            && !matches!(self.operator, Operator::NotEqual | Operator::IsNotNull)
    }

    /// Returns a range with the keys of all values that satisfy the condition. It may have others.
    pub(super) fn covering_range(&self) -> Range<Vec<u8>> {
        let first = Vec::new();
        let end_of_values = match self.field {
            Field::Partition => vec![AFTER_ALL],
            Field::Column(_) => vec![NULL],
        };
        let bound = || self.field.keys_of(&self.values[0]);

        // Texts on both sides of a bound can have its key, if that is cut.
        let is_cut = |keys: &Range<Vec<u8>>| index_key::is_cut(&keys.start);
        match self.operator {
            Operator::Less if !is_cut(&bound()) => first..bound().start,
            Operator::Less | Operator::LessOrEqual => first..bound().end,
            Operator::Greater if !is_cut(&bound()) => bound().end..end_of_values,
            Operator::Greater | Operator::GreaterOrEqual => bound().start..end_of_values,
            Operator::Prefix => self.field.keys_with_prefix(self.prefix()),
            Operator::Equal | Operator::In | Operator::NotEqual | Operator::IsNotNull => {
                first..end_of_values
            }
            Operator::IsNull => end_of_values..vec![AFTER_ALL],
        }
    }

    /// Appends bytes that identify the condition.
    pub(super) fn identify(&self, schema: &Schema, out: &mut Vec<u8>) {
        self.field.identify(schema, out);
        out.push(self.operator as u8);
        for value in &self.values {
            index_key::put_value(out, value, usize::MAX);
        }
        out.push(AFTER_ALL);
    }
}

/// Converts an operand to a value of a column's type.
fn typed(operand: &Operand, column_type: ColumnType) -> Result<Value, String> {
    let type_name = column_type.name();
    match operand {
        Operand::Literal(literal) => column_type
            .parse_literal(literal)
            .ok_or_else(|| format!("{:?} is not a valid {type_name}", shortened(literal))),
        Operand::Typed(value) if value.column_type() != Some(column_type) => {
            Err(format!("a value must be of the type {type_name}"))
        }
        Operand::Typed(Value::Double(number)) => {
            Value::double(*number).ok_or_else(|| "a value must be finite".to_owned())
        }
        Operand::Typed(value) => Ok(value.clone()),
    }
}
