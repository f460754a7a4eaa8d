//! NATS JetStream: each message carries its checkpoint, and expects the sequence number of the previous message.
//!
//! So the stream accepts no message twice, and none after a gap. Within a batch, a message also expects the id of the
//! previous one. Otherwise a worker that was replaced could match its sequence number after another worker's messages.
//! The first message of a batch expects no id, because a server forgets the last id when it restarts.

use annals_client::connectors::ConnectorMark;
use async_nats::jetstream::context::{PublishError, PublishErrorKind};
use async_nats::jetstream::stream::RawMessageErrorKind;
use async_nats::jetstream::{self, Context};
use async_nats::{ConnectErrorKind, ConnectOptions, HeaderMap, HeaderName, header};
use async_trait::async_trait;
use uuid::Uuid;

use super::SinkTarget;
use crate::access::ConnectorAccess;
use crate::checkpoint::TargetCheckpoint;
use crate::definition::NatsSettings;
use crate::fault::{
    ConnectorFault, RejectionReason, Result, misconfigured, unreachable, with_causes,
};
use crate::mapping::{HEADER_NAMES, Outbound};
use crate::progress::ConnectorProgress;

/// The header that carries the checkpoint.
const CHECKPOINT: &str = "annals-checkpoint";
const SUBJECT_BYTES_MAX: usize = 1_000;
/// The space reserved for headers, in addition to the stream name and the event type.
const HEADER_BYTES: usize = 1_024;

pub(super) struct NatsTarget<'a> {
    context: Context,
    stream: &'a str,
    /// The subject patterns of the stream.
    subjects: Vec<String>,
    /// The server closes a connection that sends more in one message.
    bytes_max: usize,
    /// The sequence number of the last message in the stream.
    sequence: u64,
}

pub(super) async fn connect<'a>(
    settings: &'a NatsSettings,
    access: &ConnectorAccess,
) -> Result<NatsTarget<'a>> {
    let mut options = ConnectOptions::new().name("annals connector");
    if let Some(credentials) = &settings.credentials {
        let file = credentials.read(access)? + "\n";
        options = options.credentials(&file).map_err(misconfigured)?;
    } else if let Some(password) = &settings.password {
        // Without a user in the URL, the password is a token.
        let password = password.read(access)?;
        options = match settings.url.0.username() {
            "" => options.token(password),
            user => options.user_and_password(user.to_owned(), password),
        };
    }
    let client = options
        .max_reconnects(1)
        .connect(settings.url.0.as_str())
        .await
        .map_err(|error| match error.kind() {
            ConnectErrorKind::Dns | ConnectErrorKind::Io | ConnectErrorKind::TimedOut => {
                unreachable(error)
            }
            _ => misconfigured(error),
        })?;

    // Both the server and the stream can limit the size of a message.
    let server_limit = client.server_info().max_payload;
    let context = jetstream::new(client);
    let stream = context
        .get_stream(&settings.stream)
        .await
        .map_err(misconfigured)?;
    let config = stream.cached_info().config.clone();
    let bytes_max = match usize::try_from(config.max_message_size) {
        Ok(stream_limit) if stream_limit > 0 => stream_limit.min(server_limit),
        _ => server_limit,
    };
    Ok(NatsTarget {
        context,
        stream: &settings.stream,
        subjects: config.subjects,
        bytes_max,
        sequence: 0,
    })
}

#[async_trait]
impl SinkTarget for NatsTarget<'_> {
    async fn check(&self, sample: &[Outbound]) -> Result<Vec<String>> {
        let rejection = sample
            .iter()
            .find_map(|outbound| self.check_message(outbound).err());
        Ok(Vec::from_iter(rejection.map(|fault| {
            format!("NATS would reject an event: {}", fault.detail())
        })))
    }

    async fn take_over(
        &mut self,
        initial: &TargetCheckpoint,
        _: bool,
        _: &ConnectorProgress,
    ) -> Result<Option<ConnectorMark>> {
        let stream = self
            .context
            .get_stream(self.stream)
            .await
            .map_err(unreachable)?;
        self.sequence = stream.cached_info().state.last_sequence;
        if self.sequence == 0 {
            return Ok(Some(initial.mark));
        }

        // The last message has the checkpoint, unless retention has removed it.
        let last = match stream.get_raw_message(self.sequence).await {
            Ok(last) => last,
            Err(error) if error.kind() == RawMessageErrorKind::NoMessageFound => return Ok(None),
            Err(error) => return Err(unreachable(error)),
        };
        let Some(header) = last.headers.get(CHECKPOINT) else {
            let reason = format!("another publisher writes to the stream {}", self.stream);
            return Err(ConnectorFault::Misconfigured(reason));
        };
        let stored = TargetCheckpoint::decode(header.as_ref())?;
        Ok(Some(initial.resume_mark(&stored)?))
    }

    async fn write(
        &mut self,
        events: &[Outbound],
        initial: &TargetCheckpoint,
        _: &ConnectorProgress,
    ) -> Result<()> {
        // NATS has no transactions, so a rejection must happen before anything is published.
        for outbound in events {
            self.check_message(outbound)?;
        }

        // Publish all messages, and then wait for their acknowledgements.
        let batch = Uuid::new_v4().simple().to_string();
        let mut acknowledgements = Vec::with_capacity(events.len());
        let id = |index: usize| format!("{batch}-{index}");
        for (index, outbound) in events.iter().enumerate() {
            let mut headers = HeaderMap::new();
            for (name, value) in outbound.headers(HEADER_NAMES) {
                headers.insert(HeaderName::from_static(name), value);
            }
            headers.insert(
                HeaderName::from_static(CHECKPOINT),
                initial.encode_at(outbound.mark),
            );
            headers.insert(header::NATS_MESSAGE_ID, id(index));
            headers.insert(header::NATS_EXPECTED_STREAM, self.stream);
            headers.insert(
                header::NATS_EXPECTED_LAST_SEQUENCE,
                self.sequence.to_string(),
            );
            if index > 0 {
                headers.insert(header::NATS_EXPECTED_LAST_MESSAGE_ID, id(index - 1));
            }
            self.sequence += 1;
            let published = self.context.publish_with_headers(
                outbound.key.clone(),
                headers,
                outbound.body.clone(),
            );
            acknowledgements.push(published.await.map_err(fault)?);
        }
        for acknowledgement in acknowledgements {
            acknowledgement.await.map_err(fault)?;
        }
        Ok(())
    }
}

impl NatsTarget<'_> {
    /// Rejects an event whose subject or size the server would not accept.
    fn check_message(&self, outbound: &Outbound) -> Result<()> {
        let subject = &outbound.key;
        if subject.len() > SUBJECT_BYTES_MAX || !subject.split('.').all(is_literal_token) {
            let detail = format!("`{subject}` is not a valid subject");
            let reason = RejectionReason::new("the subject is not valid", detail);
            return Err(ConnectorFault::Rejected(reason));
        }
        if !self
            .subjects
            .iter()
            .any(|pattern| matches_pattern(pattern, subject))
        {
            let summary = format!("the subject is not one of the stream {}", self.stream);
            let detail = format!("`{subject}` is not a subject of the stream {}", self.stream);
            let reason = RejectionReason::new(summary, detail);
            return Err(ConnectorFault::Rejected(reason));
        }

        // Percent-encoding can triple the length of a name.
        let names = outbound.event.stream.len() + outbound.event.event_type.len();
        if outbound.body.len() + HEADER_BYTES + 3 * names > self.bytes_max {
            let reason = format!(
                "the message exceeds the stream's limit of {} bytes, including headers",
                self.bytes_max
            );
            return Err(ConnectorFault::Rejected(RejectionReason::plain(reason)));
        }
        Ok(())
    }
}

/// True if a token of a subject is not empty, is not a wildcard, and has no spaces or control characters.
fn is_literal_token(token: &str) -> bool {
    !matches!(token, "" | "*" | ">") && !token.contains(|character: char| character <= ' ')
}

/// True if a subject matches a pattern, in which `*` stands for one token and a final `>` for one or more.
fn matches_pattern(pattern: &str, subject: &str) -> bool {
    let mut tokens = subject.split('.');
    for expected in pattern.split('.') {
        let Some(token) = tokens.next() else {
            return false;
        };
        if !["*", ">", token].contains(&expected) {
            return false;
        }
    }
    pattern.ends_with('>') || tokens.next().is_none()
}

fn fault(error: PublishError) -> ConnectorFault {
    match error.kind() {
        PublishErrorKind::StreamNotFound | PublishErrorKind::Other => {
            ConnectorFault::Misconfigured(with_causes(&error))
        }
        _ => unreachable(error),
    }
}
