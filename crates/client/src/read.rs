//! The options and the results of reads.

use annals_proto::annals::v1::events_client::EventsClient;
use annals_proto::batch;
use annals_proto::event_store::client::Empty;
use annals_proto::event_store::client::streams::read_req::Options;
use annals_proto::event_store::client::streams::read_req::options::filter_options::{
    Expression, Filter as WireFilter, Window,
};
use annals_proto::event_store::client::streams::read_req::options::{
    AllOptions, ControlOption, CountOption, FilterOption, FilterOptions, Position, ReadDirection,
    StreamOption, StreamOptions, SubscriptionOptions, UuidOption, all_options, stream_options,
    uuid_option,
};
use annals_proto::event_store::client::streams::{ReadReq, read_resp};
use bytes::{Buf as _, Bytes};
use tonic::client::Grpc;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::Channel;
use tonic::{Response, Streaming};

use crate::client::{Deadline, MESSAGE_BYTES_MAX, identifier};
use crate::{Client, Error, Recorded, Resolved};

/// The start of a read or a subscription. A read includes it (except backwards in `$all`), and a
/// subscription starts after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cursor {
    /// Before the first event.
    Start,
    /// After the last event.
    End,
    /// At this revision, or at this position.
    At(u64),
}

/// The direction of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// To newer events.
    Forwards,
    /// To older events.
    Backwards,
}

/// The source of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// One stream.
    Stream {
        /// Its name.
        name: String,
        /// A revision.
        from: Cursor,
        /// True if links are followed.
        resolve_links: bool,
    },
    /// The whole log.
    All {
        /// A position.
        from: Cursor,
        /// Only some events.
        filter: Option<Filter>,
        /// True if links are followed.
        resolve_links: bool,
    },
}

/// A selection of the log's events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Filter {
    /// Events whose type matches this expression.
    TypeRegex(String),
    /// Events whose type starts with one of these.
    TypePrefix(Vec<String>),
    /// Events whose stream's name matches this expression.
    StreamRegex(String),
    /// Events whose stream's name starts with one of these.
    StreamPrefix(Vec<String>),
}

/// The options of a read of existing events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadOptions {
    /// The source.
    pub source: Source,
    /// The direction.
    pub direction: Direction,
    /// At most this many events.
    pub count: u64,
}

/// An item that a read or a subscription delivers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Item {
    /// An event.
    Event(Box<Resolved>),
    /// The subscription was accepted.
    Confirmed,
    /// All existing events were delivered, and the subscription is live.
    CaughtUp,
    /// All events up to this position were scanned.
    Checkpoint(u64),
}

impl Source {
    pub(crate) fn stream(&self) -> Option<&str> {
        match self {
            Source::Stream { name, .. } => Some(name),
            Source::All { .. } => None,
        }
    }

    pub(crate) fn subscription(&self, window: u32) -> ReadReq {
        request(
            self,
            Direction::Forwards,
            CountOption::Subscription(SubscriptionOptions {}),
            window,
        )
    }
}

impl ReadOptions {
    /// Returns the options that read a whole stream or index forwards, and follow links.
    pub fn stream(name: impl Into<String>) -> Self {
        let source = Source::Stream {
            name: name.into(),
            from: Cursor::Start,
            resolve_links: true,
        };
        ReadOptions {
            source,
            direction: Direction::Forwards,
            count: u64::MAX,
        }
    }

    pub(crate) fn request(&self) -> ReadReq {
        request(
            &self.source,
            self.direction,
            CountOption::Count(self.count),
            WINDOW,
        )
    }
}

fn request(source: &Source, direction: Direction, count: CountOption, window: u32) -> ReadReq {
    let direction = match direction {
        Direction::Forwards => ReadDirection::Forwards,
        Direction::Backwards => ReadDirection::Backwards,
    };
    let (stream_option, filter, resolve_links) = match source {
        Source::Stream {
            name,
            from,
            resolve_links,
        } => {
            let from = match from {
                Cursor::Start => stream_options::RevisionOption::Start(Empty {}),
                Cursor::End => stream_options::RevisionOption::End(Empty {}),
                Cursor::At(revision) => stream_options::RevisionOption::Revision(*revision),
            };
            let options = StreamOptions {
                stream_identifier: Some(identifier(name)),
                revision_option: Some(from),
            };
            (StreamOption::Stream(options), None, *resolve_links)
        }
        Source::All {
            from,
            filter,
            resolve_links,
        } => {
            let from = match from {
                Cursor::Start => all_options::AllOption::Start(Empty {}),
                Cursor::End => all_options::AllOption::End(Empty {}),
                Cursor::At(position) => all_options::AllOption::Position(Position {
                    commit_position: *position,
                    prepare_position: *position,
                }),
            };
            (
                StreamOption::All(AllOptions {
                    all_option: Some(from),
                }),
                filter.as_ref(),
                *resolve_links,
            )
        }
    };
    ReadReq {
        options: Some(Options {
            read_direction: direction.into(),
            resolve_links,
            uuid_option: Some(UuidOption {
                content: Some(uuid_option::Content::Structured(Empty {})),
            }),
            control_option: Some(ControlOption { compatibility: 1 }),
            stream_option: Some(stream_option),
            count_option: Some(count),
            filter_option: Some(match filter {
                Some(filter) => FilterOption::Filter(filter.options(window)),
                None => FilterOption::NoFilter(Empty {}),
            }),
        }),
    }
}

impl Filter {
    pub(crate) fn options(&self, window: u32) -> FilterOptions {
        let regex = |regex: &String| Expression {
            regex: regex.clone(),
            prefix: Vec::new(),
        };
        let prefix = |prefix: &Vec<String>| Expression {
            regex: String::new(),
            prefix: prefix.clone(),
        };
        let filter = match self {
            Filter::TypeRegex(expression) => WireFilter::EventType(regex(expression)),
            Filter::TypePrefix(prefixes) => WireFilter::EventType(prefix(prefixes)),
            Filter::StreamRegex(expression) => WireFilter::StreamIdentifier(regex(expression)),
            Filter::StreamPrefix(prefixes) => WireFilter::StreamIdentifier(prefix(prefixes)),
        };
        FilterOptions {
            filter: Some(filter),
            window: Some(Window::Max(window)),
            checkpoint_interval_multiplier: 1,
        }
    }
}

/// The default number of scanned events between two checkpoints.
pub(crate) const WINDOW: u32 = 1_000;

/// The header that asks for a strict read, and returns its snapshot.
pub(crate) const STRICT: &str = "annals-strict";

/// The state of the log that a [strict](crate::Client::strict) read reflects.
#[derive(Clone, Debug)]
pub struct ReadSnapshot(pub(crate) MetadataValue<Ascii>);

/// A read or a subscription in progress.
pub struct Reading {
    messages: Streaming<batch::Response>,
    /// The entries of the latest batch that have not been returned yet.
    batch: Bytes,
    stream: Option<String>,
    as_of: Option<u64>,
    caveats: Caveats,
    redacted_at: Option<u64>,
    snapshot: Option<ReadSnapshot>,
    last_revision: Option<u64>,
    /// True from a `fell_behind` response until the next `caught_up`.
    pub(crate) is_behind: bool,
}

/// Reasons why a point-in-time read may be incomplete. Only Annals reports them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Caveats {
    /// The position of the stream's first event that is omitted because it has since been
    /// truncated, deleted, expired or scavenged.
    pub first_missing: Option<u64>,
    /// Scavenges or redactions may have removed events up to this position.
    pub scavenged: Option<u64>,
    /// A bound of the read that is inside an append. Only a part of that append is shown.
    pub partial_append: Option<u64>,
}

impl Reading {
    /// Starts a call of a method that responds with events. `stream` is the name for errors.
    pub(crate) async fn open<M: prost::Message + Clone + 'static>(
        client: &Client,
        path: &'static str,
        message: M,
        stream: Option<String>,
    ) -> Result<Self, Error> {
        let call = |channel| {
            let grpc = Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
            let request = client.request(message.clone(), Deadline::None);
            async move { batch::call(grpc, path, request).await.map(Response::new) }
        };
        Ok(Reading::new(client.call(call).await?, stream))
    }

    fn new(response: Response<Streaming<batch::Response>>, stream: Option<String>) -> Self {
        let position = |header: &str| -> Option<u64> {
            response.metadata().get(header)?.to_str().ok()?.parse().ok()
        };
        let as_of = position("annals-as-of");
        let caveats = Caveats {
            first_missing: position("annals-incomplete"),
            scavenged: position("annals-scavenged"),
            partial_append: position("annals-partial-append"),
        };
        let redacted_at = position("annals-redacted-at");
        let snapshot = response.metadata().get(STRICT).cloned().map(ReadSnapshot);
        Reading {
            messages: response.into_inner(),
            batch: Bytes::new(),
            stream,
            as_of,
            caveats,
            redacted_at,
            snapshot,
            last_revision: None,
            is_behind: false,
        }
    }

    /// Returns the reasons why this point-in-time read may be incomplete.
    pub fn caveats(&self) -> Caveats {
        self.caveats
    }

    /// Returns the log position that this read reflects. `None` on servers other than Annals.
    pub fn as_of(&self) -> Option<u64> {
        self.as_of
    }

    /// Returns the position of the latest redaction in the stream that is read. `None` if there was
    /// none, and on servers other than Annals.
    pub fn redacted_at(&self) -> Option<u64> {
        self.redacted_at
    }

    /// Returns the snapshot of a [strict](crate::Client::strict) read. `None` if the read is not strict, and on servers
    /// other than Annals.
    pub fn snapshot(&self) -> Option<&ReadSnapshot> {
        self.snapshot.as_ref()
    }

    /// Returns the last revision of the stream, which an append must expect. `None` until
    /// [`Reading::next`] has returned `None`.
    pub fn last_revision(&self) -> Option<u64> {
        self.last_revision
    }

    /// Returns all remaining events, except for links whose targets were deleted. A resolved link is
    /// replaced by its target, so use [`Reading::next`] if it matters who has made the link.
    ///
    /// # Errors
    /// As [`Reading::next`].
    pub async fn collect(mut self) -> Result<Vec<Recorded>, Error> {
        let mut events = Vec::new();
        while let Some(item) = self.next().await? {
            if let Item::Event(resolved) = item {
                events.extend(resolved.event);
            }
        }
        Ok(events)
    }

    /// Returns the next event, and skips other items. It is `None` at the end, and if the stream does not
    /// exist.
    ///
    /// # Errors
    /// [`Error::StreamDeleted`], or the connection broke.
    pub async fn next_event(&mut self) -> Result<Option<Resolved>, Error> {
        loop {
            match self.next().await {
                Ok(Some(Item::Event(resolved))) => return Ok(Some(*resolved)),
                Ok(Some(Item::Confirmed | Item::CaughtUp | Item::Checkpoint(_))) => {}
                Ok(None) | Err(Error::StreamNotFound(_)) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the next item, or `None` at the end.
    ///
    /// # Errors
    /// [`Error::StreamNotFound`], [`Error::StreamDeleted`], or the connection
    /// broke.
    pub async fn next(&mut self) -> Result<Option<Item>, Error> {
        use read_resp::Content;
        while self.batch.is_empty() {
            let Some(message) = self.messages.message().await? else {
                return Ok(None);
            };
            if !message.batch.is_empty() {
                self.batch = message.batch;
                break;
            }
            let content = message
                .content
                .ok_or(Error::Protocol("a message of a read has no content"))?;
            return Ok(Some(match content {
                Content::Event(event) => Item::Event(Box::new(Resolved {
                    event: event.event.map(Recorded::read).transpose()?,
                    link: event.link.map(Recorded::read).transpose()?,
                })),
                Content::Confirmation(_) => Item::Confirmed,
                Content::CaughtUp(_) => {
                    self.is_behind = false;
                    Item::CaughtUp
                }
                Content::FellBehind(_) => {
                    self.is_behind = true;
                    continue;
                }
                Content::Checkpoint(checkpoint) => Item::Checkpoint(checkpoint.commit_position),
                Content::StreamNotFound(_) => {
                    return Err(Error::StreamNotFound(
                        self.stream.clone().unwrap_or_default(),
                    ));
                }
                Content::LastStreamPosition(revision) => {
                    self.last_revision = Some(revision);
                    continue;
                }
                // Of no use to a caller.
                Content::FirstStreamPosition(_) | Content::LastAllStreamPosition(_) => continue,
            }));
        }
        Ok(Some(Item::Event(Box::new(self.take_from_batch()?))))
    }

    fn take_from_batch(&mut self) -> Result<Resolved, Error> {
        let Some(entry) = batch::Entry::decode(&mut &self.batch[..]) else {
            return Err(Error::Protocol("a batch of events is malformed"));
        };
        let recorded = |event| Recorded::from_batch(event, &self.batch);
        let resolved = Resolved {
            event: entry.event.map(recorded).transpose()?,
            link: entry.link.map(recorded).transpose()?,
        };
        self.batch.advance(entry.encoded_len());
        if self.batch.is_empty() {
            // Even an empty slice would keep the receive buffer in memory.
            self.batch = Bytes::new();
        }
        Ok(resolved)
    }
}

pub(crate) fn service(channel: Channel) -> EventsClient<Channel> {
    EventsClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX)
}
