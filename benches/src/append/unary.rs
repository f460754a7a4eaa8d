//! Sends each append as a separate request.

use std::sync::Arc;
use std::time::Instant;

use annals_proto::event_store::client::streams::{AppendReq, append_req, append_resp};
use annals_proto::event_store::client::{Empty, StreamIdentifier};
use anyhow::{Context as _, bail};
use futures::stream;

use super::Expect;
use super::overload::{self, Appender};
use super::writer::{Expected, Load, Turn, Writer};
use crate::event::{Data, Events, Template, Timeline};
use crate::load::Worker;
use crate::open_loop::{Attempt, Outcome};
use crate::streams::Streams;
use crate::target::Connections;
use crate::watch::Watch;
use crate::wire::{Connection, Frame};

/// A client that appends.
pub(crate) struct Unary {
    connection: Connection,
    writer: Writer,
}

impl Unary {
    pub(crate) fn new(connection: Connection, writer: Writer) -> Self {
        Unary { connection, writer }
    }

    /// Sends an append, and retries until it gets a response.
    async fn append(&mut self, turn: Turn) -> anyhow::Result<u64> {
        let events = self.writer.events(turn);
        let begun = Instant::now();
        loop {
            match self.append_once(turn, events.clone()).await {
                Ok(events) => return Ok(events),
                Err(error) => self.connection.recover(error, begun).await?,
            }
        }
    }

    async fn append_once(&mut self, turn: Turn, events: Events) -> anyhow::Result<u64> {
        let first = std::iter::once(Frame::Options(self.options(turn)));
        let frames = first.chain(events.map(Frame::Event));
        let answer = self.connection.append(stream::iter(frames)).await;
        let answer =
            answer.with_context(|| format!("cannot append to {}", self.writer.name(turn)))?;
        let revision = match answer.result {
            Some(append_resp::Result::Success(success)) => match success.current_revision_option {
                Some(append_resp::success::CurrentRevisionOption::CurrentRevision(revision)) => {
                    Some(revision)
                }
                Some(append_resp::success::CurrentRevisionOption::NoStream(_)) | None => None,
            },
            Some(append_resp::Result::WrongExpectedVersion(wrong)) => {
                bail!(
                    "an append to {} was rejected: expected {:?}, found {:?}",
                    self.writer.name(turn),
                    self.writer.expected(turn),
                    wrong.current_revision_option
                )
            }
            None => bail!("an append to {} has no result", self.writer.name(turn)),
        };
        self.writer
            .answered(turn, revision)
            .with_context(|| format!("an append to {}", self.writer.name(turn)))
    }

    fn options(&self, turn: Turn) -> AppendReq {
        use append_req::options::ExpectedStreamRevision as Wire;
        let options = append_req::Options {
            stream_identifier: Some(StreamIdentifier {
                stream_name: self.writer.streams().name(turn.stream).clone(),
            }),
            expected_stream_revision: Some(match self.writer.expected(turn) {
                Expected::Any => Wire::Any(Empty {}),
                Expected::NoStream => Wire::NoStream(Empty {}),
                Expected::Revision(revision) => Wire::Revision(revision),
            }),
        };
        AppendReq {
            content: Some(append_req::Content::Options(options)),
        }
    }
}

impl Worker for Unary {
    async fn request(&mut self) -> anyhow::Result<u64> {
        let turn = self.writer.turn();
        self.append(turn).await
    }
}

impl Attempt for Unary {
    async fn attempt(&mut self) -> anyhow::Result<Outcome> {
        let turn = self.writer.turn();
        let events = self.writer.events(turn);
        match self.append_once(turn, events).await {
            Ok(events) => Ok(Outcome::Accepted(events)),
            Err(error) => overload::outcome_of(error),
        }
    }
}

impl Appender for Unary {
    fn writer(&self) -> &Writer {
        &self.writer
    }
}

/// Events per append while a run is prepared.
const FILL_EVENTS: u64 = 500;
/// Approximate size of such an append in bytes: well below what a server accepts.
const FILL_BYTES: u64 = 512 * 1024;
/// Number of clients that prepare a run.
pub(crate) const FILL_CLIENTS: usize = 16;

/// Writes this many events to each stream, to be read later.
///
/// # Errors
/// An append returned an error or a wrong revision.
pub(crate) async fn fill(
    connections: &Connections,
    streams: &Arc<Streams>,
    events: u64,
    bytes: usize,
    timeline: Option<Timeline>,
    watch: &Watch,
) -> anyhow::Result<()> {
    let load = Load {
        streams: streams.clone(),
        template: Template::unary(Data::Random(bytes)),
        events: FILL_EVENTS
            .min(FILL_BYTES / (bytes as u64 + 1))
            .clamp(1, events.max(1)),
        expect: Expect::Exact,
        timeline,
    };
    let mut tasks = tokio::task::JoinSet::new();
    for client in 0..FILL_CLIENTS {
        let mut unary = Unary::new(connections.of(client), load.writer(client, FILL_CLIENTS));
        let load = load.clone();
        let watch = watch.clone();
        tasks.spawn(async move {
            for stream in (client..load.streams.count()).step_by(FILL_CLIENTS) {
                while load.streams.acknowledged(stream) < events && !watch.stop.is_cancelled() {
                    let left = events - load.streams.acknowledged(stream);
                    watch.count(
                        unary
                            .append(unary.writer.turn_to(stream, left.min(load.events)))
                            .await?,
                    );
                }
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done.context("a client panicked")??;
    }
    if watch.stop.is_cancelled() {
        bail!("interrupted while writing the events for the read benchmark");
    }
    Ok(())
}
