//! The settings of a directory that checks passwords (LDAP).

use serde::{Deserialize, Serialize};
use url::Url;

use super::DefinitionError;
use crate::SecretName;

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
    /// The filter that finds a user. `{login}` stands for the escaped login name.
    #[serde(default = "default_user_filter")]
    pub user_filter: String,
    /// The attribute of a user's entry that becomes the subject, in lower case.
    #[serde(default = "default_subject_attribute")]
    pub subject_attribute: String,
    /// The DN below which groups are searched. Without it, the user's `memberOf` is read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_base: Option<String>,
    /// The filter that finds a user's groups. `{dn}` and `{subject}` stand for the escaped values.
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
    pub(super) fn validate(&self) -> Result<(), DefinitionError> {
        let has_valid_url = Url::parse(&self.url)
            .is_ok_and(|url| matches!(url.scheme(), "ldap" | "ldaps") && url.has_host());
        if !has_valid_url {
            let problem = "expected ldaps://host[:port], or ldap://host[:port] for StartTLS";
            return Err(DefinitionError::new("ldap.url", problem));
        }
        if !self.user_filter.contains("{login}") {
            let problem = "must contain {login}";
            return Err(DefinitionError::new("ldap.user_filter", problem));
        }
        Ok(())
    }
}
