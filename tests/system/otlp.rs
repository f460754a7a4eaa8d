//! Traces that a running node sends to a collector. Appends also work if the collector
//! is missing or never responds.

use std::collections::HashSet;
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use annals_proto::event_store::client::streams::append_req::options::ExpectedStreamRevision;
use annals_proto::event_store::client::streams::append_req::proposed_message::MetadataEntry;
use annals_proto::event_store::client::streams::append_req::{Content, Options, ProposedMessage};
use annals_proto::event_store::client::streams::append_resp;
use annals_proto::event_store::client::streams::streams_client::StreamsClient;
use annals_proto::event_store::client::streams::{AppendReq, AppendResp};
use annals_proto::event_store::client::{Empty, StreamIdentifier, Uuid, uuid};
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{
    TraceService, TraceServiceServer,
};
use opentelemetry_proto::tonic::collector::trace::v1::{
    ExportTraceServiceRequest, ExportTraceServiceResponse,
};
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::Span;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use tokio::runtime::Runtime;
use tonic::{Request, Response, Status};

use crate::support::signed_in::run;
use crate::support::{Account, TestCluster, annals, eventually, free_ports, url};

const TRACE: &str = "0af7651916cd43dd8448eb211c80319c";
const PARENT: &str = "b7ad6b7169203331";
const SECRET: &str = "hush-hush";

/// A collector that keeps what it receives.
#[derive(Clone, Default)]
struct Collector(Arc<Mutex<Received>>);

#[derive(Default)]
struct Received {
    traces: Vec<ExportTraceServiceRequest>,
    keys: Vec<Option<String>>,
    /// Accepts calls and never answers.
    hangs: bool,
}

impl Collector {
    /// Serves on a port until the runtime ends.
    fn start(&self, runtime: &Runtime) -> String {
        let port = free_ports(1);
        let server =
            tonic::transport::Server::builder().add_service(TraceServiceServer::new(self.clone()));
        runtime.spawn(server.serve(([127, 0, 0, 1], port).into()));
        format!("http://127.0.0.1:{port}")
    }

    fn note(&self, key: Option<String>, take: impl FnOnce(&mut Received)) -> bool {
        let mut received = self.0.lock().expect("nobody panics");
        received.keys.push(key);
        take(&mut received);
        received.hangs
    }

    fn spans(&self) -> Vec<Span> {
        let received = self.0.lock().expect("nobody panics");
        let scopes = received
            .traces
            .iter()
            .flat_map(|request| &request.resource_spans);
        scopes
            .flat_map(|resource| &resource.scope_spans)
            .flat_map(|scope| scope.spans.clone())
            .collect()
    }

    fn calls(&self) -> usize {
        self.0.lock().expect("nobody panics").keys.len()
    }
}

fn key<T>(request: &Request<T>) -> Option<String> {
    request
        .metadata()
        .get("x-key")
        .and_then(|key| key.to_str().ok())
        .map(str::to_owned)
}

#[tonic::async_trait]
impl TraceService for Collector {
    async fn export(
        &self,
        request: Request<ExportTraceServiceRequest>,
    ) -> Result<Response<ExportTraceServiceResponse>, Status> {
        if self.note(key(&request), |received| {
            received.traces.push(request.into_inner())
        }) {
            std::future::pending::<()>().await;
        }
        Ok(Response::new(Default::default()))
    }
}

/// A node that runs until it is dropped.
struct Served {
    cluster: TestCluster,
    port: u16,
}

impl Served {
    fn start(arguments: &[&str], environment: &[(&str, &str)]) -> Served {
        let cluster = TestCluster::new(1)
            .args(arguments)
            .envs(environment)
            .start();
        Served {
            port: cluster.first(),
            cluster,
        }
    }

    /// Appends an event, as a part of [`TRACE`].
    fn append(
        &self,
        runtime: &Runtime,
        stream: &str,
        expected: ExpectedStreamRevision,
    ) -> AppendResp {
        let options = Options {
            stream_identifier: Some(StreamIdentifier {
                stream_name: stream.as_bytes().to_vec().into(),
            }),
            expected_stream_revision: Some(expected),
        };
        let message = ProposedMessage {
            id: Some(Uuid {
                value: Some(uuid::Value::String(uuid_text())),
            }),
            metadata: vec![
                MetadataEntry::new("type", SECRET),
                MetadataEntry::new("content-type", "application/json"),
            ],
            custom_metadata: Default::default(),
            data: SECRET.as_bytes().to_vec().into(),
        };
        let frames = [Content::Options(options), Content::ProposedMessage(message)];
        let frames = frames.map(|content| AppendReq {
            content: Some(content),
        });
        let mut request = Account::Application.request(futures::stream::iter(frames));
        let parent = format!("00-{TRACE}-{PARENT}-01").parse().expect("a header");
        request.metadata_mut().insert("traceparent", parent);
        request
            .metadata_mut()
            .insert("x-secret", SECRET.parse().expect("a header"));
        runtime.block_on(async {
            let mut client = StreamsClient::connect(format!("http://127.0.0.1:{}", self.port))
                .await
                .expect("connects");
            client.append(request).await.expect("answered").into_inner()
        })
    }

    fn append_any(&self, runtime: &Runtime) {
        let answer = self.append(
            runtime,
            "orders-secret-1",
            ExpectedStreamRevision::Any(Empty {}),
        );
        assert!(
            matches!(answer.result, Some(append_resp::Result::Success(_))),
            "{answer:?}"
        );
    }

    /// Returns the node's recent log lines, as JSON.
    fn log(&self) -> String {
        let server = url(self.port);
        run(&[
            "node", "logs", "--last", "0", "-o", "json", "--server", &server,
        ])
        .exits(0)
        .out
    }
}

fn uuid_text() -> String {
    static COUNT: std::sync::atomic::AtomicU32 = std::sync::atomic::AtomicU32::new(0);
    let count = COUNT.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    format!("6f0d8f3a-1111-4222-8333-{count:012}")
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn attribute<'a>(attributes: &'a [KeyValue], key: &str) -> &'a Value {
    let found = attributes.iter().find(|attribute| attribute.key == key);
    found
        .and_then(|found| found.value.as_ref()?.value.as_ref())
        .unwrap_or_else(|| panic!("no {key}: {attributes:?}"))
}

fn text(value: &str) -> Value {
    Value::StringValue(value.to_owned())
}

fn runtime() -> Runtime {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .expect("a runtime")
}

const SOON: [(&str, &str); 1] = [("OTEL_BSP_SCHEDULE_DELAY", "50")];

#[test]
fn an_append_is_a_child_of_its_traceparent() {
    let runtime = runtime();
    let collector = Collector::default();
    let endpoint = collector.start(&runtime);
    let mut environment = vec![
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=a%20key"),
        ("OTEL_EXPORTER_OTLP_TRACES_HEADERS", ""), // counts as not set
        ("OTEL_SERVICE_NAME", "orders"),
        ("OTEL_RESOURCE_ATTRIBUTES", "zone=a"),
        ("OTEL_TRACES_SAMPLER", "parentbased_always_off"),
    ];
    environment.extend(SOON);
    let node = Served::start(&["--set", "otlp=true"], &environment);
    node.append_any(&runtime);
    let rejected = node.append(
        &runtime,
        "orders-secret-1",
        ExpectedStreamRevision::NoStream(Empty {}),
    );
    assert!(
        matches!(
            rejected.result,
            Some(append_resp::Result::WrongExpectedVersion(_))
        ),
        "{rejected:?}"
    );

    let spans = eventually("two calls and their steps", || {
        let spans = collector.spans();
        (spans.len() >= 4).then_some(spans)
    });
    assert!(
        spans.iter().all(|span| hex(&span.trace_id) == TRACE),
        "nothing else is sampled: {spans:#?}"
    );
    let of_kind = |kind: SpanKind| {
        spans
            .iter()
            .filter(move |span| span.kind == kind as i32)
            .collect::<Vec<_>>()
    };
    let calls = of_kind(SpanKind::Server);
    let steps = of_kind(SpanKind::Internal);
    assert_eq!((calls.len(), steps.len()), (2, 2), "{spans:#?}");
    for call in &calls {
        assert_eq!(call.name, "event_store.client.streams.Streams/Append");
        assert_eq!(hex(&call.parent_span_id), PARENT);
        assert_eq!(*attribute(&call.attributes, "rpc.system"), text("grpc"));
        assert_eq!(
            *attribute(&call.attributes, "rpc.service"),
            text("event_store.client.streams.Streams")
        );
        assert_eq!(*attribute(&call.attributes, "rpc.method"), text("Append"));
        assert_eq!(
            *attribute(&call.attributes, "rpc.grpc.status_code"),
            Value::IntValue(0)
        );
        assert_eq!(
            *attribute(&call.attributes, "server.address"),
            text("127.0.0.1")
        );
        assert_eq!(
            *attribute(&call.attributes, "server.port"),
            Value::IntValue(i64::from(node.port))
        );
        let step = steps
            .iter()
            .find(|step| step.parent_span_id == call.span_id)
            .expect("a step of this call");
        assert_eq!(step.name, "raft.propose");
        assert!(call.start_time_unix_nano <= step.start_time_unix_nano);
        assert!(step.end_time_unix_nano <= call.end_time_unix_nano);
    }
    let results: HashSet<_> = steps
        .iter()
        .map(|step| format!("{:?}", attribute(&step.attributes, "annals.result")))
        .collect();
    assert_eq!(
        results.len(),
        2,
        "one was applied, one rejected: {results:?}"
    );

    let received = collector.0.lock().expect("nobody panics");
    let resource = &received.traces[0].resource_spans[0];
    let attributes = &resource.resource.as_ref().expect("said").attributes;
    assert_eq!(*attribute(attributes, "service.name"), text("orders"));
    assert_eq!(*attribute(attributes, "zone"), text("a"));
    assert_eq!(
        *attribute(attributes, "service.instance.id"),
        text(&format!("127.0.0.1:{}", node.port))
    );
    assert!(
        received
            .keys
            .iter()
            .all(|key| key.as_deref() == Some("a key")),
        "{:?}",
        received.keys
    );
    let all = format!("{:?}", received.traces);
    assert!(
        !all.contains(SECRET) && !all.contains("orders-secret"),
        "neither payloads nor names of streams"
    );
}

#[test]
fn what_waits_at_a_stop_is_sent() {
    let runtime = runtime();
    let collector = Collector::default();
    let endpoint = collector.start(&runtime);
    let environment = [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_BSP_SCHEDULE_DELAY", "3600000"),
    ];
    let mut node = Served::start(&["--set", "otlp=true"], &environment);
    node.append_any(&runtime);
    assert_eq!(collector.calls(), 0, "it waits for others");
    assert_eq!(node.cluster.terminate(node.port), Some(0));
    assert!(
        collector
            .spans()
            .iter()
            .any(|span| hex(&span.trace_id) == TRACE)
    );
}

#[test]
fn nothing_is_sent_unless_configured() {
    let runtime = runtime();
    let collector = Collector::default();
    let endpoint = collector.start(&runtime);
    let mut environment = vec![("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str())];
    environment.extend(SOON);
    let mut node = Served::start(&[], &environment);
    node.append_any(&runtime);
    // It would have sent its data at the end at the latest.
    assert_eq!(node.cluster.terminate(node.port), Some(0));
    assert_eq!(collector.calls(), 0);
}

#[test]
fn a_collector_that_is_not_there_or_hangs_disturbs_no_append() {
    let runtime = runtime();
    let hanging = Collector::default();
    hanging.0.lock().expect("nobody panics").hangs = true;
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let silent = format!("http://{}", silent.local_addr().expect("bound"));
    for endpoint in [
        hanging.start(&runtime),
        silent,
        format!("http://127.0.0.1:{}", free_ports(1)),
    ] {
        let mut environment = vec![
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "100"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "x-key=hush-hush"),
            ("OTEL_BSP_MAX_QUEUE_SIZE", "4"),
            ("OTEL_BSP_MAX_EXPORT_BATCH_SIZE", "2"),
        ];
        environment.extend(SOON);
        let endpoint = format!("otlp_endpoint={endpoint}");
        let mut node = Served::start(&["--set", "otlp=true", "--set", &endpoint], &environment);
        for _ in 0..20 {
            node.append_any(&runtime);
        }
        let log = eventually("the failed export is logged", || {
            Some(node.log()).filter(|log| log.contains("ExportError"))
        });
        assert!(!log.contains(SECRET), "{log}");
        assert_eq!(node.cluster.terminate(node.port), Some(0), "{endpoint}");
    }
}

#[test]
fn a_collector_that_hangs_does_not_hold_up_a_stop() {
    let runtime = runtime();
    let collector = Collector::default();
    collector.0.lock().expect("nobody panics").hangs = true;
    let endpoint = collector.start(&runtime);
    let mut environment = vec![
        ("OTEL_EXPORTER_OTLP_ENDPOINT", endpoint.as_str()),
        ("OTEL_EXPORTER_OTLP_TIMEOUT", "3600000"),
    ];
    environment.extend(SOON);
    let mut node = Served::start(&["--set", "otlp=true"], &environment);
    node.append_any(&runtime);
    eventually("an export hangs", || (collector.calls() > 0).then_some(()));
    node.append_any(&runtime);
    assert_eq!(node.cluster.terminate(node.port), Some(0));
}

#[test]
fn a_collector_that_could_never_be_called_is_rejected_at_the_start() {
    let data = tempfile::tempdir().expect("a directory");
    let node = annals()
        .args([
            "serve",
            "--insecure",
            "--listen",
            "127.0.0.1:0",
            "--set",
            "otlp=true",
            "--data",
        ])
        .arg(data.path())
        .args(["--set", "otlp_endpoint=http://ada:hush@collector:4317"])
        .output()
        .expect("runs");
    let said = String::from_utf8_lossy(&node.stderr);
    assert_eq!(node.status.code(), Some(2), "{said}");
    assert!(
        said.contains("otlp_endpoint") && !said.contains("hush"),
        "{said}"
    );
}

#[test]
fn a_dry_run_reports_what_the_start_would() {
    for (variable, value, code) in [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", "collector:4317", 2),
        ("OTEL_BSP_MAX_QUEUE_SIZE", "x", 2),
        ("OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT", "x", 2),
        ("OTEL_TRACES_SAMPLER", "sometimes", 0),
        ("OTEL_TRACES_SAMPLER", "traceidratio", 0),
        ("OTEL_EXPORTER_OTLP_CLIENT_KEY", "key.pem", 0),
    ] {
        let node = annals()
            .args(["serve", "--dry-run", "--insecure", "--set", "otlp=true"])
            .env(variable, value)
            .output()
            .expect("runs");
        let said = String::from_utf8_lossy(&node.stderr);
        assert_eq!(node.status.code(), Some(code), "{said}");
        assert!(said.contains(variable), "{said}");
    }
}

#[test]
fn a_dry_run_opens_the_files_that_the_start_would() {
    for flags in [
        "--tls-cert missing.pem --tls-key missing.pem --tls-ca missing.pem",
        "--set admin_password_file=missing.pem",
    ] {
        let node = annals()
            .args(["serve", "--dry-run"])
            .args(flags.split(' '))
            .output()
            .expect("runs");
        let said = String::from_utf8_lossy(&node.stderr);
        assert_eq!(node.status.code(), Some(2), "{said}");
        assert!(said.contains("missing.pem"), "{said}");
    }
}

#[test]
fn a_variable_is_reported_if_the_export_is_off() {
    let node = annals()
        .args(["serve", "--dry-run", "--insecure"])
        .env("OTEL_SERVICE_NAME", "orders")
        .output()
        .expect("runs");
    let said = String::from_utf8_lossy(&node.stderr);
    assert!(said.contains("`OTEL_SERVICE_NAME` has no effect"), "{said}");
}

#[test]
fn log_lines_of_a_traced_call_name_their_trace() {
    let runtime = runtime();
    let endpoint = format!("otlp_endpoint=http://127.0.0.1:{}", free_ports(1));
    let node = Served::start(&["--set", "otlp=true", "--set", &endpoint], &[]);
    node.append_any(&runtime);
    // The change of the log level is logged inside its own call.
    run(&[
        "node",
        "log-level",
        "store=debug",
        "--server",
        &url(node.port),
    ])
    .exits(0);
    let lines = run(&[
        "node",
        "logs",
        "--last",
        "0",
        "-o",
        "json",
        "--server",
        &url(node.port),
    ])
    .exits(0)
    .lines();
    let line = lines
        .iter()
        .find(|line| line["message"] == "the log level was changed")
        .expect("logged");
    let trace = line["fields"]["trace_id"]
        .as_str()
        .unwrap_or_else(|| panic!("{line}"));
    assert!(
        trace.len() == 32 && trace.chars().all(|c| c.is_ascii_hexdigit()),
        "{trace}"
    );
    assert!(
        lines
            .iter()
            .any(|line| line["fields"]["trace_id"].is_null()),
        "lines of no call have none"
    );
}
