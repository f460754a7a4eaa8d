//! Sends a notification for each alarm. This is a consumer group, not a read model: a notification
//! cannot be rolled back, and one that fails must not block the others.

use std::convert::Infallible;
use std::time::Duration;

use annals_es::client::{Client, Error, Group, Kind, NackAction, NewGroup};
use annals_es::{BoxError, Recorded};
use serde_json::Value;

pub(crate) async fn run(client: Client) {
    loop {
        let Err(error) = consume(&client).await;
        tracing::warn!(%error, "the notifier is reconnecting");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
}

async fn consume(client: &Client) -> Result<Infallible, Error> {
    let group = Group {
        source: "$et-AlarmOn".into(),
        name: "alarm-notifier".into(),
    };
    match client
        .groups()
        .create(
            &group,
            &NewGroup {
                resolve_links: true,
                max_retries: 2,
                ..NewGroup::default()
            },
        )
        .await
    {
        Err(error) if error.kind() != Kind::Conflict => return Err(error),
        _ => {} // The group was created, or already existed.
    }
    let mut consumer = client.groups().consume(&group, 10).await?;
    loop {
        let message = consumer.next().await?;
        match message
            .resolved
            .event
            .clone()
            .map_or(Ok(()), |alarm| notify(&alarm.into()))
        {
            Ok(()) => consumer.ack(&message).await?,
            Err(error) => {
                consumer
                    .nack(&message, NackAction::Retry, &error.to_string())
                    .await?
            }
        }
    }
}

/// Simulates a pager. Delivery is at least once, so a real one would deduplicate by event id.
fn notify(alarm: &Recorded) -> Result<(), BoxError> {
    let whom = match alarm.body::<Value>()?["severity"]
        .as_str()
        .unwrap_or_default()
    {
        "Critical" => "the guard",
        "Warning" => "the front desk",
        other => return Err(format!("nobody is on call for the severity {other:?}").into()),
    };
    println!("told {whom} of alarm {} at {}", alarm.id, alarm.stream);
    Ok(())
}
