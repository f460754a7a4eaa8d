//! This build can open a data directory from every release. `tests/upgrade/keep` creates them.

use std::path::Path;
use std::process::Command;

use crate::support::{Running, eventually, run, run_with_input};

/// A script that needs cluster version 3.
const INDEXED: &str = "options({ columns: { n: 'bigint' }, indexes: [['n']] });
    fromCategory('order').foreachStream().when({ $any: () => ({ n: 1 }) });";

/// A line of an export that needs cluster version 3.
const TAGGED: &str = r#"{"stream":"tagged-1","id":"00000000-0000-4000-8000-000000000001","type":"T","json":true,"data":1,"metadata":{"$tags":["a"]}}"#;

#[test]
fn the_data_of_every_release_is_read_raised_and_written() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let changelog = std::fs::read_to_string(root.join("CHANGELOG.md")).expect("the changelog");
    let headings = changelog
        .lines()
        .filter_map(|line| line.strip_prefix("## ")?.split_once(" - "));
    let releases: Vec<_> = headings.map(|(release, _date)| release).collect();
    assert_eq!(releases.last(), Some(&"0.1.0"));
    for release in releases {
        let directory = tempfile::tempdir().expect("a directory");
        let archive = root.join(format!("tests/upgrade/data/{release}.tar.gz"));
        let unpacked = Command::new("tar")
            .arg("-xf")
            .arg(archive)
            .current_dir(&directory)
            .status()
            .expect("tar");
        assert!(unpacked.success(), "{release} has a data directory");
        let data = directory.path().join("data").display().to_string();
        let exported =
            std::fs::read_to_string(directory.path().join("export.ndjson")).expect("its events");
        run(&["verify", "--data", &data]).exits(0);

        let node = Running::dev(1, &["--data", &data]);
        assert_eq!(node.run(&["export"]).exits(0).out, exported, "{release}");
        assert_eq!(
            node.run(&["stream", "read", "$bc-flow", "-o", "json"])
                .exits(0)
                .lines()
                .len(),
            2
        );
        node.run(&["psub", "consume", "order-1", "mailer", "--limit", "2"])
            .exits(0);
        if release != "0.1.0" {
            check_snapshot_and_projection(&node);
        }
        let version = || {
            node.run(&["cluster", "status", "-o", "json"])
                .exits(0)
                .json()["clusterVersion"]
                .as_u64()
        };
        if release == "0.1.0" {
            assert_eq!(version(), Some(1), "opening it leaves the way back open");
            let log = || node.run(&["node", "logs"]).exits(0).out;
            eventually("the node reports the newer cluster version", || {
                log().contains("annals cluster raise").then_some(())
            });
        }
        let create = || {
            let arguments = [
                "projection",
                "create",
                "indexed",
                "--file",
                "-",
                "--server",
                &node.url(),
            ];
            run_with_input(&arguments, INDEXED)
        };
        let create_service_account = || node.run(&["user", "create", "shop", "--service"]);
        let import_tags = || {
            let arguments = [
                "import",
                "--file",
                "-",
                "--allow-new-times",
                "--server",
                &node.url(),
            ];
            run_with_input(&arguments, TAGGED)
        };
        if version() < Some(3) {
            let rejected = import_tags();
            assert!(rejected.err.contains("ANN-2011"), "{rejected:?}");
            let rejected = create_service_account();
            assert!(rejected.err.contains("ANN-2011"), "{rejected:?}");
            let rejected = create();
            assert!(rejected.err.contains("ANN-2011"), "{rejected:?}");
        }
        node.run(&["cluster", "raise"]).exits(0);
        assert!(version() >= Some(3));
        create().exits(0);
        import_tags().exits(0);
        create_service_account().exits(0);
        node.run(&[
            "stream",
            "append",
            "order-1",
            "--type",
            "OrderShipped",
            "--expect",
            "1",
        ])
        .exits(0);
        assert_eq!(node.terminate(), Some(0));
        run(&["verify", "--data", &data]).exits(0);
    }
}

/// Checks what releases have stored since 0.2.0.
fn check_snapshot_and_projection(node: &Running) {
    // The snapshot covers the first of the stream's two events.
    let load = ["stream", "read", "order-1", "--snapshot", "order-v1"];
    let loaded = node.run(&load).exits(0).out;
    assert!(loaded.contains("order-v1"), "{loaded}");
    assert!(loaded.contains("OrderPaid"), "{loaded}");
    assert!(!loaded.contains("OrderPlaced"), "{loaded}");

    // The projection resumes from its stored state, and counts each event once.
    let state = ["projection", "state", "counts", "--partition", "order-1"];
    eventually("the projection has counted both events", || {
        let count = node.run(&state).exits(0).json()["count"].as_u64();
        assert!(count <= Some(2), "{count:?}");
        (count == Some(2)).then_some(())
    });
}
