//! The events of a server, in the order of its log, read through the public protocol:
//! from Annals as from any server that speaks it.

mod named;

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant, UNIX_EPOCH};

use annals_client::{
    Client, Cursor, Direction, Filter, Item, Place, Query, ReadOptions, Reading, Recorded, Source,
};
use annals_core::conventions::{self, Conventions};
use annals_core::erasure::{Holds, Redacted};
use annals_core::system_streams::{
    SCAVENGED_EVENT_TYPE, StreamKind, belongs_to_server, kind_of, names,
};
use annals_core::{EventId, Position, Timestamp, metadata, snapshot, timer};
use bytes::Bytes;
use uuid::Uuid;

use self::named::NamedStreams;
use crate::error::Error;
pub use crate::line::{TOMBSTONE, TOMBSTONE_TYPE, snapshot_parts};
use crate::stubs;
use crate::target::repeat_query;
use crate::unrestored::Unrestored;

/// The number of consecutive attempts without an event before the read fails.
const ATTEMPTS: u32 = 8;
const PAUSE: Duration = Duration::from_millis(250);

/// A selection of events: those that match any of `streams`, `prefixes` and `correlations`, or all
/// if these are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventSelection {
    /// The streams with these names.
    pub streams: Vec<String>,
    /// The streams whose names start with one of these.
    pub prefixes: Vec<String>,
    /// The events with one of these correlation ids, in any stream.
    pub correlations: Vec<String>,
    /// Also what belongs to the server itself: streams that start with `$`.
    pub system: bool,
}

impl EventSelection {
    /// True if all events of a stream are selected. The metadata, the timers and the snapshots of a stream go
    /// with it: a snapshot can be all that is left of truncated events.
    pub fn includes(&self, stream: &str) -> bool {
        // The naming conventions go with the log and with its parts by prefix, but not with single entities.
        if stream == names::CONVENTIONS && self.streams.is_empty() && self.correlations.is_empty() {
            return true;
        }
        let described = stream.strip_prefix("$$").unwrap_or(stream);
        if snapshot_parts(described).is_some_and(|(_, covered)| self.includes(covered)) {
            return true;
        }
        if timer::split(described).is_some_and(|(target, _)| self.includes(target)) {
            return true;
        }
        if !self.admits(stream) {
            return false;
        }
        let selects_all =
            self.streams.is_empty() && self.prefixes.is_empty() && self.correlations.is_empty();
        let is_named = |name: &String| described == name || stream == name;
        let is_prefix = |prefix: &String| described.starts_with(prefix.as_str());
        selects_all || self.streams.iter().any(is_named) || self.prefixes.iter().any(is_prefix)
    }

    /// True if an event is selected, by its stream or by its correlation id.
    fn includes_event(&self, event: &Recorded, conventions: &Conventions) -> bool {
        if self.includes(&event.stream) {
            return true;
        }
        if self.correlations.is_empty() || !self.admits(&event.stream) {
            return false;
        }
        let correlation = correlation_of(event, conventions);
        correlation.is_some_and(|correlation| self.correlations.contains(&correlation))
    }

    /// False for the system streams of which no event is selected.
    fn admits(&self, stream: &str) -> bool {
        let described = stream.strip_prefix("$$").unwrap_or(stream);
        // Each cluster has its own copy of these streams, which refers to its own log.
        let is_of_cluster = [
            annals_core::cluster_version::STREAM,
            annals_core::projection::REGISTRY,
            names::TIMER_CHECKPOINTS,
            names::TIMER_IMPORTS,
        ]
        .contains(&described);
        !is_of_cluster && (self.system || !described.starts_with('$'))
    }

    /// True if it selects application streams by their names, and nothing else.
    fn has_only_names(&self) -> bool {
        let has_system_stream = self.streams.iter().any(|name| name.starts_with('$'));
        !self.streams.is_empty()
            && !has_system_stream
            && self.prefixes.is_empty()
            && self.correlations.is_empty()
    }

    /// The filter for the server, so that it sends less; `None` if any stream can have selected events.
    fn filter(&self) -> Option<Filter> {
        let mut wanted: Vec<&str> = self
            .streams
            .iter()
            .chain(&self.prefixes)
            .map(String::as_str)
            .collect();
        if wanted.is_empty() || !self.correlations.is_empty() {
            return None;
        }
        wanted.extend([snapshot::PREFIX, names::TIMER, names::CONVENTIONS]);
        Some(Filter::StreamPrefix(
            wanted
                .iter()
                .flat_map(|name| [(*name).to_owned(), format!("$${name}")])
                .collect(),
        ))
    }
}

fn correlation_of(event: &Recorded, conventions: &Conventions) -> Option<String> {
    let mut keys = conventions.correlation_keys();
    keys.find_map(|key| metadata::id_under(&event.metadata, key))
}

/// Reads the selected events, and resumes after a server failure.
pub struct Reader {
    client: Client,
    selection: EventSelection,
    /// The conventions of the server. They are read only for a selection by correlation id.
    conventions: Conventions,
    after: Option<u64>,
    /// See [`Reader::until`].
    until: Option<u64>,
    /// True if the events are read from the log, and not from their streams.
    scans_log: bool,
    reading: Option<Reading>,
    named: Option<NamedStreams>,
    failures: u32,
    /// True once an event was received.
    has_begun: bool,
    /// The position after which the current pass has started, in a [reader for an export](Reader::for_export).
    pass_start: Option<u64>,
    /// See [`Reader::end`].
    end: u64,
}

impl Reader {
    /// A reader of the selected events after this position.
    pub fn new(client: Client, selection: EventSelection, after: Option<u64>) -> Reader {
        Reader {
            client,
            scans_log: !selection.has_only_names(),
            selection,
            conventions: Conventions::default(),
            after,
            until: None,
            reading: None,
            named: None,
            failures: 0,
            has_begun: false,
            pass_start: None,
            end: 0,
        }
    }

    /// As [`Reader::new`], for events that are copied elsewhere. It also returns placeholders, and a stub in place of
    /// each scavenged event that is the last of its stream. So every range of the log keeps the revisions.
    ///
    /// A read includes hidden events, so only a scavenge or an erasure can take events from it while it runs. The
    /// truncation or deletion that explains their absence may then be after its end. So if the range of a pass may lack
    /// events, another pass reads what was written meanwhile. Whatever the result lacks was removed by its [end](Reader::end).
    pub fn for_export(client: &Client, selection: EventSelection, after: Option<u64>) -> Reader {
        Reader {
            pass_start: Some(after.unwrap_or(0)),
            ..Reader::new(client.with_placeholders(), selection, after)
        }
    }

    /// Returns the position up to which it has read the log. Once [`Reader::next`] has returned `None`, that is the
    /// position that an export reflects.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Returns the same reader, which ends at this position, inclusive. The log must have reached it. Annals only.
    #[must_use]
    pub fn until(self, position: u64) -> Reader {
        Reader {
            until: Some(position),
            ..self
        }
    }

    /// The correlation id of the event that was last returned, in a selection by correlation id.
    pub fn correlation_of(&self, event: &Recorded) -> Option<String> {
        correlation_of(event, &self.conventions)
    }

    /// The next event; `None` at the end of the log.
    ///
    /// # Errors
    /// The server rejects, or cannot be reached for some seconds.
    pub async fn next(&mut self) -> Result<Option<Recorded>, Error> {
        loop {
            let started = Instant::now();
            let error = match self.step().await {
                Ok(Some(event)) if self.after.is_some_and(|after| event.position <= after) => {
                    continue;
                }
                Ok(Some(event)) => {
                    self.after = Some(event.position);
                    self.end = event.position;
                    self.failures = 0;
                    self.has_begun = true;
                    // The conventions may be set after the read has started.
                    if let Some(set) = conventions_in(&event.stream, &event.data) {
                        self.conventions = set;
                    }
                    if self.selection.includes_event(&event, &self.conventions) {
                        return Ok(Some(event));
                    }
                    continue;
                }
                Ok(None) => return Ok(None),
                Err(error) => error,
            };
            self.reading = None;
            self.named = None;
            self.failures += 1;
            let is_exhausted = self.failures >= ATTEMPTS
                || (!self.has_begun && self.client.has_waited_for_leader(started));
            if !self.client.can_resume_after(&error) || is_exhausted {
                return Err(error.into());
            }
            tokio::time::sleep(PAUSE * self.failures).await;
        }
    }

    async fn step(&mut self) -> Result<Option<Recorded>, annals_client::Error> {
        loop {
            let event = self.next_of_pass().await?;
            if event.is_some() || !self.prepare_next_pass().await? {
                return Ok(event);
            }
        }
    }

    /// Ends a pass. Returns true if an export needs another one.
    async fn prepare_next_pass(&mut self) -> Result<bool, annals_client::Error> {
        let end = match (&self.named, &self.reading) {
            (Some(named), _) => Some(named.end()),
            (None, Some(reading)) => reading.as_of(),
            (None, None) => None,
        };
        // Only Annals servers report a position.
        let (Some(start), Some(end)) = (self.pass_start, end) else {
            return Ok(false);
        };
        self.end = end;
        if end <= start || self.until.is_some() {
            return Ok(false);
        }
        self.after = self.after.max(Some(end));
        self.client = self.client.at_least(end);

        self.pass_start = match self.client.events().locate(Place::Position(0), None).await {
            Ok(located) if located.scavenged <= Some(start) => return Ok(false),
            Ok(_) => Some(end),
            Err(error) if self.client.can_resume_after(&error) => return Err(error),
            // A caller that may not ask makes one more pass.
            Err(_) => Some(u64::MAX),
        };
        self.reading = None;
        self.named = None;
        Ok(true)
    }

    async fn next_of_pass(&mut self) -> Result<Option<Recorded>, annals_client::Error> {
        if self.scans_log {
            return self.next_of_log().await;
        }
        match self.next_of_streams().await {
            // The log has the same events. It can be read on KurrentDB too, and without permissions on
            // the streams. If it fails as well, its error is the one to report.
            Err(error) if !self.client.can_resume_after(&error) => self.scan_log().await,
            result => result,
        }
    }

    async fn next_of_streams(&mut self) -> Result<Option<Recorded>, annals_client::Error> {
        if self.named.is_none() {
            let streams = &self.selection.streams;
            let after = self.after.unwrap_or(0);
            let has_stubs = self.pass_start.is_some();
            self.named =
                NamedStreams::open(&self.client, streams, after, self.until, has_stubs).await?;
        }
        match &mut self.named {
            Some(named) if !named.is_too_large() => named.next().await,
            Some(_) | None => self.scan_log().await,
        }
    }

    /// Continues in the log from now on, and returns the next event.
    async fn scan_log(&mut self) -> Result<Option<Recorded>, annals_client::Error> {
        self.scans_log = true;
        self.named = None;
        self.next_of_log().await
    }

    async fn next_of_log(&mut self) -> Result<Option<Recorded>, annals_client::Error> {
        if self.reading.is_none() {
            if !self.selection.correlations.is_empty() {
                self.conventions = self.client.conventions().await?.conventions;
            }
            self.reading = Some(self.read_log().await?);
        }
        let reading = self.reading.as_mut().expect("the read was started");
        while let Some(item) = reading.next().await? {
            let Some(event) = original(item) else {
                continue;
            };
            // KurrentDB does not reserve this type, but it does not report a position either.
            if event.event_type == SCAVENGED_EVENT_TYPE && reading.as_of().is_some() {
                return Ok(Some(stub_at(event.stream, event.revision, event.position)));
            }
            return Ok(Some(event));
        }
        Ok(None)
    }

    /// Starts a read of the rest of the log.
    async fn read_log(&mut self) -> Result<Reading, annals_client::Error> {
        let filter = self.selection.filter();
        if let Some(until) = self.until {
            let query = Query {
                filter,
                after: self.after.map(Place::Position),
                until: Some(Place::Position(until)),
                ..Query::default()
            };
            return self.client.events().read(&query).await;
        }

        let source = Source::All {
            from: self.after.map_or(Cursor::Start, Cursor::At),
            filter,
            resolve_links: false,
        };
        let options = ReadOptions {
            source,
            direction: Direction::Forwards,
            count: u64::MAX,
        };
        self.client.read(options).await
    }
}

/// Returns the record that a read has delivered, which may be a link.
fn original(item: Item) -> Option<Recorded> {
    match item {
        Item::Event(resolved) => {
            let resolved = *resolved;
            resolved.link.or(resolved.event)
        }
        Item::Confirmed | Item::CaughtUp | Item::Checkpoint(_) => None,
    }
}

/// Returns the line of an export that says that a stream has reached a revision, whose event is gone. It has no time.
fn stub_at(stream: String, revision: u64, position: u64) -> Recorded {
    Recorded {
        id: stubs::id_of(&stream, revision),
        stream,
        revision,
        position,
        event_type: SCAVENGED_EVENT_TYPE.to_owned(),
        created: UNIX_EPOCH,
        created_by: None,
        content_type: annals_client::event::JSON.to_owned(),
        metadata: Bytes::new(),
        data: Bytes::from_static(b"{}"),
    }
}

/// True for the streams that no import may write, and for their metadata: those that only the server
/// writes, such as erasures, legal holds, sessions, identity providers and consumer groups. Also true for the
/// records of a cluster's backups and former nodes, of which the target has its own.
pub fn is_never_imported(stream: &str) -> bool {
    let described = stream.strip_prefix("$$").unwrap_or(stream);
    let is_record = [names::BACKUPS, names::RECOVERIES, names::REDACTIONS].contains(&described);
    is_record || belongs_to_server(described)
}

/// Returns what the user has to do because this stream [is never imported](is_never_imported), if anything.
pub fn advice_on_omission(stream: &str) -> Option<&'static str> {
    if kind_of(stream) == Some(StreamKind::Provider) {
        return Some(
            "the identity providers of the source were not imported. Use `annals auth provider apply` in the \
             target, and repeat each `annals user revoke`",
        );
    }
    if stream == names::GROUP_DEFINITIONS {
        return Some(
            "the consumer groups of the source and their checkpoints were not imported. Use `annals group \
             create` in the target. A new group also gets the imported events, unless you pass `--from end`",
        );
    }
    None
}

/// Returns the naming conventions that an event sets, if it is a valid one of `$conventions`.
pub fn conventions_in(stream: &str, data: &[u8]) -> Option<Conventions> {
    if stream != names::CONVENTIONS {
        return None;
    }
    conventions::parse(data).ok()
}

/// Returns the names of the legal holds that are in force after an event, if it is one of `$holds`.
pub fn holds_after(stream: &str, data: &[u8]) -> Option<Vec<String>> {
    if stream != names::HOLDS {
        return None;
    }
    let holds = Holds::parse(data).holds;
    Some(holds.into_iter().map(|hold| hold.name).collect())
}

/// Returns the names of the legal holds that are in force on a server.
///
/// # Errors
/// The server cannot be reached, or the caller is not an administrator.
pub async fn holds_in_force(client: &Client) -> Result<Vec<String>, Error> {
    let latest = repeat_query(client, || latest_event(client, names::HOLDS)).await?;
    let holds = latest.and_then(|event| holds_after(&event.stream, &event.data));
    Ok(holds.unwrap_or_default())
}

/// Returns the position of a server's latest redaction, if it has one.
///
/// # Errors
/// The server cannot be reached, or the caller may not read `$redactions`.
pub async fn last_redaction(client: &Client) -> Result<Option<u64>, Error> {
    let latest = repeat_query(client, || latest_event(client, names::REDACTIONS)).await?;
    Ok(latest.map(|event| event.position))
}

/// Ids of events, by the name of their stream.
pub type IdsByStream = HashMap<String, HashSet<Uuid>>;

/// The events that were erased in a cluster. Each takes some tens of bytes of memory.
#[derive(Debug, Default)]
pub struct ErasedEvents {
    /// The events whose stubs are in its log.
    pub redacted: IdsByStream,
    /// The events that were erased in a cluster from which it was restored, and that the restore did not reach.
    pub unrestored: IdsByStream,
    /// The ids of the derived copies that the restore did not reach. Their streams are not recorded.
    pub unrestored_copies: HashSet<Uuid>,
}

/// Returns all erased events that a server knows of.
///
/// # Errors
/// The server cannot be reached, or the caller is not an administrator.
pub async fn erased_events(client: &Client) -> Result<ErasedEvents, Error> {
    Ok(repeat_query(client, || read_erased_events(client)).await?)
}

async fn read_erased_events(client: &Client) -> Result<ErasedEvents, annals_client::Error> {
    let mut erased = ErasedEvents::default();

    let mut copies = Vec::new();
    for_each_event(client, names::REDACTIONS, |recorded| {
        let Some(redaction) = redaction_in(recorded) else {
            return;
        };
        for event in redaction.named {
            let ids = erased.redacted.entry(event.stream).or_default();
            ids.insert(event.id);
        }
        copies.extend(redaction.copies.iter().map(|copy| copy.position));
    })
    .await?;
    let erasures = client.erasures();
    for copy in erasures.describe_redacted(&copies).await? {
        let ids = erased.redacted.entry(copy.stream).or_default();
        ids.insert(copy.id);
    }

    for_each_event(client, names::UNRESTORED, |recorded| {
        let list = Unrestored::in_event(&recorded.stream, &recorded.event_type, &recorded.data);
        for event in list.into_iter().flat_map(|list| list.events) {
            let ids = match event.stream {
                Some(stream) => erased.unrestored.entry(stream).or_default(),
                None => &mut erased.unrestored_copies,
            };
            ids.insert(event.id);
        }
    })
    .await?;
    Ok(erased)
}

/// Returns the ids of the events that a server has redacted after a position.
///
/// # Errors
/// The server cannot be reached, or the caller may not read `$redactions`.
pub async fn ids_redacted_after(client: &Client, position: u64) -> Result<HashSet<Uuid>, Error> {
    Ok(repeat_query(client, || read_ids_redacted_after(client, position)).await?)
}

async fn read_ids_redacted_after(
    client: &Client,
    position: u64,
) -> Result<HashSet<Uuid>, annals_client::Error> {
    let mut ids = HashSet::new();
    for_each_event(client, names::REDACTIONS, |recorded| {
        if recorded.position > position
            && let Some(redaction) = redaction_in(recorded)
        {
            ids.extend(redaction.named.iter().map(|event| event.id));
            ids.extend(redaction.copies.iter().map(|copy| copy.id));
        }
    })
    .await?;
    Ok(ids)
}

/// Calls `visit` for each event of a stream, which need not exist.
async fn for_each_event(
    client: &Client,
    stream: &str,
    mut visit: impl FnMut(&Recorded),
) -> Result<(), annals_client::Error> {
    let options = ReadOptions {
        source: Source::Stream {
            name: stream.to_owned(),
            from: Cursor::Start,
            resolve_links: false,
        },
        direction: Direction::Forwards,
        count: u64::MAX,
    };
    let read = async {
        let mut reading = client.read(options).await?;
        while let Some(item) = reading.next().await? {
            if let Item::Event(resolved) = item
                && let Some(event) = &resolved.event
            {
                visit(event);
            }
        }
        Ok(())
    };
    match read.await {
        Ok(()) | Err(annals_client::Error::StreamNotFound(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

fn redaction_in(event: &Recorded) -> Option<Redacted> {
    Redacted::in_event(
        &event.stream,
        Position::new(event.position),
        EventId::new(event.id)?,
        &event.event_type,
        &event.data,
    )
}

async fn latest_event(
    client: &Client,
    stream: &str,
) -> Result<Option<Recorded>, annals_client::Error> {
    let options = ReadOptions {
        source: Source::Stream {
            name: stream.to_owned(),
            from: Cursor::End,
            resolve_links: false,
        },
        direction: Direction::Backwards,
        count: 1,
    };
    let read = async {
        let mut reading = client.read(options).await?;
        while let Some(item) = reading.next().await? {
            if let Item::Event(resolved) = item {
                return Ok(resolved.event);
            }
        }
        Ok(None)
    };
    match read.await {
        Err(annals_client::Error::StreamNotFound(_)) => Ok(None),
        result => result,
    }
}

/// When an event was recorded, in ticks.
pub fn created(event: &Recorded) -> Timestamp {
    Timestamp::from(event.created)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_selection_includes_stream_metadata_and_excludes_system_streams() {
        let all = EventSelection::default();
        for (stream, wanted) in [
            ("a", true),
            ("$$a", true),
            ("$a", false),
            ("$$$a", false),
            ("$ce-a", false),
            ("$settings", false),
        ] {
            assert_eq!(all.includes(stream), wanted, "{stream}");
            assert!(
                EventSelection {
                    system: true,
                    ..EventSelection::default()
                }
                .includes(stream),
                "{stream}"
            );
        }
        assert!(
            !EventSelection {
                system: true,
                ..EventSelection::default()
            }
            .includes("$clusterVersion")
        );
        let some = EventSelection {
            prefixes: vec!["order-".into(), "x".into()],
            ..EventSelection::default()
        };
        for (stream, wanted) in [
            ("order-1", true),
            ("$$order-1", true),
            ("xy", true),
            ("orders", false),
        ] {
            assert_eq!(some.includes(stream), wanted, "{stream}");
        }
        let one = EventSelection {
            streams: vec!["a".into()],
            ..EventSelection::default()
        };
        assert!(one.includes("a") && one.includes("$$a") && !one.includes("ab"));
        assert!(
            one.includes("$snapshot-s@a")
                && one.includes("$$$snapshot-s@a")
                && !one.includes("$snapshot-s@ab")
        );
    }
}
