//! The result, the warnings and the exit code of an import.

use std::io;

use annals_backup::Error;
use annals_backup::import::{Import, Report};
use schemars::JsonSchema;
use serde::Serialize;

use super::arguments::Arguments;
use super::lock::lock;
use super::source::Source;
use super::validator::EventValidator;
use crate::commands::export::{warn_about_holds, warn_about_lost_tags};
use crate::failure::{Code, Failure};
use crate::output::{self, Format};

/// Result of an import.
#[derive(Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Imported {
    /// Number of events that this run imported.
    events: u64,
    /// Number of streams that they belong to.
    streams: u64,
    /// Position of the last imported event in this cluster.
    position: u64,
    /// True if some events already existed and were not written again.
    some_were_there: bool,
    /// True if this run resumed an earlier one.
    resumed: bool,
    /// Number of invalid events that were written to the --skip-rejected file.
    skipped: u64,
    /// Number of stubs that take the revisions of events that the source lacks.
    stubs: u64,
    /// Number of links that now point to a different event, or to none, because the revision of
    /// their target changed.
    moved_links: u64,
    /// Duration in seconds, excluding verification.
    seconds: f64,
    /// Events per second.
    events_per_second: f64,
    /// Hash of the events that were sent, 32 hexadecimal digits.
    sent_hash: String,
    /// Number of events that verification read back. This and the following properties are null
    /// with --no-verify.
    found_events: Option<u64>,
    /// Hash of the events that verification read back, as 32 hexadecimal digits.
    found_hash: Option<String>,
    /// True if all timestamps were preserved.
    times_kept: Option<bool>,
    /// True if the events that were read back match those that were sent.
    equal: Option<bool>,
}

/// Prints the warnings about the events that were written.
pub(super) fn warn_about_written(import: &Import<'_>) {
    if import.unusable_snapshots() > 0 {
        eprintln!(
            "warning: {} of the imported snapshots will be ignored: the last event that they cover is not part of \
             this import, or their stream had other events before it",
            import.unusable_snapshots()
        );
    }
    if let Some(invalid) = import.invalid_tags() {
        eprintln!(
            "warning: {} of the imported events have invalid tags, by which queries and conditions will not find \
             them. The first is in the stream {:?}: {}",
            invalid.events, invalid.stream, invalid.problem
        );
    }
    if let Some(example) = import.unknown_ends().first() {
        eprintln!(
            "warning: {} of the imported streams, such as {example:?}, have retention or a deletion but no events. If \
             they ever had events, their revisions start again at 0, a $tb hides their next events, and projections \
             cannot report the loss",
            import.unknown_ends().len()
        );
    }
    if import.lacks_events() {
        warn_about_lost_tags();
    }
}

/// Prints the warnings about what the validator has seen in the source. `error` has ended the import.
pub(super) fn warn_about_read(
    validator: &EventValidator,
    source: Source<'_>,
    has_written: bool,
    error: Option<&Error>,
) {
    if has_written && let Some(warning) = validator.authors.warning() {
        eprintln!("warning: {warning}");
    }
    if error.is_none() && !source.can_be_read_twice() {
        validator.unmatched.report();
    }
    validator.erased.report();
    warn_about_holds(&lock(&validator.holds));
    validator.conventions.report(error);
    for advice in lock(&validator.advice).iter() {
        eprintln!("warning: {advice}");
    }
}

/// Fails with exit code 4 if the target lacks events of the source, or has others.
pub(super) fn check_complete(
    arguments: &Arguments,
    report: &Report,
    skipped: u64,
) -> Result<(), Failure> {
    if !report.is_equal() {
        let error = anyhow::anyhow!("the imported events differ from those of the source");
        return Err(Failure::new(Code::Conflict, error));
    }
    if let Some(path) = &arguments.skip_rejected
        && skipped > 0
    {
        let error = anyhow::anyhow!(
            "{skipped} events were not imported: they are in {}",
            path.display()
        );
        return Err(Failure::new(Code::Conflict, error));
    }
    Ok(())
}

pub(super) fn print_report(
    report: &Report,
    resumed: bool,
    skipped: u64,
    format: Format,
) -> io::Result<()> {
    let seconds = report.took.as_secs_f64();
    let rate = report.events as f64 / seconds.max(0.001);
    let found = report.found.as_ref();
    if format == Format::Json {
        return output::json(&Imported {
            events: report.events,
            streams: report.streams,
            position: report.position,
            some_were_there: report.repeated_some,
            resumed,
            skipped,
            stubs: report.stubs,
            moved_links: report.moved_links,
            seconds,
            events_per_second: rate.round(),
            sent_hash: report.sent.to_string(),
            found_events: found.map(|found| found.events),
            found_hash: found.map(|found| found.hash.to_string()),
            times_kept: found.map(|found| found.times_kept),
            equal: found.map(|_| report.is_equal()),
        });
    }
    let scope = if resumed {
        "since it was resumed"
    } else {
        "in total"
    };
    output::line(&format!(
        "events   {} in {} streams, {scope}",
        report.events, report.streams
    ))?;
    if skipped > 0 {
        output::line(&format!("skipped  {skipped}"))?;
    }
    if report.stubs > 0 {
        output::line(&format!("stubs    {} for missing events", report.stubs))?;
    }
    if report.moved_links > 0 {
        output::line(&format!(
            "links    {} now point to a different event or to none: the revision of their target changed",
            report.moved_links
        ))?;
    }
    output::line(&format!("took     {seconds:.1} s, {rate:.0} events/s"))?;
    output::line(&format!("sent     {}", report.sent))?;
    if let Some(found) = found {
        output::line(&format!(
            "found    {} ({} events)",
            found.hash, found.events
        ))?;
        output::line(if found.times_kept {
            "times    kept"
        } else {
            "times    not all kept"
        })?;
        output::line(if report.is_equal() {
            "equal    yes"
        } else {
            "equal    NO"
        })?;
    }
    Ok(())
}
