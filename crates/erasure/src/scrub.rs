//! Scrubs: removing erased content from the files of every node.
//!
//! A redaction replaces an event for readers, but its bytes stay in a RocksDB file and in the Raft log.
//! A job ends by appending a request to `$scrubs`. Each node then rewrites its own files
//! ([`Log::scrub`]) and appends a report. One scrub satisfies all requests before it.
//!
//! A node that is down sees the request when it returns. So does a node that joins later, or that is
//! restored from a backup: it has no report under its own ids.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_core::erasure::{self, CopyKind, CopyState, CopyStatus, Progress};
use annals_core::former_nodes::NodeKey;
use annals_core::{Expected, Position, Revision};
use annals_log::{Author, Component, Failure, Log, blocking};
use annals_raft::{Phase, Status};
use annals_reading::Checked;
use annals_store::{Resent, Store};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::former_nodes::Departures;
use crate::{Erasures, journal, running_backups};

const REQUESTED: &str = "$scrubRequested";
const SCRUBBED: &str = "$scrubbed";

/// The detail of the row of a node that has scrubbed its files.
pub(crate) const DONE: &str = "Its RocksDB files were rewritten, and its Raft log was purged.";

const AUTHOR: Author<'static> = Author::Component(Component::Erasure);

/// The most events of `$scrubs` that one call of [`check_held_states`] examines.
const EVENTS_PER_CHECK: u64 = 256;

/// The delay before a failed scrub or report is repeated.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The data of a request that follows [`Resent`] content: the range of positions, both inclusive, in which
/// that content was redacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Redactions {
    redacted_from: u64,
    redacted_through: u64,
}

impl Redactions {
    fn of(resent: Resent) -> Redactions {
        Redactions {
            redacted_from: resent.redacted_from.get(),
            redacted_through: resent.redacted_through.get(),
        }
    }

    fn overlaps(self, other: Redactions) -> bool {
        self.redacted_from <= other.redacted_through && other.redacted_from <= self.redacted_through
    }

    fn contains(self, other: Redactions) -> bool {
        self.redacted_from <= other.redacted_from && other.redacted_through <= self.redacted_through
    }
}

/// The data of a job's request.
#[derive(Debug, Serialize, Deserialize)]
struct Corrected {
    /// The projections that may have read an erased event. The job has finished with their states.
    projections: BTreeSet<String>,
}

/// The data of a node's report.
#[derive(Debug, Serialize, Deserialize)]
struct Scrubbed {
    /// Node ids start again in a restored cluster, so the report names its cluster too.
    cluster: Uuid,
    node: u64,
    /// The position of the latest request that the scrub covers.
    through: u64,
}

/// The state of `$scrubs`.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scrubs {
    /// The number of events that were read.
    length: u64,
    /// The position of the latest request.
    requested: Position,
    /// The position of the latest request for each content that was sent again.
    requested_again: HashMap<Redactions, Position>,
    /// The content that was sent again, and for which this node may not have seen a request yet.
    resent: Option<Resent>,
    /// The latest request that each node has reported.
    reported: HashMap<NodeKey, Position>,
}

impl Scrubs {
    /// Reads the events that were added since the last call. Blocking.
    fn catch_up(&mut self, store: &Store) -> Result<(), Failure> {
        // The notice is read first, because it is dismissed after its request was applied.
        self.resent = *store.watch_resent().borrow();

        let stream = erasure::scrubs_stream();
        for revision in self.length..journal::length(store, &stream)? {
            if let Some(record) = store.record_at(&stream, Revision::saturating(revision))? {
                if record.event_type() == REQUESTED {
                    self.requested = record.position();
                    if let Ok(redactions) = annals_json::from_slice(record.data_slice()) {
                        self.requested_again.insert(redactions, self.requested);
                    }
                } else if let Ok(report) = annals_json::from_slice::<Scrubbed>(record.data_slice())
                {
                    let Scrubbed { cluster, node, .. } = report;
                    let known = self.reported.entry(NodeKey { cluster, node }).or_default();
                    *known = Position::new(report.through).max(*known);
                }
            }
            self.length = revision + 1;
        }
        Ok(())
    }

    fn reported_by(&self, status: &Status, node: u64) -> Position {
        let cluster = status.cluster.unwrap_or_default();
        let key = NodeKey { cluster, node };
        self.reported.get(&key).copied().unwrap_or_default()
    }

    /// Returns the position of the latest request that every member has reported.
    fn reported_by_all(&self, status: &Status) -> Position {
        let members = status.members.iter();
        let reported = members.map(|member| self.reported_by(status, member.id));
        reported.min().unwrap_or_default()
    }

    pub(crate) fn unscrubbed_members(&self, status: &Status) -> usize {
        let members = status.members.iter();
        members
            .filter(|member| self.reported_by(status, member.id) < self.requested)
            .count()
    }

    /// True if a scrub was requested after a position.
    pub(crate) fn is_requested_after(&self, position: Position) -> bool {
        self.requested > position
    }

    /// True if a scrub was requested for this content since it was last sent.
    pub(crate) fn covers(&self, resent: Resent) -> bool {
        let mut requests = self.requested_again.iter();
        requests.any(|(redactions, position)| {
            *position > resent.at && redactions.contains(Redactions::of(resent))
        })
    }

    /// Returns the position that a member must have reported for an erasure, given its first redaction and
    /// the request of its job. It is later than that request if the content was sent again.
    fn required(&self, first_redaction: Position, job_request: u64) -> u64 {
        let of_erasure = Redactions {
            redacted_from: first_redaction.get(),
            redacted_through: job_request,
        };
        let mut required = job_request;
        for (redactions, position) in &self.requested_again {
            if redactions.overlaps(of_erasure) {
                required = required.max(position.get());
            }
        }
        if let Some(resent) = self.resent
            && Redactions::of(resent).overlaps(of_erasure)
        {
            required = required.max(resent.at.next().get());
        }
        required
    }

    /// Returns the rows of an erasure's report about the files of each node. None of its redactions is
    /// before `first_redaction`.
    pub(crate) fn rows(
        &self,
        progress: &Progress,
        first_redaction: Position,
        status: &Status,
        departures: &Departures,
    ) -> Vec<CopyStatus> {
        let requested = progress.scrub.filter(|_| progress.is_finished);
        let required = requested.map(|at| self.required(first_redaction, at));
        let has_reported = |node, position: Option<u64>| {
            position.is_some_and(|at| self.reported_by(status, node).get() >= at)
        };

        let mut rows = Vec::new();
        for member in &status.members {
            let (state, detail) = if has_reported(member.id, required) {
                (CopyState::Done, DONE)
            } else if has_reported(member.id, requested) {
                let detail = "A client may have sent the content again. Waiting for the node to purge its \
                              Raft log once more. If it is down, start it or remove it.";
                (CopyState::Pending, detail)
            } else if requested.is_none() {
                (CopyState::Pending, "Waiting for the job.")
            } else {
                let detail = "Waiting for it to rewrite its files, which needs free disk space, and for backups \
                              that read from it to finish. If it is down, start it or remove it.";
                (CopyState::Pending, detail)
            };
            let name = format!("node {} ({})", member.id, member.address);
            let row = CopyStatus::new(CopyKind::NodeFiles, name, state, detail);
            rows.push(row.keyed(&member.id.to_string()));
        }

        rows.extend(departures.rows(|key| {
            let reported = self.reported.get(&key);
            required.is_some_and(|at| reported.is_some_and(|reported| reported.get() >= at))
        }));
        rows
    }
}

/// How far the members are with the scrubs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScrubProgress {
    /// The position of the latest request; the start of the log if there is none.
    pub requested: Position,
    /// The position of the latest one that every member has reported. None of them sends content that it had read
    /// before that. It decreases when a member joins.
    pub reported_by_all: Position,
}

impl Erasures {
    /// Returns the progress of the scrubs, as far as this node has applied the log.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn scrub_progress(&self) -> Result<ScrubProgress, Failure> {
        let scrubs = current(self).await?;
        Ok(ScrubProgress {
            requested: scrubs.requested,
            reported_by_all: scrubs.reported_by_all(&self.log.status()),
        })
    }

    /// Waits until this node has reported the scrubs that were requested so far. It does not wait for later ones.
    ///
    /// # Errors
    /// The store cannot be read.
    pub async fn wait_for_own_scrubs(&self) -> Result<(), Failure> {
        let mut watch = self.log.store().watch_stream(&erasure::scrubs_stream());
        let requested = current(self).await?.requested;
        loop {
            watch.look();
            let scrubs = current(self).await?;
            let status = self.log.status();
            if scrubs.reported_by(&status, status.node) >= requested {
                return Ok(());
            }
            watch.changed().await;
        }
    }
}

/// Returns the current state of `$scrubs` on this node.
pub(crate) async fn current(erasures: &Erasures) -> Result<Scrubs, Failure> {
    // A copy is updated, so that nobody waits for the lock while the disk is read.
    let mut scrubs = erasures.scrubs.lock().clone();
    let store = erasures.log.store().clone();
    let scrubs = blocking(move || scrubs.catch_up(&store).map(|()| scrubs)).await?;

    let mut shared = erasures.scrubs.lock();
    if shared.length < scrubs.length {
        shared.clone_from(&scrubs);
    }
    Ok(scrubs)
}

/// Requests a scrub of everything that was replaced so far. Returns the position of the request.
pub(crate) async fn request(log: &Log, projections: BTreeSet<String>) -> Result<Position, Failure> {
    let data = serde_json::to_vec(&Corrected { projections }).expect("strings are always JSON");
    append(log, REQUESTED, data.into()).await
}

/// Requests a scrub of content that was sent again. Returns the position of the request.
pub(crate) async fn request_again(log: &Log, resent: Resent) -> Result<Position, Failure> {
    let data = serde_json::to_vec(&Redactions::of(resent)).expect("numbers are always JSON");
    append(log, REQUESTED, data.into()).await
}

/// Decides whether a job that ended after the position `checked` may have corrected the states of a projection.
/// States are corrected after the redaction, so only the end of the job shows which reads are free of the content.
/// Blocking.
///
/// # Errors
/// The store cannot be read.
pub fn check_held_states(
    store: &Store,
    projection: &str,
    checked: Position,
) -> Result<Checked, Failure> {
    let tail = store.tail();
    if checked >= tail {
        return Ok(Checked::Fully(checked));
    }
    let stream = erasure::scrubs_stream();
    let first = store.stream_len_at(&stream, checked)?;
    for revision in first..store.stream_len_at(&stream, tail)? {
        let Some(record) = store.record_at(&stream, Revision::saturating(revision))? else {
            continue;
        };
        if let Ok(corrected) = annals_json::from_slice::<Corrected>(record.data_slice())
            && corrected.projections.contains(projection)
        {
            return Ok(Checked::Erased);
        }
        if revision - first >= EVENTS_PER_CHECK {
            return Ok(Checked::Partly(record.position()));
        }
    }
    Ok(Checked::Fully(tail))
}

async fn append(log: &Log, event_type: &'static str, data: Bytes) -> Result<Position, Failure> {
    let event = journal::json_event(event_type, data);
    let stream = erasure::scrubs_stream();
    let appended = journal::append(log, AUTHOR, stream, Expected::Any, event).await?;
    let appended =
        appended.ok_or_else(|| Failure::invalid("stream", "the stream of scrubs is tombstoned"))?;
    Ok(appended.position)
}

/// Scrubs this node's files whenever that is requested. Returns when the process stops.
pub(crate) async fn run(erasures: &Arc<Erasures>) {
    let log = &erasures.log;
    let work = async {
        let mut watch = log.store().watch_stream(&erasure::scrubs_stream());
        let mut scrubbed = Position::START;
        loop {
            // A node that is still applying its log would scrub for requests that it has already reported.
            let mut status = log.watch_status();
            if status
                .wait_for(|status| status.phase == Phase::Ready)
                .await
                .is_err()
            {
                return;
            }

            watch.look();
            match scrub_if_requested(erasures, &mut scrubbed).await {
                Ok(()) => watch.changed().await,
                Err(error) => {
                    tracing::warn!(%error, "cannot finish removing erased content; retrying");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    };
    log.stopping().run_until_cancelled(work).await;
}

/// Scrubs and reports, unless this node has reported the latest request. `scrubbed` is the latest request
/// for which this process has scrubbed, so that a failed report does not repeat the work.
async fn scrub_if_requested(erasures: &Erasures, scrubbed: &mut Position) -> Result<(), Failure> {
    let log = &erasures.log;
    let scrubs = current(erasures).await?;
    let status = log.status();
    let reported = scrubs.reported_by(&status, status.node);
    let through = scrubs.requested;
    if reported >= through {
        return Ok(());
    }

    if *scrubbed < through {
        tracing::info!(%through, "removing erased content from this node's files");
        log.scrub(reported.max(*scrubbed), through).await?;
        *scrubbed = through;
    }

    running_backups::wait_for_earlier(erasures, through).await?;
    let report = Scrubbed {
        cluster: status.cluster.unwrap_or_default(),
        node: status.node,
        through: through.get(),
    };
    let data = serde_json::to_vec(&report).expect("numbers and an id are always JSON");
    let position = append(log, SCRUBBED, data.into()).await?;

    // On a follower, the next call must see this report.
    let deadline = Instant::now() + journal::COMMAND_TIMEOUT;
    Ok(log.wait_for(position, deadline).await?)
}

#[cfg(test)]
mod tests;
