//! Puts a marker into every copy that a cluster makes of an event, and finds it there.
//!
//! Ada's e-mail address is the marker. Bob has the same kinds of copies, which must stay as they are.
//!
//! # Invariants
//! - The same reads run before and after an erasure, and each must return the marker before. So a read
//!   cannot pass merely because it looks in the wrong place.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use annals_client::scan::ScanQuery;
use annals_client::select::StateQuery;
use annals_client::{
    Client, Error, Expected, Filter, Group, GroupConsumer, GroupMessage, Item, Kind, Lifetime,
    NackAction, NewEvent, NewGroup, Place, Query, Recorded,
};
use annals_proto::annals::v1::Erasure;
use annals_proto::annals::v1::erasure_copy::State;
use anyhow::ensure;
use serde_json::{Value, json};
use uuid::Uuid;

use super::cluster::Fixture;
use super::erasures::{in_state, state_of_node};
use super::until;
use crate::support::WAIT_TIMEOUT;

pub(crate) const ADA: &str = "customer-ada";
const BOB: &str = "customer-bob";

/// The revision of the event with the marker. Ada's stream has one event before it and one after it.
pub(crate) const MARKED_REVISION: u64 = 1;

/// A state for each customer, with an index on the address, and result streams.
const CUSTOMERS: &str = "
    options({ columns: { email: 'text' }, indexes: [['email']], $everyResult: true });
    fromCategory('customer').foreachStream().when({
      $init: () => ({ email: null, visits: 0 }),
      EmailChanged: (s, e) => { s.email = e.data.email; },
      Visited: (s) => { s.visits += 1; },
    }).outputState()";

/// Emits a copy of the address.
pub(crate) const MAILER: &str = "
    fromCategory('customer').foreachStream().when({
      $init: () => ({}),
      EmailChanged: (s, e) => { emit('mail-' + e.streamId.slice(9), 'Queued', { to: e.data.email }); },
    })";

/// Emits a copy of that copy.
const SENDER: &str = "
    fromCategory('mail').foreachStream().when({
      $init: () => ({}),
      Queued: (s, e) => { emit('sent-' + e.streamId.slice(5), 'Sent', { to: e.data.to }); },
    })";

/// Fails at Ada's address, and quotes it in the reason.
const STRICT: &str = "
    fromCategory('customer').foreachStream().when({
      $init: () => ({ valid: 0 }),
      EmailChanged: (s, e) => {
        if (!e.data.email.includes('@')) throw new Error('invalid address ' + e.data.email);
        s.valid += 1;
      },
    })";

/// The projections that emit. Content can reach their later events through a state, so a report may
/// leave those events to the operator.
const EMITTERS: [&str; 2] = ["mailer", "sender"];

/// The streams with Bob's events and their copies.
const BOBS_STREAMS: [&str; 5] = [
    BOB,
    "$load-state@customer-bob",
    "$projections-customers-customer-bob-result",
    "mail-bob",
    "sent-bob",
];

/// An event with a marker, and its copies.
pub(crate) struct Copies {
    pub(crate) marker: String,
    /// The event as it was sent.
    pub(crate) event: NewEvent,
    pub(crate) position: u64,
    /// The group in which the event is parked (dead-lettered).
    pub(crate) parking: Group,
    /// The chain hash at the event's position.
    chain_hash: String,
    bobs_events: Vec<Recorded>,
}

/// Returns a string that occurs nowhere else, and that does not compress.
pub(crate) fn new_marker() -> String {
    let (_, random) = Uuid::now_v7().as_u64_pair();
    format!("marker{random:016x}")
}

pub(crate) fn event(event_type: &str, data: &Value) -> NewEvent {
    NewEvent::new(event_type, true, data.to_string())
}

/// Appends an event, and returns its position.
pub(crate) async fn append(client: &Client, stream: &str, event: NewEvent) -> u64 {
    let appended = client.append(stream, Expected::Any, vec![event]).await;
    appended.expect("appended").position.expect("a position")
}

pub(crate) async fn create_projection(client: &Client, name: &str, script: &str) {
    let lifetime = Lifetime::Continuous {
        name: name.to_owned(),
        emit: EMITTERS.contains(&name),
        track_emitted_streams: false,
    };
    let created = client.projections().create(&lifetime, script).await;
    created.expect("the projection is created");
}

/// Creates a group on Ada's stream, and joins it.
pub(crate) async fn join_new_group(
    client: &Client,
    name: &str,
    in_flight: u16,
) -> (Group, GroupConsumer) {
    let group = Group {
        source: ADA.to_owned(),
        name: name.to_owned(),
    };
    let settings = NewGroup {
        message_timeout: WAIT_TIMEOUT * 10,
        ..NewGroup::default()
    };
    let groups = client.groups();
    groups.create(&group, &settings).await.expect("created");
    let consumer = groups.consume(&group, in_flight).await.expect("joined");
    (group, consumer)
}

pub(crate) async fn receive(consumer: &mut GroupConsumer) -> GroupMessage {
    let next = tokio::time::timeout(WAIT_TIMEOUT, consumer.next()).await;
    next.expect("a message in time").expect("a message")
}

// Making the copies.
impl Copies {
    /// Writes the events of Ada and Bob, and waits until every node returns the marker from every copy.
    pub(crate) async fn make(cluster: &Fixture) -> Copies {
        let client = cluster.admin().await;
        for (name, script) in [
            ("customers", CUSTOMERS),
            ("mailer", MAILER),
            ("sender", SENDER),
            ("strict", STRICT),
        ] {
            create_projection(&client, name, script).await;
        }

        // Bob comes first, so all his copies exist once Ada's do.
        write_customer(&client, BOB, "bob@example.com").await;
        let marker = new_marker();
        let (event, position) = write_customer(&client, ADA, &marker).await;
        let parking = park(&client, &marker).await;

        let hash = client.cluster().hash(Some(position)).await;
        let mut copies = Copies {
            marker,
            event,
            position,
            parking,
            chain_hash: hash.expect("a hash").hash,
            bobs_events: Vec::new(),
        };
        copies.wait_until_in_every_response(cluster).await;
        copies.bobs_events = bobs_events(cluster).await;
        copies
    }

    async fn wait_until_in_every_response(&self, cluster: &Fixture) {
        for port in cluster.nodes.running() {
            until("every copy has the marker", async || {
                let mut responses = self.responses(cluster, port).await?;
                responses.retain(|_, response| !response.contains(&self.marker));
                ensure!(responses.is_empty(), "node {port}: {responses:#?}");
                Ok(())
            })
            .await;
        }
    }
}

/// Writes three events and a snapshot. Returns the event with the address, and its position.
async fn write_customer(client: &Client, stream: &str, email: &str) -> (NewEvent, u64) {
    let changed = NewEvent {
        metadata: json!({ "requestedBy": email }).to_string().into(),
        ..event("EmailChanged", &json!({ "email": email }))
    };
    append(client, stream, event("Visited", &json!({}))).await;
    let position = append(client, stream, changed.clone()).await;
    append(client, stream, event("Visited", &json!({}))).await;

    let state = json!({ "email": email }).to_string();
    let snapshots = client.snapshots("state");
    let saved = snapshots.save(stream, MARKED_REVISION + 1, state).await;
    saved.expect("the snapshot is saved");
    (changed, position)
}

/// Parks the event in a new group, with the marker in the reason.
async fn park(client: &Client, marker: &str) -> Group {
    let (group, mut consumer) = join_new_group(client, "parking", 1).await;
    let first = receive(&mut consumer).await;
    consumer.ack(&first).await.expect("sent");
    let marked = receive(&mut consumer).await;
    let reason = format!("cannot deliver to {marker}");
    let nack = consumer.nack(&marked, NackAction::Park, &reason).await;
    nack.expect("sent");

    // The next message shows that the group has received the nack.
    receive(&mut consumer).await;
    group
}

async fn bobs_events(cluster: &Fixture) -> Vec<Recorded> {
    let mut all = Vec::new();
    for stream in BOBS_STREAMS {
        let events = cluster.read(stream).await;
        assert!(!events.is_empty(), "{stream} has no events");
        all.extend(events);
    }
    all
}

// Finding the copies.
impl Copies {
    /// Returns the response of a node to each read that can reach a copy, by the name of the read.
    async fn responses(
        &self,
        cluster: &Fixture,
        port: u16,
    ) -> Result<BTreeMap<String, String>, Error> {
        let client = cluster.client(port);
        let mut responses = BTreeMap::new();

        // Streams and indexes, including their hidden events.
        let parked = self.parking.parked();
        for stream in [
            ADA,
            "$ce-customer",
            "$et-EmailChanged",
            "$snapshot-state@customer-ada",
            "$projections-customers-customer-ada-result",
            "$projections-customers-result",
            "$projections-strict-failed",
            "mail-ada",
            "sent-ada",
            &parked,
        ] {
            let query = Query {
                stream: Some(stream.to_owned()),
                hidden: !stream.starts_with("$ce-") && !stream.starts_with("$et-"),
                // The links of failures and parked events must have the marker themselves.
                resolve_links: !stream.ends_with("-failed") && stream != parked,
                ..Query::default()
            };
            responses.insert(stream.to_owned(), read(&client, &query).await?);
        }

        // Other ways to read events. The filter leaves out only the events that fill the Raft log.
        let prefixes = ["customer", "mail", "sent", "$"].map(str::to_owned);
        let log = Query {
            filter: Some(Filter::StreamPrefix(prefixes.into())),
            ..Query::default()
        };
        let past = Query {
            stream: Some(ADA.to_owned()),
            as_of: Some(Place::Position(self.position)),
            ..Query::default()
        };
        let load = Query {
            stream: Some(ADA.to_owned()),
            snapshot: Some("state".to_owned()),
            ..Query::default()
        };
        for (name, query) in [("the log", log), ("the past", past), ("a load", load)] {
            responses.insert(name.to_owned(), read(&client, &query).await?);
        }
        let scan = ScanQuery {
            types: vec!["EmailChanged".to_owned()],
            ..ScanQuery::default()
        };
        let scanned = client.events().scan(&scan).await?.collect().await?;
        responses.insert("a scan".to_owned(), format!("{scanned:?}"));

        responses.extend(self.projection_responses(&client).await?);
        for path in [
            "/api/streams/customer-ada",
            "/api/events?type=EmailChanged",
            &format!("/api/events/{}", self.event.id),
            "/api/projections/customers/state?partition=customer-ada",
            "/api/projections/customers/states",
        ] {
            responses.insert(path.to_owned(), cluster.get(port, path));
        }
        Ok(responses)
    }

    async fn projection_responses(&self, client: &Client) -> Result<Vec<(String, String)>, Error> {
        let projections = client.projections();
        let states = projections.partitions("customers", "", None, 0).await?;
        let result = projections.result("customers", ADA).await?;
        let failures = projections.failed("strict").await?;

        // An entry of the index that matches counts as the marker, even if its state is gone.
        let condition = format!("email={}", self.marker);
        let by_email = StateQuery {
            conditions: vec![condition.parse().expect("a condition")],
            ..StateQuery::default()
        };
        let mut selecting = projections.select("customers", &by_email).await?;
        assert_eq!(selecting.summary().index, "email");
        let matches = self.marker.repeat(selecting.collect().await?.len());

        Ok(vec![
            ("the states".to_owned(), format!("{states:?}")),
            ("the result".to_owned(), result.to_string()),
            ("the failed partitions".to_owned(), format!("{failures:?}")),
            ("the index of the states".to_owned(), matches),
        ])
    }
}

/// Returns everything that a linearizable read delivers, as a string.
async fn read(client: &Client, query: &Query) -> Result<String, Error> {
    let mut text = String::new();
    let read = async {
        let mut reading = client.linearizable().events().read(query).await?;
        while let Some(item) = reading.next().await? {
            if let Item::Event(resolved) = item {
                writeln!(text, "{resolved:?}").expect("a string can be written");
            }
        }
        Ok::<(), Error>(())
    };
    match read.await {
        Ok(()) => Ok(text),
        Err(error @ Error::StreamDeleted(_)) => Ok(error.to_string()),
        Err(error) if error.kind() == Kind::NotFound => Ok(error.to_string()),
        Err(error) => Err(error),
    }
}

// Assertions after an erasure.
impl Copies {
    /// Asserts that the report has every kind of copy as done, and leaves only the expected ones to
    /// the operator.
    pub(crate) fn assert_reported_done(&self, cluster: &Fixture, report: &Erasure) {
        let done = in_state(report, State::Done);
        for kind in [
            "events",
            "snapshots",
            "projection-states",
            "result-streams",
            "emitted-events",
            "parked-events",
        ] {
            let is_done = done.iter().any(|copy| copy.kind == kind);
            assert!(is_done, "no row of {kind} is done: {report:#?}");
        }
        for port in cluster.nodes.ports() {
            assert_eq!(state_of_node(report, port), State::Done, "{report:#?}");
        }
        for copy in in_state(report, State::Manual) {
            let is_untraceable = copy.kind == "emitted-events" && EMITTERS.contains(&&*copy.name);
            assert!(copy.kind == "backup" || is_untraceable, "{copy:#?}");
        }
        assert!(!format!("{report:?}").contains(&self.marker), "{report:#?}");
    }

    /// Asserts that no running node returns the marker, and that nothing else has changed.
    pub(crate) async fn assert_in_no_response(&self, cluster: &Fixture) {
        for port in cluster.nodes.running() {
            // Only a failed read is repeated. The marker must be gone at the first attempt.
            let mut responses = until("the node responds", async || {
                Ok(self.responses(cluster, port).await?)
            })
            .await;
            responses.retain(|_, response| response.contains(&self.marker));
            assert!(responses.is_empty(), "node {port} returns {responses:#?}");

            let client = cluster.client(port);
            let hash = client.cluster().hash(Some(self.position)).await;
            assert_eq!(hash.expect("a hash").hash, self.chain_hash);
            let bob = client.projections().state("customers", BOB).await;
            let expected = json!({ "email": "bob@example.com", "visits": 2 });
            assert_eq!(bob.expect("a state"), expected);
        }

        // Correcting the states has not emitted anything again.
        assert_eq!(bobs_events(cluster).await, self.bobs_events);
        assert_eq!(cluster.read("mail-ada").await, []);
        assert_eq!(cluster.read("sent-ada").await, []);
    }

    /// Kills all nodes, and asserts that their files and logs do not have the marker.
    pub(crate) fn assert_in_no_file(&self, cluster: &mut Fixture) {
        cluster.kill_all();
        for port in cluster.nodes.ports() {
            cluster.assert_files_clean(port, &self.marker);
        }
    }

    /// Asserts all of the above, and that the replicas are equal.
    pub(crate) async fn assert_erased(&self, cluster: &mut Fixture, report: &Erasure) {
        self.assert_reported_done(cluster, report);
        self.assert_in_no_response(cluster).await;
        cluster.assert_replicas_equal().await;
        self.assert_in_no_file(cluster);
    }
}
