//! Searches for which there is no index: an event by its id, streams, categories and types by a part of their names.
//!
//! Each call searches for a limited time and returns a cursor from which the next one resumes. The
//! response reveals nothing about streams that the caller may not read. A search runs in steps,
//! which are background work.

use std::time::{Duration, Instant};

use annals_background::{Kind, Permit, Task};
use annals_core::{Position, State, StreamName};
use annals_log::{Caller, Failure, PagePermit, blocking_in_turn};
use annals_proto::annals::v1::search_reply::Match;
use annals_proto::annals::v1::{EventHeader, FindReply, FindRequest, SearchReply, SearchRequest};
use annals_quota::{Key, Pool};
use annals_reading::{ReadScope, Snapshot, remaining, shows, view};
use annals_server_common::limits::pools::key_of;
use annals_store::{Direction, IndexName, PageLimit, Record, Store};
use uuid::Uuid;

use crate::context::Context;
use crate::streams::scan::request::admit_snapshot;

const SEARCH_TIME: Duration = Duration::from_secs(1);
/// A search can resume only after a name that the caller may see. It fails if it finds none within
/// this time, not counting its waits for the background budget.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);
/// A search that has waited for the budget for longer than this fails with a retryable error.
const THROTTLED_MAX: Duration = Duration::from_secs(60);
const MATCHES_MAX: usize = 1_000;
const NAMES_AT_ONCE: usize = 10_000;
const ONE: PageLimit = PageLimit {
    records: 1,
    bytes: 1,
};
const PAGE: PageLimit = PageLimit {
    records: 4_000,
    bytes: 4 * 1024 * 1024,
};

/// The events at each end of a type's index among which the caller must be able to read one.
const TYPE_SAMPLE: PageLimit = PageLimit {
    records: 1_000,
    bytes: 4 * 1024 * 1024,
};
/// A step examines one type in place of this many other names.
const NAMES_PER_TYPE: usize = 500;

/// The first steps of a call are foreground work, so that a search that succeeds at once is quick.
const FOREGROUND_STEPS: u32 = 2;

/// Runs the steps of one call.
pub(super) struct Searcher {
    store: Store,
    scope: ReadScope,
    task: Task,
    /// Searches are slow, and must not occupy all the threads that reads need.
    turns: Pool,
    key: Key,
    steps: u32,
    /// The time that its steps waited for the budget.
    throttled: Duration,
    begun: Instant,
}

impl Searcher {
    pub(super) fn new(context: &Context, caller: &Caller) -> Result<Searcher, Failure> {
        let log = &context.log;
        Ok(Searcher {
            store: log.store().clone(),
            scope: log.read_scope(caller)?,
            task: Task::new(log.background(), Kind::Scan, caller.name()),
            turns: context.pools.search_steps.clone(),
            key: key_of(caller),
            steps: 0,
            throttled: Duration::ZERO,
            begun: Instant::now(),
        })
    }

    /// Runs one step on a blocking thread, within the limit that `step` is given.
    pub(super) async fn run<T: Send + 'static>(
        &mut self,
        step: impl FnOnce(&Store, &ReadScope, PageLimit) -> T + Send + 'static,
    ) -> T {
        self.steps += 1;
        let permit = if self.steps <= FOREGROUND_STEPS {
            Permit::foreground()
        } else {
            let started = Instant::now();
            let permit = self.task.admit().await;
            self.throttled += started.elapsed();
            permit
        };
        let store = self.store.clone();
        let scope = self.scope.clone();
        blocking_in_turn(&self.turns, &self.key, move || {
            PagePermit::from(permit).run(|limit| step(&store, &scope, limit))
        })
        .await
    }
}

/// Finds the latest event with an id, or the event at a position.
pub(super) async fn find(
    mut searcher: Searcher,
    request: FindRequest,
) -> Result<FindReply, Failure> {
    let id = if request.id.is_empty() {
        None
    } else {
        let parsed = Uuid::parse_str(&request.id);
        Some(parsed.map_err(|_| Failure::invalid("id", "the event id must be a UUID"))?)
    };
    let position = request.position;
    let mut wanted = ONE;
    let mut next = position
        .unwrap_or(u64::MAX)
        .min(searcher.store.tail().get());
    while next > 0 && searcher.begun.elapsed() < SEARCH_TIME {
        let examine = move |store: &Store, scope: &ReadScope, step: PageLimit| {
            let limit = PageLimit {
                records: wanted.records.min(step.records),
                bytes: wanted.bytes.min(step.bytes),
            };
            let page = store.read_all_local(Position::new(next), Direction::Backward, limit)?;
            find_in_page(store, scope, &page, id, position)
        };
        let reply = searcher.run(examine).await?;
        if reply.event.is_some() {
            return Ok(reply);
        }
        next = reply.next.unwrap_or(0);
        wanted = PAGE;
    }
    Ok(FindReply {
        event: None,
        next: Some(next).filter(|next| *next > 0),
    })
}

/// Looks for the event among records that were read backwards. Blocking.
fn find_in_page(
    store: &Store,
    scope: &ReadScope,
    page: &[Record],
    id: Option<Uuid>,
    position: Option<u64>,
) -> Result<FindReply, Failure> {
    for record in page {
        let is_wanted = match id {
            Some(id) => record.id().uuid() == id,
            None => Some(record.position().get()) == position,
        };
        if is_wanted && !record.is_reclaimed() && may_see(store, scope, record)? {
            return Ok(FindReply {
                event: Some(header(record)),
                next: None,
            });
        }
    }
    // A search by position examines only one record.
    let next = match page.last() {
        Some(last) if id.is_some() => Some(last.position().get() - 1),
        Some(_) | None => None,
    };
    Ok(FindReply { event: None, next })
}

/// Returns true if the caller may see a record. Events that their stream hides require permission
/// to read `$all`.
fn may_see(store: &Store, scope: &ReadScope, record: &Record) -> Result<bool, Failure> {
    let view = view(store, &record.stream_name(), store.now())?;
    let is_visible = matches!(view.state, State::Live(_))
        && record.revision() >= view.first_visible
        && Some(record.created()) >= view.not_before;
    Ok(scope.includes(store, &view.stream)?
        && (is_visible || scope.includes(store, &StreamName::new("$all")?)?))
}

/// Searches streams, categories or event types.
pub(super) async fn search(
    mut searcher: Searcher,
    request: SearchRequest,
) -> Result<SearchReply, Failure> {
    let limit = request.limit as usize;
    if !(1..=MATCHES_MAX).contains(&limit) {
        return Err(Failure::invalid(
            "limit",
            format!("the limit must be between 1 and {MATCHES_MAX}"),
        ));
    }
    let names = match (request.categories, request.types) {
        (false, false) => Names::Streams,
        (true, false) => Names::Categories,
        (false, true) => Names::Types,
        (true, true) => {
            let why = "a search is either for categories or for types";
            return Err(Failure::invalid("types", why));
        }
    };
    let mut snapshot = None;
    if let Some(requested) = request.snapshot {
        if names != Names::Streams || request.prefix.starts_with('$') {
            let why = "only a search for application streams can have a snapshot";
            return Err(Failure::invalid("snapshot", why));
        }
        let admit = move |store: &Store, scope: &ReadScope, _: PageLimit| {
            admit_snapshot(store, scope, requested)
        };
        snapshot = Some(searcher.run(admit).await?);
    }
    let mut search = NameSearch {
        snapshot,
        prefix: request.prefix,
        contains: request.contains.to_lowercase(),
        names,
        limit,
        after: request.after,
        at_once: limit + 1,
        matches: Vec::new(),
        begun: searcher.begun,
    };
    while searcher.begun.elapsed() < SEARCH_TIME_MAX + searcher.throttled {
        if searcher.throttled > THROTTLED_MAX {
            return Err(Failure::Overloaded);
        }
        let examine = move |store: &Store, scope: &ReadScope, step: PageLimit| {
            let reply = search.step(store, scope, step.records);
            (search, reply)
        };
        let (continued, reply) = searcher.run(examine).await;
        if let Some(reply) = reply? {
            return Ok(reply);
        }
        search = continued;
    }
    Err(Failure::invalid(
        "prefix",
        "the search timed out: use a longer prefix",
    ))
}

/// The names among which a search looks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Names {
    Streams,
    Categories,
    Types,
}

/// A search among names that is in progress.
struct NameSearch {
    /// `None` for the present.
    snapshot: Option<Snapshot>,
    prefix: String,
    /// In lower case.
    contains: String,
    names: Names,
    /// The most matches of the reply.
    limit: usize,
    /// The last name that was examined.
    after: String,
    /// The number of names to examine in the next step, if the budget allows.
    at_once: usize,
    matches: Vec<Match>,
    begun: Instant,
}

impl NameSearch {
    /// As [`NameSearch::examine`], but fails if the permissions of the snapshot have changed.
    fn step(
        &mut self,
        store: &Store,
        scope: &ReadScope,
        names_max: usize,
    ) -> Result<Option<SearchReply>, Failure> {
        let reply = self.examine(store, scope, names_max)?;
        if let Some(snapshot) = self.snapshot {
            snapshot.check_permissions(store, scope)?;
        }
        Ok(reply)
    }

    /// Returns the match for a name. `None` if the caller must not see it. Blocking.
    fn describe(
        &self,
        store: &Store,
        scope: &ReadScope,
        name: &str,
    ) -> Result<Option<Match>, Failure> {
        match (self.names, self.snapshot) {
            (Names::Streams, Some(snapshot)) => stream_in(snapshot, store, scope, name),
            (Names::Streams, None) => stream(store, scope, name),
            (Names::Categories, _) => category(store, scope, name),
            (Names::Types, _) => event_type(store, scope, name),
        }
    }

    /// Examines at most `names_max` more names. Returns the reply once it is complete. Blocking.
    fn examine(
        &mut self,
        store: &Store,
        scope: &ReadScope,
        names_max: usize,
    ) -> Result<Option<SearchReply>, Failure> {
        let mut at_once = self.at_once.min(names_max);
        if self.names == Names::Types {
            at_once = at_once.min(names_max.div_ceil(NAMES_PER_TYPE));
        }
        let mut names = self.list(store, at_once)?;
        for name in &names {
            let is_match = name.to_lowercase().contains(&self.contains);
            let is_late = self.begun.elapsed() > SEARCH_TIME;
            if !is_match && !is_late {
                continue;
            }
            let Some(found) = self.describe(store, scope, name)? else {
                continue;
            };
            if is_match && self.matches.len() == self.limit {
                let next = self.matches.last().map(|last| last.name.clone());
                return Ok(Some(self.reply(next)));
            }
            if is_match {
                self.matches.push(found);
            }
            if is_late {
                return Ok(Some(self.reply(Some(name.clone()))));
            }
        }
        if names.len() < at_once {
            return Ok(Some(self.reply(None)));
        }
        self.after = names.pop().unwrap_or_default();
        self.at_once = NAMES_AT_ONCE;
        Ok(None)
    }

    /// Returns the next names.
    fn list(&self, store: &Store, count: usize) -> Result<Vec<String>, Failure> {
        match self.names {
            Names::Categories => {
                return Ok(store.list_categories(&self.prefix, &self.after, count)?);
            }
            Names::Types => return Ok(store.list_types(&self.prefix, &self.after, count)?),
            Names::Streams => {}
        }
        let with_system_streams = self.prefix.starts_with('$');
        let streams = store.list_streams(&self.prefix, &self.after, count, with_system_streams)?;
        let names = streams.iter().map(|(name, _)| name.as_str().to_owned());
        Ok(names.collect())
    }

    fn reply(&mut self, next: Option<String>) -> SearchReply {
        let matches = std::mem::take(&mut self.matches);
        SearchReply { matches, next }
    }
}

fn stream(store: &Store, scope: &ReadScope, name: &str) -> Result<Option<Match>, Failure> {
    let stream = StreamName::new(name.to_owned())?;
    if !scope.includes(store, &stream)? {
        return Ok(None);
    }
    let view = view(store, &stream, store.now())?;
    let category = store.category_rule().category_of(name);
    let mut found = Match {
        category: category.unwrap_or_default().to_owned(),
        name: name.to_owned(),
        tombstoned: view.state == State::Tombstoned,
        ..Match::default()
    };
    if let Some(events) = remaining(store, &view)? {
        found.events = events.count;
        found.last = Some(header(&events.last));
    }
    Ok(Some(found))
}

/// Describes a stream as it was in a snapshot. `None` if it had no event that the caller could read.
fn stream_in(
    snapshot: Snapshot,
    store: &Store,
    scope: &ReadScope,
    name: &str,
) -> Result<Option<Match>, Failure> {
    let stream = StreamName::new(name.to_owned())?;
    let Some(events) = snapshot.remaining(store, scope, &stream)? else {
        return Ok(None);
    };
    let category = store.category_rule().category_of(name);
    Ok(Some(Match {
        category: category.unwrap_or_default().to_owned(),
        name: name.to_owned(),
        events: events.count,
        last: Some(header(&events.last)),
        tombstoned: false,
    }))
}

fn category(store: &Store, scope: &ReadScope, name: &str) -> Result<Option<Match>, Failure> {
    let index = IndexName::Category(name.to_owned());
    let Some(last) = store
        .read_index(&index, u64::MAX, Direction::Backward, ONE)?
        .pop()
    else {
        return Ok(None);
    };
    let is_readable = scope.includes(store, &index.name())?
        && scope.includes(store, &last.record.stream_name())?;
    if !is_readable {
        return Ok(None);
    }
    Ok(Some(Match {
        name: name.to_owned(),
        events: last.revision + 1,
        ..Match::default()
    }))
}

/// Describes a type of which the caller can read an event in an application's stream.
fn event_type(store: &Store, scope: &ReadScope, name: &str) -> Result<Option<Match>, Failure> {
    if name.starts_with('$') {
        return Ok(None);
    }
    let index = IndexName::EventType(name.to_owned());
    let samples = [
        (u64::MAX, Direction::Backward, ONE),
        (u64::MAX, Direction::Backward, TYPE_SAMPLE),
        (0, Direction::Forward, TYPE_SAMPLE),
    ];
    for (from, direction, limit) in samples {
        for entry in store.read_index(&index, from, direction, limit)? {
            let stream = entry.record.stream_name();
            if stream.is_system()
                || entry.record.is_reclaimed()
                || !scope.includes(store, &stream)?
            {
                continue;
            }
            if shows(&view(store, &stream, store.now())?, &entry.record) {
                return Ok(Some(Match {
                    name: name.to_owned(),
                    ..Match::default()
                }));
            }
        }
    }
    Ok(None)
}

fn header(record: &Record) -> EventHeader {
    EventHeader {
        stream: record.stream().to_owned(),
        revision: record.revision().get(),
        position: record.position().get(),
        r#type: record.event_type().to_owned(),
        created: record.created().ticks(),
    }
}
