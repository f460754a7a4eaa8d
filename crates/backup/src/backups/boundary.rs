//! Checks that a restore ends between two atomic writes, before anything is written.
//!
//! Both ends of a backup are boundaries, because a node sends the log up to its tail. Its files are
//! cut by size, so a write may span several of them.

use annals_core::{Cut, Position};
use annals_store::{Record, WriteMark};

use crate::error::Error;
use crate::manifest::Manifest;
use crate::place::Place;
use crate::segment;

/// Returns the nearest boundaries around a position that is inside a write. `None` if it is a
/// boundary. Reads the file with the position, and its neighbours as far as the write reaches.
///
/// # Errors
/// A file cannot be read, or is damaged.
pub(crate) async fn cut_at(
    place: &Place,
    manifest: &Manifest,
    at: Position,
) -> Result<Option<Cut>, Error> {
    if at == Position::START || at.get() >= manifest.through {
        return Ok(None);
    }
    let files = &manifest.segments;
    let file = files.partition_point(|segment| segment.last < at.get());
    let in_file = boundaries(place, manifest, file).await?;
    if in_file.contains(&at) {
        return Ok(None);
    }

    let mut after = in_file.iter().copied().find(|end| *end > at);
    let mut later_files = file + 1..files.len();
    while after.is_none()
        && let Some(later) = later_files.next()
    {
        after = boundaries(place, manifest, later).await?.first().copied();
    }

    let mut before = in_file.iter().copied().rfind(|end| *end < at);
    let mut earlier_files = (0..file).rev();
    while before.is_none()
        && let Some(earlier) = earlier_files.next()
    {
        before = boundaries(place, manifest, earlier).await?.pop();
    }

    Ok(Some(Cut {
        at,
        before: before.unwrap_or(Position::START),
        after: after.unwrap_or(Position::new(manifest.through)),
    }))
}

/// Reads and verifies one file of a backup, and returns the positions at which its writes end.
async fn boundaries(
    place: &Place,
    manifest: &Manifest,
    index: usize,
) -> Result<Vec<Position>, Error> {
    let end_of_write = |record: Record, _| match record.marks().write {
        WriteMark::Ends => Some(record.position()),
        WriteMark::Continues => None,
    };
    Ok(segment::pick_from(place, manifest, index, end_of_write).await?)
}

#[cfg(test)]
mod tests {
    use annals_core::decide::Placed;
    use annals_core::{
        Content, Event, EventId, EventType, Properties, Revision, StreamName, Timestamp,
    };
    use annals_store::Marks;
    use bytes::{Bytes, BytesMut};

    use super::*;
    use crate::segment::{Builder, Reached};

    fn record(position: u64, write: WriteMark) -> Bytes {
        let id = EventId::new(uuid::Uuid::from_u128(position.into())).expect("not nil");
        let event_type = EventType::new("T").expect("a type");
        let placed = Placed {
            stream: StreamName::new("s").expect("a name"),
            revision: Revision::saturating(position - 1),
            position: Position::new(position),
            event: Event::new(
                id,
                event_type,
                Content::Json,
                Properties::Opaque,
                Bytes::new(),
                Bytes::new(),
            ),
        };
        let marks = Marks {
            write,
            ..Marks::default()
        };
        Record::encode_marked(
            &placed,
            Timestamp::from_ticks(1),
            marks,
            &mut BytesMut::new(),
        )
        .encoded()
        .clone()
    }

    #[tokio::test]
    async fn the_ends_of_a_write_are_found_across_files() {
        use WriteMark::{Continues, Ends};
        let marks = [
            Continues, Ends, Ends, Continues, Continues, Continues, Ends, Ends, Continues, Ends,
        ];
        let records: Vec<Bytes> = (1..)
            .zip(marks)
            .map(|(at, mark)| record(at, mark))
            .collect();
        for per_file in [1, 2, 3, 10] {
            let directory = tempfile::tempdir().expect("a directory");
            let place = Place::open(directory.path().to_str().expect("UTF-8")).expect("a place");
            let mut manifest = Manifest {
                through: 10,
                ..Manifest::empty("b".into(), crate::Kind::Full, "c".into())
            };
            let mut reached = Reached::START;
            for chunk in records.chunks(per_file) {
                let mut builder = Builder::new(reached).expect("zstd");
                for record in chunk {
                    builder.add(record.clone()).expect("it follows");
                }
                reached = builder.reached();
                let (segment, file) = builder.finish().expect("zstd").expect("not empty");
                place
                    .put(&format!("{}/{}", manifest.id, segment.file), file)
                    .await
                    .expect("written");
                manifest.segments.push(segment);
            }

            let mut cuts = Vec::new();
            for at in 0..=10 {
                let cut = cut_at(&place, &manifest, Position::new(at))
                    .await
                    .expect("readable");
                cuts.extend(cut.map(|cut| (at, cut.before.get(), cut.after.get())));
            }
            assert_eq!(
                cuts,
                [(1, 0, 2), (4, 3, 7), (5, 3, 7), (6, 3, 7), (9, 8, 10)]
            );
        }
    }
}
