//! `event_store.client.persistent_subscriptions.PersistentSubscriptions`: consumer
//! groups, as all six official clients call them.
//!
//! The leader serves them ([`annals_groups`]). Other nodes forward calls to it, so that a consumer
//! may connect anywhere. A consumer that requires the leader is redirected to it ([`relay`], [`relay_consumer`]).
//! Requests are parsed in [`parse`], events become messages in [`delivery`], and group statistics
//! are converted in [`info`].

mod delivery;
mod info;
mod parse;
mod relay;
mod relay_consumer;
mod relay_loss;

use std::sync::Arc;

use annals_server_common::grpc::requests::{self, Requests};
use annals_server_common::consistency::{Stamp, reject_v1};
use annals_server_common::records::frames::ANSWER_BYTES_MAX;
use annals_server_common::limits::Seat;
use annals_server_common::status;
use annals_server_common::identity::ClientIdentity;
use annals_server_common::grpc::{self, MESSAGE_BYTES_MAX, MessageCharge, ReplacesBody, responses};
use annals_core::group::{GroupName, NackAction, RetryDelay};
use annals_core::{Permission, StreamName};
use annals_groups::{Handle, Info, Leading, Who};
use annals_log::audit::Decision;
use annals_log::{Caller, Failure};
use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::persistent_subscriptions::persistent_subscriptions_server::{
    PersistentSubscriptions, PersistentSubscriptionsServer,
};
use annals_proto::event_store::client::persistent_subscriptions::read_req::nack::Action;
use annals_proto::event_store::client::persistent_subscriptions::{
    CreateReq, CreateResp, DeleteReq, DeleteResp, GetInfoReq, GetInfoResp, ListReq, ListResp, ReadReq, ReadResp,
    ReplayParkedReq, ReplayParkedResp, SubscriptionInfo, TruncateParkedReq, TruncateParkedResp, UpdateReq, UpdateResp,
    read_req,
};
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use http::Extensions;
use tonic::metadata::MetadataMap;
use tonic::{Request, Response, Status, Streaming};

use self::delivery::{DeliveryPermissions, delivered};
use self::relay::{Owner, Relay};
use crate::context::Context;

/// The service.
pub(crate) fn service(
    context: Arc<Context>,
) -> ReplacesBody<PersistentSubscriptionsServer<Service>> {
    let service = PersistentSubscriptionsServer::new(Service::new(context))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(ANSWER_BYTES_MAX);
    ReplacesBody(service)
}

pub(crate) struct Service {
    context: Arc<Context>,
    relay: Relay,
}

impl Service {
    pub(crate) fn new(context: Arc<Context>) -> Self {
        Service {
            context,
            relay: Relay::default(),
        }
    }

    async fn place(
        &self,
        headers: &MetadataMap,
        extensions: &Extensions,
        consumes: bool,
    ) -> Result<(Owner, Caller), Status> {
        relay::place(&self.context, &self.relay, headers, extensions, consumes)
            .await
            .map_err(|failure| self.reject(&failure))
    }

    /// Records an administrative operation in the audit stream.
    async fn audit_operation(&self, caller: &Caller, operation: &str, name: &GroupName) {
        self.context
            .log
            .audit_action(caller, operation, &name.to_string(), Decision::Allowed)
            .await;
    }

    fn reject(&self, failure: &Failure) -> Status {
        reject_v1(&self.context, failure)
    }

    fn permit_manager(
        &self,
        caller: &Caller,
        operation: &'static str,
        name: &GroupName,
    ) -> Result<(), Failure> {
        annals_groups::permit_manager(&self.context.log, caller, operation, name)
    }

    /// True if a caller may manage a group, as an operator or by a rule. Nothing is audited.
    fn is_manager(&self, caller: &Caller, name: &GroupName) -> Result<bool, Failure> {
        let log = &self.context.log;
        let principal = log.principal(caller)?;
        let source = StreamName::new(name.source.clone())?;
        Ok(annals_groups::manager_verdict(log.store(), &principal, &source)?.is_allowed)
    }

    /// Checks that a caller may see a group: as one of its managers or of its consumers.
    fn permit_statistics(&self, caller: &Caller, name: &GroupName) -> Result<(), Failure> {
        if self.is_manager(caller, name)? {
            return Ok(());
        }
        annals_groups::permit_consumer(&self.context.log, caller, name)
    }

    /// As [`Service::permit_statistics`], for leaving groups out of a list. Nothing is audited.
    fn may_see_statistics(&self, caller: &Caller, name: &GroupName) -> Result<bool, Failure> {
        Ok(self.is_manager(caller, name)?
            || annals_groups::may_consume(&self.context.log, caller, name)?)
    }

    /// Returns the statistics of a group. Only operators see the names of other accounts and of
    /// their connections.
    fn statistics(&self, caller: &Caller, info: &Info) -> Result<SubscriptionInfo, Failure> {
        let mut statistics = info::to_proto(info);
        if !self.context.log.is_operator(caller)? {
            for connection in &mut statistics.connections {
                if connection.username != caller.name() {
                    connection.username = "<hidden>".to_owned();
                    connection.connection_name = "<hidden>".to_owned();
                }
            }
        }
        Ok(statistics)
    }

    /// Returns a consumer's subscription permit. Calls forwarded by a node count only for this node as
    /// a whole, because that node has counted the caller. With TLS, only a certificate proves that a
    /// caller is a node.
    fn seat(
        &self,
        request: &Request<Streaming<ReadReq>>,
        caller: &Caller,
    ) -> Result<Seat, Failure> {
        let may_be_node = match request.extensions().get::<ClientIdentity>() {
            Some(identity) => matches!(identity, ClientIdentity::Node { .. }),
            None => !self.context.config.has_tls(),
        };
        let is_relayed = may_be_node && request.metadata().contains_key(relay::RELAYED);
        if is_relayed {
            return self.context.seat(None);
        }
        let quota = self.context.quota(caller, request.extensions());
        self.context.seat(quota.as_ref())
    }

    async fn consume(
        &self,
        leading: &Leading,
        caller: Caller,
        headers: &MetadataMap,
        mut requests: Requests<ReadReq>,
        seat: Seat,
        charge: MessageCharge,
    ) -> Result<BoxStream<'static, Result<ReadResp, Status>>, Failure> {
        let first = requests
            .message()
            .await
            .map_err(|status| status::received(&status))?;
        let Some(read_req::Content::Options(options)) = first.and_then(|request| request.content)
        else {
            return Err(Failure::invalid(
                "options",
                "the first message must contain the options",
            ));
        };
        let (name, slots, ids) = parse::read(options)?;
        let source = StreamName::new(name.source.clone())?;
        annals_groups::permit_consumer(&self.context.log, &caller, &name)?;
        let group = leading.group(&name)?;
        let (consumer, deliveries) = group
            .join(slots, who(&caller, headers), caller.clone())
            .await?;
        let acks = serve_acks(
            self.context.clone(),
            group.clone(),
            consumer,
            requests,
            relay::relayed_by(headers),
        );
        let ended = reject_v1(&self.context, &Failure::NotReady);
        let permissions = DeliveryPermissions {
            context: self.context.clone(),
            caller,
            name: name.clone(),
            source,
            group,
            consumer,
        };
        let messages = delivered(
            deliveries,
            permissions,
            ids,
            ended,
            tokio::spawn(acks),
            seat,
            charge,
        );
        Ok(stream::iter([Ok(delivery::confirmation(&name))])
            .chain(messages)
            .boxed())
    }
}

/// Receives a consumer's acknowledgements. A consumer that is connected through the node `relay`
/// leaves its group when that node becomes unreachable, so that its messages go to the remaining
/// consumers.
async fn serve_acks(
    context: Arc<Context>,
    group: Handle,
    consumer: u64,
    requests: Requests<ReadReq>,
    relay: Option<u64>,
) {
    let acks = answer(group.clone(), consumer, requests);
    let Some(relay) = relay else {
        return acks.await;
    };
    let serving = async {
        acks.await;
        // A consumer that has closed its side of the call still receives messages.
        std::future::pending().await
    };
    tokio::select! {
        () = serving => {}
        () = relay::relay_lost(&context, relay) => group.leave(consumer).await,
    }
}

/// Passes a consumer's acks and nacks to the group. Official clients close their side of the call
/// just before they cancel it, and are served until they cancel.
async fn answer(group: Handle, consumer: u64, mut requests: Requests<ReadReq>) {
    loop {
        let request = match requests.message().await {
            Ok(Some(request)) => request,
            Ok(None) => return,
            Err(_) => break,
        };
        match request.content {
            Some(read_req::Content::Ack(ack)) => {
                group.answer(consumer, &parse::ids(&ack.ids), None).await;
            }
            Some(read_req::Content::Nack(nack)) => {
                let action = match Action::try_from(nack.action) {
                    Ok(Action::Park) => NackAction::Park,
                    Ok(Action::Skip) => NackAction::Skip,
                    Ok(Action::Stop) => NackAction::Stop,
                    Ok(Action::Retry | Action::Unknown) | Err(_) => NackAction::Retry,
                };
                group
                    .answer(
                        consumer,
                        &parse::ids(&nack.ids),
                        Some((action, &nack.reason)),
                    )
                    .await;
            }
            Some(read_req::Content::Options(_)) | None => {}
        }
    }
    group.leave(consumer).await;
}

fn who(caller: &Caller, headers: &MetadataMap) -> Who {
    let text = |name| {
        headers
            .get(name)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default()
            .to_owned()
    };
    Who {
        user: caller.name().to_owned(),
        connection: text("connection-name"),
    }
}

/// Entry point for the fuzz targets: every call. The first byte chooses which.
#[cfg(feature = "fuzzing")]
pub fn fuzzed(bytes: &[u8]) -> String {
    use annals_server_common::fuzzing::{describe, message};
    let Some((kind, bytes)) = bytes.split_first() else {
        return "nothing".to_owned();
    };
    let outcome = match kind % 8 {
        0 => message(bytes).map(|request| describe(parse::create(request))),
        1 => message(bytes).map(|request| describe(parse::update(request))),
        2 => message(bytes).map(|request| describe(parse::delete(request))),
        3 => message(bytes).map(|request| describe(parse::get_info(request))),
        4 => message(bytes).map(|request| describe(parse::replay(request))),
        5 => message(bytes).map(|request| describe(parse::truncate(request))),
        6 => message(bytes).map(|request| describe(parse::list(request))),
        _ => message::<ReadReq>(bytes).map(|request| match request.content {
            Some(read_req::Content::Options(options)) => describe(parse::read(options)),
            Some(read_req::Content::Ack(ack)) => {
                format!("{} ids", parse::ids(&ack.ids).len().min(3))
            }
            Some(read_req::Content::Nack(nack)) => {
                format!("{} ids", parse::ids(&nack.ids).len().min(3))
            }
            None => "nothing".to_owned(),
        }),
    };
    outcome.unwrap_or_else(|| "no message".to_owned())
}

/// Handles a call here, or forwards it to the leader. The handler must check the caller's
/// permissions.
macro_rules! on_leader {
    ($service:ident, $request:ident, $method:ident, $leading:ident, $caller:ident => $here:expr) => {{
        let (owner, $caller) = $service
            .place($request.metadata(), $request.extensions(), false)
            .await?;
        match owner {
            Owner::Remote(remote) => {
                let request = relay::request(&$service.context, $request);
                relay::response(
                    &$service.context,
                    remote.leader,
                    remote.client().$method(request),
                )
                .await
            }
            Owner::Local($leading) => {
                let result: Result<_, Failure> = async { $here }.await;
                result
                    .map(Response::new)
                    .map_err(|failure| $service.reject(&failure))
            }
        }
    }};
}

#[tonic::async_trait]
impl PersistentSubscriptions for Service {
    /// The messages are sent as bytes ([`grpc::set_body`]).
    type ReadStream = stream::Empty<Result<ReadResp, Status>>;

    async fn create(&self, request: Request<CreateReq>) -> Result<Response<CreateResp>, Status> {
        on_leader!(self, request, create, leading, caller => {
            let retry_delay = parse::retry_delay(request.metadata())?;
            let requested = parse::create(request.into_inner())?;
            self.permit_manager(&caller, "subscriptions:create", &requested.name)?;
            let mut definition = requested.resolve(&self.context, &caller).await?;
            definition.settings.retry_delay = retry_delay.unwrap_or(self.context.config.group_retry_delay);
            let name = definition.name.clone();
            leading.create(&caller, definition).await?;
            self.audit_operation(&caller, "subscriptions:create", &name).await;
            Ok(CreateResp {})
        })
    }

    async fn update(&self, request: Request<UpdateReq>) -> Result<Response<UpdateResp>, Status> {
        on_leader!(self, request, update, leading, caller => {
            let retry_delay = parse::retry_delay(request.metadata())?;
            let requested = parse::update(request.into_inner())?;
            self.permit_manager(&caller, "subscriptions:update", &requested.name)?;
            // "No such group" is reported before errors in the new start.
            leading.group(&requested.name)?;
            let definition = requested.resolve(&self.context, &caller).await?;
            let name = definition.name.clone();
            leading.update(&caller, &name, |before| before.updated(definition, retry_delay)).await?;
            self.audit_operation(&caller, "subscriptions:update", &name).await;
            Ok(UpdateResp {})
        })
    }

    async fn delete(&self, request: Request<DeleteReq>) -> Result<Response<DeleteResp>, Status> {
        on_leader!(self, request, delete, leading, caller => {
            let name = parse::delete(request.into_inner())?;
            self.permit_manager(&caller, "subscriptions:delete", &name)?;
            leading.delete(&caller, &name).await?;
            self.audit_operation(&caller, "subscriptions:delete", &name).await;
            Ok(DeleteResp {})
        })
    }

    async fn read(
        &self,
        mut request: Request<Streaming<ReadReq>>,
    ) -> Result<Response<Self::ReadStream>, Status> {
        let (owner, caller) = self
            .place(request.metadata(), request.extensions(), true)
            .await?;
        let seat = self
            .seat(&request, &caller)
            .and_then(|seat| self.context.consumer_seat(seat, &caller))
            .map_err(|failure| self.reject(&failure))?;
        let mut response = match owner {
            Owner::Local(leading) => {
                let requests = Requests::take(&mut request, MESSAGE_BYTES_MAX);
                let headers = request.metadata();
                let charge = MessageCharge::default();
                let messages = self
                    .consume(&leading, caller, headers, requests, seat, charge.clone())
                    .await
                    .map_err(|failure| self.reject(&failure))?;
                // The stamp names the node that serves the consumer, also through other nodes.
                let stamp = Stamp::now(&self.context).serving(leading.term());
                let mut response = stamp.answer(responses::body(responses::encode(messages)));
                response.extensions_mut().insert(charge);
                response
            }
            Owner::Remote(remote) => {
                let body = requests::take_body(&mut request);
                relay_consumer::open(&self.context, *remote, request.map(|_| body), seat).await?
            }
        };
        let body = std::mem::take(response.get_mut());
        grpc::set_body(&mut response, body);
        Ok(response.map(|_| stream::empty()))
    }

    async fn get_info(
        &self,
        request: Request<GetInfoReq>,
    ) -> Result<Response<GetInfoResp>, Status> {
        let mut retry_delay: Option<RetryDelay> = None;
        let mut response = on_leader!(self, request, get_info, leading, caller => {
            let name = parse::get_info(request.into_inner())?;
            self.permit_statistics(&caller, &name)?;
            let info = leading.info(&name).await?;
            retry_delay = Some(info.definition.settings.retry_delay);
            Ok(GetInfoResp { subscription_info: Some(self.statistics(&caller, &info)?) })
        })?;

        // A relayed response already has the header.
        if let Some(retry_delay) = retry_delay {
            let value = retry_delay.to_string().parse().expect("a delay is ASCII");
            response
                .metadata_mut()
                .insert(annals_proto::RETRY_DELAY, value);
        }
        Ok(response)
    }

    async fn replay_parked(
        &self,
        request: Request<ReplayParkedReq>,
    ) -> Result<Response<ReplayParkedResp>, Status> {
        on_leader!(self, request, replay_parked, leading, caller => {
            let (name, before) = parse::replay(request.into_inner())?;
            self.permit_manager(&caller, "subscriptions:replayParked", &name)?;
            leading.group(&name)?.replay(before).await?;
            self.audit_operation(&caller, "subscriptions:replayParked", &name).await;
            Ok(ReplayParkedResp {})
        })
    }

    async fn truncate_parked(
        &self,
        request: Request<TruncateParkedReq>,
    ) -> Result<Response<TruncateParkedResp>, Status> {
        let mut dropped: Option<u64> = None;
        let mut response = on_leader!(self, request, truncate_parked, leading, caller => {
            let (name, before) = parse::truncate(request.into_inner())?;
            self.permit_manager(&caller, "subscriptions:truncateParked", &name)?;
            dropped = Some(leading.group(&name)?.truncate(before).await?);
            self.audit_operation(&caller, "subscriptions:truncateParked", &name).await;
            Ok(TruncateParkedResp {})
        })?;

        // A relayed response already has the header.
        if let Some(dropped) = dropped {
            response
                .metadata_mut()
                .insert(annals_proto::DROPPED, dropped.into());
        }
        Ok(response)
    }

    async fn list(&self, request: Request<ListReq>) -> Result<Response<ListResp>, Status> {
        on_leader!(self, request, list, leading, caller => {
            let source = parse::list(request.into_inner())?;
            self.context.log.permit_known(&caller, "subscriptions:statistics")?;
            if let Some(source) = &source && !self.context.log.is_operator(&caller)? {
                self.context.log.permit(&caller, Permission::Read, &StreamName::new(source.clone())?)?;
            }
            let mut subscriptions = Vec::new();
            let mut has_hidden_groups = false;
            for (name, _) in leading.all() {
                let is_requested = source.as_ref().is_none_or(|source| *source == name.source);
                if !is_requested {
                    continue;
                }
                if !self.may_see_statistics(&caller, &name)? {
                    has_hidden_groups = true;
                    continue;
                }
                match leading.info(&name).await {
                    Ok(info) => subscriptions.push(self.statistics(&caller, &info)?),
                    // It was deleted meanwhile.
                    Err(Failure::GroupNotFound(_)) => {}
                    Err(failure) => return Err(failure),
                }
            }
            if subscriptions.is_empty() && let Some(source) = source {
                // Clients show "not found" as an empty list, which would mislead a caller who sees no
                // groups of this source. The empty name has no list of consumers, so the denial does
                // not depend on which groups exist.
                let any_group = GroupName { source, group: String::new() };
                self.permit_statistics(&caller, &any_group)?;
                // The caller may consume from this source, and so may learn that it has groups, but not
                // their names. Their own lists exclude it, so only a manager would see them.
                if has_hidden_groups {
                    self.permit_manager(&caller, "subscriptions:statistics", &any_group)?;
                }
                return Err(Failure::GroupNotFound(any_group));
            }
            Ok(ListResp { subscriptions })
        })
    }

    async fn restart_subsystem(&self, request: Request<Empty>) -> Result<Response<Empty>, Status> {
        on_leader!(self, request, restart_subsystem, leading, caller => {
            self.context.log.permit_operator(&caller, "subscriptions:restart")?;
            leading.restart().await?;
            self.context.log.audit_operation(&caller, "subscriptions:restart", "").await;
            Ok(Empty {})
        })
    }
}
