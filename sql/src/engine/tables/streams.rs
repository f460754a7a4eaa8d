//! The table `streams`, over `Events.Search`. All pages reflect the statement's snapshot.

use std::collections::BTreeSet;

use annals_client::{Client, ErrorCode};
use annals_proto::annals::v1::search_reply::Match;
use annals_proto::annals::v1::{ScanSnapshot, SearchRequest};
use futures::{StreamExt, TryStreamExt, stream};

use super::predicate::{Predicate, Test};
use super::{Definition, Kind, Page, Pages, Pushed, Snapshot, bigint, owned_columns, timestamp};
use crate::engine::error::Error;
use crate::engine::types::{Type, Value, arrays};

const COLUMNS: [(&str, Type); 6] = [
    ("stream", Type::Text),
    ("category", Type::Text),
    ("events", Type::Int8),
    ("last_revision", Type::Int8),
    ("last_position", Type::Int8),
    ("last_created", Type::Timestamptz),
];
const STREAM: usize = 0;
const CATEGORY: usize = 1;
const PAGE_ROWS: u32 = 1000;
/// Each name needs a request of its own.
const NAMES_MAX: usize = 200;
/// Far below the number of concurrent requests that a node accepts on one connection.
const SEARCHES_AT_ONCE: usize = 16;

pub(super) fn definition() -> Definition {
    Definition {
        name: "streams".to_owned(),
        kind: Kind::Streams,
        columns: owned_columns(&COLUMNS),
        nullable: vec!["category".to_owned()],
        indexes: Vec::new(),
        comment: "The streams that have an event which you may read",
    }
}

/// What a node is asked for.
#[derive(Clone, Debug, Default)]
pub(super) struct StreamScan {
    prefix: String,
    /// If set, only these streams are looked up.
    names: Option<BTreeSet<String>>,
}

impl StreamScan {
    pub(super) fn push(&mut self, predicate: &Predicate) -> Pushed {
        predicate.offer(|test| {
            match (predicate.column, test) {
                (STREAM, Test::Prefix(prefix)) => self.prefix.clone_from(prefix),
                (STREAM, Test::In(names)) if names.len() <= NAMES_MAX => {
                    let names = names.iter().map(|name| name.str().to_owned());
                    let is_wanted = |name: &String| self.may_have(name);
                    self.names = Some(names.filter(is_wanted).collect());
                }
                (CATEGORY, Test::In(names)) if names.len() == 1 => {
                    names[0].str().clone_into(&mut self.prefix);
                }
                _ => return Pushed::Nothing,
            }
            Pushed::Inexact
        })
    }

    fn may_have(&self, name: &str) -> bool {
        let is_valid = !name.is_empty() && !name.starts_with('$');
        is_valid && self.names.as_ref().is_none_or(|names| names.contains(name))
    }

    pub(super) fn describe(&self) -> &'static str {
        match self.names {
            Some(_) => "reads: streams by name",
            None => "reads: the list of streams",
        }
    }

    pub(super) fn read(self, snapshot: &Snapshot, indexes: Vec<usize>) -> Pages {
        // Such a prefix would find system streams, which are not in this table.
        if self.prefix.starts_with('$') {
            return stream::empty().boxed();
        }
        let client = snapshot.client();
        let fixed = snapshot.fixed;
        let all = list(&client, fixed, self.prefix, indexes.clone());
        let Some(names) = self.names else {
            return all;
        };
        let pages = async move {
            match look_up(&client, fixed, names).await {
                Ok(matches) => stream::iter([Ok(page(&matches, &indexes))]).boxed(),
                // A search times out if it passes too many deleted or unreadable streams.
                Err(error) if error.code() == Some(ErrorCode::InvalidRequest) => all,
                Err(error) => stream::iter([Err(Error::from(error))]).boxed(),
            }
        };
        stream::once(pages).flatten().boxed()
    }
}

/// Returns the streams with a prefix. Nothing is requested until the first page is needed.
fn list(client: &Client, fixed: ScanSnapshot, prefix: String, indexes: Vec<usize>) -> Pages {
    let first = SearchRequest {
        prefix,
        limit: PAGE_ROWS,
        snapshot: Some(fixed),
        ..SearchRequest::default()
    };
    let pages = stream::try_unfold(
        (client.events(), Some(first), indexes),
        |(events, request, indexes)| async move {
            let Some(request) = request else {
                return Ok::<_, Error>(None);
            };
            let reply = events.search(&request).await?;
            let next = reply.next.map(|after| SearchRequest { after, ..request });
            Ok(Some((
                page(&reply.matches, &indexes),
                (events, next, indexes),
            )))
        },
    );
    pages.boxed()
}

/// Returns the streams with these names. Each is the first of those that have its name as a prefix.
async fn look_up(
    client: &Client,
    fixed: ScanSnapshot,
    names: BTreeSet<String>,
) -> Result<Vec<Match>, annals_client::Error> {
    let search = |prefix: String| {
        let events = client.events();
        let request = SearchRequest {
            prefix,
            limit: 1,
            snapshot: Some(fixed),
            ..SearchRequest::default()
        };
        async move {
            let mut matches = events.search(&request).await?.matches;
            matches.retain(|found| found.name == request.prefix);
            Ok::<_, annals_client::Error>(matches)
        }
    };
    let searches: Vec<_> = names.into_iter().map(search).collect();
    let replies = stream::iter(searches).buffered(SEARCHES_AT_ONCE);
    replies.try_concat().await
}

fn page(matches: &[Match], indexes: &[usize]) -> Page {
    let rows: Vec<_> = matches.iter().filter_map(row).collect();
    let column = |index: &usize| {
        let values: Vec<_> = rows.iter().map(|row| row[*index].view()).collect();
        arrays::build(COLUMNS[*index].1, &values)
    };
    (rows.len(), indexes.iter().map(column).collect())
}

/// Returns `None` for a stream that has no event in the table `events`.
fn row(found: &Match) -> Option<[Value<'_>; 6]> {
    let last = found.last.as_ref().filter(|_| !found.tombstoned)?;
    let category = if found.category.is_empty() {
        Value::Null
    } else {
        Value::text(found.category.as_str())
    };
    Some([
        Value::text(found.name.as_str()),
        category,
        bigint(found.events),
        bigint(last.revision),
        bigint(last.position),
        timestamp(last.created),
    ])
}
