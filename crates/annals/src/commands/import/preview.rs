//! Checks a source that can be read twice, before anything is written.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use annals_backup::gaps::GapFinder;
use annals_backup::{Error, Timestamp, rfc3339};

use super::arguments::{Arguments, selection};
use super::source::{Source, SourceEvents};
use super::validator::EventValidator;
use crate::failure::{Code, Failure};
use crate::progress::Progress;

/// Clock skew between this machine and the leader that the timestamp check tolerates.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// Reads the whole source before anything is written, and checks it for gaps and for timestamps
/// that cannot be preserved.
///
/// # Errors
/// Too many events are missing, events would be hidden, or a timestamp cannot be preserved (exit code 4). Or a
/// `$tb` would apply to other events (exit code 2), or the source cannot be read.
pub(super) async fn preview(
    arguments: &Arguments,
    source: Source<'_>,
    after: u64,
    validator: &EventValidator,
    gaps: &mut GapFinder,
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
