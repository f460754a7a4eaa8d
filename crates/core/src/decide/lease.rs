//! Decides who holds the maintenance lease ([`crate::lease`]).

use uuid::Uuid;

use super::{Decision, Heads};
use crate::lease::{Acquire, Answer, Lease};
use crate::{Outcome, Registers, Timestamp};

/// The time of a decision. It is never before the start of the last lease, even if a new leader's
/// clock is behind that of the one before.
fn now<H: Heads>(heads: &H, last: Option<&Lease>) -> Timestamp {
    let stamped = heads.time();
    last.map_or(stamped, |last| stamped.max(last.since))
}

pub(super) fn decide_acquire<H: Heads>(heads: &H, request: &Acquire) -> Decision {
    let last = heads.registers().lease;
    let now = now(heads, last.as_ref());
    let held = last.filter(|last| last.is_held(now));
    if let Some(other) = held.filter(|held| held.node != request.node) {
        return Decision::of(Outcome::Lease(Answer {
            carried_out: false,
            lease: Some(other),
        }));
    }
    let until = now.plus_seconds(u64::from(request.seconds));
    let lease = match held.filter(|held| held.boot == request.boot) {
        Some(held) => Lease {
            until: until.max(held.until),
            ..held
        },
        None => Lease {
            node: request.node,
            boot: request.boot,
            since: now,
            until,
            ended: false,
        },
    };
    changed(lease)
}

pub(super) fn decide_release<H: Heads>(heads: &H, node: u64, boot: Uuid) -> Decision {
    let last = heads.registers().lease;
    let now = now(heads, last.as_ref());
    match last.filter(|last| last.is_held(now) && (last.node, last.boot) == (node, boot)) {
        Some(held) => changed(Lease {
            until: now,
            ended: true,
            ..held
        }),
        None => Decision::of(Outcome::Lease(Answer {
            carried_out: false,
            lease: last,
        })),
    }
}

fn changed(lease: Lease) -> Decision {
    let outcome = Outcome::Lease(Answer {
        carried_out: true,
        lease: Some(lease),
    });
    let registers = Registers {
        lease: Some(lease),
        ..Registers::default()
    };
    Decision {
        registers,
        ..Decision::of(outcome)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use bytes::Bytes;
    use proptest::prelude::*;

    use super::*;
    use crate::projection::Registry;
    use crate::scavenge::Facts;
    use crate::{EventId, Head, Position, Revision, StreamName};

    /// A log of which only the time and the lease matter.
    #[derive(Clone, Copy)]
    struct At {
        seconds: u64,
        lease: Option<Lease>,
    }

    impl Heads for At {
        type Error = Infallible;

        fn tail(&self) -> Position {
            Position::START
        }
        fn head(&self, _: &StreamName) -> Result<Head, Infallible> {
            Ok(Head::default())
        }
        fn event_at(
            &self,
            _: &StreamName,
            _: Revision,
        ) -> Result<Option<(EventId, Position)>, Infallible> {
            Ok(None)
        }
        fn remembered(
            &self,
            _: &StreamName,
            _: EventId,
        ) -> Result<Option<(Revision, Position)>, Infallible> {
            Ok(None)
        }
        fn newest_data(&self, _: &StreamName) -> Result<Bytes, Infallible> {
            Ok(Bytes::new())
        }
        fn last_node(&self) -> u64 {
            0
        }
        fn time(&self) -> Timestamp {
            at(self.seconds)
        }
        fn registers(&self) -> Registers {
            Registers {
                lease: self.lease,
                ..Registers::default()
            }
        }
        fn projections(&self) -> Registry {
            Registry::default()
        }
        fn event(&self, at: Position) -> Result<Facts, Infallible> {
            unreachable!("nobody asks for the event at {at}")
        }
        fn id_and_type(&self, _: Position) -> Result<(EventId, String), Infallible> {
            unreachable!("nothing is redacted")
        }
    }

    impl At {
        fn carry_out(&mut self, decision: Decision) -> Answer {
            assert!(decision.events.is_empty() && decision.reclaimed.is_empty());
            let changed = decision.registers;
            assert_eq!(
                changed,
                Registers {
                    lease: changed.lease,
                    ..Registers::default()
                },
                "and no other"
            );
            self.lease = changed.lease.or(self.lease);
            decision
                .outcome
                .into_lease()
                .expect("the outcome belongs to the command")
        }

        fn acquire(&mut self, seconds: u64, node: u64, boot: u128) -> Answer {
            self.seconds = seconds;
            let request = Acquire {
                node,
                boot: Uuid::from_u128(boot),
                seconds: 100,
            };
            self.carry_out(decide_acquire(self, &request))
        }

        fn release(&mut self, seconds: u64, node: u64, boot: u128) -> bool {
            self.seconds = seconds;
            self.carry_out(decide_release(self, node, Uuid::from_u128(boot)))
                .carried_out
        }
    }

    const NOBODY: At = At {
        seconds: 0,
        lease: None,
    };

    fn at(seconds: u64) -> Timestamp {
        Timestamp::from_ticks(seconds * Timestamp::TICKS_PER_SECOND)
    }

    #[test]
    fn one_node_at_a_time_has_it() {
        let mut log = NOBODY;
        let first = log.acquire(10, 1, 1);
        assert!(first.carried_out);
        let lease = first.lease.expect("given");
        assert_eq!((lease.node, lease.since, lease.until), (1, at(10), at(110)));
        let rejected = log.acquire(109, 2, 2);
        assert_eq!(
            rejected,
            Answer {
                carried_out: false,
                lease: Some(lease)
            },
            "and it says who has it"
        );
        assert!(!log.release(109, 2, 2), "nobody ends what another has");
        assert!(log.release(109, 1, 1));
        assert!(log.acquire(109, 2, 2).carried_out);
    }

    #[test]
    fn the_lease_expires_automatically() {
        let mut log = NOBODY;
        log.acquire(10, 1, 1);
        assert!(log.acquire(110, 2, 2).carried_out, "until is exclusive");
        assert!(!log.release(111, 1, 1), "the first one has it no more");
        assert_eq!(log.lease.map(|lease| lease.node), Some(2));
    }

    #[test]
    fn the_holder_renews_the_lease_and_never_shortens_it() {
        let mut log = NOBODY;
        log.acquire(10, 1, 1);
        let prolonged = log.acquire(60, 1, 1).lease.expect("given");
        assert_eq!((prolonged.since, prolonged.until), (at(10), at(160)));
        let short = Acquire {
            node: 1,
            boot: Uuid::from_u128(1),
            seconds: 1,
        };
        let kept = log
            .carry_out(decide_acquire(&log.clone(), &short))
            .lease
            .expect("given");
        assert_eq!(kept.until, at(160));
    }

    #[test]
    fn another_start_of_the_node_takes_it_over_and_a_late_end_of_the_earlier_one_is_none() {
        let mut log = NOBODY;
        log.acquire(10, 1, 1);
        assert!(log.acquire(20, 1, 2).carried_out);
        assert!(!log.release(21, 1, 1));
        assert!(log.release(22, 1, 2));
        assert!(!log.release(23, 1, 2), "once");
    }

    #[test]
    fn a_clock_that_went_back_gives_no_time_that_had_passed() {
        let mut log = NOBODY;
        log.acquire(1_000, 1, 1);
        log.release(1_050, 1, 1);
        let lease = log.acquire(10, 2, 2).lease.expect("given");
        assert!(lease.since >= at(1_000), "{lease:?}");
    }

    #[derive(Clone, Debug)]
    enum Step {
        Acquire(u64, u128),
        Release(u64, u128),
        Wait(u64),
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            (1..4u64, 1..3u128).prop_map(|(node, boot)| Step::Acquire(node, boot)),
            (1..4u64, 1..3u128).prop_map(|(node, boot)| Step::Release(node, boot)),
            (0..150u64).prop_map(Step::Wait),
        ];
        prop::collection::vec(step, 0..60)
    }

    proptest! {
        /// For any sequence of requests, a node that was granted the lease holds it exclusively
        /// until it releases it or the granted time is over.
        #[test]
        fn the_lease_is_never_granted_while_another_node_may_hold_it(steps in steps()) {
            let mut log = NOBODY;
            let mut now = 1;
            let mut believed: Option<(u64, u128, Timestamp)> = None;
            for step in steps {
                match step {
                    Step::Wait(seconds) => now += seconds,
                    Step::Acquire(node, boot) => {
                        let answer = log.acquire(now, node, boot);
                        let other = believed.filter(|(holder, _, until)| *holder != node && at(now) < *until);
                        prop_assert_eq!(answer.carried_out, other.is_none());
                        if answer.carried_out {
                            let lease = answer.lease.expect("given");
                            prop_assert!(lease.is_held(at(now)));
                            believed = Some((node, boot, lease.until));
                        }
                    }
                    Step::Release(node, boot) => {
                        let has = believed.is_some_and(|(holder, of, until)| (holder, of) == (node, boot) && at(now) < until);
                        prop_assert_eq!(log.release(now, node, boot), has);
                        if has {
                            believed = None;
                        }
                    }
                }
            }
        }
    }
}
