//! Tokens, API keys and LDAP passwords. `tests/identity/test_clients.py` describes the cases, and
//! runs these tests.

use kurrentdb::{
    AppendToStreamOptions, Authentication, Client, Error, ReadStreamOptions, StreamPosition,
    SubscribeToPersistentSubscriptionOptions, SubscribeToStreamOptions,
};
use serde_json::Value;
use tokio::time::timeout;

use crate::support::*;

fn cases(list: &str) -> Vec<Value> {
    let text = std::env::var("ANNALS_CREDENTIALS").expect("tests/identity/run provides the cases");
    let lists: Value = serde_json::from_str(&text).expect("JSON");
    lists[list].as_array().expect("a list").clone()
}

fn field<'a>(case: &'a Value, name: &str) -> &'a str {
    case[name].as_str().expect("a string")
}

/// A client with the options of its calls.
struct Application {
    client: Client,
    appending: AppendToStreamOptions,
    reading: ReadStreamOptions,
    subscribing: SubscribeToStreamOptions,
    consuming: SubscribeToPersistentSubscriptionOptions,
}

impl Application {
    fn new(case: &Value) -> Self {
        let plain = Application {
            client: connect_to(field(case, "url")),
            appending: AppendToStreamOptions::default(),
            reading: ReadStreamOptions::default(),
            subscribing: SubscribeToStreamOptions::default().start_from(StreamPosition::Start),
            consuming: SubscribeToPersistentSubscriptionOptions::default(),
        };
        let token = field(case, "token");
        if token.is_empty() {
            return plain;
        }
        let bearer = || Authentication::bearer(token.to_owned());
        Application {
            client: plain.client,
            appending: plain.appending.authenticated(bearer()),
            reading: plain.reading.authenticated(bearer()),
            subscribing: plain.subscribing.authenticated(bearer()),
            consuming: plain.consuming.authenticated(bearer()),
        }
    }

    async fn append(&self, stream: &str) -> Result<(), Error> {
        self.client
            .append_to_stream(stream, &self.appending, data(&events(3)))
            .await?;
        Ok(())
    }

    async fn read(&self, stream: &str) -> Result<Vec<u64>, Error> {
        Ok(revisions(
            &read_with(&self.client, stream, &self.reading).await?,
        ))
    }

    async fn subscribe(&self, stream: &str) -> Result<Vec<u64>, Error> {
        let mut subscription = self
            .client
            .subscribe_to_stream(stream, &self.subscribing)
            .await;
        let mut seen = Vec::new();
        while seen.len() < 3 {
            seen.push(
                timeout(PATIENCE, subscription.next())
                    .await
                    .expect("in time")?,
            );
        }
        Ok(revisions(&seen))
    }

    async fn consume(&self, stream: &str) -> Result<Vec<u64>, Error> {
        let mut consumer = self
            .client
            .subscribe_to_persistent_subscription(stream, "readers", &self.consuming)
            .await?;
        let mut seen = Vec::new();
        while seen.len() < 3 {
            let event = timeout(PATIENCE, consumer.next()).await.expect("in time")?;
            consumer.ack(&event).await?;
            seen.push(event);
        }
        Ok(revisions(&seen))
    }
}

/// This client has one error for both `UNAUTHENTICATED` and `PERMISSION_DENIED`.
#[track_caller]
fn assert_denied<T: std::fmt::Debug>(case: &Value, result: Result<T, Error>) {
    assert!(
        matches!(result, Err(Error::AccessDenied)),
        "{}: {result:?}",
        field(case, "name")
    );
}

#[tokio::test]
#[ignore = "tests/identity/run provides the cases"]
async fn credentials_grant_what_the_prefix_rule_allows() {
    for case in &cases("accepted") {
        let application = Application::new(case);
        let name = field(case, "name");
        let stream = field(case, "stream");
        application.append(stream).await.expect(name);
        // The subscription comes before the read, because it waits until a follower has the events.
        assert_eq!(
            application.subscribe(stream).await.expect(name),
            range(0, 3),
            "{name}"
        );
        assert_eq!(
            application.read(stream).await.expect(name),
            range(0, 3),
            "{name}"
        );
        assert_eq!(
            application.consume(stream).await.expect(name),
            range(0, 3),
            "{name}"
        );

        let forbidden = field(case, "forbidden");
        assert_denied(case, application.append(forbidden).await);
        assert_denied(case, application.subscribe(forbidden).await);
        assert_denied(case, application.read(forbidden).await);
        assert_denied(case, application.consume(forbidden).await);
    }
}

#[tokio::test]
#[ignore = "tests/identity/run provides the cases"]
async fn bad_credentials_are_rejected() {
    for case in &cases("rejected") {
        let application = Application::new(case);
        assert_denied(case, application.append(field(case, "stream")).await);
        assert_denied(case, application.read(field(case, "stream")).await);
    }
}
