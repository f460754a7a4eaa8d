//! Management of consumer groups (persistent subscriptions), and their consumers.

mod allowed;
pub(crate) mod consumer;
mod update;

use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::persistent_subscriptions::persistent_subscriptions_client::PersistentSubscriptionsClient;
use annals_proto::event_store::client::persistent_subscriptions::{
    CreateReq, DeleteReq, GetInfoReq, ListReq, ReplayParkedReq, SubscriptionInfo,
    TruncateParkedReq, create_req, delete_req, get_info_req, list_req, replay_parked_req,
    truncate_parked_req,
};
use annals_system_streams::group_streams;
use annals_time::RetryDelay;
use tonic::Request;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;

use crate::client::{Deadline, identifier, rpc};
use crate::{Client, Cursor, Error};

const ALL: &str = "$all";

/// Operations on consumer groups. Any node can serve them.
#[derive(Clone)]
pub struct Groups {
    client: Client,
}

/// Identifies a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The stream or index that it consumes, or `$all` for the whole log.
    pub source: String,
    /// Its name.
    pub name: String,
}

/// The settings of a new group. The defaults are those of the official clients, except for the retry
/// delay.
#[derive(Clone, Debug, PartialEq)]
pub struct NewGroup {
    /// The first event to deliver: a revision or a position, inclusive.
    pub from: Cursor,
    /// `RoundRobin`, `DispatchToSingle`, `Pinned` or `PinnedByCorrelation`.
    pub strategy: String,
    /// Deliver the events that links point to.
    pub resolve_links: bool,
    /// A message is parked (dead-lettered) after this many retries.
    pub max_retries: u32,
    /// The time between a failure of a message and its retry. KurrentDB ignores it.
    pub retry_delay: RetryDelay,
    /// A message is retried if it is not acknowledged within this time.
    pub message_timeout: std::time::Duration,
    /// The maximum number of concurrent consumers; 0 means no limit.
    pub max_consumers: u32,
    /// Only deliver events of streams with one of these prefixes. Rejected unless the source is `$all`.
    pub stream_prefixes: Vec<String>,
}

/// The state and the settings of a group.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupInfo {
    /// All that the official protocol reports.
    pub info: SubscriptionInfo,
    /// `None` if the server does not have this setting, as KurrentDB does not.
    pub retry_delay: Option<RetryDelay>,
}

impl Client {
    /// Operations on consumer groups.
    pub fn groups(&self) -> Groups {
        Groups {
            client: self.clone(),
        }
    }
}

impl Default for NewGroup {
    fn default() -> Self {
        NewGroup {
            from: Cursor::Start,
            strategy: "RoundRobin".to_owned(),
            resolve_links: false,
            max_retries: 10,
            retry_delay: RetryDelay::RECOMMENDED,
            message_timeout: std::time::Duration::from_secs(30),
            max_consumers: 0,
            stream_prefixes: Vec::new(),
        }
    }
}

impl Groups {
    /// Creates a group. Durable on return.
    ///
    /// # Errors
    /// The group already exists, or its settings are invalid.
    pub async fn create(&self, group: &Group, new: &NewGroup) -> Result<(), Error> {
        if group.source != ALL && !new.stream_prefixes.is_empty() {
            let why = "stream prefixes apply only to groups on $all";
            return Err(tonic::Status::invalid_argument(why).into());
        }
        let message = CreateReq {
            options: Some(definition(group, new)),
        };
        let retry_delay = Some(new.retry_delay);
        self.client
            .send(&message, Deadline::Default, |channel, request| async move {
                let request = with_retry_delay(request, retry_delay);
                service(channel).create(request).await
            })
            .await
            .map(|_| ())
    }

    /// The state of a group, as the official protocol reports it.
    ///
    /// # Errors
    /// The group does not exist.
    pub async fn info(&self, group: &Group) -> Result<SubscriptionInfo, Error> {
        Ok(self.describe(group).await?.info)
    }

    /// As [`Groups::info`], with the settings that Annals adds.
    ///
    /// # Errors
    /// The group does not exist.
    pub async fn describe(&self, group: &Group) -> Result<GroupInfo, Error> {
        use get_info_req::options::StreamOption;
        let stream_option = Some(match group.source.as_str() {
            ALL => StreamOption::All(Empty {}),
            stream => StreamOption::StreamIdentifier(identifier(stream)),
        });
        let options = get_info_req::Options {
            stream_option,
            group_name: group.name.clone(),
        };
        let message = GetInfoReq {
            options: Some(options),
        };
        let (info, retry_delay) = self
            .client
            .send(&message, Deadline::Default, |channel, request| async move {
                let response = service(channel).get_info(request).await?;
                let retry_delay = retry_delay(response.metadata());
                Ok(response.map(|reply| (reply.subscription_info, retry_delay)))
            })
            .await?;
        let info = info.ok_or(Error::Protocol("the group info is missing"))?;
        Ok(GroupInfo { info, retry_delay })
    }

    /// All groups, or those of one source.
    ///
    /// # Errors
    /// The source has no groups.
    pub async fn list(&self, source: Option<&str>) -> Result<Vec<SubscriptionInfo>, Error> {
        use list_req::options::ListOption;
        use list_req::stream_option::StreamOption;
        let list_option = Some(match source {
            None => ListOption::ListAllSubscriptions(Empty {}),
            Some(ALL) => ListOption::ListForStream(list_req::StreamOption {
                stream_option: Some(StreamOption::All(Empty {})),
            }),
            Some(stream) => ListOption::ListForStream(list_req::StreamOption {
                stream_option: Some(StreamOption::Stream(identifier(stream))),
            }),
        });
        let message = ListReq {
            options: Some(list_req::Options { list_option }),
        };
        let reply = rpc!(self.client, service.list(&message)).await?;
        Ok(reply.subscriptions)
    }

    /// Removes a group with its checkpoint and its parked messages.
    ///
    /// # Errors
    /// The group does not exist.
    pub async fn delete(&self, group: &Group) -> Result<(), Error> {
        use delete_req::options::StreamOption;
        let stream_option = Some(match group.source.as_str() {
            ALL => StreamOption::All(Empty {}),
            stream => StreamOption::StreamIdentifier(identifier(stream)),
        });
        let message = DeleteReq {
            options: Some(delete_req::Options {
                stream_option,
                group_name: group.name.clone(),
            }),
        };
        rpc!(self.client, service.delete(&message))
            .await
            .map(|_| ())
    }

    /// Replays parked (dead-lettered) messages: those before a revision of the parked stream, or
    /// all of them.
    ///
    /// # Errors
    /// The group does not exist, or a replay is already in progress.
    pub async fn replay(&self, group: &Group, before: Option<u64>) -> Result<(), Error> {
        use replay_parked_req::options::{StopAtOption, StreamOption};
        let options = replay_parked_req::Options {
            group_name: group.name.clone(),
            stream_option: Some(match group.source.as_str() {
                ALL => StreamOption::All(Empty {}),
                stream => StreamOption::StreamIdentifier(identifier(stream)),
            }),
            stop_at_option: Some(match before {
                Some(before) => StopAtOption::StopAt(i64::try_from(before).unwrap_or(i64::MAX)),
                None => StopAtOption::NoLimit(Empty {}),
            }),
        };
        let message = ReplayParkedReq {
            options: Some(options),
        };
        rpc!(self.client, service.replay_parked(&message))
            .await
            .map(|_| ())
    }

    /// Drops parked messages, and returns their number if the server reports it, as Annals does.
    /// `before` has the same meaning as in [`Groups::replay`].
    ///
    /// # Errors
    /// As [`Groups::replay`].
    pub async fn drop_parked(
        &self,
        group: &Group,
        before: Option<u64>,
    ) -> Result<Option<u64>, Error> {
        use truncate_parked_req::options::{StopAtOption, StreamOption};
        let options = truncate_parked_req::Options {
            group_name: group.name.clone(),
            stream_option: Some(match group.source.as_str() {
                ALL => StreamOption::All(Empty {}),
                stream => StreamOption::StreamIdentifier(identifier(stream)),
            }),
            stop_at_option: Some(match before {
                Some(before) => StopAtOption::StopAt(i64::try_from(before).unwrap_or(i64::MAX)),
                None => StopAtOption::NoLimit(Empty {}),
            }),
        };
        let message = TruncateParkedReq {
            options: Some(options),
        };
        self.client
            .send(&message, Deadline::Default, |channel, request| async move {
                let response = service(channel).truncate_parked(request).await;
                response.map(|response| tonic::Response::new(dropped(response.metadata())))
            })
            .await
    }
}

impl Group {
    /// Returns the name of the stream with its parked messages, which are links with the reason in
    /// their metadata.
    pub fn parked(&self) -> String {
        group_streams::parked(&self.source, &self.name)
    }
}

fn retry_delay(headers: &MetadataMap) -> Option<RetryDelay> {
    let header = headers.get(annals_proto::RETRY_DELAY)?;
    header.to_str().ok()?.parse().ok()
}

fn with_retry_delay<T>(mut request: Request<T>, retry_delay: Option<RetryDelay>) -> Request<T> {
    if let Some(retry_delay) = retry_delay {
        let value = retry_delay.to_string().parse().expect("a delay is ASCII");
        request
            .metadata_mut()
            .insert(annals_proto::RETRY_DELAY, value);
    }
    request
}

fn dropped(headers: &MetadataMap) -> Option<u64> {
    let header = headers.get(annals_proto::DROPPED)?;
    header.to_str().ok()?.parse().ok()
}

fn definition(group: &Group, new: &NewGroup) -> create_req::Options {
    use create_req::all_options::{AllOption, FilterOption};
    use create_req::options::StreamOption;
    use create_req::settings::{CheckpointAfter, MessageTimeout};
    use create_req::stream_options::RevisionOption;
    let narrow = |number: u32| i32::try_from(number).unwrap_or(i32::MAX);
    let settings = create_req::Settings {
        resolve_links: new.resolve_links,
        max_retry_count: narrow(new.max_retries),
        min_checkpoint_count: 10,
        max_checkpoint_count: 1_000,
        max_subscriber_count: narrow(new.max_consumers),
        live_buffer_size: 500,
        read_batch_size: 200,
        history_buffer_size: 500,
        message_timeout: Some(MessageTimeout::MessageTimeoutMs(
            i32::try_from(new.message_timeout.as_millis()).unwrap_or(i32::MAX),
        )),
        checkpoint_after: Some(CheckpointAfter::CheckpointAfterMs(2_000)),
        consumer_strategy: new.strategy.clone(),
        ..create_req::Settings::default()
    };
    let stream_option = if group.source == ALL {
        let all_option = match new.from {
            Cursor::Start => AllOption::Start(Empty {}),
            Cursor::End => AllOption::End(Empty {}),
            Cursor::At(at) => AllOption::Position(create_req::Position {
                commit_position: at,
                prepare_position: at,
            }),
        };
        let filter_option = if new.stream_prefixes.is_empty() {
            FilterOption::NoFilter(Empty {})
        } else {
            let expression = create_req::all_options::filter_options::Expression {
                regex: String::new(),
                prefix: new.stream_prefixes.clone(),
            };
            FilterOption::Filter(create_req::all_options::FilterOptions {
                filter: Some(
                    create_req::all_options::filter_options::Filter::StreamIdentifier(expression),
                ),
                window: Some(create_req::all_options::filter_options::Window::Count(
                    Empty {},
                )),
                checkpoint_interval_multiplier: 1,
            })
        };
        StreamOption::All(create_req::AllOptions {
            all_option: Some(all_option),
            filter_option: Some(filter_option),
        })
    } else {
        let revision_option = match new.from {
            Cursor::Start => RevisionOption::Start(Empty {}),
            Cursor::End => RevisionOption::End(Empty {}),
            Cursor::At(revision) => RevisionOption::Revision(revision),
        };
        StreamOption::Stream(create_req::StreamOptions {
            stream_identifier: Some(identifier(&group.source)),
            revision_option: Some(revision_option),
        })
    };
    create_req::Options {
        stream_option: Some(stream_option),
        stream_identifier: None,
        group_name: group.name.clone(),
        settings: Some(settings),
    }
}

fn service(channel: Channel) -> PersistentSubscriptionsClient<Channel> {
    PersistentSubscriptionsClient::new(channel)
}
