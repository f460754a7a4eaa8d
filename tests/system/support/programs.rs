//! Finds the programs under test.
//!
//! Cargo builds a package's programs only for that package's own tests, so it does not build them
//! for this one. A test must never run a stale program: either the caller has built the programs and
//! names their directory in `TEST_PROGRAMS`, or each test process runs Cargo once.

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use serde_json::Value;

/// Cargo and nextest describe the package under test in variables with these prefixes. Some build
/// scripts watch them, so a build that inherited them would recompile dependencies.
const PACKAGE_VARIABLES: [&str; 7] = [
    "CARGO_BIN_",
    "CARGO_CRATE_",
    "CARGO_MANIFEST_",
    "CARGO_PKG_",
    "CARGO_PRIMARY_PACKAGE",
    "CARGO_TARGET_TMPDIR",
    "OUT_DIR",
];

/// Returns the absolute path of `annals`. The other programs are in the same directory.
pub(crate) fn annals_path() -> &'static Path {
    static PATH: LazyLock<PathBuf> = LazyLock::new(|| match env::var_os("TEST_PROGRAMS") {
        Some(directory) => {
            let path = Path::new(&directory).join("annals");
            path.canonicalize()
                .unwrap_or_else(|error| panic!("TEST_PROGRAMS: {}: {error}", path.display()))
        }
        None => build(),
    });
    &PATH
}

/// Builds the programs, and returns the path of `annals`.
fn build() -> PathBuf {
    let mut cargo = Command::new(env!("CARGO"));
    cargo
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .args(["build", "--locked", "--workspace"])
        .args(["--bin", "annals", "--bin", "annals-connect"])
        // With an example, Cargo resolves the same features as for tests, and reuses their build.
        .args(["--example", "list_system_streams"])
        .arg("--message-format=json-render-diagnostics");
    for (name, _) in env::vars_os() {
        let text = name.to_string_lossy();
        if PACKAGE_VARIABLES
            .iter()
            .any(|start| text.starts_with(start))
        {
            cargo.env_remove(&name);
        }
    }
    let output = cargo.output().expect("cargo runs");
    assert!(
        output.status.success(),
        "cannot build the programs: {}",
        String::from_utf8_lossy(&output.stderr)
    );

    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let message: Value = serde_json::from_str(line).expect("cargo prints JSON");
        if message["target"]["name"] == "annals"
            && let Some(path) = message["executable"].as_str()
        {
            return path.into();
        }
    }
    panic!("cargo did not report the path of annals");
}
