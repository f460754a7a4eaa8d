//! The present, in the terms of the log.
//!
//! Timestamps never decrease along the log, so one entry from a clock that is far ahead cannot be
//! taken back. [`Store::now`] is the one source of the present for whatever is compared with a
//! timestamp of the log, and for the timestamps themselves. It is derived in three stages:
//!
//! 1. The *steady* time is this machine's clock without recent forward steps. A step, measured against
//!    the time since boot, counts once the voters confirm it or it has lasted for [`PROBATION`]. So a
//!    short excursion has no effect, and a correction causes no outage. A suspend is not a step.
//! 2. The *wall* time is the steady time, unless that is ahead of the median of the voters' steady
//!    times. Then it is that median.
//! 3. The *log's* time is the wall time, unless the log is already ahead of it. Then it continues from
//!    the latest timestamp at nine tenths of real time: durations still pass, and the lead shrinks.
//!
//! # Invariants
//! - [`Store::now`] is never before the latest event that this node has applied.
//! - `apply` does not read this clock. Its time is an input from the leader.
//!
//! # Limitations
//! A majority that starts with a clock that is ahead cannot tell that from a long downtime. The jump
//! gets into the log, and only scavenges distrust it ([`Store::find_certainly_gone`]).
//!
//! The pause of a virtual machine can look like a step. Unless voters confirm it, the timestamps of the
//! probation are too early, and only this process remembers that ([`Store::is_ambiguous`]).

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use annals_core::{Position, Registers, Scavenge, Timestamp};
use nix::time::ClockId;
use parking_lot::Mutex;

use crate::disk::database::Reach;
use crate::error::Error;
use crate::reads::reclaim::{Gone, ScanLimit};
use crate::store::Store;

/// The longest time for which a step of the clock is distrusted. A smaller step is distrusted for as
/// long as it is large.
const PROBATION: Duration = Duration::from_secs(5 * 60);

/// For this long after a restart, scavenges do not count the downtime.
const START_PROBATION: Duration = Duration::from_secs(60 * 60);

/// A difference between two clocks that is not worth a rejection or a delay, in seconds.
const TOLERANCE_SECONDS: u64 = 60;

/// The most lookups with which [`Store::is_ambiguous`] searches for a jump.
const JUMP_LOOKUPS_MAX: usize = 1_000;

/// Where a store gets the time from.
#[derive(Clone, Copy, Debug)]
pub struct ClockSource {
    /// This machine's clock.
    pub machine: fn() -> Timestamp,
    /// The largest step of that clock, and its largest lead over the voters, that counts at once.
    pub ahead_max: Duration,
    /// True if the node has run before, so that a downtime precedes this start.
    pub is_restart: bool,
}

impl Default for ClockSource {
    fn default() -> Self {
        ClockSource {
            machine: || Timestamp::from(SystemTime::now()),
            ahead_max: Duration::from_secs(5),
            is_restart: false,
        }
    }
}

/// A clock's value at a given instant.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    /// When the clock was read, by [`since_boot`].
    at: Duration,
    shows: Timestamp,
}

impl ClockReading {
    /// Returns the reading of a clock that showed this time `ago`.
    pub fn new(shows: Timestamp, ago: Duration) -> Self {
        let at = since_boot().saturating_sub(ago);
        ClockReading { at, shows }
    }

    /// Extrapolates the reading to `now`.
    fn at(self, now: Duration) -> Timestamp {
        self.shows.plus(now.saturating_sub(self.at))
    }
}

/// Returns the time since this machine booted. Nobody can set it and, unlike [`std::time::Instant`], it
/// includes the time for which the machine was suspended.
fn since_boot() -> Duration {
    #[cfg(target_os = "linux")]
    const CLOCK: ClockId = ClockId::CLOCK_BOOTTIME;
    #[cfg(not(target_os = "linux"))]
    const CLOCK: ClockId = ClockId::CLOCK_MONOTONIC;

    // Through libc. rustix calls the vDSO itself, which crashes under Valgrind.
    Duration::from(CLOCK.now().expect("the kernel has this clock"))
}

impl Store {
    /// Replaces the source of the time, and forgets what the previous one showed.
    pub fn set_clock(&self, source: ClockSource) {
        *self.inner.clock.state.lock() = ClockState::new(source, since_boot());
    }

    /// Returns the log's time: the timestamp that an event would get now. Never waits for `apply`.
    pub fn now(&self) -> Timestamp {
        self.inner.clock.present().log
    }

    /// Returns this machine's clock without the steps that are still distrusted.
    pub fn steady_time(&self) -> Timestamp {
        self.inner.clock.present().steady
    }

    /// Returns the best estimate of the real time, for a time of day or a date that people chose.
    /// Compare it with a timestamp of the log only through [`Store::wall_time_of`].
    pub fn wall_time(&self) -> Timestamp {
        self.inner.clock.present().wall
    }

    /// Returns the real time at which the log had this time. One that the log has not reached comes
    /// from a wrong clock, and counts as long ago, so that it delays no schedule and no alert.
    pub fn wall_time_of(&self, time: Timestamp) -> Timestamp {
        self.inner.clock.present().wall_time_of(time)
    }

    /// Returns the age of an event with this timestamp.
    pub fn age(&self, created: Timestamp) -> Duration {
        let present = self.inner.clock.present();
        if created > present.log {
            return Duration::ZERO;
        }
        present.wall.since(present.wall_time_of(created))
    }

    /// Returns the seconds by which the log's time is ahead of this machine's clock. They are negative
    /// while that clock is ahead and is not used.
    pub fn clock_offset_seconds(&self) -> f64 {
        let Present { log, machine, .. } = self.inner.clock.present();
        log.since(machine).as_secs_f64() - machine.since(log).as_secs_f64()
    }

    /// Compares this node's steady time with those of the other voters. Returns false if the readings
    /// are too few to be a majority.
    pub fn compare_clocks(&self, readings: &[ClockReading], other_voters: usize) -> bool {
        let clock = &self.inner.clock;
        let own = ClockReading::new(clock.present().steady, Duration::ZERO);
        clock.state.lock().compare(own, readings, other_voters)
    }

    /// As [`Store::find_gone`], but leaves out the events that have expired only if a jump of the clock
    /// was right. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn find_certainly_gone(
        &self,
        scavenge: &Scavenge,
        limit: ScanLimit,
    ) -> Result<Gone, Error> {
        let certain = self.certain_time()?;
        let last = self.locate(certain)?.position;
        if certain >= scavenge.started {
            return self.find_gone(scavenge, limit);
        }
        if last <= scavenge.cursor {
            return self.state().find_gone(scavenge, certain, limit);
        }

        // The events up to `last` may precede a jump. Later ones follow it, so the log's time gives
        // their age.
        let cautious = Scavenge {
            started: certain,
            point: last.min(scavenge.point),
            ..*scavenge
        };
        self.find_gone(&cautious, limit)
    }

    /// Returns a time that has passed even if a clock was wrong: it includes no forward step since this
    /// process started and, at first, not the downtime before. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn certain_time(&self) -> Result<Timestamp, Error> {
        let present = self.inner.clock.present();
        let Some(start) = present.recent_restart else {
            return Ok(present.unstepped);
        };
        let last_before = self.locate(start.shows)?.position;
        if last_before == Position::START {
            return Ok(present.unstepped);
        }

        // The downtime began with the last event, unless that is dated by an imported history.
        let last = self.state().record(last_before, Reach::Disk)?;
        if last.marks().is_clock_held {
            return Ok(present.unstepped);
        }
        let without_downtime = last.created().plus(since_boot().saturating_sub(start.at));
        let bound = without_downtime.plus_seconds(TOLERANCE_SECONDS);
        Ok(present.unstepped.min(bound))
    }

    /// Returns true if the events up to a real time cannot be found, because their timestamps may differ
    /// from the real time. A time in the future can only mean a timestamp, and is not ambiguous. Blocking.
    ///
    /// # Errors
    /// [`Error`].
    pub fn is_ambiguous(&self, time: Timestamp) -> Result<bool, Error> {
        let present = self.inner.clock.present();
        let tolerated = |time: Timestamp| time.plus_seconds(TOLERANCE_SECONDS);

        // If a step is right, the events written while it is distrusted have timestamps that are too early.
        if self.inner.clock.state.lock().backdated.contains(&time) {
            return Ok(true);
        }
        if time > tolerated(present.log) {
            return Ok(
                time <= tolerated(present.machine) && present.machine > tolerated(present.log)
            );
        }
        if present.log <= tolerated(present.wall) || time > tolerated(present.wall) {
            return Ok(false);
        }

        // The log is ahead, and only the timestamps before the jump are real. The jump left a gap of at
        // least the lead. An idle period of that length is mistaken for it.
        let lead = present.log.since(present.wall);
        let displayed = time
            .ticks()
            .saturating_sub(Timestamp::TICKS_PER_SECOND / 1_000);
        let mut position = self
            .locate(Timestamp::from_ticks(displayed))?
            .position
            .next();
        for _ in 0..JUMP_LOOKUPS_MAX {
            let Some(created) = self.created(position)? else {
                break;
            };
            let last_within = self.locate(created.plus(lead))?;
            if !last_within.is_final {
                break;
            }
            if last_within.position == position {
                return Ok(false);
            }
            position = last_within.position;
        }
        Ok(true)
    }
}

/// The clock of a store.
pub(crate) struct Clock {
    /// The latest time in the log, in ticks.
    newest: AtomicU64,
    state: Mutex<ClockState>,
}

impl Clock {
    pub(crate) fn new() -> Self {
        Clock {
            newest: AtomicU64::new(0),
            state: Mutex::new(ClockState::new(ClockSource::default(), since_boot())),
        }
    }

    /// Notes the latest times in the log. The lease has one of its own, because it writes no event.
    pub(crate) fn note(&self, newest_event: Timestamp, registers: &Registers) {
        let leased = registers.lease.map(|lease| lease.since);
        let newest = newest_event.max(leased.unwrap_or_default());
        self.newest.store(newest.ticks(), Ordering::Release);
    }

    fn present(&self) -> Present {
        let newest = Timestamp::from_ticks(self.newest.load(Ordering::Acquire));
        let mut state = self.state.lock();
        let machine = ClockReading {
            at: since_boot(),
            shows: (state.source.machine)(),
        };
        state.present(machine, newest)
    }
}

/// One instant, by each stage of the clock.
#[derive(Clone, Copy, Debug)]
struct Present {
    machine: Timestamp,
    steady: Timestamp,
    wall: Timestamp,
    log: Timestamp,
    /// The wall time without any forward step since the start.
    unstepped: Timestamp,
    /// This machine's clock at the start, during [`START_PROBATION`].
    recent_restart: Option<ClockReading>,
}

impl Present {
    fn wall_time_of(&self, time: Timestamp) -> Timestamp {
        if time <= self.wall {
            time
        } else if time <= self.log.plus_seconds(TOLERANCE_SECONDS) {
            self.wall.minus(self.log.since(time))
        } else {
            // Not zero, which means "never" in a metric.
            Timestamp::default().plus_seconds(1)
        }
    }
}

/// The rules of the clock. They read no clock themselves.
struct ClockState {
    source: ClockSource,
    start: ClockReading,
    /// The last reading of this machine's clock that counted.
    trusted: ClockReading,
    /// Since when this machine's clock has contradicted `trusted`.
    stepped_at: Option<Duration>,
    /// The forward steps that have counted, less the backward steps since.
    stepped_by: Duration,
    /// The times skipped by the last step during whose probation events were written.
    backdated: Range<Timestamp>,
    /// The time that the voters last agreed on. `None` without other voters.
    agreed: Option<ClockReading>,
    /// The timestamp from which the log's time continues, and when it was first seen.
    latest: ClockReading,
}

impl ClockState {
    fn new(source: ClockSource, at: Duration) -> Self {
        let start = ClockReading {
            at,
            shows: (source.machine)(),
        };
        ClockState {
            source,
            start,
            trusted: start,
            stepped_at: None,
            stepped_by: Duration::ZERO,
            backdated: Timestamp::default()..Timestamp::default(),
            agreed: None,
            latest: ClockReading {
                at,
                shows: Timestamp::default(),
            },
        }
    }

    fn present(&mut self, machine: ClockReading, newest: Timestamp) -> Present {
        let at = machine.at;
        let steady = self.steady(machine, newest);
        let wall = match self.agreed.map(|agreed| agreed.at(at)) {
            Some(agreed) if steady > agreed.plus(self.source.ahead_max) => agreed,
            Some(_) | None => steady,
        };

        // Continue from the latest timestamp, in case that is ahead.
        let elapsed = at.saturating_sub(self.latest.at);
        let mut continued = self.latest.shows.plus(elapsed - elapsed / 10);
        if newest > continued {
            self.latest = ClockReading { at, shows: newest };
            continued = newest;
        }

        let uptime = at.saturating_sub(self.start.at);
        let is_recent_restart = self.source.is_restart && uptime < START_PROBATION;
        let unstepped = self.trusted.at(at).minus(self.stepped_by);
        Present {
            machine: machine.shows,
            steady,
            wall,
            log: wall.max(continued),
            unstepped: unstepped.min(wall),
            recent_restart: is_recent_restart.then_some(self.start),
        }
    }

    fn steady(&mut self, machine: ClockReading, newest: Timestamp) -> Timestamp {
        let ClockReading { at, shows } = machine;
        let distance = |other: Timestamp| shows.since(other).max(other.since(shows));
        let expected = self.trusted.at(at);
        let step = distance(expected);

        if step > self.source.ahead_max {
            let seconds = step.as_secs();
            let is_forward = shows > expected;
            if self.stepped_at.is_none() {
                tracing::warn!(seconds, is_forward, "this node's clock has jumped");
            }
            let lasted = at.saturating_sub(*self.stepped_at.get_or_insert(at));
            let is_confirmed = self
                .agreed
                .is_some_and(|agreed| distance(agreed.at(at)) <= self.source.ahead_max);
            if !is_confirmed && lasted < step.min(PROBATION) {
                // It is unknown which is right. The earlier time does not bind the log.
                return shows.min(expected);
            }
            tracing::warn!(
                seconds,
                is_forward,
                "accepting the jump of this node's clock"
            );
            if is_forward && !is_confirmed && newest > self.trusted.shows {
                self.backdated = expected.plus_seconds(TOLERANCE_SECONDS)..shows;
            }
            self.stepped_by = if is_forward {
                self.stepped_by.saturating_add(step)
            } else {
                self.stepped_by.saturating_sub(step)
            };
        }
        self.trusted = machine;
        self.stepped_at = None;
        shows
    }

    fn compare(
        &mut self,
        own: ClockReading,
        readings: &[ClockReading],
        other_voters: usize,
    ) -> bool {
        if other_voters == 0 {
            self.agreed = None;
            return true;
        }
        if readings.len() < other_voters.div_ceil(2) {
            return false;
        }

        let mut clocks: Vec<Timestamp> = readings.iter().map(|other| other.at(own.at)).collect();
        clocks.push(own.shows);
        clocks.sort_unstable();
        let low = clocks[(clocks.len() - 1) / 2];
        let high = clocks[clocks.len() / 2];
        // If the two middle clocks disagree, it is unknown which is right. Keep the previous agreed
        // time or, without one, use the earlier clock, which does not bind the log.
        if self.agreed.is_none() || high <= low.plus(self.source.ahead_max) {
            self.agreed = Some(ClockReading {
                at: own.at,
                shows: low,
            });
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: u64 = 3_600;
    const YEAR: u64 = 365 * 24 * HOUR;

    /// The real time, in seconds after the start of a test.
    fn real(seconds: u64) -> Timestamp {
        Timestamp::default().plus_seconds(50 * YEAR + seconds)
    }

    fn reading(uptime: u64, shows: Timestamp) -> ClockReading {
        let at = Duration::from_secs(uptime);
        ClockReading { at, shows }
    }

    /// A node whose clocks the test sets.
    struct Node {
        state: ClockState,
        newest: Timestamp,
    }

    impl Node {
        fn start(machine: fn() -> Timestamp) -> Node {
            let source = ClockSource {
                machine,
                ..ClockSource::default()
            };
            Node {
                state: ClockState::new(source, Duration::ZERO),
                newest: Timestamp::default(),
            }
        }

        fn read(&mut self, uptime: u64, machine: Timestamp) -> Present {
            let machine = reading(uptime, machine);
            self.state.present(machine, self.newest)
        }

        /// Returns the timestamp of a new event.
        fn append(&mut self, uptime: u64, machine: Timestamp) -> Timestamp {
            let created = self.read(uptime, machine).log;
            assert!(created >= self.newest, "{created:?} < {:?}", self.newest);
            self.newest = created;
            self.read(uptime, machine);
            created
        }

        fn compare(&mut self, uptime: u64, machine: Timestamp, others: &[Timestamp]) -> bool {
            let steady = self.read(uptime, machine).steady;
            let own = reading(uptime, steady);
            let readings: Vec<ClockReading> =
                others.iter().map(|shows| reading(uptime, *shows)).collect();
            self.state.compare(own, &readings, 2)
        }
    }

    #[test]
    fn a_short_excursion_of_a_single_node_has_no_effect() {
        let mut node = Node::start(|| real(0));
        assert_eq!(node.append(10, real(YEAR + 10)), real(10));
        assert_eq!(node.append(200, real(YEAR + 200)), real(200));
        assert_eq!(node.append(201, real(201)), real(201));
        assert_eq!(node.append(900, real(YEAR + 900)), real(900));

        // Nor does the return from the past count as a step.
        assert_eq!(node.append(901, real(901)), real(901));
        node.append(902, real(902).minus_seconds(YEAR));
        assert_eq!(node.append(910, real(910)), real(910));
    }

    #[test]
    fn a_step_that_lasts_counts_for_everything_but_scavenges() {
        let mut node = Node::start(|| real(0));
        assert_eq!(node.append(10, real(HOUR + 10)), real(10));
        assert_eq!(node.append(310, real(HOUR + 310)), real(HOUR + 310));
        assert_eq!(node.read(400, real(HOUR + 400)).unstepped, real(400));

        let mut node = Node::start(|| real(0));
        assert_eq!(node.append(10, real(30)), real(10));
        assert_eq!(node.append(30, real(50)), real(50));
    }

    #[test]
    fn the_times_that_a_step_skips_are_noted_if_events_were_written_meanwhile() {
        let mut idle = Node::start(|| real(0));
        idle.append(5, real(5));
        idle.read(10, real(HOUR + 10));
        idle.read(310, real(HOUR + 310));
        assert!(idle.state.backdated.is_empty());

        let mut busy = Node::start(|| real(0));
        let early = busy.append(10, real(HOUR + 10));
        let right = busy.append(310, real(HOUR + 310));
        let backdated = &busy.state.backdated;
        assert!(backdated.contains(&real(HOUR)));
        assert!(!backdated.contains(&early) && !backdated.contains(&right));
    }

    #[test]
    fn a_suspend_counts_at_once_and_for_everything() {
        let mut node = Node::start(|| real(0));
        node.compare(0, real(0), &[real(0), real(0)]);
        assert_eq!(node.append(8 * HOUR, real(8 * HOUR)), real(8 * HOUR));
        assert_eq!(
            node.read(8 * HOUR, real(8 * HOUR)).unstepped,
            real(8 * HOUR)
        );
    }

    #[test]
    fn the_voters_confirm_the_step_of_a_machine_that_was_paused() {
        let mut node = Node::start(|| real(0));
        node.compare(0, real(0), &[real(0), real(0)]);
        node.compare(1, real(HOUR), &[real(HOUR), real(HOUR)]);
        assert_eq!(node.append(2, real(HOUR + 1)), real(HOUR + 1));
    }

    #[test]
    fn voters_whose_clocks_step_together_do_not_confirm_each_other() {
        let mut node = Node::start(|| real(0));
        // The others report their steady times too.
        node.compare(1, real(YEAR + 1), &[real(1), real(1)]);
        assert_eq!(node.append(2, real(YEAR + 2)), real(2));
    }

    #[test]
    fn a_clock_that_is_ahead_of_the_voters_gives_their_time() {
        let mut ahead = Node::start(|| real(YEAR));
        assert!(!ahead.compare(0, real(YEAR), &[]));
        assert!(ahead.compare(0, real(YEAR), &[real(0), real(0)]));
        assert_eq!(ahead.append(HOUR, real(YEAR + HOUR)), real(HOUR));

        // Within the bound its own clock counts, and so it does if it is behind.
        let mut agrees = Node::start(|| real(0));
        agrees.compare(0, real(0), &[real(2), real(YEAR)]);
        assert_eq!(agrees.append(0, real(0)), real(0));
    }

    #[test]
    fn two_that_contradict_each_other_change_nothing_that_was_agreed_on() {
        let mut ahead = Node::start(|| real(YEAR));
        ahead.compare(0, real(YEAR), &[real(0)]);
        assert_eq!(ahead.append(0, real(YEAR)), real(0));

        // One is gone, and the other one's battery is dead.
        let mut agrees = Node::start(|| real(0));
        agrees.compare(0, real(0), &[real(0), real(0)]);
        agrees.compare(1, real(1), &[Timestamp::from_ticks(1)]);
        assert_eq!(agrees.append(1, real(1)), real(1));
    }

    #[test]
    fn after_a_jump_durations_pass_and_the_lead_shrinks() {
        let mut node = Node::start(|| real(HOUR));
        let jumped = node.append(0, real(HOUR));
        assert_eq!(node.append(100, real(100)), jumped.plus_seconds(90));

        let present = node.read(200, real(200));
        assert_eq!(present.wall, real(200));
        assert_eq!(present.wall_time_of(jumped), real(20));
        assert_eq!(present.wall_time_of(real(0)), real(0));
        assert!(present.wall_time_of(real(YEAR)) < real(0));

        assert_eq!(node.append(11 * HOUR, real(11 * HOUR)), real(11 * HOUR));
    }

    #[test]
    fn a_wrong_clock_leaves_no_trace_if_nothing_was_written() {
        let mut node = Node::start(|| real(YEAR));
        assert_eq!(node.read(0, real(YEAR)).log, real(YEAR));
        assert_eq!(node.append(1, real(1)), real(1));
    }
}
