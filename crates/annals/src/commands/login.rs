//! `annals auth login`, `annals auth logout` and `annals auth token`: single sign-on for the command line.
//!
//! A login belongs to a context. [`crate::logins`] stores and refreshes its tokens.

use std::net::IpAddr;
use std::path::PathBuf;

use annals_client::identities::{CredentialKind, DeviceLogin, WhoAmI};
use annals_client::{Error as ClientError, Settings, TokenSource};
use annals_identity::login::LoginError;
use annals_identity::login::device::{self, DeviceClient};
use annals_program::Stop;
use anyhow::anyhow;

use super::{patient, whoami};
use crate::Connection;
use crate::codes::TokenRejected;
use crate::contexts::Context;
use crate::failure::{Code, Failure};
use crate::logins::{AccessToken, Login, LoginFile};
use crate::output;

/// Flags of `annals auth login`.
#[derive(clap::Args)]
#[command(after_help = "\
Prints a link and a code, and waits until you approve the login in a browser on any device. The
tokens are stored for the context, in a file that only you can read. Later commands refresh them,
and send them only to the server of that context.

Examples:
  annals context create prod kurrentdb+discover://annals.example:2113 --select && annals auth login
  annals auth login --context prod --provider corp --provider-ca-file corp-ca.pem")]
pub(crate) struct Arguments {
    /// Name of the identity provider. Required if the server offers several.
    #[arg(long, value_name = "NAME")]
    provider: Option<String>,
    /// PEM file with the CA of the identity provider. Default: the system's trust store.
    #[arg(long, value_name = "FILE")]
    provider_ca_file: Option<PathBuf>,
}

/// Flags of `annals auth logout`.
#[derive(clap::Args)]
#[command(after_help = "\
Deletes the tokens of the context, and asks the provider to revoke the refresh token. A copy of
the access token remains valid until it expires, unless an administrator runs `annals user revoke`.

Examples:
  annals auth logout
  annals auth logout --context prod")]
pub(crate) struct LogoutArguments {}

/// Flags of `annals auth token`.
#[derive(clap::Args)]
#[command(after_help = "\
Examples:
  annals auth token --context prod > token
  PGPASSWORD=$(annals auth token) psql -h annals.example -p 5433 -U '$token'")]
pub(crate) struct TokenArguments {
    /// Fail unless the login is for this connection string.
    #[arg(long, value_name = "URL", hide = true)]
    for_server: Option<String>,
}

pub(crate) async fn run(arguments: Arguments, connection: &Connection) -> Result<(), Failure> {
    let (name, context) = context_of(connection)?;
    let settings: Settings = context.server.parse().map_err(Failure::usage)?;
    check_context(&name, &context, &settings)?;

    // Nothing is stored until the server has accepted the token.
    let stop = Stop::new()?;
    let (login, caller) = tokio::select! {
        result = log_in(&arguments, context.server, settings) => result?,
        () = stop.wait(false) => return Err(anyhow!("the login was cancelled").into()),
    };
    LoginFile::of(&name)?.lock().await?.save(&login)?;

    if login.refresh_token.is_none() {
        eprintln!(
            "warning: the provider issued no refresh token, so the login ends with this token"
        );
    }
    Ok(whoami::print(caller, connection.format())?)
}

pub(crate) async fn logout(connection: &Connection) -> Result<(), Failure> {
    let (name, _) = context_of(connection)?;
    if end_login(&name).await? {
        eprintln!("logged out of the context {name}");
    } else {
        eprintln!("the context {name} has no login");
    }
    Ok(())
}

pub(crate) async fn token(
    arguments: TokenArguments,
    connection: &Connection,
) -> Result<(), Failure> {
    let (name, context) = context_of(connection)?;
    let server = arguments.for_server.unwrap_or(context.server);
    let access = LoginFile::of(&name)?.renew(&server, None).await?;
    Ok(output::line(&access.token)?)
}

/// Deletes the login of a context, and revokes it. Returns false if there was none.
pub(super) async fn end_login(context: &str) -> Result<bool, Failure> {
    let file = LoginFile::of(context)?;
    if !file.exists() {
        return Ok(false);
    }
    let locked = file.lock().await?;
    let loaded = file.load();
    locked.remove()?;
    drop(locked);

    let revoked = match loaded {
        Ok(Some(login)) => revoke(&login).await,
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    if let Err(error) = revoked {
        eprintln!(
            "warning: the tokens are deleted, but the provider has not revoked the refresh token: {error:#}"
        );
    }
    Ok(true)
}

async fn revoke(login: &Login) -> anyhow::Result<()> {
    if let Some(token) = &login.refresh_token {
        login.client.revoke(&login.provider()?, token).await?;
    }
    Ok(())
}

/// Runs the device flow, and presents its token to the server.
async fn log_in(
    arguments: &Arguments,
    server: String,
    settings: Settings,
) -> Result<(Login, WhoAmI), Failure> {
    let ca_file = arguments.provider_ca_file.as_ref();
    let ca_file = ca_file.map(std::path::absolute).transpose()?;
    let http = device::connect(ca_file.as_deref()).map_err(Failure::usage)?;

    // The server names the provider, so the user is shown to whom the token will go.
    let anonymous = patient(settings.clone());
    let offered = anonymous.identities().login_options().await?;
    let chosen = choose(offered, arguments.provider.as_deref())?;
    let client = DeviceClient {
        issuer: chosen.issuer,
        client_id: chosen.client_id,
        scopes: chosen.scopes,
        parameters: chosen.parameters,
    };
    let authorization = client.authorize(&http).await?;
    eprintln!(
        "To log in to {}, open this page, and enter or confirm the code {}\n  {}\nWaiting (press Ctrl-C to cancel)",
        settings.hosts[0], authorization.user_code, authorization.url
    );

    let tokens = client.wait(&http, &authorization).await?;
    let login = Login {
        server,
        client,
        ca_file,
        access: AccessToken::of(&tokens),
        refresh_token: tokens.refresh_token.as_deref().cloned(),
    };
    match present(&login, settings).await {
        Ok(caller) => Ok((login, caller)),
        Err(failure) => {
            // Nobody keeps these tokens. If this fails, they expire unused.
            let _best_effort = revoke(&login).await;
            Err(failure)
        }
    }
}

/// Returns the caller as which the server accepts the token of a login.
async fn present(login: &Login, settings: Settings) -> Result<WhoAmI, Failure> {
    let client = patient(Settings {
        token: Some(TokenSource::fixed(login.access.token.clone())),
        ..settings
    });
    match client.identities().who_am_i().await {
        Ok(caller) if caller.credential == CredentialKind::Insecure => Err(Failure::usage(
            "the server does not authenticate, so it needs no login",
        )),
        Ok(caller) => Ok(caller),
        Err(ClientError::Unauthenticated) => Err(Failure::new(Code::Failed, TokenRejected)),
        Err(error) => Err(error.into()),
    }
}

/// Checks that commands would use the login of this context, and would not expose its tokens.
fn check_context(name: &str, context: &Context, settings: &Settings) -> Result<(), Failure> {
    if context.has_credentials(settings) {
        return Err(Failure::usage(format!(
            "the context {name} has other credentials; add a context without them"
        )));
    }
    let is_loopback =
        |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    if !settings.tls && !settings.hosts.iter().all(|host| is_loopback(&host.name)) {
        return Err(Failure::usage(format!(
            "the context {name} has tls=false, which would send tokens over the network in clear text"
        )));
    }
    Ok(())
}

fn choose(mut offered: Vec<DeviceLogin>, wanted: Option<&str>) -> Result<DeviceLogin, Failure> {
    let not_found = |text: String| Failure::new(Code::NotFound, anyhow!(text));
    if offered.is_empty() {
        let text = "the server has no identity provider with the table [oidc.cli]";
        return Err(not_found(text.to_owned()));
    }
    let names: Vec<&str> = offered.iter().map(|one| one.provider.as_str()).collect();
    let list = names.join(", ");
    let index = match wanted {
        Some(wanted) => names
            .iter()
            .position(|name| *name == wanted)
            .ok_or_else(|| not_found(format!("the server offers {list}, but not {wanted}")))?,
        None if names.len() == 1 => 0,
        None => {
            return Err(Failure::usage(format!(
                "pass --provider with one of {list}"
            )));
        }
    };
    Ok(offered.swap_remove(index))
}

/// Returns the context that other commands with these flags would use, and its name.
fn context_of(connection: &Connection) -> Result<(String, Context), Failure> {
    connection.context()?.ok_or_else(|| {
        Failure::usage(
            "a login belongs to a context: add one with `annals context create NAME URL --select`, \
             and unset ANNALS_URL or pass --context",
        )
    })
}

impl From<LoginError> for Failure {
    fn from(error: LoginError) -> Self {
        let code = if error.is_retryable() {
            Code::Unavailable
        } else {
            Code::Failed
        };
        Failure::new(code, error)
    }
}
