//! Reads the events of one partition from its own stream, without the rest of the source.
//!
//! A script also receives the metadata events and the tombstone of that stream, so they are merged in.
//! Erased events are left out. Any other event that the script no longer receives counts as missing.

use std::sync::Arc;

use annals_core::{EventType, Position, Principal, Revision, StreamName};
use annals_log::Failure;
use annals_projector::messages::Event;
use annals_store::{Record, Store};

use super::inputs::{Inputs, target_of};
use crate::source::SourceFilter;

/// The limits of a page. The bytes include those of the events that its links lead to.
const PAGE_RECORDS: usize = 1_000;
const PAGE_BYTES: usize = 4 * 1024 * 1024;

/// A cursor in the events of one partition.
#[derive(Clone)]
pub(super) struct PartitionReader {
    /// The stream, its metadata stream and its tombstone, each with the next revision to read.
    lists: [(StreamName, Option<Revision>); 3],
    /// The first event so far that is missing for the script.
    pub(super) first_missing: Option<Position>,
}

/// The events of one read.
pub(super) struct PartitionPage {
    pub(super) events: Vec<Event>,
    pub(super) at_end: bool,
}

impl PartitionReader {
    pub(super) fn new(stream: &StreamName) -> PartitionReader {
        PartitionReader {
            lists: [
                (stream.clone(), Some(Revision::FIRST)),
                (stream.metastream(), Some(Revision::FIRST)),
                (stream.clone(), Some(Revision::TOMBSTONE)),
            ],
            first_missing: None,
        }
    }

    pub(super) fn record_missing(&mut self, position: Position) {
        let first = self.first_missing.unwrap_or(position);
        self.first_missing = Some(first.min(position));
    }

    /// Reads the next page with the owner's permissions, up to `until` inclusive. Blocking.
    pub(super) fn read(
        &mut self,
        store: &Store,
        filter: &SourceFilter,
        owner: Arc<Principal>,
        inputs: &Inputs,
        until: Position,
    ) -> Result<PartitionPage, Failure> {
        let mut records = Vec::new();
        let mut bytes = 0;
        let mut at_end = false;
        for _ in 0..PAGE_RECORDS {
            if bytes >= PAGE_BYTES {
                break;
            }
            let Some(record) = self.next_record(store, until)? else {
                at_end = true;
                break;
            };

            let is_link = record.event_type() == EventType::LINK && filter.resolves_links();
            if inputs.is_erased(store, record.position())? {
                continue;
            }
            let target = if is_link {
                target_of(store, &record)?
            } else {
                None
            };
            if let Some(target) = target
                && inputs.is_erased(store, target)?
            {
                continue;
            }
            if record.is_reclaimed() {
                if filter.would_select(&record) && !annals_reading::is_erased(store, &record)? {
                    self.record_missing(record.position());
                }
                continue;
            }
            bytes += record.encoded().len();
            if let Some(target) = target {
                bytes += store.local_record(target)?.map_or(0, |event| event.size());
            }
            records.push(record);
        }

        let (events, first_missing) = filter.convert(store, owner, &records)?;
        if let Some(position) = first_missing {
            self.record_missing(position);
        }
        Ok(PartitionPage { events, at_end })
    }

    /// Returns the next record of the lists in the order of the log, even if it is hidden or a stub.
    fn next_record(&mut self, store: &Store, until: Position) -> Result<Option<Record>, Failure> {
        let mut earliest: Option<(Position, usize)> = None;
        for (index, (stream, next)) in self.lists.iter().enumerate() {
            if let Some(revision) = next
                && let Some(position) = store.position_at(stream, *revision)?
                && position <= until
                && earliest.is_none_or(|(other, _)| position < other)
            {
                earliest = Some((position, index));
            }
        }
        let Some((position, index)) = earliest else {
            return Ok(None);
        };

        let (_, next) = &mut self.lists[index];
        *next = match *next {
            Some(Revision::TOMBSTONE) | None => None,
            Some(revision) => Some(revision.next()),
        };
        let record = store.stored_record(position)?;
        Ok(Some(record.ok_or(Failure::NotReady)?))
    }
}
