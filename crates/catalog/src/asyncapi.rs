//! Writes the catalog as an AsyncAPI 3.0 document, with a channel for each category and a message for each type.
//!
//! The document describes the event store, which *sends* each message to its readers.

use std::collections::{BTreeMap, BTreeSet};

use annals_client::conventions::CategoryRule;
use serde_json::{Map, Value, json};

use crate::EventType;

/// Returns the document. The payload of a type is its schema in `registered`, or else the inferred one.
pub fn document(
    types: &[EventType],
    registered: &BTreeMap<String, Value>,
    rule: CategoryRule,
) -> Value {
    // One message and one schema for each type.
    let mut message_ids = Ids::default();
    let mut messages = Map::new();
    let mut schemas = Map::new();
    let mut by_category: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for event_type in types {
        let id = message_ids.next(&event_type.name);
        let pointer = format!("#/components/schemas/{id}");
        let mut message = message(event_type);
        if let Some(schema) = payload(event_type, registered.get(&event_type.name), &pointer) {
            message["payload"] = reference(&pointer);
            schemas.insert(id.clone(), schema);
        } else {
            message["contentType"] = "application/octet-stream".into();
        }
        for category in &event_type.categories {
            by_category.entry(category).or_default().push(id.clone());
        }
        messages.insert(id, message);
    }

    // One channel and one operation for each category.
    let mut channel_ids = Ids::default();
    let mut channels = Map::new();
    let mut operations = Map::new();
    for (category, ids) in by_category {
        let id = channel_ids.next(if category.is_empty() {
            "uncategorized"
        } else {
            category
        });
        let sent: Vec<Value> = ids
            .iter()
            .map(|message| reference(&format!("#/channels/{id}/messages/{message}")))
            .collect();
        let operation = json!({"action": "send", "channel": reference(&format!("#/channels/{id}")), "messages": sent});
        operations.insert(format!("send-{id}"), operation);
        channels.insert(id, channel(category, &ids, rule));
    }

    json!({
        "asyncapi": "3.0.0",
        "info": {"title": "Annals", "version": "1.0.0"},
        "defaultContentType": "application/json",
        "channels": channels,
        "operations": operations,
        "components": {"messages": messages, "schemas": schemas},
    })
}

/// Makes distinct keys of the few characters that AsyncAPI allows.
#[derive(Default)]
struct Ids(BTreeSet<String>);

impl Ids {
    fn next(&mut self, name: &str) -> String {
        let is_allowed =
            |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
        let mut stem = name.replace(|character| !is_allowed(character), "_");
        // Generators derive the names of classes from it.
        if !stem.contains(|character: char| character.is_ascii_alphabetic()) {
            stem.insert_str(0, "Unnamed");
        }
        let mut id = stem.clone();
        let mut number = 1;
        while !self.0.insert(id.clone()) {
            number += 1;
            id = format!("{stem}_{number}");
        }
        id
    }
}

fn reference(pointer: &str) -> Value {
    json!({"$ref": pointer})
}

fn message(event_type: &EventType) -> Value {
    let mut consumers = Vec::new();
    for consumer in &event_type.consumers {
        consumers.push(json!({"kind": consumer.kind.as_str(), "name": consumer.name}));
    }
    json!({"name": event_type.name, "x-producers": event_type.producers, "x-consumers": consumers})
}

/// Returns the schema that is stored at `pointer`, or `None` for a type without JSON data.
fn payload(event_type: &EventType, registered: Option<&Value>, pointer: &str) -> Option<Value> {
    let mut schema = match registered {
        Some(Value::Bool(true)) => json!({}),
        Some(Value::Bool(false)) => json!({"not": {}}),
        Some(registered) => registered.clone(),
        None if event_type.data.parsed() > 0 => event_type.data.schema().into(),
        None => return None,
    };
    embed(&mut schema, pointer);
    Some(schema)
}

/// Adapts a schema, or a list of them, to its place in the document.
fn embed(schema: &mut Value, pointer: &str) {
    for element in schema.as_array_mut().into_iter().flatten() {
        embed(element, pointer);
    }
    let Value::Object(keywords) = schema else {
        return;
    };
    keywords.remove("$schema");
    keywords.remove("$id");
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("$ref", Value::String(reference)) => *reference = reference.replacen('#', pointer, 1),
            (
                "$defs" | "definitions" | "dependentSchemas" | "patternProperties" | "properties",
                Value::Object(named),
            ) => {
                // Parsers take this field for a reference, and any writer can add it.
                named.remove("$ref");
                for inner in named.values_mut() {
                    embed(inner, pointer);
                }
            }
            ("const" | "default" | "enum" | "examples", _) => {}
            (_, inner) => embed(inner, pointer),
        }
    }
}

fn channel(category: &str, message_ids: &[String], rule: CategoryRule) -> Value {
    let mut messages = Map::new();
    for id in message_ids {
        messages.insert(
            id.clone(),
            reference(&format!("#/components/messages/{id}")),
        );
    }

    // An address cannot quote the characters of a URI template.
    let prefix = rule.prefix_of(category);
    if category.is_empty() || prefix.contains(['{', '}', '?', '#']) {
        return json!({"address": null, "messages": messages});
    }
    json!({
        "address": format!("{prefix}{{id}}"),
        "parameters": {"id": {"description": "The rest of the stream's name."}},
        "messages": messages,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Count, Inference};

    /// Returns the number of references in a part of the document, after checking that each has a target.
    fn checked_references(document: &Value, part: &Value) -> usize {
        if let Some(reference) = part["$ref"].as_str() {
            assert!(document.pointer(&reference[1..]).is_some(), "{reference}");
            return 1;
        }
        let members = part.as_object().into_iter().flat_map(Map::values);
        let elements = part.as_array().into_iter().flatten();
        members
            .chain(elements)
            .map(|inner| checked_references(document, inner))
            .sum()
    }

    #[test]
    fn similar_names_get_distinct_keys_and_every_reference_has_a_target() {
        let event_type = |name: &str, category: &str| EventType {
            name: name.to_owned(),
            count: Count::Exactly(1),
            sampled: 1,
            first: None,
            last: None,
            categories: BTreeSet::from([category.to_owned()]),
            producers: BTreeSet::new(),
            consumers: Vec::new(),
            data: Inference::default(),
        };
        let types = [event_type("a/b", "order"), event_type("a b", "")];
        let schema = json!({"$defs": {"line": {}}, "items": {"$ref": "#/$defs/line"}, "properties": {"$ref": {}}});
        let registered = BTreeMap::from([("a b".to_owned(), schema)]);

        let document = document(&types, &registered, CategoryRule::DEFAULT);
        assert_eq!(document["components"]["messages"]["a_b_2"]["name"], "a b");
        assert_eq!(document["channels"]["order"]["address"], "order-{id}");
        assert_eq!(
            document["components"]["schemas"]["a_b_2"]["properties"],
            json!({})
        );
        assert_eq!(checked_references(&document, &document), 8);
    }
}
