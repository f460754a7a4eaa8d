//! Abusive scripts. All time limits are CPU time, so that these tests also pass on a busy machine.

use std::time::Duration;

use annals_projector::messages::{Define, Fold, Problem, ProblemKind};
use rustix::time::{ClockId, clock_gettime};

use crate::caller::{Caller, define, event, events};

fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    Duration::new(
        time.tv_sec.unsigned_abs(),
        u32::try_from(time.tv_nsec).expect("below one second"),
    )
}

/// Defines a projection whose only handler may use so much CPU time.
fn caller_of(handler: &str, call_ms_max: u64) -> Caller {
    let script = format!("fromAll().when({{ A: s => {{ {handler} }} }})");
    Caller::with(Define {
        script,
        call_ms_max: Some(call_ms_max),
        ..Define::default()
    })
}

/// The problem of a handler that may use so much CPU time, and what it used until it was stopped.
fn run(handler: &str, call_ms_max: u64) -> (Problem, Duration) {
    let mut caller = caller_of(handler, call_ms_max);
    let begun = cpu_time();
    let failed = caller
        .try_fold(&[event("s", "A", "{}")])
        .expect_err(handler);
    (failed.problem, cpu_time() - begun)
}

#[test]
fn endless_scripts_are_stopped() {
    for handler in [
        "for (;;) {}",
        "for (;;) { try { for (;;) {} } catch {} }",
        "const p = new Proxy({}, { get() { for (;;) {} } }); p.x",
        "/^(a+)+$/.test('a'.repeat(40) + 'b')",
        "Array.prototype.indexOf.call({ length: 2 ** 32 }, 1)",
        "throw { toString() { for (;;) {} } }",
    ] {
        let (problem, used) = run(handler, 50);
        let is_thrown = handler.starts_with("throw");
        assert!(
            is_thrown || problem.kind() == ProblemKind::Time,
            "{handler}: {problem}"
        );
        assert!(
            is_thrown || problem.text.contains("took too long to execute (took: "),
            "{problem}"
        );
        assert!(used < Duration::from_millis(500), "{handler}: {used:?}");
    }
}

/// Returns a handler that needs at least `cost` of CPU time on this machine. `template` contains the
/// size of its input as `N`, which grows until the handler is slow enough.
fn handler_that_costs(template: &str, cost: Duration) -> String {
    let mut size: u64 = 20_000;
    loop {
        let handler = template.replace('N', &size.to_string());
        let mut caller = caller_of(&handler, 60_000);
        let begun = cpu_time();
        caller.try_fold(&[event("s", "A", "{}")]).expect(&handler);
        if cpu_time() - begun >= cost {
            return handler;
        }
        size += size / 2;
    }
}

#[test]
fn a_slow_built_in_function_fails_when_it_returns() {
    // The engine cannot interrupt these functions, so it notices the excess only afterwards.
    for template in [
        "s.x = 'x'.repeat(2 * N).indexOf('x'.repeat(N) + 'y')",
        "s.x = (new Array(N) + '').length",
        "s.x = 'a'.repeat(N).replaceAll('a', 'b').length",
    ] {
        let handler = handler_that_costs(template, Duration::from_millis(50));
        let (problem, used) = run(&handler, 5);
        assert_eq!(
            problem.kind(),
            ProblemKind::Time,
            "{handler}: {problem} after {used:?}"
        );
    }
}

#[test]
fn memory_and_stack_are_bounded() {
    for handler in [
        "const l = []; for (;;) l.push(new Uint8Array(1e7))",
        "s.x = new Uint8Array(3e8).length",
    ] {
        let (problem, _) = run(handler, 10_000);
        assert_eq!(problem.kind(), ProblemKind::Memory, "{handler}: {problem}");
    }
    let (problem, _) = run("(function f() { f() })()", 10_000);
    assert_eq!(problem.kind(), ProblemKind::Script, "{problem}");
}

#[test]
fn defining_is_bounded_too() {
    let begun = cpu_time();
    let problem = define("for (;;) {}").expect_err("endless");
    assert_eq!(problem.kind(), ProblemKind::Time);
    assert!(
        problem.text.contains("took too long to compile"),
        "{problem}"
    );
    assert!(cpu_time() - begun < Duration::from_secs(1));
}

#[test]
fn a_state_that_is_too_large_fails_the_event() {
    let script = "fromAll().when({ A: (s, e) => 'x'.repeat(e.data) })".to_owned();
    let call_ms_max = Some(10_000);
    let mut caller = Caller::with(Define {
        name: "p".to_owned(),
        script,
        call_ms_max,
        ..Define::default()
    });
    caller.fold(&[event("s", "A", "16777214")]);
    let problem = caller
        .try_fold(&[event("s", "A", "16777215")])
        .expect_err("too large")
        .problem;
    assert_eq!(problem.kind(), ProblemKind::State);
    assert_eq!(
        problem.text,
        "The state size of projection 'p' in partition '' is 16,777,217 bytes which exceeds the configured \
         MaxProjectionStateSize of 16,777,216 bytes."
    );
}

#[test]
fn one_event_can_emit_only_so_much() {
    for handler in [
        "for (let i = 0; i < 10001; i++) emit('out', 'B', {})",
        "for (let i = 0; i < 17; i++) emit('out', 'B', ['x'.repeat(1e6)])",
    ] {
        let (problem, _) = run(handler, 10_000);
        assert_eq!(problem.kind(), ProblemKind::Emitting, "{problem}");
    }
}

#[test]
fn a_batch_ends_early_at_its_output_limit() {
    let mut caller =
        Caller::new("fromAll().when({ A: () => { emit('out', 'B', ['x'.repeat(1000)]) } })");
    let events = events(&[("s", "A", "{}"); 10]);
    let fold = Fold {
        events,
        output_bytes_max: Some(2500),
        ..Fold::default()
    };
    assert_eq!(caller.try_batch(&fold).expect("folded").outcomes.len(), 3);
    let fold = Fold {
        output_bytes_max: None,
        micros_max: Some(0),
        ..fold
    };
    assert_eq!(
        caller.try_batch(&fold).expect("folded").outcomes.len(),
        1,
        "one event at least"
    );
}

#[test]
fn a_deterministic_projection_derives_time_and_random_numbers_from_its_events() {
    let script = "fromAll().when({ A: (s, e) => {
        s.at = [Date.now(), new Date(), new Date(5) instanceof Date];
        s.chance = [...(s.chance || []), Math.random(), Math.random()];
    } })";
    let define = || Define {
        script: script.to_owned(),
        deterministic: true,
        ..Define::default()
    };
    let events = events(&[("s", "A", "{}"), ("s", "A", "{}")]);
    let mut one = Caller::with(define());
    one.fold(&events);
    let mut other = Caller::with(define());
    other.fold(&events[..1]);
    other.fold(&events[1..]);
    assert_eq!(one.state(""), other.state(""));
    assert!(
        one.state("")
            .starts_with(r#"{"at":[1700000000123,"2023-11-14T22:13:20.123Z",true]"#),
        "{}",
        one.state("")
    );
    let chance = one.state("").split_once("chance").expect("the numbers").1;
    let mut numbers: Vec<_> = chance.split(',').collect();
    numbers.sort_unstable();
    numbers.dedup();
    assert_eq!(numbers.len(), 4, "{chance}");
}

#[test]
fn a_deterministic_projection_reports_the_use_of_the_clock_and_of_random_numbers() {
    let uses_chance = |definition: &str, value: &str| {
        let mut caller = Caller::with(Define {
            script: format!("{definition}; fromAll().when({{ A: () => ({{ value: {value} }}) }})"),
            deterministic: true,
            ..Define::default()
        });
        caller.fold(&events(&[("s", "A", "{}")])).has_used_chance
    };
    assert!(uses_chance("const { now } = Date", "now()"));
    assert!(uses_chance("const { random } = Math", "random()"));
    assert!(uses_chance(
        "const Day = new Date(0).constructor",
        "new Day()"
    ));
    assert!(uses_chance(
        "const started = globalThis['Da' + 'te']()",
        "started"
    ));
    assert!(!uses_chance(
        "const unused = () => Date.now()",
        "new Date(5)"
    ));
}

#[test]
fn a_failed_event_reports_the_use_of_the_clock() {
    let uses_chance = |value: &str| {
        let mut caller = Caller::with(Define {
            script: format!("fromAll().when({{ A: () => {{ throw new Error({value}) }} }})"),
            deterministic: true,
            ..Define::default()
        });
        let outcome = caller.try_fold(&events(&[("s", "A", "{}")]));
        outcome.expect_err("the handler throws").has_used_chance
    };
    assert!(uses_chance("Date.now()"));
    assert!(!uses_chance("5"));
}
