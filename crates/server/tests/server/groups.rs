//! A consumer group whose stored definition this release cannot serve.
//!
//! Only the server writes definitions, so the test needs the log of a node in its own process.

use std::path::Path;
use std::time::Duration;

use annals_core::system_streams::names::GROUP_DEFINITIONS;
use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Properties, StreamName,
};
use annals_log::{Author, Component, Deadline, Log};
use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::persistent_subscriptions::persistent_subscriptions_client::PersistentSubscriptionsClient;
use annals_proto::event_store::client::persistent_subscriptions::{
    DeleteReq, GetInfoReq, delete_req, get_info_req,
};
use annals_raft::Route;
use annals_server::{Config, Server};
use bytes::Bytes;
use tokio::runtime::Runtime;
use tonic::transport::{Channel, Endpoint};

use crate::running::{check_first_event, listen};

const GROUP: &str = "audit";
const WAIT_MAX: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Starts a node on a copy of the listener, so that the next one can have the same address.
async fn start(listener: &std::net::TcpListener, data: &Path) -> anyhow::Result<(Server, Channel)> {
    let address = listener.local_addr()?.to_string();
    let config = Config {
        insecure: true,
        bootstrap: vec![address.clone()],
        data: data.to_owned(),
        disk_reserve_bytes: 1,
        bootstrap_wait_heartbeats: 0,
        ..Config::default()
    };
    let listener = tokio::net::TcpListener::from_std(listener.try_clone()?)?;
    let server = Server::start(config, Some(listener)).await?;

    let channel = Endpoint::from_shared(format!("http://{address}"))?.connect_lazy();
    let has_first_event = async {
        while check_first_event(&channel).await.is_err() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(WAIT_MAX, has_first_event).await?;
    Ok((server, channel))
}

/// Stores a group on `$all` whose filter is no regular expression, as another release might have.
async fn define_invalid_group(log: &Log) -> anyhow::Result<()> {
    let definition = annals_groups::Definition {
        name: annals_core::group::GroupName {
            source: "$all".to_owned(),
            group: GROUP.to_owned(),
        },
        incarnation: uuid::Uuid::new_v4(),
        after: None,
        from_end: false,
        selection: Some(annals_groups::Selection {
            by_stream: true,
            prefixes: Vec::new(),
            regex: "(".to_owned(),
        }),
        settings: annals_core::group::Settings::default(),
        account: None,
    };
    let change = serde_json::json!({ "version": 2, "entries": [definition] });
    let event = Event::new(
        EventId::new(uuid::Uuid::new_v4()).expect("not nil"),
        EventType::new("$PersistentConfig")?,
        Content::Json,
        Properties::Opaque,
        Bytes::new(),
        Bytes::from(change.to_string()),
    );

    let stream = StreamName::new(GROUP_DEFINITIONS)?;
    let command = Command::Append(Append::single(stream, Expected::NoStream, vec![event]));
    let author = Author::Component(Component::Groups);
    let patience = log.patience(Deadline::NONE);
    let outcome = log
        .propose(author, command, Route::LeaderOnly, patience)
        .await
        .expect("proposed");
    assert!(matches!(outcome.into_append(), Ok(Ok(_))));
    Ok(())
}

/// Returns the status of the group, or `None` if the request fails.
async fn status(channel: &Channel) -> Option<String> {
    let options = get_info_req::Options {
        stream_option: Some(get_info_req::options::StreamOption::All(Empty {})),
        group_name: GROUP.to_owned(),
    };
    let request = GetInfoReq {
        options: Some(options),
    };
    let mut groups = PersistentSubscriptionsClient::new(channel.clone());
    let response = groups.get_info(request).await.ok()?;
    Some(response.into_inner().subscription_info?.status)
}

#[test]
fn a_group_whose_source_cannot_be_opened_says_so_and_can_be_deleted() -> anyhow::Result<()> {
    let data = tempfile::tempdir()?;
    let listener = listen();

    // Each start has its own runtime, as in a process. Tasks can hold the store until their runtime ends.
    Runtime::new()?.block_on(async {
        let (server, channel) = start(&listener, data.path()).await?;
        define_invalid_group(&server.context().log).await?;
        drop(channel);
        server.stop().await;
        anyhow::Ok(())
    })?;
    Runtime::new()?.block_on(delete_invalid_group(&listener, data.path()))
}

/// Starts a node, waits until it reports the group as not ready, and deletes that.
async fn delete_invalid_group(listener: &std::net::TcpListener, data: &Path) -> anyhow::Result<()> {
    let (server, channel) = start(listener, data).await?;
    let is_reported = async {
        while status(&channel).await.as_deref() != Some("NotReady") {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(WAIT_MAX, is_reported).await?;

    let options = delete_req::Options {
        stream_option: Some(delete_req::options::StreamOption::All(Empty {})),
        group_name: GROUP.to_owned(),
    };
    let request = DeleteReq {
        options: Some(options),
    };
    PersistentSubscriptionsClient::new(channel)
        .delete(request)
        .await?;
    server.stop().await;
    Ok(())
}
