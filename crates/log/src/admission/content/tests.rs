//! Settings and metadata of which a part would be ignored.

use super::*;
use crate::admission::Component;
use crate::admission::tests::{document, event, stream, verdict};
use crate::caller::Caller;

#[test]
fn default_permissions_must_be_understood_completely() {
    for (data, expected) in [
        (r#"{"$userStreamAcl":{"$r":["ann"]}}"#, "accepted"),
        (r#"{"$userStreamACL":{"$r":["ann"]}}"#, "invalid data"),
        (r#"{"$userStreamAcl":{"$read":["ann"]}}"#, "invalid data"),
        (r#"{"$userStreamAcl":{"$r":1}}"#, "invalid data"),
        ("[]", "invalid data"),
    ] {
        let event = document(data);
        assert_eq!(
            verdict(check_settings(&stream(SETTINGS), &event)),
            expected,
            "{data}"
        );
        assert_eq!(check_settings(&stream("settings"), &event), Ok(()));
    }
}

#[test]
fn only_a_component_may_write_metadata_that_has_no_effect() {
    let metastream = stream("$$order-1");
    for (data, expected) in [
        ("", "accepted"),
        (r#"{"$maxCount":1,"$tb":0,"mine":[]}"#, "accepted"),
        (r#"{"$cacheControl":10}"#, "accepted"),
        (r#"{"$maxCount":0}"#, "invalid data"),
        (r#"{"$maxage":10}"#, "invalid data"),
        (r#"{"$acl":{"$read":"ann"}}"#, "invalid data"),
        ("[]", "invalid data"),
    ] {
        let check = |author| check_metadata_keys(author, &metastream, &document(data));
        assert_eq!(
            verdict(check(Author::Caller(&Caller::Node))),
            expected,
            "{data}"
        );
        assert_eq!(check(Author::Component(Component::Groups)), Ok(()));
    }
}

#[test]
fn only_a_component_may_write_large_metadata() {
    let limit = annals_core::limits::STREAM_METADATA_BYTES_MAX;
    for (bytes, expected) in [(limit, "accepted"), (limit + 1, "invalid data")] {
        let padded: &str = format!("{{}}{}", " ".repeat(bytes - 4)).leak();
        for event in [event(1, "T", "{}", padded), event(1, "T", padded, "{}")] {
            let check = |author| check_metadata_size(author, &event);
            assert_eq!(verdict(check(Author::Caller(&Caller::Node))), expected);
            assert_eq!(check(Author::Component(Component::Groups)), Ok(()));
        }
    }
}
