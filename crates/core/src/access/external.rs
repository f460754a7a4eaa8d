//! External identities: callers that an identity provider has authenticated.
//!
//! The name of such a caller is `<provider>:<subject>`. The login name of an account cannot contain a
//! colon, so the two never collide.
//!
//! Its permissions depend on two streams: `$providers`, which has the mappings to groups, and
//! `$identity-<name>`, which has its revocations. A command carries the revisions of both
//! ([`super::Proof::External`]), and `apply` rejects it if either has moved. `apply` never reads their
//! content.

use annals_system_streams::names;
use serde::{Deserialize, Serialize};

use crate::StreamName;

/// The maximum length of a provider's name, in bytes.
pub const PROVIDER_BYTES_MAX: usize = 32;

/// The maximum length of a subject, in bytes (OpenID Connect Core 1.0, section 2).
pub const SUBJECT_BYTES_MAX: usize = 255;

/// The maximum number of groups of an external identity. They are part of each of its commands.
pub const GROUPS_MAX: usize = 32;

/// The maximum total length of the names of those groups, in bytes.
pub const GROUPS_BYTES_MAX: usize = 1024;

/// The rule that the name of an external identity breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// It has no colon.
    #[error("the name of an external identity is <provider>:<subject>")]
    NoProvider,
    /// The part before the colon is not valid.
    #[error(
        "the name of a provider has 1 to {PROVIDER_BYTES_MAX} lower-case letters, digits and hyphens"
    )]
    Provider,
    /// The part after the colon is not valid.
    #[error("a subject has 1 to {SUBJECT_BYTES_MAX} bytes, and no control characters")]
    Subject,
}

/// Checks that a provider can have this name.
///
/// # Errors
/// [`NameError::Provider`].
pub fn check_provider_name(provider: &str) -> Result<(), NameError> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let has_valid_length = (1..=PROVIDER_BYTES_MAX).contains(&provider.len());
    if has_valid_length && provider.bytes().all(is_allowed) {
        Ok(())
    } else {
        Err(NameError::Provider)
    }
}

/// The validated name of an external identity: `<provider>:<subject>`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct ExternalName {
    name: String,
    provider_len: usize,
}

impl ExternalName {
    /// Joins the two parts. The subject may contain colons, as those of Kubernetes do.
    ///
    /// # Errors
    /// [`NameError`].
    pub fn new(provider: &str, subject: &str) -> Result<Self, NameError> {
        check_provider_name(provider)?;
        let has_valid_length = (1..=SUBJECT_BYTES_MAX).contains(&subject.len());
        if !has_valid_length || subject.chars().any(char::is_control) {
            return Err(NameError::Subject);
        }
        Ok(ExternalName {
            name: format!("{provider}:{subject}"),
            provider_len: provider.len(),
        })
    }

    /// Splits a name at its first colon.
    ///
    /// # Errors
    /// [`NameError`].
    pub fn parse(name: &str) -> Result<Self, NameError> {
        let (provider, subject) = name.split_once(':').ok_or(NameError::NoProvider)?;
        ExternalName::new(provider, subject)
    }

    /// Returns the whole name, as ACLs, policies and `created_by` have it.
    pub fn as_str(&self) -> &str {
        &self.name
    }

    /// Returns the part before the first colon.
    pub fn provider(&self) -> &str {
        &self.name[..self.provider_len]
    }

    /// Returns the part after the first colon.
    pub fn subject(&self) -> &str {
        &self.name[self.provider_len + 1..]
    }

    /// Returns the stream with the revocations of this identity.
    pub fn revocation_stream(&self) -> StreamName {
        let stream = format!("{}{}", names::IDENTITY, self.name);
        StreamName::new(stream).expect("the name is shorter than that of a stream may be")
    }
}

impl TryFrom<String> for ExternalName {
    type Error = NameError;

    fn try_from(name: String) -> Result<Self, NameError> {
        ExternalName::parse(&name)
    }
}

impl From<ExternalName> for String {
    fn from(name: ExternalName) -> String {
        name.name
    }
}

/// Returns the stream whose latest event defines all identity providers.
pub fn providers_stream() -> StreamName {
    StreamName::new(names::PROVIDERS).expect("our own names are valid")
}

/// The facts that a provider has asserted about a caller, after the node has verified them. They
/// contain no secret, and grant nothing until the provider's mappings turn them into groups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Assertion {
    /// The name of the caller.
    pub name: ExternalName,
    /// The revision of `$providers` that introduced the settings with which the credentials were
    /// verified. The assertion is void once the provider has other settings.
    pub settings_revision: u64,
    /// The caller's groups, as the provider names them.
    pub provider_groups: Vec<String>,
    /// When the credentials were issued, in seconds since 1970. `None` if a token does not say.
    pub issued_at: Option<u64>,
    /// The first second since 1970 in which the assertion is no longer accepted. Any tolerance for
    /// clock skew is included.
    pub valid_until: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::check_login;

    #[test]
    fn a_name_is_split_at_its_first_colon() {
        let name = ExternalName::parse("k8s:system:serviceaccount:shop:api").expect("valid");
        assert_eq!(name.provider(), "k8s");
        assert_eq!(name.subject(), "system:serviceaccount:shop:api");
        assert!(check_login(name.as_str()).is_err());
    }

    #[test]
    fn invalid_names_are_rejected() {
        let too_long = format!("corp:{}", "a".repeat(SUBJECT_BYTES_MAX + 1));
        for (name, expected) in [
            ("ann", NameError::NoProvider),
            (":ann", NameError::Provider),
            ("$projection:ann", NameError::Provider),
            ("Corp:ann", NameError::Provider),
            ("corp:", NameError::Subject),
            ("corp:a\nb", NameError::Subject),
            (too_long.as_str(), NameError::Subject),
        ] {
            assert_eq!(ExternalName::parse(name), Err(expected), "{name}");
        }
    }

    #[test]
    fn the_longest_name_has_a_revocation_stream() {
        let provider = "p".repeat(PROVIDER_BYTES_MAX);
        let name = ExternalName::new(&provider, &"s".repeat(SUBJECT_BYTES_MAX)).expect("valid");
        assert!(name.revocation_stream().as_str().ends_with(name.as_str()));
    }
}
