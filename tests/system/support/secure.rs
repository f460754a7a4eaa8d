//! Certificates, nodes with TLS, and a minimal HTTPS client.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, Issuer, KeyPair, SanType};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use tempfile::TempDir;

use super::{HttpResponse, Policy, Running, Serve, WAIT_TIMEOUT, eventually, run, send_request};

const DAY: Duration = Duration::from_secs(24 * 3_600);

/// A directory with certificates from `annals cluster certs`.
pub(crate) struct Certs(TempDir);

/// A certificate and its key.
#[derive(Clone, Debug)]
pub(crate) struct Identity {
    pub(crate) certificate: PathBuf,
    pub(crate) key: PathBuf,
}

/// The properties of a certificate that `annals cluster certs` would not issue.
#[derive(Default)]
pub(crate) struct Forged<'a> {
    pub(crate) common_name: &'a str,
    pub(crate) uris: &'a [&'a str],
    /// If true, the certificate expired a day ago.
    pub(crate) expired: bool,
    /// If true, the certificate is not valid for client authentication, like those of public CAs.
    pub(crate) only_server: bool,
}

impl Certs {
    pub(crate) fn new(nodes: &str, users: &str) -> Certs {
        let certs = Certs(tempfile::tempdir().expect("a directory"));
        certs.make(&["--nodes", nodes, "--user", users]).exits(0);
        certs
    }

    /// Runs `annals cluster certs` on this directory.
    pub(crate) fn make(&self, arguments: &[&str]) -> super::CommandOutput {
        run(&[
            &[
                "cluster",
                "certs",
                "--out",
                self.path("").to_str().expect("UTF-8"),
            ],
            arguments,
        ]
        .concat())
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    pub(crate) fn ca(&self) -> PathBuf {
        self.path("ca.crt")
    }

    /// Returns the files of a node or a user, such as `node-127.0.0.1`.
    pub(crate) fn of(&self, name: &str) -> Identity {
        Identity {
            certificate: self.path(&format!("{name}.crt")),
            key: self.path(&format!("{name}.key")),
        }
    }

    /// Signs a certificate that `annals cluster certs` would not issue.
    pub(crate) fn forge(&self, name: &str, forged: &Forged<'_>) -> Identity {
        let read = |name: &str| fs::read_to_string(self.path(name)).expect("a file");
        let ca_key = KeyPair::from_pem(&read("ca.key")).expect("a key");
        let issuer = Issuer::from_ca_cert_pem(&read("ca.crt"), ca_key).expect("a CA");
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).expect("names");
        params
            .distinguished_name
            .push(DnType::CommonName, forged.common_name);
        let uri = |uri: &&str| SanType::URI((*uri).try_into().expect("plain text"));
        params.subject_alt_names.extend(forged.uris.iter().map(uri));
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
        if !forged.only_server {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ClientAuth);
        }
        let now = SystemTime::now();
        params.not_before = (now - DAY * 2).into();
        params.not_after = if forged.expired { now - DAY } else { now + DAY }.into();
        let key = KeyPair::generate().expect("a key");
        let certificate = params.signed_by(&key, &issuer).expect("signed");
        let identity = self.of(name);
        fs::write(&identity.certificate, certificate.pem()).expect("written");
        fs::write(&identity.key, key.serialize_pem()).expect("written");
        identity
    }

    /// Returns a connection string for the node on this port.
    pub(crate) fn url(&self, port: u16) -> String {
        format!(
            "kurrentdb://127.0.0.1:{port}?tls=true&tlsCaFile={}",
            self.ca().display()
        )
    }

    /// Returns a connection string with a client certificate.
    pub(crate) fn url_as(&self, port: u16, identity: &Identity) -> String {
        let Identity { certificate, key } = identity;
        format!(
            "{}&userCertFile={}&userKeyFile={}",
            self.url(port),
            certificate.display(),
            key.display()
        )
    }

    /// Sends a request over HTTP/1.1 and TLS. Returns `None` if there is no response.
    pub(crate) fn http(&self, port: u16, path: &str) -> Option<HttpResponse> {
        send_request(self.connect(port)?, "GET", path, &[])
    }

    pub(crate) fn get(&self, port: u16, path: &str) -> HttpResponse {
        self.http(port, path).expect("the node responds")
    }

    pub(crate) fn wait_ready(&self, port: u16) {
        eventually(&format!("node on {port} ready"), || {
            self.http(port, "/readyz")
                .filter(|response| response.status == 200)
                .map(|_| ())
        });
    }

    /// Returns the certificate that a node presents on a new connection.
    pub(crate) fn server_certificate(&self, port: u16) -> Option<Vec<u8>> {
        let stream = self.connect(port)?;
        Some(stream.conn.peer_certificates()?.first()?.to_vec())
    }

    /// Opens a TLS connection for HTTP/1.1 and completes the handshake.
    pub(crate) fn connect(&self, port: u16) -> Option<StreamOwned<ClientConnection, TcpStream>> {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_file_iter(self.ca()).expect("a file") {
            roots.add(root.expect("PEM")).expect("a CA");
        }
        let mut config = ClientConfig::builder_with_provider(crypto_provider())
            .with_safe_default_protocol_versions()
            .expect("versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        let name = ServerName::try_from("127.0.0.1").expect("a name");
        let mut connection =
            ClientConnection::new(Arc::new(config), name).expect("a configuration");
        let mut stream = TcpStream::connect(("127.0.0.1", port)).ok()?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).ok()?;
        while connection.is_handshaking() {
            connection.complete_io(&mut stream).ok()?;
        }
        Some(StreamOwned::new(connection, stream))
    }
}

/// Returns the certificate in a file.
pub(crate) fn certificate_in(file: &Path) -> Vec<u8> {
    CertificateDer::from_pem_file(file)
        .expect("a certificate")
        .to_vec()
}

/// Returns true if a file contains a private key.
pub(crate) fn is_key(file: &Path) -> bool {
    PrivateKeyDer::from_pem_file(file).is_ok()
}

/// Returns the usual settings of a node with TLS. Its log is appended to a file.
pub(crate) fn serve(ca: &Path, identity: &Identity, port: u16, data: &Path, log: &Path) -> Serve {
    Serve::new(port, data).tls(ca, identity).append_log_to(log)
}

/// Starts a single-node cluster on a free port and waits until it is ready.
pub(crate) fn one(certs: &Certs, directory: &Path) -> Running {
    one_with(certs, directory, &[])
}

/// Like [`one`], with additional arguments.
pub(crate) fn one_with(certs: &Certs, directory: &Path, arguments: &[&str]) -> Running {
    let port = super::free_ports(1);
    let identity = certs.of("node-127.0.0.1");
    let data = directory.join("data");
    let log = directory.join("log");
    let node = serve(&certs.ca(), &identity, port, &data, &log)
        .bootstrap_alone()
        .args(arguments)
        .spawn();
    certs.wait_ready(port);
    Policy::OwnStreams.ensure_through(|| certs.connect(port));
    node
}

/// Returns the implementation of cryptography for the TLS clients and servers of tests.
#[expect(deprecated, reason = "the alternative, aws-lc-rs, is slow to compile")]
pub(crate) fn crypto_provider() -> Arc<rustls::crypto::CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
