//! Waits for servers that start.

use std::time::{Duration, Instant};

use anyhow::bail;

use crate::process::Process;

/// Time limit for a wait.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);
/// Pause between two attempts.
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Calls `ask` until it returns no error.
///
/// # Errors
/// The wait timed out, or a server exited. The error includes the servers' output.
pub(crate) async fn until<T>(
    what: &str,
    processes: &mut [Process],
    mut ask: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let begin = Instant::now();
    loop {
        let error = match ask().await {
            Ok(answer) => return Ok(answer),
            Err(error) => error,
        };
        for process in processes.iter_mut() {
            process.check()?;
        }
        if begin.elapsed() > PATIENCE {
            let said: Vec<String> = processes.iter().map(Process::last_words).collect();
            bail!(
                "waited in vain until {what}: {error:#}\n{}",
                said.join("\n")
            );
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
