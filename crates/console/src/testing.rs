//! Fixtures for the unit tests.

use std::time::UNIX_EPOCH;

use annals_client::Recorded;
use bytes::Bytes;
use uuid::Uuid;

use crate::parameters::Parameters;

/// Returns an event with a JSON content type, at revision 0 and position 1.
pub(crate) fn event(stream: &str, event_type: &str, data: &str) -> Recorded {
    Recorded {
        stream: stream.to_owned(),
        revision: 0,
        position: 1,
        id: Uuid::nil(),
        event_type: event_type.to_owned(),
        created: UNIX_EPOCH,
        created_by: None,
        content_type: "application/json".to_owned(),
        metadata: Bytes::new(),
        data: data.to_owned().into(),
    }
}

/// Parses a query string.
pub(crate) fn params(query: &str) -> Parameters {
    Parameters::parse(&[], Some(query))
}
