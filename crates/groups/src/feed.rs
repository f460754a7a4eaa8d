//! Reads the source of a group, one batch at a time.
//!
//! Reads run in the background, and the runner passes each result to [`Feed::finish`]. A failed
//! read is retried from the same place after a delay. The source is abandoned only if it is found
//! tombstoned when it is opened.

use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use annals_core::group::GroupName;
use annals_log::{Failure, Log, blocking, blocking_in_turn};
use annals_quota::{Key, Pool, table};
use annals_reading::Wakeup;
use annals_store::Store;
use futures::future::Either;

use crate::definition::Definition;
use crate::source::{GroupSource, SourceBatch};

/// The delay before a failed read is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The approximate size limit of one batch.
pub(crate) const READ_BYTES: usize = 1024 * 1024;

/// The turns in which groups read. Like the blocking threads that they protect, they belong to the process.
static READS: LazyLock<Pool> = LazyLock::new(|| Pool::new(&table::GROUP_READS));

/// The source of a group, and how far it is read.
pub(crate) struct Feed {
    state: FeedState,
    /// None until the source is open.
    wakeup: Option<Wakeup>,
    /// True if the end was reached and nothing has been appended since.
    live: bool,
    /// Nothing is read before this time. Set after a failure.
    not_before: Instant,
    /// True if the last attempt failed.
    stuck: bool,
}

#[expect(clippy::large_enum_variant, reason = "it is almost always open")]
enum FeedState {
    /// The source has yet to be opened. Reading starts after this place.
    Closed(Option<u64>),
    /// A background task is opening or reading the source.
    Busy,
    Open(GroupSource),
    /// The stream was tombstoned: no more events will come.
    Gone,
}

/// The result of an attempt to open or to read the source.
pub(crate) enum Attempt {
    /// It was opened after this place.
    Opened(Option<u64>, Result<GroupSource, Failure>),
    Read(GroupSource, Result<SourceBatch, Failure>),
}

impl FeedState {
    /// Returns the state after an attempt to open the source, and the failure to log, if any. Only
    /// a tombstoned stream is abandoned: any other failure may be transient.
    fn opened(
        after: Option<u64>,
        opened: Result<GroupSource, Failure>,
    ) -> (FeedState, Option<Failure>) {
        match opened {
            Ok(source) => (FeedState::Open(source), None),
            Err(Failure::StreamDeleted {
                tombstoned: true, ..
            }) => (FeedState::Gone, None),
            Err(failure) => (FeedState::Closed(after), Some(failure)),
        }
    }
}

impl Feed {
    /// Creates a feed that starts after a place in the source, or at its start for `None`.
    pub(crate) fn new(after: Option<u64>) -> Feed {
        let state = FeedState::Closed(after);
        Feed {
            state,
            wakeup: None,
            live: false,
            not_before: Instant::now(),
            stuck: false,
        }
    }

    /// Returns true if the end was reached and nothing has been appended since.
    pub(crate) fn is_live(&self) -> bool {
        self.live
    }

    /// Returns true if the last attempt to open or read the source failed.
    pub(crate) fn is_stuck(&self) -> bool {
        self.stuck
    }

    /// Returns a future that opens the source or reads a batch, or `None` if there is nothing to
    /// read now. The caller must pass its output to [`Feed::finish`].
    pub(crate) fn read(
        &mut self,
        log: &Arc<Log>,
        definition: &Definition,
    ) -> Option<impl Future<Output = Attempt> + Send + use<>> {
        if self.live || Instant::now() < self.not_before {
            return None;
        }
        let log = log.clone();
        let account = definition.account.clone();
        match std::mem::replace(&mut self.state, FeedState::Busy) {
            FeedState::Closed(after) => {
                let definition = definition.clone();
                let open = move || {
                    Attempt::Opened(after, GroupSource::open(log.store(), &definition, after))
                };
                Some(Either::Left(in_turn_of(account, open)))
            }
            FeedState::Open(mut source) => {
                if let Some(wakeup) = &mut self.wakeup {
                    wakeup.mark_seen();
                }
                let events = definition.settings.read_batch;
                Some(Either::Right(async move {
                    let permit = source.admit(&log, account.as_deref()).await;
                    in_turn_of(account, move || {
                        let batch =
                            permit.run(|step| source.read(log.store(), events, READ_BYTES, step));
                        Attempt::Read(source, batch)
                    })
                    .await
                }))
            }
            other @ (FeedState::Busy | FeedState::Gone) => {
                self.state = other;
                None
            }
        }
    }

    /// Completes an attempt that [`Feed::read`] started. Returns the batch, if one was read.
    pub(crate) fn finish(
        &mut self,
        attempt: Attempt,
        store: &Store,
        group: &GroupName,
    ) -> Option<SourceBatch> {
        let (read, failure) = match attempt {
            Attempt::Opened(after, opened) => {
                let (state, failure) = FeedState::opened(after, opened);
                match &state {
                    FeedState::Open(source) => self.wakeup = Some(source.wakeup(store)),
                    // The group still exists, and has all events that it will ever get.
                    FeedState::Gone => self.live = true,
                    FeedState::Closed(_) | FeedState::Busy => {}
                }
                self.state = state;
                (None, failure)
            }
            Attempt::Read(source, read) => {
                self.state = FeedState::Open(source);
                match read {
                    Ok(batch) => {
                        self.live = batch.at_end;
                        (Some(batch), None)
                    }
                    Err(failure) => (None, Some(failure)),
                }
            }
        };
        self.record_result(failure.as_ref(), group);
        read
    }

    /// Records the result of an attempt. Of consecutive failures, only the first is logged.
    fn record_result(&mut self, failure: Option<&Failure>, group: &GroupName) {
        let was_stuck = std::mem::replace(&mut self.stuck, failure.is_some());
        match failure {
            Some(failure) => {
                self.not_before = Instant::now() + RETRY_DELAY;
                if !was_stuck {
                    let failure = failure.message();
                    tracing::warn!(%group, failure, "cannot read the source of a consumer group; retrying");
                }
            }
            None if was_stuck => {
                tracing::info!(%group, "the source of a consumer group is readable again")
            }
            None => {}
        }
    }

    /// Waits until there may be more to read. Returns `Some(false)` if the store has closed.
    /// Returns `None` immediately if there is nothing to wait for: the feed has not reached the
    /// end, or its source is not open.
    pub(crate) async fn changed(&mut self) -> Option<bool> {
        let is_waiting = self.live && matches!(self.state, FeedState::Open(_));
        if !is_waiting {
            return None;
        }
        let is_open = self.wakeup.as_mut()?.changed().await;
        if is_open {
            self.live = false;
        }
        Some(is_open)
    }
}

/// Runs blocking work for a group of this account, or of an administrator for `None`. An account's groups could
/// otherwise occupy all blocking threads.
async fn in_turn_of<T: Send + 'static>(
    account: Option<String>,
    work: impl FnOnce() -> T + Send + 'static,
) -> T {
    match account {
        Some(account) => blocking_in_turn(&READS, &Key::account(&account), work).await,
        None => blocking(work).await,
    }
}

#[cfg(test)]
mod tests {
    use annals_core::StreamName;
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn the_groups_of_one_account_leave_threads_for_other_readers() {
        // Each read takes a thread when it is first polled, and keeps it until the gate opens.
        let gate = Arc::new(std::sync::OnceLock::new());
        let mut reads = Vec::new();
        for _ in 0..1_000 {
            let gate = gate.clone();
            let read = in_turn_of(Some("greedy".to_owned()), move || *gate.wait());
            let mut read = Box::pin(tokio::task::unconstrained(read));
            assert!((&mut read).now_or_never().is_none());
            reads.push(read);
        }

        let other = in_turn_of(Some("other".to_owned()), || ());
        let waited = tokio::time::timeout(Duration::from_secs(60), other).await;
        gate.set(()).expect("it opens once");
        waited.expect("another account gets a thread");
        futures::future::join_all(reads).await;
    }

    #[test]
    fn a_source_is_abandoned_only_if_it_is_tombstoned() {
        let stream = StreamName::new("orders").expect("a name");
        let deleted = |tombstoned| Failure::StreamDeleted {
            stream: stream.clone(),
            tombstoned,
        };
        for failure in [
            Failure::Broken,
            Failure::NotReady,
            Failure::invalid("filter", "no"),
            deleted(false),
        ] {
            let (state, logged) = FeedState::opened(Some(7), Err(failure));
            assert!(
                matches!(state, FeedState::Closed(Some(7))),
                "it is tried again from the same place"
            );
            assert!(logged.is_some());
        }
        assert!(matches!(
            FeedState::opened(Some(7), Err(deleted(true))),
            (FeedState::Gone, None)
        ));
    }
}
