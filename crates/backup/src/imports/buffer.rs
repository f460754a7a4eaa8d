//! The buffer between the source of an import and its target.
//!
//! # Invariants
//! - It holds at most [`EVENTS_MAX`] events and at most [`BYTES_MAX`] of them, or one event that is larger.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::error::Error;
use crate::line::Incoming;

/// The capacity in events. It covers all batches in flight.
pub const EVENTS_MAX: usize = 4_096;
/// The capacity in bytes.
pub const BYTES_MAX: usize = 32 * 1024 * 1024;

/// An event or the error that ends the source, with its share of [`BYTES_MAX`].
type Buffered = (Result<Incoming, Error>, OwnedSemaphorePermit);

/// The end of the buffer that the source writes to.
pub struct Sender {
    items: mpsc::Sender<Buffered>,
    /// One permit for each unused byte.
    room: Arc<Semaphore>,
}

/// The end of the buffer that the import reads from.
pub struct Receiver(mpsc::Receiver<Buffered>);

/// Returns the two ends of an empty buffer.
pub fn channel() -> (Sender, Receiver) {
    let (items, received) = mpsc::channel(EVENTS_MAX);
    let room = Arc::new(Semaphore::new(BYTES_MAX));
    (Sender { items, room }, Receiver(received))
}

impl Sender {
    /// Waits for room, and adds an event or the error that ends the source.
    ///
    /// # Errors
    /// [`Error::Cancelled`]: the receiver was dropped.
    pub async fn send(&self, item: Result<Incoming, Error>) -> Result<(), Error> {
        let bytes = item.as_ref().map_or(0, |next| next.event.size());
        let permits = u32::try_from(bytes.min(BYTES_MAX)).expect("the capacity is small");
        let share = Arc::clone(&self.room).acquire_many_owned(permits).await;
        let share = share.expect("the semaphore is never closed");
        let sent = self.items.send((item, share)).await;
        sent.map_err(|_| Error::Cancelled)
    }
}

impl Receiver {
    /// Returns the next item, or `None` after the last. It is safe to cancel.
    pub async fn recv(&mut self) -> Option<Result<Incoming, Error>> {
        let (item, _share) = self.0.recv().await?;
        Some(item)
    }

    /// True if no item is waiting.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use std::pin::{Pin, pin};
    use std::task::{Context, Waker};

    use super::*;
    use crate::line::PortableEvent;

    fn event_of(bytes: usize) -> Incoming {
        let event = PortableEvent {
            data: vec![0; bytes].into(),
            ..crate::line::tests::event("s", "T", "")
        };
        Incoming { event, place: 1 }
    }

    fn is_waiting(future: Pin<&mut impl Future>) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        future.poll(&mut context).is_pending()
    }

    #[tokio::test]
    async fn the_source_waits_while_large_events_fill_the_buffer() {
        let (sender, mut receiver) = channel();
        let first = sender.send(Ok(event_of(BYTES_MAX + 1))).await;
        first.expect("an empty buffer takes any event");

        let mut second = pin!(sender.send(Ok(event_of(BYTES_MAX / 2))));
        assert!(is_waiting(second.as_mut()));
        assert!(receiver.recv().await.is_some());
        second.await.expect("there is room again");

        let mut third = pin!(sender.send(Ok(event_of(BYTES_MAX / 2))));
        assert!(is_waiting(third.as_mut()));
        drop(receiver);
        assert!(matches!(third.await, Err(Error::Cancelled)));
    }
}
