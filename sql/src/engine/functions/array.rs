//! Functions and operators that search arrays of strings and of integers.

use std::collections::HashSet;

use super::Registry;
use crate::engine::types::Type::{self, Bool, Int2, Int4, Int8, Text};
use crate::engine::types::Value;
use crate::engine::types::system::OID;

pub(super) fn register(r: &mut Registry) {
    for element in [&Text, &Int2, &Int4, &Int8, &OID] {
        let array = Type::Array(element);
        r.scalar("@>", &[array, array], Bool, |a| {
            Ok(Value::Bool(found_in(&a[1], &a[0]).all(|is_found| is_found)))
        });
        r.scalar("<@", &[array, array], Bool, |a| {
            Ok(Value::Bool(found_in(&a[0], &a[1]).all(|is_found| is_found)))
        });
        r.scalar("&&", &[array, array], Bool, |a| {
            Ok(Value::Bool(found_in(&a[0], &a[1]).any(|is_found| is_found)))
        });

        // These two find NULL like any other element.
        r.scalar("array_position", &[array, *element], Int4, |a| {
            let Value::Array(elements) = &a[0] else {
                return Ok(Value::Null);
            };
            let index = elements
                .iter()
                .position(|element| element.compare(&a[1]).is_eq());
            Ok(index.map_or(Value::Null, |index| Value::Int(index as i64 + 1)))
        })
        .accepting_nulls();
        r.scalar("array_remove", &[array, *element], array, |a| {
            let Value::Array(elements) = &a[0] else {
                return Ok(Value::Null);
            };
            let others = elements
                .iter()
                .filter(|element| element.compare(&a[1]).is_ne());
            Ok(Value::Array(others.cloned().collect()))
        })
        .accepting_nulls();
    }
}

/// Returns for each element of `wanted` whether `searched` has it. NULL is never found.
fn found_in(wanted: &Value<'_>, searched: &Value<'_>) -> impl Iterator<Item = bool> {
    let keys: HashSet<_> = searched.elements().iter().map(Value::key).collect();
    wanted
        .elements()
        .iter()
        .map(move |element| !element.is_null() && keys.contains(&element.key()))
}
