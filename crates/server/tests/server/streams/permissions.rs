//! Reads while permissions change.

use annals_proto::annals::v1::cluster_client::ClusterClient;
use annals_proto::annals::v1::events_client::EventsClient;
use annals_proto::annals::v1::{ListStreamsRequest, ScanRequest, scan_request};
use annals_proto::event_store::client::streams as s;
use annals_proto::event_store::client::streams::streams_client::StreamsClient;
use annals_proto::event_store::client::users::users_client::UsersClient;
use annals_proto::event_store::client::users::{CreateReq, create_req};
use futures::future::join_all;
use s::read_req::Options;
use s::read_resp::Content;
use tonic::metadata::MetadataValue;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

use super::node::*;
use super::requests::*;

/// The credentials `admin:secret` and `ann:secret`.
const ADMIN: &str = "Basic YWRtaW46c2VjcmV0";
const ANN: &str = "Basic YW5uOnNlY3JldA==";

type As = InterceptedService<Channel, fn(Request<()>) -> Result<Request<()>, Status>>;

fn authorized(mut request: Request<()>, credentials: &'static str) -> Request<()> {
    request
        .metadata_mut()
        .insert("authorization", MetadataValue::from_static(credentials));
    request
}

fn admin(channel: &Channel) -> As {
    InterceptedService::new(channel.clone(), |request| Ok(authorized(request, ADMIN)))
}

fn ann(channel: &Channel) -> StreamsClient<As> {
    StreamsClient::new(InterceptedService::new(channel.clone(), |request| {
        Ok(authorized(request, ANN))
    }))
}

/// Starts a node with authentication, on which `ann` has an account.
async fn start_with_accounts() -> (Node, Channel) {
    let password = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&password, "secret").expect("written");
    let node = start_with(|config| {
        config.insecure = false;
        config.admin_password_file = Some(password.path().to_owned());
    });
    let endpoint: Endpoint = format!("http://{}", node.address)
        .parse()
        .expect("an address");
    let channel = endpoint.connect_lazy();
    let options = create_req::Options {
        login_name: "ann".to_owned(),
        password: "secret".to_owned(),
        full_name: String::new(),
        groups: Vec::new(),
    };
    let created = async {
        // The administrator's account exists a moment after the node does.
        while UsersClient::new(admin(&channel))
            .create(CreateReq {
                options: Some(options.clone()),
            })
            .await
            .is_err()
        {
            tokio::time::sleep(std::time::Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(PATIENCE, created)
        .await
        .expect("the node has an administrator");
    (node, channel)
}

async fn write(channel: &Channel, stream: &str, event: s::append_req::ProposedMessage) {
    let frames = [append_options(stream, Any), frame(event)];
    StreamsClient::new(admin(channel))
        .append(futures::stream::iter(frames))
        .await
        .expect("appended");
}

/// Returns the types of the events that `ann` gets, until a last one comes or the permission is
/// lost.
async fn seen(channel: Channel, options: Options) -> Vec<String> {
    let mut types = Vec::new();
    let reading = async {
        let mut answers = ann(&channel)
            .read(s::ReadReq {
                options: Some(options),
            })
            .await?
            .into_inner();
        while let Some(answer) = answers.message().await? {
            if let Some(Content::Event(event)) = answer.content {
                let event = event.event.or(event.link).expect("an event or a link");
                types.push(event.metadata["type"].clone());
            }
            if types.last().is_some_and(|last| last == "Last") {
                break;
            }
        }
        Ok::<_, Status>(())
    };
    if let Err(status) = tokio::time::timeout(PATIENCE, reading)
        .await
        .expect("it comes to an end")
    {
        assert_denied(&status);
    }
    types
}

/// The permission is revoked while many start to subscribe, so that some lose it between the check
/// of their right and the read.
#[tokio::test(flavor = "multi_thread")]
async fn no_events_are_delivered_after_a_permission_is_revoked() {
    const ROUNDS: usize = 10;
    const SUBSCRIBERS: usize = 40;
    let (node, channel) = start_with_accounts().await;
    for round in 0..ROUNDS {
        let secret = format!("round{round}-secret");
        let open = format!("round{round}-open");
        for _ in 0..20 {
            write(&channel, &secret, event("Before")).await;
        }
        let sources = [
            forwards(&secret),
            resolving(forwards(&format!("$ce-round{round}"))),
        ];
        let subscribers = (0..SUBSCRIBERS).map(|number| {
            let options = subscribing(sources[number % sources.len()].clone());
            tokio::spawn(seen(channel.clone(), options))
        });
        let subscribers: Vec<_> = subscribers.collect();
        write(
            &channel,
            &format!("$${secret}"),
            metadata_event(r#"{"$acl":{"$r":"$admins"}}"#),
        )
        .await;
        write(&channel, &secret, event("After")).await;
        write(&channel, &open, event("Last")).await;
        for types in join_all(subscribers).await {
            let types = types.expect("no panic");
            assert!(
                !types.iter().any(|kind| kind == "After"),
                "round {round}: {types:?}"
            );
        }
    }
    node.stop.cancel();
}

#[tokio::test]
async fn an_index_is_not_found_unless_the_reader_can_see_an_entry() {
    let (node, channel) = start_with_accounts().await;
    for stream in ["hidden-1", "partly-2"] {
        let acl = metadata_event(r#"{"$acl":{"$r":"$admins"}}"#);
        write(&channel, &format!("$${stream}"), acl).await;
    }
    for stream in ["hidden-1", "partly-1", "partly-2"] {
        write(&channel, stream, event("T")).await;
    }

    // None of these reads of `$ce-partly` returns an event.
    for (index, is_found) in [
        ("$ce-absent", false),
        ("$ce-hidden", false),
        ("$ce-partly", true),
    ] {
        for options in [
            from_revision(index, 1),
            from_revision(index, 7),
            limited(backwards(index), 0),
        ] {
            let request = s::ReadReq {
                options: Some(options),
            };
            let started = ann(&channel).read(request).await;
            let mut answers = started.expect("started").into_inner();
            let first = answers.message().await.expect("no failure");
            match first.and_then(|answer| answer.content) {
                None => assert!(is_found, "{index}"),
                Some(Content::StreamNotFound(_)) => assert!(!is_found, "{index}"),
                Some(other) => panic!("{index}: {other:?}"),
            }
        }
    }
    node.stop.cancel();
}

#[tokio::test]
async fn unreadable_streams_affect_neither_the_limit_nor_the_pages_of_a_listing() {
    let (node, channel) = start_with_accounts().await;
    for stream in ["named-1", "named-2", "named-4", "named-6"] {
        let acl = metadata_event(r#"{"$acl":{"$r":"$admins"}}"#);
        write(&channel, &format!("$${stream}"), acl).await;
    }
    for number in 1..=6 {
        write(&channel, &format!("named-{number}"), event("T")).await;
    }

    let login = |request| Ok(authorized(request, ANN));
    let mut client = ClusterClient::with_interceptor(channel.clone(), login);
    for (limit, expected) in [
        (1, "named-3"),
        (2, "named-3 named-5"),
        (3, "named-3 named-5"),
    ] {
        let request = ListStreamsRequest {
            prefix: "named-".to_owned(),
            limit,
            ..ListStreamsRequest::default()
        };
        let started = client.list_streams(request).await;
        let mut replies = started.expect("started").into_inner();
        let mut pages = Vec::new();
        while let Some(reply) = replies.message().await.expect("a page") {
            let names: Vec<String> = reply.streams.into_iter().map(|found| found.name).collect();
            pages.push(names.join(" "));
        }
        assert_eq!(pages, [expected], "limit {limit}");
    }
    node.stop.cancel();
}

#[tokio::test]
async fn a_long_scan_reveals_neither_protected_events_nor_their_number() {
    let (node, channel) = start_with_accounts().await;
    let acl = metadata_event(r#"{"$acl":{"$r":"$admins"}}"#);
    write(&channel, "$$mixed-secret", acl).await;

    // Enough events that the scan stops looking up each stream.
    for stream in ["mixed-open", "mixed-secret"].repeat(5) {
        let frames = events(1_000).into_iter().map(frame);
        let frames = std::iter::once(append_options(stream, Any)).chain(frames);
        let mut client = StreamsClient::new(admin(&channel));
        let appended = client.append(futures::stream::iter(frames)).await;
        appended.expect("appended");
    }

    for (credentials, rows, examined) in [(ADMIN, 10_000, Some(10_000)), (ANN, 5_000, None)] {
        let login = |request| Ok(authorized(request, credentials));
        let mut client = EventsClient::with_interceptor(channel.clone(), login);
        let request = ScanRequest {
            categories: vec!["mixed".to_owned()],
            fields: vec![scan_request::Field::Stream.into()],
            ..ScanRequest::default()
        };
        let pages = client.scan(request).await.expect("started").into_inner();
        let pages = super::scan::rest(pages).await.expect("complete");

        assert_eq!(pages.iter().map(|page| page.rows).sum::<u32>(), rows);
        assert_eq!(pages[0].plan.as_ref().map(|plan| plan.entries), examined);
        assert_eq!(pages.last().expect("a page").examined, examined);
    }
    node.stop.cancel();
}
