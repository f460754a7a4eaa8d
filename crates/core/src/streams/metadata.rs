//! A stream's metadata.
//!
//! The latest event of a stream's metastream is its entire metadata: nothing is merged. Invalid
//! JSON and numbers below 1 are treated as absent (docs/reference/protocol.md#stream-metadata). Only an
//! import can store them, because [`check`] rejects them in an append.

use std::sync::{Arc, LazyLock};

use annals_json::{for_each_field, last_value};
use bytes::Bytes;
use memchr::memmem::Finder;

use crate::access::{ADMINS, Acl, Permission};
use crate::limits::STREAM_METADATA_BYTES_MAX;
use crate::system_streams::{Readers, Retention, SystemStream, Writers, check_source};
use crate::{Event, Revision, StreamName};

/// The key for the HTTP caching of KurrentDB's Atom feeds. It is accepted, because the official clients have a
/// setting for it, but has no effect.
pub const CACHE_CONTROL: &str = "$cacheControl";

/// The keys of the metadata that Annals itself acts on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Metadata {
    /// True if any metadata event was ever written.
    pub present: bool,
    /// `$maxCount`: the last n events are visible.
    pub max_count: Option<u64>,
    /// `$maxAge`, seconds: older events are hidden when reading.
    pub max_age_seconds: Option<u64>,
    /// `$tb`: revisions below are hidden. [`Revision::TOMBSTONE`] hides all,
    /// which is what a soft delete is.
    pub truncate_before: Option<Revision>,
    /// `$acl`: the permissions on the stream. Unlike the numbers, a list that cannot be read does
    /// not count as absent: it admits only administrators.
    pub acl: Option<Arc<Acl>>,
}

impl Metadata {
    /// The metadata that a soft delete writes for a stream without an ACL, byte for byte
    /// (docs/reference/protocol.md#delete-and-tombstone).
    pub const SOFT_DELETE: &[u8] = br#"{"$tb":9223372036854775807}"#;

    /// Parses the JSON of a metadata event.
    pub fn parse(json: &[u8]) -> Self {
        let empty = Metadata {
            present: true,
            ..Metadata::default()
        };
        let mut metadata = empty.clone();
        let mut acl = None;
        let parsed = for_each_field(json, |key, value| {
            let number = || {
                value
                    .parse::<i64>()
                    .ok()
                    .and_then(|n| u64::try_from(n).ok())
                    .filter(|n| *n >= 1)
            };
            match key {
                "$maxCount" => metadata.max_count = number(),
                "$maxAge" => metadata.max_age_seconds = number(),
                "$tb" => metadata.truncate_before = number().and_then(Revision::new),
                "$acl" => acl = Some(value),
                // Anything else is the application's.
                _ => {}
            }
        });
        if parsed.is_err() {
            return empty;
        }
        Metadata {
            acl: acl.map(|acl| Arc::new(Acl::parse(acl))),
            ..metadata
        }
    }

    /// True if this metadata hides events now or later.
    pub fn has_retention(&self) -> bool {
        self.max_count.is_some() || self.max_age_seconds.is_some() || self.truncate_before.is_some()
    }

    /// True if this metadata soft-deletes the stream.
    pub fn hides_everything(&self) -> bool {
        self.truncate_before == Some(Revision::TOMBSTONE)
    }
}

/// The reason why a part of a stream's metadata would have no effect.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Ineffective {
    /// No key can be read.
    #[error("the metadata of a stream must be a JSON object")]
    NotAnObject,
    /// A key of retention has another type, or is out of range.
    #[error(
        "{key} must be an integer from {min} to 2^63 - 1, without quotes; omit it to set no limit"
    )]
    Value {
        /// The key.
        key: String,
        /// Its lowest valid value.
        min: i64,
    },
    /// A key of retention is set on a stream that stores no events.
    #[error(
        "{key} would have no effect on {stream}, which has no events of its own; set it on the streams that have them"
    )]
    Computed {
        /// The key.
        key: String,
        /// The name of the computed stream.
        stream: String,
    },
    /// `$acl` is set on a system stream whose permissions no ACL changes. Holds the name of that stream.
    #[error(
        "$acl would have no effect on {0}: this system stream is only for administrators, or has the \
         permissions of the stream that its name contains"
    )]
    Acl(String),
    /// A key of `$acl` names somebody for a permission that no ACL grants on this system stream.
    #[error(
        "{key} in $acl would have no effect on {stream}: no ACL grants that on this system stream"
    )]
    AclKey {
        /// The key.
        key: &'static str,
        /// The name of the system stream.
        stream: String,
    },
    /// `$w` or `$d` is set on the log or an index, whose events belong to other streams. Holds its name.
    #[error(
        "$w and $d in $acl would not restrict who adds events to {0} or deletes them; use a policy rule for \
         the prefix of the streams, the tag or the event type"
    )]
    Reservation(String),
    /// A key starts with `$` and has no meaning. Holds at most its first 50 characters.
    #[error(
        "unknown key `{0}` in the metadata of a stream: keys that start with $ are reserved, and Annals \
         supports $maxCount, $maxAge, $tb and $acl"
    )]
    UnknownKey(String),
}

/// Checks the size of an event of a metastream. Its own metadata counts too, because `apply` reads the whole event.
///
/// # Errors
/// The string names the limit.
pub fn check_size(event: &Event) -> Result<(), String> {
    let bytes = event.data().len() + event.metadata().len();
    if bytes > STREAM_METADATA_BYTES_MAX {
        return Err(format!(
            "the metadata of a stream must not exceed {STREAM_METADATA_BYTES_MAX} bytes, but has {bytes}; put large \
             values into an event"
        ));
    }
    Ok(())
}

/// Checks that every reserved key in new metadata for `stream` has its effect. [`Acl::check_metadata`] checks the
/// content of `$acl`.
///
/// # Errors
/// [`Ineffective`] for the first key that would be ignored.
pub fn check(stream: &StreamName, json: &[u8]) -> Result<(), Ineffective> {
    // An event without data clears the metadata.
    if json.is_empty() {
        return Ok(());
    }
    let mut result = Ok(());
    let parsed = for_each_field(json, |key, value| {
        if result.is_ok() {
            result = check_field(stream, key, value);
        }
    });
    parsed.map_err(|_| Ineffective::NotAnObject)?;
    result
}

fn check_field(stream: &StreamName, key: &str, value: &str) -> Result<(), Ineffective> {
    let min: i64 = match key {
        "$maxCount" | "$maxAge" => 1,
        "$tb" => 0,
        "$acl" => return check_acl(stream, value),
        CACHE_CONTROL => return Ok(()),
        _ if key.starts_with('$') => {
            return Err(Ineffective::UnknownKey(key.chars().take(50).collect()));
        }
        _ => return Ok(()),
    };

    // Serializers write null for a setting that is not set.
    if value == "null" {
        return Ok(());
    }
    let key = key.to_owned();
    let is_never_written = check_source(stream.as_str()).is_err();
    if is_never_written || Retention::of(stream.as_str()) == Retention::Derived {
        let stream = stream.to_string();
        return Err(Ineffective::Computed { key, stream });
    }
    match value.parse::<i64>() {
        Ok(number) if number >= min => Ok(()),
        Ok(_) | Err(_) => Err(Ineffective::Value { key, min }),
    }
}

/// Checks that the table of system streams lets an ACL grant what it names.
fn check_acl(stream: &StreamName, json: &str) -> Result<(), Ineffective> {
    let Some(row) = SystemStream::of(stream.as_str()) else {
        return Ok(());
    };
    let has_fixed_readers = match row.readers {
        Readers::Admins | Readers::OfSubject => true,
        Readers::Acl | Readers::AclOrDefaults | Readers::Applications => false,
    };
    let has_fixed_writers = !matches!(row.writers, Writers::Group(_));
    if has_fixed_readers && has_fixed_writers {
        return Err(Ineffective::Acl(stream.to_string()));
    }

    let acl = Acl::parse(json);
    let restricts_changes =
        acl.names(Permission::Write).is_some() || acl.names(Permission::Delete).is_some();
    if row.retention == Retention::Derived && restricts_changes {
        return Err(Ineffective::Reservation(stream.to_string()));
    }

    // A list with only the administrators says what holds anyway. The ACLs of connectors have such lists, and their
    // workers write them back with the rest of the metadata.
    for permission in Permission::ALL {
        let is_fixed = match permission {
            Permission::Read | Permission::ReadMetadata => has_fixed_readers,
            Permission::Write | Permission::WriteMetadata => has_fixed_writers,
            Permission::Delete => true,
        };
        let listed = acl.names(permission).unwrap_or_default();
        if is_fixed && listed.iter().any(|name| name != ADMINS) {
            return Err(Ineffective::AclKey {
                key: permission.key(),
                stream: stream.to_string(),
            });
        }
    }
    Ok(())
}

/// Returns the metadata that a soft delete writes in place of `json`: [`Metadata::SOFT_DELETE`],
/// and the `$acl` of `json` byte for byte. An ACL that is too long to count is replaced by one that
/// means the same.
pub fn soft_delete_keeping_acl(json: &[u8]) -> Bytes {
    const ADMINS_ONLY: &str = r#"{"$r":[],"$w":[],"$d":[],"$mr":[],"$mw":[]}"#;
    let Some(acl) = last_value(json, "$acl") else {
        return Bytes::from_static(Metadata::SOFT_DELETE);
    };
    let acl = if acl.len() > Acl::BYTES_MAX {
        ADMINS_ONLY
    } else {
        acl
    };
    Bytes::from(format!(r#"{{"$tb":{},"$acl":{acl}}}"#, Revision::TOMBSTONE))
}

/// Returns the metadata JSON with `$tb` set to `before`, and every other key unchanged and in its
/// order. This recreates a soft-deleted stream (docs/reference/protocol.md#deleted-streams).
/// Invalid JSON is treated as `{}`.
pub fn with_truncate_before(json: &[u8], before: Revision) -> Bytes {
    let mut out = String::from("{");
    let mut written = false;
    let parsed = for_each_field(json, |key, value| {
        let quoted = serde_json::to_string(key).expect("a string is always JSON");
        let separator = if out.len() > 1 { "," } else { "" };
        if key != "$tb" {
            out.push_str(&format!("{separator}{quoted}:{value}"));
        } else if !written {
            out.push_str(&format!("{separator}{quoted}:{before}"));
            written = true;
        }
    });
    if parsed.is_err() {
        return with_truncate_before(b"{}", before);
    }
    if !written {
        let separator = if out.len() > 1 { "," } else { "" };
        out.push_str(&format!("{separator}\"$tb\":{before}"));
    }
    out.push('}');
    Bytes::from(out)
}

/// The key in an event's metadata by which it belongs to an index `$bc-…`.
pub const CORRELATION_ID: &str = annals_system_streams::metadata_keys::CORRELATION_ID;

static KEY: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(CORRELATION_ID));

/// The text of a whole number that a double represents unambiguously.
pub fn whole_number(number: f64) -> Option<String> {
    /// From here on, several integers share a double.
    const INTEGERS: f64 = 9_007_199_254_740_992.0;
    #[allow(
        clippy::cast_possible_truncation,
        reason = "it is a whole number within the bounds"
    )]
    (number.fract() == 0.0 && number.abs() < INTEGERS).then(|| (number as i64).to_string())
}

/// The value of `$correlationId` in an event's JSON metadata, as in [`id_under`]: the key of the `$bc-`
/// index.
pub fn correlation_id(json: &[u8]) -> Option<String> {
    // Most metadata does not have the key; looking for its bytes is cheaper
    // than parsing.
    KEY.find(json)?;
    id_in(last_value(json, CORRELATION_ID)?)
}

/// Returns a valid JSON value as an id, if it is a non-empty string or a whole number of 64 bits.
fn id_in(value: &str) -> Option<String> {
    let Some(quoted) = value.strip_prefix('"') else {
        let number: serde_json::Number = annals_json::from_str(value).ok()?;
        return (number.is_i64() || number.is_u64()).then(|| number.to_string());
    };

    // Only a string with escapes is parsed again.
    let content = quoted.strip_suffix('"')?;
    if content.contains('\\') {
        return annals_json::from_str(value).ok();
    }
    (!content.is_empty()).then(|| content.to_owned())
}

/// True if metadata has the bytes of a key. That holds for JSON and for a protobuf `Struct` with this key.
pub fn may_have_key(metadata: &[u8], key: &str) -> bool {
    /// Up to this size, preparing a substring search costs more than trying each occurrence of the first byte.
    const SHORT_BYTES: usize = 128;
    let key = key.as_bytes();
    if metadata.len() <= SHORT_BYTES
        && let Some(first) = key.first()
    {
        return memchr::memchr_iter(*first, metadata).any(|at| metadata[at..].starts_with(key));
    }
    memchr::memmem::find(metadata, key).is_some()
}

/// True if JSON metadata is an object with this ASCII key, however the key is escaped.
pub fn has_key(json: &[u8], key: &str) -> bool {
    // Searching is cheaper than parsing.
    let is_possible = may_have_key(json, key) || may_have_key(json, "\\u00");
    is_possible && last_value(json, key).is_some()
}

/// Returns the value of a key in an event's JSON metadata, if it is a non-empty string or a whole number
/// of 64 bits.
pub fn id_under(json: &[u8], key: &str) -> Option<String> {
    if !may_have_key(json, key) {
        return None;
    }
    id_in(last_value(json, key)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_found_in_metadata_of_any_length() {
        for padding in 0..200 {
            let metadata = format!("{}$key", "$".repeat(padding));
            assert!(may_have_key(metadata.as_bytes(), "$key"));
            assert!(!may_have_key(metadata.as_bytes(), "$keys"));
        }
    }

    #[test]
    fn the_soft_delete_metadata_hides_everything() {
        assert!(Metadata::parse(Metadata::SOFT_DELETE).hides_everything());
    }

    #[test]
    fn a_soft_delete_keeps_the_acl_and_nothing_else() {
        let too_long = format!(r#"{{"$acl":{{"$r":"{}"}}}}"#, "x".repeat(Acl::BYTES_MAX));
        for json in [
            r#"{"$maxCount":3,"$acl":{"$r":"ann"},"own":1}"#,
            r#"{"$acl":{"$r":"$all"},"$acl":{"$r":"ann"}}"#,
            r#"{"\u0024acl":{"$r":"ann"}}"#,
            r#"{"$acl":7}"#,
            r#"{"$maxAge":5}"#,
            &too_long,
        ] {
            let before = Metadata::parse(json.as_bytes());
            let after = Metadata::parse(&soft_delete_keeping_acl(json.as_bytes()));
            assert_eq!(
                after,
                Metadata {
                    acl: before.acl,
                    ..Metadata::parse(Metadata::SOFT_DELETE)
                }
            );
        }
    }

    #[test]
    fn what_cannot_be_read_counts_as_absent() {
        let absent = Metadata {
            present: true,
            ..Metadata::default()
        };
        for json in [
            "",
            "no",
            "[]",
            "{",
            r#"{"$maxCount":0}"#,
            r#"{"$tb":-1}"#,
            r#"{"$maxAge":"10"}"#,
            "{\"$maxCount\":1.5}",
        ] {
            assert_eq!(Metadata::parse(json.as_bytes()), absent, "{json}");
        }
    }

    fn checked(stream: &str, json: &str) -> Result<(), Ineffective> {
        let stream = StreamName::new(stream.to_owned()).expect("a valid name");
        check(&stream, json.as_bytes())
    }

    #[test]
    fn metadata_that_would_be_ignored_is_rejected() {
        for json in ["no", "[]", r#"{"$maxCount":5,}"#] {
            assert_eq!(checked("a", json), Err(Ineffective::NotAnObject), "{json}");
        }
        for json in [
            r#"{"$maxCount":"5"}"#,
            r#"{"$maxCount":0}"#,
            r#"{"\u0024maxAge":1.5}"#,
            r#"{"$tb":-1,"own":1}"#,
            r#"{"$tb":9223372036854775808}"#,
        ] {
            assert!(
                matches!(checked("a", json), Err(Ineffective::Value { .. })),
                "{json}"
            );
        }
        for key in ["$maxcount", "$truncateBefore", "$tmp"] {
            let unknown = Ineffective::UnknownKey(key.to_owned());
            assert_eq!(checked("a", &format!(r#"{{"{key}":5}}"#)), Err(unknown));
        }
        for json in [
            "",
            r#"{"$maxCount": 1, "$maxAge": null, "$tb": 0, "$cacheControl": 15, "own": {"$x": "5"}}"#,
            r#"{"$tb":9223372036854775807}"#,
        ] {
            assert_eq!(checked("a", json), Ok(()), "{json}");
        }
    }

    #[test]
    fn a_computed_stream_can_have_an_acl_but_no_retention() {
        for stream in ["$all", "$ce-k", "$et-T", "$bc-1", "$tag-a", "$streams"] {
            for key in ["$maxCount", "$maxAge", "$tb"] {
                let result = checked(stream, &format!(r#"{{"{key}":5}}"#));
                assert!(
                    matches!(result, Err(Ineffective::Computed { .. })),
                    "{key} on {stream}"
                );
            }
            assert_eq!(checked(stream, r#"{"$acl":{"$r":"ann"},"own":1}"#), Ok(()));
        }
        assert!(checked("$category-k", r#"{"$maxAge":5}"#).is_err());
        assert_eq!(checked("$audit", r#"{"$maxAge":5}"#), Ok(()));
    }

    #[test]
    fn an_acl_is_rejected_where_the_table_fixes_the_permissions() {
        let acl = r#"{"$acl":{"$r":"ann"}}"#;
        for stream in ["$snapshot-cart@order-1", "$mine", "$$order-1"] {
            let ignored = Ineffective::Acl(stream.to_owned());
            assert_eq!(checked(stream, acl), Err(ignored));
            assert_eq!(checked(stream, r#"{"$maxCount":1}"#), Ok(()));
        }
        for stream in ["order-1", "$audit", "$connector-a", "$projections-a"] {
            assert_eq!(checked(stream, acl), Ok(()), "{stream}");
        }
    }

    #[test]
    fn an_acl_cannot_name_anybody_for_a_permission_that_the_table_reserves() {
        let acl = |key: &str, names: &str| format!(r#"{{"$acl":{{"$r":"ann","{key}":{names}}}}}"#);
        for (stream, key) in [("$audit", "$w"), ("$all", "$mw"), ("$connector-a", "$d")] {
            let ignored = Ineffective::AclKey {
                key,
                stream: stream.to_owned(),
            };
            assert_eq!(
                checked(stream, &acl(key, r#"["$admins","ann"]"#)),
                Err(ignored)
            );
            assert_eq!(checked(stream, &acl(key, r#""$admins""#)), Ok(()));
            assert_eq!(checked(stream, &acl(key, "[]")), Ok(()));
        }
        for stream in ["$tag-a", "$et-T", "$ce-k", "$bc-1", "$streams", "$all"] {
            for key in ["$w", "$d"] {
                let reservation = Ineffective::Reservation(stream.to_owned());
                assert_eq!(checked(stream, &acl(key, "[]")), Err(reservation));
            }
        }
        let on_filter = Ineffective::Acl("$idx-all".to_owned());
        assert_eq!(checked("$idx-all", &acl("$mr", "[]")), Err(on_filter));
        for (stream, key) in [("$ce-k", "$mr"), ("$connector-a", "$w"), ("order-1", "$d")] {
            assert_eq!(checked(stream, &acl(key, r#""ann""#)), Ok(()), "{stream}");
        }
    }

    #[test]
    fn undeleting_keeps_every_other_key_as_it_was() {
        let json = br#"{"$maxCount": 3, "$tb":9223372036854775807,"x": {"y":1.50}}"#;
        assert_eq!(
            with_truncate_before(json, Revision::saturating(7)),
            r#"{"$maxCount":3,"$tb":7,"x":{"y":1.50}}"#.as_bytes()
        );
        assert_eq!(
            with_truncate_before(b"junk", Revision::saturating(7)),
            r#"{"$tb":7}"#.as_bytes()
        );
        assert_eq!(
            with_truncate_before(b"{\"a\":1}", Revision::saturating(7)),
            r#"{"a":1,"$tb":7}"#.as_bytes()
        );
    }

    #[test]
    fn a_correlation_id_is_a_string_at_the_top() {
        assert_eq!(
            correlation_id(br#"{"$correlationId":"a-1"}"#),
            Some("a-1".into())
        );
        assert_eq!(correlation_id(br#"{"x":{"$correlationId":"a"}}"#), None);
        assert_eq!(correlation_id(br#"{"$correlationId":""}"#), None);
        assert_eq!(correlation_id(br#"$correlationId"#), None);
    }

    #[test]
    fn an_id_under_a_custom_key_is_a_string_or_a_whole_number_at_the_top() {
        let id = |json: &str| id_under(json.as_bytes(), "flow");
        assert_eq!(id(r#"{"flow":"a\u002d1"}"#), Some("a-1".into()));
        assert_eq!(id(r#"{"flow":"a","flow": -7}"#), Some("-7".into()));
        for none in [
            r#"{"flow":""}"#,
            r#"{"flow":null}"#,
            r#"{"flow":1.5}"#,
            r#"{"$flow":"a"}"#,
            r#"{"x":{"flow":"a"}}"#,
            "flow",
        ] {
            assert_eq!(id(none), None, "{none}");
        }
    }

    #[test]
    fn a_correlation_id_that_is_a_whole_number_is_its_text() {
        let number = |json: &str| correlation_id(json.as_bytes());
        assert_eq!(number(r#"{"$correlationId":123}"#), Some("123".into()));
        assert_eq!(
            number("{\"a\":{\"$correlationId\":7}, \"$correlationId\" :\n -5 }"),
            Some("-5".into())
        );
        assert_eq!(
            number(r#"{"$correlationId":18446744073709551615}"#),
            Some(u64::MAX.to_string())
        );
        for none in [
            r#"{"$correlationId":1.5}"#,
            r#"{"$correlationId":1e30}"#,
            r#"{"$correlationId":null}"#,
            r#"{"x":{"$correlationId":1}}"#,
            r#"{"$correlationId":1"#,
            r#""$correlationId":"#,
            "",
        ] {
            assert_eq!(number(none), None, "{none}");
        }
    }
}
