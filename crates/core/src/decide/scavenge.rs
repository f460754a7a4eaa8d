//! Decides the commands of a scavenge ([`crate::scavenge`]).

use annals_system_streams::is_permanent;
use bytes::Bytes;
use uuid::Uuid;

use super::{Decision, Heads, Placing, own_event};
use crate::erasure::Holds;
use crate::event::{Content, EventType};
use crate::scavenge::{ALL, Answer, Facts, Parent, Phase, Reclaim, Scavenge, is_gone, keeps_data};
use crate::{Outcome, Position, Registers, Revision, StreamName, Timestamp, snapshot};

const STARTED: &str = "$scavengeStarted";
const COMPLETED: &str = "$scavengeCompleted";

/// Starts a scavenge. Only one runs at a time: if one is running, its state is the outcome.
pub(super) fn decide_start<H: Heads>(heads: &H, id: Uuid) -> Result<Decision, H::Error> {
    let last = heads.registers().scavenge;
    // The same id means that the request was retried.
    if let Some(last) = last.filter(|last| last.is_running() || last.id == id) {
        let carried_out = last.id == id;
        return Ok(Decision::of(Outcome::Scavenge(Answer {
            carried_out,
            last: Some(last),
        })));
    }
    let scavenge = Scavenge {
        id,
        phase: Phase::Running,
        started: heads.time(),
        ended: None,
        point: heads.tail(),
        cursor: Position::START,
        events: 0,
        bytes: 0,
        commands: last.map_or(0, |last| last.commands),
    };
    if scavenge.point == Position::START {
        return end(heads, scavenge, Phase::Completed);
    }
    let report = format!(
        r#"{{"scavengeId":"{id}","point":{},"startedAt":{}}}"#,
        scavenge.point,
        scavenge.started.ticks()
    );
    changed(heads, scavenge, Some((STARTED, report)))
}

pub(super) fn decide_stop<H: Heads>(heads: &H, id: Option<Uuid>) -> Result<Decision, H::Error> {
    let last = heads.registers().own_scavenge();
    match last.filter(|last| last.is_running() && id.is_none_or(|id| id == last.id)) {
        Some(running) => end(heads, running, Phase::Stopped),
        None => Ok(Decision::of(Outcome::Scavenge(Answer {
            carried_out: false,
            last,
        }))),
    }
}

pub(super) fn decide_reclaim<H: Heads>(heads: &H, step: &Reclaim) -> Result<Decision, H::Error> {
    let last = heads.registers().scavenge;
    let is_next = |last: &Scavenge| {
        let within = step.from < step.through && step.through <= last.point;
        last.is_running() && last.id == step.scavenge && last.cursor == step.from && within
    };
    let Some(mut scavenge) = last.filter(is_next) else {
        // The step is from an earlier leader, or was already applied.
        return Ok(Decision::of(Outcome::Scavenge(Answer {
            carried_out: false,
            last,
        })));
    };

    // The leader only proposes candidates. Check each one against the current heads.
    let mut reclaimed = Vec::with_capacity(step.positions.len());
    let mut examined = step.from;
    let holds = heads.holds()?;
    for position in &step.positions {
        if *position <= examined || *position > step.through {
            continue;
        }
        examined = *position;
        let event = heads.event(*position)?;
        if is_protected(heads, &holds, &event) {
            continue;
        }
        let head = heads.head(&event.stream)?;
        let started = scavenge.started;
        let is_gone_with = |expired_at: Option<Timestamp>| -> Result<bool, H::Error> {
            let parent = snapshot::parent(&event.stream)
                .map(|parent| self::parent(heads, &parent, expired_at))
                .transpose()?;
            Ok(is_gone(*position, &event, &head, parent.as_ref(), started))
        };
        // The age of a parent's events takes a search, which most snapshots and all metadata do not need.
        if is_gone_with(None)? || is_gone_with(Some(started))? {
            scavenge.events += 1;
            if !keeps_data(&event.stream) {
                scavenge.bytes += event.bytes;
            }
            reclaimed.push(*position);
        }
    }

    // Advance the cursor. The scavenge completes when the cursor reaches its end point.
    scavenge.cursor = step.through;
    scavenge.commands += u64::from(!reclaimed.is_empty());
    let decision = if scavenge.cursor == scavenge.point {
        end(heads, scavenge, Phase::Completed)?
    } else {
        changed(heads, scavenge, None)?
    };
    Ok(Decision {
        reclaimed,
        ..decision
    })
}

/// Reclaims events of system streams that the leader has found to be expired.
///
/// The retention is not checked again, so that it can change without a new cluster version. But whatever the
/// leader proposes, no event of an application is reclaimed. A running scavenge counts the events as its own.
pub(super) fn decide_expire<H: Heads>(
    heads: &H,
    positions: &[Position],
) -> Result<Decision, H::Error> {
    let holds = heads.holds()?;
    let mut reclaimed = Vec::with_capacity(positions.len());
    let mut bytes = 0;
    let mut examined = Position::START;
    for position in positions {
        if *position <= examined || *position > heads.tail() {
            continue;
        }
        examined = *position;
        let event = heads.event(*position)?;
        let may_expire = event.stream.is_system()
            && event.revision != Revision::TOMBSTONE
            && event.stream.subject().is_none()
            && !keeps_data(&event.stream);
        if may_expire && !is_protected(heads, &holds, &event) {
            bytes += event.bytes;
            reclaimed.push(*position);
        }
    }

    // A node that catches up learns from the total that it lacks stubs.
    let before = heads.registers();
    let events = reclaimed.len() as u64;
    let running = before.scavenge.filter(Scavenge::is_running);
    let registers = Registers {
        expired: Some(before.expired.unwrap_or(0) + events),
        scavenge: running.map(|running| Scavenge {
            events: running.events + events,
            bytes: running.bytes + bytes,
            ..running
        }),
        ..Registers::default()
    };
    let outcome = Outcome::Scavenge(Answer {
        carried_out: true,
        last: registers.scavenge.or(before.scavenge),
    });
    Ok(Decision {
        reclaimed,
        registers,
        ..Decision::of(outcome)
    })
}

/// True if an event is kept whatever became of its stream. A projection's runner reads its definition.
fn is_protected<H: Heads>(heads: &H, holds: &Holds, event: &Facts) -> bool {
    let stream = event.stream.as_str();
    is_permanent(stream)
        || holds.covering(stream).is_some()
        || heads
            .projections()
            .is_defined_by(&event.stream, event.revision)
}

/// Returns a stream as its snapshots depend on it. Without a point in time, no event counts as expired.
fn parent<H: Heads>(
    heads: &H,
    stream: &StreamName,
    now: Option<Timestamp>,
) -> Result<Parent, H::Error> {
    let head = heads.head(stream)?;
    let position_of = |revision: u64| -> Result<Option<Position>, H::Error> {
        let event = heads.event_at(stream, Revision::saturating(revision))?;
        Ok(event.map(|(_, position)| position))
    };

    // Timestamps never decrease along a stream, so a binary search finds the first event that has not expired.
    let mut low = head.first_visible().get();
    let mut high = Revision::after(head.last).get();
    if let Some((now, seconds)) = now.zip(head.metadata.max_age_seconds) {
        // Often all have expired, so the last one is examined first.
        let mut probe = high.saturating_sub(1);
        while low < high {
            let at = position_of(probe)?.expect("revisions are dense");
            if heads.event(at)?.created < now.minus_seconds(seconds) {
                low = probe + 1;
            } else {
                high = probe;
            }
            probe = low + (high - low) / 2;
        }
    }
    let first = position_of(low)?;
    Ok(Parent { head, first })
}

fn end<H: Heads>(heads: &H, scavenge: Scavenge, phase: Phase) -> Result<Decision, H::Error> {
    let ended = heads.time();
    let scavenge = Scavenge {
        phase,
        ended: Some(ended),
        ..scavenge
    };
    let Scavenge {
        id,
        started,
        cursor,
        point,
        events,
        bytes,
        ..
    } = scavenge;
    let result = if phase == Phase::Completed {
        "Success"
    } else {
        "Stopped"
    };
    let seconds = (ended.ticks().saturating_sub(started.ticks())) / Timestamp::TICKS_PER_SECOND;
    let time = format!(
        "{:02}:{:02}:{:02}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    );
    let report = format!(
        r#"{{"scavengeId":"{id}","result":"{result}","error":"","timeTaken":"{time}","spaceSaved":{bytes},"eventsReclaimed":{events},"position":{cursor},"point":{point}}}"#
    );
    changed(heads, scavenge, Some((COMPLETED, report)))
}

/// Records the new state of the scavenge, and the events about it.
fn changed<H: Heads>(
    heads: &H,
    scavenge: Scavenge,
    report: Option<(&'static str, String)>,
) -> Result<Decision, H::Error> {
    let outcome = Outcome::Scavenge(Answer {
        carried_out: true,
        last: Some(scavenge),
    });
    let mut place = Placing::new(heads);
    if let Some((event_type, json)) = report {
        let stream = scavenge.stream();
        if let Some(revision) = write_event(
            &mut place,
            heads,
            &stream,
            event_type,
            Content::Json,
            json.into(),
        )? {
            let all = StreamName::new(ALL).expect("the name of a stream");
            let link = format!("{revision}@{stream}").into();
            write_event(
                &mut place,
                heads,
                &all,
                EventType::LINK,
                Content::Binary,
                link,
            )?;
        }
    }
    let registers = Registers {
        scavenge: Some(scavenge),
        ..Registers::default()
    };
    Ok(Decision {
        registers,
        events: place.into_events(),
        ..Decision::of(outcome)
    })
}

/// Writes an event of our own and returns its revision. `None` if the stream has a tombstone:
/// nothing may follow it.
fn write_event<H: Heads>(
    place: &mut Placing<'_, H>,
    heads: &H,
    stream: &StreamName,
    event_type: &'static str,
    content: Content,
    data: Bytes,
) -> Result<Option<Revision>, H::Error> {
    if heads.head(stream)?.tombstoned {
        return Ok(None);
    }
    let event = own_event(stream, place.next_position(), event_type, content, data);
    place.event(stream, event).map(Some)
}
