//! Writes that would seem to change permissions, but would not.

use super::*;
use crate::admission::tests::{stream, verdict};

#[test]
fn a_stream_whose_document_would_stay_in_force_cannot_be_deleted() {
    for (name, expected) in [
        ("$policies", "invalid stream"),
        ("$conventions", "invalid stream"),
        ("policies", "accepted"),
    ] {
        assert_eq!(verdict(check_deletion(&stream(name))), expected, "{name}");
    }
}

#[test]
fn defaults_are_stricter_than_a_policy_if_they_omit_a_name_that_it_grants() {
    let policy = Acl::parse(r#"{"$r":["$admins","ann","bob"],"$w":"ann"}"#);
    for (defaults, omitted) in [
        ("{}", None),
        (r#"{"$r":"$all"}"#, None),
        (r#"{"$r":["bob","ann"]}"#, None),
        (r#"{"$d":[]}"#, None),
        (r#"{"$r":"ann"}"#, Some((Permission::Read, "bob"))),
        (r#"{"$w":"$admins"}"#, Some((Permission::Write, "ann"))),
    ] {
        assert_eq!(
            grant_beyond(&policy, &Acl::parse(defaults)),
            omitted,
            "{defaults}"
        );
    }
}
