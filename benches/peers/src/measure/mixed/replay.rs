//! Readers that replay the history again and again, as fast as the system serves them.
//!
//! They have their own thread and connections, as a separate application would. On the runtime of
//! the writers, the time that they spend decoding would count as latency of the server.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use anyhow::Context;
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinSet;

use crate::system::{Client, Progress, System};

/// Running readers. Dropping this ends them.
pub(super) struct Replays {
    /// A task ends only with an error.
    tasks: JoinSet<anyhow::Result<()>>,
    progress: Arc<Progress>,
    /// None only while this is dropped.
    runtime: Option<Runtime>,
}

impl Replays {
    /// Starts readers of the first `history` events.
    pub(super) async fn start<S: System>(
        system: &mut S,
        readers: usize,
        history: u64,
    ) -> anyhow::Result<Self> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("replay")
            .enable_all()
            .build()?;
        let handle = runtime.handle().clone();
        let mut this = Self {
            tasks: JoinSet::new(),
            progress: Arc::default(),
            runtime: Some(runtime),
        };
        let leader = system.leader().await?;
        for _ in 0..readers {
            // A connection belongs to the runtime that is current while it is opened.
            let mut connecting = pin!(system.clients(leader, 1));
            let connected = poll_fn(|context| {
                let _current = handle.enter();
                connecting.as_mut().poll(context)
            });
            let client = connected.await?.remove(0);
            let reader = replay(client, history, this.progress.clone());
            this.tasks.spawn_on(reader, &handle);
        }
        Ok(this)
    }

    /// Returns the number of events that all readers have received.
    pub(super) fn events(&self) -> u64 {
        self.progress.events()
    }

    /// Returns the error of the first reader that fails.
    pub(super) async fn failure(&mut self) -> anyhow::Error {
        super::failure(&mut self.tasks).await
    }
}

impl Drop for Replays {
    fn drop(&mut self) {
        // Dropping a runtime would block, which is not allowed in a task.
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

async fn replay<C: Client>(
    mut client: C,
    history: u64,
    progress: Arc<Progress>,
) -> anyhow::Result<()> {
    loop {
        let pass = client.replay(history, &progress).await;
        pass.context("a replay failed")?;
    }
}
