//! Other users of the machine cannot read the files into which the tools copy events.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use super::{MARKER, Site};
use crate::support::{Serve, free_ports};

/// The permissions of users who are neither the owner nor in the group.
const OTHERS: u32 = 0o007;

fn assert_private(path: impl AsRef<Path>) {
    let path = path.as_ref();
    let mode = fs::metadata(path).expect("it exists").permissions().mode();
    assert_eq!(mode & OTHERS, 0, "{} has mode {mode:o}", path.display());
}

#[test]
fn exports_backups_and_data_directories_are_not_readable_by_other_users() {
    let site = Site::new();
    site.register("user-1", MARKER);

    let export = site.path("export.ndjson");
    site.node.run(&["log", "export", "--to", &export]).exits(0);
    assert_private(&export);

    let skipped = site.path("skipped.ndjson");
    let import = [
        "log",
        "import",
        "--file",
        &export,
        "--skip-rejected",
        &skipped,
    ];
    site.node.run(&import).exits(0);
    assert_private(&skipped);

    let (backup, _) = site.back_up(&[]);
    let files = fs::read_dir(Path::new(&site.path("backups")).join(backup));
    for file in files.expect("the backup exists") {
        assert_private(file.expect("an entry").path());
    }

    let restore = site.restore("restored", &[]);
    restore.report();
    assert_private(&restore.data);

    let data = site.path("new");
    let serve = Serve::new(free_ports(1), &data);
    let _node = serve.bootstrap_alone().start();
    assert_private(&data);
}
