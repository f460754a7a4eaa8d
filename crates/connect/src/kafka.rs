//! Kafka operations that the target and the source share.

use krafka::auth::{AuthConfig, TlsConfig};
use krafka::consumer::{AutoOffsetReset, Consumer, IsolationLevel, TopicPartition};
use krafka::{Kafka, KrafkaError};

use crate::access::ConnectorAccess;
use crate::definition::{KafkaSettings, SaslMechanism, SaslSettings};
use crate::fault::{ConnectorFault, RejectionReason, Result, with_causes};

/// The maximum number of records from one poll. With the streams of offsets and parked events, this stays below the
/// limit on the streams in one append.
const POLL_MAX: i32 = 900;
/// The broker's error codes that are caused by a record.
const REJECTIONS: [&str; 3] = ["MessageTooLarge", "RecordListTooLarge", "InvalidRecord"];

/// Connects, and checks that the topic exists.
pub(crate) async fn connect(settings: &KafkaSettings, access: &ConnectorAccess) -> Result<Kafka> {
    let mut security = match &settings.sasl {
        None => AuthConfig::plaintext(),
        Some(SaslSettings {
            mechanism,
            user,
            password,
        }) => match mechanism {
            SaslMechanism::Plain => AuthConfig::sasl_plain(user, password.read(access)?),
            SaslMechanism::Scram256 => AuthConfig::sasl_scram_sha256(user, password.read(access)?),
            SaslMechanism::Scram512 => AuthConfig::sasl_scram_sha512(user, password.read(access)?),
        },
    };
    if settings.tls {
        security = security.with_tls(TlsConfig::new().with_native_roots());
    }
    let builder = Kafka::builder(settings.brokers.join(","))
        .client_id("annals")
        .allow_auto_create_topics(false);
    let kafka = builder.security(security).connect().await.map_err(fault)?;
    partitions(&kafka, &settings.topic).await?;
    Ok(kafka)
}

/// Returns the ids of a topic's partitions. Fails if the topic does not exist.
pub(crate) async fn partitions(kafka: &Kafka, topic: &str) -> Result<Vec<i32>> {
    let described = kafka
        .admin()
        .describe_topics([topic], Default::default())
        .await
        .map_err(fault)?;
    let mut partitions = Vec::new();
    for (_, found) in described {
        let found = found
            .map_err(|error| ConnectorFault::Misconfigured(format!("topic {topic}: {error}")))?;
        partitions.extend(found.partitions.iter().map(|info| info.partition));
    }
    Ok(partitions)
}

/// Returns a consumer of committed records, starting at an offset in each partition. Polling fails if retention has
/// removed one of these offsets.
pub(crate) async fn consumer(
    kafka: &Kafka,
    topic: &str,
    offsets: Vec<(i32, i64)>,
) -> Result<Consumer> {
    let initial: Vec<_> = offsets
        .iter()
        .map(|(partition, offset)| (TopicPartition::new(topic, *partition), *offset))
        .collect();
    let builder = kafka
        .consumer_without_group()
        .enable_auto_commit(false)
        .isolation_level(IsolationLevel::ReadCommitted)
        .auto_offset_reset(AutoOffsetReset::None)
        .max_poll_records(POLL_MAX)
        .metrics_push(false);
    let consumer = builder
        .initial_offsets(initial)
        .build()
        .await
        .map_err(fault)?;
    let partitions = offsets
        .into_iter()
        .map(|(partition, _)| partition)
        .collect();
    consumer.assign(topic, partitions).await.map_err(fault)?;
    Ok(consumer)
}

/// Returns the first offset of a partition, and the offset after its last committed record.
pub(crate) async fn watermarks(kafka: &Kafka, topic: &str, partition: i32) -> Result<(i64, i64)> {
    let builder = kafka
        .consumer_without_group()
        .enable_auto_commit(false)
        .isolation_level(IsolationLevel::ReadCommitted);
    let consumer = builder.metrics_push(false).build().await.map_err(fault)?;
    let watermarks = consumer.fetch_watermarks(topic, partition).await;
    consumer.close().await.and(watermarks).map_err(fault)
}

/// Like [`fault`], for a request with records. It omits the broker's message, which a plugin can make quote a record.
pub(crate) fn record_fault(error: KrafkaError) -> ConnectorFault {
    if let KrafkaError::Broker { code, .. } = error {
        return fault(KrafkaError::broker(code, "the records were not written"));
    }
    fault(error)
}

/// Classifies an error of the Kafka client.
pub(crate) fn fault(error: KrafkaError) -> ConnectorFault {
    let text = with_causes(&error);
    match error {
        // In a transaction, the library has the broker's code only in its text.
        KrafkaError::TransactionAbortable { message }
            if REJECTIONS.iter().any(|code| message.ends_with(code)) =>
        {
            ConnectorFault::Rejected(RejectionReason::new("Kafka has rejected the record", text))
        }
        KrafkaError::Broker { .. } if !error.is_retriable() => ConnectorFault::Misconfigured(text),
        KrafkaError::Auth { .. }
        | KrafkaError::Config { .. }
        | KrafkaError::UnknownTopic { .. }
        | KrafkaError::NoOffset { .. } => ConnectorFault::Misconfigured(text),
        _ => ConnectorFault::Unreachable(text),
    }
}
