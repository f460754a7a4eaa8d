//! The events that groups write: definitions, checkpoints and parked messages. They are ordinary
//! appends, so they are replicated, durable once acknowledged, and visible to the next leader.
//!
//! The event id of a parked message is derived from its place. An append that is retried after an
//! unknown outcome is therefore written only once.

use std::time::{Duration, SystemTime};

use annals_core::group::{GroupName, Origin};
use annals_core::metadata::with_truncate_before;
use annals_core::{
    Append, Command, Content, Event, EventId, EventType, Expected, Properties, Revision, State,
    StreamName, rfc3339,
};
use annals_log::{Author, Caller, Component, Deadline, Failure, Log, blocking, broken};
use annals_raft::Route;
use annals_reading::view;
use annals_store::{Direction, PageLimit, Record, Store};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::definition::{CONFIGURATION, CONFIGURATION_TYPE, Definition, GroupStreams};
use crate::definition_log::{Change, Definitions, SLACK_EVENTS};
use crate::redactions::RedactionMark;
use crate::source::{self, EventLinks, ParkedMetadata};

const AUTHOR: Author<'static> = Author::Component(Component::Groups);
const CHECKPOINT_TYPE: &str = "$SubscriptionCheckpoint";
const METADATA_TYPE: &str = "$metadata";

const DEFINITIONS_PAGE: PageLimit = PageLimit {
    records: 1_000,
    bytes: 1024 * 1024,
};

/// Returns the streams that a group writes. Names that are too long are rejected when it is defined.
pub(crate) fn streams_of(definition: &Definition) -> Result<GroupStreams, Failure> {
    let written = definition.streams();
    written.ok_or_else(|| {
        Failure::invalid(
            "group_name",
            "the combined stream and group name is too long",
        )
    })
}

/// Appends one event as the leader. Returns its revision.
async fn append(
    log: &Log,
    stream: StreamName,
    expected: Expected,
    event: Event,
) -> Result<Revision, Failure> {
    propose(log, AUTHOR, Append::single(stream, expected, vec![event])).await
}

/// Proposes an append as the leader. Returns the last revision of its first stream.
async fn propose(log: &Log, author: Author<'_>, append: Append) -> Result<Revision, Failure> {
    let command = Command::Append(append);
    let outcome = log
        .propose(
            author,
            command,
            Route::LeaderOnly,
            log.patience(Deadline::NONE),
        )
        .await?;
    match outcome.into_append()? {
        Ok(appended) => Ok(appended
            .revisions
            .first()
            .copied()
            .flatten()
            .unwrap_or(Revision::FIRST)),
        Err(rejection) => Err(Failure::from_rejection(rejection)),
    }
}

/// Waits until every write that this leader has proposed for groups is applied, including those that
/// timed out or were cancelled. A read barrier waits only for those that are committed.
///
/// It proposes an append without events. If the node rejects that for a lasting reason, such as an exhausted
/// disk reserve, it returns without the guarantee, because groups must still be served. Events may then be
/// delivered again. Without a quorum it never returns, so the caller must cancel it when its leadership ends.
pub(crate) async fn write_barrier(log: &Log) {
    const RETRY_DELAY: Duration = Duration::from_millis(100);
    let stream = StreamName::new(CONFIGURATION).expect("our own names are valid");
    loop {
        let nothing = Append::single(stream.clone(), Expected::Any, Vec::new());
        let Err(failure) = propose(log, AUTHOR, nothing).await else {
            return;
        };
        if !is_stall(&failure) {
            tracing::warn!(
                failure = failure.message(),
                "cannot wait for the last writes of consumer groups; events may be delivered again"
            );
            return;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// True if a proposal may have failed because earlier ones are still waiting for their commit: it has timed
/// out, the leader's queue is stalled, or the leader has no contact with its quorum.
fn is_stall(failure: &Failure) -> bool {
    let is_not_proposed = matches!(
        failure,
        Failure::Overloaded | Failure::NotReady | Failure::NotLeader { .. }
    );
    is_not_proposed || failure.may_have_applied()
}

fn json(
    id: EventId,
    event_type: &str,
    metadata: &serde_json::Value,
    data: Vec<u8>,
) -> Result<Event, Failure> {
    let metadata = if metadata.is_null() {
        Bytes::new()
    } else {
        Bytes::from(metadata.to_string())
    };
    let event_type = EventType::new(event_type.to_owned())?;
    Ok(Event::new(
        id,
        event_type,
        Content::Json,
        Properties::Opaque,
        metadata,
        Bytes::from(data),
    ))
}

fn new_id() -> EventId {
    EventId::new(uuid::Uuid::new_v4()).expect("a random id is not nil")
}

/// Returns the same id for the same parts, on every node.
fn id_of(parts: &[&str]) -> EventId {
    let hash = xxhash_rust::xxh3::xxh3_128(parts.join("\n").as_bytes());
    EventId::new(uuid::Builder::from_custom_bytes(hash.to_be_bytes()).into_uuid())
        .expect("custom ids are not nil")
}

/// Returns the last revision of a stream, which the next append expects, and its event if that is
/// visible. Blocking.
fn latest_event(
    store: &Store,
    stream: &StreamName,
) -> Result<(Option<Revision>, Option<Record>), Failure> {
    let view = view(store, stream, store.now())?;
    let State::Live(last) = view.state else {
        return Ok((None, None));
    };
    if last < view.first_visible {
        return Ok((Some(last), None));
    }
    let record = store
        .record_at(stream, last)
        .map_err(|error| broken(&error))?;
    Ok((Some(last), record))
}

// ---------------------------------------------------------- definitions ----

/// Returns all definitions. Blocking.
pub(crate) fn load_definitions(store: &Store) -> Result<Definitions, Failure> {
    let stream = StreamName::new(CONFIGURATION.to_owned())?;
    let view = view(store, &stream, store.now())?;
    let mut definitions = Definitions::default();
    let State::Live(last) = view.state else {
        return Ok(definitions);
    };

    let mut next = Some(view.first_visible);
    while let Some(from) = next {
        let page = store.read_stream(&view, from, Direction::Forward, DEFINITIONS_PAGE)?;
        for record in &page.records {
            // A restore to a position before a truncation makes the stubs of superseded events visible again.
            if record.is_reclaimed() {
                continue;
            }
            let change = Change::decode(record.data_slice())
                .map_err(|error| Failure::broken("reading groups", &error))?;
            definitions.apply(record.revision(), change);
        }
        next = page.next;
    }
    definitions.revision = Some(last);
    Ok(definitions)
}

/// Commits a change, and then applies it to `definitions`. The caller who has requested it is the
/// author of the event.
pub(crate) async fn save_change(
    log: &Log,
    caller: &Caller,
    definitions: &mut Definitions,
    change: Change,
) -> Result<(), Failure> {
    let stream = StreamName::new(CONFIGURATION.to_owned())?;
    let expected = definitions
        .revision
        .map_or(Expected::NoStream, Expected::Exactly);
    let event = json(
        new_id(),
        CONFIGURATION_TYPE,
        &serde_json::Value::Null,
        change.encode(),
    )?;
    let author = Author::ComponentFor(Component::Groups, caller);
    let revision = propose(log, author, Append::single(stream, expected, vec![event])).await?;
    definitions.apply(revision, change);
    Ok(())
}

/// Truncates the events before the revision `first_needed`, unless there are only a few.
pub(crate) async fn truncate_definitions(log: &Log, first_needed: u64) -> Result<(), Failure> {
    let stream = StreamName::new(CONFIGURATION.to_owned())?;
    let (first_visible, _) = {
        let store = log.store().clone();
        let stream = stream.clone();
        blocking(move || visible_range(&store, &stream)).await?
    };
    if first_needed < first_visible + SLACK_EVENTS {
        return Ok(());
    }
    truncate(log, stream, first_needed).await
}

// ----------------------------------------------------------- checkpoints ----

/// Formats a place as clients expect it: `7` for a revision, `C:7/P:7` for a position in `$all`.
pub fn written(is_all: bool, at: u64) -> String {
    if is_all {
        format!("C:{at}/P:{at}")
    } else {
        at.to_string()
    }
}

fn parse_place(is_all: bool, text: &str) -> Option<u64> {
    if !is_all {
        return text.parse().ok();
    }
    text.strip_prefix("C:")?.split_once("/P:")?.0.parse().ok()
}

/// A stored checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Checkpoint {
    /// Everything up to this place is done.
    pub(crate) at: u64,
    /// The finished events after it, as written by [`annals_core::group::Group::done_above`].
    pub(crate) done_above: String,
}

/// The metadata of a checkpoint's event. Empty if nothing after the checkpoint is done.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct CheckpointMetadata {
    #[serde(default)]
    done_above: String,
}

/// Returns the last checkpoint of a group, and the revision of its event. Blocking.
pub(crate) fn load_checkpoint(
    store: &Store,
    definition: &Definition,
) -> Result<(Option<Revision>, Option<Checkpoint>), Failure> {
    let name = &definition.name;
    let (revision, record) = latest_event(store, &streams_of(definition)?.checkpoints)?;
    let Some(record) = record else {
        return Ok((revision, None));
    };
    let text: Option<String> = annals_json::from_slice(&record.data()).ok();
    let at = text.and_then(|text| parse_place(name.is_all(), &text));
    let Some(at) = at else {
        return Err(Failure::broken(
            "reading a checkpoint",
            &InvalidCheckpoint(name.to_string()),
        ));
    };
    let CheckpointMetadata { done_above } =
        annals_json::from_slice(&record.metadata()).unwrap_or_default();
    Ok((revision, Some(Checkpoint { at, done_above })))
}

#[derive(Debug, thiserror::Error)]
#[error("the latest event in the checkpoint stream of {0} is not a valid checkpoint")]
struct InvalidCheckpoint(String);

/// Appends a checkpoint with the expected revision `before`. Fails with a conflict if another
/// leader has written one since.
pub(crate) async fn save_checkpoint(
    log: &Log,
    definition: &Definition,
    before: Option<Revision>,
    checkpoint: Checkpoint,
) -> Result<Revision, Failure> {
    let Checkpoint { at, done_above } = checkpoint;
    let expected = before.map_or(Expected::NoStream, Expected::Exactly);
    let data = serde_json::Value::String(written(definition.name.is_all(), at))
        .to_string()
        .into_bytes();
    let metadata = match done_above.as_str() {
        "" => serde_json::Value::Null,
        _ => serde_json::json!(CheckpointMetadata { done_above }),
    };
    let event = json(new_id(), CHECKPOINT_TYPE, &metadata, data)?;
    append(log, streams_of(definition)?.checkpoints, expected, event).await
}

// --------------------------------------------------------------- parking ----

/// The result of an attempt to park a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Parking {
    /// The message is parked.
    Committed,
    /// There are redactions that the group has not processed, and they may include this event.
    Fenced,
}

/// Parks a message, unless there is a redaction after the mark. Idempotent, also across a change of
/// leader.
pub(crate) async fn park(
    log: &Log,
    definition: &Definition,
    place: Origin,
    event: &source::Loaded,
    reason: &str,
    redactions: RedactionMark,
) -> Result<Parking, Failure> {
    // The fence would reject the append, but by then the Raft log would have the reason.
    if redactions.is_behind(log.store()) {
        return Ok(Parking::Fenced);
    }

    let parked = streams_of(definition)?.parked;
    let EventLinks {
        event: leads_to,
        place: revision,
        delivered_as,
    } = source::event_links(&event.event);
    let origin = match place {
        Origin::Source(at) => format!("source {at}"),
        Origin::Parked(at) => format!("parked {at}"),
    };
    let id = id_of(&[
        parked.as_str(),
        &definition.incarnation.to_string(),
        &origin,
    ]);
    let delivered_as = if delivered_as == leads_to {
        None
    } else {
        Some(delivered_as)
    };
    let reason = ParkedMetadata {
        added: rfc3339::micros(SystemTime::now().into()),
        reason: reason.to_owned(),
        subscription_event_number: revision,
        delivered_as,
    };
    let event_type = EventType::new(EventType::LINK.to_owned())?;
    let data = Bytes::from(leads_to);
    let metadata = Bytes::from(serde_json::to_vec(&reason).expect("text and numbers"));
    let event = Event::new(
        id,
        event_type,
        Content::Binary,
        Properties::Opaque,
        metadata,
        data,
    );

    let mut append = Append::single(parked, Expected::Any, vec![event]);
    append.targets.push(redactions.fence());
    let Err(failure) = propose(log, AUTHOR, append).await else {
        return Ok(Parking::Committed);
    };
    let store = log.store().clone();
    if blocking(move || RedactionMark::current(&store)).await? > redactions {
        return Ok(Parking::Fenced);
    }
    Err(failure)
}

/// Returns the range of parked messages that are neither replayed nor dropped: the first revision
/// and the one after the last. Blocking.
pub(crate) fn parked(store: &Store, definition: &Definition) -> Result<(u64, u64), Failure> {
    visible_range(store, &streams_of(definition)?.parked)
}

/// Drops the parked messages before this revision. Never restores dropped messages.
pub(crate) async fn drop_parked(
    log: &Log,
    definition: &Definition,
    before: u64,
) -> Result<(), Failure> {
    truncate(log, streams_of(definition)?.parked, before).await
}

// ------------------------------------------------------------- retention ----

/// Returns the first visible revision of a stream, and the one after its last. Blocking.
fn visible_range(store: &Store, stream: &StreamName) -> Result<(u64, u64), Failure> {
    let view = view(store, stream, store.now())?;
    match view.state {
        State::Live(last) => {
            let end = last.get() + 1;
            Ok((view.first_visible.get().min(end), end))
        }
        _ => Ok((0, 0)),
    }
}

/// Hides the events of a stream before this revision, unless they are hidden. The rest of its
/// metadata, such as an ACL, is kept.
async fn truncate(log: &Log, stream: StreamName, before: u64) -> Result<(), Failure> {
    loop {
        // The metadata is read first, so that any later change of `$tb` makes the append conflict.
        let (revision, current, first_visible) = {
            let store = log.store().clone();
            let stream = stream.clone();
            blocking(move || {
                let (revision, current) = latest_event(&store, &stream.metastream())?;
                let (first_visible, _) = visible_range(&store, &stream)?;
                Ok::<_, Failure>((revision, current, first_visible))
            })
            .await?
        };
        if first_visible >= before {
            return Ok(());
        }

        let kept = current.as_ref().map_or(&b"{}"[..], Record::data_slice);
        let metadata = with_truncate_before(kept, Revision::saturating(before)).to_vec();
        let event = json(new_id(), METADATA_TYPE, &serde_json::Value::Null, metadata)?;
        let expected = revision.map_or(Expected::NoStream, Expected::Exactly);
        match append(log, stream.metastream(), expected, event).await {
            Err(Failure::Decided { failure, .. }) if matches!(*failure, Failure::Conflict(_)) => {}
            result => return result.map(|_| ()),
        }
    }
}

/// Hides the events that an earlier group of this name has left, because its deletion did not finish.
/// Usually there are none, and nothing is written.
pub(crate) async fn discard_leftovers(log: &Log, definition: &Definition) -> Result<(), Failure> {
    let GroupStreams {
        checkpoints,
        parked,
    } = streams_of(definition)?;
    for stream in [checkpoints, parked] {
        let (first_visible, end) = {
            let store = log.store().clone();
            let stream = stream.clone();
            blocking(move || visible_range(&store, &stream)).await?
        };
        if first_visible < end {
            truncate(log, stream, end).await?;
        }
    }
    Ok(())
}

/// Deletes the streams that a group has written. Idempotent.
pub(crate) async fn remove(log: &Log, name: &GroupName) -> Result<(), Failure> {
    let Some(streams) = GroupStreams::of(name) else {
        return Ok(());
    };
    for stream in [streams.checkpoints, streams.parked] {
        // A stream that has only metadata could be deleted again and again, each time with an event.
        if log.store().head(&stream)?.metadata.hides_everything() {
            continue;
        }
        let command = Command::Delete {
            stream,
            expected: Expected::Exists,
        };
        let patience = log.patience(Deadline::NONE);
        let outcome = log
            .propose(AUTHOR, command, Route::LeaderOnly, patience)
            .await?;
        // Deleting a stream that does not exist is rejected, which is harmless.
        let _deleted_or_rejected = outcome.into_append()?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use annals_core::Housekeeping;

    use super::*;
    use crate::source::tests::{append, apply, store_of};

    fn defining(definition: &Definition) -> &'static str {
        let change = Definitions::default().defining(definition.clone());
        let text = String::from_utf8(change.encode()).expect("JSON is text");
        text.leak()
    }

    #[test]
    fn a_visible_stub_among_the_definitions_is_skipped_but_an_invalid_event_is_an_error() {
        let superseded = defining(&Definition::example("orders", "old"));
        let (store, _directory) = store_of(&[(CONFIGURATION, CONFIGURATION_TYPE, superseded)]);
        let positions = vec![store.tail()];
        let kept = Definition::example("orders", "mailer");
        append(&store, CONFIGURATION, CONFIGURATION_TYPE, defining(&kept));

        // Undoing the truncation leaves the same state as a restore to a position before it.
        let metastream = format!("$${CONFIGURATION}");
        append(&store, &metastream, METADATA_TYPE, r#"{"$tb":1}"#);
        apply(
            &store,
            Command::Housekeeping(Housekeeping::Expire { positions }),
        );
        append(&store, &metastream, METADATA_TYPE, "{}");
        let loaded = load_definitions(&store).expect("readable");
        assert_eq!(Vec::from_iter(loaded.iter()), [&kept]);

        append(
            &store,
            CONFIGURATION,
            CONFIGURATION_TYPE,
            r#"{"version":3}"#,
        );
        assert!(load_definitions(&store).is_err());
    }

    #[test]
    fn a_write_barrier_outlasts_a_stall_but_not_a_lasting_rejection() {
        assert!(is_stall(&Failure::TimedOut("no quorum".to_owned())));
        assert!(is_stall(&Failure::Overloaded));
        assert!(is_stall(&Failure::NotReady));
        assert!(!is_stall(&Failure::ShuttingDown));
    }

    #[test]
    fn places_are_read_as_they_are_written() {
        for is_all in [true, false] {
            assert_eq!(parse_place(is_all, &written(is_all, 71)), Some(71));
            assert_eq!(parse_place(is_all, "x"), None);
        }
        assert_eq!(written(true, 5), "C:5/P:5");
    }

    #[test]
    fn the_same_message_is_parked_under_the_same_id() {
        assert_eq!(id_of(&["a", "b"]), id_of(&["a", "b"]));
        assert_ne!(id_of(&["a", "b"]), id_of(&["a", "c"]));
    }
}
