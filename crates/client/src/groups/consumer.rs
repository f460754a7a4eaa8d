//! One consumer of a group.

use annals_proto::event_store::client::persistent_subscriptions::read_req::options::{
    StreamOption, UuidOption,
};
use annals_proto::event_store::client::persistent_subscriptions::read_req::{self, Content, nack};
use annals_proto::event_store::client::persistent_subscriptions::read_resp::{self, read_event};
use annals_proto::event_store::client::persistent_subscriptions::{ReadReq, ReadResp};
use annals_proto::event_store::client::{Empty, Uuid as WireUuid, streams, uuid as wire_uuid};
use backon::BackoffBuilder as _;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;
use tonic::{Code, Status, Streaming};

use super::{ALL, Group, Groups, service};
use crate::client::{Deadline, MESSAGE_BYTES_MAX, identifier};
use crate::subscribe::BACKOFF;
use crate::{Client, Error, Recorded, Resolved};

/// The maximum number of acks and nacks that are buffered for sending.
const ACKS_MAX: usize = 64;

/// A consumer of a group. When it ends, its unacknowledged messages go to other consumers.
///
/// The server ends a consumer whose credentials expire. If the client
/// [can renew them](Client::can_renew_credentials), the consumer joins again automatically.
pub struct GroupConsumer {
    client: Client,
    options: read_req::Options,
    /// True if it joins again when its credentials end.
    rejoins: bool,
    state: State,
}

enum State {
    Joined(Box<Call>),
    /// The future is kept here, so that a cancelled `next` does not restart its backoff.
    Rejoining(BoxFuture<'static, Result<Call, Error>>),
    Ended,
}

/// The two directions of a consumer's call.
struct Call {
    messages: Streaming<ReadResp>,
    acks: mpsc::Sender<Content>,
}

/// An event that a group has delivered to a consumer. Delivery is at least once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMessage {
    /// The event.
    pub resolved: Resolved,
    /// The number of attempts that have failed before.
    pub retries: u32,
}

/// What to do with a message that a consumer could not handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NackAction {
    /// Deliver it again, or park it if its retries are exhausted.
    Retry,
    /// Park (dead-letter) it until an operator replays it.
    Park,
    /// Treat it as acknowledged.
    Skip,
}

impl Groups {
    /// Joins a group as a consumer with at most `in_flight` unacknowledged messages.
    ///
    /// # Errors
    /// The group does not exist, or has reached its maximum number of consumers.
    pub async fn consume(&self, group: &Group, in_flight: u16) -> Result<GroupConsumer, Error> {
        let options = read_req::Options {
            stream_option: Some(match group.source.as_str() {
                ALL => StreamOption::All(Empty {}),
                stream => StreamOption::StreamIdentifier(identifier(stream)),
            }),
            group_name: group.name.clone(),
            buffer_size: in_flight.into(),
            uuid_option: Some(UuidOption::default()),
        };
        let call = join(&self.client, &options).await?;
        Ok(GroupConsumer {
            client: self.client.clone(),
            options,
            rejoins: self.client.can_renew_credentials(),
            state: State::Joined(Box::new(call)),
        })
    }
}

async fn join(client: &Client, options: &read_req::Options) -> Result<Call, Error> {
    let call = |channel| {
        let (acks, mut waiting) = mpsc::channel(ACKS_MAX);
        let contents = futures::stream::iter([Content::Options(options.clone())]).chain(
            futures::stream::poll_fn(move |context| waiting.poll_recv(context)),
        );
        let requests = contents.map(|content| ReadReq {
            content: Some(content),
        });
        let request = client.request(requests, Deadline::None);
        async move {
            let response = service(channel)
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .read(request)
                .await?;
            Ok(response.map(|messages| Call { messages, acks }))
        }
    };
    client.call(call).await
}

/// Joins again after the credentials have expired. It waits about half a minute for new ones.
async fn rejoin(client: Client, options: read_req::Options) -> Result<Call, Error> {
    let mut cause = Error::Unauthenticated;
    for delay in BACKOFF.build() {
        tokio::time::sleep(delay).await;
        // Any error is retried. For example, the previous call may still count towards the group's
        // maximum number of consumers.
        match join(&client, &options).await {
            Ok(call) => return Ok(call),
            Err(error) => cause = error,
        }
    }
    Err(cause)
}

impl GroupConsumer {
    /// Makes the consumer fail when its credentials expire, instead of joining again. Use it if the
    /// membership itself matters, as in an election: another consumer may join in between.
    #[must_use]
    pub fn without_rejoining(mut self) -> Self {
        self.rejoins = false;
        self
    }

    /// Waits for the next message. This method is cancel-safe.
    ///
    /// # Errors
    /// The connection broke, or the leader or the group changed. Call [`Groups::consume`] again.
    pub async fn next(&mut self) -> Result<GroupMessage, Error> {
        loop {
            let call = match &mut self.state {
                State::Joined(call) => call,
                State::Rejoining(rejoining) => {
                    match rejoining.await {
                        Ok(call) => self.state = State::Joined(Box::new(call)),
                        Err(error) => {
                            self.state = State::Ended;
                            return Err(error);
                        }
                    }
                    continue;
                }
                State::Ended => return Err(ended()),
            };
            let message = match call.messages.message().await {
                Ok(message) => message.ok_or_else(ended)?,
                Err(status) => {
                    self.handle_end(status).await?;
                    continue;
                }
            };
            let Some(read_resp::Content::Event(event)) = message.content else {
                continue;
            };
            let retries = match event.count {
                Some(read_event::Count::RetryCount(retries)) => retries.unsigned_abs(),
                Some(read_event::Count::NoRetryCount(_)) | None => 0,
            };
            let target = event.event.map(recorded).transpose()?;
            let link = event.link.map(recorded).transpose()?;
            return Ok(GroupMessage {
                resolved: Resolved {
                    event: target,
                    link,
                },
                retries,
            });
        }
    }

    /// Acknowledges a message. The protocol does not confirm this, so the message may still be
    /// redelivered.
    ///
    /// # Errors
    /// The consumer's connection has ended.
    pub async fn ack(&mut self, message: &GroupMessage) -> Result<(), Error> {
        let ack = read_req::Ack {
            ids: ids(message),
            ..Default::default()
        };
        self.send(Content::Ack(ack)).await
    }

    /// Reports that a message could not be handled, with a reason.
    ///
    /// # Errors
    /// The consumer's connection has ended.
    pub async fn nack(
        &mut self,
        message: &GroupMessage,
        action: NackAction,
        reason: &str,
    ) -> Result<(), Error> {
        let mut nack = read_req::Nack {
            ids: ids(message),
            reason: reason.to_owned(),
            ..Default::default()
        };
        nack.set_action(match action {
            NackAction::Retry => nack::Action::Retry,
            NackAction::Park => nack::Action::Park,
            NackAction::Skip => nack::Action::Skip,
        });
        self.send(Content::Nack(nack)).await
    }

    /// Sends an ack or a nack. It is dropped while the consumer joins again, because the group
    /// redelivers all messages of the previous call.
    async fn send(&mut self, content: Content) -> Result<(), Error> {
        let call = match &mut self.state {
            State::Joined(call) => call,
            State::Rejoining(_) => return Ok(()),
            State::Ended => return Err(ended()),
        };
        if call.acks.send(content).await.is_ok() {
            return Ok(());
        }
        if !self.rejoins {
            return Err(ended());
        }

        // The reason why the call has ended comes after the buffered messages, which can no longer
        // be acknowledged.
        let status = loop {
            match call.messages.message().await {
                Ok(Some(_)) => {}
                Ok(None) => return Err(ended()),
                Err(status) => break status,
            }
        };
        self.handle_end(status).await
    }

    /// Starts to join again if new credentials may help. Otherwise returns the error.
    async fn handle_end(&mut self, status: Status) -> Result<(), Error> {
        if status.code() == Code::Unauthenticated && self.rejoins {
            let rejoining = rejoin(self.client.clone(), self.options.clone());
            self.state = State::Rejoining(rejoining.boxed());
            return Ok(());
        }
        self.client.lost(&status).await;
        Err(status.into())
    }
}

fn ended() -> Error {
    Status::unavailable("the consumer's connection has ended").into()
}

fn ids(message: &GroupMessage) -> Vec<WireUuid> {
    let id = |event: &Recorded| WireUuid {
        value: Some(wire_uuid::Value::String(event.id.to_string())),
    };
    message.resolved.original().map(id).into_iter().collect()
}

/// Converts a recorded event. The protocol defines an identical message in two services.
fn recorded(event: read_event::RecordedEvent) -> Result<Recorded, Error> {
    Recorded::read(streams::read_resp::read_event::RecordedEvent {
        id: event.id,
        stream_identifier: event.stream_identifier,
        stream_revision: event.stream_revision,
        prepare_position: event.prepare_position,
        commit_position: event.commit_position,
        metadata: event.metadata,
        custom_metadata: event.custom_metadata,
        data: event.data,
    })
}
