//! A client of `annals-sql`, for `annals sql`, the HTTP API and the console. Applications can use any
//! PostgreSQL driver instead.
//!
//! It implements the small part of the PostgreSQL protocol that these need: TLS, a password, simple
//! queries with results as text, and cancellation. A driver would not limit the size of a row before
//! it allocates memory for it.
//!
//! # Invariants
//!
//! - A certificate is always verified. A password is sent only over TLS or to a loopback address.
//! - [`Connection::next`] returns `None` only after the server has completed all statements.

mod column;
mod error;
mod messages;
mod transport;

use std::path::PathBuf;
use std::time::Duration;

use annals_time::rfc3339;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

pub use self::column::Column;
pub use self::error::{Diagnostic, Error};
use self::messages::{Backend, CancelKey};
use self::transport::Transport;
use crate::{Client, Place};

/// The size limit of the text of statements, in bytes. It is below the server's limit for a message.
pub const STATEMENT_BYTES_MAX: usize = 1_000_000;

/// The time for connecting and logging in. The server slows down logins after wrong passwords.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for a request to cancel a statement.
const CANCEL_TIMEOUT: Duration = Duration::from_secs(5);
/// The size limit of a message before the login is complete.
const LOGIN_MESSAGE_BYTES_MAX: usize = 64 * 1024;

/// The address of `annals-sql`, and the way to verify it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// `host:port`. The server's certificate must be valid for the host.
    pub address: String,
    /// A PEM file with the CAs to trust. `None`: those of the system.
    pub ca_file: Option<PathBuf>,
    /// True if a server without TLS is rejected, unless it is on loopback. TLS is used whenever the
    /// server offers it.
    pub requires_tls: bool,
}

/// The account whose permissions apply to statements.
#[derive(Clone)]
pub struct Login {
    user: String,
    password: Option<String>,
}

impl Login {
    /// Returns the login with a name and a password.
    pub fn new(user: impl Into<String>, password: impl Into<String>) -> Self {
        Login {
            user: user.into(),
            password: Some(password.into()),
        }
    }

    /// Returns the login for a cluster without authentication.
    pub fn anonymous() -> Self {
        Login {
            user: "annals".to_owned(),
            password: None,
        }
    }

    /// Returns the name and password that a client sends, or the anonymous login if it sends none.
    /// A client with a password file or a token must have connected.
    pub fn of(client: &Client) -> Self {
        let parse = || {
            let headers = client.headers();
            let authorization = headers.get("authorization")?.to_str().ok()?;
            let (_scheme, encoded) = authorization.split_once(' ')?;
            // A JWT has dots, and base64 has none.
            if encoded.contains('.') {
                return Some(Login::new(crate::TOKEN_LOGIN, encoded.trim()));
            }
            let decoded = String::from_utf8(BASE64.decode(encoded.trim()).ok()?).ok()?;
            let (user, password) = decoded.split_once(':')?;
            Some(Login::new(user, password))
        };
        parse().unwrap_or_else(Login::anonymous)
    }
}

/// The settings of a session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionOptions {
    /// Reads all tables as of this position or time (`annals.as_of`).
    pub as_of: Option<Place>,
    /// Waits until all tables reflect this position (`annals.min_position`).
    pub min_position: Option<u64>,
    /// The id of the expected cluster. A server that reports another one is rejected.
    pub cluster: Option<String>,
}

impl SessionOptions {
    /// Returns the value of the startup parameter `options`.
    fn parameter(&self) -> Result<String, Error> {
        let mut settings = Vec::new();
        match self.as_of {
            None => {}
            Some(Place::Position(position)) => settings.push(format!("-c annals.as_of={position}")),
            Some(Place::Time(time)) => {
                let time = rfc3339::exact(time.into());
                settings.push(format!("-c annals.as_of={time}"));
            }
            Some(Place::Revision(_)) => {
                return Err(Error::Invalid("a revision is not a point in time"));
            }
        }
        if let Some(position) = self.min_position {
            settings.push(format!("-c annals.min_position={position}"));
        }
        Ok(settings.join(" "))
    }
}

/// A part of the response to statements.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// The start of a result.
    Columns(Vec<Column>),
    /// A row, with one value for each column, as PostgreSQL writes it. `None` is NULL.
    Row(Vec<Option<String>>),
    /// A warning or a notice.
    Notice(Box<Diagnostic>),
    /// The end of one statement.
    Completed,
}

/// A session of `annals-sql`. After an error it must not be used again.
pub struct Connection {
    transport: Transport,
    canceller: Canceller,
    /// The number of columns of the current result.
    width: usize,
    is_ready: bool,
}

impl Connection {
    /// Connects and logs in.
    ///
    /// # Errors
    /// The server cannot be reached or verified, or rejects the login or a setting.
    pub async fn open(
        endpoint: &Endpoint,
        login: &Login,
        options: &SessionOptions,
    ) -> Result<Self, Error> {
        let opening = Connection::log_in(endpoint, login, options);
        match tokio::time::timeout(LOGIN_TIMEOUT, opening).await {
            Ok(opened) => opened,
            Err(_elapsed) => Err(Error::unreachable(endpoint, "the login timed out")),
        }
    }

    async fn log_in(
        endpoint: &Endpoint,
        login: &Login,
        options: &SessionOptions,
    ) -> Result<Self, Error> {
        let startup = messages::startup(&[
            ("user", &login.user),
            ("database", "annals"),
            ("application_name", "annals"),
            ("client_encoding", "UTF8"),
            ("options", &options.parameter()?),
        ])?;
        let mut transport = Transport::connect(endpoint).await?;
        transport.send(&startup).await?;

        let mut key = CancelKey::default();
        loop {
            match transport.receive(LOGIN_MESSAGE_BYTES_MAX).await? {
                Backend::PasswordRequested => {
                    let password = login.password.as_deref().ok_or(Error::NoPassword)?;
                    if !transport.is_private() {
                        return Err(Error::NoTls(endpoint.address.clone()));
                    }
                    transport.send(&messages::password(password)?).await?;
                }
                Backend::Parameter { name, value } => {
                    let is_other = options.cluster.as_ref().is_some_and(|id| *id != value);
                    if name == "annals.cluster_id" && is_other {
                        return Err(Error::OtherCluster(endpoint.address.clone()));
                    }
                }
                Backend::CancelKey(received) => key = received,
                Backend::Authenticated | Backend::Item(Item::Notice(_)) => {}
                Backend::Error(diagnostic) => return Err(Error::Rejected(diagnostic)),
                Backend::Item(_) => {
                    return Err(Error::Protocol("a result arrived during the login"));
                }
                Backend::Ready => break,
            }
        }
        Ok(Connection {
            transport,
            canceller: Canceller {
                endpoint: endpoint.clone(),
                key,
            },
            width: 0,
            is_ready: true,
        })
    }

    /// Sends one statement, or several that are separated by semicolons. Read the response with
    /// [`Connection::next`] before sending more.
    ///
    /// # Errors
    /// The text contains a zero byte, or the connection is lost.
    pub async fn send(&mut self, statements: &str) -> Result<(), Error> {
        assert!(self.is_ready, "the previous response has not been read");
        self.transport.send(&messages::query(statements)?).await?;
        self.is_ready = false;
        Ok(())
    }

    /// Returns the next part of the response, or `None` once all statements are complete.
    ///
    /// # Errors
    /// A statement has failed, the connection is lost, or the next message has more than `bytes_max`
    /// bytes. The rows so far are then only a part of the result.
    pub async fn next(&mut self, bytes_max: usize) -> Result<Option<Item>, Error> {
        while !self.is_ready {
            match self.transport.receive(bytes_max).await? {
                Backend::Item(item) => {
                    match &item {
                        Item::Columns(columns) => self.width = columns.len(),
                        Item::Row(values) if values.len() != self.width => {
                            return Err(Error::Protocol("a row does not match its columns"));
                        }
                        Item::Row(_) | Item::Notice(_) | Item::Completed => {}
                    }
                    return Ok(Some(item));
                }
                Backend::Error(diagnostic) => return Err(Error::Rejected(diagnostic)),
                Backend::Ready => self.is_ready = true,
                Backend::Parameter { .. } => {}
                Backend::PasswordRequested | Backend::Authenticated | Backend::CancelKey(_) => {
                    return Err(Error::Protocol(
                        "a login message arrived during a statement",
                    ));
                }
            }
        }
        Ok(None)
    }

    /// Returns a handle that cancels the running statement of this session.
    pub fn canceller(&self) -> Canceller {
        self.canceller.clone()
    }

    /// Ends the session. Dropping the connection does so too, but the server then logs a disconnect.
    pub async fn close(mut self) {
        // The session ends either way.
        let _ = self.transport.send(&messages::TERMINATE).await;
    }
}

/// Cancels the statement that a session is running.
#[derive(Clone)]
pub struct Canceller {
    endpoint: Endpoint,
    key: CancelKey,
}

impl Canceller {
    /// Sends the request on a new connection. The server does not confirm it: the statement then fails
    /// with SQLSTATE 57014, unless it has just completed.
    ///
    /// # Errors
    /// The server cannot be reached.
    pub async fn cancel(&self) -> Result<(), Error> {
        let request = async {
            let mut transport = Transport::connect(&self.endpoint).await?;
            transport.send(&messages::cancel(self.key)).await?;
            transport.wait_until_closed().await;
            Ok(())
        };
        match tokio::time::timeout(CANCEL_TIMEOUT, request).await {
            Ok(result) => result,
            Err(_elapsed) => Err(Error::unreachable(&self.endpoint, "the request timed out")),
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    use super::*;

    const LOGGED_IN: &[u8] = b"R\0\0\0\x08\0\0\0\0Z\0\0\0\x05I";
    /// One text column, and a row with the value `x`.
    const ONE_ROW: &[u8] =
        b"T\0\0\0\x1a\0\x01a\0\0\0\0\0\0\0\0\0\0\x19\xff\xff\xff\xff\xff\xff\0\0\
                             D\0\0\0\x0b\0\x01\0\0\0\x01x";

    /// Connects to a server that declines TLS, sends these bytes, and closes its side.
    async fn open(response: Vec<u8>, options: SessionOptions) -> Result<Connection, Error> {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let endpoint = Endpoint {
            address: listener.local_addr().expect("an address").to_string(),
            ca_file: None,
            requires_tls: true,
        };
        tokio::spawn(async move {
            let (mut socket, _) = listener.accept().await?;
            socket.write_all(&[b"N", &response[..]].concat()).await?;
            socket.shutdown().await?;
            socket.read_to_end(&mut Vec::new()).await
        });
        Connection::open(&endpoint, &Login::anonymous(), &options).await
    }

    /// Returns the error that follows the first row.
    async fn error_after_a_row(rest: &[u8]) -> Error {
        let response = [LOGGED_IN, ONE_ROW, rest].concat();
        let opened = open(response, SessionOptions::default()).await;
        let mut connection = opened.expect("a login");
        connection.send("SELECT").await.expect("sent");
        connection.next(100).await.expect("the columns");
        let row = connection.next(100).await.expect("a row");
        assert_eq!(row, Some(Item::Row(vec![Some("x".to_owned())])));
        connection.next(100).await.expect_err("an error")
    }

    #[tokio::test]
    async fn a_result_that_ends_early_is_an_error() {
        let error = error_after_a_row(b"").await;
        assert!(matches!(error, Error::Unreachable { .. }), "{error}");
    }

    #[tokio::test]
    async fn a_large_message_is_rejected_by_its_length() {
        let error = error_after_a_row(b"D\x7f\xff\xff\xff").await;
        assert!(matches!(error, Error::TooLarge(100)), "{error}");
    }

    #[tokio::test]
    async fn the_server_of_another_cluster_is_rejected() {
        let response = [b"S\0\0\0\x18annals.cluster_id\0a\0", LOGGED_IN].concat();
        let expecting = |cluster: &str| SessionOptions {
            cluster: Some(cluster.to_owned()),
            ..SessionOptions::default()
        };
        assert!(open(response.clone(), expecting("a")).await.is_ok());
        let other = open(response, expecting("b")).await;
        assert!(matches!(other, Err(Error::OtherCluster(_))));
    }
}
