//! The start of a connection: TLS, the startup message, and the password.
//!
//! Nothing is read ahead. So bytes that were sent before the TLS handshake are never taken for
//! encrypted ones, and the session receives everything that follows the login.

use std::net::SocketAddr;

use annals_client::identities::WhoAmI;
use annals_client::{ErrorCode, TOKEN_LOGIN};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use super::metrics::{LoginOutcome, Rejection};
use super::nodes::Verdict;
use super::{ClientStream, Listener, relay};
use crate::control::{Login, LoginCredentials};
use crate::engine::Error;
use crate::protocol::backend::Output;
use crate::protocol::frontend::{PASSWORD_BYTES_MAX, STARTUP_BYTES_MAX, Startup};
use crate::protocol::{Reader, violation};

/// The longest user name that a rejected login shows in the log and in its error. API keys, tickets and
/// tokens are longer, and are sometimes sent as the user name by mistake.
const SHOWN_USER_BYTES_MAX: usize = 63;

/// The result of a handshake.
pub(super) enum Greeting {
    LoggedIn(ClientStream, Login),
    /// The client has left, was rejected, or only wanted to cancel a statement.
    Closed,
}

/// The reason why a handshake does not lead to a session.
enum Ending {
    /// There is nothing to report, or nobody to report it to.
    Silent,
    Rejected(Error),
}

impl From<Error> for Ending {
    fn from(error: Error) -> Self {
        Ending::Rejected(error)
    }
}

impl From<std::io::Error> for Ending {
    fn from(_: std::io::Error) -> Self {
        Ending::Silent
    }
}

struct Handshake<'a> {
    listener: &'a Listener,
    client: ClientStream,
    peer: SocketAddr,
    is_encrypted: bool,
}

/// Performs the handshake. The caller limits its duration.
pub(super) async fn greet(listener: &Listener, stream: TcpStream, peer: SocketAddr) -> Greeting {
    let mut handshake = Handshake {
        listener,
        client: Box::new(stream),
        peer,
        is_encrypted: false,
    };
    let error = match handshake.run().await {
        Ok(login) => return Greeting::LoggedIn(handshake.client, login),
        Err(Ending::Silent) => None,
        Err(Ending::Rejected(error)) => Some(error),
    };
    relay::close(handshake.client, error).await;
    Greeting::Closed
}

impl Handshake<'_> {
    async fn run(&mut self) -> Result<Login, Ending> {
        // A client may ask for each of the two kinds of encryption before it logs in.
        for _ in 0..3 {
            let body = self.read_body(STARTUP_BYTES_MAX).await?;
            match Startup::decode(&body).map_err(|error| self.invalid(error))? {
                Startup::Tls if !self.is_encrypted => self.start_tls().await?,
                Startup::Gss if !self.is_encrypted => self.client.write_all(b"N").await?,
                Startup::Tls | Startup::Gss => break,
                Startup::Cancel { process_id, secret } => {
                    self.cancel(process_id, secret);
                    return Err(Ending::Silent);
                }
                Startup::Login {
                    minor_version,
                    parameters,
                } => {
                    return self.log_in(minor_version, parameters).await;
                }
            }
        }
        Err(self.invalid(violation("too many requests for encryption")))
    }

    /// Reads a length, and the bytes that it covers.
    async fn read_body(&mut self, bytes_max: usize) -> Result<Vec<u8>, Ending> {
        let length = self.client.read_u32().await? as usize;
        if length > bytes_max {
            let message = format!("a message before the login may have at most {bytes_max} bytes");
            return Err(self.invalid(Error::new("54000", message)));
        }
        let Some(body_bytes) = length.checked_sub(4) else {
            return Err(self.invalid(violation("invalid message length")));
        };
        let mut body = vec![0; body_bytes];
        self.client.read_exact(&mut body).await?;
        Ok(body)
    }

    async fn send(&mut self, write: impl FnOnce(&mut Output)) -> std::io::Result<()> {
        let mut output = Output::default();
        write(&mut output);
        self.client.write_all(&output.bytes).await?;
        self.client.flush().await
    }

    fn invalid(&self, error: Error) -> Ending {
        tracing::debug!(peer = %self.peer, %error, "rejected an invalid message");
        self.listener.metrics.rejected(Rejection::Protocol);
        Ending::Rejected(error)
    }

    async fn start_tls(&mut self) -> Result<(), Ending> {
        let Some(tls) = &self.listener.tls else {
            return Ok(self.client.write_all(b"N").await?);
        };
        self.client.write_all(b"S").await?;
        let plain = std::mem::replace(&mut self.client, Box::new(tokio::io::empty()));
        match tls.acceptor().await.accept(plain).await {
            Ok(encrypted) => {
                self.client = Box::new(encrypted);
                self.is_encrypted = true;
                Ok(())
            }
            Err(error) => {
                tracing::info!(peer = %self.peer, %error, "the TLS handshake failed");
                self.listener.metrics.rejected(Rejection::Tls);
                Err(Ending::Silent)
            }
        }
    }

    /// As in PostgreSQL, the client does not learn whether its key was right.
    fn cancel(&self, process_id: u32, secret: u32) {
        match self.listener.sessions.lock().get(&process_id) {
            Some(session) if session.cancel_secret == secret => session.cancel.notify_one(),
            _ => self.listener.metrics.rejected(Rejection::WrongCancelKey),
        }
    }

    async fn log_in(
        &mut self,
        minor_version: u16,
        mut parameters: Vec<(String, String)>,
    ) -> Result<Login, Ending> {
        // A newer client falls back to version 3.0.
        let is_extension = |name: &str| name.starts_with("_pq_.");
        let names = parameters.iter().map(|(name, _)| name.as_str());
        let extensions: Vec<_> = names.filter(|name| is_extension(name)).collect();
        if minor_version > 0 || !extensions.is_empty() {
            self.send(|output| output.negotiate_version(&extensions))
                .await?;
        }

        // There is only one database, so its name is ignored.
        let user = match parameters.iter().find(|(name, _)| name == "user") {
            Some((_, user)) if !user.is_empty() => user.clone(),
            _ => {
                return Err(
                    self.invalid(Error::new("28000", "the startup message has no user name"))
                );
            }
        };
        parameters.retain(|(name, _)| name != "user" && name != "database" && !is_extension(name));

        let node = match self.listener.nodes.info().await {
            Ok(node) => node,
            Err(error) => return Err(self.unavailable(&error)),
        };
        let (user, credentials) = if node.authentication_disabled {
            (user, None)
        } else {
            let password = self.ask_for_password().await?;
            let caller = self.check_password(&user, &password).await?;
            let credentials = LoginCredentials {
                login: user,
                password,
                address: self.peer,
                is_admin: caller.groups.iter().any(|group| group == "$admins"),
                expires: caller.expires,
            };
            (caller.name, Some(credentials))
        };
        self.listener.metrics.login(LoginOutcome::Accepted);
        Ok(Login {
            user,
            credentials,
            parameters,
            cluster_id: node.cluster,
        })
    }

    /// Asks for the password itself, because the node stores a hash that SCRAM cannot use.
    async fn ask_for_password(&mut self) -> Result<String, Ending> {
        let is_local = self.peer.ip().to_canonical().is_loopback();
        if !(self.is_encrypted || is_local || self.listener.options.allow_plaintext_passwords) {
            self.listener.metrics.login(LoginOutcome::TlsRequired);
            let hint = match self.listener.tls {
                Some(_) => "Connect with sslmode=verify-full.",
                None => "Start annals-sql with --tls-cert and --tls-key.",
            };
            let error = Error::new("28000", "a login from another machine requires TLS");
            return Err(error.with_hint(hint).into());
        }

        self.send(Output::password_request).await?;
        if self.client.read_u8().await? != b'p' {
            return Err(self.invalid(violation("expected a password")));
        }
        let body = self.read_body(PASSWORD_BYTES_MAX).await?;
        Reader(&body).string().map_err(|error| self.invalid(error))
    }

    async fn check_password(&mut self, user: &str, password: &str) -> Result<WhoAmI, Ending> {
        let listener = self.listener;
        let peer = self.peer;
        let shown = if user.len() > SHOWN_USER_BYTES_MAX {
            "(not shown)"
        } else {
            user
        };
        let attempt = match listener.throttle.begin(peer.ip(), user).await {
            Ok(attempt) => attempt,
            Err(remaining) => {
                listener.metrics.login(LoginOutcome::Throttled);
                let message =
                    format!("too many wrong passwords for user \"{shown}\" from this address");
                let hint = format!("Try again in {} seconds.", remaining.as_secs() + 1);
                return Err(Error::new("28000", message).with_hint(hint).into());
            }
        };

        match listener.nodes.check(user, password, peer).await {
            Ok(Verdict::Accepted(caller)) => Ok(caller),
            Ok(Verdict::Rejected) if user == TOKEN_LOGIN => {
                tracing::warn!(%peer, "rejected a token");
                listener.metrics.login(LoginOutcome::WrongPassword);
                attempt.failed_with_token().await;
                let error = Error::new("28P01", "token authentication failed");
                let hint = "The token may have expired. The stream $audit has the reason.";
                Err(error.with_hint(hint).into())
            }
            Ok(Verdict::Rejected) => {
                tracing::warn!(%peer, user = shown, "rejected a wrong password");
                listener.metrics.login(LoginOutcome::WrongPassword);
                attempt.failed(password).await;
                let message = format!("password authentication failed for user \"{shown}\"");
                Err(Error::new("28P01", message).into())
            }
            Err(error) => Err(self.unavailable(&error)),
        }
    }

    /// The cause names the nodes, so it is logged and not sent to a client that has not logged in.
    fn unavailable(&self, cause: &annals_client::Error) -> Ending {
        tracing::warn!(peer = %self.peer, %cause, "cannot check a login");
        self.listener.metrics.login(LoginOutcome::Unavailable);
        let message = if cause.code() == Some(ErrorCode::ProviderUnavailable) {
            "the identity provider is unavailable"
        } else {
            "no Annals node is available"
        };
        Error::new("57P03", message)
            .with_hint("The log of annals-sql has the cause.")
            .into()
    }
}
