//! Entry points for the fuzz targets (`fuzz/`): they parse the bytes of a request into our own
//! types. Not a public interface. Each accepts any bytes and returns a short description of the
//! result.

use annals_core::projection::select::Plan;
use annals_core::projection::{Id, Partition, Schema};
use annals_server_common::fuzzing::{describe, message};
use annals_server_common::inbound_budget::weight::Weigher;

pub use annals_groups::fuzzing::definitions;

pub use annals_server_groups::persistent_subscriptions::fuzzed as groups;
pub use annals_server_streams::streams::fuzzing::{append, batch, delete, read};
pub use annals_server_streams::streams_v2::fuzzed as records;

/// The weight of a message. The first byte chooses the call, the second how the message is cut.
pub fn weight(bytes: &[u8]) -> String {
    const PATHS: [&str; 4] = [
        "/event_store.client.streams.Streams/BatchAppend",
        "/event_store.client.streams.Streams/Read",
        "/kurrentdb.protocol.v2.streams.StreamsService/AppendRecords",
        "/event_store.client.persistent_subscriptions.PersistentSubscriptions/Create",
    ];
    let [path, cut, message @ ..] = bytes else {
        return "nothing".to_owned();
    };
    let path = PATHS[usize::from(*path) % PATHS.len()];
    let weigh = |cut: usize| {
        let mut weigher = Weigher::new(path, message.len()).expect("a method of ours");
        let result = message
            .chunks(cut)
            .try_for_each(|chunk| weigher.weigh(chunk));
        (result, weigher.weight())
    };
    let (whole, weight) = weigh(message.len().max(1));
    if whole.is_ok() {
        assert_eq!(
            weigh(usize::from(*cut) + 1),
            (whole, weight),
            "however it is cut"
        );
    }
    format!("{whole:?} {}", weight.checked_ilog2().unwrap_or_default())
}

/// A select, which is also planned, and applied to a state.
pub fn select(bytes: &[u8]) -> String {
    const SCHEMA: &str = r#"{"columns":{"a":"text","b":"bigint","c":"double","d":"timestamptz"},
        "indexes":[["a","b"],["c","a","d"]]}"#;
    let Some(request) = message(bytes) else {
        return "no message".to_owned();
    };
    let schema = Schema::from_json(SCHEMA).expect("valid");
    let planned = annals_server_projections::projections::select::parse(request)
        .and_then(|request| Ok(Plan::new(Id::new(1), 1, &schema, &request)?));
    match planned {
        Ok(plan) => {
            let state = plan.read(br#"{"a":"x","b":1,"c":1.5,"d":"2026-01-31T10:15:00Z"}"#);
            let matches = plan.matches(&Partition::root(), &state);
            format!("{:?} {} {matches}", plan.index(), plan.sorts())
        }
        rejected => describe(rejected),
    }
}

/// A `grpc-timeout` header.
pub fn timeout(bytes: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(bytes) else {
        return "no text".to_owned();
    };
    match annals_server_common::deadline::timeout(text) {
        Some(time) => format!("{}", time.as_secs().checked_ilog2().unwrap_or_default()),
        None => "no time".to_owned(),
    }
}
