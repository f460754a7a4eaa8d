//! `annals whoami`: shows the caller, as the server sees it.

use std::io;

use annals_client::identities::{CredentialKind, WhoAmI};
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::failure::Failure;
use crate::output::{self, Format, Time};

/// Flags of `annals whoami`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  annals whoami
  annals whoami --context prod -o json")]
pub(crate) struct Arguments {
    #[command(flatten)]
    connection: Connection,
}

/// The caller, as the server sees it.
#[derive(Serialize, JsonSchema)]
pub(crate) struct DescribedCaller {
    /// Login name or PROVIDER:SUBJECT; null for an anonymous caller, and without authentication.
    name: Option<String>,
    /// Groups in Annals.
    groups: Vec<String>,
    /// How the caller has authenticated. With "insecure", the server does not authenticate.
    #[schemars(extend("enum" = [
        "none", "insecure", "password", "api-key", "certificate", "session", "token", "ldap",
        "local-token"
    ]))]
    credential: &'static str,
    /// When the credentials expire; null if they do not.
    expires: Option<Time>,
}

pub(crate) async fn run(arguments: Arguments) -> Result<(), Failure> {
    let identities = arguments.connection.client()?.identities();
    let caller = identities.who_am_i().await?;
    Ok(print(caller, arguments.connection.format())?)
}

/// Prints a caller.
pub(super) fn print(caller: WhoAmI, format: Format) -> io::Result<()> {
    let credential = credential_name(caller.credential);
    let expires = caller.expires.map(Time::from);
    if format == Format::Json {
        return output::json(&DescribedCaller {
            name: Some(caller.name).filter(|name| !name.is_empty()),
            groups: caller.groups,
            credential,
            expires,
        });
    }

    if caller.credential == CredentialKind::Insecure {
        return output::line("the server does not authenticate: every caller has all permissions");
    }
    if caller.credential == CredentialKind::None {
        return output::line("anonymous: no credentials were sent");
    }
    output::line(&format!("name        {}", caller.name))?;
    output::line(&format!("groups      {}", caller.groups.join(" ")))?;
    output::line(&format!("credential  {credential}"))?;
    if let Some(expires) = expires {
        output::line(&format!("expires     {expires}"))?;
    }
    Ok(())
}

fn credential_name(kind: CredentialKind) -> &'static str {
    match kind {
        CredentialKind::None => "none",
        CredentialKind::Insecure => "insecure",
        CredentialKind::Password => "password",
        CredentialKind::ApiKey => "api-key",
        CredentialKind::Certificate => "certificate",
        CredentialKind::Session => "session",
        CredentialKind::Token => "token",
        CredentialKind::Ldap => "ldap",
        CredentialKind::LocalToken => "local-token",
    }
}
