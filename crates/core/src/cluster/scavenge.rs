//! Scavenges: reclaiming the space of events that no reader of their stream can see.
//!
//! An event is *gone* when no reader of its stream can see it any more: the stream is deleted, or
//! the event is truncated or has expired. It still appears in `$all` and in the indexes until a
//! *scavenge* scans the log, from the start up to a fixed position, and reclaims its space.
//!
//! A scavenge is replicated and runs in many small steps. The leader finds events that are gone and
//! proposes them in a [`crate::Housekeeping::Reclaim`]. Each node checks them again against the
//! heads at that command, so no node reclaims what another keeps. The progress ([`Scavenge`]) is
//! part of the replicated state: a new leader resumes where the old one stopped, and all nodes
//! report the same progress.
//!
//! System streams also have a retention of their own ([`annals_system_streams::Retention`]). The leader
//! applies it with [`crate::Housekeeping::Expire`], which needs no scavenge.
//!
//! A reclaimed event leaves a *stub* with its position, revision, time, id and checksum. Positions
//! and revisions stay dense, the chain hash does not change, and a retry with an exact expected
//! revision is still detected.
//!
//! - A tombstone is never reclaimed. Neither is the latest event of a metastream, unless its stream
//!   is tombstoned. These events define the state of the stream.
//! - No event that a legal hold covers is reclaimed ([`crate::erasure::Hold`]).
//! - Decisions use only the parts of an event that its stub keeps. So a node that has the stub
//!   before it applies the command that made it decides alike. That is why the stub of an event
//!   that describes a stream keeps its data ([`keeps_data`]).

use bytes::{BufMut, Bytes, BytesMut};
use uuid::Uuid;

use crate::access::policies;
use crate::head::State;
use crate::values::wire::{DecodeError, Input};
use crate::{Head, Position, Revision, StreamName, Timestamp};

/// The maximum number of events that one command reclaims. Each is read and rewritten while the
/// entry is applied, which delays appends by a few hundred microseconds in total.
pub const EVENTS_MAX: usize = 64;

/// A scavenge: the last one that was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Scavenge {
    /// Its unique id.
    pub id: Uuid,
    /// Its phase.
    pub phase: Phase,
    /// When it was started. Age is judged against it.
    pub started: Timestamp,
    /// When it ended, by the time of the entry that ended it.
    pub ended: Option<Timestamp>,
    /// The last position to examine: the latest event when it was started.
    pub point: Position,
    /// The last position that it has examined.
    pub cursor: Position,
    /// Events that it has reclaimed.
    pub events: u64,
    /// Bytes of metadata and data that they had.
    pub bytes: u64,
    /// Commands that have reclaimed events, of all scavenges. Two states of the same log with the
    /// same number have reclaimed the same.
    pub commands: u64,
}

/// The phase of a scavenge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// It is in progress.
    Running,
    /// It has reached its last position.
    Completed,
    /// It was stopped before that.
    Stopped,
}

impl Phase {
    /// Returns the name that is used in output, metrics and events.
    pub fn as_str(self) -> &'static str {
        match self {
            Phase::Running => "running",
            Phase::Completed => "completed",
            Phase::Stopped => "stopped",
        }
    }
}

/// The properties of an event that decide whether it is gone. Its stub has them too.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Facts {
    /// Its stream.
    pub stream: StreamName,
    /// Its place there.
    pub revision: Revision,
    /// When it was created.
    pub created: Timestamp,
    /// Bytes of its metadata and data, even when they are reclaimed.
    pub bytes: u64,
}

/// A step of a scavenge.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reclaim {
    /// The id of the scavenge.
    pub scavenge: Uuid,
    /// The cursor of the scavenge before this step. If the cursor is elsewhere, this is an old
    /// command, and nothing is done.
    pub from: Position,
    /// The cursor after this step: everything up to here has been examined.
    pub through: Position,
    /// Events that were found to be gone, ascending, above `from` and not above `through`; at most
    /// [`EVENTS_MAX`].
    pub positions: Vec<Position>,
}

/// The outcome of a command about a scavenge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Answer {
    /// True if the scavenge was started, advanced or stopped.
    pub carried_out: bool,
    /// The last scavenge after the command.
    pub last: Option<Scavenge>,
}

/// The stream whose deletion also deletes a metastream or a snapshot stream ([`snapshot::parent`](crate::snapshot::parent)).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parent {
    /// Its head.
    pub head: Head,
    /// The position of its first event that is neither truncated nor expired; `None` if it has none.
    pub first: Option<Position>,
}

impl Parent {
    /// True if a snapshot at this position is obsolete, because the parent is deleted or has no
    /// visible event that is older.
    pub fn has_outlived(&self, snapshot: Position) -> bool {
        match self.head.state() {
            State::Empty => false,
            State::Live(_) => self.first.is_none_or(|first| first > snapshot),
            State::SoftDeleted(_) | State::Tombstoned => true,
        }
    }
}

/// True if the event at a position is gone. `head` is the head of its stream, and `parent` is that
/// stream's [`Parent`], if it has one.
pub fn is_gone(
    at: Position,
    event: &Facts,
    head: &Head,
    parent: Option<&Parent>,
    started: Timestamp,
) -> bool {
    if event.revision == Revision::TOMBSTONE {
        return false;
    }
    if head.tombstoned || parent.is_some_and(|parent| parent.head.tombstoned) {
        return true;
    }
    if event.stream.is_metastream() {
        // A metastream shows only its latest event, whatever its own metadata says.
        return Some(event.revision) < head.last;
    }
    if let Some(parent) = parent {
        let is_replaced =
            head.metadata.max_count.is_none() && Some(event.revision) != head.kept_snapshot();
        if is_replaced || parent.has_outlived(at) {
            return true;
        }
    }
    let is_old = head
        .metadata
        .max_age_seconds
        .is_some_and(|seconds| event.created < started.minus_seconds(seconds));
    matches!(head.state(), State::SoftDeleted(_)) || event.revision < head.first_visible() || is_old
}

/// True if the stub of an event of this stream keeps the data. A node may have the stub before it
/// decides to reclaim the event, and the rules may read the data until then.
pub fn keeps_data(stream: &StreamName) -> bool {
    stream.is_metastream() || [crate::access::SETTINGS, policies::STREAM].contains(&stream.as_str())
}

/// Holds a link to each event that reports on a scavenge
/// (docs/reference/protocol.md#reserved-names).
pub(crate) const ALL: &str = annals_system_streams::names::SCAVENGES;

const VERSION: u8 = 1;

impl Scavenge {
    /// Returns the register of a restored log whose last stub is at this position. It stands for
    /// the scavenges of the old cluster, so that readers still learn up to where events may be
    /// gone.
    pub fn inherited(point: Position) -> Scavenge {
        Scavenge {
            id: Uuid::nil(),
            phase: Phase::Stopped,
            started: Timestamp::default(),
            ended: Some(Timestamp::default()),
            point,
            cursor: Position::START,
            events: 0,
            bytes: 0,
            commands: 0,
        }
    }

    /// Returns the encoded bytes.
    pub fn encode(&self, out: &mut impl BufMut) {
        out.put_u8(VERSION);
        out.put_slice(self.id.as_bytes());
        out.put_u8(match self.phase {
            Phase::Running => 0,
            Phase::Completed => 1,
            Phase::Stopped => 2,
        });
        // The phase determines whether this value is meaningful.
        let ended = self.ended.map_or(0, Timestamp::ticks);
        let Scavenge {
            started,
            point,
            cursor,
            events,
            bytes,
            commands,
            ..
        } = self;
        for number in [
            started.ticks(),
            ended,
            point.get(),
            cursor.get(),
            *events,
            *bytes,
            *commands,
        ] {
            out.put_u64_le(number);
        }
    }

    /// Decodes the scavenge.
    ///
    /// # Errors
    /// [`DecodeError`]: the bytes are invalid or from a newer release.
    pub fn decode(bytes: Bytes) -> Result<Scavenge, DecodeError> {
        let mut input = Input::new(bytes);
        let scavenge = Self::read(&mut input)?;
        input.end()?;
        Ok(scavenge)
    }

    pub(crate) fn read(input: &mut Input) -> Result<Scavenge, DecodeError> {
        input.version(VERSION)?;
        let id = input.uuid()?;
        let phase = match input.u8()? {
            0 => Phase::Running,
            1 => Phase::Completed,
            2 => Phase::Stopped,
            other => return Err(DecodeError::tag("scavenge phase", other)),
        };
        let started = Timestamp::from_ticks(input.u64()?);
        let ended = Timestamp::from_ticks(input.u64()?);
        Ok(Scavenge {
            id,
            phase,
            started,
            ended: (phase != Phase::Running).then_some(ended),
            point: input.position()?,
            cursor: input.position()?,
            events: input.u64()?,
            bytes: input.u64()?,
            commands: input.u64()?,
        })
    }

    /// True while it continues.
    pub fn is_running(&self) -> bool {
        self.phase == Phase::Running
    }

    /// The stream of the events about it.
    pub fn stream(&self) -> StreamName {
        StreamName::new(format!("{ALL}-{}", self.id)).expect("the name of a stream")
    }
}

impl Answer {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(u8::from(self.carried_out));
        out.put_u8(u8::from(self.last.is_some()));
        if let Some(last) = &self.last {
            last.encode(out);
        }
    }

    pub(crate) fn read(input: &mut Input) -> Result<Answer, DecodeError> {
        let carried_out = input.u8()? != 0;
        let last = if input.u8()? != 0 {
            Some(Scavenge::read(input)?)
        } else {
            None
        };
        Ok(Answer { carried_out, last })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Metadata;

    fn name(text: &str) -> StreamName {
        StreamName::new(text.to_owned()).expect("a name")
    }

    fn event(stream: &str, revision: u64, seconds: u64) -> Facts {
        let created = Timestamp::from_ticks(seconds * Timestamp::TICKS_PER_SECOND);
        Facts {
            stream: name(stream),
            revision: Revision::saturating(revision),
            created,
            bytes: 10,
        }
    }

    fn head(last: u64, json: &str) -> Head {
        let metadata = if json.is_empty() {
            Metadata::default()
        } else {
            Metadata::parse(json.as_bytes())
        };
        Head {
            last: Some(Revision::saturating(last)),
            metadata,
            ..Head::default()
        }
    }

    const AT: Position = Position::new(50);

    fn parent(head: &Head) -> Parent {
        Parent {
            head: head.clone(),
            first: Some(Position::new(1)),
        }
    }

    const NOW: Timestamp = Timestamp::from_ticks(1_000 * Timestamp::TICKS_PER_SECOND);

    #[test]
    fn what_its_stream_shows_is_not_gone() {
        assert!(!is_gone(AT, &event("a", 0, 1), &head(9, ""), None, NOW));
        assert!(!is_gone(
            AT,
            &event("a", 5, 1),
            &head(9, r#"{"$tb":5}"#),
            None,
            NOW
        ));
        assert!(is_gone(
            AT,
            &event("a", 4, 1),
            &head(9, r#"{"$tb":5}"#),
            None,
            NOW
        ));
        assert!(!is_gone(
            AT,
            &event("a", 7, 1),
            &head(9, r#"{"$maxCount":3}"#),
            None,
            NOW
        ));
        assert!(is_gone(
            AT,
            &event("a", 6, 1),
            &head(9, r#"{"$maxCount":3}"#),
            None,
            NOW
        ));
        assert!(!is_gone(
            AT,
            &event("a", 0, 900),
            &head(9, r#"{"$maxAge":100}"#),
            None,
            NOW
        ));
        assert!(is_gone(
            AT,
            &event("a", 0, 899),
            &head(9, r#"{"$maxAge":100}"#),
            None,
            NOW
        ));
        let deleted = head(9, r#"{"$tb":9223372036854775807}"#);
        assert!(is_gone(AT, &event("a", 9, 999), &deleted, None, NOW));
    }

    #[test]
    fn of_an_ended_stream_the_tombstone_stays() {
        let ended = Head {
            tombstoned: true,
            ..head(3, "")
        };
        assert!(is_gone(AT, &event("a", 3, 1), &ended, None, NOW));
        assert!(!is_gone(
            AT,
            &event("a", Revision::TOMBSTONE.get(), 1),
            &ended,
            None,
            NOW
        ));
        // Its metadata goes with it.
        assert!(is_gone(
            AT,
            &event("$$a", 3, 1),
            &head(3, ""),
            Some(&parent(&ended)),
            NOW
        ));
    }

    #[test]
    fn of_a_metastream_the_newest_event_stays_whatever_its_own_metadata_says() {
        for json in ["", r#"{"$tb":9223372036854775807}"#, r#"{"$maxAge":1}"#] {
            assert!(
                !is_gone(
                    AT,
                    &event("$$a", 3, 1),
                    &head(3, json),
                    Some(&parent(&head(0, ""))),
                    NOW
                ),
                "{json}"
            );
            assert!(
                is_gone(
                    AT,
                    &event("$$a", 2, 1),
                    &head(3, json),
                    Some(&parent(&head(0, ""))),
                    NOW
                ),
                "{json}"
            );
        }
    }

    #[test]
    fn a_snapshot_ends_with_its_stream_and_with_the_next_one() {
        let snapshots = |revision| event("$snapshot-cart@a", revision, 1);
        let of = |head: Head, first| Parent {
            head,
            first: Some(Position::new(first)),
        };
        let live = of(head(9, ""), 1);
        assert!(!is_gone(AT, &snapshots(3), &head(3, ""), Some(&live), NOW));
        assert!(is_gone(AT, &snapshots(2), &head(3, ""), Some(&live), NOW));
        assert!(!is_gone(
            AT,
            &snapshots(2),
            &head(3, r#"{"$maxCount":2}"#),
            Some(&live),
            NOW
        ));
        assert!(is_gone(
            AT,
            &snapshots(1),
            &head(3, r#"{"$maxCount":2}"#),
            Some(&live),
            NOW
        ));
        let deleted = head(9, r#"{"$tb":9223372036854775807}"#);
        let begun_anew = of(head(9, r#"{"$tb":8}"#), 51);
        for ended in [
            of(deleted, 1),
            begun_anew,
            of(
                Head {
                    tombstoned: true,
                    ..head(9, "")
                },
                1,
            ),
        ] {
            assert!(
                is_gone(AT, &snapshots(3), &head(3, ""), Some(&ended), NOW),
                "{ended:?}"
            );
        }
        assert!(
            !is_gone(
                AT,
                &snapshots(3),
                &head(3, ""),
                Some(&of(Head::default(), 1)),
                NOW
            ),
            "it has no events yet"
        );
    }

    #[test]
    fn a_scavenge_is_read_as_it_was_written() {
        for (phase, ended) in [
            (Phase::Running, None),
            (Phase::Completed, Some(NOW)),
            (Phase::Stopped, Some(NOW)),
        ] {
            let scavenge = Scavenge {
                id: Uuid::from_u128(7),
                phase,
                started: NOW,
                ended,
                point: Position::new(1),
                cursor: Position::new(2),
                events: 3,
                bytes: 4,
                commands: 5,
            };
            let mut bytes = BytesMut::new();
            scavenge.encode(&mut bytes);
            let bytes = bytes.freeze();
            assert_eq!(Scavenge::decode(bytes.clone()), Ok(scavenge));
            assert!(Scavenge::decode(bytes.slice(1..)).is_err());
        }
    }
}
