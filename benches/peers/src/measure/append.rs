//! Appends with exact expected revisions. Each stream has one writer.

use annals_bench::load::Worker;
use bytes::Bytes;
use rand::Rng;
use rand::rngs::SmallRng;
use uuid::Uuid;

use super::EVENT_BYTES;
use crate::rows::Fill;
use crate::system::{Client, Event, Head};

/// A client that appends to its own streams in turn.
pub(super) struct Appender<C> {
    client: C,
    streams: Vec<(String, Head)>,
    turn: usize,
    events: Events,
    /// Events per append.
    count: usize,
}

/// Returns one appender for each client. The streams are divided among them.
pub(super) fn appenders<C: Client>(
    clients: Vec<C>,
    streams: usize,
    events: usize,
) -> Vec<Appender<C>> {
    let count = clients.len();
    let appender = |(number, client)| Appender {
        client,
        streams: (number..streams.max(count))
            .step_by(count)
            .map(|stream| (name(stream), Head::default()))
            .collect(),
        turn: 0,
        events: Events::new(),
        count: events,
    };
    clients.into_iter().enumerate().map(appender).collect()
}

impl<C: Client> Appender<C> {
    /// Appends these events to the next stream in turn.
    pub(super) async fn append(&mut self, events: &[Event]) -> anyhow::Result<()> {
        let slot = self.turn % self.streams.len();
        self.turn += 1;
        let (name, head) = &mut self.streams[slot];
        self.client.append(name, head, events).await
    }

    pub(super) fn next_event(&mut self) -> Event {
        self.events.next()
    }
}

impl<C: Client> Worker for Appender<C> {
    async fn request(&mut self) -> anyhow::Result<u64> {
        let events: Vec<Event> = (0..self.count).map(|_| self.events.next()).collect();
        self.append(&events).await?;
        Ok(events.len() as u64)
    }
}

/// Writes the data for a read.
pub(super) async fn fill<C: Client>(clients: Vec<C>, fill: Fill) -> anyhow::Result<()> {
    let mut tasks = tokio::task::JoinSet::new();
    for mut appender in appenders(clients, fill.streams, fill.events) {
        tasks.spawn(async move {
            for _ in 0..fill.appends * appender.streams.len() {
                appender.request().await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = tasks.join_next().await {
        done??;
    }
    Ok(())
}

/// Returns the name of the stream with this number, the same in every system.
pub(super) fn name(stream: usize) -> String {
    format!("stream-{stream}")
}

/// New events, each with new random data. With repeated data the result would depend on how well a
/// system compresses.
pub(super) struct Events {
    random: SmallRng,
}

impl Events {
    pub(super) fn new() -> Self {
        Self {
            random: rand::make_rng::<SmallRng>(),
        }
    }

    pub(super) fn next(&mut self) -> Event {
        let mut data = vec![0; EVENT_BYTES];
        self.random.fill_bytes(&mut data);
        Event {
            id: Uuid::now_v7(),
            data: Bytes::from(data),
        }
    }
}
