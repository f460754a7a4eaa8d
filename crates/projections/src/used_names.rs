//! The names that projections have ever had. A name stays claimed, because its streams outlive it.
//!
//! The list of all creations grows for ever, but each name also leaves a stream of definitions. So a search
//! looks at the streams with related names, whose number does not depend on other projections. It reads the
//! list only if they are too many, or if one does not show what it is.

use std::collections::BTreeSet;

use annals_core::StreamName;
use annals_core::projection::{ALL, Name, STREAMS, UPDATED};
use annals_log::Failure;
use annals_store::{Direction, PageLimit, Store};

/// The most streams that are examined. A projection can have one for each partition.
const STREAMS_MAX: usize = 1_000;

const LIST_PAGE: PageLimit = PageLimit {
    records: 1_000,
    bytes: 1024 * 1024,
};

/// Returns the names of all projections ever created that overlap with this one. Blocking.
pub(crate) fn overlapping(store: &Store, name: &Name) -> Result<BTreeSet<Name>, Failure> {
    match find_by_streams(store, name)? {
        Some(names) => Ok(names),
        None => find_in_list(store, name),
    }
}

/// Returns `None` if the streams do not determine the result.
fn find_by_streams(store: &Store, name: &Name) -> Result<Option<BTreeSet<Name>>, Failure> {
    // Collect the streams of the name, and of its shorter and longer forms. Each follows its prefixes.
    let mut streams = Vec::new();
    let text = name.as_str();
    let hyphens = text.match_indices('-').map(|(at, _)| at);
    for end in hyphens.chain([text.len()]) {
        if let Ok(shorter) = Name::new(&text[..end]) {
            let stream = shorter.definitions();
            let head = store.head(&stream)?;
            streams.push((stream, head));
        }
    }
    let prefix = format!("{}-", name.definitions());
    let longer = store.list_streams(&prefix, "", STREAMS_MAX, true)?;
    if longer.len() == STREAMS_MAX {
        return Ok(None);
    }
    streams.extend(longer);

    // Each of them has the definitions of a projection, or else the output of one that was found.
    let mut names: BTreeSet<Name> = BTreeSet::new();
    for (stream, head) in streams {
        let Some(last) = head.last else {
            continue;
        };
        let Some(record) = store.stored_record_at(&stream, last)? else {
            return Ok(None);
        };
        if record.event_type() == UPDATED {
            names.extend(Name::new(&stream.as_str()[STREAMS.len()..]).ok());
        } else if !names.iter().any(|found| found.has_stream(&stream)) {
            return Ok(None);
        }
    }
    Ok(Some(names))
}

fn find_in_list(store: &Store, name: &Name) -> Result<BTreeSet<Name>, Failure> {
    let list = store.view(&StreamName::new(ALL)?, store.now())?;
    let mut names = BTreeSet::new();
    let mut next = Some(list.first_visible);
    while let Some(from) = next {
        let page = store.read_stream(&list, from, Direction::Forward, LIST_PAGE)?;
        let created = page
            .records
            .iter()
            .filter_map(|record| Name::new(str::from_utf8(record.data_slice()).ok()?).ok());
        names.extend(created.filter(|other| other.overlaps(name)));
        next = page.next;
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use annals_core::projection::{Change, Mode};
    use annals_core::{Batch, Housekeeping, Proposal, Timestamp};
    use annals_store::{Mark, Options};
    use bytes::Bytes;

    use super::*;

    #[test]
    fn the_streams_yield_the_names_of_deleted_projections_without_the_list() {
        let directory = tempfile::tempdir().expect("a directory");
        let store = Store::open(directory.path(), Options::default()).expect("a new store");
        let named = |name: &str| Name::new(name).expect("a name");
        for (index, name) in (1..).zip(["a", "a-b-c", "a-d", "ab", "e-result"]) {
            let changes = [
                Change::Create {
                    name: named(name),
                    mode: Mode::Continuous,
                    emits: false,
                    definition: Bytes::from_static(b"{}"),
                },
                Change::Disable {
                    name: named(name),
                    abort: false,
                },
                Change::Delete { name: named(name) },
            ];
            let proposals = changes
                .map(|change| Proposal::of_node(Housekeeping::ChangeProjection(change).into()));
            let batch = Batch {
                stamped: Timestamp::from_ticks(1),
                proposals: Vec::from(proposals),
            };
            let mark = Mark {
                index,
                opaque: Bytes::new(),
            };
            store.apply(mark, Some(batch)).expect("applied");
        }

        for (name, count) in [("a", 3), ("a-b", 2), ("ab-x", 1), ("e", 1), ("f", 0)] {
            let listed = find_in_list(&store, &named(name)).expect("readable");
            assert_eq!(listed.len(), count, "{name}");
            let found = find_by_streams(&store, &named(name)).expect("readable");
            assert_eq!(found, Some(listed), "{name}");
        }
    }
}
