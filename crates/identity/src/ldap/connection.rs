//! A TLS connection to an LDAP server, with one request at a time.
//!
//! The size of a reply is checked before memory is allocated for it.

use std::sync::Arc;

use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use zeroize::Zeroizing;

use super::ber::{self, Malformed, encode, encode_number, encode_string};
use super::reply::{Body, Entry, Reply, ResultCode};
use super::{Error, require_success};

/// The maximum total size of the replies to one LDAP request, in bytes.
/// Limit (credentials): UNAVAILABLE.
const SEARCH_BYTES_MAX: usize = 1024 * 1024;

/// The maximum number of entries that an LDAP search returns, and so of the groups that it finds.
/// Limit (credentials): UNAVAILABLE.
pub(super) const SEARCH_ENTRIES_MAX: u32 = 5_000;

const BIND_REQUEST: u8 = 0x60;
const UNBIND_REQUEST: u8 = 0x42;
const SEARCH_REQUEST: u8 = 0x63;
const EXTENDED_REQUEST: u8 = 0x77;
const SIMPLE_AUTHENTICATION: u8 = 0x80;
const REQUEST_NAME: u8 = 0x80;

const START_TLS: &[u8] = b"1.3.6.1.4.1.1466.20037";
const PROTOCOL_VERSION: u32 = 3;
const NEVER_DEREFERENCE_ALIASES: u32 = 0;

/// The time after which the server should abandon a search. The client has disconnected by then.
const SEARCH_SECONDS_MAX: u32 = 5;

const UNEXPECTED: Malformed = Malformed("the reply does not belong to the request");

/// The address of a server.
pub(crate) struct Endpoint {
    /// The name or IP address to connect to, which the certificate must have.
    pub(crate) host: ServerName<'static>,
    pub(crate) port: u16,
    /// False if the connection begins with the TLS handshake (LDAPS).
    pub(crate) uses_start_tls: bool,
}

#[derive(Clone, Copy)]
pub(super) enum Scope {
    Base = 0,
    Subtree = 2,
}

pub(super) struct Search<'a> {
    pub(super) base: &'a str,
    pub(super) scope: Scope,
    /// The encoded filter.
    pub(super) filter: Vec<u8>,
    pub(super) attributes: &'a [&'a str],
    pub(super) entries_max: u32,
}

/// A connection whose server has proved its identity. Only this type can send a password.
pub(super) struct Connection(Channel<TlsStream<TcpStream>>);

impl Connection {
    pub(super) async fn open(endpoint: &Endpoint, tls: ClientConfig) -> Result<Self, Error> {
        let host = endpoint.host.to_str();
        let stream = TcpStream::connect((&*host, endpoint.port)).await?;
        stream.set_nodelay(true)?;

        // The channel reads no byte beyond the reply, so nothing that an attacker has appended to it
        // is later taken for protected data.
        let mut plain = Channel::new(stream, 0);
        if endpoint.uses_start_tls {
            let name = encode(REQUEST_NAME, &[START_TLS]);
            plain.send(&encode(EXTENDED_REQUEST, &[&name])).await?;
            let Body::Extended(code) = plain.receive().await? else {
                return Err(UNEXPECTED.into());
            };
            require_success("StartTLS", code)?;
        }

        let connector = TlsConnector::from(Arc::new(tls));
        let handshake = connector.connect(endpoint.host.clone(), plain.stream);
        let stream = handshake.await.map_err(Error::Tls)?;
        Ok(Connection(Channel::new(stream, plain.request_id)))
    }

    /// Performs a simple bind.
    pub(super) async fn bind(&mut self, dn: &str, password: &str) -> Result<ResultCode, Error> {
        assert!(!password.is_empty(), "the bind would be anonymous");
        let version = encode_number(ber::INTEGER, PROTOCOL_VERSION);
        let name = encode_string(dn.as_bytes());
        let password = Zeroizing::new(encode(SIMPLE_AUTHENTICATION, &[password.as_bytes()]));
        let request = Zeroizing::new(encode(BIND_REQUEST, &[&version, &name, &password]));

        self.0.send(&request).await?;
        let Body::Bind(code) = self.0.receive().await? else {
            return Err(UNEXPECTED.into());
        };
        Ok(code)
    }

    /// Returns the entries that were found. They are complete only if the code is success.
    pub(super) async fn search(
        &mut self,
        search: &Search<'_>,
    ) -> Result<(Vec<Entry>, ResultCode), Error> {
        let mut attributes = Vec::new();
        for attribute in search.attributes {
            attributes.extend(encode_string(attribute.as_bytes()));
        }
        let types_only = encode(ber::BOOLEAN, &[&[0]]);
        let fields: [&[u8]; 8] = [
            &encode_string(search.base.as_bytes()),
            &encode_number(ber::ENUMERATED, search.scope as u32),
            &encode_number(ber::ENUMERATED, NEVER_DEREFERENCE_ALIASES),
            &encode_number(ber::INTEGER, search.entries_max),
            &encode_number(ber::INTEGER, SEARCH_SECONDS_MAX),
            &types_only,
            &search.filter,
            &encode(ber::SEQUENCE, &[&attributes]),
        ];
        self.0.send(&encode(SEARCH_REQUEST, &fields)).await?;

        let mut entries = Vec::new();
        loop {
            match self.0.receive().await? {
                Body::Entry(_) if entries.len() >= search.entries_max as usize => {
                    return Err(Malformed("a search has more entries than were requested").into());
                }
                Body::Entry(entry) => entries.push(entry),
                Body::Reference => {}
                Body::SearchDone(code) => return Ok((entries, code)),
                Body::Bind(_) | Body::Extended(_) => return Err(UNEXPECTED.into()),
            }
        }
    }

    /// Errors are ignored, because all results have been received.
    pub(super) async fn close(mut self) {
        if self.0.send(&encode(UNBIND_REQUEST, &[])).await.is_ok() {
            let _ = self.0.stream.shutdown().await;
        }
    }
}

/// The framing of messages.
struct Channel<S> {
    stream: S,
    /// The id of the latest request.
    request_id: u32,
    /// The number of bytes that further replies to that request may have.
    reply_bytes_left: usize,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Channel<S> {
    fn new(stream: S, request_id: u32) -> Self {
        Channel {
            stream,
            request_id,
            reply_bytes_left: 0,
        }
    }

    async fn send(&mut self, operation: &[u8]) -> Result<(), Error> {
        self.request_id += 1;
        self.reply_bytes_left = SEARCH_BYTES_MAX;
        let id = encode_number(ber::INTEGER, self.request_id);
        let message = Zeroizing::new(encode(ber::SEQUENCE, &[&id, operation]));
        self.stream.write_all(&message).await?;
        self.stream.flush().await?;
        Ok(())
    }

    /// Returns the next reply to the latest request.
    async fn receive(&mut self) -> Result<Body, Error> {
        // Read the length, and check it.
        let mut header = [0; 2];
        self.stream.read_exact(&mut header).await?;
        let [tag, first] = header;
        if tag != ber::SEQUENCE {
            return Err(Malformed("it is not an LDAP message").into());
        }
        let mut buffer = [0; ber::LENGTH_BYTES_MAX];
        let further = &mut buffer[..ber::further_length_bytes(first)?];
        self.stream.read_exact(further).await?;
        let length = ber::length(first, further);
        let left = self.reply_bytes_left.checked_sub(length);
        self.reply_bytes_left = left.ok_or(Malformed("it is too large"))?;

        let mut content = vec![0; length];
        self.stream.read_exact(&mut content).await?;
        let reply = Reply::parse(&content)?;
        match reply.body {
            body if reply.request_id == self.request_id => Ok(body),
            // A notice of disconnection (RFC 4511, 4.4.1).
            Body::Extended(code) if reply.request_id == 0 => {
                let operation = "the connection";
                Err(Error::Rejected { operation, code })
            }
            _ => Err(UNEXPECTED.into()),
        }
    }
}
