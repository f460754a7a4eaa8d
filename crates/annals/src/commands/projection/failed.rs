//! `annals projection parked`: the failed events that block a projection, its partitions or its rebuild.

use annals_client::Projections;
use annals_client::printable::shell_name;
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

/// A partition, a projection or a rebuild that is blocked by a failure.
#[derive(PartialEq, Serialize, JsonSchema)]
pub(crate) struct ListedFailure {
    /// What is blocked.
    #[schemars(extend("enum" = ["partition", "projection", "rebuild"]))]
    blocked: &'static str,
    /// Name of the partition; null for a projection or a rebuild.
    partition: Option<String>,
    /// Position of the failed event; during a retry, the position that the retry has reached. Null
    /// for a projection or a rebuild, whose reason names the event if there is one.
    position: Option<u64>,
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

/// Returns everything that is blocked: the projection, its partitions, and its rebuild.
async fn failures(projections: &Projections, name: &str) -> Result<Vec<ListedFailure>, Failure> {
    let whole = |blocked: &'static str, reason: String| ListedFailure {
        blocked,
        partition: None,
        position: None,
        reason,
        retried: false,
    };
    let partitions = projections.failed(name).await?;
    let info = projections.info(name).await?;
    let mut found = Vec::new();
    if info.is_faulted() {
        found.push(whole("projection", info.reason));
    }
    for failure in partitions {
        found.push(ListedFailure {
            blocked: "partition",
            partition: Some(failure.partition),
            position: Some(failure.position),
            reason: failure.reason,
            retried: failure.retried,
        });
    }
    if let Some(fault) = rebuild_fault(projections, name).await? {
        found.push(whole("rebuild", fault));
    }
    Ok(found)
}

/// Returns the reason why the rebuild of a projection is blocked, if it is.
async fn rebuild_fault(projections: &Projections, name: &str) -> Result<Option<String>, Failure> {
    let rebuild = projections.describe(name).await?.rebuild;
    let fault = rebuild.map(|rebuild| rebuild.fault);
    Ok(fault.filter(|fault| !fault.is_empty()))
}

pub(super) async fn list(
    projections: &Projections,
    name: &str,
    format: Format,
) -> Result<(), Failure> {
    let failed = failures(projections, name).await?;
    if let Some(failure) = failed
        .iter()
        .find(|failure| is_about_emitting(&failure.reason))
    {
        advise(&failure.reason);
    }
    let row = |failure: ListedFailure| {
        vec![
            failure
                .partition
                .unwrap_or_else(|| format!("(whole {})", failure.blocked)),
            failure
                .position
                .map_or_else(|| "-".to_owned(), |position| position.to_string()),
            if failure.retried {
                "(retrying)".to_owned()
            } else {
                failure.reason
            },
        ]
    };
    match format {
        Format::Json => failed.iter().try_for_each(output::json)?,
        Format::Table if failed.is_empty() => output::line("there are no failed events")?,
        Format::Table => output::table(
            &["PARTITION", "POSITION", "REASON"],
            failed.into_iter().map(row).collect(),
        )?,
    }
    Ok(())
}

/// Warns if a printed state is stale because of a failed event, or because the projection does not run.
pub(super) async fn warn(projections: &Projections, name: &str, partition: &str) {
    if let Err(error) = warn_if_stale(projections, name, partition).await
        && error.is_retryable()
    {
        eprintln!("warning: cannot check whether this state is stale: {error}");
    }
}

async fn warn_if_stale(
    projections: &Projections,
    name: &str,
    partition: &str,
) -> Result<(), annals_client::Error> {
    let info = projections.info(name).await?;
    if info.halt.is_some() {
        eprintln!(
            "warning: this state may be stale, because the projection does not run: {}",
            info.reason
        );
    } else if !info.is_running() && !info.is_faulted() {
        eprintln!("warning: projection {name} is not running: {}", info.status);
    }
    let failed = if info.reason.is_empty() || info.is_faulted() {
        Vec::new()
    } else {
        projections.failed(name).await?
    };
    if info.is_faulted() || failed.iter().any(|failure| failure.partition == partition) {
        let name = shell_name(name);
        eprintln!(
            "warning: this state is stale because an event has failed; see: annals projection parked ls {name}"
        );
    }
    Ok(())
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
    if !consent.is_given() {
        let what = format!(
            "this skips failed events, so the states of the projection {} will not reflect them",
            part.name
        );
        let confirmed = failures(projections, &part.name).await?;
        consent.ask(&what, &part.name)?;
        let current = failures(projections, &part.name).await?;
        require_confirmed(&part, &confirmed, &current)?;
    }
    let positions = projections
        .skip(&part.name, part.partition.as_deref())
        .await?;
    report(projections, part, "skipped", positions, format).await
}

/// Fails if a skip would include an event that failed while the prompt was open.
fn require_confirmed(
    part: &FailedPart,
    confirmed: &[ListedFailure],
    current: &[ListedFailure],
) -> Result<(), Failure> {
    for failure in current {
        let is_selected = part.partition.is_none() || failure.partition == part.partition;
        if is_selected && !failure.retried && !confirmed.contains(failure) {
            let error = anyhow::anyhow!(
                "nothing was skipped, because another event has failed meanwhile; see: \
                 annals projection parked ls {}",
                shell_name(&part.name)
            );
            return Err(Failure::new(Code::Failed, error));
        }
    }
    Ok(())
}

/// Returns why a blocked rebuild is not resumed, and what to do instead.
fn rebuild_advice(name: &str) -> String {
    let name = shell_name(name);
    format!(
        "the rebuild of {name} is blocked, and its events cannot be retried or skipped; apply a \
         corrected script, or run: annals projection rebuild {name} --cancel"
    )
}

/// Fails if a command that has changed nothing leaves something else blocked.
fn require_nothing_missed(part: &FailedPart, failed: &[ListedFailure]) -> Result<(), Failure> {
    let is_other = |failure: &ListedFailure| {
        failure.blocked != "rebuild" && !failure.retried && failure.partition != part.partition
    };
    let error = match &part.partition {
        Some(partition) if failed.iter().any(is_other) => anyhow::anyhow!(
            "nothing was changed, because the failure is not in partition {partition}; see: \
             annals projection parked ls {}",
            shell_name(&part.name)
        ),
        _ if failed.iter().any(|failure| failure.blocked == "rebuild") => {
            anyhow::anyhow!("nothing was changed: {}", rebuild_advice(&part.name))
        }
        _ => return Ok(()),
    };
    Err(Failure::new(Code::Failed, error))
}

/// Prints the result. Fails if the command has missed the failure, or if the same projection or
/// partition is blocked again.
async fn report(
    projections: &Projections,
    part: FailedPart,
    what: &str,
    positions: Vec<u64>,
    format: Format,
) -> Result<(), Failure> {
    let mut nothing = "there are no failed events";
    if positions.is_empty() {
        let failed = failures(projections, &part.name).await?;
        require_nothing_missed(&part, &failed)?;
        if !failed.is_empty() {
            nothing = "nothing was changed; failed events are already being retried";
        }
    } else if let Ok(Some(_)) = rebuild_fault(projections, &part.name).await {
        eprintln!("warning: {}", rebuild_advice(&part.name));
    }
    match (format, &positions[..]) {
        (Format::Json, _) => output::json(&RetriedEvents { positions })?,
        (Format::Table, []) => output::line(nothing)?,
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_that_fails_while_the_prompt_is_open_is_not_skipped() {
        let failed = |partition: &str| ListedFailure {
            blocked: "partition",
            partition: Some(partition.to_owned()),
            position: Some(1),
            reason: String::new(),
            retried: false,
        };
        let part = |partition: Option<&str>| FailedPart {
            name: "totals".to_owned(),
            partition: partition.map(str::to_owned),
        };
        let confirmed = [failed("ada")];
        let current = [failed("ada"), failed("bob")];
        assert!(require_confirmed(&part(None), &confirmed, &confirmed).is_ok());
        assert!(require_confirmed(&part(Some("ada")), &confirmed, &current).is_ok());
        assert!(require_confirmed(&part(None), &confirmed, &current).is_err());
    }
}
