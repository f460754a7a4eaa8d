//! NATS JetStream: one JetStream stream, with a subject for each stream of events.
//!
//! An append is a publish that names the last sequence of its subject. The client sends one
//! message per publish, so many events in one request are many publishes in flight at once. Only
//! the first one can carry an expectation, because the next one cannot know the sequence that the
//! first will get.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, bail};
use async_nats::jetstream::consumer::{AckPolicy, DeliverPolicy, pull, push};
use async_nats::jetstream::context::{Context, ContextBuilder};
use async_nats::jetstream::message::PublishMessage;
use async_nats::jetstream::stream::{Config, StorageType, Stream};
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::BoxStream;
use tempfile::TempDir;
use tokio::time::timeout;

use super::{
    CLIENTS_PER_CONNECTION, Client, Event, GROUP_IN_FLIGHT, Head, Parts, Programs, Progress,
    Subscribers, System,
};
use crate::place::Place;
use crate::process::{Farewell, Process};
use crate::wait::until;

const STREAM: &str = "events";

/// Time limit for one request while waiting for a leader. Without a leader, nobody responds.
const ATTEMPT: Duration = Duration::from_millis(500);

/// With `FSYNC`, every write of a server is synced to its disk.
pub(crate) struct Nats<const FSYNC: bool> {
    processes: Vec<Process>,
    ports: Vec<u16>,
    _data: TempDir,
}

impl<const FSYNC: bool> System for Nats<FSYNC> {
    type Client = NatsClient;

    const MIXED: Parts = Parts {
        subscribers: Subscribers::PerStream,
        group: true,
        projections: false,
    };

    async fn start(programs: &Programs, place: &Place, nodes: usize) -> anyhow::Result<Self> {
        let data = place.directory()?;
        let ports = place.ports(nodes)?;
        let peers: Vec<String> = place
            .ports(nodes)?
            .iter()
            .map(|port| format!("nats://127.0.0.1:{port}"))
            .collect();
        let mut processes = Vec::with_capacity(nodes);
        for (node, (port, peer)) in ports.iter().zip(&peers).enumerate() {
            let mut command = Command::new(&programs.nats);
            command.args([
                "-a",
                "127.0.0.1",
                "-p",
                &port.to_string(),
                "-n",
                &format!("n{node}"),
                "-js",
                "-sd",
            ]);
            command.arg(data.path().join(format!("n{node}")));
            if FSYNC {
                let config = data.path().join(format!("n{node}.conf"));
                std::fs::write(&config, "jetstream { sync_interval: always }\n")?;
                command.arg("-c").arg(config);
            }
            if nodes > 1 {
                command.args([
                    "--cluster_name",
                    "c",
                    "--cluster",
                    peer,
                    "--routes",
                    &peers.join(","),
                ]);
            }
            processes.push(Process::start(
                command,
                &data.path().join(format!("n{node}.log")),
                Farewell::Kill,
            )?);
        }
        let mut this = Self {
            processes,
            ports,
            _data: data,
        };
        let port = this.ports[0];
        until("JetStream has a stream", &mut this.processes, async || {
            let context = jetstream(port).await?;
            timeout(ATTEMPT, context.get_or_create_stream(config(nodes))).await??;
            Ok(())
        })
        .await?;
        this.leader().await?;
        Ok(this)
    }

    fn processes(&mut self) -> &mut [Process] {
        &mut self.processes
    }

    async fn leader(&mut self) -> anyhow::Result<usize> {
        let ports = self.ports.clone();
        if ports.len() == 1 {
            return Ok(0);
        }
        until(
            "the JetStream stream has a leader and all replicas",
            &mut self.processes,
            async || {
                let context = jetstream(ports[0]).await?;
                let stream = context.get_stream_no_info(STREAM).await?;
                let info = timeout(ATTEMPT, stream.get_info()).await??;
                let cluster = info.cluster.context("no cluster in the stream's info")?;
                anyhow::ensure!(
                    cluster.replicas.len() + 1 == ports.len()
                        && cluster.replicas.iter().all(|replica| replica.current),
                    "replicas are not current: {:?}",
                    cluster.replicas
                );
                let name = cluster.leader.context("no leader")?;
                (0..ports.len())
                    .find(|node| format!("n{node}") == name)
                    .context("the leader is none of the nodes")
            },
        )
        .await
    }

    async fn clients(&mut self, node: usize, count: usize) -> anyhow::Result<Vec<NatsClient>> {
        let mut clients = Vec::with_capacity(count);
        while clients.len() < count {
            let context = jetstream(self.ports[node]).await?;
            let events = context.get_stream_no_info(STREAM).await?;
            let share = CLIENTS_PER_CONNECTION.min(count - clients.len());
            clients.extend((0..share).map(|_| NatsClient {
                context: context.clone(),
                events: events.clone(),
            }));
        }
        Ok(clients)
    }
}

fn config(nodes: usize) -> Config {
    Config {
        name: STREAM.to_owned(),
        subjects: vec![format!("{STREAM}.>")],
        storage: StorageType::File,
        num_replicas: nodes,
        allow_direct: true,
        ..Config::default()
    }
}

async fn jetstream(port: u16) -> anyhow::Result<Context> {
    let client = async_nats::ConnectOptions::new()
        // Waiting requests fill a queue of this size, which must not limit the result.
        .client_capacity(16_384)
        .connect(format!("nats://127.0.0.1:{port}"))
        .await?;
    let builder = ContextBuilder::new()
        .timeout(Duration::from_secs(10))
        .ack_timeout(Duration::from_secs(30));
    Ok(builder
        .max_ack_inflight(16_384)
        .backpressure_on_inflight(true)
        .build(client))
}

pub(crate) struct NatsClient {
    context: Context,
    events: Stream<()>,
}

impl NatsClient {
    /// Returns the messages of a new ordered consumer, which needs no acknowledgements. An empty
    /// filter selects all subjects.
    async fn consume(
        &self,
        deliver_policy: DeliverPolicy,
        filter_subject: String,
    ) -> anyhow::Result<push::Ordered> {
        let config = push::OrderedConfig {
            deliver_subject: self.context.client().new_inbox(),
            deliver_policy,
            filter_subject,
            ..push::OrderedConfig::default()
        };
        let consumer = self
            .events
            .create_consumer(config)
            .await
            .context("no consumer")?;
        Ok(consumer.messages().await?)
    }

    /// Reads the first `events` messages, and returns the number of messages after them.
    async fn read_prefix(&self, events: u64, progress: &Progress) -> anyhow::Result<u64> {
        let mut messages = self.consume(DeliverPolicy::All, String::new()).await?;
        let mut last = 0;
        let mut remaining = 0;
        for _ in 0..events {
            let message = messages.next().await.context("the consumer ended")??;
            let info = message.info().map_err(anyhow::Error::from_boxed)?;
            anyhow::ensure!(
                info.stream_sequence > last,
                "sequence {} came after {last}",
                info.stream_sequence
            );
            anyhow::ensure!(!message.payload.is_empty(), "a message without a payload");
            last = info.stream_sequence;
            remaining = info.pending;
            progress.add(1);
        }
        Ok(remaining)
    }
}

impl Client for NatsClient {
    async fn append(
        &mut self,
        stream: &str,
        head: &mut Head,
        events: &[Event],
    ) -> anyhow::Result<()> {
        let subject = subject(stream);
        let mut acknowledgements = Vec::with_capacity(events.len());
        for (turn, event) in events.iter().enumerate() {
            let mut message = PublishMessage::build().payload(event.data.clone());
            if turn == 0 {
                message = message.expected_last_subject_sequence(head.last);
            }
            acknowledgements.push(self.context.send_publish(subject.clone(), message).await?);
        }
        for acknowledgement in acknowledgements {
            let acknowledged = acknowledgement.await.context("a publish failed")?;
            if acknowledged.duplicate {
                bail!("an append to {stream} was taken for a duplicate");
            }
            head.advance(1, acknowledged.sequence)?;
        }
        Ok(())
    }

    async fn read_stream(&mut self, stream: &str, events: u64) -> anyhow::Result<()> {
        // Message by message: creating a consumer for each read was half as fast with NATS 2.9.
        let subject = subject(stream);
        let end = self
            .events
            .direct_get_last_for_subject(subject.clone())
            .await?
            .sequence;
        let mut count = 0;
        let mut last = 0;
        while last < end {
            let message = self
                .events
                .direct_get_next_for_subject(subject.clone(), Some(last + 1))
                .await?;
            anyhow::ensure!(
                message.sequence > last,
                "sequence {} came after {last}",
                message.sequence
            );
            anyhow::ensure!(!message.payload.is_empty(), "a message without a payload");
            last = message.sequence;
            count += 1;
        }
        anyhow::ensure!(count == events, "{stream} has {count} events, not {events}");
        Ok(())
    }

    async fn read_all(&mut self, events: u64) -> anyhow::Result<()> {
        let remaining = self.read_prefix(events, &Progress::default()).await?;
        anyhow::ensure!(remaining == 0, "more than {events} messages");
        Ok(())
    }

    async fn replay(&mut self, events: u64, progress: &Progress) -> anyhow::Result<()> {
        self.read_prefix(events, progress).await?;
        Ok(())
    }

    async fn subscribe(self) -> anyhow::Result<BoxStream<'static, anyhow::Result<Bytes>>> {
        let messages = self.consume(DeliverPolicy::New, String::new()).await?;
        Ok(messages.map(|message| Ok(message?.payload.clone())).boxed())
    }

    async fn subscribe_to_stream(
        self,
        stream: &str,
    ) -> anyhow::Result<BoxStream<'static, anyhow::Result<Bytes>>> {
        let messages = self.consume(DeliverPolicy::New, subject(stream)).await?;
        Ok(messages.map(|message| Ok(message?.payload.clone())).boxed())
    }

    async fn join_group(
        self,
        _category: &str,
    ) -> anyhow::Result<BoxStream<'static, anyhow::Result<Bytes>>> {
        let config = pull::Config {
            durable_name: Some("compare".to_owned()),
            deliver_policy: DeliverPolicy::New,
            ack_policy: AckPolicy::Explicit,
            max_ack_pending: GROUP_IN_FLIGHT.into(),
            ..pull::Config::default()
        };
        let consumer = self.events.create_consumer(config).await?;
        let batches = consumer
            .stream()
            .max_messages_per_batch(GROUP_IN_FLIGHT.into());
        let events = batches.messages().await?.then(async |message| {
            let message = message?;
            message.ack().await.map_err(anyhow::Error::from_boxed)?;
            Ok(message.payload.clone())
        });
        Ok(events.boxed())
    }
}

fn subject(stream: &str) -> String {
    format!("{STREAM}.{stream}")
}
