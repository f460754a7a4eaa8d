//! Updates of the built-in projections `$by_category` and `$by_correlation_id`.
//!
//! In KurrentDB, the source of these projections configures them. Here such an update sets the naming
//! conventions of the log, with the permissions of the caller. An update that changes nothing succeeds
//! on any log, so that an application can repeat it at every start.

use annals_core::conventions::{self, CategoryRule, Conventions, InvalidConventions};
use annals_core::{Append, Command, Event, Expected, Revision};
use annals_log::{Caller, Failure, blocking};
use annals_raft::{Route, WaitLimits};
use serde::Deserialize;
use uuid::Uuid;

use super::statistics::{BY_CATEGORY, BY_CORRELATION_ID};
use crate::context::Context;

/// The number of attempts, if other callers set the conventions at the same time.
const ATTEMPTS_MAX: usize = 3;

/// The source of `$by_correlation_id`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct CorrelationSource {
    correlation_id_property: String,
}

/// True if an update of the projection with this name sets conventions.
pub(super) fn is_configurable(name: &str) -> bool {
    [BY_CATEGORY, BY_CORRELATION_ID].contains(&name)
}

/// Applies the new source of a projection for which [`is_configurable`] holds.
///
/// # Errors
/// [`Failure::Invalid`] for the source, [`Failure::Conventions`] if they can no longer change, and the
/// failures of an append.
pub(super) async fn update(
    context: &Context,
    caller: &Caller,
    name: &str,
    source: &str,
    limits: WaitLimits,
) -> Result<(), Failure> {
    for _ in 0..ATTEMPTS_MAX {
        context.log.read_barrier(limits.outcome).await?;
        let store = context.log.store().clone();
        let (current, revision) = blocking(move || store.conventions()).await?;
        let wanted = with_source(&current, name, source)?;
        if wanted == current {
            return Ok(());
        }

        // Only a conflict with another update leads to the next attempt.
        let command = command_to_set(&wanted, revision);
        let outcome = context.log.append(caller, command, Route::Forward, limits);
        if outcome.await?.into_append()?.is_ok() {
            return Ok(());
        }
    }
    Err(Failure::ProjectionRejected(format!(
        "{name} was not updated, because the naming conventions were changed concurrently."
    )))
}

/// Returns the conventions after the source of a projection has replaced its part of them.
fn with_source(current: &Conventions, name: &str, source: &str) -> Result<Conventions, Failure> {
    let invalid = |why: InvalidConventions| Failure::invalid("query", format!("{name}: {why}"));
    let mut category = current.category();
    let mut correlation_key = current.correlation_key().to_owned();
    if name == BY_CATEGORY {
        category = parse_category_source(source).map_err(invalid)?;
    } else {
        let parsed: CorrelationSource = annals_json::from_str(source).map_err(|_| {
            let example = r#"{"correlationIdProperty": "correlationId"}"#;
            Failure::invalid("query", format!("{name}: expected JSON such as {example}"))
        })?;
        correlation_key = parsed.correlation_id_property;
    }
    Conventions::new(category, &correlation_key, current.causation_key()).map_err(invalid)
}

/// Parses `first` or `last`, and the separator on a second line. A separator alone means `last`.
fn parse_category_source(source: &str) -> Result<CategoryRule, InvalidConventions> {
    let source = source.trim();
    let (end, separator) = source.split_once('\n').unwrap_or(("last", source));
    CategoryRule::new(separator.trim(), &end.trim().to_ascii_lowercase())
}

fn command_to_set(wanted: &Conventions, based_on: Option<Revision>) -> Command {
    let event = Event::system_json(
        Uuid::new_v4(),
        conventions::EVENT_TYPE,
        conventions::encode(wanted),
    );
    let expected = based_on.map_or(Expected::NoStream, Expected::Exactly);
    Command::Append(Append::single(conventions::stream(), expected, vec![event]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_source_of_by_category_is_read_as_in_kurrentdb() {
        for (source, separator, end) in [
            ("first\n:", ":", "first"),
            (" First\r\n- \r\n", "-", "first"),
            ("last\n/", "/", "last"),
            ("_", "_", "last"),
        ] {
            let expected = CategoryRule::new(separator, end).expect("a valid rule");
            assert_eq!(parse_category_source(source), Ok(expected), "{source:?}");
        }
        for source in [
            "",
            "first",
            "first\n",
            "middle\n-",
            "first\n-\n-",
            "fromAll()",
        ] {
            assert!(parse_category_source(source).is_err(), "{source:?}");
        }
    }
}
