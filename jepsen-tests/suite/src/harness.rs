//! The lifecycle of one run: cluster startup, load, faults, healing, final reads and the verdict.
//!
//! Invariants
//! - Everything that decides the verdict is in the run's directory when the run
//!   ends: `history.jsonl`, the nodes' logs, `verdict.json`, `report.html`.
//! - A run is never checked with an incomplete final phase. Anything that prevents that phase
//!   either makes the verdict unknown or is itself a violation.

use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::time::Duration;

use annals_checker::history::{Fault, Installed, NodeNumber, Record, Run};
use annals_checker::{Settings, Validity, Verdict};
use annals_testbed::cluster::leader_of;
use annals_testbed::{NodeSpec, Options, ProcessState, Testbed, nemesis};
use annals_workload::{
    ADMIN, Endpoints, FinalOptions, GroupPlan, Groups, Plan, ProjectionPlan, Projections, Recorder,
    Running,
};
use anyhow::{Context as _, Result, ensure};

use crate::{offline, production};

/// The time limit for a node to become ready after its process has started.
pub(crate) const READY: Duration = Duration::from_secs(30);

/// The time limit for a leader under load to purge its log. It retains the log for 30 s after a
/// catch-up, and purges only what it has flushed.
const PURGE: Duration = Duration::from_secs(120);

/// The time limit for consumer groups to process their backlog.
const GROUPS_DRAIN: Duration = Duration::from_secs(60);

/// The time limit for all projections to run again after the last fault.
const PROJECTIONS_RELEASE: Duration = Duration::from_secs(20);

/// The time limit for projections to process their backlog. It exceeds the 10 s after which a
/// projection counts as stalled (P20), so that a stall appears in the history.
const PROJECTIONS_DRAIN: Duration = Duration::from_secs(15);

/// The settings of a run.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) scenario: String,
    pub(crate) seed: u64,
    pub(crate) nodes: u32,
    /// Duration of the fault phase.
    pub(crate) duration: Duration,
    /// The `annals` program.
    pub(crate) binary: PathBuf,
    /// The program of an earlier release, for the `upgrade` scenario.
    pub(crate) older: Option<PathBuf>,
    /// The official clients that the scenario `minority` runs, as `tests/clients/run` names them.
    pub(crate) clients: Vec<String>,
    /// The parent of the run's directory.
    pub(crate) out: PathBuf,
    /// The seeded bug to enable in the server: `S1` … `S54`.
    pub(crate) seeded_bug: Option<String>,
}

/// The end of the name of any scenario whose nodes archive the log and evict all that they can.
const WITH_EVICTION: &str = "+eviction";

impl Job {
    /// Returns the name of the scenario without [`WITH_EVICTION`].
    pub(crate) fn base_scenario(&self) -> &str {
        self.scenario.trim_end_matches(WITH_EVICTION)
    }

    /// Returns the location of the archive, if the nodes keep one.
    pub(crate) fn archive(&self) -> Option<PathBuf> {
        let archives = self.evicts() || self.scenario == production::NAME;
        archives.then(|| self.directory().join("archive"))
    }

    fn evicts(&self) -> bool {
        self.scenario.ends_with(WITH_EVICTION)
    }

    fn directory(&self) -> PathBuf {
        self.out.join(format!("{}-{}", self.scenario, self.seed))
    }
}

/// The scenario-specific settings of a cluster.
#[derive(Clone, Default)]
pub(crate) struct Shape {
    pub(crate) settings: Vec<(String, String)>,
    pub(crate) fake_clock: bool,
    pub(crate) tls: bool,
    /// Environment variables of the nodes.
    pub(crate) env: Vec<(String, String)>,
}

impl Shape {
    /// Small logs and states, so that flushing, purging and catching up happen
    /// within seconds instead of hours.
    pub(crate) fn small() -> Shape {
        let settings = [
            ("log_keep_entries", "100"),
            ("log_keep_bytes", "262144"),
            ("memory_bytes", "37300000"), // a memtable of about 256 KiB
        ]
        .map(|(name, value)| (name.to_owned(), value.to_owned()));
        Shape {
            settings: settings.to_vec(),
            ..Shape::default()
        }
    }
}

/// A run in progress.
pub(crate) struct Harness {
    pub(crate) job: Job,
    pub(crate) directory: PathBuf,
    pub(crate) recorder: Recorder,
    pub(crate) testbed: Testbed,
    pub(crate) endpoints: Endpoints,
    /// Consumer groups, if the run has any.
    groups: Option<Groups>,
    /// Projections, if the run has any.
    projections: Option<Projections>,
    /// Errors that the suite observed directly and that the history cannot show.
    complaints: Vec<String>,
    /// Aborted when the run ends, because they hold references to the cluster.
    tasks: tokio::task::JoinSet<()>,
}

/// The result of a run.
#[derive(Clone, Debug, serde::Serialize)]
pub(crate) struct Report {
    pub(crate) scenario: String,
    pub(crate) seed: u64,
    pub(crate) seconds: f64,
    /// `None` if the run recorded no history for the checker.
    pub(crate) verdict: Option<Verdict>,
    /// Errors that the suite observed, in addition to the checker's findings.
    pub(crate) complaints: Vec<String>,
    /// The number of faults, by class and name.
    pub(crate) faults: std::collections::BTreeMap<String, u64>,
}

impl Report {
    pub(crate) fn is_valid(&self) -> bool {
        self.complaints.is_empty()
            && self
                .verdict
                .as_ref()
                .is_none_or(|verdict| verdict.validity == Validity::Valid)
    }
}

impl Harness {
    /// Prepares a cluster without starting it.
    pub(crate) async fn prepare(job: Job, shape: Shape) -> Result<Harness> {
        let directory = job.directory();
        if directory.exists() {
            // An interrupted run may have left volumes mounted in it.
            annals_disks::leftovers::sweep();
            std::fs::remove_dir_all(&directory)
                .with_context(|| format!("cannot remove {}", directory.display()))?;
        }
        std::fs::create_dir_all(&directory)?;
        let recorder = Recorder::create(&directory.join("history.jsonl"))?;
        recorder.record(Record::Run(Run {
            scenario: job.scenario.clone(),
            seed: job.seed,
            nodes: job.nodes,
            versions: versions(&job.binary),
            seeded_bug: job.seeded_bug.clone(),
            started: recorder.started(),
        }));
        let mut settings = shape.settings;
        // The machine's disk may be small. The full-disk scenario sets its own reserve.
        if !settings
            .iter()
            .any(|(name, _)| name == "disk_reserve_bytes")
        {
            settings.push(("disk_reserve_bytes".into(), "16777216".into()));
        }
        if let Some(archive) = job.archive() {
            let archive = std::path::absolute(archive)?;
            settings.push(("archive".into(), archive.display().to_string()));
        }
        if job.evicts() {
            settings.push(("archive_interval_ms".into(), "10".into()));
            settings.push(("archive_local_days".into(), "0".into()));
        }
        let mut env = shape.env;
        if let Some(bug) = &job.seeded_bug {
            env.push(("SEEDED_BUG".to_owned(), bug.clone()));
        }
        let testbed = Testbed::prepare(Options {
            nodes: job.nodes,
            binary: job.binary.clone(),
            root: directory.clone(),
            settings,
            env,
            clock: recorder.clock(),
            fake_clock: shape.fake_clock,
            tls: shape.tls,
        })
        .await?;
        let endpoints = Endpoints::new(
            testbed
                .nodes()
                .into_iter()
                .map(|node| (node, testbed.address(node)))
                .collect(),
        );
        let endpoints = endpoints.with_authority(testbed.authority()?);
        Ok(Harness {
            job,
            directory,
            recorder,
            testbed,
            endpoints,
            groups: None,
            projections: None,
            complaints: Vec::new(),
            tasks: tokio::task::JoinSet::new(),
        })
    }

    /// Starts a cluster and waits until it is ready.
    pub(crate) async fn start(job: Job, shape: Shape) -> Result<Harness> {
        let harness = Harness::prepare(job, shape).await?;
        harness.start_all().await?;
        Ok(harness)
    }

    /// Makes all nodes require accounts from their next start, and gives the administrator a known password.
    pub(crate) fn require_accounts(&self) -> Result<()> {
        let file = self.directory.join("password");
        std::fs::write(&file, ADMIN.1)?;
        self.set_on_all("authentication", "true");
        self.set_on_all("admin_password_file", file.display());
        Ok(())
    }

    /// Sets an option of all nodes, with effect from their next start.
    pub(crate) fn set_on_all(&self, name: &str, value: impl Display) {
        for node in self.testbed.nodes() {
            let setting = (name.to_owned(), value.to_string());
            self.respec(node, |spec| spec.settings.push(setting));
        }
    }

    /// Starts all nodes and waits until they are ready.
    pub(crate) async fn start_all(&self) -> Result<()> {
        let nodes = self.testbed.nodes();
        for node in &nodes {
            self.testbed.start_node(*node).await?;
        }
        for node in nodes {
            self.testbed.wait_ready(node, READY).await?;
        }
        Ok(())
    }

    /// The default load. It is light, because the nodes and the clients share two cores.
    pub(crate) fn plan(&self) -> Plan {
        Plan {
            seed: self.job.seed,
            ..Plan::default()
        }
    }

    /// Starts clients.
    pub(crate) fn load(&self, plan: Plan) -> Running {
        annals_workload::start(plan, self.endpoints.clone(), self.recorder.clone())
    }

    /// Starts consumer groups, before there are any events.
    pub(crate) async fn share(&mut self) -> Result<()> {
        let plan = GroupPlan {
            seed: self.job.seed,
            ..GroupPlan::default()
        };
        self.groups = Some(Groups::start(plan, &self.endpoints, &self.recorder).await?);
        Ok(())
    }

    /// Creates projections, before there are any events. The run's seed replaces that of `plan`.
    pub(crate) async fn project(&mut self, plan: ProjectionPlan) -> Result<()> {
        let plan = ProjectionPlan {
            seed: self.job.seed,
            ..plan
        };
        self.projections = Some(Projections::start(plan, &self.endpoints, &self.recorder).await?);
        Ok(())
    }

    /// Reads states from one node in quick succession, until the returned tasks are dropped.
    pub(crate) fn poll_states(&self, node: NodeNumber) -> Result<tokio::task::JoinSet<()>> {
        let projections = self.projections.as_ref();
        Ok(projections
            .context("the run has no projections")?
            .poll(node))
    }

    /// Stops modifying the projections. All faults must have ended.
    pub(crate) async fn release_projections(&mut self) {
        if let Some(projections) = &mut self.projections
            && let Err(error) = projections.release(PROJECTIONS_RELEASE).await
        {
            self.complain(format!("P20: {error:#}"));
        }
    }

    /// Records a fault.
    pub(crate) fn note(&self, fault: Fault) {
        let when = Duration::from_nanos(fault.start).as_secs_f64();
        let took = Duration::from_nanos(fault.end.saturating_sub(fault.start)).as_secs_f64();
        let mark = match fault.installed {
            Installed::Installed => "",
            Installed::Skipped => " skipped",
            Installed::Indeterminate => " indeterminate",
        };
        println!(
            "  {when:7.1} s  {} {} {:?}{mark} ({took:.1} s) {}",
            fault.class, fault.name, fault.nodes, fault.detail
        );
        self.recorder.record(Record::Fault(fault));
    }

    /// Records a fault that the suite injected directly, and that started at `start`.
    pub(crate) fn noted(
        &self,
        class: &str,
        name: &str,
        nodes: &[NodeNumber],
        start: u64,
        detail: impl Into<String>,
    ) {
        self.note(Fault {
            class: class.into(),
            name: name.into(),
            nodes: nodes.to_vec(),
            start,
            end: self.recorder.now(),
            installed: Installed::Installed,
            detail: detail.into(),
        });
    }

    /// Reports an error that the history does not show.
    pub(crate) fn complain(&mut self, what: impl Into<String>) {
        let what = what.into();
        println!("  WRONG: {what}");
        self.complaints.push(what);
    }

    /// Reports the first few of these violations, and the number of the others.
    pub(crate) fn complain_of_some(&mut self, violations: Vec<String>) {
        const REPORTED_MAX: usize = 10;
        let omitted = violations.len().saturating_sub(REPORTED_MAX);
        for violation in violations.into_iter().take(REPORTED_MAX) {
            self.complain(violation);
        }
        if omitted > 0 {
            self.complain(format!("and {omitted} more of this kind"));
        }
    }

    /// Writes records into the run's directory, as one JSON object per line.
    pub(crate) fn save_lines(&self, file: &str, records: &[impl serde::Serialize]) -> Result<()> {
        let mut lines = String::new();
        for record in records {
            lines += &serde_json::to_string(record)?;
            lines.push('\n');
        }
        Ok(std::fs::write(self.directory.join(file), lines)?)
    }

    /// True if a server with a seeded bug has shown it. The rest of the run would tell nothing
    /// more.
    pub(crate) fn is_caught(&self) -> bool {
        self.job.seeded_bug.is_some() && !self.complaints.is_empty()
    }

    /// Returns true if all nodes are running. A node that has exited unexpectedly is a violation.
    pub(crate) fn all_run(&mut self) -> bool {
        let ended: Vec<NodeNumber> = self
            .testbed
            .nodes()
            .into_iter()
            .filter(|node| !self.runs(*node))
            .collect();
        if !ended.is_empty() {
            self.complain(format!("nodes {ended:?} are no longer running"));
        }
        ended.is_empty()
    }

    /// Keeps the clients' list of nodes in sync with the cluster's membership.
    pub(crate) fn follow_members(&mut self) {
        let mut members = self.testbed.members();
        let testbed = self.testbed.clone();
        let endpoints = self.endpoints.clone();
        self.tasks.spawn(async move {
            loop {
                let now: Vec<NodeNumber> = members.borrow_and_update().clone();
                for node in endpoints.nodes() {
                    if !now.contains(&node) {
                        endpoints.remove(node);
                    }
                }
                for node in now {
                    if endpoints.address(node).is_none() {
                        endpoints.add(node, testbed.address(node));
                    }
                }
                if members.changed().await.is_err() {
                    return;
                }
            }
        });
    }

    /// Heals everything. A cluster that does not heal is a violation.
    pub(crate) async fn heal(&mut self) -> bool {
        match nemesis::heal(&self.testbed).await {
            Ok(_) => true,
            Err(error) => {
                self.complain(format!("the cluster did not heal: {error:#}"));
                false
            }
        }
    }

    /// Performs the final reads, stops the nodes, reads their files, and checks the history.
    pub(crate) async fn finish(
        mut self,
        load: Option<Running>,
        settings: Settings,
    ) -> Result<Report> {
        let stopped = self.read_and_stop(load).await;
        self.check(stopped, settings).await
    }

    /// The first half of [`Harness::finish`]: performs the final reads, and stops the nodes. Returns
    /// those that were running.
    pub(crate) async fn read_and_stop(&mut self, load: Option<Running>) -> Vec<NodeNumber> {
        // A node that is not running is a violation, but must not hide other violations.
        let mut there = self.testbed.nodes();
        there.retain(|node| {
            let runs = self.runs(*node);
            if !runs {
                self.complain(format!("node {node} is not running at the end"));
                self.endpoints.remove(*node);
            }
            runs
        });
        if let Some(running) = load {
            let subscriptions = running.stop().await;
            if let Some(groups) = self.groups.take() {
                match groups.drain(GROUPS_DRAIN).await {
                    Ok(left) if left.is_empty() => {}
                    Ok(left) => self.complain(format!(
                        "P11: groups did not finish within {GROUPS_DRAIN:?}: {left:?}"
                    )),
                    Err(error) => {
                        self.complain(format!("the groups could not be drained: {error:#}"))
                    }
                }
            }
            if let Some(projections) = self.projections.take()
                && let Err(error) = projections.drain(PROJECTIONS_DRAIN).await
            {
                self.complain(format!(
                    "the projections could not be read at the end: {error:#}"
                ));
            }
            let options = FinalOptions::default();
            match annals_workload::final_phase(
                &self.endpoints,
                &self.recorder,
                subscriptions,
                options,
            )
            .await
            {
                Ok(state) if state.not_drained > 0 => self.complain(format!(
                    "P11: {} subscriptions did not see everything within {:?}",
                    state.not_drained, options.drain
                )),
                Ok(_) => {}
                Err(error) => self.complain(format!("the final reads failed: {error:#}")),
            }
        }
        for exit in self.testbed.unexpected_exits() {
            self.complain(format!(
                "node {} exited unexpectedly: {:?}",
                exit.node, exit.state
            ));
        }
        self.testbed.stop_all().await;
        there
    }

    /// The second half of [`Harness::finish`]: reads the files of these nodes, and checks the history.
    pub(crate) async fn check(
        mut self,
        stopped: Vec<NodeNumber>,
        mut settings: Settings,
    ) -> Result<Report> {
        self.read_files(&stopped);
        if settings.final_nodes.is_empty() {
            settings.final_nodes = stopped;
        }
        let Harness {
            job,
            directory,
            recorder,
            complaints,
            testbed,
            mut tasks,
            ..
        } = self;
        tasks.shutdown().await;
        let seconds = Duration::from_nanos(recorder.now()).as_secs_f64();
        drop(testbed);
        recorder.finish()?;
        let records = annals_checker::load(directory.join("history.jsonl"))?;
        let verdict = annals_checker::check(&records, &settings);
        let report = Report {
            scenario: job.scenario,
            seed: job.seed,
            seconds,
            faults: count_faults(&records),
            verdict: Some(verdict),
            complaints,
        };
        std::fs::write(
            directory.join("verdict.json"),
            serde_json::to_vec_pretty(&report)?,
        )?;
        if let Some(verdict) = &report.verdict {
            std::fs::write(
                directory.join("report.html"),
                annals_checker::report::html(&records, verdict),
            )?;
        }
        annals_checker::edn::export(&records, &directory)?;
        Ok(report)
    }

    /// Stops the nodes and verifies their files, for a scenario that does its own checking.
    pub(crate) async fn conclude(mut self) -> Result<Report> {
        for exit in self.testbed.unexpected_exits() {
            self.complain(format!(
                "node {} exited unexpectedly: {:?}",
                exit.node, exit.state
            ));
        }
        self.testbed.stop_all().await;
        self.read_files(&self.testbed.nodes());
        let Harness {
            job,
            directory,
            recorder,
            complaints,
            testbed,
            mut tasks,
            ..
        } = self;
        tasks.shutdown().await;
        let seconds = Duration::from_nanos(recorder.now()).as_secs_f64();
        drop(testbed);
        recorder.finish()?;
        let records = annals_checker::load(directory.join("history.jsonl"))?;
        let faults = count_faults(&records);
        let report = Report {
            scenario: job.scenario,
            seed: job.seed,
            seconds,
            faults,
            verdict: None,
            complaints,
        };
        std::fs::write(
            directory.join("verdict.json"),
            serde_json::to_vec_pretty(&report)?,
        )?;
        Ok(report)
    }

    /// Verifies and records the files of stopped nodes. The content of evicted events comes from a restore of the archive.
    fn read_files(&mut self, nodes: &[NodeNumber]) {
        let mut archived = offline::Archived::default();
        if let Some(archive) = self.job.archive() {
            match offline::Archived::restore(
                &self.job.binary,
                &archive,
                &self.directory.join("restored"),
            ) {
                Ok(restored) => archived = restored,
                Err(error) => self.complain(format!("the archive cannot be restored: {error:#}")),
            }
        }

        let mut evicted = 0;
        for &node in nodes {
            let data = self.testbed.spec(node).data;
            match offline::read(&self.job.binary, &data, node, &archived, &self.recorder) {
                Ok(tally) => {
                    evicted += tally.evicted;
                    if self.job.base_scenario() == production::NAME {
                        production::judge_files(self, node, &tally);
                    }
                }
                Err(error) => self.complain(format!(
                    "the files of node {node} failed verification: {error:#}"
                )),
            }
        }
        if self.job.evicts() {
            println!("  {evicted} evicted events on all nodes");
            if evicted == 0 {
                self.complain("no event is evicted, so the run is not conclusive");
            }
        }
    }

    /// Returns true if a node's process is running.
    pub(crate) fn runs(&self, node: NodeNumber) -> bool {
        matches!(self.testbed.state(node), ProcessState::Running { .. })
    }

    /// Changes a node's configuration, with effect from its next start.
    pub(crate) fn respec(&self, node: NodeNumber, change: impl FnOnce(&mut NodeSpec)) {
        let mut spec = self.testbed.spec(node);
        change(&mut spec);
        self.testbed.set_spec(node, spec);
    }

    /// Waits for a leader and returns it.
    pub(crate) async fn leader(&self) -> Result<NodeNumber> {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(15);
        loop {
            if let Some(leader) = self.testbed.leader().await {
                return Ok(leader);
            }
            ensure!(
                tokio::time::Instant::now() < deadline,
                "no leader within 15 s:\n{}",
                self.testbed.describe().await
            );
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Waits until the leader has purged its log beyond `index`, and returns the last purged index.
    /// A follower whose log ends at `index` then needs a catch-up.
    pub(crate) async fn wait_purged_beyond(&self, index: u64) -> Result<u64> {
        let deadline = tokio::time::Instant::now() + PURGE;
        loop {
            let statuses = self.testbed.statuses().await;
            let leader = leader_of(&statuses);
            let purged = leader.map_or(0, |(node, _)| statuses[&node].purged_index);
            if purged > index {
                return Ok(purged);
            }
            ensure!(
                tokio::time::Instant::now() < deadline,
                "the leader did not purge its log beyond {index} within {PURGE:?}:\n{}",
                self.testbed.describe().await
            );
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
    }

    /// Returns the leader and the other nodes.
    pub(crate) async fn roles(&self) -> Result<(NodeNumber, Vec<NodeNumber>)> {
        let leader = self.leader().await?;
        let others = self
            .testbed
            .nodes()
            .into_iter()
            .filter(|node| *node != leader)
            .collect();
        Ok((leader, others))
    }
}

fn count_faults(records: &[Record]) -> std::collections::BTreeMap<String, u64> {
    let mut counts = std::collections::BTreeMap::new();
    for record in records {
        if let Record::Fault(fault) = record
            && fault.installed == Installed::Installed
        {
            *counts
                .entry(format!("{} {}", fault.class, fault.name))
                .or_default() += 1;
        }
    }
    counts
}

fn versions(binary: &Path) -> std::collections::BTreeMap<String, String> {
    let said = |program: &Path, argument: &str| {
        let output = std::process::Command::new(program)
            .arg(argument)
            .output()
            .ok()?;
        Some(
            String::from_utf8_lossy(&output.stdout)
                .lines()
                .next()?
                .trim()
                .to_owned(),
        )
    };
    let mut versions = std::collections::BTreeMap::new();
    versions.insert("suite".to_owned(), env!("CARGO_PKG_VERSION").to_owned());
    versions.insert(
        "annals".to_owned(),
        said(binary, "--version").unwrap_or_default(),
    );
    versions.insert(
        "kernel".to_owned(),
        said(Path::new("uname"), "-r").unwrap_or_default(),
    );
    versions
}

/// Checks that the program was built with the seeded bugs. Any other build ignores the environment
/// variables that select them.
pub(crate) fn require_seeded_bugs(binary: &Path) -> Result<()> {
    let version = versions(binary).remove("annals").unwrap_or_default();
    ensure!(
        version.contains("+seeded-bugs"),
        "{} has no seeded bugs: build one with `jepsen-tests/seeded-bugs/patches build`",
        binary.display()
    );
    Ok(())
}

/// Checks that the program to test exists.
pub(crate) fn require_binary(binary: &Path) -> Result<PathBuf> {
    binary
        .canonicalize()
        .with_context(|| format!("{} does not exist: build it first", binary.display()))
}
