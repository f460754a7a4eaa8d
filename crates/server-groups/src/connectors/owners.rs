//! The consumer groups that elect the owners of connectors.
//!
//! Only the leader serves groups. So these are calls of their service, with the credentials of the original request.
//! That service checks the caller's permissions, audits changes, and forwards the call if necessary.

use annals_core::system_streams::names::CONNECTOR_OWNERS;
use annals_proto::event_store::client::persistent_subscriptions::persistent_subscriptions_server::PersistentSubscriptions as _;
use annals_proto::event_store::client::persistent_subscriptions::{
    CreateReq, DeleteReq, GetInfoReq, create_req, delete_req, get_info_req,
};
use annals_proto::event_store::client::{Empty, StreamIdentifier};
use http::Extensions;
use tonic::metadata::MetadataMap;
use tonic::{Code, Request, Status};

use crate::persistent_subscriptions;

/// The groups of all connectors, for the caller of one request.
pub(super) struct Owners<'a> {
    pub(super) groups: &'a persistent_subscriptions::Service,
    pub(super) headers: MetadataMap,
    pub(super) extensions: Extensions,
}

impl Owners<'_> {
    /// Creates the group of a connector, unless it exists. It admits one consumer.
    pub(super) async fn create_group(&self, connector: &str) -> Result<(), Status> {
        use create_req::settings::{CheckpointAfter, MessageTimeout};

        // The source has no events, so the other settings only have to be valid.
        let settings = create_req::Settings {
            max_subscriber_count: 1,
            max_retry_count: 10,
            min_checkpoint_count: 10,
            max_checkpoint_count: 1_000,
            live_buffer_size: 500,
            read_batch_size: 200,
            history_buffer_size: 500,
            message_timeout: Some(MessageTimeout::MessageTimeoutMs(30_000)),
            checkpoint_after: Some(CheckpointAfter::CheckpointAfterMs(2_000)),
            consumer_strategy: "RoundRobin".to_owned(),
            ..create_req::Settings::default()
        };
        let stream = create_req::StreamOptions {
            stream_identifier: Some(source()),
            revision_option: Some(create_req::stream_options::RevisionOption::Start(Empty {})),
        };
        let options = create_req::Options {
            stream_option: Some(create_req::options::StreamOption::Stream(stream)),
            group_name: connector.to_owned(),
            settings: Some(settings),
            ..create_req::Options::default()
        };
        let request = self.request(CreateReq {
            options: Some(options),
        });
        match self.groups.create(request).await {
            Err(status) if status.code() != Code::AlreadyExists => Err(status),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Deletes the group of a connector, if it exists. That disconnects the owner.
    pub(super) async fn delete_group(&self, connector: &str) -> Result<(), Status> {
        let options = delete_req::Options {
            stream_option: Some(delete_req::options::StreamOption::StreamIdentifier(source())),
            group_name: connector.to_owned(),
        };
        let request = self.request(DeleteReq {
            options: Some(options),
        });
        match self.groups.delete(request).await {
            Err(status) if status.code() != Code::NotFound => Err(status),
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Returns true if a worker owns a connector.
    pub(super) async fn has_owner(&self, connector: &str) -> Result<bool, Status> {
        let options = get_info_req::Options {
            stream_option: Some(get_info_req::options::StreamOption::StreamIdentifier(
                source(),
            )),
            group_name: connector.to_owned(),
        };
        let request = self.request(GetInfoReq {
            options: Some(options),
        });
        match self.groups.get_info(request).await {
            Ok(response) => {
                let info = response.into_inner().subscription_info;
                Ok(info.is_some_and(|info| !info.connections.is_empty()))
            }
            Err(status) if status.code() == Code::NotFound => Ok(false),
            Err(status) => Err(status),
        }
    }

    fn request<T>(&self, message: T) -> Request<T> {
        Request::from_parts(self.headers.clone(), self.extensions.clone(), message)
    }
}

fn source() -> StreamIdentifier {
    StreamIdentifier {
        stream_name: CONNECTOR_OWNERS.into(),
    }
}
