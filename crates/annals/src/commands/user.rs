//! `annals user`: manages accounts. Passwords are never passed as arguments, where other users of
//! the machine could see them.

pub(crate) mod external;
pub(crate) mod key;

use std::io::{IsTerminal as _, Read as _};

use annals_client::identities::Change;
use annals_client::{User, Users};
use clap_complete::engine::ArgValueCandidates;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::commands::known_names;
use crate::consent::Consent;
use crate::failure::Failure;
use crate::output::{self, Format, Output};
use crate::{complete, csv};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// List accounts, and the external identities that are disabled.
    #[command(after_help = "\
Examples:
  annals user ls --server 'kurrentdb://admin:…@127.0.0.1:2113?tls=false'
  annals user ls -o json")]
    Ls,
    /// Show an account, or an external identity that was revoked.
    #[command(after_help = "\
Examples:
  annals user show ann
  annals user show corp:ann -o json")]
    Show {
        /// Login name of the account, or PROVIDER:SUBJECT of an external identity.
        #[arg(add = ArgValueCandidates::new(complete::accounts))]
        login: String,
    },
    /// Create an account. Prompts for its password, unless it is a service account.
    #[command(after_help = "\
Examples:
  annals user create ann --full-name 'Ann Example' --group sales
  annals user create backup --group '$ops' --password-stdin < secret
  annals user create shop --service --group orders")]
    Create {
        /// Login name of the account.
        login: String,
        /// Full name of the person.
        #[arg(long, value_name = "NAME", default_value = "")]
        full_name: String,
        /// Add the account to this group. Members of $admins have full access, and members of $ops
        /// may operate the cluster. May be repeated.
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
        /// Read the password from standard input.
        #[arg(long)]
        password_stdin: bool,
        /// Create a service account, which has API keys instead of a password.
        #[arg(long, conflicts_with = "password_stdin")]
        service: bool,
    },
    /// Change the full name or the groups of an account.
    #[command(after_help = "\
Examples:
  annals user update ann --group sales --group '$ops'
  annals user update ann --full-name 'Ann Other'")]
    Update {
        /// Login name of the account.
        #[arg(add = ArgValueCandidates::new(complete::accounts))]
        login: String,
        /// Full name of the person. Default: unchanged.
        #[arg(long, value_name = "NAME")]
        full_name: Option<String>,
        /// Replace the groups of the account with this one. May be repeated. Default: unchanged.
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
        /// Remove the account from all groups.
        #[arg(long, conflicts_with = "groups")]
        no_groups: bool,
    },
    /// Change the password of an account. Prompts for the new password.
    #[command(after_help = "\
Examples:
  annals user password ann
  annals user password ann --password-stdin < secret")]
    Password {
        /// Login name of the account.
        #[arg(add = ArgValueCandidates::new(complete::accounts))]
        login: String,
        /// Read the password from standard input.
        #[arg(long)]
        password_stdin: bool,
    },
    /// Create, list and revoke API keys.
    #[command(
        subcommand,
        after_help = "\
Examples:
  annals user key create shop --expires 90d
  annals user key ls shop"
    )]
    Key(key::Command),
    /// Show or set the groups whose members may have projections run as an account.
    #[command(after_help = "\
A delegate can read and write whatever the account can, through a projection.

Examples:
  annals user delegates reports
  annals user delegates reports analysts developers
  annals user delegates reports --none")]
    Delegates(key::DelegatesArguments),
    /// Disable an account. Its credentials are rejected immediately, even in running requests.
    #[command(after_help = "\
Examples:
  annals user disable ann
  annals user disable corp:ann -o json")]
    Disable {
        /// Login name of the account, or PROVIDER:SUBJECT of an external identity.
        #[arg(add = ArgValueCandidates::new(complete::accounts))]
        login: String,
    },
    /// Enable a disabled account.
    #[command(after_help = "\
Examples:
  annals user enable ann
  annals user enable corp:ann -o json")]
    Enable {
        /// Login name of the account, or PROVIDER:SUBJECT of an external identity.
        #[arg(add = ArgValueCandidates::new(complete::accounts))]
        login: String,
    },
    /// Disable or sign out an identity of an identity provider.
    Revoke(external::Revoke),
    /// Delete an account.
    #[command(after_help = "\
Examples:
  annals user delete ann
  annals user delete ann --yes")]
    Delete {
        /// Login name of the account.
        #[arg(add = ArgValueCandidates::new(complete::accounts))]
        login: String,
        #[command(flatten)]
        consent: Consent,
    },
}

/// An account, or an external identity that was revoked.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Account {
    /// Login name, or PROVIDER:SUBJECT. The full name and the groups of an external identity are not
    /// stored, and are empty.
    login: String,
    /// Full name of the person; may be empty.
    full_name: String,
    /// Groups. Members of $admins have full access, and members of $ops may operate the cluster.
    groups: Vec<String>,
    /// True if the account is disabled.
    disabled: bool,
}

/// An account that was created, changed or deleted.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ChangedUser {
    /// Login name.
    login: String,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    // `key generate` must work without a valid connection string.
    if let Command::Key(command) = command {
        return key::run(command, connection).await;
    }
    let client = connection.client()?;
    let users = client.users();
    let format = connection.format();
    let output = connection.output;
    match command {
        Command::Ls => {
            let mut listed = users.list(None).await?;
            listed.extend(external::disabled(&client).await?);
            list(&listed, output)?;
        }
        Command::Show { login } if external::is_external(&login) => {
            list(&[external::find(&client, &login).await?], output)?;
        }
        Command::Show { login } => list(&users.list(Some(&login)).await?, output)?,
        Command::Create {
            login,
            full_name,
            groups,
            password_stdin,
            service,
        } => {
            if service {
                client
                    .keys()
                    .create_service_account(&login, &full_name, &groups)
                    .await?;
            } else {
                let password = password(&login, password_stdin)?;
                users.create(&login, &password, &full_name, &groups).await?;
            }
            print_change(&login, "created", format)?;
            known_names::check_groups(&groups);
            known_names::check_new_login(&client, &login).await;
        }
        Command::Update {
            login,
            full_name,
            groups,
            no_groups,
        } => {
            if full_name.is_none() && groups.is_empty() && !no_groups {
                eprintln!("warning: nothing changes without --full-name, --group or --no-groups");
            }
            let current = fetch_user(&users, &login).await?;
            let groups = if groups.is_empty() && !no_groups {
                current.groups
            } else {
                groups
            };
            users
                .update(&login, &full_name.unwrap_or(current.full_name), &groups)
                .await?;
            print_change(&login, "updated", format)?;
            known_names::check_groups(&groups);
        }
        Command::Password {
            login,
            password_stdin,
        } => {
            let password = password(&login, password_stdin)?;
            users.reset_password(&login, &password).await?;
            print_change(&login, "has a new password", format)?;
        }
        Command::Revoke(flags) => external::revoke(&client, flags, format).await?,
        Command::Disable { login } if external::is_external(&login) => {
            external::change(&client, &login, Change::Disable, format).await?;
        }
        Command::Enable { login } if external::is_external(&login) => {
            external::change(&client, &login, Change::Enable, format).await?;
        }
        Command::Key(_) => unreachable!("handled above"),
        Command::Delegates(flags) => key::delegates(flags, &client, format).await?,
        Command::Disable { login } => {
            users.disable(&login).await?;
            print_change(&login, "disabled", format)?;
        }
        Command::Enable { login } => {
            users.enable(&login).await?;
            print_change(&login, "enabled", format)?;
        }
        Command::Delete { login, consent } => {
            consent.ask(&format!("this deletes the account {login}"), &login)?;
            users.delete(&login).await?;
            print_change(&login, "deleted", format)?;
        }
    }
    Ok(())
}

async fn fetch_user(users: &Users, login: &str) -> Result<User, Failure> {
    let found = users.list(Some(login)).await?;
    found
        .into_iter()
        .next()
        .ok_or_else(|| Failure::usage(format!("the server returned no account {login}")))
}

/// Reads the new password of an account from standard input or from a prompt.
fn password(login: &str, from_stdin: bool) -> Result<String, Failure> {
    if from_stdin {
        let mut text = String::new();
        std::io::stdin().read_to_string(&mut text)?;
        return Ok(text.trim_end_matches(['\r', '\n']).to_owned());
    }
    if !std::io::stdin().is_terminal() {
        return Err(Failure::usage(
            "cannot prompt for the password without a terminal; use --password-stdin",
        ));
    }
    let first = rpassword::prompt_password(format!("New password for {login}: "))?;
    if first != rpassword::prompt_password("Repeat the password: ")? {
        return Err(Failure::usage("the passwords do not match"));
    }
    Ok(first)
}

fn print_change(login: &str, what: &str, format: Format) -> std::io::Result<()> {
    match format {
        Format::Table => output::line(&format!("account {login} {what}")),
        Format::Json => output::json(&ChangedUser {
            login: login.to_owned(),
        }),
    }
}

fn list(users: &[User], output: Output) -> std::io::Result<()> {
    let mut accounts = users.iter().map(|user| Account {
        login: user.login.clone(),
        full_name: user.full_name.clone(),
        groups: user.groups.clone(),
        disabled: user.disabled,
    });
    match output {
        Output::Json => return accounts.try_for_each(|account| output::json(&account)),
        Output::Csv => return csv::records(&["login", "fullName", "groups", "disabled"], accounts),
        Output::Table => {}
    }
    let rows = users.iter().map(|user| {
        let state = if user.disabled { "disabled" } else { "enabled" };
        vec![
            user.login.clone(),
            user.full_name.clone(),
            user.groups.join(" "),
            state.to_owned(),
        ]
    });
    output::table(&["LOGIN", "NAME", "GROUPS", "STATE"], rows.collect())
}
