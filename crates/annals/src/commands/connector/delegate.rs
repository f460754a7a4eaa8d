//! Delegates to `annals-connect` what the command line cannot do without the connector code.

use std::process::Stdio;

use annals_client::connectors::ConnectorEntry;
use annals_program::connect::protocol::{
    DefinitionSummary, PlaceKind, Request, Response, TrialResult,
};
use annals_program::connect::{AccessFlags, PROGRAM, WorkerFlags};
use anyhow::anyhow;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};

use crate::failure::Failure;
use crate::{Connection, allocator, connect_program};

/// Replaces this process with the worker, which keeps its process id and so receives its signals.
/// Returns only if that fails.
pub(super) async fn exec_worker(
    connection: &Connection,
    flags: &WorkerFlags,
) -> Result<(), Failure> {
    let program = connect_program::find().await?;
    let mut command = std::process::Command::new(&program);
    connection.pass_to(&mut command)?;
    command.arg("run").args(flags.to_arguments());
    let error = allocator::exec(&mut command);
    Err(anyhow!("cannot start {}: {error}", program.display()).into())
}

/// A running `annals-connect requests`. It is killed when this is dropped.
///
/// Each method sends the [`Request`] of the same name.
pub(super) struct Delegate {
    _child: Child,
    requests: ChildStdin,
    responses: BufReader<ChildStdout>,
}

impl Delegate {
    /// Starts the program. It uses the same server and credentials as this command.
    pub(super) async fn start(connection: &Connection) -> Result<Self, Failure> {
        let program = connect_program::find().await?;
        let mut command = Command::new(&program);
        connection.pass_to(command.as_std_mut())?;
        let mut child = command
            .arg("requests")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()
            .map_err(|error| anyhow!("cannot start {}: {error}", program.display()))?;
        Ok(Delegate {
            requests: child.stdin.take().expect("it is piped"),
            responses: BufReader::new(child.stdout.take().expect("it is piped")),
            _child: child,
        })
    }

    /// The inner error is that of an invalid definition.
    pub(super) async fn validate(
        &mut self,
        definition: &str,
    ) -> Result<Response<DefinitionSummary>, Failure> {
        let definition = definition.to_owned();
        self.send(Request::Validate { definition }).await
    }

    /// Returns the results for the latest events, and whether the search for them timed out.
    pub(super) async fn try_out(
        &mut self,
        definition: &str,
        limit: usize,
    ) -> Result<(Vec<TrialResult>, bool), Failure> {
        let definition = definition.to_owned();
        Ok(self.send(Request::Try { definition, limit }).await??)
    }

    pub(super) async fn lint(
        &mut self,
        definition: &str,
        access: &AccessFlags,
    ) -> Result<Vec<String>, Failure> {
        let request = Request::Lint {
            definition: definition.to_owned(),
            access: access.clone(),
        };
        Ok(self.send(request).await??)
    }

    /// The inner error is the one that a worker on this machine would have.
    pub(super) async fn check(
        &mut self,
        definition: &str,
        access: &AccessFlags,
    ) -> Result<Response<Vec<String>>, Failure> {
        let request = Request::Check {
            definition: definition.to_owned(),
            access: access.clone(),
        };
        self.send(request).await
    }

    pub(super) async fn entry(&mut self, definition: &str) -> Result<ConnectorEntry, Failure> {
        let definition = definition.to_owned();
        Ok(self.send(Request::Entry { definition }).await??)
    }

    /// The inner error is that of an invalid place.
    pub(super) async fn validate_place(
        &mut self,
        place: &str,
    ) -> Result<Response<PlaceKind>, Failure> {
        let place = place.to_owned();
        self.send(Request::ValidatePlace { place }).await
    }

    pub(super) async fn locate(&mut self, place: &str) -> Result<u64, Failure> {
        let place = place.to_owned();
        Ok(self.send(Request::Locate { place }).await??)
    }

    /// Sends a request and returns its response. Fails if the program does not respond.
    async fn send<T: DeserializeOwned>(
        &mut self,
        request: Request,
    ) -> Result<Response<T>, Failure> {
        // An I/O error is kept only as text. A command that fails with a broken pipe exits with 0,
        // because that normally means that the reader of its output is done.
        let line = self
            .exchange(&request)
            .await
            .map_err(|error| anyhow!("cannot communicate with {PROGRAM}: {error}"))?;
        if line.is_empty() {
            return Err(anyhow!("{PROGRAM} exited before it responded").into());
        }
        let response = annals_json::from_str(&line)
            .map_err(|error| anyhow!("{PROGRAM} sent a malformed response: {error}"))?;
        Ok(response)
    }

    /// Writes one line and reads one. The result is empty if the program has exited.
    async fn exchange(&mut self, request: &Request) -> std::io::Result<String> {
        let mut line = serde_json::to_string(request)?;
        line.push('\n');
        self.requests.write_all(line.as_bytes()).await?;

        let mut response = String::new();
        self.responses.read_line(&mut response).await?;
        Ok(response)
    }
}
