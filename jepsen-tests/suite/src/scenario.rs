//! The scenarios, by name.
//!
//! A scenario combines a cluster configuration, a workload and some fault classes. Most derive a
//! random fault schedule from a seed. The directed ones execute a fixed sequence that a random
//! schedule is unlikely to produce.

use std::time::Duration;

use annals_checker::Settings;
use anyhow::{Result, bail};

use crate::harness::{self, Harness, Job, Report, Shape};
use crate::{
    access, client_faults, corruption, directed, disks, enrolment, erasure, minority, mix,
    power_loss, production, projections, revocation, scavenge, timers, upgrade,
};

/// How much of a scenario to run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Amount {
    /// The run ends after this many faults, even if time is left. A random schedule adds some for a
    /// class that lacks the `minimum`.
    pub(crate) faults: usize,
    /// The minimum number of appends that must be acknowledged during the faults of each class.
    pub(crate) minimum: u64,
    /// The factor by which faults of variable duration are shortened. Use 1 for partitions that
    /// last minutes, and 4 for many short ones.
    pub(crate) hurry: f64,
}

/// A scenario.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    /// The fault classes that must occur in the scenario.
    pub(crate) classes: &'static [&'static str],
    pub(crate) about: &'static str,
}

/// All scenarios.
pub(crate) const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "calm",
        classes: &["F0"],
        about: "no faults: no request may be rejected for lack of a leader or have an unknown outcome",
    },
    Scenario {
        name: "kill",
        classes: &["F1"],
        about: "SIGKILL to the leader, a follower, a minority, all at once",
    },
    Scenario {
        name: "kill-leader",
        classes: &["F1"],
        about: "SIGKILL to the current leader, repeatedly",
    },
    Scenario {
        name: "pause",
        classes: &["F2"],
        about: "SIGSTOP, to the leader half of the time; it resumes after another node is elected",
    },
    Scenario {
        name: "partition",
        classes: &["F3"],
        about: "halves, isolated leader, bridge, one-way, flapping; dropped and reset",
    },
    Scenario {
        name: "network",
        classes: &["F4"],
        about: "packet loss, latency, reordering, limited bandwidth",
    },
    Scenario {
        name: "power-loss",
        classes: &["F5"],
        about: "disks that keep only what was flushed, and a random part of the rest",
    },
    Scenario {
        name: "crash-points",
        classes: &["F6"],
        about: "a node killed at its N-th system call, for a series of N",
    },
    Scenario {
        name: "disk-full",
        classes: &["F7"],
        about: "a disk fills up, then space is freed",
    },
    Scenario {
        name: "io-error",
        classes: &["F8"],
        about: "writes and syncs that fail",
    },
    Scenario {
        name: "corruption",
        classes: &["F9"],
        about: "bits flipped, pages zeroed, files truncated, on the disk of one node",
    },
    Scenario {
        name: "slow-disk",
        classes: &["F10"],
        about: "slow syncs",
    },
    Scenario {
        name: "membership",
        classes: &["F11"],
        about: "nodes are added and removed, including the leader; old ids must not return",
    },
    Scenario {
        name: "catch-up",
        classes: &["F12"],
        about: "a node down for longer than the Raft log is retained; kills while it catches up",
    },
    Scenario {
        name: "clock",
        classes: &["F13"],
        about: "wall clocks that jump by a second to a year",
    },
    Scenario {
        name: "identity",
        classes: &["F14"],
        about: "wiped, swapped and outdated disks",
    },
    Scenario {
        name: "rolling",
        classes: &["F15"],
        about: "rolling restart with SIGTERM",
    },
    Scenario {
        name: "upgrade",
        classes: &["F1", "F15"],
        about: "rolling upgrade from an earlier release; needs --older",
    },
    Scenario {
        name: "processes",
        classes: &["F1", "F2", "F3", "F4"],
        about: "kills, pauses, partitions and network faults, one at a time",
    },
    Scenario {
        name: "groups",
        classes: &["F1", "F2", "F3"],
        about: "consumer groups whose consumers fail, with kills, pauses and partitions, one at a time",
    },
    Scenario {
        name: "failing-reads",
        classes: &["F1", "F8"],
        about: "the same groups, with occasional read errors; needs a build from jepsen-tests/seeded-bugs",
    },
    Scenario {
        name: "projections",
        classes: &["F1", "F2", "F3", "F18"],
        about: "scripts that count, link, emit and loop, while nodes and engines are killed, paused and partitioned",
    },
    Scenario {
        name: "projections-catch-up",
        classes: &["F3"],
        about: "the same scripts, whose states are read from a follower while it catches up over a slow link",
    },
    Scenario {
        name: "mix",
        classes: &["F1", "F3"],
        about: "F1 to F5, F8 to F13 concurrently, changing every 30 s; no faults for a quarter of the time",
    },
    Scenario {
        name: production::NAME,
        classes: &["F1", "F2", "F3", "F4", "F15"],
        about: "TLS, an ordinary account, the archive, groups, projections, timers, conditions and erasures at once",
    },
    Scenario {
        name: "vote-loss",
        classes: &["F5"],
        about: "power lost just after a vote",
    },
    Scenario {
        name: "lone-leader",
        classes: &["F3"],
        about: "the leader repeatedly isolated from its peers, while clients still reach it",
    },
    Scenario {
        name: "rotten-majority",
        classes: &["F9"],
        about: "a node with a damaged log, and a new leader elected with its vote",
    },
    Scenario {
        name: "slow-catch-up",
        classes: &["F3"],
        about: "a follower partitioned until its log was purged elsewhere, then read from while it catches up",
    },
    Scenario {
        name: "empty-majority",
        classes: &["F14"],
        about: "a node with an empty disk under its old id, and a new leader elected with its vote",
    },
    Scenario {
        name: "access",
        classes: &[],
        about: "users whose permissions change, while leaders are killed, paused and partitioned",
    },
    Scenario {
        name: "revocation",
        classes: &[],
        about: "tokens, API keys and prefix rules that are withdrawn while a node lags or is partitioned",
    },
    Scenario {
        name: "enrolment",
        classes: &[],
        about: "conditional appends that compete for seats, while nodes lag, are partitioned and are killed",
    },
    Scenario {
        name: "timers",
        classes: &[],
        about: "timers that are set, moved and cancelled, while nodes lag, are partitioned and are killed",
    },
    Scenario {
        name: "scavenge",
        classes: &[],
        about: "streams deleted, truncated and restored under scavenges whose leader is killed, paused and partitioned",
    },
    Scenario {
        name: "erasure",
        classes: &[],
        about: "events and streams erased while the leader is killed, and while a node is down past the purge",
    },
    Scenario {
        name: "interrupted",
        classes: &["F19"],
        about: "every kind of append is reset, half-closed, stalled or disconnected after each of its frames",
    },
    Scenario {
        name: "pipelined",
        classes: &["F2"],
        about: "appends pipelined on one call at each node, while the followers or the leader are paused",
    },
    Scenario {
        name: "minority",
        classes: &["F3"],
        about: "official clients connected to the minority must make progress within 15 s; see --clients",
    },
    Scenario {
        name: "restarts",
        classes: &["F1"],
        about: "all nodes killed at once, repeatedly, while the state is continuously flushed",
    },
];

/// Runs one scenario.
///
/// # Errors
/// The scenario could not be completed, so there is no verdict.
pub(crate) async fn run(job: Job, amount: Amount) -> Result<Report> {
    let result = run_to_its_end(job, amount).await;
    if result.is_err() {
        // Tasks that were in progress hold references to the cluster until they are next polled.
        tokio::time::sleep(Duration::from_secs(2)).await;
    }
    result
}

async fn run_to_its_end(job: Job, amount: Amount) -> Result<Report> {
    if job.seeded_bug.is_some() {
        harness::require_seeded_bugs(&job.binary)?;
    }
    println!("{} seed {} on {} nodes", job.scenario, job.seed, job.nodes);
    let settings = |classes: &[&str]| Settings {
        required: classes.iter().map(|class| (*class).to_owned()).collect(),
        minimum: amount.minimum,
        unavailability_p99_max: None,
        ..Settings::default()
    };
    let Some(scenario) = SCENARIOS
        .iter()
        .find(|scenario| scenario.name == job.base_scenario())
    else {
        bail!(
            "unknown scenario {:?}; see `annals-jepsen list`",
            job.scenario
        );
    };
    let settings = settings(scenario.classes);
    let faults = amount.faults;
    match scenario.name {
        "calm" => {
            let harness = Harness::start(job, Shape::default()).await?;
            let load = harness.load(harness.plan());
            tokio::time::sleep(harness.job.duration).await;
            harness.finish(Some(load), settings).await
        }
        "kill" | "pause" | "partition" | "network" | "processes" | "rolling" => {
            mix::in_turn(job, scenario.classes, Shape::default(), amount, settings).await
        }
        "membership" | "catch-up" | "identity" => {
            mix::in_turn(job, scenario.classes, Shape::small(), amount, settings).await
        }
        "clock" => {
            mix::in_turn(
                job,
                scenario.classes,
                Shape {
                    fake_clock: true,
                    ..Shape::default()
                },
                amount,
                settings,
            )
            .await
        }
        "access" => access::run(job, amount).await,
        "revocation" => revocation::run(job, amount).await,
        "enrolment" => enrolment::run(job, amount).await,
        "timers" => timers::run(job, amount).await,
        "interrupted" => client_faults::interrupted(job).await,
        "pipelined" => client_faults::pipelined(job, faults).await,
        "minority" => minority::run(job, faults).await,
        "scavenge" => scavenge::run(job, amount).await,
        "erasure" => erasure::run(job, amount).await,
        // Inject twice as many faults in the same time, because leader changes matter most for
        // groups.
        "groups" => {
            let amount = Amount {
                hurry: amount.hurry * 2.0,
                ..amount
            };
            mix::with_groups(job, scenario.classes, amount, settings).await
        }
        // Faults that last half as long are covered by half as many appends.
        "projections" => {
            let amount = Amount {
                hurry: amount.hurry * 2.0,
                ..amount
            };
            let settings = Settings {
                minimum: settings.minimum / 2,
                ..settings
            };
            projections::run(job, amount, settings).await
        }
        "projections-catch-up" => projections::catch_up(job, faults, settings).await,
        "failing-reads" => {
            let amount = Amount {
                hurry: amount.hurry * 2.0,
                ..amount
            };
            mix::with_failing_reads(job, amount, settings).await
        }
        // Its main load is an eighth of the default, so fewer appends cover a fault.
        production::NAME => {
            let settings = Settings {
                minimum: settings.minimum / 5,
                shares_log: true,
                ..settings
            };
            production::run(job, scenario.classes, amount, settings).await
        }
        "mix" => mix::at_once(job, settings).await,
        "power-loss" => power_loss::run(job, faults, settings).await,
        // The network is slow and there is rarely a leader. Only the durable state of one node
        // matters.
        "vote-loss" => {
            power_loss::vote_loss(
                job,
                faults,
                Settings {
                    minimum: 0,
                    ..settings
                },
            )
            .await
        }
        "crash-points" => disks::crash_points(job, faults, settings).await,
        "disk-full" => disks::full(job, faults, settings).await,
        "io-error" => disks::errors(job, faults, settings).await,
        "slow-disk" => disks::slow(job, faults, settings).await,
        "corruption" => corruption::run(job, faults, settings).await,
        "rotten-majority" => corruption::rotten_majority(job, faults, settings).await,
        "kill-leader" => directed::kill_leader(job, amount, settings).await,
        "lone-leader" => directed::lone_leader(job, faults, settings).await,
        "slow-catch-up" => directed::slow_catch_up(job, faults, settings).await,
        "empty-majority" => directed::empty_majority(job, faults, settings).await,
        "upgrade" => upgrade::run(job, settings).await,
        "restarts" => directed::restarts(job, faults, settings).await,
        name => bail!("the scenario {name} is listed but not implemented"),
    }
}

/// The time between two faults: long enough for some progress, short enough for many faults.
pub(crate) fn pause_between(rng: &mut impl rand::RngExt) -> Duration {
    Duration::from_millis(rng.random_range(700..2_500))
}
