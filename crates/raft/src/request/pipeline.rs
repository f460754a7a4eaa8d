//! The order of commands that one caller sends without waiting for their outcomes.
//!
//! Each such command takes a [`Ticket`] from the caller's [`Pipeline`], and is then authorized,
//! routed and retried by its own future. Those futures run in any order, so the tickets decide
//! which of them may send.
//!
//! The queues from a node to one leader's log are first in, first out. So commands are applied in
//! the order of their tickets if these rules hold:
//!
//! 1. A command is sent only after every earlier one is in such a queue, or has finished.
//! 2. All commands in flight have the same [`Path`]. Before the path changes, they must finish.
//! 3. A command that was rejected is sent again only if no later one may have been applied.
//!    Otherwise it fails as [`Overtaken`], and was not applied.
//!
//! After a rejection, one command at a time is sent until one is accepted. This keeps the failure
//! of rule 3 rare: it needs a leader that rejects one command and accepts the next before the
//! rejection has arrived.
//!
//! A command with an unknown outcome counts as finished. If the leader changes, it may still be
//! applied after later ones.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use annals_core::Proof;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::error::AppendError;

/// The commands of one caller that must be applied in order.
#[derive(Debug, Default)]
pub struct Pipeline(Arc<Mutex<PipelineState>>);

/// A command's place in a [`Pipeline`]. Later commands wait until this one is queued or the ticket
/// is dropped, so drop it as soon as the command has its final result.
#[derive(Debug)]
pub struct Ticket {
    state: Arc<Mutex<PipelineState>>,
    number: u64,
}

/// Everything that must be equal for two commands to be in flight together.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Path {
    /// The id of the leader to which they are sent.
    leader: Option<u64>,
    /// The proof of the caller's principal. `apply` rejects a command with an outdated one, and
    /// would accept a later command with the new one.
    proof: Option<Proof>,
}

/// A later command of the pipeline may have been applied, so this one must not be sent again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Overtaken;

/// Each ticket that exists is in `waiting`, or is counted by `in_flight`.
#[derive(Debug, Default)]
struct PipelineState {
    next_number: u64,
    /// The commands that were not sent yet, or were rejected. Only the first may send.
    waiting: BTreeMap<u64, Option<Waker>>,
    /// The number of commands that have had their turn and have no result yet.
    in_flight: usize,
    /// The command in flight that is not in a queue yet, for example because it waits for memory.
    /// No other may send meanwhile.
    entering: Option<u64>,
    /// The path of the commands in flight.
    path: Path,
    /// The time of the first rejection since a command was last accepted. While it is set, one
    /// command at a time is sent.
    rejected_since: Option<Instant>,
    /// The highest number of a command that was applied, or may have been.
    last_accepted: Option<u64>,
}

impl Pipeline {
    /// Returns the ticket for a command that is to be applied after those of all earlier tickets.
    pub fn next_ticket(&self) -> Ticket {
        let mut state = self.0.lock();
        let number = state.next_number;
        state.next_number += 1;
        state.waiting.insert(number, None);
        Ticket {
            state: self.0.clone(),
            number,
        }
    }
}

impl Ticket {
    /// Returns when all earlier commands of the pipeline have their results. Call it before this
    /// command is sent, if a check of it depends on their effects.
    pub async fn earlier_finished(&self) {
        poll_fn(|cx| {
            let mut state = self.state.lock();
            if state.is_first(self.number) && state.in_flight == 0 {
                return Poll::Ready(());
            }
            state.wake_later(self.number, cx);
            Poll::Pending
        })
        .await;
    }

    /// Is ready when the command may be sent on this path. It is in flight from then on.
    fn poll_turn(&self, cx: &Context<'_>, path: Path) -> Poll<Result<(), Overtaken>> {
        let mut state = self.state.lock();
        if state
            .last_accepted
            .is_some_and(|accepted| accepted > self.number)
        {
            return Poll::Ready(Err(Overtaken));
        }

        let may_join =
            state.entering.is_none() && state.path == path && state.rejected_since.is_none();
        if state.is_first(self.number) && (state.in_flight == 0 || may_join) {
            state.waiting.pop_first();
            state.in_flight += 1;
            state.entering = Some(self.number);
            state.path = path;
            return Poll::Ready(Ok(()));
        }

        state.wake_later(self.number, cx);
        Poll::Pending
    }

    fn queued(&self) {
        let mut state = self.state.lock();
        assert_eq!(
            state.entering,
            Some(self.number),
            "a command is queued once, during its turn"
        );
        state.entering = None;
        state.wake_first();
    }

    fn rejected(&self) {
        let mut state = self.state.lock();
        let was_waiting = state.waiting.insert(self.number, None).is_some();
        assert!(
            !was_waiting,
            "command {} is rejected only while it is in flight",
            self.number
        );
        state.end_flight(self.number);
        state.rejected_since.get_or_insert_with(Instant::now);
        state.wake_first();
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        // A command that is not waiting was sent and not rejected, so it may have been applied.
        let may_be_applied = state.waiting.remove(&self.number).is_none();
        if may_be_applied {
            state.accepted(self.number);
        }
        state.wake_first();
    }
}

impl PipelineState {
    /// Records that a command in flight was decided, or has an unknown outcome.
    fn accepted(&mut self, number: u64) {
        self.end_flight(number);
        self.last_accepted = self.last_accepted.max(Some(number));

        // Another command may have been rejected meanwhile. Its retry must not follow later ones
        // that are still in flight, so the rejection is forgotten only when they have all finished.
        if self.in_flight == 0 {
            self.rejected_since = None;
        }
    }

    fn end_flight(&mut self, number: u64) {
        self.in_flight -= 1;
        if self.entering == Some(number) {
            self.entering = None;
        }
    }

    fn is_first(&self, number: u64) -> bool {
        self.waiting
            .first_key_value()
            .is_some_and(|(first, _)| *first == number)
    }

    /// Registers a waiting command to be woken when it is the first and something changes.
    fn wake_later(&mut self, number: u64, cx: &Context<'_>) {
        let waker = self
            .waiting
            .get_mut(&number)
            .expect("a command in flight does not wait for its turn");
        *waker = Some(cx.waker().clone());
    }

    /// Lets the only command that may send check its turn again.
    fn wake_first(&mut self) {
        if let Some(waker) = self.waiting.values_mut().next().and_then(Option::take) {
            waker.wake();
        }
    }
}

/// The ordering constraint of one command on its way to the log. Without a ticket there is none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Turn<'a> {
    ticket: Option<&'a Ticket>,
    proof: Option<Proof>,
}

impl<'a> Turn<'a> {
    /// For a command that belongs to no pipeline.
    pub(crate) const ANY_TIME: Turn<'static> = Turn {
        ticket: None,
        proof: None,
    };

    /// `proof` is that of the principal for which the command is made ([`Path::proof`]).
    pub(crate) fn new(ticket: Option<&'a Ticket>, proof: Option<Proof>) -> Self {
        Turn { ticket, proof }
    }

    /// Returns the time since which the pipeline has been looking for a leader: now, unless its
    /// commands are being rejected. None without a pipeline.
    pub(crate) fn search_started(self) -> Option<Instant> {
        let rejected_since = self.ticket?.state.lock().rejected_since;
        Some(rejected_since.unwrap_or_else(Instant::now))
    }

    /// Waits until the command may be sent to the leader that `find_leader` returns then, and
    /// returns that leader.
    ///
    /// # Errors
    /// The command was not sent. [`AppendError::Overloaded`]: earlier commands took until the
    /// deadline. [`AppendError::NotReady`]: it was [`Overtaken`].
    pub(crate) async fn wait<T>(
        self,
        find_leader: impl Fn() -> Option<(u64, T)>,
        deadline: Instant,
    ) -> Result<Option<(u64, T)>, AppendError> {
        let Some(ticket) = self.ticket else {
            return Ok(find_leader());
        };
        let turn = poll_fn(|cx| {
            let leader = find_leader();
            let path = Path {
                leader: leader.as_ref().map(|(id, _)| *id),
                proof: self.proof,
            };
            ticket.poll_turn(cx, path).map_ok(|()| leader)
        });
        match tokio::time::timeout_at(deadline, turn).await {
            Ok(Ok(leader)) => Ok(leader),
            Ok(Err(Overtaken)) => Err(AppendError::NotReady(
                "a later append of the same call was accepted first".into(),
            )),
            Err(_elapsed) => Err(AppendError::Overloaded),
        }
    }

    /// Records that the command is in a queue to the leader's log. The next one may follow it.
    pub(crate) fn queued(self) {
        if let Some(ticket) = self.ticket {
            ticket.queued();
        }
    }

    /// Records that the attempt was certainly not applied. Later commands wait for its retry, or
    /// until its ticket is dropped.
    pub(crate) fn rejected(self) {
        if let Some(ticket) = self.ticket {
            ticket.rejected();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OLD_LEADER: Path = Path {
        leader: Some(1),
        proof: None,
    };
    const NEW_LEADER: Path = Path {
        leader: Some(2),
        proof: None,
    };
    const SEND: Poll<Result<(), Overtaken>> = Poll::Ready(Ok(()));

    fn turn(ticket: &Ticket, path: Path) -> Poll<Result<(), Overtaken>> {
        ticket.poll_turn(&Context::from_waker(Waker::noop()), path)
    }

    #[track_caller]
    fn send(ticket: &Ticket, path: Path) {
        assert_eq!(turn(ticket, path), SEND);
        ticket.queued();
    }

    fn tickets<const COUNT: usize>() -> [Ticket; COUNT] {
        let pipeline = Pipeline::default();
        std::array::from_fn(|_| pipeline.next_ticket())
    }

    #[test]
    fn a_command_waits_until_the_one_before_is_queued_or_finished() {
        let [first, second, third] = tickets();
        assert_eq!(turn(&second, OLD_LEADER), Poll::Pending);
        send(&first, OLD_LEADER);
        assert_eq!(turn(&third, OLD_LEADER), Poll::Pending);
        drop(second);
        assert_eq!(
            turn(&third, OLD_LEADER),
            SEND,
            "it does not wait for the outcome of the first"
        );
    }

    #[test]
    fn a_retry_waits_for_a_later_command_that_is_still_entering_its_queue() {
        let [first, second] = tickets();
        send(&first, OLD_LEADER);
        assert_eq!(turn(&second, OLD_LEADER), SEND);
        first.rejected();
        assert_eq!(turn(&first, OLD_LEADER), Poll::Pending);
    }

    #[test]
    fn nothing_goes_to_a_new_leader_while_commands_to_the_old_one_are_in_flight() {
        let [first, second] = tickets();
        send(&first, OLD_LEADER);
        assert_eq!(turn(&second, NEW_LEADER), Poll::Pending);
        drop(first);
        assert_eq!(turn(&second, NEW_LEADER), SEND);
    }

    #[test]
    fn rejected_commands_are_retried_in_order_and_one_at_a_time_until_one_is_accepted() {
        let [first, second, third] = tickets();
        send(&first, OLD_LEADER);
        send(&second, OLD_LEADER);
        first.rejected();
        assert_eq!(
            turn(&first, OLD_LEADER),
            Poll::Pending,
            "the second may still be applied"
        );
        second.rejected();
        assert_eq!(turn(&second, OLD_LEADER), Poll::Pending);

        send(&first, OLD_LEADER);
        assert_eq!(
            turn(&second, OLD_LEADER),
            Poll::Pending,
            "the first may be rejected again"
        );
        drop(first);
        send(&second, OLD_LEADER);
        send(&third, OLD_LEADER);
    }

    #[test]
    fn a_rejected_command_fails_if_a_later_one_was_accepted() {
        let [first, second, third] = tickets();
        send(&first, OLD_LEADER);
        send(&second, OLD_LEADER);
        first.rejected();
        drop(second);
        assert_eq!(turn(&first, OLD_LEADER), Poll::Ready(Err(Overtaken)));
        drop(first);
        assert_eq!(turn(&third, OLD_LEADER), SEND);
    }

    #[test]
    fn the_success_of_an_earlier_command_does_not_let_a_retry_join_later_ones() {
        let [first, second, third] = tickets();
        for ticket in [&first, &second, &third] {
            send(ticket, OLD_LEADER);
        }
        second.rejected();
        drop(first);
        assert_eq!(
            turn(&second, OLD_LEADER),
            Poll::Pending,
            "the third may still be applied"
        );
    }
}
