//! The connection to `annals-sql`: TCP, TLS, and the framing of messages.

use std::io;
use std::path::Path;
use std::sync::Arc;

use bytes::BytesMut;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::messages::{self, Backend};
use super::{Endpoint, Error};

trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Socket for T {}

pub(super) struct Transport {
    socket: BufReader<Box<dyn Socket>>,
    endpoint: Endpoint,
    is_private: bool,
}

impl Transport {
    /// Connects, and starts TLS if the server offers it.
    pub(super) async fn connect(endpoint: &Endpoint) -> Result<Self, Error> {
        // Only one byte is read, without a buffer, so that no plaintext is taken for a message within TLS.
        let ask_for_tls = async {
            let mut tcp = TcpStream::connect(&endpoint.address).await?;
            tcp.set_nodelay(true)?;
            let is_loopback = tcp.peer_addr()?.ip().to_canonical().is_loopback();
            tcp.write_all(&messages::tls_request()).await?;
            let response = tcp.read_u8().await?;
            io::Result::Ok((tcp, is_loopback, response))
        };
        let (tcp, is_loopback, response) = ask_for_tls
            .await
            .map_err(|error| Error::unreachable(endpoint, error))?;

        let socket: Box<dyn Socket> = match response {
            b'S' => start_tls(endpoint, tcp).await.map_err(|why| Error::Tls {
                address: endpoint.address.clone(),
                why,
            })?,
            b'N' if is_loopback || !endpoint.requires_tls => Box::new(tcp),
            b'N' => return Err(Error::NoTls(endpoint.address.clone())),
            // The reason is not authenticated, so it is not shown.
            b'E' => {
                return Err(Error::unreachable(
                    endpoint,
                    "it accepts no more connections",
                ));
            }
            _ => return Err(Error::Protocol("it does not speak the PostgreSQL protocol")),
        };
        Ok(Transport {
            socket: BufReader::new(socket),
            endpoint: endpoint.clone(),
            is_private: response == b'S' || is_loopback,
        })
    }

    /// Returns true if no other machine can read what is sent.
    pub(super) fn is_private(&self) -> bool {
        self.is_private
    }

    pub(super) async fn send(&mut self, message: &[u8]) -> Result<(), Error> {
        let written = self.socket.write_all(message).await;
        written.map_err(|error| self.lost(&error))?;
        let flushed = self.socket.flush().await;
        flushed.map_err(|error| self.lost(&error))
    }

    /// Receives a message whose body has at most `bytes_max` bytes.
    pub(super) async fn receive(&mut self, bytes_max: usize) -> Result<Backend, Error> {
        let mut header = [0; 5];
        self.read(&mut header).await?;
        let [_tag, length @ ..] = header;

        // The length includes its own four bytes.
        let length = (u32::from_be_bytes(length) as usize).checked_sub(size_of::<u32>());
        let length = length.ok_or(Error::Protocol("a message has an invalid length"))?;
        if length > bytes_max {
            return Err(Error::TooLarge(bytes_max));
        }
        let mut message = BytesMut::zeroed(header.len() + length);
        let (start, body) = message.split_at_mut(header.len());
        start.copy_from_slice(&header);
        self.read(body).await?;
        messages::decode(message)
    }

    /// Waits until the server sends anything or closes the connection.
    pub(super) async fn wait_until_closed(&mut self) {
        let _closed = self.socket.read_u8().await;
    }

    async fn read(&mut self, buffer: &mut [u8]) -> Result<(), Error> {
        match self.socket.read_exact(buffer).await {
            Ok(_) => Ok(()),
            Err(error) => Err(self.lost(&error)),
        }
    }

    fn lost(&self, error: &io::Error) -> Error {
        if error.kind() == io::ErrorKind::UnexpectedEof {
            Error::unreachable(&self.endpoint, "the server closed it")
        } else {
            Error::unreachable(&self.endpoint, error)
        }
    }
}

/// Performs the handshake, and verifies the certificate against the host of the address.
async fn start_tls(endpoint: &Endpoint, tcp: TcpStream) -> Result<Box<dyn Socket>, String> {
    let (host, _port) = endpoint.address.rsplit_once(':').unwrap_or_default();
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned());
    let name = name.map_err(|error| error.to_string())?;

    // The files are read for each connection, so a rotated CA needs no restart.
    let ca_file = endpoint.ca_file.clone();
    let roots = tokio::task::spawn_blocking(move || trusted_roots(ca_file.as_deref()));
    let roots = roots.await.map_err(|error| error.to_string())??;

    #[expect(deprecated, reason = "the alternative, aws-lc-rs, is slow to compile")]
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?
        .with_root_certificates(roots)
        .with_no_client_auth();
    match TlsConnector::from(Arc::new(config))
        .connect(name, tcp)
        .await
    {
        Ok(socket) => Ok(Box::new(socket)),
        Err(error) => Err(error.to_string()),
    }
}

fn trusted_roots(ca_file: Option<&Path>) -> Result<RootCertStore, String> {
    let mut roots = RootCertStore::empty();
    let Some(file) = ca_file else {
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        return Ok(roots);
    };
    let certificates: Vec<CertificateDer> = CertificateDer::pem_file_iter(file)
        .and_then(Iterator::collect)
        .map_err(|error| format!("cannot read {}: {error}", file.display()))?;
    roots.add_parsable_certificates(certificates);
    if roots.is_empty() {
        return Err(format!("{} contains no PEM certificate", file.display()));
    }
    Ok(roots)
}
