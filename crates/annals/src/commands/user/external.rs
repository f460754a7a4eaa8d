//! The commands of `annals user` for external identities, whose names are `<provider>:<subject>`.

use annals_client::Client;
use annals_client::identities::{Change, IdentityState};
use schemars::JsonSchema;
use serde::Serialize;

use super::ChangedUser;
use crate::failure::Failure;
use crate::output::{self, Format, Time};

/// Flags of `annals user revoke`.
#[derive(clap::Args)]
#[command(after_help = "\
The identity is disabled until `annals user enable`. Its open calls and console sessions end.
The server cannot know whether the subject exists, so copy the name from `annals whoami`, from
an event's author or from the audit trail.

Examples:
  annals user revoke corp:ann
  annals user revoke corp:ann --sign-out")]
pub(crate) struct Revoke {
    /// Name of the identity.
    #[arg(value_name = "PROVIDER:SUBJECT")]
    name: String,
    /// Reject only the tokens and sessions that exist now. The identity can log in again.
    #[arg(long)]
    sign_out: bool,
}

/// The state of an external identity.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RevokedIdentity {
    /// Name of the identity: PROVIDER:SUBJECT.
    name: String,
    /// True if all of its credentials are rejected.
    disabled: bool,
    /// Tokens and sessions from before this time are rejected; null if it was never revoked.
    not_before: Option<Time>,
}

/// Returns true for the name of an external identity. No login name contains a colon.
pub(super) fn is_external(name: &str) -> bool {
    name.contains(':')
}

pub(super) async fn revoke(client: &Client, flags: Revoke, format: Format) -> Result<(), Failure> {
    if !is_external(&flags.name) {
        return Err(Failure::usage(
            "expected PROVIDER:SUBJECT; for a local account, use `annals user disable`",
        ));
    }
    let change = if flags.sign_out {
        Change::SignOut
    } else {
        Change::Disable
    };
    let state = client.identities().change(&flags.name, change).await?;
    match format {
        Format::Table => output::line(&describe(&state, change))?,
        Format::Json => output::json(&RevokedIdentity {
            name: state.name,
            disabled: state.disabled,
            not_before: state.not_before.map(Time::from),
        })?,
    }
    Ok(())
}

/// Runs `annals user enable` or `annals user disable`, whose JSON is the same as for an account.
pub(super) async fn change(
    client: &Client,
    name: &str,
    change: Change,
    format: Format,
) -> Result<(), Failure> {
    let state = client.identities().change(name, change).await?;
    match format {
        Format::Table => output::line(&describe(&state, change))?,
        Format::Json => output::json(&ChangedUser { login: state.name })?,
    }
    Ok(())
}

fn describe(state: &IdentityState, change: Change) -> String {
    let name = &state.name;
    if state.disabled {
        return format!("identity {name} disabled");
    }
    let what = match change {
        Change::SignOut => "signed out",
        Change::Enable | Change::Disable => "enabled",
    };
    // The boundary allows for the provider's clock, so it can be a little in the future.
    match state.not_before.map(Time::from) {
        Some(boundary) => {
            format!("identity {name} {what}; only logins from {boundary} on are accepted")
        }
        None => format!("identity {name} {what}"),
    }
}
