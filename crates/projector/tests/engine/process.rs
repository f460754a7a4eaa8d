use std::env;
use std::io::{self, PipeReader, PipeWriter, pipe};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};
use std::thread::{self, JoinHandle};

use annals_projector::frames;
use annals_projector::messages::{
    Answer, Call, Define, DropProjection, Fold, Forget, Reply, Request, States, StoredState,
};
use annals_projector::process::{ServeError, serve};
use annals_projector::sandbox::confine;
use bytes::Bytes;

use crate::caller::{event, events};

/// An engine behind pipes, in a thread.
struct Remote {
    calls: PipeWriter,
    answers: PipeReader,
    engine: JoinHandle<Result<(), ServeError>>,
}

impl Remote {
    fn start() -> Self {
        let (input, calls) = pipe().expect("a pipe");
        let (answers, output) = pipe().expect("a pipe");
        Remote {
            calls,
            answers,
            engine: thread::spawn(|| serve(input, output)),
        }
    }

    fn send(&mut self, call: Call) {
        frames::write(&Request { call: Some(call) }, &mut self.calls).expect("the engine reads");
    }

    fn call(&mut self, call: Call) -> Reply {
        self.send(call);
        let answer = frames::read::<Answer>(&mut self.answers)
            .expect("a frame")
            .expect("an answer");
        answer.reply.expect("a known answer")
    }

    fn end(self) -> Result<(), ServeError> {
        drop(self.calls);
        self.engine.join().expect("the engine does not panic")
    }
}

fn definition() -> Call {
    let script =
        "fromAll().when({ $init: () => ({ n: 0 }), A: s => { s.n++ }, Bad() { throw 'x' } })";
    Call::Define(Define {
        id: 3,
        script: script.to_owned(),
        ..Define::default()
    })
}

fn fold(kind: &str) -> Call {
    Call::Fold(Fold {
        id: 3,
        events: vec![event("s", kind, "{}")],
        ..Fold::default()
    })
}

fn state(json: Option<&'static str>) -> Call {
    let state = json.map(|json| Bytes::from_static(json.as_bytes()));
    Call::States(States {
        states: vec![StoredState {
            state,
            ..StoredState::default()
        }],
    })
}

#[test]
fn an_engine_requests_uncached_states() {
    let mut remote = Remote::start();
    assert_eq!(remote.call(fold("A")), Reply::Undefined(3));
    assert!(matches!(remote.call(definition()), Reply::Defined(source) if source.all));
    let expect_state = |reply: Reply, expected: &str| {
        let Reply::Folded(folded) = reply else {
            panic!("{reply:?}")
        };
        assert_eq!(folded.changes[0].state, expected);
    };

    assert!(matches!(remote.call(fold("A")), Reply::Lacks(lacks) if lacks.partitions == [""]));
    expect_state(remote.call(state(Some(r#"{"n":7}"#))), r#"{"n":8}"#);
    expect_state(remote.call(fold("A")), r#"{"n":9}"#);

    remote.send(Call::Forget(Forget {
        id: 3,
        partitions: vec![String::new()],
    }));
    assert!(matches!(remote.call(fold("A")), Reply::Lacks(_)));
    expect_state(remote.call(state(None)), r#"{"n":1}"#);

    let Reply::Failed(failed) = remote.call(fold("Bad")) else {
        panic!("the event fails")
    };
    assert_eq!(failed.problem.text, "x");
    assert!(
        matches!(remote.call(fold("A")), Reply::Lacks(_)),
        "states are forgotten after a failure"
    );
    expect_state(remote.call(state(None)), r#"{"n":1}"#);

    remote.send(Call::Drop(DropProjection { id: 3 }));
    assert_eq!(remote.call(fold("A")), Reply::Undefined(3));
    remote.end().expect("the engine ends with its pipe");
}

#[test]
fn an_engine_exits_on_a_protocol_error() {
    let mut remote = Remote::start();
    remote.send(state(None));
    assert!(matches!(remote.end(), Err(ServeError::Unexpected)));

    let mut remote = Remote::start();
    remote.call(definition());
    assert!(matches!(remote.call(fold("A")), Reply::Lacks(_)));
    remote.send(Call::States(States::default()));
    assert!(matches!(remote.end(), Err(ServeError::Lacking(partition)) if partition.is_empty()));
}

/// The engine of the test below: it responds on standard error, because a test's standard output is not
/// its own.
#[test]
#[ignore = "run by another test in a process of its own"]
fn engine_process() {
    assert!(env::var_os(IS_ENGINE).is_some(), "set by the other test");
    assert!(confine().expect("limits are set").seccomp);
    serve(io::stdin(), io::stderr()).expect("the pipe is understood");
}

const IS_ENGINE: &str = "ANNALS_TEST_IS_ENGINE";

#[test]
fn a_confined_process_folds_and_ends_with_its_pipe_whatever_it_does() {
    let mut engine = Command::new(env::current_exe().expect("this test"))
        .args([
            "--exact",
            "--ignored",
            "process::engine_process",
            "--nocapture",
        ])
        .env(IS_ENGINE, "1")
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the engine starts");
    let mut calls = engine.stdin.take().expect("a pipe");
    let mut answers = engine.stderr.take().expect("a pipe");
    let mut call = |call| {
        frames::write(&Request { call: Some(call) }, &mut calls).expect("the engine reads");
        frames::read::<Answer>(&mut answers)
            .expect("a frame")
            .and_then(|answer| answer.reply)
            .expect("an answer")
    };

    let endless = "'x'.repeat(5e7).indexOf('x'.repeat(2e7) + 'y')";
    let script = format!("fromAll().when({{ A: () => 1, Endless: () => {endless} }})");
    assert!(matches!(
        call(Call::Define(Define {
            id: 3,
            script,
            ..Define::default()
        })),
        Reply::Defined(_)
    ));
    assert!(matches!(call(fold("A")), Reply::Lacks(_)));
    assert!(matches!(call(state(None)), Reply::Folded(_)));

    frames::write(
        &Request {
            call: Some(fold("Endless")),
        },
        &mut calls,
    )
    .expect("the engine reads");
    drop(calls);
    let status = engine.wait().expect("the engine ends");
    assert_eq!(status.signal(), Some(9), "{status}");
}

#[test]
fn several_projections_do_not_see_each_other() {
    let mut remote = Remote::start();
    for id in [1, 2] {
        let script =
            "globalThis.seen = (globalThis.seen || 0) + 1; fromAll().when({ A: () => seen })"
                .to_owned();
        remote.call(Call::Define(Define {
            id,
            script,
            ..Define::default()
        }));
    }
    for id in [1, 2] {
        remote.call(Call::Fold(Fold {
            id,
            events: events(&[("s", "A", "{}")]),
            ..Fold::default()
        }));
        let Reply::Folded(folded) = remote.call(state(None)) else {
            panic!("the event is folded")
        };
        assert_eq!(folded.changes[0].state, "1");
    }
    remote.end().expect("the engine ends with its pipe");
}
