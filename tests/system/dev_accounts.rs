//! `annals dev --accounts`: the connection strings that it writes, and the policy that it applies.

use std::fs;
use std::path::Path;

use crate::support::{CommandOutput, Running, dev_command, eventually, free_ports, run};

/// The rules of a template: the account may read and write `task-…`.
const POLICY: &str = concat!(
    env!("CARGO_MANIFEST_DIR"),
    "/../../examples/starter-java/policies.json"
);

/// A running `annals dev --accounts`, and its connection strings.
struct Dev {
    running: Running,
    app: String,
    admin: String,
}

impl Dev {
    fn start(port: u16, nodes: u16, data: &Path, arguments: &[&str]) -> Dev {
        let files = data.join("accounts");
        // The file of an earlier start would end the wait below.
        let _ = fs::remove_file(files.join("app.url"));
        let child = dev_command(port, nodes)
            .args(["--accounts", "--log", "error", "--data"])
            .arg(data)
            .args(arguments)
            .spawn();
        let running = Running::new(child.expect("the binary runs"), port);
        let read = |name: &str| {
            let url = eventually(name, || fs::read_to_string(files.join(name)).ok());
            url.trim_end().to_owned()
        };
        Dev {
            running,
            app: read("app.url"),
            admin: read("admin.url"),
        }
    }

    fn stop(self) {
        assert_eq!(self.running.terminate(), Some(0));
    }
}

fn append(stream: &str, server: &str) -> CommandOutput {
    run(&[
        "stream", "append", stream, "--type", "T", "--server", server,
    ])
}

#[track_caller]
fn assert_denied(output: CommandOutput) {
    assert!(output.err.contains("ANN-2005"), "{output:#?}");
}

#[test]
fn every_stream_is_closed_until_a_policy_opens_it_and_a_restart_changes_nothing() {
    let data = tempfile::tempdir().expect("a directory");
    let port = free_ports(1);

    let dev = Dev::start(port, 1, data.path(), &[]);
    let app = dev.app.clone();
    assert_denied(append("task-1", &app));
    append("other-1", &dev.admin).exits(0);
    dev.stop();

    for arguments in [&["--policy", POLICY][..], &[]] {
        let dev = Dev::start(port, 1, data.path(), arguments);
        assert_eq!(dev.app, app);
        append("task-1", &app).exits(0);
        assert_denied(run(&["stream", "read", "other-1", "--server", &app]));
        dev.stop();
    }
}

#[test]
fn three_nodes_share_the_accounts_and_the_policy() {
    let data = tempfile::tempdir().expect("a directory");
    let dev = Dev::start(free_ports(3), 3, data.path(), &["--policy", POLICY]);
    append("task-1", &dev.app).exits(0);
    assert_denied(append("other-1", &dev.app));
}

#[test]
fn the_node_stops_if_it_rejects_the_policy() {
    let data = tempfile::tempdir().expect("a directory");
    let policy = data.path().join("policies.json");
    let valid = fs::read_to_string(POLICY).expect("the policy");
    fs::write(&policy, valid.replace("task-", "task-*")).expect("written");

    let mut command = dev_command(free_ports(1), 1);
    command.args(["--accounts", "--policy"]).arg(&policy);
    let output = CommandOutput::from_output(&command.output().expect("the binary runs"));
    assert!(
        output.code > 0 && output.err.contains("not a pattern"),
        "{output:#?}"
    );
}
