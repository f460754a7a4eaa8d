//! Consumer groups: assignment of events to consumers, and tracking of completed events.
//!
//! A [`Group`] is the state of a group on the node that serves it. It holds the positions of
//! events, not the events, and has no I/O or clock. Its caller supplies messages in source order
//! ([`Group::push`]), acks and nacks, and the time. The caller also executes the results:
//! [`Delivery`], [`Park`] (dead-lettering) and [`Group::checkpoint`]. The rules are in
//! docs/reference/protocol.md#persistent-subscriptions.
//!
//! Invariants
//! - A message is in one place: waiting, diverted, in flight at one consumer, delayed before a
//!   retry, or being parked. It leaves when it is acked, skipped or discarded, or its parking
//!   is confirmed.
//! - The checkpoint is below every source message that is in one of these states, so resuming from
//!   it loses none. The completion list that is stored with it names only messages that have left.
//! - With a pinned strategy at most one message of a key is in flight, delayed or being
//!   parked, and none is delivered before an earlier one of its key has left, however
//!   members come and go.
//! - A consumer never has more in flight than it has slots.
//! - A consumer that may not receive a message has no effect on it. The message is *diverted*: it
//!   waits for a consumer that may, or is *withheld* if there is none. It is not retried or
//!   skipped, and only [`Group::park_withheld`] parks it.

mod discard;
mod done;
mod name;
mod pinned;
mod retry;
mod settings;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

pub use annals_time::{InvalidRetryDelay, RetryDelay};
pub use name::GroupName;
pub use retry::REASON_BYTES_MAX;
pub use settings::{InvalidSettings, Settings, Strategy};

use xxhash_rust::xxh3::xxh3_64;

use self::done::Done;
use self::pinned::Pinned;
use self::retry::Delayed;
use crate::event::EventId;

/// The minimum number of skipped positions that triggers a checkpoint when no message was finished.
const PASSED_MIN: u64 = 1_000;

/// The minimum interval between such checkpoints, if the group's settings have none.
const PASSED_AFTER: Duration = Duration::from_secs(2);

/// The additional events that a group buffers while its consumers lack permission to read some. These then
/// do not block the events after them.
/// Limit (consumer groups): the oldest are parked (dead-lettered), as described below.
pub const WITHHELD_MAX: usize = 10_000;

/// A consumer, unique in its group for as long as the group is served.
pub type ConsumerId = u64;

/// The location of a message. Replayed messages sort before messages from the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Origin {
    /// A message that was parked, by its revision in the parked stream.
    Parked(u64),
    /// An event of the source: its revision or position.
    Source(u64),
}

/// The parts of a message that a group tracks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message {
    /// Its location in the source or in the parked stream.
    pub place: Origin,
    /// The id that consumers acknowledge: that of the event, or of the link if it is one.
    pub id: EventId,
    /// A hash of the stream name or correlation id whose order a pinned strategy keeps.
    pub key: u64,
    /// The number of its failed deliveries.
    pub retries: u32,
}

/// A message on its way to a consumer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    /// The receiver.
    pub consumer: ConsumerId,
    /// The message.
    pub message: Message,
}

/// A message that is to be parked (dead-lettered). It stays in the group until [`Group::parked`]
/// confirms that the write is durable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Park {
    /// The message.
    pub message: Message,
    /// The reason, for operators who inspect the message later.
    pub reason: String,
}

/// The action that a consumer wants for a message that it does not ack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NackAction {
    /// Deliver it again after the group's retry delay, or park it after too many times.
    Retry,
    /// Park it.
    Park,
    /// Treat it as done.
    Skip,
    /// Treat it as done. The client also means to stop, which is left to the client
    /// (docs/reference/protocol.md#consuming).
    Stop,
    /// Take it back without counting a retry: the consumer has lost its permission for it, and did
    /// not get it.
    Withhold,
}

/// Counters since this node started to serve the group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Deliveries.
    pub delivered: u64,
    /// Messages that were acked or skipped.
    pub acked: u64,
    /// Messages that were parked.
    pub parked: u64,
    /// Deliveries after the first of a message.
    pub retried: u64,
}

/// The group has reached its maximum number of consumers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the group has reached its maximum number of consumers")]
pub struct Full;

#[derive(Debug)]
struct Consumer {
    slots: usize,
    in_flight: BTreeSet<Origin>,
    /// Diverted messages that wait for a free slot of this consumer.
    reserved: BTreeSet<Origin>,
}

impl Consumer {
    fn has_free_slot(&self) -> bool {
        self.in_flight.len() < self.slots
    }
}

/// Progress since a checkpoint.
#[derive(Clone, Copy, Debug, Default)]
struct SinceCheckpoint {
    /// Messages of the source that are finished.
    finished: u64,
    /// Positions that were skipped because their events are not for the group.
    passed: u64,
}

#[derive(Debug)]
struct Flight {
    message: Message,
    consumer: ConsumerId,
    since: Duration,
}

/// The state of a group on the node that serves it.
#[derive(Debug)]
pub struct Group {
    settings: Settings,
    waiting: BTreeMap<Origin, Message>,
    /// Messages that the consumer whose turn it was may not receive. Their keys are busy.
    diverted: BTreeMap<Origin, Message>,
    /// The number of diverted messages that are reserved for no consumer.
    withheld: usize,
    in_flight: BTreeMap<Origin, Flight>,
    /// Messages in flight, by consumer and event id. Ids are not unique.
    by_id: HashMap<(ConsumerId, EventId), BTreeSet<Origin>>,
    delayed: Delayed,
    parking: BTreeMap<Origin, Message>,
    /// With a pinned strategy: the waiting messages by key.
    pinned: Option<Pinned>,
    consumers: BTreeMap<ConsumerId, Consumer>,
    /// The consumer that received the last message, for round robin.
    last_served: Option<ConsumerId>,
    /// The last position that was read from the source, whether or not its event is for the group.
    read_to: Option<u64>,
    checkpointed: Option<u64>,
    checkpointed_at: Duration,
    /// Finished places above the checkpoint.
    done: Done,
    since_checkpoint: SinceCheckpoint,
    /// The part of `since_checkpoint` that the checkpoint being written covers.
    in_checkpoint: SinceCheckpoint,
    /// Messages that have left since the last [`Group::take_left`].
    left: Vec<Origin>,
    counts: Counts,
}

impl Group {
    /// Creates a group that resumes after `checkpoint`, or at its configured start if there is
    /// none.
    pub fn new(settings: Settings, checkpoint: Option<u64>, now: Duration) -> Group {
        Group {
            settings,
            waiting: BTreeMap::new(),
            diverted: BTreeMap::new(),
            withheld: 0,
            in_flight: BTreeMap::new(),
            by_id: HashMap::new(),
            delayed: Delayed::default(),
            parking: BTreeMap::new(),
            pinned: settings.strategy.is_pinned().then(Pinned::default),
            consumers: BTreeMap::new(),
            last_served: None,
            read_to: checkpoint,
            checkpointed: checkpoint,
            checkpointed_at: now,
            done: Done::default(),
            since_checkpoint: SinceCheckpoint::default(),
            in_checkpoint: SinceCheckpoint::default(),
            left: Vec::new(),
            counts: Counts::default(),
        }
    }

    /// A group that continues after a checkpoint. Messages that [`Group::done_above`] recorded
    /// beside it are not delivered again.
    pub fn resumed(settings: Settings, checkpoint: u64, done_above: &str, now: Duration) -> Group {
        Group {
            done: Done::read(checkpoint, done_above),
            ..Group::new(settings, Some(checkpoint), now)
        }
    }

    /// Its settings.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Its counts.
    pub fn counts(&self) -> Counts {
        self.counts
    }

    /// Returns the numbers of waiting messages, of those among them that were delivered before, and
    /// of messages in flight. Delayed messages count as waiting.
    pub fn sizes(&self) -> (usize, usize, usize) {
        let retried = self
            .waiting
            .values()
            .chain(self.diverted.values())
            .filter(|message| message.retries > 0)
            .count();
        (
            self.waiting.len() + self.diverted.len() + self.delayed.len(),
            retried + self.delayed.len(),
            self.in_flight.len(),
        )
    }

    /// Returns the number of waiting messages that none of the consumers may receive.
    pub fn withheld(&self) -> usize {
        self.withheld
    }

    /// The numbers of free and used slots of a consumer.
    pub fn slots(&self, consumer: ConsumerId) -> Option<(usize, usize)> {
        let consumer = self.consumers.get(&consumer)?;
        Some((
            consumer.slots.saturating_sub(consumer.in_flight.len()),
            consumer.in_flight.len(),
        ))
    }

    /// True if a message at this place is waiting, in flight or being parked.
    pub fn holds(&self, place: Origin) -> bool {
        self.is_waiting(place)
            || self.in_flight.contains_key(&place)
            || self.parking.contains_key(&place)
    }

    /// Returns the messages that have left the group since the last call.
    pub fn take_left(&mut self) -> Vec<Origin> {
        std::mem::take(&mut self.left)
    }

    /// Returns the number of additional messages that the group can buffer.
    pub fn room(&self) -> usize {
        let extra = if self.withheld > 0 { WITHHELD_MAX } else { 0 };
        let capacity = self.settings.history_buffer.saturating_add(extra);
        let waiting = self.waiting.len() + self.diverted.len() + self.delayed.len();
        capacity.saturating_sub(waiting + self.parking.len())
    }

    /// Adds the next message: one from the source, in ascending order, or a parked one that is
    /// replayed. Ignores a message that the group already holds or knows to be done.
    pub fn push(&mut self, message: Message) {
        if self.takes(message.place) {
            self.wait(message);
        }
    }

    /// As [`Group::push`], for a message that is parked without having been delivered. `None` if it
    /// would be ignored.
    ///
    /// The message gets a unique key, so that it neither blocks nor unblocks other messages of its
    /// stream.
    pub fn set_aside(&mut self, message: Message, reason: String) -> Option<Park> {
        let Origin::Source(at) = message.place else {
            return None;
        };
        if !self.takes(message.place) {
            return None;
        }
        let message = Message {
            key: key(&at.to_be_bytes()),
            ..message
        };
        Some(self.park(message, reason))
    }

    /// Returns true if the message at this place is new. Records that the source was read up to it.
    fn takes(&mut self, place: Origin) -> bool {
        if let Origin::Source(at) = place {
            if self.read_to.is_some_and(|read| at <= read) {
                return false;
            }
            self.read_to = Some(at);
            if self.done.contains(at) {
                return false;
            }
        }
        !self.holds(place)
    }

    /// Records that the source was read up to here, inclusive. Events that were not pushed are not
    /// for this group.
    pub fn passed(&mut self, at: u64) {
        let read = self.read_to.unwrap_or(0);
        if self.read_to.is_none() || read < at {
            self.read_to = Some(at);
            self.since_checkpoint.passed += at.saturating_sub(read);
        }
    }

    /// Adds a consumer that may have `slots` unacknowledged messages.
    ///
    /// # Errors
    /// [`Full`].
    pub fn join(&mut self, consumer: ConsumerId, slots: usize) -> Result<(), Full> {
        if self
            .settings
            .max_consumers
            .is_some_and(|max| self.consumers.len() >= max)
        {
            return Err(Full);
        }
        self.consumers.insert(
            consumer,
            Consumer {
                slots: slots.max(1),
                in_flight: BTreeSet::new(),
                reserved: BTreeSet::new(),
            },
        );
        self.members_changed();
        Ok(())
    }

    /// Removes a consumer. Its messages are redelivered to others without counting a retry, because
    /// they are not known to have failed.
    pub fn leave(&mut self, consumer: ConsumerId) {
        let Some(gone) = self.consumers.remove(&consumer) else {
            return;
        };
        for place in gone.in_flight {
            if let Some(flight) = self.end_flight(place) {
                self.wait(flight.message);
                self.free(flight.message.key);
            }
        }
        self.members_changed();
    }

    /// Returns the messages to deliver now, in the order of places. They are in flight from then
    /// on.
    pub fn deliver(&mut self, now: Duration) -> Vec<Delivery> {
        self.deliver_permitted(now, |_, _| true)
    }

    /// As [`Group::deliver`], but a consumer gets only the messages for which `may_receive` returns
    /// true. A withheld message is not checked again until the members change or
    /// [`Group::offer_again`] is called.
    pub fn deliver_permitted(
        &mut self,
        now: Duration,
        mut may_receive: impl FnMut(ConsumerId, Origin) -> bool,
    ) -> Vec<Delivery> {
        self.release_due(now);

        let mut deliveries = Vec::new();
        while let Some((consumer, message)) = self.next_reserved().or_else(|| self.next()) {
            self.waiting.remove(&message.place);
            if !may_receive(consumer, message.place) {
                self.divert(message, &mut may_receive);
                continue;
            }
            self.last_served = Some(consumer);
            if let Some(consumer) = self.consumers.get_mut(&consumer) {
                consumer.in_flight.insert(message.place);
            }
            self.by_id
                .entry((consumer, message.id))
                .or_default()
                .insert(message.place);
            self.in_flight.insert(
                message.place,
                Flight {
                    message,
                    consumer,
                    since: now,
                },
            );
            deliveries.push(Delivery { consumer, message });
        }
        deliveries.sort_by_key(|delivery| delivery.message.place);
        self.counts.delivered += deliveries.len() as u64;
        self.counts.retried += deliveries
            .iter()
            .filter(|delivery| delivery.message.retries > 0)
            .count() as u64;
        deliveries
    }

    /// Reserves a message for the least busy consumer that may receive it, or withholds it.
    fn divert(
        &mut self,
        message: Message,
        may_receive: &mut impl FnMut(ConsumerId, Origin) -> bool,
    ) {
        let permitted = self
            .consumers
            .iter_mut()
            .filter(|(id, _)| may_receive(**id, message.place));
        match permitted
            .min_by_key(|(_, consumer)| consumer.in_flight.len() + consumer.reserved.len())
        {
            Some((_, consumer)) => _ = consumer.reserved.insert(message.place),
            None => self.withheld += 1,
        }
        self.diverted.insert(message.place, message);
    }

    /// Takes a diverted message whose consumer has a free slot.
    fn next_reserved(&mut self) -> Option<(ConsumerId, Message)> {
        if self.diverted.len() == self.withheld {
            return None;
        }
        let mut available = self
            .consumers
            .iter_mut()
            .filter(|(_, consumer)| consumer.has_free_slot());
        let (consumer, place) =
            available.find_map(|(id, consumer)| Some((*id, consumer.reserved.pop_first()?)))?;
        Some((
            consumer,
            self.diverted
                .remove(&place)
                .expect("a reserved message is diverted"),
        ))
    }

    /// Makes all diverted messages wait like any other, because permissions or members have
    /// changed.
    pub fn offer_again(&mut self) {
        for consumer in self.consumers.values_mut() {
            consumer.reserved.clear();
        }
        self.withheld = 0;
        for message in std::mem::take(&mut self.diverted).into_values() {
            self.wait(message);
            self.free(message.key);
        }
    }

    /// Parks a message if it is withheld, or if it waits for its key. Returns `None` for any other
    /// message.
    ///
    /// One that waits for its key gets a key of its own, as in [`Group::set_aside`].
    pub fn park_withheld(&mut self, place: Origin, reason: &str) -> Option<Park> {
        if self
            .consumers
            .values()
            .any(|consumer| consumer.reserved.contains(&place))
        {
            return None;
        }
        if let Some(message) = self.diverted.remove(&place) {
            self.withheld -= 1;
            return Some(self.park(message, reason.to_owned()));
        }
        let message = *self.waiting.get(&place)?;
        if !self.pinned.as_mut()?.remove_if_busy(place, message.key) {
            return None;
        }
        self.waiting.remove(&place);
        let (Origin::Source(at) | Origin::Parked(at)) = place;
        Some(self.park(
            Message {
                key: key(&at.to_be_bytes()),
                ..message
            },
            reason.to_owned(),
        ))
    }

    /// Returns a consumer with a free slot, and the next message for it.
    fn next(&mut self) -> Option<(ConsumerId, Message)> {
        let available =
            |(id, consumer): (&ConsumerId, &Consumer)| consumer.has_free_slot().then_some(*id);
        if let Some(pinned) = &mut self.pinned {
            let mut free = self.consumers.iter().filter_map(available);
            let (consumer, place) =
                free.find_map(|consumer| Some((consumer, pinned.next(consumer)?)))?;
            return Some((consumer, *self.waiting.get(&place)?));
        }
        let (_, message) = self.waiting.first_key_value()?;
        let consumer = match self.settings.strategy {
            Strategy::RoundRobin => {
                let after = self.last_served.map_or(0, |last| last + 1);
                let later = self.consumers.range(after..).find_map(available);
                later.or_else(|| self.consumers.range(..after).find_map(available))
            }
            Strategy::DispatchToSingle | Strategy::Pinned | Strategy::PinnedByCorrelation => {
                self.consumers.iter().find_map(available)
            }
        };
        Some((consumer?, *message))
    }

    /// Handles an ack. Unknown ids are ignored.
    pub fn ack(&mut self, consumer: ConsumerId, id: EventId) {
        if let Some(flight) = self.answered(consumer, id) {
            self.counts.acked += 1;
            self.finish(&flight.message);
        }
    }

    /// Handles a nack. Returns the message if it is to be parked.
    pub fn nack(
        &mut self,
        consumer: ConsumerId,
        id: EventId,
        action: NackAction,
        reason: &str,
        now: Duration,
    ) -> Option<Park> {
        let flight = self.answered(consumer, id)?;
        let reason = retry::shortened(reason);
        match action {
            NackAction::Retry => self.retry(flight.message, reason, now),
            NackAction::Park => {
                let reason = format!("Client explicitly NAK'ed message.\n{reason}");
                Some(self.park(flight.message, reason))
            }
            NackAction::Withhold => {
                self.wait(flight.message);
                self.free(flight.message.key);
                None
            }
            NackAction::Skip | NackAction::Stop => {
                self.counts.acked += 1;
                self.finish(&flight.message);
                None
            }
        }
    }

    /// The time at which a message was delivered to a consumer, if it is still in flight there.
    pub fn in_flight_since(&self, consumer: ConsumerId, id: EventId) -> Option<Duration> {
        let place = self.by_id.get(&(consumer, id))?.first()?;
        self.in_flight.get(place).map(|flight| flight.since)
    }

    /// Takes back messages that were not acknowledged in time. Returns those that are to be parked.
    pub fn expire(&mut self, now: Duration) -> Vec<Park> {
        let is_late =
            |flight: &Flight| now.saturating_sub(flight.since) >= self.settings.message_timeout;
        let late: Vec<Origin> = self
            .in_flight
            .iter()
            .filter(|(_, flight)| is_late(flight))
            .map(|(place, _)| *place)
            .collect();
        let retry = |place| {
            self.end_flight(place)
                .and_then(|flight| self.retry(flight.message, retry::TIMED_OUT, now))
        };
        late.into_iter().filter_map(retry).collect()
    }

    /// Records that a parked message is durable.
    pub fn parked(&mut self, place: Origin) {
        if let Some(message) = self.parking.remove(&place) {
            self.counts.parked += 1;
            self.finish(&message);
        }
    }

    /// Messages that are being parked: their parking may have to be tried again.
    pub fn parking(&self) -> impl Iterator<Item = &Message> {
        self.parking.values()
    }

    /// True if every replayed message before this revision is done.
    pub fn has_replayed(&self, before: u64) -> bool {
        let is_left = |place: &Origin| matches!(place, Origin::Parked(at) if *at < before);
        !self
            .waiting
            .keys()
            .chain(self.diverted.keys())
            .chain(self.in_flight.keys())
            .chain(self.delayed.by_place().keys())
            .chain(self.parking.keys())
            .any(is_left)
    }

    /// Returns the checkpoint that is due, if one is. It must be written before the next call;
    /// messages that finish meanwhile count for the next one.
    ///
    /// Skipped positions trigger a checkpoint only in large numbers and at a limited rate.
    /// Otherwise a group on `$all` would write a checkpoint for each of its own checkpoints.
    pub fn checkpoint(&mut self, now: Duration) -> Option<u64> {
        let Settings {
            checkpoint_after,
            min_checkpoint,
            max_checkpoint,
            ..
        } = self.settings;
        let SinceCheckpoint { finished, passed } = self.since_checkpoint;
        let elapsed = now.saturating_sub(self.checkpointed_at);
        let by_count = finished >= max_checkpoint.max(1);
        let by_time = checkpoint_after.is_some_and(|after| elapsed >= after)
            && finished >= min_checkpoint.max(1);
        let by_passing = passed >= max_checkpoint.max(PASSED_MIN)
            && elapsed >= checkpoint_after.unwrap_or(PASSED_AFTER);
        if !(by_count || by_time || by_passing) {
            return None;
        }
        self.in_checkpoint = self.since_checkpoint;
        self.last_checkpoint()
    }

    /// Returns the checkpoint, due or not, if there was progress since the last one.
    pub fn last_checkpoint(&self) -> Option<u64> {
        let has_progress = |at: &u64| {
            self.since_checkpoint.finished > 0 || self.checkpointed.is_none_or(|last| last < *at)
        };
        self.finished_to().filter(has_progress)
    }

    /// The finished places above a checkpoint, encoded to be written beside it.
    pub fn done_above(&self, checkpoint: u64) -> String {
        self.done.written(checkpoint)
    }

    /// Records that a checkpoint is durable.
    pub fn checkpointed(&mut self, at: u64, now: Duration) {
        self.checkpointed = Some(at);
        self.checkpointed_at = now;
        self.done.forget(at);
        let counted = std::mem::take(&mut self.in_checkpoint);
        self.since_checkpoint.finished -= counted.finished;
        self.since_checkpoint.passed -= counted.passed;
    }

    /// The last durable checkpoint.
    pub fn checkpointed_at(&self) -> Option<u64> {
        self.checkpointed
    }

    /// The first unfinished event of the source that the group holds.
    pub fn first_unfinished(&self) -> Option<u64> {
        let lowest = [
            first_of_source(&self.waiting),
            first_of_source(&self.diverted),
            first_of_source(&self.in_flight),
            first_of_source(self.delayed.by_place()),
            first_of_source(&self.parking),
        ];
        lowest.into_iter().flatten().min()
    }

    /// The place up to which, inclusive, the source was read.
    pub fn read_to(&self) -> Option<u64> {
        self.read_to
    }

    /// The place up to which, inclusive, everything of the source is done.
    pub fn finished_to(&self) -> Option<u64> {
        match self.first_unfinished() {
            Some(lowest) => lowest.checked_sub(1),
            None => self.read_to,
        }
    }

    fn answered(&mut self, consumer: ConsumerId, id: EventId) -> Option<Flight> {
        let place = *self.by_id.get(&(consumer, id))?.first()?;
        self.end_flight(place)
    }

    fn end_flight(&mut self, place: Origin) -> Option<Flight> {
        let flight = self.in_flight.remove(&place)?;
        let named = (flight.consumer, flight.message.id);
        if let Some(places) = self.by_id.get_mut(&named) {
            places.remove(&place);
            if places.is_empty() {
                self.by_id.remove(&named);
            }
        }
        if let Some(consumer) = self.consumers.get_mut(&flight.consumer) {
            consumer.in_flight.remove(&place);
        }
        Some(flight)
    }

    fn wait(&mut self, message: Message) {
        self.waiting.insert(message.place, message);
        if let Some(pinned) = &mut self.pinned {
            pinned.waits(message.place, message.key);
        }
    }

    /// No message of this key is in flight, delayed or being parked any more.
    fn free(&mut self, key: u64) {
        if let Some(pinned) = &mut self.pinned {
            pinned.free(key);
        }
    }

    fn members_changed(&mut self) {
        self.offer_again();
        if let Some(pinned) = &mut self.pinned {
            pinned.members(self.consumers.keys().copied());
        }
    }

    /// The key stays busy, so that later messages cannot overtake the one that is being parked.
    fn park(&mut self, message: Message, reason: String) -> Park {
        self.parking.insert(message.place, message);
        Park { message, reason }
    }

    fn finish(&mut self, message: &Message) {
        self.free(message.key);
        self.mark_done(message.place);
    }

    fn mark_done(&mut self, place: Origin) {
        self.left.push(place);
        if let Origin::Source(at) = place {
            self.since_checkpoint.finished += 1;
            self.done.insert(at);
        }
    }
}

fn first_of_source<T>(places: &BTreeMap<Origin, T>) -> Option<u64> {
    match places.range(Origin::Source(0)..).next() {
        Some((Origin::Source(at), _)) => Some(*at),
        Some((Origin::Parked(_), _)) | None => None,
    }
}

/// The key of a stream name or correlation id.
pub fn key(bytes: &[u8]) -> u64 {
    xxh3_64(bytes)
}

#[cfg(test)]
mod tests;
