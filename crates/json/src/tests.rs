use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};

use super::*;
use crate::guard::RESERVED_KEY;

/// Returns documents nested in strings under `key`, with 100 levels of arrays around each.
fn nested_in_strings(key: &str, documents: usize) -> String {
    let open = "[".repeat(100);
    let close = "]".repeat(100);
    let mut json = "1".to_owned();
    for _ in 0..documents {
        // These escapes do not double in length at each level.
        let escaped = json.replace('\\', r"\u005c").replace('"', r"\u0022");
        json = format!(r#"{open}{{"{key}":"{escaped}"}}{close}"#);
    }
    json
}

/// Runs `parse` on each form of the attack, with a stack that 10,000 levels would overflow.
fn with_each_attack(parse: fn(&str)) {
    for key in [RESERVED_KEY, r"\u0024serde_json::private::RawValue"] {
        let json = nested_in_strings(key, 100);
        let thread = std::thread::Builder::new().stack_size(512 * 1024);
        let parsing = thread.spawn(move || parse(&json)).expect("a thread");
        parsing.join().expect("the assertions hold");
    }
}

#[track_caller]
fn assert_rejects_the_key<T: DeserializeOwned>(json: &str) {
    let from_tree = from_value::<T>(tree(json.as_bytes()).expect("valid JSON"));
    let from_parser = T::deserialize(Parser::of_str(json).document());
    for result in [
        from_str::<T>(json),
        from_slice::<T>(json.as_bytes()),
        from_tree,
        from_parser,
    ] {
        let error = result.err().expect("an error").to_string();
        assert!(error.contains("cannot be decoded"), "{error}");
    }
}

#[test]
#[expect(dead_code, reason = "the types are only decoded")]
fn no_type_that_contains_a_value_parses_a_string_again() {
    #[derive(Deserialize)]
    struct Field {
        a: Option<Value>,
    }
    #[derive(Deserialize)]
    struct Newtype(Value);
    #[derive(Deserialize)]
    struct Flattened {
        #[serde(flatten)]
        rest: Map<String, Value>,
    }
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Untagged {
        Any(Value),
    }
    #[derive(Deserialize)]
    #[serde(tag = "type")]
    enum Tagged {
        A { a: Value },
    }
    #[derive(Deserialize)]
    enum Variants {
        Newtype(Value),
        Tuple(u8, Value),
        Struct { a: Value },
    }

    /// Accepts only an object, and passes it on to a `Value`.
    struct OnlyObject;
    impl<'de> Deserialize<'de> for OnlyObject {
        fn deserialize<D: Deserializer<'de>>(json: D) -> Result<Self, D::Error> {
            json.deserialize_map(OnlyObject)
        }
    }
    impl<'de> Visitor<'de> for OnlyObject {
        type Value = Self;

        fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<Self, A::Error> {
            Value::deserialize(MapAccessDeserializer::new(fields)).map(|_| self)
        }
    }
    let flat = format!(r#"{{"{RESERVED_KEY}":"1"}}"#);
    assert_rejects_the_key::<OnlyObject>(&flat);
    assert_rejects_the_key::<Flattened>(&flat);

    with_each_attack(|json| {
        assert_rejects_the_key::<Value>(json);
        assert_rejects_the_key::<Newtype>(json);
        assert_rejects_the_key::<Untagged>(json);
        assert_rejects_the_key::<Field>(&format!(r#"{{"a":{json}}}"#));
        assert_rejects_the_key::<Flattened>(&format!(r#"{{"a":{json}}}"#));
        assert_rejects_the_key::<Tagged>(&format!(r#"{{"a":{json},"type":"A"}}"#));
        assert_rejects_the_key::<Variants>(&format!(r#"{{"Newtype":{json}}}"#));
        assert_rejects_the_key::<Variants>(&format!(r#"{{"Tuple":[1,{json}]}}"#));
        assert_rejects_the_key::<Variants>(&format!(r#"{{"Struct":{{"a":{json}}}}}"#));
    });
}

#[test]
fn what_is_not_decoded_may_have_any_content() {
    #[derive(Deserialize)]
    struct Line<'a> {
        #[serde(borrow)]
        data: &'a RawValue,
        id: u8,
    }

    with_each_attack(|attack| {
        let deep = "[".repeat(100_000) + &"]".repeat(100_000);
        for content in [attack, &deep] {
            let json = format!(r#"{{"{RESERVED_KEY}":{content},"data":{content},"id":7}}"#);
            let line: Line<'_> = from_str(&json).expect("the content is opaque");
            assert_eq!((line.data.get(), line.id), (content, 7));

            let fields: BTreeMap<String, Box<RawValue>> = from_str(&json).expect("opaque");
            assert_eq!(fields[RESERVED_KEY].get(), content);
            assert_eq!(last_value(json.as_bytes(), "id"), Some("7"));
        }
    });
}

#[test]
fn the_reserved_key_is_an_ordinary_value_and_an_ordinary_key_of_a_tree() {
    let as_value = json!({ "a": RESERVED_KEY, "b": [RESERVED_KEY, { "c": 1 }] });
    let decoded: Value = from_str(&as_value.to_string()).expect("it is not a key");
    assert_eq!(decoded, as_value);

    let as_key = format!(r#"{{"{RESERVED_KEY}":"1"}}"#);
    assert_eq!(tree(as_key.as_bytes()).expect("valid").to_string(), as_key);
    with_each_attack(|json| assert!(tree(json.as_bytes()).is_ok()));
}

#[test]
fn a_tree_equals_that_of_serde_json() {
    let json =
        r#"{"a": [null, true, -1, 18446744073709551615, 1.5e300, "\u00e4"], "b": 1, "b": {}}"#;
    let expected: Value = serde_json::from_str(json).expect("valid");
    assert_eq!(tree(json.as_bytes()).expect("valid"), expected);
    assert_eq!(from_str::<Value>(json).expect("valid"), expected);
    assert!(tree(b"1 1").is_err());
    assert!(object(b"[]").is_err());
}

#[test]
fn the_limits_are_exact() {
    let nested = |levels: usize| "[".repeat(levels) + &"]".repeat(levels);
    // The array counts as four values.
    let wide = |values: usize| format!("[{}0]", "0,".repeat(values - 5));

    for (levels, is_accepted) in [(DEPTH_MAX, true), (DEPTH_MAX + 1, false)] {
        assert_eq!(tree(nested(levels).as_bytes()).is_ok(), is_accepted);
        assert_eq!(from_str::<Value>(&nested(levels)).is_ok(), is_accepted);
    }
    assert!(tree(wide(VALUES_MAX).as_bytes()).is_ok());
    assert!(tree(wide(VALUES_MAX + 1).as_bytes()).is_err());
}

#[test]
fn a_tree_is_bounded_by_what_its_containers_allocate() {
    let list = |element: &str, count: usize| format!("[{}0]", format!("{element},").repeat(count));
    for (element, accepted, rejected) in [(r#"{"":0}"#, 49_000, 50_000), ("[0]", 209_000, 210_000)]
    {
        assert!(
            tree(list(element, accepted).as_bytes()).is_ok(),
            "{element}"
        );
        assert!(
            tree(list(element, rejected).as_bytes()).is_err(),
            "{element}"
        );
    }
    assert!(tree(list(r#""\"{[,""#, 500_000).as_bytes()).is_ok());
}

/// An application may use a string from its users as a key, and must be able to read what it wrote.
#[test]
fn a_typed_map_may_have_the_reserved_key() {
    let json = format!(r#"[{{"{RESERVED_KEY}":"1"}},"a",{{"{RESERVED_KEY}":["b"]}}]"#);
    let (strings, _, trees): (BTreeMap<String, String>, Value, BTreeMap<String, Value>) =
        from_str(&json).expect("no string can reach a Value under the key");
    assert_eq!(strings[RESERVED_KEY], "1");
    assert_eq!(trees[RESERVED_KEY], json!(["b"]));
}
