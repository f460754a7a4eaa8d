//! Fault injection for the system tests: work that aborts the process. No release build has this module.

use std::path::PathBuf;
use std::sync::LazyLock;

use super::Work;
use crate::blocking::blocking;

/// A file that names the work that crashes, such as `group orders::mailer`. While it does not exist, none does.
static FILE: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os("TEST_CRASHING_WORK_FILE").map(PathBuf::from));

/// Aborts on a blocking thread and without a panic, as a stack overflow does, if the file names this work.
pub(super) async fn pass(work: &Work) {
    let Some(file) = FILE.as_ref() else {
        return;
    };
    let name = work.to_string();
    blocking(move || {
        if std::fs::read_to_string(file).is_ok_and(|crashing| crashing == name) {
            std::process::abort();
        }
    })
    .await;
}
