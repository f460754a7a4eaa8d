//! Logs of a node: on standard error, and the last lines in memory ([`Logs`]), where remote clients
//! can read them. The log level can be changed while the node runs.
//!
//! Filtering, escaping and rate limiting are in [`annals_program::logging`].

use std::fmt;
use std::time::SystemTime;

use annals_program::logging::{self, Format, Throttle, filters};
use annals_server::config::LogFormat;
use annals_server::logs::{LogRecord, Severity};
use annals_server::{Config, Logs, telemetry};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};
use tracing_subscriber::reload;

use crate::failure::Failure;

/// Checks the option `log`.
pub(crate) fn check(directives: &str) -> Result<(), Failure> {
    match filters::<tracing_subscriber::Registry>(directives, None) {
        Ok(_) => Ok(()),
        Err(why) => Err(invalid(directives, &why)),
    }
}

fn invalid(directives: &str, why: &str) -> Failure {
    Failure::usage(format!("invalid value \"{directives}\" for `log`: {why}"))
}

/// Sends logs to standard error from now on.
pub(crate) fn start(config: &Config) -> Result<Logs, Failure> {
    let wanted = filters(&config.log, None).map_err(|why| invalid(&config.log, &why))?;
    let (wanted, handle) = reload::Layer::new(wanted);
    let logs = Logs::default();
    logs.control(&config.log, move |configured, set| {
        handle
            .reload(filters(configured, set)?)
            .map_err(|error| error.to_string())
    });
    let counter = logs.clone();
    let throttle = Throttle::new(config.log_lines_per_second_max, move || counter.leave_out());
    // Filter globally. A per-layer filter could not reject a line that is being written.
    let registry = tracing_subscriber::registry()
        .with(wanted)
        .with(Stopping(logs.clone()))
        .with(throttle)
        .with(Keeper(logs.clone()));
    let format = match config.log_format {
        LogFormat::Text => Format::Text,
        LogFormat::Json => Format::Json,
    };
    logging::install(registry, format);
    Ok(logs)
}

/// Keeps each log line for remote readers.
struct Keeper(Logs);

impl<S: Subscriber> Layer<S> for Keeper {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        let mut text = EventText::default();
        event.record(&mut text);
        text.fields
            .extend(telemetry::trace_id().map(|id| ("trace_id".to_owned(), id)));
        self.0.record(LogRecord {
            number: 0,
            at: SystemTime::now(),
            severity: severity(*metadata.level()),
            target: metadata.target().to_owned(),
            message: text.message,
            fields: text.fields,
        });
    }
}

fn severity(level: Level) -> Severity {
    match level {
        Level::ERROR => Severity::Error,
        Level::WARN => Severity::Warn,
        Level::INFO => Severity::Info,
        Level::DEBUG => Severity::Debug,
        Level::TRACE => Severity::Trace,
    }
}

/// The message and the fields of an event.
#[derive(Default)]
struct EventText {
    message: String,
    fields: Vec<(String, String)>,
}

impl EventText {
    fn note(&mut self, field: &Field, value: String) {
        match field.name() {
            "message" => self.message = value,
            name => self.fields.push((name.to_owned(), value)),
        }
    }
}

impl Visit for EventText {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.note(field, value.to_owned());
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.note(field, format!("{value:?}"));
    }
}

/// Drops openraft's log lines during shutdown. Requests in progress fail at that point, which would
/// trigger the alert for logged errors.
struct Stopping(Logs);

impl<S: Subscriber> Layer<S> for Stopping {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        !(self.0.is_stopping() && event.metadata().target().starts_with("openraft"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lines that a subscriber with these filters logs. `work` may change the filters.
    fn kept(configured: &str, work: impl FnOnce(&Logs)) -> Vec<String> {
        let (wanted, handle) = reload::Layer::new(filters(configured, None).expect("sound"));
        let logs = Logs::default();
        logs.control(configured, move |configured, set| {
            handle
                .reload(filters(configured, set)?)
                .map_err(|error| error.to_string())
        });
        let subscriber = tracing_subscriber::registry()
            .with(wanted)
            .with(Keeper(logs.clone()));
        tracing::subscriber::with_default(subscriber, || work(&logs));
        logs.kept()
            .iter()
            .map(|line| format!("{} {} {:?}", line.target, line.message, line.fields))
            .collect()
    }

    #[test]
    fn the_level_changes_for_what_was_named_and_comes_back() {
        let say = || {
            tracing::debug!(target: "annals_raft::node", term = 7, name = "a", "raft");
            tracing::debug!(target: "annals_store", "store");
        };
        let lines = kept("info", |logs| {
            say();
            logs.set("raft=debug", None).expect("sound");
            say();
            logs.reset().expect("sound");
            say();
        });
        assert_eq!(
            lines,
            [r#"annals_raft::node raft [("term", "7"), ("name", "a")]"#]
        );
    }

    #[test]
    fn what_carries_requests_stays_silent_whatever_is_set() {
        let lines = kept("info", |logs| {
            for wanted in ["trace", "h2=trace", "info,h2=debug,rustls=trace"] {
                logs.set(wanted, None).expect("sound");
                tracing::debug!(target: "h2::codec", "a header with a password");
                tracing::trace!(target: "rustls", "a message with a key");
            }
            tracing::info!(target: "h2", "a line for everybody");
        });
        assert_eq!(lines, ["h2 a line for everybody []"]);
    }

    #[test]
    fn a_mistake_in_the_option_does_not_silence_the_node() {
        assert!(check("degub").is_err());
        assert!(check("rfat=debug").is_err());
        for configured in ["raft=debug", ""] {
            let lines = kept(configured, |_| tracing::info!(target: "annals", "ready"));
            assert_eq!(lines, ["annals ready []"], "{configured}");
        }
    }
}
