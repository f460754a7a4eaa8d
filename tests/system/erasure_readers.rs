//! Readers after a redaction, on a real node: consumer groups, snapshots, reads in progress, and the
//! toolkit.

use std::convert::Infallible;
use std::time::Duration;

use annals_client::erasures::{Request, Subject};
use annals_client::{
    Client, Expected, Group, GroupConsumer, GroupMessage, Item, NackAction, NewEvent, NewGroup,
    Place, Query,
};
use annals_es::{Annals, Decider, Kurrent, Repository, SavedState, Snapshot, Store as _};
use serde::{Deserialize, Serialize};

use tonic::transport::Endpoint;

use crate::support::Running;

const TIMEOUT: Duration = Duration::from_secs(60);

fn start() -> (Running, Client) {
    let node = Running::dev(1, &[]);
    let client = Client::from_connection_string(&node.app_url()).expect("a valid URL");
    (node, client)
}

/// Appends one event for each of the data, and returns their positions.
async fn append(client: &Client, stream: &str, data: &[&str]) -> Vec<u64> {
    let mut positions = Vec::new();
    for data in data {
        let event = NewEvent::new("Noted", false, data.to_string());
        let appended = client.append(stream, Expected::Any, vec![event]).await;
        positions.push(appended.expect("appended").position.expect("a position"));
    }
    positions
}

async fn redact(node: &Running, positions: &[u64]) {
    let client = Client::from_connection_string(&node.admin_url()).expect("a valid URL");
    let request = Request::new(Subject::positions(positions.to_vec()), "ticket 12");
    client.erasures().start(&request).await.expect("accepted");
}

async fn eventually(what: &str, condition: impl AsyncFn() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.expect(what);
}

fn query(stream: &str) -> Query {
    Query {
        stream: Some(stream.to_owned()),
        ..Query::default()
    }
}

/// Creates a group that resolves links, and connects a consumer with one slot.
async fn consume(client: &Client, source: &str) -> (Group, GroupConsumer) {
    let group = Group {
        source: source.to_owned(),
        name: "mailer".to_owned(),
    };
    let settings = NewGroup {
        resolve_links: true,
        message_timeout: 10 * TIMEOUT,
        ..NewGroup::default()
    };
    client
        .groups()
        .create(&group, &settings)
        .await
        .expect("created");
    let consumer = client.groups().consume(&group, 1).await.expect("connected");
    (group, consumer)
}

async fn receive(consumer: &mut GroupConsumer, data: &str) -> GroupMessage {
    let message = tokio::time::timeout(TIMEOUT, consumer.next()).await;
    let message = message
        .expect("a message arrives")
        .expect("still connected");
    let event = message.resolved.event.as_ref().expect("an event");
    assert_eq!(event.data, data);
    message
}

async fn parked_count(client: &Client, group: &Group) -> i64 {
    client
        .groups()
        .info(group)
        .await
        .expect("it exists")
        .parked_message_count
}

#[tokio::test]
async fn a_group_discards_redacted_events_and_ignores_their_nacks() {
    let (node, client) = start();
    for (source, stream) in [("order-1", "order-1"), ("$ce-invoice", "invoice-1")] {
        let positions = append(&client, stream, &["in flight", "waiting", "kept"]).await;
        let (group, mut consumer) = consume(&client, source).await;
        let in_flight = receive(&mut consumer, "in flight").await;

        redact(&node, &positions[..2]).await;
        consumer
            .nack(&in_flight, NackAction::Park, "it says: in flight")
            .await
            .expect("sent");
        let kept = receive(&mut consumer, "kept").await;
        consumer
            .nack(&kept, NackAction::Park, "not redacted")
            .await
            .expect("sent");

        eventually("the other event is parked", async || {
            parked_count(&client, &group).await > 0
        })
        .await;
        let parked = client
            .events()
            .read(&query(&group.parked()))
            .await
            .expect("it exists");
        let links = parked.collect().await.expect("read");
        let links: Vec<_> = links
            .iter()
            .map(|link| (link.revision, link.data.clone()))
            .collect();
        assert_eq!(links, [(0, format!("2@{stream}").into())]);
    }
}

#[tokio::test]
async fn a_redacted_parked_event_is_neither_counted_nor_replayed() {
    let (node, client) = start();
    let data = ["first", "second", "third"];
    let positions = append(&client, "order-1", &data).await;
    let (group, mut consumer) = consume(&client, "order-1").await;
    for data in data {
        let message = receive(&mut consumer, data).await;
        consumer
            .nack(&message, NackAction::Park, data)
            .await
            .expect("sent");
    }
    eventually("all are parked", async || {
        parked_count(&client, &group).await == 3
    })
    .await;

    redact(&node, &positions[..2]).await;
    eventually("their links are redacted", async || {
        parked_count(&client, &group).await == 1
    })
    .await;

    client.groups().replay(&group, None).await.expect("started");
    let replayed = receive(&mut consumer, "third").await;
    assert_eq!(parked_count(&client, &group).await, 0);
    consumer.ack(&replayed).await.expect("sent");
    append(&client, "order-1", &["fourth"]).await;
    receive(&mut consumer, "fourth").await;
}

#[tokio::test]
async fn a_load_ignores_the_snapshots_from_before_a_redaction() {
    let (node, client) = start();
    let snapshots = client.snapshots("cart");
    append(&client, "order-1", &["first"]).await;
    snapshots.save("order-1", 0, "early").await.expect("saved");
    let positions = append(&client, "order-1", &["secret", "third"]).await;
    snapshots.save("order-1", 2, "secret").await.expect("saved");
    let before = append(&client, "other-1", &["later"]).await[0];
    redact(&node, &positions[..1]).await;

    for as_of in [None, Some(Place::Position(before))] {
        let load = Query {
            snapshot: Some("cart".to_owned()),
            as_of,
            ..query("order-1")
        };
        let reading = client.events().read(&load).await.expect("it exists");
        assert_eq!(reading.caveats().first_missing, None);
        let events = reading.collect().await.expect("read");
        let data: Vec<_> = events.iter().map(|event| event.data.clone()).collect();
        assert_eq!(data, ["first", "{}", "third"]);
    }
    let rejected = snapshots.save("order-1", 2, "secret").await;
    assert!(rejected.is_err(), "snapshots are paused");
}

#[tokio::test]
async fn a_read_of_the_past_has_a_placeholder_and_is_complete() {
    let (node, client) = start();
    let positions = append(&client, "order-1", &["first", "secret", "third"]).await;
    redact(&node, &positions[1..2]).await;

    let past = Query {
        as_of: Some(Place::Position(positions[1])),
        ..query("order-1")
    };
    let reading = client.events().read(&past).await.expect("it exists");
    assert_eq!(reading.caveats().first_missing, None);
    assert!(reading.caveats().scavenged >= Some(positions[1]));
    let events = reading.collect().await.expect("read");
    let types: Vec<_> = events.iter().map(|event| &event.event_type[..]).collect();
    assert_eq!(types, ["Noted", "$erased"]);
}

#[tokio::test]
async fn a_stalled_read_does_not_send_the_page_that_it_had_prepared() {
    const REDACTED: usize = 40;
    let (node, client) = start();
    let data = "x".repeat(16 * 1024);
    let positions = append(&client, "order-1", &[data.as_str(); 100]).await;

    // With this window, the node stalls before the page of the redacted event, which it has prefetched.
    let endpoint = Endpoint::from_shared(format!("http://127.0.0.1:{}", node.port)).expect("valid");
    let channel = endpoint
        .initial_stream_window_size(128 * 1024)
        .connect()
        .await
        .expect("connects");
    let slow = Client::on_channel(channel, client.headers());
    let mut reading = slow
        .events()
        .read(&query("order-1"))
        .await
        .expect("it exists");
    tokio::time::sleep(Duration::from_secs(1)).await;
    redact(&node, &[positions[REDACTED]]).await;

    let mut received = Vec::new();
    while let Some(item) = reading.next().await.expect("the read continues") {
        if let Item::Event(resolved) = item {
            let event = resolved.event.expect("an event");
            assert_eq!(event.data == "{}", event.position == positions[REDACTED]);
            received.push(event.position);
        }
    }
    assert_eq!(received, positions);
    assert_eq!(reading.last_revision(), Some(99));
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Notes(Vec<String>);

#[derive(Serialize, Deserialize)]
enum NoteEvent {
    Noted { text: String },
}

impl Decider for Notes {
    const NAME: &'static str = "notes";
    type Command = &'static str;
    type Event = NoteEvent;
    type Rejection = Infallible;

    fn decide(&self, text: &&'static str) -> Result<Vec<NoteEvent>, Infallible> {
        Ok(vec![NoteEvent::Noted {
            text: (*text).to_owned(),
        }])
    }

    fn evolve(&mut self, NoteEvent::Noted { text }: &NoteEvent) {
        self.0.push(text.clone());
    }
}

impl Snapshot for Notes {
    const VERSION: u32 = 1;
}

/// Executes a command, and returns the position of its event.
async fn note(notes: &Repository<Notes, Annals>, text: &'static str) -> u64 {
    let done = notes.execute("1", &text).await.expect("executed");
    done.position.expect("it has an event").get()
}

#[tokio::test]
async fn commands_continue_after_the_last_event_or_all_events_were_redacted() {
    let (node, client) = start();

    // Each command tries to save a snapshot, which the server rejects after a redaction.
    let notes = Repository::<Notes, _>::new(Annals::new(client.clone())).snapshots(0);
    let first = note(&notes, "first").await;
    let second = note(&notes, "second").await;

    redact(&node, &[second]).await;
    let third = note(&notes, "third").await;
    let loaded = notes.load("1").await.expect("loaded");
    assert_eq!(loaded.state.0, ["first", "third"]);

    redact(&node, &[first, third]).await;
    let done = notes.execute("1", &"fourth").await.expect("executed");
    assert_eq!(done.state.0, ["fourth"]);
    assert_eq!(done.revision, Some(3));
}

#[tokio::test]
async fn a_snapshot_in_an_ordinary_stream_can_replace_a_redacted_one() {
    let (node, client) = start();
    let store = Kurrent::new(client.clone());
    append(&client, "order-1", &["first", "second"]).await;
    let saved = |through| SavedState {
        through,
        state: "{}".into(),
    };
    store
        .save_snapshot("order-1", "cart", saved(1))
        .await
        .expect("saved");
    let stored = store
        .last("snapshot-cart-order-1")
        .await
        .expect("read")
        .expect("a snapshot");
    redact(&node, &[stored.position.get()]).await;

    store
        .save_snapshot("order-1", "cart", saved(0))
        .await
        .expect("saved");
    let (loaded, _) = store
        .load_snapshot("order-1", "cart", 10)
        .await
        .expect("loaded");
    assert_eq!(loaded, Some(saved(0)));
}
