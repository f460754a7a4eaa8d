//! Erases events and streams while the leader is killed, and while a node is down (P14).

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use annals_checker::erasure::{self, Record};
use annals_checker::history::NodeNumber;
use annals_testbed::nemesis::{self, Move, Target};
use annals_workload::{Copies, ERASED_PREFIX, ErasureLoad, KEPT_PREFIX, start_erasures};
use anyhow::{Context as _, Result, bail};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use crate::harness::{Harness, Job, Report, Shape};
use crate::scenario::Amount;

/// The minimum numbers of erasures, and of reads that had to reflect one, for a conclusive run.
const ERASURES_MIN: usize = 4;
const READS_MIN: usize = 20;

/// The exit code of `annals node verify --search` if it has found the string.
const EXIT_FOUND: i32 = 4;

/// The last bytes of a complete SST file (`kBlockBasedTableMagicNumber` of RocksDB).
const TABLE_MAGIC: [u8; 8] = 0x88e2_41b7_85f4_cff7_u64.to_le_bytes();

/// The longest time for which an idle node may have an incomplete SST file.
const COMPACTION_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn run(job: Job, amount: Amount) -> Result<Report> {
    // With the default settings, only an erasure flushes the state and purges the log.
    let mut harness = Harness::start(job, Shape::default()).await?;
    let load = start_erasures(
        harness.endpoints.clone(),
        harness.recorder.clone(),
        harness.job.seed,
        Copies::StatesAndResults,
    )
    .await?;

    if let Err(error) = inject_faults(&mut harness, &load, amount.faults).await {
        harness.complain(format!("the faults did not complete: {error:#}"));
    }
    harness.heal().await;
    let history = load.stop().await;

    // Kill the nodes, so that a shutdown cannot remove what an erasure has left.
    for node in harness.testbed.nodes() {
        kill_between_compactions(&harness, node).await?;
    }
    search_and_judge(&mut harness, history)?;
    harness.conclude().await
}

/// Searches the files of the nodes, which must be stopped, and of the archive. Reports the violations
/// in them and in the history of the load.
pub(crate) fn search_and_judge(harness: &mut Harness, history: Result<Vec<Record>>) -> Result<()> {
    let mut records = match history {
        Ok(records) => records,
        Err(error) => {
            harness.complain(format!("P14: the erasures did not complete: {error:#}"));
            return Ok(());
        }
    };
    for node in harness.testbed.nodes() {
        let data = harness.testbed.spec(node).data;
        records.push(search_files(&harness.job.binary, &data, node)?);
    }
    judge(harness, &records)?;

    let Some(archive) = harness.job.archive() else {
        return Ok(());
    };
    if let Some(found) = search(&harness.job.binary, ARCHIVE, &archive, ERASED_PREFIX)? {
        harness.complain(format!(
            "P14: files of the archive have erased content: {found}"
        ));
    }
    if search(&harness.job.binary, ARCHIVE, &archive, KEPT_PREFIX)?.is_none() {
        harness.complain("P14: the search finds no content in the archive");
    }
    Ok(())
}

async fn inject_faults(harness: &mut Harness, load: &ErasureLoad, kills: usize) -> Result<()> {
    let mut rng = StdRng::seed_from_u64(harness.job.seed);
    let start = tokio::time::Instant::now();
    for _ in 0..kills {
        if start.elapsed() > harness.job.duration {
            break;
        }
        // The next erasure starts when a job has finished. The delay selects the step that is hit.
        load.wait_for_jobs(1).await?;
        tokio::time::sleep(Duration::from_millis(rng.random_range(0..200))).await;
        let kill = Move::Kill {
            target: Target::Leader,
            down: Duration::from_millis(rng.random_range(0..1_000)),
        };
        harness.note(nemesis::perform(&harness.testbed, &kill, &harness.recorder.clock()).await);
    }
    harness.heal().await;
    miss_erasures(harness, load).await
}

/// Keeps a follower down while events that it has are erased, and until those entries are purged from
/// the log. Only a catch-up can then redact the events on that node.
async fn miss_erasures(harness: &Harness, load: &ErasureLoad) -> Result<()> {
    load.wait_for_jobs(1).await?;
    let (_, followers) = harness.roles().await?;
    let node = followers[0];
    let start = harness.recorder.now();
    harness.testbed.kill(node).await?;

    // The first of these may have started before the kill. The others are of both kinds.
    load.wait_for_jobs(3).await?;
    let leader = harness.leader().await?;
    let erased = harness.testbed.status(leader).await?.last_log_index;
    let purged = harness.wait_purged_beyond(erased).await?;

    harness.testbed.start_node(node).await?;
    let detail = format!("two erasures had ended by {erased}, the leader had purged to {purged}");
    harness.noted("F12", "outage-during-erasure", &[node], start, detail);
    Ok(())
}

/// Kills a node while it writes no SST file, because the search cannot decode an incomplete one. RocksDB
/// also compacts on an idle node.
async fn kill_between_compactions(harness: &Harness, node: NodeNumber) -> Result<()> {
    let data = harness.testbed.spec(node).data;
    let deadline = Instant::now() + COMPACTION_TIMEOUT;
    loop {
        harness.testbed.pause(node)?;
        // A file that stays incomplete is a defect, which the search then reports.
        if !has_incomplete_table(&data)? || Instant::now() > deadline {
            return harness.testbed.kill(node).await;
        }
        harness.testbed.resume(node)?;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

fn has_incomplete_table(directory: &Path) -> Result<bool> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() && has_incomplete_table(&path)? {
            return Ok(true);
        }
        let is_table = path.extension().is_some_and(|extension| extension == "sst");
        if is_table && !fs::read(&path)?.ends_with(&TABLE_MAGIC) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn search_files(binary: &Path, data: &Path, node: NodeNumber) -> Result<Record> {
    Ok(Record::Files {
        node,
        erased: search(binary, NODE, data, ERASED_PREFIX)?,
        has_kept: search(binary, NODE, data, KEPT_PREFIX)?.is_some(),
    })
}

/// The commands that decode the files of a stopped node, and those of an archive. A path follows.
const NODE: [&str; 3] = ["node", "verify", "--data"];
const ARCHIVE: [&str; 3] = ["backup", "verify", "--from"];

/// Returns the output of a search if one of the files has the string.
fn search(binary: &Path, command: [&str; 3], path: &Path, text: &str) -> Result<Option<String>> {
    let output = Command::new(binary)
        .args(command)
        .arg(path)
        .args(["--search", text])
        .stdin(Stdio::null())
        .output()
        .context("the search cannot be started")?;
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed).replace('\n', " ");
    match output.status.code() {
        Some(0) => Ok(None),
        Some(EXIT_FOUND) => Ok(Some(printed)),
        Some(_) | None => bail!("annals {command:?} --search: {}: {printed}", output.status),
    }
}

fn judge(harness: &mut Harness, records: &[Record]) -> Result<()> {
    harness.save_lines("erasures.jsonl", records)?;
    let judgement = erasure::judge(records);
    let erasures = judgement.erasures;
    let reads = judgement.reads_after_erasure;
    println!("  {erasures} erasures, {reads} reads after an erasure");
    if erasures < ERASURES_MIN || reads < READS_MIN {
        harness.complain("too few erasures or reads for a conclusive run");
    }
    harness.complain_of_some(judgement.violations);
    Ok(())
}
