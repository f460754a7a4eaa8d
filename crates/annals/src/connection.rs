//! The server and the credentials that the flags, the environment and the contexts select.
//!
//! The login and the token command of a context are used only if the server also comes from that
//! context. `--server` and `ANNALS_URL` never get them.

use std::process::Command;

use annals_client::printable::shell_word;
use annals_client::{Client, Settings, TokenSource};
use annals_program::connect::{TOKEN_COMMAND_VARIABLE, URL_VARIABLE};
use annals_program::{DEFAULT_URL, patient, token_command, warn_of_ignored_options};

use crate::Connection;
use crate::contexts::{Context, Contexts};
use crate::failure::Failure;
use crate::logins::{Login, LoginFile};

/// The variable that names a context.
pub(crate) const CONTEXT_VARIABLE: &str = "ANNALS_CONTEXT";

/// The server that a command connects to.
struct Target {
    /// It may contain a password.
    connection_string: String,
    tokens: Tokens,
}

/// The source of tokens that a connection string cannot name.
enum Tokens {
    None,
    Command(String),
    Login { context: String, login: Box<Login> },
}

impl Connection {
    /// Returns a client for the selected server.
    pub(crate) fn client(&self) -> Result<Client, Failure> {
        Ok(patient(self.settings()?))
    }

    /// Returns the settings for the selected server, and warns of options that have no effect.
    pub(crate) fn settings(&self) -> Result<Settings, Failure> {
        let target = self.target()?;
        let mut settings: Settings = target.connection_string.parse().map_err(Failure::usage)?;
        match target.tokens {
            Tokens::None => {}
            Tokens::Command(command) => settings.token = Some(token_command::source(&command)),
            Tokens::Login { context, login } => {
                settings.token = Some(LoginFile::of(&context)?.into_source(*login));
            }
        }
        warn_of_ignored_options(&settings);
        Ok(settings)
    }

    /// Returns the settings for completions and suggestions, which may be cut off at any time. They refresh no
    /// token and run no command, because an interrupted refresh can end a login.
    pub(crate) fn settings_for_completion(&self) -> Option<Settings> {
        let target = self.target().ok()?;
        let mut settings: Settings = target.connection_string.parse().ok()?;
        match target.tokens {
            Tokens::None => {}
            Tokens::Login { login, .. } if login.access.is_valid(None) => {
                settings.token = Some(TokenSource::fixed(login.access.token));
            }
            Tokens::Login { .. } | Tokens::Command(_) => return None,
        }
        Some(settings)
    }

    /// Makes `annals-connect` use the same server and credentials as this command.
    pub(crate) fn pass_to(&self, program: &mut Command) -> Result<(), Failure> {
        let target = self.target()?;
        program.env(URL_VARIABLE, target.connection_string);
        match target.tokens {
            Tokens::None => program.env_remove(TOKEN_COMMAND_VARIABLE),
            Tokens::Command(command) => program.env(TOKEN_COMMAND_VARIABLE, command),
            Tokens::Login { context, login } => {
                // The program may run for longer than the context names this server.
                let annals = std::env::current_exe()?;
                let command = format!(
                    "{} auth token --context={} --for-server={}",
                    shell_word(&annals.to_string_lossy()),
                    shell_word(&context),
                    shell_word(&login.server)
                );
                program.env(TOKEN_COMMAND_VARIABLE, command)
            }
        };
        Ok(())
    }

    /// Returns the context that selects the server, and its name. `None` if no context does.
    pub(crate) fn context(&self) -> Result<Option<(String, Context)>, Failure> {
        if self.server().is_some() {
            return Ok(None);
        }
        let named = self.context.clone().or_else(|| variable(CONTEXT_VARIABLE));
        let contexts = match Contexts::path() {
            Ok(path) => Contexts::load(&path)?,
            // Without a home directory there are no contexts.
            Err(_) if named.is_none() => Contexts::default(),
            Err(failure) => return Err(failure),
        };
        let Some(name) = named.or_else(|| contexts.selected.clone()) else {
            return Ok(None);
        };
        let context = contexts.get(&name)?.clone();
        Ok(Some((name, context)))
    }

    /// Returns the connection string from the flag or the variable.
    fn server(&self) -> Option<String> {
        match (&self.server, &self.context) {
            (Some(server), _) => Some(server.clone()),
            (None, None) => variable(URL_VARIABLE),
            // `--context` takes precedence over the environment.
            (None, Some(_)) => None,
        }
    }

    /// Returns the first server that is set: flag, variable, context, this machine.
    fn target(&self) -> Result<Target, Failure> {
        let Some((name, context)) = self.context()? else {
            return Ok(Target {
                connection_string: self.server().unwrap_or_else(|| DEFAULT_URL.to_owned()),
                tokens: Tokens::None,
            });
        };

        let connection_string = context.connection_string()?;
        let settings = context.server.parse().map_err(Failure::usage)?;
        let tokens = if let Some(command) = &context.token_command {
            Tokens::Command(command.clone())
        } else if context.has_credentials(&settings) {
            Tokens::None
        } else {
            match LoginFile::of(&name)?.load_for(&context.server)? {
                Some(login) => Tokens::Login {
                    context: name,
                    login: Box::new(login),
                },
                None => Tokens::None,
            }
        };
        Ok(Target {
            connection_string,
            tokens,
        })
    }
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}
