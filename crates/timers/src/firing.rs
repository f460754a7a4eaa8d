//! The append that ends one timer: it fires the timer, or records why it was skipped.
//!
//! # Invariants
//! - The append is rejected if the timer's stream, its metadata or the metadata of the target has changed since it was
//!   read. A soft deletion changes only metadata, and an expected revision alone would not notice it.
//! - The revision of a metadata stream is read before the head that it describes.
//! - An append checks that all earlier timers of its page with the same target have ended, also those that were
//!   to be skipped. So if one of them is rejected and stays pending, none overtakes it.

use annals_core::erasure::{self, Started};
use annals_core::system_streams::metadata_keys::{CAUSATION_ID, DUE, IF_REVISION};
use annals_core::timer::{self, FIRED, SKIPPED, Skip};
use annals_core::{
    Append, Command, Event, EventType, Expected, Head, Metadata, Position, Properties, Rejection,
    Revision, Role, State, StreamName, Target, Timestamp,
};
use annals_reading::link_target;
use annals_store::{Author, Error, Record, Store, TimerKey, TimerSetting};
use bytes::Bytes;
use prost::Message as _;
use uuid::Uuid;

/// The places of the two written streams among the targets of the append.
const TIMER_INDEX: u32 = 0;
const TARGET_INDEX: u32 = 2;

/// The most timers of one page that fire into one stream. Each append has a check for each earlier one.
const TIMERS_PER_TARGET_MAX: usize = 32;

/// An attempt to end a timer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) key: TimerKey,
    /// What has rejected the previous attempt, if it would reject every later one.
    obstacle: Option<Skip>,
}

impl Attempt {
    pub(crate) fn first(key: TimerKey) -> Attempt {
        Attempt {
            key,
            obstacle: None,
        }
    }

    /// Returns the attempt after `apply` has rejected one.
    pub(crate) fn after(key: TimerKey, rejection: &Rejection) -> Attempt {
        // If the target turns out to be as expected, only an event with the same id can have caused that.
        let mut violations = rejection.violations.iter();
        let is_only_target = violations.all(|violation| violation.target == TARGET_INDEX);
        let obstacle = if is_only_target {
            Some(Skip::IdTaken)
        } else {
            None
        };
        Attempt { key, obstacle }
    }

    /// Returns the attempt after the gate has rejected the event to fire.
    pub(crate) fn after_invalid(key: TimerKey) -> Attempt {
        Attempt {
            key,
            obstacle: Some(Skip::Invalid),
        }
    }
}

/// The append that ends a timer.
pub(crate) struct Firing {
    pub(crate) key: TimerKey,
    /// The author of the timer. Empty if it has none.
    pub(crate) set_by: String,
    /// The position of the event that has set it, unless that was imported.
    pub(crate) validated_at: Option<Position>,
    /// The stream that the timer is for.
    pub(crate) target: StreamName,
    /// True if the append has no event for the target.
    pub(crate) is_skipped: bool,
    /// The checks that this timer and the earlier ones of its page with the same target have ended.
    have_ended: Vec<Target>,
    pub(crate) command: Command,
}

/// A timer whose event is the last one of its stream.
pub(crate) struct Pending {
    pub(crate) record: Record,
    setting: TimerSetting,
    /// False if the retention of its stream hides that event.
    is_visible: bool,
    metadata_check: Target,
}

impl Pending {
    /// Returns the timer that an event has set, unless it has ended, was set again, or its stream is deleted. Blocking.
    pub(crate) fn of(
        store: &Store,
        record: Record,
        now: Timestamp,
    ) -> Result<Option<Pending>, Error> {
        let Some(setting) = TimerSetting::of(&record) else {
            return Ok(None);
        };

        let stream = record.stream_name();
        let metadata_check = check_of_metadata(store, &stream)?;
        let view = store.view(&stream, now)?;
        let is_last = view.state == State::Live(record.revision());
        let is_visible =
            record.revision() >= view.first_visible && Some(record.created()) >= view.not_before;
        if !is_last {
            return Ok(None);
        }
        Ok(Some(Pending {
            record,
            setting,
            is_visible,
            metadata_check,
        }))
    }

    /// Returns the stream to which it appends its event.
    pub(crate) fn target(&self) -> StreamName {
        let stream = self.record.stream_name();
        stream.timer_of().expect("only a timer has a setting")
    }

    pub(crate) fn is_imported(&self) -> bool {
        self.record.marks().author == Author::Import
    }

    /// True if it cannot be planned until an earlier firing to its target is applied.
    pub(crate) fn depends_on(&self, earlier: &Firing) -> bool {
        let mut checks = earlier.have_ended.iter();
        let replaces_earlier = checks.any(|check| check.stream.as_str() == self.record.stream());
        let is_full = earlier.have_ended.len() == TIMERS_PER_TARGET_MAX;
        self.setting.if_revision.is_some() || replaces_earlier || is_full
    }

    /// Builds the append from the current state of the target. `earlier` is the last firing of the same page with that
    /// target. Blocking.
    pub(crate) fn plan(
        self,
        store: &Store,
        attempt: Attempt,
        earlier: Option<&Firing>,
    ) -> Result<Firing, Error> {
        let stream = self.record.stream_name();
        let target = self.target();
        let validated_at = if self.is_imported() {
            None
        } else {
            Some(self.record.position())
        };
        let target_metadata_check = check_of_metadata(store, &target)?;
        let head = store.head(&target)?;
        let decision = if is_erased_after(store, &target, &head, self.record.position())? {
            Err(Skip::Erased)
        } else if self.is_imported() && was_deleted_in_source(store, &target, &self.record)? {
            Err(Skip::Deleted)
        } else {
            self.decide(&head, attempt)
        };

        let earlier_checks = earlier.map_or(&[][..], |earlier| &earlier.have_ended);
        let mut have_ended = earlier_checks.to_vec();
        have_ended.push(Target {
            stream: stream.clone(),
            expected: Expected::Exactly(self.record.revision().next()),
            role: Role::Check,
        });

        let timer_write = Target {
            stream,
            expected: Expected::Exactly(self.record.revision()),
            role: Role::Write,
        };
        let mut targets = vec![timer_write, self.metadata_check];
        let is_skipped = decision.is_err();
        let events = match decision {
            Ok(event) => {
                let if_revision = self.setting.if_revision;
                targets.push(Target {
                    stream: target.clone(),
                    expected: if_revision.map_or(Expected::Any, Expected::Exactly),
                    role: Role::Write,
                });
                targets.push(target_metadata_check);
                targets.extend_from_slice(earlier_checks);
                let fired = Event::system_json(Uuid::new_v4(), FIRED, "{}".into());
                vec![(TARGET_INDEX, event), (TIMER_INDEX, fired)]
            }
            Err(skip) => {
                let skipped = Event::system_json(Uuid::new_v4(), SKIPPED, skip.to_json());
                vec![(TIMER_INDEX, skipped)]
            }
        };
        Ok(Firing {
            key: attempt.key,
            set_by: self.record.created_by().unwrap_or_default().to_owned(),
            validated_at,
            target,
            is_skipped,
            have_ended,
            command: Command::Append(Append {
                targets,
                events,
                condition: None,
            }),
        })
    }

    /// Returns the event to append to the target.
    fn decide(&self, head: &Head, attempt: Attempt) -> Result<Event, Skip> {
        if !self.is_visible || head.tombstoned || head.metadata.hides_everything() {
            return Err(Skip::Deleted);
        }
        let if_revision = self.setting.if_revision;
        if if_revision.is_some() && if_revision != head.last {
            return Err(Skip::Revision);
        }
        if let Some(obstacle) = attempt.obstacle {
            return Err(obstacle);
        }
        event_of(&self.record).ok_or(Skip::Invalid)
    }
}

/// True if a request after a position has erased a whole stream. Its job redacts the earlier timers, but the stream
/// may be written again before the job runs.
fn is_erased_after(
    store: &Store,
    stream: &StreamName,
    head: &Head,
    after: Position,
) -> Result<bool, Error> {
    if head.erased_before == 0 {
        return Ok(false);
    }
    // The latest such request precedes the first event that it does not cover.
    let next_event = store.position_at(stream, Revision::saturating(head.erased_before))?;
    let list = erasure::erasures_stream();
    let first = store.stream_len_at(&list, after)?;
    let end = store.stream_len_at(&list, next_event.unwrap_or(store.tail()))?;

    for revision in (first..end).rev() {
        let link = store.record_at(&list, Revision::saturating(revision))?;
        let Some((_, own_stream)) = link.and_then(|link| link_target(link.data_slice())) else {
            continue;
        };
        // The list also has a link for each retry of an earlier request.
        if let Some(request) = store.record_at(&own_stream, Revision::FIRST)?
            && request.position() > after
            && let Some(started) =
                Started::from_event(&own_stream, request.event_type(), request.data_slice())
            && started.stream_with(stream.as_str(), 0).is_some()
        {
            return Ok(true);
        }
    }
    Ok(false)
}

/// True if the history of an imported timer has its stream as deleted at any time since it was set. That may have been
/// an erasure whose job had not redacted the timer yet, and no import brings the request.
fn was_deleted_in_source(store: &Store, stream: &StreamName, set: &Record) -> Result<bool, Error> {
    let metastream = stream.metastream();
    let is_deletion = |record: &Record| Metadata::parse(record.data_slice()).hides_everything();
    let at = |revision| store.stored_record_at(&metastream, Revision::saturating(revision));
    let first_later = store.stream_len_at(&metastream, set.position())?;

    // The append that has set the timer may have created the stream again.
    if let Some(previous) = first_later.checked_sub(1)
        && at(previous)?.is_some_and(|record| is_deletion(&record))
        && at(first_later)?.is_none_or(|next| next.created() > set.created())
    {
        return Ok(true);
    }
    let mut revision = first_later;
    while let Some(record) = at(revision)?
        && record.marks().author == Author::Import
    {
        if is_deletion(&record) {
            return Ok(true);
        }
        revision += 1;
    }
    Ok(false)
}

/// Returns the check that the metadata of a stream is still as it is now.
fn check_of_metadata(store: &Store, stream: &StreamName) -> Result<Target, Error> {
    let metastream = stream.metastream();
    let head = store.head(&metastream)?;
    let expected = match head.state() {
        State::Empty => Expected::NoStream,
        State::Live(last) | State::SoftDeleted(last) => Expected::Exactly(last),
        // Nobody can change it any more.
        State::Tombstoned => Expected::Any,
    };
    Ok(Target {
        stream: metastream,
        expected,
        role: Role::Check,
    })
}

/// Returns the event that a timer fires. Its metadata has the timer as its cause, and lacks the keys that set it.
fn event_of(set: &Record) -> Option<Event> {
    let (_, name) = timer::split(set.stream())?;
    let event_type = timer::type_to_fire(set.event_type())?;
    let cause = set.id().to_string();
    let metadata = match set.properties() {
        Properties::Opaque => fired_json(set.metadata_slice(), &cause)?,
        Properties::Struct => fired_struct(set.metadata_slice(), cause)?,
    };
    Some(Event::new(
        timer::fired_id(name, set.id()),
        EventType::new(event_type).ok()?,
        set.content(),
        set.properties(),
        metadata,
        set.data(),
    ))
}

/// Copies the other values byte for byte, so that no number loses digits.
fn fired_json(metadata: &[u8], cause: &str) -> Option<Bytes> {
    let mut json = String::from("{");
    let copied = annals_json::for_each_field(metadata, |key, value| {
        if ![DUE, IF_REVISION, CAUSATION_ID].contains(&key) {
            let quoted = serde_json::Value::from(key);
            json += &format!("{quoted}:{value},");
        }
    });
    copied.ok()?;
    json += &format!(r#""{CAUSATION_ID}":"{cause}"}}"#);
    Some(json.into())
}

fn fired_struct(metadata: &[u8], cause: String) -> Option<Bytes> {
    let mut properties = prost_types::Struct::decode(metadata).ok()?;
    let fields = &mut properties.fields;
    fields.remove(DUE);
    fields.remove(IF_REVISION);
    fields.insert(CAUSATION_ID.to_owned(), cause.into());
    Some(properties.encode_to_vec().into())
}
