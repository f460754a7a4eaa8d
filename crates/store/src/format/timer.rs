//! Parses and checks the events of timers. The check is here because their metadata is JSON or a protobuf `Struct`, and
//! this crate reads both. It is for the admission gate and for importers.

use annals_core::limits::{EVENT_TYPE_BYTES_MAX, TIMER_BYTES_MAX};
use annals_core::system_streams::metadata_keys::{DUE, IF_REVISION};
use annals_core::system_streams::names::TIMER;
use annals_core::system_streams::{ERASED_EVENT_TYPE, SCAVENGED_EVENT_TYPE};
use annals_core::timer::{CANCELLED, FIRED, SET_PREFIX, SKIPPED};
use annals_core::{Event, Properties, Revision, StreamName, Timestamp, metadata, rfc3339, timer};

use crate::format::correlation::value_in;
use crate::format::keys::TimerKey;
use crate::format::record::Record;

/// The members of `google.protobuf.Value` that matter here, by their field numbers.
const NULL_VALUE: u64 = 1;
const NUMBER_VALUE: u64 = 2;
const STRING_VALUE: u64 = 3;

/// When a timer fires, and under which condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimerSetting {
    /// The earliest time, by the clock of the log.
    pub due: Timestamp,
    /// The last revision that the target stream must have then.
    pub if_revision: Option<Revision>,
}

/// The party that has written an event of a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimerWriter {
    /// It sets and cancels timers.
    Application,
    /// The server or an import, which also record how a timer has ended.
    Server,
}

/// The reason why an event is rejected in the stream of a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidTimer {
    /// The stream has the prefix of timers, but not the rest of such a name.
    #[error(
        "the stream of a timer is named {TIMER}STREAM@NAME, where STREAM does not start with $"
    )]
    Stream,
    /// The event is too large.
    #[error(
        "the type, metadata and data of a timer must not exceed {TIMER_BYTES_MAX} bytes together"
    )]
    Size,
    /// The type neither sets nor ends a timer.
    #[error(
        "to set a timer, append an event whose type does not start with $ and has at most {} bytes; an import needs \
         the type as it is stored, after {SET_PREFIX}. To cancel it, append {CANCELLED}",
        EVENT_TYPE_BYTES_MAX - SET_PREFIX.len()
    )]
    Type,
    /// The time is missing or invalid.
    #[error(
        "the metadata of a timer must be JSON with a time that has a zone, such as \
         {{\"{DUE}\": \"2027-01-08T10:00:00Z\"}}"
    )]
    Due,
    /// The condition is invalid.
    #[error("{IF_REVISION} must be a revision: a whole number from 0 on")]
    IfRevision,
}

/// Checks an event as it would be stored, if its stream has the prefix of timers. A tombstone needs no check.
///
/// # Errors
/// [`InvalidTimer`].
pub fn check_timer(
    stream: &StreamName,
    event: &Event,
    writer: TimerWriter,
) -> Result<(), InvalidTimer> {
    if !stream.as_str().starts_with(TIMER) {
        return Ok(());
    }
    if stream.timer_of().is_none() {
        return Err(InvalidTimer::Stream);
    }
    if event.size() > TIMER_BYTES_MAX {
        return Err(InvalidTimer::Size);
    }
    match event.event_type().as_str() {
        CANCELLED => Ok(()),
        // An import has stubs in place of the events that its source lacks.
        FIRED | SKIPPED | SCAVENGED_EVENT_TYPE | ERASED_EVENT_TYPE
            if writer == TimerWriter::Server =>
        {
            Ok(())
        }
        stored_type if timer::type_to_fire(stored_type).is_some() => {
            TimerSetting::parse(event.metadata(), event.properties())?;
            Ok(())
        }
        _ => Err(InvalidTimer::Type),
    }
}

impl TimerSetting {
    /// Parses the metadata of an event that sets a timer.
    ///
    /// # Errors
    /// [`InvalidTimer`].
    pub fn parse(metadata: &[u8], properties: Properties) -> Result<TimerSetting, InvalidTimer> {
        let due = text_of(metadata, properties, DUE).ok_or(InvalidTimer::Due)?;
        let ticks = rfc3339::parse_ticks(&due).ok_or(InvalidTimer::Due)?;

        let mut if_revision = None;
        if let Some(text) = text_of(metadata, properties, IF_REVISION) {
            let revision = text.parse().ok().and_then(Revision::new);
            if_revision = Some(revision.ok_or(InvalidTimer::IfRevision)?);
        }
        Ok(TimerSetting {
            due: Timestamp::from_ticks(ticks.max(0).unsigned_abs()),
            if_revision,
        })
    }

    /// Returns the setting of a record that sets a timer. A stub has none.
    pub fn of(record: &Record) -> Option<TimerSetting> {
        timer::split(record.stream())?;
        timer::type_to_fire(record.event_type())?;
        if record.is_reclaimed() {
            return None;
        }
        TimerSetting::parse(record.metadata_slice(), record.properties()).ok()
    }
}

impl TimerKey {
    /// Returns the key of a record that sets a timer.
    pub(crate) fn of(record: &Record) -> Option<TimerKey> {
        let setting = TimerSetting::of(record)?;
        Some(TimerKey {
            time: setting.due.max(record.created()),
            position: record.position(),
        })
    }
}

/// Returns a string or a whole number as a string, because the official Python client sends only strings as
/// properties. Returns `None` if the value is missing or null, and no valid time or number for any other value.
fn text_of(metadata: &[u8], properties: Properties, key: &str) -> Option<String> {
    match properties {
        Properties::Opaque => match annals_json::last_value(metadata, key)? {
            "null" => None,
            json => Some(annals_json::from_str(json).unwrap_or_else(|_| json.to_owned())),
        },
        Properties::Struct => match value_in(metadata, key)? {
            (NULL_VALUE, _) => None,
            (STRING_VALUE, text) => Some(String::from_utf8_lossy(text).into_owned()),
            (NUMBER_VALUE, bytes) => {
                let number = f64::from_le_bytes(bytes.try_into().unwrap_or([0xff; 8]));
                Some(metadata::whole_number(number).unwrap_or_default())
            }
            _ => Some(String::new()),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(json: &str) -> Result<(u64, Option<u64>), InvalidTimer> {
        let setting = TimerSetting::parse(json.as_bytes(), Properties::Opaque)?;
        let seconds = setting.due.ticks() / Timestamp::TICKS_PER_SECOND;
        Ok((seconds, setting.if_revision.map(Revision::get)))
    }

    #[test]
    fn the_time_needs_a_zone_and_may_be_in_any_year() {
        for (due, expected) in [
            (r#""1970-01-01T01:00:09+01:00""#, Ok((9, None))),
            (r#""0001-01-01T00:00:00Z""#, Ok((0, None))),
            (r#""9999-12-31T23:59:59Z""#, Ok((253_402_300_799, None))),
            (r#""2027-01-08T10:00:00""#, Err(InvalidTimer::Due)),
            (r#""2027-02-30T10:00:00Z""#, Err(InvalidTimer::Due)),
            ("1800000000", Err(InvalidTimer::Due)),
            ("null", Err(InvalidTimer::Due)),
        ] {
            assert_eq!(parse(&format!(r#"{{"$due":{due}}}"#)), expected, "{due}");
        }
        assert_eq!(parse(""), Err(InvalidTimer::Due));
    }

    #[test]
    fn a_condition_that_is_no_revision_is_not_ignored() {
        let with = |value: &str| {
            parse(&format!(
                r#"{{"$due":"1970-01-01T00:00:00Z","$ifRevision":{value}}}"#
            ))
        };
        assert_eq!(with("7"), Ok((0, Some(7))));
        assert_eq!(with(r#""7""#), Ok((0, Some(7))));
        assert_eq!(with("null"), Ok((0, None)));
        for invalid in ["-1", "1.5", "true", "[7]", r#""""#, "9223372036854775808"] {
            assert_eq!(with(invalid), Err(InvalidTimer::IfRevision), "{invalid}");
        }
    }
}
