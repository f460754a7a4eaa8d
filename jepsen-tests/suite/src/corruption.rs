//! F9: data corruption on the disk of one node.
//!
//! A node with corrupt files may decline to start, or continue to work correctly. It must never
//! serve incorrect data, and must never lead with a gap in its log. A node that starts on a damaged
//! disk is therefore made the leader and read from, and the checker verifies its responses.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use annals_checker::Settings;
use annals_checker::history::NodeNumber;
use annals_disks::corruption::{Corruption, Damage, Part, corrupt};
use annals_testbed::{ProcessState, Testbed, nemesis};
use anyhow::{Result, ensure};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::harness::{Harness, Job, READY, Report, Shape};
use crate::power_loss::blocking;

/// The time in which a node on a damaged disk must become ready or exit.
const DECIDES: Duration = Duration::from_secs(6);

/// The time for which a damaged node serves requests before it is repaired.
const SERVES: Duration = Duration::from_secs(2);

/// Damages one node at a time.
pub(crate) async fn run(job: Job, rounds: usize, settings: Settings) -> Result<Report> {
    let mut harness = Harness::start(job, Shape::small()).await?;
    harness.follow_members();
    let load = harness.load(harness.plan());
    let mut rng = StdRng::seed_from_u64(harness.job.seed);
    // Tables and a purged log need some history.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let mut done = 0;
    // If a part has no file yet, try another. That attempt does not count as a fault.
    for attempt in 0..rounds as u64 * 4 {
        if done == rounds {
            break;
        }
        let (leader, others) = harness.roles().await?;
        let node = if rng.random_ratio(1, 3) {
            leader
        } else {
            *others.choose(&mut rng).unwrap_or(&leader)
        };
        let part = *Part::ALL.choose(&mut rng).unwrap_or(&Part::Log);
        let damage = *Damage::ALL.choose(&mut rng).unwrap_or(&Damage::FlipBit);
        let start = harness.recorder.now();
        // Any crash may truncate the log. Only a node that was shut down gracefully must detect it.
        if matches!(damage, Damage::Truncate | Damage::Remove | Damage::ZeroPage) || rng.random() {
            harness
                .testbed
                .terminate(node, Duration::from_secs(10))
                .await?;
        } else {
            harness.testbed.kill(node).await?;
        }
        let seed = harness.job.seed.wrapping_mul(1_009).wrapping_add(attempt);
        let damaged = Damaged::new(&harness.testbed, node, part, damage, seed).await?;
        let Some(damaged) = damaged else {
            harness.testbed.start_node(node).await?;
            harness.testbed.wait_ready(node, READY).await?;
            continue;
        };
        let name = damaged.name();
        let detail = damaged.corruption.to_string();
        let made = suffer(&harness.testbed, node).await?;
        harness.noted("F9", &name, &[node], start, format!("{made}; {detail}"));
        done += 1;
        if let Err(error) = damaged.mend(&harness.testbed).await {
            harness.complain(format!(
                "node {node} did not recover after its disk was repaired: {error:#}"
            ));
            break;
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
    harness.heal().await;
    harness.finish(Some(load), settings).await
}

/// A stopped node whose disk was damaged.
pub(crate) struct Damaged {
    node: NodeNumber,
    data: PathBuf,
    pub(crate) corruption: Corruption,
    /// A copy of the undamaged files. A node that fails to start may already have changed files
    /// other than the damaged one.
    spared: PathBuf,
    /// The identity file, which counts the node's starts.
    identity: Option<Vec<u8>>,
}

impl Damaged {
    /// Returns `None` if there is nothing to damage.
    pub(crate) async fn new(
        testbed: &Testbed,
        node: NodeNumber,
        part: Part,
        damage: Damage,
        seed: u64,
    ) -> Result<Option<Damaged>> {
        let data = testbed.spec(node).data;
        blocking(move || {
            let spared = data.with_extension("spared");
            let _ = std::fs::remove_dir_all(&spared);
            let status = Command::new("cp")
                .args(["-a", "--sparse=always"])
                .arg(&data)
                .arg(&spared)
                .status()?;
            ensure!(status.success(), "{} cannot be copied", data.display());
            let Some(corruption) = corrupt(&data, part, damage, seed)? else {
                return Ok(None);
            };
            Ok(Some(Damaged {
                node,
                corruption,
                spared,
                identity: identity(&data),
                data,
            }))
        })
        .await
    }

    pub(crate) fn name(&self) -> String {
        let part = serde_json::to_value(self.corruption.part).ok();
        let damage = serde_json::to_value(self.corruption.damage).ok();
        let text = |value: Option<serde_json::Value>| {
            value
                .and_then(|value| value.as_str().map(str::to_owned))
                .unwrap_or_default()
                .replace('_', "-")
        };
        format!("{}-{}", text(damage), text(part))
    }

    /// Restores the cluster to full strength, as an operator would. The other nodes must be
    /// running.
    pub(crate) async fn mend(self, testbed: &Testbed) -> Result<()> {
        let Damaged {
            node,
            data,
            corruption,
            spared,
            identity: before,
        } = self;
        let ended = !runs(testbed, node);
        if !ended {
            testbed.kill(node).await?;
        }
        // A node records each start in its identity file before it promises anything to a peer. A
        // node that has made no promise may get its old disk back. For any other node, the old disk
        // is a stale copy, which the cluster would correctly reject.
        let silent = identity(&data) == before;
        let table = corruption.part == Part::StateTable;
        let mended = blocking(move || {
            if ended && silent {
                std::fs::remove_dir_all(&data)?;
                std::fs::rename(&spared, &data)?;
                return Ok(true);
            }
            std::fs::remove_dir_all(&spared)?;
            // Tables are immutable. The node has written newer versions of all other files.
            if table {
                corruption.undo()?;
            }
            Ok(table)
        })
        .await?;
        testbed.start_node(node).await?;
        if !mended {
            testbed.expect_exit(node);
        }
        match testbed
            .wait_ready(node, if mended { READY } else { DECIDES })
            .await
        {
            Ok(_) => Ok(()),
            Err(error) if mended => Err(error),
            Err(_) => {
                let done = nemesis::replace_lost(testbed, node).await?;
                println!("  node {node} cannot be recovered: {done}");
                Ok(())
            }
        }
    }
}

fn identity(data: &Path) -> Option<Vec<u8>> {
    std::fs::read(data.join("identity")).ok()
}

/// Starts a node on its damaged disk and, if it starts, makes it the leader. Returns a short
/// description of its reaction.
pub(crate) async fn suffer(testbed: &Testbed, node: NodeNumber) -> Result<&'static str> {
    testbed.start_node(node).await?;
    testbed.expect_exit(node);
    if testbed.wait_ready(node, DECIDES).await.is_err() {
        return Ok(if runs(testbed, node) {
            "was not ready"
        } else {
            "failed to start"
        });
    }
    // The node may reject the transfer too.
    if let Ok(status) = testbed.status(node).await {
        let _ = testbed.transfer_leader(status.node).await;
    }
    tokio::time::sleep(SERVES).await;
    Ok(if runs(testbed, node) {
        "served"
    } else {
        "served, then exited"
    })
}

fn runs(testbed: &Testbed, node: NodeNumber) -> bool {
    matches!(testbed.state(node), ProcessState::Running { .. })
}

/// One node lacks the latest events, and the log of another is damaged. Together they are a
/// majority, but they must not be able to elect a leader.
pub(crate) async fn rotten_majority(job: Job, rounds: usize, settings: Settings) -> Result<Report> {
    let mut harness = Harness::start(job, Shape::default()).await?;
    harness.follow_members();
    let load = harness.load(harness.plan());
    for round in 0..rounds as u64 {
        tokio::time::sleep(Duration::from_secs(2)).await;
        if !harness.all_run() {
            break;
        }
        let (leader, others) = harness.roles().await?;
        let rotten = others[0];
        let behind = others[1];
        let start = harness.recorder.now();
        harness.testbed.kill(behind).await?;
        tokio::time::sleep(Duration::from_secs(2)).await;
        harness.testbed.kill(leader).await?;
        harness.testbed.kill(rotten).await?;
        let seed = harness.job.seed.wrapping_mul(1_013).wrapping_add(round);
        let damaged =
            Damaged::new(&harness.testbed, rotten, Part::Log, Damage::FlipBit, seed).await?;
        harness.testbed.start_node(behind).await?;
        harness.testbed.start_node(rotten).await?;
        for node in [rotten, behind] {
            harness.testbed.expect_exit(node);
        }
        let ready = harness.testbed.wait_ready(rotten, DECIDES).await.is_ok();
        tokio::time::sleep(SERVES).await;
        let made = match (harness.runs(rotten), ready) {
            (false, _) => "failed to start",
            (true, true) => "served",
            (true, false) => "was not ready",
        };
        let detail = damaged
            .as_ref()
            .map(|damaged| damaged.corruption.to_string())
            .unwrap_or_default();
        harness.noted(
            "F9",
            "flip-bit-log-then-elect",
            &[rotten, behind],
            start,
            format!("{made}; {detail}"),
        );
        harness.testbed.start_node(leader).await?;
        if let Some(damaged) = damaged
            && let Err(error) = damaged.mend(&harness.testbed).await
        {
            harness.complain(format!("node {rotten} did not recover: {error:#}"));
            break;
        }
        if !harness.heal().await {
            break;
        }
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    harness.finish(Some(load), settings).await
}
