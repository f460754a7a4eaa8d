//! Reads events for pages and for the API: a single event, a page, or a subscription.
//!
//! The *number* of an event is its revision if a stream or an index is read, and its position if the
//! log is read. Paging and resuming use numbers.

use std::sync::Arc;
use std::time::{Duration, Instant};

use annals_client::conventions::CategoryRule;
use annals_client::event_json::EventJson;
use annals_client::scan::ScanSnapshot;
use annals_client::system_streams::names;
use annals_client::{
    Client, Direction, Error, EventQuery, Filter, Item, Place, Query, ReadSnapshot, Recorded,
    Resolved, Subscription,
};
use annals_json::Needle;
use bytes::Bytes;
use tokio::sync::OnceCell;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

use crate::budget::render_blocking;
use crate::context::Console;
use crate::parameters::Parameters;
use crate::problem::{HttpProblem, Result};

/// A page ends with the event that takes it above this size.
pub(crate) const PAGE_BYTES: usize = 4 * 1024 * 1024;
/// A page also ends after this time, which bounds the cost of a filter that rarely matches.
pub(crate) const PAGE_TIME: Duration = Duration::from_secs(1);
/// The size of the largest event as JSON: its data as base64, plus some overhead.
const RENDERED_BYTES_MAX: usize = 22 * 1024 * 1024;

/// Describes which events to read from a stream, an index or the log.
#[derive(Clone, Default)]
pub(crate) struct EventSelection {
    /// `None` selects the log.
    pub(crate) stream: Option<String>,
    /// In place of the whole log: the events that match a query.
    pub(crate) matching: Option<EventQuery>,
    /// Whether a query omits a match that the caller may not read, instead of failing.
    pub(crate) skip_unreadable: bool,
    /// The number to start at (inclusive).
    pub(crate) from: Option<u64>,
    pub(crate) backwards: bool,
    /// The point in time as of which to read.
    pub(crate) at: Option<Place>,
    /// Only events after this position or time.
    pub(crate) since: Option<Place>,
    /// Only events up to this position or time.
    pub(crate) until: Option<Place>,
    pub(crate) event_type: Option<String>,
    /// The category that the stream must have.
    pub(crate) category: Option<String>,
    /// The rule of the log, once [`EventSelection::load_category_rule`] has needed it.
    pub(crate) category_rule: OnceCell<CategoryRule>,
    /// A prefix that the stream name must have.
    pub(crate) prefix: String,
    /// A string that the data or the metadata must contain.
    pub(crate) text: Option<Needle>,
    /// Whether a read of the log includes system streams.
    pub(crate) system: bool,
}

/// An event of a page or a subscription.
pub(crate) struct SelectedEvent {
    pub(crate) number: u64,
    pub(crate) event: Recorded,
    /// The link or the index entry through which the event was read, without its data and metadata.
    pub(crate) link: Option<Recorded>,
}

impl SelectedEvent {
    /// Returns an event that was not read through a link.
    pub(crate) fn new(number: u64, event: Recorded) -> Self {
        SelectedEvent {
            number,
            event,
            link: None,
        }
    }

    pub(crate) fn as_json(&self) -> EventJson<'_> {
        EventJson::with_link(&self.event, self.link.as_ref())
    }
}

/// A page of events. It can be short, or even empty, and still have a next page.
#[derive(Default)]
pub(crate) struct EventPage {
    pub(crate) events: Vec<SelectedEvent>,
    /// The `from` of the next page.
    pub(crate) next: Option<u64>,
    /// The log position that the page reflects.
    pub(crate) as_of: u64,
    /// For a point-in-time read or a range, the position of the first event that has been removed since.
    pub(crate) first_missing: Option<u64>,
    /// The reasons why a scan has omitted matches.
    pub(crate) omissions: Omissions,
    /// The snapshot of a scan.
    pub(crate) snapshot: Option<ScanSnapshot>,
    /// The snapshot of a strict read.
    pub(crate) read_snapshot: Option<ReadSnapshot>,
}

/// The reasons why a scan has omitted matches, as far as the caller may know them.
#[derive(Clone, Copy, Default)]
pub(crate) struct Omissions {
    /// True if a scan by tags has omitted an event that the caller may not read.
    pub(crate) has_unreadable: bool,
}

impl EventSelection {
    /// Selects all events, latest first.
    pub(crate) fn latest(stream: Option<&str>) -> Self {
        EventSelection {
            stream: stream.map(str::to_owned),
            backwards: true,
            ..EventSelection::default()
        }
    }

    /// Takes only the filters from the parameters.
    pub(crate) fn filters(stream: Option<&str>, params: &Parameters) -> Self {
        let prefix = params.text("prefix");
        EventSelection {
            stream: stream.filter(|name| *name != "$all").map(str::to_owned),
            event_type: params.get("type").map(str::to_owned),
            category: params.get("category").map(str::to_owned),
            prefix: prefix.to_owned(),
            text: params.get("text").map(Needle::new),
            system: params.flag("system") || prefix.starts_with('$'),
            ..EventSelection::default()
        }
    }

    /// Takes the filters, `direction`, `from`, `at`, `since` and `until` from the parameters.
    pub(crate) fn parse(
        stream: Option<&str>,
        params: &Parameters,
        default: Direction,
    ) -> Result<Self> {
        Ok(EventSelection {
            from: params.number("from")?,
            at: params.point_in_time("at")?,
            since: params.since("since")?,
            until: params.until("until")?,
            backwards: params.direction(default)? == Direction::Backwards,
            ..EventSelection::filters(stream, params)
        })
    }

    /// Reads a page of at most `limit` events. Link events in streams are resolved.
    pub(crate) async fn page(&self, client: &Client, limit: usize) -> Result<EventPage> {
        let mut builder = PageBuilder::new(self, limit);
        let query = Query {
            limit: Some(builder.read_limit()),
            ..self.query()
        };
        let mut reading = client.events().read(&query).await?;
        builder.page.as_of = reading.as_of().unwrap_or_default();
        builder.page.read_snapshot = reading.snapshot().cloned();
        if self.at.is_some() || self.since.is_some() || self.until.is_some() {
            builder.page.first_missing = reading.caveats().first_missing;
        }

        let started = Instant::now();
        while builder.state != PageState::Complete
            && let Some(item) = reading.next().await?
        {
            if let Item::Event(resolved) = item {
                self.load_category_rule(client, &resolved).await?;
                builder.add(*resolved, started.elapsed());
            }
        }
        Ok(builder.page)
    }

    /// Subscribes. The node applies at most one filter, so pass every event to [`EventSelection::render`].
    pub(crate) async fn watch(&self, client: &Client) -> Result<Subscription> {
        let query = Query {
            filter: self.node_filter(),
            ..self.query()
        };
        Ok(client.events().watch(query).await?)
    }

    /// Renders an event of a subscription if it is selected. Returns its number and the output of
    /// `render`, which is charged to the budget.
    ///
    /// The node sends a large event without its content, which is read here once there is memory for
    /// it. If the stream has been truncated or deleted by then, the event is skipped, just as a
    /// subscriber that is catching up would skip it.
    pub(crate) async fn render(
        &self,
        console: &Arc<Console>,
        client: &Client,
        resolved: Resolved,
        render: fn(&SelectedEvent) -> Vec<u8>,
    ) -> Result<Option<(u64, Bytes)>> {
        self.load_category_rule(client, &resolved).await?;
        let number = self.number_of(&resolved);
        let is_content_omitted = resolved
            .original()
            .is_some_and(|original| original.metadata == console.options.content_omitted);
        if !is_content_omitted {
            let Some(event) = self.select(resolved) else {
                return Ok(None);
            };
            let rendered = render(&event);
            let reservation = console.budget.reserve(client, rendered.len()).await;
            return Ok(Some((number, reservation.hold(rendered))));
        }

        // Read the content in a task. A subscription is not polled while its client does not read,
        // and it must not hold a response slot during that time.
        let selection = EventSelection {
            from: Some(number),
            ..self.clone()
        };
        let console = console.clone();
        let client = client.clone();
        let task = tokio::spawn(async move {
            let reservation = console.budget.reserve(&client, RENDERED_BYTES_MAX).await;
            let slot = console.budget.response_slot(&client).await;
            let Some(event) = selection.read_first(&client).await? else {
                return Ok(None);
            };
            let rendered = render_blocking(move || {
                let _slot = slot;
                reservation.hold(render(&event))
            });
            Ok(Some((number, rendered.await)))
        });
        match AbortOnDropHandle::new(task).await {
            Ok(rendered) => rendered,
            // The runtime is shutting down, and will drop this request too.
            Err(_) => std::future::pending().await,
        }
    }

    /// Reads the event with the number `from`. Returns `None` if it was removed or is not selected.
    async fn read_first(&self, client: &Client) -> Result<Option<SelectedEvent>> {
        let query = Query {
            until: self.from.map(|from| self.place(from)),
            ..self.query()
        };
        let first = async {
            let mut reading = client.events().read(&query).await?;
            let first = reading.next_event().await?;
            Ok(first.and_then(|resolved| self.select(resolved)))
        };
        default_if_stream_missing(first.await)
    }

    /// Reads the rule for categories at the first application event, if there is a filter by category.
    /// Until the log has such an event, the rule can still change.
    async fn load_category_rule(&self, client: &Client, resolved: &Resolved) -> Result<()> {
        let mut records = resolved.event.iter().chain(&resolved.link);
        let is_of_application = records.any(|record| !record.stream.starts_with('$'));
        if self.category.is_some() && is_of_application {
            let load = || async {
                let in_force = client.conventions().await?;
                Ok::<_, Error>(in_force.conventions.category())
            };
            self.category_rule.get_or_try_init(load).await?;
        }
        Ok(())
    }

    fn is_filtered(&self) -> bool {
        self.event_type.is_some()
            || self.category.is_some()
            || self.text.is_some()
            || !self.prefix.is_empty()
    }

    /// Returns the filter that the node can apply to a subscription. It selects a superset.
    fn node_filter(&self) -> Option<Filter> {
        if self.stream.is_some() {
            None
        } else if let Some(event_type) = &self.event_type {
            Some(Filter::TypePrefix(vec![event_type.clone()]))
        } else if !self.prefix.is_empty() {
            Some(Filter::StreamPrefix(vec![self.prefix.clone()]))
        } else {
            None
        }
    }

    fn number_of(&self, resolved: &Resolved) -> u64 {
        match resolved.original() {
            Some(original) if self.stream.is_some() => original.revision,
            Some(original) => original.position,
            None => 0,
        }
    }

    fn place(&self, number: u64) -> Place {
        if self.stream.is_some() {
            Place::Revision(number)
        } else {
            Place::Position(number)
        }
    }

    /// Returns the event to show, if it passes the filters.
    fn select(&self, resolved: Resolved) -> Option<SelectedEvent> {
        if !self.is_in_range(resolved.original()?) {
            return None;
        }
        let number = self.number_of(&resolved);
        let selected = match resolved.link {
            Some(link) if link.reports_deletion() => SelectedEvent::new(number, link),
            link => SelectedEvent {
                number,
                event: resolved.event?,
                // The size of a page does not include the content of links.
                link: link.map(|link| Recorded {
                    data: Bytes::new(),
                    metadata: Bytes::new(),
                    ..link
                }),
            },
        };
        if self.matches(&selected.event) {
            Some(selected)
        } else {
            None
        }
    }

    /// Checks the bound of the range that `from` replaces in the query. The node checks the other.
    fn is_in_range(&self, record: &Recorded) -> bool {
        let is_after = |place| match place {
            Place::Position(position) => record.position > position,
            Place::Revision(revision) => record.revision > revision,
            Place::Time(time) => record.created > time,
        };
        match self.from {
            None => true,
            Some(_) if self.backwards => !self.until.is_some_and(is_after),
            Some(_) => self.since.is_none_or(is_after),
        }
    }

    fn matches(&self, event: &Recorded) -> bool {
        let hides_system_streams = self.stream.is_none() && !self.system;
        if hides_system_streams && event.stream.starts_with('$') {
            return false;
        }
        if !event.stream.starts_with(&self.prefix) {
            return false;
        }
        if let Some(event_type) = &self.event_type
            && *event_type != event.event_type
        {
            return false;
        }
        // The rule is missing only for system streams, which have no category by any rule.
        let rule = self.category_rule.get().copied().unwrap_or_default();
        if let Some(category) = &self.category
            && rule.category_of(&event.stream) != Some(category)
        {
            return false;
        }
        match &self.text {
            Some(text) => contains_text(event, text),
            None => true,
        }
    }

    /// Returns the read, to whose events the filters still have to be applied.
    pub(crate) fn query(&self) -> Query {
        let mut query = Query {
            stream: self.stream.clone(),
            matching: self.matching.clone(),
            skip_unreadable: self.skip_unreadable,
            as_of: self.at,
            after: self.since,
            until: self.until,
            resolve_links: self.stream.is_some(),
            ..Query::default()
        };
        // `until` is inclusive and `after` is exclusive.
        if self.backwards {
            query.direction = Direction::Backwards;
            query.until = self.from.map(|from| self.place(from)).or(self.until);
        } else if let Some(from) = self.from
            && from > 0
        {
            query.after = Some(self.place(from - 1));
        }
        query
    }
}

/// Returns true for the index of a tag. Its revisions are positions, so they have gaps.
pub(crate) fn is_tag_index(stream: &str) -> bool {
    stream.starts_with(names::TAG)
}

/// Returns true if the data or the metadata of an event contains a string.
pub(crate) fn contains_text(event: &Recorded, text: &Needle) -> bool {
    // The search of a larger event would delay the other requests of this thread.
    const INLINE_BYTES_MAX: usize = 256 * 1024;
    let search = || text.is_in(&event.data) || text.is_in(&event.metadata);
    if event.data.len() + event.metadata.len() > INLINE_BYTES_MAX {
        tokio::task::block_in_place(search)
    } else {
        search()
    }
}

/// Collects the events of one read into a page, and decides where the next page starts.
struct PageBuilder<'a> {
    selection: &'a EventSelection,
    limit: usize,
    page: EventPage,
    state: PageState,
    /// The size of the events on the page.
    bytes: usize,
    /// The events that the page covers, whether or not they were selected.
    examined: u64,
}

#[derive(Debug, PartialEq)]
enum PageState {
    Filling,
    /// The page is full. One more event is needed to learn whether there is a next page.
    LookingAhead,
    Complete,
}

impl<'a> PageBuilder<'a> {
    fn new(selection: &'a EventSelection, limit: usize) -> Self {
        let state = if limit == 0 {
            PageState::LookingAhead
        } else {
            PageState::Filling
        };
        PageBuilder {
            selection,
            limit,
            page: EventPage::default(),
            state,
            bytes: 0,
            examined: 0,
        }
    }

    fn examined_max(&self) -> u64 {
        let limit = self.limit as u64;
        if self.selection.is_filtered() {
            u64::MAX
        } else if self.selection.stream.is_none() && self.selection.matching.is_none() {
            // Allow for system events, which are skipped.
            4 * limit + 100
        } else {
            limit
        }
    }

    /// Returns true if only a further event can show that there is a next page.
    fn looks_ahead(&self) -> bool {
        let is_of_tag = self.selection.stream.as_deref().is_some_and(is_tag_index);
        !self.selection.backwards || is_of_tag || self.limit == 0
    }

    /// Returns how many events to request from the node.
    fn read_limit(&self) -> u64 {
        let look_ahead = u64::from(self.looks_ahead());
        self.examined_max().saturating_add(look_ahead)
    }

    /// Processes the next event. `elapsed` is the time since the read started.
    fn add(&mut self, resolved: Resolved, elapsed: Duration) {
        assert_ne!(self.state, PageState::Complete);
        let number = self.selection.number_of(&resolved);
        if self.state == PageState::LookingAhead {
            self.page.next = Some(number);
            self.state = PageState::Complete;
            return;
        }

        self.examined += 1;
        if let Some(mut selected) = self.selection.select(resolved) {
            let event = &mut selected.event;
            self.bytes += event.data.len() + event.metadata.len();
            if self.selection.is_filtered() {
                // The event shares a buffer with its neighbours. A copy lets the skipped ones be freed.
                event.data = Bytes::copy_from_slice(&event.data);
                event.metadata = Bytes::copy_from_slice(&event.metadata);
            }
            self.page.events.push(selected);
        }

        let is_full = self.page.events.len() == self.limit
            || self.examined == self.examined_max()
            || self.bytes > PAGE_BYTES
            || elapsed > PAGE_TIME;
        if !is_full {
            return;
        }
        if self.looks_ahead() {
            self.state = PageState::LookingAhead;
        } else {
            // Revisions start at 0 and positions at 1, so the number shows whether more can follow.
            let lowest = if self.selection.stream.is_some() {
                0
            } else {
                1
            };
            if number > lowest {
                self.page.next = Some(number - 1);
            }
            self.state = PageState::Complete;
        }
    }
}

/// Reads events up to the size limit of a page. A stream that does not exist has no events.
pub(crate) async fn read(client: &Client, query: &Query) -> Result<Vec<Recorded>> {
    let events = read_resolved(client, query).await?.into_iter();
    Ok(events.filter_map(|resolved| resolved.event).collect())
}

/// Like [`read`], but with the links that the query resolves.
pub(crate) async fn read_resolved(client: &Client, query: &Query) -> Result<Vec<Resolved>> {
    let events = async {
        let mut reading = client.events().read(query).await?;
        let mut events = Vec::new();
        let mut bytes = 0;
        while bytes <= PAGE_BYTES
            && let Some(item) = reading.next().await?
        {
            if let Item::Event(resolved) = item {
                bytes += content_bytes(&resolved);
                events.push(*resolved);
            }
        }
        Ok(events)
    };
    default_if_stream_missing(events.await)
}

/// Returns the size of the data and the metadata of an event and of its link.
pub(crate) fn content_bytes(resolved: &Resolved) -> usize {
    let records = resolved.event.iter().chain(&resolved.link);
    records
        .map(|record| record.data.len() + record.metadata.len())
        .sum()
}

fn default_if_stream_missing<T: Default>(result: std::result::Result<T, Error>) -> Result<T> {
    match result {
        Ok(value) => Ok(value),
        Err(Error::StreamNotFound(_) | Error::StreamDeleted(_)) => Ok(T::default()),
        Err(error) => Err(error.into()),
    }
}

/// Returns the event at a revision, unless it is missing or hidden.
pub(crate) async fn at_revision(
    client: &Client,
    stream: &str,
    revision: u64,
) -> Result<Option<Recorded>> {
    let query = Query {
        stream: Some(stream.to_owned()),
        after: revision.checked_sub(1).map(Place::Revision),
        until: Some(Place::Revision(revision)),
        ..Query::default()
    };
    Ok(read(client, &query).await?.pop())
}

/// Returns the first visible event of a stream, without resolving a link.
pub(crate) async fn first_event(client: &Client, stream: &str) -> Result<Option<Recorded>> {
    read_one(client, stream, Direction::Forwards).await
}

/// Returns the last visible event of a stream, without resolving a link.
pub(crate) async fn last_event(client: &Client, stream: &str) -> Result<Option<Recorded>> {
    read_one(client, stream, Direction::Backwards).await
}

async fn read_one(client: &Client, stream: &str, direction: Direction) -> Result<Option<Recorded>> {
    let query = Query {
        stream: Some(stream.to_owned()),
        direction,
        limit: Some(1),
        ..Query::default()
    };
    Ok(read(client, &query).await?.pop())
}

/// The result of a search for an event.
pub(crate) enum EventSearch {
    Found(Recorded),
    /// The search ran out of time. It can be continued from this position.
    Unfinished(u64),
}

/// Finds an event by its position, or by its id at or before the position `from`.
pub(crate) async fn find(
    client: &Client,
    id_or_position: &str,
    from: Option<u64>,
) -> Result<EventSearch> {
    let found = if let Ok(id) = Uuid::parse_str(id_or_position) {
        client.events().find(Some(id), from).await?
    } else if let Ok(position) = id_or_position.parse() {
        client.events().find(None, Some(position)).await?
    } else {
        return Err(HttpProblem::invalid(
            "specify an event by its id (a UUID) or by its position",
        ));
    };
    let not_found = || {
        HttpProblem::not_found(format!(
            "event {id_or_position} does not exist, or you do not have permission to read it"
        ))
    };
    let Some(header) = found.event else {
        return found
            .next
            .map(EventSearch::Unfinished)
            .ok_or_else(not_found);
    };
    if let Some(event) = at_revision(client, &header.stream, header.revision).await? {
        return Ok(EventSearch::Found(event));
    }

    // The log still contains an event that its stream hides. Not every caller may read the log.
    let query = Query {
        after: Some(Place::Position(header.position - 1)),
        until: Some(Place::Position(header.position)),
        ..Query::default()
    };
    let mut hidden = match read(client, &query).await {
        Err(problem) if problem.status().is_client_error() => Vec::new(),
        result => result?,
    };
    hidden.pop().map(EventSearch::Found).ok_or_else(not_found)
}

#[cfg(test)]
mod tests;
