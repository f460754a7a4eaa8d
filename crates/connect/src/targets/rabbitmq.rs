//! RabbitMQ: persistent messages, confirmed by the broker.
//!
//! Messages are `mandatory`. Otherwise one that is routed to no queue would be confirmed like any other. The broker
//! stores no checkpoint, so delivery is at least once.

use std::time::Duration;

use async_trait::async_trait;
use lapin::options::{BasicPublishOptions, ExchangeDeclareOptions};
use lapin::types::{AMQPValue, FieldTable, ShortString};
use lapin::uri::AMQPUri;
use lapin::{
    BasicProperties, Channel, Confirmation, Connection, ConnectionProperties, ErrorKind,
    ExchangeKind,
};

use super::SinkTarget;
use crate::access::ConnectorAccess;
use crate::checkpoint::TargetCheckpoint;
use crate::definition::{MessageShape, RabbitmqSettings};
use crate::fault::{ConnectorFault, RejectionReason, Result, misconfigured, unreachable};
use crate::mapping::{HEADER_NAMES, Outbound};
use crate::progress::ConnectorProgress;
use crate::state::Transition;

const PERSISTENT: u8 = 2;
/// The reply code for a message that is too large. Nothing else that this module sends has a precondition.
const PRECONDITION_FAILED: u16 = 406;
/// A broker that is just starting may never respond.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct RabbitmqTarget {
    channel: Channel,
    _connection: Connection,
    exchange: ShortString,
    /// True if a routing key may be part of an event's content, so that no error may quote it.
    has_private_keys: bool,
}

pub(super) async fn connect(
    settings: &RabbitmqSettings,
    shape: &MessageShape,
    access: &ConnectorAccess,
) -> Result<RabbitmqTarget> {
    let mut uri: AMQPUri = settings
        .url
        .0
        .as_str()
        .parse()
        .map_err(ConnectorFault::Misconfigured)?;
    if let Some(password) = &settings.password {
        uri.authority.userinfo.password = password.read(access)?;
    }
    let exchange = ShortString::try_new(&settings.exchange).map_err(misconfigured)?;
    let connection = with_timeout(
        "a connection",
        Connection::connect_uri(uri, ConnectionProperties::default()),
    )
    .await?
    .map_err(fault)?;
    let channel = connection.create_channel().await.map_err(fault)?;
    channel
        .confirm_select(Default::default())
        .await
        .map_err(fault)?;
    if !settings.exchange.is_empty() {
        // A passive declaration only checks that the exchange exists.
        let passive = ExchangeDeclareOptions {
            passive: true,
            ..Default::default()
        };
        channel
            .exchange_declare(
                exchange.clone(),
                ExchangeKind::Topic,
                passive,
                FieldTable::default(),
            )
            .await
            .map_err(fault)?;
    }
    Ok(RabbitmqTarget {
        channel,
        _connection: connection,
        exchange,
        has_private_keys: !shape.has_stub_key(),
    })
}

#[async_trait]
impl SinkTarget for RabbitmqTarget {
    async fn write(
        &mut self,
        events: &[Outbound],
        _: &TargetCheckpoint,
        progress: &ConnectorProgress,
    ) -> Result<()> {
        // A published message cannot be recalled, so a rejection must happen before anything is published.
        let mut keys = Vec::with_capacity(events.len());
        for outbound in events {
            let Ok(key) = ShortString::try_new(&outbound.key) else {
                return Err(ConnectorFault::Rejected(RejectionReason::plain(
                    "the routing key exceeds 255 bytes",
                )));
            };
            keys.push(key);
        }

        // Publish all messages without waiting for their confirmations.
        let options = BasicPublishOptions {
            mandatory: true,
            immediate: false,
        };
        let mut confirms = Vec::with_capacity(events.len());
        for (outbound, key) in events.iter().zip(keys) {
            let properties = properties(outbound);
            let published = self
                .channel
                .basic_publish(
                    self.exchange.clone(),
                    key,
                    options,
                    &outbound.body,
                    properties,
                )
                .await;
            confirms.push(published.map_err(|error| self.publish_fault(error, events))?);
        }

        // Wait for the confirmations.
        let mut first_nack = None;
        for (index, confirm) in confirms.into_iter().enumerate() {
            let confirmation = with_timeout("a message", confirm).await?;
            match confirmation.map_err(|error| self.publish_fault(error, events))? {
                Confirmation::Ack(None) => progress.watchdog.restart(),
                // Stop, because each retry would duplicate the other messages in their queues.
                Confirmation::Ack(Some(returned)) | Confirmation::Nack(Some(returned)) => {
                    let origin = events[index].origin();
                    let mut reason = format!("{origin}: no queue is bound for the routing key");
                    if !self.has_private_keys {
                        reason = format!("{reason} `{}`", returned.delivery.routing_key);
                    }
                    return Err(ConnectorFault::Stop(reason));
                }
                Confirmation::Nack(None) | Confirmation::NotRequested => {
                    first_nack = first_nack.or(Some(index))
                }
            }
        }
        let Some(first_nack) = first_nack else {
            return Ok(());
        };

        // Move the checkpoint past the confirmed prefix. Otherwise retries would keep filling a short queue with it.
        if let Some(last_confirmed) = events[..first_nack].last() {
            progress.apply(Transition::TargetAt(last_confirmed.mark));
        }
        let reason = "the broker did not accept a message: a queue may be full";
        Err(ConnectorFault::Unreachable(reason.to_owned()))
    }

    fn stores_checkpoint(&self) -> bool {
        false
    }
}

impl RabbitmqTarget {
    /// Classifies an error in publishing events.
    fn publish_fault(&self, error: lapin::Error, events: &[Outbound]) -> ConnectorFault {
        // For example, the broker quotes a routing key for which the account has no permission.
        if self.has_private_keys
            && error.is_amqp_soft_error()
            && let ErrorKind::ProtocolError(cause) = error.kind()
            && cause.get_id() != PRECONDITION_FAILED
        {
            let reason = format!(
                "the broker has closed the channel with code {}",
                cause.get_id()
            );
            return ConnectorFault::Misconfigured(reason);
        }
        name_oversized(fault(error), events)
    }
}

fn properties(outbound: &Outbound) -> BasicProperties {
    let mut headers = FieldTable::default();
    for (name, value) in outbound.headers(HEADER_NAMES) {
        headers.insert(name.into(), AMQPValue::LongString(value.into()));
    }
    BasicProperties::default()
        .with_message_id(outbound.delivery_id().into())
        .with_content_type(outbound.content_type.into())
        .with_delivery_mode(PERSISTENT)
        .with_headers(headers)
}

/// Adds the name of the event to the fault for an oversized message, which is the only `Stop` that [`fault`] returns.
/// The broker does not report which message exceeds its limit, but the largest one certainly does.
fn name_oversized(fault: ConnectorFault, events: &[Outbound]) -> ConnectorFault {
    if matches!(fault, ConnectorFault::Stop(_))
        && let Some(largest) = events.iter().max_by_key(|outbound| outbound.body.len())
    {
        return fault.at_event(&largest.origin());
    }
    fault
}

/// Waits for the broker to confirm `what`.
async fn with_timeout<T>(what: &str, request: impl Future<Output = T>) -> Result<T> {
    let Ok(result) = tokio::time::timeout(RESPONSE_TIMEOUT, request).await else {
        let reason = format!("the broker has not confirmed {what} in time");
        return Err(ConnectorFault::Unreachable(reason));
    };
    Ok(result)
}

fn fault(error: lapin::Error) -> ConnectorFault {
    if matches!(error.kind(), ErrorKind::ProtocolError(cause) if cause.get_id() == PRECONDITION_FAILED)
    {
        // The broker has closed the channel. Each retry would duplicate the messages before the oversized one.
        ConnectorFault::Stop(error.to_string())
    } else if error.is_amqp_soft_error() {
        misconfigured(error)
    } else {
        unreachable(error)
    }
}
