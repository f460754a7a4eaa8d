//! `annals.v1.Permissions`: explanations of permissions, and the permissions by prefix that are in force.
//!
//! # Invariants
//! - Both calls are linearizable.
//! - An explanation comes from the function that authorizes the operation itself.
//! - Only administrators learn anything about another user, including whether it exists.

use std::sync::Arc;
use std::time::{Instant, SystemTime};

use annals_access::external::Explained;
use annals_core::access::policies::{self, Privilege};
use annals_core::access::{Source, Verdict};
use annals_core::group::GroupName;
use annals_core::projection::{self, Name};
use annals_core::system_streams::names;
use annals_core::tag::Tag;
use annals_core::{Permission, Principal, Revision, StreamName, moment, snapshot};
use annals_log::{Failure, blocking, broken, is_closed_to_all};
use annals_proto::annals::v1;
use annals_proto::annals::v1::permissions_server::{Permissions, PermissionsServer};
use annals_server_common::consistency::reject_v1;
use annals_store::Store;
use tonic::{Request, Response, Status};

use crate::context::Context;
use annals_server_common::authentication::Authorized;

/// The maximum size of a request, in bytes. Only the groups of an external identity can be long.
const REQUEST_BYTES_MAX: usize = 64 * 1024;

/// The service.
pub(crate) fn service(context: Arc<Context>) -> PermissionsServer<Service> {
    PermissionsServer::new(Service { context }).max_decoding_message_size(REQUEST_BYTES_MAX)
}

pub(crate) struct Service {
    context: Arc<Context>,
}

/// The operation about which a request asks.
enum Question {
    Stream(StreamName, Permission),
    /// Write an event with the tag or the type whose index has this name.
    AddEntry(StreamName),
    Consume(GroupName),
    ManageGroups(StreamName),
    ManageProjection(Name),
    Erase(StreamName),
}

impl Service {
    async fn catch_up(&self) -> Result<(), Failure> {
        let deadline = Instant::now() + self.context.config.request_timeout();
        self.context.log.read_barrier(deadline).await?;
        Ok(())
    }

    async fn explain(
        &self,
        request: Request<v1::CheckPermissionRequest>,
    ) -> Result<v1::CheckPermissionReply, Failure> {
        let call = self.context.authorize(&request).await?;
        let request = request.into_inner();
        let question = Question::parse(&request)?;
        self.catch_up().await?;

        let own = self.context.log.principal(&call.caller)?;
        let principal = match self.subject(&call, own, &request)? {
            Explained::Principal(principal) => principal,
            Explained::CannotLogIn(why) => {
                return Ok(v1::CheckPermissionReply {
                    allowed: false,
                    explanation: format!("{} could not log in: {why}", request.user),
                    user: request.user,
                    groups: Vec::new(),
                    source: "login".to_owned(),
                });
            }
        };
        let store = self.context.log.store().clone();
        blocking(move || {
            let verdict = question.decide(&store, &principal)?;
            Ok(v1::CheckPermissionReply {
                allowed: verdict.is_allowed,
                user: principal.name.clone(),
                groups: principal.groups.clone(),
                source: verdict.source.kind().to_owned(),
                explanation: verdict.to_string(),
            })
        })
        .await
    }

    /// Returns the principal about which a request asks. `own` is the caller's.
    fn subject(
        &self,
        call: &Authorized,
        own: Arc<Principal>,
        request: &v1::CheckPermissionRequest,
    ) -> Result<Explained, Failure> {
        let is_about_caller = request.user.is_empty() || request.user == own.name;
        if is_about_caller && request.provider_groups.is_empty() {
            return Ok(Explained::Principal(own));
        }
        self.context
            .log
            .permit_admin(&call.caller, call.operation)?;
        self.context
            .access
            .principal_to_explain(&request.user, &request.provider_groups)
    }

    async fn policies(
        &self,
        request: Request<v1::GetPoliciesRequest>,
    ) -> Result<v1::GetPoliciesReply, Failure> {
        let log = &self.context.log;
        let caller = self.context.authorize(&request).await?.caller;
        self.catch_up().await?;
        log.permit(&caller, Permission::Read, &policies::stream())?;

        let store = log.store().clone();
        blocking(move || {
            // Read the head first. If a document is written meanwhile, the reply has its revision.
            let head = store
                .head(&policies::stream())
                .map_err(|error| broken(&error))?;
            let record = store.policies_record().map_err(|error| broken(&error))?;
            let revision = record.as_ref().map(|record| record.revision());
            Ok(v1::GetPoliciesReply {
                document: record
                    .map(|record| String::from_utf8_lossy(record.data_slice()).into_owned()),
                revision: revision.or(head.last).map(Revision::get),
            })
        })
        .await
    }
}

#[tonic::async_trait]
impl Permissions for Service {
    async fn check(
        &self,
        request: Request<v1::CheckPermissionRequest>,
    ) -> Result<Response<v1::CheckPermissionReply>, Status> {
        let reply = self.explain(request).await;
        reply
            .map(Response::new)
            .map_err(|failure| reject_v1(&self.context, &failure))
    }

    async fn get_policies(
        &self,
        request: Request<v1::GetPoliciesRequest>,
    ) -> Result<Response<v1::GetPoliciesReply>, Status> {
        let reply = self.policies(request).await;
        reply
            .map(Response::new)
            .map_err(|failure| reject_v1(&self.context, &failure))
    }
}

impl Question {
    fn parse(request: &v1::CheckPermissionRequest) -> Result<Question, Failure> {
        let key = request.permission.as_str();
        let stream = StreamName::new(request.stream.clone())?;
        if key == Privilege::Consume.key() {
            if request.group.is_empty() {
                let why = "the permission to consume depends on the consumer group, so name it";
                return Err(Failure::invalid("group", why));
            }
            return Ok(Question::Consume(GroupName {
                source: request.stream.clone(),
                group: request.group.clone(),
            }));
        }
        if key == Privilege::Erase.key() && request.group.is_empty() {
            return Ok(Question::Erase(stream));
        }
        if key == Privilege::Manage.key() {
            return match request.stream.strip_prefix(projection::STREAMS) {
                Some(name) if request.group.is_empty() => Name::new(name.to_owned())
                    .map(Question::ManageProjection)
                    .map_err(|error| Failure::invalid("stream", error.to_string())),
                Some(_) | None => Ok(Question::ManageGroups(stream)),
            };
        }

        if !request.group.is_empty() {
            let why = "a consumer group matters only for $consume and $manage";
            return Err(Failure::invalid("group", why));
        }
        let Some(permission) = Permission::ALL.into_iter().find(|one| one.key() == key) else {
            let why = "a permission is one of $r, $w, $d, $mr, $mw, $consume, $manage and $erase";
            return Err(Failure::invalid("permission", why));
        };

        // Name the stream as a request would, so that it is resolved in the same way.
        Ok(match permission {
            Permission::Read => Question::Stream(viewed_stream(stream)?, permission),
            Permission::Write if is_index_of_tag_or_type(&stream) => Question::AddEntry(stream),
            Permission::Write | Permission::Delete => Question::Stream(stream, permission),
            Permission::ReadMetadata => Question::Stream(stream.metastream(), Permission::Read),
            Permission::WriteMetadata => Question::Stream(stream.metastream(), Permission::Write),
        })
    }

    fn is_closed_to_all(&self) -> bool {
        match self {
            Question::Stream(stream, permission) => {
                let is_permanent = stream.is_metastream() || stream.as_str() == policies::STREAM;
                is_closed_to_all(stream, *permission)
                    || (*permission == Permission::Delete && is_permanent)
            }
            Question::AddEntry(_)
            | Question::Consume(_)
            | Question::ManageGroups(_)
            | Question::ManageProjection(_)
            | Question::Erase(_) => false,
        }
    }

    /// Blocking.
    fn decide(&self, store: &Store, principal: &Principal) -> Result<Verdict, Failure> {
        match self {
            Question::Stream(_, permission) if self.is_closed_to_all() => Ok(Verdict {
                is_allowed: false,
                key: permission.key(),
                source: Source::SystemStream,
            }),
            Question::Stream(stream, permission) => Ok(annals_reading::verdict(
                store,
                principal,
                *permission,
                stream,
            )?),
            Question::AddEntry(index) => {
                Ok(annals_reading::indexing_verdict(store, principal, index)?)
            }
            Question::Consume(group) => annals_groups::consumer_verdict(store, principal, group),
            Question::ManageGroups(source) => {
                annals_groups::manager_verdict(store, principal, source)
            }
            Question::ManageProjection(name) => {
                annals_projections::permissions::deployer_verdict(store, principal, name)
            }
            Question::Erase(stream) => {
                let rules = store.policies()?;
                Ok(policies::erase_verdict(
                    rules.as_deref(),
                    principal,
                    stream.as_str(),
                ))
            }
        }
    }
}

/// True for the indexes on which `$w` is the permission to write events that they list.
fn is_index_of_tag_or_type(stream: &StreamName) -> bool {
    Tag::of_stream(stream).is_some() || stream.as_str().starts_with(names::EVENT_TYPE)
}

/// Returns the stream that a read of `$at-…` or `$load-…` shows. Any other name is returned unchanged.
fn viewed_stream(name: StreamName) -> Result<StreamName, Failure> {
    let mut viewed = name.as_str();
    if let Some(split) = moment::split_name(viewed, SystemTime::now().into()) {
        (_, viewed) = split.map_err(|error| Failure::invalid("stream", error.to_string()))?;
    }
    if let Some((_, loaded)) = viewed
        .strip_prefix(snapshot::LOAD)
        .and_then(snapshot::split)
    {
        viewed = loaded;
    }
    Ok(StreamName::new(viewed.to_owned())?)
}
