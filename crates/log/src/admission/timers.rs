//! The events of timers ([`annals_core::timer`]). One that could never fire is rejected, so that it is not silently
//! ignored.

use annals_core::system_streams::names::TIMER;
use annals_core::timer::SET_PREFIX;
use annals_core::{Append, Command, Event, EventType, Role, StreamName};
use annals_store::{InvalidTimer, TimerWriter, check_timer};

use crate::failure::Failure;

/// Adds [`SET_PREFIX`] to the type of each event that sets a timer. [`check_event`] rejects those that it leaves.
pub(super) fn prefix_types(command: &mut Command) {
    let Command::Append(append) = command else {
        return;
    };
    if !append.targets.iter().any(|target| is_timer(&target.stream)) {
        return;
    }
    for (target, event) in &mut append.events {
        let event_type = event.event_type().as_str();
        if !is_timer(&append.targets[*target as usize].stream) || event_type.starts_with('$') {
            continue;
        }
        if let Ok(prefixed) = EventType::new(format!("{SET_PREFIX}{event_type}")) {
            *event = Event::new(
                event.id(),
                prefixed,
                event.content(),
                event.properties(),
                event.metadata().clone(),
                event.data().clone(),
            );
        }
    }
}

fn is_timer(stream: &StreamName) -> bool {
    stream.is_system() && stream.as_str().starts_with(TIMER)
}

/// See [`check_timer`].
///
/// # Errors
/// [`Failure::Invalid`].
pub(super) fn check_event(
    stream: &StreamName,
    event: &Event,
    writer: TimerWriter,
) -> Result<(), Failure> {
    check_timer(stream, event, writer).map_err(|invalid| {
        let field = match invalid {
            InvalidTimer::Stream => "stream",
            InvalidTimer::Size => "data",
            InvalidTimer::Type => "type",
            InvalidTimer::Due | InvalidTimer::IfRevision => "metadata",
        };
        Failure::invalid(field, invalid.to_string())
    })
}

/// True if an append writes only the stream of one timer, and the target of that timer.
pub(super) fn is_firing(append: &Append) -> bool {
    let Some(timer) = append.targets.first() else {
        return false;
    };
    let Some(own_target) = timer.stream.timer_of() else {
        return false;
    };
    append.targets[1..]
        .iter()
        .all(|target| target.role == Role::Check || target.stream == own_target)
}

#[cfg(test)]
mod tests {
    use annals_core::limits::{EVENT_TYPE_BYTES_MAX, TIMER_BYTES_MAX};
    use annals_core::timer::{CANCELLED, FIRED, SKIPPED};
    use annals_core::{Content, EventId, Expected, Properties};
    use uuid::Uuid;

    use super::*;
    use crate::admission::tests::{stream, verdict};

    const DUE: &str = r#"{"$due":"2027-01-08T10:00:00Z"}"#;

    /// Returns the verdict on an application's append, and the type that would be stored.
    fn admit(name: &str, event_type: &str, metadata: &str) -> (String, String) {
        let event = Event::new(
            EventId::new(Uuid::from_u128(1)).expect("not nil"),
            EventType::new(event_type).expect("a valid type"),
            Content::Json,
            Properties::Opaque,
            metadata.to_owned().into(),
            "{}".into(),
        );
        let mut command = Command::Append(Append::single(stream(name), Expected::Any, vec![event]));
        prefix_types(&mut command);
        let Command::Append(append) = command else {
            unreachable!("it is still an append");
        };
        let (_, event) = &append.events[0];
        let checked = check_event(&stream(name), event, TimerWriter::Application);
        (verdict(checked).to_string(), event.event_type().to_string())
    }

    #[test]
    fn only_the_event_that_sets_a_timer_gets_another_type() {
        for (name, event_type, stored_type) in [
            ("$timer-a@due", "Overdue", "$timer:Overdue"),
            ("$timer-a@due", "$timer:Overdue", "$timer:Overdue"),
            ("$timer-a@due", CANCELLED, CANCELLED),
            ("a", "Overdue", "Overdue"),
        ] {
            let expected = ("accepted".to_owned(), stored_type.to_owned());
            assert_eq!(admit(name, event_type, DUE), expected);
        }
    }

    #[test]
    fn a_timer_that_could_not_fire_is_rejected() {
        let longest_type = "T".repeat(EVENT_TYPE_BYTES_MAX);
        let large = format!("{DUE}{}", " ".repeat(TIMER_BYTES_MAX));
        for (name, event_type, metadata, expected) in [
            ("$timer-a", "T", DUE, "invalid stream"),
            ("$timer-$settings@due", "T", DUE, "invalid stream"),
            ("$timer-a@due", "T", "{}", "invalid metadata"),
            ("$timer-a@due", "T", &large, "invalid data"),
            ("$timer-a@due", "$>", DUE, "invalid type"),
            ("$timer-a@due", "$timer:$>", DUE, "invalid type"),
            ("$timer-a@due", FIRED, DUE, "invalid type"),
            ("$timer-a@due", SKIPPED, DUE, "invalid type"),
            ("$timer-a@due", &longest_type, DUE, "invalid type"),
        ] {
            let (verdict, _) = admit(name, event_type, metadata);
            assert_eq!(verdict, expected, "{name} {event_type}");
        }
    }
}
