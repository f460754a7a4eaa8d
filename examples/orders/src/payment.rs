//! The responses of the payment service for one order.

use annals_es::Decider;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Event {
    #[serde(rename = "PaymentProcessed")]
    Processed,
    #[serde(rename = "PaymentRejected")]
    Rejected,
    #[serde(rename = "PaymentRefunded")]
    Refunded,
    #[serde(rename = "PaymentOverdue")]
    Overdue,
}

pub(crate) enum Command {
    NoteAnswer { accepted: bool },
    NoteRefund,
}

#[derive(Clone, Default, PartialEq)]
pub(crate) enum Payment {
    #[default]
    Open,
    Charged,
    Closed,
}

impl Decider for Payment {
    const NAME: &'static str = "payment";
    type Command = Command;
    type Event = Event;
    type Rejection = std::convert::Infallible;

    fn decide(&self, command: &Command) -> Result<Vec<Event>, Self::Rejection> {
        Ok(match (self, command) {
            (Payment::Open, Command::NoteAnswer { accepted: true }) => vec![Event::Processed],
            (Payment::Open, Command::NoteAnswer { accepted: false }) => vec![Event::Rejected],
            (Payment::Charged, Command::NoteRefund) => vec![Event::Refunded],
            // The service may deliver the same notification twice.
            _ => vec![],
        })
    }

    fn evolve(&mut self, event: &Event) {
        *self = match event {
            Event::Processed => Payment::Charged,
            Event::Rejected | Event::Refunded => Payment::Closed,
            // The response may still arrive.
            Event::Overdue => return,
        };
    }
}
