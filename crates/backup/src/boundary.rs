//! Checks that a restore ends between two atomic writes, before anything is written.
//!
//! Both ends of a backup are boundaries, because a node sends the log up to its tail. Its files are
//! cut by size, so a write may span several of them.

use std::collections::VecDeque;

use annals_core::{Cut, Position};
use annals_store::{WriteEdge, WriteMark};

use crate::error::Error;
use crate::manifest::Manifest;
use crate::place::Place;
use crate::segment;

/// Returns the nearest boundaries around a position that is, or may be, inside a write. `None` if
/// it is a boundary. Reads the file with the position, and its neighbours as far as the write
/// reaches.
///
/// # Errors
/// A file cannot be read, or is damaged.
pub(crate) async fn cut_at(
    place: &Place,
    line: &[Manifest],
    at: Position,
) -> Result<Option<Cut>, Error> {
    let is_inside = |manifest: &&Manifest| manifest.after < at.get() && at.get() < manifest.through;
    let Some(manifest) = line.iter().find(is_inside) else {
        return Ok(None);
    };
    let mut first = manifest
        .segments
        .partition_point(|segment| segment.last < at.get());
    let mut last = first;
    let mut window = Window {
        first: manifest.segments[first].first,
        edges: edges(place, manifest, first).await?,
    };

    // The first boundary from the position on.
    let after = loop {
        if let Some(after) =
            (at.get()..window.last()).find(|position| window.is_boundary(*position))
        {
            break after;
        }
        if window.last() == manifest.through {
            break manifest.through;
        }
        last += 1;
        window.edges.extend(edges(place, manifest, last).await?);
    };
    if after == at.get() {
        return Ok(None);
    }

    // The last boundary before it.
    let before = loop {
        if let Some(before) =
            (window.first..at.get()).rfind(|position| window.is_boundary(*position))
        {
            break before;
        }
        if first == 0 {
            break manifest.after;
        }
        first -= 1;
        let mut earlier = edges(place, manifest, first).await?;
        earlier.append(&mut window.edges);
        window = Window {
            first: manifest.segments[first].first,
            edges: earlier,
        };
    };

    let is_certain = window.edge(at.get()).mark == WriteMark::Continues;
    Ok(Some(Cut {
        at,
        before: Position::new(before),
        after: Position::new(after),
        is_certain,
    }))
}

/// The edges of consecutive records. Never empty.
struct Window {
    /// The position of the first one.
    first: u64,
    edges: VecDeque<WriteEdge>,
}

impl Window {
    fn last(&self) -> u64 {
        self.first + self.edges.len() as u64 - 1
    }

    fn edge(&self, position: u64) -> WriteEdge {
        self.edges[usize::try_from(position - self.first).expect("it is in memory")]
    }

    /// The window must hold this position and the next one.
    fn is_boundary(&self, position: u64) -> bool {
        self.edge(position)
            .is_boundary_before(self.edge(position + 1))
    }
}

/// Reads and verifies one file of a backup, and returns the edges of its records.
async fn edges(
    place: &Place,
    manifest: &Manifest,
    index: usize,
) -> Result<VecDeque<WriteEdge>, Error> {
    let edge_of = |record, _| Some(WriteEdge::of(&record));
    let edges = segment::pick_from(place, manifest, index, edge_of).await?;
    Ok(edges.into())
}

#[cfg(test)]
mod tests {
    use annals_core::decide::Placed;
    use annals_core::{
        Content, Event, EventId, EventType, Properties, Revision, StreamName, Timestamp,
    };
    use annals_store::{Marks, Record};
    use bytes::{Bytes, BytesMut};

    use super::*;
    use crate::segment::{Builder, Reached};

    fn record(position: u64, write: WriteMark, ticks: u64) -> Bytes {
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
            Timestamp::from_ticks(ticks),
            marks,
            &mut BytesMut::new(),
        )
        .encoded()
        .clone()
    }

    #[tokio::test]
    async fn the_ends_of_a_write_are_found_across_files_and_by_time_at_cluster_version_1() {
        use WriteMark::{Continues, Ends, Unknown};
        let records = [
            (Unknown, 1),
            (Unknown, 1),
            (Unknown, 2),
            (Continues, 2),
            (Continues, 2),
            (Continues, 2),
            (Ends, 2),
            (Ends, 2),
            (Continues, 2),
            (Ends, 2),
        ];
        let records: Vec<Bytes> = (1..)
            .zip(records)
            .map(|(at, (mark, ticks))| record(at, mark, ticks))
            .collect();
        for per_file in [1, 2, 3, 10] {
            let directory = tempfile::tempdir().expect("a directory");
            let place = Place::open(directory.path().to_str().expect("UTF-8")).expect("a place");
            let mut manifest = Manifest {
                through: 10,
                segments: Vec::new(),
                ..crate::manifest::tests::manifest()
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

            let line = [manifest];
            let mut cuts = Vec::new();
            for at in 0..=10 {
                let cut = cut_at(&place, &line, Position::new(at))
                    .await
                    .expect("readable");
                cuts.extend(cut.map(|cut| (at, cut.before.get(), cut.after.get(), cut.is_certain)));
            }
            assert_eq!(
                cuts,
                [
                    (1, 0, 2, false),
                    (4, 3, 7, true),
                    (5, 3, 7, true),
                    (6, 3, 7, true),
                    (9, 8, 10, true)
                ]
            );
        }
    }
}
