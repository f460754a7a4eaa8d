use annals_projector::messages::{Partitions, ProblemKind, Source};

use crate::caller::{Caller, define, event, events};

fn rejection(script: &str) -> String {
    define(script).expect_err(script).to_string()
}

#[test]
fn selectors_describe_what_is_read() {
    let read =
        |script: &str| define(script).unwrap_or_else(|problem| panic!("{script}: {problem}"));
    let all = read("fromAll().when({ A() {}, B() {} })");
    assert!(all.all && !all.all_events && all.folds);
    assert_eq!(all.event_types, ["A", "B"]);
    assert!(read("fromAll().when({ $any() {} })").all_events);

    for script in ["fromStreams('a', 'b')", "fromStreams(['a', 'b'])"] {
        assert_eq!(read(script).streams, ["a", "b"], "{script}");
    }
    for script in ["fromCategories(['a', 'b'])", "fromCategory('a', 'b')"] {
        assert_eq!(read(script).categories, ["a", "b"], "{script}");
    }
    let several = read("fromCategories(['a', 'b']).foreachStream().when({ A() {} })");
    assert_eq!(several.partitions(), Partitions::ByStream);
    assert_eq!(
        read("fromAll().partitionBy(e => 'p').when({ A() {} })").partitions(),
        Partitions::Custom
    );
}

#[test]
fn option_names_are_case_insensitive() {
    let source = define(
        "options({ BISTATE: true, $includeLinks: true, resultStreamName: 'r', $everyResult: true });
         options({ reorderEvents: true, processingLag: 50 });
         fromAll().foreachStream().when({ A() {} }).outputState()",
    )
    .expect("the options are known");
    let expected = Source {
        all: true,
        event_types: vec!["A".to_owned()],
        partitions: Partitions::ByStream.into(),
        bi_state: true,
        include_links: true,
        produces_results: true,
        every_result: true,
        result_stream: Some("r".to_owned()),
        folds: true,
        ..Source::default()
    };
    assert_eq!(source, expected);
    assert!(rejection("options({ foo: 1 })").contains("Unrecognized option: foo"));
    assert!(rejection("options({ biState: 1 })").contains("Invalid value"));
}

#[test]
fn settings_for_results_are_rejected_without_results() {
    for script in [
        "fromAll().when({ A() {} }).outputTo('r')",
        "options({ resultStreamName: 'r' }); fromAll().when({ A() {} })",
        "options({ $everyResult: true }); fromAll().when({ A() {} })",
    ] {
        assert!(rejection(script).contains("outputState()"), "{script}");
    }
}

#[test]
fn contradictions_are_rejected() {
    for (script, text) in [
        ("log('x')", "None of streams and categories are included"),
        (
            "fromAll(); fromStream('a')",
            "Both FromAll and specific categories/streams cannot be set",
        ),
        (
            "fromStream('a'); fromCategory('b')",
            "Both categories and streams cannot be set",
        ),
        ("fromStream('a').foreachStream()", "TypeError"),
        (
            "fromAll().when({ $deleted() {} })",
            "only supported with foreachStream()",
        ),
        (
            "fromAll().foreachStream().when({ $deleted() {}, $initShared: () => 0 })",
            "Cannot handle deletes in bi-state projections",
        ),
        ("fromAll(); on_event('A', 1)", "A: function expected"),
        ("fromStream(7)", "fromStream: string expected"),
    ] {
        let rejection = rejection(script);
        assert!(rejection.contains(text), "{script}: {rejection}");
    }
}

#[test]
fn a_syntax_error_has_line_and_column() {
    let problem = define("fromAll()\n  .when({ A: (s, e => s })").expect_err("no script");
    assert_eq!(
        (problem.kind(), problem.line),
        (ProblemKind::Script, Some(2)),
        "{problem}"
    );
    assert!(problem.text.contains("SyntaxError"), "{problem}");
    assert!(
        problem.column.is_some_and(|column| column > 10),
        "{problem}"
    );
}

#[test]
fn eval_and_host_access_are_unavailable() {
    for code in [
        "eval('1')",
        "Function('1')",
        "new Function('1')",
        "(() => 1).constructor('1')",
        "(async () => 1).constructor('1')",
        "(function* () {}).constructor('1')",
        "require('fs')",
        "fetch('x')",
        "setTimeout(() => {}, 1)",
    ] {
        assert!(define(&format!("fromAll(); {code}")).is_err(), "{code}");
        let mut caller = Caller::new(&format!("fromAll().when({{ A() {{ {code} }} }})"));
        assert!(caller.try_fold(&[event("s", "A", "{}")]).is_err(), "{code}");
    }
    assert!(define("fromAll(); if (!(log instanceof Function)) throw 1").is_ok());
}

#[test]
fn definition_functions_are_replaced_by_handler_functions() {
    assert!(rejection("fromAll(); emit('a', 'b', {})").contains("not defined"));
    let mut caller = Caller::new(
        "fromAll().when({ A: s => [typeof fromAll, typeof options, typeof emit, typeof log] })",
    );
    caller.fold(&[event("s", "A", "{}")]);
    assert_eq!(
        caller.state(""),
        r#"["undefined","undefined","function","function"]"#
    );
}

#[test]
fn handlers_may_be_given_one_by_one() {
    let mut caller = Caller::new(
        "fromAll(); on_event('A', s => { s.a = (s.a || 0) + 1 }); on_any(s => { s.other = (s.other || 0) + 1 })",
    );
    assert!(caller.source.all_events);
    caller.fold(&events(&[
        ("s", "A", "{}"),
        ("s", "B", "{}"),
        ("s", "C", "{}"),
    ]));
    assert_eq!(caller.state(""), r#"{"a":1,"other":2}"#);
}

#[test]
fn a_type_goes_to_its_handler_and_all_others_to_any() {
    for script in [
        "{ A: () => 'A', $any: () => 'any' }",
        "{ $any: () => 'any', A: () => 'A' }",
    ] {
        let mut caller = Caller::new(&format!("fromAll().when({script})"));
        caller.fold(&[event("s", "A", "{}")]);
        assert_eq!(caller.state(""), r#""A""#, "{script}");
        caller.fold(&[event("s", "B", "{}")]);
        assert_eq!(caller.state(""), r#""any""#, "{script}");
    }
}

#[test]
fn without_handlers_the_state_is_the_last_body() {
    let mut caller = Caller::new("fromStream('s')");
    assert!(caller.source.all_events && !caller.source.folds);
    caller.fold(&events(&[
        ("s", "A", r#"{"n":1}"#),
        ("s", "B", r#"{"n": 2}"#),
    ]));
    assert_eq!(caller.state(""), r#"{"n":2}"#);
}
