//! Asks the other voters whether they are being stopped, and answers the same question.
//!
//! Probes need neither a leader nor a quorum. They use the connections that
//! [`crate::membership::poll`] keeps open, so they also work after the members' DNS names are gone.

use std::collections::BTreeMap;
use std::time::Duration;

use annals_proto::annals::internal::v1 as pb;
use annals_proto::annals::internal::v1::stop_report::{Heard, State};
use futures::future::join_all;
use openraft::{Instant as _, ServerState};
use tokio::time::Instant;

use crate::membership::bootstrap;
use crate::node::Node;
use crate::status::{Contact, Member, Phase, Status};
use crate::stop::decision::{self, Evidence, Presence, Situation, StopDecision, Thresholds, Voter};
use crate::stop::intent::{StopIntent, StopState};

/// How long a voter may take to respond to a probe.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// A member that has acknowledged the leader within this time counts as its follower.
const FOLLOWER_WITHIN: Duration = Duration::from_secs(3);

/// The observations of one stop hook. Create it when the hook starts.
#[derive(Default)]
pub struct StopSurvey {
    probes: BTreeMap<u64, ProbeHistory>,
}

#[derive(Default)]
struct ProbeHistory {
    /// The number of consecutive probes that have failed.
    failures: u32,
    /// The state in the latest response.
    last_state: Option<StopState>,
}

impl StopSurvey {
    /// Probes the other voters once, which takes up to a second, and decides whether `node` may
    /// stop. Call it repeatedly: a voter counts as down only after several failed probes.
    pub async fn decide(&mut self, node: &Node) -> StopDecision {
        let status = node.status();
        let is_active = matches!(status.phase, Phase::Recovering | Phase::Ready);
        let voters = status.members.iter().filter(|member| member.voter);
        let is_voter = is_active && voters.clone().any(|voter| voter.id == status.node);
        let others: Vec<&Member> = if is_voter {
            voters.filter(|voter| voter.id != status.node).collect()
        } else {
            Vec::new()
        };

        // Measure silence as of the start of the round, so that a slow probe does not add to it.
        let mut silences = node.silences();
        let reports = join_all(others.iter().map(|voter| probe(node, &status, voter))).await;
        for heard in reports.iter().flatten().flat_map(|report| &report.heard) {
            note_silence(
                &mut silences,
                heard.node,
                Duration::from_millis(heard.ago_ms),
            );
        }

        // Classify each voter by this round and the earlier ones.
        let thresholds = Thresholds {
            heard_within: node.config().election_min,
            down_after: node.config().contact_timeout(),
        };
        let mut classified = Vec::with_capacity(others.len());
        for (voter, report) in others.iter().zip(reports) {
            let history = self.probes.entry(voter.id).or_default();
            let presence = match &report {
                Some(report) => {
                    let state = read_state(report.state());
                    history.failures = 0;
                    history.last_state = Some(state);
                    Presence::Responds(state)
                }
                None => {
                    history.failures = history.failures.saturating_add(1);
                    let evidence = Evidence {
                        failed_probes: history.failures,
                        last_state: history.last_state,
                        silence: silences.get(&voter.id).copied(),
                    };
                    decision::presence_without_response(evidence, thresholds)
                }
            };
            classified.push(Voter {
                id: voter.id,
                presence,
                followers: report.map(|report| report.followers).unwrap_or_default(),
            });
        }

        decision::decide(&Situation {
            node: status.node,
            is_voter,
            is_cut_off: status.contact == Contact::Lost,
            others: classified,
        })
    }
}

/// Returns a voter's report. `None` if it does not respond, or another node has its address.
async fn probe(node: &Node, status: &Status, voter: &Member) -> Option<pb::StopReport> {
    let deadline = Instant::now() + PROBE_TIMEOUT;
    let probed = tokio::time::timeout_at(deadline, bootstrap::probe(node, &voter.address)).await;
    let reply = probed.ok()?.ok()?;
    let is_same_cluster = reply.cluster[..] == status.cluster?.as_bytes()[..];
    if !is_same_cluster || reply.node != voter.id {
        return None;
    }
    node.last_heard().note(voter.id);
    Some(reply.stop.unwrap_or_default())
}

/// Keeps the shortest known silence of a member.
fn note_silence(silences: &mut BTreeMap<u64, Duration>, member: u64, silence: Duration) {
    let shortest = silences.entry(member).or_insert(silence);
    *shortest = silence.min(*shortest);
}

fn read_state(state: State) -> StopState {
    match state {
        State::Serving => StopState::Serving,
        State::Stopping => StopState::Stopping,
        State::Cleared => StopState::Cleared,
    }
}

impl Node {
    /// The drains in progress on this node, which it reports to its peers.
    pub fn stop_intent(&self) -> &StopIntent {
        &self.inner.stop_intent
    }

    /// This node's part of a response to a probe.
    pub(crate) fn stop_report(&self) -> pb::StopReport {
        let is_ending = matches!(
            self.phase(),
            Phase::Removed | Phase::Outdated | Phase::ShuttingDown | Phase::Stopped
        );
        let state = match self.stop_intent().state() {
            _ if is_ending => State::Cleared,
            StopState::Serving => State::Serving,
            StopState::Stopping => State::Stopping,
            StopState::Cleared => State::Cleared,
        };
        let heard = self.silences().into_iter().map(|(node, silence)| Heard {
            node,
            ago_ms: u64::try_from(silence.as_millis()).unwrap_or(u64::MAX),
        });
        let followers = self
            .acknowledgements()
            .into_iter()
            .filter(|(_, age)| *age < FOLLOWER_WITHIN)
            .map(|(node, _)| node);
        pb::StopReport {
            state: state.into(),
            drain_waiting_seconds: self.stop_intent().waiting_seconds(),
            heard: heard.collect(),
            followers: followers.collect(),
        }
    }

    /// Returns the time since this node last heard from each member, in any way.
    fn silences(&self) -> BTreeMap<u64, Duration> {
        let mut silences = self.last_heard().ages();
        for (member, age) in self.acknowledgements() {
            note_silence(&mut silences, member, age);
        }
        silences
    }

    /// On a leader, returns the age of each member's latest acknowledgement; its own is zero.
    /// Empty on other nodes.
    fn acknowledgements(&self) -> BTreeMap<u64, Duration> {
        let mut ages = BTreeMap::new();
        let Some(running) = self.running() else {
            return ages;
        };
        let metrics = running.metrics();
        if metrics.state != ServerState::Leader {
            return ages;
        }
        for (member, heard) in metrics.heartbeat.iter().flatten() {
            if let Some(heard) = heard {
                ages.insert(*member, heard.elapsed());
            }
        }
        ages.insert(running.identity.node, Duration::ZERO);
        ages
    }
}
