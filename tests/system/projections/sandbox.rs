//! The sandbox and the memory limit of the engine processes of a real node.

use std::fs;
use std::path::Path;
use std::process::Command;

use nix::libc;
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

use crate::support::signed_in::metrics_with_names;
use crate::support::{
    CommandOutput, Policy, Running, Serve, annals_path, eventually, free_ports, get, wait_ready,
};

const COUNT: &str = "fromAll().when({ $init: () => ({ n: 0 }), T: s => { s.n++ } })";

/// Starts a node with a secret in its environment and an open descriptor that its children inherit.
fn start(directory: &Path, option: &str) -> Running {
    let port = free_ports(1);
    let mut shell = Command::new("sh");
    shell
        .args(["-c", "exec \"$@\" 9</dev/null", "sh"])
        .arg(annals_path());
    let node = Serve::new(port, directory.join(port.to_string()))
        .bootstrap_alone()
        .set(option)
        .envs(&[("A_SECRET", "of the node")])
        .spawn_with(shell)
        .expect("the node starts");
    wait_ready(port);
    Policy::WholeLog.ensure(port);
    node.run(&["stream", "append", "s-1", "--type", "T", "--data", "{}"])
        .exits(0);
    node
}

fn with_script(node: &Running, directory: &Path, command: &[&str], script: &str) -> CommandOutput {
    let file = directory.join("script.js");
    fs::write(&file, script).expect("written");
    node.run(
        &[
            &["projection"],
            command,
            &["--file", file.to_str().expect("UTF-8")],
        ]
        .concat(),
    )
}

#[test]
fn an_engine_has_a_filter_on_each_thread_and_inherits_nothing() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = start(directory.path(), "projections_sandbox=required");
    with_script(&node, directory.path(), &["create", "count"], COUNT).exits(0);
    eventually("the event is folded", || {
        node.run(&["projection", "state", "count"])
            .out
            .contains('1')
            .then_some(())
    });

    let entries = |path: String| {
        fs::read_dir(path)
            .expect("a live process")
            .flatten()
            .map(|entry| entry.path())
    };
    let read = |path: &Path| fs::read_to_string(path).unwrap_or_default();
    let engine = eventually("only the projection's engine is left", || {
        let threads = entries(format!("/proc/{}/task", node.child.id()));
        let children: String = threads
            .map(|thread| read(&thread.join("children")))
            .collect();
        children.trim().parse::<u32>().ok()
    });
    let threads: Vec<_> = entries(format!("/proc/{engine}/task"))
        .map(|thread| read(&thread.join("status")))
        .collect();
    assert_eq!(
        threads.len(),
        2,
        "no thread of the allocator, which Landlock would miss"
    );
    for status in threads {
        assert!(
            status.contains("Seccomp:\t2") && status.contains("NoNewPrivs:\t1"),
            "{status}"
        );
    }
    let descriptors: Vec<_> = entries(format!("/proc/{engine}/fd"))
        .flat_map(fs::read_link)
        .collect();
    assert_eq!(descriptors.len(), 3, "{descriptors:?}");
    assert!(
        descriptors
            .iter()
            .all(|target| target.to_string_lossy().starts_with("pipe:")),
        "{descriptors:?}"
    );
    let environment = read(Path::new(&format!("/proc/{engine}/environ")));
    assert!(
        environment.contains("TZ=UTC") && !environment.contains("A_SECRET"),
        "{environment}"
    );
    assert!(
        get(node.port, "/metrics")
            .body
            .contains("annals_engine_sandbox{layer=\"seccomp\"} 1")
    );
}

#[test]
fn without_seccomp_no_script_runs_unless_the_configuration_allows_it() {
    // The filter applies to this test's thread, and to the processes that it starts.
    let denied = SeccompAction::Errno(libc::EPERM.unsigned_abs());
    let architecture = std::env::consts::ARCH
        .try_into()
        .expect("a supported architecture");
    let filter = SeccompFilter::new(
        [(libc::SYS_seccomp, vec![])].into(),
        SeccompAction::Allow,
        denied,
        architecture,
    );
    seccompiler::apply_filter(&BpfProgram::try_from(filter.expect("valid")).expect("valid"))
        .expect("installed");

    let directory = tempfile::tempdir().expect("a directory");
    let by_default = start(directory.path(), "projections_placement=spread");
    for command in [&["query"][..], &["create", "count"]] {
        let rejected = with_script(&by_default, directory.path(), command, COUNT);
        assert!(
            rejected.code != 0 && rejected.err.contains("projections_sandbox"),
            "{rejected:?}"
        );
    }

    let optional = start(directory.path(), "projections_sandbox=optional");
    with_script(&optional, directory.path(), &["query"], COUNT).exits(0);
    assert!(
        get(optional.port, "/metrics")
            .body
            .contains("annals_engine_sandbox{layer=\"seccomp\"} 0")
    );
}

#[test]
fn the_largest_engine_is_killed_when_all_of_them_use_too_much_memory() {
    let directory = tempfile::tempdir().expect("a directory");
    let node = start(
        directory.path(),
        &format!("projections_memory_bytes={}", 64 << 20),
    );
    with_script(&node, directory.path(), &["create", "count"], COUNT).exits(0);

    // It is within the limit of one script, and then searches for minutes.
    let greedy = "fromAll().when({ T: () => 'x'.repeat(8e7).indexOf('x'.repeat(2e7) + 'y') })";
    let rejected = with_script(&node, directory.path(), &["query"], greedy);
    assert!(
        rejected.code != 0 && rejected.err.contains("too much memory"),
        "{rejected:?}"
    );

    node.run(&["stream", "append", "s-1", "--type", "T", "--data", "{}"])
        .exits(0);
    eventually("the other script continues", || {
        node.run(&["projection", "state", "count"])
            .out
            .contains('2')
            .then_some(())
    });
    let metrics = metrics_with_names(node.port);
    assert!(
        metrics.contains("annals_projection_engines_killed_total{projection=\"count\"} 0"),
        "{metrics}"
    );
}
