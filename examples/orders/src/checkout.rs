//! The process: reserve, charge, and undo both if the order fails.

use annals_es::Recorded;
use annals_es::process::Action::{self, Do};
use annals_es::process::{Input, Process};
use serde::{Deserialize, Serialize};

use crate::order::Purchase;

/// Events of three kinds of streams.
#[derive(Deserialize)]
pub(crate) enum Event {
    OrderCreated {
        checkout: Option<Purchase>,
    },
    ItemAdded {
        sku: String,
    },
    InventoryReserved {
        order: String,
    },
    ReservationFailed {
        order: String,
    },
    PaymentProcessed,
    PaymentRejected,
    /// The server appends it, unless its timer is cancelled.
    PaymentOverdue,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Command {
    Reserve { sku: String },
    Release { sku: String },
    Charge { amount: u32 },
    SetPaymentTimer,
    CancelPaymentTimer,
    Refund,
    Cancel { reason: String },
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) enum Checkout {
    /// Staff handle the order manually. Only its items are reserved.
    #[default]
    Manual,
    Reserving(Purchase),
    Charging {
        sku: String,
    },
    Paid,
    Cancelled,
}

impl Process for Checkout {
    const NAME: &'static str = "checkout";
    type Event = Event;
    type Command = Command;

    fn id(event: &Event, recorded: &Recorded) -> Option<String> {
        Some(match event {
            Event::OrderCreated { checkout: None } => return None,
            Event::InventoryReserved { order } | Event::ReservationFailed { order } => {
                order.clone()
            }
            _ => recorded.entity().to_owned(),
        })
    }

    fn react(&mut self, input: Input<'_, Event>) -> Vec<Action<Command>> {
        use Checkout::{Cancelled, Charging, Manual, Paid, Reserving};
        let cancel = |reason: &str| {
            Do(Command::Cancel {
                reason: reason.to_owned(),
            })
        };
        let cancel_timer = Do(Command::CancelPaymentTimer);
        let actions;
        (*self, actions) = match (self.clone(), input) {
            (Manual, Input::Event(Event::ItemAdded { sku })) => {
                (Manual, vec![Do(Command::Reserve { sku: sku.clone() })])
            }
            (
                Manual,
                Input::Event(Event::OrderCreated {
                    checkout: Some(purchase),
                }),
            ) => (
                Reserving(purchase.clone()),
                vec![Do(Command::Reserve {
                    sku: purchase.sku.clone(),
                })],
            ),
            (Reserving(_), Input::Event(Event::ReservationFailed { .. })) => {
                (Cancelled, vec![cancel("out of stock")])
            }
            (
                Reserving(Purchase { sku, amount }),
                Input::Event(Event::InventoryReserved { .. }),
            ) => (
                Charging { sku },
                vec![Do(Command::SetPaymentTimer), Do(Command::Charge { amount })],
            ),
            (Charging { .. }, Input::Event(Event::PaymentProcessed)) => (Paid, vec![cancel_timer]),
            (Charging { sku }, Input::Event(Event::PaymentRejected)) => (
                Cancelled,
                vec![
                    cancel_timer,
                    Do(Command::Release { sku }),
                    cancel("payment rejected"),
                ],
            ),
            (Charging { sku }, Input::Event(Event::PaymentOverdue)) => (
                Cancelled,
                vec![Do(Command::Release { sku }), cancel("timeout")],
            ),
            (Cancelled, Input::Event(Event::PaymentProcessed)) => {
                (Cancelled, vec![Do(Command::Refund)])
            }
            (state, _) => (state, vec![]),
        };
        actions
    }
}
