use serde_json::{Map, json};

use super::*;

fn violation(schema: &Value, data: &str) -> Violation {
    let validator = Validator::new(schema).expect("a valid schema");
    validator
        .validate(true, data.as_bytes())
        .expect_err("a mismatch")
}

fn rejection(schema: &Value) -> InvalidSchema {
    Validator::new(schema).expect_err("an invalid schema")
}

#[test]
fn a_violation_has_the_pointer_and_never_the_value() {
    let assertions = [
        json!({"type": "integer"}),
        json!({"const": 1}),
        json!({"enum": [1, 2]}),
        json!({"pattern": "^a"}),
        json!({"format": "date-time"}),
        json!({"maxLength": 1}),
        json!({"not": {}}),
        json!({"oneOf": [{}, {}]}),
        json!({"anyOf": [{"type": "null"}, {"maxLength": 1}]}),
        json!(false),
    ];
    for assertion in assertions {
        let schema = json!({"properties": {"lines": {"items": assertion}}});
        let found = violation(&schema, r#"{"lines": ["secret"]}"#);
        assert_eq!(found.pointer, "/lines/0", "{schema}");
        assert!(!found.reason.contains("secret"), "{found}");
    }

    let of_containers = [
        (json!({"unevaluatedItems": false}), r#"["secret"]"#),
        (
            json!({"prefixItems": [{}], "items": false}),
            r#"[1, "secret"]"#,
        ),
        (json!({"uniqueItems": true}), r#"["secret", "secret"]"#),
        (json!({"contains": false}), r#"["secret"]"#),
        (json!({"additionalProperties": false}), r#"{"a": "secret"}"#),
        (
            json!({"unevaluatedProperties": false}),
            r#"{"a": "secret"}"#,
        ),
        (json!({}), r#"{"a": secret}"#),
    ];
    for (schema, data) in of_containers {
        let found = violation(&schema, data);
        assert!(!found.to_string().contains("secret"), "{schema}: {found}");
    }
}

#[test]
fn a_version_field_selects_the_alternative_that_is_reported() {
    let version = |number: u32, field: &str| json!({"properties": {"version": {"const": number}, field: {"type": "integer"}}, "required": [field]});
    let schema = json!({"oneOf": [version(1, "total"), version(2, "cents")]});
    let found = violation(&schema, r#"{"version": 2, "total": 1, "cents": "1"}"#);
    assert_eq!(found.pointer, "/cents");
}

#[test]
fn data_that_is_not_json_or_too_deep_never_matches() {
    let validator = Validator::new(&json!({})).expect("a valid schema");
    let nested = "[".repeat(10_000) + &"]".repeat(10_000);
    assert_eq!(validator.validate(true, b"{}"), Ok(()));
    assert!(validator.validate(false, b"{}").is_err());
    assert!(validator.validate(true, b"").is_err());
    assert!(validator.validate(true, nested.as_bytes()).is_err());
}

#[test]
fn a_reference_must_name_a_definition_in_the_same_schema() {
    let with = |reference| json!({"$defs": {"a b": {"type": "integer"}}, "$ref": reference});
    assert_eq!(violation(&with("#/$defs/a%20b"), "null").pointer, "");
    for reference in [
        "file:///etc/passwd",
        "https://127.0.0.1/a",
        "#/$defs/c",
        "#a",
        "#/$defs/a b/type",
    ] {
        assert!(
            matches!(rejection(&with(reference)), InvalidSchema::Reference(_)),
            "{reference}"
        );
    }

    let cycle = json!({"$defs": {"a": {"items": {"$ref": "#/$defs/a"}}}, "$ref": "#/$defs/a"});
    assert_eq!(rejection(&cycle), InvalidSchema::TooDeep);
    assert_eq!(
        rejection(&json!({"items": {"$ref": "#"}})),
        InvalidSchema::TooDeep
    );
}

#[test]
fn a_schema_with_exponential_cost_is_rejected() {
    let mut definitions = Map::from_iter([("0".to_owned(), json!(false))]);
    let mut unevaluated = json!({});
    for level in 1..=20 {
        let below = json!({"$ref": format!("#/$defs/{}", level - 1)});
        definitions.insert(level.to_string(), json!({"anyOf": [below, below]}));
        unevaluated = json!({"allOf": [unevaluated], "unevaluatedProperties": false});
    }
    let shared = json!({"$defs": definitions, "$ref": "#/$defs/20"});
    assert_eq!(rejection(&shared), InvalidSchema::TooLarge);
    assert_eq!(rejection(&unevaluated), InvalidSchema::TooLarge);
}

#[test]
fn a_pattern_never_backtracks() {
    let data = format!(r#""{}!""#, "a".repeat(10_000));
    assert_eq!(violation(&json!({"pattern": "^(a+)+$"}), &data).pointer, "");
    for pattern in [r"^(a+)+\1$", "(?=a)", "a[ab]{5000}c", "(a{40}){40}"] {
        let expected = InvalidSchema::Pattern(pattern.to_owned());
        assert_eq!(rejection(&json!({"pattern": pattern})), expected);
        assert_eq!(
            rejection(&json!({"patternProperties": {pattern: {}}})),
            expected
        );
    }
    for pattern in [
        r"^[\w.-]{1,1000}@\d+\/$",
        r"^[\p{L} '-]{1,100}$",
        r"^[^[\]]+\cA$",
    ] {
        assert!(
            Validator::new(&json!({"pattern": pattern})).is_ok(),
            "{pattern}"
        );
    }
}

#[test]
fn alternatives_are_explained_only_for_small_data() {
    let schema = json!({"anyOf": [{"additionalProperties": {"items": {"type": "string"}}}, {"type": "null"}]});
    let data = |size: usize| json!({"k".repeat(size): vec![0; size]}).to_string();
    assert_eq!(violation(&schema, &data(2)).pointer, "/kk/0");
    assert_eq!(violation(&schema, &data(10_000)).pointer, "");

    // One keyword can cause many errors for each value.
    let names: Vec<String> = (0..1_000).map(|number| number.to_string()).collect();
    let schema = json!({"anyOf": [{"items": {"required": names}}, {"type": "null"}]});
    let data = |size: usize| json!(vec![json!({}); size]).to_string();
    assert_eq!(violation(&schema, &data(2)).pointer, "/0");
    assert_eq!(violation(&schema, &data(200)).pointer, "");
}

#[test]
fn a_duplicate_key_never_matches() {
    let validator = Validator::new(&json!({})).expect("a valid schema");
    assert_eq!(
        validator.validate(true, br#"{"a:\"": ":\\", "b": [{"a:\"": 1}]}"#),
        Ok(())
    );
    assert!(
        validator
            .validate(true, br#"[{"n": "evil", "\u006e": 1}]"#)
            .is_err()
    );
}

#[test]
fn a_keyword_that_would_have_no_effect_is_rejected() {
    for keyword in ["requierd", "nullable", "$dynamicRef", "$id", "dependencies"] {
        let schema = json!({"properties": {"a": {keyword: "a"}}});
        assert_eq!(
            rejection(&schema),
            InvalidSchema::Keyword(keyword.to_owned())
        );
    }
    assert!(matches!(
        rejection(&json!({"format": "datetime"})),
        InvalidSchema::Format(_)
    ));
    assert_eq!(
        rejection(&json!({"then": {}})),
        InvalidSchema::Incomplete("then", "if")
    );
    let older = json!({"$schema": "http://json-schema.org/draft-07/schema#"});
    assert_eq!(rejection(&older), InvalidSchema::Dialect);
    for malformed in [
        json!({"type": "text"}),
        json!({"items": [{}]}),
        json!([]),
        json!(null),
    ] {
        assert!(
            matches!(rejection(&malformed), InvalidSchema::Malformed { .. }),
            "{malformed}"
        );
    }
    assert!(Validator::new(&json!({"x-owner": "billing", "properties": {"nullable": {}}})).is_ok());
}

#[test]
fn a_document_has_valid_schemas_of_application_types() {
    let check = |event_type: &str, enforce: &str, schema: Value| {
        let document = json!({"types": {event_type: {"enforce": enforce, "schema": schema}}});
        Document::parse(document.to_string().as_bytes())?.check()
    };
    assert!(check("T", "reject", json!({})).is_ok());
    assert!(matches!(
        check("$>", "reject", json!({})),
        Err(InvalidDocument::Type(_))
    ));
    assert!(matches!(
        check("T", "strict", json!({})),
        Err(InvalidDocument::Malformed(_))
    ));
    assert!(matches!(
        check("T", "off", json!(1)),
        Err(InvalidDocument::Schema(..))
    ));
}

#[test]
fn references_are_inlined_without_a_change_of_meaning() {
    let schema = json!({
        "$defs": {
            "named": {"properties": {"name": {"$ref": "#/$defs/short"}}},
            "short": {"maxLength": 2},
        },
        "$ref": "#/$defs/named",
        "allOf": [{"properties": {"$ref": {"const": {"$ref": "data"}}}}],
        "unevaluatedProperties": false,
    });
    let expected = json!({
        "allOf": [
            {"properties": {"$ref": {"const": {"$ref": "data"}}}},
            {"properties": {"name": {"allOf": [{"maxLength": 2}]}}},
        ],
        "unevaluatedProperties": false,
    });
    assert_eq!(inlining::inline_references(&schema), expected);

    let validator = Validator::new(&schema).expect("a valid schema");
    assert!(validator.matches(true, br#"{"name": "ab", "$ref": {"$ref": "data"}}"#));
    assert!(!validator.matches(true, br#"{"other": 1}"#));
    assert_eq!(violation(&schema, r#"{"name": "abc"}"#).pointer, "/name");
}
