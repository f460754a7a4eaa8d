//! The history of an inline projection, folded outside `apply` with the same rules.

use std::collections::{BTreeMap, BTreeSet};

use annals_core::projection::Inline;
use annals_core::projection::inline::{Document, InlineEvent};
use annals_core::{Position, Timestamp};
use annals_projector::messages::{Change, Event, Fold, Folded, Handling, Outcome, Source};
use bytes::Bytes;

use super::states::StateSource;
use crate::status::Failure;

/// Events that are folded at once, on a thread of the async runtime: a millisecond or two.
const EVENTS_MAX: usize = 1_000;

/// Returns the source of a script that would select the same events.
pub(super) fn source(inline: &Inline) -> Source {
    Source {
        all: inline.category().is_none(),
        categories: inline.category().into_iter().map(str::to_owned).collect(),
        event_types: inline.event_types().map(str::to_owned).collect(),
        ..Source::default()
    }
}

/// Folds the first events, one at least. A state without bytes is one that was removed. Also returns the
/// number of operations that did nothing.
pub(super) async fn fold(
    inline: &Inline,
    events: &[Event],
    scope: &Fold,
    states: StateSource<'_>,
) -> Result<(Folded, u64), Failure> {
    let outcomes =
        vec![Outcome { handling: Handling::Folded.into(), ..Outcome::default() }; events.len().min(EVENTS_MAX)];
    // Partitions may have failed under a script that this definition has replaced.
    let is_held = |partition: &str, at: Position| {
        scope.blocked.iter().any(|own| own == partition)
            || scope.only.as_ref().is_some_and(|only| only.after.get(partition).is_none_or(|after| at.get() <= *after))
    };
    let (events, partitions): (Vec<_>, Vec<_>) = events[..outcomes.len()]
        .iter()
        .map(inline_event)
        .map(|event| (event, inline.partition(&event)))
        .filter(|(event, partition)| !partition.as_ref().is_some_and(|name| is_held(name.as_str(), event.position)))
        .unzip();
    let mut lacking: BTreeSet<String> = partitions.iter().flatten().map(|name| name.as_str().to_owned()).collect();
    let mut documents = BTreeMap::new();
    while !lacking.is_empty() {
        for stored in states.load(lacking.iter().cloned().collect()).await? {
            lacking.remove(&stored.partition);
            documents.insert(stored.partition, stored.state.map(|json| Document::decode(&json)).unwrap_or_default());
        }
    }
    let mut missed = 0;
    for (event, partition) in events.iter().zip(&partitions) {
        let Some(handler) = inline.handler(event.stream, event.event_type) else { continue };
        let document = partition.as_ref().and_then(|name| documents.get_mut(name.as_str()));
        missed += document.map_or(1, |document| handler.fold(document, event));
    }
    let changes = documents.into_iter().map(|(partition, document)| {
        let state = if document.is_empty() { Bytes::new() } else { document.encode() };
        Change { partition, state, ..Change::default() }
    });
    Ok((Folded { outcomes, changes: changes.collect(), ..Folded::default() }, missed))
}

fn inline_event(event: &Event) -> InlineEvent<'_> {
    InlineEvent {
        stream: &event.stream,
        revision: event.revision,
        position: Position::new(event.position),
        event_type: &event.r#type,
        created: Timestamp::from_ticks(event.created_ticks),
        data: &event.data,
        metadata: &event.metadata,
    }
}
