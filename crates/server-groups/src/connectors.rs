//! `annals.v1.Connectors`: the definitions, the state and the parked events of connectors.
//!
//! The rules are in [`annals_connectors`]. A change requires an administrator. The other calls need the permissions on
//! the connector's streams, which workers have.

mod owners;

use std::sync::Arc;

use annals_connectors::{Connectors, Entries};
use annals_core::Position;
use annals_core::system_streams::connectors::{ConnectorEntry, ConnectorInfo, ParkedEvents};
use annals_log::Failure;
use annals_proto::annals::v1;
use annals_proto::annals::v1::change_connector_request::Change;
use annals_proto::annals::v1::connectors_server::{self, ConnectorsServer};
use annals_server_common::consistency::reject_v1;
use annals_server_common::records::span;
use tonic::{Request, Response, Status};

use self::owners::Owners;
use super::persistent_subscriptions;
use crate::context::Context;

/// The maximum size of a request, in bytes. Workers accept definitions of up to 32 KiB.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// The service.
pub(crate) fn service(context: Arc<Context>) -> ConnectorsServer<Service> {
    let groups = persistent_subscriptions::Service::new(context.clone());
    ConnectorsServer::new(Service { context, groups }).max_decoding_message_size(REQUEST_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
    groups: persistent_subscriptions::Service,
}

/// The reason why a call has failed.
enum CallError {
    Failure(Failure),
    /// The service of consumer groups has returned this.
    Group(Box<Status>),
}

impl From<Failure> for CallError {
    fn from(failure: Failure) -> Self {
        CallError::Failure(failure)
    }
}

impl From<Status> for CallError {
    fn from(status: Status) -> Self {
        CallError::Group(Box::new(status))
    }
}

impl Service {
    /// Splits a request into its message, and the groups with its credentials.
    fn split<T>(&self, request: Request<T>) -> (T, Owners<'_>) {
        let (headers, extensions, message) = request.into_parts();
        let owners = Owners {
            groups: &self.groups,
            headers,
            extensions,
        };
        (message, owners)
    }

    /// Checks that the log has the position after which a connector is to start.
    async fn check_start(&self, after: u64) -> Result<(), Failure> {
        let checkpoint = Position::new(after);
        let tail = span::tail_covering(&self.context, checkpoint).await?;
        span::check_checkpoint(checkpoint, tail)
    }

    async fn list_connectors(
        &self,
        request: Request<v1::ListConnectorsRequest>,
    ) -> Result<v1::ListConnectorsReply, CallError> {
        let caller = self.context.authorize(&request).await?.caller;
        let (request, owners) = self.split(request);
        let connectors = Connectors::open(&self.context.log, &caller).await?;
        let as_of = self.context.log.store().tail().get();

        let entries = match request.name {
            Some(name) => {
                let entry = connectors.entry(&name).await?;
                Entries::from([(name, entry)])
            }
            None => connectors.entries().await?,
        };
        let mut listed = Vec::with_capacity(entries.len());
        for (name, entry) in entries {
            let has_owner = owners.has_owner(&name).await?;
            let info = connectors.describe(name, entry, has_owner).await?;
            listed.push(info_to_proto(info));
        }
        Ok(v1::ListConnectorsReply {
            connectors: listed,
            as_of,
        })
    }

    async fn change_connector(
        &self,
        request: Request<v1::ChangeConnectorRequest>,
    ) -> Result<v1::ChangeConnectorReply, CallError> {
        let caller = self.context.authorize(&request).await?.caller;
        let (request, owners) = self.split(request);
        let name = request.name.as_str();
        let Some(change) = request.change else {
            return Err(Failure::invalid("change", "the change is missing").into());
        };

        let connectors = Connectors::open(&self.context.log, &caller).await?;
        match change {
            Change::Apply(apply) => {
                self.check_start(apply.after).await?;
                let new = ConnectorEntry {
                    definition: apply.definition,
                    kind: apply.kind,
                    is_source: apply.is_source,
                    after: apply.after,
                    ..ConnectorEntry::default()
                };
                // The ACLs and the group have no effect without the definition, so a later failure is a rejection.
                connectors.prepare(name).await?;
                owners.create_group(name).await?;
                connectors.apply(name, &new).await?;
            }
            Change::Delete(_) => {
                // Without the group, no worker can claim the connector after its final report.
                connectors.remove(name).await?;
                let deleted = owners.delete_group(name).await;
                deleted.map_err(|status| Failure::unfinished(status.message()))?;
                connectors.report_deletion(name).await?;
            }
            Change::Paused(paused) => connectors.set_paused(name, paused).await?,
            Change::Reset(reset) => {
                self.check_start(reset.after).await?;
                connectors.reset(name, reset.after, reset.truncate).await?;
            }
            Change::ReplayBefore(before) => connectors.replay(name, before).await?,
            Change::ReplayEvent(origin) => connectors.replay_event(name, &origin).await?,
            Change::SkipEvent(origin) => connectors.skip_event(name, &origin).await?,
        }
        Ok(v1::ChangeConnectorReply {})
    }

    /// Converts the result of a handler into its response.
    async fn respond<T>(
        &self,
        handler: impl Future<Output = Result<T, CallError>>,
    ) -> Result<Response<T>, Status> {
        match handler.await {
            Ok(reply) => Ok(Response::new(reply)),
            Err(CallError::Failure(failure)) => Err(reject_v1(&self.context, &failure)),
            Err(CallError::Group(status)) => Err(*status),
        }
    }
}

#[tonic::async_trait]
impl connectors_server::Connectors for Service {
    async fn list(
        &self,
        request: Request<v1::ListConnectorsRequest>,
    ) -> Result<Response<v1::ListConnectorsReply>, Status> {
        self.respond(self.list_connectors(request)).await
    }

    async fn change(
        &self,
        request: Request<v1::ChangeConnectorRequest>,
    ) -> Result<Response<v1::ChangeConnectorReply>, Status> {
        self.respond(self.change_connector(request)).await
    }

    async fn get_parked(
        &self,
        request: Request<v1::GetConnectorParkedRequest>,
    ) -> Result<Response<v1::ConnectorParked>, Status> {
        self.respond(async {
            let caller = self.context.authorize(&request).await?.caller;
            let connectors = Connectors::open(&self.context.log, &caller).await?;
            let parked = connectors.parked(&request.get_ref().name).await?;
            Ok(parked_to_proto(parked))
        })
        .await
    }

    async fn drop_parked(
        &self,
        request: Request<v1::DropConnectorParkedRequest>,
    ) -> Result<Response<v1::ConnectorParked>, Status> {
        self.respond(async {
            let caller = self.context.authorize(&request).await?.caller;
            let request = request.get_ref();
            let connectors = Connectors::open(&self.context.log, &caller).await?;
            let left = connectors
                .drop_parked(&request.name, request.before, request.revision)
                .await?;
            Ok(parked_to_proto(left))
        })
        .await
    }
}

fn info_to_proto(info: ConnectorInfo) -> v1::ConnectorStatus {
    v1::ConnectorStatus {
        name: info.name,
        entry: serde_json::to_string(&info.entry).expect("an entry is JSON"),
        report: serde_json::to_string(&info.report).expect("a report is JSON"),
        lag_events: info.lag_events,
        lag_ms: u64::try_from(info.lag.as_millis()).unwrap_or(u64::MAX),
        parked: Some(parked_to_proto(info.parked)),
    }
}

fn parked_to_proto(parked: ParkedEvents) -> v1::ConnectorParked {
    v1::ConnectorParked {
        start: parked.revisions.start,
        end: parked.revisions.end,
        removed: parked.removed.into_iter().collect(),
        redacted: parked.redacted.into_iter().collect(),
    }
}
