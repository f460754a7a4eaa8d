//! Tests of the validation of requests, and of the generated document.

use super::*;
use crate::testing::params;

fn is_valid(id: &str, query: &str) -> bool {
    let endpoint = endpoints().find(|endpoint| endpoint.id == id);
    endpoint
        .expect("a known id")
        .validate(&params(query))
        .is_ok()
}

#[test]
fn requests_are_validated_against_the_table() {
    assert!(is_valid("readStream", "limit=1&type=T"));
    assert!(!is_valid("readStream", "limt=1"));
    assert!(!is_valid("readStream", "name=b"));
    assert!(!is_valid("append", "limit=1"));
}

#[test]
fn no_filter_is_silently_dropped() {
    assert!(is_valid("findEvents", "type=A&type=B"));
    assert!(!is_valid("readAll", "type=A&type=B"));
    assert!(!is_valid("findEvents", "system=yes"));
    let many = "type=A&".repeat(PARAMETERS_MAX) + "stream=a";
    assert!(!is_valid("findEvents", &many));
}

#[test]
fn the_document_describes_every_route() {
    let document = openapi();
    for endpoint in endpoints() {
        let method = endpoint.method();
        let path = endpoint.full_path();
        let operation = &document["paths"][&path][method.to_lowercase()];
        assert!(operation["operationId"].is_string(), "{method} {path}");
    }
}

#[test]
fn every_reference_in_the_document_resolves() {
    let document = openapi();
    let text = document.to_string();
    let references: Vec<&str> = text.split("\"$ref\":\"#").skip(1).collect();
    assert!(!references.is_empty());
    for rest in references {
        let (pointer, _) = rest.split_once('"').expect("a closing quote");
        assert!(document.pointer(pointer).is_some(), "{pointer}");
    }
}

#[test]
fn the_document_is_the_one_in_the_manual() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/openapi.json");
    let checked_in = std::fs::read(path).expect("docs/openapi.json exists");
    let checked_in: Value = annals_json::from_slice(&checked_in).expect("valid JSON");
    let document = openapi();
    assert!(
        document == checked_in,
        "docs/openapi.json should contain:\n{document:#}"
    );
}
