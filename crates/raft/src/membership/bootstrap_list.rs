//! The list of nodes with which this node intends to form a cluster.
//!
//! The list is configured (`bootstrap`) or discovered through seeds ([`crate::membership::join`]).
//! A discovered list may change as nodes come and go. The list is *frozen* and written to disk
//! before the node takes an identity in a cluster of exactly these nodes. Whatever crashes
//! afterwards, no node on the list forms another cluster, and the coordinator resumes with the same
//! list. A node that has an identity but no written list never forms a cluster: it joined an
//! existing one.

use std::fs;
use std::io;
use std::path::Path;

use parking_lot::Mutex;

use crate::error::OpenError;
use crate::identity::write_durably;

const FILE: &str = "founders";
const FIRST_LINE: &str = "annals founders 1";

/// A node's bootstrap list, sorted. A node with an empty list forms no cluster.
pub(crate) struct BootstrapList(Mutex<List>);

#[derive(Clone, Debug, Default)]
struct List {
    addresses: Vec<String>,
    /// True once the list can no longer change.
    frozen: bool,
    /// True if the list is stored in the data directory.
    written: bool,
}

impl BootstrapList {
    /// Loads the written list, or else takes the configured one. The written list of a node
    /// without an identity is ignored: it led to no cluster.
    pub(crate) fn load(
        data: &Path,
        has_identity: bool,
        configured: &[String],
    ) -> Result<Self, OpenError> {
        let path = data.join(FILE);
        let written = if has_identity {
            fs::read_to_string(&path)
        } else {
            Err(io::ErrorKind::NotFound.into())
        };
        let list = match written {
            Ok(text) => match parse(&text) {
                Some(addresses) => List {
                    addresses,
                    frozen: true,
                    written: true,
                },
                None => {
                    let why = format!("the file {FILE} is corrupt");
                    return Err(OpenError::Damaged {
                        path: data.to_owned(),
                        why,
                    });
                }
            },
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                let mut addresses = configured.to_vec();
                addresses.sort();
                List {
                    addresses,
                    frozen: !configured.is_empty(),
                    written: false,
                }
            }
            Err(source) => {
                return Err(OpenError::Io {
                    action: "read",
                    path,
                    source,
                });
            }
        };
        Ok(BootstrapList(Mutex::new(list)))
    }

    /// The list, sorted.
    pub(crate) fn list(&self) -> Vec<String> {
        self.0.lock().addresses.clone()
    }

    /// Replaces the list unless it is frozen. Returns the list that is now in effect.
    pub(crate) fn propose(&self, addresses: Vec<String>) -> Vec<String> {
        let mut list = self.0.lock();
        if !list.frozen {
            list.addresses = addresses;
        }
        list.addresses.clone()
    }

    /// Freezes the list if it equals `expected`, and writes it to disk. Durable on return.
    ///
    /// # Errors
    /// A message for the operator: the list differs, or could not be written.
    pub(crate) fn freeze(&self, data: &Path, expected: &[String]) -> Result<(), String> {
        let mut list = self.0.lock();
        if list.addresses != expected {
            return Err(format!(
                "this node intends to form a cluster with {}, not with {}",
                joined(&list.addresses),
                joined(expected)
            ));
        }
        if !list.written {
            write_durably(data, FILE, print(expected).as_bytes()).map_err(|error| {
                format!("the list of initial members could not be written: {error}")
            })?;
        }
        list.frozen = true;
        list.written = true;
        Ok(())
    }

    /// True if the list is on disk, so the node's identity may come from forming this cluster.
    pub(crate) fn is_written(&self) -> bool {
        self.0.lock().written
    }
}

/// Formats a list of addresses for a message.
pub(crate) fn joined(addresses: &[String]) -> String {
    if addresses.is_empty() {
        "nobody".to_owned()
    } else {
        addresses.join(", ")
    }
}

fn print(addresses: &[String]) -> String {
    let body = format!("{FIRST_LINE}\n{}\n", addresses.join("\n"));
    let checksum = crc32c::crc32c(body.as_bytes());
    format!("{body}checksum {checksum:08x}\n")
}

fn parse(text: &str) -> Option<Vec<String>> {
    let addresses: Vec<String> = text.lines().skip(1).map(str::to_owned).collect();
    let (_, addresses) = addresses.split_last()?;
    // Printing is exact, so comparing the whole covers the checksum too.
    (print(addresses) == text).then(|| addresses.to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(addresses: &[&str]) -> Vec<String> {
        addresses
            .iter()
            .map(|address| (*address).to_owned())
            .collect()
    }

    #[test]
    fn a_list_that_was_found_changes_until_it_is_frozen_and_then_outlives_the_process() {
        let dir = tempfile::tempdir().expect("a directory");
        let founders = BootstrapList::load(dir.path(), true, &[]).expect("nothing there is fine");
        assert_eq!(
            founders.propose(list(&["a:1", "b:1"])),
            list(&["a:1", "b:1"])
        );
        assert_eq!(
            founders.propose(list(&["b:1", "c:1"])),
            list(&["b:1", "c:1"])
        );
        assert!(!founders.is_written());
        let rejected = founders
            .freeze(dir.path(), &list(&["a:1", "b:1"]))
            .expect_err("another list");
        assert_eq!(
            rejected,
            "this node intends to form a cluster with b:1, c:1, not with a:1, b:1"
        );
        founders
            .freeze(dir.path(), &list(&["b:1", "c:1"]))
            .expect("frozen");
        assert_eq!(founders.propose(Vec::new()), list(&["b:1", "c:1"]));

        let again = BootstrapList::load(dir.path(), false, &[]).expect("readable");
        assert_eq!(
            again.propose(list(&["a:1"])),
            list(&["a:1"]),
            "no identity came out of it"
        );
        let again = BootstrapList::load(dir.path(), true, &[]).expect("readable");
        assert!(again.is_written());
        assert_eq!(again.propose(list(&["a:1"])), list(&["b:1", "c:1"]));
    }

    #[test]
    fn a_list_that_is_configured_is_what_holds_until_another_was_written() {
        let dir = tempfile::tempdir().expect("a directory");
        let founders =
            BootstrapList::load(dir.path(), true, &list(&["b:1", "a:1"])).expect("readable");
        assert_eq!(founders.propose(Vec::new()), list(&["a:1", "b:1"]));
        assert!(!founders.is_written());
        founders
            .freeze(dir.path(), &list(&["a:1", "b:1"]))
            .expect("frozen");
        let again = BootstrapList::load(dir.path(), true, &list(&["z:1"])).expect("readable");
        assert_eq!(again.list(), list(&["a:1", "b:1"]));
    }

    #[test]
    fn a_changed_file_is_rejected() {
        let dir = tempfile::tempdir().expect("a directory");
        let founders = BootstrapList::load(dir.path(), true, &list(&["a:1"])).expect("readable");
        founders
            .freeze(dir.path(), &list(&["a:1"]))
            .expect("frozen");
        let text = fs::read_to_string(dir.path().join(FILE)).expect("readable");
        for other in [
            text.replace("a:1", "b:1"),
            String::new(),
            format!("{text}a:2\n"),
        ] {
            fs::write(dir.path().join(FILE), other).expect("written");
            assert!(matches!(
                BootstrapList::load(dir.path(), true, &[]),
                Err(OpenError::Damaged { .. })
            ));
        }
    }
}
