//! Readers that run concurrently with the writers.

use std::sync::Arc;

use anyhow::bail;
use rand::RngExt as _;
use rand::rngs::SmallRng;

use crate::load::Worker;
use crate::read::stream;
use crate::streams::Streams;
use crate::target::Consistency;
use crate::wire::Connection;

/// Reads the latest events of randomly chosen streams.
pub(super) struct Reader {
    connection: Connection,
    streams: Arc<Streams>,
    events: u64,
    consistency: Consistency,
    random: SmallRng,
}

impl Reader {
    pub(super) fn new(
        connection: Connection,
        streams: Arc<Streams>,
        events: u64,
        consistency: Consistency,
    ) -> Self {
        Reader {
            connection,
            streams,
            events,
            consistency,
            random: rand::make_rng::<SmallRng>(),
        }
    }
}

impl Worker for Reader {
    async fn request(&mut self) -> anyhow::Result<u64> {
        let stream = self.random.random_range(0..self.streams.count());
        // Sample this before sending the read, which must return all of these events.
        let acknowledged = self.streams.acknowledged(stream);
        let from = acknowledged.saturating_sub(self.events);
        let found =
            stream::read(&mut self.connection, &self.streams, stream, from, u64::MAX).await?;
        if self.consistency.sees_all() && from + found < acknowledged {
            bail!(
                "a read of {} ended before revision {}, but {acknowledged} events were acknowledged before it",
                String::from_utf8_lossy(self.streams.name(stream)),
                from + found
            );
        }
        Ok(found)
    }
}
