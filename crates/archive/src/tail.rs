//! Uploads the new records at each interval.

use std::convert::Infallible;
use std::time::Instant;

use crate::writer::{End, Pace, Writer};
use crate::{Error, Retries};

/// Keeps the end of the archive within one interval of the log. An idle cluster uploads nothing.
pub(crate) async fn run(writer: &Writer<'_>) -> Result<Infallible, Error> {
    let mut retries = Retries::new(writer.archive, "write", writer.interval);
    let mut pace = Pace::Live;
    loop {
        let started = Instant::now();
        // Entries are applied as a whole, so a write ends at the tail.
        let log_end = writer.log.store().tail().get();

        // After an outage or in a new archive, this takes several files.
        loop {
            let first = writer.files.lock().end() + 1;
            if first > log_end {
                break;
            }
            let uploaded = writer.upload(first, End::AtMost(log_end), pace).await;
            pace = Pace::CatchUp;
            if let Some((segment, read)) = retries.check(uploaded).await? {
                writer.files.lock().tail.push(segment);
                drop(read);
            }
        }
        writer.files.lock().complete_at = started;

        if started.elapsed() < writer.interval {
            pace = Pace::Live;
        }
        tokio::time::sleep_until((started + writer.interval).into()).await;
    }
}
