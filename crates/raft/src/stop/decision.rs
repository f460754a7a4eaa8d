//! The rules by which a stop hook proceeds or waits. Pure functions, without I/O or a clock.
//!
//! Any doubt leads to waiting. A voter that may be running counts as running when the question is
//! whether all are being stopped, and as missing when the question is whether a quorum remains.

use std::time::Duration;

use super::intent::StopState;

/// The number of consecutive failed probes before anything is concluded from a voter's silence.
/// Until then, this process may have been paused, and a recent message from the voter may have been
/// its last.
const FAILED_PROBES_MIN: u32 = 3;

/// A voter that vanishes without having been stopped gets this many times longer to return. It has
/// probably crashed or paused, and the quorum returns with it if this node stays.
const UNEXPECTED_SILENCE_FACTOR: u32 = 3;

/// What a stop hook does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopDecision {
    /// Proceed: the node is a learner, a read replica or not a member.
    NotAVoter,
    /// Proceed: no other voter exists, so waiting changes nothing.
    OnlyVoter,
    /// Proceed: every other voter is down or is being stopped too.
    AllStopping,
    /// Proceed: the node is cut off, and a leader has a quorum without it.
    OutsideQuorum,
    /// Enough voters seem to remain. The leader decides, by granting the maintenance lease.
    RequestLease,
    /// Stopping would cost the quorum, for this human-readable reason.
    Wait(String),
}

/// What is known about another voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    /// It responded to the latest probe.
    Responds(StopState),
    /// It did not respond, but this node or another voter has just heard from it.
    Heard,
    /// It stopped responding a short time ago.
    Silent,
    /// No node has heard from it for a long time.
    Down,
}

/// The observations about a voter that did not respond to the latest probe.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Evidence {
    /// The number of consecutive probes of this hook that have failed.
    pub(crate) failed_probes: u32,
    /// The state that it last reported to this hook.
    pub(crate) last_state: Option<StopState>,
    /// The time since any responding voter, or this node, heard from it. `None` if none ever has.
    pub(crate) silence: Option<Duration>,
}

/// The durations of silence that separate the kinds of [`Presence`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Thresholds {
    pub(crate) heard_within: Duration,
    pub(crate) down_after: Duration,
}

/// Another voter. During a membership change, both the old and the new voters count.
#[derive(Clone, Debug)]
pub(crate) struct Voter {
    pub(crate) id: u64,
    pub(crate) presence: Presence,
    /// If it is a leader: itself, and the members that have recently acknowledged it.
    pub(crate) followers: Vec<u64>,
}

/// The input of [`decide`].
#[derive(Clone, Debug)]
pub(crate) struct Situation {
    /// The id of the node that is to stop.
    pub(crate) node: u64,
    pub(crate) is_voter: bool,
    /// True if it has not reached a leader with a quorum for several seconds.
    pub(crate) is_cut_off: bool,
    pub(crate) others: Vec<Voter>,
}

/// Classifies a voter that did not respond to the latest probe.
pub(crate) fn presence_without_response(evidence: Evidence, thresholds: Thresholds) -> Presence {
    let silence = evidence.silence.unwrap_or(Duration::MAX);
    let down_after = match evidence.last_state {
        Some(StopState::Serving) => thresholds.down_after * UNEXPECTED_SILENCE_FACTOR,
        Some(StopState::Stopping | StopState::Cleared) | None => thresholds.down_after,
    };
    let was_cleared = evidence.last_state == Some(StopState::Cleared);
    if evidence.failed_probes < FAILED_PROBES_MIN {
        Presence::Silent
    } else if silence < thresholds.heard_within && !was_cleared {
        Presence::Heard
    } else if silence < down_after {
        Presence::Silent
    } else {
        Presence::Down
    }
}

/// Decides whether a node may stop.
pub(crate) fn decide(situation: &Situation) -> StopDecision {
    let Situation { node, others, .. } = situation;
    assert!(others.iter().all(|voter| voter.id != *node));
    if !situation.is_voter {
        return StopDecision::NotAVoter;
    }
    if others.is_empty() {
        return StopDecision::OnlyVoter;
    }

    // If no voter is going to stay, there is no quorum to protect.
    if others.iter().all(|voter| voter.presence.is_leaving()) {
        return StopDecision::AllStopping;
    }

    // A leader that does not hear this node already counts it as down.
    let voters = others.len() + 1;
    let quorum = voters / 2 + 1;
    let leads_without_node = |leader: &Voter| {
        let following = others
            .iter()
            .filter(|voter| leader.followers.contains(&voter.id));
        !leader.followers.contains(node) && following.count() >= quorum
    };
    if situation.is_cut_off && others.iter().any(leads_without_node) {
        return StopDecision::OutsideQuorum;
    }

    // Of two voters, neither can stop without costing the quorum, and waiting does not help.
    let needed = quorum.min(others.len());
    let missing: Vec<String> = others.iter().filter_map(why_missing).collect();
    if others.len() - missing.len() >= needed {
        return StopDecision::RequestLease;
    }
    StopDecision::Wait(format!(
        "{}, and a quorum needs {quorum} of the {voters} voters",
        missing.join(", ")
    ))
}

impl Presence {
    fn is_leaving(self) -> bool {
        match self {
            Presence::Responds(StopState::Stopping | StopState::Cleared) | Presence::Down => true,
            Presence::Responds(StopState::Serving) | Presence::Heard | Presence::Silent => false,
        }
    }
}

/// Returns the reason why a quorum cannot rely on this voter, if there is one. A voter whose hook
/// is waiting still counts, because it needs the lease too.
fn why_missing(voter: &Voter) -> Option<String> {
    let id = voter.id;
    match voter.presence {
        Presence::Responds(StopState::Serving | StopState::Stopping) | Presence::Heard => None,
        Presence::Responds(StopState::Cleared) => Some(format!("node {id} is stopping")),
        Presence::Silent | Presence::Down => Some(format!("node {id} is not responding")),
    }
}

#[cfg(test)]
mod tests {
    use super::Presence::{Down, Heard, Silent};
    use super::StopDecision::{AllStopping, NotAVoter, OnlyVoter, OutsideQuorum, RequestLease};
    use super::*;

    const SERVING: Presence = Presence::Responds(StopState::Serving);
    const STOPPING: Presence = Presence::Responds(StopState::Stopping);
    const CLEARED: Presence = Presence::Responds(StopState::Cleared);
    const ALL: [Presence; 6] = [SERVING, STOPPING, CLEARED, Heard, Silent, Down];

    /// The situation of voter 1. The others have the ids 2, 3 and so on.
    fn situation(others: &[Presence]) -> Situation {
        let voter = |(id, presence): (u64, &Presence)| Voter {
            id,
            presence: *presence,
            followers: Vec::new(),
        };
        Situation {
            node: 1,
            is_voter: true,
            is_cut_off: false,
            others: (2..).zip(others).map(voter).collect(),
        }
    }

    fn decision(others: &[Presence]) -> StopDecision {
        decide(&situation(others))
    }

    fn waits(others: &[Presence]) -> bool {
        matches!(decision(others), StopDecision::Wait(_))
    }

    #[test]
    fn a_non_voter_and_a_single_voter_never_wait() {
        assert_eq!(decision(&[]), OnlyVoter);
        let replica = Situation {
            is_voter: false,
            is_cut_off: true,
            ..situation(&[SERVING, Down, Down])
        };
        assert_eq!(decide(&replica), NotAVoter);
    }

    #[test]
    fn one_of_three_needs_both_others() {
        assert_eq!(decision(&[SERVING, SERVING]), RequestLease);
        assert_eq!(decision(&[SERVING, STOPPING]), RequestLease);
        assert_eq!(decision(&[SERVING, Heard]), RequestLease);
        assert!(waits(&[SERVING, Silent]));
        assert!(waits(&[SERVING, CLEARED]), "the leader still hears it");
        let reason = "node 3 is not responding, and a quorum needs 2 of the 3 voters";
        assert_eq!(
            decision(&[SERVING, Down]),
            StopDecision::Wait(reason.to_owned())
        );
    }

    #[test]
    fn one_of_two_restarts_while_the_other_is_healthy() {
        assert_eq!(decision(&[SERVING]), RequestLease);
        assert!(waits(&[Silent]));
        assert_eq!(decision(&[Down]), AllStopping);
    }

    #[test]
    fn five_voters_have_a_margin_of_one_restart_beside_one_failure() {
        assert_eq!(decision(&[SERVING, SERVING, STOPPING, Down]), RequestLease);
        assert!(waits(&[SERVING, SERVING, CLEARED, Down]));
        assert!(waits(&[SERVING, SERVING, Down, Down]));
        assert!(waits(&[SERVING, SERVING, Down]), "four voters have none");
    }

    #[test]
    fn all_proceed_if_every_running_voter_is_being_stopped() {
        for others in [
            [STOPPING, STOPPING],
            [CLEARED, STOPPING],
            [Down, STOPPING],
            [Down, Down],
        ] {
            assert_eq!(decision(&others), AllStopping, "{others:?}");
        }
    }

    #[test]
    fn a_voter_that_may_stay_is_never_abandoned() {
        for staying in [SERVING, Heard, Silent] {
            for second in ALL {
                for third in ALL {
                    for fourth in ALL {
                        let others = [second, staying, third, fourth];
                        let is_orderly = waits(&others) || decision(&others) == RequestLease;
                        assert!(is_orderly, "{others:?}");
                    }
                }
            }
        }
    }

    #[test]
    fn a_node_that_is_cut_off_proceeds_only_if_the_leader_does_without_it() {
        let decision = |is_cut_off, followers: &[u64]| {
            let mut situation = situation(&[SERVING, SERVING]);
            situation.is_cut_off = is_cut_off;
            situation.others[0].followers = followers.to_vec();
            decide(&situation)
        };
        assert_eq!(decision(true, &[2, 3]), OutsideQuorum);
        assert_eq!(decision(false, &[2, 3]), RequestLease);
        assert_eq!(decision(true, &[1, 2, 3]), RequestLease);
        assert_eq!(decision(true, &[2, 9]), RequestLease, "9 is a learner");
    }

    #[test]
    fn a_voter_is_down_only_after_a_long_silence_and_several_probes() {
        let presence = |failed_probes, last_state, silence: Option<u64>| {
            let evidence = Evidence {
                failed_probes,
                last_state,
                silence: silence.map(Duration::from_secs),
            };
            let thresholds = Thresholds {
                heard_within: Duration::from_secs(1),
                down_after: Duration::from_secs(5),
            };
            presence_without_response(evidence, thresholds)
        };
        assert_eq!(presence(100, None, Some(0)), Heard, "by the leader");
        assert_eq!(presence(1, None, Some(0)), Silent, "it may have just died");
        assert_eq!(presence(100, None, Some(4)), Silent);
        assert_eq!(presence(2, None, None), Silent);
        assert_eq!(presence(3, None, None), Down);
        assert_eq!(presence(3, None, Some(5)), Down);

        let cleared = Some(StopState::Cleared);
        assert_eq!(presence(3, cleared, Some(0)), Silent, "it has just exited");
        assert_eq!(presence(3, cleared, Some(5)), Down);

        let serving = Some(StopState::Serving);
        assert_eq!(presence(100, serving, Some(14)), Silent, "it may restart");
        assert_eq!(presence(100, serving, Some(15)), Down);
    }
}
