//! What Annals derives from streams: the log as it was, snapshots, projections.

use std::time::{Duration, Instant};

use kurrentdb::{
    CreateProjectionOptions, GetStateProjectionOptions, ProjectionClient, UpdateProjectionOptions,
};
use serde_json::{Value, json};

use crate::support::*;

#[tokio::test]
async fn a_stream_is_read_as_it_was() {
    let client = connect();
    let stream = make_live(&client, 2).await;
    let second = recorded(&read(&client, &stream).await.expect("read")[1])
        .position
        .commit;
    add(&client, &stream, 3).await;
    let then = read(&client, &format!("$at-{second}@{stream}"))
        .await
        .expect("read");
    assert_eq!(revisions(&then), range(0, 2));
}

#[tokio::test]
async fn a_projection_is_created_changed_and_read() {
    let client = connect();
    let projections = ProjectionClient::from(client.clone());
    let stream = make_live(&client, 3).await;
    let name = fresh();
    let count = |by: u32| {
        format!(
            "fromStream('{stream}').when({{ $init: () => ({{ n: 0 }}), $any: s => {{ s.n += {by} }} }})"
        )
    };
    let state = async |wanted: Value| {
        let until = Instant::now() + Duration::from_secs(30);
        loop {
            let options = GetStateProjectionOptions::default();
            let found = projections
                .get_state::<_, Value>(&name, &options)
                .await
                .expect("a state")
                .expect("JSON");
            if found == wanted {
                return;
            }
            assert!(Instant::now() < until, "{found} in place of {wanted}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    projections
        .create(&name, count(1), &CreateProjectionOptions::default())
        .await
        .expect("created");
    state(json!({ "n": 3.0 })).await;
    projections
        .update(&name, count(10), &UpdateProjectionOptions::default())
        .await
        .expect("updated");
    add(&client, &stream, 1).await;
    state(json!({ "n": 13.0 })).await;
    let status = projections
        .get_status(&name, &Default::default())
        .await
        .expect("a status")
        .expect("there");
    assert!(status.status.contains("Running"), "{}", status.status);
    projections
        .abort(&name, &Default::default())
        .await
        .expect("aborted");
    projections
        .reset(&name, &Default::default())
        .await
        .expect("reset");
    state(json!({})).await;
    projections
        .enable(&name, &Default::default())
        .await
        .expect("enabled");
    ProjectionClient::from(connect_to(&admin_url()))
        .restart_subsystem(&Default::default())
        .await
        .expect("restarted");
    state(json!({ "n": 40.0 })).await;
    let result = projections
        .get_result::<_, Value>(&name, &Default::default())
        .await;
    assert_eq!(
        result.expect("a result").expect("JSON"),
        json!({ "n": 40.0 })
    );
    projections
        .delete(&name, &Default::default())
        .await
        .expect_err("it runs");
    projections
        .disable(&name, &Default::default())
        .await
        .expect("stopped");
    projections
        .delete(&name, &Default::default())
        .await
        .expect("deleted");
}
