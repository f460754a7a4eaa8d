//! The client: writes, reads, and the request handling that all operations share.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

use annals_proto::event_store::client::streams::append_req::proposed_message::MetadataEntry;
use annals_proto::event_store::client::streams::streams_client::StreamsClient;
use annals_proto::event_store::client::streams::{
    AppendReq, DeleteReq, ReadReq, TombstoneReq, append_req, append_resp, delete_req, delete_resp,
    tombstone_req, tombstone_resp,
};
use annals_proto::event_store::client::{
    Empty, StreamIdentifier, Uuid as WireUuid, uuid as wire_uuid,
};
use bytes::Bytes;
use tonic::metadata::{Ascii, MetadataMap, MetadataValue};
use tonic::transport::Channel;
use tonic::{Code, Request, Response, Status};

use crate::channel::Connector;
use crate::event::{BINARY, JSON};
use crate::password_file::basic_authorization;
use crate::read::{Cursor, Direction, ReadOptions, ReadSnapshot, STRICT, Source};
use crate::{Error, Expected, NewEvent, NodePreference, Reading, Settings, error};

/// The maximum number of redirects that a request follows. An election may move the leader while
/// the client is looking for it.
const REDIRECTS_MAX: usize = 3;

/// The maximum message size, which matches that of the official clients.
pub(crate) const MESSAGE_BYTES_MAX: usize = 17 * 1024 * 1024;

/// Calls a method of a gRPC service through [`Client::send`]. `$service` is a function that creates the
/// service's client from a channel. Without a deadline, the call has [`Deadline::Default`].
macro_rules! rpc {
    ($client:expr, $service:ident.$method:ident($message:expr)) => {
        $crate::client::rpc!(
            $client,
            $service.$method($message),
            $crate::client::Deadline::Default
        )
    };
    ($client:expr, $service:ident.$method:ident($message:expr), $deadline:expr) => {
        $client.send($message, $deadline, |channel, request| async move {
            $service(channel).$method(request).await
        })
    };
}
pub(crate) use rpc;

/// A connection to a node or a cluster. Cloning shares it.
#[derive(Clone)]
pub struct Client {
    connector: Arc<Connector>,
    headers: Arc<MetadataMap>,
}

/// What has been tried so far to get one request through.
struct Retries {
    started: Instant,
    redirects: usize,
    has_renewed_credentials: bool,
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The revision of the last event; none when the stream has no event.
    pub revision: Option<u64>,
    /// The position of the last event.
    pub position: Option<u64>,
}

/// The result of a deletion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deleted {
    /// The position of the event that records the deletion.
    pub position: Option<u64>,
}

impl Client {
    /// Creates a client. It connects when it is first used.
    pub fn new(settings: Settings) -> Self {
        let headers = Arc::new(headers(&settings));
        Client {
            connector: Arc::new(Connector::new(settings)),
            headers,
        }
    }

    /// Creates a client that sends all requests on this channel, with these headers, and never
    /// connects elsewhere.
    pub fn on_channel(channel: Channel, headers: MetadataMap) -> Self {
        let settings = "kurrentdb://node?nodePreference=random"
            .parse()
            .expect("it is a connection string");
        Client {
            connector: Arc::new(Connector::on(channel, settings)),
            headers: Arc::new(headers),
        }
    }

    /// Creates a client from a connection string.
    ///
    /// # Errors
    /// The connection string is invalid.
    pub fn from_connection_string(text: &str) -> Result<Self, crate::InvalidConnectionString> {
        Ok(Self::new(text.parse()?))
    }

    /// Returns a client on the same connection whose reads see everything up to a position,
    /// inclusive, on any node. With the position of an append, this provides read-your-writes
    /// consistency. A node that does not reach the position in time rejects the read. Annals only.
    #[must_use]
    pub fn at_least(&self, position: u64) -> Client {
        self.with_header("annals-min-position", position.into())
    }

    /// Returns a client on the same connection whose reads see every append that was acknowledged
    /// before they started, on any node. Annals only.
    #[must_use]
    pub fn linearizable(&self) -> Client {
        self.with_header(
            "annals-consistency",
            MetadataValue::from_static("linearizable"),
        )
    }

    /// Returns a client on the same connection whose subscriptions support
    /// [`Subscription::is_behind`](crate::Subscription::is_behind). Annals only.
    #[must_use]
    pub fn with_fell_behind(&self) -> Client {
        self.with_header("annals-fell-behind", MetadataValue::from_static("true"))
    }

    /// Returns a client on the same connection whose reads of the log include the placeholders of redacted
    /// events, and of each scavenged event that ends its stream. Servers other than Annals ignore it.
    #[must_use]
    pub fn with_placeholders(&self) -> Client {
        self.with_header("annals-placeholders", MetadataValue::from_static("true"))
    }

    /// Returns a client on the same connection whose reads are strict: they fail unless they return what they would
    /// have returned at their start, or in the [snapshot](Reading::snapshot) of an `earlier` read. See
    /// [`Error::is_overtaken`]. It cannot subscribe. Servers other than Annals ignore it.
    #[must_use]
    pub fn strict(&self, earlier: Option<&ReadSnapshot>) -> Client {
        let value = match earlier {
            Some(snapshot) => snapshot.0.clone(),
            None => MetadataValue::from_static("true"),
        };
        self.with_header(STRICT, value)
    }

    /// Returns a client on the same connection whose requests name the address of the client for which
    /// they are made. A node believes it only from the certificate of a proxy. Annals only.
    #[must_use]
    pub fn for_address(&self, address: SocketAddr) -> Client {
        let value = MetadataValue::try_from(address.to_string()).expect("an address is ASCII");
        self.with_header("annals-for-address", value)
    }

    /// Returns a copy of this client with a separate connection. Use one for each subscription that
    /// may be left unread for a while: its events fill the connection's buffers and block other
    /// requests.
    #[must_use]
    pub fn with_own_connection(&self) -> Client {
        Client {
            connector: Arc::new(self.connector.another()),
            headers: self.headers.clone(),
        }
    }

    fn with_header(&self, name: &'static str, value: MetadataValue<Ascii>) -> Client {
        let mut client = self.clone();
        Arc::make_mut(&mut client.headers).insert(name, value);
        client
    }

    /// Appends events to a stream atomically, with optimistic concurrency on `expected`.
    ///
    /// # Errors
    /// [`Error::WrongExpectedVersion`] and [`Error::StreamDeleted`]: nothing was written. Any error
    /// of [`crate::error::Kind::Unavailable`]: the outcome is unknown; append the same events
    /// again, with the same ids.
    pub async fn append(
        &self,
        stream: &str,
        expected: Expected,
        events: Vec<NewEvent>,
    ) -> Result<Appended, Error> {
        Ok(self.append_awaiting(stream, expected, events, &[]).await?.0)
    }

    /// Like [`Client::append`], but also waits until these projections have processed the events on
    /// the serving node. The flag is false if one of them does not exist, is stalled, or timed out.
    /// The events are appended in either case. Annals only.
    ///
    /// # Errors
    /// As [`Client::append`]. The names must be ASCII, without commas.
    pub async fn append_awaiting(
        &self,
        stream: &str,
        expected: Expected,
        events: Vec<NewEvent>,
        projections: &[&str],
    ) -> Result<(Appended, bool), Error> {
        let messages = append_messages(stream, expected, &events);
        let names = if projections.is_empty() {
            None
        } else {
            let header = MetadataValue::try_from(projections.join(",")).map_err(|_| {
                Status::invalid_argument("a projection name is not a valid header value")
            })?;
            Some(header)
        };
        let call = |channel| {
            let mut request =
                self.request(futures::stream::iter(messages.clone()), Deadline::Default);
            if let Some(names) = &names {
                request.metadata_mut().insert("annals-await", names.clone());
            }
            if stream.starts_with('$') {
                let yes = MetadataValue::from_static("1");
                request
                    .metadata_mut()
                    .insert(annals_proto::SYSTEM_APPEND, yes);
            }
            async move { streams(channel).append(request).await.map(Response::new) }
        };

        // Retry while the outcome is unknown. The ids stay the same, so the server deduplicates.
        let started = Instant::now();
        let mut unknown_outcome = None;
        let response = loop {
            match self.call(call).await {
                Err(error) if self.wait_to_repeat(&error, started).await => {
                    unknown_outcome = Some(error)
                }
                // A rejected retry does not prove that an earlier attempt failed.
                Err(error) => return Err(unknown_outcome.unwrap_or(error)),
                Ok(response) => break response,
            }
        };

        let awaited = response.metadata().get("annals-awaited");
        let is_projected = names.is_none() || awaited.is_some_and(|value| value == "reached");

        // A conflict arrives as a regular response, not as an error status.
        let result = response.into_inner().result;
        match result.ok_or(Error::Protocol("an append has no result"))? {
            append_resp::Result::Success(success) => Ok((appended(&success), is_projected)),
            append_resp::Result::WrongExpectedVersion(wrong) => {
                use append_resp::wrong_expected_version::CurrentRevisionOption as Current;
                let actual = match wrong.current_revision_option {
                    Some(Current::CurrentRevision(revision)) => Some(revision),
                    Some(Current::CurrentNoStream(_)) | None => None,
                };
                Err(Error::WrongExpectedVersion {
                    stream: stream.to_owned(),
                    expected,
                    actual,
                })
            }
        }
    }

    /// Soft-deletes a stream: its events are hidden, and it can be written again.
    ///
    /// # Errors
    /// As [`Client::append`].
    pub async fn delete(&self, stream: &str, expected: Expected) -> Result<Deleted, Error> {
        use delete_req::options::ExpectedStreamRevision as Wire;
        let options = delete_req::Options {
            stream_identifier: Some(identifier(stream)),
            expected_stream_revision: Some(match expected {
                Expected::Any => Wire::Any(Empty {}),
                Expected::NoStream => Wire::NoStream(Empty {}),
                Expected::Exists => Wire::StreamExists(Empty {}),
                Expected::Exactly(revision) => Wire::Revision(revision),
            }),
        };
        let message = DeleteReq {
            options: Some(options),
        };
        let response = rpc!(self, streams.delete(&message)).await?;
        let position = match response.position_option {
            Some(delete_resp::PositionOption::Position(position)) => Some(position.commit_position),
            Some(delete_resp::PositionOption::NoPosition(_)) | None => None,
        };
        Ok(Deleted { position })
    }

    /// Deletes a stream permanently. It can never be written again.
    ///
    /// # Errors
    /// As [`Client::append`].
    pub async fn tombstone(&self, stream: &str, expected: Expected) -> Result<Deleted, Error> {
        use tombstone_req::options::ExpectedStreamRevision as Wire;
        let options = tombstone_req::Options {
            stream_identifier: Some(identifier(stream)),
            expected_stream_revision: Some(match expected {
                Expected::Any => Wire::Any(Empty {}),
                Expected::NoStream => Wire::NoStream(Empty {}),
                Expected::Exists => Wire::StreamExists(Empty {}),
                Expected::Exactly(revision) => Wire::Revision(revision),
            }),
        };
        let message = TombstoneReq {
            options: Some(options),
        };
        let response = rpc!(self, streams.tombstone(&message)).await?;
        let position = match response.position_option {
            Some(tombstone_resp::PositionOption::Position(position)) => {
                Some(position.commit_position)
            }
            Some(tombstone_resp::PositionOption::NoPosition(_)) | None => None,
        };
        Ok(Deleted { position })
    }

    /// Returns the revision of a stream's metadata stream and the metadata as JSON, or `None` if no
    /// metadata was ever set.
    ///
    /// # Errors
    /// [`Error::StreamDeleted`], or the node cannot be reached.
    pub async fn metadata(&self, stream: &str) -> Result<Option<(u64, Bytes)>, Error> {
        let options = ReadOptions {
            source: Source::Stream {
                name: format!("$${stream}"),
                from: Cursor::End,
                resolve_links: false,
            },
            direction: Direction::Backwards,
            count: 1,
        };
        let mut reading = match self.read(options).await {
            Ok(reading) => reading,
            Err(Error::StreamNotFound(_)) => return Ok(None),
            Err(error) => return Err(error),
        };
        let event = reading
            .next_event()
            .await?
            .and_then(|resolved| resolved.event);
        Ok(event.map(|event| (event.revision, event.data)))
    }

    /// Replaces the metadata of a stream. It is not merged with the previous metadata.
    ///
    /// # Errors
    /// As [`Client::append`].
    pub async fn set_metadata(
        &self,
        stream: &str,
        expected: Expected,
        json: impl Into<Bytes>,
    ) -> Result<Appended, Error> {
        let event = NewEvent::new("$metadata", true, json);
        self.append(&format!("$${stream}"), expected, vec![event])
            .await
    }

    /// Starts a read of existing events.
    ///
    /// # Errors
    /// The node cannot be reached, or rejects the read.
    pub async fn read(&self, options: ReadOptions) -> Result<Reading, Error> {
        self.start_read(&options.source, options.request()).await
    }

    pub(crate) async fn subscribe_once(
        &self,
        source: &Source,
        window: u32,
    ) -> Result<Reading, Error> {
        self.start_read(source, source.subscription(window)).await
    }

    async fn start_read(&self, source: &Source, request: ReadReq) -> Result<Reading, Error> {
        let path = "/event_store.client.streams.Streams/Read";
        Reading::open(self, path, request, source.stream().map(str::to_owned)).await
    }

    /// Returns the underlying channel, connecting if necessary. It is for programs that use the
    /// protocol directly, such as a load generator.
    ///
    /// # Errors
    /// No node can be reached.
    pub async fn channel(&self) -> Result<Channel, Error> {
        self.connector.channel().await
    }

    /// Returns the headers of every request, such as the credentials and whether it requires the
    /// leader. A token, or the password from a `passwordFile`, is among them once the client has
    /// connected. [`Client::channel`] refreshes the token.
    pub fn headers(&self) -> MetadataMap {
        let mut headers = MetadataMap::clone(&self.headers);
        if let Some(authorization) = self.connector.authorization() {
            headers.insert("authorization", authorization);
        }
        headers
    }

    /// Returns true if the credentials come from a file or a callback. After
    /// [`Error::Unauthenticated`], a later request may then succeed, because they may be about to
    /// change.
    pub fn can_renew_credentials(&self) -> bool {
        let settings = self.settings();
        match &settings.token {
            Some(source) => source.can_change(),
            None => settings.password_file.is_some(),
        }
    }

    /// Returns true if a long transfer that has failed with this error should be resumed: the cluster is
    /// unavailable, or its credentials have ended and can be renewed.
    pub fn can_resume_after(&self, error: &Error) -> bool {
        error.is_retryable() || (error.is_about_credentials() && self.can_renew_credentials())
    }

    /// Returns true if an attempt that began at `started` has waited for a leader for as long as
    /// [`Settings::leader_wait`] allows. A transfer that has not begun by then should fail, and not be resumed.
    pub fn has_waited_for_leader(&self, started: Instant) -> bool {
        let wait = self.settings().leader_wait;
        !wait.is_zero() && started.elapsed() >= wait
    }

    /// Pauses and returns true if a failover may have interrupted a request, whose first attempt began at `started`,
    /// and [`Settings::leader_wait`] has not expired. The request may have taken effect, so it must be safe to repeat.
    pub async fn wait_to_repeat(&self, error: &Error, started: Instant) -> bool {
        // The other retryable errors end a search for a node, which has had its own attempts.
        let was_interrupted = matches!(error, Error::Status(_)) && error.is_retryable();
        was_interrupted && self.wait_for_leader(started).await
    }

    /// Sends a message with the method that `rpc` calls, as [`Client::call`] does. Each attempt gets a
    /// new request, which has the current credentials.
    pub(crate) async fn send<M, T, F, Fut>(
        &self,
        message: &M,
        deadline: Deadline,
        rpc: F,
    ) -> Result<T, Error>
    where
        M: Clone,
        F: Fn(Channel, Request<M>) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        self.call(|channel| rpc(channel, self.request(message.clone(), deadline)))
            .await
    }

    /// Sends a request, following redirects to the leader.
    pub(crate) async fn call<T, F, Fut>(&self, call: F) -> Result<T, Error>
    where
        F: Fn(Channel) -> Fut,
        Fut: Future<Output = Result<Response<T>, Status>>,
    {
        let mut retries = Retries {
            started: Instant::now(),
            redirects: 0,
            has_renewed_credentials: false,
        };
        loop {
            let channel = self.connector.channel().await?;
            let sent_authorization = self.connector.authorization();
            let status = match call(channel).await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => status,
            };
            self.prepare_retry(&mut retries, status, sent_authorization.as_ref())
                .await?;
        }
    }

    /// Returns when a request that failed with `status` can be sent again. This is apart from
    /// [`Client::call`], which is compiled once for each RPC.
    ///
    /// # Errors
    /// The request must not be sent again, and fails with this error.
    async fn prepare_retry(
        &self,
        retries: &mut Retries,
        status: Status,
        sent_authorization: Option<&MetadataValue<Ascii>>,
    ) -> Result<(), Error> {
        // The token may have expired, or the password been rotated. Retry once with a new one.
        if status.code() == Code::Unauthenticated && !retries.has_renewed_credentials {
            retries.has_renewed_credentials = true;
            if self.connector.renew_credentials(sent_authorization).await? {
                return Ok(());
            }
        }

        // A request that found no leader was certainly not applied, so it is safe to retry.
        let error = match error::leader(&status) {
            Some((host, port)) if retries.redirects < REDIRECTS_MAX => {
                // Nodes briefly continue to report a leader that has failed.
                let Err(error) = self.connector.move_to(host, port).await else {
                    retries.redirects += 1;
                    return Ok(());
                };
                error
            }
            _ => {
                self.lost(&status).await;
                if !crate::error_code::is_not_ready(&status) {
                    return Err(status.into());
                }
                status.into()
            }
        };
        if !self.wait_for_leader(retries.started).await {
            return Err(error);
        }
        Ok(())
    }

    /// Sleeps before a retry. Returns false immediately if [`Settings::leader_wait`] has expired.
    async fn wait_for_leader(&self, started: Instant) -> bool {
        if started.elapsed() >= self.settings().leader_wait {
            return false;
        }
        tokio::time::sleep(self.settings().discovery_interval).await;
        true
    }

    /// Drops the connection if the status indicates that the node is unusable.
    pub(crate) async fn lost(&self, status: &Status) {
        if matches!(
            status.code(),
            Code::Unavailable | Code::Unknown | Code::Internal
        ) {
            self.connector.disconnect().await;
        }
    }

    pub(crate) async fn disconnect(&self) {
        self.connector.disconnect().await;
    }

    pub(crate) fn settings(&self) -> &Settings {
        self.connector.settings()
    }

    /// Returns true if this client cannot move to another node.
    pub(crate) fn is_fixed(&self) -> bool {
        self.connector.is_fixed()
    }

    pub(crate) fn request<T>(&self, message: T, deadline: Deadline) -> Request<T> {
        let mut request = Request::new(message);
        *request.metadata_mut() = self.headers();
        match deadline {
            Deadline::Default => request.set_timeout(self.settings().default_deadline),
            Deadline::Long => {
                request.set_timeout(self.settings().default_deadline.max(LONG_DEADLINE))
            }
            Deadline::None => {}
        }
        request
    }
}

fn headers(settings: &Settings) -> MetadataMap {
    let mut headers = MetadataMap::new();
    if let Some(credentials) = &settings.credentials
        && settings.password_file.is_none()
        && settings.token.is_none()
    {
        let value = basic_authorization(&credentials.user, &credentials.password);
        headers.insert("authorization", value);
    }
    // A node certificate has permissions only on request. The header has no effect with a user
    // certificate.
    if settings.user_certificate.is_some()
        && settings.credentials.is_none()
        && settings.token.is_none()
    {
        headers.insert("annals-as-node", MetadataValue::from_static("true"));
    }
    if let Some(mut token) = settings
        .local_token
        .as_ref()
        .and_then(|token| MetadataValue::try_from(token).ok())
    {
        token.set_sensitive(true);
        headers.insert("annals-local-token", token);
    }
    if let Some(name) = settings
        .connection_name
        .as_ref()
        .and_then(|name| MetadataValue::try_from(name).ok())
    {
        headers.insert("connection-name", name);
    }
    let requires_leader = if settings.node_preference == NodePreference::Leader {
        "true"
    } else {
        "false"
    };
    headers.insert(
        "requires-leader",
        MetadataValue::from_static(requires_leader),
    );
    headers
}

/// The deadline for slow operations, such as membership changes that wait for an election.
const LONG_DEADLINE: std::time::Duration = std::time::Duration::from_secs(40);

/// The deadline of a request.
#[derive(Clone, Copy)]
pub(crate) enum Deadline {
    /// `defaultDeadline`.
    Default,
    /// At least [`LONG_DEADLINE`].
    Long,
    /// No deadline, for streaming requests.
    None,
}

pub(crate) fn streams(channel: Channel) -> StreamsClient<Channel> {
    StreamsClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

pub(crate) fn identifier(stream: &str) -> StreamIdentifier {
    StreamIdentifier {
        stream_name: Bytes::copy_from_slice(stream.as_bytes()),
    }
}

fn append_messages(stream: &str, expected: Expected, events: &[NewEvent]) -> Vec<AppendReq> {
    use append_req::options::ExpectedStreamRevision as Wire;
    let options = append_req::Options {
        stream_identifier: Some(identifier(stream)),
        expected_stream_revision: Some(match expected {
            Expected::Any => Wire::Any(Empty {}),
            Expected::NoStream => Wire::NoStream(Empty {}),
            Expected::Exists => Wire::StreamExists(Empty {}),
            Expected::Exactly(revision) => Wire::Revision(revision),
        }),
    };
    let proposed = |event: &NewEvent| append_req::ProposedMessage {
        id: Some(WireUuid {
            value: Some(wire_uuid::Value::String(event.id.to_string())),
        }),
        metadata: vec![
            MetadataEntry::new("type", event.event_type.clone()),
            MetadataEntry::new("content-type", if event.json { JSON } else { BINARY }),
        ],
        custom_metadata: event.metadata.clone(),
        data: event.data.clone(),
    };
    let first = append_req::Content::Options(options);
    let rest = events
        .iter()
        .map(|event| append_req::Content::ProposedMessage(proposed(event)));
    std::iter::once(first)
        .chain(rest)
        .map(|content| AppendReq {
            content: Some(content),
        })
        .collect()
}

fn appended(success: &append_resp::Success) -> Appended {
    use append_resp::success::{CurrentRevisionOption, PositionOption};
    Appended {
        revision: match success.current_revision_option {
            Some(CurrentRevisionOption::CurrentRevision(revision)) => Some(revision),
            Some(CurrentRevisionOption::NoStream(_)) | None => None,
        },
        position: match &success.position_option {
            Some(PositionOption::Position(position)) => Some(position.commit_position),
            Some(PositionOption::NoPosition(_)) | None => None,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    async fn is_repeated(error: impl Into<Error>, leader_wait: Duration) -> bool {
        let settings: Settings = "kurrentdb://node".parse().expect("a connection string");
        let client = Client::new(Settings {
            leader_wait,
            discovery_interval: Duration::ZERO,
            ..settings
        });
        client.wait_to_repeat(&error.into(), Instant::now()).await
    }

    #[tokio::test]
    async fn only_an_interrupted_request_is_repeated_and_only_while_the_client_waits() {
        assert!(is_repeated(Status::unknown("reset"), Duration::MAX).await);
        assert!(is_repeated(Status::unavailable("refused"), Duration::MAX).await);

        assert!(!is_repeated(Status::unknown("reset"), Duration::ZERO).await);
        assert!(!is_repeated(Status::invalid_argument("name"), Duration::MAX).await);
        assert!(!is_repeated(Error::NoNode("refused".into()), Duration::MAX).await);
    }
}
