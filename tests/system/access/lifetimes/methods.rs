//! Every streaming method ends with UNAUTHENTICATED when its caller is revoked. The methods come from
//! the descriptors of the protocol, so a new one fails here until it has a row.

use std::collections::BTreeSet;

use bytes::{BufMut as _, Bytes};
use prost::Message as _;
use prost_reflect::{DescriptorPool, DynamicMessage, MethodDescriptor};
use tokio::time::timeout;

use super::{HOUR, Site};
use crate::support::{WAIT_TIMEOUT, eventually, get};

/// The fields of a proposed event, except its id.
pub(super) const EVENT_FIELDS: &str = "metadata { key: 'type' value: 'T' } \
    metadata { key: 'content-type' value: 'application/json' } data: '{}'";

/// The way in which a call is kept open until its caller is revoked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Open {
    /// The response has no end.
    Idle,
    /// The response is finite, and the client has no flow control window for it.
    Stalled,
    /// The client has not finished its request, which is one append.
    Unfinished,
}

/// Each method with its requests in text format, separated by ` ; `. The drain comes last, because
/// it ends other calls.
#[rustfmt::skip]
const METHODS: &[(&str, Open, &str)] = &[
    ("event_store.client.monitoring.Monitoring.Stats", Open::Idle, "refresh_time_period_in_ms: 60000"),
    ("event_store.client.users.Users.Details", Open::Stalled, "options {}"),
    ("event_store.client.streams.Streams.Read", Open::Idle, "options { stream { @order start {} } subscription {} no_filter {} uuid_option { string {} } }"),
    ("event_store.client.streams.Streams.Append", Open::Unfinished, "options { @order any {} } ; proposed_message { id { string: @id } @event }"),
    ("event_store.client.streams.Streams.BatchAppend", Open::Idle, "@nothing"),
    ("event_store.client.persistent_subscriptions.PersistentSubscriptions.Read", Open::Idle, "options { @order group_name: 'mailer' buffer_size: 1 uuid_option { string {} } }"),
    ("event_store.client.projections.Projections.Statistics", Open::Stalled, "options { name: 'totals' }"),
    ("kurrentdb.protocol.v2.streams.StreamsService.AppendSession", Open::Unfinished, "stream: 'order-1' records { record_id: @id schema { format: SCHEMA_FORMAT_JSON name: 'T' } data: '{}' }"),
    ("annals.v1.Events.Read", Open::Stalled, "stream: 'order-1'"),
    ("annals.v1.Events.Watch", Open::Idle, "stream: 'order-1'"),
    ("annals.v1.Events.Scan", Open::Stalled, "types: 'T' fields: FIELD_STREAM"),
    ("annals.v1.Logs.Lines", Open::Idle, "follow: true"),
    ("annals.v1.Cluster.ListStreams", Open::Stalled, "prefix: 'order'"),
    ("annals.v1.Backup.Records", Open::Stalled, ""),
    ("annals.v1.Backup.Import", Open::Idle, "@nothing"),
    ("annals.v1.Projections.Select", Open::Stalled, "name: 'totals' with_state: true"),
    ("annals.v1.Projections.Tables", Open::Stalled, ""),
    ("annals.v1.Projections.Query", Open::Stalled, "name: 'totals'"),
    ("annals.v1.Maintenance.Drain", Open::Stalled, "mode: FORCE"),
];

/// Returns the streaming methods for clients. Those between nodes have no credentials that end.
pub(super) fn descriptors() -> impl Iterator<Item = MethodDescriptor> {
    let pool = DescriptorPool::decode(annals_proto::FILE_DESCRIPTOR_SET).expect("valid");
    let mut methods = Vec::new();
    for service in pool.services() {
        if !service.full_name().starts_with("annals.internal.") {
            methods.extend(service.methods());
        }
    }
    methods.retain(|method| method.is_client_streaming() || method.is_server_streaming());
    methods.into_iter()
}

/// Returns the number of calls of a method that have ended with UNAUTHENTICATED.
pub(super) fn rejected_calls(port: u16, service: &str, method: &str) -> u64 {
    let parts = [
        "grpc_server_handled_total{".to_owned(),
        "grpc_code=\"Unauthenticated\"".to_owned(),
        format!("grpc_service=\"{service}\""),
        format!("grpc_method=\"{method}\""),
    ];
    let metrics = get(port, "/metrics").body;
    let mut lines = metrics.lines();
    let Some(line) = lines.find(|line| parts.iter().all(|part| line.contains(part))) else {
        return 0;
    };
    let (_, count) = line.rsplit_once(' ').expect("a value");
    count.parse().expect("a number")
}

fn encode(method: &MethodDescriptor, requests: &str) -> Bytes {
    let requests = requests
        .replace("@order", "stream_identifier { stream_name: 'order-1' }")
        .replace("@id", "'00000000-0000-4000-8000-000000000001'")
        .replace("@event", EVENT_FIELDS);
    let mut body = Vec::new();
    for text in requests.split(" ; ").filter(|text| *text != "@nothing") {
        let message = DynamicMessage::parse_text_format(method.input(), text).expect(text);
        let encoded = message.encode_to_vec();
        body.put_u8(0);
        body.put_u32(u32::try_from(encoded.len()).expect("it is small"));
        body.extend(encoded);
    }
    body.into()
}

/// Opens a call, revokes its caller, and returns the status with which the call ends.
async fn status_after_revocation(
    site: &Site,
    method: &MethodDescriptor,
    open: Open,
    requests: &str,
) -> tonic::Status {
    const WINDOW_BYTES: u32 = 1 << 20;
    let port = site.nodes.first;
    let service = method.parent_service().full_name();
    let subject = method.full_name();

    // Connect. A message on `resume` opens the flow control window of a stalled call.
    let socket = tokio::net::TcpStream::connect(("127.0.0.1", port)).await;
    let mut builder = h2::client::Builder::new();
    builder.initial_window_size(if open == Open::Stalled {
        0
    } else {
        WINDOW_BYTES
    });
    let handshake = builder.handshake::<_, Bytes>(socket.expect("the node listens"));
    let (sender, mut connection) = handshake.await.expect("HTTP/2");
    let (resume, resumed) = tokio::sync::oneshot::channel::<()>();
    tokio::spawn(async move {
        tokio::select! {
            _ = &mut connection => return,
            _ = resumed => connection.set_initial_window_size(WINDOW_BYTES).expect("set"),
        }
        let _ = connection.await;
    });

    // Start the call.
    let uri = format!("http://127.0.0.1:{port}/{service}/{}", method.name());
    let request = http::Request::post(uri)
        .header("content-type", "application/grpc")
        .header(
            "authorization",
            format!("Bearer {}", site.token(subject, HOUR)),
        )
        .body(())
        .expect("a request");
    let mut sender = sender.ready().await.expect("ready");
    let (response, mut request_body) = sender.send_request(request, false).expect("sent");
    let is_complete = !method.is_client_streaming();
    let sent = request_body.send_data(encode(method, requests), is_complete);
    sent.expect("sent");

    let revoke = || {
        site.nodes
            .admin(&["user", "revoke", &format!("corp:{subject}")])
    };
    let response = if open == Open::Unfinished {
        revoke();
        // The node may have rejected the call already, and reset its stream.
        let _ = request_body.send_data(Bytes::new(), true);
        response.await.expect("a response")
    } else {
        let response = response.await.expect("a response");
        let rejection = tonic::Status::from_header_map(response.headers());
        assert!(rejection.is_none(), "{subject} did not open: {rejection:?}");
        revoke();
        eventually(&format!("{subject} has ended"), || {
            (rejected_calls(port, service, method.name()) > 0).then_some(())
        });
        let _ = resume.send(());
        response
    };

    // The status is in the trailers, or in the headers if there is no body.
    let (head, mut body) = response.into_parts();
    while let Some(data) = body.data().await {
        data.expect("data");
    }
    let trailers = body.trailers().await.expect("no reset");
    tonic::Status::from_header_map(&trailers.unwrap_or(head.headers)).expect("a status")
}

#[tokio::test(flavor = "multi_thread")]
async fn every_streaming_method_ends_when_its_caller_is_revoked() {
    let declared: BTreeSet<_> = descriptors()
        .map(|method| method.full_name().to_owned())
        .collect();
    let listed: BTreeSet<_> = METHODS
        .iter()
        .map(|(name, ..)| (*name).to_owned())
        .collect();
    assert_eq!(
        declared, listed,
        "each streaming method needs a row in METHODS"
    );

    let site = Site::start(1);
    let nodes = &site.nodes;
    let script = nodes.cluster.path("totals.js");
    let source = "options({columns:{n:'bigint'}});fromStream('order-1').when({T:()=>({n:1})})";
    std::fs::write(&script, source).expect("written");
    nodes.admin(&["stream", "append", "order-1", "--type", "T", "--data", "{}"]);
    nodes.admin(&["group", "create", "order-1", "mailer"]);
    nodes.admin(&[
        "projection",
        "create",
        "totals",
        "--file",
        script.to_str().expect("UTF-8"),
    ]);

    for (name, open, requests) in METHODS {
        let method = descriptors().find(|method| method.full_name() == *name);
        let method = method.expect("it is declared");
        let ended = status_after_revocation(&site, &method, *open, requests);
        let status = timeout(WAIT_TIMEOUT, ended).await.expect(name);
        assert_eq!(
            status.code(),
            tonic::Code::Unauthenticated,
            "{name}: {status}"
        );
    }
}
