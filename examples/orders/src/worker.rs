//! `orders worker`: the program that runs the process, and executes its commands.

use std::env;
use std::time::{Duration, SystemTime};

use annals_es::client::{NewEvent, NewTimer, Timers};
use annals_es::process::{Runner, RunnerOptions};
use annals_es::testing::{FailPoint, FailPoints};
use annals_es::{Annals, BoxError, Envelope, Error, Repository, Store};
use serde_json::{Value, json};

use crate::checkout::{Checkout, Command};
use crate::inventory::{self, Inventory};
use crate::order::{self, Order};
use crate::payment::{self, Payment};

const PAYMENT_TIMER: &str = "overdue";
const PATIENCE_SECONDS: u64 = 15 * 60;

#[derive(Clone)]
struct Executor<S> {
    orders: Repository<Order, S>,
    inventories: Repository<Inventory, S>,
    payments: Repository<Payment, S>,
    timers: Timers,
    /// The time that the payment service has for its response.
    patience: Duration,
    http: reqwest::Client,
    payment_url: String,
}

pub(crate) async fn run(store: Annals) -> Result<(), BoxError> {
    let timers = store.client().timers();

    // Two switches for the demonstration: a crash after the first append, and a shorter wait for payments.
    let crashes = env::var_os("CRASH").is_some();
    let store = FailPoints::new(store, move |point| match point {
        FailPoint::AfterAppend if crashes => std::process::exit(9),
        _ => Ok(()),
    });
    let seconds = env::var("PATIENCE_SECONDS").map_or(Ok(PATIENCE_SECONDS), |text| text.parse())?;

    #[expect(deprecated, reason = "the alternative, aws-lc-rs, is slow to compile")]
    let provider = rustls::crypto::ring::default_provider();
    provider
        .install_default()
        .map_err(|_| "TLS is set up already")?;
    let executor = Executor {
        orders: Repository::new(store.clone()),
        inventories: Repository::new(store.clone()),
        payments: Repository::new(store.clone()),
        timers,
        patience: Duration::from_secs(seconds),
        http: reqwest::Client::builder()
            .no_proxy()
            .timeout(Duration::from_secs(10))
            .build()?,
        payment_url: env::var("PAYMENT_URL")
            .map_err(|_| "set PAYMENT_URL to the payment service")?,
    };
    let execute =
        move |order, command, envelope| executor.clone().execute(order, command, envelope);
    let _runner = Runner::spawn::<Checkout, _>(store, RunnerOptions::default(), execute);
    Ok(tokio::signal::ctrl_c().await?)
}

impl<S: Store> Executor<S> {
    async fn execute(
        self,
        order: String,
        command: Command,
        envelope: Envelope,
    ) -> Result<(), BoxError> {
        match command {
            Command::Reserve { sku } => {
                self.inventories
                    .execute_with(&sku, &inventory::Command::Reserve { order }, &envelope)
                    .await?;
            }
            Command::Release { sku } => {
                self.inventories
                    .execute_with(&sku, &inventory::Command::Release { order }, &envelope)
                    .await?;
            }
            Command::Charge { amount } => {
                self.call(
                    "charges",
                    json!({ "order": order, "amount": amount }),
                    &envelope,
                )
                .await?
            }
            Command::SetPaymentTimer => {
                let event = NewEvent {
                    // If the command is repeated after a crash, the id keeps it from moving the timer.
                    id: envelope.id.ok_or("a command of a process has an id")?,
                    metadata: serde_json::to_vec(&envelope.metadata)?.into(),
                    ..NewEvent::new("PaymentOverdue", true, "{}")
                };
                let timer = NewTimer {
                    stream: format!("payment-{order}"),
                    name: PAYMENT_TIMER.to_owned(),
                    due: SystemTime::now() + self.patience,
                    if_revision: None,
                    event,
                };
                self.timers.set(timer).await?;
            }
            Command::CancelPaymentTimer => {
                let stream = format!("payment-{order}");
                self.timers.cancel(&stream, PAYMENT_TIMER).await?;
            }
            Command::Refund => {
                self.call("refunds", json!({ "order": order }), &envelope)
                    .await?;
                self.payments
                    .execute_with(&order, &payment::Command::NoteRefund, &envelope)
                    .await?;
            }
            Command::Cancel { reason } => {
                match self
                    .orders
                    .execute_with(&order, &order::Command::Cancel { reason }, &envelope)
                    .await
                {
                    // An error would be retried indefinitely.
                    Err(Error::Rejected(rejection)) => {
                        eprintln!("order {order} is not cancelled: {rejection}")
                    }
                    done => _ = done?,
                }
            }
        }
        Ok(())
    }

    /// Calls the payment service. It reports the result of a charge later, at `/payments/{order}`.
    async fn call(&self, path: &str, body: Value, envelope: &Envelope) -> Result<(), BoxError> {
        let request = self
            .http
            .post(format!("{}/{path}", self.payment_url))
            .header(
                "Idempotency-Key",
                envelope
                    .id
                    .ok_or("a command of a process has an id")?
                    .to_string(),
            )
            .header(
                "Correlation-Id",
                envelope
                    .metadata
                    .get("$correlationId")
                    .map_or("", String::as_str),
            )
            .header("Content-Type", "application/json");
        request
            .body(body.to_string())
            .send()
            .await?
            .error_for_status()?;
        Ok(())
    }
}
