//! Run-time settings of jemalloc.

use std::hint::black_box;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use tikv_jemalloc_ctl::{Access as _, AsName as _, Error, background_thread};

/// The interval at which large buffers that jemalloc has missed are released.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// Makes jemalloc return freed buffers of 8 MiB or more to the system immediately.
///
/// jemalloc keeps such buffers in a separate arena. With background threads, their pages stay
/// resident for about ten seconds after they are freed, so the temporary copies of large events
/// would add up. Smaller allocations are not affected.
///
/// # Errors
/// jemalloc has no such arena, because `MALLOC_CONF` has disabled it.
pub(crate) fn release_large_buffers_immediately() -> Result<(), Error> {
    // The first large allocation creates the arena. Its pages are never touched.
    let threshold: usize = b"opt.oversize_threshold\0".name().read()?;
    drop(black_box(Vec::<u8>::with_capacity(threshold)));

    let decay_ms: isize = 0;
    large_buffer_decay()?.name().write(decay_ms)
}

/// Periodically releases the large buffers that were not released when they were freed. Never returns
/// unless jemalloc rejects the setting.
///
/// A thread that frees a buffer does not release it if another thread is releasing one at that time. No
/// background thread visits an arena without a decay time, so the pages would stay until the next large
/// buffer is freed. Writing the setting again releases them.
pub(crate) async fn release_missed_buffers() -> Result<(), Error> {
    let setting = large_buffer_decay()?;
    let decay_ms: isize = 0;
    loop {
        tokio::time::sleep(RELEASE_INTERVAL).await;
        setting.name().write(decay_ms)?;
    }
}

/// Replaces this process with a command. Returns only if that fails.
///
/// Linux creates no thread during an `exec`. jemalloc starts its background threads on demand, and would
/// print an error for each attempt, so they are stopped first.
pub(crate) fn exec(command: &mut Command) -> io::Error {
    // If they cannot be stopped, the worst result is that message.
    let _ = background_thread::write(false);
    command.exec()
}

/// Returns the name of the setting for the time that the arena of large buffers keeps freed pages.
fn large_buffer_decay() -> Result<String, Error> {
    // That arena comes after the ordinary ones.
    let ordinary_arenas: u32 = b"opt.narenas\0".name().read()?;
    Ok(format!("arena.{ordinary_arenas}.dirty_decay_ms\0"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_buffers_are_released_immediately_and_small_ones_are_kept() {
        release_large_buffers_immediately().expect("the arena exists");

        let setting = large_buffer_decay().expect("readable");
        let large_ms: isize = setting.name().read().expect("readable");
        let small_ms: isize = b"arena.0.dirty_decay_ms\0".name().read().expect("readable");
        assert_eq!(large_ms, 0);
        assert!(small_ms > 0);
    }
}
