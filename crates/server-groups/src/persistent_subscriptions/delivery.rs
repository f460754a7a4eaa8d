//! Delivers a group's messages to a consumer: checks its permissions and encodes the responses.

use std::collections::HashMap;
use std::sync::Arc;

use annals_core::group::{GroupName, NackAction};
use annals_core::{StreamName, access};
use annals_groups::{Deliveries, Delivery, Handle, leads_to};
use annals_log::{Caller, Failure, blocking};
use annals_proto::event_store::client::StreamIdentifier;
use annals_proto::event_store::client::persistent_subscriptions::ReadResp;
use annals_proto::event_store::client::persistent_subscriptions::read_resp::read_event::{
    self, Count, Position,
};
use annals_proto::event_store::client::persistent_subscriptions::read_resp::{
    Content, ReadEvent, SubscriptionConfirmation,
};
use annals_quota::Guard;
use annals_reading::{RecordedEvent, ResolvedEvent};
use annals_server_common::consistency::reject_v1;
use annals_server_common::grpc::{self, MessageCharge};
use annals_server_common::limits::Seat;
use annals_server_common::limits::pools::key_of;
use annals_server_common::records::answers::fitted;
use annals_server_common::records::convert::{self, Ids};
use annals_server_common::records::frames::{EVENT_ANSWER_BYTES_MAX, Recorded};
use annals_server_common::records::page_budget::PageBudget;
use annals_store::Record;
use bytes::Bytes;
use futures::stream;
use prost::Message as _;
use tonic::Status;

use crate::context::Context;

/// Returns the first message: the id of the subscription is the name of its group.
pub(super) fn confirmation(group: &GroupName) -> ReadResp {
    let confirmation = SubscriptionConfirmation {
        subscription_id: group.to_string(),
    };
    ReadResp {
        content: Some(Content::SubscriptionConfirmation(confirmation)),
    }
}

/// Returns the messages for a consumer. The stream always ends with an error status, because some
/// clients cannot handle OK.
pub(super) fn delivered(
    deliveries: Deliveries,
    permissions: DeliveryPermissions,
    ids: Ids,
    ended: Status,
    acks: tokio::task::JoinHandle<()>,
    seat: Seat,
    message_charge: MessageCharge,
) -> impl stream::Stream<Item = Result<ReadResp, Status>> + Send {
    struct Consuming {
        deliveries: Deliveries,
        permissions: DeliveryPermissions,
        acks: tokio::task::JoinHandle<()>,
        #[expect(dead_code, reason = "held for its drop")]
        seat: Seat,
        message_charge: MessageCharge,
    }
    impl Drop for Consuming {
        fn drop(&mut self) {
            // The group notices that the channel is closed.
            self.acks.abort();
        }
    }
    let consuming = Consuming {
        deliveries,
        permissions,
        acks,
        seat,
        message_charge,
    };
    stream::unfold(Some((consuming, ended)), move |consuming| async move {
        let (mut consuming, ended) = consuming?;
        loop {
            // A message is charged before it is made.
            let next = consuming.deliveries.recv().await;
            let mut charge = None;
            if let Some(Ok(delivery)) = &next {
                charge = charge_if_large(
                    &consuming.permissions.context,
                    &consuming.permissions.caller,
                    delivery,
                )
                .await;
            }
            let failure = match next {
                Some(Ok(delivery)) => match consuming.permissions.of(delivery, ids).await {
                    Ok(Some(message)) => {
                        if let Some(charge) = charge {
                            consuming.message_charge.set(charge);
                        }
                        return Some((Ok(message), Some((consuming, ended))));
                    }
                    // The consumer may not see it, and the group has taken it back or discards it.
                    Ok(None) => continue,
                    Err(failure) => failure,
                },
                Some(Err(failure)) => failure,
                None => return Some((Err(ended), None)),
            };
            let status = reject_v1(&consuming.permissions.context, &failure);
            return Some((Err(status), None));
        }
    })
}

/// Waits for the memory of a message that is larger than the smallest page of a reader.
async fn charge_if_large(context: &Context, caller: &Caller, delivery: &Delivery) -> Option<Guard> {
    let bytes: usize = [&delivery.event.event, &delivery.event.link]
        .into_iter()
        .flatten()
        .map(RecordedEvent::bytes)
        .sum();
    if bytes <= PageBudget::LEAST {
        return None;
    }
    grpc::flush_messages().await;
    let key = key_of(caller);
    Some(context.pools.large_events.take(&key, bytes).await)
}

/// Checks a consumer's permissions when a message is sent. The group has checked them when it
/// assigned the message, but they may have changed since.
pub(super) struct DeliveryPermissions {
    pub(super) context: Arc<Context>,
    pub(super) caller: Caller,
    pub(super) name: GroupName,
    pub(super) source: StreamName,
    pub(super) group: Handle,
    pub(super) consumer: u64,
}

impl DeliveryPermissions {
    /// Returns the message for a delivery according to the consumer's current permissions. Returns
    /// `None` if it may not see the event; the group then reassigns it to another consumer.
    /// Also returns `None` if the event is gone; the group then discards the message.
    async fn of(&self, mut delivery: Delivery, ids: Ids) -> Result<Option<ReadResp>, Failure> {
        if !self.may_see(&mut delivery.event).await? {
            return Ok(None);
        }

        // The event may have been deleted, truncated or redacted since the group loaded it.
        let place = delivery.place;
        let store = self.context.log.store();
        let Some(delivery) = delivery.checked(store, &self.name).await? else {
            self.group.discard(self.consumer, place).await;
            return Ok(None);
        };
        message(&delivery, ids).map(Some)
    }

    async fn may_see(&self, event: &mut ResolvedEvent<Record>) -> Result<bool, Failure> {
        annals_groups::permit_consumer(&self.context.log, &self.caller, &self.name)?;
        let scope = self.context.log.read_scope(&self.caller)?;
        let leads_to = leads_to(event, annals_core::query::is_index(&self.source));
        let Some(stream) = leads_to else {
            return Ok(true);
        };
        if !scope.is_limited() {
            return Ok(true);
        }
        let may_read = async |name: StreamName| {
            let store = self.context.log.store().clone();
            let scope = scope.clone();
            blocking(move || scope.includes(&store, &name)).await
        };
        if may_read(stream.clone()).await? {
            // A soft deletion resolves to an event of the metastream, which has its own permission.
            if event.link.is_some()
                && let Some(target) = event.event.as_ref().map(RecordedEvent::stream)
                && target != stream
                && !may_read(target).await?
            {
                event.event = None;
            }
            return Ok(true);
        }
        // Events with secrets are delivered without their content.
        if let ResolvedEvent {
            event: Some(RecordedEvent::Written(record)),
            link: None,
        } = event
            && access::holds_secrets(record.stream_slice())
        {
            event.event = Some(RecordedEvent::Withheld(record.clone()));
            return Ok(true);
        }
        // Return any other unreadable event to the group.
        let id = event.original().id();
        self.group
            .answer(self.consumer, &[id], Some((NackAction::Withhold, "")))
            .await;
        Ok(false)
    }
}

/// Builds the message for a delivery.
fn message(delivery: &Delivery, ids: Ids) -> Result<ReadResp, Failure> {
    let resolved = &delivery.event;
    let part = |recorded: Option<&Recorded<'_>>, event: &Option<RecordedEvent<Record>>| {
        recorded
            .zip(event.as_ref())
            .map(|(recorded, event)| wire(recorded, event.data(), ids))
    };
    fitted(resolved, |event, link, position| {
        let event = ReadEvent {
            event: part(event, &resolved.event),
            link: part(link, &resolved.link),
            position: Some(Position::CommitPosition(position)),
            count: Some(Count::RetryCount(
                i32::try_from(delivery.retries).unwrap_or(i32::MAX),
            )),
        };
        match event.encoded_len() {
            size if size > EVENT_ANSWER_BYTES_MAX => Err(Failure::AnswerTooLarge {
                size,
                max: EVENT_ANSWER_BYTES_MAX,
            }),
            _ => Ok(ReadResp {
                content: Some(Content::Event(event)),
            }),
        }
    })
}

fn wire(recorded: &Recorded<'_>, data: Bytes, ids: Ids) -> read_event::RecordedEvent {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let metadata = [
        (convert::TYPE, text(recorded.event_type)),
        (convert::CREATED, recorded.created.ticks().to_string()),
        (
            convert::CONTENT_TYPE,
            convert::content_type(recorded.content).to_owned(),
        ),
    ];
    let mut metadata = HashMap::from(metadata.map(|(key, value)| (key.to_owned(), value)));
    if let Some(created_by) = recorded.created_by {
        metadata.insert(convert::CREATED_BY.to_owned(), text(created_by));
    }
    read_event::RecordedEvent {
        id: Some(convert::wire_uuid(recorded.id, ids)),
        stream_identifier: Some(StreamIdentifier {
            stream_name: Bytes::copy_from_slice(recorded.stream),
        }),
        stream_revision: recorded.revision,
        prepare_position: recorded.position,
        commit_position: recorded.position,
        metadata,
        custom_metadata: Bytes::copy_from_slice(&recorded.custom_metadata),
        data,
    }
}

#[cfg(test)]
mod tests {
    use annals_core::decide::Placed;
    use annals_core::{
        Content as Kind, Event, EventId, EventType, Properties, Revision, Timestamp,
    };
    use annals_reading::Entry;
    use bytes::BytesMut;

    use super::*;

    fn name(text: &str) -> StreamName {
        StreamName::new(text.to_owned()).expect("a name")
    }

    fn written(stream: &str, data: &'static str) -> Option<RecordedEvent<Record>> {
        let id = EventId::new(uuid::Uuid::from_u128(1)).expect("not nil");
        let event_type = EventType::new("T").expect("a type");
        let event = Event::new(
            id,
            event_type,
            Kind::Json,
            Properties::Opaque,
            "m".into(),
            data.into(),
        );
        let placed = Placed {
            stream: name(stream),
            revision: Revision::FIRST,
            position: annals_core::Position::new(7),
            event,
        };
        Some(RecordedEvent::Written(Record::encode(
            &placed,
            Timestamp::from_ticks(3),
            &mut BytesMut::new(),
        )))
    }

    fn entry(index: &str, data: &'static str) -> Option<RecordedEvent<Record>> {
        let position = annals_core::Position::new(7);
        let created = Timestamp::from_ticks(3);
        let entry = Entry {
            index: name(index),
            number: 4,
            position,
            created,
            created_by: None,
            data: data.into(),
            metadata: Bytes::new(),
            deleted: None,
        };
        Some(RecordedEvent::Entry(Box::new(entry)))
    }

    #[test]
    fn a_delivery_names_the_stream_that_needs_read_permission() {
        let event = written("order-1", "{}");
        let own = written("$user-ann", "{}");
        let entry = entry("$ce-order", "0@order-1");
        let link = written("links", "0@order-1");
        for (is_of_index, link, event, expected) in [
            (true, &entry, &event, Some("order-1")),
            (true, &entry, &None, Some("order-1")),
            (true, &None, &entry, Some("order-1")),
            (false, &link, &event, Some("order-1")),
            (false, &None, &link, None),
            (false, &None, &event, None),
            (false, &None, &own, Some("$user-ann")),
        ] {
            let delivery = ResolvedEvent {
                link: link.clone(),
                event: event.clone(),
            };
            let found = leads_to(&delivery, is_of_index);
            assert_eq!(
                found.as_ref().map(StreamName::as_str),
                expected,
                "{delivery:?}"
            );
        }
    }

    #[test]
    fn a_message_holds_the_event_and_the_link_as_they_were_read() {
        let event = ResolvedEvent {
            event: written("order-1", "{}"),
            link: entry("$ce-order", "0@order-1"),
        };
        let delivery = Delivery {
            event,
            retries: 2,
            place: annals_core::group::Origin::Source(4),
            read_at: annals_groups::RemovalMark::default(),
        };
        let message = message(&delivery, Ids::Text).expect("it fits");
        let Some(Content::Event(ReadEvent {
            event,
            link,
            position,
            count,
        })) = message.content
        else {
            panic!("not an event")
        };
        let event = event.expect("an event");
        let link = link.expect("a link");
        assert_eq!(
            (
                &event.data[..],
                &event.custom_metadata[..],
                event.stream_revision
            ),
            (&b"{}"[..], &b"m"[..], 0)
        );
        assert_eq!(
            (
                event.metadata["type"].as_str(),
                event.metadata["created"].as_str()
            ),
            ("T", "3")
        );
        assert_eq!(
            (&link.data[..], link.stream_revision, link.commit_position),
            (&b"0@order-1"[..], 4, 7)
        );
        assert_eq!(link.metadata["type"], "$>");
        assert_eq!(
            (position, count),
            (
                Some(Position::CommitPosition(7)),
                Some(Count::RetryCount(2))
            )
        );
    }
}
