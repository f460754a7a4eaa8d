//! Runs blocking work off the runtime's worker threads.

use std::any::Any;

use tokio::task::JoinError;

/// Runs `work` on a blocking thread and waits for it. A simulation has only one thread, so there
/// the work runs in place after a simulated delay.
///
/// # Errors
/// The work panicked, or the runtime is shutting down.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, JoinError> {
    #[cfg(feature = "simulation")]
    if let Some(duration) = crate::simulation::duration_of_blocking_work() {
        tokio::time::sleep(duration).await;
        return Ok(work());
    }

    // Erase both types. Otherwise tokio's task machinery is compiled again for each caller.
    let work: Box<dyn FnOnce() -> AnyResult + Send> = Box::new(move || Box::new(work()));
    let result = tokio::task::spawn_blocking(work).await?;
    Ok(*result.downcast().expect("the work returned this type"))
}

type AnyResult = Box<dyn Any + Send>;
