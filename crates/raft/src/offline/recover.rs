//! Disaster recovery: continues from one stopped node after the quorum is permanently lost.
//!
//! Without a quorum the membership cannot change, not even to remove the lost nodes. The operator
//! therefore rewrites it in the data directory of one surviving node, and thereby declares the
//! others lost:
//!
//! ```text
//! log   … committed … │ perhaps committed … │ membership: this node │ marker
//!                                             └── of a new term ──────────┘
//! ```
//!
//! - All entries of the log are kept, even those not known to be committed, because they may have
//!   been acknowledged. Entries that other nodes acknowledged *beyond* this log are lost, and this
//!   node cannot know what they were.
//! - The cluster gets a new id. Nodes of the old cluster are rejected with instructions for
//!   rejoining, because their logs may diverge from the recovered one
//!   ([`crate::identity`] checks the id of every request).
//! - The ids of the old members are reserved, so that no new node is mistaken for an old one.
//! - An event of type [`EVENT_TYPE`] in the stream [`STREAM`] records the recovery.
//!
//! At its next start the node leads a cluster of one. Other nodes join it with empty directories.
//!
//! Each step is idempotent. Their order ensures that a crash leaves nothing that could mix with the
//! old cluster: first the new cluster id, then the log, then the witness.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use annals_core::{
    Append, Batch, Command, Event, Expected, Housekeeping, Proposal, StreamName, Timestamp,
};
use annals_store::{Options, Store};
use bytes::Bytes;
use openraft::EntryPayload;
use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Code, Status};
use uuid::Uuid;

use crate::codec::{self, LogIdForm, VoteForm};
use crate::identity::{self, Identity, write_durably};
use crate::log::segments::{self, Record, Segments, Values, Writer};
use crate::log::witness::{Acknowledged, Witness};
use crate::types::{EncodedBatch, Entry, LogId, Membership, NodeInfo, Vote};

/// The stream that records the recovery.
pub const STREAM: &str = annals_core::system_streams::names::RECOVERIES;

/// The type of the event that records it.
pub const EVENT_TYPE: &str = annals_core::former_nodes::RECOVERY_TYPE;

/// The file with the clusters that this directory belonged to before.
const FILE: &str = "recovered";

/// Set on a rejection if the sender's cluster was abandoned in a recovery.
pub(crate) const RECOVERED_HEADER: &str = "annals-recovered";

/// Bytes of entries that are read at once.
const READ_BYTES: usize = 1024 * 1024;

/// A directory cannot be recovered. Nothing was changed, unless the variant notes otherwise.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The directory does not exist, or its node never joined a cluster.
    #[error("{} is not the data directory of a cluster member", path.display())]
    NotThere {
        /// The path.
        path: PathBuf,
    },
    /// A node is running on it.
    #[error("a node is running on {}: stop it first", path.display())]
    InUse {
        /// The directory.
        path: PathBuf,
    },
    /// It must not be used.
    #[error("{} must not be recovered: {why}", path.display())]
    Unusable {
        /// The directory.
        path: PathBuf,
        /// The reason.
        why: String,
    },
    /// It cannot be read or written.
    #[error("cannot {action} {}", path.display())]
    Io {
        /// The attempted action. If it was a write, repeat the recovery.
        action: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// Its identity cannot be read.
    #[error(transparent)]
    Identity(#[from] crate::error::OpenError),
    /// Its state cannot be opened.
    #[error("cannot open the state")]
    Store(#[from] annals_store::OpenError),
}

/// What a surviving node's directory contains, and what it knows of its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Survivor {
    /// The cluster.
    pub cluster: Uuid,
    /// The node's id in it.
    pub node: u64,
    /// All members that it knows of: id, `host:port`, whether they vote.
    pub members: Vec<(u64, String, bool)>,
    /// Raft's term.
    pub term: u64,
    /// The index of its last entry.
    pub last_log: u64,
    /// The index of the last entry applied to its state.
    pub applied: u64,
    /// The last index that it knows to be committed. Later entries may be committed too.
    pub committed: u64,
    /// The position of the latest event in its state.
    pub tail: u64,
    /// The last index that it once acknowledged, if its log ends before that.
    pub acknowledged_beyond: Option<u64>,
}

/// The result of a recovery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recovered {
    /// The new id of the cluster.
    pub cluster: Uuid,
    /// The node's id, as before.
    pub node: u64,
    /// The index of the entry that ends the old cluster.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
}

/// A data directory that is locked for recovery.
pub struct Recovery {
    data: PathBuf,
    _lock: File,
    identity: Identity,
    survivor: Survivor,
    values: Values,
    log_last: Option<LogId>,
    applied: Option<LogId>,
    witness: Witness,
    highest_node: u64,
}

impl Recovery {
    /// Locks and inspects the data directory of a stopped node. Opening the state may clean up
    /// after a crash; nothing else is written.
    ///
    /// # Errors
    /// [`RecoverError`].
    pub fn open(data: &Path) -> Result<Recovery, RecoverError> {
        let not_there = || RecoverError::NotThere {
            path: data.to_owned(),
        };
        let unusable = |why: String| RecoverError::Unusable {
            path: data.to_owned(),
            why,
        };
        if !data.is_dir() {
            return Err(not_there());
        }
        identity::check_format(data)?;
        let lock = lock(data)?;

        // A removed or outdated node may lack entries that it acknowledged.
        let identity = Identity::load(data)?.ok_or_else(not_there)?;
        if identity::was_removed(data) {
            return Err(unusable("this node was removed from its cluster".into()));
        }
        if let Some(why) = identity::was_outdated(data) {
            return Err(unusable(format!("{why}. Recover from another node's disk")));
        }
        let io = |action| {
            move |source| RecoverError::Io {
                action,
                path: data.to_owned(),
                source,
            }
        };
        let witness = match Witness::open(data).map_err(io("read the witness in"))? {
            Some(witness) => witness,
            None => Witness::create(data).map_err(io("create the witness in"))?,
        };

        // Read the state and the log.
        let (applied, membership, tail) = state(data)?;
        let log = data.join("log");
        let scan = segments::scan(&log).map_err(|error| {
            unusable(format!(
                "its log cannot be read ({error}). Inspect it with `annals node verify`, or recover \
                 from another node's disk"
            ))
        })?;
        let values = scan.values().clone();
        let log_last = scan.last();

        // Find the latest membership, and the highest node id in any membership.
        let mut members: BTreeMap<u64, (NodeInfo, bool)> = BTreeMap::new();
        let mut highest_node = identity.node;
        let mut learn = |membership: &Membership| {
            let voters: Vec<u64> = membership.voter_ids().collect();
            let of = |(id, info): (&u64, &NodeInfo)| (*id, (info.clone(), voters.contains(id)));
            members = membership.nodes().map(of).collect();
            highest_node =
                highest_node.max(membership.nodes().map(|(id, _)| *id).max().unwrap_or(0));
        };
        learn(&membership);
        let from = applied.map_or(0, |applied| applied.index() + 1);
        let segments = Segments::open_read_only(scan).map_err(io("read the log in"))?;
        let in_log = memberships(&segments, from, log_last).map_err(io("read the log in"))?;
        for membership in &in_log {
            learn(membership);
        }

        let last = log_last.max(applied);
        let index = |log_id: Option<LogId>| log_id.map_or(0, |log_id| log_id.index());
        let witnessed = witness.acknowledged().last.map(|last| last.index);
        let survivor = Survivor {
            cluster: identity.cluster,
            node: identity.node,
            members: members
                .into_iter()
                .map(|(id, (info, votes))| (id, info.address, votes))
                .collect(),
            term: term_of(&values, last),
            last_log: index(last),
            applied: index(applied),
            committed: index(values.committed.max(applied)),
            tail,
            acknowledged_beyond: witnessed
                .filter(|witnessed| last.is_none_or(|last| last.index() < *witnessed)),
        };
        Ok(Recovery {
            data: data.to_owned(),
            _lock: lock,
            identity,
            survivor,
            values,
            log_last,
            applied,
            witness,
            highest_node,
        })
    }

    /// The contents of the directory.
    pub fn survivor(&self) -> &Survivor {
        &self.survivor
    }

    /// Makes the node the only member of a new cluster, at this `host:port`. Durable on return.
    ///
    /// # Errors
    /// [`RecoverError`]: the recovery may be partly done. Repeat it.
    pub fn execute(mut self, address: &str, now: Timestamp) -> Result<Recovered, RecoverError> {
        let data = self.data.clone();
        let io = |action| {
            let path = data.clone();
            move |source| RecoverError::Io {
                action,
                path,
                source,
            }
        };

        // Change the cluster id first. From then on this node and the old cluster reject each
        // other.
        let former = self.identity.cluster;
        let cluster = Uuid::new_v4();
        let mut all = former_clusters(&data).map_err(io("read the recovery history in"))?;
        if !all.contains(&former) {
            all.push(former);
        }
        write_durably(&data, FILE, print(&all).as_bytes()).map_err(io("write to"))?;
        let identity = Identity {
            cluster,
            ..self.identity
        };
        identity.store(&data).map_err(io("write the identity in"))?;

        // Extend the log in a new term: a vote, a membership of this node alone, and the marker.
        let last = self.log_last.max(self.applied);
        let term = term_of(&self.values, last) + 1;
        let mut index = last.map_or(0, |last| last.index() + 1);
        let first = index;
        let mut records = Vec::new();
        if let Some(applied) = self
            .applied
            .filter(|applied| self.log_last.is_none_or(|last| last < *applied))
        {
            // The state is ahead of the log, as it can be at a start. Other nodes had committed
            // those entries.
            records.push(Record::Emptied(applied));
        }
        let vote = Vote::new_committed(term, identity.node);
        records.push(Record::Vote(vote));
        let info = NodeInfo {
            address: address.to_owned(),
            incarnation: *identity.incarnation.as_bytes(),
            ..NodeInfo::default()
        };
        let alone = Membership::new(
            vec![[identity.node].into()],
            BTreeMap::from([(identity.node, info)]),
        )
        .map_err(|error| RecoverError::Unusable {
            path: data.clone(),
            why: error.to_string(),
        })?;
        let marker = self.marker(cluster, address, first, now);
        for payload in [
            EntryPayload::Membership(alone),
            EntryPayload::Normal(EncodedBatch::new(marker)),
        ] {
            let log_id = LogIdForm {
                term,
                node: identity.node,
                index,
            }
            .into();
            records.push(Record::Entry(codec::seal_entry(&mut Entry {
                log_id,
                payload,
            })));
            index += 1;
        }

        // Write them as one frame.
        let path = data.join("log");
        let scan = segments::scan(&path).map_err(|error| RecoverError::Unusable {
            path: data.clone(),
            why: format!("its log cannot be read any more: {error}"),
        })?;
        let mut writer = Writer::open(&path, scan).map_err(io("open the log in"))?;
        writer
            .write(&records, true)
            .map_err(io("write the log in"))?;

        // Update the witness last, because it must never claim more than the log has.
        let end = LogIdForm {
            term,
            node: identity.node,
            index: index - 1,
        };
        let acknowledged = Acknowledged {
            last: Some(end),
            vote: Some(VoteForm::from(&vote)),
        };
        self.witness
            .write(acknowledged)
            .map_err(io("write the witness in"))?;
        Ok(Recovered {
            cluster,
            node: identity.node,
            index: first,
            term,
        })
    }

    /// Encodes the entry after the membership. It reserves the ids of the old members and appends
    /// the recovery event.
    fn marker(&self, cluster: Uuid, address: &str, index: u64, now: Timestamp) -> Bytes {
        let Survivor {
            cluster: former,
            node,
            members,
            committed,
            ..
        } = &self.survivor;
        let lost = members
            .iter()
            .filter(|(id, ..)| id != node)
            .map(|(id, ..)| id.to_string());
        let lost = lost.collect::<Vec<_>>().join(",");
        let data = format!(
            r#"{{"formerCluster":"{former}","cluster":"{cluster}","node":{node},"address":"{address}","membersGivenUp":[{lost}],"logIndex":{index},"committedIndexKnown":{committed}}}"#
        );
        let event = Event::system_json(Uuid::new_v4(), EVENT_TYPE, data.into());
        let stream = StreamName::new(STREAM).expect("a name of our own");
        let commands = [
            Command::Housekeeping(Housekeeping::AllocateNode {
                above: self.highest_node.saturating_sub(1),
            }),
            Command::Append(Append::single(stream, Expected::Any, vec![event])),
        ];
        Batch::encode(
            now,
            &commands.map(|command| Proposal::of_node(command).encode()),
        )
    }
}

/// The highest term in the vote or the log.
fn term_of(values: &Values, last: Option<LogId>) -> u64 {
    let voted = values
        .vote
        .as_ref()
        .map_or(0, |vote| VoteForm::from(vote).term);
    voted.max(last.map_or(0, |last| last.committed_leader_id().term))
}

/// Returns the last applied log id, the applied membership and the position of the latest event.
fn state(data: &Path) -> Result<(Option<LogId>, Membership, u64), RecoverError> {
    let store = Store::open(data, Options::default())?;
    let mark = store.mark();
    let tail = store.tail().get();
    let closed = store.close();
    closed.map_err(|error| RecoverError::Io {
        action: "close the state in",
        path: data.to_owned(),
        source: io::Error::other(error),
    })?;
    let Some(mark) = mark else {
        return Ok((None, Membership::default(), tail));
    };
    let (applied, membership) =
        codec::decode_mark(&mark.opaque).map_err(|error| RecoverError::Unusable {
            path: data.to_owned(),
            why: format!("the log's mark in the state cannot be read: {error}"),
        })?;
    Ok((Some(applied), membership.membership().clone(), tail))
}

/// Returns the memberships in the log, from index `from` on.
fn memberships(segments: &Segments, from: u64, last: Option<LogId>) -> io::Result<Vec<Membership>> {
    let mut found = Vec::new();
    let Some(last) = last else { return Ok(found) };
    let mut next = from;
    while next <= last.index() {
        let entries = segments.read(next, last.index() + 1, READ_BYTES)?;
        if entries.is_empty() {
            return Err(io::Error::other(format!("log entry {next} is missing")));
        }
        next += entries.len() as u64;
        found.extend(entries.into_iter().filter_map(|entry| match entry.payload {
            EntryPayload::Membership(membership) => Some(membership),
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        }));
    }
    Ok(found)
}

fn lock(data: &Path) -> Result<File, RecoverError> {
    let failed = |source| RecoverError::Io {
        action: "lock",
        path: data.to_owned(),
        source,
    };
    let file = File::create(data.join("LOCK")).map_err(failed)?;
    match file.try_lock() {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(RecoverError::InUse {
            path: data.to_owned(),
        }),
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

/// The clusters that this directory belonged to before it was recovered.
pub(crate) fn former_clusters(data: &Path) -> io::Result<Vec<Uuid>> {
    match fs::read_to_string(data.join(FILE)) {
        Ok(text) => Ok(text.lines().filter_map(|line| line.parse().ok()).collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

fn print(clusters: &[Uuid]) -> String {
    clusters
        .iter()
        .map(|cluster| format!("{cluster}\n"))
        .collect()
}

/// Returns a rejection if the request comes from a cluster that a recovery abandoned.
pub(crate) fn of_former_cluster(
    former: &[Uuid],
    identity: &Identity,
    headers: &MetadataMap,
) -> Option<Status> {
    let cluster: Uuid = headers.get("annals-cluster")?.to_str().ok()?.parse().ok()?;
    if !former.contains(&cluster) {
        return None;
    }
    let mut status = Status::new(
        Code::FailedPrecondition,
        abandoned_message(identity.node, identity.cluster),
    );
    let name = MetadataValue::try_from(identity.cluster.to_string()).expect("a uuid is plain text");
    status.metadata_mut().insert(RECOVERED_HEADER, name);
    Some(status)
}

/// If a peer reports that this cluster was abandoned, returns why this node must stop
/// participating.
pub(crate) fn abandoned_by(peer: u64, headers: &MetadataMap) -> Option<String> {
    let cluster: Uuid = headers.get(RECOVERED_HEADER)?.to_str().ok()?.parse().ok()?;
    Some(abandoned_message(peer, cluster))
}

fn abandoned_message(node: u64, cluster: Uuid) -> String {
    format!(
        "node {node} continued alone, as cluster {cluster}, after this cluster had lost its \
         quorum (annals node recover): the data of the other nodes is abandoned. To join the new \
         cluster, start this node with an empty data directory and add it as a new node (annals \
         cluster add)"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::lineage::Lineage;

    fn identity(cluster: u128) -> Identity {
        let cluster = Uuid::from_u128(cluster);
        let incarnation = Uuid::from_u128(9);
        Identity {
            cluster,
            node: 1,
            incarnation,
            lineage: Lineage::default(),
        }
    }

    #[test]
    fn a_node_of_an_abandoned_cluster_gets_instructions_to_rejoin() {
        let former = [Uuid::from_u128(7), Uuid::from_u128(8)];
        let call = identity(7).sign(1, &NodeInfo::default(), ());
        let status = of_former_cluster(&former, &identity(99), call.metadata()).expect("rejected");
        assert_eq!(status.code(), Code::FailedPrecondition);
        let why = abandoned_by(1, status.metadata()).expect("it is told");
        assert!(
            why.contains("annals cluster add") && why.contains(&Uuid::from_u128(99).to_string()),
            "{why}"
        );
        let own = identity(99).sign(1, &NodeInfo::default(), ());
        assert!(of_former_cluster(&former, &identity(99), own.metadata()).is_none());
        assert!(abandoned_by(1, own.metadata()).is_none());
    }

    #[test]
    fn former_clusters_are_read_as_they_were_written() {
        let data = tempfile::tempdir().expect("a directory");
        assert!(
            former_clusters(data.path())
                .expect("nothing there is fine")
                .is_empty()
        );
        let former = [Uuid::from_u128(7), Uuid::from_u128(8)];
        write_durably(data.path(), FILE, print(&former).as_bytes()).expect("written");
        assert_eq!(former_clusters(data.path()).expect("readable"), former);
    }

    #[test]
    fn a_directory_that_no_node_used_is_rejected() {
        let data = tempfile::tempdir().expect("a directory");
        assert!(matches!(
            Recovery::open(data.path()),
            Err(RecoverError::NotThere { .. })
        ));
        assert!(matches!(
            Recovery::open(&data.path().join("none")),
            Err(RecoverError::NotThere { .. })
        ));
    }
}
