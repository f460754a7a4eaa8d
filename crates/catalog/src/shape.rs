//! Infers the structure of events from their data.
//!
//! # Invariants
//! - [`Inference::schema`] accepts the data of every event that was added and could be parsed.
//! - An inference keeps no value. Its size is bounded: an object with too many keys becomes a map, of which only the
//!   structure of the values is kept.

use std::collections::BTreeMap;

use annals_client::Recorded;
use serde_json::{Map, Value, json};

use crate::Seen;

/// An object with more distinct keys, or with a longer one, is a map.
const KEYS_MAX: usize = 100;
const KEY_BYTES_MAX: usize = 128;
/// With this many fields in total, any further key turns its object into a map.
const FIELDS_MAX: usize = 2_500;
/// The content of arrays and objects at this depth is not examined.
const DEPTH_MAX: usize = 16;

/// The JSON types. A [`Shape`] has one bit for each.
const TYPES: [&str; 7] = [
    "object", "array", "string", "integer", "number", "boolean", "null",
];
const INTEGER: u8 = 1 << 3;
const NUMBER: u8 = 1 << 4;

/// The structure of the data of some events.
#[derive(Debug, Default)]
pub struct Inference {
    root: Shape,
    /// The number of fields of all objects in `root`.
    fields: usize,
    unparsed: u64,
}

/// A place in the data of events.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// Its JSON pointer, with `*` for the elements of an array and for the values of a map.
    pub pointer: String,
    /// The JSON types of its values.
    pub types: Vec<&'static str>,
    /// The fraction of the enclosing objects that have it, above 0 and at most 1.
    pub presence: f64,
    /// The first event that has it.
    pub first: Seen,
    /// The last event that has it.
    pub last: Seen,
}

/// The values that were found at one place.
#[derive(Debug, Default)]
struct Shape {
    values: u64,
    types: u8,
    /// The first and the last event with a value.
    range: Option<(Seen, Seen)>,
    elements: Option<Box<Shape>>,
    /// The number of values that are objects.
    objects: u64,
    members: Members,
}

#[derive(Debug)]
enum Members {
    Fields(BTreeMap<String, Shape>),
    Map(Box<Shape>),
}

impl Default for Members {
    fn default() -> Self {
        Members::Fields(BTreeMap::new())
    }
}

impl Field {
    /// Returns [`Field::presence`] from 1 to 100. It is 100 only if the field is never missing.
    pub fn percent(&self) -> u32 {
        if self.presence >= 1.0 {
            return 100;
        }
        ((100.0 * self.presence).round() as u32).clamp(1, 99)
    }
}

impl Inference {
    /// Adds the data of an event.
    pub fn add(&mut self, event: &Recorded) {
        let seen = Seen {
            position: event.position,
            created: event.created,
        };
        match annals_json::tree(&event.data) {
            Ok(value) if event.is_json() => self.add_value(&value, seen),
            Ok(_) | Err(_) => self.skip(),
        }
    }

    fn add_value(&mut self, value: &Value, seen: Seen) {
        self.root.add(value, seen, 0, &mut self.fields);
    }

    pub(crate) fn skip(&mut self) {
        self.unparsed += 1;
    }

    /// Returns the number of events whose data was examined.
    pub fn parsed(&self) -> u64 {
        self.root.values
    }

    /// Returns the number of events whose data is not JSON, or is too large or too deep.
    pub fn unparsed(&self) -> u64 {
        self.unparsed
    }

    /// Returns all places below the root, each before those inside it.
    pub fn fields(&self) -> Vec<Field> {
        let mut fields = Vec::new();
        self.root.list_inner("", &mut fields);
        fields
    }

    /// Returns a JSON Schema without `$schema`. A field is required if every object has it, and further fields are
    /// allowed.
    pub fn schema(&self) -> Map<String, Value> {
        self.root.schema()
    }
}

fn type_bit(value: &Value) -> u8 {
    let index = match value {
        Value::Object(_) => 0,
        Value::Array(_) => 1,
        Value::String(_) => 2,
        Value::Number(number) if !number.is_f64() => 3,
        Value::Number(_) => 4,
        Value::Bool(_) => 5,
        Value::Null => 6,
    };
    1 << index
}

impl Shape {
    fn add(&mut self, value: &Value, seen: Seen, depth: usize, fields: &mut usize) {
        self.values += 1;
        self.types |= type_bit(value);
        self.extend_range((seen, seen));
        if depth == DEPTH_MAX {
            return;
        }
        match value {
            Value::Array(elements) => {
                for element in elements {
                    self.elements
                        .get_or_insert_default()
                        .add(element, seen, depth + 1, fields);
                }
            }
            Value::Object(members) => {
                self.objects += 1;
                for (key, member) in members {
                    self.member(key, fields)
                        .add(member, seen, depth + 1, fields);
                }
            }
            Value::String(_) | Value::Number(_) | Value::Bool(_) | Value::Null => {}
        }
    }

    fn extend_range(&mut self, (first, last): (Seen, Seen)) {
        let (own_first, own_last) = self.range.unwrap_or((first, last));
        self.range = Some((own_first.min(first), own_last.max(last)));
    }

    /// Returns the shape for the values under a key. `fields` counts those of the whole inference.
    fn member(&mut self, key: &str, fields: &mut usize) -> &mut Shape {
        if let Members::Fields(known) = &self.members
            && !known.contains_key(key)
        {
            if known.len() < KEYS_MAX && key.len() <= KEY_BYTES_MAX && *fields < FIELDS_MAX {
                *fields += 1;
            } else {
                *fields -= self.count_fields();
                self.map_values();
                *fields += self.count_fields();
            }
        }
        match &mut self.members {
            Members::Fields(known) => known.entry(key.to_owned()).or_default(),
            Members::Map(values) => values,
        }
    }

    /// Turns the objects here into maps, and returns the shape of their values.
    fn map_values(&mut self) -> &mut Shape {
        if let Members::Fields(known) = &mut self.members {
            let mut values = Shape::default();
            for field in std::mem::take(known).into_values() {
                values.merge(field);
            }
            self.members = Members::Map(Box::new(values));
        }
        let Members::Map(values) = &mut self.members else {
            unreachable!("it has just become a map");
        };
        values
    }

    /// Adds the values of another shape at the same depth.
    fn merge(&mut self, other: Shape) {
        self.values += other.values;
        self.types |= other.types;
        self.objects += other.objects;
        if let Some(range) = other.range {
            self.extend_range(range);
        }
        if let Some(elements) = other.elements {
            self.elements.get_or_insert_default().merge(*elements);
        }
        match other.members {
            Members::Map(values) => self.map_values().merge(*values),
            Members::Fields(known) => {
                for (key, field) in known {
                    match &mut self.members {
                        Members::Fields(own) if own.len() < KEYS_MAX || own.contains_key(&key) => {
                            own.entry(key).or_default().merge(field);
                        }
                        Members::Fields(_) | Members::Map(_) => self.map_values().merge(field),
                    }
                }
            }
        }
    }

    fn count_fields(&self) -> usize {
        let in_members = match &self.members {
            Members::Fields(known) => {
                known.len() + known.values().map(Shape::count_fields).sum::<usize>()
            }
            Members::Map(values) => values.count_fields(),
        };
        in_members + self.elements.as_deref().map_or(0, Shape::count_fields)
    }

    fn type_names(&self) -> Vec<&'static str> {
        // Every integer is a number.
        let bits = if self.types & NUMBER == 0 {
            self.types
        } else {
            self.types & !INTEGER
        };
        let indexes = (0..TYPES.len()).filter(|index| bits & (1 << index) != 0);
        indexes.map(|index| TYPES[index]).collect()
    }

    fn list(&self, pointer: String, presence: f64, fields: &mut Vec<Field>) {
        let Some((first, last)) = self.range else {
            return;
        };
        fields.push(Field {
            pointer: pointer.clone(),
            types: self.type_names(),
            presence,
            first,
            last,
        });
        self.list_inner(&pointer, fields);
    }

    fn list_inner(&self, pointer: &str, fields: &mut Vec<Field>) {
        match &self.members {
            Members::Fields(known) => {
                for (key, field) in known {
                    let segment = key.replace('~', "~0").replace('/', "~1");
                    let presence = field.values as f64 / self.objects as f64;
                    field.list(format!("{pointer}/{segment}"), presence, fields);
                }
            }
            Members::Map(values) => values.list(format!("{pointer}/*"), 1.0, fields),
        }
        if let Some(elements) = &self.elements {
            elements.list(format!("{pointer}/*"), 1.0, fields);
        }
    }

    fn schema(&self) -> Map<String, Value> {
        let mut schema = Map::new();
        let mut set = |keyword: &str, value: Value| schema.insert(keyword.to_owned(), value);
        match self.type_names()[..] {
            [] => None,
            [only] => set("type", json!(only)),
            ref several => set("type", json!(several)),
        };
        if let Some(elements) = &self.elements {
            set("items", elements.schema().into());
        }
        match &self.members {
            Members::Map(values) => {
                set("additionalProperties", values.schema().into());
            }
            Members::Fields(known) if known.is_empty() => {}
            Members::Fields(known) => {
                let mut properties = Map::new();
                let mut required = Vec::new();
                for (key, field) in known {
                    properties.insert(key.clone(), field.schema().into());
                    if field.values == self.objects {
                        required.push(key.as_str());
                    }
                }
                set("properties", properties.into());
                if !required.is_empty() {
                    set("required", required.into());
                }
            }
        }
        schema
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use annals_schemas::Validator;

    use super::*;

    /// Adds the values at the positions 1, 2 and so on, and checks the invariants.
    fn infer(values: &[Value]) -> Inference {
        let mut inference = Inference::default();
        for (position, value) in (1..).zip(values) {
            let created = SystemTime::UNIX_EPOCH;
            inference.add_value(value, Seen { position, created });
        }
        assert_eq!(inference.fields, inference.root.count_fields());
        assert!(inference.fields <= FIELDS_MAX);

        let schema = Value::from(inference.schema());
        let validator = Validator::new(&schema).expect("a valid schema");
        for value in values {
            assert_eq!(
                validator.validate(true, value.to_string().as_bytes()),
                Ok(()),
                "{schema}"
            );
        }
        inference
    }

    fn described(inference: &Inference) -> Vec<String> {
        let describe = |field: Field| {
            let Field {
                pointer,
                presence,
                first,
                last,
                ..
            } = field;
            let types = field.types.join("|");
            format!(
                "{pointer} {types} {presence} {}..{}",
                first.position, last.position
            )
        };
        inference.fields().into_iter().map(describe).collect()
    }

    #[test]
    fn a_renamed_field_appears_under_both_names_with_their_ranges() {
        let inference = infer(&[
            json!({"total": 1, "lines": []}),
            json!({"total": 1.5, "lines": [{"a/b": "x"}, {}]}),
            json!({"cents": 150, "lines": null}),
            json!({"cents": 200, "lines": []}),
        ]);
        let expected = [
            "/cents integer 0.5 3..4",
            "/lines array|null 1 1..4",
            "/lines/* object 1 2..2",
            "/lines/*/a~1b string 0.5 2..2",
            "/total number 0.5 1..2",
        ];
        assert_eq!(described(&inference), expected);
        assert_eq!(inference.schema()["required"], json!(["lines"]));
    }

    #[test]
    fn an_object_with_many_keys_or_a_long_one_is_a_map() {
        let by_key = |key: String| json!({"seats": {key: {"row": 1}}});
        let many: Vec<Value> = (0..=KEYS_MAX)
            .map(|number| by_key(number.to_string()))
            .collect();
        let expected = [
            "/seats object 1 1..101",
            "/seats/* object 1 1..101",
            "/seats/*/row integer 1 1..101",
        ];
        assert_eq!(described(&infer(&many)), expected);
        assert_eq!(infer(&many[..KEYS_MAX]).fields().len(), 1 + 2 * KEYS_MAX);
        assert_eq!(
            infer(&[by_key("k".repeat(KEY_BYTES_MAX + 1))]).fields()[1].pointer,
            "/seats/*"
        );
    }

    #[test]
    fn the_schema_accepts_values_of_any_mixture_and_depth() {
        let mut values = vec![json!(null), json!(1e30), json!("a"), json!([]), json!({})];
        let mut deep = json!(1);
        for number in 0..120 {
            deep = if number % 2 == 0 {
                json!([deep])
            } else {
                json!({"a": deep})
            };
            let inner = (0..60).map(|key| (format!("{number}-{key}"), values[key % 5].clone()));
            values.push(json!({number.to_string(): Map::from_iter(inner)}));
        }
        values.push(deep);
        infer(&values);
    }
}
