//! Folds the history of an inline projection outside `apply`, with the same rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annals_core::projection::inline::{Document, InlineEvent};
use annals_core::projection::{Inline, Partition};
use annals_core::{Position, Timestamp};
use annals_log::{Failure, blocking};
use annals_projector::messages::{Change, Event, Fold, Folded, Handling, Outcome, Source};
use bytes::Bytes;

use crate::states::StateSource;

/// The maximum number of events in a batch.
const EVENTS_MAX: usize = 1_000;

/// Returns the source of a script that would select the same events.
pub(crate) fn source(inline: &Inline) -> Source {
    Source {
        all: inline.category().is_none(),
        categories: inline.category().into_iter().map(str::to_owned).collect(),
        event_types: inline.event_types().map(str::to_owned).collect(),
        ..Source::default()
    }
}

/// Folds a non-empty prefix of the events. An empty state means that it was removed. Also returns the
/// number of operations that did nothing.
pub(crate) async fn fold(
    inline: &Arc<Inline>,
    events: &[Event],
    options: &Fold,
    states: StateSource<'_>,
) -> Result<(Folded, u64), Failure> {
    let events = events[..events.len().min(EVENTS_MAX)].to_vec();
    let outcomes = vec![
        Outcome {
            handling: Handling::Folded.into(),
            ..Outcome::default()
        };
        events.len()
    ];

    // Find the partitions. Events can be large, so they are scanned off the async threads.
    let rules = inline.clone();
    let mut routed = blocking(move || {
        let route = |event: Event| (partition_of(&rules, &event), event);
        events.into_iter().map(route).collect::<Vec<_>>()
    })
    .await;

    // Partitions may have failed under a script that this definition has replaced.
    routed.retain(|(partition, event)| match partition {
        Some(name) => !is_held(options, name.as_str(), event.position),
        None => true,
    });

    // Load their documents.
    let partitions = routed
        .iter()
        .filter_map(|(partition, _)| partition.as_ref());
    let mut lacking: BTreeSet<String> = partitions.map(|name| name.as_str().to_owned()).collect();
    let mut documents = BTreeMap::new();
    while !lacking.is_empty() {
        for stored in states.load(lacking.iter().cloned().collect()).await? {
            lacking.remove(&stored.partition);
            documents.insert(
                stored.partition,
                stored
                    .state
                    .map(|json| Document::decode(&json))
                    .unwrap_or_default(),
            );
        }
    }

    let rules = inline.clone();
    let (changes, missed) = blocking(move || fold_into(&rules, &routed, documents)).await;
    Ok((
        Folded {
            outcomes,
            changes,
            ..Folded::default()
        },
        missed,
    ))
}

/// Returns true if the options exclude the event at this position from being folded into its partition.
fn is_held(options: &Fold, partition: &str, position: u64) -> bool {
    if options.blocked.iter().any(|blocked| blocked == partition) {
        return true;
    }
    let Some(only) = &options.only else {
        return false;
    };
    match only.after.get(partition) {
        Some(folded_through) => position <= *folded_through,
        None => true,
    }
}

/// Returns the partition of an event, or `None` if it has no key, or the projection does not select it.
fn partition_of(inline: &Inline, event: &Event) -> Option<Partition> {
    inline.handler(&event.stream, event.category.as_deref(), &event.r#type)?;
    inline.partition(&Inline::scan([inline], inline_event(event)))
}

/// Folds events into the documents of their partitions. Also returns the number of operations that did nothing.
fn fold_into(
    inline: &Inline,
    routed: &[(Option<Partition>, Event)],
    mut documents: BTreeMap<String, Document>,
) -> (Vec<Change>, u64) {
    let mut missed = 0;
    for (partition, event) in routed {
        let Some(handler) = inline.handler(&event.stream, event.category.as_deref(), &event.r#type)
        else {
            continue;
        };
        missed += match partition
            .as_ref()
            .and_then(|name| documents.get_mut(name.as_str()))
        {
            Some(document) => handler.fold(document, &Inline::scan([inline], inline_event(event))),
            None => 1,
        };
    }
    let changes = documents.into_iter().map(|(partition, document)| {
        let state = if document.is_empty() {
            Bytes::new()
        } else {
            document.encode()
        };
        Change {
            partition,
            state,
            ..Change::default()
        }
    });
    (changes.collect(), missed)
}

fn inline_event(event: &Event) -> InlineEvent<'_> {
    InlineEvent {
        stream: &event.stream,
        category: event.category.as_deref(),
        revision: event.revision,
        position: Position::new(event.position),
        event_type: &event.r#type,
        created: Timestamp::from_ticks(event.created_ticks),
        created_by: event.created_by.as_deref(),
        data: &event.data,
        metadata: &event.metadata,
    }
}
