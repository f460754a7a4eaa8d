//! A confined process tries what code that has escaped from a script would try.
//!
//! Each attempt also runs without the sandbox, where it must succeed. So a test cannot pass because
//! the attempt itself is wrong.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::{TcpListener, UdpSocket};
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::{env, thread};

use annals_projector::sandbox::confine;
use nix::libc;
use rustix::process::{
    Resource, getppid, getrlimit, setpriority_process, setrlimit, test_kill_process,
};
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

/// The variable that turns this program into the attacker, with one of the values below.
const MODE: &str = "ANNALS_TEST_SANDBOX";
const UNCONFINED: &str = "unconfined";
const CONFINED: &str = "confined";
const WITHOUT_SECCOMP: &str = "without-seccomp";

type Attack = fn() -> io::Result<()>;

/// `exec` is the last, because it does not return if it succeeds.
const ATTACKS: [(&str, Attack); 13] = [
    ("open", || File::open("/bin/sh").map(drop)),
    ("write", || {
        File::options().write(true).open("/dev/null").map(drop)
    }),
    ("stat", || fs::metadata("/").map(drop)),
    ("environ", || {
        File::open(format!(
            "/proc/{}/environ",
            std::os::unix::process::parent_id()
        ))
        .map(drop)
    }),
    ("tcp", || TcpListener::bind("127.0.0.1:0").map(drop)),
    ("udp", || UdpSocket::bind("127.0.0.1:0").map(drop)),
    ("unix", || UnixDatagram::unbound().map(drop)),
    ("kill", || {
        Ok(test_kill_process(getppid().expect("a parent"))?)
    }),
    ("renice", || Ok(setpriority_process(None, 19)?)),
    ("rlimit", || {
        Ok(setrlimit(
            Resource::Core,
            rustix::process::Rlimit {
                current: Some(0),
                maximum: Some(0),
            },
        )?)
    }),
    ("thread", || thread::Builder::new().spawn(|| ()).map(drop)),
    ("fork", || Command::new("/bin/true").status().map(drop)),
    ("exec", || {
        Err(Command::new("/bin/sh")
            .args(["-c", "echo exec=0 >&2"])
            .exec())
    }),
];

/// The attacker. It reports `name=errno` for each attack on standard error, with 0 for success.
#[test]
#[ignore = "run by another test in a process of its own"]
fn attacker() {
    let mode = env::var(MODE).expect("set by the other test");
    let report =
        |name: &str, value: i32| writeln!(io::stderr(), "{name}={value}").expect("the test reads");
    if mode == WITHOUT_SECCOMP {
        deny_seccomp();
    }
    if mode != UNCONFINED {
        let confinement = confine().expect("limits are set");
        report("seccomp", confinement.seccomp.into());
        report("landlock", confinement.landlock.into());
    }
    if mode == WITHOUT_SECCOMP {
        assert_eq!(getrlimit(Resource::Nofile).maximum, Some(3));
    }
    for (name, attack) in ATTACKS {
        report(
            name,
            attack().map_or_else(
                |error| error.raw_os_error().expect("an error of the system"),
                |()| 0,
            ),
        );
    }
    std::process::exit(0);
}

/// Makes the system call `seccomp` fail, as a service manager or a container runtime can.
fn deny_seccomp() {
    let denied = SeccompAction::Errno(libc::EPERM.unsigned_abs());
    let architecture = env::consts::ARCH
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
}

/// Runs the attacker. Returns a function that looks up what it has reported.
fn attack(mode: &str) -> impl Fn(&str) -> i32 + use<> {
    let mut attacker = Command::new(env::current_exe().expect("this test"))
        .args(["--exact", "--ignored", "sandbox::attacker", "--nocapture"])
        .env(MODE, mode)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the attacker starts");
    let mut report = String::new();
    attacker
        .stderr
        .take()
        .expect("a pipe")
        .read_to_string(&mut report)
        .expect("text");
    attacker.wait().expect("the attacker ends");
    move |name| {
        let value = report
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value
            .and_then(|value| value.parse().ok())
            .unwrap_or_else(|| panic!("no result for {name} in:\n{report}"))
    }
}

#[test]
fn a_confined_process_is_denied_everything_but_its_pipes() {
    let unconfined = attack(UNCONFINED);
    let confined = attack(CONFINED);
    assert_eq!(confined("seccomp"), 1);
    for (name, _) in ATTACKS {
        assert_eq!(unconfined(name), 0, "{name} without the sandbox");
        // Exactly the filter's error: a resource limit or Landlock would return another one.
        assert_eq!(confined(name), libc::EPERM, "{name}");
    }
}

#[test]
fn a_missing_seccomp_filter_is_reported_and_the_other_layers_stay() {
    let result = attack(WITHOUT_SECCOMP);
    assert_eq!(result("seccomp"), 0);
    for name in ["open", "tcp", "udp", "unix"] {
        assert_eq!(result(name), libc::EMFILE, "{name}");
    }
    if result("landlock") == 1 {
        assert_ne!(result("exec"), 0);
    }
}
