//! Tests of the validation of requests, and of the generated document.

use super::*;
use crate::testing::params;

fn status(method: Method, path: &[&str], query: &str) -> u16 {
    match validate(&method, path, &params(query)) {
        Ok(()) => 200,
        Err(problem) => problem.status,
    }
}

#[test]
fn requests_are_validated_against_the_table() {
    assert_eq!(
        status(Method::GET, &["streams", "a"], "limit=1&type=T"),
        200
    );
    assert_eq!(status(Method::GET, &["streams", "a"], "limt=1"), 400);
    assert_eq!(status(Method::GET, &["streams", "a"], "name=b"), 400);
    assert_eq!(status(Method::POST, &["streams", "a"], "limit=1"), 400);
    assert_eq!(status(Method::POST, &["all"], ""), 405);
    assert_eq!(status(Method::GET, &["streams", "a", "0"], ""), 404);
}

#[test]
fn no_filter_is_silently_dropped() {
    assert_eq!(status(Method::GET, &["events"], "type=A&type=B"), 200);
    assert_eq!(status(Method::GET, &["all"], "type=A&type=B"), 400);
    assert_eq!(status(Method::GET, &["events"], "system=yes"), 400);
    let many = "type=A&".repeat(PARAMETERS_MAX) + "stream=a";
    assert_eq!(status(Method::GET, &["events"], &many), 400);
}

#[test]
fn the_document_describes_every_route() {
    let document = openapi();
    for (method, path) in routes() {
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
