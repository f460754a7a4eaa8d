//! Samples the events of one type.
//!
//! The newest events show the present. The older ones come in slices from evenly spaced positions, so that the
//! versions in between appear too. All scans share one snapshot, and no event is taken twice.

use std::collections::BTreeSet;

use annals_client::scan::{self, EVENT_FIELDS, Field, ScanQuery, ScanSnapshot};
use annals_client::{Direction, Error, Place};
use tokio::time::Instant;

use crate::{Catalog, Count, Detail, EventType, Inference, Seen};

const NEWEST_EVENTS: u64 = 1_000;
const SLICES: u64 = 10;
const SLICE_EVENTS: u64 = 100;

/// The maximum number of events from which the catalog describes a type.
pub const SAMPLE_EVENTS_MAX: u64 = NEWEST_EVENTS + SLICES * SLICE_EVENTS;

/// The data of a larger event is not parsed, because the console runs in the node's process.
const PARSED_BYTES_MAX: usize = 1024 * 1024;

/// The sample ends once it has received this many bytes of such events, which cost much and show nothing.
const SKIPPED_BYTES_MAX: usize = 8 * PARSED_BYTES_MAX;

const SUMMARY_FIELDS: [Field; 4] = [
    Field::Position,
    Field::Stream,
    Field::Created,
    Field::CreatedBy,
];

struct Sampler<'a> {
    catalog: &'a Catalog,
    detail: Detail,
    described: EventType,
    streams: BTreeSet<String>,
    snapshot: Option<ScanSnapshot>,
    /// The length of the type's index, if the caller may know it.
    indexed: Option<u64>,
    /// The size of the events that were too large to parse.
    skipped_bytes: usize,
}

/// The result of one scan.
struct Slice {
    /// Its first event, in its direction.
    first: Option<Seen>,
    /// The position up to which it has got.
    through: u64,
    /// True if its range has no further event.
    is_exhaustive: bool,
}

pub(crate) async fn describe(
    catalog: &Catalog,
    name: &str,
    detail: Detail,
) -> Result<Option<EventType>, Error> {
    let mut sampler = Sampler {
        catalog,
        detail,
        described: EventType {
            name: name.to_owned(),
            count: Count::Exactly(0),
            sampled: 0,
            first: None,
            last: None,
            categories: BTreeSet::new(),
            producers: BTreeSet::new(),
            consumers: Vec::new(),
            data: Inference::default(),
        },
        streams: BTreeSet::new(),
        snapshot: None,
        indexed: None,
        skipped_bytes: 0,
    };

    let newest = sampler
        .scan(Direction::Backwards, 0, None, NEWEST_EVENTS)
        .await?;
    sampler.described.last = newest.first;
    let is_complete = newest.is_exhaustive || sampler.add_older(newest.through).await?;

    let mut described = sampler.described;
    if is_complete && described.sampled == 0 {
        return Ok(None);
    }
    described.count = match sampler.indexed {
        _ if is_complete => Count::Exactly(described.sampled),
        Some(entries) => Count::AtMost(entries),
        None => Count::AtLeast(described.sampled),
    };
    for consumer in &catalog.consumers {
        if consumer.selects(name, &described.categories, &sampler.streams) {
            described.consumers.push(consumer.clone());
        }
    }
    Ok(Some(described))
}

impl Sampler<'_> {
    /// Adds events up to a position. Returns true if that were all of them.
    async fn add_older(&mut self, until: u64) -> Result<bool, Error> {
        let (slices, slice_events) = match self.detail {
            Detail::Summary => (1, 1),
            Detail::Fields => (SLICES, SLICE_EVENTS),
        };
        let oldest = self
            .scan(Direction::Forwards, 0, Some(until), slice_events)
            .await?;
        if oldest.is_exhaustive {
            return Ok(true);
        }
        let Some(first) = oldest.first else {
            self.described.first = None;
            return Ok(false);
        };

        let spacing = (until - first.position) / slices;
        let mut through = oldest.through;
        for number in 1..slices {
            if self.detail == Detail::Summary {
                break;
            }
            let after = through.max(first.position + number * spacing);
            through = self
                .scan(Direction::Forwards, after, Some(until), slice_events)
                .await?
                .through;
        }
        Ok(false)
    }

    /// Adds at most `limit` events of a range to the sample.
    async fn scan(
        &mut self,
        direction: Direction,
        after: u64,
        until: Option<u64>,
        limit: u64,
    ) -> Result<Slice, Error> {
        let query = ScanQuery {
            types: vec![self.described.name.clone()],
            after: Some(Place::Position(after)),
            until: until.map(Place::Position),
            direction,
            limit: Some(limit),
            fields: match self.detail {
                Detail::Summary => SUMMARY_FIELDS.to_vec(),
                Detail::Fields => EVENT_FIELDS.to_vec(),
            },
            snapshot: self.snapshot,
            ..ScanQuery::default()
        };
        let mut scanning = self.catalog.client.events().scan(&query).await?;
        if self.snapshot.is_none() {
            self.snapshot = scanning.snapshot();
            self.indexed = scanning.plan().map(|plan| plan.entries);
        }

        // The node sends a page about every second, even one without rows.
        let deadline = Instant::now() + Catalog::SCAN_TIME_MAX;
        let mut first = None;
        let mut rows = 0;
        let mut is_done = false;
        while !is_done && Instant::now() < deadline {
            let Some(page) = scanning.next().await? else {
                is_done = true;
                break;
            };
            for event in scan::partial_events(&page, &query.fields)? {
                let seen = Seen {
                    position: event.position,
                    created: event.created,
                };
                first.get_or_insert(seen);
                rows += 1;
                self.add(event, seen);
            }
            is_done = page.done;

            // From here on, only the time of the first event is still wanted.
            if self.detail == Detail::Fields && self.skipped_bytes >= SKIPPED_BYTES_MAX {
                self.detail = Detail::Summary;
                break;
            }
        }
        Ok(Slice {
            first,
            through: scanning.through(),
            is_exhaustive: is_done && rows < limit,
        })
    }

    fn add(&mut self, event: annals_client::Recorded, seen: Seen) {
        let described = &mut self.described;
        described.sampled += 1;
        described.first = Some(described.first.map_or(seen, |first| first.min(seen)));
        if self.detail == Detail::Fields {
            if event.data.len() <= PARSED_BYTES_MAX {
                described.data.add(&event);
            } else {
                described.data.skip();
                self.skipped_bytes += event.data.len();
            }
        }

        let category = self.catalog.category_rule.category_of(&event.stream);
        described
            .categories
            .insert(category.unwrap_or_default().to_owned());
        described.producers.extend(event.created_by);
        self.streams.insert(event.stream);
    }
}
