//! The option `salt_events`: the checksum that a stub keeps says nothing about the content.

use std::collections::BTreeSet;

use annals_client::{Client, Expected, NewEvent, Query};
use annals_proto::annals::v1::RecordsRequest;
use annals_proto::annals::v1::records_reply::Content;

use super::nodes::{ADMIN, ANN, Fixture, read};

/// The number of streams that get the same event.
const COPIES: usize = 4;

/// Appends the same event, with the same id, to several streams. Returns it with its positions.
async fn append_copies(client: &Client) -> (NewEvent, Vec<u64>) {
    let event = NewEvent::new("Born", true, r#"{"on":"1815-12-10"}"#);
    let mut positions = Vec::new();
    for number in 0..COPIES {
        let stream = format!("person-{number}");
        let appended = client.append(&stream, Expected::NoStream, vec![event.clone()]);
        let position = appended.await.expect("appended").position;
        positions.push(position.expect("a position"));
    }
    (event, positions)
}

/// Returns the distinct checksums of the events at these positions.
async fn checksums(port: u16, positions: &[u64]) -> BTreeSet<Vec<u8>> {
    let backups = ADMIN.client(port).backups();
    let request = RecordsRequest::default();
    let mut replies = backups.records(request).await.expect("accepted");
    let mut records = Vec::new();
    while let Some(reply) = replies.next().await.expect("a reply") {
        if let Content::Chunk(chunk) = reply {
            records.extend(chunk.records);
        }
    }

    // The offset is in docs/internals/storage-format.md#record.
    let mut checksums = BTreeSet::new();
    for position in positions {
        let index = usize::try_from(position - 1).expect("a short log");
        checksums.insert(records[index][46..50].to_vec());
    }
    checksums
}

#[tokio::test]
async fn equal_events_have_the_same_checksum_by_default() {
    let nodes = Fixture::start(1, &[]);
    let (_, positions) = append_copies(&ANN.client(nodes.cluster.first())).await;
    assert_eq!(checksums(nodes.cluster.first(), &positions).await.len(), 1);
}

#[tokio::test]
async fn salted_events_have_unrelated_checksums_that_all_nodes_agree_on() {
    let mut nodes = Fixture::start(3, &["salt_events=true"]);
    let client = ANN.client(nodes.cluster.follower());
    let (event, positions) = append_copies(&client).await;

    // A retry gets another salt, and is still recognised.
    let retry = client.append("person-0", Expected::NoStream, vec![event.clone()]);
    assert_eq!(retry.await.expect("repeated").position, Some(positions[0]));

    let expected = checksums(nodes.cluster.first(), &positions).await;
    assert_eq!(expected.len(), COPIES);
    for port in nodes.cluster.ports() {
        assert_eq!(checksums(port, &positions).await, expected, "on {port}");

        let query = Query {
            stream: Some("person-0".to_owned()),
            ..Query::default()
        };
        let events = read(&ANN.client(port), query).await;
        assert_eq!(events.len(), 1);
        assert_eq!(events[0].data, event.data);
        assert_eq!(events[0].created_by.as_deref(), Some(ANN.login));
    }
    nodes.run(ADMIN, &["cluster", "hash"]);

    for dump in nodes.stop_and_verify() {
        let copies = dump.iter().filter(|line| line["type"] == "Born");
        assert_eq!(copies.count(), COPIES);
    }
}
