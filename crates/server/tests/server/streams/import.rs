//! Imports, as a client other than `annals log import` may send them.

use annals_proto::annals::v1::backup_client::BackupClient;
use annals_proto::annals::v1::{ImportAnswer, ImportBatch, import_batch};
use bytes::Bytes;
use futures::stream;
use tonic::transport::Channel;
use tonic::{Code, Status};
use uuid::Uuid;

use super::node::{assert_serving, serving};
use super::requests::fresh;

/// Imports one batch in which each event has a stream and a type of its own, and 32 tags.
async fn import_costly(channel: &Channel, count: usize) -> Result<Option<ImportAnswer>, Status> {
    let tags: Vec<String> = (0..32).map(|tag| format!("\"{tag}\"")).collect();
    let metadata = Bytes::from(format!(r#"{{"$tags":[{}]}}"#, tags.join(",")));
    let event = |number: usize| import_batch::Event {
        stream: fresh("imported"),
        id: Bytes::copy_from_slice(Uuid::new_v4().as_bytes()),
        r#type: format!("T{number}"),
        metadata: metadata.clone(),
        ..import_batch::Event::default()
    };
    let batch = ImportBatch {
        sequence: 1,
        events: (0..count).map(event).collect(),
        allow_new_times: true,
    };
    let mut client = BackupClient::new(channel.clone());
    let mut answers = client.import(stream::iter([batch])).await?.into_inner();
    answers.message().await
}

#[tokio::test]
async fn the_cost_of_a_batch_is_limited_like_that_of_an_append() {
    let (_node, channel) = serving().await;
    let imported = import_costly(&channel, 20).await;
    assert!(imported.expect("within the limit").is_some());

    let rejected = import_costly(&channel, annals_core::import::EVENTS_MAX).await;
    let status = rejected.expect_err("above the limit");
    assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    assert!(status.message().contains("too many tags"), "{status}");
    assert_serving(&channel).await;
}
