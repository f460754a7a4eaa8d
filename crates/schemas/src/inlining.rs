//! Replaces the references of a schema by their targets.
//!
//! The library remembers the result of a reference for each value of the data, until the validation ends. That can
//! take gigabytes for one event. It remembers nothing for a schema without references.

use serde_json::Value;

use crate::bounds::{DEFINITIONS, SUBSCHEMA, SUBSCHEMA_LIST, SUBSCHEMA_OBJECT, is_among, resolve};

/// Returns an equivalent schema without references and definitions. `root` must be valid, and
/// [`crate::bounds::expand`] must have accepted it, which bounds the size and the depth of the result.
pub(crate) fn inline_references(root: &Value) -> Value {
    let mut inlined = root.clone();
    inline(root, &mut inlined);
    inlined
}

fn inline(root: &Value, schema: &mut Value) {
    let Value::Object(keywords) = schema else {
        return;
    };

    // Like `$ref`, `allOf` applies in place, so `unevaluatedProperties` beside it sees the same properties.
    if let Some(reference) = keywords.remove("$ref") {
        let target = resolve(root, &reference).expect("the expansion has resolved it");
        let all_of = keywords.entry("allOf").or_insert(Value::Array(Vec::new()));
        let all_of = all_of.as_array_mut().expect("the schema is valid");
        all_of.push(target.clone());
    }

    // The limit of the expansion does not count definitions, so their copies must not pile up.
    keywords.retain(|keyword, _| !is_among(DEFINITIONS, keyword));

    for (keyword, value) in keywords {
        match value {
            _ if is_among(SUBSCHEMA, keyword) => inline(root, value),
            Value::Array(schemas) if is_among(SUBSCHEMA_LIST, keyword) => {
                schemas.iter_mut().for_each(|schema| inline(root, schema));
            }
            Value::Object(schemas) if is_among(SUBSCHEMA_OBJECT, keyword) => {
                schemas.values_mut().for_each(|schema| inline(root, schema));
            }
            _ => {}
        }
    }
}
