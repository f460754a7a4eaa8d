//! Runs blocking reads outside the async runtime's threads, with a concurrency limit.
//!
//! Such work must not wait for other work of this kind, because that could deadlock.

use std::any::Any;
use std::num::NonZero;
use std::sync::{Arc, LazyLock};

use tokio::sync::Semaphore;
use tokio::task::JoinError;

/// Limits concurrent reads. Each needs a thread, which holds memory for as long as it lives, and
/// hundreds of threads would be no faster on a few processors and one disk.
static PERMITS: LazyLock<Arc<Semaphore>> = LazyLock::new(|| {
    let processors = std::thread::available_parallelism().map_or(1, NonZero::get);
    Arc::new(Semaphore::new((4 * processors).max(16)))
});

/// Runs `work` on a blocking thread, waiting first if the concurrency limit is reached. `work` may
/// wait for the disk, but for nothing else. A panic in `work` is propagated.
pub async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    // Erase both types. Otherwise tokio's task machinery is compiled again for each caller.
    let result = run(Box::new(move || Box::new(work()))).await;
    *result.downcast().expect("the work returned this type")
}

type AnyResult = Box<dyn Any + Send>;

async fn run(work: Box<dyn FnOnce() -> AnyResult + Send>) -> AnyResult {
    let permit = PERMITS
        .clone()
        .acquire_owned()
        .await
        .expect("the semaphore is never closed");
    // If the process ends during the read, the work that started it is to blame.
    let step = crate::resumable::current_step();
    let task = tokio::task::spawn_blocking(move || {
        let result = work();
        drop(step);
        drop(permit);
        result
    });
    match task.await.map_err(JoinError::try_into_panic) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and so is the caller.
        Err(Err(_)) => std::future::pending().await,
    }
}
