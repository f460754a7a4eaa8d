//! Decides for each event of the source whether it is sent, omitted, skipped or rejected.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use annals_backup::admission::Renames;
use annals_backup::line::PortableEvent;
use annals_backup::{Error, history};
use annals_client::system_streams::timers;

use super::arguments::Arguments;
use super::authors::Authors;
use super::conventions::ConventionsFilter;
use super::erased::{ErasedFilter, Verdict};
use super::lock::lock;
use super::unmatched::Unmatched;
use crate::failure::Failure;

/// The advice after an invalid event, after one that can only be skipped, and after one that may have been erased.
const INVALID_HINT: &str =
    "use --skip-rejected FILE to skip such events, or --rename to rename a stream";
const SKIP_HINT: &str = "use --skip-rejected FILE to skip such events";
const ERASED_ID_HINT: &str = "use --skip-rejected FILE to skip such events, or --allow-erased-ids if this is \
                              a different event";

/// Maximum number of skipped events whose reasons are printed.
const REASONS_MAX: usize = 20;

/// Renames and validates each event before it is sent, and notes what the warnings report.
pub(super) struct EventValidator {
    pub(super) unmatched: Unmatched,
    renames: Renames,
    /// True if events may get other revisions than in the source.
    appends: bool,
    /// True once the source has had an event that sets a timer.
    has_timers: AtomicBool,
    /// If `None`, an invalid event stops the import.
    pub(super) skipped: Option<Mutex<Skipped>>,
    /// True during the preview of an import that will skip and report invalid events.
    skips_silently: bool,
    /// The names of the legal holds that are in force in the source, as far as it has been read.
    pub(super) holds: Mutex<Vec<String>>,
    /// What the user has to do about the system streams that were omitted.
    pub(super) advice: Mutex<BTreeSet<&'static str>>,
    pub(super) authors: Authors,
    pub(super) erased: ErasedFilter,
    pub(super) conventions: ConventionsFilter,
}

impl EventValidator {
    /// Creates a validator for the events after the place `after`. It skips no invalid event.
    pub(super) fn new(
        arguments: &Arguments,
        after: u64,
        conventions: ConventionsFilter,
        erased: ErasedFilter,
    ) -> Result<EventValidator, Failure> {
        Ok(EventValidator {
            unmatched: Unmatched::new(&arguments.prefix, &arguments.rename, after),
            renames: Renames::parse(&arguments.rename)?,
            appends: arguments.append,
            has_timers: AtomicBool::new(false),
            skipped: None,
            skips_silently: false,
            holds: Mutex::default(),
            advice: Mutex::default(),
            authors: Authors::default(),
            erased,
            conventions,
        })
    }

    /// Returns a validator for another pass over the source, which takes its own notes.
    pub(super) fn for_preview(
        &self,
        arguments: &Arguments,
        after: u64,
    ) -> Result<EventValidator, Failure> {
        let conventions = self.conventions.clone();
        let erased = self.erased.for_preview();
        let mut validator = EventValidator::new(arguments, after, conventions, erased)?;
        validator.skips_silently = arguments.skip_rejected.is_some();
        Ok(validator)
    }

    /// Says that imported timers wait. Only the operator knows when no import can bring their cancellation any more.
    pub(super) fn warn_about_timers(&self) {
        if self.has_timers.load(Ordering::Relaxed) {
            eprintln!(
                "warning: imported timers do not fire yet. When all imports are complete, run `annals timer release`"
            );
        }
    }

    /// Prints the reasons for the first skipped events. Returns the number of all of them.
    pub(super) fn report_skipped(&self) -> u64 {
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
    pub(super) fn validate(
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
            lock(&self.advice).extend(history::advice_on_omission(&event.stream));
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
        if timers::type_to_fire(&source.event_type).is_some() {
            self.has_timers.store(true, Ordering::Relaxed);
        }
        if self.appends && source.is_conditional_timer() {
            let why = format!(
                "{place}: --append changes revisions, so it cannot import a timer with $ifRevision"
            );
            return self.reject(why, SKIP_HINT, line);
        }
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
            Verdict::Reject => ("was erased in this cluster", SKIP_HINT),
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
pub(super) struct Skipped {
    path: PathBuf,
    file: File,
    events: u64,
    /// Reasons for the first [`REASONS_MAX`] events, and a note if there are more.
    reasons: Vec<String>,
}

impl Skipped {
    pub(super) fn open(path: &Path, resumed: bool) -> Result<Skipped, Failure> {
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
