//! Apache Kafka: one topic with one partition, because only a partition has a total order.
//!
//! The key of a record is the name of its stream. Kafka has no expected revision and cannot read
//! one key, so appends are unconditional and there are no stream reads.
//!
//! A JVM needs a long warm-up, so one cluster serves all measurements of a run. Each measurement
//! gets a new topic. Between measurements the brokers are suspended and use no CPU time.

mod consumer;
mod producer;
mod wire;

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures::stream::BoxStream;
use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::{
    BrokerId, CreateTopicsRequest, DeleteTopicsRequest, MetadataRequest, TopicName,
};
use rustix::process::Signal;
use tempfile::TempDir;

use self::consumer::{Consumer, end_offset};
use self::producer::Producer;
use self::wire::{Connection, TIMEOUT_MS, check, only};
use super::{Client, Event, Head, Parts, Programs, Progress, Subscribers, System};
use crate::place::Place;
use crate::process::{Farewell, Process, output};
use crate::wait::until;

/// The heap size and the garbage collector that Kafka's own start script selects.
const JVM_OPTIONS: [&str; 8] = [
    "-Xms1g",
    "-Xmx1g",
    "-XX:+UseG1GC",
    "-XX:MaxGCPauseMillis=20",
    "-XX:InitiatingHeapOccupancyPercent=35",
    "-XX:+ExplicitGCInvokesConcurrent",
    "-XX:MaxInlineLevel=15",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
];

/// Settings of every broker that differ from the defaults.
const SETTINGS: &str = "
min.insync.replicas=2
auto.create.topics.enable=false
offsets.topic.num.partitions=1
# Let the kernel size the socket buffers, as it does for the other systems.
socket.send.buffer.bytes=-1
socket.receive.buffer.bytes=-1
replica.socket.receive.buffer.bytes=-1
# A follower that learns of a new topic before its leader does retries soon.
replica.fetch.backoff.ms=50
# The files of a deleted topic must not be written back during the next measurement.
log.segment.delete.delay.ms=0
log.initial.task.delay.ms=0
# A suspended broker stays in the cluster and in sync.
broker.session.timeout.ms=86400000
replica.lag.time.max.ms=86400000
controller.quorum.fetch.timeout.ms=86400000
";

/// When a broker writes a record batch to its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flush {
    /// When the kernel does. This is the default, which Kafka's documentation recommends.
    Background,
    /// Before it acknowledges the batch (`flush.messages=1`).
    EveryMessage,
}

pub(crate) struct Kafka {
    processes: Vec<Process>,
    ports: Vec<u16>,
    /// Number of topics that were created. The last one is the current one.
    topics: usize,
    data: TempDir,
}

impl System for Kafka {
    type Client = KafkaClient;

    const MIXED: Parts = Parts {
        subscribers: Subscribers::Shared,
        group: true,
        projections: false,
    };

    /// The cluster is suspended on return. See [`Kafka::resume`].
    async fn start(programs: &Programs, place: &Place, nodes: usize) -> anyhow::Result<Self> {
        let data = place.directory()?;
        let ports = place.ports(nodes)?;
        let controller = place.port()?;

        // Format all data directories first, so that the brokers start together.
        let mut files = Vec::with_capacity(nodes);
        for (node, port) in ports.iter().enumerate() {
            let directory = data_directory(data.path(), node);
            let file = directory.with_extension("properties");
            std::fs::write(&file, properties(node, *port, controller, &directory))?;
            let format = ["format", "--cluster-id", "compare", "--config"];
            output(
                tool(programs, "kafka.tools.StorageTool")
                    .args(format)
                    .arg(&file),
            )?;
            files.push(file);
        }
        let mut processes = Vec::with_capacity(nodes);
        for file in &files {
            let mut command = java(programs);
            command.args(JVM_OPTIONS).arg("kafka.Kafka").arg(file);
            let log = file.with_extension("log");
            processes.push(Process::start(command, &log, Farewell::Kill)?);
        }
        let mut this = Self {
            processes,
            ports,
            topics: 0,
            data,
        };
        for port in &this.ports {
            until("Kafka has all brokers", &mut this.processes, async || {
                let request = MetadataRequest::default().with_topics(Some(Vec::new()));
                let metadata = Connection::open(*port).await?.call(&request).await?;
                let brokers = metadata.brokers.len();
                ensure!(brokers == nodes, "it has {brokers}");
                Ok(())
            })
            .await?;
        }
        this.signal(Signal::STOP)?;
        Ok(this)
    }

    fn processes(&mut self) -> &mut [Process] {
        &mut self.processes
    }

    /// Also checks that all replicas are in sync, so that `acks=all` waits for all of them.
    async fn leader(&mut self) -> anyhow::Result<usize> {
        let topic = self.topic();
        let ports = &self.ports;
        until("the topic has a leader", &mut self.processes, async || {
            let wanted = MetadataRequestTopic::default().with_name(Some(topic.clone()));
            let request = MetadataRequest::default().with_topics(Some(vec![wanted]));
            let metadata = Connection::open(ports[0]).await?.call(&request).await?;
            let described = only(metadata.topics)?;
            check(described.error_code)?;
            let partition = only(described.partitions)?;
            let in_sync = partition.isr_nodes.len();
            ensure!(in_sync == ports.len(), "{in_sync} replicas are in sync");

            // A broker is named as the leader before it has opened its log.
            let leader = usize::try_from(partition.leader_id.0)?;
            let port = ports.get(leader).context("the leader is unknown")?;
            end_offset(&mut Connection::open(*port).await?, &topic).await?;
            Ok(leader)
        })
        .await
    }

    async fn clients(&mut self, node: usize, count: usize) -> anyhow::Result<Vec<KafkaClient>> {
        let port = self.ports[node];
        let client = KafkaClient {
            port,
            topic: self.topic(),
            producer: Producer::connect(port, self.topic(), count).await?,
        };
        Ok(vec![client; count])
    }
}

impl Kafka {
    /// Resumes the brokers and creates an empty topic.
    pub(crate) async fn resume(&mut self, flush: Flush) -> anyhow::Result<()> {
        self.signal(Signal::CONT)?;
        self.topics += 1;

        // The first broker always leads, because its JVM has compiled the code of a leader.
        let brokers = (0..i32::try_from(self.ports.len())?).map(BrokerId);
        let replicas = CreatableReplicaAssignment::default().with_broker_ids(brokers.collect());
        let mut topic = CreatableTopic::default()
            .with_name(self.topic())
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![replicas]);
        if flush == Flush::EveryMessage {
            let setting = CreatableTopicConfig::default()
                .with_name("flush.messages".into())
                .with_value(Some("1".into()));
            topic.configs.push(setting);
        }
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(TIMEOUT_MS);
        let created = self.connect().await?.call(&request).await?;
        check(only(created.topics)?.error_code).context("cannot create a topic")?;
        self.leader().await?;
        Ok(())
    }

    /// Deletes the topic and suspends the brokers.
    pub(crate) async fn suspend(&mut self) -> anyhow::Result<()> {
        let request = DeleteTopicsRequest::default()
            .with_topic_names(vec![self.topic()])
            .with_timeout_ms(TIMEOUT_MS);
        let deleted = self.connect().await?.call(&request).await?;
        check(only(deleted.responses)?.error_code).context("cannot delete a topic")?;

        // The brokers remove the files in the background.
        let partition = format!("{}-0", self.topic().as_str());
        let data = self.data.path();
        let nodes = self.ports.len();
        until("the topic is removed", &mut self.processes, async || {
            for node in 0..nodes {
                for entry in std::fs::read_dir(data_directory(data, node))? {
                    let name = entry?.file_name();
                    let exists = name.to_string_lossy().starts_with(&partition);
                    ensure!(!exists, "broker {node} still has {name:?}");
                }
            }
            Ok(())
        })
        .await?;
        self.signal(Signal::STOP)
    }

    fn topic(&self) -> TopicName {
        TopicName(format!("events-{}", self.topics).into())
    }

    async fn connect(&self) -> anyhow::Result<Connection> {
        Connection::open(self.ports[0]).await
    }

    fn signal(&self, signal: Signal) -> anyhow::Result<()> {
        for process in &self.processes {
            process.signal(signal)?;
        }
        Ok(())
    }
}

/// Returns the versions of Kafka and of Java.
pub(crate) fn version(programs: &Programs) -> anyhow::Result<String> {
    let kafka = output(tool(programs, "kafka.Kafka").arg("--version"))?;
    let java = output(java(programs).arg("--version"))?;
    let kafka = kafka.lines().next().context("Kafka printed no version")?;
    let java = java.lines().next().context("Java printed no version")?;
    Ok(format!("{kafka} on {java}"))
}

fn java(programs: &Programs) -> Command {
    let mut command = Command::new("java");
    command.arg("-cp").arg(programs.kafka.join("*"));
    command
}

/// Returns a command for a class that runs briefly, with options for a fast start.
fn tool(programs: &Programs, class: &str) -> Command {
    let mut command = java(programs);
    command.args(["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", class]);
    command
}

fn data_directory(data: &Path, node: usize) -> PathBuf {
    data.join(format!("n{node}"))
}

/// Returns the configuration file of a broker. The first one is also the only controller, which
/// takes no part in appends or reads.
fn properties(node: usize, port: u16, controller: u16, directory: &Path) -> String {
    let mut roles = "broker".to_owned();
    let mut listeners = format!("PLAINTEXT://127.0.0.1:{port}");
    if node == 0 {
        roles.push_str(",controller");
        listeners.push_str(&format!(",CONTROLLER://127.0.0.1:{controller}"));
    }
    format!(
        "node.id={node}
process.roles={roles}
listeners={listeners}
controller.listener.names=CONTROLLER
controller.quorum.voters=0@127.0.0.1:{controller}
log.dirs={directory}
{SETTINGS}",
        directory = directory.display()
    )
}

/// A client. All clients of a load share one producer, as the threads of a Java application do.
#[derive(Clone)]
pub(crate) struct KafkaClient {
    port: u16,
    topic: TopicName,
    producer: Producer,
}

impl KafkaClient {
    /// Reads the first `events` records.
    async fn read_prefix(&self, events: u64, progress: &Progress) -> anyhow::Result<()> {
        let mut consumer = Consumer::from_start(self.port, self.topic.clone()).await?;
        let mut count = 0;
        while count < events {
            let values = consumer.poll().await?;
            ensure!(!values.is_empty(), "{count} events were read, not {events}");
            count += values.len() as u64;
            progress.add(values.len() as u64);
        }
        Ok(())
    }
}

impl Client for KafkaClient {
    async fn append(
        &mut self,
        stream: &str,
        head: &mut Head,
        events: &[Event],
    ) -> anyhow::Result<()> {
        let end = self.producer.send(stream, events).await?;
        head.advance(events.len(), u64::try_from(end)?)
    }

    async fn read_stream(&mut self, _stream: &str, _events: u64) -> anyhow::Result<()> {
        bail!("Kafka cannot read the records of one key")
    }

    async fn read_all(&mut self, events: u64) -> anyhow::Result<()> {
        let end = end_offset(&mut Connection::open(self.port).await?, &self.topic).await?;
        ensure!(
            u64::try_from(end) == Ok(events),
            "the topic has {end} events, not {events}"
        );
        self.read_prefix(events, &Progress::default()).await
    }

    async fn replay(&mut self, events: u64, progress: &Progress) -> anyhow::Result<()> {
        self.read_prefix(events, progress).await
    }

    async fn subscribe(self) -> anyhow::Result<BoxStream<'static, anyhow::Result<Bytes>>> {
        let consumer = Consumer::from_end(self.port, self.topic).await?;
        Ok(consumer.into_stream())
    }

    async fn join_group(
        self,
        _category: &str,
    ) -> anyhow::Result<BoxStream<'static, anyhow::Result<Bytes>>> {
        let consumer = Consumer::from_end(self.port, self.topic).await?;
        consumer.into_committing_stream().await
    }
}
