//! The tasks that modify projections, fix faulted ones and read their states.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use annals_checker::history::{
    Expected, Faulted, FinalStates, Folded, Nanos, NodeNumber, Outcome, ProjectionStep, StateRead,
};
use anyhow::{Context as _, Result};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::watch;
use tokio::time::Instant;

use super::calls::Demand;
use super::scripts::Style;
use super::{PAUSE, Projecting, Shared, calls};
use crate::board::COLD;
use crate::calls::{Draft, Terms, append_awaiting};
use crate::payload::{Event, Generation, fresh_id};
use crate::wire::Wire;

/// The interval between two checks for a faulted projection.
const LOOK_EVERY: Duration = Duration::from_millis(300);

/// The pause between two reads of a node that is polled.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Positions after an event that made a script loop, up to which the next script returns. Some
/// seconds of a run.
const SPARED: u64 = 2_000;

/// The streams of a category that are read, and how often one takes the place of another: see the
/// table of the board.
const SLOTS: u32 = 12;
const GENERATIONS: u32 = 3;

/// Processes that append here have numbers from this one on, far above those of the load.
const WRITERS_FROM: u32 = 100_000_000;

/// Returns a separate random number generator for each task.
pub(super) fn rng(shared: &Shared, task: u64) -> StdRng {
    StdRng::seed_from_u64(
        shared.plan.seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ (0x7072_6f6a << 16) ^ task,
    )
}

/// Disables and enables a projection, and updates, resets or rebuilds it, until it is released.
pub(super) async fn change(
    shared: Arc<Shared>,
    projecting: Arc<Projecting>,
    mut released: watch::Receiver<bool>,
) {
    let mut rng = rng(&shared, 300 + u64::from(projecting.number));
    for edition in 1.. {
        let pause = shared.plan.change_every.mul_f64(rng.random_range(0.5..1.5));
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            _ = released.wait_for(|released| *released) => return,
        }
        let deadline = Instant::now() + shared.plan.timeout;
        // What fails here is tried another time, or when the projection is released.
        if projecting.style == Style::Rebuilt {
            // Do not retry: the checker has to know which requests may still be in flight.
            if shared
                .insist(&mut rng, Instant::now(), |wire| {
                    calls::rebuild(wire, &projecting, edition)
                })
                .await
                .is_ok()
            {
                shared.record(&projecting, ProjectionStep::Rebuilding(edition));
            }
        } else if projecting.script.is_reset && rng.random_ratio(1, 3) {
            let _ = shared
                .insist(&mut rng, deadline, |wire| calls::reset(wire, &projecting))
                .await;
        } else if rng.random_ratio(1, 3) {
            let _ = shared
                .insist(&mut rng, deadline, |wire| calls::update(wire, &projecting))
                .await;
            continue;
        }
        let write_checkpoint = rng.random();
        let time = Duration::from_millis(rng.random_range(0..600));
        let disable = |wire| calls::disable(wire, &projecting, write_checkpoint);
        let _ = shared.insist(&mut rng, deadline, disable).await;
        tokio::time::sleep(time).await;
        let enable = |wire| calls::enable(wire, &projecting);
        while shared
            .insist(&mut rng, Instant::now(), enable)
            .await
            .is_err()
            && !*released.borrow()
        {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Records when an event has faulted a projection, and makes the projection resume.
pub(super) async fn mend(shared: Arc<Shared>, projecting: Arc<Projecting>) {
    let mut rng = rng(&shared, 400 + u64::from(projecting.number));
    // The last recorded fault. A lagging node may report it again.
    let mut known = -1;
    loop {
        tokio::time::sleep(LOOK_EVERY).await;
        let Some(node) = shared.endpoints.choose(&mut rng) else {
            continue;
        };
        let look = |wire| calls::statistics(wire, &projecting);
        let Ok(told) = shared.ask(node, look).await else {
            continue;
        };
        if !told.status.contains("Faulted") && !told.state_reason.contains("first:") {
            continue;
        }
        // No event explains that a whole projection stops where only a partition should, or the reverse.
        let is_as_due = told.status.contains("Faulted") != (projecting.style == Style::Throws);
        let position = position(&told.state_reason).filter(|_| is_as_due);
        if told.version > known {
            known = told.version;
            let time = shared.recorder.now();
            let version = told.version;
            let reason = told.state_reason;
            let faulted = Faulted {
                time,
                version,
                position,
                reason,
            };
            shared.record(&projecting, ProjectionStep::Faulted(faulted));
        }
        if projecting.style == Style::Throws && rng.random_ratio(3, 4) {
            // It fails again, and more of its events are held meanwhile.
            let _ = shared
                .ask(node, |wire| calls::retry(wire, &projecting))
                .await;
            continue;
        }
        if let Some(position) = position {
            projecting
                .spared
                .fetch_max(position + SPARED, Ordering::Relaxed);
        }
        let deadline = Instant::now() + shared.plan.timeout;
        let update = |wire| calls::update(wire, &projecting);
        // It is found again if this fails.
        let _ = shared.insist(&mut rng, deadline, update).await;
    }
}

/// Extracts the event's position from the reason for which a projection is faulted.
fn position(reason: &str) -> Option<u64> {
    let (_, rest) = reason
        .split_once("Event Position: C:")
        .or(reason.split_once("at position "))?;
    rest.split_once(['/', ':'])?.0.parse().ok()
}

/// Reads states repeatedly.
pub(super) async fn read(shared: Arc<Shared>, projections: Vec<Arc<Projecting>>, number: u64) {
    let mut rng = rng(&shared, 500 + number);
    loop {
        tokio::time::sleep(shared.plan.read_every.mul_f64(rng.random_range(0.5..1.5))).await;
        let projecting = &projections[rng.random_range(0..projections.len())];
        let partition = match projecting.script.by_stream {
            true => {
                let slot = rng.random_range(0..SLOTS);
                let generation = rng.random_range(0..GENERATIONS);
                // The categories take turns over the slots.
                let category = &*projecting.script.category;
                let turn = COLD.iter().position(|own| *own == category).unwrap_or(0);
                format!(
                    "{category}-{}.{generation}",
                    slot as usize * COLD.len() + turn
                )
            }
            false => String::new(),
        };
        // Local reads have their own tasks, so that they continue while the others wait.
        let linearizable = number.is_multiple_of(2);
        if let Some(node) = shared.endpoints.choose(&mut rng) {
            // Without a response there is nothing to record.
            let _ = state(&shared, projecting, node, &partition.into(), linearizable).await;
        }
    }
}

/// Reads the single state of each projection in turn, locally from one node.
pub(super) async fn poll(shared: Arc<Shared>, projections: Vec<Arc<Projecting>>, node: NodeNumber) {
    let partition: Arc<str> = "".into();
    for projecting in projections.iter().cycle() {
        // Without a response there is nothing to record.
        let _ = state(&shared, projecting, node, &partition, false).await;
        tokio::time::sleep(POLL_EVERY).await;
    }
}

/// Reads a state and records it.
async fn state(
    shared: &Shared,
    projecting: &Projecting,
    node: NodeNumber,
    partition: &Arc<str>,
    linearizable: bool,
) -> Result<Folded> {
    let demand = if linearizable {
        Demand::Linearizable
    } else {
        Demand::Nothing
    };
    // Connecting takes time, and is not part of the read.
    shared
        .ask(node, |wire| {
            recorded(
                shared,
                projecting,
                wire,
                partition,
                demand,
                (shared.recorder.now(), None),
            )
        })
        .await
}

/// Reads a state and records it, with the time of the first request and the position that the state
/// must include.
async fn recorded(
    shared: &Shared,
    projecting: &Projecting,
    wire: Wire,
    partition: &Arc<str>,
    demand: Demand,
    (invoke, at_least): (Nanos, Option<u64>),
) -> Result<Folded> {
    let node = wire.node;
    let linearizable = demand == Demand::Linearizable;
    let (state, as_of) = calls::state(wire, projecting, partition, demand).await?;
    let time = shared.recorder.now();
    let partition = partition.clone();
    let read = StateRead {
        node,
        invoke,
        time,
        linearizable,
        partition,
        state,
        as_of: Some(as_of),
        at_least,
    };
    shared.record(projecting, ProjectionStep::State(read));
    Ok(state)
}

/// Appends an event and reads a state that must have it, in each of the ways to do that, until released.
pub(super) async fn write_and_read(
    shared: Arc<Shared>,
    mut projections: Vec<Arc<Projecting>>,
    number: u32,
    released: watch::Receiver<bool>,
) {
    // A reset may come between the wait and the read.
    projections.retain(|projecting| !projecting.script.is_reset);
    let mut rng = rng(&shared, 600 + u64::from(number));
    let plan = shared.plan;
    let mut terms = Terms {
        process: WRITERS_FROM * (number + 1),
        timeout: plan.timeout,
        tell_deadline: true,
        requires_leader: false,
    };
    while !*released.borrow() {
        tokio::time::sleep(plan.read_every).await;
        let projecting = &projections[rng.random_range(0..projections.len())];
        let Some((writer, other)) = shared
            .endpoints
            .choose(&mut rng)
            .zip(shared.endpoints.choose(&mut rng))
        else {
            continue;
        };
        let Ok(wire) = Wire::connect(&shared.endpoints, writer, plan.connect_timeout, None).await
        else {
            continue;
        };
        let stream: Arc<str> = format!("{}-own{number}", projecting.script.category).into();
        let partition = if projecting.script.by_stream {
            stream.clone()
        } else {
            "".into()
        };
        let draft = Draft {
            stream,
            expected: Expected::Any,
            events: vec![Event::new(fresh_id(&mut rng), Generation::V1, 16)],
        };
        let awaited = rng.random_ratio(1, 3).then(|| projecting.name());
        let waits = rng.random();
        let invoke = shared.recorder.now();
        let (done, is_there) =
            append_awaiting(&wire, &shared.recorder, &terms, &draft, awaited).await;
        let Outcome::Acked { position, .. } = done.outcome else {
            // A process has one call in progress at most.
            terms.process += 1;
            continue;
        };
        let read = async |wire: Wire| {
            let demand = match (is_there, projecting.script.inline, waits) {
                (true, ..) => Demand::Nothing,
                (false, true, _) => calls::barrier(wire.clone(), projecting)
                    .await
                    .map(|()| Demand::Nothing)?,
                (false, false, true) => calls::wait(wire.clone(), projecting, position)
                    .await
                    .map(|()| Demand::Nothing)?,
                (false, false, false) => Demand::Position(position),
            };
            recorded(
                &shared,
                projecting,
                wire,
                &partition,
                demand,
                (invoke, Some(position)),
            )
            .await
        };
        // Without a response there is nothing to record.
        let _ = shared
            .ask(if is_there { writer } else { other }, read)
            .await;
    }
}

/// Waits until all nodes have all events in their states, and records these. Each partition comes
/// with the number of its events.
pub(super) async fn finish(
    shared: &Shared,
    projecting: &Projecting,
    partitions: &[(Arc<str>, u64)],
    deadline: Instant,
) -> Result<()> {
    // First read the cluster's current state. If the projection has stalled, these reads show it.
    for linearizable in [true, false] {
        for node in shared.endpoints.nodes() {
            let mut states = Vec::new();
            for (partition, events) in partitions {
                let state = loop {
                    match state(shared, projecting, node, partition, linearizable).await {
                        Ok(state) if state.events >= *events || Instant::now() >= deadline => {
                            break state;
                        }
                        Err(error) if Instant::now() >= deadline + shared.plan.timeout => {
                            return Err(error).with_context(|| {
                                format!(
                                    "cannot read the state of {} on node {node}",
                                    projecting.name()
                                )
                            });
                        }
                        Ok(_) | Err(_) => tokio::time::sleep(PAUSE).await,
                    }
                };
                states.push((partition.clone(), state));
            }
            if !linearizable {
                shared.record(
                    projecting,
                    ProjectionStep::States(FinalStates { node, states }),
                );
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_names_the_event() {
        let reason = "The loops projection failed to process an event.\nHandler: Paid\nEvent Position: C:77/P:77\nMessage:\nx";
        assert_eq!(position(reason), Some(77));
        assert_eq!(position("its owner may not read"), None);
    }
}
