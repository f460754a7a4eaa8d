//! How `annals` finds `annals-connect`. Scripts stand in for that program.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::support::{CommandOutput, annals_path};
use tempfile::TempDir;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A copy of `annals` in a directory of its own, and another directory as its `PATH`.
struct Installation(TempDir);

impl Installation {
    fn new() -> Self {
        // A hard link needs the same file system. A symbolic link would lead to the real directory.
        let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
        let installation = Installation(root);
        fs::create_dir(installation.on_path()).expect("created");
        let annals = installation.beside().join("annals");
        fs::hard_link(annals_path(), annals).expect("linked");
        installation
    }

    fn beside(&self) -> &Path {
        self.0.path()
    }

    fn on_path(&self) -> PathBuf {
        self.0.path().join("path")
    }

    fn run(&self, arguments: &[&str]) -> CommandOutput {
        let output = Command::new(self.beside().join("annals"))
            .args(arguments)
            .env_clear()
            .env("PATH", self.on_path())
            .output();
        CommandOutput::from_output(&output.expect("annals runs"))
    }
}

/// Installs a script that reports `version`, and otherwise runs `body`.
fn install(directory: &Path, version: &str, body: &str) {
    let script = format!(
        "#!/bin/sh\nif [ \"$1\" = --version ]; then echo annals-connect {version}; exit; fi\n{body}\n"
    );
    let path = directory.join("annals-connect");
    fs::write(&path, script).expect("written");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("executable");
}

// One test, because a script cannot be executed while a fork in another thread has it open for writing.
#[test]
fn the_first_program_with_the_same_version_is_used() {
    let installation = Installation::new();
    let run_worker = || installation.run(&["connector", "run"]);

    let missing = run_worker().exits(1);
    assert!(missing.err.contains("--bin annals-connect"), "{missing:?}");

    install(installation.beside(), "0.0.1", "echo outdated");
    let outdated = run_worker().exits(1);
    assert!(
        outdated.err.contains("annals-connect 0.0.1"),
        "{outdated:?}"
    );

    install(&installation.on_path(), VERSION, "echo on the path");
    assert_eq!(run_worker().exits(0).out, "on the path\n");

    install(installation.beside(), VERSION, "echo beside; exit 5");
    assert_eq!(run_worker().exits(5).out, "beside\n");

    // The password is passed in the environment, and not as an argument.
    install(installation.beside(), VERSION, "echo \"$* | $ANNALS_URL\"");
    let url = "kurrentdb://ann:secret@host";
    let ran = installation.run(&["connector", "run", "--server", url]);
    let expected = format!("run --log=info --log-format=text | {url}\n");
    assert_eq!(ran.exits(0).out, expected);

    // A program that exits without a response is a failure, even if the pipe to it is broken.
    install(installation.beside(), VERSION, "exit 0");
    installation
        .run(&["connector", "test", "/dev/null"])
        .exits(1);
}
