//! Erasure of events and of their copies, and legal holds. Annals only.
//!
//! Erasing needs `$erase` on the streams, and holds need an administrator.
//!
//! An erasure removes its events from the reads of their streams at once. A job then follows their content into the
//! derived copies, and the [`Report`] lists each copy as done, pending or manual.
//!
//! ```no_run
//! # use annals_client::erasures::{Request, State, Subject};
//! # async fn example(client: annals_client::Client) -> Result<(), annals_client::Error> {
//! let subject = Subject::stream("customer-7");
//! let request = Request::new(subject, "ticket 4711");
//! client.erasures().start(&request).await?;
//!
//! let timeout = std::time::Duration::from_secs(600);
//! let report = client.erasures().wait(request.id, timeout, |_| {}).await?;
//! for copy in report.copies.iter().filter(|copy| copy.state != State::Done) {
//!     println!("{} {}: {}", copy.kind, copy.name, copy.detail);
//! }
//! # Ok(()) }
//! ```
//!
//! # Invariants
//! - Only a copy that the server reports as done is [`State::Done`].

mod holds;
mod json;
mod kept;
mod redacted;
mod report;
mod request;

use std::time::{Duration, Instant};

use annals_proto::annals::v1;
use annals_proto::annals::v1::erasures_client::ErasuresClient;
use tonic::transport::Channel;
use uuid::Uuid;

pub use self::holds::{Hold, Holds, Scope};
pub use self::json::{ErasureJson, HoldJson, PreviewJson};
pub use self::kept::{Kept, KeptEntry};
pub use self::report::{CopyStatus, ErasedEvent, Page, Preview, Report, State};
pub use self::request::{EventReference, InvalidEventReference, Request, Retry, Subject};
use crate::client::{Deadline, rpc};
use crate::{Client, Error, Halt};

/// The first and the longest interval between two requests of [`Erasures::wait`].
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(100);
const POLL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// Operations on erasures. Any node serves them, and the reads are linearizable.
#[derive(Clone)]
pub struct Erasures {
    client: Client,
}

impl Client {
    /// Erasure of events and of their copies. Annals only.
    pub fn erasures(&self) -> Erasures {
        Erasures {
            client: self.linearizable(),
        }
    }
}

impl Erasures {
    /// Reports what [`Erasures::start`] would do, and changes nothing. The server searches for copies for up to
    /// 10 seconds.
    ///
    /// # Errors
    /// The error that [`Erasures::start`] would return.
    pub async fn preview(&self, request: &Request) -> Result<Preview, Error> {
        let message = request.to_message();
        let preview = rpc!(self.client, service.preview(&message), Deadline::Long).await?;
        Ok(Preview::new(preview))
    }

    /// Removes the events from their streams, and starts the job that removes their copies.
    ///
    /// # Errors
    /// - [`crate::Kind::NotFound`]: there is no such event or stream.
    /// - [`crate::ErrorCode::LegalHold`], [`crate::ErrorCode::EventProtected`]: nothing was erased.
    /// - If [`Error::is_retryable`], the outcome is unknown. Send the same request again: the server
    ///   recognizes its id.
    pub async fn start(&self, request: &Request) -> Result<Report, Error> {
        let message = request.to_message();
        let erasure = rpc!(self.client, service.start(&message), Deadline::Long).await?;
        Report::new(erasure)
    }

    /// Returns the current report of an erasure.
    ///
    /// # Errors
    /// [`crate::Kind::NotFound`], or the cluster is unavailable.
    pub async fn status(&self, id: Uuid) -> Result<Report, Error> {
        let message = v1::GetErasureRequest { id: id.to_string() };
        let erasure = rpc!(self.client, service.get(&message)).await?;
        Report::new(erasure)
    }

    /// Returns up to `limit` erasures, the latest first. The server returns at most 100, and 20 if
    /// `limit` is 0. `before` is [`Page::next`] of the previous page.
    ///
    /// # Errors
    /// The cluster is unavailable.
    pub async fn list(&self, limit: u32, before: Option<u64>) -> Result<Page, Error> {
        self.page(limit, before, false).await
    }

    /// As [`Erasures::list`], but returns only the erasures that are pending or manual.
    ///
    /// # Errors
    /// The cluster is unavailable.
    pub async fn list_open(&self, limit: u32, before: Option<u64>) -> Result<Page, Error> {
        self.page(limit, before, true).await
    }

    async fn page(&self, limit: u32, before: Option<u64>, open: bool) -> Result<Page, Error> {
        let message = v1::ListErasuresRequest {
            limit,
            before,
            open,
        };
        let reply = rpc!(self.client, service.list(&message), Deadline::Long).await?;

        let reports = reply.erasures.into_iter().map(Report::new);
        Ok(Page {
            erasures: reports.collect::<Result<_, _>>()?,
            next: reply.next,
            as_of: reply.as_of,
        })
    }

    /// Runs the job of an erasure again, for example after a hold was lifted.
    ///
    /// # Errors
    /// As [`Erasures::status`].
    pub async fn retry(&self, id: Uuid, retry: Retry) -> Result<Report, Error> {
        let message = v1::RetryErasureRequest {
            id: id.to_string(),
            rebuild: retry.rebuild,
            emitted: retry.emitted,
        };
        let erasure = rpc!(self.client, service.retry(&message), Deadline::Long).await?;
        Report::new(erasure)
    }

    /// Closes manual rows by their [keys](CopyStatus::key), all or none, and records the caller, the time and the
    /// reason. The key `backup` selects all backups of the report, and `node-files` all single former nodes.
    /// Repeating the call has no further effect. The reason is kept permanently.
    ///
    /// # Errors
    /// [`crate::Kind::NotFound`] for an unknown erasure or row, [`crate::Kind::Conflict`] for a pending row, or
    /// the cluster is unavailable.
    pub async fn confirm(&self, id: Uuid, rows: &[String], reason: &str) -> Result<Report, Error> {
        let message = v1::ConfirmErasureRequest {
            id: id.to_string(),
            rows: rows.to_vec(),
            reason: reason.to_owned(),
        };
        let erasure = rpc!(self.client, service.confirm(&message), Deadline::Long).await?;
        Report::new(erasure)
    }

    /// Returns the reason why the job of a pending erasure does not run, which is a node's option `pause_work`. A
    /// job that is suspended or cancelled has manual rows instead. Returns `None` for a filtered report.
    ///
    /// # Errors
    /// The node could not be reached, or the caller is not an operator.
    pub async fn halt_of(&self, report: &Report) -> Result<Option<Halt>, Error> {
        // Each call of an ordinary account would be denied, and audited.
        if report.job_finished || report.filtered {
            return Ok(None);
        }
        let maintenance = self.client.maintenance();
        let name = report.id.to_string();
        let halt = maintenance.halt_of("erasure", &name).await?;
        Ok(halt.filter(|halt| *halt == Halt::Paused))
    }

    /// Waits until no copy is pending, and returns the report. After `timeout`, or if the job
    /// [is paused](Erasures::halt_of), it returns the latest report, so **check [`Report::state`]**.
    /// `on_progress` receives each report that is still pending.
    ///
    /// # Errors
    /// As [`Erasures::status`]. A retryable error is returned only if it persists at the timeout, because
    /// the job continues during an election.
    pub async fn wait(
        &self,
        id: Uuid,
        timeout: Duration,
        mut on_progress: impl FnMut(&Report),
    ) -> Result<Report, Error> {
        let started = Instant::now();
        let mut interval = POLL_INTERVAL_MIN;
        loop {
            let result = self.status(id).await;
            let remaining = timeout.saturating_sub(started.elapsed());
            if remaining.is_zero() {
                return result;
            }
            match result {
                Ok(report) if report.state() == State::Pending => {
                    // If this check fails, the job may well be running. The report stays the result.
                    if let Ok(Some(_)) = self.halt_of(&report).await {
                        return Ok(report);
                    }
                    on_progress(&report);
                }
                Err(error) if error.is_retryable() => {}
                result => return result,
            }
            tokio::time::sleep(interval.min(remaining)).await;
            interval = (interval * 2).min(POLL_INTERVAL_MAX);
        }
    }
}

fn service(channel: Channel) -> ErasuresClient<Channel> {
    ErasuresClient::new(channel).max_decoding_message_size(crate::client::MESSAGE_BYTES_MAX)
}
