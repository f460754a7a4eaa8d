//! The program under test: a node as a process, its command line, and calls that return the model's types.
//!
//! The node has accounts, and the rules of `policies.json`. The caller of a case makes every request that
//! those rules allow an application. The administrator operates the node, and reads `$all`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use annals_client::{
    Client, Error, Expected, Item, Kind, NewEvent, ReadOptions, Recorded, Resolved, Source,
    StreamAppend, Subscription,
};
use anyhow::{Context as _, Result, bail, ensure};
use serde_json::{Map, Value};
use uuid::Uuid;

use super::model::{Draft, LINK, Outcome, Part, SNAPSHOT_PREFIX};
use super::projections::Projection;
use super::views::{Answer, COMPARED_METADATA, Row, Seen};
use crate::support::{
    Account, CommandOutput, Running, Serve, WAIT_TIMEOUT, annals_path, http, isolated_command,
    signal, url, users_file,
};

/// The permissions of [`Account::Application`].
const POLICIES: &str = include_str!("policies.json");

/// The pause between two looks at a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Returns the program under test: `ANNALS_MODEL_PROGRAM`, or the one of this build.
fn program() -> Command {
    let path = std::env::var_os("ANNALS_MODEL_PROGRAM").unwrap_or_else(|| annals_path().into());
    isolated_command(path)
}

/// Runs a command of the program to its end.
pub(crate) fn run(arguments: &[&str]) -> Result<CommandOutput> {
    Ok(CommandOutput::from_output(
        &program()
            .args(arguments)
            .output()
            .context("cannot run the program under test")?,
    ))
}

/// Repeats an attempt until it returns something, for [`WAIT_TIMEOUT`] at most.
pub(crate) async fn eventually<T>(
    what: &str,
    mut attempt: impl AsyncFnMut() -> Result<Option<T>>,
) -> Result<T> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        if let Some(value) = attempt().await? {
            return Ok(value);
        }
        ensure!(
            Instant::now() < deadline,
            "{what}: not within {WAIT_TIMEOUT:?}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A cluster of one node. Killed when dropped.
pub(crate) struct Node {
    process: Running,
    pub(crate) data: PathBuf,
    pub(crate) port: u16,
    pub(crate) caller: Account,
    /// The client of the caller.
    pub(crate) client: Client,
    pub(crate) admin: Client,
}

impl Node {
    /// Starts a node and waits until it has applied its whole log. An empty directory becomes a new cluster.
    pub(crate) async fn start(data: &Path, port: u16, caller: Account) -> Result<Node> {
        Node::start_with(data, port, caller, &[]).await
    }

    /// The same, with more options in the form `NAME=VALUE`.
    pub(crate) async fn start_with(
        data: &Path,
        port: u16,
        caller: Account,
        options: &[&str],
    ) -> Result<Node> {
        let log = data.with_extension("log");
        let users = users_file(data.parent().context("the data is in a directory")?);
        let is_new = !data.exists();
        let mut serve = Serve::new(port, data)
            .set(&format!("users_file={}", users.display()))
            .log_level("warn")
            .log_to(&log)
            .kill_on_drop();
        for option in options {
            serve = serve.set(option);
        }
        if is_new {
            serve = serve.bootstrap_alone();
        }
        let process = serve
            .spawn_with(program())
            .context("cannot run the program under test")?;
        let connect =
            |account: Account| Client::from_connection_string(&account.sign_in(&url(port)));
        let mut node = Node {
            process,
            data: data.to_owned(),
            port,
            caller,
            client: connect(caller)?,
            admin: connect(Account::Administrator)?,
        };
        eventually("the node is ready", async || {
            if let Some(status) = node.process.child.try_wait()? {
                bail!(
                    "the node ended with {status}: {}",
                    fs::read_to_string(&log)?
                );
            }
            Ok(http(port, "GET", "/readyz", &[]).filter(|answer| answer.status == 200))
        })
        .await?;

        // A linearizable read waits for the entries that a killed node has to apply again.
        let barrier = ReadOptions {
            count: 1,
            ..ReadOptions::stream("$clusterVersion")
        };
        eventually("the log is applied", async || {
            match async {
                node.admin
                    .linearizable()
                    .read(barrier.clone())
                    .await?
                    .collect()
                    .await
            }
            .await
            {
                Ok(_) => Ok(Some(())),
                Err(error) if matches!(error.kind(), Kind::NotFound | Kind::Unavailable) => {
                    Ok(None)
                }
                Err(error) => Err(error.into()),
            }
        })
        .await?;

        // A restart and a restore must keep the rules.
        if is_new {
            node.admin
                .permissions()
                .apply(POLICIES, Expected::Any)
                .await?;
        }
        Ok(node)
    }

    /// Returns the client for a request that may need the permission to read `$all`.
    pub(crate) fn client_for(&self, needs_whole_log: bool) -> &Client {
        if needs_whole_log {
            &self.admin
        } else {
            &self.client
        }
    }

    /// Returns the account that creates, changes and reads a projection.
    pub(crate) fn owner(&self, projection: Projection) -> Account {
        if projection == Projection::Everything {
            Account::Administrator
        } else {
            self.caller
        }
    }

    /// Returns the client of [`Node::owner`].
    pub(crate) fn client_of_owner(&self, projection: Projection) -> &Client {
        self.client_for(self.owner(projection) != self.caller)
    }

    /// Sends a signal, such as `TERM` or `KILL`, and waits for the end of the process.
    pub(crate) async fn stop(&mut self, signal_name: &str) -> Result<()> {
        signal(self.process.child.id(), signal_name);
        eventually("the node has ended", async || {
            Ok(self.process.child.try_wait()?.map(drop))
        })
        .await
    }

    /// Runs a command as the administrator, and fails unless it succeeds.
    pub(crate) fn command(&self, arguments: &[&str]) -> Result<CommandOutput> {
        self.command_as(Account::Administrator, arguments)
    }

    pub(crate) fn command_as(&self, account: Account, arguments: &[&str]) -> Result<CommandOutput> {
        let server = account.sign_in(&url(self.port));
        let ran = run(&[arguments, &["--server", &server]].concat())?;
        ensure!(
            ran.code == 0,
            "annals {} failed: {ran:#?}",
            arguments.join(" ")
        );
        Ok(ran)
    }

    /// The position of the newest event.
    pub(crate) async fn tail(&self) -> Result<u64> {
        Ok(self.admin.cluster().status().await?.tail)
    }

    /// Appends to one or several streams. Returns the position of the last event.
    pub(crate) async fn append(&self, parts: &[Part]) -> Result<u64, Error> {
        let convert = |part: &Part| {
            let expected = part.expected.map_or(Expected::Any, Expected::Exactly);
            StreamAppend::new(
                &part.stream,
                expected,
                part.events.iter().map(new_event).collect(),
            )
        };
        let parts: Vec<StreamAppend> = parts.iter().map(convert).collect();
        if let [part] = &parts[..] {
            let appended = self
                .client
                .append(&part.stream, part.expected, part.events.clone())
                .await?;
            return appended
                .position
                .ok_or(Error::Protocol("an append has no position"));
        }
        Ok(self.client.append_many(&parts).await?.position)
    }

    pub(crate) async fn read(&self, options: ReadOptions) -> Result<Answer> {
        let client = self.client_for(matches!(options.source, Source::All { .. }));
        let read = async {
            let mut reading = client.read(options).await?;
            let mut rows = Vec::new();
            while let Some(item) = reading.next().await? {
                if let Item::Event(resolved) = item {
                    rows.push(row(&resolved));
                }
            }
            Ok(rows)
        };
        answer(read.await)
    }

    /// Subscribes, and returns what arrives until the subscription has caught up.
    pub(crate) async fn catch_up(&self, source: Source) -> Result<Answer> {
        let client = self.client_for(matches!(source, Source::All { .. }));
        answer(async { until_caught_up(&mut client.subscribe(source).await?).await }.await)
    }
}

pub(crate) async fn until_caught_up(subscription: &mut Subscription) -> Result<Vec<Row>, Error> {
    let mut rows = Vec::new();
    loop {
        match subscription.next().await? {
            Item::Event(resolved) => rows.push(row(&resolved)),
            Item::CaughtUp => return Ok(rows),
            Item::Confirmed | Item::Checkpoint(_) => {}
        }
    }
}

/// Classifies the result of a write. Errors that the model never expects are passed on.
pub(crate) fn outcome<T>(result: Result<T, Error>) -> Result<Outcome> {
    match result {
        Ok(_) => Ok(Outcome::Accepted),
        Err(Error::StreamDeleted(_)) => Ok(Outcome::Rejected),
        Err(error) if error.kind() == Kind::Conflict => Ok(Outcome::Rejected),
        Err(error) => Err(error.into()),
    }
}

/// Converts the result of a read, and removes the events of the node's own streams.
fn answer(result: Result<Vec<Row>, Error>) -> Result<Answer> {
    let is_modelled = |row: &Row| match &row.event {
        Some(event) if row.link.is_none() && event.event_type != LINK => {
            let stream = event.stream.strip_prefix("$$").unwrap_or(&event.stream);
            !stream.starts_with('$') || stream.starts_with(SNAPSHOT_PREFIX)
        }
        Some(link) if row.link.is_none() => {
            !link.stream.starts_with("$scavenges") && link.stream != "$erasures"
        }
        Some(_) | None => true,
    };
    match result {
        Ok(rows) => Ok(Answer::Rows(rows.into_iter().filter(is_modelled).collect())),
        Err(Error::StreamNotFound(_)) => Ok(Answer::NotFound),
        Err(Error::StreamDeleted(_)) => Ok(Answer::Deleted),
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn event_id(draft: &Draft) -> Uuid {
    Uuid::from_u128(draft.id.into())
}

pub(crate) fn new_event(draft: &Draft) -> NewEvent {
    let data = draft
        .data
        .as_str()
        .map_or_else(|| draft.data.to_string(), str::to_owned);
    let event = NewEvent::new(&draft.event_type, draft.event_type != LINK, data);
    NewEvent {
        id: event_id(draft),
        metadata: draft.metadata.to_string().into(),
        ..event
    }
}

pub(crate) fn row(resolved: &Resolved) -> Row {
    Row {
        event: resolved.event.as_ref().map(seen),
        link: resolved.link.as_ref().map(seen),
    }
}

pub(crate) fn seen(event: &Recorded) -> Seen {
    let data = match serde_json::from_slice(&event.data) {
        Ok(json) => json,
        Err(_) if event.data.is_empty() => Value::Null,
        Err(_) => String::from_utf8_lossy(&event.data).into(),
    };
    let mut metadata: Map<String, Value> =
        serde_json::from_slice(&event.metadata).unwrap_or_default();
    metadata.retain(|key, _| COMPARED_METADATA.contains(&key.as_str()));
    Seen {
        stream: event.stream.clone(),
        revision: event.revision,
        event_type: event.event_type.clone(),
        data,
        metadata: metadata.into(),
    }
}
