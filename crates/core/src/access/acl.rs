//! Access control lists (ACLs), and the defaults in `$settings`.

use annals_json::for_each_field;
use bytes::{Buf, BufMut};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::value::RawValue;
use std::collections::BTreeMap;

use super::Permission;

/// An access control list: the users and groups that have each permission. An entry is `None` if
/// the ACL does not mention that permission.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Acl([Option<Vec<String>>; 5]);

/// The permissions on streams whose own metadata does not mention them (`$settings`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Defaults {
    /// For application streams.
    pub user: Acl,
    /// For streams whose name starts with `$`.
    pub system: Acl,
    /// For projections. Only `$r` has a meaning, and `apply` never consults it.
    pub projections: Acl,
}

/// One name or several.
#[derive(Deserialize)]
#[serde(untagged)]
enum Names {
    One(String),
    Many(Vec<String>),
    Other(IgnoredAny),
}

impl Acl {
    /// The maximum size of an ACL's JSON, in bytes. A larger ACL is treated as invalid, because
    /// each node keeps the ACLs of active streams in memory.
    /// Limit (credentials): only administrators can access the stream.
    pub const BYTES_MAX: usize = 16 * 1024;

    /// The maximum number of names in an ACL, in all its lists. Each takes about 50 bytes of memory, however short it is.
    /// Limit (credentials): INVALID_ARGUMENT; after an import, only administrators can access the stream.
    pub const NAMES_MAX: usize = 500;

    /// Returns an ACL that admits only administrators.
    pub(super) fn closed() -> Self {
        Acl(std::array::from_fn(|_| Some(Vec::new())))
    }

    /// Returns an ACL that mentions every permission, in the order of [`Permission::ALL`].
    pub(super) fn complete(lists: [Vec<String>; 5]) -> Self {
        Acl(lists.map(Some))
    }

    /// The value of `$acl` in a stream's metadata, if it has the key.
    pub fn in_metadata(json: &[u8]) -> Option<Self> {
        annals_json::last_value(json, "$acl").map(Acl::parse)
    }

    /// Rejects metadata whose `$acl` would be ignored, or is invalid and would admit only administrators.
    ///
    /// # Errors
    /// The string names the invalid part.
    pub fn check_metadata(json: &[u8]) -> Result<(), String> {
        let mut acl = None;
        let keep_acl = |key: &str, value| {
            if key == "$acl" {
                acl = Some(value);
            }
        };
        let is_object = for_each_field(json, keep_acl).is_ok();
        if !is_object && memchr::memmem::find(json, b"$acl").is_some() {
            return Err("the metadata is not a JSON object, so its $acl would be ignored".into());
        }
        let Some(acl) = acl else {
            return Ok(());
        };
        Acl::check(acl)
            .map_err(|why| format!("invalid $acl: {why}. To use the defaults, omit $acl"))
    }

    /// Returns the metadata of a stream without `$acl`. `None` if it has no such field.
    pub fn remove_from(metadata: &[u8]) -> Option<String> {
        let mut has_acl = false;
        let mut rest = String::from("{");
        let copy_others = |key: &str, value: &str| {
            if key == "$acl" {
                has_acl = true;
                return;
            }
            if rest.len() > 1 {
                rest.push(',');
            }
            rest.push_str(&serde_json::Value::from(key).to_string());
            rest.push(':');
            rest.push_str(value);
        };
        annals_json::for_each_field(metadata, copy_others).ok()?;
        rest.push('}');
        has_acl.then_some(rest)
    }

    /// Parses an ACL. An invalid value grants the permission to no account.
    pub fn parse(json: &str) -> Self {
        if json.len() > Self::BYTES_MAX {
            return Self::closed();
        }
        let Ok(fields) = annals_json::from_str::<BTreeMap<String, Names>>(json) else {
            return Self::closed();
        };
        let mut acl = Acl::default();
        for permission in Permission::ALL {
            acl.0[permission as usize] = fields.get(permission.key()).map(|names| match names {
                Names::One(name) => vec![name.clone()],
                Names::Many(names) => names.clone(),
                Names::Other(_) => Vec::new(),
            });
        }
        if acl.all_names().count() > Self::NAMES_MAX {
            return Self::closed();
        }
        acl
    }

    /// Returns roughly the memory that its names take, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let of_name = |name: &String| size_of::<String>() + name.len().next_multiple_of(16);
        self.all_names().map(of_name).sum()
    }

    fn all_names(&self) -> impl Iterator<Item = &String> {
        self.0.iter().flatten().flatten()
    }

    /// Rejects JSON that [`Acl::parse`] would not read completely.
    ///
    /// # Errors
    /// The string names the unread part.
    pub fn check(json: &str) -> Result<(), String> {
        if json.len() > Self::BYTES_MAX {
            return Err(format!("an ACL must not exceed {} bytes", Self::BYTES_MAX));
        }
        let fields: BTreeMap<String, Names> =
            annals_json::from_str(json).map_err(|_| "an ACL must be a JSON object".to_owned())?;
        let mut name_count = 0;
        for (key, names) in fields {
            if !Permission::ALL
                .iter()
                .any(|permission| permission.key() == key)
            {
                return Err(format!(
                    "unknown permission `{key}`: valid permissions are $r, $w, $d, $mr and $mw"
                ));
            }
            let names = match names {
                Names::One(name) => vec![name],
                Names::Many(names) => names,
                Names::Other(_) => {
                    return Err(format!("`{key}` must be a name or a list of names"));
                }
            };
            check_names(&key, &names)?;
            name_count += names.len();
        }
        if name_count > Self::NAMES_MAX {
            return Err(format!(
                "an ACL must not have more than {} names; name a group instead",
                Self::NAMES_MAX
            ));
        }
        Ok(())
    }

    /// Returns the users and groups that have a permission, or `None` if the ACL does not mention
    /// it.
    pub fn names(&self, permission: Permission) -> Option<&[String]> {
        self.0[permission as usize].as_deref()
    }

    /// Appends the encoded list to `out`: the set of permissions that it mentions, then their
    /// names.
    pub fn put(&self, out: &mut Vec<u8>) {
        let mut mentioned = 0u8;
        for permission in Permission::ALL {
            if self.names(permission).is_some() {
                mentioned |= 1 << permission as u8;
            }
        }
        out.put_u8(mentioned);

        for names in self.0.iter().flatten() {
            out.put_u16_le(length(names.len()));
            for name in names {
                out.put_u16_le(length(name.len()));
                out.put_slice(name.as_bytes());
            }
        }
    }

    /// Decodes an ACL from the start of `bytes` and advances past it. Returns `None` if it is
    /// invalid.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        // One bit for each permission that the ACL mentions.
        let mentioned = bytes.try_get_u8().ok()?;
        if mentioned >> Permission::ALL.len() != 0 {
            return None;
        }

        let mut acl = Acl::default();
        for permission in Permission::ALL {
            if mentioned & (1 << permission as u8) == 0 {
                continue;
            }
            let count = bytes.try_get_u16_le().ok()?;
            // Each name takes at least two bytes.
            let mut names = Vec::with_capacity(usize::from(count).min(bytes.len() / 2));
            for _ in 0..count {
                let len = usize::from(bytes.try_get_u16_le().ok()?);
                let (name, rest) = bytes.split_at_checked(len)?;
                names.push(std::str::from_utf8(name).ok()?.to_owned());
                *bytes = rest;
            }
            acl.0[permission as usize] = Some(names);
        }
        Some(acl)
    }
}

/// Rejects a blank name in the list of a permission. It matches nobody, and is usually a variable that was not set.
pub(super) fn check_names(key: &str, names: &[String]) -> Result<(), String> {
    if names.iter().any(|name| name.trim().is_empty()) {
        return Err(format!(
            "`{key}` has a blank name; to admit only administrators, use []"
        ));
    }
    Ok(())
}

/// Cannot fail: the whole list has at most [`Acl::BYTES_MAX`].
fn length(len: usize) -> u16 {
    u16::try_from(len).expect("a list of names is short")
}

const USER: &str = "$userStreamAcl";
const SYSTEM: &str = "$systemStreamAcl";
const PROJECTIONS: &str = "$projectionAcl";

impl Defaults {
    /// Parses the defaults from the latest event of `$settings`. As with stream metadata, invalid
    /// JSON is treated as absent.
    pub fn parse(json: &[u8]) -> Self {
        let Ok(fields) = annals_json::from_slice::<BTreeMap<String, Box<RawValue>>>(json) else {
            return Defaults::default();
        };
        let of = |key: &str| {
            fields
                .get(key)
                .map(|value| Acl::parse(value.get()))
                .unwrap_or_default()
        };
        Defaults {
            user: of(USER),
            system: of(SYSTEM),
            projections: of(PROJECTIONS),
        }
    }

    /// Rejects JSON that [`Defaults::parse`] would partly ignore, because the ignored part would
    /// leave permissions in place that were meant to be revoked.
    ///
    /// # Errors
    /// The string names the part that would be ignored.
    pub fn check(json: &[u8]) -> Result<(), String> {
        let fields: BTreeMap<String, Box<RawValue>> =
            annals_json::from_slice(json).map_err(|_| "expected a JSON object".to_owned())?;
        for (key, value) in &fields {
            match key.as_str() {
                USER | SYSTEM => Acl::check(value.get())?,
                PROJECTIONS => {
                    Acl::check(value.get())?;
                    let acl = Acl::parse(value.get());
                    for permission in Permission::ALL {
                        if permission != Permission::Read && acl.names(permission).is_some() {
                            let key = permission.key();
                            return Err(format!("{PROJECTIONS} supports only $r, not {key}"));
                        }
                    }
                }
                other => {
                    return Err(format!(
                        "unknown key `{other}`: valid keys are {USER}, {SYSTEM} and {PROJECTIONS}"
                    ));
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn new_metadata_cannot_have_an_acl_that_would_lock_its_writer_out() {
        let check = |acl: &str| Acl::check_metadata(format!(r#"{{"$acl":{acl}}}"#).as_bytes());
        for valid in ["{}", r#"{"$r":"shop","$w":[]}"#] {
            assert_eq!(check(valid), Ok(()));
        }
        for invalid in [
            "null",
            r#""$userStreamAcl""#,
            r#"["shop"]"#,
            r#"{"$r":null}"#,
            r#"{"$r":7}"#,
            r#"{"$r":""}"#,
            r#"{"$w":["shop"," "]}"#,
            r#"{"r":"shop"}"#,
        ] {
            assert!(check(invalid).is_err(), "{invalid}");
        }
        assert!(Acl::check_metadata(br#"{"\u0024acl":7}"#).is_err());
    }

    #[test]
    fn an_acl_with_too_many_names_is_rejected_and_admits_no_account() {
        let with_readers =
            |count| serde_json::json!({"$r": vec!["a"; count], "$w": "b"}).to_string();
        let largest = with_readers(Acl::NAMES_MAX - 1);
        assert_eq!(Acl::check(&largest), Ok(()));
        assert_eq!(Acl::parse(&largest).all_names().count(), Acl::NAMES_MAX);

        let too_large = with_readers(Acl::NAMES_MAX);
        assert!(Acl::check(&too_large).is_err());
        assert_eq!(Acl::parse(&too_large), Acl::closed());
    }

    #[test]
    fn defaults_that_would_not_be_read_are_found() {
        let check = |json: &str| Defaults::check(json.as_bytes());
        for permission in [
            "{}",
            r#"{"$userStreamAcl":{"$r":"$all","$w":["shop"]}}"#,
            r#"{"$systemStreamAcl":{}}"#,
        ] {
            assert_eq!(check(permission), Ok(()), "{permission}");
        }
        for (wrong, said) in [
            ("nonsense", "JSON"),
            ("[]", "JSON"),
            (r#"{"userStreamAcl":{}}"#, "`userStreamAcl`"),
            (r#"{"$userStreamAcl":{"r":"shop"}}"#, "`r`"),
            (r#"{"$userStreamAcl":{"$w":7}}"#, "`$w`"),
            (r#"{"$userStreamAcl":"shop"}"#, "object"),
        ] {
            let why = check(wrong).expect_err(wrong);
            assert!(why.contains(said), "{wrong}: {why}");
        }
    }

    proptest! {
        #[test]
        fn a_list_is_read_as_it_was_written(
            lists in proptest::array::uniform5(proptest::option::of(proptest::collection::vec(".{0,9}", 0..5))),
        ) {
            let acl = Acl(lists);
            let mut bytes = Vec::new();
            acl.put(&mut bytes);
            bytes.push(7);
            let mut rest = &bytes[..];
            prop_assert_eq!(Acl::take(&mut rest), Some(acl));
            prop_assert_eq!(rest, [7]);
            bytes.truncate(bytes.len() - 2);
            prop_assert_eq!(Acl::take(&mut &bytes[..]), None);
        }

        #[test]
        fn any_bytes_are_a_list_or_none(bytes: Vec<u8>) {
            let _ = Acl::take(&mut &bytes[..]);
        }
    }
}
