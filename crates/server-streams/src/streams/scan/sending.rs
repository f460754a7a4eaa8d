//! Passes the pages of a scan to the connection.
//!
//! A task builds the next page while the connection sends the current one. That task may wait for the
//! background budget for seconds, so an empty page is sent whenever it takes longer than
//! [`HEARTBEAT_INTERVAL`].
//!
//! A page is one message. If the client stalls in the middle of it, the page is freed
//! ([`crate::streams::slow_readers`]). When the client resumes, the page is built again, and its
//! rest is sent only if the result is identical.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use annals_log::Failure;
use annals_server_common::consistency::Stamp;
use annals_server_common::status::ToStatus as _;
use bytes::Bytes;
use tokio::time::{Instant, Sleep};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;
use tonic::Status;

use super::columns;
use super::producer::{BuiltPage, Producer, Recipe};
use crate::streams::pages::{Dropped, Pages};
use crate::streams::read::Measured;

/// The longest time between two pages, if the client reads them.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

type Building<T> = AbortOnDropHandle<Result<T, Failure>>;

/// The pages after the first.
pub(super) struct ScanPages {
    /// The state after the page that is being sent.
    producer: Producer,
    /// The recipe of that page, if it has rows.
    recipe: Option<Recipe>,
    /// The end of that page, if the connection has given it back.
    unsent: Option<Unsent>,
    /// The page after it.
    ahead: Option<Building<BuiltPage>>,
    heartbeat: Pin<Box<Sleep>>,
    /// Cancelled when the client should resume on another node.
    leaving: CancellationToken,
    stamp: Stamp,
    measured: Measured,
}

/// The end of a page that a stalled client has not received.
enum Unsent {
    /// The page has no rows, so it is small.
    Kept(Bytes),
    /// The page has to be built again.
    Freed {
        recipe: Box<Recipe>,
        /// The bytes at the end of the page that were not sent.
        bytes: usize,
        rebuilding: Option<Building<Bytes>>,
    },
}

impl ScanPages {
    pub(super) fn new(producer: Producer, stamp: Stamp, mut measured: Measured) -> ScanPages {
        if producer.scan.is_done() {
            measured.end("ok");
        }

        // A node that is drained or partitioned still serves local reads. A client that starts a scan
        // there has chosen it, or has no other node.
        let context = &producer.context;
        let mut leaving = context.leaving.token();
        if leaving.is_cancelled() {
            leaving = context.stopping.clone();
        }
        ScanPages {
            producer,
            recipe: None,
            unsent: None,
            ahead: None,
            heartbeat: Box::pin(tokio::time::sleep(HEARTBEAT_INTERVAL)),
            leaving,
            stamp,
            measured,
        }
    }

    /// Returns the next page and the number of its rows. The scan is not done.
    fn poll_page(&mut self, cx: &mut Context<'_>) -> Poll<Result<(Bytes, usize), Failure>> {
        if self.leaving.is_cancelled() {
            return Poll::Ready(Err(self.producer.context.leaving.failure()));
        }
        let ahead = self
            .ahead
            .get_or_insert_with(|| spawn(self.producer.clone().next_page()));
        let Poll::Ready(built) = poll_built(ahead, cx) else {
            ready!(self.heartbeat.as_mut().poll(cx));
            self.recipe = None;
            return Poll::Ready(Ok((columns::frame(&self.producer.header()), 0)));
        };
        self.ahead = None;
        let built = built?;

        let rows = built.recipe.rows as usize;
        self.recipe = if rows > 0 { Some(built.recipe) } else { None };
        self.producer = built.next;
        if self.producer.scan.is_done() {
            // Clients need not wait for the status after this page.
            self.measured.end("ok");
        } else {
            self.ahead = Some(spawn(self.producer.clone().next_page()));
        }
        Poll::Ready(Ok((built.frame, rows)))
    }
}

impl Pages for ScanPages {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let page = if let Some(unsent) = &mut self.unsent {
            let rest = ready!(unsent.poll_rest(cx));
            self.unsent = None;
            rest.map(|rest| (rest, 0))
        } else if self.producer.scan.is_done() {
            return Poll::Ready(None);
        } else {
            ready!(self.poll_page(cx))
        };
        let next_heartbeat = Instant::now() + HEARTBEAT_INTERVAL;
        self.heartbeat.as_mut().reset(next_heartbeat);
        let page = self.measured.record(page);
        Poll::Ready(Some(
            page.map_err(|failure| self.stamp.rejection(failure.v1())),
        ))
    }

    fn take_back(&mut self, unsent: &[u8]) -> bool {
        if !unsent.is_empty() {
            self.unsent = Some(match &self.recipe {
                Some(recipe) => Unsent::Freed {
                    recipe: Box::new(recipe.clone()),
                    bytes: unsent.len(),
                    rebuilding: None,
                },
                None => Unsent::Kept(Bytes::copy_from_slice(unsent)),
            });
        }
        true
    }

    fn park(&mut self, dropped: Option<Dropped>) {
        assert_eq!(dropped, None, "a scan takes its pages back as a whole");
        self.ahead = None;
    }
}

impl Unsent {
    fn poll_rest(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Failure>> {
        match self {
            Unsent::Kept(rest) => Poll::Ready(Ok(rest.clone())),
            Unsent::Freed {
                recipe,
                bytes,
                rebuilding,
            } => {
                let task = rebuilding.get_or_insert_with(|| spawn(Recipe::clone(recipe).rebuild()));
                let frame = ready!(poll_built(task, cx))?;
                Poll::Ready(Ok(frame.slice(frame.len() - *bytes..)))
            }
        }
    }
}

/// Builds a page in a task. A future that only the connection polls would keep its place in the queue
/// of the background budget while the client stalls, and block the work that is after it.
fn spawn<T: Send + 'static>(
    build: impl Future<Output = Result<T, Failure>> + Send + 'static,
) -> Building<T> {
    AbortOnDropHandle::new(tokio::spawn(build))
}

fn poll_built<T>(task: &mut Building<T>, cx: &mut Context<'_>) -> Poll<Result<T, Failure>> {
    let built = ready!(Pin::new(task).poll(cx));
    Poll::Ready(built.expect("a scan does not panic, and the runtime outlives its calls"))
}
