//! A client for an LDAP directory (RFC 4511). It finds users, checks their passwords and reads their
//! groups.
//!
//! It implements only StartTLS, simple binds and searches. We do not use the crate `ldap3`: it buffers
//! a reply of any length, parses it recursively, and panics if a field is missing.
//!
//! # Invariants
//! - Nothing but the StartTLS request is sent before the server's certificate has been verified.
//! - An empty password is never sent, because a server may accept it as an anonymous bind.
//! - A login name is only ever the value of a filter item, so it cannot change the filter.
//! - The subject comes from the entry, not from the login name, and identifies exactly one entry.
//! - Referrals are not followed.
//!
//! No function here has a timeout. The caller applies one, and drops the [`Client`] after any error.

mod ber;
mod connection;
mod dn;
pub(crate) mod filter;
pub mod reply;

use std::io;

use annals_core::access::external::ExternalName;
use zeroize::Zeroizing;

pub use self::ber::Malformed;
pub(crate) use self::connection::Endpoint;
use self::connection::{Connection, SEARCH_ENTRIES_MAX, Scope, Search};
pub use self::dn::Dn;
use self::filter::Substitution;
use self::reply::{Entry, ResultCode};
use crate::definition::Ldap;
use crate::{DefinitionError, Provider, SecretError, Secrets};

const MEMBER_OF: &str = "memberOf";

/// The name with which a search requests no attributes (RFC 4511, 4.5.1.8).
const NO_ATTRIBUTES: &str = "1.1";

/// The reason why the directory cannot be used. It says nothing about a user's credentials, and
/// contains no text from the server.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The stored definition is invalid.
    #[error(transparent)]
    Definition(#[from] DefinitionError),
    /// A file that the definition names cannot be used.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The server cannot be reached, or has closed the connection.
    #[error("the connection to the directory failed: {0}")]
    Connection(#[from] io::Error),
    /// The server's certificate is not valid, or it does not speak TLS.
    #[error("the TLS handshake with the directory failed: {0}")]
    Tls(io::Error),
    /// The server does not follow the protocol, or exceeds a limit.
    #[error(transparent)]
    Malformed(#[from] Malformed),
    /// The server has reported an error.
    #[error("the directory rejected {operation}: {code}")]
    Rejected {
        /// What was attempted, such as "StartTLS".
        operation: &'static str,
        /// The server's result.
        code: ResultCode,
    },
    /// The server has returned only some of the values of `memberOf`, as Active Directory does.
    #[error("the directory returned only a part of memberOf; set ldap.group_base")]
    PartialGroups,
    /// The caller's timeout has elapsed.
    #[error("the directory did not respond in time")]
    Timeout,
}

/// The reason why a search does not identify a user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoUser {
    /// No entry matches.
    #[error("there is no such account, and no such entry in the directory")]
    NotFound,
    /// Several entries match.
    #[error("more than one entry in the directory matches")]
    Ambiguous,
    /// The entry cannot be given a name.
    #[error("the entry does not have exactly one valid value of ldap.subject_attribute")]
    NoSubject,
}

/// The result of a search for a user.
#[derive(Debug)]
pub enum Lookup {
    /// Exactly one entry matches.
    Found(User),
    /// The search has succeeded, but does not identify a user.
    Missing(NoUser),
}

/// The entry of a user.
#[derive(Debug)]
pub struct User {
    /// The name of the identity. Its subject is in lower case.
    pub name: ExternalName,
    entry: Entry,
}

impl User {
    /// Returns true if both were read from the same entry.
    pub fn is_same_entry(&self, other: &User) -> bool {
        self.entry.dn == other.entry.dn
    }
}

/// A connection to the directory, which is bound as the service account between calls.
pub struct Client<'a> {
    provider: &'a Provider,
    settings: &'a Ldap,
    service_password: Zeroizing<String>,
    connection: Connection,
}

impl<'a> Client<'a> {
    /// Connects with TLS, and binds as the service account. `settings` are those of `provider`.
    ///
    /// # Errors
    /// [`Error`], as for all methods.
    pub async fn connect(
        provider: &'a Provider,
        settings: &'a Ldap,
        secrets: &Secrets,
    ) -> Result<Client<'a>, Error> {
        // Read the files for each connection, so that they can be replaced while the node runs.
        let secrets = secrets.clone();
        let ca_file = settings.ca_file.clone();
        let password_file = settings.bind_password_file.clone();
        let reading = tokio::task::spawn_blocking(move || {
            let tls = secrets.tls_config(ca_file.as_ref())?;
            let password = secrets.read_line(&password_file)?;
            Ok::<_, SecretError>((tls, password))
        });
        let (tls, service_password) = reading.await.map_err(io::Error::other)??;

        let connection = Connection::open(&settings.endpoint()?, tls).await?;
        let mut client = Client {
            provider,
            settings,
            service_password,
            connection,
        };
        client.bind_service_account().await?;
        Ok(client)
    }

    /// Finds the user with a login name.
    pub async fn find_login(&mut self, login: &str) -> Result<Lookup, Error> {
        let values = [(filter::LOGIN, login)];
        self.find_user(&Substitution::Values(&values)).await
    }

    /// Finds the user with a subject. The conditions of `user_filter` that do not depend on the
    /// login name apply too, so an entry that they exclude is not found.
    pub async fn find_subject(&mut self, subject: &str) -> Result<Lookup, Error> {
        let lookup = self.find_spelling(subject, subject).await?;
        let respelled = with_special_capitals(subject);
        if matches!(lookup, Lookup::Missing(NoUser::NotFound)) && respelled != subject {
            return self.find_spelling(subject, &respelled).await;
        }
        Ok(lookup)
    }

    /// Searches for one spelling of a subject.
    async fn find_spelling(&mut self, subject: &str, spelling: &str) -> Result<Lookup, Error> {
        let settings = self.settings;
        let substitution = Substitution::Items {
            attribute: &settings.subject_attribute,
            value: spelling,
        };
        match self.find_user(&substitution).await? {
            // The directory may match more loosely than names are compared.
            Lookup::Found(user) if user.name.subject() != subject => {
                Ok(Lookup::Missing(NoUser::NotFound))
            }
            lookup => Ok(lookup),
        }
    }

    /// Returns true if the directory accepts the password of a user.
    pub async fn check_password(&mut self, user: &User, password: &str) -> Result<bool, Error> {
        if !is_possible_password(password) {
            return Ok(false);
        }
        let code = self.connection.bind(&user.entry.dn, password).await?;
        if code != ResultCode::SUCCESS && !code.rejects_credentials() {
            let operation = "the bind of a user";
            return Err(Error::Rejected { operation, code });
        }
        self.bind_service_account().await?;
        Ok(code == ResultCode::SUCCESS)
    }

    /// Returns the keys of the provider's table `[groups]` that name a group of the user, sorted.
    pub async fn mapped_groups(&mut self, user: &User) -> Result<Vec<String>, Error> {
        let settings = self.settings;
        let groups: Vec<Dn> = match &settings.group_base {
            Some(base) => self.search_groups(base, user).await?,
            None if user.entry.has_partial(MEMBER_OF) => return Err(Error::PartialGroups),
            None => user.entry.values(MEMBER_OF).filter_map(Dn::parse).collect(),
        };

        let mut mapped = Vec::new();
        for key in self.provider.groups.keys() {
            if Dn::parse(key.as_bytes()).is_some_and(|dn| groups.contains(&dn)) {
                mapped.push(key.clone());
            }
        }
        Ok(mapped)
    }

    /// Checks that the service account can search `user_base` and `group_base`.
    pub async fn check_bases(&mut self) -> Result<(), Error> {
        let settings = self.settings;
        let bases = [
            ("a search of ldap.user_base", Some(&settings.user_base)),
            ("a search of ldap.group_base", settings.group_base.as_ref()),
        ];
        for (operation, base) in bases {
            let Some(base) = base else { continue };
            let search = Search {
                base,
                scope: Scope::Base,
                filter: filter::any_entry(),
                attributes: &[NO_ATTRIBUTES],
                entries_max: 1,
            };
            let (_, code) = self.connection.search(&search).await?;
            require_success(operation, code)?;
        }
        Ok(())
    }

    /// Returns the keys of the provider's table `[groups]` that name no entry that the service account
    /// can see.
    pub async fn missing_groups(&mut self) -> Result<Vec<String>, Error> {
        let mut missing = Vec::new();
        for group in self.provider.groups.keys() {
            let search = Search {
                base: group,
                scope: Scope::Base,
                filter: filter::any_entry(),
                attributes: &[NO_ATTRIBUTES],
                entries_max: 1,
            };
            let (entries, code) = self.connection.search(&search).await?;
            if code != ResultCode::NO_SUCH_OBJECT {
                require_success("the search for a mapped group", code)?;
            }
            if entries.is_empty() {
                missing.push(group.clone());
            }
        }
        Ok(missing)
    }

    /// Ends the connection in an orderly way, so that the server logs no error.
    pub async fn close(self) {
        self.connection.close().await;
    }

    async fn bind_service_account(&mut self) -> Result<(), Error> {
        let dn = &self.settings.bind_dn;
        let code = self.connection.bind(dn, &self.service_password).await?;
        require_success("the bind of the service account", code)
    }

    async fn find_user(&mut self, substitution: &Substitution<'_>) -> Result<Lookup, Error> {
        let settings = self.settings;
        let mut attributes = vec![settings.subject_attribute.as_str()];
        if settings.group_base.is_none() {
            attributes.push(MEMBER_OF);
        }
        let search = Search {
            base: &settings.user_base,
            scope: Scope::Subtree,
            filter: settings.parsed_user_filter()?.encode(substitution),
            attributes: &attributes,
            entries_max: 2,
        };

        // Require exactly one entry. The server's own size limit may be lower than ours.
        let (mut entries, code) = self.connection.search(&search).await?;
        if entries.len() > 1 || code == ResultCode::SIZE_LIMIT_EXCEEDED {
            return Ok(Lookup::Missing(NoUser::Ambiguous));
        }
        require_success("the search for a user", code)?;
        let Some(entry) = entries.pop() else {
            return Ok(Lookup::Missing(NoUser::NotFound));
        };
        if entry.dn.is_empty() {
            // A bind with this name would be anonymous.
            return Err(Malformed("a user's entry has no name").into());
        }

        match self.name_of(&entry) {
            Some(name) => Ok(Lookup::Found(User { name, entry })),
            None => Ok(Lookup::Missing(NoUser::NoSubject)),
        }
    }

    /// Several values give no name: their order is undefined, so a revocation could miss the user.
    fn name_of(&self, entry: &Entry) -> Option<ExternalName> {
        let mut values = entry.values(&self.settings.subject_attribute);
        let subject = std::str::from_utf8(values.next()?).ok()?;
        if values.next().is_some() {
            return None;
        }
        ExternalName::new(&self.provider.name, &subject.to_lowercase()).ok()
    }

    async fn search_groups(&mut self, base: &str, user: &User) -> Result<Vec<Dn>, Error> {
        let values = [
            (filter::DN, user.entry.dn.as_str()),
            (filter::SUBJECT, user.name.subject()),
        ];
        let filter = self.settings.parsed_group_filter()?;
        let search = Search {
            base,
            scope: Scope::Subtree,
            filter: filter.encode(&Substitution::Values(&values)),
            attributes: &[NO_ATTRIBUTES],
            entries_max: SEARCH_ENTRIES_MAX,
        };
        // A truncated result is an error, because the user's permissions would depend on its order.
        let (entries, code) = self.connection.search(&search).await?;
        require_success("the search for a user's groups", code)?;
        let names = entries.iter().map(|entry| entry.dn.as_bytes());
        Ok(names.filter_map(Dn::parse).collect())
    }
}

/// Returns false for a password that must not be sent to a directory. A server may treat an empty
/// one as an anonymous bind, and may end one at a NUL.
pub fn is_possible_password(password: &str) -> bool {
    !password.is_empty() && !password.contains('\0')
}

/// Restores the two capitals whose lower case is not a fixed single letter: `İ`, and `Σ` at the end of
/// a word. A directory that converts letter by letter does not match them to their lower case.
fn with_special_capitals(subject: &str) -> String {
    subject.replace("i\u{307}", "İ").replace('ς', "Σ")
}

fn require_success(operation: &'static str, code: ResultCode) -> Result<(), Error> {
    if code == ResultCode::SUCCESS {
        Ok(())
    } else {
        Err(Error::Rejected { operation, code })
    }
}
