//! The settings of the checker: the required coverage, and how strictly claims are checked.

use serde::{Deserialize, Serialize};

use crate::history::{Nanos, NodeNumber};

/// The meaning of the claim "as of position p" in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Claim {
    /// None: the claim is not checked.
    Ignored,
    /// The response shows the log at p or at some later position.
    AtLeast,
    /// The response shows the log at p.
    Exact,
}

/// The settings of the checker. Reads of all events are always as of exactly the position they
/// claim.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Settings {
    /// The classes of faults that must have happened: `F1`, `F2` … `F0` stands
    /// for a run without faults and needs no fault.
    pub required: Vec<String>,
    /// Appends that must have been acknowledged while faults of each required class were active.
    pub minimum: u64,
    /// A fault that happens in an instant counts as active for so long after its end.
    pub instant_grace: Nanos,
    /// The 99th percentile of the time until something is acknowledged after a kill of the leader,
    /// at most.
    pub unavailability_p99_max: Option<Nanos>,
    /// Nodes whose complete local final state must have been recorded.
    pub final_nodes: Vec<NodeNumber>,
    /// The meaning of claims in reads of a stream.
    pub stream_claim: Claim,
    /// The meaning of claims in rejections by the rules of the log: where they were decided.
    pub rejection_claim: Claim,
    /// True if the local reads of one process on one node must be monotonic while that node keeps
    /// running.
    pub local_reads_never_go_back: bool,
    /// True if the log also has the events of accounts, timers, enrolments and erasures, which are not in
    /// the history. Otherwise such an event is a phantom.
    pub shares_log: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            required: Vec::new(),
            minimum: 50,
            instant_grace: 3_000_000_000,
            unavailability_p99_max: None,
            final_nodes: Vec::new(),
            stream_claim: Claim::Exact,
            rejection_claim: Claim::Exact,
            local_reads_never_go_back: true,
            shares_log: false,
        }
    }
}
