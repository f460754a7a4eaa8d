//! `Events.Scan`: its pages, and the ways in which it can end. The tests of `annals-reading` check
//! which events are rows.

use std::time::Duration;

use annals_proto::annals::v1::events_client::EventsClient;
use annals_proto::annals::v1::maintenance_client::MaintenanceClient;
use annals_proto::annals::v1::place::At;
use annals_proto::annals::v1::scan_page::Values;
use annals_proto::annals::v1::scan_request::Field;
use annals_proto::annals::v1::{DrainRequest, Place, ScanPage, ScanRequest};
use annals_proto::event_store::client::operations::operations_client::OperationsClient;
use annals_proto::event_store::client::operations::{StartScavengeReq, start_scavenge_req};
use annals_proto::event_store::client::streams::append_req::ProposedMessage;
use bytes::Bytes;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status, Streaming};
use uuid::Uuid;

use super::node::*;
use super::requests::*;

const MIB: usize = 1024 * 1024;

fn place(at: At) -> Option<Place> {
    Some(Place { at: Some(at) })
}

fn scan_of(stream: &str, fields: &[Field]) -> ScanRequest {
    ScanRequest {
        streams: vec![stream.to_owned()],
        fields: fields.iter().map(|field| i32::from(*field)).collect(),
        ..ScanRequest::default()
    }
}

async fn begin(channel: &Channel, request: ScanRequest) -> Result<Streaming<ScanPage>, Status> {
    let mut client = EventsClient::new(channel.clone()).max_decoding_message_size(17 * MIB);
    Ok(client.scan(request).await?.into_inner())
}

/// Receives the remaining pages. A scan must be done exactly if it ends without an error.
pub(crate) async fn rest(mut stream: Streaming<ScanPage>) -> Result<Vec<ScanPage>, Status> {
    let mut pages: Vec<ScanPage> = Vec::new();
    loop {
        let is_done = pages.last().is_some_and(|page| page.done);
        let message = tokio::time::timeout(PATIENCE, stream.message()).await;
        let message = message.expect("in time");
        assert_eq!(matches!(message, Ok(None)), is_done);
        match message? {
            Some(page) => pages.push(page),
            None => return Ok(pages),
        }
    }
}

async fn scan(channel: &Channel, request: ScanRequest) -> Result<Vec<ScanPage>, Status> {
    rest(begin(channel, request).await?).await
}

fn values(strings: &[&str]) -> Option<Values> {
    Some(Values {
        bytes: strings.concat().into(),
        lengths: strings.iter().map(|string| string.len() as u32).collect(),
    })
}

fn revisions_of(pages: &[ScanPage]) -> Vec<u64> {
    let revisions = pages.iter().flat_map(|page| &page.revisions);
    revisions.copied().collect()
}

fn sized(bytes: usize) -> ProposedMessage {
    ProposedMessage {
        data: Bytes::from(vec![b'x'; bytes]),
        ..event("Sized")
    }
}

#[tokio::test]
async fn a_page_has_the_requested_columns() {
    let (_node, channel) = serving().await;
    let category = word("columns");
    let stream = format!("{category}-1");
    let metadata = r#"{"$correlationId":"flow","$tags":["a","b"]}"#;
    let correlated = ProposedMessage {
        custom_metadata: metadata.into(),
        ..event("Placed")
    };
    let appended = [correlated, link(0, "other")];
    let last = must_append(&channel, &stream, &appended).await;
    let responses = read(&channel, forwards(&stream)).await.expect("read");
    let created = original(events_of(&responses)[0]).metadata["created"].parse();
    let id = |event| Uuid::parse_str(&id_of(event)).expect("a UUID").into_bytes();

    let request = ScanRequest {
        fields: (1..=13).collect(),
        ..scan_of(&stream, &[])
    };
    let pages = scan(&channel, request).await.expect("scanned");
    let first = &pages[0];
    assert_eq!((first.rows, first.through, first.done), (0, 0, false));
    let snapshot = first.snapshot.expect("a snapshot");
    assert_eq!(snapshot.position, first.as_of);
    let header = ScanPage {
        snapshot: Some(snapshot),
        as_of: first.as_of,
        until: first.as_of,
        through: first.as_of,
        done: true,
        rows: 2,
        examined: Some(2),
        ..ScanPage::default()
    };
    let expected = ScanPage {
        positions: vec![last - 1, last],
        streams: values(&[&stream, &stream]),
        categories: values(&[&category, &category]),
        revisions: vec![0, 1],
        types: values(&["Placed", "$>"]),
        ids: appended.iter().flat_map(id).collect(),
        created: vec![created.expect("ticks"); 2],
        created_by: values(&["", ""]),
        correlations: values(&["flow", ""]),
        tags: values(&["a\0b", ""]),
        is_json: vec![true, false],
        data: values(&["{}", "0@other"]),
        metadata: values(&[metadata, ""]),
        ..header.clone()
    };
    assert_eq!(pages.last(), Some(&expected));

    let only_count = ScanRequest {
        snapshot: Some(snapshot),
        as_of: place(At::Position(first.as_of)),
        ..scan_of(&stream, &[])
    };
    let pages = scan(&channel, only_count).await.expect("scanned");
    assert_eq!(pages.last(), Some(&header));
}

#[tokio::test]
async fn bounds_are_resolved_and_limited_to_the_position_of_the_scan() {
    let (_node, channel) = serving().await;
    let stream = fresh("bounds");
    let first = must_append(&channel, &stream, &events(2)).await;
    let second = must_append(&channel, &stream, &events(2)).await;
    must_append(&channel, &stream, &events(2)).await;
    let whole = scan_of(&stream, &[Field::Revision, Field::Created]);

    let past = ScanRequest {
        as_of: place(At::Position(second)),
        after: place(At::Position(first)),
        until: place(At::Position(u64::MAX)),
        ..whole.clone()
    };
    let pages = scan(&channel, past.clone()).await.expect("scanned");
    assert_eq!(revisions_of(&pages), [2, 3]);
    assert_eq!((pages[0].after, pages[0].until), (first, second));

    // Both events of an append have the same time.
    let created = pages.last().expect("a page").created[0];
    let one_tick = ScanRequest {
        after: place(At::Time(created - 1)),
        until: place(At::Time(created)),
        backwards: true,
        ..whole.clone()
    };
    let pages = scan(&channel, one_tick).await.expect("scanned");
    assert_eq!(revisions_of(&pages), [3, 2]);

    let explain = ScanRequest {
        explain: true,
        ..past
    };
    let pages = scan(&channel, explain).await.expect("explained");
    let plan = pages[0].plan.as_ref().expect("a plan");
    assert_eq!((pages.len(), plan.entries), (1, 2));
    assert_eq!(plan.lists, [stream]);

    let only_position = ScanRequest {
        limit: Some(0),
        ..whole
    };
    let pages = scan(&channel, only_position).await.expect("scanned");
    assert_eq!((pages.len(), &pages[0].plan), (1, &None));
    assert!(pages[0].as_of > second);
}

#[tokio::test]
async fn invalid_scans_are_rejected() {
    let (_node, channel) = serving().await;
    let last = must_append(&channel, &fresh("invalid"), &events(2)).await;
    let changes: [&dyn Fn(&mut ScanRequest); 7] = [
        &|request| request.fields = vec![0],
        &|request| request.fields = vec![14],
        &|request| request.tags = vec!["t".to_owned(); 17],
        &|request| request.types = vec!["T".to_owned(); 1_000],
        &|request| request.stream_prefix = "x".repeat(256 * 1024),
        &|request| request.after = place(At::Revision(1)),
        &|request| request.as_of = place(At::Position(last - 1)),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut request = scan_of("a", &[]);
        change(&mut request);
        let status = scan(&channel, request).await.expect_err("rejected");
        assert_eq!(status.code(), Code::InvalidArgument, "change {number}");
    }

    let future = ScanRequest {
        as_of: place(At::Position(1 << 40)),
        ..ScanRequest::default()
    };
    let status = scan(&channel, future).await.expect_err("not reached");
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_serving(&channel).await;
}

#[tokio::test]
async fn a_page_has_at_most_a_mebibyte_or_one_row() {
    let node = start();
    let channel = connect(&node.address).await;
    let sizes = [10, 600_000, 600_000, 15 * MIB, 10, 2 * MIB];
    for bytes in sizes {
        must_append(&channel, "large", &[sized(bytes)]).await;
    }
    let pages = scan(&channel, scan_of("large", &[Field::Data])).await;
    let mut received = Vec::new();
    for data in pages
        .expect("scanned")
        .into_iter()
        .filter_map(|page| page.data)
    {
        assert!(data.bytes.len() <= MIB || data.lengths.len() == 1);
        received.extend(data.lengths.iter().map(|length| *length as usize));
    }
    assert_eq!(received, sizes);
    node.stop.cancel();
}

/// A scan whose client has stopped reading long before its end.
struct Stalled {
    node: Node,
    /// Another connection to the node.
    channel: Channel,
    pages: Streaming<ScanPage>,
}

const STALLED_STREAM: &str = "stalled";
const STALLED_EVENTS: u64 = 80;
const NEVER_MS: u64 = 600_000;

async fn stalled(stall_timeout_ms: u64, hidden: bool) -> Stalled {
    let node = start_with(|config| config.stall_timeout_ms = stall_timeout_ms);
    let channel = connect(&node.address).await;
    for _ in 0..STALLED_EVENTS {
        must_append(&channel, STALLED_STREAM, &[sized(100_000)]).await;
    }
    let endpoint = Endpoint::try_from(format!("http://{}", node.address)).expect("an address");
    let endpoint = endpoint.initial_stream_window_size(65_535);
    let narrow = endpoint.connect().await.expect("it listens");
    let request = ScanRequest {
        hidden,
        ..scan_of(STALLED_STREAM, &[Field::Revision, Field::Data])
    };
    let pages = begin(&narrow, request).await.expect("started");
    Stalled {
        node,
        channel,
        pages,
    }
}

async fn until_metric(node: &Node, series: &str, at_least: f64) {
    let reached = async {
        while metric(&node.address, series) < at_least {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(PATIENCE, reached).await;
    waited.unwrap_or_else(|_| panic!("{series} stays below {at_least}"));
}

/// Removes the events of the stream, which must be deleted. Returns how many of its own scans were overtaken.
async fn scavenge_stalled_stream(scan: &Stalled) -> u32 {
    let options = start_scavenge_req::Options {
        thread_count: 1,
        start_from_chunk: 0,
    };
    let request = StartScavengeReq {
        options: Some(options),
    };
    let mut operations = OperationsClient::new(scan.channel.clone());
    operations.start_scavenge(request).await.expect("started");

    // A new scan succeeds once the scavenge has ended, and finds nothing.
    let again = ScanRequest {
        hidden: true,
        ..scan_of(STALLED_STREAM, &[])
    };
    let scavenged = async {
        let mut overtaken = 0;
        loop {
            let pages = self::scan(&scan.channel, again.clone()).await;
            overtaken += u32::from(pages.is_err());
            if pages.is_ok_and(|pages| pages.iter().all(|page| page.rows == 0)) {
                break overtaken;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let waited = tokio::time::timeout(PATIENCE, scavenged).await;
    waited.expect("the scavenge ends")
}

const PARKED: &str = "annals_readers_parked_total";

#[tokio::test]
async fn a_page_that_was_freed_is_sent_again_from_where_the_client_stopped() {
    let scan = stalled(100, false).await;
    until_metric(&scan.node, PARKED, 1.0).await;
    // The scan keeps its snapshot.
    let deleted = delete(&scan.channel, STALLED_STREAM).await;
    deleted.expect("deleted");
    let pages = rest(scan.pages).await.expect("complete");
    assert!(revisions_of(&pages).into_iter().eq(0..STALLED_EVENTS));
    for data in pages.iter().filter_map(|page| page.data.as_ref()) {
        assert!(data.bytes.iter().all(|byte| *byte == b'x'));
    }
    scan.node.stop.cancel();
}

#[tokio::test]
async fn a_scan_fails_if_a_page_that_was_sent_in_part_has_changed() {
    let scan = stalled(100, false).await;
    until_metric(&scan.node, PARKED, 1.0).await;
    let deleted = delete(&scan.channel, STALLED_STREAM).await;
    deleted.expect("deleted");
    let others = scavenge_stalled_stream(&scan).await;
    rest(scan.pages).await.expect_err("incomplete");
    let interrupted = r#"annals_read_requests_total{api="scan",result="interrupted"}"#;
    assert_eq!(
        metric(&scan.node.address, interrupted),
        f64::from(others + 1)
    );
    scan.node.stop.cancel();
}

#[tokio::test]
async fn a_shutdown_fails_a_scan() {
    let scan = stalled(NEVER_MS, false).await;
    scan.node.stop.cancel();
    // The node rejects new scans from the time at which it ends the running ones.
    while begin(&scan.channel, scan_of("a", &[])).await.is_ok() {}
    rest(scan.pages).await.expect_err("incomplete");
}

#[tokio::test]
async fn a_drain_ends_a_scan_with_a_retryable_error() {
    let scan = stalled(NEVER_MS, false).await;
    let mut maintenance = MaintenanceClient::new(scan.channel.clone());
    let drain = maintenance.drain(DrainRequest::default()).await;
    let _draining = drain.expect("started");
    // The node rejects new subscriptions from the time at which it ends long calls.
    while open(&scan.channel, subscribing(forwards("a")))
        .await
        .is_ok()
    {}

    let status = rest(scan.pages).await.expect_err("incomplete");
    assert_eq!(status.code(), Code::Unavailable, "{status}");
    scan.node.stop.cancel();
}

#[tokio::test]
async fn a_scavenge_fails_a_scan_of_hidden_events() {
    let scan = stalled(NEVER_MS, true).await;
    let deleted = delete(&scan.channel, STALLED_STREAM).await;
    deleted.expect("deleted");
    scavenge_stalled_stream(&scan).await;

    let status = rest(scan.pages).await.expect_err("incomplete");
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    scan.node.stop.cancel();
}
