//! `annals projection parked`: the failed events that block a projection or its partitions.

use annals_client::Projections;
use clap_complete::engine::ArgValueCandidates;
use schemars::JsonSchema;
use serde::Serialize;

use super::{require_not_halted, settle};
use crate::complete;
use crate::consent::Consent;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// A projection, or one of its partitions.
#[derive(clap::Args)]
pub(crate) struct FailedPart {
    /// Name of the projection.
    #[arg(add = ArgValueCandidates::new(complete::projections))]
    name: String,
    /// Only this partition. Default: the projection if it is Faulted, otherwise all failed
    /// partitions.
    #[arg(long, value_name = "NAME")]
    partition: Option<String>,
}

/// A partition that is blocked at a failed event.
#[derive(Serialize, JsonSchema)]
pub(crate) struct ListedFailure {
    /// Name of the partition.
    partition: String,
    /// Position of the failed event; during a retry, the position that the retry has reached.
    position: u64,
    /// Error of the script.
    reason: String,
    /// True while its events are being retried.
    retried: bool,
}

/// Events that had failed.
#[derive(Serialize, JsonSchema)]
pub(crate) struct RetriedEvents {
    /// Positions of the events that were retried or skipped.
    positions: Vec<u64>,
}

pub(super) async fn list(
    projections: &Projections,
    name: &str,
    format: Format,
) -> Result<(), Failure> {
    let failed = projections.failed(name).await?;
    let info = projections.info(name).await?;
    if info.is_faulted() {
        eprintln!("warning: the whole projection is blocked: {}", info.reason);
    }
    advise(&info.reason);
    let mut failed = failed.into_iter().map(|failure| ListedFailure {
        partition: failure.partition,
        position: failure.position,
        reason: failure.reason,
        retried: failure.retried,
    });
    let row = |failure: ListedFailure| {
        vec![
            failure.partition,
            failure.position.to_string(),
            if failure.retried {
                "(retrying)".to_owned()
            } else {
                failure.reason
            },
        ]
    };
    match format {
        Format::Json => failed.try_for_each(|failure| output::json(&failure))?,
        Format::Table if failed.len() == 0 && info.is_faulted() => {}
        Format::Table if failed.len() == 0 => output::line("no partition has failed")?,
        Format::Table => output::table(
            &["PARTITION", "POSITION", "REASON"],
            failed.map(row).collect(),
        )?,
    }
    Ok(())
}

/// Warns if a printed state is stale because of a failed event, or because the projection does not run. Errors are ignored.
pub(super) async fn warn(projections: &Projections, name: &str, partition: &str) {
    let Ok(info) = projections.info(name).await else {
        return;
    };
    if info.halt.is_some() {
        eprintln!(
            "warning: this state may be stale, because the projection does not run: {}",
            info.reason
        );
    } else if !info.is_running() && !info.is_faulted() {
        eprintln!("warning: projection {name} is not running: {}", info.status);
    }
    let failed = if info.reason.is_empty() {
        Vec::new()
    } else {
        projections.failed(name).await.unwrap_or_default()
    };
    if info.is_faulted() || failed.iter().any(|failure| failure.partition == partition) {
        let name = annals_client::printable::shell_name(name);
        eprintln!(
            "warning: this state is stale because an event has failed; see: annals projection parked ls {name}"
        );
    }
}

/// Returns true if a projection seems to have failed because it may not emit. The log stores the
/// reason only as a string, which a script can imitate, so use this only for hints.
pub(super) fn is_about_emitting(reason: &str) -> bool {
    reason.contains("'emit' is not allowed")
}

/// Prints the fix for the "emit is not allowed" error. Its wording is KurrentDB's and has no hint.
pub(super) fn advise(reason: &str) {
    if is_about_emitting(reason) {
        eprintln!("note: to allow emitting: annals projection update NAME --file FILE --emit");
    }
}

pub(super) async fn retry(
    projections: &Projections,
    part: FailedPart,
    format: Format,
) -> Result<(), Failure> {
    let positions = projections
        .retry(&part.name, part.partition.as_deref())
        .await?;
    report(projections, part, "retried", positions, format).await
}

pub(super) async fn skip(
    projections: &Projections,
    part: FailedPart,
    consent: Consent,
    format: Format,
) -> Result<(), Failure> {
    consent.ask(
        &format!(
            "this skips failed events, so the states of the projection {} will not reflect them",
            part.name
        ),
        &part.name,
    )?;
    let positions = projections
        .skip(&part.name, part.partition.as_deref())
        .await?;
    report(projections, part, "skipped", positions, format).await
}

/// Prints the result, and fails if the same projection or partition is blocked again.
async fn report(
    projections: &Projections,
    part: FailedPart,
    what: &str,
    positions: Vec<u64>,
    format: Format,
) -> Result<(), Failure> {
    match (format, &positions[..]) {
        (Format::Json, _) => output::json(&RetriedEvents { positions })?,
        (Format::Table, []) => output::line("there are no failed events")?,
        (Format::Table, [position]) => {
            output::line(&format!("the event at position {position} was {what}"))?
        }
        (Format::Table, several) => output::line(&format!("{} events were {what}", several.len()))?,
    }
    let info = settle(projections, &part.name).await?;
    require_not_halted(&info)?;
    let mut failed = projections.failed(&part.name).await?.into_iter();
    if info.is_faulted() {
        return Err(Failure::new(
            Code::Failed,
            anyhow::anyhow!("{}", info.reason),
        ));
    }
    let is_selected = |name: &str| {
        part.partition
            .as_deref()
            .is_none_or(|selected| selected == name)
    };
    let Some(again) = failed.find(|failure| !failure.retried && is_selected(&failure.partition))
    else {
        return Ok(());
    };
    let error = anyhow::anyhow!(
        "partition {} failed at position {}: {}",
        again.partition,
        again.position,
        again.reason
    );
    Err(Failure::new(Code::Failed, error))
}
