//! Measurements on the one Kafka cluster of a run, and the warm-up of its JVMs.

use std::time::{Duration, Instant};

use super::{Figures, Setup};
use crate::rows::{Figure, Load, Row};
use crate::system::System;
use crate::system::kafka::{Flush, Kafka};

/// A JVM optimizes a method after thousands of calls, so the warm-up needs many requests of every
/// kind. A single client sends the most, because its appends are not batched.
const WARM_UP_LOADS: [(Load, Flush); 6] = [
    (appends(1, 1), Flush::Background),
    (LIVE, Flush::Background),
    (appends(1, 1), Flush::Background),
    (appends(16, 100), Flush::Background),
    (appends(64, 1), Flush::EveryMessage),
    (appends(64, 1), Flush::Background),
];

const LIVE: Load = Load::Live {
    clients: 64,
    rate: 2_000.0,
};

const fn appends(clients: usize, events: usize) -> Load {
    Load::Append { clients, events }
}

/// Duration of one load of the warm-up.
const WARM_UP_STEP: Duration = Duration::from_secs(2);

impl Setup<'_> {
    /// Measures a row on a new topic. After an error the cluster is dropped, so that the next
    /// measurement starts a new one.
    pub(super) async fn on_kafka(&self, row: &Row, flush: Flush) -> anyhow::Result<Figures> {
        let mut kafka = match self.kafka.take() {
            Some(kafka) => kafka,
            None => self.start_kafka(row.nodes).await?,
        };
        assert_eq!(kafka.processes().len(), row.nodes, "rows share the cluster");
        // The producer batches the appends of its clients, as a `BatchAppend` call does.
        let load = match row.load {
            Load::BatchAppend { streams, in_flight } => appends(streams * in_flight, 1),
            load => load,
        };
        let mut figures = self.on_new_topic(&mut kafka, load, flush).await?;
        // The peak would be that of all measurements so far, and shows only the size of the heap.
        figures.remove(&Figure::MemoryMb);
        self.kafka.set(Some(kafka));
        Ok(figures)
    }

    async fn start_kafka(&self, nodes: usize) -> anyhow::Result<Kafka> {
        let mut kafka = Kafka::start(self.programs, self.place, nodes).await?;
        let step = Setup {
            warm_up: Duration::ZERO,
            measure: WARM_UP_STEP,
            ..*self
        };
        let begin = Instant::now();
        while begin.elapsed() < self.kafka_warm_up {
            let mut throughput = 0.0;
            for (load, flush) in WARM_UP_LOADS {
                throughput = step.on_new_topic(&mut kafka, load, flush).await?[&Figure::Rate];
            }
            // The warm-up was long enough if this figure has stopped growing.
            let seconds = begin.elapsed().as_secs();
            eprintln!("Kafka after {seconds} s of warm-up: {throughput:.0} events/s, 64 clients");
        }
        Ok(kafka)
    }

    async fn on_new_topic(
        &self,
        kafka: &mut Kafka,
        load: Load,
        flush: Flush,
    ) -> anyhow::Result<Figures> {
        kafka.resume(flush).await?;
        let figures = self.apply(kafka, load).await?;

        // No replica may have dropped out: `acks=all` would not have waited for it.
        kafka.leader().await?;
        kafka.suspend().await?;
        Ok(figures)
    }
}
