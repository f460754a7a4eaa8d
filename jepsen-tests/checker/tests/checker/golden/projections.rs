//! Projections, written down by hand: projection 1, on the events of category `a`.

use annals_checker::history::{
    Emits, Emitted, EmittedEvent, EmittedKind, EventId, Faulted, FinalStates, Folded, Nanos,
    NodeNumber, Projection, ProjectionStep, Record, Released, Script, StateRead,
};

fn step(step: ProjectionStep) -> Record {
    Record::Projection(Projection {
        projection: 1,
        step,
    })
}

/// A script that has one state, or one for each stream.
pub(crate) fn script(
    by_stream: bool,
    emits: Option<EmittedKind>,
    loops_at: Option<(u64, u64)>,
) -> Record {
    let emits = emits.map(|kind| Emits {
        stream: "out".into(),
        kind,
    });
    step(ProjectionStep::Defined(Script {
        name: "p".into(),
        category: "a".into(),
        by_stream,
        emits,
        loops_at,
        ..Script::default()
    }))
}

/// The state after the events at these positions.
pub(crate) fn folded(positions: &[u64]) -> Folded {
    let order = positions
        .iter()
        .fold(0, |order, position| (order * 31 + position) % 1_000_003);
    Folded {
        events: positions.len() as u64,
        order,
        edition: 0,
    }
}

/// A read of 5 ns from a node.
pub(crate) fn read(
    node: NodeNumber,
    invoke: Nanos,
    linearizable: bool,
    partition: &str,
    positions: &[u64],
) -> Record {
    let partition = partition.into();
    let state = folded(positions);
    step(ProjectionStep::State(StateRead {
        node,
        invoke,
        time: invoke + 5,
        linearizable,
        partition,
        state,
        as_of: None,
        at_least: None,
    }))
}

/// The projection has been faulted since this version.
pub(crate) fn faulted(version: i64, position: u64) -> Record {
    step(ProjectionStep::Faulted(Faulted {
        time: 30,
        version,
        position: Some(position),
        reason: "it took too long".into(),
    }))
}

/// It has version 5 then.
pub(crate) fn released(time: Nanos) -> Record {
    step(ProjectionStep::Released(Released { time, version: 5 }))
}

/// Emitted events: type, data, and the id of the cause.
pub(crate) fn emitted(events: &[(&str, &str, u128)]) -> Record {
    let event = |(kind, data, cause): &(&str, &str, u128)| EmittedEvent {
        kind: (*kind).to_owned(),
        data: (*data).to_owned(),
        cause: Some(EventId(*cause)),
    };
    step(ProjectionStep::Emitted(Emitted {
        events: events.iter().map(event).collect(),
    }))
}

/// The states of a node at the end, by partition.
pub(crate) fn states(node: NodeNumber, states: &[(&str, &[u64])]) -> Record {
    let states = states
        .iter()
        .map(|(partition, positions)| ((*partition).into(), folded(positions)))
        .collect();
    step(ProjectionStep::States(FinalStates { node, states }))
}

/// The same read with other details.
pub(crate) fn with(mut record: Record, change: impl FnOnce(&mut StateRead)) -> Record {
    let Record::Projection(Projection {
        step: ProjectionStep::State(read),
        ..
    }) = &mut record
    else {
        panic!("no read")
    };
    change(read);
    record
}

/// A rebuild was acknowledged.
pub(crate) fn rebuilding(edition: u64) -> Record {
    step(ProjectionStep::Rebuilding(edition))
}
