//! Changing the settings of a group.

use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::persistent_subscriptions::update_req::all_options::AllOption;
use annals_proto::event_store::client::persistent_subscriptions::update_req::options::StreamOption;
use annals_proto::event_store::client::persistent_subscriptions::update_req::settings::{
    CheckpointAfter, MessageTimeout,
};
use annals_proto::event_store::client::persistent_subscriptions::update_req::stream_options::RevisionOption;
use annals_proto::event_store::client::persistent_subscriptions::{UpdateReq, update_req};
use tonic::Status;

use super::{ALL, GroupInfo, Groups, service, with_retry_delay};
use crate::Error;
use crate::client::{Deadline, identifier};

impl Groups {
    /// Updates a group to the settings in a modified result of [`Groups::describe`]. Its
    /// consumers are disconnected. In Annals, the group keeps its checkpoint and its filter.
    ///
    /// # Errors
    /// The group does not exist, or the settings are invalid. Only Annals accepts the strategy
    /// `PinnedByCorrelation`.
    pub async fn update(&self, wanted: &GroupInfo) -> Result<(), Error> {
        let info = &wanted.info;
        let name = &info.named_consumer_strategy;
        let strategy = match update_req::ConsumerStrategy::from_str_name(name) {
            Some(strategy) => i32::from(strategy),
            None if name == "PinnedByCorrelation" => annals_proto::PINNED_BY_CORRELATION,
            None => {
                let why = format!("a group cannot be updated to the strategy {name}");
                return Err(Status::invalid_argument(why).into());
            }
        };
        let settings = update_req::Settings {
            resolve_links: info.resolve_link_tos,
            extra_statistics: info.extra_statistics,
            max_retry_count: info.max_retry_count,
            min_checkpoint_count: info.min_check_point_count,
            max_checkpoint_count: info.max_check_point_count,
            max_subscriber_count: info.max_subscriber_count,
            live_buffer_size: info.live_buffer_size,
            read_batch_size: info.read_batch_size,
            history_buffer_size: info.buffer_size,
            named_consumer_strategy: strategy,
            message_timeout: Some(MessageTimeout::MessageTimeoutMs(
                info.message_timeout_milliseconds,
            )),
            checkpoint_after: Some(CheckpointAfter::CheckpointAfterMs(
                info.check_point_after_milliseconds,
            )),
            revision: 0,
        };
        // A revision, or C:1/P:1. The end is -1.
        let start: Option<u64> = info
            .start_from
            .rsplit(':')
            .next()
            .and_then(|number| number.parse().ok());
        let source = if info.event_source == ALL {
            let at = |at| {
                AllOption::Position(update_req::Position {
                    commit_position: at,
                    prepare_position: at,
                })
            };
            StreamOption::All(update_req::AllOptions {
                all_option: Some(start.map_or(AllOption::End(Empty {}), at)),
            })
        } else {
            StreamOption::Stream(update_req::StreamOptions {
                stream_identifier: Some(identifier(&info.event_source)),
                revision_option: Some(
                    start.map_or(RevisionOption::End(Empty {}), RevisionOption::Revision),
                ),
            })
        };
        let options = update_req::Options {
            stream_option: Some(source),
            stream_identifier: None,
            group_name: info.group_name.clone(),
            settings: Some(settings),
        };
        let message = UpdateReq {
            options: Some(options),
        };
        self.client
            .send(&message, Deadline::Default, |channel, request| async move {
                let request = with_retry_delay(request, wanted.retry_delay);
                service(channel).update(request).await
            })
            .await
            .map(|_| ())
    }
}
