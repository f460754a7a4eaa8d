//! Follows `$redactions`, so that a sink stops sending an erased event and runs `on_erase` for it.
//!
//! A sink does not search its buffers for the event. It ends its attempt, which drops all of them. The next attempt
//! fences earlier writers, runs `on_erase` (`sink/erase`), and reads the log again from a node that has applied the
//! redaction. So `on_erase` follows every write of the event, and none follows `on_erase`.
//!
//! # Invariants
//! - A target is in the stored history of the connector before it receives an event ([`record_system`]).
//! - An attempt has no event of the first [`RedactionWatch::checked`] redactions in memory.
//! - The record of a parked event is appended only if there is no later redaction. So it precedes the redaction of its
//!   event in the log, where the job of the erasure finds it.
//!
//! # Limitation
//! A write can start between a redaction and its notification, which is a few milliseconds. If notifications fail, that
//! time is at most [`WRITING_CHECK_INTERVAL`].

use std::time::{Duration, Instant};

use annals_client::connectors::{ConnectorEntry, ExternalSystem, REDACTIONS, Removal};
use annals_client::{Client, Cursor, Error, Expected, Source, StreamAppend};
use tokio::sync::watch;

use crate::definition::{Beginning, ConnectorDefinition};
use crate::fault::{ConnectorFault, Result};
use crate::progress::{CONFIRMATION_VALID_FOR, ConnectorProgress};
use crate::state::Transition;

/// The maximum age of the last check, for a sink that is about to write and for one that waits.
const WRITING_CHECK_INTERVAL: Duration = Duration::from_secs(1);
const WAITING_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// The delay before a failed subscription to `$redactions` is opened again.
const RESUBSCRIBE_DELAY: Duration = Duration::from_secs(5);

/// Changes its value whenever there may be a new redaction. It only speeds up the checks.
pub(crate) type RedactionHints = watch::Receiver<u64>;

/// Detects the redactions that concern one attempt of a sink.
pub(crate) struct RedactionWatch<'a> {
    progress: &'a ConnectorProgress,
    /// The sink's target.
    pub(crate) system: ExternalSystem,
    /// The number of redactions that were examined, or that preceded the attempt.
    pub(crate) checked: u64,
    /// The position of the last redaction before the attempt. Every read of the attempt must reflect it.
    pub(crate) min_position: u64,
    checked_at: Instant,
    hints: RedactionHints,
    /// The hint that was current when the last check began.
    checked_hint: u64,
    /// True once a check has found a redaction that concerns the attempt.
    is_overtaken: bool,
}

impl<'a> RedactionWatch<'a> {
    /// Starts after the latest redaction. Call it before the attempt reads any event.
    pub(crate) async fn start(progress: &'a ConnectorProgress) -> Result<Self> {
        let hints = progress.redaction_hints.clone();
        let checked_hint = *hints.borrow();
        let checked_at = Instant::now();
        let last = progress.client.connectors().last_redaction().await?;

        let history = progress.snapshot().history;
        let system = history
            .current()
            .expect("a sink records its target before it starts");
        Ok(RedactionWatch {
            progress,
            system: system.clone(),
            checked: last.as_ref().map_or(0, |last| last.revision + 1),
            min_position: last.map_or(0, |last| last.position),
            checked_at,
            hints,
            checked_hint,
            is_overtaken: false,
        })
    }

    /// Fails with [`ConnectorFault::Redacted`] if the attempt may have read an event that was redacted since. It is
    /// cancel-safe.
    pub(crate) async fn check(&mut self) -> Result<()> {
        let hint = *self.hints.borrow();
        let requested_at = Instant::now();
        let connectors = self.progress.client.connectors();
        loop {
            let page = connectors.redactions_from(self.checked).await?;
            if page.is_empty() {
                break;
            }
            for redaction in page {
                let revision = redaction.record.revision;
                if redaction
                    .events
                    .iter()
                    .any(|event| self.system.may_have(event, revision))
                {
                    self.is_overtaken = true;
                    return Err(ConnectorFault::Redacted);
                }
                self.checked = revision + 1;
            }
            if self.system.removal == Removal::OnErase {
                self.progress.apply(Transition::ErasedBefore(self.checked));
            }
        }
        self.checked_hint = hint;
        self.checked_at = requested_at;
        Ok(())
    }

    /// Checks, unless that was done recently and there was no hint since. Call it before each write.
    pub(crate) async fn check_before_write(&mut self) -> Result<()> {
        if self.is_due(WRITING_CHECK_INTERVAL) {
            self.check().await?;
        }
        Ok(())
    }

    /// Like [`Self::check_before_write`], for a sink that has nothing to write.
    pub(crate) async fn check_while_waiting(&mut self) -> Result<()> {
        if self.is_due(WAITING_CHECK_INTERVAL) {
            self.check().await?;
        }
        Ok(())
    }

    /// Waits until [`Self::check_while_waiting`] would check. It is cancel-safe.
    pub(crate) async fn until_due(&mut self) {
        let deadline = self.checked_at + WAITING_CHECK_INTERVAL;
        let checked_hint = self.checked_hint;
        let hinted = async {
            let is_closed = self
                .hints
                .wait_for(|hint| *hint != checked_hint)
                .await
                .is_err();
            if is_closed {
                std::future::pending::<()>().await;
            }
        };
        let _ = tokio::time::timeout_at(deadline.into(), hinted).await;
    }

    /// Checks whenever that is due, and returns the first fault. It is cancel-safe.
    pub(crate) async fn until_fault(&mut self) -> ConnectorFault {
        loop {
            self.until_due().await;
            if let Err(fault) = self.check().await {
                return fault;
            }
        }
    }

    /// Returns the condition that there is no unchecked redaction.
    pub(crate) fn fence(&self) -> StreamAppend {
        let last_checked = self.checked.checked_sub(1);
        let expected = last_checked.map_or(Expected::NoStream, Expected::Exactly);
        StreamAppend::check(REDACTIONS, expected)
    }

    fn is_due(&self, interval: Duration) -> bool {
        let has_hint = *self.hints.borrow() != self.checked_hint;
        self.is_overtaken || has_hint || self.checked_at.elapsed() >= interval
    }
}

/// Sends a hint for each new redaction, until it is dropped. All connectors of a worker share this subscription.
pub(crate) async fn send_hints(client: Client, hints: watch::Sender<u64>) {
    loop {
        // A failure also affects the checks, and the connectors report it.
        let Err(error) = follow(&client, &hints).await;
        tracing::debug!(%error, "cannot subscribe to redactions; retrying");
        tokio::time::sleep(RESUBSCRIBE_DELAY).await;
    }
}

async fn follow(
    client: &Client,
    hints: &watch::Sender<u64>,
) -> std::result::Result<std::convert::Infallible, Error> {
    let source = Source::Stream {
        name: REDACTIONS.to_owned(),
        from: Cursor::End,
        resolve_links: false,
    };
    let mut redactions = client.subscribe(source).await?;
    loop {
        // The confirmation of each new connection is an item too, so no redaction is missed.
        redactions.next().await?;
        hints.send_modify(|hint| *hint += 1);
    }
}

/// Adds the external system of a definition to the history of the connector. That is durable on return.
pub(crate) async fn record_system(
    progress: &ConnectorProgress,
    definition: &ConnectorDefinition,
    entry: &ConnectorEntry,
) -> Result<()> {
    let mut system = definition.external_system(entry);
    let history = progress.snapshot().history;
    if !history.has(&system) {
        // A new target cannot receive the events that are redacted already.
        if system.removal != Removal::AtSource {
            let last = progress.client.connectors().last_redaction().await?;
            system.first_redaction = last.map_or(0, |last| last.revision + 1);
            system.erased_before = system.first_redaction;
        }

        // A worker that was replaced may write to the previous target until it next confirms its ownership.
        if history
            .current()
            .is_some_and(|current| current.name != system.name)
        {
            tokio::time::sleep(CONFIRMATION_VALID_FOR).await;
        }
        let tail = Beginning::End.after(&progress.client).await?;
        progress.apply(Transition::SystemUsed { system, tail });
    }
    progress.store().await
}
