//! Contexts: named servers, so that users need not type addresses and passwords.
//!
//! Contexts are stored in `contexts.json` in the user's configuration directory, readable only by
//! that user. The file contains no passwords: a context refers to an environment variable
//! (`env://NAME`) or a file (`file://PATH`) instead. In place of a user, it can name a file or a
//! command that supplies tokens. A context with none of these uses its login (`logins`).
//!
//! A command uses the first of these that is set: `--server` or `--context`, `ANNALS_URL`,
//! `ANNALS_CONTEXT`, the selected context, this machine.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use annals_client::Settings;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::{Deserialize, Serialize};

use crate::failure::{Code, Failure};

/// Maximum length of a name.
const NAME_CHARS_MAX: usize = 64;

/// All contexts of this user.
#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contexts {
    /// The context that is used by default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) selected: Option<String>,
    /// The previously selected context, for `select -`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    previous: Option<String>,
    pub(crate) contexts: BTreeMap<String, Context>,
}

/// A server with a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    /// A connection string without a password.
    pub(crate) server: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) user: Option<String>,
    /// The location of the user's password.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) password: Option<String>,
    /// The absolute path of a file with a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token_file: Option<String>,
    /// A shell command that prints a token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token_command: Option<String>,
}

impl Contexts {
    /// Returns the path of the file with the contexts.
    ///
    /// # Errors
    /// Neither `XDG_CONFIG_HOME` nor `HOME` is set.
    pub(crate) fn path() -> Result<PathBuf, Failure> {
        let absolute = |name| {
            std::env::var_os(name)
                .map(PathBuf::from)
                .filter(|path| path.is_absolute())
        };
        let directory = absolute("XDG_CONFIG_HOME")
            .or_else(|| absolute("HOME").map(|home| home.join(".config")));
        let directory = directory
            .ok_or_else(|| Failure::usage("set HOME: contexts are stored in ~/.config/annals"))?;
        Ok(directory.join("annals").join("contexts.json"))
    }

    /// Reads the contexts from a file. A missing file has none.
    pub(crate) fn load(path: &Path) -> Result<Contexts, Failure> {
        let text = match fs::read_to_string(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Contexts::default()),
            Err(error) => {
                return Err(Failure::usage(format!(
                    "cannot read {}: {error}",
                    path.display()
                )));
            }
        };
        annals_json::from_str(&text)
            .map_err(|error| Failure::usage(format!("{} is malformed: {error}", path.display())))
    }

    /// Replaces the file atomically.
    pub(crate) fn save(&self, path: &Path) -> Result<(), Failure> {
        let directory = path
            .parent()
            .ok_or_else(|| Failure::usage("contexts need a directory"))?;
        fs::create_dir_all(directory)?;
        let part = path.with_extension("json.part");
        let mut file = fs::OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(&part)?;
        serde_json::to_writer_pretty(&mut file, self).map_err(io::Error::from)?;
        file.write_all(b"\n")?;
        file.sync_all()?;
        Ok(fs::rename(part, path)?)
    }

    /// Returns the context with this name.
    pub(crate) fn get(&self, name: &str) -> Result<&Context, Failure> {
        self.contexts.get(name).ok_or_else(|| {
            let text = format!("context {name} not found; `annals context ls` lists all contexts");
            Failure::new(Code::NotFound, anyhow::anyhow!(text))
        })
    }

    /// Adds a context, or replaces the one with this name.
    pub(crate) fn add(&mut self, name: &str, context: Context) -> Result<(), Failure> {
        let sound = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '_' | '-');
        if name.is_empty() || name.len() > NAME_CHARS_MAX || name == "-" || !name.chars().all(sound)
        {
            return Err(Failure::usage(format!(
                "a context name must be 1 to {NAME_CHARS_MAX} letters, digits, `.`, `_` or `-`"
            )));
        }
        context.check()?;
        self.contexts.insert(name.to_owned(), context);
        Ok(())
    }

    /// Selects a context, or the previous one for `-`. Returns its name.
    pub(crate) fn select(&mut self, name: &str) -> Result<String, Failure> {
        let name = match name {
            "-" => self
                .previous
                .clone()
                .ok_or_else(|| Failure::usage("no other context was selected before"))?,
            name => name.to_owned(),
        };
        self.get(&name)?;
        if self.selected.as_ref() != Some(&name) {
            self.previous = self.selected.replace(name.clone());
        }
        Ok(name)
    }

    /// Removes a context.
    pub(crate) fn remove(&mut self, name: &str) -> Result<(), Failure> {
        self.get(name)?;
        self.contexts.remove(name);
        self.selected.take_if(|selected| selected == name);
        self.previous.take_if(|previous| previous == name);
        Ok(())
    }
}

impl Context {
    /// Returns true if the context has credentials other than a login. `settings` are those of
    /// [`Context::server`].
    pub(crate) fn has_credentials(&self, settings: &Settings) -> bool {
        self.user.is_some()
            || self.token_file.is_some()
            || self.token_command.is_some()
            || settings.credentials.is_some()
            || settings.user_certificate.is_some()
            || settings.token.is_some()
    }

    /// Returns the connection string with the token file, or with the user and the password that is
    /// read from its location.
    pub(crate) fn connection_string(&self) -> Result<String, Failure> {
        let settings = self.server.parse().map_err(Failure::usage)?;
        self.check_single_source(&settings)?;
        if let Some(file) = &self.token_file {
            let separator = if self.server.contains('?') { '&' } else { '?' };
            let file = utf8_percent_encode(file, NON_ALPHANUMERIC);
            return Ok(format!("{}{separator}tokenFile={file}", self.server.trim()));
        }
        let Some(user) = &self.user else {
            return Ok(self.server.clone());
        };
        let password = match &self.password {
            Some(location) => secret(location)?,
            None => String::new(),
        };
        let user = utf8_percent_encode(user, NON_ALPHANUMERIC);
        let password = utf8_percent_encode(&password, NON_ALPHANUMERIC);

        // A file that was edited by hand may have credentials in the address. They are replaced.
        let (scheme, rest) = self.server.split_once("://").expect("it was parsed");
        let (authority, query) = rest.split_at(rest.find('?').unwrap_or(rest.len()));
        let hosts = authority
            .rsplit_once('@')
            .map_or(authority, |(_, hosts)| hosts);
        Ok(format!("{scheme}://{user}:{password}@{hosts}{query}"))
    }

    /// Rejects several kinds of credentials, of which all but one would be ignored.
    fn check_single_source(&self, settings: &Settings) -> Result<(), Failure> {
        let sources = [
            self.user.is_some(),
            self.token_file.is_some(),
            self.token_command.is_some(),
            settings.token.is_some(),
        ];
        if sources.into_iter().filter(|is_set| *is_set).count() > 1 {
            return Err(Failure::usage(
                "a context can have only one of a user, a token file and a token command",
            ));
        }
        Ok(())
    }

    fn check(&self) -> Result<(), Failure> {
        let settings: Settings = self.server.parse().map_err(Failure::usage)?;
        if settings.credentials.is_some() {
            return Err(Failure::usage(
                "do not put credentials in the connection string: use --user NAME --password env://VARIABLE or file://PATH",
            ));
        }
        self.check_single_source(&settings)?;
        match (&self.user, &self.password) {
            (None, Some(_)) => Err(Failure::usage("--password requires --user")),
            (_, Some(place)) if !place.starts_with("env://") && !place.starts_with("file:///") => {
                Err(Failure::usage(
                    "--password must be the location of the password: env://VARIABLE or file:///PATH",
                ))
            }
            _ => Ok(()),
        }
    }
}

/// Reads a secret from `env://NAME` or `file://PATH`.
fn secret(place: &str) -> Result<String, Failure> {
    if let Some(name) = place.strip_prefix("env://") {
        return std::env::var(name).map_err(|_| {
            Failure::usage(format!(
                "the password should be in ${name}, which is not set"
            ))
        });
    }
    let path = place.strip_prefix("file://").unwrap_or(place);
    let text = fs::read_to_string(path)
        .map_err(|error| Failure::usage(format!("cannot read the password in {path}: {error}")))?;
    Ok(text.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context(server: &str) -> Context {
        Context {
            server: server.to_owned(),
            user: None,
            password: None,
            token_file: None,
            token_command: None,
        }
    }

    #[test]
    fn contexts_survive_being_saved_and_selected() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("annals").join("contexts.json");
        let mut contexts = Contexts::load(&path).expect("none is fine");
        contexts.add("a", context("kurrentdb://a")).expect("sound");
        contexts
            .add("b", context("kurrentdb://b?tls=false"))
            .expect("sound");
        contexts.select("a").expect("there");
        contexts.select("b").expect("there");
        assert_eq!(contexts.select("-").expect("there was one"), "a");
        contexts.save(&path).expect("saved");
        assert_eq!(Contexts::load(&path).expect("readable"), contexts);
        let mode = std::os::unix::fs::PermissionsExt::mode(
            &fs::metadata(&path).expect("there").permissions(),
        );
        assert_eq!(mode & 0o777, 0o600);
        contexts.remove("a").expect("there");
        assert_eq!(contexts.selected, None);
        assert!(contexts.select("a").is_err());
    }

    #[test]
    fn a_password_is_never_in_the_file() {
        let mut contexts = Contexts::default();
        assert!(
            contexts
                .add("x", context("kurrentdb://u:secret@a"))
                .is_err()
        );
        let literal = Context {
            user: Some("u".into()),
            password: Some("secret".into()),
            ..context("kurrentdb://a")
        };
        assert!(contexts.add("x", literal).is_err());
        assert!(contexts.add("x y", context("kurrentdb://a")).is_err());
        assert!(contexts.contexts.is_empty());
    }

    #[test]
    fn a_password_is_read_from_its_location() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("password");
        fs::write(&file, "pass word:@?%/ü\n").expect("written");
        let place = format!("file://{}", file.display());
        let named = Context {
            user: Some("ada".into()),
            password: Some(place),
            ..context("kurrentdb://a")
        };
        let url = named.connection_string().expect("sound");
        let settings: Settings = url.parse().expect("valid");
        let credentials = settings.credentials.expect("some");
        assert_eq!(
            (credentials.user.as_str(), credentials.password.as_str()),
            ("ada", "pass word:@?%/ü")
        );
    }
}
