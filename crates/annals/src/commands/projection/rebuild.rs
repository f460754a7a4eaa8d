//! `annals projection rebuild`.

use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use annals_client::Projections;
use clap_complete::engine::ArgValueCandidates;

use super::{changed, problem, progress_bar, read};
use crate::complete;
use crate::failure::{Code, Failure};
use crate::output::Format;

const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Looks in a row that may fail: longer than an election takes.
const FAILURES_MAX: u32 = 50;

#[derive(clap::Args)]
pub(crate) struct RebuildFlags {
    /// Name of the projection.
    #[arg(add = ArgValueCandidates::new(complete::projections))]
    name: String,
    /// File with the new script; - for standard input. Default: the present script.
    #[arg(long, value_name = "FILE|-")]
    file: Option<PathBuf>,
    /// Fold at most so many events in a second. It has to be more than arrive. Default: no limit.
    #[arg(long, value_name = "EVENTS")]
    rate: Option<NonZero<u32>>,
    /// Return once it has begun. `show` tells how far it is.
    #[arg(long)]
    no_wait: bool,
    /// End the rebuild that is under way, and remove what it has built.
    #[arg(long, conflicts_with_all = ["file", "rate", "no_wait"])]
    cancel: bool,
}

pub(super) async fn run(projections: &Projections, flags: RebuildFlags, format: Format) -> Result<(), Failure> {
    let RebuildFlags { name, file, rate, no_wait, cancel } = flags;
    let what = if cancel {
        projections.cancel_rebuild(&name).await?;
        "has no rebuild any more"
    } else {
        let script = match &file {
            Some(file) => Some(read(file).await?),
            None => None,
        };
        let begun = projections.rebuild(&name, script.as_deref(), rate).await;
        let (script, file) = (script.unwrap_or_default(), file.unwrap_or_default());
        let generation = begun.map_err(|error| problem::refused(error, &script, &file))?;
        if no_wait {
            "is being rebuilt"
        } else if let Some(fault) = follow(projections, &name, generation).await? {
            let text = format!("the rebuild stands still, and the old script goes on: {fault}");
            return Err(problem::failure(&text, &problem::pointer(&fault, &script, &file).unwrap_or_default()));
        } else {
            "is rebuilt"
        }
    };
    let status = projections.info(&name).await?.status;
    Ok(changed(name, what, Some(&status), format)?)
}

/// Waits until a generation is shown. Returns the reason if it stands still instead.
async fn follow(projections: &Projections, name: &str, generation: u32) -> Result<Option<String>, Failure> {
    let (bar, mut failures) = (progress_bar(), 0);
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let described = match projections.describe(name).await {
            Err(error) if error.may_pass() && failures < FAILURES_MAX => {
                failures += 1;
                continue;
            }
            described => described?,
        };
        failures = 0;
        let conflict = |text: &'static str| Err(Failure::new(Code::Conflict, anyhow::anyhow!(text)));
        match described.rebuild.filter(|rebuild| rebuild.generation == generation) {
            None if described.generation == generation => return Ok(None),
            None => return conflict("somebody has cancelled the rebuild, or changed the projection"),
            Some(rebuild) if !rebuild.fault.is_empty() => return Ok(Some(rebuild.fault)),
            Some(rebuild) => {
                bar.set_length(described.tail);
                bar.set_position(rebuild.position);
            }
        }
    }
}
