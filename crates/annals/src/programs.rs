//! Finds the other programs of a release: `annals-connect` and `annals-sql`.
//!
//! A program is looked for in the directory of this executable, then on the `PATH`. The first one
//! that has the version of this program is used.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use annals_program::connect::VERSION;
use tokio::process::Command;

/// The time limit for `--version`.
const VERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Returns the files that have the program's name, in the order of preference.
pub(crate) fn installed(program: &str) -> Vec<PathBuf> {
    let mut directories = Vec::new();
    // After an upgrade, Linux appends " (deleted)" to the file name. The directory is still right.
    if let Ok(executable) = std::env::current_exe() {
        directories.extend(executable.parent().map(Path::to_owned));
    }
    if let Some(path) = std::env::var_os("PATH") {
        // The program receives credentials, so it is never taken from a relative directory.
        directories.extend(std::env::split_paths(&path).filter(|entry| entry.is_absolute()));
    }
    directories
        .into_iter()
        .map(|directory| directory.join(program))
        .filter(|path| path.is_file())
        .collect()
}

/// Returns the first candidate with the right version, or else the problem with the preferred one.
pub(crate) async fn first_matching(
    program: &str,
    candidates: Vec<PathBuf>,
) -> Result<PathBuf, String> {
    let mut first_problem = None;
    for path in candidates {
        match check_version(program, &path).await {
            Ok(()) => return Ok(path),
            Err(problem) => {
                first_problem.get_or_insert(format!("{} {problem}", path.display()));
            }
        }
    }
    let problem = first_problem
        .unwrap_or_else(|| "it is neither in the directory of annals nor on the PATH".to_owned());
    Err(problem)
}

/// Runs `--version`. The error completes a sentence that starts with the path.
async fn check_version(program: &str, path: &Path) -> Result<(), String> {
    let mut command = Command::new(path);
    command
        .arg("--version")
        .stdin(Stdio::null())
        .kill_on_drop(true);
    let output = match tokio::time::timeout(VERSION_TIMEOUT, command.output()).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) => return Err(format!("cannot be started ({error})")),
        Err(_) => return Err("did not report its version in time".to_owned()),
    };
    if !output.status.success() {
        return Err(format!("failed to report its version ({})", output.status));
    }

    let reported = String::from_utf8_lossy(&output.stdout);
    let reported = reported.trim();
    if reported == format!("{program} {VERSION}") {
        Ok(())
    } else {
        Err(format!("reports the version \"{reported}\""))
    }
}
