//! `annals log import`: imports events from newline-delimited JSON or from another server.

mod arguments;
mod authors;
mod conventions;
mod dry_run;
mod erased;
mod later_erasures;
mod lock;
mod preview;
mod report;
mod source;
mod state;
mod unmatched;
mod validator;

use std::sync::{Arc, Mutex};
use std::time::Instant;

use annals_backup::Error;
use annals_backup::gaps::GapFinder;
use annals_backup::import::{Import, Placing};
use annals_backup::overlap::Overlap;
use annals_backup::races::OtherWriters;
use annals_backup::target::Target;
use annals_client::Client;
use schemars::JsonSchema;
use serde::Serialize;

pub(crate) use self::arguments::Arguments;
use self::arguments::selection;
use self::authors::Authors;
use self::conventions::ConventionsFilter;
use self::erased::ErasedFilter;
use self::preview::preview;
use self::report::{Imported, check_complete, print_report, warn_about_read, warn_about_written};
use self::source::{Source, SourceEvents};
use self::state::{SavedState, StateWriter, load_state};
use self::validator::{EventValidator, Skipped};
use crate::Connection;
use crate::failure::Failure;
use crate::output::Format;
use crate::progress::Progress;

/// The result of the import, or that of `--dry-run`.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[allow(dead_code, reason = "it describes what the command prints")]
pub(crate) enum ImportOutput {
    Imported(Imported),
    Checked(dry_run::SourceCheck),
}

pub(crate) async fn run(arguments: Arguments, connection: &Connection) -> Result<(), Failure> {
    if arguments.system && arguments.append {
        return Err(Failure::usage(
            "--system with --append would replace the passwords of existing accounts, such as admin. Import the \
             accounts into a new cluster before you turn its authentication on, or omit --system",
        ));
    }
    let target = connection.client()?;
    let format = connection.format();
    let source = Source::of(&arguments)?;
    let findings = if arguments.dry_run {
        Some(dry_run::check(&arguments, &target, format).await?)
    } else {
        None
    };
    let prepared = prepare(&arguments, source, &target).await?;

    // Nothing has been written so far.
    match &findings {
        Some(findings) => dry_run::conclude(findings),
        None => execute(&arguments, source, &target, prepared, format).await,
    }
}

/// An import that has passed the checks that precede its first write.
struct Prepared<'a> {
    import: Import<'a>,
    validator: EventValidator,
    state: SavedState,
    /// The value of [`SavedState::target_start`].
    target_start: u64,
}

/// Loads the saved progress, and checks the source against the target. Writes nothing.
async fn prepare<'a>(
    arguments: &Arguments,
    source: Source<'_>,
    client: &'a Client,
) -> Result<Prepared<'a>, Failure> {
    let target = &Target::new(client);
    let mut state = load_state(arguments, &source.name())?;
    if let Some(acknowledged) = &state.acknowledged
        && !acknowledged.is_in(target).await?
    {
        return Err(Failure::usage(
            "this cluster lacks events that the state file lists, so it is another cluster, or was restored to an \
             earlier point: correct --server, or remove the file and import without --resume",
        ));
    }
    let resumed = state.after > 0;
    let placing = if resumed || arguments.append {
        Placing::Next
    } else {
        Placing::FromTheBeginning
    };

    // In this order, an erasure is either known to the filter or after the start.
    let run_start = target.end().await?;
    let target_start = state.target_start.unwrap_or(run_start);
    let unchecked_after = state.unchecked_after.unwrap_or(run_start);
    let conventions = ConventionsFilter::for_target(target).await?;
    let erased = ErasedFilter::for_target(client, placing, arguments.allow_erased_ids).await?;
    let validator = EventValidator::new(arguments, state.after, conventions, erased)?;
    state.source = source.name();
    state.appends |= arguments.append;
    state.target_start = Some(target_start);
    state.unchecked_after = Some(unchecked_after);

    // Validate the whole source before anything is written, unless it is a pipe.
    let overlap = Overlap {
        placing,
        appends: state.appends,
        is_same_history: arguments.same_history,
        owned: state.owned.clone(),
        moved: state.moved.clone(),
    };
    let gaps = if source.can_be_read_twice() {
        let mut gaps = GapFinder::for_preview(target, overlap);
        preview(arguments, source, state.after, &validator, &mut gaps).await?;
        if gaps.stubs().count > 0 {
            eprintln!("keeping the revisions takes {}", gaps.stubs());
        }
        gaps.restart()
    } else {
        GapFinder::new(target, overlap)
    };

    let others = OtherWriters::new(target, run_start, unchecked_after);
    let mut import = Import::new(client, placing, state.moved.clone(), gaps, others);
    if arguments.allow_new_times {
        import.allow_new_times();
    }
    Ok(Prepared {
        import,
        validator,
        state,
        target_start,
    })
}

/// Writes the events of the source, and reports the result.
async fn execute(
    arguments: &Arguments,
    source: Source<'_>,
    target: &Client,
    prepared: Prepared<'_>,
    format: Format,
) -> Result<(), Failure> {
    let Prepared {
        mut import,
        mut validator,
        state,
        target_start,
    } = prepared;
    let resumed = state.after > 0;

    // Start reading the source after the last saved position.
    if let Some(path) = &arguments.skip_rejected {
        validator.skipped = Some(Mutex::new(Skipped::open(path, resumed)?));
    }
    let importer = target.identities().who_am_i().await;
    validator.authors = Authors::new(importer.map(|caller| caller.name).unwrap_or_default());
    let validator = Arc::new(validator);
    let reading = source.read(selection(arguments), state.after, Arc::clone(&validator));
    let SourceEvents { incoming, end } = reading.await?;

    // Run the import, and save its progress periodically.
    let mut state_writer = StateWriter {
        path: arguments.state.clone(),
        state,
        due: Instant::now(),
    };
    if arguments.resume {
        // If this run is killed, the next one must know where it has started.
        state_writer.write(&import)?;
    }
    let before = state_writer.state.events;
    let mut progress = Progress::new();
    let report = import.run(incoming, !arguments.no_verify, |import, events, place| {
        state_writer.record(import, before + events, place)?;
        progress.report(place, end, |seconds| {
            format!(
                "imported {events} events, {:.0} events/s",
                events as f64 / seconds.max(0.001)
            )
        });
        Ok(())
    });
    let result = report.await;
    drop(progress);

    // Save the state and print the warnings even if the import failed.
    state_writer.write(&import)?;
    let skipped = validator.report_skipped();
    warn_about_written(&import);
    validator.warn_about_timers();
    let has_written = state_writer.state.events > before;
    warn_about_read(&validator, source, has_written, result.as_ref().err());

    // A failed import may have hidden events, or written erased ones, too.
    let other_writers = check_other_writers(&mut import, &mut state_writer).await;
    let later_erasures = later_erasures::check(target, target_start).await;
    if result.is_err() {
        warn_about_check("other writers", &other_writers);
    }
    if result.is_err() || other_writers.is_err() {
        warn_about_check("erasures", &later_erasures);
    }

    let report = result?;
    print_report(&report, resumed, skipped, format)?;
    other_writers?;
    later_erasures?;
    check_complete(arguments, &report, skipped)
}

/// Checks that the import has not collided with another writer. Unless the check has a result, a resumed run repeats it.
async fn check_other_writers(
    import: &mut Import<'_>,
    state_writer: &mut StateWriter,
) -> Result<(), Failure> {
    let checked = import.check_other_writers().await;
    if matches!(checked, Ok(()) | Err(Error::Interference { .. })) {
        state_writer.state.unchecked_after = None;
        state_writer.write(import)?;
    }
    Ok(checked?)
}

/// Reports the failure of a check when the command ends with another error.
fn warn_about_check(subject: &str, checked: &Result<(), Failure>) {
    if let Err(failure) = checked {
        eprintln!(
            "warning: the check for {subject} during the import has failed: {}",
            failure.text()
        );
    }
}
