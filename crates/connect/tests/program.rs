//! The `annals-connect` program, without a server.

use std::io::{Read as _, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, Output, Stdio};

use annals_program::connect::VERSION;
use annals_program::connect::protocol::{DefinitionSummary, Request, Response};
use annals_program::exit::Code;
use rustix::process::Signal;

fn run(arguments: &[&str], input: &str) -> Output {
    let mut child = Command::new(env!("CARGO_BIN_EXE_annals-connect"))
        .args(arguments)
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the program starts");
    let mut stdin = child.stdin.take().expect("it is piped");
    stdin.write_all(input.as_bytes()).expect("written");
    drop(stdin);
    child.wait_with_output().expect("the program exits")
}

/// Other releases of `annals` read this output.
#[test]
fn the_version_is_one_line_with_the_name() {
    let output = run(&["--version"], "");
    let expected = format!("annals-connect {VERSION}\n");
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}

#[test]
fn an_invalid_connection_string_is_a_usage_error_without_the_password() {
    let output = run(&["run", "--server", "http://ann:secret@host"], "");
    let message = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(2), "{message}");
    assert!(!message.contains("secret"), "{message}");
}

#[test]
fn a_rejected_request_does_not_end_the_session() {
    let valid = "name = 'hook'
        source = { categories = ['order'], from = 'start' }
        target = { kind = 'http', url = 'https://example.com' }";
    let mut input = String::new();
    for definition in ["name = 1", valid] {
        let definition = definition.to_owned();
        input += &serde_json::to_string(&Request::Validate { definition }).expect("JSON");
        input += "\n";
    }

    let output = run(&["requests"], &input);
    assert!(output.status.success(), "{output:?}");
    let responses: Vec<Response<DefinitionSummary>> = String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(|line| annals_json::from_str(line).expect("a response"))
        .collect();
    let [Err(error), Ok(summary)] = &responses[..] else {
        panic!("{responses:?}");
    };
    assert_eq!(error.exit_code, Code::Usage);
    assert_eq!(summary.name, "hook");
}

#[test]
fn a_session_ends_with_its_parent_although_its_input_stays_open() {
    // For Linux, the parent is the thread that has started the process.
    let parent = std::thread::spawn(|| {
        let mut child = Command::new(env!("CARGO_BIN_EXE_annals-connect"))
            .arg("requests")
            .env_clear()
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("the program starts");

        // The first response shows that the session has started.
        let place = "start".to_owned();
        let request = serde_json::to_string(&Request::ValidatePlace { place }).expect("JSON");
        let mut stdin = child.stdin.take().expect("it is piped");
        writeln!(stdin, "{request}").expect("written");
        let stdout = child.stdout.as_mut().expect("it is piped");
        stdout.read_exact(&mut [0]).expect("a response");
        (child, stdin)
    });
    let (mut child, _stdin) = parent.join().expect("no panic");

    let status = child.wait().expect("the program exits");
    assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
}
