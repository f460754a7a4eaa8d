//! Fixtures for unit tests.

use std::time::{Duration, UNIX_EPOCH};

use annals_client::Recorded;
use annals_client::connectors::ConnectorMark;
use bytes::Bytes;
use uuid::Uuid;

use crate::definition::{ConnectorDefinition, ConnectorRoute};
use crate::mapping::{EventMapping, Outbound};

/// Returns an HTTP sink named `test` that reads from the start. `source` is added to `[source]`, and `rest` follows
/// the keys of `[target]`.
pub(crate) fn http_sink(source: &str, rest: &str) -> ConnectorDefinition {
    let toml = format!(
        "name = 'test'\n[source]\nfrom = 'start'\n{source}\n[target]\nkind = 'http'\nurl = 'https://example.com'\n{rest}"
    );
    toml.parse().expect("the definition is valid")
}

/// Returns a JSON event at position 1, created at noon on 1 January 1970.
pub(crate) fn event(stream: &str, data: &'static str) -> Recorded {
    Recorded {
        stream: stream.to_owned(),
        revision: 0,
        position: 1,
        id: Uuid::nil(),
        event_type: "Placed".to_owned(),
        created: UNIX_EPOCH + Duration::from_secs(12 * 3_600),
        created_by: None,
        content_type: "application/json".to_owned(),
        metadata: Bytes::new(),
        data: Bytes::from_static(data.as_bytes()),
    }
}

/// Maps an event for a sink.
pub(crate) fn map(definition: &ConnectorDefinition, event: Recorded) -> Option<Outbound> {
    let ConnectorRoute::Sink(source, target) = &definition.route else {
        panic!("the connector is not a sink");
    };
    let mapping = EventMapping {
        source,
        target,
        cluster: "cluster",
    };
    let mark = ConnectorMark::at(event.position);
    mapping.map(event, mark)
}
