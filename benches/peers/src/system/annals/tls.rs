//! Annals as it runs in production: with TLS, and with clients that log in to an ordinary account.

use std::process::Command;

use annals_client::{Client, Expected, NewEvent};
use tempfile::TempDir;

use super::{Annals, AnnalsClient, Replay};
use crate::place::Place;
use crate::process::{Process, output};
use crate::system::{CLIENTS_PER_CONNECTION, Programs, System};
use crate::wait::until;

const PASSWORD: &str = "only-for-this-benchmark";

pub(crate) struct AnnalsTls {
    cluster: Annals,
    secrets: TempDir,
}

impl AnnalsTls {
    /// Returns a client with a connection of its own, which goes to the leader.
    fn client(&self, login: &str) -> anyhow::Result<Client> {
        let ports = self.cluster.ports.iter();
        let hosts: Vec<_> = ports.map(|port| format!("127.0.0.1:{port}")).collect();
        let hosts = hosts.join(",");
        let secrets = self.secrets.path().display();
        let url = format!(
            "kurrentdb://{login}:{PASSWORD}@{hosts}?nodePreference=leader&tlsCaFile={secrets}/certs/ca.crt"
        );
        Ok(Client::from_connection_string(&url)?)
    }
}

impl System for AnnalsTls {
    type Client = AnnalsClient;

    async fn start(programs: &Programs, place: &Place, nodes: usize) -> anyhow::Result<Self> {
        // Create the certificates and the administrator's password, and start the nodes.
        let secrets = place.directory()?;
        let file = |name: &str| secrets.path().join(name).display().to_string();
        let certs = [
            "cluster",
            "certs",
            "--nodes",
            "127.0.0.1",
            "--out",
            &file("certs"),
        ];
        output(Command::new(&programs.annals).args(certs))?;
        std::fs::write(file("password"), PASSWORD)?;
        let options = [
            ("tls_cert", "certs/node-127.0.0.1.crt"),
            ("tls_key", "certs/node-127.0.0.1.key"),
            ("tls_ca", "certs/ca.crt"),
            ("admin_password_file", "password"),
        ];
        let security =
            options.map(|(option, name)| ["--set".to_owned(), format!("{option}={}", file(name))]);
        let cluster = Annals::launch(programs, place, nodes, security.as_flattened())?;
        let mut this = Self { cluster, secrets };

        // Create the account, and let it read the log.
        let admin = this.client("admin")?;
        let acl = NewEvent::new("$metadata", true, r#"{"$acl": {"$r": "app"}}"#);
        until("Annals takes appends", this.processes(), async || {
            Ok(admin
                .append("$$$all", Expected::Any, vec![acl.clone()])
                .await?)
        })
        .await?;
        admin.users().create("app", PASSWORD, "App", &[]).await?;
        Ok(this)
    }

    fn processes(&mut self) -> &mut [Process] {
        self.cluster.processes()
    }

    /// The number has no meaning, because these clients find the leader themselves.
    async fn leader(&mut self) -> anyhow::Result<usize> {
        Ok(0)
    }

    async fn clients(&mut self, _node: usize, count: usize) -> anyhow::Result<Vec<AnnalsClient>> {
        let mut clients = Vec::with_capacity(count);
        while clients.len() < count {
            let app = self.client("app")?;

            // The header would make reads linearizable, which those of the other systems are not.
            let mut headers = app.headers();
            headers.remove("requires-leader");
            for _ in 0..CLIENTS_PER_CONNECTION.min(count - clients.len()) {
                clients.push(AnnalsClient::new(
                    app.channel().await?,
                    headers.clone(),
                    Replay::Read,
                ));
            }
        }
        Ok(clients)
    }
}
