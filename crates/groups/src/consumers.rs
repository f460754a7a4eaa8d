//! The consumers of a group: their channels and their statistics.
//!
//! A consumer's channel has capacity for one message per slot, so sending never blocks.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use annals_core::group::{ConsumerId, Group, Message};
use annals_log::{Caller, Failure};
use tokio::sync::mpsc;

use crate::handle::{ConsumerInfo, Deliveries, Delivery, Who};
use crate::measured::{Latencies, Rate};
use crate::source::Loaded;

/// All consumers of a group.
pub(crate) struct Consumers {
    all: BTreeMap<ConsumerId, Consumer>,
    next: ConsumerId,
    /// True if the processing latency of consumers is measured.
    measures_latency: bool,
}

struct Consumer {
    deliveries: mpsc::Sender<Result<Delivery, Failure>>,
    who: Who,
    caller: Caller,
    delivered: u64,
    rate: Rate,
    latencies: Option<Box<Latencies>>,
}

impl Consumers {
    /// Creates an empty set of consumers.
    pub(crate) fn new(measures_latency: bool) -> Consumers {
        Consumers {
            all: BTreeMap::new(),
            next: 1,
            measures_latency,
        }
    }

    /// Returns the id of the next consumer to be added.
    pub(crate) fn next(&self) -> ConsumerId {
        self.next
    }

    /// Returns the number of consumers.
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// Adds a consumer that can have `slots` messages in flight.
    pub(crate) fn add(
        &mut self,
        slots: usize,
        who: Who,
        caller: Caller,
    ) -> (ConsumerId, Deliveries) {
        let consumer = self.next;
        self.next += 1;
        // The extra capacity is for the final status.
        let (deliveries, delivered) = mpsc::channel(slots + 1);
        let latencies = self.measures_latency.then(Box::default);
        let rate = Rate::new(Instant::now());
        self.all.insert(
            consumer,
            Consumer {
                deliveries,
                who,
                caller,
                delivered: 0,
                rate,
                latencies,
            },
        );
        (consumer, delivered)
    }

    /// Returns the ids of all consumers.
    pub(crate) fn ids(&self) -> Vec<ConsumerId> {
        self.all.keys().copied().collect()
    }

    /// Returns the caller whose permissions apply to a consumer, or `None` if it has left.
    pub(crate) fn caller(&self, consumer: ConsumerId) -> Option<&Caller> {
        self.all.get(&consumer).map(|consumer| &consumer.caller)
    }

    /// Removes a consumer.
    pub(crate) fn remove(&mut self, consumer: ConsumerId) {
        self.all.remove(&consumer);
    }

    /// Returns the consumers whose clients have disconnected.
    pub(crate) fn closed(&self) -> Vec<ConsumerId> {
        self.all
            .iter()
            .filter(|(_, consumer)| consumer.deliveries.is_closed())
            .map(|(id, _)| *id)
            .collect()
    }

    /// Sends a message with its event. Does nothing if the consumer has left.
    pub(crate) fn send(&mut self, to: ConsumerId, message: &Message, loaded: &Loaded) {
        if let Some(consumer) = self.all.get_mut(&to) {
            consumer.delivered += 1;
            // The channel has capacity for every slot. If the client has disconnected, the next
            // tick removes the consumer.
            let _ = consumer.deliveries.try_send(Ok(Delivery {
                place: message.place,
                event: loaded.event.clone(),
                retries: message.retries,
                read_at: loaded.read_at,
            }));
        }
    }

    /// Records the time from the delivery of a message to its ack or nack.
    pub(crate) fn record_latency(&mut self, by: ConsumerId, after: Option<Duration>) {
        if let (Some(after), Some(consumer)) = (after, self.all.get_mut(&by))
            && let Some(latencies) = &mut consumer.latencies
        {
            latencies.record(after);
        }
    }

    /// Returns true if the processing latency of consumers is measured.
    pub(crate) fn measures_latency(&self) -> bool {
        self.measures_latency
    }

    /// Updates the delivery rates of all consumers.
    pub(crate) fn measure(&mut self, now: Instant) {
        for consumer in self.all.values_mut() {
            consumer.rate.measure(consumer.delivered, now);
        }
    }

    /// Returns the statistics of each consumer.
    pub(crate) fn report(&self, group: &Group) -> Vec<ConsumerInfo> {
        let info_of = |(id, consumer): (&ConsumerId, &Consumer)| {
            let (free, in_flight) = group.slots(*id).unwrap_or_default();
            ConsumerInfo {
                who: consumer.who.clone(),
                free,
                in_flight,
                delivered: consumer.delivered,
                per_second: consumer.rate.per_second(),
                in_last: consumer.rate.in_last(),
                measured: consumer
                    .latencies
                    .as_ref()
                    .map(|latencies| latencies.report())
                    .unwrap_or_default(),
            }
        };
        self.all.iter().map(info_of).collect()
    }

    /// Sends one consumer the error that ends its subscription.
    pub(crate) fn disconnect(&self, consumer: ConsumerId, why: Failure) {
        if let Some(consumer) = self.all.get(&consumer) {
            let _ = consumer.deliveries.try_send(Err(why));
        }
    }

    /// Sends all consumers the error that ends their subscriptions.
    pub(crate) fn disconnect_all(&self, why: &Failure) {
        for consumer in self.all.values() {
            let _ = consumer.deliveries.try_send(Err(why.clone()));
        }
    }
}
