//! `annals auth`: logins, identity providers and permissions.

use annals_client::permissions::{Answer, Question};
use clap_complete::engine::ArgValueCompleter;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::commands::{login, policy, provider, whoami};
use crate::complete;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Log in through an identity provider (single sign-on).
    Login(login::Arguments),
    /// Delete and revoke the tokens of a login.
    Logout(login::LogoutArguments),
    /// Print the access token of a login, for other programs.
    Token(login::TokenArguments),
    /// Show the name and the groups with which the server knows you.
    Whoami(whoami::Arguments),
    /// Report whether a user has a permission, and name the rule that decides.
    #[command(after_help = "\
The exit code is 0 if the user has the permission, and 1 if not. Only administrators can
ask about another user.

Examples:
  annals auth check shop write order-1
  annals auth check billing consume '$ce-order' --group invoicing
  annals auth check shop manage '$projections-order-totals'
  annals auth check corp:ann read order-1 --provider-group sales")]
    Check(Check),
    /// Manage permissions by stream prefix.
    #[command(subcommand)]
    Policy(policy::Command),
    /// Manage identity providers: single sign-on (OIDC) and LDAP.
    #[command(subcommand)]
    Provider(provider::Command),
}

#[derive(clap::Args)]
pub(crate) struct Check {
    /// A login name, or PROVIDER:SUBJECT.
    user: String,
    /// The permission. Its key in an ACL, such as '$w', is accepted too.
    permission: Permission,
    /// The stream, the source of a consumer group, or $projections-NAME for a projection.
    #[arg(add = ArgValueCompleter::new(complete::streams))]
    stream: String,
    /// The consumer group, which `consume` requires.
    #[arg(long)]
    group: Option<String>,
    /// A group that the identity provider reports for the user. For LDAP, its full DN. Can be
    /// repeated.
    #[arg(long = "provider-group", value_name = "GROUP")]
    provider_groups: Vec<String>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
pub(crate) enum Permission {
    /// Read the stream, or the projection.
    #[value(alias = "$r")]
    Read,
    /// Append to the stream.
    #[value(alias = "$w")]
    Write,
    /// Delete or tombstone the stream.
    #[value(alias = "$d")]
    Delete,
    /// Read its metadata.
    #[value(alias = "$mr")]
    ReadMetadata,
    /// Write its metadata.
    #[value(alias = "$mw")]
    WriteMetadata,
    /// Consume from a consumer group.
    #[value(alias = "$consume")]
    Consume,
    /// Manage the stream's consumer groups, or create the projection and change it as its owner.
    #[value(alias = "$manage")]
    Manage,
    /// Erase the stream, or single events of it.
    #[value(alias = "$erase")]
    Erase,
}

impl Permission {
    fn key(self) -> &'static str {
        match self {
            Permission::Read => "$r",
            Permission::Write => "$w",
            Permission::Delete => "$d",
            Permission::ReadMetadata => "$mr",
            Permission::WriteMetadata => "$mw",
            Permission::Consume => "$consume",
            Permission::Manage => "$manage",
            Permission::Erase => "$erase",
        }
    }
}

/// The decision of a permission.
#[derive(Serialize, JsonSchema)]
pub(crate) struct CheckedPermission {
    /// Whether the user has the permission.
    allowed: bool,
    /// Name of the user.
    user: String,
    /// Groups of the user.
    groups: Vec<String>,
    /// Kind of rule that decides, such as `policy`, `stream-acl` or `settings`.
    source: String,
    /// Sentence that names the rule.
    explanation: String,
}

pub(crate) async fn run(command: Command, connection: &Connection) -> Result<(), Failure> {
    match command {
        Command::Login(arguments) => login::run(arguments, connection).await,
        Command::Logout(_) => login::logout(connection).await,
        Command::Token(arguments) => login::token(arguments, connection).await,
        Command::Whoami(_) => whoami::run(connection).await,
        Command::Check(arguments) => check(arguments, connection).await,
        Command::Policy(command) => policy::run(command, connection).await,
        Command::Provider(command) => provider::run(command, connection).await,
    }
}

async fn check(arguments: Check, connection: &Connection) -> Result<(), Failure> {
    let permissions = connection.client()?.permissions();
    let format = connection.format();
    let Check {
        user,
        permission,
        stream,
        group,
        provider_groups,
    } = arguments;
    let question = Question {
        user,
        permission: permission.key().to_owned(),
        stream,
        group,
        provider_groups,
    };

    let answer = permissions.check(&question).await?;
    let is_allowed = answer.allowed;
    print(answer, format)?;
    if is_allowed {
        return Ok(());
    }
    let denial = anyhow::anyhow!("{} lacks the permission", question.user);
    Err(Failure::new(Code::Failed, denial))
}

fn print(answer: Answer, format: Format) -> std::io::Result<()> {
    if format == Format::Json {
        return output::json(&CheckedPermission {
            allowed: answer.allowed,
            user: answer.user,
            groups: answer.groups,
            source: answer.source,
            explanation: answer.explanation,
        });
    }
    let decision = if answer.allowed { "allowed" } else { "denied" };
    output::line(&format!("{decision}: {}", answer.explanation))?;
    if !answer.groups.is_empty() {
        let groups = answer.groups.join(", ");
        output::line(&format!("groups of {}: {groups}", answer.user))?;
    }
    Ok(())
}
