//! The requests of the erasure workload. Each makes one attempt, and can safely be retried.

use std::collections::BTreeSet;

use annals_checker::erasure::{LEDGER, STREAM_PREFIX, Source};
use annals_checker::history::{Direction, EventId, Expected, Outcome, Proposed, Target};
use annals_proto::annals::v1::{
    ConfirmErasureRequest, Erasure, GetErasureRequest, PartitionsRequest, StartErasureRequest,
    WaitRequest,
};
use annals_proto::event_store::client::projections::create_req::options::{Continuous, Mode};
use annals_proto::event_store::client::projections::{CreateReq, create_req};
use annals_proto::event_store::client::streams::read_req::options::CountOption;
use annals_proto::event_store::client::streams::read_resp::Content;
use anyhow::{Result, bail};
use bytes::Bytes;
use futures::future::BoxFuture;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Status};
use uuid::Uuid;

use super::{CALL_TIMEOUT, Copies, ERASED_PREFIX, KEPT_PREFIX};
use crate::Recorder;
use crate::calls::{self, Draft, How, Terms};
use crate::payload::{Event, Metadata, seen_digest};
use crate::wire::Wire;

const PROJECTION: &str = "people";
const EVENT_TYPE: &str = "Noted";

/// More events than any run writes.
const ALL: u64 = 10_000_000;

/// A call in progress.
pub(super) type Pending<T> = BoxFuture<'static, Result<T>>;

/// The response to a read.
pub(super) struct Response {
    /// The position that it reflects, if it reports one.
    pub(super) as_of: Option<u64>,
    pub(super) contents: BTreeSet<String>,
    /// For a stream, the revisions of its events and placeholders.
    pub(super) revisions: Vec<u64>,
}

/// True unless the error is a response of the node.
pub(super) fn is_broken_connection(error: &anyhow::Error) -> bool {
    let status = error.downcast_ref::<Status>();
    status.is_none_or(|status| std::error::Error::source(status).is_some())
}

/// Returns a script that copies the content of each event. It emits a booking for the second event of each
/// stream, which is always erased.
fn script(copies: Copies) -> String {
    let output = match copies {
        Copies::States => "",
        Copies::StatesAndResults => ".outputState()",
    };
    format!(
        "fromCategory('person').foreachStream().when({{
           $init: () => ({{ contents: [] }}),
           Noted: (s, e) => {{
             s.contents.push(e.data.content);
             if (e.sequenceNumber == 1) emit('{LEDGER}', 'Booked', {{ content: '{KEPT_PREFIX}' + e.streamId }});
           }},
         }}){output}"
    )
}

pub(super) fn create_projection(wire: Wire, copies: Copies) -> Pending<()> {
    let continuous = Continuous {
        name: PROJECTION.to_owned(),
        emit_enabled: true,
        track_emitted_streams: false,
    };
    let options = Some(create_req::Options {
        mode: Some(Mode::Continuous(continuous)),
        query: script(copies),
        ..create_req::Options::default()
    });
    Box::pin(async move {
        match wire.projections().create(CreateReq { options }).await {
            Ok(_) => Ok(()),
            // The response to an earlier attempt was lost.
            Err(status) if status.code() == Code::AlreadyExists => Ok(()),
            Err(status) => Err(status.into()),
        }
    })
}

pub(super) fn wait_for_projection(wire: Wire, position: u64) -> Pending<()> {
    let request = WaitRequest {
        names: vec![PROJECTION.to_owned()],
        position,
    };
    Box::pin(async move {
        wire.own_projections().wait(request).await?;
        Ok(())
    })
}

/// Creates a stream with events of these ids and contents. Returns the position of the last one.
pub(super) fn append(
    wire: Wire,
    recorder: Recorder,
    stream: &str,
    events: &[(Uuid, String)],
) -> Pending<u64> {
    let drafts = [Draft {
        stream: stream.into(),
        expected: Expected::NoStream,
        events: events.iter().map(|(id, text)| event(*id, text)).collect(),
    }];
    let terms = Terms {
        process: 0,
        timeout: CALL_TIMEOUT,
        tell_deadline: true,
        requires_leader: false,
    };
    Box::pin(async move {
        let done = calls::append(&wire, &recorder, &terms, How::Append, &drafts).await;
        match done.outcome {
            Outcome::Acked { position, .. } => Ok(position),
            outcome => bail!("not acknowledged: {outcome:?}"),
        }
    })
}

fn event(id: Uuid, content: &str) -> Event {
    let data = serde_json::json!({ "content": content }).to_string();
    Event {
        proposed: Proposed {
            id: EventId(id.as_u128()),
            digest: seen_digest(EVENT_TYPE, data.as_bytes(), &[]),
            sets: None,
        },
        kind: EVENT_TYPE,
        data: data.into(),
        metadata: Metadata::V1(Bytes::new()),
        json: true,
    }
}

pub(super) fn start(wire: Wire, request: StartErasureRequest) -> Pending<Erasure> {
    Box::pin(async move { Ok(wire.erasures().start(request).await?.into_inner()) })
}

/// Returns the whole report, which only an administrator gets.
pub(super) fn report(wire: Wire, id: String) -> Pending<Erasure> {
    let request = GetErasureRequest { id };
    let mut client = wire.administrator().erasures();
    Box::pin(async move { Ok(client.get(request).await?.into_inner()) })
}

pub(super) fn confirm(wire: Wire, id: String, rows: Vec<String>) -> Pending<Erasure> {
    let request = ConfirmErasureRequest {
        id,
        rows,
        reason: "the bookings have no erased content".to_owned(),
    };
    let mut client = wire.administrator().erasures();
    Box::pin(async move { Ok(client.confirm(request).await?.into_inner()) })
}

pub(super) fn read(wire: Wire, source: Source, linearizable: bool) -> Pending<Response> {
    match source {
        Source::Stream(name) => {
            let target = Target::Stream(name.into());
            Box::pin(read_events(wire, target, linearizable))
        }
        Source::Log => {
            let results = format!("$projections-{PROJECTION}-");
            let prefixes = vec![STREAM_PREFIX.to_owned(), results];
            Box::pin(read_events(wire, Target::All { prefixes }, linearizable))
        }
        Source::States | Source::FinalStates => Box::pin(read_states(wire, linearizable)),
    }
}

fn with_consistency<T>(message: T, linearizable: bool) -> Request<T> {
    let mut request = Request::new(message);
    if linearizable {
        let value = MetadataValue::from_static("linearizable");
        request.metadata_mut().insert("annals-consistency", value);
    }
    request
}

async fn read_events(wire: Wire, target: Target, linearizable: bool) -> Result<Response> {
    let message = calls::request(&target, Direction::Forwards, None, CountOption::Count(ALL));
    let request = with_consistency(message, linearizable);
    let response = wire.streams().read(request).await?;
    let as_of = calls::as_of(response.metadata());

    let mut contents = BTreeSet::new();
    let mut revisions = Vec::new();
    let mut messages = response.into_inner();
    while let Some(message) = messages.message().await? {
        if let Some(Content::Event(read)) = message.content
            && let Some(event) = read.event
        {
            add_contents(&event.data, &mut contents);
            if matches!(target, Target::Stream(_)) {
                revisions.push(event.stream_revision);
            }
        }
    }
    Ok(Response {
        as_of,
        contents,
        revisions,
    })
}

async fn read_states(wire: Wire, linearizable: bool) -> Result<Response> {
    let mut contents = BTreeSet::new();
    let mut after = None;
    loop {
        let message = PartitionsRequest {
            name: PROJECTION.to_owned(),
            after,
            ..PartitionsRequest::default()
        };
        let request = with_consistency(message, linearizable);
        let page = wire.own_projections().partitions(request).await?;
        let page = page.into_inner();
        for partition in &page.partitions {
            add_contents(&partition.state, &mut contents);
        }
        after = page.next;
        if after.is_none() {
            let as_of = None;
            let revisions = Vec::new();
            return Ok(Response {
                as_of,
                contents,
                revisions,
            });
        }
    }
}

/// Adds the strings of a JSON document that are the content of an event.
fn add_contents(json: &[u8], contents: &mut BTreeSet<String>) {
    for text in String::from_utf8_lossy(json).split('"') {
        if text.starts_with(ERASED_PREFIX) || text.starts_with(KEPT_PREFIX) {
            contents.insert(text.to_owned());
        }
    }
}
