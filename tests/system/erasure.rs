//! Erasure and legal holds, on real nodes with TLS and accounts.
//!
//! Most tests put a random marker into one event, let it reach every kind of copy, and check that each
//! copy has it. They then erase the event, and search the same responses, logs and files again.
//!
//! | file | content |
//! |---|---|
//! | `cluster` | the nodes, and the search of their files |
//! | `erasures` | the calls of the service `Erasures`, and assertions about a report |
//! | `copies` | puts the marker into every copy, and finds it there |
//! | `healthy`, `faults`, `interruptions`, `holds`, `timers`, `archive` | the tests |

mod archive;
mod cluster;
mod copies;
mod erasures;
mod faults;
mod healthy;
mod holds;
mod interruptions;
mod timers;

use std::time::{Duration, Instant};

use crate::support::WAIT_TIMEOUT;

/// The pause between two attempts of [`until`].
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Repeats an attempt until it succeeds. After [`WAIT_TIMEOUT`], panics with the last error.
async fn until<T>(what: &str, mut attempt: impl AsyncFnMut() -> anyhow::Result<T>) -> T {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let error = match attempt().await {
            Ok(value) => return value,
            Err(error) => error,
        };
        assert!(
            Instant::now() < deadline,
            "{what}: not within {WAIT_TIMEOUT:?}: {error:#}"
        );
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
