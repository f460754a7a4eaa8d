//! `annals user key` and `annals user delegates`: API keys, and who may run projections as an account.

use std::time::Duration;

use annals_client::{ApiKey, Client};
use clap_complete::engine::ArgValueCandidates;
use schemars::JsonSchema;
use serde::Serialize;

use crate::commands::known_names;
use crate::failure::Failure;
use crate::output::{self, Format, Time};
use crate::{Connection, complete};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Create an API key for an account, and print it once.
    #[command(after_help = "\
Use the key as the password of the account. Only the key is printed to standard output.

Examples:
  annals user key create shop --expires 90d > shop.key
  annals user key create shop --description 'orders service' -o json")]
    Create {
        /// Login name of the account.
        #[arg(add = ArgValueCandidates::new(complete::accounts))]
        login: String,
        /// Lifetime of the key, such as 90d or 12h. Default: it does not expire.
        #[arg(long, value_name = "DURATION", value_parser = crate::duration::time)]
        expires: Option<Duration>,
        /// Purpose of the key, for the list of keys.
        #[arg(long, value_name = "TEXT", default_value = "")]
        description: String,
    },
    /// List the API keys of an account, without their secrets.
    #[command(after_help = "\
Examples:
  annals user key ls shop
  annals user key ls shop -o json")]
    Ls {
        /// Login name of the account.
        #[arg(add = ArgValueCandidates::new(complete::accounts))]
        login: String,
    },
    /// Revoke an API key. It is rejected immediately, even in running requests.
    #[command(after_help = "\
Examples:
  annals user key revoke shop 3f9c2a7e41d0b685
  annals user key revoke shop 3f9c2a7e41d0b685 -o json")]
    Revoke {
        /// Login name of the account.
        #[arg(add = ArgValueCandidates::new(complete::accounts))]
        login: String,
        /// Id of the key: the 16 digits after annals_.
        id: String,
    },
    /// Print a new API key for `key_files` in the users file. Needs no server.
    #[command(after_help = "\
Examples:
  annals user key generate > shop.key
  annals user key generate -o json")]
    Generate,
}

/// Flags of `annals user delegates`.
#[derive(clap::Args)]
pub(crate) struct DelegatesArguments {
    /// Login name of the account.
    #[arg(add = ArgValueCandidates::new(complete::accounts))]
    login: String,
    /// Replace the delegates with these groups. Default: only show them.
    #[arg(value_name = "GROUP")]
    groups: Vec<String>,
    /// Remove all delegates.
    #[arg(long, conflicts_with = "groups")]
    none: bool,
}

/// An API key, without its secret.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListedKey {
    /// Id of the key: the 16 digits after annals_.
    id: String,
    /// Purpose of the key; may be empty.
    description: String,
    /// Time at which it was added to the account.
    created: Time,
    /// Time from which it is rejected; null if it does not expire.
    expires: Option<Time>,
    /// True if that time has passed.
    expired: bool,
}

/// An API key that was created.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct CreatedKey {
    /// Login name of the account.
    login: String,
    /// Id of the key.
    id: String,
    /// Time from which it is rejected; null if it does not expire.
    expires: Option<Time>,
    /// The key, to be used as the password of the account.
    secret: String,
}

/// An API key that belongs to no account yet.
#[derive(Serialize, JsonSchema)]
pub(crate) struct GeneratedKey {
    /// The key.
    secret: String,
}

/// The delegates of an account.
#[derive(Serialize, JsonSchema)]
pub(crate) struct Delegates {
    /// Login name of the account.
    login: String,
    /// Groups whose members may have projections run as the account.
    delegates: Vec<String>,
}

pub(super) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    let format = connection.format();
    match command {
        Command::Create {
            login,
            expires,
            description,
        } => {
            let keys = connection.client()?.keys();
            let created = keys.create(&login, &description, expires).await?;
            match format {
                Format::Table => output::line(&created.secret)?,
                Format::Json => output::json(&CreatedKey {
                    login,
                    id: created.key.id,
                    expires: created.key.expires.map(Time::from),
                    secret: created.secret,
                })?,
            }
        }
        Command::Ls { login } => {
            let listed = connection.client()?.keys().list(&login).await?;
            list(listed.keys, format)?;
        }
        Command::Revoke { login, id } => {
            connection.client()?.keys().revoke(&login, &id).await?;
            super::print_change(&login, "no longer has the key", format)?;
        }
        Command::Generate => {
            let secret = annals_server::generate_api_key().as_str().to_owned();
            match format {
                Format::Table => output::line(&secret)?,
                Format::Json => output::json(&GeneratedKey { secret })?,
            }
        }
    }
    Ok(())
}

pub(super) async fn delegates(
    arguments: DelegatesArguments,
    client: &Client,
    format: Format,
) -> Result<(), Failure> {
    let keys = client.keys();
    let login = arguments.login;
    let delegates = if arguments.groups.is_empty() && !arguments.none {
        keys.list(&login).await?.delegates
    } else {
        keys.set_delegates(&login, &arguments.groups).await?;
        known_names::check_delegates(client, &arguments.groups).await;
        arguments.groups
    };
    match format {
        Format::Json => output::json(&Delegates { login, delegates })?,
        Format::Table if delegates.is_empty() => {
            output::line(&format!("account {login} has no delegates"))?
        }
        Format::Table => output::line(&format!(
            "delegates of account {login}: {}",
            delegates.join(" ")
        ))?,
    }
    Ok(())
}

fn list(keys: Vec<ApiKey>, format: Format) -> std::io::Result<()> {
    let mut rows = Vec::new();
    for key in keys {
        let listed = ListedKey {
            expired: key.is_expired(),
            id: key.id,
            description: key.description,
            created: key.created.into(),
            expires: key.expires.map(Time::from),
        };
        match format {
            Format::Json => output::json(&listed)?,
            Format::Table => rows.push(row(listed)),
        }
    }
    match format {
        Format::Json => Ok(()),
        Format::Table => output::table(&["ID", "CREATED", "EXPIRES", "STATE", "DESCRIPTION"], rows),
    }
}

fn row(key: ListedKey) -> Vec<String> {
    let expires = key
        .expires
        .map_or("never".to_owned(), |time| time.to_string());
    let state = if key.expired { "expired" } else { "valid" };
    vec![
        key.id,
        key.created.to_string(),
        expires,
        state.to_owned(),
        key.description,
    ]
}
