//! The variables of `SET` and `SHOW`.
//!
//! A value that would change PostgreSQL's answers is either implemented or rejected. A variable is
//! accepted and ignored only if it affects nothing but PostgreSQL's performance or writes.

use std::sync::Arc;
use std::time::Duration;

use super::command::Isolation;
use super::transaction::{DEFAULT_ISOLATION, ISOLATION};
use crate::engine::catalog;
use crate::engine::{Error, Settings, Zone};
use crate::options::SessionLimits;

const STATEMENT_TIMEOUT: &str = "statement_timeout";
const IDLE_IN_TRANSACTION_TIMEOUT: &str = "idle_in_transaction_session_timeout";
const IDLE_TIMEOUT: &str = "idle_session_timeout";

/// The units of a timeout in milliseconds, largest first.
const TIME_UNITS: [(&str, u64); 5] = [
    ("d", 86_400_000),
    ("h", 3_600_000),
    ("min", 60_000),
    ("s", 1000),
    ("ms", 1),
];

/// The values that a variable accepts.
#[derive(Clone, Copy)]
enum Rule {
    Constant,
    Any,
    /// One of these, in any case.
    OneOf(&'static [&'static str]),
    /// One of these, all of which leave the variable at its default.
    SameAs(&'static [&'static str]),
    Isolation,
    TimeZone,
    SearchPath,
    /// At most the server's limit. Zero, and any greater value, mean that limit.
    Timeout(fn(&SessionLimits) -> Duration),
}

const TRUE: &[&str] = &["on", "true", "yes", "1"];
const BOOLEAN: &[&str] = &["on", "true", "yes", "1", "off", "false", "no", "0"];

/// The name, the default and the rule of each variable. The engine has those named `annals.*`.
const VARIABLES: &[(&str, &str, Rule)] = &[
    ("application_name", "", Rule::Any),
    ("bytea_output", "hex", Rule::SameAs(&["hex"])),
    (
        "client_encoding",
        "UTF8",
        Rule::SameAs(&["utf8", "utf-8", "'utf-8'", "unicode", "sql_ascii"]),
    ),
    (
        "client_min_messages",
        "notice",
        Rule::OneOf(&["debug", "log", "info", "notice", "warning", "error"]),
    ),
    (
        "DateStyle",
        "ISO, MDY",
        Rule::SameAs(&["iso", "iso, mdy", "iso,mdy"]),
    ),
    ("default_table_access_method", "heap", Rule::Constant),
    (DEFAULT_ISOLATION, "read committed", Rule::Isolation),
    ("default_transaction_read_only", "on", Rule::SameAs(BOOLEAN)),
    ("extra_float_digits", "1", Rule::OneOf(&["1", "2", "3"])),
    (
        IDLE_IN_TRANSACTION_TIMEOUT,
        "0",
        Rule::Timeout(|limits| limits.idle_in_transaction_timeout),
    ),
    (
        IDLE_TIMEOUT,
        "0",
        Rule::Timeout(|limits| limits.idle_timeout),
    ),
    ("in_hot_standby", "off", Rule::Constant),
    ("integer_datetimes", "on", Rule::Constant),
    ("IntervalStyle", "postgres", Rule::SameAs(&["postgres"])),
    ("is_superuser", "off", Rule::Constant),
    ("jit", "off", Rule::SameAs(BOOLEAN)),
    ("lc_collate", "C", Rule::Constant),
    ("lc_ctype", "C", Rule::Constant),
    ("lock_timeout", "0", Rule::Any),
    ("max_identifier_length", "63", Rule::Constant),
    ("max_index_keys", "32", Rule::Constant),
    ("role", "none", Rule::SameAs(&["none"])),
    ("search_path", "\"$user\", public", Rule::SearchPath),
    ("server_encoding", "UTF8", Rule::Constant),
    ("server_version", "15.0", Rule::Constant),
    ("server_version_num", "150000", Rule::Constant),
    ("session_authorization", "", Rule::Constant),
    ("standard_conforming_strings", "on", Rule::SameAs(TRUE)),
    (
        STATEMENT_TIMEOUT,
        "0",
        Rule::Timeout(|limits| limits.statement_timeout),
    ),
    ("TimeZone", "UTC", Rule::TimeZone),
    (ISOLATION, "read committed", Rule::Isolation),
    ("transaction_read_only", "on", Rule::SameAs(BOOLEAN)),
];

/// The variables whose changes PostgreSQL reports to its clients.
const REPORTED: [&str; 13] = [
    "application_name",
    "client_encoding",
    "DateStyle",
    "default_transaction_read_only",
    "in_hot_standby",
    "integer_datetimes",
    "IntervalStyle",
    "is_superuser",
    "server_encoding",
    "server_version",
    "session_authorization",
    "standard_conforming_strings",
    "TimeZone",
];

/// The current values of all variables.
#[derive(Clone)]
pub(crate) struct Variables {
    /// The values, by their names in lower case, in the form that the engine reads.
    pub(crate) settings: Settings,
    /// The values after the startup message, to which `RESET` returns.
    initial: Arc<Settings>,
    limits: SessionLimits,
}

impl Variables {
    /// Applies the parameters of a startup message to the defaults.
    pub(super) fn new(
        user: &str,
        parameters: &[(String, String)],
        limits: &SessionLimits,
    ) -> Result<Self, Error> {
        let mut variables = Variables {
            settings: Settings::default(),
            initial: Arc::default(),
            limits: limits.clone(),
        };
        variables.settings.user = user.to_owned();
        variables.settings.database = "annals".to_owned();
        for (name, default, rule) in VARIABLES {
            let value = match rule {
                Rule::Timeout(limit) => format_timeout(limit(limits)),
                _ => (*default).to_owned(),
            };
            variables.store(name, value);
        }
        variables.store("session_authorization", user.to_owned());
        variables.store("pg_backend_pid", std::process::id().to_string());
        variables.store(
            "version",
            format!("PostgreSQL 15.0 (annals-sql {})", env!("CARGO_PKG_VERSION")),
        );

        for (name, value) in parameters {
            if name != "options" {
                variables.set(name, Some(value))?;
                continue;
            }
            for (name, value) in parse_options(value)? {
                variables.set(&name, Some(&value))?;
            }
        }
        variables.initial = Arc::new(variables.settings.clone());
        Ok(variables)
    }

    /// Returns a variable's name in its usual case, and its value.
    pub(crate) fn show(&self, name: &str) -> Result<(String, String), Error> {
        let lower = name.to_ascii_lowercase();
        if Settings::NAMES.contains(&lower.as_str()) {
            let value = self.settings.get(&lower).unwrap_or_default();
            return Ok((lower, value));
        }
        let (name, ..) = definition(name)?;
        Ok((name.to_owned(), self.value(&lower).to_owned()))
    }

    /// Returns the names and values of all variables.
    pub(crate) fn show_all(&self) -> Vec<(String, String)> {
        let names = Settings::NAMES
            .into_iter()
            .chain(VARIABLES.iter().map(|(name, ..)| *name));
        names.filter_map(|name| self.show(name).ok()).collect()
    }

    pub(super) fn reported(&self) -> [(&'static str, String); REPORTED.len()] {
        REPORTED.map(|name| (name, self.value(&name.to_ascii_lowercase()).to_owned()))
    }

    /// Sets a variable. `None` resets it.
    pub(crate) fn set(&mut self, name: &str, value: Option<&str>) -> Result<(), Error> {
        let lower = name.to_ascii_lowercase();
        if Settings::NAMES.contains(&lower.as_str()) {
            let initial = self.initial.get(&lower).filter(|value| !value.is_empty());
            return self.settings.set(&lower, value.or(initial.as_deref()));
        }

        let (name, default, rule) = definition(name)?;
        let initial = self.initial.clone();
        let given = value
            .or(initial.variables.get(&lower).map(String::as_str))
            .unwrap_or(default);
        let invalid = |hint: String| {
            Error::new(
                "22023",
                format!("invalid value for parameter \"{name}\": \"{given}\""),
            )
            .with_hint(hint)
        };
        let choose = |choices: &[&'static str]| {
            let choice = choices
                .iter()
                .find(|choice| choice.eq_ignore_ascii_case(given));
            choice
                .copied()
                .ok_or_else(|| invalid(format!("Supported values: {}.", choices.join("; "))))
        };
        let stored = match rule {
            // Connection pools reset `session_authorization`.
            Rule::Constant if value.is_none() => return Ok(()),
            Rule::Constant => {
                return Err(Error::new(
                    "55P02",
                    format!("parameter \"{name}\" cannot be changed"),
                ));
            }
            Rule::Any => given.to_owned(),
            Rule::OneOf(choices) => choose(choices)?.to_owned(),
            Rule::SameAs(choices) => choose(choices).map(|_| default.to_owned())?,
            Rule::Isolation => choose(&Isolation::ALL.map(Isolation::name))?.to_owned(),
            Rule::TimeZone => {
                self.settings.time_zone = Zone::parse(given)?;
                self.settings.time_zone.name()
            }
            Rule::SearchPath if is_supported_search_path(given) => given.to_owned(),
            Rule::SearchPath => {
                return Err(invalid(
                    "Write projections.NAME and information_schema.NAME instead.".to_owned(),
                ));
            }
            Rule::Timeout(limit) => match parse_timeout(given) {
                Some(Duration::ZERO) => format_timeout(limit(&self.limits)),
                Some(timeout) => format_timeout(timeout.min(limit(&self.limits))),
                None => {
                    return Err(invalid(
                        "Use a whole number with the unit ms, s, min, h or d.".to_owned(),
                    ));
                }
            },
        };
        self.store(name, stored);
        Ok(())
    }

    /// Resets all variables but the isolation level of the transaction in progress.
    pub(super) fn reset_all(&mut self) {
        let isolation = self.value(ISOLATION).to_owned();
        self.settings = Settings::clone(&self.initial);
        self.store(ISOLATION, isolation);
    }

    pub(super) fn has_default_isolation(&self) -> bool {
        self.value(ISOLATION) == self.value(DEFAULT_ISOLATION)
    }

    pub(super) fn use_default_isolation(&mut self) {
        self.store(ISOLATION, self.value(DEFAULT_ISOLATION).to_owned());
    }

    pub(super) fn is_repeatable_read(&self) -> bool {
        [Isolation::RepeatableRead, Isolation::Serializable]
            .map(Isolation::name)
            .contains(&self.value(ISOLATION))
    }

    pub(super) fn wants_warnings(&self) -> bool {
        self.value("client_min_messages") != "error"
    }

    pub(super) fn statement_timeout(&self) -> Duration {
        self.timeout(STATEMENT_TIMEOUT)
    }

    pub(super) fn idle_timeout(&self, in_transaction: bool) -> Duration {
        self.timeout(if in_transaction {
            IDLE_IN_TRANSACTION_TIMEOUT
        } else {
            IDLE_TIMEOUT
        })
    }

    fn timeout(&self, name: &str) -> Duration {
        parse_timeout(self.value(name)).expect("checked when it was set")
    }

    fn value(&self, lower_name: &str) -> &str {
        &self.settings.variables[lower_name]
    }

    fn store(&mut self, name: &str, value: String) {
        self.settings
            .variables
            .insert(name.to_ascii_lowercase(), value);
    }
}

fn definition(name: &str) -> Result<(&'static str, &'static str, Rule), Error> {
    let found = VARIABLES
        .iter()
        .find(|(candidate, ..)| candidate.eq_ignore_ascii_case(name));
    found.copied().ok_or_else(|| {
        Error::new(
            "42704",
            format!("unrecognized configuration parameter \"{name}\""),
        )
    })
}

/// Unqualified names are always looked up in `pg_catalog` and `public`. So a path is rejected if
/// PostgreSQL would look in another existing schema first.
fn is_supported_search_path(path: &str) -> bool {
    let schemas = path
        .split(',')
        .filter_map(|schema| catalog::parse_identifiers(schema)?.pop());
    let mut before_public = schemas.take_while(|schema| schema != "public");
    !before_public.any(|schema| schema == "projections" || schema == "information_schema")
}

fn parse_timeout(text: &str) -> Option<Duration> {
    let number = text.trim_end_matches(char::is_alphabetic);
    let unit_millis = match &text[number.len()..] {
        "" => 1,
        unit => TIME_UNITS.iter().find(|(name, _)| *name == unit)?.1,
    };
    let count = number.trim().parse::<u64>().ok()?;
    count.checked_mul(unit_millis).map(Duration::from_millis)
}

fn format_timeout(timeout: Duration) -> String {
    let millis = timeout.as_millis() as u64;
    let fits = |(_, unit_millis): &(&str, u64)| millis.is_multiple_of(*unit_millis);
    let (unit, unit_millis) = TIME_UNITS
        .into_iter()
        .find(fits)
        .expect("the last unit is 1");
    format!("{}{unit}", millis / unit_millis)
}

/// Parses the startup parameter `options`: `-c name=value` or `--name=value`, separated by spaces.
/// A backslash escapes the next character.
fn parse_options(text: &str) -> Result<Vec<(String, String)>, Error> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => word.extend(characters.next()),
            _ if character.is_ascii_whitespace() => words.push(std::mem::take(&mut word)),
            _ => word.push(character),
        }
    }
    words.push(word);

    let mut options = Vec::new();
    let mut words = words
        .iter()
        .map(String::as_str)
        .filter(|word| !word.is_empty());
    while let Some(word) = words.next() {
        let assignment = match word {
            "-c" => words.next(),
            _ => word.strip_prefix("-c").or(word.strip_prefix("--")),
        };
        let Some((name, value)) = assignment.and_then(|assignment| assignment.split_once('='))
        else {
            return Err(Error::new(
                "42601",
                format!("invalid option \"{word}\": use -c name=value"),
            ));
        };
        options.push((name.replace('-', "_"), value.to_owned()));
    }
    Ok(options)
}

#[cfg(test)]
mod tests;
