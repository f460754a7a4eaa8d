//! The stubs that an import writes for events that its source lacks.
//!
//! Revisions are dense, so a stream keeps its revisions only if something takes the place of each missing
//! event. The cluster stores an event of the type [`SCAVENGED_EVENT_TYPE`] as a stub, and then treats it like
//! any event that a scavenge has reclaimed. Its id follows from its stream and revision, so an import can be
//! repeated.
//!
//! One line of a source can ask for any number of stubs, so they are counted before they are made.

use std::ops::Range;

use annals_core::scavenge::keeps_data;
use annals_core::system_streams::SCAVENGED_EVENT_TYPE;
use annals_core::{Metadata, Revision, StreamName, Timestamp, metadata};
use annals_proto::annals::v1::Disk;
use bytes::Bytes;
use uuid::Uuid;

pub use crate::error::Stubs;
use crate::error::{Error, MIB};
use crate::line::{Incoming, PortableEvent, TOMBSTONE};
use crate::target::Target;

/// The disk space of a stub with its index entries, without its stream name and its data.
const STUB_BYTES: u64 = 100;

/// The disk space that stubs may take if no node reports its disk.
const UNKNOWN_DISK_BYTES: u64 = 1 << 30;

impl Stubs {
    /// Counts the stubs for a gap before an event.
    ///
    /// # Errors
    /// [`Error::TooManyStubs`] if all stubs so far need more than `bytes_max`.
    pub(crate) fn add(
        &mut self,
        missing: &Range<u64>,
        next: &PortableEvent,
        bytes_max: u64,
    ) -> Result<(), Error> {
        let count = missing.end - missing.start;
        let each = STUB_BYTES + (next.stream.len() + data_before(next).len()) as u64;
        self.count = self.count.saturating_add(count);
        self.bytes = self.bytes.saturating_add(count.saturating_mul(each));
        if count > self.largest_gap {
            self.largest_gap = count;
            self.largest_stream.clone_from(&next.stream);
        }

        if self.bytes > bytes_max {
            return Err(Error::TooManyStubs {
                stubs: self.clone(),
                mib_max: bytes_max / MIB,
            });
        }
        Ok(())
    }
}

/// Returns the disk space that the stubs of an import may take in a cluster.
pub(crate) async fn bytes_max(target: &Target) -> Result<u64, Error> {
    let disks = target.disks().await?;
    Ok(share_of(disks.into_iter()))
}

/// Returns half of the space that the fullest disk has above its reserve. The events need space too.
fn share_of(disks: impl Iterator<Item = Disk>) -> u64 {
    let usable = disks.map(|disk| disk.free_bytes.saturating_sub(disk.reserve_bytes));
    usable.min().map_or(UNKNOWN_DISK_BYTES, |bytes| bytes / 2)
}

/// Yields the stubs for a gap one by one, and then the event after the gap.
#[derive(Debug, Default)]
pub(crate) struct Upcoming {
    missing: Range<u64>,
    /// The data of each stub.
    data: Bytes,
    next: Option<Incoming>,
}

impl Upcoming {
    /// Returns the stubs with the revisions `missing`, followed by `next`. If `next` is a stub itself, it only
    /// marks the end of the gap.
    pub(crate) fn new(missing: Range<u64>, next: Incoming) -> Self {
        let data = if missing.is_empty() {
            Bytes::new()
        } else {
            data_before(&next.event)
        };
        Upcoming {
            missing,
            data,
            next: Some(next),
        }
    }

    /// True if nothing is left to yield.
    pub(crate) fn is_used_up(&self) -> bool {
        self.next.is_none()
    }
}

impl Iterator for Upcoming {
    type Item = Incoming;

    fn next(&mut self) -> Option<Incoming> {
        let Some(revision) = self.missing.next() else {
            return self.next.take().filter(|next| !next.event.is_stub());
        };
        let stream = &self.next.as_ref()?.event.stream;
        let event = PortableEvent {
            stream: stream.clone(),
            revision: Some(revision),
            id: id_of(stream, revision),
            event_type: SCAVENGED_EVENT_TYPE.to_owned(),
            json: true,
            // The cluster raises this to the time of the event before it.
            created: Some(Timestamp::default()),
            created_by: None,
            metadata: Bytes::new(),
            data: self.data.clone(),
        };
        Some(Incoming { event, place: 0 })
    }
}

/// Returns the id of the stub for a revision of a stream.
pub(crate) fn id_of(stream: &str, revision: u64) -> Uuid {
    let seed = format!("{SCAVENGED_EVENT_TYPE} {revision}@{stream}");
    let digest = ring::digest::digest(&ring::digest::SHA256, seed.as_bytes());
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest.as_ref()[..16]);
    uuid::Builder::from_custom_bytes(bytes).into_uuid()
}

/// Returns the data of the stubs before an event.
///
/// The cluster obeys even a stub of metadata or settings, until the next event arrives. So those stubs repeat
/// that event, and an interrupted import neither lifts an ACL nor reveals hidden events.
fn data_before(next: &PortableEvent) -> Bytes {
    let is_obeyed = StreamName::new(next.stream.clone()).is_ok_and(|stream| keeps_data(&stream));
    if !is_obeyed {
        return Bytes::from_static(b"{}");
    }

    // Readers of indexes would see each repetition of a deletion. This hides as much, and is none.
    if next.stream.starts_with("$$") && Metadata::parse(&next.data).hides_everything() {
        return metadata::with_truncate_before(&next.data, Revision::saturating(TOMBSTONE - 1));
    }
    next.data.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn incoming(stream: &str, event_type: &str, data: &'static str) -> Incoming {
        let event = PortableEvent {
            revision: Some(3),
            ..crate::line::tests::event(stream, event_type, data)
        };
        Incoming { event, place: 7 }
    }

    #[test]
    fn the_stubs_of_a_gap_precede_its_event_and_are_no_progress_in_the_source() {
        let sent = Vec::from_iter(Upcoming::new(1..3, incoming("a", "T", "1")));
        let found = sent
            .iter()
            .map(|sent| (sent.event.revision, sent.event.is_stub(), sent.place));
        let expected = [(Some(1), true, 0), (Some(2), true, 0), (Some(3), false, 7)];
        assert_eq!(Vec::from_iter(found), expected);
        assert_ne!(sent[0].event.id, sent[1].event.id);

        // The stub in a source is not sent beside the one that is made for its revision.
        let end = incoming("a", SCAVENGED_EVENT_TYPE, "{}");
        assert_eq!(Upcoming::new(1..4, end).count(), 3);
    }

    #[test]
    fn a_stub_of_metadata_hides_as_much_as_the_next_event_but_deletes_nothing() {
        let limited = incoming("$$a", "$metadata", r#"{"$maxCount":1}"#).event;
        assert_eq!(data_before(&limited), limited.data);

        let deletion = incoming("$$a", "$metadata", r#"{"$tb":9223372036854775807}"#).event;
        let metadata = Metadata::parse(&data_before(&deletion));
        assert_eq!(metadata.truncate_before, Revision::new(TOMBSTONE - 1));
    }

    #[test]
    fn stubs_may_take_half_of_the_usable_space_of_the_fullest_disk() {
        let disk = |free_bytes| Disk {
            free_bytes,
            reserve_bytes: 1_000,
            rejects_appends: false,
        };
        let bytes_max = share_of([disk(90_000), disk(5_000)].into_iter());
        assert_eq!(bytes_max, 2_000);

        // The gaps add up, and no number overflows.
        let next = incoming("a", "T", "1").event;
        let mut stubs = Stubs::default();
        assert!(stubs.add(&(0..10), &next, bytes_max).is_ok());
        assert!(stubs.add(&(0..10), &next, bytes_max).is_err());
        assert!(stubs.add(&(0..TOMBSTONE), &next, bytes_max).is_err());
    }
}
