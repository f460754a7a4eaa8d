//! The results that the model expects for each kind of read.

use std::fmt;

use serde_json::{Value, json};

use super::model::{Event, LINK, Model, SNAPSHOT_PREFIX};

/// An event or an entry of an index, as a reader gets it.
#[derive(Clone, PartialEq)]
pub(crate) struct Seen {
    pub(crate) stream: String,
    pub(crate) revision: u64,
    pub(crate) event_type: String,
    pub(crate) data: Value,
    /// Only the keys [`COMPARED_METADATA`]. The node adds others, depending on the protocol.
    pub(crate) metadata: Value,
}

/// The keys of an event's metadata that are compared.
pub(crate) const COMPARED_METADATA: [&str; 4] = ["$through", "$deleted", "$correlationId", "$tags"];

/// One item of a read: an event, or a link with the event that it leads to.
#[derive(Clone, PartialEq)]
pub(crate) struct Row {
    pub(crate) event: Option<Seen>,
    pub(crate) link: Option<Seen>,
}

impl fmt::Debug for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}@{} {} {} {}",
            self.revision, self.stream, self.event_type, self.data, self.metadata
        )
    }
}

impl fmt::Debug for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.link, &self.event) {
            (None, Some(event)) => write!(f, "\n    {event:?}"),
            (link, event) => write!(f, "\n    {link:?} -> {event:?}"),
        }
    }
}

/// The result of a read.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Answer {
    Rows(Vec<Row>),
    NotFound,
    Deleted,
}

impl Answer {
    /// The answer to the same read with its rows changed, as by a direction or a limit.
    pub(crate) fn map(self, change: impl FnOnce(&mut Vec<Row>)) -> Answer {
        let Answer::Rows(mut rows) = self else {
            return self;
        };
        change(&mut rows);
        Answer::Rows(rows)
    }

    /// The answer that a subscription gets before it has caught up. It waits for a missing stream.
    pub(crate) fn subscribed(self) -> Answer {
        if self == Answer::NotFound {
            Answer::Rows(Vec::new())
        } else {
            self
        }
    }
}

/// The treatment of links in a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Links {
    Plain,
    Resolved,
}

fn seen(event: &Event) -> Seen {
    Seen {
        stream: event.stream.clone(),
        revision: event.revision,
        event_type: event.draft.event_type.clone(),
        data: event.draft.data.clone(),
        metadata: event.draft.metadata.clone(),
    }
}

fn plain(event: &Event) -> Row {
    Row {
        event: Some(seen(event)),
        link: None,
    }
}

/// The row that stands for a redacted event in its stream.
fn placeholder(event: &Event) -> Row {
    let erased = Seen {
        event_type: "$erased".to_owned(),
        data: json!({}),
        metadata: json!({}),
        ..seen(event)
    };
    Row {
        event: Some(erased),
        link: None,
    }
}

/// True if an index has an entry for an event.
fn is_indexed(index: &str, event: &Event) -> bool {
    if let Some(category) = index.strip_prefix("$ce-") {
        return event
            .deleted_stream()
            .unwrap_or(&event.stream)
            .starts_with(&format!("{category}-"));
    }
    if let Some(id) = index.strip_prefix("$bc-") {
        return event.draft.metadata["$correlationId"] == id;
    }
    match index {
        "$streams" => event.revision == 0 && !event.stream.starts_with('$'),
        "$et-$deleted" => event.deleted_stream().is_some(),
        _ => index.strip_prefix("$et-") == Some(&event.draft.event_type),
    }
}

impl Model {
    /// A read of `$all`, without the events of the node's own streams.
    pub(crate) fn read_all(&self, stream_prefix: &str) -> Answer {
        self.read_log(|event| event.stream.starts_with(stream_prefix))
    }

    /// The same with any filter.
    pub(crate) fn read_log(&self, passes: impl Fn(&Event) -> bool) -> Answer {
        let events = self
            .log
            .iter()
            .filter(|event| !event.is_reclaimed && passes(event));
        Answer::Rows(events.map(plain).collect())
    }

    /// A scan of the first `log_len` events: those that match, and that a read of their stream shows now.
    pub(crate) fn scan(&self, log_len: usize, matches: impl Fn(&Event) -> bool) -> Vec<Seen> {
        self.log[..log_len]
            .iter()
            .filter(|event| !event.stream.starts_with('$') && matches(event))
            .filter(|event| !self.is_tombstoned(&event.stream) && self.is_visible(event))
            .map(seen)
            .collect()
    }

    /// A read of a stream as it was when the log had `log_len` events. It shows what is visible now.
    pub(crate) fn read_stream_at(&self, stream: &str, log_len: usize, links: Links) -> Answer {
        if self.is_tombstoned(stream) {
            return Answer::Deleted;
        }
        let events: Vec<&Event> = self.log[..log_len]
            .iter()
            .filter(|event| event.stream == stream)
            .collect();
        let are_hidden = events.iter().all(|event| self.is_hidden(event));
        let has_ended =
            stream.starts_with(SNAPSHOT_PREFIX) && (are_hidden || self.is_stale_snapshot(stream));
        if events.is_empty() || self.is_soft_deleted(stream) || has_ended {
            return Answer::NotFound;
        }
        let has_placeholder =
            |event: &Event| event.is_redacted && !stream.starts_with('$') && !self.is_hidden(event);
        let row = |event: &Event| match links {
            Links::Resolved | Links::Plain if event.is_redacted => placeholder(event),
            Links::Resolved if event.draft.event_type == LINK => Row {
                event: self.resolve(event).map(seen),
                link: Some(seen(event)),
            },
            Links::Resolved | Links::Plain => plain(event),
        };
        Answer::Rows(
            events
                .into_iter()
                .filter(|event| self.is_visible(event) || has_placeholder(event))
                .map(row)
                .collect(),
        )
    }

    pub(crate) fn read_stream(&self, stream: &str, links: Links) -> Answer {
        self.read_stream_at(stream, self.log.len(), links)
    }

    /// A read of `$ce-…`, `$et-…`, `$bc-…` or `$streams`.
    pub(crate) fn read_index(&self, index: &str, links: Links) -> Answer {
        let entries: Vec<&Event> = self
            .log
            .iter()
            .filter(|event| is_indexed(index, event))
            .collect();
        if entries.is_empty() {
            return Answer::NotFound;
        }
        let mut rows = Vec::new();
        for (number, event) in (0..).zip(entries) {
            // A scavenge removes the entries of reclaimed events, but never those of deletions.
            let is_deletion = event.deleted_stream().is_some();
            if event.is_reclaimed && !is_deletion {
                continue;
            }
            let data = match event.draft.event_type.as_str() {
                LINK => event.draft.data.clone(),
                _ => format!("{}@{}", event.revision, event.stream).into(),
            };
            let metadata = if is_deletion {
                json!({ "$deleted": -1 })
            } else {
                json!({})
            };
            let entry = Seen {
                stream: index.to_owned(),
                revision: number,
                event_type: LINK.to_owned(),
                data,
                metadata,
            };
            rows.push(match links {
                Links::Plain => Row {
                    event: Some(entry),
                    link: None,
                },
                Links::Resolved => Row {
                    event: self.resolve(event).map(seen),
                    link: Some(entry),
                },
            });
        }
        Answer::Rows(rows)
    }

    /// A read of `$load-state@<stream>`: the furthest snapshot and the events after it, provided that the
    /// stream still shows the last event that the snapshot covers.
    pub(crate) fn load(&self, stream: &str) -> Answer {
        let snapshot = self
            .furthest_snapshot(stream)
            .filter(|snapshot| !snapshot.is_reclaimed && !self.is_stale_snapshot(&snapshot.stream));
        self.read_stream(stream, Links::Plain).map(|rows| {
            let Some(snapshot) = snapshot else { return };
            let is_last_covered =
                |row: &Row| row.event.as_ref().map(|event| event.revision) == snapshot.through();
            if let Some(last_covered) = rows.iter().position(is_last_covered) {
                rows.splice(..=last_covered, [plain(snapshot)]);
            }
        })
    }
}
