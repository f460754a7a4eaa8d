//! Decides which generations of a projection may have received erased content, and in which partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use annals_core::projection::Projection;
use annals_core::{Position, StreamName};
use annals_log::blocking;

use super::history::{History, Run};
use super::inputs::{Input, InputKind, Inputs};
use crate::feed::NO_END;

/// The places in which a projection may have erased content.
pub(super) struct Exposure {
    /// The current generations whose states may have it, by number.
    pub(super) states: BTreeMap<u32, Arc<Reach>>,
    /// The current generations whose fault reason may quote it. A failed event is after the checkpoint.
    pub(super) quoting: Vec<u32>,
    /// What the generations that are or were live have received. Only they write events.
    pub(super) outputs: Option<Arc<Reach>>,
    /// True if the projection exists.
    pub(super) exists: bool,
}

/// The inputs that some runs of a projection have received.
pub(super) struct Reach {
    /// The position of the first input.
    pub(super) first: Position,
    /// The position of the last redaction of one.
    pub(super) redacted_at: Position,
    /// The same for each stream that has inputs.
    pub(super) streams: BTreeMap<StreamName, Received>,
    /// The positions of the erased events and of the links to them.
    pub(super) positions: BTreeSet<Position>,
    /// True if links with unknown targets were received too. They are not in `positions`.
    pub(super) has_lost_link: bool,
    /// The reason why the content may be in other partitions than those of `streams`, if it may.
    pub(super) obstacle: Option<&'static str>,
}

/// The inputs that were received from one stream.
#[derive(Clone, Copy)]
pub(super) struct Received {
    /// The position of the first one.
    pub(super) first: Position,
    /// The position of the last redaction of one.
    pub(super) redacted_at: Position,
}

impl Received {
    fn and(self, other: Received) -> Received {
        Received {
            first: self.first.min(other.first),
            redacted_at: self.redacted_at.max(other.redacted_at),
        }
    }
}

const NOT_BY_STREAM: &str = "its states do not each follow from one stream";
const UNKNOWN_SCRIPT: &str = "it has had too many different scripts to trace what each one read";
const LOST_LINK: &str = "it has followed links that were scavenged, so their targets are unknown";

impl Exposure {
    /// `entry` is the projection at its fence, or `None` if it was deleted. `tail` is a later position.
    pub(super) async fn of(
        history: &Arc<History>,
        inputs: &Arc<Inputs>,
        entry: Option<Arc<Projection>>,
        tail: Position,
    ) -> Exposure {
        let history = Arc::clone(history);
        let inputs = Arc::clone(inputs);
        blocking(move || Exposure::compute(&history, &inputs, entry.as_deref(), tail)).await
    }

    fn compute(
        history: &History,
        inputs: &Inputs,
        entry: Option<&Projection>,
        tail: Position,
    ) -> Exposure {
        // Find how far each current generation has read. A restore can make it fold everything again.
        let mut spans = BTreeMap::new();
        for generation in entry.iter().flat_map(|entry| entry.generations()) {
            let is_attached = entry.is_some_and(|entry| entry.inline.is_some());
            let through = if is_attached {
                tail
            } else {
                generation.checkpoint.position
            };
            let span = Span {
                through,
                is_recomputed: generation.recomputed_through.is_some(),
            };
            spans.insert(generation.number, span);
        }

        let mut exposure = Exposure {
            states: BTreeMap::new(),
            quoting: Vec::new(),
            outputs: None,
            exists: entry.is_some(),
        };
        for (&number, &span) in &spans {
            let runs = || history.runs.iter().filter(|run| run.generation == number);
            if let Some(reach) = Reach::of(runs().map(|run| (run, span)), inputs) {
                exposure.states.insert(number, Arc::new(reach));
            }
            let with_failed_event = Span {
                through: span.through.next(),
                ..span
            };
            let is_faulted = entry.is_some_and(|entry| entry.fault(number).is_some());
            let has_failed_input = is_faulted
                && Reach::of(runs().map(|run| (run, with_failed_event)), inputs).is_some();
            if has_failed_input || exposure.states.contains_key(&number) {
                exposure.quoting.push(number);
            }
        }

        // A restore moves the checkpoint back, but keeps what was written from the earlier states.
        for generation in entry.iter().flat_map(|entry| entry.generations()) {
            let restored = generation.recomputed_through.unwrap_or_default();
            let ever_folded = restored.max(generation.quiet_through);
            spans
                .entry(generation.number)
                .and_modify(|span| span.through = span.through.max(ever_folded));
        }

        // A generation that is gone may have read everything up to its end.
        let live_runs = history.runs.iter().filter(|run| run.is_live);
        let mut ever_live: BTreeSet<u32> = live_runs.map(|run| run.generation).collect();
        ever_live.extend(entry.map(|entry| entry.live.number));
        let writers = history
            .runs
            .iter()
            .filter(|run| ever_live.contains(&run.generation));
        let span_of = |run: &Run| spans.get(&run.generation).copied().unwrap_or(Span::ALL);
        exposure.outputs = Reach::of(writers.map(|run| (run, span_of(run))), inputs).map(Arc::new);
        exposure
    }

    pub(super) fn is_empty(&self) -> bool {
        self.quoting.is_empty() && self.outputs.is_none()
    }

    /// Returns the reason why the states cannot be corrected one partition at a time, if there is one.
    pub(super) fn obstacle(&self) -> Option<&'static str> {
        self.states.values().find_map(|reach| reach.obstacle)
    }
}

/// True if any run of a projection selects one of the inputs, whatever its checkpoint is.
pub(super) async fn selects_any(history: &Arc<History>, inputs: &Arc<Inputs>) -> bool {
    let history = Arc::clone(history);
    let inputs = Arc::clone(inputs);
    blocking(move || Reach::of(history.runs.iter().map(|run| (run, Span::ALL)), &inputs).is_some())
        .await
}

/// The part of the log that a generation has read.
#[derive(Clone, Copy)]
struct Span {
    /// The last position, inclusive.
    through: Position,
    /// True if a later run may have folded the events of an earlier one again.
    is_recomputed: bool,
}

impl Span {
    const ALL: Span = Span {
        through: NO_END,
        is_recomputed: true,
    };
}

impl Reach {
    /// Returns the inputs that these runs have received, or `None` if they have received none.
    fn of<'h>(runs: impl Iterator<Item = (&'h Run, Span)>, inputs: &Inputs) -> Option<Reach> {
        let runs: Vec<_> = runs.collect();
        let mut streams: BTreeMap<StreamName, Received> = BTreeMap::new();
        let mut positions = BTreeSet::new();
        let mut has_lost_link = false;
        for (run, span) in &runs {
            let through = span.through.min(run.ended_at.unwrap_or(NO_END));
            for input in &inputs.list {
                // A lost link stands for the later ones too.
                let is_lost = matches!(input.kind, InputKind::LostLink);
                let is_after_start = input.position > run.after || span.is_recomputed || is_lost;
                if !is_after_start || input.position > through {
                    continue;
                }

                // A generation that was created after the redaction has seen only the stub.
                let redaction = redaction_if_selected(run, input, inputs);
                let Some(redacted_at) = redaction.filter(|at| run.created_at < *at) else {
                    continue;
                };
                if is_lost {
                    has_lost_link = true;
                } else {
                    positions.insert(input.position);
                }
                let received = Received {
                    first: input.position,
                    redacted_at,
                };
                let known = streams.entry(input.stream.clone()).or_insert(received);
                *known = known.and(received);
            }
        }
        let Received { first, redacted_at } = streams.values().copied().reduce(Received::and)?;

        // A later script that selects none of the inputs can still spread what is in the states.
        let mut obstacle = has_lost_link.then_some(LOST_LINK);
        for (run, _) in &runs {
            if run.ended_at.is_some_and(|end| end < first) || run.created_at > redacted_at {
                continue;
            }
            match &run.script {
                Some(script) if script.is_by_stream => {}
                Some(_) => obstacle = Some(NOT_BY_STREAM),
                None => obstacle = Some(UNKNOWN_SCRIPT),
            }
        }
        Some(Reach {
            first,
            redacted_at,
            streams,
            positions,
            has_lost_link,
            obstacle,
        })
    }
}

/// If a run selects an input, returns the position of the redaction that removed its content.
fn redaction_if_selected(run: &Run, input: &Input, inputs: &Inputs) -> Option<Position> {
    // An unknown script may select anything.
    let filter = run.script.as_ref().map(|script| &script.filter);
    let follows_to = |event_type: &str| {
        filter.is_none_or(|filter| {
            filter.source().handles_type(event_type) && filter.follows_links_in(&input.stream)
        })
    };
    match &input.kind {
        InputKind::Event(event) => filter
            .is_none_or(|filter| filter.may_receive(&input.stream, &event.event_type))
            .then_some(event.redacted_at),
        InputKind::Link(target) => follows_to(&target.event_type).then_some(target.redacted_at),
        InputKind::LostLink => {
            let possible = inputs.types.iter().filter(|(of, _)| follows_to(of));
            possible.map(|(_, redacted_at)| *redacted_at).max()
        }
    }
}

#[cfg(test)]
mod tests {
    use annals_core::conventions::CategoryRule;
    use annals_core::erasure::RedactedEvent;
    use annals_core::projection::{Reason, RunStatus};
    use annals_projector::messages::Source;

    use super::super::history::Script;
    use super::super::history::tests::history_of;
    use super::*;
    use crate::fixtures;
    use crate::source::SourceFilter;

    fn script(category: &str, is_by_stream: bool) -> Option<Arc<Script>> {
        let source = Source {
            categories: vec![category.to_owned()],
            all_events: true,
            ..Source::default()
        };
        Some(Arc::new(Script {
            filter: SourceFilter::of(source, false, CategoryRule::DEFAULT).expect("a valid source"),
            is_by_stream,
        }))
    }

    fn at_checkpoint(position: u64) -> Projection {
        let mut entry = fixtures::projection();
        entry.live.checkpoint.position = Position::new(position);
        entry
    }

    /// Returns the exposure to an event of `user-1` that was redacted at position 100.
    fn exposure(history: &History, entry: &Projection, position: u64) -> Exposure {
        let event = RedactedEvent {
            stream: "user-1".to_owned(),
            revision: 0,
            position,
            id: uuid::Uuid::nil(),
            event_type: "Registered".to_owned(),
        };
        let inputs = Inputs::new(&[event], Arc::default(), |_| Ok(Position::new(100)));
        let inputs = inputs.expect("a valid event");
        Exposure::compute(history, &inputs, Some(entry), Position::new(200))
    }

    /// Returns the history of a projection that was updated at position 20, with its checkpoint at 15.
    fn updated(old: Option<Arc<Script>>, new: Option<Arc<Script>>) -> History {
        let mut second = at_checkpoint(15);
        second.definition = second.definition.next();
        let mut history = history_of(&[fixtures::projection(), second]);
        history.runs[0].script = old;
        history.runs[1].script = new;
        history
    }

    #[test]
    fn an_event_after_the_checkpoint_is_only_in_the_reason_of_a_fault() {
        let mut history = history_of(&[fixtures::projection()]);
        history.runs[0].script = script("user", true);
        assert_eq!(exposure(&history, &at_checkpoint(50), 50).states.len(), 1);
        assert!(exposure(&history, &at_checkpoint(49), 50).is_empty());

        let mut faulted = at_checkpoint(49);
        faulted.status = RunStatus::Faulted(Reason::new("ada"));
        let found = exposure(&history, &faulted, 50);
        assert!(found.states.is_empty());
        assert_eq!(found.quoting, [1]);
    }

    #[test]
    fn a_restore_that_discards_the_states_keeps_the_outputs_exposed() {
        let mut history = history_of(&[fixtures::projection()]);
        history.runs[0].script = script("user", true);
        let mut restored = at_checkpoint(0);
        restored.live.recomputed_through = Some(Position::new(60));
        let found = exposure(&history, &restored, 50);
        assert!(found.states.is_empty());
        assert!(found.outputs.is_some());
    }

    #[test]
    fn each_script_counts_only_for_the_events_of_its_time() {
        let entry = at_checkpoint(90);
        let narrowed = updated(script("user", true), script("order", true));
        assert!(!exposure(&narrowed, &entry, 12).is_empty());
        assert!(exposure(&narrowed, &entry, 25).is_empty());

        let widened = updated(script("order", true), script("user", true));
        assert!(exposure(&widened, &entry, 12).is_empty());
        assert!(!exposure(&widened, &entry, 25).is_empty());
    }

    #[test]
    fn a_later_or_an_unknown_script_can_prevent_a_refold() {
        let obstacle = |old, new| exposure(&updated(old, new), &at_checkpoint(90), 12).obstacle();
        assert_eq!(obstacle(script("user", true), script("order", true)), None);
        assert_eq!(
            obstacle(script("user", true), script("order", false)),
            Some(NOT_BY_STREAM)
        );
        assert_eq!(obstacle(None, script("order", true)), Some(UNKNOWN_SCRIPT));
    }

    #[test]
    fn a_generation_that_was_created_after_the_redaction_is_clean() {
        let mut history = history_of(&[fixtures::projection()]);
        history.runs[0].script = script("user", false);
        history.runs[0].created_at = Position::new(101);
        assert!(exposure(&history, &at_checkpoint(150), 50).is_empty());
    }
}
