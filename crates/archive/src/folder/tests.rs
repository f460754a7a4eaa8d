use std::fs;
use std::path::PathBuf;

use annals_core::decide::Placed;
use annals_core::{
    Content, Event, EventId, EventType, Properties, Revision, StreamName, Timestamp,
};
use annals_segments::segment::{Builder, Reached};
use bytes::BytesMut;
use tempfile::TempDir;

use super::*;

const FOLDER: &str = "archive-c";

/// Returns the records of a log. Three of them fill a frame.
fn log(count: u64, filler: u8) -> Vec<Record> {
    let record = |position: u64| {
        let placed = Placed {
            stream: StreamName::new("order-1").expect("a name"),
            revision: Revision::saturating(position - 1),
            position: Position::new(position),
            event: Event::new(
                EventId::new(uuid::Uuid::from_u128(position.into())).expect("not nil"),
                EventType::new("Placed").expect("a type"),
                Content::Json,
                Properties::Opaque,
                Bytes::new(),
                Bytes::from(vec![filler; 80_000]),
            ),
        };
        Record::encode(
            &placed,
            Timestamp::from_ticks(position),
            &mut BytesMut::new(),
        )
    };
    (1..=count).map(record).collect()
}

fn stubs(records: &[Record]) -> Vec<Record> {
    records.iter().map(Record::to_evicted_stub).collect()
}

struct Fixture {
    directory: TempDir,
    folder: Folder,
}

impl Fixture {
    fn new() -> Fixture {
        let directory = tempfile::tempdir().expect("a directory");
        fs::create_dir(directory.path().join(FOLDER)).expect("created");
        let place = Place::open(directory.path().to_str().expect("UTF-8")).expect("a path");
        let folder = Folder::new(Arc::new(place), FOLDER.to_owned(), Handle::current());
        Fixture { directory, folder }
    }

    fn write(&self, records: &[Record]) -> PathBuf {
        let before = Reached {
            position: Position::new(records[0].position().get() - 1),
            ..Reached::START
        };
        let mut builder = Builder::new(before).expect("zstd");
        for record in records {
            builder.add_record(record).expect("it follows");
        }
        let (segment, content) = builder.finish().expect("zstd").expect("not empty");
        let name = RecordFile::new(1, segment).segment.file;
        let path = self.directory.path().join(FOLDER).join(name);
        fs::write(&path, content).expect("written");
        path
    }

    /// Reads all of these records, in as many calls as that takes.
    async fn read(&self, wanted: &[Record], listing: Listing) -> Result<Vec<Record>, ReadError> {
        let stubs = stubs(wanted);
        let mut records = Vec::new();
        while records.len() < stubs.len() {
            records.extend(self.folder.read(&stubs[records.len()..], listing).await?);
        }
        Ok(records)
    }
}

#[tokio::test]
async fn records_are_read_across_frames_and_overlapping_files_in_both_directions() {
    let fixture = Fixture::new();
    let log = log(60, b'x');
    for range in [0..40, 10..12, 35..60] {
        fixture.write(&log[range]);
    }

    for step in [1, 7] {
        let mut wanted = Vec::from_iter(log.iter().step_by(step).cloned());
        for _direction in 0..2 {
            let found = fixture.read(&wanted, Listing::Known).await;
            assert!(found.expect("readable") == wanted);
            wanted.reverse();
        }
    }
}

#[tokio::test]
async fn a_read_ends_before_a_missing_file_and_the_next_one_fails() {
    let fixture = Fixture::new();
    let log = log(9, b'x');
    fixture.write(&log[..3]);
    fixture.write(&log[6..]);

    let found = fixture.folder.read(&stubs(&log), Listing::Known).await;
    assert!(found.expect("the first file") == log[..3]);
    let failed = fixture.read(&log[3..], Listing::New).await;
    assert!(matches!(failed, Err(ReadError::NotArchived { .. })));
}

#[tokio::test]
async fn a_new_listing_finds_a_rewritten_file_whose_stubs_are_not_returned() {
    let fixture = Fixture::new();
    let mut log = log(9, b'x');
    fixture.write(&log[..3]);
    let replaced = fixture.write(&log[3..]);
    fixture
        .read(&log[..1], Listing::Known)
        .await
        .expect("listed");

    let removed = log[8].clone();
    log[8] = removed.to_stub();
    fixture.write(&log[3..]);
    fs::remove_file(replaced).expect("removed");
    assert!(fixture.read(&log[3..8], Listing::Known).await.is_err());
    assert!(fixture.read(&log[3..8], Listing::New).await.expect("found") == log[3..8]);
    let failed = fixture.read(&[removed], Listing::New).await;
    assert!(matches!(failed, Err(ReadError::Removed { .. })));
}

#[tokio::test]
async fn wrong_bytes_are_an_error_and_are_not_remembered() {
    let fixture = Fixture::new();
    let records = log(3, b'x');
    let path = fixture.write(&records);
    let intact = fs::read(&path).expect("a file");
    let other = Fixture::new();
    let foreign = fs::read(other.write(&log(3, b'y'))).expect("a file");

    let mut flipped = intact.clone();
    flipped[intact.len() / 2] ^= 1;
    for content in [
        foreign,
        flipped,
        intact[..intact.len() - 1].to_vec(),
        Vec::new(),
    ] {
        fs::write(&path, content).expect("written");
        assert!(fixture.read(&records, Listing::New).await.is_err());
    }
    fs::write(&path, intact).expect("written");
    assert!(
        fixture
            .read(&records, Listing::New)
            .await
            .expect("readable")
            == records
    );
}
