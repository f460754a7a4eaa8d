//! `/events/<id>`: one event, with links to related events.

use annals_client::conventions::{CategoryRule, Conventions};
use annals_client::event_json::EventJson;
use annals_client::printable::shell_word;
use annals_client::scan::{Field, ScanQuery};
use annals_client::system_streams::names;
use annals_client::{Client, Direction, Error, Filter, Item, Place, Query, Recorded};
use axum::response::{IntoResponse as _, Redirect, Response};
use maud::{Html, html};
use uuid::Uuid;

use crate::api::json;
use crate::context::RequestContext;
use crate::parameters::url;
use crate::problem::{HttpProblem, Result};
use crate::selection::{self, EventSearch};
use crate::view::content::{self, ContentView, first_id};
use crate::view::format::{NO_VALUE, count, size, time};
use crate::view::layout::WebPage;
use crate::view::links::{self, action_button};
use crate::view::parts::{copyable, fact, table};
use crate::view::policies;

/// The type of link events.
const LINK: &str = "$>";
/// Links to an event are not indexed. This many events after it are searched for them.
const LINK_SEARCH_EVENTS: u64 = 10_000;
const LINKS_MAX: usize = 20;
/// The tags for which the previous and the next event are looked up. Each costs two scans.
const NEIGHBOUR_TAGS_MAX: usize = 4;
/// Larger events are not offered as code or as a template.
const COPY_BYTES_MAX: usize = 8 * 1024;

/// The value of the parameter `as`, and the label, for each view of the content.
const VIEWS: [(&str, &str); 3] = [("", "Tree"), ("text", "Text"), ("hex", "Hex")];

pub(crate) async fn page(context: &RequestContext) -> Result<WebPage> {
    let id_or_position = context.segment("id");
    let from = context.params.number("from")?;
    match selection::find(&context.client, id_or_position, from).await? {
        EventSearch::Found(event) => show(context, &event).await,
        EventSearch::Unfinished(next) => {
            let next_url = context.url_with(&[("from", &next.to_string())]);
            let body = html! {
                p.empty {
                    "Event ids are not indexed, so the log is searched backwards. "
                    (count(next)) " events remain. "
                    a.button data-follow href=(next_url) { "Continue searching" }
                }
            };
            Ok(WebPage::new("Searching", html! {}, body))
        }
    }
}

pub(crate) async fn at_revision(context: &RequestContext) -> Result<WebPage> {
    let stream = context.segment("name");
    let revision = context.segment("revision").parse();
    let revision = revision.map_err(|_| super::not_found())?;
    match selection::at_revision(&context.client, stream, revision).await? {
        Some(event) if !event.is_erased() => show(context, &event).await,
        Some(_) | None => Err(HttpProblem::not_found(
            "the event does not exist, or has been removed",
        )),
    }
}

pub(crate) async fn download(context: &RequestContext) -> Result<Response> {
    let id_or_position = context.segment("id");
    let part = context.segment("part");
    let from = context.params.number("from")?;
    let event = match selection::find(&context.client, id_or_position, from).await? {
        EventSearch::Found(event) => event,
        EventSearch::Unfinished(next) => {
            return Ok(Redirect::temporary(&format!("?from={next}")).into_response());
        }
    };
    let bytes = match part {
        "data" => event.data,
        "event.json" => EventJson::new(&event).to_line().into(),
        _ => return Err(HttpProblem::not_found("download not found")),
    };
    let body = context.console.budget.hold(&context.client, bytes)?;
    // The browser must never render the content as a page of this origin.
    let headers = [
        ("content-type", "application/octet-stream"),
        ("content-disposition", "attachment"),
    ];
    Ok((headers, body).into_response())
}

async fn show(context: &RequestContext, event: &Recorded) -> Result<WebPage> {
    let conventions = context.client.conventions().await?.conventions;
    let correlation = first_id(&event.metadata, conventions.correlation_keys());
    let tags = event.tags();
    let neighbours = neighbours(
        context,
        event,
        conventions.category(),
        correlation.as_deref(),
        &tags,
    )
    .await;
    let incoming_links = match incoming_links(context, event).await {
        Ok(found) => found,
        Err(error) => html! { p.quiet { "The search for links failed: " (error.to_string()) } },
    };

    let view_name = context.params.text("as");
    let view = match view_name {
        "text" => ContentView::Text,
        "hex" => ContentView::Hex,
        _ => ContentView::Auto,
    };
    let position = event.position.to_string();
    let is_copyable = event.is_json() && event.data.len() + event.metadata.len() <= COPY_BYTES_MAX;

    let body = html! {
        (facts(event, &conventions, correlation.as_deref(), &tags))
        @if event.stream == names::POLICIES { (policies::rules(context, &event.data)) }
        .heading {
            h2 { "Data" small { (event.content_type) } }
            .buttons {
                @for (name, label) in VIEWS {
                    @let href = context.url_with(&[("as", name)]);
                    a.button href=(href) aria-current=[(name == view_name).then_some("true")] { (label) }
                }
                a.button href={ "/events/" (position) "/data" } { "Download" }
            }
        }
        (content::show(&event.data, view))
        h2 { "Metadata" }
        (content::show(&event.metadata, view))
        h2 { "Streams and indexes" }
        (neighbours)
        (incoming_links)
        h2 { "Copy" }
        @if is_copyable {
            details { summary { "As a command" } (copyable(&as_command(event))) }
            details { summary { "As code for the Node.js client" } (copyable(&as_javascript(event))) }
            details { summary { "As JSON" } (copyable(&EventJson::new(event).to_line())) }
        }
        p { a href={ "/events/" (position) "/event.json" } { "Download the event as JSON" } }
    };
    let may_erase = super::erasures::may_erase(context, &event.stream).await;
    let actions = html! {
        @if let Some(id) = &correlation {
            a.button.primary href=(links::path("correlations", id)) { "Show the flow" }
        }
        @if is_copyable {
            (action_button(context, "Append a similar event", "append", &[("stream", &event.stream), ("like", &position)]))
        }
        @if may_erase {
            span.destructive { (action_button(context, "Redact", "redact", &[("event", &position)])) }
        }
    };
    Ok(WebPage::new(&event.event_type, actions, body))
}

fn facts(
    event: &Recorded,
    conventions: &Conventions,
    correlation: Option<&str>,
    tags: &[String],
) -> Html {
    let position = event.position.to_string();
    let stream_url = url(&links::path("streams", &event.stream), &[("at", &position)]);
    let log_url = format!("/events?log=true&system=true&from={position}");
    let bytes = event.data.len() + event.metadata.len();
    // The event and its cause are at or before this position, so the search for an id can start here.
    let id_link = |id: &str| {
        let href = url(&links::path("events", id), &[("from", &position)]);
        html! { a href=(href) { code { (id) } } }
    };
    html! {
        dl.card.facts {
            (fact("Stream", links::stream(&event.stream)))
            (fact("Revision", html! { a href=(stream_url) { (count(event.revision)) } }))
            (fact("Position", html! { a href=(log_url) { (count(event.position)) } }))
            (fact("Created", time(event.created)))
            @if let Some(author) = &event.created_by {
                (fact("Created by", html! { a href=(url("/events", &[("createdBy", author)])) { (author) } }))
            }
            @if !tags.is_empty() {
                (fact("Tags", html! { @for tag in tags { (links::tag(tag)) " " } }))
            }
            (fact("Size", size(bytes as u64)))
            (fact("Id", id_link(&event.id.to_string())))
            @if let Some(id) = correlation {
                (fact("Correlation id", html! { a href=(links::path("correlations", id)) { (id) } }))
            }
            @if let Some(cause) = first_id(&event.metadata, conventions.causation_keys()) {
                @if Uuid::parse_str(&cause).is_ok() { (fact("Caused by", id_link(&cause))) }
                @else { (fact("Caused by", &cause)) }
            }
            @if event.event_type == LINK { (fact("Links to", links::target(&event.data))) }
        }
    }
}

/// Returns the stream of an event and each index that contains it: its kind, its name, and a scan for the
/// position and the type of one of its events. Unlike a read, such a scan transfers no content.
fn lists(
    event: &Recorded,
    rule: CategoryRule,
    correlation: Option<&str>,
    tags: &[String],
) -> Vec<(&'static str, String, ScanQuery)> {
    let one_event = ScanQuery {
        limit: Some(1),
        system: event.stream.starts_with('$'),
        fields: vec![Field::Position, Field::Type],
        ..ScanQuery::default()
    };
    let mut lists = vec![("stream", event.stream.clone())];
    if let Some(category) = rule.category_of(&event.stream) {
        lists.push(("category", format!("{}{category}", names::CATEGORY)));
    }
    if event.event_type != LINK {
        lists.push(("type", format!("{}{}", names::EVENT_TYPE, event.event_type)));
    }
    if let Some(id) = correlation {
        lists.push(("correlation", format!("{}{id}", names::CORRELATION)));
    }
    for tag in tags.iter().take(NEIGHBOUR_TAGS_MAX) {
        lists.push(("tag", format!("{}{tag}", names::TAG)));
    }

    let with_scan = |(kind, name): (&'static str, String)| {
        let query = within(&name, one_event.clone());
        (kind, name, query)
    };
    lists.into_iter().map(with_scan).collect()
}

/// Restricts a scan to a stream or an index.
fn within(name: &str, mut query: ScanQuery) -> ScanQuery {
    if let Some(category) = name.strip_prefix(names::CATEGORY) {
        query.categories.push(category.to_owned());
    } else if let Some(event_type) = name.strip_prefix(names::EVENT_TYPE) {
        query.types.push(event_type.to_owned());
    } else if let Some(id) = name.strip_prefix(names::CORRELATION) {
        query.correlations.push(id.to_owned());
    } else if let Some(tag) = name.strip_prefix(names::TAG) {
        query.tags.push(tag.to_owned());
    } else {
        query.streams.push(name.to_owned());
    }
    query
}

/// Returns a table of the previous and the next event in the event's stream and in each of its indexes.
async fn neighbours(
    context: &RequestContext,
    event: &Recorded,
    rule: CategoryRule,
    correlation: Option<&str>,
    tags: &[String],
) -> Html {
    let mut rows = Vec::new();
    for (kind, name, one_event) in lists(event, rule, correlation, tags) {
        let previous = ScanQuery {
            direction: Direction::Backwards,
            until: Some(Place::Position(event.position - 1)),
            ..one_event.clone()
        };
        let next = ScanQuery {
            after: Some(Place::Position(event.position)),
            ..one_event
        };
        let previous = neighbour_link(&context.client, &previous).await;
        let next = neighbour_link(&context.client, &next).await;
        rows.push(html! {
            tr {
                td.name { (links::stream(&name)) }
                td { (kind) }
                td.name { (previous) }
                td.name { (next) }
            }
        });
    }
    let rows = html! { @for row in rows { (row) } };
    table(
        "Streams and indexes",
        &["Name", "Kind", "Previous", "Next"],
        &rows,
    )
}

/// Links to the event that a scan with a limit of 1 finds.
async fn neighbour_link(client: &Client, query: &ScanQuery) -> Html {
    match find_neighbour(client, query).await {
        Ok(link) => link,
        Err(error) => html! { span.quiet title=(error.to_string()) { "unknown" } },
    }
}

async fn find_neighbour(client: &Client, query: &ScanQuery) -> std::result::Result<Html, Error> {
    let mut scanning = client.events().scan(query).await?;
    while let Some(page) = scanning.next().await? {
        if let Some(position) = page.positions.first()
            && let Some(types) = &page.types
        {
            return Ok(links::event(
                *position,
                &String::from_utf8_lossy(&types.bytes),
            ));
        }
    }
    Ok(html! { (NO_VALUE) })
}

/// Lists the streams that contain a link to an event.
async fn incoming_links(
    context: &RequestContext,
    event: &Recorded,
) -> std::result::Result<Html, Error> {
    // By default, only administrators may read the log.
    if !context.is_admin() {
        return Ok(html! {});
    }
    let end = (event.position + LINK_SEARCH_EVENTS).min(context.status.tail);
    let query = Query {
        filter: Some(Filter::TypePrefix(vec![LINK.to_owned()])),
        after: Some(Place::Position(event.position)),
        until: Some(Place::Position(end)),
        ..Query::default()
    };
    let mut reading = context.client.events().read(&query).await?;

    let target = format!("{}@{}", event.revision, event.stream);
    let mut streams = Vec::new();
    while streams.len() < LINKS_MAX
        && let Some(item) = reading.next().await?
    {
        if let Item::Event(resolved) = item
            && let Some(link) = resolved.event
            && link.data == target
        {
            streams.push(link.stream);
        }
    }
    Ok(html! {
        p.quiet {
            "Links to this event"
            @if end < context.status.tail { " among the next " (count(LINK_SEARCH_EVENTS)) " events" }
            ": "
            @if streams.is_empty() { "none." }
            @for stream in streams { (links::stream(&stream)) " " }
        }
    })
}

fn as_command(event: &Recorded) -> String {
    let event_type = shell_word(&event.event_type);
    let data = shell_word(&String::from_utf8_lossy(&event.data));
    let mut command = format!("annals stream append --type={event_type} --data={data}");
    if !event.metadata.is_empty() {
        let metadata = shell_word(&String::from_utf8_lossy(&event.metadata));
        command.push_str(&format!(" --metadata={metadata}"));
    }
    format!("{command} -- {}", shell_word(&event.stream))
}

fn as_javascript(event: &Recorded) -> String {
    // Content becomes a string literal. What is labelled as JSON can be anything, and must not become code.
    let literal = |bytes: &[u8]| json::text(&String::from_utf8_lossy(bytes));
    let stream = json::text(&event.stream);
    let mut fields = format!("  type: {},\n", json::text(&event.event_type));
    fields.push_str(&format!("  data: JSON.parse({}),\n", literal(&event.data)));
    if !event.metadata.is_empty() {
        fields.push_str(&format!(
            "  metadata: JSON.parse({}),\n",
            literal(&event.metadata)
        ));
    }
    format!("await client.appendToStream({stream}, jsonEvent({{\n{fields}}}));")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::event;

    #[test]
    fn neighbours_are_found_without_their_content() {
        let event = event("order-1", "T", "{}");
        let tags = ["large".to_owned()];
        let lists = lists(&event, CategoryRule::default(), Some("flow"), &tags);
        let kinds: Vec<&str> = lists.iter().map(|(kind, ..)| *kind).collect();
        assert_eq!(kinds, ["stream", "category", "type", "correlation", "tag"]);
        for (_, name, query) in &lists {
            assert_eq!(query.fields, [Field::Position, Field::Type], "{name}");
            assert_eq!(query.limit, Some(1), "{name}");
        }
    }

    #[test]
    fn the_neighbours_of_an_entry_are_those_in_its_index() {
        let entry = event("$ce-order", LINK, "0@order-1");
        let lists = lists(&entry, CategoryRule::default(), None, &[]);
        let (_, _, query) = &lists[0];
        assert_eq!(query.categories, ["order"]);
        assert!(query.streams.is_empty());
    }

    #[test]
    fn content_does_not_become_code_when_it_is_copied() {
        let code = as_javascript(&event("a", "T", r#"");evil(""#));
        assert!(
            code.contains(r#"data: JSON.parse("\");evil(\""),"#),
            "{code}"
        );
    }
}
