//! The latest log lines of this process, and control of its log level.
//!
//! The binary subscribes to `tracing` and writes the lines. It also passes each line to
//! [`Logs::record`], so that operators can read the latest ones remotely, and gives
//! [`Logs::control`] a function that changes the level.
//!
//! - The kept lines are bounded in number and in bytes. The oldest are dropped first.
//! - Recording never waits for a reader and logs nothing itself. A reader that is too slow learns
//!   how many lines it missed.
//! - A temporary level expires automatically. The configured level then applies again, even if the
//!   configuration has changed meanwhile.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use parking_lot::Mutex;
use tokio::sync::watch;

/// The maximum number of kept lines.
const LINES_MAX: usize = 5_000;

/// The largest size of all kept lines, in bytes of text.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// The longest line, in bytes. Longer ones are cut.
const LINE_BYTES_MAX: usize = 8 * 1024;

/// The longest directives, in bytes.
pub const DIRECTIVES_BYTES_MAX: usize = 1_024;

/// The longest time for a temporary level.
pub const TEMPORARY_MAX: Duration = Duration::from_secs(24 * 3600);

/// The severity of a line, the most severe first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// An operator must act.
    Error,
    /// An operator should have a look.
    Warn,
    /// A change of state.
    Info,
    /// Details for finding a cause.
    Debug,
    /// Every step.
    Trace,
}

impl Severity {
    /// All severities.
    pub const ALL: [Severity; 5] = [
        Severity::Error,
        Severity::Warn,
        Severity::Info,
        Severity::Debug,
        Severity::Trace,
    ];

    /// Returns the name of the level.
    pub fn as_str(self) -> &'static str {
        match self {
            Severity::Error => "error",
            Severity::Warn => "warn",
            Severity::Info => "info",
            Severity::Debug => "debug",
            Severity::Trace => "trace",
        }
    }

    /// Returns the severity with this name.
    pub fn named(word: &str) -> Option<Severity> {
        Severity::ALL
            .into_iter()
            .find(|severity| severity.as_str().eq_ignore_ascii_case(word))
    }
}

/// A line of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRecord {
    /// The number of the line, from 1 at the start of the process. Set by [`Logs::record`].
    pub number: u64,
    /// The time at which it was logged.
    pub at: SystemTime,
    /// Its severity.
    pub severity: Severity,
    /// The module that logged it.
    pub target: String,
    /// The log message.
    pub message: String,
    /// Names and values, in the order in which they are logged.
    pub fields: Vec<(String, String)>,
}

impl LogRecord {
    fn bytes(&self) -> usize {
        let fields: usize = self
            .fields
            .iter()
            .map(|(name, value)| name.len() + value.len())
            .sum();
        self.target.len() + self.message.len() + fields
    }

    /// Truncates overlong strings at a character boundary.
    fn cut(mut self) -> LogRecord {
        let mut left = LINE_BYTES_MAX;
        let texts = [&mut self.target, &mut self.message].into_iter();
        for text in texts.chain(
            self.fields
                .iter_mut()
                .flat_map(|(name, value)| [name, value]),
        ) {
            text.truncate(text.floor_char_boundary(left));
            left -= text.len();
        }
        self
    }
}

/// The log level.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Level {
    /// The current directives.
    pub directives: String,
    /// The configured directives.
    pub configured: String,
    /// The time at which the configured ones hold again, if the current ones are temporary.
    pub until: Option<SystemTime>,
}

/// An error when setting a level.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LevelError {
    /// [`Logs::control`] was not called.
    #[error("the log level of this process cannot be changed")]
    Fixed,
    /// The directives cannot be parsed.
    #[error(
        "invalid log level \"{directives}\": {why}. Use a level or directives, such as info,raft=debug"
    )]
    Directives {
        /// The directives.
        directives: String,
        /// The error in them.
        why: String,
    },
    /// The directives are too long to be kept and shown.
    #[error("log directives must be at most {DIRECTIVES_BYTES_MAX} bytes")]
    TooLong,
    /// The duration is so long that the operator would forget about the level.
    #[error("a temporary log level can last at most one day")]
    TooLasting,
}

/// Applies directives, or returns the error in them. The arguments are the configured ones and, if
/// any, those set at run time.
type Apply = Box<dyn Fn(&str, Option<&str>) -> Result<(), String> + Send + Sync>;

/// The log of this process. Cloning shares it.
#[derive(Clone)]
pub struct Logs(Arc<Inner>);

struct Inner {
    kept: Mutex<Kept>,
    /// The number of the latest line, with changes.
    newest: watch::Sender<u64>,
    counted: [AtomicU64; 5],
    left_out: AtomicU64,
    stopping: AtomicBool,
    control: Mutex<Option<Control>>,
}

#[derive(Default)]
struct Kept {
    lines: VecDeque<Arc<LogRecord>>,
    bytes: usize,
}

struct Control {
    apply: Apply,
    configured: String,
    /// The directives that were set at run time, and the time until which they hold.
    set: Option<(String, Option<SystemTime>)>,
    /// Counts changes, so that the expiry of one does not revert a later one.
    changes: u64,
}

impl Default for Logs {
    /// Creates a log without lines, whose level cannot be changed.
    fn default() -> Self {
        Logs(Arc::new(Inner {
            kept: Mutex::default(),
            newest: watch::Sender::new(0),
            counted: Default::default(),
            left_out: AtomicU64::new(0),
            stopping: AtomicBool::new(false),
            control: Mutex::new(None),
        }))
    }
}

impl Logs {
    /// Records that the node stops gracefully.
    pub fn note_stopping(&self) {
        self.0.stopping.store(true, Ordering::Relaxed);
    }

    /// Returns true while the node stops gracefully. Errors are expected then.
    pub fn is_stopping(&self) -> bool {
        self.0.stopping.load(Ordering::Relaxed)
    }

    /// Makes the level changeable. `configured` must already be in effect.
    pub fn control(
        &self,
        configured: &str,
        apply: impl Fn(&str, Option<&str>) -> Result<(), String> + Send + Sync + 'static,
    ) {
        let configured = configured.to_owned();
        *self.0.control.lock() = Some(Control {
            apply: Box::new(apply),
            configured,
            set: None,
            changes: 0,
        });
    }

    /// Keeps a line, and sets its number.
    pub fn record(&self, line: LogRecord) {
        let inner = &self.0;
        if let Some(counter) = inner.counted.get(line.severity as usize) {
            counter.fetch_add(1, Ordering::Relaxed);
        }
        let mut line = line.cut();
        let mut kept = inner.kept.lock();
        line.number = kept.lines.back().map_or(0, |last| last.number) + 1;
        let number = line.number;
        kept.bytes += line.bytes();
        kept.lines.push_back(Arc::new(line));
        while kept.lines.len() > LINES_MAX || (kept.bytes > BYTES_MAX && kept.lines.len() > 1) {
            let Some(oldest) = kept.lines.pop_front() else {
                break;
            };
            kept.bytes -= oldest.bytes();
        }
        // Under the lock, so that the number never goes back.
        inner.newest.send_replace(number);
    }

    /// Counts a line that was not logged because there are too many like it.
    pub fn leave_out(&self) {
        self.0.left_out.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of lines that were not logged.
    pub(crate) fn left_out(&self) -> u64 {
        self.0.left_out.load(Ordering::Relaxed)
    }

    /// Returns the number of lines that were logged, by level.
    pub fn counted(&self) -> impl Iterator<Item = (&'static str, u64)> + '_ {
        let counts = self
            .0
            .counted
            .iter()
            .map(|counter| counter.load(Ordering::Relaxed));
        Severity::ALL.into_iter().map(Severity::as_str).zip(counts)
    }

    /// Returns at most `limit` of the kept lines after a number.
    pub fn after(&self, number: u64, limit: usize) -> Vec<Arc<LogRecord>> {
        let kept = self.0.kept.lock();
        let first = kept.lines.partition_point(|line| line.number <= number);
        kept.lines.iter().skip(first).take(limit).cloned().collect()
    }

    /// Returns all kept lines, the oldest first.
    pub fn kept(&self) -> Vec<Arc<LogRecord>> {
        self.after(0, usize::MAX)
    }

    /// Watches the number of the latest line.
    pub fn newest(&self) -> watch::Receiver<u64> {
        self.0.newest.subscribe()
    }

    /// Returns the current level.
    pub fn level(&self) -> Level {
        match &*self.0.control.lock() {
            Some(control) => control.level(),
            None => Level {
                directives: String::new(),
                configured: String::new(),
                until: None,
            },
        }
    }

    /// Changes the level, for some time or until the next restart or reload. Must be called on a
    /// runtime, which ends a temporary level.
    ///
    /// # Errors
    /// Nothing has changed.
    pub fn set(&self, directives: &str, time: Option<Duration>) -> Result<Level, LevelError> {
        if directives.len() > DIRECTIVES_BYTES_MAX {
            return Err(LevelError::TooLong);
        }
        if time.is_some_and(|time| time > TEMPORARY_MAX) {
            return Err(LevelError::TooLasting);
        }
        let mut control = self.0.control.lock();
        let control = control.as_mut().ok_or(LevelError::Fixed)?;
        control.change(&control.configured.clone(), Some(directives))?;
        let until = time.map(|time| SystemTime::now() + time);
        control.set = Some((directives.to_owned(), until));
        if let Some(time) = time {
            let logs = self.clone();
            let change = control.changes;
            tokio::spawn(async move {
                tokio::time::sleep(time).await;
                logs.end(change);
            });
        }
        Ok(control.level())
    }

    /// Returns to the configured level.
    ///
    /// # Errors
    /// Nothing has changed.
    pub fn reset(&self) -> Result<Level, LevelError> {
        let mut control = self.0.control.lock();
        let control = control.as_mut().ok_or(LevelError::Fixed)?;
        control.configure(&control.configured.clone())
    }

    /// Sets a new configured level, which takes effect immediately.
    ///
    /// # Errors
    /// Nothing has changed.
    pub fn configure(&self, configured: &str) -> Result<Level, LevelError> {
        self.0
            .control
            .lock()
            .as_mut()
            .ok_or(LevelError::Fixed)?
            .configure(configured)
    }

    /// Ends a temporary level, unless it was changed meanwhile.
    fn end(&self, change: u64) {
        let ended = {
            let mut control = self.0.control.lock();
            let current = control.as_mut().filter(|control| control.changes == change);
            current.map(|control| control.configure(&control.configured.clone()))
        };
        // Logged without the lock, because logging may ask for the level.
        if let Some(Ok(level)) = ended {
            tracing::info!(
                level = level.directives,
                "the temporary log level has expired"
            );
        }
    }
}

impl Control {
    fn change(&mut self, configured: &str, set: Option<&str>) -> Result<(), LevelError> {
        (self.apply)(configured, set).map_err(|why| LevelError::Directives {
            directives: set.unwrap_or(configured).to_owned(),
            why,
        })?;
        self.changes += 1;
        Ok(())
    }

    fn configure(&mut self, configured: &str) -> Result<Level, LevelError> {
        self.change(configured, None)?;
        self.configured = configured.to_owned();
        self.set = None;
        Ok(self.level())
    }

    fn level(&self) -> Level {
        let set = self.set.as_ref();
        Level {
            directives: set
                .map_or(&self.configured, |(directives, _)| directives)
                .clone(),
            configured: self.configured.clone(),
            until: set.and_then(|(_, until)| *until),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(message: &str) -> LogRecord {
        LogRecord {
            number: 0,
            at: SystemTime::UNIX_EPOCH,
            severity: Severity::Info,
            target: "annals".to_owned(),
            message: message.to_owned(),
            fields: Vec::new(),
        }
    }

    fn messages(lines: &[Arc<LogRecord>]) -> Vec<&str> {
        lines.iter().map(|line| line.message.as_str()).collect()
    }

    #[test]
    fn the_last_lines_are_kept_and_numbered() {
        let logs = Logs::default();
        for number in 1..=LINES_MAX + 2 {
            logs.record(line(&number.to_string()));
        }
        let kept = logs.after(0, usize::MAX);
        assert_eq!(
            (kept.len(), kept[0].number, kept[0].message.as_str()),
            (LINES_MAX, 3, "3")
        );
        assert_eq!(
            messages(&logs.after(LINES_MAX as u64, 1)),
            [(LINES_MAX + 1).to_string()]
        );
        assert_eq!(*logs.newest().borrow(), LINES_MAX as u64 + 2);
        assert_eq!(
            logs.counted().find(|(level, _)| *level == "info"),
            Some(("info", LINES_MAX as u64 + 2))
        );
    }

    #[test]
    fn bytes_are_bounded_too() {
        let logs = Logs::default();
        let long = "ä".repeat(LINE_BYTES_MAX);
        for _ in 0..2 * BYTES_MAX / LINE_BYTES_MAX {
            logs.record(line(&long));
        }
        let kept = logs.after(0, usize::MAX);
        assert!(kept.iter().all(|line| line.bytes() <= LINE_BYTES_MAX));
        let bytes: usize = kept.iter().map(|line| line.bytes()).sum();
        assert!(
            (BYTES_MAX - LINE_BYTES_MAX..=BYTES_MAX).contains(&bytes),
            "{bytes}"
        );
    }

    fn controlled() -> (Logs, Arc<Mutex<Vec<String>>>) {
        let logs = Logs::default();
        let applied = Arc::new(Mutex::new(Vec::new()));
        let told = applied.clone();
        logs.control("info", move |configured, set| {
            if set == Some("nonsense") {
                return Err("it is nonsense".to_owned());
            }
            told.lock()
                .push(format!("{configured} {}", set.unwrap_or("-")));
            Ok(())
        });
        (logs, applied)
    }

    #[tokio::test(start_paused = true)]
    async fn a_temporary_level_expires_without_reverting_a_later_one() {
        let (logs, applied) = controlled();
        logs.set("raft=debug", Some(Duration::from_secs(60)))
            .expect("sound");
        assert!(logs.level().until.is_some());
        tokio::time::sleep(Duration::from_secs(61)).await;
        assert_eq!(
            logs.level(),
            Level {
                directives: "info".into(),
                configured: "info".into(),
                until: None
            }
        );

        logs.set("raft=debug", Some(Duration::from_secs(60)))
            .expect("sound");
        logs.set("trace", None).expect("sound");
        tokio::time::sleep(Duration::from_secs(61)).await;
        assert_eq!(logs.level().directives, "trace");
        let expected = ["info raft=debug", "info -", "info raft=debug", "info trace"];
        assert_eq!(*applied.lock(), expected);
    }

    #[tokio::test]
    async fn an_invalid_level_changes_nothing() {
        let (logs, applied) = controlled();
        assert!(matches!(
            logs.set("nonsense", None),
            Err(LevelError::Directives { .. })
        ));
        assert_eq!(
            logs.set(&"x".repeat(DIRECTIVES_BYTES_MAX + 1), None),
            Err(LevelError::TooLong)
        );
        assert_eq!(
            logs.set("debug", Some(TEMPORARY_MAX * 2)),
            Err(LevelError::TooLasting)
        );
        assert_eq!(Logs::default().set("debug", None), Err(LevelError::Fixed));
        assert_eq!(logs.level().directives, "info");
        assert!(applied.lock().is_empty());
    }

    #[tokio::test]
    async fn a_reload_replaces_the_level_set_at_run_time() {
        let (logs, _) = controlled();
        logs.set("debug", None).expect("sound");
        let level = logs.configure("warn").expect("sound");
        assert_eq!(
            level,
            Level {
                directives: "warn".into(),
                configured: "warn".into(),
                until: None
            }
        );
    }
}
