//! Requests that manage groups, and reads of the events that groups write.

use std::time::Duration;

use annals_checker::history::{Direction, GroupSource, NodeNumber, Target};
use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::persistent_subscriptions::create_req::all_options::filter_options::{
    Expression, Filter, Window,
};
use annals_proto::event_store::client::persistent_subscriptions::create_req::all_options::{
    AllOption, FilterOption, FilterOptions,
};
use annals_proto::event_store::client::persistent_subscriptions::create_req::settings::{
    CheckpointAfter, MessageTimeout,
};
use annals_proto::event_store::client::persistent_subscriptions::create_req::stream_options::RevisionOption;
use annals_proto::event_store::client::persistent_subscriptions::create_req::{
    self, AllOptions, Settings, StreamOptions,
};
use annals_proto::event_store::client::persistent_subscriptions::replay_parked_req::options::{
    StopAtOption, StreamOption as ReplayOf,
};
use annals_proto::event_store::client::persistent_subscriptions::{
    CreateReq, ReplayParkedReq, UpdateReq, replay_parked_req, update_req,
};
use annals_proto::event_store::client::streams::read_req::options::CountOption;
use annals_proto::event_store::client::streams::read_resp::read_event::RecordedEvent;
use annals_proto::event_store::client::streams::read_resp::{Content, ReadEvent};
use anyhow::{Context as _, Result, ensure};
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};

use super::{Shared, Sharing};
use crate::calls::{identifier, request};
use crate::wire::Wire;

/// The time after which an unacknowledged event is redelivered.
pub(super) const MESSAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// Short times and small buffers, so that all of it happens within seconds.
fn settings(group: &Sharing) -> Settings {
    Settings {
        resolve_links: true,
        message_timeout: Some(MessageTimeout::MessageTimeoutMs(2_000)),
        checkpoint_after: Some(CheckpointAfter::CheckpointAfterMs(300)),
        max_retry_count: 4,
        min_checkpoint_count: 1,
        max_checkpoint_count: 20,
        live_buffer_size: 100,
        read_batch_size: 20,
        history_buffer_size: 100,
        consumer_strategy: group.strategy.to_owned(),
        ..Settings::default()
    }
}

/// Creates a group, which receives all events because none exist yet. If it already exists, it was
/// created by a call whose response was lost.
pub(super) async fn make(shared: &Shared, group: &Sharing) -> Result<()> {
    use create_req::options::StreamOption;
    let stream_option = match &group.source {
        GroupSource::All { prefixes } => {
            let expression = Expression {
                regex: String::new(),
                prefix: prefixes.clone(),
            };
            let filter = FilterOptions {
                filter: Some(Filter::StreamIdentifier(expression)),
                window: Some(Window::Max(32)),
                checkpoint_interval_multiplier: 1,
            };
            StreamOption::All(AllOptions {
                all_option: Some(AllOption::Start(Empty {})),
                filter_option: Some(FilterOption::Filter(filter)),
            })
        }
        GroupSource::Stream(_) | GroupSource::Category(_) => StreamOption::Stream(StreamOptions {
            stream_identifier: identifier(&group.source_name()),
            revision_option: Some(match group.from_end {
                true => RevisionOption::End(Empty {}),
                false => RevisionOption::Start(Empty {}),
            }),
        }),
    };
    let options = create_req::Options {
        stream_option: Some(stream_option),
        stream_identifier: None,
        group_name: group.name.clone(),
        settings: Some(settings(group)),
    };
    let node = shared
        .endpoints
        .nodes()
        .first()
        .copied()
        .context("there is no node")?;
    let wire = Wire::connect(&shared.endpoints, node, shared.plan.connect_timeout, None).await?;
    let mut client = wire.groups();
    let answer = tokio::time::timeout(
        shared.plan.timeout,
        client.create(CreateReq {
            options: Some(options),
        }),
    )
    .await?;
    match answer {
        Ok(_) => Ok(()),
        Err(status) if status.code() == Code::AlreadyExists => Ok(()),
        Err(status) => Err(status.into()),
    }
}

/// Changes a group's message timeout and resends its start position, as the official clients do.
pub(super) async fn change(
    wire: &Wire,
    group: &Sharing,
    message_timeout: Duration,
) -> Result<(), Status> {
    use update_req::all_options::AllOption;
    use update_req::options::StreamOption;
    use update_req::settings::{CheckpointAfter, MessageTimeout};
    use update_req::stream_options::RevisionOption;
    let stream_option = match &group.source {
        GroupSource::All { .. } => StreamOption::All(update_req::AllOptions {
            all_option: Some(AllOption::Start(Empty {})),
        }),
        GroupSource::Stream(_) | GroupSource::Category(_) => {
            StreamOption::Stream(update_req::StreamOptions {
                stream_identifier: identifier(&group.source_name()),
                revision_option: Some(match group.from_end {
                    true => RevisionOption::End(Empty {}),
                    false => RevisionOption::Start(Empty {}),
                }),
            })
        }
    };
    let before = settings(group);
    let strategy = match group.strategy {
        "DispatchToSingle" => update_req::ConsumerStrategy::DispatchToSingle,
        "Pinned" => update_req::ConsumerStrategy::Pinned,
        _ => update_req::ConsumerStrategy::RoundRobin,
    };
    let settings = update_req::Settings {
        resolve_links: before.resolve_links,
        max_retry_count: before.max_retry_count,
        min_checkpoint_count: before.min_checkpoint_count,
        max_checkpoint_count: before.max_checkpoint_count,
        live_buffer_size: before.live_buffer_size,
        read_batch_size: before.read_batch_size,
        history_buffer_size: before.history_buffer_size,
        named_consumer_strategy: strategy.into(),
        message_timeout: Some(MessageTimeout::MessageTimeoutMs(
            i32::try_from(message_timeout.as_millis()).unwrap_or(i32::MAX),
        )),
        checkpoint_after: Some(CheckpointAfter::CheckpointAfterMs(300)),
        ..update_req::Settings::default()
    };
    let options = update_req::Options {
        stream_option: Some(stream_option),
        stream_identifier: None,
        group_name: group.name.clone(),
        settings: Some(settings),
    };
    wire.groups()
        .update(UpdateReq {
            options: Some(options),
        })
        .await
        .map(|_| ())
}

/// Requests a replay of all parked events of a group.
pub(super) async fn replay(wire: &Wire, group: &Sharing) -> Result<(), Status> {
    let stream_option = match group.source {
        GroupSource::All { .. } => ReplayOf::All(Empty {}),
        GroupSource::Stream(_) | GroupSource::Category(_) => {
            ReplayOf::StreamIdentifier(identifier(&group.source_name()).unwrap_or_default())
        }
    };
    let options = replay_parked_req::Options {
        group_name: group.name.clone(),
        stream_option: Some(stream_option),
        stop_at_option: Some(StopAtOption::NoLimit(Empty {})),
    };
    wire.groups()
        .replay_parked(ReplayParkedReq {
            options: Some(options),
        })
        .await
        .map(|_| ())
}

/// Restarts all groups.
pub(super) async fn restart(wire: &Wire) -> Result<(), Status> {
    let mut client = wire.administrator().groups();
    client.restart_subsystem(Empty {}).await.map(|_| ())
}

/// A leader's response to a read.
pub(super) struct Page {
    pub(super) events: Vec<RecordedEvent>,
    /// Its term.
    pub(super) term: u64,
}

/// Reads as the leader; the node makes sure that it is.
pub(super) async fn read_as_leader(
    shared: &Shared,
    node: NodeNumber,
    target: &Target,
    direction: Direction,
    from: Option<u64>,
    limit: u64,
) -> Result<Page> {
    let read = async {
        let wire =
            Wire::connect(&shared.endpoints, node, shared.plan.connect_timeout, None).await?;
        let mut request = Request::new(request(target, direction, from, CountOption::Count(limit)));
        request
            .metadata_mut()
            .insert("requires-leader", MetadataValue::from_static("true"));
        let response = wire.streams().read(request).await?;
        let term = response
            .metadata()
            .get("annals-term")
            .and_then(|term| term.to_str().ok());
        let term = term
            .and_then(|term| term.parse().ok())
            .context("a read does not tell its term")?;
        let mut messages = response.into_inner();
        let mut events = Vec::new();
        while let Some(message) = messages.message().await? {
            if let Some(Content::Event(ReadEvent {
                event: Some(event), ..
            })) = message.content
            {
                events.push(event);
            }
        }
        ensure!(events.len() as u64 <= limit, "more than was asked for");
        Ok(Page { events, term })
    };
    tokio::time::timeout(shared.plan.timeout, read)
        .await
        .context("no answer in time")?
}
