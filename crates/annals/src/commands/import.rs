//! `annals log import`: imports events from newline-delimited JSON or from another server.

mod authors;
mod conventions;
mod dry_run;
mod erased;
mod later_erasures;
mod unmatched;

use std::fs::{self, File};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use annals_backup::admission::Renames;
use annals_backup::gaps::GapFinder;
use annals_backup::history::{self, EventSelection, Reader};
use annals_backup::import::{Import, Incoming, Moved, Placing, Report};
use annals_backup::line::{self, LINE_BYTES_MAX, PortableEvent};
use annals_backup::overlap::Overlap;
use annals_backup::{Error, Timestamp, rfc3339};
use annals_client::event_json::EventJson;
use annals_client::{Client, Recorded};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;

use self::authors::Authors;
use self::conventions::ConventionsFilter;
use self::erased::{ErasedFilter, Verdict};
use self::unmatched::Unmatched;
use crate::Connection;
use crate::commands::export::{warn_about_holds, warn_about_lost_tags};
use crate::commands::last_position;
use crate::failure::{Code, Failure};
use crate::output::{self, Format};
use crate::progress::Progress;

/// Number of events that are buffered between the source and the target.
const BUFFER_EVENTS: usize = 4_096;

/// Interval between writes of the state file.
const SAVE_INTERVAL: Duration = Duration::from_secs(1);

/// The advice after an invalid event, and after one that was or may have been erased in the target.
const INVALID_HINT: &str =
    "use --skip-rejected FILE to skip such events, or --rename to rename a stream";
const ERASED_HINT: &str = "use --skip-rejected FILE to skip such events";
const ERASED_ID_HINT: &str = "use --skip-rejected FILE to skip such events, or --allow-erased-ids if this is \
                              a different event";

/// Maximum number of skipped events whose reasons are printed.
const REASONS_MAX: usize = 20;

/// Clock skew between this machine and the leader that the timestamp check tolerates.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// Flags of `annals log import`.
#[derive(clap::Args)]
#[command(after_help = "\
Streams, order, revisions, event ids, types, data, metadata and timestamps are preserved.
Timestamps in a log never decrease, so import before applications write to the cluster. If a
timestamp cannot be preserved, the import fails with exit code 4 unless --allow-new-times is
given.

Imports are idempotent: events that are already in the cluster are not written again, so you
can rerun an import from the start. With --state, --resume continues where the import stopped.
Afterwards the imported events are read back and compared with the source, one by one and by
count and hash. The exit code is 4 if they differ or if events were skipped.

If the source is missing events of a stream, for example after a scavenge, the import writes a
stub for each, and first prints their number. It fails with exit code 4 if they would take more
than half of a node's usable disk space.

An invalid event, such as one whose stream name is too long, stops the import after all earlier
events have been written. The error names its line. Use --rename to rename a stream, or
--skip-rejected to write such lines to a file unchanged and continue.

System streams, whose names start with $, are omitted unless --system is given. Stream metadata
is imported with its stream. Erasures, legal holds, sessions, identity providers, revoked
identities, and the records of backups and former nodes are never imported. Neither are events
that were erased in the target, and the snapshots of their streams.

The naming conventions of the source are imported, unless those of the target were set.

With --dry-run, nothing is written. The command reads the events, ACLs, accounts, consumer groups
and scripts of a KurrentDB cluster, and reports what Annals will reject, deny or treat
differently. It then checks the source as an import does before it writes. The exit code is 4 if
something is rejected or denied, or could not be checked.

Examples:
  annals log import --from 'kurrentdb://admin:changeit@old:2113?tls=false' --dry-run
  annals log import --file events.ndjson
  annals log import --from 'kurrentdb://admin:changeit@old:2113?tls=false' --state import.json
  annals log import --file events.ndjson --rename old-name=new-name --skip-rejected rejected.ndjson")]
pub(crate) struct Arguments {
    /// File with one event per line, as written by `annals log export`; - for standard input.
    #[arg(
        long,
        value_name = "FILE|-",
        required_unless_present = "from",
        conflicts_with = "from"
    )]
    file: Option<PathBuf>,

    /// Connection string of a source server that supports the KurrentDB protocol.
    #[arg(long, value_name = "URL")]
    from: Option<String>,

    /// Import only streams whose names start with this prefix. May be repeated.
    #[arg(long, value_name = "PREFIX")]
    prefix: Vec<String>,

    /// Include system streams, such as those that store accounts.
    #[arg(long)]
    system: bool,

    /// Append to streams that already contain other events.
    #[arg(long)]
    append: bool,

    /// Also import events whose timestamps cannot be preserved. They get the timestamp of the
    /// previous event, or the current time if theirs is in the future.
    #[arg(long)]
    allow_new_times: bool,

    /// Also import events that have the id of an event that was erased in another stream. If they
    /// are the same events under another stream name, this brings erased content back.
    #[arg(long)]
    allow_erased_ids: bool,

    /// Import a stream under a different name. The last `=` separates the names. May be repeated.
    /// Pass it again with --resume.
    #[arg(long, value_name = "OLD=NEW")]
    rename: Vec<String>,

    /// Write events that cannot be imported to this file, and continue.
    #[arg(long, value_name = "FILE")]
    skip_rejected: Option<PathBuf>,

    /// Save the progress of the import in this file.
    #[arg(long, value_name = "FILE")]
    state: Option<PathBuf>,

    /// Resume the import from the saved progress.
    #[arg(long, requires = "state")]
    resume: bool,

    /// Do not compare source and target afterwards.
    #[arg(long)]
    no_verify: bool,

    /// Write nothing. Report what Annals will reject, deny or treat differently than the source
    /// server.
    #[arg(long, conflicts_with_all = ["file", "state", "resume", "no_verify"])]
    dry_run: bool,
}

/// Progress of an import, as stored in the `--state` file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct SavedState {
    /// Source of the events.
    source: String,
    /// Position or line of the source up to which all events are imported.
    after: u64,
    /// Number of events imported so far.
    events: u64,
    /// The value of [`Import::moved`].
    moved: Moved,
    /// True if a part of the import ran with `--append`.
    #[serde(default)]
    appends: bool,
    /// The end of the target's log when the import first started.
    #[serde(default)]
    target_start: Option<u64>,
    /// True if the import has found some of its events in the target, so that they may precede `target_start`.
    #[serde(default)]
    has_repeated: bool,
}

/// The result of the import, or that of `--dry-run`.
#[derive(Serialize, JsonSchema)]
#[serde(untagged)]
#[allow(dead_code, reason = "it describes what the command prints")]
pub(crate) enum ImportOutput {
    Imported(Imported),
    Checked(dry_run::SourceCheck),
}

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
    target: &'a Client,
) -> Result<Prepared<'a>, Failure> {
    let mut state = load_state(arguments, &source.name())?;
    let resumed = state.after > 0;
    let placing = if resumed || arguments.append {
        Placing::Next
    } else {
        Placing::FromTheBeginning
    };

    // In this order, an erasure is either known to the filter or after the start.
    let target_start = match state.target_start {
        Some(position) => position,
        None => last_position(&target.linearizable()).await.unwrap_or(0),
    };
    let conventions = ConventionsFilter::for_target(target).await?;
    let erased = ErasedFilter::for_target(target, placing, arguments.allow_erased_ids).await?;
    let validator = EventValidator::new(arguments, state.after, conventions, erased)?;
    state.source = source.name();
    state.appends |= arguments.append;
    state.target_start = Some(target_start);

    // Validate the whole source before anything is written, unless it is a pipe.
    let overlap = Overlap {
        placing,
        appends: state.appends,
        foreign_through: if state.has_repeated { 0 } else { target_start },
        target_start,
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

    let mut import = Import::new(target, placing, state.moved.clone(), gaps);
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
        written: Instant::now(),
    };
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
    state_writer.state.moved.clone_from(import.moved());
    state_writer.write()?;
    let skipped = validator.report_skipped();
    warn_about_written(&import);
    let has_written = state_writer.state.events > before;
    warn_about_read(&validator, source, has_written, result.as_ref().err());

    // A failed import may have written erased events too.
    let later_erasures = later_erasures::check(target, target_start).await;
    if result.is_err()
        && let Err(failure) = &later_erasures
    {
        eprintln!(
            "warning: the check for erasures during the import has failed: {}",
            failure.text()
        );
    }

    let report = result?;
    print_report(&report, resumed, skipped, format)?;
    later_erasures?;
    check_complete(arguments, &report, skipped)
}

/// Prints the warnings about the events that were written.
fn warn_about_written(import: &Import<'_>) {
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
    let continued = import.assumed_continuations();
    if let Some(example) = continued.first() {
        eprintln!(
            "warning: the source continues {} of the streams here, such as {example:?}, without their first events. Its \
             metadata and deletions for them, and their $maxCount, apply to their earlier events too",
            continued.len()
        );
    }
    if import.lacks_events() {
        warn_about_lost_tags();
    }
}

/// Prints the warnings about what the validator has seen in the source. `error` has ended the import.
fn warn_about_read(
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
    if validator.has_providers.load(Ordering::Relaxed) {
        eprintln!(
            "warning: the identity providers of the source were not imported. Use `annals auth provider apply` in the \
             target, and repeat each `annals user revoke`"
        );
    }
}

/// Fails with exit code 4 if the target lacks events of the source, or has others.
fn check_complete(arguments: &Arguments, report: &Report, skipped: u64) -> Result<(), Failure> {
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

/// A source that is being read.
struct SourceEvents {
    incoming: mpsc::Receiver<Result<Incoming, Error>>,
    /// The position or line of its last event, if that is known.
    end: Option<u64>,
}

/// Where the events come from. The rest of the import does not distinguish the kinds.
#[derive(Clone, Copy)]
enum Source<'a> {
    /// A server, by its connection string.
    Server(&'a str),
    /// A file or a pipe with one event per line.
    Lines(&'a Path),
}

impl Source<'_> {
    fn of(arguments: &Arguments) -> Result<Source<'_>, Failure> {
        match (&arguments.from, &arguments.file) {
            (Some(url), _) => Ok(Source::Server(url)),
            (None, Some(file)) => Ok(Source::Lines(file)),
            (None, None) => Err(Failure::usage(
                "specify the source of the events: --file or --from",
            )),
        }
    }

    /// Returns the name under which the state file knows it.
    fn name(self) -> String {
        match self {
            Source::Server(url) => annals_client::connection_string::without_credentials(url),
            Source::Lines(file) => file.display().to_string(),
        }
    }

    /// Returns the word for the place of an event in it.
    fn unit(self) -> &'static str {
        match self {
            Source::Server(_) => "position",
            Source::Lines(_) => "line",
        }
    }

    fn can_be_read_twice(self) -> bool {
        match self {
            Source::Server(_) => true,
            Source::Lines(file) => file.is_file(),
        }
    }

    /// Starts reading the selected events after a position or line.
    async fn read(
        self,
        selection: EventSelection,
        after: u64,
        validator: Arc<EventValidator>,
    ) -> Result<SourceEvents, Failure> {
        let (sender, incoming) = mpsc::channel(BUFFER_EVENTS);
        match self {
            Source::Server(url) => {
                let client = Client::from_connection_string(url).map_err(Failure::usage)?;
                let end = last_position(&client).await;
                // Only an administrator may read the holds.
                let holds = history::holds_in_force(&client).await.unwrap_or_default();
                *lock(&validator.holds) = holds;
                let after = Some(after).filter(|after| *after > 0);
                tokio::spawn(send_history(client, selection, after, validator, sender));
                Ok(SourceEvents { incoming, end })
            }
            Source::Lines(file) => {
                let end = count_lines(file);
                let lines: Box<dyn BufRead + Send> = if file.as_os_str() == "-" {
                    Box::new(BufReader::with_capacity(1024 * 1024, io::stdin()))
                } else {
                    Box::new(BufReader::with_capacity(1024 * 1024, open(file)?))
                };
                std::thread::spawn(move || {
                    send_lines(lines, &selection, after, &validator, &sender)
                });
                Ok(SourceEvents { incoming, end })
            }
        }
    }
}

/// Returns the streams that `--prefix` and `--system` select.
fn selection(arguments: &Arguments) -> EventSelection {
    EventSelection {
        prefixes: arguments.prefix.clone(),
        system: arguments.system,
        ..EventSelection::default()
    }
}

/// Reads the whole source before anything is written, and checks it for gaps and for timestamps
/// that cannot be preserved.
///
/// # Errors
/// Too many events are missing, events would be hidden, or a timestamp cannot be preserved (exit code 4). Or a
/// `$tb` would apply to other events (exit code 2), or the source cannot be read.
async fn preview(
    arguments: &Arguments,
    source: Source<'_>,
    after: u64,
    validator: &EventValidator,
    gaps: &mut GapFinder<'_>,
) -> Result<(), Failure> {
    let validator = Arc::new(validator.for_preview(arguments, after)?);
    let reading = source.read(selection(arguments), after, Arc::clone(&validator));
    let SourceEvents { mut incoming, end } = reading.await?;
    let unit = source.unit();
    let mut progress = Progress::new();
    let mut latest = Timestamp::default();
    let rejected = |error: Error| match error {
        Error::TooManyStubs { .. } | Error::Deleted(_) | Error::Overlap(_) => Failure::new(
            Code::Conflict,
            anyhow::anyhow!("{error}. Nothing was written"),
        ),
        Error::Truncation(_) | Error::Invalid(_) => {
            Failure::usage(format!("{error}. Nothing was written"))
        }
        other => Failure::from(other),
    };
    while let Some(next) = incoming.recv().await {
        let next = match next {
            Ok(next) => next,
            // The import will end at this event too, and report it. But it would write the events
            // before it, which may need a later `$tb` to be visible.
            Err(Error::Invalid(reason)) => {
                return match gaps.check_target().await {
                    Err(Error::Deleted(_) | Error::Truncation(_)) => {
                        Err(Failure::usage(format!("{reason}. Nothing was written")))
                    }
                    checked => checked.map_err(Failure::from),
                };
            }
            Err(error) => return Err(error.into()),
        };
        gaps.observe(&next.event).await.map_err(rejected)?;
        if next.event.is_stub() {
            continue;
        }
        let place = next.place;
        progress.report(place, end, |_| {
            format!("checked the source up to {unit} {place}")
        });
        if !arguments.allow_new_times {
            latest = check_time(next.event.created, latest).map_err(|problem| {
                let hint = "Nothing was written; accept new times with --allow-new-times";
                Failure::new(
                    Code::Conflict,
                    anyhow::anyhow!("{unit} {place}: {problem}. {hint}"),
                )
            })?;
        }
    }
    validator.unmatched.report();
    gaps.finish().await.map_err(rejected)
}

/// Checks that a timestamp does not decrease and is not in the future, and returns the latest
/// timestamp so far. If all timestamps pass, only the first new event can conflict with the log,
/// and the cluster rejects that one.
fn check_time(created: Option<Timestamp>, latest: Timestamp) -> Result<Timestamp, String> {
    // An event without a timestamp gets the current time.
    let now = SystemTime::now();
    let Some(created) = created else {
        return Ok(latest.max(Timestamp::from(now)));
    };
    let problem = if created < latest {
        format!(
            "is before that of an earlier event, {}, and timestamps must not decrease",
            rfc3339::exact(latest)
        )
    } else if created > Timestamp::from(now + CLOCK_SKEW_MAX) {
        "is in the future".to_owned()
    } else {
        return Ok(created);
    };
    Err(format!("the time {} {problem}", rfc3339::exact(created)))
}

fn load_state(arguments: &Arguments, source: &str) -> Result<SavedState, Failure> {
    let Some(path) = &arguments.state else {
        return Ok(SavedState::default());
    };
    let text = match fs::read_to_string(path) {
        Ok(text) if arguments.resume => text,
        Ok(_) => {
            return Err(Failure::usage(format!(
                "{} contains the state of an earlier import: continue with --resume, or remove it",
                path.display()
            )));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && arguments.resume => {
            return Err(Failure::usage(format!(
                "{} does not exist, so there is no import to resume: correct the path, or omit --resume to start \
                 from the beginning",
                path.display()
            )));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(SavedState::default()),
        Err(error) => return Err(error.into()),
    };
    let state: SavedState = annals_json::from_str(&text).map_err(|error| {
        Failure::usage(format!(
            "{} does not contain the state of an import: {error}",
            path.display()
        ))
    })?;
    if state.source != source {
        return Err(Failure::usage(format!(
            "{} is the state of an import from {}, not from {source}",
            path.display(),
            state.source
        )));
    }
    Ok(state)
}

fn open(path: &Path) -> Result<File, Failure> {
    File::open(path).map_err(|error| {
        let code = if error.kind() == io::ErrorKind::NotFound {
            Code::NotFound
        } else {
            Code::Failed
        };
        Failure::new(
            code,
            anyhow::Error::new(error).context(format!("cannot read {}", path.display())),
        )
    })
}

/// Returns the number of lines of a file. None for a pipe, which can be read only once.
fn count_lines(path: &Path) -> Option<u64> {
    if !path.is_file() {
        return None;
    }
    let file = File::open(path).ok()?;
    let mut file = BufReader::with_capacity(1024 * 1024, file);
    let mut lines = 0;
    while file.skip_until(b'\n').ok()? > 0 {
        lines += 1;
    }
    Some(lines)
}

/// Renames and validates each event before it is sent, and notes what [`warn_about_read`] reports.
struct EventValidator {
    unmatched: Unmatched,
    renames: Renames,
    /// If `None`, an invalid event stops the import.
    skipped: Option<Mutex<Skipped>>,
    /// True during the preview of an import that will skip and report invalid events.
    skips_silently: bool,
    /// The names of the legal holds that are in force in the source, as far as it has been read.
    holds: Mutex<Vec<String>>,
    /// Set when an event about an identity provider is omitted.
    has_providers: AtomicBool,
    authors: Authors,
    erased: ErasedFilter,
    conventions: ConventionsFilter,
}

impl EventValidator {
    /// Creates a validator for the events after the place `after`. It skips no invalid event.
    fn new(
        arguments: &Arguments,
        after: u64,
        conventions: ConventionsFilter,
        erased: ErasedFilter,
    ) -> Result<EventValidator, Failure> {
        Ok(EventValidator {
            unmatched: Unmatched::new(&arguments.prefix, &arguments.rename, after),
            renames: Renames::parse(&arguments.rename)?,
            skipped: None,
            skips_silently: false,
            holds: Mutex::default(),
            has_providers: AtomicBool::new(false),
            authors: Authors::default(),
            erased,
            conventions,
        })
    }

    /// Returns a validator for another pass over the source, which takes its own notes.
    fn for_preview(&self, arguments: &Arguments, after: u64) -> Result<EventValidator, Failure> {
        let conventions = self.conventions.clone();
        let erased = self.erased.for_preview();
        let mut validator = EventValidator::new(arguments, after, conventions, erased)?;
        validator.skips_silently = arguments.skip_rejected.is_some();
        Ok(validator)
    }

    /// Prints the reasons for the first skipped events. Returns the number of all of them.
    fn report_skipped(&self) -> u64 {
        let Some(skipped) = &self.skipped else {
            return 0;
        };
        let skipped = lock(skipped);
        for reason in &skipped.reasons {
            eprintln!("skipped {reason}");
        }
        skipped.events
    }

    /// Returns the event to send, or `None` if it is skipped. `place` describes its location in the
    /// source, and `line` returns its original line.
    fn validate(
        &self,
        event: Result<PortableEvent, Error>,
        place: &str,
        line: impl FnOnce() -> Vec<u8>,
    ) -> Result<Option<PortableEvent>, Error> {
        if let Ok(event) = &event {
            self.unmatched.note(&event.stream);
        }
        if let Ok(event) = &event
            && history::is_never_imported(&event.stream)
        {
            if history::configures_providers(&event.stream) {
                self.has_providers.store(true, Ordering::Relaxed);
            }
            return Ok(None);
        }
        if event
            .as_ref()
            .is_ok_and(|event| self.conventions.omits(event))
        {
            return Ok(None);
        }
        let source = match event {
            Ok(source) => source,
            Err(error) => return self.reject(format!("{place}: {error}"), INVALID_HINT, line),
        };
        let event = match self.renames.admit(&source) {
            Ok(event) => event,
            Err(error) => return self.reject(format!("{place}: {error}"), INVALID_HINT, line),
        };
        let (problem, hint) = match self.erased.check(&source.stream, &event) {
            Verdict::Send => {
                self.authors.note(source.created_by.as_deref());
                return Ok(Some(event));
            }
            Verdict::Omit => return Ok(None),
            Verdict::Reject => ("was erased in this cluster", ERASED_HINT),
            Verdict::RejectId => (
                "has the id of an event that was erased in another stream of this cluster",
                ERASED_ID_HINT,
            ),
        };
        let PortableEvent { stream, id, .. } = &source;
        let reason = format!("{place}: event {id} of stream {stream:?} {problem}");
        self.reject(reason, hint, line)
    }

    /// Skips an event if that is allowed, and otherwise fails. `line` returns what is written for it to the
    /// file of skipped events.
    fn reject(
        &self,
        reason: String,
        hint: &str,
        line: impl FnOnce() -> Vec<u8>,
    ) -> Result<Option<PortableEvent>, Error> {
        if self.skips_silently {
            return Ok(None);
        }
        let Some(skipped) = &self.skipped else {
            return Err(Error::Invalid(format!("{reason}; {hint}")));
        };
        let line = self.erased.without_erased_content(line());
        lock(skipped).add(reason, &line)?;
        Ok(None)
    }
}

/// The file with events that cannot be imported.
struct Skipped {
    path: PathBuf,
    file: File,
    events: u64,
    /// Reasons for the first [`REASONS_MAX`] events, and a note if there are more.
    reasons: Vec<String>,
}

impl Skipped {
    fn open(path: &Path, resumed: bool) -> Result<Skipped, Failure> {
        let describe = || format!("cannot write {}", path.display());
        let mut options = File::options();
        options
            .append(true)
            .create(true)
            .mode(annals_backup::FILE_MODE);
        let file = options.open(path);
        let file = file.map_err(|error| anyhow::Error::new(error).context(describe()))?;
        if !resumed && file.metadata()?.len() > 0 {
            return Err(Failure::usage(format!(
                "{}: it is not empty; remove it first",
                describe()
            )));
        }
        Ok(Skipped {
            path: path.to_owned(),
            file,
            events: 0,
            reasons: Vec::new(),
        })
    }

    fn add(&mut self, reason: String, line: &[u8]) -> Result<(), Error> {
        let line = [line.trim_ascii_end(), b"\n"].concat();
        let written = self.file.write_all(&line);
        written.map_err(|error| {
            Error::Invalid(format!("cannot write {}: {error}", self.path.display()))
        })?;
        self.events += 1;
        match self.reasons.len() {
            ..REASONS_MAX => self.reasons.push(reason),
            REASONS_MAX => self
                .reasons
                .push(format!("more: see {}", self.path.display())),
            _ => {}
        }
        Ok(())
    }
}

/// Ignores poisoning, because a panic aborts the process anyway.
fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Sends the events of a server after the position `after`, or up to the first error.
async fn send_history(
    client: Client,
    selection: EventSelection,
    after: Option<u64>,
    validator: Arc<EventValidator>,
    sender: mpsc::Sender<Result<Incoming, Error>>,
) {
    let send = async {
        let mut reader = Reader::new(client.with_placeholders(), selection.clone(), after);
        while let Some(event) = reader.next().await? {
            send_recorded(event, &validator, &sender).await?;
        }

        // This starts at the beginning, because an earlier run may have ended before it got here.
        for stub in history::scavenged_ends(&client, &selection, None, u64::MAX).await? {
            send_recorded(stub, &validator, &sender).await?;
        }
        Ok::<(), Error>(())
    };
    if let Err(error) = send.await {
        // The import may have ended already.
        let _ = sender.send(Err(error)).await;
    }
}

/// Validates an event of a server, and sends it unless it is skipped.
async fn send_recorded(
    recorded: Recorded,
    validator: &EventValidator,
    sender: &mpsc::Sender<Result<Incoming, Error>>,
) -> Result<(), Error> {
    let place = recorded.position;
    let portable = PortableEvent::from(recorded.clone());
    let line = || EventJson::new(&recorded).to_line().into_bytes();
    let Some(event) = validator.validate(Ok(portable), &format!("position {place}"), line)? else {
        return Ok(());
    };
    let sent = sender.send(Ok(Incoming { event, place })).await;
    sent.map_err(|_| Error::Cancelled)
}

/// Sends the events of all lines after line `after`. Blocks.
fn send_lines(
    mut lines: Box<dyn BufRead + Send>,
    selection: &EventSelection,
    after: u64,
    validator: &EventValidator,
    sender: &mpsc::Sender<Result<Incoming, Error>>,
) {
    let mut number = 0;
    let mut line = Vec::new();
    loop {
        number += 1;
        let next = match read_line(&mut *lines, &mut line) {
            Ok(false) => return,
            Ok(true) if number <= after || line.iter().all(u8::is_ascii_whitespace) => continue,
            Ok(true) => {
                let text = std::str::from_utf8(&line)
                    .map_err(|_| Error::Invalid("it is not UTF-8".into()));
                let event = text.and_then(line::decode);
                if let Ok(event) = &event
                    && let Some(holds) = history::holds_after(&event.stream, &event.data)
                {
                    *lock(&validator.holds) = holds;
                }
                if event
                    .as_ref()
                    .is_ok_and(|event| !selection.includes(&event.stream))
                {
                    continue;
                }
                validator.validate(event, &format!("line {number}"), || line.clone())
            }
            Err(error) => Err(Error::Invalid(format!("line {number}: {error}"))),
        };
        let next = match next {
            Ok(Some(event)) => Ok(Incoming {
                event,
                place: number,
            }),
            Ok(None) => continue,
            Err(error) => Err(error),
        };
        let failed = next.is_err();
        if sender.blocking_send(next).is_err() || failed {
            return;
        }
    }
}

/// Reads a line of limited length. Returns false at the end.
fn read_line(lines: &mut dyn BufRead, line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    let limit = LINE_BYTES_MAX as u64 + 1;
    io::Read::take(&mut *lines, limit).read_until(b'\n', line)?;
    if line.len() as u64 == limit {
        return Err(io::Error::other(format!(
            "it has more than {LINE_BYTES_MAX} bytes"
        )));
    }
    Ok(!line.is_empty())
}

/// Saves the progress of an import.
struct StateWriter {
    path: Option<PathBuf>,
    state: SavedState,
    written: Instant,
}

impl StateWriter {
    fn record(&mut self, import: &Import<'_>, events: u64, place: u64) -> Result<(), Error> {
        self.state.events = events;
        self.state.after = place;
        self.state.has_repeated |= import.repeats_earlier_import();
        if self.path.is_some() && self.written.elapsed() >= SAVE_INTERVAL {
            self.state.moved.clone_from(import.moved());
            self.write()
                .map_err(|error| Error::Invalid(format!("cannot write the state file: {error}")))?;
            self.written = Instant::now();
        }
        Ok(())
    }

    fn write(&self) -> io::Result<()> {
        let Some(path) = &self.path else {
            return Ok(());
        };
        let temporary = path.with_extension("tmp");
        let mut file = File::create(&temporary)?;
        file.write_all(&serde_json::to_vec(&self.state)?)?;
        file.sync_all()?;
        fs::rename(&temporary, path)
    }
}

fn print_report(report: &Report, resumed: bool, skipped: u64, format: Format) -> io::Result<()> {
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
