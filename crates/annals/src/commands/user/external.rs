//! The commands of `annals user` for external identities, whose names are `<provider>:<subject>`.

use std::time::Duration;

use annals_client::identities::{Change, IdentityState};
use annals_client::scan::ScanQuery;
use annals_client::system_streams::names;
use annals_client::{Client, Cursor, Direction, Error, User};
use anyhow::anyhow;
use schemars::JsonSchema;
use serde::Serialize;
use serde_json::Value;

use super::ChangedUser;
use crate::commands::event_at;
use crate::failure::{Code, Failure};
use crate::output::{self, Format, Time};

/// How long the log is searched for an event of an identity. Authors have no index.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(3);

/// The number of streams that one request lists.
const LIST_PAGE: u32 = 100;

/// Flags of `annals user revoke`.
#[derive(clap::Args)]
#[command(after_help = "\
The identity is disabled until `annals user enable`. Its open calls and console sessions end.
The server cannot know whether the subject exists, so copy the name from `annals auth whoami`, from
an event's author or from the audit trail. `annals user ls` lists the disabled identities.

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
    let name = state.name.clone();
    match format {
        Format::Table => output::line(&describe(&state, change))?,
        Format::Json => output::json(&RevokedIdentity {
            name: state.name,
            disabled: state.disabled,
            not_before: state.not_before.map(Time::from),
        })?,
    }
    warn_unless_author(client, &name).await;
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
        Format::Json => output::json(&ChangedUser {
            login: state.name.clone(),
        })?,
    }
    if change != Change::Enable {
        warn_unless_author(client, &state.name).await;
    } else if state.not_before.is_none() {
        eprintln!(
            "warning: {} was never revoked; `annals user ls` lists the disabled identities",
            state.name
        );
    }
    Ok(())
}

/// Warns that a name may be misspelt, unless the log has an event of that author.
async fn warn_unless_author(client: &Client, name: &str) {
    let finding = match tokio::time::timeout(SEARCH_TIMEOUT, is_author(client, name)).await {
        Ok(Ok(true)) => return,
        Ok(Ok(false)) => format!("no event in the log was written by {name}"),
        Ok(Err(error)) => format!("the log could not be searched for {name}: {error}"),
        Err(_) => format!("no recent event was written by {name}"),
    };
    eprintln!(
        "warning: {finding}\n  \
         The provider exists, but the server cannot check the subject, and reads leave no trace. If the \
         name is misspelt, the user still has access."
    );
}

async fn is_author(client: &Client, name: &str) -> Result<bool, Error> {
    for system in [false, true] {
        let query = ScanQuery {
            created_by: vec![name.to_owned()],
            direction: Direction::Backwards,
            limit: Some(1),
            system,
            ..ScanQuery::default()
        };
        let events = client.events().scan(&query).await?.collect().await?;
        if !events.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns the external identities that are disabled, ordered by name.
pub(super) async fn disabled(client: &Client) -> Result<Vec<User>, Error> {
    let cluster = client.cluster();
    let mut identities = Vec::new();
    let mut after = String::new();
    loop {
        let streams = cluster
            .list_streams(names::IDENTITY, &after, LIST_PAGE, true)
            .await?;
        let Some(last) = streams.last() else {
            return Ok(identities);
        };
        after.clone_from(&last.name);
        for stream in &streams {
            if let Some(name) = stream.name.strip_prefix(names::IDENTITY)
                && let Some(identity) = stored(client, name).await?
                && identity.disabled
            {
                identities.push(identity);
            }
        }
    }
}

/// Returns an external identity that was revoked at some time.
pub(super) async fn find(client: &Client, name: &str) -> Result<User, Failure> {
    stored(client, name).await?.ok_or_else(|| {
        let error = anyhow!(
            "no revocation of {name} was found, and nothing else is stored about an external \
             identity; `annals user ls` lists the disabled ones"
        );
        Failure::new(Code::NotFound, error)
    })
}

/// Reads the state of an identity from the latest event of its stream.
async fn stored(client: &Client, name: &str) -> Result<Option<User>, Error> {
    let stream = format!("{}{name}", names::IDENTITY);
    let latest = event_at(client, &stream, Cursor::End).await?;

    // After a restore to an earlier point, the latest event can be one that was scavenged.
    if latest.is_none() {
        let listed = client.cluster().list_streams(&stream, "", 1, true).await?;
        if listed.first().is_none_or(|first| first.name != stream) {
            return Ok(None);
        }
    }

    // The server also treats an event that it cannot read as a revocation.
    let state = latest.and_then(|event| annals_json::from_slice::<Value>(&event.data).ok());
    let state = state.unwrap_or_default();
    Ok(Some(User {
        login: name.to_owned(),
        full_name: String::new(),
        groups: Vec::new(),
        disabled: state["disabled"].as_bool().unwrap_or(true),
    }))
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
