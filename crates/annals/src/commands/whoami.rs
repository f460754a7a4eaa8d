//! `annals auth whoami`: shows the caller, as the server sees it.

use std::io;

use annals_client::Settings;
use annals_client::identities::{CredentialKind, WhoAmI};
use annals_program::patient;
use schemars::JsonSchema;
use serde::Serialize;

use crate::Connection;
use crate::failure::Failure;
use crate::output::{self, Format, Time};

/// Flags of `annals auth whoami`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  annals auth whoami
  annals auth whoami --context prod -o json")]
pub(crate) struct Arguments {}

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

pub(crate) async fn run(connection: &Connection) -> Result<(), Failure> {
    let settings = connection.settings()?;
    let format = connection.format();
    let identities = patient(settings.clone()).identities();
    let caller = identities.who_am_i().await?;
    if let Some(reason) = certificate_problem(&settings, caller.credential) {
        match format {
            Format::Table => return Ok(output::line(&format!("anonymous: {reason}"))?),
            Format::Json => eprintln!("warning: {reason}"),
        }
    }
    Ok(print(caller, format)?)
}

/// Explains why a caller with a client certificate is anonymous. `None` for all other callers.
fn certificate_problem(settings: &Settings, credential: CredentialKind) -> Option<&'static str> {
    if credential != CredentialKind::None || settings.user_certificate.is_none() {
        return None;
    }
    if !settings.tls {
        return Some("the client certificate was not sent, because of tls=false");
    }
    Some(
        "a client certificate was sent, but the server did not accept it as that of a user. Likely causes: \
         its cluster name (`annals cluster certs --cluster-name`) differs from the node's `cluster_name`, it is the \
         certificate of a node, the node has no `tls_ca`, or a proxy terminates TLS",
    )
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_that_identifies_nobody_is_explained() {
        let mut settings: Settings = "kurrentdb://a:2113".parse().expect("valid");
        assert_eq!(certificate_problem(&settings, CredentialKind::None), None);

        settings.user_certificate = Some(("al.crt".into(), "al.key".into()));
        assert_eq!(
            certificate_problem(&settings, CredentialKind::Certificate),
            None
        );
        let reason = certificate_problem(&settings, CredentialKind::None).expect("a reason");
        assert!(reason.contains("`cluster_name`"), "{reason}");
    }
}
