//! The responses of a page: the sink for events that [`annals_reading`] reads. Each event is
//! encoded immediately. Other responses, such as checkpoints, are interleaved with them.

use std::borrow::{Borrow, Cow};

use annals_core::Position;
use annals_log::Failure;
use annals_proto::batch;
use annals_proto::event_store::client::streams::ReadResp;
use annals_proto::event_store::client::streams::read_resp::{Checkpoint, Content as Answer};
use annals_reading::{RecordedEvent, ResolvedEvent, Sink};
use annals_store::Record;
use bytes::Bytes;

use super::convert::Ids;
use super::frames::{Frames, Recorded};
use super::page_budget::PageBudget;
use super::read_memory::{LargeEventCharge, ReadMemory};
use crate::site;

/// The maximum number of events in a page of a counted read. They are about a megabyte if they are small.
/// With fewer, the cost of a page matters. With more, its first events have left the processor's caches
/// when it is sent.
/// Limit (reads): –.
pub const EVENTS_MAX: usize = 4_000;

/// The largest page of a counted read, in bytes. Only its last event exceeds it.
/// Limit (reads): –.
pub const BYTES_MAX: usize = 4 * 1024 * 1024;

/// The responses of one page.
pub struct Answers {
    frames: Frames,
    ids: Ids,
    /// True if small events are sent in [batches](batch).
    is_batched: bool,
    /// If the first event is not below this revision, its revision is sent to the reader first.
    looked_at: Option<u64>,
    /// None for a page without events of a reader.
    allowance: Option<Allowance>,
}

/// The memory that one page may use.
pub struct Allowance {
    memory: ReadMemory,
    /// The bytes that the page has been granted.
    space: usize,
    /// Memory that the reader has waited for, because the last page lacked it.
    prepaid: Option<LargeEventCharge>,
    /// The charge for the last event of the page, if that does not fit.
    charge: Option<LargeEventCharge>,
    /// The bytes of the event before which the page has ended for lack of memory.
    lacking: Option<usize>,
    /// True if very large events are sent without their content ([`site::CONTENT_OMITTED`]).
    omits_content: bool,
}

impl Allowance {
    /// Creates the allowance of a page of `space` bytes.
    pub fn new(memory: &ReadMemory, space: usize, prepaid: Option<LargeEventCharge>) -> Self {
        Allowance {
            memory: memory.clone(),
            space,
            prepaid,
            charge: None,
            lacking: None,
            omits_content: false,
        }
    }

    /// Sets whether large events are sent without their content.
    pub fn omitting_content(self, omits_content: bool) -> Self {
        Allowance {
            omits_content,
            ..self
        }
    }

    /// Charges an event that does not fit into the page.
    ///
    /// # Errors
    /// There is no memory now. The cursor stays before the event, and no client sees this error.
    fn charge(&mut self, bytes: usize) -> Result<(), Failure> {
        let prepaid = self
            .prepaid
            .take()
            .filter(|prepaid| prepaid.bytes() >= bytes);
        self.charge = prepaid.or_else(|| self.memory.try_charge(bytes));
        if self.charge.is_none() {
            self.lacking = Some(bytes);
            return Err(Failure::Overloaded);
        }
        Ok(())
    }
}

impl Answers {
    /// Creates an empty page.
    pub fn new(ids: Ids) -> Self {
        Answers {
            frames: Frames::default(),
            ids,
            is_batched: false,
            looked_at: None,
            allowance: None,
        }
    }

    /// Creates an empty page that stays within an allowance.
    pub fn within(ids: Ids, allowance: Allowance) -> Self {
        Answers {
            allowance: Some(allowance),
            ..Answers::new(ids)
        }
    }

    /// Sets whether small events are sent in [batches](batch).
    pub fn batched(self, is_batched: bool) -> Self {
        Answers { is_batched, ..self }
    }

    /// Returns the bytes of the event before which the page has ended for lack of memory.
    pub fn lacking(&self) -> Option<usize> {
        self.allowance
            .as_ref()
            .and_then(|allowance| allowance.lacking)
    }

    /// Returns the revision of [`Answers::beginning`] if the first event is still to come.
    pub fn pending_beginning(&self) -> Option<u64> {
        self.looked_at.filter(|_| self.lacking().is_some())
    }

    /// Marks this as the first page of a stream. If its first event is not below this revision, a
    /// response with that event's revision precedes it.
    pub fn beginning(self, looked_at: Option<u64>) -> Self {
        Answers { looked_at, ..self }
    }

    /// Returns true if the page has no responses.
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Adds a response that is not an event.
    pub fn push_response(&mut self, answer: Answer) {
        self.frames.push_response(&ReadResp {
            content: Some(answer),
        });
    }

    /// Returns the encoded page.
    pub fn into_bytes(self) -> Bytes {
        let page = self.frames.into_bytes();
        match self.allowance.and_then(|allowance| allowance.charge) {
            Some(charge) => charge.hold(page),
            None => page,
        }
    }

    /// Adds an event to a batch. Returns false if it is too large for that.
    fn push_batched(&mut self, resolved: &ResolvedEvent<&Record>) -> bool {
        let event = resolved.event.as_ref().map(Recorded::from);
        let link = resolved.link.as_ref().map(Recorded::from);
        self.frames.push_batched(&batch::Entry {
            event: event.as_ref().map(Recorded::batched),
            link: link.as_ref().map(Recorded::batched),
        })
    }

    /// Charges an event that is larger than the smallest page, or adds it without its content.
    /// Returns true if it has been added.
    #[cold]
    fn admit_large(
        &mut self,
        resolved: &ResolvedEvent<&Record>,
        bytes: usize,
    ) -> Result<bool, Failure> {
        let Some(allowance) = &mut self.allowance else {
            return Ok(false);
        };
        if allowance.omits_content && bytes > site::SUBSCRIBED_EVENT_BYTES_MAX {
            let event = resolved.event.as_ref().map(without_content);
            let link = resolved.link.as_ref().map(without_content);
            self.frames.event(
                event.as_ref(),
                link.as_ref(),
                resolved.original().position().get(),
                self.ids,
            )?;
            return Ok(true);
        }
        if self.frames.len() + bytes > allowance.space {
            allowance.charge(bytes)?;
        }
        Ok(false)
    }
}

impl Sink for Answers {
    type Error = Failure;

    /// Bytes of a response to an event besides its record: more than that is rare.
    const OVERHEAD: usize = 160;

    const TAKES_PLACEHOLDERS: bool = true;

    const TAKES_SCRIPTS: bool = true;

    fn event(&mut self, resolved: &ResolvedEvent<&Record>) -> Result<(), Failure> {
        let bytes = resolved.event.as_ref().map_or(0, RecordedEvent::bytes)
            + resolved.link.as_ref().map_or(0, RecordedEvent::bytes);
        if bytes > PageBudget::LEAST && self.admit_large(resolved, bytes)? {
            return Ok(());
        }
        if let Some(looked_at) = self.looked_at.take() {
            let first = resolved.original().revision();
            if first >= looked_at {
                self.push_response(Answer::FirstStreamPosition(first));
            }
        }
        if self.is_batched && bytes <= batch::BYTES_MAX && self.push_batched(resolved) {
            return Ok(());
        }
        let frames = &mut self.frames;
        let ids = self.ids;
        // Most events come without a link and fit.
        if let ResolvedEvent {
            event: Some(event),
            link: None,
        } = resolved
        {
            let event = Recorded::from(event);
            match frames.event(Some(&event), None, event.position, ids) {
                Err(Failure::AnswerTooLarge { .. }) => {}
                done => return done,
            }
        }
        fitted(resolved, |event, link, position| {
            frames.event(event, link, position, ids)
        })
    }

    fn bytes(&self) -> usize {
        self.frames.len()
    }

    fn reserve(&mut self, bytes: usize) {
        self.frames.reserve(bytes);
    }

    fn checkpoint(&mut self, at: Position) {
        self.push_response(checkpoint(at));
    }
}

fn without_content<'a>(event: &'a RecordedEvent<&Record>) -> Recorded<'a> {
    Recorded {
        custom_metadata: Cow::Borrowed(site::CONTENT_OMITTED),
        data: &[],
        ..Recorded::from(event)
    }
}

/// Builds a response from an event, a link or both, and the position, with `make`. If they are too
/// large for one response, parts are omitted and the response indicates that. Otherwise a reader
/// could not get past the event. An appended event always fits, but one with a link to it may not.
pub fn fitted<R: Borrow<Record>, T>(
    resolved: &ResolvedEvent<R>,
    mut make: impl FnMut(Option<&Recorded<'_>>, Option<&Recorded<'_>>, u64) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let mut event = resolved.event.as_ref().map(Recorded::from);
    let mut link = resolved.link.as_ref().map(Recorded::from);
    let position = link
        .as_ref()
        .or(event.as_ref())
        .map_or(0, |original| original.position);
    let whole = make(event.as_ref(), link.as_ref(), position);
    let Err(Failure::AnswerTooLarge { size, .. }) = whole else {
        return whole;
    };
    tracing::warn!(
        position,
        size,
        "event is too large for a response; sending it without some of its parts"
    );
    for part in [&mut link, &mut event].into_iter().flatten() {
        part.leave_metadata_out();
    }
    match make(event.as_ref(), link.as_ref(), position) {
        // The data of a link have no bound of their own.
        Err(Failure::AnswerTooLarge { .. }) if link.is_some() => {
            make(None, link.as_ref(), position)
        }
        shown => shown,
    }
}

/// Returns a checkpoint, which reports that everything up to a position was examined.
pub fn checkpoint(at: Position) -> Answer {
    let place = at.get();
    let timestamp = Some(prost_types::Timestamp::from(std::time::SystemTime::now()));
    Answer::Checkpoint(Checkpoint {
        commit_position: place,
        prepare_position: place,
        timestamp,
    })
}

#[cfg(test)]
mod tests {
    use annals_core::limits::EVENT_BYTES_MAX;
    use annals_core::{
        Append, Batch, Command, Content, Event, EventId, EventType, Expected, Properties,
        StreamName, Timestamp,
    };
    use annals_proto::event_store::client::streams::read_resp::ReadEvent;
    use annals_reading::{Page, ReadOptions, ReadScope};
    use annals_store::{Direction, Mark, Options, PageLimit, Store};
    use bytes::Buf as _;
    use prost::Message as _;
    use prost_types::{Struct, Value, value::Kind};
    use uuid::Uuid;

    use super::*;

    fn event(
        event_type: &'static str,
        properties: Properties,
        metadata: Vec<u8>,
        data: Vec<u8>,
    ) -> Event {
        let id = EventId::new(Uuid::new_v4()).expect("not nil");
        let event_type = EventType::new(event_type).expect("a type");
        Event::new(
            id,
            event_type,
            Content::Json,
            properties,
            metadata.into(),
            data.into(),
        )
    }

    /// Returns the responses to a reader of the whole log, which holds these events of one stream.
    fn shown(events: Vec<Event>, resolve_links: bool) -> Vec<ReadEvent> {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::open(directory.path(), Options::default()).expect("a store");
        let stream = StreamName::new("s").expect("a name");
        let append = Command::Append(Append::single(stream, Expected::Any, events));
        let batch = Batch {
            stamped: Timestamp::from_ticks(1),
            proposals: vec![annals_core::Proposal::of_node(append)],
        };
        store
            .apply(
                Mark {
                    index: 1,
                    opaque: Bytes::new(),
                },
                Some(batch),
            )
            .expect("applied");
        let limit = PageLimit {
            records: 100,
            bytes: usize::MAX,
        };
        let records = store
            .read_all(Position::new(1), Direction::Forward, limit)
            .expect("read");
        let options = ReadOptions {
            resolve_links,
            scope: ReadScope::ALL,
        };
        let limit = PageLimit {
            records: EVENTS_MAX,
            bytes: BYTES_MAX,
        };
        let mut page = Page::new(&store, &options, None, limit, Answers::new(Ids::Text));
        for record in &records {
            page.event(record).expect("every event can be shown");
        }
        let mut frames = page.into_sink().into_bytes();
        let mut shown = Vec::new();
        while frames.has_remaining() {
            frames.advance(1);
            let length = frames.get_u32() as usize;
            assert!(length <= crate::records::frames::ANSWER_BYTES_MAX);
            match ReadResp::decode(frames.split_to(length))
                .expect("an answer")
                .content
            {
                Some(Answer::Event(event)) => shown.push(event),
                other => panic!("not an event: {other:?}"),
            }
        }
        shown
    }

    #[test]
    fn an_oversized_event_is_sent_with_a_note_on_what_was_omitted() {
        // Three MiB as they are stored, 18 as JSON.
        let text = Value {
            kind: Some(Kind::StringValue("\u{1}".repeat(3 << 20))),
        };
        let properties = Struct {
            fields: [("text".to_owned(), text)].into(),
        }
        .encode_to_vec();
        let small = || event("T", Properties::Opaque, b"m".to_vec(), b"{}".to_vec());
        let shown = shown(
            vec![
                small(),
                event("T", Properties::Struct, properties, b"[7]".to_vec()),
                small(),
            ],
            false,
        );
        let parts: Vec<_> = shown
            .into_iter()
            .map(|event| event.event.expect("an event"))
            .collect();
        assert_eq!(
            parts.iter().map(|part| &part.data[..]).collect::<Vec<_>>(),
            [&b"{}"[..], b"[7]", b"{}"]
        );
        let told: serde_json::Value =
            annals_json::from_slice(&parts[1].custom_metadata).expect("JSON");
        assert!(
            told["$propertiesError"]
                .as_str()
                .is_some_and(|why| why.contains("bytes")),
            "{told}"
        );
        assert_eq!(
            (&parts[0].custom_metadata[..], &parts[2].custom_metadata[..]),
            (&b"m"[..], &b"m"[..])
        );
    }

    #[test]
    fn a_link_whose_own_size_leaves_no_room_for_its_target_is_shown() {
        let target = event(
            "T",
            Properties::Opaque,
            Vec::new(),
            vec![b'7'; EVENT_BYTES_MAX - 2],
        );
        let long = format!("{}0@s", "0".repeat(2 << 20)).into_bytes();
        let links = [(vec![b'm'; 2 << 20], b"0@s".to_vec()), (Vec::new(), long)];
        let links = links.map(|(metadata, data)| event("$>", Properties::Opaque, metadata, data));
        let shown = shown([target].into_iter().chain(links).collect(), true);
        let targets: Vec<_> = shown[1..]
            .iter()
            .map(|one| one.event.as_ref().map(|target| target.data.len()))
            .collect();
        assert_eq!(targets, [Some(EVENT_BYTES_MAX - 2), None]);
        assert!(shown[1..].iter().all(|one| one.link.is_some()));
    }
}
