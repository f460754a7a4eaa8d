//! A node with a directory for its backups, and the steps that the tests have in common.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use annals_client::{Client, Expected, Lifetime, NewEvent};
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{
    CommandOutput, Policy, Running, Serve, WAIT_TIMEOUT, eventually, free_ports, run,
};

pub(crate) struct Node {
    pub(crate) running: Running,
    pub(crate) client: Client,
    directory: TempDir,
}

/// A data directory that a restore has created, or has refused to create.
pub(crate) struct Restore {
    pub(crate) ran: CommandOutput,
    pub(crate) data: PathBuf,
    port: u16,
    directory: TempDir,
}

pub(crate) fn event(event_type: &str, data: &Value) -> NewEvent {
    NewEvent::new(event_type, true, data.to_string())
}

impl Node {
    pub(crate) fn start() -> Node {
        Node::of(
            Running::dev_with(Policy::WholeLog, 1, &[]),
            tempfile::tempdir().expect("a directory"),
        )
    }

    /// See [`Serve::without_accounts`].
    pub(crate) fn without_accounts(reason: &'static str) -> Node {
        Node::of(
            Running::dev_without_accounts(reason, 1, &[]),
            tempfile::tempdir().expect("a directory"),
        )
    }

    fn of(running: Running, directory: TempDir) -> Node {
        let client = Client::from_connection_string(&running.app_url()).expect("valid");
        Node {
            running,
            client,
            directory,
        }
    }

    pub(crate) fn run(&self, arguments: &[&str]) -> CommandOutput {
        self.running.run(arguments)
    }

    pub(crate) fn path(&self, name: &str) -> String {
        self.directory.path().join(name).display().to_string()
    }

    /// Appends events of the type `Added` with these amounts at once. Returns the position of the last one.
    pub(crate) async fn append(&self, stream: &str, amounts: &[i64]) -> u64 {
        let events = amounts
            .iter()
            .map(|amount| event("Added", &json!({ "amount": amount })))
            .collect();
        let appended = self.client.append(stream, Expected::Any, events).await;
        appended.expect("appended").position.expect("a position")
    }

    pub(crate) async fn create_projection(&self, name: &str, script: &str) {
        let emit = script.contains("emit(");
        let lifetime = Lifetime::Continuous {
            name: name.into(),
            emit,
            track_emitted_streams: false,
        };
        self.client
            .projections()
            .create(&lifetime, script)
            .await
            .expect("created");
    }

    /// Returns the state of a projection once it holds a position.
    pub(crate) fn state(&self, name: &str, position: u64) -> Value {
        eventually("the projection reaches the position", || {
            let ran = self.run(&[
                "projection",
                "state",
                name,
                "--at-least",
                &position.to_string(),
                "-o",
                "json",
            ]);
            (ran.code == 0).then(|| ran.json())
        })
    }

    /// Waits until a rebuild has made this generation the live one.
    pub(crate) async fn wait_for_generation(&self, name: &str, generation: u32) {
        let projections = self.client.projections();
        let began = Instant::now();
        while projections
            .describe(name)
            .await
            .expect("described")
            .generation
            != generation
        {
            assert!(began.elapsed() < WAIT_TIMEOUT, "{name} is never rebuilt");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    /// Kills a node that was started from a restore, and starts it again.
    pub(crate) fn crash_and_restart(&mut self, data: &Path) {
        self.running.kill();
        let serve = Serve::new(self.running.port, data).log_level("warn");
        self.running = serve.start();
        self.client = Client::from_connection_string(&self.running.app_url()).expect("valid");
    }

    pub(crate) fn read(&self, stream: &str) -> Vec<Value> {
        self.run(&["stream", "read", stream, "-o", "json"])
            .exits(0)
            .lines()
    }

    pub(crate) fn back_up(&self, more: &[&str]) -> Value {
        let place = self.path("backups");
        self.run(&[&["backup", "create", "--to", &place, "-o", "json"], more].concat())
            .exits(0)
            .json()
    }

    pub(crate) fn restore(&self, more: &[&str]) -> Restore {
        let directory = tempfile::tempdir().expect("a directory");
        let data = directory.path().join("data");
        let port = free_ports(1);
        let address = format!("127.0.0.1:{port}");
        let place = self.path("backups");
        let target = data.to_str().expect("UTF-8");
        let arguments = [
            "backup",
            "restore",
            "--from",
            &place,
            "--data",
            target,
            "--node-address",
            &address,
        ];
        let ran = run(&[&arguments[..], &["-o", "json"], more].concat());
        Restore {
            ran,
            data,
            port,
            directory,
        }
    }
}

impl Restore {
    /// Verifies the restored directory, and starts a node on it.
    pub(crate) fn start(self) -> Node {
        self.start_with(|serve| serve)
    }

    /// Like [`Restore::start`], for a backup of [`Node::without_accounts`].
    pub(crate) fn start_without_accounts(self, reason: &'static str) -> Node {
        self.start_with(|serve| serve.without_accounts(reason))
    }

    fn start_with(self, configure: impl FnOnce(Serve) -> Serve) -> Node {
        self.ran.exits(0);
        run(&[
            "node",
            "verify",
            "--data",
            self.data.to_str().expect("UTF-8"),
        ])
        .exits(0);
        let running = configure(Serve::new(self.port, &self.data))
            .log_level("warn")
            .start();
        Node::of(running, self.directory)
    }
}
