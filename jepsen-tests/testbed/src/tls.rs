//! The certificates of a cluster with TLS, in the directory `certs` of the run.
//!
//! The program under test creates them. The test bed itself logs in with the administrator's.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use annals_checker::history::NodeNumber;
use anyhow::{Context as _, Result, ensure};
use tonic::transport::{Certificate, ClientTlsConfig, Identity};

use crate::namespaces;
use crate::testbed::Testbed;

const AUTHORITY: &str = "ca.crt";

impl Testbed {
    /// Returns the certificate of the cluster's CA, or `None` if the cluster has no TLS.
    ///
    /// # Errors
    /// The file cannot be read.
    pub fn authority(&self) -> Result<Option<Certificate>> {
        if !self.options().tls {
            return Ok(None);
        }
        let pem = self.read_pem(AUTHORITY)?;
        Ok(Some(Certificate::from_pem(pem)))
    }

    /// Returns the settings of the test bed's own connections, or `None` if the cluster has no TLS.
    pub(crate) fn client_tls(&self) -> Result<Option<ClientTlsConfig>> {
        let Some(authority) = self.authority()? else {
            return Ok(None);
        };
        let certificate = self.read_pem("user-admin.crt")?;
        let key = self.read_pem("user-admin.key")?;
        let config = ClientTlsConfig::new()
            .ca_certificate(authority)
            .identity(Identity::from_pem(certificate, key));
        Ok(Some(config))
    }

    /// Creates the certificate of a new node. The first node also gets the CA and the administrator's.
    pub(crate) fn create_certificate(&self, node: NodeNumber) -> Result<()> {
        let mut command = Command::new(&self.options().binary);
        command.args(["cluster", "certs", "--nodes", &namespaces::ip(node)]);
        command.arg("--out").arg(self.certificates());
        if !self.certificates().exists() {
            command.args(["--user", "admin"]);
        }
        let output = command.stdin(Stdio::null()).output()?;
        ensure!(
            output.status.success(),
            "cannot create the certificate of node {node}: {}",
            String::from_utf8_lossy(&output.stderr).trim()
        );
        Ok(())
    }

    /// Returns the arguments of `annals serve` that select TLS, which implies accounts, or neither.
    pub(crate) fn security_arguments(&self, node: NodeNumber) -> Vec<String> {
        if !self.options().tls {
            return vec!["--insecure".to_owned()];
        }
        let ip = namespaces::ip(node);
        let files = [
            ("--tls-cert", format!("node-{ip}.crt")),
            ("--tls-key", format!("node-{ip}.key")),
            ("--tls-ca", AUTHORITY.to_owned()),
        ];
        let mut arguments = Vec::new();
        for (flag, file) in files {
            let path = self.certificates().join(file);
            arguments.extend([flag.to_owned(), path.display().to_string()]);
        }
        arguments
    }

    fn certificates(&self) -> PathBuf {
        self.options().root.join("certs")
    }

    fn read_pem(&self, file: &str) -> Result<Vec<u8>> {
        let path = self.certificates().join(file);
        fs::read(&path).with_context(|| format!("cannot read {}", path.display()))
    }
}
