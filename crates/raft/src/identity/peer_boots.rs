//! Durably remembers the latest boot of each peer.
//!
//! A request is served, and a response is used, only after the boot that it comes from is on this
//! node's disk. A peer that reverts to a state before that boot is therefore never admitted again
//! ([`crate::identity::lineage`]). The file is written once per start of a peer's process.
//!
//! Entries of removed nodes are kept: ids are never reused, and a removed node must not be trusted
//! either.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fs, io};

use parking_lot::Mutex;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use crate::blocking;
use crate::error::OpenError;
use crate::identity::lineage::{Boot, Lineage};
use crate::identity::{OUTDATED_HEADER, write_durably};

const FILE: &str = "peers";
const FIRST_LINE: &str = "annals peers 1";

/// How often the rejection of a peer is logged.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The latest known boot of each peer. Clones share the state.
#[derive(Clone)]
pub(crate) struct PeerBoots {
    shared: Arc<Shared>,
}

struct Shared {
    data: PathBuf,
    known: Mutex<BTreeMap<u64, Boot>>,
    /// Serializes writes, so that the file never reverts to older contents.
    writing: Arc<tokio::sync::Mutex<()>>,
    /// When the rejection of each peer was last logged.
    last_logged: Mutex<BTreeMap<u64, Instant>>,
}

/// The reason why a peer is rejected.
#[derive(Debug)]
pub(crate) enum PeerRejection {
    /// It runs on a copy of its disk that lacks this boot.
    Outdated { peer: u64, boot: Boot },
    /// Its boot could not be made durable here.
    NotPersisted(io::Error),
}

impl PeerBoots {
    /// Loads the boots that are remembered in this data directory.
    pub(crate) fn load(data: &Path) -> Result<PeerBoots, OpenError> {
        let path = data.join(FILE);
        let known = match fs::read_to_string(&path) {
            Ok(text) => parse(&text).ok_or_else(|| OpenError::Damaged {
                path: data.to_owned(),
                why: format!(
                    "the file {FILE} is corrupt: this node can rebuild it from its peers, so \
                     remove the file if no other node was restored from a copy in the meantime"
                ),
            })?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => BTreeMap::new(),
            Err(source) => {
                return Err(OpenError::Io {
                    action: "read",
                    path,
                    source,
                });
            }
        };
        let shared = Shared {
            data: data.to_owned(),
            known: Mutex::new(known),
            writing: Arc::default(),
            last_logged: Mutex::default(),
        };
        Ok(PeerBoots {
            shared: Arc::new(shared),
        })
    }

    /// The latest known boot of a peer.
    pub(crate) fn newest(&self, peer: u64) -> Option<Boot> {
        self.shared.known.lock().get(&peer).copied()
    }

    /// Checks that a peer with this lineage may be admitted. On `Ok` its latest boot is durable.
    ///
    /// # Errors
    /// [`PeerRejection`].
    pub(crate) async fn verify_and_record(
        &self,
        peer: u64,
        lineage: &Lineage,
    ) -> Result<(), PeerRejection> {
        if self.is_known(peer, lineage)? {
            return Ok(());
        }
        let turn = Arc::clone(&self.shared.writing).lock_owned().await;
        // Another task may have recorded this boot, or a later one, in the meantime.
        if self.is_known(peer, lineage)? {
            return Ok(());
        }
        let Some(newest) = lineage.newest() else {
            return Ok(());
        };

        // The write goes on if the request is cancelled, so it has to own the lock. Otherwise the next
        // write would share its temporary file, and could be overwritten with older contents.
        let shared = Arc::clone(&self.shared);
        let write = move || -> io::Result<()> {
            let _turn = turn;
            let mut known = shared.known.lock().clone();
            known.insert(peer, newest);
            write_durably(&shared.data, FILE, print(&known).as_bytes())?;
            *shared.known.lock() = known;
            Ok(())
        };
        blocking::run(write)
            .await
            .map_err(|error| PeerRejection::NotPersisted(io::Error::other(error)))?
            .map_err(PeerRejection::NotPersisted)
    }

    /// Rate-limits logging: returns true if the rejection of this peer should be logged now.
    pub(crate) fn should_log(&self, peer: u64) -> bool {
        let mut last_logged = self.shared.last_logged.lock();
        let now = Instant::now();
        if last_logged
            .get(&peer)
            .is_some_and(|last| now.duration_since(*last) < LOG_INTERVAL)
        {
            return false;
        }
        last_logged.insert(peer, now);
        true
    }

    /// True if the latest boot of this lineage is already recorded. Fails if the lineage is
    /// outdated.
    fn is_known(&self, peer: u64, lineage: &Lineage) -> Result<bool, PeerRejection> {
        match self.newest(peer) {
            Some(boot) if !lineage.holds(&boot) => Err(PeerRejection::Outdated { peer, boot }),
            Some(boot) => Ok(lineage.newest() == Some(boot)),
            None => Ok(lineage.newest().is_none()),
        }
    }
}

impl PeerRejection {
    /// The status to return to the peer. It names the boot that an outdated peer lacks, so that the
    /// peer can verify that.
    pub(crate) fn status(&self) -> Status {
        let code = match self {
            PeerRejection::Outdated { .. } => Code::FailedPrecondition,
            PeerRejection::NotPersisted(_) => Code::Unavailable,
        };
        let mut status = Status::new(code, self.to_string());
        if let PeerRejection::Outdated { boot, .. } = self {
            let boot = MetadataValue::try_from(boot.to_string())
                .expect("numbers and uuids are plain text");
            status.metadata_mut().insert(OUTDATED_HEADER, boot);
        }
        status
    }
}

impl std::fmt::Display for PeerRejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            PeerRejection::Outdated { peer, boot } => write!(
                f,
                "node {peer} runs on an outdated copy of its disk, which has no record of its \
                 boot {boot}: it may have lost entries that it acknowledged, so remove node \
                 {peer} from the cluster and join it again as a new one (empty data directory), \
                 or restore its current disk"
            ),
            PeerRejection::NotPersisted(error) => {
                write!(f, "failed to persist a peer's boot: {error}")
            }
        }
    }
}

fn print(known: &BTreeMap<u64, Boot>) -> String {
    let lines: String = known
        .iter()
        .map(|(peer, boot)| format!("{peer} {boot}\n"))
        .collect();
    let body = format!("{FIRST_LINE}\n{lines}");
    format!("{body}checksum {:08x}\n", crc32c::crc32c(body.as_bytes()))
}

fn parse(text: &str) -> Option<BTreeMap<u64, Boot>> {
    let lines = text.strip_prefix(FIRST_LINE)?.lines().skip(1);
    let known = lines
        .filter(|line| !line.starts_with("checksum "))
        .map(|line| {
            let (peer, boot) = line.split_once(' ')?;
            Some((peer.parse().ok()?, boot.parse().ok()?))
        })
        .collect::<Option<_>>()?;
    // Printing is exact, so comparing the whole covers the checksum too.
    (print(&known) == text).then_some(known)
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use uuid::Uuid;

    use super::*;

    fn after(starts: u128) -> Lineage {
        (1..=starts).fold(Lineage::default(), |lineage, name| {
            lineage.started(Uuid::from_u128(name))
        })
    }

    #[tokio::test]
    async fn recorded_boots_survive_a_restart() {
        let dir = tempfile::tempdir().expect("a directory");
        let memory = PeerBoots::load(dir.path()).expect("nothing there is fine");
        memory.verify_and_record(2, &after(3)).await.expect("new");
        memory.verify_and_record(3, &after(1)).await.expect("new");
        memory
            .verify_and_record(2, &after(4))
            .await
            .expect("started again");
        let memory = PeerBoots::load(dir.path()).expect("readable");
        assert_eq!(memory.newest(2), after(4).newest());
        assert_eq!(memory.newest(3), after(1).newest());
        let outdated = memory
            .verify_and_record(2, &after(3))
            .await
            .expect_err("an older copy");
        assert!(
            matches!(outdated, PeerRejection::Outdated { peer: 2, boot } if Some(boot) == after(4).newest())
        );
        assert!(outdated.status().metadata().contains_key(OUTDATED_HEADER));
    }

    #[tokio::test]
    async fn the_write_of_a_cancelled_request_ends_before_the_next_begins() {
        let dir = tempfile::tempdir().expect("a directory");
        let memory = PeerBoots::load(dir.path()).expect("nothing there is fine");
        let lineage = after(1);

        // One poll starts the write.
        let _cancelled = memory.verify_and_record(2, &lineage).now_or_never();
        memory.verify_and_record(3, &lineage).await.expect("new");

        let stored = PeerBoots::load(dir.path()).expect("readable");
        assert_eq!(stored.newest(2), lineage.newest());
        assert_eq!(stored.newest(3), lineage.newest());
    }

    #[tokio::test]
    async fn the_file_is_written_only_when_something_is_new() {
        let dir = tempfile::tempdir().expect("a directory");
        let memory = PeerBoots::load(dir.path()).expect("nothing there is fine");
        memory
            .verify_and_record(2, &Lineage::default())
            .await
            .expect("an empty lineage proves nothing");
        assert!(!dir.path().join(FILE).exists());
        memory.verify_and_record(2, &after(1)).await.expect("new");
        fs::remove_file(dir.path().join(FILE)).expect("it is there");
        memory.verify_and_record(2, &after(1)).await.expect("known");
        assert!(!dir.path().join(FILE).exists());
    }

    #[test]
    fn a_changed_file_is_rejected() {
        let dir = tempfile::tempdir().expect("a directory");
        let boot = after(3).newest().expect("started");
        let good = print(&BTreeMap::from([(2, boot)]));
        for bad in [
            good.replace("2 3", "2 2"),
            good.replace("peers 1", "peers 2"),
            format!("{good}\n"),
            String::new(),
        ] {
            fs::write(dir.path().join(FILE), &bad).expect("written");
            assert!(
                matches!(PeerBoots::load(dir.path()), Err(OpenError::Damaged { .. })),
                "{bad:?}"
            );
        }
    }
}
