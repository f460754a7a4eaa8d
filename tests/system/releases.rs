//! What this build does with the files of other programs. `tests/upgrade/keep` creates them.
//!
//! These tests run the program, because its exit code and its message are what an operator depends on.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tempfile::TempDir;

use crate::support::{Running, eventually, free_ports, run};

/// The files of a development build whose formats are no longer supported.
const UNSUPPORTED: &str = "before-the-baseline";

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// An unpacked archive of `tests/upgrade/data`.
struct KeptFiles(TempDir);

impl KeptFiles {
    fn unpack(name: &str) -> KeptFiles {
        let directory = tempfile::tempdir().expect("a directory");
        let unpacked = Command::new("tar")
            .arg("-xf")
            .arg(root().join(format!("tests/upgrade/data/{name}.tar.gz")))
            .current_dir(&directory)
            .status()
            .expect("tar");
        assert!(unpacked.success(), "{name} has an archive");
        KeptFiles(directory)
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    /// Returns the content of every file.
    fn contents(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut contents = BTreeMap::new();
        let mut directories = vec![self.0.path().to_owned()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(directory).expect("a directory") {
                let path = entry.expect("an entry").path();
                if path.is_dir() {
                    directories.push(path);
                } else {
                    let content = fs::read(&path).expect("a file");
                    contents.insert(path, content);
                }
            }
        }
        contents
    }
}

#[test]
fn unsupported_data_and_backups_are_rejected_unchanged() {
    let kept = KeptFiles::unpack(UNSUPPORTED);
    let before = kept.contents();
    let data = kept.path("data");
    let backups = kept.path("backups");
    let restored = kept.path("restored");
    let port = free_ports(1).to_string();

    let commands: [&[&str]; 6] = [
        &["dev", "--no-sql", "--port", &port, "--data", &data],
        &["dev", "--accounts", "--port", &port, "--data", &data],
        &["dev", "--nodes", "3", "--port", &port, "--data", &data],
        &["node", "verify", "--data", &data],
        &["backup", "verify", "--from", &backups],
        &["backup", "restore", "--from", &backups, "--data", &restored],
    ];
    for command in commands {
        let rejected = run(command);
        assert_ne!(rejected.code, 0, "{rejected:?}");
        for part in ["ANN-1008", "export", "import"] {
            assert!(rejected.err.contains(part), "{rejected:?}");
        }

        let after = kept.contents();
        let paths = before.keys().chain(after.keys());
        let changed: Vec<_> = paths
            .filter(|path| before.get(*path) != after.get(*path))
            .collect();
        assert!(changed.is_empty(), "{command:?} has changed {changed:?}");
    }

    let listed = run(&["backup", "ls", "--from", &backups]).exits(0).out;
    assert!(listed.contains("export the events"), "{listed}");
}

#[test]
fn the_exports_of_an_unsupported_program_are_imported() {
    let kept = KeptFiles::unpack(UNSUPPORTED);
    for (file, has_accounts) in [("export.ndjson", false), ("system.ndjson", true)] {
        let node = Running::dev_without_accounts(
            "it changes accounts, which the key of the administrator cannot",
            1,
            &[],
        );
        let file = kept.path(file);
        let mut import = vec!["log", "import", "--file", &file];
        if has_accounts {
            import.push("--system");
        }
        node.run(&import).exits(0);

        check_events(&node);
        let accounts = node.run(&["user", "ls"]).exits(0).out;
        assert_eq!(accounts.contains("shop"), has_accounts, "{accounts}");
    }
}

/// Each release that the changelog dates must have an archive.
#[test]
fn the_data_of_every_release_is_read_raised_and_written() {
    let changelog = fs::read_to_string(root().join("CHANGELOG.md")).expect("the changelog");
    let headings = changelog
        .lines()
        .filter_map(|line| line.strip_prefix("## ")?.split_once(" - "));
    for (release, _date) in headings {
        let kept = KeptFiles::unpack(release);
        let data = kept.path("data");
        run(&["backup", "verify", "--from", &kept.path("backups")]).exits(0);
        run(&["node", "verify", "--data", &data]).exits(0);

        let node = Running::dev_without_accounts(
            "the accounts and the policy are those of the kept data",
            1,
            &["--data", &data],
        );
        check_events(&node);
        node.run(&["group", "consume", "order-1", "mailer", "--limit", "2"])
            .exits(0);

        // The projection resumes from its stored state, and counts each event once.
        let state = ["projection", "state", "counts", "--partition", "order-1"];
        eventually("the projection has counted both events", || {
            let count = node.run(&state).exits(0).json()["count"].as_u64();
            assert!(count <= Some(2), "{count:?}");
            (count == Some(2)).then_some(())
        });

        node.run(&["cluster", "raise"]).exits(0);
        node.run(&[
            "stream", "append", "order-1", "--type", "T", "--expect", "1",
        ])
        .exits(0);
        assert_eq!(node.terminate(), Some(0));
        run(&["node", "verify", "--data", &data]).exits(0);
    }
}

/// Checks the events of `order-1`, their indexes and their snapshot.
fn check_events(node: &Running) {
    for (stream, count) in [("order-1", 2), ("$bc-flow", 2), ("$tag-new", 1)] {
        let events = node.run(&["stream", "read", stream, "-o", "json"]).exits(0);
        assert_eq!(events.lines().len(), count, "{stream}");
    }

    // The snapshot covers the first of the stream's two events.
    let load = ["stream", "read", "order-1", "--snapshot", "order-v1"];
    let loaded = node.run(&load).exits(0).out;
    assert!(loaded.contains("order-v1"), "{loaded}");
    assert!(loaded.contains("OrderPaid"), "{loaded}");
    assert!(!loaded.contains("OrderPlaced"), "{loaded}");
}
