//! Verifies the data directory of a stopped node: that each part is intact, and that the parts are
//! consistent with each other.
//!
//! Nothing is written. The parts are checked in the order in which a start needs them: the
//! identity, the witness, the log ([`log`]) and the state ([`annals_store::verify`]). Then come the
//! invariants between them, which ensure that the node can resume without having broken a promise.
//!
//! A problem does not end the verification, which checks as much as it can.

mod log;

use std::fs::{File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};

use annals_store::ChainHash;
pub use annals_store::verify::{Audience, Problems};
use uuid::Uuid;

use self::log::LogFound;
use crate::codec::{self, LogIdForm, VoteForm};
use crate::error::OpenError;
use crate::identity::peer_boots::PeerBoots;
use crate::identity::{self, Identity};
use crate::log::witness::{Acknowledged, Witness};
use crate::types::LogId;

/// The result of verifying a data directory.
#[derive(Clone, Debug, Default)]
pub struct Verification {
    /// The node that owns the directory.
    pub owner: Option<Owner>,
    /// The position of the latest event in the state.
    pub tail: u64,
    /// The stored chain hash at that position. It is also recomputed, and a mismatch is a problem.
    pub chain_hash: ChainHash,
    /// Streams that have or had events.
    pub streams: u64,
    /// The index of the last entry in the state.
    pub applied_index: Option<u64>,
    /// The indexes of the first and the last entry in the log.
    pub log: Option<(u64, u64)>,
    /// The term of the last entry. Of two disks of one cluster, the one whose last entry has the
    /// higher term, or the same term and a higher index, has more of what was acknowledged.
    pub last_log_term: Option<u64>,
    /// The index of the last entry that was purged from the log.
    pub purged_index: Option<u64>,
    /// The last index that this node knows to be committed. Other nodes may know of later ones.
    pub committed_index: Option<u64>,
    /// The last entry that the witness knows to be acknowledged.
    pub witnessed_index: Option<u64>,
    /// The term of the node's vote.
    pub term: Option<u64>,
    /// Informational findings that are not problems.
    pub notes: Vec<String>,
    /// The problems that were found.
    pub problems: Problems,
}

/// The node that owns a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Owner {
    /// The cluster.
    pub cluster: Uuid,
    /// The node's id in it.
    pub node: u64,
    /// The random id of the data directory.
    pub incarnation: Uuid,
}

/// The verification could not be performed.
#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    /// The directory does not exist.
    #[error("there is no directory {}", path.display())]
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
    /// It has a format that this release does not read, so nothing is known about its integrity.
    #[error(transparent)]
    Format(OpenError),
    /// Its lock cannot be taken.
    #[error("cannot lock {}", path.display())]
    Lock {
        /// The directory.
        path: PathBuf,
        /// The cause.
        #[source]
        source: io::Error,
    },
    /// The receiver of the events returned an error.
    #[error("cannot output the events")]
    Audience(#[source] io::Error),
}

/// Verifies everything in a data directory.
///
/// # Errors
/// [`VerifyError`]: there is no result. Damage is not an error; it is reported in
/// [`Verification::problems`].
pub fn verify(data: &Path, audience: &mut dyn Audience) -> Result<Verification, VerifyError> {
    if !data.is_dir() {
        return Err(VerifyError::NotThere {
            path: data.to_owned(),
        });
    }
    identity::check_format(data).map_err(VerifyError::Format)?;
    let _lock = lock(data)?;
    let mut found = Verification::default();
    let owner = owner(data, &mut found);
    let witnessed = witnessed(data, owner, &mut found);

    // The log must be intact, and hold everything that the witness recorded.
    let log = log::verify(
        data,
        owner.is_some(),
        &mut found.notes,
        &mut found.problems,
        audience,
    );
    found.log = log.bounds();
    found.last_log_term = log.last.map(|last| last.committed_leader_id().term);
    found.purged_index = log.purged.map(|purged| purged.index());
    found.committed_index = log.committed.map(|committed| committed.index());
    found.term = log.vote.as_ref().map(|vote| VoteForm::from(vote).term);
    if log.complete
        && let Some(witnessed) = witnessed
    {
        compare_with_witness(&log, &witnessed, &mut found);
    }

    // The state must be intact, and the node must be able to resume from it with this log.
    let state = annals_store::verify::verify(data, &mut found.problems, audience)
        .map_err(VerifyError::Audience)?;
    found.tail = state.tail.get();
    found.chain_hash = state.chain;
    found.streams = state.streams;
    if owner.is_none() && (state.mark.is_some() || !log.is_pristine()) {
        found.problems.add(
            "the identity file is missing, but the directory has data: it is unknown which node \
             owns it",
        );
    }
    if let Some(mark) = state.mark {
        found.applied_index = Some(mark.index);
        match codec::decode_mark(&mark.opaque) {
            Ok((applied, _)) if applied.index() == mark.index => {
                compare_with_log(&log, &applied, &mut found)
            }
            Ok((applied, _)) => found.problems.add(format!(
                "the state is at entry {}, but the log's mark in it says {}",
                mark.index,
                applied.index()
            )),
            Err(error) => found
                .problems
                .add_error("the log's mark in the state cannot be read", &error),
        }
    } else if let Some(purged) = log.purged {
        found.problems.add(format!(
            "entries up to {} were purged, but the state holds nothing",
            purged.index()
        ));
    }
    Ok(found)
}

/// Locks the directory, so that no node starts during the verification.
pub(super) fn lock(data: &Path) -> Result<Option<File>, VerifyError> {
    let failed = |source| VerifyError::Lock {
        path: data.to_owned(),
        source,
    };
    let file = match File::open(data.join("LOCK")) {
        Ok(file) => file,
        // Never used by a node, or a copy without the file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed(error)),
    };
    match file.try_lock() {
        Ok(()) => Ok(Some(file)),
        Err(TryLockError::WouldBlock) => Err(VerifyError::InUse {
            path: data.to_owned(),
        }),
        Err(TryLockError::Error(error)) => Err(failed(error)),
    }
}

fn owner(data: &Path, found: &mut Verification) -> Option<Identity> {
    if let Err(error) = PeerBoots::load(data) {
        found
            .problems
            .add_error("the peers file cannot be read", &error);
    }
    if identity::was_removed(data) {
        found
            .notes
            .push("the node was removed from its cluster".into());
    }
    if let Some(why) = identity::was_outdated(data) {
        found
            .problems
            .add(format!("the directory must not be used any more: {why}"));
    }
    let identity = match Identity::load(data) {
        Ok(identity) => identity,
        Err(error) => {
            found
                .problems
                .add_error("the node's identity cannot be read", &error);
            return None;
        }
    };
    found.owner = identity.map(
        |Identity {
             cluster,
             node,
             incarnation,
             ..
         }| Owner {
            cluster,
            node,
            incarnation,
        },
    );
    identity
}

fn witnessed(
    data: &Path,
    owner: Option<Identity>,
    found: &mut Verification,
) -> Option<Acknowledged> {
    match Witness::inspect(data) {
        Ok(Some(witnessed)) => {
            found.witnessed_index = witnessed.last.map(|last| last.index);
            Some(witnessed)
        }
        Ok(None) => {
            if owner.is_some() {
                found
                    .problems
                    .add("the witness HEAD is missing: it is unknown what the node acknowledged");
            }
            None
        }
        Err(error) => {
            found
                .problems
                .add_error("the witness HEAD cannot be read", &error);
            None
        }
    }
}

fn compare_with_witness(log: &LogFound, witnessed: &Acknowledged, found: &mut Verification) {
    let acknowledged = Acknowledged {
        last: log.last.as_ref().map(LogIdForm::from),
        vote: log.vote.as_ref().map(VoteForm::from),
    };
    if !acknowledged.covers(witnessed) {
        found.problems.add(format!(
            "the log ends at {acknowledged}, but the node acknowledged up to {witnessed}: entries or votes are lost"
        ));
    }
}

/// Checks that the node can resume from `applied` with this log.
fn compare_with_log(log: &LogFound, applied: &LogId, found: &mut Verification) {
    let problems = &mut found.problems;
    let index = applied.index();
    if let Some(purged) = log.purged.filter(|purged| purged.index() > index) {
        problems.add(format!(
            "entries up to {} were purged, but the state holds only up to {index}",
            purged.index()
        ));
    }
    if let Some(snapshot) = log.snapshot.filter(|snapshot| snapshot.index() > index) {
        problems.add(format!(
            "the snapshot includes entry {}, but the state holds only up to {index}",
            snapshot.index()
        ));
    }
    if !log.complete {
        return;
    }
    match (log.last, log.at(index)) {
        (_, Some(there)) if there != *applied => problems.add(format!(
            "the state holds entry {index} of term {}, the log has it of term {}",
            applied.committed_leader_id().term,
            there.committed_leader_id().term
        )),
        (Some(last), _) if last.index() > index => found.notes.push(format!(
            "the log is ahead of the state by {} after entry {index}: the next start applies the \
             entries that are committed",
            last.index() - index
        )),
        (Some(last), _) if last.index() < index => found.notes.push(format!(
            "the state holds up to entry {index}, the node's own log ends at {}: others had committed more",
            last.index()
        )),
        (Some(_) | None, _) => {}
    }
}
