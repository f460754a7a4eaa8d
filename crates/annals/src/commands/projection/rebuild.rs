//! `annals projection rebuild`.

use std::io::IsTerminal as _;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::time::Duration;

use annals_client::Projections;
use clap_complete::engine::ArgValueCandidates;

use super::{print_changed, problem, progress_bar, read, require_not_halted, warn_about_history};
use crate::commands::warn_incomplete_states;
use crate::failure::{Code, Failure};
use crate::output::Format;
use crate::{complete, consent};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Number of consecutive status requests that may fail, enough to outlast an election.
const FAILURES_MAX: u32 = 50;

#[derive(clap::Args)]
pub(crate) struct RebuildFlags {
    /// Name of the projection.
    #[arg(add = ArgValueCandidates::new(complete::projections))]
    name: String,
    /// File with the new script; - for standard input. Default: the current script.
    #[arg(long, value_name = "FILE|-")]
    file: Option<PathBuf>,
    /// Rate limit in events per second. Must exceed the rate at which events arrive. Default: no
    /// limit.
    #[arg(long, value_name = "EVENTS")]
    rate: Option<NonZero<u32>>,
    /// Return as soon as the rebuild has started. `show` reports its progress.
    #[arg(long)]
    no_wait: bool,
    /// Switch without confirmation, even if source events are missing.
    #[arg(long)]
    accept_incomplete: bool,
    /// Allow the running rebuild to switch although source events are missing.
    #[arg(long, conflicts_with_all = ["file", "rate"])]
    confirm: bool,
    /// Cancel the running rebuild and discard its states.
    #[arg(long, conflicts_with_all = ["file", "rate", "no_wait", "accept_incomplete", "confirm"])]
    cancel: bool,
}

pub(super) async fn run(
    projections: &Projections,
    flags: RebuildFlags,
    format: Format,
) -> Result<(), Failure> {
    let RebuildFlags {
        name,
        file,
        rate,
        no_wait,
        accept_incomplete,
        confirm,
        cancel,
    } = flags;
    if cancel {
        let had_rebuild = projections.describe(&name).await?.rebuild.is_some();
        projections.cancel_rebuild(&name).await?;
        if !had_rebuild {
            eprintln!("warning: the projection {name} had no rebuild");
        }
        return report(projections, name, "is no longer being rebuilt", format).await;
    }

    // Start a rebuild, or find the running one.
    let script = match &file {
        Some(file) => Some(read(file).await?),
        None => None,
    };
    let file = file.unwrap_or_default();
    let generation = if confirm {
        let rebuild = projections.describe(&name).await?.rebuild;
        let none = || {
            Failure::new(
                Code::NotFound,
                anyhow::anyhow!("the projection {name} has no rebuild"),
            )
        };
        rebuild.ok_or_else(none)?.generation
    } else {
        let started = projections.rebuild(&name, script.as_deref(), rate).await;
        started.map_err(|error| {
            problem::rejected(error, script.as_deref().unwrap_or_default(), &file)
        })?
    };
    if confirm || accept_incomplete {
        projections.confirm_rebuild(&name, generation).await?;
    }
    if no_wait {
        return report(projections, name, "is being rebuilt", format).await;
    }

    let script = script.unwrap_or_default();
    finish(projections, name, generation, &script, &file, format).await
}

/// Waits until a rebuild has switched, and asks for confirmation if it needs that. `script` and
/// `file` serve to show the line of an error.
pub(super) async fn finish(
    projections: &Projections,
    name: String,
    generation: u32,
    script: &str,
    file: &Path,
    format: Format,
) -> Result<(), Failure> {
    loop {
        match follow(projections, &name, generation).await? {
            RebuildStop::Switched => return report(projections, name, "was rebuilt", format).await,
            RebuildStop::Faulted(fault) => {
                let text =
                    format!("the rebuild is blocked, and the old script keeps running: {fault}");
                let pointer = problem::pointer(&fault, script, file);
                return Err(problem::failure(&text, &pointer.unwrap_or_default()));
            }
            RebuildStop::NeedsConfirmation { first_missing } => {
                ask(&name, first_missing)?;
                projections.confirm_rebuild(&name, generation).await?;
            }
        }
    }
}

/// Asks whether states built from incomplete history may replace the current ones.
fn ask(name: &str, first_missing: u64) -> Result<(), Failure> {
    warn_incomplete_states(first_missing);
    let still_waiting = || {
        format!(
            "not confirmed: the new states do not reflect those events. Readers still see the old states, and the rebuild waits \
             for `annals projection rebuild {name} --confirm` or `--cancel`"
        )
    };
    if !std::io::stdin().is_terminal() {
        return Err(Failure::usage(still_waiting()));
    }
    let consequence = format!(
        "this replaces the states of the projection {name} with states that do not reflect those events"
    );
    consent::ask(&consequence, name, "--confirm")
        .map_err(|_| Failure::new(Code::Failed, anyhow::anyhow!(still_waiting())))
}

async fn report(
    projections: &Projections,
    name: String,
    what: &str,
    format: Format,
) -> Result<(), Failure> {
    let info = projections.info(&name).await?;
    print_changed(name, what, Some(&info.status), format)?;
    warn_about_history(&info);
    Ok(())
}

/// The reason to stop waiting for a rebuild.
enum RebuildStop {
    /// The new states are being served.
    Switched,
    /// Its script has failed, for this reason.
    Faulted(String),
    /// Source events are missing, starting at this position.
    NeedsConfirmation { first_missing: u64 },
}

/// Waits until a generation is being served, has failed, or needs confirmation.
async fn follow(
    projections: &Projections,
    name: &str,
    generation: u32,
) -> Result<RebuildStop, Failure> {
    let bar = progress_bar();
    let mut failures = 0;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let described = match projections.describe(name).await {
            Err(error) if error.is_retryable() && failures < FAILURES_MAX => {
                failures += 1;
                continue;
            }
            described => described?,
        };
        failures = 0;
        let conflict =
            |text: &'static str| Err(Failure::new(Code::Conflict, anyhow::anyhow!(text)));
        match described
            .rebuild
            .filter(|rebuild| rebuild.generation == generation)
        {
            None if described.generation == generation => return Ok(RebuildStop::Switched),
            None => {
                return conflict("the rebuild was cancelled, or the projection was changed");
            }
            Some(rebuild) if !rebuild.fault.is_empty() => {
                return Ok(RebuildStop::Faulted(rebuild.fault));
            }
            Some(rebuild) if rebuild.needs_confirmation => {
                return Ok(RebuildStop::NeedsConfirmation {
                    first_missing: rebuild.first_missing,
                });
            }
            Some(rebuild) => {
                // An error of this request is left to the next poll.
                if let Ok(info) = projections.info(name).await {
                    require_not_halted(&info)?;
                }
                bar.set_length(described.tail);
                bar.set_position(rebuild.position);
            }
        }
    }
}
