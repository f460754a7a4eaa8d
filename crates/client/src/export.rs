//! Checks that an export of a read has the events that were visible at its position. Annals only.
//!
//! A read applies the truncations, deletions and permissions of the present, even as of a position. So an export
//! compares each batch of entries with a [scan](crate::scan) in the snapshot of its start. Every call has the
//! caller's permissions, so a failure reveals nothing that the caller could not ask for.
//!
//! A scan does not find hidden events, which the log and the indexes list until they are scavenged. So their exports
//! also fail if the numbers of their entries have a gap, and a scavenge has made progress since the start.

use std::collections::{BTreeMap, BTreeSet, HashSet};

use annals_system_streams::names;
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::scan::{self, Field, Revisions, ScanQuery, ScanSnapshot};
use crate::{Client, Direction, Error, Place, Query, Resolved};

const LINK: &str = "$>";

/// No revision and stream name are longer together.
const LINK_BYTES_MAX: usize = 1024;

/// The revision and the stream that a link names.
type Target = (u64, String);

/// The id of the latest scavenge, and the number of events that it has removed.
type Scavenged = (String, u64);

/// An event, a link or an entry of an index that a read has returned, without its content.
pub struct Entry {
    revision: u64,
    position: u64,
    /// True if the read has returned an application's event from that position.
    is_event: bool,
    /// As an entry of an index: true if it shows that it stands for a link.
    is_for_link: bool,
    /// The target, if it does not resolve.
    unresolved: Option<Target>,
}

impl Entry {
    /// Describes an item of a read.
    pub fn new(resolved: &Resolved) -> Self {
        let original = resolved.original();
        let position = original.map_or(0, |record| record.position);
        let is_event = resolved.event.as_ref().is_some_and(|event| {
            event.position == position && !event.stream.starts_with('$') && !event.is_erased()
        });
        let unresolved = match (&resolved.event, &resolved.link) {
            (None, Some(link)) if !link.reports_deletion() => link_target(&link.data),
            _ => None,
        };
        Entry {
            revision: original.map_or(0, |record| record.revision),
            position,
            is_event,
            is_for_link: original
                .is_some_and(|record| record.created_by.is_some() || !record.metadata.is_empty()),
            unresolved,
        }
    }

    /// Returns the bytes that it holds in addition to its own size.
    pub fn heap_bytes(&self) -> usize {
        self.unresolved.as_ref().map_or(0, |(_, name)| name.len())
    }
}

/// The check of one export.
#[derive(Clone)]
pub struct ExportCheck {
    /// The read, narrowed to the positions that no batch has covered yet.
    rest: Query,
    source: Source,
    /// The scans that together find the visible events of the source.
    scans: Vec<ScanQuery>,
    snapshot: ScanSnapshot,
    scavenged: Scavenged,
    /// The number of the last entry so far: a position in the log, otherwise a revision.
    previous: Option<u64>,
    /// The number with which the read would have ended just before it started.
    end: Option<u64>,
    is_continued: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Stream,
    Index,
    /// The events that match a query.
    Matches,
    /// The log, or a stream with its hidden events or with an aggregate snapshot. No scan returns the same.
    Log,
}

impl ExportCheck {
    /// Prepares the check. Call it before the read starts.
    ///
    /// # Errors
    /// The node cannot be reached, or would reject the read.
    pub async fn begin(client: &Client, query: &Query) -> Result<Self, Error> {
        let (source, scans) = scans_of(query);
        let scavenged = scavenged(client).await?;
        let end = last_number(client, query).await?;
        let without_rows = ScanQuery {
            limit: Some(0),
            ..ScanQuery::default()
        };
        let snapshot = client.events().scan(&without_rows).await?.snapshot();
        Ok(ExportCheck {
            rest: query.clone(),
            source,
            scans,
            snapshot: snapshot.unwrap_or_default(),
            scavenged,
            previous: None,
            end,
            is_continued: false,
        })
    }

    /// Records that the next entries come from another call, as of the position of the first.
    pub fn continue_read(&mut self) {
        self.is_continued = true;
    }

    /// Checks the next entries of a read that reflects the position `as_of`. Pass all of them, also those that the
    /// export filters out. `is_last` is true if the source has no more.
    ///
    /// # Errors
    /// One for which [`Error::is_overtaken`] is true if the export may be wrong, or a call failed.
    pub async fn check(
        &mut self,
        client: &Client,
        as_of: u64,
        entries: &[Entry],
        is_last: bool,
    ) -> Result<(), Error> {
        // The read has chosen the position, so that it is consistent however fast a stream is truncated.
        self.rest.as_of = Some(Place::Position(as_of));
        self.snapshot.position = self.snapshot.position.max(as_of);

        let has_gap = self.advance_numbers(entries, is_last);
        let has_scavenged = scavenged(client).await? != self.scavenged;
        let needs_scan = match self.source {
            Source::Index | Source::Log if has_gap && has_scavenged => return Err(overtaken()),
            Source::Index | Source::Matches => true,
            Source::Log => false,
            // One call keeps the view of a stream with which it has started.
            Source::Stream => {
                has_scavenged || (self.is_continued && (has_gap || entries.is_empty()))
            }
        };

        let mut targets = Vec::new();
        let mut links = HashSet::new();
        if let Some(range) = self.advance_range(entries, is_last)
            && needs_scan
        {
            let rows = self.rows(client, range).await?;
            if !rows.agree_with(entries, self.source) {
                return Err(overtaken());
            }
            targets = self.omitted_targets(client, range, &rows, entries).await?;
            links = rows.links;
        }
        for entry in entries {
            let Some(target) = &entry.unresolved else {
                continue;
            };
            // Most entries of an index are their own targets, so the rows have covered them.
            let is_link = entry.is_for_link || links.contains(&entry.position);
            if self.source != Source::Index || is_link || target.1.starts_with('$') {
                targets.push(target.clone());
            }
        }
        self.check_targets(client, targets, has_scavenged).await
    }

    /// Returns true if a number is missing before or among these entries, or after the last of the read.
    fn advance_numbers(&mut self, entries: &[Entry], is_last: bool) -> bool {
        // The revisions of a tag are positions, so a missing one would not show.
        let mut has_gap = is_of_tag(&self.rest);
        for entry in entries {
            let number = number_of(&self.rest, entry);
            has_gap |= self.previous.is_some_and(|last| last.abs_diff(number) != 1);
            self.previous = Some(number);
        }
        let misses_end = match self.rest.direction {
            Direction::Forwards => self.previous < self.end,
            Direction::Backwards => self.end.is_some() && self.previous != self.end,
        };
        has_gap || (is_last && misses_end)
    }

    /// Returns the part of the log that these entries cover, if any, and removes it from the rest.
    fn advance_range(&mut self, entries: &[Entry], is_last: bool) -> Option<Range> {
        let rest = &mut self.rest;

        // A scan cannot start at a revision.
        if matches!(rest.after, Some(Place::Revision(_))) {
            rest.after = Some(before(entries.first()?));
        }
        if matches!(rest.until, Some(Place::Revision(_))) {
            rest.until = Some(Place::Position(entries.first()?.position));
        }

        let mut range = Range {
            after: rest.after,
            until: rest.until,
        };
        if is_last {
            return Some(range);
        }
        let last = entries.last()?;
        if rest.direction == Direction::Forwards {
            range.until = Some(Place::Position(last.position));
            rest.after = range.until;
        } else {
            range.after = Some(before(last));
            rest.until = range.after;
        }
        Some(range)
    }

    /// Returns the events of the source that were visible in the snapshot.
    async fn rows(&self, client: &Client, range: Range) -> Result<Rows, Error> {
        let mut rows = Rows::default();
        for conditions in &self.scans {
            let query = ScanQuery {
                fields: vec![Field::Position, Field::Type],
                ..self.in_snapshot(conditions.clone(), range)
            };
            let mut scanning = client.events().scan(&query).await?;
            while let Some(page) = scanning.next().await? {
                rows.add(page);
            }
        }
        Ok(rows)
    }

    /// Returns the targets of the visible links that an index has omitted. It does so if the caller may not read them.
    async fn omitted_targets(
        &self,
        client: &Client,
        range: Range,
        rows: &Rows,
        entries: &[Entry],
    ) -> Result<Vec<Target>, Error> {
        let mut omitted = rows.links.clone();
        for entry in entries {
            omitted.remove(&entry.position);
        }
        let mut targets = Vec::new();
        if omitted.is_empty() {
            return Ok(targets);
        }

        for conditions in &self.scans {
            let query = ScanQuery {
                types: vec![LINK.to_owned()],
                ..self.in_snapshot(conditions.clone(), range)
            };
            let mut scanning = client.events().scan(&query).await?;
            while let Some(page) = scanning.next().await? {
                for link in scan::events(&page)? {
                    if omitted.contains(&link.position) {
                        targets.extend(link_target(&link.data));
                    }
                }
            }
        }
        Ok(targets)
    }

    /// Fails if one of these targets, which the export lacks, may have been visible in the snapshot.
    async fn check_targets(
        &self,
        client: &Client,
        targets: Vec<Target>,
        has_scavenged: bool,
    ) -> Result<(), Error> {
        let mut streams: BTreeMap<String, BTreeSet<u64>> = BTreeMap::new();
        for target in targets {
            let target = match scans_of_index(&target.1) {
                None => Some(target),
                Some(_) if has_scavenged => return Err(overtaken()),
                Some(_) => self.follow_entry(client, target).await?,
            };
            if let Some((revision, stream)) = target {
                streams.entry(stream).or_default().insert(revision);
            }
        }
        for (stream, revisions) in streams {
            if self.was_visible(client, &stream, &revisions).await? {
                return Err(overtaken());
            }
        }
        Ok(())
    }

    /// Returns the target of an entry of an index, unless there is no such entry for the caller.
    async fn follow_entry(&self, client: &Client, entry: Target) -> Result<Option<Target>, Error> {
        let (revision, index) = entry;
        let query = Query {
            stream: Some(index),
            after: revision.checked_sub(1).map(Place::Revision),
            until: Some(Place::Revision(revision)),
            as_of: self.rest.as_of,
            ..Query::default()
        };
        match first_item(client, &query).await {
            Ok(item) => Ok(item.and_then(|item| link_target(&item.event?.data))),
            Err(Error::AccessDenied(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns true if a stream showed one of these revisions in the snapshot.
    async fn was_visible(
        &self,
        client: &Client,
        stream: &str,
        revisions: &BTreeSet<u64>,
    ) -> Result<bool, Error> {
        let mut from = 0;
        while let Some(min) = revisions.range(from..).next().copied() {
            let conditions = ScanQuery {
                revisions: Some(Revisions {
                    min,
                    max: revisions.last().copied(),
                }),
                limit: Some(1),
                fields: vec![Field::Revision],
                ..scan_of_stream(stream)
            };
            let query = self.in_snapshot(conditions, Range::default());
            match first_revision(client, &query).await? {
                None => break,
                Some(visible) if revisions.contains(&visible) => return Ok(true),
                Some(visible) => from = visible,
            }
        }
        Ok(false)
    }

    fn in_snapshot(&self, conditions: ScanQuery, range: Range) -> ScanQuery {
        ScanQuery {
            after: range.after,
            until: range.until,
            as_of: self.rest.as_of,
            snapshot: Some(self.snapshot),
            ..conditions
        }
    }
}

/// A part of the log. By default it is all of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Range {
    after: Option<Place>,
    until: Option<Place>,
}

/// The positions that scans have found.
#[derive(Default)]
struct Rows {
    events: HashSet<u64>,
    links: HashSet<u64>,
}

impl Rows {
    fn add(&mut self, page: scan::ScanPage) {
        let types = page.types.unwrap_or_default();
        let mut start = 0;
        for (position, length) in page.positions.into_iter().zip(types.lengths) {
            let end = start + length as usize;
            if types.bytes.get(start..end) == Some(LINK.as_bytes()) {
                self.links.insert(position);
            } else {
                self.events.insert(position);
            }
            start = end;
        }
    }

    /// True if a read has returned these events, and none that has become visible since.
    fn agree_with(&self, entries: &[Entry], source: Source) -> bool {
        let mut missing = self.events.clone();
        if source != Source::Index {
            missing.extend(&self.links);
        }
        for entry in entries {
            let is_link = self.links.contains(&entry.position);
            if entry.is_event && !is_link && !self.events.contains(&entry.position) {
                return false;
            }
            if is_link || entry.unresolved.is_none() {
                missing.remove(&entry.position);
            }
        }
        missing.is_empty()
    }
}

/// Returns the source of a read, and the scans that find its visible events.
fn scans_of(query: &Query) -> (Source, Vec<ScanQuery>) {
    if let Some(matching) = &query.matching {
        if matching.items.is_empty() {
            return (Source::Matches, vec![ScanQuery::default()]);
        }
        let scans = matching.items.iter().map(|item| ScanQuery {
            types: item.types.clone(),
            tags: item.tags.clone(),
            ..ScanQuery::default()
        });
        return (Source::Matches, scans.collect());
    }
    let Some(name) = &query.stream else {
        return (Source::Log, Vec::new());
    };
    match scans_of_index(name) {
        Some(scans) => (Source::Index, scans),
        None if query.hidden || query.snapshot.is_some() => (Source::Log, Vec::new()),
        None => (Source::Stream, vec![scan_of_stream(name)]),
    }
}

fn scan_of_stream(name: &str) -> ScanQuery {
    ScanQuery {
        streams: vec![name.to_owned()],
        system: name.starts_with('$'),
        ..ScanQuery::default()
    }
}

/// Returns `None` if the name is not that of an index.
fn scans_of_index(name: &str) -> Option<Vec<ScanQuery>> {
    let mut query = ScanQuery::default();
    if let Some(event_type) = name.strip_prefix(names::EVENT_TYPE) {
        // These indexes have no links, and all events of system streams.
        if event_type == LINK {
            return Some(Vec::new());
        }
        query.types.push(event_type.to_owned());
        let of_system = ScanQuery {
            system: true,
            ..query.clone()
        };
        return Some(vec![query, of_system]);
    }
    if let Some(category) = name.strip_prefix(names::CATEGORY) {
        query.categories.push(category.to_owned());
    } else if let Some(correlation) = name.strip_prefix(names::CORRELATION) {
        query.correlations.push(correlation.to_owned());
    } else if let Some(tag) = name.strip_prefix(names::TAG) {
        query.tags.push(tag.to_owned());
    } else if name == names::STREAMS {
        query.revisions = Some(Revisions {
            min: 0,
            max: Some(0),
        });
    } else {
        return None;
    }
    Some(vec![query])
}

fn is_of_tag(query: &Query) -> bool {
    let name = query.stream.as_deref().unwrap_or_default();
    name.starts_with(names::TAG)
}

fn number_of(query: &Query, entry: &Entry) -> u64 {
    if query.stream.is_some() {
        entry.revision
    } else {
        entry.position
    }
}

fn before(entry: &Entry) -> Place {
    Place::Position(entry.position.saturating_sub(1))
}

fn link_target(data: &[u8]) -> Option<Target> {
    if data.len() > LINK_BYTES_MAX {
        return None;
    }
    let (revision, stream) = std::str::from_utf8(data).ok()?.split_once('@')?;
    Some((revision.parse().ok()?, stream.to_owned()))
}

/// Returns the number with which a read would end now, if its numbers are consecutive.
async fn last_number(client: &Client, query: &Query) -> Result<Option<u64>, Error> {
    if query.matching.is_some() || is_of_tag(query) {
        return Ok(None);
    }
    let reversed = Query {
        direction: match query.direction {
            Direction::Forwards => Direction::Backwards,
            Direction::Backwards => Direction::Forwards,
        },
        limit: Some(1),
        filter: None,
        snapshot: None,
        resolve_links: false,
        ..query.clone()
    };
    let last = first_item(client, &reversed).await?;
    Ok(last.map(|last| number_of(query, &Entry::new(&last))))
}

async fn first_item(client: &Client, query: &Query) -> Result<Option<Resolved>, Error> {
    client.events().read(query).await?.next_event().await
}

async fn first_revision(client: &Client, query: &ScanQuery) -> Result<Option<u64>, Error> {
    let mut scanning = client.events().scan(query).await?;
    let mut first = None;
    while let Some(page) = scanning.next().await? {
        first = first.or(page.revisions.first().copied());
    }
    Ok(first)
}

async fn scavenged(client: &Client) -> Result<Scavenged, Error> {
    let status = client.cluster().scavenge_status().await?;
    Ok((status.scavenge, status.events))
}

/// Returns the same kind of error as an overtaken scan.
fn overtaken() -> Error {
    let mut status = Status::failed_precondition(
        "the export was overtaken: since it started, events were truncated, deleted or scavenged, have expired, or \
         their visibility has changed. Repeat it from the start",
    );
    let exception = MetadataValue::from_static("scan-overtaken");
    status.metadata_mut().insert("exception", exception);
    status.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entries(numbers: &[u64]) -> Vec<Entry> {
        let entry = |number: &u64| Entry {
            revision: *number,
            position: *number,
            is_event: true,
            is_for_link: false,
            unresolved: None,
        };
        numbers.iter().map(entry).collect()
    }

    fn check(direction: Direction, end: u64) -> ExportCheck {
        ExportCheck {
            rest: Query {
                direction,
                ..Query::default()
            },
            source: Source::Log,
            scans: Vec::new(),
            snapshot: ScanSnapshot::default(),
            scavenged: Scavenged::default(),
            previous: None,
            end: Some(end),
            is_continued: false,
        }
    }

    #[test]
    fn a_gap_is_found_within_between_and_after_batches() {
        let mut started = check(Direction::Backwards, 4);
        assert!(!started.advance_numbers(&entries(&[8, 7]), false));

        let has_gap = |numbers: &[u64]| started.clone().advance_numbers(&entries(numbers), true);
        assert!(!has_gap(&[6, 5, 4]));
        assert!(has_gap(&[6, 4]));
        assert!(has_gap(&[5, 4]));
        assert!(has_gap(&[6, 5]));
        assert!(has_gap(&[]));
    }

    #[test]
    fn the_batches_cover_each_position_once() {
        let range = |after: Option<u64>, until: Option<u64>| Range {
            after: after.map(Place::Position),
            until: until.map(Place::Position),
        };
        let mut forwards = check(Direction::Forwards, 9);
        let first = forwards.advance_range(&entries(&[2, 4]), false);
        assert_eq!(first, Some(range(None, Some(4))));
        let last = forwards.advance_range(&[], true);
        assert_eq!(last, Some(range(Some(4), None)));

        let mut backwards = check(Direction::Backwards, 1);
        backwards.rest.until = Some(Place::Revision(20));
        let first = backwards.advance_range(&entries(&[9, 7]), false);
        assert_eq!(first, Some(range(Some(6), Some(9))));
        let last = backwards.advance_range(&[], true);
        assert_eq!(last, Some(range(None, Some(6))));
    }

    #[test]
    fn a_batch_has_neither_fewer_nor_more_events_than_the_snapshot() {
        let rows = Rows {
            events: HashSet::from([2, 3]),
            links: HashSet::new(),
        };
        assert!(rows.agree_with(&entries(&[2, 3]), Source::Index));
        assert!(!rows.agree_with(&entries(&[3]), Source::Index));
        assert!(!rows.agree_with(&entries(&[1, 2, 3]), Source::Index));
    }

    #[test]
    fn a_query_without_items_is_compared_with_all_events() {
        let query = Query {
            matching: Some(Default::default()),
            ..Query::default()
        };
        assert_eq!(scans_of(&query).1.len(), 1);
    }

    #[test]
    fn its_error_is_that_of_an_overtaken_scan() {
        assert!(overtaken().is_overtaken());
    }
}
