//! The worker: it watches the definitions, and runs one task for each connector (`owner`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use annals_client::connectors::{ConnectorEntry, DEFINITIONS};
use annals_client::{Client, Cursor, Error, Source};
use futures::future::BoxFuture;
use tokio::sync::watch;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};

use crate::access::ConnectorAccess;
use crate::erasure::{self, RedactionHints};
use crate::listener::WorkerListener;
use crate::owner;
use crate::sources::webhook::Webhooks;

/// The delay before the definitions are read again after an error.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The time that connectors have at shutdown to finish their batches and store their checkpoints.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(8);

/// The options of a worker.
pub struct WorkerOptions {
    /// The name by which reports identify this worker, such as its host and process id.
    pub name: String,
    /// The names of the connectors to run. If it is empty, all connectors are run.
    pub only: Vec<String>,
    /// The files, variables and buckets that definitions may use.
    pub access: ConnectorAccess,
    /// The port for metrics and webhooks. Without one, webhook connectors are left to other workers.
    pub listener: Option<WorkerListener>,
}

struct ConnectorWorker {
    client: Client,
    options: WorkerOptions,
    /// `None` without a listener.
    webhooks: Option<Arc<Webhooks>>,
    /// The current definition of each connector. Dropping a sender ends the connector's task.
    entries: BTreeMap<String, watch::Sender<ConnectorEntry>>,
    tasks: TaskTracker,
    redaction_hints: RedactionHints,
    /// True once the cluster has accepted the worker's credentials.
    has_subscribed: bool,
}

/// Runs connectors until `stop` completes. If the cluster is unreachable, it keeps retrying.
///
/// # Errors
/// The cluster rejects the worker's credentials, or TLS is misconfigured. A password file or token
/// file that has worked before is retried instead.
pub fn run(
    client: Client,
    options: WorkerOptions,
    stop: BoxFuture<'static, ()>,
) -> BoxFuture<'static, Result<(), Error>> {
    // Boxed, so that the future is compiled in this crate and not in the caller's.
    Box::pin(work(client, options, stop))
}

async fn work(
    client: Client,
    mut options: WorkerOptions,
    stop: BoxFuture<'static, ()>,
) -> Result<(), Error> {
    let webhooks = options.listener.take().map(|listener| {
        let webhooks = Arc::new(Webhooks::new(client.clone()));
        tokio::spawn(listener.serve(webhooks.clone()));
        webhooks
    });
    let (hint_sender, redaction_hints) = watch::channel(0);
    let _hinting = AbortOnDropHandle::new(tokio::spawn(erasure::send_hints(
        client.clone(),
        hint_sender,
    )));
    let mut worker = ConnectorWorker {
        client,
        options,
        webhooks,
        entries: BTreeMap::new(),
        tasks: TaskTracker::new(),
        redaction_hints,
        has_subscribed: false,
    };

    // Watch the definitions until shutdown, or an error that a retry cannot fix.
    let following = async {
        let mut last_logged = String::new();
        loop {
            let Err(error) = worker.follow().await;
            // A file with a password, a key or a token may be replaced after the old one has become invalid.
            let may_be_rotating = worker.has_subscribed && worker.client.can_renew_credentials();
            let is_rejected = error.is_about_credentials();
            if matches!(error, Error::Tls(_)) || (is_rejected && !may_be_rotating) {
                return error;
            }
            if last_logged != error.to_string() {
                last_logged = error.to_string();
                tracing::warn!(%error, "cannot read the connector definitions; retrying");
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    };
    let result = tokio::select! { error = following => Err(error), () = stop => Ok(()) };

    // Shut down. A connector that misses the deadline loses nothing: it resumes from its checkpoint.
    worker.entries.clear();
    worker.tasks.close();
    let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, worker.tasks.wait()).await;
    result
}

impl ConnectorWorker {
    /// Applies the definitions now and after each change. Returns only with an error.
    async fn follow(&mut self) -> Result<std::convert::Infallible, Error> {
        let source = Source::Stream {
            name: DEFINITIONS.to_owned(),
            from: Cursor::End,
            resolve_links: false,
        };
        let mut changes = self.client.subscribe(source).await?;
        self.has_subscribed = true;
        tracing::info!(worker = self.options.name, "waiting for connectors");
        loop {
            // The confirmation of each new connection is an item too, so no change is missed.
            changes.next().await?;
            self.reconcile(self.client.connectors().entries().await?);
        }
    }

    /// Starts, updates and stops tasks to match the definitions.
    fn reconcile(&mut self, mut all: BTreeMap<String, ConnectorEntry>) {
        for name in &self.options.only {
            match all.get(name) {
                None => tracing::warn!(
                    connector = name.as_str(),
                    "no connector has this name; waiting for it"
                ),
                Some(entry) if entry.kind == "webhook" && self.webhooks.is_none() => {
                    tracing::warn!(
                        connector = name.as_str(),
                        "a webhook runs only with --listen"
                    );
                }
                Some(_) => {}
            }
        }
        all.retain(|name, _| self.options.only.is_empty() || self.options.only.contains(name));
        match &self.webhooks {
            Some(webhooks) => webhooks.define(&all, &self.options.access),
            None => all.retain(|_, entry| entry.kind != "webhook"),
        }

        // Stop the tasks of deleted connectors. Start those of new ones, and notify the others of changes.
        self.entries.retain(|name, _| all.contains_key(name));
        for (name, entry) in all {
            let sender = self.entries.entry(name.clone()).or_insert_with(|| {
                let (sender, receiver) = watch::channel(entry.clone());
                let worker = self.options.name.clone();
                let access = self.options.access.clone();
                self.tasks.spawn(owner::compete(
                    self.client.clone(),
                    name,
                    worker,
                    access,
                    receiver,
                    self.redaction_hints.clone(),
                ));
                sender
            });
            if *sender.borrow() != entry {
                sender.send_replace(entry);
            }
        }
    }
}
