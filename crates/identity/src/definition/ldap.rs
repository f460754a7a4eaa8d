//! The settings of a directory that checks passwords (LDAP).

use rustls::pki_types::ServerName;
use serde::{Deserialize, Serialize};
use url::Url;

use super::{DefinitionError, Provider};
use crate::SecretName;
use crate::ldap::filter::{self, Filter};
use crate::ldap::{Dn, Endpoint};

const LDAP_PORT: u16 = 389;
const LDAPS_PORT: u16 = 636;

/// The table `[ldap]`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Ldap {
    /// `ldaps://host[:port]`, or `ldap://host[:port]`, with which StartTLS is required.
    pub url: String,
    /// The certificates that the server is verified with. The default is the system's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_file: Option<SecretName>,
    /// The DN of the service account that searches the directory.
    pub bind_dn: String,
    /// A file with the password of that account.
    pub bind_password_file: SecretName,
    /// The DN below which users are searched.
    pub user_base: String,
    /// The filter that finds a user. `{login}` stands for the login name.
    #[serde(default = "default_user_filter")]
    pub user_filter: String,
    /// The attribute of a user's entry that becomes the subject, in lower case.
    #[serde(default = "default_subject_attribute")]
    pub subject_attribute: String,
    /// The DN below which groups are searched. Without it, the user's `memberOf` is read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_base: Option<String>,
    /// The filter that finds a user's groups. `{dn}` and `{subject}` stand for the user's.
    #[serde(default = "default_group_filter")]
    pub group_filter: String,
}

fn default_user_filter() -> String {
    "(uid={login})".to_owned()
}

fn default_subject_attribute() -> String {
    "uid".to_owned()
}

fn default_group_filter() -> String {
    "(member={dn})".to_owned()
}

impl Ldap {
    /// Checks these settings, and the keys of the provider's mappings. A key that could never match is
    /// an error.
    pub(super) fn validate(&self, provider: &Provider) -> Result<(), DefinitionError> {
        self.endpoint()?;
        self.parsed_user_filter()?;
        self.parsed_group_filter()?;
        // Active Directory also accepts names such as `annals@example.com`, so this need not be a DN.
        if self.bind_dn.trim().is_empty() {
            return Err(DefinitionError::new("ldap.bind_dn", "must not be empty"));
        }
        check_dn("ldap.user_base", &self.user_base)?;
        match &self.group_base {
            Some(base) => check_dn("ldap.group_base", base)?,
            None if self.group_filter != default_group_filter() => {
                let problem = "has no effect without ldap.group_base";
                return Err(DefinitionError::new("ldap.group_filter", problem));
            }
            None => {}
        }
        if !filter::is_attribute_type(self.subject_attribute.as_bytes()) {
            let problem = "expected the name of an attribute, such as uid";
            return Err(DefinitionError::new("ldap.subject_attribute", problem));
        }

        for group in provider.groups.keys() {
            check_dn("groups", group)?;
        }
        for subject in provider.subjects.keys() {
            if *subject != subject.to_lowercase() {
                let problem = format!("`{subject}`: the subjects of a directory are in lower case");
                return Err(DefinitionError::new("subjects", problem));
            }
        }
        Ok(())
    }

    pub(crate) fn endpoint(&self) -> Result<Endpoint, DefinitionError> {
        parse_endpoint(&self.url).ok_or_else(|| {
            let problem = "expected ldaps://host[:port], or ldap://host[:port] for StartTLS";
            DefinitionError::new("ldap.url", problem)
        })
    }

    pub(crate) fn parsed_user_filter(&self) -> Result<Filter, DefinitionError> {
        Filter::parse(&self.user_filter, &[filter::LOGIN])
            .map_err(|problem| DefinitionError::new("ldap.user_filter", problem))
    }

    pub(crate) fn parsed_group_filter(&self) -> Result<Filter, DefinitionError> {
        Filter::parse(&self.group_filter, &[filter::DN, filter::SUBJECT])
            .map_err(|problem| DefinitionError::new("ldap.group_filter", problem))
    }
}

/// An LDAP URL can also have a base and a filter. They would be ignored, so they are rejected.
fn parse_endpoint(text: &str) -> Option<Endpoint> {
    let url = Url::parse(text).ok()?;
    let has_credentials = !url.username().is_empty() || url.password().is_some();
    let has_search = !matches!(url.path(), "" | "/") || url.query().is_some();
    if has_credentials || has_search || url.fragment().is_some() {
        return None;
    }
    let (uses_start_tls, default_port) = match url.scheme() {
        "ldap" => (true, LDAP_PORT),
        "ldaps" => (false, LDAPS_PORT),
        _ => return None,
    };
    let host = url.host_str()?.trim_matches(['[', ']']);
    Some(Endpoint {
        host: ServerName::try_from(host.to_owned()).ok()?,
        port: url.port().unwrap_or(default_port),
        uses_start_tls,
    })
}

fn check_dn(key: &'static str, text: &str) -> Result<(), DefinitionError> {
    if Dn::parse(text.as_bytes()).is_some() {
        return Ok(());
    }
    let problem = format!("`{text}` is not a DN, such as cn=ops,ou=groups,dc=example,dc=com");
    Err(DefinitionError::new(key, problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VALID: &str = "name = 'corp'
        [ldap]
        url = 'ldaps://ldap.example.com'
        bind_dn = 'cn=annals,dc=example'
        bind_password_file = 'password'
        user_base = 'dc=example'
        # more
        [groups]
        'cn=ops,dc=example' = ['$ops']
        [subjects]
        ann = ['shop']";

    #[test]
    fn a_setting_that_cannot_work_names_its_key() {
        assert!(Provider::from_toml(VALID).is_ok());
        assert!(Provider::from_toml(&VALID.replace("ldap.example.com", "[::1]:636/")).is_ok());
        for (valid, invalid, key) in [
            ("ldaps:", "https:", "ldap.url"),
            ("//ldap.", "//ann:secret@ldap.", "ldap.url"),
            (".com'", ".com/dc=example'", "ldap.url"),
            ("'cn=annals,dc=example'", "''", "ldap.bind_dn"),
            ("= 'dc=example'", "= 'example'", "ldap.user_base"),
            ("# more", "user_filter = '(uid=ann)'", "ldap.user_filter"),
            ("# more", "group_filter = '(a={dn})'", "ldap.group_filter"),
            (
                "# more",
                "subject_attribute = '*'",
                "ldap.subject_attribute",
            ),
            ("'cn=ops,dc=example'", "ops", "groups"),
            ("ann =", "Ann =", "subjects"),
        ] {
            let error = Provider::from_toml(&VALID.replace(valid, invalid)).expect_err(invalid);
            assert_eq!(error.key, key, "{invalid}");
        }
    }
}
