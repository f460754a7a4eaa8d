//! `--open-loop`: appends at a fixed rate that the server may be unable to sustain.
//!
//! After a rejection, the next append to that stream has new event ids and expects the same
//! revision. It fails the run if the rejected append was applied after all. In the end, the length
//! of each stream is compared with the acknowledged appends.

use annals_client::Error;
use annals_proto::{ErrorCode, ErrorTrailers};
use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use tonic::Code;

use super::writer::Writer;
use crate::length::Length;
use crate::open_loop::{self, Attempt, Outcome};
use crate::read::stream::{NotFound, read};
use crate::report::{Report, milliseconds};
use crate::streams::Streams;
use crate::target::{Consistency, Target};
use crate::watch::Watch;
use crate::wire::Connection;

/// Number of streams that are verified concurrently.
const VERIFYING_CLIENTS: usize = 128;

/// A worker that appends.
pub(crate) trait Appender: Attempt {
    /// Returns the writer, which knows the worker's streams.
    fn writer(&self) -> &Writer;
}

/// Runs the open loop, verifies the stored events, and adds the results to the report.
///
/// # Errors
/// A response is incorrect, or a stream does not consist of its acknowledged appends.
pub(super) async fn measure<W: Appender>(
    target: &Target,
    workers: Vec<W>,
    rate: f64,
    length: Length,
    watch: &Watch,
    report: Report,
) -> anyhow::Result<Report> {
    let results = open_loop::run(workers, rate, length, watch).await?;
    let writers: Vec<Writer> = results
        .idle
        .into_iter()
        .map(|worker| worker.writer().clone())
        .collect();
    verify(target, writers).await?;

    let elapsed = results.accepted.elapsed;
    Ok(report
        .with_length(elapsed, target, watch)
        .with_measured("", "requests", "events", &results.accepted)
        .with("max_with_warm_up_ms", milliseconds(results.latency_max))
        .with_rate("sent_requests", results.sent, elapsed)
        .with_rate("unsent_requests", results.unsent, elapsed)
        .with_rate("rejected_requests", results.rejected.len(), elapsed)
        .with_latency("rejected_", &results.rejected)
        .with("failed_requests", json!(results.failed)))
}

/// Returns the outcome of an append that ended with an error.
///
/// # Errors
/// The given error, if a retry could not succeed.
pub(super) fn outcome_of(error: anyhow::Error) -> anyhow::Result<Outcome> {
    match error.downcast_ref::<Error>() {
        Some(Error::Status(status)) if is_overloaded(status) => Ok(Outcome::Rejected),
        Some(cause @ Error::Status(status)) if cause.is_retryable() => {
            Ok(Outcome::Failed(status.code()))
        }
        Some(Error::NotLeader { .. }) => Ok(Outcome::Failed(Code::NotFound)),
        Some(_) | None => Err(error),
    }
}

/// Returns true for `Server Is Too Busy`. Among the errors with its code, only it suggests a delay.
fn is_overloaded(status: &tonic::Status) -> bool {
    let trailers = ErrorTrailers::of(status);
    trailers.code == Some(ErrorCode::Unavailable) && trailers.retry_after.is_some()
}

/// Checks that each stream of these writers ends with its last acknowledged event.
async fn verify(target: &Target, writers: Vec<Writer>) -> anyhow::Result<()> {
    let connections = target
        .connect(VERIFYING_CLIENTS)
        .await?
        .with(Consistency::Linearizable);
    let checks = writers.into_iter().enumerate().map(|(number, writer)| {
        let mut connection = connections.of(number);
        async move {
            for stream in writer.own_streams() {
                verify_stream(&mut connection, writer.streams(), stream).await?;
            }
            anyhow::Ok(())
        }
    });
    let checks: Vec<_> = checks.collect();
    stream::iter(checks)
        .buffer_unordered(VERIFYING_CLIENTS)
        .try_collect()
        .await
}

async fn verify_stream(
    connection: &mut Connection,
    streams: &Streams,
    stream: usize,
) -> anyhow::Result<()> {
    let acknowledged = streams.acknowledged(stream);
    let name = || String::from_utf8_lossy(streams.name(stream));

    // From the last acknowledged event onwards, there must be only that event.
    let from = acknowledged.saturating_sub(1);
    let found = match read(connection, streams, stream, from, 2).await {
        Err(error) if error.is::<NotFound>() => Ok(0),
        result => result,
    };
    let found = found.with_context(|| format!("cannot verify {}", name()))?;
    ensure!(
        found == acknowledged.min(1),
        "{} has {acknowledged} acknowledged events, but a read from revision {from} found {found}",
        name()
    );
    Ok(())
}
