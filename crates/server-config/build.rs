//! Gives the crate the commit and the compiler that it is built from.

use std::process::Command;
use std::{env, path::Path};

fn main() {
    let commit = env::var("ANNALS_COMMIT").unwrap_or_else(|_| checked_out_commit());
    let rustc = env::var("RUSTC").unwrap_or_else(|_| "rustc".to_owned());
    let rustc = output(&rustc, &["--version"]).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo::rustc-env=ANNALS_COMMIT={commit}");
    println!("cargo::rustc-env=ANNALS_RUSTC={rustc}");
    println!("cargo::rerun-if-env-changed=ANNALS_COMMIT");
}

/// Returns the commit of the clone, and has Cargo compile this crate again when it changes.
fn checked_out_commit() -> String {
    // This file changes with every commit and checkout. If it did not exist, Cargo would run this
    // script each time.
    let head = "../../.git/logs/HEAD";
    if Path::new(head).exists() {
        println!("cargo::rerun-if-changed={head}");
    }
    output("git", &["rev-parse", "--short=12", "HEAD"]).unwrap_or_else(|| "unknown".to_owned())
}

fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let output = Command::new(program).args(arguments).output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?.trim().to_owned();
    (output.status.success() && !text.is_empty()).then_some(text)
}
