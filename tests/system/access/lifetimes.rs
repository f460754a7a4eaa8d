//! Open calls end with their credentials, and the Rust client resumes them with new ones.
//!
//! With `ANNALS_TOKENS_LONG` set, clients work for two minutes with tokens of five seconds, and calls
//! must end within a second of the expiry. That bound needs a machine that is not overloaded.

mod methods;

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant, SystemTime};

use annals_client::{
    Client, Cursor, Error, Expected, Group, Item, NewEvent, NewGroup, ReadOptions, Settings,
    Source, TokenSource,
};
use annals_proto::event_store::client::streams::streams_client::StreamsClient;
use annals_proto::event_store::client::streams::{BatchAppendReq, batch_append_resp};
use futures::StreamExt as _;
use prost_reflect::DynamicMessage;
use tokio::time::timeout;

use super::{ADMIN, Fixture};
use crate::support::oidc::TestIssuer;
use crate::support::{WAIT_TIMEOUT, eventually, run};

const MAPPING: &str = "[groups]\nstaff = ['$admins']";
const HOUR: Duration = Duration::from_secs(3_600);
const SHORT_LIFETIME: Duration = Duration::from_secs(5);

fn is_long_run() -> bool {
    std::env::var_os("ANNALS_TOKENS_LONG").is_some()
}

/// Nodes with the provider `corp`.
struct Site {
    nodes: Fixture,
    issuer: Arc<TestIssuer>,
}

impl Site {
    fn start(count: u16) -> Site {
        let nodes = Fixture::start(count, true);
        let issuer = Arc::new(TestIssuer::start());
        let file = nodes.cluster.path("corp.toml");
        std::fs::write(&file, issuer.definition("corp", MAPPING)).expect("written");
        nodes.admin(&["auth", "provider", "apply", file.to_str().expect("UTF-8")]);

        // Afterwards, no test spends the lifetime of a token waiting for a node to get the keys.
        let site = Site { nodes, issuer };
        let token = site.token("probe", HOUR);
        for port in site.nodes.first..site.nodes.first + count {
            let url = site.nodes.url(port, Some(("$token", &token))) + "&nodePreference=random";
            eventually("the node accepts tokens", || {
                (run(&["auth", "whoami", "--server", &url]).code == 0).then_some(())
            });
        }
        site
    }

    fn token(&self, subject: &str, lifetime: Duration) -> String {
        self.issuer.token(subject, &["staff"], lifetime)
    }

    /// Returns a token that is valid for a few seconds, and the time at which it expires.
    fn short_token(&self) -> (String, SystemTime) {
        let claims = self.issuer.claims("ann", &["staff"], SHORT_LIFETIME);
        let expires = Duration::from_secs(claims["exp"].as_u64().expect("a time"));
        (self.issuer.sign(&claims), SystemTime::UNIX_EPOCH + expires)
    }

    /// Returns a client that uses a follower, if there is one.
    fn client(&self, token: TokenSource) -> Client {
        let url = self.nodes.url(self.nodes.first, None) + "&nodePreference=follower";
        let mut settings: Settings = url.parse().expect("a connection string");
        settings.discover = true;
        settings.token = Some(token);
        Client::new(settings)
    }

    fn admin(&self) -> Client {
        let url = self.nodes.url(self.nodes.first, Some(ADMIN));
        Client::from_connection_string(&url).expect("a connection string")
    }

    /// Returns a source that replaces its token a second before it expires, and counts the tokens.
    fn refreshed_tokens(&self, issued: Arc<AtomicUsize>) -> TokenSource {
        let issuer = self.issuer.clone();
        let cached: Mutex<Option<(Instant, String)>> = Mutex::new(None);
        TokenSource::callback(move |request| {
            let mut cached = cached.lock().expect("not poisoned");
            // `exp` is rounded down to a whole second.
            let is_usable = cached.as_ref().is_some_and(|(issued_at, token)| {
                issued_at.elapsed() < SHORT_LIFETIME - Duration::from_secs(2)
                    && request.rejected.as_ref() != Some(token)
            });
            if !is_usable {
                issued.fetch_add(1, Ordering::Relaxed);
                let token = issuer.token("ann", &["staff"], SHORT_LIFETIME);
                *cached = Some((Instant::now(), token));
            }
            let (_, token) = cached.clone().expect("it was just set");
            std::future::ready(Ok(token))
        })
    }
}

fn from_start(stream: &str) -> Source {
    Source::Stream {
        name: stream.to_owned(),
        from: Cursor::Start,
        resolve_links: false,
    }
}

fn assert_ended_at(expires: SystemTime) {
    let delay = expires.elapsed().expect("it did not end before the expiry");
    if is_long_run() {
        assert!(delay < Duration::from_secs(1), "{delay:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn with_short_tokens_a_subscriber_misses_no_event_and_a_group_parks_none() {
    let site = Site::start(3);
    let issued = Arc::new(AtomicUsize::new(0));
    let client = site.client(site.refreshed_tokens(issued.clone()));
    let duration = Duration::from_secs(if is_long_run() { 120 } else { 12 });

    // A single retry would park a message, and none times out.
    let group = Group {
        source: "order-1".to_owned(),
        name: "mailer".to_owned(),
    };
    let settings = NewGroup {
        max_retries: 0,
        message_timeout: HOUR,
        ..NewGroup::default()
    };
    let groups = site.admin().groups();
    groups.create(&group, &settings).await.expect("created");

    let writer = async {
        let started = Instant::now();
        let mut count = 0;
        loop {
            let is_last = started.elapsed() >= duration;
            let event = NewEvent::new(if is_last { "Last" } else { "T" }, true, "{}");
            let appended = client.append("order-1", Expected::Any, vec![event]).await;
            appended.expect("appended");
            count += 1;
            if is_last {
                return count;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let subscriber = async {
        let subscribed = client.subscribe(from_start("order-1")).await;
        let mut subscription = subscribed.expect("subscribed");
        let mut revisions = Vec::new();
        let mut calls = 0;
        loop {
            match subscription.next().await.expect("it resumes") {
                Item::Confirmed => calls += 1,
                Item::Event(resolved) => {
                    let event = resolved.event.expect("an event");
                    revisions.push(event.revision);
                    if event.event_type == "Last" {
                        return (revisions, calls);
                    }
                }
                Item::Checkpoint(_) | Item::CaughtUp => {}
            }
        }
    };
    let consumer = async {
        let joined = client.groups().consume(&group, 10).await;
        let mut consumer = joined.expect("joined");
        let mut acknowledged = BTreeSet::new();
        let mut has_held_first = false;
        let mut last = None;
        while last.is_none_or(|last| acknowledged.len() as u64 <= last) {
            let message = consumer.next().await.expect("it joins again");
            assert_eq!(message.retries, 0);
            let event = message.resolved.event.as_ref().expect("an event");
            if event.event_type == "Last" {
                last = Some(event.revision);
            }
            // The first event stays in flight until the token expires.
            if !std::mem::replace(&mut has_held_first, true) {
                continue;
            }
            consumer.ack(&message).await.expect("acknowledged");
            acknowledged.insert(event.revision);
        }
        acknowledged
    };
    let all = async { tokio::join!(writer, subscriber, consumer) };
    let finished = timeout(duration + WAIT_TIMEOUT, all).await;
    let (count, (revisions, calls), acknowledged) = finished.expect("all have finished");

    assert_eq!(revisions, Vec::from_iter(0..count));
    assert_eq!(acknowledged, BTreeSet::from_iter(0..count));
    assert!(calls >= 2 && issued.load(Ordering::Relaxed) >= 2, "{calls}");
    let info = groups.info(&group).await.expect("the group exists");
    assert_eq!(info.parked_message_count, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_calls_end_when_their_token_expires_also_through_the_relay() {
    let site = Site::start(3);
    let group = Group {
        source: "idle-1".to_owned(),
        name: "mailer".to_owned(),
    };
    let created = site
        .admin()
        .groups()
        .create(&group, &NewGroup::default())
        .await;
    created.expect("created");

    let (token, expires) = site.short_token();
    let client = site.client(TokenSource::fixed(&token));
    let subscriber = async {
        let subscribed = client.subscribe(from_start("idle-1")).await;
        let mut subscription = subscribed.expect("subscribed");
        let error = loop {
            if let Err(error) = subscription.next().await {
                break error;
            }
        };
        assert!(matches!(error, Error::Unauthenticated), "{error}");
        assert_ended_at(expires);
    };
    let consumer = async {
        let joined = client.groups().consume(&group, 1).await;
        let error = joined.expect("joined").next().await.expect_err("no event");
        assert!(matches!(error, Error::Unauthenticated), "{error}");
        assert_ended_at(expires);
    };
    let port = site.nodes.first;
    let browser = tokio::task::spawn_blocking(move || {
        let mut connection = TcpStream::connect(("127.0.0.1", port)).expect("the node listens");
        let request = format!(
            "GET /api/subscribe?stream=idle-1 HTTP/1.0\r\nhost: localhost\r\nauthorization: Bearer {token}\r\n\r\n"
        );
        connection.write_all(request.as_bytes()).expect("sent");
        connection
            .set_read_timeout(Some(WAIT_TIMEOUT))
            .expect("set");
        let mut response = String::new();
        connection.read_to_string(&mut response).expect("it ends");
        let (_, problem) = response.split_once("event: problem").expect(&response);
        assert!(problem.contains("401"), "{response}");
        assert_ended_at(expires);
    });
    let all = async { tokio::join!(subscriber, consumer, browser) };
    let ((), (), browser) = timeout(WAIT_TIMEOUT, all).await.expect("all have ended");
    browser.expect("no panic");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_waits_for_a_new_token_file_without_spinning() {
    let site = Site::start(1);
    let file = site.nodes.cluster.path("token");
    let (token, expires) = site.short_token();
    std::fs::write(&file, format!("{token}\n")).expect("written");
    let client = site.client(TokenSource::file(&file));
    let subscribed = client.subscribe(from_start("order-1")).await;
    let mut subscription = subscribed.expect("subscribed");

    let rotation = async {
        let remaining = expires
            .duration_since(SystemTime::now())
            .unwrap_or_default();
        tokio::time::sleep(remaining + Duration::from_secs(3)).await;
        let event = NewEvent::new("T", true, "{}");
        let admin = site.admin();
        let appended = admin.append("order-1", Expected::Any, vec![event]).await;
        appended.expect("appended");
        std::fs::write(&file, site.token("ann", HOUR)).expect("written");
    };
    let subscriber = async {
        while !matches!(
            subscription.next().await.expect("it resumes"),
            Item::Event(_)
        ) {}
    };
    let both = async { tokio::join!(rotation, subscriber) };
    timeout(WAIT_TIMEOUT, both)
        .await
        .expect("the event arrives");

    // The first call, and at most one for each step of the backoff.
    let rejected = methods::rejected_calls(
        site.nodes.first,
        "event_store.client.streams.Streams",
        "Read",
    );
    assert!((2..=16).contains(&rejected), "{rejected}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_batch_call_responds_to_every_append_that_it_has_applied() {
    let site = Site::start(1);
    let (token, _) = site.short_token();
    let client = site.client(TokenSource::fixed(token));
    let mut streams = StreamsClient::new(client.channel().await.expect("connected"));

    // The client never stops sending, so appends are in flight when the token expires.
    let method = methods::descriptors()
        .find(|method| method.name() == "BatchAppend")
        .expect("it exists");
    let appends = futures::stream::iter(1u64..).then(move |number| {
        let id = format!("{{ string: '00000000-0000-4000-8000-{number:012}' }}");
        let text = format!(
            "correlation_id {id} options {{ stream_identifier {{ stream_name: 'order-1' }} any {{}} }} \
             proposed_messages {{ id {id} {} }} is_final: true",
            methods::EVENT_FIELDS
        );
        let message = DynamicMessage::parse_text_format(method.input(), &text).expect("valid");
        async move {
            if number.is_multiple_of(8) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            message.transcode_to::<BatchAppendReq>().expect("valid")
        }
    });
    let mut request = tonic::Request::new(appends);
    *request.metadata_mut() = client.headers();
    let mut responses = streams
        .batch_append(request)
        .await
        .expect("opened")
        .into_inner();

    let mut acknowledged = 0;
    let status = loop {
        match responses.message().await {
            Ok(response) => {
                let result = response.expect("it ends with an error").result;
                if matches!(result, Some(batch_append_resp::Result::Success(_))) {
                    acknowledged += 1;
                }
            }
            Err(status) => break status,
        }
    };
    assert_eq!(status.code(), tonic::Code::Unauthenticated, "{status}");

    let admin = site.admin().linearizable();
    let reading = admin.read(ReadOptions::stream("order-1")).await;
    let applied = reading.expect("opened").collect().await.expect("read");
    assert_eq!(applied.len(), acknowledged);
}
