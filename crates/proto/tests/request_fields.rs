//! Every field of a request has an effect, is rejected, or is harmless to ignore.
//!
//! `request_fields.txt` records that decision for each field that a client can send, so a new field fails
//! this test until someone has made it. The tests of each service check the behaviour.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message as _;
use prost_types::{DescriptorProto, FileDescriptorSet};

/// The package of the calls between nodes, which no client makes.
const INTERNAL: &str = "annals.internal.v1";

/// The package of the well-known types, whose fields count as one value.
const WELL_KNOWN: &str = "google.protobuf";

#[test]
fn every_field_of_every_request_has_a_decision() {
    let requested = request_fields();
    let decided = decided_fields();
    assert!(
        requested.len() > 400,
        "only {} fields were found",
        requested.len()
    );

    let undecided: Vec<&String> = requested.difference(&decided).collect();
    assert!(
        undecided.is_empty(),
        "add a decision to request_fields.txt for {undecided:#?}"
    );
    let obsolete: Vec<&String> = decided.difference(&requested).collect();
    assert!(
        obsolete.is_empty(),
        "remove from request_fields.txt: {obsolete:#?}"
    );
}

/// Returns the full names of the fields of all requests, and of the messages within them.
fn request_fields() -> BTreeSet<String> {
    let set = FileDescriptorSet::decode(annals_proto::FILE_DESCRIPTOR_SET)
        .expect("the build script encoded it");

    // Index the messages, and find those that are requests.
    let mut messages = BTreeMap::new();
    let mut pending: Vec<&str> = Vec::new();
    for file in &set.file {
        if [INTERNAL, WELL_KNOWN].contains(&file.package()) {
            continue;
        }
        index(file.package(), &file.message_type, &mut messages);
        for service in &file.service {
            pending.extend(service.method.iter().map(|method| method.input_type()));
        }
    }

    // Follow the types of their fields. A message is removed when it is visited, so a cycle ends.
    let mut fields = BTreeSet::new();
    while let Some(type_name) = pending.pop() {
        let name = type_name.trim_start_matches('.');
        let Some(message) = messages.remove(name) else {
            continue;
        };
        let is_map_entry = message
            .options
            .as_ref()
            .is_some_and(|options| options.map_entry());
        for field in &message.field {
            if !is_map_entry {
                fields.insert(format!("{name}.{}", field.name()));
            }
            pending.push(field.type_name());
        }
    }
    fields
}

/// Adds messages, and those that are declared in them, under their full names.
fn index<'a>(
    scope: &str,
    declared: &'a [DescriptorProto],
    messages: &mut BTreeMap<String, &'a DescriptorProto>,
) {
    for message in declared {
        let name = format!("{scope}.{}", message.name());
        index(&name, &message.nested_type, messages);
        messages.insert(name, message);
    }
}

/// Returns the full names of the fields in the table, and checks the form of each line.
fn decided_fields() -> BTreeSet<String> {
    let mut fields = BTreeSet::new();
    let mut message = "";
    for line in include_str!("request_fields.txt").lines() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let Some(row) = line.strip_prefix("  ") else {
            message = line;
            continue;
        };

        let (row, reason) = row.split_once(" -- ").unwrap_or((row, ""));
        let (decision, names) = row.split_once(": ").expect(line);
        match decision {
            "effect" => {}
            "limited" | "rejected" | "harmless" => {
                assert!(!reason.is_empty(), "no reason in: {line}")
            }
            _ => panic!("unknown decision in: {line}"),
        }
        for name in names.split_whitespace() {
            let is_new = fields.insert(format!("{message}.{name}"));
            assert!(is_new, "{message}.{name} has two decisions");
        }
    }
    fields
}
