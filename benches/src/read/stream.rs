//! Reads ranges of streams and whole streams.

use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context as _, bail};
use rand::RngExt as _;
use rand::rngs::SmallRng;

use super::request;
use crate::load::Worker;
use crate::sequence::Sequence;
use crate::streams::Streams;
use crate::wire::Connection;

/// The error of a read of a stream that does not exist.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NotFound;

impl std::fmt::Display for NotFound {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("stream not found")
    }
}

impl std::error::Error for NotFound {}

/// Reads at most `count` events of a stream, starting at this revision. Returns their number.
///
/// # Errors
/// Revisions are missing or duplicated, or no node is responding.
pub(crate) async fn read(
    connection: &mut Connection,
    streams: &Streams,
    stream: usize,
    from: u64,
    count: u64,
) -> anyhow::Result<u64> {
    let begun = Instant::now();
    loop {
        match read_once(connection, streams, stream, from, count).await {
            Ok(events) => return Ok(events),
            Err(error) => connection.recover(error, begun).await?,
        }
    }
}

async fn read_once(
    connection: &mut Connection,
    streams: &Streams,
    stream: usize,
    from: u64,
    count: u64,
) -> anyhow::Result<u64> {
    let name = streams.name(stream);
    let describe = || format!("a read of {}", String::from_utf8_lossy(name));
    let mut revisions = Sequence::dense_from(from);
    let mut answers = connection
        .read(request::stream(name, from, count))
        .await
        .with_context(describe)?;
    while let Some(answer) = answers
        .message()
        .await
        .map_err(annals_client::Error::from)
        .with_context(describe)?
    {
        if answer.stream_not_found.is_some() {
            return Err(NotFound).with_context(describe);
        }
        let Some(event) = answer.event else { continue };
        let event = event.event.with_context(describe)?;
        if event.stream() != name.as_ref() {
            bail!(
                "{}: received an event of another stream, {}",
                describe(),
                String::from_utf8_lossy(event.stream())
            );
        }
        revisions.take(event.revision).with_context(describe)?;
    }
    Ok(revisions.next() - from)
}

/// Reads whole streams, chosen at random.
pub(crate) struct Whole {
    connection: Connection,
    streams: Arc<Streams>,
    /// Number of events in each stream, if it is known.
    events: Option<u64>,
    random: SmallRng,
}

impl Whole {
    pub(crate) fn new(connection: Connection, streams: Arc<Streams>, events: Option<u64>) -> Self {
        Whole {
            connection,
            streams,
            events,
            random: rand::make_rng::<SmallRng>(),
        }
    }
}

impl Worker for Whole {
    async fn request(&mut self) -> anyhow::Result<u64> {
        let stream = self.random.random_range(0..self.streams.count());
        let found = read(&mut self.connection, &self.streams, stream, 0, u64::MAX).await?;
        let name = || String::from_utf8_lossy(self.streams.name(stream)).into_owned();
        match self.events {
            Some(events) if events != found => {
                bail!("{} has {found} events, expected {events}", name())
            }
            None if found == 0 => bail!("{} has no events", name()),
            Some(_) | None => Ok(found),
        }
    }
}
