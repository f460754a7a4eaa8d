//! Runs a statement so that no state is newer than its position.
//!
//! A node has only the latest states, but it has the events of any position. So if a statement finds newer
//! states, it keeps them, and starts again at a later position. That is possible until it has returned a row.
//!
//! # Invariants
//! - All rows of a result are from one attempt.
//! - The position of a transaction does not move after a result has depended on it. Current states do not,
//!   because they may lag behind it.
//! - Each restart keeps a select or a copy that is not newer than any later position. So the number of attempts
//!   depends on the number of projections, and not on the writers.

use std::sync::Arc;

use annals_client::scan::ScanSnapshot;
use arrow::array::RecordBatch;
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::error::Result;
use super::plan::{Expr, Node, Op, Plan, Program};
use super::run::{Output, Statement};
use super::tables::{self, Connections, Definition, NewerStates, Restart, Scan, StateVersions};

/// A projection can cause two restarts: one to keep a select, and one to copy its states.
const ATTEMPTS_PER_PROJECTION: usize = 2;
/// These are for states that are too large to be copied.
const SPARE_ATTEMPTS: usize = 4;

/// The position of one statement, or of all statements of a `REPEATABLE READ` transaction.
#[derive(Debug)]
pub(super) struct SharedPosition {
    state: Mutex<PositionState>,
    pub(super) versions: Arc<StateVersions>,
}

#[derive(Debug)]
struct PositionState {
    fixed: ScanSnapshot,
    /// The number of statements whose result depends on this position.
    pins: usize,
}

impl SharedPosition {
    pub(super) fn new(fixed: ScanSnapshot) -> Arc<Self> {
        let state = PositionState { fixed, pins: 0 };
        Arc::new(SharedPosition {
            state: Mutex::new(state),
            versions: Arc::default(),
        })
    }

    pub(super) fn get(&self) -> ScanSnapshot {
        self.state.lock().fixed
    }

    /// Returns the position for a statement whose result depends on it. No other can move it afterwards.
    pub(super) fn pin(&self) -> ScanSnapshot {
        let mut state = self.state.lock();
        state.pins += 1;
        state.fixed
    }

    fn is_pinned_by_others(&self, has_pin: bool) -> bool {
        self.state.lock().pins > usize::from(has_pin)
    }

    /// Moves the position to at least this one, unless another statement has pinned it.
    fn try_move(&self, to: ScanSnapshot, has_pin: bool) -> bool {
        let mut state = self.state.lock();
        if state.pins > usize::from(has_pin) {
            return false;
        }
        // An open cursor may have moved it further.
        if to.position >= state.fixed.position {
            state.fixed = to;
        }
        true
    }
}

/// A statement, and what it needs to start again.
pub(super) struct Attempts {
    pub(super) statement: Statement,
    pub(super) position: Arc<SharedPosition>,
    /// True if the result depends on the position, which the statement has therefore pinned.
    pub(super) has_pin: bool,
    pub(super) is_repeatable_read: bool,
    pub(super) connections: Arc<Connections>,
}

impl Attempts {
    /// Sends the batches of the result. It returns `Ok` only if it has sent all, or nobody listens.
    pub(super) async fn run(mut self, sender: &mpsc::Sender<RecordBatch>) -> Result<()> {
        let projections = current_projections(&self.statement.program);
        let mut attempts_left = SPARE_ATTEMPTS + ATTEMPTS_PER_PROJECTION * projections.len();
        loop {
            attempts_left -= 1;
            let snapshot = Arc::clone(&self.statement.snapshot);
            *snapshot.newer_states.lock() = self.policy(attempts_left);

            let mut output = Output::new(sender, &snapshot, &projections);
            let outcome = self.statement.clone().run(&mut output).await;
            match snapshot.take_restart() {
                Some(restart) => self.prepare_next(restart).await?,
                None => {
                    outcome?;
                    let _ = output.flush().await;
                    return Ok(());
                }
            }
        }
    }

    fn policy(&self, attempts_left: usize) -> NewerStates {
        if !self.is_repeatable_read && !self.has_pin {
            NewerStates::Accept
        } else if attempts_left == 0 || self.position.is_pinned_by_others(self.has_pin) {
            NewerStates::Reject
        } else {
            NewerStates::Restart(None)
        }
    }

    /// Makes the requested copies, and then moves the position after all states that are kept.
    async fn prepare_next(&mut self, restart: Restart) -> Result<()> {
        let snapshot = Arc::clone(&self.statement.snapshot);
        let mut next = snapshot.for_next_attempt();
        if next.states.has_open_select() {
            next.connection = self.connections.lease();
        }

        let mut needed = restart.position;
        for table in restart.to_copy {
            needed = needed.max(tables::copy_states(table, &next).await?);
        }
        if needed > next.latest {
            next.advance(needed).await?;
            if !self.position.try_move(next.fixed, self.has_pin) {
                return Err(tables::newer_states_error("a projection"));
            }
        }

        for scan in scans(&self.statement.program) {
            scan.reset_received();
        }
        self.statement.snapshot = Arc::new(next);
        Ok(())
    }
}

fn nodes(program: &Program) -> impl Iterator<Item = &Node> {
    let steps = program.steps.iter().map(|step| &step.plan);
    let plans = steps.chain([&program.query]).flat_map(Plan::walk);
    plans.map(|plan| &plan.node)
}

fn scans(program: &Program) -> impl Iterator<Item = &Scan> {
    nodes(program).filter_map(|node| match node {
        Node::Scan(scan) => Some(&**scan),
        _ => None,
    })
}

/// Returns the projections whose current states a statement may read.
fn current_projections(program: &Program) -> Vec<Arc<Definition>> {
    let current = scans(program).filter(|scan| scan.reads_current_states());
    let mut tables = Vec::from_iter(current.map(|scan| Arc::clone(&scan.table)));
    tables.sort_by(|one, other| one.name.cmp(&other.name));
    tables.dedup_by(|one, other| one.name == other.name);
    tables
}

/// False if any position gives the same result, because the statement reads only current states.
pub(super) fn depends_on_position(program: &Program) -> bool {
    let is_at_position = |scan: &Scan| !scan.reads_current_states() && !scan.table.is_of_catalog();
    let is_position =
        |expr: &Expr| matches!(expr.op, Op::Call(function) if function.name == "annals_position");
    let expressions = nodes(program).flat_map(Node::expressions);
    scans(program).any(is_at_position) || expressions.flat_map(Expr::walk).any(is_position)
}
