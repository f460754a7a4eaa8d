//! Entry points for the micro-benchmarks (`benches/micro`): the conversion of every event on its
//! way in and out. Not a public interface.

use annals_core::{Event, StreamName};
use annals_proto::event_store::client::streams::append_req;
use annals_proto::event_store::client::streams::append_req::ProposedMessage;
use annals_reading::{Page, ReadOptions, ReadScope};
use annals_store::{PageLimit, Record, Store};
use bytes::Bytes;

use super::answers::{Answers, BYTES_MAX, EVENTS_MAX};
use super::convert::{self, Ids};

/// Parses an event as a client sends it.
pub fn proposed(stream: &StreamName, message: ProposedMessage) -> Option<Event> {
    let append_req::ProposedMessage {
        id,
        metadata,
        custom_metadata,
        data,
    } = message;
    convert::proposed(stream, id.as_ref(), metadata, custom_metadata, data)
        .ok()
        .map(|(event, _)| event)
}

/// Encodes these records as one page of responses, as the connection gets them.
pub fn answers(store: &Store, records: &[Record]) -> Bytes {
    let options = ReadOptions {
        resolve_links: false,
        scope: ReadScope::ALL,
    };
    let limit = PageLimit {
        records: EVENTS_MAX,
        bytes: BYTES_MAX,
    };
    let mut page = Page::new(store, &options, None, limit, Answers::new(Ids::Text));
    page.expect(records);
    for record in records {
        page.event(record).expect("nothing is looked up");
    }
    page.into_sink().into_bytes()
}
