//! An ordinary account cannot give permissions to itself, whatever the defaults in
//! `$settings` allow: every kind of write, on every stream that the server itself wrote.

use annals_proto::annals::v1::cluster_client::ClusterClient;
use annals_proto::annals::v1::erasures_client::ErasuresClient;
use annals_proto::annals::v1::scavenge_reply::Phase;
use annals_proto::annals::v1::{
    EventReference, ListStreamsRequest, ScavengeStatusRequest, StartErasureRequest,
};
use annals_proto::event_store::client::operations::operations_client::OperationsClient;
use annals_proto::event_store::client::persistent_subscriptions as groups;
use annals_proto::event_store::client::persistent_subscriptions::persistent_subscriptions_client::PersistentSubscriptionsClient;
use annals_proto::event_store::client::streams::streams_client::StreamsClient;
use annals_proto::event_store::client::streams::{
    self as s, append_req, batch_append_req, batch_append_resp,
};
use annals_proto::event_store::client::users::users_client::UsersClient;
use annals_proto::event_store::client::users::{self, DetailsReq};
use annals_proto::event_store::client::{Empty, operations::StartScavengeReq};
use annals_proto::kurrentdb::protocol::v2::streams as v2;
use annals_proto::kurrentdb::protocol::v2::streams::streams_service_client::StreamsServiceClient;
use annals_server::Config;
use base64::Engine as _;
use bytes::Bytes;
use futures::stream;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::service::Interceptor;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status, Streaming};
use uuid::Uuid;

use super::node::*;
use super::requests::*;

const ADMIN: (&str, &str) = ("admin", "of the first administrator");
const ANN: (&str, &str) = ("ann", "of somebody");

/// Puts a name and a password into each call.
#[derive(Clone)]
struct Credentials(MetadataValue<Ascii>);

impl Interceptor for Credentials {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        request
            .metadata_mut()
            .insert("authorization", self.0.clone());
        Ok(request)
    }
}

/// A client with an account.
#[derive(Clone)]
struct User(InterceptedService<Channel, Credentials>);

impl User {
    fn new(channel: &Channel, (login, password): (&str, &str)) -> Self {
        let basic = base64::engine::general_purpose::STANDARD.encode(format!("{login}:{password}"));
        let credentials = Credentials(format!("Basic {basic}").parse().expect("ASCII"));
        User(InterceptedService::new(channel.clone(), credentials))
    }

    async fn append(&self, stream: &str, event: append_req::ProposedMessage) -> Result<(), Status> {
        let frames = [append_options(stream, Any), frame(event)];
        StreamsClient::new(self.0.clone())
            .append(stream::iter(frames))
            .await
            .map(|_| ())
    }

    async fn batch_append(
        &self,
        stream: &str,
        event: append_req::ProposedMessage,
    ) -> Result<(), Status> {
        let batch = s::BatchAppendReq {
            correlation_id: text_id(&Uuid::new_v4().to_string()),
            options: Some(batch_append_req::Options {
                stream_identifier: identifier(stream),
                expected_stream_position: Some(
                    batch_append_req::options::ExpectedStreamPosition::Any(()),
                ),
                deadline_option: None,
            }),
            proposed_messages: vec![batch_append_req::ProposedMessage {
                id: event.id,
                metadata: event.metadata,
                custom_metadata: event.custom_metadata,
                data: event.data,
            }],
            is_final: true,
        };
        let mut answers = StreamsClient::new(self.0.clone())
            .batch_append(stream::iter([batch]))
            .await?
            .into_inner();
        match answers.message().await?.and_then(|answer| answer.result) {
            Some(batch_append_resp::Result::Error(error)) => {
                Err(Status::new(Code::from(error.code), error.message))
            }
            Some(batch_append_resp::Result::Success(_)) | None => Ok(()),
        }
    }

    /// Appends to a stream of the user's own and to this one.
    async fn append_records(&self, stream: &str, data: Bytes) -> Result<(), Status> {
        let records = vec![
            record("anns-own", Bytes::from_static(b"{}")),
            record(stream, data),
        ];
        let request = v2::AppendRecordsRequest {
            records,
            checks: Vec::new(),
        };
        StreamsServiceClient::new(self.0.clone())
            .append_records(request)
            .await
            .map(|_| ())
    }

    async fn append_session(&self, stream: &str, data: Bytes) -> Result<(), Status> {
        let request = |stream: &str, data| v2::AppendRequest {
            stream: Some(stream.to_owned()),
            records: vec![record("", data)],
            expected_revision: None,
        };
        let requests = [
            request("anns-own", Bytes::from_static(b"{}")),
            request(stream, data),
        ];
        StreamsServiceClient::new(self.0.clone())
            .append_session(stream::iter(requests))
            .await
            .map(|_| ())
    }

    async fn delete(&self, stream: &str) -> Result<(), Status> {
        let options = s::delete_req::Options {
            stream_identifier: identifier(stream),
            expected_stream_revision: Some(s::delete_req::options::ExpectedStreamRevision::Any(
                Empty {},
            )),
        };
        StreamsClient::new(self.0.clone())
            .delete(s::DeleteReq {
                options: Some(options),
            })
            .await
            .map(|_| ())
    }

    async fn tombstone(&self, stream: &str) -> Result<(), Status> {
        let options = s::tombstone_req::Options {
            stream_identifier: identifier(stream),
            expected_stream_revision: Some(s::tombstone_req::options::ExpectedStreamRevision::Any(
                Empty {},
            )),
        };
        StreamsClient::new(self.0.clone())
            .tombstone(s::TombstoneReq {
                options: Some(options),
            })
            .await
            .map(|_| ())
    }

    /// Returns everything that a read shows, as text.
    async fn read(&self, options: s::read_req::Options) -> Result<String, Status> {
        let request = s::ReadReq {
            options: Some(options),
        };
        let mut answers = StreamsClient::new(self.0.clone())
            .read(request)
            .await?
            .into_inner();
        let mut shown = String::new();
        while let Some(answer) = answers.message().await? {
            if let Some(s::read_resp::Content::Event(event)) = answer.content {
                for part in [event.event, event.link].into_iter().flatten() {
                    shown.push_str(&String::from_utf8_lossy(&part.data));
                }
            }
        }
        Ok(shown)
    }

    /// Waits until no scavenge is running.
    async fn wait_for_scavenge(&self) {
        let mut cluster = ClusterClient::new(self.0.clone());
        let ended = async {
            loop {
                let status = cluster.scavenge_status(ScavengeStatusRequest {}).await;
                if status.expect("a status").into_inner().phase() != Phase::Running {
                    break;
                }
                tokio::time::sleep(std::time::Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(PATIENCE, ended)
            .await
            .expect("the scavenge ends");
    }

    /// Creates a consumer group on `order-1`.
    async fn create_group(&self, name: &str) -> Result<(), Status> {
        let settings = groups::create_req::Settings {
            max_retry_count: 1,
            min_checkpoint_count: 1,
            max_checkpoint_count: 10,
            live_buffer_size: 500,
            read_batch_size: 20,
            history_buffer_size: 500,
            consumer_strategy: "RoundRobin".into(),
            message_timeout: Some(
                groups::create_req::settings::MessageTimeout::MessageTimeoutMs(30_000),
            ),
            checkpoint_after: Some(
                groups::create_req::settings::CheckpointAfter::CheckpointAfterMs(1_000),
            ),
            ..groups::create_req::Settings::default()
        };
        let source = groups::create_req::StreamOptions {
            stream_identifier: identifier("order-1"),
            revision_option: Some(groups::create_req::stream_options::RevisionOption::Start(
                Empty {},
            )),
        };
        let options = groups::create_req::Options {
            group_name: name.into(),
            settings: Some(settings),
            stream_option: Some(groups::create_req::options::StreamOption::Stream(source)),
            ..groups::create_req::Options::default()
        };
        let create = groups::CreateReq {
            options: Some(options),
        };
        PersistentSubscriptionsClient::new(self.0.clone())
            .create(create)
            .await
            .map(|_| ())
    }

    /// Deletes a consumer group on `order-1`.
    /// Joins a group as a consumer, for as long as the result is kept.
    async fn consume(&self, name: &str) -> Result<Streaming<groups::ReadResp>, Status> {
        use groups::read_req::{Content, Options, options::StreamOption};

        let options = Options {
            stream_option: identifier("order-1").map(StreamOption::StreamIdentifier),
            group_name: name.to_owned(),
            buffer_size: 10,
            ..Options::default()
        };
        let content = Some(Content::Options(options));
        let mut client = PersistentSubscriptionsClient::new(self.0.clone());
        let requests = stream::iter([groups::ReadReq { content }]);
        Ok(client.read(requests).await?.into_inner())
    }

    async fn delete_group(&self, name: &str) -> Result<(), Status> {
        use groups::delete_req::{Options, options::StreamOption};
        let options = Options {
            stream_option: identifier("order-1").map(StreamOption::StreamIdentifier),
            group_name: name.into(),
        };
        let delete = groups::DeleteReq {
            options: Some(options),
        };
        PersistentSubscriptionsClient::new(self.0.clone())
            .delete(delete)
            .await
            .map(|_| ())
    }

    /// Returns the groups of an account.
    async fn groups_of(&self, login: &str) -> Result<Vec<String>, Status> {
        let options = Some(users::details_req::Options {
            login_name: login.to_owned(),
        });
        let mut answers = UsersClient::new(self.0.clone())
            .details(DetailsReq { options })
            .await?
            .into_inner();
        let details = answers
            .message()
            .await?
            .and_then(|answer| answer.user_details)
            .expect("an account");
        Ok(details.groups)
    }

    /// Returns all existing system streams.
    async fn system_streams(&self) -> Vec<String> {
        let request = ListStreamsRequest {
            prefix: "$".into(),
            system: true,
            ..ListStreamsRequest::default()
        };
        let mut pages = ClusterClient::new(self.0.clone())
            .list_streams(request)
            .await
            .expect("listed")
            .into_inner();
        let mut names = Vec::new();
        while let Some(page) = pages.message().await.expect("a page") {
            names.extend(page.streams.into_iter().map(|stream| stream.name));
        }
        names
    }
}

fn record(stream: &str, data: Bytes) -> v2::AppendRecord {
    v2::AppendRecord {
        record_id: Some(Uuid::new_v4().to_string()),
        properties: std::collections::HashMap::new(),
        schema: Some(v2::SchemaInfo {
            format: Some(v2::SchemaFormat::Json as i32),
            name: Some("T".into()),
            id: None,
        }),
        data: Some(data),
        stream: Some(stream.to_owned()),
    }
}

fn json(json: &str) -> append_req::ProposedMessage {
    append_req::ProposedMessage {
        data: Bytes::copy_from_slice(json.as_bytes()),
        ..event("T")
    }
}

/// Starts a node with authentication. Its administrator has created the account `ann`, a group and
/// a scavenge.
async fn node_with_users() -> (Node, User, User) {
    configured_node_with_users(|_| {}).await
}

/// The same, with changes to the configuration.
async fn configured_node_with_users(change: fn(&mut Config)) -> (Node, User, User) {
    let directory = tempfile::tempdir().expect("a directory");
    let password = directory.path().join("password");
    std::fs::write(&password, ADMIN.1).expect("written");
    let node = start_with(|config| {
        config.insecure = false;
        config.admin_password_file = Some(password);
        change(config);
    });
    let endpoint: Endpoint = format!("http://{}", node.address)
        .parse()
        .expect("an address");
    let channel = endpoint.connect_lazy();
    let admin = User::new(&channel, ADMIN);
    let ready = async {
        while admin.append("order-1", json("{}")).await.is_err() {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, ready)
        .await
        .expect("the administrator is there");

    let options = users::create_req::Options {
        login_name: ANN.0.into(),
        password: ANN.1.into(),
        full_name: String::new(),
        groups: vec!["sales".into()],
    };
    let create = users::CreateReq {
        options: Some(options),
    };
    UsersClient::new(admin.0.clone())
        .create(create)
        .await
        .expect("an account");
    admin.create_group("mailer").await.expect("a group");
    OperationsClient::new(admin.0.clone())
        .start_scavenge(StartScavengeReq::default())
        .await
        .expect("a scavenge");
    let ann = User::new(&channel, ANN);
    (node, admin, ann)
}

#[tokio::test]
async fn whatever_the_defaults_allow_an_ordinary_account_ends_with_the_permissions_that_it_had() {
    const EVERYTHING: &str = r#"{"$r":"$all","$w":"$all","$d":"$all","$mr":"$all","$mw":"$all"}"#;
    let (node, admin, ann) = node_with_users().await;
    let hashed = admin
        .read(forwards("$user-ann"))
        .await
        .expect("an administrator reads accounts");
    assert!(hashed.contains("$argon2id$"), "{hashed}");

    for defaults in [
        "{}".to_owned(),
        format!(r#"{{"$systemStreamAcl":{EVERYTHING}}}"#),
        format!(r#"{{"$userStreamAcl":{EVERYTHING},"$systemStreamAcl":{EVERYTHING}}}"#),
    ] {
        admin
            .append("$settings", json(&defaults))
            .await
            .expect("an administrator settles the defaults");
        let mut names = admin.system_streams().await;
        names.extend(
            [
                "$all",
                "$settings",
                "$user-bob",
                "$persistentsubscription-order-1::mailer-parked",
            ]
            .map(Into::into),
        );
        names.retain(|name| !name.starts_with("$$"));
        for expected in [
            "$user-ann",
            "$user-admin",
            "$users",
            "$scavenges",
            "$persistentSubscriptionConfig",
        ] {
            assert!(
                names.iter().any(|name| name == expected),
                "{expected} is not among {names:?}"
            );
        }
        let account = hashed.replace(r#""sales""#, r#""$admins""#);
        let acl = format!(r#"{{"$acl":{EVERYTHING}}}"#);
        for name in &names {
            let metastream = format!("$${name}");
            for (stream, content) in [(name, &account), (&metastream, &acl)] {
                let data = Bytes::from(content.clone());
                for (how, answer) in [
                    ("append", ann.append(stream, json(content)).await),
                    (
                        "batch append",
                        ann.batch_append(stream, json(content)).await,
                    ),
                    ("records", ann.append_records(stream, data.clone()).await),
                    ("session", ann.append_session(stream, data).await),
                ] {
                    let status = answer.expect_err(&format!("{how} to {stream} under {defaults}"));
                    assert_eq!(
                        status.code(),
                        Code::PermissionDenied,
                        "{how} to {stream}: {status}"
                    );
                }
            }
            for (how, answer) in [
                ("delete", ann.delete(name).await),
                ("tombstone", ann.tombstone(name).await),
            ] {
                let status = answer.expect_err(&format!("{how} of {name} under {defaults}"));
                assert_eq!(
                    status.code(),
                    Code::PermissionDenied,
                    "{how} of {name}: {status}"
                );
            }
        }
        assert_eq!(
            ann.groups_of("ann").await.expect("her own account"),
            ["sales"]
        );
        assert!(
            ann.groups_of("admin").await.is_err(),
            "she is no administrator"
        );
        assert_eq!(
            admin.groups_of("admin").await.expect("he still is one"),
            ["$admins"]
        );
        for secret in ["$user-ann", "$user-admin", "$settings", "$audit"] {
            assert!(
                ann.read(forwards(secret)).await.is_err(),
                "she reads {secret} under {defaults}"
            );
        }
        let everything = ann.read(options(of_all(AllOption::Start(Empty {})))).await;
        assert_eq!(
            everything.is_ok(),
            defaults != "{}",
            "the defaults open the log"
        );
        assert!(
            !everything.unwrap_or_default().contains("$argon2id$"),
            "nobody else's secrets are in it"
        );
    }
    assert!(
        admin
            .read(options(of_all(AllOption::Start(Empty {}))))
            .await
            .expect("all")
            .contains("$argon2id$")
    );
    node.stop.cancel();
}

/// Needs a node, because the seat of a consumer depends on its connection.
#[tokio::test]
async fn consumers_on_loopback_count_towards_the_share_of_their_account() {
    const POLICIES: &str = r#"{
        "streamPolicies": {"own": {"$r": ["ann"], "$w": [], "$d": [], "$mr": [], "$mw": [], "$manage": ["ann"]}},
        "streamRules": [{"startsWith": "order-", "policy": "own"}]
    }"#;
    // The share is one read for each MiB, plus the subscriptions of a caller.
    let (_node, admin, ann) = configured_node_with_users(|config| {
        config.account_memory_bytes = 2 << 20;
        config.subscriptions_per_caller_max = 1;
    })
    .await;
    let policies = append_req::ProposedMessage {
        data: Bytes::from_static(POLICIES.as_bytes()),
        ..event("$policy-updated")
    };
    admin.append("$policies", policies).await.expect("rules");

    let mut consumers = Vec::new();
    for _ in 0..3 {
        consumers.push(ann.consume("mailer").await.expect("within the share"));
    }
    let rejected = ann.consume("mailer").await.expect_err("beyond the share");
    assert_eq!(rejected.code(), Code::ResourceExhausted, "{rejected}");
    admin.consume("mailer").await.expect("another account");
    drop(consumers);
}

/// Needs a node, because the leader orders the creations and truncates the stream of definitions.
#[tokio::test]
async fn an_account_has_a_share_of_the_groups_and_their_history_is_truncated() {
    const POLICIES: &str = r#"{
        "streamPolicies": {"own": {"$r": ["ann"], "$w": [], "$d": [], "$mr": [], "$mw": [], "$manage": ["ann"]}},
        "streamRules": [{"startsWith": "order-", "policy": "own"}]
    }"#;
    let (_node, admin, ann) = node_with_users().await;
    let policies = append_req::ProposedMessage {
        data: Bytes::from_static(POLICIES.as_bytes()),
        ..event("$policy-updated")
    };
    admin.append("$policies", policies).await.expect("rules");

    // Groups that are gone use no share, and leave few visible events.
    for _ in 0..60 {
        ann.create_group("brief").await.expect("created");
        ann.delete_group("brief").await.expect("deleted");
    }
    let stored = admin.read(forwards("$persistentSubscriptionConfig")).await;
    let stored = stored.expect("the definitions");
    assert!(stored.contains("mailer"), "{stored}");
    assert!(stored.matches(r#""version""#).count() < 50, "{stored}");

    // Hiding any other event would lose the groups that do not change.
    for metadata in [r#"{"$maxCount":1}"#, r#"{"$tb":121}"#] {
        let set = admin
            .append("$$$persistentSubscriptionConfig", json(metadata))
            .await;
        assert_eq!(set.expect_err("rejected").code(), Code::PermissionDenied);
    }
    let deleted = admin.delete("$persistentSubscriptionConfig").await;
    assert_eq!(
        deleted.expect_err("rejected").code(),
        Code::PermissionDenied
    );

    // Concurrent requests do not exceed the share.
    let share = annals_core::share::Kind::Group.limits().account;
    for number in 1..share {
        let created = ann.create_group(&format!("g{number}")).await;
        created.expect("within the share");
    }
    let racing = ["a", "b", "c"].map(|name| ann.create_group(name));
    let rejected: Vec<Code> = futures::future::join_all(racing)
        .await
        .into_iter()
        .filter_map(|result| Some(result.err()?.code()))
        .collect();
    assert_eq!(rejected, [Code::ResourceExhausted; 2]);

    // Others are not affected, and only the deletion of its own group frees the share.
    admin.create_group("other").await.expect("not charged");
    ann.delete_group("other").await.expect("deleted");
    ann.create_group("d").await.expect_err("the share is used");
    ann.delete_group("g1").await.expect("deleted");
    ann.create_group("d").await.expect("the share is free");
}

#[tokio::test]
async fn event_ids_that_another_account_has_used_do_not_pass_for_a_retry() {
    let (node, admin, ann) = node_with_users().await;
    let succeeds = async |user: &User, stream: &str, event: &append_req::ProposedMessage| {
        let frames = [append_options(stream, Any), frame(event.clone())];
        let mut client = StreamsClient::new(user.0.clone());
        let response = client.append(stream::iter(frames)).await;
        let result = response.expect("a response").into_inner().result;
        matches!(result, Some(s::append_resp::Result::Success(_)))
    };
    let first = json(r#"{"n":1}"#);
    let other_data = append_req::ProposedMessage {
        id: first.id.clone(),
        ..json(r#"{"n":2}"#)
    };

    assert!(succeeds(&admin, "shared-1", &first).await);
    assert!(succeeds(&admin, "shared-1", &other_data).await, "its own");
    assert!(!succeeds(&ann, "shared-1", &other_data).await);
    let other_tags = append_req::ProposedMessage {
        custom_metadata: Bytes::from_static(br#"{"$tags":["name:ann"]}"#),
        ..first.clone()
    };
    assert!(!succeeds(&ann, "shared-1", &other_tags).await);
    assert!(succeeds(&ann, "shared-1", &first).await, "the same event");
    let stored = admin.read(forwards("shared-1")).await.expect("read");
    assert_eq!(stored, r#"{"n":1}"#);

    // The caller's own last event does not vouch for those before it.
    let own = json(r#"{"n":3}"#);
    assert!(succeeds(&admin, "shared-2", &first).await);
    assert!(succeeds(&ann, "shared-2", &own).await);
    let frames = [
        append_options("shared-2", Any),
        frame(other_data.clone()),
        frame(own),
    ];
    let mut client = StreamsClient::new(ann.0.clone());
    let response = client.append(stream::iter(frames)).await;
    let result = response.expect("a response").into_inner().result;
    assert!(!matches!(result, Some(s::append_resp::Result::Success(_))));

    // Nor does an equal last event, if the others are not directly before it.
    let last = json(r#"{"n":4}"#);
    assert!(succeeds(&admin, "shared-3", &last).await);
    assert!(succeeds(&admin, "shared-3", &first).await);
    let frames = [
        append_options("shared-3", Any),
        frame(other_data.clone()),
        frame(last),
    ];
    let response = client.append(stream::iter(frames)).await;
    let result = response.expect("a response").into_inner().result;
    assert!(!matches!(result, Some(s::append_resp::Result::Success(_))));

    // Nor do own events with other ids in their place.
    let own = json(r#"{"n":5}"#);
    assert!(succeeds(&admin, "shared-4", &first).await);
    assert!(succeeds(&ann, "shared-4", &json("{}")).await);
    assert!(succeeds(&ann, "shared-4", &own).await);
    let frames = [
        append_options("shared-4", Any),
        frame(other_data.clone()),
        frame(own),
    ];
    let rejection = client.append(stream::iter(frames)).await;
    assert_eq!(
        rejection.expect_err("no retry").code(),
        Code::InvalidArgument
    );

    // Without the permission to read, a right guess of the data looks like a wrong one.
    let acl = json(r#"{"$acl":{"$r":"$admins"}}"#);
    assert!(succeeds(&admin, "$$shared-1", &acl).await);
    for guess in [first, other_data] {
        let denial = ann
            .append("shared-1", guess)
            .await
            .expect_err("no conflict");
        assert_eq!(denial.code(), Code::PermissionDenied);
    }
    node.stop.cancel();
}

/// Lets `ann` use an id in `inbox-1` and has the event removed. Asserts that other data with that id is
/// rejected, and whether the same event passes for a retry. `left` is the data that a read returns for the stub.
async fn assert_retries_of_a_stub(
    remove: impl AsyncFnOnce(&User),
    is_same_accepted: bool,
    left: &str,
) {
    let (node, admin, ann) = node_with_users().await;
    let first = json(r#"{"n":1}"#);
    let other_data = append_req::ProposedMessage {
        id: first.id.clone(),
        ..json(r#"{"n":2}"#)
    };
    let appended = ann.append("inbox-1", first.clone()).await;
    appended.expect("appended");
    remove(&admin).await;

    // The response does not reveal the author.
    let mut messages = Vec::new();
    for user in [&admin, &ann] {
        for (event, is_accepted) in [(&other_data, false), (&first, is_same_accepted)] {
            let appended = user.append("inbox-1", event.clone()).await;
            if is_accepted {
                appended.expect("a retry");
                continue;
            }
            let rejection = appended.expect_err("no retry");
            assert_eq!(rejection.code(), Code::InvalidArgument);
            messages.push(rejection.message().to_owned());
        }
    }
    messages.dedup();
    assert_eq!(messages.len(), 1, "{messages:?}");

    // The id was not written again, and a new id is accepted.
    let appended = ann.append("inbox-1", json(r#"{"n":3}"#)).await;
    appended.expect("appended");
    let stored = admin.read(forwards("inbox-1")).await.expect("read");
    assert_eq!(stored, format!(r#"{left}{{"n":3}}"#));
    node.stop.cancel();
}

#[tokio::test]
async fn only_the_same_event_passes_for_the_retry_of_a_scavenged_one() {
    let scavenge = async |admin: &User| {
        admin.delete("inbox-1").await.expect("deleted");

        // The scavenge that the fixture has started may have begun before the deletion.
        admin.wait_for_scavenge().await;
        OperationsClient::new(admin.0.clone())
            .start_scavenge(StartScavengeReq::default())
            .await
            .expect("a scavenge");
        admin.wait_for_scavenge().await;
    };
    assert_retries_of_a_stub(scavenge, true, "").await;
}

#[tokio::test]
async fn the_id_of_an_erased_event_does_not_pass_for_a_retry() {
    let erase = async |admin: &User| {
        // A named event is redacted before the response. Those of a whole stream are redacted later.
        let event = EventReference {
            position: 0,
            stream: "inbox-1".to_owned(),
            revision: 0,
        };
        let request = StartErasureRequest {
            id: Uuid::new_v4().to_string(),
            reason: "a test".to_owned(),
            events: vec![event],
            ..StartErasureRequest::default()
        };
        ErasuresClient::new(admin.0.clone())
            .start(request)
            .await
            .expect("erased");
    };
    assert_retries_of_a_stub(erase, false, "{}").await;
}

#[tokio::test]
async fn a_watch_ends_when_any_index_of_its_query_is_closed() {
    use annals_proto::annals::v1::events_client::EventsClient;
    use annals_proto::annals::v1::{EventsRequest, Query, QueryItem};

    let (node, admin, ann) = node_with_users().await;
    let item = |tag: &str| QueryItem {
        types: Vec::new(),
        tags: vec![tag.to_owned()],
    };
    let request = EventsRequest {
        query: Some(Query {
            items: vec![item("a"), item("b")],
        }),
        ..EventsRequest::default()
    };
    let mut client = EventsClient::new(ann.0.clone());
    let mut watch = client.watch(request).await.expect("open").into_inner();
    watch.message().await.expect("a confirmation");

    let acl = json(r#"{"$acl":{"$r":"$admins"}}"#);
    admin.append("$$$tag-b", acl).await.expect("closed");
    let tagged = append_req::ProposedMessage {
        custom_metadata: Bytes::from_static(br#"{"$tags":["b"]}"#),
        ..json("{}")
    };
    admin.append("order-2", tagged).await.expect("appended");

    let ended = async {
        loop {
            match watch.message().await {
                Ok(response) => {
                    let content = response.expect("it ends with an error").content;
                    assert!(!matches!(content, Some(s::read_resp::Content::Event(_))));
                }
                Err(status) => break status,
            }
        }
    };
    let status = tokio::time::timeout(PATIENCE, ended).await.expect("ended");
    assert_eq!(status.code(), Code::PermissionDenied);
    node.stop.cancel();
}

#[tokio::test]
async fn guesses_of_the_current_password_are_throttled() {
    let (node, _admin, ann) = node_with_users().await;
    let change = async |current: &str| {
        let options = users::change_password_req::Options {
            login_name: ANN.0.into(),
            current_password: current.into(),
            new_password: "a new password".into(),
        };
        let request = users::ChangePasswordReq {
            options: Some(options),
        };
        let mut client = UsersClient::new(ann.0.clone());
        let result = client.change_password(request).await;
        result.expect_err("the password is not changed").code()
    };

    // After the sixth guess, the next one has to wait for two seconds.
    for guess in 0..6 {
        assert_eq!(
            change(&format!("guess {guess}")).await,
            Code::PermissionDenied
        );
    }
    assert_eq!(change(ANN.1).await, Code::PermissionDenied);
    node.stop.cancel();
}
