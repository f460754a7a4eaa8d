//! An application for the fault suite's scenario `minority` (`jepsen-tests/suite/src/minority.rs`).
//! It appends, subscribes and consumes with default settings, and retries whatever fails.
//!
//! Version 1.2.0 keeps its node after UNAVAILABLE, so every attempt uses a new client.

use std::time::Duration;

use kurrentdb::{
    Client, Error, EventData, PersistentSubscriptionOptions, StreamPosition,
    SubscribeToStreamOptions,
};
use uuid::Uuid;

const GROUP: &str = "liveness";

/// The pause between appends, and before a retry.
const PAUSE: Duration = Duration::from_millis(100);

async fn append(client: Client, stream: &str) -> Result<(), Error> {
    loop {
        let event = EventData::binary("Counted", bytes::Bytes::new()).id(Uuid::new_v4());
        let result = client
            .append_to_stream(stream, &Default::default(), vec![event])
            .await?;
        println!("append {}", result.next_expected_version);
        tokio::time::sleep(PAUSE).await;
    }
}

async fn subscribe(client: Client, stream: &str) -> Result<(), Error> {
    let options = SubscribeToStreamOptions::default().start_from(StreamPosition::Start);
    let mut subscription = client.subscribe_to_stream(stream, &options).await;
    loop {
        println!(
            "subscription {}",
            subscription.next().await?.get_original_event().revision
        );
    }
}

async fn consume(client: Client, stream: &str) -> Result<(), Error> {
    let options = PersistentSubscriptionOptions::default().start_from(StreamPosition::Start);
    match client
        .create_persistent_subscription(stream, GROUP, &options)
        .await
    {
        Ok(()) | Err(Error::ResourceAlreadyExists) => {}
        Err(error) => return Err(error),
    }
    let mut consumer = client
        .subscribe_to_persistent_subscription(stream, GROUP, &Default::default())
        .await?;
    loop {
        let event = consumer.next().await?;
        consumer.ack(&event).await?;
        println!("group {}", event.get_original_event().revision);
    }
}

async fn keep_running<F: Future<Output = Result<(), Error>>>(
    name: &str,
    activity: impl Fn(Client) -> F,
) {
    let url = std::env::var("ANNALS_URL").expect("ANNALS_URL is set");
    loop {
        let client = Client::new(url.parse().expect("a connection string")).expect("a client");
        eprintln!("{name}: {:?}", activity(client).await);
        tokio::time::sleep(PAUSE).await;
    }
}

#[tokio::main]
async fn main() {
    let stream = format!("rust-{}", Uuid::new_v4().simple());
    println!("started");
    tokio::join!(
        keep_running("append", |client| append(client, &stream)),
        keep_running("subscription", |client| subscribe(client, &stream)),
        keep_running("group", |client| consume(client, &stream)),
    );
}
