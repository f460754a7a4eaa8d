//! Logging to standard error.
//!
//! Three rules hold regardless of the configuration:
//!
//! - **No secrets.** Below `info`, transport libraries log the contents of requests: HTTP/2 frames,
//!   headers and TLS messages, including passwords and tokens. Those lines are always dropped
//!   (`TRANSPORT_CRATES`) and cannot be enabled, because more people can read a log than a password
//!   file. To debug a protocol, capture the network traffic instead.
//! - **No forged lines.** Names and header values come from clients. Line breaks and other unsafe characters in
//!   them are escaped, whichever way a log statement formats them.
//! - **No flood.** Each log statement is rate-limited (`log_lines_per_second_max`), and further
//!   lines are only counted, so that a client cannot fill the disk by provoking them.

use std::collections::HashMap;
use std::fmt;
use std::io::IsTerminal as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::time::{Duration, Instant};

use annals_client::printable;
use tracing::callsite::Identifier;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::registry::LookupSpan;
use tracing_subscriber::util::SubscriberInitExt as _;

/// Transport libraries, which log the contents of requests below `info`.
const TRANSPORT_CRATES: [&str; 12] = [
    "axum",
    "h2",
    "hyper",
    "hyper_util",
    "mio",
    "reqwest",
    "rustls",
    "tokio_rustls",
    "tonic",
    "tower",
    "tower_http",
    "want",
];

/// Our crates that log, without the prefix `annals_`, which a directive may omit.
const OWN_CRATES: &[&str] = &[
    "access",
    "archive",
    "connect",
    "erasure",
    "groups",
    "identity",
    "log",
    "program",
    "projections",
    "raft",
    "server",
    "server_admin",
    "server_common",
    "server_config",
    "server_monitoring",
    "server_projections",
    "server_streams",
    "server_transport",
    "sql",
    "store",
];

/// The libraries that log, besides the [`TRANSPORT_CRATES`]. Each also stands for its crates `NAME_*`.
const LIBRARIES: &[&str] = &[
    "amq_protocol",
    "async_nats",
    "datafusion",
    "deadpool",
    "hickory",
    "jaq",
    "jiff",
    "krafka",
    "lapin",
    "object_store",
    "openraft",
    "opentelemetry",
    "sqlparser",
    "tokio_postgres",
];

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Makes `subscriber` the subscriber of this process, and writes the lines that it lets through to
/// standard error. From now on a panic is logged and aborts the process.
///
/// # Panics
/// The process already has a subscriber.
pub fn install<S>(subscriber: S, format: Format)
where
    S: Subscriber + for<'span> LookupSpan<'span> + Send + Sync + 'static,
{
    let lines = tracing_subscriber::fmt::layer().with_ansi(std::io::stderr().is_terminal());
    match format {
        Format::Text => {
            let text = lines
                .with_writer(std::io::stderr)
                .with_target(false)
                .fmt_fields(EscapedFields);
            subscriber.with(text).init();
        }
        Format::Json => {
            let json = lines.with_writer(|| EscapedJson).json().flatten_event(true);
            subscriber.with(json).init();
        }
    }

    // Panics go to the log, where people look first.
    std::panic::set_hook(Box::new(|panic| {
        let location = panic
            .location()
            .map(ToString::to_string)
            .unwrap_or_default();
        let message = panic.payload_as_str().unwrap_or("no message");
        let backtrace = std::backtrace::Backtrace::capture();
        tracing::error!(%location, %backtrace, "panic: {}", message);
        std::process::abort();
    }));
}

/// Formats the message and the fields of a line of text, and escapes the result.
struct EscapedFields;

impl<'writer> FormatFields<'writer> for EscapedFields {
    fn format_fields<R: RecordFields>(
        &self,
        mut writer: Writer<'writer>,
        fields: R,
    ) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        writer.write_str(&printable::line(&text))
    }
}

/// Writes lines of JSON to standard error, and escapes the unsafe characters that JSON allows in strings.
struct EscapedJson;

impl std::io::Write for EscapedJson {
    fn write(&mut self, line: &[u8]) -> std::io::Result<usize> {
        // The library passes one whole line to each call.
        std::io::stderr().write_all(printable::json(&String::from_utf8_lossy(line)).as_bytes())?;
        Ok(line.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        std::io::stderr().flush()
    }
}

/// Builds the filter for log lines: the configured directives, then those set at run time, which
/// override them. Without a configured level for all targets, that level is `info`. Lines that could
/// contain secrets never pass.
///
/// # Errors
/// A directive is invalid.
pub fn filters<S: Subscriber>(
    configured: &str,
    overrides: Option<&str>,
) -> Result<impl Layer<S> + use<S>, String> {
    for directives in [Some(configured), overrides].into_iter().flatten() {
        check_levels(directives)?;
        check_targets(directives)?;
    }
    // Otherwise a directive for one target would silence all others.
    let default = match bare_words(configured).next() {
        Some(_) => None,
        None => Some("info"),
    };
    let directives = [default, Some(configured), overrides]
        .into_iter()
        .flatten()
        .map(expand)
        .collect::<Vec<_>>()
        .join(",");
    // The consensus library logs every step, and every request to a peer that is down. Our own
    // lines report what an operator needs, so it is silenced unless a directive names it.
    let quiet = if directives.contains("openraft") {
        ""
    } else {
        ",openraft=error"
    };
    let requested =
        EnvFilter::try_new(format!("{directives}{quiet}")).map_err(|error| error.to_string())?;
    let level = requested.max_level_hint().unwrap_or(LevelFilter::TRACE);
    let transports = TRANSPORT_CRATES.map(|target| (target, level.min(LevelFilter::INFO)));
    let without_secrets = Targets::new().with_default(level).with_targets(transports);
    Ok(requested.and_then(without_secrets))
}

/// Returns the directives that consist of a single word.
fn bare_words(directives: &str) -> impl Iterator<Item = &str> {
    directives
        .split(',')
        .map(str::trim)
        .filter(|directive| !directive.is_empty() && !directive.contains(['=', '[']))
}

/// Rejects a bare word that is not a log level. It would be interpreted as a module name, and
/// enable all levels for that module.
fn check_levels(directives: &str) -> Result<(), String> {
    for directive in bare_words(directives) {
        if directive.parse::<LevelFilter>().is_err() {
            return Err(format!(
                "\"{directive}\" is not a valid log level: use error, warn, info, debug, trace, off or TARGET=LEVEL"
            ));
        }
    }
    Ok(())
}

/// Accepts only crates that log as targets. A misspelt name of a module or a span could not be
/// detected, and its directive would change nothing.
fn check_targets(directives: &str) -> Result<(), String> {
    for directive in directives.split(',') {
        let name = match directive.trim().split_once('=') {
            Some((name, _)) => name,
            None if directive.contains('[') => directive,
            None => continue,
        };
        if name.contains([':', '[']) {
            return Err(format!(
                "\"{name}\" is not a log target: name only a crate, as in raft=debug"
            ));
        }
        let short_name = name.strip_prefix("annals_").unwrap_or(name);
        let is_own = matches!(name, "" | "annals") || OWN_CRATES.contains(&short_name);
        let is_library = LIBRARIES
            .iter()
            .any(|&library| name == library || name.starts_with(&format!("{library}_")));
        if !is_own && !is_library && !TRANSPORT_CRATES.contains(&name) {
            return Err(format!(
                "\"{name}\" is not a log target: use one of {}, or the name of a library such as openraft",
                OWN_CRATES.join(", ")
            ));
        }
    }
    Ok(())
}

/// Expands `raft=debug` to `annals_raft=debug`.
fn expand(directives: &str) -> String {
    let expand = |directive: &str| {
        let directive = directive.trim();
        let part = directive.split('=').next().unwrap_or_default();
        let prefix = if OWN_CRATES.contains(&part) && part.len() < directive.len() {
            "annals_"
        } else {
            ""
        };
        format!("{prefix}{directive}")
    };
    directives
        .split(',')
        .map(expand)
        .collect::<Vec<_>>()
        .join(",")
}

/// Limits the number of lines per second from each log statement. Lines below `info` are not
/// limited, because they are enabled only for debugging.
pub struct Throttle {
    per_second: u64,
    started: Instant,
    /// For each log statement, the second of its latest line and the number of lines in that
    /// second.
    callsites: Mutex<HashMap<Identifier, (u64, u64)>>,
    dropped: Arc<AtomicU64>,
    reporter: Once,
    on_drop: Box<dyn Fn() + Send + Sync>,
}

impl Throttle {
    /// Allows `per_second` lines from each log statement; 0 means no limit. Calls `on_drop` for
    /// each dropped line. That function must not log.
    pub fn new(per_second: u64, on_drop: impl Fn() + Send + Sync + 'static) -> Self {
        let dropped = Arc::default();
        let reporter = Once::new();
        Throttle {
            per_second,
            started: Instant::now(),
            callsites: Mutex::default(),
            dropped,
            reporter,
            on_drop: Box::new(on_drop),
        }
    }

    fn passes(&self, callsite: Identifier, second: u64) -> bool {
        // The map is bounded: it has one entry per log statement.
        let mut callsites = self
            .callsites
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let (last, lines) = callsites.entry(callsite).or_insert((second, 0));
        if *last != second {
            *last = second;
            *lines = 0;
        }
        *lines += 1;
        *lines <= self.per_second
    }

    /// Starts the thread that reports the number of dropped lines, unless it is running. They
    /// cannot be reported from here, in the middle of logging another line.
    fn start_reporter(&self) {
        self.reporter.call_once(|| {
            let dropped = self.dropped.clone();
            std::thread::spawn(move || {
                loop {
                    std::thread::sleep(Duration::from_secs(1));
                    let lines = dropped.swap(0, Ordering::Relaxed);
                    if lines > 0 {
                        tracing::warn!(lines, "log lines were dropped by the rate limit");
                    }
                }
            });
        });
    }
}

impl<S: Subscriber> Layer<S> for Throttle {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if self.per_second == 0 || *metadata.level() > Level::INFO {
            return true;
        }
        let passes = self.passes(metadata.callsite(), self.started.elapsed().as_secs());
        if !passes {
            self.dropped.fetch_add(1, Ordering::Relaxed);
            (self.on_drop)();
            self.start_reporter();
        }
        passes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Clone, Default)]
    struct Written(Arc<Mutex<Vec<u8>>>);

    impl std::io::Write for Written {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0
                .lock()
                .expect("nobody panics")
                .extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn lines_of_one_kind_are_limited_and_others_are_not() {
        let written = Written::default();
        let writer = written.clone();
        let lines = tracing_subscriber::fmt::layer().with_writer(move || writer.clone());
        let subscriber = tracing_subscriber::registry()
            .with(Throttle::new(3, || ()))
            .with(lines);
        tracing::subscriber::with_default(subscriber, || {
            for _ in 0..50 {
                tracing::warn!("often");
                tracing::debug!("watched");
            }
            tracing::error!("rarely");
        });
        let text =
            String::from_utf8(written.0.lock().expect("nobody panics").clone()).expect("text");
        let count = |word: &str| text.matches(word).count();
        // Fifty lines may fall into two seconds.
        assert!((3..=6).contains(&count("often")), "{text}");
        assert_eq!((count("watched"), count("rarely")), (50, 1), "{text}");
    }

    #[test]
    fn a_value_cannot_forge_a_line_however_it_is_formatted() {
        let written = Written::default();
        let writer = written.clone();
        let lines = tracing_subscriber::fmt::layer()
            .with_writer(move || writer.clone())
            .with_ansi(false);
        let subscriber = tracing_subscriber::registry().with(lines.fmt_fields(EscapedFields));
        let hostile = "a\nERROR forged\u{1b}[2J\u{202e}";
        tracing::subscriber::with_default(
            subscriber,
            || tracing::warn!(%hostile, plain = hostile, "in {hostile}"),
        );
        let text =
            String::from_utf8(written.0.lock().expect("nobody panics").clone()).expect("text");
        assert_eq!(text.matches("forged").count(), 3, "{text}");
        assert!(!text.trim_end().contains(printable::is_unsafe), "{text:?}");
    }

    #[test]
    fn each_crate_of_a_program_that_logs_is_a_target() {
        let crates = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        for entry in std::fs::read_dir(crates).expect("the crates") {
            let directory = entry.expect("an entry").path();
            let manifest =
                std::fs::read_to_string(directory.join("Cargo.toml")).unwrap_or_default();
            let logs = manifest.lines().any(|line| line.starts_with("tracing"));
            // The toolkit is a part of applications.
            if logs && !directory.ends_with("toolkit") {
                let name = directory.file_name().expect("a name").to_string_lossy();
                assert_eq!(
                    check_targets(&format!("{}=debug", name.replace('-', "_"))),
                    Ok(())
                );
            }
        }
    }

    #[test]
    fn a_library_and_its_crates_are_targets() {
        let directives = "openraft=debug,hickory_net=debug";
        assert_eq!(check_targets(directives), Ok(()));
    }

    #[test]
    fn a_mistyped_level_or_target_is_rejected() {
        for (wrong, named) in [
            ("debgu", "debgu"),
            ("info,raft", "raft"),
            ("raft=loud", "raft=loud"),
            ("rfat=debug", "rfat"),
            ("openraftt=debug", "openraftt"),
            ("info,annals_rfat=debug", "annals_rfat"),
            ("raft::ndoe=debug", "raft::ndoe"),
            ("raft[span]=debug", "raft[span]"),
        ] {
            let Err(why) = filters::<tracing_subscriber::Registry>("info", Some(wrong)) else {
                panic!("{wrong}")
            };
            assert!(why.contains("level") || why.contains(named), "{why}");
            assert!(
                filters::<tracing_subscriber::Registry>(wrong, None).is_err(),
                "{wrong}"
            );
        }
    }
}
