//! How `annals dev` starts and stops `annals-sql`. A script stands in for that program, and
//! tests/sql/test_deploy.py uses the real one.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;

use crate::support::{
    CommandOutput, Running, annals_path, eventually, free_ports, isolated_command,
};
use tempfile::TempDir;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// Records its arguments, reports an address, and records when its standard input ends.
const SERVING: &str = "echo \"$*\" >arguments; echo 127.0.0.1:4711; read -r line; echo >stopped";

/// A copy of `annals` in a directory of its own, which is also the working directory.
struct Installation(TempDir);

impl Installation {
    fn new() -> Self {
        // A hard link needs the same file system. A symbolic link would lead to the real directory.
        let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
        fs::hard_link(annals_path(), root.path().join("annals")).expect("linked");
        Installation(root)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn install_sql(&self, version: &str, body: &str) {
        let script = format!(
            "#!/bin/sh\nif [ \"$1\" = --version ]; then echo annals-sql {version}; exit; fi\n{body}\n"
        );
        let path = self.path("annals-sql");
        fs::write(&path, script).expect("written");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("executable");
    }

    fn dev_command(&self, port: u16, arguments: &[&str]) -> Command {
        let mut command = isolated_command(self.path("annals"));
        command
            .args(["dev", "--data", &format!("data-{port}")])
            .args(["--port", &port.to_string()])
            .args(arguments)
            .env("PATH", "")
            .current_dir(self.0.path());
        command
    }

    /// Starts `annals dev`, and returns it with its output up to the banner.
    fn start(&self, arguments: &[&str]) -> (Running, String) {
        let port = free_ports(1);
        let log = File::create(self.path("log")).expect("created");
        let child = self.dev_command(port, arguments).stderr(log).spawn();
        let running = Running::new(child.expect("annals runs"), port);
        let output = eventually("the banner is printed", || {
            let output = fs::read_to_string(self.path("log")).expect("a log");
            output.contains("annals stream read").then_some(output)
        });
        (running, output)
    }
}

// One test, because a script cannot be executed while a fork in another thread has it open for writing.
#[test]
fn sql_is_optional_and_ends_with_its_parent() {
    let installation = Installation::new();
    let stopped = installation.path("stopped");

    // Without a usable program the node runs, and the banner says why there is no SQL.
    let (_, banner) = installation.start(&[]);
    assert!(banner.contains("scripts/start --sql"), "{banner}");
    installation.install_sql("0.0.1", SERVING);
    let (_, banner) = installation.start(&[]);
    assert!(banner.contains("annals-sql 0.0.1"), "{banner}");
    installation.install_sql(VERSION, "exit 2");
    let (_, banner) = installation.start(&[]);
    assert!(banner.contains("annals-sql did not start"), "{banner}");

    // It is an error if the user has asked for SQL.
    let mut command = installation.dev_command(free_ports(1), &["--sql-port", "4711"]);
    CommandOutput::from_output(&command.output().expect("annals runs")).exits(1);

    // The user can turn it off, or use another server.
    installation.install_sql(VERSION, SERVING);
    for arguments in [&["--no-sql"][..], &["--set", "sql_address=127.0.0.1:1"]] {
        let (_, banner) = installation.start(arguments);
        assert!(!installation.path("arguments").exists(), "{banner}");
    }

    // A graceful stop waits for the program.
    let (running, banner) = installation.start(&["--sql-port", "4711"]);
    assert!(banner.contains("@127.0.0.1:4711/annals"), "{banner}");
    let arguments = fs::read_to_string(installation.path("arguments")).expect("it was started");
    let expected = format!("--server={} --listen=127.0.0.1:4711 ", running.url());
    assert!(arguments.starts_with(&expected), "{arguments}");
    assert!(!stopped.exists());
    assert_eq!(running.terminate(), Some(0));
    fs::remove_file(&stopped).expect("it has stopped");

    // The pipe also closes if the parent is killed.
    let (mut running, _) = installation.start(&[]);
    running.kill();
    eventually("annals-sql stops", || stopped.exists().then_some(()));
}
