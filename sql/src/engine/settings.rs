//! The settings of a session that affect the results of statements.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use annals_client::{Place, when};

use super::error::{Error, Result, code, excerpt};
use super::types::{Zone, cast, datetime};

/// Which appends a statement must see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Consistency {
    /// All that were acknowledged before it started.
    #[default]
    Linearizable,
    /// Those that the connected node has applied.
    Local,
}

/// Parses a point in time as every entry point does. Drivers send a `timestamptz` in the formats of
/// PostgreSQL, so those are accepted too.
pub(crate) fn parse_point_in_time(text: &str) -> Result<Place> {
    when::until(text)
        .ok()
        .or_else(|| datetime::parse_with_zone(text).map(end_of_microsecond))
        .ok_or_else(|| invalid_point_in_time(text))
}

pub(crate) fn invalid_point_in_time(text: &str) -> Error {
    let message = format!("invalid point in time: \"{}\"", excerpt(text));
    Error::new(code::INVALID_PARAMETER, message).with_hint(
        "Use a log position, a timestamp with a time zone such as 2026-01-31T10:15:00Z, a day or \
         month in UTC such as '2026-01-31', or an age such as '2h'.",
    )
}

/// Returns the place after the last of the ten ticks of a microsecond since 1970.
pub(crate) fn end_of_microsecond(micros: i64) -> Place {
    match u64::try_from(micros) {
        Ok(micros) => {
            Place::Time(UNIX_EPOCH + Duration::from_micros(micros) + Duration::from_nanos(900))
        }
        Err(_) => Place::Position(0),
    }
}

/// The settings of a session.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) time_zone: Zone,
    /// The result of `current_user`.
    pub(crate) user: String,
    /// The result of `current_database()`.
    pub(crate) database: String,
    /// The results of `current_setting()` by lower-case name, and those of `version()` and
    /// `pg_backend_pid()`.
    pub(crate) variables: BTreeMap<String, String>,
    pub(crate) consistency: Consistency,
    pub(crate) min_position: Option<u64>,
    /// The point in time of tables without `AS OF`, and the text that it was set with.
    pub(crate) as_of: Option<(Place, String)>,
    /// False if nodes must evaluate no conditions, orders and limits.
    pub(crate) pushdown: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            time_zone: Zone::default(),
            user: String::new(),
            database: "annals".to_owned(),
            variables: BTreeMap::new(),
            consistency: Consistency::default(),
            min_position: None,
            as_of: None,
            pushdown: true,
        }
    }
}

impl Settings {
    /// The names that [`Settings::set`] and [`Settings::get`] know.
    pub(crate) const NAMES: [&str; 4] = [
        "annals.consistency",
        "annals.min_position",
        "annals.as_of",
        "annals.pushdown",
    ];

    /// Changes a setting. `None` and the empty string restore its default.
    pub(crate) fn set(&mut self, name: &str, value: Option<&str>) -> Result<()> {
        let value = value.map(str::trim).unwrap_or_default();
        let invalid = |expected: &str| {
            let message = format!(
                "invalid value for parameter \"{name}\": \"{}\"",
                excerpt(value)
            );
            Error::new(code::INVALID_PARAMETER, message).with_hint(format!("Use {expected}."))
        };
        match (
            name.to_ascii_lowercase().as_str(),
            value.to_ascii_lowercase().as_str(),
        ) {
            ("annals.consistency", "" | "linearizable") => {
                self.consistency = Consistency::Linearizable
            }
            ("annals.consistency", "local") => self.consistency = Consistency::Local,
            ("annals.consistency", _) => return Err(invalid("linearizable or local")),
            ("annals.min_position", "") => self.min_position = None,
            ("annals.min_position", _) => {
                let position = value.parse().map_err(|_| invalid("a log position"))?;
                self.min_position = Some(position);
            }
            ("annals.as_of", "") => self.as_of = None,
            ("annals.as_of", _) => {
                self.as_of = Some((parse_point_in_time(value)?, value.to_owned()))
            }
            ("annals.pushdown", "") => self.pushdown = true,
            ("annals.pushdown", _) => {
                self.pushdown = cast::parse_bool(value).ok_or_else(|| invalid("on or off"))?;
            }
            _ => return Err(Settings::unknown(name)),
        }
        Ok(())
    }

    /// Returns the value of one of [`Settings::NAMES`], as `SHOW` prints it.
    pub(crate) fn get(&self, name: &str) -> Option<String> {
        let value = match name.to_ascii_lowercase().as_str() {
            "annals.consistency" => match self.consistency {
                Consistency::Linearizable => "linearizable".to_owned(),
                Consistency::Local => "local".to_owned(),
            },
            "annals.min_position" => self
                .min_position
                .map(|position| position.to_string())
                .unwrap_or_default(),
            "annals.as_of" => self
                .as_of
                .as_ref()
                .map(|(_, text)| text.clone())
                .unwrap_or_default(),
            "annals.pushdown" => if self.pushdown { "on" } else { "off" }.to_owned(),
            _ => return None,
        };
        Some(value)
    }

    /// Returns the value of any setting.
    pub(crate) fn lookup(&self, name: &str) -> Option<String> {
        self.get(name)
            .or_else(|| self.variables.get(&name.to_ascii_lowercase()).cloned())
    }

    pub(crate) fn unknown(name: &str) -> Error {
        let message = format!("unrecognized configuration parameter \"{}\"", excerpt(name));
        Error::new(code::UNDEFINED_OBJECT, message)
    }
}
