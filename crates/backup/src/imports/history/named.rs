//! Reads the events of named streams without scanning the log. Only Annals servers support this.
//!
//! Each stream, with its metadata and its snapshots, is read in pages, which are merged by position. Only one
//! read is open at a time, because the unread events of one read can block the others on its connection.
//!
//! # Invariants
//! - The events and their order are those of a read of the log with placeholders that ends at the same position.
//! - The buffer has the next event of every stream that has one, so its first event is the next of all.

use std::collections::{BTreeMap, BTreeSet};

use annals_client::{
    Client, Cursor, Direction, Error, Place, Query, ReadOptions, Recorded, Source,
};
use annals_core::system_streams::names;
use annals_core::{snapshot, timer};

use super::{TOMBSTONE, TOMBSTONE_TYPE, original, snapshot_parts, stub_at};

/// A page ends after this many events, or with the event that reaches [`PAGE_BYTES`].
const PAGE_EVENTS: u64 = 1_000;
/// The buffer holds one page for each stream.
const PAGE_BYTES: usize = 1024 * 1024;
/// If the pages of all streams exceed this together, the log is scanned instead, which needs no buffer.
const BUFFER_BYTES_MAX: usize = 128 * 1024 * 1024;

/// Applications use few names for their snapshots. With more than these, trying each name for each stream may
/// cost more than a scan of the log.
const SNAPSHOT_NAMES_MAX: usize = 256;

/// A read of several streams, in the order of the log. It must not be used after an error.
pub(super) struct NamedStreams {
    /// Its node has applied the log up to `end`.
    client: Client,
    /// The position that the read reflects, inclusive.
    end: u64,
    /// The events that were read and not returned yet, by position.
    buffer: BTreeMap<u64, Recorded>,
    /// The size of their data and metadata.
    buffer_bytes: usize,
    /// The positions of the buffered events after which their stream has another page.
    page_ends: BTreeSet<u64>,
    /// The streams that end with a stub if their last event was scavenged.
    with_stubs: BTreeSet<String>,
}

impl NamedStreams {
    /// Starts to read the events of application streams after a position, up to `until` or the end of the log.
    /// Returns `None` if only a scan of the log finds all of them, or if they are [too large](Self::is_too_large).
    pub(super) async fn open(
        client: &Client,
        streams: &[String],
        after: u64,
        until: Option<u64>,
        has_stubs: bool,
    ) -> Result<Option<NamedStreams>, Error> {
        let end = match until {
            Some(until) => until,
            None => client.events().end().await?,
        };
        let mut read = NamedStreams {
            client: client.at_least(end),
            end,
            buffer: BTreeMap::new(),
            buffer_bytes: 0,
            page_ends: BTreeSet::new(),
            with_stubs: BTreeSet::new(),
        };
        if has_stubs {
            read.with_stubs.extend(streams.iter().cloned());
        }
        let Some(snapshot_names) = snapshot_names(&read.client).await? else {
            return Ok(None);
        };
        let timers = timer_streams(&read.client, streams).await?;
        let mut streams = with_snapshots(streams, &snapshot_names);
        streams.extend(timers);

        // A read of a stream never returns its tombstone.
        for stream in &streams {
            if !is_tombstoned(&read.client, stream).await? {
                continue;
            }
            let Some(tombstone) = tombstone_of(&read.client, stream).await? else {
                return Ok(None);
            };
            if tombstone.position <= end {
                read.with_stubs.remove(stream);
                if after < tombstone.position {
                    read.push(tombstone);
                }
            }
        }

        // Read the first page of everything that belongs to the streams.
        for stream in &streams {
            read.read_page(&format!("$${stream}"), after).await?;
            read.read_page(stream, after).await?;
            if read.is_too_large() {
                return Ok(None);
            }
        }
        Ok(Some(read))
    }

    /// Returns the position that the read reflects.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// True if the buffer has outgrown its limit. The rest must then be read from the log.
    pub(super) fn is_too_large(&self) -> bool {
        self.buffer_bytes > BUFFER_BYTES_MAX
    }

    /// Returns the next event, or `None` at the end.
    pub(super) async fn next(&mut self) -> Result<Option<Recorded>, Error> {
        let Some((position, event)) = self.buffer.pop_first() else {
            return Ok(None);
        };
        self.buffer_bytes -= content_bytes(&event);
        if self.page_ends.remove(&position) {
            self.read_page(&event.stream, position).await?;
        }
        Ok(Some(event))
    }

    fn push(&mut self, event: Recorded) {
        self.buffer_bytes += content_bytes(&event);
        self.buffer.insert(event.position, event);
    }

    /// Buffers the next events of a stream after a position. The stream need not exist.
    async fn read_page(&mut self, stream: &str, after: u64) -> Result<(), Error> {
        let query = Query {
            stream: Some(stream.to_owned()),
            after: Some(Place::Position(after)),
            until: Some(Place::Position(self.end)),
            limit: Some(PAGE_EVENTS),
            hidden: true,
            ..Query::default()
        };
        let last = match self.buffer_page(&query).await {
            Ok(last) => last.unwrap_or(after),
            Err(Error::StreamNotFound(_)) => after,
            Err(error) => return Err(error),
        };
        if !self.page_ends.contains(&last) && self.with_stubs.contains(stream) {
            self.buffer_stub(stream, last).await?;
        }
        Ok(())
    }

    /// Buffers a stub if a stream had events after a position, of which a read has found none.
    async fn buffer_stub(&mut self, stream: &str, after: u64) -> Result<(), Error> {
        if after >= self.end {
            return Ok(());
        }
        let Some(last) = self.revision_at(stream, self.end).await? else {
            return Ok(());
        };
        if self.revision_at(stream, after).await? == Some(last) {
            return Ok(());
        }

        // Find its position, which is above `low` and at most `high`.
        let mut low = after;
        let mut high = self.end;
        while high - low > 1 {
            let middle = low.midpoint(high);
            if self.revision_at(stream, middle).await? == Some(last) {
                high = middle;
            } else {
                low = middle;
            }
        }
        self.push(stub_at(stream.to_owned(), last, high));
        Ok(())
    }

    async fn revision_at(&self, stream: &str, position: u64) -> Result<Option<u64>, Error> {
        let events = self.client.events();
        let located = events
            .locate(Place::Position(position), Some(stream))
            .await?;
        Ok(located.revision)
    }

    /// Returns the position of the last event of the page.
    async fn buffer_page(&mut self, query: &Query) -> Result<Option<u64>, Error> {
        let mut reading = self.client.events().read(query).await?;
        let mut events = 0;
        let mut bytes = 0;
        let mut last = None;
        while let Some(item) = reading.next().await? {
            let Some(event) = original(item) else {
                continue;
            };
            let position = event.position;
            last = Some(position);
            events += 1;
            bytes += content_bytes(&event);
            self.push(event);
            if events == PAGE_EVENTS || bytes >= PAGE_BYTES {
                self.page_ends.insert(position);
                break;
            }
        }
        Ok(last)
    }
}

fn content_bytes(event: &Recorded) -> usize {
    event.data.len() + event.metadata.len()
}

/// Returns the streams, and the streams that would hold their snapshots of these names.
fn with_snapshots(streams: &[String], snapshot_names: &BTreeSet<String>) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for stream in streams {
        all.insert(stream.clone());
        for name in snapshot_names {
            all.insert(format!("{}{name}@{stream}", snapshot::PREFIX));
        }
    }
    all
}

/// Returns the streams of all timers that these streams ever had.
async fn timer_streams(client: &Client, targets: &[String]) -> Result<Vec<String>, Error> {
    let cluster = client.cluster();
    let mut found = Vec::new();
    for target in targets {
        let prefix = timer::stream_of(target, "");
        let mut after = String::new();
        loop {
            let listed = cluster.list_streams(&prefix, &after, 0, true).await?;
            let Some(last) = listed.last() else {
                break;
            };
            after.clone_from(&last.name);
            for stream in listed {
                if timer::split(&stream.name).is_some_and(|(own, _)| own == target) {
                    found.push(stream.name);
                }
            }
        }
    }
    Ok(found)
}

/// Returns the names of all snapshots, or `None` if there are too many. It takes one request for each name,
/// however many streams have such a snapshot.
async fn snapshot_names(client: &Client) -> Result<Option<BTreeSet<String>>, Error> {
    let cluster = client.cluster();
    let mut found = BTreeSet::new();

    // A stream of snapshots can have metadata before its first snapshot.
    for metadata_prefix in ["", "$$"] {
        let prefix = format!("{metadata_prefix}{}", snapshot::PREFIX);
        let mut after = String::new();
        let mut requests = 0;
        while let Some(listed) = cluster.list_streams(&prefix, &after, 1, true).await?.pop() {
            requests += 1;
            if requests > SNAPSHOT_NAMES_MAX {
                return Ok(None);
            }
            let stream = listed.name.strip_prefix(metadata_prefix);
            let mut last_of_name = String::new();
            if let Some((name, _)) = stream.and_then(snapshot_parts) {
                last_of_name = format!("{prefix}{name}@{}", char::MAX);
                found.insert(name.to_owned());
            }
            after = last_of_name.max(listed.name);
        }
    }
    Ok(Some(found))
}

async fn is_tombstoned(client: &Client, stream: &str) -> Result<bool, Error> {
    let query = Query {
        stream: Some(stream.to_owned()),
        direction: Direction::Backwards,
        limit: Some(1),
        ..Query::default()
    };
    let read = async { client.events().read(&query).await?.collect().await };
    match read.await {
        Ok(_) | Err(Error::StreamNotFound(_)) => Ok(false),
        Err(Error::StreamDeleted(_)) => Ok(true),
        Err(error) => Err(error),
    }
}

/// Finds the tombstone of a stream through the index of its event type.
async fn tombstone_of(client: &Client, stream: &str) -> Result<Option<Recorded>, Error> {
    let query = Query {
        stream: Some(format!("{}{TOMBSTONE_TYPE}", names::EVENT_TYPE)),
        direction: Direction::Backwards,
        ..Query::default()
    };
    let target = format!("{TOMBSTONE}@{stream}");
    let mut links = client.events().read(&query).await?;
    let position = loop {
        let Some(item) = links.next().await? else {
            return Ok(None);
        };
        if let Some(link) = original(item)
            && link.data == target.as_bytes()
        {
            break link.position;
        }
    };
    drop(links);

    // A link to a tombstone does not resolve, but it has the position of its target.
    let options = ReadOptions {
        source: Source::All {
            from: Cursor::At(position),
            filter: None,
            resolve_links: false,
        },
        direction: Direction::Forwards,
        count: 1,
    };
    let found = client.read(options).await?.collect().await?.pop();
    Ok(found.filter(|event| event.stream == stream && event.revision == TOMBSTONE))
}
