//! Checks that an export of a stream, an index or the log has every event that was visible at its position.
//!
//! Each chunk is a read as of that position, but a read applies the truncations, deletions and permissions of the present.
//! So each kind of source has its own way to notice what it has lost. Exports of scans need none of this.
//!
//! | source | a loss shows as |
//! |---|---|
//! | a stream, forwards | a later chunk that lacks its start |
//! | a stream, backwards | an end before the event that was the oldest at the start |
//! | an index | an event that a scan finds in the snapshot of the start, and the chunk lacks |
//! | a link | a target that it does not resolve to, and that such a scan finds |
//! | the log | a gap in the positions, after a scavenge has made progress |

use std::collections::{BTreeMap, BTreeSet, HashSet};

use annals_client::scan::{Field, Revisions, ScanQuery, ScanSnapshot};
use annals_client::system_streams::names;
use annals_client::{Client, Place};

use crate::problem::{HttpProblem, Result};
use crate::selection::{EventPage, EventSelection, ExaminedEntry, is_tag_index};

const LINK: &[u8] = b"$>";

/// The check of one export.
#[derive(Clone)]
pub(super) struct Completeness {
    /// It was taken before the first chunk was read.
    snapshot: ScanSnapshot,
    /// The positions that no chunk has covered yet. They matter only for an index and the log.
    remaining: Positions,
    source: Source,
    is_first_chunk: bool,
}

/// The positions above `after`, up to and including `until`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Positions {
    after: u64,
    until: u64,
}

#[derive(Clone)]
enum Source {
    /// With the lowest number that a backward export must reach.
    Stream { oldest: u64 },
    /// With the conditions that select the events of the index.
    Index(Box<ScanQuery>),
    /// With the progress of scavenges at the start.
    Log(Scavenged),
}

/// The id of the latest scavenge, and the number of events that it has removed.
type Scavenged = (String, u64);

impl Completeness {
    /// Prepares the check, before the first chunk is read. It fixes the position of an index and of the log. That of a
    /// stream is left to its first read, which is consistent however fast the stream is truncated.
    pub(super) async fn begin(client: &Client, selection: &mut EventSelection) -> Result<Self> {
        let source = Source::of(client, selection).await?;
        let without_rows = ScanQuery {
            after: selection.since,
            until: selection.until,
            as_of: selection.at,
            limit: Some(0),
            ..ScanQuery::default()
        };
        let range = client.events().scan(&without_rows).await?;
        if !matches!(source, Source::Stream { .. }) {
            selection.at = Some(Place::Position(range.as_of()));
        }
        Ok(Completeness {
            snapshot: range.snapshot().unwrap_or_default(),
            remaining: Positions {
                after: range.after(),
                until: range.until(),
            },
            source,
            is_first_chunk: true,
        })
    }

    /// Checks the page that `selection` has returned, and returns the check for the next one.
    ///
    /// # Errors
    /// Status 409 if the page may lack events.
    pub(super) async fn check(
        mut self,
        client: &Client,
        selection: &EventSelection,
        page: &EventPage,
    ) -> Result<Self> {
        let covered = self.advance(selection, page);
        let mut links: Vec<&ExaminedEntry> = page.examined.iter().collect();
        let is_complete = match &self.source {
            Source::Stream { oldest } => {
                self.is_first_chunk || continues_stream(selection, page, *oldest)
            }
            Source::Index(conditions) => {
                let rows = self.rows(client, conditions, covered, page.as_of).await?;
                links.retain(|entry| rows.links.contains(&entry.position));
                rows.are_on(page)
            }
            Source::Log(before) => !covered.has_gap_on(page) || scavenged(client).await? == *before,
        };
        if !is_complete {
            return Err(HttpProblem::overtaken());
        }

        for (stream, revisions) in unresolved_targets(&links) {
            if self
                .was_visible(client, stream, &revisions, page.as_of)
                .await?
            {
                return Err(HttpProblem::overtaken());
            }
        }
        self.is_first_chunk = false;
        Ok(self)
    }

    /// Removes the positions that a page covers from the remaining ones, and returns them.
    fn advance(&mut self, selection: &EventSelection, page: &EventPage) -> Positions {
        let backwards = selection.backwards;
        if self.is_first_chunk
            && let Some(from) = selection.from
        {
            // Only in the log and in a tag is `from` a position.
            let first = if selection.stream.as_deref().is_none_or(is_tag_index) {
                Some(from)
            } else {
                page.examined.first().map(|entry| entry.position)
            };
            self.remaining.start_at(first, backwards);
        }
        if page.next.is_none() {
            return self.remaining;
        }
        match page.examined.last() {
            Some(last) => self.remaining.take_through(last.position, backwards),
            None => Positions::default(),
        }
    }

    /// Returns the events of an index at these positions that were visible in the snapshot.
    async fn rows(
        &self,
        client: &Client,
        conditions: &ScanQuery,
        positions: Positions,
        as_of: u64,
    ) -> Result<Rows> {
        let query = ScanQuery {
            after: Some(Place::Position(positions.after)),
            until: Some(Place::Position(positions.until)),
            fields: vec![Field::Position, Field::Type],
            ..self.in_snapshot(conditions.clone(), as_of)
        };
        let mut rows = Rows::default();
        let mut scanning = client.events().scan(&query).await?;
        while let Some(page) = scanning.next().await? {
            let types = page.types.unwrap_or_default();
            let mut start = 0;
            for (position, length) in page.positions.into_iter().zip(types.lengths) {
                let end = start + length as usize;
                if types.bytes.get(start..end) == Some(LINK) {
                    rows.links.insert(position);
                } else {
                    rows.events.push(position);
                }
                start = end;
            }
        }
        Ok(rows)
    }

    /// Returns true if a stream showed one of these revisions in the snapshot.
    async fn was_visible(
        &self,
        client: &Client,
        stream: &str,
        revisions: &BTreeSet<u64>,
        as_of: u64,
    ) -> Result<bool> {
        let mut from = 0;
        while let Some(min) = revisions.range(from..).next().copied() {
            let conditions = ScanQuery {
                streams: vec![stream.to_owned()],
                system: stream.starts_with('$'),
                revisions: Some(Revisions {
                    min,
                    max: revisions.last().copied(),
                }),
                limit: Some(1),
                fields: vec![Field::Revision],
                ..ScanQuery::default()
            };
            match first_revision(client, &self.in_snapshot(conditions, as_of)).await? {
                None => break,
                Some(visible) if revisions.contains(&visible) => return Ok(true),
                Some(visible) => from = visible,
            }
        }
        Ok(false)
    }

    fn in_snapshot(&self, query: ScanQuery, as_of: u64) -> ScanQuery {
        ScanQuery {
            as_of: Some(Place::Position(as_of.min(self.snapshot.position))),
            snapshot: Some(self.snapshot),
            ..query
        }
    }
}

impl Source {
    async fn of(client: &Client, selection: &EventSelection) -> Result<Source> {
        let Some(name) = &selection.stream else {
            return Ok(Source::Log(scavenged(client).await?));
        };
        if let Some(conditions) = conditions_of_index(name) {
            return Ok(Source::Index(Box::new(conditions)));
        }
        if !selection.backwards {
            return Ok(Source::Stream { oldest: 0 });
        }

        // An empty page reports where the next one starts.
        let forwards = EventSelection {
            stream: Some(name.clone()),
            at: selection.at,
            since: selection.since,
            ..EventSelection::default()
        };
        let oldest = forwards.page(client, 0).await?.next.unwrap_or(0);
        Ok(Source::Stream { oldest })
    }
}

impl Positions {
    /// Removes the positions before `first` in the direction of the export, or all of them.
    fn start_at(&mut self, first: Option<u64>, backwards: bool) {
        match first {
            None => self.after = self.until,
            Some(first) if backwards => self.until = self.nearest(first),
            Some(first) => self.after = self.nearest(first.saturating_sub(1)),
        }
    }

    /// Removes and returns the positions up to and including `last`, in the direction of the export.
    fn take_through(&mut self, last: u64, backwards: bool) -> Positions {
        let mut taken = *self;
        if backwards {
            taken.after = self.nearest(last.saturating_sub(1));
            self.until = taken.after;
        } else {
            taken.until = self.nearest(last);
            self.after = taken.until;
        }
        taken
    }

    fn nearest(self, position: u64) -> u64 {
        position.max(self.after).min(self.until)
    }

    /// True if a page of the log lacks one of these positions.
    fn has_gap_on(self, page: &EventPage) -> bool {
        let positions = page.examined.iter().map(|entry| entry.position);
        let within = positions.filter(|position| self.after < *position && *position <= self.until);
        (within.count() as u64) < self.until - self.after
    }
}

/// The positions of the events that a scan has found.
#[derive(Default)]
struct Rows {
    events: Vec<u64>,
    /// An index has the targets of these in their place.
    links: HashSet<u64>,
}

impl Rows {
    /// True if a page of an index has resolved an entry for each event that is not a link.
    fn are_on(&self, page: &EventPage) -> bool {
        let resolved = page
            .examined
            .iter()
            .filter(|entry| entry.unresolved.is_none());
        let positions: HashSet<u64> = resolved.map(|entry| entry.position).collect();
        self.events
            .iter()
            .all(|position| positions.contains(position))
    }
}

/// True if a page after the first shows that its stream has lost none of the remaining events. A stream loses its oldest
/// events first. A gap after the start of a page is from an import.
fn continues_stream(selection: &EventSelection, page: &EventPage, oldest: u64) -> bool {
    if !selection.backwards {
        return !page.lacks_start;
    }
    let previous = selection.from.map(|from| from + 1);
    let lowest = page.examined.last().map(|entry| entry.number).or(previous);
    page.next.is_some() || lowest <= Some(oldest)
}

/// Returns the revisions that these links name and do not resolve to, by stream.
fn unresolved_targets<'a>(links: &[&'a ExaminedEntry]) -> BTreeMap<&'a str, BTreeSet<u64>> {
    let mut targets: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for link in links {
        if let Some((revision, stream)) = &link.unresolved {
            targets.entry(stream).or_default().insert(*revision);
        }
    }
    targets
}

/// Returns the conditions with which a scan finds the events of an index in application streams.
fn conditions_of_index(name: &str) -> Option<ScanQuery> {
    let mut query = ScanQuery::default();
    if let Some(category) = name.strip_prefix(names::CATEGORY) {
        query.categories.push(category.to_owned());
    } else if let Some(event_type) = name.strip_prefix(names::EVENT_TYPE) {
        query.types.push(event_type.to_owned());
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
    Some(query)
}

async fn first_revision(client: &Client, query: &ScanQuery) -> Result<Option<u64>> {
    let mut scanning = client.events().scan(query).await?;
    let mut first = None;
    while let Some(page) = scanning.next().await? {
        first = first.or(page.revisions.first().copied());
    }
    Ok(first)
}

async fn scavenged(client: &Client) -> Result<Scavenged> {
    let status = client.cluster().scavenge_status().await?;
    Ok((status.scavenge, status.events))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(numbers: &[u64], next: Option<u64>) -> EventPage {
        let entry = |number: &u64| ExaminedEntry {
            number: *number,
            position: *number,
            unresolved: None,
        };
        EventPage {
            examined: numbers.iter().map(entry).collect(),
            next,
            ..EventPage::default()
        }
    }

    #[test]
    fn a_backward_export_must_reach_the_event_that_was_the_oldest() {
        let selection = EventSelection {
            from: Some(6),
            ..EventSelection::latest(Some("a"))
        };
        assert!(continues_stream(&selection, &page(&[6], Some(5)), 4));
        assert!(continues_stream(&selection, &page(&[6, 5, 4], None), 4));
        assert!(!continues_stream(&selection, &page(&[6, 5], None), 4));
        assert!(!continues_stream(&selection, &page(&[], None), 6));
        assert!(continues_stream(&selection, &page(&[], None), 7));
    }

    #[test]
    fn the_chunks_cover_each_position_once() {
        let positions = |after, until| Positions { after, until };
        let mut remaining = positions(2, 9);
        assert_eq!(remaining.take_through(4, false), positions(2, 4));
        assert_eq!(remaining.take_through(8, true), positions(7, 9));
        assert_eq!(remaining, positions(4, 7));

        assert!(!remaining.has_gap_on(&page(&[4, 5, 6, 7], None)));
        assert!(remaining.has_gap_on(&page(&[4, 5, 7], None)));
    }
}
