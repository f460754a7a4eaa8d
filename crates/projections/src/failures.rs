//! The policy for events that fail, and how their failures are recorded.

use annals_core::projection::{FailedPartition, Mode, OwnStream, Projection, Reason, RunStatus};
use annals_core::system_streams::metadata_keys::DEAD_LETTER;
use annals_core::{Event, EventType, Position, Revision};
use annals_log::Failure;
use annals_projector::messages::{self, OnError, Partitions, Source};
use annals_store::Store;
use serde::Deserialize;

use crate::lineage::{Charges, Ledger, Lineage, WriteKind};
use crate::settings::{ProjectionsOnError, Settings};
use crate::step;

/// The [`FailedPartition::failed_with`] of a partition whose failed event an operator has skipped, until the runner
/// has written the dead letter for that. No definition has this revision, so the partition is retried.
pub(crate) const SKIP_REQUESTED: Option<Revision> = Some(Revision::TOMBSTONE);

/// The reason in the dead letter of such a skip.
pub(crate) const SKIPPED_BY_OPERATOR: &str = "an operator has skipped the event";

/// The reason in a dead letter that takes the place of one which an erasure redacts.
pub(crate) const REASON_ERASED: &str =
    "the event has failed earlier, and an erasure has removed the reason";

/// True if a reason quotes neither an event nor a state, so an erasure of other events can keep its dead letter.
pub(crate) fn quotes_nothing(reason: &str) -> bool {
    [SKIPPED_BY_OPERATOR, REASON_ERASED].contains(&reason)
}

/// What a projection has done about a failed event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disposal {
    /// Its partition has stopped before it.
    Stopped,
    /// It is left out, as the script or an operator has requested.
    Skipped,
    /// It was left out earlier, perhaps by another script. An erasure records that again, as it redacts the first record.
    SkippedEarlier,
    /// It is left out, because it is to blame for its failure.
    Rejected,
}

/// The metadata of a dead letter.
#[derive(Deserialize)]
pub(crate) struct DeadLetter {
    /// `None` if the partition of the event is unknown.
    pub(crate) partition: Option<String>,
    /// The position of the failed event.
    pub(crate) position: u64,
    pub(crate) rejected: bool,
    #[serde(default)]
    pub(crate) skipped: bool,
    /// True for [`Disposal::SkippedEarlier`].
    #[serde(default)]
    pub(crate) repeated: bool,
    #[serde(default)]
    pub(crate) reason: String,
}

impl DeadLetter {
    pub(crate) fn parse(metadata: &[u8]) -> Option<DeadLetter> {
        annals_json::from_slice(metadata).ok()
    }

    pub(crate) fn disposal(&self) -> Disposal {
        if self.rejected {
            Disposal::Rejected
        } else if self.repeated {
            Disposal::SkippedEarlier
        } else if self.skipped {
            Disposal::Skipped
        } else {
            Disposal::Stopped
        }
    }
}

/// Returns the position of the event that an operator has skipped, if no dead letter records that yet.
pub(crate) fn pending_skip(failure: &FailedPartition) -> Option<Position> {
    (failure.failed_with == SKIP_REQUESTED).then_some(failure.through)
}

/// Returns the effective policy for failed events, which is never [`OnError::Unset`].
///
/// A partition can be isolated only if that cannot affect the others. Events that they emit would overtake
/// its own, and a shared state would lack its events.
pub(crate) fn on_error(settings: &Settings, projection: &Projection, source: &Source) -> OnError {
    let can_isolate = source.partitions() != Partitions::None
        && !source.bi_state
        && !projection.emits
        && projection.mode == Mode::Continuous;
    match source.on_error() {
        OnError::Isolate if can_isolate => OnError::Isolate,
        OnError::Unset if can_isolate && settings.on_error == ProjectionsOnError::Isolate => {
            OnError::Isolate
        }
        OnError::Unset | OnError::Isolate | OnError::Stop => OnError::Stop,
        OnError::Skip => OnError::Skip,
    }
}

/// Returns the reason why a projection is faulted at an event, in the format that KurrentDB's tools parse.
pub(crate) fn fault_reason(
    projection: &Projection,
    event: &messages::Event,
    message: &str,
) -> String {
    let name = &projection.name;
    let position = position_line(Position::new(event.position));
    // A long reason is truncated. Shorten the event type, so that the position is always kept.
    let handler = &event.r#type[..event.r#type.floor_char_boundary(200)];
    format!(
        "The {name} projection failed to process an event.\nHandler: {handler}{position}Message:\n{message}"
    )
}

/// Returns the reason that replaces one which may quote erased content. It names the same event.
pub(crate) fn erased_reason(projection: &Projection, failed_event: Position) -> Reason {
    let name = &projection.name;
    let position = position_line(failed_event);
    Reason::new(&format!(
        "The {name} projection failed to process an event.{position}Message:\n\
         An erasure has removed the message. Retry the projection."
    ))
}

/// Returns the position of the event at which a projection is faulted, or `None` if no event is the cause.
pub(crate) fn faulted_at(projection: &Projection) -> Option<Position> {
    let RunStatus::Faulted(reason) = &projection.status else {
        return None;
    };
    // A runner moves the checkpoint to just before a failed event, and names the event in the reason.
    let next = projection.live.checkpoint.position.next();
    if reason.as_str().contains(&position_line(next)) {
        Some(next)
    } else {
        None
    }
}

fn position_line(at: Position) -> String {
    format!("\nEvent Position: C:{at}/P:{at}\n")
}

/// Returns the dead letter for a failed event, which is a link to it, and charges it to the ledger.
///
/// Projections can read these links and fail on them. To end such a loop, a dead letter that fails
/// gets no dead letter of its own once a limit is exceeded. Any other event always gets one, so
/// no failure goes unrecorded.
pub(crate) fn dead_letter(
    projection: &Projection,
    ledger: &mut Ledger,
    event: &messages::Event,
    partition: Option<&str>,
    reason: &Reason,
    disposal: Disposal,
) -> Option<(OwnStream, Event)> {
    let is_rejected = disposal == Disposal::Rejected;
    let is_repeated = disposal == Disposal::SkippedEarlier;
    let is_skipped = is_repeated || disposal == Disposal::Skipped;
    let repeated = if is_repeated {
        r#""repeated":true,"#
    } else {
        ""
    };
    let lineage = Lineage::of(event);
    let metadata = format!(
        r#"{{"partition":{},"position":{},"reason":{},"rejected":{is_rejected},"skipped":{is_skipped},{repeated}"{DEAD_LETTER}":true,{}}}"#,
        serde_json::Value::from(partition),
        event.position,
        serde_json::Value::from(reason.as_str()),
        lineage.next_fields(projection.id),
    );
    let target = format!("{}@{}", event.revision, event.stream);
    let link = step::note(EventType::LINK, target.into(), metadata.into());

    // If the step is not committed, the runner starts again with a new ledger.
    let mut charges = Charges::default();
    match ledger.charge(
        &mut charges,
        projection.id,
        &lineage,
        WriteKind::Bookkeeping,
        link.size(),
    ) {
        Ok(()) => ledger.commit(charges),
        Err(_) if lineage.is_dead_letter => return None,
        Err(_) => {}
    }
    Some((OwnStream::Failures, link))
}

/// Returns the position of the last event that a projection has rejected, if its states still lack that event and
/// no other has failed since. Blocking.
///
/// # Errors
/// The store cannot be read.
pub fn last_rejection(store: &Store, projection: &Projection) -> Result<Option<u64>, Failure> {
    let Some(first_missing) = projection.live.first_missing else {
        return Ok(None);
    };
    let stream = projection.name.failures();
    let Some(last) = store.head(&stream)?.last else {
        return Ok(None);
    };
    let Some(letter) = store.record_at(&stream, last)? else {
        return Ok(None);
    };
    let position = rejected_position(letter.metadata_slice());
    Ok(position.filter(|position| *position >= first_missing.get()))
}

/// Returns the position of a dead letter's event, if that was rejected.
fn rejected_position(metadata: &[u8]) -> Option<u64> {
    let letter = DeadLetter::parse(metadata)?;
    letter.rejected.then_some(letter.position)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{self, SETTINGS, event_at};

    fn partitioned(on_error: OnError) -> Source {
        Source {
            partitions: Partitions::ByStream.into(),
            on_error: on_error.into(),
            ..Source::default()
        }
    }

    #[test]
    fn the_script_overrides_the_default_of_the_node() {
        let projection = fixtures::projection();
        let stopping = Settings {
            on_error: ProjectionsOnError::Stop,
            ..SETTINGS
        };
        let policy =
            |settings, requested| on_error(&settings, &projection, &partitioned(requested));
        assert_eq!(policy(SETTINGS, OnError::Unset), OnError::Isolate);
        assert_eq!(policy(SETTINGS, OnError::Stop), OnError::Stop);
        assert_eq!(policy(stopping, OnError::Unset), OnError::Stop);
        assert_eq!(policy(stopping, OnError::Isolate), OnError::Isolate);
        assert_eq!(policy(stopping, OnError::Skip), OnError::Skip);
    }

    #[test]
    fn a_partition_is_not_isolated_if_that_could_affect_others() {
        let source = partitioned(OnError::Isolate);
        let emitting = Projection {
            emits: true,
            ..fixtures::projection()
        };
        assert_eq!(on_error(&SETTINGS, &emitting, &source), OnError::Stop);

        let shared_state = Source {
            bi_state: true,
            ..source
        };
        assert_eq!(
            on_error(&SETTINGS, &fixtures::projection(), &shared_state),
            OnError::Stop
        );
    }

    #[test]
    fn a_dead_letter_shows_what_became_of_its_event() {
        for (disposal, position) in [
            (Disposal::Rejected, Some(42)),
            (Disposal::Skipped, None),
            (Disposal::Stopped, None),
        ] {
            let (_, letter) = dead_letter(
                &fixtures::projection(),
                &mut Ledger::default(),
                &event_at(42),
                None,
                &Reason::new("why"),
                disposal,
            )
            .expect("a dead letter");
            assert_eq!(rejected_position(letter.metadata()), position);
            let parsed = DeadLetter::parse(letter.metadata()).expect("valid metadata");
            assert_eq!(parsed.disposal(), disposal);
        }
    }

    #[test]
    fn a_truncated_reason_still_identifies_the_failed_event() {
        let mut projection = fixtures::projection();
        projection.live.checkpoint.position = Position::new(41);
        let event = messages::Event {
            r#type: "T".repeat(2_000),
            ..event_at(42)
        };
        let reason = fault_reason(&projection, &event, &"x".repeat(2_000));
        projection.status = RunStatus::Faulted(Reason::new(&reason));
        assert_eq!(faulted_at(&projection), Some(Position::new(42)));

        projection.status = RunStatus::Faulted(Reason::new("the script is invalid"));
        assert_eq!(faulted_at(&projection), None);
    }
}
