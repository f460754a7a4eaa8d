//! Runs a manual compaction of the store as background work.

use std::sync::Arc;

use annals_background::{Ceiling, Kind, Permit, Progress, Task};
use annals_store::CompactionHook;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinError;

use crate::{Failure, Log};

impl Log {
    /// Runs `compact` on a blocking thread. The hook that it gets pauses a compaction after each step,
    /// until the budget admits the next one. `bytes_per_second` is a further limit; 0 means none.
    ///
    /// If the future is dropped or the process stops, the compaction ends without further pauses.
    ///
    /// # Errors
    /// [`Failure::ShuttingDown`] if the runtime has stopped before `compact` was called.
    pub async fn compact_paced<T: Send + 'static>(
        &self,
        bytes_per_second: u64,
        compact: impl FnOnce(CompactionHook) -> T + Send + 'static,
    ) -> Result<T, Failure> {
        // After each step, the compaction's thread waits until its `resume` is dropped.
        let (report, mut steps) = mpsc::channel(1);
        let hook: CompactionHook = Arc::new(move |step| {
            let (resume, resumed) = oneshot::channel::<()>();
            if report.blocking_send((step, resume)).is_ok() {
                let _ = resumed.blocking_recv();
            }
        });
        let mut compaction = tokio::task::spawn_blocking(move || compact(hook));

        let mut task = Task::new(self.background(), Kind::Scavenge, "");
        let throttle = async move {
            let mut ceiling = Ceiling::new(bytes_per_second);
            let mut permit = Permit::foreground();
            let mut done = 0;
            while let Some((step, resume)) = steps.recv().await {
                permit.finish(step.took);
                // One large event must not block RocksDB's thread for more than a second.
                ceiling.wait_after(step.bytes.min(bytes_per_second)).await;
                // Automatic compactions may have to wait for this one, so it keeps up with appends.
                done += step.records;
                // Only the growth of the end matters here. A compaction never reaches it.
                let end = u64::MAX / 2 + self.store().tail().get();
                permit = task.admit_at(Progress { done, end }).await;
                drop(resume);
            }
        };

        // Without the throttle, the compaction runs at full speed and ends within the shutdown timeout.
        let ended = tokio::select! {
            result = &mut compaction => Some(result),
            _ = self.stopping().run_until_cancelled(throttle) => None,
        };
        let result = match ended {
            Some(result) => result,
            None => compaction.await,
        };
        match result.map_err(JoinError::try_into_panic) {
            Ok(value) => Ok(value),
            Err(Ok(panic)) => std::panic::resume_unwind(panic),
            Err(Err(_)) => Err(Failure::ShuttingDown),
        }
    }
}
