//! Invalid requests for erasures and legal holds. An erasure cannot be undone, so a request that is
//! ambiguous or partly invalid must be rejected as a whole.

use annals_proto::annals::v1::legal_hold::Scope;
use annals_proto::annals::v1::{
    ConfirmErasureRequest, EventReference, GetErasureRequest, LegalHold, LiftHoldRequest,
    ListErasuresReply, ListErasuresRequest, ListHoldsReply, ListHoldsRequest, RetryErasureRequest,
    StartErasureRequest,
};
use prost::Message;
use uuid::Uuid;

use super::Shape;
use super::call::{Answer, Call, INVALID_ARGUMENT, OK};
use super::victim::Victim;

pub(crate) const SHAPES: &[Shape] = &[
    ("erasures that are ambiguous or too large", invalid_erasures),
    ("erasures with invalid ids", invalid_ids),
    ("holds that are incomplete or too large", invalid_holds),
];

const NOT_FOUND: &str = "5";
/// Far above every limit of a field, but below that of the message, so that the fields are checked.
const LONG_BYTES: usize = 60_000;
const STREAM: &str = "kept-1";

fn call(victim: &Victim, method: &str, message: &impl Message) -> Answer {
    let answer = Call::to(&format!("/annals.v1.Erasures/{method}"))
        .with("grpc-timeout", b"20S")
        .message(message)
        .answer(victim.port);
    let header_bytes = answer.fields.len();
    assert!(
        header_bytes < 8_192,
        "{method} echoes its input: {header_bytes} bytes"
    );
    answer
}

fn reply<T: Message + Default>(answer: &Answer) -> T {
    answer.is(&[OK]);
    T::decode(answer.body.get(5..).expect("a message")).expect("a reply")
}

/// Appends an event, and returns a valid request that would redact it.
fn valid_request(victim: &Victim) -> StartErasureRequest {
    super::values::append(STREAM, Uuid::new_v4(), b"{}")
        .answer(victim.port)
        .is(&[OK]);
    let request = StartErasureRequest {
        id: Uuid::new_v4().to_string(),
        reason: "ticket 1".to_owned(),
        events: vec![reference(0, STREAM, 0)],
        ..StartErasureRequest::default()
    };
    call(victim, "Preview", &request).is(&[OK]);
    request
}

fn reference(position: u64, stream: &str, revision: u64) -> EventReference {
    EventReference {
        position,
        stream: stream.to_owned(),
        revision,
    }
}

fn assert_nothing_was_erased(victim: &Victim) {
    let everything = ListErasuresRequest::default();
    let listed: ListErasuresReply = reply(&call(victim, "List", &everything));
    assert_eq!(listed.erasures, []);
}

fn invalid_erasures(victim: &Victim) {
    let valid = valid_request(victim);
    let long = "x".repeat(LONG_BYTES);
    let mut requests = Vec::new();
    for reason in ["", " ", &long] {
        requests.push(StartErasureRequest {
            reason: reason.to_owned(),
            ..valid.clone()
        });
    }

    // One invalid event beside a valid one, no event, and too many.
    for invalid in [
        reference(0, "", 0),
        reference(u64::MAX, "", 0),
        reference(0, STREAM, u64::MAX),
        reference(0, &long, 0),
        reference(1, STREAM, 0),
    ] {
        let mut request = valid.clone();
        request.events.push(invalid);
        requests.push(request);
    }
    for count in [0, 65, 4_000] {
        requests.push(StartErasureRequest {
            events: vec![reference(0, STREAM, 0); count],
            ..valid.clone()
        });
    }

    // Too many together, a tombstone without a stream, and a stream that cannot be erased beside a valid one.
    requests.push(StartErasureRequest {
        streams: vec![STREAM.to_owned(); 64],
        ..valid.clone()
    });
    requests.push(StartErasureRequest {
        tombstone: true,
        ..valid.clone()
    });
    for stream in [
        "$all",
        "$ce-kept",
        "$$kept-1",
        "$settings",
        "absent-1",
        "\0",
        &long,
    ] {
        requests.push(StartErasureRequest {
            streams: vec![STREAM.to_owned(), stream.to_owned()],
            ..valid.clone()
        });
    }

    for request in &requests {
        for method in ["Preview", "Start"] {
            call(victim, method, request).is(&[INVALID_ARGUMENT, NOT_FOUND]);
        }
    }
    assert_nothing_was_erased(victim);
}

fn invalid_ids(victim: &Victim) {
    let valid = valid_request(victim);
    for id in ["", "x", "\0", "../1", &"0".repeat(LONG_BYTES)] {
        let id = id.to_owned();
        let get = GetErasureRequest { id: id.clone() };
        let retry = RetryErasureRequest {
            id: id.clone(),
            rebuild: true,
            emitted: true,
        };
        let confirm = ConfirmErasureRequest {
            id: id.clone(),
            rows: vec!["backup".to_owned()],
            reason: "ticket 1".to_owned(),
        };
        let start = StartErasureRequest {
            id,
            ..valid.clone()
        };
        call(victim, "Get", &get).is(&[INVALID_ARGUMENT]);
        call(victim, "Retry", &retry).is(&[INVALID_ARGUMENT]);
        call(victim, "Confirm", &confirm).is(&[INVALID_ARGUMENT]);
        call(victim, "Start", &start).is(&[INVALID_ARGUMENT]);
    }

    // A retry must not create an erasure.
    let unknown = RetryErasureRequest {
        id: valid.id,
        rebuild: true,
        emitted: true,
    };
    call(victim, "Retry", &unknown).is(&[NOT_FOUND]);
    for (limit, before) in [(u32::MAX, None), (1, Some(0)), (1, Some(u64::MAX))] {
        call(
            victim,
            "List",
            &ListErasuresRequest {
                limit,
                before,
                open: true,
            },
        )
        .is(&[OK, INVALID_ARGUMENT]);
    }
    assert_nothing_was_erased(victim);
}

fn invalid_holds(victim: &Victim) {
    let long = "x".repeat(LONG_BYTES);
    let hold = |name: &str, scope: Option<Scope>, reason: &str| LegalHold {
        name: name.to_owned(),
        scope,
        reason: reason.to_owned(),
        immutable: true,
    };
    let prefix = |prefix: &str| Some(Scope::Prefix(prefix.to_owned()));
    for invalid in [
        hold("", prefix("kept"), "case 1"),
        hold("a\nb", prefix("kept"), "case 1"),
        hold(&long, prefix("kept"), "case 1"),
        hold("a", None, "case 1"),
        hold("a", prefix(""), "case 1"),
        hold("a", prefix("$"), "case 1"),
        hold("a", prefix(&long), "case 1"),
        hold("a", prefix("kept"), ""),
        hold("a", prefix("kept"), &long),
    ] {
        call(victim, "PlaceHold", &invalid).is(&[INVALID_ARGUMENT]);
    }
    for name in ["", "a", "\0", &long] {
        let name = name.to_owned();
        call(victim, "LiftHold", &LiftHoldRequest { name }).is(&[INVALID_ARGUMENT, NOT_FOUND]);
    }
    let listed: ListHoldsReply = reply(&call(victim, "ListHolds", &ListHoldsRequest {}));
    assert_eq!(listed.holds, []);
}
