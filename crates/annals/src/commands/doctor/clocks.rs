//! Compares the clocks of the nodes with each other and with this machine.
//!
//! A node is assumed to read its clock halfway between request and response, so the uncertainty is
//! half the round-trip time. Only skew beyond that uncertainty counts.

use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use annals_client::Cluster;
use annals_client::{Error, ErrorCode};

use super::{Check, Finding};

pub(super) const CHECK: Check = Check {
    name: "clocks",
    code: ErrorCode::DoctorClocks,
};

/// Skew in seconds above which the check warns. Machines that run NTP stay below it.
const WARN_SKEW_SECONDS: f64 = 1.0;

/// Skew in seconds above which the check fails, because it affects timestamps and certificates.
const FAIL_SKEW_SECONDS: f64 = 60.0;

/// The offset of a node's clock from this machine's, and its uncertainty, in seconds. The offset is
/// positive if the node is ahead.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Clock {
    ahead: f64,
    uncertainty: f64,
}

impl Clock {
    /// Requests a node's time.
    pub(super) async fn of(cluster: &Cluster) -> Result<Clock, Error> {
        let before = SystemTime::now();
        let started = Instant::now();
        let node_time = cluster.clock().await?;
        Ok(Clock::read(node_time, before, started.elapsed()))
    }

    fn read(node_time: SystemTime, before: SystemTime, round_trip: Duration) -> Clock {
        let half = round_trip / 2;
        let ahead = match node_time.duration_since(before + half) {
            Ok(ahead) => ahead.as_secs_f64(),
            Err(behind) => -behind.duration().as_secs_f64(),
        };
        Clock {
            ahead,
            uncertainty: half.as_secs_f64(),
        }
    }

    /// Returns the smallest possible skew between the two clocks, in seconds.
    fn min_skew(self, other: Clock) -> f64 {
        ((self.ahead - other.ahead).abs() - self.uncertainty - other.uncertainty).max(0.0)
    }
}

/// Compares the clocks of the nodes with each other and with this machine.
pub(super) fn compare(clocks: &[(u64, Clock)]) -> Option<Finding> {
    const ADVICE: &str = "synchronize the clocks with NTP: timedatectl shows whether it is active";
    let here = Clock {
        ahead: 0.0,
        uncertainty: 0.0,
    };

    // Find the largest skew, between two nodes or between a node and this machine.
    let mut skews = Vec::new();
    for (index, (node, clock)) in clocks.iter().enumerate() {
        for (other, other_clock) in &clocks[index + 1..] {
            skews.push((
                clock.min_skew(*other_clock),
                format!("nodes {node} and {other}"),
            ));
        }
    }
    for (node, clock) in clocks {
        skews.push((
            clock.min_skew(here),
            format!("node {node} and this machine"),
        ));
    }
    let (skew, between) = skews.into_iter().max_by(|(a, _), (b, _)| a.total_cmp(b))?;

    if skew <= WARN_SKEW_SECONDS {
        return Some(Finding::pass(
            CHECK,
            format!("less than {WARN_SKEW_SECONDS:.0} s apart"),
        ));
    }
    let found = format!("{between} differ by {skew:.1} s or more");
    Some(if skew > FAIL_SKEW_SECONDS {
        Finding::fail(CHECK, found, ADVICE)
    } else {
        Finding::warn(CHECK, found, ADVICE)
    })
}

/// Compares the latest event's timestamp, in ticks of 100 ns, with the given clocks.
pub(super) fn latest_event(
    ticks: u64,
    now: SystemTime,
    clocks: &[(u64, Clock)],
) -> Option<Finding> {
    const CHECK: Check = Check {
        name: "newest-event",
        code: ErrorCode::DoctorLatestEvent,
    };
    const TICKS_PER_SECOND: f64 = 1e7;
    if ticks == 0 {
        return None;
    }
    let now = now.duration_since(UNIX_EPOCH).ok()?.as_secs_f64();
    let furthest = clocks
        .iter()
        .map(|(_, clock)| clock.ahead + clock.uncertainty)
        .fold(0.0, f64::max);
    #[allow(clippy::cast_precision_loss, reason = "a microsecond is exact enough")]
    let ahead = ticks as f64 / TICKS_PER_SECOND - now - furthest;
    if ahead <= WARN_SKEW_SECONDS {
        return Some(Finding::pass(CHECK, "its timestamp is not in the future"));
    }
    let found = format!("its timestamp is {ahead:.0} s ahead of every clock");
    const ADVICE: &str = "a clock was ahead: until the lead has shrunk, timestamps are too late and reads by a recent time are rejected";
    Some(if ahead > FAIL_SKEW_SECONDS {
        Finding::fail(CHECK, found, ADVICE)
    } else {
        Finding::warn(CHECK, found, ADVICE)
    })
}

#[cfg(test)]
mod tests {
    use super::super::Grade;
    use super::*;

    fn seconds(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(seconds)
    }

    #[test]
    fn round_trip_time_does_not_count_as_skew() {
        let clock = Clock::read(seconds(1_002), seconds(1_000), Duration::from_secs(4));
        assert_eq!(
            clock,
            Clock {
                ahead: 0.0,
                uncertainty: 2.0
            }
        );
        let behind = Clock::read(seconds(990), seconds(1_000), Duration::from_secs(2));
        assert_eq!(
            behind,
            Clock {
                ahead: -11.0,
                uncertainty: 1.0
            }
        );
        assert_eq!(clock.min_skew(behind), 8.0);
    }

    #[test]
    fn an_event_later_than_every_clock_is_reported() {
        let clocks = [
            (
                1,
                Clock {
                    ahead: -1.0,
                    uncertainty: 0.1,
                },
            ),
            (
                2,
                Clock {
                    ahead: 30.0,
                    uncertainty: 0.0,
                },
            ),
        ];
        let of = |ahead: i64, clocks: &[(u64, Clock)]| {
            let ticks = u64::try_from(1_000_000 + ahead).expect("after 1970") * 10_000_000;
            latest_event(ticks, seconds(1_000_000), clocks).map(|finding| finding.grade)
        };
        assert_eq!(
            latest_event(0, seconds(1), &clocks).map(|finding| finding.grade),
            None
        );
        assert_eq!(
            [-5, 1, 31].map(|ahead| of(ahead, &clocks)),
            [Some(Grade::Pass); 3]
        );
        assert_eq!(
            [45, 100, 86_400 * 30].map(|ahead| of(ahead, &clocks)),
            [Grade::Warn, Grade::Fail, Grade::Fail].map(Some)
        );
        assert_eq!(of(31, &[]), Some(Grade::Warn), "no node reported its clock");
    }

    #[test]
    fn only_skew_beyond_the_uncertainty_counts() {
        let clock = |ahead, uncertainty| Clock { ahead, uncertainty };
        let of = |clocks: &[Clock]| {
            let numbered: Vec<(u64, Clock)> = (1..).zip(clocks.iter().copied()).collect();
            compare(&numbered).map(|finding| (finding.grade, finding.found))
        };
        assert_eq!(of(&[]), None);
        assert_eq!(
            of(&[clock(0.1, 0.0), clock(-0.1, 0.0)]).map(|found| found.0),
            Some(Grade::Pass)
        );
        assert_eq!(
            of(&[clock(3.0, 2.5), clock(0.0, 0.0)]).map(|found| found.0),
            Some(Grade::Pass),
            "within the uncertainty"
        );
        let (grade, found) = of(&[clock(0.7, 0.0), clock(-0.7, 0.0)]).expect("found");
        assert_eq!(
            (grade, found.as_str()),
            (Grade::Warn, "nodes 1 and 2 differ by 1.4 s or more")
        );
        let (grade, found) = of(&[clock(90.0, 0.1)]).expect("found");
        assert_eq!(
            (grade, found.as_str()),
            (
                Grade::Fail,
                "node 1 and this machine differ by 89.9 s or more"
            )
        );
    }
}
