use annals_projector::messages::{Define, Emitted, Event, ProblemKind};
use annals_system_streams::metadata_keys::{OnEmit, TABLE};
use bytes::Bytes;

use crate::caller::{Caller, event, events};

const CAUSE: &str = "0190c3a4-7f3b-7cc2-98c4-dc0c0c07398f";

/// What a handler with these statements emits for an event.
fn emitted(statements: &str, event: Event) -> Vec<Emitted> {
    let mut caller = Caller::new(&format!(
        "fromAll().when({{ A: (s, e) => {{ {statements} }} }})"
    ));
    caller.fold(&[event]).outcomes.remove(0).emitted
}

fn correlated() -> Event {
    Event {
        revision: 5,
        metadata: Bytes::from_static(br#"{"$correlationId":"c-1"}"#),
        ..event("s", "A", "{}")
    }
}

fn text(bytes: &Bytes) -> &str {
    std::str::from_utf8(bytes).expect("text")
}

#[test]
fn an_emitted_event_records_its_cause() {
    let emitted = emitted(
        "emit('out', 'B', { x: 1 }, { by: 'p' }); emit('out', 'B', [1])",
        correlated(),
    );
    let [first, second] = emitted.as_slice() else {
        panic!("{emitted:?}")
    };
    assert_eq!(
        (
            &*first.stream,
            &*first.r#type,
            first.is_json,
            text(&first.data)
        ),
        ("out", "B", true, r#"{"x":1}"#)
    );
    let metadata = format!(r#""$causedBy":"{CAUSE}","$correlationId":"c-1"}}"#);
    assert_eq!(text(&first.metadata), format!(r#"{{"by":"p",{metadata}"#));
    assert_eq!(
        (text(&second.data), text(&second.metadata)),
        ("[1]", &*format!("{{{metadata}"))
    );
}

#[test]
fn a_correlation_of_the_script_wins_and_a_cause_does_not() {
    let metadata = "{ $causedBy: 'me', $correlationId: 'mine', $v: 1, $c: 2, $origin: 0, $via: [], $deadLetter: true }";
    let emitted = emitted(&format!("emit('out', 'B', {{}}, {metadata})"), correlated());
    assert_eq!(
        text(&emitted[0].metadata),
        format!(r#"{{"$correlationId":"mine","$causedBy":"{CAUSE}"}}"#)
    );
}

#[test]
fn passed_on_metadata_has_only_the_keys_that_the_table_keeps() {
    let mut given = serde_json::json!({ "$unknown": 1, "own": 1 });
    let mut expected = given.clone();
    for key in TABLE {
        given[key.name] = serde_json::json!(["x"]);
        if key.on_emit == OnEmit::Kept {
            expected[key.name] = serde_json::json!(["x"]);
        }
    }
    expected["$causedBy"] = CAUSE.into();
    let cause = Event {
        metadata: given.to_string().into(),
        ..event("s", "A", "{}")
    };

    for call in [
        "emit('out', 'B', {}, e.metadata)",
        "emit('out', 'B', {}, { ...e.metadata })",
        "emit('out', 'B', {}, JSON.parse(e.metadataRaw))",
        "linkTo('out', e, e.metadata)",
        "linkStreamTo('out', 'x', e.metadata)",
    ] {
        let emitted = emitted(call, cause.clone());
        let metadata = annals_json::tree(&emitted[0].metadata).expect("JSON");
        assert_eq!(metadata, expected, "{call}");
    }
}

#[test]
fn a_script_tags_an_event_with_an_option() {
    let cause = Event {
        metadata: Bytes::from_static(br#"{"$tags":["a"]}"#),
        ..event("s", "A", "{}")
    };
    for (call, tag) in [
        ("emit('out', 'B', {}, e.metadata, { tags: ['b'] })", "b"),
        ("emit('out', 'B', {}, undefined, { tags: ['b'] })", "b"),
        ("linkTo('out', e, {}, { tags: e.metadata.$tags })", "a"),
    ] {
        let emitted = emitted(call, cause.clone());
        let expected = format!(r#"{{"$tags":["{tag}"],"$causedBy":"{CAUSE}"}}"#);
        assert_eq!(text(&emitted[0].metadata), expected, "{call}");
    }
}

#[test]
fn null_means_no_metadata_no_options_and_no_tags() {
    for call in [
        "emit('out', 'B', {}, e.metadata)",
        "emit('out', 'B', {}, null, null)",
        "emit('out', 'B', {}, null, { tags: null })",
        "linkTo('out', e, e.metadata, { tags: e.metadata?.$tags })",
        "linkStreamTo('out', 'x', e.metadata)",
    ] {
        let cause = Event {
            metadata: Bytes::new(),
            ..event("s", "A", "{}")
        };
        let emitted = emitted(call, cause);
        let expected = format!(r#"{{"$causedBy":"{CAUSE}"}}"#);
        assert_eq!(text(&emitted[0].metadata), expected, "{call}");
    }
}

#[test]
fn tags_in_the_metadata_are_explained_in_the_log() {
    let script = "fromAll().when({ A: () => { emit('out', 'B', {}, { $tags: ['a'] }) } })";
    let folded = Caller::new(script).fold(&[event("s", "A", "{}")]);
    assert_eq!(folded.log.len(), 1);
}

#[test]
fn a_custom_correlation_key_is_inherited_unless_the_script_sets_an_id() {
    for (metadata, expected) in [
        ("{}", format!(r#"{{"$causedBy":"{CAUSE}","flow":7}}"#)),
        (
            "{ flow: 'mine' }",
            format!(r#"{{"flow":"mine","$causedBy":"{CAUSE}"}}"#),
        ),
        (
            "{ $correlationId: 'mine' }",
            format!(r#"{{"$correlationId":"mine","$causedBy":"{CAUSE}"}}"#),
        ),
    ] {
        let mut cause = correlated();
        cause.metadata = r#"{"flow": 7}"#.into();
        cause.correlation_key = Some("flow".to_owned());
        let emitted = emitted(&format!("emit('out', 'B', {{}}, {metadata})"), cause);
        assert_eq!(text(&emitted[0].metadata), expected);
    }
}

#[test]
fn links_name_events_and_streams() {
    let emitted = emitted(
        "linkTo('out', e); linkTo('out', e, { a: 1 }); linkStreamTo('out', 'x', { a: 1 })",
        event("s", "A", "{}"),
    );
    let seen: Vec<_> = emitted
        .iter()
        .map(|event| (&*event.r#type, text(&event.data), event.is_json))
        .collect();
    assert_eq!(
        seen,
        [
            ("$>", "0@s", false),
            ("$>", "0@s", false),
            ("$@", "x", false)
        ]
    );
    assert_eq!(
        text(&emitted[0].metadata),
        format!(r#"{{"$causedBy":"{CAUSE}"}}"#)
    );
    assert_eq!(
        text(&emitted[2].metadata),
        format!(r#"{{"a":1,"$causedBy":"{CAUSE}"}}"#)
    );
}

#[test]
fn null_data_explains_only_a_type_error() {
    for (statements, kind) in [
        ("e.data.total", ProblemKind::Input),
        ("const d = e.data ?? {}; s.n += typo", ProblemKind::Script),
        ("if (!e.data) throw new Error('no')", ProblemKind::Script),
    ] {
        let mut caller = Caller::new(&format!(
            "fromAll().when({{ A: (s, e) => {{ {statements} }} }})"
        ));
        let failed = caller
            .try_fold(&[event("s", "A", "null")])
            .expect_err("the event fails");
        assert_eq!(failed.problem.kind(), kind, "{statements}");
    }
}

#[test]
fn copy_to_fails_the_event() {
    let mut caller = Caller::new("fromAll().when({ A: (s, e) => copyTo('out', e) })");
    let failure = caller.failure(event("s", "A", "{}"));
    assert!(failure.contains("copyTo is not supported"), "{failure}");
}

#[test]
fn a_wrong_argument_is_named() {
    for (call, text) in [
        ("emit('s', 'T')", "invalid number of parameters"),
        ("emit('', 'T', {})", "streamId"),
        ("emit(null, 'T', {})", "streamId"),
        ("emit('s', ' ', {})", "eventName"),
        ("emit('s', 7, {})", "eventName"),
        ("emit('s', 'T', null)", "eventBody"),
        ("emit('s', 'T', 'x')", "eventBody"),
        ("emit('s', 'T', {}, 1)", "metadata"),
        ("emit('s', 'T', {}, {}, ['a'])", "unknown option"),
        ("linkTo('s')", "wrong number of parameters"),
        (
            "linkTo('s', {})",
            "Invalid link to event undefined@undefined",
        ),
        ("linkTo(1, e)", "streamId"),
        ("linkStreamTo('s')", "linkedStreamId"),
    ] {
        let mut caller = Caller::new(&format!("fromAll().when({{ A: (s, e) => {{ {call} }} }})"));
        let failure = caller.failure(event("s", "A", "{}"));
        assert!(
            failure.contains(text) && failure.contains("line 1"),
            "{call}: {failure}"
        );
    }
}

#[test]
fn emitting_may_be_disabled() {
    // Also for a script that catches the error.
    for call in [
        "emit('s', 'T', {})",
        "linkTo('s', e)",
        "try { emit('s', 'T', {}) } catch {}",
    ] {
        let script = format!("fromAll().when({{ A: (s, e) => {{ {call} }} }})");
        let mut caller = Caller::with(Define {
            script,
            ..Define::default()
        });
        let failed = caller
            .try_fold(&[event("s", "A", "{}")])
            .expect_err("not allowed");
        assert_eq!(failed.problem.kind(), ProblemKind::Emitting);
        assert!(
            failed
                .problem
                .text
                .contains("'emit' is not allowed by the projection/configuration/mode"),
            "{call}"
        );
    }
}

#[test]
fn events_are_emitted_in_the_order_of_their_causes() {
    let mut caller =
        Caller::new("fromAll().foreachStream().when({ A: (s, e) => { linkTo('out', e) } })");
    let folded = caller.fold(&events(&[
        ("b", "A", "{}"),
        ("a", "A", "{}"),
        ("b", "A", "{}"),
    ]));
    let links: Vec<_> = folded
        .outcomes
        .iter()
        .map(|outcome| text(&outcome.emitted[0].data))
        .collect();
    assert_eq!(links, ["0@b", "0@a", "1@b"]);
}

#[test]
fn logged_lines_are_bounded() {
    let mut caller = Caller::new(
        "fromAll().when({ A: () => { log('text', { n: 1 }, 7); log('x'.repeat(5000)) },
                          B: () => { for (let i = 0; i < 150; i++) log(i) } })",
    );
    let folded = caller.fold(&events(&[("s", "A", "{}"), ("s", "B", "{}")]));
    assert_eq!(
        (folded.log[0].event, &*folded.log[0].text),
        (0, r#"text, {"n":1}, 7"#)
    );
    assert_eq!(folded.log[1].text.len(), 4096);
    assert_eq!((folded.log.len(), folded.log_lines_dropped), (100, 52));
}
