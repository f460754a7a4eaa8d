//! The identity of a node, and the admission of requests from other nodes.
//!
//! Consensus relies on a node never forgetting what it promised. A wiped disk, two directories
//! swapped between machines, a restored backup or a request meant for the previous owner of an
//! address all break that silently. Every data directory therefore has an identity, written once,
//! and every request between nodes names its sender and its receiver:
//!
//! | header | content |
//! |---|---|
//! | `annals-cluster` | the cluster's uuid |
//! | `annals-from` | the sender's node id |
//! | `annals-from-incarnation` | the sender's data directory |
//! | `annals-to` | the receiver's node id |
//! | `annals-to-address` | the receiver's address, as the membership knows it |
//! | `annals-to-incarnation` | the receiver's data directory, as the membership knows it |
//! | `annals-boots` | the sender's boots ([`self::lineage`]); responses carry it too |
//!
//! A receiver rejects a request that is meant for another node, or that comes from another cluster,
//! from a different data directory than the membership records, or from an outdated copy of that
//! directory ([`self::peer_boots`]).

pub(crate) mod lineage;
pub(crate) mod peer_boots;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::str::FromStr;

use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response, Status};
use uuid::Uuid;

use self::lineage::{Boot, Lineage};
use crate::error::OpenError;
use crate::types::{Membership, NodeInfo};

const FILE: &str = "identity";
const REMOVED: &str = "removed";
pub(crate) const OUTDATED: &str = "outdated";
/// The first line of the identity file is this and the format of the whole data directory.
const FORMAT_PREFIX: &str = "annals identity ";
const FORMAT: u32 = 3;
const TO_ADDRESS: &str = "annals-to-address";
const BOOTS: &str = "annals-boots";

/// Set on a rejection if the sender was removed from the cluster and will never be admitted again.
pub(crate) const REMOVED_HEADER: &str = "annals-removed";

/// Set on a rejection if the sender runs on an outdated copy of its disk. The value is the boot
/// that it lacks.
pub(crate) const OUTDATED_HEADER: &str = "annals-outdated";

/// The identity of a node. It never changes, except that each process adds its boot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    /// The cluster it belongs to.
    pub(crate) cluster: Uuid,
    /// Its id, never used by another node of this cluster.
    pub(crate) node: u64,
    /// The random id of this data directory.
    pub(crate) incarnation: Uuid,
    /// The history of the node's boots.
    pub(crate) lineage: Lineage,
}

impl Identity {
    /// Reads the identity of a data directory. Returns `None` if it has none.
    pub(crate) fn load(data: &Path) -> Result<Option<Identity>, OpenError> {
        let path = data.join(FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(source) => {
                return Err(OpenError::Io {
                    action: "read",
                    path,
                    source,
                });
            }
        };
        check_format_of(data, &text)?;
        parse(&text).map(Some).ok_or_else(|| OpenError::Damaged {
            path: data.to_owned(),
            why: format!("the file {FILE} is corrupt"),
        })
    }

    /// Writes it atomically. Durable on return.
    pub(crate) fn store(&self, data: &Path) -> io::Result<()> {
        write_durably(data, FILE, print(self).as_bytes())
    }

    /// Returns the identity with one more boot. Store it before anything is sent.
    #[must_use]
    pub(crate) fn started(self) -> Identity {
        Identity {
            lineage: self.lineage.started(Uuid::new_v4()),
            ..self
        }
    }

    /// Wraps a message in a request with the identity headers for node `to`.
    pub(crate) fn sign<T>(&self, to: u64, node: &NodeInfo, message: T) -> Request<T> {
        let mut request = Request::new(message);
        let headers = request.metadata_mut();
        let mut set = |name: &'static str, value: String| {
            headers.insert(
                name,
                value.parse().expect("numbers and uuids are plain text"),
            );
        };
        set("annals-cluster", self.cluster.to_string());
        set("annals-from", self.node.to_string());
        set("annals-from-incarnation", self.incarnation.to_string());
        set("annals-to", to.to_string());
        if node.incarnation != [0; 16] {
            set(
                "annals-to-incarnation",
                Uuid::from_bytes(node.incarnation).to_string(),
            );
        }
        set(BOOTS, self.lineage.to_string());
        // An address that is not valid in a header cannot be connected to either.
        if let Ok(address) = node.address.parse() {
            headers.insert(TO_ADDRESS, address);
        }
        request
    }

    /// Wraps a message in a response that carries this node's lineage.
    pub(crate) fn respond<T>(&self, message: T) -> Response<T> {
        let mut response = Response::new(message);
        let boots = MetadataValue::try_from(self.lineage.to_string())
            .expect("numbers and uuids are plain text");
        response.metadata_mut().insert(BOOTS, boots);
        response
    }

    /// Checks a request's identity headers against this node and `membership`, and returns the
    /// sender's id.
    ///
    /// # Errors
    /// The status to respond with: the request is not for this node, or not from the claimed
    /// sender.
    #[allow(clippy::result_large_err)]
    pub(crate) fn admit(
        &self,
        headers: &MetadataMap,
        membership: &Membership,
    ) -> Result<u64, Status> {
        let cluster: Uuid = header(headers, "annals-cluster")?;
        if cluster != self.cluster {
            return Err(Status::failed_precondition(format!(
                "this node belongs to cluster {}, the request comes from cluster {cluster}",
                self.cluster
            )));
        }
        let to: u64 = header(headers, "annals-to")?;
        if to != self.node {
            return Err(Status::failed_precondition(format!(
                "this is node {}, the request is for node {to}",
                self.node
            )));
        }
        if headers.contains_key("annals-to-incarnation") {
            let incarnation: Uuid = header(headers, "annals-to-incarnation")?;
            if incarnation != self.incarnation {
                return Err(Status::failed_precondition(format!(
                    "node {to} has data directory {}, the request is for {incarnation}: was its \
                     disk wiped or swapped?",
                    self.incarnation
                )));
            }
        }
        let from: u64 = header(headers, "annals-from")?;
        let incarnation: Uuid = header(headers, "annals-from-incarnation")?;
        if let Some(known) = membership.get_node(&from)
            && known.incarnation != [0; 16]
            && known.incarnation != *incarnation.as_bytes()
        {
            return Err(Status::failed_precondition(format!(
                "node {from} is known with data directory {}, the request comes from \
                 {incarnation}: was its disk wiped or swapped?",
                Uuid::from_bytes(known.incarnation)
            )));
        }
        Ok(from)
    }
}

/// Rejects a data directory of another format. Call it before anything in the directory is changed.
///
/// # Errors
/// [`OpenError::Format`]. An identity file that is missing or damaged is left to [`crate::Node::open`].
pub fn check_format(data: &Path) -> Result<(), OpenError> {
    match fs::read_to_string(data.join(FILE)) {
        Ok(text) => check_format_of(data, &text),
        Err(_) => Ok(()),
    }
}

fn check_format_of(data: &Path, text: &str) -> Result<(), OpenError> {
    // Only a file with a valid checksum names a format. Any other one is damaged.
    let Some((body, _)) = text.rsplit_once("checksum ") else {
        return Ok(());
    };
    if sealed(body.to_owned()) != text {
        return Ok(());
    }
    let first_line = body.lines().next().unwrap_or_default();
    match first_line.strip_prefix(FORMAT_PREFIX).map(str::parse) {
        Some(Ok(found)) if found != FORMAT => Err(OpenError::Format {
            path: data.to_owned(),
            found,
            known: FORMAT,
        }),
        Some(_) | None => Ok(()),
    }
}

/// The lineage of the sender of these headers. Empty if the header is missing or invalid.
pub(crate) fn lineage(headers: &MetadataMap) -> Lineage {
    headers
        .get(BOOTS)
        .and_then(|value| value.to_str().ok())
        .and_then(|value| value.parse().ok())
        .unwrap_or_default()
}

/// The id of the node that a request is addressed to.
pub(crate) fn addressee(headers: &MetadataMap) -> Option<u64> {
    headers.get("annals-to")?.to_str().ok()?.parse().ok()
}

/// Returns the sender's cluster, if the request is for a member with this address.
pub(crate) fn sender_cluster(headers: &MetadataMap, address: &str) -> Option<Uuid> {
    if headers.get(TO_ADDRESS)? != address {
        return None;
    }
    header(headers, "annals-cluster").ok()
}

/// The boot that this node lacks, if that is why a peer rejected a request.
pub(crate) fn missed_boot(headers: &MetadataMap) -> Option<Boot> {
    headers.get(OUTDATED_HEADER)?.to_str().ok()?.parse().ok()
}

/// Returns the reason if this data directory must not be used any more, because it was found to
/// be an outdated copy.
pub(crate) fn was_outdated(data: &Path) -> Option<String> {
    fs::read_to_string(data.join(OUTDATED))
        .ok()
        .map(|why| why.trim_end().to_owned())
}

/// Marks this data directory as an outdated copy.
pub(crate) fn mark_outdated(data: &Path, why: &str) -> io::Result<()> {
    write_durably(data, OUTDATED, format!("{why}\n").as_bytes())
}

/// True if this data directory's node was removed from its cluster.
pub(crate) fn was_removed(data: &Path) -> bool {
    data.join(REMOVED).exists()
}

/// Marks the node of this data directory as removed.
pub(crate) fn mark_removed(data: &Path) -> io::Result<()> {
    write_durably(
        data,
        REMOVED,
        b"this node was removed from its cluster; join it again with an empty data directory\n",
    )
}

#[allow(clippy::result_large_err)]
fn header<T: FromStr>(headers: &MetadataMap, name: &'static str) -> Result<T, Status> {
    headers
        .get(name)
        .and_then(|value| value.to_str().ok())
        .and_then(|value| value.parse().ok())
        .ok_or_else(|| Status::invalid_argument(format!("the request has no valid {name} header")))
}

fn print(identity: &Identity) -> String {
    sealed(format!(
        "{FORMAT_PREFIX}{FORMAT}\ncluster {}\nnode {}\nincarnation {}\nboots {}\n",
        identity.cluster, identity.node, identity.incarnation, identity.lineage
    ))
}

fn sealed(body: String) -> String {
    let checksum = crc32c::crc32c(body.as_bytes());
    format!("{body}checksum {checksum:08x}\n")
}

fn parse(text: &str) -> Option<Identity> {
    let mut lines = text.lines().skip(1);
    let mut field = |name: &str| {
        lines
            .next()?
            .strip_prefix(name)?
            .strip_prefix(' ')
            .map(str::to_owned)
    };
    let identity = Identity {
        cluster: field("cluster")?.parse().ok()?,
        node: field("node")?.parse().ok()?,
        incarnation: field("incarnation")?.parse().ok()?,
        lineage: field("boots")?.parse().ok()?,
    };
    // Printing is exact, so comparing the whole covers the checksum too.
    (print(&identity) == text).then_some(identity)
}

/// Writes a small file atomically. Durable on return.
pub(crate) fn write_durably(data: &Path, name: &str, bytes: &[u8]) -> io::Result<()> {
    let temporary = data.join(format!("{name}.tmp"));
    let mut file = File::create(&temporary)?;
    file.write_all(bytes)?;
    file.sync_all()?;
    fs::rename(&temporary, data.join(name))?;
    File::open(data)?.sync_all()
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use super::*;
    use crate::config::Config;
    use crate::node::Node;
    use crate::offline::recover::{RecoverError, Recovery};
    use crate::offline::restore::{Restoration, RestoreError};
    use crate::offline::verify::{Audience, VerifyError, verify};

    fn identity(node: u64) -> Identity {
        Identity {
            cluster: Uuid::from_u128(1),
            node,
            incarnation: Uuid::from_u128(u128::from(node) + 100),
            lineage: Lineage::default(),
        }
    }

    fn membership() -> Membership {
        let node = |id: u64| NodeInfo {
            address: "a:1".into(),
            incarnation: *identity(id).incarnation.as_bytes(),
            ..NodeInfo::default()
        };
        Membership::new(
            vec![BTreeSet::from([1, 2])],
            BTreeMap::from([(1, node(1)), (2, node(2))]),
        )
        .expect("valid")
    }

    fn info(id: u64) -> NodeInfo {
        membership().get_node(&id).expect("a member").clone()
    }

    #[test]
    fn an_identity_is_read_back() {
        let dir = tempfile::tempdir().expect("a directory");
        assert_eq!(
            Identity::load(dir.path()).expect("nothing there is fine"),
            None
        );
        identity(7).store(dir.path()).expect("written");
        assert_eq!(
            Identity::load(dir.path()).expect("readable"),
            Some(identity(7))
        );
    }

    #[test]
    fn every_start_is_added_to_the_identity_and_travels_with_calls_and_answers() {
        let dir = tempfile::tempdir().expect("a directory");
        let first = identity(7).started();
        first.store(dir.path()).expect("written");
        let second = Identity::load(dir.path())
            .expect("readable")
            .expect("there")
            .started();
        second.store(dir.path()).expect("written");
        assert_eq!(Identity::load(dir.path()).expect("readable"), Some(second));
        assert!(
            second
                .lineage
                .holds(&first.lineage.newest().expect("started"))
        );
        assert_eq!(
            lineage(second.sign(1, &info(1), ()).metadata()),
            second.lineage
        );
        assert_eq!(lineage(second.respond(()).metadata()), second.lineage);
        assert_eq!(lineage(&MetadataMap::new()), Lineage::default());
    }

    /// Returns a valid identity file of another format.
    fn file_of_format(format: u32) -> String {
        let boots = if format == 1 { "" } else { "boots 0\n" };
        sealed(format!(
            "annals identity {format}\ncluster 00000000-0000-0000-0000-000000000001\nnode 7\n\
             incarnation 00000000-0000-0000-0000-00000000006b\n{boots}"
        ))
    }

    #[test]
    fn only_an_intact_identity_file_names_another_format() {
        let dir = tempfile::tempdir().expect("a directory");
        check_format(dir.path()).expect("a new directory");
        identity(7).store(dir.path()).expect("written");
        check_format(dir.path()).expect("the current format");

        for format in [1, 2, FORMAT + 1] {
            let text = file_of_format(format);
            fs::write(dir.path().join(FILE), &text).expect("written");
            for error in [
                check_format(dir.path()).err(),
                Identity::load(dir.path()).err(),
            ] {
                assert!(
                    matches!(error, Some(OpenError::Format { found, .. }) if found == format),
                    "{error:?}"
                );
            }

            fs::write(dir.path().join(FILE), text.replace("node 7", "node 8")).expect("written");
            assert!(matches!(
                Identity::load(dir.path()),
                Err(OpenError::Damaged { .. })
            ));
        }
    }

    struct Nobody;

    impl Audience for Nobody {
        fn event(&mut self, _: &annals_store::Record) -> io::Result<()> {
            Ok(())
        }

        fn progress(&mut self, _: &'static str, _: u64, _: u64) {}
    }

    #[tokio::test]
    async fn no_node_and_no_tool_changes_a_directory_of_an_earlier_format() {
        for format in [1, 2] {
            let dir = tempfile::tempdir().expect("a directory");
            let data = dir.path();
            fs::write(data.join(FILE), file_of_format(format)).expect("written");
            let files = || -> BTreeMap<_, _> {
                let entries = fs::read_dir(data).expect("readable");
                let paths = entries.map(|entry| entry.expect("readable").path());
                paths
                    .map(|path| (path.clone(), fs::read(path).expect("a file")))
                    .collect()
            };
            let before = files();

            let config = Config::new(data, "127.0.0.1:1");
            let error = Node::open(config).await.err();
            assert!(matches!(error, Some(OpenError::Format { .. })), "{error:?}");
            assert!(matches!(
                Recovery::open(data),
                Err(RecoverError::Identity(OpenError::Format { .. }))
            ));
            assert!(matches!(
                verify(data, &mut Nobody),
                Err(VerifyError::Format(_))
            ));
            assert!(matches!(
                Restoration::start(data, "a backup"),
                Err(RestoreError::NotEmpty { .. })
            ));
            assert_eq!(files(), before);
        }
    }

    #[test]
    fn a_changed_identity_file_is_rejected() {
        let dir = tempfile::tempdir().expect("a directory");
        identity(7).store(dir.path()).expect("written");
        let text = fs::read_to_string(dir.path().join(FILE)).expect("readable");
        fs::write(dir.path().join(FILE), text.replace("node 7", "node 8")).expect("written");
        assert!(matches!(
            Identity::load(dir.path()),
            Err(OpenError::Damaged { .. })
        ));
    }

    #[test]
    fn a_call_from_a_member_for_this_node_is_admitted() {
        let request = identity(1).sign(2, &info(2), ());
        assert_eq!(
            identity(2)
                .admit(request.metadata(), &membership())
                .expect("admitted"),
            1
        );
    }

    #[test]
    fn a_call_for_another_node_is_dropped() {
        let request = identity(1).sign(2, &info(2), ());
        let status = identity(3)
            .admit(request.metadata(), &membership())
            .expect_err("not for node 3");
        assert_eq!(
            status.message(),
            "this is node 3, the request is for node 2"
        );
    }

    #[test]
    fn a_call_from_another_cluster_is_dropped() {
        let other = Identity {
            cluster: Uuid::from_u128(9),
            ..identity(1)
        };
        assert!(
            identity(2)
                .admit(other.sign(2, &info(2), ()).metadata(), &membership())
                .is_err()
        );
    }

    #[test]
    fn a_call_from_another_data_directory_under_a_known_id_is_dropped() {
        let wiped = Identity {
            incarnation: Uuid::from_u128(5),
            ..identity(1)
        };
        assert!(
            identity(2)
                .admit(wiped.sign(2, &info(2), ()).metadata(), &membership())
                .is_err()
        );
    }

    #[test]
    fn a_call_for_the_data_directory_that_this_node_had_before_is_dropped() {
        let wiped = Identity {
            incarnation: Uuid::from_u128(5),
            ..identity(2)
        };
        let request = identity(1).sign(2, &info(2), ());
        assert!(wiped.admit(request.metadata(), &membership()).is_err());
    }

    #[test]
    fn a_node_that_knows_no_members_yet_listens_to_its_cluster() {
        let request = identity(1).sign(2, &NodeInfo::default(), ());
        assert_eq!(
            identity(2)
                .admit(request.metadata(), &Membership::default())
                .expect("admitted"),
            1
        );
    }
}
