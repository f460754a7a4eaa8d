//! Removing a message whose event was redacted or can no longer be read.

use super::{ConsumerId, Group, Message, Origin};

impl Group {
    /// True if a message waits for a consumer or for its retry, so that it is neither in flight nor
    /// being parked.
    pub fn is_waiting(&self, place: Origin) -> bool {
        self.waiting.contains_key(&place)
            || self.diverted.contains_key(&place)
            || self.delayed.by_place().contains_key(&place)
    }

    /// Returns the consumer at which a message is in flight.
    pub fn in_flight_at(&self, place: Origin) -> Option<ConsumerId> {
        self.in_flight.get(&place).map(|flight| flight.consumer)
    }

    /// Removes a message in whatever state it is, and treats it as done. It is not delivered or parked
    /// again, and a later ack or nack for it is ignored. Does nothing if the group does not hold it.
    pub fn discard(&mut self, place: Origin) {
        // A waiting message does not own its key, which another message may keep busy.
        if let Some(message) = self.waiting.remove(&place) {
            if let Some(pinned) = &mut self.pinned {
                pinned.remove(place, message.key);
            }
            self.mark_done(place);
            return;
        }

        // In every other state it does, so finishing it unblocks the next message of the key.
        let in_flight = self.end_flight(place).map(|flight| flight.message);
        let message = in_flight
            .or_else(|| self.delayed.remove(place))
            .or_else(|| self.parking.remove(&place))
            .or_else(|| self.take_diverted(place));
        if let Some(message) = message {
            self.finish(&message);
        }
    }

    fn take_diverted(&mut self, place: Origin) -> Option<Message> {
        let message = self.diverted.remove(&place)?;
        let mut was_reserved = false;
        for consumer in self.consumers.values_mut() {
            was_reserved |= consumer.reserved.remove(&place);
        }
        if !was_reserved {
            self.withheld -= 1;
        }
        Some(message)
    }
}
