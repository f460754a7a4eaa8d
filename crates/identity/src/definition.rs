//! The definition of an identity provider, as an administrator writes it.
//!
//! ```
//! let provider = annals_identity::Provider::from_toml(r#"
//!     name = "corp"
//!
//!     [oidc]
//!     issuer = "https://login.example.com/realms/corp"
//!     audience = "annals"
//!
//!     [groups]
//!     platform-team = ["$ops"]
//! "#)?;
//! let groups = provider.map_groups("ann", &["platform-team".into(), "$admins".into()]);
//! assert_eq!(groups, Ok(vec!["$ops".to_owned()]));
//! # Ok::<(), annals_identity::DefinitionError>(())
//! ```
//!
//! An unknown key is an error, because a misspelled restriction would otherwise be ignored.

mod ldap;
mod oidc;

use std::collections::{BTreeMap, BTreeSet};

use annals_core::access::external::{self, ExternalName, GROUPS_BYTES_MAX, GROUPS_MAX};
use annals_core::access::{EVERYBODY, VOUCHED, check_login};
use serde::{Deserialize, Serialize};

pub use self::ldap::Ldap;
pub use self::oidc::{CliLogin, ConsoleLogin, Oidc, check_endpoint};

/// The maximum size of the definition of a provider, in bytes.
/// Limit (identity): INVALID_ARGUMENT.
pub const DEFINITION_BYTES_MAX: usize = 48 * 1024;

/// An identity provider. It has either `oidc` or `ldap`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Provider {
    /// The part before the colon in the names of its identities.
    pub name: String,
    /// The local account as which a projection runs if one of these identities creates it without
    /// naming an account.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run_as: Option<String>,
    /// The settings of a provider that issues tokens.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oidc: Option<Oidc>,
    /// The settings of a directory that checks passwords.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ldap: Option<Ldap>,
    /// For each group of the provider, the groups that its members have in Annals.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<String, Vec<String>>,
    /// For each subject, the groups that it has in Annals.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub subjects: BTreeMap<String, Vec<String>>,
}

/// The settings with which a provider's credentials are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol<'a> {
    /// Bearer tokens.
    Oidc(&'a Oidc),
    /// Names and passwords.
    Ldap(&'a Ldap),
}

/// The reason why a definition is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {problem}")]
pub struct DefinitionError {
    /// The key, such as `oidc.issuer`.
    pub key: &'static str,
    /// What is wrong with its value.
    pub problem: String,
}

impl DefinitionError {
    pub(crate) fn new(key: &'static str, problem: impl Into<String>) -> Self {
        DefinitionError {
            key,
            problem: problem.into(),
        }
    }
}

/// The reason why the mappings give an identity no usable groups. It is then rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MappingError {
    /// No mapping matches.
    #[error("neither the subject nor any of its groups is mapped to a group")]
    NoGroup,
    /// The groups would not fit into a command.
    #[error(
        "the identity is mapped to more than {GROUPS_MAX} groups, or their names exceed \
         {GROUPS_BYTES_MAX} bytes"
    )]
    TooManyGroups,
}

impl Provider {
    /// Parses and validates a definition.
    ///
    /// # Errors
    /// [`DefinitionError`].
    pub fn from_toml(text: &str) -> Result<Provider, DefinitionError> {
        if text.len() > DEFINITION_BYTES_MAX {
            let problem = format!("must not exceed {DEFINITION_BYTES_MAX} bytes");
            return Err(DefinitionError::new("definition", problem));
        }
        let provider: Provider = toml::from_str(text).map_err(|error| {
            // The full error quotes the line, which may have a password that does not belong there.
            let offset = error.span().map_or(0, |span| span.start);
            let line = text.bytes().take(offset).filter(|byte| *byte == b'\n');
            let problem = format!("line {}: {}", line.count() + 1, error.message());
            DefinitionError::new("definition", problem)
        })?;
        provider.validate()?;
        Ok(provider)
    }

    /// Returns the definition in the form that [`Provider::from_toml`] reads.
    pub fn to_toml(&self) -> String {
        toml::to_string(self).expect("a definition consists of strings, numbers and tables")
    }

    /// Returns the settings of the provider's protocol. `None` only if the definition is invalid.
    pub fn protocol(&self) -> Option<Protocol<'_>> {
        match (&self.oidc, &self.ldap) {
            (Some(oidc), None) => Some(Protocol::Oidc(oidc)),
            (None, Some(ldap)) => Some(Protocol::Ldap(ldap)),
            (None, None) | (Some(_), Some(_)) => None,
        }
    }

    /// Returns the groups that an identity has in Annals, sorted. `provider_groups` are its groups as
    /// the provider names them. One that has no mapping grants nothing, whatever its name is.
    ///
    /// # Errors
    /// [`MappingError`].
    pub fn map_groups(
        &self,
        subject: &str,
        provider_groups: &[String],
    ) -> Result<Vec<String>, MappingError> {
        let mut groups = BTreeSet::new();
        if let Some(mapped) = self.subjects.get(subject) {
            groups.extend(mapped);
        }
        for provider_group in provider_groups {
            if let Some(mapped) = self.groups.get(provider_group) {
                groups.extend(mapped);
            }
        }

        if groups.is_empty() {
            return Err(MappingError::NoGroup);
        }
        let bytes: usize = groups.iter().map(|group| group.len()).sum();
        if groups.len() > GROUPS_MAX || bytes > GROUPS_BYTES_MAX {
            return Err(MappingError::TooManyGroups);
        }
        Ok(groups.into_iter().cloned().collect())
    }

    /// Checks everything that does not depend on other providers or on files.
    ///
    /// # Errors
    /// [`DefinitionError`].
    pub fn validate(&self) -> Result<(), DefinitionError> {
        external::check_provider_name(&self.name)
            .map_err(|error| DefinitionError::new("name", error.to_string()))?;
        if let Some(login) = &self.run_as {
            check_login(login)
                .map_err(|error| DefinitionError::new("run_as", error.to_string()))?;
        }
        match self.protocol() {
            Some(Protocol::Ldap(ldap)) => ldap.validate(self)?,
            Some(Protocol::Oidc(oidc)) => oidc.validate(&self.name)?,
            None => {
                let problem = "a provider needs either the table [oidc] or the table [ldap]";
                return Err(DefinitionError::new("definition", problem));
            }
        }

        if self.groups.is_empty() && self.subjects.is_empty() {
            let problem = "map at least one group or subject, or nobody could log in";
            return Err(DefinitionError::new("groups", problem));
        }
        for (provider_group, groups) in &self.groups {
            check_mapping("groups", provider_group, groups)?;
        }
        for (subject, groups) in &self.subjects {
            ExternalName::new(&self.name, subject)
                .map_err(|error| DefinitionError::new("subjects", error.to_string()))?;
            check_mapping("subjects", subject, groups)?;
        }
        Ok(())
    }
}

/// Checks the groups to which one group or subject of the provider is mapped.
fn check_mapping(key: &'static str, from: &str, groups: &[String]) -> Result<(), DefinitionError> {
    let bytes: usize = groups.iter().map(String::len).sum();
    if groups.is_empty() || groups.len() > GROUPS_MAX || bytes > GROUPS_BYTES_MAX {
        let problem = format!(
            "`{from}` needs 1 to {GROUPS_MAX} groups, with at most {GROUPS_BYTES_MAX} bytes in total"
        );
        return Err(DefinitionError::new(key, problem));
    }
    for group in groups {
        if group.is_empty()
            || group == EVERYBODY
            || group == VOUCHED
            || group.chars().any(char::is_control)
        {
            let problem = format!(
                "`{from}`: a group name must not be empty, contain control characters, or be {EVERYBODY} or {VOUCHED}"
            );
            return Err(DefinitionError::new(key, problem));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const OIDC: &str = "[oidc]\nissuer = 'https://login.example.com'\naudience = 'annals'\n";

    fn parse(rest: &str) -> Result<Provider, DefinitionError> {
        Provider::from_toml(&format!("name = 'corp'\n{rest}"))
    }

    #[test]
    fn only_mappings_grant_groups() {
        let mappings = "[groups]\nshop = ['orders']\n[subjects]\nbot = ['$ops', 'orders']";
        let provider = parse(&format!("{OIDC}{mappings}")).expect("valid");
        let claimed = ["$admins".to_owned(), "ann".to_owned(), "shop".to_owned()];

        assert_eq!(
            provider.map_groups("admin", &claimed).expect("mapped"),
            ["orders"]
        );
        assert_eq!(
            provider.map_groups("bot", &claimed).expect("mapped"),
            ["$ops", "orders"]
        );
        assert_eq!(
            provider.map_groups("shop", &claimed[..2]),
            Err(MappingError::NoGroup)
        );
        assert_eq!(Provider::from_toml(&provider.to_toml()), Ok(provider));
    }

    #[test]
    fn an_invalid_definition_names_its_key() {
        let mapped = "[groups]\na = ['b']";
        for (rest, key) in [
            (mapped.to_owned(), "definition"),
            (OIDC.to_owned(), "groups"),
            (format!("{OIDC}[groups]\na = ['$all']"), "groups"),
            (format!("{OIDC}[groups]\na = ['$vouched']"), "groups"),
            (format!("{OIDC}[subjects]\na = []"), "subjects"),
            (format!("{OIDC}audiense = 'x'\n{mapped}"), "definition"),
            (format!("{OIDC}ca_file = '../ca'\n{mapped}"), "definition"),
            (
                format!("{OIDC}{mapped}").replace("https", "http"),
                "oidc.issuer",
            ),
            (
                format!(
                    "{OIDC}[oidc.console]\nclient_id = 'c'\nredirect_url = 'https://a/'\n{mapped}"
                ),
                "oidc.console.redirect_url",
            ),
            (
                format!("{OIDC}[oidc.cli]\nclient_id = 'c'\nparameters.scope = 'a'\n{mapped}"),
                "oidc.cli.parameters",
            ),
            (
                format!("{OIDC}[oidc.cli]\nclient_id = 'annals'\n{mapped}"),
                "oidc.cli.client_id",
            ),
        ] {
            assert_eq!(parse(&rest).expect_err(&rest).key, key, "{rest}");
        }
    }
}
